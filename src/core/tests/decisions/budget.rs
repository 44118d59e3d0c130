//! The quota and the snapshot count: what a cluster derives from its volumes, and when they change.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Wait},
    condition::ConditionStatus,
    disk::{self, DEFAULT_QUOTA, MIB},
    reason::Reason,
    record::{ClusterRecord, Derived, LastGood, Rollback, VolumeReplacement},
    situation::ClusterSituation,
    spec::{Blueprint, Drift},
    topics::rollout::pod_budget,
    view::PodFailure,
};

use crate::{fixtures::*, steps::*};

/// A spec with volumes of this size, and etcd's defaults.
fn sized(size: u64) -> Blueprint {
    Blueprint { size: Some(size), max_request: 1_536 << 10, ..blueprint() }
}

/// A cluster before its first status.
fn new(spec: Blueprint) -> ClusterSituation {
    let mut s = unformed(vec![]);
    s.cluster.has_quota = spec.quota != DEFAULT_QUOTA;
    (s.cluster.blueprint, s.cluster.recorded) = (spec, ClusterRecord::default());
    s
}

/// Three members with these settings, and a status that records them.
fn running(spec: Blueprint, has: &Blueprint, derived: Derived) -> ClusterSituation {
    let mut s = healthy(3);
    s.members.iter_mut().for_each(|m| create_with(m, has));
    s.cluster.has_quota = spec.quota != DEFAULT_QUOTA;
    (s.cluster.blueprint, s.cluster.recorded.derived) = (spec, derived);
    s.cluster.recorded.target.as_mut().unwrap().blueprint = has.clone();
    s
}

/// A cluster that this operator has created.
fn created(spec: Blueprint) -> ClusterSituation {
    let first = report(&new(spec.clone())).record;
    running(spec, &first.target.unwrap().blueprint, first.derived)
}

/// A cluster that was created before anything was derived.
fn existing(spec: Blueprint) -> ClusterSituation {
    running(spec.clone(), &spec, Derived::default())
}

fn set_quota(s: &mut ClusterSituation, mib: Option<u64>) {
    s.cluster.has_quota = mib.is_some();
    edit(s, |b| b.quota = mib.map_or(DEFAULT_QUOTA, |mib| mib * MIB));
}

/// MiB of the quota in the next target.
fn quota(s: &ClusterSituation) -> u64 {
    report(s).record.target.unwrap().blueprint.quota / MIB
}

fn quotas(s: &ClusterSituation) -> Vec<u64> {
    s.members.iter().map(|m| m.quota() / MIB).collect()
}

fn warning(s: &ClusterSituation) -> Option<(Reason, String)> {
    report(s).spec_warnings.map(|warning| (warning.reason, warning.message))
}

#[test]
fn a_new_cluster_gets_the_quota_that_its_volumes_hold_and_no_warning() {
    for (size, mib) in [
        (GIB, 204),
        (256 * MIB, 12),
        (512 * MIB, 102),
        (640 * MIB, 128),
        (1_000_000_000, 191),
        (1_536 * MIB, 435),
        (4 * GIB, 1_587),
        (5 * GIB, 2_048),
        (1 << 60, 2_048),
    ] {
        let mut s = new(sized(size));
        assert_eq!((quota(&s), warning(&s)), (mib, None), "{size}");
        record(&mut s);
        assert_eq!(s.cluster.recorded.derived.quota, (mib < 2_048).then_some(mib * MIB));
        assert_eq!(report(&s).record, s.cluster.recorded, "one write is enough");
        let formed = created(sized(size));
        assert_eq!(report(&formed).record, formed.cluster.recorded);
    }
    assert_eq!(quota(&new(Blueprint { wal: Some(128 * MIB), ..sized(GIB) })), 332);
}

#[test]
fn a_quota_in_the_spec_and_that_of_a_cluster_whose_data_does_not_fit_stay_and_are_warned_of() {
    let (mut default, mut restored, mut begun) = (new(sized(GIB)), new(sized(GIB)), new(sized(GIB)));
    (default.cluster.has_quota, restored.cluster.restores) = (true, true);
    assert_eq!(warning(&restored), None, "its quota follows when the data is known");
    record(&mut restored);
    restored.cluster.recorded.cluster_id = Some(CLUSTER);
    begun.cluster.recorded.target = existing(sized(GIB)).cluster.recorded.target;
    let mut unrecorded = existing(sized(GIB));
    unrecorded.cluster.recorded.target = None;
    let explicit = new(Blueprint { quota: 4_080_218_931, ..sized(4 * GIB) });
    for mut s in [default, restored, begun, unrecorded, explicit, new(sized(200 * MIB)), existing(sized(GIB))]
    {
        s.largest_file = Some(300 * MIB);
        assert_eq!(report(&s).record.target.unwrap().blueprint.quota, s.cluster.blueprint.quota);
        assert_eq!(warning(&s).unwrap().0, Reason::QuotaExceedsStorage);
    }
}

