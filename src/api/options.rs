//! etcd's tuning flags, and `additionalMetadata`. Shared by EtcdCluster, EtcdMember and `status.observed`.

use std::collections::BTreeMap;

use etcd_operator_core::disk;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    jwt::Jwt,
    tls_policy::{self, TlsVersion},
};

/// etcd's auto-compaction mode.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum AutoCompactionMode {
    /// Keep what is younger than the retention.
    Periodic,
    /// Keep as many revisions as the retention says.
    Revision,
}

/// `--log-level`. Absent means etcd's info.
// The CRD uses this text as the field's description.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Everything.
    Debug,
    /// etcd's own default.
    Info,
    /// Warnings and above.
    Warn,
    /// Errors and above.
    Error,
    /// Panics and fatal errors.
    Panic,
    /// Fatal errors only.
    Fatal,
}

/// `--metrics`: extensive adds histograms of each gRPC method. Absent means etcd's basic.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum MetricsDetail {
    /// etcd's own default.
    Basic,
    /// Histograms of each gRPC method too.
    Extensive,
}

/// `--backend-bbolt-freelist-type`. With array the file may grow less, and writes are slower if it has many free pages. Absent means
/// etcd's map.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum FreelistType {
    /// Reuses the lowest free pages first.
    Array,
    /// etcd's own default.
    Map,
}

/// A flag of etcd, and the minors of etcd 3 that know it under this name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flag {
    /// Without the dashes.
    pub name: &'static str,
    /// First minor.
    pub since: u32,
    /// Last minor.
    pub until: u32,
}

/// One option of etcd.
#[derive(Debug, Clone, Copy)]
pub struct EtcdOption {
    /// The field of `spec.options`.
    pub field: &'static str,
    /// The whole path of the field.
    pub path: &'static str,
    /// Its flag, under each name that it has had.
    pub flags: &'static [Flag],
    /// The smallest and the largest number that work, if it is a number with bounds.
    pub bounds: Option<(i64, i64)>,
    /// What the documentation says of its values.
    pub values: &'static str,
    /// etcd's own default, spelled like a value of the field. The spec diff treats a field with this value as absent.
    pub default: &'static str,
}

/// One row for each option. The CRD, the check of the spec, the command line and the documentation come from it.
macro_rules! options {
    ($( #[$about:meta] )+ pub struct EtcdOptions { $(
        $( #[$meta:meta] )+
        $name:ident $field:tt : $type:ty $( [$min:tt, $max:tt] )?,
        $( $flag:literal $since:literal..=$until:literal ),+ ;
        $values:literal, else $default:literal;
    )+ }) => {
        #[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
        $( #[$about] )+
        pub struct EtcdOptions { $(
            $( #[$meta] )+
            #[serde(rename = $field, default, skip_serializing_if = "Option::is_none")]
            $( #[schemars(range(min = $min, max = $max))] )?
            pub $name: Option<$type>,
        )+ }

        impl EtcdOptions {
    /// Whether `autoCompactionRetention` turns compaction off. etcd takes a zero in any unit for that.
    #[must_use]
    pub fn never_compacts(&self) -> bool {
        self.auto_compaction_retention.as_deref().is_some_and(|text| {
            text.parse::<i64>() == Ok(0) || crate::go_duration(text).is_some_and(|retention| retention.is_zero())
        })
    }

            /// Every option.
            pub const ALL: &'static [EtcdOption] = &[ $( EtcdOption {
                field: $field,
                path: concat!("spec.options.", $field),
                flags: &[ $( Flag { name: $flag, since: $since, until: $until } ),+ ],
                bounds: options!(@bounds $( $min, $max )?),
                values: $values,
                default: $default,
            } ),+ ];
        }
    };
    (@bounds) => { None };
    (@bounds $min:tt, $max:tt) => { Some(($min, $max)) };
}

