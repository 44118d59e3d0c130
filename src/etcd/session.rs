//! The operator's login to one cluster, and changes to the password of its root user.
//!
//! All calls share one login. It is made when etcd first requires one, and again when etcd refuses the token: etcd forgets a
//! token after five minutes without use, and a member forgets it on restart. A login costs etcd a tenth of a second of CPU.
//! Under a low CPU limit that takes longer than any caller can wait, so a login runs as a task that outlives its caller.
//!
//! While a JWT key is replaced, members refuse each other's tokens. So a member that has refused one is asked for the next, and
//! keeps it.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_client::Client;
use etcd_operator_core::{
    etcd::{AuthCause, EtcdFailure, Refusal},
    ids::MemberName,
    login::{Login, Password, PasswordId},
    observed::Endpoint,
    topics::auth::open_watches,
};
use etcd_operator_failpoints::{self as failpoints, Failpoint};
use futures::future::BoxFuture;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, timeout, timeout_at},
};
use tracing::Instrument as _;

use crate::{
    classify,
    credentials::{Credentials, Token},
    etcd::Etcd,
    membership::nothing_was_sent,
    ports::{MayWrite, RootAccess},
    reads::first_answer,
    rpc::{Channel, Rpc},
};

/// etcd refuses to enable authentication without this user.
const ROOT: &str = "root";

/// The delay after a failed login. A new password is tried at once.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long etcd may take to check one password. Three times what it needs under a CPU limit of 10m.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a failed login is reported. Without a token, every probe of a member triggers a login, at least twice a minute.
const FAILURE_TTL: Duration = Duration::from_secs(90);

/// The passwords and members that a login uses.
pub trait LoginSource: Send + Sync {
    /// The passwords that root may have, most likely first. None until they are known.
    fn passwords(&self) -> Option<Vec<Password>>;
    /// The password that the spec gives another user. None if there is no usable one.
    fn password_of(&self, _user: &str) -> Option<Password> {
        None
    }
    /// Where to log in: voters first.
    fn members(&self) -> Vec<Endpoint>;
}

/// The operator's login to one cluster. Clones share the login.
#[derive(Clone)]
pub struct Session {
    /// Has no credentials: etcd refuses a login that comes with an old token.
    etcd: Arc<Etcd>,
    root: Arc<dyn LoginSource>,
    held: Arc<Mutex<LoginState>>,
    /// Held during a login and a password change, so that concurrent calls share one login.
    lock: Arc<tokio::sync::Mutex<()>>,
}

type LoginLock = OwnedMutexGuard<()>;

#[derive(Default)]
struct LoginState {
    /// Of the last login.
    token: Option<Token>,
    /// When that was, and how many there have been.
    at: Option<Instant>,
    logins: usize,
    /// The token that each member was asked for, in a series of logins.
    by_member: BTreeMap<MemberName, Token>,
    /// Includes the plaintext, which may no longer be in any Secret.
    accepted: Option<Password>,
    /// How the last login failed, and from when that counts.
    failed: Option<(Login, Instant)>,
    /// The passwords of the last unsuccessful login, and when it finished.
    tried: Option<(Vec<PasswordId>, Instant)>,
}

impl LoginState {
    fn token_for(&self, member: Option<&Endpoint>) -> Option<Token> {
        member.and_then(|target| self.by_member.get(&target.member)).or(self.token.as_ref()).cloned()
    }
}

/// etcd's answer to a login.
#[derive(Clone)]
enum LoginResult {
    /// Authentication is off.
    Off,
    Accepted(Password, Token),
    Refused,
}

impl Session {
    /// A session that has not logged in yet. `etcd` must have no credentials.
    pub fn new(etcd: Etcd, root: Arc<dyn LoginSource>) -> Self {
        Self { etcd: Arc::new(etcd), root, held: Arc::default(), lock: Arc::default() }
    }

    /// A client that calls with this login. It shares the session's dialer.
    pub fn client(self: &Arc<Self>) -> Etcd {
        self.etcd.clone_with(self.clone())
    }

    pub(crate) fn root(&self) -> &dyn LoginSource {
        &*self.root
    }

    /// Records that authentication is off. etcd ignores tokens then, so no other call reveals it.
    pub(crate) fn note_auth_disabled(&self) {
        self.hold(LoginResult::Off, None);
    }

