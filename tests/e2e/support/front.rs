//! An HTTP server in front of an object store, which answers some requests as another store would.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// What S3 answers, with 403, for an object in an archive tier.
pub const ARCHIVED: &[u8] = b"<Error><Code>InvalidObjectState</Code></Error>";

/// A server of the test's own, which runs until the test's runtime ends.
pub struct Front {
    pub url: String,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Front {
    /// Gives a request the answer that `own` has for its head, or else passes it on to `store`. CONNECT leads there too.
    pub async fn start(
        store: SocketAddr,
        own: impl Fn(&str) -> Option<(u16, Vec<u8>)> + Send + Sync + 'static,
    ) -> Self {
        Self::without(None, store, own).await
    }

    /// The same for a store that ignores this header.
    pub async fn without(
        ignored: Option<&'static str>,
        store: SocketAddr,
        own: impl Fn(&str) -> Option<(u16, Vec<u8>)> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((store.ip(), 0)).await.unwrap();
        let front = Self { url: format!("http://{}", listener.local_addr().unwrap()), heads: Arc::default() };
        let (heads, own) = (front.heads.clone(), Arc::new(own));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (heads, own) = (heads.clone(), own.clone());
                tokio::spawn(async move {
                    let (mut client, mut head) = (BufReader::new(client), String::new());
                    while client.read_line(&mut head).await? > 2 {}
                    heads.lock().unwrap().push(head.clone());
                    if let Some((status, body)) = own(&head) {
                        let length = body.len();
                        let answer = format!(
                            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
                        );
                        client.write_all(answer.as_bytes()).await?;
                        client.write_all(if head.starts_with("HEAD") { &[] } else { &body }).await?;
                        return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
                    }
                    let mut store = TcpStream::connect(store).await?;
                    if head.starts_with("CONNECT") {
                        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                    } else {
                        let is_passed = |line: &&str| ignored.is_none_or(|name| !line.starts_with(name));
                        let head: String = head.split_inclusive('\n').filter(is_passed).collect();
                        // So that each request has a connection of its own.
                        store
                            .write_all(head.replacen("\r\n", "\r\nconnection: close\r\n", 1).as_bytes())
                            .await?;
                    }
                    tokio::io::copy_bidirectional(&mut client, &mut store).await.map(drop)
                });
            }
        });
        front
    }

    /// The heads of the requests since the last call.
    pub fn seen(&self) -> Vec<String> {
        std::mem::take(&mut self.heads.lock().unwrap())
    }
}
