//! The messages of a watch of all keys.
//!
//! etcd-client does not export the request. The response is written by hand, so that a key-value pair stays the bytes that
//! etcd has stored, without a copy.

use bytes::Bytes;
use etcd_client::proto::PbResponseHeader;

pub(crate) const PATH: &str = "/etcdserverpb.Watch/Watch";

/// `WatchCreateRequest.FilterType.NODELETE`.
pub(crate) const NO_DELETES: i32 = 1;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WatchCreateRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
    #[prost(int64, tag = "3")]
    start_revision: i64,
    #[prost(int32, repeated, tag = "5")]
    filters: Vec<i32>,
}

impl WatchRequest {
    /// With a `start_revision` of 0, the watch begins with the next write.
    pub(crate) fn for_all_keys(start_revision: i64, filters: Vec<i32>) -> Self {
        Self {
            create: Some(WatchCreateRequest { key: vec![0], range_end: vec![0], start_revision, filters }),
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WatchResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<PbResponseHeader>,
    #[prost(bool, tag = "4")]
    pub(crate) canceled: bool,
    #[prost(int64, tag = "5")]
    pub(crate) compact_revision: i64,
    #[prost(string, tag = "6")]
    pub(crate) cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<Event>,
}

/// `mvccpb.Event`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Event {
    /// Whether the key was deleted. In etcd this is an enum with two values.
    #[prost(bool, tag = "1")]
    pub deleted: bool,
    /// An encoded [`KeyValue`].
    #[prost(bytes = "bytes", tag = "2")]
    pub pair: Bytes,
}

/// `mvccpb.KeyValue`, without the creation revision and the value.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KeyValue {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The revision of this change.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// 1 if this change has created the key.
    #[prost(int64, tag = "4")]
    pub version: i64,
    /// 0 without a lease.
    #[prost(int64, tag = "6")]
    pub lease: i64,
}
