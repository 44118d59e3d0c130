//! `kubectl etcd events`: the Events of a cluster, its members, Pods, PVCs and backups, oldest first.

use etcd_operator_api::{EtcdCluster, names};
use k8s_openapi::{api::core::v1::Event, jiff::Timestamp};
use kube::{ResourceExt as _, api::ListParams};
use serde::Serialize;

use super::{EXIT_OK, Failure, Frame, Kubernetes, Style, Text, json};
use crate::{
    backups::Backups,
    connect::list,
    events::last_seen,
    output::{self, Cell, Color, units::age},
};

#[derive(Serialize, Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventRow {
    /// When it was last seen.
    at: Option<String>,
    #[serde(skip)]
    age: String,
    warning: bool,
    reason: String,
    object: String,
    message: String,
    count: i32,
}

pub(super) async fn frame(
    kubernetes: &Kubernetes,
    cluster: EtcdCluster,
    style: Style,
) -> Result<Frame, Failure> {
    let namespace = cluster.namespace().unwrap_or_default();
    let (name, api, all) = (cluster.name_any(), kubernetes.api::<Event>(&namespace), ListParams::default());
    let (members, events, backups) = tokio::join!(
        kubernetes.members(&cluster),
        list(&api, &all),
        Backups::read(kubernetes, &namespace, &name)
    );
    let members: Vec<String> = members?.iter().map(|m| m.name_any()).collect();
    // The command needs no right to list backups.
    let mut rows = rows(events?, &name, &members, &backups.unwrap_or_default(), Timestamp::now());
    for row in &mut rows {
        row.message = kubernetes.flags.qualify(&namespace, &row.message);
    }
    Ok(Frame { text: table(&rows, style), data: json!(rows), code: EXIT_OK })
}

pub(super) fn rows(
    events: Vec<Event>,
    cluster: &str,
    members: &[String],
    backups: &Backups,
    now: Timestamp,
) -> Vec<EventRow> {
    let ours = |kind: &str, name: &str| match kind {
        "EtcdCluster" => name == cluster,
        // The Events of a deleted member are recognised by its name.
        "EtcdMember" | "Pod" => {
            name.strip_prefix(cluster).is_some_and(|rest| {
                rest.strip_prefix('-')
                    .is_some_and(|suffix| suffix.len() == names::SUFFIX_LEN && !suffix.contains('-'))
            }) || members.iter().any(|m| m == name)
        }
        "PersistentVolumeClaim" => members.iter().any(|m| names::pvc(m) == name),
        "EtcdSnapshotSchedule" => backups.schedules.iter().any(|it| it.name_any() == name),
        "EtcdSnapshot" => backups.snapshots.iter().any(|it| it.name_any() == name),
        _ => false,
    };
    let row = |event: Event| {
        let at = last_seen(&event);
        let object = event.involved_object;
        let (kind, name) = (object.kind.unwrap_or_default(), object.name.unwrap_or_default());
        if !ours(&kind, &name) {
            return None;
        }
        Some(EventRow {
            at: at.map(|at| at.to_string()),
            age: at.map_or_else(|| "?".to_owned(), |at| age(now.as_second() - at.as_second())),
            warning: event.type_.as_deref() == Some("Warning"),
            reason: event.reason.unwrap_or_default(),
            object: format!("{kind}/{name}"),
            message: event.message.unwrap_or_default(),
            count: event.series.and_then(|s| s.count).or(event.count).unwrap_or(1),
        })
    };
    let mut rows: Vec<EventRow> = events.into_iter().filter_map(row).collect();
    rows.sort();
    rows
}

/// Below this width, each message gets lines of its own.
const FOUR_COLUMNS: u16 = 120;

fn table(rows: &[EventRow], style: Style) -> Text {
    if rows.is_empty() {
        return "There are no Events. Kubernetes keeps them for an hour\n".into();
    }
    let message = |row: &EventRow| match row.count {
        ..2 => row.message.clone(),
        count => format!("{} ({count} times)", row.message),
    };
    let cells = rows.iter().map(|row| {
        let reason = Cell::new(&row.reason);
        let reason = if row.warning { reason.fg(Color::Yellow) } else { reason };
        vec![Cell::new(&row.age), reason, Cell::new(&row.object), Cell::new(message(row))]
    });
    if !style.is_narrower_than(FOUR_COLUMNS) {
        return output::table(&["AGE", "REASON", "OBJECT", "MESSAGE"], cells, style);
    }
    let entry = |row: &EventRow| {
        let reason = if row.warning {
            style.emphasize(&row.reason, console::Color::Yellow)
        } else {
            Text::from(&row.reason)
        };
        Text::from(format!("{:5}", row.age))
            + reason
            + format!("  {}\n     {}\n", row.object, style.wrap(&message(row), 5))
    };
    Text::join(rows.iter().map(entry), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: &str, name: &str, second: u32) -> Event {
        serde_json::from_value(json!({
            "metadata": {}, "eventTime": format!("2026-01-01T00:00:{second:02}.000000Z"), "type": "Normal",
            "reason": "R", "message": "n", "involvedObject": {"kind": kind, "name": name}
        }))
        .unwrap()
    }

    #[test]
    fn events_of_a_cluster_are_those_of_all_that_belongs_to_it_and_of_nothing_else() {
        let events = vec![
            event("PersistentVolumeClaim", "data-db-x7k2p", 4),
            event("EtcdCluster", "db", 1),
            event("Pod", "db-gone2", 3),
            event("EtcdMember", "db-x7k2p", 2),
            event("EtcdCluster", "db-two", 1),
            event("EtcdSnapshotSchedule", "nightly", 5),
            event("EtcdSnapshotSchedule", "db", 1),
            event("Pod", "db-two-x7k2p", 1),
        ];
        let now = "2026-01-01T00:03:01Z".parse().unwrap();
        let spec = json!({"clusterRef": {"name": "db"}, "destination": {}});
        let backups =
            json!({"schedules": [{"metadata": {"name": "nightly"}, "spec": spec}], "snapshots": []});
        let rows =
            rows(events, "db", &["db-x7k2p".to_owned()], &serde_json::from_value(backups).unwrap(), now);
        let objects: Vec<&str> = rows.iter().map(|l| l.object.as_str()).collect();
        assert_eq!(
            objects,
            [
                "EtcdCluster/db",
                "EtcdMember/db-x7k2p",
                "Pod/db-gone2",
                "PersistentVolumeClaim/data-db-x7k2p",
                "EtcdSnapshotSchedule/nightly"
            ]
        );
        assert_eq!(rows[0].age, "3m");
    }
}
