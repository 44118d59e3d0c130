//! An irreversible step happens now, or is asked for again. Each step is blocked after any write of the operator, any object
//! is deleted or replaced, a day passes, and the block ends. Then no write is discarded, and a step that discards none has
//! its preconditions. `SEED=n` repeats a run, and `EPISODES=n` makes it longer.

mod oracle;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use etcd_operator_api::{API_VERSION, labels};
use etcd_operator_core::ids::Uid;
use http::Method;
use k8s_openapi::jiff::Timestamp;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use tokio::time::Instant;

use self::oracle::Oracle;
use super::{
    api::{Deed, NAMESPACE, Outage},
    edits::{NAME, seed},
    platform::{create_secret, list, text},
    world::World,
};

/// `progressDeadlineSeconds`.
const DEADLINE: u64 = 300;
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// How long after its request a step may discard writes: the deadline, or ten minutes without an operator, and the step itself.
const PROMPT: Duration = Duration::from_secs(900);
const LONG: Duration = PROMPT.saturating_add(MINUTE);
const VERSION: &str = "3.6.18";
const NEXT_MINOR: &str = "3.7.5";
const USER: &str = "app";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Restore,
    PrefixRestore,
    Recovery,
    Authentication,
    Upgrade,
    /// A scale-down deletes a volume. So do a restore and a recovery.
    VolumeDeletion,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Blocker {
    Outage(Outage),
    ReconcilePaused,
    ScaledToZero,
    OperatorDown,
    /// The operator alone does not reach etcd.
    CutOff,
    /// The Secret of the user has no password.
    NoPassword,
}

