//! Implements the ports for a real Kubernetes. It converts objects and carries out actions; core decides.
//!
//! - Reads: [`reads`], [`cached_objects`], [`parts`], [`client_tls`], [`credentials`], [`nodes`], [`maintenance_window`].
//! - Background requests that feed the reads: [`subscribe`], [`uncached`], [`deletion_protection`], [`outdated_crds`].
//! - Writes, by the object that they change: [`cluster`], [`member`], [`owned`], [`secrets`], [`adoption`],
//!   [`metadata_drift`], [`defrag`], [`restore_in_place`].

mod adoption;
mod cached_objects;
mod client_tls;
mod clients;
mod cluster;
mod credentials;
mod defrag;
mod deletion_protection;
mod dry_run;
mod eviction;
mod looks_settled;
mod maintenance_window;
mod member;
mod metadata_drift;
mod nodes;
mod outdated_crds;
mod owned;
mod parts;
mod reads;
mod recorders;
mod restore_in_place;
mod secrets;
mod subscribe;
mod uncached;

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    ids::Uid,
};
use etcd_operator_failpoints::Failpoint;
use serde_json::Value;

use crate::{
    access::{
        reader::Reader,
        secrets::Secrets,
        writer::{Target, Writer},
    },
    cache::{Stored, Stores},
    client::{error::ApiFailure, events::Events},
    ports::{ClusterKey, MemberKey},
    resources::{BuildError, PodSettings},
};

pub use client_tls::PreparedTls;

/// Implements [`crate::ports::KubeReads`] and [`crate::ports::KubeWrites`]. Clones share everything.
#[derive(Clone)]
pub struct Kubernetes(Arc<Inner>);

struct Inner {
    stores: Stores,
    secrets: Secrets,
    reader: Reader,
    writer: Writer,
    events: Events,
    settings: PodSettings,
    uncached: uncached::UncachedObjects,
    views: cached_objects::ViewCache,
    parts: parts::PartsCache,
    reservations: dry_run::Reservations,
    protection: deletion_protection::DeletionProtection,
    outdated_crds: outdated_crds::OutdatedCrds,
}

opaque_debug!(Kubernetes);

impl Kubernetes {
    /// Assembles the adapter.
    pub fn new(
        stores: Stores,
        secrets: Secrets,
        reader: Reader,
        writer: Writer,
        events: Events,
        settings: PodSettings,
    ) -> Self {
        let (uncached, views) = (uncached::UncachedObjects::default(), cached_objects::ViewCache::default());
        let protection = deletion_protection::DeletionProtection::default();
        let reservations = dry_run::Reservations::default();
        let inner = Inner {
            stores,
            secrets,
            reader,
            writer,
            events,
            settings,
            uncached,
            views,
            parts: parts::PartsCache::default(),
            reservations,
            protection,
            outdated_crds: outdated_crds::OutdatedCrds::default(),
        };
        Self(Arc::new(inner))
    }

    /// The cached EtcdCluster with that name and UID.
    fn stored_cluster(&self, key: &ClusterKey) -> Option<Arc<EtcdCluster>> {
        self.0.stores.get(&key.namespace, &key.name).filter(|found: &Arc<_>| has_uid(&**found, &key.uid))
    }

    /// The cached EtcdMember with that name and UID.
    fn stored_member(&self, key: &MemberKey) -> Option<Arc<EtcdMember>> {
        let found = self.0.stores.get::<EtcdMember>(&key.cluster.namespace, key.name.as_str());
        found.filter(|found| has_uid(&**found, &key.uid))
    }

    /// Patches `live`, unless it has changed since it was read.
    async fn patch<K: Stored>(&self, failpoint: Failpoint, live: &K, change: Value) -> ActionResult {
        self.0.writer.patch::<K>(failpoint, &Target::of(live)?, change).await?;
        Ok(Outcome::Done)
    }
}

fn has_uid(object: &impl kube::Resource, uid: &Uid) -> bool {
    object.meta().uid.as_deref() == Some(uid.as_str())
}

/// A build error is permanent for this version of the object.
fn build_failure(error: BuildError) -> ApiFailure {
    ApiFailure::Invalid(error.to_string())
}
