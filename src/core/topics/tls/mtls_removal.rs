//! Members keep mTLS until a user confirms its removal: a field is easily lost from a manifest, and no client would notice.
//!
//! Each value of the annotation acts once, when it is first observed. So a value that is left on the EtcdCluster cannot confirm
//! a later removal.

use crate::{
    condition::ReasonMessage,
    reason::Reason,
    record::{MtlsRecord, MtlsRemoval},
    situation::ClusterSituation,
};

/// What the next status records.
pub(crate) fn record(s: &ClusterSituation) -> MtlsRecord {
    // A value on a new EtcdCluster is meant for the members that the cluster adopts.
    let acknowledgement = s.cluster.mtls_acknowledgement.clone().filter(|_| s.is_formed());
    MtlsRecord { removal: removal(s), acknowledgement }
}

fn removal(s: &ClusterSituation) -> Option<MtlsRemoval> {
    let (before, acknowledgement) = (&s.cluster.recorded.mtls, &s.cluster.mtls_acknowledgement);
    // Without `tls.client`, the annotation turn-off-tls decides.
    if s.cluster.tls.mutual || s.cluster.tls.client.is_none() || (before.removal.is_none() && !has_mtls(s)) {
        return None;
    }
    let is_new = acknowledgement.is_some() && *acknowledgement != before.acknowledgement;
    if is_new {
        Some(MtlsRemoval::Acknowledged)
    } else {
        before.removal.or(Some(MtlsRemoval::Unacknowledged))
    }
}

/// Whether the target or a member has mTLS.
fn has_mtls(s: &ClusterSituation) -> bool {
    let target = s.cluster.recorded.target.iter().map(|target| &target.blueprint);
    target.chain(s.members.iter().map(|m| &m.member.blueprint)).any(|blueprint| blueprint.tls.mutual)
}

/// Whether members keep the client port's Secret and mTLS, although the spec has no mTLS.
pub(super) fn is_held(s: &ClusterSituation) -> bool {
    removal(s) == Some(MtlsRemoval::Unacknowledged) && has_mtls(s)
}

/// Why the members do not have the spec yet.
pub(crate) fn waits(s: &ClusterSituation) -> Option<ReasonMessage> {
    notice(s).filter(|_| has_mtls(s)).map(|(_, message)| (Reason::TlsChangeHeldBack, message))
}

/// What the user must do about a removal that is not confirmed.
pub(super) fn notice(s: &ClusterSituation) -> Option<ReasonMessage> {
    removal(s).filter(|removal| *removal == MtlsRemoval::Unacknowledged)?;
    let effect = match has_mtls(s) {
        true => "Members keep asking for client certificates",
        false => "Members accept clients without a certificate",
    };
    let message = format!(
        "mTLS was removed from tls.client. {effect}. Put back operatorClientSecretRef, operatorClientIssuerRef or selfSigned. To confirm the removal instead, give the annotation etcd-operator.cozystack.io/acknowledge-mtls-off a new value, such as today's date"
    );
    Some((Reason::MutualTlsRemoved, message))
}
