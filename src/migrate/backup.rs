//! Backs up a cluster before its migration: to a local file, or with the new operator's agent to S3 or a PVC.

use std::{io::Write, path::Path, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdClusterStatus, EtcdSnapshot, EtcdSnapshotSpec, SnapshotLocation};
use etcd_operator_kubectl::Failure;
use etcd_operator_kubernetes::resources::{edit_task, snapshot_pod};
use etcd_operator_task::{Error, Outcome, Task};
use k8s_openapi::{
    api::{
        apps::v1::Deployment,
        core::v1::{LocalObjectReference, Pod},
    },
    jiff::Timestamp,
};
use kube::{ResourceExt as _, api::PostParams};
use tokio::time::{Instant, sleep};

use crate::api_client::{Api, api_error, write};
use crate::args::{Backup, Destination, Options};
use crate::etcd::EtcdClient;
use crate::observed::{EtcdState, Observed, is_headless};
use crate::steps::Kind;

/// For the status of the agent's Pod.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Saves the data of this cluster. `cluster` is what it becomes.
pub(crate) async fn back_up(
    api: &Api,
    members: &impl EtcdClient,
    options: &Options,
    destination: &Destination,
    (observed, live, cluster): (&Observed, &EtcdState, &EtcdCluster),
    out: &mut (dyn Write + Send),
) -> Result<(), Failure> {
    // Each attempt has its own name, so that no backup is overwritten.
    let now = Timestamp::now().strftime("%Y%m%d-%H%M%S");
    let name = format!("{}-{}-migration-{now}", observed.namespace(), observed.name());
    let limit = options.backup.backup_timeout;
    let saved = async {
        match destination {
            Destination::Skip => Ok(String::new()),
            Destination::Local(folder) => {
                to_file(members, observed, &folder.join(format!("{name}.db"))).await
            }
            Destination::Agent(location) => {
                with_agent(api, options, location, &name, (observed, live, cluster)).await
            }
        }
    };
    let saved = tokio::time::timeout(limit, saved).await.unwrap_or_else(|_| {
        Err(Failure::Refused(format!(
            "the backup timed out after {limit:?}. Nothing was changed. See --backup-timeout"
        )))
    })?;
    if !saved.is_empty() {
        writeln!(out, "  saved the data to {saved}")?;
    }
    Ok(())
}

async fn to_file(members: &impl EtcdClient, observed: &Observed, path: &Path) -> Result<String, Failure> {
    let size = members.save(observed, path).await?;
    Ok(format!("{} ({size} bytes, checksum verified)", path.display()))
}

