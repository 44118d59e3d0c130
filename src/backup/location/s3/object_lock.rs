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

/// None unless the header is a SHA-256 in hex.
fn decode_sha256(header: &HeaderValue) -> Option<Vec<u8>> {
    let hex = header.to_str().ok().filter(|hex| hex.len() == 64)?;
    (0..64).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).ok()).collect()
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
        // The first signature has hashed the payload, unless the payload is unsigned.
        let sha256 = request.headers().get("x-amz-content-sha256").and_then(decode_sha256);
        // Frame by frame, because a copy of each part would double the memory of an upload.
        let (mut body, mut md5) = (request.body().clone(), Md5::new());
        while let Some(frame) = body.frame().await {
            md5.update(frame?.into_data().unwrap_or_default());
        }
        let md5 = HeaderValue::try_from(STANDARD.encode(md5.finalize())).map_err(failed)?;
        request.headers_mut().insert("content-md5", md5);
        // The header must be signed.
        let credential = self.credentials.get_credential().await.map_err(failed)?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(sha256.is_some())
            .try_authorize(&mut request, sha256.as_deref())
            .map_err(failed)?;
        self.client.execute(request).await
    }
}
