//! Converts EtcdClusters, EtcdMembers, Pods and PVCs into core's views.

use etcd_operator_api::{
    DriftMode, EtcdCluster, EtcdMember, EtcdMemberStatus, EtcdOptions, Evacuation, MtlsRemovalStatus,
    ObservedClusterSpec, StorageMedium, UpdateStrategy, VolumeRecord, bytes, conditions, labels, names, pods,
};
use etcd_operator_core::{
    certificates::TlsView,
    ids::ClusterId,
    kinds::snapshot::ClusterState,
    reason::Reason,
    record::{ClusterRecord, MemberRecord, MtlsRecord, MtlsRemoval, Pass, VolumeReplacement},
    spec::{Blueprint, Drift, Permit, RefusedField, SpecWarning},
    termination_message::{Cause, NO_SPACE, is_volume_full},
    topics::recovery::quorum_loss::LONGEST_REQUEST,
    version::EtcdVersion,
    view::{ClusterView, JoinInstruction, MemberView, PodFailure, PodView, PvcView, Restore},
};
use k8s_openapi::{
    api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod, PodStatus, ResourceRequirements},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1},
};
use kube::ResourceExt;

use crate::{
    client::decode::{LARGEST_SPEC, weight},
    convert::{
        adoption, crl, generation, helper_pod,
        pod_status::{
            awaits_instruction, injected_trouble, is_ready, is_running, own, termination_message, trouble,
            unready_injected,
        },
        recovery, restore_in_place, target,
        time::from_api,
    },
    resources::{self, metadata::missing, owners, spec_diff},
};

fn uid<K: ResourceExt>(object: &K) -> etcd_operator_core::ids::Uid {
    object.uid().unwrap_or_default().into()
}

/// The view of an EtcdCluster.
pub fn cluster(object: &EtcdCluster) -> ClusterView {
    let too_large = too_large(object);
    // A refused spec is never acted on, so do not keep another copy of a large one.
    let blueprint = match &too_large {
        Some(_) => Blueprint::default(),
        None => spec_diff::blueprint(&ObservedClusterSpec::from(&object.spec)),
    };
    let invalid =
        object.invalid().into_iter().map(|i| RefusedField { field: i.field.to_owned(), why: i.why });
    let damaged = damaged_cluster_id(object).map(|id| RefusedField {
        field: "status.clusterID".to_owned(),
        why: format!("{id:?} is not a cluster ID. Put back the one that etcd reports, or clear the field if the cluster never formed"),
    });
    let paused = object.is_reconcile_paused();
    let restore = object.spec.bootstrap.as_ref().and_then(|bootstrap| bootstrap.restore.as_ref());
    ClusterView {
        name: object.name_any(),
        uid: uid(object),
        generation: generation(object),
        deleting: object.metadata.deletion_timestamp.is_some(),
        paused,
        adopt_only: object
            .annotations()
            .get(labels::ADOPT_ONLY)
            .is_some_and(|value| !value.eq_ignore_ascii_case("false")),
        refused: invalid.chain(damaged).chain(too_large).chain(unchecked_peers(object)).collect(),
        replicas: usize::try_from(object.spec.replicas).unwrap_or_default(),
        blueprint,
        has_quota: object.spec.options.as_ref().is_some_and(|options| options.quota_backend_bytes.is_some()),
        edit_may_block_setup: resources::revision::may_block_setup(object),
        never_compacts: object.spec.options.as_ref().is_some_and(EtcdOptions::never_compacts),
        memory_limit: memory_limit(object.spec.resources.as_ref()),
        min_ready: UpdateStrategy::min_ready(object.spec.update_strategy.as_ref()),
        pending_timeout: UpdateStrategy::pending_timeout(object.spec.update_strategy.as_ref()),
        auto_leader_transfer: object.spec.auto_leader_transfer.unwrap_or(true),
        is_rolling_update: object.spec.rolls(),
        evacuate_after: object.spec.evacuation.as_ref().map(Evacuation::after),
        // A request that is too long is refused, and the status records only its beginning.
        recover_from: object
            .annotations()
            .get(labels::RECOVER_FROM)
            .map(|request| request.chars().take(LONGEST_REQUEST + 1).collect()),
        recover_from_made: super::request::made(object, crate::client::request_times::RECOVERY),
        created: object.metadata.creation_timestamp.as_ref().map(from_api).unwrap_or_default(),
        was_scaled_to_zero: was_scaled_to_zero(object),
        from_snapshot: restore.is_some_and(|r| r.source.target.as_ref().is_none_or(|t| !t.allow_empty)),
        restart: labels::restart(object.annotations()),
        mtls_acknowledgement: labels::mtls_acknowledgement(object.annotations()),
        allowed_downgrade: object.annotations().get(labels::ALLOW_DOWNGRADE_TO).and_then(|text| minor(text)),
        restores: restore.is_some(),
        // The adapter fills these in from other objects.
        pre_upgrade_snapshot: None,
        in_place: None,
        tls: TlsView::default(),
        root: None,
        users: None,
        unretained: None,
        failing_backups: None,
        clients: Vec::new(),
        client_service_differs: false,
        client_service_waits: false,
        client_service_excludes: None,
        client_service_keeps_selector: false,
        jwt: None,
        is_protection_unknown: false,
        dropped_field: None,
        warnings: warnings(object),
        progress_deadline_seconds: u64::try_from(object.spec.progress_deadline_seconds).unwrap_or_default(),
        recorded: cluster_record(object),
    }
}

