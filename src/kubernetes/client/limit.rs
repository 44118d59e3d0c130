//! Limits the concurrent calls to the API server, reads and writes together.
//!
//! Each call in flight has its own TLS connection. When a whole fleet is reconciled at once, thousands of calls would take
//! the memory and threads that the Lease renewal needs. The Lease, the watches and Events bypass the limit: they are few,
//! and the Lease must never wait.

use std::{fmt, future::Future, pin::pin, sync::Arc, time::Duration};

use etcd_operator_core::time::timeouts;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use crate::client::{
    deadline,
    error::{ApiFailure, Call},
};

/// Longest wait for a permit. It counts towards the call's timeout: restarts and recoveries rely on no write landing
/// later than that after its decision.
const MAX_WAIT: Duration = Duration::from_secs(timeouts::API_CALL.as_secs() / 2);

/// How long a call may hold its permit. A call that hangs, for example on a webhook that is down, continues without the
/// permit and stops blocking others. At most five calls for each permit are therefore in flight, or 17 slow writes.
const MAX_HOLD: Duration = Duration::from_secs(timeouts::API_CALL.as_secs() / 5);

/// The limit of the whole process. Clones share it.
#[derive(Clone)]
pub struct CallLimiter {
    permits: Arc<Semaphore>,
    delayed: Arc<dyn Fn() + Send + Sync>,
}

impl CallLimiter {
    /// Allows `limit` calls at once. `delayed` is called for each call that has to wait.
    pub fn new(limit: usize, delayed: impl Fn() + Send + Sync + 'static) -> Self {
        Self { permits: Arc::new(Semaphore::new(limit)), delayed: Arc::new(delayed) }
    }

    /// Waits for a permit, in FIFO order.
    pub(crate) async fn acquire(&self) -> Result<CallPermit, ApiFailure> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(CallPermit { waited: Duration::ZERO, permit });
        }
        (self.delayed)();
        let began = Instant::now();
        match timeout(MAX_WAIT, self.permits.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(CallPermit { waited: began.elapsed(), permit }),
            Ok(Err(_)) | Err(_) => Err(ApiFailure::TooManyCalls),
        }
    }
}

impl fmt::Debug for CallLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Calls({} free)", self.permits.available_permits())
    }
}

/// The permit for one call.
pub(crate) struct CallPermit {
    waited: Duration,
    permit: OwnedSemaphorePermit,
}

