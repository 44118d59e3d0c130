//! Formats sizes and ages.

use etcd_operator_core::time::Time;

/// Bytes in decimal units: `25 kB`, `4.1 MB`.
pub(crate) fn size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    let (mut unit, mut one) = (0, 1_u64);
    while unit + 1 < UNITS.len() && bytes / one >= 1000 {
        (unit, one) = (unit + 1, one * 1000);
    }
    // Integer tenths, so that no floating-point rounding changes what a script reads.
    let tenths = (u128::from(bytes) * 10 + u128::from(one) / 2) / u128::from(one);
    if tenths >= 100 || unit == 0 {
        // Round half to even, as Go's %.0f does.
        let (whole, rest) = (tenths / 10, tenths % 10);
        format!("{} {}", whole + u128::from(rest > 5 || (rest == 5 && whole % 2 == 1)), UNITS[unit])
    } else {
        format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
    }
}

/// An age in the style of kubectl.
pub(crate) fn age(seconds: i64) -> String {
    match seconds.max(0) {
        s if s < 120 => format!("{s}s"),
        s if s < 2 * 3600 => format!("{}m", s / 60),
        s if s < 2 * 86_400 => format!("{}h", s / 3600),
        s => format!("{}d", s / 86_400),
    }
}

/// `5m ago` or `in 5m`.
pub(crate) fn ago(time: Time, now: Time) -> String {
    let between =
        |later: Time, earlier| age(i64::try_from(later.since(earlier).as_secs()).unwrap_or(i64::MAX));
    if time > now { format!("in {}", between(time, now)) } else { format!("{} ago", between(now, time)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_as_in_the_go_plugin() {
        let cases = [
            (0, "0 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (9949, "9.9 kB"),
            (20_480, "20 kB"),
            (25_500, "26 kB"),
            (4_096_000, "4.1 MB"),
            (2_147_483_648, "2.1 GB"),
        ];
        for (bytes, text) in cases {
            assert_eq!(size(bytes), text);
        }
    }
}
