//! What a user may expect of any rollout. These properties look at the true state of the world, and never at the operator's
//! opinion of it. They hold in every schedule with edits, while the operator and the API server are prompt.
//!
//! 1. **Writes return.** From the moment when the spec or the last good revision works for a quorum, clients go without writes
//!    for at most two minutes and four starts of a Pod.
//! 2. **No step stops writes**, except the restart of one or two voters for an edit that they lack, or on request.
//!    **An edit stops a working member in vain at most twice**, and only once if its Pod can never start. One or two voters stop
//!    a second time only if the Pod that did not start would start by then, or the world has changed again.
//! 3. **A good edit arrives**, which [`super::outages`] and [`super::slow`] wait for. It needs a request only if rule 2 allows no
//!    retry, or if only etcd itself can show one or two voters that the edit works. And a crash with new settings keeps them
//!    from the next member, until they have run for ten minutes.

use std::{collections::BTreeMap, time::Duration};

use etcd_operator_core::{etcd::quorum, record::Awaits, spec::Blueprint, time::Time};

use super::{
    calls::ApiCall,
    kube::{ClusterObj, M, MemberObj, PodObj, member_of},
    load::{Breakdown, CROWDS, Flaw, NO_IMAGE, NO_NODE, NO_SANDBOX, backoff},
    world::World,
};

/// From the creation of a Pod until etcd serves in it, unless the cloud is slow.
const QUICK_START: Duration = Duration::from_secs(6);
/// No operator knows of a fault that is younger than this.
const UNNOTICED: Duration = Duration::from_secs(6);
/// After this time without a crash, the kubelet forgets the last one.
const FORGOTTEN: Duration = Duration::from_secs(600);

#[derive(Clone, Default)]
pub(crate) struct Yardstick {
    /// The time without writes since the spec has worked for a quorum, and since the last good revision has.
    waited: [Option<Duration>; 2],
    checked: Time,
    /// When clients last went without writes.
    refused: Time,
    /// When a user or a fault last changed the world.
    disturbed: Time,
    /// The Pod settings that the user's last edit has replaced, and when.
    pub(crate) replaced: (String, Time),
    /// How much longer than [`QUICK_START`] a Pod may take.
    pub(crate) pod_delay: Duration,
    /// Whether the operator has given up a Pod in this outage that had a node and showed no failure.
    has_given_up: bool,
    /// The Pod settings with which etcd has been killed during their rollout, and when that last happened.
    suspects: BTreeMap<String, Time>,
    /// The members whose restart a user has requested, until their Pods end.
    pub(crate) requested: Vec<M>,
    /// The Pod settings with which etcd has ever exited.
    pub(crate) crashed_with: Vec<String>,
    pub(crate) attempts: Attempts,
}

/// What has become of the spec since its last edit or requested restart.
#[derive(Clone, Default)]
pub(crate) struct Attempts {
    /// Whether a working member has stopped for the spec since the last pause.
    has_stopped: bool,
    /// How often a pause has followed such a stop.
    in_vain: u32,
    /// How often the rollout has paused.
    failed: u32,
    /// When that last happened.
    failed_at: Time,
    /// Whether etcd had run in a member that paused it.
    has_run: bool,
}

impl World {
    fn yardstick(&mut self) -> &mut Yardstick {
        &mut self.load().yardstick
    }

    pub(crate) fn voters(&self) -> Vec<M> {
        let instance = self.main_instance().map(|index| &self.etcd.instances[index]);
        instance.iter().flat_map(|instance| instance.voters()).map(|voter| voter.m).collect()
    }

    pub(crate) fn last_good(&self) -> Option<&Blueprint> {
        Some(&self.server.cluster.as_ref()?.view.recorded.last_good.as_ref()?.blueprint)
    }

