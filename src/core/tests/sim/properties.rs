//! What must hold at every moment. Each check sees the truth of the world, which no actor sees.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_core::{
    certificates::{Ca, Port, TlsView},
    etcd::{MemberList, quorum},
    guard::{Call, Change, MIN_PROBE_GAP},
    ids::{MemberId, Uid},
    lost::MANY_RESTARTS,
    reason::Reason,
    record::LastGood,
    situation::MemberFacts,
    spec::Blueprint,
    time::{Time, timeouts},
    view::{Owned, PdbState, ServiceKind},
};

use super::{
    calls::ApiCall,
    kube::{CRASHES, M, MemberObj, PodObj},
    tls_transitions::both_urls,
    world::World,
};

/// What the properties remember.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    /// The volume on which a member first ran.
    pub(crate) first_volume: BTreeMap<M, Uid>,
    /// Pods of members that were parked. One may still go when the member is woken meanwhile.
    pub(crate) condemned: BTreeSet<Uid>,
    /// The members that must outlast the present pause.
    pub(crate) parked: Option<BTreeSet<M>>,
    /// Pods of members in memory that a previous operator process made late. Kubernetes knows no condition for a
    /// create, so such a Pod may come after the one that had the data; no client is led to it.
    late: BTreeSet<Uid>,
    /// Pods that were ended for a restart.
    restarted: Vec<Uid>,
    /// Members with the requests for a restart that they were permitted to follow.
    asked: BTreeSet<(M, String)>,
    /// Pods whose end the guard has granted, and when.
    pub(crate) granted: BTreeMap<Uid, Time>,
    /// Requests for recoveries after which as many voters have come to be as were wanted.
    pub(crate) copied: BTreeSet<String>,
    /// What the process of a Pod has read when it started.
    pub(crate) trusts: BTreeMap<(Uid, Port), BTreeSet<Ca>>,
    /// How often the container of a Pod had been started again when an operator was last shown it Ready.
    pub(crate) shown_up: BTreeMap<Uid, u32>,
    /// The TLS of the manifest with which a stopped cluster has started.
    pub(crate) starts_with: Option<TlsView>,
    /// How often a rollout was paused.
    pub(crate) pauses: u32,
    /// Clusters of one that a recovery has made.
    pub(crate) forced: BTreeSet<usize>,
    /// A person took the finalizers off or removed members by hand: some things are then not ours.
    pub(crate) by_hand: bool,
}

/// The truth at the moment at which the guard looked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Truth {
    /// Members whose own process ran and, for voters, served.
    pub(crate) healthy: Vec<MemberId>,
    /// The same, at the second look.
    pub(crate) second: Option<(Time, Vec<MemberId>)>,
    pub(crate) probed: Time,
    pub(crate) leader: Option<MemberId>,
    pub(crate) nospace: bool,
    /// Changes that the operator had made when the list was read.
    pub(crate) version: u64,
}

impl World {
    /// Members of this cluster whose process runs, with quorum if they vote.
    pub(crate) fn truly_healthy(&self, instance: usize) -> Vec<MemberId> {
        let alive = |id| self.etcd.process_of(id, instance).is_some_and(|p| !p.defragmenting);
        let i = &self.etcd.instances[instance];
        let quorate = self.etcd.has_quorum(instance);
        i.members.iter().filter(|l| alive(l.id) && (l.learner || quorate)).map(|l| l.id).collect()
    }

    pub(crate) fn cluster_stays(&self) -> bool {
        self.server.cluster.as_ref().is_some_and(|c| !c.view.deleting)
    }

    /// Whether etcd still counts on this member, or a call in flight could make it.
    fn still_listed(&self, m: M) -> bool {
        let listed = self
            .etcd
            .instances
            .iter()
            .any(|i| i.acknowledged && !i.superseded && i.members.iter().any(|l| l.m == m));
        let coming = self
            .flights
            .iter()
            .any(|f| f.until > self.now && matches!(&f.call, Call::Add(url) if url.meets(&both_urls(m))));
        listed || coming
    }

