//! What a large database costs on a real Kubernetes: time and memory of snapshots, a restore and a defragmentation.
//!
//! Run as `make bench-data GIB=8`. Each copy is deleted as soon as it has served, so the disk holds three at most.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::process::{Process, load};
use crate::support::report::{Table, Unit};
use crate::support::{Clusters, LIMIT, Stage, VERSION, number, say};
use etcd_client::{Client, CompactionOptions, DeleteOptions, GetOptions};
use etcd_operator_api::{
    DefragPhase, EtcdCluster, EtcdDefrag, EtcdSnapshot, SnapshotPhase, conditions, labels,
};
use etcd_operator_testbed::{Context as _, Error, ObjectStore, Result, eventually, object};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::serde::{Serialize, de::DeserializeOwned};
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};
use serde_json::{Value, json};

/// Bytes of a value. etcd keeps the last 5,000 writes in memory, and 10,000 keys while it defragments, so larger values would
/// take gigabytes.
const VALUE: usize = 128_000;
/// Writes at once.
const BATCH: i64 = 32;
/// For one step.
const LONGEST: Duration = Duration::from_secs(3_600);
/// Megabytes that the Pod of a snapshot requests: 64Mi.
const AGENT: f64 = 67.1;

/// Every Pod's name begins with `large-`, by which its processes are found.
const SOURCE: &str = "large-source";
const COPY: &str = "large-copy";

pub(crate) async fn bench() -> Result<Table> {
    let gib = i64::from(number("GIB", 8).max(1));
    let (mut table, stage) = (Table::default(), Stage::open().await?);
    let clusters = Clusters::none(&stage, "data").await?;
    let size = format!("{}Gi", 3 * gib + 2);
    // etcd deletes its log only up to its last raft snapshot.
    let mut spec = json!({"version": VERSION, "replicas": 1, "storage": {"size": size, "whenDeleted": "Delete"},
        "options": {"quotaBackendBytes": (gib + 1) << 30, "snapshotCount": 1_000}});
    form(&clusters, SOURCE, &spec).await?;
    let keys = measure(&mut table, "fill", fill(&clusters, gib << 30)).await?;

    let claim = json!({"metadata": {"name": "snapshots"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "storageClassName": "testbed-net", "resources": {"requests": {"storage": size}}}});
    create(clusters.api::<PersistentVolumeClaim>(), claim).await?;
    let volume = json!({"pvc": {"claimName": "snapshots"}});
    let bytes = measure(&mut table, "snapshot to a volume", save(&clusters, SOURCE, volume)).await?;
    let now = DeleteParams::background();
    clusters.api::<EtcdCluster>().delete(SOURCE, &now).await.context("deleting the first cluster")?;
    freed(&stage, SOURCE).await?;

    let source = json!({"pvc": {"claimName": "snapshots", "subPath": format!("{SOURCE}.db")}});
    spec["bootstrap"] = json!({"restore": {"source": source}});
    measure(&mut table, "restore, until it serves", form(&clusters, COPY, &spec)).await?;
    holds(&clusters, keys).await?;
    clusters
        .api::<PersistentVolumeClaim>()
        .delete("snapshots", &now)
        .await
        .context("deleting the snapshot")?;
    freed(&stage, "snapshots").await?;

    let folder = stage.testbed.folder("large-store")?;
    let mut store = ObjectStore::start([10, 99, 0, 1].into(), &folder, None).await?;
    let secret = json!({"metadata": {"name": "s3"}, "stringData": {
        "AWS_ACCESS_KEY_ID": ObjectStore::KEY, "AWS_SECRET_ACCESS_KEY": ObjectStore::SECRET}});
    create(clusters.api::<Secret>(), secret).await?;
    let bucket = json!({"s3": {"endpoint": store.endpoint(), "bucket": ObjectStore::BUCKET,
        "credentialsSecretRef": {"name": "s3"}, "forcePathStyle": true}});
    // The defragmentation is measured even if this fails.
    let uploaded = measure(&mut table, "snapshot to a bucket", save(&clusters, COPY, bucket)).await;
    clusters.api::<EtcdSnapshot>().delete(COPY, &now).await.context("deleting the EtcdSnapshot")?;
    store.kill().await?;
    std::fs::remove_dir_all(&folder).context("deleting the bucket")?;

    drop_keys(&clusters, keys / 2).await?;
    let left = measure(&mut table, "defragmentation, half in use", defragment(&clusters)).await?;
    holds(&clusters, keys - keys / 2).await?;
    uploaded?;
    table.note(format!(
        "{keys} keys in {} MiB, and {} MiB after the defragmentation",
        bytes >> 20,
        left >> 20
    ));
    table.note("memory is a process's own; in brackets with mapped files, which the kernel can take back");
    clusters.clear().await?;
    stage.close().await?;
    Ok(table)
}

