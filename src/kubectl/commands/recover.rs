//! `kubectl etcd recover`: shows what each member holds, asks for confirmation, annotates the cluster, and follows
//! the recovery.

use std::{fmt::Write as _, time::Duration};

use etcd_operator_api::{EtcdCluster, EtcdMember, RecoveryPhase, StorageMedium, conditions, labels, names};
use etcd_operator_core::{
    etcd::quorum,
    termination_message::{Cause, cause},
    topics::recovery::quorum_loss::{ALLOW_OLD_REVISION, allows_old_revision, describe_damaged_wal},
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;

use super::{
    Failure, Kubernetes, Screen, annotate,
    follow::{End, PATIENCE, Step, current},
    handover::{self, Work},
    observe, progress, qualified_name, tables, wait,
};
use crate::args::RecoverArgs;
use crate::report::{ClusterReport, MemberReport, Role, Serves};

const RESTART_WATCHERS: &str = "restart all clients that watch, or they may miss writes";

pub(super) async fn run(
    kubernetes: &Kubernetes,
    args: &RecoverArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = kubernetes.cluster(args.arg.cluster.as_deref()).await?;
    handover::check(kubernetes, &cluster, Work::Data, screen).await?;
    progress::show(format!("waiting for the members of {}", qualified_name(&cluster)));
    let observed = observe(kubernetes, cluster.clone()).await?;
    let report = ClusterReport::of(&observed);
    let survivor = survivor(&report, args.from.as_deref()).map_err(Failure::Refused)?;
    screen.println(tables::status(
        &report,
        None,
        screen.style(!screen.style(false).is_narrower_than(120)),
    ))?;
    let claims = report.members.iter().map(|m| names::pvc(&m.name)).collect();
    // The command needs no right to list PVCs. Without it, any member may still have its volume.
    let claims = kubernetes.named::<PersistentVolumeClaim>(&report.namespace, &report.name, claims).await;
    let mut gone = claims.map(|claims| without_volume(&observed.members, &claims)).unwrap_or_default();
    gone.extend(observed.members.iter().filter(|m| is_emptied(m)).map(|m| m.name_any()));
    screen.say(losses(&report, survivor, &gone, args.allow_old_revision))?;
    if !args.yes {
        screen.confirm(&format!(
            "Recover {}/{} in context {} from {} alone?",
            report.namespace, report.name, kubernetes.context, survivor.name
        ))?;
    }
    let status = cluster.status_or_default();
    let last =
        status.recovery.map(|r| r.request).into_iter().chain(status.refused_recovery.map(|r| r.request));
    let words = [args.force.then_some("force"), args.allow_old_revision.then_some(ALLOW_OLD_REVISION)];
    let words = Vec::from_iter(std::iter::once(survivor.name.as_str()).chain(words.into_iter().flatten()));
    let request = request(&words.join(" "), &last.collect::<Vec<_>>());
    screen.outlive_reader();
    let name = annotate(kubernetes, &cluster, labels::RECOVER_FROM, Some(&request)).await?;
    screen.say(format!("{name}: recovery from {} is requested. Ctrl-C does not stop it", survivor.name))?;
    let step = async || {
        let cluster = current(kubernetes, &cluster).await?;
        // The other volumes may have those writes, and are deleted when the command ends.
        let recovery = cluster.status_or_default().recovery.filter(|recovery| recovery.damaged_wal);
        let wal = recovery.map(|it| format!(". {}", describe_damaged_wal(&it.survivor))).unwrap_or_default();
        match recovery_step(&cluster, &request) {
            Some(step) => Ok(step),
            None => Ok(match wait::read_step(kubernetes, &cluster).await? {
                Step::Waits(text) => Step::Waits(format!("etcd serves again, {text}{wal}")),
                step => step,
            }),
        }
    };
    let changes = wait::member_changes(kubernetes, &cluster);
    match handover::await_end(kubernetes, changes, args.limit.timeout, screen, step).await? {
        None => Ok(()),
        // A restore clears the record of the recovery, and the operator would then judge the request again.
        Some(End::Done) => {
            annotate(kubernetes, &cluster, labels::RECOVER_FROM, None).await?;
            let recovery = current(kubernetes, &cluster).await?.status_or_default().recovery;
            if recovery.as_ref().is_some_and(|recovery| recovery.damaged_wal) {
                screen.say(describe_damaged_wal(&survivor.name))?;
            }
            if let Some(why) = recovery.and_then(|recovery| recovery.revision_not_raised) {
                screen.say(format!("The revision was not raised: {why}. Now {RESTART_WATCHERS}"))?;
            }
            Ok(())
        }
        Some(End::Blocked(why) | End::TimedOut(why)) => {
            Err(Failure::refused(format!("{why}\n{}", give_up(kubernetes, &cluster, &request).await?)))
        }
    }
}

/// None once the survivor serves.
fn recovery_step(cluster: &EtcdCluster, request: &str) -> Option<Step> {
    let status = cluster.status_or_default();
    let failed = |why: String| Some(Step::Blocked(why, Duration::ZERO));
    if let Some(refused) = status.refused_recovery.filter(|refused| refused.request == request) {
        return failed(format!("the operator refuses the recovery: {}", refused.why));
    }
    let recovery = status.recovery.filter(|recovery| recovery.request == request);
    let seen = status.recovery_request.filter(|seen| seen.id == request);
    let said = conditions::find(&status.conditions, conditions::PROGRESSING).map(|it| it.message.clone());
    if let Some(why) = seen.as_ref().and_then(|seen| seen.expired.clone()) {
        return failed(format!("the request has expired: {why}"));
    }
    let is_set = cluster.annotations().get(labels::RECOVER_FROM).is_some_and(|value| value == request);
    match recovery {
        Some(recovery) if recovery.phase == RecoveryPhase::Recovered => None,
        Some(recovery) if recovery.phase == RecoveryPhase::Cancelled => {
            failed("the recovery was cancelled".to_owned())
        }
        Some(recovery) if recovery.revision_not_raised.is_some() && !allows_old_revision(request) => {
            Some(Step::Blocked(said.unwrap_or_default(), PATIENCE))
        }
        Some(_) => Some(Step::Waits(said.unwrap_or_default())),
        None if !is_set => {
            failed("something else has removed or changed the annotation recover-from".to_owned())
        }
        None if seen.is_some_and(|seen| seen.blocked_since.is_some()) => {
            Some(Step::Blocked(said.unwrap_or_default(), PATIENCE))
        }
        None => Some(Step::Unread("the request".to_owned())),
    }
}

/// Withdraws a request that has not begun, so that it cannot act later. Returns what became of it.
async fn give_up(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    request: &str,
) -> Result<&'static str, Failure> {
    let cluster = current(kubernetes, cluster).await?;
    let recovery = cluster.status_or_default().recovery.filter(|recovery| recovery.request == request);
    match recovery.map(|recovery| recovery.phase) {
        Some(RecoveryPhase::Recovered) => {
            return Ok("The recovery has ended, but the cluster is not back at full size");
        }
        Some(RecoveryPhase::Cancelled) | None => {}
        Some(_) => return Ok("The recovery continues"),
    }
    if cluster.annotations().get(labels::RECOVER_FROM).is_some_and(|value| value == request) {
        annotate(kubernetes, &cluster, labels::RECOVER_FROM, None).await?;
    }
    Ok("The request is withdrawn, and the data is unchanged")
}

