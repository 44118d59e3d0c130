//! What is written of a report, and that the same report again is no write.

use etcd_operator_api::EtcdClusterSpec;
use etcd_operator_core::{
    condition::ConditionStatus,
    ids::ClusterId,
    record::{ClusterRecord, MemberRecord},
    situation::FailedPods,
    spec::Target,
    view::Presence,
};
use serde_json::json;

use super::*;
use crate::{client::patch, convert::observed};

fn object() -> EtcdCluster {
    let mut object = EtcdCluster::new("db", EtcdClusterSpec::new("3.6.16"));
    object.metadata.namespace = Some("ns".into());
    object.metadata.uid = Some("u".into());
    object.metadata.generation = Some(4);
    object
}

fn target_of(object: &EtcdCluster) -> Target {
    let view = observed::cluster(object);
    Target { replicas: view.replicas, blueprint: view.blueprint }
}

fn said(verdict: ConditionStatus, reason: Reason, message: &str) -> Condition {
    Condition { status: verdict, reason, message: message.into() }
}

fn report(object: &EtcdCluster) -> Report {
    Report {
        lasting: None,
        cause: None,
        record: ClusterRecord {
            cluster_id: Some(ClusterId(0xab)),
            target: Some(target_of(object)),
            progress_deadline: Some(Time(1_767_225_601_999)),
            drift: Some(Drift::Rolled),
            ..ClusterRecord::default()
        },
        ready_members: Some(2),
        broken_members: 1,
        leader: Some("db-x7k2p".into()),
        db_size: Some(1_000),
        versions: Vec::new(),
        backups: None,
        accepted: true,
        has_endpoint: true,
        certificates: Default::default(),
        auth_enabled: false,
        users: None,
        clients: None,
        available: said(ConditionStatus::True, Reason::QuorumAvailable, "2 of 3 voters serve"),
        progressing: said(ConditionStatus::True, Reason::SpecChanged, "a member is joining"),
        degraded: said(ConditionStatus::True, Reason::MembersUnhealthy, "not serving: db-x7k2p"),
        spec_warnings: None,
        disruptions: Some(said(ConditionStatus::True, Reason::BudgetLeavesQuorum, "a quorum is left")),
    }
}

#[test]
fn the_size_of_the_database_is_written_with_other_news_or_when_it_has_moved_by_a_quarter() {
    let mut object = object();
    let mut report = report(&object);
    object.status = Some(cluster(&object, &report, Time(0)));
    for (bytes, told) in [(1_200, 1_000), (1_251, 1_251), (1_000, 1_251), (900, 900)] {
        report.db_size = Some(bytes);
        let status = cluster(&object, &report, Time(0));
        assert_eq!(status.db_size_bytes, Some(told), "{bytes}");
        object.status = Some(status);
    }
    report.db_size = Some(901);
    report.leader = Some("db-other".into());
    let status = cluster(&object, &report, Time(0));
    assert_eq!((status.db_size_bytes, status.leader.as_deref()), (Some(901), Some("db-other")));
}

#[test]
fn an_operator_that_has_not_logged_in_yet_takes_back_neither_auth_enabled_nor_the_users() {
    let mut object = object();
    let plain = report(&object);
    let unknown =
        Report { users: Some(said(ConditionStatus::Unknown, Reason::NotKnownYet, "")), ..plain.clone() };
    assert_eq!(cluster(&object, &unknown, Time(0)), cluster(&object, &plain, Time(0)));
    let users = Some(said(ConditionStatus::True, Reason::UsersApplied, "etcd has them"));
    let status = cluster(&object, &Report { auth_enabled: true, users, ..plain.clone() }, Time(0));
    assert!(status.auth_enabled && conditions::find(&status.conditions, conditions::USERS_READY).is_some());
    object.status = Some(status.clone());
    assert_eq!(cluster(&object, &unknown, Time(0)), status);
    assert!(
        conditions::find(&cluster(&object, &plain, Time(0)).conditions, conditions::USERS_READY).is_none()
    );
}

