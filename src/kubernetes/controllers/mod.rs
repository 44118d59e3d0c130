//! A controller for each kind that has no actor, and the runtime that they share.

pub mod cron;
pub mod defrag;
pub mod defrag_policy;
pub(crate) mod helper_pod;
pub mod pre_upgrade_snapshot;
pub mod prefix_restore;
pub mod runtime;
pub mod shard_label;
pub mod snapshot;
pub mod snapshot_schedule;

use runtime::{Controller, ControllerContext, Reconciler};

use crate::{access::scope::Scope, cache::WatchEvent, resources::PodSettings};

/// A controller of any kind. Dropping it stops the controller.
pub type EventHandler = Box<dyn FnMut(&WatchEvent) + Send>;

/// The controllers of one shard.
pub fn all(context: ControllerContext, settings: PodSettings, scope: &Scope) -> Vec<EventHandler> {
    vec![
        controller(snapshot::SnapshotReconciler(context.clone()), scope),
        controller(prefix_restore::PrefixRestoreReconciler(context.clone()), scope),
        controller(snapshot_schedule::ScheduleReconciler(context.clone(), settings), scope),
        controller(defrag::DefragReconciler(context.clone()), scope),
        controller(defrag_policy::DefragPolicyReconciler(context.clone()), scope),
        controller(pre_upgrade_snapshot::PreUpgradeSnapshotReconciler(context), scope),
    ]
}

fn controller(reconciler: impl Reconciler, scope: &Scope) -> EventHandler {
    let mut controller = Controller::new(reconciler, scope.clone());
    Box::new(move |event| controller.on_event(event))
}
