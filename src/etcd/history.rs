//! A cluster's history: all changes of keys, and what a watch does not show.

use etcd_operator_core::etcd::{EtcdFailure, MemberStatus, Refusal};
use futures::{StreamExt as _, stream};
use tonic::{Streaming, metadata::MetadataValue};

use crate::{
    classify,
    keys::Keys,
    rpc::Rpc,
    snapshot::{ClusterAccess, Connection, Database, STREAM_TIMEOUT},
    watch::{self, Event, WatchRequest, WatchResponse},
};

/// A message of a watch.
pub enum Changes {
    /// The events of whole revisions, in order. May be empty.
    Events(Vec<Event>),
    /// The message is larger than the watch allows.
    TooLarge,
    /// The next revision is gone. This is the first one that can be read.
    Compacted(i64),
}

/// A watch of all keys.
pub struct Watch {
    stream: Streaming<WatchResponse>,
    cluster_id: u64,
}

impl Watch {
    async fn start(
        connection: &Connection,
        status: &MemberStatus,
        revision: i64,
        largest: usize,
    ) -> Result<Self, EtcdFailure> {
        let requests =
            stream::iter([WatchRequest::for_all_keys(revision, Vec::new())]).chain(stream::pending());
        let mut request = tonic::Request::new(requests);
        // A member that is cut off would otherwise stay silent.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let started = async |rpc: Rpc| {
            let mut grpc = rpc.grpc().await?.max_decoding_message_size(largest);
            let path = http::uri::PathAndQuery::from_static(watch::PATH);
            Ok::<_, etcd_client::Error>(
                grpc.streaming(request, path, tonic_prost::ProstCodec::default()).await?,
            )
        };
        let stream = started(connection.rpc(STREAM_TIMEOUT)?).await;
        let stream = stream.map_err(|error| classify::classify(&error))?.into_inner();
        Ok(Self { stream, cluster_id: status.cluster_id.0 })
    }

    /// The next message. It is safe to cancel.
    ///
    /// # Errors
    /// If the watch has ended, for example because the member has lost its leader.
    pub async fn next(&mut self) -> Result<Changes, EtcdFailure> {
        let response = match self.stream.message().await {
            Err(status) if classify::is_oversized(&status) => return Ok(Changes::TooLarge),
            response => response.map_err(|status| classify::classify(&status.into()))?,
        };
        let response = response.ok_or_else(|| EtcdFailure::Unreachable("etcd ended the watch".to_owned()))?;
        if response.header.is_some_and(|header| header.cluster_id != self.cluster_id) {
            return Err(another_cluster());
        }
        match (response.compact_revision, response.canceled) {
            (0, false) => Ok(Changes::Events(response.events)),
            (0, true) => {
                Err(EtcdFailure::Unreachable(format!("etcd ended the watch: {}", response.cancel_reason)))
            }
            (oldest, _) => Ok(Changes::Compacted(oldest)),
        }
    }
}

/// A channel reconnects by itself, possibly to another process at the same address.
fn another_cluster() -> EtcdFailure {
    EtcdFailure::WrongPeer("the member's address now leads to another cluster".to_owned())
}

/// The history of a cluster, through one of its voters.
pub struct History {
    /// The voter's Status.
    pub status: MemberStatus,
    /// The Status of each voter that answered then.
    pub voters: Vec<MemberStatus>,
    connection: Connection,
}

impl ClusterAccess {
    /// Chooses a voter that reaches a quorum, a follower if possible.
    ///
    /// # Errors
    /// The last member's failure, if there is no such voter.
    pub async fn history(&self) -> Result<History, EtcdFailure> {
        let (voters, last) = self.reachable_voters().await?;
        let statuses = voters.iter().map(|(_, _, status)| status.clone()).collect();
        let (status, connection) = Keys::through(voters, last).await?.into_voter();
        Ok(History { status, voters: statuses, connection })
    }
}

impl History {
    /// The revision that a linearizable read has reached.
    ///
    /// # Errors
    /// If the member does not answer, or has no quorum.
    pub async fn revision(&self) -> Result<i64, EtcdFailure> {
        let (responder, revision) = self.connection.call(Rpc::linearizable_revision).await?;
        if responder.cluster_id == self.status.cluster_id { Ok(revision) } else { Err(another_cluster()) }
    }

    /// The member's Status at this moment.
    ///
    /// # Errors
    /// If the member does not answer.
    pub async fn current_status(&self) -> Result<MemberStatus, EtcdFailure> {
        self.connection.call(Rpc::status).await
    }

    /// The revision of users and roles, or 0 if authentication is off. The call goes through raft.
    ///
    /// # Errors
    /// See [`History::revision`].
    pub async fn auth_revision(&self) -> Result<u64, EtcdFailure> {
        Ok(self.connection.call(Rpc::auth_revision).await?.unwrap_or_default())
    }

    /// The seconds that a lease was granted for. 0 if it has ended.
    ///
    /// # Errors
    /// See [`History::revision`].
    pub async fn granted_ttl(&self, lease: i64) -> Result<i64, EtcdFailure> {
        let call = async |rpc: Rpc| rpc.client().await?.lease_time_to_live(lease, None).await;
        Ok(self.connection.call(call).await?.granted_ttl())
    }

    /// etcd's hash of the history up to `revision`, and the revision that was compacted last. The member reads its whole
    /// database for it.
    ///
    /// # Errors
    /// If the member does not answer, or has compacted that revision.
    pub async fn hash(&self, revision: i64) -> Result<(u32, i64), EtcdFailure> {
        let call = async |rpc: Rpc| rpc.client().await?.hash_kv(revision).await;
        let answer = call(self.connection.rpc(STREAM_TIMEOUT)?).await;
        let answer = answer.map_err(|error| classify::classify(&error))?;
        Ok((answer.hash(), answer.compact_version()))
    }

    /// Watches all keys from `revision` on, in messages of up to `largest` bytes. Not in fragments: to cut them, etcd needs time
    /// that is quadratic in the number of events, and goes on when the watch has ended.
    ///
    /// # Errors
    /// If the member does not answer, or has no leader.
    pub async fn watch(&self, revision: i64, largest: usize) -> Result<Watch, EtcdFailure> {
        Watch::start(&self.connection, &self.status, revision, largest).await
    }
}

/// The revisions that etcd has not compacted.
impl Keys {
    /// The first revision that can be read.
    ///
    /// # Errors
    /// If the member does not answer.
    pub async fn oldest_revision(&self) -> Result<i64, EtcdFailure> {
        match self.get_at(b"health", 1).await {
            Err(EtcdFailure::Refused(Refusal::Compacted)) => {}
            read => return read.map(|_| 1),
        }
        // Only a watch names that revision. This one ends before etcd reads anything for it.
        let mut watch = self.watch(1).await?;
        loop {
            if let Changes::Compacted(oldest) = watch.next().await? {
                return Ok(oldest);
            }
        }
    }

    /// Watches all keys from `revision` on. The member reads all later revisions at once, and no write ends meanwhile.
    ///
    /// # Errors
    /// If the member does not answer, or has no leader.
    pub async fn watch(&self, revision: i64) -> Result<Watch, EtcdFailure> {
        Watch::start(&self.connection, &self.status, revision, usize::MAX).await
    }

    /// Starts the member's snapshot stream.
    ///
    /// # Errors
    /// If the member does not answer, or has no quorum.
    pub async fn database(&self) -> Result<Database, EtcdFailure> {
        let revision = self.revision().await?;
        self.connection.stream_database(self.status.member_id.to_string(), &self.status, revision).await
    }
}
