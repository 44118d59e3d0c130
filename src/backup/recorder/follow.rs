//! Follows a cluster's history through a watch, and goes on through another member when the watch ends.

use std::{collections::HashMap, time::Duration};

use etcd_operator_core::{etcd::EtcdFailure, kinds::windows::Point};
use etcd_operator_etcd::{Changes, Event, History, KeyValue};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    report::{Part, Report, log},
    spool::Spool,
    writer::{Config, Writer},
};
use crate::{
    failure::Failure,
    segment::{self, Lease},
    settings::access,
    time,
};

/// How often the revision is read. These marks turn a time into a revision.
const MARK: Duration = Duration::from_secs(1);
/// How often the revision of users is read. That call goes through raft.
const AUTH: Duration = Duration::from_secs(60);
/// How long a watch that is behind may be silent, and a chain may go without marks because a clock was set back.
const SILENCE: Duration = Duration::from_secs(30);
/// Revisions behind at which a gap is accepted. For each 1,000 that it sends, etcd reads the whole backlog, and blocks writes
/// meanwhile.
const BACKLOG: i64 = 50_000;
/// The first patch release of each minor whose watches neither lose nor repeat events.
const RELIABLE: [(u32, u32); 2] = [(5, 22), (6, 2)];
/// Calls for the TTLs of leases that are in flight at once, and how many answers are remembered.
const LEASES: (usize, usize) = (16, 10_000);

/// Why a watch has ended.
enum End {
    /// Another one may continue.
    Etcd(EtcdFailure),
    /// The chain cannot be continued.
    Gap(String),
    SpoolFull,
    Fatal(Failure),
}

impl From<EtcdFailure> for End {
    fn from(failure: EtcdFailure) -> Self {
        Self::Etcd(failure)
    }
}

impl From<Failure> for End {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

/// Returns only if the process has to end. Without a `writer`, a new chain begins.
pub(super) async fn follow<'a>(
    config: &'a Config,
    spool: &'a Spool,
    report: &Report,
    writer: &mut Option<Writer<'a>>,
) -> Failure {
    loop {
        spool.until(|spool| !spool.is_full()).await;
        let watched = async {
            let history = connect().await?;
            let at = mark(&history).await?;
            let writer = match &mut *writer {
                Some(writer) => writer,
                none => none.insert(Writer::begin(config, spool, history.status.cluster_id, at)?),
            };
            watch(&history, at, writer, spool, report).await
        };
        let Err(end) = watched.await;
        if let Some(Err(failure)) = writer.as_mut().map(Writer::interrupt) {
            return failure;
        }
        match end {
            End::Etcd(failure) => {
                report.problem(Part::Etcd, Some(format!("cannot watch the cluster: {failure}")))
            }
            End::Gap(why) => {
                log(&format!("{why}. A new chain begins"));
                *writer = None;
            }
            End::SpoolFull => log("the spool is full. Waiting for the store"),
            End::Fatal(failure) => return failure,
        }
        sleep(MARK).await;
    }
}

/// Certificates are read again each time. A changed password needs a new container.
async fn connect() -> Result<History, End> {
    let history = match access()?.history().await {
        Err(EtcdFailure::Auth(why)) => Err(Failure::Transient(format!("etcd refuses the login: {why}")))?,
        history => history?,
    };
    let version = history.status.version;
    if let Some(version) = version
        && let Some((minor, patch)) =
            RELIABLE.iter().find(|(minor, patch)| version.minor == *minor && version.patch < *patch)
    {
        return Err(End::Fatal(Failure::Transient(format!(
            "watches of etcd {version} can lose events. A continuous backup needs 3.{minor}.{patch} or newer"
        ))));
    }
    Ok(history)
}

/// The time is taken after the read, so that no later write is in that revision.
async fn mark(history: &History) -> Result<Point, EtcdFailure> {
    let revision = history.revision().await?;
    Ok(Point { revision, time: time::now() })
}

/// Fails unless the writer can catch up with a cluster that is `at` this point.
fn follows(at: Point, writer: &Writer<'_>) -> Result<(), End> {
    let recorded = writer.revision();
    if at.revision < recorded {
        return Err(End::Gap(format!(
            "the cluster has gone back from revision {recorded} to {}",
            at.revision
        )));
    }
    if at.revision - recorded > BACKLOG {
        return Err(End::Gap(format!(
            "the cluster is at revision {}, too far ahead of {recorded}",
            at.revision
        )));
    }
    if writer.time().since(at.time) > SILENCE {
        return Err(End::Gap(format!("the clock has gone back from {}", time::show(writer.time()))));
    }
    Ok(())
}

fn note(at: Point, writer: &mut Writer<'_>, report: &Report) {
    writer.mark(at);
    report.mark(writer.chain(), at);
}

