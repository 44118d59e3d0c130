//! How a changed spec reaches existing members: labels in place, volumes one at a time, and everything else by restarting
//! one Pod at a time.
//!
//! The comparison is spec against spec: an EtcdMember's against the cluster's recorded target. A Pod is never compared with
//! what this build would render, so an operator upgrade restarts nothing. Differences that existed when the cluster was
//! taken over wait for the next edit of the spec.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Part, Wait, delete},
    certificates::{MemberTls, Port, PortView},
    evidence::{
        canary,
        volume_drift::{is_to_be_replaced, needs_larger_tmpfs, settings_differ},
    },
    ids::{MemberName, Uid},
    lost::{MANY_RESTARTS, crashes, lost_volume},
    reason::Reason,
    running::{has_outdated_pod, is_proved, is_stuck, is_up_to_date, predates_spec},
    situation::{ClusterSituation, LastUp, MemberFacts},
    spec::{Blueprint, Drift, Permit, Target},
    termination_message::{Cause, cause},
    topics::rollout::{
        downgrade, rolling_restart,
        volume_expansion::{is_growing, is_smaller, wants_restart},
    },
    view::{PodFailure, PodView, Presence},
};

fn update(m: &MemberFacts, part: Part, permit: Option<Permit>) -> ClusterDecision {
    let (name, uid): (MemberName, Uid) = (m.member.name.clone(), m.member.uid.clone());
    ClusterDecision::Act(ClusterAction::UpdateMember { name, uid, part, permit })
}

/// The target, if existing members are to be rolled to it.
fn followed(s: &ClusterSituation) -> Option<&Target> {
    s.cluster.recorded.target.as_ref().filter(|_| s.cluster.recorded.drift == Some(Drift::Rolled))
}

/// The permit is written together with the spec, so it names the next generation if the spec changes.
fn permit(m: &MemberFacts, reason: Reason, pod_uid: Option<Uid>) -> Permit {
    let same = matches!(reason, Reason::VolumeGrows | Reason::RestartRequested);
    let generation = if same { 0 } else { m.member.generation + 1 };
    Permit { reason, pod_uid, generation }
}

/// Whether a member that mounts `has` must be restarted to mount `wants`. Members of an earlier operator mount the spec's
/// Secret directly, and the first copy has the same content, so they need no restart. A target without certificates was
/// written by an earlier operator, or pruned by CRDs older than this operator. Only a member in a TLS transition follows
/// such a target.
pub(crate) fn certificates_differ(s: &ClusterSituation, has: &MemberTls, wants: &MemberTls) -> bool {
    let same = |port: &Port| {
        let (has, wants) = (has.port(*port), wants.port(*port));
        let first = |view: &PortView| has == Some(&view.secret) && wants == view.copies.keys().next();
        has == wants || s.cluster.tls.port(*port).is_some_and(first)
    };
    let speaks = |tls: &MemberTls| (tls.mutual, tls.also_plain, tls.peer_stage);
    let follows = *wants != MemberTls::default() || has.is_transitioning();
    follows && !(Port::ALL.iter().all(same) && speaks(has) == speaks(wants))
}

/// How the member's spec differs from the target in a way that needs a new Pod.
fn pod_drift(s: &ClusterSituation, target: &Target, m: &MemberFacts) -> Option<Reason> {
    let (has, wants) = (&m.member.blueprint, &target.blueprint);
    if has.version != wants.version {
        return Some(Reason::VersionDiffers);
    }
    if settings_differ(s, has, wants) {
        return Some(Reason::SpecChanged);
    }
    let why = if has.tls.stages() == wants.tls.stages() {
        Reason::CertificatesChanged
    } else {
        Reason::TlsChanging
    };
    certificates_differ(s, &has.tls, &wants.tls).then_some(why)
}

/// Why the Pod must be replaced: the member's spec is outdated, or the Pod is older than that spec.
fn renewal(s: &ClusterSituation, target: &Target, m: &MemberFacts) -> Option<Reason> {
    pod_drift(s, target, m).or_else(|| has_outdated_pod(m).then_some(Reason::SpecChanged))
}

/// Why the member is due for a restart. A requested restart counts even where a changed spec restarts nothing.
pub(crate) fn due(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let target = followed(s).filter(|_| s.cluster.rolls && !downgrade::holds(s, m));
    let asked = || rolling_restart::is_due(s, m).then_some(Reason::RestartRequested);
    target.and_then(|target| renewal(s, target, m)).or_else(asked)
}

