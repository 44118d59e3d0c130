//! When etcd's raft log is padded with no-op entries to force a raft snapshot.
//!
//! A starting member replays its log from its last raft snapshot. Two things must lie before that snapshot:
//!
//! - Membership changes, when 3.6 first reads the log. 3.6 takes snapshots in the middle of a long replay, and records the
//!   current members in them. At its next start it then skips the later changes, and counts quorums with the wrong voters.
//! - Everything that 3.5 wrote, when 3.7 first reads the log. 3.7 panics on those entries.
//!
//! A lower `--snapshot-count` brings snapshots into the replay just as the lower default of 3.6 does.
//!
//! No call makes etcd take a snapshot, but more entries than `--snapshot-count` do. `tests/e2e/servers/etcd/padding.rs` shows
//! both faults and the fix with real servers.

use crate::{
    action::{ClusterAction, ClusterDecision, act},
    disk::{SNAPSHOT_COUNT, SNAPSHOT_COUNT_3_5},
    ids::Uid,
    lost::lost,
    reason::Reason,
    running::all_serve,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    version::EtcdVersion,
};

/// Entries that one action writes. Few enough that a slow disk commits them within the deadline of an effect.
pub const BATCH: u64 = 200;

/// How many entries are still to be written. A new operator process starts over while a member has the older settings.
#[derive(Debug, Clone, Default)]
pub struct Padding {
    /// The last observed change that needs padding, and its members. A new or removed member is another change in the log.
    change: Option<(Option<EtcdVersion>, u64, Vec<Uid>)>,
    left: u64,
}

impl Padding {
    /// Updates the count from `s`, and returns the number of entries that are left.
    pub fn left(&mut self, s: &ClusterSituation) -> u64 {
        let Some(target) = s.followed() else { return self.left };
        let count = |blueprint: &Blueprint| blueprint.snapshot_count.unwrap_or(SNAPSHOT_COUNT);
        let ran_older = |m: &MemberFacts| is_older_minor(m.member.recorded.version, target.version);
        let behind = s.members.iter().any(|m| ran_older(m) || count_falls(&m.member.blueprint, target));
        let members = || s.members.iter().map(|m| m.member.uid.clone()).collect();
        let change = behind.then(|| (target.version, count(target), members()));
        if change.is_some() && change != self.change {
            // The members still run with the count from before the edit. A spec must not make the operator write without end.
            let largest = s.members.iter().map(|m| count(&m.member.blueprint)).fold(count(target), u64::max);
            self.left = largest.min(SNAPSHOT_COUNT_3_5) + 1;
        }
        self.change = change;
        self.left
    }

    /// Records that one batch is committed.
    pub fn written(&mut self) {
        self.left = self.left.saturating_sub(BATCH);
    }
}

fn is_older_minor(has: Option<EtcdVersion>, wants: Option<EtcdVersion>) -> bool {
    has.zip(wants).is_some_and(|(has, wants)| has.minor < wants.minor)
}

/// The `--snapshot-count` that etcd runs with.
pub(super) fn snapshot_count(blueprint: &Blueprint) -> u64 {
    let is_3_5 = blueprint.version.is_some_and(|version| version.minor <= 5);
    blueprint.snapshot_count.unwrap_or(if is_3_5 { SNAPSHOT_COUNT_3_5 } else { SNAPSHOT_COUNT })
}

/// Whether `wants` has a lower `--snapshot-count`. etcd's defaults differ only between minors.
pub(super) fn count_falls(has: &Blueprint, wants: &Blueprint) -> bool {
    has.snapshot_count != wants.snapshot_count && snapshot_count(wants) < snapshot_count(has)
}

/// Whether `wants` has a newer minor than the member has or has run.
pub(super) fn minor_rises(m: &MemberFacts, wants: &Blueprint) -> bool {
    is_older_minor(m.member.blueprint.version.max(m.member.recorded.version), wants.version)
}

/// Whether the log can be padded: every member is a voter that serves. None while that is unknown. An evacuation waits for the
/// padding, because the successor gets the new version.
pub(super) fn is_possible(s: &ClusterSituation) -> Option<bool> {
    let lacks =
        s.staying().any(|m| !s.is_voter(m) || lost(s, m).is_some_and(|why| why != Reason::NodeUnschedulable));
    if lacks { Some(false) } else { all_serve(s) }
}

/// Whether a change that needs padding is part of the next target. `is_recorded` is whether it is part of the current one.
/// While drift is accepted, no member follows the target, and a hold would count as an edit.
pub(super) fn accepts(s: &ClusterSituation, is_possible: Option<bool>, is_recorded: bool) -> bool {
    let rests = is_recorded && s.followed().is_none();
    rests || is_possible.unwrap_or(is_recorded)
}

/// Writes the next batch. Padding comes before a rollout and before a new member, which gets the new version.
pub(crate) fn pad(s: &ClusterSituation) -> Option<ClusterDecision> {
    let due = s.padding > 0 && is_possible(s) == Some(true) && s.staying().all(|m| m.probe.serves());
    due.then(|| act(ClusterAction::PadLog { left: s.padding }))
}
