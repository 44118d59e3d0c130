//! Requests a restore in place, and follows it. A request that fails is withdrawn at once, before the operator expires it.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use etcd_operator_api::{
    EtcdCluster, Reason, RestoreInPlace, RestoreInPlacePhase as Phase, RestoreInPlaceStatus, RestoreSource,
    SnapshotBefore, SnapshotLocation, conditions, labels,
};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Plan;
use crate::{
    args::restore::RestoreArgs,
    commands::{
        follow::{End, PATIENCE, Step, cluster_changes, current, follow},
        handover, wait,
    },
    connect::{self, Kubernetes, qualified_name},
    failure::Failure,
    output::Screen,
};

/// For the old members to serve again after a withdrawal. It takes under a minute, unless volumes have to be attached.
const RETURN: Duration = Duration::from_secs(300);

/// The cluster with the request, as a manifest. `discarded` is the number of later writes, if that is known.
pub(super) fn request(
    cluster: &EtcdCluster,
    source: RestoreSource,
    folder: SnapshotLocation,
    discarded: Option<u64>,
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
        Some(earlier) if earlier.cluster_id == cluster_id && !wait::has_expired(cluster) => {
            return refuse(&format!(
                "has a restore in place under way. Follow it with kubectl etcd wait {name}, or remove spec.restoreInPlace"
            ));
        }
        _ if !skip_snapshot && available.is_some_and(|c| lost.contains(&c.reason.as_str())) => {
            return refuse(&format!(
                "has no quorum, so its current data cannot be saved first. Add --skip-snapshot to discard that data. If a member still has it, kubectl etcd recover {name} loses less"
            ));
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
    let time = if stop_first { "until the restore ends" } else { "for some seconds" };
    let outage = format!("etcd is down {time}. The members and the cluster ID are new");
    let count = discarded.map(|count| format!(", {count} so far")).unwrap_or_default();
    let instead = "to restore only some keys and keep all other writes, use --prefix instead of --in-place";
    let lost = format!("every write after that{count}. {saved}");
    Ok((edited, vec![("lost", lost), ("outage", outage), ("or", instead.to_owned())]))
}

/// Changes `spec.restoreInPlace`, if it is still `from`.
async fn replace(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    from: Option<&RestoreInPlace>,
    to: Option<&RestoreInPlace>,
) -> Result<EtcdCluster, Failure> {
    let (api, name) =
        (kubernetes.api::<EtcdCluster>(&cluster.namespace().unwrap_or_default()), cluster.name_any());
    loop {
        let read = current(kubernetes, cluster).await?;
        // An earlier attempt may have been applied.
        if to.is_none() && read.spec.restore_in_place.is_none() {
            return Ok(read);
        }
        if read.spec.restore_in_place.as_ref() != from {
            return Err(Failure::refused("spec.restoreInPlace was edited meanwhile, and is left as it is"));
        }
        let patch =
            json!({"metadata": {"resourceVersion": read.resource_version()}, "spec": {"restoreInPlace": to}});
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        match connect::request(format!("editing EtcdCluster {name}"), api.patch(&name, &params, &patch)).await
        {
            // A write of the status came between.
            Err(Failure::Api { status: Some(status), .. }) if status.is_conflict() => {}
            edited => return edited,
        }
    }
}

/// The command that removes the request.
pub(super) fn removal(cluster: &EtcdCluster) -> String {
    let patch = r#"'{"spec":{"restoreInPlace":null}}'"#;
    format!("kubectl patch etcdcluster {} --type=merge -p {patch}", cluster.name_any())
}

/// Follows the cluster until `step` ends.
async fn watch(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    timeout: Duration,
    screen: &mut Screen<'_>,
    step: impl AsyncFn(&EtcdCluster) -> Step,
) -> Result<End, Failure> {
    let step = async || Ok(step(&current(kubernetes, cluster).await?).await);
    follow(kubernetes, cluster_changes(kubernetes, cluster), timeout, screen, step).await
}

/// Removes the previous request, and waits until the operator has seen that. A merge would keep its fields, and the operator
/// would take an equal request for the one that has expired.
async fn clear(kubernetes: &Kubernetes, shown: &EtcdCluster, screen: &mut Screen<'_>) -> Result<(), Failure> {
    if let Some(previous) = &shown.spec.restore_in_place {
        replace(kubernetes, shown, Some(previous), None).await?;
    }
    let step = async |cluster: &EtcdCluster| match cluster.status_or_default().restore_request {
        Some(_) => {
            Step::Waits("the operator has not seen yet that the previous request is removed".to_owned())
        }
        None => Step::Done(String::new()),
    };
    match watch(kubernetes, shown, PATIENCE * 2, screen, step).await? {
        End::Done => Ok(()),
        End::Blocked(_) | End::TimedOut(_) => Err(Failure::refused(format!(
            "the operator has not seen that the previous request is removed, so nothing is requested. Run kubectl etcd doctor {}",
            shown.name_any()
        ))),
    }
}

pub(super) async fn run(
    kubernetes: &Kubernetes,
    shown: &EtcdCluster,
    wanted: &EtcdCluster,
    timeout: Duration,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    screen.outlive_reader();
    outcome["ready"] = json!(false);
    clear(kubernetes, shown, screen).await?;
    let requested = replace(kubernetes, shown, None, wanted.spec.restore_in_place.as_ref()).await?;
    let (request, cancel) = (requested.spec.restore_in_place.as_ref(), removal(shown));
    screen.println(kubernetes.qualify(&format!(
        "Requested. Ctrl-C does not stop it. Until the phase Growing, this cancels it:\n  {cancel}"
    )))?;
    if timeout.is_zero() {
        return handover::say_not_awaited(screen);
    }
    let was_blocked = AtomicBool::new(false);
    let patient = async |cluster: &EtcdCluster| {
        let step = step(cluster, request);
        was_blocked.store(matches!(step, Step::Blocked(..) | Step::Unread(_)), Ordering::Relaxed);
        match step {
            Step::Blocked(text, PATIENCE) if waits_for_a_node(kubernetes, cluster).await => {
                Step::Blocked(text, Duration::MAX)
            }
            step => step,
        }
    };
    let (why, timed_out) = match watch(kubernetes, shown, timeout, screen, patient).await? {
        End::Done => (None, false),
        End::TimedOut(why) => (Some(why), true),
        End::Blocked(why) => (Some(why), false),
    };
    // A blocked request acts once its cause is gone, so its withdrawal waits for an API server that does not answer.
    let patience = if was_blocked.load(Ordering::Relaxed) { PATIENCE } else { Duration::ZERO };
    let read = retried(patience, async || current(kubernetes, shown).await).await;
    let restored = read.as_ref().ok().and_then(|cluster| progress(cluster, request));
    outcome["restoreInPlace"] = json!(restored);
    outcome["ready"] = json!(why.is_none() || restored.is_some_and(|it| it.phase == Phase::Restored));
    let Some(why) = why else { return Ok(()) };
    let may_be_set = |failure: Failure| {
        Failure::refused(format!(
            "{why}. The request may STILL BE SET, and act until it expires ({failure}). Run {cancel}"
        ))
    };
    let cluster = read.map_err(may_be_set)?;
    if let Step::Done(text) = step(&cluster, request) {
        return screen.say(kubernetes.qualify(&text));
    }
    let fate = if is_to_be_withdrawn(&cluster, request, timed_out) {
        retried(patience, async || replace(kubernetes, shown, request, None).await)
            .await
            .map_err(may_be_set)?;
        let served = is_available(&requested);
        let step = async |cluster: &EtcdCluster| returning(cluster, request, served);
        match watch(kubernetes, shown, RETURN, screen, step).await? {
            End::Done => ". The request is withdrawn, and the data is unchanged".to_owned(),
            End::Blocked(why) | End::TimedOut(why) => {
                format!(". The request is withdrawn. After that: {why}")
            }
        }
    } else if cluster.spec.restore_in_place.as_ref() == request || is_final(&cluster, request) {
        ". The restore continues".to_owned()
    } else {
        String::new()
    };
    Err(Failure::Refused(why + &fate))
}

/// Repeats a request each second for this long while the API server fails.
async fn retried<T>(patience: Duration, request: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + patience;
    loop {
        match request().await {
            Err(Failure::Api { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_secs(1)).await
            }
            answer => return answer,
        }
    }
}

/// Whether a Pod of the restore is not scheduled. A node or a volume can take minutes, and a withdrawal would delete the volume.
async fn waits_for_a_node(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> bool {
    let Some(restore) = cluster.status_or_default().restore_in_place else { return false };
    let pods = match restore.phase {
        Phase::Saving => {
            ListParams::default().labels(&format!("{}={}", labels::HELPER_OF, cluster.name_any()))
        }
        _ => ListParams::default().fields(&format!("metadata.name={}", restore.member)),
    };
    let pods = connect::list::<Pod>(&kubernetes.api(&cluster.namespace().unwrap_or_default()), &pods).await;
    // If that is not known, the operator's deadline still ends the wait.
    pods.map_or(true, |pods| {
        pods.iter().filter_map(|pod| pod.spec.as_ref()).any(|spec| spec.node_name.is_none())
    })
}

/// Whether the command takes its request back when it stops waiting, at the timeout or because of a lasting cause.
fn is_to_be_withdrawn(cluster: &EtcdCluster, request: Option<&RestoreInPlace>, timed_out: bool) -> bool {
    let has_failed = !timed_out || matches!(step(cluster, request), Step::Blocked(..) | Step::Unread(_));
    has_failed && cluster.spec.restore_in_place.as_ref() == request && !is_final(cluster, request)
}

/// The way back to the old members. `served` is whether they had a quorum before the request.
fn returning(cluster: &EtcdCluster, request: Option<&RestoreInPlace>, served: bool) -> Step {
    if is_final(cluster, request) {
        let name = cluster.name_any();
        let why = format!(
            "the new member had started, so the data is replaced all the same. Follow with kubectl etcd wait {name}"
        );
        return Step::Blocked(why, Duration::ZERO);
    }
    let is_stopped = progress(cluster, request)
        .is_some_and(|it| matches!(it.phase, Phase::Fencing | Phase::Starting | Phase::Withdrawing));
    if is_stopped || (served && !is_available(cluster)) {
        return Step::Waits("the old members do not serve again yet".to_owned());
    }
    Step::Done(String::new())
}

fn is_available(cluster: &EtcdCluster) -> bool {
    conditions::is_true(&cluster.status_or_default().conditions, conditions::AVAILABLE)
}

/// Whether it is too late to cancel.
fn is_final(cluster: &EtcdCluster, request: Option<&RestoreInPlace>) -> bool {
    progress(cluster, request).is_some_and(|it| matches!(it.phase, Phase::Growing | Phase::Restored))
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
    // A GitOps tool may remove the request when it is too late to cancel.
    if cluster.spec.restore_in_place.as_ref() != request && !is_final(cluster, request) {
        let why = "something else has removed or changed spec.restoreInPlace. If a GitOps tool manages the cluster, suspend it, or commit the output of --dry-run";
        return Step::Blocked(why.to_owned(), Duration::from_secs(5));
    }
    if let Some(why) = message(conditions::SPEC_WARNINGS, Some(Reason::RestoreRefused)) {
        return Step::Blocked(why, Duration::ZERO);
    }
    let phase = progress.map_or("Requested".to_owned(), |it| format!("{:?}", it.phase));
    let doing = message(conditions::PROGRESSING, None).unwrap_or_default();
    wait::blocked(cluster).unwrap_or_else(|| Step::Waits(format!("{phase}: {doing}")))
}

#[cfg(test)]
mod tests {
    use std::{
        ops::Range,
        sync::{Arc, Mutex},
    };

    use clap::Parser as _;
    use kube::client::Body;

    use super::*;
    use crate::args::{Arguments, Command};

    /// Its spec has generation 2. `holds` is the status of both Progressing and Available.
    fn cluster(observed: i64, phase: &str, holds: &str) -> EtcdCluster {
        let condition = |kind| json!({"type": kind, "status": holds, "reason": "RestoreHeldBack", "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        serde_json::from_value(json!({"metadata": {"generation": 2},
            "spec": {"version": "3.6.16", "restoreInPlace": {"clusterID": "a", "source": {}}},
            "status": {"observedGeneration": observed, "clusterID": "a", "conditions": [condition("Progressing"), condition("Available")],
                "restoreInPlace": {"clusterID": "a", "phase": phase, "sourceHash": "", "revision": 1, "member": "", "since": "2026-01-01T00:00:00Z"}}}))
        .unwrap()
    }

    #[test]
    fn a_request_that_is_blocked_before_growing_is_withdrawn_even_if_the_members_are_stopped() {
        let withdraws = |observed, phase, progressing, timed_out| {
            let cluster = cluster(observed, phase, progressing);
            is_to_be_withdrawn(&cluster, cluster.spec.restore_in_place.as_ref(), timed_out)
        };
        for timed_out in [false, true] {
            for phase in ["Preparing", "Saving", "Fencing", "Starting"] {
                assert!(withdraws(2, phase, "False", timed_out), "{phase}");
                assert_eq!(withdraws(2, phase, "True", timed_out), !timed_out, "{phase}");
            }
            assert!(!withdraws(2, "Growing", "False", timed_out));
        }
        assert!(withdraws(1, "Preparing", "True", true), "no operator");
    }

    /// Requests a restore whose Pod gets no node, with `--timeout 100s`. The API server fails in these seconds.
    /// Returns the command's error, and whether the request is still set.
    async fn without_a_node(outage: Range<u64>) -> (String, bool) {
        let mut wanted = cluster(2, "Preparing", "False");
        (wanted.metadata.name, wanted.metadata.namespace) = (Some("db".into()), Some("ns".into()));
        let mut shown = wanted.clone();
        shown.spec.restore_in_place = None;
        let (stored, start) = (Arc::new(Mutex::new(json!(shown))), Instant::now());
        let cluster = stored.clone();
        let server = tower::service_fn(move |request: http::Request<Body>| {
            let (cluster, is_down) = (cluster.clone(), outage.contains(&start.elapsed().as_secs()));
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await.unwrap();
                let mut cluster = cluster.lock().unwrap();
                let (code, answer) = match head.uri.path().rsplit('/').next() {
                    Some("pods") if !is_down => {
                        (200, json!({"metadata": {}, "items": [{"spec": {"containers": []}}]}))
                    }
                    Some("db") if !is_down => {
                        if let Ok(patch) = serde_json::from_slice::<Value>(&body) {
                            cluster["spec"]["restoreInPlace"] = patch["spec"]["restoreInPlace"].clone();
                        }
                        (200, cluster.clone())
                    }
                    _ => (500, json!({"status": "Failure", "message": "down", "code": 500})),
                };
                http::Response::builder().status(code).body(Body::from(answer.to_string().into_bytes()))
            }
        });
        let kubernetes = Kubernetes::with_client(kube::Client::new(server, "ns"));
        let (timeout, mut outcome, mut out) = (Duration::from_secs(100), json!({}), Vec::new());
        let ended =
            run(&kubernetes, &shown, &wanted, timeout, &mut outcome, &mut Screen::plain(&mut out)).await;
        let is_set = !stored.lock().unwrap()["spec"]["restoreInPlace"].is_null();
        (ended.unwrap_err().to_string(), is_set)
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_node_is_withdrawn_even_if_the_api_server_is_down_at_the_timeout() {
        for outage in [0..0, 90..120] {
            let (error, is_set) = without_a_node(outage).await;
            assert!(error.starts_with("not finished within --timeout"), "{error}");
            assert!(!is_set && error.contains("The request is withdrawn"), "{error}");
        }
        let (error, is_set) = without_a_node(90..1_000).await;
        assert!(is_set && error.contains("may STILL BE SET"), "{error}");
    }

    #[test]
    fn a_withdrawal_ends_when_the_old_members_serve_as_before() {
        let step = |phase, available, served| {
            let cluster = cluster(2, phase, available);
            returning(&cluster, cluster.spec.restore_in_place.as_ref(), served)
        };
        assert!(matches!(step("Withdrawing", "False", false), Step::Waits(_)));
        assert!(matches!(step("Cancelled", "False", true), Step::Waits(_)));
        assert!(matches!(step("Cancelled", "False", false), Step::Done(_)));
        assert!(matches!(step("Cancelled", "True", true), Step::Done(_)));
        assert!(matches!(step("Growing", "True", true), Step::Blocked(_, Duration::ZERO)));
    }

    #[test]
    fn only_an_expired_request_can_be_replaced() {
        let Command::Restore(args) = Arguments::parse_from(["etcd", "restore", "--in-place"]).command else {
            unreachable!()
        };
        for expired in [None, Some("blocked")] {
            let mut cluster = cluster(2, "Cancelled", "True");
            let recorded = json!({"id": "a", "seenAt": "2026-01-01T00:00:00Z", "expired": expired});
            cluster.status.as_mut().unwrap().restore_request = serde_json::from_value(recorded).unwrap();
            let source = cluster.spec.restore_in_place.clone().unwrap().source;
            assert_eq!(
                request(&cluster, source, SnapshotLocation::default(), None, &args).is_ok(),
                expired.is_some()
            );
        }
    }
}
