//! The command line. The doc comments are the text of `--help`.
//!
//! Every command and flag of the Go operator's plugin exists here, with the same meaning.

pub(crate) mod backup;
mod cluster_names;
mod help;
pub(crate) mod history;
pub(crate) mod keys;
pub(crate) mod restore;

use std::{ffi::OsString, num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::ArgValueCandidates;

use self::{
    backup::BackupAction,
    history::HistoryArgs,
    keys::{DiffArgs, EtcdArgs, GetArgs, UndoArgs},
    restore::RestoreArgs,
};
use crate::connect::GlobalFlags;

/// Inspect and diagnose etcd clusters, and do routine maintenance.
///
/// CLUSTER is the name of an EtcdCluster, also as NAMESPACE/NAME or etcdcluster/NAME. You can leave it out if the namespace has only one.
#[derive(Parser, Debug)]
#[command(name = "kubectl-etcd", bin_name = "kubectl etcd", version, help_template = help::template(), max_term_width = 100)]
pub struct Arguments {
    /// The flags of every command.
    #[command(flatten)]
    pub flags: GlobalFlags,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// Refuses a --pod that would be ignored, or that would override the named cluster.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.flags.pod.is_none() {
            return Ok(());
        }
        let refuse = |why: &str| Err(why.to_owned());
        let arg = match &self.command {
            Command::Status(view)
            | Command::Members(view)
            | Command::Health(view)
            | Command::Top(view)
            | Command::Events(view)
            | Command::Doctor { view, .. } => &view.arg,
            Command::Defrag { arg, .. }
            | Command::Compact { arg, .. }
            | Command::Shell(arg)
            | Command::Usage(UsageArgs { arg, .. })
            | Command::Run { arg, .. }
            | Command::Alarm { action: AlarmAction::List { arg, .. } | AlarmAction::Disarm { arg, .. } }
            | Command::Snapshot(SnapshotArgs { action: Some(SnapshotAction::Save { arg, .. }), .. }) => arg,
            Command::Recover(_) => return refuse("recover takes no --pod. Choose the member with --from"),
            Command::Backup { .. } => return refuse("backup takes no --pod: a backup is of a whole cluster"),
            Command::History(_) | Command::Undo(_) | Command::Get(_) | Command::Diff(_) => {
                return refuse(
                    "history, undo, get and diff act on a whole cluster. Name the cluster instead of --pod",
                );
            }
            Command::Restore(_) | Command::Wait { .. } => {
                return refuse("restore and wait act on a whole cluster. Name the cluster instead of --pod");
            }
            Command::Volumes(_) => return refuse("volumes takes no --pod: retained volumes have no Pod"),
            Command::MoveLeader { .. } => {
                return refuse("move-leader takes no --pod. Choose the new leader with --to");
            }
            Command::Pause(_) | Command::Resume(_) => {
                return refuse("pause and resume act on a whole cluster. Name the cluster instead of --pod");
            }
            Command::Restart(_) => {
                return refuse("restart acts on a whole cluster. To restart one member, evict its Pod");
            }
            _ => return Ok(()),
        };
        let Some(cluster) = &arg.cluster else { return Ok(()) };
        Err(format!("--pod and the cluster name {cluster} exclude each other. Give only one of them"))
    }
}

