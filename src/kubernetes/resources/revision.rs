//! The settings that a new Pod gets: those of the target, or while a rollout is paused the last good ones.

use std::borrow::Cow;

use etcd_operator_api::{EtcdCluster, EtcdOptions, ObservedClusterSpec, StorageMedium, bytes};
use etcd_operator_core::record::names_priority_class;

/// None before the first reconcile.
pub(crate) fn of(cluster: &EtcdCluster) -> Option<Cow<'_, ObservedClusterSpec>> {
    Some(unless_paused(cluster, cluster.status.as_ref()?.observed.as_ref()?))
}

/// Below this memory limit, a container runtime may fail to create the sandbox. The Pod's status does not show that.
const SANDBOX_MEMORY: i128 = 32 << 20;

/// See [`etcd_operator_core::view::ClusterView::edit_may_block_setup`].
pub(crate) fn may_block_setup(cluster: &EtcdCluster) -> bool {
    let status = cluster.status.as_ref();
    let Some((target, good)) = status.and_then(|it| it.observed.as_ref().zip(it.last_good.as_deref())) else {
        return false;
    };
    let jwt = |spec: &ObservedClusterSpec| Some(spec.options.as_ref()?.jwt.as_ref()?.secret_ref.name.clone());
    let limit = target.resources.as_ref().and_then(|it| bytes(it.limits.as_ref()?.get("memory")?));
    let good = &good.spec;
    limit.is_some_and(|limit| limit < SANDBOX_MEMORY)
        || target.pod_security_context != good.pod_security_context
        || jwt(target) != jwt(good)
        || (&target.image_repository, &target.image_tag_suffix)
            != (&good.image_repository, &good.image_tag_suffix)
}

/// The settings of a trial Pod: the target's without a volume, and with the version that a pause holds back.
///
/// With a higher priority than the voters, the Pod could preempt one. So it gets a new PriorityClass only if the failure names that class.
pub(crate) fn for_trial(cluster: &EtcdCluster) -> Option<ObservedClusterSpec> {
    let status = cluster.status.as_ref()?;
    let (mut trial, good) = (status.observed.clone()?, status.last_good.as_deref()?);
    trial.version.clone_from(&cluster.spec.version);
    (trial.storage.medium, trial.storage.storage_class_name) = (StorageMedium::Memory, None);
    if !good.rollback.as_ref().is_some_and(|pause| names_priority_class(&pause.message)) {
        trial.priority_class_name.clone_from(&good.spec.priority_class_name);
    }
    Some(trial)
}

/// See [`etcd_operator_core::record::ClusterRecord::unless_paused`].
pub(crate) fn unless_paused<'a>(
    cluster: &EtcdCluster,
    spec: &'a ObservedClusterSpec,
) -> Cow<'a, ObservedClusterSpec> {
    let good = cluster.status.as_ref().and_then(|status| status.last_good.as_deref());
    let Some((good, pause)) = good.and_then(|good| Some((good, good.rollback.as_ref()?))) else {
        return Cow::Borrowed(spec);
    };
    let additional_metadata =
        if pause.keeps_metadata { spec } else { &good.spec }.additional_metadata.clone();
    let ObservedClusterSpec { replicas, storage, tls, options, .. } = spec.clone();
    let EtcdOptions { quota_backend_bytes, snapshot_count, .. } = options.unwrap_or_default();
    let options =
        EtcdOptions { quota_backend_bytes, snapshot_count, ..good.spec.options.clone().unwrap_or_default() };
    let options = Some(options).filter(|options| *options != EtcdOptions::default());
    Cow::Owned(ObservedClusterSpec {
        replicas,
        storage,
        tls,
        options,
        additional_metadata,
        ..good.spec.clone()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A cluster whose edit of these fields has failed with this message.
    fn rolled_back(edit: &Value, message: &str) -> EtcdCluster {
        let good = json!({"replicas": 1, "version": "3.6.16", "storage": {"size": "1Gi"}});
        let mut target = good.clone();
        target.as_object_mut().unwrap().extend(edit.as_object().unwrap().clone());
        let rollback = json!({"generation": 2, "member": "db-a", "message": message});
        let status = json!({"observed": target, "lastGood": {"spec": good, "rollback": rollback}});
        serde_json::from_value(json!({"metadata": {}, "spec": {"version": "3.6.17"}, "status": status}))
            .unwrap()
    }

    #[test]
    fn only_some_edits_can_block_the_setup_of_a_pod() {
        for (edit, blocks) in [
            (json!({"resources": {"limits": {"memory": "2Gi"}}}), false),
            (json!({"nodeSelector": {"pool": "new"}}), false),
            (json!({"resources": {"limits": {"memory": "2Mi"}}}), true),
            (json!({"podSecurityContext": {"fsGroup": 7}}), true),
            (json!({"imageRepository": "mirror/etcd"}), true),
        ] {
            assert_eq!(may_block_setup(&rolled_back(&edit, "")), blocks, "{edit}");
        }
    }

    #[test]
    fn a_trial_pod_has_the_version_of_the_spec_and_no_volume_and_outranks_no_voter() {
        let edit = json!({"priorityClassName": "high"});
        let trial = for_trial(&rolled_back(&edit, "image cannot be pulled")).unwrap();
        assert_eq!(
            (trial.version.as_str(), trial.storage.medium, trial.priority_class_name),
            ("3.6.17", StorageMedium::Memory, None)
        );
        let trial = for_trial(&rolled_back(&edit, "no PriorityClass with name high was found")).unwrap();
        assert_eq!(trial.priority_class_name.as_deref(), Some("high"));
    }
}