/// Does one step, and says at once what it took: a later one may fail.
pub(crate) async fn measure<T>(
    table: &mut Table,
    what: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    say(&format!("{what} …"));
    let (since, mut peaks) = (Instant::now(), BTreeMap::new());
    let mut work = std::pin::pin!(work);
    let done = loop {
        match tokio::time::timeout(Duration::from_millis(500), &mut work).await {
            Ok(done) => break done,
            Err(_) => sample(&mut peaks),
        }
    };
    let mut parts = vec![format!("{what}: {:.0} s at load {}", since.elapsed().as_secs_f64(), load())];
    parts.extend(peaks.iter().map(|(name, (own, all))| format!("{name} {own:.0} MB ({all:.0})")));
    parts.extend(done.as_ref().err().map(|error| format!("FAILED: {error}")));
    say(&parts.join(", "));
    table.note(parts.join(", "));
    if let Some((_, all)) = peaks.get("agent") {
        table.add(format!("{what}: the agent's peak"), AGENT, *all, Unit::Megabytes);
    }
    done
}

/// Raises the peaks of each program in our Pods: RssAnon and VmHWM.
fn sample(peaks: &mut BTreeMap<&'static str, (f64, f64)>) {
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(process) = Process::of(entry.file_name().to_string_lossy().parse().ok()) else { continue };
        let read = |file: &str| std::fs::read_to_string(entry.path().join(file)).unwrap_or_default();
        let name = match read("comm").trim() {
            // The kernel keeps 15 characters.
            "agent" | "etcd-operator-a" => "agent",
            "etcdutl" => "etcdutl",
            "etcd" => "etcd",
            _ => continue,
        };
        if read("environ").contains("HOSTNAME=large-")
            && let (Ok(own), Ok(all)) = (process.memory("RssAnon"), process.memory("VmHWM"))
        {
            let peak = peaks.entry(name).or_default();
            *peak = (peak.0.max(own), peak.1.max(all));
        }
    }
}

pub(crate) async fn create<K>(api: Api<K>, manifest: Value) -> Result<()>
where
    K: Clone + std::fmt::Debug + Serialize + DeserializeOwned,
{
    let object: K = serde_json::from_value(manifest).context("reading a manifest")?;
    api.create(&PostParams::default(), &object).await.map(drop).context("creating an object")
}

/// Creates a cluster, and waits until it serves. Says each new reason to wait.
pub(crate) async fn form(clusters: &Clusters, name: &str, spec: &Value) -> Result<()> {
    create(clusters.api::<EtcdCluster>(), json!({"metadata": {"name": name}, "spec": spec})).await?;
    let mut said = String::new();
    object(clusters.api::<EtcdCluster>(), name, "it serves", LONGEST, |cluster: Option<&EtcdCluster>| {
        let status = cluster.map(EtcdCluster::status_or_default).unwrap_or_default();
        let progress = conditions::find(&status.conditions, conditions::PROGRESSING).ok_or("no status")?;
        if progress.message != said {
            said.clone_from(&progress.message);
            say(&format!("  {name}: {said}"));
        }
        if progress.reason == "Reconciled" && status.ready_members == 1 { Ok(()) } else { Err(said.clone()) }
    })
    .await
}

/// Waits until no volume is left whose claim has this in its name.
async fn freed(stage: &Stage, claim: &str) -> Result<()> {
    let volumes = Api::<PersistentVolume>::all(stage.testbed.client());
    eventually("the volume is deleted", LIMIT, async || {
        let all = volumes.list(&ListParams::default()).await.map_err(|e| e.to_string())?.items;
        let mut claims = all.into_iter().filter_map(|volume| volume.spec?.claim_ref?.name);
        claims.find(|name| name.contains(claim)).map_or(Ok(()), Err)
    })
    .await
}

#[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
pub(crate) async fn connect(clusters: &Clusters, name: &str) -> Result<Client> {
    let of = ListParams::default().labels(&format!("{}={name}", labels::CLUSTER));
    let pods = clusters.api::<Pod>().list(&of).await.context("listing Pods")?.items;
    let address = pods.into_iter().find_map(|pod| pod.status?.pod_ip);
    let address = address.ok_or_else(|| Error::new(format!("{name} has no Pod with an address")))?;
    Client::connect([format!("http://{address}:2379")], None).await.context("connecting to etcd")
}

