//! The exact text of each table is in `snapshots/`.

use etcd_operator_core::{etcd::EtcdFailure, ids::MemberId};
use etcd_operator_etcd::AlarmMember;

use super::*;
use crate::fixtures::{MEMBERS, crash, crashing, healthy};
use crate::output::go_plugin;

#[test]
fn every_table_of_a_cluster_with_a_member_that_crashes() {
    let mut observed = healthy();
    crash(&mut observed, MEMBERS[2], crashing("no space left on device"));
    let list = observed.list.as_mut().unwrap();
    list.members.push(ListedMember { id: MemberId(0xbad), name: String::new(), ..list.members[0].clone() });
    list.members[3].peer_urls = vec!["http://stranger:2380".into()];
    let now = ClusterReport::of(&observed);
    let mut before = now.clone();
    before.members[0].etcd.as_mut().unwrap().raft_index -= 500;
    let (plain, wide) = (Style::default(), Style { wide: true, ..Style::default() });
    let tables = [
        status(&now, None, plain),
        status(&now, None, wide),
        members(&observed, plain),
        health(&now, plain),
        top(&now, &before, 2.0, plain),
        clusters(&[observed.cluster.clone()], plain),
    ];
    insta::assert_snapshot!(&*Text::join(tables, "\n----\n"));
}

#[test]
fn a_cluster_with_an_alarm_is_not_healthy_although_every_member_serves() {
    for alarm in ["NOSPACE", "CORRUPT"] {
        let mut observed = healthy();
        let probe = observed.probes.get_mut(MEMBERS[1]).unwrap();
        probe.status.as_mut().unwrap().errors = vec![format!("memberID:10 alarm:{alarm} ")];
        let report = ClusterReport::of(&observed);
        assert_eq!(report.health, Health::Degraded);
        let wanted = format!("demo/db has a {alarm} alarm and accepts no writes: 3 members serve, 3 wanted");
        assert_eq!(status(&report, None, Style::default()).lines().next(), Some(wanted.as_str()));
    }
}

#[test]
fn members_that_may_not_be_asked_are_unknown_in_every_table() {
    let mut observed = healthy();
    let forbidden = EtcdFailure::Unreachable("port-forward is forbidden".to_owned());
    for probe in observed.probes.values_mut() {
        (probe.status, probe.serves) = (Err(forbidden.clone()), Err(forbidden.clone()));
    }
    let (report, style) = (ClusterReport::of(&observed), Style { wide: true, ..Style::default() });
    for text in [status(&report, None, style), health(&report, style), top(&report, &report, 1.0, style)] {
        let line = "demo/db is unreachable from here: an unknown number of members serve, 3 wanted\n";
        assert!(text.starts_with(line) && !text.split_whitespace().any(|cell| cell == "-"), "{text:?}");
    }
}

#[test]
fn a_tenant_who_may_not_ask_the_members_sees_what_the_operator_reports() {
    let mut observed = healthy();
    let forbidden = EtcdFailure::Unreachable("port-forward is forbidden".to_owned());
    for probe in observed.probes.values_mut() {
        (probe.status, probe.serves) = (Err(forbidden.clone()), Err(forbidden.clone()));
    }
    observed.cluster.status.as_mut().unwrap().leader = Some(MEMBERS[1].to_owned());
    let ready = serde_json::json!([{"type": "Ready", "status": "True", "reason": "MemberServing", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    for status in observed.members.iter_mut().filter_map(|member| member.status.as_mut()) {
        (status.conditions, status.version) =
            (serde_json::from_value(ready.clone()).unwrap(), Some("3.6.16".into()));
    }
    let text = status(&ClusterReport::of(&observed).or_as_reported(&observed), None, Style::default());
    assert!(
        text.starts_with("demo/db is healthy: 3 members serve, 3 wanted (as the operator reports)"),
        "{text:?}"
    );
    assert!(text.contains("db-bbbbb  leader  yes     3.6.16   unknown"), "{text:?}");
}

#[test]
fn the_first_line_names_the_cause_of_an_outage_and_a_new_cluster_has_lost_no_quorum() {
    let mut observed = healthy();
    MEMBERS.into_iter().for_each(|name| crash(&mut observed, name, crashing("")));
    let mut report = ClusterReport::of(&observed);
    assert_eq!(
        headline(&report, Some(Reason::PodCrashLooping)),
        "demo/db has no quorum and accepts no writes: 0 members serve, 3 wanted. Problem: PodCrashLooping"
    );
    report.cluster_id = None;
    assert_eq!(headline(&report, None), "demo/db has not started yet: 0 members serve, 3 wanted");
}

#[test]
fn colours_are_there_only_when_they_are_wanted() {
    let report = ClusterReport::of(&healthy());
    assert!(!status(&report, None, Style::default()).contains('\x1b'));
    assert!(status(&report, None, Style { colour: true, ..Style::default() }).contains("\x1b["));
}

#[test]
fn one_pod_is_shown_in_the_columns_of_the_go_plugin() {
    let observed = healthy();
    let status = observed.probes[MEMBERS[0]].status.as_ref().unwrap();
    let alarms = [AlarmMember { kind: "NOSPACE", member: MemberId(0x0a) }];
    let list = observed.list.as_ref().unwrap();
    let text = [go_plugin::status(status), go_plugin::members(list), go_plugin::alarms(&alarms)];
    insta::assert_snapshot!(text.join("\n"));
}