    // Only whole values are assigned, so a panic cannot leave the state half updated.
    fn held(&self) -> MutexGuard<'_, LoginState> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The passwords that root may have, including the last accepted one if it is no longer in any Secret.
    fn passwords(&self) -> Option<Vec<Password>> {
        let known = self.root.passwords()?;
        let accepted = self.accepted().filter(|accepted| !known.contains(accepted));
        Some(accepted.into_iter().chain(known).collect())
    }

    /// How long a caller waits for a login. The wait must not use up a probe's deadline, or a member that answers would
    /// count as silent.
    fn deadline(&self) -> Instant {
        Instant::now() + self.etcd.deadlines().read / 2
    }

    /// A token other than `refused`. Logs in if there is none.
    async fn renew(
        &self,
        refused: Option<&Token>,
        by: Option<&Endpoint>,
    ) -> Result<Option<Token>, EtcdFailure> {
        let deadline = self.deadline();
        let renewed = async {
            let lock = self.lock.clone().lock_owned().await;
            let held = self.held().token_for(by);
            if held.is_some() && held.as_ref() != refused {
                return Ok(held);
            }
            let Some(passwords) = self.passwords() else { return Ok(None) };
            let just_tried =
                |(tried, at): &(Vec<_>, Instant)| *tried == ids(&passwords) && at.elapsed() < RETRY_DELAY;
            if self.held().tried.as_ref().is_some_and(just_tried) {
                return Err(EtcdFailure::Auth(AuthCause::Other, "the last login has just failed".to_owned()));
            }
            self.note_required(deadline);
            let (_lock, _) = self.log_in(lock, passwords, by).await?;
            Ok(self.held().token.clone())
        };
        let slow = |_| Err(EtcdFailure::Ambiguous("the login is still under way".to_owned()));
        timeout_at(deadline, renewed).await.unwrap_or_else(slow)
    }

    /// Records that etcd requires a login. The login counts as unanswered from `from` until a result is stored.
    fn note_required(&self, from: Instant) {
        let mut held = self.held();
        let before = held.failed.filter(|(_, at)| at.elapsed() < FAILURE_TTL);
        held.failed = Some(before.map_or((Login::Unanswered, from), |(how, _)| (how, Instant::now())));
    }

    /// Logs in, and stores the result even if the caller is cancelled.
    async fn log_in(
        &self,
        lock: LoginLock,
        passwords: Vec<Password>,
        first: Option<&Endpoint>,
    ) -> Result<(LoginLock, LoginResult), EtcdFailure> {
        let (this, mut members) = (self.clone(), self.root.members());
        // A learner takes no login, so the voters take turns in its place.
        if let Some(first) = first {
            let turn = self.held().logins.checked_rem(members.len()).unwrap_or(0);
            members.rotate_left(turn);
            members.sort_by_key(|one| one.member != first.member);
        }
        let first = first.map(|first| first.member.clone());
        let task = async move {
            let answer = this.ask(&passwords, &members).await;
            // The retry delay starts when the login finishes. Otherwise slow logins with a wrong password would use all of
            // etcd's CPU.
            this.held().tried = Some((ids(&passwords), Instant::now()));
            let answer = answer?;
            this.hold(answer.clone(), first);
            Ok((lock, answer))
        };
        let ended = tokio::spawn(task.in_current_span()).await;
        ended.unwrap_or_else(|error| Err(EtcdFailure::Ambiguous(format!("the login task failed: {error}"))))
    }

    /// Stores the result of a login.
    fn hold(&self, answer: LoginResult, asked: Option<MemberName>) {
        let mut held = self.held();
        let tried = held.tried.take();
        *held = match answer {
            LoginResult::Off => LoginState::default(),
            LoginResult::Accepted(password, token) => {
                // A token that has lasted was refused for another reason than its key, and one login serves all again.
                let is_series = asked.is_some() && held.at.is_some_and(|at| at.elapsed() < FAILURE_TTL);
                let mut by_member =
                    if is_series { std::mem::take(&mut held.by_member) } else { BTreeMap::new() };
                by_member.extend(asked.map(|member| (member, token.clone())));
                let (at, logins) = (Some(Instant::now()), held.logins.wrapping_add(1));
                LoginState {
                    token: Some(token),
                    at,
                    logins,
                    by_member,
                    accepted: Some(password),
                    ..LoginState::default()
                }
            }
            LoginResult::Refused => {
                LoginState { failed: Some((Login::Refused, Instant::now())), tried, ..LoginState::default() }
            }
        };
    }