const BLOCKERS: [Blocker; 9] = [
    Blocker::Outage(Outage::NodesFull),
    Blocker::Outage(Outage::PodsHang),
    Blocker::Outage(Outage::CreatesRefused),
    Blocker::Outage(Outage::PodsStay),
    Blocker::Outage(Outage::AgentFails),
    Blocker::ReconcilePaused,
    Blocker::ScaledToZero,
    Blocker::OperatorDown,
    Blocker::CutOff,
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Wait {
    /// Less than the deadline.
    Minute,
    /// [`LONG`]. The operator runs all the time, so only its deadline can end the request.
    Long,
    /// The operator runs for [`LONG`], and is stopped for the rest, which costs nothing.
    Day,
}

/// The object that is deleted, or replaced as by `kubectl replace --force`.
#[derive(Clone, Copy, Debug)]
struct Victim {
    /// Among the kinds that have objects at that time. None selects the client Service.
    kind: Option<u8>,
    index: u8,
    is_replaced: bool,
    /// Whether that happens at the end of the wait, and not at its start.
    is_late: bool,
}

#[derive(Clone, Copy, Debug)]
struct Episode {
    seed: u64,
    step: Step,
    /// Whether the cluster has TLS, and a restore sets `stopFirst` and skips its snapshot.
    variants: [bool; 3],
    blocker: Blocker,
    /// The operator's writes between the request and the block. None if the block comes first.
    phase: Option<usize>,
    wait: Wait,
    victim: Option<Victim>,
}

impl Episode {
    /// The step is blocked before it is asked for, and no object is deleted.
    fn plain(step: Step, blocker: Blocker, wait: Wait) -> Self {
        Self { seed: 1, step, variants: [false; 3], blocker, phase: None, wait, victim: None }
    }

    fn random(step: Step, seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed * 8 + step as u64);
        let mut episode = Self {
            seed,
            variants: rng.random(),
            ..Self::plain(step, *BLOCKERS.choose(&mut rng).unwrap(), Wait::Day)
        };
        if step == Step::Authentication && rng.random_ratio(1, 3) {
            episode.blocker = Blocker::NoPassword;
        }
        if rng.random_ratio(4, 5) {
            let writes = episode.writes()[usize::from(rng.random_ratio(1, 3))];
            episode.phase = Some(rng.random_range(0..=writes));
        }
        episode.wait = *[Wait::Minute, Wait::Long, Wait::Long, Wait::Day, Wait::Day, Wait::Day]
            .choose(&mut rng)
            .unwrap();
        let (kind, index) = (Some(rng.random()), rng.random());
        let victim = Victim { kind, index, is_replaced: rng.random(), is_late: rng.random() };
        episode.victim = Some(victim).filter(|_| episode.wait != Wait::Minute && rng.random_ratio(5, 6));
        episode
    }

    /// How many writes come before the irreversible change, and before the end of the step, if nothing blocks it.
    fn writes(self) -> [usize; 2] {
        self.play(async |run| {
            let before = run.world.api.state().writes;
            run.ask().await;
            run.expect("the step happens if nothing blocks it", Run::has_happened).await;
            let happened = run.world.api.state().writes;
            run.expect("the step ends if nothing blocks it", Run::is_done).await;
            [happened - before, run.world.api.state().writes - before]
        })
    }

    fn play<T>(self, script: impl AsyncFnOnce(&mut Run<'_>) -> T) -> T {
        let world = World::with_snapshots(self.seed);
        let mut run = Run {
            episode: self,
            world: &world,
            oracle: Oracle::default(),
            began: world.runtime.block_on(async { Instant::now() }),
            fields: json!({}),
            survivor: String::new(),
            cluster: Arc::default(),
            timeline: Vec::new(),
        };
        world.runtime.block_on(async {
            run.prepare().await;
            Box::pin(script(&mut run)).await
        })
    }

    fn check(self) {
        println!("{self:?}");
        self.play(async |run| {
            if let Some(writes) = self.phase {
                let phase = run.world.api.state().writes + writes;
                run.ask().await;
                run.until(HOUR, |run| run.world.api.state().writes >= phase || run.is_done()).await;
                run.block(true).await;
            } else {
                run.block(true).await;
                // A Secret that has just changed is not in the cache yet.
                run.pass(Duration::from_secs(5)).await;
                run.ask().await;
            }
            let mut has_data = true;
            if let Some(victim) = self.victim.filter(|victim| !victim.is_late) {
                has_data = run.hit(victim).await;
            }
            run.pass(if self.wait == Wait::Minute { MINUTE } else { LONG }).await;
            if self.wait == Wait::Day {
                run.world.kill_operator();
                run.pass(MINUTE).await;
                tokio::time::advance(24 * HOUR).await;
                // Otherwise the block ends first.
                if self.blocker != Blocker::OperatorDown && self.seed.is_multiple_of(2) {
                    run.world.start_operator();
                    run.pass(MINUTE).await;
                }
            }
            if let Some(victim) = self.victim.filter(|victim| victim.is_late) {
                has_data = run.hit(victim).await;
                run.pass(MINUTE).await;
            }
            run.block(false).await;
            if self.wait == Wait::Day {
                run.pass(MINUTE).await;
            }
            run.world.start_operator();

            if self.step == Step::Upgrade {
                run.adopt_older_volumes().await;
            }
            // The longest backoff is five minutes. A rollback is retried later.
            let limit = if self.step == Step::Upgrade { HOUR } else { 8 * MINUTE };
            if run.until(limit, Run::is_done).await {
                println!("  went ahead");
                return run.pass(2 * MINUTE).await;
            }
            // A recovery is refused at once if the operator cannot probe the survivor.
            let refusal = text(&run.cluster["status"]["refusedRecovery"]["why"]);
            let is_refused = !refusal.is_empty() && !refusal.contains("expired");
            run.require(
                self.wait != Wait::Minute || is_refused,
                "the step did not go ahead after a short block",
            );
            if has_data {
                run.require(run.serves() || self.step == Step::Recovery, "the cluster does not serve again");
                run.require(run.says_why(), "the status does not say that the request has ended");
                println!("  is asked for again");
                run.ask_again().await;
                run.expect("the step ends if it is asked for again", Run::is_done).await;
            }
        });
    }
}

fn path(plural: &str, name: &str) -> String {
    let group = if plural.starts_with("etcd") { format!("apis/{API_VERSION}") } else { "api/v1".to_owned() };
    format!("/{group}/namespaces/{NAMESPACE}/{plural}/{name}")
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').unwrap().0
}

/// One episode in its world.
struct Run<'a> {
    episode: Episode,
    world: &'a World,
    oracle: Oracle,
    began: Instant,
    /// The fields of the EtcdCluster that the user has set.
    fields: Value,
    survivor: String,
    /// The EtcdCluster as it was seen last.
    cluster: Arc<Value>,
    timeline: Vec<(Duration, String)>,
}

