//! What is added to object_store's requests, and changed in the answers, for stores that differ from AWS.

use async_trait::async_trait;
use http::{HeaderValue, Method, StatusCode, header::IF_NONE_MATCH};
use object_store::{
    Error, ObjectStoreExt,
    aws::AmazonS3,
    client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService},
    path::Path,
};

/// Whether the store would give the same answer again.
fn is_refusal(status: StatusCode) -> bool {
    let passing = [StatusCode::REQUEST_TIMEOUT, StatusCode::CONFLICT, StatusCode::TOO_MANY_REQUESTS];
    status == StatusCode::NOT_IMPLEMENTED || status.is_client_error() && !passing.contains(&status)
}

/// For a spelling of bucket and key that is not the last to be tried. A store that refuses the spelling has no such object.
#[derive(Debug)]
pub(super) struct Tentative(pub(super) HttpClient);

#[async_trait]
impl HttpService for Tentative {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_head = request.method() == Method::HEAD;
        let begins_upload = request.uri().query().is_some_and(|query| query.starts_with("uploads"));
        let mut response = self.0.execute(request).await?;
        // A write that is forbidden must not go to another bucket.
        if is_head && is_refusal(response.status())
            || begins_upload && response.status() == StatusCode::BAD_REQUEST
        {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Ok(response)
    }
}

/// object_store's multipart uploads overwrite an existing object. With `If-None-Match` the final request is refused instead,
/// even if the object appeared after the first check. Stores that do not support the header refuse it in various ways. Then
/// a last HEAD request has to do.
#[derive(Debug)]
pub(super) struct CreateOnly {
    pub(super) client: HttpClient,
    pub(super) store: AmazonS3,
    pub(super) file: Path,
}

#[async_trait]
impl HttpService for CreateOnly {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        if request.method() != Method::POST || !query.contains("uploadId=") {
            return self.client.execute(request).await;
        }
        let mut conditional = request.clone();
        conditional.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        let mut response = self.client.execute(conditional).await?;
        if is_refusal(response.status()) {
            match self.store.head(&self.file).await {
                Err(Error::NotFound { .. }) => return self.client.execute(request).await,
                Ok(_) => *response.status_mut() = StatusCode::PRECONDITION_FAILED,
                Err(_) => {}
            }
        }
        Ok(response)
    }
}
