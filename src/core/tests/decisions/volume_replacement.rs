//! Another StorageClass or a smaller volume: what is accepted, who is replaced when, and what is reported.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part, Wait},
    condition::ConditionStatus,
    disk::MIB,
    etcd::Probe,
    reason::Reason,
    record::VolumeReplacement,
    situation::*,
    spec::*,
    time::Time,
    version::EtcdVersion,
    view::*,
};

use crate::fixtures::*;

const ADD: ClusterDecision = ClusterDecision::Act(ClusterAction::CreateMember { seed: false });

fn of(class: Option<&str>, gib: u64) -> Blueprint {
    Blueprint { class: class.map(str::to_owned), size: Some(gib * GIB), ..blueprint() }
}

fn old() -> Blueprint {
    of(None, 4)
}

fn fast() -> Blueprint {
    of(Some("fast"), 4)
}

/// The member, made from this blueprint. The default class is `standard`.
fn on(mut m: MemberFacts, blueprint: Blueprint) -> MemberFacts {
    let Presence::Present(pvc) = &mut m.pvc else { panic!("it has no PVC") };
    pvc.class = Some(blueprint.class.clone().unwrap_or_else(|| "standard".into()));
    (pvc.requested, pvc.capacity) = (blueprint.size, blueprint.size);
    m.member.blueprint = blueprint;
    m
}

fn olds(n: u64) -> Vec<MemberFacts> {
    (0..n).map(|n| on(voter(n), old())).collect()
}

fn with(mut members: Vec<MemberFacts>, one: MemberFacts) -> Vec<MemberFacts> {
    members.push(one);
    members
}

/// A successor whose PVC is not bound and whose Pod has no node.
fn pending(n: u64, blueprint: Blueprint) -> MemberFacts {
    let mut m = on(joined(n), blueprint);
    let trouble = Some(PodFailure::Unschedulable("0/3 nodes are available".into()));
    m.pod = Presence::Present(PodView { node: None, ip: None, started: false, trouble, ..idle_pod(n) });
    m.pvc = Presence::Present(PvcView { capacity: None, ..m.pvc.present().unwrap().clone() });
    m.member.recorded.member_id = None;
    MemberFacts { probe: unknown(), ..m }
}

fn towards(replicas: usize, members: Vec<MemberFacts>, target: Blueprint) -> ClusterSituation {
    let mut s = cluster(replicas, members);
    s.cluster.recorded.target.as_mut().unwrap().blueprint = target.clone();
    s.cluster.blueprint = target;
    s
}

/// The spec asks for `edit`, which is not accepted yet.
fn edited(mut s: ClusterSituation, edit: Blueprint) -> ClusterSituation {
    s.cluster.blueprint = edit;
    s
}

/// The edit was accepted, and is the target.
fn moving(replicas: usize, members: Vec<MemberFacts>, target: Blueprint) -> ClusterSituation {
    let accepted =
        VolumeReplacement { size: target.size.unwrap(), class: target.class.clone(), smaller: false };
    let mut s = towards(replicas, members, target);
    s.cluster.recorded.volume_replacement = Some(accepted);
    s
}

fn holding(mut s: ClusterSituation, mib: u64) -> ClusterSituation {
    for m in &mut s.members {
        if let Probe::Answered { status, .. } = &mut m.probe {
            status.db_size = mib * MIB;
        }
    }
    s
}

fn accepted(s: &ClusterSituation) -> Option<VolumeReplacement> {
    report(s).record.volume_replacement
}

fn deleted(s: &ClusterSituation) -> Option<String> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::DeleteMember { name, lost: false, .. }) => Some(name.0),
        _ => None,
    }
}

fn updated(s: &ClusterSituation) -> Option<(String, Part)> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::UpdateMember { name, part, .. }) => Some((name.0, part)),
        _ => None,
    }
}

fn assert_says(s: &ClusterSituation, reason: Reason, parts: &[&str]) {
    let said = report(s).progressing;
    assert_eq!(said.reason, reason, "{said:?}");
    for part in parts {
        assert!(said.message.contains(part), "{part}: {said:?}");
    }
}

