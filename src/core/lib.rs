//! What the operator decides and remembers. Pure, total, deterministic functions over plain values: a view and the time go
//! in, and one decision comes out. Nothing here does I/O, awaits, logs or reads a clock.
//!
//! A file uses only its own layer and the layers with lower numbers. `tests/layers.rs` at the repository's root checks that.
//!
//! | layer | what | where |
//! | --- | --- | --- |
//! | 1 | the observed state, in plain values | `facts/` |
//! | 2 | what the facts prove: which members run, which have lost their data | `evidence/` |
//! | 3 | whether a change of etcd's membership is safe now | [`guard`] |
//! | 4 | the actions that a decision can name | [`action`] |
//! | 5 | the decisions, by topic: membership, rollout, TLS, recovery and so on | [`topics`] |
//! | 6 | the next step for each kind, and its status | [`cluster`], [`member`], [`kinds`], [`status`], [`diagnosis`] |
//! | 7 | what one operator process remembers | [`memory`] |
//! | 8 | the loops that decide, confirm, write and back off, which the actors and the simulation drive | [`reconcile`] |

pub mod action;
pub mod cluster;
pub mod diagnosis;
mod evidence;
mod facts;
pub mod guard;
pub mod kinds;
pub mod member;
pub mod memory;
pub mod reconcile;
pub mod status;
pub mod topics;

pub use evidence::{endpoint, health, lost, lost_node, running, state::set_member_states, volume};
pub use facts::{
    accounts, api, backoff, certificates, clients, condition, disk, etcd, exit, former, history, ids, jwt,
    links, login, no_proxy, nodes, observed, patches, reason, record, revision, scheduler, situation, spec,
    stage, starts, state, termination_message, time, version, view, wal, window,
};
