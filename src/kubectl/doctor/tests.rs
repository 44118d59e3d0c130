//! The doctor's findings for each fault. Their exact text is in `snapshots/`.

use etcd_operator_api::StorageMedium;
use etcd_operator_core::etcd::EtcdFailure;
use serde_json::json;

use super::*;
use crate::backups::Backups;
use crate::fixtures::{MEMBERS, NOW, crash, crashing, environment, healthy, node};

fn diagnose(observed: &Observation, environment: &Environment) -> String {
    render("demo/db", &findings(observed, environment), environment, Style::default()).to_string()
}

fn lose_quorum(observed: &mut Observation) {
    let message = r#"{"level":"fatal","msg":"failed to open database","error":"input/output error"}"#;
    for name in &MEMBERS[1..] {
        crash(observed, name, crashing(message));
    }
    let left = observed.probes.get_mut(MEMBERS[0]).unwrap();
    left.serves = Err(EtcdFailure::Ambiguous(format!("member {}: no leader", MEMBERS[0])));
    left.status.as_mut().unwrap().leader = None;
    observed.list = Err(EtcdFailure::Ambiguous("no leader".to_owned()));
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(diagnose(&healthy(), &environment()), "demo/db: nothing is wrong\n");
}

#[test]
fn a_volume_without_a_member_is_a_hint() {
    let mut environment = environment();
    environment.retained = vec!["data-db-old".to_owned()];
    let output = diagnose(&healthy(), &environment);
    assert!(output.contains("HINT  No member uses") && output.contains("PVC data-db-old"), "{output}");
}

