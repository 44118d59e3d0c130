//! Follows a cluster's history through a watch, and goes on through another member when the watch ends.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use etcd_operator_core::{
    etcd::{EtcdFailure, MemberStatus},
    kinds::windows::Point,
    patches::RELIABLE_WATCHES,
};
use etcd_operator_etcd::{Changes, Event, History, KeyValue, Watch};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    backlog::{self, Sample},
    report::{Part, Report, log},
    spool::Spool,
    writer::{Config, Writer},
};
use crate::{
    connection::Connection,
    failure::Failure,
    segment::{self, AUTH_INTERVAL, Lease, Size},
    time,
};

/// How often the revision is read. These marks turn a time into a revision.
const MARK: Duration = Duration::from_secs(1);
/// How many marks a watch that is behind may stay silent for. Asking again would repeat what the member is busy with.
const SILENT_MARKS: u32 = 15;
/// How long a chain may go without marks because a clock was set back.
const CLOCK_BACK: Duration = Duration::from_secs(30);
/// Events that are decoded at once. One revision can have a million.
const BATCH: usize = 10_000;
/// Calls for the TTLs of leases that are in flight at once, and how many answers are remembered.
const LEASES: (usize, usize) = (16, 10_000);

/// Why a watch has ended.
enum End {
    /// Another one may continue.
    Etcd(EtcdFailure),
    /// The chain cannot be continued.
    Gap(String),
    SpoolFull,
    /// The next watch compares the voters' sizes again.
    Defragmented,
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
    connection: &Connection,
    config: &'a Config,
    spool: &'a Spool,
    report: &Report,
    writer: &mut Option<Writer<'a>>,
) -> Failure {
    loop {
        spool.until(|spool| !spool.is_full()).await;
        let watched = async {
            let history = connect(connection).await?;
            let start = mark(&history).await?;
            let writer = match &mut *writer {
                Some(writer) => writer,
                none => none.insert(Writer::begin(config, spool, history.status.cluster_id, start)?),
            };
            follows(start.at, writer)?;
            let is_costly = backlog::is_costly(writer.header(), start).map_err(End::Gap)?;
            match watch(&history, start, writer, spool, report).await {
                // The member may have run out of memory, and the next one would too.
                Err(End::Etcd(failure)) if is_costly && writer.revision() < start.at.revision => {
                    Err(End::Gap(format!("the member failed while the recorder caught up: {failure}")))
                }
                end => end,
            }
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
            End::Defragmented => {}
            End::SpoolFull => log("the spool is full. Waiting for the store"),
            End::Fatal(failure) => return failure,
        }
        sleep(MARK).await;
    }
}

/// Certificates are read again each time. A changed password needs a new container.
async fn connect(connection: &Connection) -> Result<History, End> {
    let history = match connection.open()?.history().await {
        Err(EtcdFailure::Auth(_, why)) => Err(Failure::Transient(format!("etcd refuses the login: {why}")))?,
        history => history?,
    };
    let version = history.status.version;
    if let Some(version) = version
        && let Some(first) = RELIABLE_WATCHES.missing_in(version)
    {
        return Err(End::Fatal(Failure::Transient(format!(
            "watches of etcd {version} can lose events. A continuous backup needs {first} or newer"
        ))));
    }
    Ok(history)
}

/// The time is taken after the read, so that no later write is in that revision.
async fn mark(history: &History) -> Result<Sample, EtcdFailure> {
    let size = size(&history.current_status().await?);
    let revision = history.revision().await?;
    Ok(Sample { at: Point { revision, time: time::now() }, size })
}

fn size(status: &MemberStatus) -> Size {
    Size { member: status.member_id.0, in_use: status.db_size_in_use, file: status.db_size }
}

/// Fails if a cluster that is `at` this point has gone back, or the clock has.
fn follows(at: Point, writer: &Writer<'_>) -> Result<(), End> {
    let recorded = writer.revision();
    if at.revision < recorded {
        return Err(End::Gap(format!(
            "the cluster has gone back from revision {recorded} to {}",
            at.revision
        )));
    }
    if writer.time().since(at.time) > CLOCK_BACK {
        return Err(End::Gap(format!("the clock has gone back from {}", time::show(writer.time()))));
    }
    Ok(())
}

fn note(at: Point, writer: &mut Writer<'_>, report: &Report) {
    writer.mark(at);
    report.mark(writer.chain(), at);
}

