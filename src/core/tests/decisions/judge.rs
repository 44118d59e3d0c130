//! `guard::judge`: each check, when it objects and when it does not.

use std::collections::BTreeMap;

use etcd_operator_core::{
    etcd::{ListedMember, MemberList, MemberStatus, Probe},
    guard::{
        AmbiguousCall, Call, Change, DefragThreshold, Evidence, GuardMemory, Observation, Verdict, judge,
    },
    ids::{ClusterId, MemberId},
    reason::Reason,
    time::Time,
    view::Stability,
};

use crate::fixtures::*;

struct Case {
    cluster_id: Option<ClusterId>,
    list: MemberList,
    probes: BTreeMap<MemberId, Probe>,
    second: Option<Probe>,
    loses_data: bool,
    has_room: bool,
    broken_links: Vec<(MemberId, MemberId)>,
    restarting: Option<MemberId>,
    stability: BTreeMap<MemberId, Stability>,
    ambiguous_call: Option<AmbiguousCall>,
}

/// Everything serves, in a cluster of these members.
fn all_well(members: Vec<ListedMember>) -> Case {
    let probes = members
        .iter()
        .map(|m| {
            let n = m.id.0 - 100;
            (m.id, if m.is_learner { learns(n) } else { serves(n) })
        })
        .collect();
    Case {
        cluster_id: Some(CLUSTER),
        list: list(members),
        probes,
        second: None,
        loses_data: false,
        has_room: false,
        broken_links: vec![],
        restarting: None,
        stability: BTreeMap::new(),
        ambiguous_call: None,
    }
}

impl Case {
    fn probe(mut self, n: u64, probe: Probe) -> Self {
        self.probes.insert(id(n), probe);
        self
    }

    fn unseen(mut self, n: u64) -> Self {
        self.probes.remove(&id(n));
        self
    }

    fn second(mut self, probe: Probe) -> Self {
        self.second = Some(probe);
        self
    }

    fn ambiguous_call(mut self, ambiguous_call: AmbiguousCall) -> Self {
        self.ambiguous_call = Some(ambiguous_call);
        self
    }

    fn judge(&self, change: &Change) -> Verdict {
        judge(
            change,
            &Evidence {
                transfer_not_before: Time(0),
                stability: self.stability.clone(),
                transferred_for_other: false,
                broken_links: self.broken_links.clone(),
                now: NOW,
                cluster_id: self.cluster_id,
                list: &self.list,
                probes: &self.probes,
                second_probe: self.second.as_ref(),
                loses_data: self.loses_data,
                has_room: self.has_room,
                restarting: self.restarting,
                ambiguous_call: self.ambiguous_call.as_ref(),
            },
        )
    }

    fn reason(&self, change: &Change) -> Reason {
        match self.judge(change) {
            Verdict::Wait { reason, .. } | Verdict::Refuse(reason) => reason,
            other => panic!("{other:?}"),
        }
    }
}

fn add(n: u64) -> Change {
    Change::Add { peer_url: url(n) }
}

fn promote(n: u64) -> Change {
    Change::Promote { peer_url: url(n) }
}

fn remove(n: u64) -> Change {
    Change::Remove { peer_url: url(n), id: Some(id(n)) }
}

fn three() -> Vec<ListedMember> {
    vec![listed(0), listed(1), listed(2)]
}

const THRESHOLD: DefragThreshold = DefragThreshold { min_free_space: 100, size: 1_000, min_reclaim: 10 };

fn defragment(n: u64) -> Change {
    Change::Defragment { peer_url: url(n), threshold: THRESHOLD }
}

/// A look at a voter whose database takes so many bytes, and uses so many.
fn takes(n: u64, db_size: u64, db_size_in_use: u64) -> Probe {
    Probe::Answered {
        at: NOW,
        status: MemberStatus { db_size, db_size_in_use, ..status(n) },
        linearizable: true,
    }
}

const LATER: Time = Time(NOW.0 + 1_000);

#[test]
fn without_a_recorded_cluster_id_every_change_waits() {
    let case = Case { cluster_id: None, ..all_well(three()) };
    for change in [add(3), promote(2), remove(2)] {
        assert_eq!(case.reason(&change), Reason::NotFormed);
    }
}

