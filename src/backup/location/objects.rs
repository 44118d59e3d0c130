//! A folder in an object store: the objects whose keys begin alike.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use async_trait::async_trait;
use bytes::Bytes;
use etcd_operator_core::time::Time;
use futures::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions, path::Path};

use super::{
    Folder, Listed, Location, PAGE,
    answers::LastStatus,
    bucket::{Bucket, Object},
    client::{Provider, RETIRED_KEY},
    number, numbered,
};
use crate::{failure::Failure, time};

/// An empty object that is created twice, to see whether the store honours `If-None-Match`.
const PROBE: &str = "catalog/if-none-match";

/// How stores that do not support `If-None-Match` refuse it.
const REFUSALS: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN, StatusCode::NOT_IMPLEMENTED];

pub(super) struct Objects {
    /// Has the bucket as its root.
    store: Arc<dyn ObjectStore>,
    /// Of the bucket, without a slash at the end.
    uri: String,
    prefix: Path,
    provider: Provider,
    /// Whether the store has refused a conditional write, and taken the same write without its condition.
    unconditional: AtomicBool,
}

impl Objects {
    /// The whole bucket.
    pub(super) fn new(store: Arc<dyn ObjectStore>, uri: String, provider: Provider) -> Self {
        Self { store, uri, prefix: Path::ROOT, provider, unconditional: AtomicBool::new(false) }
    }

    /// The subfolder `key`.
    pub(super) fn below(self, key: &str) -> Result<Self, Failure> {
        Ok(Self { prefix: self.path(key)?, ..self })
    }

    /// Takes the key literally, except for extra slashes, `./` and the bucket's own URI.
    fn path(&self, key: &str) -> Result<Path, Failure> {
        let below = key.strip_prefix(&format!("{}/", self.uri)).unwrap_or(key);
        let parts = self.prefix.as_ref().split('/').chain(below.split('/'));
        let parts: Vec<&str> = parts.filter(|part| !matches!(*part, "" | ".")).collect();
        Path::parse(parts.join("/")).map_err(|_| {
            Failure::Permanent(format!(
                "the key {key:?} must not have control characters, or \"..\" between slashes"
            ))
        })
    }

    fn failure(&self, what: &str, path: &Path, error: &Error) -> Failure {
        self.provider.failure(what, &format!("{}/{path}", self.uri), error)
    }

    async fn put_if_absent(&self, path: &Path, content: Bytes) -> Result<Conditional, Failure> {
        let (mut options, status) = (PutOptions::from(PutMode::Create), LastStatus::default());
        options.extensions.insert(status.clone());
        match self.store.put_opts(path, content.into(), options).await {
            Ok(_) => Ok(Conditional::Created),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(Conditional::Exists),
            Err(_) if status.get().is_some_and(|status| REFUSALS.contains(&status)) => {
                Ok(Conditional::Refused)
            }
            Err(error) => Err(self.failure("write", path, &error)),
        }
    }
}

/// The outcome of a write with `If-None-Match`.
enum Conditional {
    Created,
    Exists,
    /// The store may not support the header.
    Refused,
}

/// None for the object with which consoles mark the folder itself.
fn file_in(folder: &Path, object: &ObjectMeta) -> Option<Listed> {
    let path = object.location.as_ref().strip_prefix(folder.as_ref())?.trim_start_matches('/').to_owned();
    (!path.is_empty()).then(|| Listed {
        path,
        size: object.size,
        modified: time::from_date(object.last_modified),
    })
}

#[async_trait]
impl Folder for Objects {
    fn uri(&self) -> String {
        format!("{}/", format!("{}/{}", self.uri, self.prefix).trim_end_matches('/'))
    }

    fn file(&self, path: &str) -> Result<Arc<dyn Location>, Failure> {
        let file = self.path(path)?;
        let object =
            Object { uri: format!("{}/{file}", self.uri), file, store: self.store.clone(), uploads: None };
        Ok(Arc::new(Bucket::new(vec![object], self.provider.clone())))
    }

    async fn list(&self, below: &str) -> Result<Vec<Listed>, Failure> {
        let prefix = self.path(below)?;
        let listed = self.store.list_with_delimiter(Some(&prefix)).await;
        let listed = listed.map_err(|error| self.failure("list", &prefix, &error))?;
        let is_empty = listed.objects.is_empty() && listed.common_prefixes.is_empty();
        // Credentials for one folder do not cover its name, so a failure means nothing.
        if is_empty
            && below.is_empty()
            && prefix != Path::ROOT
            && self.store.head(&prefix).await.is_ok_and(|object| object.size > 0)
        {
            return Err(Failure::Permanent(format!("{}/{prefix} is a file, not a folder", self.uri)));
        }
        let folder = |name: &str| Listed { path: format!("{name}/"), size: 0, modified: Time(0) };
        let folders = listed.common_prefixes.iter().filter_map(Path::filename).map(folder);
        Ok(listed.objects.iter().filter_map(|object| file_in(&prefix, object)).chain(folders).collect())
    }

