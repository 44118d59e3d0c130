//! How long each command of the plugin takes as a process, beside `kubectl get pods` in the same run.
//!
//! Run as `make bench-plugin`. `KEYS` (1,000,000) and `CLUSTERS` (1,000) set the large sizes.

use std::{
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use etcd_client::{Client, Txn, TxnOp};
use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_test_support::ROOT;
use etcd_operator_testbed::{Context as _, Error, Result, layout};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt as _,
    api::{DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams},
};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, process::Command};

use crate::support::{
    Clusters, Stage, VERSION, number,
    report::{Table, median},
    say,
};

/// At most twice `kubectl get pods`.
const INSPECTIONS: [&str; 4] = ["status db", "members db", "health db", "doctor db"];
/// These have no target.
const OTHERS: [&str; 12] = [
    "events db",
    "volumes",
    "wait db",
    "alarm list db",
    "backup list db",
    "run db -- true",
    "top db",
    "move-leader db",
    "snapshot save snapshots/db.db db",
    "snapshot status snapshots/db.db",
    "usage db",
    "defrag db",
];
/// etcd's default limit for a transaction.
const BATCH: u32 = 128;

struct Shell {
    plugin: PathBuf,
    kubeconfig: PathBuf,
    namespace: String,
    folder: tempfile::TempDir,
}

