//! Every field, changed. After an edit, a cluster has the same objects as one that was created with that spec, or its status
//! says why not. After a bad value is taken back, the cluster heals.
//!
//! The edits come from the CRD schemas, and `cases.yaml` has the exceptions. To repeat a failure:
//! `SEED=1 FIELDS='EtcdCluster.options.*' cargo test --test plain every_field_is -- --ignored --nocapture`.
//! `tests/e2e/on_testbed/slow/fields.rs` makes a sample of the same edits on a real Kubernetes.

#[path = "../../actors/tests/world"]
#[allow(dead_code, reason = "only its fakes are used here")]
mod actors_world {
    use super::fake_api;

    pub(crate) mod api_server;
    pub(crate) mod controllers;
    pub(crate) mod etcd;
    pub(crate) mod etcd_ports;
    pub(crate) mod faults;
    pub(crate) mod hooks;
    pub(crate) mod journal;
    pub(crate) mod kubelet;
    pub(crate) mod objects;
    pub(crate) mod shared;
    pub(crate) mod users;
}
mod agent;
mod api;
#[path = "../../src/api/tests/apiserver/mod.rs"]
#[allow(dead_code, reason = "shared with the tests of the CRDs")]
mod apiserver;
mod credentials;
mod edits;
#[path = "../../src/kubernetes/fake_api.rs"]
#[allow(dead_code, reason = "shared with the tests of the Kubernetes crate")]
pub(crate) mod fake_api;
mod irreversible;
mod outcome;
mod platform;
mod protection;
mod remedies;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
};

use rand::{
    Rng as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde_json::{Value, json};

use api::{Bad, Failure, validate};
use edits::{CASES, DEFAULT_SEED, Field, all_fields, allows, any_matches, fields, manifest, matches, seed};
use outcome::Outcome;
use world::World;

/// The number of fields in a sample.
const SAMPLE: usize = 4;

/// Whether the CRD accepts the field's kind in this document, as a new object or as an edit of `old`.
fn is_accepted(field: &Field, specs: &Value, old: Option<&Value>) -> bool {
    let kind = field.name.split('.').next().unwrap();
    let old = old.map(|old| validate(&manifest(old, kind), None).unwrap());
    validate(&manifest(specs, kind), old.as_ref()).is_ok()
}

/// The values that the CRD accepts as an edit of this start, each with its document.
fn edits_of<'a>(field: &'a Field, start: &Value) -> Vec<(&'a Value, Value)> {
    let all = field.values.iter().map(|value| (value, field.set(start, value)));
    all.filter(|(_, specs)| specs != start && is_accepted(field, specs, Some(start))).collect()
}

/// The edits of one field, in one cluster.
struct Tour<'a> {
    field: &'a Field,
    seed: u64,
    counts: &'a Mutex<BTreeMap<&'static str, usize>>,
    /// For the messages.
    start: &'a str,
    failures: Vec<String>,
}

