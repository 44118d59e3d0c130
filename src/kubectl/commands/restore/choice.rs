//! Turns `--at` or `--snapshot` into the source of a restore. It never chooses an earlier moment where the one that was asked
//! for should exist.

use etcd_operator_api::{
    EtcdSnapshotSchedule, RestorableWindow, RestoreSource, RestoreTarget, SnapshotLocation,
};
use etcd_operator_backup::show_time;
use etcd_operator_core::{kinds::windows::Target, time::Time};
use etcd_operator_kubernetes::{
    convert::time::{from_api, from_timestamp, to_timestamp},
    resources::location_key,
};
use k8s_openapi::{api::core::v1::LocalObjectReference, apimachinery::pkg::apis::meta::v1, jiff::Timestamp};
use kube::ResourceExt as _;

use crate::{
    args::restore::RestoreArgs,
    backups::{self, Backups, Stored},
    commands::backup::point,
    failure::Failure,
    output::units::ago,
};

pub(super) const ENCRYPTED: &str =
    "the backup is encrypted. Put its private key into a Secret, and name that with --identity-secret";

#[derive(Debug)]
pub(super) struct Choice {
    pub(super) source: RestoreSource,
    /// Where a snapshot of the current data can go.
    pub(super) folder: SnapshotLocation,
    /// The EtcdSnapshot that the restore begins with. None if only the store can tell.
    pub(super) snapshot: Option<String>,
    /// The state that is restored, as a sentence.
    pub(super) moment: String,
}

/// The target of `--at`.
pub(super) fn parse_target(args: &RestoreArgs, now: Timestamp) -> Result<Target, Failure> {
    let refused = |why: String| Failure::refused(format!("--at {:?} {why}", args.at));
    match (point::parse(&args.at, now).map_err(refused)?, from_timestamp(now)) {
        (Target::Time(time), now) if time > now => {
            Err(refused(format!("is in the future. It is {} now", show_time(now))))
        }
        (target, _) => Ok(target),
    }
}

/// `cluster` is `namespace/name`.
pub(super) fn choose(
    backups: &Backups,
    cluster: &str,
    args: &RestoreArgs,
    now: Timestamp,
) -> Result<Choice, Failure> {
    let (target, now) = (parse_target(args, now)?, from_timestamp(now));
    let chosen = args.schedule.as_deref().map(|name| backups.schedule(cluster, Some(name))).transpose()?;
    let schedules = || backups.schedules.iter().filter(|it| chosen.is_none_or(|chosen| chosen == *it));
    let mut stored = backups.stored();
    stored.retain(|it| {
        chosen.is_none_or(|chosen| is_same_folder(&chosen.spec.destination, &it.object.spec.destination))
    });
    let recording: Vec<_> = schedules().filter(|it| it.spec.continuous.is_some()).collect();
    let list = see_list(cluster);
    let mut choice = match (&args.snapshot, &recording[..]) {
        (Some(name), _) => {
            let found = stored.iter().find(|it| it.object.name_any() == *name);
            of_snapshot(
                found.ok_or_else(|| {
                    Failure::refused(format!("{cluster} has no complete EtcdSnapshot {name}. {list}"))
                })?,
                now,
            )
        }
        (None, []) => {
            // A number that is no snapshot's revision may be a time.
            let is_meant = |it: &&Stored<'_>| match target {
                Target::Revision(revision) => it.artifact.revision == Some(revision),
                _ => true,
            };
            let found = last_before(&stored, target).filter(is_meant).ok_or_else(|| {
                let when = match target {
                    Target::Latest => String::new(),
                    Target::Time(_) => format!(" from {:?} or before", args.at),
                    Target::Revision(at) => format!(" at revision {at}. For a Unix time, write @{at}"),
                };
                Failure::refused(format!("{cluster} has no complete EtcdSnapshot{when}. {list}"))
            })?;
            of_snapshot(found, now)
        }
        (None, [schedule]) => of_recording(schedule, &stored, target, cluster, args, now)?,
        (None, _) => {
            let names = Vec::from_iter(recording.iter().map(|it| it.name_any())).join(", ");
            return Err(Failure::refused(format!("choose a continuous backup with --schedule: {names}")));
        }
    };
    // The schedule has today's credentials and keys.
    if let Some(current) =
        schedules().map(|it| &it.spec.destination).find(|it| is_same_folder(it, &choice.folder))
    {
        choice.source.location = with_access(choice.source.location, current);
        choice.folder = current.clone();
    }
    choice.source.location.compression = None;
    choice.source.allow_plaintext = args.plaintext;
    if let Some(name) = args.identity_secret.clone() {
        choice.source.location.encryption.get_or_insert_default().secret_ref =
            Some(LocalObjectReference { name });
    }
    if choice.source.encryption.as_ref().is_some_and(|keys| keys.secret_ref.is_none()) {
        return Err(Failure::refused(ENCRYPTED));
    }
    Ok(choice)
}

