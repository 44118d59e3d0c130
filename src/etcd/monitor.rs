//! The standing connection to one member, on which etcd itself reports a lost leader.
//!
//! It carries a Watch stream without watches, a heartbeat, and the samples of [`crate::growth`].

use std::time::Duration;

use etcd_operator_core::{
    etcd::{EtcdFailure, Heartbeat},
    observed::Endpoint,
};
use futures::FutureExt as _;
use http::Request;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tower::BoxError;

use crate::{
    classify,
    connection::Connection,
    etcd::{Call, Etcd},
    ports::Growth,
    rpc::{Channel, Rpc, boxed},
};

/// The member list is read with one in so many heartbeats.
const HEARTBEATS_PER_LIST: u64 = 4;

/// See [`crate::EtcdReads::monitor`].
pub(crate) async fn run(
    etcd: &Etcd,
    target: &Endpoint,
    on_heartbeat: &(dyn Fn(Heartbeat) + Send + Sync),
    growth: Option<Growth<'_>>,
) -> EtcdFailure {
    // The calls are boxed, because this future lives as long as the cluster and they do not.
    let connection = match Box::pin(connect(etcd, target)).await {
        Ok(connection) => connection,
        Err(failure) => return failure,
    };
    let samples = async {
        match growth {
            Some(growth) => crate::growth::run(etcd, target, channel(&connection), growth).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        // A terminating etcd sends GOAWAY, and waits up to 7 s for open streams before it hands over its leadership.
        why = connection.closed() => EtcdFailure::Ambiguous(why),
        end = watch_leader(&connection) => match end {
            Ok(status) => classify::classify_status(&status),
            Err(error) => EtcdFailure::Ambiguous(classify::chain(&*error)),
        },
        failure = heartbeats(etcd, target, &connection, on_heartbeat) => failure,
        failure = samples => failure,
    }
}

/// The connection of the member's probes, which saves a handshake. It stays open when the pool drops it.
async fn connect(etcd: &Etcd, target: &Endpoint) -> Result<Connection, EtcdFailure> {
    let channel = etcd.channels().get(etcd.dialer(), target)?;
    let connected = timeout(etcd.deadlines().read, channel.connection()).await;
    let why = |error: BoxError| format!("member {} at {}: {error}", target.member, target.address);
    connected.unwrap_or_else(|late| Err(late.into())).map_err(|error| EtcdFailure::Unreachable(why(error)))
}

fn channel(connection: &Connection) -> Channel {
    let connection = connection.clone();
    boxed(tower::service_fn(move |request| connection.clone().call(request).boxed()))
}

/// Sends heartbeats until one fails.
async fn heartbeats(
    etcd: &Etcd,
    target: &Endpoint,
    connection: &Connection,
    on_heartbeat: &(dyn Fn(Heartbeat) + Send + Sync),
) -> EtcdFailure {
    let mut count = 0;
    loop {
        // Ends on a full second, because waking the process for each cluster costs more than the call.
        sleep(etcd.deadlines().heartbeat.saturating_sub(Duration::from_millis(etcd.now().0 % 1_000))).await;
        count += 1;
        match Box::pin(heartbeat(etcd, target, connection, count % HEARTBEATS_PER_LIST == 0)).await {
            Ok(heartbeat) => on_heartbeat(heartbeat),
            Err(failure) => return failure,
        }
    }
}

async fn heartbeat(
    etcd: &Etcd,
    target: &Endpoint,
    connection: &Connection,
    with_list: bool,
) -> Result<Heartbeat, EtcdFailure> {
    let call = Call { channel: channel(connection), target, limit: etcd.deadlines().read };
    let status = etcd.timed_call(&call, Rpc::status).await?;
    let list = if with_list { Some(etcd.timed_call(&call, Rpc::list).await?.1) } else { None };
    Ok(Heartbeat { status, list })
}

/// Opens a Watch stream that requires a leader, and returns the status with which it ends. etcd ends it after three election
/// timeouts without a leader. It needs no token, because it watches nothing.
async fn watch_leader(connection: &Connection) -> Result<Status, BoxError> {
    let request = Request::post("/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("hasleader", "true")
        .body(())?;
    let response = Box::pin(connection.send(request, None)).await?;
    let status = match Status::from_header_map(response.headers()) {
        Some(status) => Some(status),
        None => response.into_body().trailers().await?.as_ref().and_then(Status::from_header_map),
    };
    Ok(status.unwrap_or_else(|| Status::unknown("the Watch stream ended without a status")))
}
