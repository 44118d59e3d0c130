//! The command line of `kubectl etcd history`.

use std::ffi::OsString;

use clap::Args;

use super::{
    Format,
    keys::{BackupArgs, EtcdArgs, MatchArgs},
};

/// The arguments of `history`.
#[derive(Args, Debug)]
pub struct HistoryArgs {
    /// Name of the EtcdCluster, a snapshot file, or s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or a directory such as ./prod
    #[arg(value_name = "CLUSTER|FILE|FOLDER")]
    pub folder: Option<String>,
    /// Only the keys that begin with this. Each write is listed if it is one key, or if there are at most 50
    pub prefix: Option<OsString>,
    /// The keys.
    #[command(flatten)]
    pub matching: MatchArgs,
    /// A revision, or a time such as 10m, 2d or "2026-12-18 03:00 UTC". Default: an hour before --until, or 10,000 revisions without a continuous backup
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
    /// With --values: show the data and the annotations of Secrets
    #[arg(long, requires = "values")]
    pub show_secrets: bool,
    /// The backup.
    #[command(flatten)]
    pub backup: BackupArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}
