//! The operator's decisions and memory against a simulated Kubernetes and a simulated etcd, in many random schedules. `make
//! simulate SEED=n` prints one schedule as a story.
//!
//! | Variable | Effect |
//! | --- | --- |
//! | `SIM_SCHEDULES=n` | Runs n general schedules (default 500), and a share of n in each family. Coverage needs 10000. |
//! | `SIM_FROM=n` | Starts at the n-th seed of each family. |
//! | `SIM_MUTANT=name` | Plants only that fault. |

#![allow(
    clippy::panic,
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a test fails by panicking, its helpers too"
)]

mod sim;

use std::{fs, path::Path};

use sim::{
    coverage,
    defrags::DEFRAGS,
    disasters::DISASTERS,
    edits::EDITS,
    fences::{self, FENCES},
    history::HISTORY,
    nodes::NODES,
    outages::OUTAGES,
    planted,
    recreations::RECREATIONS,
    restores::RESTORES,
    rotations::ROTATIONS,
    run::{self, Family, GENERAL},
    scenarios, schedule,
    slow::SLOW,
    tls_transitions,
};

/// So many schedules must hit everything in [`coverage::expected`].
const COVERING: u64 = 100_000;

#[test]
fn no_schedule_breaks_a_property() {
    if let Some(seed) = run::setting("SIM_SEED") {
        let story = schedule::story(seed, planted::chosen());
        println!("{story}");
        assert!(!story.contains("VIOLATION"), "seed {seed} breaks a property, see above");
        return;
    }
    let family = Family { first: GENERAL, one_in: 1, enough: 2_000, percent_converging: 80 };
    family.passes(&if run::schedules() >= COVERING { coverage::expected() } else { vec![] });
}

/// Each name with its group.
fn hits(groups: &[(&'static str, &[&'static str])]) -> Vec<(&'static str, &'static str)> {
    groups.iter().flat_map(|(group, all)| all.iter().map(|what| (*group, *what))).collect()
}

#[test]
fn a_restore_replaces_only_the_data_that_it_names_and_never_runs_beside_it() {
    let family = Family { first: RESTORES.start, one_in: 40, enough: 500, percent_converging: 80 };
    let stages =
        ["Preparing", "Saving", "Fencing", "Starting", "Growing", "Restored", "Withdrawing", "Cancelled"];
    let others = ["a new cluster", "stopped first", "a volume is emptied", "the way out"];
    let crashes = ["StageMember", "RecordRestore"];
    family.passes(&hits(&[("restore", &stages), ("restore", &others), ("crash in a write", &crashes)]));
}

#[test]
fn no_pod_appears_behind_a_fence() {
    let family = Family { first: FENCES.start, one_in: 20, enough: 1_000, percent_converging: 80 };
    let (phases, creates) = (&fences::PHASES, ["is slow", "lands late"]);
    family.passes(&hits(&[("crash in a phase", phases), ("second operator", phases), ("create", &creates)]));
}

#[test]
fn no_pod_appears_behind_a_fence_although_its_create_waits_for_a_webhook() {
    let family = Family { first: fences::WEBHOOKS.start, one_in: 20, enough: 1_000, percent_converging: 80 };
    family.passes(&hits(&[("second operator", &fences::PHASES), ("create", &["waits for a webhook"])]));
}

#[test]
fn defragmentation_stops_one_voter_at_most_and_ends_the_alarm() {
    let family = Family { first: DEFRAGS.start, one_in: 40, enough: 500, percent_converging: 80 };
    let ends = ["Complete", "Failed", "the alarm is disarmed"];
    let others = ["outlives the operator", "arrives late", "its process ends", "beside a rollout"];
    family.passes(&hits(&[("defrag", &ends), ("defrag", &others), ("judge waits", &["Defragmenting"])]));
}

