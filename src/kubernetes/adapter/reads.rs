//! Implements [`KubeReads`]: builds core's view of a cluster from the cache, and from live reads of uncached objects.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdSnapshotSchedule, StorageMedium, names};
use etcd_operator_core::{
    action::Basis,
    certificates::{CertificateKind, Issuer, Port, TlsView},
    diagnosis::failing_backups,
    endpoint::endpoint,
    ids::{MemberName, Uid},
    kinds::defrag::DefragQueue,
    login::RootView,
    nodes::NodesView,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    spec::SpecWarning,
    stage::Stage,
    time::Time,
    view::{ClusterView, Owned, PdbState, Presence, ServiceKind},
    window::MaintenanceWindow,
};
use futures::{FutureExt as _, future::BoxFuture};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::ResourceExt as _;

use super::{
    Kubernetes,
    adoption::LabelledObjects,
    cached_objects::{CachedMember, CachedObjects},
    maintenance_window, metadata_drift,
    owned::{self, OwnedObject},
    parts::{Parts, present, view_of_member},
    subscribe::{had_data, is_unformed},
    uncached::ExpectedOwner,
};
use crate::{
    access::secret_state::{SecretData, SecretState},
    cache::{CacheEntry, Stored},
    client::error::ApiFailure,
    convert::{
        adoption, clients, crl, default_peer, diagnosis, helper_pod, jwt, observed, restore_in_place,
        root_password, secret_names, self_signed, tls, upgrade, users,
    },
    ports::{ClusterKey, KubeReads, MemberKey},
    resources::{
        PodSettings, certificate, client_service, owners,
        service::{excluded, keeps_selector},
        withholds_password,
    },
};

impl KubeReads for Kubernetes {
    fn owners(&self, namespace: &str, name: &str) -> Vec<ClusterKey> {
        let key = |uid| ClusterKey { namespace: namespace.to_owned(), name: name.to_owned(), uid };
        self.0.stores.owners(namespace, name).into_iter().map(key).collect()
    }

    fn looks_settled(&self, key: &ClusterKey) -> bool {
        self.is_ready_and_whole(key)
    }

    fn one_endpoint(&self, key: &ClusterKey) -> Presence<(Uid, Endpoint)> {
        let member = self.0.stores.members_of(&key.namespace, &key.uid).into_iter().next();
        let Some((cluster, member)) = self.stored_cluster(key).zip(member) else { return Presence::Absent };
        self.0.secrets.preload(key, secret_names::to_connect(&cluster, &member));
        if self.0.secrets.is_loading(key) {
            return Presence::Unknown;
        }
        let m = view_of_member(
            &self.cached_member(key, member),
            None,
            self.0.settings.when_deleted,
            |_: &str| SecretState::Unknown,
        );
        present(endpoint(&m, observed::cluster(&cluster).recorded.cluster_id).map(|to| (m.member.uid, to)))
    }

    fn subscribe(&self, key: &ClusterKey) {
        if self.0.stores.is_ready() {
            let cluster = self.stored_cluster(key);
            let is_new = cluster.as_deref().is_some_and(is_unformed) && self.labelled(key).is_empty();
            self.subscribe_for(
                key,
                cluster.as_deref(),
                &self.0.stores.members_of(&key.namespace, &key.uid),
                is_new,
            );
        }
    }

    fn cluster(&self, key: &ClusterKey) -> Arc<ObservedCluster> {
        if !self.0.stores.is_ready() || self.0.secrets.is_loading(key) {
            return Arc::new(ObservedCluster {
                cluster: Presence::Unknown,
                objects: BTreeMap::new(),
                pdb: PdbState::Unknown,
                pdb_refuses: false,
                metadata_drift: Vec::new(),
                members: Vec::new(),
                former: Vec::new(),
            });
        }
        let (cluster, labelled) = (self.stored_cluster(key), self.labelled(key));
        let cached =
            self.cached_objects(key, cluster, labelled, self.0.stores.members_of(&key.namespace, &key.uid));
        // The last object may have gone since the last `subscribe`, and the supervisor stops after this read.
        if cached.is_nothing() {
            self.0.secrets.unsubscribe(key);
        }
        let view = |cached: &_| {
            view_of(
                cached,
                &self.0.parts.of(&key.uid, cached, self.0.settings.when_deleted),
                &self.0.settings,
            )
        };
        self.0.views.of(&key.uid, cached, view)
    }

    fn has_member_version(&self, key: &MemberKey, resource_version: &str) -> bool {
        self.stored_member(key)
            .is_some_and(|it| it.resource_version().unwrap_or_default() == resource_version)
    }