/// Fails if the cluster has other writes at the last recorded revision: it has gone back and passed that revision again, while
/// no watch ran. After a compaction, that cannot be known.
async fn compare(history: &History, writer: &Writer<'_>) -> Result<(), End> {
    let (revision, Some(recorded)) = (writer.revision(), writer.fingerprint()) else { return Ok(()) };
    let (mut watch, mut found, mut ended) = (history.watch(revision).await?, None, false);
    while !ended {
        let changes = timeout(SILENCE, watch.next()).await.map_err(|_| silent())??;
        let Changes::Events { events, fragment } = changes else { return Ok(()) };
        ended = !fragment && !events.is_empty();
        for (event, pair) in events.iter().zip(pairs(&events)?) {
            if pair.mod_revision == revision {
                found = Some(segment::fingerprint(found, event, &pair));
            } else {
                ended = true;
            }
        }
    }
    if found == Some(recorded) {
        return Ok(());
    }
    Err(End::Gap(format!("the cluster has gone back, and has other writes at revision {revision}")))
}

fn silent() -> EtcdFailure {
    EtcdFailure::Unreachable("the member has stopped sending events".to_owned())
}

fn pairs(events: &[Event]) -> Result<Vec<KeyValue>, EtcdFailure> {
    let pairs = events.iter().map(|event| KeyValue::decode(event.pair.clone())).collect::<Result<_, _>>();
    pairs.map_err(|_| EtcdFailure::Ambiguous("it has sent an event that is not valid".to_owned()))
}

async fn watch(
    history: &History,
    at: Point,
    writer: &mut Writer<'_>,
    spool: &Spool,
    report: &Report,
) -> Result<std::convert::Infallible, End> {
    follows(at, writer)?;
    compare(history, writer).await?;
    note(at, writer, report);
    let mut watch = history.watch(writer.revision() + 1).await?;
    let (mut next_mark, mut next_auth) = (Instant::now() + MARK, Instant::now());
    let (mut ttls, mut heard) = (HashMap::new(), Instant::now());
    loop {
        let due = writer.due();
        tokio::select! {
            changes = watch.next() => {
                let Changes::Events { events, fragment } = changes? else {
                    return Err(End::Gap(format!("etcd has compacted revision {}", writer.revision() + 1)));
                };
                add(history, events, writer, &mut ttls).await?;
                if !fragment {
                    writer.complete()?;
                }
                heard = Instant::now();
                report.problem(Part::Etcd, None);
            }
            () = sleep_until(due.unwrap_or(heard)), if due.is_some() => writer.seal_if_due()?,
            () = sleep_until(next_mark) => {
                next_mark = Instant::now() + MARK;
                let at = mark(history).await?;
                follows(at, writer)?;
                note(at, writer, report);
                if at.revision == writer.revision() {
                    heard = Instant::now();
                } else if heard.elapsed() > SILENCE {
                    return Err(silent().into());
                }
                if spool.is_full() {
                    return Err(End::SpoolFull);
                }
            }
            () = sleep_until(next_auth) => {
                next_auth = Instant::now() + AUTH;
                // Under an alarm etcd may refuse this call, and the recording matters more.
                if let Ok(revision) = history.auth_revision().await {
                    report.auth_revision.set(revision);
                }
                // A client may grant a lease again, under the same ID and with another TTL.
                ttls.clear();
            }
        }
    }
}

/// Events name a lease, but not its TTL. `ttls` are those that etcd was asked for.
async fn add(
    history: &History,
    events: Vec<Event>,
    writer: &mut Writer<'_>,
    ttls: &mut HashMap<i64, i64>,
) -> Result<(), End> {
    let pairs = pairs(&events)?;
    if ttls.len() > LEASES.1 {
        ttls.clear();
    }
    let mut unknown: Vec<i64> =
        pairs.iter().map(|pair| pair.lease).filter(|id| *id != 0 && !ttls.contains_key(id)).collect();
    unknown.sort_unstable();
    unknown.dedup();
    let asked =
        stream::iter(unknown).map(|id| async move { history.granted_ttl(id).await.map(|ttl| (id, ttl)) });
    ttls.extend(asked.buffer_unordered(LEASES.0).try_collect::<Vec<_>>().await?);
    for (event, pair) in events.into_iter().zip(pairs) {
        let lease = ttls.get(&pair.lease).map(|ttl| Lease { id: pair.lease, ttl: *ttl });
        if !writer.add(event, &pair, lease)? {
            let (sent, recorded) = (pair.mod_revision, writer.revision());
            return Err(End::Gap(format!("etcd has sent revision {sent} after {recorded}")));
        }
    }
    Ok(())
}
