//! `kubectl etcd defrag`: creates an EtcdDefrag for all members, and follows it.

mod pod;

use std::time::Duration;

use etcd_operator_api::{
    DefragOutcome, DefragPhase, DefragRule, EtcdCluster, EtcdDefrag, EtcdDefragSpec, EtcdDefragStatus,
    Reason, conditions, labels,
};
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, PostParams},
};
use tokio::sync::watch;

use super::{
    ClusterArg, Failure, Kubernetes, Screen,
    follow::{End, Step, changes, follow, named},
    handover::{self, Work},
    request,
};
use crate::output::units::size;

/// For all members. etcd rewrites about 100 MB a second, and is designed for at most 8 GB.
const TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long a member may be down, or another change may run. A member needs a moment to serve after its defragmentation.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a finished EtcdDefrag stays, for a user who has left the command with Ctrl-C.
const TTL_SECONDS: i32 = 3_600;
/// With these reasons an EtcdDefrag goes on by itself.
const UNDER_WAY: [Reason; 3] = [Reason::Defragmenting, Reason::AnotherDefragFirst, Reason::SnapshotRunning];

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    force: bool,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if let Some(pod) = &kubernetes.flags.pod {
        return Box::pin(pod::run(kubernetes, pod, force)).await;
    }
    let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
    let status = watch::Sender::new(EtcdDefragStatus::default());
    // Only the result goes to stdout.
    let was_diverted = screen.set_diverted(true);
    let ended = defragment(kubernetes, &cluster, force, &status, screen).await;
    screen.set_diverted(was_diverted);
    let printed = describe_members(&status.borrow()).into_iter().try_for_each(|line| screen.println(line));
    ended.and(printed)
}

/// `status` gets each status of the EtcdDefrag.
async fn defragment(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    force: bool,
    status: &watch::Sender<EtcdDefragStatus>,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let with_way_out = |failure: Failure| {
        if cluster.spec.replicas == 0 || cluster.metadata.deletion_timestamp.is_some() {
            return failure;
        }
        Failure::refused(format!(
            "{failure}\nWithout the operator, defragment one member at a time with --pod"
        ))
    };
    handover::check(kubernetes, cluster, Work::Members, screen).await.map_err(with_way_out)?;
    let namespace = cluster.namespace().unwrap_or_default();
    let api: Api<EtcdDefrag> = kubernetes.api(&namespace);
    // The API server may be unable to write, because it runs on this full etcd.
    let created =
        request("creating an EtcdDefrag", api.create(&PostParams::default(), &build(cluster, force))).await;
    let name = created.map_err(with_way_out)?.name_any();
    screen.say(format!("EtcdDefrag {name} is created, and goes on after Ctrl-C"))?;

    let read = async || {
        let found = request(format!("reading EtcdDefrag {name}"), api.get_opt(&name)).await?;
        let found = found.ok_or_else(|| Failure::refused(format!("EtcdDefrag {name} was deleted")))?;
        status.send_replace(found.status.unwrap_or_default());
        Ok(step(&status.borrow()))
    };
    let changes = vec![changes::<EtcdDefrag>(kubernetes, &namespace, named(&name))];
    let why = match follow(kubernetes, changes, TIMEOUT, screen, read).await? {
        End::Done => return Ok(()),
        End::Blocked(why) if status.borrow().phase == Some(DefragPhase::Failed) => {
            return Err(Failure::refused(why));
        }
        End::Blocked(why) => why,
        End::TimedOut(_) => "the defragmentation has not finished within an hour".to_owned(),
    };
    // Otherwise it would stop members whenever the cause ends.
    let fate = match request("deleting", api.delete(&name, &DeleteParams::default())).await {
        Ok(_) => format!("EtcdDefrag {name} is withdrawn"),
        Err(_) => format!("EtcdDefrag {name} stays. To withdraw it, run kubectl delete etcddefrag {name}"),
    };
    Err(Failure::refused(format!("{why}\n{fate}")))
}

