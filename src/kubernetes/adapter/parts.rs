//! The parts of a cluster's view that cost most to build: its checked certificates, and each member with its Pod and PVC. A
//! part is built again only when one of its inputs has changed. An idle cluster keeps them, in about 10 kB.

use std::{
    cell::LazyCell,
    collections::HashMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Arc, Mutex},
};

use etcd_operator_api::{EtcdCluster, EtcdClusterStatus, WhenDeleted};
use etcd_operator_core::{
    ids::Uid,
    observed::ObservedMember,
    view::{Owned, Presence},
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::{
    cached_objects::{CachedMember, CachedObjects},
    metadata_drift::Repair,
};
use crate::{
    access::secret_state::{GetSecret, SecretState},
    cache::CacheEntry,
    convert::{observed, tls},
    util::lock,
};

/// The last parts of each cluster.
#[derive(Default)]
pub(super) struct PartsCache(Mutex<HashMap<Uid, Arc<Parts>>>);

impl PartsCache {
    pub(super) fn last(&self, cluster: &Uid) -> Option<Arc<Parts>> {
        lock(&self.0).get(cluster).cloned()
    }

    pub(super) fn of(&self, cluster: &Uid, cached: &CachedObjects, default: WhenDeleted) -> Arc<Parts> {
        let parts = Arc::new(Parts::new(cached, self.last(cluster).as_deref(), default));
        if cached.is_nothing() {
            lock(&self.0).remove(cluster);
        } else {
            lock(&self.0).insert(cluster.clone(), parts.clone());
        }
        parts
    }
}

pub(super) struct Parts {
    /// The [`version`] of the EtcdCluster that `essence` is from.
    version: Option<u64>,
    /// Hashes of [`essence`] and of the names of `secrets`. Every part depends on these three fields.
    essence: Option<u64>,
    secret_names: u64,
    secrets: Box<[SecretState]>,
    pub(super) tls: Arc<tls::Checked>,
    members: Box<[Arc<(MemberInputs, ObservedMember)>]>,
}

#[derive(PartialEq)]
struct MemberInputs {
    /// The [`version`] of the EtcdMember.
    version: Option<u64>,
    pod: Option<CacheEntry>,
    pvc: Option<CacheEntry>,
    data_unknown: bool,
}

impl Parts {
    /// Takes from `last` what was built from the same inputs.
    pub(super) fn new(cached: &CachedObjects, last: Option<&Self>, default: WhenDeleted) -> Self {
        let cluster = LazyCell::new(|| cached.cluster.as_deref().map(essence));
        let cluster_version = cached.cluster.as_ref().and_then(|cluster| version(&cluster.metadata));
        let essence = match last.filter(|last| last.version.is_some() && last.version == cluster_version) {
            Some(last) => last.essence,
            None => cluster.as_ref().and_then(|cluster| serde_json::to_vec(cluster).ok()).map(hash),
        };
        let secret_names = hash(Vec::from_iter(cached.secrets.keys()));
        let secrets: Box<[_]> = cached.secrets.values().cloned().collect();
        let last = last.filter(|last| {
            essence.is_some()
                && (last.essence, last.secret_names) == (essence, secret_names)
                && last.secrets.iter().zip(&secrets).all(|(a, b)| a.is(b))
        });
        let get = |name: &str| cached.secret(name);
        let member = |member: &CachedMember| {
            let inputs = MemberInputs {
                version: version(&member.object.metadata),
                pod: member.pod.clone(),
                pvc: member.pvc.clone(),
                data_unknown: member.data_unknown,
            };
            let mut known = last.iter().filter(|_| inputs.version.is_some()).flat_map(|last| &last.members);
            let known = known.find(|known| known.0 == inputs).cloned();
            known
                .unwrap_or_else(|| Arc::new((inputs, view_of_member(member, cluster.as_ref(), default, get))))
        };
        let check = || Arc::new(cluster.as_ref().map(|cluster| tls::check(cluster, get)).unwrap_or_default());
        let tls = last.map_or_else(check, |last| last.tls.clone());
        let members = cached.members.iter().map(member).collect();
        Self { version: cluster_version, essence, secret_names, secrets, tls, members }
    }

    pub(super) fn members(&self) -> Vec<ObservedMember> {
        self.members.iter().map(|member| member.1.clone()).collect()
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// A hash of the object's UID and resourceVersion.
fn version(object: &ObjectMeta) -> Option<u64> {
    object.resource_version.as_ref().map(|version| hash((&object.uid, version)))
}

/// All that a part may read of the EtcdCluster. Most writes of the status change only what is left out.
fn essence(cluster: &EtcdCluster) -> EtcdCluster {
    let meta = &cluster.metadata;
    let status = cluster.status.clone().map(|status| EtcdClusterStatus {
        conditions: Vec::new(),
        problem: None,
        leader: None,
        db_size_bytes: None,
        ..status
    });
    let metadata = ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        uid: meta.uid.clone(),
        deletion_timestamp: meta.deletion_timestamp.clone(),
        ..ObjectMeta::default()
    };
    EtcdCluster { metadata, spec: cluster.spec.clone(), status }
}

pub(super) fn view_of_member(
    cached: &CachedMember,
    cluster: Option<&EtcdCluster>,
    default: WhenDeleted,
    get: impl GetSecret,
) -> ObservedMember {
    let object = &*cached.object;
    let member = observed::member(object);
    let unknown = |memory| cached.data_unknown && member.memory == memory;
    let live_pod = cached.pod.as_ref().and_then(CacheEntry::open::<Pod>);
    let live_pvc = cached.pvc.as_ref().and_then(CacheEntry::open::<PersistentVolumeClaim>);
    let pvc = match &live_pvc {
        None if unknown(false) => Presence::Unknown,
        found => present(found.as_ref().map(|p| observed::pvc(p, object))),
    };
    let pod = match &live_pod {
        None if unknown(true) => Presence::Unknown,
        found => present(found.as_ref().map(|p| observed::pod(p, object))),
    };
    let of_pod = live_pod.zip(cluster).map(|(pod, cluster)| Repair::of_pod(&pod, object, cluster, get));
    let of_pvc =
        live_pvc.zip(cluster).map(|(pvc, cluster)| Repair::of_pvc(&pvc.metadata, object, cluster, default));
    // The PVC first: whether it outlives the cluster matters most.
    let metadata_drift = [
        of_pvc.unwrap_or_default().metadata_drift(Owned::Pvc),
        of_pod.unwrap_or_default().metadata_drift(Owned::Pod),
    ];
    let resource_version = object.metadata.resource_version.clone().unwrap_or_default();
    ObservedMember { resource_version, pvc, pod, metadata_drift: metadata_drift.concat(), member }
}

pub(super) fn present<T>(object: Option<T>) -> Presence<T> {
    object.map_or(Presence::Absent, Presence::Present)
}

#[cfg(test)]
mod tests {
    use super::{
        super::cached_objects::tests::{again, cached, kept},
        *,
    };

    /// The next version of the EtcdCluster.
    fn cluster(cached: &mut CachedObjects) -> &mut EtcdCluster {
        let cluster = Arc::make_mut(cached.cluster.as_mut().unwrap());
        cluster.metadata.resource_version.get_or_insert_default().push('1');
        cluster
    }

    fn status(cached: &mut CachedObjects) -> &mut EtcdClusterStatus {
        cluster(cached).status.as_mut().unwrap()
    }

    fn set_version(cached: &mut CachedObjects, version: Option<&str>) {
        Arc::make_mut(&mut cached.members[0].object).metadata.resource_version = version.map(Into::into);
    }

    /// Whether the certificates, and whether the member, are built again after this change.
    fn rebuilt(change: fn(&mut CachedObjects)) -> (bool, bool) {
        let (cache, mut now) = (PartsCache::default(), cached());
        set_version(&mut now, Some("1"));
        cluster(&mut now).status = Some(EtcdClusterStatus::default());
        let mut then = again(&now);
        change(&mut then);
        let [now, then] = [now, then].map(|cached| cache.of(&"uid".into(), &cached, WhenDeleted::Retain));
        (!Arc::ptr_eq(&now.tls, &then.tls), !Arc::ptr_eq(&now.members[0], &then.members[0]))
    }

    #[test]
    fn a_part_is_built_again_exactly_when_one_of_its_inputs_has_changed() {
        let (none, member, both) = ((false, false), (false, true), (true, true));
        assert_eq!(rebuilt(|s| cluster(s).metadata.generation = Some(2)), none);
        assert_eq!(rebuilt(|s| status(s).leader = Some("m".into())), none);
        assert_eq!(rebuilt(|s| s.own.clear()), none);
        assert_eq!(rebuilt(|s| set_version(s, Some("2"))), member);
        assert_eq!(rebuilt(|s| set_version(s, None)), member);
        assert_eq!(rebuilt(|s| s.members[0].pod = Some(kept())), member);
        assert_eq!(rebuilt(|s| s.members[0].pod = None), member);
        assert_eq!(rebuilt(|s| s.members[0].data_unknown = true), member);
        let pvc = |s: &mut CachedObjects| {
            s.members[0].pvc = Some(CacheEntry::decoded(Arc::<PersistentVolumeClaim>::default()))
        };
        assert_eq!(rebuilt(pvc), member);
        assert_eq!(rebuilt(|s| cluster(s).spec.replicas += 1), both);
        assert_eq!(rebuilt(|s| status(s).ready_members = 2), both);
        assert_eq!(rebuilt(|s| s.cluster = None), both);
        assert_eq!(rebuilt(|s| s.secrets = [("s".into(), SecretState::Unknown)].into()), both);
        assert_eq!(rebuilt(|s| s.secrets = [("t".into(), SecretState::Absent)].into()), both);
    }

    #[test]
    fn a_cluster_that_is_gone_is_forgotten() {
        let cache = PartsCache::default();
        cache.of(&"uid".into(), &cached(), WhenDeleted::Retain);
        cache.of(
            &"uid".into(),
            &CachedObjects { cluster: None, members: vec![], ..cached() },
            WhenDeleted::Retain,
        );
        assert!(lock(&cache.0).is_empty());
    }
}