    /// Tries the passwords in order.
    async fn ask(&self, passwords: &[Password], members: &[Endpoint]) -> Result<LoginResult, EtcdFailure> {
        let limit = self.etcd.deadlines().read;
        for password in passwords {
            let answer = first_answer(members, limit, |target| async move {
                let login = |rpc: Rpc| async move { rpc.authenticate(ROOT, &password.text).await };
                let channel = self.etcd.channels().get(self.etcd.dialer(), target)?.channel();
                match self.send(channel, target, None, LOGIN_TIMEOUT, login).await {
                    Ok(token) => Ok(LoginResult::Accepted(password.clone(), token)),
                    Err(EtcdFailure::Auth(AuthCause::Disabled, _)) => Ok(LoginResult::Off),
                    Err(EtcdFailure::Auth(..)) => Ok(LoginResult::Refused),
                    Err(failure) => Err(failure),
                }
            });
            match answer.await? {
                LoginResult::Refused => {}
                answer => return Ok(answer),
            }
        }
        Ok(LoginResult::Refused)
    }

    async fn send<T, F>(
        &self,
        channel: Channel,
        target: &Endpoint,
        token: Option<&Token>,
        limit: Duration,
        call: impl FnOnce(Rpc) -> F,
    ) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let rpc = Rpc::new(channel, token, limit);
        let rpc = rpc.map_err(|status| EtcdFailure::Auth(AuthCause::Other, status.message().to_owned()))?;
        if let Ok(answer) = timeout(limit, call(rpc)).await {
            return answer.map_err(|error| classify::classify(&error));
        }
        self.etcd.channels().forget(&target.pod_uid);
        Err(EtcdFailure::Ambiguous(format!("member {} did not answer within {limit:?}", target.member)))
    }

    /// One step of setting root's password. Each has its own timeout, or a slow etcd would never see the last.
    async fn step<T>(&self, step: impl Future<Output = Result<T, EtcdFailure>>) -> Result<T, EtcdFailure> {
        let limit = self.etcd.deadlines().membership;
        let slow =
            |_| Err(EtcdFailure::Ambiguous(format!("setting root's password timed out after {limit:?}")));
        timeout(limit, step).await.unwrap_or_else(slow)
    }

    /// A step that writes.
    async fn change<T, F>(
        &self,
        may_write: MayWrite<'_>,
        token: Option<&Token>,
        call: impl Fn(Client) -> F,
    ) -> Result<(), EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        if !may_write() {
            return Err(EtcdFailure::Unreachable(
                "not sent: the operator's Lease may expire before the call ends".to_owned(),
            ));
        }
        self.step(self.send_change(token, call)).await
    }

    /// Sends one change to users or authentication through the first member that takes it. The member's identity is verified
    /// on the same connection first, because another cluster may have the address by now.
    async fn send_change<T, F>(
        &self,
        token: Option<&Token>,
        call: impl Fn(Client) -> F,
    ) -> Result<(), EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let _sent = failpoints::before(Failpoint::ChangeAuth).await;
        let (call, limit) = (&call, self.etcd.deadlines().read);
        let etcd = self.etcd.with_token(token.cloned());
        let mut last = EtcdFailure::Unreachable("there is no member to ask".to_owned());
        for target in self.root.members() {
            let channel = match etcd.connect_verified(&target, limit).await {
                Ok(channel) => channel,
                Err(failure) => {
                    last = failure;
                    continue;
                }
            };
            let sent = |rpc: Rpc| async move { call(rpc.client().await?).await.map(drop) };
            // etcd hashes a new password, which takes as long as a login.
            match self.send(channel, &target, token, self.etcd.deadlines().membership, sent).await {
                Err(failure) if nothing_was_sent(&failure) => last = failure,
                Ok(()) if failpoints::after(Failpoint::ChangeAuth) => {
                    return Err(EtcdFailure::Ambiguous("failpoint: reply lost".to_owned()));
                }
                result => return result,
            }
        }
        Err(last)
    }

    /// Creates root and enables authentication. Safe to retry after a failure at any step.
    async fn enable_auth(
        &self,
        password: &Password,
        has_clients: bool,
        may_write: MayWrite<'_>,
    ) -> Result<(), EtcdFailure> {
        if has_clients {
            let mark = |mut etcd: Client| async move { etcd.role_add(open_watches::PENDING).await };
            made(self.change(may_write, None, mark).await)?;
        }
        let add = |mut etcd: Client| async move { etcd.user_add(ROOT, password.text.clone(), None).await };
        if !made(self.change(may_write, None, add).await)? {
            // The existing root may have another password, or none. etcd cannot add a password to a user without one.
            self.change(may_write, None, |mut etcd| async move { etcd.user_delete(ROOT).await }).await?;
            self.change(may_write, None, add).await?;
        }
        made(self.change(may_write, None, |mut etcd| async move { etcd.role_add(ROOT).await }).await)?;
        self.change(may_write, None, |mut etcd| async move { etcd.user_grant_role(ROOT, ROOT).await })
            .await?;
        self.change(may_write, None, |mut etcd| async move { etcd.auth_enable().await }).await
    }

    async fn set(
        &self,
        wanted: PasswordId,
        has_clients: bool,
        may_write: MayWrite<'_>,
    ) -> Result<(), EtcdFailure> {
        let passwords = self.passwords().unwrap_or_default();
        let Some(password) = passwords.iter().find(|password| password.id == wanted) else {
            return Err(EtcdFailure::Auth(AuthCause::Other, "the password has changed meanwhile".to_owned()));
        };
        let change =
            |mut etcd: Client| async move { etcd.user_change_password(ROOT, password.text.clone()).await };
        let mut lock = self.step(async { Ok(self.lock.clone().lock_owned().await) }).await?;
        // Using the current token saves a login, which might time out.
        let other = self.accepted().is_some_and(|has| has.id != wanted);
        let token = self.held().token.clone().filter(|_| other);
        let changed = match token {
            Some(token) => Some(self.change(may_write, Some(&token), change).await),
            None => None,
        };
        if let Some(changed) = changed.filter(|changed| !matches!(changed, Err(EtcdFailure::Auth(..)))) {
            changed?;
        } else {
            let answer;
            (lock, answer) = self.step(self.log_in(lock, passwords.clone(), None)).await?;
            match answer {
                LoginResult::Off => self.enable_auth(password, has_clients, may_write).await?,
                LoginResult::Accepted(has, _) if has.id == wanted => return Ok(()),
                LoginResult::Accepted(_, token) => self.change(may_write, Some(&token), change).await?,
                LoginResult::Refused => {
                    return Err(EtcdFailure::Auth(
                        AuthCause::Other,
                        "etcd refuses every password of the operator".to_owned(),
                    ));
                }
            }
        }
        self.note_required(self.deadline());
        match self.step(self.log_in(lock, vec![password.clone()], None)).await?.1 {
            LoginResult::Accepted(..) => Ok(()),
            LoginResult::Off | LoginResult::Refused => Err(EtcdFailure::Ambiguous(
                "etcd does not accept root's new password after the change".to_owned(),
            )),
        }
    }
}

