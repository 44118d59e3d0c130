//! The cached objects that a cluster's view is built from, and the last view of each cluster. Most reconciles find every
//! object unchanged, and building a view costs many times as much as checking that.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex},
};

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdSnapshot};
use etcd_operator_core::{
    ids::Uid,
    observed::ObservedCluster,
    view::{Owned, Presence},
};
use kube::Resource;

use super::owned::OwnedObject;
use crate::{access::secret_state::SecretState, cache::CacheEntry, convert::adoption::Leftovers, util::lock};

/// Everything that the view of one cluster depends on. A cached object is never changed, only replaced.
pub(super) struct CachedObjects {
    pub(super) cluster: Option<Arc<EtcdCluster>>,
    /// The EtcdSnapshot that a change of version or a restore in place waits for.
    pub(super) snapshot: Option<Arc<EtcdSnapshot>>,
    /// Whether the agent of that snapshot runs, or has just succeeded.
    pub(super) is_saving: bool,
    /// Whether the restore's source is the volume of an EtcdMember of any cluster.
    pub(super) from_member: bool,
    /// The cluster's Services, PDB and Certificates.
    pub(super) own: BTreeMap<Owned, OwnedObject>,
    /// The Certificates of `spec.clients`.
    pub(super) client_certificates: Vec<CacheEntry>,
    /// The EtcdSnapshotSchedules that name the cluster.
    pub(super) schedules: Vec<CacheEntry>,
    pub(super) members: Vec<CachedMember>,
    /// Objects with the cluster's label that belong to none of its members.
    pub(super) former: Vec<Leftovers>,
    /// The Secrets that the cluster references.
    pub(super) secrets: BTreeMap<String, SecretState>,
    /// The warning that `deletionProtection` is not enforced.
    pub(super) unprotected: Presence<&'static str>,
    /// A field of a status that the API server drops.
    pub(super) dropped_field: Option<String>,
}

/// One member's part of [`CachedObjects`].
pub(super) struct CachedMember {
    pub(super) object: Arc<EtcdMember>,
    pub(super) pod: Option<CacheEntry>,
    pub(super) pvc: Option<CacheEntry>,
    /// The PVC or Pod with the member's data is not in the cache, and the API server has not answered yet whether it exists.
    pub(super) data_unknown: bool,
}

impl CachedObjects {
    pub(super) fn is_nothing(&self) -> bool {
        self.cluster.is_none() && self.members.is_empty()
    }

    pub(super) fn secret(&self, name: &str) -> SecretState {
        self.secrets.get(name).cloned().unwrap_or_default()
    }

    /// Whether both have the very same objects, and so give the same view.
    fn is(&self, other: &Self) -> bool {
        let same_member = |a: &CachedMember, b: &CachedMember| {
            same_version(&a.object, &b.object)
                && a.pod == b.pod
                && a.pvc == b.pvc
                && a.data_unknown == b.data_unknown
        };
        let same_former = |a: &Leftovers, b: &Leftovers| {
            same(&a.member, &b.member, same_version) && a.pod == b.pod && a.pvc == b.pvc
        };
        same(&self.cluster, &other.cluster, same_version)
            && same(&self.snapshot, &other.snapshot, same_version)
            && (self.from_member, self.is_saving) == (other.from_member, other.is_saving)
            && self.own == other.own
            && self.client_certificates == other.client_certificates
            && self.schedules == other.schedules
            && same(&self.members, &other.members, same_member)
            && same(&self.former, &other.former, same_former)
            && self.unprotected == other.unprotected
            && self.dropped_field == other.dropped_field
            && same(&self.secrets, &other.secrets, |a, b| a.0 == b.0 && a.1.is(b.1))
    }
}

/// Whether both are one version of one object. The cache may have decoded it twice.
fn same_version<K: Resource>(a: &Arc<K>, b: &Arc<K>) -> bool {
    let (of_a, of_b) = (a.meta(), b.meta());
    let versioned = of_a.resource_version.is_some() && of_a.resource_version == of_b.resource_version;
    Arc::ptr_eq(a, b) || (versioned && of_a.uid == of_b.uid)
}

