//! What it costs to bring clusters of three members up on a real Kubernetes: time, requests to the API server,
//! CPU and memory of the operator.
//!
//! Run as `make bench-bringup`. `BENCH_RUNS` sets how many clusters come up one after the other (5). `BENCH_ONLY` selects a
//! part: `cost` is those clusters, `fleet` twelve at once, `tls` compares clusters with and without TLS (3 of each), and
//! `statefulset` compares with a StatefulSet (3 of each), with volumes at once and with volumes that take 10 s.
//! `joins` is [`crate::joins`], which runs only if it is selected.

use std::time::{Duration, Instant};

use crate::support::process::load;
use crate::support::report::{Table, Unit, list, median, worst};
use crate::support::{Clusters, LIMIT, Stage, VERSION, number, say};
use etcd_operator_api::EtcdClusterSpec;
use etcd_operator_testbed::{Context as _, Result, object};
use k8s_openapi::api::apps::v1::StatefulSet;

/// Clusters that come up at the same time.
const FLEET: u32 = 12;

/// What follows from a bring-up by itself has happened by then, and counts as a part of it.
const AFTER: Duration = Duration::from_secs(2);

/// etcd takes no change before every voter has been connected for 5 s.
const SETTLE: Duration = Duration::from_secs(5);

pub(crate) async fn bench() -> Result<Table> {
    let mut table = Table::default();
    let stage = Stage::open().await?;
    let before = load();
    let only = std::env::var("BENCH_ONLY").unwrap_or_default();
    let runs = |part: &str| only.is_empty() || only == part;
    if runs("cost") {
        one_after_the_other(&stage, &mut table).await?;
    }
    if runs("fleet") {
        all_at_once(&stage, &mut table).await?;
    }
    if runs("statefulset") {
        beside_a_statefulset(&stage, &mut table, false).await?;
        beside_a_statefulset(&stage, &mut table, true).await?;
    }
    if runs("tls") {
        with_and_without_tls(&stage, &mut table).await?;
    }
    if only == "joins" {
        crate::joins::measure(&stage, &mut table).await?;
    }
    let size = std::fs::metadata(&stage.binary).context("looking at the binary")?.len();
    #[expect(clippy::cast_precision_loss, reason = "a file of some megabytes")]
    table.add("the operator's binary", 20.0, size as f64 / 1e6, Unit::Megabytes);
    table.note(format!("\nmegabytes are 1,000,000 bytes; {}", stage.binary.display()));
    table.note(format!("the machine's load was {before} at the start, {} at the end", load()));
    stage.close().await?;
    Ok(table)
}

async fn one_after_the_other(stage: &Stage, table: &mut Table) -> Result<()> {
    let runs = number("BENCH_RUNS", 5).max(1);
    let (mut times, mut requests, mut cpu) = (Vec::new(), Vec::new(), Duration::ZERO);
    let mut last = None;
    for run in 1..=runs {
        let clusters = Clusters::none(stage, "bringup").await?;
        let used = stage.process.cpu()?;
        let since = clusters.apply("db", 3).await?;
        let took = clusters.ready("db", 3, since).await?;
        tokio::time::sleep(AFTER).await;
        cpu += stage.process.cpu()?.saturating_sub(used);
        let sent = clusters.requests()?;
        say(&format!("run {run} of {runs}: {:.1} s, {} requests", took.as_secs_f64(), sent.total()));
        times.push(took);
        requests.push(sent.total());
        last = Some(sent);
        clusters.clear().await?;
    }
    table.time(format!("apply to three voters, median of {runs}"), 18.0, median(&times));
    table.time(format!("apply to three voters, worst of {runs}"), 22.0, worst(&times));
    requests.sort_unstable();
    let middle = requests.get(requests.len() / 2).copied().unwrap_or_default();
    // A write that meets a kubelet's is refused and made again, so a single run may need one more.
    table.add(format!("requests for one cluster, median of {runs}"), 46.0, count(middle), Unit::Count);
    table.time("CPU of the operator for one cluster", 0.1, cpu / runs);
    table.note(format!("\ntimes in seconds: {}", list(&times)));
    let last = last.unwrap_or_default();
    let refused = last.filter(|r| r.code == 409).total();
    table.note(format!(
        "requests: {requests:?}; of the last cluster ({refused} refused, for a newer version):"
    ));
    for (what, n) in last.counts() {
        table.note(format!("  {n:>3} {what}"));
    }
    Ok(())
}

