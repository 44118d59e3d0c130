//! Converts between core's values and the status of an EtcdSnapshot.

use etcd_operator_api::{
    EtcdSnapshot, EtcdSnapshotStatus, KeyChanges, SnapshotArtifact, SnapshotPhase, conditions,
    readiness::Readiness,
};
use etcd_operator_core::{kinds::snapshot::Phase, reason::Reason, view::SnapshotState};
use etcd_operator_task::{Artifact, Changes, Named, Outcome};
use k8s_openapi::{api::core::v1::ContainerStateTerminated, apimachinery::pkg::apis::meta::v1::Time};

use crate::convert::{helper_pod::read_outcome, set_ready};

/// A snapshot's progress, from its status.
pub(crate) fn progress(snapshot: &EtcdSnapshot) -> SnapshotState {
    let status = snapshot.status.as_ref();
    let ready = status.and_then(|status| conditions::find(&status.conditions, conditions::READY));
    let message = ready.map(|ready| ready.message.clone()).unwrap_or_default();
    match status.and_then(|status| status.phase) {
        Some(SnapshotPhase::Complete) => SnapshotState::Stored,
        Some(SnapshotPhase::Failed) => SnapshotState::Failed(message),
        _ => {
            let reason = ready.and_then(|ready| ready.reason.parse().ok());
            let trouble = reason.filter(|reason: &Reason| reason.is_warning());
            SnapshotState::Running(trouble.map(|reason| (reason, message)))
        }
    }
}

pub(crate) fn status(
    before: Option<&EtcdSnapshotStatus>,
    generation: Option<i64>,
    end: Option<&ContainerStateTerminated>,
    phase: Phase,
    reason: Reason,
    message: &str,
    now: &Time,
) -> EtcdSnapshotStatus {
    let mut status = before.cloned().unwrap_or_default();
    status.phase = Some(match phase {
        Phase::Pending => SnapshotPhase::Pending,
        Phase::Started => SnapshotPhase::Started,
        Phase::Complete => SnapshotPhase::Complete,
        Phase::Failed => SnapshotPhase::Failed,
    });
    let mut message = message.to_owned();
    if phase == Phase::Complete
        && let Some(end) = end
        && let Outcome::Stored(artifact) = read_outcome(end)
    {
        if artifact.corrupt_alarm {
            message += ". The snapshot was taken while the CORRUPT alarm was raised, so its data may be wrong and it cannot be restored in place";
        }
        if let (Reason::PrefixRestored, Some(changes)) = (reason, &artifact.changes) {
            message += &format!(". Before that, etcd had revision {}", changes.revision_before);
        }
        status.artifact = Some(convert_artifact(artifact));
        status.started_at = end.started_at.clone();
        status.completed_at = end.finished_at.clone();
    }
    let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
    let readiness = Readiness { conditions, observed_generation, generation, now };
    set_ready(readiness, phase == Phase::Complete, phase == Phase::Failed, reason, &message);
    status
}

fn convert_artifact(artifact: Artifact) -> SnapshotArtifact {
    let Artifact {
        uri,
        size_bytes,
        unpacked_bytes,
        checksum,
        revision,
        keys,
        etcd_version,
        cluster_id,
        auth_revision,
        corrupt_alarm,
        changes,
        named,
    } = artifact;
    SnapshotArtifact {
        uri,
        size_bytes: (size_bytes > 0).then(|| size_bytes.cast_signed()),
        unpacked_bytes: unpacked_bytes.map(u64::cast_signed),
        checksum: Some(checksum).filter(|checksum| !checksum.is_empty()),
        revision,
        keys: keys.map(u64::cast_signed),
        etcd_version,
        cluster_id,
        auth_revision: auth_revision.map(u64::cast_signed),
        corrupt_alarm,
        changes: changes.map(|changes| convert_changes(changes, *named.unwrap_or_default())),
        ..SnapshotArtifact::default()
    }
}

/// What a restore or an undo has done, as a status has it.
pub fn convert_changes(changes: Changes, named: Named) -> KeyChanges {
    let Named { keys, left_alone, revisions, patterns } = named;
    let Changes {
        returned,
        changed,
        deleted,
        unchanged,
        written_meanwhile,
        lease_ended,
        terminating,
        revision_before,
    } = changes;
    KeyChanges {
        returned: returned.cast_signed(),
        changed: changed.cast_signed(),
        deleted: deleted.cast_signed(),
        unchanged: unchanged.cast_signed(),
        written_meanwhile: written_meanwhile.cast_signed(),
        lease_ended: lease_ended.cast_signed(),
        terminating: terminating.cast_signed(),
        revision_before,
        keys,
        left_alone,
        revisions,
        patterns,
    }
}
