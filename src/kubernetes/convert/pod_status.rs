//! Reads from a Pod's status whether its containers run, and why not.

use etcd_operator_api::names;
pub use etcd_operator_api::pods::is_ready;
use etcd_operator_core::{
    exit::Exit,
    scheduler::NO_SUCH_NODE,
    termination_message::{Cause, UNRESTORABLE, cause, system_error},
    view::PodFailure,
};
use etcd_operator_task::Outcome;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};

use crate::resources::waiting::is_held;

/// The kubelet's reasons for an image that it cannot pull. "ErrImagePull" alternates with "ImagePullBackOff".
const PULL_FAILURES: [&str; 4] =
    ["ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull"];

/// A registry's answers for a tag that does not exist, as containerd and CRI-O report them.
const NO_SUCH_IMAGE: [&str; 2] = ["manifest unknown", "not found"];

/// In the kubelet's errors about a container's configuration. Its other errors come from the runtime of one node.
const CONFIG_ERRORS: [&str; 4] = ["secret \"", "configmap \"", "couldn't find key", "runAsNonRoot"];

/// Those of these containers that the operator has created.
pub(crate) fn own(all: Option<&[ContainerStatus]>) -> impl Iterator<Item = &ContainerStatus> {
    all.into_iter().flatten().filter(|c| names::is_own_container(&c.name))
}

/// Whether this container runs at this moment.
pub(crate) fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

/// Whether the kubelet would create etcd's container, if the Pod had a join instruction.
pub(crate) fn awaits_instruction(container: &ContainerStatus) -> bool {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    waiting.and_then(|waiting| waiting.message.as_deref()).is_some_and(is_held)
}

/// The kubelet waits only a second for its watch of a Secret or ConfigMap. Then it reports this error, and tries again.
fn awaits_cache(message: &str) -> bool {
    ["failed to sync secret cache", "failed to sync configmap cache"].iter().any(|it| message.contains(it))
}

/// What keeps a Pod from running. ContainerCreating does not count, however long it takes.
pub(crate) fn trouble(pod: &Pod, container: Option<&ContainerStatus>) -> Option<PodFailure> {
    let status = pod.status.as_ref()?;
    let unschedulable = status.conditions.as_deref().unwrap_or_default().iter().find(|c| {
        let has_no_node = c.message.as_deref().is_some_and(|message| message.contains(NO_SUCH_NODE));
        c.type_ == "PodScheduled"
            && c.status == "False"
            && (c.reason.as_deref() == Some("Unschedulable") || has_no_node)
    });
    if let Some(condition) = unschedulable {
        return Some(PodFailure::Unschedulable(first_sentence(condition.message.as_deref()).as_str().into()));
    }
    let state = container?;
    let last = state.last_state.as_ref().and_then(|s| s.terminated.as_ref());
    let now = state.state.as_ref();
    let terminated = now.and_then(|s| s.terminated.as_ref()).or(last);
    let waiting = now.and_then(|s| s.waiting.as_ref());
    let summary = |text: Option<&str>| first_sentence(text);
    if let Some(waiting) = waiting {
        let message = waiting.message.as_deref();
        match waiting.reason.as_deref() {
            Some(reason) if PULL_FAILURES.contains(&reason) => {
                return Some(not_pulled(&image(pod, state), message));
            }
            Some("CreateContainerConfigError") if message.is_some_and(|m| is_held(m) || awaits_cache(m)) => {
                return None;
            }
            Some("CreateContainerConfigError" | "CreateContainerError" | "RunContainerError") => {
                let reported = summary(message);
                let as_root = reported.contains("image will run as root");
                let advice = if as_root { ". Set spec.podSecurityContext.runAsUser" } else { "" };
                return Some(not_started(format!("{reported}{advice}")));
            }
            _ => {}
        }
    }
    // A crash-looping container runs for a moment between two exits. It counts as failing until it has started up, or the
    // condition would flap at each restart.
    let restores = state.name == names::RESTORE_CONTAINER;
    let not_up = now.is_some_and(|s| s.running.is_some()) && (restores || state.started != Some(true));
    let ended_badly = waiting.and_then(|w| w.reason.as_deref()) == Some("CrashLoopBackOff")
        || now.is_some_and(|s| s.terminated.as_ref().is_some_and(|t| t.exit_code != 0))
        || (not_up && last.is_some_and(|t| t.exit_code != 0));
    if !ended_badly {
        return None;
    }
    let terminated = terminated.filter(|end| !is_due_to_deletion(pod, end))?;
    if terminated.reason.as_deref() == Some("OOMKilled") {
        return Some(PodFailure::OutOfMemory);
    }
    if terminated.reason.as_deref() == Some("StartError") {
        return Some(not_started(summary(terminated.message.as_deref())));
    }
    if restores {
        let why = agent_message(terminated).unwrap_or_else(|| "see its log".to_owned());
        let is_final = terminated.exit_code == i32::from(UNRESTORABLE);
        return Some(if is_final { PodFailure::Unrestorable(why) } else { PodFailure::Restore(why) });
    }
    Some(PodFailure::CrashLooping(termination_message(terminated.message.as_deref())))
}