/// None for a limit of zero, which the kubelet does not enforce.
fn memory_limit(resources: Option<&ResourceRequirements>) -> Option<u64> {
    let limit = bytes(resources?.limits.as_ref()?.get("memory")?)?;
    u64::try_from(limit).ok().filter(|limit| *limit > 0)
}

fn was_scaled_to_zero(object: &EtcdCluster) -> bool {
    use etcd_operator_api::conditions::{AVAILABLE, DEGRADED, find};
    let condition = |kind| find(&object.status.as_ref()?.conditions, kind);
    let reasons = [Reason::Dormant, Reason::Paused, Reason::MemberWoken].map(Reason::as_str);
    [AVAILABLE, DEGRADED]
        .into_iter()
        .filter_map(condition)
        .any(|condition| reasons.contains(&condition.reason.as_str()))
}

/// The minor that `3.5` or one of its releases names.
fn minor(text: &str) -> Option<EtcdVersion> {
    let text = text.trim();
    text.parse().or_else(|_| format!("{text}.0").parse()).ok().map(EtcdVersion::minor_release)
}

fn warnings(object: &EtcdCluster) -> Vec<SpecWarning> {
    let found = [
        (Reason::PasswordsUnencrypted, object.spec.passwords_unencrypted()),
        (Reason::VersionHasKnownBug, object.spec.version_has_known_bug()),
        (Reason::QuantityImplausible, object.implausible_quantity()),
        (Reason::MemoryLimitTooSmall, object.spec.memory_limit_too_small()),
        (Reason::QuotaExceedsStorage, object.spec.wal_never_fits()),
        (Reason::RetentionNotRevisions, object.spec.retention_not_revisions()),
        (Reason::ClientServiceFieldIgnored, object.invalid_address()),
        (Reason::UserNameReserved, resources::certificate::reserved_user(object)),
    ];
    found
        .into_iter()
        .filter_map(|(reason, message)| Some(SpecWarning { reason, message: message? }))
        .collect()
}

/// The spec's size is limited, because it is copied into every member and into the status, and kept for every decision.
fn too_large(object: &EtcdCluster) -> Option<RefusedField> {
    let spec = serde_json::to_value(&object.spec).ok()?;
    // Users and roles are not copied, and the CRD limits them. A long list must not stop the reconciliation of members.
    let lists: usize =
        ["/auth/users", "/auth/roles"].into_iter().filter_map(|at| spec.pointer(at)).map(weight).sum();
    (weight(&spec) - lists > LARGEST_SPEC).then(|| RefusedField {
        field: "spec".to_owned(),
        why: format!(
            "it is larger than {} KiB. Remove what the cluster does not need, such as long annotations in additionalMetadata",
            LARGEST_SPEC >> 10
        ),
    })
}

