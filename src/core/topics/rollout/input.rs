//! Reduces the cluster to what the [policy](super::policy) sees.

use super::{
    drift,
    holds::{self, Hold, Update, Urgency},
    metadata, needed, pod_budget,
    policy::{self, Decision, Member, Pause, Phase, Revision, Rollout, Service, State, Symptom},
    rollback, volume_expansion,
};
use crate::{
    disk,
    etcd::Alarm,
    evidence::volume_drift::{is_to_be_replaced, needs_larger_tmpfs},
    health::{self, Direction, Unhealthy},
    reason::Reason,
    record::Awaits,
    running::{STUCK, has_come_back, has_outdated_pod, is_needed_for_quorum, is_out, is_up, must_run},
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Permit},
    state::MemberState,
};

/// One member as the policy sees it, and what its update would be.
pub(super) struct Entry<'a> {
    pub seen: Member,
    pub update: Update<'a>,
    /// Whether the member differs from what it is to have.
    pub is_outdated: bool,
    pub hold: Option<Hold>,
}

/// The input of the policy.
pub(super) struct Input<'a> {
    s: &'a ClusterSituation,
    phase: Phase,
    pub entries: Vec<Entry<'a>>,
}

impl<'a> Input<'a> {
    /// None if no member differs from what it is to have, and none can go back.
    pub(super) fn of(s: &'a ClusterSituation) -> Option<Self> {
        let wanted = s.revision()?;
        if s.cluster.recorded.last_good.is_none() && s.members.iter().all(|m| reason(s, m).is_none()) {
            return None;
        }
        let mut members: Vec<&MemberFacts> = s.members.iter().filter(|m| must_run(s, m)).collect();
        members.sort_by_key(|m| place(s, &wanted, m));
        let entries: Vec<Entry<'a>> = members.into_iter().map(|m| entry(s, &wanted, m)).collect();
        Some(Self { s, phase: phase(s, &entries), entries })
    }

