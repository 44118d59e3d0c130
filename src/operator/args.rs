//! The command-line flags, including those of the Go operator for the same API group.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    path::PathBuf,
    time::Duration,
};

use clap::{
    ArgAction, Parser,
    builder::{BoolishValueParser, PossibleValuesParser, TypedValueParser as _},
};
use etcd_operator_api::{WhenDeleted, go_duration};
use etcd_operator_kubernetes::access::scope;
use kube::core::Selector;

/// Runs etcd clusters on Kubernetes through etcd's own membership API.
#[derive(Debug, Clone, Parser)]
#[command(name = "etcd-operator", version, args_override_self = true, term_width = 0)]
pub(crate) struct Args {
    /// Address for /metrics: host:port, or :port for all interfaces. 0 disables it.
    #[arg(long, default_value = ":8080")]
    pub(crate) metrics_bind_address: String,

    /// Serve /metrics over HTTPS, and only to accounts that RBAC allows to get /metrics. The chart and the manifests set it.
    #[arg(long, default_value = "false", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) metrics_secure: bool,

    /// Serve per-cluster metrics, about 15 series for each cluster. With false, only fleet-wide sums are served.
    #[arg(long, default_value = "true", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) metrics_per_cluster: bool,

    /// Address for /healthz and /readyz, in the same form. 0 disables them.
    #[arg(long, default_value = ":8081")]
    pub(crate) health_probe_bind_address: String,

