//! What an EtcdCluster does next: its Services, its PDB and the *set* of its EtcdMembers. It never touches a Pod or etcd's
//! membership.
//!
//! The lists are in order of priority: the first check that has something to do, or to wait for, decides.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, delete},
    etcd::Alarm,
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::{
        auth::{client_service, jwt_key, root_password},
        clients, creation_limit,
        halt::{self, halt_reason},
        membership::{adoption, bootstrap, pause, replacement, scale_down, scale_up, waiting},
        recovery::{quorum_loss, restore_in_place},
        resources::{owned_objects, pdb},
        rollout::{budget, downgrade, log_padding, plan, rollback, trial, upgrade, volume_replacement},
        rollout_limit, spread,
        tls::{cert_manager, resume, revocation, rotation, self_signed, transition},
    },
};

type Check = fn(&ClusterSituation) -> Option<ClusterDecision>;

/// The checks for every cluster.
const ALWAYS: &[Check] = &[
    deleted,
    adoption::hide_foreign_pods,
    creation_limit::wait,
    // A halt or a recovery may last for weeks, and no certificate may expire meanwhile.
    rotation::renew,
    self_signed::decide,
    // Before any Pod is created, so that the Pod gets the CRL.
    revocation::decide,
    jwt_key::restore,
    stopped,
    jwt_key::replace,
    rotation::decide,
    cert_manager::decide,
    waiting::discard,
    trial::discard,
    // Before a recovery: a restore is the way out of a recovery that is stuck.
    restore_in_place::decide,
    quorum_loss::decide,
    client_service::decide,
    owned_objects::decide,
    root_password::decide,
    pdb::decide,
    target_not_recorded,
];

/// The checks for a cluster that has not formed.
const FORMING: &[Check] = &[
    no_certificates_for_seed,
    bootstrap::create_seed,
    // Only a formed cluster is ever paused, so this member was made dormant by hand.
    pause::resume,
    bootstrap::replace_seed,
    transition::replace_seed,
    bootstrap::wait_for_seed,
];

/// The checks for a formed cluster.
const FORMED: &[Check] = &[
    no_member_left,
    unexplained_member,
    pause::park,
    quota_outgrown,
    log_padding::pad,
    volume_replacement::discard_successor,
    // A dormant member gets the new spec before it resumes.
    plan::urgent,
    pause::hold,
    resume::wait,
    pause::resume,
    corrupt_alarm,
    replacement::replace_lost,
    // Before everything that waits for a new member.
    downgrade::cancel,
    plan::before_membership,
    volume_replacement::retire,
    scale_down::remove_member,
    // Before any member is created or restarted with an older minor.
    downgrade::prepare,
    transition::await_listed_url,
    scale_up::member_joins,
    scale_up::add_member,
    member_leaves,
    scale_up::voter_not_serving,
    volume_replacement::add_successor,
    rollout_limit::wait,
    plan::routine,
    rollback::wait,
    spread::replace,
    owned_objects::wait_for_voter_label,
    root_password::wait,
];

/// How often a settled cluster is reconciled without an event.
pub const RESYNC_INTERVAL: Duration = Duration::from_secs(30);

/// What the cluster does next. Labels and annotations that nothing relies on are repaired only when there is nothing else to
/// do, because another controller may keep rewriting them. What only clients need does not delay another action either.
pub fn decide(s: &ClusterSituation) -> ClusterDecision {
    let decision = match next(s) {
        busy @ (ClusterDecision::Act(_) | ClusterDecision::ReadMembers) => busy,
        idle => waiting::prepare(s, &idle)
            .or_else(|| trial::create(s, &idle))
            .or_else(|| owned_objects::configure_service(s))
            .or_else(|| clients::decide(s))
            .filter(|_| !s.cluster.deleting)
            .unwrap_or(idle),
    };
    let idle = matches!(decision, ClusterDecision::Wait(_) | ClusterDecision::Settled) && !s.cluster.deleting;
    s.metadata_drift
        .first()
        .filter(|_| idle)
        .map_or(decision, |drift| act(ClusterAction::RepairMetadata(drift.object)))
}

/// Like [`decide`], without new waiting members, labels, annotations and what only clients need. The status reports only this.
pub(crate) fn next(s: &ClusterSituation) -> ClusterDecision {
    let checks = if s.is_formed() { FORMED } else { FORMING };
    let decision = ALWAYS.iter().chain(checks).find_map(|check| check(s)).unwrap_or(ClusterDecision::Settled);
    upgrade::require_recent_snapshot(s, decision)
}

fn deleted(s: &ClusterSituation) -> Option<ClusterDecision> {
    s.cluster.deleting.then_some(ClusterDecision::Wait(Wait::Other(Reason::ClusterGone)))
}

/// The operator resolves two kinds of halt itself, and does nothing else meanwhile: it deletes a second seed, or adopts
/// members.
fn stopped(s: &ClusterSituation) -> Option<ClusterDecision> {
    let (reason, facts) = halt_reason(s)?;
    let remedy = match reason {
        Reason::AnotherMemberFirst => bootstrap::duplicate_seed(s).map(|duplicate| delete(duplicate, reason)),
        Reason::FormerCluster | Reason::MemberWithoutOwner => {
            adoption::halt(s).and_then(|(_, remedy)| remedy)
        }
        _ => None,
    };
    Some(remedy.unwrap_or(ClusterDecision::Halt { reason, facts }))
}

fn target_not_recorded(s: &ClusterSituation) -> Option<ClusterDecision> {
    s.wanted().is_none().then(|| rotation::wait(s).unwrap_or(ClusterDecision::Wait(Wait::InProgress)))
}

/// The recorded target may lack a port whose certificates are not usable yet.
fn no_certificates_for_seed(s: &ClusterSituation) -> Option<ClusterDecision> {
    rotation::wait(s).filter(|_| s.members.is_empty())
}

/// The volumes went with the members. Bootstrapping a new cluster under this name would hide the data loss.
fn no_member_left(s: &ClusterSituation) -> Option<ClusterDecision> {
    s.members.is_empty().then_some(ClusterDecision::Wait(Wait::AllMembersLost))
}

fn unexplained_member(s: &ClusterSituation) -> Option<ClusterDecision> {
    halt::is_unexplained(s).then_some(ClusterDecision::ReadMembers)
}

/// No member may get the recorded quota. If the data does not fit, the next status records a higher one.
fn quota_outgrown(s: &ClusterSituation) -> Option<ClusterDecision> {
    budget::may_be_outgrown(s).then_some(ClusterDecision::Wait(Wait::InProgress))
}

/// Under the CORRUPT alarm a removed member may be the one with the right data. So membership changes only if a user has
/// named the member to remove.
fn corrupt_alarm(s: &ClusterSituation) -> Option<ClusterDecision> {
    (s.has_alarm(Alarm::Corrupt) && !s.is_leaving())
        .then_some(ClusterDecision::Wait(Wait::Other(Reason::CorruptAlarm)))
}

/// Also waits for a leaving member that etcd does not list: a member add may still be in flight for it. Its finalizer is
/// removed once that is ruled out.
fn member_leaves(s: &ClusterSituation) -> Option<ClusterDecision> {
    let going = |m: &MemberFacts| !m.member.stays() && m.member.finalizer && !s.is_kept(&m.member.name);
    (s.is_leaving() || s.members.iter().any(going)).then_some(ClusterDecision::Wait(Wait::MemberLeaving))
}
