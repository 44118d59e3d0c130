//! A snapshot stored as an object.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use async_trait::async_trait;
use futures::StreamExt;
use object_store::{
    Attribute, Attributes, Error, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMultipartOptions,
    WriteMultipart, path::Path,
};

use super::{
    Chunks, Location, Metadata, Sink,
    client::{Provider, with_cause},
    created_meanwhile,
};
use crate::{failure::Failure, time};

/// Bytes of a part. S3 takes 10,000 parts, so 80 GB.
const PART: usize = 8 << 20;
/// Parts in flight. These and the part that is being filled are all the memory that an upload needs.
const PARTS: usize = 2;

pub(super) struct Bucket {
    /// The spellings of bucket and key, in the order in which they are tried. Never empty.
    objects: Vec<Object>,
    /// The index of the spelling that the store has accepted. Until then, the last.
    chosen: AtomicUsize,
    provider: Provider,
}

#[derive(Clone)]
pub(super) struct Object {
    pub(super) uri: String,
    pub(super) file: Path,
    pub(super) store: Arc<dyn ObjectStore>,
    /// Like `store`, but its multipart uploads never overwrite. Without one, a last HEAD request has to do.
    pub(super) uploads: Option<Arc<dyn ObjectStore>>,
}

impl Bucket {
    pub(super) fn new(objects: Vec<Object>, provider: Provider) -> Self {
        Self { chosen: objects.len().saturating_sub(1).into(), objects, provider }
    }

    fn uid_key(&self) -> Attribute {
        Attribute::Metadata(self.provider.service.uid.into())
    }

    fn object(&self) -> &Object {
        &self.objects[self.chosen.load(Ordering::Relaxed)]
    }

    /// Chooses the first spelling that the store knows, and returns its answer to `request`.
    async fn first<'a, T, F>(&'a self, request: impl Fn(&'a Object) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut n = 0;
        loop {
            self.chosen.store(n, Ordering::Relaxed);
            n += 1;
            match request(self.object()).await {
                Err(Error::NotFound { .. }) if n < self.objects.len() => {}
                answer => return answer,
            }
        }
    }

    fn failure(&self, what: &str, error: &Error) -> Failure {
        self.provider.failure(what, &self.uri(), error)
    }
}

#[async_trait]
impl Location for Bucket {
    fn uri(&self) -> String {
        self.object().uri.clone()
    }

    async fn find(&self) -> Result<Option<Metadata>, Failure> {
        let head = GetOptions::default().with_head(true);
        match self.first(|object| object.store.get_opts(&object.file, head.clone())).await {
            Ok(found) => {
                let uid = found.attributes.get(&self.uid_key());
                Ok(Some(Metadata {
                    size: found.meta.size,
                    modified: time::from_date(found.meta.last_modified),
                    uid: uid.map(|uid| uid.to_string()),
                    checksum: None,
                }))
            }
            Err(Error::NotFound { .. }) => Ok(None),
            // The answer to a HEAD request has no body, and so no code.
            Err(error @ Error::PermissionDenied { .. }) => {
                let first_byte = GetOptions { range: Some(GetRange::Bounded(0..1)), ..Default::default() };
                let with_code = self.object().store.get_opts(&self.object().file, first_byte).await.err();
                let with_code = with_code.filter(|error| matches!(error, Error::PermissionDenied { .. }));
                Err(self.failure("check", &with_code.unwrap_or(error)))
            }
            Err(error) => Err(self.failure("check", &error)),
        }
    }

    async fn read(&self, from: u64) -> Result<Chunks, Failure> {
        let options =
            GetOptions { range: (from > 0).then_some(GetRange::Offset(from)), ..Default::default() };
        let found = self.object().store.get_opts(&self.object().file, options).await;
        let uri = self.uri();
        let broken = move |error: Error| {
            Failure::Transient(format!("cannot read {uri} to its end: {}", with_cause(&error)))
        };
        let chunks = found.map_err(|error| self.failure("read", &error))?.into_stream();
        Ok(chunks.map(move |chunk| chunk.map_err(&broken)).boxed())
    }

    async fn write(&self, uid: &str, _: u64) -> Result<Box<dyn Sink>, Failure> {
        let mut attributes = Attributes::new();
        attributes.insert(self.uid_key(), uid.to_owned().into());
        let options = PutMultipartOptions { attributes, ..Default::default() };
        let upload = self.first(|object| {
            object.uploads.as_ref().unwrap_or(&object.store).put_multipart_opts(&object.file, options.clone())
        });
        let upload = upload.await.map_err(|error| self.failure("write", &error))?;
        let upload = WriteMultipart::new_with_chunk_size(upload, PART);
        Ok(Box::new(Upload { upload, filled: 0, object: self.object().clone() }))
    }

    async fn delete(&self, _: &str) -> Result<(), Failure> {
        // A lifecycle rule may have deleted it, while the credentials may not.
        if self.find().await?.is_none() {
            return Ok(());
        }
        match self.object().store.delete(&self.object().file).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure("delete", &error)),
        }
    }
}

struct Upload {
    upload: WriteMultipart,
    /// Bytes in the part that is being filled.
    filled: usize,
    object: Object,
}

#[async_trait]
impl Sink for Upload {
    async fn write(&mut self, chunk: Vec<u8>) -> Result<(), Failure> {
        self.filled += chunk.len();
        // Only a full part waits, so that the next one is ready when the store has taken one.
        if self.filled >= PART {
            self.filled %= PART;
            self.upload.wait_for_capacity(PARTS).await.map_err(|error| {
                Failure::Transient(format!("cannot write {}: {}", self.object.uri, with_cause(&error)))
            })?;
        }
        self.upload.put(chunk.into());
        Ok(())
    }

    async fn finish(self: Box<Self>, _: &str) -> Result<(), Failure> {
        let Self { upload, object: Object { uri, file, store, uploads }, .. } = *self;
        if uploads.is_none() && store.head(&file).await.is_ok() {
            let _ = upload.abort().await;
            return Err(created_meanwhile(uri));
        }
        let done = upload.finish().await;
        done.map(drop)
            .map_err(|error| Failure::Transient(format!("cannot finish {uri}: {}", with_cause(&error))))
    }

    async fn abort(self: Box<Self>) {
        // Parts that stay are removed by the bucket's own rule for unfinished uploads.
        let _ = self.upload.abort().await;
    }
}
