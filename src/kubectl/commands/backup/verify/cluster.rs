//! Verifies the stores that a cluster's schedules and EtcdSnapshots name, and compares them with what those objects say.

use std::collections::BTreeSet;

use etcd_operator_api::{EtcdSnapshotSchedule, RestorableWindow, SnapshotLocation};
use etcd_operator_backup::{Audit, Catalog};
use etcd_operator_core::kinds::windows::Span;
use etcd_operator_kubernetes::resources::location_key;
use kube::ResourceExt as _;

use super::{Report, keys, read};
use crate::{
    args::backup::VerifyArgs,
    backups::{self, Backups, Stored},
    commands::backup::store::{advise, settings},
    connect::Kubernetes,
    failure::Failure,
};

pub(super) async fn verify(
    kubernetes: &Kubernetes,
    arguments: &VerifyArgs,
    report: &mut Report,
) -> Result<(), Failure> {
    let (namespace, name, _) = kubernetes.cluster_or_name(arguments.folder.as_deref()).await?;
    // Before the store, so that the objects name nothing that is newer than its listing.
    let (backups, cluster) =
        (Backups::read(kubernetes, &namespace, &name).await?, format!("{namespace}/{name}"));
    let (volumes, stores): (Vec<_>, Vec<_>) =
        locations(&backups).into_iter().partition(|it| it.pvc.is_some());
    let claims = volumes.iter().filter_map(|location| location.pvc.as_ref());
    report.not_checked.extend(claims.map(|pvc| {
        format!(
            "PVC {}, which only a Pod can read. A schedule with verify tests its snapshots there. To check all files, copy the folder to this machine and name that directory",
            pvc.claim_name
        )
    }));
    if stores.is_empty() {
        return Err(Failure::refused(match report.not_checked.first() {
            Some(volume) => format!("the backups of {cluster} are on {volume}"),
            None => format!("{cluster} is no directory, and has no schedule and no complete EtcdSnapshot"),
        }));
    }
    let private_keys = keys::read(&arguments.keys)?;
    for location in stores {
        let found = async {
            let mut settings =
                settings(kubernetes, &namespace, location, &arguments.options, Some(cluster.clone())).await?;
            settings.private_keys.clone_from(&private_keys);
            read(&settings).await.map_err(|failure| Failure::refused(advise(&failure, location)))
        };
        match found.await {
            Ok((catalog, mut found)) => {
                found.problems.extend(compare(&backups, location, &catalog, &found));
                report.add(&catalog, found);
            }
            Err(failure) => report.problems.push(kubernetes.qualify(&failure.to_string())),
        }
    }
    match report.folders[..] {
        // No store has answered, which says nothing about the backups.
        [] => return Err(Failure::refused(report.problems.join(". "))),
        _ if report.snapshots == 0 => report.problems.push(format!("no store has a snapshot of {cluster}")),
        _ => {}
    }
    Ok(())
}

/// Each folder once. Schedules come first, because they have today's credentials.
fn locations(backups: &Backups) -> Vec<&SnapshotLocation> {
    let schedules = backups.schedules.iter().map(|schedule| &schedule.spec.destination);
    let snapshots = backups.stored().into_iter().rev().map(|it| &it.object.spec.destination);
    let mut seen = BTreeSet::new();
    schedules.chain(snapshots).filter(|location| seen.insert(location_key(location))).collect()
}