/// Peer auto-TLS verifies nothing. It is allowed only for clusters that were migrated with it.
fn unchecked_peers(object: &EtcdCluster) -> Option<RefusedField> {
    let asked = object.annotations().get(labels::PEER_AUTO_TLS).is_some_and(|value| value == "true");
    let is_new = object.status.as_ref().is_none_or(|s| s.cluster_id.is_none() && s.observed.is_none());
    (asked && is_new).then(|| RefusedField {
        field: "metadata.annotations".to_owned(),
        why: format!(
            "{} is only for migrated clusters, because members would not check each other. Create the cluster without it, and with tls.peer",
            labels::PEER_AUTO_TLS
        ),
    })
}

fn damaged_cluster_id(object: &EtcdCluster) -> Option<&str> {
    let id = object.status.as_ref()?.cluster_id.as_deref()?;
    id.parse::<etcd_operator_core::ids::ClusterId>().is_err().then_some(id)
}

pub(crate) fn cluster_record(object: &EtcdCluster) -> ClusterRecord {
    let Some(status) = &object.status else { return ClusterRecord::default() };
    ClusterRecord {
        // An invalid ID is refused in `cluster`, so its absence here triggers nothing.
        cluster_id: status.cluster_id.as_ref().and_then(|id| id.parse().ok()),
        target: status.observed.as_ref().map(spec_diff::target),
        derived: target::derived(status),
        last_good: target::last_good(status),
        broken_links: target::broken_links(&status.broken_links),
        progress_deadline: status.progress_deadline.as_ref().map(from_api),
        drift: status.drift.map(|drift| match drift {
            DriftMode::Accepted => Drift::Accepted,
            DriftMode::Rolled => Drift::Rolled,
        }),
        volume_replacement: status.volume_replacement.as_ref().map(|r| VolumeReplacement {
            size: r.size_bytes.unsigned_abs(),
            class: r.storage_class_name.clone(),
            smaller: r.smaller,
        }),
        voter_move: status.voter_move.as_deref().map(crate::convert::voter_move::record),
        tls_pass: status
            .tls_pass
            .as_ref()
            .map(|pass| Pass { from: spec_diff::mounts(pass.from.as_ref()), since: from_api(&pass.since) }),
        tls_repair: crate::convert::tls_status::repair(status),
        rejected: crate::convert::tls_status::rejected(status),
        client_cas: crate::convert::tls_status::client_cas(status),
        mtls: MtlsRecord {
            removal: status.mtls_removal.map(|removal| match removal {
                MtlsRemovalStatus::Unacknowledged => MtlsRemoval::Unacknowledged,
                MtlsRemovalStatus::Acknowledged => MtlsRemoval::Acknowledged,
            }),
            acknowledgement: status.mtls_acknowledgement.clone(),
        },
        upgrade_waits_since: status.upgrade_waits_since.as_ref().map(from_api),
        clients: status.clients.clone(),
        password_only: status.password_only_clients.clone(),
        client_certificates: crl::from_status(&status.client_certificates),
        revoked_pods: status.revoked_pods.iter().map(|uid| uid.as_str().into()).collect(),
        recovery: status.recovery.as_ref().map(recovery::recorded),
        recovered: status.recovered_at.as_ref().map(from_api),
        refused_recovery: status.refused_recovery.as_ref().map(recovery::refused),
        in_place: restore_in_place::recorded(object),
        restore_request: status.restore_request.as_ref().map(super::request::recorded),
        recovery_request: status.recovery_request.as_ref().map(super::request::recorded),
        auth_pending: status.auth_pending,
    }
}

