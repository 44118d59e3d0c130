//! What protects a cluster unasked: peer TLS, the revocation of removed clients, and no annotations on its private keys.

use std::collections::BTreeSet;

use etcd_operator_api::{API_VERSION, labels};
use etcd_operator_pki::{Purpose, parse_leaf};
use http::Method;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{
    api::Api,
    credentials::{all, edit, file, mounted, name, path, tls},
    world::World,
};

const CRL: &str = "db-server-crl";
const APP: &str = "db-client-app";

async fn create(api: &Api, fields: &Value) {
    let mut spec = json!({"version": "3.6.18", "replicas": 3, "storage": {"whenDeleted": "Retain"},
        "tls": {"client": {"selfSigned": {}}}, "clients": [{"name": "app"}, {"name": "other"}]});
    json_patch::merge(&mut spec, fields);
    let cluster =
        json!({"apiVersion": API_VERSION, "kind": "EtcdCluster", "metadata": {"name": "db"}, "spec": spec});
    api.write(Method::POST, path("etcdclusters", "").trim_end_matches('/'), &cluster).await.unwrap();
}

#[track_caller]
fn ready(world: &World, action: impl AsyncFnOnce(&Api)) {
    let outcome = world.after(action);
    assert!(outcome.is_ready(), "{}", outcome.conditions());
}

fn created(fields: &Value) -> World {
    let world = World::new(1);
    ready(&world, async |api| create(api, fields).await);
    world
}

/// Does something while no operator runs. The next operator must make the cluster Ready.
#[track_caller]
fn unseen(world: &World, action: impl AsyncFnOnce(&Api)) {
    world.kill_operator();
    world.runtime.block_on(action(&world.api));
    world.start_operator();
    ready(world, async |_| tokio::time::sleep(std::time::Duration::from_secs(60)).await);
}

async fn set(api: &Api, spec: Value) {
    edit(api, json!({ "spec": spec })).await;
}

async fn delete_secret(api: &Api, secret: &str) {
    api.write(Method::DELETE, &path("secrets", secret), &json!({})).await.unwrap();
}

async fn patch(api: &Api, plural: &str, name: &str, change: Value) {
    api.write(Method::PATCH, &path(plural, name), &change).await.unwrap();
}

async fn forget(api: &Api, fields: &[&str]) {
    let status = Value::from_iter(fields.iter().map(|field| (*field, Value::Null)));
    patch(api, "etcdclusters", "db/status", json!({ "status": status })).await;
}

async fn lose_status(api: &Api) {
    let status = cluster(api)["status"].clone();
    forget(api, &Vec::from_iter(status.as_object().unwrap().keys().map(String::as_str))).await;
}

/// Deletes the cluster and what the garbage collector would, and creates it again.
async fn delete_and_create(api: &Api, fields: &Value) {
    for (kind, plural) in [
        ("EtcdCluster", "etcdclusters"),
        ("EtcdMember", "etcdmembers"),
        ("Pod", "pods"),
        ("Service", "services"),
    ] {
        for object in all(api, kind) {
            patch(api, plural, name(&object), json!({"metadata": {"finalizers": null}})).await;
            api.write(Method::DELETE, &path(plural, name(&object)), &json!({})).await.unwrap();
        }
    }
    let pdb = path("poddisruptionbudgets", name(&all(api, "PodDisruptionBudget")[0]));
    api.write(Method::DELETE, &pdb.replace("api/v1", "apis/policy/v1"), &json!({})).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert!(all(api, "Pod").is_empty() && all(api, "PersistentVolumeClaim").len() == 3);
    create(api, fields).await;
}

fn cluster(api: &Api) -> Value {
    all(api, "EtcdCluster").remove(0)
}

fn says(api: &Api, text: &str) -> bool {
    cluster(api)["status"]["conditions"].to_string().contains(text)
}

