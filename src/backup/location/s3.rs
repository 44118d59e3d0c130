//! Opens an S3-compatible store.

mod address;
mod credentials;
mod object_lock;
mod requests;

use std::{fmt::Display, sync::Arc};

use object_store::{
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    client::HttpClient,
    path::Path,
};

use self::{
    address::{Address, Target},
    object_lock::ContentMd5,
    requests::{CreateOnly, Tentative},
};
use super::{
    Folder as _,
    bucket::{Bucket, Object},
    client::{self, Connector, Provider, Service, Trust},
    objects::Objects,
};
use crate::{failure::Failure, settings::Settings};

const SERVICE: Service = Service {
    // The Go operator uses the same key.
    uid: "etcd-snapshot-uid",
    forbidden: ". Check the credentials and s3.region. The credentials need s3:ListBucket, s3:GetObject, s3:PutObject \
                and s3:AbortMultipartUpload, and s3:DeleteObject if a schedule deletes old snapshots",
    bad_request: OTHER_REGION,
    hints: &[
        ("InvalidContentType", ". If the store has no TLS, begin s3.endpoint with http://"),
        ("lookup address", NO_HOST),
        ("not valid for name", NO_HOST),
        ("redirect", OTHER_REGION),
    ],
};
const OTHER_REGION: &str = ". Check s3.region. On AWS, s3.endpoint must name the bucket's region too: https://s3.REGION.amazonaws.com";
const NO_HOST: &str =
    ". Check s3.endpoint. If the store has no host name for each bucket, set forcePathStyle: true";

struct Store {
    target: Target,
    builder: AmazonS3Builder,
    client: HttpClient,
    provider: Provider,
}

impl Store {
    fn open(settings: &Settings) -> Result<Self, Failure> {
        let bucket = settings.required("S3_BUCKET")?;
        let force_path_style = settings.is_true("S3_FORCE_PATH_STYLE");
        let target = Target::parse(&settings.required("S3_ENDPOINT")?, &bucket, force_path_style)?;
        let region = target.region(settings.trimmed("S3_REGION").as_deref());
        let builder = credentials::builder(settings, &region)?
            .with_retry(client::retries())
            .with_bucket_name(bucket)
            // Not every store supports bulk deletes.
            .with_disable_bulk_delete(true)
            // With this, object_store takes the endpoint as it is. In a `Path` it would refuse or drop empty segments.
            .with_virtual_hosted_style_request(true);
        let (client, provider) =
            client::build_trusting(settings, &target.endpoint, &SERVICE, &read_trust(settings)?)?;
        // With a proxy and a CA of their own, the author of a spec could otherwise read the token that is sent to STS.
        // And a status from STS must not be taken for the store's.
        let (for_credentials, _) = client::build(settings, &target.endpoint, &SERVICE)?;
        let store = builder.clone().with_http_connector(Connector(for_credentials)).build();
        let credentials =
            store.map_err(|error| unusable(target.endpoint.as_str(), &error))?.credentials().clone();
        let builder = builder.with_credentials(credentials.clone());
        let client = HttpClient::new(ContentMd5 { client, credentials, region, is_needed: false.into() });
        Ok(Self { target, builder, client, provider })
    }

    /// A builder whose root is `url`, for keys up to the length of `key`.
    fn at(&self, url: &str, key: &str, uri: &str) -> Result<AmazonS3Builder, Failure> {
        // object_store panics on a URL that one of these parsers refuses. A byte of the name may become three.
        let longest = format!("{url}/{}", "x".repeat(3 * key.len() + 4096));
        longest.parse::<http::Uri>().map_err(|error| unusable(uri, &error))?;
        longest.parse::<url::Url>().map_err(|error| unusable(uri, &error))?;
        Ok(self.builder.clone().with_config(AmazonS3ConfigKey::S3Endpoint, url))
    }

    fn object(&self, Address { uri, folder, file }: Address, client: HttpClient) -> Result<Object, Failure> {
        let builder = self.at(&folder, &file, &uri)?;
        let file = Path::parse(file).map_err(|error| unusable(&uri, &error))?;
        let store = builder.clone().with_http_connector(Connector(client.clone())).build();
        let store = store.map_err(|error| unusable(&uri, &error))?;
        let client = HttpClient::new(CreateOnly { client, store: store.clone(), file: file.clone() });
        // TLS protects the parts, so the signature need not hash them.
        let has_tls = self.target.endpoint.scheme() == "https";
        let uploads = builder.with_http_connector(Connector(client)).with_unsigned_payload(has_tls);
        let uploads = uploads.build().map_err(|error| unusable(&uri, &error))?;
        Ok(Object { uri, file, store: Arc::new(store), uploads: Some(Arc::new(uploads)) })
    }

