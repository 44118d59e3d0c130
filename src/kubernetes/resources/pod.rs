//! Builds a member's Pod.
//!
//! The join instruction is in two annotations, which the kubelet reads into variables at each start of the container. It can
//! therefore change with the member's phase without a new Pod.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdMember, Jwt, StorageMedium, labels, names};
use etcd_operator_core::{certificates::Port, stage::Stage, view::JoinInstruction};
use k8s_openapi::{
    api::core::v1::{
        Capabilities, Container, ContainerPort, EmptyDirVolumeSource, EnvVar, EnvVarSource, HTTPGetAction,
        KeyToPath, ObjectFieldSelector, Pod, PodSpec, Probe, SecurityContext, Volume, VolumeMount,
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};

use super::{
    BuildError, Owner, address, agent,
    flags::{self, CLIENT_TLS_DIR, CRL_DIR, CRL_FLAG, DATA_DIR, JOIN_CLUSTER, JOIN_STATE, PEER_TLS_DIR},
    pod_defaults::{PodSettings, resources},
    pre_stop,
    publish_ip::publish_ip_first,
    scheduling::{scheduling, some},
    secret::CRL,
    security_context, volumes, waiting,
};

// The Go operator's names. Injectors and admission policies look for them.
const CLIENT_TLS_VOLUME: &str = "tls-client";
const PEER_TLS_VOLUME: &str = "tls-peer";
const AUTO_TLS_VOLUME: &str = "auto-tls";

pub(crate) const JWT_VOLUME: &str = "jwt";
const CRL_VOLUME: &str = "crl";

/// The member's Pod, which starts etcd as `instruction` says, or first fills its volume with a snapshot.
///
/// # Errors
/// If the member was not read from the API server, its version is one without known flags, or the agent's image is not
/// known.
pub fn pod(
    member: &EtcdMember,
    settings: &PodSettings,
    instruction: &JoinInstruction,
) -> Result<Pod, BuildError> {
    let pod = build(member, settings, instruction, flags::args(member)?)?;
    match (&member.spec.restore, instruction) {
        (Some(restore), JoinInstruction::New { initial_cluster }) => {
            agent::restore_pod(pod, member, restore, initial_cluster, settings.operator_image.as_deref())
        }
        _ => {
            let pod = publish_ip_first(pod, member, instruction);
            let pod = waiting::hold(pod, instruction, settings.operator_image.as_deref());
            Ok(evictable(pre_stop::with(pod), member))
        }
    }
}

/// The Pod in which the survivor of a recovery runs once. The kubelet never restarts it, because each start with
/// `--force-new-cluster` would drop the members that have joined since. It has the member's name, so that no other Pod of
/// the member can exist. Unless `keeps_revision`, the agent runs etcd and raises the revision.
///
/// # Errors
/// See [`pod`].
pub fn recovery_pod(
    member: &EtcdMember,
    settings: &PodSettings,
    instruction: &JoinInstruction,
    keeps_revision: bool,
) -> Result<Pod, BuildError> {
    let mut pod = build(member, settings, instruction, flags::recovery_args(member)?)?;
    if let Some(spec) = &mut pod.spec {
        spec.restart_policy = Some("Never".to_owned());
        if !keeps_revision {
            let image = settings.operator_image.as_deref().ok_or(BuildError::NoOperatorImage)?;
            agent::recovery::raise_revision(spec, image);
        }
    }
    Ok(evictable(pod, member))
}

/// Makes etcd read the CRL in this Secret. Returns whether the Pod runs etcd.
pub(crate) fn mount_crl(pod: &mut Pod, secret: String) -> bool {
    let Some(spec) = &mut pod.spec else { return false };
    let Some(etcd) = spec.containers.iter_mut().find(|c| c.name == names::CONTAINER) else { return false };
    etcd.args.get_or_insert_default().push(format!("--{CRL_FLAG}={CRL_DIR}/{CRL}"));
    etcd.volume_mounts.get_or_insert_default().push(volumes::mount(CRL_VOLUME, CRL_DIR, true));
    // The volume is not optional and names its key. So the kubelet keeps the last file if the Secret or the key is deleted.
    let key = KeyToPath { key: CRL.to_owned(), path: CRL.to_owned(), mode: None };
    spec.volumes.get_or_insert_default().push(volumes::secret(CRL_VOLUME, secret, Some(vec![key])));
    true
}

fn evictable(mut pod: Pod, member: &EtcdMember) -> Pod {
    let annotation = safe_to_evict(member, &pod.metadata);
    pod.metadata.annotations.get_or_insert_default().extend(annotation);
    pod
}

/// The annotation that lets the cluster autoscaler evict a member, within its PDB. None if the data would go with the Pod, or
/// if the spec or the Pod has a value already.
pub(crate) fn safe_to_evict(member: &EtcdMember, pod: &ObjectMeta) -> Option<(String, String)> {
    let of_spec = member.spec.additional_metadata.as_ref().map(|extra| &extra.annotations);
    let set = of_spec.into_iter().chain(&pod.annotations).any(|all| all.contains_key(labels::SAFE_TO_EVICT));
    let on_volume = member.spec.storage.medium == StorageMedium::Volume;
    (on_volume && !set).then(|| (labels::SAFE_TO_EVICT.to_owned(), "true".to_owned()))
}

fn build(
    member: &EtcdMember,
    settings: &PodSettings,
    instruction: &JoinInstruction,
    args: Vec<String>,
) -> Result<Pod, BuildError> {
    let owner = Owner::of(member)?;
    let spec = &member.spec;
    let mut security = security_context(spec.pod_security_context.as_ref());
    if spec.pod_security_context.is_none() && address::data_dir_subpath(member).is_some() {
        // Root has written to the volume of an adopted member, and perhaps below a directory that looks right.
        security.fs_group_change_policy = Some("Always".to_owned());
    }
    Ok(Pod {
        metadata: owner.meta(
            owner.name.to_owned(),
            labels::for_member(&spec.cluster_name, owner.name),
            annotations(member, instruction),
            spec.additional_metadata.as_ref(),
        ),
        spec: Some(PodSpec {
            hostname: Some(owner.name.to_owned()),
            subdomain: Some(address::service(member)),
            restart_policy: Some("Always".to_owned()),
            automount_service_account_token: Some(false),
            // Each Service would become a dozen variables, and etcd takes ETCD_* for flags.
            enable_service_links: Some(false),
            security_context: Some(security),
            image_pull_secrets: some(spec.image_pull_secrets.clone()),
            containers: vec![container(member, settings, args)],
            volumes: Some(volumes(member, &names::pvc(owner.name))),
            ..scheduling(member)
        }),
        status: None,
    })
}

fn annotations(member: &EtcdMember, instruction: &JoinInstruction) -> BTreeMap<String, String> {
    let generation = member.metadata.generation.unwrap_or_default().to_string();
    let mut annotations = instruction_annotations(instruction);
    annotations.insert(labels::MEMBER_GENERATION.to_owned(), generation);
    annotations
}

/// The annotations that carry the join instruction.
pub fn instruction_annotations(instruction: &JoinInstruction) -> BTreeMap<String, String> {
    BTreeMap::from([
        (labels::INITIAL_CLUSTER.to_owned(), instruction.initial_cluster().to_owned()),
        (labels::INITIAL_CLUSTER_STATE.to_owned(), instruction.state().to_owned()),
    ])
}

/// The join instruction that a Pod's annotations carry. None if they are missing or damaged.
pub fn read_instruction(annotations: Option<&BTreeMap<String, String>>) -> Option<JoinInstruction> {
    let annotations = annotations?;
    let initial_cluster = annotations.get(labels::INITIAL_CLUSTER)?.clone();
    match annotations.get(labels::INITIAL_CLUSTER_STATE)?.as_str() {
        "" => Some(JoinInstruction::Wait),
        "new" => Some(JoinInstruction::New { initial_cluster }),
        "existing" => Some(JoinInstruction::Existing { initial_cluster }),
        _ => None,
    }
}

fn container(member: &EtcdMember, settings: &PodSettings, args: Vec<String>) -> Container {
    Container {
        name: names::CONTAINER.to_owned(),
        image: Some(settings.etcd_image(
            member.spec.image_repository.as_deref(),
            &member.spec.version,
            member.spec.image_tag_suffix.as_deref(),
        )),
        command: Some(vec!["etcd".to_owned()]),
        args: Some(args),
        env: Some(vec![
            from_annotation(JOIN_CLUSTER, labels::INITIAL_CLUSTER),
            from_annotation(JOIN_STATE, labels::INITIAL_CLUSTER_STATE),
        ]),
        ports: Some(vec![
            port("client", names::CLIENT_PORT),
            port("peer", names::PEER_PORT),
            port("metrics", names::METRICS_PORT),
        ]),
        resources: Some(resources(member.spec.resources.clone())),
        volume_mounts: Some(mounts(member)),
        startup_probe: Some(startup_probe(member)),
        readiness_probe: Some(readiness_probe()),
        liveness_probe: Some(liveness_probe()),
        // etcd's last log lines then arrive with the Pod's status, so the operator need not read logs.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn from_annotation(variable: &str, annotation: &str) -> EnvVar {
    EnvVar {
        name: variable.to_owned(),
        value: None,
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: format!("metadata.annotations['{annotation}']"),
            }),
            ..Default::default()
        }),
    }
}