/// A value for the annotation that differs from the previous ones: the operator considers each value only once.
fn request(plain: &str, last: &[String]) -> String {
    let (mut request, mut again) = (plain.to_owned(), 0);
    while last.contains(&request) {
        again += 1;
        request = format!("{plain} again-{again}");
    }
    request
}

/// The member to recover from, or why recovery is refused.
fn survivor<'a>(report: &'a ClusterReport, from: Option<&str>) -> Result<&'a MemberReport, String> {
    if let Some(1..) = report.serving {
        return Err(format!(
            "{}/{} has a quorum, so no recovery is needed. Run kubectl etcd doctor",
            report.namespace, report.name
        ));
    }
    if let Some(name) = from {
        let found = report.voters().find(|m| m.name == name);
        return found.ok_or_else(|| format!("{name} is not a voter of {}/{}", report.namespace, report.name));
    }
    if report.serving.is_none() {
        let why = report.members.iter().find_map(|m| m.trouble.as_deref()).unwrap_or_default();
        return Err(format!(
            "{}/{} may have a quorum: its Pods are Ready, but unreachable from here: {why}. Nothing was changed",
            report.namespace, report.name
        ));
    }
    let known = |m: &&MemberReport| m.etcd.as_ref().map(|e| e.raft_index);
    report.voters().filter(|m| known(m).is_some()).max_by_key(known).ok_or_else(|| {
        "no voter responds, so the member with the latest data is unknown. Choose a member with --from and --force".to_owned()
    })
}