#[test]
fn a_restored_cluster_derives_the_quota_that_its_seed_has_got_and_keeps_that_seed() {
    let mut s = new(sized(GIB));
    s.cluster.restores = true;
    record(&mut s);
    let mut seed = newcomer(0);
    (seed.member.seed, seed.member.blueprint) = (true, Blueprint { quota: 204 * MIB, ..target(&s) });
    s.members.push(seed);
    assert!(!matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. })));
    record(&mut s);
    assert_eq!((target(&s), warning(&s)), (s.members[0].member.blueprint.clone(), None));
}

#[test]
fn the_warning_about_the_quota_has_numbers_that_lead_out_of_it() {
    let with = |size, quota| {
        let mut s =
            existing(Blueprint { quota, snapshot_count: Some(1), wal: Some(384 * MIB), ..sized(size) });
        s.cluster.has_quota = true;
        s
    };
    let message = |size, quota| warning(&with(size, quota)).map(|(_, message)| message);
    assert_has(
        &message(GIB, DEFAULT_QUOTA).unwrap(),
        &["1024Mi", "2048 MiB", "448 MiB", "5120Mi", "213909504"],
    );
    assert_eq!((message(5_120 * MIB, DEFAULT_QUOTA), message(GIB, 213_909_504)), (None, None));
    for (size, quota, part) in [
        (5_119 * MIB, DEFAULT_QUOTA, "defragmentation"),
        (GIB, 213_909_505, "defragmentation"),
        (GIB, i64::MAX as u64, "defragmentation"),
        (256 * MIB, 1, "lower options.maxWals"),
    ] {
        assert_has(&message(size, quota).unwrap(), &[part]);
    }
    let mut outgrown = with(GIB, DEFAULT_QUOTA);
    fill(&mut outgrown, 300);
    assert!(!warning(&outgrown).unwrap().1.contains("213909504"), "that quota would be refused");
}

#[test]
fn a_cluster_that_has_not_formed_takes_other_volumes_and_their_quota_at_once() {
    let mut s = new(sized(10 * GIB));
    record(&mut s);
    edit(&mut s, |b| (b.size, b.class) = (Some(GIB), Some("fast".into())));
    assert_eq!((target(&s).size, target(&s).class, quota(&s)), (Some(GIB), Some("fast".into()), 204));
}

#[test]
fn the_derived_quota_rises_only_when_a_database_needs_the_room_and_every_volume_has_it() {
    let mut s = created(sized(GIB));
    edit(&mut s, |b| b.size = Some(10 * GIB));
    assert_eq!((settle(&mut s), quota(&s)), (0, 204));
    fill(&mut s, 170);
    for (gib, mib) in [(None, 204), (Some(1), 204), (Some(4), 1_587), (Some(11), 2_048)] {
        pvc_of(&mut s.members[1]).capacity = gib.map(|gib| gib * GIB);
        assert_eq!(quota(&s), mib, "{gib:?}");
    }
    assert_eq!((settle(&mut s), quotas(&s)), (3, vec![2_048; 3]));
    fill(&mut s, 1);
    assert_eq!(quota(&s), 2_048, "it does not fall with the data");
}

#[test]
fn the_derived_quota_does_not_rise_for_a_size_that_no_volume_has() {
    let mut s = created(sized(GIB));
    fill(&mut s, 170);
    edit(&mut s, |b| (b.size, b.class) = (Some(4 * GIB), Some("fast".into())));
    assert_eq!(quota(&s), 204);
}

#[test]
fn removing_the_option_goes_back_to_the_derived_quota_if_the_data_fits() {
    let mut s = created(sized(GIB));
    let before = s.cluster.recorded.clone();
    set_quota(&mut s, Some(3_072));
    assert_eq!((settle(&mut s), quotas(&s)), (3, vec![3_072; 3]));
    fill(&mut s, 300);
    set_quota(&mut s, None);
    assert_eq!((settle(&mut s), report(&s).progressing.reason), (0, Reason::QuotaChangeRefused));
    fill(&mut s, 100);
    assert_eq!((settle(&mut s), s.cluster.recorded), (3, before));
}

