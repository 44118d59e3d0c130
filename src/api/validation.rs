//! Validation of a spec beyond what the API server can check.
//!
//! The CRD's CEL rules reject most mistakes before they are stored. These functions catch what CEL cannot express, and
//! objects that were stored under an older CRD.

use etcd_operator_core::{patches::HEALTH_ENDPOINTS, version::EtcdVersion};

use crate::names::check_cluster_name;
use crate::{
    AutoCompactionMode, EtcdCluster, EtcdClusterSpec, EtcdOptions, StorageMedium, bytes, go_duration,
};

/// An invalid field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// Path of the field.
    pub field: &'static str,
    /// One sentence for a condition: what is wrong and what to do.
    pub why: String,
}

/// Newest minor release whose flags are known.
const NEWEST_MINOR: u32 = 7;

impl EtcdClusterSpec {
    /// All invalid fields of the spec.
    #[must_use]
    pub fn invalid(&self) -> Vec<Invalid> {
        let mut found = Vec::new();
        let mut add = |field, why: Option<String>| found.extend(why.map(|why| Invalid { field, why }));
        add("spec.version", bad_version(&self.version));
        add(
            "spec.replicas",
            (self.replicas < 0).then(|| "replicas is negative. Set it to 0 or more".to_owned()),
        );
        add(
            "spec.replicas",
            (self.replicas == 0 && self.storage.medium == StorageMedium::Memory).then(|| {
                "replicas is 0 and storage.medium is Memory: a pause would delete the data. Set replicas to 1 or more. Deleting the cluster destroys the data too"
                    .to_owned()
            }),
        );
        add("spec.storage.size", bad_size(self));
        add("spec.auth", bad_auth(self));
        for (field, why) in without_source(self) {
            add(field, Some(why));
        }
        if let Some(options) = &self.options {
            add("spec.options.autoCompactionRetention", bad_retention(options));
            add("spec.options.watchProgressNotifyInterval", bad_interval(options));
            for (field, why) in options.invalid() {
                add(field, Some(why));
            }
        }
        found
    }
}

impl EtcdCluster {
    /// All invalid fields of the object: its name, its quantities, a tmpfs that etcd cannot start on, and [`EtcdClusterSpec::invalid`].
    #[must_use]
    pub fn invalid(&self) -> Vec<Invalid> {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let name =
            check_cluster_name(name).err().map(|e| Invalid { field: "metadata.name", why: e.to_string() });
        // A volume may be larger than its claim, but a tmpfs is not. A cluster that has formed anyway is still managed.
        let formed = self.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
        let tmpfs = self
            .spec
            .too_small_for_wal()
            .filter(|_| self.spec.storage.medium == StorageMedium::Memory && !formed);
        let tmpfs = tmpfs.map(|why| Invalid { field: "spec.storage.size", why });
        let quantities = self.implausible().filter(|it| !it.is_applied);
        let quantities = quantities.map(|it| Invalid { field: it.field, why: it.why });
        name.into_iter().chain(self.spec.invalid()).chain(quantities).chain(tmpfs).collect()
    }
}

fn bad_version(version: &str) -> Option<String> {
    let Ok(parsed) = version.parse::<EtcdVersion>() else {
        return Some(format!("{version:?} is not a version. Write three numbers, such as 3.6.18"));
    };
    if let Some(oldest) = HEALTH_ENDPOINTS.missing_in(parsed) {
        return Some(format!(
            "etcd {version} is older than {oldest} and lacks the health endpoints that the operator needs. Choose {oldest} or newer"
        ));
    }
    if parsed.major != 3 || parsed.minor > NEWEST_MINOR {
        return Some(format!(
            "this build does not support etcd {version}. Choose a release of 3.5, 3.6 or 3.7, such as 3.6.18"
        ));
    }
    None
}

fn bad_size(spec: &EtcdClusterSpec) -> Option<String> {
    let size = &spec.storage.size;
    match bytes(size) {
        None => Some(format!("{:?} is not a quantity. Write a size such as 10Gi", size.0)),
        // No provisioner creates an empty volume, and a tmpfs of size 0 would have no limit.
        Some(value) if value <= 0 => Some(format!("storage.size is {}. It must be greater than 0", size.0)),
        Some(_) => None,
    }
}

