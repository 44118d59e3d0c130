//! A supervisor's children: one guard, and one actor for each EtcdMember. A child that crashes is logged, counted and
//! restarted with [`Backoff`], without a limit on restarts. The other children keep running.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use etcd_operator_core::{
    backoff::Backoff,
    guard::Guard,
    ids::Uid,
    memory::ClusterMemory,
    observed::{ObservedCluster, ObservedMember},
    time::Time,
    view::Presence,
};
use etcd_operator_kubernetes::ports::{ClusterKey, MemberKey};
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};

use crate::{
    context::Context,
    member::{MemberActor, MemberArgs, MemberChild},
    messages::{GuardMsg, MemberMsg, SupervisorMsg},
    quorum_guard::{GuardArgs, QuorumGuard},
};

/// How a child exited.
pub(crate) struct Exit {
    pub id: ActorId,
    /// The error or panic message. None for a clean exit.
    pub fault: Option<String>,
}

impl Exit {
    /// None if the event is not an exit.
    pub(crate) fn of(event: SupervisionEvent) -> Option<Self> {
        match event {
            SupervisionEvent::ActorTerminated(cell, ..) => Some(Self { id: cell.get_id(), fault: None }),
            SupervisionEvent::ActorFailed(cell, fault) => {
                Some(Self { id: cell.get_id(), fault: Some(fault.to_string()) })
            }
            SupervisionEvent::ActorStarted(_) | SupervisionEvent::ProcessGroupChanged(_) => None,
        }
    }
}

/// The guard and the member actors of one cluster.
pub(crate) struct Children {
    key: ClusterKey,
    context: Arc<Context>,
    supervisor: ActorRef<SupervisorMsg>,
    guard: Slot<ActorRef<GuardMsg>>,
    /// What the guard knows of the members on unschedulable nodes.
    unschedulable: Vec<Uid>,
    /// Boxed, because a B-tree allocates eleven values at once.
    members: BTreeMap<Uid, Box<Slot<MemberChild>>>,
    guards_started: u64,
    fault: Option<(String, Time)>,
}

/// One child, or the backoff before its next start.
struct Slot<T> {
    child: Option<(ActorId, T)>,
    has_crashed: bool,
    backoff: Backoff,
    not_before: Time,
}

impl<T> Slot<T> {
    fn new() -> Self {
        Self { child: None, has_crashed: false, backoff: Backoff::for_actors(), not_before: Time(0) }
    }

    fn is_due(&self, now: Time) -> bool {
        self.child.is_none() && now >= self.not_before
    }

    fn is_down(&self) -> bool {
        self.child.is_none() && self.has_crashed
    }

    /// Records the exit and returns the restart delay. None if another child has exited.
    fn on_exit(&mut self, exit: &Exit, now: Time) -> Option<Duration> {
        self.child.as_ref().filter(|(id, _)| *id == exit.id)?;
        (self.child, self.has_crashed) = (None, exit.fault.is_some());
        let delay = if self.has_crashed { self.backoff.failed(now) } else { Duration::ZERO };
        self.not_before = now + delay;
        Some(delay)
    }
}

impl Children {
    pub(crate) fn new(key: ClusterKey, context: Arc<Context>, supervisor: ActorRef<SupervisorMsg>) -> Self {
        Self {
            key,
            context,
            supervisor,
            guard: Slot::new(),
            unschedulable: Vec::new(),
            members: BTreeMap::new(),
            guards_started: 0,
            fault: None,
        }
    }

    /// Adds the fault that crashed the previous supervisor.
    pub(crate) fn with_fault(mut self, fault: Option<(String, Time)>) -> Self {
        self.fault = fault.map(|(message, at)| {
            (format!("the supervisor of this cluster failed and was restarted: {message}"), at)
        });
        self
    }

    /// Starts missing children and stops those whose EtcdMember is gone.
    ///
    /// # Errors
    /// A child did not start, which is a bug. The supervisor then fails and is restarted.
    pub(crate) async fn reconcile(
        &mut self,
        observed: &ObservedCluster,
        memory: &ClusterMemory,
        now: Time,
    ) -> Result<(), ActorProcessingErr> {
        if self.guard.is_due(now) {
            Box::pin(self.start_guard(observed)).await?;
        }
        let Some(guard) = self.guard.child.as_ref().map(|(_, guard)| guard.clone()) else { return Ok(()) };
        if std::mem::replace(&mut self.unschedulable, memory.unschedulable()) != self.unschedulable {
            self.send_to_guard(GuardMsg::Unschedulable(self.unschedulable.clone()));
        }
        for member in &observed.members {
            let uid = &member.member.uid;
            if self.members.get(uid).is_none_or(|slot| slot.is_due(now)) {
                let mut own = memory.member_memory(uid);
                if self.members.contains_key(uid) {
                    own.actor_ended(now);
                }
                // Boxed, like the guard's start, so that an idle supervisor needs no memory for the future.
                let args = (self.args(member, &guard), own);
                let spawn = MemberActor::spawn_linked(None, MemberActor, args, self.supervisor.get_cell());
                let (actor, _) = Box::pin(spawn).await?;
                let slot = self.members.entry(uid.clone()).or_insert_with(|| Box::new(Slot::new()));
                slot.child = Some((actor.get_id(), MemberChild::new(actor, uid.clone())));
            }
        }
        self.members.retain(|uid, slot| {
            let stays = observed.members.iter().any(|m| m.member.uid == *uid);
            if let (false, Some((_, member))) = (stays, &slot.child) {
                member.actor.stop(Some("its EtcdMember is gone".into()));
            }
            stays
        });
        Ok(())
    }

