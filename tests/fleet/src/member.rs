//! The gRPC server of the simulated members. One set of routes serves all members, and the connection's address selects the
//! member.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use etcd_client::proto::*;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use rustls::HandshakeKind;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming, async_trait};
use tower::ServiceExt as _;

use crate::etcd::{Etcd, Refusal, Seat};

/// How long etcd waits for a quorum: 5 s and two election timeouts.
const PATIENCE: Duration = Duration::from_secs(7);
/// etcd's default election timeout.
const TICK: Duration = Duration::from_secs(1);
/// Bytes of a database page.
const PAGE: u64 = 4096;

/// All members of the fleet. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Members(Arc<Shared>);

#[derive(Default)]
struct Shared {
    etcd: Mutex<Etcd>,
    /// The Watch streams that require a leader. Dropping the sender ends a stream.
    watches: Mutex<Vec<(Seat, oneshot::Sender<()>)>>,
    connections: AtomicUsize,
    full: AtomicUsize,
    resumed: AtomicUsize,
}

/// The load on all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// Open now.
    pub(crate) connections: usize,
    /// Open now, and requiring a leader.
    pub(crate) watches: usize,
    /// Full TLS handshakes so far.
    pub(crate) full: usize,
    /// Resumed TLS handshakes so far.
    pub(crate) resumed: usize,
}

/// Counts a connection until it is closed or its task is aborted.
struct Open(Members);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.0.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Members {
    /// The clusters as they are now.
    pub(crate) fn etcd(&self) -> MutexGuard<'_, Etcd> {
        self.0.etcd.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watches(&self) -> MutexGuard<'_, Vec<(Seat, oneshot::Sender<()>)>> {
        self.0.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn traffic(&self) -> Traffic {
        let [connections, full, resumed] =
            [&self.0.connections, &self.0.full, &self.0.resumed].map(|n| n.load(Ordering::Relaxed));
        let watches = self.watches().iter().filter(|(_, stream)| !stream.is_closed()).count();
        Traffic { connections, watches, full, resumed }
    }

    /// Lets time pass in every cluster.
    pub(crate) async fn keep_ticking(self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.tick();
        }
    }

    fn tick(&self) {
        let mut etcd = self.etcd();
        etcd.tick();
        self.watches().retain(|(seat, stream)| !stream.is_closed() && !etcd.gave_up_on_leader(*seat));
    }

    /// What [`Members::serve`] answers with.
    pub(crate) fn routes(&self) -> Routes {
        Routes::new(PbClusterServer::new(self.clone()))
            .add_service(PbMaintenanceServer::new(self.clone()))
            .add_service(PbKvServer::new(self.clone()))
            .add_service(PbWatchServer::new(self.clone()))
            .prepare()
    }

    /// Answers as one member until it is dropped; then every connection is closed.
    pub(crate) async fn serve(
        &self,
        listener: TcpListener,
        tls: Option<TlsAcceptor>,
        routes: Routes,
        seat: Seat,
    ) -> Infallible {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Ok((stream, _)) = listener.accept() => {
                    connections.spawn(self.clone().connection(stream, tls.clone(), routes.clone(), seat));
                }
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// Answers every HTTP request with the member's metrics, until it is dropped.
    pub(crate) async fn serve_metrics(&self, listener: TcpListener, seat: Seat) -> Infallible {
        loop {
            if let Ok((stream, _)) = listener.accept().await {
                let text = self.etcd().metrics(seat, Instant::now());
                // A failed connection is the client's to report.
                let _ = tokio::time::timeout(PATIENCE, respond(stream, &text)).await;
            }
        }
    }

    async fn connection(self, stream: TcpStream, tls: Option<TlsAcceptor>, routes: Routes, seat: Seat) {
        self.0.connections.fetch_add(1, Ordering::Relaxed);
        let _open = Open(self.clone());
        // As etcd does. Otherwise an answer can wait for a delayed ACK.
        let _ = stream.set_nodelay(true);
        let service = routes.map_request(move |mut request: http::Request<hyper::body::Incoming>| {
            request.extensions_mut().insert(seat);
            request
        });
        let (server, service) =
            (http2::Builder::new(TokioExecutor::new()), TowerToHyperService::new(service));
        // A failed connection is the client's to report.
        let _ = match tls {
            None => server.serve_connection(TokioIo::new(stream), service).await,
            Some(tls) => {
                let Ok(stream) = tls.accept(stream).await else { return };
                let resumed = stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed);
                (if resumed { &self.0.resumed } else { &self.0.full }).fetch_add(1, Ordering::Relaxed);
                server.serve_connection(TokioIo::new(stream), service).await
            }
        };
    }

    /// Looks at or changes what the asked member's cluster is, and waits where etcd would.
    async fn ask<Q, T>(
        &self,
        request: &Request<Q>,
        act: impl FnOnce(&mut Etcd, Seat) -> Result<T, Refusal>,
    ) -> Result<T, Status> {
        let seat = request.extensions().get::<Seat>().copied();
        let seat = seat.ok_or_else(|| Status::internal("a connection without a member"))?;
        let answer = act(&mut self.etcd(), seat);
        if matches!(answer, Err(Refusal::TimedOut)) {
            tokio::time::sleep(PATIENCE).await;
        }
        answer.map_err(status)
    }

    fn header(&self, etcd: &Etcd, seat: Seat) -> Option<PbResponseHeader> {
        let status = etcd.status(seat).ok()?;
        Some(PbResponseHeader {
            cluster_id: status.cluster,
            member_id: status.member,
            revision: (1 + status.writes).cast_signed(),
            raft_term: status.term,
        })
    }
}

