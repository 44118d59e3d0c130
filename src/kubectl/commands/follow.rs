//! Follows a change until it ends, and shows each step. It waits for watch events, not for a timer.

use std::time::Duration;

use etcd_operator_api::EtcdCluster;
use futures::{StreamExt as _, stream::BoxStream};
use kube::{
    Api, Resource, ResourceExt as _,
    api::{ApiResource, DynamicObject},
    runtime::{WatchStreamExt as _, watcher},
};
use tokio::time::Instant;

use super::{Failure, Kubernetes, Screen, progress, qualified_name};
use crate::output::units::age;

/// A step that takes this long is late, and gets the advice in its message.
const LATE: Duration = Duration::from_secs(30);
/// How long a problem may last that can pass by itself. The kubelet makes a second attempt after 10 s.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// For the operator to read a request. A new replica takes over within half of that.
pub(super) const UNREAD: Duration = PATIENCE.saturating_mul(2);

/// The state of a change, as a line for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Done(String),
    Waits(String),
    /// The operator has not read this yet. That is normal for a moment.
    Unread(String),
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

pub(super) type Changes = BoxStream<'static, ()>;

/// Yields when one of these objects changes. It also yields for an error, with a backoff, so a user who may not watch polls.
pub(super) fn changes<K: Resource<DynamicType = ()>>(
    kubernetes: &Kubernetes,
    namespace: &str,
    selector: watcher::Config,
) -> Changes {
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
pub(super) async fn follow(
    kubernetes: &Kubernetes,
    changes: Vec<Changes>,
    timeout: Duration,
    screen: &mut Screen<'_>,
    step: impl AsyncFn() -> Result<Step, Failure>,
) -> Result<End, Failure> {
    let mut changes = futures::stream::select_all(changes).ready_chunks(100);
    let start = Instant::now();
    let (mut shown, mut blocked) = (Shown::new(start), None);
    loop {
        let step = match step().await {
            // An API server that has just started may refuse for a moment.
            Err(Failure::Api { doing, why, status: Some(status) }) if status.is_forbidden() => {
                Step::Blocked(format!("{doing}: {why}"), PATIENCE)
            }
            Err(failure @ Failure::Api { .. }) => Step::Waits(failure.to_string()),
            step => step?,
        };
        let (now, is_problem) = (Instant::now(), matches!(step, Step::Blocked(..)));
        let (text, patience) = match step {
            Step::Done(text) => return screen.say(kubernetes.qualify(&text)).map(|()| End::Done),
            Step::Waits(text) => (text, None),
            Step::Unread(what) => (
                format!("the operator has not read {what} yet. Check that it runs: `kubectl etcd doctor`"),
                Some(UNREAD),
            ),
            Step::Blocked(text, patience) => (text, Some(patience)),
        };
        blocked =
            patience.map(|patience| blocked.filter(|(_, was)| *was == patience).unwrap_or((now, patience)));
        let gives_up = blocked.and_then(|(since, patience)| since.checked_add(patience));
        if gives_up.is_some_and(|at| at <= now) {
            return Ok(End::Blocked(text));
        }
        if now >= start + timeout {
            return Ok(End::TimedOut(format!("not finished within --timeout: {text}")));
        }
        let left = gives_up.filter(|_| is_problem).map(|at| at - now);
        shown.update(&kubernetes.qualify(&text), is_problem, left, screen)?;
        // A countdown ticks, and a step that is late gets its advice.
        let next = now + if patience.is_some() { Duration::from_secs(1) } else { LATE / 6 };
        let _ = tokio::time::timeout_at(next.min(start + timeout), changes.next()).await;
    }
}

/// The step that the user sees. That is the first sentence of its message, because the others are advice for when it is late.
struct Shown {
    start: Instant,
    step: String,
    since: Instant,
    has_advice: bool,
}

impl Shown {
    fn new(start: Instant) -> Self {
        Self { start, step: String::new(), since: start, has_advice: false }
    }

    /// `left` is the time after which the command gives up.
    fn update(
        &mut self,
        message: &str,
        is_problem: bool,
        left: Option<Duration>,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (now, step) = (Instant::now(), message.split(". ").next().unwrap_or_default());
        let is_new = step != self.step;
        if is_new {
            (self.step, self.since, self.has_advice) = (step.to_owned(), now, false);
        }
        let seconds = |time: Duration| age(time.as_secs_f32().round() as i64);
        let countdown = left
            .map(|left| format!("giving up in {} unless this passes: ", seconds(left)))
            .unwrap_or_default();
        progress::show_on_terminal(&format!("{countdown}{step}"));
        let elapsed = seconds(now - self.start);
        if !self.has_advice && (is_problem || (now >= self.since + LATE && message != step)) {
            self.has_advice = true;
            return match screen.is_live() {
                true => screen.println(format!("{elapsed:>4}  {}", screen.style(false).wrap(message, 6))),
                false => screen.println(format!("{elapsed:>4}  {countdown}{message}")),
            };
        }
        if is_new && !screen.is_live() { screen.println(format!("{elapsed:>4}  {step}")) } else { Ok(()) }
    }
}

pub(super) fn cluster_changes(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Vec<Changes> {
    vec![changes::<EtcdCluster>(
        kubernetes,
        &cluster.namespace().unwrap_or_default(),
        named(&cluster.name_any()),
    )]
}

/// The same cluster, read again.
pub(super) async fn current(kubernetes: &Kubernetes, cluster: &EtcdCluster) -> Result<EtcdCluster, Failure> {
    let name = qualified_name(cluster);
    let found = Some(kubernetes.cluster(Some(&name)).await?).filter(|found| found.uid() == cluster.uid());
    found.ok_or_else(|| Failure::refused(format!("{name} was deleted and created again")))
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
        let unused = tower::service_fn(async |_| http::Response::builder().body(kube::client::Body::empty()));
        let kubernetes = Kubernetes::with_client(kube::Client::new(unused, "a"));
        let end =
            follow(&kubernetes, vec![ticks], Duration::from_secs(70), &mut Screen::plain(&mut out), next)
                .await
                .unwrap();
        (end, String::from_utf8(out).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_ends_the_wait_only_if_it_lasts_and_says_for_how_long() {
        let (waits, blocked) = (Step::Waits("a".into()), Step::Blocked("b".into(), Duration::from_secs(2)));
        let passing =
            vec![blocked.clone(), waits.clone(), blocked.clone(), blocked.clone(), Step::Done("c".into())];
        let b = "giving up in 2s unless this passes: b";
        assert_eq!(run(passing).await, (End::Done, format!("  0s  {b}\n  1s  a\n  2s  {b}\nc\n")));
        assert_eq!(run(vec![waits.clone(), blocked.clone()]).await.0, End::Blocked("b".into()));
        let mut other_patience = vec![Step::Blocked("b".into(), Duration::MAX); 5];
        other_patience.extend([blocked, Step::Done("c".into())]);
        assert_eq!(run(other_patience).await.0, End::Done);
        let timed_out = End::TimedOut("not finished within --timeout: a".into());
        assert_eq!(run(vec![waits]).await, (timed_out, "  0s  a\n".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pipe_gets_each_step_once_and_its_advice_only_when_it_is_late() {
        let step = |text: &str| Step::Waits(text.to_owned());
        let (_, text) = run(vec![step("a. Check A"), step("a. Check A"), step("b. Check B")]).await;
        assert_eq!(text, "  0s  a\n  2s  b\n 32s  b. Check B\n");
        assert!(
            matches!(run(vec![Step::Unread("it".into())]).await.0, End::Blocked(why) if why.contains("doctor"))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn every_printed_step_is_qualified() {
        let steps = vec![Step::Waits("kubectl logs b".into()), Step::Done("kubectl exec b".into())];
        assert_eq!(run(steps).await.1, "  0s  kubectl logs -n a b\nkubectl exec -n a b\n");
    }

    #[tokio::test(start_paused = true)]
    async fn neither_silence_nor_a_problem_with_endless_patience_ends_the_wait_before_the_timeout() {
        for step in [Step::Blocked("b".into(), Duration::MAX), Step::Waits(String::new())] {
            assert!(matches!(run(vec![step]).await.0, End::TimedOut(_)));
        }
    }
}