fn pods(api: &Api) -> BTreeSet<String> {
    all(api, "Pod").iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

/// The number of Pods with an argument that has this text.
fn with_flag(api: &Api, flag: &str) -> usize {
    all(api, "Pod")
        .iter()
        .filter(|pod| pod["spec"]["containers"][0]["args"].to_string().contains(flag))
        .count()
}

#[track_caller]
fn assert_peers(api: &Api, has_tls: bool, by_name: bool) {
    let flags = ["--peer-client-cert-auth=true", "--peer-cert-allowed-hostname", "san-verification=true"];
    assert_eq!(
        flags.map(|flag| with_flag(api, flag)),
        [has_tls, by_name, by_name].map(|has| 3 * usize::from(has))
    );
    assert_eq!(says(api, "the peer port has no TLS"), !has_tls);
    assert!(!says(api, "was removed from the spec"));
}

fn serial(api: &Api, secret: &str) -> String {
    let files = tls(api, secret);
    parse_leaf(files.certificate.as_deref(), files.key.as_deref(), Purpose::default(), &[]).unwrap().serial()
}

/// Whether the CRL that members read has this serial number.
fn is_revoked(api: &Api, serial: &str) -> bool {
    let crl = file(api, &mounted(&all(api, "Pod")[0], "crl"), "crl.der").unwrap();
    String::from_iter(crl.iter().map(|byte| format!("{byte:02x}"))).contains(serial)
}

fn only_other() -> Value {
    json!({"clients": [{"name": "other"}]})
}

#[test]
fn a_new_cluster_with_client_tls_has_peer_tls_and_keeps_it_without_its_status_or_its_object() {
    let own =
        json!({"tls": {"client": {"selfSigned": null, "serverSecretRef": {"name": "a"}}}, "clients": null});
    let issued =
        json!({"tls": {"client": {"selfSigned": null, "certManager": {"serverIssuerRef": {"name": "a"}}}}});
    for fields in [json!({}), own, issued] {
        let world = created(&fields);
        let (api, first) = (&world.api, pods(&world.api));
        assert_peers(api, true, true);
        assert_eq!(cluster(api)["spec"]["tls"].get("peer"), None);
        let ca = file(api, "db-peer-ca", "tls.crt");

        unseen(&world, lose_status);
        assert_eq!(pods(api), first);
        assert_peers(api, true, true);

        unseen(&world, async |api| delete_and_create(api, &fields).await);
        assert_peers(api, true, true);
        // The operator still signs for the peers.
        ready(&world, async |api| delete_secret(api, "db-peer-signed").await);
        assert!(file(api, "db-peer-signed", "tls.crt").is_some() && file(api, "db-peer-ca", "tls.crt") == ca);
    }
}

#[test]
fn a_cluster_with_plain_peers_keeps_them_until_it_is_created_again() {
    let world = created(&json!({"tls": {"peer": {"plaintext": {}}}}));
    let (api, first) = (&world.api, pods(&world.api));
    assert_peers(api, false, false);
    // As an earlier release has left it.
    unseen(&world, async |api| set(api, json!({"tls": {"peer": null}})).await);
    unseen(&world, lose_status);
    assert_eq!(pods(api), first);
    assert_peers(api, false, false);
    assert!(all(api, "Secret").iter().all(|secret| !name(secret).starts_with("db-peer")));
    unseen(&world, async |api| delete_and_create(api, &json!({})).await);
    assert_peers(api, true, true);
}

#[test]
fn a_plain_cluster_gets_peer_tls_with_client_tls_and_waits_for_its_clients_only_if_it_has_kept_running() {
    let plain = json!({"tls": null, "clients": null});
    let secured = json!({"replicas": 3, "tls": {"client": {"selfSigned": {}}}});
    let is_closed = |api: &Api| {
        assert_peers(api, true, true);
        assert_eq!(with_flag(api, "--client-cert-auth"), 3);
        with_flag(api, "--listen-client-urls=http:") == 0
    };
    let running = created(&plain);
    running.after(async |api| set(api, secured.clone()).await);
    assert!(!is_closed(&running.api) && says(&running.api, "AwaitingClients"));

    let paused = created(&plain);
    paused.after(async |api| set(api, json!({"replicas": 0})).await);
    ready(&paused, async |api| set(api, secured.clone()).await);
    assert!(is_closed(&paused.api));

    let deleted = created(&plain);
    unseen(&deleted, async |api| delete_and_create(api, &secured).await);
    assert!(is_closed(&deleted.api));
}

#[test]
fn an_explicit_setting_replaces_the_default_of_the_peer_port() {
    let world = created(&json!({}));
    let (api, first) = (&world.api, pods(&world.api));
    let peer = |peer: Value| ready(&world, async |api| set(api, json!({"tls": {"peer": peer}})).await);
    peer(json!({"selfSigned": {}}));
    assert_eq!(pods(api), first);
    peer(json!({"selfSigned": null, "secretRef": {"name": "a"}}));
    let has_a = |pod: &Value| file(api, &mounted(pod, "tls-peer"), "tls.crt") == file(api, "a", "tls.crt");
    assert!(all(api, "Pod").iter().all(has_a));
    assert_peers(api, true, true);
    peer(Value::Null);
    assert!(!all(api, "Pod").iter().any(has_a));
    ready(&world, async |api| set(api, json!({"options": {"verifyPeersByName": false}})).await);
    assert_peers(api, true, false);
    peer(json!({"plaintext": {}}));
    assert_peers(api, false, false);

    let world = created(&json!({}));
    let off = json!({"metadata": {"annotations": {labels::TURN_OFF_TLS: "peer"}}});
    ready(&world, async |api| edit(api, off).await);
    assert_peers(&world.api, false, false);
}

#[test]
fn members_keep_mtls_when_its_field_is_lost_until_that_is_confirmed() {
    let own = json!({"selfSigned": null, "serverSecretRef": {"name": "a"}, "operatorClientSecretRef": {"name": "b"}});
    let only_server =
        json!({"selfSigned": null, "serverSecretRef": {"name": "a"}, "operatorClientSecretRef": null});
    for client in [own, json!({})] {
        let world = created(&json!({"tls": {"client": client}, "clients": null}));
        let (api, first) = (&world.api, pods(&world.api));
        let outcome = world.after(async |api| set(api, json!({"tls": {"client": only_server}})).await);
        assert_eq!(outcome.reason("Ready", "False"), Some("TlsChangeHeldBack"), "{}", outcome.conditions());
        assert_eq!((pods(api), with_flag(api, "--client-cert-auth")), (first, 3));
        let confirm = json!({"metadata": {"annotations": {labels::ACKNOWLEDGE_MTLS_OFF: "today"}}});
        ready(&world, async |api| edit(api, confirm).await);
        assert_eq!(with_flag(api, "--client-cert-auth"), 0);
    }
}

#[test]
fn a_revoked_role_replaces_members_in_memory_and_a_granted_role_does_not() {
    let auth = |roles: &[&str]| {
        json!({"enabled": true, "rootCredentialsSecretRef": {"name": "a"}, "users": [{"name": "app", "roles": roles}],
            "roles": [{"name": "reader", "permissions": [{"prefix": "/", "access": "read"}]}]})
    };
    let storage = json!({"medium": "Memory", "size": "1Gi", "whenDeleted": null});
    let world = created(&json!({"auth": auth(&[]), "clients": null, "storage": storage}));
    let (api, first) = (&world.api, pods(&world.api));
    ready(&world, async |api| set(api, json!({"auth": auth(&["reader"])})).await);
    assert_eq!(pods(api), first);
    ready(&world, async |api| set(api, json!({"auth": auth(&[])})).await);
    assert!(pods(api).is_disjoint(&first));
}

#[test]
fn a_certificate_that_can_be_revoked_lasts_two_years() {
    let files = tls(&created(&json!({})).api, APP);
    let leaf =
        parse_leaf(files.certificate.as_deref(), files.key.as_deref(), Purpose::default(), &[]).unwrap();
    assert_eq!((leaf.valid.end - leaf.valid.start) / (24 * 3600), 810);
}

#[test]
fn every_certificate_of_a_removed_client_is_revoked_for_good_and_no_other() {
    let world = created(&json!({}));
    let api = &world.api;
    assert_eq!(with_flag(api, "--client-crl-file="), 3);
    let mut serials = vec![serial(api, APP)];
    for lost in [APP, "db-server-ca"] {
        ready(&world, async |api| delete_secret(api, lost).await);
        serials.push(serial(api, APP));
    }
    assert_eq!(BTreeSet::from_iter(&serials).len(), 3);
    assert!(!serials.iter().any(|serial| is_revoked(api, serial)));

    let before = pods(api);
    unseen(&world, async |api| {
        delete_secret(api, APP).await;
        forget(api, &["clientCertificates"]).await;
        set(api, only_other()).await;
    });
    let after = pods(api);
    assert!(after.is_disjoint(&before), "a restart closes the client's connections");
    let check = || {
        assert!(serials.iter().all(|serial| is_revoked(api, serial)));
        let others = ["db-client-other", "db-server-signed", "db-operator-client-signed"];
        assert!(others.iter().all(|secret| !is_revoked(api, &serial(api, secret))));
        assert_eq!(pods(api), after);
    };
    check();

    ready(&world, async |api| set(api, json!({"clients": [{"name": "app"}, {"name": "other"}]})).await);
    assert!(!is_revoked(api, &serial(api, APP)));
    check();
    let version = || all(api, "Pod")[0]["metadata"]["annotations"][labels::CRL_VERSION].clone();
    let damage = |key: &str, value: Value| {
        let had = version();
        ready(&world, async |api| patch(api, "secrets", CRL, json!({"data": {key: value}})).await);
        assert_ne!(version(), had, "the kubelet must fetch the repaired file at once");
        check();
    };
    damage("crl.der", json!(ByteString("other".into())));
    damage("crl.der", Value::Null);
    damage("certificates.json", json!(""));
    ready(&world, async |api| delete_secret(api, CRL).await);
    check();
    unseen(&world, lose_status);
    check();
}

#[test]
fn a_client_that_a_returning_cluster_no_longer_lists_is_revoked() {
    let world = created(&json!({}));
    let (api, had) = (&world.api, serial(&world.api, APP));
    unseen(&world, async |api| delete_and_create(api, &only_other()).await);
    assert!(is_revoked(api, &had) && file(api, APP, "tls.crt").is_none());
}

#[test]
fn a_revocation_outlasts_a_manifest_that_returns_without_tls() {
    let world = created(&json!({}));
    let (api, had) = (&world.api, serial(&world.api, APP));
    ready(&world, async |api| set(api, only_other()).await);
    world.kill_operator();
    world.runtime.block_on(delete_and_create(api, &json!({"tls": null, "clients": [{"name": "other"}]})));
    world.start_operator();
    world.after(async |_| tokio::time::sleep(std::time::Duration::from_secs(60)).await);
    assert_eq!(with_flag(api, "--client-crl-file="), 3);
    assert!(is_revoked(api, &had));
}

#[test]
fn a_revocation_outlasts_a_manifest_that_returns_with_another_ca() {
    let world = created(&json!({}));
    let (api, had) = (&world.api, serial(&world.api, APP));
    let own = json!({"selfSigned": null, "serverSecretRef": {"name": "a"}, "operatorClientSecretRef": {"name": "b"}});
    unseen(&world, async |api| {
        delete_and_create(api, &json!({"tls": {"client": own}, "clients": null})).await
    });
    assert_eq!(with_flag(api, "--client-crl-file="), 3, "members still trust the former CA");
    assert!(is_revoked(api, &had));
}

#[test]
fn an_upgrade_restarts_no_member_for_the_crl_and_the_status_says_what_a_removal_still_needs() {
    let world = created(&json!({"updateStrategy": {"type": "OnDelete"}}));
    let (api, first, had) = (&world.api, pods(&world.api), serial(&world.api, APP));
    let as_of_earlier_release = async |api: &Api| {
        delete_secret(api, CRL).await;
        forget(api, &["clientCertificates"]).await;
        let annotations = json!({labels::CRL_VERSION: null, labels::LAST_REVOCATION: null});
        for pod in all(api, "Pod") {
            patch(api, "pods", name(&pod), json!({"metadata": {"annotations": annotations}})).await;
        }
        set(api, json!({"updateStrategy": null})).await;
    };
    unseen(&world, as_of_earlier_release);
    assert_eq!(pods(api), first);

    let remove = json!({"clients": null, "updateStrategy": {"type": "OnDelete"}});
    let outcome = world.after(async |api| set(api, remove).await);
    assert_eq!(outcome.reason("Ready", "False"), Some("ClientRemoved"), "{}", outcome.conditions());
    assert!(is_revoked(api, &had) && says(api, "may still accept its certificate") && pods(api) == first);
    let restart = json!({"metadata": {"annotations": {labels::RESTARTED_AT: "1"}}});
    ready(&world, async |api| edit(api, restart).await);
}

#[test]
fn a_foreign_secret_in_place_of_the_crl_reaches_no_pod_and_a_removal_waits_for_it() {
    let world = World::new(1);
    let api = &world.api;
    ready(&world, async |api| {
        let foreign = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": CRL}});
        api.write(Method::POST, path("secrets", "").trim_end_matches('/'), &foreign).await.unwrap();
        create(api, &json!({})).await;
    });
    let (first, had) = (pods(api), serial(api, APP));
    assert_eq!(with_flag(api, "--client-crl-file="), 0);
    world.after(async |api| set(api, only_other()).await);
    assert!(says(api, "Secret db-server-crl exists and does not belong") && pods(api) == first);
    assert_eq!(serial(api, APP), had, "the Secret stays until the CRL has its certificate");

    // The name returns before the Secret with the revoked certificate is deleted.
    world.after(async |api| set(api, json!({"clients": [{"name": "app"}]})).await);
    ready(&world, async |api| delete_secret(api, CRL).await);
    assert_eq!(with_flag(api, "--client-crl-file="), 3);
    assert!(is_revoked(api, &had) && !is_revoked(api, &serial(api, APP)));
}

#[test]
fn the_clusters_own_certificate_in_a_clients_secret_is_never_revoked() {
    let world = created(&json!({}));
    let (api, own) = (&world.api, "db-operator-client-signed");
    let data = api.objects()[&path("secrets", own)]["data"].clone();
    ready(&world, async |api| patch(api, "secrets", APP, json!({ "data": data })).await);
    ready(&world, async |api| set(api, only_other()).await);
    assert!(!is_revoked(api, &serial(api, own)));
}

#[test]
fn annotations_reach_only_the_secrets_of_clients_and_leave_the_others_after_an_upgrade() {
    let world = created(&json!({"auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "a"},
        "users": [{"name": "app"}, {"name": "other"}]},
        "additionalMetadata": {"labels": {"team": "a"}, "annotations": {"copy-to": "all"}}}));
    let api = &world.api;
    let written = || Vec::from_iter(all(api, "Secret").into_iter().filter(|it| name(it).starts_with("db-")));
    let check = || {
        let annotated = written().into_iter().filter(|it| it["metadata"]["annotations"]["copy-to"] == "all");
        assert_eq!(Vec::from_iter(annotated.map(|it| name(&it).to_owned())), [APP, "db-client-other"]);
        assert!(written().len() > 8 && written().iter().all(|it| it["metadata"]["labels"]["team"] == "a"));
    };
    check();
    let keys = json!({"annotations": ["copy-to"], "labels": ["team"]}).to_string();
    let earlier = json!({"copy-to": "all", "by-hand": "stays", labels::ADDITIONAL_METADATA: keys});
    unseen(&world, async |api| {
        for secret in written() {
            patch(api, "secrets", name(&secret), json!({"metadata": {"annotations": earlier}})).await;
        }
    });
    check();
    assert!(written().iter().all(|it| it["metadata"]["annotations"]["by-hand"] == "stays"));
}