/// Whether both collections have the same length, and `is` holds for each pair of items.
fn same<C: IntoIterator>(a: C, b: C, is: impl Fn(C::Item, C::Item) -> bool) -> bool {
    let mut b = b.into_iter();
    a.into_iter().all(|a| b.next().is_some_and(|b| is(a, b))) && b.next().is_none()
}

/// A view, and the objects that it was built from. They are compared by pointer, so their addresses must not be reused.
type View = (Box<CachedObjects>, Arc<ObservedCluster>);

/// The last view of each cluster that is not idle.
#[derive(Default)]
pub(super) struct ViewCache(Mutex<HashMap<Uid, View>>);

impl ViewCache {
    pub(super) fn remove(&self, cluster: &Uid) {
        lock(&self.0).remove(cluster);
    }

    /// The view of `cached`: the last one if it shows the same, else what `view` makes of it.
    pub(super) fn of(
        &self,
        cluster: &Uid,
        cached: CachedObjects,
        view: impl FnOnce(&CachedObjects) -> ObservedCluster,
    ) -> Arc<ObservedCluster> {
        let last = lock(&self.0).get(cluster).map(|(last, observed)| (last.is(&cached), observed.clone()));
        if let Some((true, observed)) = last {
            return observed;
        }
        let mut observed = Arc::new(view(&cached));
        // Many changes to an object do not change the view.
        if let Some((_, last)) = last.filter(|(_, last)| *last == observed) {
            observed = last;
        }
        if cached.is_nothing() {
            // The cluster and all its members are gone.
            self.remove(cluster);
        } else {
            lock(&self.0).insert(cluster.clone(), (Box::new(cached), observed.clone()));
        }
        observed
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::cell::Cell;

    use etcd_operator_api::EtcdClusterSpec;
    use etcd_operator_core::view::{MetadataDrift, ObjectState, PdbState, ServiceKind};
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;

    const HEADLESS: Owned = Owned::Service(ServiceKind::Headless);

    fn member() -> Arc<EtcdMember> {
        let spec = json!({"clusterName": "c", "version": "3.6.16", "storage": {}, "initialCluster": "",
            "clusterToken": "t"});
        let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
            "metadata": {"name": "m", "namespace": "ns"}, "spec": spec});
        Arc::new(serde_json::from_value(object).unwrap())
    }

    pub(crate) fn kept() -> CacheEntry {
        CacheEntry::decoded(Arc::<Pod>::default())
    }

    fn snapshot() -> EtcdSnapshot {
        let spec = json!({"clusterRef": {"name": "c"}, "destination": {}});
        EtcdSnapshot::new("s", serde_json::from_value(spec).unwrap())
    }

    pub(crate) fn cached() -> CachedObjects {
        let cluster = EtcdCluster::new("c", EtcdClusterSpec::new("3.6.16"));
        let member = CachedMember { object: member(), pod: Some(kept()), pvc: None, data_unknown: false };
        CachedObjects {
            cluster: Some(Arc::new(cluster)),
            snapshot: None,
            from_member: false,
            is_saving: false,
            client_certificates: vec![],
            schedules: vec![],
            own: BTreeMap::from([(HEADLESS, OwnedObject::Object(kept()))]),
            members: vec![member],
            former: vec![],
            secrets: BTreeMap::from([("s".into(), SecretState::Absent)]),
            unprotected: Presence::Absent,
            dropped_field: None,
        }
    }

    pub(crate) fn again(of: &CachedObjects) -> CachedObjects {
        let members = of.members.iter().map(|m| CachedMember {
            object: m.object.clone(),
            pod: m.pod.clone(),
            pvc: m.pvc.clone(),
            data_unknown: m.data_unknown,
        });
        CachedObjects {
            cluster: of.cluster.clone(),
            snapshot: of.snapshot.clone(),
            from_member: of.from_member,
            is_saving: of.is_saving,
            client_certificates: of.client_certificates.clone(),
            schedules: of.schedules.clone(),
            own: of.own.clone(),
            members: members.collect(),
            former: of.former.clone(),
            secrets: of.secrets.clone(),
            unprotected: of.unprotected.clone(),
            dropped_field: of.dropped_field.clone(),
        }
    }

    /// A view in which one name tells it from another.
    fn view(name: &str) -> ObservedCluster {
        ObservedCluster {
            cluster: Presence::Absent,
            objects: BTreeMap::new(),
            pdb: PdbState::Absent,
            pdb_refuses: false,
            metadata_drift: vec![MetadataDrift { object: HEADLESS, entry: name.into() }],
            members: vec![],
            former: vec![],
        }
    }

    /// How many views are built for `now` followed by `then`.
    fn made(now: CachedObjects, then: CachedObjects) -> u32 {
        let (views, made) = (ViewCache::default(), Cell::new(0));
        for cached in [now, then] {
            views.of(&"uid".into(), cached, |_| {
                made.set(made.get() + 1);
                view("a")
            });
        }
        made.get()
    }

    #[test]
    fn the_same_objects_give_the_same_view() {
        let now = cached();
        let then = again(&now);
        assert_eq!(made(now, then), 1);
    }

    #[test]
    fn an_object_that_was_decoded_again_gives_the_same_view() {
        let at = |version: &str| {
            let mut cluster = EtcdCluster::new("c", EtcdClusterSpec::new("3.6.16"));
            cluster.metadata.resource_version = Some(version.into());
            CachedObjects {
                cluster: Some(Arc::new(cluster)),
                own: BTreeMap::new(),
                members: vec![],
                ..cached()
            }
        };
        assert_eq!((made(at("1"), at("1")), made(at("1"), at("2"))), (1, 2));
    }

    #[test]
    fn any_changed_object_rebuilds_the_view() {
        let changes: [fn(&mut CachedObjects); 14] = [
            |s| s.client_certificates.push(kept()),
            |s| s.cluster = s.cluster.take().map(|c| Arc::new((*c).clone())),
            |s| s.snapshot = Some(Arc::new(snapshot())),
            |s| drop(s.own.insert(HEADLESS, OwnedObject::Object(kept()))),
            |s| drop(s.own.insert(HEADLESS, OwnedObject::Unavailable(ObjectState::NotInstalled))),
            |s| s.own.clear(),
            |s| drop(s.own.insert(Owned::Pdb, OwnedObject::Object(kept()))),
            |s| s.members.clear(),
            |s| s.former.push(Leftovers { name: "old".into(), member: None, pod: Some(kept()), pvc: None }),
            |s| s.members[0].object = member(),
            |s| s.members[0].pod = Some(kept()),
            |s| s.members[0].pvc = Some(kept()),
            |s| s.members[0].data_unknown = true,
            |s| drop(s.secrets.insert("s".into(), SecretState::Unknown)),
        ];
        for (n, change) in changes.into_iter().enumerate() {
            let now = cached();
            let mut then = again(&now);
            change(&mut then);
            assert_eq!(made(now, then), 2, "change {n} was not seen");
        }
    }

    #[test]
    fn an_equal_view_is_the_same_arc() {
        let views = ViewCache::default();
        let of = |name: &str| views.of(&"uid".into(), cached(), |_| view(name));
        let first = of("a");
        assert!(Arc::ptr_eq(&first, &of("a")));
        assert!(!Arc::ptr_eq(&first, &of("b")));
    }

    #[test]
    fn a_cluster_that_is_gone_is_forgotten() {
        let views = ViewCache::default();
        views.of(&"uid".into(), cached(), |_| view("a"));
        let nothing = CachedObjects {
            cluster: None,
            snapshot: None,
            from_member: false,
            is_saving: false,
            client_certificates: vec![],
            schedules: vec![],
            own: BTreeMap::new(),
            members: vec![],
            former: vec![],
            secrets: BTreeMap::new(),
            unprotected: Presence::Absent,
            dropped_field: None,
        };
        views.of(&"uid".into(), nothing, |_| view("a"));
        assert!(views.0.lock().unwrap().is_empty());
    }
}
