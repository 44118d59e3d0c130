//! The reports of a member's actor, and the inputs that the supervisor sends it.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    etcd::Probe,
    ids::Uid,
    memory::ClusterMemory,
    observed::ObservedCluster,
    reconcile::{MemberFeed, MemberInput, MemberReconciler},
    time::Time,
    view::MemberView,
};

use crate::{
    fixtures::{NOW, observed, remembered},
    steps::healthy,
};

const MINUTE: Duration = Duration::from_secs(60);

/// A supervisor and the actor of the first of three members, which has had an input.
struct Pair {
    memory: ClusterMemory,
    cached: Arc<ObservedCluster>,
    feed: MemberFeed,
    member: MemberReconciler,
    uid: Uid,
}

impl Pair {
    fn new() -> Self {
        let s = healthy(3);
        let (memory, own) = (remembered(&s), &s.members[0].member);
        let member = MemberReconciler::new(own.name.clone(), memory.member_memory(&own.uid));
        let mut pair =
            Self { memory, cached: observed(&s), feed: MemberFeed::default(), member, uid: own.uid.clone() };
        pair.member.on_probed("pod0".into(), 0, s.members[0].probe.clone(), None, NOW);
        pair.report();
        pair.input(NOW).unwrap();
        pair
    }

    fn report(&mut self) -> bool {
        self.feed.on_report(self.member.report(NOW), &self.uid, &mut self.memory)
    }

    fn input(&mut self, now: Time) -> Option<Box<MemberInput>> {
        self.feed.next(&self.uid, &mut self.memory, &self.cached, now)
    }

    fn edit(&mut self, edit: impl FnOnce(&mut ObservedCluster)) {
        edit(Arc::make_mut(&mut self.cached));
    }
}

#[test]
fn an_input_is_sent_when_it_has_changed_or_awaits_input_for() {
    let mut pair = Pair::new();
    pair.edit(|cached| cached.members[1].resource_version = "2".into());
    assert!(pair.input(NOW + MINUTE).is_none());
    pair.edit(|cached| cached.members[0].resource_version = "2".into());
    assert_eq!(pair.input(NOW + MINUTE).unwrap().resource_version, "2");
    assert!(!pair.report(), "the cluster needs no reconcile");
    assert!(pair.input(NOW + MINUTE).is_some() && pair.input(NOW + MINUTE).is_none());
}

#[test]
fn an_input_from_before_the_last_report_is_not_decided_on() {
    let mut pair = Pair::new();
    pair.memory.signal();
    let on_its_way = pair.input(NOW).unwrap();
    let pod = on_its_way.endpoint.clone().unwrap().pod_uid;
    pair.member.on_probed(pod, 0, Probe::Silent { at: NOW }, None, NOW);
    assert!(pair.report() && !pair.member.is_answered_by(&on_its_way));
    let answer = pair.input(NOW).unwrap();
    assert!(pair.member.is_answered_by(&answer) && answer.situation.facts.probe.is_silent());
}

#[test]
fn an_idle_member_gets_an_unchanged_input_when_its_probe_is_due() {
    let mut pair = Pair::new();
    pair.memory.set_idle(true);
    let every = pair.input(NOW).unwrap().idle_interval.unwrap();
    assert!(pair.input(NOW + every / 2).is_none());
    pair.feed.on_report(pair.member.report(NOW + every / 2), &pair.uid, &mut pair.memory);
    assert!(pair.input(NOW + every / 2).is_some(), "a report without a probe");
    assert!(pair.input(NOW + every).is_some());
}

#[test]
fn the_metrics_of_an_idle_member_ask_for_no_input() {
    let mut pair = Pair::new();
    let (report, _) = pair.member.on_peers("pod0".into(), &Default::default(), NOW);
    assert!(!pair.feed.on_report(report, &pair.uid, &mut pair.memory) && !pair.feed.awaits_input());
    assert!(pair.input(NOW).unwrap().situation.facts.peers.is_some());
}

#[test]
fn a_pod_may_still_land_after_an_actor_has_ended_unless_its_member_was_waiting() {
    for (is_waiting, is_in_doubt) in [(false, true), (true, false)] {
        let (mut pair, later) = (Pair::new(), NOW + MINUTE);
        let member = MemberView { waiting: is_waiting, ..pair.cached.members[0].member.clone() };
        pair.memory.member_mut(&pair.uid).observe(&member, None);
        pair.edit(|cached| drop(cached.members.remove(0)));
        let s = pair.memory.situation(&pair.cached, later).unwrap();
        assert_eq!(s.pods_in_doubt_until > later, is_in_doubt);
    }
}
