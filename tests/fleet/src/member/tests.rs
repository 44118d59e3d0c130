use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::Secret;
use tokio::task::JoinHandle;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::*;
use crate::etcd::Start;
use crate::pki::Pki;

const LIMIT: Duration = Duration::from_secs(60);

/// Two voters, of which the first serves mTLS.
struct Scene {
    members: Members,
    first: Seat,
    second: Seat,
    server: JoinHandle<Infallible>,
    url: String,
    /// Server, operator client, peer.
    secrets: [Secret; 3],
}

impl Scene {
    async fn new() -> Self {
        let (members, pki, place) = (Members::default(), Pki::quick(), ("db".to_owned(), "ns".to_owned()));
        let secrets = pki.issue(&place).unwrap();
        let [first, second] = ["a", "b"].map(|name| {
            let initial = vec!["a".to_owned(), "b".to_owned()];
            let start =
                Start { name: name.into(), peer_url: name.into(), initial, new: true, ..Start::default() };
            members.etcd().boot(name, &start, Instant::now()).unwrap()
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let (own, tls) = (members.clone(), pki.acceptor(&place).unwrap());
        let server = tokio::spawn(async move { own.serve(listener, Some(tls), own.routes(), first).await });
        Self { members, first, second, server, url, secrets }
    }

    /// A client with the certificate of this Secret. Its clones share their TLS sessions.
    fn client(&self, secret: usize) -> Endpoint {
        let value = |secret: usize, key: &str| &self.secrets[secret].data.as_ref().unwrap()[key].0;
        let tls = ClientTlsConfig::new()
            .domain_name("a.db.ns.svc")
            .ca_certificate(Certificate::from_pem(value(0, "ca.crt")))
            .identity(Identity::from_pem(value(secret, "tls.crt"), value(secret, "tls.key")));
        Endpoint::from_shared(self.url.clone()).unwrap().tls_config(tls).unwrap()
    }

    async fn open_watch(&self) -> JoinHandle<Option<Status>> {
        let stream = tokio::spawn(watch(self.client(1)));
        let is_open = async || (self.members.traffic().watches == 1).then_some(()).ok_or("none".to_owned());
        eventually("an open Watch stream", LIMIT, is_open).await.unwrap();
        stream
    }
}

/// The status that ends a Watch stream without requests. None if the connection fails.
async fn watch(client: Endpoint) -> Option<Status> {
    let request = http::Request::post("/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc")
        .header("hasleader", "true");
    let call = client.connect_lazy().oneshot(request.body(tonic::body::Body::empty()).unwrap());
    let response = tokio::time::timeout(LIMIT, call).await.unwrap().ok()?;
    Some(Status::from_header_map(response.headers()).unwrap())
}

#[tokio::test]
async fn a_watch_ends_after_three_ticks_without_a_leader() {
    let scene = Scene::new().await;
    let stream = scene.open_watch().await;
    (0..5).for_each(|_| scene.members.tick());
    scene.members.etcd().stop(scene.second);
    (0..2).for_each(|_| scene.members.tick());
    assert_eq!(scene.members.traffic().watches, 1);
    scene.members.tick();
    let status = stream.await.unwrap().unwrap();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
}

#[tokio::test]
async fn a_member_that_ends_closes_its_connections() {
    let scene = Scene::new().await;
    let stream = scene.open_watch().await;
    scene.server.abort();
    assert!(stream.await.unwrap().is_none());
}

#[tokio::test]
async fn a_certificate_of_another_ca_is_refused_and_a_session_is_resumed() {
    let scene = Scene::new().await;
    // Without a leader, a Watch is answered at once.
    scene.members.etcd().stop(scene.second);
    assert!(watch(scene.client(2)).await.is_none());
    let client = scene.client(1);
    for _ in 0..3 {
        assert_eq!(watch(client.clone()).await.unwrap().code(), Code::Unavailable);
    }
    let traffic = scene.members.traffic();
    assert_eq!((traffic.full, traffic.resumed), (1, 2));
}

#[tokio::test]
async fn the_raft_index_moves_only_with_a_leader() {
    let Scene { members, first, second, .. } = Scene::new().await;
    let index_after_a_tick = || {
        members.tick();
        members.etcd().status(first).unwrap().index
    };
    assert!(index_after_a_tick() < index_after_a_tick());
    members.etcd().stop(second);
    assert_eq!(index_after_a_tick(), index_after_a_tick());
}

#[tokio::test]
async fn the_metrics_show_a_peer_as_active_while_it_runs() {
    use tokio::io::AsyncReadExt as _;

    let Scene { members, first, second, .. } = Scene::new().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, own) = (listener.local_addr().unwrap(), members.clone());
    tokio::spawn(async move { own.serve_metrics(listener, first).await });
    let peer = members.etcd().status(second).unwrap().member;
    for active in [1, 0] {
        let (mut stream, mut text) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        stream.read_to_string(&mut text).await.unwrap();
        assert!(text.contains(&format!("Remote=\"{peer:x}\"}} {active}\n")), "{text}");
        members.etcd().stop(second);
    }
}
