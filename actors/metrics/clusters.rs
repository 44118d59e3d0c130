//! What the metrics keep of each cluster's last status report, and the series that a scrape makes of it.

use std::{collections::BTreeMap, fmt};

use etcd_operator_core::{
    certificates::Port,
    condition::ConditionStatus,
    diagnosis,
    reason::Reason,
    status::{ClusterGauges, Health, Move, Report, Role},
    time::Time,
};
use etcd_operator_kubernetes::ports::ClusterKey;
use prometheus_client::encoding::DescriptorEncoder;

use super::{
    seconds,
    table::{ClusterGauge, FleetMetrics},
};

const CONDITIONS: [&str; 7] = [
    "Available",
    "Progressing",
    "Degraded",
    "SpecWarnings",
    "DisruptionsAllowed",
    "UsersReady",
    "BackupsFailing",
];

/// Boxed, because the map's nodes are half empty.
pub(super) type Clusters = BTreeMap<ClusterKey, Box<ClusterState>>;

/// A cluster's last status report.
#[derive(Debug, Default)]
pub(super) struct ClusterState {
    /// In the order of [`CONDITIONS`].
    conditions: [Option<(ConditionStatus, Reason)>; 7],
    problem: Option<Reason>,
    edit_pending: Option<bool>,
    members: Box<[((Role, Health), usize)]>,
    moves: Box<[(Move, usize)]>,
    certificates: Box<[(Port, Time)]>,
    ready: Option<usize>,
    quorum_margin: Option<i64>,
    db_size: Option<u64>,
    quota: Option<u64>,
    /// What the cluster waits for, and since when.
    waits: Option<(Reason, Time)>,
}

impl ClusterState {
    /// The state after this report.
    pub(super) fn new(before: Option<&Self>, report: &Report, values: ClusterGauges, now: Time) -> Self {
        let conditions = [
            Some(&report.available),
            Some(&report.progressing),
            Some(&report.degraded),
            report.spec_warnings.as_ref(),
            report.disruptions.as_ref(),
            report.users.as_ref(),
            report.backups.as_ref(),
        ];
        let waited = before.and_then(|before| before.waits);
        Self {
            conditions: conditions.map(|condition| condition.map(|c| (c.status, c.reason))),
            problem: diagnosis::problem_of(report),
            edit_pending: Some(values.edit_pending),
            members: values.members.into_iter().collect(),
            moves: values.moves.into_iter().collect(),
            certificates: report.certificates.iter().map(|(port, expires)| (*port, *expires)).collect(),
            ready: report.ready_members,
            quorum_margin: values.quorum_margin,
            db_size: report.db_size,
            quota: values.quota,
            waits: values
                .waits_for
                .map(|reason| waited.filter(|(was, _)| *was == reason).unwrap_or((reason, now))),
        }
    }

    fn conditions(&self) -> impl Iterator<Item = (&'static str, ConditionStatus, Reason)> {
        let all = CONDITIONS.into_iter().zip(self.conditions);
        all.filter_map(|(name, condition)| condition.map(|(status, reason)| (name, status, reason)))
    }

