//! `reconciles [CLUSTERS…]`: the throughput of the real actors, cache and converters, without a network. See
//! docs/contributing/benchmarks.md#reconciles.
#![allow(clippy::print_stdout, reason = "its table is its result")]

mod api;
mod etcd;
mod objects;
mod operator;

use std::{
    env,
    error::Error,
    fs,
    process::Command,
    sync::{Arc, PoisonError, atomic::Ordering::Relaxed},
    thread::sleep,
    time::{Duration, Instant},
};

use api::{Api, URGENT};
use etcd::{Fleet, Progress};
use objects::Objects;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Only ends a run that hangs.
const LIMIT: Duration = Duration::from_secs(300);

/// The steady edits: 500 a second, for 20 seconds.
const EDIT_INTERVAL: Duration = Duration::from_millis(2);
const EDITS: u32 = 10_000;

fn main() -> Result<()> {
    let mut sizes = Vec::from_iter(env::args().skip(1));
    if let [only, clusters] = &sizes[..]
        && only == "--row"
    {
        return measure(clusters.parse().map_err(|_| format!("{clusters} is no number of clusters"))?);
    }
    if sizes.is_empty() {
        sizes = ["100", "1000", "10000"].map(String::from).into();
    }
    println!("clusters  start, s  reconciles/s  per CPU second  urgent, ms  edit, ms  idle, MB  peak, MB");
    for clusters in sizes {
        // In a process of its own, so that the memory is that of this fleet.
        if !Command::new(env::current_exe()?).args(["--row", &clusters]).status()?.success() {
            return Err("a run has failed".into());
        }
    }
    Ok(())
}

fn measure(clusters: std::num::NonZeroUsize) -> Result<()> {
    let bench =
        Bench { api: Api::new(Objects::new(clusters.get())?), fleet: Fleet::new(clusters.get()).into() };
    let (before, began) = (megabytes("VmRSS")?, Instant::now());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let client = runtime.block_on(async { bench.api.clone().client() });
    runtime.spawn(operator::run(client, bench.fleet.clone()));
    bench.all("reconciled", |it| it.is_reconciled.load(Relaxed))?;
    let start = began.elapsed().as_secs_f64();
    bench.all("idle", |it| it.is_idle.load(Relaxed))?;
    let idle = megabytes("VmRSS")? - before;
    // The figures are medians. One round of a large fleet is long enough.
    let count = if clusters.get() > 1_000 { 1 } else { 3 };
    let mut rounds = (0..count).map(|_| bench.round()).collect::<Result<Vec<_>>>()?;
    let [rate, per_cpu, urgent] = [0, 1, 2].map(|figure| {
        rounds.sort_by(|a, b| a[figure].total_cmp(&b[figure]));
        rounds[count / 2][figure]
    });
    let peak = megabytes("VmHWM")? - before;
    let edit = bench.steady_edits()?.as_secs_f64() * 1e3;
    println!(
        "{clusters:8}{start:10.1}{rate:14.0}{per_cpu:16.0}{urgent:12.1}{edit:10.1}{idle:10.0}{peak:10.0}"
    );
    runtime.shutdown_background();
    Ok(())
}

struct Bench {
    api: Arc<Api>,
    fleet: Arc<Fleet>,
}

