//! Snapshots and defragmentations that are requested just before each fault. The fault may make one fail. The retry must then
//! succeed, and a Complete snapshot must be intact.

use std::collections::HashSet;
use std::path::Path;

use etcd_operator_api::{DefragPhase, EtcdDefrag, EtcdSnapshot, SnapshotArtifact, SnapshotPhase};
use etcd_operator_testbed::{ObjectStore, eventually, object};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;
use tokio::process::Command;

use crate::client::{Acknowledged, Client, key};
use crate::faults::delete;
use crate::plan::CLUSTERS;
use crate::report::say;
use crate::support::{LIMIT, Scene, VERSION, snapshots};

/// An EtcdSnapshot and an EtcdDefrag of one name.
struct Asked {
    name: String,
    cluster: usize,
    /// The writes that were acknowledged before.
    writes: Vec<Acknowledged>,
    /// Whether no fault follows, so that both must succeed.
    calm: bool,
}

#[derive(Default)]
struct Counts {
    asked: usize,
    snapshots: usize,
    failed_snapshots: usize,
    writes: usize,
    defrags: usize,
    failed_defrags: usize,
    members: i32,
}

/// The snapshots and defragmentations of a run.
pub(crate) struct Maintenance {
    store: ObjectStore,
    open: Vec<Asked>,
    counts: Counts,
}

/// Whether this Pod takes a snapshot.
pub(crate) fn is_agent(pod: &Pod) -> bool {
    pod.owner_references().iter().any(|owner| owner.kind == "EtcdSnapshot")
}

impl Maintenance {
    /// Starts the object store.
    pub(crate) async fn start(scene: &Scene) -> Self {
        Self { store: snapshots::prepare(scene).await, open: Vec::new(), counts: Counts::default() }
    }

    /// Asks for a snapshot and a defragmentation of this cluster, or of each in turn.
    pub(crate) async fn ask(
        &mut self,
        scene: &Scene,
        clients: &[Client],
        cluster: Option<usize>,
        calm: bool,
    ) {
        self.counts.asked += 1;
        let cluster = cluster.unwrap_or(self.counts.asked % CLUSTERS.len());
        // Faults and traces take a Pod whose name begins with that of a cluster for a member.
        let name = format!("upkeep-{}-{}", self.counts.asked, CLUSTERS[cluster]);
        let writes = clients[cluster].acknowledged();
        snapshots::snapshot(scene, &self.store, CLUSTERS[cluster], &name).await;
        snapshots::defrag(scene, CLUSTERS[cluster], &name).await;
        self.open.push(Asked { name, cluster, writes, calm });
    }

    /// Waits for the end of all that was asked for, checks it and deletes it. The clusters must have healed.
    ///
    /// # Errors
    /// One does not end, fails without a fault, or is Complete and wrong.
    pub(crate) async fn settle(&mut self, scene: &Scene, clients: &[Client]) -> Result<(), String> {
        let mut ended = Vec::new();
        while let Some(asked) = self.open.pop() {
            let name = &asked.name;
            let snapshot =
                self.snapshot(scene, &asked).await.map_err(|e| format!("EtcdSnapshot {name}: {e}"))?;
            let defrag = self.defrag(scene, name).await.map_err(|e| format!("EtcdDefrag {name}: {e}"))?;
            match snapshot.or(defrag) {
                None => {
                    say(&format!("{name}: defragmented, and saved with all {} writes", asked.writes.len()))
                }
                Some(why) if asked.calm => return Err(format!("{name} failed without a fault: {why}")),
                Some(why) if why.contains("unknown CA") || why.contains("UnknownCA") => {
                    return Err(format!("{name} failed for a CA rotation: {why}"));
                }
                Some(why) => {
                    say(&format!("{name} failed, and is asked for again: {why}"));
                    self.ask(scene, clients, Some(asked.cluster), true).await;
                }
            }
            ended.push(asked.name);
        }
        // The operator must delete them, not the garbage collector.
        eventually("the Pods of snapshots are gone", LIMIT, async || {
            scene.pods().await.into_iter().find(is_agent).map_or(Ok(()), |pod| Err(pod.name_any()))
        })
        .await
        .map_err(|e| e.to_string())?;
        for name in ended {
            delete::<EtcdSnapshot>(scene, &name).await?;
            delete::<EtcdDefrag>(scene, &name).await?;
            // One that failed has no file.
            let _ = std::fs::remove_file(snapshots::file(&self.store, &name));
        }
        Ok(())
    }

