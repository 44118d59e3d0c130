//! How Flux, Helm and Argo CD judge our statuses. Runs the real kstatus and Lua, and needs no cluster.

use etcd_operator_e2e::health;

use etcd_operator_api::{
    API_VERSION, EtcdClusterStatus, crds,
    readiness::{self, Readiness},
};
use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::Timestamp,
};
use serde_json::{Value, json};

const NOW: Time = Time(Timestamp::UNIX_EPOCH);
const GENERATION: Option<i64> = Some(2);

const CURRENT: &str = "Current Healthy";
const IN_PROGRESS: &str = "InProgress Progressing";
const FAILED: &str = "Failed Degraded";

#[track_caller]
fn assert_judged(kind: &str, status: Value, wanted: &str) {
    let metadata = json!({"name": "db", "generation": GENERATION});
    let object = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "status": status});
    assert_eq!(health::health(&object), wanted, "{object}");
}

/// Conditions from words such as `Available=True/QuorumHealthy`. A later one replaces an earlier one of its type.
fn conditions(words: &str) -> Vec<Condition> {
    let mut all: Vec<Condition> = Vec::new();
    for word in words.split_whitespace() {
        let [kind, status, reason] = word.split(['=', '/']).collect::<Vec<_>>().try_into().unwrap();
        all.retain(|condition| condition.type_ != kind);
        let condition = json!({"type": kind, "status": status, "reason": reason, "message": "why",
            "observedGeneration": GENERATION, "lastTransitionTime": NOW});
        all.push(serde_json::from_value(condition).unwrap());
    }
    all
}

/// The status of a healthy cluster, but for these conditions.
fn cluster(words: &str) -> EtcdClusterStatus {
    let healthy = "Available=True/QuorumHealthy Progressing=False/Reconciled Degraded=False/Reconciled";
    EtcdClusterStatus { conditions: conditions(&format!("{healthy} {words}")), ..Default::default() }
}

#[track_caller]
fn assert_cluster(mut status: EtcdClusterStatus, accepted: bool, wanted: &str) {
    readiness::of_cluster(&mut status, accepted, None, true, GENERATION, &NOW);
    assert_judged("EtcdCluster", json!(status), wanted);
}

#[test]
fn a_new_object_of_any_kind_is_in_progress_and_has_a_health_check() {
    let component = include_str!("../../../deploy/argocd/kustomization.yaml");
    for crd in crds().unwrap() {
        let kind = &crd.spec.names.kind;
        let schema = json!(crd.spec.versions[0].schema)["openAPIV3Schema"]["properties"]["status"].take();
        assert_eq!(schema["properties"]["observedGeneration"]["type"], "integer", "{kind}");
        assert_judged(kind, schema["default"].clone(), IN_PROGRESS);
        assert!(component.contains(&format!("{}_{kind}=health.lua", crd.spec.group)), "{kind}");
    }
}

#[test]
fn a_cluster_is_current_only_when_it_matches_its_spec() {
    for (words, wanted) in [
        ("", CURRENT),
        ("SpecWarnings=True/QuotaExceedsStorage DisruptionsAllowed=False/BudgetBlocksDrain", CURRENT),
        ("Available=False/Paused Progressing=False/Paused Degraded=False/Paused", CURRENT),
        ("Progressing=False/ReconcilePaused", CURRENT),
        ("Progressing=False/AwaitingClients", CURRENT),
        (
            "Available=False/WaitingForSeed Progressing=True/WaitingForSeed Degraded=True/PodUnschedulable",
            IN_PROGRESS,
        ),
        // cert-manager may be about to issue them.
        ("Progressing=False/CertificatesUnusable Degraded=True/CertificatesUnusable", IN_PROGRESS),
        ("Progressing=True/RollingUpdate", IN_PROGRESS),
        ("Progressing=False/UpgradeHeldBack", IN_PROGRESS),
        ("UsersReady=False/UserPasswordUnusable", IN_PROGRESS),
        ("Available=Unknown/OperatorCutOff Degraded=Unknown/OperatorCutOff", IN_PROGRESS),
        ("Available=True/QuorumAvailable Degraded=True/MembersUnhealthy", "InProgress Degraded"),
        (
            "Available=False/BootstrapFailed Progressing=False/BootstrapFailed Degraded=True/PodUnschedulable",
            FAILED,
        ),
        ("Progressing=False/StorageChangeRefused", FAILED),
        ("Progressing=False/QuotaChangeRefused", FAILED),
        ("Progressing=False/RolledBack", FAILED),
        ("Progressing=False/DeadlineExceeded", FAILED),
        ("Progressing=False/VersionStepRefused", FAILED),
        ("Progressing=False/InvalidSpec Degraded=True/InvalidSpec", FAILED),
    ] {
        assert_cluster(cluster(words), true, wanted);
    }
}