    /// Tells what a write has changed about a rollout. `before` is the EtcdCluster before it.
    pub(crate) fn tell_rollout(&mut self, call: &ApiCall, before: Option<&ClusterObj>) {
        if self.story.is_none() || self.load.is_none() {
            return;
        }
        if let ApiCall::Update { m, blueprint, .. } = call {
            self.log(|| {
                format!("apiserver: m{m} has {:?} and the metadata {:?}", blueprint.pod, blueprint.metadata)
            });
        }
        let describe = |cluster: &ClusterObj| {
            let (_, pause) = cluster.view.recorded.pause()?;
            let metadata = if pause.keeps_metadata { "new" } else { "old" };
            Some(format!("is paused, with the {metadata} metadata. {}: {}", pause.member, pause.why))
        };
        let pause = self.server.cluster.as_deref().and_then(describe);
        if pause != before.and_then(describe) {
            self.log(|| format!("apiserver: the rollout {}", pause.as_deref().unwrap_or("resumes")));
        }
    }

    /// Notes a fault, or its end.
    pub(crate) fn disturb(&mut self) {
        self.load.iter_mut().for_each(|load| load.yardstick.disturbed = self.now);
    }

    /// Another spec may be the cure, so it is tried at once. A new operator process cannot know how long a Pod has made no progress.
    pub(crate) fn start_yardstick_over(&mut self) {
        let Some(load) = &mut self.load else { return };
        load.yardstick.waited = [None; 2];
        load.yardstick.suspects.clear();
    }

    /// Whether etcd would go on running on this member with this revision.
    pub(crate) fn would_run(&self, m: M, revision: &Blueprint) -> bool {
        let load = self.load.as_ref().unwrap();
        let is_alone = self.voters().len() == 1;
        let has_no_flaw = self.flaw(revision).is_none_or(|flaw| flaw == Flaw::RefusesPeers && is_alone);
        let has_it = |pod: &&std::sync::Arc<PodObj>| !pod.made_from.differs_reversibly(revision);
        let pod = self.server.pod(m).filter(has_it).filter(|pod| !pod.view.deleting);
        // Under NOSPACE each member needs a new Pod.
        let runs = !self.has_alarm() && pod.is_some() && self.etcd.processes.iter().any(|p| p.m == m);
        // Without an edit in play, the operator leaves a crashed container to the kubelet.
        let is_left_alone = self.last_good().is_none_or(|good| !good.differs_reversibly(&self.spec()));
        let backs_off = pod.and_then(|pod| pod.killed).is_some_and(|(at, n)| self.now.since(at) < backoff(n));
        let would_start = self.server.pvc(m).is_some_and(|pvc| !pvc.node_gone)
            && self.server.pod(m).is_none_or(|pod| !pod.node_lost)
            && load.broken.is_none_or(|(broken, _)| broken != m)
            && !load.registry_is_down
            && !self.is_cordoned(m)
            && !self.has_no_room(m, revision)
            && self.refusal(m, revision).is_none()
            && !(is_left_alone && backs_off);
        has_no_flaw && (runs || would_start)
    }

    fn works_for_quorum(&self, revision: &Blueprint) -> bool {
        let voters = self.voters();
        let running = Vec::from_iter(voters.iter().filter(|m| self.would_run(**m, revision)));
        let dropped = self.load.as_ref().unwrap().links.dropped;
        let is_split = dropped.is_some_and(|(a, b, _)| running.contains(&&a) && running.contains(&&b));
        running.len() - usize::from(is_split) >= quorum(voters.len())
    }

    /// Whether the NOSPACE alarm is off, or a quota that the members are to get will end it.
    fn has_space(&self) -> bool {
        let (file, quota) = (self.largest_file(), self.server.target().unwrap().quota);
        let is_outgrown = |pod: &std::sync::Arc<PodObj>| pod.made_from.quota <= file;
        !self.has_alarm() || (file < quota / 2 && self.server.pods.iter().any(is_outgrown))
    }

    /// Whether a Pod that the operator has asked for will never serve, and looks like one that is slow.
    ///
    /// An operator that lets slow Pods start must wait longer each time that it has given one up. So no operator can keep the
    /// bound beside such a Pod, except the first time.
    fn waits_in_vain(&self) -> bool {
        let hangs = |pod: &&std::sync::Arc<PodObj>| {
            matches!(self.flaw_of(pod.m), Some(Flaw::NoSandbox | Flaw::RefusesPeers))
                || self.is_broken(pod.m, Breakdown::VolumeDoesNotAttach)
        };
        let is_tried = |pod: &std::sync::Arc<PodObj>| {
            pod.view.trouble.is_none() && self.server.member(pod.m).is_some_and(|o| o.view.permit.is_some())
        };
        self.load.as_ref().unwrap().yardstick.has_given_up
            && self.server.pods.iter().filter(hangs).any(is_tried)
    }

