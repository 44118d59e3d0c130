//! `kubectl etcd volumes`.

use k8s_openapi::jiff::Timestamp;

use super::{Kubernetes, Style, Text};
use crate::output::{self, Cell, units::age};
use crate::retained::{self, State, Volume};

pub(super) fn table(volumes: &[Volume], style: Style) -> Text {
    let mut head = vec!["NAMESPACE", "CLUSTER", "PVC", "STATE", "CLUSTER ID", "VERSION", "SIZE", "AGE"];
    let has_id = style.wide || !style.is_narrower_than(100);
    head.retain(|column| has_id || *column != "CLUSTER ID");
    if style.wide {
        head.extend(["STORAGECLASS", "PV"]);
    }
    let now = Timestamp::now().as_second();
    let rows = volumes.iter().map(|v| {
        let mut row = vec![
            Cell::new(&v.namespace),
            Cell::new(&v.cluster),
            Cell::new(&v.name),
            Cell::new(format!("{:?}", v.state)),
            Cell::or_dash(v.cluster_id.as_ref()),
            Cell::or_dash(v.version.as_ref()),
            Cell::or_dash(v.size.as_ref()),
            Cell::or_dash(v.created.map(|created| age(now - created.as_second()))),
        ];
        if !has_id {
            row.remove(4);
        }
        if style.wide {
            row.extend([
                Cell::or_dash(v.storage_class.as_ref()),
                Cell::or_dash(v.persistent_volume.as_ref()),
            ]);
        }
        row
    });
    let mut text = output::table(&head, rows, style);
    for (state, message) in [
        (
            State::Retained,
            "Retained: an EtcdCluster of this name and namespace adopts the data. Deleting the PVC destroys the data",
        ),
        (
            State::LeftBehind,
            "LeftBehind: the cluster has continued without this volume. Deleting the PVC destroys the older data on it",
        ),
    ] {
        if volumes.iter().any(|volume| volume.state == state) {
            text = text + "\n" + style.wrap(message, 0) + "\n";
        }
    }
    text
}

/// An extra line for other commands. None if no volume is retained, or if the user may not list PVCs.
pub(super) async fn hint(
    kubernetes: &Kubernetes,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Option<String> {
    let volumes = retained::find(kubernetes, namespace, cluster).await.ok()?;
    let count = volumes.iter().filter(|volume| volume.state != State::Terminating).count();
    let scope = if namespace.is_some() { "" } else { " -A" };
    (count > 0).then(|| format!("\nRetained volumes: {count}. List them with kubectl etcd volumes{scope}"))
}