// Where the bounds come from: etcd refuses a heartbeat of 0, and an election timeout below five heartbeats or above 50 s
// (`embed.Config.Validate`). Its own entries, such as a member's addresses, must fit into a request. gRPC counts a request and
// 512 KiB of overhead in 31 bits.
options! {
    /// etcd's tuning flags. The set is closed on purpose: a free map could override flags that membership depends on.
    #[x_kube(
        validation = Rule::new("(has(self.electionTimeoutMs) ? self.electionTimeoutMs : 1000) >= 5 * (has(self.heartbeatIntervalMs) ? self.heartbeatIntervalMs : 100)")
            .message("electionTimeoutMs must be at least 5 times heartbeatIntervalMs, or etcd does not start. Absent, they are 1000 and 100"),
        validation = Rule::new("!has(self.cipherSuites) || size(self.cipherSuites) == 0 || !has(self.tlsMinVersion) || self.tlsMinVersion != 'TLS1.3'")
            .message("cipherSuites cannot be combined with tlsMinVersion TLS1.3, whose suites are fixed. etcd would not start"),
        validation = Rule::new("!has(self.cipherSuites) || size(self.cipherSuites) == 0 || 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256' in self.cipherSuites || 'TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256' in self.cipherSuites")
            .message("cipherSuites needs TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256. HTTP/2 requires one, and etcd serves no client without it")
    )]
    pub struct EtcdOptions {
        /// `--quota-backend-bytes`: size of the database, in bytes, at which etcd stops taking writes.
        /// 0 means etcd's own default of 2 GiB. Absent means the same, or less if storage.size does not hold that.
        #[schemars(range(min = 0))]
        quota_backend_bytes "quotaBackendBytes": i64, "quota-backend-bytes" 5..=7;
        "from 0, which means etcd's default; [absent](space.md#quota-and-storage), what the volume holds", else "2 GiB";

        /// `--auto-compaction-mode`.
        auto_compaction_mode "autoCompactionMode": AutoCompactionMode, "auto-compaction-mode" 5..=7;
        "periodic or revision", else "periodic";

        /// `--auto-compaction-retention`: a duration such as 1h30m, or a bare number (hours in
        /// mode periodic, revisions in mode revision). In any case the operator compacts the oldest history when the
        /// database nears its quota or the memory limit. 0 turns both off.
        #[schemars(regex(pattern = crate::values::RETENTION))]
        auto_compaction_retention "autoCompactionRetention": String, "auto-compaction-retention" 5..=7;
        "a duration, or a number of hours or revisions; unless it is 0, the operator also [compacts](space.md#compaction)", else "off";

        /// `--snapshot-count`: committed Raft entries that etcd keeps in memory before it writes a Raft snapshot. Unrelated
        /// to EtcdSnapshot. Absent means as many as the volumes hold: see status.derivedSnapshotCount.
        #[schemars(range(min = 1))]
        snapshot_count "snapshotCount": i64, "snapshot-count" 5..=7;
        "from 1; [absent](space.md#quota-and-storage), what the volume holds", else "100000 in 3.5, 10000 since 3.6";

        /// `--heartbeat-interval`, in milliseconds: about the round trip between members. Absent means etcd's
        /// 100.
        heartbeat_interval_ms "heartbeatIntervalMs": i32 [1, 10_000], "heartbeat-interval" 5..=7;
        "1 to 10000", else "100";

        /// `--election-timeout`, in milliseconds: at least 5 times heartbeatIntervalMs, better 10 times. Absent
        /// means etcd's 1000.
        election_timeout_ms "electionTimeoutMs": i32 [5, 50_000], "election-timeout" 5..=7;
        "5 heartbeats to 50000", else "1000";

        /// `--max-request-bytes`: the largest request that etcd takes from a client, from 16 KiB. etcd advises 10 MiB at most.
        /// Absent means etcd's 1.5 MiB.
        max_request_bytes "maxRequestBytes": i64 [16_384, 2_146_959_359], "max-request-bytes" 5..=7;
        "from 16384; etcd advises 10485760 at most", else "1572864";

        /// `--max-txn-ops`: operations in one transaction. Absent means etcd's 128.
        max_txn_ops "maxTxnOps": i32 [1, 2_147_483_647], "max-txn-ops" 5..=7;
        "from 1", else "128";

        /// `--max-snapshots`: raft snapshot files that are kept. 0 keeps all. Absent means etcd's 5.
        max_snapshots "maxSnapshots": i32 [0, 2_147_483_647], "max-snapshots" 5..=7;
        "files; 0 keeps all", else "5";

        /// `--max-wals`: write-ahead log files of 64 MB that are kept. 0 keeps all. Absent means etcd's 5, or fewer if
        /// storage.size is below 1Gi.
        max_wals "maxWals": i32 [0, 2_147_483_647], "max-wals" 5..=7;
        "files of 64 MB; 0 keeps all, until the volume is full; [absent](space.md#quota-and-storage), what the volume holds", else "5";

        /// `--log-level`. Absent means etcd's info.
        log_level "logLevel": LogLevel, "log-level" 5..=7;
        "debug, info, warn, error, panic, fatal", else "info";

        /// `--metrics`: extensive adds histograms of each gRPC method. Absent means etcd's basic.
        metrics "metrics": MetricsDetail, "metrics" 5..=7;
        "basic, extensive", else "basic";

        /// `--watch-progress-notify-interval`: how often etcd sends its revision to an idle watcher. A Kubernetes API server
        /// needs a short interval to serve consistent lists from its cache. Absent means etcd's 10m.
        #[schemars(regex(pattern = crate::values::DURATION))]
        watch_progress_notify_interval "watchProgressNotifyInterval": String,
        "watch-progress-notify-interval" 6..=7, "experimental-watch-progress-notify-interval" 5..=6;
        "a duration; 5s for a Kubernetes API server", else "10m";

        /// With peer TLS: accept a peer from any address if its certificate has the SAN `*.<cluster>.<namespace>.svc`.
        /// Members then join without waiting for reverse DNS. Use it only with a CA that signs for this cluster's peers
        /// alone. Absent means true if the cluster got peer TLS without tls.peer, and else false.
        verify_peers_by_name "verifyPeersByName": bool,
        "peer-skip-client-san-verification" 6..=7, "experimental-peer-skip-client-san-verification" 5..=6;
        "true also sets `--peer-cert-allowed-hostname`", else "false";

        /// `--tls-min-version`, for clients and peers. Absent means etcd's TLS1.2.
        tls_min_version "tlsMinVersion": TlsVersion, "tls-min-version" 5..=7;
            "TLS1.2, TLS1.3", else "TLS1.2";

        /// `--cipher-suites`: the suites of TLS 1.2 that clients and peers may use, by Go's names. Absent means Go's defaults.
        #[schemars(schema_with = "tls_policy::cipher_suites")]
        cipher_suites "cipherSuites": Vec<String>, "cipher-suites" 5..=7;
            "suites of TLS 1.2, with one that has ECDHE and AES_128_GCM", else "Go's list";

        /// `--backend-bbolt-freelist-type`. Absent means etcd's map.
        backend_bbolt_freelist_type "backendBboltFreelistType": FreelistType, "backend-bbolt-freelist-type" 5..=7;
            "array, map", else "map";

        /// `--auth-token`: JSON Web Tokens, which stay valid when a member restarts. Absent means etcd's simple tokens. Only
        /// ttlSeconds can be changed after the cluster is created.
        jwt "jwt": Jwt, "auth-token" 5..=7;
        "a Secret with the key, the algorithm and a lifetime", else "simple";
    }
}