#[test]
fn the_list_of_another_cluster_refuses_every_change() {
    let case = Case { cluster_id: Some(ClusterId(8)), ..all_well(three()) };
    for change in [add(3), promote(2), remove(2)] {
        assert_eq!(case.judge(&change), Verdict::Refuse(Reason::ForeignClusterID));
    }
}

#[test]
fn an_open_change_lets_only_itself_through_until_it_can_no_longer_be_applied() {
    let open = AmbiguousCall { change: Some(add(3)), until: LATER };
    let case = all_well(three()).ambiguous_call(open.clone());
    assert_eq!(case.judge(&add(3)), Verdict::Allow(Call::Add(url(3))));
    for other in [add(4), promote(2), remove(2), remove(3)] {
        let again = std::time::Duration::from_secs(1);
        assert_eq!(case.judge(&other), Verdict::Wait { reason: Reason::MembershipInDoubt, again });
    }
    let over = all_well(three()).ambiguous_call(AmbiguousCall { until: NOW, ..open });
    assert_eq!(over.judge(&add(4)), Verdict::Allow(Call::Add(url(4))));
}

#[test]
fn what_a_former_life_sent_holds_back_every_change() {
    let case = all_well(three()).ambiguous_call(AmbiguousCall::of_previous_process(NOW));
    for change in [add(3), promote(2), remove(2)] {
        assert_eq!(case.reason(&change), Reason::MembershipInDoubt);
    }
    assert_eq!(AmbiguousCall::about(add(3), NOW).until, Time(NOW.0 + 8_000));
}

#[test]
fn an_open_removal_of_one_id_does_not_let_a_removal_of_another_through() {
    let open = AmbiguousCall { change: Some(Change::Remove { peer_url: url(2), id: None }), until: LATER };
    assert_eq!(all_well(three()).ambiguous_call(open).reason(&remove(2)), Reason::MembershipInDoubt);
}

#[test]
fn a_learner_is_added_when_every_voter_serves() {
    for voters in [vec![listed(0)], vec![listed(0), listed(1)], three()] {
        assert_eq!(all_well(voters).judge(&add(3)), Verdict::Allow(Call::Add(url(3))));
    }
}

#[test]
fn what_is_listed_at_the_peer_url_is_added_already_with_or_without_a_name() {
    for member in [listed(3), learner(3), nameless(3)] {
        let mut members = three();
        members.push(member);
        assert_eq!(all_well(members).judge(&add(3)), Verdict::AlreadyDone);
    }
}

#[test]
fn there_is_no_second_learner() {
    let mut members = three();
    members.push(learner(3));
    assert_eq!(all_well(members).reason(&add(4)), Reason::LearnerPresent);
}

#[test]
fn nobody_is_added_while_a_member_has_not_started() {
    let mut members = three();
    members[2].name.clear();
    assert_eq!(all_well(members).reason(&add(3)), Reason::MemberNotStarted);
}

#[test]
fn nobody_is_added_while_a_voter_does_not_serve() {
    for probe in [silent(), unknown(), answers(2)] {
        assert_eq!(all_well(three()).probe(2, probe).reason(&add(3)), Reason::VoterNotServing);
    }
    assert_eq!(all_well(three()).unseen(2).reason(&add(3)), Reason::VoterNotServing);
}

fn promotable() -> Case {
    all_well(vec![listed(0), learner(1)]).second(learns_at(1, LATER, 5_000))
}

#[test]
fn a_learner_that_answered_twice_and_is_close_is_promoted() {
    assert_eq!(promotable().judge(&promote(1)), Verdict::Allow(Call::Promote(id(1))));
}

