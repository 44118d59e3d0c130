//! Builds the helper Pods, in which the agent stores, deletes and restores snapshots.

pub(super) mod inherited;
mod location;
pub(super) mod recorder;
pub(super) mod recovery;
pub(super) mod retention;
pub(super) mod sample;
pub(super) mod sizing;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{
    ClientTlsMode, EtcdCluster, EtcdMember, EtcdOptions, EtcdPrefixRestore, EtcdSnapshot, ExistingKeys,
    ObservedClusterSpec, RestoreSpec, bytes, labels, names,
};
use etcd_operator_core::{time::Time, topics::recovery::expiry};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapKeySelector, Container, EnvVar, EnvVarSource, KeyToPath, Pod, PodSpec,
    SecretKeySelector, SecurityContext, Volume, VolumeMount,
};
use kube::ResourceExt;

use self::sizing::Precedence;
use super::{BuildError, Owner, address, flags::DATA_DIR, literal, scheduling::some, volumes};
use crate::resources::secret;

/// The agent in the operator's image.
pub const AGENT: &str = "/etcd-operator-agent";
/// Where the volume for snapshots is mounted. A part of the URI in the status.
const SNAPSHOTS: &str = "/snapshot/data";
/// Where the volume with a snapshot to restore is mounted.
const SOURCE: &str = "/restore/src";
/// Where the restore of a prefix unpacks a snapshot.
const SCRATCH: &str = "/scratch";
/// Where the agent is copied, so that it can run in etcd's image.
const TOOLS: &str = "/tools";
const PKI: &str = "/etc/etcd/pki";
const CA: &str = "/etc/etcd/pki/ca";
const CLIENT: &str = "/etc/etcd/pki/client";

/// The environment variables and volumes of a container.
#[derive(Default)]
struct ContainerInputs {
    env: Vec<EnvVar>,
    volumes: Vec<(Volume, VolumeMount)>,
    /// The ServiceAccount that the Pod needs.
    account: Option<String>,
    /// The labels that it needs for the identity of that account.
    labels: BTreeMap<String, String>,
}

impl ContainerInputs {
    fn set(&mut self, name: &str, value: impl Into<String>) {
        let value = Some(literal(&value.into()));
        self.env.push(EnvVar { name: name.to_owned(), value, value_from: None });
    }

    /// A variable from a key of a Secret. The container waits for the key, unless it is optional.
    fn secret(&mut self, name: &str, secret: &str, key: &str, optional: bool) {
        let optional = optional.then_some(true);
        let selector = SecretKeySelector { name: secret.to_owned(), key: key.to_owned(), optional };
        let source = EnvVarSource { secret_key_ref: Some(selector), ..Default::default() };
        self.env.push(EnvVar { name: name.to_owned(), value: None, value_from: Some(source) });
    }

    fn mount(&mut self, volume: Volume, path: &str, read_only: bool) {
        let mount = volumes::mount(&volume.name, path, read_only);
        self.volumes.push((volume, mount));
    }