#[test]
fn a_quota_below_the_data_is_held_back_with_both_numbers_and_one_that_is_accepted() {
    let mut s = healthy(3);
    fill(&mut s, 900);
    set_quota(&mut s, Some(999));
    let said = report(&s).progressing;
    assert_eq!((said.status, said.reason), (ConditionStatus::False, Reason::QuotaChangeRefused));
    let enough = format!("quotaBackendBytes to {} or more", 1_000 * MIB);
    assert_has(&said.message, &["their quota of 2048 MiB", "takes 900 MiB", "quota of 999 MiB", &enough]);
    assert_eq!(decide(&s), ClusterDecision::Settled);
    set_quota(&mut s, Some(1_000));
    assert_eq!((settle(&mut s), quotas(&s)), (3, vec![1_000; 3]));
}

#[test]
fn the_quota_falls_only_when_every_member_answers_and_rises_at_once() {
    let mut s = healthy(3);
    stop(&mut s, 2, None);
    set_quota(&mut s, Some(1_000));
    assert_eq!((quota(&s), next(&s)), (2_048, None));
    assert_has(&report(&s).progressing.message, &["until member m2 answers"]);
    set_quota(&mut s, Some(3_000));
    assert_eq!((quota(&s), next(&s)), (3_000, Some(2)));
}

#[test]
fn data_that_outgrows_a_lower_quota_during_its_rollout_brings_the_higher_one_back() {
    let mut s = healthy(3);
    set_quota(&mut s, Some(1_000));
    step(&mut s);
    assert_eq!(quotas(&s), [2_048, 1_000, 2_048]);
    fill(&mut s, 950);
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::InProgress), "no other member gets it");
    assert_eq!((settle(&mut s), quotas(&s)), (1, vec![2_048; 3]));
}

#[test]
fn a_shrink_keeps_the_quota_until_the_last_volume_is_replaced_and_then_restarts_each_member_once() {
    for (gib, had) in [(4, 1_587), (10, 2_048)] {
        let mut s = created(sized(gib * GIB));
        edit(&mut s, |b| (b.size, b.class) = (Some(2 * GIB), Some("fast".into())));
        while s.members.iter().any(|m| m.member.blueprint.class.is_none()) {
            assert_eq!((quota(&s), warning(&s)), (had, None));
            assert!(step(&mut s).is_some_and(|action| action != "RollMember"));
        }
        assert_eq!((settle(&mut s), quotas(&s), warning(&s)), (3, vec![665; 3], None));
        assert_eq!(s.cluster.recorded.volume_replacement, None);
    }
}

#[test]
fn a_quota_that_a_chart_lowers_with_the_size_waits_with_it_until_the_data_fits() {
    let mut s = created(Blueprint { quota: 3_600 * MIB, ..sized(4 * GIB) });
    fill(&mut s, 1_700);
    edit(&mut s, |b| (b.size, b.quota) = (Some(2 * GIB), 1_800 * MIB));
    assert_eq!((target(&s).size, quota(&s)), (Some(4 * GIB), 3_600));
    fill(&mut s, 100);
    record(&mut s);
    assert_eq!((target(&s).size, quota(&s)), (Some(2 * GIB), 1_800));
}

#[test]
fn a_shrink_that_is_corrected_ends_with_the_quota_of_the_corrected_size() {
    let mut s = created(sized(4 * GIB));
    edit(&mut s, |b| b.size = Some(GIB));
    fill(&mut s, 400);
    edit(&mut s, |b| (b.size, b.class) = (Some(2 * GIB), Some("fast".into())));
    settle(&mut s);
    assert_eq!((target(&s).size, quotas(&s)), (Some(2 * GIB), vec![665; 3]));
}

#[test]
fn a_size_that_no_volume_ever_had_is_taken_back_without_a_lower_quota() {
    let mut s = existing(sized(10 * GIB));
    s.members.iter_mut().map(pvc_of).for_each(|pvc| (pvc.requested, pvc.capacity) = (Some(GIB), Some(GIB)));
    edit(&mut s, |b| b.size = Some(GIB));
    assert_eq!((settle(&mut s), target(&s)), (0, sized(GIB)));
}

