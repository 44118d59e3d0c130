//! When an idle cluster needs one more entry in its raft log.
//!
//! etcd does not count a raft snapshot as applied. Until the next entry it takes itself for far behind and refuses all
//! proposals, including the one that it must make before it serves. Without a write, it would never start.

use std::time::Duration;

use crate::{
    running::{is_up, stalled_for},
    situation::{ClusterSituation, MemberFacts},
    topics::halt::is_halted,
};

/// How long a member is silent before each such entry. etcd repeats its proposal after 7 s.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// The time until a member that has started and does not answer gets an entry. None if no member may need one.
pub fn due_in(s: &ClusterSituation) -> Option<Duration> {
    let is_silent = |m: &&MemberFacts| {
        let stays = m.pod.present().is_some_and(|pod| !pod.deleting);
        is_up(m) && stays && m.probe.status().is_none() && !m.defragmenting && s.has_quorum()
    };
    let waited = s.staying().filter(is_silent).map(|m| stalled_for(s, m)).max()?;
    (!is_halted(s)).then(|| INTERVAL.saturating_sub(waited))
}
