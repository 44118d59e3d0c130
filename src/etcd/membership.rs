//! Sends a membership change: to a verified member, once, and never again while the outcome is ambiguous. The guard has
//! already decided that the change is safe.

use std::{fmt, future::Future, time::Duration};

use etcd_operator_core::{
    etcd::{EtcdFailure, MemberList, Refusal},
    ids::{MemberId, PeerUrl},
    observed::Endpoint,
};
use etcd_operator_failpoints::{self as failpoints, Failpoint};
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    etcd::{Call, CallError, Etcd, verify},
    ports::{Added, EtcdWrites},
    rpc::{Changed, Channel, Responder, Rpc},
};

/// The part of a membership call's deadline that is reserved for the network. The server gets the remainder, so a change
/// that it could not propose in time (no leader) has expired there too.
const NETWORK_MARGIN: Duration = Duration::from_secs(1);

impl EtcdWrites for Etcd {
    fn add_learner<'a>(
        &'a self,
        voters: &'a [Endpoint],
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<Added, EtcdFailure>> {
        Box::pin(async move {
            let change = Change { effect: Failpoint::MemberAdd, subject: peer_url.to_string() };
            self.change(voters, &change, move |rpc| rpc.add_learner(peer_url)).await
        })
    }

    fn promote<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let change = Change { effect: Failpoint::MemberPromote, subject: id.to_string() };
            self.change(voters, &change, move |rpc| rpc.promote(id)).await
        })
    }

    fn update<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let change = Change { effect: Failpoint::MemberUpdate, subject: id.to_string() };
            self.change(voters, &change, move |rpc| rpc.update(id, peer_url)).await
        })
    }

    fn remove<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let change = Change { effect: Failpoint::MemberRemove, subject: id.to_string() };
            self.change(voters, &change, move |rpc| rpc.remove(id)).await
        })
    }

    fn move_leader<'a>(
        &'a self,
        leader: &'a Endpoint,
        to: MemberId,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let change = Change { effect: Failpoint::MoveLeader, subject: to.to_string() };
            self.change(std::slice::from_ref(leader), &change, move |rpc| rpc.move_leader(to)).await
        })
    }
}

struct Change {
    effect: Failpoint,
    /// The peer URL or member ID, for the trace.
    subject: String,
}

impl Etcd {
    /// Sends the change through the first voter that can take it. Dialling and verifying all voters may take one read
    /// deadline in total, the change itself one membership deadline.
    async fn change<T, F>(
        &self,
        voters: &[Endpoint],
        change: &Change,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Changed<T>> + Send,
    {
        let whole = self.deadlines().read;
        let until = Instant::now() + whole;
        let mut last = EtcdFailure::Unreachable("there is no voter to send the change to".into());
        for (n, target) in voters.iter().enumerate() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            // Each voter but the last gets half of the remaining time, so that one black hole leaves time for the others.
            let share = if n + 1 == voters.len() { left } else { left / 2 };
            // The guard has just probed the voter over this connection, and a new one would cost a TLS handshake.
            let pooled = async {
                // Without certificates, a new member could not be probed.
                self.dialer().tls(target)?;
                self.channels().get(self.dialer(), target)?.pin().await
            };
            let result = match self.verify_voter(pooled, target, share).await {
                Ok(channel) => self.send(channel, target, change, &send).await,
                Err(failure) => Err(failure),
            };
            match &result {
                Ok(_) => trace(change, target, &"done"),
                Err(failure) => trace(change, target, failure),
            }
            match result {
                Err(failure) if nothing_was_sent(&failure) => last = failure,
                result => return result,
            }
        }
        Err(last)
    }

    /// A new connection to this voter, with its cluster ID and member ID verified. The channel never reconnects.
    pub(crate) async fn connect_verified(
        &self,
        target: &Endpoint,
        share: Duration,
    ) -> Result<Channel, EtcdFailure> {
        self.verify_voter(self.dialer().single(target), target, share).await
    }

    /// The channel that `connect` returns, if this voter answers on it. It must be one that never reconnects.
    async fn verify_voter(
        &self,
        connect: impl Future<Output = Result<Channel, EtcdFailure>>,
        target: &Endpoint,
        share: Duration,
    ) -> Result<Channel, EtcdFailure> {
        let deadline = Instant::now() + share;
        let silent = || {
            EtcdFailure::Unreachable(format!(
                "member {} at {} did not report its ID within {share:?}; nothing was sent",
                target.member, target.address
            ))
        };
        let channel = timeout_at(deadline, connect).await.map_err(|_| silent())??;
        let call = Call { channel, target, limit: share };
        let status = match timeout_at(deadline, self.call(&call, Rpc::status)).await {
            Ok(Ok(status)) => status,
            Ok(Err(failed)) => {
                // The change itself was not sent, whatever happened to the Status call.
                return Err(match failed.into_failure() {
                    EtcdFailure::Ambiguous(text) => EtcdFailure::Unreachable(text),
                    EtcdFailure::Refused(refusal) => EtcdFailure::Unreachable(refusal.to_string()),
                    failure => failure,
                });
            }
            Err(_) => return Err(silent()),
        };
        let responder = Responder { cluster_id: status.cluster_id, member_id: status.member_id };
        verify(target, responder, true)?;
        if status.is_learner {
            return Err(EtcdFailure::Refused(Refusal::LearnerAsked));
        }
        Ok(call.channel)
    }

    async fn send<T, F>(
        &self,
        channel: Channel,
        target: &Endpoint,
        change: &Change,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Changed<T>> + Send,
    {
        let whole = self.deadlines().membership;
        let call = Call { channel, target, limit: whole.saturating_sub(NETWORK_MARGIN).max(whole / 2) };
        let _sent = failpoints::before(change.effect).await;
        trace(change, target, &"sent");
        let expires = Instant::now() + call.limit;
        let answer = timeout(whole, self.call(&call, send)).await;
        if failpoints::after(change.effect) {
            return Err(EtcdFailure::Ambiguous("failpoint: reply lost".into()));
        }
        let (responder, outcome) = match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(failed)) if failed.is_answer() || Instant::now() < expires => {
                return Err(failed.into_failure());
            }
            // The server resets the stream at its timeout.
            Ok(Err(_)) | Err(_) => {
                let expired = CallError::TimedOut { member: target.member.clone(), after: whole };
                return Err(expired.into_failure());
            }
        };
        match responder.map(|responder| verify(target, responder, true)) {
            None | Some(Ok(())) => Ok(outcome),
            // The change was sent, and `WrongPeer` would claim that it was not.
            Some(Err(wrong)) => {
                Err(EtcdFailure::Ambiguous(format!("an unexpected member answered: {wrong}")))
            }
        }
    }
}

/// Whether the failure proves that the change was not applied and never will be.
pub(crate) fn nothing_was_sent(failure: &EtcdFailure) -> bool {
    matches!(
        failure,
        EtcdFailure::Unreachable(_)
            | EtcdFailure::Tls(_)
            | EtcdFailure::WrongPeer(_)
            | EtcdFailure::Refused(Refusal::LearnerAsked)
    )
}

/// Logs one line with outcome "sent" for each change that is sent, and one with the result of the change or of the check
/// before it. A test that kills the process in between still finds the first line, and can match the trace with etcd's own
/// log of applied changes.
fn trace(change: &Change, target: &Endpoint, outcome: &dyn fmt::Display) {
    tracing::info!(
        target: "etcd_operator::membership",
        change = change.effect.name(),
        subject = change.subject,
        cluster_id = target.expected.cluster_id.map(tracing::field::display),
        member = %target.member,
        %outcome,
        "membership call"
    );
}