    /// Whether the time without writes is being counted.
    pub(crate) fn owes_writes(&self) -> bool {
        self.load.as_ref().is_some_and(|load| load.yardstick.waited.iter().any(Option::is_some))
    }

    pub(crate) fn check_yardstick(&mut self, takes_writes: bool) {
        let now = self.now;
        let passed = now.since(std::mem::replace(&mut self.yardstick().checked, now));
        self.check_proof();
        // A member with too little memory serves for a moment.
        let lasts = |m: &&M| {
            self.etcd.processes.iter().any(|p| p.m == **m)
                && !matches!(self.flaw_of(**m), Some(Flaw::TooLittleMemory | Flaw::Tight))
        };
        let voters = self.voters();
        if takes_writes && voters.iter().filter(lasts).count() >= quorum(voters.len()) {
            // Each retry of one or two voters continues their outage.
            let is_retried = voters.len() < 3 && self.last_good().is_some();
            let has_lasted = now.since(self.yardstick().refused) > Duration::from_secs(75);
            self.yardstick().has_given_up &= is_retried || !has_lasted;
            self.yardstick().waited = [None; 2];
            return;
        }
        self.yardstick().refused = now;
        if !self.fair || self.operator.is_none() || !self.has_space() {
            self.yardstick().waited = [None; 2];
            return;
        }
        // etcd takes another minor only while all members serve.
        let minor = |revision: &Blueprint| revision.version.map(|version| version.minor);
        let (target, good) = (self.server.target().unwrap(), self.last_good().cloned());
        let spec = Some(self.spec()).filter(|spec| minor(spec) == minor(good.as_ref().unwrap_or(&target)));
        let counts = !takes_writes && !self.waits_in_vain();
        let bound = Duration::from_secs(120) + 4 * (QUICK_START + self.yardstick().pod_delay);
        for (n, (name, revision)) in [("the spec", spec), ("the last good revision", good)].iter().enumerate()
        {
            let works = revision.as_ref().is_some_and(|revision| self.works_for_quorum(revision));
            let before = self.yardstick().waited[n];
            let waited =
                works.then(|| before.map_or(Duration::ZERO, |it| if counts { it + passed } else { it }));
            self.yardstick().waited[n] = waited;
            if waited.is_some_and(|waited| waited > bound) {
                self.violated(|| format!("yardstick 1: {name} works, and no write was taken for {bound:?}"));
            }
        }
    }

    /// The user runs `kubectl etcd restart`.
    pub(crate) fn request_restart(&mut self) {
        let request = format!("at {:?}", self.now);
        self.server.edit_cluster(|c| c.view.restart = Some(request));
        self.yardstick().requested = self.server.members.iter().map(|o| o.m).collect();
        self.yardstick().attempts = Attempts::default();
        self.start_yardstick_over();
    }

    /// The user requests a retry of a spec that works, if the operator is right to wait for that.
    pub(crate) fn follow_advice(&mut self) {
        let (spec, is_small) = (self.spec(), self.voters().len() < 3);
        let cluster = &self.server.cluster.as_ref().unwrap().view;
        let is_paused = cluster.recorded.pause().is_some_and(|(_, pause)| pause.restart == cluster.restart);
        let Some(retry) = cluster.recorded.last_good.as_ref().and_then(|good| good.retry) else { return };
        let yardstick = &self.load.as_ref().unwrap().yardstick;
        let needs_etcd =
            is_small && (yardstick.attempts.has_run || yardstick.crashed_with.contains(&spec.pod));
        let is_asked = match retry.awaits {
            Some(Awaits::Request) => needs_etcd || yardstick.attempts.failed > 1,
            Some(Awaits::SpareVoter) => needs_etcd,
            Some(Awaits::TrialPod) => needs_etcd && retry.crashed,
            Some(Awaits::Nothing) | None => false,
        };
        let is_calm = self.now.since(yardstick.attempts.failed_at) > FORGOTTEN;
        if is_paused && is_asked && is_calm && self.must_arrive(&spec) {
            self.log(|| "user: requests a retry".into());
            self.coverage.hit("convergence", "on request");
            self.request_restart();
        }
    }

