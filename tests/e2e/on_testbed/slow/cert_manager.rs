//! Certificate changes that can end in an outage, with the real cert-manager and mTLS on both ports.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_operator_api::names::PEER_PORT;
use etcd_operator_api::{EtcdCluster, conditions};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{ApiResource, DeleteParams, DynamicObject, PostParams};
use serde_json::{Value, json};

use crate::support::cert_manager::{CertManager, issuer};
use crate::support::converged::{converged, wait_condition_within};
use crate::support::identity::{self, identities};
use crate::support::tls_client::TlsClient;
use crate::support::{LIMIT, Scene, certificates::Ca, rollout::Rollout, rotation, spec, tls, writer::Writer};

const OPERATOR_SECRET: &str = "db-operator-client-tls";
/// Longer than a bring-up takes on a busy machine.
const CA_LIFE: Duration = Duration::from_secs(180);

/// A namespace with cert-manager and an operator.
async fn installed(prefix: &str) -> (Scene, CertManager) {
    let mut scene = Scene::without_operator(prefix).await;
    let manager = CertManager::present(&scene).await;
    scene.start(&[]).await;
    (scene, manager)
}

/// `spec.tls` with these Issuers.
fn issued_by(server: &str, clients: &str, peers: &str) -> Value {
    let [server, clients, peers] = [server, clients, peers].map(|name| json!({"name": name}));
    json!({"client": {"certManager": {"serverIssuerRef": server, "operatorClientIssuerRef": clients}},
        "peer": {"certManager": {"issuerRef": peers}}})
}

/// Brings three members up. The test's own clients use the operator's certificate, and also trust the CAs in `trusts`.
async fn bring_up(scene: &Scene, tls: Value, trusts: &str) {
    let cluster = spec::cluster_with("db", 3, |spec| spec.tls = serde_json::from_value(tls).unwrap());
    scene.api::<EtcdCluster>().create(&PostParams::default(), &cluster).await.unwrap();
    tls::from_secret(scene, "db", OPERATOR_SECRET, trusts).await;
    converged(scene, "db", 3, LIMIT).await;
}

/// Creates or changes a Certificate of the user's own, and waits until its Secret, of the same name, has a new certificate.
async fn certificate(scene: &Scene, name: &str, issuer: &str, dns_names: &[String]) {
    let secrets = scene.api::<Secret>();
    let issued = async || secrets.get_opt(name).await.unwrap()?.data?.remove("tls.crt");
    let before = issued().await;
    let certificate = json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate",
        "metadata": {"name": name, "namespace": scene.namespace.name()},
        "spec": {"secretName": name, "commonName": name, "dnsNames": dns_names, "issuerRef": {"name": issuer},
            "usages": ["digital signature", "server auth", "client auth"], "privateKey": {"algorithm": "ECDSA"}}});
    scene.testbed.apply(&certificate.to_string()).await.unwrap();
    eventually(&format!("a new certificate in Secret {name}"), LIMIT, async || {
        if issued().await == before { Err("it is unchanged".to_owned()) } else { Ok(()) }
    })
    .await
    .unwrap();
}

/// An application with a certificate from this Issuer, which trusts the CA of the members.
async fn application(scene: &Scene, issuer: &str, members: &Ca) -> TlsClient {
    let name = format!("app-of-{issuer}");
    certificate(scene, &name, issuer, &[]).await;
    TlsClient { pair: tls::read(scene, &name).await.0, trusts: members.pem() }
}

/// Waits until cert-manager has written a certificate of this CA into the Secret.
async fn reissued(scene: &Scene, secret: &str, ca: &Ca) {
    eventually(&format!("the new CA in Secret {secret}"), LIMIT, async || {
        let trusts = tls::read(scene, secret).await.1;
        // By lines: their ends differ.
        if trusts.lines().eq(ca.pem().lines()) { Ok(()) } else { Err(trusts) }
    })
    .await
    .unwrap();
}

/// The entries of `status.clientCAs` with `former: true`, as a user's script reads them.
async fn former_cas(scene: &Scene) -> Vec<Value> {
    let kind = ApiResource::erase::<EtcdCluster>(&());
    let api =
        kube::Api::<DynamicObject>::namespaced_with(scene.testbed.client(), scene.namespace.name(), &kind);
    let cluster = api.get("db").await.unwrap();
    let all = cluster.data["status"]["clientCAs"].as_array().into_iter().flatten();
    all.filter(|ca| ca["former"] == true).cloned().collect()
}

/// The UID and the restart count of each Pod.
async fn processes(scene: &Scene) -> BTreeSet<(Option<String>, i32)> {
    let restarts = |pod: Pod| pod.status?.container_statuses?.first().map(|etcd| etcd.restart_count);
    scene.pods().await.into_iter().map(|pod| (pod.uid(), restarts(pod).unwrap_or_default())).collect()
}

