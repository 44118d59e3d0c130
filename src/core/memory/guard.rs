//! What the guard has reported.

use super::ClusterMemory;
use crate::{etcd::Probe, guard::GuardReport, ids::Uid, situation::ObservedList};

#[derive(Debug, Clone, Default)]
pub(super) struct GuardPart {
    pub list: ObservedList,
    /// Why etcd's member list cannot be read until a user intervenes.
    pub list_failure: Option<String>,
    /// The member that is being defragmented.
    pub defragmenting: Option<Uid>,
    pub last_defragmented: Option<Box<Defragmented>>,
    /// How many defragmentations have ended. Each is a signal.
    pub signals: u64,
}

/// The guard's probe after a defragmentation. It counts until the member has been probed after this signal.
#[derive(Debug, Clone)]
pub(super) struct Defragmented {
    pub member: Uid,
    pub pod: Uid,
    pub probe: Probe,
    pub signal: u64,
}

impl ClusterMemory {
    /// Records a report of the guard. Returns whether it changes anything.
    pub fn on_guard_report(&mut self, report: GuardReport) -> bool {
        match report {
            // An unchanged list keeps the time of its first read, so that earlier comparisons with it stay valid.
            GuardReport::List(list) if self.guard.list.list() == list.list() => false,
            GuardReport::List(list) => self.set(|all| &mut all.guard.list, list),
            GuardReport::ListError(why) => self.set(|all| &mut all.guard.list_failure, why),
            GuardReport::Defragmenting(member) => self.set(|all| &mut all.guard.defragmenting, member),
            GuardReport::Defragmented(pod, probe) => {
                self.guard.signals += 1;
                let (member, signal) = (self.guard.defragmenting.take(), self.signals());
                self.guard.last_defragmented =
                    member.map(|member| Box::new(Defragmented { member, pod, probe: *probe, signal }));
                self.invalidate();
                true
            }
        }
    }
}
