//! Restore in place: replaces the data of an existing cluster with a snapshot.
//!
//! The snapshot is restored onto the volume of a new first member. That member is staged: it is not among
//! [`ClusterSituation::members`], so the cluster serves and heals as if it were not there. Its etcd starts only while all
//! other members are stopped. When its Pod is Ready, one status write records its cluster ID and gives up the old members.
//! Until that write, the request can be withdrawn. A request names the cluster ID that it replaces, so it never acts twice.
//! A request that cannot act now [expires](expiry).

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, MemberDecision, Wait, delete, delete_pod, unless_held, wait},
    condition::ReasonMessage,
    ids::{ClusterId, MemberName},
    lost::lost_volume,
    reason::Reason,
    record::{ClusterRecord, InPlace, Phase, Request, RestoreStage},
    revision,
    situation::{ClusterSituation, MemberFacts, MemberSituation, Owner, RecoveryRole, RemovalCheck},
    spec::Blueprint,
    topics::{
        membership::teardown,
        recovery::{
            expiry::{self, Progress},
            fencing, from_snapshot,
            restore_checks::{self, may_stop_members, problem, with_pods},
        },
        resources::{pod, storage},
        rollout::{budget, drift},
    },
    view::{InPlaceRequest, Presence, SnapshotState},
};

fn last(s: &ClusterSituation) -> Option<&InPlace> {
    s.cluster.recorded.in_place.as_deref()
}

/// Whether the old members are being stopped. No etcd runs at the end of this stage.
pub fn is_fencing(s: &ClusterSituation) -> bool {
    last(s).is_some_and(|r| r.stage == RestoreStage::Fencing)
}

/// This member's role in a restore. None if the member is not affected.
pub fn role(s: &ClusterSituation, name: &MemberName) -> Option<RecoveryRole> {
    let r = last(s)?;
    if s.members.iter().any(|m| is_stray(s, m) && m.member.name == *name) {
        return Some(RecoveryRole::Discarded);
    }
    if r.staged() != Some(name) {
        return r.stage.stops_members().then_some(RecoveryRole::Fenced);
    }
    Some(match r.stage {
        RestoreStage::Starting if with_pods(s).is_empty() && !is_expired(s) => RecoveryRole::Starts,
        RestoreStage::Withdrawing | RestoreStage::Cancelled => RecoveryRole::Discarded,
        _ => RecoveryRole::Fills,
    })
}

/// Whether this is the staged member of a cancelled restore, whose create landed after the next restore began. No record
/// names it, and it would start a second cluster from its snapshot.
fn is_stray(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let m = &m.member;
    m.restores
        && m.recorded.member_id.is_none()
        && s.cluster.recorded.cluster_id.is_some_and(|id| id != m.seed_cluster_id)
}

/// The cluster's part of a restore: creates and deletes EtcdMembers.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let r = last(s)?;
    if let Some(m) = s.staying().find(|m| s.is_replaced(&m.member.name)) {
        return Some(delete(m, Reason::RestoringInPlace));
    }
    if let Some(m) = s.staying().find(|m| is_stray(s, m)) {
        return Some(delete(m, Reason::RestoreCancelled));
    }
    match (r.stage, &s.staged) {
        (RestoreStage::Preparing, None) if valid_request(s, r).is_some() => {
            unless_held(s, ClusterAction::StageMember)
        }
        (RestoreStage::Withdrawing | RestoreStage::Cancelled, Some(m)) if m.member.stays() => {
            Some(delete(m, Reason::RestoreCancelled))
        }
        _ => r.stage.stops_members().then_some(ClusterDecision::Wait(Wait::InProgress)),
    }
}

/// What the staged member does. It never gets the voter label, so the client Service does not route to it.
pub(crate) fn member(s: &MemberSituation) -> Option<MemberDecision> {
    // The staged member's own cluster has not formed.
    let unformed = || MemberSituation {
        owner: Owner::Present { cluster_id: None, halt_reason: None },
        departure: RemovalCheck::Go,
        ..s.clone()
    };
    let next_pod = || match s.facts.pod.present() {
        None if s.facts.member.restores => pod::create(&unformed()),
        // Start as `existing`, so that an emptied volume cannot form an empty cluster.
        _ if s.recovery == Some(RecoveryRole::Starts) => {
            pod::create(s).or_else(|| pod::reconcile_metadata(s))
        }
        running => running.map(|pod| MemberDecision::Act(delete_pod(pod, Reason::RestoringInPlace))),
    };
    let decision = match s.recovery? {
        RecoveryRole::Fenced | RecoveryRole::MarksPvc | RecoveryRole::ForcesNewCluster => return None,
        RecoveryRole::Discarded => teardown::released(s).or_else(|| teardown::leave(&unformed())),
        RecoveryRole::Fills | RecoveryRole::Starts => storage::volume_missing(s)
            .or_else(|| from_snapshot::fill(s))
            .or_else(|| pod::replace(s))
            .or_else(next_pod),
    };
    Some(decision.unwrap_or(wait(Reason::RestoringInPlace)))
}