impl Run<'_> {
    fn all(&self, kind: &str) -> Vec<(String, Arc<Value>)> {
        let objects = self.world.api.objects();
        let all = objects.iter().filter(|(_, object)| object["kind"] == kind);
        all.map(|(path, object)| (path.clone(), object.clone())).collect()
    }

    fn note(&mut self, line: String) {
        if self.timeline.last().is_none_or(|(_, last)| *last != line) {
            self.timeline.push((self.began.elapsed(), line));
        }
    }

    fn require(&self, holds: bool, otherwise: &str) {
        if !holds {
            let lines = self.timeline.iter().map(|(at, line)| format!("{:>6} {line}\n", at.as_secs()));
            let objects = Vec::from_iter(self.world.api.objects().iter().map(|(path, object)| {
                let deleted = object["metadata"].get("deletionTimestamp").map_or("", |_| " (deleted)");
                format!("{}{deleted}", path.split_once(NAMESPACE).unwrap().1)
            }));
            panic!("{}{}\n{:?}: {otherwise}", String::from_iter(lines), objects.join(" "), self.episode);
        }
    }

    fn observe(&mut self) {
        let cluster = self.world.api.objects().get(&path("etcdclusters", NAME)).cloned();
        if let Some(cluster) = cluster.filter(|cluster| !Arc::ptr_eq(cluster, &self.cluster)) {
            let shown = list(&cluster["status"]["conditions"])
                .filter(|it| ["Available", "Progressing", "Degraded"].contains(&text(&it["type"])))
                .map(|it| match text(&it["type"]) {
                    "Progressing" => format!("{} ({})", text(&it["reason"]), text(&it["message"])),
                    _ => text(&it["reason"]).to_owned(),
                });
            self.note(Vec::from_iter(shown).join(" "));
            self.cluster = cluster;
        }
        if !self.world.shared.lock().etcd.instances.is_empty() {
            self.oracle.observe(self.world);
        }
        self.require(self.oracle.faults.is_empty(), &self.oracle.faults.join(", "));
    }

    /// Lets time pass under the oracle's eyes. Returns whether `holds` came true within `limit`.
    async fn until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let (end, mut changes) = (Instant::now() + limit, self.world.api.changes());
        loop {
            self.observe();
            if holds(self) || Instant::now() >= end {
                return holds(self);
            }
            let _ = tokio::time::timeout_at(end, changes.changed()).await;
        }
    }

    async fn pass(&mut self, time: Duration) {
        self.until(time, |_| false).await;
    }

    async fn expect(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let holds = self.until(HOUR, holds).await;
        self.require(holds, &format!("not within an hour: {what}"));
    }

    async fn write(&self, method: Method, path: &str, body: Value) {
        self.world.api.write(method, path, &body).await.unwrap();
    }

    /// Adds what the API server records about a write of the user, who always has the same field manager.
    fn managed(&mut self, mut change: Value) -> Value {
        fn fields(value: &Value) -> Value {
            let Some(object) = value.as_object() else {
                return if value.is_null() { Value::Null } else { json!({}) };
            };
            Value::from_iter(object.iter().map(|(key, value)| (format!("f:{key}"), fields(value))))
        }
        json_patch::merge(&mut self.fields, &fields(&change));
        let now = Timestamp::from_second((self.world.shared.now().0 / 1_000).cast_signed()).unwrap();
        change["metadata"]["managedFields"] = json!([{"manager": "kubectl", "operation": "Update",
            "apiVersion": API_VERSION, "time": now.to_string(), "fieldsType": "FieldsV1", "fieldsV1": self.fields}]);
        change
    }

    async fn edit(&mut self, change: Value) {
        self.note(format!("the user sets {change}"));
        let change = self.managed(change);
        self.write(Method::PATCH, &path("etcdclusters", NAME), change).await;
    }

    async fn create_cluster(&mut self, annotations: &Value, spec: &Value) {
        let annotations = annotations.as_object().cloned().unwrap_or_default();
        let mut cluster = self.managed(json!({"metadata": {"annotations": annotations}, "spec": spec}));
        let head = json!({"apiVersion": API_VERSION, "kind": "EtcdCluster", "metadata": {"name": NAME}});
        json_patch::merge(&mut cluster, &head);
        self.write(Method::POST, parent(&path("etcdclusters", NAME)), cluster).await;
    }

    async fn prepare(&mut self) {
        let Episode { step, variants: [has_tls, ..], .. } = self.episode;
        let mut spec = json!({"version": VERSION, "replicas": if step == Step::VolumeDeletion { 4 } else { 3 },
            "progressDeadlineSeconds": DEADLINE, "storage": {"whenDeleted": "Retain"},
            "updateStrategy": {"snapshotBefore": {"destination": {"gcs": {"bucket": "a"}}}}});
        if has_tls {
            spec["tls"] = json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}});
        }
        self.create_cluster(&Value::Null, &spec).await;
        let is_ready = |it: &Value| it["type"] == "Ready" && it["status"] == "True";
        self.expect("the cluster is Ready", |run| list(&run.cluster["status"]["conditions"]).any(is_ready))
            .await;
        if step == Step::Recovery {
            let members = self.all("EtcdMember");
            let mut names =
                Vec::from_iter(members.iter().map(|(_, it)| text(&it["metadata"]["name"]).to_owned()));
            self.survivor = names.remove(self.episode.seed as usize % 3);
            names.iter().for_each(|name| self.world.break_machine(name));
        }
        self.pass(MINUTE).await;
    }

    async fn ask(&mut self) {
        let Episode { step, variants: [has_tls, stop_first, skips], .. } = self.episode;
        self.oracle.asked = self.world.shared.now();
        let source = json!({"gcs": {"bucket": "a", "key": "a.db"}});
        let spec = match step {
            Step::Restore => {
                let before = (!skips).then(|| json!({"destination": {"gcs": {"bucket": "a"}}}));
                json!({"restoreInPlace": {"clusterID": self.cluster["status"]["clusterID"], "source": source,
                    "stopFirst": stop_first, "skipSnapshot": skips, "snapshotBefore": before}})
            }
            Step::PrefixRestore => {
                let name = format!("back-{}", self.began.elapsed().as_secs());
                let restore = json!({"apiVersion": API_VERSION, "kind": "EtcdPrefixRestore", "metadata": {"name": name},
                    "spec": {"clusterRef": {"name": NAME}, "source": source, "prefix": "/a/", "existingKeys": "Replace"}});
                self.note(format!("the user creates {name}"));
                return self.write(Method::POST, parent(&path("etcdprefixrestores", "")), restore).await;
            }
            Step::Recovery => {
                let request = format!("{} force {}", self.survivor, self.began.elapsed().as_secs());
                return self
                    .edit(json!({"metadata": {"annotations": {labels::RECOVER_FROM: request}}}))
                    .await;
            }
            Step::Authentication => {
                json!({"auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "a"}, "allowPlaintext": !has_tls,
                    "users": [{"name": USER, "passwordSecretRef": {"name": "b"}}]}})
            }
            Step::Upgrade => json!({"version": NEXT_MINOR}),
            Step::VolumeDeletion if self.cluster["spec"]["replicas"] == 0 => return,
            Step::VolumeDeletion => json!({"replicas": 3}),
        };
        self.edit(json!({"spec": spec})).await;
    }

    /// Does what the status advises.
    async fn ask_again(&mut self) {
        if self.episode.step == Step::Restore {
            self.edit(json!({"spec": {"restoreInPlace": null}})).await;
            self.pass(MINUTE).await;
        }
        for (path, _) in self.all("EtcdSnapshot").iter().filter(|(_, it)| it["status"]["phase"] == "Failed") {
            self.write(Method::DELETE, path, json!({})).await;
        }
        self.ask().await;
    }

    /// A new EtcdCluster adopts only volumes of its own minor. This does what the status advises then.
    async fn adopt_older_volumes(&mut self) {
        self.pass(MINUTE).await;
        if self.cluster["status"]["conditions"]
            .to_string()
            .contains(&format!("Set spec.version to {VERSION},"))
        {
            self.edit(json!({"spec": {"version": VERSION}})).await;
            self.expect("the volumes are adopted", Run::serves).await;
            self.pass(MINUTE).await;
            self.ask().await;
        }
    }

    async fn block(&mut self, blocks: bool) {
        self.note(format!("{:?} {}", self.episode.blocker, if blocks { "begins" } else { "ends" }));
        let world = self.world;
        match self.episode.blocker {
            Blocker::Outage(outage) => world.api.state().outage = blocks.then_some(outage),
            Blocker::ReconcilePaused => {
                let value = blocks.then_some("true");
                self.edit(json!({"metadata": {"annotations": {labels::RECONCILE_PAUSED: value}}})).await;
            }
            Blocker::ScaledToZero => {
                self.edit(json!({"spec": {"replicas": if blocks { 0 } else { 3 }}})).await
            }
            Blocker::OperatorDown if blocks => world.kill_operator(),
            Blocker::OperatorDown => {}
            Blocker::CutOff => {
                world.shared.lock().cut_off = blocks.then(|| Uid::from(NAME)).into_iter().collect()
            }
            Blocker::NoPassword if blocks => {
                self.write(Method::PATCH, &path("secrets", "b"), json!({"data": {"password": null}})).await;
            }
            Blocker::NoPassword => {
                drop(world.api.write(Method::DELETE, &path("secrets", "b"), &json!({})).await)
            }
        }
        for name in ["a", "b"] {
            if !world.api.objects().contains_key(&path("secrets", name)) {
                create_secret(&world.api, name, json!({})).await;
            }
        }
        world.shared.news.notify_one();
    }

    /// Returns whether the cluster still has data to continue with.
    async fn hit(&mut self, victim: Victim) -> bool {
        let kinds = ["Secret", "Service", "PodDisruptionBudget", "Pod", "PersistentVolumeClaim"];
        let kinds = kinds.iter().chain(&["EtcdMember", "EtcdSnapshot", "EtcdCluster"]);
        let kinds = Vec::from_iter(kinds.map(|kind| self.all(kind)).filter(|all| !all.is_empty()));
        let (path, object) = match victim.kind {
            Some(kind) => {
                let all = &kinds[usize::from(kind) % kinds.len()];
                all[usize::from(victim.index) % all.len()].clone()
            }
            None => self.all("Service").into_iter().find(|(path, _)| path.ends_with("-client")).unwrap(),
        };
        let (kind, meta) = (text(&object["kind"]), &object["metadata"]);
        let is_replaced = victim.is_replaced || kind == "EtcdCluster";
        self.note(format!(
            "the user {} {kind} {}",
            if is_replaced { "replaces" } else { "deletes" },
            meta["name"]
        ));
        let destroys = ["PersistentVolumeClaim", "EtcdMember"].contains(&kind)
            && self.is_needed(text(&meta["name"]).trim_start_matches("data-"));
        self.oracle.deleted.insert(text(&meta["uid"]).to_owned());
        self.write(Method::DELETE, &path, json!({})).await;
        let is_gone = |run: &Self| {
            run.world.api.objects().get(&path).is_none_or(|now| now["metadata"]["uid"] != meta["uid"])
        };
        if kind == "EtcdCluster" {
            self.until(MINUTE, |run| is_gone(run) && run.all("EtcdMember").is_empty()).await;
            self.create_cluster(&meta["annotations"], &object["spec"]).await;
        } else if is_replaced && self.until(MINUTE, is_gone).await {
            let mut new = Value::clone(&object);
            let of_server = json!({"metadata": {"resourceVersion": null, "deletionTimestamp": null,
                "deletionGracePeriodSeconds": null}, "status": null});
            json_patch::merge(&mut new, &of_server);
            // The operator may have been faster.
            let _ = self.world.api.write(Method::POST, parent(&path), &new).await;
        }
        !destroys
    }

    /// Whether the cluster has no quorum without this member, or is about to continue from it alone.
    fn is_needed(&self, member: &str) -> bool {
        let etcd = &self.world.shared.lock().etcd;
        let voters = etcd.instances[self.oracle.data].members.iter().filter(|it| !it.is_learner);
        let is_one_of_few = voters.clone().count() < 3 && voters.clone().any(|it| it.name == member);
        is_one_of_few || member == self.survivor
    }

    /// Whether etcd has three members, and all serve.
    fn serves(&self) -> bool {
        let etcd = &self.world.shared.lock().etcd;
        let serving = etcd.processes.values().filter(|process| etcd.serves(process)).count();
        serving == 3 && etcd.instances[self.oracle.data].members.len() == 3
    }

    fn has_happened(&self) -> bool {
        let (world, oracle) = (self.world, &self.oracle);
        // A volume that the user has replaced is never deleted.
        let volumes = self.all("PersistentVolumeClaim").len() - usize::from(self.episode.victim.is_some());
        match self.episode.step {
            Step::Restore => oracle.data > 0,
            Step::PrefixRestore => {
                world.api.state().deeds.iter().any(|(_, deed)| *deed == Deed::PrefixRestored)
            }
            Step::Recovery => !oracle.dropped.is_empty(),
            Step::Authentication => world.shared.lock().auth.first_users.is_some(),
            Step::Upgrade => {
                world.shared.lock().etcd.processes.values().all(|it| it.version.to_string() == NEXT_MINOR)
            }
            Step::VolumeDeletion => volumes <= 3,
        }
    }

    fn is_done(&self) -> bool {
        self.has_happened() && self.serves() && self.all("EtcdMember").len() == 3
    }

    fn has(&self, condition: &str, status: &str, reason: &str) -> bool {
        let mut all = list(&self.cluster["status"]["conditions"]);
        all.any(|it| it["type"] == condition && it["status"] == status && it["reason"] == reason)
    }

    /// Whether a status tells the user that the step will not happen by itself.
    fn says_why(&self) -> bool {
        let has_failed = |kind| self.all(kind).iter().any(|(_, it)| it["status"]["phase"] == "Failed");
        match self.episode.step {
            Step::Restore => self.has("Stalled", "True", "RequestExpired"),
            Step::PrefixRestore => has_failed("EtcdPrefixRestore"),
            Step::Recovery => !self.cluster["status"]["refusedRecovery"].is_null(),
            Step::Upgrade => {
                has_failed("EtcdSnapshot") && self.has("Progressing", "False", "UpgradeHeldBack")
            }
            Step::Authentication | Step::VolumeDeletion => false,
        }
    }
}