#[test]
fn an_old_member_is_deleted_only_when_its_successor_votes_and_serves() {
    for n in [1, 3] {
        let at = |members| moving(n as usize, members, fast());
        assert_eq!(decide(&at(olds(n))), ADD);
        let learns = at(with(olds(n), on(joined(9), fast())));
        assert_eq!(decide(&learns), ClusterDecision::Wait(Wait::MemberJoining));
        assert_eq!(deleted(&at(with(olds(n), on(cut_off(9), fast())))), None);
        let mut votes = with(olds(n), on(voter(9), fast()));
        let first = usize::from(n > 1);
        assert_eq!(deleted(&at(votes.clone())), Some(format!("m{first}")), "m0 leads");
        votes[first] = leaving(votes[first].clone());
        assert_eq!(decide(&at(votes)), ClusterDecision::Wait(Wait::MemberLeaving));
    }
    let done = moving(3, (0..3).map(|n| on(voter(n), fast())).collect(), fast());
    assert_eq!((decide(&done), accepted(&done)), (ClusterDecision::Settled, None));
}

#[test]
fn nothing_begins_while_a_voter_is_down_or_a_volume_is_unknown_and_a_dead_voter_goes_first() {
    let ill = moving(3, with(olds(2), on(dead(2), old())), fast());
    assert_eq!(decide(&ill), ClusterDecision::Wait(Wait::MembersUnhealthy));
    let mut unseen = moving(3, olds(3), fast());
    unseen.members[2].pvc = Presence::Unknown;
    assert_eq!(decide(&unseen), ClusterDecision::Wait(Wait::NotKnownYet));
    assert_eq!(deleted(&moving(3, with(olds(3), on(dead(9), fast())), fast())).as_deref(), Some("m9"));
}

#[test]
fn the_old_member_in_the_zone_of_a_successor_goes_last() {
    let mut members = with(olds(3), on(voter(9), fast()));
    for (n, (m, zone)) in members.iter_mut().zip(["a", "b", "c", "b"]).enumerate() {
        let Presence::Present(pod) = &mut m.pod else { panic!() };
        (pod.node, pod.zone) = (Some(format!("node{n}")), Some(zone.into()));
    }
    assert_eq!(deleted(&moving(3, members, fast())).as_deref(), Some("m2"));
}

#[test]
fn data_that_would_not_fit_is_refused_with_numbers_that_lead_out() {
    let edit = |blueprint| holding(edited(towards(3, olds(3), old()), blueprint), 900);
    let small = edit(of(None, 2));
    assert_eq!((decide(&small), accepted(&small)), (ClusterDecision::Settled, None));
    assert_says(&small, Reason::StorageChangeRefused, &["takes 900 MiB", "2792Mi, not 2048Mi"]);
    assert_eq!(report(&small).progressing.status, ConditionStatus::False);
    assert_eq!(accepted(&edit(Blueprint { size: Some(2_791 * MIB), ..old() })), None);
    let enough = edit(Blueprint { size: Some(2_792 * MIB), ..old() });
    assert_eq!(accepted(&enough), Some(VolumeReplacement { size: 2_792 * MIB, class: None, smaller: true }));
    assert_eq!(report(&enough).progressing.status, ConditionStatus::True);

    let quota = edit(Blueprint { quota: 950 * MIB, ..of(None, 3) });
    assert_says(&quota, Reason::QuotaChangeRefused, &["takes 900 MiB", "quota of 950 MiB"]);
    assert!(accepted(&quota).is_some(), "the volumes hold the data");
    let held = holding(edited(towards(1, vec![leaving(on(voter(0), old()))], old()), of(None, 2)), 900);
    assert_eq!(accepted(&held), None, "a voter that waits for its successor has the data too");
    // The old class may not have enforced the size.
    assert_says(&holding(edit(fast()), 2_000), Reason::StorageChangeRefused, &["not 4096Mi"]);
    assert_eq!(accepted(&edit(fast())).map(|r| r.smaller), Some(false));
}

fn small() -> Blueprint {
    of(None, 2)
}

