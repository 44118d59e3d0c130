//! Builds the helper Pods, in which the agent stores, deletes and restores snapshots.

pub(super) mod inherited;
mod inputs;
mod location;
pub(super) mod recorder;
pub(super) mod recovery;
pub(super) mod retention;
pub(super) mod sample;
pub(super) mod sizing;
#[cfg(test)]
pub(super) mod tests;

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{
    ClientTlsMode, EtcdCluster, EtcdMember, EtcdOptions, EtcdPrefixRestore, EtcdSnapshot, ExistingKeys,
    ObservedClusterSpec, RestoreSpec, UndoSpec, bytes, labels, names,
};
use etcd_operator_core::{time::Time, topics::recovery::expiry};
use etcd_operator_task::{
    self as task, Content, InPlace, Limits, Member, Origin, RUN, Replaced, Restore, RestorePrefix, Snapshot,
    Task, variables,
};
use k8s_openapi::api::core::v1::{
    ConfigMapKeySelector, Container, EnvVar, EnvVarSource, Pod, PodSpec, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;

use self::{inputs::ContainerInputs, sizing::Precedence};
use super::{BuildError, Owner, address, flags::DATA_DIR, scheduling::some, volumes};
use crate::resources::secret;

/// The agent in the operator's image.
pub const AGENT: &str = "/etcd-operator-agent";
/// Where the volume for snapshots is mounted. A part of the URI in the status.
const SNAPSHOTS: &str = "/snapshot/data";
/// Where the volume with a snapshot to restore is mounted.
const SOURCE: &str = "/restore/src";
/// Where the restore of a prefix unpacks a snapshot.
const SCRATCH: &str = "/scratch";
/// Up to this many bytes, the restore of a prefix requests no disk space.
const SMALL_SNAPSHOT: u64 = 256 << 20;
/// Where the agent copies itself, so that it can run in etcd's image.
const TOOLS: &str = "/tools";

fn task_variable(task: &Task) -> EnvVar {
    EnvVar { name: variables::TASK.to_owned(), value: Some(task.encode()), value_from: None }
}

/// Changes the task of a helper Pod. Any other Pod stays as it is.
pub fn edit_task(pod: &mut Pod, mut edit: impl FnMut(&mut Task)) {
    let all =
        pod.spec.iter_mut().flat_map(|spec| &mut spec.containers).flat_map(|agent| &mut agent.env).flatten();
    for variable in all.filter(|variable| variable.name == variables::TASK) {
        if let Some(mut task) = variable.value.as_deref().and_then(|text| serde_json::from_str(text).ok()) {
            edit(&mut task);
            *variable = task_variable(&task);
        }
    }
}

fn describe_origin(cluster: &EtcdCluster) -> Origin {
    Origin {
        cluster: format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any()),
        created_at: cluster.creation_timestamp().map(|created| created.0),
        recovery: recorder::recovery(cluster).unsigned_abs(),
        client_tls: cluster.protected_spec().client_tls_mode(),
        has_auth: cluster.spec.auth.as_ref().is_some_and(|auth| auth.enabled),
    }
}

/// The size limits that every member accepts, also during a rollout.
pub fn find_limits(cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) -> Limits {
    let specs = members.iter().map(|member| (member.spec.options.as_ref(), &member.spec.storage));
    let (mut database, mut request, mut operations) = (u64::MAX, i64::MAX, i32::MAX);
    for (options, storage) in specs.chain([(cluster.spec.options.as_ref(), &cluster.spec.storage)]) {
        let volume = bytes(&storage.size).and_then(|size| u64::try_from(size).ok()).unwrap_or(u64::MAX);
        let room = volume.saturating_sub(EtcdOptions::wal_bytes(options, volume));
        database = database.min(room).min(EtcdOptions::quota(options));
        // The numbers are etcd's defaults.
        request = request.min(options.and_then(|o| o.max_request_bytes).unwrap_or(1_572_864));
        operations = operations.min(options.and_then(|o| o.max_txn_ops).unwrap_or(128));
    }
    Limits {
        database,
        request: request.try_into().unwrap_or_default(),
        operations: operations.try_into().unwrap_or_default(),
    }
}