impl EtcdOptions {
    /// The backend quota in bytes. Both 0 and an absent value mean etcd's default.
    pub fn quota(options: Option<&Self>) -> u64 {
        let set = options.and_then(|options| u64::try_from(options.quota_backend_bytes?).ok());
        set.filter(|bytes| *bytes > 0).unwrap_or(disk::DEFAULT_QUOTA)
    }

    /// Bytes of the largest request.
    pub fn max_request(options: Option<&Self>) -> u64 {
        options.and_then(|options| u64::try_from(options.max_request_bytes?).ok()).unwrap_or(3 << 19)
    }

    /// Bytes that the WAL may take by `maxWals`: the files that are kept, and one that is preallocated.
    pub fn max_wal_bytes(options: Option<&Self>) -> Option<u64> {
        Some((u64::try_from(options?.max_wals?).ok()? + 1) * disk::WAL_FILE)
    }

    /// Bytes that the WAL may take on a volume of this size.
    pub fn wal_bytes(options: Option<&Self>, volume: u64) -> u64 {
        Self::max_wal_bytes(options).unwrap_or(disk::wal_for(volume))
    }

    /// The options that are set, with their values as etcd reads them. 0 means etcd's default, like an absent option, and is
    /// left out. Only for a number of files does 0 mean unlimited.
    pub fn set(&self) -> impl Iterator<Item = (&'static EtcdOption, String)> {
        let mut values = serde_json::to_value(self).unwrap_or_default();
        if let Some(jwt) = &self.jwt {
            values["jwt"] = jwt.flag().into();
        }
        if let Some(suites) = &self.cipher_suites {
            values["cipherSuites"] = suites.join(",").into();
        }
        Self::ALL.iter().filter_map(move |option| {
            let value = values.get(option.field).filter(|value| *value != "")?;
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            (text != "0" || matches!(option.field, "maxWals" | "maxSnapshots")).then_some((option, text))
        })
    }

