//! Warnings about risky settings in a spec. They block nothing.

use etcd_operator_core::{
    patches::{ENFORCES_ROLES, STARTS_AFTER_REMOVAL},
    version::EtcdVersion,
};

use crate::{AutoCompactionMode, EtcdClusterSpec, StorageMedium, bytes};

impl EtcdClusterSpec {
    /// A warning for a version that crashes, or that does not enforce roles while authentication is enabled.
    #[must_use]
    pub fn version_has_known_bug(&self) -> Option<String> {
        const CRASH: &str =
            "can crash at every start once a member has been removed, as in a scale-down or a replacement";
        const BYPASS: &str = "does not enforce roles: a client can read keys that its roles do not permit";
        const CURE: &str = "which also starts a member that crashes";
        let version: EtcdVersion = self.version.parse().ok()?;
        let has_auth = self.auth.as_ref().is_some_and(|auth| auth.enabled);
        let bypass = ENFORCES_ROLES.missing_in(version).filter(|_| has_auth);
        Some(match (STARTS_AFTER_REMOVAL.missing_in(version), bypass) {
            (None, None) => return None,
            (Some(fixed), None) => format!("etcd {version} {CRASH}. Set version to {fixed} or newer, {CURE}"),
            (None, Some(fixed)) => {
                format!("etcd {version} {BYPASS}. Set version to {fixed} or a later patch")
            }
            (Some(_), Some(fixed)) => {
                format!(
                    "etcd {version} {CRASH}. It also {BYPASS}. Set version to {fixed} or a later patch, {CURE}"
                )
            }
        })
    }

    /// A warning if members keep their data in memory and their memory limit is smaller than that data may
    /// become: the pages of a tmpfs count against the Pod, so a full one gets etcd killed before its size
    /// limit is reached, and the tmpfs outlives the container, so that it is killed again.
    ///
    /// `None` without such a limit, and for a limit or size that is no quantity: the API server refuses
    /// the first, [`EtcdClusterSpec::invalid`] the second.
    ///
    /// ```
    /// # use etcd_operator_api::EtcdClusterSpec;
    /// let spec: EtcdClusterSpec = serde_json::from_value(serde_json::json!({
    ///     "version": "3.6.16", "storage": {"medium": "Memory", "size": "256Mi"},
    ///     "resources": {"limits": {"memory": "128Mi"}},
    /// })).unwrap();
    /// assert!(spec.memory_limit_too_small().is_some());
    /// ```
    #[must_use]
    pub fn memory_limit_too_small(&self) -> Option<String> {
        if self.storage.medium != StorageMedium::Memory {
            return None;
        }
        let limit = self.resources.as_ref()?.limits.as_ref()?.get("memory")?;
        let size = &self.storage.size;
        // etcd needs memory of its own too, so that equal is too small.
        (bytes(limit)? <= bytes(size)?).then(|| {
            format!(
                "resources.limits.memory {} does not cover storage.size {}: data in memory counts against that limit, so etcd may be killed. Raise the limit above the size, with room for etcd itself",
                limit.0, size.0
            )
        })
    }

    /// A warning for as long as authentication does not need client TLS.
    #[must_use]
    pub fn passwords_unencrypted(&self) -> Option<String> {
        let message = "passwords and tokens may cross the network unencrypted, also root's. Set tls.client, move the clients to TLS, and remove auth.allowPlaintext";
        self.auth
            .as_ref()
            .is_some_and(|auth| auth.enabled && auth.allow_plaintext)
            .then(|| message.to_owned())
    }

