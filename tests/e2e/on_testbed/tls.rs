//! Certificates in the life of a cluster. Every other test runs with mutual TLS too if `ETCD_OPERATOR_TEST_TLS` is set.

use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, names::CLIENT_PORT};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::support::converged::{converged, wait_condition};
use crate::support::history::History;
use crate::support::shell::sh;
use crate::support::tls_client::TlsClient;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, certificates::Ca, membership_log, rotation, spec, tls};

/// What a Secret has under this key.
async fn value(scene: &Scene, secret: &str, key: &str) -> Option<String> {
    let secret = scene.api::<Secret>().get_opt(secret).await.unwrap()?;
    Some(String::from_utf8(secret.data?.remove(key)?.0).unwrap())
}

/// Waits until all members present the certificate that the user's Secret has, and trust this authority alone.
async fn members_have(scene: &Scene, ca: &Ca) {
    // A new authority takes three rollouts.
    eventually("the new certificates on every member", LIMIT * 2, async || {
        let wanted = value(scene, "db-peer", "tls.crt").await;
        for member in scene.members().await {
            let copy = member.spec.tls.clone().and_then(|tls| tls.peer_secret_ref).map(|secret| secret.name);
            let copy = copy.ok_or_else(|| format!("{} has no certificate", member.name_any()))?;
            let (has, trusts) = (value(scene, &copy, "tls.crt").await, value(scene, &copy, "ca.crt").await);
            // By lines: their ends differ.
            if has != wanted || !trusts.is_some_and(|trusts| trusts.lines().eq(ca.pem().lines())) {
                return Err(format!("{} reads {copy}, which is another", member.name_any()));
            }
        }
        Ok(())
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn a_cluster_waits_for_its_certificates_and_changes_their_authority_under_a_client() {
    let tls = tls::on();
    let scene = Scene::new("tls").await;
    scene.create_alone(&spec::cluster("db", 3)).await;
    let missing = "Secret db-server does not exist";
    wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "CertificatesUnusable", missing]).await;
    scene.wait_services("db").await;
    scene.already_count([0, 0, 0, 2]).await;
    tls::issue(&scene, "db", &tls.old).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    let writer = Writer::start(&scene, "db").await;

    let pods = History::<Pod>::start(scene.api()).await;
    tls::issue(&scene, "db", &tls.old).await;
    members_have(&scene, &tls.old).await;
    assert_eq!(pods.objects(), 3, "a renewed certificate restarts no member");

    // Authority and certificates at once, as cert-manager does it.
    tls::issue(&scene, "db", &tls.new).await;
    members_have(&scene, &tls.new).await;
    assert_eq!(converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id, id);
    let members = History::<EtcdMember>::start(scene.api()).await;
    assert_eq!(members.objects(), 3, "no member was replaced");
    let gap = writer.finish(&scene).await;
    println!("three restarts of each member; longest time without an acknowledged write: {gap:?}");
    membership_log::check(&scene, &[]);
    scene.finish().await;
}

#[tokio::test]
async fn a_ca_rotation_by_hand_ends_with_clients_of_the_old_ca_refused() {
    let tls = tls::on();
    let scene = Scene::new("by-hand").await;
    scene.cluster("db", 3).await;
    converged(&scene, "db", 3, LIMIT).await;
    let both = tls.old.pem() + &tls.new.pem();
    let [old, new] =
        [&tls.old, &tls.new].map(|ca| TlsClient { pair: ca.sign_for("root", &[]), trusts: both.clone() });
    old.write(&scene).await;
    let set = async |secret: &str, data: Value| {
        let patch = Patch::Merge(json!({"stringData": data}));
        scene.api::<Secret>().patch(secret, &PatchParams::default(), &patch).await.unwrap();
    };
    let secrets = ["db-server", "db-operator"];

    for secret in secrets {
        set(secret, json!({"ca.crt": both})).await;
    }
    new.is_accepted(&scene).await;
    converged(&scene, "db", 3, LIMIT).await;

    let [members, service] =
        ["*.db", "db-client"].map(|name| format!("{name}.{}.svc", scene.namespace.name()));
    let server = tls.new.sign(&[&members, &service, "*.db.ns.svc"]);
    for (secret, pair) in secrets.into_iter().zip([server, tls.new.sign(&[])]) {
        set(secret, json!({"tls.crt": pair.certificate, "tls.key": pair.key})).await;
    }
    rotation::reaches(&scene, "db-server", CLIENT_PORT).await;
    old.is_accepted(&scene).await;

    tls.present(&new.pair);
    for secret in secrets {
        set(secret, json!({"ca.crt": tls.new.pem()})).await;
    }
    old.is_refused(&scene, &new).await;
    converged(&scene, "db", 3, LIMIT).await;
    scene.finish().await;
}

// All other kinds of certificates are in `tests/e2e/servers/etcd/certificate_table.rs`.
#[tokio::test]
async fn a_cluster_forms_with_p_521_for_clients_and_one_self_signed_certificate_for_peers() {
    let scene = Scene::new("p521").await;
    let namespace = scene.namespace.name();
    let script = format!(
        r#"cd "$(mktemp -d)"; trap 'rm -r "$PWD"' EXIT
        new() {{ openssl req -x509 -nodes -subj "/CN=$1" -keyout "$1.key" -out "$1.crt" "${{@:2}}"; }}
        p521='-newkey ec -pkeyopt ec_paramgen_curve:P-521 -sha512'
        names='subjectAltName=DNS:*.db.{namespace}.svc,DNS:*.db.{namespace}.svc.cluster.local'
        new ca $p521
        for name in server operator; do new $name $p521 -CA ca.crt -CAkey ca.key -addext "$names"; done
        new peer -newkey rsa:2048 -addext "$names"
        for file in *; do jq -Rs --arg file $file '{{($file): .}}' $file; done | jq -s add"#
    );
    let files: Value = serde_json::from_str(&sh(&scene, &script).await).unwrap();
    for (name, ca) in [("server", "ca.crt"), ("operator", "ca.crt"), ("peer", "peer.crt")] {
        let data = json!({"tls.crt": files[format!("{name}.crt")], "tls.key": files[format!("{name}.key")], "ca.crt": files[ca]});
        let secret = json!({"metadata": {"name": format!("db-{name}")}, "stringData": data});
        let secret: Secret = serde_json::from_value(secret).unwrap();
        scene.api::<Secret>().create(&PostParams::default(), &secret).await.unwrap();
    }
    let mut cluster = spec::cluster("db", 3);
    cluster.spec.tls = serde_json::from_value(tls::own_secrets("db")).unwrap();
    scene.api::<EtcdCluster>().create(&PostParams::default(), &cluster).await.unwrap();
    // The test's own etcd client has no P-521. A member counts as ready only after the operator has spoken to it.
    let are_ready = |cluster: &EtcdCluster| cluster.status_or_default().ready_members == 3;
    scene.wait_within("db", "three ready members", LIMIT, are_ready).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn the_operator_signs_certificates_itself_and_renews_them_under_a_client() {
        let mut scene = Scene::without_operator("signed").await;
        // They begin five minutes ago, so two thirds of their life are over after 100 seconds.
        scene.start(&[("ETCD_OPERATOR_SELF_SIGNED_LIFETIME", "5m")]).await;
        let mut cluster = spec::cluster("db", 3);
        let signed = json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}});
        cluster.spec.tls = serde_json::from_value(signed).unwrap();
        scene.api::<EtcdCluster>().create(&PostParams::default(), &cluster).await.unwrap();
        tls::signed(&scene, "db").await;
        let first = Some(tls::read(&scene, "db-peer-signed").await.0.certificate);
        converged(&scene, "db", 3, LIMIT).await;
        let writer = Writer::start(&scene, "db").await;

        let pods = History::<Pod>::start(scene.api()).await;
        eventually("a renewed certificate on every member", LIMIT, async || {
            let now = value(&scene, "db-peer-signed", "tls.crt").await;
            for member in scene.members().await {
                let copy =
                    member.spec.tls.clone().and_then(|tls| tls.peer_secret_ref).map(|secret| secret.name);
                let has = value(&scene, &copy.unwrap_or_default(), "tls.crt").await;
                if now == first || has != now {
                    return Err(format!("{} has the first one", member.name_any()));
                }
            }
            Ok(())
        })
        .await
        .unwrap();
        assert_eq!(pods.objects(), 3, "a renewed certificate restarts no member");
        writer.finish(&scene).await;
        membership_log::check(&scene, &[]);
        scene.finish().await;
    }
}