/// The sentence in the agent's termination message.
pub(crate) fn agent_message(end: &ContainerStateTerminated) -> Option<String> {
    let text = end.message.as_deref()?;
    Outcome::read(text)
        .and_then(|mut outcome| outcome.message_mut().cloned())
        .or_else(|| Some(text.to_owned()))
}

/// Whether the Pod's deletion has ended the container. etcd exits with an error if it is stopped before it has found a leader.
fn is_due_to_deletion(pod: &Pod, end: &ContainerStateTerminated) -> bool {
    let Some(due) = &pod.metadata.deletion_timestamp else { return false };
    // The kubelet's last delete sets the grace period to zero, and may move the timestamp to that moment.
    let Some(grace @ 1..) = pod.metadata.deletion_grace_period_seconds else { return true };
    let requested = due.0.as_second() - grace;
    // The kubelet gives this reason, and no time, for a container that never started.
    end.reason.as_deref() == Some("ContainerStatusUnknown")
        || end.finished_at.as_ref().is_some_and(|at| at.0.as_second() >= requested)
}

/// The injected containers that keep the Pod from starting or from being Ready.
pub(crate) fn unready_injected(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    // Sidecars exit with an error when their Pod is stopped.
    let stops = |phase: &str| matches!(phase, "Failed" | "Succeeded");
    let status = pod.status.as_ref().filter(|status| !status.phase.as_deref().is_some_and(stops));
    let status = status.filter(|_| !is_ready(pod) && pod.metadata.deletion_timestamp.is_none());
    let all = status.into_iter().flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses));
    all.flatten().filter(|c| !c.ready && !names::is_own_container(&c.name))
}

/// The first of them that fails. Always a failure to start: the other failures count against etcd, its data or its image.
pub(crate) fn injected_trouble(pod: &Pod) -> Option<PodFailure> {
    let message =
        unready_injected(pod).find_map(|c| Some(format!("injected container {} {}", c.name, failure(c)?)));
    message.map(not_started)
}

/// How a container fails that is not ready. Its termination message is left out, because that may be its log, with secrets.
fn failure(container: &ContainerStatus) -> Option<String> {
    let now = container.state.as_ref()?;
    let message = now.waiting.as_ref().and_then(|waiting| waiting.message.as_deref());
    let backs_off = match now.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref()) {
        None => false,
        Some("CrashLoopBackOff") => true,
        Some("PodInitializing" | "ContainerCreating") => return None,
        Some(_) if message.is_some_and(awaits_cache) => return None,
        Some(reason) if PULL_FAILURES.contains(&reason) => {
            return Some(format!("cannot start: {}", not_pulled(&container.image, message).message()));
        }
        Some(reason) => return Some(format!("cannot start: {}", first_sentence(message.or(Some(reason))))),
    };
    let end = now.terminated.as_ref().or_else(|| container.last_state.as_ref()?.terminated.as_ref())?;
    match end.reason.as_deref() {
        // Its node has rebooted.
        Some("Unknown" | "ContainerStatusUnknown") => None,
        Some("StartError") => Some(format!("cannot start: {}", first_sentence(end.message.as_deref()))),
        Some("OOMKilled") => Some("used more memory than its limit".to_owned()),
        _ => (backs_off || end.exit_code != 0)
            .then(|| format!("exited with code {}. See its log", end.exit_code)),
    }
}

