//! mTLS that was removed from the spec. All that it needs is in the status, so each step is a new operator process.

use etcd_operator_core::{
    certificates::{MemberTls, PortView, Source, TlsView},
    reason::Reason,
    record::{MtlsRecord, MtlsRemoval},
    situation::ClusterSituation,
};

use crate::{fixtures::*, tls_rotation::by};

/// Three members with client TLS, and nothing left to do.
fn running(mutual: bool) -> ClusterSituation {
    let mut s = cluster(3, (0..3).map(voter).collect());
    let copies = [("a".to_owned(), Some(by("A", "A"))), ("b".to_owned(), None)].into();
    let source = Source::Usable(by("A", "A"));
    let client = Some(PortView { secret: "s".into(), source, copies, ..PortView::default() });
    s.cluster.tls = TlsView { client, mutual, ..TlsView::default() };
    s.cluster.recorded.target.as_mut().unwrap().blueprint.tls =
        MemberTls { client: Some("a".into()), mutual, ..MemberTls::default() };
    roll(&mut s);
    s
}

/// All members restart with the target.
fn roll(s: &mut ClusterSituation) {
    let tls = s.cluster.recorded.target.as_ref().unwrap().blueprint.tls.clone();
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls = tls.clone());
}

/// Writes the status, and lets the members follow. Returns whether they have mTLS, and whether the status warns.
fn reconcile(s: &mut ClusterSituation) -> (bool, bool) {
    s.cluster.recorded = report(s).record;
    roll(s);
    let warns =
        report(s).spec_warnings.is_some_and(|warning| warning.message.contains("acknowledge-mtls-off"));
    (s.members.iter().all(|m| m.member.blueprint.tls.mutual), warns)
}

fn edit(s: &mut ClusterSituation, mutual: bool, annotation: Option<&str>) -> (bool, bool) {
    (s.cluster.tls.mutual, s.cluster.mtls_acknowledgement) = (mutual, annotation.map(str::to_owned));
    reconcile(s)
}

const ON: (bool, bool) = (true, false);
const HELD: (bool, bool) = (true, true);
const OFF: (bool, bool) = (false, false);

#[test]
fn members_keep_mtls_until_the_field_is_back() {
    let mut s = running(true);
    assert_eq!([edit(&mut s, false, None), reconcile(&mut s)], [HELD; 2]);
    assert_eq!(report(&s).progressing.reason, Reason::TlsChangeHeldBack);
    assert_eq!(edit(&mut s, true, None), ON);
    assert_eq!(s.cluster.recorded.mtls, MtlsRecord::default());
}

#[test]
fn an_acknowledgement_ends_mtls_in_the_same_edit_or_later() {
    let mut s = running(true);
    assert_eq!([edit(&mut s, false, None), edit(&mut s, false, Some("1"))], [HELD, OFF]);
    assert_eq!(edit(&mut s, false, None), OFF, "the annotation may be removed");
    assert_eq!(edit(&mut running(true), false, Some("1")), OFF);
}

#[test]
fn an_acknowledgement_does_not_confirm_a_later_removal() {
    let mut s = running(true);
    assert_eq!(edit(&mut s, true, Some("in advance")), ON);
    assert_eq!(edit(&mut s, false, Some("in advance")), HELD);
    assert_eq!(edit(&mut s, false, Some("1")), OFF);
    assert_eq!(edit(&mut s, true, Some("1")), ON);
    assert_eq!(edit(&mut s, false, Some("1")), HELD);
    assert_eq!(edit(&mut s, false, Some("2")), OFF);
}

#[test]
fn a_cluster_that_keeps_what_it_has_records_nothing() {
    for mut s in [running(true), running(false), cluster(3, (0..3).map(voter).collect())] {
        assert!(!reconcile(&mut s).1);
        assert_eq!(s.cluster.recorded.mtls, MtlsRecord::default());
    }
}

#[test]
fn members_that_have_lost_mtls_unconfirmed_stay_as_they_are_and_the_status_warns() {
    let mut s = running(false);
    s.cluster.recorded.mtls.removal = Some(MtlsRemoval::Unacknowledged);
    assert_eq!([reconcile(&mut s), edit(&mut s, false, Some("1"))], [(false, true), OFF]);
}

#[test]
fn neither_a_pause_nor_a_lost_status_nor_two_edits_nor_another_certificate_end_mtls() {
    let detours: [fn(&mut ClusterSituation); 4] = [
        |s| s.cluster.paused = true,
        |s| s.cluster.recorded.target = None,
        // Members keep TLS without the annotation turn-off-tls.
        |s| {
            let tls = std::mem::take(&mut s.cluster.tls);
            assert_eq!(reconcile(s), ON);
            s.cluster.tls = tls;
        },
        // As when `selfSigned` gives way to a server certificate alone.
        |s| {
            let view = s.cluster.tls.client.as_mut().unwrap();
            view.source = Source::Usable(by("B", "B"));
            view.copies.insert("b".into(), Some(by("B", "AB")));
        },
    ];
    for (n, detour) in detours.into_iter().enumerate() {
        let mut s = running(true);
        detour(&mut s);
        assert_eq!([edit(&mut s, false, None), reconcile(&mut s)], [HELD; 2], "{n}");
        assert!(s.members.iter().all(|m| m.member.blueprint.tls.client.as_deref() == Some("a")), "{n}");
    }
}