/// The view of an EtcdMember.
pub fn member(object: &EtcdMember) -> MemberView {
    let none = EtcdMemberStatus::default();
    let status = object.status.as_ref().unwrap_or(&none);
    let (adopted, memory) = (owners::is_adopted(object), object.spec.storage.medium == StorageMedium::Memory);
    let data_uid = resources::data_uid(object).map(Into::into);
    let (pvc_uid, pod_uid) =
        if memory { (None, data_uid) } else { (data_uid, status.pod_uid.clone().map(Into::into)) };
    let is_unlisted = object.spec.initial_cluster.is_empty()
        && !object.spec.bootstrap
        && !adopted
        && status.member_id.is_none();
    let waiting = object.annotations().get(labels::WAITING).filter(|_| is_unlisted);
    MemberView {
        name: object.name_any().into(),
        uid: uid(object),
        peer_url: resources::peer_url(object).into(),
        seed: object.spec.bootstrap && !adopted,
        adopted,
        waiting: waiting.is_some(),
        trial: waiting.and_then(|value| value.strip_prefix(labels::TRIAL_OF)).map(str::to_owned),
        seed_cluster_id: ClusterId(resources::seed_cluster_id(object)),
        dormant: object.spec.dormant,
        memory,
        initial_cluster: object.spec.initial_cluster.clone(),
        restores: object.spec.restore.is_some() && !adopted,
        restored: object.annotations().get(labels::RESTORED).cloned(),
        created: object.metadata.creation_timestamp.as_ref().map(from_api).unwrap_or_default(),
        deleting: object.metadata.deletion_timestamp.as_ref().map(from_api),
        finalizer: object.finalizers().iter().any(|f| f == labels::MEMBER_FINALIZER),
        blueprint: spec_diff::blueprint(&ObservedClusterSpec::from(&object.spec)),
        generation: generation(object),
        pod_generation: annotated_number(object, labels::POD_GENERATION),
        metadata_generation: annotated_number(object, labels::METADATA_GENERATION),
        restart: labels::restart(object.annotations()),
        permit: object.annotations().get(labels::PERMIT).and_then(|text| Permit::from_text(text)),
        recorded: MemberRecord {
            version: status.version.as_ref().and_then(|version| version.parse().ok()),
            member_id: status.member_id.as_ref().and_then(|id| id.parse().ok()),
            is_voter: status.is_voter,
            ready: conditions::is_true(&status.conditions, conditions::READY),
            pvc_uid,
            data_dir: status.data_dir.clone(),
            node: status.node_name.clone(),
            pod_uid,
        },
    }
}

