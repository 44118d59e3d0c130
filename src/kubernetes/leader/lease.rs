//! Leader election: acquires, renews and releases the Lease.
//!
//! Fields and rules are those of client-go's leader election, so that this operator and the Go operator of the same API
//! group exclude each other. Safety rests on two rules:
//!
//! - Other processes' clocks are never trusted. A Lease has expired when its record has not changed for its duration *as
//!   observed here*.
//! - Our own tenure counts from before the renewal was sent. No other process can have observed the renewal earlier, so none
//!   can consider it expired before we do.
//!
//! The Lease is longer while [writes are slow](super::slow_writes), and longer still while its own renewals are.
//!
//! With several shards the replicas hold the Lease together, and each renews it for its own tenure: see
//! [`crate::leader::shards`].

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use etcd_operator_core::time::timeouts::SLOW_WRITE;
use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
    jiff::Timestamp,
};
use kube::{Api, Client, ResourceExt, api::PostParams};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    client::{
        deadline,
        error::{ApiFailure, Call},
        for_slow_writes,
    },
    leader::{
        assignment::{Assigner, ShardTable},
        ownership::{Shared, WallClock},
        settings::{DURATION, LEASE_CALL, LONG_DURATION, LeaseSettings, MARGIN, RENEW_EVERY, RETRY_EVERY},
        slow_writes::SLACK,
    },
};

pub use crate::leader::ownership::{LeaseState, Ownership};

/// Annotation on the Lease: the holder's identity, `=`, and the namespaces that the holder watches, separated by commas.
/// Empty for all. Another holder leaves the annotation unchanged, so it counts only together with that identity.
const WATCHES: &str = "etcd-operator.cozystack.io/watches";

/// The holder identity. In a Pod it is POD_UID, so that a restarted container resumes at once. Otherwise it is the host name
/// and a random number.
pub fn identity() -> String {
    match std::env::var("POD_UID") {
        Ok(uid) if !uid.is_empty() => uid,
        _ => {
            let host = std::env::var("HOSTNAME").ok().filter(|host| !host.is_empty());
            let host = host.as_deref().unwrap_or("host");
            format!("{host}_{:016x}", rand::random::<u64>())
        }
    }
}

/// The election loop for one Lease. Dropping it ends the tenure without releasing the Lease, which then expires.
#[derive(Debug)]
pub struct LeaseLoop {
    shared: Arc<Shared>,
    stop: Option<oneshot::Sender<()>>,
    task: Option<JoinHandle<Result<(), ApiFailure>>>,
}

impl LeaseLoop {
    /// Starts to compete for the Lease. `client` should have its own connection pool.
    pub fn start(client: Client, settings: LeaseSettings) -> Self {
        Self::start_with(client, settings, Arc::new(SystemTime::now))
    }

    pub(crate) fn start_with(client: Client, settings: LeaseSettings, wall: WallClock) -> Self {
        let shared = Arc::new(Shared::new(settings.name.clone(), wall));
        let (stop, stopped) = oneshot::channel();
        let candidate = Candidate {
            slow_api: Api::namespaced(for_slow_writes(&client), &settings.namespace),
            api: Api::namespaced(client, &settings.namespace),
            assigner: Assigner::new(&settings),
            settings,
            shared: shared.clone(),
            last_written: None,
            observed: None,
            predecessor_until: Some(Instant::now() + SLOW_WRITE + SLACK),
            has_slow_renewals: false,
        };
        let task = tokio::spawn(candidate.run(stopped));
        Self { shared, stop: Some(stop), task: Some(task) }
    }

    /// The current tenure, if any. A handle of an earlier tenure never becomes valid again.
    pub fn ownership(&self) -> Option<Ownership> {
        self.shared.current()
    }

    /// The state of the election, and its changes.
    pub fn state(&self) -> watch::Receiver<LeaseState> {
        self.shared.subscribe()
    }

