//! When etcd's authentication is enabled, and how the root password is rotated.
//!
//! A password is written to the operator's own Secret before it is sent to etcd. So root's current password survives any
//! crash of the operator, and any change to the Secret that the spec names.
//!
//! If the spec names no Secret, the operator generates one. It invents a password only for an etcd that is known to have none.

use std::time::Duration;

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, unless_held},
    condition::ReasonMessage,
    etcd::{Probe, quorum},
    login::{Login, PasswordId, RootSource, SpecPassword, StoredPasswords},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    topics::auth::enabling,
};

/// How long a login may take before that is reported. A hundred times what a login needs on one core.
const SLOW_LOGIN: Duration = Duration::from_secs(10);

/// Stores the passwords, enables authentication and changes root's password, whatever else the cluster is doing.
pub(crate) fn decide(s: &ClusterSituation) -> Option<ClusterDecision> {
    let root = s.cluster.root.as_ref()?;
    let wanted = match root.wanted {
        SpecPassword::Unknown => return None,
        SpecPassword::Unusable(_) => None,
        SpecPassword::Usable(password) => Some(password),
    };
    let keep = match s.login {
        Login::Accepted(has) => {
            // A change that has begun may have reached etcd already, whatever the last login said. Keep that password until
            // it is confirmed.
            let begun = root.kept.next.filter(|_| root.kept.password == Some(has));
            StoredPasswords { password: Some(has), next: begun.or(wanted).filter(|next| *next != has) }
        }
        Login::Unknown if root.kept.password.is_none() => StoredPasswords { password: wanted, next: None },
        // Root may have any of the stored passwords.
        Login::Unknown | Login::Refused | Login::Unanswered => root.kept,
    };
    if keep != root.kept {
        return unless_held(s, ClusterAction::KeepPasswords(keep));
    }
    let set = due(s).and_then(|password| unless_held(s, ClusterAction::SetPassword(password)));
    set.or_else(|| unless_held(s, generate(s)?))
}

/// Creates the generated Secret if it is missing. A stored password goes back into it, so root's clients notice nothing.
fn generate(s: &ClusterSituation) -> Option<ClusterAction> {
    let root = s.cluster.root.as_ref().filter(|root| root.source == RootSource::Missing)?;
    let kept = root.kept.next.or(root.kept.password);
    // Adopted volumes may have a password. A member that serves without a login shows that they have none. A restore gives root
    // the generated password.
    let is_new = s.former.is_empty() && !s.members.iter().any(|m| m.member.had_data());
    let has_none = (enabling::is_pending(s) && is_new) || (enabling::is_off(s) && s.serving() > 0);
    (kept.is_some() || has_none).then_some(ClusterAction::GenerateRootSecret(kept))
}

/// The password to set in etcd now. Authentication is enabled as soon as the first member serves, and again if a user has
/// disabled it.
fn due(s: &ClusterSituation) -> Option<PasswordId> {
    let kept = s.cluster.root.as_ref()?.kept;
    // etcd is changed only through a member whose identity is recorded.
    let takes_it =
        |m: &MemberFacts| s.is_voter(m) && m.probe.serves() && m.member.recorded.member_id.is_some();
    let password = match s.login {
        Login::Accepted(has) => kept.next.filter(|next| *next != has),
        Login::Unknown => kept.next.or(kept.password).filter(|_| enabling::waits(s).is_none()),
        Login::Refused | Login::Unanswered => None,
    };
    password.filter(|_| s.is_formed() && s.members.iter().any(takes_it))
}

/// A cluster is not settled until etcd accepts the wanted password.
pub(crate) fn wait(s: &ClusterSituation) -> Option<ClusterDecision> {
    let root = s.cluster.root.as_ref()?;
    Some(ClusterDecision::Wait(match (s.login, &root.wanted) {
        (Login::Accepted(_), _) if due(s).is_none() => return None,
        (Login::Refused, _) => Wait::AuthCredentialsRejected,
        (Login::Unanswered, _) => Wait::NotKnownYet,
        (Login::Unknown, _) if root.source == RootSource::Missing && !root.was_enabled => Wait::InProgress,
        (Login::Unknown, SpecPassword::Unusable(_)) if due(s).is_none() => Wait::AuthCredentialsUnusable,
        (Login::Accepted(_) | Login::Unknown, _) => Wait::InProgress,
    }))
}