#[test]
fn what_is_recorded_of_certificates_is_read_back() {
    use etcd_operator_core::certificates::{ClientCa, Rejection, Repair, StalePod};
    let mut object = object();
    let mut report = report(&object);
    let (record, at) = (&mut report.record, Time(5_000));
    record.client_cas = vec![ClientCa { id: "a".into(), subject: "CN=a".into(), until: at, former: true }];
    record.rejected =
        vec![Rejection { port: Port::Peer, id: "b".into(), member: "m".into(), by_peers: true, retry: at }];
    let pod = StalePod { name: "m".into(), uid: "u".into(), ready: true, restarts: 2 };
    record.tls_repair = Some(Repair { ports: Port::ALL.to_vec(), outage: true, pods: Some(vec![pod]) });
    object.status = Some(cluster(&object, &report, Time(0)));
    let (read, written) = (crate::convert::observed::cluster(&object).recorded, report.record);
    assert_eq!(
        (read.client_cas, read.rejected, read.tls_repair),
        (written.client_cas, written.rejected, written.tls_repair)
    );
}

#[test]
fn the_status_says_for_each_port_when_its_certificate_expires() {
    let object = object();
    let certificates = [(Port::Client, Time(5_000)), (Port::Peer, Time(9_000))].into();
    let status = cluster(&object, &Report { certificates, ..report(&object) }, Time(0));
    let wanted = json!({"clientExpires": "1970-01-01T00:00:05Z", "peerExpires": "1970-01-01T00:00:09Z"});
    assert_eq!(json!(status.certificates), wanted);
}

#[test]
fn the_same_report_again_is_nothing_to_write_however_much_later() {
    let mut object = object();
    let report = report(&object);
    object.status = Some(cluster(&object, &report, Time(1_767_225_600_123)));
    // Through the wire, as the next look gets it.
    object.status = serde_json::from_value(json!(object.status)).unwrap();
    for hour in 1..48 {
        let again = cluster(&object, &report, Time(1_767_225_600_123 + hour * 3_600_000));
        assert_eq!(patch::diff_of(object.status.as_ref(), &again).unwrap(), None, "after {hour} hours");
    }
}

#[test]
fn a_first_report_records_what_later_decisions_rely_on() {
    let mut object = object();
    let report = report(&object);
    object.status = Some(cluster(&object, &report, Time(1_767_225_600_000)));
    let status = object.status.as_ref().unwrap();
    assert_eq!(status.cluster_id.as_deref(), Some("00000000000000ab"));
    assert_eq!(status.cluster_token.as_deref(), Some("ns-db-u"));
    assert_eq!((status.ready_members, status.broken_members), (2, 1));
    assert!(status.conditions.iter().all(|c| c.observed_generation == Some(4)));
    assert_eq!(status.conditions.len(), 7);
    let back = observed::cluster(&object).recorded;
    assert_eq!(back.cluster_id, report.record.cluster_id);
    assert_eq!(back.target, report.record.target);
}

#[test]
fn a_spec_that_is_not_taken_up_does_not_become_the_target() {
    let mut object = object();
    object.status = Some(cluster(&object, &report(&object), Time(0)));
    let taken_up = target_of(&object);
    // Paused or refused: the report's target stays the old one while the spec is another.
    let mut stopped = report(&object);
    stopped.record.target = Some(taken_up.clone());
    object.spec.version = "9.9.9".into();
    object.spec.replicas = 7;
    object.status = Some(cluster(&object, &stopped, Time(0)));
    assert_eq!(observed::cluster(&object).recorded.target, Some(taken_up));
}

#[test]
fn the_cluster_id_is_never_taken_away_again() {
    let mut object = object();
    object.status = Some(cluster(&object, &report(&object), Time(0)));
    let mut forgetful = report(&object);
    forgetful.record.cluster_id = None;
    let status = cluster(&object, &forgetful, Time(0));
    assert_eq!(status.cluster_id.as_deref(), Some("00000000000000ab"));
}