/// Classifies a failed start by whether another node could do better.
fn not_started(message: String) -> PodFailure {
    match CONFIG_ERRORS.iter().any(|error| message.contains(error)) {
        true => PodFailure::Misconfigured(message),
        false => PodFailure::CannotStart(message),
    }
}

/// Classifies a failed pull by its innermost error. The rest has addresses and URLs that differ at each attempt.
fn not_pulled(image: &str, message: Option<&str>) -> PodFailure {
    let because = |why: &str| format!("image {image} cannot be pulled: {why}");
    // As with ImagePullBackOff before Kubernetes 1.32.
    let without_cause = || format!("image {image} cannot be pulled");
    let message = message.unwrap_or_default();
    // containerd ends these with "not found" too, although the tag exists.
    if message.contains("content digest") || message.contains("content at ") {
        return PodFailure::ImagePull(because("a layer is missing on the node or in the registry"));
    }
    // Some registries append their own text to these.
    if let Some(words) = NO_SUCH_IMAGE.into_iter().find(|words| message.contains(words)) {
        return PodFailure::ImageNotFound(because(words));
    }
    let innermost = message.rsplit_once(": ").map(|(_, last)| first_sentence(Some(last)));
    PodFailure::ImagePull(innermost.map_or_else(without_cause, |why| because(&why)))
}

fn image(pod: &Pod, of: &ContainerStatus) -> String {
    let mut containers =
        pod.spec.iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let container = containers.find(|c| c.name == of.name);
    container.and_then(|c| c.image.clone()).unwrap_or_else(|| format!("of container {}", of.name))
}

/// Shortens a message from Kubernetes for a condition, and removes what changes each time: long hexadecimal words are IDs of
/// containers and sandboxes, which differ at each attempt.
fn first_sentence(text: Option<&str>) -> String {
    let text = text.unwrap_or("no reason given").trim();
    let sentence = text.split(". ").next().unwrap_or(text);
    let is_word = |c: char| c.is_ascii_alphanumeric();
    let mut reported = String::new();
    let mut rest = sentence;
    while !rest.is_empty() {
        let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        let id = word.len() >= 12
            && word.bytes().all(|b| b.is_ascii_hexdigit())
            && word.bytes().any(|b| b.is_ascii_digit());
        reported.push_str(if id { "..." } else { word });
        let end = after.find(is_word).unwrap_or(after.len());
        let (between, after) = after.split_at(end);
        reported.push_str(between);
        rest = after;
    }
    reported.chars().take(300).collect()
}

/// Stack frames of an etcd that panics on a raft log entry that it cannot decode. The stack is longer than what the kubelet
/// keeps, so the panic's message is lost.
const FOREIGN_ENTRY: [&str; 2] = ["pbutil.MustUnmarshal", "etcdserver/apply.Apply("];

const FOREIGN_MESSAGE: &str = "unmarshal should never fail: its log has entries of another etcd version, which this one cannot read. Set version back, and see docs/maintenance.md#log-padding";

/// Stack frames of an etcd that dies while it opens its database. bbolt reads every page then, and panics on a bad one. For a
/// page beyond the end of the file, Go prints all goroutines, and the last is bbolt's.
const OPENS_DATABASE: [&str; 3] =
    ["backend.newBackend(", "bbolt.(*DB).freepages", "etcdserver.recoverSnapshot("];

/// bbolt's own error for a file that it cannot open.
const INVALID_DATABASE: &str = "invalid database";

const UNREADABLE_MESSAGE: &str = "etcd cannot read its database file";