fn port(name: &str, port: u16) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        ..Default::default()
    }
}

fn probe(path: &str) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("metrics".to_owned()),
            scheme: Some("HTTP".to_owned()),
            ..Default::default()
        }),
        success_threshold: Some(1),
        ..Default::default()
    }
}

/// Every second, so that a start is noticed at once, and for two hours: at 5 MB/s that is 36 GB of snapshot, four times
/// etcd's largest advised database. Killing a member that is catching up only makes it start over.
///
/// The readiness probe begins after it, and fails on a learner with a Warning Event. A small cluster promotes a new member
/// within two seconds.
fn startup_probe(member: &EtcdMember) -> Probe {
    let joins = !member.spec.bootstrap && member.status.as_ref().is_none_or(|status| !status.is_voter);
    Probe {
        initial_delay_seconds: joins.then_some(2),
        period_seconds: Some(1),
        timeout_seconds: Some(5),
        failure_threshold: Some(7_200),
        ..probe("/livez")
    }
}

/// `/readyz` does a linearizable read, which etcd times out after 7 s (5 s and two election timeouts). A shorter timeout
/// would hide etcd's answer.
fn readiness_probe() -> Probe {
    Probe {
        period_seconds: Some(5),
        timeout_seconds: Some(8),
        failure_threshold: Some(2),
        ..probe("/readyz")
    }
}