#[test]
fn one_probe_is_enough_only_if_the_quorum_does_not_rise() {
    for (voters, is_enough) in [(1, false), (2, true), (3, false), (4, true)] {
        let members = (0..voters).map(listed).chain([learner(voters)]).collect();
        let case = all_well(members).probe(voters, learns_at(voters, NOW, 5_000));
        assert_eq!(case.judge(&promote(voters)) == Verdict::Allow(Call::Promote(id(voters))), is_enough);
        for probe in [silent(), learns_at(voters, NOW, 0)] {
            let members = (0..voters).map(listed).chain([learner(voters)]).collect();
            assert!(!matches!(
                all_well(members).probe(voters, probe).judge(&promote(voters)),
                Verdict::Allow(_)
            ));
        }
    }
}

// It was asked for before the volume was deleted, and the process still answers until its Pod ends.
#[test]
fn a_learner_whose_volume_is_lost_is_never_promoted() {
    let doomed = Case { loses_data: true, ..promotable() };
    assert_eq!(doomed.reason(&promote(1)), Reason::VolumeMissing);
}

#[test]
fn a_voter_is_promoted_already_and_who_is_not_listed_cannot_be() {
    assert_eq!(all_well(three()).judge(&promote(2)), Verdict::AlreadyDone);
    assert_eq!(all_well(three()).judge(&promote(3)), Verdict::Refuse(Reason::NotListed));
}

/// A second look that says something else than the first.
fn but(change: impl Fn(&mut MemberStatus)) -> Probe {
    let Probe::Answered { at, mut status, linearizable } = learns_at(1, LATER, 5_000) else { unreachable!() };
    change(&mut status);
    Probe::Answered { at, status, linearizable }
}

#[test]
fn a_learner_that_does_not_answer_steadily_is_never_promoted() {
    let cases = [
        ("never looked at", promotable().unseen(1)),
        ("first look silent", promotable().probe(1, silent())),
        ("first look unknown", promotable().probe(1, unknown())),
        ("no second look", Case { second: None, ..promotable() }),
        ("second look silent", promotable().second(silent())),
        ("second look too early", promotable().second(learns_at(1, Time(NOW.0 + 999), 5_000))),
        ("second look at another member", promotable().second(but(|s| s.member_id = id(2)))),
        ("second look at another cluster", promotable().second(but(|s| s.cluster_id = ClusterId(8)))),
        ("no leader any more", promotable().second(but(|s| s.leader = None))),
    ];
    for (what, case) in cases {
        assert_eq!(case.reason(&promote(1)), Reason::LearnerNotAnswering, "{what}");
    }
    let never_started = all_well(vec![listed(0), nameless(1)]).second(learns_at(1, LATER, 5_000));
    assert_eq!(never_started.reason(&promote(1)), Reason::LearnerNotAnswering);
}

#[test]
fn a_learner_that_is_behind_waits_and_one_that_is_close_does_not() {
    for (applied, close) in [(0, false), (3_999, false), (4_000, true), (9_000, true)] {
        let verdict = promotable().second(learns_at(1, LATER, applied)).judge(&promote(1));
        assert_eq!(verdict == Verdict::Allow(Call::Promote(id(1))), close, "{applied}: {verdict:?}");
    }
}

#[test]
fn without_a_known_leader_nobody_can_be_called_close() {
    let leaderless = promotable().probe(0, answers(0));
    assert_eq!(leaderless.reason(&promote(1)), Reason::AwaitingLearnerSync);
    let stranger = Probe::Answered {
        at: NOW,
        status: MemberStatus { leader: Some(MemberId(999)), ..status(0) },
        linearizable: true,
    };
    assert_eq!(promotable().probe(0, stranger).reason(&promote(1)), Reason::AwaitingLearnerSync);
}

#[test]
fn a_promotion_needs_the_quorum_of_one_voter_more() {
    let members = vec![listed(0), listed(1), listed(2), learner(3)];
    let case = all_well(members).second(learns_at(3, LATER, 5_000));
    let one_down = case.probe(2, silent());
    assert_eq!(one_down.reason(&promote(3)), Reason::VoterNotServing, "2 + 1 of 4 would need the learner");
    let two_down = one_down.probe(1, silent());
    assert_eq!(two_down.reason(&promote(3)), Reason::AwaitingQuorum, "1 + 1 of 4");
    let of_five =
        all_well([three(), vec![listed(3), learner(4)]].concat()).second(learns_at(4, LATER, 5_000));
    assert_eq!(
        of_five.probe(2, silent()).judge(&promote(4)),
        Verdict::Allow(Call::Promote(id(4))),
        "3 + 1 of 5"
    );
}

