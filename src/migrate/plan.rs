//! Plans the remaining steps of a migration, as a pure function of the observed state.
//!
//! The plan is recomputed after every step, so it does not matter where the previous run stopped. Invariants:
//! - No object that a member needs has an owner that is about to be deleted.
//! - The old EtcdCluster is deleted last. While it exists, the next run finds the migration.
//! - The new EtcdCluster stays paused until only that deletion remains.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, EtcdMember, labels, names};
use kube::ResourceExt as _;
use serde::Serialize;
use serde_json::{Value, json};

use crate::observed::{CLIENT_SERVICE, EtcdState, Observed, RootAuth, is_headless, is_owned_by};
use crate::sources::{selectors, statefulset};
use crate::steps::{
    Action, Kind, Step, controller, delete, patch, remaining, set_owners, shared_owner, step,
};
use crate::{addresses, args::Overrides, preflight, resources, translate::translate};

/// The plan for one cluster.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// Namespace of the cluster.
    pub namespace: String,
    /// Name of the cluster.
    pub name: String,
    /// The current state of the cluster.
    #[serde(rename = "is")]
    pub state: String,
    /// Why the plan cannot be applied. Empty if it can.
    pub refusals: Vec<String>,
    /// Security warnings.
    pub security: Vec<String>,
    /// Other warnings.
    pub warnings: Vec<String>,
    /// The new EtcdCluster, for a repository of manifests.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub manifest: Value,
    /// The remaining steps, in order.
    pub steps: Vec<Step>,
}

impl Plan {
    pub(crate) fn new(observed: &Observed) -> Self {
        Self {
            namespace: observed.namespace().to_owned(),
            name: observed.name().to_owned(),
            ..Self::default()
        }
    }
}

/// The plan for a migration. `live` is only needed as long as the StatefulSet is there.
pub fn plan(observed: &Observed, live: Result<&EtcdState, &str>, overrides: &Overrides) -> Plan {
    let mut plan = Plan::new(observed);
    if observed.cluster.is_some() && observed.successor().is_none() {
        plan.refusals.push(format!(
            "the new API has an EtcdCluster {} already, which is not a migration of this cluster. If it has members, save a snapshot of it. Then delete it and its PVCs, which destroys its data",
            observed.name()
        ));
        return plan;
    }
    match observed.successor() {
        Some(_) if !observed.is_in_progress() => {
            plan.state = "migrated".to_owned();
            plan.steps = delete_legacy(observed).into_iter().collect();
        }
        Some(cluster) if observed.is_past_point_of_no_return() => {
            plan.state = "half migrated, beyond the point of no return".to_owned();
            let stays = |m: &&EtcdMember| m.metadata.deletion_timestamp.is_none();
            let ours: Vec<EtcdMember> = observed.own_members().filter(stays).cloned().collect();
            if i32::try_from(ours.len()).is_ok_and(|count| count < cluster.spec.replicas) {
                plan.refusals.push(format!(
                    "EtcdCluster {} has {} members, and only {} EtcdMembers remain. The others were deleted. Start no operator and delete nothing. Save the data with kubectl etcd snapshot save, and restore it into a new cluster",
                    observed.name(),
                    cluster.spec.replicas,
                    ours.len()
                ));
                return plan;
            }
            // The StatefulSet may have recreated a Pod just before it was deleted.
            plan.steps.extend(retain(cluster));
            plan.steps.extend(transfer_ownership(observed, cluster, &ours));
            plan.steps.extend(delete_statefulset(observed));
            plan.steps.extend(finish(observed, cluster));
        }
        _ => plan_before_cutover(observed, live, overrides, &mut plan),
    }
    plan
}

