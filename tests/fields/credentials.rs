//! Any Secret or Service is deleted or replaced, at any step of a rollout. Members can still start, snapshots connect, and no client
//! gains or loses access unless the user has asked for that. `SEED=n` repeats a run, and `EPISODES=n` makes it longer.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use etcd_operator_api::{API_VERSION, EtcdMember, Jwt, labels};
use etcd_operator_kubernetes::resources::snapshot_pod;
use etcd_operator_pki::{Purpose, TlsFiles, choose_client, parse_ca_bundle, parse_leaf};
use http::Method;
use k8s_openapi::{ByteString, api::core::v1::Pod};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, from_value, json};

use super::{
    api::{Api, NAMESPACE},
    edits::seed,
    world::World,
};

pub(super) fn path(plural: &str, name: &str) -> String {
    let group = if plural.starts_with("etcd") { format!("apis/{API_VERSION}") } else { "api/v1".to_owned() };
    format!("/{group}/namespaces/{NAMESPACE}/{plural}/{name}")
}

pub(super) fn all(api: &Api, kind: &str) -> Vec<Value> {
    api.objects()
        .values()
        .filter(|object| object["kind"] == kind)
        .map(|object| Value::clone(object))
        .collect()
}

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

pub(super) fn file(api: &Api, secret: &str, key: &str) -> Option<Vec<u8>> {
    let secret = api.objects().get(&path("secrets", secret)).cloned()?;
    Some(from_value::<ByteString>(secret["data"].get(key)?.clone()).unwrap().0)
}

pub(super) fn tls(api: &Api, secret: &str) -> TlsFiles<'static> {
    let [ca, certificate, key] =
        ["ca.crt", "tls.crt", "tls.key"].map(|key| file(api, secret, key).map(Into::into));
    TlsFiles { ca, certificate, key }
}

/// The Secret of this volume.
pub(super) fn mounted(pod: &Value, volume: &str) -> String {
    let found = pod["spec"]["volumes"].as_array().unwrap().iter().find(|one| one["name"] == volume).unwrap();
    found["secret"]["secretName"].as_str().unwrap().to_owned()
}

fn verifies(one: &TlsFiles<'_>, other: &TlsFiles<'_>) -> bool {
    let leaf =
        parse_leaf(other.certificate.as_deref(), other.key.as_deref(), Purpose::default(), &[]).unwrap();
    leaf.verify(&parse_ca_bundle(one.ca.as_deref()).unwrap()).is_ok()
}

/// What the agent would connect with, in a snapshot Pod that was created from these objects.
fn agent(api: &Api, pod: &Pod) -> TlsFiles<'static> {
    let of = |volume: &str| tls(api, &mounted(&json!(pod), volume));
    let copies = Vec::from_iter(["copy-a", "copy-b"].map(of).into_iter().filter(|copy| copy.ca.is_some()));
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    let chosen = choose_client(Some(&of("ca")), Some(&of("client")), &copies, now).unwrap();
    let (certificate, key) = chosen.identity.unwrap();
    let [ca, certificate, key] = [chosen.ca, certificate, key].map(|text| Some(text.into_bytes().into()));
    TlsFiles { ca, certificate, key }
}