/// Creates an EtcdSnapshot, and the agent Pod that the operator would create if it were running. The operator later finds
/// the snapshot complete.
///
/// A standalone StatefulSet gets only the Pod. A running operator would fail an EtcdSnapshot whose cluster does not exist yet,
/// and delete its Pod.
async fn with_agent(
    api: &Api,
    options: &Options,
    location: &SnapshotLocation,
    name: &str,
    (observed, live, cluster): (&Observed, &EtcdState, &EtcdCluster),
) -> Result<String, Failure> {
    if observed.legacy.standalone && cluster.spec.auth.is_some() {
        return Err(Failure::refused(
            "the backup agent cannot log in to this etcd before its migration. Use --backup-dir",
        ));
    }
    let service = client_service(observed)?;
    let image = image(api, options).await?;
    let namespace = observed.namespace();
    let cluster_ref = LocalObjectReference { name: observed.name().to_owned() };
    let spec = EtcdSnapshotSpec { cluster_ref, prefix: None, destination: location.clone() };
    let failed = || api_error("creating the backup".to_owned());
    let snapshots = kube::Api::<EtcdSnapshot>::namespaced(api.0.clone(), namespace);
    let (params, mut snapshot) = (PostParams::default(), EtcdSnapshot::new(name, spec));
    snapshot.metadata.namespace = Some(namespace.to_owned());
    let standalone = observed.legacy.standalone;
    if standalone {
        snapshot.metadata.uid = Some(format!("{:032x}", rand::random::<u128>()));
    } else {
        snapshot = write(snapshots.create(&params, &snapshot)).await.map_err(failed())?;
    }

    let mut cluster = cluster.clone();
    // The agent authenticates by certificate, even if authentication is enabled. It needs the cluster ID to verify its peer.
    cluster.status = Some(EtcdClusterStatus {
        cluster_id: Some(live.list.cluster_id.to_string()),
        ..EtcdClusterStatus::default()
    });
    let mut pod =
        snapshot_pod(&snapshot, &cluster, &[], &image).map_err(|e| Failure::Refused(e.to_string()))?;
    let scheme =
        if cluster.spec.tls.as_ref().is_some_and(|tls| tls.client.is_some()) { "https" } else { "http" };
    edit_task(&mut pod, |task| {
        if let Task::Snapshot(snapshot) = task {
            snapshot.etcd.endpoints = vec![format!("{scheme}://{service}.{namespace}.svc:2379")];
        }
    });
    let pods = kube::Api::<Pod>::namespaced(api.0.clone(), namespace);
    if standalone {
        pod.metadata.owner_references = None;
    }
    let pod = write(pods.create(&params, &pod)).await.map_err(failed())?;
    let (name, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
    let saved = wait(api, namespace, &name).await;
    if standalone {
        let deleted = api.delete(Kind::Pod, namespace, &name, &uid, false).await;
        deleted.map_err(api_error(format!("deleting Pod {name}")))?;
    }
    saved
}

/// The Service by which clients reach the old cluster.
fn client_service(observed: &Observed) -> Result<String, Failure> {
    let service = observed
        .services
        .iter()
        .find(|s| observed.has(s) && !is_headless(s))
        .map(|service| service.name_any());
    service.ok_or_else(|| {
        Failure::refused(
            "the cluster has no Service for clients, so the backup cannot reach it. Use --backup-dir",
        )
    })
}

async fn image(api: &Api, options: &Options) -> Result<String, Failure> {
    let Backup { agent_image, .. } = &options.backup;
    if let Some(image) = agent_image {
        return Ok(image.clone());
    }
    let given = options.new_controller.as_deref().unwrap_or("etcd-operator-system/etcd-operator");
    let (namespace, name) = given.split_once('/').unwrap_or_default();
    let deployment: Option<Deployment> = api.get(namespace, name).await?;
    let pod = deployment.and_then(|deployment| deployment.spec?.template.spec);
    let containers = pod.map(|pod| pod.containers).unwrap_or_default();
    let manager = containers.iter().find(|c| ["manager", "etcd-operator"].contains(&c.name.as_str()));
    manager.and_then(|container| container.image.clone()).ok_or_else(|| {
        Failure::Refused(format!(
            "there is no Deployment {given} to take the backup agent's image from. Use --agent-image, or --backup-dir for a local file"
        ))
    })
}

async fn wait(api: &Api, namespace: &str, name: &str) -> Result<String, Failure> {
    let began = Instant::now();
    loop {
        let pod: Option<Pod> = api.get(namespace, name).await?;
        let status = pod.and_then(|pod| pod.status).unwrap_or_default();
        let container = status
            .container_statuses
            .iter()
            .flatten()
            .find(|c| c.name == etcd_operator_api::names::SNAPSHOT_CONTAINER);
        let states = container.into_iter().flat_map(|c| [c.state.as_ref(), c.last_state.as_ref()]);
        let end = states.flatten().find_map(|state| state.terminated.as_ref()?.message.clone());
        let refused =
            |why: String| Err(Failure::Refused(format!("the backup failed: {why}. Nothing was changed")));
        // The agent retries on its own.
        let is_late = began.elapsed() > Duration::from_secs(120);
        match end.as_deref().and_then(Outcome::read) {
            Some(Outcome::Stored(artifact)) => return Ok(artifact.uri),
            Some(Outcome::Failed(Error { cause, message })) if cause.is_final() || is_late => {
                return refused(message);
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        args::{Arguments, Overrides},
        fixtures::{live, objects, observed, server},
        plan::plan,
    };

    #[tokio::test(start_paused = true)]
    async fn the_agent_reaches_the_old_cluster_and_an_etcdsnapshot_stays() {
        let words = ["etcd-migrate", "--backup-pvc-claim", "backups", "--agent-image", "etcd-operator:1"];
        let options = Arguments::parse_from(words).options;
        let Destination::Agent(location) = options.backup.destination().unwrap() else {
            panic!("not by the agent")
        };
        let (fake, observed, live) = (server(&objects()), observed(&objects()), live());
        let plan = plan(&observed, Ok(&live), &Overrides::default());
        let cluster: EtcdCluster = serde_json::from_value(plan.manifest).unwrap();
        let all = (&observed, &live, &cluster);
        let api = Api(fake.client());
        let agent = async {
            for _ in 0..9 {
                let pod = fake.with(|objects| {
                    let is_agent = |o: &&mut Value| {
                        o["kind"] == "Pod" && o["spec"]["containers"][0]["name"] == "snapshot-agent"
                    };
                    let pod = objects.values_mut().find(is_agent)?;
                    let report = json!({"stored": {"uri": "file:///snapshot/data/a.db"}}).to_string();
                    pod["status"] = json!({"containerStatuses": [{"name": "snapshot-agent", "image": "", "imageID": "",
                        "ready": false, "restartCount": 0, "state": {"terminated": {"exitCode": 0, "message": report}}}]});
                    Some(pod.clone())
                });
                match pod {
                    Some(pod) => return pod,
                    None => sleep(POLL_INTERVAL).await,
                }
            }
            panic!("no Pod was made");
        };
        let (saved, pod) =
            tokio::join!(with_agent(&api, &options, &location, "tenant-db-migration-1", all), agent);
        assert_eq!(saved.unwrap(), "file:///snapshot/data/a.db");
        let task = pod["spec"]["containers"][0]["env"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == "AGENT_TASK");
        let task: Value = serde_json::from_str(task.unwrap()["value"].as_str().unwrap()).unwrap();
        let etcd = json!({"endpoints": ["http://db.tenant.svc:2379"], "cluster_id": "00000000000000c1", "tls": null});
        assert_eq!(task["Snapshot"]["etcd"], etcd);
        let snapshots = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/tenant/etcdsnapshots";
        assert!(fake.get(&format!("{snapshots}/tenant-db-migration-1")).is_some());
    }
}