/// The Pod that takes `snapshot`. The kubelet restarts it until it succeeds.
///
/// # Errors
/// If the EtcdSnapshot was not read from the API server.
pub fn snapshot_pod(
    snapshot: &EtcdSnapshot,
    cluster: &EtcdCluster,
    members: &[Arc<EtcdMember>],
    image: &str,
) -> Result<Pod, BuildError> {
    let owner = Owner::of(snapshot)?;
    let mut inputs = ContainerInputs::default();
    let (spec, continuous) = (&snapshot.spec, snapshot.annotations().get(labels::CONTINUOUS));
    let task = Task::Snapshot(Snapshot {
        etcd: inputs.etcd(cluster, members),
        origin: Some(describe_origin(cluster)),
        content: match (&spec.prefix, continuous) {
            (Some(prefix), _) => Content::Prefix(prefix.clone()),
            (None, Some(kind)) => Content::Base { has_hash: kind == "verified" },
            (None, None) => Content::Database,
        },
        store: inputs.location(&spec.destination, SNAPSHOTS, false),
        packing: spec.destination.packing(),
        name: owner.name.to_owned(),
        uid: owner.uid.to_owned(),
    });
    // Tells a drill in another Kubernetes cluster from a successor in this one.
    let root_ca =
        ConfigMapKeySelector { name: "kube-root-ca.crt".into(), key: "ca.crt".into(), optional: Some(true) };
    let value_from = Some(EnvVarSource { config_map_key_ref: Some(root_ca), ..Default::default() });
    inputs.env.push(EnvVar { name: variables::KUBE_ROOT_CA.to_owned(), value: None, value_from });
    let name = names::snapshot_pod(owner.name, owner.uid);
    if let Some(record) = cluster.protected_spec().record().filter(|_| spec.prefix.is_none()) {
        inputs.set(variables::CLUSTER_SPEC, record.to_string());
    }
    Ok(with_helper_spec(agent_pod(&owner, name, inputs, &task, cluster, image), cluster, Precedence::Spec))
}

