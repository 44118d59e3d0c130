//! Finds a backup and its cluster's spec in a folder of an object store, without any of the cluster's objects.

use std::time::Duration;

use etcd_operator_api::{EtcdSnapshot, RestoreSource, RestoreTarget};
use etcd_operator_backup::{Catalog, Choice, Protection, StoredSnapshot, show_time};
use etcd_operator_core::{kinds::windows::Target, time::Time};
use etcd_operator_kubernetes::convert::time::{from_api, from_timestamp, to_api};
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::Timestamp};
use serde_json::{Value, json};

use super::{choice, into::Backup, obstacles, original};
use crate::{
    args::restore::RestoreArgs,
    backups::Backups,
    commands::backup::{folder, store},
    connect::Kubernetes,
    failure::Failure,
    output::units::ago,
    progress,
};

/// A restore may be urgent, and the store may be reachable only from Pods.
const PATIENCE: Duration = Duration::from_secs(5);

/// Reads the folder with the credentials and keys that the restore gets in `namespace`.
pub(super) async fn read(
    kubernetes: &Kubernetes,
    url: &str,
    (namespace, name): (&str, &str),
    args: &RestoreArgs,
) -> Result<Backup, Failure> {
    let now = Timestamp::now();
    let target = match choice::parse_target(args, now)? {
        // The API has whole seconds.
        Target::Time(time) => Target::Time(Time(time.0 / 1_000 * 1_000)),
        target => target,
    };
    let file = url
        .rsplit_once('/')
        .filter(|(_, file)| [".db", ".zst", ".age"].iter().any(|end| file.ends_with(end)));
    if let Some((folder, file)) = file {
        return Err(Failure::refused(format!(
            "{url} is a file. Name its folder {folder}, and add --snapshot {file}"
        )));
    }
    let mut location = folder::source(url, &args.options.store, args.secret.as_deref())?;
    if location.pvc.is_some() || args.schedule.is_some() {
        return Err(Failure::refused("a PVC and --schedule need the name of the cluster, not a folder"));
    }
    obstacles::check_volumes(kubernetes, namespace, name).await?;
    let mut settings =
        store::settings(kubernetes, namespace, &location, &args.options, args.options.of.clone()).await?;
    progress::show("reading the folder");
    let mut catalog = Catalog::open(&settings).await.map_err(|failure| match &args.secret {
        Some(_) => failure.into(),
        None => {
            Failure::refused(format!("{failure}. Name a Secret with the store's credentials in --secret"))
        }
    })?;
    let chosen = match &args.snapshot {
        Some(name) => find_named(&catalog, name)?,
        None => catalog.choose(target).await?,
    };
    if let Some(name) = args.identity_secret.clone() {
        settings.private_keys = Some(store::read_keys(kubernetes, namespace, &name).await?);
        location.encryption.get_or_insert_default().secret_ref = Some(LocalObjectReference { name });
    } else if chosen.snapshot.file.ends_with(".age") {
        return Err(Failure::refused(choice::ENCRYPTED));
    }
    let mut snapshots =
        vec![as_object(&chosen.snapshot, catalog.read_spec(&chosen.snapshot, &settings).await?)?];
    // It may be encrypted for a later key.
    snapshots
        .push(as_object(&chosen.newest, catalog.read_spec(&chosen.newest, &settings).await.unwrap_or(None))?);
    let backups = Backups { schedules: Vec::new(), snapshots };
    let mut original = original::find(None, &backups.stored(), Some(&chosen.snapshot.file));
    original.cover(&chosen.protection, args.plaintext);
    let moment = describe(&chosen, target, from_timestamp(now));
    let mut source = RestoreSource { location, allow_plaintext: args.plaintext, ..RestoreSource::default() };
    if chosen.has_segments {
        source.target = Some(RestoreTarget {
            latest: target == Target::Latest,
            time: if let Target::Time(time) = target { Some(to_api(time)) } else { None },
            revision: if let Target::Revision(revision) = target { Some(revision) } else { None },
            allow_empty: false,
            cluster: chosen.snapshot.cluster_id.map(|id| id.to_string()),
        });
    } else {
        source.location = choice::file_in(&source, &chosen.snapshot.file);
    }
    Ok(Backup {
        title: url.to_owned(),
        of: chosen.snapshot.cluster.unwrap_or_default(),
        original,
        source,
        moment,
    })
}