    /// A warning if the retention is a duration in mode revision. etcd then keeps one revision for each nanosecond.
    #[must_use]
    pub fn retention_not_revisions(&self) -> Option<String> {
        let options = self.options.as_ref()?;
        let text = options.auto_compaction_retention.as_deref()?;
        let revisions = options.auto_compaction_mode == Some(AutoCompactionMode::Revision);
        (revisions && text.parse::<i64>().is_err()).then(|| {
            format!(
                "options.autoCompactionRetention {text} is a duration, but autoCompactionMode is revision, so etcd will hardly ever compact. Set the mode to periodic, or the retention to a number of revisions"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_duration_in_mode_revision_runs_as_in_etcd_and_is_warned_of() {
        for (mode, retention, warned) in
            [("revision", "5m", true), ("revision", "500", false), ("periodic", "5m", false)]
        {
            let options = json!({"autoCompactionMode": mode, "autoCompactionRetention": retention});
            let spec: EtcdClusterSpec =
                serde_json::from_value(json!({"version": "3.6.16", "options": options})).unwrap();
            assert_eq!((spec.retention_not_revisions().is_some(), spec.invalid()), (warned, vec![]));
        }
    }

    #[test]
    fn a_patch_with_a_known_bug_runs_and_is_warned_of() {
        for (version, warned) in [("3.5.35", false), ("3.6.0", true), ("v3.6.3", true), ("3.6.4", false)] {
            let spec = EtcdClusterSpec::new(version);
            assert_eq!((spec.version_has_known_bug().is_some(), spec.invalid()), (warned, vec![]));
        }
    }

    #[test]
    fn a_patch_that_does_not_enforce_roles_runs_and_is_warned_of_only_with_authentication() {
        let warning = |version: &str, enabled: bool| {
            let spec = json!({"version": version, "auth": {"enabled": enabled, "allowPlaintext": true}});
            let spec: EtcdClusterSpec = serde_json::from_value(spec).unwrap();
            assert_eq!(spec.invalid(), vec![]);
            spec.version_has_known_bug()
        };
        for (version, fixed) in [
            ("3.5.11", "3.5.37"),
            ("3.5.36", "3.5.37"),
            ("3.6.8", "3.6.18"),
            ("v3.6.17", "3.6.18"),
            ("3.7.4", "3.7.5"),
        ] {
            let said = warning(version, true).unwrap();
            assert!(said.contains("roles") && said.contains(&format!("Set version to {fixed} ")), "{said}");
            assert_eq!((warning(version, false), warning(fixed, true)), (None, None));
        }
        let both = warning("3.6.3", true).unwrap();
        assert!(
            ["can crash", "roles", "Set version to 3.6.18 "].iter().all(|part| both.contains(part)),
            "{both}"
        );
    }

    fn warned(medium: &str, size: Value, limits: Value) -> bool {
        let spec = json!({"version": "3.6.16", "storage": {"medium": medium, "size": size},
            "resources": {"limits": limits}});
        serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().memory_limit_too_small().is_some()
    }

    #[test]
    fn a_memory_limit_that_the_data_alone_can_fill_is_warned_of() {
        for limit in ["1", "100m", "128Mi", "255.9Mi", "268435455", "268435456", "256Mi", "0.25Gi", "268e6"] {
            assert!(warned("Memory", json!("256Mi"), json!({ "memory": limit })), "{limit}");
        }
        for limit in ["268435457", "257Mi", "1Gi", "268.5M", "0.3e9", "1E"] {
            assert!(!warned("Memory", json!("256Mi"), json!({ "memory": limit })), "{limit}");
        }
        assert!(warned("Memory", json!(268_435_456), json!({"memory": 1000})), "bare numbers");
    }

    #[test]
    fn only_data_in_memory_under_a_memory_limit_is_warned_of() {
        assert!(!warned("", json!("256Mi"), json!({"memory": "128Mi"})), "a volume");
        assert!(!warned("Memory", json!("256Mi"), json!({})), "no limit");
        assert!(!warned("Memory", json!("256Mi"), json!({"cpu": "1"})), "no limit of memory");
        let mut spec = EtcdClusterSpec::new("3.6.16");
        spec.storage.medium = StorageMedium::Memory;
        assert_eq!(spec.memory_limit_too_small(), None, "no resources");
    }

    #[test]
    fn what_is_no_quantity_is_told_elsewhere() {
        for odd in ["", "lots", "1gi", "1e99"] {
            assert!(!warned("Memory", json!("256Mi"), json!({ "memory": odd })), "{odd:?}");
            assert!(!warned("Memory", json!(odd), json!({"memory": "128Mi"})), "{odd:?}");
        }
        assert!(warned("Memory", json!("256Mi"), json!({"memory": "-1Gi"})), "negative");
    }
}
