use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::*;

const MIB: u64 = 1 << 20;

fn defrag(spec: Value, status: Value) -> EtcdDefrag {
    let object = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdDefrag",
        "metadata": {"namespace": "ns", "name": "d", "uid": "u", "resourceVersion": "1", "generation": 1},
        "spec": spec, "status": status});
    serde_json::from_value(object).unwrap()
}

fn rule_of(rule: Value) -> Result<Rule, String> {
    view(&defrag(json!({"clusterRef": {"name": "db"}, "rule": rule}), Value::Null)).rule
}

#[test]
fn a_rule_means_what_its_fields_say_and_a_damaged_one_is_refused() {
    let at_default_quota = |rule: Value| {
        let rule = rule_of(rule).unwrap();
        let threshold = rule.threshold(2_048 * MIB);
        (threshold.min_free_space, rule.percent, threshold.min_reclaim)
    };
    assert_eq!(at_default_quota(Value::Null), (200 * MIB + 1, 80, 32 * MIB));
    assert_eq!(at_default_quota(json!({"all": true})), (0, 100, 0));
    assert_eq!(at_default_quota(json!({"freeSpaceAbove": "1Gi"})), (1024 * MIB + 1, u64::MAX, 32 * MIB));
    let both = json!({"freeSpaceAbove": "1Gi", "quotaUsageAbove": "80%", "minReclaim": "64Mi"});
    assert_eq!(at_default_quota(both), (1024 * MIB + 1, 80, 64 * MIB));
    // The default must not be more than freeSpaceAbove.
    assert_eq!(
        at_default_quota(json!({"freeSpaceAbove": "1Mi", "quotaUsageAbove": "1%"})),
        (MIB + 1, 1, MIB + 1)
    );
    // Largest that there can be, and what an object may have that was stored under other rules.
    assert!(rule_of(json!({"freeSpaceAbove": "15E"})).is_ok());
    for wrong in [
        json!({"freeSpaceAbove": "-1Mi"}),
        json!({"freeSpaceAbove": "much"}),
        json!({"freeSpaceAbove": "99E"}),
        json!({"quotaUsageAbove": "101%"}),
        json!({"quotaUsageAbove": "80"}),
        json!({"minReclaim": "0"}),
    ] {
        let field = wrong.as_object().unwrap().keys().next().unwrap().clone();
        assert!(rule_of(wrong.clone()).unwrap_err().contains(&field), "{wrong}");
    }
}

#[test]
fn without_a_rule_a_mostly_empty_file_is_reclaimed_at_every_quota() {
    for quota in [12 * MIB, 102 * MIB, 204 * MIB, 2_048 * MIB, 8_192 * MIB] {
        for rule in [Value::Null, json!({})] {
            let free = rule_of(rule).unwrap().threshold(quota).min_free_space;
            assert!((quota / 50..quota / 5).contains(&free), "{quota}");
        }
    }
}

fn time(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

#[test]
fn progress_comes_back_as_it_was_written_and_times_stay() {
    let member = |name: &str, was_leader, outcome| MemberDefrag { name: name.into(), was_leader, outcome };
    let mut progress = Progress {
        phase: Phase::Running,
        reason: Some(Reason::Defragmenting),
        message: "one of three".into(),
        members: vec![
            member("a", false, Some(MemberOutcome::Defragmented { before: 9, after: Some(4) })),
            member("b", true, Some(MemberOutcome::Skipped { size: 3 })),
            member("c", false, None),
        ],
    };
    let mut object = defrag(json!({"clusterRef": {"name": "db"}}), Value::Null);
    object.status = Some(status(&object, &progress, &time(5)));
    assert_eq!(view(&object).status, progress);
    assert_eq!(
        status(&object, &progress, &time(9)),
        object.status.clone().unwrap(),
        "nothing is written again"
    );

    progress.phase = Phase::Complete;
    progress.members[2].outcome = Some(MemberOutcome::Defragmented { before: 8, after: None });
    let written = status(&object, &progress, &time(9));
    assert_eq!(
        (written.started_at, written.completed_at, written.defragmented),
        (Some(time(5)), Some(time(9)), 2)
    );
    let finished: Vec<_> = written.members.iter().map(|m| m.finished_at.clone()).collect();
    assert_eq!(finished, [Some(time(5)), Some(time(5)), Some(time(9))]);
    assert_eq!((written.members[0].reclaimed_bytes, written.members[2].reclaimed_bytes), (Some(5), None));
    assert!(conditions::is_true(&written.conditions, conditions::READY));
}

#[test]
fn only_the_annotation_of_the_plugin_forces_a_defragmentation() {
    let mut defrag = defrag(json!({"clusterRef": {"name": "db"}}), Value::Null);
    assert!(!view(&defrag).is_forced);
    defrag.annotations_mut().insert(labels::FORCE_DEFRAG.to_owned(), "true".to_owned());
    assert!(view(&defrag).is_forced);
}