impl CallPermit {
    /// Makes the call, within [`timeouts::API_CALL`].
    pub(crate) fn run<T>(
        self,
        call: Call,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> impl Future<Output = Result<T, ApiFailure>> {
        self.run_within(timeouts::API_CALL, call, request)
    }

    /// Makes the call, within the part of `limit` that the wait has left.
    pub(crate) async fn run_within<T>(
        self,
        limit: Duration,
        call: Call,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, ApiFailure> {
        let mut answer = pin!(deadline(call, limit.saturating_sub(self.waited), request));
        if let Ok(answer) = timeout(MAX_HOLD, &mut answer).await {
            // Holding the permit slows the whole process down in proportion to the throttled calls.
            let delay = answer.as_ref().err().map(ApiFailure::retry_after).unwrap_or_default().min(MAX_HOLD);
            if !delay.is_zero() {
                tokio::spawn(async move {
                    sleep(delay).await;
                    drop(self.permit);
                });
            }
            return answer;
        }
        drop(self.permit);
        answer.await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use etcd_operator_failpoints::Failpoint;
    use futures::future::join_all;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;
    use crate::{
        access::{reader::Reader, writer::Writer},
        fake_api::{FakeApi, Fault, RecordedRequest},
        leader::{
            lease::{LeaseLoop, Ownership},
            settings::{DURATION, LeaseSettings, RENEW_EVERY},
            slow_writes::REMEMBERED,
        },
    };

    fn pod(name: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"namespace": "ns", "name": name}})).unwrap()
    }

    fn creates(request: &RecordedRequest, name: &str) -> bool {
        request.body["metadata"]["name"] == name
    }

    #[tokio::test(start_paused = true)]
    async fn a_fleet_that_wakes_up_at_once_has_no_more_calls_under_way_than_allowed() {
        let (api, waited) = (FakeApi::default(), Arc::new(AtomicUsize::new(0)));
        api.faults(|_| Fault::Slow(Duration::from_millis(20)));
        let count = waited.clone();
        let calls = CallLimiter::new(50, move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let writer = Writer::new(api.client(), Ownership::without_lease(), calls.clone());
        let reader = Reader::new(api.client(), calls);
        let writes = join_all((0..1_000).map(|n| {
            let (writer, pod) = (writer.clone(), pod(&format!("p{n}")));
            async move { writer.create(Failpoint::CreatePod, &pod).await }
        }));
        let reads = join_all((0..1_000).map(|_| reader.get::<Pod>("ns", "other")));
        let began = Instant::now();
        let (writes, reads) = futures::join!(writes, reads);
        assert!(writes.iter().all(Result::is_ok) && reads.iter().all(Result::is_ok));
        assert_eq!(api.most_at_once(), 50);
        assert_eq!(waited.load(Ordering::Relaxed), 1_950);
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_gets_no_permit_is_not_sent_and_is_not_ambiguous() {
        let api = FakeApi::default();
        api.faults(|_| Fault::Hang);
        let writer = Writer::new(api.client(), Ownership::without_lease(), CallLimiter::new(1, || {}));
        let (first, last) = (pod("first"), pod("last"));
        let began = Instant::now();
        let before = join_all((0..3).map(|_| writer.create(Failpoint::CreatePod, &first)));
        let (before, last) = futures::join!(before, async {
            let outcome = writer.create(Failpoint::CreatePod, &last).await;
            assert_eq!(began.elapsed().as_secs(), MAX_WAIT.as_secs());
            outcome
        });
        assert!(before.iter().all(|call| matches!(call, Err(ApiFailure::Ambiguous(_)))), "{before:?}");
        assert_eq!(last, Err(ApiFailure::TooManyCalls));
        assert!(!api.take_log().iter().any(|request| creates(request, "last")));
    }

    #[tokio::test(start_paused = true)]
    async fn each_throttled_call_holds_its_permit_for_a_while() {
        let (calls, began) = (CallLimiter::new(2, || {}), Instant::now());
        let mut seconds = Vec::new();
        for _ in 0..6 {
            let status = serde_json::from_value(json!({"code": 429, "details": {"retryAfterSeconds": 1}}));
            let refusal = async { Err::<(), _>(kube::Error::Api(status.unwrap())) };
            assert!(calls.acquire().await.unwrap().run(Call::Write, refusal).await.is_err());
            seconds.push(began.elapsed().as_secs());
        }
        assert_eq!(seconds, [0, 0, 1, 1, 2, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_hang_keep_the_others_waiting_for_two_seconds_only() {
        let api = FakeApi::default();
        api.faults(|request| if creates(request, "hangs") { Fault::Hang } else { Fault::None });
        let writer = Writer::new(api.client(), Ownership::without_lease(), CallLimiter::new(50, || {}));
        let (hangs, fine) = (pod("hangs"), pod("fine"));
        let began = Instant::now();
        let hanging = join_all((0..50).map(|_| writer.create(Failpoint::CreatePod, &hangs)));
        let (hanging, ()) = futures::join!(hanging, async {
            assert!(writer.create(Failpoint::CreatePod, &fine).await.is_ok());
            assert_eq!(began.elapsed().as_secs(), 2);
        });
        assert!(hanging.iter().all(|call| matches!(call, Err(ApiFailure::Ambiguous(_)))), "{hanging:?}");
        assert_eq!(began.elapsed().as_secs(), timeouts::API_CALL.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_and_the_call_together_take_no_longer_than_a_call_may() {
        let api = FakeApi::default();
        api.faults(|request| {
            if creates(request, "first") { Fault::Slow(Duration::from_secs(4)) } else { Fault::LoseReply }
        });
        let writer = Writer::new(api.client(), Ownership::without_lease(), CallLimiter::new(1, || {}));
        let (first, second) = (pod("first"), pod("second"));
        let began = Instant::now();
        let (_, second) = futures::join!(
            writer.create(Failpoint::CreatePod, &first),
            writer.create(Failpoint::CreatePod, &second)
        );
        assert!(matches!(second, Err(ApiFailure::Ambiguous(_))), "{second:?}");
        assert_eq!(began.elapsed().as_secs(), timeouts::API_CALL.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn ownership_is_checked_after_the_wait_for_a_permit_and_the_lease_never_waits() {
        let api = FakeApi::default();
        let settings = LeaseSettings {
            namespace: "o".into(),
            name: "l".into(),
            identity: "a".into(),
            ..Default::default()
        };
        let seat = LeaseLoop::start(api.client(), settings);
        let writer = Writer::new(api.client(), seat.acquired().await, CallLimiter::new(1, || {}));
        let is_lease = |request: &RecordedRequest| request.path.contains("leases");
        api.faults(move |request| if is_lease(request) { Fault::None } else { Fault::Hang });
        for _ in 0..6 {
            assert!(writer.create(Failpoint::CreatePod, &pod("hangs")).await.is_err());
        }
        assert!(writer.ownership().valid_for(timeouts::API_CALL), "it was renewed all the time");
        // The Lease is short again, and its renewal is due.
        sleep(REMEMBERED).await;
        while writer.ownership().valid_for(DURATION - RENEW_EVERY) {
            sleep(Duration::from_millis(100)).await;
        }

        api.take_log();
        api.faults(
            move |request| if is_lease(request) { Fault::Hang } else { Fault::Slow(MAX_WAIT / 10 * 9) },
        );
        let (first, second) = (pod("first"), pod("second"));
        let (first, second) = futures::join!(
            writer.create(Failpoint::CreatePod, &first),
            writer.create(Failpoint::CreatePod, &second)
        );
        assert!(first.is_ok(), "{first:?}");
        assert_eq!(second, Err(ApiFailure::NotOwner));
        assert!(!api.take_log().iter().any(|request| creates(request, "second")));
    }
}
