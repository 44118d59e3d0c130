//! Recovery from permanent quorum loss, from one member that the user names: the survivor.
//!
//! The survivor starts with `--force-new-cluster`, which makes it the only member of a cluster with the same ID. Writes
//! that it had not committed are lost, even if other members have them. So only a user can request a recovery, and each
//! request acts at most once. Before the flag is set, every other member is fenced: its Pod is gone, no new Pod is created,
//! its EtcdMember is being deleted, and its PVC is marked as left behind. Two halves with one cluster ID could not be told
//! apart afterwards. The other volumes stay until all wanted voters serve, because until then the survivor's may be the only
//! copy.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, MemberAction, MemberDecision, Wait, delete, kill_pod, wait},
    etcd::Probe,
    former::{AdoptionBlocker, FormerMember},
    ids::MemberName,
    login::Login,
    lost::fatal_exit,
    patches::FORCES_NEW_CLUSTER,
    reason::Reason,
    record::{ClusterRecord, Phase, Recovery, RefusedRequest, Request},
    running::known,
    situation::{ClusterSituation, MemberFacts, MemberSituation, ObservedList, RecoveryRole, RemovalCheck},
    time::{Time, timeouts},
    topics::{
        membership::{
            join::{self, instruction},
            pause::resume,
            removal_check::departure,
        },
        recovery::{
            expiry::{self, Progress},
            fencing,
        },
        resources::storage::volume,
        rollout::plan,
    },
    view::{NotRaised, PodView, Presence},
    volume::{is_foreign, is_volume_doomed},
};

/// Maximum length of a request: a member's name and a few words. It is kept in the status.
pub const LONGEST_REQUEST: usize = 200;

/// How long the other members may take to stop before the request counts as blocked.
fn termination(s: &ClusterSituation) -> Duration {
    2 * timeouts::write(s.slow_writes)
}

/// Word in a request that allows a recovery although another member may have more data.
const FORCE: &str = "force";

/// Word in a request that allows a recovery although the revision cannot be raised. [`FORCE`] does not imply it, because every
/// survivor that has restarted needs that word.
pub const ALLOW_OLD_REVISION: &str = "allow-old-revision";

/// Whether this word follows the member's name in the request.
fn has_word(request: &str, word: &str) -> bool {
    request.split_whitespace().skip(1).any(|has| has == word)
}

/// Whether this request accepts a recovery that does not raise the revision.
pub fn allows_old_revision(request: &str) -> bool {
    has_word(request, ALLOW_OLD_REVISION)
}

/// The recovery that is under way.
pub fn active(s: &ClusterSituation) -> Option<&Recovery> {
    s.cluster.recorded.recovery.as_ref().filter(|r| r.is_under_way())
}

fn others<'a>(s: &'a ClusterSituation, r: &Recovery) -> impl Iterator<Item = &'a MemberFacts> {
    let survivor = r.survivor.clone();
    s.members.iter().filter(move |m| m.member.name != survivor)
}

/// Whether this member's PVC would be adopted beside the survivor's if the cluster's status were lost.
fn lacks_mark(m: &MemberFacts) -> bool {
    m.pvc
        .present()
        .is_some_and(|pvc| !pvc.left_behind && !pvc.deleting && !is_foreign(pvc, &m.member.recorded))
}

/// The message about the kept PVCs that have data. None if there are none.
pub(crate) fn kept_message(s: &ClusterSituation) -> Option<String> {
    let has_data = |m: &MemberFacts| {
        m.member.had_data() && m.pvc.present().is_some_and(|pvc| !pvc.deleting) && !is_lost(m)
    };
    let kept = |m: &&MemberFacts| s.is_kept(&m.member.name) && has_data(m);
    let names: Vec<String> =
        s.members.iter().filter(kept).map(|m| format!("data-{}", m.member.name)).collect();
    let names = (!names.is_empty()).then(|| names.join(" "))?;
    Some(match s.cluster.recorded.recovery {
        None => format!("PVCs from before the restore are kept until all wanted voters serve: {names}"),
        Some(_) => format!(
            "PVCs from before the recovery are kept until all wanted voters serve: {names}. Until then they are the only other copies of the data"
        ),
    })
}

