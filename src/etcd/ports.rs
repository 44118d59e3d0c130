//! The traits through which the actors use etcd. Tests implement them with fakes.

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use etcd_operator_core::{
    accounts::{EtcdAccounts, UsersView},
    etcd::{Compacted, Downgrade, EtcdFailure, Heartbeat, KvHash, MemberList, MemberStatus, Probe},
    ids::{MemberId, PeerUrl},
    links::PeerMetrics,
    login::{Login, Password, PasswordId},
    observed::Endpoint,
    topics::{auth::grants::UserChange, maintenance::compaction::Budget},
};
use futures::future::BoxFuture;

/// The result of adding a learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Added {
    /// The new member's ID.
    pub member_id: MemberId,
    /// The member list after the change, as the answering voter applied it. It becomes the learner's `--initial-cluster`.
    pub list: MemberList,
}

/// The part of [`EtcdReads::monitor`] that measures the database while clients write.
pub struct Growth<'a> {
    /// What the database must stay below. None stops the samples.
    pub budget: tokio::sync::watch::Receiver<Option<Budget>>,
    /// Gets each sample.
    pub on_sample: &'a (dyn Fn(MemberStatus) + Send + Sync),
}

impl fmt::Debug for Growth<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Growth")
    }
}

/// Reads from etcd. Implemented by [`crate::Etcd`].
pub trait EtcdReads: Send + Sync {
    /// The member list, by a linearizable read from the first of `targets` that answers.
    ///
    /// `targets` are voters, best first. A slow or failing voter does not fail the call if another one answers. The whole
    /// call takes at most one read deadline (3 s).
    ///
    /// # Errors
    /// The most informative failure, if no voter answered. Without a quorum that is [`EtcdFailure::Ambiguous`], which means
    /// "unknown", never "no such cluster".
    fn list<'a>(&'a self, targets: &'a [Endpoint]) -> BoxFuture<'a, Result<MemberList, EtcdFailure>>;

    /// The member's Status. Learners answer too.
    ///
    /// The answer has the cluster ID and member ID. Comparing them with `target.expected` is up to the caller.
    fn status<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<MemberStatus, EtcdFailure>>;

    /// Checks that a linearizable read through this member succeeds, which proves a voter that is connected to a quorum.
    /// etcd checks credentials only after it has reached the read index, so an auth error counts as success.
    ///
    /// # Errors
    /// [`EtcdFailure::WrongPeer`] if another cluster or member answered.
    fn linearizable_read<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<(), EtcdFailure>>;

    /// Status and a linearizable read, concurrently, within one read deadline (3 s).
    ///
    /// Never fails: see [`Probe`] for a silent member and an unknown state.
    fn probe<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Probe>;

    /// Holds a connection to this voter, and calls `on_heartbeat` every 14 s. Returns why the connection has ended: the
    /// member has had no leader for three election timeouts, is terminating or gone, or has been silent for 6 s.
    fn monitor<'a>(
        &'a self,
        target: &'a Endpoint,
        on_heartbeat: &'a (dyn Fn(Heartbeat) + Send + Sync),
        growth: Option<Growth<'a>>,
    ) -> BoxFuture<'a, EtcdFailure>;

    /// Closes the connection that reads keep open to this member. A call in flight finishes first.
    fn disconnect(&self, _target: &Endpoint) {}

    /// What this member's metrics say about its peers.
    fn peers<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<PeerMetrics, EtcdFailure>>;
}

/// Changes etcd's membership. Implemented by [`crate::Etcd`].
///
/// `voters` are sorted best first. Before each change, the member's identity is verified on the connection that will carry
/// the change. The next voter is tried only if the failure proves that nothing was sent or done: no connection, a TLS error,
/// the wrong peer, or a learner. An ambiguous failure is returned at once.
pub trait EtcdWrites: Send + Sync {
    /// Adds a learner at `peer_url`.
    fn add_learner<'a>(
        &'a self,
        voters: &'a [Endpoint],
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<Added, EtcdFailure>>;

    /// Promotes a learner to voter. etcd itself does not check that the learner is alive.
    fn promote<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>>;

    /// Replaces the peer URLs of a voter. Never call this for a learner: etcd before 3.5.31 and 3.6.12 promotes the learner.
    fn update<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>>;

    /// Removes a member.
    fn remove<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>>;

    /// Transfers leadership from `leader` to the voter `to`, and returns when `to` is the leader.
    fn move_leader<'a>(
        &'a self,
        leader: &'a Endpoint,
        to: MemberId,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>>;
}

/// Maintenance of the members' databases. Implemented by [`crate::Etcd`].
pub trait EtcdMaintenance: Send + Sync {
    /// Defragments this member, after verifying its identity. The member serves no requests meanwhile.
    ///
    /// # Errors
    /// After [`EtcdFailure::Ambiguous`] the defragmentation may still be running.
    fn defragment<'a>(
        &'a self,
        target: &'a Endpoint,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>>;

    /// Each voter's HashKV at the newest revision that all answering voters have. Voters that do not answer are left out.
    /// Each voter reads its whole database, so the caller sets the timeout.
    fn compare_hashes<'a>(&'a self, voters: &'a [Endpoint], limit: Duration) -> BoxFuture<'a, Vec<KvHash>>;