fn last_before<'a>(stored: &'a [Stored<'a>], target: Target) -> Option<&'a Stored<'a>> {
    stored.iter().filter(|it| it.is_candidate()).rfind(|it| match target {
        Target::Latest => true,
        Target::Time(time) => it.time <= time,
        Target::Revision(revision) => it.artifact.revision.is_some_and(|own| own <= revision),
    })
}

fn of_snapshot(Stored { object, artifact, time }: &Stored<'_>, now: Time) -> Choice {
    let (name, folder) = (object.name_any(), object.spec.destination.clone());
    let location = file_in(&folder, &folder.file_name(&name));
    let revision = artifact.revision.map(|revision| format!(" at revision {revision}")).unwrap_or_default();
    Choice {
        source: RestoreSource { location, ..RestoreSource::default() },
        folder,
        snapshot: Some(name.clone()),
        moment: format!(
            "{} ({}), when EtcdSnapshot {name} was taken{revision}",
            show_time(*time),
            ago(*time, now)
        ),
    }
}

fn of_recording(
    schedule: &EtcdSnapshotSchedule,
    stored: &[Stored<'_>],
    target: Target,
    cluster: &str,
    args: &RestoreArgs,
    now: Time,
) -> Result<Choice, Failure> {
    let list = see_list(cluster);
    // The status of a suspended schedule may lack the last five minutes, so only the store can tell.
    let windows = if schedule.spec.suspend { &[] } else { backups::windows(schedule) };
    let (wanted, moment) = in_windows(windows, target, cluster, now).ok_or_else(|| {
        let before = last_state_before(windows, stored, target)
            .map(|(time, flag)| format!(". The last state before it is from {}: {flag}", show_time(time)));
        Failure::refused(format!(
            "the continuous backup does not have {:?}. {list}{}",
            args.at,
            before.unwrap_or_default()
        ))
    })?;
    if args.stop_first && !is_confirmed(windows, target) {
        return Err(Failure::refused(format!(
            "the recorder has not confirmed {:?}, and --stop-first stops etcd before the store is asked. {list}",
            args.at
        )));
    }
    let folder = schedule.spec.destination.clone();
    // Without a recorder, the last write in the store may be months old.
    let last = last_before(stored, target).filter(|_| windows.is_empty());
    if let Some(other) = last.filter(|it| !is_same_folder(&it.object.spec.destination, &folder)) {
        return Err(Failure::refused(format!(
            "schedule {0} records nothing now, and the end of its recording is not known. Another store has a snapshot from {1}, which may be older. Choose with --schedule {0} or --snapshot {2}",
            schedule.name_any(),
            show_time(other.time),
            other.object.name_any()
        )));
    }
    let age = last.map(|it| {
        format!(
            ". It records nothing now. The last snapshot before is from {} ({})",
            show_time(it.time),
            ago(it.time, now)
        )
    });
    let source = RestoreSource { location: folder.clone(), target: Some(wanted), ..RestoreSource::default() };
    Ok(Choice {
        source,
        folder,
        snapshot: last_before(stored, target).map(|it| it.object.name_any()),
        moment: format!(
            "{moment}, from the continuous backup of schedule {}{}{}",
            schedule.name_any(),
            doubt(windows, target).unwrap_or_default(),
            age.unwrap_or_default()
        ),
    })
}

/// The newest state before a target in a gap: its time, and the flag that restores it.
fn last_state_before(
    windows: &[RestorableWindow],
    stored: &[Stored<'_>],
    target: Target,
) -> Option<(Time, String)> {
    let recorded = windows.iter().enumerate().filter_map(|(n, it)| {
        let (time, revision) = (from_api(&it.to), it.to_revision);
        let is_before = match target {
            Target::Revision(at) => revision < at,
            Target::Time(at) => time <= at,
            Target::Latest => true,
        };
        // The time is rounded down, and would lose the last second. But a later window may use the revision again.
        let is_reused = windows[n + 1..].iter().any(|later| later.from_revision <= revision);
        let at = if is_reused { show_time(time) } else { revision.to_string() };
        is_before.then(|| (time, Some(revision), format!("--at {at}")))
    });
    let saved = last_before(stored, target)
        .map(|it| (it.time, it.artifact.revision, format!("--snapshot {}", it.object.name_any())));
    let last = recorded.chain(saved).max_by_key(|(time, revision, _)| (*time, *revision));
    last.map(|(time, _, flag)| (time, flag))
}

/// The reservation for a target before all known windows. It is not refused, because the store may have older ones.
fn doubt(windows: &[RestorableWindow], target: Target) -> Option<String> {
    let known = match (target, windows.first()) {
        (Target::Latest, _) => return None,
        // The beginning is rounded down.
        (Target::Time(time), Some(first)) if time.0 / 1_000 > from_api(&first.from).0 / 1_000 => return None,
        (Target::Revision(at), Some(first)) if at >= first.from_revision => return None,
        (_, Some(first)) => format!(
            "The known windows begin later, at {} with revision {}",
            show_time(from_api(&first.from)),
            first.from_revision
        ),
        (_, None) => "No window is known".to_owned(),
    };
    Some(format!(", ONLY IF the store has it. {known}"))
}

fn see_list(cluster: &str) -> String {
    format!("See kubectl etcd backup list {cluster}")
}

fn is_confirmed(windows: &[RestorableWindow], target: Target) -> bool {
    match target {
        Target::Latest => true,
        Target::Time(time) => {
            windows.iter().any(|it| (from_api(&it.from)..=from_api(&it.to)).contains(&time))
        }
        Target::Revision(at) => windows.iter().any(|it| (it.from_revision..=it.to_revision).contains(&at)),
    }
}

/// The status lags, so the last window counts as open. The status omits old windows, and lists none while no recorder
/// runs. The restore itself refuses a moment that the store lacks.
fn in_windows(
    windows: &[RestorableWindow],
    target: Target,
    cluster: &str,
    now: Time,
) -> Option<(RestoreTarget, String)> {
    let is_last = |window: &RestorableWindow| windows.last() == Some(window);
    let mut wanted = RestoreTarget { cluster: Some(cluster.to_owned()), ..RestoreTarget::default() };
    let (window, moment) = match target {
        Target::Latest => {
            let end = windows.last().map(|window| from_api(&window.to));
            let known = end.map(|end| format!(": {} ({}) or later", show_time(end), ago(end, now)));
            let moment = format!("the last recorded write{}", known.unwrap_or_default());
            return Some((RestoreTarget { latest: true, ..wanted }, moment));
        }
        Target::Time(time) => {
            // The API has whole seconds.
            let time = Time(time.0 / 1_000 * 1_000);
            wanted.time = Some(v1::Time(to_timestamp(time)?));
            let has = |it: &&RestorableWindow| {
                from_api(&it.from) <= time && (time <= from_api(&it.to) || is_last(it))
            };
            (windows.iter().rfind(has), format!("{} ({})", show_time(time), ago(time, now)))
        }
        Target::Revision(revision) => {
            wanted.revision = Some(revision);
            let has = |it: &&RestorableWindow| {
                it.from_revision <= revision && (revision <= it.to_revision || is_last(it))
            };
            (windows.iter().rfind(has), format!("revision {revision}"))
        }
    };
    let has_begun = |first: &RestorableWindow| match target {
        Target::Time(time) => from_api(&first.from) <= time,
        _ => Some(first.from_revision) <= wanted.revision,
    };
    if windows.first().is_some_and(has_begun) {
        wanted.cluster = Some(window?.cluster_id.clone());
    }
    Some((wanted, moment))
}

/// The location of one file in this folder.
pub(super) fn file_in(folder: &SnapshotLocation, file: &str) -> SnapshotLocation {
    let mut location = folder.clone();
    if let Some(path) = path(&mut location) {
        let parent = path.as_deref().unwrap_or_default().trim_end_matches('/');
        *path = Some(if parent.is_empty() { file.to_owned() } else { format!("{parent}/{file}") });
    }
    location
}

/// The key or the path in the store.
fn path(location: &mut SnapshotLocation) -> Option<&mut Option<String>> {
    let SnapshotLocation { s3, azure, gcs, pvc, .. } = location;
    let in_bucket = s3.as_mut().map(|it| &mut it.key).or(azure.as_mut().map(|it| &mut it.key));
    in_bucket.or(gcs.as_mut().map(|it| &mut it.key)).or(pvc.as_mut().map(|it| &mut it.sub_path))
}

fn is_same_folder(one: &SnapshotLocation, other: &SnapshotLocation) -> bool {
    location_key(one) == location_key(other)
}

/// The file or folder of `source`, with the credentials and the private keys of `current`.
fn with_access(mut source: SnapshotLocation, current: &SnapshotLocation) -> SnapshotLocation {
    let mut location = current.clone();
    if let Some((to, from)) = path(&mut location).zip(path(&mut source)) {
        *to = from.take();
    }
    let secret = current.encryption.as_ref().and_then(|keys| keys.secret_ref.clone());
    source.encryption.iter_mut().for_each(|keys| keys.secret_ref = secret.clone().or(keys.secret_ref.take()));
    SnapshotLocation { encryption: source.encryption, ..location }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::args::{Arguments, Command};

    fn store(secret: &str) -> Value {
        json!({"s3": {"endpoint": "e", "bucket": "b", "key": "prod/", "credentialsSecretRef": {"name": secret}}, "compression": "Zstd"})
    }

    /// Snapshots at 01:00, 02:00 and, before a restore, 03:00. The windows are in hours too.
    fn backups(windows: &[(u8, u8)]) -> Backups {
        let at = |hour| format!("2026-01-01T0{hour}:00:00Z");
        let snapshot = |(name, hour): (&str, u8)| {
            json!({"metadata": {"name": name}, "spec": {"clusterRef": {"name": "db"}, "destination": store("old")},
                "status": {"phase": "Complete", "startedAt": at(hour), "artifact": {"uri": "u", "revision": hour}}})
        };
        let window = |&(from, to): &(u8, u8)| json!({"clusterID": format!("c{from}"), "from": at(from), "to": at(to), "fromRevision": from, "toRevision": to});
        let continuous = json!({"windows": Vec::from_iter(windows.iter().map(window)), "lagSeconds": 1, "observedAt": at(5)});
        let schedule = json!({"metadata": {"name": "s"}, "spec": {"clusterRef": {"name": "db"}, "destination": store("new"),
            "continuous": windows.first().map(|_| json!({}))}, "status": {"continuous": continuous}});
        let snapshots = [("one", 1), ("two", 2), ("db-x-before-restore", 3)].map(snapshot);
        serde_json::from_value(json!({"schedules": [schedule], "snapshots": snapshots})).unwrap()
    }

    fn source(backups: &Backups, flags: &str) -> Result<Value, String> {
        chosen(backups, flags).map(|choice| json!(choice.source))
    }

    fn chosen(backups: &Backups, flags: &str) -> Result<Choice, String> {
        let line = format!("etcd restore db --in-place {flags}");
        let Command::Restore(args) = Arguments::parse_from(line.split_whitespace()).command else {
            unreachable!()
        };
        let choice = choose(backups, "a/db", &args, "2026-01-01T06:00:00Z".parse().unwrap());
        choice.map_err(|failure| failure.to_string())
    }

    #[test]
    fn without_a_continuous_backup_the_last_snapshot_before_the_time_is_restored_with_current_credentials() {
        let file = |flags| source(&backups(&[]), flags).map(|source| source["s3"].clone());
        let wanted = json!({"endpoint": "e", "bucket": "b", "key": "prod/two.db.zst", "credentialsSecretRef": {"name": "new"}});
        assert_eq!(file(""), Ok(wanted));
        assert_eq!(file("--at 2026-01-01T01:59:59Z").unwrap()["key"], "prod/one.db.zst");
        assert_eq!(file("--snapshot db-x-before-restore").unwrap()["key"], "prod/db-x-before-restore.db.zst");
        assert!(file("--at 2026-01-01T00:59:59Z").unwrap_err().contains("or before"));
        assert!(file("--at 2026-01-01T07:00:00Z").unwrap_err().contains("in the future"));
        assert_eq!(file("--at 1").unwrap()["key"], "prod/one.db.zst");
        assert!(file("--at 1767231000").unwrap_err().contains("write @1767231000"));
    }

    #[test]
    fn the_store_is_asked_if_no_recorder_reports_windows() {
        let mut backups = backups(&[(1, 5)]);
        backups.schedules[0].status = None;
        let target = |flags| source(&backups, flags).unwrap()["target"].clone();
        assert_eq!(target(""), json!({"latest": true, "cluster": "a/db"}));
        assert_eq!(target("--at -1m"), json!({"time": "2026-01-01T05:59:00Z", "cluster": "a/db"}));
        backups.snapshots[1].spec.destination.s3.as_mut().unwrap().bucket = "nightly".into();
        assert!(source(&backups, "").unwrap_err().ends_with("--schedule s or --snapshot two"));
        assert!(source(&backups, "--schedule s").is_ok());
    }

    #[test]
    fn a_time_in_a_gap_is_refused_and_one_after_the_last_status_is_not() {
        let target =
            |flags| source(&backups(&[(1, 2), (4, 5)]), flags).map(|source| source["target"].clone());
        assert_eq!(
            target("--at 2026-01-01T01:30:00.9Z"),
            Ok(json!({"time": "2026-01-01T01:30:00Z", "cluster": "c1"}))
        );
        assert_eq!(target("--at -1m"), Ok(json!({"time": "2026-01-01T05:59:00Z", "cluster": "c4"})));
        assert_eq!(target("--at 2026-01-01T00:30:00Z").unwrap()["cluster"], "a/db");
        assert_eq!(target("--at 9"), Ok(json!({"revision": 9, "cluster": "c4"})));
        assert_eq!(target(""), Ok(json!({"latest": true, "cluster": "a/db"})));
        assert!(target("--at 2026-01-01T03:30:00Z").unwrap_err().ends_with("--snapshot two"));
    }

    #[test]
    fn the_advice_for_a_gap_restores_the_end_of_the_window_before_it() {
        let follow = |backups: &Backups, at: &str| {
            let refusal = source(backups, &format!("--at {at}")).unwrap_err();
            source(backups, refusal.rsplit(": ").next().unwrap()).unwrap()["target"].clone()
        };
        let mut backups = backups(&[(1, 3), (5, 6)]);
        for at in ["2026-01-01T04:00:00Z", "4"] {
            assert_eq!(follow(&backups, at), json!({"revision": 3, "cluster": "c1"}));
        }
        backups.schedules[0].status.as_mut().unwrap().continuous.as_mut().unwrap().windows[1].from_revision =
            1;
        assert_eq!(
            follow(&backups, "2026-01-01T04:00:00Z"),
            json!({"time": "2026-01-01T03:00:00Z", "cluster": "c1"})
        );
    }

    #[test]
    fn no_moment_before_the_first_window_is_promised() {
        let moment = |at| chosen(&backups(&[(2, 5)]), &format!("--at {at}")).unwrap().moment;
        for at in ["-5h", "1"] {
            let doubt = "ONLY IF the store has it. The known windows begin later, at 2026-01-01T02:00:00Z";
            assert!(moment(at).contains(doubt), "{}", moment(at));
        }
        assert!(["-3h", "2", "latest"].into_iter().all(|at| !moment(at).contains("ONLY IF")));
    }

    #[test]
    fn etcd_is_stopped_first_only_for_a_target_that_the_store_is_known_to_have() {
        let stops = |at| source(&backups(&[(1, 2), (4, 5)]), &format!("--stop-first --at {at}"));
        for at in ["latest", "2", "2026-01-01T04:30:00Z"] {
            stops(at).unwrap();
        }
        for at in ["1767231000", "-1m", "2026-01-01T00:30:00Z"] {
            assert!(stops(at).unwrap_err().contains("has not confirmed"), "{at}");
        }
    }

    #[test]
    fn an_encrypted_backup_needs_its_private_key() {
        let mut backups = backups(&[(1, 2)]);
        backups.schedules[0].spec.destination.encryption =
            serde_json::from_value(json!({"recipients": ["age1a"]})).unwrap();
        assert!(source(&backups, "").unwrap_err().contains("--identity-secret"));
        assert_eq!(source(&backups, "--identity-secret k").unwrap()["encryption"]["secretRef"]["name"], "k");
        assert_eq!(source(&backups, "--snapshot one").unwrap()["encryption"], Value::Null);
    }
}
