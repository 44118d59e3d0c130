//! A downgrade to the previous minor. Each situation is all that a new operator process would see.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part, Wait},
    condition::ConditionStatus,
    etcd::{Downgrade, MemberStatus, Probe},
    reason::Reason,
    situation::*,
    time::Time,
    topics::rollout::{downgrade::awaits_status, upgrade},
    version::EtcdVersion,
    view::*,
};

use crate::fixtures::*;

const NEW: EtcdVersion = EtcdVersion::new(3, 6, 16);
const OLD: EtcdVersion = EtcdVersion::new(3, 5, 35);
const ENABLE: ClusterDecision =
    ClusterDecision::Act(ClusterAction::Downgrade(Downgrade::Enable(OLD.minor_release())));
const CANCEL: ClusterDecision = ClusterDecision::Act(ClusterAction::Downgrade(Downgrade::Cancel));
const MIGRATING: ClusterDecision = ClusterDecision::Wait(Wait::InProgress);

fn reports(
    n: u64,
    version: EtcdVersion,
    storage: Option<EtcdVersion>,
    to: Option<EtcdVersion>,
) -> MemberFacts {
    let [storage_version, downgrade_to] = [storage, to].map(|v| v.map(EtcdVersion::minor_release));
    let status = MemberStatus { version: Some(version), storage_version, downgrade_to, ..status(n) };
    let mut m = MemberFacts { probe: Probe::Answered { at: NOW, status, linearizable: true }, ..voter(n) };
    (m.member.blueprint.version, m.member.recorded.version) = (Some(version), Some(version));
    m
}

fn untouched(n: u64) -> MemberFacts {
    reports(n, NEW, Some(NEW), None)
}

fn migrated(n: u64) -> MemberFacts {
    reports(n, NEW, Some(OLD), Some(OLD))
}

fn cancelled(n: u64) -> MemberFacts {
    reports(n, NEW, Some(OLD), None)
}

fn downgraded(n: u64) -> MemberFacts {
    reports(n, OLD, None, None)
}

fn down(m: MemberFacts) -> MemberFacts {
    let pod = PodView { ready: false, ..m.pod.present().unwrap().clone() };
    MemberFacts { probe: silent(), pod: Presence::Present(pod), ..m }
}

/// The spec asks for 3.5, and that is confirmed and not taken up yet.
fn asked(members: &[MemberFacts]) -> ClusterSituation {
    let mut s = cluster(3, members.to_vec());
    (s.cluster.blueprint.version, s.cluster.allowed_downgrade) = (Some(OLD), Some(OLD.minor_release()));
    s
}

fn taken_up(members: &[MemberFacts]) -> ClusterSituation {
    let mut s = asked(members);
    s.cluster.recorded.target.as_mut().unwrap().blueprint.version = Some(OLD);
    s.cluster.recorded.progress_deadline = Some(Time(700_000));
    s
}

fn target(s: &ClusterSituation) -> EtcdVersion {
    report(s).record.target.unwrap().blueprint.version.unwrap()
}

/// The member that gets the target's version next.
fn updated(s: &ClusterSituation) -> Option<String> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::UpdateMember { name, part: Part::Pod, .. }) => Some(name.0),
        _ => None,
    }
}

/// With member 3, which etcd lists and which has not started.
fn with_learner(voters: &[MemberFacts], pod: Presence<PodView>) -> ClusterSituation {
    let mut learner = MemberFacts { pod, ..newcomer(3) };
    learner.member.blueprint.version = Some(OLD);
    let mut s = taken_up(&[voters, &[learner]].concat());
    let all = (0..voters.len() as u64).map(listed).chain([nameless(3)]).collect();
    s.list = ObservedList::Known { at: NOW, list: list(all) };
    s
}

#[test]
fn a_downgrade_is_taken_up_only_if_the_annotation_names_its_minor() {
    let mut s = asked(&[0, 1, 2].map(untouched));
    assert_eq!(target(&s), OLD);
    assert_eq!(decide(&s), ClusterDecision::Settled, "etcd is not called before the target is recorded");
    for allowed in [None, Some(NEW.minor_release())] {
        s.cluster.allowed_downgrade = allowed;
        let told = report(&s).progressing;
        assert_eq!((target(&s), told.reason), (NEW, Reason::VersionStepRefused));
        for message in ["etcd-operator.cozystack.io/allow-downgrade-to=3.5", "snapshot", "restarts each"] {
            assert!(told.message.contains(message), "{}", told.message);
        }
    }
}

