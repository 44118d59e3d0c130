//! The command line. The doc comments are the text of `--help`. Every flag of the Go operator's tool exists here, with the
//! same meaning.

use std::{path::PathBuf, time::Duration};

use clap::{
    ArgAction, Args, Parser, Subcommand, ValueEnum,
    builder::{BoolishValueParser, OsStringValueParser, TypedValueParser as _},
};
use etcd_operator_api::{
    CaSecretRef, PvcSnapshotLocation, S3SnapshotLocation, SnapshotLocation, go_duration,
};
use k8s_openapi::api::core::v1::LocalObjectReference;

/// Migrates etcd clusters of the old API (etcd.aenix.io/v1alpha1), of a StatefulSet or of the Bitnami chart to
/// etcd-operator.cozystack.io/v1alpha2.
///
/// The members keep running on the same volumes. Without --apply, the tool only shows the plan. For clusters of the old API,
/// scale both operators to zero first. With --statefulset, the operator may keep running.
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
    /// For reading.
    Text,
    /// For scripts.
    Json,
    /// For scripts, and to read every change.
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
    /// Migrate this StatefulSet, your own or the Bitnami chart's, instead of clusters of the old API
    #[arg(long, value_name = "NAME", requires = "namespace", conflicts_with = "clusters")]
    pub statefulset: Option<String>,
    /// Output format of the plan
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    pub output: Output,

    /// Apply the plan
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub apply: bool,
    /// Do not ask for confirmation
    #[arg(short, long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub yes: bool,
    /// Roll back a migration that has not deleted the StatefulSet yet. Needs --apply too
    #[arg(long)]
    pub rollback: bool,

    /// Deployment of the old operator, which must be scaled to zero [default:
    /// etcd-operator-system/etcd-operator-controller-manager]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub legacy_controller: Option<String>,
    /// Deployment of the new operator, which must be scaled to zero too [default: etcd-operator-system/etcd-operator]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub new_controller: Option<String>,
    /// Do not check that both operators are scaled to zero. --statefulset needs no such check
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub skip_controller_check: bool,

    /// etcd version for every cluster, such as 3.5.21. Default: the version that the members run
    #[arg(long, value_name = "X.Y.Z")]
    pub version: Option<String>,
    /// Secret with the password of etcd's root user, in the namespace of each cluster with authentication. Default: a new
    /// Secret
    #[arg(long, value_name = "SECRET")]
    pub auth_secret: Option<String>,
    /// Migrate a StatefulSet whose etcd takes passwords without TLS. Sets auth.allowPlaintext
    #[arg(long)]
    pub allow_plaintext_auth: bool,

    /// The backup before the migration.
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
    /// Save a snapshot of each cluster to this local folder. Default: the current folder, unless another destination is
    /// given
    #[arg(long, value_name = "FOLDER")]
    pub backup_dir: Option<PathBuf>,
    /// Operator image for the Pod that stores the snapshot. Default: the image of --new-controller
    #[arg(long)]
    pub agent_image: Option<String>,
    /// Timeout for the backup of one cluster
    #[arg(long, default_value = "30m", value_parser = duration)]
    pub backup_timeout: Duration,
    /// S3: endpoint
    #[arg(long, value_name = "URL")]
    pub backup_s3_endpoint: Option<String>,
    /// S3: bucket
    #[arg(long, value_name = "NAME")]
    pub backup_s3_bucket: Option<String>,
    /// S3: key prefix in the bucket
    #[arg(long, value_name = "PREFIX")]
    pub backup_s3_key: Option<String>,
    /// S3: region
    #[arg(long, value_name = "REGION")]
    pub backup_s3_region: Option<String>,
    /// S3: use path-style URLs, with the bucket in the path instead of the host name
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub backup_s3_force_path_style: bool,
    /// S3: Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in the namespace of each cluster
    #[arg(long, value_name = "SECRET")]
    pub backup_s3_credentials_secret: Option<String>,
    /// S3: Secret with the CAs of the endpoint, in the namespace of each cluster
    #[arg(long, value_name = "SECRET")]
    pub backup_s3_ca_secret: Option<String>,
    /// S3: key of the CAs in that Secret. Default: ca.crt
    #[arg(long, value_name = "KEY", requires = "backup_s3_ca_secret")]
    pub backup_s3_ca_key: Option<String>,
    /// S3: accept any certificate of the endpoint
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new(), hide_default_value = true,
          hide_possible_values = true)]
    pub backup_s3_insecure_skip_tls_verify: bool,
    /// PVC: name of a PersistentVolumeClaim in the namespace of each cluster
    #[arg(long, value_name = "CLAIM")]
    pub backup_pvc_claim: Option<String>,
    /// PVC: folder in the volume
    #[arg(long, value_name = "FOLDER")]
    pub backup_pvc_subpath: Option<String>,
}

/// Where a backup goes.
#[derive(Debug, Clone, PartialEq)]
pub enum Destination {
    /// No backup.
    Skip,
    /// A local folder.
    Local(PathBuf),
    /// S3 or a PVC, written by the operator's agent.
    Agent(SnapshotLocation),
}

/// Flags that override, for all clusters, what the migration would choose.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// The version of etcd.
    pub version: Option<String>,
    /// The Secret with the password of root.
    pub auth_secret: Option<String>,
    /// Whether passwords may cross the network unencrypted.
    pub allow_plaintext_auth: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    go_duration(text)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| format!("{text:?} is not a duration such as 30m or 2h"))
}

