//! One [`Checker`] for each cluster. Its clients connect to every Pod of the cluster, also to those that no Service selects.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use etcd_operator_api::labels;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::authorities;
use crate::checker::{Checker, Verdict};
use crate::plan::CLUSTERS;
use crate::support::{Scene, tools};

/// Between two lists of a cluster's Pods.
const REFRESH: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Histories {
    checkers: Vec<Arc<Mutex<Checker>>>,
    followers: JoinSet<()>,
}

impl Histories {
    /// Starts the traffic on each cluster.
    pub(crate) fn start(scene: &Scene) -> Self {
        let program = tools::tool("robustness").expect("hack/chaos builds the checker");
        let mut histories = Self::default();
        for cluster in CLUSTERS {
            let folder = scene.testbed.logs().join(format!("history-of-{cluster}"));
            let flags = authorities::checker_flags(scene, cluster);
            let checker = Arc::new(Mutex::new(Checker::start(&program, &folder, &flags)));
            histories.followers.spawn(follow(scene.api(), cluster, checker.clone()));
            histories.checkers.push(checker);
        }
        histories
    }

    /// Checks the verdicts so far.
    ///
    /// # Errors
    /// A history is violated or undecided.
    pub(crate) async fn check(&self) -> Result<(), String> {
        for (cluster, checker) in CLUSTERS.iter().zip(&self.checkers) {
            let verdict = checker.lock().await.verdict();
            if !verdict.passed() {
                return Err(line(cluster, &verdict));
            }
        }
        Ok(())
    }

    /// Ends the traffic, and returns the lines of the summary. [`Histories::check`] then covers the whole run.
    pub(crate) async fn finish(&mut self) -> String {
        let ends = self.checkers.iter().map(async |checker| checker.lock().await.finish().await);
        let verdicts = futures::future::join_all(ends).await;
        self.followers.abort_all();
        let mut text = "linearizability and watch guarantees, by etcd's robustness model:\n".to_owned();
        for (cluster, verdict) in CLUSTERS.iter().zip(&verdicts) {
            let _ = writeln!(text, "{}", line(cluster, verdict));
        }
        text + &format!("{} operations checked in all", verdicts.iter().map(|v| v.operations).sum::<u64>())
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
