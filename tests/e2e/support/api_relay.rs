//! A TCP relay between one operator and the API server, which a test can cut. The relay has its own kubeconfig and source
//! address, so the audit log distinguishes this operator's requests.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use etcd_operator_testbed::Testbed;
use kube::config::Kubeconfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;

/// What gets through.
#[derive(Clone, Copy)]
struct Passes {
    open: bool,
    /// Connections up to this one, counted from 1, are silent for good.
    silent: u64,
}

/// A relay, until it is dropped.
pub struct ApiRelay {
    source: String,
    kubeconfig: PathBuf,
    passes: watch::Sender<Passes>,
    task: tokio::task::JoinHandle<()>,
}

impl ApiRelay {
    /// Opens link `number` of this namespace's operators, from 2 to 254: it asks from 127.0.0.`number`.
    pub async fn open(testbed: &Testbed, namespace: &str, number: u8) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let theirs = testbed.operator_kubeconfig();
        let text = std::fs::read_to_string(&theirs).unwrap();
        let clusters = Kubeconfig::from_yaml(&text).unwrap().clusters;
        let server = clusters.into_iter().find_map(|c| c.cluster?.server).expect("an API server");
        let text = text.replace(&server, &format!("https://{}", listener.local_addr().unwrap()));
        let kubeconfig = theirs.with_file_name(format!("{namespace}-{number}"));
        std::fs::write(&kubeconfig, text).unwrap();
        let server = server.trim_start_matches("https://").parse().unwrap();
        let (passes, state) = watch::channel(Passes { open: true, silent: 0 });
        let source = format!("127.0.0.{number}");
        let task = tokio::spawn(relay(listener, source.clone(), server, state));
        Self { source, kubeconfig, passes, task }
    }

    /// The variable with which an operator takes this way.
    pub fn variable(&self) -> (&'static str, &str) {
        ("KUBECONFIG", self.kubeconfig.to_str().expect("a path in UTF-8"))
    }

    /// The address from which its requests come.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// From now on nothing passes, in either direction, and nobody is told: packets are lost on the way.
    pub fn cut(&self) {
        self.passes.send_modify(|passes| passes.open = false);
    }

    /// The API server behind every connection that there is now has gone without a word. New connections reach another.
    pub fn silence(&self) {
        self.passes.send_modify(|passes| passes.silent = CONNECTIONS.load(Ordering::Relaxed));
    }

    /// Ends the cut. What was sent meanwhile arrives now.
    pub fn heal(&self) {
        self.passes.send_modify(|passes| passes.open = true);
    }
}

impl Drop for ApiRelay {
    fn drop(&mut self) {
        self.task.abort();
        // It ends with the testbed in any case.
        let _ = std::fs::remove_file(&self.kubeconfig);
    }
}

/// Connections of all links so far.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

async fn relay(listener: TcpListener, source: String, server: SocketAddr, state: watch::Receiver<Passes>) {
    // Dropping the set with this task ends the connections.
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let number = CONNECTIONS.fetch_add(1, Ordering::Relaxed) + 1;
        let (source, state) = (source.clone(), state.clone());
        connections.spawn(async move {
            let socket = TcpSocket::new_v4().ok()?;
            socket.bind(SocketAddr::new(source.parse().ok()?, 0)).ok()?;
            let upstream = socket.connect(server).await.ok()?;
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = upstream.into_split();
            let (out, back) = (state.clone(), state);
            tokio::join!(
                pass(from_client, to_server, number, out),
                pass(from_server, to_client, number, back)
            );
            Some(())
        });
    }
}

/// Passes the bytes of connection `number` on while they get through; waits with them in hand while they do not.
async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    number: u64,
    mut state: watch::Receiver<Passes>,
) {
    let mut bytes = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        let whole = bytes.get(..count).unwrap_or_default();
        let through = state.wait_for(|passes| passes.open && number > passes.silent).await.is_ok();
        if !through || to.write_all(whole).await.is_err() {
            return;
        }
    }
}
