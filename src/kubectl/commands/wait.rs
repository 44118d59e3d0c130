//! `kubectl etcd wait`: follows a rollout, and fails with the cause if the spec does not reach the members.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, EtcdMember, Reason, RestoreInPlacePhase, conditions, labels};
use etcd_operator_core::{memory::observe_once, reason::Class, status::updated_members};
use etcd_operator_kubernetes::convert::{diagnosis::observed_cluster, time::from_timestamp};
use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{ResourceExt as _, runtime::watcher};

use super::follow::{Changes, End, PATIENCE, Step, changes, cluster_changes, current, follow};
use super::{Failure, Kubernetes, Screen, Text, Value, handover, json, progress, qualified_name};
use crate::{
    connect::objects,
    doctor::{self, Severity},
};

/// A requested restart ends a rollback without a new generation, so the status may lag for a moment.
const STALLED: Duration = Duration::from_secs(3);

pub(super) async fn run(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    timeout: Duration,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    outcome["cluster"] = json!(qualified_name(cluster));
    outcome["ready"] = json!(false);
    let step = async || read_step(kubernetes, &current(kubernetes, cluster).await?).await;
    // A cluster that has its spec needs no operator.
    if !matches!(step().await, Ok(Step::Done(_))) {
        handover::check_operator(kubernetes).await?;
    }
    match follow(kubernetes, member_changes(kubernetes, cluster), timeout, screen, step).await? {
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

/// Yields when the cluster, one of its EtcdMembers or one of its Pods changes.
pub(super) fn member_changes(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Vec<Changes> {
    let (namespace, selector) =
        (cluster.namespace().unwrap_or_default(), labels::cluster_selector(&cluster.name_any()));
    let labelled = || watcher::Config::default().labels(&labels::as_text(&selector));
    let mut all = cluster_changes(kubernetes, cluster);
    all.push(changes::<EtcdMember>(kubernetes, &namespace, labelled()));
    all.push(changes::<Pod>(kubernetes, &namespace, labelled()));
    all
}

/// How far the members are with the spec.
pub(super) async fn read_step(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Result<Step, Failure> {
    let (members, pods) = objects(kubernetes, cluster).await?;
    // The status does not change until the operator has seen the deletion of an EtcdMember.
    let runs = |name: &String| {
        pods.iter().any(|pod| pod.name_any() == *name && pod.metadata.deletion_timestamp.is_none())
    };
    let deleted = members.iter().filter(|m| m.metadata.deletion_timestamp.is_some()).map(|m| m.name_any());
    if let Some(name) = deleted.into_iter().find(runs) {
        return Ok(blocked(cluster).unwrap_or_else(|| doing(cluster, format!("replacing {name}"))));
    }
    let s = observe_once(
        observed_cluster(cluster, &members, &pods, None, None),
        None,
        |_| None,
        from_timestamp(Timestamp::now()),
    );
    Ok(step(cluster, s.as_deref().map_or(0, updated_members)))
}

/// This step, with what the operator says that it does.
pub(super) fn doing(cluster: &EtcdCluster, step: String) -> Step {
    let status = cluster.status_or_default();
    let find = |kind, holds: &str| conditions::find(&status.conditions, kind).filter(|c| c.status == holds);
    match find(conditions::PROGRESSING, "True").or(find(conditions::READY, "False")) {
        Some(condition) => Step::Waits(format!("{step}: {}", condition.message)),
        None => Step::Waits(step),
    }
}

/// Prints the doctor's first finding, if that can be had.
async fn show_cause(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    progress::show("looking for the cause");
    let gathered = async { doctor::gather(kubernetes, current(kubernetes, cluster).await?).await };
    let Ok((observed, environment)) = gathered.await else { return Ok(()) };
    let findings = doctor::findings_for(&kubernetes.flags, &observed, &environment);
    let Some(first) = findings.first().filter(|first| first.severity > Severity::Hint) else { return Ok(()) };
    outcome["finding"] = json!(first);
    screen.write(Text::from("\n") + first.text(screen.style(false)) + "\n")
}

/// Why the operator does not work on the cluster's current spec. None if it does, or has finished.
pub(super) fn blocked(cluster: &EtcdCluster) -> Option<Step> {
    let status = cluster.status_or_default();
    if status.observed_generation != cluster.metadata.generation {
        return Some(Step::Unread("this spec".to_owned()));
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
    // These reasons are Stalled only if no further attempt can restore the backup.
    let own = if gives_up { Reason::RestoreHeldBack } else { Reason::RestoreFailed };
    if let Some(failed) = find(conditions::STALLED, "True").filter(|c| c.reason == own.as_str()) {
        return Some(Step::Blocked(format!("{}: {}", failed.reason, failed.message), Duration::ZERO));
    }
    let may_be_cured =
        |reason: &str| reason.parse().is_ok_and(|reason: Reason| reason.is(Class::CuredInEtcd));
    let stalled =
        problem(conditions::STALLED).map(|c| (c, if may_be_cured(&c.reason) { PATIENCE } else { STALLED }));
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
    let is_upgrade = status.running_version.as_ref().is_some_and(|running| *running != cluster.spec.version);
    let version = if is_upgrade { format!(" to {}", cluster.spec.version) } else { String::new() };
    let count = format!("{updated} of {} updated{version}", cluster.spec.replicas);
    let is_ready = status.observed_generation == cluster.metadata.generation
        && !has_expired(cluster)
        && conditions::is_true(&status.conditions, conditions::READY);
    let find = |kind| conditions::find(&status.conditions, kind);
    if is_ready && i32::try_from(updated) == Ok(cluster.spec.replicas) {
        let next = find(conditions::PROGRESSING).filter(|c| c.reason == Reason::AwaitingClients.as_str());
        let next = next.map(|c| format!(", and {}", c.message)).unwrap_or_default();
        return Step::Done(format!("{} is ready: {count}{next}", qualified_name(cluster)));
    }
    blocked(cluster).unwrap_or_else(|| doing(cluster, count))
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
        assert!(matches!(step(&cluster(3, &ready("Reconciled")), 3), Step::Unread(_)));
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
    fn a_remedy_in_etcd_has_time_to_reach_the_status() {
        let locked_out = [("Stalled", "True", "AuthRequiredNotConfigured")];
        assert!(matches!(step(&cluster(2, &locked_out), 3), Step::Blocked(_, PATIENCE)));
    }

    #[test]
    fn an_expired_request_ends_the_wait_at_once() {
        let expired = [("Progressing", "False", "RequestExpired"), ("Stalled", "True", "RequestExpired")];
        assert_eq!(step(&cluster(2, &expired), 3), Step::Blocked("RequestExpired: m".into(), Duration::ZERO));
    }

    #[test]
    fn a_restore_that_has_failed_for_good_ends_the_wait_at_once() {
        for (kind, status, reason) in
            [("Degraded", "True", "RestoreFailed"), ("Progressing", "False", "RestoreHeldBack")]
        {
            let with =
                |stalled| blocked(&cluster(2, &[(kind, status, reason), ("Stalled", stalled, reason)]));
            assert_eq!(with("False"), Some(Step::Blocked(format!("{reason}: m"), PATIENCE)));
            assert_eq!(with("True"), Some(Step::Blocked(format!("{reason}: m"), Duration::ZERO)));
        }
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
