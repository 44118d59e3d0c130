//! `kubectl etcd backup now`: takes one snapshot to the store of the cluster's schedule, and waits for it.

use std::{sync::OnceLock, time::Duration};

use etcd_operator_api::{EtcdSnapshot, EtcdSnapshotSpec, Reason, SnapshotPhase, conditions};
use etcd_operator_kubernetes::client::by_name;
use k8s_openapi::jiff::Timestamp;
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
    let (namespace, cluster) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    outcome["cluster"] = json!(format!("{namespace}/{cluster}"));
    let backups = Backups::read(kubernetes, &namespace, &cluster).await?;
    let schedule = backups.schedule(&cluster, args.schedule.as_deref())?.spec.clone();
    handover::check_operator(kubernetes).await?;
    // Unlike the name of a scheduled snapshot, which the catalog reads a schedule from.
    let name = format!("{cluster}-{}-manual", Timestamp::now().strftime("%Y%m%d-%H%M%S"));
    let spec = EtcdSnapshotSpec {
        cluster_ref: schedule.cluster_ref,
        prefix: None,
        destination: schedule.destination,
    };
    let api = kubernetes.api::<EtcdSnapshot>(&namespace);
    let (params, snapshot) = (PostParams::default(), EtcdSnapshot::new(&name, spec));
    request(format!("creating EtcdSnapshot {name}"), api.create(&params, &snapshot)).await?;
    outcome["snapshot"] = json!(name);
    screen.say(format!(
        "{namespace}/{cluster}: EtcdSnapshot {name} is created. Retention does not delete it"
    ))?;
    let stored = OnceLock::new();
    let step = async || {
        let found = request(format!("reading EtcdSnapshot {name}"), by_name::find(&api, &name)).await?;
        let found = found.ok_or_else(|| Failure::refused(format!("EtcdSnapshot {name} was deleted")))?;
        let step = step(&found);
        if matches!(step, Step::Done(_)) {
            stored.get_or_init(|| found.status.and_then(|status| status.artifact));
        }
        Ok(step)
    };
    let changes = vec![changes::<EtcdSnapshot>(kubernetes, &namespace, named(&name))];
    let fate = format!("No snapshot is stored. To end this attempt, run kubectl delete etcdsnapshot {name}");
    handover::await_done(kubernetes, changes, args.wait.limit.timeout, screen, &fate, step).await?;
    if let Some(artifact) = stored.get() {
        outcome["artifact"] = json!(artifact);
    }
    Ok(())
}

pub(super) fn step(snapshot: &EtcdSnapshot) -> Step {
    let status = snapshot.status.clone().unwrap_or_default();
    let Some(ready) = conditions::find(&status.conditions, conditions::READY) else {
        return Step::Unread("the EtcdSnapshot".to_owned());
    };
    // An autoscaler may take minutes to add a node.
    let fails = ready
        .reason
        .parse()
        .is_ok_and(|reason: Reason| reason.is_warning() && reason != Reason::PodUnschedulable);
    match (status.phase, &status.artifact) {
        (Some(SnapshotPhase::Complete), Some(artifact)) => Step::Done(format!(
            "{}: {}, revision {}, {}",
            ready.message,
            artifact.uri,
            artifact.revision.unwrap_or_default(),
            size(artifact.size_bytes.unwrap_or_default().unsigned_abs())
        )),
        (Some(SnapshotPhase::Failed), _) => Step::Blocked(ready.message.clone(), Duration::ZERO),
        (Some(SnapshotPhase::Pending), _) => Step::Blocked(ready.message.clone(), PATIENCE),
        _ if fails => Step::Blocked(ready.message.clone(), PATIENCE),
        _ => Step::Waits(ready.message.clone()),
    }
}
