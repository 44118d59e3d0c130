//! The spec becomes the target part by part, and a part that is held back holds back no other.

use etcd_operator_core::{
    condition::ConditionStatus,
    disk::MIB,
    reason::Reason,
    situation::ClusterSituation,
    spec::{Blueprint, Target},
    version::EtcdVersion,
};

use crate::{fixtures::*, steps::*};

type Edit = fn(&mut Blueprint);

/// Edits that are refused beside 900 MiB of data.
const REFUSED: [(Edit, Reason); 3] = [
    (|b| b.version = Some(EtcdVersion::new(3, 8, 0)), Reason::VersionStepRefused),
    (|b| b.size = Some(2 * GIB), Reason::StorageChangeRefused),
    (|b| b.quota = 500 * MIB, Reason::QuotaChangeRefused),
];

fn filled() -> ClusterSituation {
    let mut s = healthy(3);
    fill(&mut s, 900);
    s
}

fn others(b: &mut Blueprint) {
    (b.pod, b.metadata) = ("more memory".into(), "labels".into());
}

#[test]
fn a_refused_part_is_reported_and_the_rest_of_the_edit_becomes_the_target() {
    let mut blueprint = blueprint();
    others(&mut blueprint);
    for (refused, reason) in REFUSED {
        let mut s = filled();
        s.cluster.replicas = 5;
        edit(&mut s, |b| [refused, others].iter().for_each(|change| change(b)));
        assert_eq!(s.cluster.recorded.target, Some(Target { replicas: 5, blueprint: blueprint.clone() }));
        let r = report(&s);
        assert_eq!((r.progressing.status, r.progressing.reason), (ConditionStatus::False, reason));
        assert!(!r.accepted);
    }
}

#[test]
fn a_refused_part_does_not_hold_back_a_version_a_size_or_a_quota() {
    let accepted: [Edit; 3] =
        [|b| b.version = Some(EtcdVersion::new(3, 6, 17)), |b| b.size = Some(2 * SIZE), |b| b.quota = GIB];
    for (one, (refused, _)) in REFUSED.iter().enumerate() {
        let (mut s, mut wanted) = (filled(), blueprint());
        let rest = accepted.iter().enumerate().filter(|(other, _)| *other != one);
        rest.for_each(|(_, change)| change(&mut wanted));
        s.cluster.blueprint = wanted.clone();
        edit(&mut s, refused);
        assert_eq!(target(&s), wanted);
    }
}

#[test]
fn a_refused_edit_restarts_nothing_and_leaves_no_trace_when_it_is_taken_back() {
    for (refused, _) in REFUSED {
        let mut s = filled();
        let before = report(&s);
        edit(&mut s, refused);
        assert_eq!(step(&mut s), None);
        edit(&mut s, |b| *b = blueprint());
        assert_eq!(report(&s), before);
        assert!(before.accepted);
    }
}

#[test]
fn an_accepted_edit_that_is_taken_back_before_it_reaches_a_member_leaves_no_trace() {
    let edits: [Edit; 6] = [
        others,
        |b| b.version = Some(EtcdVersion::new(3, 7, 3)),
        |b| b.size = Some(4 * GIB),
        |b| b.size = Some(2 * SIZE),
        |b| b.class = Some("fast".into()),
        |b| (b.quota, b.snapshot_count) = (GIB, Some(100)),
    ];
    for change in edits {
        let mut s = filled();
        let before = report(&s);
        edit(&mut s, change);
        assert_eq!(target(&s), s.cluster.blueprint);
        edit(&mut s, |b| *b = blueprint());
        assert_eq!(step(&mut s), None);
        assert_eq!(report(&s), before);
    }
}

#[test]
fn storage_and_quota_that_are_both_refused_are_both_reported() {
    let mut s = filled();
    edit(&mut s, |b| (b.size, b.quota) = (Some(2 * GIB), 500 * MIB));
    assert_has(&report(&s).progressing.message, &["no volume is replaced", "members keep their quota"]);
}

#[test]
fn the_next_minor_waits_for_all_voters_while_the_member_that_is_down_gets_the_rest_of_the_edit() {
    let mut s = healthy(3);
    stop(&mut s, 2, None);
    edit(&mut s, |b| (b.version, b.pod) = (Some(EtcdVersion::new(3, 7, 3)), "more memory".into()));
    let said = report(&s).progressing;
    assert_eq!(said.reason, Reason::UpgradeHeldBack);
    assert_has(&said.message, &["stays at 3.6.16", "when all voters serve"]);
    assert_eq!(restart(&mut s), 2);
    assert_eq!(s.members[2].member.blueprint, Blueprint { pod: "more memory".into(), ..blueprint() });
    serve(&mut s, 2);
    record(&mut s);
    assert_eq!(target(&s), s.cluster.blueprint);
}

#[test]
fn a_rollout_that_an_earlier_release_has_begun_continues_with_its_target() {
    let edits: [Edit; 3] =
        [|b| b.pod = "other".into(), |b| b.version = Some(EtcdVersion::new(3, 7, 3)), |b| b.quota = GIB];
    for change in edits {
        let mut s = healthy(3);
        edit(&mut s, change);
        let n = restart(&mut s);
        stop(&mut s, n, None);
        s.cluster.recorded.last_good = None;
        let mut unprobed = s.clone();
        unprobed.members.iter_mut().for_each(|m| m.probe = unknown());
        for s in [&unprobed, &s] {
            assert_eq!(report(s).record, s.cluster.recorded);
        }
        serve(&mut s, n);
        assert_eq!(settle(&mut s), 2);
    }
}
