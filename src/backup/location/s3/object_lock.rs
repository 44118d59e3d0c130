//! Uploads to buckets with Object Lock, which take none without a checksum header.
//!
//! Some stores refuse the newer checksum headers. All take Content-MD5, but it costs a pass over the data. So uploads get it
//! once one has failed without it.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::{
    aws::{AwsAuthorizer, AwsCredentialProvider},
    client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService},
};
use ring::digest::{Context, SHA256};

#[derive(Debug)]
pub(super) struct ContentMd5 {
    pub(super) client: HttpClient,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: String,
    pub(super) is_needed: AtomicBool,
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

#[async_trait]
impl HttpService for ContentMd5 {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() != Method::PUT {
            return self.client.execute(request).await;
        }
        if !self.is_needed.load(Ordering::Relaxed) {
            let answer = self.client.execute(request.clone()).await;
            let is_refused = answer.as_ref().is_ok_and(|answer| answer.status() == StatusCode::BAD_REQUEST);
            // A store that refuses a large part early may reset the connection. object_store repeats that request.
            self.is_needed.fetch_or(is_refused || answer.is_err(), Ordering::Relaxed);
            if !is_refused {
                return answer;
            }
        }
        let is_unsigned =
            request.headers().get("x-amz-content-sha256").is_some_and(|it| it == "UNSIGNED-PAYLOAD");
        // Frame by frame, because a copy of each part would double the memory of an upload.
        let (mut body, mut md5) = (request.body().clone(), Md5::new());
        let mut sha256 = (!is_unsigned).then(|| Context::new(&SHA256));
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            md5.update(&data);
            sha256.iter_mut().for_each(|hash| hash.update(&data));
        }
        let md5 = HeaderValue::try_from(STANDARD.encode(md5.finalize())).map_err(failed)?;
        request.headers_mut().insert("content-md5", md5);
        // The header must be signed.
        let credential = self.credentials.get_credential().await.map_err(failed)?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(!is_unsigned)
            .try_authorize(&mut request, sha256.map(Context::finish).as_ref().map(AsRef::as_ref))
            .map_err(failed)?;
        self.client.execute(request).await
    }
}