    pub(crate) fn before_write(&mut self, call: &ApiCall) {
        let recorded = self.server.cluster.as_ref().is_some_and(|c| c.view.recorded.cluster_id.is_some());
        if let ApiCall::DeletePod { m, uid, rv } = call
            && self.server.pod(*m).is_none_or(|p| p.view.uid != *uid || p.rv != *rv)
        {
            return self.coverage.hit("delete-pod", "it is another by now");
        }
        if let ApiCall::DeletePod { m, uid, .. } | ApiCall::EvictPod { m, uid } = call {
            self.check_ready(*m, uid);
            self.check_successor(*m);
            // Only the PDB can stop an eviction that a previous operator process has sent.
            let is_late_eviction = self.landing_late && matches!(call, ApiCall::EvictPod { .. });
            if !(is_late_eviction && self.server.refuses_eviction(*m)) {
                self.check_stop(*m);
            }
        }
        self.check_pause_write(call);
        self.check_protection(call);
        match call {
            ApiCall::DeletePvc { m, uid } => {
                let there = self.server.pvc(*m).is_some_and(|v| v.view.uid == *uid);
                self.note_copies();
                if there && self.cluster_stays() && self.is_only_copy(*m) {
                    self.violated(|| {
                        format!("the PVC of m{m} is deleted before the recovered data has been copied")
                    });
                }
                if there && self.is_needed_by_restore(*m) {
                    self.violated(|| {
                        format!("the PVC of m{m} is deleted before the restored data has been copied")
                    });
                }
                if there && self.cluster_stays() && self.still_listed(*m) {
                    self.violated(|| format!("the PVC of m{m} is deleted while etcd lists the member"));
                }
            }
            ApiCall::Release { m, rv } => {
                let right = self.server.member(*m).is_some_and(|o| o.rv == *rv);
                if right && self.cluster_stays() && self.still_listed(*m) {
                    self.violated(|| format!("m{m} is let go while etcd lists it"));
                }
            }
            ApiCall::DeletePod { .. } if self.is_repaired() => {
                self.coverage.hit("rotation", "a restart after an expiry")
            }
            ApiCall::DeletePod { m, uid, .. } => {
                let runs = self.server.pod(*m).is_some_and(|p| {
                    let helper = p.view.is_recovery || p.view.restore.is_some();
                    p.view.uid == *uid && !p.view.ended && p.mounted.is_some() && !helper
                });
                let stays = self.server.member(*m).is_some_and(|o| o.view.stays() && !o.view.dormant);
                let permitted = self.server.member(*m).is_some_and(|o| {
                    o.view.permit.as_ref().is_some_and(|p| {
                        self.server
                            .pod(*m)
                            .is_some_and(|pod| pod.view.uid == *uid && (pod.restored || !pod.view.fulfils(p)))
                    })
                });
                if permitted {
                    self.check_end(*m, uid);
                } else if runs && stays && self.cluster_stays() && !self.ledger.condemned.contains(uid) {
                    self.violated(|| format!("the Pod of m{m} is taken down though its member stays"));
                }
            }
            ApiCall::EvictPod { m, uid } => self.check_end(*m, uid),
            ApiCall::Dormant { m, rv, dormant: true }
                if self.server.member(*m).is_some_and(|o| o.rv == *rv) =>
            {
                self.ledger.condemned.extend(self.server.pod(*m).map(|pod| pod.view.uid.clone()));
                self.note_pause();
            }
            ApiCall::CreateMember { seed: true, .. }
            | ApiCall::PutObject(Owned::Service(ServiceKind::Client))
                if !self.server.former.is_empty() =>
            {
                self.violated(|| format!("{call:?} while the members of a former cluster serve"));
            }
            ApiCall::CreateMember { seed: true, .. } if recorded && !self.landing_late => {
                self.violated(|| "a seed is created though the cluster ID is recorded".into());
            }
            ApiCall::PatchPod { m, rv, voter_label: true, .. } => {
                let right = self.server.pod(*m).is_some_and(|p| p.rv == *rv && !p.view.voter_label);
                if right && !recorded && self.cluster_stays() {
                    self.violated(|| format!("clients are led to m{m} before the cluster ID is recorded"));
                }
            }
            _ => {}
        }
    }

