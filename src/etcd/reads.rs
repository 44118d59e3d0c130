//! Member lists, Status and probes: hedged across members and bounded in time.

use std::{future::Future, time::Duration};

use etcd_operator_core::{
    etcd::{EtcdFailure, Heartbeat, MemberList, MemberStatus, Probe, Refusal},
    links::PeerMetrics,
    observed::Endpoint,
};
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    etcd::{Call, CallError, Etcd, verify},
    ports::EtcdReads,
    rpc::{Responder, Rpc},
};

/// How long one target may be silent before the next is asked as well. A healthy voter answers a linearizable list within a
/// few round trips and an fsync, so this allows for a slow disk. With many targets the delay is shorter, so that each is
/// asked within the deadline.
const HEDGE_DELAY: Duration = Duration::from_millis(750);

/// How long a probe waits for the read of a member that has no leader. The member is campaigning, which succeeds within a
/// round trip and an fsync if it has a quorum.
const ELECTION_WAIT: Duration = Duration::from_millis(500);

impl EtcdReads for Etcd {
    fn list<'a>(&'a self, targets: &'a [Endpoint]) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let deadline = self.read_deadline();
            first_answer(targets, self.deadlines().read, |target| async move {
                let (responder, list) =
                    self.read(target, deadline, Rpc::list).await.map_err(CallError::into_failure)?;
                verify(target, responder, false)?;
                Ok(list)
            })
            .await
        })
    }

    fn status<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<MemberStatus, EtcdFailure>> {
        Box::pin(async move {
            self.read(target, self.read_deadline(), Rpc::status).await.map_err(CallError::into_failure)
        })
    }

    fn linearizable_read<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move { self.served(target, self.read_deadline()).await.map(|_| ()) })
    }

    fn peers<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<PeerMetrics, EtcdFailure>> {
        Box::pin(crate::peers::read(self.dialer(), target))
    }

    fn monitor<'a>(
        &'a self,
        target: &'a Endpoint,
        on_heartbeat: &'a (dyn Fn(Heartbeat) + Send + Sync),
        growth: Option<crate::ports::Growth<'a>>,
    ) -> BoxFuture<'a, EtcdFailure> {
        Box::pin(crate::monitor::run(self, target, on_heartbeat, growth))
    }

    fn disconnect(&self, target: &Endpoint) {
        self.channels().forget(&target.pod_uid);
    }

    fn probe<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Probe> {
        Box::pin(async move {
            let deadline = self.read_deadline();
            let read = self.served(target, deadline);
            futures::pin_mut!(read);
            let status = self.read(target, deadline, Rpc::status);
            futures::pin_mut!(status);
            // If Status fails, the probe is over, whatever the read returns.
            let (status, early) = match futures::future::select(status, read.as_mut()).await {
                futures::future::Either::Left((status, _)) => (status, None),
                futures::future::Either::Right((served, status)) => (status.await, Some(served)),
            };
            let status = match status {
                Ok(status) => status,
                Err(failed) => {
                    tracing::debug!(member = %target.member, address = %target.address, failure = %failed, "the Status call failed");
                    let now = self.now();
                    if failed.is_silence() {
                        return Probe::Silent { at: now };
                    }
                    if let EtcdFailure::Tls(cause) = failed.into_failure() {
                        self.dialer().log_tls(&target.member, Some(cause));
                    }
                    return Probe::Unknown { since: now };
                }
            };
            self.dialer().log_tls(&target.member, None);
            let served = match early {
                Some(served) => served,
                None if status.is_learner => Err(EtcdFailure::Refused(Refusal::LearnerAsked)),
                None if status.leader.is_none() => timeout(ELECTION_WAIT, read)
                    .await
                    .unwrap_or_else(|_| Err(EtcdFailure::Ambiguous("no leader".into()))),
                None => read.await,
            };
            let served = match served {
                // The member was promoted between the two calls.
                Err(EtcdFailure::Refused(Refusal::LearnerAsked)) if !status.is_learner => {
                    Box::pin(self.served(target, deadline)).await
                }
                served => served,
            };
            let (status, served) = match served {
                // An election has just ended. The guard must know the winner, or it would skip a leader transfer.
                Ok(by) if status.leader.is_none() => {
                    match Box::pin(self.read(target, deadline, Rpc::status)).await {
                        Ok(again) => (again, Ok(by)),
                        Err(failed) => (status, Err(failed.into_failure())),
                    }
                }
                served => (status, served),
            };
            if matches!(served, Ok(Some(_))) {
                self.credentials().note_probe_allowed();
            }
            // Status and the read may have used two connections. Both answers must come from the same member.
            let expected = Responder { cluster_id: status.cluster_id, member_id: status.member_id };
            let linearizable = served.is_ok_and(|by| by.is_none_or(|by| by == expected));
            Probe::Answered { at: self.now(), status, linearizable }
        })
    }
}

