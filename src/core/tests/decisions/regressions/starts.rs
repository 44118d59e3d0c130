//! What the operator remembers about a member's Pods, and the time that a Pod gets for it.

use etcd_operator_core::{
    action::MemberAction,
    api::ApiFailure,
    memory::ClusterMemory,
    reconcile::{MemberFeed, MemberReconciler},
    starts::Starts,
};

use super::*;

/// A supervisor that watches a cluster.
#[derive(Clone)]
struct Watch {
    memory: ClusterMemory,
    s: ClusterSituation,
}

impl Watch {
    fn new(s: ClusterSituation) -> Self {
        let mut watch = Self { memory: remembered(&s), s };
        watch.see(0, 0);
        watch
    }

    /// Observes the cluster so many seconds later. Returns what is known about member `n`.
    fn see(&mut self, seconds: u64, n: usize) -> Starts {
        self.s.now = self.s.now + Duration::from_secs(seconds);
        for m in &mut self.s.members {
            self.memory.member_mut(&m.member.uid).probed(pod_of(m).uid.clone(), m.probe.clone());
        }
        self.memory.situation(&observed(&self.s), self.s.now).unwrap().members[n].starts.clone()
    }

    fn pod(&mut self) -> &mut PodView {
        pod_of(&mut self.s.members[0])
    }

    /// `m0` gets a new Pod, which has a node and no IP.
    fn replace_pod(&mut self) -> Starts {
        stop(&mut self.s, 0, None);
        let pod = self.pod();
        (pod.uid, pod.started, pod.ip) = (format!("{}+", pod.uid).into(), false, None);
        self.see(0, 0)
    }

    fn assign_ip(&mut self, seconds: u64) -> Starts {
        self.pod().ip = pod(0).ip;
        self.see(seconds, 0)
    }

    fn crash(&mut self, n: usize, trouble: PodFailure) -> Starts {
        stop(&mut self.s, n, Some(trouble));
        pod_of(&mut self.s.members[n]).restarts += 1;
        self.see(1, n)
    }
}

#[test]
fn a_new_or_a_leaving_member_has_crashed_only_if_it_has_run_out_of_memory() {
    let crashes = |m: MemberFacts| {
        [exit(), PodFailure::OutOfMemory].map(|trouble| {
            let mut watch = Watch::new(cluster(3, vec![voter(0), voter(1), m.clone()]));
            watch.crash(2, trouble).crashed.is_some()
        })
    };
    let mut new = joined(2);
    new.member.recorded.member_id = None;
    assert_eq!([voter(2), new, leaving(voter(2))].map(crashes), [[true, true], [false, true], [false, true]]);
}

#[test]
fn a_lack_of_memory_is_remembered_until_the_member_gets_another_revision() {
    let mut watch = Watch::new(healthy(3));
    watch.crash(1, PodFailure::OutOfMemory);
    let starts = watch.crash(1, exit());
    assert_eq!((starts.ran_out_of_memory, starts.revised), (true, None));
    bad(&mut watch.s.members[1].member.blueprint);
    let starts = watch.see(1, 1);
    assert_eq!((starts.ran_out_of_memory, starts.crashed, starts.revised), (false, None, Some(watch.s.now)));
}

#[test]
fn the_crash_of_a_member_that_is_gone_counts_for_those_with_its_settings() {
    let mut s = healthy(3);
    s.members[1..].iter_mut().for_each(|m| bad(&mut m.member.blueprint));
    let mut watch = Watch::new(s);
    let crashed = watch.crash(2, PodFailure::OutOfMemory).crashed;
    assert!(crashed.is_some());
    watch.s.members.pop();
    assert_eq!([0, 1].map(|n| watch.see(1, n).crashed), [None, crashed]);
}

#[test]
fn a_pod_that_has_hung_in_an_outage_is_given_up_for_its_labels_only_if_the_operator_ends_it() {
    let given_up = |(metadata_generation, is_permitted): (u64, bool)| {
        let mut watch = Watch::new(healthy(1));
        watch.replace_pod();
        let member = &mut watch.s.members[0].member;
        (member.generation, member.metadata_generation) = (2, metadata_generation);
        member.permit =
            is_permitted.then_some(Permit { reason: Reason::SpecChanged, pod_uid: None, generation: 2 });
        watch.pod().deleting = true;
        watch.see(60, 0).ever_given_up
    };
    assert_eq!([(0, true), (2, true), (2, false)].map(given_up), [0, 1, 0]);
}

#[test]
fn a_pod_is_given_up_although_it_makes_progress_just_before_its_deletion() {
    let given_up = |seconds| {
        let mut watch = Watch::new(healthy(1));
        watch.replace_pod();
        watch.assign_ip(60);
        permit_restart(&mut watch.s, 0, true);
        watch.pod().deleting = true;
        watch.see(seconds, 0).ever_given_up
    };
    assert_eq!([10, 11].map(given_up), [1, 0]);
}

#[test]
fn the_time_of_a_pull_outlasts_its_pod_until_the_member_has_served_for_a_minute() {
    let mut watch = Watch::new(healthy(1));
    watch.replace_pod();
    watch.assign_ip(0);
    // etcd answers before the Pod's status shows its start.
    watch.s.members[0].probe = serves(0);
    watch.see(100, 0);
    serve(&mut watch.s, 0);
    let pull = Duration::from_secs(100);
    assert_eq!(watch.see(1, 0).pull, pull);
    assert_eq!(watch.clone().replace_pod().pull, pull);
    assert_eq!(watch.see(60, 0).pull, Duration::ZERO);
}