impl Tour<'_> {
    fn run(&mut self) {
        let mut rng = StdRng::seed_from_u64(
            self.field.name.bytes().fold(self.seed, |n, b| n.rotate_left(5) ^ u64::from(b)),
        );
        let mut starts: Vec<_> = CASES.starts.iter().collect();
        starts.shuffle(&mut rng);
        let starts = starts.into_iter().map(|(name, start)| (name, start, edits_of(self.field, start)));
        let wanted = if any_matches(&CASES.from_every_start, &self.field.name) { usize::MAX } else { 1 };
        let starts: Vec<_> = starts.filter(|(.., edits)| !edits.is_empty()).take(wanted).collect();
        self.count(if starts.is_empty() { "immutable fields" } else { "edited fields" });
        for (name, start, edits) in starts {
            self.start = name;
            self.run_from(start, &edits, &mut rng);
        }
    }

    fn run_from(&mut self, start: &Value, edits: &[(&Value, Value)], rng: &mut StdRng) {
        let world = World::new(self.seed);
        let first = world.apply(start).unwrap();
        assert!(first.is_ready(), "the start is not Ready{}", first.conditions());

        let created: Vec<Outcome> =
            edits.iter().map(|(value, specs)| self.create(value, specs, start, &first)).collect();
        let bad = rng.random_range(0..edits.len());
        let failure = [Failure::Refused, Failure::Unschedulable, Failure::CannotStart, Failure::Crashes];
        let failure = *failure.choose(rng).unwrap();
        if created[bad].is_ready() {
            let (value, specs) = &edits[bad];
            let entries = new_entries(&created[bad], &first);
            if !entries.is_empty() {
                let bad = Bad { failure, entries, has_struck: false };
                self.take_back(value, specs, bad, rng.random_ratio(1, 3), (start, &first));
            }
        }

        let mut last = (start, &first);
        let steps =
            edits.iter().zip(&created).map(|((value, specs), created)| (value.to_string(), specs, created));
        for (value, specs, created) in steps.chain([("start".to_owned(), start, &first)]) {
            let Ok(outcome) = world.apply(specs) else {
                self.count("edits refused by the CRD");
                continue;
            };
            // What stops a new cluster may be only a warning for one that runs.
            let warning = outcome.reason("SpecWarnings", "True");
            let is_warned = warning.is_some() && warning == created.reason("Ready", "False");
            if outcome.is_ready() && !is_warned {
                self.count("edits compared");
                self.compare(&value, &outcome, created);
                last = (specs, created);
            } else {
                self.count("edits refused by the operator");
                self.expect_refusal(&value, if is_warned { created } else { &outcome });
                self.compare(&format!("{value}, taken back"), &world.apply(last.0).unwrap(), last.1);
            }
        }
    }

    /// A cluster that is created with this value. One that is refused is then corrected.
    fn create(&mut self, value: &Value, specs: &Value, start: &Value, first: &Outcome) -> Outcome {
        let world = World::new(self.seed);
        let outcome = world.apply(specs).unwrap();
        if !outcome.is_ready() {
            self.count("refused creations corrected");
            self.expect_refusal(&value.to_string(), &outcome);
            self.compare(&format!("{value} at creation, taken back"), &world.apply(start).unwrap(), first);
        }
        outcome
    }

    /// Lets a value fail, in a running or a new cluster, and takes it back.
    fn take_back(
        &mut self,
        value: &Value,
        specs: &Value,
        bad: Bad,
        is_new: bool,
        (start, first): (&Value, &Outcome),
    ) {
        let what = format!("{value}{} ({:?})", if is_new { " at creation" } else { "" }, bad.failure);
        let world = World::new(self.seed);
        if !is_new {
            world.apply(start).unwrap();
        }
        world.api.state().bad = Some(bad);
        let outcome = world.apply(specs).unwrap();
        if !world.api.state().bad.as_ref().is_some_and(|bad| bad.has_struck) {
            return;
        }
        self.count("bad values taken back");
        if outcome.refusal().is_none() {
            self.fail(&what, &format!("the status gives no reason{}", outcome.conditions()));
        }
        if !is_new && start["EtcdCluster"]["replicas"] != 1 && outcome.reason("Available", "True").is_none() {
            self.fail(&what, &format!("the cluster is not available{}", outcome.conditions()));
        }
        self.compare(&format!("{what}, taken back"), &world.apply(start).unwrap(), first);
    }

    /// Only listed values may be refused. Otherwise an operator that refuses everything would pass.
    fn expect_refusal(&mut self, value: &str, outcome: &Outcome) {
        let listed = outcome.reason("Ready", "False").and_then(|reason| CASES.refused.get(reason));
        let edit = format!("{}={}", self.field.name, value.trim_matches('"'));
        if !listed.is_some_and(|edits| allows(edits, &edit)) {
            self.fail(value, &format!("not Ready{}", outcome.conditions()));
        }
    }

    fn compare(&mut self, what: &str, outcome: &Outcome, created: &Outcome) {
        let differences = outcome.differences(created, &format!("{}={what}", self.field.name));
        if !outcome.is_ready() {
            self.fail(what, &format!("not Ready{}", outcome.conditions()));
        } else if !differences.is_empty() {
            self.fail(what, &format!("differs from a new cluster\n    {}", differences.join("\n    ")));
        }
    }

    fn count(&self, what: &'static str) {
        *self.counts.lock().unwrap().entry(what).or_default() += 1;
    }

    fn fail(&mut self, what: &str, why: &str) {
        self.failures.push(format!("{}={what}, from {}: {why}", self.field.name, self.start));
    }
}

/// What a value adds to the objects that Kubernetes acts on, each as `kind entry`.
fn new_entries(with: &Outcome, without: &Outcome) -> BTreeSet<String> {
    let entries = |outcome: &Outcome| -> BTreeSet<String> {
        let parts = outcome.lines.keys().filter_map(|line| {
            let (kind, rest) = line.split_once(' ')?;
            let is_native = ["Pod", "PersistentVolumeClaim", "Service"].contains(&kind);
            is_native.then_some(format!("{kind} {}", rest.split_once(' ')?.1))
        });
        parts.collect()
    };
    &entries(with) - &entries(without)
}

/// If this run `is_complete`, each allowance must match something.
fn edit(fields: &[&Field], seed: u64, is_complete: bool) {
    let (queue, counts, failed) = (Mutex::new(fields.iter()), Mutex::default(), Mutex::new(Vec::new()));
    let next = || queue.lock().unwrap().next();
    let work = || {
        while let Some(field) = next() {
            let mut tour = Tour { field, seed, counts: &counts, start: "", failures: Vec::new() };
            if catch_unwind(AssertUnwindSafe(|| tour.run())).is_err() {
                tour.fail("", "panicked");
            }
            if tour.failures.is_empty() {
                println!("ok {} {}", field.name, tour.start);
            } else {
                println!("FAILED {}", tour.failures.join("\nFAILED "));
                failed.lock().unwrap().push(&field.name);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            // The futures of a debug build are large.
            std::thread::Builder::new().stack_size(16 << 20).spawn_scoped(scope, work).unwrap();
        }
    });
    let (counts, failed) = (counts.into_inner().unwrap(), failed.into_inner().unwrap());
    println!("{} fields: {counts:?}", fields.len());
    let unmatched = if is_complete { CASES.unmatched() } else { Vec::new() };
    assert!(
        failed.is_empty() && unmatched.is_empty(),
        "SEED={seed}\nfailed: {failed:#?}\nallowances in cases.yaml that matched nothing: {unmatched:#?}"
    );
    assert!(counts.contains_key("edits compared"), "nothing was compared");
}

