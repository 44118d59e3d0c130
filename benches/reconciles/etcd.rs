//! Healthy etcd clusters that answer at once. Their calls also show how far each supervisor is.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use etcd_operator_actors::{Clock, EtcdPorts};
use etcd_operator_core::{
    accounts::{EtcdAccounts, UsersView},
    etcd::{Downgrade, EtcdFailure, Heartbeat, KvHash, ListedMember, MemberList, MemberStatus, Probe},
    ids::{ClusterId, MemberId, PeerUrl},
    links::PeerMetrics,
    login::{Login, Password, PasswordId},
    observed::Endpoint,
    topics::auth::grants::UserChange,
};
use etcd_operator_etcd::{
    Added, EtcdMaintenance, EtcdReads, EtcdUsers, EtcdWrites, MayWrite, MemberReader, MembershipWriter,
    RootAccess,
};
use etcd_operator_kubernetes::ports::ClusterKey;
use futures::future::{BoxFuture, pending, ready};

use crate::objects::{MEMBER_IDS, NAMESPACE, name, number};

/// As the recorded status says.
const CLUSTER_ID: ClusterId = ClusterId(0x80f9_8a90_66f7_1879);

type Answer<'a, T> = BoxFuture<'a, Result<T, EtcdFailure>>;

#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) is_reconciled: AtomicBool,
    pub(crate) is_idle: AtomicBool,
    edits: Mutex<Edits>,
}

#[derive(Default)]
pub(crate) struct Edits {
    /// The times of the edits that no reconcile has followed.
    pub(crate) waiting: Vec<Instant>,
    /// How long each other edit has waited.
    pub(crate) waited: Vec<Duration>,
}

impl Progress {
    pub(crate) fn edits(&self) -> MutexGuard<'_, Edits> {
        self.edits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Fleet(pub(crate) Vec<Arc<Etcd>>);

impl Fleet {
    pub(crate) fn new(clusters: usize) -> Self {
        let etcd =
            |cluster| Etcd { name: name(cluster), clock: Clock::system(), progress: Progress::default() };
        Self((0..clusters).map(etcd).map(Arc::new).collect())
    }

    fn of(&self, key: &ClusterKey) -> Arc<Etcd> {
        self.0[number(&key.name).unwrap_or_default()].clone()
    }
}

impl EtcdPorts for Fleet {
    fn ports(&self, key: &ClusterKey) -> (MemberReader, MembershipWriter) {
        (self.reader(key), MembershipWriter::new(Unused))
    }

    fn reader(&self, key: &ClusterKey) -> MemberReader {
        MemberReader::new(self.of(key))
    }

    fn maintenance(&self, _: &ClusterKey) -> Arc<dyn EtcdMaintenance> {
        Arc::new(Unused)
    }

    fn root(&self, key: &ClusterKey) -> Arc<dyn RootAccess> {
        self.of(key)
    }

    fn users(&self, _: &ClusterKey) -> Arc<dyn EtcdUsers> {
        Arc::new(Unused)
    }
}

pub(crate) struct Etcd {
    name: String,
    clock: Clock,
    pub(crate) progress: Progress,
}

fn status(target: &Endpoint) -> MemberStatus {
    MemberStatus {
        cluster_id: CLUSTER_ID,
        member_id: target.expected.member_id.unwrap_or(MemberId(0)),
        is_learner: false,
        leader: Some(MemberId(MEMBER_IDS[0])),
        term: 2,
        raft_index: 9,
        applied_index: 9,
        revision: 1,
        db_size: 24_576,
        db_size_in_use: 24_576,
        version: "3.6.16".parse().ok(),
        storage_version: "3.6.0".parse().ok(),
        downgrade_to: None,
        errors: Vec::new(),
    }
}

impl EtcdReads for Etcd {
    fn list<'a>(&'a self, _: &'a [Endpoint]) -> Answer<'a, MemberList> {
        let members = MEMBER_IDS.map(|id| {
            let name = format!("{}-{id}", self.name);
            let url = |port: u16| format!("https://{name}.{}.{NAMESPACE}.svc:{port}", self.name);
            let (peer_urls, client_urls) = (vec![url(2380).into()], vec![url(2379)]);
            ListedMember { id: MemberId(id), name, peer_urls, client_urls, is_learner: false }
        });
        Box::pin(ready(Ok(MemberList { cluster_id: CLUSTER_ID, members: members.into() })))
    }

