//! Follows a change until it ends, and prints each step. It waits for watch events, not for a timer.

use std::time::Duration;

use futures::{StreamExt as _, stream::BoxStream};
use kube::{
    Api, Resource,
    api::{ApiResource, DynamicObject},
    runtime::{WatchStreamExt as _, watcher},
};
use tokio::time::Instant;

use super::{Failure, Kubernetes, Screen};
use crate::output::units::age;

/// How long the same step is waited for in silence.
const HEARTBEAT: Duration = Duration::from_secs(30);
/// How long a problem may last that can pass by itself. The kubelet makes a second attempt after 10 s.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The state of a change, as a line for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Done(String),
    Waits(String),
    /// The change has failed if it stays blocked for this long.
    Blocked(String, Duration),
}

/// How a change has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    Done,
    Blocked(String),
    TimedOut(String),
}

/// Yields when one of these objects changes. It also yields for an error, with a backoff, so a user who may not watch polls.
pub(super) fn changes<K: Resource<DynamicType = ()>>(
    kubernetes: &Kubernetes,
    namespace: &str,
    selector: watcher::Config,
) -> BoxStream<'static, ()> {
    let api = Api::<DynamicObject>::namespaced_with(
        kubernetes.client.clone(),
        namespace,
        &ApiResource::erase::<K>(&()),
    );
    watcher(api, selector).default_backoff().map(drop).boxed()
}

/// The selector for one object.
pub(super) fn named(name: &str) -> watcher::Config {
    watcher::Config::default().fields(&format!("metadata.name={name}"))
}

/// Calls `step` after each change. An API server that does not answer ends nothing: it may run on this etcd.
/// Steps quote the operator, so they are printed through `qualify`.
pub(super) async fn follow(
    changes: Vec<BoxStream<'static, ()>>,
    timeout: Duration,
    screen: &mut Screen<'_>,
    qualify: impl Fn(&str) -> String,
    step: impl AsyncFn() -> Result<Step, Failure>,
) -> Result<End, Failure> {
    let mut changes = futures::stream::select_all(changes).ready_chunks(100);
    let start = Instant::now();
    let (mut shown, mut shown_at, mut blocked) = (String::new(), start, None);
    loop {
        let step = match step().await {
            // An API server that has just started may refuse for a moment.
            Err(Failure::Api { doing, why, status: Some(status) }) if status.is_forbidden() => {
                Step::Blocked(format!("{doing}: {why}"), PATIENCE)
            }
            Err(failure @ Failure::Api { .. }) => Step::Waits(failure.to_string()),
            step => step?,
        };
        let now = Instant::now();
        let (Step::Done(text) | Step::Waits(text) | Step::Blocked(text, _)) = &step;
        blocked = match step {
            Step::Done(_) if text.is_empty() => return Ok(End::Done),
            Step::Done(_) => return screen.println(qualify(text)).map(|()| End::Done),
            Step::Blocked(_, patience) => {
                blocked.filter(|(_, was)| *was == patience).or(Some((now, patience)))
            }
            Step::Waits(_) => None,
        };
        let gives_up = blocked.and_then(|(since, patience)| since.checked_add(patience));
        if gives_up.is_some_and(|at| at <= now) {
            return Ok(End::Blocked(text.clone()));
        }
        if now >= start + timeout {
            return Ok(End::TimedOut(format!("not finished within --timeout: {text}")));
        }
        if *text != shown || now >= shown_at + HEARTBEAT {
            screen.println(format!(
                "{:>4}  {}",
                age((now - start).as_secs().cast_signed()),
                qualify(text)
            ))?;
            (shown, shown_at) = (text.clone(), now);
        }
        let next = gives_up.into_iter().fold((shown_at + HEARTBEAT).min(start + timeout), Instant::min);
        let _ = tokio::time::timeout_at(next, changes.next()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// One step a second, and the last one for ever. An empty text stands for no answer.
    async fn run(mut steps: Vec<Step>) -> (End, String) {
        steps.reverse();
        let (steps, mut out) = (RefCell::new(steps), Vec::new());
        let ticks = futures::stream::repeat(()).then(|()| tokio::time::sleep(Duration::from_secs(1))).boxed();
        let next = async || {
            let mut steps = steps.borrow_mut();
            match if steps.len() > 1 { steps.pop().unwrap() } else { steps[0].clone() } {
                Step::Waits(text) if text.is_empty() => {
                    Err(Failure::Api { doing: text, why: "no answer".into(), status: None })
                }
                step => Ok(step),
            }
        };
        let qualify = |text: &str| text.replace("kubectl", "kubectl -n a");
        let end = follow(vec![ticks], Duration::from_secs(70), &mut Screen::plain(&mut out), qualify, next)
            .await
            .unwrap();
        (end, String::from_utf8(out).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_ends_the_wait_only_if_it_lasts_and_nothing_waits_in_silence() {
        let (waits, blocked) = (Step::Waits("a".into()), Step::Blocked("b".into(), Duration::from_secs(2)));
        let passing =
            vec![blocked.clone(), waits.clone(), blocked.clone(), blocked.clone(), Step::Done("c".into())];
        assert_eq!(run(passing).await, (End::Done, "  0s  b\n  1s  a\n  2s  b\nc\n".into()));
        assert_eq!(run(vec![waits.clone(), blocked.clone()]).await.0, End::Blocked("b".into()));
        let mut other_patience = vec![Step::Blocked("b".into(), Duration::MAX); 5];
        other_patience.extend([blocked, Step::Done("c".into())]);
        assert_eq!(run(other_patience).await.0, End::Done);
        let timed_out = End::TimedOut("not finished within --timeout: a".into());
        assert_eq!(run(vec![waits]).await, (timed_out, "  0s  a\n 30s  a\n 60s  a\n".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn every_printed_step_is_qualified() {
        let steps = vec![Step::Waits("kubectl logs".into()), Step::Done("kubectl exec".into())];
        assert_eq!(run(steps).await.1, "  0s  kubectl -n a logs\nkubectl -n a exec\n");
    }

    #[tokio::test(start_paused = true)]
    async fn neither_silence_nor_a_problem_with_endless_patience_ends_the_wait_before_the_timeout() {
        for step in [Step::Blocked("b".into(), Duration::MAX), Step::Waits(String::new())] {
            assert!(matches!(run(vec![step]).await.0, End::TimedOut(_)));
        }
    }
}
