//! Rare combinations of facts that the simulation has found.

mod compaction;
mod maintenance;
mod pauses;
mod starts;
mod turns;

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberDecision, Part},
    certificates::Certificates,
    etcd::ListedMember,
    guard::Change,
    member,
    reason::Reason,
    record::{Awaits, BrokenLink, LastGood, Retry},
    situation::*,
    spec::Permit,
    state::MemberState,
    time::Time,
    version::EtcdVersion,
    view::*,
};

use crate::{
    fixtures::*,
    links,
    rollback::{bad, failed, rolled_back, tried},
    steps::*,
    tls_both_ports::secured,
    tls_rotation::by,
};

const NODE_WAIT: Duration = Duration::from_secs(300);

fn last_good(s: &mut ClusterSituation) -> &mut LastGood {
    s.cluster.recorded.last_good.as_mut().unwrap()
}

fn retry_of(s: &mut ClusterSituation) -> &mut Retry {
    last_good(s).retry.as_mut().unwrap()
}

/// Makes the present attempt a retry that may stop a voter.
fn begin_retry(s: &mut ClusterSituation, attempts: u32) {
    last_good(s).retry = Some(Retry {
        generation: s.cluster.generation,
        attempts,
        after: Time(u64::MAX),
        crashed: false,
        awaits: Some(Awaits::Nothing),
        node_wait: None,
    });
}

/// Member `n` gets a newer spec and a permit, and still has its Pod.
fn permit_restart(s: &mut ClusterSituation, n: usize, was_down: bool) {
    let m = &mut s.members[n];
    let (pod_uid, generation) = ((!was_down).then(|| pod_of(m).uid.clone()), m.member.generation + 1);
    (m.member.generation, m.member.pod_generation) = (generation, generation);
    m.member.permit = Some(Permit { reason: Reason::SpecChanged, pod_uid, generation });
}

fn no_node(why: &str) -> PodFailure {
    PodFailure::Unschedulable(why.into())
}

fn no_image() -> PodFailure {
    PodFailure::ImagePull("i/o timeout".into())
}

fn exit() -> PodFailure {
    PodFailure::CrashLooping("exit 2".into())
}

fn injected() -> PodFailure {
    PodFailure::CannotStart("injected container agent".into())
}

/// The dry runs of the next Pod of member `n` have failed since then.
fn refuse_next_pod(s: &mut ClusterSituation, n: usize, since: Time) {
    s.members[n].dry_run = Some(DryRun { since, ..DryRun::new(s.now, Some("exceeded quota".into())) });
}

/// What the next update changes.
fn next_part(s: &ClusterSituation) -> Option<Part> {
    let ClusterDecision::Act(ClusterAction::UpdateMember { part, .. }) = decide(s) else { return None };
    Some(part)
}

/// Three members have got new labels, and no Pod has been replaced since.
fn labelled() -> ClusterSituation {
    let mut s = healthy(3);
    edit(&mut s, |b| b.metadata = "new".into());
    for MemberFacts { member, .. } in &mut s.members {
        (member.blueprint.metadata, member.generation, member.metadata_generation) = ("new".into(), 2, 2);
    }
    s
}

/// `m1` serves with an edit. `m2` has failed with it, and has gone back.
fn one_ahead() -> ClusterSituation {
    let mut s = tried(bad, None);
    serve(&mut s, 1);
    assert_eq!(restart(&mut s), 2);
    crash_loop(&mut s, 2);
    assert_eq!(settle(&mut s), 1);
    s
}

/// Three voters lack an edit that the learner `m3` has.
fn with_joiner() -> ClusterSituation {
    let mut s = cluster(5, vec![voter(0), voter(1), voter(2), joined(3)]);
    edit(&mut s, bad);
    s.members[3].member.blueprint = target(&s);
    s
}

/// etcd has just started with an edit in `m0` and `m1`, and does not serve. The third member lacks the edit.
fn leaderless_beside(third: MemberFacts) -> ClusterSituation {
    let mut s = cluster(3, vec![voter(0), voter(1), third]);
    edit(&mut s, bad);
    for n in 0..2 {
        s.members[n].member.blueprint = target(&s);
        stop(&mut s, n, None);
    }
    s
}

