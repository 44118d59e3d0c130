//! The clock, and times as they are written for people.

use std::time::{SystemTime, UNIX_EPOCH};

use etcd_operator_core::time::Time;
use jiff::{Timestamp, civil::DateTime, tz::Offset};

pub(crate) fn now() -> Time {
    from_date(SystemTime::now())
}

pub(crate) fn modified(file: &std::fs::Metadata) -> Time {
    file.modified().map_or(Time(0), from_date)
}

pub(crate) fn from_date(date: impl Into<SystemTime>) -> Time {
    Time(0) + date.into().duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(crate) fn to_date(time: Time) -> Timestamp {
    i64::try_from(time.0).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok()).unwrap_or_default()
}

/// From RFC 3339.
pub(crate) fn parse(text: &str) -> Option<Time> {
    // jiff also takes ISO 8601, in which `2026-12-26T09-15` has an offset, and it ignores a time zone in brackets.
    let has_seconds = text.as_bytes().get("2026-12-26T09:15".len()) == Some(&b':');
    text.parse::<Timestamp>().ok().filter(|_| has_seconds && !text.contains('[')).map(from_date)
}

/// From a time in UTC, in a format of `strptime`.
pub(crate) fn parse_utc(format: &str, text: &str) -> Option<Time> {
    Offset::UTC.to_timestamp(DateTime::strptime(format, text).ok()?).ok().map(from_date)
}

/// In RFC 3339, with milliseconds unless they are zero.
pub fn show(time: Time) -> String {
    let digits = if time.0.is_multiple_of(1000) { 0 } else { 3 };
    format!("{:.digits$}", to_date(time))
}