    /// Enable leader election with a Lease, so that two operators never act at once. Disable it only if no other operator
    /// can run.
    #[arg(long, default_value = "true", default_missing_value = "true", num_args = 0..=1, require_equals = true,
          action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) leader_elect: bool,

    /// Namespace of the Lease. Default: the operator's own, or that of the kubeconfig's context.
    #[arg(long, env = "POD_NAMESPACE")]
    pub(crate) leader_elect_namespace: Option<String>,

    /// Image of the operator, which also takes and restores snapshots. Default: that of the operator's own Pod.
    #[arg(long, env = "OPERATOR_IMAGE")]
    pub(crate) operator_image: Option<String>,

    /// Repository of the etcd image, without a tag.
    #[arg(long, env = "ETCD_IMAGE_REPOSITORY", default_value = "quay.io/coreos/etcd")]
    pub(crate) etcd_image_repository: String,

    /// Other repositories that an EtcdCluster may name in imageRepository, separated by commas. One that ends with a slash
    /// allows all below it.
    #[arg(long, env = "ALLOWED_ETCD_IMAGE_REPOSITORIES", value_delimiter = ',')]
    pub(crate) allowed_etcd_image_repositories: Vec<String>,

    /// What happens to the volumes of a deleted EtcdCluster whose spec has no storage.whenDeleted. It applies to existing clusters too.
    #[arg(long, env = "ETCD_OPERATOR_DEFAULT_WHEN_DELETED", default_value = "Retain",
          value_parser = PossibleValuesParser::new(["Retain", "Delete"])
              .map(|word| if word == "Delete" { WhenDeleted::Delete } else { WhenDeleted::Retain }))]
    pub(crate) default_when_deleted: WhenDeleted,

    /// Maximum number of clusters that may replace a lost member at once. 0 disables replacement.
    #[arg(long, default_value = "5")]
    pub(crate) max_concurrent_replacements: usize,

    /// Maximum number of clusters that may restart their members at once, at least 1. Further rollouts wait, unless they are
    /// urgent.
    #[arg(long, env = "ETCD_OPERATOR_MAX_CONCURRENT_ROLLOUTS", default_value = "20")]
    pub(crate) max_concurrent_rollouts: NonZeroUsize,

    /// Maximum number of calls to the API server at once, from 5 to 1000. Further calls wait. Lease renewals never wait.
    #[arg(long, default_value = "50", value_parser = clap::value_parser!(u16).range(5..=1_000))]
    pub(crate) max_api_calls: u16,

    /// Maximum number of clusters per second that get their first reconcile, such as after an operator restart.
    #[arg(long, default_value = "100")]
    pub(crate) max_starts_per_second: NonZeroU32,

    /// Maximum number of connections without TLS that stay open between probes, while clusters change or are unhealthy. Each
    /// takes about 45 kB. TLS connections and each cluster's standing connection do not count.
    #[arg(long, default_value = "150")]
    pub(crate) max_idle_connections: usize,

    /// Replace a member after its Node has been deleted or not Ready for this long, such as 30m or 1h30m. Set it longer than your
    /// longest repair. Minimum 1m. 0 replaces no voter. Default: 5m for a Node that is deleted with the member's volume, and never
    /// for a Node that is only not Ready.
    #[arg(long, env = "ETCD_OPERATOR_REPLACE_LOST_NODE_AFTER", value_parser = lost_node_time)]
    pub(crate) replace_lost_node_after: Option<Duration>,

    /// DNS domain of the Kubernetes cluster, for the SANs of certificates. Default: from /etc/resolv.conf, or cluster.local.
    #[arg(long)]
    pub(crate) cluster_domain: Option<String>,

    /// Lifetime of the certificates that the operator signs itself (selfSigned), such as 720h. Minimum 3m. They are renewed
    /// after two thirds of their lifetime. Those of spec.clients last nine times as long.
    #[arg(long, env = "ETCD_OPERATOR_SELF_SIGNED_LIFETIME", default_value = "2160h", value_parser = lifetime)]
    pub(crate) self_signed_lifetime: Duration,

    /// Namespaces to watch, separated by commas. Default: all.
    #[arg(long, env = "WATCH_NAMESPACE", value_delimiter = ',')]
    pub(crate) watch_namespace: Vec<String>,

    /// Manage only EtcdClusters with these labels, such as team=a,tier!=test. Default: all.
    #[arg(long, env = "ETCD_OPERATOR_WATCH_SELECTOR", value_parser = scope::selector)]
    pub(crate) watch_selector: Option<Selector>,

    /// Number of shards, from 1 to 32. The replicas divide them among themselves. With 1, one replica works and the others stand by.
    #[arg(long, env = "ETCD_OPERATOR_SHARDS", default_value = "1",
          value_parser = clap::value_parser!(u32).range(1..=32).try_map(NonZeroU32::try_from))]
    pub(crate) shards: NonZeroU32,

    /// Kubeconfig file. Default: KUBECONFIG, then ~/.kube/config, then the Pod's service account.
    #[arg(long)]
    pub(crate) kubeconfig: Option<PathBuf>,

    /// Log filter: a level such as debug, or target=level pairs separated by commas.
    #[arg(long, env = "ETCD_OPERATOR_LOG", default_value = "info")]
    pub(crate) log: String,

    /// Log plain text instead of JSON.
    #[arg(long, env = "ETCD_OPERATOR_LOG_TEXT", default_value = "false", default_missing_value = "true",
          num_args = 0..=1, require_equals = true, action = ArgAction::Set, value_parser = BoolishValueParser::new())]
    pub(crate) log_text: bool,
}

/// A member's restart takes up to half a minute. A shorter time could mistake a restart for a lost node.
const MIN_LOST_NODE_TIME: Duration = Duration::from_secs(60);

/// Certificates are backdated by five minutes. With a shorter lifetime they would be renewed as soon as they are signed.
const MIN_CERTIFICATE_LIFETIME: Duration = Duration::from_secs(3 * 60);

/// Parses --self-signed-lifetime.
fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = parse_duration(text)?;
    if lifetime >= MIN_CERTIFICATE_LIFETIME {
        Ok(lifetime)
    } else {
        Err(format!("{text:?} is too short: use at least 3m"))
    }
}

