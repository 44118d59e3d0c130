//! A cluster with mTLS on both ports.

use etcd_operator_core::{
    action::ClusterDecision, certificates::*, etcd::Probe, reason::Reason, situation::ClusterSituation,
    time::Time,
};

use crate::{fixtures::*, tls_rotation::by};

fn reading(client: &str, peer: &str) -> MemberTls {
    MemberTls { client: Some(client.into()), mutual: true, peer: Some(peer.into()), ..MemberTls::default() }
}

/// Three members that read the copies `a`, of the authority `o`. The Secrets of the spec have `source`.
pub(crate) fn secured(source: Certificates) -> ClusterSituation {
    let mut s = cluster(3, (0..3).map(voter).collect());
    let copies = [("a".to_owned(), Some(by("o", "o"))), ("b".to_owned(), None)].into();
    let source = Source::Usable(source);
    let port = Some(PortView { secret: "s".into(), source, copies, ..PortView::default() });
    s.cluster.tls = TlsView { client: port.clone(), mutual: true, peer: port, ..TlsView::default() };
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls = reading("a", "a");
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls = reading("a", "a"));
    s
}

#[test]
fn both_ports_share_a_rollout_unless_the_copy_of_one_cannot_be_written() {
    let target = |s: &ClusterSituation| report(s).record.target.unwrap().blueprint.tls;
    let mut s = secured(by("n", "n"));
    s.cluster.tls.client.as_mut().unwrap().copies.insert("b".into(), Some(by("n", "on")));
    assert_eq!(target(&s), reading("a", "a"));

    let ClusterDecision::Act(write) = decide(&s) else { panic!("the peers' copy is not written") };
    s.in_backoff.extend(write.non_blocking_key());
    assert_eq!(target(&s), reading("b", "a"));

    s.cluster.tls.peer.as_mut().unwrap().copies.insert("b".into(), Some(by("o", "on")));
    assert_eq!(target(&s), reading("b", "b"));
}

#[test]
fn a_bundle_that_drops_the_authority_of_its_certificate_restarts_no_member_and_is_explained() {
    let s = secured(by("o", "n"));
    assert_eq!(decide(&s), ClusterDecision::Settled);
    let said = report(&s);
    assert_eq!(said.record.target, s.cluster.recorded.target);
    let warning = said.spec_warnings.unwrap();
    assert_eq!(warning.reason, Reason::CertificatesUnusable);
    assert!(warning.message.contains("ca.crt in Secret s does not verify tls.crt"), "{}", warning.message);
}

#[test]
fn a_certificate_of_the_operator_that_members_refuse_is_reported_and_holds_nothing_up() {
    let mut s = secured(by("o", "o"));
    s.cluster.tls.operator = Some(("own".into(), Source::Usable(by("o", "o"))));
    assert!(report(&s).spec_warnings.is_none_or(|warning| warning.reason != Reason::CertificatesUnusable));
    for (source, message) in [
        (Source::Unusable("Secret own does not exist".into()), "Secret own does not exist"),
        (Source::Usable(Certificates { until: NOW, ..by("o", "o") }), "Secret own has expired"),
        (Source::Usable(by("n", "o")), "ca.crt in Secret s does not verify tls.crt in Secret own"),
    ] {
        s.cluster.tls.operator = Some(("own".into(), source));
        assert_eq!(decide(&s), ClusterDecision::Settled);
        let warning = report(&s).spec_warnings.unwrap();
        assert!(warning.message.contains(message), "{}", warning.message);
    }
}

#[test]
fn a_member_whose_handshakes_fail_is_named_and_not_said_to_serve_clients() {
    let mut s = secured(by("o", "o"));
    s.members[2].probe = Probe::Unknown { since: NOW };
    s.now = Time(NOW.0 + 60_000);
    let said = report(&s).degraded;
    assert_eq!(said.reason, Reason::OperatorCutOff);
    assert!(said.message.contains("m2") && said.message.contains("expired certificate"), "{said:?}");
    assert!(!said.message.contains("serve clients"), "{said:?}");
    s.members.iter_mut().for_each(|m| m.probe = Probe::Unknown { since: NOW });
    let said = report(&s).available;
    assert!(said.reason == Reason::OperatorCutOff && !said.keeps_previous(), "{said:?}");
}