#[test]
fn a_shrink_that_is_outgrown_or_taken_back_leaves_the_members_and_the_status_as_they_were() {
    let endings: [fn(&mut ClusterSituation); 2] = [|s| fill(s, 900), |s| edit(s, |b| b.size = Some(4 * GIB))];
    for (end, actions) in endings.into_iter().flat_map(|end| [(end, 1), (end, 3)]) {
        let mut s = created(sized(4 * GIB));
        let before = s.cluster.recorded.clone();
        edit(&mut s, |b| b.size = Some(2 * GIB));
        for _ in 0..actions {
            step(&mut s).unwrap();
        }
        end(&mut s);
        record(&mut s);
        assert_eq!((target(&s).size, quota(&s)), (Some(4 * GIB), 1_587));
        edit(&mut s, |b| b.size = Some(4 * GIB));
        settle(&mut s);
        assert_eq!(s.cluster.recorded, before);
        assert!(s.members.len() == 3 && s.members.iter().all(|m| m.member.blueprint == target(&s)));
    }
}

/// An earlier release lowered the target's quota when it accepted a shrink.
fn shrinking_in_an_earlier_release() -> ClusterSituation {
    let derived = Derived { quota: Some(665 * MIB), snapshot_count: None };
    let mut s = running(sized(2 * GIB), &Blueprint { quota: 665 * MIB, ..sized(2 * GIB) }, derived);
    s.members[..2]
        .iter_mut()
        .for_each(|m| create_with(m, &Blueprint { quota: 1_587 * MIB, ..sized(4 * GIB) }));
    s.cluster.recorded.volume_replacement =
        Some(VolumeReplacement { size: 2 * GIB, class: None, smaller: true });
    s
}

#[test]
fn a_shrink_that_an_earlier_release_has_begun_keeps_its_target_and_restarts_no_member() {
    let mut s = shrinking_in_an_earlier_release();
    let (before, mut unprobed) = (s.cluster.recorded.clone(), s.clone());
    unprobed.members.iter_mut().for_each(|m| m.probe = unknown());
    assert_eq!((&report(&unprobed).record, &report(&s).record), (&before, &before));
    assert_eq!((settle(&mut s), quotas(&s)), (0, vec![665; 3]));
    assert_eq!(s.cluster.recorded.target, before.target);
}

#[test]
fn a_shrink_of_an_earlier_release_that_is_outgrown_gets_the_old_size_and_quota_back() {
    let mut s = shrinking_in_an_earlier_release();
    fill(&mut s, 640);
    settle(&mut s);
    assert_eq!((target(&s).size, quotas(&s)), (Some(4 * GIB), vec![1_587; 3]));
}

#[test]
fn an_existing_cluster_keeps_its_target_and_is_told_the_snapshot_count_that_fits() {
    let derived = Derived { quota: Some(204 * MIB), snapshot_count: None };
    let mut s = running(sized(GIB), &Blueprint { quota: 204 * MIB, ..sized(GIB) }, derived);
    assert_eq!((&report(&s).record, decide(&s)), (&s.cluster.recorded, ClusterDecision::Settled));
    let (reason, message) = warning(&s).unwrap();
    assert_eq!(reason, Reason::WalExceedsStorage);
    assert_has(&message, &["last 10000 writes", "256 MiB", "26 KiB", "snapshotCount to 170"]);
    edit(&mut s, |b| b.snapshot_count = Some(170));
    assert_eq!((settle(&mut s), warning(&s)), (3, None));
    assert_eq!(warning(&existing(sized(100 * GIB))), None);
}

#[test]
fn a_new_cluster_gets_a_snapshot_count_whose_largest_entries_fit() {
    let count = |spec| target(&created(spec)).snapshot_count;
    assert_eq!((count(sized(GIB)), count(sized(100 * GIB))), (Some(170), Some(10_000)));
    assert_eq!(count(Blueprint { max_request: 8 * MIB, ..sized(GIB) }), Some(32));
    let explicit = Blueprint { snapshot_count: Some(5_000), ..sized(GIB) };
    assert_eq!(count(explicit.clone()), Some(5_000));
    assert_eq!(warning(&created(explicit)).unwrap().0, Reason::WalExceedsStorage);
}

#[test]
fn a_learner_that_does_not_start_holds_back_a_lower_snapshot_count_and_not_the_quota_beside_it() {
    let mut s = created(sized(4 * GIB));
    let mut learner = newcomer(3);
    learner.member.blueprint = target(&s);
    s.members.push(learner);
    let before = target(&s);
    edit(&mut s, |b| b.max_request = 8 * MIB);
    assert_eq!((target(&s).snapshot_count, target(&s).max_request), (before.snapshot_count, 8 * MIB));
}