#[test]
fn data_that_has_outgrown_the_new_size_stops_the_replacement() {
    let grown = |members| {
        let mut s = holding(moving(3, members, small()), 900);
        assert_eq!(decide(&s), ClusterDecision::Wait(Wait::InProgress));
        s.cluster.recorded = report(&s).record;
        assert_eq!(s.target(), Some(&old()));
        s
    };
    assert_eq!(decide(&grown(olds(3))), ClusterDecision::Settled);
    assert_says(&grown(olds(3)), Reason::StorageChangeRefused, &["2792Mi"]);
    for successor in [joined(9), voter(9)] {
        let mut s = grown(with(olds(3), on(successor, small())));
        assert_eq!(updated(&s), Some(("m9".into(), Part::Size)));
        s.members[3].member.blueprint = old();
        assert_eq!(deleted(&s).as_deref(), Some("m9"), "whether its volume grows or not");
    }
}

#[test]
fn an_edit_is_not_accepted_before_the_size_of_the_data_is_known() {
    let unseen = edited(towards(3, with(olds(2), on(cut_off(2), old())), old()), fast());
    assert_eq!(accepted(&unseen), None);
    let down = edited(towards(1, vec![on(dead(0), old())], old()), fast());
    assert_eq!(accepted(&down), None);
    assert_says(&down, Reason::StorageChanged, &["until a voter serves"]);

    let mut asleep = MemberFacts { pod: Presence::Absent, probe: unknown(), ..on(voter(0), old()) };
    asleep.member.dormant = true;
    let paused = edited(towards(0, vec![asleep.clone()], old()), fast());
    for mut s in [paused, moving(0, vec![asleep], fast())] {
        s.pdb = PdbState::Absent;
        assert_eq!(decide(&s), ClusterDecision::Settled);
        assert_eq!(accepted(&s), s.cluster.recorded.volume_replacement);
        assert_says(&s, Reason::Paused, &["The storage change starts afterwards"]);
    }
}

#[test]
fn members_that_differ_from_the_spec_stay_unless_storage_is_edited() {
    for drift in [Drift::Accepted, Drift::Rolled] {
        let mut s = towards(3, olds(3), of(Some("fast"), 2));
        s.cluster.recorded.drift = Some(drift);
        assert_eq!((decide(&s), accepted(&s)), (ClusterDecision::Settled, None));
    }
    // Migrated: the PVCs are not what their members say.
    let mut migrated = olds(3);
    migrated.iter_mut().for_each(|m| m.member.blueprint = of(Some("fast"), 2));
    assert_eq!(decide(&moving(3, migrated, of(Some("fast"), 2))), ClusterDecision::Settled);
}

#[test]
fn the_name_of_the_default_class_and_no_name_are_the_same_class() {
    let named = || of(Some("standard"), 4);
    let record = report(&holding(edited(towards(3, olds(3), old()), named()), 2_000)).record;
    assert_eq!((record.target.unwrap().blueprint, record.volume_replacement), (named(), None));
    let s = moving(3, olds(3), named());
    assert_eq!((decide(&s), accepted(&s)), (ClusterDecision::Settled, None));

    // Only a PVC without a class tells which the default is.
    let all = |blueprint: Blueprint| (0..3).map(|n| on(voter(n), blueprint.clone())).collect::<Vec<_>>();
    assert_eq!(decide(&moving(3, all(named()), old())), ADD);
    let same = moving(3, with(all(named()), on(joined(9), old())), old());
    assert_eq!((deleted(&same).as_deref(), accepted(&same)), (Some("m9"), None));
    assert_eq!(deleted(&moving(3, with(all(fast()), on(voter(9), old())), old())).as_deref(), Some("m1"));
}

#[test]
fn a_class_that_never_binds_is_named_and_costs_only_the_successor() {
    let typo = || of(Some("fsat"), 4);
    let members = || with(olds(3), pending(9, typo()));
    let mut s = moving(3, members(), typo());
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MemberJoining));
    let parts =
        ["m0 m1 m2", "PVC data-m9 is not bound", "StorageClass fsat exists", "0/3 nodes", "set storage back"];
    s.cluster.recorded.progress_deadline = Some(Time(0));
    assert_says(&s, Reason::DeadlineExceeded, &parts);
    assert!(accepted(&holding(edited(s, old()), 2_000)).is_some(), "going back replaces no voter");
    for corrected in [fast(), old(), of(Some("fsat"), 2), of(Some("fsat"), 8)] {
        assert_eq!(deleted(&moving(3, members(), corrected)).as_deref(), Some("m9"));
    }
}

