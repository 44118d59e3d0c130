//! Pods with containers that a webhook has injected, and with the operator's own `wait-to-join`.

use super::*;
use crate::cache::Watched as _;

fn status(name: &str, ready: bool, state: Value, last: Value) -> Value {
    json!({"name": name, "image": format!("registry/{name}:1"), "imageID": "", "ready": ready,
        "started": state.get("running").is_some(), "restartCount": 0, "state": state, "lastState": last})
}

fn waits(name: &str, reason: &str, message: &str) -> Value {
    status(name, false, json!({"waiting": {"reason": reason, "message": message}}), json!({}))
}

fn held(name: &str) -> Value {
    status(name, false, json!({"waiting": {"reason": "PodInitializing"}}), json!({}))
}

fn running() -> Value {
    json!({"running": {"startedAt": "2026-01-01T00:00:02Z"}})
}

fn up(name: &str) -> Value {
    status(name, true, running(), json!({}))
}

fn exit(code: i32, reason: &str, message: &str) -> Value {
    json!({"terminated": {"exitCode": code, "reason": reason, "message": message, "containerID": "containerd://0f3a",
        "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:01Z"}})
}

fn backs_off(name: &str, last: Value) -> Value {
    let message = format!("back-off 40s restarting failed container={name} pod=db-x7k2p_ns(pod-uid)");
    status(name, false, json!({"waiting": {"reason": "CrashLoopBackOff", "message": message}}), last)
}

fn crashes(name: &str) -> Value {
    backs_off(name, exit(1, "Error", "panic: wal: crc mismatch, token s.4Xy"))
}

fn with(init: &[Value], containers: &[Value]) -> Pod {
    let ready = if containers.iter().chain(init).all(|c| c["ready"] == true) { "True" } else { "False" };
    let phase = if containers.iter().any(|c| c["started"] == true) { "Running" } else { "Pending" };
    pod_object(json!({"status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}],
        "initContainerStatuses": init, "containerStatuses": containers}}))
}

/// The operator reads the pruned Pod, and the plugin the whole one.
fn view_as(mut object: Pod, owner: &EtcdMember) -> PodView {
    let whole = pod(&object, owner);
    object.prune();
    assert_eq!(pod(&object, owner), whole);
    whole
}

fn view(object: Pod) -> PodView {
    view_as(object, &member_object(json!({})))
}

fn named(cause: &str) -> PodFailure {
    PodFailure::CannotStart(format!("injected container agent {cause}"))
}

const EXITED: &str = "exited with code 1. See its log";

#[test]
fn an_init_container_or_a_sidecar_that_fails_is_named_with_its_cause() {
    let pull = r#"Back-off pulling image "registry/agent:1": ErrImagePull: rpc error: code = NotFound desc = failed to pull and unpack image "registry/agent:1": registry/agent:1: not found"#;
    for (agent, cause) in [
        (
            waits("agent", "ImagePullBackOff", pull),
            "cannot start: image registry/agent:1 cannot be pulled: not found",
        ),
        (
            waits("agent", "PostStartHookError", "Exec lifecycle hook failed"),
            "cannot start: Exec lifecycle hook failed",
        ),
        (backs_off("agent", exit(128, "StartError", "exec format error")), "cannot start: exec format error"),
        (backs_off("agent", exit(137, "OOMKilled", "")), "used more memory than its limit"),
        (backs_off("agent", exit(0, "Completed", "")), "exited with code 0. See its log"),
        (crashes("agent"), EXITED),
        (status("agent", false, exit(1, "Error", ""), json!({})), EXITED),
        (status("agent", false, running(), exit(1, "Error", "")), EXITED),
    ] {
        let agent = [agent];
        let blocked = view(with(&agent, &[held("etcd")]));
        assert_eq!((&blocked.trouble, blocked.has_run()), (&Some(named(cause)), false));
        let (native, plain) = (with(&agent, &[up("etcd")]), with(&[], &[agent[0].clone(), up("etcd")]));
        for beside in [view(native), view(plain)] {
            assert_eq!((beside.trouble, beside.started, beside.last_exit), (Some(named(cause)), true, None));
        }
    }
}

