//! Builds the Pod that verifies a snapshot: the two containers of a restore, with scratch space instead of a member's
//! volume.

use etcd_operator_api::{EtcdCluster, EtcdOptions, EtcdSnapshot, EtcdSnapshotSchedule, labels, names};
use etcd_operator_core::ids::PeerUrl;
use etcd_operator_task::{Member, RUN, Task, Verify};
use k8s_openapi::{
    api::core::v1::{EmptyDirVolumeSource, Pod, Volume},
    apimachinery::pkg::api::resource::Quantity,
};
use kube::ResourceExt;

use super::{
    ContainerInputs, Precedence, SNAPSHOTS, TOOLS, agent_pod, install_container,
    retention::{file_name, with_current_access},
    sizing, tools, with_helper_spec,
};
use crate::resources::revision;
use crate::resources::{BuildError, Owner, PodSettings, flags::DATA_DIR, scheduling::anti_affinity};

const MEMBER: &str = "sample";
/// MiB of scratch space beside the data. etcd's two log files take 123, and the database grows in steps of 16.
const SPARE: u64 = 256;

/// The Pod that restores `snapshot` and starts etcd on it. It gets no certificate and no password of the cluster.
/// With a continuous backup, it also applies the revisions up to `snapshot` to the `previous` one.
///
/// # Errors
/// If one of the objects was not read from the API server, or the operator's image is not known.
pub fn verification_pod(
    schedule: &EtcdSnapshotSchedule,
    snapshot: &EtcdSnapshot,
    previous: Option<&EtcdSnapshot>,
    cluster: &EtcdCluster,
    settings: &PodSettings,
) -> Result<Pod, BuildError> {
    let (owner, sample) = (Owner::of(schedule)?, Owner::of(snapshot)?);
    let own_image = settings.operator_image.as_deref().ok_or(BuildError::NoOperatorImage)?;
    let artifact = snapshot.status.as_ref().and_then(|status| status.artifact.as_ref());
    // The spec may name a version that was refused or cannot be pulled.
    let version =
        artifact.and_then(|artifact| artifact.etcd_version.as_ref()).filter(|version| !version.is_empty());
    // Only a target that the operator has accepted may choose the image.
    let target = revision::of(cluster);
    let target = target.as_deref();
    let image = settings.etcd_image(
        target.and_then(|target| target.image_repository.as_deref()),
        version.unwrap_or(&cluster.spec.version),
        target.and_then(|target| target.image_tag_suffix.as_deref()),
    );
    let size = [snapshot].into_iter().chain(previous).filter_map(unpacked_size).max();
    let size = size.unwrap_or_else(|| EtcdOptions::quota(cluster.spec.options.as_ref()));
    // Room for the snapshot's copy and for the data that etcdutl restores from it.
    let mebibytes = 2 * size.div_ceil(1 << 20) + SPARE;
    let room = Quantity(format!("{mebibytes}Mi"));

    let mut inputs = ContainerInputs::default();
    // The schedule may have got its Secret after the snapshot was taken.
    let has_keys = schedule.spec.destination.encryption.is_some();
    let peer = format!("http://127.0.0.1:{}", names::PEER_PORT);
    let task = Task::Verify(Verify {
        store: inputs.location(with_current_access(snapshot, schedule), SNAPSHOTS, true),
        file: file_name(snapshot),
        checksum: artifact.and_then(|artifact| artifact.checksum.clone()),
        previous_file: previous.map(file_name),
        private_keys: inputs.private_keys(if has_keys {
            &schedule.spec.destination
        } else {
            &snapshot.spec.destination
        }),
        member: Member {
            data_dir: DATA_DIR.into(),
            name: MEMBER.to_owned(),
            initial_cluster: PeerUrl(peer.clone()).entries(MEMBER),
            token: sample.uid.to_owned(),
            peer_urls: peer,
        },
        port: names::CLIENT_PORT,
    });
    inputs.mount(tools(), TOOLS, true);
    let empty_dir = Some(EmptyDirVolumeSource { size_limit: Some(room.clone()), ..Default::default() });
    inputs.mount(Volume { name: "scratch".to_owned(), empty_dir, ..Default::default() }, DATA_DIR, false);

    let name = names::verification_pod(sample.name, sample.uid);
    let mut pod = agent_pod(&owner, name, inputs, &task, cluster, &image);
    pod.annotations_mut().insert(labels::VERIFIES.to_owned(), sample.name.to_owned());
    let spec = pod.spec.get_or_insert_default();
    spec.init_containers = Some(vec![install_container(own_image)]);
    // The Pod writes a lot, and a busy disk slows a member down.
    spec.affinity.get_or_insert_default().pod_anti_affinity =
        anti_affinity(&cluster.name_any()).pod_anti_affinity;
    for container in &mut spec.containers {
        container.name = names::RESTORE_CONTAINER.to_owned();
        container.command = Some(vec![format!("{TOOLS}/agent"), RUN.to_owned()]);
    }
    // It may use as much memory as a member. Its request stays small, so a node under pressure evicts it early.
    let mut resources = sizing::default_resources(cluster);
    let limits = resources.limits.get_or_insert_default();
    limits.remove("memory");
    limits.extend(sizing::member_limit(cluster, "memory").map(|limit| ("memory".to_owned(), limit.clone())));
    // Else a LimitRange may add one below the request. The agent's copy and the logs count too.
    limits.insert(sizing::SCRATCH.to_owned(), Quantity(format!("{}Mi", mebibytes + SPARE)));
    resources.requests.get_or_insert_default().insert(sizing::SCRATCH.to_owned(), room);
    sizing::resize(&mut pod, &resources);
    Ok(with_helper_spec(pod, cluster, Precedence::Spec))
}

pub(super) fn unpacked_size(snapshot: &EtcdSnapshot) -> Option<u64> {
    let artifact = snapshot.status.as_ref()?.artifact.as_ref()?;
    u64::try_from(artifact.unpacked_bytes.or(artifact.size_bytes)?).ok()
}