    /// Mounts only these keys of a Secret, as far as they exist.
    fn files(&mut self, name: &str, secret: String, keys: &[&str], path: &str) {
        let items = keys.iter().map(|key| KeyToPath { key: (*key).into(), path: (*key).into(), mode: None });
        let mut volume = volumes::secret(name, secret, Some(items.collect()));
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, path, true);
    }

    /// Which snapshot, and where it is stored.
    fn snapshot(&mut self, snapshot: &EtcdSnapshot, uid: &str, read_only: bool) {
        self.set("SNAPSHOT_NAME", snapshot.name_any());
        self.set("SNAPSHOT_UID", uid);
        self.location(&snapshot.spec.destination, SNAPSHOTS, read_only);
    }

    /// The size limits that every member accepts, also during a rollout.
    fn limits(&mut self, cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) {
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
        self.set("MAX_DATABASE_BYTES", database.to_string());
        self.set("MAX_REQUEST_BYTES", request.to_string());
        self.set("MAX_TXN_OPS", operations.to_string());
        if cluster.spec.options.as_ref().is_some_and(|options| options.never_compacts()) {
            self.set("KEEPS_HISTORY", "true");
        }
    }

    /// How the cluster protects the keys that the agent copies without their database.
    fn protection(&mut self, cluster: &EtcdCluster) {
        self.set("CLUSTER_CLIENT_TLS", cluster.protected_spec().client_tls_mode().as_str());
        if cluster.spec.auth.as_ref().is_some_and(|auth| auth.enabled) {
            self.set("CLUSTER_AUTH", "true");
        }
    }

    /// The endpoints, certificates and credentials for the cluster's members.
    fn etcd(&mut self, cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let secure = address::connects_with_tls(cluster, members.first().map(|member| &**member));
        let scheme = if secure { names::Scheme::Https } else { names::Scheme::Http };
        // The Service comes last, because certificates need not have its name as a SAN. It reaches members that joined
        // later.
        let url =
            |m: &Arc<EtcdMember>| names::client_url(scheme, &m.name_any(), &address::service(m), &namespace);
        let mut urls: Vec<String> = members.iter().map(url).collect();
        urls.sort_unstable();
        let service = names::client_service(&name);
        urls.push(format!("{}://{service}.{namespace}.svc:{}", scheme.as_str(), names::CLIENT_PORT));
        self.set("ETCD_ENDPOINTS", urls.join(","));
        self.set("CLUSTER_NAME", format!("{namespace}/{name}"));
        if let Some(created) = cluster.creation_timestamp() {
            self.set("CLUSTER_CREATED_AT", created.0.to_string());
        }
        self.set("RECOVERY", recorder::recovery(cluster).to_string());
        // An address may lead to another cluster, if one of its Pods has taken over the IP.
        let id = cluster.status.as_ref().and_then(|status| status.cluster_id.clone());
        self.set("ETCD_CLUSTER_ID", id.unwrap_or_default());
        if secure {
            let tls = cluster.spec.tls.clone().unwrap_or_default();
            // The Secret that members mount, which may lag behind the spec.
            let mounted = members
                .iter()
                .filter_map(|member| member.spec.tls.as_ref()?.client_server_secret_ref.as_ref());
            let mounted = mounted.map(|secret| secret.name.clone()).next();
            let server = mounted.or_else(|| tls.server_secret(&name)).unwrap_or_default();
            let own = tls.operator_secret(&name).filter(|own| !own.is_empty());
            // Members may not accept the spec's client certificate yet, or still require one that the spec no longer names. They
            // accept their own.
            let mutual =
                members.iter().any(|member| member.spec.tls.as_ref().is_some_and(|tls| tls.client_mtls));
            let keys: &[&str] = if mutual { &["ca.crt", "tls.crt", "tls.key"] } else { &["ca.crt"] };
            self.files("ca", server, keys, CA);
            self.set("ETCD_TLS_CA_PATH", format!("{CA}/ca.crt"));
            // A rotation may move the members to the other copy while this Pod runs.
            let copies = names::certificate_copies(&names::server_certificate(&name));
            for (volume, copy) in ["copy-a", "copy-b"].into_iter().zip(copies) {
                self.files(volume, copy, keys, &format!("{PKI}/{volume}"));
            }
            self.set("ETCD_TLS_COPIES", format!("{PKI}/copy-a {PKI}/copy-b"));
            if let Some(own) = own {
                self.files("client", own, &["tls.crt", "tls.key"], CLIENT);
                self.set("ETCD_TLS_CERT_PATH", format!("{CLIENT}/tls.crt"));
                self.set("ETCD_TLS_KEY_PATH", format!("{CLIENT}/tls.key"));
            }
        }
        // The operator's own Secret has root's current password, even if the spec's Secret has changed. It may be created
        // after this Pod: the kubelet reads it at each start of the container.
        if secret::root_secret_name(cluster).is_some() && !address::withholds_password(cluster, members) {
            let own = names::root_password(&name);
            self.secret("ETCD_USERNAME", &own, secret::USERNAME, true);
            self.secret("ETCD_PASSWORD", &own, secret::PASSWORD, true);
        }
    }

    /// Adds these variables to the agent's container.
    fn add_to(self, mut pod: Pod) -> Pod {
        if let Some(agent) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
            agent.env.get_or_insert_default().extend(self.env);
        }
        pod
    }

    fn container(self, name: &str, image: &str, command: &[&str]) -> (Container, Vec<Volume>) {
        let (volumes, mounts) = self.volumes.into_iter().unzip();
        let container = Container {
            name: name.to_owned(),
            image: Some(image.to_owned()),
            command: Some(command.iter().map(|word| (*word).to_owned()).collect()),
            env: Some(self.env),
            volume_mounts: Some(mounts),
            security_context: Some(SecurityContext {
                allow_privilege_escalation: Some(false),
                read_only_root_filesystem: Some(true),
                capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
                ..Default::default()
            }),
            ..Default::default()
        };
        (container, volumes)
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
    inputs.etcd(cluster, members);
    inputs.snapshot(snapshot, owner.uid, false);
    // Tells a drill in another Kubernetes cluster from a successor in this one.
    let root_ca =
        ConfigMapKeySelector { name: "kube-root-ca.crt".into(), key: "ca.crt".into(), optional: Some(true) };
    let value_from = Some(EnvVarSource { config_map_key_ref: Some(root_ca), ..Default::default() });
    inputs.env.push(EnvVar { name: "KUBE_ROOT_CA".to_owned(), value: None, value_from });
    let name = names::snapshot_pod(owner.name, owner.uid);
    if let Some(prefix) = &snapshot.spec.prefix {
        inputs.set("KEY_PREFIX", prefix);
        inputs.protection(cluster);
    } else {
        let spec = cluster.protected_spec();
        inputs.set("CLUSTER_CLIENT_TLS", spec.client_tls_mode().as_str());
        spec.record().iter().for_each(|record| inputs.set("CLUSTER_SPEC", record.to_string()));
    }
    if let Some(continuous) = snapshot.annotations().get(labels::CONTINUOUS) {
        inputs.set("CONTINUOUS", continuous);
    }
    // A separate command, because an older agent would ignore the variable and save the keys of all tenants.
    let command = if snapshot.spec.prefix.is_some() { "save-prefix" } else { names::SNAPSHOT_CONTAINER };
    Ok(with_helper_spec(agent_pod(&owner, name, inputs, command, cluster, image), cluster, Precedence::Spec))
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
    inputs.etcd(cluster, members);
    inputs.limits(cluster, members);
    // While TLS is being turned on, members still accept what the spec no longer does.
    let tls = members
        .iter()
        .map(|member| served_tls(member))
        .fold(cluster.protected_spec().client_tls_mode(), Ord::min);
    inputs.source(&restore.spec.source, tls);
    let id = cluster.status.as_ref().and_then(|status| status.cluster_id.clone());
    inputs.set("RESTORE_REPLACES", id.unwrap_or_default());
    inputs.set("SCRATCH_DIR", SCRATCH);
    inputs.mount(volumes::empty_dir("scratch", Default::default()), SCRATCH, false);
    inputs.set("KEY_PREFIX", &restore.spec.prefix);
    inputs.set("RESTORE_UID", owner.uid);
    inputs.set("RESTORE_NAME", owner.name);
    let created = restore.creation_timestamp().map_or(0, |time| time.0.as_second());
    inputs.set("RESTORE_CREATED", created.to_string());
    let in_place =
        cluster.status.as_ref().and_then(|status| status.restore_in_place.as_ref()?.replaced_at.as_ref());
    let replaced = in_place.map_or(0, |at| at.0.as_second()).max(recorder::recovery(cluster));
    inputs.set("DATA_REPLACED", replaced.to_string());
    restore.spec.existing_keys.iter().for_each(|word| inputs.set("EXISTING_KEYS", format!("{word:?}")));
    restore.spec.keep_writes_after.iter().for_each(|at| inputs.set("KEEP_WRITES_AFTER", at.to_string()));
    // The agent cannot tell a blocked start from a slow one, so it allows more time.
    if let Some(at) = prefix_restore_expires(restore, cluster, expiry::UNATTENDED) {
        inputs.set("RESTORE_EXPIRES", (at.0 / 1_000).to_string());
    }
    let name = names::snapshot_pod(owner.name, owner.uid);
    // A separate command, because an older agent would ignore a variable and write the keys.
    let command = if restore.spec.dry_run { "compare-prefix" } else { "restore-prefix" };
    let mut pod = agent_pod(&owner, name, inputs, command, cluster, image);
    // A restored Pod has no owner, and would run unseen.
    pod.labels_mut().insert(labels::VELERO_EXCLUDE.to_owned(), "true".to_owned());
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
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
    let acts_on_live_keys = restore.spec.existing_keys.is_some_and(|word| word != ExistingKeys::Refuse);
    (acts_on_live_keys && !restore.spec.dry_run).then(|| Time(created) + patience.max(at_least))
}