/// The plan while the StatefulSet exists.
fn plan_before_cutover(
    observed: &Observed,
    live: Result<&EtcdState, &str>,
    overrides: &Overrides,
    plan: &mut Plan,
) {
    plan.refusals = preflight::check_objects(observed);
    plan.warnings = addresses::warnings(observed);
    let live = match live {
        Ok(live) => live,
        // A refusal names the cause already. The error would be that of a plain connection to a TLS port.
        Err(_)
            if observed.legacy.standalone
                && statefulset::hides_certificate(observed)
                && !plan.refusals.is_empty() =>
        {
            return;
        }
        Err(why) => {
            plan.refusals.push(format!("cannot query etcd: {why}"));
            return;
        }
    };
    plan.state = format!("{} members, cluster ID {}", live.list.members.len(), live.list.cluster_id);
    let cluster = match observed.successor() {
        Some(cluster) => cluster.clone(),
        None => {
            let translated = translate(observed, live, overrides);
            let cluster = resources::cluster(observed, &translated);
            plan.refusals.extend(translated.refusals);
            plan.warnings.extend(translated.warnings);
            let (refusals, warnings) = preflight::check_new_cluster(observed, live, &cluster, overrides);
            plan.refusals.extend(refusals);
            plan.warnings.extend(warnings);
            plan.warnings.extend(observed.schedules.iter().map(|schedule| {
                format!(
                    "EtcdBackupSchedule {schedule} of this cluster stops silently when the old API is uninstalled. Replace the schedule first"
                )
            }));
            cluster
        }
    };
    if cluster.annotations().contains_key(labels::PEER_AUTO_TLS) {
        plan.security.push(
            "members encrypt peer traffic but accept any peer (--peer-auto-tls). Set tls.peer after the migration"
                .to_owned(),
        );
    }
    if cluster.spec.pod_security_context.as_ref().is_some_and(|context| context.run_as_user == Some(0)) {
        plan.security.push(
            "members run as root, and new Pods will too. Unless the volumes are NFS or hostPath, remove spec.podSecurityContext after the migration".to_owned(),
        );
    }
    plan.manifest = manifest(&cluster);
    let members: Vec<EtcdMember> = observed
        .ordinals()
        .iter()
        .filter_map(|name| {
            if let Some(existing) = observed.member(name) {
                return Some(existing.clone());
            }
            let pod = observed.pod(name)?;
            let subpath = resources::subpath(pod).ok()?;
            Some(resources::member(observed, &cluster, live, pod, subpath.as_deref()))
        })
        .collect();
    plan.refusals.extend(preflight::check_etcd(observed, live, &members));
    if observed.legacy.standalone {
        plan.refusals.extend(statefulset::refusals_of_etcd(observed, live, overrides));
        plan.warnings.extend(statefulset::warnings(observed));
    } else if observed.legacy.security().enable_auth && live.root == RootAuth::WrongPassword {
        plan.refusals.push(format!(
            "etcd's root user has a password that is not in Secret {}. Put the password there under the key password, or into a Secret that you name with --auth-secret",
            observed.root_secret(overrides)
        ));
    }
    let auth = set_root_password(observed, live, overrides);
    if !auth.is_empty() {
        plan.security.push(
            "etcd's root user has no password. The migration sets one, and disables authentication for a moment to do so".to_owned(),
        );
    }
    plan.steps.extend(auth);
    plan.steps.extend(create(observed, live, &cluster, &members));
    plan.steps.extend(transfer_ownership(observed, &cluster, &members));
    plan.steps.extend(delete_statefulset(observed));
    plan.steps.extend(retain(&cluster));
    if observed.legacy.standalone {
        plan.steps.extend(transfer_volumes(observed, &members, true));
    }
    plan.steps.extend(finish(observed, &cluster));
}

/// The EtcdCluster as a user would write it.
fn manifest(cluster: &EtcdCluster) -> Value {
    let auto = cluster.annotations().get(labels::PEER_AUTO_TLS);
    let annotations = auto.map(|value| json!({ labels::PEER_AUTO_TLS: value }));
    let mut spec = cluster.spec.clone();
    spec.storage.when_deleted = None;
    let mut manifest = json!({
        "apiVersion": etcd_operator_api::API_VERSION,
        "kind": "EtcdCluster",
        "metadata": { "name": cluster.name_any(), "namespace": cluster.namespace() },
        "spec": spec,
    });
    if let Some(annotations) = annotations {
        manifest["metadata"]["annotations"] = annotations;
    }
    manifest
}

/// The first step after the point of no return. Before that, the EtcdCluster must own the Secrets that a running operator
/// writes for it, or they would outlive a rollback.
fn retain(cluster: &EtcdCluster) -> Option<Step> {
    let change = json!({ "spec": { "storage": { "whenDeleted": null } } });
    let is_due = cluster.spec.storage.when_deleted == Some(etcd_operator_api::WhenDeleted::Delete);
    let action = is_due.then(|| patch(Kind::EtcdCluster, &cluster.metadata, change, false));
    step("leave storage.whenDeleted to the operator's default", action)
}

/// The new operator logs in as root with a password. The old operator created root without one.
fn set_root_password(observed: &Observed, live: &EtcdState, overrides: &Overrides) -> Vec<Step> {
    let lacks = matches!(live.root, RootAuth::AuthDisabled | RootAuth::NoPassword);
    if observed.legacy.standalone || !observed.legacy.security().enable_auth || !lacks {
        return Vec::new();
    }
    let secret = observed.root_secret(overrides);
    let create = observed.root_password.is_none().then(|| Action::CreatePassword { secret: secret.clone() });
    let renew = Action::RenewRoot { secret: secret.clone() };
    remaining([
        step(format!("create Secret {secret} with a password for etcd's root user"), create),
        step("give root that password", [renew]),
    ])
}

