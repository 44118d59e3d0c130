//! API requests that TLS adds to a new cluster, counted in the audit log. `make bench-bringup` measures the time.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_operator_api::EtcdCluster;
use etcd_operator_testbed::eventually;
use kube::api::PostParams;

use crate::support::{LIMIT, Scene, certificates::Ca, converged::settled, spec, tls};

/// Whatever still follows from a bring-up by itself has happened by then.
const AFTER: Duration = Duration::from_secs(5);

type Counts = BTreeMap<String, usize>;

async fn bring_up(secure: bool) -> Counts {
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
    counted.counts()
}

/// Status writes are not compared: their number depends on how many steps a busy machine shows, with or without TLS.
#[tokio::test]
async fn mutual_tls_adds_two_secrets_and_at_most_four_reads_of_them_to_a_bring_up() {
    let (plain, mut secure) = tokio::join!(bring_up(false), bring_up(true));
    assert_eq!(secure.remove("create secrets"), Some(2), "one copy for each port");
    let reads = secure.remove("get secrets").unwrap_or_default();
    assert!(reads <= 4, "{reads} reads of Secrets");
    assert_eq!(secure, plain);
}