/// The Pod that restores the keys of a prefix.
///
/// # Errors
/// If the EtcdPrefixRestore was not read from the API server.
pub fn prefix_restore_pod(
    restore: &EtcdPrefixRestore,
    cluster: &EtcdCluster,
    members: &[Arc<EtcdMember>],
    image: &str,
) -> Result<Pod, BuildError> {
    let owner = Owner::of(restore)?;
    let mut inputs = ContainerInputs::default();
    // While TLS is being turned on, members still accept what the spec no longer does.
    let tls = members
        .iter()
        .map(|member| served_tls(member))
        .fold(cluster.protected_spec().client_tls_mode(), Ord::min);
    inputs.mount(volumes::empty_dir("scratch", Default::default()), SCRATCH, false);
    let in_place =
        cluster.status.as_ref().and_then(|status| status.restore_in_place.as_ref()?.replaced_at.as_ref());
    // The agent cannot tell a blocked start from a slow one, so it allows more time.
    let expires = prefix_restore_expires(restore, cluster, expiry::UNATTENDED);
    let task = Task::RestorePrefix(RestorePrefix {
        etcd: inputs.etcd(cluster, members),
        recovery: recorder::recovery(cluster).unsigned_abs(),
        limits: find_limits(cluster, members),
        keeps_history: cluster.spec.options.as_ref().is_some_and(|options| options.never_compacts()),
        data_replaced: in_place.map_or(0, |at| at.0.as_second()).max(recorder::recovery(cluster)),
        // See `fit_prefix_restore_pod`.
        keeps_record: false,
        source: restore.spec.source.as_ref().map(|source| inputs.source(source, tls)),
        cluster_id: restore.spec.cluster_id.clone(),
        revision: restore.spec.revision,
        undo: (restore.spec.undo.clone())
            .map(|UndoSpec { revisions, deletes }| task::Undo { revisions, only_deletes: deletes }),
        scratch: SCRATCH.into(),
        name: owner.name.to_owned(),
        uid: owner.uid.to_owned(),
        created: restore.creation_timestamp().map_or(0, |time| time.0.as_second()),
        expires: expires.map(|at| (at.0 / 1_000).cast_signed()),
        prefix: restore.spec.prefix.clone(),
        patterns: restore.spec.patterns.clone(),
        allows_old_encryption_key: restore.spec.allow_old_encryption_key,
        existing_keys: match restore.spec.existing_keys {
            None | Some(ExistingKeys::Refuse) => task::ExistingKeys::Refuse,
            Some(ExistingKeys::Keep) => task::ExistingKeys::Keep,
            Some(ExistingKeys::Replace) => task::ExistingKeys::Replace,
        },
        keep_writes_after: restore.spec.keep_writes_after,
        is_dry_run: restore.spec.dry_run,
    });
    let mut pod =
        agent_pod(&owner, names::snapshot_pod(owner.name, owner.uid), inputs, &task, cluster, image);
    // A restored Pod has no owner, and would run unseen.
    pod.labels_mut().insert(labels::VELERO_EXCLUDE.to_owned(), "true".to_owned());
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

/// Completes the Pod of a prefix restore with what other objects tell: the cluster's `snapshots`, and whether another restore has not ended.
pub(crate) fn fit_prefix_restore_pod(pod: &mut Pod, snapshots: &[Arc<EtcdSnapshot>], has_rival: bool) {
    edit_task(pod, |task| {
        if let Task::RestorePrefix(restore) = task {
            restore.keeps_record = has_rival;
        }
    });
    // Without a request, GKE Autopilot evicts the Pod at 1 GiB.
    let largest = snapshots.iter().filter_map(|snapshot| sample::unpacked_size(snapshot)).max();
    let mut resources = sizing::current(pod);
    let is_chosen =
        resources.requests.iter().chain(&resources.limits).any(|all| all.contains_key(sizing::SCRATCH));
    if let Some(size) = largest.filter(|size| *size > SMALL_SNAPSHOT && !is_chosen) {
        // The snapshot, the database that is rebuilt from it, and the keys. Without a limit, a LimitRange may add one below the request.
        for (amounts, copies) in [(&mut resources.requests, 3), (&mut resources.limits, 10)] {
            let room = Quantity(format!("{}Mi", copies * size.div_ceil(1 << 20)));
            amounts.get_or_insert_default().insert(sizing::SCRATCH.to_owned(), room);
        }
        sizing::resize(pod, &resources);
    }
}

/// The least that the member's client port asks for.
fn served_tls(member: &EtcdMember) -> ClientTlsMode {
    match member
        .spec
        .tls
        .as_ref()
        .filter(|tls| tls.client_server_secret_ref.is_some() && !tls.client_also_plain)
    {
        Some(tls) if tls.client_mtls => ClientTlsMode::Mutual,
        Some(_) => ClientTlsMode::Server,
        None => ClientTlsMode::None,
    }
}

/// When a restore that has not begun expires, `at_least` after its creation. None if it acts only on an empty prefix, or not at all.
pub(crate) fn prefix_restore_expires(
    restore: &EtcdPrefixRestore,
    cluster: &EtcdCluster,
    at_least: std::time::Duration,
) -> Option<Time> {
    let created = restore.creation_timestamp()?.0.as_millisecond().unsigned_abs();
    let patience =
        expiry::patience(u64::try_from(cluster.spec.progress_deadline_seconds).unwrap_or_default());
    let acts_on_live_keys = restore.spec.undo.is_some()
        || restore.spec.existing_keys.is_some_and(|word| word != ExistingKeys::Refuse);
    (acts_on_live_keys && !restore.spec.dry_run).then(|| Time(created) + patience.max(at_least))
}

/// A Pod in which the agent runs `task` until it succeeds.
fn agent_pod(
    owner: &Owner<'_>,
    name: String,
    mut inputs: ContainerInputs,
    task: &Task,
    cluster: &EtcdCluster,
    image: &str,
) -> Pod {
    inputs.env.push(task_variable(task));
    let (service_account_name, identity) = (inputs.account.clone(), inputs.labels.clone());
    let (container, volumes) = inputs.container(names::SNAPSHOT_CONTAINER, image, &[AGENT, RUN]);
    let generation = cluster.metadata.generation.unwrap_or_default().to_string();
    let annotations = BTreeMap::from([(labels::CLUSTER_GENERATION.to_owned(), generation)]);
    let asked = ObservedClusterSpec::from(&cluster.spec);
    let members = super::revision::unless_paused(cluster, &asked);
    let mut metadata = owner.meta(name, BTreeMap::new(), annotations, members.additional_metadata.as_ref());
    // The owner's deletion need not wait for this Pod, so the operator needs no RBAC permission on the owner's finalizers.
    for reference in metadata.owner_references.iter_mut().flatten() {
        reference.block_owner_deletion = None;
    }
    let spec = PodSpec {
        service_account_name,
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        containers: vec![container],
        volumes: some(volumes),
        ..Default::default()
    };
    let mut pod = Pod { metadata, spec: Some(spec), status: None };
    inherited::inherit(&mut pod, &cluster.name_any(), &members);
    pod.labels_mut().extend(identity);
    sizing::resize(&mut pod, &sizing::default_resources(cluster));
    pod
}

/// Applies `spec.helperPods`.
fn with_helper_spec(mut pod: Pod, cluster: &EtcdCluster, precedence: Precedence) -> Pod {
    let settings = cluster.spec.helper_pods.clone().unwrap_or_default();
    let resources =
        sizing::overlaid(sizing::current(&pod), &settings.resources.unwrap_or_default(), precedence);
    sizing::resize(&mut pod, &resources);
    if let Some(nodes) = settings.node_selector.filter(|_| matches!(precedence, Precedence::Spec)) {
        let spec = pod.spec.get_or_insert_default();
        spec.node_selector = Some(nodes);
        spec.affinity.iter_mut().for_each(|affinity| affinity.node_affinity = None);
    }
    let (spec, proxy) = (pod.spec.get_or_insert_default(), settings.proxy.unwrap_or_default());
    // EKS Pod Identity sends the token of the ServiceAccount over plain HTTP. A proxy chosen by the spec's author must not
    // see it.
    let plain = proxy.http_proxy.filter(|_| spec.service_account_name.is_none());
    let mut inputs = ContainerInputs::default();
    for (name, value) in
        [("HTTPS_PROXY", proxy.https_proxy), ("HTTP_PROXY", plain), ("NO_PROXY", proxy.no_proxy)]
    {
        if let Some(value) = value {
            inputs.set(name, value.trim());
        }
    }
    inputs.add_to(pod)
}

/// Whether this Pod of a member fills its volume with a snapshot. No other Pod of a member has this restart policy.
pub(crate) fn is_restore(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.restart_policy.as_deref() == Some("OnFailure"))
}

