//! A key with its value as etcd stores it, and what the value tells if it is a Kubernetes object.

mod describe;

use bytes::Bytes;
use etcd_operator_etcd::Entry;
use prost::Message as _;
use serde::Deserialize;

pub use self::describe::{Described, describe};

/// `mvccpb.KeyValue`, as far as a restore of the key needs it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pair {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The revision of its creation. 0 in the file of a prefix.
    #[prost(int64, tag = "2")]
    pub created: i64,
    /// The revision of this value. 0 in the file of a prefix.
    #[prost(int64, tag = "3")]
    pub revision: i64,
    /// The value.
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
    /// 0 without a lease.
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

impl From<Entry> for Pair {
    fn from(Entry { key, value, lease, revision, created, .. }: Entry) -> Self {
        Self { key: key.into(), created, revision, value: value.into(), lease }
    }
}

/// `runtime.Unknown`, which follows the magic number of an object in protobuf.
#[derive(prost::Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    object: Option<Object>,
}

#[derive(prost::Message)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

#[derive(prost::Message)]
struct Metadata {
    #[prost(message, optional, tag = "9")]
    deletion_timestamp: Option<()>,
}

/// An object in JSON. Other fields are skipped without recursion, so they may be nested to any depth.
#[derive(Deserialize)]
struct JsonObject {
    metadata: JsonMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonMetadata {
    deletion_timestamp: Option<String>,
}

/// Whether the value is a Kubernetes object with a `deletionTimestamp`. Kubernetes writes that before it deletes an object with
/// finalizers, and deletes the object again if it comes back like that. Encryption at rest hides it.
pub(crate) fn is_terminating(value: &[u8]) -> bool {
    match value {
        [b'k', b'8', b's', 0, envelope @ ..] => {
            Envelope::decode(envelope).ok().and_then(|it| it.object?.metadata?.deletion_timestamp).is_some()
        }
        // Parsing is far slower than the search.
        [b'{', ..] if str::from_utf8(value).is_ok_and(|text| text.contains("\"deletionTimestamp\"")) => {
            serde_json::from_slice::<JsonObject>(value)
                .is_ok_and(|it| it.metadata.deletion_timestamp.is_some())
        }
        _ => false,
    }
}

/// Whether the value begins like an object that a Kubernetes API server has stored: in protobuf, encrypted, in JSON or in CBOR.
pub(crate) fn may_be_object(value: &[u8]) -> bool {
    [&b"k8s"[..], br#"{"apiVersion""#, br#"{"kind""#, b"\xd9\xd9\xf7"]
        .iter()
        .any(|start| value.starts_with(start))
}

/// For a value that a Kubernetes API server has encrypted: its beginning, which names the provider and the key.
pub(crate) fn read_encryption_key(value: &[u8]) -> Option<&[u8]> {
    let colons = value.strip_prefix(b"k8s:enc:").map(|_| (0..value.len()).filter(|at| value[*at] == b':'));
    colons?.nth(4).map(|end| &value[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deletion_timestamp_of_the_object_itself_counts() {
        // A name, and then a creationTimestamp (0x42) or a deletionTimestamp (0x4a).
        let protobuf = |tag: u8| [b"k8s\0\x0a\x00\x12\x09\x0a\x07\x0a\x01a", &[tag, 2, 8, 1][..]].concat();
        for (value, expected) in [
            (&br#"{"kind":"A","metadata":{"deletionTimestamp":"2027-01-01T00:00:00Z"}}"#[..], true),
            (br#"{"metadata":{"deletionTimestamp":null}}"#, false),
            (br#"{"metadata":{},"spec":{"metadata":{"deletionTimestamp":"2027-01-01T00:00:00Z"}}}"#, false),
            (br#"{"deletionTimestamp""#, false),
            (&protobuf(0x4a), true),
            (&protobuf(0x42), false),
            (b"k8s\0\xff", false),
            (b"k8s:enc:aescbc:v1:", false),
        ] {
            assert_eq!(is_terminating(value), expected, "{}", value.escape_ascii());
        }
    }

    #[test]
    fn a_value_may_be_nested_to_any_depth() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        let json = format!(r#"{{"spec":{deep},"metadata":{{"deletionTimestamp":"2027-01-01T00:00:00Z"}}}}"#);
        assert!(is_terminating(json.as_bytes()));
        // Each byte starts a group of an unknown field.
        assert!(!is_terminating(&[&b"k8s\0"[..], &[0x7b; 100_000]].concat()));
    }
}