/// This member's role during a recovery, or after a recovery has left it behind. None if the member is not affected.
pub fn role(s: &ClusterSituation, name: &MemberName) -> Option<RecoveryRole> {
    let Some(r) = active(s) else {
        let fenced = s.is_left_behind(name) && departure(s, name) != RemovalCheck::Go;
        return fenced.then_some(RecoveryRole::Fenced);
    };
    if r.survivor != *name {
        // The mark is removed again from the PVC of a member that the record does not name.
        let given_up = r.phase == Phase::Rewriting && r.others.contains(name);
        let marks = given_up && s.member(name).is_some_and(lacks_mark);
        return Some(if marks { RecoveryRole::MarksPvc } else { RecoveryRole::Fenced });
    }
    let pod = s.member(&r.survivor).and_then(|m| m.pod.present());
    // If the old revision is allowed, the next Pod has no agent. Otherwise it tries again, perhaps with a corrected image.
    let gives_way = |pod: &PodView| allows_old_revision(&r.request) || pod.ended || is_slow(s, pod.created);
    if r.revision_not_raised.is_some() && pod.is_some_and(|pod| is_blocked(pod) && gives_way(pod)) {
        return Some(RecoveryRole::Fenced);
    }
    let begun = pod.is_some_and(|pod| pod.is_recovery);
    let is_given_up =
        |m: &MemberFacts| !m.member.stays() && r.others.contains(&m.member.name) && !lacks_mark(m);
    let fenced = others(s, r).all(is_given_up) && fencing::holds(s, others(s, r));
    match r.phase {
        Phase::Rewriting if begun || fenced => Some(RecoveryRole::ForcesNewCluster),
        // An earlier recovery may have made this member a cluster of its own, which would serve beside the real one.
        Phase::Rewriting => Some(RecoveryRole::Fenced),
        _ => s.is_left_behind(name).then_some(RecoveryRole::Fenced),
    }
}

fn is_blocked(pod: &PodView) -> bool {
    matches!(pod.revision_not_raised, Some(NotRaised::Blocked(_)))
}

fn is_slow(s: &ClusterSituation, since: Time) -> bool {
    s.now.since(since) >= timeouts::HELPER_SLOW
}

/// Why the revision is not raised. Watchers would miss writes without that step, so the recovery waits for the cause to end.
/// If the old revision is allowed, the recovery waits only for a while, and then goes on without the step.
fn revision_not_raised(s: &ClusterSituation, r: &Recovery) -> Option<String> {
    let (recorded, may_skip) = (r.revision_not_raised.clone(), allows_old_revision(&r.request));
    let Some(m) = s.member(&r.survivor) else { return recorded };
    let counts = |since| !may_skip || is_slow(s, since);
    let cause = match m.pod.present() {
        None => m.refused.clone().filter(|_| counts(r.begun)),
        Some(pod) if !pod.ours || pod.deleting || !pod.is_recovery => None,
        Some(pod) => match &pod.revision_not_raised {
            // Only the agent can repair a WAL, so the next Pod has the agent again.
            Some(NotRaised::Skipped(_)) if pod.ended && !pod.has_rewritten => return None,
            Some(NotRaised::Skipped(why)) => pod.has_rewritten.then(|| why.clone()),
            Some(NotRaised::Blocked(why)) => (pod.ended || counts(pod.created)).then(|| why.clone()),
            None if pod.has_rewritten => return None,
            None => None,
        },
    };
    // The next Pod has no agent, so its cause would hide the first one.
    if may_skip { recorded.or(cause) } else { cause.or(recorded) }
}