    fn bucket(&self, addresses: Vec<Address>) -> Result<Bucket, Failure> {
        let last = addresses.len().saturating_sub(1);
        let objects = addresses.into_iter().enumerate().map(|(n, address)| {
            let client = self.client.clone();
            self.object(address, if n < last { HttpClient::new(Tentative(client)) } else { client })
        });
        Ok(Bucket::new(objects.collect::<Result<_, _>>()?, self.provider.clone()))
    }
}

/// `s3.insecureSkipTLSVerify`, or the CAs of `s3.caSecretRef`: their text, or else their file.
fn read_trust(settings: &Settings) -> Result<Trust, Failure> {
    if settings.is_true("S3_INSECURE_SKIP_TLS_VERIFY") {
        return Ok(Trust::AnyCertificate);
    }
    // The kubelet updates the file when the Secret is corrected.
    let bad = |why: &str| Failure::Transient(format!("the Secret key that s3.caSecretRef names {why}"));
    let bundle = match (settings.optional("S3_CA_BUNDLE"), settings.optional("S3_CA_FILE")) {
        (Some(text), _) => text.into_bytes(),
        (None, Some(file)) => std::fs::read(file).map_err(|_| bad("does not exist"))?,
        (None, None) => return Ok(Trust::Cas(String::new())),
    };
    let text = String::from_utf8_lossy(&bundle).into_owned();
    if !text.contains("-----BEGIN CERTIFICATE-----") {
        return Err(bad("has no certificate in PEM. Save it as ASCII"));
    }
    Ok(Trust::Cas(text))
}

fn unusable(uri: &str, error: &dyn Display) -> Failure {
    Failure::Permanent(format!("{uri:?} is not usable: {error}"))
}

pub(super) fn destination(settings: &Settings, file: &str) -> Result<Bucket, Failure> {
    let store = Store::open(settings)?;
    store.bucket(store.target.destination(&settings.optional("S3_KEY").unwrap_or_default(), file)?)
}

pub(super) fn source(settings: &Settings) -> Result<Bucket, Failure> {
    let store = Store::open(settings)?;
    store.bucket(store.target.source(&settings.required("S3_KEY")?)?)
}

/// The folder in the first spelling of the bucket that the store knows.
pub(super) async fn folder(settings: &Settings) -> Result<Objects, Failure> {
    let store = Store::open(settings)?;
    let prefix = store.target.prefix(&settings.optional("S3_KEY").unwrap_or_default())?;
    let open = |(uri, url): (String, String)| {
        let client = Connector(store.client.clone());
        let root = store.at(&url, &prefix, &uri)?.with_http_connector(client).build();
        let root = Arc::new(root.map_err(|error| unusable(&uri, &error))?);
        Objects::new(root, uri, store.provider.clone()).below(&prefix)
    };
    let (typed, lower_case) = store.target.roots();
    let typed = open(typed)?;
    let Some(lower_case) = lower_case else { return Ok(typed) };
    match typed.list("").await {
        Err(failure)
            if ["NoSuchBucket", "InvalidBucketName"]
                .iter()
                .any(|code| failure.to_string().contains(code)) =>
        {
            open(lower_case)
        }
        listed => listed.map(|_| typed),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use object_store::{
        ObjectStoreExt as _,
        client::{HttpError, HttpRequest, HttpResponse, HttpService},
    };

    use super::*;

    /// Accepts each request, and records whether the signature of each part covers its data.
    #[derive(Debug, Default, Clone)]
    struct Signatures(Arc<Mutex<Vec<bool>>>);

    #[async_trait::async_trait]
    impl HttpService for Signatures {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            if request.method() == http::Method::PUT {
                self.0.lock().unwrap().push(request.headers()["x-amz-content-sha256"] != "UNSIGNED-PAYLOAD");
            }
            let body = "<Result><UploadId>1</UploadId></Result>".to_owned();
            Ok(http::Response::builder().header("etag", "1").body(body.into()).unwrap())
        }
    }

    #[tokio::test]
    async fn the_parts_of_a_snapshot_are_hashed_for_the_signature_only_without_tls() {
        for (endpoint, is_hashed) in [("http://store.example", true), ("https://store.example", false)] {
            let mut settings = Settings::default();
            for name in ["S3_BUCKET", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
                settings.set(name, "any");
            }
            settings.set("S3_ENDPOINT", endpoint);
            let (store, signatures) = (Store::open(&settings).unwrap(), Signatures::default());
            let address = store.target.destination("", "a.db").unwrap().remove(0);
            let object = store.object(address, HttpClient::new(signatures.clone())).unwrap();
            let mut upload = object.uploads.unwrap().put_multipart(&object.file).await.unwrap();
            upload.put_part("data".into()).await.unwrap();
            assert_eq!(*signatures.0.lock().unwrap(), [is_hashed], "{endpoint}");
        }
    }
}