#[test]
fn peer_urls_change_only_while_all_members_are_voters_that_serve() {
    let update = Change::Update { peer_url: both_urls(1) };
    let three = || all_well(vec![listed(0), listed(1), listed(2)]);
    assert_eq!(three().judge(&update), Verdict::Allow(Call::Update(id(1), both_urls(1))));
    assert_eq!(three().judge(&Change::Update { peer_url: url(1) }), Verdict::AlreadyDone);
    assert_eq!(three().probe(2, silent()).reason(&update), Reason::VoterNotServing);
    assert_eq!(
        three().ambiguous_call(AmbiguousCall::of_previous_process(NOW)).reason(&update),
        Reason::MembershipInDoubt
    );
    assert_eq!(all_well(vec![listed(0), learner(1)]).reason(&update), Reason::LearnerPresent);
    assert_eq!(three().reason(&Change::Update { peer_url: secure_url(1) }), Reason::NotListed);
}

#[test]
fn who_is_not_listed_is_removed_already_with_or_without_a_recorded_id() {
    assert_eq!(all_well(three()).judge(&remove(3)), Verdict::AlreadyDone);
    let unknown_id = Change::Remove { peer_url: url(3), id: None };
    assert_eq!(all_well(three()).judge(&unknown_id), Verdict::AlreadyDone);
}

#[test]
fn a_member_whose_id_was_never_recorded_is_removed_by_its_peer_url() {
    let mut members = three();
    members.push(nameless(3));
    let change = Change::Remove { peer_url: url(3), id: None };
    let case = all_well(members).probe(3, silent());
    assert_eq!(case.judge(&change), Verdict::Allow(Call::Remove(id(3))));
}

#[test]
fn another_id_at_the_peer_url_is_another_member() {
    let change = Change::Remove { peer_url: url(2), id: Some(MemberId(9)) };
    assert_eq!(all_well(three()).judge(&change), Verdict::Refuse(Reason::MemberIdMismatch));
}

#[test]
fn the_last_voter_is_never_removed_dead_or_alive() {
    for probe in [serves(0), silent()] {
        let case = all_well(vec![listed(0)]).probe(0, probe);
        assert_eq!(case.judge(&remove(0)), Verdict::Refuse(Reason::LastVoter));
    }
    let case = all_well(vec![listed(0), learner(1)]);
    assert_eq!(case.judge(&remove(0)), Verdict::Refuse(Reason::LastVoter));
}

#[test]
fn a_dead_voter_goes_when_the_rest_holds_a_quorum() {
    let case = all_well(three()).probe(2, silent());
    assert_eq!(case.judge(&remove(2)), Verdict::Allow(Call::Remove(id(2))));
    let another = case.probe(1, silent());
    assert_eq!(another.reason(&remove(2)), Reason::AwaitingQuorum);
}

#[test]
fn a_healthy_voter_does_not_go_while_another_is_down() {
    let five: Vec<_> = (0..5).map(listed).collect();
    let case = all_well(five).probe(4, silent());
    assert_eq!(case.reason(&remove(3)), Reason::VoterNotServing);
    assert_eq!(case.judge(&remove(4)), Verdict::Allow(Call::Remove(id(4))));
}

#[test]
fn a_voter_without_a_leader_goes_while_another_is_out() {
    let case = all_well((0..5).map(listed).collect()).probe(3, answers(3)).probe(4, answers(4));
    assert_eq!(case.judge(&remove(3)), Verdict::Allow(Call::Remove(id(3))));
    let hangs = Probe::Answered { at: NOW, status: status(3), linearizable: false };
    assert_eq!(case.probe(3, hangs).reason(&remove(3)), Reason::VoterNotServing);
}

