//! A restart waits for the PDB's status only where the API server would refuse the eviction.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberDecision},
    member,
    reason::Reason,
    situation::*,
    spec::Permit,
    status::stuck_in,
    view::*,
};

use crate::fixtures::*;

/// `m1` is to restart, and the PDB's status allows no disruption.
fn refusing(voters: u64) -> ClusterSituation {
    let mut s = cluster(voters as usize, (0..voters).map(voter).collect());
    s.members[1].member.permit =
        Some(Permit { reason: Reason::SpecChanged, pod_uid: Some("pod1".into()), generation: 0 });
    ClusterSituation { pdb_refuses: true, ..s }
}

fn decided(s: &ClusterSituation) -> MemberDecision {
    let m1 = remembered(s).member(&observed(s), &"uid1".into(), NOW).unwrap();
    member::decide(&MemberSituation { needs_dry_run: false, ..m1 })
}

#[test]
fn the_guard_is_not_asked_while_the_pdb_would_refuse() {
    assert!(matches!(decided(&refusing(3)), MemberDecision::Wait { reason: Reason::RollingUpdate, .. }));
}

#[test]
fn a_restart_that_may_succeed_does_not_wait() {
    let changes: [fn(&mut ClusterSituation); 8] = [
        |s| s.pdb_refuses = false,
        |s| s.pdb = PdbState::Absent,
        |s| s.pdb = PdbState::Foreign,
        |s| s.pdb = PdbState::Present { min_available: 2, right: false },
        |s| s.members[1].pod = Presence::Present(idle_pod(1)),
        |s| {
            s.pdb = PdbState::Present { min_available: 1, right: true };
            s.members[1].pod = Presence::Present(PodView { voter_label: false, ..pod(1) });
        },
        |s| s.list = ObservedList::Unknown { since: NOW },
        |s| *s = refusing(2),
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let mut s = refusing(3);
        change(&mut s);
        assert!(matches!(decided(&s), MemberDecision::Ask(_)), "change {n}: {:?}", decided(&s));
    }
}

#[test]
fn a_wait_that_lasts_is_reported_unless_another_member_explains_it() {
    let degraded_after = |s: &ClusterSituation, seconds| {
        let (mut memory, objects) = (remembered(s), observed(s));
        let due = stuck_in(&memory.situation(&objects, NOW).unwrap());
        let later = memory.situation(&objects, NOW + Duration::from_secs(seconds)).unwrap();
        (due.map(|due| due.as_secs()), report(&later).degraded.reason)
    };
    let mut s = refusing(3);
    assert_eq!(degraded_after(&s, 14), (Some(15), Reason::Reconciled));
    assert_eq!(degraded_after(&s, 15), (Some(15), Reason::ObjectRefused));
    s.members[2] = dead(2);
    assert_eq!(degraded_after(&s, 15), (None, Reason::MembersUnhealthy));
}

#[test]
fn a_cluster_grows_before_a_rollout() {
    for (voters, wanted) in [(3, 4), (3, 5), (4, 5), (5, 7), (5, 9)] {
        let mut s = cluster(wanted, (0..voters).map(voter).collect());
        s.cluster.restart = Some("now".into());
        let adds = ClusterDecision::Act(ClusterAction::CreateMember { seed: false });
        assert_eq!(crate::fixtures::decide(&s), adds, "{voters} of {wanted}");
    }
}