/// As many as etcd 3.6 serves: 40 kB of its own, mostly buckets, and then 120 kB of Go and gRPC.
static OTHER_METRICS: LazyLock<String> = LazyLock::new(|| {
    [
        ("# HELP etcd_server_other The number of something else that etcd has seen.\n", 160),
        ("etcd_server_other_duration_seconds_bucket{type=\"other\",le=\"0.016\"} 0\n", 340),
        ("etcd_server_other_duration_seconds_count 0\n", 110),
        ("go_goroutines 100\n", 1),
        ("grpc_server_handled_total{grpc_code=\"Unavailable\",grpc_method=\"MemberList\",grpc_service=\"etcdserverpb.Cluster\"} 0\n", 1_050),
    ]
    .map(|(line, times)| line.repeat(times))
    .concat()
});

async fn respond(stream: TcpStream, body: &str) -> std::io::Result<()> {
    let mut request = BufReader::new(stream).lines();
    while request.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    let length = body.len() + OTHER_METRICS.len();
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    request.get_mut().write_all((response + &OTHER_METRICS).as_bytes()).await
}

/// In the words and with the code of etcd 3.6.
fn status(refusal: Refusal) -> Status {
    let (code, text) = match refusal {
        Refusal::Unhealthy => (Code::Unavailable, "unhealthy cluster"),
        Refusal::NotEnoughStarted => {
            (Code::FailedPrecondition, "re-configuration failed due to not enough started members")
        }
        Refusal::LearnerNotReady => {
            (Code::FailedPrecondition, "can only promote a learner member which is in sync with leader")
        }
        Refusal::NotLearner => (Code::FailedPrecondition, "can only promote a learner member"),
        Refusal::TooManyLearners => (Code::FailedPrecondition, "too many learner members in cluster"),
        Refusal::PeerUrlExists => (Code::FailedPrecondition, "Peer URLs already exists"),
        Refusal::NotFound => (Code::NotFound, "member not found"),
        Refusal::LearnerAsked => (Code::FailedPrecondition, "rpc not supported for learner"),
        Refusal::BadTransferee => (Code::FailedPrecondition, "bad leader transferee"),
        Refusal::NotLeader => (Code::FailedPrecondition, "not leader"),
        Refusal::NoLeader => (Code::Unavailable, "no leader"),
        Refusal::TimedOut => (Code::Unavailable, "request timed out"),
        Refusal::Stopped => (Code::Unavailable, "server stopped"),
    };
    Status::new(code, format!("etcdserver: {text}"))
}

