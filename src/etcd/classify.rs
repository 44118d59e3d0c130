//! Classifies etcd's errors by what may have happened to the cluster.
//!
//! The gRPC code alone cannot distinguish a refusal from an ambiguous outcome: etcd returns Unavailable both for "unhealthy
//! cluster" (refused, nothing done) and for "request timed out" (may still be applied). So the message decides first and the
//! code second. An unknown message is ambiguous.

use std::{error::Error, io};

use etcd_operator_core::{
    etcd::{AuthCause, EtcdFailure, Refusal},
    observed::Endpoint,
};
use etcd_operator_pki::Untrusted;
use tonic::{Code, ConnectError, Status};

/// What one of etcd's error messages means.
enum Outcome {
    /// Not applied, and never will be.
    No(Refusal),
    /// Not applied, because of the credentials.
    Auth(AuthCause),
    /// May have been applied, or may still be.
    Ambiguous,
}
use Outcome::{Ambiguous, Auth, No};

/// Every text that 3.5, 3.6 and 3.7 can answer to the calls we make, without its `etcdserver: ` in
/// front. The texts are the same in all three; what differs is the code:
///
/// - "rpc not supported for learner", "not capable" and "cluster version not found during
///   downgrade" are Unavailable in 3.5 and FailedPrecondition since 3.6;
/// - "request canceled" is spelt "cancelled" and comes as Unknown before 3.7 where etcd's own
///   forwarding to the leader was cancelled.
///
/// "request timed out, leader transfer took too long" comes as Unknown in all.
fn outcome(text: &str) -> Option<Outcome> {
    Some(match text {
        "unhealthy cluster" => No(Refusal::UnhealthyCluster),
        "re-configuration failed due to not enough started members" => No(Refusal::NotEnoughStarted),
        "can only promote a learner member which is in sync with leader" => No(Refusal::LearnerNotReady),
        "can only promote a learner member" => No(Refusal::NotLearner),
        "too many learner members in cluster" => No(Refusal::TooManyLearners),
        "Peer URLs already exists" => No(Refusal::PeerUrlExists),
        "member ID already exist" => No(Refusal::MemberIdExists),
        "member not found" => No(Refusal::MemberNotFound),
        "rpc not supported for learner" => No(Refusal::LearnerAsked),
        "bad leader transferee" => No(Refusal::BadLeaderTransferee),
        "not leader" => No(Refusal::NotLeader),
        "mvcc: database space exceeded" | "no space" => No(Refusal::NoSpace),
        "corrupt cluster" => No(Refusal::Corrupt),
        "mvcc: required revision has been compacted" => No(Refusal::Compacted),
        "user name already exists" => No(Refusal::UserExists),
        "role name already exists" => No(Refusal::RoleExists),
        "no inflight downgrade job" => No(Refusal::NoDowngrade),

        "not capable"
        | "given member URLs are invalid"
        | "cluster ID mismatch"
        | "too many requests"
        | "request is too large"
        | "cluster has a downgrade job in progress"
        | "cluster version not found during downgrade"
        | "invalid downgrade target version"
        | "invalid client api version"
        | "key is not provided"
        | "mvcc: required revision is a future revision"
        | "role name not found"
        | "role is not granted to the user"
        | "permission is not granted to the role"
        | "root user does not exist"
        | "root user does not have root role"
        | "invalid auth management"
        | LIST_TOO_LONG => No(Refusal::Other(text.to_owned())),

        AUTH_IS_OFF => Auth(AuthCause::Disabled),
        "authentication failed, invalid user ID or password" => Auth(AuthCause::WrongPassword),
        "authentication failed, password was given for no password user" => Auth(AuthCause::NoPassword),
        "user name not found" | "user not found" => Auth(AuthCause::UnknownUser),
        "invalid auth token"
        | "revision of auth store is old"
        | "user name is empty"
        | "permission denied" => Auth(AuthCause::Other),

        "no leader"
        | "leader changed"
        | "server stopped"
        | "request canceled"
        | "request cancelled"
        | "context deadline exceeded" => Ambiguous,
        _ if text.starts_with("request timed out") => Ambiguous,
        _ => return None,
    })
}