/// The next record of the request. None if there is none for this cluster.
pub(crate) fn request(s: &ClusterSituation) -> Option<Request> {
    let recorded = &s.cluster.recorded;
    let request =
        s.cluster.in_place.as_deref().filter(|r| r.replaces == recorded.cluster_id && s.is_formed())?;
    let active = last(s).filter(|r| !is_over(r) && r.stage != RestoreStage::Withdrawing);
    let progress = || match (obstacle(s, request), active) {
        (Some(why), _) => Progress::Blocked(why.to_owned()),
        (None, Some(r)) => restore_checks::progress(s, r, || stage_message(s, r).1),
        (None, None) if accepted(s).is_some() => Progress::Works,
        (None, None) => Progress::Blocked("the member of an earlier attempt is not gone".to_owned()),
    };
    // Beside a restore that is under way, a request without a record counts from now.
    let made = request.made.filter(|_| active.is_none() || recorded.restore_request.is_some());
    Some(expiry::record(s, recorded.restore_request.as_ref(), &request.id, made, progress))
}

/// The record of a request that comes with the manifest of a cluster that adopts its members. It may be of any age.
pub(crate) fn request_at_adoption(s: &ClusterSituation, id: ClusterId) -> Option<Request> {
    let request = s.cluster.in_place.as_deref().filter(|request| request.replaces == Some(id))?;
    let why = "it was set before this cluster adopted its members";
    Some(Request { expired: Some(why.to_owned()), ..expiry::new(&request.id, s.now) })
}

fn is_expired(s: &ClusterSituation) -> bool {
    request(s).is_some_and(|request| request.expired.is_some())
}

/// The message about a request that has expired.
pub(crate) fn expired(record: &ClusterRecord) -> Option<ReasonMessage> {
    let why = record.restore_request.as_ref()?.expired.as_ref()?;
    let message = format!(
        "restoreInPlace has expired and never acts, so the cluster keeps its data. Remove the field, in Git if it comes from there. Putting it back, also by a sync, asks for the restore again. The request expired because {why}"
    );
    Some((Reason::RequestExpired, message))
}

/// Why the request is refused. None if it is accepted, done or expired.
pub(crate) fn refused(s: &ClusterSituation) -> Option<&'static str> {
    let request = s.cluster.in_place.as_deref()?;
    let done = last(s).is_some_and(|r| r.staged().is_none() && Some(r.replaces) == request.replaces);
    obstacle(s, request).filter(|_| !done && !is_expired(s))
}

fn obstacle(s: &ClusterSituation, request: &InPlaceRequest) -> Option<&'static str> {
    if request.replaces.is_none() || request.replaces != s.cluster.recorded.cluster_id {
        Some(
            "restoreInPlace.clusterID is not the ID of this cluster, so nothing is restored. Remove restoreInPlace. To replace the data of this cluster and lose all writes since the snapshot, copy the ID from status.clusterID",
        )
    } else if request.from_member {
        Some(
            "restoreInPlace.source.pvc is the volume of an EtcdMember, so nothing is restored. To continue with that member's data, use the annotation recover-from, which loses the writes that it lacks. Or copy the file to another volume while its etcd is stopped",
        )
    } else if s.cluster.replicas == 0 {
        Some(
            "restoreInPlace waits, because the cluster is scaled to zero. The restore begins if you raise replicas before the request expires",
        )
    } else {
        None
    }
}

/// The request, if it still asks for this restore and the staged member still fits it. After a change of the spec the
/// restore starts over: the snapshot may need a newer version or a larger volume.
fn valid_request<'a>(s: &'a ClusterSituation, r: &InPlace) -> Option<&'a InPlaceRequest> {
    let request = s.cluster.in_place.as_deref()?;
    let good = |m: &MemberFacts| m.member.stays() && lost_volume(m).is_none() && matches_spec(s, m);
    let staged = s.staged.as_deref().map_or(r.stage == RestoreStage::Preparing, good);
    let unsaved = r.stage.stops_members() && r.snapshot.is_none() && request.snapshot.is_some();
    let same = request.source == r.source && recovered_revision(s) <= r.revision;
    (staged && !unsaved && same && obstacle(s, request).is_none() && !is_expired(s)).then_some(request)
}