/// A Pod in which the agent runs `command` until it succeeds.
fn agent_pod(
    owner: &Owner<'_>,
    name: String,
    inputs: ContainerInputs,
    command: &str,
    cluster: &EtcdCluster,
    image: &str,
) -> Pod {
    let (service_account_name, identity) = (inputs.account.clone(), inputs.labels.clone());
    let (container, volumes) = inputs.container(names::SNAPSHOT_CONTAINER, image, &[AGENT, command]);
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
pub(crate) fn with_helper_settings(pod: Pod, cluster: Option<&EtcdCluster>) -> Pod {
    let Some(cluster) = cluster.filter(|_| is_restore(&pod)) else { return pod };
    let mut inputs = ContainerInputs::default();
    let in_place = cluster.status.as_ref().and_then(|status| status.restore_in_place.as_ref());
    let in_place = in_place.filter(|restore| restore.member == pod.name_any());
    let is_new_cluster = in_place.is_none() && cluster.spec.restore_in_place.is_none();
    if secret::generated_root_secret(cluster).is_some()
        || (is_new_cluster && secret::root_secret_name(cluster).is_some())
    {
        let own = names::root_password(&cluster.name_any());
        inputs.secret("RESTORE_ROOT_PASSWORD", &own, secret::PASSWORD, true);
    } else if let Some(secret) =
        secret::root_secret_name(cluster).filter(|_| cluster.spec.restore_in_place.is_some())
    {
        // Without a quorum, the operator cannot update its own copy of the password.
        inputs.secret("ETCD_SPEC_PASSWORD", &secret, secret::PASSWORD, true);
    }
    if let Some(restore) = in_place {
        inputs.set("RESTORE_REPLACES", &restore.cluster_id);
        restore.requested_at.iter().for_each(|time| inputs.set("RESTORE_REQUESTED_AT", time.0.to_string()));
    }
    inputs.add_to(with_helper_spec(pod, cluster, Precedence::Larger))
}

/// The volume that the agent is copied to.
fn tools() -> Volume {
    volumes::empty_dir("tools", Default::default())
}

/// The init container that copies the agent into [`tools`].
fn install_container(image: &str) -> Container {
    let mut install = ContainerInputs::default();
    install.set("TOOLS_DEST_DIR", TOOLS);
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
    inputs.set("ETCD_DATA_DIR", DATA_DIR);
    inputs.set("ETCD_MEMBER_NAME", member.name_any());
    inputs.set("ETCD_INITIAL_CLUSTER", initial_cluster);
    inputs.set("ETCD_INITIAL_CLUSTER_TOKEN", &member.spec.cluster_token);
    inputs.set("ETCD_PEER_URLS", address::peer_url(member));
    let own = names::root_password(&member.spec.cluster_name);
    // A restore in place, which starts etcd on the data as a test.
    if let Some(revision) = member.annotations().get(labels::RESTORE_REVISION) {
        inputs.set("RESTORE_REVISION", revision);
        inputs.set("QUOTA_BYTES", EtcdOptions::quota(member.spec.options.as_ref()).to_string());
        inputs.secret("ETCD_PASSWORD", &own, secret::PASSWORD, true);
        inputs.secret("ETCD_NEXT_PASSWORD", &own, secret::NEXT_PASSWORD, true);
    }
    // Tells the agent whether the spec has a password, in case the data has authentication enabled.
    inputs.secret("ETCD_USERNAME", &own, secret::USERNAME, true);
    inputs.mount(tools(), TOOLS, true);
    inputs.source(&restore.source, served_tls(member));
    let (account, identity) = (inputs.account.clone(), inputs.labels.clone());
    let agent = format!("{TOOLS}/agent");
    let (mut container, volumes) =
        inputs.container(names::RESTORE_CONTAINER, "", &[agent.as_str(), "restore-agent"]);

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
