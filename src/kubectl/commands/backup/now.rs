//! `kubectl etcd backup now`: takes one snapshot to the store of the cluster's schedule, and waits for it.

use std::{sync::OnceLock, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdSnapshot, EtcdSnapshotSpec, EtcdSnapshotStatus, Reason, SnapshotArtifact,
    SnapshotLocation, SnapshotPhase, conditions,
};
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::Timestamp};
use kube::{ResourceExt as _, api::PostParams};
use serde_json::{Value, json};

use crate::{
    args::backup::NowArgs,
    backups::Backups,
    commands::{
        follow::{PATIENCE, Step, changes, named},
        handover,
    },
    connect::{Kubernetes, request},
    failure::Failure,
    output::{Screen, units::size},
};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    args: &NowArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(args.arg.cluster.as_deref()).await?;
    let (namespace, of) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    outcome["cluster"] = json!(format!("{namespace}/{of}"));
    let backups = Backups::read(kubernetes, &namespace, &of).await?;
    let destination = backups.schedule(&of, args.schedule.as_deref())?.spec.destination.clone();
    handover::check_operator(kubernetes).await?;
    // Unlike the name of a scheduled snapshot, which the catalog reads a schedule from.
    let name = format!("{of}-{}-manual", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    create(kubernetes, &cluster, &name, destination).await?;
    outcome["snapshot"] = json!(name);
    screen.say(format!("{namespace}/{of}: EtcdSnapshot {name} is created. Retention does not delete it"))?;
    if let Some(artifact) = await_stored(kubernetes, &cluster, &name, args.wait.limit.timeout, screen).await?
    {
        outcome["artifact"] = json!(artifact);
    }
    Ok(())
}

/// Creates the EtcdSnapshot `name`.
pub(in crate::commands) async fn create(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    name: &str,
    destination: SnapshotLocation,
) -> Result<(), Failure> {
    let cluster_ref = LocalObjectReference { name: cluster.name_any() };
    let snapshot = EtcdSnapshot::new(name, EtcdSnapshotSpec { cluster_ref, prefix: None, destination });
    let (api, params) = (kubernetes.api(&cluster.namespace().unwrap_or_default()), PostParams::default());
    request(format!("creating EtcdSnapshot {name}"), api.create(&params, &snapshot)).await.map(drop)
}

/// Follows the EtcdSnapshot `name`. None if the user does not want to wait.
pub(in crate::commands) async fn await_stored(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    name: &str,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<Option<SnapshotArtifact>, Failure> {
    let (namespace, stored) = (cluster.namespace().unwrap_or_default(), OnceLock::new());
    let api = kubernetes.api::<EtcdSnapshot>(&namespace);
    let step = async || {
        let found = request(format!("reading EtcdSnapshot {name}"), api.get_opt(name)).await?;
        let found = found.ok_or_else(|| Failure::refused(format!("EtcdSnapshot {name} was deleted")))?;
        let step = step(&found);
        if matches!(step, Step::Done(_)) {
            stored.get_or_init(|| found.status.and_then(|status| status.artifact));
        }
        Ok(step)
    };
    let changes = vec![changes::<EtcdSnapshot>(kubernetes, &namespace, named(name))];
    let fate = format!("No snapshot is stored. To end this attempt, run kubectl delete etcdsnapshot {name}");
    handover::await_done(kubernetes, changes, timeout, screen, &fate, step).await?;
    Ok(stored.into_inner().flatten())
}

pub(super) fn step(snapshot: &EtcdSnapshot) -> Step {
    step_of(snapshot.status.as_ref(), "the EtcdSnapshot", |message, artifact| {
        let (revision, bytes) =
            (artifact.revision.unwrap_or_default(), artifact.size_bytes.unwrap_or_default());
        format!("{message}: {}, revision {revision}, {}", artifact.uri, size(bytes.unsigned_abs()))
    })
}

/// How far the helper Pod of `object` is. `done` gets the last message and the result, and returns the line for the user.
pub(in crate::commands) fn step_of(
    status: Option<&EtcdSnapshotStatus>,
    object: &str,
    done: impl FnOnce(&str, &SnapshotArtifact) -> String,
) -> Step {
    let status = status.cloned().unwrap_or_default();
    let Some(ready) = conditions::find(&status.conditions, conditions::READY) else {
        return Step::Unread(object.to_owned());
    };
    // An autoscaler may take minutes to add a node.
    let fails = ready
        .reason
        .parse()
        .is_ok_and(|reason: Reason| reason.is_warning() && reason != Reason::PodUnschedulable);
    match (status.phase, &status.artifact) {
        (Some(SnapshotPhase::Complete), Some(artifact)) => Step::Done(done(&ready.message, artifact)),
        (Some(SnapshotPhase::Failed), _) => Step::Blocked(ready.message.clone(), Duration::ZERO),
        (Some(SnapshotPhase::Pending), _) => Step::Blocked(ready.message.clone(), PATIENCE),
        _ if fails => Step::Blocked(ready.message.clone(), PATIENCE),
        _ => Step::Waits(ready.message.clone()),
    }
}
