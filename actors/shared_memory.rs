//! The memory that the actors of one cluster share. Each actor's handle reads all of it, and writes only that actor's part.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use etcd_operator_core::{
    ids::Uid,
    memory::{ClusterMemory, GuardWriter, MemberWriter, SupervisorWriter},
};

type Shared = Arc<Mutex<ClusterMemory>>;

/// The supervisor's handle. Its clones are for the supervisor's own parts and tasks.
#[derive(Clone)]
pub(crate) struct SupervisorHandle(Shared);

pub(crate) struct GuardHandle(Shared);

pub(crate) struct MemberHandle(Shared, Uid);

/// Every write replaces whole values, so the memory stays valid after a panic under the lock.
fn lock(shared: &Shared) -> MutexGuard<'_, ClusterMemory> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SupervisorHandle {
    pub(crate) fn new(memory: ClusterMemory) -> Self {
        Self(Arc::new(Mutex::new(memory)))
    }

    pub(crate) fn for_guard(&self) -> GuardHandle {
        GuardHandle(self.0.clone())
    }

    pub(crate) fn for_member(&self, uid: Uid) -> MemberHandle {
        MemberHandle(self.0.clone(), uid)
    }

    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut SupervisorWriter<'_>) -> T) -> T {
        f(&mut lock(&self.0).as_supervisor())
    }
}

impl GuardHandle {
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut GuardWriter<'_>) -> T) -> T {
        f(&mut lock(&self.0).as_guard())
    }
}

impl MemberHandle {
    pub(crate) fn with<T>(&self, f: impl FnOnce(&mut MemberWriter<'_>) -> T) -> T {
        f(&mut lock(&self.0).as_member(&self.1))
    }
}