/// Whether the staged member matches the spec. It has none of the old data, so the spec counts even if the old members
/// cannot follow it, as with an older version. While a rollout is paused, the last good revision counts.
fn matches_spec(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.target().is_some_and(|target| {
        let spec = s.cluster.recorded.unless_paused(&s.cluster.blueprint).into_owned();
        let snapshot_count = spec.snapshot_count.or(m.member.blueprint.snapshot_count);
        let quota = budget::of_restored(s, m).unwrap_or(spec.quota);
        !drift::differs(s, &Blueprint { tls: target.tls.clone(), snapshot_count, quota, ..spec }, m)
    })
}

/// Whether `record` makes the staged member the cluster, and that member has the spec's version. The same write must make
/// the spec the target, whatever has held it back. Otherwise the restored member would be rolled to the version of the old
/// members.
pub(crate) fn applies_spec(s: &ClusterSituation, record: &ClusterRecord) -> bool {
    let version = s.cluster.recorded.unless_paused(&s.cluster.blueprint).version;
    let has_version = |m: &MemberFacts| m.member.blueprint.version == version;
    record.cluster_id != s.cluster.recorded.cluster_id && s.staged.as_deref().is_some_and(has_version)
}

/// The revision that the last recovery may have raised the cluster to. A restore that was prepared with a lower revision
/// starts over.
fn recovered_revision(s: &ClusterSituation) -> u64 {
    let recovery = s.cluster.recorded.recovery.as_ref().filter(|r| r.phase != Phase::Cancelled);
    recovery.map_or(0, |r| revision::at(r.ended.unwrap_or(r.begun)))
}

/// Puts the next step into `record`.
pub(crate) fn advance(s: &ClusterSituation, record: &mut ClusterRecord) {
    if let Some(r) = accepted(s).filter(|_| !is_expired(s)) {
        record.in_place = Some(Box::new(r));
        return;
    }
    let Some(r) = record.in_place.as_deref_mut() else { return };
    // This operator's clock may be behind that of the previous process.
    r.since = r.since.min(s.now);
    r.restored = r.restored.take().or_else(|| s.staged.as_ref()?.member.restored.clone());
    let next = next_stage(s, r);
    let is_cancelled = matches!(next.unwrap_or(r.stage), RestoreStage::Withdrawing | RestoreStage::Cancelled);
    r.requested.take_if(|_| is_cancelled && (s.cluster.in_place.is_none() || is_expired(s)));
    let Some(stage) = next else { return };
    (r.stage, r.since) = (stage, s.now);
    if let Some(request) = record.restore_request.as_mut().filter(|_| !is_cancelled) {
        request.blocked_since = None;
    }
    let skips = s.cluster.in_place.as_ref().is_some_and(|request| request.snapshot.is_none());
    match (stage, &s.staged) {
        (RestoreStage::Saving, _) => r.snapshot = Some(format!("{}-before-restore", r.member)),
        (RestoreStage::Fencing, _) if skips => r.snapshot = None,
        (RestoreStage::Growing, Some(m)) => {
            r.replaced = s.members.iter().map(|m| m.member.name.clone()).collect();
            r.replaced_at = Some(s.now);
            record.cluster_id = Some(m.member.seed_cluster_id);
            // The cluster grows like a new one, and is Degraded only if that is late.
            record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
            // That recovery concerned the members that are given up now.
            (record.recovery, record.restore_request) = (None, None);
        }
        _ => {}
    }
}

/// Whether another restore may begin.
fn is_over(r: &InPlace) -> bool {
    matches!(r.stage, RestoreStage::Growing | RestoreStage::Restored | RestoreStage::Cancelled)
}

/// A restore that begins now. The staged member of the previous restore must be gone: only the record keeps it from
/// starting.
fn accepted(s: &ClusterSituation) -> Option<InPlace> {
    let request = s.cluster.in_place.as_deref().filter(|request| obstacle(s, request).is_none())?;
    let before = last(s);
    if !before.is_none_or(is_over) || s.staged.is_some() || s.wanted().is_none() {
        return None;
    }
    let unused =
        |name: &&MemberName| !s.is_replaced(name) && s.members.iter().all(|m| m.member.name != **name);
    // A restore that starts over, as with a larger volume, is still the same request.
    let same = before.filter(|r| Some(r.replaces) == request.replaces && r.source == request.source);
    Some(InPlace {
        replaces: request.replaces?,
        source: request.source.clone(),
        member: request.names.iter().find(unused)?.clone(),
        stage: RestoreStage::Preparing,
        since: s.now,
        requested: same.and_then(|r| r.requested).or(Some(s.now)),
        restored: None,
        revision: revision::above(before.map_or(0, |r| r.revision).max(recovered_revision(s)), s.now),
        snapshot: None,
        replaced: before.map(|r| r.replaced.clone()).unwrap_or_default(),
        replaced_at: before.and_then(|r| r.replaced_at),
    })
}

