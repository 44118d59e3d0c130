//! The file format of a segment: whole revisions of a continuous backup. docs/backup-formats.md describes it.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, ErrorKind, Read as _},
    time::Duration,
};

use bytes::Bytes;
use etcd_operator_core::{
    ids::ClusterId,
    kinds::windows::{Point, Span},
    time::Time,
};
use etcd_operator_etcd::{Event, KeyValue};
use etcd_operator_task::ClientTlsMode;
use prost::Message as _;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{keys::Identities, location::numbered};

/// The subfolder that has a folder for each chain.
pub(crate) const FOLDER: &str = "segments";
const MAGIC: &[u8] = b"etcd-segment v1\n";
/// Bytes at the start of a file that hold its header.
pub(crate) const HEAD: usize = 16 << 10;
/// As many marks fit into that.
pub(crate) const MARKS: usize = 250;
const DIGEST: usize = 32;
/// A recorder cannot write a larger packed body, because its Pod has no more disk.
const LARGEST_BODY: u64 = 1 << 30;

/// The second line of a file. It is never encrypted, so that listing and deleting need no key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Header {
    pub(crate) chain: String,
    pub(crate) number: u64,
    /// The digest of the previous file. Empty in the first.
    pub(crate) previous: String,
    /// namespace/name of the EtcdCluster.
    pub(crate) cluster: String,
    #[serde(rename = "clusterID")]
    pub(crate) cluster_id: String,
    /// When the cluster's last recovery began, in seconds. 0 without one.
    pub(crate) recovery: u64,
    /// The file has the revisions above `after`, up to `last`. There may be none.
    pub(crate) after: i64,
    pub(crate) last: i64,
    /// Times in milliseconds, each with the revision that a read had returned by then. The first repeats the last of the
    /// previous file.
    pub(crate) marks: Vec<(u64, i64)>,
    /// The size of the body when it is unpacked.
    pub(crate) bytes: u64,
    pub(crate) encrypted: bool,
    /// The [`fingerprint`] of revision `last`, unless the chain begins after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fingerprint: Option<u16>,
    /// The revision of users and roles, as last read. 0 if it is unknown, or authentication is off.
    #[serde(default)]
    pub(crate) auth_revision: u64,
    /// What the client port asked for when the recorder read these revisions. Absent in segments of
    /// earlier releases.
    #[serde(default, rename = "clientTLS", skip_serializing_if = "Option::is_none")]
    pub(crate) client_tls: Option<ClientTlsMode>,
    /// Whether the spec had authentication then. `auth_revision` shows that only seconds later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) auth: bool,
    /// A member's ID, and its `dbSizeInUse` at about revision `last`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) in_use: Option<(u64, u64)>,
    /// The voters' sizes, read at one moment. They differ if only some are defragmented.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sizes: Vec<Size>,
    /// The unpacked size of about the last 1,000 revisions.
    #[serde(default)]
    pub(crate) recent_bytes: u64,
}

/// The database of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Size {
    pub(crate) member: u64,
    pub(crate) in_use: u64,
    /// Only a defragmentation makes the file smaller.
    pub(crate) file: u64,
}

/// How often the revision of users and roles is read. That call goes through raft.
pub(crate) const AUTH_INTERVAL: Duration = Duration::from_secs(15);

/// Adds an event to the fingerprint of its revision. It shows whether a cluster still has the history that was recorded. It is
/// not encrypted, so it is short, and has only the length of the value.
pub(crate) fn fingerprint(before: Option<u16>, event: &Event, pair: &KeyValue) -> u16 {
    let hash = Sha256::new().chain_update(before.unwrap_or_default().to_be_bytes());
    let hash = hash
        .chain_update((event.pair.len() as u64).to_be_bytes())
        .chain_update(pair.encode_to_vec())
        .finalize();
    u16::from_be_bytes([hash[0], hash[1]])
}

pub(crate) fn path(chain: &str, number: u64) -> String {
    format!("{FOLDER}/{chain}/{}", numbered(number))
}