/// The Pod of the EtcdMember `owner`.
pub fn pod(object: &Pod, owner: &EtcdMember) -> PodView {
    let none = PodStatus::default();
    let status = object.status.as_ref().unwrap_or(&none);
    let mut containers = status.container_statuses.iter().flatten();
    let container =
        containers.find(|c| [names::CONTAINER, names::RESTORE_CONTAINER].contains(&c.name.as_str()));
    let phase = status.phase.as_deref();
    // The kubelet restarts all of the operator's other Pods, and the policy is immutable.
    let is_recovery = object.spec.as_ref().and_then(|s| s.restart_policy.as_deref()) == Some("Never");
    let recovers_with_agent = is_recovery && recovery::has_agent(object);
    let restore = match phase {
        _ if !resources::is_restore(object) => None,
        _ if helper_pod::succeeded(object) => {
            Some(Restore::Done(helper_pod::restored(object).and_then(|restored| restored.database_bytes)))
        }
        Some("Failed") => None,
        _ if container.is_some_and(is_running) => Some(Restore::Running),
        _ => Some(Restore::Waiting),
    };
    let (ended, as_specified) = (trouble(object, container), adoption::is_as_specified(object, owner));
    // Settings that stop every start, such as a tiny memory limit, crash the init container before etcd's has run.
    let mut init = status.init_container_statuses.iter().flatten();
    let failing = init.find(|&c| c.name == names::PUBLISH_CONTAINER && trouble(object, Some(c)).is_some());
    let restarts = container.into_iter().chain(failing).map(|c| c.restart_count).max();
    // A new Pod does without the operator's image. A voter's data in memory would go with this one.
    let may_go = owner.spec.storage.medium == StorageMedium::Volume
        || !owner.status.as_ref().is_some_and(|it| it.is_voter);
    let instruction = resources::read_instruction(object.metadata.annotations.as_ref());
    let is_waiter = |c: &&ContainerStatus| c.name == names::WAIT_CONTAINER;
    let waiter = status.init_container_statuses.iter().flatten().find(is_waiter);
    let never_starts = may_go
        && instruction != Some(JoinInstruction::Wait)
        && waiter.is_some_and(|waiter| trouble(object, Some(waiter)).is_some());
    // A container that waits for an init container reports no problem of its own.
    let of_ours = ended.or_else(|| {
        let mut needed = own(status.init_container_statuses.as_deref()).filter(|c| !(may_go && is_waiter(c)));
        needed.find_map(|c| trouble(object, Some(c)))
    });
    // A restore or a recovery needs no sidecar once it has begun.
    let has_begun = container.and_then(|c| c.state.as_ref()).is_some_and(|state| state.waiting.is_none());
    let needs_sidecars = !has_begun || (restore.is_none() && !is_recovery);
    let injected = injected_trouble(object).filter(|_| {
        needs_sidecars && of_ours.as_ref().is_none_or(|ours| may_follow_from_injected(ours, owner))
    });
    let readiness = status.conditions.iter().flatten().find(|c| c.type_ == "Ready");
    let unready_since =
        readiness.and_then(|c| c.last_transition_time.as_ref()).map(from_api).unwrap_or_default();
    PodView {
        uid: uid(object),
        ours: owners::is_of_member(&object.metadata, owner),
        created: object.metadata.creation_timestamp.as_ref().map(from_api).unwrap_or_default(),
        deleting: object.metadata.deletion_timestamp.is_some(),
        ended: matches!(phase, Some("Failed" | "Succeeded"))
            || matches!(restore, Some(Restore::Done(_)))
            || (recovers_with_agent && helper_pod::last_termination(object).is_some())
            || never_starts,
        ip: status.pod_ip.as_ref().and_then(|ip| ip.parse().ok()),
        node: object.spec.as_ref().and_then(|s| s.node_name.clone()),
        nominated: status.nominated_node_name.as_ref().is_some_and(|name| !name.is_empty()),
        zone: object.labels().get(labels::ZONE).cloned(),
        started: container.is_some_and(|c| c.started == Some(true)) && !recovers_with_agent,
        ready: is_ready(object) && restore.is_none() && !recovers_with_agent,
        gated: pods::is_gated(object),
        awaits_injected: unready_injected(object)
            .find(|c| is_running(c) || injected.is_some())
            .map(|c| (c.name.clone(), unready_since)),
        jwt_key: object.annotations().get(labels::JWT_KEY).cloned(),
        last_revocation: crl::last_revocation_of(object),
        voter_label: object.labels().get(labels::ROLE).is_some_and(|role| role == labels::ROLE_VOTER),
        labels_correct: is_selected(&object.metadata, owner),
        instruction,
        waits_to_join: waiter.is_some_and(is_running) || container.is_some_and(awaits_instruction),
        reminders: waiter
            .filter(|waiter| is_running(waiter))
            .map(|_| u32::try_from(annotated_number(object, labels::JOIN_REMINDERS)).unwrap_or(u32::MAX)),
        made_from: match as_specified {
            Some(true) => generation(owner),
            Some(false) => 0,
            None => annotated_number(object, labels::MEMBER_GENERATION),
        },
        outdated: as_specified == Some(false),
        matches_spec: adoption::matches_spec(object, owner),
        lacks_certificates: adoption::lacks_certificates(object, owner),
        lacks_peer_certificate: adoption::lacks_peer_certificate(object, owner),
        restarts: restarts.map_or(0, |count| u32::try_from(count).unwrap_or_default()),
        running: container.is_some_and(is_running),
        trouble: injected.or(of_ours),
        last_exit: container.and_then(last_exit),
        data_dir: resources::data_dir(object),
        quota: resources::flags::quota(object),
        memory_limit: (object.spec.iter().flat_map(|spec| &spec.containers))
            .find(|c| c.name == names::CONTAINER)
            .and_then(|c| memory_limit(c.resources.as_ref())),
        is_recovery,
        has_rewritten: if recovers_with_agent {
            helper_pod::succeeded(object)
        } else {
            is_recovery && is_ready(object)
        },
        revision_not_raised: is_recovery.then(|| recovery::revision_not_raised(object)).flatten(),
        has_damaged_wal: is_recovery && recovery::has_damaged_wal(object),
        restoring_since: (container.filter(|_| restore.is_some()))
            .and_then(|it| it.state.as_ref()?.running.as_ref()?.started_at.as_ref())
            .map(from_api),
        restore,
    }
}