#[test]
fn what_is_not_known_yet_neither_replaces_what_was_nor_claims_anything() {
    let mut object = object();
    let mut unknown = report(&object);
    unknown.available = said(ConditionStatus::Unknown, Reason::NotKnownYet, "not looked at yet");
    unknown.ready_members = None;
    let first = cluster(&object, &unknown, Time(0));
    let available = conditions::find(&first.conditions, conditions::AVAILABLE).unwrap();
    assert_eq!(available.status, "Unknown");

    object.status = Some(cluster(&object, &report(&object), Time(0)));
    let later = cluster(&object, &unknown, Time(99_000));
    assert!(conditions::is_true(&later.conditions, conditions::AVAILABLE));
    assert_eq!(later.ready_members, 2);
}

#[test]
fn conditions_and_fields_of_others_stay() {
    let mut object = object();
    let mut status = object.status_or_default();
    status.auth_enabled = true;
    conditions::upsert(
        &mut status.conditions,
        "example.com/Blessed",
        ConditionStatus::True,
        Reason::Reconciled,
        "",
        None,
        &to_api(Time(0)),
    );
    object.status = Some(status);
    let after = cluster(&object, &report(&object), Time(0));
    assert!(after.auth_enabled && conditions::is_true(&after.conditions, "example.com/Blessed"));
}

#[test]
fn a_cluster_is_ready_only_when_its_whole_spec_is_accepted_and_its_users_are_compared() {
    let mut object = object();
    let mut settled = Report {
        progressing: said(ConditionStatus::False, Reason::Reconciled, ""),
        degraded: said(ConditionStatus::False, Reason::Reconciled, ""),
        ..report(&object)
    };
    let is_ready = |object: &EtcdCluster, report: &Report| {
        conditions::is_true(&cluster(object, report, Time(0)).conditions, conditions::READY)
    };
    assert!(is_ready(&object, &settled));
    assert!(!is_ready(&object, &Report { accepted: false, ..settled.clone() }));

    object.spec.auth = serde_json::from_value(json!({"enabled": true, "users": []})).unwrap();
    settled.users = Some(said(ConditionStatus::Unknown, Reason::NotKnownYet, ""));
    assert!(!is_ready(&object, &settled), "etcd's users have not been compared");
    settled.users = Some(said(ConditionStatus::True, Reason::UsersApplied, ""));
    assert!(is_ready(&object, &settled));
}

#[test]
fn a_cluster_is_ready_only_with_an_endpoint_unless_it_is_scaled_to_zero() {
    let object = object();
    let ready = |available, has_endpoint| {
        let done = said(ConditionStatus::False, Reason::Reconciled, "");
        let report =
            Report { available, has_endpoint, progressing: done.clone(), degraded: done, ..report(&object) };
        let status = cluster(&object, &report, Time(0));
        [conditions::READY, conditions::RECONCILING].map(|kind| conditions::is_true(&status.conditions, kind))
    };
    let serves = said(ConditionStatus::True, Reason::QuorumHealthy, "");
    assert_eq!(ready(serves.clone(), true), [true, false]);
    assert_eq!(ready(serves, false), [false, true]);
    assert_eq!(ready(said(ConditionStatus::False, Reason::Paused, ""), false), [true, false]);
}

#[test]
fn a_new_generation_is_worth_a_write_only_for_a_member_that_is_ready() {
    for (ready, observed) in [(true, 3), (false, 2)] {
        let mut object = member_object();
        let facts = facts(&object, MemberRecord { ready, ..full_record() });
        object.status = Some(member(&object, &facts, None, Time(0)));
        object.metadata.generation = Some(3);
        assert_eq!(member(&object, &facts, None, Time(0)).observed_generation, Some(observed));
    }
}