/// How etcd 3.7 panics on a WAL without a readable record. Older versions say "cannot use none as id".
const EMPTY_WAL: [&str; 2] =
    ["nil pointer dereference", "[running]:\ngo.etcd.io/etcd/server/v3/etcdserver.bootstrap("];

/// etcd's own last message: `msg` and `error` of a JSON log line, without times. Only fatal and panic lines count: an
/// "unexpected EOF" that was logged as an error before etcd was killed says nothing about its data. The first line of a
/// panic repeats the message. That line is used if the stack has pushed the log line out of the 2048 bytes that the kubelet
/// keeps. If the tail has an error of the operating system, a message about damaged data names it too.
pub(crate) fn termination_message(text: Option<&str>) -> Exit {
    let text = text.unwrap_or_default();
    let panic = |line: &str| {
        let start = ["panic: ", "fatal error: "].into_iter().find_map(|start| line.strip_prefix(start));
        start.map(str::to_owned)
    };
    let panicked = text.lines().rev().find_map(panic);
    let reported = text.lines().rev().find_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let grave = matches!(line["level"].as_str(), Some("fatal" | "panic"));
        let message = line["msg"].as_str().filter(|_| grave)?.to_owned();
        if panicked.as_ref().is_some_and(|panic| *panic != message) {
            return None;
        }
        Some(match line["error"].as_str() {
            Some(error) => format!("{message}: {error}"),
            None => message,
        })
    });
    let has_all = |parts: &[&str]| parts.iter().all(|part| text.contains(part));
    let opens_database = OPENS_DATABASE.iter().any(|frame| text.contains(frame));
    let shorten = |message: &str| message.chars().take(300).collect::<String>();
    let by_stack = |cause, message: &str| Exit { cause, message: shorten(message) };
    let exit = match (reported, panicked) {
        (Some(message), _) => shorten(&message).as_str().into(),
        _ if has_all(&EMPTY_WAL) => by_stack(Cause::Damaged, "failed to read WAL: it has no raft state"),
        (_, Some(panic)) if opens_database => {
            // Only a panic that names a cause of higher precedence, such as a permission, overrules the stack.
            let found = cause(&format!("{INVALID_DATABASE}: {}", shorten(&panic)));
            by_stack(found, &format!("{UNREADABLE_MESSAGE}: {panic}"))
        }
        (_, Some(panic)) => shorten(&panic).as_str().into(),
        _ if opens_database => by_stack(Cause::Damaged, UNREADABLE_MESSAGE),
        _ if has_all(&FOREIGN_ENTRY) => by_stack(Cause::Configuration, FOREIGN_MESSAGE),
        _ => by_stack(Cause::Unknown, "etcd exited. See its log"),
    };
    match system_error(text).filter(|_| exit.cause == Cause::Damaged) {
        Some(error) => Exit { cause: cause(error), message: format!("{}: {error}", exit.message) },
        None => exit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the kubelet keeps of each etcd minor's output, by what was done to its data.
    fn tails() -> Vec<(&'static str, &'static str)> {
        let all = include_str!("pod_status/tails.txt").split("=== ").skip(1);
        all.map(|tail| tail.split_once('\n').unwrap()).collect()
    }

    #[test]
    fn a_container_that_the_runtime_could_not_start_is_no_crash_of_etcd() {
        let container = serde_json::json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 128, "reason": "StartError", "message": "exec format error"}}});
        let pod = Pod { status: Some(Default::default()), ..Pod::default() };
        let found = trouble(&pod, Some(&serde_json::from_value(container).unwrap()));
        assert_eq!(found, Some(PodFailure::CannotStart("exec format error".into())));
    }

    #[test]
    fn the_exit_code_of_a_restore_says_whether_another_attempt_can_succeed() {
        let pod = Pod { status: Some(Default::default()), ..Pod::default() };
        let found = [1, UNRESTORABLE].map(|code| {
            let container = serde_json::json!({"name": names::RESTORE_CONTAINER,
                "state": {"terminated": {"exitCode": code, "message": "why"}}});
            trouble(&pod, Some(&serde_json::from_value(container).unwrap())).unwrap()
        });
        assert_eq!(found, [PodFailure::Restore("why".into()), PodFailure::Unrestorable("why".into())]);
    }

    #[test]
    fn an_exit_is_a_crash_only_if_it_precedes_the_deletion_of_the_pod() {
        for (grace, second, crashed) in [(30, "09", true), (30, "10", false), (0, "39", false)] {
            let deleted = serde_json::json!({"status": {},
                "metadata": {"deletionTimestamp": "2027-01-01T00:00:40Z", "deletionGracePeriodSeconds": grace}});
            let pod: Pod = serde_json::from_value(deleted).unwrap();
            let at = format!("2027-01-01T00:00:{second}Z");
            let container = serde_json::json!({"state": {"terminated": {"exitCode": 143, "finishedAt": at}}});
            let found = trouble(&pod, Some(&serde_json::from_value(container).unwrap()));
            assert_eq!(found.is_some(), crashed, "{at}");
        }
    }

    #[test]
    fn a_slow_cache_of_the_kubelet_is_no_failure_and_a_missing_secret_is() {
        for (message, fails) in [
            ("failed to sync secret cache: timed out waiting for the condition", false),
            ("failed to sync configmap cache: timed out waiting for the condition", false),
            ("secret \"s3\" not found", true),
        ] {
            let waiting = serde_json::json!({"reason": "CreateContainerConfigError", "message": message});
            let container =
                serde_json::from_value(serde_json::json!({"state": {"waiting": waiting}})).unwrap();
            let pod = Pod { status: Some(Default::default()), ..Pod::default() };
            assert_eq!(trouble(&pod, Some(&container)).is_some(), fails, "{message}");
            assert_eq!(failure(&container).is_some(), fails, "{message}");
        }
    }

    #[test]
    fn a_failed_pull_keeps_its_cause_without_what_differs_at_each_attempt() {
        for (message, why) in [
            (
                r#"rpc error: code = NotFound desc = failed to resolve reference "r/etcd:v9": r/etcd:v9: not found"#,
                ": not found",
            ),
            (
                r#"Back-off pulling image "r/etcd:v9": ErrImagePull: manifest unknown: Failed to fetch"#,
                ": manifest unknown",
            ),
            ("content digest sha256:1f: not found", ": a layer is missing on the node or in the registry"),
            ("failed to do request: dial tcp 192.0.2.1:443: i/o timeout", ": i/o timeout"),
            (r#"Back-off pulling image "r/etcd:v9""#, ""),
        ] {
            let waiting = serde_json::json!({"reason": "ErrImagePull", "message": message});
            let container = serde_json::json!({"name": "etcd", "state": {"waiting": waiting}});
            let pod = Pod { status: Some(Default::default()), ..Pod::default() };
            let found = trouble(&pod, Some(&serde_json::from_value(container).unwrap()));
            let failure = match why {
                ": not found" | ": manifest unknown" => PodFailure::ImageNotFound,
                _ => PodFailure::ImagePull,
            };
            assert_eq!(found, Some(failure(format!("image of container etcd cannot be pulled{why}"))));
        }
    }

    #[test]
    fn damaged_data_is_known_at_the_first_exit_and_a_forbidden_file_is_not_damaged() {
        for (what, tail) in tails() {
            let Exit { cause, message } = termination_message(Some(tail));
            let expected = if what.contains("forbidden") { Cause::Configuration } else { Cause::Damaged };
            assert_eq!(cause, expected, "{what}: {message}");
        }
    }

    #[test]
    fn an_error_of_the_system_in_a_line_that_is_cut_off_is_not_taken_for_damage() {
        for (what, tail) in tails() {
            for error in ["permission denied", "no space left on device", "input/output error"] {
                let text = format!("db\",\"error\":\"open db: {error}\"}}\n{tail}");
                let Exit { cause, message } = termination_message(Some(&text));
                assert_ne!(cause, Cause::Damaged, "{what}: {message}");
            }
        }
    }
}
