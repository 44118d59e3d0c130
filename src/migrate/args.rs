//! The command line, in the words of `--help`. Every flag of the Go operator's tool is here and means what it meant. Does no
//! I/O.

use std::{path::PathBuf, time::Duration};

use clap::{
    ArgAction, Args, Parser, Subcommand, ValueEnum,
    builder::{BoolishValueParser, OsStringValueParser, TypedValueParser as _},
};
use etcd_operator_api::{PvcSnapshotLocation, S3SnapshotLocation, SnapshotLocation};
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::SignedDuration};

/// Moves etcd clusters of the old API (etcd.aenix.io/v1alpha1), of a StatefulSet or of the Bitnami chart to
/// etcd-operator.cozystack.io/v1alpha2.
///
/// The members keep running, on the same volumes. Without --apply nothing is changed: the plan is shown. Scale both operators
/// to zero first.
#[derive(Parser, Debug, Clone)]
#[command(name = "etcd-migrate", disable_help_subcommand = true, args_conflicts_with_subcommands = true)]
pub struct Arguments {
    /// What to do instead.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// What to migrate and how.
    #[command(flatten)]
    pub options: Options,
}

/// What to do instead of migrating.
#[derive(Subcommand, Debug, Clone)]
pub enum Command {
    /// Print the version of this tool
    Version,
}

/// How a plan is shown.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// For a person.
    Text,
    /// For a program.
    Json,
    /// The same.
    Yaml,
}

/// What to migrate and how.
#[derive(Args, Debug, Clone)]
pub struct Options {
    /// Kubeconfig file. Default: KUBECONFIG, then ~/.kube/config, then the Pod's service account
    // Empty means the Pod's service account, as in the Go tool.
    #[arg(short, long, value_name = "FILE", value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig
    #[arg(long)]
    pub context: Option<String>,
    /// Only clusters of this namespace. Default: all namespaces
    #[arg(short, long)]
    pub namespace: Option<String>,
    /// Only the cluster of this name. May be repeated
    #[arg(long = "cluster", value_name = "NAME")]
    pub clusters: Vec<String>,
    /// Migrate this StatefulSet, your own or the Bitnami chart's, in place of clusters of the old API
    #[arg(long, value_name = "NAME", requires = "namespace", conflicts_with = "clusters")]
    pub statefulset: Option<String>,
    /// Show the plan in this form
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,

    /// Carry the plan out
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub apply: bool,
    /// Do not ask before the first change
    #[arg(short, long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub yes: bool,
    /// Roll back a migration that has not deleted the StatefulSet yet. Needs --apply too
    #[arg(long)]
    pub rollback: bool,

    /// Deployment of the old operator, which must be down [default: etcd-operator-system/etcd-operator-controller-manager]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub legacy_controller: Option<String>,
    /// Deployment of the new operator, which must be down too [default: etcd-operator-system/etcd-operator]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub new_controller: Option<String>,
    /// Do not check that both operators are down
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub skip_controller_check: bool,

    /// Version of etcd for every cluster, such as 3.5.21. Default: the one that its members run
    #[arg(long, value_name = "X.Y.Z")]
    pub version: Option<String>,
    /// Secret with the password of etcd's user root, in the namespace of each cluster with authentication. Default: a new one
    #[arg(long, value_name = "SECRET")]
    pub auth_secret: Option<String>,

    /// Where the data goes first.
    #[command(flatten)]
    pub backup: Backup,
}

/// Where the data of each cluster is saved before anything is changed.
#[derive(Args, Debug, Clone)]
pub struct Backup {
    /// Migrate without a backup
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub skip_backup: bool,
    /// Save a snapshot of each cluster to this folder of this machine. Default: the current one, unless another place is given
    #[arg(long, value_name = "FOLDER")]
    pub backup_dir: Option<PathBuf>,
    /// Image of this operator, which stores snapshots. Default: that of --new-controller
    #[arg(long)]
    pub agent_image: Option<String>,
    /// How long the backup of one cluster may take
    #[arg(long, default_value = "30m", value_parser = duration)]
    pub backup_timeout: Duration,
    /// S3: endpoint
    #[arg(long, value_name = "URL")]
    pub backup_s3_endpoint: Option<String>,
    /// S3: bucket
    #[arg(long, value_name = "NAME")]
    pub backup_s3_bucket: Option<String>,
    /// S3: folder in the bucket
    #[arg(long, value_name = "PREFIX")]
    pub backup_s3_key: Option<String>,
    /// S3: region
    #[arg(long, value_name = "REGION")]
    pub backup_s3_region: Option<String>,
    /// S3: the bucket is in the path of the URL, not in the host name
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub backup_s3_force_path_style: bool,
    /// S3: Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in the namespace of each cluster
    #[arg(long, value_name = "SECRET")]
    pub backup_s3_credentials_secret: Option<String>,
    /// Volume: PersistentVolumeClaim in the namespace of each cluster
    #[arg(long, value_name = "CLAIM")]
    pub backup_pvc_claim: Option<String>,
    /// Volume: folder in it
    #[arg(long, value_name = "FOLDER")]
    pub backup_pvc_subpath: Option<String>,
}

