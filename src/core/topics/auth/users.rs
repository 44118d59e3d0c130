//! When etcd's users and roles are read and changed, and the condition UsersReady.
//!
//! No other decision depends on this, so a failure here blocks nothing else.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use crate::{
    accounts::{EtcdAccounts, UsersView},
    condition::{Condition, ConditionStatus, ReasonMessage},
    etcd::EtcdFailure,
    ids::{ClusterId, Uid},
    login::{Login, SpecPassword},
    reason::Reason,
    situation::ClusterSituation,
    time::{Time, timeouts},
    topics::{
        auth::{
            enabling,
            grants::{UserChange, managed_users, plan},
            open_watches,
        },
        halt::is_halted_anyway,
        recovery::quorum_loss,
    },
};

/// How often etcd is asked for its auth revision. Changes by hand cannot be watched.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// After this many plans in a row, it counts as a failure that etcd still differs. Narrowing a permission can take two.
const MAX_ROUNDS: u32 = 3;

/// Maximum number of changes in one plan. The largest spec needs fewer, but there may be any number of users to prune.
const MAX_PLAN_LENGTH: usize = 2_000;

/// The next call to etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UsersStep {
    /// Read the users and roles, unless etcd still has this auth revision.
    Read(Arc<UsersView>, Option<u64>),
    /// Make this change.
    Change(UserChange),
}

/// What a supervisor remembers of its cluster's users.
#[derive(Debug, Default)]
pub struct UsersMemory {
    work: Option<Work>,
    under_way: Option<UsersStep>,
    /// Nothing is sent before this time. A change that timed out may still be applied, and must not overtake a newer one.
    paused_until: Time,
}

/// The work on one spec in one etcd.
#[derive(Debug, Default)]
struct Work {
    spec: Option<Arc<UsersView>>,
    cluster_id: Option<ClusterId>,
    /// Whether authentication was still off, so that no password could be checked.
    before_auth: bool,
    todo: VecDeque<UserChange>,
    rounds: u32,
    /// The last auth revision at which there was nothing to change.
    settled: Option<u64>,
    /// Users that came from a spec, at that revision.
    managed: Vec<String>,
    /// Whether etcd has the role [`open_watches::PENDING`] at that revision.
    is_restart_pending: bool,
    /// The Pods that may be older than that revision. None unless a restart is pending.
    older_pods: Option<BTreeSet<Uid>>,
    next_check: Time,
    failures: u32,
    last_failure: String,
}

impl Work {
    fn is_for(&self, s: &ClusterSituation) -> bool {
        self.spec == s.cluster.users
            && self.cluster_id == s.cluster.recorded.cluster_id
            && self.before_auth == enabling::is_under_way(s)
    }

    /// Handles the result of a read, which is None if the auth revision is unchanged. Fails if changes keep being undone.
    fn read(&mut self, found: Option<EtcdAccounts>, now: Time) -> Result<(), String> {
        if let Some(found) = found {
            (self.is_restart_pending, self.older_pods) = (false, None);
            let changes = self.spec.as_ref().map(|spec| plan(spec, &found)).unwrap_or_default();
            if let Some(first) = changes.first() {
                self.rounds += 1;
                if self.rounds > MAX_ROUNDS {
                    return Err(format!(
                        "the operator has to {first} again and again. Look for a tool that undoes the change"
                    ));
                }
                self.todo = changes.into_iter().take(MAX_PLAN_LENGTH).collect();
                return Ok(());
            }
            (self.settled, self.managed) = (Some(found.revision), managed_users(&found));
            self.is_restart_pending = found.roles.contains_key(open_watches::PENDING) && !self.before_auth;
        }
        (self.rounds, self.failures, self.next_check) = (0, 0, now + CHECK_INTERVAL);
        Ok(())
    }
}

