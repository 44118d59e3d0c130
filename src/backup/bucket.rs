//! An object in an S3-compatible store. Does I/O.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use http::{HeaderValue, Method, header::IF_NONE_MATCH};
use object_store::{
    Attribute, Attributes, Certificate, ClientOptions, Error, GetOptions, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, RetryConfig, WriteMultipart,
    aws::{AmazonS3, AmazonS3Builder},
    client::{
        HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
    },
    path::Path,
};

use crate::{
    Failure,
    place::{Found, Place, Sink},
    settings::{needed, optional},
};

/// Metadata of an object that holds the UID of its EtcdSnapshot. The Go operator's name for it.
const UID: &str = "etcd-snapshot-uid";
/// Bytes of a part. S3 takes 10,000 parts, so 80 GB.
const PART: usize = 8 << 20;
/// Parts in flight. With the one that is being filled they are all the memory that an upload takes.
const PARTS: usize = 2;
/// The longest silence of the store, which includes the time to send a part.
const SILENCE: Duration = Duration::from_secs(120);

pub(crate) struct Bucket {
    store: AmazonS3,
    name: String,
    key: Path,
}

/// Fails unless the Pod has credentials of its own. object_store would otherwise take the role of the node.
fn has_identity() -> Result<(), Failure> {
    let kinds = [
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
        ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"],
        ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    ];
    if kinds.iter().any(|names| names.iter().all(|name| std::env::var_os(name).is_some())) {
        return Ok(());
    }
    Err(Failure::Final(
        "the Pod has no credentials for S3. Name a Secret in credentialsSecretRef, or give the ServiceAccount \
         etcd-operator-backup a role. Only a new Pod gets that role"
            .to_owned(),
    ))
}

/// The region. With web identity, object_store sends the Pod's token to `https://sts.<region>.amazonaws.com`, so the author of
/// a spec must not be able to make another host of that.
fn region() -> Result<String, Failure> {
    let region = optional("S3_REGION").unwrap_or_else(|| "us-east-1".to_owned());
    // sts.s3-us-west-2.amazonaws.com would be somebody's bucket.
    let plain = !region.starts_with("s3")
        && region.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if plain || optional("AWS_ACCESS_KEY_ID").is_some() {
        return Ok(region);
    }
    Err(Failure::Final(format!(
        "s3.region {region:?} is not a region of AWS, which workload identity needs. Use a name such as eu-west-1"
    )))
}

impl Bucket {
    /// The object `key` in the bucket that the variables name.
    pub(crate) fn open(key: &str) -> Result<Self, Failure> {
        let name = needed("S3_BUCKET")?;
        has_identity()?;
        // With a slash at its end, every key would begin with another one.
        let endpoint = needed("S3_ENDPOINT")?.trim_end_matches('/').to_owned();
        let path_style = optional("S3_FORCE_PATH_STYLE").is_some_and(|value| value == "true");
        let endpoint = match endpoint.split_once("://") {
            _ if path_style => endpoint,
            Some((scheme, host)) => format!("{scheme}://{name}.{host}"),
            None => return Err(Failure::Final(format!("S3 endpoint {endpoint:?} is not a URL"))),
        };
        let bad = |what: &str, error: &dyn std::fmt::Display| Failure::Final(format!("{what}: {error}"));
        let mut options = ClientOptions::new()
            .with_allow_http(endpoint.starts_with("http://"))
            .with_timeout_disabled()
            .with_read_timeout(SILENCE)
            // The image has none.
            .with_no_system_certificates(true);
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            let root = Certificate::from_der(root).map_err(|e| bad("a public CA certificate", &e))?;
            options = options.with_root_certificate(root);
        }
        if let Some(own) = optional("S3_CA") {
            let own = Certificate::from_pem_bundle(own.as_bytes());
            for root in own.map_err(|e| bad("ca.crt of the S3 credentials Secret", &e))? {
                options = options.with_root_certificate(root);
            }
        }
        // `from_env` reads keys, session token and web identity.
        let store = AmazonS3Builder::from_env()
            .with_client_options(options)
            .with_http_connector(CreateOnly)
            // The kubelet repeats the whole run, and until then the error is not reported.
            .with_retry(RetryConfig { max_retries: 5, ..Default::default() })
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(!path_style)
            .with_bucket_name(&name)
            // Not every store has requests for many objects at once.
            .with_disable_bulk_delete(true)
            .with_region(region()?)
            .build()
            .map_err(|e| bad("the object store's settings", &e))?;
        let key = Path::parse(key).map_err(|e| bad("the object's key", &e))?;
        Ok(Self { store, name, key })
    }

    fn failure(&self, what: &str, error: &Error) -> Failure {
        let hint = match error {
            Error::PermissionDenied { .. } => {
                ". The credentials need s3:ListBucket, s3:GetObject, s3:PutObject and s3:AbortMultipartUpload, and \
                 s3:DeleteObject if a schedule deletes old snapshots"
            }
            _ => "",
        };
        Failure::Passing(format!("cannot {what} {}: {error}{hint}", self.uri()))
    }
}