#[test]
fn a_member_is_not_restarted_for_the_quota_of_its_successor() {
    let mut s = shrinking_in_an_earlier_release();
    stop(&mut s, 0, Some(PodFailure::OutOfMemory));
    assert_eq!(next(&s), None);
}

#[test]
fn members_that_have_moved_to_another_class_leave_volumes_that_the_data_has_outgrown() {
    let mut s = created(sized(4 * GIB));
    edit(&mut s, |b| (b.size, b.class) = (Some(2 * GIB), Some("fast".into())));
    for _ in 0..3 {
        step(&mut s).unwrap();
    }
    fill(&mut s, 900);
    settle(&mut s);
    assert!(s.members.len() == 3 && s.members.iter().all(|m| m.member.blueprint.size == Some(4 * GIB)));
}

#[test]
fn a_hold_is_no_edit_that_would_end_accepted_drift() {
    let lower: [fn(&mut Blueprint); 2] = [|b| b.quota = 100 * MIB, |b| b.snapshot_count = Some(10)];
    for lower in lower {
        let mut s = healthy(3);
        lower(&mut s.cluster.blueprint);
        lower(&mut s.cluster.recorded.target.as_mut().unwrap().blueprint);
        (s.cluster.has_quota, s.cluster.recorded.drift) = (true, Some(Drift::Accepted));
        fill(&mut s, 200);
        stop(&mut s, 2, None);
        record(&mut s);
        assert_eq!(s.cluster.recorded.drift, Some(Drift::Accepted));
    }
}

#[test]
fn a_lower_snapshot_count_waits_for_all_voters_and_holds_back_no_cure() {
    let mut s = created(sized(GIB));
    stop(&mut s, 2, None);
    edit(&mut s, |b| (b.max_request, b.pod) = (8 * MIB, "larger requests".into()));
    assert_eq!((target(&s).snapshot_count, next(&s)), (Some(170), Some(2)));
    assert_has(&report(&s).progressing.message, &["snapshotCount waits until all voters serve"]);
    settle(&mut s);
    assert!(s.members.iter().all(|m| m.member.blueprint.snapshot_count == Some(32)));
}

#[test]
fn a_count_that_was_held_back_falls_on_a_small_volume_too() {
    let mut s = created(sized(700 * MIB));
    let held = target(&s).snapshot_count;
    stop(&mut s, 2, None);
    edit(&mut s, |b| (b.pod, b.max_request) = ("large requests".into(), 10 * MIB));
    assert_eq!(target(&s).snapshot_count, held);
    serve(&mut s, 2);
    record(&mut s);
    assert_eq!(target(&s).snapshot_count, Some(9));
}

#[test]
fn a_pause_keeps_the_count_that_an_earlier_release_has_derived_for_a_small_volume() {
    let derived = Derived { quota: None, snapshot_count: Some(170) };
    let mut s =
        running(sized(512 * MIB), &Blueprint { snapshot_count: Some(170), ..sized(512 * MIB) }, derived);
    let good = LastGood::of(target(&s), 3);
    edit(&mut s, |b| (b.pod, b.max_request) = ("large requests".into(), 10 * MIB));
    s.cluster.recorded.target.as_mut().unwrap().blueprint.snapshot_count = Some(170);
    let rollback = Rollback {
        generation: s.cluster.generation,
        revision: String::new(),
        keeps_metadata: false,
        restart: None,
        member: "m1".into(),
        why: "it crashes".into(),
    };
    s.cluster.recorded.last_good = Some(Box::new(LastGood { rollback: Some(rollback), ..good }));
    assert_eq!((settle(&mut s), target(&s).snapshot_count), (0, Some(170)));
}

#[test]
fn a_larger_volume_never_holds_less_and_the_advised_size_holds_the_quota() {
    let held = |mib: u64| disk::held(mib * MIB, disk::wal_for(mib * MIB));
    for mib in 240..6_000 {
        assert!((8 * MIB..=held(mib + 1)).contains(&held(mib)), "{mib}");
        let needed = disk::needed_mib(held(mib), None);
        assert!(needed <= mib + 1 && held(needed) >= held(mib), "{mib}: {needed}");
    }
    assert_eq!(
        [256, 512, 640, 1_023, 1_024].map(|mib| disk::max_wals_for(mib * MIB)),
        [Some(1), Some(1), Some(2), Some(4), None]
    );
}