impl UsersMemory {
    /// The step that is due. There is no other until [`UsersMemory::ended`].
    pub fn begin(&mut self, s: &ClusterSituation) -> Option<UsersStep> {
        let waits = self.under_way.is_some() || s.now < self.paused_until;
        if s.cluster.root.is_none() || waits || is_unread(s) || obstacle(s).is_some() {
            return None;
        }
        self.work.take_if(|work| !work.is_for(s));
        let work = self.work.get_or_insert_with(|| Work {
            spec: s.cluster.users.clone(),
            cluster_id: s.cluster.recorded.cluster_id,
            before_auth: enabling::is_under_way(s),
            ..Work::default()
        });
        if work.is_restart_pending && work.older_pods.is_none() {
            work.older_pods = open_watches::pods(s);
        }
        let is_recorded = |pods: &BTreeSet<Uid>| {
            open_watches::remaining(s, pods).is_subset(&s.cluster.recorded.revoked_pods)
        };
        self.under_way = match work.todo.pop_front() {
            Some(change) => Some(UsersStep::Change(change)),
            None if s.now < work.next_check && work.older_pods.as_ref().is_some_and(is_recorded) => {
                work.next_check = Time::default();
                Some(UsersStep::Change(UserChange::DeleteRole(open_watches::PENDING.to_owned())))
            }
            None if s.now < work.next_check => None,
            None => Some(UsersStep::Read(work.spec.clone().unwrap_or_default(), work.settled)),
        };
        self.under_way.clone()
    }

    /// When the next step is due if nothing changes. None if there has been none.
    pub fn next_step(&self) -> Option<Time> {
        self.work.as_ref().map(|work| work.next_check.max(self.paused_until))
    }

    /// Records the result of the step.
    pub fn ended(&mut self, result: Result<Option<EtcdAccounts>, EtcdFailure>, now: Time) {
        let (Some(step), Some(work)) = (self.under_way.take(), &mut self.work) else { return };
        let result = match (step, result) {
            (UsersStep::Read(..), Ok(found)) => work.read(found, now),
            (UsersStep::Change(_), Ok(_)) => Ok(()),
            (UsersStep::Read(..), Err(failure)) => Err(cannot("read etcd's users and roles", &failure)),
            (UsersStep::Change(change), Err(failure)) => Err(cannot(&change.to_string(), &failure)),
        };
        if let Err(message) = result {
            work.todo.clear();
            (work.rounds, work.failures, work.last_failure) = (0, work.failures.saturating_add(1), message);
            // Up to about a minute.
            self.paused_until = now + timeouts::AMBIGUOUS_CALL * work.failures.min(8);
        }
    }

    /// The Pods that must restart to end the watches of a revoked permission, for the next status.
    pub fn revoked_pods(&self, s: &ClusterSituation) -> BTreeSet<Uid> {
        let older = self.work.iter().flat_map(|work| work.older_pods.iter().flatten());
        open_watches::remaining(s, &older.chain(&s.cluster.recorded.revoked_pods).cloned().collect())
    }

    /// The condition UsersReady. None if there is nothing to report. While it is Unknown, the status stays as it is.
    pub fn condition(&self, s: &ClusterSituation) -> Option<Condition> {
        match (self.condition_of_changes(s), open_watches::pending(s, &self.revoked_pods(s))) {
            (Some(failure), _) if failure.status == ConditionStatus::False && failure.reason.is_warning() => {
                Some(failure)
            }
            (_, Some((reason, message))) => {
                Some(Condition { status: ConditionStatus::False, reason, message })
            }
            (condition, None) => condition,
        }
    }

