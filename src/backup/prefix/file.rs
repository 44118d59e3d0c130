//! The file format of a prefix snapshot, which docs/backup-formats.md describes.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use etcd_operator_etcd::{Entry, LARGEST_ENTRY};
use etcd_operator_task::Artifact;
use futures::StreamExt;
use sha2::{Digest, Sha256};

use crate::{
    failure::Failure,
    integrity::{IntegrityError, Kind, PREFIX_MAGIC, recognise},
    location::{Chunks, Location},
    settings::Settings,
    unpack,
};

/// The header before the entries.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) revision: i64,
    pub(super) count: u64,
    pub(super) prefix: Vec<u8>,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = PREFIX_MAGIC.to_vec();
        out.put_i64(self.revision);
        out.put_u64(self.count);
        put_string(&mut out, &self.prefix);
        out
    }
}

fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    out.put_u64(string.len() as u64);
    out.put_slice(string);
}

pub(super) fn encode(entries: &[Entry]) -> Vec<u8> {
    let mut out = Vec::<u8>::with_capacity(entries.iter().map(|e| 32 + e.key.len() + e.value.len()).sum());
    for entry in entries {
        out.put_i64(entry.lease);
        out.put_i64(entry.ttl);
        put_string(&mut out, &entry.key);
        put_string(&mut out, &entry.value);
    }
    out
}

/// Size and hash of the bytes so far.
#[derive(Default)]
pub(super) struct Sum {
    hash: Sha256,
    size: u64,
}

impl Sum {
    pub(super) fn add(&mut self, chunk: Vec<u8>) -> Vec<u8> {
        self.hash.update(&chunk);
        self.size += chunk.len() as u64;
        chunk
    }

    pub(super) fn hash(&self) -> Vec<u8> {
        self.hash.clone().finalize().to_vec()
    }

    pub(super) fn artifact(&self, uri: &str, head: &Head) -> Artifact {
        Artifact {
            uri: uri.to_owned(),
            size_bytes: self.size,
            checksum: format!("sha256:{:x}", self.hash.clone().finalize()),
            revision: Some(head.revision),
            keys: Some(head.count),
            ..Default::default()
        }
    }
}

/// Reads the unpacked file at `uri` to its end, and returns what it is.
pub(crate) async fn check(uri: String, chunks: Chunks) -> Result<Artifact, Failure> {
    Reader::begin(uri, chunks).await?.finish().await
}

/// Whether the file is the snapshot of a whole cluster, by its first bytes.
pub(super) async fn is_database(location: &Arc<dyn Location>, settings: &Settings) -> Result<bool, Failure> {
    let first = unpack::open(location, settings).await?.chunks.next().await.transpose()?;
    Ok(recognise(&first.unwrap_or_default()) == Ok(Kind::Database))
}

/// A file that is being read. Nothing of it is verified before [`Reader::finish`].
pub(super) struct Reader {
    pub(super) head: Head,
    uri: String,
    chunks: Chunks,
    chunk: Bytes,
    sum: Sum,
    read: u64,
    last: Vec<u8>,
}

impl Reader {
    pub(super) async fn open(location: &Arc<dyn Location>, settings: &Settings) -> Result<Self, Failure> {
        Self::begin(location.uri(), unpack::open(location, settings).await?.chunks).await
    }

    async fn begin(uri: String, chunks: Chunks) -> Result<Self, Failure> {
        let mut reader = Self {
            head: Head::default(),
            uri,
            chunks: chunks.fuse().boxed(),
            chunk: Bytes::new(),
            sum: Sum::default(),
            read: 0,
            last: Vec::new(),
        };
        match recognise(&reader.up_to(PREFIX_MAGIC.len()).await?) {
            Ok(Kind::Prefix) => {}
            Ok(Kind::Database) | Err(IntegrityError::Foreign) => {
                return Err(reader.refusal("it is not the file of an EtcdSnapshot"));
            }
            Err(damage) => return Err(reader.refusal(&damage.to_string())),
        }
        reader.head.revision = reader.number().await? as i64;
        reader.head.count = reader.number().await?;
        reader.head.prefix = reader.string().await?;
        Ok(reader)
    }

    /// The next entry, with `prefix` in place of the one that it was saved from. None after the last.
    pub(super) async fn entry(&mut self, prefix: &str) -> Result<Option<Entry>, Failure> {
        if self.read == self.head.count {
            return Ok(None);
        }
        let (lease, ttl) = (self.number().await? as i64, self.number().await? as i64);
        let (saved, value) = (self.string().await?, self.string().await?);
        let Some(rest) = saved.strip_prefix(self.head.prefix.as_slice()).filter(|_| saved > self.last) else {
            return Err(self.refusal("a key is out of order or outside of its prefix, so it was damaged"));
        };
        let key = [prefix.as_bytes(), rest].concat();
        self.last = saved;
        self.read += 1;
        Ok(Some(Entry { key, value, lease, ttl, ..Entry::default() }))
    }

    /// Reads the rest and checks the hash. Returns what the file is.
    pub(super) async fn finish(&mut self) -> Result<Artifact, Failure> {
        while self.entry("").await?.is_some() {}
        let hash = self.sum.hash();
        if self.exactly(hash.len()).await? != hash || !self.up_to(1).await?.is_empty() {
            return Err(self.refusal(&IntegrityError::WrongHash.to_string()));
        }
        Ok(self.sum.artifact(&self.uri, &self.head))
    }

    fn refusal(&self, why: &str) -> Failure {
        Failure::Permanent(format!("{} cannot be restored: {why}", self.uri))
    }

    async fn up_to(&mut self, length: usize) -> Result<Vec<u8>, Failure> {
        let mut out = Vec::<u8>::with_capacity(length);
        while out.len() < length {
            if self.chunk.is_empty() {
                let Some(chunk) = self.chunks.next().await else { break };
                self.chunk = chunk?;
            }
            let some = self.chunk.len().min(length - out.len());
            out.extend_from_slice(&self.chunk.split_to(some));
        }
        Ok(self.sum.add(out))
    }

    async fn exactly(&mut self, length: usize) -> Result<Vec<u8>, Failure> {
        let out = self.up_to(length).await?;
        if out.len() < length { Err(self.refusal("it was cut short or damaged")) } else { Ok(out) }
    }

    async fn number(&mut self) -> Result<u64, Failure> {
        Ok(self.exactly(8).await?.into_iter().fold(0_u64, |number, byte| (number << 8) | u64::from(byte)))
    }

    async fn string(&mut self) -> Result<Vec<u8>, Failure> {
        let length = self.number().await?;
        if length > LARGEST_ENTRY as u64 {
            return Err(self.refusal("an entry is larger than etcd allows, so it was damaged"));
        }
        self.exactly(length as usize).await
    }
}