#[test]
fn a_failing_backup_gets_the_remedy_for_its_cause_and_its_schedule() {
    let advice = |reason: &str| {
        let schedule = |name: &str, reason: &str| {
            json!({"metadata": {"name": name}, "spec": {"clusterRef": {"name": "db"}, "destination": {}},
                "status": {"conditions": [{"type": "Ready", "status": "False", "reason": reason, "message": "no",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"}]}})
        };
        let schedules = json!([schedule("hourly", reason), schedule("nightly", "ScheduleActive")]);
        let backups =
            Backups { schedules: serde_json::from_value(schedules).unwrap(), snapshots: Vec::new() };
        findings(&healthy(), &Environment { backups: Some(backups), ..environment() }).remove(0).advice
    };
    assert!(advice("SnapshotFailed").ends_with("`kubectl etcd backup now db --schedule hourly`"));
    assert!(advice("ObjectRefused").contains("resourcequota") && !advice("ObjectRefused").contains("store"));
}

#[test]
fn the_cause_of_a_lost_quorum_comes_first_and_once() {
    let mut observed = healthy();
    lose_quorum(&mut observed);
    let findings = findings(&observed, &environment());
    assert!(findings.iter().all(|f| f.severity == Severity::Outage), "{findings:#?}");
    insta::assert_snapshot!(diagnose(&observed, &environment()));
}

#[test]
fn a_cluster_without_a_voter_is_not_to_be_recovered() {
    let mut observed = healthy();
    lose_quorum(&mut observed);
    crash(&mut observed, MEMBERS[0], crashing("no key"));
    observed.members.iter_mut().for_each(|member| member.status = None);
    observed.cluster.status.as_mut().unwrap().cluster_id = None;
    let output = diagnose(&observed, &environment());
    assert!(output.contains("keeps crashing") && !output.contains("recover"), "{output}");
}

#[test]
fn members_that_a_restore_keeps_from_serving_are_not_to_be_repaired() {
    let during = |mut observed: Observation, phase: &str| {
        let record = json!({"clusterID": "7", "sourceHash": "", "member": MEMBERS[2], "phase": phase,
            "since": "2026-01-01T00:00:00Z", "revision": 1});
        observed.cluster.status.as_mut().unwrap().restore_in_place = serde_json::from_value(record).unwrap();
        diagnose(&observed, &environment())
    };
    let mut observed = healthy();
    crash(&mut observed, MEMBERS[2], crashing("there is no snapshot"));
    assert!(during(observed.clone(), "Restored").contains("keeps crashing"));
    lose_quorum(&mut observed);
    let output = during(observed, "Fencing");
    assert!(!output.contains("db-bbbbb") && !output.contains("recover"), "{output}");
}

#[test]
fn the_deepest_cause_is_named() {
    let mut output = String::new();
    let mut case = |fault: &str, observed: &Observation, environment: &Environment| {
        assert_eq!(worst(&findings(observed, environment)), Some(Severity::Warning), "{fault}");
        output += &format!("--- {fault}\n{}\n", diagnose(observed, environment));
    };
    let mut crashed = healthy();
    crash(&mut crashed, MEMBERS[2], crashing("no space left on device"));
    case("a member that crashes", &crashed, &environment());

    let mut world = environment();
    world.nodes.as_mut().unwrap()[2] = node("node-3", "Unknown");
    case("the same on a node that is down", &crashed, &world);
    world.nodes.as_mut().unwrap().truncate(2);
    case("the same on a node that is gone", &crashed, &world);

    let mut world = environment();
    world.volumes.as_mut().unwrap().truncate(2);
    case("the same without its volume", &crashed, &world);

    let mut world = environment();
    world.volumes.as_mut().unwrap()[2].metadata.uid = Some("another".to_owned());
    case("the same on another volume", &crashed, &world);

    let mut wiped = healthy();
    let message = r#"{"level":"info","msg":"started"}
{"level":"fatal","msg":"discovery failed","error":"cannot fetch cluster info from peer urls"}"#;
    crash(&mut wiped, MEMBERS[2], crashing(message));
    case("a member whose data directory was emptied", &wiped, &environment());

    wiped.members[2].status = None;
    wiped.list.as_mut().unwrap().members[2].is_learner = true;
    case("a new member with the same message", &wiped, &environment());

    let mut damaged = healthy();
    crash(
        &mut damaged,
        MEMBERS[2],
        crashing("panic: freepages: failed to get all reachable pages\ngoroutine 1\n"),
    );
    case("a member whose data cannot be read", &damaged, &environment());

    let mut cut_off = healthy();
    let probe = cut_off.probes.get_mut(MEMBERS[2]).unwrap();
    probe.status.as_mut().unwrap().leader = None;
    probe.serves = Err(EtcdFailure::Ambiguous("no leader".to_owned()));
    case("a member that is cut off from its peers", &cut_off, &environment());

    let mut in_memory = healthy();
    in_memory.members[2].spec.storage.medium = StorageMedium::Memory;
    in_memory.pods.truncate(2);
    in_memory.probes.remove(MEMBERS[2]);
    case("a member in memory without its Pod", &in_memory, &environment());

    let mut world = environment();
    world.volumes.as_mut().unwrap()[2].metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-01T00:50:00Z")).unwrap();
    case("a volume that is deleted under the Pod", &healthy(), &world);

    let mut killed = healthy();
    let mut container = crashing("");
    container["lastState"]["terminated"]["reason"] = json!("OOMKilled");
    crash(&mut killed, MEMBERS[2], container);
    case("a member that needs too much memory", &killed, &environment());

    let mut unpulled = healthy();
    let mut container = crashing("");
    container["state"]["waiting"] = json!({"reason": "ImagePullBackOff", "message": "no such tag"});
    container["lastState"] = json!({});
    crash(&mut unpulled, MEMBERS[2], container);
    case("an image that is not there", &unpulled, &environment());

    let mut alone = healthy();
    alone.pods.truncate(2);
    alone.probes.remove(MEMBERS[2]);
    case("a member without a Pod", &alone, &environment());
    insta::assert_snapshot!(output);
}

#[test]
fn a_full_database_is_an_outage_with_the_way_out() {
    let mut observed = healthy();
    let status = observed.probes.get_mut(MEMBERS[0]).unwrap().status.as_mut().unwrap();
    status.errors = vec!["memberID:1 alarm:NOSPACE".to_owned()];
    insta::assert_snapshot!(diagnose(&observed, &environment()));
}

#[test]
fn members_of_two_clusters_are_an_outage() {
    let mut observed = healthy();
    observed.probes.get_mut(MEMBERS[1]).unwrap().status.as_mut().unwrap().cluster_id.0 = 8;
    assert!(diagnose(&observed, &environment()).contains("OUTAGE  A member answers with a cluster ID other"));
}

#[test]
fn what_serves_and_may_not_for_long_is_a_warning() {
    let mut observed = healthy();
    let mut world = environment();
    for pod in &mut observed.pods {
        pod.spec.as_mut().unwrap().node_name = Some("node-1".to_owned());
    }
    world.operator = OperatorState::Down(Some(600));
    world.certificates = vec![certificate(3 * 86_400), certificate(300 * 86_400)];
    world.unreadable = vec![("nodes".to_owned(), "listing nodes: forbidden".to_owned())];
    assert_eq!(worst(&findings(&observed, &world)), Some(Severity::Warning));
    insta::assert_snapshot!(diagnose(&observed, &world));
}

fn certificate(left: i64) -> Certificate {
    Certificate { name: "the certificate of the client port".to_owned(), expiry: NOW + left }
}

#[test]
fn certificates_that_have_expired_are_the_cause_of_silence() {
    let mut observed = healthy();
    for name in MEMBERS {
        let failure = EtcdFailure::Tls(format!("member {name}: invalid peer certificate: Expired"));
        let probe =
            crate::connect::MemberProbe { status: Err(failure.clone()), serves: Err(failure.clone()) };
        observed.probes.insert(name.to_owned(), probe);
        observed.list = Err(failure);
    }
    let world = Environment { certificates: vec![certificate(-60)], ..environment() };
    insta::assert_snapshot!(diagnose(&observed, &world));
}

#[test]
fn a_stale_condition_is_not_believed() {
    let mut observed = healthy();
    let degraded = &mut observed.cluster.status.as_mut().unwrap().conditions[2];
    (degraded.status, degraded.reason) = ("True".to_owned(), "PodCrashLooping".to_owned());
    let world = Environment { operator: OperatorState::Down(None), ..environment() };
    assert_eq!(
        Vec::from_iter(findings(&observed, &world).iter().map(|it| it.reason)),
        [Reason::OperatorNotRunning]
    );
}

#[test]
fn a_member_whose_data_is_lost_is_no_lost_quorum_just_because_the_others_cannot_be_probed() {
    let mut observed = healthy();
    let silence = || EtcdFailure::Unreachable("forbidden".to_owned());
    observed
        .probes
        .values_mut()
        .for_each(|probe| (probe.status, probe.serves) = (Err(silence()), Err(silence())));
    observed.list = Err(silence());
    crash(&mut observed, MEMBERS[2], crashing("panic: freepages: failed"));
    let output = diagnose(&observed, &environment());
    assert!(
        output.contains("DataDamaged") && !output.contains("recover") && !output.contains("OUTAGE"),
        "{output}"
    );
}

#[test]
fn what_the_operator_tells_of_a_fault_that_is_named_already_is_not_said_again() {
    let mut observed = healthy();
    crash(&mut observed, MEMBERS[2], crashing(""));
    let mut world = environment();
    world.volumes.as_mut().unwrap().truncate(2);
    let degraded = &mut observed.cluster.status.as_mut().unwrap().conditions[2];
    (degraded.status, degraded.reason) = ("True".to_owned(), "VolumeMissing".to_owned());
    degraded.message = "PVC data-db-ccccc is gone".to_owned();
    assert_eq!(findings(&observed, &world).len(), 1, "{}", diagnose(&observed, &world));
}

#[test]
fn a_member_that_only_this_machine_cannot_reach_is_not_called_down() {
    let mut observed = healthy();
    for name in MEMBERS {
        let failure = EtcdFailure::Unreachable("you may not open port-forwards here".to_owned());
        observed.probes.insert(
            name.to_owned(),
            crate::connect::MemberProbe { status: Err(failure.clone()), serves: Err(failure) },
        );
    }
    observed.list = Err(EtcdFailure::Unreachable("no member to ask".to_owned()));
    assert_eq!(worst(&findings(&observed, &environment())), Some(Severity::Hint));
}

#[test]
fn what_the_operator_says_beyond_that_is_told_in_its_words() {
    let mut observed = healthy();
    let conditions = &mut observed.cluster.status.as_mut().unwrap().conditions;
    conditions[1].status = "True".to_owned();
    conditions[1].reason = "VersionStepRefused".to_owned();
    conditions[1].message = "etcd cannot go from 3.5.12 to 3.6.16. Set version 3.5.26 first".to_owned();
    insta::assert_snapshot!(diagnose(&observed, &environment()));
}

/// An environment with one schedule, which was created a month ago and says `reason`.
fn with_schedule(cron: &str, reason: &str, stored_ago: Option<i64>) -> Environment {
    let time = |ago: i64| k8s_openapi::jiff::Timestamp::from_second(NOW - ago).unwrap().to_string();
    let window = |ago| json!({"clusterID": "a", "from": time(ago + 60), "to": time(ago), "fromRevision": 1, "toRevision": 2});
    let schedule = json!({"metadata": {"name": "nightly", "creationTimestamp": time(30 * 86_400)},
        "spec": {"clusterRef": {"name": "db"}, "schedule": cron, "destination": {}},
        "status": {"lastSuccess": {"name": "one", "storedAt": stored_ago.map(time)},
            "continuous": {"windows": Vec::from_iter(stored_ago.map(window)), "lagSeconds": 0, "observedAt": time(0)},
            "conditions": [{"type": "Ready", "status": "False", "reason": reason, "message": "no", "lastTransitionTime": time(0)}]}});
    let backups =
        Backups { schedules: vec![serde_json::from_value(schedule).unwrap()], snapshots: Vec::new() };
    Environment { backups: Some(backups), ..environment() }
}

#[test]
fn a_suspended_schedule_is_a_warning_once_its_backup_is_stale_for_its_own_interval() {
    const DAY: i64 = 86_400;
    for (cron, stored_ago, severity, reason) in [
        ("@daily", Some(600), Severity::Hint, Reason::NoBackup),
        ("@daily", Some(3 * DAY), Severity::Warning, Reason::StaleBackup),
        ("@weekly", Some(3 * DAY), Severity::Hint, Reason::NoBackup),
        ("@weekly", None, Severity::Warning, Reason::StaleBackup),
    ] {
        let found = findings(&healthy(), &with_schedule(cron, "ScheduleSuspended", stored_ago));
        let said = Vec::from_iter(found.iter().map(|it| (it.severity, it.reason)));
        assert_eq!(said, [(severity, reason)], "{cron} {stored_ago:?}");
        assert!(found[0].why.contains("nightly is suspended"), "{found:?}");
    }
}

#[test]
fn a_lost_quorum_is_not_blamed_on_the_backup_and_comes_with_the_age_of_the_backup() {
    let mut observed = healthy();
    lose_quorum(&mut observed);
    for reason in ["BackupLagging", "SnapshotFailed", "StaleBackup"] {
        let output = diagnose(&observed, &with_schedule("@daily", reason, Some(240)));
        assert!(!output.contains("BackupFailing"), "{output}");
        assert_eq!(output.matches("every write until 4m ago").count(), 1, "{output}");
    }
    let output = diagnose(&observed, &with_schedule("@daily", "VerificationFailed", None));
    assert!(output.contains("VerificationFailed") && output.contains("knows of no backup"), "{output}");
}