fn key(n: i64) -> String {
    format!("key/{n:09}")
}

/// Writes until the database has this size. Returns the number of keys.
async fn fill(clusters: &Clusters, bytes: i64) -> Result<i64> {
    let client = connect(clusters, SOURCE).await?;
    let (mut keys, mut size) = (0_i64, 0_i64);
    while size < bytes {
        // etcd gives up on a write while the disk stalls.
        let now = eventually("etcd takes writes", LIMIT, async || {
            let puts = (keys..keys + BATCH).map(|n| {
                let mut kv = client.kv_client();
                async move { kv.put(key(n), vec![b'x'; VALUE], None).await }
            });
            futures::future::try_join_all(puts).await.map_err(|e| e.to_string())?;
            client.maintenance_client().status().await.map(|s| s.db_size()).map_err(|e| e.to_string())
        })
        .await?;
        if (now >> 30) > (size >> 30) {
            say(&format!("  {} GiB", now >> 30));
        }
        (keys, size) = (keys + BATCH, now);
    }
    Ok(keys)
}

/// Checks the number of keys in the restored cluster.
async fn holds(clusters: &Clusters, keys: i64) -> Result<()> {
    let client = connect(clusters, COPY).await?;
    let found = eventually("etcd counts its keys", LIMIT, async || {
        let all = GetOptions::new().with_prefix().with_count_only();
        client.kv_client().get("key/", Some(all)).await.map(|all| all.count()).map_err(|e| e.to_string())
    })
    .await?;
    if found == keys { Ok(()) } else { Err(Error::new(format!("{COPY} has {found} keys, not {keys}"))) }
}

/// Deletes the first keys of the restored cluster, and their history.
async fn drop_keys(clusters: &Clusters, keys: i64) -> Result<()> {
    let mut client = connect(clusters, COPY).await?;
    let deleted = eventually("etcd deletes keys", LIMIT, async || {
        let first = DeleteOptions::new().with_range(key(keys));
        client.kv_client().delete(key(0), Some(first)).await.map_err(|e| e.to_string())
    })
    .await?;
    let revision = deleted.header().map_or(0, etcd_client::ResponseHeader::revision);
    client
        .compact(revision, Some(CompactionOptions::new().with_physical()))
        .await
        .map(drop)
        .context("compacting")
}

/// Takes a snapshot that has the name of its cluster, and returns its size. The first try must succeed: a second one would hide
/// an agent that ran out of memory.
pub(crate) async fn save(clusters: &Clusters, name: &str, destination: Value) -> Result<i64> {
    let spec = json!({"clusterRef": {"name": name}, "destination": destination});
    create(clusters.api::<EtcdSnapshot>(), json!({"metadata": {"name": name}, "spec": spec})).await?;
    let ended = |snapshot: Option<&EtcdSnapshot>| {
        let status = snapshot.and_then(|s| s.status.clone()).unwrap_or_default();
        let ended = matches!(status.phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed))
            || status.conditions.iter().any(|c| c.reason == "SnapshotRetried");
        if ended { Ok(status) } else { Err(format!("{status:?}")) }
    };
    let status = object(clusters.api::<EtcdSnapshot>(), name, "the snapshot ends", LONGEST, ended).await?;
    let size = status.artifact.as_ref().and_then(|artifact| artifact.size_bytes);
    size.ok_or_else(|| Error::new(format!("the snapshot was not stored: {status:?}")))
}

/// Defragments the restored cluster, and returns its size afterwards.
async fn defragment(clusters: &Clusters) -> Result<i64> {
    let spec = json!({"clusterRef": {"name": COPY}, "rule": {"all": true}});
    create(clusters.api::<EtcdDefrag>(), json!({"metadata": {"name": COPY}, "spec": spec})).await?;
    let ended = |defrag: Option<&EtcdDefrag>| {
        let status = defrag.and_then(|d| d.status.clone()).unwrap_or_default();
        let ended = matches!(status.phase, Some(DefragPhase::Complete | DefragPhase::Failed));
        if ended { Ok(status) } else { Err(format!("{status:?}")) }
    };
    let status =
        object(clusters.api::<EtcdDefrag>(), COPY, "the defragmentation ends", LONGEST, ended).await?;
    if status.defragmented != 1 {
        return Err(Error::new(format!("the member was not defragmented: {status:?}")));
    }
    let mut client = connect(clusters, COPY).await?;
    client.status().await.map(|status| status.db_size()).context("asking etcd for its size")
}