    async fn page(&self, below: &str, from: u64) -> Result<Vec<(u64, Time)>, Failure> {
        let prefix = self.path(below)?;
        let mut objects = match from.checked_sub(1) {
            Some(before) => self
                .store
                .list_with_offset(Some(&prefix), &self.path(&format!("{below}/{}", numbered(before)))?),
            None => self.store.list(Some(&prefix)),
        };
        let mut page = Vec::new();
        while page.len() < PAGE
            && let Some(object) =
                objects.try_next().await.map_err(|error| self.failure("list", &prefix, &error))?
        {
            let found = file_in(&prefix, &object).and_then(|file| Some((number(&file.path)?, file.modified)));
            // Some stores ignore the offset.
            page.extend(found.filter(|(number, _)| *number >= from));
        }
        Ok(page)
    }

    async fn get(&self, path: &str, enough: usize) -> Result<Option<Bytes>, Failure> {
        let path = self.path(path)?;
        let failed = |error| self.failure("read", &path, &error);
        let mut chunks = match self.store.get(&path).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            // For an archived object, S3 answers 403 and Azure 409. A retired KMS key also affects only some objects.
            Err(error)
                if matches!(error, Error::PermissionDenied { .. } | Error::AlreadyExists { .. })
                    || RETIRED_KEY.iter().any(|code| error.to_string().contains(code)) =>
            {
                // Revoked or expired credentials get 403 too, but then for every request.
                self.list("catalog/markers-v1").await?;
                return Err(Failure::Permanent(failed(error).to_string()));
            }
            found => found.map_err(failed)?.into_stream(),
        };
        let mut content = Vec::new();
        while content.len() < enough
            && let Some(chunk) = chunks.next().await
        {
            content.extend_from_slice(&chunk.map_err(failed)?);
        }
        Ok(Some(content.into()))
    }

    async fn denies(&self, path: &str) -> bool {
        let Ok(path) = self.path(path) else { return false };
        matches!(self.store.head(&path).await, Err(Error::PermissionDenied { .. }))
    }

    async fn put(&self, path: &str, content: Bytes) -> Result<(), Failure> {
        let path = self.path(path)?;
        self.store
            .put(&path, content.into())
            .await
            .map(drop)
            .map_err(|error| self.failure("write", &path, &error))
    }

    async fn create(&self, name: &str, content: Bytes) -> Result<bool, Failure> {
        let path = self.path(name)?;
        if !self.unconditional.load(Ordering::Relaxed) {
            match self.put_if_absent(&path, content.clone()).await? {
                Conditional::Created => return Ok(true),
                Conditional::Exists => return Ok(false),
                Conditional::Refused => {}
            }
        }
        // Without the condition, a last look has to do.
        if self.get(name, 0).await?.is_some() {
            return Ok(false);
        }
        self.put(name, content).await?;
        self.unconditional.store(true, Ordering::Relaxed);
        Ok(true)
    }

    async fn creates_atomically(&self) -> Result<bool, Failure> {
        let path = self.path(PROBE)?;
        for _ in 0..2 {
            match self.put_if_absent(&path, Bytes::new()).await? {
                Conditional::Created => {}
                Conditional::Exists => return Ok(true),
                // The refusal is about the condition only if a plain write works.
                Conditional::Refused => return self.create(PROBE, Bytes::new()).await.map(|_| false),
            }
        }
        Ok(false)
    }

    async fn remove(&self, path: &str) -> Result<(), Failure> {
        let path = self.path(path)?;
        match self.store.delete(&path).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure("delete", &path, &error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{Method, header};
    use object_store::{
        RetryConfig,
        aws::AmazonS3Builder,
        client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService},
    };

    use super::*;
    use crate::{
        environment::Environment,
        location::{
            answers::Answers,
            client::{self, Connector, Service},
        },
    };

    /// An empty store that answers each conditional write with this status.
    #[derive(Debug)]
    struct Refusing(u16);

    #[async_trait]
    impl HttpService for Refusing {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            let status = match request.method() {
                _ if request.headers().contains_key(header::IF_NONE_MATCH) => self.0,
                &Method::PUT => 200,
                _ => 404,
            };
            let response = http::Response::builder().status(status).header(header::ETAG, "1");
            Ok(response.body(String::new().into()).unwrap())
        }
    }

    fn folder(status: u16) -> Objects {
        const SERVICE: Service = Service { uid: "", forbidden: "", bad_request: "", hints: &[] };
        let endpoint = "https://store.invalid".parse().unwrap();
        let (_, provider) = client::build(&Environment::default(), &endpoint, &SERVICE).unwrap();
        let store = AmazonS3Builder::new()
            .with_bucket_name("b")
            .with_endpoint(endpoint)
            .with_access_key_id("id")
            .with_secret_access_key("key")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Connector(HttpClient::new(Answers(
                HttpClient::new(Refusing(status)),
                LastStatus::default(),
            ))));
        Objects::new(Arc::new(store.build().unwrap()), "s3://b".to_owned(), provider)
    }

    #[tokio::test]
    async fn only_a_refused_condition_leads_to_a_write_without_the_condition() {
        for status in [400, 403, 501] {
            assert!(folder(status).create("a", Bytes::new()).await.unwrap(), "{status}");
            assert!(!folder(status).creates_atomically().await.unwrap(), "{status}");
        }
        assert!(!folder(412).create("a", Bytes::new()).await.unwrap());
        assert!(folder(412).creates_atomically().await.unwrap());
        assert!(folder(500).create("a", Bytes::new()).await.is_err());
    }
}