    /// The policy's decision, if it passes over the members for which `held` holds.
    pub(super) fn decide(&self, held: impl Fn(&Entry<'a>) -> bool) -> Decision {
        let (s, phase) = (self.s, self.phase);
        let members: Vec<Member> = self.entries.iter().map(|e| Member { held: held(e), ..e.seen }).collect();
        let is_only_metadata = phase == Phase::FirstAttempt && !health::is_on_trial(s);
        let retry = s.cluster.recorded.last_good.as_ref().and_then(|good| good.retry);
        // The member that got the request may have left since.
        let is_requested = phase == Phase::Retry
            && (retry.is_some_and(|retry| retry.awaits.is_none())
                || s.staying().any(|m| drift::is_restart_requested(s, m)));
        policy::decide(Rollout {
            members: &members,
            phase,
            service: service(s),
            has_spare: s.has_spare_voter(),
            may_restart: !s.is_outside_window() && !is_only_metadata,
            backoff_is_over: retry.is_some_and(|retry| retry.after <= s.now),
            may_retry: retry.is_some_and(|retry| retry.awaits == Some(Awaits::Nothing)) || is_requested,
            has_broken_link: !s.cluster.recorded.broken_links.is_empty(),
        })
    }
}

/// The order of the members. Those that are down go first. After a failure they take turns, so the one that has had its revision for
/// longest is next. The leader goes last, because each restart of a leader costs an election.
///
/// If only the version was edited again, the member that was trying the new Pod settings goes on, so that no second one gets them.
fn place(s: &ClusterSituation, wanted: &Blueprint, m: &MemberFacts) -> impl Ord + use<> {
    let is_trying = m.member.blueprint.pod == wanted.pod && revision(s, wanted, m) == Revision::Abandoned;
    let has_failed = s.cluster.recorded.last_good.as_ref().is_some_and(|good| good.retry.is_some());
    let turn = m.no_progress_since.map(|since| (m.starts.revised.filter(|_| has_failed), since));
    (turn.is_none(), !(is_trying && turn.is_some()), turn, s.is_leader(m), m.member.created)
}

fn service(s: &ClusterSituation) -> Service {
    if !s.has_quorum() {
        Service::NoQuorum
    } else if health::is_unreachable(s) {
        Service::Unreachable
    } else if s.has_alarm(Alarm::NoSpace) {
        Service::ReadsOnly
    } else {
        Service::Writes
    }
}

fn phase(s: &ClusterSituation, entries: &[Entry<'_>]) -> Phase {
    let Some(good) = s.cluster.recorded.last_good.as_deref() else { return Phase::NoWayBack };
    let mut members = entries.iter().map(|e| e.update.member);
    // New labels and annotations restart nothing, so their trial begins when admission stops a Pod that has them.
    let fails_with_metadata = |m: &MemberFacts| {
        counts_as_failed(s, m) && metadata::may_be_cause(m) && health::has_new_metadata(s, m)
    };
    match &good.rollback {
        Some(_) if s.rollback().is_none() || rollback::is_the_spec(s, good) => Phase::Superseded,
        Some(rollback) => Phase::Paused(Pause {
            by: members.position(|m| m.member.name == rollback.member && m.member.stays()),
            has_other_metadata: metadata::can_swap(s),
            clears_metadata: metadata::is_blamed(s) && metadata::is_cleared(s, good),
            restores: s.staged.is_some()
                || s.cluster
                    .recorded
                    .restore_request
                    .as_ref()
                    .is_some_and(|request| request.expired.is_none()),
        }),
        None if metadata::is_retried(s, good) => Phase::Retry,
        None if !health::is_on_trial(s) && !members.any(fails_with_metadata) => Phase::Proved,
        None if good.retry.is_some() => Phase::Retry,
        None => Phase::FirstAttempt,
    }
}

fn entry<'a>(s: &'a ClusterSituation, wanted: &Blueprint, m: &'a MemberFacts) -> Entry<'a> {
    let (state, due) = (state(s, m), reason(s, m));
    let (revision, is_paused) = (revision(s, wanted, m), s.cluster.recorded.pause().is_some());
    let has_wanted = revision == if is_paused { Revision::LastGood } else { Revision::Target };
    let full = !is_out_of_service(s, m) && may_end_nospace(s, m);
    let urgency = match state {
        State::Permitted { .. } | State::Refused | State::CameBack => Urgency::Permitted,
        // It has kept its Pod, which may have the revision that it gets now. A new Pod would only end the kubelet's backoff.
        _ if m.awaits_restart() && m.keeps_its_pod() && !m.crashes() => Urgency::Permitted,
        State::Down(_) | State::Failed(_) | State::Lost => Urgency::Down,
        _ if full => Urgency::NoSpace,
        State::Healthy | State::Starting | State::Impaired(_) | State::Unknown => Urgency::Routine,
    };
    let drift = drift::pod_drift(s, wanted, m);
    let leaves_failure = counts_as_failed(s, m) && !has_wanted;
    let reason = if leaves_failure { drift } else { due.or(drift) }.unwrap_or(Reason::SpecChanged);
    let whole = Update { member: m, reason, urgency, only: None };
    let needed = holds::outside_window(s, &whole).and(due).and_then(|_| needed::restart(s, m));
    let update = needed.map_or(whole, |(reason, part)| Update { reason, only: Some(part), ..whole });
    let needs_certificates = || drift::certificates_differ(s, &m.member.blueprint.tls, &wanted.tls);
    let seen = Member {
        revision,
        state,
        // A voter in memory is replaced instead of restarted, so its successor is the one to try the target.
        joining: !s.is_voter(m) && !m.member.memory,
        stale: due.is_some() && (has_wanted || is_paused || update.only.is_some() || needs_certificates()),
        keeps_revision: update.only.is_some(),
        full,
        restarted: s.is_voter(m) && is_restarted(s, m),
        crashed: health::has_crashed(s, m),
        unconfirmed: m.is_unconfirmed(),
        withdrawn: has_outdated_pod(m),
        held: false,
    };
    Entry { seen, update, is_outdated: due.is_some(), hold: holds::first(s, &update) }
}

/// Whether the member's Pod may have another revision than its spec.
fn awaits_revision(m: &MemberFacts) -> bool {
    has_outdated_pod(m)
        || (m.awaits_restart() && m.member.permit.as_ref().is_some_and(Permit::changes_revision))
}

/// Whether the member's permit was withdrawn, and its spec still has a revision that is paused.
fn is_withdrawn(s: &ClusterSituation, m: &MemberFacts) -> bool {
    has_outdated_pod(m)
        && s.cluster.recorded.pause().is_some_and(|(good, _)| good.differs_reversibly(&m.member.blueprint))
}

/// Whether no quorum counts on the member, or a restart or a rejected certificate has left it unable to serve. In the second
/// case it may know the leader, so the guard judges its next restart.
fn is_out_of_service(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_rejected = s.cluster.recorded.rejected.iter().any(|rejected| rejected.member == m.member.name);
    let is_suspect = (m.member.permit.is_some() || is_rejected) && !m.awaits_restart();
    let has_not_run = m.probe.status().is_none() && m.pod.present().is_some_and(|pod| !pod.has_run());
    is_out(m)
        || (m.member.permit.is_some() && has_not_run)
        || (is_suspect && !m.member.memory && m.is_stalled())
}

fn state(s: &ClusterSituation, m: &MemberFacts) -> State {
    let has_failed = counts_as_failed(s, m);
    // A member that keeps its Pod for the quorum does not try its revision, so it must not take the others' turn.
    let is_kept = m.awaits_restart() && is_up(m) && is_needed_for_quorum(s, m);
    if is_out_of_service(s, m) && !is_kept {
        return match m.state {
            MemberState::Lost => State::Lost,
            _ if has_failed => State::Failed(symptom(m)),
            _ => State::Down(symptom(m)),
        };
    }
    let is_permitted = m.awaits_restart() || is_withdrawn(s, m);
    match m.pod.present() {
        Some(pod) if pod.deleting => State::Unknown,
        _ if has_come_back(s, m) => State::CameBack,
        _ if is_permitted && has_failed => State::Refused,
        _ if is_permitted => State::Permitted { changes_revision: awaits_revision(m) || !is_up(m) },
        _ if has_failed && !m.probe.serves() => State::Failed(symptom(m)),
        _ if has_failed && m.member.permit.is_none() => State::Impaired(symptom(m)),
        _ if m.member.permit.is_none() && unhealthy(s, m).is_none() => State::Healthy,
        _ if is_up(m) && !awaits_revision(m) => State::Starting,
        _ => State::Unknown,
    }
}

fn symptom(m: &MemberFacts) -> Symptom {
    if metadata::may_be_cause(m) {
        Symptom::Admission
    } else if m.crashes() {
        Symptom::Crashes
    } else if m.is_kept_out() {
        Symptom::KeptOut
    } else if is_up(m) && !awaits_revision(m) {
        Symptom::Runs
    } else {
        Symptom::Pending
    }
}

/// Why the member is not healthy. A broken link counts against the end that has failed or has an abandoned revision, if only one does.
/// If both do, it does not count against one that is leaving, because that member gets no new Pod.
pub(super) fn unhealthy<'a>(s: &'a ClusterSituation, m: &'a MemberFacts) -> Option<Unhealthy<'a>> {
    let is_suspect = |end: &MemberFacts| {
        end.has_failed() || (health::has_new_settings(s, end) && !health::has_target(s, end))
    };
    let is_of_other = |link: &Direction<'_>| {
        [link.from, link.to].iter().any(|end| end.member.name != m.member.name && is_suspect(end))
    };
    health::unhealthy_without(s, m, |link| !(is_suspect(m) && m.member.stays()) && is_of_other(link))
}

/// Whether the member has failed with its present spec. Without a quorum, one that is leaving is needed, and a new one cannot
/// start with any spec.
fn counts_as_failed(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let counts = if s.has_quorum() { m.member.stays() } else { m.member.had_data() };
    m.has_failed() && counts
}

/// A member that was down before its restart counts until its Pod shows trouble. New settings must last, for a minute at most.
fn is_restarted(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let is_expected = m.state < MemberState::BackOff || m.member.worked_before_restart();
    (m.member.permit.is_some() && is_expected && m.state != MemberState::Lost)
        || (health::is_on_trial(s) && health::is_young(s, m, s.cluster.min_ready.min(STUCK)))
}

/// Whether the operator restarts members for the target.
fn rolls(s: &ClusterSituation) -> bool {
    s.cluster.is_rolling_update && s.followed().is_some()
}

fn revision(s: &ClusterSituation, wanted: &Blueprint, m: &MemberFacts) -> Revision {
    let (has, recorded) = (&m.member.blueprint, &s.cluster.recorded);
    let follows = rolls(s);
    let differs = (wanted.differs_reversibly(has) && drift::pod_drift(s, wanted, m).is_some())
        || metadata::needs_new_pod(s, wanted, m);
    let is_good = recorded.last_good.as_ref().is_some_and(|good| !good.blueprint.differs_reversibly(has));
    match recorded.pause() {
        _ if follows && has_outdated_pod(m) => Revision::Abandoned,
        Some(_) if !differs => Revision::LastGood,
        Some(_) if s.target().is_some_and(|target| target.pod == has.pod) => Revision::Target,
        None if !follows || !differs => Revision::Target,
        None if is_good => Revision::LastGood,
        _ => Revision::Abandoned,
    }
}

/// Why the member needs a new Pod.
fn reason(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    if m.pod.present().is_none() || (m.awaits_restart() && !is_out_of_service(s, m)) {
        return drift::to_update(s, m).filter(|_| s.cluster.is_rolling_update);
    }
    let may_renew = rolls(s) && !m.awaits_restart();
    let grows = may_renew && (volume_expansion::wants_restart(s, m) || pod_budget::wants_restart(s, m));
    let for_metadata = may_renew && metadata::may_hold_up(s, m);
    let due = drift::due(s, m).or(grows.then_some(Reason::VolumeGrows));
    let only_restarts = |why: &Reason| {
        matches!(why, Reason::RestartRequested | Reason::ClientRemoved | Reason::PermissionRevoked)
    };
    let due = due.filter(|why| !only_restarts(why) || can_restart(m) || !is_out_of_service(s, m));
    let due = due.or(for_metadata.then_some(Reason::SpecChanged));
    if is_out_of_service(s, m) { due.or_else(|| has_outgrown_tmpfs(s, m)) } else { due }
}

/// A requested restart would lose data in memory, so it waits until the member can be replaced.
pub(super) fn can_restart(m: &MemberFacts) -> bool {
    m.member.stays() && !m.member.memory
}

/// Whether the alarm may last unless this member restarts. It need not while a defragmentation of the others can end it.
fn may_end_nospace(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let needs_it = m.probe.status().is_some_and(|status| status.db_size_in_use > disk::room(m.quota()))
        || s.to_defragment.first() == Some(&m.member.name)
        || pod_budget::awaits_higher_quota(s, m);
    s.has_alarm(Alarm::NoSpace) && !m.member.memory && needs_it
}

/// A full tmpfs may be why the member is down, and a replacement with a successor would need all members to serve.
fn has_outgrown_tmpfs(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let grows = s.cluster.is_rolling_update && is_to_be_replaced(s, m) && needs_larger_tmpfs(m, s.target()?);
    grows.then_some(Reason::StorageChanged)
}