/// The cluster's part of a recovery: the other EtcdMembers are deleted before the flag is set.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let r = active(s)?;
    let staying = others(s, r).find(|m| m.member.stays());
    Some(match staying {
        Some(m) if r.phase == Phase::Rewriting => delete(m, Reason::Recovering),
        // A survivor that was made dormant by hand, or has a spec that etcd cannot start with, would never come back.
        _ => resume(s)
            .or_else(|| match r.phase {
                Phase::Returning => plan::urgent(s),
                _ => plan::for_survivor(s, s.member(&r.survivor)?),
            })
            .unwrap_or(ClusterDecision::Wait(Wait::Other(Reason::Recovering))),
    })
}

/// What a member does while its cluster is being recovered.
pub(crate) fn member(s: &MemberSituation) -> Option<MemberDecision> {
    let role = s.recovery?;
    // An adopted PVC that is marked before it is recorded counts as foreign, even if the cluster needs it after all.
    let record_volume = || volume(s).err().filter(|next| matches!(next, MemberDecision::Record(_)));
    join::record_answer(s).or_else(record_volume).or_else(|| Some(act_in_role(s, role)))
}

fn act_in_role(s: &MemberSituation, role: RecoveryRole) -> MemberDecision {
    let until = s.facts.failed_pods.until;
    let backs_off = s.now < until;
    let backoff = MemberDecision::Wait { reason: Reason::PodEnded, again: until.since(s.now) };
    match &s.facts.pod {
        Presence::Unknown => wait(Reason::NotKnownYet),
        Presence::Present(pod) if !pod.ours => wait(Reason::ForeignObject),
        Presence::Present(pod) if pod.deleting => wait(Reason::PodTerminating),
        // A Pod that has ended stays until the cluster's status has recorded its success, or what blocks it.
        Presence::Present(pod)
            if role == RecoveryRole::ForcesNewCluster
                && pod.is_recovery
                && (!pod.ended || pod.has_rewritten || is_blocked(pod)) =>
        {
            wait(Reason::Recovering)
        }
        // A Pod that has failed stays during the backoff, so that the status and its log show why.
        Presence::Present(pod) if role == RecoveryRole::ForcesNewCluster && pod.is_recovery && backs_off => {
            backoff
        }
        Presence::Present(pod) => MemberDecision::Act(kill_pod(pod, Reason::Recovering)),
        Presence::Absent if role == RecoveryRole::Fenced => wait(Reason::Recovering),
        // Not left to the repair of metadata, which backs off, and fails as a whole if a user's label is refused.
        Presence::Absent if role == RecoveryRole::MarksPvc => match s.facts.pvc.present() {
            Some(pvc) => MemberDecision::Act(MemberAction::LeavePvcBehind { pvc_uid: pvc.uid.clone() }),
            None => wait(Reason::Recovering),
        },
        Presence::Absent if backs_off => backoff,
        Presence::Absent => match (volume(s), instruction(&s.facts.member, true)) {
            (Ok(Some(pvc)), Some(instruction)) => {
                MemberDecision::Act(MemberAction::CreateRecoveryPod { instruction, pvc_uid: pvc.uid.clone() })
            }
            (Ok(_), _) => wait(Reason::MemoryLost),
            (Err(decision), _) => decision,
        },
    }
}

/// The next record of the request. None once it is refused, or past the phase in which it can be cancelled.
pub(crate) fn request(s: &ClusterSituation) -> Option<Request> {
    let (old, request) = (&s.cluster.recorded, s.cluster.recover_from.as_ref()?);
    let begun = old.recovery.as_ref().filter(|r| r.request == *request);
    let is_refused = old.refused_recovery.as_ref().is_some_and(|refused| refused.request == *request);
    if is_refused || begun.is_some_and(|r| r.phase != Phase::Fencing) {
        return None;
    }
    let progress = || match begun {
        Some(r) if s.now.since(r.begun) >= termination(s) => Progress::Blocked(message(s, r)),
        None if matches!(admit(s, request), RecoveryCheck::NotYet) => {
            Progress::Blocked("the operator cannot tell whether the members have a quorum".to_owned())
        }
        Some(_) | None => Progress::Advanced,
    };
    let made = s.cluster.recover_from_made.filter(|_| begun.is_none());
    Some(expiry::record(s, old.recovery_request.as_ref(), request, made, progress))
}

