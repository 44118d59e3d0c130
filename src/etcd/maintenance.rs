//! Maintenance calls to single members: snapshot, defragmentation, compaction, HashKV, alarms. Their duration depends on the
//! database, so the caller sets the timeout.

use std::time::Duration;

use etcd_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions};
use etcd_operator_core::{
    etcd::{Alarm, AuthCause, Compacted, Downgrade, EtcdFailure, KvHash, Refusal},
    ids::MemberId,
    observed::Endpoint,
};
use etcd_operator_failpoints::{self as failpoints, Failpoint};
use futures::{
    TryStreamExt as _,
    future::{BoxFuture, join_all},
    stream,
};

use crate::{
    classify::classify,
    credentials::Token,
    etcd::{Call, Etcd},
    ports::EtcdMaintenance,
    rpc::Rpc,
};

/// The longest gRPC timeout: eight digits of milliseconds.
pub(crate) const NO_LIMIT: Duration = Duration::from_millis(99_999_999);

/// etcd removes 1,000 revisions in about 20 ms, so this is enough for 8 GiB of small values.
const COMPACTION_LIMIT: Duration = Duration::from_secs(1_800);

/// Padding entries in flight, which share one write to disk. A hundredth of the backlog at which etcd refuses its clients.
const PADDING_CONCURRENCY: usize = 50;

/// An alarm that etcd has raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmMember {
    /// `NOSPACE` or `CORRUPT`, as etcd calls it.
    pub kind: &'static str,
    /// The member that raised the alarm.
    pub member: MemberId,
}

/// A part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The next bytes of the file. The last 32 are the SHA-256 of all before them.
    pub bytes: Vec<u8>,
    /// Bytes of the database that are still to come.
    pub remaining: u64,
}

/// A snapshot that is being streamed.
pub struct Snapshot {
    first: Option<etcd_client::SnapshotResponse>,
    rest: etcd_client::SnapshotStreaming,
}

impl Snapshot {
    /// The next chunk. None at the end.
    ///
    /// # Errors
    /// If the stream breaks. The chunks received so far are then not a valid snapshot.
    pub async fn next(&mut self) -> Result<Option<Chunk>, EtcdFailure> {
        let message = match self.first.take() {
            None => self.rest.message().await.map_err(|e| classify(&e))?,
            first => first,
        };
        Ok(message.map(|m| Chunk { bytes: m.blob().to_vec(), remaining: m.remaining_bytes() }))
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Snapshot")
    }
}

