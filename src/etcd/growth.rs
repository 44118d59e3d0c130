//! Measures a database while clients write to it, and makes no call while they do not.
//!
//! Clients can fill a small quota between two heartbeats. So a watch of all keys waits for the first write, and ends there.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use etcd_operator_core::{etcd::EtcdFailure, observed::Endpoint};
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use tokio::time::{sleep, timeout};
use tonic::{Status, body::Body};

use crate::{
    etcd::{Call, CallError, Etcd},
    maintenance::NO_LIMIT,
    ports::Growth,
    rpc::{Channel, Rpc},
    watch::{NO_DELETES, PATH, WatchRequest, WatchResponse},
};

/// Bytes before each gRPC message: a flag and the length.
const PREFIX: usize = 5;

/// Sends samples until one fails.
pub(crate) async fn run(etcd: &Etcd, target: &Endpoint, channel: Channel, growth: Growth<'_>) -> EtcdFailure {
    let Growth { mut budget, on_sample } = growth;
    let mut revision = None;
    loop {
        let Some(limit) = budget.wait_for(Option::is_some).await.ok().and_then(|budget| *budget) else {
            return std::future::pending().await;
        };
        let call = Call { channel: channel.clone(), target, limit: etcd.deadlines().read };
        let status = match Box::pin(etcd.timed_call(&call, Rpc::status)).await {
            Ok(status) => status,
            Err(failure) => return failure,
        };
        let (newest, interval) = (status.revision, limit.sample_interval(status.db_size_in_use));
        on_sample(status);
        if revision.replace(newest) == Some(newest) {
            // The next sample may show no new revision, if the watch has ended for another reason.
            revision = None;
            written(etcd, Call { limit: NO_LIMIT, ..call }, newest).await;
        } else {
            // A lower budget shortens the interval.
            let _ = timeout(interval, budget.changed()).await;
        }
    }
}

/// Returns when a client has written since `revision`. If etcd refuses the watch, it returns after one heartbeat.
async fn written(etcd: &Etcd, call: Call<'_>, revision: u64) {
    let limit: Duration = etcd.deadlines().read;
    let started = Box::pin(timeout(limit, etcd.call(&call, |rpc| watch(rpc, revision)))).await;
    match started.map(|started| started.map_err(CallError::into_failure)) {
        // The event is not decoded.
        Ok(Ok(Some(mut events))) => drop(events.frame().await),
        Ok(Ok(None)) | Err(_) => {}
        Ok(Err(failure)) => {
            tracing::debug!(%failure, "cannot watch for writes");
            sleep(etcd.deadlines().heartbeat).await;
        }
    }
}

/// Starts a watch of all keys, and returns the stream of its events. None if the member has passed `revision`.
///
/// It does without tonic's decoder, whose buffer would stay allocated for each idle cluster.
async fn watch(rpc: Rpc, revision: u64) -> Result<Option<Body>, etcd_client::Error> {
    // One deletion can be a million events.
    let message = WatchRequest::for_all_keys(0, vec![NO_DELETES]).encode_to_vec();
    let mut framed = vec![0];
    framed.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    framed.extend(message);
    let request = http::Request::post(PATH)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::new(Bytes::from(framed))))
        .map_err(|error| Status::internal(error.to_string()))?;
    let response = rpc.send(request).await?;
    if let Some(status) = Status::from_header_map(response.headers()) {
        return Err(status.into());
    }
    let mut body = response.into_body();
    let first = body.frame().await.transpose()?.and_then(|frame| frame.into_data().ok());
    let first = first.ok_or_else(|| Status::unavailable("etcd ended the watch"))?;
    match first.get(PREFIX..).and_then(|message| WatchResponse::decode(message).ok()) {
        Some(created) if created.canceled => {
            // The reason is the text of a gRPC error.
            let why = created.cancel_reason.rsplit("desc = ").next().unwrap_or_default();
            Err(Status::unauthenticated(why).into())
        }
        Some(created) if created.header.is_some_and(|it| it.revision.unsigned_abs() == revision) => {
            Ok(Some(body))
        }
        _ => Ok(None),
    }
}