fn members(etcd: &Etcd, seat: Seat) -> Vec<PbMember> {
    let one = |m: crate::etcd::Member| PbMember {
        id: m.id,
        client_ur_ls: if m.name.is_empty() { Vec::new() } else { vec![m.client_url] },
        name: m.name,
        peer_ur_ls: vec![m.peer_url],
        is_learner: m.learner,
    };
    etcd.members(seat).into_iter().map(one).collect()
}

fn no<T>() -> Result<T, Status> {
    Err(Status::unimplemented("the fleet's members hold no data and have no such method"))
}

#[async_trait]
impl PbClusterService for Members {
    async fn member_list(
        &self,
        r: Request<PbMemberListRequest>,
    ) -> Result<Response<PbMemberListResponse>, Status> {
        let linearizable = r.get_ref().linearizable;
        let answer = self.ask(&r, |etcd, seat| {
            match etcd.linearizable(seat) {
                Err(Refusal::TimedOut) if !linearizable => {}
                other => other?,
            }
            Ok(PbMemberListResponse { header: self.header(etcd, seat), members: members(etcd, seat) })
        });
        answer.await.map(Response::new)
    }
    async fn member_add(
        &self,
        r: Request<PbMemberAddRequest>,
    ) -> Result<Response<PbMemberAddResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            let url = r.get_ref().peer_ur_ls.first().cloned().unwrap_or_default();
            let id = etcd.add(seat, &url, r.get_ref().is_learner, Instant::now())?;
            let members = members(etcd, seat);
            let member = members.iter().find(|m| m.id == id).cloned();
            Ok(PbMemberAddResponse { header: self.header(etcd, seat), member, members })
        });
        answer.await.map(Response::new)
    }
    async fn member_remove(
        &self,
        r: Request<PbMemberRemoveRequest>,
    ) -> Result<Response<PbMemberRemoveResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            let header = self.header(etcd, seat);
            etcd.remove(seat, r.get_ref().id, Instant::now())?;
            Ok(PbMemberRemoveResponse { header, members: members(etcd, seat) })
        });
        answer.await.map(Response::new)
    }
    async fn member_update(
        &self,
        _: Request<PbMemberUpdateRequest>,
    ) -> Result<Response<PbMemberUpdateResponse>, Status> {
        no()
    }
    async fn member_promote(
        &self,
        r: Request<PbMemberPromoteRequest>,
    ) -> Result<Response<PbMemberPromoteResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            etcd.promote(seat, r.get_ref().id)?;
            Ok(PbMemberPromoteResponse { header: self.header(etcd, seat), members: members(etcd, seat) })
        });
        answer.await.map(Response::new)
    }
}

type Snapshots = futures::stream::Empty<Result<PbSnapshotResponse, Status>>;
type Ranges = futures::stream::Empty<Result<PbRangeStreamResponse, Status>>;

