//! Turns `--at` or `--snapshot` into the source of a restore. It never chooses an earlier moment where the one that was asked
//! for should exist.

use etcd_operator_api::{
    EtcdSnapshotSchedule, RestorableWindow, RestoreSource, RestoreTarget, SnapshotLocation,
};
use etcd_operator_backup::show_time;
use etcd_operator_core::{
    ids::ClusterId,
    kinds::{
        backup_choice::{Backup, Recording, choose_backup, find_last_snapshot},
        windows::{Base, Point, Span, Target},
    },
    time::Time,
};
use etcd_operator_kubernetes::{
    convert::time::{from_api, from_timestamp, to_api},
    resources::location_key,
};
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::Timestamp};
use kube::ResourceExt as _;

use crate::{
    args::restore::RestoreArgs,
    backups::{self, Backups, Stored},
    commands::backup::point,
    failure::Failure,
    output::units::ago,
};

pub(in crate::commands) const ENCRYPTED: &str =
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
    let candidates = Vec::from_iter(stored.iter().copied().filter(Stored::is_candidate));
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
            let Some(Backup::Snapshot(at)) = choose_backup(&to_bases(&candidates), Recording::Off, target)
            else {
                let when = match target {
                    Target::Latest => String::new(),
                    Target::Time(_) => format!(" from {:?} or before", args.at),
                    Target::Revision(at) => format!(" at revision {at}. For a Unix time, write @{at}"),
                };
                return Err(Failure::refused(format!(
                    "{cluster} has no complete EtcdSnapshot{when}. {list}"
                )));
            };
            of_snapshot(&candidates[at], now)
        }
        (None, [schedule]) => of_recording(schedule, &candidates, target, cluster, args, now)?,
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

fn to_bases(snapshots: &[Stored<'_>]) -> Vec<Base> {
    snapshots.iter().copied().map(Stored::to_base).collect()
}

fn to_span(window: &RestorableWindow) -> Span {
    Span {
        cluster: window.cluster_id.parse().unwrap_or(ClusterId(0)),
        recovery: 0,
        from: Point { revision: window.from_revision, time: from_api(&window.from) },
        to: Point { revision: window.to_revision, time: from_api(&window.to) },
    }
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
    candidates: &[Stored<'_>],
    target: Target,
    cluster: &str,
    args: &RestoreArgs,
    now: Time,
) -> Result<Choice, Failure> {
    let list = see_list(cluster);
    // The status of a suspended schedule may lack the last five minutes, so only the store can tell.
    let reported = if schedule.spec.suspend { &[] } else { backups::windows(schedule) };
    let (bases, windows) = (to_bases(candidates), Vec::from_iter(reported.iter().map(to_span)));
    let snapshot = find_last_snapshot(&bases, target).map(|at| &candidates[at]);
    // The API has whole seconds.
    let rounded =
        if let Target::Time(time) = target { Target::Time(Time(time.0 / 1_000 * 1_000)) } else { target };
    let of = match choose_backup(&bases, Recording::Reported(&windows), rounded) {
        Some(Backup::Recorded(at)) => reported[at].cluster_id.as_str(),
        // The restore itself refuses a moment that the store lacks.
        Some(_) => cluster,
        None => {
            return Err(Failure::refused(format!(
                "the continuous backup does not have {:?}. {list}{}",
                args.at,
                advise_for_gap(&windows, snapshot, target).unwrap_or_default()
            )));
        }
    };
    let (wanted, moment) = describe_target(rounded, of, windows.last(), now);
    if args.stop_first && target != Target::Latest && !windows.iter().any(|window| window.contains(target)) {
        return Err(Failure::refused(format!(
            "the recorder has not confirmed {:?}, and --stop-first stops etcd before the store is asked. {list}",
            args.at
        )));
    }
    let folder = schedule.spec.destination.clone();
    // Without a recorder, the last write in the store may be months old.
    let last = snapshot.filter(|_| windows.is_empty());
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
        snapshot: snapshot.map(|it| it.object.name_any()),
        moment: format!(
            "{moment}, from the continuous backup of schedule {}{}{}",
            schedule.name_any(),
            warn_of_early_target(windows.first(), rounded).unwrap_or_default(),
            age.unwrap_or_default()
        ),
    })
}

/// The target for the API, and for the user. `cluster` is an ID, or `namespace/name`.
fn describe_target(target: Target, cluster: &str, last: Option<&Span>, now: Time) -> (RestoreTarget, String) {
    let wanted = RestoreTarget { cluster: Some(cluster.to_owned()), ..RestoreTarget::default() };
    let show = |time: Time| format!("{} ({})", show_time(time), ago(time, now));
    match target {
        Target::Latest => {
            let known = last.map(|last| format!(": {} or later", show(last.to.time))).unwrap_or_default();
            (RestoreTarget { latest: true, ..wanted }, format!("the last recorded write{known}"))
        }
        Target::Time(time) => (RestoreTarget { time: Some(to_api(time)), ..wanted }, show(time)),
        Target::Revision(at) => (RestoreTarget { revision: Some(at), ..wanted }, format!("revision {at}")),
    }
}

/// A further sentence for a target in a gap, with the flag that restores the newest state before it.
fn advise_for_gap(windows: &[Span], snapshot: Option<&Stored<'_>>, target: Target) -> Option<String> {
    let before = windows.iter().enumerate().filter(|(_, window)| window.to.is_reached_by(target));
    let recorded = before.map(|(n, Span { to, .. })| {
        // The time is rounded down, and would lose the last second. But a later window may use the revision again.
        let is_reused = windows[n + 1..].iter().any(|later| later.from.revision <= to.revision);
        (*to, format!("--at {}", if is_reused { show_time(to.time) } else { to.revision.to_string() }))
    });
    let saved = snapshot.map(|it| (it.to_base().point, format!("--snapshot {}", it.object.name_any())));
    let (last, flag) = recorded.chain(saved).max_by_key(|(point, _)| (point.time, point.revision))?;
    Some(format!(". The last state before it is from {}: {flag}", show_time(last.time)))
}

/// The reservation for a target before the `first` known window. It is not refused, because the store may have older ones.
fn warn_of_early_target(first: Option<&Span>, target: Target) -> Option<String> {
    // The beginning is rounded down.
    let is_sure = |from: Point| Point { time: Time(from.time.0 + 1_000), ..from }.is_reached_by(target);
    let known = match first.map(|first| first.from) {
        _ if target == Target::Latest => return None,
        Some(from) if is_sure(from) => return None,
        Some(from) => {
            format!(
                "The known windows begin later, at {} with revision {}",
                show_time(from.time),
                from.revision
            )
        }
        None => "No window is known".to_owned(),
    };
    Some(format!(", ONLY IF the store has it. {known}"))
}

fn see_list(cluster: &str) -> String {
    format!("See kubectl etcd backup list {cluster}")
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