    fn release(&self, key: &ClusterKey) {
        self.0.views.remove(&key.uid);
    }

    fn defrag_queue(&self, key: &ClusterKey) -> DefragQueue {
        self.pending_defrags(key)
    }

    fn recorded(&self, key: &ClusterKey) -> BoxFuture<'static, etcd_operator_core::reconcile::Recorded> {
        Box::pin(self.clone().ask_recorders(key.clone()))
    }

    fn nodes(&self, key: &ClusterKey, observed: &ObservedCluster) -> Option<NodesView> {
        self.nodes_of(key, observed)
    }

    fn maintenance_window(&self, key: &ClusterKey, now: Time) -> MaintenanceWindow {
        self.stored_cluster(key).map(|cluster| maintenance_window::state(&cluster, now)).unwrap_or_default()
    }

    fn live(
        &self,
        key: &ClusterKey,
        basis: Basis,
    ) -> BoxFuture<'static, Result<Arc<ObservedCluster>, ApiFailure>> {
        let (this, key) = (self.clone(), key.clone());
        async move {
            let (stores, reader) = (&this.0.stores, &this.0.reader);
            let mut cluster = this.stored_cluster(&key);
            if matches!(basis, Basis::Cluster | Basis::Former) {
                let live = reader.get::<EtcdCluster>(&key.namespace, &key.name).await?;
                cluster = live.filter(|live| super::has_uid(live, &key.uid)).map(Arc::new);
            }
            let labelled = match cluster.as_deref().filter(|_| basis == Basis::Former) {
                Some(cluster) => this.live_labelled(&key, cluster).await?,
                None => this.labelled(&key),
            };
            let mut members = stores.members_of(&key.namespace, &key.uid);
            if matches!(basis, Basis::Members | Basis::Loss(_) | Basis::Cluster) {
                let live = reader.list_members(&key.namespace, &key.name, &key.uid, &members).await?;
                members = live.into_iter().map(Arc::new).collect();
            }
            let is_new = cluster.as_deref().is_some_and(is_unformed) && labelled.is_empty();
            this.subscribe_for(&key, cluster.as_deref(), &members, is_new);
            let listed = labelled.pvcs.clone();
            let mut cached = this.cached_objects(&key, cluster, labelled, members);
            for member in cached.members.iter_mut().filter(|member| member.pvc.is_none()) {
                let name = names::pvc(&member.object.name_any());
                member.pvc = listed.iter().find(|(listed, _)| *listed == name).map(|(_, pvc)| pvc.clone());
            }
            if let Basis::Data(name) | Basis::Loss(name) = &basis
                && let Some(of) = cached.members.iter_mut().find(|m| m.object.name_any() == name.as_str())
            {
                if of.object.spec.storage.medium == StorageMedium::Memory {
                    of.pod = this.get_live::<Pod>(&key, name, name.as_str()).await?;
                } else {
                    let pvc = names::pvc(name.as_str());
                    of.pvc = this.get_live::<PersistentVolumeClaim>(&key, name, &pvc).await?;
                }
                of.data_unknown = false;
            }
            let parts =
                Parts::new(&cached, this.0.parts.last(&key.uid).as_deref(), this.0.settings.when_deleted);
            Ok(Arc::new(view_of(&cached, &parts, &this.0.settings)))
        }
        .boxed()
    }
}

impl Kubernetes {
    /// GETs an object of this member. An object that has lost its label is tracked, because no watch delivers it.
    async fn get_live<K: Stored>(
        &self,
        key: &ClusterKey,
        member: &MemberName,
        name: &str,
    ) -> Result<Option<CacheEntry>, ApiFailure> {
        let live = self.0.reader.get::<K>(&key.namespace, name).await?;
        let live = live.map(|live| match self.0.stores.entry::<K>(&key.namespace, name) {
            Some(_) => Arc::new(live),
            None => self.track(ExpectedOwner::Member(member.to_string()), live),
        });
        Ok(live.map(CacheEntry::decoded))
    }