impl Backup {
    /// The destination that the flags select.
    ///
    /// # Errors
    /// If the flags conflict or are incomplete.
    pub fn destination(&self) -> Result<Destination, String> {
        let s3 = [&self.backup_s3_endpoint, &self.backup_s3_bucket, &self.backup_s3_credentials_secret];
        let details = [&self.backup_s3_key, &self.backup_s3_region, &self.backup_s3_ca_secret];
        let switches = self.backup_s3_force_path_style || self.backup_s3_insecure_skip_tls_verify;
        let wants_s3 = switches || s3.into_iter().chain(details).any(Option::is_some);
        let wants_pvc = self.backup_pvc_claim.is_some() || self.backup_pvc_subpath.is_some();
        let chosen = [self.skip_backup, self.backup_dir.is_some(), wants_s3, wants_pvc];
        if chosen.into_iter().filter(|is| *is).count() > 1 {
            return Err(
                "more than one backup destination. Choose one of --backup-dir, --backup-s3-..., --backup-pvc-... and --skip-backup"
                    .to_owned(),
            );
        }
        if self.skip_backup {
            return Ok(Destination::Skip);
        }
        if wants_s3 {
            let (Some(endpoint), Some(bucket), Some(secret)) = (s3[0].clone(), s3[1].clone(), s3[2].clone())
            else {
                return Err(
                    "a backup to S3 needs --backup-s3-endpoint, --backup-s3-bucket and --backup-s3-credentials-secret"
                        .to_owned(),
                );
            };
            let ca = self.backup_s3_ca_secret.clone().filter(|name| !name.is_empty());
            if ca.is_some() && self.backup_s3_insecure_skip_tls_verify {
                return Err("choose --backup-s3-ca-secret or --backup-s3-insecure-skip-tls-verify".to_owned());
            }
            let key =
                self.backup_s3_ca_key.as_deref().filter(|key| !key.is_empty()).unwrap_or("ca.crt").to_owned();
            let s3 = S3SnapshotLocation {
                endpoint,
                bucket,
                key: self.backup_s3_key.clone(),
                credentials_secret_ref: LocalObjectReference { name: secret },
                region: self.backup_s3_region.clone(),
                force_path_style: self.backup_s3_force_path_style,
                ca_secret_ref: ca.map(|name| Box::new(CaSecretRef { name, key, optional: false })),
                insecure_skip_tls_verify: self.backup_s3_insecure_skip_tls_verify,
            };
            return Ok(Destination::Agent(SnapshotLocation { s3: Some(s3), ..Default::default() }));
        }
        if wants_pvc {
            let Some(claim_name) = self.backup_pvc_claim.clone() else {
                return Err("--backup-pvc-subpath needs --backup-pvc-claim".to_owned());
            };
            let pvc = PvcSnapshotLocation { claim_name, sub_path: self.backup_pvc_subpath.clone() };
            return Ok(Destination::Agent(SnapshotLocation { pvc: Some(pvc), ..Default::default() }));
        }
        Ok(Destination::Local(self.backup_dir.clone().unwrap_or_else(|| PathBuf::from("."))))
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
        assert!(
            matches!(options.backup.destination(), Ok(Destination::Agent(destination)) if destination.s3.is_some())
        );
        let options = parse("--kubeconfig= --apply=false -y --backup-pvc-claim c --backup-pvc-subpath s");
        assert!(!options.apply && options.yes);
        assert!(
            matches!(options.backup.destination(), Ok(Destination::Agent(destination)) if destination.pvc.is_some())
        );
        assert_eq!(parse("--apply --skip-backup").backup.destination(), Ok(Destination::Skip));
        let version = Arguments::try_parse_from(["etcd-migrate", "version"]).unwrap();
        assert!(matches!(version.command, Some(Command::Version)));
    }

    #[test]
    fn an_s3_store_has_a_ca_or_is_not_verified() {
        let s3 = "--backup-s3-endpoint e --backup-s3-bucket b --backup-s3-credentials-secret c --backup-s3-";
        let read = |flags: &str| match parse(&format!("{s3}{flags}")).backup.destination()? {
            Destination::Agent(SnapshotLocation { s3: Some(s3), .. }) => Ok::<_, String>((
                s3.ca_secret_ref.map(|ca| format!("{}/{}", ca.name, ca.key)),
                s3.insecure_skip_tls_verify,
            )),
            other => panic!("{other:?}"),
        };
        assert_eq!(read("ca-secret a"), Ok((Some("a/ca.crt".into()), false)));
        assert_eq!(read("ca-secret a --backup-s3-ca-key k"), Ok((Some("a/k".into()), false)));
        assert_eq!(read("insecure-skip-tls-verify"), Ok((None, true)));
        assert!(read("insecure-skip-tls-verify --backup-s3-ca-secret a").is_err());
        assert!(Arguments::try_parse_from(["etcd-migrate", "--backup-s3-ca-key=k"]).is_err());
    }

    #[test]
    fn a_backup_has_one_place_with_all_that_it_needs() {
        assert_eq!(parse("").backup.destination(), Ok(Destination::Local(PathBuf::from("."))));
        for (line, word) in [
            ("--skip-backup --backup-dir /a", "Choose one"),
            ("--backup-pvc-claim c --backup-s3-bucket b", "Choose one"),
            ("--backup-s3-bucket b", "--backup-s3-endpoint"),
            ("--backup-pvc-subpath s", "--backup-pvc-claim"),
        ] {
            assert!(parse(line).backup.destination().unwrap_err().contains(word), "{line}");
        }
        assert!(duration("0s").is_err() && duration("-1m").is_err() && duration("soon").is_err());
    }
}
