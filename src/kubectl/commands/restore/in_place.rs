//! Requests a restore in place, and follows it. A request that fails is withdrawn, or it would act once its cause is gone.

use std::time::Duration;

use etcd_operator_api::{
    EtcdCluster, Reason, RestoreInPlace, RestoreInPlacePhase as Phase, RestoreInPlaceStatus, RestoreSource,
    SnapshotBefore, SnapshotLocation, conditions,
};
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams},
};
use serde_json::json;

use super::Plan;
use crate::{
    args::restore::RestoreArgs,
    commands::{
        follow::{End, Step, changes, follow, named},
        suggest, wait,
    },
    connect::{self, Kubernetes, qualified_name},
    failure::Failure,
    output::Screen,
};

/// The cluster with the request, as a manifest.
pub(super) fn request(
    cluster: &EtcdCluster,
    source: RestoreSource,
    folder: SnapshotLocation,
    &RestoreArgs { skip_snapshot, stop_first, .. }: &RestoreArgs,
) -> Result<(EtcdCluster, Plan), Failure> {
    let (name, status) = (cluster.name_any(), cluster.status_or_default());
    let refuse = |why: &str| Err(Failure::refused(format!("{name} {why}")));
    let Some(cluster_id) = status.cluster_id.clone() else {
        return refuse("has never formed. Restore into a new cluster with --into");
    };
    let available = conditions::find(&status.conditions, conditions::AVAILABLE);
    let lost = [Reason::QuorumLost, Reason::ClusterUnreachable, Reason::AllMembersLost].map(Reason::as_str);
    match &cluster.spec.restore_in_place {
        Some(earlier) if earlier.cluster_id == cluster_id => {
            return refuse(
                "has a restore in place under way. Follow it with kubectl etcd wait, or remove spec.restoreInPlace",
            );
        }
        _ if cluster.is_reconcile_paused() => return refuse("is paused. First run kubectl etcd resume"),
        _ if cluster.spec.replicas == 0 => return refuse("is scaled to zero. First raise its replicas"),
        _ if !skip_snapshot && available.is_some_and(|c| lost.contains(&c.reason.as_str())) => {
            return refuse(
                "has no quorum, so its current data cannot be saved first. Add --skip-snapshot to discard that data. If a member still has it, kubectl etcd recover loses less",
            );
        }
        _ => {}
    }
    let mut edited = EtcdCluster::new(&name, cluster.spec.clone());
    let mut annotations = cluster.annotations().clone();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    edited.metadata.annotations = Some(annotations).filter(|all| !all.is_empty());
    edited.metadata.labels.clone_from(&cluster.metadata.labels);
    let snapshot_before = (!skip_snapshot).then_some(SnapshotBefore { destination: folder });
    edited.spec.restore_in_place =
        Some(RestoreInPlace { cluster_id, source, snapshot_before, skip_snapshot, stop_first });
    let saved = match skip_snapshot {
        true => "The current data is NOT saved, and its volumes are deleted",
        false => "The current data is first saved as an EtcdSnapshot, in the same store",
    };
    let time = if stop_first { "until the restore ends" } else { "for half a minute or more" };
    let outage = format!("etcd is down {time}. The members and the cluster ID are new");
    Ok((edited, vec![("lost", format!("every write after that. {saved}")), ("outage", outage)]))
}

/// Sets `spec.restoreInPlace`, if the cluster is still as it was read.
async fn set(
    kubernetes: &Kubernetes,
    read: &EtcdCluster,
    to: Option<&RestoreInPlace>,
) -> Result<EtcdCluster, Failure> {
    let (api, name) = (kubernetes.api::<EtcdCluster>(&read.namespace().unwrap_or_default()), read.name_any());
    let patch =
        json!({"metadata": {"resourceVersion": read.resource_version()}, "spec": {"restoreInPlace": to}});
    connect::request(
        format!("editing EtcdCluster {name}"),
        api.patch(&name, &PatchParams::default(), &Patch::Merge(patch)),
    )
    .await
}