fn member_object() -> EtcdMember {
    serde_json::from_value(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"namespace": "ns", "name": "db-x7k2p", "uid": "member-uid", "generation": 2},
        "spec": {"clusterName": "db", "version": "3.6.16", "storage": {}, "initialCluster": "",
            "clusterToken": "t"}}))
    .unwrap()
}

fn facts(object: &EtcdMember, recorded: MemberRecord) -> MemberFacts {
    let mut member = observed::member(object);
    member.recorded = recorded;
    MemberFacts {
        peers: None,
        serving_since: None,
        receiving: false,
        state: Default::default(),
        member,
        pod: Presence::Unknown,
        pvc: Presence::Unknown,
        probe: Probe::Unknown { since: Time(0) },
        refused: None,
        cannot_grow: None,
        dry_run: None,
        failed_pods: FailedPods::default(),
        stranded: None,
        node_lost: None,
        node_deleted: None,
        no_progress_since: None,
        last_up: None,
        crash_loop_at: None,
        starts: Default::default(),
        role: None,
        defragmenting: false,
        metadata_drift: vec![],
    }
}

fn full_record() -> MemberRecord {
    MemberRecord {
        version: None,
        member_id: Some(etcd_operator_core::ids::MemberId(0xcd)),
        is_voter: true,
        ready: true,
        pvc_uid: Some("p".into()),
        data_dir: Some(".".to_owned()),
        pod_uid: Some("q".into()),
        node: Some("n1".to_owned()),
    }
}

#[test]
fn a_members_record_comes_back_as_it_was_written() {
    let mut object = member_object();
    let record = full_record();
    object.status = Some(member(&object, &facts(&object, record.clone()), None, Time(5_000)));
    assert_eq!(observed::member(&object).recorded, record);
    let status = object.status.as_ref().unwrap();
    assert_eq!(status.pvc_name.as_deref(), Some("data-db-x7k2p"));
    assert_eq!((status.pod_name.as_deref(), status.replicas), (Some("db-x7k2p"), 1));
    let again = member(&object, &facts(&object, record), None, Time(500_000));
    assert_eq!(patch::diff_of(object.status.as_ref(), &again).unwrap(), None);
}

#[test]
fn a_member_that_is_not_a_serving_voter_is_not_ready_and_says_why() {
    let object = member_object();
    let record = MemberRecord { ready: false, ..full_record() };
    let trouble = Some((Reason::PodCrashLooping, "Pod db-x7k2p: no space".to_owned()));
    let status = member(&object, &facts(&object, record), trouble, Time(0));
    let ready = conditions::find(&status.conditions, conditions::READY).unwrap();
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "PodCrashLooping"));
    let learner = MemberRecord { ready: false, is_voter: false, ..full_record() };
    let status = member(&object, &facts(&object, learner), None, Time(0));
    assert!(!conditions::is_true(&status.conditions, conditions::READY));
}

#[test]
fn the_version_that_a_member_runs_is_told_and_kept_while_it_does_not_answer() {
    let mut object = member_object();
    let answered = |version: &str| {
        let status = etcd_operator_core::etcd::MemberStatus {
            cluster_id: ClusterId(0xab),
            member_id: etcd_operator_core::ids::MemberId(0xcd),
            is_learner: false,
            leader: None,
            term: 2,
            raft_index: 9,
            applied_index: 9,
            revision: 1,
            db_size: 0,
            db_size_in_use: 0,
            version: Some(version.parse().unwrap()),
            storage_version: None,
            downgrade_to: None,
            errors: vec![],
        };
        Probe::Answered { at: Time(0), status, linearizable: true }
    };
    let told = |object: &EtcdMember, look: Probe| {
        let facts = MemberFacts { probe: look, ..facts(object, full_record()) };
        let status = member(object, &facts, None, Time(0));
        let drifted = conditions::is_true(&status.conditions, conditions::VERSION_DRIFTED);
        let ready = conditions::is_true(&status.conditions, conditions::READY);
        (status.clone(), (status.version, drifted, ready))
    };
    let (status, seen) = told(&object, answered("3.6.14"));
    assert_eq!(seen, (Some("3.6.14".into()), true, true), "another version than wanted is no less ready");
    object.status = Some(status);
    let (_, seen) = told(&object, Probe::Silent { at: Time(0) });
    assert_eq!(seen, (Some("3.6.14".into()), true, true));
    let (_, seen) = told(&object, answered("3.6.16"));
    assert_eq!(seen, (Some("3.6.16".into()), false, true));
}