#[test]
fn a_volume_that_has_hung_once_earns_no_time() {
    let mut watch = Watch::new(healthy(1));
    let setups = [3_600, 400, 400].map(|seconds| {
        watch.replace_pod();
        watch.assign_ip(seconds).setup.as_secs()
    });
    assert_eq!(setups, [0, 400, 400]);
}

#[test]
fn in_an_outage_a_blocked_pod_without_an_ip_gets_no_time_for_a_slow_setup() {
    let mut s = outage(no_image());
    s.members[1].starts.setup = Duration::from_secs(4_000);
    pod_of(&mut s.members[1]).ip = None;
    assert_eq!(seconds_to_fail(s), Some(23));
}

#[test]
fn in_an_outage_a_pod_gets_more_time_than_the_last_pull_took() {
    let seconds = |pull| {
        let mut s = outage(no_image());
        pod_of(&mut s.members[1]).trouble = None;
        s.members[1].starts.pull = Duration::from_secs(pull);
        seconds_to_fail(s)
    };
    assert_eq!([0, 400].map(seconds), [Some(60), Some(500)]);
}

#[test]
fn a_failure_that_has_passed_elsewhere_may_last_as_long_as_a_slow_setup() {
    let mut s = outage(no_image());
    s.members[1].starts.setup = Duration::from_secs(400);
    s.members[2].member.blueprint = target(&s);
    assert_eq!(seconds_to_fail(s), Some(400));
}

/// `m1` has no node in a retry, and a trial Pod has shown how long a node takes.
fn awaiting_node() -> ClusterSituation {
    let mut s = tried(bad, Some(no_node("Insufficient cpu")));
    pod_of(&mut s.members[1]).node = None;
    begin_retry(&mut s, 0);
    retry_of(&mut s).node_wait = Some(NODE_WAIT);
    s
}

#[test]
fn a_pod_keeps_its_time_for_a_node_until_a_quorum_has_served_for_a_minute() {
    let seconds = |serving_since| {
        let mut s = awaiting_node();
        raise(&mut s, "NOSPACE");
        s.members[0].serving_since = Some(serving_since);
        seconds_to_fail(s)
    };
    assert_eq!([Time(0), NOW].map(seconds), [Some(23), Some(60)]);
}

#[test]
fn a_voter_that_no_longer_serves_is_no_part_of_a_lasting_quorum() {
    let mut s = awaiting_node();
    stop(&mut s, 0, Some(no_node("Insufficient cpu")));
    s.members[0].serving_since = Some(Time(0));
    assert_eq!(seconds_to_fail(s), Some(2 * NODE_WAIT.as_secs()));
}

#[test]
fn a_trial_pod_waits_for_its_node_until_a_quorum_has_served_for_a_minute() {
    let is_deleted = |seconds| {
        let mut s = rolled_back();
        retry_of(&mut s).awaits = Some(Awaits::TrialPod);
        let ClusterDecision::Act(ClusterAction::CreateTrial { revision }) = decide(&s) else {
            panic!("{:?}", decide(&s))
        };
        // The trial Pod earns no retry any more.
        retry_of(&mut s).awaits = Some(Awaits::Request);
        let mut trial = newcomer(9);
        (trial.member.waiting, trial.member.trial) = (true, Some(revision));
        s.trials.push(trial);
        s.members.iter_mut().for_each(|m| m.serving_since = Some(NOW));
        s.now = NOW + Duration::from_secs(seconds);
        matches!(decide(&s), ClusterDecision::Act(ClusterAction::DeleteMember { .. }))
    };
    assert_eq!([59, 60].map(is_deleted), [false, true]);
}

#[test]
fn a_refused_dry_run_is_forgotten_once_the_member_no_longer_repeats_it() {
    let s = healthy(1);
    let (own, cached) = (&s.members[0].member, observed(&s));
    let (mut memory, mut feed) = (remembered(&s), MemberFeed::default());
    let mut member = MemberReconciler::new(own.name.clone(), memory.member_memory(&own.uid));
    let mut reconcile = |member: &mut MemberReconciler, seconds| {
        let now = NOW + Duration::from_secs(seconds);
        feed.on_report(member.report(now), &own.uid, &mut memory);
        let mut input = feed.next(&own.uid, &mut memory, &cached, now).unwrap();
        member.observe(&mut input, now);
        input.situation
    };
    let dry_run = MemberAction::DryRunPod {
        pod_uid: pod(0).uid,
        generation: own.pod_generation,
        instruction: JoinInstruction::Wait,
        leaving: vec![],
    };
    let first = reconcile(&mut member, 0);
    member.step(&first, |_| MemberDecision::Act(dry_run));
    member.on_written(&Err(ApiFailure::Forbidden("exceeded quota".into())), NOW);
    // The input after a reconcile shows what that reconcile has dropped.
    let is_refused = [29, 30, 30].map(|seconds| reconcile(&mut member, seconds).facts.dry_run.is_some());
    assert_eq!(is_refused, [true, true, false]);
}