fn next_stage(s: &ClusterSituation, r: &InPlace) -> Option<RestoreStage> {
    let staged = s.staged.as_deref();
    match (r.stage, valid_request(s, r)) {
        (RestoreStage::Preparing | RestoreStage::Saving | RestoreStage::Fencing, None) => {
            Some(RestoreStage::Cancelled)
        }
        (RestoreStage::Preparing, Some(request)) => {
            let next = if request.snapshot.is_some() { RestoreStage::Saving } else { RestoreStage::Fencing };
            may_stop_members(s).then_some(next)
        }
        (RestoreStage::Saving, Some(request)) => {
            let is_saved = matches!(request.snapshot, None | Some(SnapshotState::Stored));
            (is_saved && may_stop_members(s)).then_some(RestoreStage::Fencing)
        }
        (RestoreStage::Fencing, Some(_)) => {
            (fencing::holds(s, &s.members) && s.list.list().is_none()).then_some(RestoreStage::Starting)
        }
        // Even if the request was withdrawn: clients of the headless Service may have written to the new member.
        (RestoreStage::Starting, _) if staged.is_some_and(serves) => Some(RestoreStage::Growing),
        (RestoreStage::Starting, None) => {
            staged.is_none_or(|m| !matches!(m.pod, Presence::Unknown)).then_some(RestoreStage::Withdrawing)
        }
        (RestoreStage::Withdrawing, _) => {
            (staged.is_none() && !fencing::is_in_doubt(s)).then_some(RestoreStage::Cancelled)
        }
        (RestoreStage::Growing, _) => (s.serving() >= s.wanted()?.max(1)).then_some(RestoreStage::Restored),
        (RestoreStage::Starting | RestoreStage::Restored | RestoreStage::Cancelled, _) => None,
    }
}

/// Whether etcd serves the restored data. Pod readiness counts, because the operator may not have the password for that
/// data.
fn serves(m: &MemberFacts) -> bool {
    let ready = m.pod.present().is_some_and(|pod| pod.ours && pod.ready);
    ready && m.member.stays() && !m.member.restores && lost_volume(m).is_none()
}

/// The status message while a restore is unfinished.
pub(crate) fn progress(s: &ClusterSituation, record: &ClusterRecord) -> Option<ReasonMessage> {
    let r = record.in_place.as_deref()?;
    if matches!(r.stage, RestoreStage::Restored | RestoreStage::Cancelled) && s.staged.is_none() {
        return None;
    }
    let Some(why) = problem(s, r) else { return Some(stage_message(s, r)) };
    let old = if r.stage.stops_members() { "are stopped" } else { "are not touched" };
    let message = format!(
        "the restore is blocked: {why}. The old members {old}, and keep their data. Correct the cause before the request expires, or remove restoreInPlace to continue with the old members"
    );
    Some((Reason::RestoreHeldBack, message))
}

fn stage_message(s: &ClusterSituation, r: &InPlace) -> ReasonMessage {
    let (name, pods) = (&r.member, with_pods(s));
    let message = match r.stage {
        RestoreStage::Preparing => format!(
            "the snapshot is being restored for the new member {name}. The old members are not touched yet"
        ),
        RestoreStage::Saving => format!(
            "the current data is being saved before the restore. The old members stop when EtcdSnapshot {} is stored",
            r.snapshot.as_deref().unwrap_or_default()
        ),
        RestoreStage::Fencing | RestoreStage::Starting if !pods.is_empty() => format!(
            "the old members are being stopped. The restore waits until these Pods are gone: {}. If a node does not come back, make sure that the machine is off, then delete its Node",
            pods.join(" ")
        ),
        RestoreStage::Fencing => "the old members are being stopped".into(),
        RestoreStage::Starting => format!(
            "member {name} starts with the data of the snapshot. Until its Pod is Ready, you can remove restoreInPlace to go back to the old members"
        ),
        RestoreStage::Growing => format!("the data is replaced by the snapshot. The cluster grows from member {name}"),
        RestoreStage::Restored => {
            "all wanted voters serve the data of the snapshot. The old members and their volumes are deleted. You can remove restoreInPlace".into()
        }
        RestoreStage::Withdrawing => {
            format!("the restore was cancelled. The old members start again when member {name} is gone")
        }
        RestoreStage::Cancelled => {
            format!("the restore was cancelled, and member {name} is deleted. The cluster keeps its data")
        }
    };
    let reason = match r.stage {
        RestoreStage::Restored => Reason::RestoredInPlace,
        RestoreStage::Withdrawing | RestoreStage::Cancelled => Reason::RestoreCancelled,
        _ => Reason::RestoringInPlace,
    };
    (reason, message)
}

/// The Event to publish if `record` moves the restore to another stage.
pub fn step(s: &ClusterSituation, record: &ClusterRecord) -> Option<(Reason, String)> {
    let r = record.in_place.as_deref()?;
    last(s).is_none_or(|before| before.stage != r.stage).then(|| stage_message(s, r))
}