#[test]
fn a_warning_of_the_spec_has_a_condition_of_its_own_only_while_it_holds() {
    let mut object = object();
    let calm = report(&object);
    let warned = Report {
        spec_warnings: Some(said(ConditionStatus::True, Reason::MemoryLimitTooSmall, "raise the limit")),
        ..calm.clone()
    };
    let before = cluster(&object, &calm, Time(1_000));
    assert_eq!(conditions::find(&before.conditions, conditions::SPEC_WARNINGS), None);
    object.status = Some(before.clone());
    let told = cluster(&object, &warned, Time(2_000));
    let condition = conditions::find(&told.conditions, conditions::SPEC_WARNINGS).unwrap();
    assert_eq!(
        (condition.status.as_str(), condition.reason.as_str(), condition.message.as_str()),
        ("True", "MemoryLimitTooSmall", "raise the limit")
    );
    object.status = Some(told.clone());
    assert_eq!(cluster(&object, &warned, Time(3_000)), told, "nothing to write");
    assert_eq!(cluster(&object, &calm, Time(4_000)), before);
}

#[test]
fn while_a_snapshot_comes_first_the_rest_of_the_spec_is_taken_up_with_the_former_version() {
    let mut object = object();
    object.spec.version = "3.5.26".into();
    object.status = Some(cluster(&object, &report(&object), Time(0)));
    (object.spec.version, object.spec.replicas) = ("3.6.16".into(), 5);
    let mut report = report(&object);
    report.record.target.as_mut().unwrap().blueprint.version = "3.5.26".parse().ok();
    report.record.upgrade_waits_since = Some(Time(7_000));
    let status = cluster(&object, &report, Time(0));
    assert_eq!(status.upgrade_waits_since, Some(to_api(Time(7_000))));
    let observed = status.observed.unwrap();
    assert_eq!((observed.version.as_str(), observed.replicas), ("3.5.26", 5));
}

#[test]
fn the_removal_of_mtls_and_its_acknowledgement_outlive_the_operator_process() {
    let mut object = object();
    object.annotations_mut().insert(labels::ACKNOWLEDGE_MTLS_OFF.into(), "today".into());
    let mut report = report(&object);
    for removal in [Some(MtlsRemoval::Unacknowledged), Some(MtlsRemoval::Acknowledged), None] {
        report.record.mtls.removal = removal;
        report.record.mtls.acknowledgement = observed::cluster(&object).mtls_acknowledgement;
        object.status = Some(cluster(&object, &report, Time(0)));
        let read = observed::cluster(&object).recorded.mtls;
        assert_eq!((read.removal, read.acknowledgement.as_deref()), (removal, Some("today")));
    }
}

#[test]
fn the_problem_is_the_cause_behind_a_condition_for_as_long_as_that_condition_is_kept() {
    let mut object = object();
    let mut report = Report { cause: Some(Reason::PeerUnreachable), ..report(&object) };
    object.status = Some(cluster(&object, &report, Time(0)));
    assert_eq!(object.status_or_default().problem.as_deref(), Some("PeerUnreachable"));
    report.cause = None;
    assert_eq!(cluster(&object, &report, Time(0)).problem.as_deref(), Some("MembersUnhealthy"));
    report.degraded = said(ConditionStatus::Unknown, Reason::NotKnownYet, "");
    assert_eq!(cluster(&object, &report, Time(0)).problem.as_deref(), Some("PeerUnreachable"));
}