#[test]
fn a_failing_restore_fails_a_release_only_if_no_attempt_can_succeed() {
    for (words, reason, retried) in [
        ("Degraded=True/RestoreFailed", etcd_operator_api::Reason::RestoreFailed, "InProgress Degraded"),
        ("Progressing=False/RestoreHeldBack", etcd_operator_api::Reason::RestoreHeldBack, IN_PROGRESS),
    ] {
        assert_cluster(cluster(words), true, retried);
        let mut status = cluster(words);
        readiness::of_cluster(&mut status, true, Some(reason), true, GENERATION, &NOW);
        assert_judged("EtcdCluster", json!(status), FAILED);
    }
}

#[test]
fn an_edited_spec_is_not_judged_by_what_was_said_of_the_former() {
    assert_cluster(cluster(""), false, IN_PROGRESS);
    assert_cluster(cluster("Progressing=False/BootstrapFailed"), false, IN_PROGRESS);
    assert_cluster(cluster("Progressing=False/ReconcilePaused"), false, FAILED);
    let mut outdated = cluster("Progressing=False/InvalidSpec");
    outdated.conditions.iter_mut().for_each(|condition| condition.observed_generation = Some(1));
    assert_cluster(outdated, true, IN_PROGRESS);

    let mut unseen = cluster("");
    readiness::of_cluster(&mut unseen, true, None, true, GENERATION, &NOW);
    unseen.observed_generation = Some(1);
    assert_judged("EtcdCluster", json!(unseen), IN_PROGRESS);
}

#[test]
fn the_other_kinds_follow_their_condition_ready() {
    for (kind, ready, failed, wanted) in [
        ("EtcdMember", "True/MemberServing", false, CURRENT),
        ("EtcdMember", "False/PodUnschedulable", false, IN_PROGRESS),
        ("EtcdMember", "False/VolumeMissing", false, FAILED),
        ("EtcdSnapshot", "True/SnapshotStored", false, CURRENT),
        ("EtcdSnapshot", "False/SnapshotRetried", false, IN_PROGRESS),
        ("EtcdSnapshot", "False/ClusterNotFound", true, FAILED),
        ("EtcdPrefixRestore", "False/PrefixRestoreFailed", true, FAILED),
        ("EtcdDefrag", "False/Defragmenting", false, IN_PROGRESS),
        // A release may create it before its cluster.
        ("EtcdSnapshotSchedule", "False/ClusterNotFound", false, IN_PROGRESS),
        ("EtcdSnapshotSchedule", "False/StaleBackup", false, FAILED),
        ("EtcdSnapshotSchedule", "False/ScheduleSuspended", false, "InProgress Suspended"),
        ("EtcdDefragPolicy", "False/InvalidSpec", false, FAILED),
    ] {
        let (conditions, observed_generation) = (&mut conditions(&format!("Ready={ready}")), &mut Some(-1));
        Readiness { conditions, observed_generation, generation: GENERATION, now: &NOW }.follow_ready(failed);
        assert_judged(
            kind,
            json!({"conditions": conditions, "observedGeneration": observed_generation}),
            wanted,
        );
    }
}