    /// The values that etcd would not start with, each with a message. The CRD rejects them too, so this catches objects
    /// that were stored under an older CRD.
    pub(crate) fn invalid(&self) -> Vec<(&'static str, String)> {
        let values = serde_json::to_value(self).unwrap_or_default();
        let out_of_bounds = |option: &EtcdOption| {
            let ((min, max), value) = (option.bounds?, values.get(option.field)?.as_i64()?);
            let why = || format!("{value} is out of bounds. Choose {min} to {max}");
            (!(min..=max).contains(&value)).then(|| (option.path, why()))
        };
        let mut found: Vec<_> = Self::ALL.iter().filter_map(out_of_bounds).collect();
        let heartbeat = i64::from(self.heartbeat_interval_ms.unwrap_or(100));
        let election = i64::from(self.election_timeout_ms.unwrap_or(1_000));
        if 5 * heartbeat > election {
            let why = format!(
                "an election timeout of {election} ms is less than 5 heartbeats of {heartbeat} ms. Set electionTimeoutMs to {} or more",
                5 * heartbeat
            );
            found.push(("spec.options.electionTimeoutMs", why));
        }
        found
    }
}

/// Labels and annotations for every object that the operator creates for a cluster. The operator's own keys win, and keys
/// under `etcd-operator.cozystack.io/` are dropped.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
pub struct AdditionalMetadata {
    /// Extra labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::metadata_entries")]
    pub labels: BTreeMap<String, String>,

    /// Extra annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::metadata_entries")]
    pub annotations: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn fields(options: Value) -> Vec<&'static str> {
        let options: EtcdOptions = serde_json::from_value(options).unwrap();
        options.invalid().into_iter().map(|(field, _)| field).collect()
    }

    #[test]
    fn every_number_is_refused_just_beyond_its_bounds_and_taken_at_them() {
        for (field, min, max) in [
            ("maxRequestBytes", 16_384, 2_146_959_359),
            ("maxTxnOps", 1, i32::MAX),
            ("maxSnapshots", 0, i32::MAX),
            ("maxWals", 0, i32::MAX),
        ] {
            for good in [min, max] {
                assert_eq!(fields(json!({ field: good })), [""; 0], "{field} {good}");
            }
            for bad in [min - 1, -1].into_iter().chain(max.checked_add(1)) {
                assert_eq!(fields(json!({ field: bad })), [format!("spec.options.{field}")], "{field} {bad}");
            }
        }
        let most = json!({"heartbeatIntervalMs": 10_000, "electionTimeoutMs": 50_000});
        assert_eq!(fields(most), [""; 0]);
        assert_eq!(fields(json!({"electionTimeoutMs": 50_001})), ["spec.options.electionTimeoutMs"]);
        assert_eq!(fields(json!({"heartbeatIntervalMs": 0})), ["spec.options.heartbeatIntervalMs"]);
    }

    #[test]
    fn an_election_timeout_is_five_heartbeats_also_where_one_of_them_is_etcds_default() {
        let both =
            |heartbeat, election| json!({"heartbeatIntervalMs": heartbeat, "electionTimeoutMs": election});
        assert_eq!(fields(both(100, 500)), [""; 0]);
        assert_eq!(fields(both(1, 5)), [""; 0]);
        assert_eq!(fields(both(100, 499)), ["spec.options.electionTimeoutMs"]);
        assert_eq!(fields(json!({"electionTimeoutMs": 500})), [""; 0]);
        assert_eq!(fields(json!({"electionTimeoutMs": 499})), ["spec.options.electionTimeoutMs"]);
        assert_eq!(fields(json!({"heartbeatIntervalMs": 200})), [""; 0]);
        assert_eq!(fields(json!({"heartbeatIntervalMs": 201})), ["spec.options.electionTimeoutMs"]);
        let extreme = fields(both(i32::MAX, i32::MIN));
        assert!(extreme.contains(&"spec.options.electionTimeoutMs"), "{extreme:?}");
    }

    #[test]
    fn zero_reaches_etcd_only_where_it_is_not_the_default() {
        let options: EtcdOptions =
            serde_json::from_value(json!({"maxWals": 0, "quotaBackendBytes": 0})).unwrap();
        assert_eq!(options.set().map(|(option, _)| option.field).collect::<Vec<_>>(), ["maxWals"]);
    }

    #[test]
    fn what_is_wrong_is_said_with_what_to_do() {
        let options: EtcdOptions =
            serde_json::from_value(json!({"maxWals": -1, "electionTimeoutMs": 7})).unwrap();
        for (field, why) in options.invalid() {
            assert!(why.contains(". Choose ") || why.contains(". Set "), "{field}: {why}");
        }
    }
}