/// Whether a member is being restarted or, if its data is in memory, replaced to reach the target.
pub(crate) fn is_under_way(s: &ClusterSituation) -> bool {
    let why = |m: &MemberFacts| match &m.member.permit {
        Some(permit) => s.is_restarting(m).then_some(permit.reason),
        None if m.member.memory && !m.member.stays() && s.is_listed(m) => due(s, m),
        None => None,
    };
    s.members.iter().filter_map(why).any(|why| !matches!(why, Reason::VolumeGrows | Reason::RestartRequested))
}

/// Whether every member has reached the target.
pub(crate) fn is_over(s: &ClusterSituation) -> bool {
    let due = |target| s.restarting().is_some() || s.members.iter().any(|m| renewal(s, target, m).is_some());
    !followed(s).is_some_and(due)
}

/// A leaving member must run until etcd has removed it, which may need its own vote.
fn must_run(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let listed = || s.list.list().is_none() || s.is_listed(m);
    let needed = || listed() && !s.is_left_behind(&m.member.name) && !m.member.memory;
    m.member.stays() || needed()
}

/// Updates members in place, whatever their health: labels at once, volumes one at a time.
pub(crate) fn in_place(s: &ClusterSituation) -> Option<ClusterDecision> {
    let target = followed(s)?;
    if let Some(m) = s.staying().find(|m| m.member.blueprint.metadata != target.blueprint.metadata) {
        return Some(update(m, Part::Metadata, None));
    }
    // A dormant member that is to leave resumes for that, beside members that were created from the target.
    for m in s.members.iter().filter(|m| must_run(s, m) || m.member.dormant) {
        let Some(reason) = pod_drift(s, target, m).filter(|_| !downgrade::holds(s, m)) else { continue };
        // With OnDelete, the next Pod gets the new spec. A dormant member has no Pod to restart.
        if !s.cluster.rolls || (m.member.dormant && matches!(m.pod, Presence::Absent)) {
            return Some(update(m, Part::Pod, None));
        }
        // The next Pod gets the new spec. A Pod with the old spec may still be in flight, so a permit is written anyway. A
        // member in memory would lose its data in a restart, so it is replaced once its Pod exists.
        if matches!(m.pod, Presence::Absent) && !waits_for_another(s, target, m) {
            let permit = (!m.member.memory).then(|| permit(m, reason, None));
            return Some(update(m, Part::Pod, permit));
        }
    }
    if s.staying().any(is_growing) {
        return None;
    }
    // A StorageClass that cannot expand is a common reason to leave it. But a full volume must grow, because a replacement
    // needs all members to serve.
    let replaced = |m: &MemberFacts| s.cluster.rolls && is_to_be_replaced(s, m) && !m.is_down();
    s.staying().find(|m| is_smaller(target, m) && !replaced(m)).map(|m| update(m, Part::Size, None))
}

/// Updates a member that is down and has an outdated spec before all others, because the old spec may be what broke it. The
/// same goes for a tmpfs that may be full, and for a requested restart, unless that would lose data in memory.
pub(crate) fn broken(s: &ClusterSituation) -> Option<ClusterDecision> {
    let target = s.cluster.recorded.target.as_ref()?;
    let broken = |m: &&MemberFacts| must_run(s, m) && m.is_down() && !waits_for_another(s, target, m);
    let restarts = |m: &MemberFacts| m.member.stays() && !m.member.memory;
    let why = |m: &MemberFacts| due(s, m).filter(|why| *why != Reason::RestartRequested || restarts(m));
    let outgrown = |m: &MemberFacts| {
        let grows = s.cluster.rolls && is_to_be_replaced(s, m) && needs_larger_tmpfs(m, &target.blueprint);
        (grows && s.has_quorum()).then_some(Reason::StorageChanged)
    };
    s.members.iter().filter(broken).find_map(|m| renew(m, why(m).or_else(|| outgrown(m))?))
}

/// Updates a voter that runs with an outdated spec and is the only one that does not serve. That spec may be what cuts it off
/// from the leader, and no other member can restart meanwhile. The restart goes through the guard.
pub(crate) fn cut_off(s: &ClusterSituation) -> Option<ClusterDecision> {
    // A member that knows the leader may be receiving a snapshot.
    let m =
        s.voters().find(|m| m.probe.status().is_some_and(|own| own.leader.is_none()) && is_stuck(s, m))?;
    let alone = s.has_quorum() && s.serving() + 1 == s.voters().count();
    let waits = s.padding > 0 || canary::awaited(s, m).is_some();
    let restarts = alone && !waits && m.member.stays() && !m.member.memory;
    renew(m, due(s, m).filter(|why| restarts && *why == Reason::SpecChanged)?)
}