/// Every start has the smallest derived count, so no generated edit of a volume lowers it.
#[test]
fn the_snapshot_count_falls_with_the_size_of_the_volumes() {
    let (world, edit) = (World::new(seed()), "EtcdCluster.storage.size=2Gi");
    let of =
        |size: &str| json!({"EtcdCluster": {"version": "3.6.18", "replicas": 1, "storage": {"size": size}}});
    let large = world.apply(&of("8Gi")).unwrap();
    let mut shrunk = world.apply(&of("2Gi")).unwrap();
    let created = World::new(seed()).apply(&of("2Gi")).unwrap();
    assert_eq!(shrunk.differences(&created, edit), [""; 0]);

    let is_count = |line: &str| line.contains("--snapshot-count=");
    shrunk.lines.retain(|line, _| !is_count(line));
    shrunk.lines.extend(large.lines.into_iter().filter(|(line, _)| is_count(line)));
    assert!(shrunk.differences(&created, edit).iter().any(|line| is_count(line)), "the old count passes");
}

#[test]
fn secrets_are_retained_although_their_new_label_is_refused() {
    let (world, mut specs) = (World::new(seed()), CASES.starts["secured"].clone());
    let has_owned_secret = |outcome: Outcome| {
        outcome.lines.keys().any(|line| line.starts_with("Secret ") && line.contains("ownerReferences"))
    };
    specs["EtcdCluster"]["storage"] = json!({"whenDeleted": "Delete"});
    assert!(has_owned_secret(world.apply(&specs).unwrap()));
    let entries = BTreeSet::from(["Secret .metadata.labels.a=a".to_owned()]);
    world.api.state().bad = Some(Bad { failure: Failure::Refused, entries, has_struck: false });
    specs["EtcdCluster"]["additionalMetadata"] = json!({"labels": {"a": "a"}});
    specs["EtcdCluster"]["storage"] = json!({"whenDeleted": "Retain"});
    assert!(!has_owned_secret(world.apply(&specs).unwrap()));
    assert!(world.api.state().bad.as_ref().unwrap().has_struck);
}

#[test]
fn each_pattern_of_edits_names_a_field() {
    let allowances = CASES.refused.values().chain(CASES.intended.iter().map(|case| &case.edits)).flatten();
    let patterns = allowances.map(|it| &it.pattern).chain(&CASES.immutable).chain(&CASES.from_every_start);
    let fields = all_fields();
    let is_known =
        |pattern: &str| fields.iter().any(|it| matches(pattern.split('=').next().unwrap(), &it.name));
    assert_eq!(Vec::from_iter(patterns.filter(|pattern| !is_known(pattern))), [""; 0]);
}

#[test]
fn the_manual_explains_each_intended_difference() {
    for case in &CASES.intended {
        let page = std::fs::read_to_string(&case.page).unwrap();
        assert!(page.contains(&case.says), "{} does not say: {}", case.page, case.says);
    }
}

mod exhaustive {
    use super::*;

    #[test]
    #[ignore = "takes minutes: make test-slow runs it"]
    fn every_field_is_edited() {
        let (seed, fields) = (seed(), fields());
        // Another seed selects other starts and failures, which may not need every allowance.
        let is_complete = seed == DEFAULT_SEED && fields.len() == all_fields().len();
        edit(&Vec::from_iter(&fields), seed, is_complete);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_sample_of_fields_is_edited() {
        let (seed, all) = (seed(), fields());
        edit(&all.choose_multiple(&mut StdRng::seed_from_u64(seed), SAMPLE).collect::<Vec<_>>(), seed, false);
    }

    #[test]
    fn every_field_has_a_valid_value_and_can_be_edited_unless_it_is_listed_as_immutable() {
        let mut wrong = Vec::new();
        for field in fields() {
            let is_editable = CASES.starts.values().any(|start| !edits_of(&field, start).is_empty());
            let is_valid =
                |start| field.values.iter().any(|value| is_accepted(&field, &field.set(start, value), None));
            if !is_editable && !CASES.starts.values().any(is_valid) {
                wrong.push(format!("{}: add a valid value to cases.yaml", field.name));
            } else if is_editable == any_matches(&CASES.immutable, &field.name) {
                wrong.push(format!("{}: editable is {is_editable}, and cases.yaml disagrees", field.name));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}