    /// Notes a pause that a write has begun. `before` is the EtcdCluster before it.
    pub(crate) fn note_failure(&mut self, before: Option<&ClusterObj>) {
        let failed = |cluster: &ClusterObj| member_of(cluster.view.recorded.pause()?.1.member.as_str());
        let Some(m) = self.server.cluster.as_deref().and_then(failed) else { return };
        if before.and_then(failed).is_some() {
            return;
        }
        self.ledger.pauses += 1;
        // A member whose retry was withdrawn runs in its previous Pod.
        let has_spec = |pod: &PodObj| self.load.is_some() && pod.made_from.pod == self.spec().pod;
        let has_run = self
            .server
            .pod(m)
            .is_some_and(|pod| has_spec(pod) && (pod.view.has_run() || pod.view.restarts > 0));
        let Some(load) = &mut self.load else { return };
        let attempts = &mut load.yardstick.attempts;
        (attempts.failed, attempts.failed_at) = (attempts.failed + 1, self.now);
        attempts.has_run |= has_run;
        attempts.in_vain += u32::from(std::mem::take(&mut attempts.has_stopped));
    }

    /// The operator is about to end the Pod of a working member, to give it the spec.
    fn check_attempt(&mut self, m: M, next: &Blueprint) {
        let yardstick = &self.load.as_ref().unwrap().yardstick;
        let (in_vain, has_changed) =
            (yardstick.attempts.in_vain, yardstick.disturbed > yardstick.attempts.failed_at);
        let never_starts = [NO_IMAGE, NO_NODE, NO_SANDBOX].contains(&next.pod.as_str());
        let starts_at_last = !yardstick.attempts.has_run
            && matches!(
                self.flaw(next),
                Some(Flaw::Crashes | Flaw::TooLittleMemory | Flaw::Tight | Flaw::RefusesPeers)
            );
        let has_it = |o: &std::sync::Arc<MemberObj>| o.m != m && o.view.blueprint.pod == next.pod;
        // Once etcd has run with the spec in a member that keeps it, the rollout goes on.
        let goes_on = self.server.members.iter().filter(|o| o.view.had_data()).any(has_it);
        // A pause holds the version back, so a member may have got only the rest of the edit in an outage.
        let has_rest = self.last_good().is_some_and(|good| good.pod != next.pod)
            && self.server.pod(m).is_some_and(|pod| pod.made_from.pod == next.pod);
        let is_allowed = match in_vain {
            _ if has_rest => true,
            0 => true,
            _ if never_starts => false,
            1 => self.voters().len() > 2 || has_changed || starts_at_last || self.would_run(m, next),
            _ => goes_on,
        };
        if !is_allowed && self.fair && self.try_write() {
            self.violated(|| format!("yardstick 2: m{m} stops for a spec that has failed {in_vain} times"));
        }
        self.yardstick().attempts.has_stopped = true;
    }

