//! Layer 8: the loops around the decisions, as state machines without I/O. Each returns what is to be read or written, and is
//! told the result. The actors drive them with real calls, and the simulation with simulated ones.

mod cluster;
mod compaction;
mod defrag;
mod member;
mod member_input;
mod non_blocking;
mod pace;
mod refusal;
mod status;
mod write_backoff;
mod write_loop;

pub use cluster::ClusterReconciler;
pub use compaction::{CompactionStep, Compactor, Recorded};
pub use defrag::{DefragReconciler, DefragStep};
pub use member::{MemberCommand, MemberReconciler};
pub use member_input::{MemberFeed, MemberInput, MemberReport};
pub use pace::{Pace, earliest};
pub use refusal::{REPORT_AFTER, Refusal};
pub use status::{StatusEvents, StatusSchedule, Transitions};
pub use write_backoff::WriteBackoff;
pub use write_loop::{Command, REQUEUE_WHILE_FAILING, Step, WriteLoop};
