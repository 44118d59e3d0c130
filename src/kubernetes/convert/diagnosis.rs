//! Converts objects into the input of core's diagnosis, for the operator and for the plugin.

use etcd_operator_api::{
    EtcdCluster, EtcdClusterStatus, EtcdMember, EtcdSnapshotSchedule, Reason, conditions, names,
};
use etcd_operator_core::{
    condition::{Condition, ConditionStatus},
    diagnosis::{self, BackupView, ConditionType},
    observed::{ObservedCluster, ObservedMember},
    view::{Owned, PdbState, Presence, ServiceKind},
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod, Service},
    apimachinery::pkg::apis::meta::v1,
};
use kube::ResourceExt;

use super::observed;
use crate::resources::{owned, service};

const TYPES: [(&str, ConditionType); 8] = [
    (conditions::AVAILABLE, ConditionType::Available),
    (conditions::PROGRESSING, ConditionType::Progressing),
    (conditions::DEGRADED, ConditionType::Degraded),
    (conditions::BACKUPS_FAILING, ConditionType::BackupsFailing),
    (conditions::USERS_READY, ConditionType::UsersReady),
    (conditions::CLIENTS_READY, ConditionType::ClientsReady),
    (conditions::SPEC_WARNINGS, ConditionType::SpecWarnings),
    (conditions::DISRUPTIONS_ALLOWED, ConditionType::DisruptionsAllowed),
];

fn condition(stored: &v1::Condition) -> Condition {
    let status = match stored.status.as_str() {
        "True" => ConditionStatus::True,
        "False" => ConditionStatus::False,
        _ => ConditionStatus::Unknown,
    };
    match stored.reason.parse() {
        Ok(reason) => Condition { status, reason, message: stored.message.clone() },
        Err(_) => {
            let message = format!("{}={} {}: {}", stored.type_, stored.status, stored.reason, stored.message);
            Condition { status, reason: Reason::UnknownToPlugin, message }
        }
    }
}

/// The conditions of an EtcdCluster.
pub fn reported(stored: &[v1::Condition]) -> Vec<(ConditionType, Condition)> {
    TYPES
        .iter()
        .filter_map(|(name, kind)| Some((*kind, condition(conditions::find(stored, name)?))))
        .collect()
}

/// The reason in `status.problem`. None if this build does not know it.
pub fn stored_problem(status: &EtcdClusterStatus) -> Option<Reason> {
    status.problem.as_ref()?.parse().ok()
}

/// See [`diagnosis::problem`].
pub fn problem(stored: &[v1::Condition], cause: Option<Reason>) -> Option<Reason> {
    diagnosis::problem(reported(stored).iter().map(|(kind, condition)| (*kind, condition)), cause)
}

/// A schedule or a snapshot with these conditions.
pub fn backup<K: ResourceExt<DynamicType = ()>>(object: &K, stored: &[v1::Condition]) -> BackupView {
    let ready = conditions::find(stored, conditions::READY).map(condition);
    let object = format!("{} {}", K::kind(&()), object.name_any());
    BackupView { object, ready: ready.map(|ready| (ready.reason, ready.message)) }
}

/// The view of a schedule.
pub fn schedule(object: &EtcdSnapshotSchedule) -> BackupView {
    backup(object, object.status.as_ref().map_or(&[], |status| &status.conditions))
}

/// A cluster as an observer without the operator's cache sees it. None stands for objects that it may not read.
pub fn observed_cluster(
    cluster: &EtcdCluster,
    members: &[EtcdMember],
    pods: &[Pod],
    pvcs: Option<&[PersistentVolumeClaim]>,
    services: Option<&[Service]>,
) -> ObservedCluster {
    let member = |object: &EtcdMember| {
        let name = object.name_any();
        ObservedMember {
            member: observed::member(object),
            resource_version: object.resource_version().unwrap_or_default(),
            pod: find(Some(pods), &name, |pod| observed::pod(pod, object)),
            pvc: find(pvcs, &names::pvc(&name), |pvc| observed::pvc(pvc, object)),
            metadata_drift: Vec::new(),
        }
    };
    let live = |name: String| services?.iter().find(|service| service.name_any() == name);
    let state = |kind| {
        let wanted = service::service(cluster, kind, None).ok().filter(|_| services.is_some())?;
        Some((Owned::Service(kind), owned::state(live(wanted.name_any()), &wanted, &cluster.uid()?)))
    };
    let mut view = observed::cluster(cluster);
    view.client_service_excludes =
        live(names::client_service(&view.name)).and_then(service::excluded).map(Into::into);
    ObservedCluster {
        cluster: Presence::Present(view),
        objects: [ServiceKind::Headless, ServiceKind::Client].into_iter().filter_map(state).collect(),
        pdb: PdbState::Unknown,
        pdb_refuses: false,
        metadata_drift: Vec::new(),
        members: members.iter().map(member).collect(),
        former: Vec::new(),
    }
}

fn find<K: ResourceExt, V>(all: Option<&[K]>, name: &str, view: impl FnOnce(&K) -> V) -> Presence<V> {
    let Some(all) = all else { return Presence::Unknown };
    all.iter()
        .find(|object| object.name_any() == name)
        .map_or(Presence::Absent, |object| Presence::Present(view(object)))
}