    async fn start_guard(&mut self, observed: &ObservedCluster) -> Result<(), ActorProcessingErr> {
        let (reader, writer) = self.context.etcd.ports(&self.key);
        let formed = match &observed.cluster {
            Presence::Present(cluster) => cluster.recorded.cluster_id.is_some(),
            Presence::Unknown | Presence::Absent => true,
        };
        let args = GuardArgs {
            key: self.key.clone(),
            reader,
            writer,
            maintenance: self.context.etcd.maintenance(&self.key),
            context: self.context.clone(),
            supervisor: self.supervisor.clone(),
        };
        // No membership call is made for a cluster without a recorded ID, unless it adopts the members of another cluster.
        let fresh = !formed && !observed.adopts() && self.guards_started == 0;
        let machine = Guard::new(self.context.clock.now(), fresh);
        self.guards_started += 1;
        let (guard, _) =
            QuorumGuard::spawn_linked(None, QuorumGuard, (args, machine), self.supervisor.get_cell()).await?;
        (self.guard.child, self.unschedulable) = (Some((guard.get_id(), guard)), Vec::new());
        // The member actors still hold the previous guard. They get the new guard when they restart.
        for slot in self.members.values() {
            if let Some((_, member)) = &slot.child {
                member.actor.stop(Some("the guard was replaced".into()));
            }
        }
        Ok(())
    }

    fn args(&self, member: &ObservedMember, guard: &ActorRef<GuardMsg>) -> MemberArgs {
        MemberArgs {
            key: MemberKey {
                cluster: self.key.clone(),
                name: member.member.name.clone(),
                uid: member.member.uid.clone(),
            },
            context: self.context.clone(),
            reader: self.context.etcd.reader(&self.key),
            guard: guard.clone(),
            supervisor: self.supervisor.clone(),
        }
    }

    /// Records a child's exit and returns the restart delay. None if the child had already been replaced.
    pub(crate) fn on_exit(&mut self, exit: &Exit, now: Time) -> Option<Duration> {
        let guard = self.guard.on_exit(exit, now);
        let delay = guard.or_else(|| self.members.values_mut().find_map(|slot| slot.on_exit(exit, now)));
        if let (Some(_), Some(fault)) = (delay, &exit.fault) {
            let (actor, name) =
                if guard.is_some() { ("guard", "the guard") } else { ("member", "a member actor") };
            tracing::error!(cluster = %self.key.name, namespace = %self.key.namespace, fault, "{name} failed");
            self.context.metrics.restarted(actor);
            self.fault =
                Some((format!("{name} of this cluster failed and is being restarted: {fault}"), now));
        }
        delay
    }

    /// The last crash of a child. None once every crashed child is restarted and the crash is a minute old.
    pub(crate) fn fault(&self) -> Option<String> {
        let (message, at) = self.fault.as_ref()?;
        let is_recent = self.context.clock.now().since(*at) <= Duration::from_secs(60);
        (is_recent || self.guard.is_down() || self.members.values().any(|slot| slot.is_down()))
            .then(|| message.clone())
    }

    pub(crate) fn has_guard(&self) -> bool {
        self.guard.child.is_some()
    }

    pub(crate) fn member(&self, uid: &Uid) -> Option<&ActorRef<MemberMsg>> {
        self.members.get(uid)?.child.as_ref().map(|(_, member)| &member.actor)
    }

    /// None if that actor has exited.
    pub(crate) fn member_by_actor(&mut self, actor: ActorId) -> Option<&mut MemberChild> {
        self.running_members().find(|member| member.actor.get_id() == actor)
    }

    pub(crate) fn send_inputs(
        &mut self,
        memory: &mut ClusterMemory,
        cached: &Arc<ObservedCluster>,
        now: Time,
    ) {
        self.running_members().for_each(|member| member.send_input(memory, cached, now));
    }

    fn running_members(&mut self) -> impl Iterator<Item = &mut MemberChild> {
        self.members.values_mut().filter_map(|slot| Some(&mut slot.child.as_mut()?.1))
    }

    /// The message is lost if no guard is running.
    pub(crate) fn send_to_guard(&self, message: GuardMsg) {
        if let Some((_, guard)) = &self.guard.child {
            let _ = guard.cast(message);
        }
    }
}