#[test]
fn a_voter_that_nobody_could_look_at_counts_as_alive() {
    let five: Vec<_> = (0..5).map(listed).collect();
    let case = all_well(five).probe(4, silent()).probe(3, unknown());
    assert_eq!(case.reason(&remove(3)), Reason::VoterNotServing);
    assert_eq!(case.unseen(3).reason(&remove(3)), Reason::VoterNotServing);
}

#[test]
fn a_learner_goes_with_a_quorum_whatever_else_is_down() {
    let mut members = three();
    members.push(learner(3));
    let case = all_well(members).probe(2, silent());
    assert_eq!(case.judge(&remove(3)), Verdict::Allow(Call::Remove(id(3))));
    assert_eq!(case.probe(1, silent()).reason(&remove(3)), Reason::AwaitingQuorum);
}

#[test]
fn the_leader_hands_over_before_it_goes_to_the_voter_that_has_applied_most() {
    let behind = Probe::Answered {
        at: NOW,
        status: MemberStatus { applied_index: 4_000, ..status(1) },
        linearizable: true,
    };
    let case = all_well(three()).probe(1, behind);
    assert_eq!(case.judge(&remove(0)), Verdict::Allow(Call::MoveLeader { from: id(0), to: id(2) }));
    assert_eq!(case.judge(&remove(1)), Verdict::Allow(Call::Remove(id(1))));
}

#[test]
fn a_leader_that_has_died_need_not_hand_over() {
    let case = all_well(three()).probe(0, silent());
    assert_eq!(case.judge(&remove(0)), Verdict::Allow(Call::Remove(id(0))));
}

#[test]
fn an_answer_of_another_member_does_not_count_for_the_one_that_was_meant() {
    // The address of m2 leads to m1, which serves: m2 may be long dead.
    let case = all_well(three()).probe(2, serves(1));
    assert_eq!(case.reason(&add(3)), Reason::VoterNotServing);
    let case = case.probe(1, silent());
    assert_eq!(case.reason(&remove(1)), Reason::AwaitingQuorum);
}

fn restart(n: u64) -> Change {
    Change::Restart { peer_url: url(n), pod_uid: format!("pod{n}").into() }
}

#[test]
fn a_follower_is_restarted_when_all_others_serve() {
    let three = || all_well(vec![listed(0), listed(1), listed(2)]);
    assert_eq!(three().judge(&restart(1)), Verdict::Allow(Call::Restart(id(1))));
    assert_eq!(three().probe(2, silent()).reason(&restart(1)), Reason::VoterNotServing);
    assert_eq!(three().unseen(2).reason(&restart(1)), Reason::VoterNotServing);
    assert_eq!(three().reason(&restart(7)), Reason::NotListed);
}

#[test]
fn a_leader_hands_over_before_it_is_restarted_and_the_only_voter_cannot() {
    let three = all_well(vec![listed(0), listed(1), listed(2)]);
    assert!(matches!(three.judge(&restart(0)), Verdict::Allow(Call::MoveLeader { .. })));
    assert_eq!(all_well(vec![listed(0)]).judge(&restart(0)), Verdict::Allow(Call::Restart(id(0))));
}

// Between the grant and the end of its Pod it answers as if nothing were to come.
#[test]
fn a_voter_whose_restart_was_granted_counts_as_gone_for_every_other_change() {
    let three = || Case { restarting: Some(id(1)), ..all_well(vec![listed(0), listed(1), listed(2)]) };
    let remove = Change::Remove { peer_url: url(2), id: Some(id(2)) };
    assert_eq!(three().reason(&remove), Reason::AwaitingQuorum);
    assert_eq!(three().reason(&Change::Add { peer_url: url(9) }), Reason::VoterNotServing);
    assert_eq!(three().reason(&restart(2)), Reason::VoterNotServing);
}

