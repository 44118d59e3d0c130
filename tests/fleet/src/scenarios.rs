//! The scenarios, run in order on the same fleet. Each ends when the simulated etcd clusters reach the expected state, not
//! when the operator reports it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_operator_testbed::layout::{StateDir, running};
use etcd_operator_testbed::{Context as _, Error, Mark, Requests, Result, Testbed};
use serde_json::{Value, json};

use crate::fleet::{Fleet, SIZE, Shape, make_namespace};
use crate::heap::Profiler;
use crate::kubelets::Kubelets;
use crate::operators::{Command, Operators};
use crate::pki::{Pki, Place};
use crate::print::print;
use crate::process::load;
use crate::report::{Rest, Restart, Rollout, Run, number};
use crate::script::{self, Script};

/// The operator is at rest when it has written nothing for this long.
const QUIET: Duration = Duration::from_secs(10);
/// The same after the start of a large fleet. A write that found no turn pauses for up to 60 s, and the next look takes up to 36 s.
const QUIET_AFTER_OVERLOAD: Duration = Duration::from_secs(100);
/// Clusters whose budgets are taken away to see how soon the operator reacts.
const WATCHED: usize = 10;
/// Ready over the whole fleet for this long: it would have written by then what it was about to.
const AFTER_RESTART: Duration = Duration::from_secs(30);
/// A replay has failed when no Pod has become Ready for this long. It does not repeat a write that was refused.
const STALLED: Duration = Duration::from_secs(600);
/// Every cluster asks for 100m at first.
const MORE_CPU: &str = "110m";

/// The shipped FlowSchema, for the testbed's user. Without it, renewals of the Lease queue behind the cold start.
fn lease_first() -> Result<String> {
    let shipped = include_str!("../../../deploy/policies/priority.yaml");
    let mut schema: Value = serde_saphyr::from_str(shipped).context("reading priority.yaml")?;
    let rule = &mut schema["spec"]["rules"][0];
    rule["subjects"] = json!([{"kind": "User", "user": {"name": "operator-under-test"}}]);
    rule["resourceRules"][0]["namespaces"] = json!(["default"]);
    Ok(schema.to_string())
}

/// The longest that a scenario may take. It only ends a run that hangs.
fn limit(clusters: usize) -> Duration {
    Duration::from_secs(180 + 6 * clusters as u64)
}

/// What follows the cold start and the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// Restart the operator
    Restart,
    /// Restart the operator while another process keeps one core busy
    BusyRestart,
    /// Annotate every cluster, so that each is reconciled
    Reconcile,
    /// Change the spec of a tenth of the clusters
    Rollout,
    /// Record the writes for one more cluster, for the step `replay`
    Replay,
}

/// One run.
#[derive(Debug, clap::Args)]
pub(crate) struct Plan {
    #[command(flatten)]
    shape: Shape,
    /// Seconds at rest
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    rest: u64,
    /// What follows the cold start and the rest, in order
    #[arg(long, value_delimiter = ',')]
    scenarios: Vec<Scenario>,
    /// Take a heap profile of the first replica at rest, for the step `heap`. It distorts all other figures
    #[arg(long)]
    heap: bool,
    #[command(flatten)]
    command: Command,
}

struct Bench {
    testbed: Testbed,
    kubelets: Kubelets,
    fleet: Fleet,
    command: Command,
    operators: Operators,
}