/// Whether the member's restart has not begun, and is for Pod settings that have been edited since. Those settings may be what
/// blocks the restart, while its permit keeps the correction from the other members.
pub fn has_obsolete_permit(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let (Some(permit), Some(pod), Some(target)) = (&m.member.permit, m.pod.present(), followed(s)) else {
        return false;
    };
    let edited = permit.reason == Reason::SpecChanged && pod_drift(s, target, m) == Some(Reason::SpecChanged);
    // Without the permit, only the Pod's generation shows that it is still due.
    let waits = m.probe.serves() && !pod.deleting && predates_spec(m, pod);
    // A TLS pass ends when no permit is open, and other members wait for a canary's restart.
    let awaited =
        s.cluster.recorded.tls_pass.is_some() || s.staying().any(|o| canary::awaited(s, o).is_some());
    s.cluster.rolls && edited && waits && !awaited
}

/// Gives the survivor of a recovery the target, if its Pods fail with the spec that it has.
pub(crate) fn correct(s: &ClusterSituation, survivor: &MemberFacts) -> Option<ClusterDecision> {
    let target = followed(s).filter(|_| !downgrade::holds(s, survivor))?;
    let failed = matches!(survivor.pod, Presence::Absent) && survivor.failed_pods.pods > 0;
    (failed && pod_drift(s, target, survivor).is_some()).then(|| update(survivor, Part::Pod, None))
}

/// A Pod that has no IP after this long will not get one by itself.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether this member, which is down, must wait until the target has worked on another member. If another restart is
/// unfinished, the target may be why this member is down. A member that has not served since its own restart will not
/// recover by itself.
fn waits_for_another(s: &ClusterSituation, target: &Target, m: &MemberFacts) -> bool {
    // A member that is up with the new spec has proved all it can without a quorum. A member without its volume proves
    // nothing, and is replaced.
    let up = |other: &MemberFacts| {
        let done = |pod: &PodView| other.member.permit.as_ref().is_some_and(|p| pod.fulfils(p));
        other.pod.present().is_some_and(|pod| pod.started && pod.trouble.is_none() && done(pod))
    };
    // The guard grants no restart while this voter is down.
    let blocked = |pod: &PodView| !pod.deleting && s.is_voter(m) && is_stuck(s, m);
    let held = |other: &MemberFacts| {
        other.probe.serves() && (s.grows_first() || other.pod.present().is_some_and(blocked))
    };
    let restarting = |other: &MemberFacts| {
        s.is_restarting(other) && !up(other) && !held(other) && lost_volume(other).is_none()
    };
    let another = s.members.iter().any(|other| other.member.name != m.member.name && restarting(other));
    let restarted =
        m.member.permit.as_ref().is_some_and(|p| m.pod.present().is_none_or(|pod| pod.fulfils(p)));
    if restarted {
        return false;
    }
    let (has, wants) = (&m.member.blueprint, &target.blueprint);
    let unchecked = canary::awaited(s, m).is_some();
    if unchecked && has.version == wants.version && !settings_differ(s, has, wants) {
        return true;
    }
    let unproved = !is_proved(s, m, &target.blueprint);
    if cannot_start(s, m) {
        // A node or a webhook may come back, and then the member's current spec works again.
        let fails =
            |o: &MemberFacts| fails_by_spec(o) && is_up_to_date(o) && pod_drift(s, target, o).is_none();
        let trouble = m.pod.present().and_then(|pod| pod.trouble.as_ref());
        let may_come_back = matches!(trouble, None | Some(PodFailure::Unschedulable(_)));
        return unproved && may_come_back && s.members.iter().any(fails);
    }
    // Data in memory outlives a container, but not the replacement of its member.
    let loses_data = unproved && m.member.memory && s.is_voter(m);
    let unpadded = s.padding > 0 && m.member.blueprint.version < target.blueprint.version;
    another || loses_data || unpadded || unchecked || is_a_risk(s, m, &target.blueprint)
}

/// Whether the Pod fails in a way that any Pod with the same spec probably would.
fn fails_by_spec(m: &MemberFacts) -> bool {
    match m.pod.present().and_then(|pod| pod.trouble.as_ref()) {
        Some(PodFailure::ImagePull(_) | PodFailure::CannotStart(_)) => true,
        Some(PodFailure::CrashLooping(message)) => cause(message) == Cause::Configuration,
        _ => false,
    }
}