/// etcd's error for a login while authentication is off.
pub(crate) const AUTH_IS_OFF: &str = "authentication is not enabled";
/// In tonic's error for a response that exceeds our limit.
const OVERSIZED: &str = "message length too large";

/// The error for a member list that is too long to read. It is treated as a refusal by etcd, because it proves that etcd
/// answers.
const LIST_TOO_LONG: &str = "etcd's member list is longer than 64 KiB and is not read. No member is added or removed meanwhile. Look for members that do not belong to the cluster with `kubectl etcd run CLUSTER -- etcdctl member list`, and remove them. A removed member can never rejoin with its data";

/// Replaces tonic's error for an oversized response, which would count as no answer.
pub(crate) fn explain_oversized_list(status: Status) -> Status {
    if is_oversized(&status) { Status::out_of_range(format!("etcdserver: {LIST_TOO_LONG}")) } else { status }
}

/// Whether an answer has exceeded our limit. tonic has no specific code for this.
pub(crate) fn is_oversized(status: &Status) -> bool {
    status.code() == Code::OutOfRange && status.message().contains(OVERSIZED)
}

/// A failed read or write of keys that the caller can correct.
#[derive(PartialEq, Eq)]
pub(crate) enum KeysFailure {
    LeaseMissing,
    LeaseExists,
    Oversized,
}

impl KeysFailure {
    /// None for any other failure. Neither etcd nor tonic has a code for these.
    pub(crate) fn of(failure: &EtcdFailure) -> Option<Self> {
        let EtcdFailure::Ambiguous(text) = failure else { return None };
        let known = [
            ("lease not found", Self::LeaseMissing),
            ("lease already exists", Self::LeaseExists),
            (OVERSIZED, Self::Oversized),
        ];
        known.into_iter().find(|(words, _)| text.contains(words)).map(|(_, failure)| failure)
    }
}

/// What an error of etcd-client means for the cluster.
pub fn classify(error: &etcd_client::Error) -> EtcdFailure {
    match error {
        etcd_client::Error::GRpcStatus(status) => classify_status(status),
        etcd_client::Error::TransportError(e) => {
            transport(e).unwrap_or_else(|| EtcdFailure::Ambiguous(chain(e)))
        }
        // etcd-client rejected the arguments before it sent anything.
        etcd_client::Error::InvalidArgs(text) => EtcdFailure::Unreachable(text.clone()),
        other => EtcdFailure::Ambiguous(other.to_string()),
    }
}

/// What a gRPC status means for the cluster.
pub fn classify_status(status: &Status) -> EtcdFailure {
    let message = status.message();
    let text = etcd_message(status).unwrap_or(message);
    match outcome(text) {
        Some(No(refusal)) => return EtcdFailure::Refused(refusal),
        Some(Auth(cause)) => return EtcdFailure::Auth(cause, text.to_owned()),
        Some(Ambiguous) => return EtcdFailure::Ambiguous(text.to_owned()),
        None => {}
    }
    if let Some(failure) = transport(status) {
        return failure;
    }
    match status.code() {
        // The server does not know the method, so it cannot have carried it out.
        Code::Unimplemented => EtcdFailure::Refused(Refusal::Other(message.to_owned())),
        code => EtcdFailure::Ambiguous(format!("{code:?}: {}", chain(status))),
    }
}

/// Whether a new login may help. etcd refused the call before handling it.
pub(crate) fn login_helps(status: &Status, had_token: bool) -> bool {
    let stale = matches!(etcd_message(status), Some("invalid auth token" | "revision of auth store is old"));
    stale || (!had_token && matches!(classify_status(status), EtcdFailure::Auth(..)))
}

/// Whether etcd failed a read because a new leader was elected while it waited.
pub(crate) fn is_leader_change(status: &Status) -> bool {
    etcd_message(status) == Some("leader changed")
}

