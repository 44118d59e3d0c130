//! etcd's own view of a cluster, read with etcdctl at the Pod IPs. Changes the membership only where a test simulates a
//! foreign change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use etcd_operator_api::labels;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::ListParams;
use serde_json::Value;

use super::{Scene, VERSION, tls};

/// A member as etcd lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// 16 hex digits.
    pub id: String,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub learner: bool,
}

/// A linearizable member list.
#[derive(Debug, Clone)]
pub struct List {
    /// 16 hex digits.
    pub cluster_id: String,
    pub members: Vec<Listed>,
}

impl List {
    /// How many voters and learners.
    pub fn counts(&self) -> (usize, usize) {
        let learners = self.members.iter().filter(|m| m.learner).count();
        (self.members.len() - learners, learners)
    }
}

/// What a member says of itself.
#[derive(Debug, Clone)]
pub struct Status {
    pub member_id: String,
    pub leader: String,
    pub learner: bool,
    pub revision: i64,
}

/// An ID as etcdctl's JSON has it, a number beyond what a double holds.
fn id(value: &Value) -> String {
    format!("{:016x}", value.as_u64().unwrap_or_default())
}

/// The client URL of a name or an address.
pub fn url(host: &str) -> String {
    let host = if host.contains(':') { &format!("[{host}]") } else { host };
    format!("{}://{host}:2379", tls::scheme().as_str())
}

/// Client URLs of the cluster's Pods by Pod name; of voters only, or of all.
pub async fn endpoints(scene: &Scene, cluster: &str, voters: bool) -> BTreeMap<String, String> {
    let mut selector = format!("{}={cluster}", labels::CLUSTER);
    if voters {
        selector += &format!(",{}={}", labels::ROLE, labels::ROLE_VOTER);
    }
    let pods = scene.api::<Pod>().list(&ListParams::default().labels(&selector)).await.unwrap();
    pods.items
        .into_iter()
        .filter(|pod| pod.metadata.deletion_timestamp.is_none())
        .filter_map(|pod| {
            let address = pod.status.as_ref()?.pod_ip.clone()?;
            Some((pod.name_any(), url(&address)))
        })
        .collect()
}

/// Runs etcdctl with JSON output.
pub async fn etcdctl(scene: &Scene, endpoint: &str, args: &[&str]) -> Result<Value, String> {
    let tls = tls::etcdctl();
    let all = ["--dial-timeout=4s", "--command-timeout=4s", "--write-out=json"]
        .into_iter()
        .chain(tls.iter().map(String::as_str));
    let all: Vec<&str> = all.chain(args.iter().copied()).collect();
    let text = scene.testbed.etcdctl(VERSION, &[endpoint], &all).await.map_err(|e| e.to_string())?;
    serde_json::from_str(&text).map_err(|e| format!("etcdctl {args:?} printed {text:?}: {e}"))
}

/// Runs etcdctl with JSON output against the voters, one after the other until one answers.
pub async fn ask(scene: &Scene, cluster: &str, args: &[&str]) -> Result<Value, String> {
    let mut said = "no Pod is labelled as voter".to_owned();
    for endpoint in endpoints(scene, cluster, true).await.values() {
        match etcdctl(scene, endpoint, args).await {
            Ok(value) => return Ok(value),
            Err(error) => said = error,
        }
    }
    Err(said)
}

/// The member list, read linearizably.
pub async fn list(scene: &Scene, cluster: &str) -> Result<List, String> {
    let value = ask(scene, cluster, &["member", "list"]).await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let members = value["members"].as_array().into_iter().flatten().map(|m| Listed {
        id: id(&m["ID"]),
        name: text(&m["name"]),
        peer_urls: m["peerURLs"].as_array().into_iter().flatten().map(text).collect(),
        learner: m["isLearner"].as_bool().unwrap_or_default(),
    });
    Ok(List { cluster_id: id(&value["header"]["cluster_id"]), members: members.collect() })
}

/// Longer than a member that serves takes to answer.
const ANSWER: Duration = Duration::from_secs(4);

/// Asks the member at this client URL, and no other. In this process: tests ask ten times a second, and a process for each
/// answer would cost more than all else that they do.
#[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
pub async fn client(endpoint: &str) -> Result<Client, String> {
    let options = ConnectOptions::new().with_timeout(ANSWER).with_connect_timeout(ANSWER);
    Client::connect([endpoint], Some(tls::options(options))).await.map_err(|e| format!("{endpoint}: {e}"))
}

/// What the member at this client URL says of itself.
pub async fn status(endpoint: &str) -> Result<Status, String> {
    let status = client(endpoint).await?.status().await.map_err(|e| format!("{endpoint}: {e}"))?;
    let header = status.header().ok_or_else(|| format!("{endpoint} answered {status:?}"))?;
    Ok(Status {
        member_id: format!("{:016x}", header.member_id()),
        leader: format!("{:016x}", status.leader()),
        learner: status.is_learner(),
        revision: header.revision(),
    })
}

/// The name of the Pod that leads, and its client URL.
pub async fn leader(scene: &Scene, cluster: &str) -> Result<(String, String), String> {
    for (pod, endpoint) in endpoints(scene, cluster, true).await {
        let status = status(&endpoint).await?;
        if status.leader == status.member_id {
            return Ok((pod, endpoint));
        }
    }
    Err("no voter leads".to_owned())
}

/// Checks that every member holds the same data at the same revision.
pub async fn same_data_everywhere(scene: &Scene, cluster: &str) -> Result<(), String> {
    let all = endpoints(scene, cluster, true).await;
    let mut revision = 0;
    for endpoint in all.values() {
        revision = revision.max(status(endpoint).await?.revision);
    }
    let mut hashes = BTreeSet::new();
    for endpoint in all.values() {
        let answer =
            client(endpoint).await?.hash_kv(revision).await.map_err(|e| format!("{endpoint}: {e}"))?;
        hashes.insert((answer.hash(), answer.compact_version()));
    }
    if hashes.len() == 1 { Ok(()) } else { Err(format!("members differ at revision {revision}: {hashes:?}")) }
}