/// Whether a member that is down is needed for quorum, and no member has run with the spec `next`. A new Pod might not
/// start, while the current Pod may recover by itself.
fn is_a_risk(s: &ClusterSituation, m: &MemberFacts, next: &Blueprint) -> bool {
    s.is_voter(m) && !s.has_quorum() && !is_proved(s, m, next)
}

/// Whether this member's Pod may be replaced without the guard while the member is down. A member that is needed and has
/// served in this Pod will probably serve again, so it keeps the Pod.
pub fn restarts_while_down(s: &ClusterSituation, name: &MemberName) -> bool {
    let served = |m: &MemberFacts| {
        let here = |up: &LastUp| up.served && m.pod.present().is_some_and(|pod| pod.uid == up.pod_uid);
        m.last_up.as_ref().is_some_and(here)
    };
    let member = s.member(name);
    member.is_some_and(|m| cannot_start(s, m) || !served(m) || !is_a_risk(s, m, &m.member.blueprint))
}

/// Whether the member cannot start with its current Pod.
fn cannot_start(s: &ClusterSituation, m: &MemberFacts) -> bool {
    match &m.pod {
        Presence::Unknown => false,
        // The API server refuses the Pod, or the node rejects one Pod after another.
        Presence::Absent => m.refused.is_some() || m.failed_pods.pods > 1,
        Presence::Present(pod) => match &pod.trouble {
            Some(PodFailure::CrashLooping(_) | PodFailure::OutOfMemory) => crashes(m, pod) >= MANY_RESTARTS,
            Some(
                PodFailure::Unschedulable(_)
                | PodFailure::ImagePull(_)
                | PodFailure::CannotStart(_)
                | PodFailure::Restore(_),
            ) => true,
            // The node cannot attach the volume, or cannot set up the network.
            None => pod.ip.is_none() && s.now.since(pod.created) >= START_TIMEOUT,
        },
    }
}

/// Restarts the member with the new spec. None while it has no running Pod of ours. A member in memory would lose its data,
/// so it is replaced instead: its successor becomes a voter before it leaves.
pub(crate) fn renew(m: &MemberFacts, reason: Reason) -> Option<ClusterDecision> {
    let pod = m.pod.present().filter(|p| p.ours && !p.deleting)?;
    if m.member.memory {
        return Some(delete(m, reason));
    }
    let part = if reason == Reason::RestartRequested { Part::Restart } else { Part::Pod };
    Some(update(m, part, Some(permit(m, reason, Some(pod.uid.clone())))))
}

/// The next restart, once all members serve. Followers first and the leader last, because each restart of a leader costs an
/// election.
pub(crate) fn roll(s: &ClusterSituation) -> Option<ClusterDecision> {
    if s.restarting().is_some() {
        return Some(ClusterDecision::Wait(Wait::RollingUpdate));
    }
    let follows = s.cluster.rolls && followed(s).is_some();
    let grows = |m: &MemberFacts| (follows && wants_restart(s, m)).then_some(Reason::VolumeGrows);
    // A restore in place is about to replace these members, and its request alone may have changed the target's quota.
    // The request counts before it is recorded, as when it waits for a cancelled restore to end.
    let request = s.cluster.in_place.as_deref().filter(|request| !request.from_member);
    let restores = s.staged.is_some() || request.is_some_and(|r| r.replaces == s.cluster.recorded.cluster_id);
    let due = |m: &MemberFacts| due(s, m).filter(|why| !(restores && *why == Reason::SpecChanged));
    let all = s.staying().filter_map(|m| Some((m, due(m).or_else(|| grows(m))?)));
    let leader = s.leader();
    let (next, why) = all.min_by_key(|(m, _)| {
        (m.member.recorded.member_id == leader, m.member.created, m.member.name.clone())
    })?;
    if canary::awaited(s, next).is_some() {
        return Some(ClusterDecision::Wait(Wait::RollingUpdate));
    }
    renew(next, why)
}

/// The members for which [`differs`] holds.
pub(crate) fn outdated<'a>(s: &'a ClusterSituation, target: &Target) -> Vec<&'a MemberFacts> {
    s.staying().filter(|m| differs(s, target, m)).collect()
}

/// Whether this member needs a new Pod or a larger volume to match the target.
pub(crate) fn differs(s: &ClusterSituation, target: &Target, m: &MemberFacts) -> bool {
    pod_drift(s, target, m).is_some() || is_smaller(target, m)
}
