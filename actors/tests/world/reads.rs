//! The actors' read port on the fake Kubernetes: cached reads and live reads.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_core::{
    action::Basis,
    endpoint::endpoint,
    former::{FormerMember, Ownership},
    ids::{MemberName, Uid},
    kinds::defrag::{DefragQueue, Phase},
    observed::{Endpoint, ObservedCluster, ObservedMember},
    view::{MetadataDrift, ObjectState, Owned, PdbState, Presence, PvcView},
};
use etcd_operator_kubernetes::{
    client::error::ApiFailure,
    ports::{ClusterKey, KubeReads, MemberKey},
};
use futures::future::BoxFuture;

use super::{
    objects::{Kind, Objects},
    shared::{State, is_nobody},
    writes::FakeApi,
};

/// An object of one kind as a store shows it: unknown before the store is filled.
fn shown<T: Clone>(filled: bool, object: Option<&T>) -> Presence<T> {
    match (filled, object) {
        (false, _) => Presence::Unknown,
        (true, None) => Presence::Absent,
        (true, Some(object)) => Presence::Present(object.clone()),
    }
}

/// A cluster as seen: the EtcdCluster and the EtcdMembers from these objects, the rest from the stores.
fn seen(
    state: &State,
    clusters: &Objects,
    members: &Objects,
    key: &ClusterKey,
    filled: bool,
) -> ObservedCluster {
    let stores = &state.stores;
    let cluster = clusters.clusters.get(&key.uid).map(|c| &c.view);
    let seen_members = members.members_of(&key.uid).map(|m| {
        let name = m.view.name.as_str();
        let pod = stores.objects.pods.get(name).map(|p| &p.view);
        let pvc = stores.objects.pvcs.get(name).map(|p| &p.view);
        ObservedMember {
            member: m.view.clone(),
            resource_version: m.rv.to_string(),
            pod: shown(stores.is_filled(Kind::Pod), pod),
            pvc: shown(stores.is_filled(Kind::Pvc), pvc),
            metadata_drift: metadata_drift(state, name),
        }
    });
    let object = |object: &Owned| {
        let found = stores.objects.services.get(&(key.uid.clone(), *object));
        match (stores.is_filled(Kind::Service), found) {
            (false, _) => ObjectState::Unknown,
            (true, None) => ObjectState::Absent,
            (true, Some(service)) => service.state,
        }
    };
    let budget = match (stores.is_filled(Kind::Budget), stores.objects.budgets.get(&key.uid)) {
        (false, _) => PdbState::Unknown,
        (true, None) => PdbState::Absent,
        (true, Some(budget)) => budget.state,
    };
    let unformed = cluster.is_some_and(|c| c.recorded.cluster_id.is_none());
    let others = members.members.values().map(|m| (&m.key.cluster, &m.view));
    let former = others
        .filter(|_| unformed)
        .filter(|(of, m)| of.name == key.name && of.uid != key.uid && (m.stays() || m.finalizer))
        .map(|(of, m)| {
            let all = if is_nobody(&of.uid) && m.stays() { Ownership::Orphan } else { Ownership::Taken };
            former_member(&m.name, all)
        });
    let foreign = state
        .foreign_pods
        .iter()
        .map(|name| FormerMember { member: Ownership::Absent, ..former_member(name, Ownership::Orphan) });
    ObservedCluster {
        cluster: shown(filled, cluster),
        objects: Owned::OF_CLUSTER.iter().map(|o| (*o, object(o))).collect::<BTreeMap<_, _>>(),
        pdb: budget,
        pdb_refuses: stores.objects.budgets.get(&key.uid).is_some_and(|budget| budget.refuses),
        metadata_drift: metadata_drift(state, &key.name),
        members: if filled { seen_members.collect() } else { vec![] },
        former: former.chain(foreign).collect(),
    }
}

fn former_member(name: &MemberName, all: Ownership) -> FormerMember {
    FormerMember {
        name: name.clone(),
        member: all,
        pod: all,
        pvc: all,
        memory: false,
        voter_label: true,
        cluster_id: None,
        version: None,
        recovered: None,
        same_token: false,
        obstacle: None,
    }
}

fn metadata_drift(state: &State, name: &str) -> Vec<MetadataDrift> {
    let all = state.rewritten.iter().filter(|(of, _)| of == name);
    all.map(|(_, object)| MetadataDrift { object: *object, entry: "label team=blue".into() }).collect()
}