    /// Waits until this process holds the Lease. Never returns if the loop has stopped.
    pub async fn acquired(&self) -> Ownership {
        let mut state = self.state();
        loop {
            if let Some(ownership) = self.ownership() {
                return ownership;
            }
            if state.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Ends the tenure and releases the Lease, so that the next leader need not wait for it to expire. Call this only when
    /// all work on clusters has stopped: a call in flight would overlap with the next leader. If a slow write may still land, the
    /// Lease is left to expire.
    ///
    /// # Errors
    /// If the Lease cannot be released. It then expires.
    pub async fn release(mut self) -> Result<(), ApiFailure> {
        if let Some(stop) = self.stop.take() {
            let _ = stop.send(());
        }
        match self.task.take() {
            Some(task) => task.await.unwrap_or_else(|error| Err(ApiFailure::Other(error.to_string()))),
            None => Ok(()),
        }
    }
}

impl Drop for LeaseLoop {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
        self.shared.end("the loop was dropped");
    }
}

/// The part of a Lease that its holder writes; it changes with each renewal.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Record {
    pub(crate) holder: Option<String>,
    acquired: Option<MicroTime>,
    renewed: Option<MicroTime>,
    duration: Option<i32>,
    transitions: Option<i32>,
}

impl Record {
    pub(crate) fn of(lease: &Lease) -> Self {
        let spec = lease.spec.clone().unwrap_or_default();
        Self {
            holder: spec.holder_identity.filter(|h| !h.is_empty()),
            acquired: spec.acquire_time,
            renewed: spec.renew_time,
            duration: spec.lease_duration_seconds,
            transitions: spec.lease_transitions,
        }
    }

    /// The longer of the holder's duration and ours. A holder with a longer Lease must not be cut short, and a damaged
    /// record must not shorten the wait.
    pub(crate) fn duration(&self) -> Duration {
        let promised =
            self.duration.and_then(|s| u64::try_from(s).ok()).map_or(DURATION, Duration::from_secs);
        promised.max(DURATION)
    }
}

/// The namespaces that the Lease's holder watches, separated by commas. `None` if the Lease does not say.
pub(crate) fn watches(lease: &Lease) -> Option<&str> {
    let holder = lease.spec.as_ref()?.holder_identity.as_deref()?;
    lease.annotations().get(WATCHES)?.strip_prefix(holder)?.strip_prefix('=')
}

/// The record of another holder, and when this process first observed it.
struct ObservedRecord {
    record: Record,
    since: Instant,
}

struct Candidate {
    api: Api<Lease>,
    slow_api: Api<Lease>,
    settings: LeaseSettings,
    shared: Arc<Shared>,
    /// The Lease after our last write. `None` if that write's outcome is not known.
    last_written: Option<Lease>,
    observed: Option<ObservedRecord>,
    /// None if the Lease is not shared with other replicas.
    assigner: Option<Assigner>,
    /// Until when a slow write of a previous process with this identity may land. None once this process has held the Lease.
    predecessor_until: Option<Instant>,
    /// Whether writes of the Lease itself need the long timeout, as behind a webhook for all resources.
    has_slow_renewals: bool,
}