/// New objects. Nothing that exists is changed.
fn create(observed: &Observed, live: &EtcdState, cluster: &EtcdCluster, members: &[EtcdMember]) -> Vec<Step> {
    let name = observed.name();
    let new_cluster = observed.cluster.is_none().then(|| new(Kind::EtcdCluster, json!(cluster)));
    let known = cluster.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
    let record_cluster_id = (!known).then(|| {
        let status = json!({ "status": resources::cluster_status(observed, cluster, live) });
        patch(Kind::EtcdCluster, &cluster.metadata, status, true)
    });
    let missing = members.iter().filter(|m| observed.member(&m.name_any()).is_none());
    let new_members = missing.map(|m| new(Kind::EtcdMember, json!(m)));
    let unknown =
        members.iter().filter(|m| m.status.as_ref().is_none_or(|status| status.member_id.is_none()));
    let record_member_ids = unknown.filter_map(|m| {
        let listed = live.list.members.iter().find(|listed| listed.name == m.name_any())?;
        let status = json!({ "status": resources::member_status(observed, &m.name_any(), listed) });
        Some(patch(Kind::EtcdMember, &m.metadata, status, true))
    });
    remaining([
        step(format!("create EtcdCluster {name} with reconciliation paused"), new_cluster),
        step(format!("record the cluster ID in EtcdCluster {name}"), record_cluster_id),
        step("create an EtcdMember for each Pod", new_members),
        step("record the member IDs in the EtcdMembers", record_member_ids),
    ])
}

fn new(kind: Kind, mut object: Value) -> Action {
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("uid");
    }
    Action::Create { kind, object }
}

type Labels = BTreeMap<String, Option<String>>;

fn all(labels: BTreeMap<String, String>) -> Labels {
    labels.into_iter().map(|(key, value)| (key, Some(value))).collect()
}

/// The labels that a member's Pod and volume get together with their new owner.
fn member_labels(observed: &Observed, member: &EtcdMember) -> Labels {
    let name = observed.name();
    all(if observed.legacy.standalone {
        labels::cluster_selector(name)
    } else {
        labels::for_member(name, &member.name_any())
    })
}

/// Labels the volumes. If they are to be `owned`, also gives them to their EtcdMembers.
fn transfer_volumes(observed: &Observed, members: &[EtcdMember], owned: bool) -> Option<Step> {
    let own_uids = observed.own_uids();
    let claims = members.iter().filter_map(|m| {
        let claim = observed.claim(&m.name_any())?;
        let owners = Vec::from_iter(owned.then(|| controller(m)));
        set_owners(
            Kind::PersistentVolumeClaim,
            &claim.metadata,
            &own_uids,
            owners,
            &member_labels(observed, m),
        )
    });
    step(if owned { "give each volume to its EtcdMember" } else { "label each volume" }, claims)
}

