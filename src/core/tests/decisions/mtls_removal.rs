//! The warning about mTLS that was removed from the spec. All that it needs is in the status, so each step is a new operator process.

use etcd_operator_core::{
    certificates::{MemberTls, PortView, Source, TlsView},
    reason::Reason,
    record::MtlsRecord,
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

/// Writes the status. Returns whether it warns.
fn warns(s: &mut ClusterSituation) -> bool {
    let r = report(s);
    s.cluster.recorded = r.record;
    r.spec_warnings.is_some_and(|warning| warning.reason == Reason::MutualTlsRemoved)
}

/// Edits the spec and lets the members follow. Returns whether the status warns after that.
fn edit(s: &mut ClusterSituation, mutual: bool, annotation: Option<&str>) -> bool {
    (s.cluster.tls.mutual, s.cluster.mtls_acknowledgement) = (mutual, annotation.map(str::to_owned));
    warns(s);
    roll(s);
    assert!(s.members.iter().all(|m| m.member.blueprint.tls.mutual == mutual), "the edit is held back");
    warns(s)
}

#[test]
fn the_removal_is_carried_out_and_warned_of_until_mtls_is_back() {
    let mut s = running(true);
    s.cluster.tls.mutual = false;
    assert!(warns(&mut s), "before any member restarts");
    assert!(edit(&mut s, false, None) && warns(&mut s));
    s.cluster.tls.mutual = true;
    assert!(warns(&mut s), "members do not have it yet");
    assert!(!edit(&mut s, true, None));
    assert_eq!(s.cluster.recorded.mtls, MtlsRecord::default());
}

#[test]
fn an_acknowledgement_ends_the_warning_for_good() {
    let mut s = running(true);
    assert!(edit(&mut s, false, None));
    assert!(!edit(&mut s, false, Some("1")));
    assert!(!edit(&mut s, false, None), "the annotation may be removed");

    let mut s = running(true);
    (s.cluster.tls.mutual, s.cluster.mtls_acknowledgement) = (false, Some("1".into()));
    assert!(!warns(&mut s) && !warns(&mut s), "in the same edit, while members still have mTLS");
}

#[test]
fn an_acknowledgement_does_not_silence_a_later_removal() {
    let mut s = running(true);
    assert!(!edit(&mut s, true, Some("in advance")));
    assert!(edit(&mut s, false, Some("in advance")));
    assert!(!edit(&mut s, false, Some("1")));
    assert!(!edit(&mut s, true, Some("1")));
    assert!(edit(&mut s, false, Some("1")));
    assert!(!edit(&mut s, false, Some("2")));
}

#[test]
fn a_cluster_that_keeps_what_it_has_records_nothing() {
    for mut s in [running(true), running(false), cluster(3, (0..3).map(voter).collect())] {
        assert!(!warns(&mut s));
        assert_eq!(s.cluster.recorded.mtls, MtlsRecord::default());
    }
}

#[test]
fn neither_a_pause_nor_a_lost_status_nor_two_edits_hide_the_removal() {
    let detours: [fn(&mut ClusterSituation); 3] = [
        |s| s.cluster.paused = true,
        |s| s.cluster.recorded.target = None,
        // Members keep TLS without the annotation turn-off-tls.
        |s| {
            let tls = std::mem::take(&mut s.cluster.tls);
            assert!(!warns(s));
            s.cluster.tls = tls;
        },
    ];
    for (n, detour) in detours.into_iter().enumerate() {
        let mut s = running(true);
        detour(&mut s);
        s.cluster.tls.mutual = false;
        assert!(warns(&mut s), "{n}");
    }
}