fn build(cluster: &EtcdCluster, force: bool) -> EtcdDefrag {
    let spec = EtcdDefragSpec {
        cluster_ref: LocalObjectReference { name: cluster.name_any() },
        rule: Some(DefragRule { all: true, ..DefragRule::default() }),
        ttl_seconds_after_finished: Some(TTL_SECONDS),
    };
    let mut defrag = EtcdDefrag::new("", spec);
    defrag.metadata.name = None;
    defrag.metadata.generate_name = Some(format!("{}-manual-", cluster.name_any()));
    defrag.annotations_mut().extend(force.then(|| (labels::FORCE_DEFRAG.to_owned(), "true".to_owned())));
    defrag
}

fn step(status: &EtcdDefragStatus) -> Step {
    let Some(ready) = conditions::find(&status.conditions, conditions::READY) else {
        return Step::Unread("the EtcdDefrag".to_owned());
    };
    let message = ready.message.clone();
    match status.phase {
        Some(DefragPhase::Complete) => Step::Done(String::new()),
        Some(DefragPhase::Failed) => Step::Blocked(message, Duration::ZERO),
        _ if UNDER_WAY.iter().any(|reason| ready.reason == reason.as_str()) => Step::Waits(message),
        _ => Step::Blocked(message, PATIENCE),
    }
}

/// A line for each member that was defragmented.
fn describe_members(status: &EtcdDefragStatus) -> Vec<String> {
    let show = |bytes: Option<i64>| bytes.map_or("unknown".to_owned(), |bytes| size(bytes.unsigned_abs()));
    let done = status.members.iter().filter(|m| m.outcome == Some(DefragOutcome::Defragmented));
    done.map(|m| format!("{}: {} before, {} now", m.name, show(m.db_size_before), show(m.db_size_after)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::fixtures::healthy;

    fn status(phase: &str, reason: Reason, members: &Value) -> EtcdDefragStatus {
        let ready = json!({"type": "Ready", "status": "False", "reason": reason.as_str(), "message": "why",
            "lastTransitionTime": "2026-01-01T00:00:00Z"});
        from_value(json!({"phase": phase, "conditions": [ready], "members": members})).unwrap()
    }

    #[test]
    fn the_etcd_defrag_takes_every_member_and_risks_a_full_volume_only_with_force() {
        let [plain, forced] = [false, true].map(|force| build(&healthy().cluster, force));
        let spec =
            json!({"clusterRef": {"name": "db"}, "rule": {"all": true}, "ttlSecondsAfterFinished": 3_600});
        assert_eq!(json!(plain.spec), spec);
        assert!(plain.annotations().is_empty());
        assert_eq!(forced.annotations()[labels::FORCE_DEFRAG], "true");
    }

    #[test]
    fn the_command_keeps_waiting_only_for_what_ends_by_itself() {
        let of = |phase, reason| step(&status(phase, reason, &json!([])));
        assert!(matches!(step(&EtcdDefragStatus::default()), Step::Unread(_)));
        assert_eq!(of("Pending", Reason::AnotherDefragFirst), Step::Waits("why".into()));
        assert_eq!(of("Running", Reason::Defragmenting), Step::Waits("why".into()));
        assert_eq!(of("Running", Reason::VoterNotServing), Step::Blocked("why".into(), PATIENCE));
        assert_eq!(of("Failed", Reason::DefragFailed), Step::Blocked("why".into(), Duration::ZERO));
        assert_eq!(of("Complete", Reason::Defragmented), Step::Done(String::new()));
    }

    #[test]
    fn a_run_that_failed_still_reports_the_members_that_are_done() {
        let members = json!([{"name": "a", "outcome": "Defragmented", "dbSizeBefore": 58_000_000, "dbSizeAfter": 43_000_000},
            {"name": "b", "outcome": "Failed", "dbSizeBefore": 1}, {"name": "c", "outcome": "Pending"}]);
        let lines = describe_members(&status("Failed", Reason::DefragFailed, &members));
        assert_eq!(lines, ["a: 58 MB before, 43 MB now"]);
    }
}