    fn cached_objects(
        &self,
        key: &ClusterKey,
        cluster: Option<Arc<EtcdCluster>>,
        labelled: LabelledObjects,
        members: Vec<Arc<EtcdMember>>,
    ) -> CachedObjects {
        let former = if cluster.is_some() { labelled.without(&members) } else { Vec::new() };
        let referenced = cluster.as_deref().map(secret_names::referenced).unwrap_or_default();
        let mounted = tls::mounted(members.iter().map(|member| &**member));
        let secrets = self.0.secrets.get_all(&key.namespace, &referenced, &mounted);
        let own = cluster.iter().flat_map(|cluster| owned::needed(cluster)).chain([Owned::Pdb]);
        let own = own.filter_map(|object| Some((object, self.own(key, object)?))).collect();
        let snapshot = cluster.as_deref().and_then(upgrade::awaited).map(|(name, _)| name);
        let snapshot: Option<Arc<etcd_operator_api::EtcdSnapshot>> =
            snapshot.and_then(|name| self.0.stores.get(&key.namespace, &name));
        let is_saving = (snapshot.iter().flat_map(|it| self.0.stores.owned_by::<Pod>(&**it)))
            .any(|pod| helper_pod::agent(&pod, None).running || helper_pod::succeeded(&pod));
        let source = cluster.as_deref().and_then(restore_in_place::source_member);
        let of_clients = cluster.iter().flat_map(|cluster| clients::certificate_names(cluster));
        CachedObjects {
            client_certificates: of_clients
                .filter_map(|name| self.entry::<certificate::Certificate>(&key.namespace, &name))
                .collect(),
            schedules: (self.0.stores.entries_of_cluster::<EtcdSnapshotSchedule>(&key.namespace, &key.name))
                .into_iter()
                .map(|(_, entry)| entry)
                .collect(),
            from_member: source
                .is_some_and(|name| self.0.stores.get::<EtcdMember>(&key.namespace, name).is_some()),
            unprotected: cluster.as_deref().map_or(Presence::Absent, |it| self.0.protection.warning(it)),
            dropped_field: self.0.outdated_crds.dropped_field(&key.uid),
            snapshot,
            is_saving,
            cluster,
            former,
            own,
            members: members.into_iter().map(|object| self.cached_member(key, object)).collect(),
            secrets,
        }
    }

    fn cached_member(&self, key: &ClusterKey, object: Arc<EtcdMember>) -> CachedMember {
        let name = object.name_any();
        let pod = self.entry::<Pod>(&key.namespace, &name);
        let pvc = self.entry::<PersistentVolumeClaim>(&key.namespace, &names::pvc(&name));
        let is_known = match object.spec.storage.medium {
            _ if !had_data(&object) => true,
            StorageMedium::Memory => pod.is_some() || self.is_absent::<Pod>(&key.namespace, name),
            StorageMedium::Volume => {
                pvc.is_some() || self.is_absent::<PersistentVolumeClaim>(&key.namespace, names::pvc(&name))
            }
        };
        // The data of a member that is being deleted counts as gone until it is found. Otherwise each removal would wait for
        // a GET after deleting the volume itself.
        let data_unknown = !is_known && object.metadata.deletion_timestamp.is_none();
        CachedMember { object, pod, pvc, data_unknown }
    }
}