/// The recovery and the refused request that the next status records.
pub(crate) fn records(s: &ClusterSituation) -> (Option<Recovery>, Option<RefusedRequest>) {
    let old = &s.cluster.recorded;
    let Some(request) = s.cluster.recover_from.as_ref() else {
        return (old.recovery.clone().map(|r| advance(s, cancelled(s, r))), None);
    };
    let refuse = |why| {
        let recovery = old.recovery.clone().map(|r| advance(s, cancelled(s, r)));
        (recovery, Some(RefusedRequest { request: request.clone(), why }))
    };
    if let Some(why) = self::request(s).and_then(|request| request.expired) {
        return refuse(format!(
            "recover-from has expired, and no data was changed. To retry, run `kubectl etcd recover {}`, or change the annotation, such as to '<member> again'. The request expired because {why}",
            s.cluster.name
        ));
    }
    let refused = old.refused_recovery.clone().filter(|refused| refused.request == *request);
    let used_up = old.recovery.as_ref().is_some_and(|r| r.request == *request);
    if used_up || refused.is_some() {
        return (old.recovery.clone().map(|r| advance(s, r)), refused);
    }
    match admit(s, request) {
        RecoveryCheck::Accepted(recovery) => (Some(recovery), None),
        RecoveryCheck::Refused(why) => refuse(why),
        RecoveryCheck::NotYet => (old.recovery.clone().map(|r| advance(s, r)), None),
    }
}

/// The request was withdrawn. Once the flag may have been set, the recovery cannot be cancelled.
fn cancelled(s: &ClusterSituation, mut r: Recovery) -> Recovery {
    if r.phase == Phase::Fencing {
        r.phase = Phase::Cancelled;
        r.ended = Some(s.now);
    }
    r
}

fn advance(s: &ClusterSituation, mut r: Recovery) -> Recovery {
    // This operator's clock may be behind that of the process that accepted the request.
    r.begun = r.begun.min(s.now);
    if r.phase == Phase::Rewriting {
        // A member may have been adopted since the request. Only the record keeps it from starting after the recovery.
        let late = others(s, &r).filter(|m| !m.member.stays() && !r.others.contains(&m.member.name));
        let late: Vec<MemberName> = late.map(|m| m.member.name.clone()).collect();
        r.others.extend(late);
    }
    match r.phase {
        // Quorum came back before any member was removed.
        Phase::Fencing if has_quorum_again(s, &r) => return cancelled(s, r),
        Phase::Fencing if fencing::holds(s, others(s, &r)) => r.phase = Phase::Rewriting,
        Phase::Rewriting => {
            r.revision_not_raised = revision_not_raised(s, &r);
            let pod = s.member(&r.survivor).and_then(|m| m.pod.present());
            r.has_damaged_wal |= pod.is_some_and(|pod| pod.ours && pod.has_damaged_wal);
            if pod.is_some_and(|pod| pod.ours && pod.has_rewritten) {
                r.phase = Phase::Returning;
            }
        }
        Phase::Returning if serves_alone(s, &r) && !may_force_again(s, &r) => {
            r.phase = Phase::Recovered;
            r.ended = Some(s.now);
        }
        Phase::Fencing | Phase::Returning | Phase::Recovered | Phase::Cancelled => {}
    }
    r
}

/// Whether the quorum has returned since the request. The survivor's Pod, and one that the fence stops, may still be Ready from before
/// the loss. They stop saying that they have no leader as soon as they miss a probe.
fn has_quorum_again(s: &ClusterSituation, r: &Recovery) -> bool {
    let runs = |m: &&MemberFacts| m.pod.present().is_some_and(|pod| !pod.deleting);
    s.serving() > 0
        || s.is_quorum(is_ready)
        || others(s, r).filter(runs).any(|m| is_ready(m) && !has_no_leader(m))
}

