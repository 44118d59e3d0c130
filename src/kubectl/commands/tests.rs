//! What `-o json` prints. `tests/interface` of the root package compares the snapshot with those of the releases.

use serde_json::json;

use super::{doctor, events, members};
use crate::{
    doctor::{Finding, Severity, findings},
    fixtures::{MEMBERS, crash, crashing, environment, healthy},
    overview::Overview,
    report::{ClusterReport, Health, Role, Serves},
};

#[test]
fn json() {
    let mut observed = healthy();
    crash(&mut observed, MEMBERS[2], crashing("no space left on device"));
    let mut findings = findings(&observed, &environment());
    findings.truncate(1);
    // Their text has its own snapshots.
    for finding in &mut findings {
        [&mut finding.what, &mut finding.why, &mut finding.advice].into_iter().for_each(String::clear);
    }
    let event = json!({
        "metadata": {}, "eventTime": "2026-01-01T00:00:00.000000Z", "involvedObject": {"kind": "EtcdCluster", "name": "db"},
    });
    let event = serde_json::from_value(event).unwrap();
    let severity = |severity| json!(Finding { severity, ..findings[0].clone() })["severity"].clone();
    let severities = [Severity::Hint, Severity::Warning, Severity::Outage].map(severity);
    let printed = json!({
        "status": Overview::of(ClusterReport::of(&observed), &observed, &environment(), findings.clone()),
        "members": members::to_json(&observed),
        "doctor": doctor::to_json("ns/db", &findings, &environment()),
        "events": events::rows(vec![event], "db", &[], &Default::default(), Default::default()),
        "healthValues": [Health::Healthy, Health::Degraded, Health::NoQuorum, Health::Paused, Health::Unknown],
        "roleValues": [Role::Leader, Role::Voter, Role::Learner, Role::Joining, Role::Paused],
        "servesValues": [Serves::Yes, Serves::No, Serves::Unknown],
        "severityValues": severities,
    });
    insta::assert_snapshot!(serde_json::to_string_pretty(&printed).unwrap());
}
