//! `kubectl etcd backup list`: shows what can be restored, from a store's catalog or from a cluster's objects.

use etcd_operator_api::RestorableWindow;
use etcd_operator_backup::{Catalog, StoredSnapshot, show_time};
use etcd_operator_core::{
    diagnosis::failing_backups,
    kinds::{
        stored_file::describe_loss,
        windows::{Point, Span},
    },
};
use etcd_operator_kubernetes::convert::time::from_api;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::{
    backups::{Backups, Stored},
    commands::{EXIT_OK, Frame},
    connect::Kubernetes,
    doctor::OperatorState,
    failure::Failure,
    output::{Cell, Style, Text, table, units::size},
};

pub(super) struct Listing {
    /// The folder, or the cluster.
    place: String,
    snapshots: Vec<StoredSnapshot>,
    windows: Vec<Window>,
    /// Those that are not searched.
    subfolders: Vec<String>,
    problems: Vec<String>,
    /// A further sentence for the table.
    note: String,
}

struct Window {
    cluster: String,
    span: Span,
    /// Whether it reaches to the present, beyond what the status has.
    is_open: bool,
}

impl Listing {
    pub(super) fn of_folder(catalog: &Catalog) -> Self {
        let other = catalog.any_entry().filter(|_| catalog.snapshots.is_empty());
        Self {
            place: catalog.uri(),
            snapshots: catalog.snapshots.clone(),
            windows: catalog
                .windows()
                .into_iter()
                .map(|(cluster, span)| Window { cluster: cluster.to_owned(), span, is_open: false })
                .collect(),
            problems: catalog.problems(),
            subfolders: catalog.subfolders.clone(),
            note: match &catalog.subfolders[..] {
                [] => other.map(|other| format!("It has other files, such as {other}")).unwrap_or_default(),
                all => format!("It has {}. Subfolders are not searched: name one", all.join(", ")),
            },
        }
    }

    pub(super) async fn of_cluster(kubernetes: &Kubernetes, name: Option<&str>) -> Result<Self, Failure> {
        let (namespace, name, cluster) = kubernetes.cluster_or_name(name).await?;
        let (backups, place) =
            (Backups::read(kubernetes, &namespace, &name).await?, format!("{namespace}/{name}"));
        if cluster.is_none() && backups == Backups::default() {
            return Err(Failure::refused(format!(
                "{place} is no directory, and no EtcdCluster, schedule or snapshot has that name"
            )));
        }
        let snapshot = |Stored { object, artifact, time }| {
            let mut found = StoredSnapshot::default();
            (found.file, found.time, found.cluster) = (object.name_any(), time, Some(place.clone()));
            (found.revision, found.corrupt) = (artifact.revision, artifact.corrupt_alarm);
            found.bytes = artifact.size_bytes.unwrap_or_default().unsigned_abs();
            found.cluster_id = artifact.cluster_id.as_ref().and_then(|id| id.parse().ok());
            found.etcd_version.clone_from(&artifact.etcd_version);
            found.recipients =
                object.spec.destination.encryption.iter().flat_map(|it| it.recipients.clone()).collect();
            found
        };
        let has_operator = !matches!(OperatorState::read(kubernetes).await, Ok(OperatorState::Down(_)));
        let window = |it: &RestorableWindow| {
            let from = Point { revision: it.from_revision, time: from_api(&it.from) };
            let to = Point { revision: it.to_revision, time: from_api(&it.to) };
            let span = Span { cluster: it.cluster_id.parse().ok()?, recovery: 0, from, to };
            Some(Window { cluster: place.clone(), span, is_open: has_operator && backups.is_growing(it) })
        };
        let windows: Vec<_> = backups.windows().filter_map(window).collect();
        let confirmed =
            windows.iter().rfind(|it| it.is_open).map(|Window { span: Span { to, .. }, .. }| {
                format!("The recorder has confirmed {}, revision {}", show_time(to.time), to.revision)
            });
        let note = if let Some(confirmed) = &confirmed {
            confirmed.as_str()
        } else if !windows.is_empty() {
            "The last window may end up to five minutes later than shown"
        } else if backups.schedules.iter().any(|it| it.spec.continuous.is_some()) {
            "No recorder reports its windows now. A restore uses those in the store, which a list of the folder shows"
        } else {
            ""
        };
        let (missing, stored): (Vec<_>, Vec<_>) = backups.stored().into_iter().partition(Stored::is_missing);
        let missing = missing.last().map(|newest| {
            match (describe_loss(&newest.object.name_any()), missing.len() - 1) {
                (loss, 0) => loss,
                (loss, older) => format!("{loss}. Older snapshots with the same fault: {older}"),
            }
        });
        let failing = failing_backups(&backups.views()).map(|it| kubernetes.qualify(&it));
        let missing =
            missing.filter(|missing| failing.as_ref().is_none_or(|failing| !failing.contains(missing)));
        Ok(Self {
            snapshots: stored.into_iter().map(snapshot).collect(),
            problems: failing.into_iter().chain(missing).collect(),
            subfolders: Vec::new(),
            note: note.to_owned(),
            windows,
            place,
        })
    }

