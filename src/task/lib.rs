//! The contract between the operator and the agent. A helper Pod gets a [`Task`], and ends with an [`Outcome`].
//!
//! The operator writes each struct as a literal, and the agent takes each apart without `..`. So a new field does not compile until
//! both handle it. Anyone who may read a Pod reads its task, so secrets travel in [`variables`].

mod cluster;
mod commands;
mod outcome;
mod recorder;
mod store;
pub mod variables;

pub use cluster::{ClientTlsMode, Etcd, Limits, Member, Origin, Tls};
pub use commands::{
    Content, Delete, ExistingKeys, Find, InPlace, KeepFrom, MountedCredentials, Newest, RUN, RaiseRevision,
    Record, Replaced, Restore, RestorePrefix, Snapshot, Task, Undo, Verify,
};
pub use outcome::{Artifact, Cause, Changes, Error, Named, Outcome, Restored};
pub use recorder::{Listing, RecorderReport, Window};
pub use store::{Azure, Gcs, MountedKeys, Packing, Point, S3, Source, Store, Target, Trust, Volume};
