//! The operator's decisions and memory against a simulated Kubernetes and a simulated etcd, in many random schedules. `make
//! simulate SEED=n` prints one schedule as a story. `SIM_SCHEDULES=n` sets their number, and `SIM_MUTANT=name` plants only
//! that fault.

#![allow(
    clippy::panic,
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a test fails by panicking, its helpers too"
)]

mod sim;

use std::{fs, path::Path};

use sim::{
    coverage, defrags::DEFRAGS, disasters::DISASTERS, edits::EDITS, mutants::Mutant, restores::RESTORES,
    rotations::ROTATIONS, run, scenarios, schedule, tls_transitions,
};

/// How many schedules a run has unless told otherwise.
const SCHEDULES: u64 = 10_000;

/// So many schedules must hit everything in [`coverage::expected`].
const COVERING: u64 = 100_000;

#[test]
fn no_schedule_breaks_a_property() {
    if let Some(seed) = run::setting("SIM_SEED") {
        let story = schedule::story(seed, planted());
        println!("{story}");
        assert!(!story.contains("VIOLATION"), "seed {seed} breaks a property, see above");
        return;
    }
    let count = run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES);
    let from = run::setting("SIM_FROM").unwrap_or(1);
    let started = std::time::Instant::now();
    let summary = run::many(from, count, None);
    println!(
        "seeds from {from}: {} schedules, {} converged, {:?}",
        summary.ran,
        summary.converged,
        started.elapsed()
    );
    if let Some((seed, message)) = summary.violation {
        println!("{}", schedule::story(seed, None));
        panic!("make simulate SEED={seed} tells this again: {message}");
    }
    println!("{}", summary.coverage.table());
    assert!(summary.converged * 10 > summary.ran * 8, "too few schedules had to converge to mean anything");
    if count >= COVERING {
        let missing = summary.coverage.missing(&coverage::expected());
        assert!(missing.is_empty(), "never hit, so nothing was shown about it: {missing:?}");
    }
}

/// Runs the schedules from this seed on. None may break a property, most must converge, and all of `expected` must be hit.
#[expect(clippy::print_stdout, reason = "the coverage is for whoever reads the output")]
fn passes(from: u64, count: u64, expected: &[(&'static str, &[&'static str])]) {
    let summary = run::many(from + run::setting("SIM_FROM").unwrap_or(0), count, None);
    if let Some((seed, message)) = summary.violation {
        println!("{}", schedule::story(seed, None));
        panic!("make simulate SEED={seed} tells this again: {message}");
    }
    println!("{} schedules, {} converged\n{}", summary.ran, summary.converged, summary.coverage.table());
    assert!(summary.converged * 10 > summary.ran * 8, "too few schedules had to converge to mean anything");
    let expected: Vec<_> =
        expected.iter().flat_map(|(group, all)| all.iter().map(|what| (*group, *what))).collect();
    let missing = summary.coverage.missing(&expected);
    assert!(missing.is_empty(), "never hit, so nothing was shown about it: {missing:?}");
}

#[test]
fn a_restore_replaces_only_the_data_that_it_names_and_never_runs_beside_it() {
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 40).max(500);
    let stages =
        ["Preparing", "Saving", "Fencing", "Starting", "Growing", "Restored", "Withdrawing", "Cancelled"];
    let others = ["a new cluster", "stopped first", "a volume is emptied", "the way out"];
    let crashes = ["StageMember", "RecordRestore"];
    passes(
        RESTORES.start,
        count,
        &[("restore", &stages), ("restore", &others), ("crash in a write", &crashes)],
    );
}

#[test]
fn defragmentation_stops_one_voter_at_most_and_ends_the_alarm() {
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 40).max(500);
    let ends = ["Complete", "Failed", "the alarm is disarmed"];
    let others = ["outlives the operator", "arrives late", "its process ends", "beside a rollout"];
    passes(
        DEFRAGS.start,
        count,
        &[("defrag", &ends), ("defrag", &others), ("judge waits", &["Defragmenting"])],
    );
}

#[test]
fn no_edit_stops_writes_and_a_spec_that_works_brings_them_back() {
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 20).max(500);
    let cures = [
        "while no Pod is admitted",
        "while no image is pulled",
        "NOSPACE",
        "no quorum",
        "while a member is away",
    ];
    let reports = [
        "RolledBack",
        "QuotaChangeRefused",
        "StorageChangeRefused",
        "UpgradeHeldBack",
        "PeerUnreachable",
        "OutsideMaintenanceWindow",
    ];
    let edits = ["taken back", "a drain", "a dead link", "after a burst"];
    let load = ["out of memory", "NOSPACE", "large values"];
    passes(
        EDITS.start,
        count,
        &[
            ("cure", &cures),
            ("report", &reports),
            ("edit", &edits),
            ("load", &load),
            ("evacuation", &["successor first", "after a drain"]),
        ],
    );
}

