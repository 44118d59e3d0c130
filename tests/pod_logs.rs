//! Unit tests for the Pod log collector of the end-to-end tests.

#[path = "e2e/support/pod_logs.rs"]
#[allow(dead_code, unreachable_pub, reason = "only its `Log` is tested here")]
mod collector;

use collector::Log;

// After a restart the follower may have read the next container's log as the former one's, to its end or not.
#[test]
fn a_log_that_is_read_twice_has_each_line_once_and_none_is_left_out() {
    let mut log = Log::default();
    for reading in ["1 2 3", "4 5", "1 2 3 3a", "4 5 6"] {
        reading.split(' ').for_each(|line| log.add(line));
    }
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines, ["1", "2", "3", "4", "5", "3a", "6"]);
}
