//! The parts of a history, and the query for them.

use bytes::Bytes;
use etcd_operator_core::{
    kinds::windows::{Point, Target},
    time::Time,
};

use crate::{
    object::{Pair, is_terminating},
    selection::Selection,
};

/// Which writes are wanted.
#[derive(Debug, Clone)]
pub struct Query {
    /// Of these keys.
    pub selection: Selection,
    /// From here on.
    pub since: Target,
    /// Up to here.
    pub until: Target,
}

/// A revision, with its time if a continuous backup has it. etcd stores no times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// etcd's revision.
    pub revision: i64,
    /// For a write: when the cluster was last known not to have it. That is at most a second before, unless the recorder was away.
    pub time: Option<Time>,
}

impl From<Point> for Stamp {
    fn from(Point { revision, time }: Point) -> Self {
        Self { revision, time: Some(time) }
    }
}

impl From<i64> for Stamp {
    fn from(revision: i64) -> Self {
        Self { revision, time: None }
    }
}

/// A put or a deletion of one key.
#[derive(Debug, Clone)]
pub struct Write {
    /// When it happened.
    pub at: Stamp,
    /// The same, but for the deletion of a Kubernetes object it is the put that marked the object.
    pub began: Stamp,
    /// The key.
    pub key: Bytes,
    /// None for a deletion.
    pub value: Option<Bytes>,
    /// 0 without a lease.
    pub lease: i64,
    /// The revision in which the key was created. 0 for a deletion.
    pub created: i64,
    /// Whether it puts a Kubernetes object whose deletion has begun.
    pub is_terminating: bool,
}

impl Write {
    pub(super) fn new(
        Pair { key, created, revision, value, lease }: Pair,
        is_deletion: bool,
        time: Option<Time>,
    ) -> Self {
        let (at, is_terminating) = (Stamp { revision, time }, is_terminating(&value));
        Self { at, began: at, key, value: (!is_deletion).then_some(value), lease, created, is_terminating }
    }

    /// Whether the key was absent before.
    pub(crate) fn is_creation(&self) -> bool {
        self.created == self.at.revision
    }
}

/// What is not known about the revisions after one point, up to another.
#[derive(Debug, Clone)]
pub struct Gap {
    /// The last point before it.
    pub from: Stamp,
    /// The first point after it.
    pub to: Stamp,
    /// What kind of gap it is.
    pub kind: GapKind,
    /// The same, as a sentence.
    pub why: String,
}

/// What a [`Gap`] lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapKind {
    /// Writes from before all that are known.
    Beginning,
    /// Writes. The backup has the state before them.
    Unrecorded,
    /// Nothing connects the data before it with the data after it.
    Replaced,
    /// Only the exact times of its writes.
    Untimed,
}

impl Gap {
    pub(super) fn unrecorded(from: Point, to: impl Into<Stamp>) -> Self {
        let to: Stamp = to.into();
        let why = format!("revisions {} to {} are not recorded", from.revision + 1, to.revision);
        Self { from: from.into(), to, kind: GapKind::Unrecorded, why }
    }

    pub(super) fn replaced(from: Stamp, to: Stamp) -> Self {
        Self {
            from,
            to,
            kind: GapKind::Replaced,
            why: "the cluster was restored, recovered or created again".to_owned(),
        }
    }
}

/// The next part of a history.
#[derive(Debug, Clone)]
pub enum Item {
    /// What follows is from the backup of this EtcdCluster, as namespace/name.
    Begin {
        /// The cluster.
        cluster: String,
        /// Whether a later cluster may have used the same revisions, so that only times name these points.
        is_former: bool,
    },
    /// A write that the query wants.
    Write(Write),
    /// A gap.
    Gap(Gap),
}

impl Item {
    /// None for any other item.
    pub fn write(&self) -> Option<&Write> {
        if let Self::Write(write) = self { Some(write) } else { None }
    }

    /// The same without the value. A write keeps its whole segment in memory otherwise.
    #[must_use]
    pub fn detached(self) -> Self {
        let Self::Write(write) = self else { return self };
        Self::Write(Write {
            key: write.key.to_vec().into(),
            value: write.value.map(|_| Bytes::new()),
            ..write
        })
    }
}