#[test]
fn a_container_that_every_kubelet_would_refuse_is_misconfigured() {
    let agent = [waits("agent", "CreateContainerConfigError", r#"secret "ca" not found"#)];
    let message = r#"injected container agent cannot start: secret "ca" not found"#;
    for pod in [with(&agent, &[held("etcd")]), with(&agent, &[up("etcd")])] {
        assert_eq!(view(pod).trouble, Some(PodFailure::Misconfigured(message.into())));
    }
}

#[test]
fn a_container_that_starts_or_stops_as_usual_is_no_trouble() {
    let rebooted = || exit(255, "Unknown", "");
    for agent in [
        held("agent"),
        status("agent", false, running(), json!({})),
        status("agent", true, exit(0, "Completed", ""), exit(1, "Error", "")),
        status("agent", false, rebooted(), json!({})),
        status("agent", false, running(), rebooted()),
    ] {
        assert_eq!(view(with(&[agent], &[held("etcd")])).trouble, None);
    }
    let mut deleted = with(&[], &[status("agent", false, exit(143, "Error", ""), json!({})), up("etcd")]);
    deleted.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    assert_eq!(view(deleted).trouble, None);
}

#[test]
fn etcd_has_not_crashed_if_its_pod_is_deleted_before_it_starts() {
    let mut deleted = with(&[], &[status("etcd", false, exit(137, "ContainerStatusUnknown", ""), json!({}))]);
    deleted.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    assert_eq!(view(deleted).trouble, None);
}

#[test]
fn a_pod_waits_for_an_injected_container_that_runs_or_fails() {
    for (agent, is_awaited) in [
        (held("agent"), false),
        (up("agent"), false),
        (status("agent", false, running(), json!({})), true),
        (crashes("agent"), true),
    ] {
        assert_eq!(
            view(with(&[], &[agent, up("etcd")])).awaits_injected.map(|(name, _)| name).as_deref(),
            is_awaited.then_some("agent")
        );
    }
}

#[test]
fn a_healthy_pod_keeps_no_injected_container_in_the_cache() {
    let done = status("init", true, exit(0, "Completed", ""), json!({}));
    let mut healthy = with(&[done, up("proxy")], &[up("agent"), up("etcd")]);
    healthy.prune();
    let kept = healthy.status.unwrap();
    assert_eq!((kept.init_container_statuses.unwrap().len(), kept.container_statuses.unwrap().len()), (0, 1));
}

#[test]
fn an_exit_of_etcd_goes_first_only_if_the_injected_container_cannot_explain_it() {
    let trouble = |etcd: Value, owner: Value| {
        view_as(with(&[crashes("agent")], &[etcd]), &member_object(owner)).trouble
    };
    let fatal = |message: &str| {
        backs_off("etcd", exit(1, "Error", &json!({"level": "fatal", "msg": message}).to_string()))
    };
    let rebooted = status("etcd", false, exit(255, "Unknown", ""), json!({}));
    let (no_peer, damaged) = ("cannot fetch cluster info from peer urls", "wal: crc mismatch");
    assert_eq!(trouble(rebooted, json!({})), Some(named(EXITED)));
    assert_eq!(trouble(fatal(no_peer), json!({})), Some(named(EXITED)));
    for message in [no_peer, damaged] {
        let voter = json!({"status": {"memberID": "00000000000000a1", "isVoter": true}});
        assert_eq!(trouble(fatal(message), voter), Some(PodFailure::CrashLooping(message.into())));
    }
}

#[test]
fn a_restore_waits_for_an_init_container_and_for_no_sidecar() {
    let restoring = |mut object: Pod| {
        object.spec.as_mut().unwrap().restart_policy = Some("OnFailure".into());
        view(object)
    };
    assert_eq!(restoring(with(&[crashes("agent")], &[held("restore")])).trouble, Some(named(EXITED)));
    let beside = restoring(with(&[], &[backs_off("agent", exit(0, "Completed", "")), up("restore")]));
    assert_eq!((beside.restore, beside.trouble), (Some(Restore::Running), None));
}

#[test]
fn reminders_count_only_while_the_pod_waits_to_join() {
    let mut waits = with(&[up(names::WAIT_CONTAINER)], &[held("etcd")]);
    assert_eq!(view(waits.clone()).reminders, Some(0));
    waits.annotations_mut().insert(labels::JOIN_REMINDERS.into(), "2".into());
    assert_eq!([view(waits).reminders, view(with(&[], &[up("etcd")])).reminders], [Some(2), None]);
}

#[test]
fn the_operators_image_is_trouble_only_for_a_member_that_cannot_do_without_it() {
    let unpulled = || with(&[waits(names::WAIT_CONTAINER, "ImagePullBackOff", "")], &[held("etcd")]);
    let replaced = view(unpulled());
    assert_eq!((replaced.trouble, replaced.ended), (None, true));
    let in_memory =
        member_object(json!({"spec": {"storage": {"medium": "Memory"}}, "status": {"isVoter": true}}));
    assert!(matches!(view_as(unpulled(), &in_memory).trouble, Some(PodFailure::ImagePull(_))));
}