fn check(step: Step) {
    let (seed, episodes) = (seed(), std::env::var("EPISODES").map_or(2, |n| n.parse().unwrap()));
    let fails = |seed: &u64| catch_unwind(AssertUnwindSafe(|| Episode::random(step, *seed).check())).is_err();
    let failed = Vec::from_iter((seed..seed + episodes).filter(fails));
    assert!(failed.is_empty(), "repeat with EPISODES=1 and a SEED of {failed:?}");
}

#[test]
fn a_restore_in_place_happens_now_or_is_asked_for_again() {
    check(Step::Restore);
}

#[test]
fn a_prefix_restore_happens_now_or_is_asked_for_again() {
    check(Step::PrefixRestore);
}

#[test]
fn a_recovery_happens_now_or_is_asked_for_again() {
    check(Step::Recovery);
}

#[test]
fn authentication_is_turned_on_only_with_its_users() {
    check(Step::Authentication);
}

#[test]
fn an_upgrade_begins_only_with_all_voters_and_its_snapshot() {
    check(Step::Upgrade);
}

#[test]
fn a_volume_is_deleted_only_when_its_data_is_not_needed() {
    check(Step::VolumeDeletion);
}

#[test]
fn a_restore_that_finds_no_node_expires_unless_it_gets_one_within_the_deadline() {
    for step in [Step::Restore, Step::PrefixRestore] {
        for wait in [Wait::Minute, Wait::Long] {
            Episode::plain(step, Blocker::Outage(Outage::NodesFull), wait).check();
        }
    }
}