#[test]
fn no_confirmation_allows_two_minors_or_a_patch_that_cannot_run_beside_the_newer_minor() {
    let newest = |n| reports(n, EtcdVersion::new(3, 7, 3), None, None);
    for members in [[0, 1, 2].map(newest), [newest(0), untouched(1), untouched(2)]] {
        let (_, message) = upgrade::refused(&asked(&members)).unwrap();
        assert!(message.contains("one minor at a time") && message.contains("3.6 release"), "{message}");
    }
    for (members, wanted, least) in
        [([0, 1, 2].map(untouched), "3.5.31", "3.5.32"), ([0, 1, 2].map(newest), "3.6.10", "3.6.11")]
    {
        let mut s = asked(&members);
        s.cluster.recorded.target.as_mut().unwrap().blueprint = members[0].member.blueprint.clone();
        s.cluster.blueprint.version = wanted.parse().ok();
        s.cluster.allowed_downgrade = s.cluster.blueprint.version.map(EtcdVersion::minor_release);
        assert!(upgrade::refused(&s).unwrap().1.contains(least));
        s.cluster.blueprint.version = least.parse().ok();
        assert_eq!(upgrade::refused(&s), None);
    }
}

#[test]
fn the_snapshot_comes_before_the_downgrade() {
    let mut s = asked(&[0, 1, 2].map(untouched));
    let save = PreUpgradeSnapshot {
        name: Some("snapshot".into()),
        state: SnapshotState::Running(None),
        stored_at: None,
    };
    s.cluster.pre_upgrade_snapshot = Some(save.clone());
    assert_eq!((target(&s), decide(&s)), (NEW, ClusterDecision::Settled));
    s.cluster.pre_upgrade_snapshot = Some(PreUpgradeSnapshot { state: SnapshotState::Stored, ..save });
    assert_eq!(target(&s), OLD);
}

#[test]
fn members_restart_only_after_all_have_migrated_their_storage() {
    assert_eq!(decide(&taken_up(&[0, 1, 2].map(untouched))), ENABLE);
    for late in [untouched(2), reports(2, NEW, Some(NEW), Some(OLD))] {
        let mut s = taken_up(&[migrated(0), migrated(1), late]);
        assert_eq!(decide(&s), MIGRATING);
        let told = report(&s).progressing;
        assert_eq!(told.status, ConditionStatus::True);
        assert!(told.message.contains("storage of member m2"), "{}", told.message);
        assert!(awaits_status(&s.cluster, &s.members[2]));
        s.cluster.is_rolling_update = false;
        assert_eq!(decide(&s), MIGRATING, "with OnDelete the next Pod would not start");
    }
    assert_eq!(updated(&taken_up(&[0, 1, 2].map(migrated))).unwrap(), "m1");
    assert_eq!(updated(&taken_up(&[migrated(0), downgraded(1), migrated(2)])).unwrap(), "m2");
    assert_eq!(updated(&taken_up(&[migrated(0), downgraded(1), downgraded(2)])).unwrap(), "m0");
    let done = taken_up(&[0, 1, 2].map(downgraded));
    assert_eq!(decide(&done), ClusterDecision::Settled);
    assert!(!awaits_status(&done.cluster, &done.members[0]));
}

#[test]
fn a_member_that_is_down_keeps_its_version_and_the_downgrade_waits() {
    for others in [untouched, migrated] {
        for ill in [down(untouched(2)), MemberFacts { pod: Presence::Absent, ..down(untouched(2)) }] {
            let s = taken_up(&[others(0), others(1), ill]);
            assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MembersUnhealthy));
            let message = report(&s).progressing.message;
            assert!(message.contains("3.5.35 begins when all voters serve"), "{message}");
            assert_eq!(target(&s), NEW, "the rest of the spec may be its cure");
        }
    }
}

#[test]
fn a_first_member_that_cannot_start_with_the_older_minor_gets_a_corrected_version() {
    let mut broken = down(migrated(1));
    broken.member.blueprint.version = Some(EtcdVersion::new(3, 5, 99));
    assert_eq!(updated(&taken_up(&[migrated(0), broken.clone(), migrated(2)])).unwrap(), "m1");
    assert_eq!(updated(&cluster(3, vec![migrated(0), broken, migrated(2)])).unwrap(), "m1");
}