    /// The operator is about to end this member's Pod.
    pub(crate) fn check_stop(&mut self, m: M) {
        let Some(pod) = self.server.pod(m).cloned().filter(|_| self.load.is_some()) else { return };
        let age = self.now.since(pod.view.created);
        let is_quiet = pod.view.node.is_some() && pod.view.trouble.is_none() && !pod.view.ready;
        self.yardstick().has_given_up |= is_quiet && age >= Duration::from_secs(60);
        let (voters, next) = (self.voters(), self.server.member(m).unwrap().view.clone());
        let is_requested = self.yardstick().requested.contains(&m)
            && next.restart == self.server.cluster.as_ref().unwrap().view.restart;
        self.yardstick().requested.retain(|other| *other != m || !is_requested);
        // Each member needs the larger quota, and they restart one at a time.
        if self.has_alarm() && pod.made_from.quota < next.blueprint.quota {
            self.yardstick().waited = [None; 2];
        }
        let serves = |m: &M| self.etcd.processes.iter().any(|p| p.m == *m && self.etcd.serves(p));
        let works = voters.contains(&m) && serves(&m) && pod.view.ready && !pod.view.deleting;
        let others = voters.iter().filter(|other| **other != m && serves(other)).count();
        let stops_writes = voters.contains(&m) && serves(&m) && others < quorum(voters.len());
        let spec = self.spec();
        let gets_spec = (&next.blueprint.pod, next.blueprint.version) == (&spec.pod, spec.version)
            && next.blueprint.differs_reversibly(&pod.made_from);
        let is_planned = next.permit.as_ref().is_some_and(|permit| !permit.was_down());
        if works && gets_spec && is_planned && !is_requested && !self.has_alarm() {
            self.check_attempt(m, &next.blueprint);
        }
        let is_noticed = self.now.since(self.load.as_ref().unwrap().yardstick.disturbed) > UNNOTICED;
        if !(self.fair && is_noticed && stops_writes && pod.view.ready && next.stays() && self.try_write()) {
            return;
        }
        // With a third voter on its way, the edit need not cost a write.
        let cluster = &self.server.cluster.as_ref().unwrap().view;
        let joins = self
            .server
            .members
            .iter()
            .any(|o| o.view.stays() && o.view.trial.is_none() && !voters.contains(&o.m));
        let grows = voters.len() < cluster.replicas.min(3) || joins;
        let is_needed = !grows || (self.is_crowded() && next.blueprint.pod != CROWDS);
        let sizes = |blueprint: &Blueprint| (blueprint.quota, blueprint.snapshot_count);
        let (replaced, at) = &self.load.as_ref().unwrap().yardstick.replaced;
        let was_just_wanted = *replaced == next.blueprint.pod && self.now.since(*at) <= UNNOTICED;
        let only_goes_back = !was_just_wanted
            && ![&cluster.blueprint.pod, &pod.made_from.pod].contains(&&next.blueprint.pod)
            && sizes(&next.blueprint) == sizes(&pod.made_from);
        if !(voters.len() <= 2 && ((!only_goes_back && is_needed) || is_requested)) {
            self.violated(|| format!("yardstick 2: the restart of m{m} stops writes"));
        }
    }

    /// etcd has exited in this member's Pod.
    pub(crate) fn note_crash(&mut self, m: M, has_served: bool) {
        let Some(pod) = self.server.pod(m).filter(|_| self.load.is_some()).cloned() else { return };
        let settings = &pod.made_from.pod;
        let is_on_trial = self.last_good().is_some_and(|good| good.pod != *settings)
            && !self.spec().differs_reversibly(&pod.made_from);
        // No operator sees the crash in a Pod that it is about to replace.
        let is_kept = self.server.member(m).is_some_and(|o| o.view.blueprint.pod == *settings);
        let now = self.now;
        if self.fair && has_served && is_on_trial && is_kept {
            self.yardstick().suspects.insert(settings.clone(), now);
        }
        if !self.yardstick().crashed_with.contains(settings) {
            self.yardstick().crashed_with.push(settings.clone());
        }
        if has_served {
            self.disturb();
        }
    }

    /// Whether the operator knows that etcd has crashed with these settings in the last ten minutes.
    fn is_suspect(&self, settings: &str) -> bool {
        let crashed = self.load.as_ref().and_then(|load| load.yardstick.suspects.get(settings));
        crashed.is_some_and(|at| (UNNOTICED..FORGOTTEN).contains(&self.now.since(*at)))
    }

    fn check_proof(&mut self) {
        let settings = self.spec().pod;
        if self.is_suspect(&settings) && self.last_good().is_none_or(|good| good.pod == settings) {
            self.violated(|| {
                format!("yardstick 3: {settings:?} counts as good, although etcd has crashed with it")
            });
        }
    }

    /// This member, which serves, is about to get these Pod settings.
    pub(crate) fn check_suspect(&mut self, m: M, settings: &str) {
        let has_it = |m: M| self.server.member(m).is_some_and(|o| o.view.blueprint.pod == settings);
        let spreads = !has_it(m) && self.voters().into_iter().any(has_it);
        if spreads && self.is_suspect(settings) && self.try_write() {
            self.violated(|| {
                format!("yardstick 3: m{m} gets {settings:?}, although etcd has crashed with it")
            });
        }
    }
}
