//! Gives an owner to EtcdMembers that have none: the Go operator's migration tool makes them so. Does I/O: one read and one patch.
//!
//! The cluster's supervisor sees only the members that the cluster owns, so it changes nothing until all have their owner.

use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_failpoints::Effect;
use kube::ResourceExt as _;
use serde_json::json;

use crate::{
    failure::ApiFailure,
    gate::Target,
    objects::{Owner, controller_uid},
    per_object::{After, PerObject, Steps, Tools},
};

/// Whether the member is this cluster's and lacks only the reference. A new EtcdCluster of the same name has another token.
/// Two migrated ones have the same, but a member of the first is older than the second.
pub(crate) fn is_due(member: &EtcdMember, cluster: &EtcdCluster) -> bool {
    let formed = cluster.status.as_ref().filter(|status| status.cluster_id.is_some());
    controller_uid(&member.metadata).is_none()
        && member.metadata.deletion_timestamp.is_none()
        && cluster.metadata.deletion_timestamp.is_none()
        && member.metadata.creation_timestamp >= cluster.metadata.creation_timestamp
        && formed.is_some_and(|status| status.cluster_token.as_ref() == Some(&member.spec.cluster_token))
}

/// The tasks of all EtcdMembers without an owner.
pub type Adoptions = PerObject<Adoption>;

/// What is done for each.
#[derive(Debug)]
pub struct Adoption(pub Tools);

impl Steps for Adoption {
    type Object = EtcdMember;

    fn tools(&self) -> &Tools {
        &self.0
    }

    async fn step(&self, member: &EtcdMember) -> Result<After, ApiFailure> {
        if controller_uid(&member.metadata).is_some() {
            return Ok(After::End);
        }
        let (namespace, name) = (member.namespace().unwrap_or_default(), &member.spec.cluster_name);
        let adopts = |cluster: &EtcdCluster| is_due(member, cluster) && !cluster.is_reconcile_paused();
        if !self.0.stores.get::<EtcdCluster>(&namespace, name).is_some_and(|cluster| adopts(&cluster)) {
            return Ok(After::Wait);
        }
        // The store may not show yet that the cluster was deleted with --cascade=orphan. A new reference would delete the data.
        let Some(cluster) = self.0.reader.get::<EtcdCluster>(&namespace, name).await?.filter(adopts) else {
            return Ok(After::Wait);
        };
        let owner = Owner::of(&cluster).map_err(|error| ApiFailure::Other(error.to_string()))?;
        let others = member.owner_references().iter().filter(|other| other.uid != owner.uid);
        let owners: Vec<_> = others.chain([&owner.reference]).collect();
        let others =
            member.finalizers().iter().map(String::as_str).filter(|f| *f != labels::MEMBER_FINALIZER);
        let finalizers: Vec<_> = others.chain([labels::MEMBER_FINALIZER]).collect();
        let change = json!({"metadata": {"ownerReferences": owners, "finalizers": finalizers}});
        self.0.writer.patch::<EtcdMember>(Effect::PatchMember, &Target::of(member)?, change).await?;
        tracing::info!(namespace, cluster = name, member = member.name_any(), "the EtcdMember got its owner");
        Ok(After::Look)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{
        calls::Calls, events::Events, fake_api::FakeApi, gate::Writer, ownership::Ownership, patch,
        reads::Reader, stores::Stores,
    };

    /// The metadata of a member without an owner after one step, if its cluster has changed so and no store shows that yet.
    async fn after(change: Value) -> Value {
        let (api, version) = (FakeApi::default(), etcd_operator_api::API_VERSION);
        let path = |object: &str| format!("/apis/{version}/namespaces/ns/{object}");
        let mut cluster = json!({"apiVersion": version, "kind": "EtcdCluster",
            "metadata": {"namespace": "ns", "name": "db", "uid": "c", "creationTimestamp": "2026-08-01T08:00:00Z"},
            "spec": {"version": "3.6.16", "storage": {"size": "1Gi"}},
            "status": {"clusterID": "00000000000000c1", "clusterToken": "db-ns"}});
        api.put(&path("etcdclusters/db"), cluster.clone());
        api.put(
            &path("etcdmembers/db-0"),
            json!({"apiVersion": version, "kind": "EtcdMember",
            "metadata": {"namespace": "ns", "name": "db-0", "uid": "m", "creationTimestamp": "2026-08-01T08:00:00Z"},
            "spec": {"clusterName": "db", "version": "3.6.16", "storage": {"size": "1Gi"},
                "initialCluster": "x", "clusterToken": "db-ns"}}),
        );
        let (stores, calls) = (Stores::start(api.client(), &[]), Calls::new(1, || {}));
        stores.ready().await;
        patch::apply(&mut cluster, &change);
        api.put(&path("etcdclusters/db"), cluster);
        let member = stores.get::<EtcdMember>("ns", "db-0").unwrap();
        let steps = Adoption(Tools {
            stores,
            reader: Reader::new(api.client(), calls.clone()),
            writer: Writer::new(api.client(), Ownership::without_lease(), calls),
            events: Events::start(api.client(), "test".into()),
            image: None,
        });
        steps.step(&member).await.unwrap();
        api.get(&path("etcdmembers/db-0")).unwrap()["metadata"].take()
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_without_an_owner_gets_its_cluster_and_the_finalizer() {
        let metadata = after(json!({})).await;
        assert_eq!(metadata["ownerReferences"][0]["uid"], "c");
        assert_eq!(metadata["finalizers"], json!([labels::MEMBER_FINALIZER]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_is_deleted_paused_or_another_one_adopts_no_member() {
        for change in [
            json!({"metadata": {"deletionTimestamp": "2026-09-01T08:00:00Z"}}),
            json!({"metadata": {"annotations": {labels::RECONCILE_PAUSED: "true"}}}),
            json!({"status": {"clusterToken": "ns-db-c"}}),
            json!({"status": {"clusterID": null}}),
            json!({"metadata": {"creationTimestamp": "2026-08-02T08:00:00Z"}}),
        ] {
            assert_eq!(after(change.clone()).await["ownerReferences"], Value::Null, "{change}");
        }
    }
}
