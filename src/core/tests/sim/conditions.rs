//! No condition contradicts another, or hides an alarm. Checked for every status that any schedule computes.

use etcd_operator_core::{
    condition::ConditionStatus::{False, True},
    etcd::Alarm,
    reason::Reason,
    situation::ClusterSituation,
    status::Report,
    view::Presence,
};

/// How the conditions contradict each other or the facts. None if they do not.
pub(crate) fn contradiction(s: &ClusterSituation, report: &Report) -> Option<&'static str> {
    let Report { available, degraded, progressing, disruptions, .. } = report;
    let evicts = disruptions.as_ref().is_some_and(|c| c.reason == Reason::BudgetLeavesQuorum);
    let no_quorum = matches!(available.reason, Reason::QuorumLost | Reason::ClusterUnreachable);
    let is_alarm = matches!(degraded.reason, Reason::NoSpaceAlarm | Reason::CorruptAlarm);
    let is_unhealthy = matches!(degraded.reason, Reason::QuorumLost | Reason::MembersUnhealthy);
    let says = |words: &str| progressing.message.contains(words);
    let all = [
        (no_quorum && evicts, "evictions are allowed without a quorum"),
        (no_quorum && degraded.status == False, "there is no quorum, and nothing is degraded"),
        (
            degraded.reason == Reason::QuorumLost && (evicts || available.status == True),
            "only Degraded has lost the quorum",
        ),
        (degraded.reason == Reason::PeerUnreachable && evicts, "evictions are allowed beside a broken link"),
        (s.has_alarm(Alarm::NoSpace) && (!is_alarm || available.status == True), "the alarm is hidden"),
        (
            available.reason == Reason::QuorumHealthy
                && is_unhealthy
                && s.voters().count() >= s.cluster.replicas,
            "all voters serve, and some do not",
        ),
        (
            says("the first member is starting")
                && s.members.is_empty()
                && degraded.reason == Reason::ObjectRefused,
            "a member that cannot be created is starting",
        ),
        (
            says("the members match the spec")
                && s.staying().any(|m| m.pod == Presence::Absent && !m.member.dormant),
            "a member without a Pod matches the spec",
        ),
        (
            says("the cluster matches its spec") && !report.accepted,
            "the cluster matches a spec that is not its target",
        ),
    ];
    all.into_iter().find(|(holds, _)| *holds).map(|(_, what)| what)
}