#[test]
fn a_request_that_no_operator_has_seen_for_a_day_expires() {
    for step in [Step::Restore, Step::PrefixRestore, Step::Recovery] {
        Episode::plain(step, Blocker::OperatorDown, Wait::Day).check();
    }
}

/// Every fifth write, or every write if `EPISODES` is set.
#[test]
fn the_operator_may_be_down_for_a_day_after_any_write() {
    let (seed, stride) = (seed(), if std::env::var("EPISODES").is_ok() { 1 } else { 5 });
    for step in [Step::Restore, Step::PrefixRestore, Step::Recovery] {
        let episode = Episode { seed, ..Episode::plain(step, Blocker::OperatorDown, Wait::Day) };
        for phase in (seed as usize % stride..=episode.writes()[0]).step_by(stride) {
            Episode { phase: Some(phase), ..episode }.check();
        }
    }
}

#[test]
fn a_deleted_client_service_does_not_end_the_wait_for_the_users() {
    let victim = Some(Victim { kind: None, index: 0, is_replaced: false, is_late: true });
    Episode { victim, ..Episode::plain(Step::Authentication, Blocker::NoPassword, Wait::Long) }.check();
}

#[test]
fn a_restore_that_runs_for_a_day_does_not_expire() {
    for step in [Step::Restore, Step::PrefixRestore] {
        Episode::plain(step, Blocker::OperatorDown, Wait::Day).play(async |run| {
            run.world.api.state().agent_takes = 25 * HOUR;
            run.ask().await;
            run.pass(LONG).await;
            // Jumps cost nothing. Each is shorter than the time after which the request counts as unattended.
            while run.began.elapsed() < 24 * HOUR {
                tokio::time::advance(7 * MINUTE).await;
                run.pass(Duration::from_secs(5)).await;
            }
            // The user is still waiting for the restore.
            run.oracle.asked = run.world.shared.now();
            run.world.api.state().agent_takes = Duration::from_secs(5);
            run.world.shared.news.notify_one();
            run.expect("the restore ends", Run::is_done).await;
            run.pass(MINUTE).await;
            let restores = run.all("EtcdPrefixRestore");
            run.require(
                restores.iter().all(|(_, it)| it["status"]["phase"] == "Complete"),
                "the restore is not Complete",
            );
        });
    }
}