/// What a live read with this basis shows.
fn read(state: &State, key: &ClusterKey, basis: &Basis) -> ObservedCluster {
    let (truth, stored) = (&state.truth, &state.stores.objects);
    let members = match basis {
        Basis::Cached | Basis::Data(_) | Basis::Former => stored,
        Basis::Members | Basis::Loss(_) | Basis::Cluster => truth,
    };
    let mut seen = seen(
        state,
        if matches!(basis, Basis::Cluster | Basis::Former) { truth } else { stored },
        members,
        key,
        true,
    );
    if *basis == Basis::Former {
        // The PVC of a member that the store does not show has an owner that nothing is known of.
        let unseen = truth.members_of(&key.uid).filter(|m| !stored.members.contains_key(&m.key.uid));
        let unseen = unseen.filter(|m| truth.pvcs.contains_key(m.view.name.as_str()));
        seen.former.extend(unseen.map(|m| former_member(&m.view.name, Ownership::Taken)));
    }
    if let Basis::Data(MemberName(name)) | Basis::Loss(MemberName(name)) = basis {
        let live: Option<&PvcView> = truth.pvcs.get(name).map(|p| &p.view);
        let of = seen.members.iter_mut().find(|m| m.member.name.0 == *name);
        of.into_iter().for_each(|m| m.pvc = shown(true, live));
    }
    seen
}

impl KubeReads for FakeApi {
    fn owners(&self, namespace: &str, name: &str) -> Vec<ClusterKey> {
        let state = self.0.lock();
        if !state.is_filled(&[Kind::Cluster, Kind::Member]) {
            return vec![];
        }
        let stores = &state.stores.objects;
        let mut keys: Vec<ClusterKey> = stores.clusters.values().map(|c| c.key.clone()).collect();
        keys.extend(stores.members.values().map(|m| m.key.cluster.clone()));
        keys.retain(|k| k.namespace == namespace && k.name == name);
        keys.sort();
        keys.dedup();
        keys
    }

    fn looks_settled(&self, key: &ClusterKey) -> bool {
        self.0.lock().stores.objects.budgets.contains_key(&key.uid)
    }

    fn one_endpoint(&self, key: &ClusterKey) -> Presence<(Uid, Endpoint)> {
        let observed = self.cluster(key);
        let id = observed.cluster.present().and_then(|cluster| cluster.recorded.cluster_id);
        let one = observed.members.first().and_then(|m| Some((m.member.uid.clone(), endpoint(m, id)?)));
        one.map_or(Presence::Absent, Presence::Present)
    }

    // This world caches every object.
    fn subscribe(&self, _: &ClusterKey) {}

    fn cluster(&self, key: &ClusterKey) -> Arc<ObservedCluster> {
        let state = &mut *self.0.lock();
        state.journal.sights += 1;
        let stored = &state.stores.objects;
        let now = seen(state, stored, stored, key, state.is_filled(&[Kind::Cluster, Kind::Member]));
        let last = state.seen.entry(key.uid.clone()).or_insert_with(|| Arc::new(now.clone()));
        if **last != now {
            *last = Arc::new(now);
        }
        last.clone()
    }

    fn has_member_version(&self, key: &MemberKey, resource_version: &str) -> bool {
        self.0
            .lock()
            .stores
            .objects
            .members
            .get(&key.uid)
            .is_some_and(|m| m.rv.to_string() == resource_version)
    }

    fn defrag_queue(&self, _: &ClusterKey) -> DefragQueue {
        let state = self.0.lock();
        let mut defrags = state.defrags.clone();
        defrags.retain(|defrag| matches!(defrag.status.phase, Phase::Pending | Phase::Running));
        DefragQueue { defrags, snapshot: state.snapshot.clone(), refused: None }
    }

    fn live(
        &self,
        key: &ClusterKey,
        basis: Basis,
    ) -> BoxFuture<'static, Result<Arc<ObservedCluster>, ApiFailure>> {
        let verb = match basis {
            Basis::Cached => "ReadNothing",
            Basis::Data(_) => "ReadVolume",
            Basis::Members | Basis::Loss(_) => "ReadMembers",
            Basis::Cluster | Basis::Former => "ReadCluster",
        };
        let key = key.clone();
        self.read(verb, &key.clone(), move |state| Arc::new(read(state, &key, &basis)))
    }
}