impl Shell {
    /// The time until the first output, and until the end. `kubectl` as the first word runs kubectl.
    async fn time_once(&self, line: &str) -> Result<(Duration, Duration)> {
        let kubectl =
            line.strip_prefix("kubectl ").map(|rest| (layout::cache_dir().join("bin/kubectl"), rest));
        let (program, arguments) = kubectl.unwrap_or((self.plugin.clone(), line));
        let mut command = Command::new(program);
        command.args(["-n", &self.namespace]).args(arguments.split(' ')).env("KUBECONFIG", &self.kubeconfig);
        command.current_dir(self.folder.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let began = Instant::now();
        let mut child = command.spawn().context(line)?;
        if let (Some(out), Some(errors)) = (&mut child.stdout, &mut child.stderr) {
            tokio::select! { _ = out.read_u8() => {}, _ = errors.read_u8() => {} }
        }
        let first = began.elapsed();
        let output = child.wait_with_output().await.context(line)?;
        if output.status.code() == Some(1) {
            return Err(Error::new(format!("{line}: {}", String::from_utf8_lossy(&output.stderr))));
        }
        Ok((first, began.elapsed()))
    }

    /// The median time until the end.
    async fn time(&self, line: &str, runs: usize) -> Result<Duration> {
        let mut times = Vec::new();
        for _ in 0..runs {
            let _ = std::fs::remove_file(self.folder.path().join("exported.db"));
            times.push(self.time_once(line).await?.1);
        }
        Ok(median(&times))
    }

    async fn time_inspections(&self, table: &mut Table, case: &str) -> Result<()> {
        say(&format!("{case} …"));
        let wanted = 2.0 * self.time("kubectl get pods", 11).await?.as_secs_f64();
        for line in INSPECTIONS {
            table.time(format!("{case}: {line}"), wanted, self.time(line, 11).await?);
        }
        Ok(())
    }

    async fn time_each(&self, table: &mut Table, case: &str, lines: &[&str]) -> Result<()> {
        for line in lines {
            table.time(format!("{case}: {line}"), 0.0, self.time(line, 1).await?);
        }
        Ok(())
    }

    async fn time_verify(&self, table: &mut Table, case: &str, folder: &str) -> Result<()> {
        let export = self.time(&format!("backup export {folder} exported.db"), 3).await?;
        let verify = self.time(&format!("backup verify {folder}"), 3).await?;
        table.time(format!("{case}: backup verify, beside export"), export.as_secs_f64(), verify);
        Ok(())
    }
}

pub(crate) async fn bench() -> Result<Table> {
    let (mut table, stage) = (Table::default(), Stage::open().await?);
    let clusters = Clusters::none(&stage, "plugin").await?;
    let shell = Shell {
        plugin: std::env::var_os("PLUGIN").ok_or_else(|| Error::new("PLUGIN is not set"))?.into(),
        kubeconfig: stage.testbed.kubeconfig(),
        namespace: clusters.namespace().to_owned(),
        folder: tempfile::tempdir().context("making a folder")?,
    };
    let sample = format!("{ROOT}/tests/fixtures/stored/e0040595");
    let unpack = format!(
        "mkdir snapshots; cp -r '{sample}/backups' .; tar -xf '{sample}/segments.tar.gz' -C backups/segments/*"
    );
    Command::new("sh")
        .args(["-ec", &unpack])
        .current_dir(shell.folder.path())
        .status()
        .await
        .context("unpacking")?;
    shell.time_verify(&mut table, "1,004 segments", "backups").await?;

    let spec = json!({"version": VERSION, "replicas": 3, "storage": {"size": "4Gi"}});
    let since = clusters.apply_spec("db", serde_json::from_value(spec).context("reading the spec")?).await?;
    clusters.ready("db", 3, since).await?;
    let pods = clusters.api::<Pod>().list(&ListParams::default()).await.context("listing Pods")?.items;
    for keys in [1_000, number("KEYS", 1_000_000)] {
        fill(&pods[0], keys).await?;
        let case = format!("{keys} keys");
        shell.time_inspections(&mut table, &case).await?;
        shell.time_each(&mut table, &case, &OTHERS).await?;
        shell.time_verify(&mut table, &case, "snapshots").await?;
    }
    shell.time_each(&mut table, "at rest", &["compact db", "pause db", "resume db"]).await?;

    // Nothing must reconcile the copies, or bring the Pods back.
    stage.close().await?;
    let mut made = 1;
    for count in [10, number("CLUSTERS", 1_000)] {
        copy_cluster(&clusters, made..count).await?;
        made = count;
        let case = format!("{count} clusters");
        shell.time_inspections(&mut table, &case).await?;
        shell
            .time_each(&mut table, &case, &["status", "health", "events db", "volumes", "backup list db"])
            .await?;
    }

    for pod in &pods[1..] {
        let now = DeleteParams::default().grace_period(0);
        clusters.api::<Pod>().delete(&pod.name_any(), &now).await.context("deleting a Pod")?;
    }
    // Until those Pods have stopped, they may still vote.
    tokio::time::sleep(Duration::from_secs(10)).await;
    for line in INSPECTIONS {
        let (first, end) = shell.time_once(line).await?;
        table.time(format!("no quorum: {line}, first output"), 1.0, first);
        table.time(format!("no quorum: {line}"), 4.0, end);
    }
    Ok(table)
}

#[expect(clippy::disallowed_methods, reason = "a client of one member, as a user has it")]
async fn fill(pod: &Pod, keys: u32) -> Result<()> {
    let ip = pod
        .status
        .as_ref()
        .and_then(|status| status.pod_ip.as_ref())
        .ok_or_else(|| Error::new("the Pod has no IP"))?;
    let client = Client::connect([format!("http://{ip}:2379")], None).await.context("connecting")?;
    let write = async |first: u32| {
        let puts = (first..keys.min(first + BATCH))
            .map(|n| TxnOp::put(format!("/app/{}/{n}", n % 50), "value", None));
        client
            .kv_client()
            .txn(Txn::new().and_then(Vec::from_iter(puts)))
            .await
            .map(drop)
            .context("writing keys")
    };
    stream::iter((0..keys).step_by(BATCH as usize)).map(write).buffer_unordered(8).try_collect().await
}

/// Copies the EtcdCluster `db` with its status and its EtcdMembers, once for each number. The copies have no Pods.
async fn copy_cluster(clusters: &Clusters, numbers: std::ops::Range<u32>) -> Result<()> {
    let (api, members_api) = (clusters.api::<EtcdCluster>(), clusters.api::<EtcdMember>());
    let original = api.get("db").await.context("reading the cluster")?;
    let own = ListParams::default().labels(&labels::as_text(&labels::cluster_selector("db")));
    let members = members_api.list(&own).await.context("listing its members")?.items;
    let copy = async |number: u32| {
        let name = format!("copy{number}");
        api.create(&PostParams::default(), &EtcdCluster::new(&name, original.spec.clone())).await?;
        api.patch_status(&name, &PatchParams::default(), &Patch::Merge(json!({"status": original.status})))
            .await?;
        for (index, member) in members.iter().enumerate() {
            let (own, mut member) = (format!("{name}-{index}"), member.clone());
            let labels = Some(labels::for_member(&name, &own));
            member.metadata = ObjectMeta { name: Some(own), labels, ..ObjectMeta::default() };
            member.spec.cluster_name.clone_from(&name);
            members_api.create(&PostParams::default(), &member).await?;
        }
        Ok::<_, kube::Error>(())
    };
    stream::iter(numbers).map(copy).buffer_unordered(8).try_collect().await.context("copying the cluster")
}