/// The command.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Show a cluster on one screen: members, version, rollout, quota, backups, expiry and problems
    Status(ViewArgs),
    /// Show etcd's member list beside the EtcdMembers
    Members(ViewArgs),
    /// Check whether each member serves. Exit code 0: all serve, 2: a quorum serves, 3: no quorum
    Health(ViewArgs),
    /// Show size, load and lag of each member
    Top(ViewArgs),
    /// Show what fills the database: live keys and their history, by prefix. Downloads a snapshot to a temporary file, unless CLUSTER is a snapshot file
    Usage(UsageArgs),
    /// Show the Events of a cluster, its members, Pods, volumes and backups
    Events(ViewArgs),
    /// Diagnose a cluster: what is wrong, why, and what to do. Exit code 0: healthy, 2: warning, 3: outage or data at risk
    Doctor {
        /// The cluster and the format.
        #[command(flatten)]
        view: ViewArgs,
        /// Also save the findings, objects, Events and logs as a tar.gz archive, without Secrets
        #[arg(long, value_name = "FILE", conflicts_with_all = ["all_namespaces", "watch", "pod"])]
        save: Option<PathBuf>,
    },
    /// Wait until every member has the current spec. Exit code 1 if the edit is refused, held back or rolled back
    Wait {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// The limit.
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Show retained volumes: PVCs of members that no cluster uses. Works without the EtcdCluster and without the CRDs
    Volumes(ViewArgs),
    /// Save a snapshot to a local file, or verify a snapshot file
    Snapshot(SnapshotArgs),
    /// Show what was written and deleted, with the command that undoes each accident. Needs no backup
    History(HistoryArgs),
    /// Take back the deletions and puts of some revisions, while etcd serves. A key that was written again since is left alone
    Undo(UndoArgs),
    /// Print the value that a key had, byte for byte
    Get(GetArgs),
    /// Show how keys have changed since an earlier point
    Diff(DiffArgs),
    /// Restore some keys while etcd serves, or all data in place or into a new cluster. Shows what will change, asks, and waits
    Restore(RestoreArgs),
    /// Set up backups, take one now, list or verify them, or export one to a local file
    Backup {
        /// The subcommand.
        #[command(subcommand)]
        action: BackupAction,
    },
    /// Defragment the members to reclaim disk space, one at a time, the leader last
    Defrag {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// Defragment even if a volume may fill up. With --pod, also while an EtcdDefrag runs
        #[arg(long)]
        force: bool,
    },
    /// Compact the history of all keys. Watches and reads of old revisions fail afterwards
    Compact {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// Do not ask for confirmation. Without a terminal, it never asks
        #[arg(short, long)]
        yes: bool,
    },
    /// List or disarm etcd alarms
    Alarm {
        /// The subcommand.
        #[command(subcommand)]
        action: AlarmAction,
    },
    /// Transfer leadership to another voter
    MoveLeader {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// EtcdMember that becomes the leader. Default: the voter that the operator would choose
        #[arg(long, value_name = "MEMBER")]
        to: Option<String>,
    },
    /// Transfer leadership away from the Pod of --pod
    #[command(hide = true)]
    ForfeitLeadership,
    /// Pause reconciliation: the operator stops changing and repairing the cluster. etcd keeps serving
    Pause(ClusterArg),
    /// Resume reconciliation of a paused cluster
    Resume(ClusterArg),
    /// Request a rolling restart: one member at a time, the leader last. Returns at once. Follow with wait
    Restart(ClusterArg),
    /// Request the replacement of a member, which deletes its volume. Returns at once. Follow with wait
    ReplaceMember {
        /// Name of the EtcdMember.
        member: String,
    },
    /// Recover from one member after a permanent quorum loss. Shows what will be lost, asks, and waits
    Recover(RecoverArgs),
    /// Start your shell with etcdctl set up for a cluster
    Shell(ClusterArg),
    /// Run a local program, such as etcdctl, that is set up for a cluster
    Run {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// The program and its arguments.
        #[arg(last = true, required = true, value_name = "PROGRAM")]
        program: Vec<OsString>,
    },
    /// Have the operator replace the member of --pod. Its volume is deleted
    #[command(hide = true)]
    Leave(TimeoutArg),
    /// Remove a member from etcd by its ID. If it has an EtcdMember, the operator replaces it and deletes its volume
    RemoveMember(RemoveMemberArgs),
    /// Explain how to add a member. Only the operator adds members
    #[command(hide = true)]
    AddMember {
        /// Peer URL.
        #[arg(value_name = "PEER URL")]
        url: String,
    },
    /// Print the shell completion script for commands and cluster names
    Completion {
        /// The shell. `kubectl` is the script kubectl_complete-etcd, for `kubectl etcd`.
        shell: Shell,
    },
    /// Print the manual page
    #[command(hide = true)]
    Man,
    /// Completes a command line for kubectl
    #[command(name = "__complete", hide = true)]
    Complete {
        /// The words so far.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
}

impl Command {
    /// The format of the one document that this command prints at its end, even if it fails. None if it prints none.
    pub(crate) fn document_format(&self) -> Option<Format> {
        match self {
            Self::Wait { wait, .. }
            | Self::Restore(RestoreArgs { wait, .. })
            | Self::Undo(UndoArgs { wait, .. })
            | Self::Backup { action: BackupAction::Now(backup::NowArgs { wait, .. }) } => Some(wait.output),
            Self::Alarm { action: AlarmAction::List { output, .. } } => Some(*output),
            _ => None,
        }
        .filter(|format| format.is_data())
    }
}

/// The cluster that a command acts on.
#[derive(Args, Debug, Clone, Default)]
pub struct ClusterArg {
    /// Name of the EtcdCluster
    #[arg(add = ArgValueCandidates::new(cluster_names::candidates))]
    pub cluster: Option<String>,
}

/// The arguments of the read-only commands.
#[derive(Args, Debug, Clone, Default)]
pub struct ViewArgs {
    /// The cluster.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// All clusters of all namespaces
    #[arg(short = 'A', long, conflicts_with_all = ["cluster", "pod"])]
    pub all_namespaces: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
    /// Refresh until Ctrl-C
    #[arg(short, long)]
    pub watch: bool,
}

/// The arguments of a command that waits.
#[derive(Args, Debug, Clone)]
pub struct WaitArgs {
    /// The limit.
    #[command(flatten)]
    pub limit: TimeoutArg,
    /// Output format. With json or yaml, progress goes to stderr
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
}

/// How long a command waits for the operator.
#[derive(Args, Debug, Clone, Copy)]
pub struct TimeoutArg {
    /// Stop waiting after this time, such as 90s or 2h. What is under way continues. 0 does not wait
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration)]
    pub timeout: Duration,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    etcd_operator_api::go_duration(text).ok_or("write a duration in h, m or s, such as 30m")
}

