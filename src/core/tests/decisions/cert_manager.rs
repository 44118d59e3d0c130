//! When cert-manager Certificates are created, and that a failure blocks nothing else.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    certificates::*,
    condition::ConditionStatus,
    reason::Reason,
    situation::*,
    view::*,
};

use crate::fixtures::*;

const SERVER: Owned = Owned::Certificate(CertificateKind::Server);
const PEER: Owned = Owned::Certificate(CertificateKind::Peer);

/// Members whose certificates come from cert-manager, which has written none yet.
fn asks_cert_manager(members: Vec<MemberFacts>, state: ObjectState) -> ClusterSituation {
    let mut s = if members.is_empty() { unformed(members) } else { cluster(members.len(), members) };
    let port = |certificate: &str| PortView {
        hosts: vec![],
        secret: format!("{certificate}-tls"),
        issuer: Issuer::CertManager { certificate: certificate.into(), trouble: None },
        source: Source::Unusable(format!("Secret {certificate}-tls does not exist")),
        copies: ["a", "b"].map(|copy| (format!("{certificate}-copy-{copy}"), None)).into(),
    };
    s.cluster.tls =
        TlsView { client: Some(port("c-server")), peer: Some(port("c-peer")), ..TlsView::default() };
    s.objects.extend([(SERVER, state), (PEER, state)]);
    s
}

#[test]
fn certificates_are_asked_for_one_by_one_and_an_edited_request_is_put_right() {
    let mut s = asks_cert_manager(vec![], ObjectState::Absent);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::Create(SERVER)));
    s.objects.insert(SERVER, ObjectState::UpToDate);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::Create(PEER)));
    s.objects.insert(PEER, ObjectState::Drifted);
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::Repair(PEER)));
}

#[test]
fn a_request_that_cert_manager_refuses_keeps_no_member_waiting() {
    let mut s = asks_cert_manager((0..3).map(voter).collect(), ObjectState::Absent);
    let ClusterDecision::Act(action) = decide(&s) else { panic!() };
    assert!(action.is_non_blocking());
    hold_all(&mut s);
    s.cluster.tls = TlsView::default();
    assert_eq!(decide(&s), ClusterDecision::Settled);
}

#[test]
fn without_cert_manager_a_new_cluster_waits_and_says_what_to_install() {
    let mut s = asks_cert_manager(vec![], ObjectState::NotInstalled);
    s.cluster.recorded = Default::default();
    assert!(!matches!(decide(&s), ClusterDecision::Act(ClusterAction::CreateMember { .. })));
    let said = report(&s);
    for condition in [&said.available, &said.degraded] {
        assert_eq!(condition.reason, Reason::CertManagerNotInstalled);
        assert!(condition.message.contains("Install cert-manager"), "{}", condition.message);
    }
    assert_eq!(said.available.status, ConditionStatus::False);
    // It is there now, and takes its time.
    s.objects.extend([(SERVER, ObjectState::UpToDate), (PEER, ObjectState::UpToDate)]);
    let said = report(&s).available;
    assert_eq!(said.reason, Reason::CertificatesUnusable);
    assert!(said.message.ends_with("`kubectl describe certificate c-server`"), "{}", said.message);
}

#[test]
fn a_cluster_that_has_certificates_runs_on_without_cert_manager() {
    let mut s = asks_cert_manager((0..2).map(voter).collect(), ObjectState::NotInstalled);
    let mut plain = s.clone();
    (plain.cluster.tls, plain.cluster.replicas) = (TlsView::default(), 3);
    plain.cluster.recorded.target.as_mut().unwrap().replicas = 3;
    s.cluster.replicas = 3;
    s.cluster.recorded = plain.cluster.recorded.clone();
    assert_eq!(decide(&s), decide(&plain));
    assert_eq!(report(&s).available.status, ConditionStatus::True);
    assert_eq!(report(&s).degraded.reason, Reason::CertManagerNotInstalled);
}

#[test]
fn no_certificate_is_created_over_a_foreign_secret_and_the_status_names_the_secret() {
    for members in [0, 3] {
        let mut s = asks_cert_manager((0..members).map(voter).collect(), ObjectState::UpToDate);
        s.objects.insert(PEER, ObjectState::SecretTaken);
        assert_ne!(decide(&s), ClusterDecision::Act(ClusterAction::Create(PEER)));
        let said = report(&s);
        let name = &s.cluster.name;
        let cure =
            format!("secret {name}-peer-tls --overwrite cert-manager.io/certificate-name={name}-peer`");
        assert_eq!(said.degraded.reason, Reason::ForeignObject, "{members}");
        assert!(said.degraded.message.ends_with(&cure), "{}", said.degraded.message);
        assert_eq!(said.available.status == ConditionStatus::True, members > 0);
    }
}
