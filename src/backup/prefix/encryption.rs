//! Keeps out values that a Kubernetes API server may no longer decrypt. One such value fails every list of its kind.

use std::collections::BTreeSet;

use etcd_operator_etcd::Keys;

use crate::{
    failure::{Failure, etcd_failure},
    object::{Pair, read_encryption_key},
    selection::show_bytes,
};

/// The encryption keys of the values that are to be written, each with the folder of its resource.
#[derive(Default)]
pub(super) struct EncryptionKeys(BTreeSet<(String, Vec<u8>)>);

impl EncryptionKeys {
    pub(super) fn add(&mut self, pair: &Pair) {
        let Some(name) = read_encryption_key(&pair.value) else { return };
        // Such as `/registry/secrets/`: the key without its name and its namespace, if it has one.
        let key = String::from_utf8_lossy(&pair.key);
        let folder =
            key.split_inclusive('/').take(key.matches('/').count().saturating_sub(1).max(3)).collect();
        self.0.insert((folder, name.to_vec()));
    }

    /// Refuses an encryption key if its resource has live objects, and none of them has that key.
    pub(super) async fn check(&self, etcd: &Keys) -> Result<(), Failure> {
        'keys: for (folder, name) in &self.0 {
            let mut scan = etcd.scan(folder).await.map_err(etcd_failure)?;
            while let Some(page) = etcd.page_across_compactions(&mut scan).await.map_err(etcd_failure)? {
                if page.iter().any(|entry| read_encryption_key(&entry.value) == Some(name)) {
                    continue 'keys;
                }
            }
            if scan.count > 0 {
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
