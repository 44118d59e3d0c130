//! How the backup agent connects to a cluster and streams a snapshot.
//!
//! The snapshot comes from a voter that has just answered a linearizable read, so it has every write that was acknowledged
//! before. A follower is preferred, because the leader is the busiest member.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use etcd_client::CompactionOptions;
use etcd_operator_core::{
    etcd::{Alarm, AuthCause, EtcdFailure, ListedMember, MemberStatus},
    ids::ClusterId,
    version::EtcdVersion,
};
use tonic::transport::Channel;

use crate::{classify, credentials::Token, route::Route, rpc::Rpc, tls::TlsConfig};

/// Timeout of every call except the stream. The caller waits for a whole snapshot anyway, so a slow member gets more time
/// than in the operator's probes.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest gap in the stream. etcd sends 32 KiB at a time, from its page cache or its disk.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The stream's gRPC timeout: the largest number that fits the header. [`STREAM_IDLE_TIMEOUT`] catches a stall much earlier.
pub(crate) const STREAM_TIMEOUT: Duration = Duration::from_secs(99_999);

/// Endpoints and credentials of a cluster.
pub struct ClusterAccess {
    /// Client URLs. Any one of them leads to a voter.
    pub urls: Vec<String>,
    /// The expected cluster. A Pod of another cluster may have taken over an address.
    pub cluster_id: Option<ClusterId>,
    /// Used for https URLs.
    pub tls: Option<TlsConfig>,
    /// User name and password, if the cluster requires them.
    pub user: Option<(String, String)>,
}

/// A snapshot that is being streamed.
pub struct Database {
    /// The member that sends the snapshot.
    pub member: String,
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The version that the member runs.
    pub version: Option<EtcdVersion>,
    /// The database size in bytes. The snapshot is larger if the database has just grown.
    pub size: u64,
    /// The snapshot has every write up to this revision.
    pub revision: i64,
    /// Whether the CORRUPT alarm is raised. Alarms are part of the database.
    pub corrupt: bool,
    stream: etcd_client::SnapshotStreaming,
}

impl Database {
    /// The next chunk. None at the end.
    ///
    /// # Errors
    /// If the member exits, or sends nothing for a minute.
    pub async fn next(&mut self) -> Result<Option<impl AsRef<[u8]> + use<>>, EtcdFailure> {
        match tokio::time::timeout(STREAM_IDLE_TIMEOUT, self.stream.message()).await {
            Ok(Ok(piece)) => Ok(piece.map(Chunk)),
            Ok(Err(error)) => Err(classify::classify(&error)),
            Err(_) => Err(EtcdFailure::Ambiguous(format!("member {} stopped sending data", self.member))),
        }
    }
}

/// etcd-client only lends the bytes of a response.
struct Chunk(etcd_client::SnapshotResponse);

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        self.0.blob()
    }
}

/// One member's connection, logged in.
pub(crate) struct Connection {
    channel: Channel,
    user: Option<(String, String)>,
    token: Mutex<Option<Token>>,
}

impl Connection {
    async fn open(access: &ClusterAccess, url: &str) -> Result<Self, EtcdFailure> {
        Self::along(&Route::of_url(url, access.tls.as_ref())?, access.user.clone()).await
    }

    pub(crate) async fn along(route: &Route, user: Option<(String, String)>) -> Result<Self, EtcdFailure> {
        let connection = Self { channel: route.connect(CALL_TIMEOUT).await?, user, token: Mutex::default() };
        connection.log_in().await?;
        Ok(connection)
    }

    /// Starts the snapshot stream of the member with this Status, which has reached `revision`.
    pub(crate) async fn stream_database(
        &self,
        member: String,
        status: &MemberStatus,
        revision: i64,
    ) -> Result<Database, EtcdFailure> {
        let stream = self.rpc(STREAM_TIMEOUT)?.snapshot().await;
        // The alarm may have been raised since the first Status.
        let again = self.call(Rpc::status).await;
        Ok(Database {
            member,
            cluster_id: status.cluster_id,
            version: status.version,
            size: status.db_size,
            revision,
            corrupt: status.has_alarm(Alarm::Corrupt)
                || again.is_ok_and(|status| status.has_alarm(Alarm::Corrupt)),
            stream: stream.map_err(|error| classify::classify(&error))?,
        })
    }

    async fn log_in(&self) -> Result<(), EtcdFailure> {
        let Some((name, password)) = &self.user else { return Ok(()) };
        let answer = timed(self.rpc_with(None, CALL_TIMEOUT)?.authenticate(name, password)).await?;
        let token = match answer.map_err(|error| classify::classify(&error)) {
            // Authentication is about to be enabled, or a user has disabled it.
            Err(EtcdFailure::Auth(AuthCause::Disabled, _)) => None,
            token => Some(token?),
        };
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = token;
        Ok(())
    }

    fn rpc_with(&self, token: Option<&Token>, limit: Duration) -> Result<Rpc, EtcdFailure> {
        Rpc::new(crate::rpc::boxed(self.channel.clone()), token, limit)
            .map_err(|status| EtcdFailure::Auth(AuthCause::Other, status.message().to_owned()))
    }