/// `m1` has this trouble with an edit, and the quorum needs it, because `m0` has no node.
fn outage(trouble: PodFailure) -> ClusterSituation {
    let mut s = tried(bad, Some(trouble));
    stop(&mut s, 0, Some(no_node("Insufficient cpu")));
    s
}

/// The seconds until `m1` counts as failed.
fn seconds_to_fail(mut s: ClusterSituation) -> Option<u64> {
    (0..1_000).find(|second| {
        s.now = NOW + Duration::from_secs(*second);
        matches!(assessed(&s).members[1].state, MemberState::Failed(_))
    })
}

#[test]
fn in_an_outage_a_pod_gets_a_minute_for_an_image_that_another_member_runs() {
    let alone = outage(no_image());
    let mut second = alone.clone();
    second.members[2].member.blueprint = target(&alone);
    assert_eq!([alone, second].map(seconds_to_fail), [Some(23), Some(60)]);
}

#[test]
fn in_an_outage_an_injected_container_gets_no_time_for_a_former_wait_for_a_node() {
    let seconds = |trouble| {
        let mut s = outage(trouble);
        begin_retry(&mut s, 0);
        (retry_of(&mut s).node_wait, s.members[1].starts.node_wait) = (Some(NODE_WAIT), NODE_WAIT);
        seconds_to_fail(s)
    };
    assert_eq!([no_image(), injected()].map(seconds), [Some(75), Some(23)]);
}

#[test]
fn a_failure_may_last_a_quarter_of_a_slow_setup_and_half_of_it_in_later_retries() {
    let seconds = |attempts| {
        let mut s = outage(no_image());
        begin_retry(&mut s, attempts);
        s.members[1].starts.setup = Duration::from_secs(400);
        seconds_to_fail(s)
    };
    assert_eq!([1, 2].map(seconds), [Some(100), Some(200)]);
}

#[test]
fn a_requested_retry_remembers_how_long_a_node_takes() {
    let mut s = rolled_back();
    retry_of(&mut s).node_wait = Some(NODE_WAIT);
    s.cluster.restart = Some("now".into());
    record(&mut s);
    assert!(s.rollback().is_none());
    assert_eq!(retry_of(&mut s).node_wait, Some(NODE_WAIT));
}

#[test]
fn the_time_for_a_node_outlasts_a_member_that_does_not_serve_with_settings_that_run_elsewhere() {
    let node_wait = |runs_elsewhere| {
        let mut s = tried(bad, None);
        begin_retry(&mut s, 0);
        retry_of(&mut s).node_wait = Some(NODE_WAIT);
        if runs_elsewhere {
            s.members[2].member.blueprint = target(&s);
        }
        pass(&mut s, 900);
        assert!(s.rollback().is_some());
        retry_of(&mut s).node_wait
    };
    assert_eq!([false, true].map(node_wait), [None, Some(NODE_WAIT)]);
}

#[test]
fn a_voter_retries_in_place_of_a_trial_pod_if_the_voters_keep_a_new_member_out() {
    let awaits = |why| {
        let mut s = tried(bad, Some(no_node("Insufficient cpu")));
        pass(&mut s, 900);
        assert_eq!(restart(&mut s), 1);
        serve(&mut s, 1);
        s.cluster.replicas = 4;
        s.members.push(joined(3));
        stop(&mut s, 3, Some(no_node(why)));
        pass(&mut s, 1_800);
        retry_of(&mut s).awaits
    };
    let causes = ["Insufficient cpu", "didn't satisfy existing pods anti-affinity rules"];
    assert_eq!(causes.map(awaits), [Some(Awaits::TrialPod), Some(Awaits::Nothing)]);
}

#[test]
fn the_member_that_tries_new_pod_settings_goes_on_after_an_edit_of_the_version() {
    let mut s = tried(bad, Some(no_node("Insufficient cpu")));
    s.members[2].member.blueprint.pod = "earlier".into();
    stop(&mut s, 2, Some(no_node("Insufficient cpu")));
    s.members[2].no_progress_since = Some(Time(NOW.0 - 1_000));
    edit(&mut s, |b| b.version = Some(EtcdVersion::new(3, 6, 17)));
    assert_eq!(next(&s), Some(1));
}

