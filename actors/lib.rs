//! The actors that reconcile EtcdClusters and EtcdMembers. No other crate uses ractor.
//!
//! ```text
//! Operator (root)                 one for each shard that the process owns
//! └── ClusterSupervisor           one for each owner UID
//!     ├── QuorumGuard             the only writer of the cluster's membership
//!     └── MemberActor             one for each EtcdMember: its Pod, its PVC, joining and leaving
//! ```
//!
//! Each actor owns its state, and tells the others in `messages.rs`:
//!
//! - A member actor owns what it has learned from its probes and writes, and reports that to the supervisor.
//! - The guard owns the changes in flight, and reports each member list to the supervisor.
//! - The supervisor joins these reports with the cache into one situation, and sends each member actor its part.
//!
//! A reconcile lets core decide, and starts one action. Only the guard awaits network calls in its handler.
//!
//! A member becomes a voter in these steps. The first member skips 3 and 5: it starts as the only voter.
//!
//! 1. The supervisor creates an EtcdMember (`core::cluster`), and spawns its actor once the cache has it.
//! 2. The member actor creates its PVC (`core::member`). Before its turn to join, it also creates a Pod that waits.
//! 3. It sends the guard a request for `Change::Add`. The guard lists, probes, judges (`core::guard`) and adds a learner.
//! 4. The member actor writes the new list into its spec, starts etcd in its Pod, and probes it.
//! 5. Once etcd answers, it requests `Change::Promote`, and asks again until the learner has caught up.
//! 6. Its next probe shows the new role. It labels the Pod as a voter once the supervisor has raised the PDB.

mod children;
mod clock;
mod cluster_supervisor;
mod context;
mod launch;
mod member;
mod messages;
mod metrics;
mod operator;
mod queues;
mod quorum_guard;
mod start_limit;
mod tasks;
mod timer;
mod wake;
mod work_queue;

pub use clock::Clock;
pub use context::{Context, EtcdPorts};
pub use launch::{LaunchError, Running, WorkSender};
pub use messages::OperatorMsg;
pub use metrics::{Metric, Metrics};
pub use operator::{Operator, OperatorArgs};
pub use queues::Queues;
pub use start_limit::StartRateLimit;
pub use wake::{Waker, WakerSlot};
pub use work_queue::WorkQueue;