fn new_snapshot_pod(api: &Api) -> Pod {
    let snapshot = json!({"metadata": {"name": "s", "namespace": NAMESPACE, "uid": "s"},
        "spec": {"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "a"}}}});
    let members: Vec<Arc<EtcdMember>> =
        all(api, "EtcdMember").into_iter().map(|m| Arc::new(from_value(m).unwrap())).collect();
    let cluster = from_value(all(api, "EtcdCluster").remove(0)).unwrap();
    snapshot_pod(&from_value(snapshot).unwrap(), &cluster, &members, "agent").unwrap()
}

async fn put(api: &Api, secret: &Value) {
    let at = path("secrets", name(secret));
    if api.write(Method::PATCH, &at, &json!({"data": secret["data"]})).await.is_err() {
        let meta = json!({"name": name(secret), "labels": secret["metadata"]["labels"]});
        let new = json!({"apiVersion": "v1", "kind": "Secret", "metadata": meta, "data": secret["data"]});
        api.write(Method::POST, path("secrets", "").trim_end_matches('/'), &new).await.unwrap();
    }
}

pub(super) async fn edit(api: &Api, change: Value) {
    api.write(Method::PATCH, &path("etcdclusters", "db"), &change).await.unwrap();
}

fn world(seed: u64) -> World {
    let world = World::new(seed);
    let key = json!({"metadata": {"name": "jwt"}, "data": {Jwt::KEY: ByteString("first".into())}});
    let spec = json!({"version": "3.6.18", "replicas": 3,
        "tls": {"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}},
        "options": {"autoCompactionRetention": "1h", "jwt": {"secretRef": {"name": "jwt"}, "signMethod": "HS256"}},
        "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "a"},
            "users": [{"name": "app"}, {"name": "node_exporter", "passwordSecretRef": {"name": "b"}}]},
        "clients": [{"name": "app", "additionalMetadata": {"annotations": {"copy-to": "shop"}}}, {"name": "node_exporter"}],
        "clientService": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]}});
    let cluster =
        json!({"apiVersion": API_VERSION, "kind": "EtcdCluster", "metadata": {"name": "db"}, "spec": spec});
    let outcome = world.after(async |api| {
        put(api, &key).await;
        api.write(Method::POST, path("etcdclusters", "").trim_end_matches('/'), &cluster).await.unwrap();
    });
    assert!(outcome.is_ready(), "{}", outcome.conditions());
    world
}

#[test]
fn no_lost_or_replaced_secret_or_service_stops_a_member_a_snapshot_or_a_client() {
    let (seed, episodes) = (seed(), std::env::var("EPISODES").map_or(20, |n| n.parse().unwrap()));
    let (world, mut chance) = (world(seed), StdRng::seed_from_u64(seed));
    let api = &world.api;
    // An application that has read its files once.
    let (client, users_own) = (tls(api, "db-client-app"), all(api, "Secret"));
    for episode in 0..episodes {
        let victim = [all(api, "Secret"), all(api, "Service")].concat().choose(&mut chance).unwrap().clone();
        let (is_secret, deletes) = (victim["kind"] == "Secret", chance.random_bool(0.6));
        let (rolls, delay) = (chance.random_bool(0.6), Duration::from_millis(chance.random_range(0..40_000)));
        println!(
            "seed {seed}, episode {episode}: {} deleted={deletes} rollout={rolls} after {delay:?}",
            name(&victim)
        );
        let snapshot = new_snapshot_pod(api);
        let outcome = world.after(async |api| {
            if rolls {
                edit(api, json!({"spec": {"options": {"maxTxnOps": 200 + episode}}})).await;
            }
            tokio::time::sleep(delay).await;
            let at = path(if is_secret { "secrets" } else { "services" }, name(&victim));
            let keys = victim["data"].as_object().into_iter().flatten();
            let other =
                Value::from_iter(keys.map(|(key, _)| (key.clone(), json!(ByteString("other".into())))));
            match (deletes, is_secret) {
                (true, _) => api.write(Method::DELETE, &at, &json!({})).await,
                // etcd takes any text as a JWT key for HS256, so the operator cannot know that its copy was changed.
                (false, true) if name(&victim) == "db-jwt-key-copy" => {
                    api.write(Method::PATCH, &at, &json!({"data": {Jwt::KEY: ""}})).await
                }
                (false, true) => api.write(Method::PATCH, &at, &json!({"data": other})).await,
                (false, false) => {
                    api.write(Method::PATCH, &at, &json!({"spec": {"selector": {"a": "b"}}})).await
                }
            }
            .unwrap();
        });

        let (pods, conditions) = (all(api, "Pod"), outcome.conditions());
        assert_eq!(outcome.reason("Available", "True"), Some("QuorumHealthy"), "{conditions}");
        for pod in &pods {
            let (server, peer) = (tls(api, &mounted(pod, "tls-client")), tls(api, &mounted(pod, "tls-peer")));
            for (who, files) in [
                ("client", &client),
                ("new client", &tls(api, "db-client-app")),
                ("snapshot", &agent(api, &snapshot)),
            ] {
                assert!(
                    verifies(files, &server) && verifies(&server, files),
                    "the {who} and {}{conditions}",
                    name(pod)
                );
            }
            assert!(pods.iter().all(|other| verifies(&peer, &tls(api, &mounted(other, "tls-peer")))));
            assert_eq!(file(api, &mounted(pod, "jwt"), Jwt::KEY).unwrap(), b"first");
        }
        let service = api.objects()[&path("services", "db-client")].clone();
        assert_eq!(service["spec"]["loadBalancerSourceRanges"], json!(["10.0.0.0/8"]));
        assert_eq!(service["spec"]["selector"], json!(labels::voter_selector("db")));
        assert_eq!(
            api.objects()[&path("secrets", "db-client-app")]["metadata"]["annotations"]["copy-to"],
            "shop"
        );

        let is_users = ["a", "b", "jwt"].contains(&name(&victim));
        let is_told = !outcome.is_ready()
            || all(api, "EtcdCluster")[0]["status"]
                .to_string()
                .contains(&format!("Secret {} ", name(&victim)));
        // A new password is a request.
        assert!(is_told || !is_users || (!deletes && name(&victim) != "jwt"), "{conditions}");
        let own = users_own.iter().find(|own| is_users && name(own) == name(&victim));
        let outcome = world.after(async |api| {
            if let Some(own) = own {
                put(api, own).await;
            }
        });
        assert!(outcome.is_ready(), "{}", outcome.conditions());
    }
}

#[test]
fn a_new_jwt_key_or_ca_is_announced_and_comes_into_force_on_request() {
    let world = world(1);
    let api = &world.api;
    let warnings = || all(api, "EtcdCluster")[0]["status"]["conditions"].to_string();
    let key = |text: &str| json!({"metadata": {"name": "jwt"}, "data": {Jwt::KEY: ByteString(text.into())}});
    let tags = || {
        BTreeSet::from_iter(
            all(api, "Pod").iter().map(|pod| pod["metadata"]["annotations"][labels::JWT_KEY].to_string()),
        )
    };
    let restart = |value: &str| {
        world.after(async |api| {
            edit(api, json!({"metadata": {"annotations": {labels::RESTARTED_AT: value}}})).await
        })
    };
    let delete = |secrets: &[&str]| {
        world.after(async |api| {
            for secret in secrets {
                api.write(Method::DELETE, &path("secrets", secret), &json!({})).await.unwrap();
            }
        })
    };
    assert!(warnings().contains("That of node_exporter is db-client-node-exporter."), "{}", warnings());

    let first = tags();
    world.after(async |api| put(api, &key("second")).await);
    assert!(
        warnings().contains("members still use the former one. Run `kubectl etcd -n tenant restart db`"),
        "{}",
        warnings()
    );
    assert!(restart("1").is_ready() && !warnings().contains("JWT"), "{}", warnings());
    assert!(
        tags().len() == 1 && tags() != first && file(api, "db-jwt-key-copy", Jwt::KEY).unwrap() == b"second"
    );

    delete(&["jwt", "db-jwt-key-copy"]);
    let pods = all(api, "Pod");
    world.after(async |api| edit(api, json!({"spec": {"options": {"maxTxnOps": 200}}})).await);
    assert!(warnings().contains("Secret jwt is missing. No member can start"), "{}", warnings());
    assert!(
        all(api, "Pod")
            .iter()
            .zip(&pods)
            .all(|(now, then)| now["metadata"]["uid"] == then["metadata"]["uid"])
    );
    assert!(world.after(async |api| put(api, &key("second")).await).is_ready());
    world.after(async |api| put(api, &key("third")).await);
    delete(&["db-jwt-key-copy"]);
    assert!(warnings().contains("has started with a former JWT key"), "{}", warnings());
    restart("2");

    let client = tls(api, "db-client-app");
    let presented =
        || Vec::from_iter(all(api, "Pod").iter().map(|pod| tls(api, &mounted(pod, "tls-client"))));
    let old = all(api, "EtcdCluster")[0]["status"]["clientCAs"][0]["fingerprint"].clone();
    assert!(delete(&["db-server-ca"]).is_ready());
    world.after(async |_| tokio::time::sleep(Duration::from_secs(600)).await);
    assert!(
        warnings().contains("members get a certificate from the new CA CN=db-server-ca"),
        "{}",
        warnings()
    );
    delete(&[&mounted(&all(api, "Pod")[0], "tls-client")]);
    assert!(presented().iter().all(|server| verifies(&client, server) && verifies(server, &client)));
    world
        .after(async |api| edit(api, json!({"metadata": {"annotations": {labels::DISTRUST_CA: old}}})).await);
    assert!(presented().iter().all(|server| !verifies(&client, server) && !verifies(server, &client)));
    assert!(["a", "b"].iter().all(|copy| !verifies(&tls(api, &format!("db-server-copy-{copy}")), &client)));
    assert!(!warnings().contains("new CA"), "{}", warnings());
}