    pub(super) fn frame(&self, style: Style) -> Frame {
        let mut parts = vec![match &self.snapshots[..] {
            [] => format!("{} has no snapshots\n", self.place).into(),
            snapshots => {
                let head =
                    ["SNAPSHOT", "CLUSTER", "TAKEN", "REVISION", "SIZE", "ETCD", "CLUSTER ID", "RECIPIENTS"];
                let columns = if style.wide {
                    head.len()
                } else if style.is_narrower_than(100) {
                    5
                } else {
                    6
                };
                let (mut head, mut rows) =
                    (head[..columns].to_vec(), Vec::from_iter(snapshots.iter().map(snapshot_row)));
                // After a recovery, a revision has 16 digits.
                if columns == 5 && snapshots.iter().all(|found| found.cluster == snapshots[0].cluster) {
                    head.remove(1);
                    rows.iter_mut().for_each(|row| drop(row.remove(1)));
                }
                table(&head, rows, style)
            }
        }];
        if !self.windows.is_empty() {
            let row = |Window { cluster, span: Span { from, to, .. }, is_open }: &Window| {
                let end = |text: String| if *is_open { "now".to_owned() } else { text };
                let revisions = format!("{}-{}", from.revision, end(to.revision.to_string()));
                [show_time(from.time), end(show_time(to.time)), revisions, cluster.clone()]
                    .map(Cell::new)
                    .into()
            };
            parts.push(table(
                &["RESTORABLE FROM", "TO", "REVISIONS", "CLUSTER"],
                self.windows.iter().map(row),
                style,
            ));
        }
        let sentences = self.problems.iter().chain([&self.note]).filter(|text| !text.is_empty());
        parts.extend(sentences.map(|text| Text::from(style.wrap(text, 0)) + "\n"));
        let data = json!({
            "folder": self.place,
            "snapshots": Vec::from_iter(self.snapshots.iter().map(snapshot_data)),
            "windows": Vec::from_iter(self.windows.iter().map(window_data)),
            "problems": self.problems,
            "subfolders": self.subfolders,
        });
        Frame { text: Text::join(parts, "\n"), data, code: EXIT_OK }
    }
}

fn snapshot_row(found: &StoredSnapshot) -> Vec<Cell> {
    vec![
        Cell::new(format!("{}{}", found.file, if found.corrupt { " (CORRUPT)" } else { "" })),
        Cell::or_dash(found.cluster.as_ref()),
        Cell::new(show_time(found.time)),
        Cell::or_dash(found.revision),
        Cell::new(size(found.bytes)),
        Cell::or_dash(found.etcd_version.as_ref()),
        Cell::or_dash(found.cluster_id),
        Cell::or_dash(Some(found.recipients.join(",")).filter(|keys| !keys.is_empty())),
    ]
}

fn snapshot_data(found: &StoredSnapshot) -> Value {
    json!({"file": found.file, "cluster": found.cluster, "clusterID": found.cluster_id.map(|id| id.to_string()),
        "takenAt": show_time(found.time), "revision": found.revision, "sizeBytes": found.bytes,
        "etcdVersion": found.etcd_version, "recipients": found.recipients, "corruptAlarm": found.corrupt})
}

fn window_data(Window { cluster, span, is_open }: &Window) -> Value {
    json!({"cluster": cluster, "clusterID": span.cluster.to_string(), "from": show_time(span.from.time),
        "to": show_time(span.to.time), "fromRevision": span.from.revision, "toRevision": span.to.revision, "open": is_open})
}