impl EtcdMaintenance for Etcd {
    fn defragment<'a>(
        &'a self,
        target: &'a Endpoint,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            // Use only the verified connection: a reconnect could reach another process at this address.
            let channel = self.connect_verified(target, self.deadlines().read).await?;
            let call = |rpc: Rpc| async move { rpc.client().await?.defragment().await };
            let _sent = failpoints::before(Failpoint::Defragment).await;
            let answer = self.timed_call(&Call { channel, target, limit }, call).await;
            if failpoints::after(Failpoint::Defragment) {
                return Err(EtcdFailure::Ambiguous("failpoint: reply lost".into()));
            }
            answer.map(drop)
        })
    }

    fn compare_hashes<'a>(&'a self, voters: &'a [Endpoint], limit: Duration) -> BoxFuture<'a, Vec<KvHash>> {
        Box::pin(async move {
            let revisions = join_all(voters.iter().map(|target| self.newest_revision(target))).await;
            let latest: Vec<(&Endpoint, i64)> = voters.iter().zip(revisions).filter_map(answered).collect();
            let Some(common) = latest.iter().map(|(_, revision)| *revision).min() else { return Vec::new() };
            let hashes = latest.iter().map(|(target, latest)| async move {
                let call = |rpc: Rpc| async move { rpc.client().await?.hash_kv(common).await };
                let answer = self.pooled_call(target, limit, call).await?;
                let (hash, compacted) = (answer.hash(), answer.compact_version());
                Ok::<_, EtcdFailure>(KvHash {
                    member: target.member.clone(),
                    hash,
                    compacted,
                    latest: *latest,
                })
            });
            let hashes = join_all(hashes).await;
            latest
                .iter()
                .zip(hashes)
                .filter_map(|((target, _), hash)| answered((*target, hash)))
                .map(|(_, hash)| hash)
                .collect()
        })
    }

    fn pad_log<'a>(&'a self, voters: &'a [Endpoint], entries: u64) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let (target, limit) = (voters.first().ok_or_else(no_voter)?, self.deadlines().read);
            self.connect_verified(target, limit).await?;
            failpoints::delay("pad-log").await;
            // Listing alarms goes through the raft log.
            let entry = |_| async move { self.alarms(target, limit).await.map(drop) };
            stream::iter((0..entries).map(Ok)).try_for_each_concurrent(PADDING_CONCURRENCY, entry).await
        })
    }

    fn downgrade<'a>(
        &'a self,
        voter: &'a Endpoint,
        call: Downgrade,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(self.downgrade_through(voter, call))
    }

    fn compact_to<'a>(
        &'a self,
        voter: &'a Endpoint,
        revision: u64,
    ) -> BoxFuture<'a, Result<Compacted, EtcdFailure>> {
        Box::pin(async move {
            let channel = self.connect_verified(voter, self.deadlines().read).await?;
            let call = Call { channel, target: voter, limit: COMPACTION_LIMIT };
            failpoints::delay("compact").await;
            let is_new = self.compact_physically(&call, i64::try_from(revision).unwrap_or(-1)).await?;
            // A read that was open at the last commit has kept the pages from being counted as free.
            self.compact_physically(&call, -1).await?;
            let call = Call { limit: self.deadlines().read, ..call };
            Ok(Compacted { is_new, status: self.timed_call(&call, Rpc::status).await? })
        })
    }

    fn recount_free_pages<'a>(&'a self, members: &'a [Endpoint]) -> BoxFuture<'a, ()> {
        let recount = move |target: &'a Endpoint| async move {
            // etcd refuses to compact to revision -1, but commits its backend first.
            let call = |rpc: Rpc| async move {
                rpc.client().await?.compact(-1, Some(CompactionOptions::new().with_physical())).await
            };
            match self.pooled_call(target, self.deadlines().read, call).await.map(drop) {
                Ok(()) | Err(EtcdFailure::Refused(Refusal::LearnerAsked | Refusal::Compacted)) => {}
                Err(failure) => tracing::warn!(
                    member = %target.member, %failure,
                    "a member did not recount its free pages, so its database may look fuller than it is. The operator will retry"
                ),
            }
        };
        Box::pin(async move { drop(join_all(members.iter().map(recount)).await) })
    }

    fn disarm_nospace<'a>(&'a self, voters: &'a [Endpoint]) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let limit = self.deadlines().read;
            let mut last = no_voter();
            failpoints::delay("disarm").await;
            for target in voters {
                let ended = async {
                    let alarms = self.alarms(target, limit).await?;
                    for alarm in alarms.iter().filter(|alarm| alarm.kind == kind(AlarmType::Nospace)) {
                        self.disarm(target, alarm, limit).await?;
                    }
                    Ok(())
                };
                match ended.await {
                    Ok(()) => return Ok(()),
                    Err(failure) => last = failure,
                }
            }
            Err(last)
        })
    }
}

fn no_voter() -> EtcdFailure {
    EtcdFailure::Unreachable("there is no voter to ask".into())
}

/// The member's answer. Logs a failure and returns None for it.
fn answered<T>((target, answer): (&Endpoint, Result<T, EtcdFailure>)) -> Option<(&Endpoint, T)> {
    match answer {
        Ok(answer) => Some((target, answer)),
        Err(failure) => {
            tracing::warn!(member = %target.member, %failure, "a member is left out of the hash comparison");
            None
        }
    }
}

