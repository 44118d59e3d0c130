//! A fake API server for one `kubectl etcd` run: objects by path, answers to a POST by `POST path`, and a port-forward to an etcd on loopback. Every other
//! request is forbidden.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::derive_accept_key, protocol::Role},
};

/// How many connections end in the middle of much data.
pub(crate) type Cuts = Arc<AtomicU32>;
/// Bytes; more than any answer but a snapshot has.
const CUT_AFTER: usize = 200_000;

/// The port that a Pod's etcd is asked for.
const PORT: u16 = 2379;

/// Serves these objects until the test ends, and writes the kubeconfig that leads to them.
pub(crate) async fn serve(objects: BTreeMap<String, Value>, etcd: SocketAddr, kubeconfig: &Path, cuts: Cuts) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": server}}],
        "users": [{"name": "test", "user": {}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "ns"}}]
    });
    std::fs::write(kubeconfig, config.to_string()).unwrap();
    let objects = Arc::new(objects);
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            let (objects, cuts) = (objects.clone(), cuts.clone());
            // A client that hangs up has what it wanted.
            tokio::spawn(async move { answer(connection, &objects, etcd, &cuts).await });
        }
    });
}

/// One request for each connection.
async fn answer(
    mut connection: TcpStream,
    objects: &BTreeMap<String, Value>,
    etcd: SocketAddr,
    cuts: &Cuts,
) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let path = head.split(['?', ' ']).nth(1).unwrap_or_default();
    if path.ends_with("/portforward") {
        let key = head.lines().find_map(|line| {
            let (name, value) = line.split_once(": ")?;
            name.eq_ignore_ascii_case("sec-websocket-key").then(|| value.trim())
        });
        let accept = derive_accept_key(key.unwrap_or_default().as_bytes());
        let switch = format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: {accept}\r\n\
             Sec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n"
        );
        connection.write_all(switch.as_bytes()).await?;
        return forward(connection, etcd, cuts).await;
    }
    let forbidden = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "reason": "Forbidden", "code": 403, "message": format!("{path} is forbidden")});
    // A client that is still sending would get a reset instead of the answer.
    let length =
        head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
    let key = if head.starts_with("POST ") { format!("POST {path}") } else { path.to_owned() };
    let (code, body) = objects.get(&key).map_or((403, &forbidden), |object| (200, object));
    let body = body.to_string();
    let answer = format!(
        "HTTP/1.1 {code} Answer\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    connection.write_all(answer.as_bytes()).await
}

/// The kubelet's protocol: each message begins with its channel, 0 for data and 1 for errors, and each channel with the port.
async fn forward(connection: TcpStream, etcd: SocketAddr, cuts: &Cuts) -> io::Result<()> {
    let socket = WebSocketStream::from_raw_socket(connection, Role::Server, None).await;
    let (mut to_client, mut from_client) = socket.split();
    let (mut from_etcd, mut to_etcd) = TcpStream::connect(etcd).await?.into_split();
    let [low, high] = PORT.to_le_bytes();
    for channel in [0, 1] {
        to_client.send(Message::binary(vec![channel, low, high])).await.map_err(io::Error::other)?;
    }
    tokio::spawn(async move {
        while let Some(Ok(message)) = from_client.next().await {
            if let (true, Some((0, bytes))) = (message.is_binary(), message.into_data().split_first()) {
                to_etcd.write_all(bytes).await?;
            }
        }
        to_etcd.shutdown().await
    });
    let (mut bytes, mut sent) = (vec![0; 16 << 10], 0);
    loop {
        let cut = || cuts.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        if sent > CUT_AFTER && cut().is_ok() {
            // Dropping this half would not close the socket: the task above has the other.
            return to_client.close().await.map_err(io::Error::other);
        }
        match from_etcd.read(&mut bytes).await? {
            0 => return to_client.close().await.map_err(io::Error::other),
            n => {
                sent += n;
                let message = [&[0], &bytes[..n]].concat();
                to_client.send(Message::binary(message)).await.map_err(io::Error::other)?;
            }
        }
    }
}
