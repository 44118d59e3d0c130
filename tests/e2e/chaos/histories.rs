//! One [`Checker`] for each cluster. Its clients connect to every Pod of the cluster, also to those that no Service selects.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use etcd_operator_api::labels;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, JoinSet};

use crate::authorities;
use crate::checker::{Checker, Verdict};
use crate::plan::CLUSTERS;
use crate::support::{Scene, tools};

/// Between two lists of a cluster's Pods.
const REFRESH: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Histories {
    /// None while the cluster's history is suspended.
    checkers: [Option<Running>; 3],
    /// The verdicts of the histories that have ended.
    ended: Vec<(&'static str, Verdict)>,
    followers: JoinSet<()>,
}

struct Running {
    checker: Arc<Mutex<Checker>>,
    follower: AbortHandle,
}

impl Histories {
    /// Starts the traffic on each cluster that has none.
    pub(crate) fn resume(&mut self, scene: &Scene) {
        let program = tools::tool("robustness");
        for (cluster, slot) in CLUSTERS.into_iter().zip(&mut self.checkers).filter(|(_, slot)| slot.is_none())
        {
            let folder = scene.testbed.logs().join(format!("history-{}-of-{cluster}", self.ended.len()));
            let flags = authorities::checker_flags(scene, cluster);
            let checker = Arc::new(Mutex::new(Checker::start(&program, &folder, &flags)));
            let follower = self.followers.spawn(follow(scene.api(), cluster, checker.clone()));
            *slot = Some(Running { checker, follower });
        }
    }

    /// Ends the traffic on one cluster. A history cannot be judged across a compaction.
    ///
    /// # Errors
    /// A history is violated or undecided.
    pub(crate) async fn suspend(&mut self, cluster: usize) -> Result<(), String> {
        if let Some(running) = self.checkers[cluster].take() {
            self.ended.push((CLUSTERS[cluster], running.finish().await));
        }
        self.check().await
    }

    /// Checks the verdicts so far.
    ///
    /// # Errors
    /// A history is violated or undecided.
    pub(crate) async fn check(&self) -> Result<(), String> {
        for (cluster, running) in CLUSTERS.iter().zip(&self.checkers) {
            let Some(running) = running else { continue };
            let verdict = running.checker.lock().await.verdict();
            if !verdict.passed() {
                return Err(line(cluster, &verdict));
            }
        }
        let failed = self.ended.iter().find(|(_, verdict)| !verdict.passed());
        failed.map_or(Ok(()), |(cluster, verdict)| Err(line(cluster, verdict)))
    }

    /// Ends the traffic, and returns the lines of the summary. [`Histories::check`] then covers the whole run.
    pub(crate) async fn finish(&mut self) -> String {
        let running =
            CLUSTERS.into_iter().zip(&mut self.checkers).filter_map(|(c, slot)| Some((c, slot.take()?)));
        let ends = running.map(async |(cluster, running)| (cluster, running.finish().await));
        self.ended.extend(futures::future::join_all(ends).await);
        let mut text = "linearizability and watch guarantees, by etcd's robustness model:\n".to_owned();
        for (cluster, verdict) in &self.ended {
            let _ = writeln!(text, "{}", line(cluster, verdict));
        }
        text + &format!(
            "{} operations checked in all",
            self.ended.iter().map(|(_, v)| v.operations).sum::<u64>()
        )
    }
}

impl Running {
    async fn finish(self) -> Verdict {
        let verdict = self.checker.lock().await.finish().await;
        self.follower.abort();
        verdict
    }
}

fn line(cluster: &str, verdict: &Verdict) -> String {
    format!("history of {cluster} {verdict}")
}

async fn follow(pods: Api<Pod>, cluster: &str, checker: Arc<Mutex<Checker>>) {
    let selected = ListParams::default().labels(&labels::as_text(&labels::cluster_selector(cluster)));
    loop {
        if let Ok(pods) = pods.list(&selected).await {
            let addresses = pods.into_iter().filter_map(|pod| Some(format!("{}:2379", pod.status?.pod_ip?)));
            let addresses: Vec<String> = addresses.collect();
            checker.lock().await.members(&addresses);
        }
        tokio::time::sleep(REFRESH).await;
    }
}