impl Etcd {
    /// False if the revision was compacted already. Either way etcd answers when all compactions are done and committed.
    async fn compact_physically(&self, call: &Call<'_>, revision: i64) -> Result<bool, EtcdFailure> {
        let compact = |rpc: Rpc| async move {
            rpc.client().await?.compact(revision, Some(CompactionOptions::new().with_physical())).await
        };
        match self.timed_call(call, compact).await {
            Err(EtcdFailure::Refused(Refusal::Compacted)) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// This member's newest revision, after verifying its identity. The linearizable read waits until the member has caught
    /// up.
    async fn newest_revision(&self, target: &Endpoint) -> Result<i64, EtcdFailure> {
        self.connect_verified(target, self.deadlines().read).await?;
        self.revision(target).await
    }

    /// A token for this user, from a voter. None if the cluster runs without auth.
    ///
    /// # Errors
    /// [`EtcdFailure::Auth`] if the name or password is wrong.
    pub async fn log_in(
        &self,
        target: &Endpoint,
        name: &str,
        password: &str,
    ) -> Result<Option<Token>, EtcdFailure> {
        match self.pooled_call(target, self.deadlines().read, |rpc| rpc.authenticate(name, password)).await {
            Ok(token) => Ok(Some(token)),
            Err(EtcdFailure::Auth(AuthCause::Disabled, _)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Starts a snapshot of this member's database, without a timeout.
    pub async fn snapshot(&self, target: &Endpoint) -> Result<Snapshot, EtcdFailure> {
        let call = |rpc: Rpc| async move {
            let mut rest = rpc.client().await?.snapshot().await?;
            // Over TLS an error arrives in place of the first chunk, and it may only ask for a login.
            Ok(Snapshot { first: rest.message().await?, rest })
        };
        self.long_call(target, NO_LIMIT, call).await
    }

    /// Rewrites this member's database file without its free pages. The member serves no requests meanwhile.
    ///
    /// # Errors
    /// After a timeout the defragmentation may still be running.
    pub async fn defragment(&self, target: &Endpoint, limit: Duration) -> Result<(), EtcdFailure> {
        let call = |rpc: Rpc| async move { rpc.client().await?.defragment().await };
        self.long_call(target, limit, call).await.map(drop)
    }

    /// Compacts the history up to the current revision, and returns that revision. Waits until this member has freed the
    /// pages, so that a defragmentation can reclaim them.
    pub async fn compact(&self, target: &Endpoint, limit: Duration) -> Result<i64, EtcdFailure> {
        let call = |rpc: Rpc| async move {
            let mut client = rpc.client().await?;
            let revision = client.status().await?.header().map_or(0, etcd_client::ResponseHeader::revision);
            client.compact(revision, Some(CompactionOptions::new().with_physical())).await.map(|_| revision)
        };
        self.long_call(target, limit, call).await
    }

    /// The alarms of all members.
    pub async fn alarms(&self, target: &Endpoint, limit: Duration) -> Result<Vec<AlarmMember>, EtcdFailure> {
        let call = |rpc: Rpc| async move {
            rpc.client().await?.alarm(AlarmAction::Get, AlarmType::None, None).await
        };
        let response = self.pooled_call(target, limit, call).await?;
        let alarm = |a: &etcd_client::AlarmMember| AlarmMember {
            kind: kind(a.alarm()),
            member: MemberId(a.member_id()),
        };
        Ok(response.alarms().iter().map(alarm).collect())
    }

    /// Disarms one alarm.
    pub async fn disarm(
        &self,
        target: &Endpoint,
        alarm: &AlarmMember,
        limit: Duration,
    ) -> Result<(), EtcdFailure> {
        let kind =
            if alarm.kind == kind(AlarmType::Corrupt) { AlarmType::Corrupt } else { AlarmType::Nospace };
        let call = |rpc: Rpc| async move {
            let mut options = AlarmOptions::new();
            options.with_member(alarm.member.0);
            rpc.client().await?.alarm(AlarmAction::Deactivate, kind, Some(options)).await
        };
        self.pooled_call(target, limit, call).await.map(drop)
    }
}

const fn kind(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::None => "NONE",
        AlarmType::Nospace => Alarm::NoSpace.as_str(),
        AlarmType::Corrupt => Alarm::Corrupt.as_str(),
    }
}
