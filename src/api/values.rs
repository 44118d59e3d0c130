//! Versions and durations, as etcd and Go spell them.

use std::time::Duration;

use serde::{Deserialize, Deserializer};

/// A version, with or without the `v` of etcd's tags.
pub(crate) const VERSION: &str = r"^v?\d+\.\d+\.\d+$";
/// A Go duration that is not negative.
pub(crate) const DURATION: &str = r"^\+?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))+)$";
/// Such a duration, or a whole number.
pub(crate) const RETENTION: &str = r"^\+?([0-9]+|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h))+)$";

/// The version without a leading `v`.
pub(crate) fn bare_version(text: &str) -> String {
    text.strip_prefix('v').unwrap_or(text).to_owned()
}

/// Drops the `v` when an object is read, so that every image tag and every comparison sees one spelling.
pub(crate) fn version<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(|text| bare_version(&text))
}

/// What Go's `time.ParseDuration` reads. `None` if Go refuses the text, or if the duration is negative.
///
/// ```
/// # use etcd_operator_api::go_duration;
/// assert_eq!(go_duration("1h30m"), go_duration("1.5h"));
/// assert_eq!(go_duration("1d"), None);
/// ```
#[must_use]
pub fn go_duration(text: &str) -> Option<Duration> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    // kube's parser accepts a second sign, and a missing unit.
    let has_last_unit = unsigned == "0" || unsigned.ends_with(char::is_alphabetic);
    if unsigned.starts_with(['+', '-']) || !has_last_unit {
        return None;
    }
    let duration = Duration::from(unsigned.parse::<kube::core::Duration>().ok()?);
    i64::try_from(duration.as_nanos()).is_ok().then_some(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_reads_them_and_the_patterns_agree() {
        let patterns = [DURATION, RETENTION].map(|pattern| regex::Regex::new(pattern).unwrap());
        let rows: Vec<(String, Option<u64>)> =
            serde_json::from_str(include_str!("testdata/go/durations.json")).unwrap();
        assert!(rows.len() > 20);
        for (text, nanos) in rows {
            assert_eq!(go_duration(&text), nanos.map(Duration::from_nanos), "{text:?}");
            assert!(nanos.is_none() || patterns.iter().all(|pattern| pattern.is_match(&text)), "{text:?}");
        }
    }
}