impl Bench {
    /// Annotates every idle cluster at once, and deletes one PDB when a tenth of them is done. Returns the reconciles in a
    /// second and in a second of CPU time, and the milliseconds until that PDB is created.
    fn round(&self) -> Result<[f64; 3]> {
        let clusters = self.api.objects.clusters();
        // The urgent cluster comes last, so that it is not ahead in any queue by chance.
        let events = Vec::from_iter((0..clusters).rev().map(|it| self.api.changed(it, "etcdclusters")));
        let pdb = self.api.changed(URGENT, "poddisruptionbudgets");
        self.fleet.0.iter().for_each(|etcd| etcd.progress.is_reconciled.store(false, Relaxed));
        let (cpu, began) = (cpu_seconds()?, Instant::now());
        events.iter().for_each(|cluster| self.api.notify("etcdclusters", "MODIFIED", cluster));
        let done = || self.fleet.0.iter().filter(|etcd| etcd.progress.is_reconciled.load(Relaxed)).count();
        self.until("a tenth of the clusters is reconciled", || done() * 10 >= clusters)?;
        let deleted = Instant::now();
        self.api.notify("poddisruptionbudgets", "DELETED", &pdb);
        self.all("reconciled", |it| it.is_reconciled.load(Relaxed))?;
        let seconds = began.elapsed().as_secs_f64();
        self.all("idle", |it| it.is_idle.load(Relaxed))?;
        let created = self.api.writes.lock().unwrap_or_else(PoisonError::into_inner).0.take();
        let urgent = created.ok_or("the deleted PDB was not created")? - deleted;
        let count = clusters as f64;
        Ok([count / seconds, count / (cpu_seconds()? - cpu), urgent.as_secs_f64() * 1e3])
    }

    /// Annotates the clusters in turn, at a steady rate. Returns the 99th percentile of the time from an edit to its reconcile.
    #[expect(clippy::disallowed_methods, reason = "the main thread belongs to no runtime")]
    fn steady_edits(&self) -> Result<Duration> {
        let clusters = (0..EDITS).zip((0..self.api.objects.clusters()).cycle());
        let edits = Vec::from_iter(clusters.map(|(n, it)| (n, it, self.api.changed(it, "etcdclusters"))));
        let began = Instant::now();
        for (n, cluster, object) in edits {
            // An edit counts from when it was due, also if this thread is late.
            let due = began + EDIT_INTERVAL * n;
            sleep(due.saturating_duration_since(Instant::now()));
            self.fleet.0[cluster].progress.edits().waiting.push(due);
            self.api.notify("etcdclusters", "MODIFIED", &object);
        }
        self.all("reconciled", |it| it.edits().waiting.is_empty())?;
        let mut waits = Vec::from_iter(self.fleet.0.iter().flat_map(|it| it.progress.edits().waited.clone()));
        waits.sort_unstable();
        Ok(waits[waits.len() * 99 / 100])
    }

    fn all(&self, what: &str, is: impl Fn(&Progress) -> bool) -> Result<()> {
        let mut left = &self.fleet.0[..];
        self.until(&format!("every cluster is {what}"), || {
            left = &left[left.iter().take_while(|etcd| is(&etcd.progress)).count()..];
            left.is_empty()
        })
    }

    #[expect(clippy::disallowed_methods, reason = "the main thread belongs to no runtime")]
    fn until(&self, what: &str, mut is_so: impl FnMut() -> bool) -> Result<()> {
        let began = Instant::now();
        while !is_so() {
            if let Some(write) = self.api.writes.lock().unwrap_or_else(PoisonError::into_inner).1.first() {
                return Err(format!("the operator writes {write}, so the fleet is not settled").into());
            }
            if began.elapsed() > LIMIT {
                return Err(format!("not within {LIMIT:?}: {what}").into());
            }
            sleep(Duration::from_millis(1));
        }
        Ok(())
    }
}

/// Of the operator's threads. The main thread is the bench's.
fn cpu_seconds() -> Result<f64> {
    let (main, mut nanoseconds) = (std::process::id().to_string(), 0.0);
    for thread in fs::read_dir("/proc/self/task")?.flatten().filter(|thread| thread.file_name() != *main) {
        let times = fs::read_to_string(thread.path().join("schedstat"))?;
        nanoseconds += times.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    Ok(nanoseconds / 1e9)
}

fn megabytes(line: &str) -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kib = status.lines().find_map(|it| it.strip_prefix(line)?.split_whitespace().nth(1));
    Ok(kib.unwrap_or_default().parse::<f64>()? * 1024.0 / 1e6)
}