    pub(crate) fn rpc(&self, limit: Duration) -> Result<Rpc, EtcdFailure> {
        self.rpc_with(self.token.lock().unwrap_or_else(PoisonError::into_inner).as_ref(), limit)
    }

    /// A JWT may expire, or authentication be enabled. etcd checks that before it handles a request, so a second call is safe.
    pub(crate) async fn call<T, F>(&self, call: impl FnOnce(Rpc) -> F + Clone) -> Result<T, EtcdFailure>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let had_token = self.token.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        let answer = match timed(call.clone()(self.rpc(CALL_TIMEOUT)?)).await? {
            Err(etcd_client::Error::GRpcStatus(status)) if classify::login_helps(&status, had_token) => {
                self.log_in().await?;
                timed(call(self.rpc(CALL_TIMEOUT)?)).await?
            }
            answer => answer,
        };
        answer.map_err(|error| classify::classify(&error))
    }
}

async fn timed<T>(call: impl Future<Output = T>) -> Result<T, EtcdFailure> {
    let answer = tokio::time::timeout(CALL_TIMEOUT, call).await;
    answer.map_err(|_| EtcdFailure::Ambiguous(format!("no answer within {CALL_TIMEOUT:?}")))
}

/// A voter's name, connection and Status.
pub(crate) type Voter = (String, Connection, MemberStatus);

impl ClusterAccess {
    /// The voters that answer, with the leader last, and the failure to report if none of them is usable.
    pub(crate) async fn reachable_voters(&self) -> Result<(Vec<Voter>, EtcdFailure), EtcdFailure> {
        let mut voters = Vec::new();
        let mut last = EtcdFailure::Unreachable("etcd lists no voter with a client URL".to_owned());
        for (url, listed) in self.voters().await? {
            match self.probe(&url).await {
                Ok((_, status))
                    if status.member_id != listed.id
                        || self.cluster_id.is_some_and(|expected| expected != status.cluster_id) =>
                {
                    last = EtcdFailure::Unreachable(format!(
                        "{url} leads to member {} of cluster {}, not to the expected one",
                        status.member_id, status.cluster_id
                    ));
                }
                Ok((connection, status)) => voters.push((listed.name, connection, status)),
                Err(failure) => last = failure,
            }
        }
        voters.sort_by_key(|(_, _, status)| status.leader == Some(status.member_id));
        Ok((voters, last))
    }

    /// Chooses a member and starts its snapshot stream.
    ///
    /// # Errors
    /// The last member's failure, if no member can be read.
    pub async fn database(&self) -> Result<Database, EtcdFailure> {
        let (voters, mut last) = self.reachable_voters().await?;
        for (member, connection, status) in voters {
            match connection.call(Rpc::revision).await {
                Ok(revision) => return connection.stream_database(member, &status, revision).await,
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    /// Whether a voter reports the CORRUPT alarm.
    ///
    /// # Errors
    /// If no member returns the member list.
    pub async fn has_corrupt_alarm(&self) -> Result<bool, EtcdFailure> {
        Ok(self.reachable_voters().await?.0.iter().any(|(_, _, status)| status.has_alarm(Alarm::Corrupt)))
    }

    /// The Status of the member at `url`.
    ///
    /// # Errors
    /// If the member does not answer, or refuses the login.
    pub async fn status(&self, url: &str) -> Result<MemberStatus, EtcdFailure> {
        Ok(self.probe(url).await?.1)
    }

    /// Bytes that the member at `url` has in use. Waits for running compactions, however long they take.
    ///
    /// # Errors
    /// See [`ClusterAccess::status`].
    pub async fn bytes_in_use(&self, url: &str) -> Result<u64, EtcdFailure> {
        let connection = Connection::open(self, url).await?;
        // etcd refuses to compact to -1, but first waits for its compactions and commits. A page counts as free only two commits
        // after its last use.
        for _ in 0..3 {
            let physical = Some(CompactionOptions::new().with_physical());
            let compacted = async |rpc: Rpc| rpc.client().await?.compact(-1, physical).await;
            match compacted(connection.rpc(STREAM_TIMEOUT)?).await.map_err(|error| classify::classify(&error))
            {
                Ok(_) | Err(EtcdFailure::Refused(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(self.status(url).await?.db_size_in_use)
    }

    /// Each voter and its client URL, by a linearizable list.
    async fn voters(&self) -> Result<Vec<(String, ListedMember)>, EtcdFailure> {
        let mut last = EtcdFailure::Unreachable("no endpoint is given".to_owned());
        for url in &self.urls {
            let list = match Connection::open(self, url).await {
                Ok(connection) => connection.call(Rpc::list).await,
                Err(failure) => Err(failure),
            };
            match list {
                Ok((_, list)) => {
                    let voter = |member: ListedMember| {
                        let url = member.client_urls.first().filter(|_| !member.is_learner)?.clone();
                        Some((url, member))
                    };
                    return Ok(list.members.into_iter().filter_map(voter).collect());
                }
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    async fn probe(&self, url: &str) -> Result<(Connection, MemberStatus), EtcdFailure> {
        let connection = Connection::open(self, url).await?;
        let status = connection.call(Rpc::status).await?;
        Ok((connection, status))
    }
}
