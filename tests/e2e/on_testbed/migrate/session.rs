//! A client that holds a lease, as Milvus does for each of its components. Each renewal resolves the address anew and verifies
//! the certificate for it, so an address that has died cannot hide behind an open connection.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, PutOptions, TlsOptions};
use etcd_operator_testbed::eventually;
use tokio::{task::JoinHandle, time::sleep};

use crate::support::SETTLE;

const KEY: &str = "session";
/// In seconds. Shorter than any test, and longer than an election on a busy machine.
const TTL: i64 = 30;
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Session {
    address: Arc<Mutex<String>>,
    options: ConnectOptions,
    lease: i64,
    renewals: JoinHandle<()>,
}

#[expect(clippy::disallowed_methods, reason = "one address, so that nothing is balanced")]
async fn connect(address: &Mutex<String>, options: &ConnectOptions) -> Result<Client, etcd_client::Error> {
    let address = address.lock().unwrap().clone();
    Client::connect([address], Some(options.clone())).await
}

impl Session {
    pub(super) async fn start(address: String, tls: Option<TlsOptions>) -> Self {
        let options = ConnectOptions::new().with_timeout(TIMEOUT).with_connect_timeout(TIMEOUT);
        let options = tls.into_iter().fold(options, ConnectOptions::with_tls);
        let address = Arc::new(Mutex::new(address));
        let open = async || {
            let mut client = connect(&address, &options).await?;
            let lease = client.lease_grant(TTL, None).await?.id();
            client.put(KEY, "", Some(PutOptions::new().with_lease(lease))).await?;
            Ok::<_, etcd_client::Error>(lease)
        };
        let lease =
            eventually("a lease", SETTLE, async || open().await.map_err(|e| e.to_string())).await.unwrap();
        let (shared, same) = (address.clone(), options.clone());
        let renewals = tokio::spawn(async move {
            loop {
                let renew = async { connect(&shared, &same).await?.lease_keep_alive(lease).await.map(drop) };
                // Only the outcome counts: too many failures end the lease.
                let _ = tokio::time::timeout(TIMEOUT, renew).await;
                sleep(Duration::from_secs(1)).await;
            }
        });
        Self { address, options, lease, renewals }
    }

    /// The application gets another address.
    pub(super) fn dial(&self, address: String) {
        *self.address.lock().unwrap() = address;
    }

    /// Checks that the address still answers, and that the lease has never expired.
    pub(super) async fn finish(self) {
        let read = async || connect(&self.address, &self.options).await?.get(KEY, None).await;
        let answer =
            eventually("an answer", SETTLE, async || read().await.map_err(|e| e.to_string())).await.unwrap();
        self.renewals.abort();
        assert_eq!(Vec::from_iter(answer.kvs().iter().map(etcd_client::KeyValue::lease)), [self.lease]);
    }
}