/// Whether another recovery Pod may still appear. Its etcd would drop a member that has joined.
fn may_force_again(s: &ClusterSituation, r: &Recovery) -> bool {
    fencing::is_in_doubt(s) || s.member(&r.survivor).is_some_and(|m| m.role.is_some())
}

/// Whether the survivor serves and etcd lists no other member.
fn serves_alone(s: &ClusterSituation, r: &Recovery) -> bool {
    let ObservedList::Known { list, .. } = &s.list else { return false };
    let alone = |m: &MemberFacts| list.members.iter().all(|l| l.is_at(&m.member.peer_url));
    list.members.len() == 1 && s.member(&r.survivor).is_some_and(|m| m.probe.serves() && alone(m))
}

/// The answer to a recover-from request.
enum RecoveryCheck {
    Accepted(Recovery),
    /// Final, with the reason.
    Refused(String),
    /// A member has not been probed yet.
    NotYet,
}

fn admit(s: &ClusterSituation, request: &str) -> RecoveryCheck {
    let name = request.split_whitespace().next().unwrap_or_default();
    let refuse = RecoveryCheck::Refused;
    if name.is_empty() || request.len() > LONGEST_REQUEST {
        return refuse(format!(
            "recover-from must begin with the name of an EtcdMember and have at most {LONGEST_REQUEST} characters"
        ));
    }
    if !s.is_formed() {
        return refuse("recover-from: the cluster has not formed, so there is nothing to recover".into());
    }
    if s.cluster.recorded.in_place.as_ref().is_some_and(|r| r.stage.stops_members()) {
        return refuse(
            "recover-from: the members are stopped for restoreInPlace. Remove the annotation".into(),
        );
    }
    let voters: Vec<&MemberFacts> = s.voters().collect();
    let Some(m) = s.members.iter().find(|m| m.member.name.as_str() == name) else {
        let all: Vec<&str> = voters.iter().map(|m| m.member.name.as_str()).collect();
        return refuse(format!(
            "recover-from: there is no member {name}. Name one of the voters: {}",
            all.join(" ")
        ));
    };
    // An adopted or resumed member is about to start.
    if m.member.dormant && s.cluster.replicas > 0 {
        return RecoveryCheck::NotYet;
    }
    // Count listed members, not known voters: a promotion may have been the last thing that the quorum committed. An adopted
    // volume may know of members that nothing else records.
    let alone =
        s.members.iter().filter(|m| s.is_listed(m)).count() < 2 && !m.member.adopted && !is_unreadable(m);
    let only_member = || format!("{name} is the only member, so recovery cannot help. Check its Pod's logs");
    if let Some(why) = unfit(s, m).or_else(|| alone.then(only_member)) {
        return refuse(format!("recover-from: {why}"));
    }
    if s.serving() > 0 {
        return refuse(
            "recover-from: the voters hold a quorum, so there is nothing to recover. If quorum is lost later, retry with recover-from='<member> again'".into(),
        );
    }
    // Not even with force. After a quorum loss no Pod stays Ready for more than half a minute, or a minute if its node is
    // gone. A member that answers and has no quorum will soon be unready.
    if let Some(m) = sees_quorum(s) {
        let name = &m.member.name;
        if !matches!(m.probe, Probe::Silent { .. }) {
            return RecoveryCheck::NotYet;
        }
        return refuse(format!(
            "recover-from: Pod {name} is Ready, so the cluster probably still has a quorum that the operator cannot reach. Check NetworkPolicies and the Pod network of the operator's node. If the node of {name} is down, wait a minute, then retry with recover-from='<member> again'"
        ));
    }
    // With authentication on, the operator cannot probe a member, because a login needs a quorum. The Pod's readiness has to
    // do.
    let closed = matches!(s.login, Login::Refused | Login::Unanswered);
    let is_probed = |m: &&MemberFacts| {
        known(s, m) || (closed && m.pod.present().is_some_and(|pod| pod.ours && !pod.ready))
    };
    if !voters.iter().all(is_probed) {
        return RecoveryCheck::NotYet;
    }
    if let Some(why) = better(s, m).filter(|_| !has_word(request, FORCE)) {
        return refuse(format!(
            "recover-from: {why}. To recover from {name} anyway, add {FORCE} after its name. That loses every write that {name} lacks"
        ));
    }
    let mut others: Vec<MemberName> = s.members.iter().map(|m| m.member.name.clone()).collect();
    let mut left_behind = others.clone();
    others.retain(|other| *other != m.member.name);
    left_behind.retain(|other| s.is_left_behind(other));
    // The record that this one replaces may be all that keeps these volumes from being adopted.
    let barred =
        |f: &&FormerMember| f.obstacle == Some(AdoptionBlocker::LeftBehind) || s.is_left_behind(&f.name);
    left_behind.extend(s.former.iter().filter(barred).map(|f| f.name.clone()));
    // If another member may have started with the flag, there is no way back: that member may be a cluster of its own by
    // now.
    let flagged = active(s).filter(|r| r.phase == Phase::Rewriting);
    let same_survivor = flagged.filter(|r| r.survivor == m.member.name);
    RecoveryCheck::Accepted(Recovery {
        request: request.to_owned(),
        survivor: m.member.name.clone(),
        phase: if flagged.is_some() { Phase::Rewriting } else { Phase::Fencing },
        reached: m.probe.status().map(|status| (status.term, status.raft_index)),
        others,
        left_behind,
        revision_not_raised: same_survivor.and_then(|r| r.revision_not_raised.clone()),
        has_damaged_wal: same_survivor.is_some_and(|r| r.has_damaged_wal),
        begun: s.now,
        ended: None,
    })
}