fn ids(passwords: &[Password]) -> Vec<PasswordId> {
    passwords.iter().map(|password| password.id).collect()
}

/// Whether the call created the user or role. False if it already existed.
fn made(result: Result<(), EtcdFailure>) -> Result<bool, EtcdFailure> {
    match result {
        Ok(()) => Ok(true),
        Err(EtcdFailure::Refused(Refusal::UserExists | Refusal::RoleExists)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

impl Credentials for Session {
    fn token<'a>(
        &'a self,
        target: &'a Endpoint,
        refused: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async move {
            match refused {
                None => Ok(self.held().token_for(Some(target))),
                refused => self.renew(refused, Some(target)).await,
            }
        })
    }

    fn required(&self) -> BoxFuture<'_, Result<Option<Token>, EtcdFailure>> {
        Box::pin(self.renew(None, None))
    }

    /// Without a token, this shows that authentication was turned off, so a failed login no longer matters.
    fn note_probe_allowed(&self) {
        let mut held = self.held();
        if held.token.is_none() {
            held.failed = None;
        }
    }
}

impl RootAccess for Session {
    fn login(&self) -> Login {
        let held = self.held();
        match held.failed {
            Some((how, at)) if (at..at + FAILURE_TTL).contains(&Instant::now()) => how,
            _ => held.accepted.as_ref().map_or(Login::Unknown, |password| Login::Accepted(password.id)),
        }
    }

    fn forget_token(&self) {
        let mut held = self.held();
        (held.token, held.by_member) = Default::default();
    }

    fn accepted(&self) -> Option<Password> {
        self.held().accepted.clone()
    }

    fn set_password<'a>(
        &'a self,
        password: PasswordId,
        has_clients: bool,
        may_write: MayWrite<'a>,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(self.set(password, has_clients, may_write))
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Session")
    }
}
