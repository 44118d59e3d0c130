//! When cert-manager Certificates are created and repaired, and what is reported if cert-manager is not installed.
//!
//! Members mount copies of cert-manager's Secrets, so nothing here affects a running cluster. A failed request is retried
//! with backoff, and blocks nothing else.

use crate::{
    action::{ClusterAction, ClusterDecision, unless_held},
    condition::ReasonMessage,
    reason::Reason,
    situation::ClusterSituation,
    view::{ObjectState, Owned},
};

/// The next Certificate to write.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    Owned::CERTIFICATES.iter().find_map(|object| match s.objects.get(object)? {
        ObjectState::Absent => unless_held(s, ClusterAction::Create(*object)),
        ObjectState::Drifted => unless_held(s, ClusterAction::Repair(*object)),
        ObjectState::Unknown
        | ObjectState::UpToDate
        | ObjectState::Closed
        | ObjectState::Foreign
        | ObjectState::NotInstalled
        | ObjectState::SecretTaken => None,
    })
}

/// Why a Certificate that the spec needs is not created, and what the user can do.
pub(crate) fn obstacle(s: &ClusterSituation) -> Option<ReasonMessage> {
    not_installed(s).or_else(|| secret_taken(s))
}

fn secret_taken(s: &ClusterSituation) -> Option<ReasonMessage> {
    let name = certificate_in(s, ObjectState::SecretTaken)?;
    let message = format!(
        "Secret {name}-tls exists and was not issued for Certificate {name}. The operator does not create the Certificate, because cert-manager would overwrite the Secret. If another application uses the Secret, rename the Secret or this cluster. To have it overwritten and renewed, run `kubectl annotate secret {name}-tls --overwrite cert-manager.io/certificate-name={name}`"
    );
    Some((Reason::ForeignObject, message))
}

fn not_installed(s: &ClusterSituation) -> Option<ReasonMessage> {
    let name = certificate_in(s, ObjectState::NotInstalled)?;
    let message = format!(
        "Certificate {name} cannot be created: the API server does not serve certificates.cert-manager.io. Install cert-manager. Reconciliation then resumes"
    );
    Some((Reason::CertManagerNotInstalled, message))
}

/// The name of the first Certificate in this state.
fn certificate_in(s: &ClusterSituation, state: ObjectState) -> Option<String> {
    s.objects.iter().find_map(|(object, has)| match object {
        Owned::Certificate(kind) if *has == state => Some(kind.name(&s.cluster.name)),
        _ => None,
    })
}
