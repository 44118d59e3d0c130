//! A client of the cluster `db` with its own certificate. Each request opens a new connection, so it shows which certificates
//! the members accept now.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, TlsOptions};
use etcd_operator_testbed::eventually;
use kube::ResourceExt as _;

use super::converged::message;
use super::{LIMIT, Scene, certificates::Pair};

const KEY: &str = "caller";
const VALUE: &str = "written before the certificates changed";
/// Longer than a member that serves takes to answer.
const ANSWER: Duration = Duration::from_secs(4);

pub struct TlsClient {
    pub pair: Pair,
    /// The CAs by which it verifies the members, PEM.
    pub trusts: String,
}

/// The client URL of each Pod that has an IP, by the Pod's UID.
async fn endpoints(scene: &Scene) -> BTreeMap<String, String> {
    let pods = scene.pods().await.into_iter();
    pods.filter_map(|pod| Some((pod.uid()?, format!("https://{}:2379", pod.status?.pod_ip?)))).collect()
}

impl TlsClient {
    #[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
    async fn connect(&self, scene: &Scene, endpoint: &str) -> Result<Client, etcd_client::Error> {
        let tls = TlsOptions::new()
            .domain_name(format!("any.db.{}.svc", scene.namespace.name()))
            .ca_certificate(Certificate::from_pem(&self.trusts))
            .identity(Identity::from_pem(&self.pair.certificate, &self.pair.key));
        let options = ConnectOptions::new().with_timeout(ANSWER).with_connect_timeout(ANSWER);
        Client::connect([endpoint], Some(options.with_tls(tls))).await
    }

    /// Writes the key that all reads expect.
    pub async fn write(&self, scene: &Scene) {
        let endpoint = endpoints(scene).await.into_values().next().expect("a member runs");
        self.connect(scene, &endpoint).await.unwrap().put(KEY, VALUE, None).await.unwrap();
    }

    /// A linearizable read. Panics if the member answers without the key.
    async fn read(&self, scene: &Scene, endpoint: &str) -> Result<(), String> {
        let answer = async { self.connect(scene, endpoint).await?.get(KEY, None).await };
        let answer = answer.await.map_err(|e| format!("{endpoint}: {e}"))?;
        let value = answer.kvs().first().map(etcd_client::KeyValue::value);
        assert_eq!(value, Some(VALUE.as_bytes()), "{endpoint} has lost the key");
        Ok(())
    }

    /// Checks that at least `members` members answer a read now.
    pub async fn reads_from(&self, scene: &Scene, members: usize) -> Result<(), String> {
        let endpoints = endpoints(scene).await;
        let reads = futures::future::join_all(endpoints.values().map(|url| self.read(scene, url))).await;
        if reads.iter().flatten().count() >= members {
            Ok(())
        } else {
            Err(format!("{reads:?}; {}", message(&scene.get("db").await)))
        }
    }

    /// Waits until all three members answer a read.
    pub async fn is_accepted(&self, scene: &Scene) {
        eventually("a read from each member", LIMIT, async || self.reads_from(scene, 3).await).await.unwrap();
    }

    /// Waits until all three members refuse this caller. They answer `other` before and after that, so they are not just down.
    pub async fn is_refused(&self, scene: &Scene, other: &Self) {
        eventually("a refusal by each member", LIMIT, async || {
            let before = endpoints(scene).await;
            other.reads_from(scene, 3).await?;
            if self.reads_from(scene, 1).await.is_ok() {
                return Err(format!("a member accepts it; {}", message(&scene.get("db").await)));
            }
            other.reads_from(scene, 3).await?;
            if endpoints(scene).await == before { Ok(()) } else { Err("a member has restarted".to_owned()) }
        })
        .await
        .unwrap();
    }
}
