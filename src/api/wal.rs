//! Specs whose WAL never fits its volume, whatever the quota.

use etcd_operator_core::disk::{FIRST_WAL, SMALLEST_VOLUME};

use crate::{EtcdClusterSpec, bytes};

impl EtcdClusterSpec {
    /// A warning if the WAL alone fills the volume.
    #[must_use]
    pub fn wal_never_fits(&self) -> Option<String> {
        let keeps_all = self.options.as_ref().is_some_and(|options| options.max_wals == Some(0));
        let message =
            "options.maxWals is 0, so etcd keeps every WAL file until the disk is full. Remove the option";
        self.too_small_for_wal()
            .or_else(|| self.too_small_for_data())
            .or(keeps_all.then(|| message.to_owned()))
    }

    /// A warning if no quota fits beside the shortest WAL.
    fn too_small_for_data(&self) -> Option<String> {
        (1..i128::from(SMALLEST_VOLUME)).contains(&bytes(&self.storage.size)?).then(|| {
            format!(
                "storage.size {} is too small with any options: etcd's WAL takes up to three files of 64 MB, and etcd exits when the volume is full. Set storage.size to 256Mi or more",
                self.storage.size.0
            )
        })
    }

    /// A warning if the storage does not even hold the WAL files that etcd starts with.
    pub(crate) fn too_small_for_wal(&self) -> Option<String> {
        (1..=i128::from(FIRST_WAL)).contains(&bytes(&self.storage.size)?).then(|| {
            format!(
                "storage.size {} cannot hold etcd's WAL: etcd preallocates two files of 64 MB, and exits with \"no space left on device\". Set storage.size to 256Mi or more",
                self.storage.size.0
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_wal_that_never_fits_is_named() {
        let warning = |size: &str, max_wals: Option<i32>| {
            let spec =
                json!({"version": "3.6.16", "storage": {"size": size}, "options": {"maxWals": max_wals}});
            serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().wal_never_fits()
        };
        assert!(warning("100Gi", Some(0)).unwrap().contains("every WAL file"));
        assert!(warning("64Mi", None).unwrap().contains("cannot hold etcd's WAL"));
        assert!(warning("200Mi", Some(1)).unwrap().contains("too small with any options"));
        assert_eq!((warning("256Mi", None), warning("lots", None)), (None, None));
    }
}