#[async_trait]
impl PbMaintenanceService for Members {
    type SnapshotStream = Snapshots;
    async fn status(&self, r: Request<PbStatusRequest>) -> Result<Response<PbStatusResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            let status = etcd.status(seat)?;
            // The file grows slowly. The part in use grows faster, and shrinks at each compaction.
            let pages = 1024 + status.writes / 1000;
            let in_use = pages - 300 + status.writes / 10 % 300;
            Ok(PbStatusResponse {
                header: self.header(etcd, seat),
                errors: if status.leader == 0 { vec!["etcdserver: no leader".into()] } else { Vec::new() },
                version: status.version,
                leader: status.leader,
                raft_index: status.index,
                raft_applied_index: status.index,
                raft_term: status.term,
                db_size: (pages * PAGE).cast_signed(),
                db_size_in_use: (in_use * PAGE).cast_signed(),
                is_learner: status.learner,
                ..Default::default()
            })
        });
        answer.await.map(Response::new)
    }
    async fn move_leader(
        &self,
        r: Request<PbMoveLeaderRequest>,
    ) -> Result<Response<PbMoveLeaderResponse>, Status> {
        self.ask(&r, |etcd, seat| etcd.move_leader(seat, r.get_ref().target_id)).await?;
        Ok(Response::new(PbMoveLeaderResponse { header: None }))
    }
    async fn alarm(&self, r: Request<PbAlarmRequest>) -> Result<Response<PbAlarmResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            etcd.linearizable(seat)?;
            Ok(PbAlarmResponse { header: self.header(etcd, seat), alarms: Vec::new() })
        });
        answer.await.map(Response::new)
    }
    async fn defragment(
        &self,
        _: Request<PbDefragmentRequest>,
    ) -> Result<Response<PbDefragmentResponse>, Status> {
        no()
    }
    async fn hash(&self, _: Request<PbHashRequest>) -> Result<Response<PbHashResponse>, Status> {
        no()
    }
    async fn hash_kv(&self, _: Request<PbHashKvRequest>) -> Result<Response<PbHashKvResponse>, Status> {
        no()
    }
    async fn snapshot(&self, _: Request<PbSnapshotRequest>) -> Result<Response<Snapshots>, Status> {
        no()
    }
    async fn downgrade(
        &self,
        _: Request<PbDowngradeRequest>,
    ) -> Result<Response<PbDowngradeResponse>, Status> {
        no()
    }
}

#[async_trait]
impl PbWatchService for Members {
    type WatchStream = futures::stream::BoxStream<'static, Result<PbWatchResponse, Status>>;
    /// Holds a stream without requests open. Like etcd, it sends nothing meanwhile, not even the response headers. A
    /// watch is created, and gets no event.
    async fn watch(
        &self,
        r: Request<Streaming<PbWatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let requires_leader = r.metadata().get("hasleader").is_some_and(|value| value == "true");
        let (metadata, extensions, mut requests) = r.into_parts();
        let (stream, ended) = oneshot::channel();
        let r = Request::from_parts(metadata, extensions, ());
        let opened = self.ask(&r, |etcd, seat| match etcd.status(seat)? {
            status if status.learner => Err(Refusal::LearnerAsked),
            status if requires_leader && status.leader == 0 => Err(Refusal::NoLeader),
            _ => Ok(seat),
        });
        let seat = opened.await?;
        if requires_leader {
            self.watches().push((seat, stream));
        }
        tokio::select! {
            _ = ended => Err(status(Refusal::NoLeader)),
            Ok(Some(_)) = requests.message() => {
                let header = self.header(&self.etcd(), seat);
                let created = PbWatchResponse { header, created: true, ..Default::default() };
                let events = futures::StreamExt::chain(futures::stream::iter([Ok(created)]), futures::stream::pending());
                Ok(Response::new(Box::pin(events)))
            }
        }
    }
}

#[async_trait]
impl PbKvService for Members {
    type RangeStreamStream = Ranges;
    /// No key is there.
    async fn range(&self, r: Request<PbRangeRequest>) -> Result<Response<PbRangeResponse>, Status> {
        let answer = self.ask(&r, |etcd, seat| {
            if !r.get_ref().serializable {
                etcd.linearizable(seat)?;
            }
            Ok(PbRangeResponse { header: self.header(etcd, seat), ..Default::default() })
        });
        answer.await.map(Response::new)
    }
    async fn range_stream(&self, _: Request<PbRangeRequest>) -> Result<Response<Ranges>, Status> {
        no()
    }
    async fn put(&self, _: Request<PbPutRequest>) -> Result<Response<PbPutResponse>, Status> {
        no()
    }
    async fn delete_range(&self, _: Request<PbDeleteRequest>) -> Result<Response<PbDeleteResponse>, Status> {
        no()
    }
    async fn txn(&self, _: Request<PbTxnRequest>) -> Result<Response<PbTxnResponse>, Status> {
        no()
    }
    async fn compact(
        &self,
        _: Request<PbCompactionRequest>,
    ) -> Result<Response<PbCompactionResponse>, Status> {
        no()
    }
}

#[cfg(test)]
mod tests;