/// The message of an error that comes from etcd itself. For some calls, 3.5 passes on the errors of its auth store
/// unchanged.
fn etcd_message(status: &Status) -> Option<&str> {
    let message = status.message();
    message.strip_prefix("etcdserver: ").or_else(|| message.strip_prefix("auth: "))
}

/// Why a connection could not be made.
pub(crate) fn connect_error(error: &(dyn Error + 'static), target: &Endpoint) -> EtcdFailure {
    let text = format!("member {} at {}: {}", target.member, target.address, chain(error));
    if sources(error).any(is_tls) { EtcdFailure::Tls(text) } else { EtcdFailure::Unreachable(text) }
}

/// Whether the member is silent: no connection, or no answer in time. A TLS error does not count. Nor does a broken
/// connection, which may mean that the server uses TLS and the client does not. If the process is gone, the next probe fails
/// to connect.
pub(crate) fn is_silence(status: &Status) -> bool {
    !sources(status).any(is_tls)
        && sources(status).any(|e| e.is::<ConnectError>() || e.is::<tonic::TimeoutExpired>())
}

/// Whether etcd itself answered, if only with an error, so that the connection is good.
pub(crate) fn is_answer(status: &Status) -> bool {
    etcd_message(status).is_some()
}

/// The failures that prove that the request was never handled, because there was no connection.
fn transport(error: &(dyn Error + 'static)) -> Option<EtcdFailure> {
    let connecting = sources(error).any(|e| e.is::<ConnectError>());
    // On an established connection, only a handshake alert proves that.
    if sources(error).any(if connecting { is_tls } else { is_handshake_alert }) {
        return Some(EtcdFailure::Tls(chain(error)));
    }
    connecting.then(|| EtcdFailure::Unreachable(chain(error)))
}

fn is_tls(error: &(dyn Error + 'static)) -> bool {
    error.is::<rustls::Error>() || error.is::<Untrusted>() || is_handshake_alert(error)
}

/// With TLS 1.3 a client learns only after its first bytes that the server did not accept its
/// certificate. A server sends these alerts during the handshake alone, before it reads a request.
/// The h2 crate keeps nothing of such an error but its text.
fn is_handshake_alert(error: &(dyn Error + 'static)) -> bool {
    handshake_alert(error).is_some()
}

/// What such an alert means when etcd sends it.
fn handshake_alert(error: &(dyn Error + 'static)) -> Option<&'static str> {
    use rustls::AlertDescription as A;
    const REFUSED: &str = "etcd refuses the client certificate. Its log has the cause";
    let text = error.to_string();
    [
        (A::CertificateRequired, "etcd requires a client certificate"),
        (A::BadCertificate, REFUSED),
        (A::UnsupportedCertificate, REFUSED),
        (A::CertificateRevoked, REFUSED),
        (A::CertificateExpired, "the client certificate has expired or is not valid yet"),
        (A::CertificateUnknown, REFUSED),
        (A::UnknownCA, "etcd does not trust the CA of the client certificate"),
        (A::AccessDenied, REFUSED),
        (A::HandshakeFailure, "etcd aborted the TLS handshake. Its log has the cause"),
    ]
    .into_iter()
    .find(|(alert, _)| text.ends_with(&rustls::Error::AlertReceived(*alert).to_string()))
    .map(|(_, outcome)| outcome)
}

/// The error and all its sources. `io::Error::source` skips the wrapped error, so that one is put back in.
fn sources<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&e| {
        match e.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(held) => Some(held as &(dyn Error + 'static)),
            None => e.source(),
        }
    })
}

/// The error's text with those of its sources, each once.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut parts: Vec<String> = Vec::new();
    for e in sources(error) {
        let text = match e.downcast_ref::<Status>() {
            Some(status) => status.message().to_owned(),
            None => e.to_string(),
        };
        if !text.is_empty() && !parts.iter().any(|p| p.contains(&text)) {
            parts.push(text);
        }
    }
    parts.extend(sources(error).find_map(handshake_alert).map(str::to_owned));
    parts.join(": ")
}

#[cfg(test)]
mod tests;
