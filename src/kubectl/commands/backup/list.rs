//! `kubectl etcd backup list`: shows a catalog.

use comfy_table::Cell;
use etcd_operator_backup::{Catalog, StoredSnapshot, show_time};
use etcd_operator_core::kinds::windows::Span;
use serde_json::{Value, json};

use crate::{
    commands::{EXIT_OK, Frame},
    output::{
        tables::{Style, or_dash, table},
        units::size,
    },
};

pub(super) fn frame(catalog: &Catalog, style: Style) -> Frame {
    let windows = catalog.windows();
    let mut parts = vec![match &catalog.snapshots[..] {
        [] => format!("{} has no snapshots\n", catalog.uri()),
        snapshots => {
            let head =
                ["SNAPSHOT", "CLUSTER", "TAKEN", "REVISION", "SIZE", "ETCD", "CLUSTER ID", "RECIPIENTS"];
            let columns = if style.wide { head.len() } else { 6 };
            table(&head[..columns], snapshots.iter().map(|found| snapshot_row(found, columns)), style)
        }
    }];
    if !windows.is_empty() {
        let row = |(cluster, Span { from, to, .. }): &(&str, Span)| {
            let revisions = format!("{}-{}", from.revision, to.revision);
            [show_time(from.time), show_time(to.time), revisions, (*cluster).to_owned()]
                .map(Cell::new)
                .to_vec()
        };
        parts.push(table(&["RESTORABLE FROM", "TO", "REVISIONS", "CLUSTER"], windows.iter().map(row), style));
    }
    parts.extend(catalog.problems().iter().map(|problem| format!("{problem}\n")));
    let data = json!({
        "folder": catalog.uri(),
        "snapshots": Vec::from_iter(catalog.snapshots.iter().map(snapshot_data)),
        "windows": Vec::from_iter(windows.iter().map(window_data)),
        "problems": catalog.problems(),
    });
    Frame { text: parts.join("\n"), data, code: EXIT_OK }
}

fn snapshot_row(found: &StoredSnapshot, columns: usize) -> Vec<Cell> {
    let row = [
        Cell::new(format!("{}{}", found.file, if found.corrupt { " (CORRUPT)" } else { "" })),
        or_dash(found.cluster.as_ref()),
        Cell::new(show_time(found.time)),
        or_dash(found.revision),
        Cell::new(size(found.bytes)),
        or_dash(found.etcd_version.as_ref()),
        or_dash(found.cluster_id),
        or_dash(Some(found.recipients.join(",")).filter(|keys| !keys.is_empty())),
    ];
    row.into_iter().take(columns).collect()
}

fn snapshot_data(found: &StoredSnapshot) -> Value {
    json!({"file": found.file, "cluster": found.cluster, "clusterID": found.cluster_id.map(|id| id.to_string()),
        "takenAt": show_time(found.time), "revision": found.revision, "sizeBytes": found.bytes,
        "etcdVersion": found.etcd_version, "recipients": found.recipients, "corruptAlarm": found.corrupt})
}

fn window_data((cluster, span): &(&str, Span)) -> Value {
    json!({"cluster": cluster, "clusterID": span.cluster.to_string(), "from": show_time(span.from.time),
        "to": show_time(span.to.time), "fromRevision": span.from.revision, "toRevision": span.to.revision})
}
