//! What a spec may say and a person may regret. Nothing is stopped by it. Pure.

use crate::{EtcdClusterSpec, EtcdOptions, StorageMedium, bytes};

impl EtcdClusterSpec {
    /// In words, if members keep their data in memory and their memory limit is smaller than that data may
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
}

impl EtcdClusterSpec {
    /// In words, if authentication is on and the spec says nothing about compaction.
    #[must_use]
    pub fn compaction_needs_root(&self) -> Option<String> {
        let auth = self.auth.as_ref().is_some_and(|auth| auth.enabled);
        let decided =
            self.options.as_ref().is_some_and(|options| options.auto_compaction_retention.is_some());
        let words = "with auth only the role root may compact, so the database may grow until it is full. Set options.autoCompactionRetention, for example to 1h, or to 0 if a client with that role compacts";
        (auth && !decided).then(|| words.to_owned())
    }

    /// In words, if a member's storage is full before its database reaches the quota. etcd does not raise the alarm NOSPACE
    /// then, which would leave reads and a way back, but ends. All members fill up at about the same time.
    ///
    /// `None` for a size that is no quantity, which [`EtcdClusterSpec::invalid`] refuses.
    #[must_use]
    pub fn quota_exceeds_storage(&self) -> Option<String> {
        let size = u64::try_from(bytes(&self.storage.size)?).ok()?;
        let options = self.options.as_ref();
        let (quota, logs) = (EtcdOptions::quota(options), EtcdOptions::logs(options));
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let lower = match size.saturating_sub(logs) {
            0 => "lower options.maxWals and options.quotaBackendBytes".to_owned(),
            room => format!("set options.quotaBackendBytes to {room} or less"),
        };
        (quota.saturating_add(logs) > size).then(|| {
            format!(
                "storage.size {} does not hold a database at its quota ({} MiB) and etcd's logs (up to {} MiB). The disks of all members may fill up before the quota stops writes, and then etcd ends. Raise storage.size to {}Mi or more, or {lower}",
                self.storage.size.0,
                mib(quota),
                mib(logs),
                mib(quota.saturating_add(logs)),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_quota_that_the_storage_cannot_hold_is_told_with_numbers_that_help() {
        let told = |size: Value, options: Value| {
            let spec = json!({"version": "3.6.16", "storage": {"size": size}, "options": options});
            serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().quota_exceeds_storage()
        };
        let words = told(json!("1Gi"), json!({})).unwrap();
        for part in ["1Gi", "2048 MiB", "384 MiB", "2432Mi", "671088640"] {
            assert!(words.contains(part), "{part}: {words}");
        }
        // Both ways out lead out.
        assert_eq!(told(json!("2432Mi"), json!({})), None);
        assert_eq!(told(json!("1Gi"), json!({"quotaBackendBytes": 671_088_640})), None);
        assert!(told(json!("1Gi"), json!({"quotaBackendBytes": 671_088_641})).is_some());
        // No quota fits beside the logs.
        let words = told(json!("256Mi"), json!({"quotaBackendBytes": 1})).unwrap();
        assert!(words.contains("lower options.maxWals"), "{words}");
        assert_eq!(told(json!("256Mi"), json!({"quotaBackendBytes": 64 << 20, "maxWals": 2})), None);
        assert_eq!(told(json!("lots"), json!({})), None, "it is refused elsewhere");
        assert!(told(json!("1Gi"), json!({"quotaBackendBytes": i64::MAX})).is_some());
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