    fn condition_of_changes(&self, s: &ClusterSituation) -> Option<Condition> {
        let root = s.cluster.root.as_ref()?;
        let work = self.work.as_ref().filter(|work| work.is_for(s));
        let settled = work.filter(|work| work.settled.is_some());
        let unknown = || (Reason::NotKnownYet, "the operator has not checked etcd's users yet".to_owned());
        // One failure is usual while a member restarts.
        let failing = work.filter(|work| work.failures > 1);
        let (reason, message) = match (&s.cluster.users, failing, settled) {
            // Its users came with the data, from the spec of another cluster.
            (None, _, Some(_)) if s.cluster.restores && !root.has_reported_users => return None,
            (None, _, Some(work)) => left_behind(&work.managed)?,
            (None, _, None) => unknown(),
            (Some(_), Some(work), _) => (Reason::UsersNotApplied, work.last_failure.clone()),
            (Some(spec), None, Some(_)) => refusals(spec).unwrap_or_else(|| {
                (Reason::UsersApplied, "etcd has the users and roles of the spec".to_owned())
            }),
            // A process that has just started does not know whether anything is left to do.
            (Some(_), None, None) => match obstacle(s).filter(|_| self.work.is_some()) {
                Some(why) => (Reason::UsersPending, format!("users and roles are not changed while {why}")),
                None => unknown(),
            },
        };
        let verdict = match reason {
            Reason::UsersApplied => ConditionStatus::True,
            Reason::NotKnownYet => ConditionStatus::Unknown,
            _ => ConditionStatus::False,
        };
        Some(Condition { status: verdict, reason, message })
    }
}

/// Whether the Secret of some user has not been read yet.
fn is_unread(s: &ClusterSituation) -> bool {
    let mut users = s.cluster.users.iter().flat_map(|spec| spec.users.values());
    users.any(|user| user.password == Some(SpecPassword::Unknown))
}

fn obstacle(s: &ClusterSituation) -> Option<&'static str> {
    // A mistake elsewhere in the spec must not keep a removed user in.
    if s.cluster.deleting || is_halted_anyway(s) || quorum_loss::active(s).is_some() {
        Some("changes to this cluster are stopped")
    } else if enabling::awaits_tls(s) {
        Some("a member lacks the client TLS of the spec")
    } else if !matches!(s.login, Login::Accepted(_)) && !enabling::is_under_way(s) {
        Some("the operator is not logged in to etcd")
    } else if s.serving() == 0 || !s.is_formed() {
        Some("no member serves")
    } else if s.members.iter().all(|m| m.member.recorded.member_id.is_none()) {
        // As just after an adoption or a restore. A call would fail, and its retry would delay Ready.
        Some("no member's ID is recorded yet")
    } else {
        None
    }
}

/// Only a refusal is quoted. Other errors contain addresses and times, and each would cause a status write.
fn cannot(what: &str, failure: &EtcdFailure) -> String {
    match failure {
        EtcdFailure::Refused(why) => format!("etcd refuses to {what}: {why}. The operator keeps trying"),
        _ => format!("the operator cannot {what}. The operator keeps trying. See its log"),
    }
}

fn left_behind(users: &[String]) -> Option<ReasonMessage> {
    let message = || {
        format!(
            "spec.auth has neither users nor roles, but these users of an earlier spec still have access: {}. List them again, or set spec.auth.users to [] to delete them",
            users.join(" ")
        )
    };
    (!users.is_empty()).then(|| (Reason::UsersLeftBehind, message()))
}

/// The parts of the spec that cannot be applied. The first gives the reason, and the message lists all.
fn refusals(spec: &UsersView) -> Option<ReasonMessage> {
    let mut all: Vec<ReasonMessage> = Vec::new();
    for (name, user) in &spec.users {
        match &user.password {
            Some(SpecPassword::Unusable(why)) => all.push((
                Reason::UserPasswordUnusable,
                format!(
                    "user {name}: {why}. The user is not created, or keeps its password. Correct the Secret"
                ),
            )),
            None if !spec.mutual => all.push((
                Reason::UserCannotLogIn,
                format!("user {name} has no password, and mTLS is off. Set its passwordSecretRef"),
            )),
            _ => {}
        }
        for role in user.roles.iter().filter(|role| !spec.roles.contains_key(*role)) {
            let remedy = match role.as_str() {
                "root" => "The operator never grants it. Give the user a role from spec.auth.roles",
                _ => "Add that role to spec.auth.roles",
            };
            let message = format!("user {name} does not get role {role}. {remedy}");
            all.push((Reason::UserRoleUnknown, message));
        }
    }
    let messages: Vec<&str> = all.iter().map(|(_, message)| message.as_str()).collect();
    Some((all.first()?.0, messages.join(". ")))
}
