//! The command line of `kubectl etcd backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ClusterArg, Format, TimeoutArg, WaitArgs};

/// What to do with backups.
#[derive(Subcommand, Debug)]
pub enum BackupAction {
    /// Create an EtcdSnapshotSchedule, which takes a compressed snapshot now and every six hours. Waits for the first
    Schedule(ScheduleArgs),
    /// Take a snapshot to the store of the cluster's schedule, and wait for it
    Now(NowArgs),
    /// Show what can be restored, for a cluster or in a folder. A folder needs the store's credentials in the environment, and no Kubernetes
    List {
        /// Name of the EtcdCluster, or s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or a local directory
        #[arg(value_name = "CLUSTER|FOLDER")]
        folder: Option<String>,
        /// How a folder is read.
        #[command(flatten)]
        options: FolderArgs,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Read every file of a cluster's backups or of a folder. Exit code 1 if one is missing or damaged
    Verify(VerifyArgs),
    /// Write an ordinary snapshot file for any point in a folder of backups. Needs no Kubernetes
    Export {
        /// s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY, or a local directory
        folder: String,
        /// How the folder is read.
        #[command(flatten)]
        options: FolderArgs,
        /// The file, which must not exist
        file: PathBuf,
        /// latest, a revision, or a time such as "2026-12-18 03:00 UTC" or "10m ago"
        #[arg(long, value_name = "POINT", default_value = "latest", allow_hyphen_values = true)]
        at: String,
        /// The private keys.
        #[command(flatten)]
        keys: KeyArgs,
    },
}

/// The keys for encrypted backups.
#[derive(Args, Debug)]
pub struct KeyArgs {
    /// File with private keys of age, or - for standard input. May be repeated
    #[arg(short, long, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
}

/// The arguments of `backup verify`.
#[derive(Args, Debug)]
pub struct VerifyArgs {
    /// Name of the EtcdCluster, or s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or a local directory
    #[arg(value_name = "CLUSTER|FOLDER")]
    pub folder: Option<String>,
    /// How the store is read.
    #[command(flatten)]
    pub options: FolderArgs,
    /// The private keys.
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
}

/// How an object store is reached.
#[derive(Args, Debug, Default)]
pub struct StoreArgs {
    /// URL of an S3 store that is not AWS, or of an Azure account's blob service
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// Region of an S3 bucket. Default: AWS_REGION, then AWS_DEFAULT_REGION, then us-east-1
    #[arg(long)]
    pub region: Option<String>,
}

/// How a folder of backups is read from this machine.
#[derive(Args, Debug)]
pub struct FolderArgs {
    /// Only the backups of this EtcdCluster, as name, namespace/name or cluster ID
    #[arg(long, value_name = "CLUSTER")]
    pub of: Option<String>,
    /// The store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// File with the private CA of the store
    #[arg(long, value_name = "FILE")]
    pub store_ca: Option<PathBuf>,
}

/// The arguments of `backup schedule`.
#[derive(Args, Debug)]
pub struct ScheduleArgs {
    /// The cluster.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or pvc://CLAIM/PATH
    #[arg(long, value_name = "FOLDER")]
    pub to: String,
    /// Name of the EtcdSnapshotSchedule. Default: that of the cluster
    #[arg(long)]
    pub name: Option<String>,
    /// Days after which backups are deleted
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(i32).range(1..))]
    pub keep_days: i32,
    /// Secret with the store's credentials. Default: workload identity
    #[arg(long, value_name = "NAME")]
    pub secret: Option<String>,
    /// The store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// Encrypt for this public key of age. May be repeated
    #[arg(long, value_name = "KEY")]
    pub recipient: Vec<String>,
    /// Also record every write, so that any moment can be restored
    #[arg(long)]
    pub continuous: bool,
    /// Print the manifest instead of creating it
    #[arg(long)]
    pub dry_run: bool,
    /// The limit.
    #[command(flatten)]
    pub limit: TimeoutArg,
}

/// The arguments of `backup now`.
#[derive(Args, Debug)]
pub struct NowArgs {
    /// The cluster.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// The EtcdSnapshotSchedule with the store, if the cluster has several
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// The limit.
    #[command(flatten)]
    pub wait: WaitArgs,
}
