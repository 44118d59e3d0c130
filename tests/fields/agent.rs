//! The agent in the Pods that take a snapshot, restore one or restore a prefix, and the kubelet that restarts it.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use etcd_operator_core::{
    ids::{ClusterId, Uid},
    kinds::prefix_restore::EXPIRED,
    time::Time,
};
use etcd_operator_kubernetes::resources::seed_cluster_id;
use serde_json::{Value, json};

use super::{
    api::{Deed, Outage},
    edits::NAME,
    platform::{Platform, list, text},
};

const FAILURE: &str = "the connection was refused";

/// By the UID of a Pod: how many attempts have failed, and when the next one starts.
pub(crate) type Attempts = Mutex<BTreeMap<String, (u32, Time)>>;

/// Lets the Pod's agent work, and returns the Pod's status. None if the Pod runs something else. `target` is the EtcdMember
/// and the volume of a member's Pod.
pub(super) fn status(platform: &Platform, pod: &Value, target: Option<(&Value, &str)>) -> Option<Value> {
    let container = &pod["spec"]["containers"][0];
    let command = text(&container["command"][1]);
    if !["snapshot-agent", "restore-agent", "restore-prefix"].contains(&command) {
        return None;
    }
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
    let is_restore = command == "restore-agent";
    let status = |phase: &str, state: Value, failures: u32| {
        let message = if is_restore { FAILURE.to_owned() } else { json!({"failed": FAILURE}).to_string() };
        let last = (failures > 0).then(|| json!({"exitCode": 1, "message": message}));
        let runs = state.get("running").is_some();
        json!({"phase": phase, "conditions": [{"type": "Ready", "status": if runs { "True" } else { "False" }}],
            "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "", "ready": runs,
                "started": runs, "restartCount": failures, "state": state, "lastState": {"terminated": last}}]})
    };
    let exits = |report: Value| {
        status("Succeeded", json!({"terminated": {"exitCode": 0, "message": report.to_string()}}), *failures)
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
    if works && command == "restore-prefix" {
        let variable = |name| Some(text(&list(&container["env"]).find(|it| it["name"] == name)?["value"]));
        let cleared = Deed::Cleared(variable("RESTORE_UID").unwrap().to_owned());
        if api.deeds.iter().all(|(_, deed)| *deed != cleared) {
            // `tests/e2e/servers/agent/prefix.rs` shows that the real agent does so.
            if variable("RESTORE_EXPIRES").is_some_and(|time| now.0 / 1_000 >= time.parse::<u64>().unwrap()) {
                return Some(exits(json!({"refused": EXPIRED})));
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
    let deed = match target {
        Some((_, volume)) if etcd.volumes.contains_key(&Uid::from(volume)) => None,
        Some((member, volume)) => {
            let url = list(&container["env"]).find(|it| it["name"] == "ETCD_PEER_URLS").unwrap();
            let (instance, id) = etcd.form(&text(&url["value"]).into(), &Uid::from(NAME));
            let member = serde_json::from_value(member.clone()).unwrap();
            etcd.instances[instance].cluster_id = ClusterId(seed_cluster_id(&member));
            etcd.volumes.insert(volume.into(), (instance, id));
            Some(Deed::Filled(instance))
        }
        None if command == "snapshot-agent" => Some(Deed::Saved),
        None if command == "restore-prefix" => Some(Deed::PrefixRestored),
        None => None,
    };
    api.deeds.extend(deed.map(|deed| (now, deed)));
    Some(exits(json!({"stored": {"uri": "gs://a/a.db"}})))
}
