//! Converts between core's `Time` and the time types of Kubernetes.

use etcd_operator_core::time::Time;
use k8s_openapi::{apimachinery::pkg::apis::meta::v1, jiff::Timestamp};

/// Converts an API timestamp to core's time.
pub fn from_api(time: &v1::Time) -> Time {
    Time(u64::try_from(time.0.as_millisecond()).unwrap_or_default())
}

pub fn to_api(time: Time) -> v1::Time {
    let millis = i64::try_from(time.0).unwrap_or(i64::MAX);
    // Whole seconds, as the API server stores them: a finer value would differ after each read.
    v1::Time(Timestamp::from_second(millis / 1000).unwrap_or(Timestamp::MAX))
}

/// Converts core's time to a timestamp.
pub fn to_timestamp(time: Time) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()
}

/// Converts a timestamp to core's time. Times before 1970 become 1970.
pub fn from_timestamp(timestamp: Timestamp) -> Time {
    Time(u64::try_from(timestamp.as_millisecond()).unwrap_or_default())
}
