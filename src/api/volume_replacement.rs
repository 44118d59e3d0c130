//! Keeps an edit of `storage` that needs new volumes out of the target until the operator has checked that the data fits.

use crate::{
    EtcdCluster, EtcdMember, EtcdOptions, ObservedClusterSpec, StorageMedium, VolumeReplacementStatus, bytes,
    quota_for,
};

impl EtcdCluster {
    /// The member template with an edit of `storage` that needs new volumes, while that edit is not accepted.
    #[must_use]
    pub fn storage_edit(&self) -> Option<ObservedClusterSpec> {
        self.held_storage()?;
        let mut spec = ObservedClusterSpec::from(&self.spec);
        let mut derived = self.derived_quota();
        // During a replacement, a derived quota follows an accepted larger size, unless a smaller volume is already bound.
        if self.status.as_ref()?.volume_replacement.is_some() && !self.shrinks() {
            derived = derived.and(self.lowered(None));
        }
        if let Some(quota) = if self.shrinks() { self.lowered(derived) } else { derived } {
            spec.options.get_or_insert_default().quota_backend_bytes = Some(quota);
        }
        Some(spec)
    }

    /// Keeps the previous size and class while the edit is not accepted. The quota is not lowered meanwhile either: it may
    /// have been lowered together with the size, to less than the data takes.
    pub(crate) fn hold_storage(&self, target: &mut ObservedClusterSpec) {
        let Some(held) = self.held_storage() else { return };
        target.storage.size = held.storage.size.clone();
        target.storage.storage_class_name.clone_from(&held.storage.storage_class_name);
        keep_higher_quota(target, held.options.as_ref());
    }

    /// The recorded target for an existing member, whose quota does not fall while volumes are replaced.
    #[must_use]
    pub fn target_for(&self, member: &EtcdMember) -> Option<ObservedClusterSpec> {
        let status = self.status.as_ref()?;
        let mut target = status.observed.clone()?;
        if status.volume_replacement.is_some() {
            keep_higher_quota(&mut target, member.spec.options.as_ref());
        }
        Some(target)
    }

    /// The derived quota once smaller volumes are accepted. `had` is its previous value. The size of a snapshot is not known
    /// before it is restored.
    pub(crate) fn quota_after_shrink(&self, had: Option<i64>) -> Option<i64> {
        let restores = self.spec.bootstrap.as_ref().is_some_and(|bootstrap| bootstrap.restore.is_some());
        let falls = if self.is_formed() { self.accepted().is_some_and(|r| r.smaller) } else { !restores };
        if falls && self.shrinks() { self.lowered(had) } else { had }
    }

    /// The recorded target, while its storage stands in for that of the spec. A cluster that has not formed has no data to check.
    pub(crate) fn held_storage(&self) -> Option<&ObservedClusterSpec> {
        let observed = self.status.as_ref()?.observed.as_ref()?;
        let other_class = observed.storage.storage_class_name != self.spec.storage.storage_class_name;
        let resizes_tmpfs = self.spec.storage.medium == StorageMedium::Memory
            && bytes(&self.spec.storage.size) != bytes(&observed.storage.size);
        ((other_class || resizes_tmpfs || self.shrinks()) && self.is_formed() && self.accepted().is_none())
            .then_some(observed)
    }

    fn lowered(&self, had: Option<i64>) -> Option<i64> {
        let options = self.spec.options.as_ref();
        if options.is_some_and(|options| options.quota_backend_bytes.is_some()) {
            return None;
        }
        let size = bytes(&self.spec.storage.size).and_then(|size| u64::try_from(size).ok());
        let held = size.and_then(|size| quota_for(size, options));
        held.filter(|quota| quota.unsigned_abs() < EtcdOptions::quota(None)).into_iter().chain(had).min()
    }

    fn accepted(&self) -> Option<&VolumeReplacementStatus> {
        let storage = &self.spec.storage;
        self.status.as_ref()?.volume_replacement.as_ref().filter(|r| {
            bytes(&storage.size) == Some(r.size_bytes.into())
                && r.storage_class_name == storage.storage_class_name
        })
    }

    fn shrinks(&self) -> bool {
        let observed = self.status.as_ref().and_then(|status| status.observed.as_ref());
        observed.is_some_and(|observed| bytes(&self.spec.storage.size) < bytes(&observed.storage.size))
    }

    fn is_formed(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.cluster_id.is_some())
    }
}

fn keep_higher_quota(target: &mut ObservedClusterSpec, had: Option<&EtcdOptions>) {
    if EtcdOptions::quota(target.options.as_ref()) < EtcdOptions::quota(had) {
        target.options.get_or_insert_default().quota_backend_bytes =
            had.and_then(|had| had.quota_backend_bytes);
    }
}
