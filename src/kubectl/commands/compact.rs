//! `kubectl etcd compact`: compacts the history up to the current revision.

use std::time::Duration;

use etcd_operator_core::etcd::{EtcdFailure, Refusal};

use super::{ClusterArg, Failure, Kubernetes, Screen, Selection, suggest};

/// Until etcd has removed the history from the database.
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    yes: bool,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let selection = Selection::of(kubernetes, arg.cluster.as_deref()).await?;
    // Scripts that were written before this question have no terminal.
    if !yes && screen.can_ask() {
        screen.confirm(&format!(
            "Destroy the history of all keys of {}? Watches on old revisions fail.",
            selection.name()
        ))?;
    }
    super::progress::show(format!("compacting the history of {}", selection.name()));
    let revision = match selection.connection.etcd.compact(&selection.any_endpoint().await?, TIMEOUT).await {
        Err(EtcdFailure::Refused(Refusal::Compacted)) => {
            return screen.println(format!("{}: the history is compacted already", selection.name()));
        }
        compacted => compacted?,
    };
    let (Some(cluster), None) = (&selection.cluster, &selection.pod) else { return Ok(()) };
    screen.say(format!(
        "{}: compacted the history before revision {revision}. Reclaim the space with {}",
        selection.name(),
        suggest(kubernetes, "etcd defrag", cluster)
    ))
}