/// What is wrong with the operator's login, or with the password that the spec names.
pub(crate) fn problem(s: &ClusterSituation) -> Option<ReasonMessage> {
    let refused = s.login == Login::Refused;
    let unchanged = "Members keep running, but the operator cannot add, replace or restart members";
    let Some(root) = &s.cluster.root else {
        let message = format!(
            "etcd requires authentication, but spec.auth is not set. {unchanged}. Set spec.auth, with root's password in the Secret of rootCredentialsSecretRef, and with allowPlaintext if the members have no client TLS. Or run `kubectl etcd run {} --credentials-secret SECRET -- etcdctl auth disable` with that Secret, which lets every client in",
            s.cluster.name
        );
        return refused.then_some((Reason::AuthRequiredNotConfigured, message));
    };
    let kept = [root.kept.password, root.kept.next];
    let is_nowhere = |has| root.wanted != SpecPassword::Usable(has) && !kept.contains(&Some(has));
    match &root.wanted {
        SpecPassword::Unknown => None,
        _ if refused && root.is_withheld => {
            let message = format!(
                "etcd requires authentication, and the operator does not send root's password to members without TLS. {unchanged}. Set auth.allowPlaintext until they have TLS, and change the password afterwards"
            );
            Some((Reason::AuthRequiredNotConfigured, message))
        }
        _ if matches!(s.login, Login::Accepted(has) if is_nowhere(has)) => {
            let message = "no Secret holds root's current password. The operator has the password in memory and writes it to its own Secret. Do not restart the operator until this message is gone";
            Some((Reason::AuthCredentialsUnusable, message.to_owned()))
        }
        SpecPassword::Unusable(_) if root.source == RootSource::Missing => {
            let message = format!(
                "root has a password in etcd, and Secret {} does not exist. The operator generates no other password. {unchanged}. Put the password into a Secret under the key password, and name it in auth.rootCredentialsSecretRef",
                root.secret
            );
            let is_lost = (refused || root.was_enabled) && generate(s).is_none();
            is_lost.then_some((Reason::AuthCredentialsUnusable, message))
        }
        SpecPassword::Unusable(message) => {
            let effect = match s.login {
                Login::Accepted(_) => "The operator keeps using the previous password",
                Login::Refused | Login::Unanswered => unchanged,
                Login::Unknown if root.kept.password.is_some() => {
                    "The operator keeps using the previous password"
                }
                Login::Unknown if s.serving() > 0 => "Until then etcd runs without authentication",
                Login::Unknown => "The operator has not logged in to etcd yet",
            };
            let remedy = match root.source {
                RootSource::Named => "Correct the Secret, or its name in auth.rootCredentialsSecretRef",
                RootSource::Generated | RootSource::Missing => {
                    "Name a Secret with root's password in auth.rootCredentialsSecretRef, or move this one out of the way"
                }
            };
            let message = format!("{message}. {remedy}. {effect}");
            Some((Reason::AuthCredentialsUnusable, message))
        }
        SpecPassword::Usable(_) if refused => {
            let message = format!(
                "etcd refuses user root with the password in Secret {}. {unchanged}. Put the password that root has in etcd into the Secret",
                root.secret
            );
            Some((Reason::AuthCredentialsRejected, message))
        }
        SpecPassword::Usable(_) => None,
    }
}

/// The problem, if it keeps the operator from probing etcd.
pub(crate) fn locked_out(s: &ClusterSituation) -> Option<ReasonMessage> {
    problem(s).filter(|_| s.login == Login::Refused)
}

/// Why there is no password to enable authentication with.
pub(crate) fn unusable(s: &ClusterSituation) -> Option<ReasonMessage> {
    let root = s.cluster.root.as_ref()?;
    problem(s).filter(|_| s.login == Login::Unknown && root.kept.password.is_none())
}

/// Reports that etcd does not answer the operator's login, although a quorum of Pods is Ready.
pub(crate) fn slow_login(s: &ClusterSituation) -> Option<ReasonMessage> {
    let ready = || s.voters().filter(|m| m.pod.present().is_some_and(|pod| pod.ready));
    let waits =
        |m: &MemberFacts| matches!(m.probe, Probe::Unknown { since } if s.now.since(since) >= SLOW_LOGIN);
    let message = "etcd takes too long to confirm the operator's login. Members keep running, and the operator keeps trying. A login needs about 0.1 s of CPU and one write to disk. Check resources.limits.cpu and the latency of the volumes";
    let is_slow =
        s.login == Login::Unanswered && ready().count() >= quorum(s.voters().count()) && ready().any(waits);
    is_slow.then(|| (Reason::AuthLoginSlow, message.to_owned()))
}

/// What the operator is changing in etcd's authentication.
pub(crate) fn progress(s: &ClusterSituation) -> Option<String> {
    let what = match s.login {
        Login::Unknown => "authentication is being turned on",
        _ => "the password of root is being changed",
    };
    due(s)
        .map(|_| format!("{what}. If this lasts, see the operator's log"))
        .or_else(|| enabling::waits(s).map(str::to_owned))
}