/// Runs the plan. Files for later steps go to `folder`.
pub(crate) async fn measure(testbed: Testbed, plan: Plan, folder: &Path) -> Result<Run> {
    let Plan { shape, rest, scenarios, heap, mut command } = plan;
    let mut run = Run { clusters: shape.clusters, tls: !shape.plain, load: load(), ..Run::default() };
    run.operator = command.operator.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let profiler = heap.then(|| Profiler::build(folder)).transpose()?;
    command.env.extend(profiler.iter().flat_map(|profiler| profiler.environment(shape.clusters)));
    testbed.apply(&lease_first()?).await?;
    let (kubelets, fleet) = stage(&testbed, shape, false).await?;
    fleet.create().await?;
    print(&format!("{} EtcdClusters are there. The operator starts", shape.clusters));
    let (since, mark) = (Instant::now(), testbed.audit_log().mark()?);
    let operators = Operators::start(&testbed, &command)?;
    let mut bench = Bench { testbed, kubelets, fleet, command, operators };
    bench.cold_start(&mut run, since, mark).await?;
    run.rest = bench.rest(Duration::from_secs(rest)).await?;
    if let Some(profiler) = profiler {
        profiler.take(bench.operators.first()?).await?;
    }
    run.series = bench.operators.series().await;
    run.peak = bench.operators.most("VmHWM")?;
    for scenario in scenarios {
        match scenario {
            Scenario::Restart => run.restart = Some(bench.restart(false).await?),
            Scenario::BusyRestart => run.busy_restart = Some(bench.restart(true).await?),
            Scenario::Reconcile => run.throughput = bench.reconcile().await?,
            Scenario::Rollout => run.rollout = Some(bench.change().await?),
            Scenario::Replay => bench.record().await?.store(&folder.join(script::FILE))?,
        }
        run.peak = run.peak.max(bench.operators.most("VmHWM")?);
    }
    bench.operators.stop().await?;
    Ok(run)
}

/// The nodes and the namespaces of a fleet.
async fn stage(testbed: &Testbed, shape: Shape, blind: bool) -> Result<(Kubelets, Fleet)> {
    let keys = etcd_operator_testbed::layout::cache_dir().with_file_name("fleet-keys");
    // The replay records one more cluster.
    let pki = (!shape.plain).then(|| Pki::open(&keys, shape.clusters + 1).map(Arc::new)).transpose()?;
    let kubelets = Kubelets::start(user("supervisor").await?, pki.clone(), blind).await?;
    Ok((kubelets, Fleet::new(testbed, shape, pki).await?))
}

impl Bench {
    fn clusters(&self) -> usize {
        self.fleet.shape.clusters
    }

    /// The operator's requests since then, without its Lease renewals and its RBAC reviews. A review stores nothing.
    fn requests(&self, mark: Mark) -> Result<Requests> {
        let own = self.testbed.audit_log().since(mark)?.of_operator();
        Ok(own.filter(|r| r.resource != "leases" && !r.resource.starts_with("selfsubject")))
    }

