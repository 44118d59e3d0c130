//! `kubectl etcd wait`: follows a rollout, and fails with the cause if the spec does not reach the members.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, Reason, RestoreInPlacePhase, conditions, labels};
use etcd_operator_core::{memory::observe_once, status::updated_members};
use etcd_operator_kubernetes::convert::{diagnosis::observed_cluster, time::from_timestamp};
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{ResourceExt as _, runtime::watcher};

use super::follow::{End, PATIENCE, Step, changes, follow, named};
use super::{Failure, Kubernetes, Screen, Value, json, qualified_name, warn_if_no_operator};
use crate::doctor::{self, Severity};

/// A requested restart ends a rollback without a new generation, so the status may lag for a moment.
const STALLED: Duration = Duration::from_secs(5);

pub(super) async fn run(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    timeout: Duration,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    outcome["cluster"] = json!(qualified_name(cluster));
    outcome["ready"] = json!(false);
    let step = async || {
        let cluster = current(kubernetes, cluster).await?;
        let members = kubernetes.members(&cluster).await?;
        let pods = kubernetes
            .named::<Pod>(&namespace, &name, members.iter().map(|m| m.name_any()).collect())
            .await?;
        let objects = observed_cluster(&cluster, &members, &pods, None, None);
        let s = observe_once(objects, None, |_| None, from_timestamp(Timestamp::now()));
        Ok(step(&cluster, s.as_deref().map_or(0, updated_members)))
    };
    let labelled = || watcher::Config::default().labels(&labels::as_text(&labels::cluster_selector(&name)));
    let changes = vec![
        changes::<EtcdCluster>(kubernetes, &namespace, named(&name)),
        changes::<EtcdMember>(kubernetes, &namespace, labelled()),
        changes::<Pod>(kubernetes, &namespace, labelled()),
    ];
    warn_if_no_operator(kubernetes, screen).await?;
    match follow(changes, timeout, screen, |text| kubernetes.qualify(text), step).await? {
        End::Done => {
            outcome["ready"] = json!(true);
            Ok(())
        }
        End::Blocked(why) | End::TimedOut(why) => {
            show_cause(kubernetes, cluster, outcome, screen).await?;
            Err(Failure::refused(format!("{} has not reached its spec: {why}", qualified_name(cluster))))
        }
    }
}