    /// A member is about to be replaced, perhaps for what its process said as it ended.
    pub(crate) fn check_termination_message(&mut self, m: &MemberFacts, why: Reason) {
        let words = [Reason::DataDirectoryEmpty, Reason::DataDamaged, Reason::PodCrashLooping];
        if words.contains(&why) && m.probe.status().is_some() {
            self.violated(|| format!("{} is replaced for {why:?} though it answers", m.member.name));
        }
        let Some(pod) = m.pod.present().filter(|_| why == Reason::PodCrashLooping) else { return };
        let ends = pod.restarts.saturating_sub(self.ledger.shown_up.get(&pod.uid).copied().unwrap_or(0));
        if ends < MANY_RESTARTS {
            self.violated(|| format!("{} is replaced though it was up {ends} ends ago", m.member.name));
        }
        let made = self.server.pods.iter().find(|p| p.view.uid == pod.uid && p.made_from.pod == CRASHES);
        if made.is_some_and(|p| m.member.recorded.is_voter && self.server.pvc(p.m).is_some_and(|v| !v.cursed))
        {
            self.violated(|| format!("{} is replaced though only its spec makes etcd end", m.member.name));
        }
    }

    pub(crate) fn after_write(&mut self, call: &ApiCall) {
        self.condemn_for_recovery(call);
        if let ApiCall::DeletePod { uid, .. } | ApiCall::EvictPod { uid, .. } = call {
            self.note_restart(uid);
        }
        if let ApiCall::CreatePod { m, .. } = call
            && self.landing_late
            && let Some(pod) = self.server.pod(*m).filter(|p| p.memory.is_some())
        {
            self.ledger.late.insert(pod.view.uid.clone());
        }
        if let ApiCall::CreatePod { m, .. } = call
            && self.server.member(*m).is_some_and(|o| o.view.dormant)
            && let Some(pod) = self.server.pod(*m)
        {
            self.ledger.condemned.insert(pod.view.uid.clone());
        }
        match call {
            ApiCall::PatchPod { m, voter_label: true, .. } => {
                self.acknowledge(*m);
                self.check_pdb();
            }
            // Until it came there was none, which was worse.
            ApiCall::PutPdb { rv: None, .. } => {
                let behind = self.evictions_lose().is_some();
                if let Some(pdb) = &mut self.server.pdb {
                    pdb.behind = behind;
                }
            }
            ApiCall::PutPdb { .. } => self.check_pdb(),
            ApiCall::PutCertificates { .. } => self.check_peers(),
            ApiCall::Update { m, permit: Some(permit), restart: Some(request), .. }
                if permit.reason == Reason::RestartRequested
                    && !self.ledger.asked.insert((*m, request.clone())) =>
            {
                self.violated(|| format!("m{m} is restarted twice for the request {request}"));
            }
            _ => {}
        }
    }

    /// While every voter runs, evictions that the budget allows leave a quorum.
    fn check_pdb(&mut self) {
        if let Some(message) = self.evictions_lose() {
            self.violated(|| message);
        }
    }

    /// How evictions that the budget allows would lose the quorum. None if they would not, if a voter is down
    /// anyway or not wanted up, or if it is not the operator's budget.
    fn evictions_lose(&self) -> Option<String> {
        let pdb = self.server.pdb.filter(|b| !b.behind)?;
        let PdbState::Present { min_available: floor, .. } = pdb.state else { return None };
        let index = self.main_instance()?;
        let pods = self.server.pods.iter().filter(|p| p.view.voter_label && !p.view.deleting);
        let process = |pod: &Uid| self.etcd.processes.iter().find(|p| p.pod == *pod && p.instance == index);
        let labelled: Vec<MemberId> = pods.filter_map(|p| Some(process(&p.view.uid)?.id)).collect();
        let voters: Vec<MemberId> = self.etcd.instances[index].voters().map(|l| l.id).collect();
        let asleep = self.server.members.iter().any(|o| o.view.dormant);
        if asleep || self.etcd.alive_voters(index) < voters.len() {
            return None;
        }
        let voting = labelled.iter().filter(|id| voters.contains(id)).count();
        let evicted = labelled.len().saturating_sub(floor).min(voting);
        let left = voters.len() - evicted;
        (left < quorum(voters.len())).then(|| {
            format!(
                "evictions may leave {left} of {} voters: the floor is {floor}, {} Pods are labelled",
                voters.len(),
                labelled.len()
            )
        })
    }

