//! `kubectl etcd defrag --pod`: defragments one member directly, so it works without the operator.
//!
//! A member serves nothing while it is defragmented, so all other voters of its EtcdCluster must serve.

use std::time::Duration;

use etcd_operator_api::{
    DefragPhase, EtcdCluster, EtcdDefrag, EtcdMember, EtcdOptions, Reason, StorageMedium, bytes, conditions,
    names,
};
use etcd_operator_core::{disk, etcd::EtcdFailure};
use etcd_operator_etcd::{EtcdReads as _, EtcdWrites as _};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{ResourceExt as _, api::ListParams};

use crate::{
    connect::{Kubernetes, Selection, Voter, qualified_name, request},
    failure::Failure,
    output::units::size,
    progress,
};

/// etcd rewrites about 100 MB a second, and is designed for at most 8 GB.
const DEFRAG_TIMEOUT: Duration = Duration::from_secs(600);
/// For the member to serve again afterwards.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(kubernetes: &Kubernetes, pod: &str, force: bool) -> Result<(), Failure> {
    let selection = Selection::of(kubernetes, None).await?;
    let Some(cluster) = &selection.cluster else {
        progress::show(format!("defragmenting {pod}"));
        // The Pod belongs to no EtcdCluster, so the other members are unknown.
        return Ok(selection.connection.etcd.defragment(selection.pod_endpoint()?, DEFRAG_TIMEOUT).await?);
    };
    // Checked first: a change in progress is the best explanation for a member that does not serve.
    check_not_progressing(cluster).map_err(Failure::Refused)?;
    let selection = Selection::of_cluster(kubernetes, Some(&qualified_name(cluster))).await?;
    let (etcd, voters) = (&selection.connection.etcd, all_voters(&selection).await?);
    let voter = voters.iter().find(|v| v.name == pod).ok_or_else(|| {
        Failure::refused(format!("{pod} is not a voter of {}. Nothing was changed", selection.name()))
    })?;
    if !force {
        check_no_etcd_defrag(kubernetes, cluster).await?;
        check_room(kubernetes, &selection, voter).await?;
    }
    if voter.leads && voters.len() > 1 {
        let transferees = selection.rank_transferees(&voters);
        let transferee = transferees.first().ok_or_else(|| {
            Failure::refused(format!(
                "{pod} is the leader, and no other voter is known to reach a quorum without it. Nothing was changed. If one does, name it in kubectl etcd move-leader --to"
            ))
        })?;
        etcd.move_leader(&voter.target, transferee.status.member_id).await?;
    }
    progress::show(format!("defragmenting {pod}, {}", size(voter.status.db_size)));
    etcd.defragment(&voter.target, DEFRAG_TIMEOUT).await?;
    wait_until_serving(&selection, voter).await
}

/// Refuses while the operator defragments the cluster. Between two of its members, all voters serve.
async fn check_no_etcd_defrag(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Result<(), Failure> {
    let api = kubernetes.api::<EtcdDefrag>(&cluster.namespace().unwrap_or_default());
    // The command needs no right to list them.
    let all = request("listing EtcdDefrags", api.list(&ListParams::default())).await;
    find_running(all.iter().flat_map(|list| &list.items), cluster).map_or(Ok(()), |name| {
        Err(Failure::refused(format!(
            "EtcdDefrag {name} is running, and two members must not be down at once. Wait for it. If no operator runs, add --force"
        )))
    })
}

fn find_running<'a>(mut all: impl Iterator<Item = &'a EtcdDefrag>, cluster: &EtcdCluster) -> Option<String> {
    let runs =
        |it: &EtcdDefrag| it.status.as_ref().is_some_and(|status| status.phase == Some(DefragPhase::Running));
    all.find(|it| it.spec.cluster_ref.name == cluster.name_any() && runs(it)).map(EtcdDefrag::name_any)
}

/// Refuses if the defragmentation may fill the member's volume.
async fn check_room(kubernetes: &Kubernetes, selection: &Selection, voter: &Voter) -> Result<(), Failure> {
    let name = &voter.name;
    let Some(member) = selection.members.iter().find(|m| m.name_any() == *name) else { return Ok(()) };
    let (namespace, claim) = (member.namespace().unwrap_or_default(), names::pvc(name));
    let claims = kubernetes.api::<PersistentVolumeClaim>(&namespace);
    // The command needs no right to read PVCs.
    let pvc = request(format!("reading PVC {namespace}/{claim}"), claims.get(&claim)).await.ok();
    match explain_no_room(member, pvc.as_ref(), voter.status.db_size, voter.status.db_size_in_use) {
        None => Ok(()),
        Some(why) => Err(Failure::refused(format!(
            "{name} was not defragmented: {why}. To take the risk, add --force"
        ))),
    }
}