/// Applies `spec.helperPods` to a member's Pod if it restores a snapshot. The EtcdMember has no copy of that field, so that
/// changing it restarts no member.
pub(crate) fn with_helper_settings(mut pod: Pod, cluster: Option<&EtcdCluster>) -> Pod {
    let Some(cluster) = cluster.filter(|_| is_restore(&pod)) else { return pod };
    let mut inputs = ContainerInputs::default();
    let in_place = cluster.status.as_ref().and_then(|status| status.restore_in_place.as_ref());
    let in_place = in_place.filter(|restore| restore.member == pod.name_any());
    let is_new_cluster = in_place.is_none() && cluster.spec.restore_in_place.is_none();
    if secret::generated_root_secret(cluster).is_some()
        || (is_new_cluster && secret::root_secret_name(cluster).is_some())
    {
        let own = names::root_password(&cluster.name_any());
        inputs.secret(variables::RESTORED_PASSWORD, &own, secret::PASSWORD, true);
    } else if let Some(secret) =
        secret::root_secret_name(cluster).filter(|_| cluster.spec.restore_in_place.is_some())
    {
        // Without a quorum, the operator cannot update its own copy of the password.
        inputs.secret(variables::SPEC_PASSWORD, &secret, secret::PASSWORD, true);
    }
    edit_task(&mut pod, |task| {
        if let Task::Restore(Restore { replaces, .. }) = task {
            *replaces = in_place.map(|restore| Replaced {
                cluster_id: restore.cluster_id.clone(),
                requested_at: restore.requested_at.as_ref().map(|time| time.0),
            });
        }
    });
    inputs.add_to(with_helper_spec(pod, cluster, Precedence::Larger))
}