#[tokio::test]
async fn after_a_ca_expires_before_its_leaves_new_certificates_end_the_outage() {
    let (scene, _manager) = installed("ca-expires").await;
    let (old, new, start) = (Ca::expiring("old", CA_LIFE), Ca::new("new"), Instant::now());
    issuer(&scene, "old", &old).await;
    issuer(&scene, "new", &new).await;
    bring_up(&scene, issued_by("old", "old", "old"), &new.pem()).await;
    let members = identities(&scene).await;
    let (old_app, new_app) = (application(&scene, "old", &old).await, application(&scene, "new", &new).await);
    old_app.write(&scene).await;

    // Certificates count whole seconds.
    tokio::time::sleep((CA_LIFE + Duration::from_secs(2)).saturating_sub(start.elapsed())).await;
    assert!(old_app.reads_from(&scene, 1).await.is_err(), "a member accepts a client of the expired CA");
    let is_down =
        |db: &EtcdCluster| !conditions::is_true(&db.status_or_default().conditions, conditions::AVAILABLE);
    scene.wait_within("db", "Available is not True", LIMIT, is_down).await;
    println!("Available was not True {:?} after the expiry", start.elapsed().saturating_sub(CA_LIFE));

    scene.edit("db", json!({"spec": {"tls": issued_by("new", "new", "new")}})).await;
    for secret in ["db-server-tls", OPERATOR_SECRET, "db-peer-tls"] {
        reissued(&scene, secret, &new).await;
    }
    let corrected = Instant::now();
    eventually("a new client gets in", LIMIT, async || new_app.reads_from(&scene, 1).await).await.unwrap();
    println!("a new client got in {:?} after the corrected Secrets (wanted: 120 s)", corrected.elapsed());

    tls::on().present(&new_app.pair);
    new_app.is_accepted(&scene).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(identities(&scene).await, members, "no member was replaced");
    scene.finish().await;
}

#[tokio::test]
async fn a_client_ca_that_rotates_apart_from_the_servers_stays_trusted_until_it_is_distrusted() {
    let (scene, _manager) = installed("client-ca").await;
    let [server, peers, old, new] = ["server", "peers", "old", "new"].map(Ca::new);
    for (name, ca) in [("server", &server), ("peers", &peers), ("old", &old), ("new", &new)] {
        issuer(&scene, name, ca).await;
    }
    bring_up(&scene, issued_by("server", "old", "peers"), &server.pem()).await;
    let old_app = application(&scene, "old", &server).await;
    let new_app = application(&scene, "new", &server).await;
    old_app.write(&scene).await;
    assert!(new_app.reads_from(&scene, 1).await.is_err(), "a member accepts a client of an unknown CA");

    scene.edit("db", json!({"spec": {"tls": issued_by("server", "new", "peers")}})).await;
    new_app.is_accepted(&scene).await;
    tls::on().present(&new_app.pair);
    let former = eventually("one former CA in status.clientCAs", LIMIT, async || {
        <[Value; 1]>::try_from(former_cas(&scene).await).map_err(|found| format!("{found:?}"))
    });
    let [former] = former.await.unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    old_app.reads_from(&scene, 3).await.unwrap();

    let fingerprint = former["fingerprint"].as_str().expect("the entry has a fingerprint");
    scene.annotate("db", "etcd-operator.cozystack.io/distrust-ca", Some(fingerprint)).await;
    old_app.is_refused(&scene, &new_app).await;
    eventually("no former CA in status.clientCAs", LIMIT, async || {
        let former = former_cas(&scene).await;
        if former.is_empty() { Ok(()) } else { Err(format!("{former:?}")) }
    })
    .await
    .unwrap();
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

#[tokio::test]
async fn a_peer_renewal_with_wrong_sans_is_held_back_and_a_deleted_pod_rejoins() {
    let (scene, _manager) = installed("wrong-sans").await;
    let ca = Ca::new("ca");
    issuer(&scene, "ca", &ca).await;
    // The Certificate is the user's: to one of its own, the operator would add the right SANs again.
    let service = format!("db.{}.svc", scene.namespace.name());
    let renew = async |domain: &str| {
        certificate(&scene, "peers", "ca", &[format!("*.{service}"), format!("*.{service}.{domain}")]).await;
    };
    renew("cluster.local").await;
    let mut tls = issued_by("ca", "ca", "ca");
    tls["peer"] = json!({"secretRef": {"name": "peers"}});
    bring_up(&scene, tls, "").await;
    let (app, members) = (application(&scene, "ca", &ca).await, identities(&scene).await);
    app.write(&scene).await;
    let hosts: Vec<_> = members.keys().map(|member| format!("{member}.{service}.cluster.local")).collect();
    let (writer, roll) = (Writer::at("db", &hosts).await, Rollout::watch(&scene).await);

    renew("other.example").await;
    let start = Instant::now();
    wait_condition_within(
        &scene,
        "db",
        [conditions::SPEC_WARNINGS, "True", "CertificatesHeldBack", ""],
        LIMIT,
    )
    .await;
    println!("held back after {:?}, with restarts of {:?}", start.elapsed(), roll.restarted());
    converged(&scene, "db", 3, LIMIT).await;
    let tried = roll.restarted();
    assert!(tried.len() <= 1, "the certificate was tried on {tried:?}");

    let member = members.keys().find(|member| !tried.contains(member)).unwrap();
    let before = identity::pod(&scene, member).await;
    scene.api::<Pod>().delete(member, &DeleteParams::default()).await.unwrap();
    let is_next = |pod: &Pod| pod.uid() != before && pod.metadata.deletion_timestamp.is_none();
    scene.wait_within(member, "another Pod", LIMIT, is_next).await;
    app.is_accepted(&scene).await;
    converged(&scene, "db", 3, LIMIT).await;

    let running = processes(&scene).await;
    renew("cluster.local").await;
    rotation::reaches(&scene, "peers", PEER_PORT).await;
    converged(&scene, "db", 3, LIMIT).await;
    assert_eq!(processes(&scene).await, running, "the corrected certificate restarts no member");

    let failures = writer.failures_in_a_row();
    println!("longest time without an acknowledged write: {:?}", writer.finish(&scene).await);
    assert!(failures <= 1, "{failures} writes failed in a row");
    assert!(roll.fewest_up() >= 2, "only {} members were up", roll.fewest_up());
    assert_eq!(identities(&scene).await, members, "no member was replaced");
    scene.finish().await;
}