/// The same cluster, read again.
pub(super) async fn current(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Result<EtcdCluster, Failure> {
    let name = qualified_name(cluster);
    let found = Some(kubernetes.cluster(Some(&name)).await?).filter(|found| found.uid() == cluster.uid());
    found.ok_or_else(|| Failure::refused(format!("{name} was deleted and created again")))
}

/// Prints the doctor's first finding, if that can be had.
async fn show_cause(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let gathered = async { doctor::gather(kubernetes, current(kubernetes, cluster).await?).await };
    let Ok((observed, environment)) = gathered.await else { return Ok(()) };
    let findings = doctor::findings_for(&kubernetes.flags, &observed, &environment);
    let Some(first) = findings.first().filter(|first| first.severity > Severity::Hint) else { return Ok(()) };
    outcome["finding"] = json!(first);
    screen.write(&format!("\n{}\n", first.text(screen.style(false))))
}

/// Why the operator does not work on the cluster's current spec. None if it does, or has finished.
pub(super) fn blocked(cluster: &EtcdCluster) -> Option<Step> {
    let status = cluster.status_or_default();
    if status.observed_generation != cluster.metadata.generation {
        return Some(Step::Blocked("the operator has not read this spec yet".to_owned(), PATIENCE * 2));
    }
    let find = |kind, holds: &str| conditions::find(&status.conditions, kind).filter(|c| c.status == holds);
    let expired =
        find(conditions::PROGRESSING, "False").filter(|c| c.reason == Reason::RequestExpired.as_str());
    if let Some(expired) = expired {
        return Some(Step::Blocked(format!("{}: {}", expired.reason, expired.message), Duration::ZERO));
    }
    // A restore in place gives up the old members, so their problems do not block it. Once it grows, all members are new.
    let grows = status.restore_in_place.as_ref().is_some_and(|it| it.phase == RestoreInPlacePhase::Growing);
    let restores =
        [Reason::RestoringInPlace, Reason::RestoreHeldBack, Reason::RestoreCancelled].map(Reason::as_str);
    let progressing = conditions::find(&status.conditions, conditions::PROGRESSING);
    let gives_up = !grows && progressing.is_some_and(|c| restores.contains(&c.reason.as_str()));
    let problem = |kind| find(kind, "True").filter(|_| !gives_up);
    let stalled = problem(conditions::STALLED).map(|c| (c, STALLED));
    let held = find(conditions::PROGRESSING, "False").filter(|c| c.reason != Reason::Reconciled.as_str());
    let refusals = [Reason::RestoreFailed, Reason::VolumeCannotGrow].map(Reason::as_str);
    let refused = problem(conditions::DEGRADED).filter(|c| refusals.contains(&c.reason.as_str()));
    let (cause, patience) = stalled.or(held.or(refused).map(|c| (c, PATIENCE)))?;
    Some(Step::Blocked(format!("{}: {}", cause.reason, cause.message), patience))
}

/// Whether `spec.restoreInPlace` has expired, so that it never acts.
pub(super) fn has_expired(cluster: &EtcdCluster) -> bool {
    let request = cluster.status.as_ref().and_then(|status| status.restore_request.as_ref());
    request.is_some_and(|request| request.expired.is_some())
}

fn step(cluster: &EtcdCluster, updated: usize) -> Step {
    let status = cluster.status_or_default();
    let count = format!("{updated} of {} updated", cluster.spec.replicas);
    let is_ready = status.observed_generation == cluster.metadata.generation
        && !has_expired(cluster)
        && conditions::is_true(&status.conditions, conditions::READY);
    let find = |kind| conditions::find(&status.conditions, kind);
    if is_ready && i32::try_from(updated) == Ok(cluster.spec.replicas) {
        let next = find(conditions::PROGRESSING).filter(|c| c.reason == Reason::AwaitingClients.as_str());
        let next = next.map(|c| format!(", and {}", c.message)).unwrap_or_default();
        return Step::Done(format!("{} is ready: {count}{next}", qualified_name(cluster)));
    }
    let doing = find(conditions::PROGRESSING).filter(|c| c.status == "True");
    let doing = doing.or(find(conditions::READY).filter(|_| !is_ready)).map(|c| format!(": {}", c.message));
    blocked(cluster).unwrap_or_else(|| Step::Waits(count + &doing.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(generation: i64, conditions: &[(&str, &str, &str)]) -> EtcdCluster {
        let condition = |(kind, status, reason): &(&str, &str, &str)| json!({"type": kind, "status": status, "reason": reason, "message": "m", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let status =
            json!({"observedGeneration": 2, "conditions": Vec::from_iter(conditions.iter().map(condition))});
        let metadata = json!({"name": "db", "namespace": "a", "generation": generation});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"version": "3.6.16"}, "status": status}))
            .unwrap()
    }

    #[test]
    fn a_ready_cluster_is_done_only_with_the_current_spec_on_every_member() {
        let ready = |reason| [("Ready", "True", "QuorumHealthy"), ("Progressing", "False", reason)];
        assert_eq!(
            step(&cluster(2, &ready("Reconciled")), 3),
            Step::Done("a/db is ready: 3 of 3 updated".into())
        );
        assert_eq!(step(&cluster(2, &ready("Reconciled")), 0), Step::Waits("0 of 3 updated".into()));
        assert!(matches!(step(&cluster(3, &ready("Reconciled")), 3), Step::Blocked(..)));
        let waiting = Step::Blocked("OutsideMaintenanceWindow: m".into(), PATIENCE);
        assert_eq!(step(&cluster(2, &ready("OutsideMaintenanceWindow")), 0), waiting);
    }

    #[test]
    fn a_slow_rollout_is_waited_for_and_a_rollback_is_not() {
        let slow = [("Progressing", "True", "RollingUpdate"), ("Degraded", "True", "PodUnschedulable")];
        assert_eq!(step(&cluster(2, &slow), 2), Step::Waits("2 of 3 updated: m".into()));
        let back = [("Progressing", "False", "RolledBack"), ("Stalled", "True", "RolledBack")];
        assert_eq!(step(&cluster(2, &back), 0), Step::Blocked("RolledBack: m".into(), STALLED));
    }

    #[test]
    fn an_expired_request_ends_the_wait_at_once() {
        let expired = [("Progressing", "False", "RequestExpired"), ("Stalled", "True", "RequestExpired")];
        assert_eq!(step(&cluster(2, &expired), 3), Step::Blocked("RequestExpired: m".into(), Duration::ZERO));
    }

    #[test]
    fn only_its_own_problems_block_a_restore_in_place() {
        for old in [("Stalled", "True", "AllMembersLost"), ("Degraded", "True", "VolumeCannotGrow")] {
            let with = |status, reason| blocked(&cluster(2, &[old, ("Progressing", status, reason)]));
            assert!(with("True", "SpecChanged").is_some());
            assert_eq!(with("True", "RestoringInPlace"), None);
            assert_eq!(
                with("False", "RestoreHeldBack"),
                Some(Step::Blocked("RestoreHeldBack: m".into(), PATIENCE))
            );
            let mut growing = cluster(2, &[old, ("Progressing", "True", "RestoringInPlace")]);
            let restore = json!({"clusterID": "a", "phase": "Growing", "sourceHash": "", "revision": 1, "member": "", "since": "2026-01-01T00:00:00Z"});
            growing.status.as_mut().unwrap().restore_in_place = serde_json::from_value(restore).unwrap();
            assert_eq!(blocked(&growing), with("True", "SpecChanged"));
        }
    }
}