/// Parses --replace-lost-node-after.
fn lost_node_time(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration.is_zero() || duration >= MIN_LOST_NODE_TIME {
        Ok(duration)
    } else {
        Err(format!(
            "{text:?} is too short and could mistake a restart for a lost node: use 0, or at least 1m"
        ))
    }
}

/// Parses a Go duration or a whole number of seconds.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let seconds = text.parse::<u32>().ok().map(|seconds| Duration::from_secs(seconds.into()));
    seconds
        .or_else(|| go_duration(text))
        .ok_or_else(|| format!("invalid duration {text:?}: use 0, or a value such as 90s, 30m or 1h30m"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Args {
        Args::try_parse_from(std::iter::once("etcd-operator").chain(args.iter().copied())).unwrap()
    }

    #[test]
    fn the_lease_is_on_unless_turned_off() {
        assert!(parse(&[]).leader_elect);
    }

    #[test]
    fn the_time_for_a_lost_node_is_unset_or_zero_or_longer_than_a_restart() {
        let after = |args: &[&str]| parse(args).replace_lost_node_after.map(|after| after.as_secs());
        assert_eq!([after(&[]), after(&["--replace-lost-node-after=0"])], [None, Some(0)]);
        assert_eq!(after(&["--replace-lost-node-after=30m"]), Some(1_800));
        assert_eq!(after(&["--replace-lost-node-after", "2h"]), Some(7_200));
        assert_eq!(
            (lost_node_time("90"), lost_node_time("0h")),
            (Ok(Duration::from_secs(90)), Ok(Duration::ZERO))
        );
        for bad in ["", "m", "-1m", "1d", "59s", "1", "99999999999h", "5ä"] {
            assert!(lost_node_time(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn certificates_live_long_enough_not_to_be_signed_again_at_once() {
        assert_eq!(parse(&[]).self_signed_lifetime.as_secs(), 90 * 24 * 3_600);
        assert_eq!(lifetime("3m"), Ok(MIN_CERTIFICATE_LIFETIME));
        for bad in ["0", "179s", "2m", "long"] {
            assert!(lifetime(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_number_of_calls_that_would_stop_the_operator_or_limit_nothing_is_refused() {
        assert_eq!(parse(&[]).max_api_calls, 50);
        assert_eq!(parse(&["--max-api-calls", "200"]).max_api_calls, 200);
        for bad in ["0", "4", "1001", "-1", "many"] {
            let refused = Args::try_parse_from(["etcd-operator", &format!("--max-api-calls={bad}")]);
            let message = refused.unwrap_err().to_string();
            assert!(message.contains("--max-api-calls") && message.contains(bad), "{message}");
        }
    }

    // The numbers are those of Go's time.ParseDuration.
    #[test]
    fn a_limit_that_would_stop_all_rollouts_is_refused() {
        assert_eq!(parse(&[]).max_concurrent_rollouts.get(), 20);
        assert_eq!(parse(&["--max-concurrent-rollouts", "1"]).max_concurrent_rollouts.get(), 1);
        assert!(Args::try_parse_from(["etcd-operator", "--max-concurrent-rollouts=0"]).is_err());
    }

    #[test]
    fn a_duration_is_read_as_go_reads_it() {
        for (text, millis) in [
            ("1h30m", 5_400_000),
            ("30m1h", 5_400_000),
            ("1.5h", 5_400_000),
            (".5h", 1_800_000),
            ("1.h", 3_600_000),
            ("+2h0m0s", 7_200_000),
            ("1.5h30m", 7_200_000),
            ("1m500ms", 60_500),
            ("2000us1000\u{b5}s1000\u{3bc}s1000000ns", 5),
            ("0s", 0),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for bad in ["1h30", "1h-5m", "1e3s", ".h", "1..5h", "1H", "1h 30m", "+", "infh", "NaNs"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
        assert!(parse_duration(&format!("{}h", "9".repeat(400))).is_err());
    }
}
