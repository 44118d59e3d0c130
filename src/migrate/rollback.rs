//! Decides what is left to do to take a migration back. Pure, and made anew after every step, as a plan is.

use etcd_operator_api::labels;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt as _;
use serde_json::json;

use crate::{
    found::{Found, Live, Root, is_owned_by},
    objects::controller,
    plan::{Plan, Wishes},
    steps::{Action, Kind, Step, delete, hand_over, patch, step},
    translate::root_secret,
};

/// A migration that was ended while root got its password has left etcd open to everybody.
fn lock(
    found: &Found,
    live: Result<&Live, &str>,
    wishes: &Wishes,
    warnings: &mut Vec<String>,
) -> Option<Step> {
    if found.legacy.standalone || !found.legacy.security().enable_auth {
        return None;
    }
    let secret = root_secret(found, wishes);
    match live {
        Ok(live) if live.root != Root::Unasked => None,
        Ok(_) if found.root_password == Some(true) => step(
            format!("let etcd ask again who its clients are. Root has the password in Secret {secret}"),
            [Action::RenewRoot { secret }],
        ),
        Ok(_) => {
            warnings.push("etcd lets everybody in, and spec.security.enableAuth is true. If a migration with --auth-secret was ended there, name the same Secret again".to_owned());
            None
        }
        Err(why) => {
            warnings.push(format!(
                "it is not known whether etcd lets everybody in: {why}. Run this again when it answers"
            ));
            None
        }
    }
}

/// The plan for taking a migration back. `live` is only needed for a cluster with authentication.
pub fn plan_back(found: &Found, live: Result<&Live, &str>, wishes: &Wishes) -> Plan {
    let mut plan = Plan::new(found);
    let name = found.name();
    let lock = lock(found, live, wishes, &mut plan.warnings);
    // Somebody may have deleted the EtcdCluster, and its EtcdMembers wait for their finalizers.
    let deserted = found.cluster.is_none() && found.adopted().next().is_some();
    if found.successor().is_none() && !deserted {
        plan.is = "not migrated".to_owned();
        plan.steps.extend(lock);
        return plan;
    }
    let set = found.statefulset.as_ref().filter(|_| !found.is_past_return());
    let standalone = found.legacy.standalone;
    // One that was created again may not select the Pods any more.
    let is_same = set.is_some_and(|set| set.metadata.uid == found.legacy.metadata.uid);
    let (Some(set), true) = (set, (found.legacy_exists || is_same) && (deserted || found.is_under_way()))
    else {
        plan.refusals.push(format!(
            "StatefulSet {name} is deleted, so this migration cannot be taken back. Run it again without --rollback to finish it"
        ));
        return plan;
    };
    plan.is = "half migrated".to_owned();
    let ordinals = found.ordinals();
    let ours = || found.members.iter().filter(|m| m.spec.cluster_name == name);
    // Nobody would take over the Pods and volumes of these.
    let lost: Vec<String> = ours().map(|m| m.name_any()).filter(|m| !ordinals.contains(m)).collect();
    if !lost.is_empty() {
        plan.refusals.push(format!(
            "StatefulSet {name} wants {} Pods, and {} would be lost with their volumes. Set its spec.replicas back to what it was",
            ordinals.len(),
            lost.join(", ")
        ));
        return plan;
    }
    let parties = found.parties();
    let back = |kind: Kind, meta: &ObjectMeta, owners: Vec<OwnerReference>| {
        // The old operator sets the others too, but not on this kind.
        let own = [labels::CLUSTER, labels::COMPONENT, labels::ROLE];
        let more = [labels::NAME, labels::INSTANCE, labels::MANAGED_BY];
        let more = more.iter().filter(|_| kind == Kind::PodDisruptionBudget);
        let set_by_us = own.iter().chain(more).filter(|key| !standalone || labels::is_reserved(key));
        let gone = set_by_us.map(|key| ((*key).to_owned(), None)).collect();
        hand_over(kind, meta, &parties, owners, &gone)
    };
    let set = OwnerReference { block_owner_deletion: Some(true), ..controller(set) };
    let pods =
        ordinals.iter().filter_map(|pod| back(Kind::Pod, &found.pod(pod)?.metadata, vec![set.clone()]));
    let claims = ordinals
        .iter()
        .filter_map(|pod| back(Kind::PersistentVolumeClaim, &found.claim(pod)?.metadata, Vec::new()));
    let legacy = || vec![found.legacy.owner()];
    let owned = |meta: &ObjectMeta| !standalone && is_owned_by(meta, &parties);
    let services = found.services.iter().filter(|s| owned(&s.metadata));
    let services = services.filter_map(|s| back(Kind::Service, &s.metadata, legacy()));
    let budget = found.budget.iter().filter(|b| owned(&b.metadata));
    let budget = budget.filter_map(|b| back(Kind::PodDisruptionBudget, &b.metadata, legacy()));
    let state = found.state.iter().filter_map(|s| back(Kind::ConfigMap, &s.metadata, legacy()));
    // Its finalizer keeps what somebody gives it meanwhile. So it is released at a later look, when it has nothing.
    let members = ours().map(|m| {
        let uid = m.uid().into_iter().collect();
        let pods = found.pods.iter().map(|pod| &pod.metadata);
        let mut all = pods.chain(found.claims.iter().map(|claim| &claim.metadata));
        if m.metadata.deletion_timestamp.is_none() {
            delete(Kind::EtcdMember, &m.metadata)
        } else if all.any(|meta| is_owned_by(meta, &uid)) {
            Action::Wait { until: format!("EtcdMember {} has no Pod and no volume", m.name_any()) }
        } else {
            patch(Kind::EtcdMember, &m.metadata, json!({ "metadata": { "finalizers": null } }), false)
        }
    });
    let cluster = found.successor().map(|cluster| delete(Kind::EtcdCluster, &cluster.metadata));
    plan.steps = [
        step("give each Pod back to the StatefulSet", pods),
        step("release the volumes", claims),
        step(
            "give Services, disruption budget and ConfigMap back to the old EtcdCluster",
            services.chain(budget).chain(state),
        ),
        step("delete the EtcdMembers", members),
        step(format!("delete EtcdCluster {name} of the new API"), cluster),
        lock,
    ]
    .into_iter()
    .flatten()
    .collect();
    plan
}