/// What the target of `choice` leads to in its store. None without a target, or if this machine cannot read the store in time.
pub(super) async fn follow_target(
    kubernetes: &Kubernetes,
    namespace: &str,
    choice: &choice::Choice,
    args: &RestoreArgs,
) -> Option<Choice> {
    let RestoreTarget { time, revision, cluster, .. } = choice.source.target.as_ref()?;
    let time = time.as_ref().map(|time| Target::Time(from_api(time)));
    let target = revision.map(Target::Revision).or(time).unwrap_or(Target::Latest);
    let cluster = cluster.clone()?;
    let read = async {
        let settings =
            store::settings(kubernetes, namespace, &choice.folder, &args.options, Some(cluster)).await;
        Catalog::open(&settings.ok()?).await.ok()?.choose(target).await.ok()
    };
    tokio::time::timeout(PATIENCE, read).await.ok()?
}

/// The snapshot with this name, with or without the extensions of its file.
fn find_named(catalog: &Catalog, name: &str) -> Result<Choice, Failure> {
    let is_named =
        |found: &&StoredSnapshot| found.file == name || found.file.starts_with(&format!("{name}.db"));
    let found = catalog.snapshots.iter().rfind(is_named).ok_or_else(|| {
        Failure::refused(format!(
            "{0} has no snapshot {name}. See kubectl etcd backup list {0}",
            catalog.uri()
        ))
    })?;
    let newest =
        catalog.snapshots.iter().rfind(|other| other.cluster_id == found.cluster_id).unwrap_or(found);
    let (revision, time) = (found.revision, Some(found.time));
    // No writes follow, so the snapshot's own spec says everything.
    let protection = Protection::default();
    Ok(Choice {
        snapshot: found.clone(),
        newest: newest.clone(),
        has_segments: false,
        revision,
        time,
        protection,
    })
}

fn describe(chosen: &Choice, target: Target, now: Time) -> String {
    let time = chosen.time.map(|time| format!("{} ({})", show_time(time), ago(time, now)));
    let point = Vec::from_iter(
        time.into_iter().chain(chosen.revision.map(|revision| format!("revision {revision}"))),
    );
    let of = chosen.snapshot.cluster.as_ref().map(|cluster| format!(" of {cluster}")).unwrap_or_default();
    let writes = if chosen.has_segments { " and the writes after it" } else { "" };
    let later = if chosen.has_segments && target == Target::Latest { " or later" } else { "" };
    format!("{}{later}{of}, from {}{writes}", point.join(", "), chosen.snapshot.file)
}

/// The EtcdSnapshot that has stored this file, as far as the choice of a spec needs it.
fn as_object(found: &StoredSnapshot, spec: Option<Value>) -> Result<EtcdSnapshot, Failure> {
    let artifact = json!({"uri": found.file, "sizeBytes": found.bytes, "unpackedBytes": found.unpacked_bytes,
        "etcdVersion": found.etcd_version, "authRevision": found.auth_revision});
    let status = json!({"phase": "Complete", "startedAt": to_api(found.time), "artifact": artifact, "clusterSpec": spec});
    let object = json!({"metadata": {"name": found.file}, "spec": {"clusterRef": {"name": ""}, "destination": {}}, "status": status});
    serde_json::from_value(object)
        .map_err(|error| Failure::refused(format!("the catalog entry of {} is damaged: {error}", found.file)))
}
