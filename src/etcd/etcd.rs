//! The client for one cluster, and what all of its calls share: tokens, timeouts and the identity check.

use std::{fmt, future::Future, sync::Arc, time::Duration};

use etcd_operator_core::{
    etcd::{AuthCause, EtcdFailure},
    ids::MemberName,
    observed::Endpoint,
    time::Time,
};
use tokio::time::timeout;

use crate::{
    channels::Channels,
    classify,
    credentials::{Credentials, Token},
    dial::{Deadlines, Dialer},
    metrics::{CallObserver, PendingCall},
    ports::{MemberReader, MembershipWriter},
    rpc::{Channel, Responder, Rpc},
};

/// Where the time of a [`etcd_operator_core::etcd::Probe`] comes from.
pub type Clock = Arc<dyn Fn() -> Time + Send + Sync>;

/// The client for one cluster. Cheap to create, because the whole process shares the channels.
pub struct Etcd {
    channels: Arc<Channels>,
    dialer: Dialer,
    credentials: Arc<dyn Credentials>,
    clock: Clock,
    observer: CallObserver,
}

impl Etcd {
    /// A client without credentials.
    pub fn new(channels: Arc<Channels>, dialer: Dialer, clock: Clock) -> Self {
        Self { channels, dialer, credentials: Arc::new(None), clock, observer: Arc::new(|_, _, _| {}) }
    }

    /// Sends these credentials with each call.
    #[must_use]
    pub fn with_credentials(mut self, credentials: Arc<dyn Credentials>) -> Self {
        self.credentials = credentials;
        self
    }

    /// Reports each finished call to `observer`.
    #[must_use]
    pub fn with_observer(self, observer: CallObserver) -> Self {
        Self { observer, ..self }
    }

    /// A copy with other credentials.
    pub(crate) fn clone_with(&self, credentials: Arc<dyn Credentials>) -> Self {
        Self {
            channels: self.channels.clone(),
            dialer: self.dialer.clone(),
            credentials,
            clock: self.clock.clone(),
            observer: self.observer.clone(),
        }
    }

    /// A copy that always sends this token and never logs in.
    pub(crate) fn with_token(&self, token: Option<Token>) -> Self {
        self.clone_with(Arc::new(token))
    }

    /// The reader and the writer for one guard. Only the guard gets the writer.
    pub fn into_ports(self) -> (MemberReader, MembershipWriter) {
        (MemberReader::new(Arc::new(self.clone_with(self.credentials.clone()))), MembershipWriter::new(self))
    }

    /// A reader without a writer.
    pub fn into_reader(self) -> MemberReader {
        MemberReader::new(Arc::new(self))
    }

    pub(crate) fn channels(&self) -> &Channels {
        &self.channels
    }