/// What the objects promise for this location, and the store does not have.
fn compare(backups: &Backups, location: &SnapshotLocation, catalog: &Catalog, found: &Audit) -> Vec<String> {
    let is_here = |other: &SnapshotLocation| location_key(other) == location_key(location);
    // Without retention, a lifecycle rule deletes the oldest files and leaves their EtcdSnapshots.
    let keeps_all = |schedule: &EtcdSnapshotSchedule| {
        is_here(&schedule.spec.destination) && schedule.spec.retention.is_none()
    };
    let oldest = catalog.snapshots.first().filter(|_| backups.schedules.iter().any(keeps_all));
    let fault = |Stored { object, artifact, time }: Stored<'_>| {
        let (name, destination) = (object.name_any(), &object.spec.destination);
        let file = destination.file_name(&name);
        if !is_here(destination) || found.missing.contains(&file) {
            return None;
        }
        let checksums = found.checksums.get(&file).zip(artifact.checksum.as_ref());
        let fault = match catalog.snapshots.iter().find(|stored| stored.file == file) {
            None if oldest.is_some_and(|oldest| time < oldest.time) => return None,
            None => "is missing. If it has expired, delete the EtcdSnapshot",
            Some(stored) if artifact.size_bytes.is_some_and(|size| size.unsigned_abs() != stored.bytes) => {
                "has another size than it was stored with"
            }
            Some(_) if checksums.is_some_and(|(has, had)| has != had) => {
                "has another checksum than it was stored with"
            }
            Some(_) => return None,
        };
        Some(format!("the file {file} of EtcdSnapshot {name} {fault}"))
    };
    let mut problems: Vec<String> = backups.stored().into_iter().filter_map(fault).collect();
    let restorable = catalog.windows();
    for schedule in backups.schedules.iter().filter(|schedule| is_here(&schedule.spec.destination)) {
        let lost = backups::windows(schedule)
            .iter()
            .filter(|window| !restorable.iter().any(|(_, span)| covers(span, window)));
        problems.extend(lost.map(|window| {
            format!(
                "schedule {} shows revisions {} to {} as restorable, but the store cannot restore all of them",
                schedule.name_any(),
                window.from_revision,
                window.to_revision
            )
        }));
    }
    problems
}

fn covers(span: &Span, window: &RestorableWindow) -> bool {
    window.cluster_id.parse().ok() == Some(span.cluster)
        && span.from.revision <= window.from_revision
        && span.to.revision >= window.to_revision
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn objects_that_promise_more_than_the_store_has_are_named() {
        let settings = etcd_operator_backup::Settings::of_directory(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/fixtures/backups-v1-users"
        ));
        let (catalog, found) = read(&settings).await.unwrap();
        let problems_at = |then: &str, name: &str, artifact: Value, to: i64| {
            let spec = json!({"clusterRef": {"name": "db"}, "destination": {"gcs": {"bucket": "b"}, "compression": "Zstd"}});
            let window = json!({"clusterID": "cdf818194e3a8c32", "from": then, "to": then, "fromRevision": 1, "toRevision": to});
            let backups: Backups = serde_json::from_value(json!({
                "schedules": [{"metadata": {"name": "db"}, "spec": spec,
                    "status": {"continuous": {"windows": [window], "lagSeconds": 0, "observedAt": then}}}],
                "snapshots": [{"metadata": {"name": name}, "spec": spec,
                    "status": {"phase": "Complete", "startedAt": then, "artifact": artifact}}],
            }))
            .unwrap();
            let [location] = locations(&backups)[..] else { panic!("not one folder") };
            compare(&backups, location, &catalog, &found).join("\n")
        };
        let problems = |name, artifact, to| problems_at("2026-12-31T00:00:00Z", name, artifact, to);
        let whole = || json!({"uri": "", "sizeBytes": 694});
        assert_eq!(problems("db-1", whole(), 3), "");
        assert!(problems("db-2", whole(), 3).contains("EtcdSnapshot db-2 is missing"));
        assert_eq!(
            problems_at("2026-11-01T00:00:00Z", "db-2", whole(), 3),
            "",
            "a lifecycle rule has expired it"
        );
        assert!(problems("db-1", json!({"uri": "", "sizeBytes": 9}), 3).contains("another size"));
        assert!(problems("db-1", json!({"uri": "", "checksum": "sha256:0"}), 3).contains("another checksum"));
        assert!(problems("db-1", whole(), 4).contains("revisions 1 to 4"));
    }
}
