//! Layer 3: whether a change of etcd's membership is safe now, and the state machine that makes one change at a time.

mod calls;
mod judge;
mod machine;
mod memory;
mod request;
mod transferee;

pub use judge::{AmbiguousCall, Call, Change, DefragThreshold, Evidence, MIN_PROBE_GAP, Verdict, judge};
pub use machine::{Command, Defragmentation, Event, Guard};
pub use memory::{GRANT_TTL, Grant, GuardMemory, Observation, rank, weigh};
pub use request::{Answer, GuardReport, MemberOutcome, Request};
pub use transferee::{Follower, MAX_LEARNER_LAG, rank_transferees};
