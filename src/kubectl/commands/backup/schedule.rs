//! `kubectl etcd backup schedule`: creates an EtcdSnapshotSchedule, and waits for its first snapshot.

use etcd_operator_api::{
    Compression, ContinuousBackup, Encryption, EtcdSnapshot, EtcdSnapshotSchedule, EtcdSnapshotScheduleSpec,
    Reason, SnapshotRetention, conditions, labels,
};
use etcd_operator_backup::check_recipients;
use etcd_operator_kubernetes::client::yaml;
use k8s_openapi::api::core::v1::{LocalObjectReference, PersistentVolumeClaim};
use kube::{ResourceExt as _, api::PostParams, runtime::watcher};

use super::{folder, now};
use crate::{
    args::backup::ScheduleArgs,
    backups::Backups,
    commands::{
        follow::{PATIENCE, Step, changes, named},
        handover,
    },
    connect::{Session, request},
    failure::Failure,
    output::Screen,
};

pub(super) async fn run(
    session: &Session,
    arguments: &ScheduleArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (mut destination, note) = folder::destination(arguments, folder::variable)?;
    // The CRD has this rule too, but a dry run does not reach it.
    if arguments.continuous && destination.pvc.is_some() {
        return Err(Failure::refused("--continuous needs an object store in --to, not a PVC"));
    }
    destination.compression = Some(Compression::Zstd);
    let recipients: Vec<String> = arguments.recipient.iter().map(|key| key.trim().to_owned()).collect();
    if !recipients.is_empty() {
        check_recipients(&recipients)?;
        destination.encryption = Some(Box::new(Encryption { recipients, secret_ref: None }));
    }
    let kubernetes = session.open().await?;
    let cluster = kubernetes.cluster(arguments.arg.cluster.as_deref()).await?;
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let spec = EtcdSnapshotScheduleSpec {
        cluster_ref: LocalObjectReference { name: name.clone() },
        schedule: None,
        time_zone: None,
        suspend: false,
        destination,
        retention: Some(SnapshotRetention { keep_last: None, keep_days: Some(arguments.keep_days) }),
        verify: None,
        continuous: arguments.continuous.then(ContinuousBackup::default),
    };
    let name = arguments.name.clone().unwrap_or(name);
    let mut schedule = EtcdSnapshotSchedule::new(&name, spec);
    schedule.metadata.namespace = Some(namespace.clone());
    if arguments.dry_run {
        note.iter().try_for_each(|note| screen.println(format!("# {note}")))?;
        return screen.write(yaml::to_string(&schedule).map_err(Failure::refused)?);
    }
    handover::check_operator(kubernetes).await?;
    if let Some(claim) = schedule.spec.destination.pvc.as_ref().map(|pvc| &pvc.claim_name) {
        // The command needs no right to read PVCs.
        let claims = kubernetes.api::<PersistentVolumeClaim>(&namespace);
        if matches!(request(format!("reading PVC {claim}"), claims.get_opt(claim)).await, Ok(None)) {
            return Err(Failure::refused(format!(
                "there is no PVC {claim} in namespace {namespace}. Nothing was changed"
            )));
        }
    }
    let (api, doing) =
        (kubernetes.api::<EtcdSnapshotSchedule>(&namespace), format!("creating EtcdSnapshotSchedule {name}"));
    // An older CRD, which would drop the encryption, refuses an object without spec.schedule.
    let created = request(doing, api.create(&PostParams::default(), &schedule)).await;
    if matches!(&created, Err(Failure::Api { status: Some(status), .. }) if status.is_already_exists()) {
        return Err(Failure::refused(format!(
            "EtcdSnapshotSchedule {name} exists. Edit it, or add another with --name"
        )));
    }
    let created = created?;
    screen.say(format!("{namespace}/{name}: the schedule is created, and takes its first snapshot now"))?;
    note.iter().try_for_each(|note| screen.say(note))?;
    let step =
        async || Ok(step(&created, &Backups::read(kubernetes, &namespace, &cluster.name_any()).await?));
    let own = watcher::Config::default().labels(&format!("{}={name}", labels::SCHEDULE));
    let changes = vec![
        changes::<EtcdSnapshotSchedule>(kubernetes, &namespace, named(&name)),
        changes::<EtcdSnapshot>(kubernetes, &namespace, own),
    ];
    let fate = format!(
        "No snapshot is stored, and the schedule keeps trying. Correct it, or run kubectl delete etcdsnapshotschedule {name}"
    );
    handover::await_done(kubernetes, changes, arguments.limit.timeout, screen, &fate, step).await
}

/// How far the first snapshot of a new schedule is.
fn step(created: &EtcdSnapshotSchedule, backups: &Backups) -> Step {
    let Some(schedule) = backups.schedules.iter().find(|schedule| schedule.uid() == created.uid()) else {
        return Step::Blocked("the schedule was deleted".to_owned(), std::time::Duration::ZERO);
    };
    // An earlier schedule of this name may have left snapshots.
    let is_own = |snapshot: &&EtcdSnapshot| {
        snapshot.labels().get(labels::SCHEDULE) == created.metadata.name.as_ref()
            && snapshot.creation_timestamp() >= created.creation_timestamp()
    };
    if let Some(snapshot) = backups.snapshots.iter().find(is_own) {
        return now::step(snapshot);
    }
    let status = schedule.status.clone().unwrap_or_default();
    let Some(ready) = conditions::find(&status.conditions, conditions::READY) else {
        return Step::Unread("the schedule".to_owned());
    };
    match ready.reason.parse::<Reason>() {
        Ok(reason) if reason.is_warning() || reason == Reason::Paused => {
            Step::Blocked(ready.message.clone(), PATIENCE)
        }
        _ => Step::Waits(ready.message.clone()),
    }
}
