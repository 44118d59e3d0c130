//! Opens an S3-compatible store.

mod address;
mod credentials;
mod object_lock;
mod requests;

use std::{fmt::Display, sync::Arc};

use etcd_operator_task::{S3, Trust};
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
    client::{self, Connector, Provider, Service},
    objects::Objects,
};
use crate::{
    environment::{Environment, trimmed},
    failure::Failure,
};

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
    fn open(at: &S3, environment: &Environment) -> Result<Self, Failure> {
        let S3 { endpoint, bucket, region, force_path_style, trust, key: _ } = at;
        let target = Target::parse(endpoint, bucket, *force_path_style)?;
        let region = target.region(trimmed(region.as_deref()).as_deref());
        let builder = credentials::builder(environment, &region)?
            .with_retry(client::retries())
            .with_bucket_name(bucket)
            // Not every store supports bulk deletes.
            .with_disable_bulk_delete(true)
            // With this, object_store takes the endpoint as it is. In a `Path` it would refuse or drop empty segments.
            .with_virtual_hosted_style_request(true);
        let (client, provider) =
            client::build_trusting(environment, &target.endpoint, &SERVICE, check_trust(trust)?)?;
        // With a proxy and a CA of their own, the author of a spec could otherwise read the token that is sent to STS.
        // And a status from STS must not be taken for the store's.
        let (for_credentials, _) = client::build(environment, &target.endpoint, &SERVICE)?;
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

/// Refuses CAs of `s3.caSecretRef` that cannot be used.
fn check_trust(trust: &Trust) -> Result<&Trust, Failure> {
    let why = match trust {
        // `Settings::new` has replaced a file that can be read.
        Trust::CaFile(_) => "does not exist",
        Trust::Cas(text) if !text.contains("-----BEGIN CERTIFICATE-----") => {
            "has no certificate in PEM. Save it as ASCII"
        }
        _ => return Ok(trust),
    };
    // The kubelet updates the file when the Secret is corrected.
    Err(Failure::Transient(format!("the Secret key that s3.caSecretRef names {why}")))
}

fn unusable(uri: &str, error: &dyn Display) -> Failure {
    Failure::Permanent(format!("{uri:?} is not usable: {error}"))
}

pub(super) fn destination(at: &S3, environment: &Environment, file: &str) -> Result<Bucket, Failure> {
    let store = Store::open(at, environment)?;
    store.bucket(store.target.destination(&at.key, file)?)
}

pub(super) fn source(at: &S3, environment: &Environment) -> Result<Bucket, Failure> {
    let store = Store::open(at, environment)?;
    store.bucket(store.target.source(&at.key)?)
}

/// The folder in the first spelling of the bucket that the store knows.
pub(super) async fn folder(at: &S3, environment: &Environment) -> Result<Objects, Failure> {
    let store = Store::open(at, environment)?;
    let prefix = store.target.prefix(&at.key)?;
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
            let mut environment = Environment::default();
            for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
                environment.set(name, "any");
            }
            let (endpoint, bucket, key) = (endpoint.to_owned(), "any".to_owned(), String::new());
            let at = S3 { endpoint, bucket, key, region: None, force_path_style: false, trust: Trust::Usual };
            let (store, signatures) = (Store::open(&at, &environment).unwrap(), Signatures::default());
            let address = store.target.destination("", "a.db").unwrap().remove(0);
            let object = store.object(address, HttpClient::new(signatures.clone())).unwrap();
            let mut upload = object.uploads.unwrap().put_multipart(&object.file).await.unwrap();
            upload.put_part("data".into()).await.unwrap();
            assert_eq!(*signatures.0.lock().unwrap(), [is_hashed], "{at:?}");
        }
    }
}