/// Whether a failing injected container may explain this failure. Without its mesh, etcd reaches no peer. And after a reboot,
/// the kubelet reports etcd's last exit until all init containers have run.
fn may_follow_from_injected(failure: &PodFailure, owner: &EtcdMember) -> bool {
    let PodFailure::CrashLooping(exit) = failure else { return false };
    match exit.cause {
        Cause::Unknown => true,
        Cause::EmptyDataDirectory => !member(owner).had_data(),
        Cause::Damaged | Cause::Inconsistent | Cause::Configuration => false,
    }
}

/// etcd's last message when this container last failed. A full volume counts wherever it is mentioned, because the fatal
/// line may name only a consequence.
fn last_exit(container: &ContainerStatus) -> Option<String> {
    let end = container.last_state.as_ref()?.terminated.as_ref().filter(|end| end.exit_code != 0)?;
    let message = termination_message(end.message.as_deref()).message;
    let is_full = end.message.as_deref().is_some_and(is_volume_full);
    Some(if is_full && !is_volume_full(&message) { NO_SPACE.to_owned() } else { message })
}

/// A generation from its annotation. 0 if the annotation is missing or invalid, so that nothing relies on it.
pub(crate) fn annotated_number(object: &impl ResourceExt, key: &str) -> u64 {
    object.annotations().get(key).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The PVC of the EtcdMember `owner`.
pub fn pvc(object: &PersistentVolumeClaim, owner: &EtcdMember) -> PvcView {
    let storage = |map: Option<&std::collections::BTreeMap<String, Quantity>>| {
        let size = bytes(map?.get("storage")?)?;
        u64::try_from(size).ok()
    };
    let requested = object.spec.as_ref().and_then(|s| s.resources.as_ref()?.requests.as_ref());
    let status = object.status.as_ref();
    let conditions = status.and_then(|s| s.conditions.as_deref()).unwrap_or_default();
    let condition = |kind: &str| conditions.iter().find(|c| c.type_ == kind && c.status == "True");
    // The kubelet leaves the resize pending after it has failed.
    let pending = condition("FileSystemResizePending").filter(|_| condition("NodeResizeError").is_none());
    let resize_pending = pending.map(|c| c.last_transition_time.as_ref().map(from_api).unwrap_or_default());
    let record = VolumeRecord::of(&object.metadata);
    PvcView {
        uid: uid(object),
        ours: owners::is_of_member(&object.metadata, owner),
        claimed: owners::is_claimed(&object.metadata, owner),
        cluster_id: record.as_ref().and_then(|record| record.cluster_id.parse().ok()),
        recovered: record.as_ref().and_then(|record| record.recovery.as_ref()).map(from_api),
        left_behind: owners::is_left_behind(&object.metadata),
        deleting: object.metadata.deletion_timestamp.is_some(),
        labels_correct: is_selected(&object.metadata, owner),
        requested: storage(requested),
        capacity: storage(status.and_then(|s| s.capacity.as_ref())),
        class: object.spec.as_ref().and_then(|s| s.storage_class_name.clone()),
        resize_pending,
    }
}

/// Whether an object of this member has every label that Services, watches and the PDB select by.
fn is_selected(meta: &v1::ObjectMeta, owner: &EtcdMember) -> bool {
    let mut wanted = resources::labels_of(owner);
    wanted.retain(|key, _| labels::is_selected(key));
    missing(meta.labels.as_ref(), Some(&wanted)).is_none()
}

pub(crate) fn cluster_state(cluster: &EtcdCluster) -> ClusterState {
    let formed = cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
    // The agent would look for a cluster ID that is about to change.
    let stopped = restore_in_place::recorded(cluster).is_some_and(|r| r.stage.stops_members());
    match (formed && !stopped, cluster.spec.replicas) {
        (false, _) => ClusterState::Forming,
        (true, 0) => ClusterState::Paused,
        (true, _) => ClusterState::Formed,
    }
}

#[cfg(test)]
mod tests;
