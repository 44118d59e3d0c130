//! An HTTP/2 connection to a member that carries gRPC calls.
//!
//! The operator may hold one to every member of a fleet, so it uses h2 directly. A tonic channel takes more than twice
//! the memory, and does not show when the server wants to close.

use std::{future::poll_fn, pin::pin, task::Poll};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, stream};
use h2::{RecvStream, client::SendRequest};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::sync::watch;
use tonic::body::Body;
use tower::BoxError;

use crate::{classify, tunnel};

/// The flow control window of the connection and of each stream. It takes memory only while a response is unread.
const WINDOW: u32 = 2 << 20;
const MAX_HEADER_BYTES: u32 = 16 << 10;

const CLOSED: &str = "the connection was closed";

/// Clones share the connection. It closes when the last clone and the last response are dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    /// Scheme and authority of each request.
    origin: Uri,
    /// Why the connection takes no more calls.
    end: watch::Receiver<Option<String>>,
}

impl Connection {
    /// Starts HTTP/2 on `stream`, and a task that drives it.
    pub(crate) async fn open(stream: Box<dyn tunnel::Stream>, origin: Uri) -> Result<Self, h2::Error> {
        let (sender, connection) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .max_header_list_size(MAX_HEADER_BYTES)
            // etcd's responses have few headers, and a table of them takes more memory than it saves traffic.
            .header_table_size(0)
            .handshake(stream)
            .await?;
        let (ended, end) = watch::channel(None);
        // Boxed, because the task would have room for it twice.
        let (mut connection, mut unused) = (Box::pin(connection).fuse(), sender.clone());
        tokio::spawn(async move {
            {
                let mut dropped = pin!(ended.closed());
                // h2 shows GOAWAY only by refusing new requests.
                let why = poll_fn(|cx| match (connection.poll_unpin(cx), unused.poll_ready(cx)) {
                    (Poll::Ready(Err(error)), _) | (_, Poll::Ready(Err(error))) => {
                        Poll::Ready(Some(classify::chain(&error)))
                    }
                    (Poll::Ready(Ok(())), _) => Poll::Ready(Some(CLOSED.to_owned())),
                    (Poll::Pending, _) => dropped.poll_unpin(cx).map(|()| None),
                });
                ended.send_replace(why.await);
            }
            drop(unused);
            // Calls that are under way may finish.
            futures::select! { _ = connection => {} complete => {} }
        });
        Ok(Self { sender, origin, end })
    }

    /// Whether the connection takes new calls.
    pub(crate) fn is_open(&self) -> bool {
        self.end.borrow().is_none()
    }

    /// Waits until the connection breaks or the server sends GOAWAY. Returns the cause.
    pub(crate) async fn closed(&self) -> String {
        let why = self.end.clone().wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        why.unwrap_or_else(|| CLOSED.to_owned())
    }

    /// Sends the request's headers, and its message if it has one. Without a message the request stays open.
    pub(crate) async fn send(
        &self,
        mut request: Request<()>,
        message: Option<Bytes>,
    ) -> Result<Response<RecvStream>, BoxError> {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(uri)?;
        let (response, mut stream) = self.sender.clone().ready().await?.send_request(request, false)?;
        if let Some(message) = message {
            // It fails if the stream has ended, and the response says why.
            let _ = stream.send_data(message, true);
        }
        Ok(response.await?)
    }

    /// A call with one request message.
    pub(crate) async fn call(self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (head, body) = request.into_parts();
        let message = body.collect().await?.to_bytes();
        let response = self.send(Request::from_parts(head, ()), Some(message)).await?;
        Ok(response.map(|body| Body::new(StreamBody::new(frames(body)))))
    }
}

fn frames(body: RecvStream) -> impl Stream<Item = Result<Frame<Bytes>, h2::Error>> {
    stream::try_unfold(body, |mut body| async move {
        let frame = match body.data().await.transpose()? {
            Some(data) => {
                body.flow_control().release_capacity(data.len())?;
                Some(Frame::data(data))
            }
            None => body.trailers().await?.map(Frame::trailers),
        };
        Ok(frame.map(|frame| (frame, body)))
    })
}
