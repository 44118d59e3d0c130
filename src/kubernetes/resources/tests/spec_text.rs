//! The inventory of where the text of a spec or an annotation goes. A field that reaches a new place fails here.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
};

use etcd_operator_api::{EtcdCluster, EtcdSnapshot};
use etcd_operator_core::view::JoinInstruction;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::resources::*;

/// Syntax of the kubelet, a path, a URL, a selector, a command line and a log.
const TEXT: &str = "$(MARK)/../?a=b#,c --d\n";

/// By the end of a field's path: where it enters a container's command line, variables, image or mounts. All other fields stay
/// values in the Pod, which the API server validates.
const INVENTORY: &[(&str, &str)] = &[
    // The API server refuses the Pod unless this is a DNS label: it is its subdomain too.
    ("/clusterName", "args env"),
    ("/clusterToken", "args env"),
    // The CRD has a pattern for these.
    ("/autoCompactionRetention", "args"),
    ("/watchProgressNotifyInterval", "args"),
    ("/jwt/signMethod", "args"),
    ("/cipherSuites/0", "args"),
    ("EtcdCluster/spec/version", "image"),
    ("/imageRepository", "image"),
    ("/imageTagSuffix", "image"),
    // The agent checks or escapes these: `src/backup/location/s3/address.rs`, `credentials.rs`, `proxy.rs`, and `src/backup/location/volume.rs`.
    ("/s3/endpoint", "env"),
    ("/s3/bucket", "env"),
    ("/s3/key", "env"),
    ("/s3/region", "env"),
    ("/pvc/subPath", "env"),
    ("/proxy/httpProxy", "env"),
    ("/proxy/httpsProxy", "env"),
    ("/proxy/noProxy", "env"),
    ("/prefix", "env"),
    ("~1restore-revision", "env"),
    // The agent only compares the first, and only quotes the second.
    ("~1continuous", "env"),
    ("/encryption/secretRef/name", "env"),
];

/// Every text in a value, by its JSON pointer.
fn texts(value: &Value, at: &str, found: &mut Vec<(String, String)>) {
    match value {
        Value::String(text) => found.push((at.to_owned(), text.clone())),
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(n, item)| texts(item, &format!("{at}/{n}"), found))
        }
        Value::Object(entries) => {
            entries
                .iter()
                .for_each(|(key, entry)| texts(entry, &format!("{at}/{}", key.replace('/', "~1")), found));
        }
        _ => {}
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// The golden objects, which have every field, with every annotation of ours and this place for snapshots.
fn objects(place: &Value) -> Value {
    let source = read("../api/labels.rs");
    let keys =
        source.split('"').filter(|text| text.starts_with(labels::PREFIX) && !text.contains(['=', ' ']));
    let annotations: BTreeMap<&str, &str> = keys.map(|key| (key, "")).collect();
    assert!(annotations.contains_key(labels::DATA_DIR_SUBPATH));
    let mut all = json!({});
    for kind in ["EtcdCluster", "EtcdMember", "EtcdSnapshot", "EtcdSnapshotSchedule", "EtcdPrefixRestore"] {
        let golden = read(&format!("../api/testdata/golden/{}.yaml", kind.to_lowercase()));
        let golden: Value = serde_saphyr::from_str(&golden).unwrap();
        let metadata = json!({"namespace": "ns", "name": "db", "uid": "u", "annotations": annotations});
        all[kind] = json!({"metadata": metadata, "spec": golden["spec"]});
    }
    all["EtcdMember"]["spec"]["restore"]["source"] = place.clone();
    all["EtcdSnapshot"]["spec"]["destination"] = place.clone();
    all["EtcdPrefixRestore"]["spec"]["source"] = place.clone();
    all
}

/// Every kind of Pod that can be built from them. None if one does not decode.
fn pods(all: &Value) -> Option<Vec<Pod>> {
    fn typed<K: DeserializeOwned>(object: &Value) -> Option<K> {
        K::deserialize(object).ok()
    }
    let (cluster, member): (EtcdCluster, EtcdMember) =
        (typed(&all["EtcdCluster"])?, typed(&all["EtcdMember"])?);
    let (snapshot, schedule): (EtcdSnapshot, _) =
        (typed(&all["EtcdSnapshot"])?, typed(&all["EtcdSnapshotSchedule"])?);
    let settings = PodSettings { operator_image: Some("operator".into()), ..PodSettings::default() };
    let (members, initial_cluster) = ([Arc::new(member.clone())], "a=http://a:2380".to_owned());
    let joins = JoinInstruction::Existing { initial_cluster: initial_cluster.clone() };
    let restores = pod::pod(&member, &settings, &JoinInstruction::New { initial_cluster });
    let pods = [
        pod::pod(&member, &settings, &joins),
        pod::recovery_pod(&member, &settings, &joins, false),
        restores.map(|pod| agent::with_helper_settings(pod, Some(&cluster))),
        agent::snapshot_pod(&snapshot, &cluster, &members, "operator"),
        agent::prefix_restore_pod(&typed(&all["EtcdPrefixRestore"])?, &cluster, &members, "operator"),
        agent::retention::deletion_pod(&schedule, &snapshot, None, &snapshot, &cluster, "operator"),
        agent::sample::verification_pod(&schedule, &snapshot, None, &cluster, &settings),
    ];
    Some(pods.into_iter().flatten().collect())
}

mod slow {
    use super::*;

    #[test]
    fn text_reaches_a_container_only_where_the_inventory_says_and_the_kubelet_expands_none_of_it() {
        let s3 = json!({"endpoint": "a", "bucket": "a", "key": "a", "region": "a", "credentialsSecretRef": {"name": "a"}});
        let mut found: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for place in [json!({"s3": s3}), json!({"pvc": {"claimName": "a", "subPath": "a"}})] {
            let (all, mut fields) = (objects(&place), Vec::new());
            assert_eq!(pods(&all).map(|pods| pods.len()), Some(7));
            texts(&all, "", &mut fields);
            for (field, _) in
                fields.iter().filter(|(at, _)| at.contains("/spec/") || at.contains("/annotations/"))
            {
                let (mut edited, mut built) = (all.clone(), Vec::new());
                *edited.pointer_mut(field).unwrap() = json!(TEXT);
                texts(&json!(pods(&edited)), "", &mut built);
                for (at, text) in
                    built.iter().filter(|(at, text)| at.contains("ontainers/") && text.contains("MARK"))
                {
                    let place = match at.split('/').nth(5).unwrap() {
                        "env" if at.ends_with("/value") => "env",
                        "args" | "command" => "args",
                        "image" => "image",
                        "volumeMounts" => "mounts",
                        _ => continue,
                    };
                    assert!(
                        place == "image" || !text.replace("$$", "").contains("$(MARK)"),
                        "{field} in {at}: {text}"
                    );
                    let row = INVENTORY.iter().map(|(end, _)| *end).find(|end| field.ends_with(end));
                    found.entry(row.unwrap_or(field).to_owned()).or_default().insert(place);
                }
            }
        }
        let listed = INVENTORY.iter().map(|(end, places)| ((*end).to_owned(), places.split(' ').collect()));
        assert_eq!(found, listed.collect());
    }
}