impl Etcd {
    fn read_deadline(&self) -> Instant {
        Instant::now() + self.deadlines().read
    }

    /// One read over the member's pooled channel. A channel that returned no answer is dropped, so that the next probe dials
    /// again and does not wait on a dead connection.
    async fn read<T, F>(
        &self,
        target: &Endpoint,
        deadline: Instant,
        call: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, etcd_client::Error>> + Send,
    {
        let channel = self.channels().get(self.dialer(), target).map_err(CallError::NotSent)?.channel();
        // The server resets the stream at its timeout, which would hide that the member was silent.
        let limit = deadline.saturating_duration_since(Instant::now()) + Duration::from_millis(100);
        let result = match timeout_at(deadline, self.call(&Call { channel, target, limit }, call)).await {
            Ok(result) => result,
            Err(_) => {
                Err(CallError::TimedOut { member: target.member.clone(), after: self.deadlines().read })
            }
        };
        if let Err(failed) = &result
            && !failed.is_answer()
        {
            self.channels().forget(&target.pod_uid);
        }
        result
    }

    /// Makes a linearizable read and returns the member that served it. None if etcd refused the credentials: that happens
    /// after the read index is reached, so it proves the quorum too.
    async fn served(&self, target: &Endpoint, deadline: Instant) -> Result<Option<Responder>, EtcdFailure> {
        let mut answer = self.read(target, deadline, Rpc::linearizable_read).await;
        // etcd fails the reads that wait for an election at the moment at which it succeeds.
        if answer.as_ref().is_err_and(CallError::is_leader_change) {
            answer = self.read(target, deadline, Rpc::linearizable_read).await;
        }
        match answer {
            Ok(responder) => {
                verify(target, responder, false)?;
                Ok(Some(responder))
            }
            Err(failed) => {
                let answered = failed.is_answer();
                match failed.into_failure() {
                    EtcdFailure::Auth(..) if answered => Ok(None),
                    failure => Err(failure),
                }
            }
        }
    }
}

/// A hedged request. Asks the first target, and also the next whenever one fails or is silent for its share of `whole`. The
/// first answer wins, and the other calls are cancelled.
pub(crate) async fn first_answer<'a, T, F>(
    targets: &'a [Endpoint],
    whole: Duration,
    ask: impl Fn(&'a Endpoint) -> F,
) -> Result<T, EtcdFailure>
where
    F: Future<Output = Result<T, EtcdFailure>>,
{
    let share = HEDGE_DELAY.min(whole / u32::try_from(targets.len() + 1).unwrap_or(u32::MAX));
    let mut left = targets.iter();
    let mut asked = FuturesUnordered::new();
    let mut worst: Option<EtcdFailure> = None;
    loop {
        match left.next() {
            Some(target) => asked.push(ask(target)),
            None if asked.is_empty() => break,
            None => {}
        }
        let hedge = async {
            if left.len() == 0 { std::future::pending().await } else { tokio::time::sleep(share).await }
        };
        tokio::select! {
            biased;
            answer = asked.next() => match answer {
                Some(Ok(answer)) => return Ok(answer),
                Some(Err(failure)) => {
                    tracing::debug!(%failure, "the MemberList call failed on one member");
                    worst = Some(more_informative(worst, failure));
                }
                None => {}
            },
            () = hedge => {}
        }
    }
    Err(worst.unwrap_or_else(|| EtcdFailure::Unreachable("no member to ask".into())))
}

/// Of two failed reads, the one that says more about the cluster.
fn more_informative(old: Option<EtcdFailure>, new: EtcdFailure) -> EtcdFailure {
    let rank = |failure: &EtcdFailure| match failure {
        EtcdFailure::WrongPeer(_) => 6,
        EtcdFailure::Auth(..) => 5,
        EtcdFailure::Refused(Refusal::LearnerAsked) => 2,
        EtcdFailure::Refused(_) => 4,
        EtcdFailure::Ambiguous(_) => 3,
        EtcdFailure::Tls(_) => 1,
        EtcdFailure::Unreachable(_) => 0,
    };
    match old {
        Some(old) if rank(&old) >= rank(&new) => old,
        _ => new,
    }
}
