//! A simulated world for the decisions: an API server, a lagging cache, a kubelet, an etcd that enforces etcd's own rules,
//! and actors that run the real decisions one action at a time. Time is virtual, all randomness comes from one seed, and
//! there is no I/O.
//!
//! Reading order: [`kube`], [`calls`], [`writes`], [`etcd`] and [`raft`] (the rules of the world), [`cache`], [`actors`] and [`guard`] (when
//! decisions are made, and on which view), [`faults`] and [`disasters`] (what goes wrong), [`certificates`] (TLS),
//! [`schedule`] (one random run), [`properties`] and [`recovering`] (the invariants), [`conditions`], [`restores`], [`fences`], [`defrags`], [`history`], [`nodes`] and [`edits`] (schedules
//! with invariants of their own; the last has [`load`], [`links`], [`slow`], [`outages`] and the [`yardstick`]), [`mutants`] (planted faults), [`coverage`] (what was hit),
//! [`story`] and [`scenarios`] (readable traces).
//!
//! Tests: [`planted`] (every planted fault is caught), [`regressions`] (rare situations, each from a [`script`], seen by the [`observer`]),
//! [`exhaustive`] (every order of a few events) and [`model`] (a small model of its own, explored exhaustively).

pub(crate) mod actors;
pub(crate) mod cache;
pub(crate) mod calls;
mod certificates;
mod conditions;
pub(crate) mod coverage;
pub(crate) mod defrags;
pub(crate) mod disasters;
pub(crate) mod edits;
pub(crate) mod etcd;
mod exhaustive;
pub(crate) mod faults;
pub(crate) mod fences;
pub(crate) mod guard;
pub(crate) mod history;
pub(crate) mod kube;
mod links;
mod load;
mod maintenance;
mod messages;
mod model;
pub(crate) mod mutants;
pub(crate) mod nodes;
mod observer;
pub(crate) mod outages;
mod pauses;
pub(crate) mod planted;
pub(crate) mod properties;
mod raft;
mod recovering;
pub(crate) mod recreations;
mod regressions;
pub(crate) mod restores;
mod rollouts;
pub(crate) mod rotations;
pub(crate) mod run;
pub(crate) mod scenarios;
pub(crate) mod schedule;
mod script;
pub(crate) mod slow;
pub(crate) mod story;
pub(crate) mod tls_transitions;
pub(crate) mod world;
mod writes;
mod yardstick;