    /// Clients can write through this member from now on.
    fn acknowledge(&mut self, m: M) {
        let labelled = self.server.pod(m).is_some_and(|p| p.view.voter_label);
        let instance = self.etcd.processes.iter().find(|p| p.m == m).map(|p| p.instance);
        if let (true, Some(index)) = (labelled, instance) {
            self.etcd.instances[index].acknowledged = true;
        }
    }

    pub(crate) fn before_send(&mut self, change: &Change, call: &Call) {
        let now = self.now;
        let other = self.flights.iter().find(|f| f.until > now && f.change != *change).cloned();
        if let Some(open) = other
            && !matches!(call, Call::MoveLeader { .. })
        {
            self.violated(|| format!("{change:?} is sent while {:?} may still be applied", open.change));
        }
    }

    /// A call that the judge allowed, about to be sent.
    pub(crate) fn check_allowed(
        &mut self,
        change: &Change,
        call: &Call,
        list: &MemberList,
        instance: usize,
        truth: &Truth,
    ) {
        let i = &self.etcd.instances[instance];
        let repeated = self.flights.iter().any(|f| f.change == *change);
        if i.version != truth.version && !repeated {
            return self.violated(|| format!("{call:?} rests on a list that is no longer true"));
        }
        let learner = |id| list.by_id(id).is_some_and(|m| m.is_learner);
        let mut voters: Vec<MemberId> = list.voters().map(|m| m.id).collect();
        let mut healthy = truth.healthy.clone();
        match call {
            Call::Add(_) => {
                if list.learners().next().is_some() {
                    return self.violated(|| "a second learner is added".into());
                }
            }
            Call::Update(id, _) => {
                if learner(*id) {
                    return self.violated(|| format!("the URLs of learner {id} are changed"));
                }
            }
            Call::Promote(id) => {
                let is_steady = truth.second.as_ref().is_some_and(|(at, healthy)| {
                    healthy.contains(id) && at.since(truth.probed) >= MIN_PROBE_GAP
                });
                let raises_quorum = quorum(voters.len() + 1) > quorum(voters.len());
                if !truth.healthy.contains(id) || (raises_quorum && !is_steady) {
                    return self
                        .violated(|| format!("{id} is promoted without having answered often enough"));
                }
                voters.push(*id);
            }
            Call::Remove(id) => {
                self.check_pause_removal(instance, *id);
                voters.retain(|v| v != id);
                if voters.is_empty() && !learner(*id) {
                    return self.violated(|| "the last voter is removed".into());
                }
            }
            Call::Restart(_) | Call::Defragment(_) => return,
            Call::MoveLeader { to, .. } => {
                if !truth.healthy.contains(to) {
                    return self.violated(|| format!("leadership goes to {to}, which does not serve"));
                }
                return;
            }
        }
        healthy.retain(|id| voters.contains(id));
        if healthy.len() < quorum(voters.len()) {
            self.violated(|| format!("{call:?} leaves {} healthy of {} voters", healthy.len(), voters.len()));
        }
    }

    /// The restart of this Pod was granted: when the guard looked everybody else served or no write was taken, and nobody else may still be ended.
    pub(crate) fn check_restart(&mut self, list: &MemberList, truth: &Truth, id: MemberId, pod: &Uid) {
        let down = list.voters().filter(|m| m.id != id && !truth.healthy.contains(&m.id)).count();
        if down > 0 && !truth.nospace {
            self.violated(|| format!("the restart of {id} is granted while {down} others do not serve"));
        }
        // A learner counts for no quorum.
        let votes = |p: &PodObj| list.at(&both_urls(p.m)).is_some_and(|m| !m.is_learner);
        let open = self.server.pods.iter().find(|p| {
            let granted = self.ledger.granted.get(&p.view.uid);
            p.view.uid != *pod
                && votes(p)
                && granted.is_some_and(|at| self.now.since(*at) < timeouts::API_CALL)
        });
        if let Some(m) = open.map(|p| p.m) {
            self.violated(|| {
                format!("the restart of {id} is granted while the Pod of m{m} may still be ended")
            });
        }
    }