#[test]
fn a_member_is_defragmented_only_while_all_voters_serve_and_nobody_is_on_the_way() {
    let case = all_well(three()).probe(1, takes(1, 500, 400));
    assert_eq!(case.judge(&defragment(1)), Verdict::Allow(Call::Defragment(id(1))));
    for (n, probe) in [(2, silent()), (2, answers(2)), (1, answers(1))] {
        assert_eq!(all_well(three()).probe(n, probe).reason(&defragment(1)), Reason::VoterNotServing);
    }
    let restarts = Case { restarting: Some(id(2)), ..all_well(three()) };
    assert_eq!(restarts.reason(&defragment(1)), Reason::VoterNotServing);
    let joins = all_well(vec![listed(0), listed(1), learner(2)]);
    assert_eq!(joins.reason(&defragment(1)), Reason::LearnerPresent);
    assert_eq!(all_well(three()).judge(&defragment(4)), Verdict::Refuse(Reason::NotListed));
    let corrupt = MemberStatus { errors: vec!["memberID:1 alarm:CORRUPT ".into()], ..status(2) };
    let corrupt = Probe::Answered { at: NOW, status: corrupt, linearizable: true };
    assert_eq!(all_well(three()).probe(2, corrupt).reason(&defragment(1)), Reason::CorruptAlarm);
}

#[test]
fn the_leader_hands_over_before_it_is_defragmented_and_the_only_voter_cannot() {
    let hands_over = all_well(three()).probe(0, takes(0, 500, 400)).judge(&defragment(0));
    assert!(
        matches!(hands_over, Verdict::Allow(Call::MoveLeader { from, .. }) if from == id(0)),
        "{hands_over:?}"
    );
    let alone = all_well(vec![listed(0)]).probe(0, takes(0, 500, 400));
    assert_eq!(alone.judge(&defragment(0)), Verdict::Allow(Call::Defragment(id(0))));
}

#[test]
fn a_member_that_would_give_back_too_little_is_left_alone() {
    for (size, in_use, threshold) in
        [(500, 400, true), (500, 401, false), (1_001, 991, true), (1_001, 992, false), (1_000, 990, false)]
    {
        let verdict = all_well(three()).probe(1, takes(1, size, in_use)).judge(&defragment(1));
        assert_eq!(verdict == Verdict::AlreadyDone, !threshold, "{size} {in_use}: {verdict:?}");
    }
}

#[test]
fn while_a_member_is_defragmented_nothing_else_is_done_not_even_the_same() {
    let mut memory = GuardMemory::new(NOW, true);
    memory.defragments(defragment(1), NOW);
    let under_way = all_well(three()).ambiguous_call(memory.ambiguous_call.clone().unwrap());
    for change in [add(3), promote(2), remove(2), defragment(1), defragment(2)] {
        assert_eq!(under_way.reason(&change), Reason::Defragmenting, "{change:?}");
    }
    memory.defragmented(false, NOW);
    assert_eq!(memory.ambiguous_call, None);
    // Without an answer the call may still be on its way to the member.
    memory.defragmented(true, NOW);
    assert_eq!(
        all_well(three()).ambiguous_call(memory.ambiguous_call.unwrap()).reason(&defragment(1)),
        Reason::MembershipInDoubt
    );
}

/// Voters under the NOSPACE alarm, of which the last is down.
fn full_without_one(voters: u64) -> Case {
    let full = |case: Case, n| {
        let errors = vec!["memberID:1 alarm:NOSPACE ".into()];
        let status = MemberStatus { db_size: 2_000, errors, ..status(n) };
        case.probe(n, Probe::Answered { at: NOW, status, linearizable: true })
    };
    (0..voters).fold(all_well((0..voters).map(listed).collect()), full).probe(voters - 1, silent())
}

fn restart_of(n: u64) -> Change {
    Change::Restart { peer_url: url(n), pod_uid: pod(n).uid }
}

#[test]
fn under_nospace_a_restart_goes_without_an_absent_voter() {
    assert_eq!(full_without_one(3).judge(&restart_of(1)), Verdict::Allow(Call::Restart(id(1))));
    for case in [
        full_without_one(3).probe(0, silent()),
        full_without_one(3).probe(0, serves(0)).probe(1, serves(1)),
        Case { restarting: Some(id(3)), ..full_without_one(5) },
        Case { has_room: true, ..full_without_one(3) },
    ] {
        assert_eq!(case.reason(&restart_of(1)), Reason::VoterNotServing);
    }
}