/// The volume that the agent is copied to.
fn tools() -> Volume {
    volumes::empty_dir("tools", Default::default())
}

/// The init container that copies the agent into [`tools`].
fn install_container(image: &str) -> Container {
    let mut install = ContainerInputs::default();
    install.mount(tools(), TOOLS, false);
    install.container(names::INSTALL_CONTAINER, image, &[AGENT, names::INSTALL_CONTAINER]).0
}

/// Turns a new member's Pod into one that fills the volume from a snapshot instead of running etcd. The agent runs in etcd's
/// image, so that the data is written by the version that will use it.
///
/// # Errors
/// If the operator's image is not known.
pub(super) fn restore_pod(
    mut pod: Pod,
    member: &EtcdMember,
    restore: &RestoreSpec,
    initial_cluster: &str,
    image: Option<&str>,
) -> Result<Pod, BuildError> {
    let image = image.ok_or(BuildError::NoOperatorImage)?;
    let install = install_container(image);

    let mut inputs = ContainerInputs::default();
    let own = names::root_password(&member.spec.cluster_name);
    let in_place = member.annotations().get(labels::RESTORE_REVISION).map(|revision| {
        let revision = revision.parse().map_err(|_| BuildError::NoRevision(revision.clone()))?;
        Ok::<_, BuildError>(InPlace { revision, quota: EtcdOptions::quota(member.spec.options.as_ref()) })
    });
    if in_place.is_some() {
        inputs.secret(variables::PASSWORD, &own, secret::PASSWORD, true);
        inputs.secret(variables::NEXT_PASSWORD, &own, secret::NEXT_PASSWORD, true);
    }
    // Tells the agent whether the spec has a password, in case the data has authentication enabled.
    inputs.secret(variables::USERNAME, &own, secret::USERNAME, true);
    inputs.mount(tools(), TOOLS, true);
    let task = Task::Restore(Restore {
        source: inputs.source(&restore.source, served_tls(member)),
        member: Member {
            data_dir: DATA_DIR.into(),
            name: member.name_any(),
            initial_cluster: initial_cluster.to_owned(),
            token: member.spec.cluster_token.clone(),
            peer_urls: address::peer_url(member),
        },
        in_place: in_place.transpose()?,
        // `with_helper_settings` knows the EtcdCluster.
        replaces: None,
    });
    inputs.env.push(task_variable(&task));
    let (account, identity) = (inputs.account.clone(), inputs.labels.clone());
    let agent = format!("{TOOLS}/agent");
    let (mut container, volumes) = inputs.container(names::RESTORE_CONTAINER, "", &[agent.as_str(), RUN]);

    if let Some(spec) = &mut pod.spec {
        let data = Some(names::DATA_VOLUME);
        if let Some(etcd) = spec.containers.pop() {
            container.image = etcd.image;
            // The Pod must be scheduled to a node that has room for the member.
            container.resources = etcd.resources;
            let mounts =
                etcd.volume_mounts.into_iter().flatten().filter(|mount| Some(mount.name.as_str()) == data);
            container.volume_mounts.get_or_insert_default().extend(mounts);
        }
        spec.volumes = spec.volumes.take().map(|had| {
            had.into_iter().filter(|volume| Some(volume.name.as_str()) == data).chain(volumes).collect()
        });
        spec.service_account_name = account;
        spec.init_containers = Some(vec![install]);
        spec.containers = vec![container];
        if let Some(affinity) = &mut spec.affinity {
            inherited::relax(affinity, &member.spec.cluster_name, &super::labels_of(member));
        }
    }
    inherited::inherit(&mut pod, &member.spec.cluster_name, &ObservedClusterSpec::from(&member.spec));
    pod.labels_mut().extend(identity);
    let resources = sizing::current(&pod);
    sizing::resize(&mut pod, &resources);
    Ok(pod)
}