/// A fixed member list cannot grow, so growth is compared with the StatefulSet's bring-up too.
async fn beside_a_statefulset(stage: &Stage, table: &mut Table, slow: bool) -> Result<()> {
    let runs = number("BENCH_RUNS", 3).max(1);
    let (class, kind) =
        if slow { ("testbed-slow", "10 s volumes") } else { ("testbed-local", "volumes at once") };
    let (mut theirs, mut ours, mut grown, mut requests) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for run in 1..=runs {
        theirs.push(statefulset(stage, class).await?);
        let clusters = Clusters::none(stage, "beside").await?;
        let mut spec = EtcdClusterSpec::new(VERSION);
        spec.replicas = 3;
        spec.storage.storage_class_name = Some(class.to_owned());
        ours.push(clusters.ready("db", 3, clusters.apply_spec("db", spec).await?).await?);
        tokio::time::sleep(AFTER).await;
        let sent = clusters.requests()?;
        say(&format!("{kind}, run {run} of {runs}: {:?}", sent.counts()));
        requests.push(sent.total());
        if slow {
            tokio::time::sleep(SETTLE).await;
            grown.push(clusters.ready("db", 5, clusters.scale("db", 5).await?).await?);
        }
        clusters.clear().await?;
    }
    let longer = |times: &[Duration]| median(times).as_secs_f64() - median(&theirs).as_secs_f64();
    table.add(format!("{kind}: 0 to 3, over a StatefulSet"), 7.0, longer(&ours), Unit::Seconds);
    table.note(format!(
        "{kind}: StatefulSet {} s; ours {} s, requests {requests:?}",
        list(&theirs),
        list(&ours)
    ));
    if slow {
        table.add(format!("{kind}: 3 to 5, over a StatefulSet"), 5.0, longer(&grown), Unit::Seconds);
        table.note(format!("{kind}: 3 to 5 in {} s", list(&grown)));
    }
    requests.sort_unstable();
    let middle = requests.get(requests.len() / 2).copied().unwrap_or_default();
    table.add(format!("{kind}: requests, median of {runs}"), 46.0, count(middle), Unit::Count);
    Ok(())
}

/// The time until a StatefulSet has three Ready members.
async fn statefulset(stage: &Stage, class: &str) -> Result<Duration> {
    let clusters = Clusters::none(stage, "statefulset").await?;
    let yaml = include_str!("support/statefulset.yaml")
        .replace("@NAMESPACE@", clusters.namespace())
        .replace("@VERSION@", VERSION)
        .replace("@CLASS@", class);
    let since = Instant::now();
    stage.testbed.apply(&yaml).await?;
    let three = |set: Option<&StatefulSet>| {
        let ready = set.and_then(|set| set.status.as_ref()?.ready_replicas).unwrap_or_default();
        if ready == 3 { Ok(since.elapsed()) } else { Err(format!("{ready} ready")) }
    };
    let took = object(clusters.api::<StatefulSet>(), "db", "a StatefulSet of three", LIMIT, three).await?;
    clusters.clear().await?;
    Ok(took)
}

/// In turns, so that a change of the machine's load affects both.
async fn with_and_without_tls(stage: &Stage, table: &mut Table) -> Result<()> {
    let runs = number("BENCH_RUNS", 3).max(1);
    let (mut plain, mut secure, mut by_name) = (Vec::new(), Vec::new(), Vec::new());
    for run in 1..=runs {
        for (kind, times) in [("plain", &mut plain), ("tls", &mut secure), ("by-name", &mut by_name)] {
            let clusters = Clusters::none(stage, kind).await?;
            let since = if kind == "plain" {
                clusters.apply("db", 3).await?
            } else {
                clusters.apply_with_tls("db", kind == "by-name").await?
            };
            let took = clusters.ready("db", 3, since).await?;
            tokio::time::sleep(AFTER).await;
            let sent = clusters.requests()?.total();
            say(&format!("{kind}, run {run} of {runs}: {:.1} s, {sent} requests", took.as_secs_f64()));
            times.push(took);
            clusters.clear().await?;
        }
    }
    let without = median(&plain);
    for (kind, times) in [("mutual TLS", secure), ("verifyPeersByName", by_name)] {
        let with = median(&times);
        table.time(format!("three voters with {kind}, median of {runs}"), 1.2 * without.as_secs_f64(), with);
        let ratio = with.div_duration_f64(without);
        table.note(format!(
            "{kind} takes {ratio:.2} times as long: {} against {} s",
            list(&times),
            list(&plain)
        ));
    }
    Ok(())
}

async fn all_at_once(stage: &Stage, table: &mut Table) -> Result<()> {
    let clusters = Clusters::none(stage, "fleet").await?;
    let names: Vec<String> = (1..=FLEET).map(|n| format!("db{n}")).collect();
    let used = stage.process.cpu()?;
    let since = Instant::now();
    for name in &names {
        clusters.apply(name, 3).await?;
    }
    let ready = names.iter().map(|name| clusters.ready(name, 3, since));
    let times = futures::future::try_join_all(ready).await?;
    tokio::time::sleep(AFTER).await;
    let cpu = stage.process.cpu()?.saturating_sub(used);
    let requests = clusters.requests()?;
    table.time(format!("{FLEET} clusters at once, the last one ready"), 35.0, worst(&times));
    let each = count(requests.total()) / f64::from(FLEET);
    // A write that meets another's is refused and made again, so a crowd may need one or two more.
    table.add(format!("requests for each of {FLEET} clusters at once"), 48.0, each, Unit::Count);
    table.time(format!("CPU of the operator for each of {FLEET} at once"), 0.1, cpu / FLEET);
    let memory = stage.process.memory("VmRSS")?;
    table.add(format!("memory of the operator with {FLEET} clusters (RSS)"), 20.0, memory, Unit::Megabytes);
    let (anonymous, peak) = (stage.process.memory("RssAnon")?, stage.process.memory("VmHWM")?);
    table.note(format!(
        "of the memory {anonymous:.1} MB is its own, the rest its binary; at most {peak:.1} MB"
    ));
    clusters.clear().await
}

#[expect(clippy::cast_precision_loss, reason = "some dozens")]
fn count(n: usize) -> f64 {
    n as f64
}
