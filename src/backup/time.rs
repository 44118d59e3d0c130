//! The clock, and times as they are written for people.

use std::time::UNIX_EPOCH;

use chrono::{DateTime, SecondsFormat, Utc};
use etcd_operator_core::time::Time;

pub(crate) fn now() -> Time {
    Time(0) + UNIX_EPOCH.elapsed().unwrap_or_default()
}

pub(crate) fn modified(file: &std::fs::Metadata) -> Time {
    file.modified().map_or(Time(0), |time| from_date(time.into()))
}

pub(crate) fn from_date(date: DateTime<Utc>) -> Time {
    Time(u64::try_from(date.timestamp_millis()).unwrap_or_default())
}

pub(crate) fn to_date(time: Time) -> DateTime<Utc> {
    i64::try_from(time.0).ok().and_then(DateTime::from_timestamp_millis).unwrap_or_default()
}

/// From RFC 3339.
pub(crate) fn parse(text: &str) -> Option<Time> {
    Some(from_date(DateTime::parse_from_rfc3339(text).ok()?.to_utc()))
}

/// In RFC 3339, with milliseconds unless they are zero.
pub fn show(time: Time) -> String {
    to_date(time).to_rfc3339_opts(SecondsFormat::AutoSi, true)
}
