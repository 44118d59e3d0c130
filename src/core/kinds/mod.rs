//! Layer 6: the decisions and the status of the kinds other than EtcdCluster and EtcdMember.

pub mod backup_choice;
pub mod continuous;
pub mod defrag;
pub mod defrag_evictions;
pub mod defrag_exclusion;
pub mod defrag_policy;
pub mod file_check;
pub mod prefix_restore;
pub mod shared_folder;
pub mod snapshot;
pub mod snapshot_schedule;
pub mod stored_file;
pub mod verification;
pub mod windows;