/// Without its read of the database, which blocks for as long as a defragmentation takes. Two minutes without an answer is a
/// process that hangs.
fn liveness_probe() -> Probe {
    Probe {
        period_seconds: Some(10),
        timeout_seconds: Some(10),
        failure_threshold: Some(12),
        ..probe("/livez?exclude=serializable_read")
    }
}

fn tls_secrets(member: &EtcdMember) -> Vec<(&'static str, &'static str, String)> {
    let Some(tls) = &member.spec.tls else { return Vec::new() };
    let client =
        tls.client_server_secret_ref.as_ref().map(|s| (CLIENT_TLS_VOLUME, CLIENT_TLS_DIR, s.name.clone()));
    let peer = tls.peer_secret_ref.as_ref().map(|s| (PEER_TLS_VOLUME, PEER_TLS_DIR, s.name.clone()));
    client.into_iter().chain(peer).collect()
}

fn jwt(member: &EtcdMember) -> Option<&Jwt> {
    member.spec.options.as_ref()?.jwt.as_ref()
}

fn mounts(member: &EtcdMember) -> Vec<VolumeMount> {
    let data = volumes::mount(names::DATA_VOLUME, DATA_DIR, false);
    let tls = tls_secrets(member).into_iter().map(|(volume, path, _)| volumes::mount(volume, path, true));
    let jwt = jwt(member).map(|_| volumes::mount(JWT_VOLUME, Jwt::DIRECTORY, true));
    std::iter::once(data).chain(tls).chain(unverified_mounts(member)).chain(jwt).collect()
}

/// With `--peer-auto-tls`, etcd presents the certificate that it finds in its data directory. These mounts put the cluster's
/// certificate there. etcd requires a writable directory, and a Secret volume is read-only.
fn unverified_mounts(member: &EtcdMember) -> Vec<VolumeMount> {
    if address::stage(member, Port::Peer) != Stage::Unverified {
        return Vec::new();
    }
    let mount = |name: &str, sub_path: Option<&str>, mount_path: String| VolumeMount {
        sub_path: sub_path.map(str::to_owned),
        ..volumes::mount(name, &mount_path, false)
    };
    let parent = address::data_dir_subpath(member).map(|data| format!("{data}/")).unwrap_or_default();
    let dir = format!("{parent}fixtures/peer");
    vec![
        // Makes the kubelet create the directory on a new volume. A directory created by the container runtime belongs to
        // root, and etcd could not write its own certificate there after a rollback.
        mount(names::DATA_VOLUME, Some(&dir), "/etc/etcd/tls/auto".to_owned()),
        mount(AUTO_TLS_VOLUME, None, format!("{DATA_DIR}/{dir}")),
        mount(PEER_TLS_VOLUME, Some("tls.crt"), format!("{DATA_DIR}/{dir}/cert.pem")),
        mount(PEER_TLS_VOLUME, Some("tls.key"), format!("{DATA_DIR}/{dir}/key.pem")),
    ]
}

fn volumes(member: &EtcdMember, claim: &str) -> Vec<Volume> {
    let data = match member.spec.storage.medium {
        StorageMedium::Volume => volumes::pvc(names::DATA_VOLUME, claim.to_owned(), false),
        StorageMedium::Memory => {
            let (medium, size_limit) = (Some("Memory".to_owned()), Some(member.spec.storage.size.clone()));
            volumes::empty_dir(names::DATA_VOLUME, EmptyDirVolumeSource { medium, size_limit })
        }
    };
    let tls =
        tls_secrets(member).into_iter().map(|(volume, _, secret)| volumes::secret(volume, secret, None));
    let auto = (address::stage(member, Port::Peer) == Stage::Unverified)
        .then(|| volumes::empty_dir(AUTO_TLS_VOLUME, Default::default()));
    let key = KeyToPath { key: Jwt::KEY.to_owned(), path: Jwt::KEY.to_owned(), mode: None };
    let jwt =
        jwt(member).map(|jwt| volumes::secret(JWT_VOLUME, jwt.secret_ref.name.clone(), Some(vec![key])));
    std::iter::once(data).chain(tls).chain(auto).chain(jwt).collect()
}