/// Why this member cannot be the survivor, whatever data the others have.
fn unfit(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let name = &m.member.name;
    if s.is_replaced(name) {
        return Some(format!("{name} has the data from before a restore, and never runs again"));
    }
    if m.member.memory {
        return Some(format!(
            "{name} keeps its data in its Pod's memory, which no other Pod can read. Save what it has with `kubectl etcd snapshot save {name}.db --pod {name}`, because deleting its Pod or this cluster destroys that. Create a new EtcdCluster from a snapshot with bootstrap.restore"
        ));
    }
    if m.member.dormant {
        return Some(format!("the cluster is scaled to zero. Raise replicas to start {name}"));
    }
    let votes = |m: &MemberFacts| m.member.had_data() && s.is_voter(m);
    // The record may be one promotion behind, so it does not rule out the last copy of the data.
    let learner = !m.member.had_data() || m.probe.status().is_some_and(|s| s.is_learner);
    if !votes(m) && (learner || s.members.iter().any(|other| votes(other) && !is_lost(other))) {
        return Some(format!("{name} is not a voter, so it may lack acknowledged writes. Name a voter"));
    }
    // The database may be whole although etcd cannot read the WAL. A voter that runs has all of its data.
    let is_last_copy = !is_volume_doomed(&m.pvc, &m.member.recorded)
        && !s.members.iter().any(|other| votes(other) && !is_lost(other) && !other.is_down());
    if is_lost(m) && !is_last_copy {
        return Some(format!("the data of {name} is lost. Name another voter"));
    }
    let safe = m.member.blueprint.version.is_some_and(|has| FORCES_NEW_CLUSTER.missing_in(has).is_none());
    (!safe).then(|| {
        format!(
            "before etcd {FORCES_NEW_CLUSTER}, --force-new-cluster keeps learners of the lost members. Set version to a later patch. Members that are down get it at once. Then retry with recover-from='<member> again'"
        )
    })
}

pub(super) fn is_lost(m: &MemberFacts) -> bool {
    is_unreadable(m) || is_volume_doomed(&m.pvc, &m.member.recorded)
}

/// Whether etcd exits because it finds no WAL, or cannot read its data.
pub(super) fn is_unreadable(m: &MemberFacts) -> bool {
    matches!(fatal_exit(m), Some(Reason::DataDirectoryEmpty | Reason::DataDamaged))
}

