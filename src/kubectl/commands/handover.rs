//! The one path by which a command hands work to the operator: [`check`] before the request, and [`await_done`] after it.

use std::time::Duration;

use etcd_operator_api::{EtcdCluster, Reason, conditions};
use etcd_operator_core::reason::Class;
use kube::ResourceExt as _;

use super::{
    Failure, Kubernetes, OperatorState, Screen,
    follow::{Changes, End, Step, UNREAD, cluster_changes, current, follow},
};
use crate::output::units::age;

/// What the operator is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    /// A change of the running members.
    Members,
    /// A recovery or a restore in place, which may be the cure for a lost password.
    Data,
}

/// Refuses if the operator's Lease has run out. Without any Lease the operator may run with `--leader-elect=false`, and a user
/// may lack the permission to list Leases. The work then fails when nothing reads it.
pub(super) async fn check_operator(kubernetes: &Kubernetes) -> Result<(), Failure> {
    match OperatorState::read(kubernetes).await {
        Ok(OperatorState::Down(Some(seconds))) => Err(Failure::refused(format!(
            "no operator is running: its Lease was last renewed {} ago. Start the operator, then try again",
            age(seconds)
        ))),
        _ => Ok(()),
    }
}

/// Refuses work that the operator would not begin. A request would stay, and act whenever the cause ends.
pub(super) async fn check(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    work: Work,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    check_operator(kubernetes).await?;
    let step = async || Ok(readiness(&current(kubernetes, cluster).await?, work));
    match follow(kubernetes, cluster_changes(kubernetes, cluster), UNREAD * 2, screen, step).await? {
        End::Done => Ok(()),
        End::Blocked(why) | End::TimedOut(why) => {
            Err(Failure::refused(format!("{why}\nNothing was changed")))
        }
    }
}

fn readiness(cluster: &EtcdCluster, work: Work) -> Step {
    let (name, status) = (cluster.name_any(), cluster.status_or_default());
    let refuse = |why: String| Step::Blocked(why, Duration::ZERO);
    if cluster.metadata.deletion_timestamp.is_some() {
        return refuse(format!("{name} is being deleted"));
    }
    if cluster.is_reconcile_paused() {
        return refuse(format!("reconciliation of {name} is paused. First run kubectl etcd resume {name}"));
    }
    if cluster.spec.replicas == 0 {
        return refuse(format!("{name} is scaled to zero. First raise its replicas"));
    }
    let find = |kind, holds: fn(Reason) -> bool| {
        conditions::find(&status.conditions, kind).filter(|found| found.reason.parse().is_ok_and(holds))
    };
    // The Go operator does not set observedGeneration.
    let is_behind = status.observed_generation.is_some_and(|seen| Some(seen) != cluster.metadata.generation);
    if is_behind || find(conditions::PROGRESSING, |it| it == Reason::ReconcilePaused).is_some() {
        return Step::Unread(format!("the last edit of {name}"));
    }
    let locked_out = [conditions::STALLED, conditions::DEGRADED]
        .into_iter()
        .find_map(|kind| find(kind, |it| it.is(Class::LockedOut)));
    match find(conditions::PROGRESSING, |it| it.is(Class::Halt))
        .or(locked_out.filter(|_| work == Work::Members))
    {
        Some(stop) => {
            refuse(format!("the operator has stopped changing {name}. {}: {}", stop.reason, stop.message))
        }
        None => Step::Done(String::new()),
    }
}

pub(super) fn say_not_awaited(screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.println("The work is not done yet: --timeout 0 does not wait")
}

/// Follows requested work. None if the user does not want to wait.
pub(super) async fn await_end(
    kubernetes: &Kubernetes,
    changes: Vec<Changes>,
    timeout: Duration,
    screen: &mut Screen<'_>,
    step: impl AsyncFn() -> Result<Step, Failure>,
) -> Result<Option<End>, Failure> {
    if timeout.is_zero() {
        return say_not_awaited(screen).map(|()| None);
    }
    follow(kubernetes, changes, timeout, screen, step).await.map(Some)
}

/// The same, and fails unless the work is done. `fate` says what becomes of the request then.
pub(super) async fn await_done(
    kubernetes: &Kubernetes,
    changes: Vec<Changes>,
    timeout: Duration,
    screen: &mut Screen<'_>,
    fate: &str,
    step: impl AsyncFn() -> Result<Step, Failure>,
) -> Result<(), Failure> {
    match await_end(kubernetes, changes, timeout, screen, step).await? {
        None | Some(End::Done) => Ok(()),
        Some(End::Blocked(why) | End::TimedOut(why)) => Err(Failure::refused(format!("{why}\n{fate}"))),
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::labels;

    use super::*;
    use crate::fixtures::healthy;

    fn refusal(cluster: &EtcdCluster, work: Work) -> String {
        match readiness(cluster, work) {
            Step::Blocked(why, Duration::ZERO) => why,
            other => format!("{other:?}"),
        }
    }

    fn with_progressing(reason: Reason) -> EtcdCluster {
        let mut cluster = healthy().cluster;
        let progressing = &mut cluster.status.as_mut().unwrap().conditions[1];
        (progressing.reason, progressing.message) = (reason.to_string(), "the cause".to_owned());
        cluster
    }

    #[test]
    fn work_that_the_operator_would_not_begin_is_refused_with_the_cause() {
        for work in [Work::Members, Work::Data] {
            let mut cluster = healthy().cluster;
            assert_eq!(readiness(&cluster, work), Step::Done(String::new()));
            cluster.spec.replicas = 0;
            assert!(refusal(&cluster, work).contains("scaled to zero"));
            cluster.annotations_mut().insert(labels::RECONCILE_PAUSED.to_owned(), "true".to_owned());
            assert!(refusal(&cluster, work).contains("kubectl etcd resume db"));
            for reason in [
                Reason::InvalidSpec,
                Reason::FormerCluster,
                Reason::ForeignClusterID,
                Reason::MemberIdMismatch,
                Reason::UnexplainedMember,
                Reason::CrdsOutdated,
            ] {
                assert!(refusal(&with_progressing(reason), work).ends_with(&format!("{reason}: the cause")));
            }
        }
    }

    #[test]
    fn a_status_from_before_the_cure_refuses_nothing() {
        let mut corrected = with_progressing(Reason::InvalidSpec);
        corrected.metadata.generation = Some(2);
        corrected.status.as_mut().unwrap().observed_generation = Some(1);
        for cluster in [corrected, with_progressing(Reason::ReconcilePaused)] {
            assert!(matches!(readiness(&cluster, Work::Members), Step::Unread(_)));
        }
    }
}
