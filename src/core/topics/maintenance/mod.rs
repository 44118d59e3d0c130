//! Compaction, and etcd's alarms NOSPACE and CORRUPT. Defragmentation is in [`crate::kinds::defrag`].

pub mod compaction;
pub mod corruption;
pub mod nospace;
pub mod raft_entry;
