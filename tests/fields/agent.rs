//! The agent in the Pods that take a snapshot, restore one or restore a prefix, and the kubelet that restarts it.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use etcd_operator_core::{
    ids::{ClusterId, Uid},
    time::Time,
};
use etcd_operator_kubernetes::resources::seed_cluster_id;
use etcd_operator_task::{Artifact, Cause, Content, Error, Outcome, Restored, Task, variables};
use serde_json::{Value, json};

use super::{
    api::{Deed, Outage},
    edits::NAME,
    platform::{Platform, list, text},
};

const FAILURE: &str = "the connection was refused";

/// By the UID of a Pod: how many attempts have failed, and when the next one starts.
pub(crate) type Attempts = Mutex<BTreeMap<String, (u32, Time)>>;

fn failed(cause: Cause, message: &str) -> Outcome {
    Outcome::Failed(Error { cause, message: message.to_owned() })
}

/// Lets the Pod's agent work, and returns the Pod's status. None if the Pod runs something else. `target` is the EtcdMember
/// and the volume of a member's Pod.
pub(super) fn status(platform: &Platform, pod: &Value, target: Option<(&Value, &str)>) -> Option<Value> {
    let container = &pod["spec"]["containers"][0];
    let task = list(&container["env"]).find(|variable| variable["name"] == variables::TASK)?;
    let task: Task = serde_json::from_str(text(&task["value"])).unwrap();
    let stored = Outcome::Stored(Artifact { uri: "gs://a/a.db".to_owned(), ..Artifact::default() });
    let success = match &task {
        Task::Snapshot(snapshot) if !matches!(snapshot.content, Content::Prefix(_)) => stored,
        Task::RestorePrefix(restore) if !restore.is_dry_run => stored,
        Task::Restore(_) => {
            let message = "gs://a/a.db is restored".to_owned();
            Outcome::Restored(Restored { message, database_bytes: None, has_older_users: false })
        }
        _ => return None,
    };
    let (world, now, takes) = (&platform.world, platform.world.now(), platform.api.state().agent_takes);
    let attempt = |failures: u32, delay: Duration| {
        for time in [delay, delay + takes] {
            let world = world.clone();
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                world.news.notify_one();
            });
        }
        (failures, now + delay)
    };
    let mut attempts = platform.attempts.lock().unwrap();
    let uid = text(&pod["metadata"]["uid"]).to_owned();
    let (failures, start) = attempts.entry(uid).or_insert_with(|| attempt(0, Duration::ZERO));
    let is_restore = matches!(task, Task::Restore(_));
    let status = |phase: &str, state: Value, failures: u32| {
        let message = json!(failed(Cause::Transient, FAILURE)).to_string();
        let last = (failures > 0).then(|| json!({"exitCode": 1, "message": message}));
        let runs = state.get("running").is_some();
        json!({"phase": phase, "conditions": [{"type": "Ready", "status": if runs { "True" } else { "False" }}],
            "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "", "ready": runs,
                "started": runs, "restartCount": failures, "state": state, "lastState": {"terminated": last}}]})
    };
    let exits = |outcome: Outcome| {
        status(
            "Succeeded",
            json!({"terminated": {"exitCode": 0, "message": json!(outcome).to_string()}}),
            *failures,
        )
    };
    if pod["status"]["phase"] == "Succeeded" {
        return Some(pod["status"].clone());
    }
    let backs_off = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    if now < *start {
        return Some(status("Running", backs_off, *failures));
    }

    let (etcd, api) = (&mut world.lock().etcd, &mut *platform.api.state());
    let connects = is_restore || etcd.processes.values().any(|process| etcd.serves(process));
    let works = connects && api.outage != Some(Outage::AgentFails);
    if works && let Task::RestorePrefix(restore) = &task {
        let cleared = Deed::Cleared(restore.uid.clone());
        if api.deeds.iter().all(|(_, deed)| *deed != cleared) {
            // `tests/e2e/servers/agent/prefix.rs` shows that the real agent does so.
            if restore.expires.is_some_and(|time| now.0 / 1_000 >= time.unsigned_abs()) {
                return Some(exits(failed(Cause::Expired, "the restore has expired")));
            }
            api.deeds.push((now, cleared));
        }
    }
    if now < *start + takes {
        return Some(status("Running", json!({"running": {}}), *failures));
    }
    if !works {
        let delay = Duration::from_secs((10 << (*failures).min(5)).min(300));
        (*failures, *start) = attempt(*failures + 1, delay);
        return Some(status("Running", backs_off, *failures));
    }
    let deed = match (&task, target) {
        (_, Some((_, volume))) if etcd.volumes.contains_key(&Uid::from(volume)) => None,
        (Task::Restore(restore), Some((member, volume))) => {
            let (instance, id) = etcd.form(&restore.member.peer_urls.as_str().into(), &Uid::from(NAME));
            let member = serde_json::from_value(member.clone()).unwrap();
            etcd.instances[instance].cluster_id = ClusterId(seed_cluster_id(&member));
            etcd.volumes.insert(volume.into(), (instance, id));
            Some(Deed::Filled(instance))
        }
        (Task::Snapshot(_), _) => Some(Deed::Saved),
        (Task::RestorePrefix(_), _) => Some(Deed::PrefixRestored),
        _ => None,
    };
    api.deeds.extend(deed.map(|deed| (now, deed)));
    Some(exits(success))
}
