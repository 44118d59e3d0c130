//! A year of certificate renewals in ten minutes, for each certificate source, while a client writes through mTLS.
//!
//! First the CAs rotate, `ETCD_OPERATOR_TEST_AUTHORITIES` times (1). Certificates live long meanwhile: nothing renews
//! the last certificate of a CA, and it must outlast two rollouts. Then they get short lifetimes and are renewed ten times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use etcd_operator_api::names::{CLIENT_PORT, PEER_PORT};
use etcd_operator_api::{EtcdCluster, EtcdMember, conditions, labels};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::support::cert_manager::{self, CertManager};
use crate::support::converged::{converged, settled, wait_condition};
use crate::support::identity::identities;
use crate::support::rotation::{only_trusted, presented};
use crate::support::{
    LIMIT, Scene, certificates::Ca, membership_log, rollout::Rollout, spec, tls, writer::Writer,
};

const RENEWALS: usize = 10;
const LIFE: Duration = Duration::from_secs(40);
/// A third of the life, so that a member may miss one renewal.
const RENEWED_AFTER: Duration = Duration::from_secs(13);
const CERTIFICATES: [&str; 3] = ["db-server", "db-operator-client", "db-peer"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Secrets,
    CertManager,
    Operator,
}

/// One generation of authorities. Only the operator has one for each port. Otherwise the peers' signs for both.
struct Authorities {
    peer: Ca,
    server: Ca,
}

fn issued_by(issuer: &str) -> Value {
    let issuer = json!({"name": issuer});
    json!({"client": {"certManager": {"serverIssuerRef": issuer, "operatorClientIssuerRef": issuer}},
        "peer": {"certManager": {"issuerRef": issuer}}})
}

impl Source {
    fn client_secret(self) -> &'static str {
        match self {
            Source::Secrets => "db-operator",
            Source::CertManager => "db-operator-client-tls",
            Source::Operator => "db-operator-client-signed",
        }
    }

    async fn change_authority(self, scene: &Scene, turn: usize, next: &Authorities) {
        match self {
            Source::Secrets => tls::issue(scene, "db", &next.peer).await,
            Source::CertManager => {
                let name = format!("issuer-{turn}");
                cert_manager::issuer(scene, &name, &next.peer).await;
                scene.edit("db", json!({"spec": {"tls": issued_by(&name)}})).await;
            }
            // The operator makes a successor after 38 minutes at the earliest. It gets one, and takes the three steps itself.
            Source::Operator => {
                for (secret, ca) in [("db-peer-ca", &next.peer), ("db-server-ca", &next.server)] {
                    let both = tls::read(scene, secret).await.0.certificate + &ca.pem();
                    let data =
                        json!({"stringData": {"ca.crt": both, "next.crt": ca.pem(), "next.key": ca.key()}});
                    scene
                        .api::<Secret>()
                        .patch(secret, &PatchParams::default(), &Patch::Merge(data))
                        .await
                        .unwrap();
                }
                // Members would keep their server certificate for two more months.
                let fingerprint = eventually("the announcement", LIMIT, async || {
                    let conditions = scene.get("db").await.status_or_default().conditions;
                    let said =
                        conditions::find(&conditions, conditions::SPEC_WARNINGS).map(|c| c.message.clone());
                    let said = said.unwrap_or_default();
                    said.split_once("force-certificate=").map(|(_, rest)| rest[..32].to_owned()).ok_or(said)
                });
                scene.annotate("db", labels::FORCE_CERTIFICATE, Some(&fingerprint.await.unwrap())).await;
            }
        }
    }

    async fn shorten_lives(self, scene: &mut Scene, ca: &mut Ca) {
        match self {
            Source::Secrets => ca.shorten(LIFE),
            Source::CertManager => {
                let seconds = |time: Duration| format!("{}s", time.as_secs());
                for name in CERTIFICATES {
                    // RSA keys at this rate would keep a core busy.
                    let more = json!({"apiVersion": "cert-manager.io/v1", "kind": "Certificate",
                        "metadata": {"name": name, "namespace": scene.namespace.name()},
                        "spec": {"duration": seconds(LIFE), "renewBefore": seconds(LIFE - RENEWED_AFTER),
                            "privateKey": {"algorithm": "ECDSA"}}});
                    scene.testbed.apply(&more.to_string()).await.unwrap();
                }
            }
            // The shortest life that the operator takes. It begins five minutes ago, so two thirds are over after 20 s.
            Source::Operator => {
                scene.stop().await;
                for name in CERTIFICATES {
                    scene
                        .api::<Secret>()
                        .delete(&format!("{name}-signed"), &DeleteParams::default())
                        .await
                        .unwrap();
                }
                scene.start(&[("ETCD_OPERATOR_SELF_SIGNED_LIFETIME", "3m")]).await;
            }
        }
    }

    async fn renew_client(self, scene: &Scene) {
        tls::on().present(&tls::read(scene, self.client_secret()).await.0);
    }
}

async fn create(scene: &Scene, tls: Value) {
    let cluster = spec::cluster_with("db", 3, |spec| spec.tls = serde_json::from_value(tls).unwrap());
    scene.api::<EtcdCluster>().create(&PostParams::default(), &cluster).await.unwrap();
}