#[test]
fn planted_faults_that_harm_or_hold_back_the_cure_are_caught() {
    for (mutant, words) in [
        (Mutant::QuotaBelowData, "gets a quota"),
        (Mutant::OutdatedSizes, "gets a quota"),
        (Mutant::OneReadProves, "takes no writes"),
        (Mutant::CureWaitsForAll, "not back after NOSPACE"),
        (Mutant::NoDryRun, "next Pod would be refused"),
        (Mutant::RetryTooLate, "just before the kubelets"),
    ] {
        // Few schedules retry a spec while all members crash. The first one does.
        let seeds = std::iter::once(EDITS.start + 3_223).chain(EDITS.take(500));
        let mut found = seeds.filter_map(|seed| schedule::run(seed, Some(mutant)).violation);
        assert!(found.any(|message| message.contains(words)), "{mutant:?} is not caught");
    }
}

/// Schedules that only `make test-slow` reaches. A change of the simulation may make them ordinary.
#[test]
fn rare_schedules_converge() {
    // A restored member's Pod loses its annotations. A learner gets wrong SANs after the canary has passed. Both copies have wrong
    // SANs, and members mount both. A member fails just after a promotion that the operator has not seen.
    for seed in [RESTORES.start + 1_606, ROTATIONS.start + 4_436, ROTATIONS.start + 5_501, 80_323] {
        passes(seed, 1, &[]);
    }
    // Members that have no quorum restart together. A restore fences members whose restart is permitted.
    for seed in [DEFRAGS.start + 2_186, DISASTERS.start + 20_469, RESTORES.start + 981] {
        assert_eq!(schedule::run(seed, None).violation, None, "seed {seed}");
    }
    // The operator restarts during a crash loop.
    // More memory ends the failures of a defragmentation. A minor is reverted after etcd has migrated the data.
    // A member runs out of memory after its permit was withdrawn. A member that is to leave is cut off from the leader.
    // The member that a cure was rolled back for has damaged data. An upgrade is recorded while a member is created.
    // An image arrives just as its spec is rolled back. The learner that a cure was rolled back for is replaced.
    // A voter is drained while a learner has too little memory.
    for seed in [89, 2_535, 3_535, 4_437, 2_876, 503, 1_473, 3_223, 4_517, 4_970].map(|n| EDITS.start + n) {
        passes(seed, 1, &[]);
    }
}

#[test]
fn planted_faults_in_restores_and_defragmentation_are_caught() {
    for (mutant, seeds, words) in [
        (Mutant::RestoredSeedIsNew, RESTORES, "instead of its snapshot"),
        (Mutant::StopsBeforeSaved, RESTORES, "before their data is saved"),
        (Mutant::DefragAnyTime, DEFRAGS, "is defragmented while"),
        (Mutant::DefragLeader, DEFRAGS, "while it is the leader"),
    ] {
        let found = run::many(seeds.start, 1_000, Some(mutant)).violation;
        assert!(found.as_ref().is_some_and(|(_, message)| message.contains(words)), "{mutant:?}: {found:?}");
    }
}

#[test]
fn members_reach_and_verify_each_other_whenever_tls_is_turned_on_or_off() {
    // Each of these has many more rollouts than another schedule.
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 50).max(200);
    let summary = run::many(tls_transitions::FIRST, count, None);
    if let Some((seed, message)) = summary.violation {
        println!("{}", schedule::story(seed, None));
        panic!("make simulate SEED={seed} tells this again: {message}");
    }
    println!("{} schedules, {} converged\n{}", summary.ran, summary.converged, summary.coverage.table());
    assert!(summary.converged * 2 > summary.ran, "too few schedules had to converge to mean anything");
    let expected = ["edited during a pass", "client ports differ", "listeners differ", "only some verify"];
    let missing = summary.coverage.missing(&expected.map(|what| ("TLS", what)));
    assert!(missing.is_empty(), "never hit, so nothing was shown about it: {missing:?}");
}

#[test]
fn an_operator_that_skips_a_stage_of_tls_is_caught() {
    let mut found = (0..200)
        .filter_map(|n| schedule::run(tls_transitions::FIRST + n, Some(Mutant::StageSkipped)).violation);
    assert!(found.any(|message| message.contains("cannot dial")));
}

#[test]
fn no_certificate_splits_the_members_and_correct_secrets_end_every_outage() {
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 10).max(500);
    let expected = [
        "a renewal with wrong SANs",
        "a chain that expires early",
        "a member cannot connect",
        "a restart after an expiry",
    ];
    passes(ROTATIONS.start, count, &[("rotation", &expected)]);
}