    /// A Pod is about to be ended. One of a voter that its kubelet calls Ready ends by a grant of the guard, or because a
    /// person has asked for its end: the cluster is deleted or paused, or a recovery fences it.
    fn check_ready(&mut self, m: M, uid: &Uid) {
        let ready =
            self.server.pod(m).is_some_and(|p| p.view.uid == *uid && p.view.ready && !p.view.is_recovery);
        let process = self.etcd.processes.iter().find(|p| p.pod == *uid);
        let votes = process.is_some_and(|p| {
            let instance = &self.etcd.instances[p.instance];
            // Before that no client has been led to it, and nobody else has joined.
            instance.acknowledged && instance.by_id(p.id).is_some_and(|l| !l.learner)
        });
        // A person has set both.
        let parked = self.server.member(m).is_some_and(|o| o.view.dormant)
            && self.server.cluster.as_ref().is_some_and(|c| c.view.replicas == 0);
        let repaired = self.is_repaired();
        let asked = self.ledger.granted.contains_key(uid) || self.ledger.condemned.contains(uid);
        if ready && votes && !asked && !parked && !repaired && self.cluster_stays() {
            self.violated(|| format!("the Pod of m{m} is Ready and is ended without a grant"));
        }
    }

    /// The Pod of a member that stays is about to be ended by a permit.
    fn check_end(&mut self, m: M, uid: &Uid) {
        let there = self.server.pod(m).is_some_and(|p| p.view.uid == *uid);
        // A learner counts for no quorum, and one that had not answered yet may start in the very moment.
        let votes = |p: &super::etcd::Process| {
            self.etcd.instances[p.instance].by_id(p.id).is_some_and(|l| !l.learner)
        };
        let runs = self.etcd.processes.iter().any(|p| p.pod == *uid && votes(p));
        let has_quorum = self.main_instance().is_some_and(|n| self.etcd.has_quorum(n));
        let is_fenced = self.ledger.condemned.contains(uid);
        // A member that is down restarts at once, and may come back between that decision and its write.
        let is_ready = self.server.pod(m).is_some_and(|p| p.view.ready);
        let matters = is_ready && (self.load.is_none() || (has_quorum && !self.has_alarm()));
        if !there || !runs || !matters || is_fenced || !self.cluster_stays() || self.is_unguarded() {
            return;
        }
        let ended: Vec<Uid> = self.ledger.restarted.iter().filter(|u| **u != *uid).cloned().collect();
        let other = self.server.pods.iter().find(|p| {
            let down = !self.etcd.processes.iter().any(|q| q.pod == p.view.uid) || p.view.deleting;
            ended.contains(&p.view.uid) && down && self.still_listed(p.m)
        });
        if let Some(other) = other.map(|p| p.m) {
            self.violated(|| {
                format!("the Pod of m{m} is ended while that of m{other} is on its way out by us")
            });
        }
        // If the quorum was gone before this restart, the next one need not wait for it.
        self.ledger.restarted.extend(has_quorum.then(|| uid.clone()));
    }

    /// etcd has applied a change.
    pub(crate) fn after_change(&mut self, instance: usize, call: &Call) {
        let i = &self.etcd.instances[instance];
        let voters = i.voters().count();
        let learners = i.members.len() - voters;
        if voters == 0 || learners > 1 {
            self.violated(|| format!("{call:?} left {voters} voters and {learners} learners"));
        }
        self.check_stages();
        self.check_pdb();
    }

