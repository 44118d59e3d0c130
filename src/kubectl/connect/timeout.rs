//! The limit for one request to the API server, which `--request-timeout` sets for a whole command.

use std::time::Duration;

use super::flags::REQUEST_TIMEOUT;
use crate::failure::Failure;

tokio::task_local! {
    /// Zero means no limit.
    static LIMIT: Duration;
}

/// Runs a command whose requests have this limit.
pub(crate) async fn with_request_timeout<T>(limit: Option<Duration>, command: impl Future<Output = T>) -> T {
    LIMIT.scope(limit.unwrap_or(REQUEST_TIMEOUT), command).await
}

/// Awaits one request with a timeout. `doing` describes the request in the error.
pub(crate) async fn request<T>(
    doing: impl Into<String>,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, Failure> {
    let (doing, limit) = (doing.into(), LIMIT.try_with(|limit| *limit).unwrap_or(REQUEST_TIMEOUT));
    match tokio::time::timeout(if limit.is_zero() { Duration::MAX } else { limit }, call).await {
        Ok(result) => result.map_err(|e| Failure::api(doing, &e)),
        Err(_) => {
            let why = format!("the API server did not respond within {limit:?}");
            Err(Failure::Api { doing, why, status: None })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::flags::request_timeout as parse;

    #[tokio::test(start_paused = true)]
    async fn a_request_of_a_minute_ends_as_the_flag_says() {
        for (flag, ends) in
            [("", false), ("59", false), ("500ms", false), ("61", true), ("1m30s", true), ("0", true)]
        {
            let slow = async {
                tokio::time::sleep(Duration::from_secs(60)).await;
                Ok(())
            };
            let ended = with_request_timeout(Some(parse(flag).unwrap()), request("reading", slow)).await;
            assert_eq!(ended.is_ok(), ends, "{flag}");
        }
        assert!(parse("soon").is_err() && parse("1.5").is_err());
    }
}