impl Candidate {
    async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Result<(), ApiFailure> {
        loop {
            let shared = self.shared.clone();
            tokio::select! {
                biased;
                _ = &mut stop => break,
                // A renewal that hangs is dropped here: the tenure ends by the clock, not by an answer.
                () = shared.expired() => {
                    shared.end("it was not renewed in time");
                }
                () = self.run_once() => {}
            }
        }
        let held = self.shared.end("it is being given back");
        if !held || self.shared.has_writes_in_doubt() {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            match self.release().await {
                Err(ApiFailure::Conflict(_)) if self.assigner.is_some() && began.elapsed() < LEASE_CALL => {
                    sleep(conflict_delay()).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// The holder identity while this process holds the Lease.
    fn holder(&self) -> &str {
        self.assigner.as_ref().map_or(&self.settings.identity, Assigner::holder)
    }

    /// The Lease after our last write, unless other replicas write it too.
    fn unchanged(&mut self) -> Option<Lease> {
        self.last_written.take().filter(|_| self.assigner.is_none())
    }

    /// One attempt to acquire or renew the Lease, and the delay after it.
    async fn run_once(&mut self) {
        let started = Instant::now();
        let outcome = self.acquire_or_renew(started).await;
        let delay = match outcome {
            Ok(()) if self.last_written.is_some() => RENEW_EVERY,
            Ok(()) => jittered(RETRY_EVERY),
            Err(ApiFailure::Conflict(_) | ApiFailure::AlreadyExists) if self.assigner.is_some() => {
                started.elapsed() + conflict_delay()
            }
            Err(failure) => {
                tracing::warn!(lease = self.settings.name, %failure, "cannot read or write the Lease");
                // Another process wrote first, so there is a new record to read at once.
                if matches!(failure, ApiFailure::Conflict(_)) {
                    jittered(RETRY_EVERY / 8)
                } else {
                    jittered(RETRY_EVERY)
                }
            }
        };
        sleep_until(started + delay).await;
        // Never spin, even if the attempt took longer than the delay.
        sleep(Duration::from_millis(1)).await;
    }

    async fn acquire_or_renew(&mut self, started: Instant) -> Result<(), ApiFailure> {
        let wall = self.shared.wall();
        let lease = match self.unchanged() {
            Some(lease) => lease,
            None => match deadline(Call::Read, LEASE_CALL, self.api.get_opt(&self.settings.name)).await? {
                Some(lease) => lease,
                None => return self.create(started, wall).await,
            },
        };
        let record = Record::of(&lease);
        // Without the table it is not known which shards are free, until the Lease has expired.
        let ours = record.holder.as_deref() == Some(self.holder())
            && (self.assigner.is_none() || ShardTable::of(&lease).is_some());
        if !ours && self.shared.end("another process holds it") {
            tracing::error!(
                lease = self.settings.name,
                holder = record.holder,
                "another process took the Lease"
            );
        }
        let is_taken = if ours {
            self.predecessor_may_write(&lease, &record)
        } else {
            record.holder.is_some() && !self.has_expired(&record)
        };
        if is_taken {
            self.shared.wait_for(record.holder);
            return Ok(());
        }
        self.write(lease, &record, ours, started, wall).await
    }

    /// Whether this container has restarted, and a slow write from before may still land.
    fn predecessor_may_write(&self, lease: &Lease, record: &Record) -> bool {
        let duration = || self.assigner.as_ref().map_or(Some(record.duration()), |it| it.duration(lease));
        self.predecessor_until.is_some_and(|until| Instant::now() < until) && duration() > Some(DURATION)
    }

    /// Observes the record, and returns whether it has been unchanged for its duration. Only the local clock counts.
    fn has_expired(&mut self, record: &Record) -> bool {
        let now = Instant::now();
        match &self.observed {
            Some(observed) if observed.record == *record => now >= observed.since + record.duration(),
            _ => {
                self.observed = Some(ObservedRecord { record: record.clone(), since: now });
                false
            }
        }
    }

    async fn create(&mut self, started: Instant, wall: SystemTime) -> Result<(), ApiFailure> {
        self.shared.end("the Lease was deleted");
        let mut lease = Lease {
            metadata: ObjectMeta {
                name: Some(self.settings.name.clone()),
                namespace: Some(self.settings.namespace.clone()),
                annotations: Some([self.annotation()].into()),
                ..Default::default()
            },
            spec: None,
        };
        let duration = self.next_duration(started, wall);
        lease.spec = Some(self.spec(now(wall), 0, wall, duration));
        if let Some(assigner) = &mut self.assigner {
            assigner.plan(ShardTable::default(), &mut lease, duration);
        }
        let created = self.send(&lease).await?;
        self.keep(created, started, wall, duration);
        Ok(())
    }

    /// Acquires or renews the Lease. The resourceVersion in the body makes the write fail if another process wrote since our
    /// read.
    async fn write(
        &mut self,
        mut lease: Lease,
        record: &Record,
        ours: bool,
        started: Instant,
        wall: SystemTime,
    ) -> Result<(), ApiFailure> {
        let mut transitions = record.transitions.unwrap_or(0);
        let duration = self.next_duration(started, wall);
        let mut longest = duration;
        if let Some(assigner) = &mut self.assigner {
            let table = ShardTable::of(&lease).filter(|_| ours).unwrap_or_default();
            if !assigner.is_in(&table) {
                self.shared.end("its shards were taken away");
            }
            longest = assigner.plan(table, &mut lease, duration);
            // client-go compares times in whole seconds. Without this change it would miss a renewal right after another
            // replica's.
            transitions = transitions.checked_add(1).unwrap_or(0);
        }
        lease.spec = Some(if ours {
            self.spec(record.acquired.clone().unwrap_or_else(|| now(wall)), transitions, wall, longest)
        } else {
            self.spec(now(wall), transitions.saturating_add(1), wall, longest)
        });
        lease.metadata.managed_fields = None;
        lease.metadata.annotations.get_or_insert_default().extend([self.annotation()]);
        let written = self.send(&lease).await?;
        self.keep(written, started, wall, duration);
        Ok(())
    }

    /// The tenure counts from before a renewal, and must last until the next one is answered. So slow renewals count twice.
    fn next_duration(&self, started: Instant, wall: SystemTime) -> Duration {
        let extra = if self.has_slow_renewals { 2 * SLOW_WRITE } else { Duration::ZERO };
        let tenure = |slow_writes| extra + if slow_writes { LONG_DURATION } else { DURATION } - MARGIN;
        self.shared.next_tenure(started, wall, tenure) + MARGIN
    }

    /// Creates the Lease, or replaces the version that was read.
    async fn send(&mut self, lease: &Lease) -> Result<Lease, ApiFailure> {
        let (api, limit) =
            if self.has_slow_renewals { (&self.slow_api, SLOW_WRITE) } else { (&self.api, LEASE_CALL) };
        let (params, sent) = (PostParams::default(), Instant::now());
        let answer = match lease.resource_version() {
            None => deadline(Call::Write, limit, api.create(&params, lease)).await,
            Some(_) => deadline(Call::Write, limit, api.replace(&self.settings.name, &params, lease)).await,
        };
        match answer {
            Ok(_) => self.has_slow_renewals &= sent.elapsed() >= LEASE_CALL / 2,
            // A holder spends the rest of its short Lease on short attempts, in case only a connection is dead.
            Err(_) => self.has_slow_renewals |= sent.elapsed() >= limit && self.shared.current().is_none(),
        }
        answer
    }

    fn keep(&mut self, lease: Lease, started: Instant, wall: SystemTime, duration: Duration) {
        if lease.resource_version().is_none() {
            tracing::error!(lease = self.settings.name, "the API server returned a Lease without a version");
            return;
        }
        self.last_written = Some(lease);
        (self.observed, self.predecessor_until) = (None, None);
        if let Some(assigner) = &self.assigner {
            assigner.accepted();
        }
        self.shared.extend(started + (duration - MARGIN), wall + (duration - MARGIN));
    }

    fn annotation(&self) -> (String, String) {
        (WATCHES.to_owned(), format!("{}={}", self.holder(), self.settings.watches.join(",")))
    }

    fn spec(&self, acquired: MicroTime, transitions: i32, wall: SystemTime, duration: Duration) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(self.holder().to_owned()),
            lease_duration_seconds: i32::try_from(duration.as_secs()).ok(),
            acquire_time: Some(acquired),
            renew_time: Some(now(wall)),
            lease_transitions: Some(transitions),
            ..Default::default()
        }
    }

    /// Releases as client-go does: no holder, a duration of one second. Of several replicas only the last does so.
    async fn release(&mut self) -> Result<(), ApiFailure> {
        let lease = match self.unchanged() {
            Some(lease) => lease,
            None => deadline(Call::Read, LEASE_CALL, self.api.get(&self.settings.name)).await?,
        };
        let record = Record::of(&lease);
        if record.holder.as_deref() != Some(self.holder()) {
            return Ok(());
        }
        let wall = self.shared.wall();
        let mut free = lease;
        free.metadata.managed_fields = None;
        if self.assigner.as_ref().is_none_or(|assigner| assigner.leave(&mut free)) {
            free.spec = Some(LeaseSpec {
                holder_identity: Some(String::new()),
                ..self.spec(now(wall), record.transitions.unwrap_or(0), wall, Duration::from_secs(1))
            });
        }
        let params = PostParams::default();
        let replace = self.api.replace(&self.settings.name, &params, &free);
        deadline(Call::Write, LEASE_CALL, replace).await.map(|_| ())
    }
}

/// Informational, and makes the record change. No decision depends on this time.
fn now(wall: SystemTime) -> MicroTime {
    MicroTime(Timestamp::try_from(wall).unwrap_or_default())
}

/// The delay after another replica wrote first. Random, so that the two do not conflict again.
fn conflict_delay() -> Duration {
    (RETRY_EVERY / 8).mul_f64(rand::random())
}

/// Adds up to a fifth, so that candidates do not poll in step.
fn jittered(time: Duration) -> Duration {
    time.mul_f64(1.0 + rand::random::<f64>() / 5.0)
}

#[cfg(test)]
mod tests;