/// An API server prunes the fields that its CRD does not know. What remains would restart the members without certificates.
fn without_source(spec: &EtcdClusterSpec) -> Vec<(&'static str, String)> {
    let Some(tls) = &spec.tls else { return Vec::new() };
    let client = tls.client.as_ref().is_some_and(|client| {
        client.server_secret_ref.is_none() && client.cert_manager.is_none() && client.self_signed.is_none()
    });
    let peer = tls.peer.as_ref().is_some_and(|peer| *peer == crate::PeerTls::default());
    let why = |port| {
        format!(
            "{port} names no certificates. The CustomResourceDefinitions may be older than the operator: install those that belong to it"
        )
    };
    [("spec.tls.client", "tls.client", client), ("spec.tls.peer", "tls.peer", peer)]
        .into_iter()
        .filter(|(_, _, empty)| *empty)
        .map(|(field, port, _)| (field, why(port)))
        .collect()
}

/// Catches what an older CRD accepted.
fn bad_auth(spec: &EtcdClusterSpec) -> Option<String> {
    let auth = spec.auth.as_ref().filter(|auth| auth.enabled)?;
    let tls = spec.tls.as_ref().is_some_and(|tls| tls.client.is_some());
    (!(tls || auth.allow_plaintext)).then(|| {
        "auth.enabled needs tls.client, or auth.allowPlaintext to send passwords unencrypted".to_owned()
    })
}

/// etcd reads a whole number first, and else a duration, in either mode.
fn bad_retention(options: &EtcdOptions) -> Option<String> {
    let text = options.auto_compaction_retention.as_deref()?;
    let revisions = options.auto_compaction_mode == Some(AutoCompactionMode::Revision);
    let fits = match text.parse::<i64>() {
        Ok(number) if revisions => number >= 0,
        Ok(hours) => go_duration(&format!("{hours}h")).is_some(),
        Err(_) => go_duration(text).is_some(),
    };
    (!fits).then(|| {
        format!(
            "autoCompactionRetention {text:?} is neither a whole number nor a duration of up to 292 years. Write for example 30m, 1h30m or 8"
        )
    })
}