/// The members whose PVC is gone, is another one than they had, or has lost its PersistentVolume.
fn without_volume(members: &[EtcdMember], claims: &[PersistentVolumeClaim]) -> Vec<String> {
    let has_volume = |member: &EtcdMember| {
        let recorded = member.status_or_default().pvc_uid;
        claims.iter().any(|claim| {
            claim.name_any() == names::pvc(&member.name_any())
                && (recorded.is_none() || recorded == claim.uid())
                && claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Lost")
        })
    };
    let gone = members.iter().filter(|m| m.spec.storage.medium == StorageMedium::Volume && !has_volume(m));
    gone.map(|m| m.name_any()).collect()
}

/// Whether the member's etcd exits because its data directory is empty.
fn is_emptied(member: &EtcdMember) -> bool {
    let status = member.status_or_default();
    let ready = conditions::find(&status.conditions, conditions::READY);
    ready.is_some_and(|ready| cause(&ready.message) == Cause::EmptyDataDirectory)
}

/// Explains which data a recovery loses. The members in `gone` have no data.
fn losses(report: &ClusterReport, survivor: &MemberReport, gone: &[String], allows_old: bool) -> String {
    let at = |m: &MemberReport| m.etcd.as_ref().map(|e| e.raft_index);
    let mut text = format!(
        "Recovery keeps only the data of {}. Whatever only the other members have is lost, which can include acknowledged \
         writes. The other members' Pods are deleted. Their volumes are deleted once the cluster is back at full size.",
        survivor.name
    );
    for other in report.members.iter().filter(|m| m.name != survivor.name && m.role != Role::Joining) {
        let fate = match (at(other), at(survivor)) {
            (Some(other), Some(survivor)) if other > survivor => {
                format!("is ahead by {} entries, which are lost", other - survivor)
            }
            (Some(_), Some(_)) => "has no newer entries".to_owned(),
            (None, _) if gone.contains(&other.name) => {
                "its data is gone, with whatever only it had".to_owned()
            }
            _ => "does not respond, so it may have newer entries".to_owned(),
        };
        let _ = write!(text, "\n- {}: {fate}", other.name);
    }
    let voters = report.voters().count();
    let (needed, left) =
        (quorum(voters), report.voters().filter(|m| at(m).is_some() || !gone.contains(&m.name)).count());
    text += &if left >= needed {
        format!(
            "\nIf {needed} of the {voters} voters can come back on their volumes, wait for them instead: then nothing is lost."
        )
    } else {
        format!(
            "\nA quorum needs {needed} of the {voters} voters, and too few have their data. Waiting does not bring it back."
        )
    };
    text += "\nThe revision is raised and all history is compacted, so clients with watches must list everything again.";
    if allows_old {
        let _ =
            write!(text, " If that step fails, the recovery goes on without it. Then {RESTART_WATCHERS}.");
    }
    if report.members.iter().any(|m| m.serves == Serves::Unknown) {
        text += "\nSome Pods are Ready, and only this machine cannot reach them. The operator refuses to recover while they are Ready.";
    }
    text
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::etcd::EtcdFailure;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{MEMBERS, healthy};

    /// One member does not answer, and one is ahead of the other.
    fn lost() -> ClusterReport {
        let mut observed = healthy();
        for probe in observed.probes.values_mut() {
            probe.serves = Err(EtcdFailure::Ambiguous("no leader".to_owned()));
            if let Ok(status) = &mut probe.status {
                status.leader = None;
            }
        }
        observed.probes.remove(MEMBERS[0]);
        observed.list = Err(EtcdFailure::Ambiguous("no leader".to_owned()));
        ClusterReport::of(&observed)
    }

    #[test]
    fn a_recovery_begins_with_the_member_that_has_most_and_says_what_is_lost() {
        let report = lost();
        assert_eq!(survivor(&report, None).unwrap().name, MEMBERS[2]);
        let chosen = survivor(&report, Some(MEMBERS[1])).unwrap();
        let text = losses(&report, chosen, &[], false);
        assert!(
            !text.contains(RESTART_WATCHERS) && losses(&report, chosen, &[], true).contains(RESTART_WATCHERS)
        );
        assert!(text.contains("db-aaaaa: does not respond"), "{text}");
        assert!(text.contains("db-ccccc: is ahead by 1 entries, which are lost"), "{text}");
        assert!(text.contains("If 2 of the 3 voters can come back"), "{text}");
    }

    #[test]
    fn members_whose_volumes_are_gone_are_not_waited_for() {
        let mut claims = crate::fixtures::environment().volumes.unwrap();
        claims.remove(0);
        claims[0].metadata.uid = Some("another".to_owned());
        let gone = without_volume(&healthy().members, &claims);
        assert_eq!(gone, MEMBERS[..2]);
        let mut report = lost();
        assert!(losses(&report, &report.members[2], &gone[..1], false).contains("wait for them instead"));
        report.members[1].etcd = None;
        let text = losses(&report, &report.members[2], &gone, false);
        assert!(!text.contains("wait for") && !text.contains("may have newer"), "{text}");
    }

    #[test]
    fn a_member_with_an_empty_data_directory_has_no_data() {
        let mut member = healthy().members.remove(0);
        assert!(!is_emptied(&member));
        let ready = json!({"type": "Ready", "status": "False", "reason": "PodCrashLooping",
            "message": "discovery failed: cannot fetch cluster info from peer urls", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        member.status = serde_json::from_value(json!({"conditions": [ready]})).unwrap();
        assert!(is_emptied(&member));
    }

    #[test]
    fn a_recovery_is_done_only_when_the_survivor_serves_and_a_refusal_fails_at_once() {
        let step = |status: serde_json::Value| {
            let mut cluster = healthy().cluster;
            cluster.annotations_mut().insert(labels::RECOVER_FROM.to_owned(), "a".to_owned());
            cluster.status = serde_json::from_value(status).unwrap();
            recovery_step(&cluster, "a")
        };
        let at = |request: &str, phase: &str| {
            step(
                json!({"recovery": {"request": request, "survivor": "a", "phase": phase, "begun": "2026-01-01T00:00:00Z"}}),
            )
        };
        assert!(matches!(at("an earlier one", "Recovered"), Some(Step::Unread(_))));
        for phase in ["Fencing", "Rewriting", "Returning"] {
            assert!(matches!(at("a", phase), Some(Step::Waits(_))), "{phase}");
        }
        assert_eq!(at("a", "Recovered"), None);
        assert!(matches!(at("a", "Cancelled"), Some(Step::Blocked(_, Duration::ZERO))));
        let refused = step(json!({"refusedRecovery": {"request": "a", "why": "b is ahead"}}));
        assert!(matches!(refused, Some(Step::Blocked(why, Duration::ZERO)) if why.ends_with("b is ahead")));
    }

    #[test]
    fn nothing_is_recovered_while_there_is_a_quorum() {
        assert!(survivor(&ClusterReport::of(&healthy()), None).unwrap_err().contains("has a quorum"));
        assert!(survivor(&lost(), Some("db-other")).unwrap_err().contains("not a voter"));
    }

    #[test]
    fn each_request_for_a_recovery_is_a_new_one_even_after_a_refusal() {
        let after =
            |plain, last: &[&str]| request(plain, &last.iter().map(|&l| l.to_owned()).collect::<Vec<_>>());
        assert_eq!(after("db-a", &[]), "db-a");
        assert_eq!(after("db-a force", &["db-a"]), "db-a force");
        assert_eq!(after("db-a", &["db-a"]), "db-a again-1");
        assert_eq!(after("db-a", &["db-a", "db-a again-1"]), "db-a again-2");
        assert_eq!(after("db-a", &["db-a again-1", "db-a"]), "db-a again-2");
    }
}
