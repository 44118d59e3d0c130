//! Tests of the decisions, one check at a time: what each finds, and what it lets pass. Views are plain values, so a test is
//! a situation and the decision that must follow. Reports from the field are named by their ID.

#![allow(
    clippy::panic,
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a test fails by panicking, its helpers too"
)]

mod adoption;
mod alarms;
mod budget;
mod canary;
mod cert_manager;
mod client_ca_grace;
mod client_service;
mod clients;
mod cluster;
mod compaction;
mod conditions;
mod corruption;
mod creation_limit;
mod cures;
mod defrag;
mod defrag_policy;
mod downgrade;
mod dry_run;
mod eviction;
mod expiry;
mod fencing;
mod fixtures;
mod from_snapshot;
mod idle;
mod injected;
mod judge;
mod jwt_key;
mod leadership;
mod links;
mod load_balancer;
mod log_padding;
mod lost_node;
mod member;
mod member_input;
mod metadata;
mod metrics;
mod mtls_removal;
mod nodes;
mod operator_restart;
mod outdated_crds;
mod pause;
mod pdb;
mod progress;
mod quorum_loss;
mod regressions;
mod removal_check;
mod replacement;
mod replacement_limit;
mod restore_in_place;
mod retry;
mod rollback;
mod rolling_update;
mod rollout_limit;
mod root_password;
mod running;
mod scale_down;
mod self_signed;
mod spread;
mod status;
mod steps;
mod stuck;
mod target;
mod tls_both_ports;
mod tls_repair;
mod tls_rotation;
mod tls_transition;
mod unknown_facts;
mod update_checks;
mod upgrade;
mod user_store;
mod users;
mod verification;
mod volume_expansion;
mod volume_replacement;
mod waiting;
mod window;
