//! The command line of `kubectl etcd restore`.

use clap::{ArgGroup, Args};

use super::{ClusterArg, WaitArgs};

/// The arguments of `restore`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("place").required(true).args(["in_place", "into"])))]
pub struct RestoreArgs {
    /// The cluster that was backed up.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// Replace the cluster's data. Its Services and certificates stay
    #[arg(long)]
    pub in_place: bool,
    /// Create a new cluster with this name, and the spec of the one that was backed up
    #[arg(long, value_name = "NAME")]
    pub into: Option<String>,
    /// latest, a revision, or a time such as "2026-12-18 03:00 UTC" or "10m ago". Without a continuous backup, the last snapshot before it
    #[arg(long, value_name = "POINT", default_value = "latest", allow_hyphen_values = true)]
    pub at: String,
    /// Restore this EtcdSnapshot
    #[arg(long, value_name = "NAME", conflicts_with = "at")]
    pub snapshot: Option<String>,
    /// Use only the store of this EtcdSnapshotSchedule
    #[arg(long, value_name = "NAME")]
    pub schedule: Option<String>,
    /// Secret with the private keys of age. Default: the schedule's encryption.secretRef
    #[arg(long, value_name = "SECRET")]
    pub identity_secret: Option<String>,
    /// Serve the data without TLS, even if the cluster that was backed up had TLS or its spec is not known
    #[arg(long)]
    pub plaintext: bool,
    /// Do not save the current data first. Needed without a quorum
    #[arg(long, conflicts_with = "into")]
    pub skip_snapshot: bool,
    /// Stop the old members first, if there is no room for one more. etcd is then down for the whole restore
    #[arg(long, conflicts_with = "into")]
    pub stop_first: bool,
    /// Print the manifest instead of applying it
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The limit.
    #[command(flatten)]
    pub wait: WaitArgs,
}
