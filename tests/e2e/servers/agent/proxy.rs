//! A TCP proxy that holds a connection at a chosen step, so that a test can break something at exactly that moment.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

/// Where a connection is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Before the server gets an HTTP request with this text in its first line.
    Request(&'static str),
    /// Before the client gets the answer to such a request.
    Answer(&'static str),
    /// Before more than this many bytes have passed, both directions together.
    Bytes(usize),
}

/// A connection that is held. Send to let it go on, drop to close it.
pub(crate) type Held = oneshot::Sender<()>;

#[derive(Default)]
struct State {
    trap: Option<(Step, oneshot::Sender<Held>)>,
    /// Traps so far. The last bytes of an earlier agent must not spring a new one.
    traps: usize,
    cut: bool,
    heads: Vec<String>,
}

/// Runs until the test's runtime ends.
#[derive(Clone, Default)]
pub(crate) struct Proxy(Arc<Mutex<State>>);

impl Proxy {
    pub(crate) fn start(listener: TcpListener, server: SocketAddr) -> Self {
        let proxy = Self::default();
        let shared = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(shared.clone().relay(client, server));
            }
        });
        proxy
    }

    /// Holds the first new connection that reaches `step`.
    pub(crate) fn hold_at(&self, step: Step) -> oneshot::Receiver<Held> {
        let (tell, reached) = oneshot::channel();
        let mut state = self.0.lock().unwrap();
        state.trap = Some((step, tell));
        state.traps += 1;
        reached
    }

    /// While it is cut, it closes every connection that sends something.
    pub(crate) fn cut(&self, cut: bool) {
        self.0.lock().unwrap().cut = cut;
    }

    /// The first line and the headers of each HTTP request so far.
    pub(crate) fn heads(&self) -> Vec<String> {
        self.0.lock().unwrap().heads.clone()
    }

    async fn relay(self, mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let traps = self.0.lock().unwrap().traps;
        let mut server = TcpStream::connect(server).await?;
        let (mut up, mut down) = (vec![0_u8; 16 << 10], vec![0_u8; 16 << 10]);
        let (mut passed, mut request) = (0, String::new());
        loop {
            let (asks, read) = tokio::select! {
                read = client.read(&mut up) => (true, read?),
                read = server.read(&mut down) => (false, read?),
            };
            let (piece, to) = if asks { (&up[..read], &mut server) } else { (&down[..read], &mut client) };
            passed += read;
            let trap = {
                let mut state = self.0.lock().unwrap();
                if read == 0 || state.cut || state.traps != traps {
                    return Ok(());
                }
                let text = String::from_utf8_lossy(piece);
                if let Some((line, _)) = text.split_once(" HTTP/1.1\r\n") {
                    request = line.to_owned();
                    state.heads.extend(text.split("\r\n\r\n").next().map(str::to_owned));
                }
                state.trap.take_if(|(step, _)| match *step {
                    Step::Request(part) => asks && request.contains(part),
                    Step::Answer(part) => !asks && request.contains(part),
                    Step::Bytes(most) => passed > most,
                })
            };
            if let Some((_, tell)) = trap {
                let (held, goes_on) = oneshot::channel();
                let _ = tell.send(held);
                if goes_on.await.is_err() {
                    return Ok(());
                }
            }
            to.write_all(piece).await?;
        }
    }
}
