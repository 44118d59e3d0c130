//! Adapts the answers of any store before object_store sees them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use http::{StatusCode, header::RETRY_AFTER};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

/// The least and the most seconds before a throttled request is repeated. object_store alone gives up within about three.
const THROTTLED: (u64, u64) = (3, 20);

/// The status of the last response to a client, or as a request extension to one request. object_store's errors keep most statuses
/// in a private type.
#[derive(Clone, Debug, Default)]
pub(super) struct LastStatus(Arc<Mutex<Option<StatusCode>>>);

impl LastStatus {
    pub(super) fn get(&self) -> Option<StatusCode> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct Answers(pub(super) HttpClient, pub(super) LastStatus);

#[async_trait]
impl HttpService for Answers {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let lists = request
            .uri()
            .query()
            .unwrap_or_default()
            .split('&')
            .any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        let last_status = request.extensions().get::<LastStatus>().cloned();
        let response = self.0.execute(request).await;
        for LastStatus(last) in last_status.iter().chain([&self.1]) {
            *last.lock().unwrap_or_else(PoisonError::into_inner) =
                response.as_ref().ok().map(HttpResponse::status);
        }
        let response = response?;
        match response.status() {
            StatusCode::OK if lists => {
                let (head, body) = response.into_parts();
                let listing = with_valid_names(&String::from_utf8_lossy(&body.bytes().await?));
                return Ok(HttpResponse::from_parts(head, listing.into()));
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                let asked = response
                    .headers()
                    .get(RETRY_AFTER)
                    .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
                tokio::time::sleep(Duration::from_secs(
                    asked.unwrap_or_default().clamp(THROTTLED.0, THROTTLED.1),
                ))
                .await;
            }
            _ => {}
        }
        Ok(response)
    }
}

/// object_store refuses a whole listing for one key with `//`, `/./` or a control character. Such a key is not ours, but it
/// shows that the folder is not empty. So it stays, with `?` in those places.
fn with_valid_names(xml: &str) -> String {
    let element = |element: &str| match element.split_once('>') {
        Some((tag @ ("Key" | "Prefix" | "Name"), name)) => format!("{tag}>{}", valid_name(name)),
        _ => element.to_owned(),
    };
    xml.split('<').map(element).collect::<Vec<_>>().join("<")
}

fn valid_name(name: &str) -> String {
    let after_control = |reference: &str| {
        let (code, rest) = reference.split_once(';')?;
        let code = code.strip_prefix('x').map_or(code.parse(), |hex| u8::from_str_radix(hex, 16)).ok()?;
        code.is_ascii_control().then(|| format!("?{rest}"))
    };
    let mut pieces = name.split("&#");
    let mut name = pieces.next().unwrap_or_default().to_owned();
    name.extend(pieces.map(|piece| after_control(piece).unwrap_or_else(|| format!("&#{piece}"))));
    let name = name.replace(|c: char| c.is_ascii_control(), "?");
    let parts = name.split_inclusive('/').map(|part| match part {
        "/" | "./" | "../" => "?/",
        "." | ".." => "?",
        valid => valid,
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_object_store_would_refuse_are_changed() {
        for (name, valid) in [
            ("a//", "a/?/"),
            ("a/../b", "a/?/b"),
            ("Icon&#xD;", "Icon?"),
            ("a&#9;\n", "a??"),
            ("it&#39;s/a.db", "it&#39;s/a.db"),
        ] {
            let xml = |name| format!("<Token>a//b</Token>\n<Key>{name}</Key>");
            assert_eq!(with_valid_names(&xml(name)), xml(valid));
        }
    }
}
