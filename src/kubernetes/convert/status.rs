//! Converts core's reports into statuses. An unchanged report gives an equal status, so that nothing is written.

use etcd_operator_api::{
    CertificatesStatus, DriftMode, EtcdCluster, EtcdClusterStatus, EtcdMember, EtcdMemberStatus,
    MtlsRemovalStatus, TlsPass, conditions, labels, names,
    readiness::{self, Readiness},
};
use etcd_operator_core::{
    certificates::Port, condition::Condition, etcd::Probe, reason::Reason, record::MtlsRemoval,
    situation::MemberFacts, spec::Drift, status::Report, time::Time,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1;
use kube::ResourceExt;

use crate::{
    convert::{
        crl, diagnosis, recovery, request, restore_in_place, target, time::to_api, tls_status, voter_move,
    },
    resources::spec_diff,
};

/// The cluster's status after this report.
pub fn cluster(object: &EtcdCluster, report: &Report, now: Time) -> EtcdClusterStatus {
    let mut status = object.status_or_default();
    let name = object.name_any();
    if let Some(ready) = report.ready_members {
        status.ready_members = i32::try_from(ready).unwrap_or(i32::MAX);
    }
    status.broken_members = i32::try_from(report.broken_members).unwrap_or(i32::MAX);
    // A VerticalPodAutoscaler matches a Pod by this when the Pod is created, before it is labelled as a voter.
    status.selector = Some(labels::as_text(&labels::cluster_selector(&name)));
    // Otherwise not every voter has been probed, and the recorded leader may still be right.
    if report.ready_members.is_some() {
        status.leader = report.leader.as_ref().map(ToString::to_string);
    }
    if let Some(id) = report.record.cluster_id {
        status.cluster_id = Some(id.to_string());
    }
    target::write(object, &report.record, &mut status);
    if status.observed.is_some() && status.cluster_token.is_none() {
        let (namespace, uid) = (object.namespace().unwrap_or_default(), object.uid().unwrap_or_default());
        status.cluster_token = Some(names::cluster_token(&namespace, &name, &uid));
    }
    let pass = report.record.tls_pass.as_ref();
    status.tls_pass =
        pass.map(|pass| TlsPass { from: spec_diff::member_tls(&pass.from), since: to_api(pass.since) });
    let expires = |port| report.certificates.get(&port).copied().map(to_api);
    status.certificates = (!report.certificates.is_empty()).then(|| CertificatesStatus {
        client_expires: expires(Port::Client),
        peer_expires: expires(Port::Peer),
    });
    tls_status::write(&report.record, &mut status);
    status.auth_enabled |= report.auth_enabled;
    status.mtls_removal = report.record.mtls.removal.map(|removal| match removal {
        MtlsRemoval::Unacknowledged => MtlsRemovalStatus::Unacknowledged,
        MtlsRemoval::Acknowledged => MtlsRemovalStatus::Acknowledged,
    });
    status.mtls_acknowledgement.clone_from(&report.record.mtls.acknowledgement);
    status.drift = report.record.drift.map(|drift| match drift {
        Drift::Accepted => DriftMode::Accepted,
        Drift::Rolled => DriftMode::Rolled,
    });
    status.voter_move = report.record.voter_move.as_deref().map(voter_move::status);
    status.upgrade_waits_since = report.record.upgrade_waits_since.map(to_api);
    status.clients.clone_from(&report.record.clients);
    status.password_only_clients.clone_from(&report.record.password_only);
    status.revoked_pods = report.record.revoked_pods.iter().map(ToString::to_string).collect();
    status.recovery = report.record.recovery.as_ref().map(recovery::status);
    status.recovered_at = report.record.recovered.map(to_api);
    status.refused_recovery = report.record.refused_recovery.as_ref().map(recovery::refused_status);
    status.restore_in_place = report.record.in_place.as_deref().map(restore_in_place::status);
    status.restore_request = report.record.restore_request.as_ref().map(request::status);
    status.recovery_request = report.record.recovery_request.as_ref().map(request::status);
    status.auth_pending = report.record.auth_pending;
    status.progress_deadline = report.record.progress_deadline.map(to_api);
    let generation = object.metadata.generation;
    for (kind, condition) in [
        (conditions::AVAILABLE, &report.available),
        (conditions::PROGRESSING, &report.progressing),
        (conditions::DEGRADED, &report.degraded),
    ]
    .into_iter()
    .chain(report.disruptions.as_ref().map(|c| (conditions::DISRUPTIONS_ALLOWED, c)))
    {
        // A condition that is not known yet does not replace the previous one.
        if condition.keeps_previous() && conditions::find(&status.conditions, kind).is_some() {
            continue;
        }
        set(&mut status.conditions, kind, condition, object, now);
    }
    for (kind, condition) in [
        (conditions::USERS_READY, &report.users),
        (conditions::CLIENTS_READY, &report.clients),
        (conditions::SPEC_WARNINGS, &report.spec_warnings),
        (conditions::BACKUPS_FAILING, &report.backups),
    ] {
        match condition {
            Some(condition) if condition.keeps_previous() => {}
            Some(condition) => set(&mut status.conditions, kind, condition, object, now),
            None => {
                conditions::remove(&mut status.conditions, kind);
            }
        }
    }
    // Users of this generation that have not been compared with etcd's yet.
    let compared = conditions::find(&status.conditions, conditions::USERS_READY);
    let users_unknown =
        object.spec.auth.as_ref().is_some_and(|auth| auth.users.is_some() || auth.roles.is_some())
            && report.users.is_some()
            && matches!(report.progressing.reason, Reason::Reconciled | Reason::OutsideMaintenanceWindow)
            && compared.is_none_or(|users| users.observed_generation != generation);
    let accepted = report.accepted && !users_unknown;
    readiness::of_cluster(
        &mut status,
        accepted,
        report.lasting,
        report.has_endpoint,
        generation,
        &to_api(now),
    );
    status.client_certificates = crl::to_status(&report.record.client_certificates);
    let versions: Vec<String> = report.versions.iter().map(ToString::to_string).collect();
    status.running_version = (!versions.is_empty()).then(|| versions.join(",")).or(status.running_version);
    // A condition that is kept still has its cause.
    let kept = diagnosis::stored_problem(&status).filter(|_| report.degraded.keeps_previous());
    status.problem = diagnosis::problem(&status.conditions, report.cause.or(kept)).map(|it| it.to_string());
    status.db_size_bytes = db_size(object, &status, report.db_size);
    status
}

/// The database size alone triggers no write until it has changed by a quarter.
fn db_size(object: &EtcdCluster, status: &EtcdClusterStatus, now: Option<u64>) -> Option<i64> {
    let before = object.status.as_ref().and_then(|status| status.db_size_bytes);
    let Some(now) = now.and_then(|bytes| i64::try_from(bytes).ok()) else { return before };
    let Some(before) = before else { return Some(now) };
    let moved = now.abs_diff(before) > before.unsigned_abs() / 4;
    let else_changed = object.status.as_ref() != Some(status);
    Some(if moved || else_changed { now } else { before })
}

fn set(all: &mut Vec<v1::Condition>, kind: &str, condition: &Condition, of: &EtcdCluster, now: Time) {
    let Condition { status, reason, message, .. } = condition;
    let message = conditions::qualify_for(&of.metadata, message);
    conditions::upsert(all, kind, *status, *reason, message, of.metadata.generation, &to_api(now));
}

/// Keeps the previous status if only observedGeneration differs and the member is not Ready. The operator's own writes to
/// that member's spec are not worth a status write.
fn unless_only_the_generation(
    before: Option<&EtcdMemberStatus>,
    mut after: EtcdMemberStatus,
) -> EtcdMemberStatus {
    let is_ready = conditions::is_true(&after.conditions, conditions::READY);
    let Some(before) = before.filter(|before| !is_ready && **before != after) else { return after };
    let blank = |status: &EtcdMemberStatus| {
        let mut status = EtcdMemberStatus { observed_generation: None, ..status.clone() };
        for condition in &mut status.conditions {
            condition.observed_generation = None;
        }
        status
    };
    if blank(before) == blank(&after) {
        after = before.clone();
    }
    after
}

/// The member's status: its record, its last probe, and its problem.
pub fn member(
    object: &EtcdMember,
    facts: &MemberFacts,
    trouble: Option<(Reason, String)>,
    now: Time,
) -> EtcdMemberStatus {
    let mut status = object.status.clone().unwrap_or_default();
    let record = &facts.member.recorded;
    let name = object.name_any();
    status.member_id = record.member_id.map(|id| id.to_string());
    status.is_voter = record.is_voter;
    status.pvc_uid = record.pvc_uid.as_ref().map(ToString::to_string);
    status.pvc_name = record.pvc_uid.as_ref().map(|_| names::pvc(&name));
    status.data_dir.clone_from(&record.data_dir);
    status.node_name.clone_from(&record.node);
    status.pod_uid = record.pod_uid.as_ref().map(ToString::to_string);
    status.pod_name = record.pod_uid.as_ref().map(|_| name.clone());
    status.replicas = i32::from(record.pod_uid.is_some());
    status.selector = Some(labels::as_text(&labels::member_selector(&object.spec.cluster_name, &name)));
    if let Probe::Answered { status: reported, .. } = &facts.probe
        && let Some(version) = reported.version
        && record.member_id == Some(reported.member_id)
    {
        status.version = Some(version.to_string());
    }
    let generation = object.metadata.generation;
    let at = to_api(now);
    if let Some(version) = record.version {
        status.version = Some(version.to_string());
    }
    let joined = record.member_id.is_some();
    let (joined_reason, joined_message) = match (joined, record.is_voter) {
        (true, true) => (Reason::MemberJoined, "the member is a voter"),
        (true, false) => (Reason::MemberIsLearner, "the member is a learner"),
        (false, _) => (Reason::NotJoined, "etcd in the member's Pod has not answered yet"),
    };
    let mut set = |kind, holds: bool, reason, message: &str| {
        let message = conditions::qualify_for(&object.metadata, message);
        conditions::upsert(&mut status.conditions, kind, holds.into(), reason, message, generation, &at);
    };
    set(conditions::JOINED, joined && record.is_voter, joined_reason, joined_message);
    let (ready_reason, ready_message) = match (record.ready, trouble) {
        (true, _) => {
            (Reason::MemberServing, "the member is a voter and serves linearizable reads".to_owned())
        }
        (false, Some(problem)) => problem,
        (false, None) if !(joined && record.is_voter) => {
            (Reason::NotJoined, "the member is not a voter yet".to_owned())
        }
        (false, None) => {
            (Reason::MemberNotServing, "the member does not serve linearizable reads".to_owned())
        }
    };
    set(conditions::READY, record.ready, ready_reason, &ready_message);
    let drifted = status.version.as_ref().is_some_and(|running| *running != object.spec.version);
    if status.version.is_some() {
        let (why, message) = if drifted {
            (
                Reason::VersionDiffers,
                format!("the member does not run {}, the version in its spec", object.spec.version),
            )
        } else {
            (Reason::VersionMatches, "the member runs the version in its spec".to_owned())
        };
        set(conditions::VERSION_DRIFTED, drifted, why, &message);
    }
    let (conditions, observed_generation) = (&mut status.conditions, &mut status.observed_generation);
    Readiness { conditions, observed_generation, generation, now: &at }.follow_ready(false);
    unless_only_the_generation(object.status.as_ref(), status)
}

#[cfg(test)]
mod tests;