/// A member with a Ready Pod, which proves a quorum even if the operator cannot reach it: the readiness probe is a
/// linearizable read. A recovery Pod does not count, because it is a quorum by itself. A member that the operator cannot
/// reach is preferred.
///
/// The kubelet takes 15 s to notice a lost quorum. So a member that says that it has no leader counts only while the Ready Pods
/// are a quorum, as in an election.
fn sees_quorum(s: &ClusterSituation) -> Option<&MemberFacts> {
    let counts = |m: &&MemberFacts| is_ready(m) && (!has_no_leader(m) || s.is_quorum(is_ready));
    s.members.iter().filter(counts).max_by_key(|m| matches!(m.probe, Probe::Silent { .. }))
}

fn is_ready(m: &MemberFacts) -> bool {
    m.pod.present().is_some_and(|pod| pod.ours && pod.ready && !pod.is_recovery)
}

fn has_no_leader(m: &MemberFacts) -> bool {
    m.probe.status().is_some_and(|status| status.leader.is_none())
}

/// Why another member may have more data than this one.
fn better(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    let name = &m.member.name;
    if !s.is_voter(m) {
        return Some(format!(
            "{name} is recorded as a learner, and etcd cannot recover from a learner. Continue only if {name} became a voter just before quorum was lost"
        ));
    }
    if is_unreadable(m) {
        return Some(format!(
            "etcd cannot read the data of {name}, so a recovery works only if its database file is whole"
        ));
    }
    let peers = s.members.iter().filter(|other| other.member.name != *name);
    // The committed index counts, not the term: the term rises with every election.
    let Some(mine) = m.probe.status().map(|status| status.raft_index) else {
        if s.login == Login::Unanswered {
            return Some("etcd takes no login without a quorum, so the operator cannot tell which member has the most data. Compare the members' metric etcd_server_proposals_committed_total".into());
        }
        return Some(format!("{name} does not answer, so the operator cannot tell how much data it has"));
    };
    let unprobed = |o: &&MemberFacts| s.is_voter(o) && !o.is_down() && o.probe.status().is_none();
    if let Some(other) = peers.clone().find(unprobed) {
        let other = &other.member.name;
        return Some(format!("{other} runs, and the operator cannot tell how much data it has"));
    }
    let best =
        peers.filter_map(|o| Some((o.probe.status()?.raft_index, o))).max_by_key(|(reached, _)| *reached);
    let (theirs, other) = best.filter(|(theirs, _)| *theirs > mine)?;
    let other = &other.member.name;
    Some(format!("{name} has committed up to index {mine}, and {other} up to index {theirs}. Name {other}"))
}

