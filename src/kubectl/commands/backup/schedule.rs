//! `kubectl etcd backup schedule`: creates an EtcdSnapshotSchedule.

use etcd_operator_api::{
    Compression, ContinuousBackup, Encryption, EtcdSnapshotSchedule, EtcdSnapshotScheduleSpec,
    SnapshotRetention,
};
use etcd_operator_backup::check_recipients;
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{ResourceExt as _, api::PostParams};

use super::folder;
use crate::{
    args::backup::ScheduleArgs,
    commands::warn_if_no_operator,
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
        let manifest = serde_yaml_ng::to_string(&schedule);
        return screen.write(&manifest.map_err(|error| Failure::refused(error.to_string()))?);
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
    created?;
    screen.println(format!(
        "{namespace}/{name}: the schedule is created, and takes its first snapshot now. Check that the store works with {}",
        kubernetes.qualify(&format!("kubectl etcd backup now {} --schedule {name}", cluster.name_any()))
    ))?;
    note.iter().try_for_each(|note| screen.println(note))?;
    warn_if_no_operator(kubernetes, screen).await
}
