//! `kubectl etcd backup list`: shows what can be restored, from a store's catalog or from a cluster's objects.

use std::path::Path;

use etcd_operator_api::RestorableWindow;
use etcd_operator_backup::{Catalog, StoredSnapshot, show_time};
use etcd_operator_core::{
    diagnosis::failing_backups,
    kinds::windows::{Point, Span},
};
use etcd_operator_kubernetes::convert::time::from_api;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::{
    args::backup::FolderArgs,
    backups::{Backups, Stored},
    commands::{EXIT_OK, Frame},
    connect::{Kubernetes, is_cluster_kind},
    doctor::OperatorState,
    failure::Failure,
    output::{Cell, Style, Text, table, units::size},
};

/// Whether the argument names a folder. A directory that exists wins over a cluster of its name.
pub(super) fn is_folder(text: &str, FolderArgs { of, store, store_ca }: &FolderArgs) -> bool {
    let has_options =
        of.is_some() || store.endpoint.is_some() || store.region.is_some() || store_ca.is_some();
    let is_name =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let name = text.split_once('/').filter(|(kind, _)| is_cluster_kind(kind)).map_or(text, |(_, name)| name);
    has_options || Path::new(text).is_dir() || !name.splitn(2, '/').all(is_name)
}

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
            problems: catalog.problems().into_iter().cloned().collect(),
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
        Ok(Self {
            snapshots: backups.stored().into_iter().map(snapshot).collect(),
            problems: failing_backups(&backups.views()).iter().map(|it| kubernetes.qualify(it)).collect(),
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
                let columns = if style.wide { head.len() } else { 6 };
                table(&head[..columns], snapshots.iter().map(snapshot_row), style)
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