    /// Waits until this is so; returns how long after `since`.
    async fn until(&self, what: &str, since: Instant, so: impl Fn() -> bool) -> Result<Duration> {
        let begun = Instant::now();
        let mut told = begun;
        while !so() {
            let complete = self.kubelets.complete(SIZE);
            if begun.elapsed() > limit(self.clusters()) {
                let log = self.testbed.logs();
                let limit = limit(self.clusters()).as_secs();
                return Err(Error::new(format!(
                    "{what}: not within {limit} s; {complete} clusters are complete. The operator's log is in {}",
                    log.display()
                )));
            }
            if told.elapsed() > Duration::from_secs(20) {
                told = Instant::now();
                self.operators.memory("VmRSS").context(what)?;
                print(&format!("  {what}: {complete} clusters are complete after {:.0?}", since.elapsed()));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(since.elapsed())
    }

    async fn complete(&self, since: Instant) -> Result<Duration> {
        let all = self.clusters();
        self.until("every cluster complete", since, || self.kubelets.complete(SIZE) >= all).await
    }

    /// Waits until the operator has written nothing but its Lease for this long. Its queue of Events is empty then. Returns
    /// when it last wrote anything but an Event, to the second. None if it wrote nothing.
    async fn quiet(&self, wanted: Duration) -> Result<Option<Instant>> {
        let (begun, mut mark) = (Instant::now(), self.testbed.audit_log().mark()?);
        let (mut written, mut worked) = (begun, None);
        while written.elapsed() < wanted {
            if begun.elapsed() > limit(self.clusters()) {
                print("  the operator does not stop writing");
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            let new = self.requests(std::mem::replace(&mut mark, self.testbed.audit_log().mark()?))?;
            if new.writes() > 0 {
                written = Instant::now();
            }
            if without_events(&new).writes() > 0 {
                worked = Some(written);
            }
        }
        Ok(worked)
    }

    /// It ends with the operator's last write, as that of the bare client does.
    async fn cold_start(&self, run: &mut Run, since: Instant, mark: Mark) -> Result<()> {
        let complete = self.complete(since).await?;
        let worked = self.quiet(if self.clusters() > 100 { QUIET_AFTER_OVERLOAD } else { QUIET }).await?;
        run.cold_start = worked.map_or(complete, |at| at - since).as_secs_f64();
        print(&format!(
            "cold start: {:.1} s. Every cluster was complete after {complete:.1?}",
            run.cold_start
        ));
        let requests = without_events(&self.requests(mark)?);
        (run.requests, run.writes) = (requests.total(), requests.writes());
        run.refused = requests.filter(|r| r.code >= 400).total();
        run.kinds = requests.counts();
        run.cpu = self.operators.cpu()?;
        Ok(())
    }

    async fn rest(&self, time: Duration) -> Result<Rest> {
        let (mark, cpu, before) =
            (self.testbed.audit_log().mark()?, self.operators.cpu()?, self.kubelets.traffic());
        tokio::time::sleep(time).await;
        let (requests, after, seconds) = (self.requests(mark)?, self.kubelets.traffic(), time.as_secs_f64());
        let rest = Rest {
            seconds,
            cpu: 100.0 * (self.operators.cpu()? - cpu) / seconds,
            memory: self.operators.memory("VmRSS")?,
            anonymous: self.operators.most("RssAnon")?,
            writes: requests.writes(),
            kinds: requests.filter(|r| r.verb != "watch").counts(),
            connections: after.connections,
            watches: after.watches,
            full_handshakes: number(after.full - before.full) / seconds,
            resumed_handshakes: number(after.resumed - before.resumed) / seconds,
        };
        print(&format!("at rest: {:.2} % of a core, {:.0?} MB", rest.cpu, rest.memory));
        Ok(rest)
    }

    /// Some clusters lack a budget when the operator comes back: the last to have one again says when it is ready.
    async fn restart(&mut self, busy: bool) -> Result<Restart> {
        let streams = self.kubelets.traffic().watches.min(self.clusters());
        self.operators.stop().await?;
        let places: Vec<Place> = spread(&self.fleet, (self.clusters() / 5).clamp(1, WATCHED));
        self.fleet.take_budgets(&places).await?;
        // It inherits the priority that the operator has.
        let spin = || {
            tokio::process::Command::new("sh").args(["-c", "while :; do :; done"]).kill_on_drop(true).spawn()
        };
        let _busy = busy.then(spin).transpose().context("keeping a core busy")?;
        let (since, mark) = (Instant::now(), self.testbed.audit_log().mark()?);
        let handshakes = self.kubelets.traffic().full + SIZE * self.clusters();
        self.operators = Operators::start(&self.testbed, &self.command)?;
        let seconds = self.fleet.budgets_back(&places, since, limit(self.clusters())).await?.as_secs_f64();
        print(&format!("restart: ready after {seconds:.1} s"));
        let monitored =
            self.until("every cluster monitored", since, || self.kubelets.traffic().watches >= streams);
        let monitored = Some(monitored.await?.as_secs_f64()).filter(|_| streams > 0);
        let mut probed = None;
        if streams > 0 && !self.fleet.shape.plain {
            let all = self.until("every member probed", since, || self.kubelets.traffic().full >= handshakes);
            probed = Some(all.await?.as_secs_f64());
        }
        tokio::time::sleep(AFTER_RESTART).await;
        // One write for each budget, and what follows from it for that cluster, is what was asked for.
        let others = self.requests(mark)?.filter(|r| !places.iter().any(|p| r.name.starts_with(&p.0)));
        let others = others.filter(|r| r.verb != "create" || r.resource != "poddisruptionbudgets");
        Ok(Restart {
            seconds,
            monitored,
            probed,
            cpu: self.operators.cpu()?,
            memory: self.operators.most("VmRSS")?,
            writes: others.writes(),
            kinds: others.filter(|r| r.verb != "watch").counts(),
        })
    }

    /// Reconciles of idle clusters, with their members, in a second of CPU time. The API server cannot deliver events so fast.
    async fn reconcile(&self) -> Result<Option<f64>> {
        let (before, cpu) = (self.operators.reconciles().await, self.operators.cpu()?);
        self.fleet
            .edit(
                &Vec::from_iter(self.fleet.places()),
                json!({"metadata": {"annotations": {"touched": "true"}}}),
            )
            .await?;
        self.quiet(Duration::from_secs(3)).await?;
        let cpu = self.operators.cpu()? - cpu;
        Ok(self.operators.reconciles().await.zip(before).map(|(after, before)| (after - before) / cpu))
    }

    async fn change(&self) -> Result<Rollout> {
        let places = spread(&self.fleet, self.clusters().div_ceil(10));
        let (since, mark) = (Instant::now(), self.testbed.audit_log().mark()?);
        let resources = json!({"requests": {"cpu": MORE_CPU, "memory": "128Mi"}});
        self.fleet.edit(&places, json!({"spec": {"resources": resources}})).await?;
        let changed = || self.kubelets.ready(Some(MORE_CPU)) == places.len() * SIZE;
        self.until("every member restarted with its new spec", since, changed).await?;
        let seconds = self.complete(since).await?.as_secs_f64();
        print(&format!("{} clusters changed: {seconds:.1} s", places.len()));
        self.quiet(QUIET).await?;
        Ok(Rollout {
            clusters: places.len(),
            seconds,
            requests: without_events(&self.requests(mark)?).total(),
        })
    }

    /// One more cluster, whose writes the audit log keeps whole.
    async fn record(&self) -> Result<Script> {
        make_namespace(&self.testbed.client(), script::NAMESPACE).await?;
        let place = (script::CLUSTER.to_owned(), script::NAMESPACE.to_owned());
        let uid = self.fleet.create_one(&place).await?;
        let all = self.clusters() + 1;
        self.until("one more cluster", Instant::now(), || self.kubelets.complete(SIZE) == all).await?;
        self.quiet(QUIET).await?;
        Script::read("operator-under-test", uid, self.fleet.shape)
    }
}

/// Events have a pace of their own, so they count only where nothing at all may be written.
fn without_events(requests: &Requests) -> Requests {
    requests.filter(|r| r.resource != "events")
}

/// So many clusters, evenly spread over the fleet up to its end, which an operator reaches last.
fn spread(fleet: &Fleet, wanted: usize) -> Vec<Place> {
    let step = (fleet.shape.clusters / wanted.max(1)).max(1);
    fleet.places().skip(step - 1).step_by(step).take(wanted).collect()
}

/// A bare client writes what the operator wrote, for as many clusters: returns the seconds until all is written and every
/// Pod is Ready.
pub(crate) async fn replay(testbed: Testbed, script: Script, calls: usize) -> Result<f64> {
    let (kubelets, fleet) = stage(&testbed, script.shape, true).await?;
    let clusters = fleet.create().await?;
    let client = testbed.operator_client().await?;
    let script = Arc::new(script);
    let since = Instant::now();
    let (took, refused) = script.play(&client, clusters, calls).await;
    print(&format!("{} writes for each cluster: {took:.1?}, {refused} refused", script.len()));
    let (mut ready, mut progress) = (0, Instant::now());
    while ready < script.shape.clusters * SIZE {
        let before = std::mem::replace(&mut ready, kubelets.ready(None));
        if ready > before {
            progress = Instant::now();
        } else if progress.elapsed() > STALLED {
            return Err(Error::new(format!("only {ready} Pods have become Ready"))).context("replaying");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(since.elapsed().as_secs_f64())
}

/// A client with the identity of one of the testbed's users.
async fn user(name: &str) -> Result<kube::Client> {
    etcd_operator_testbed::client(&StateDir::at(running()?.state).kubeconfig(name)).await
}