/// The command that removes the request.
pub(super) fn removal(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> String {
    suggest(kubernetes, "patch etcdcluster", cluster)
        + r#" --type=merge -p '{"spec":{"restoreInPlace":null}}'"#
}

pub(super) async fn run(
    kubernetes: &Kubernetes,
    shown: &EtcdCluster,
    wanted: &EtcdCluster,
    timeout: Duration,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let mut cluster = wait::current(kubernetes, shown).await?;
    if cluster.spec.restore_in_place != shown.spec.restore_in_place {
        return Err(Failure::refused("spec.restoreInPlace was edited meanwhile. Nothing was changed"));
    }
    // A merge would keep fields of a finished request.
    if cluster.spec.restore_in_place.is_some() {
        cluster = set(kubernetes, &cluster, None).await?;
    }
    let request =
        set(kubernetes, &cluster, wanted.spec.restore_in_place.as_ref()).await?.spec.restore_in_place;
    let cancel = removal(kubernetes, shown);
    screen.println(format!(
        "Requested. Ctrl-C does not stop it. Until the phase Growing, this does:\n  {cancel}"
    ))?;
    let step = async || Ok(step(&wait::current(kubernetes, shown).await?, request.as_ref()));
    let changes = vec![changes::<EtcdCluster>(
        kubernetes,
        &shown.namespace().unwrap_or_default(),
        named(&shown.name_any()),
    )];
    let (why, timed_out) = match follow(changes, timeout, screen, step).await? {
        End::Done => return Ok(()),
        End::TimedOut(why) => (why, true),
        End::Blocked(why) => (why, false),
    };
    // The last answer may be old, so a new read decides.
    let may_be_set = |failure: Failure| {
        Failure::refused(format!(
            "{why}. The request may STILL BE SET, and act later ({failure}). Run {cancel}"
        ))
    };
    let cluster = wait::current(kubernetes, shown).await.map_err(may_be_set)?;
    let text = match ending(&cluster, request.as_ref(), timeout) {
        Ending::Restored(text) => return screen.println(text),
        Ending::Leave(text) => text,
        Ending::Withdraw(text) => {
            set(kubernetes, &cluster, None).await.map_err(may_be_set)?;
            text + ". The request is withdrawn, and the cluster is unchanged"
        }
    };
    Err(Failure::Refused(if timed_out { format!("not finished within --timeout: {text}") } else { text }))
}

/// What becomes of the request when the command stops waiting, with the text for the user.
#[derive(Debug)]
enum Ending {
    Restored(String),
    Leave(String),
    Withdraw(String),
}

fn ending(cluster: &EtcdCluster, request: Option<&RestoreInPlace>, timeout: Duration) -> Ending {
    // With `--timeout 0` the user asks not to wait for the operator.
    let is_early =
        timeout.is_zero() && cluster.status_or_default().observed_generation != cluster.metadata.generation;
    let has_stopped = progress(cluster, request)
        .is_some_and(|it| !matches!(it.phase, Phase::Preparing | Phase::Saving | Phase::Cancelled));
    match step(cluster, request) {
        Step::Done(text) => Ending::Restored(text),
        Step::Blocked(text, _) if cluster.spec.restore_in_place.as_ref() != request => Ending::Leave(text),
        Step::Blocked(text, _) if has_stopped => {
            Ending::Leave(text + ". The restore continues when that is mended")
        }
        Step::Blocked(text, _) if !is_early => Ending::Withdraw(text),
        Step::Blocked(text, _) | Step::Waits(text) => Ending::Leave(text + ". The restore continues"),
    }
}

/// The status of this request.
fn progress<'a>(
    cluster: &'a EtcdCluster,
    request: Option<&RestoreInPlace>,
) -> Option<&'a RestoreInPlaceStatus> {
    cluster
        .status
        .as_ref()?
        .restore_in_place
        .as_ref()
        .filter(|it| Some(&it.cluster_id) == request.map(|it| &it.cluster_id))
}