#[async_trait]
impl Place for Bucket {
    fn uri(&self) -> String {
        format!("s3://{}/{}", self.name, self.key)
    }

    async fn find(&self) -> Result<Option<Found>, Failure> {
        match self.store.get_opts(&self.key, GetOptions::default().with_head(true)).await {
            Ok(found) => {
                let uid = found.attributes.get(&Attribute::Metadata(UID.into()));
                Ok(Some(Found { size: found.meta.size, uid: uid.map(|uid| uid.to_string()), checksum: None }))
            }
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failure("look at", &error)),
        }
    }

    async fn read(&self) -> Result<BoxStream<'static, Result<Bytes, Failure>>, Failure> {
        let found = self.store.get_opts(&self.key, GetOptions::default()).await;
        let uri = self.uri();
        let broken = move |error: Error| Failure::Passing(format!("cannot read {uri} to its end: {error}"));
        let pieces = found.map_err(|error| self.failure("read", &error))?.into_stream();
        Ok(pieces.map(move |piece| piece.map_err(&broken)).boxed())
    }

    async fn write(&self, uid: &str, _: u64) -> Result<Box<dyn Sink>, Failure> {
        let mut attributes = Attributes::new();
        attributes.insert(Attribute::Metadata(UID.into()), uid.to_owned().into());
        let options = PutMultipartOptions { attributes, ..Default::default() };
        let upload = self.store.put_multipart_opts(&self.key, options).await;
        let upload = upload.map_err(|error| self.failure("write", &error))?;
        let upload = WriteMultipart::new_with_chunk_size(upload, PART);
        Ok(Box::new(Upload { upload, uri: self.uri() }))
    }

    async fn delete(&self, _: &str) -> Result<(), Failure> {
        match self.store.delete(&self.key).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failure("delete", &error)),
        }
    }
}

struct Upload {
    upload: WriteMultipart,
    uri: String,
}

#[async_trait]
impl Sink for Upload {
    async fn write(&mut self, piece: Vec<u8>) -> Result<(), Failure> {
        let room = self.upload.wait_for_capacity(PARTS).await;
        room.map_err(|error| Failure::Passing(format!("cannot write {}: {error}", self.uri)))?;
        self.upload.write(&piece);
        Ok(())
    }

    async fn finish(self: Box<Self>, _: &str) -> Result<(), Failure> {
        let Self { upload, uri } = *self;
        let done = upload.finish().await;
        done.map(drop).map_err(|error| Failure::Passing(format!("cannot finish {uri}: {error}")))
    }

    async fn abort(self: Box<Self>) {
        // Parts that stay are removed by the bucket's own rule for unfinished uploads.
        let _ = self.upload.abort().await;
    }
}

/// object_store's uploads in parts replace what is there. With this header their last request is refused instead, also if
/// the object came after we looked.
#[derive(Debug)]
struct CreateOnly;

#[derive(Debug)]
struct Careful(HttpClient);

impl HttpConnector for CreateOnly {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Careful(ReqwestConnector::default().connect(options)?)))
    }
}

#[async_trait]
impl HttpService for Careful {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        if request.method() == Method::POST && query.contains("uploadId=") {
            request.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        self.0.execute(request).await
    }
}