/// Starts a watch, and returns it with its first new events. Fails if the cluster has other writes at the last recorded
/// revision: it has gone back and passed that revision again, while no watch ran. After a compaction, that cannot be known.
async fn resume(history: &History, writer: &Writer<'_>) -> Result<(Watch, Vec<Event>), End> {
    let (revision, largest) = (writer.revision(), backlog::BYTES as usize);
    if let Some(recorded) = writer.fingerprint() {
        let mut watch = history.watch(revision, largest).await?;
        loop {
            let mut events = match timeout(MARK * SILENT_MARKS, watch.next()).await {
                Ok(Ok(Changes::Compacted(_))) => break,
                Ok(changes) => events(changes?, writer)?,
                Err(_) => return Err(history.revision().await.map_or_else(End::Etcd, |_| silent())),
            };
            if events.is_empty() {
                continue;
            }
            let (mut found, mut known) = (None, 0);
            for event in &events {
                let pair = pair(event)?;
                if pair.mod_revision != revision {
                    break;
                }
                (found, known) = (Some(segment::fingerprint(found, event, &pair)), known + 1);
            }
            if found != Some(recorded) {
                return Err(End::Gap(format!(
                    "the cluster has gone back, and has other writes at revision {revision}"
                )));
            }
            events.drain(..known);
            return Ok((watch, events));
        }
    }
    Ok((history.watch(revision + 1, largest).await?, Vec::new()))
}

fn silent() -> End {
    End::Gap("the member answers, but sends no events".to_owned())
}

fn events(changes: Changes, writer: &Writer<'_>) -> Result<Vec<Event>, End> {
    let next = writer.revision() + 1;
    match changes {
        Changes::Events(events) => Ok(events),
        Changes::Compacted(_) => Err(End::Gap(format!("etcd has compacted revision {next}"))),
        Changes::TooLarge => Err(End::Gap(format!(
            "etcd has sent over {} MiB at once for revision {next}",
            backlog::BYTES >> 20
        ))),
    }
}

fn pair(event: &Event) -> Result<KeyValue, EtcdFailure> {
    KeyValue::decode(event.pair.clone())
        .map_err(|_| EtcdFailure::Ambiguous("it has sent an event that is not valid".to_owned()))
}

async fn watch(
    history: &History,
    start: Sample,
    writer: &mut Writer<'_>,
    spool: &Spool,
    report: &Report,
) -> Result<std::convert::Infallible, End> {
    let (mut watch, mut received) = resume(history, writer).await?;
    note(start.at, writer, report);
    writer.compared(history.voters.iter().map(size).collect());
    report.problem(Part::Etcd, None);
    let (mut next_mark, mut next_auth) = (Instant::now() + MARK, Instant::now());
    let mut file = start.size.file;
    // The samples at revisions that are not recorded yet.
    let (mut ahead, mut ttls, mut silent_marks) = (VecDeque::from([start]), HashMap::new(), 0);
    loop {
        for batch in std::mem::take(&mut received).chunks(BATCH) {
            add(history, batch, writer, &mut ttls).await?;
            silent_marks = 0;
        }
        writer.complete()?;
        while let Some(sample) = ahead.pop_front_if(|sample| sample.at.revision <= writer.revision()) {
            writer.sized(sample);
        }
        let due = writer.due();
        tokio::select! {
            changes = watch.next() => received = events(changes?, writer)?,
            () = sleep_until(due.unwrap_or(next_mark)), if due.is_some() => {}
            () = sleep_until(next_mark) => {
                let now = mark(history).await?;
                next_mark = Instant::now() + MARK;
                follows(now.at, writer)?;
                // Writes since the last mark may just be on their way.
                if let Some(earlier) = ahead.back() {
                    backlog::is_costly(writer.header(), *earlier).map_err(End::Gap)?;
                    silent_marks += 1;
                }
                if silent_marks >= SILENT_MARKS {
                    return Err(silent());
                }
                note(now.at, writer, report);
                if now.size.file < file {
                    return Err(End::Defragmented);
                }
                file = now.size.file;
                ahead.push_back(now);
                if spool.is_full() {
                    return Err(End::SpoolFull);
                }
            }
            () = sleep_until(next_auth) => {
                next_auth = Instant::now() + AUTH_INTERVAL;
                // Under an alarm etcd may refuse this call, and the recording matters more.
                if let Ok(revision) = history.auth_revision().await {
                    report.auth_revision.set(revision);
                    writer.users(revision)?;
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
    events: &[Event],
    writer: &mut Writer<'_>,
    ttls: &mut HashMap<i64, i64>,
) -> Result<(), End> {
    let pairs: Vec<KeyValue> = events.iter().map(pair).collect::<Result<_, _>>()?;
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
    for (event, pair) in events.iter().cloned().zip(pairs) {
        let lease = ttls.get(&pair.lease).map(|ttl| Lease { id: pair.lease, ttl: *ttl });
        if !writer.add(event, &pair, lease)? {
            let (sent, recorded) = (pair.mod_revision, writer.revision());
            return Err(End::Gap(format!("etcd has sent revision {sent} after {recorded}")));
        }
    }
    Ok(())
}
