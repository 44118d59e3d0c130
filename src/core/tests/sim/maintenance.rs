//! Maintenance windows, cordons and evacuation, in a third of the schedules with edits. Each member has a local volume on a node
//! of its own.
//!
//! Beside the properties of those schedules: no member leaves a node before its time, none stays on a cordoned node for good, and
//! no working member gets another revision while the window is closed, whatever it restarts for. The window stays closed during the cure.

use std::{collections::BTreeMap, time::Duration};

use etcd_operator_core::{
    action::{ClusterAction, Part},
    etcd::Alarm,
    health,
    memory::ClusterMemory,
    nodes::{NodeView, NodesView},
    observed::{ObservedCluster, ObservedMember},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    time::Time,
    window::MaintenanceWindow,
};

use super::{
    kube::{M, member_of},
    world::World,
};

pub(crate) const EVACUATE_AFTER: Duration = Duration::from_secs(45);

#[derive(Clone, Default)]
pub(crate) struct Calendar {
    closed: bool,
    /// The members whose nodes are cordoned, and since when.
    cordoned: BTreeMap<M, Time>,
}

impl World {
    /// Opens or closes the window, or cordons or uncordons the node of this member. A member that goes down there stays down, so
    /// a cordon counts as the one fault that a cluster without outages may have.
    pub(crate) fn plan_maintenance(&mut self, m: M, may_cordon: bool) {
        let Some(calendar) = &mut self.calendar else { return };
        if self.chance.percent(30) {
            calendar.closed = !calendar.closed;
        } else if calendar.cordoned.remove(&m).is_none() && may_cordon {
            calendar.cordoned.insert(m, self.now);
        }
        let (closed, cordoned) = (calendar.closed, Vec::from_iter(calendar.cordoned.keys().copied()));
        self.log(|| format!("user: the window is closed: {closed}, cordoned: {cordoned:?}"));
        if let Some(mut op) = self.operator.take() {
            let seen = op.seen();
            self.show_maintenance(&mut op.memory, &seen);
            self.operator = Some(op);
        }
    }

    pub(crate) fn is_cordoned(&self, m: M) -> bool {
        self.calendar.as_ref().is_some_and(|calendar| calendar.cordoned.contains_key(&m))
    }

    pub(crate) fn toggle_window(&mut self) {
        self.calendar.iter_mut().for_each(|calendar| calendar.closed ^= true);
    }

    pub(crate) fn open_window(&mut self) {
        self.calendar.iter_mut().for_each(|calendar| calendar.closed = false);
    }

    pub(crate) fn uncordon(&mut self) {
        self.calendar.iter_mut().for_each(|calendar| calendar.cordoned.clear());
    }

    pub(crate) fn show_maintenance(&self, memory: &mut ClusterMemory, seen: &ObservedCluster) {
        if let Some(pool) = &self.pool {
            return memory.set_nodes(pool.view(seen), self.now);
        }
        // Other schedules need nodes only for the eviction before a removal.
        if self.calendar.is_none() && seen.members.iter().all(|m| m.member.stays()) {
            memory.set_nodes(NodesView::default(), self.now);
            return;
        }
        let node = |m: &ObservedMember| {
            let (name, n) = (m.member.name.to_string(), member_of(m.member.name.as_str()).unwrap());
            let deleted = self.server.pvc(n).is_some_and(|pvc| pvc.node_gone);
            let down = deleted || self.server.pod(n).is_some_and(|pod| pod.node_lost);
            (
                m.member.uid.clone(),
                NodeView { name, zone: None, unschedulable: self.is_cordoned(n), down, deleted },
            )
        };
        let of_members = seen.members.iter().map(node).collect();
        let lacks_pool = |revision: &Blueprint| self.has_no_pool(&revision.pod);
        let recorded = self.server.cluster.as_ref().map(|cluster| &cluster.view.recorded);
        let usable_nodes =
            if recorded.and_then(|it| it.revision()).is_some_and(|it| lacks_pool(&it)) { 0 } else { 9 };
        let none_for_target = self.server.target().is_some_and(|target| lacks_pool(&target));
        memory.set_nodes(
            NodesView { of_members, usable_nodes, none_for_target, ..NodesView::default() },
            self.now,
        );
        memory.set_window(match self.calendar.as_ref().is_some_and(|calendar| calendar.closed) {
            true => MaintenanceWindow::Closed { opens: Time(u64::MAX), text: "later".into() },
            false => MaintenanceWindow::Open,
        });
    }

    pub(crate) fn check_maintenance(&mut self, s: &ClusterSituation, action: &ClusterAction) {
        let Some(calendar) = &self.calendar else { return };
        match action {
            ClusterAction::DeleteMember { name, why: Reason::NodeUnschedulable, .. } => {
                let since = calendar.cordoned.get(&member_of(name.as_str()).unwrap());
                if since.is_none_or(|since| self.now.since(*since) < EVACUATE_AFTER) {
                    self.violated(|| format!("{name} leaves its node before its time"));
                }
                let serves = s.member(name).is_some_and(|m| m.probe.serves());
                self.coverage.hit("evacuation", if serves { "successor first" } else { "after a drain" });
            }
            ClusterAction::UpdateMember { name, part, permit: Some(_), .. } if calendar.closed => {
                let target = s.target().unwrap();
                let is_well = |m: &MemberFacts| {
                    m.probe.serves()
                        && m.quota() >= target.quota
                        && m.member.blueprint.version == target.version
                        && m.member.blueprint.size >= target.size
                };
                // New settings may be what has broken a link.
                let good = s.cluster.recorded.last_good.as_deref();
                let is_suspect = good.zip(s.member(name)).is_some_and(|(good, m)| {
                    !self.server.pod(member_of(name.as_str()).unwrap()).is_some_and(|pod| {
                        pod.made_from.pod == good.blueprint.pod
                            && m.member.blueprint.pod == good.blueprint.pod
                    }) && !health::broken_links(s).is_empty()
                });
                let is_requested = s.members.iter().any(|m| m.member.restart != s.cluster.restart);
                let carries_edit = |m: &MemberFacts| {
                    let has = &m.member.blueprint;
                    let has_minor = |other: &MemberFacts| {
                        other.member.blueprint.version.map(|it| it.minor) == has.version.map(|it| it.minor)
                    };
                    *part == Part::Pod
                        && m.probe.serves()
                        && s.revision().is_some_and(|next| next.differs_reversibly(has))
                        && s.members.iter().all(has_minor)
                };
                if s.member(name).is_some_and(carries_edit) && !is_requested && !is_suspect {
                    self.violated(|| format!("{name} gets an edit outside the window"));
                }
                if s.members.iter().all(is_well)
                    && !is_requested
                    && !s.has_alarm(Alarm::NoSpace)
                    && !is_suspect
                {
                    self.violated(|| format!("{name} is restarted outside the window"));
                }
            }
            _ => {}
        }
    }
}