    /// Calls `series` for each series of this gauge, with the labels that follow those of the cluster.
    fn series(&self, gauge: ClusterGauge, mut series: impl FnMut(&[&'static str], i64)) {
        let mut only = |value: Option<i64>| value.into_iter().for_each(|value| series(&[], value));
        match gauge {
            ClusterGauge::ReadyMembers => only(self.ready.map(to_i64)),
            ClusterGauge::EditPending => only(self.edit_pending.map(i64::from)),
            ClusterGauge::Problem => self.problem.iter().for_each(|reason| series(&[reason.as_str()], 1)),
            ClusterGauge::QuorumMargin => only(self.quorum_margin),
            ClusterGauge::DbSize => only(self.db_size.map(to_i64)),
            ClusterGauge::DbQuota => only(self.quota.map(to_i64)),
            ClusterGauge::Condition => {
                for (condition, status, reason) in self.conditions() {
                    let value = match status {
                        ConditionStatus::True => 1,
                        ConditionStatus::False => 0,
                        ConditionStatus::Unknown => -1,
                    };
                    series(&[condition, reason.as_str()], value);
                }
            }
            ClusterGauge::Members => {
                for ((role, health), n) in &self.members {
                    series(&[role.as_str(), health.as_str()], to_i64(*n));
                }
            }
            ClusterGauge::Changes => {
                self.moves.iter().for_each(|(change, n)| series(&[change.as_str()], to_i64(*n)));
            }
            ClusterGauge::WaitingSince => {
                self.waits.iter().for_each(|(reason, since)| series(&[reason.as_str()], seconds(*since)));
            }
            ClusterGauge::CertificateExpiry => {
                self.certificates
                    .iter()
                    .for_each(|(port, expires)| series(&[port.name()], seconds(*expires)));
            }
        }
    }
}

/// Sets the fleet-wide series.
pub(super) fn set_sums(clusters: &Clusters, gauges: &FleetMetrics) {
    let (mut conditions, mut members, mut moves) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for state in clusters.values() {
        for (name, status, reason) in state.conditions() {
            *conditions.entry((name, status.as_str(), reason.as_str())).or_insert(0) += 1;
        }
        state.members.iter().for_each(|(kind, n)| *members.entry(*kind).or_insert(0) += to_i64(*n));
        state.moves.iter().for_each(|(change, n)| *moves.entry(*change).or_insert(0) += to_i64(*n));
    }
    for ((condition, status, reason), n) in conditions {
        gauges.clusters_by_condition(condition, status, reason).set(n);
    }
    for ((role, health), n) in members {
        gauges.members(role.as_str(), health.as_str()).set(n);
    }
    for (change, n) in moves {
        gauges.changes_in_flight(change.as_str()).set(n);
    }
}

/// Writes the series of each cluster.
pub(super) fn encode(clusters: &Clusters, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut all: Vec<_> = clusters.iter().collect();
    // A cluster that was deleted and created again is there twice for a moment, and a series must not be.
    all.dedup_by_key(|(key, _)| (key.namespace.as_str(), key.name.as_str()));
    for gauge in ClusterGauge::ALL {
        gauge.encode(encoder, |series| {
            for (key, state) in &all {
                state.series(*gauge, |labels, value| series(key, labels, value));
            }
        })?;
    }
    Ok(())
}

fn to_i64(n: impl TryInto<i64>) -> i64 {
    n.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::Metrics;

    fn state() -> Box<ClusterState> {
        let available = Some((ConditionStatus::Unknown, Reason::NotKnownYet));
        Box::new(ClusterState {
            conditions: [available, None, None, None, None, None, None],
            problem: Some(Reason::RolledBack),
            edit_pending: Some(true),
            members: [((Role::Voter, Health::Serving), 2)].into(),
            moves: [(Move::Joining, 1)].into(),
            certificates: [(Port::Peer, Time(9_000))].into(),
            ready: Some(2),
            quorum_margin: Some(-1),
            db_size: Some(10),
            quota: Some(20),
            waits: Some((Reason::NotKnownYet, Time(5_000))),
        })
    }

    /// The lines about the cluster `c`, which has existed under these UIDs.
    fn lines(uids: &[&str], state: fn() -> Box<ClusterState>) -> Vec<String> {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry, true);
        for uid in uids {
            let key = ClusterKey { namespace: "ns".into(), name: "c".into(), uid: (*uid).into() };
            metrics.clusters().insert(key, state());
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let lines = text.lines().filter(|line| line.contains("etcd_operator_cluster_"));
        lines.map(|line| line.replace("etcd_operator_cluster_", "")).collect()
    }

    #[test]
    fn each_value_of_a_cluster_has_one_series_even_while_its_predecessor_is_known() {
        let wanted = [
            ("condition", r#",condition="Available",reason="NotKnownYet""#, -1),
            ("problem", r#",reason="RolledBack""#, 1),
            ("edit_pending", "", 1),
            ("members", r#",role="voter",state="serving""#, 2),
            ("ready_members", "", 2),
            ("quorum_margin", "", -1),
            ("changes_in_flight", r#",change="joining""#, 1),
            ("waiting_since_timestamp_seconds", r#",reason="NotKnownYet""#, 5),
            ("db_size_bytes", "", 10),
            ("db_quota_bytes", "", 20),
            ("certificate_expiry_timestamp_seconds", r#",port="peer""#, 9),
        ]
        .map(|(name, more, value)| format!(r#"{name}{{namespace="ns",etcd_cluster="c"{more}}} {value}"#));
        let mut found = lines(&["old", "new"], state);
        assert!(found.contains(&"# TYPE condition gauge".to_owned()), "{found:?}");
        found.retain(|line| !line.starts_with('#'));
        assert_eq!(found, wanted);
    }

    #[test]
    fn a_gauge_without_series_is_left_out() {
        assert_eq!(lines(&["u"], Box::default), [""; 0]);
    }
}
