//! Keeps out values that a Kubernetes API server may no longer decrypt. One such value fails every list of its kind.

use std::collections::BTreeMap;

use etcd_operator_etcd::Keys;

use crate::{
    failure::{Failure, etcd_failure},
    object::{Pair, read_encryption_key},
    selection::show_bytes,
};

/// For each resource's folder and encryption key: the last revision of the values that are to be written.
#[derive(Default)]
pub(super) struct EncryptionKeys(BTreeMap<(String, Vec<u8>), i64>);

impl EncryptionKeys {
    pub(super) fn add(&mut self, pair: &Pair) {
        let Some(name) = read_encryption_key(&pair.value) else { return };
        // Such as `/registry/secrets/`.
        let folder = String::from_utf8_lossy(&pair.key).split_inclusive('/').take(3).collect();
        let revision = self.0.entry((folder, name.to_vec())).or_default();
        *revision = pair.revision.max(*revision);
    }

    /// Refuses an encryption key that no live object of its resource has, if one was written with another key since.
    pub(super) async fn check(&self, etcd: &Keys) -> Result<(), Failure> {
        'keys: for ((folder, name), revision) in &self.0 {
            let (mut scan, mut is_replaced) = (etcd.scan(folder).await.map_err(etcd_failure)?, false);
            while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
                for entry in &page {
                    match read_encryption_key(&entry.value) {
                        Some(live) if live == name => continue 'keys,
                        Some(_) => is_replaced |= entry.revision > *revision,
                        None => {}
                    }
                }
            }
            if is_replaced {
                return Err(Failure::Permanent(format!(
                    "values under {folder} are encrypted with {}, which no live object there uses. If the API server cannot \
                     decrypt them, it fails every list of that kind. Make sure that its EncryptionConfiguration has that key, and \
                     add --allow-old-encryption-key, or allowOldEncryptionKey: true",
                    show_bytes(name)
                )));
            }
        }
        Ok(())
    }
}
