//! Writes keys and leases.

use etcd_client::{
    Compare, CompareOp, DeleteOptions, GetOptions, KeyValue, LeaseGrantOptions, PutOptions, ResponseHeader,
    Txn, TxnOp, TxnOpResponse,
};
use etcd_operator_core::etcd::EtcdFailure;

use super::{Entry, Keys};
use crate::{classify::KeysFailure, rpc::Rpc};

impl Entry {
    fn put(&self) -> TxnOp {
        TxnOp::put(self.key.clone(), self.value.clone(), Some(PutOptions::new().with_lease(self.lease)))
    }

    /// A condition on the key's revision, compared with that of this entry.
    fn compare(&self, operator: CompareOp) -> Compare {
        Compare::mod_revision(self.key.clone(), operator, self.revision)
    }
}

/// A write that applies only while the key still has the revision of its entry.
#[derive(Clone)]
pub enum Swap {
    /// Writes the entry. Its lease is not granted.
    Put(Entry),
    /// Deletes its key.
    Delete(Entry),
}

impl Swap {
    /// The key, with the revision that it must have.
    pub fn entry(&self) -> &Entry {
        let (Self::Put(entry) | Self::Delete(entry)) = self;
        entry
    }
}

/// What a [`Swap`] requires of other keys.
#[derive(Clone, Copy, Default)]
pub struct Conditions<'a> {
    /// This key must no longer have this revision. That orders swaps which are in flight side by side.
    pub after: Option<&'a Entry>,
    /// The first key must still have its revision. The same transaction writes the second entry.
    pub fenced: Option<(&'a Entry, &'a Entry)>,
}

/// The result of a [`Swap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Swapped {
    /// It is applied, in this revision.
    Done(i64),
    /// Its key has this revision instead. 0 if the key is absent.
    Conflict(i64),
    /// It has overtaken the swap of [`Conditions::after`].
    Early,
    /// The key of the fence has another revision.
    Fenced,
    /// Its lease does not exist.
    LeaseMissing,
}

impl Keys {
    /// Applies `swap` in a revision of its own.
    pub async fn swap(&self, swap: &Swap, conditions: Conditions<'_>) -> Result<Swapped, EtcdFailure> {
        let (fence, companion) = conditions.fenced.unzip();
        let unchanged = || [swap.entry()].into_iter().chain(fence);
        let call = |rpc: Rpc| async move {
            let write = match swap {
                Swap::Put(entry) => entry.put(),
                Swap::Delete(entry) => TxnOp::delete(entry.key.clone(), None),
            };
            let read =
                |entry: &Entry| TxnOp::get(entry.key.clone(), Some(GetOptions::new().with_keys_only()));
            let order = conditions.after.map(|entry| entry.compare(CompareOp::NotEqual));
            let txn = Txn::new()
                .when(Vec::from_iter(unchanged().map(|entry| entry.compare(CompareOp::Equal)).chain(order)))
                .and_then(Vec::from_iter([write].into_iter().chain(companion.map(Entry::put))))
                .or_else(Vec::from_iter(unchanged().map(read)));
            rpc.client().await?.txn(txn).await
        };
        let answer = match self.connection.call(call).await {
            Err(failure) if KeysFailure::of(&failure) == Some(KeysFailure::LeaseMissing) => {
                return Ok(Swapped::LeaseMissing);
            }
            answer => answer?,
        };
        if answer.succeeded() {
            return Ok(Swapped::Done(answer.header().map_or(0, ResponseHeader::revision)));
        }
        let mut revisions = answer.op_responses().into_iter().map(|response| match response {
            TxnOpResponse::Get(read) => read.kvs().first().map_or(0, KeyValue::mod_revision),
            _ => 0,
        });
        Ok(match (revisions.next().unwrap_or_default(), revisions.next()) {
            (_, fenced_at) if fenced_at != fence.map(|fence| fence.revision) => Swapped::Fenced,
            (own, _) if own == swap.entry().revision && conditions.after.is_some() => Swapped::Early,
            (own, _) => Swapped::Conflict(own),
        })
    }

    /// Writes `fence` and `entries` in one transaction, if the key of `fence` still has its revision. Returns the new revision.
    /// None if it has another.
    pub async fn commit(&self, fence: &Entry, entries: &[Entry]) -> Result<Option<i64>, EtcdFailure> {
        let call = |rpc: Rpc| async move {
            let puts = Vec::from_iter(entries.iter().chain([fence]).map(Entry::put));
            rpc.client().await?.txn(Txn::new().when([fence.compare(CompareOp::Equal)]).and_then(puts)).await
        };
        let answer = self.connection.call(call).await?;
        Ok(answer.header().map(ResponseHeader::revision).filter(|_| answer.succeeded()))
    }

    /// Writes an entry without a condition.
    pub async fn put(&self, entry: &Entry) -> Result<(), EtcdFailure> {
        let call =
            |rpc: Rpc| async move { rpc.client().await?.txn(Txn::new().and_then([entry.put()])).await };
        self.connection.call(call).await.map(drop)
    }

    /// Deletes all keys under `prefix`.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<(), EtcdFailure> {
        let call = |rpc: Rpc| async move {
            rpc.client().await?.delete(prefix, Some(DeleteOptions::new().with_prefix())).await
        };
        self.connection.call(call).await.map(drop)
    }

    /// Grants the lease with this ID for `ttl` seconds, unless it exists.
    pub async fn grant(&self, id: i64, ttl: i64) -> Result<(), EtcdFailure> {
        let call = |rpc: Rpc| async move {
            rpc.client().await?.lease_grant(ttl, Some(LeaseGrantOptions::new().with_id(id))).await
        };
        match self.connection.call(call).await {
            Err(failure) if KeysFailure::of(&failure) != Some(KeysFailure::LeaseExists) => Err(failure),
            _ => Ok(()),
        }
    }

    /// Ends a lease and deletes its keys, if it exists.
    pub async fn revoke(&self, id: i64) -> Result<(), EtcdFailure> {
        match self.connection.call(|rpc: Rpc| async move { rpc.client().await?.lease_revoke(id).await }).await
        {
            Err(failure) if KeysFailure::of(&failure) != Some(KeysFailure::LeaseMissing) => Err(failure),
            _ => Ok(()),
        }
    }
}
