//! How far a watch may be behind.
//!
//! For each 1,000 revisions that etcd sends to such a watch, it decodes the whole backlog, and blocks writes meanwhile. A snapshot
//! costs it no memory, so beyond these limits a gap is the lesser harm. etcd does not report the bytes of a backlog. They are
//! estimated in two ways, because a compaction hides growth, and the size of writes can change.

use std::time::Duration;

use etcd_operator_core::kinds::windows::Point;

use crate::segment::{Header, Size};

/// The most revisions.
const REVISIONS: u64 = 50_000;
/// The most bytes, also of one message. A member needs up to four times as much.
pub(super) const BYTES: u64 = 24 << 20;
/// The number of revisions that `recent_bytes` in a header covers.
pub(super) const RECENT: u64 = 1_000;
/// The sizes of two members may differ by this fraction without any write.
const DIFFERENCE: u64 = 8;
/// For this long, the recent writes show the size of a backlog. An idle recorder stores a segment each minute.
const BRIEF: Duration = Duration::from_secs(120);
/// A revision of unknown size counts with up to this many bytes.
const LARGE: u64 = 64 << 10;

/// What a member has answered.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) at: Point,
    pub(super) size: Size,
}

/// Whether the writes after the last revision of `recorded` may be too much for a member. An error says why they surely are.
pub(super) fn is_costly(recorded: &Header, now: Sample) -> Result<bool, String> {
    let revisions = now.at.revision.abs_diff(recorded.last);
    let is_brief = now.at.time.since(recorded.span().to.time) < BRIEF;
    let excused = if is_brief { u64::MAX } else { BYTES };
    let size_of = |member: u64| recorded.sizes.iter().find(|size| size.member == member);
    // How much more this member had in use than the recorded one, unless it has been defragmented since.
    let excess = |member: u64| {
        let own = size_of(now.size.member).filter(|own| own.file <= now.size.file)?;
        own.in_use.checked_sub(size_of(member)?.in_use)
    };
    let before = match recorded.in_use {
        Some((member, before)) if member == now.size.member => before,
        // Segments of early releases have no size.
        None if is_brief => now.size.in_use,
        other => other
            .map_or(0, |(member, before)| {
                before
                    .saturating_add(excess(member).unwrap_or(0))
                    .saturating_add(excused.min(before / DIFFERENCE))
            })
            .max(now.size.in_use.saturating_sub(revisions.saturating_mul(LARGE))),
    };
    let usual = (revisions.saturating_mul(recorded.recent_bytes) / RECENT).min(now.size.in_use);
    let bytes = if revisions == 0 { 0 } else { now.size.in_use.saturating_sub(before).max(usual) };
    if revisions <= REVISIONS && bytes <= BYTES {
        return Ok(bytes > BYTES / 2 || revisions * LARGE > BYTES);
    }
    Err(format!(
        "the cluster is {revisions} revisions and about {} MiB ahead, so catching up could harm a member",
        bytes >> 20
    ))
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::time::Time;

    use super::*;

    fn recorded() -> Header {
        Header {
            in_use: Some((1, 500 << 20)),
            recent_bytes: 10 << 20,
            marks: vec![(0, 0)],
            ..Header::default()
        }
    }

    fn sample(at: Point, member: u64, mib: u64) -> Sample {
        Sample { at, size: Size { member, in_use: mib << 20, file: mib << 20 } }
    }

    #[test]
    fn a_member_that_is_not_defragmented_yet_is_no_backlog() {
        let at = Point { revision: 900, time: Time(0) };
        let sizes = vec![sample(at, 1, 500).size, sample(at, 2, 900).size];
        let follows =
            |mib| is_costly(&Header { sizes: sizes.clone(), ..recorded() }, sample(at, 2, mib)).is_ok();
        assert!(follows(905) && is_costly(&recorded(), sample(at, 2, 905)).is_err());
        assert!(!follows(1_000), "it has grown");
        assert!(!follows(700), "it has been defragmented too, and has grown");
    }

    #[test]
    fn after_a_long_absence_another_members_size_hides_little() {
        let at = Point { revision: 900, time: Time(0) + BRIEF };
        let follows = |mib: u64| is_costly(&recorded(), sample(at, 2, mib)).is_ok();
        assert!(follows(540) && !follows(560));
    }

    #[test]
    fn a_chain_without_sizes_is_continued_after_a_brief_absence() {
        let follows = |time| {
            let now = sample(Point { revision: 900, time }, 1, 500);
            is_costly(&Header { in_use: None, recent_bytes: 0, ..recorded() }, now).is_ok()
        };
        assert!(follows(Time(10_000)) && !follows(Time(0) + BRIEF));
    }

    #[test]
    fn growth_or_the_usual_size_of_writes_shows_a_large_backlog() {
        let recorded = recorded();
        let follows = |member, revision, mib: u64| {
            is_costly(&recorded, sample(Point { revision, time: Time(0) }, member, mib)).is_ok()
        };
        assert!(follows(1, 2_000, 520) && follows(1, 0, 900));
        assert!(!follows(1, 100, 600), "writes have become larger");
        assert!(!follows(1, 3_000, 400), "a compaction hides the growth");
        assert!(follows(2, 900, 560) && follows(2, 9, 600) && !follows(2, 900, 600), "another member");
    }
}