fn bad_interval(options: &EtcdOptions) -> Option<String> {
    let text = options.watch_progress_notify_interval.as_deref()?;
    go_duration(text).is_none().then(|| {
        format!(
            "watchProgressNotifyInterval {text:?} is not a duration of up to 292 years. Write for example 5s"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AuthSpec, ClientTls, EtcdClusterTls, PeerTls, SelfSigned};
    use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

    fn spec() -> EtcdClusterSpec {
        EtcdClusterSpec::new("3.6.18")
    }

    #[test]
    fn a_plain_spec_is_valid() {
        assert_eq!(EtcdCluster::new("db", spec()).invalid(), []);
    }

    #[test]
    fn a_cluster_in_memory_cannot_be_paused() {
        let mut s = spec();
        s.storage.medium = StorageMedium::Memory;
        assert_eq!(s.invalid(), []);
        s.replicas = 0;
        assert_eq!(s.invalid().iter().map(|i| i.field).collect::<Vec<_>>(), ["spec.replicas"]);
        s.storage.medium = StorageMedium::Volume;
        assert_eq!(s.invalid(), []);
    }

    #[test]
    fn a_password_needs_tls_also_where_an_older_crd_did_not_say_so() {
        let mut s = spec();
        s.auth = Some(AuthSpec::default());
        assert_eq!(s.invalid(), [], "it is off");
        s.auth = Some(AuthSpec {
            enabled: true,
            root_credentials_secret_ref: Some(Default::default()),
            ..Default::default()
        });
        assert_eq!(s.invalid().iter().map(|i| i.field).collect::<Vec<_>>(), ["spec.auth"]);
        let client = ClientTls { self_signed: Some(SelfSigned {}), ..ClientTls::default() };
        s.tls = Some(EtcdClusterTls { client: Some(client), ..EtcdClusterTls::default() });
        assert_eq!(s.invalid(), []);
        s.auth = Some(AuthSpec { enabled: true, ..Default::default() });
        assert_eq!(s.invalid(), [], "the operator generates the password");
    }

    #[test]
    fn tls_without_certificates_is_what_an_older_crd_leaves_of_it_and_is_refused() {
        let mut s = spec();
        let (client, peer) = (Some(ClientTls::default()), Some(PeerTls::default()));
        s.tls = Some(EtcdClusterTls { client, peer });
        let found = s.invalid();
        assert_eq!(found.iter().map(|i| i.field).collect::<Vec<_>>(), ["spec.tls.client", "spec.tls.peer"]);
        assert!(found.iter().all(|i| i.why.contains("older than the operator")), "{found:?}");
        let peer = PeerTls { self_signed: Some(SelfSigned {}), ..PeerTls::default() };
        s.tls = Some(EtcdClusterTls { client: None, peer: Some(peer) });
        assert_eq!(s.invalid(), []);
    }

    #[test]
    fn versions_outside_of_what_the_operator_knows_are_refused_with_advice() {
        for good in ["3.5.11", "3.5.30", "3.6.0", "3.6.18", "v3.6.18", "3.7.0"] {
            assert_eq!(bad_version(good), None, "{good}");
        }
        for bad in [
            "3.5.10", "3.4.99", "2.3.8", "3.8.0", "4.0.0", "9.9.9", "3.6", "vv3.6.1", "", "3.6.x", "3.6.1.2",
            "3.+6.1",
        ] {
            let why = bad_version(bad).unwrap_or_else(|| panic!("{bad:?} was accepted"));
            assert!(why.contains(". Choose") || why.contains(". Write"), "{why}");
        }
    }

    #[test]
    fn sizes_that_make_no_volume_are_refused() {
        for bad in ["", "0", "-1Gi", "ten", "0.0Gi"] {
            let mut s = spec();
            s.storage.size = Quantity(bad.to_owned());
            assert_eq!(s.invalid().len(), 1, "{bad:?}");
        }
    }

    #[test]
    fn a_tmpfs_that_cannot_hold_the_wal_is_refused_unless_the_cluster_has_formed() {
        let mut cluster = EtcdCluster::new("db", spec());
        cluster.spec.storage.size = Quantity("64Mi".to_owned());
        assert_eq!(cluster.invalid(), [], "a provisioner may round a volume up");
        cluster.spec.storage.medium = StorageMedium::Memory;
        let found = cluster.invalid();
        assert!(found.len() == 1 && found[0].why.contains("64Mi cannot hold etcd's WAL"), "{found:?}");
        cluster.status.get_or_insert_default().cluster_id = Some("ab".to_owned());
        assert_eq!(cluster.invalid(), []);
        (cluster.status, cluster.spec.storage.size) = (None, Quantity("128Mi".to_owned()));
        assert_eq!(cluster.invalid(), []);
    }

    #[test]
    fn a_retention_must_fit_its_mode() {
        let check = |mode, text: &str| {
            bad_retention(&EtcdOptions {
                auto_compaction_mode: mode,
                auto_compaction_retention: Some(text.to_owned()),
                ..Default::default()
            })
        };
        for good in ["0", "8", "30m", "1h30m", "1.5h", "500ms", "72h", ".5h", "1.h", "1us", "+8"] {
            assert_eq!(check(None, good), None, "{good}");
            assert_eq!(check(Some(AutoCompactionMode::Periodic), good), None, "{good}");
        }
        for bad in ["", "h", "1d", "1h30", "-1h", "1..5h", "-1", "9999999999", "9999999999h"] {
            assert!(check(None, bad).is_some(), "{bad:?}");
        }
        assert_eq!(check(Some(AutoCompactionMode::Revision), "1000"), None);
        for bad in ["-1", "99999999999999999999", ""] {
            assert!(check(Some(AutoCompactionMode::Revision), bad).is_some(), "{bad:?}");
        }
    }

    #[test]
    fn options_that_etcd_would_not_start_with_are_refused_field_by_field() {
        let mut s = spec();
        s.options = Some(EtcdOptions {
            heartbeat_interval_ms: Some(0),
            max_wals: Some(-1),
            max_request_bytes: Some(1),
            ..Default::default()
        });
        let found: Vec<_> = s.invalid().into_iter().map(|i| i.field).collect();
        assert_eq!(
            found,
            ["spec.options.heartbeatIntervalMs", "spec.options.maxRequestBytes", "spec.options.maxWals"]
        );
    }

    #[test]
    fn a_name_that_an_older_crd_let_through_is_refused_here() {
        let found = EtcdCluster::new("a.b", spec()).invalid();
        assert_eq!(found.iter().map(|i| i.field).collect::<Vec<_>>(), ["metadata.name"]);
    }
}