    fn status<'a>(&'a self, target: &'a Endpoint) -> Answer<'a, MemberStatus> {
        Box::pin(ready(Ok(status(target))))
    }

    fn linearizable_read<'a>(&'a self, _: &'a Endpoint) -> Answer<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn probe<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Probe> {
        Box::pin(ready(Probe::Answered { at: self.clock.now(), status: status(target), linearizable: true }))
    }

    fn monitor<'a>(
        &'a self,
        _: &'a Endpoint,
        _: &'a (dyn Fn(Heartbeat) + Send + Sync),
        _: Option<etcd_operator_etcd::Growth<'a>>,
    ) -> BoxFuture<'a, EtcdFailure> {
        Box::pin(pending())
    }

    /// The supervisor of an idle cluster closes its connections.
    fn disconnect(&self, _: &Endpoint) {
        self.progress.is_idle.store(true, Relaxed);
    }

    fn peers<'a>(&'a self, target: &'a Endpoint) -> Answer<'a, PeerMetrics> {
        let others =
            || MEMBER_IDS.map(MemberId).into_iter().filter(|id| Some(*id) != target.expected.member_id);
        let (active, checks) = (others().collect(), others().map(|id| (id, 2)).collect());
        Box::pin(ready(Ok(PeerMetrics { active, checks, ..PeerMetrics::default() })))
    }
}

/// Methods that a healthy cluster has no use for, and that never return.
macro_rules! unused {
    ($($method:ident($($argument:ty),*) -> $result:ty;)+) => {
        $(fn $method<'a>(&'a self, $(_: $argument),*) -> $result { Box::pin(pending()) })+
    };
}

impl RootAccess for Etcd {
    /// A supervisor asks this in each reconcile.
    fn login(&self) -> Login {
        self.progress.is_idle.store(false, Relaxed);
        self.progress.is_reconciled.store(true, Relaxed);
        let Edits { waiting, waited } = &mut *self.progress.edits();
        waited.extend(waiting.drain(..).map(|at| at.elapsed()));
        Login::Unknown
    }

    fn accepted(&self) -> Option<Password> {
        None
    }

    unused! { set_password(PasswordId, bool, MayWrite<'a>) -> Answer<'a, ()>; }
}

struct Unused;

impl EtcdWrites for Unused {
    unused! {
        add_learner(&'a [Endpoint], &'a PeerUrl) -> Answer<'a, Added>;
        promote(&'a [Endpoint], MemberId) -> Answer<'a, MemberList>;
        update(&'a [Endpoint], MemberId, &'a PeerUrl) -> Answer<'a, MemberList>;
        remove(&'a [Endpoint], MemberId) -> Answer<'a, MemberList>;
        move_leader(&'a Endpoint, MemberId) -> Answer<'a, ()>;
    }
}

impl EtcdMaintenance for Unused {
    unused! {
        defragment(&'a Endpoint, Duration) -> Answer<'a, ()>;
        compare_hashes(&'a [Endpoint], Duration) -> BoxFuture<'a, Vec<KvHash>>;
        pad_log(&'a [Endpoint], u64) -> Answer<'a, ()>;
        downgrade(&'a Endpoint, Downgrade) -> Answer<'a, ()>;
        disarm_nospace(&'a [Endpoint]) -> Answer<'a, ()>;
        compact_to(&'a Endpoint, u64) -> Answer<'a, etcd_operator_core::etcd::Compacted>;
        recount_free_pages(&'a [Endpoint]) -> BoxFuture<'a, ()>;
    }
}

impl EtcdUsers for Unused {
    unused! {
        read(&'a UsersView, Option<u64>) -> Answer<'a, Option<EtcdAccounts>>;
        change(&'a UserChange) -> Answer<'a, ()>;
    }
}