#[test]
fn without_the_annotation_a_recorded_downgrade_is_not_enabled_but_an_enabled_one_goes_on() {
    let without = |members: [MemberFacts; 3]| {
        let mut s = taken_up(&members);
        s.cluster.allowed_downgrade = None;
        s
    };
    let s = without([0, 1, 2].map(untouched));
    assert_eq!((decide(&s), report(&s).progressing.reason), (MIGRATING, Reason::VersionStepRefused));
    assert!(updated(&without([0, 1, 2].map(migrated))).is_some());
    // The way back from half an upgrade needs no downgrade.
    assert_eq!(updated(&without([downgraded(0), cancelled(1), downgraded(2)])).unwrap(), "m1");
}

#[test]
fn setting_the_version_back_cancels_the_downgrade_and_upgrades_the_members_again() {
    let mut s = taken_up(&[migrated(0), downgraded(1), migrated(2)]);
    s.cluster.blueprint.version = Some(NEW);
    assert_eq!(target(&s), NEW);
    assert_eq!(decide(&cluster(3, s.members)), CANCEL);
    assert_eq!(updated(&cluster(3, vec![cancelled(0), downgraded(1), cancelled(2)])).unwrap(), "m1");

    // Its next Pod may be one of 3.5 already, which needs the low cluster version.
    let mut next = migrated(1);
    next.member.blueprint.version = Some(OLD);
    assert_eq!(updated(&cluster(3, vec![migrated(0), next, migrated(2)])).unwrap(), "m1");

    let mut s = taken_up(&[0, 1, 2].map(untouched));
    s.cluster.blueprint.version = Some(NEW);
    assert_eq!(decide(&s), MIGRATING, "the spec no longer asks for it");
}

#[test]
fn a_new_member_is_created_after_the_migration_and_the_downgrade_is_cancelled_for_it() {
    assert_eq!(decide(&taken_up(&[0, 1].map(untouched))), ENABLE);
    let create = ClusterDecision::Act(ClusterAction::CreateMember { seed: false });
    assert_eq!(decide(&taken_up(&[0, 1].map(migrated))), create);
    assert_eq!(decide(&with_learner(&[0, 1].map(migrated), Presence::Absent)), CANCEL);
    let surplus = with_learner(&[0, 1, 2].map(migrated), Presence::Absent);
    assert_eq!(decide(&surplus), CANCEL, "also for the successor of a member that still stays");
    let joining = ClusterDecision::Wait(Wait::MemberJoining);
    assert_eq!(decide(&with_learner(&[0, 1].map(cancelled), Presence::Absent)), joining);
    assert_eq!(decide(&with_learner(&[0, 1].map(untouched), Presence::Absent)), joining);
    assert_eq!(updated(&taken_up(&[cancelled(0), cancelled(1), downgraded(3)])).unwrap(), "m1");
}

#[test]
fn a_downgrade_that_3_5_does_not_report_is_cancelled_when_it_keeps_a_new_member_out() {
    let crashed = |message: &str| {
        let pod = PodView { trouble: Some(PodFailure::CrashLooping(message.into())), ..idle_pod(3) };
        decide(&with_learner(&[0, 1].map(downgraded), Presence::Present(pod)))
    };
    assert_eq!(crashed("discovery failed: incompatible with current running cluster"), CANCEL);
    assert_ne!(crashed("no space left"), CANCEL);
}

#[test]
fn after_the_loss_of_the_only_downgraded_member_the_downgrade_is_enabled_again() {
    assert_eq!(decide(&taken_up(&[0, 1].map(cancelled))), MIGRATING, "etcd is about to raise its version");
    assert_eq!(decide(&taken_up(&[0, 1].map(untouched))), ENABLE);
}

#[test]
fn a_paused_member_wakes_with_the_version_of_its_data() {
    let mut paused = MemberFacts { pod: Presence::Absent, probe: unknown(), ..untouched(0) };
    paused.member.dormant = true;
    let mut s = taken_up(&[paused]);
    s.list = ObservedList::Unknown { since: NOW };
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::WakeMember { .. })), "{:?}", decide(&s));
    assert_eq!(decide(&taken_up(&[untouched(0)])), ENABLE);
}

#[test]
fn a_late_downgrade_stays_overdue_when_a_volume_grows() {
    let mut s = taken_up(&[untouched(0), untouched(1), untouched(2)]);
    s.cluster.blueprint.size = Some(2 * SIZE);
    s.cluster.recorded.target.as_mut().unwrap().blueprint.size = Some(2 * SIZE);
    s.cluster.recorded.progress_deadline = Some(s.now);
    assert!(matches!(decide(&s), ClusterDecision::Act(ClusterAction::UpdateMember { part: Part::Size, .. })));
    assert_eq!(report(&s).progressing.reason, Reason::DeadlineExceeded);
}