    /// A container is about to start on this volume.
    pub(crate) fn after_boot(&mut self, m: M, volume: &Uid, formed: bool, had_data: bool) {
        let first = self.ledger.first_volume.entry(m).or_insert_with(|| volume.clone()).clone();
        // Data in memory is another one's with each Pod; that an empty one never votes is checked below.
        if first != *volume && !self.server.memory {
            self.violated(|| format!("m{m} runs on {volume}, its data is on {first}"));
        }
        let Some(p) = self.etcd.processes.iter().find(|p| p.m == m).cloned() else { return };
        if self.ledger.late.contains(&p.pod) {
            return;
        }
        if formed && self.cluster_stays() && !self.disasters.as_ref().is_some_and(|d| d.began_anew) {
            let other =
                self.etcd.instances.iter().enumerate().any(|(n, i)| n != p.instance && i.acknowledged);
            let rival = self.server.pvcs.iter().any(|v| {
                // What a seed on its way out has formed is never recorded, so it never counts.
                let stays = self.server.member(v.m).is_some_and(|o| o.view.stays());
                v.m != m
                    && stays
                    && self.etcd.volumes[v.volume].as_ref().is_some_and(|d| d.instance != p.instance)
            });
            // Whoever takes finalizers off an unformed seed answers for what it leaves behind.
            if other || (rival && !self.ledger.by_hand) {
                self.violated(|| format!("m{m} formed a second cluster"));
            }
        }
        let voter = self.etcd.instances[p.instance].by_id(p.id).is_some_and(|l| !l.learner);
        if voter && !had_data && !formed {
            self.violated(|| format!("m{m} votes again with an empty log"));
        }
        self.check_halves();
        self.check_alone(&p);
        self.acknowledge(m);
        self.check_pdb();
    }

    /// The cluster that the status records, or the newest.
    pub(crate) fn main_instance(&self) -> Option<usize> {
        let recorded = self.server.cluster.as_ref()?.view.recorded.cluster_id;
        let halves = self.etcd.instances.iter().enumerate().filter(|(_, i)| Some(i.cluster_id) == recorded);
        halves.max_by_key(|(_, half)| !half.superseded).map(|(n, _)| n)
    }

    /// Whether what is left of volumes and objects can still make a quorum.
    pub(crate) fn recoverable(&self) -> bool {
        let Some(index) = self.main_instance() else {
            // What a seed formed on a volume that is broken or on its way out may be recorded all the same, and is lost then.
            let lost = |v: &super::kube::PvcObj| {
                (v.view.deleting || v.cursed) && self.etcd.volumes[v.volume].is_some()
            };
            return !self.server.memory && !self.server.pvcs.iter().any(|v| lost(v));
        };
        let i = &self.etcd.instances[index];
        let intact = |l: &&super::etcd::Listed| {
            if self.server.memory {
                return self.server.pod(l.m).is_some_and(|p| {
                    let data = p.memory.and_then(|volume| self.etcd.volumes[volume].as_ref());
                    // One that came late bears the same IDs and has nothing.
                    let whole = !p.view.deleting && !p.view.ended && !self.ledger.late.contains(&p.view.uid);
                    whole && data.is_some_and(|d| d.id == l.id && d.instance == index)
                });
            }
            self.server.member(l.m).is_some_and(|o| {
                self.server.pvc(l.m).is_some_and(|v| {
                    let data = self.etcd.volumes[v.volume].as_ref();
                    let recorded = o.view.recorded.pvc_uid.as_ref().is_none_or(|uid| *uid == v.view.uid);
                    !v.view.deleting
                        && !v.cursed
                        && v.view.ours
                        && recorded
                        && data.is_some_and(|d| d.id == l.id && d.instance == index)
                })
            })
        };
        i.voters().filter(intact).count() >= quorum(i.voters().count())
    }