#[test]
fn under_nospace_a_leader_that_no_voter_can_succeed_does_not_hold_back_the_cure() {
    let case = Case { broken_links: vec![(id(1), id(2)), (id(2), id(1))], ..full_without_one(4) };
    let defragment = Change::Defragment { peer_url: url(0), threshold: THRESHOLD };
    assert_eq!(case.judge(&defragment), Verdict::Allow(Call::Defragment(id(0))));
}

#[test]
fn under_nospace_a_serving_member_is_defragmented_without_an_absent_voter() {
    let defragment = |n| Change::Defragment { peer_url: url(n), threshold: THRESHOLD };
    assert_eq!(full_without_one(3).judge(&defragment(1)), Verdict::Allow(Call::Defragment(id(1))));
    assert_eq!(full_without_one(3).reason(&defragment(2)), Reason::VoterNotServing);
}

#[test]
fn leadership_moves_only_to_a_voter_that_reaches_a_quorum_without_the_leader() {
    let with = |voters, links: &[(u64, u64)]| Case {
        broken_links: links.iter().map(|(from, to)| (id(*from), id(*to))).collect(),
        ..all_well((0..voters).map(listed).collect())
    };
    let to = |n| Verdict::Allow(Call::MoveLeader { from: id(0), to: id(n) });
    assert_eq!(with(3, &[(1, 2), (2, 1)]).reason(&restart_of(0)), Reason::PeerUnreachable);
    assert_eq!(with(3, &[(1, 2)]).judge(&restart_of(0)), to(2), "one direction carries both");
    assert_eq!(with(5, &[(4, 1), (1, 4), (4, 2), (2, 4)]).judge(&restart_of(0)), to(3));
}

#[test]
fn two_changes_do_not_pass_leadership_back_and_forth() {
    let (case, cached) = (all_well(three()), observed(&cluster(3, (0..3).map(voter).collect())));
    let verdict = |memory: &GuardMemory, change: &Change, began: Time| {
        let etcd = Observation { began, list: &case.list, probes: &case.probes, second_probe: None };
        judge(change, &memory.evidence(change, &etcd, &cached))
    };
    let (mut memory, of_former) =
        (GuardMemory::new(NOW, true), Change::Restart { peer_url: url(1), pod_uid: "pod1".into() });
    memory.transfers_for(&of_former, NOW);
    assert!(matches!(verdict(&memory, &remove(0), NOW), Verdict::Wait { reason: Reason::InProgress, .. }));
    assert_eq!(verdict(&memory, &of_former, NOW), Verdict::Allow(Call::Restart(id(1))));
    assert!(matches!(
        verdict(&memory, &remove(0), Time(NOW.0 + 5_000)),
        Verdict::Allow(Call::MoveLeader { .. })
    ));
}

#[test]
fn leadership_goes_to_a_member_that_stays_and_never_back_and_forth() {
    use Stability::{Leaving, Staying, Terminating};
    let case =
        |all: [Stability; 3]| Case { stability: (0..).map(id).zip(all).collect(), ..all_well(three()) };
    let (change, to_m1) = (
        Change::MoveLeader { peer_url: url(0), to: None },
        Verdict::Allow(Call::MoveLeader { from: id(0), to: id(1) }),
    );
    assert_eq!(case([Leaving, Staying, Leaving]).judge(&remove(0)), to_m1);
    assert_eq!(case([Terminating, Staying, Leaving]).probe(0, unknown()).judge(&change), to_m1);
    assert_eq!(case([Leaving; 3]).reason(&change), Reason::VoterNotServing);
    assert_eq!(
        case([Staying; 3]).judge(&Change::MoveLeader { peer_url: url(1), to: None }),
        Verdict::AlreadyDone
    );
}

#[test]
fn leadership_goes_to_the_named_voter_or_stays() {
    let change = Change::MoveLeader { peer_url: url(0), to: Some(url(1)) };
    assert_eq!(all_well(three()).judge(&change), Verdict::Allow(Call::MoveLeader { from: id(0), to: id(1) }));
    assert!(matches!(all_well(three()).probe(1, silent()).judge(&change), Verdict::Wait { .. }));
}