/// Moves the objects that members need to owners that outlive the migration.
fn transfer_ownership(observed: &Observed, cluster: &EtcdCluster, members: &[EtcdMember]) -> Vec<Step> {
    let (name, own_uids, none) = (observed.name(), observed.own_uids(), Labels::new());
    // For a standalone StatefulSet, Services, PDB and shared labels change after the point of no return: see `selectors`.
    let standalone = observed.legacy.standalone;
    let state = observed.state.as_ref().and_then(|state| {
        let pods = members.iter().filter_map(|m| observed.pod(&m.name_any())).map(shared_owner).collect();
        let kept = set_owners(Kind::ConfigMap, &state.metadata, &own_uids, pods, &none);
        // A container whose volume was emptied must never bootstrap a new cluster.
        let data = state.data.as_ref();
        let existing =
            data.and_then(|data| data.get("ETCD_INITIAL_CLUSTER_STATE")).is_some_and(|s| s == "existing");
        let settle = json!({ "data": { "ETCD_INITIAL_CLUSTER_STATE": "existing" } });
        match kept {
            Some(Action::Patch { kind, name, mut change, status }) if !existing => {
                change["data"] = settle["data"].clone();
                Some(Action::Patch { kind, name, change, status })
            }
            None if !existing => Some(patch(Kind::ConfigMap, &state.metadata, settle, false)),
            kept => kept,
        }
    });
    let services =
        observed.services.iter().filter(|s| is_owned_by(&s.metadata, &own_uids)).filter_map(|service| {
            let own = [names::headless_service(name), names::client_service(name)];
            let (owners, labels) = match service.name_any() {
                // This Service is replaced later. Until then it must survive the deletion of either EtcdCluster.
                service_name if service_name == own[0] && !is_headless(service) => {
                    let legacy = observed.legacy_exists.then(|| observed.legacy.owner());
                    (legacy.into_iter().chain([shared_owner(cluster)]).collect(), none.clone())
                }
                service_name if own.contains(&service_name) => {
                    (vec![controller(cluster)], all(labels::for_cluster(name)))
                }
                _ if is_headless(service) => (members.iter().map(shared_owner).collect(), none.clone()),
                _ => (vec![shared_owner(cluster)], none.clone()),
            };
            set_owners(Kind::Service, &service.metadata, &own_uids, owners, &labels)
        });
    let pdb = observed.pdb.iter().filter(|pdb| is_owned_by(&pdb.metadata, &own_uids)).filter_map(|pdb| {
        let labels = all(labels::for_cluster(name));
        set_owners(Kind::PodDisruptionBudget, &pdb.metadata, &own_uids, vec![controller(cluster)], &labels)
    });
    let pods = members.iter().filter_map(|m| {
        let pod = observed.pod(&m.name_any())?;
        let mut labels = member_labels(observed, m);
        labels.insert(labels::ROLE.to_owned(), Some(labels::ROLE_VOTER.to_owned()));
        set_owners(Kind::Pod, &pod.metadata, &own_uids, vec![controller(m)], &labels)
    });
    remaining([
        step(format!("keep ConfigMap {name}-cluster-state for as long as a Pod reads it"), state),
        step("keep the Services and the PodDisruptionBudget", services.chain(pdb)).filter(|_| !standalone),
        // A running operator releases the EtcdMembers of a deleted EtcdCluster, and with them all that they own. Giving up
        // a migration in that way must not cost the StatefulSet its volumes.
        transfer_volumes(observed, members, !standalone || observed.is_past_point_of_no_return()),
        step("give each Pod to its EtcdMember", pods),
    ])
}

/// The point of no return.
fn delete_statefulset(observed: &Observed) -> Option<Step> {
    let set = observed.statefulset.as_ref()?;
    let action = match set.metadata.deletion_timestamp {
        Some(_) => Action::Wait { until: format!("StatefulSet {} is gone", observed.name()) },
        None => delete(Kind::StatefulSet, &set.metadata),
    };
    let step = step(format!("delete StatefulSet {} and keep its Pods", observed.name()), [action])?;
    Some(Step { point_of_no_return: true, ..step })
}

/// The steps after the point of no return.
fn finish(observed: &Observed, cluster: &EtcdCluster) -> Vec<Step> {
    let name = observed.name();
    let (headless, client) = (names::headless_service(name), names::client_service(name));
    let conflicting_service = observed.conflicting_service();
    let mut services: Vec<Action> =
        conflicting_service.map(|old| delete(Kind::Service, &old.metadata)).into_iter().collect();
    if observed.service(&client).is_none()
        && let Some(object) = resources::saved_client_service(cluster)
    {
        services.push(Action::Create { kind: Kind::Service, object });
    }
    if (conflicting_service.is_some() || observed.service(&headless).is_none())
        && let Some(object) = resources::headless(cluster)
    {
        services.push(Action::Create { kind: Kind::Service, object: json!(object) });
    }
    let change = json!({"metadata": {"annotations": {labels::RECONCILE_PAUSED: null, CLIENT_SERVICE: null}}});
    let unpause = patch(Kind::EtcdCluster, &cluster.metadata, change, false);
    let what = if cluster.annotations().contains_key(CLIENT_SERVICE) {
        format!("move the cluster IP of Service {headless} to Service {client}, and make {headless} headless")
    } else {
        format!("create the headless Service {headless}")
    };
    remaining([
        selectors::switch_selectors(observed, cluster).filter(|_| observed.legacy.standalone),
        step(what, services),
        selectors::relabel(observed).filter(|_| observed.legacy.standalone),
        step(format!("resume reconciliation of EtcdCluster {name}"), [unpause]),
        delete_legacy(observed),
    ])
}

/// The last step. The old EtcdCluster owns nothing any more.
fn delete_legacy(observed: &Observed) -> Option<Step> {
    let meta = &observed.legacy.metadata;
    // A terminating EtcdCluster may be waiting for the old operator's webhook, which is down.
    let exists = observed.legacy_exists && meta.deletion_timestamp.is_none();
    step(
        format!("delete the EtcdCluster {} of the old API", observed.name()),
        exists.then(|| delete(Kind::LegacyCluster, meta)),
    )
}

#[cfg(test)]
mod tests;