#[test]
fn a_small_cluster_of_an_earlier_release_keeps_its_settings_even_near_its_quota() {
    for (size, quota) in [(640 * MIB, Some(32 * MIB)), (512 * MIB, None), (256 * MIB, None)] {
        let derived = Derived { quota, snapshot_count: Some(170) };
        let has = Blueprint { quota: quota.unwrap_or(2 * GIB), snapshot_count: Some(170), ..sized(size) };
        let mut s = running(sized(size), &has, derived);
        fill(&mut s, 30);
        assert_eq!(
            (&report(&s).record, decide(&s)),
            (&s.cluster.recorded, ClusterDecision::Settled),
            "{size}"
        );
    }
}

#[test]
fn an_existing_cluster_is_not_restarted_and_its_next_pod_fits_the_volume_if_the_data_does() {
    let next_pod = |size, file: Option<u64>, has_quota| {
        let mut s = existing(Blueprint { snapshot_count: Some(10), ..sized(size) });
        (s.largest_file, s.cluster.has_quota) = (file.map(|mib| mib * MIB), has_quota);
        assert_eq!((&report(&s).record, decide(&s)), (&s.cluster.recorded, ClusterDecision::Settled));
        let budget = pod_budget::of(&s, &s.members[0]);
        (budget.quota.map(|quota| quota / MIB), budget.max_wals, warning(&s).is_some())
    };
    assert_eq!(next_pod(GIB, Some(183), false), (Some(204), None, false));
    assert_eq!(next_pod(512 * MIB, Some(1), false), (Some(102), Some(1), false));
    assert_eq!(next_pod(GIB, Some(184), false), (None, None, true));
    assert_eq!(next_pod(GIB, None, false), (None, None, false));
    assert_eq!(next_pod(GIB, Some(1), true), (None, None, true));
    assert_eq!(next_pod(5 * GIB, Some(1), false), (None, None, false));
}

#[test]
fn a_pod_with_a_fitted_quota_restarts_only_when_the_data_needs_a_higher_one_that_it_can_get() {
    let restarts = |file: u64, volume: u64, has_quota| {
        let mut s = existing(sized(GIB));
        for m in &mut s.members {
            (pod_of(m).quota, pvc_of(m).capacity) = (Some(204 * MIB), Some(volume));
        }
        (s.largest_file, s.cluster.has_quota) = (Some(file * MIB), has_quota);
        next(&s).is_some()
    };
    assert!(restarts(170, 2 * GIB, false) && restarts(170, 9 * GIB, false) && restarts(170, GIB, true));
    assert!(!restarts(100, 2 * GIB, false) && !restarts(204, GIB, false));
}

#[test]
fn an_existing_cluster_gets_the_snapshot_count_that_fits_with_its_next_rollout() {
    let mut s = existing(sized(GIB));
    edit(&mut s, |b| b.pod = "new".into());
    assert_eq!((settle(&mut s), target(&s).snapshot_count, warning(&s)), (3, Some(170), None));
}

#[test]
fn an_edit_that_lowers_the_quota_is_recorded_whole_once_the_databases_are_measured() {
    let mut s = ClusterSituation { sizes_outdated: true, ..created(sized(GIB)) };
    let before = s.cluster.recorded.clone();
    s.cluster.blueprint.pod = "new".into();
    set_quota(&mut s, Some(100));
    assert_eq!(s.cluster.recorded, before);
    assert_eq!(report(&s).progressing.status, ConditionStatus::True);
    s.sizes_outdated = false;
    record(&mut s);
    assert_eq!((quota(&s), target(&s).pod.as_str()), (100, "new"));
    s.sizes_outdated = true;
    set_quota(&mut s, Some(300));
    assert_eq!(quota(&s), 300, "a higher quota does not wait");
}

#[test]
fn no_edit_is_refused_on_outdated_sizes() {
    let mut s = created(sized(GIB));
    fill(&mut s, 150);
    let mut smaller = s.clone();
    set_quota(&mut s, Some(100));
    edit(&mut smaller, |b| b.size = Some(700 * MIB));
    for (mut s, refused) in [(s, Reason::QuotaChangeRefused), (smaller, Reason::StorageChangeRefused)] {
        assert_eq!(report(&s).progressing.reason, refused);
        s.sizes_outdated = true;
        assert_eq!(report(&s).progressing.reason, Reason::SpecChanged);
    }
}