fn view_of(cached: &CachedObjects, parts: &Parts, settings: &PodSettings) -> ObservedCluster {
    let (mut objects, mut metadata_drift, mut pdb) = (BTreeMap::new(), Vec::new(), PdbState::Unknown);
    let mut pdb_refuses = false;
    let get = |name: &str| cached.secret(name);
    let cluster = cached.cluster.as_deref();
    let secrets = cluster.map(|cluster| metadata_drift::written_secrets(cluster, get)).unwrap_or_default();
    if let Some(cluster) = cluster {
        metadata_drift.extend(metadata_drift::secret_drift(cluster, &secrets, settings.when_deleted));
        for object in owned::needed(cluster) {
            let (state, entries) =
                owned::state(object, cached.own.get(&object), cluster, &settings.cluster_domain);
            objects.insert(object, state);
            metadata_drift.extend(entries);
        }
        let entries;
        (pdb, pdb_refuses, entries) = owned::pdb_state(cached.own.get(&Owned::Pdb), cluster);
        metadata_drift.extend(entries);
    }
    let former: Vec<_> = cached.former.iter().filter_map(|left| adoption::view(left, cluster?)).collect();
    ObservedCluster {
        cluster: present(cluster.map(|cluster| {
            let members: Vec<_> = cached.members.iter().map(|member| member.object.clone()).collect();
            let is_withheld = withholds_password(cluster, &members);
            let root = root_password::view(cluster, get).map(|root| RootView { is_withheld, ..root });
            let users = users::view(cluster, get);
            let clients_use = tls::clients_use(cluster)
                .or(adoption::predates_clients(cluster, &members).then_some(Stage::Tls));
            let is_default = default_peer::applies(cluster, &members, &former, clients_use);
            let mut tls = TlsView { clients_use, ..tls::view_of(cluster, &parts.tls, is_default) };
            tls.crl = crl::view(cluster, get).map(Box::new);
            tls::in_domain(&mut tls, cluster, settings);
            for (port, view) in [(Port::Client, &mut tls.client), (Port::Peer, &mut tls.peer)] {
                if let Some(view) = view {
                    view.issuer = issuer(cached, cluster, port, settings);
                }
            }
            let (snapshot, restores) =
                (cached.snapshot.as_deref(), restore_in_place::saves(cluster).is_some());
            let pre_upgrade_snapshot = upgrade::view(cluster, snapshot.filter(|_| !restores));
            let in_place = restore_in_place::request(
                cluster,
                snapshot.filter(|_| restores),
                cached.is_saving,
                cached.from_member,
            );
            let mut view = observed::cluster(cluster);
            let certificates: Vec<Arc<certificate::Certificate>> =
                cached.client_certificates.iter().filter_map(CacheEntry::open).collect();
            view.clients = clients::view(cluster, &certificates, get);
            view.refused.extend(restore_in_place::refused_source(cluster, cached.from_member));
            view.jwt = jwt::view(cluster, get);
            let schedules = cached.schedules.iter().filter_map(CacheEntry::open::<EtcdSnapshotSchedule>);
            view.failing_backups =
                failing_backups(&Vec::from_iter(schedules.map(|it| diagnosis::schedule(&it))));
            view.refused.extend(
                cluster.spec.image_repository.as_ref().and_then(|own| settings.refused_repository(own)),
            );
            view.warnings.extend(maintenance_window::warning(cluster));
            let reason = Reason::DeletionNotProtected;
            let unprotected = cached.unprotected.present().copied();
            view.warnings.extend(unprotected.map(|message| SpecWarning { reason, message: message.into() }));
            view.is_protection_unknown = cached.unprotected == Presence::Unknown;
            view.dropped_field.clone_from(&cached.dropped_field);
            if let Some(service) =
                cached.own.get(&Owned::Service(ServiceKind::Client)).and_then(OwnedObject::get::<Service>)
            {
                view.client_service_differs = client_service::patch(&service, cluster).is_some();
                view.client_service_waits = cluster.exposure_waits();
                view.client_service_excludes = excluded(&service).map(Into::into);
                view.client_service_keeps_selector = keeps_selector(&service);
                view.warnings.splice(..0, client_service::warnings(&service, cluster));
            }
            let unretained = (cluster.spec.storage.retains_secrets(settings.when_deleted)
                && view.recorded.cluster_id.is_some())
            .then(|| unretained(cached, &secrets))
            .flatten();
            ClusterView { tls, root, users, pre_upgrade_snapshot, in_place, unretained, ..view }
        })),
        objects,
        pdb,
        pdb_refuses,
        metadata_drift,
        members: parts.members(),
        former,
    }
}

/// What writes the Secret with the certificates of a port.
fn issuer(cached: &CachedObjects, cluster: &EtcdCluster, port: Port, settings: &PodSettings) -> Issuer {
    let get = |name: &str| cached.secret(name);
    if let Some(signing) = self_signed::view(cluster, port, settings, get) {
        return Issuer::Operator(signing);
    }
    let (name, tls) = (cluster.name_any(), cluster.spec.tls.as_ref());
    let asked = |of: &CertificateKind| tls.is_some_and(|tls| tls.issuer(*of).is_some());
    let written = |of: &CertificateKind| {
        matches!(get(&names::certificate_secret(&certificate::name(*of, &name))), SecretState::Present(_))
    };
    let all: &[_] = match port {
        Port::Client => &[CertificateKind::Server, CertificateKind::OperatorClient],
        Port::Peer => &[CertificateKind::Peer],
    };
    // cert-manager's status of a Certificate whose Secret is missing explains more.
    let first = all.iter().filter(|of| asked(of)).min_by_key(|of| written(of));
    let live = |of| cached.own.get(&Owned::Certificate(of)).and_then(OwnedObject::get);
    first.map_or(Issuer::User, |of| certificate::issuer(*of, &name, live(*of).as_deref()))
}

/// The first PVC or Secret that would be garbage-collected with the cluster.
fn unretained(cached: &CachedObjects, secrets: &[Arc<SecretData>]) -> Option<String> {
    let pvcs =
        cached.members.iter().filter_map(|member| member.pvc.as_ref()?.open::<PersistentVolumeClaim>());
    let pvcs = pvcs.map(|pvc| ("PVC", pvc.metadata.clone()));
    let mut all = pvcs.chain(secrets.iter().map(|secret| ("Secret", secret.metadata())));
    let (kind, meta) = all.find(|(_, meta)| owners::has_owner(meta) && meta.deletion_timestamp.is_none())?;
    Some(format!("{kind} {}", meta.name?))
}

#[cfg(test)]
mod tests;
