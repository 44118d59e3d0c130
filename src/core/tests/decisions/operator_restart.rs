//! A restarted operator writes nothing about a settled cluster while its facts come in, and hides no outage.

use std::time::Duration;

use etcd_operator_core::{
    action::MemberDecision,
    certificates::Source,
    etcd::{MemberStatus, Probe},
    member,
    memory::ClusterMemory,
    situation::*,
    status::is_provisional,
    view::*,
};

use crate::{fixtures::*, tls_both_ports::secured, tls_rotation::by};

fn three() -> ClusterSituation {
    cluster(3, (0..3).map(voter).collect())
}

fn provisional(s: &ClusterSituation) -> bool {
    is_provisional(s, &report(s))
}

#[test]
fn a_report_is_provisional_while_a_probe_or_a_secret_is_outstanding() {
    let mut s = three();
    assert!(!provisional(&s));
    for probe in [unknown(), silent()] {
        s.members[1].probe = probe;
        assert!(provisional(&s));
    }
    let mut s = secured(by("o", "o"));
    s.cluster.recorded = report(&s).record;
    assert!(!provisional(&s));
    let peer = s.cluster.tls.peer.as_mut().unwrap();
    peer.source = Source::Unknown;
    peer.copies.values_mut().for_each(|copy| *copy = None);
    assert!(provisional(&s));
}

#[test]
fn a_problem_or_an_edit_is_never_provisional() {
    let changes: [fn(&mut ClusterSituation); 3] =
        [|s| s.members[2] = dead(2), |s| s.members[2].probe = answers(2), |s| s.cluster.replicas = 5];
    for (n, change) in changes.into_iter().enumerate() {
        let mut s = three();
        s.members[1].probe = unknown();
        change(&mut s);
        assert!(!provisional(&s), "change {n}");
    }
}

/// Whether `m1` is recorded as not ready after these probes by a new operator process.
fn turns_unready(pod: PodView, probes: &[Probe]) -> bool {
    let (mut s, mut memory) = (three(), ClusterMemory::new(NOW, None));
    s.members[1].pod = Presence::Present(pod);
    for probe in probes {
        memory.member_mut(&"uid1".into()).probed("pod1".into(), probe.clone());
    }
    let decision = member::decide(&memory.member(&observed(&s), &"uid1".into(), NOW).unwrap());
    matches!(decision, MemberDecision::Record(record) if !record.ready)
}

#[test]
fn a_first_read_that_fails_counts_only_with_other_evidence_or_when_it_lasts() {
    let failed = |seconds, status| Probe::Answered {
        at: NOW + Duration::from_secs(seconds),
        status,
        linearizable: false,
    };
    let late = |seconds| failed(seconds, status(1));
    assert!(!turns_unready(pod(1), &[late(0), late(29)]));
    assert!(turns_unready(pod(1), &[late(0), late(30)]));
    assert!(turns_unready(pod(1), &[serves(1), late(1)]));
    assert!(turns_unready(idle_pod(1), &[late(0)]));
    assert!(turns_unready(pod(1), &[answers(1)]), "it has no leader");
    let alarmed = MemberStatus { errors: vec!["alarm:CORRUPT".into()], ..status(1) };
    assert!(turns_unready(pod(1), &[failed(0, alarmed)]));
}
