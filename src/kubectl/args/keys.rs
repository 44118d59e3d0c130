//! The command lines of `undo`, `get` and `diff`, and the flags that they share with `history`, `restore` and `usage`.

use std::{ffi::OsString, path::PathBuf};

use clap::{Args, builder::NonEmptyStringValueParser};
use clap_complete::ArgValueCandidates;
use etcd_operator_backup::RevisionSet;

use super::{
    WaitArgs,
    backup::{FolderArgs, KeyArgs},
    cluster_names,
};

/// etcdctl's flags for a connection. Each has its `ETCDCTL_*` variable as its default.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Any etcd, in place of CLUSTER. The ETCDCTL_* variables work too")]
pub struct EtcdArgs {
    /// Addresses of members, with commas between. Default: 127.0.0.1:2379
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// File with the CA of the members' certificates. Default: the system's CAs
    #[arg(long, value_name = "FILE")]
    pub cacert: Option<PathBuf>,
    /// File with the client certificate
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// File with its private key
    #[arg(id = "client_key", long = "key", value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// With false, use TLS for an address without a scheme
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub insecure_transport: Option<bool>,
    /// Accept any certificate of a member
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub insecure_skip_tls_verify: Option<bool>,
    /// User with the role root. Without a password, it is asked for
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    pub user: Option<String>,
    /// Password of that user
    #[arg(long)]
    pub password: Option<String>,
    /// Has no effect, so that etcdctl's flags can be pasted. Each request times out after 10 s
    #[arg(long, value_name = "DURATION", visible_aliases = ["dial-timeout", "keepalive-time", "keepalive-timeout"])]
    pub command_timeout: Vec<String>,
}

/// Without the password.
impl std::fmt::Debug for EtcdArgs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EtcdArgs").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

/// The patterns that narrow a command.
#[derive(Args, Debug, Clone, Default)]
pub struct MatchArgs {
    /// Only the keys that match. * stays within one segment of the path, ** does not, and \xNN is any byte. May be repeated
    #[arg(long = "match", value_name = "GLOB", allow_hyphen_values = true, value_parser = NonEmptyStringValueParser::new())]
    pub patterns: Vec<String>,
}

/// How this machine reads a backup.
#[derive(Args, Debug)]
pub struct BackupArgs {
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
}

/// The arguments of `undo`.
#[derive(Args, Debug)]
#[command(allow_missing_positional = true)]
pub struct UndoArgs {
    /// Name of the EtcdCluster
    #[arg(add = ArgValueCandidates::new(cluster_names::candidates))]
    pub cluster: Option<String>,
    /// A revision, a range such as 8125-8127, or several with commas between
    pub revisions: RevisionSet,
    /// The keys.
    #[command(flatten)]
    pub matching: MatchArgs,
    /// Take back only the deletions in these revisions
    #[arg(long)]
    pub deletes: bool,
    /// Also write values that a Kubernetes API server has encrypted with a key that no live object of their kind has
    #[arg(long)]
    pub allow_old_encryption_key: bool,
    /// If etcd has compacted the revisions, use the continuous backup of this EtcdSnapshotSchedule
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// Secret with the private keys of age. Default: the schedule's encryption.secretRef
    #[arg(long, value_name = "SECRET")]
    pub identity_secret: Option<String>,
    /// Only show what would change. For an EtcdCluster, print the manifest that does it
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The limit.
    #[command(flatten)]
    pub wait: WaitArgs,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}

/// The arguments of `get`.
#[derive(Args, Debug)]
#[command(allow_missing_positional = true)]
pub struct GetArgs {
    /// Name of the EtcdCluster, a snapshot file, or a folder of backups
    #[arg(value_name = "CLUSTER|FILE", add = ArgValueCandidates::new(cluster_names::candidates))]
    pub place: Option<String>,
    /// The key. \xNN is any byte
    pub key: OsString,
    /// latest, a revision, or with a continuous backup a time such as "10m ago"
    #[arg(long, value_name = "POINT", default_value = "latest", allow_hyphen_values = true)]
    pub at: String,
    /// The backup.
    #[command(flatten)]
    pub backup: BackupArgs,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}

/// The arguments of `diff`.
#[derive(Args, Debug)]
pub struct DiffArgs {
    /// Name of the EtcdCluster, a snapshot file, or a folder of backups
    #[arg(value_name = "CLUSTER|FILE", add = ArgValueCandidates::new(cluster_names::candidates))]
    pub place: Option<String>,
    /// Only the keys that begin with this
    pub prefix: Option<OsString>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", allow_hyphen_values = true, conflicts_with = "prefix")]
    pub prefix_flag: Option<OsString>,
    /// The keys.
    #[command(flatten)]
    pub matching: MatchArgs,
    /// The earlier state: a revision, or with a continuous backup a time such as "10m ago"
    #[arg(long, value_name = "POINT", allow_hyphen_values = true)]
    pub at: Option<String>,
    /// Take the earlier state from this snapshot file
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// Show the data and the annotations of Secrets
    #[arg(long)]
    pub show_secrets: bool,
    /// The backup.
    #[command(flatten)]
    pub backup: BackupArgs,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}