    /// Commits this many no-op entries to the raft log, through the first of `voters`.
    ///
    /// # Errors
    /// Some of the entries may be committed despite an error.
    fn pad_log<'a>(&'a self, voters: &'a [Endpoint], entries: u64) -> BoxFuture<'a, Result<(), EtcdFailure>>;

    /// Calls etcd's downgrade API through this voter. Idempotent.
    ///
    /// # Errors
    /// Also if etcd's validation of the downgrade fails.
    fn downgrade<'a>(
        &'a self,
        voter: &'a Endpoint,
        call: Downgrade,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>>;

    /// Disarms every NOSPACE alarm, including those of removed members. Tries `voters` in order.
    ///
    /// # Errors
    /// The last failure, if no voter succeeded.
    fn disarm_nospace<'a>(&'a self, voters: &'a [Endpoint]) -> BoxFuture<'a, Result<(), EtcdFailure>>;

    /// Compacts the history before `revision`, after verifying this voter's identity. Returns when the voter has freed the pages.
    ///
    /// # Errors
    /// The history may be compacted despite an error.
    fn compact_to<'a>(
        &'a self,
        voter: &'a Endpoint,
        revision: u64,
    ) -> BoxFuture<'a, Result<Compacted, EtcdFailure>>;

    /// Makes each member recount the free pages of its database. Changes no data and drops no history.
    fn recount_free_pages<'a>(&'a self, members: &'a [Endpoint]) -> BoxFuture<'a, ()>;
}

/// The operator's login, and the password of etcd's root user. Implemented by [`crate::Session`].
pub trait RootAccess: Send + Sync {
    /// The result of the last login. Never blocks.
    fn login(&self) -> Login;

    /// Drops the token, so that the next call logs in again. A token holds a raft index. A restored etcd does not refuse a
    /// token from before the restore: it waits until its log reaches that index.
    fn forget_token(&self) {}

    /// The password that etcd has accepted. It may no longer be in any Secret.
    fn accepted(&self) -> Option<Password>;

    /// Sets root's password, enables authentication if it is off, and logs in. Safe to retry after a failure at any step.
    /// `has_clients` is whether clients may have watches open, which authentication must end.
    fn set_password<'a>(
        &'a self,
        password: PasswordId,
        has_clients: bool,
        may_write: MayWrite<'a>,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>>;
}

/// Whether the Lease outlasts one more write. An operation of several writes asks before each.
pub type MayWrite<'a> = &'a (dyn Fn() -> bool + Send + Sync);

/// etcd's users other than root, and their roles. Implemented by [`crate::Users`].
pub trait EtcdUsers: Send + Sync {
    /// The users and roles in etcd, with details for those in `spec`. None if the auth revision is still `unless`.
    ///
    /// # Errors
    /// Also if authentication is off, which [`RootAccess::login`] then reports too.
    fn read<'a>(
        &'a self,
        spec: &'a UsersView,
        unless: Option<u64>,
    ) -> BoxFuture<'a, Result<Option<EtcdAccounts>, EtcdFailure>>;

    /// Applies one change, within the deadline of a membership call.
    fn change<'a>(&'a self, change: &'a UserChange) -> BoxFuture<'a, Result<(), EtcdFailure>>;
}

/// A shared handle to [`EtcdReads`]. Cheap to clone.
#[derive(Clone)]
pub struct MemberReader(Arc<dyn EtcdReads>);

impl MemberReader {
    /// Wraps an implementation.
    pub fn new(reads: Arc<dyn EtcdReads>) -> Self {
        Self(reads)
    }
}

impl Deref for MemberReader {
    type Target = dyn EtcdReads;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl fmt::Debug for MemberReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemberReader")
    }
}

/// The only handle to [`EtcdWrites`]. Each guard owns one.
///
/// It is not `Clone` and every call takes `&mut self`, so two changes of one guard cannot overlap. A restarted guard gets a
/// new writer only after the previous writer is dropped.
pub struct MembershipWriter(Box<dyn EtcdWrites>);

impl MembershipWriter {
    /// Wraps an implementation.
    pub fn new(writes: impl EtcdWrites + 'static) -> Self {
        Self(Box::new(writes))
    }

    /// See [`EtcdWrites::add_learner`].
    pub async fn add_learner(
        &mut self,
        voters: &[Endpoint],
        peer_url: &PeerUrl,
    ) -> Result<Added, EtcdFailure> {
        self.0.add_learner(voters, peer_url).await
    }

    /// See [`EtcdWrites::promote`].
    pub async fn promote(&mut self, voters: &[Endpoint], id: MemberId) -> Result<MemberList, EtcdFailure> {
        self.0.promote(voters, id).await
    }

    /// See [`EtcdWrites::update`].
    pub async fn update(
        &mut self,
        voters: &[Endpoint],
        id: MemberId,
        peer_url: &PeerUrl,
    ) -> Result<MemberList, EtcdFailure> {
        self.0.update(voters, id, peer_url).await
    }

    /// See [`EtcdWrites::remove`].
    pub async fn remove(&mut self, voters: &[Endpoint], id: MemberId) -> Result<MemberList, EtcdFailure> {
        self.0.remove(voters, id).await
    }

    /// See [`EtcdWrites::move_leader`].
    pub async fn move_leader(&mut self, leader: &Endpoint, to: MemberId) -> Result<(), EtcdFailure> {
        self.0.move_leader(leader, to).await
    }
}

impl fmt::Debug for MembershipWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MembershipWriter")
    }
}