#[test]
fn a_broken_link_of_a_leaving_voter_does_not_keep_the_cure_from_the_other_end() {
    let mut s = healthy(3);
    edit(&mut s, |b| b.pod = "cure".into());
    for m in &mut s.members[1..] {
        bad(&mut m.member.blueprint);
        m.serving_since = Some(NOW);
    }
    s.members[2] = leaving(s.members[2].clone());
    s.cluster.replicas = 2;
    for seconds in [0, 10, 5] {
        pass(&mut s, seconds);
        links::read(&mut s, &[(1, 2), (2, 1)], NOW);
    }
    s.pdb = PdbState::Present { min_available: 3, right: true };
    assert_eq!(next(&s), Some(1));
}

#[test]
fn a_member_that_keeps_its_pod_for_the_quorum_does_not_take_the_turn_of_the_others() {
    let mut s = healthy(3);
    edit(&mut s, bad);
    for n in [1, 2] {
        stop(&mut s, n, Some(no_node("Insufficient cpu")));
    }
    stop(&mut s, 0, None);
    (s.members[0].probe, s.members[0].member.blueprint) = (answers(0), target(&s));
    permit_restart(&mut s, 0, true);
    assert_eq!(next(&s), Some(1));
}

#[test]
fn the_only_member_that_has_come_back_keeps_its_pod_when_the_pause_ends() {
    let mut s = healthy(1);
    edit(&mut s, bad);
    begin_retry(&mut s, 0);
    permit_restart(&mut s, 0, true);
    assert_eq!(member_in(&s, 0).restart, RestartMethod::Later);
}

#[test]
fn a_member_that_was_down_and_serves_again_does_not_stop_writes_for_a_stalled_learner() {
    let method = |was_down| {
        let mut s = cluster(3, vec![voter(0), joined(1)]);
        stop(&mut s, 1, Some(no_node("Insufficient cpu")));
        permit_restart(&mut s, 0, was_down);
        s.now = NOW + Duration::from_secs(100);
        member_in(&s, 0).restart
    };
    assert_eq!([false, true].map(method), [RestartMethod::Delete, RestartMethod::Withdraw]);
}

#[test]
fn under_nospace_the_leader_restarts_although_its_successor_has_a_broken_link() {
    let is_withdrawn = |is_full| {
        let mut s = failed(bad);
        record(&mut s);
        s.cluster.recorded.broken_links = vec![BrokenLink { from: "m1".into(), to: "m2".into() }];
        s.members[1].member.permit = None;
        permit_restart(&mut s, 0, false);
        if is_full {
            raise(&mut s, "NOSPACE");
        }
        member_in(&s, 0).restart == RestartMethod::Withdraw
    };
    assert_eq!([false, true].map(is_withdrawn), [true, false]);
}

#[test]
fn the_only_member_has_its_peer_url_updated_although_it_is_to_leave() {
    let mut s = situation(leaving(voter(0)));
    s.departure = RemovalCheck::Hold(Reason::MemberLeaving);
    let line = ListedMember { peer_urls: vec![url(0), secure_url(0)], ..listed(0) };
    s.list = ObservedList::Known { at: NOW, list: list(vec![line]) };
    assert_eq!(member::decide(&s), MemberDecision::Ask(Change::Update { peer_url: url(0) }));
}

#[test]
fn an_expired_peer_copy_that_only_an_outdated_pod_mounts_is_repaired_once_a_voter_fails() {
    let is_repaired = |fails| {
        let mut s = secured(by("o", "o"));
        let expired = Certificates { until: Time(1), ..by("x", "x") };
        s.cluster.tls.peer.as_mut().unwrap().copies.insert("b".into(), Some(expired));
        let outdated = &mut s.members[0];
        (outdated.member.generation, outdated.member.pod_generation) = (2, 2);
        pod_of(outdated).lacks_peer_certificate = true;
        if fails {
            stop(&mut s, 1, None);
        }
        pass(&mut s, 120);
        s.cluster.recorded.tls_repair.is_some()
    };
    assert_eq!([false, true].map(is_repaired), [false, true]);
}

#[test]
fn ready_pods_speak_for_adopted_members_until_a_new_operator_has_probed_them() {
    let reason = |ready| {
        let mut s = healthy(3);
        for m in &mut s.members {
            (m.member.adopted, m.probe) = (true, unknown());
            pvc_of(m).claimed = false;
            pod_of(m).ready = ready;
        }
        report(&s).available.reason
    };
    assert_eq!([false, true].map(reason), [Reason::Adopting, Reason::NotKnownYet]);
}
