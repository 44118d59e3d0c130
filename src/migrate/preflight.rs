//! Checks whether a cluster can be migrated now. Each refusal names the object and the remedy.

use etcd_operator_api::{EtcdCluster, EtcdMember, names};
use etcd_operator_core::etcd::Alarm;
use etcd_operator_kubernetes::{convert::pod_status::is_ready, resources::peer_url};
use k8s_openapi::{
    api::apps::v1::StatefulSet,
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};
use kube::ResourceExt as _;

use crate::observed::{EtcdState, Observed, RootAuth, is_headless, is_owned_by};
use crate::{args::Overrides, resources, sources::statefulset};

/// Refusals based on the Kubernetes objects.
pub(crate) fn check_objects(observed: &Observed) -> Vec<String> {
    let mut refusals = Vec::new();
    let name = observed.name();
    // Once a migration has started, only finishing it saves the cluster.
    if observed.legacy.metadata.deletion_timestamp.is_some() && observed.successor().is_none() {
        refusals.push(format!(
            "the old EtcdCluster {name} is being deleted. If that is a mistake, save a snapshot while its Pods still run, and restore it into a new cluster. Nothing is migrated from it"
        ));
    }
    if let Err(wrong) = names::check_cluster_name(name) {
        refusals.push(format!("{wrong}, and restore a snapshot into it"));
    }
    check_name_conflicts(observed, &mut refusals);
    let password = observed.root_password_refusal.iter();
    refusals.extend(password.map(|why| format!("{why}. Give root another password, and put it there")));
    let Some(set) = &observed.statefulset else {
        refusals.push(format!(
            "StatefulSet {name} does not exist, so there is no cluster to migrate. Let the old operator create it first"
        ));
        return refusals;
    };
    check_statefulset(observed, set, &mut refusals);
    if !refusals.is_empty() && observed.ordinals().is_empty() {
        return refusals;
    }
    check_pods_and_pvcs(observed, set, &mut refusals);
    if observed.legacy.standalone {
        refusals.extend(statefulset::refusals(observed));
    }
    refusals
}

/// Refuses foreign objects with names that the new operator needs.
fn check_name_conflicts(observed: &Observed, refusals: &mut Vec<String>) {
    let name = observed.name();
    for service in [names::headless_service(name), names::client_service(name)] {
        let Some(live) = observed.service(&service) else { continue };
        if !observed.has(live) {
            refusals.push(format!(
                "Service {service} belongs to something else, and the new operator needs the name. Move its clients to a Service with another name, then delete it. Its address is lost"
            ));
        } else if service == name && !is_headless(live) {
            let kind = live.spec.as_ref().and_then(|spec| spec.type_.as_deref()).unwrap_or("ClusterIP");
            if !["ClusterIP", "NodePort"].contains(&kind) {
                refusals.push(format!(
                    "Service {service} has type {kind}, and the migration recreates it, so its external address would change. Create another Service of type {kind} for the same Pods, move the clients to it, and change Service {service} to ClusterIP"
                ));
            }
        }
    }
    if observed.cluster.is_none() && observed.adopted().next().is_some() {
        // Deleting these EtcdMembers would delete their volumes.
        refusals.push(format!(
            "EtcdCluster {name} of the new API was deleted in the middle of its migration, and its EtcdMembers still own Pods and volumes. Do not touch their finalizers. Roll back with --apply --rollback, then start again"
        ));
        return;
    }
    for member in observed.own_members() {
        let uid = observed.successor().and_then(|cluster| cluster.uid());
        let owned = member.owner_references().iter().any(|owner| Some(&owner.uid) == uid.as_ref());
        if !owned {
            refusals.push(format!(
                "EtcdMember {} belongs to another cluster of this name in the new API. Delete it only if you do not need its data: its Pod and volume are deleted with it",
                member.name_any()
            ));
        } else if member.metadata.deletion_timestamp.is_some() {
            refusals.push(format!(
                "EtcdMember {} is being deleted, perhaps by a rollback of this migration. Finish the rollback with --apply --rollback, then start again",
                member.name_any()
            ));
        }
    }
}

