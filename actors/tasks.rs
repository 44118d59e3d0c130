//! An actor's background tasks. Each task sends a message when it finishes or panics. Otherwise the actor would wait forever
//! without failing.

use std::{future::Future, time::Duration};

use etcd_operator_core::time::timeouts;
use etcd_operator_kubernetes::client::{
    error::{ApiFailure, Call},
    supervisor::catch_panic,
};
use ractor::{ActorRef, Message};
use tokio::task::JoinSet;
use tracing::Instrument;

/// Backstop in case a call never returns. An action makes at most five calls to the API server (GET, LIST, GET, POST,
/// PATCH), and each call has its own timeout.
const LIMIT: Duration =
    Duration::from_secs(4 * timeouts::API_CALL.as_secs() + 2 * timeouts::SLOW_WRITE.as_secs());

/// Dropping it aborts the running tasks.
#[derive(Debug, Default)]
pub(crate) struct Tasks(JoinSet<()>);

impl Tasks {
    /// Spawns `task` and sends `done(result)` to `actor`, or `panicked(message)` if the task panics.
    pub(crate) fn run<M: Message, T: Send + 'static>(
        &mut self,
        actor: &ActorRef<M>,
        task: impl Future<Output = T> + Send + 'static,
        done: impl FnOnce(T) -> M + Send + 'static,
        panicked: fn(String) -> M,
    ) {
        self.reap();
        let actor = actor.clone();
        let task = async move {
            let reply = match catch_panic(task).await {
                Ok(result) => done(result),
                Err(fault) => panicked(fault),
            };
            let _ = actor.cast(reply);
        };
        self.0.spawn(task.in_current_span());
    }

    /// Frees the finished tasks. Their results were sent as messages.
    pub(crate) fn reap(&mut self) {
        while self.0.try_join_next().is_some() {}
    }
}

/// Times out an API call after [`LIMIT`].
pub(crate) async fn bounded<T>(
    call: Call,
    effect: impl Future<Output = Result<T, ApiFailure>>,
) -> Result<T, ApiFailure> {
    tokio::time::timeout(LIMIT, effect).await.unwrap_or_else(|_| {
        Err(ApiFailure::unanswered(call, format!("not finished within {} s", LIMIT.as_secs())))
    })
}
