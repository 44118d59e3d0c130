//! API requests that TLS adds to a new cluster, counted in the audit log. `make bench-bringup` measures the time.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_operator_api::EtcdCluster;
use etcd_operator_testbed::{Requests, eventually};
use kube::api::PostParams;

use crate::support::{LIMIT, Scene, certificates::Ca, converged::settled, spec, tls};

/// Whatever still follows from a bring-up by itself has happened by then.
const AFTER: Duration = Duration::from_secs(5);

async fn bring_up(secure: bool) -> Requests {
    let scene = Scene::new("tls-cost").await;
    let mut cluster = spec::cluster("db", 3);
    if secure {
        tls::issue(&scene, "db", &Ca::new("ca")).await;
        cluster.spec.tls = serde_json::from_value(tls::own_secrets("db")).unwrap();
        // Otherwise a joiner on a busy machine may exit before DNS knows its IP.
        cluster.spec.options.get_or_insert_default().verify_peers_by_name = Some(true);
    }
    scene.api::<EtcdCluster>().create(&PostParams::default(), &cluster).await.unwrap();
    eventually("three voters", LIMIT, async || settled(&scene.get("db").await, 3).map(drop)).await.unwrap();
    tokio::time::sleep(AFTER).await;
    // A conflict is a race with a kubelet. The list of Secrets begins a watch, once for all clusters of the process.
    let counted = scene.requests().filter(|r| {
        let secret = r.resource == "secrets" && !["list", "watch"].contains(&r.verb.as_str());
        let created = r.verb == "create" && !["leases", "events"].contains(&r.resource.as_str());
        (secret || created) && r.code != 409
    });
    scene.finish().await;
    counted
}

/// Status writes are not compared: their number depends on how many steps a busy machine shows, with or without TLS.
#[tokio::test]
async fn mutual_tls_adds_two_secrets_to_a_bring_up_and_no_secret_is_read_twice() {
    let (plain, secure) = tokio::join!(bring_up(false), bring_up(true));
    let mut others = secure.filter(|r| r.verb != "get").counts();
    assert_eq!(others.remove("create secrets"), Some(2), "one copy for each port");
    assert_eq!(others, plain.counts());
    // The user's three are read. So is a copy if the watch shows it before the response to its creation has arrived.
    let reads: Vec<_> = secure.iter().filter(|r| r.verb == "get").map(|r| r.name.as_str()).collect();
    assert_eq!(BTreeSet::from_iter(&reads).len(), reads.len(), "{reads:?}");
    let of_user = reads.iter().filter(|name| !name.contains("-copy-")).map(|name| (*name).to_owned());
    let issued = [tls::SERVER, tls::OPERATOR, tls::PEER].map(|name| format!("db-{name}"));
    assert_eq!(BTreeSet::from_iter(of_user), BTreeSet::from(issued));
    assert!(reads.len() <= 5, "{reads:?}");
}