    pub(crate) fn credentials(&self) -> &dyn Credentials {
        &*self.credentials
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    pub(crate) fn deadlines(&self) -> &Deadlines {
        self.dialer.deadlines()
    }

    pub(crate) fn now(&self) -> Time {
        (self.clock)()
    }

    /// Makes one call with the current token. If the token is refused or missing, gets a new one and retries once. That is
    /// safe because etcd checks the token before it handles the request.
    pub(crate) async fn call<T, F>(
        &self,
        call: &Call<'_>,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, etcd_client::Error>> + Send,
    {
        let failed = |error| CallError::Rpc { member: call.target.member.clone(), error };
        let mut token = self.credentials.token(call.target, None).await.map_err(CallError::NotSent)?;
        let mut fresh = false;
        loop {
            let rpc = Rpc::new(call.channel.clone(), token.as_ref(), call.limit).map_err(|e| {
                CallError::NotSent(EtcdFailure::Auth(AuthCause::Other, e.message().to_owned()))
            })?;
            let open = PendingCall::new(&self.observer, rpc.method());
            let answer = send(rpc).await;
            open.answered(&answer);
            match answer {
                Err(etcd_client::Error::GRpcStatus(status))
                    if !fresh && classify::login_helps(&status, token.is_some()) =>
                {
                    let another = match &token {
                        Some(refused) => self.credentials.token(call.target, Some(refused)).await,
                        None => self.credentials.required().await,
                    };
                    match another {
                        Ok(another) if another != token => (token, fresh) = (another, true),
                        // etcd's error is more useful than the failure to get another token.
                        _ => return Err(failed(etcd_client::Error::GRpcStatus(status))),
                    }
                }
                result => return result.map_err(failed),
            }
        }
    }

    /// [`Etcd::call`] that times out after `call.limit`.
    pub(crate) async fn timed_call<T, F>(
        &self,
        call: &Call<'_>,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>> + Send,
    {
        let answer = timeout(call.limit, self.call(call, send)).await;
        let expired = |_| Err(CallError::TimedOut { member: call.target.member.clone(), after: call.limit });
        answer.unwrap_or_else(expired).map_err(CallError::into_failure)
    }

    /// [`Etcd::timed_call`] over the member's pooled channel.
    pub(crate) async fn pooled_call<T, F>(
        &self,
        target: &Endpoint,
        limit: Duration,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>> + Send,
    {
        let channel = self.channels.get(&self.dialer, target)?.channel();
        self.timed_call(&Call { channel, target, limit }, send).await
    }

    /// [`Etcd::timed_call`] over its own connection, whose pings keep a tunnel open and notice when it is silent.
    pub(crate) async fn long_call<T, F>(
        &self,
        target: &Endpoint,
        limit: Duration,
        send: impl Fn(Rpc) -> F + Send + Sync,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>> + Send,
    {
        let channel = self.dialer.single(target).await?;
        self.timed_call(&Call { channel, target, limit }, send).await
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("dialer", &self.dialer).finish_non_exhaustive()
    }
}

/// Where a call goes, and its timeout.
pub(crate) struct Call<'a> {
    pub(crate) channel: Channel,
    pub(crate) target: &'a Endpoint,
    /// The timeout, which is also sent to the server.
    pub(crate) limit: Duration,
}

/// How one call failed, before it is classified as an [`EtcdFailure`].
#[derive(Debug)]
pub(crate) enum CallError {
    /// Nothing was sent.
    NotSent(EtcdFailure),
    /// etcd or the connection returned an error.
    Rpc { member: MemberName, error: etcd_client::Error },
    /// The client's own timeout expired.
    TimedOut { member: MemberName, after: Duration },
}

impl CallError {
    pub(crate) fn into_failure(self) -> EtcdFailure {
        match self {
            CallError::NotSent(failure) => failure,
            CallError::Rpc { member, error } => named(&member, classify::classify(&error)),
            CallError::TimedOut { member, after } => {
                EtcdFailure::Ambiguous(format!("member {member} did not answer within {after:?}"))
            }
        }
    }

    /// Whether the member was silent: no connection, or no answer in time.
    pub(crate) fn is_silence(&self) -> bool {
        match self {
            CallError::TimedOut { .. } => true,
            CallError::Rpc { error: etcd_client::Error::GRpcStatus(status), .. } => {
                classify::is_silence(status)
            }
            CallError::Rpc { .. } | CallError::NotSent(_) => false,
        }
    }

    pub(crate) fn is_leader_change(&self) -> bool {
        let CallError::Rpc { error: etcd_client::Error::GRpcStatus(status), .. } = self else { return false };
        classify::is_leader_change(status)
    }

    /// Whether etcd itself answered with an error.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            CallError::Rpc { error: etcd_client::Error::GRpcStatus(status), .. } => {
                classify::is_answer(status)
            }
            CallError::Rpc { .. } | CallError::NotSent(_) | CallError::TimedOut { .. } => false,
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::NotSent(failure) => failure.fmt(f),
            CallError::Rpc { member, error } => write!(f, "member {member}: {}", classify::classify(error)),
            CallError::TimedOut { member, after } => {
                write!(f, "member {member} did not answer within {after:?}")
            }
        }
    }
}

/// Prefixes the failure's message, if it has one, with the member's name.
fn named(member: &MemberName, failure: EtcdFailure) -> EtcdFailure {
    let with = |text: String| format!("member {member}: {text}");
    match failure {
        EtcdFailure::Ambiguous(text) => EtcdFailure::Ambiguous(with(text)),
        EtcdFailure::Unreachable(text) => EtcdFailure::Unreachable(with(text)),
        EtcdFailure::Auth(cause, text) => EtcdFailure::Auth(cause, with(text)),
        EtcdFailure::Tls(text) => EtcdFailure::Tls(with(text)),
        other @ (EtcdFailure::Refused(_) | EtcdFailure::WrongPeer(_)) => other,
    }
}

/// Checks the responder against the recorded cluster ID and member ID. For a change (`strict`) both must be recorded. A read
/// compares only those that are.
pub(crate) fn verify(target: &Endpoint, responder: Responder, strict: bool) -> Result<(), EtcdFailure> {
    let Endpoint { member, address, expected, .. } = target;
    let wrong = |text: String| Err(EtcdFailure::WrongPeer(text));
    match expected.cluster_id {
        Some(id) if id != responder.cluster_id => {
            return wrong(format!(
                "member {member} at {address} reports cluster ID {}, but {id} is recorded. The request was not sent",
                responder.cluster_id
            ));
        }
        None if strict => {
            return wrong(format!(
                "no cluster ID is recorded for member {member}, so nothing may be changed through it"
            ));
        }
        _ => {}
    }
    match expected.member_id {
        Some(id) if id != responder.member_id => wrong(format!(
            "member {member} at {address} answers as member {}, recorded is {id}; nothing was done there",
            responder.member_id
        )),
        None if strict => wrong(format!(
            "no member ID is recorded for member {member}, so nothing may be changed through it"
        )),
        _ => Ok(()),
    }
}