    /// Waits for its end. Returns why it failed, if it did.
    async fn snapshot(&mut self, scene: &Scene, asked: &Asked) -> Result<Option<String>, String> {
        let ended = |snapshot: Option<&EtcdSnapshot>| {
            let status = snapshot.and_then(|s| s.status.clone()).unwrap_or_default();
            let ended = matches!(status.phase, Some(SnapshotPhase::Complete | SnapshotPhase::Failed));
            if ended { Ok(status) } else { Err(format!("{status:?}")) }
        };
        let status = object(scene.api::<EtcdSnapshot>(), &asked.name, "its end", LIMIT, ended).await;
        let status = status.map_err(|e| e.to_string())?;
        if status.phase == Some(SnapshotPhase::Failed) {
            self.counts.failed_snapshots += 1;
            return Ok(Some(status.conditions.into_iter().map(|c| c.message).collect()));
        }
        let artifact = status.artifact.ok_or("it is Complete without an artifact")?;
        verify(scene, &snapshots::file(&self.store, &asked.name), &artifact, &asked.writes).await?;
        self.counts.snapshots += 1;
        self.counts.writes += asked.writes.len();
        Ok(None)
    }

    /// Waits for its end. Returns why it failed, if it did.
    async fn defrag(&mut self, scene: &Scene, name: &str) -> Result<Option<String>, String> {
        let ended = |defrag: Option<&EtcdDefrag>| {
            let status = defrag.and_then(|d| d.status.clone()).unwrap_or_default();
            let ended = matches!(status.phase, Some(DefragPhase::Complete | DefragPhase::Failed));
            if ended { Ok(status) } else { Err(format!("{status:?}")) }
        };
        let status = object(scene.api::<EtcdDefrag>(), name, "its end", LIMIT, ended).await;
        let status = status.map_err(|e| e.to_string())?;
        self.counts.members += status.defragmented;
        if status.phase == Some(DefragPhase::Failed) {
            self.counts.failed_defrags += 1;
            return Ok(Some(status.conditions.into_iter().map(|c| c.message).collect()));
        }
        if status.defragmented == 0 {
            return Err(format!("it is Complete, and no member was defragmented: {status:?}"));
        }
        self.counts.defrags += 1;
        Ok(None)
    }

    /// Its lines of the summary.
    pub(crate) fn summary(&self) -> String {
        let Counts { asked, snapshots, failed_snapshots, writes, defrags, failed_defrags, members } =
            self.counts;
        format!(
            "snapshots: {asked} asked for, {snapshots} complete and whole, {failed_snapshots} failed; {writes} acknowledged writes found in them\n\
             defragmentations: {asked} asked for, {defrags} complete, {failed_defrags} failed; {members} members defragmented"
        )
    }
}

/// Checks a stored snapshot with other tools than the agent.
async fn verify(
    scene: &Scene,
    file: &Path,
    artifact: &SnapshotArtifact,
    writes: &[Acknowledged],
) -> Result<(), String> {
    let content = std::fs::read(file).map_err(|e| format!("{}: {e}", file.display()))?;
    let sum = run(Command::new("sha256sum").arg(file)).await?;
    let sum = sum.split(' ').next().map(|sum| format!("sha256:{sum}"));
    if artifact.checksum != sum || artifact.size_bytes != i64::try_from(content.len()).ok() {
        return Err(format!("the file has {} bytes and {sum:?}, not {artifact:?}", content.len()));
    }
    let inner = run(Command::new("sh").args(["-c", "head -c -32 \"$0\" | sha256sum"]).arg(file)).await?;
    let end = content.last_chunk::<32>().ok_or("the file is too short")?;
    if !inner.starts_with(&end.map(|byte| format!("{byte:02x}")).concat()) {
        return Err("the file does not end with the hash of its content".to_owned());
    }

    // It checks the tree of pages, and reads every key.
    let etcdutl = scene.testbed.etcd_tool("etcdutl", VERSION).map_err(|e| e.to_string())?;
    let said = run(Command::new(etcdutl).args(["snapshot", "status", "--write-out=json"]).arg(file)).await?;
    let status: Value = serde_json::from_str(&said).map_err(|e| format!("{e}: {said}"))?;
    // An etcd without keys is at revision 1, and etcdutl says 0.
    let revision = status["revision"].as_i64().unwrap_or_default().max(1);
    let promised = writes.last().map(|write| write.revision).max(artifact.revision);
    if Some(revision) < promised || status["totalKey"].as_u64().unwrap_or_default() < writes.len() as u64 {
        return Err(format!("{} keys and revision {promised:?} were promised, not {said}", writes.len()));
    }
    // Keys are in the file as they were written.
    let keys: HashSet<&[u8]> =
        content.windows(key(0).len()).filter(|bytes| bytes.starts_with(b"written/")).collect();
    let missing = writes.iter().find(|write| !keys.contains(key(write.number).as_bytes()));
    missing.map_or(Ok(()), |write| Err(format!("{write:?} was acknowledged before it, and is not in it")))
}

async fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().await.map_err(|e| format!("{command:?}: {e}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {output:?}"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