#[test]
fn history_is_compacted_only_near_its_budget_and_fills_neither_quota_nor_memory() {
    let family = Family { first: HISTORY.start, one_in: 10, enough: 500, percent_converging: 80 };
    let compactions = ["in time", "under the alarm", "passes the recorder", "fails", "for memory"];
    let states = ["while paused", "beside a rollback", "with a voter down"];
    family.passes(&hits(&[
        ("compaction", &compactions),
        ("compaction", &states),
        ("defrag", &["the alarm is disarmed"]),
    ]));
}

#[test]
fn no_edit_stops_writes_and_a_spec_that_works_brings_them_back() {
    let family = Family { first: EDITS.start, one_in: 20, enough: 500, percent_converging: 80 };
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
    let edits = ["taken back", "a drain", "a dead link", "after a burst", "old settings stop working"];
    let load = ["out of memory", "NOSPACE", "large values"];
    family.passes(&hits(&[
        ("cure", &cures),
        ("report", &reports),
        ("edit", &edits),
        ("load", &load),
        ("evacuation", &["successor first", "after a drain"]),
    ]));
}

#[test]
fn a_spec_that_works_arrives_however_slow_the_cloud() {
    let family = Family { first: SLOW.start, one_in: 20, enough: 500, percent_converging: 80 };
    family.passes(&hits(&[("convergence", &["the spec arrives", "all serve again"])]));
}

#[test]
fn no_rollback_makes_an_outage_longer() {
    let family = Family { first: OUTAGES.start, one_in: 5, enough: 500, percent_converging: 50 };
    family.passes(&hits(&[("outages", &["the spec arrives", "all serve again"])]));
}

#[test]
fn voters_end_on_nodes_of_their_own_and_only_a_deleted_node_costs_a_member() {
    let family = Family { first: NODES.start, one_in: 10, enough: 500, percent_converging: 80 };
    let expected = [
        "a voter moves by a restart",
        "a voter moves by a replacement",
        "a free node has no room",
        "a voter of a deleted Node is replaced",
        "a Node registers again",
        "a Node stays not Ready",
        "one node",
        "all nodes are replaced without a spare",
        "a voter that a drain has evicted is replaced",
    ];
    family.passes(&hits(&[("nodes", &expected)]));
}

#[test]
fn members_reach_and_verify_each_other_whenever_tls_is_turned_on_or_off() {
    // Each of these has many more rollouts than another schedule.
    let family = Family { first: tls_transitions::FIRST, one_in: 50, enough: 200, percent_converging: 50 };
    let expected = ["edited during a pass", "client ports differ", "listeners differ", "only some verify"];
    family.passes(&expected.map(|what| ("TLS", what)));
}

#[test]
fn no_certificate_splits_the_members_and_correct_secrets_end_every_outage() {
    let family = Family { first: ROTATIONS.start, one_in: 10, enough: 500, percent_converging: 80 };
    let expected = [
        "a renewal with wrong SANs",
        "a chain that expires early",
        "a member cannot connect",
        "a restart after an expiry",
    ];
    family.passes(&hits(&[("rotation", &expected)]));
}

#[test]
fn a_cluster_goes_on_from_its_volumes_in_whichever_order_objects_come_back() {
    let family = Family { first: DISASTERS.start, one_in: 4, enough: 2_000, percent_converging: 50 };
    let disasters =
        ["orphaned", "retained", "restored", "restored with statuses"].map(|what| ("disaster", what));
    let effects =
        ["AdoptMember", "RemoveVoterLabel", "ClaimPvc", "LeavePvcBehind"].map(|what| ("effect", what));
    let others = [("adoption", "in time"), ("adoption", "too late"), ("crash in a write", "AdoptMember")];
    family.passes(&[&disasters[..], &effects, &others].concat());
}

#[test]
fn a_stopped_cluster_starts_with_the_protection_of_its_new_manifest_and_rolls_a_bad_setting_back() {
    let family = Family { first: RECREATIONS.start, one_in: 10, enough: 500, percent_converging: 90 };
    let expected = [
        "scaled to zero",
        "deleted",
        "during a rollout",
        "during a rollback",
        "during a TLS pass",
        "claims without labels",
        "a port is closed",
        "a bad setting is rolled back",
    ];
    family.passes(&expected.map(|what| ("recreation", what)));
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