#[test]
fn an_operator_that_takes_a_serving_member_for_proof_of_its_certificate_is_caught() {
    let mut found =
        ROTATIONS.take(500).filter_map(|seed| schedule::run(seed, Some(Mutant::ServingIsProof)).violation);
    assert!(found.any(|message| message.contains("have SANs")));
}

#[test]
fn a_cluster_goes_on_from_its_volumes_in_whichever_order_objects_come_back() {
    let count = (run::setting("SIM_SCHEDULES").unwrap_or(SCHEDULES) / 4).max(2_000);
    let summary = run::many(DISASTERS.start + run::setting("SIM_FROM").unwrap_or(0), count, None);
    if let Some((seed, message)) = summary.violation {
        println!("{}", schedule::story(seed, None));
        panic!("make simulate SEED={seed} tells this again: {message}");
    }
    println!("{} schedules, {} converged\n{}", summary.ran, summary.converged, summary.coverage.table());
    assert!(summary.converged * 2 > summary.ran, "too few schedules had to converge to mean anything");
    let disasters =
        ["orphaned", "retained", "restored", "restored with statuses"].map(|what| ("disaster", what));
    let effects =
        ["AdoptMember", "RemoveVoterLabel", "ClaimPvc", "LeavePvcBehind"].map(|what| ("effect", what));
    let others = [("adoption", "in time"), ("adoption", "too late"), ("crash in a write", "AdoptMember")];
    let missing = summary.coverage.missing(&[&disasters[..], &effects, &others].concat());
    assert!(missing.is_empty(), "never hit, so nothing was shown about it: {missing:?}");
}

#[test]
fn a_seed_beside_orphans_and_an_adoption_of_two_cluster_ids_are_caught() {
    for (mutant, message) in [
        (Mutant::SeedBesideOrphans, "a seed is created beside"),
        (Mutant::AdoptsTwoClusterIds, "among the volumes"),
    ] {
        let mut found = DISASTERS.take(2_000).filter_map(|seed| schedule::run(seed, Some(mutant)).violation);
        assert!(found.any(|violation| violation.contains(message)), "{mutant:?} is not caught");
    }
}

/// Within how many schedules a planted fault must be caught.
const ENOUGH: u64 = 20_000;

/// The fault that `SIM_MUTANT` names.
fn planted() -> Option<Mutant> {
    let name = std::env::var("SIM_MUTANT").ok()?;
    Mutant::ALL.into_iter().find(|mutant| name == format!("{mutant:?}"))
}

/// Schedules that catch those faults which few do. They are tried first, to save the time of a search. When the simulation has
/// changed they may catch nothing any more: then the search finds others, and the output names them.
const CATCHES: &[(Mutant, u64)] = &[
    (Mutant::QuorumOffByOne, 7660),
    (Mutant::RemoveWithoutQuorum, 6862),
    (Mutant::NewForEver, 341),
    (Mutant::AnyVolume, 4702),
    (Mutant::ReadSkipped, 10078),
    (Mutant::ClockOfTheCall, 11971),
    (Mutant::RestartAnyTime, 6613),
    (Mutant::AnyoneAnswers, 1647),
    (Mutant::FlagBesideOthers, 741),
    (Mutant::SilenceIsDeath, 741),
    (Mutant::ForceBeatsReady, 652),
    (Mutant::VolumesGoAtOnce, 741),
    (Mutant::FlagForEver, 864),
    (Mutant::FrozenJoinList, 1196),
];

#[test]
fn every_planted_fault_is_caught() {
    let mut escaped = vec![];
    let only = planted();
    let from = run::setting("SIM_FROM").unwrap_or(1);
    for mutant in Mutant::ALL.into_iter().filter(|mutant| only.is_none_or(|only| only == *mutant)) {
        let known = CATCHES.iter().find(|(known, _)| *known == mutant);
        let first = known.map(|(_, seed)| run::many(*seed, 1, Some(mutant)));
        let first = first.filter(|summary| summary.violation.is_some());
        let summary = first.unwrap_or_else(|| run::many(from, ENOUGH, Some(mutant)));
        match &summary.violation {
            Some((seed, message)) => println!("{mutant:?}: schedule {}, seed {seed}: {message}", summary.ran),
            None => escaped.push(mutant),
        }
    }
    assert!(escaped.is_empty(), "planted and not caught in {ENOUGH} schedules: {escaped:?}");
}

#[test]
fn the_stories_in_the_documentation_are_what_the_simulation_tells() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/stories");
    for tale in scenarios::all() {
        let path = docs.join(tale.page);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::create_dir_all(&docs).expect("the directory can be made");
            fs::write(&path, &tale.text).expect("the page can be written");
        }
        let page = fs::read_to_string(&path).unwrap_or_default();
        assert!(page == tale.text, "{} is out of date: run make docs", path.display());
    }
}
