//! Reads the membership from a database, and encodes it as a raft snapshot has it.
//!
//! etcd 3.5 starts with the members in the snapshot's v2 store, and 3.6 applies each change of the membership to that store too.

use std::{fs::File, io, path::Path};

use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::bolt;

/// A value of the bucket `members`.
#[derive(Deserialize)]
struct Member {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "peerURLs")]
    peer_urls: Value,
    #[serde(default, rename = "clientURLs")]
    client_urls: Value,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
}

/// `raftpb.ConfState`.
#[derive(Message)]
struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    learners: Vec<u64>,
}

/// The membership at a database's consistent index.
pub(super) struct Members {
    present: Vec<Member>,
    /// IDs in hex.
    removed: Vec<String>,
    cluster_version: Option<String>,
}

impl Members {
    pub(super) fn read(database: &Path) -> io::Result<Self> {
        let (file, mut present, mut removed) = (File::open(database)?, Vec::new(), Vec::new());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        bolt::walk_back(&file, b"members", &mut |_, value| {
            present.push(serde_json::from_slice(value)?);
            Ok(())
        })?;
        bolt::walk_back(&file, b"members_removed", &mut |id, _| {
            removed.push(text(id));
            Ok(())
        })?;
        let cluster_version = bolt::value(&file, b"cluster", b"clusterVersion")?.as_deref().map(text);
        Ok(Self { present, removed, cluster_version })
    }

    /// The ID of the member with this name.
    pub(super) fn id_of(&self, name: &str) -> Option<u64> {
        self.present.iter().find(|member| member.name == name).map(|member| member.id)
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.present.iter().any(|member| member.id == id)
    }

    pub(super) fn promote(&mut self, id: u64) {
        self.present.iter_mut().filter(|member| member.id == id).for_each(|member| member.is_learner = false);
    }

    pub(super) fn has_one_voter(&self) -> bool {
        self.present.iter().filter(|member| !member.is_learner).count() == 1
    }

    pub(super) fn encode_conf_state(&self) -> Vec<u8> {
        let ids = |learners| self.present.iter().filter(|m| m.is_learner == learners).map(|m| m.id).collect();
        ConfState { voters: ids(false), learners: ids(true) }.encode_to_vec()
    }

    pub(super) fn encode_v2_store(&self) -> Vec<u8> {
        let mut root = json!({"Path": "/", "Children": {}});
        for member in &self.present {
            let folder = format!("/0/members/{:x}", member.id);
            let raft = json!({"peerURLs": member.peer_urls, "isLearner": member.is_learner});
            put(&mut root, &format!("{folder}/raftAttributes"), &raft.to_string());
            let attributes = json!({"name": member.name, "clientURLs": member.client_urls});
            put(&mut root, &format!("{folder}/attributes"), &attributes.to_string());
        }
        for id in &self.removed {
            put(&mut root, &format!("/0/removed_members/{id}"), "");
        }
        if let Some(version) = &self.cluster_version {
            put(&mut root, "/0/version", version);
        }
        root["Children"]["1"] = json!({"Path": "/1", "Children": {}});
        json!({"Root": root}).to_string().into_bytes()
    }
}

/// Sets a key of a v2 store. A node with `Children` is a directory.
fn put(root: &mut Value, key: &str, value: &str) {
    let (mut node, mut path) = (root, String::new());
    for name in key.split('/').skip(1) {
        path = format!("{path}/{name}");
        node = &mut node["Children"][name];
        node["Path"] = json!(path);
    }
    node["Value"] = json!(value);
}
