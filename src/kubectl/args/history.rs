//! The command line of `kubectl etcd history`.

use std::ffi::OsString;

use clap::Args;

use super::{
    Format,
    backup::{FolderArgs, KeyArgs},
};

/// The arguments of `history`.
#[derive(Args, Debug)]
pub struct HistoryArgs {
    /// Name of the EtcdCluster, or s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or a directory such as ./prod
    #[arg(value_name = "CLUSTER|FOLDER")]
    pub folder: Option<String>,
    /// Only the keys that begin with this. Each write is listed if it is one key, or if there are at most 50
    pub prefix: Option<OsString>,
    /// A revision, or a time such as 10m, 2d or "2026-12-18 03:00 UTC". Default: an hour before --until
    #[arg(long, value_name = "POINT", allow_hyphen_values = true)]
    pub since: Option<String>,
    /// The same for the end
    #[arg(long, value_name = "POINT", default_value = "latest", allow_hyphen_values = true)]
    pub until: String,
    /// Only deletions
    #[arg(long)]
    pub deletes: bool,
    /// List each write, however many there are
    #[arg(long)]
    pub each: bool,
    /// List each write with its value
    #[arg(long)]
    pub values: bool,
    /// Use the store of this EtcdSnapshotSchedule
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// Secret with the private keys of age. Default: the schedule's encryption.secretRef
    #[arg(long, value_name = "SECRET", conflicts_with = "identity")]
    pub identity_secret: Option<String>,
    /// The private keys.
    #[command(flatten)]
    pub keys: KeyArgs,
    /// How the store is read.
    #[command(flatten)]
    pub options: FolderArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
}