fn step(cluster: &EtcdCluster, request: Option<&RestoreInPlace>) -> Step {
    let status = cluster.status_or_default();
    let message = |kind, reason: Option<Reason>| {
        let found = conditions::find(&status.conditions, kind)
            .filter(|c| c.observed_generation == cluster.metadata.generation);
        found.filter(|c| reason.is_none_or(|reason| c.reason == reason.as_str())).map(|c| c.message.clone())
    };
    let progress = progress(cluster, request);
    // A GitOps tool may remove the request when it is too late to cancel.
    let is_final = progress.is_some_and(|it| matches!(it.phase, Phase::Growing | Phase::Restored));
    if let Some(done) = progress.filter(|it| it.phase == Phase::Restored) {
        let saved =
            done.snapshot.as_ref().map(|name| format!("\nThe data from before is in EtcdSnapshot {name}"));
        let logins =
            if status.auth_enabled { "\nRestart the clients that log in with a password" } else { "" };
        let from = done.restored.as_deref().unwrap_or("the backup is restored");
        return Step::Done(format!(
            "{}: {from}{}{logins}",
            qualified_name(cluster),
            saved.unwrap_or_default()
        ));
    }
    if cluster.spec.restore_in_place.as_ref() != request && !is_final {
        let why = "something else has removed or changed spec.restoreInPlace. If a GitOps tool manages the cluster, suspend it, or commit the output of --dry-run";
        return Step::Blocked(why.to_owned(), Duration::from_secs(5));
    }
    if let Some(why) = message(conditions::SPEC_WARNINGS, Some(Reason::RestoreRefused)) {
        return Step::Blocked(why, Duration::ZERO);
    }
    let phase = progress.map_or("Requested".to_owned(), |it| format!("{:?}", it.phase));
    let doing = message(conditions::PROGRESSING, None).unwrap_or_default();
    let text = format!("{phase}: {doing}");
    match wait::blocked(cluster) {
        // These are the scheduler's words. A node or a volume can take minutes, and a withdrawal would delete the volume.
        Some(_) if doing.contains("nodes are available") => Step::Blocked(text, Duration::MAX),
        blocked => blocked.unwrap_or(Step::Waits(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_is_blocked_now_and_has_stopped_no_member_is_withdrawn() {
        let end = |observed: i64, phase: &str, progressing: &str, timeout| {
            let condition = json!({"type": "Progressing", "status": progressing, "reason": "RestoreHeldBack", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let cluster: EtcdCluster = serde_json::from_value(json!({"metadata": {"generation": 2},
                "spec": {"version": "3.6.16", "restoreInPlace": {"clusterID": "a", "source": {}}},
                "status": {"observedGeneration": observed, "conditions": [condition],
                    "restoreInPlace": {"clusterID": "a", "phase": phase, "sourceHash": "", "revision": 1, "member": "", "since": "2026-01-01T00:00:00Z"}}}))
            .unwrap();
            ending(&cluster, cluster.spec.restore_in_place.as_ref(), Duration::from_secs(timeout))
        };
        for timeout in [0, 1] {
            assert!(matches!(end(2, "Preparing", "False", timeout), Ending::Withdraw(_)));
            assert!(matches!(end(2, "Preparing", "True", timeout), Ending::Leave(_)));
            assert!(matches!(end(2, "Growing", "False", timeout), Ending::Leave(_)));
            assert!(matches!(end(2, "Restored", "False", timeout), Ending::Restored(_)));
        }
        assert!(matches!(end(1, "Preparing", "True", 0), Ending::Leave(_)), "--timeout 0");
        assert!(matches!(end(1, "Preparing", "True", 1), Ending::Withdraw(_)), "no operator");
    }

    #[test]
    fn a_restore_waits_for_a_node_but_not_for_a_missing_secret() {
        let held = |message: &str| {
            let condition = json!({"type": "Progressing", "status": "False", "reason": "RestoreHeldBack", "message": message,
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let cluster =
                json!({"metadata": {}, "spec": {"version": "3.6.16"}, "status": {"conditions": [condition]}});
            step(&serde_json::from_value(cluster).unwrap(), None)
        };
        assert!(matches!(
            held("Pod db-a: 0/3 nodes are available: 3 Insufficient cpu"),
            Step::Blocked(_, Duration::MAX)
        ));
        assert!(matches!(
            held("Pod db-a: secret age not found"),
            Step::Blocked(_, crate::commands::follow::PATIENCE)
        ));
    }
}