/// Where a backup goes.
#[derive(Debug, Clone, PartialEq)]
pub enum Place {
    /// Nowhere.
    Nowhere,
    /// To a folder of this machine.
    Here(PathBuf),
    /// To where the operator's agent can write.
    There(SnapshotLocation),
}

fn duration(text: &str) -> Result<Duration, String> {
    let parsed = text.parse::<SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
    parsed.filter(|time| !time.is_zero()).ok_or_else(|| format!("{text:?} is no time such as 30m or 2h"))
}

impl Backup {
    /// The one place that was chosen.
    ///
    /// # Errors
    /// What does not fit together, and what to do.
    pub fn place(&self) -> Result<Place, String> {
        let s3 = [&self.backup_s3_endpoint, &self.backup_s3_bucket, &self.backup_s3_credentials_secret];
        let details = [&self.backup_s3_key, &self.backup_s3_region].into_iter().any(Option::is_some);
        let wants_s3 = details || self.backup_s3_force_path_style || s3.into_iter().any(Option::is_some);
        let wants_pvc = self.backup_pvc_claim.is_some() || self.backup_pvc_subpath.is_some();
        let chosen = [self.skip_backup, self.backup_dir.is_some(), wants_s3, wants_pvc];
        if chosen.into_iter().filter(|is| *is).count() > 1 {
            return Err(
                "more than one place for the backup. Choose one of --backup-dir, --backup-s3-..., --backup-pvc-... and --skip-backup"
                    .to_owned(),
            );
        }
        if self.skip_backup {
            return Ok(Place::Nowhere);
        }
        if wants_s3 {
            let (Some(endpoint), Some(bucket), Some(secret)) = (s3[0].clone(), s3[1].clone(), s3[2].clone())
            else {
                return Err(
                    "a backup to S3 needs --backup-s3-endpoint, --backup-s3-bucket and --backup-s3-credentials-secret"
                        .to_owned(),
                );
            };
            let s3 = S3SnapshotLocation {
                endpoint,
                bucket,
                key: self.backup_s3_key.clone(),
                credentials_secret_ref: LocalObjectReference { name: secret },
                region: self.backup_s3_region.clone(),
                force_path_style: self.backup_s3_force_path_style,
            };
            return Ok(Place::There(SnapshotLocation { s3: Some(s3), pvc: None }));
        }
        if wants_pvc {
            let Some(claim_name) = self.backup_pvc_claim.clone() else {
                return Err("--backup-pvc-subpath needs --backup-pvc-claim".to_owned());
            };
            let pvc = PvcSnapshotLocation { claim_name, sub_path: self.backup_pvc_subpath.clone() };
            return Ok(Place::There(SnapshotLocation { s3: None, pvc: Some(pvc) }));
        }
        Ok(Place::Here(self.backup_dir.clone().unwrap_or_else(|| PathBuf::from("."))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Options {
        let words = std::iter::once("etcd-migrate").chain(line.split_whitespace());
        Arguments::try_parse_from(words).unwrap_or_else(|e| panic!("{line}: {e}")).options
    }

    // One line for each flag of the Go tool, in the forms that its users have in their scripts.
    #[test]
    fn every_flag_of_the_go_tool_is_understood() {
        let options = parse(
            "-k a -n b --apply --yes --legacy-controller a/b --new-controller=c/d --skip-controller-check --version 3.5.21 \
             --auth-secret s --agent-image i --backup-timeout 1h30m --backup-s3-endpoint e --backup-s3-bucket b \
             --backup-s3-key k --backup-s3-region r --backup-s3-force-path-style --backup-s3-credentials-secret c",
        );
        assert!(options.apply && options.yes && options.skip_controller_check);
        assert_eq!(options.backup.backup_timeout, Duration::from_secs(5400));
        assert!(matches!(options.backup.place(), Ok(Place::There(place)) if place.s3.is_some()));
        let options = parse("--kubeconfig= --apply=false -y --backup-pvc-claim c --backup-pvc-subpath s");
        assert!(!options.apply && options.yes);
        assert!(matches!(options.backup.place(), Ok(Place::There(place)) if place.pvc.is_some()));
        assert_eq!(parse("--apply --skip-backup").backup.place(), Ok(Place::Nowhere));
        let version = Arguments::try_parse_from(["etcd-migrate", "version"]).unwrap();
        assert!(matches!(version.command, Some(Command::Version)));
    }

    #[test]
    fn a_backup_has_one_place_with_all_that_it_needs() {
        assert_eq!(parse("").backup.place(), Ok(Place::Here(PathBuf::from("."))));
        for (line, word) in [
            ("--skip-backup --backup-dir /a", "Choose one"),
            ("--backup-pvc-claim c --backup-s3-bucket b", "Choose one"),
            ("--backup-s3-bucket b", "--backup-s3-endpoint"),
            ("--backup-pvc-subpath s", "--backup-pvc-claim"),
        ] {
            assert!(parse(line).backup.place().unwrap_err().contains(word), "{line}");
        }
        assert!(duration("0s").is_err() && duration("-1m").is_err() && duration("soon").is_err());
    }
}