/// The arguments of `usage`.
#[derive(Args, Debug)]
pub struct UsageArgs {
    /// The cluster.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// Number of path segments in a prefix. 2 gives /registry/pods/
    #[arg(long, default_value = "2")]
    pub depth: NonZeroUsize,
    /// The private keys for a file.
    #[command(flatten)]
    pub keys: backup::KeyArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
    /// An etcd without an EtcdCluster.
    #[command(flatten)]
    pub etcd: EtcdArgs,
}

/// The arguments of `recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// The cluster.
    #[command(flatten)]
    pub arg: ClusterArg,
    /// EtcdMember to recover from. Default: the member with the most recent data
    #[arg(long, value_name = "MEMBER")]
    pub from: Option<String>,
    /// Recover even if that member does not respond or another member has newer data. The newer data is lost
    #[arg(long)]
    pub force: bool,
    /// Recover even if the revision cannot be raised. Clients that watch may then miss writes until you restart them
    #[arg(long)]
    pub allow_old_revision: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The limit.
    #[command(flatten)]
    pub limit: TimeoutArg,
}

/// The arguments of `remove-member`.
#[derive(Args, Debug)]
pub struct RemoveMemberArgs {
    /// Member ID, in hex.
    #[arg(value_name = "MEMBER ID")]
    pub id: String,
    /// Remove the member from etcd even if it has an EtcdMember. Refused while an operator is running
    #[arg(long)]
    pub without_operator: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// The limit.
    #[command(flatten)]
    pub limit: TimeoutArg,
}

/// An output format.
#[derive(ValueEnum, Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    /// A table.
    #[default]
    Table,
    /// A table with more columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

impl Format {
    /// Whether it is for programs.
    pub(crate) fn is_data(self) -> bool {
        matches!(self, Self::Json | Self::Yaml)
    }
}

/// `snapshot FILE` is the Go plugin's form of `snapshot save FILE`.
#[derive(Args, Debug)]
pub struct SnapshotArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub action: Option<SnapshotAction>,
    /// The same as save FILE
    #[arg(value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// What to do with a snapshot.
#[derive(Subcommand, Debug)]
pub enum SnapshotAction {
    /// Save a snapshot of a cluster. The file appears only when it is complete and verified
    Save {
        /// The file.
        file: PathBuf,
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
    },
    /// Check a snapshot file as a restore does, also a packed or encrypted one. Exit code 1 unless it is whole
    Status {
        /// The file.
        file: PathBuf,
        /// The private keys.
        #[command(flatten)]
        keys: backup::KeyArgs,
    },
}

/// What to do with alarms.
#[derive(Subcommand, Debug)]
pub enum AlarmAction {
    /// List the active alarms
    List {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Disarm NOSPACE alarms. etcd raises them again if the database is still full
    Disarm {
        /// The cluster.
        #[command(flatten)]
        arg: ClusterArg,
        /// Also disarm CORRUPT alarms. First replace the member whose data differs, which destroys its data
        #[arg(long)]
        corrupt: bool,
    },
}

/// A shell with completion.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shell {
    /// Bash.
    Bash,
    /// Zsh.
    Zsh,
    /// Fish.
    Fish,
    /// PowerShell.
    Powershell,
    /// The script that kubectl calls to complete a plugin's arguments.
    Kubectl,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_never_ignored_and_never_wins_over_a_cluster() {
        let check = |line: &str| Arguments::try_parse_from(line.split(' ')).unwrap().check();
        for good in [
            "etcd defrag db",
            "etcd defrag db --force",
            "etcd defrag --pod db-0",
            "etcd snapshot f --pod db-0",
            "etcd leave --pod db-0",
        ] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in [
            "defrag db",
            "alarm disarm db",
            "snapshot save f db",
            "move-leader",
            "pause",
            "resume",
            "restart",
            "recover",
            "volumes",
        ] {
            assert!(check(&format!("etcd --pod db-0 {bad}")).is_err(), "{bad}");
        }
    }
}