/// Waits until every member has presented ten new certificates on each port, and never an expired one. Connections between
/// members outlive certificates, so each member restarts once meanwhile.
async fn renewals(scene: &Scene, source: Source, last: &Authorities) {
    let (roll, trusts) = (Rollout::watch(scene).await, last.peer.pem() + &last.server.pem());
    let mut seen: BTreeMap<(String, u16), BTreeSet<Vec<u8>>> = BTreeMap::new();
    let (mut due, mut restarted) = (Instant::now(), false);
    let renewed = eventually("ten renewals on every member", LIMIT * 2, async || {
        if source == Source::Secrets && Instant::now() >= due {
            due = Instant::now() + RENEWED_AFTER;
            tls::issue(scene, "db", &last.peer).await;
        }
        source.renew_client(scene).await;
        for port in [CLIENT_PORT, PEER_PORT] {
            for (member, answer) in presented(scene, port, &trusts).await {
                let expired = answer.as_ref().is_err_and(|why| why.contains("Expired"));
                assert!(!expired, "{member}, port {port}: {answer:?}");
                seen.entry((member, port)).or_default().extend(answer.ok());
            }
        }
        let fewest = seen.values().map(BTreeSet::len).min().unwrap_or_default().saturating_sub(1);
        if fewest >= 2 && !restarted {
            scene.annotate("db", labels::RESTARTED_AT, Some("spring")).await;
            restarted = true;
        }
        let made = roll.made();
        settled(&scene.get("db").await, 3)?;
        if fewest >= RENEWALS && made >= 3 {
            Ok(fewest)
        } else {
            Err(format!("{fewest} renewals, {made} restarts"))
        }
    });
    println!("{source:?}: at least {} renewals on each port of each member", renewed.await.unwrap());
    assert_eq!(roll.made(), 3, "a renewal restarts no member");
}

async fn a_year(mut scene: Scene, source: Source) {
    let turns: usize = std::env::var("ETCD_OPERATOR_TEST_AUTHORITIES").map_or(1, |n| n.parse().unwrap());
    // The operator signs under this name and the time at which the authority begins. These begin in 1975.
    let ca = |port: &str| Ca::new(&format!("db-{port}-ca 157766400"));
    let mut all: Vec<_> =
        (0..turns).map(|_| Authorities { peer: ca("peer"), server: ca("server") }).collect();
    // Clients trust an authority before servers use it.
    let coming: String = all.iter().flat_map(|next| [next.peer.pem(), next.server.pem()]).collect();
    tls::from_secret(&scene, "db", source.client_secret(), &coming).await;
    converged(&scene, "db", 3, LIMIT).await;
    let members = identities(&scene).await;
    let host = |member: &String| format!("{member}.db.{}.svc.cluster.local", scene.namespace.name());
    let writer = Writer::at("db", &members.keys().map(host).collect::<Vec<_>>()).await;
    let (roll, start) = (Rollout::watch(&scene).await, Instant::now());

    for (turn, next) in (1..).zip(&all) {
        source.change_authority(&scene, turn, next).await;
        only_trusted(&scene, &next.peer).await;
        source.renew_client(&scene).await;
        println!(
            "{source:?}: authority {turn} of {turns} after {:?} and {} restarts",
            start.elapsed(),
            roll.made()
        );
    }
    let mut last = all.pop().expect("the authority changes at least once");
    source.shorten_lives(&mut scene, &mut last.peer).await;
    renewals(&scene, source, &last).await;

    let (writes, failures) = (writer.count(), writer.failures_in_a_row());
    let gap = writer.finish(&scene).await;
    println!("{source:?}: {writes} writes in {:?}, at most {gap:?} between two", start.elapsed());
    assert!(failures <= 1, "{failures} writes failed in a row");
    assert!(roll.fewest_up() >= 2, "only {} members were up", roll.fewest_up());
    assert_eq!(identities(&scene).await, members, "no member was replaced");
    membership_log::check(&scene, &[]);
    scene.finish().await;
}

#[tokio::test]
async fn a_year_of_certificates_from_secrets_costs_no_write() {
    let scene = Scene::new("year-own").await;
    tls::issue(&scene, "db", &Ca::new("first")).await;
    create(&scene, tls::own_secrets("db")).await;
    a_year(scene, Source::Secrets).await;
}

#[tokio::test]
async fn a_year_of_certificates_from_the_operator_costs_no_write() {
    let scene = Scene::new("year-signed").await;
    create(&scene, json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}})).await;
    a_year(scene, Source::Operator).await;
}

#[tokio::test]
async fn a_year_with_a_cert_manager_that_comes_late_and_changes_its_issuer_costs_no_write() {
    let mut scene = Scene::without_operator("year-issued").await;
    let mut manager = CertManager::absent(&scene);
    scene.start(&[]).await;
    create(&scene, issued_by("first")).await;
    wait_condition(
        &scene,
        "db",
        [conditions::AVAILABLE, "False", "CertManagerNotInstalled", "Install cert-manager"],
    )
    .await;
    scene.already_all("no member without certificates", <[EtcdMember]>::is_empty).await;
    manager.install(&scene).await;
    cert_manager::issuer(&scene, "first", &Ca::new("first")).await;
    a_year(scene, Source::CertManager).await;
}