/// Why the volume cannot hold a copy of the bytes `in_use` beside the database `file`. Without a PVC, the size in the spec counts.
fn explain_no_room(
    member: &EtcdMember,
    pvc: Option<&PersistentVolumeClaim>,
    file: u64,
    in_use: u64,
) -> Option<String> {
    let storage = &member.spec.storage;
    let pvc = pvc.filter(|_| storage.medium == StorageMedium::Volume);
    let capacity = pvc.and_then(|pvc| pvc.status.as_ref()?.capacity.as_ref()?.get("storage"));
    let volume = bytes(capacity.unwrap_or(&storage.size)).and_then(|volume| u64::try_from(volume).ok());
    let size = bytes(&member.spec.storage.size).and_then(|size| u64::try_from(size).ok());
    let wal = EtcdOptions::wal_bytes(member.spec.options.as_ref(), size.unwrap_or(u64::MAX));
    disk::no_room_to_defragment(volume?, wal, file, in_use).map(|no_room| no_room.to_string())
}

/// Refuses while the operator changes the members. The operator keeps trying after the progress deadline.
fn check_not_progressing(cluster: &EtcdCluster) -> Result<(), String> {
    let status = cluster.status_or_default();
    let progressing = conditions::find(&status.conditions, conditions::PROGRESSING);
    let stuck = Reason::DeadlineExceeded.to_string();
    match progressing.filter(|p| p.status == "True" || p.reason == stuck) {
        None => Ok(()),
        Some(changing) => Err(format!(
            "the operator is changing {}, and two members must not be down at once. Wait for the change to finish: {}",
            cluster.name_any(),
            changing.message
        )),
    }
}

/// All voters, the leader last. An error unless each of them serves.
async fn all_voters(selection: &Selection) -> Result<Vec<Voter>, Failure> {
    let (voters, failures) = selection.voters().await;
    let wanted = selection.members.iter().filter(|m| m.status.as_ref().is_some_and(|s| s.is_voter)).count();
    if voters.is_empty() || voters.len() < wanted {
        let why = if failures.is_empty() { "Pods are not running".to_owned() } else { failures.join("; ") };
        return Err(Failure::refused(format!(
            "not all {wanted} voters of {} are known to serve: {why}. A member serves nothing while it is defragmented, so all \
             others must serve. Run kubectl etcd doctor",
            selection.name(),
        )));
    }
    Ok(voters)
}

/// A script may go on with the next member as soon as the command ends.
async fn wait_until_serving(selection: &Selection, voter: &Voter) -> Result<(), Failure> {
    let etcd = &selection.connection.etcd;
    let serves = async {
        while !matches!(etcd.linearizable_read(&voter.target).await, Ok(()) | Err(EtcdFailure::Auth(..))) {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::time::timeout(SERVING_TIMEOUT, serves).await.map_err(|_| {
        Failure::refused(format!(
            "{} was defragmented and still does not serve after {SERVING_TIMEOUT:?}. Run kubectl etcd doctor",
            voter.name
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixtures::healthy;

    #[test]
    fn no_member_is_defragmented_while_the_operator_changes_the_cluster() {
        let mut cluster = healthy().cluster;
        assert_eq!(check_not_progressing(&cluster), Ok(()));
        let mut check = |status: &str, reason: &str| {
            let progressing = &mut cluster.status.as_mut().unwrap().conditions[1];
            (progressing.status, progressing.reason) = (status.to_owned(), reason.to_owned());
            check_not_progressing(&cluster)
        };
        assert!(check("True", "Scaling").is_err());
        assert!(check("False", "DeadlineExceeded").is_err());
    }

    #[test]
    fn only_a_running_etcd_defrag_of_the_same_cluster_is_in_the_way() {
        let all: [EtcdDefrag; 3] = [("done", "db", "Complete"), ("foreign", "other", "Running"), ("own", "db", "Running")].map(|(name, cluster, phase)| {
            from_value(json!({"metadata": {"name": name}, "spec": {"clusterRef": {"name": cluster}}, "status": {"phase": phase}})).unwrap()
        });
        assert_eq!(find_running(all[..2].iter(), &healthy().cluster), None);
        assert_eq!(find_running(all.iter(), &healthy().cluster).as_deref(), Some("own"));
    }

    #[test]
    fn a_volume_without_room_for_the_copy_is_refused() {
        let member = healthy().members.remove(0);
        let large: PersistentVolumeClaim =
            from_value(json!({"metadata": {}, "status": {"capacity": {"storage": "8Gi"}}})).unwrap();
        let check = |pvc, mib: u64| explain_no_room(&member, pvc, mib * disk::MIB, mib * disk::MIB);
        assert_eq!(check(None, 200), None);
        assert!(check(None, 400).unwrap().contains("1024 MiB has no room"));
        assert_eq!(check(Some(&large), 400), None);
    }
}