impl Header {
    /// The header of a file that begins with `head`, and where its body begins.
    pub(crate) fn parse(head: &[u8]) -> Result<(Self, usize), &'static str> {
        let Some(rest) = head.strip_prefix(MAGIC) else {
            let newer = head.starts_with(b"etcd-segment v") && head.len() > MAGIC.len();
            return Err(if newer {
                "it has a newer format. Use a newer release"
            } else {
                "it is not a segment"
            });
        };
        let end = rest.iter().take(HEAD).position(|byte| *byte == b'\n').ok_or("it was cut short")?;
        let valid = |header: &Self| {
            (0..=header.last).contains(&header.after)
                && header.cluster_id.parse::<ClusterId>().is_ok()
                && !header.marks.is_empty()
                && header.marks.is_sorted()
                && header.marks.iter().all(|(_, revision)| *revision <= header.last)
        };
        let header =
            serde_json::from_slice(&rest[..end]).ok().filter(valid).ok_or("its header is damaged")?;
        Ok((header, MAGIC.len() + end + 1))
    }

    /// The most bytes that its file can have. zstd and age add under 1 % to the body, and age has a header of its own.
    pub(crate) fn largest_file(&self) -> usize {
        let body = self.bytes.min(LARGEST_BODY) as usize;
        body + body / 100 + (1 << 20)
    }

    pub(crate) fn span(&self) -> Span {
        let time = |mark: Option<&(u64, i64)>| Time(mark.map_or(0, |(time, _)| *time));
        Span {
            cluster: self.cluster_id.parse().unwrap_or(ClusterId(0)),
            recovery: self.recovery,
            from: Point { revision: self.after, time: time(self.marks.first()) },
            to: Point { revision: self.last, time: time(self.marks.last()) },
        }
    }
}

/// The unpacked body. Two encoded ones in a row are one again.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Body {
    #[prost(message, repeated, tag = "1")]
    pub(crate) leases: Vec<Lease>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) events: Vec<Event>,
}

/// `leasepb.Lease`, as etcd stores it.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Lease {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
    /// The seconds that it was granted for. 0 if it had ended before the recorder asked.
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
}

/// An event, and its place in etcd's history.
#[derive(Debug, PartialEq)]
pub(crate) struct Change {
    pub(crate) event: Event,
    pub(crate) pair: KeyValue,
    /// Its position within the revision.
    pub(crate) sub: u64,
}

/// A file whose digest is right.
pub(crate) struct Segment {
    pub(crate) header: Header,
    pub(crate) digest: String,
    body: Bytes,
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The file, and its digest.
pub(crate) fn encode(header: &Header, packed: &[u8]) -> (Vec<u8>, String) {
    let line = serde_json::to_vec(header).unwrap_or_default();
    let mut file = [MAGIC, &line, b"\n", packed, &[0; DIGEST]].concat();
    let end = file.len() - DIGEST;
    let digest = digest(&SHA256, &file[..end]);
    file[end..].copy_from_slice(digest.as_ref());
    (file, hex(digest.as_ref()))
}

impl Segment {
    pub(crate) fn parse(file: &Bytes) -> Result<Self, &'static str> {
        let (header, start) = Header::parse(file)?;
        let end = file.len().checked_sub(DIGEST).filter(|end| *end >= start).ok_or("it was cut short")?;
        if *digest(&SHA256, &file[..end]).as_ref() != file[end..] {
            return Err("it does not match the hash at its end, so it was cut short or damaged");
        }
        Ok(Self { header, digest: hex(&file[end..]), body: file.slice(start..end) })
    }

    /// Its events in order, and the TTLs of their leases.
    pub(crate) fn open(&self, identities: &Identities) -> Result<(Vec<Change>, BTreeMap<i64, i64>), String> {
        let unpacked = self.unpack(identities).map_err(|error| match error.kind() {
            ErrorKind::Unsupported => error.to_string(),
            _ => format!("its data is damaged: {error}"),
        })?;
        Ok(changes(&self.header, unpacked.into())?)
    }

    fn unpack(&self, identities: &Identities) -> io::Result<Vec<u8>> {
        let size = self.header.bytes;
        let mut unpacked = Vec::with_capacity(size.min(8 << 20) as usize);
        if size > 0 {
            let compressed: Box<dyn BufRead> = if self.header.encrypted {
                Box::new(BufReader::new(identities.decrypt(&self.body[..])?))
            } else {
                Box::new(&self.body[..])
            };
            zstd::Decoder::with_buffer(compressed)?
                .take(size.saturating_add(1))
                .read_to_end(&mut unpacked)?;
        }
        if unpacked.len() as u64 == size {
            Ok(unpacked)
        } else {
            Err(io::Error::other("it has another size"))
        }
    }
}

