//! An application connects with nothing but its Secret, and stays connected while authentication is turned on.

use std::process::Command;

use etcd_operator_api::EtcdCluster;
use etcd_operator_api::conditions::{CLIENTS_READY, DEGRADED, READY, SPEC_WARNINGS};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, PostParams};
use serde_json::{from_value, json};

use crate::auth;
use crate::slow::maintenance_window::{WAITS, due_in};
use crate::support::converged::{converged, message, wait_condition_within};
use crate::support::history::History;
use crate::support::{LIMIT, SETTLE, Scene, VERSION, spec, tls};

const SECRET: &str = "db-client-orders";

/// Writes a key with the files in the client's Secret. etcdctl verifies that the server's certificate has `address`.
async fn put(scene: &Scene, address: &str, key: &str) -> Result<(), String> {
    put_with(scene, address, &["put", key, "v"]).await
}

async fn put_with(scene: &Scene, address: &str, words: &[&str]) -> Result<(), String> {
    etcdctl(scene, &scene.api::<Secret>().get(SECRET).await.unwrap(), address, words).await
}

async fn etcdctl(scene: &Scene, secret: &Secret, address: &str, words: &[&str]) -> Result<(), String> {
    let data = secret.data.as_ref().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let flags = [("cacert", "ca.crt"), ("cert", "tls.crt"), ("key", "tls.key")].map(|(flag, file)| {
        std::fs::write(folder.path().join(file), &data[file].0).unwrap();
        format!("--{flag}={}", folder.path().join(file).display())
    });
    let address = if address.contains(':') { &format!("[{address}]") } else { address };
    let endpoint = String::from_utf8_lossy(&data["endpoints"].0);
    let endpoint = endpoint.replace(&format!("db-client.{}.svc", scene.namespace.name()), address);
    let words = Vec::from_iter(
        flags.iter().map(String::as_str).chain(["--command-timeout=20s"]).chain(words.iter().copied()),
    );
    scene.testbed.etcdctl(VERSION, &[&endpoint], &words).await.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn peers_have_tls_unasked_and_a_removed_client_is_refused_before_any_member_restarts() {
    let scene = Scene::new("clients-removed").await;
    let cluster = spec::cluster_with("db", 3, |spec| {
        (spec.tls, spec.auth) = (from_value(json!({"client": {"selfSigned": {}}})).unwrap(), None);
        spec.clients = from_value(json!([{"name": "orders"}, {"name": "other"}])).unwrap();
        spec.update_strategy = from_value(json!({"type": "OnDelete"})).unwrap();
    });
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    let pods = History::<Pod>::start(scene.api()).await;
    for pod in scene.pods().await {
        let args = json!(pod)["spec"]["containers"][0]["args"].to_string();
        assert!(
            args.contains("--listen-peer-urls=https:") && args.contains("--peer-client-cert-auth=true"),
            "{args}"
        );
    }
    let secrets = scene.api::<Secret>();
    let (removed, other) =
        (secrets.get(SECRET).await.unwrap(), secrets.get("db-client-other").await.unwrap());
    // The server's certificate lacks the Pods' IPs. The other client shows that a refusal is for the certificate alone.
    let served_by = async |secret: &Secret| {
        let mut members = 0;
        for pod in scene.pods().await {
            let (address, words) = (
                pod.status.unwrap().pod_ip.unwrap(),
                "put k v --insecure-skip-tls-verify --command-timeout=3s",
            );
            members += usize::from(
                etcdctl(&scene, secret, &address, &Vec::from_iter(words.split(' '))).await.is_ok(),
            );
        }
        members
    };
    let expect = async |secret: &Secret, wanted: usize| {
        let check = async || match served_by(secret).await {
            members if members == wanted => Ok(()),
            members => Err(format!("{members} members serve the client")),
        };
        eventually("the client's access", LIMIT, check).await.unwrap();
    };
    expect(&removed, 3).await;

    scene.edit("db", json!({"spec": {"clients": [{"name": "other"}]}})).await;
    wait_condition_within(&scene, "db", [READY, "False", "ClientRemoved", "open connections"], LIMIT).await;
    expect(&removed, 0).await;
    expect(&other, 3).await;
    assert_eq!(pods.objects(), 3, "no member has restarted");

    scene.edit("db", json!({"spec": {"updateStrategy": null}})).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    expect(&other, 3).await;
    assert_eq!((served_by(&removed).await, pods.objects()), (0, 6), "each member has restarted once");
    scene.finish().await;
}

/// The cluster `db` of one member, with the clients `orders` and `other`.
async fn with_two_clients(name: &str) -> Scene {
    let scene = Scene::new(name).await;
    let cluster = spec::cluster_with("db", 1, |spec| {
        (spec.tls, spec.auth) = (from_value(json!({"client": {"selfSigned": {}}})).unwrap(), None);
        spec.clients = from_value(json!([{"name": "orders"}, {"name": "other"}])).unwrap();
    });
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    scene
}

#[tokio::test]
async fn the_restart_for_a_removed_client_takes_no_edit_past_the_window() {
    let scene = with_two_clients("clients-window").await;
    let strategy = json!({"maintenanceWindow": {"schedule": due_in(30), "durationMinutes": 15}});
    let edit = json!({"updateStrategy": strategy, "resources": {"requests": {"cpu": "70m"}}});
    scene.edit("db", json!({"spec": edit})).await;
    wait_condition_within(&scene, "db", WAITS, LIMIT).await;
    let before = scene.pods().await.remove(0);

    scene.edit("db", json!({"spec": {"clients": [{"name": "other"}]}})).await;
    let is_new = |pod: &Pod| pod.uid() != before.uid();
    let after = scene.wait_within(&before.name_any(), "the member restarts", LIMIT, is_new).await;
    let resources = |pod: &Pod| json!(pod.spec)["containers"][0]["resources"].clone();
    assert_eq!(resources(&after), resources(&before));
    wait_condition_within(&scene, "db", WAITS, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_client_certificate_lasts_for_over_a_year() {
    let scene = with_two_clients("clients-year").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let secret = scene.api::<Secret>().get(SECRET).await.unwrap();
    std::fs::write(&file, &secret.data.unwrap()["tls.crt"].0).unwrap();
    let year = (366 * 24 * 3_600).to_string();
    let check = ["x509", "-noout", "-enddate", "-checkend", &year, "-in"];
    let checked = Command::new("openssl").args(check).arg(file.path()).output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    scene.finish().await;
}

#[tokio::test]
async fn members_ask_for_client_certificates_until_the_removal_of_mtls_is_confirmed() {
    tls::on();
    let scene = Scene::new("clients-mtls-off").await;
    scene.cluster("db", 1).await;
    converged(&scene, "db", 1, LIMIT).await;
    let pods = History::<Pod>::start(scene.api()).await;
    let is_open = |pod: &Pod| !json!(pod.spec).to_string().contains("\"--client-cert-auth");

    scene.edit("db", json!({"spec": {"tls": {"client": {"operatorClientSecretRef": null}}}})).await;
    tokio::time::sleep(SETTLE).await;
    assert!(pods.first(is_open).is_none(), "a Pod serves clients without a certificate");
    assert!(message(&scene.get("db").await).contains("acknowledge-mtls-off"));

    let confirmation = json!({"etcd-operator.cozystack.io/acknowledge-mtls-off": "today"});
    scene.edit("db", json!({"metadata": {"annotations": confirmation}})).await;
    let opens = async || pods.first(is_open).map(drop).ok_or_else(|| "no such Pod".to_owned());
    eventually("a Pod without mTLS", LIMIT, opens).await.unwrap();
    converged(&scene, "db", 1, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn clients_that_were_removed_or_that_the_new_manifest_omits_stay_out_of_adopted_volumes() {
    let ca = &tls::on().old;
    tls::suspend(true);
    let scene = Scene::new("clients-again").await;
    let mut cluster = spec::cluster_with("db", 1, |spec| {
        (spec.tls, spec.auth) = (from_value(json!({"client": {"selfSigned": {}}})).unwrap(), None);
        spec.clients =
            from_value(json!([{"name": "orders"}, {"name": "omitted"}, {"name": "removed"}])).unwrap();
    });
    let ready =
        async || wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    scene.create(&cluster).await;
    ready().await;
    let mut secrets = Vec::new();
    for name in ["orders", "omitted", "removed"] {
        secrets.push(scene.api::<Secret>().get(&format!("db-client-{name}")).await.unwrap());
    }
    scene.edit("db", json!({"spec": {"clients": [{"name": "orders"}, {"name": "omitted"}]}})).await;
    ready().await;

    // The second manifest has another CA, beside which members trust the former one for a while.
    tls::issue(&scene, "db", ca).await;
    cluster.spec.clients.truncate(1);
    let mut with_own_secrets = cluster.clone();
    with_own_secrets.spec.tls = from_value(json!({"client": tls::own_secrets("db")["client"]})).unwrap();
    for manifest in [cluster, with_own_secrets] {
        scene.api::<EtcdCluster>().delete("db", &DeleteParams::foreground()).await.unwrap();
        let gone = async || match (
            scene.api::<EtcdCluster>().get_opt("db").await.unwrap(),
            scene.pods().await.len(),
        ) {
            (None, 0) => Ok(()),
            (_, pods) => Err(format!("{pods} Pods")),
        };
        eventually("the cluster is gone", LIMIT, gone).await.unwrap();
        let pods = History::<Pod>::start(scene.api()).await;
        scene.create_alone(&manifest).await;
        ready().await;
        let has_crl = |pod: &Pod| json!(pod.spec).to_string().contains("--client-crl-file");
        assert!(pods.all().iter().all(|seen| has_crl(&seen.object)), "a Pod has started without the CRL");
        let address = scene.pods().await.remove(0).status.unwrap().pod_ip.unwrap();
        let words = ["put", "k", "v", "--insecure-skip-tls-verify", "--command-timeout=3s"];
        let mut served = Vec::new();
        for secret in &secrets {
            served.push(etcdctl(&scene, secret, &address, &words).await.is_ok());
        }
        assert_eq!(served, [true, false, false]);
    }
    scene.finish().await;
}

#[tokio::test]
async fn the_certificate_of_a_client_with_a_password_is_no_login_and_a_deleted_service_keeps_its_ranges() {
    let scene = Scene::new("clients-password").await;
    auth::wish(&scene, "r00t-passw0rd").await;
    let labels = json!({"etcd-operator.cozystack.io/password-for": "db"});
    let password =
        json!({"metadata": {"name": "own", "labels": labels}, "stringData": {"password": "0rders"}});
    scene.api::<Secret>().create(&PostParams::default(), &from_value(password).unwrap()).await.unwrap();
    let settings = json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/own", "loadBalancerSourceRanges": ["10.0.0.0/8"]});
    let cluster = spec::cluster_with("db", 1, |spec| {
        spec.tls = from_value(json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}})).unwrap();
        (spec.clients, spec.client_service) = from_value(json!([[{"name": "orders"}], settings])).unwrap();
        spec.auth = from_value(json!({"enabled": true, "rootCredentialsSecretRef": {"name": "db-root"},
            "roles": [{"name": "all", "permissions": [{"prefix": "/", "access": "readwrite"}]}],
            "users": [{"name": "orders", "roles": ["all"], "passwordSecretRef": {"name": "own"}}]}))
        .unwrap();
    });
    let services = scene.api::<Service>();
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    services.delete("db-client", &DeleteParams::default()).await.unwrap();
    let first =
        |service: Option<&Service>| service.and_then(|service| service.spec.clone()).ok_or_else(String::new);
    let service =
        etcd_operator_testbed::object(services, "db-client", "a new Service", LIMIT, first).await.unwrap();
    for (field, value) in settings.as_object().unwrap() {
        assert_eq!(json!(service)[field], *value);
    }

    let address = service.cluster_ip.unwrap();
    scene.edit("db", json!({"spec": {"clientService": {"ipAddresses": [address]}}})).await;
    let login = ["--user=orders:0rders", "put", "/a", "v"];
    eventually("the password", LIMIT, async || put_with(&scene, &address, &login).await).await.unwrap();
    assert!(put(&scene, &address, "/a").await.unwrap_err().contains("permission denied"));
    scene.edit("db", json!({"spec": {"clients": [{"name": "orders", "commonName": true}]}})).await;
    eventually("the CN", LIMIT, async || put(&scene, &address, "/a").await).await.unwrap();
    scene.edit("db", json!({"spec": {"clients": [{"name": "orders"}]}})).await;
    let is_refused = async || match put(&scene, &address, "/a").await {
        Err(why) if why.contains("permission denied") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    eventually("no CN", LIMIT, is_refused).await.unwrap();
    scene.finish().await;
}

#[tokio::test]
async fn root_logs_in_to_a_plain_member_only_once_the_spec_allows_that() {
    let scene = Scene::new("clients-plain").await;
    auth::wish(&scene, "r00t-passw0rd").await;
    let cluster = spec::cluster_with("db", 1, |spec| {
        (spec.tls, spec.auth) = (None, None);
        spec.update_strategy = from_value(json!({"type": "OnDelete"})).unwrap();
    });
    scene.create(&cluster).await;
    wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
    let address = scene.pods().await[0].status.clone().unwrap().pod_ip.unwrap();
    let endpoint = format!("http://{}", std::net::SocketAddr::new(address.parse().unwrap(), 2379));
    for line in ["user add root:r00t-passw0rd", "user grant-role root root", "auth enable"] {
        scene.testbed.etcdctl(VERSION, &[&endpoint], &Vec::from_iter(line.split(' '))).await.unwrap();
    }
    let refused = |why| [DEGRADED, "True", "AuthRequiredNotConfigured", why];
    wait_condition_within(&scene, "db", refused("spec.auth is not set"), LIMIT).await;
    let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": "db-root"}});
    scene.edit("db", json!({"spec": {"auth": auth, "tls": {"client": {"selfSigned": {}}}}})).await;
    wait_condition_within(&scene, "db", refused("does not send root's password"), LIMIT).await;
    let has_logged_in = |cluster: &EtcdCluster| cluster.status_or_default().auth_enabled;
    scene.already::<EtcdCluster>("db", "no login yet", |cluster| !has_logged_in(cluster)).await;

    scene.edit("db", json!({"spec": {"auth": {"allowPlaintext": true}}})).await;
    scene.wait_within("db", "the login", LIMIT, has_logged_in).await;
    scene.edit("db", json!({"spec": {"auth": {"allowPlaintext": null}}})).await;
    wait_condition_within(
        &scene,
        "db",
        [SPEC_WARNINGS, "True", "PasswordsUnencrypted", "until all members take only TLS"],
        LIMIT,
    )
    .await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_client_writes_with_its_secret_under_an_added_address_and_after_authentication_is_turned_on() {
        let scene = Scene::new("clients").await;
        let cluster = spec::cluster_with("db", 1, |spec| {
            spec.tls = from_value(json!({"client": {"selfSigned": {}}})).unwrap();
            spec.clients = from_value(json!([{"name": "orders"}])).unwrap();
        });
        scene.create(&cluster).await;
        wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
        let pods = History::<Pod>::start(scene.api()).await;
        let has_type = |wanted: &'static str| move |service: &Service| json!(service.spec)["type"] == wanted;
        let service =
            scene.already("db-client", "a Ready cluster has its Service", has_type("ClusterIP")).await;
        let address = service.spec.unwrap().cluster_ip.unwrap();
        scene
            .edit("db", json!({"spec": {"clientService": {"type": "NodePort", "ipAddresses": [address]}}}))
            .await;
        wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
        scene.already("db-client", "Ready waits for the Service", has_type("NodePort")).await;
        eventually("the address in the certificate", LIMIT, async || put(&scene, &address, "/other").await)
            .await
            .unwrap();

        auth::wish(&scene, "r00t-passw0rd").await;
        let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": "db-root"},
        "users": [{"name": "orders", "roles": ["own"]}],
        "roles": [{"name": "own", "permissions": [{"prefix": "/orders/", "access": "readwrite"}]}]});
        scene.edit("db", json!({"spec": {"auth": auth}})).await;
        // The restart ends the watches that began without a login.
        let restarted =
            async || if pods.objects() == 2 { Ok(()) } else { Err(message(&scene.get("db").await)) };
        eventually("a new Pod", LIMIT, restarted).await.unwrap();
        wait_condition_within(&scene, "db", [READY, "True", "QuorumHealthy", ""], LIMIT).await;
        eventually("a write", LIMIT, async || put(&scene, &address, "/orders/1").await).await.unwrap();
        assert!(put(&scene, &address, "/other").await.unwrap_err().contains("permission denied"));

        assert_eq!(pods.objects(), 2, "only authentication has restarted the member");
        scene.edit("db", json!({"spec": {"clients": [{"name": "stranger"}], "clientService": null}})).await;
        wait_condition_within(
            &scene,
            "db",
            [CLIENTS_READY, "False", "ClientSecretIncomplete", "auth.users"],
            LIMIT,
        )
        .await;
        scene.wait_gone::<Secret>(SECRET).await;
        scene.wait("db-client", "the end of the NodePort", has_type("ClusterIP")).await;
        auth::nowhere_to_be_read(&scene, &["r00t-passw0rd"]).await;
        scene.finish().await;
    }
}