/// The status message for the recovery's phase.
pub(crate) fn message(s: &ClusterSituation, r: &Recovery) -> String {
    let name = &r.survivor;
    match r.phase {
        Phase::Fencing => {
            let there: Vec<&str> = others(s, r)
                .filter(|m| !matches!(m.pod, Presence::Absent))
                .map(|m| m.member.name.as_str())
                .collect();
            if there.is_empty() {
                return format!(
                    "recovery from member {name}: the other members stop. If that lasts, see the operator's log"
                );
            }
            format!(
                "recovery from member {name}: the other members stop. The operator waits until these Pods are gone: {}. If a node does not come back, make sure that the machine is off, then delete its Node",
                there.join(" ")
            )
        }
        Phase::Rewriting => {
            let pod = s.member(&r.survivor).and_then(|m| m.pod.present()).filter(|pod| pod.is_recovery);
            if let Some(other) = others(s, r).find(|m| pod.is_none() && lacks_mark(m)) {
                let other = &other.member.name;
                return format!(
                    "recovery from member {name}: the other PVCs are marked. The operator first marks PVC data-{other} as left behind. If that lasts, set the annotation etcd-operator.cozystack.io/left-behind=true on it"
                );
            }
            if let Some(why) = r.revision_not_raised.as_ref().filter(|_| !allows_old_revision(&r.request)) {
                return format!(
                    "recovery from member {name} waits, because the revision cannot be raised: {why}. The operator keeps trying. If etcd exits on this member's data, choose another member or restore a backup. Otherwise, to continue without that step, run `kubectl etcd recover {} --from {name} --force --allow-old-revision`, and restart all clients that watch, or they may miss writes",
                    s.cluster.name
                );
            }
            let revision = match &r.revision_not_raised {
                Some(why) => Some(format!(
                    ". The revision is not raised: {why}. If etcd exits on this member's data, choose another member or restore a backup"
                )),
                None => pod.map(|_| {
                    format!(". The member applies its log and raises the revision. If that lasts, see `kubectl logs {name}`")
                }),
            };
            format!(
                "recovery from member {name}: it becomes the only member. It starts with --force-new-cluster, and neither clients nor other members can reach it{}",
                pod.and_then(|pod| trouble(name, pod)).or(revision).unwrap_or_default()
            )
        }
        Phase::Returning => {
            let pod = s.member(name).and_then(|m| m.pod.present());
            let trouble = pod.and_then(|pod| trouble(name, pod)).unwrap_or_default();
            format!("recovery from member {name}: it starts again. It is the only member now{trouble}")
        }
        Phase::Recovered => {
            let reached = r.reached.map(|(term, index)| format!(", term {term}, index {index}"));
            let watchers = r.revision_not_raised.as_ref().map_or_else(
                || "Watches fail with the error ErrCompacted, and clients must list again".to_owned(),
                |why| format!("Restart all clients that watch, or they may miss writes. The revision was not raised: {why}"),
            );
            let wal = if r.has_damaged_wal {
                format!(". {}", describe_damaged_wal(name.as_str()))
            } else {
                String::new()
            };
            format!(
                "the cluster continues with the data of member {name}{}{wal}. {watchers}. These old members and their volumes are deleted once all wanted voters serve: {}",
                reached.unwrap_or_default(),
                r.others.iter().map(MemberName::as_str).collect::<Vec<_>>().join(" ")
            )
        }
        Phase::Cancelled => format!(
            "recovery from member {name} was cancelled before any data was changed. The stopped members start again"
        ),
    }
}

/// What [`Recovery::has_damaged_wal`] means for the user.
pub fn describe_damaged_wal(survivor: &str) -> String {
    format!("The WAL of member {survivor} was damaged or incomplete, so its last writes may be lost")
}

/// A sentence about a Pod of the survivor that fails, or does not become Ready.
fn trouble(name: &MemberName, pod: &PodView) -> Option<String> {
    if pod.ended && matches!(pod.revision_not_raised, Some(NotRaised::Skipped(_))) {
        return Some(format!(
            ". etcd has exited in Pod {name}, which has no agent. Only the agent repairs a WAL that is damaged or behind the database. Make sure that the Pod can run the operator's image (--operator-image)"
        ));
    }
    match &pod.trouble {
        Some(trouble) => Some(format!(". Pod {name}: {}", trouble.message())),
        // An alarm lasts through the recovery, and with CORRUPT no member is Ready.
        None => (pod.started && !pod.ready).then(|| format!(
            ". The Pod has started but is not Ready. If that lasts, check for an alarm: `kubectl etcd alarm list --pod {name}`. To continue with its data anyway: `kubectl etcd alarm disarm --pod {name}`"
        )),
    }
}

fn reason(phase: Phase) -> Reason {
    match phase {
        Phase::Fencing | Phase::Rewriting | Phase::Returning => Reason::Recovering,
        Phase::Recovered => Reason::Recovered,
        Phase::Cancelled => Reason::RecoveryCancelled,
    }
}

/// The Event to publish if `record` moves the recovery to another phase.
pub fn step(s: &ClusterSituation, record: &ClusterRecord) -> Option<(Reason, String)> {
    let r = record.recovery.as_ref()?;
    let before = s.cluster.recorded.recovery.as_ref();
    let same = before.is_some_and(|b| b.request == r.request && b.phase == r.phase);
    (!same).then(|| (reason(r.phase), message(s, r)))
}