/// Warns of ports that stop working under the old Service's name once that Service is headless.
fn moved_ports(observed: &Observed) -> Vec<String> {
    let (name, client) = (observed.name(), names::client_service(observed.name()));
    let ports = observed.conflicting_service().and_then(|service| service.spec.as_ref()?.ports.as_ref());
    let pod = observed.ordinals().first().and_then(|pod| observed.pod(pod)?.spec.as_ref());
    let named = |port: &str| {
        let containers = pod.into_iter().flat_map(|pod| &pod.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        ports.find(|known| known.name.as_deref() == Some(port)).map(|known| known.container_port)
    };
    let moved = ports.into_iter().flatten().filter_map(|port| {
        let target = match port.target_port.as_ref()? {
            IntOrString::Int(target) => Some(*target),
            IntOrString::String(target) => named(target),
        };
        (target != Some(port.port)).then_some(port.port)
    });
    moved
        .map(|port| {
            format!(
                "Service {name} maps port {port} to a different target port. After the migration {name}:{port} stops working, and {client}:{port} takes its place. Move the clients right afterwards"
            )
        })
        .collect()
}

/// Refuses a StatefulSet that is changing, or that is unsafe to delete.
fn check_statefulset(observed: &Observed, set: &StatefulSet, refusals: &mut Vec<String>) {
    let name = observed.name();
    if set.metadata.deletion_timestamp.is_some() {
        refusals.push(format!(
            "StatefulSet {name} is being deleted. Migrate once it exists again and its Pods are ready"
        ));
    }
    let legacy = observed.legacy.metadata.uid.clone().unwrap_or_default();
    if observed.legacy_exists && !owns(&set.metadata, &legacy) {
        refusals.push(format!(
            "StatefulSet {name} does not belong to the old EtcdCluster {name}. Save a snapshot of each, then delete the one that you do not need. That deletes its Pods, and may delete its volumes"
        ));
    }
    if observed.ordinals().is_empty() {
        refusals.push(format!(
            "cluster {name} is scaled to 0, and only running members can be migrated. Scale it up first"
        ));
    }
    let status = set.status.clone().unwrap_or_default();
    if status.current_revision != status.update_revision {
        refusals.push(format!("StatefulSet {name} is being rolled out. Wait for the rollout to finish"));
    }
    let retention = set.spec.as_ref().and_then(|s| s.persistent_volume_claim_retention_policy.as_ref());
    if retention.is_some_and(|policy| policy.when_deleted.as_deref() == Some("Delete")) {
        refusals.push(format!(
            "StatefulSet {name} deletes its volumes when it is deleted. Set persistentVolumeClaimRetentionPolicy.whenDeleted to Retain"
        ));
    }
}

fn owns(meta: &ObjectMeta, uid: &str) -> bool {
    meta.owner_references.iter().flatten().any(|owner| owner.uid == uid)
}

fn check_pods_and_pvcs(observed: &Observed, set: &StatefulSet, refusals: &mut Vec<String>) {
    let ordinals = observed.ordinals();
    let own_uids = observed.own_uids();
    for name in &ordinals {
        match observed.pod(name) {
            None => refusals.push(format!("Pod {name} does not exist. Wait until the StatefulSet has created it")),
            Some(pod) if !is_owned_by(&pod.metadata, &own_uids) => refusals.push(format!(
                "Pod {name} does not belong to the StatefulSet. Find out what runs in it. Then delete it, which destroys data that is not on a PVC, and let the StatefulSet create its own"
            )),
            Some(pod) if pod.metadata.deletion_timestamp.is_some() => {
                refusals.push(format!("Pod {name} is terminating. Wait for its replacement"));
            }
            Some(pod) if !is_ready(pod) => refusals.push(format!(
                "Pod {name} is not ready. Only healthy clusters are migrated. See its events, and repair it first"
            )),
            Some(pod) => refusals.extend(resources::subpath(pod).err()),
        }
        let claim = names::pvc(name);
        match observed.claim(name) {
            // Already refused above, by the check of the Pod's volumes.
            None => {}
            Some(live) if live.metadata.deletion_timestamp.is_some() => refusals.push(format!(
                "PVC {claim} is being deleted, and is lost when its Pod is next recreated. Save the data with kubectl etcd snapshot save"
            )),
            Some(live) => {
                let controller_ref = live.owner_references().iter().find(|o| o.controller == Some(true));
                if let Some(owner) = controller_ref.filter(|owner| !own_uids.contains(&owner.uid)) {
                    refusals.push(format!(
                        "PVC {claim} belongs to {} {}, which may delete it. Remove that owner reference",
                        owner.kind, owner.name
                    ));
                }
            }
        }
    }
    // Pods beyond `spec.replicas`.
    let uid = set.uid().unwrap_or_default();
    let more =
        observed.pods.iter().filter(|pod| owns(&pod.metadata, &uid) && !ordinals.contains(&pod.name_any()));
    for pod in more {
        refusals.push(format!(
            "Pod {} exceeds the StatefulSet's replicas. Finish the scaling first",
            pod.name_any()
        ));
    }
}

/// Refusals based on what etcd reports.
pub(crate) fn check_etcd(observed: &Observed, live: &EtcdState, members: &[EtcdMember]) -> Vec<String> {
    let mut refusals = Vec::new();
    let ordinals = observed.ordinals();
    for listed in &live.list.members {
        let id = listed.id;
        if !ordinals.contains(&listed.name) {
            // A Pod beyond `spec.replicas` has its own refusal.
            if observed.pod(&listed.name).is_none() {
                refusals.push(format!(
                    "etcd lists a member {id} named {:?}, which no Pod runs. If the member is permanently lost, remove it with etcdctl member remove {id}. It can then never rejoin with its data",
                    listed.name
                ));
            }
            continue;
        }
        if listed.is_learner {
            refusals.push(format!(
                "member {} is a learner. Promote it with etcdctl member promote {id}",
                listed.name
            ));
        }
        let url = members.iter().find(|m| m.name_any() == listed.name).map(peer_url);
        if let Some(url) = url.filter(|url| listed.peer_urls.iter().map(|u| &u.0).ne([url])) {
            let has: Vec<&str> = listed.peer_urls.iter().map(|url| url.as_str()).collect();
            refusals.push(format!(
                "member {} has the peer URL {}, but the new operator expects {url}. Change the URL with etcdctl member update",
                listed.name,
                has.join(", ")
            ));
        }
    }
    for name in &ordinals {
        let Some(listed) = live.list.members.iter().find(|m| m.name == *name) else {
            refusals.push(format!("Pod {name} is not a member of the cluster. Repair it first"));
            continue;
        };
        match live.statuses.get(name) {
            Some(Ok(status)) => {
                if (status.cluster_id, status.member_id) != (live.list.cluster_id, listed.id) {
                    refusals.push(format!(
                        "etcd in Pod {name} belongs to cluster {}, and the others to {}. One of them has lost its data. Repair it first",
                        status.cluster_id, live.list.cluster_id
                    ));
                }
                if status.leader.is_none() {
                    refusals.push(format!("member {name} has no leader. Wait until the cluster is healthy"));
                }
                if status.has_alarm(Alarm::Corrupt) {
                    refusals.push(
                        "etcd reports that members hold different data (alarm CORRUPT). Repair that first"
                            .to_owned(),
                    );
                }
            }
            Some(Err(why)) => {
                refusals.push(format!("member {name} does not respond: {why}. Repair it first"))
            }
            None => refusals.push(format!("member {name} was not probed, because its Pod is not running")),
        }
    }
    refusals.dedup();
    refusals
}

/// Refusals and warnings for what the new operator could not work with.
pub(crate) fn check_new_cluster(
    observed: &Observed,
    live: &EtcdState,
    cluster: &EtcdCluster,
    overrides: &Overrides,
) -> (Vec<String>, Vec<String>) {
    let (mut refusals, mut warnings) = (Vec::new(), moved_ports(observed));
    refusals
        .extend(cluster.invalid().into_iter().map(|invalid| format!("{}: {}", invalid.field, invalid.why)));
    let security = observed.legacy.security();
    let tls = &security.tls;
    for (own, trusted, whom) in [
        (&tls.server_secret, &tls.client_trusted_ca, "clients"),
        (&tls.peer_secret, &tls.peer_trusted_ca, "members"),
    ] {
        if own.is_empty() {
            continue;
        }
        let Some(Some(credentials)) = observed.secrets.get(own) else {
            refusals
                .push(format!("Secret {own} does not exist, and members cannot start without it. Create it"));
            continue;
        };
        match &credentials.trusts {
            Err(wrong) => refusals.push(format!(
                "Secret {own}: {wrong}. The new operator reads the trusted CA from ca.crt. Put the CA certificate there"
            )),
            Ok(_) if !credentials.verifies_leaf => refusals.push(format!(
                "Secret {own}: ca.crt does not verify tls.crt, so the new operator could reach no member. Add the issuing CA's certificate to ca.crt"
            )),
            Ok(trusts) => {
                let others = observed.secrets.get(trusted).and_then(|secret| secret.as_ref()?.trusts.clone().ok());
                if others.is_some_and(|others| !others.is_subset(trusts)) {
                    refusals.push(format!(
                        "members verify {whom} with the CA in Secret {trusted}, but members that the new operator restarts will use ca.crt of Secret {own}. Add the CA certificates of {trusted} to that ca.crt"
                    ));
                }
            }
        }
        if !credentials.wrong.is_empty() {
            warnings.push(format!(
                "Secret {own}: {}. Running members keep the certificate. The new operator creates no member until the certificate is fixed",
                credentials.wrong.join("; ")
            ));
        }
    }
    if !observed.legacy.standalone && !security.enable_auth && live.root != RootAuth::AuthDisabled {
        refusals.push(
            "etcd has authentication enabled, but spec.security.enableAuth is false. Disable authentication, or set enableAuth"
                .to_owned(),
        );
    }
    if security.enable_auth && overrides.auth_secret.is_some() && observed.root_password != Some(true) {
        let secret = observed.root_secret(overrides);
        refusals.push(format!(
            "Secret {secret} does not exist or has no password. Create it, or leave out --auth-secret"
        ));
    }
    (refusals, warnings)
}