/// Decodes an unpacked body, which must have exactly the revisions that its header names.
fn changes(header: &Header, body: Bytes) -> Result<(Vec<Change>, BTreeMap<i64, i64>), &'static str> {
    const DAMAGED: &str = "its events are damaged";
    let body = Body::decode(body).map_err(|_| DAMAGED)?;
    let mut changes = Vec::<Change>::with_capacity(body.events.len());
    let mut revision = header.after;
    for event in body.events {
        let pair = KeyValue::decode(event.pair.clone()).map_err(|_| DAMAGED)?;
        let sub = match changes.last() {
            Some(last) if pair.mod_revision == revision => last.sub + 1,
            _ if revision.checked_add(1) == Some(pair.mod_revision) => 0,
            _ => return Err("its revisions are out of order"),
        };
        revision = pair.mod_revision;
        changes.push(Change { event, pair, sub });
    }
    if revision != header.last {
        return Err("it has other revisions than its header says");
    }
    Ok((changes, body.leases.into_iter().map(|lease| (lease.id, lease.ttl)).collect()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{pack::Packer, settings::Settings};

    /// A file with as many events in each revision, and its unpacked body.
    fn file(revisions: &[u8]) -> (Header, Vec<u8>, Vec<u8>) {
        let event = |revision: i64, n: u8| {
            let pair = KeyValue { key: vec![n].into(), mod_revision: revision, version: 1, lease: 0 };
            Event { deleted: n % 3 == 2, pair: pair.encode_to_vec().into() }
        };
        let events =
            (8..).zip(revisions).flat_map(|(revision, count)| (0..*count).map(move |n| event(revision, n)));
        let body = Body { leases: vec![Lease { id: -1, ttl: 9 }], events: events.collect() }.encode_to_vec();
        let header = Header {
            cluster_id: "ab".into(),
            after: 7,
            last: 7 + revisions.len() as i64,
            marks: vec![(5, 7)],
            bytes: body.len() as u64,
            ..Default::default()
        };
        let mut packer =
            Packer::begin(&etcd_operator_task::Packing { compressed: true, recipients: None }).unwrap();
        packer.write(&body).unwrap();
        let file = encode(&header, &packer.finish().unwrap()).0;
        (header, body, file)
    }

    fn read(file: Vec<u8>) -> Result<Vec<(i64, u64)>, String> {
        let (changes, _) =
            Segment::parse(&file.into())?.open(&Identities::read(&Settings::of_directory("")))?;
        Ok(changes.iter().map(|change| (change.pair.mod_revision, change.sub)).collect())
    }

    #[test]
    fn the_longest_header_fits_into_the_head() {
        let marks = vec![(u64::MAX, i64::MAX); MARKS + 1];
        let (cluster, chain, previous) = ("x".repeat(317), "x".repeat(130), "x".repeat(64));
        assert!(encode(&Header { marks, cluster, chain, previous, ..file(&[]).0 }, &[]).0.len() < HEAD);
    }

    proptest! {
        #[test]
        fn a_file_is_read_as_written_and_refused_after_any_cut_or_flip(
            revisions in prop::collection::vec(1..5_u8, 0..20), at: prop::sample::Index, bit in 0..8_u8,
        ) {
            let (_, _, mut file) = file(&revisions);
            let written = (8..).zip(&revisions).flat_map(|(r, count)| (0..u64::from(*count)).map(move |sub| (r, sub)));
            prop_assert_eq!(read(file.clone()), Ok(written.collect()));
            let at = at.index(file.len());
            prop_assert!(read(file[..at].to_vec()).is_err());
            file[at] ^= 1_u8 << bit;
            prop_assert!(read(file).is_err());
        }

        #[test]
        fn a_changed_body_is_refused_or_has_every_revision_of_its_header(
            revisions in prop::collection::vec(1..5_u8, 1..20), at: prop::sample::Index, byte: u8,
        ) {
            let (header, mut body, _) = file(&revisions);
            *at.get_mut(&mut body) = byte;
            if let Ok((changes, _)) = changes(&header, body.into()) {
                let firsts = changes.iter().filter(|change| change.sub == 0).map(|change| change.pair.mod_revision);
                prop_assert!(firsts.eq(header.after + 1..=header.last));
            }
        }
    }
}
