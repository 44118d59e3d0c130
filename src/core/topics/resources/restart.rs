//! How a member carries out its restart permit.

use crate::{
    action::{MemberAction, MemberDecision, delete_pod, wait},
    etcd::Alarm,
    evidence::lost_copy,
    guard::Change,
    health::{
        awaits_growth, awaits_successor, fallback, has_new_settings, is_on_probation, is_young,
        unready_sidecar,
    },
    reason::Reason,
    record::{Awaits, Retry},
    running::{awaits_restarted, has_come_back, is_needed_for_quorum, is_out, predates_spec},
    situation::{ClusterSituation, MemberFacts, MemberSituation, RestartMethod},
    topics::resources::{dry_run, pdb},
};

/// How this member's Pod is replaced.
pub fn method(s: &ClusterSituation, m: &MemberFacts) -> RestartMethod {
    let Some((pod, permit)) = m.pod.present().zip(m.member.permit.as_ref()) else {
        return RestartMethod::Later;
    };
    // The old spec may be what blocks the restart, while the permit keeps the correction from the other members. The Pod's
    // generation still shows that it is due.
    let stays_due = permit.changes_spec() || (s.cluster.is_rolling_update && s.followed().is_some());
    let edited = permit.generation < m.member.pod_generation;
    let cures = s.has_alarm(Alarm::NoSpace);
    // After a write with an unknown outcome, two members can have a permit. The second would not wait until the first is healthy.
    let is_second =
        !cures && s.voters().any(|other| other.member.name != m.member.name && s.is_restarting(other));
    // Once the new member has stalled, the policy decides again whether the restart is worth a stop of writes. It has not decided
    // that for a member that was down.
    let grows_first = !cures && awaits_growth(s, !permit.was_down());
    // The guard would refuse it, while its permit keeps the cure from the others.
    let goes_later = !cures && awaits_successor(s, m);
    let waits = (edited || is_second || grows_first || goes_later || is_retried_in_vain(s, m))
        && stays_due
        && predates_spec(m, pod)
        && m.probe.serves();
    let is_reverted = edited && permit.changes_spec() && pod.matches_spec;
    if (waits || is_reverted) && !pod.deleting {
        return RestartMethod::Withdraw;
    }
    // A restart would make the transfer start over. And a member that has come back is about to get its revision again.
    if m.receiving || has_come_back(s, m) {
        return RestartMethod::Later;
    }
    if is_out(m) && !is_needed_for_quorum(s, m) {
        return RestartMethod::Unguarded;
    }
    let voters = s.list.list().map_or_else(|| s.voters().count(), |list| list.voters().count());
    let could_not_start = (voters > 1 && lost_copy::blocks_start(s, m)) || lost_copy::lacks_jwt_key(s);
    // A drain may evict that member until it has its label back: see [`pdb::released`].
    let is_released = |other: &MemberFacts| {
        let is_unlabelled = other.pod.present().is_some_and(|pod| pod.ready && !pod.voter_label);
        is_unlabelled
            && other.member.name != m.member.name
            && s.unschedulable_since.contains_key(&other.member.uid)
    };
    // The guard does not know that a member which is down restarts without asking, and during NOSPACE waits for no member.
    let another_goes = s.voters().any(is_released) || awaits_restarted(s);
    // Since the permit was given, a stalled learner may have been promoted. It may fail again, and the quorum would need it.
    let is_unproved = |other: &MemberFacts| {
        other.member.uid != m.member.uid
            && (is_young(s, other, s.cluster.min_ready) || is_on_probation(s, other))
    };
    let is_early = grows_first || s.voters().any(is_unproved);
    if m.probe.serves() && (could_not_start || another_goes || (is_early && !cures)) {
        RestartMethod::Later
    } else if pdb::allows_no_restart(s, voters) || unready_sidecar(m).is_some() {
        RestartMethod::Delete
    } else if !pdb::refuses_eviction(s, m) {
        RestartMethod::Evict
    } else if cures {
        RestartMethod::Delete
    } else {
        RestartMethod::AwaitPdb
    }
}

/// Whether an outage has begun a retry on this member, and has ended before its restart. With one or two voters, that restart would
/// stop writes again.
fn is_retried_in_vain(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let lacks_evidence = |retry: Retry| retry.awaits.is_some_and(|awaits| awaits != Awaits::Nothing);
    let is_other = |voter: &&MemberFacts| voter.member.uid != m.member.uid;
    m.member.permit.as_ref().is_some_and(|permit| permit.was_down() && permit.changes_revision())
        && fallback(s).is_some_and(|good| {
            let is_requested = good.resumed.as_ref().is_some_and(|pause| pause.restart != s.cluster.restart);
            !is_requested
                && good.retry.is_some_and(lacks_evidence)
                && good.blueprint.differs_reversibly(&m.member.blueprint)
        })
        && !s.has_spare_voter()
        && s.has_quorum()
        && !s.voters().filter(is_other).any(|other| has_new_settings(s, other))
}

/// The seconds that a Pod gets to terminate, if fewer than usual. etcd serves its open watches for 7 s after SIGTERM, and a restart
/// for revoked access is to end those. Other calls have 2 s after the preStop hook.
pub fn shorten_grace(why: Reason) -> Option<u32> {
    matches!(why, Reason::PermissionRevoked | Reason::ClientRemoved).then_some(4)
}

/// Replaces the Pod that the permit names, and clears the permit once a new Pod serves.
pub(crate) fn decide(s: &MemberSituation) -> Option<MemberDecision> {
    let (pod, permit) = (s.facts.pod.present()?, s.facts.member.permit.as_ref()?);
    if pod.fulfils(permit) {
        return s.facts.probe.serves().then_some(MemberDecision::Act(MemberAction::ClearPermit));
    }
    let begins = matches!(s.restart, RestartMethod::Unguarded | RestartMethod::Evict | RestartMethod::Delete);
    if let Some(held) = dry_run::holds(s).filter(|_| begins && !s.granted) {
        return Some(held);
    }
    Some(match s.restart {
        RestartMethod::Withdraw => MemberDecision::Act(MemberAction::ClearPermit),
        RestartMethod::Later => return None,
        // A grant costs a member list and a probe of every member, and would expire unused. The PDB watch triggers the next
        // reconcile.
        RestartMethod::AwaitPdb => wait(Reason::RollingUpdate),
        RestartMethod::Evict | RestartMethod::Delete if !s.granted => MemberDecision::Ask(Change::Restart {
            peer_url: s.facts.member.peer_url.clone(),
            pod_uid: pod.uid.clone(),
        }),
        RestartMethod::Evict => {
            MemberDecision::Act(MemberAction::EvictPod { pod_uid: pod.uid.clone(), why: permit.reason })
        }
        RestartMethod::Unguarded | RestartMethod::Delete => {
            MemberDecision::Act(delete_pod(pod, permit.reason))
        }
    })
}