#[test]
fn an_edit_that_is_taken_back_replaces_only_the_members_that_have_moved() {
    let members = with(olds(3), on(voter(9), fast()));
    let mut taken_back = edited(moving(3, members.clone(), fast()), old());
    assert_eq!(decide(&taken_back), ClusterDecision::Wait(Wait::InProgress));
    taken_back = moving(3, members, old());
    assert_eq!(deleted(&taken_back).as_deref(), Some("m9"));
    assert_eq!(decide(&moving(3, with(olds(2), on(voter(9), fast())), old())), ADD);
}

#[test]
fn a_successor_comes_before_restarts_unless_it_finds_no_node_or_the_version_changes() {
    let relaxed = || Blueprint { pod: "no anti-affinity".into(), ..fast() };
    let waits = edited(towards(3, olds(3), Blueprint { class: None, ..relaxed() }), relaxed());
    assert_eq!(decide(&waits), ClusterDecision::Wait(Wait::InProgress));
    assert_eq!(decide(&moving(3, olds(3), relaxed())), ADD);
    let newer = Blueprint { version: Some(EtcdVersion::new(3, 6, 17)), ..fast() };
    assert_eq!(updated(&moving(3, olds(3), newer)), Some(("m1".into(), Part::Pod)));

    assert_eq!(deleted(&moving(3, with(olds(3), pending(9, fast())), relaxed())).as_deref(), Some("m9"));
    let mut s = moving(3, with(olds(3), pending(9, relaxed())), relaxed());
    assert_eq!(decide(&s), ClusterDecision::Wait(Wait::MemberJoining));
    s.members[3].no_progress_since = Some(s.now);
    s.now = s.now + std::time::Duration::from_secs(60);
    assert_eq!(updated(&s), Some(("m1".into(), Part::Pod)));
}

#[test]
fn a_volume_that_is_to_be_replaced_grows_only_if_its_member_is_down() {
    assert_eq!(decide(&moving(3, olds(3), of(Some("fast"), 8))), ADD);
    let full = moving(3, with(olds(2), on(dead(2), old())), of(Some("fast"), 8));
    assert_eq!(updated(&full), Some(("m2".into(), Part::Size)));
}

#[test]
fn with_on_delete_the_status_names_the_members_to_delete() {
    let mut s = moving(3, olds(3), fast());
    s.cluster.is_rolling_update = false;
    assert_eq!(decide(&s), ClusterDecision::Settled);
    assert!(accepted(&s).is_some(), "RollingUpdate goes on with it");
    assert_says(&s, Reason::Reconciled, &["m0 m1 m2", "delete their EtcdMembers", "its volume are deleted"]);
}

#[test]
fn data_in_memory_has_a_size_and_no_class() {
    let mut members = olds(3);
    for m in &mut members {
        (m.member.memory, m.pvc, m.member.recorded.pvc_uid) = (true, Presence::Absent, None);
    }
    assert_eq!(decide(&moving(3, members.clone(), fast())), ClusterDecision::Settled);
    for gib in [2, 8] {
        assert_eq!(decide(&moving(3, members.clone(), of(None, gib))), ADD);
    }

    // A member with a full tmpfs never serves again, so it cannot wait for a successor.
    (members[2].pod, members[2].probe) = (dead(2).pod, dead(2).probe);
    assert_eq!(deleted(&moving(3, members.clone(), of(None, 8))).as_deref(), Some("m2"));
    assert_eq!(deleted(&moving(3, members.clone(), of(None, 2))), None);
    (members[1].pod, members[1].probe, members[0].probe) = (dead(1).pod, dead(1).probe, answers(0));
    assert_eq!(deleted(&moving(3, members, of(None, 8))), None, "without a quorum");
}