    /// What keeps the world from being as the spec says. None when it is.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let Some(cluster) = &self.server.cluster else {
            let pvcs = self.server.pvcs.iter().filter(|v| v.by_member || v.by_cluster).count();
            let left = self.server.members.len() + self.server.pods.len() + pvcs;
            return (left > 0).then(|| format!("the cluster is gone and {left} objects are left"));
        };
        if self.active_recovery().is_some() {
            return Some("the recovery is not over".into());
        }
        if self.restore_is_open() {
            return Some(format!("the restore is at {:?}", cluster.view.recorded.in_place));
        }
        let wanted = cluster.view.replicas;
        if wanted == 0 {
            return self.unpaused();
        }
        let recorded = &cluster.view.recorded;
        // Labels and annotations are on trial until a Pod is created with them.
        let is_open = |good: &LastGood| {
            let has_it = |o: &std::sync::Arc<MemberObj>| {
                self.server
                    .pod(o.m)
                    .is_some_and(|p| !p.restored && p.view.made_from >= o.view.metadata_generation)
            };
            let is_unseen = good.blueprint.metadata != cluster.view.blueprint.metadata
                && !self.server.members.iter().any(has_it);
            good.retry.is_some()
                || good.blueprint.differs_reversibly(&self.server.target().unwrap())
                || !is_unseen
        };
        if recorded.last_good.as_deref().is_some_and(is_open) || !recorded.broken_links.is_empty() {
            return Some(format!("the status has {:?} and {:?}", recorded.last_good, recorded.broken_links));
        }
        let Some(index) = self.main_instance() else { return Some("no cluster is recorded".into()) };
        let i = &self.etcd.instances[index];
        let voters = i.voters().count();
        if voters != wanted || i.members.len() != voters {
            return Some(format!(
                "{voters} voters and {} learners, wanted {wanted}",
                i.members.len() - voters
            ));
        }
        for l in &i.members {
            let whole = self.server.member(l.m).is_some_and(|o| o.view.stays())
                && !self.is_cordoned(l.m)
                && self.server.pod(l.m).is_some_and(|p| p.view.voter_label)
                && (self.server.memory || self.server.pvc(l.m).is_some_and(|v| !v.view.deleting))
                && self.etcd.process_of(l.id, index).is_some_and(|p| !p.apart);
            if !whole {
                return Some(format!("m{} is a voter and lacks an object, its label or its process", l.m));
            }
        }
        let floor = PdbState::Present { min_available: quorum(wanted), right: true };
        if self.server.pdb.is_none_or(|b| b.state != floor) {
            return Some(format!("the budget of {wanted} voters is {:?}", self.server.pdb));
        }
        let (members, pods, pvcs) =
            (self.server.members.len(), self.server.pods.len(), self.server.pvcs.len());
        let old = |o: &&std::sync::Arc<super::kube::PodObj>| {
            let wanted = self.server.target();
            wanted.is_none_or(|wanted| {
                let (has, spec) = (&o.made_from, &cluster.view.blueprint);
                let old =
                    has.settings_differ(&wanted) || (has.version, &has.tls) != (wanted.version, &wanted.tls);
                // The spec leaves some settings to the operator.
                let quota = if cluster.view.has_quota { wanted.quota } else { spec.quota };
                let snapshot_count = spec.snapshot_count.and(wanted.snapshot_count);
                (old && cluster.view.is_rolling_update)
                    || !spec.equals_without_tls(&Blueprint { quota, snapshot_count, ..wanted })
            })
        };
        let behind = |o: &&std::sync::Arc<MemberObj>| {
            // An EtcdMember keeps the size of a refused expansion.
            let mut has = o.view.blueprint.clone();
            has.size = self.server.pvc(o.m).map_or(has.size, |v| v.view.requested.min(has.size));
            Some(has) != self.server.target()
        };
        if let Some(o) = self.server.members.iter().find(behind) {
            return Some(format!("m{} has {:?}", o.m, o.view.blueprint));
        }
        if let Some(pod) = self.server.pods.iter().find(old) {
            return Some(format!(
                "the Pod of m{} is made from {:?}, and the spec is {:?}",
                pod.m, pod.made_from, cluster.view.blueprint
            ));
        }
        let asked = &cluster.view.restart;
        if let Some(o) = self.server.members.iter().find(|o| asked.is_some() && o.view.restart != *asked) {
            return Some(format!("m{} has not been restarted for {asked:?}", o.m));
        }
        if let Some(o) = self.server.members.iter().find(|o| o.view.permit.is_some()) {
            return Some(format!("m{} has an open permit", o.m));
        }
        let volumes = if self.server.memory { 0 } else { wanted };
        if (members, pods, pvcs) != (wanted, wanted, volumes) {
            return Some(format!("{members} EtcdMembers, {pods} Pods and {pvcs} PVCs for {wanted} voters"));
        }
        self.unswitched().or_else(|| self.outdated_certificates()).or_else(|| self.open_defrags())
    }
}
