//! The fake etcd behind the etcd crate's ports, with the same guarantees: a member list is linearizable, every call has a
//! timeout, and no call goes to an unexpected cluster or member. Each membership call is recorded from start to finish,
//! and checked against the invariants.

use std::{sync::Arc, time::Duration};

use etcd_operator_actors::EtcdPorts;
use etcd_operator_core::{
    etcd::{EtcdFailure, Heartbeat, KvHash, MemberList, MemberStatus, Probe, Refusal, quorum},
    guard::Call,
    ids::{MemberId, PeerUrl},
    links::PeerMetrics,
    login::Login,
    observed::Endpoint,
    time::{Time, timeouts},
};
use etcd_operator_etcd::{
    Added, EtcdMaintenance, EtcdReads, EtcdUsers, EtcdWrites, MemberReader, MembershipWriter, RootAccess,
};
use etcd_operator_kubernetes::ports::ClusterKey;
use futures::future::BoxFuture;

use super::{
    etcd::Process,
    faults::Fault,
    journal::{MembershipCall, Outcome},
    shared::{Shared, State},
    users::FakeUsers,
};

/// Makes the ports.
pub(crate) struct FakeEtcd(pub(crate) Arc<Shared>);

impl EtcdPorts for FakeEtcd {
    fn ports(&self, _: &ClusterKey) -> (MemberReader, MembershipWriter) {
        let life = {
            let state = &mut *self.0.lock();
            state.guards += 1;
            state.guards
        };
        let reads = GuardReads(Reads(self.0.clone()));
        (MemberReader::new(Arc::new(reads)), MembershipWriter::new(Writes { shared: self.0.clone(), life }))
    }

    fn reader(&self, _: &ClusterKey) -> MemberReader {
        MemberReader::new(Arc::new(Reads(self.0.clone())))
    }

    fn root(&self, _: &ClusterKey) -> Arc<dyn RootAccess> {
        Arc::new(FakeUsers(self.0.clone()))
    }

    fn users(&self, _: &ClusterKey) -> Arc<dyn EtcdUsers> {
        Arc::new(FakeUsers(self.0.clone()))
    }

    fn maintenance(&self, _: &ClusterKey) -> Arc<dyn EtcdMaintenance> {
        Arc::new(Writes { shared: self.0.clone(), life: self.0.lock().guards })
    }
}

struct Reads(Arc<Shared>);

/// A guard's reads: those that a test can make panic without ending a member's actor.
struct GuardReads(Reads);

enum Found {
    Nobody,
    Mute,
    Here(Process),
}

fn find(state: &State, target: &Endpoint) -> Found {
    match state.etcd.processes.get(&target.address) {
        None => Found::Nobody,
        Some(p)
            if p.mute
                || state.etcd.defragmenting == Some(p.id)
                || state.cut_off.contains(&state.etcd.instances[p.instance].of) =>
        {
            Found::Mute
        }
        Some(p) => Found::Here(p.clone()),
    }
}

/// Whether who answers is who must answer, as far as that is known.
fn fits(state: &State, p: &Process, target: &Endpoint) -> bool {
    let cluster = state.etcd.instances[p.instance].cluster_id;
    target.expected.cluster_id.is_none_or(|c| c == cluster)
        && target.expected.member_id.is_none_or(|m| m == p.id)
}

fn cluster_of(target: &Endpoint) -> String {
    target.server_name.split('.').nth(1).unwrap_or_default().to_owned()
}

impl Reads {
    async fn pause(&self) {
        let pause = self.0.lock().knobs.etcd_read;
        tokio::time::sleep(pause).await;
    }

    async fn list_now(&self, targets: &[Endpoint]) -> Result<MemberList, EtcdFailure> {
        self.pause().await;
        let silence = {
            let state = &mut *self.0.lock();
            if let Some(first) = targets.first() {
                state.journal.lists.push((self.0.now(), cluster_of(first)));
            }
            let mut worst = EtcdFailure::Unreachable("nobody listens".into());
            for target in targets {
                match find(state, target) {
                    Found::Here(p) if !fits(state, &p, target) => {
                        worst = EtcdFailure::WrongPeer("another member answers".into());
                    }
                    Found::Here(p) if state.etcd.serves(&p) => return Ok(state.etcd.list(p.instance)),
                    Found::Here(_) | Found::Mute => {
                        worst = EtcdFailure::Ambiguous("no quorum answered".into());
                    }
                    Found::Nobody => {}
                }
            }
            worst
        };
        if matches!(silence, EtcdFailure::Ambiguous(_)) {
            tokio::time::sleep(timeouts::ETCD_READ).await;
        }
        Err(silence)
    }

    async fn look_now(&self, target: &Endpoint) -> Probe {
        self.pause().await;
        let answer = {
            let now = self.0.now();
            let state = &mut *self.0.lock();
            state.journal.looks.push((now, cluster_of(target)));
            match find(state, target) {
                Found::Nobody => return Probe::Silent { at: now },
                Found::Mute => None,
                Found::Here(p) => {
                    let linearizable = state.etcd.serves(&p) && fits(state, &p, target);
                    let waits = !state.etcd.has_quorum(p.instance);
                    Some((state.etcd.status(&p, now), linearizable, waits))
                }
            }
        };
        match answer {
            None => {
                tokio::time::sleep(timeouts::ETCD_READ).await;
                Probe::Silent { at: self.0.now() }
            }
            Some((status, linearizable, waits)) => {
                if waits && !status.is_learner {
                    tokio::time::sleep(timeouts::ETCD_READ).await;
                }
                Probe::Answered { at: self.0.now(), status, linearizable }
            }
        }
    }
}

impl Reads {
    /// As on a real connection: a process that ends resets it, silence ends it after 6 s, and a lost quorum after 5 s.
    async fn monitor_now(
        &self,
        target: &Endpoint,
        on_heartbeat: &(dyn Fn(Heartbeat) + Send + Sync),
    ) -> EtcdFailure {
        self.0.lock().journal.monitors += 1;
        let (began, mut failing) = (self.0.now(), 0);
        for second in 1.. {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let heartbeat = {
                let state = &*self.0.lock();
                let (limit, process) = match find(state, target) {
                    _ if state.faults.refuses_streams => break,
                    Found::Nobody => break,
                    Found::Here(p) if p.since > began => break,
                    Found::Here(p) => (5, Some(p).filter(|p| state.etcd.serves(p))),
                    Found::Mute => (6, None),
                };
                failing = if process.is_some() { 0 } else { failing + 1 };
                if failing >= limit {
                    break;
                }
                process.filter(|_| second % 14 == 0).map(|p| Heartbeat {
                    status: state.etcd.status(&p, self.0.now()),
                    list: (second % 56 == 0).then(|| state.etcd.list(p.instance)),
                })
            };
            heartbeat.into_iter().for_each(on_heartbeat);
        }
        EtcdFailure::Ambiguous("the connection has ended".into())
    }
}

impl EtcdReads for Reads {
    fn monitor<'a>(
        &'a self,
        target: &'a Endpoint,
        on_heartbeat: &'a (dyn Fn(Heartbeat) + Send + Sync),
        _: Option<etcd_operator_etcd::Growth<'a>>,
    ) -> BoxFuture<'a, EtcdFailure> {
        Box::pin(self.monitor_now(target, on_heartbeat))
    }

    fn list<'a>(&'a self, targets: &'a [Endpoint]) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(self.list_now(targets))
    }

    fn status<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<MemberStatus, EtcdFailure>> {
        Box::pin(async move {
            let look = self.look_now(target).await;
            look.status().cloned().ok_or_else(|| EtcdFailure::Unreachable("nobody answers".into()))
        })
    }

    fn linearizable_read<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let look = self.look_now(target).await;
            if look.serves() { Ok(()) } else { Err(EtcdFailure::Ambiguous("no quorum".into())) }
        })
    }

    fn peers<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<PeerMetrics, EtcdFailure>> {
        Box::pin(async move {
            let state = self.0.lock();
            let Found::Here(own) = find(&state, target) else {
                return Err(EtcdFailure::Unreachable("nobody answers".into()));
            };
            Ok(state.etcd.peer_metrics(&own, self.0.now()))
        })
    }

    fn probe<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Probe> {
        Box::pin(async move {
            self.0.panic_if_injected("Probe", &cluster_of(target), Some(target.member.as_str()));
            self.look_now(target).await
        })
    }
}

impl EtcdReads for GuardReads {
    fn monitor<'a>(
        &'a self,
        _: &'a Endpoint,
        _: &'a (dyn Fn(Heartbeat) + Send + Sync),
        _: Option<etcd_operator_etcd::Growth<'a>>,
    ) -> BoxFuture<'a, EtcdFailure> {
        panic!("only the supervisor monitors")
    }

    fn list<'a>(&'a self, targets: &'a [Endpoint]) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let cluster = targets.first().map(cluster_of).unwrap_or_default();
            let fault = self.0.0.lock().faults.by_rule("GuardList", &cluster, None);
            match fault {
                Some(Fault::Panic) => self.0.0.inject_panic(),
                Some(Fault::Refuse(refusal)) => Err(EtcdFailure::Refused(refusal)),
                Some(Fault::LostAnswer(after) | Fault::LostRequest(after)) => {
                    tokio::time::sleep(after.min(timeouts::ETCD_READ)).await;
                    Err(EtcdFailure::Ambiguous("no answer came".into()))
                }
                Some(Fault::Slow(after)) => {
                    tokio::time::sleep(after).await;
                    self.0.list_now(targets).await
                }
                _ => self.0.list_now(targets).await,
            }
        })
    }

    fn status<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<MemberStatus, EtcdFailure>> {
        self.0.status(target)
    }

    fn linearizable_read<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        self.0.linearizable_read(target)
    }

    fn peers<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Result<PeerMetrics, EtcdFailure>> {
        self.0.peers(target)
    }

    fn probe<'a>(&'a self, target: &'a Endpoint) -> BoxFuture<'a, Probe> {
        self.0.probe(target)
    }
}

struct Writes {
    shared: Arc<Shared>,
    life: u64,
}

fn verb(call: &Call) -> &'static str {
    match call {
        Call::Add(_) => "MemberAdd",
        Call::Promote(_) => "MemberPromote",
        Call::Update(..) => "MemberUpdate",
        Call::Remove(_) => "MemberRemove",
        Call::MoveLeader { .. } => "MoveLeader",
        Call::Defragment(_) => "Defragment",
        Call::Restart(_) => unreachable!("a restart is no call to etcd"),
    }
}

/// The name of the member whose place changes.
fn member_of(call: &Call, state: &State, instance: usize) -> String {
    let url = match call {
        Call::Add(url) | Call::Update(_, url) => Some(url.clone()),
        Call::Promote(id)
        | Call::Remove(id)
        | Call::Restart(id)
        | Call::Defragment(id)
        | Call::MoveLeader { from: id, .. } => {
            let members = &state.etcd.instances[instance].members;
            members.iter().find(|m| m.id == *id).and_then(|m| m.peer_urls.first().cloned())
        }
    };
    url.map(|u| u.host_label().to_owned()).unwrap_or_default()
}

/// Marks a call as ended, also when its caller is dropped in the middle.
struct InFlight {
    shared: Arc<Shared>,
    at: usize,
    outcome: Outcome,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let now = self.shared.now();
        let state = &mut *self.shared.lock();
        let call = &mut state.journal.calls[self.at];
        if call.verb == "Defragment" {
            state.etcd.defragmenting = None;
        }
        call.ended = Some(now);
        call.outcome = self.outcome;
    }
}

impl Writes {
    async fn call(&self, voters: &[Endpoint], change: Call) -> Result<(usize, MemberId), EtcdFailure> {
        let shared = &self.shared;
        let process = {
            let state = shared.lock();
            let mut worst = EtcdFailure::Unreachable("no voter to ask".into());
            let found = voters.iter().find_map(|target| match find(&state, target) {
                Found::Here(p) if target.expected.cluster_id.is_none() || !fits(&state, &p, target) => {
                    worst = EtcdFailure::WrongPeer("another member answers".into());
                    None
                }
                Found::Here(p) => Some(p),
                Found::Nobody | Found::Mute => None,
            });
            match found {
                Some(p) => p,
                None => return Err(worst),
            }
        };
        let (mut flight, fault) = self.begin(&process, &change);
        let (half, quorate) = {
            let state = shared.lock();
            // As in etcd 3.6.0: a follower forwards a promotion without the token, and the call times out.
            let follows = || {
                let status = state.etcd.status(&process, Time::default());
                status.leader != Some(status.member_id)
            };
            let dropped =
                matches!(change, Call::Promote(_)) && state.auth.login != Login::Unknown && follows();
            (state.knobs.membership / 2, state.etcd.has_quorum(process.instance) && !dropped)
        };
        tokio::time::sleep(half).await;
        let n = process.instance;
        let unknown = |after: Duration| async move {
            tokio::time::sleep(after.min(timeouts::MEMBERSHIP_CALL - half)).await;
            Err(EtcdFailure::Ambiguous("no answer came".into()))
        };
        let land_after = |delay| {
            let (shared, change) = (shared.clone(), change.clone());
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let _ = land(&shared, n, &change);
            });
        };
        let result = match fault {
            _ if !quorate => unknown(Duration::from_secs(7)).await,
            Some(Fault::Refuse(refusal)) => Err(EtcdFailure::Refused(refusal)),
            Some(Fault::LostRequest(after)) => unknown(after).await,
            Some(Fault::LostAnswer(after)) => {
                let _ = land(shared, n, &change);
                unknown(after).await
            }
            Some(Fault::Late { answer, lands }) => {
                land_after(lands);
                unknown(answer).await
            }
            Some(Fault::PanicInFlight(lands)) => {
                land_after(lands);
                shared.inject_panic()
            }
            Some(Fault::Never) => std::future::pending().await,
            Some(Fault::Panic) => shared.inject_panic(),
            Some(Fault::Slow(after)) => {
                tokio::time::sleep(after).await;
                land(shared, n, &change).map_err(EtcdFailure::Refused)
            }
            Some(Fault::Api(_)) | None => {
                let result = land(shared, n, &change).map_err(EtcdFailure::Refused);
                tokio::time::sleep(half).await;
                result
            }
        };
        flight.outcome = match &result {
            Ok(_) => Outcome::Done,
            Err(EtcdFailure::Ambiguous(_)) => Outcome::Ambiguous,
            Err(EtcdFailure::Refused(_)) => Outcome::Refused,
            Err(_) => Outcome::NotSent,
        };
        result.map(|id| (n, id))
    }

    /// Records the start of a call, and whether it may start at all.
    fn begin(&self, process: &Process, change: &Call) -> (InFlight, Option<Fault>) {
        let now = self.shared.now();
        let state = &mut *self.shared.lock();
        let cluster = state.etcd.instances[process.instance].of.clone();
        let member = member_of(change, state, process.instance);
        let verb = verb(change);
        if let Call::Defragment(id) = change {
            state.etcd.defragmenting = Some(*id);
        }
        let call = MembershipCall {
            cluster: cluster.clone(),
            life: self.life,
            verb,
            member: member.clone(),
            sent: now,
            ended: None,
            outcome: Outcome::InFlight,
        };
        if let Some(message) = breaks_a_rule(&state.journal.calls, &call) {
            state.violated(now, message);
        }
        let at = state.journal.calls.len();
        state.journal.calls.push(call);
        let name = state.cluster_name(process.instance);
        let fault = state.faults.by_rule(verb, &name, Some(&member));
        let misses_a_peer = state.faults.misses_a_peer == Some(process.member.to_string());
        let refusal = (misses_a_peer && matches!(change, Call::Add(_))).then_some(Refusal::UnhealthyCluster);
        let fault = fault.or(refusal.map(Fault::Refuse)).or_else(|| state.faults.etcd(&mut state.rng));
        (InFlight { shared: self.shared.clone(), at, outcome: Outcome::Dropped }, fault)
    }
}

/// Rules 1 and 6: no two at once, and after a call whose outcome is open nothing but the same
/// change before it can no longer land.
fn breaks_a_rule(calls: &[MembershipCall], new: &MembershipCall) -> Option<String> {
    let same = |old: &MembershipCall| {
        let hand_over = [old.verb, new.verb].iter().all(|v| matches!(*v, "MoveLeader" | "MemberRemove"));
        old.member == new.member && (old.verb == new.verb || hand_over)
    };
    let earlier: Vec<&MembershipCall> = calls.iter().filter(|c| c.cluster == new.cluster).collect();
    if let Some(open) = earlier.iter().find(|c| c.ended.is_none()) {
        return Some(format!("{new:?} starts while {open:?} is in flight"));
    }
    let last = earlier.iter().rev().find(|c| matches!(c.outcome, Outcome::Ambiguous | Outcome::Dropped))?;
    // What etcd took in at the start of the call it may apply up to 7 s later, also when the same
    // change has succeeded in between.
    let open_until = last.sent + timeouts::AMBIGUOUS_CALL;
    if new.sent < open_until && !same(last) {
        return Some(format!("{new:?} follows {last:?} before that is resolved"));
    }
    None
}

/// etcd applies a change.
fn land(shared: &Shared, instance: usize, change: &Call) -> Result<MemberId, Refusal> {
    let now = shared.now();
    let id = {
        let state = &mut *shared.lock();
        let member = member_of(change, state, instance);
        let id = state.etcd.land(instance, change, now)?;
        state.log(now, &state.cluster_name(instance), verb(change), &member);
        check_quorum(state, instance, change, now);
        id
    };
    shared.settle();
    Ok(id)
}

/// No change of ours leaves fewer voters alive than the new quorum.
fn check_quorum(state: &mut State, instance: usize, change: &Call, now: Time) {
    let list = state.etcd.list(instance);
    let alive = |id| state.etcd.processes.values().any(|p| p.instance == instance && p.id == id && !p.mute);
    let voters = list.voters().count();
    let living = list.voters().filter(|m| alive(m.id)).count();
    let learners = list.learners().count();
    if living < quorum(voters) || learners > 1 {
        let message = format!("{change:?} left {living} of {voters} voters alive and {learners} learners");
        state.violated(now, message);
    }
}

impl EtcdWrites for Writes {
    fn add_learner<'a>(
        &'a self,
        voters: &'a [Endpoint],
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<Added, EtcdFailure>> {
        Box::pin(async move {
            let (n, member_id) = self.call(voters, Call::Add(peer_url.clone())).await?;
            Ok(Added { member_id, list: self.shared.lock().etcd.list(n) })
        })
    }

    fn promote<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let (n, _) = self.call(voters, Call::Promote(id)).await?;
            Ok(self.shared.lock().etcd.list(n))
        })
    }

    fn update<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
        peer_url: &'a PeerUrl,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let (n, _) = self.call(voters, Call::Update(id, peer_url.clone())).await?;
            Ok(self.shared.lock().etcd.list(n))
        })
    }

    fn remove<'a>(
        &'a self,
        voters: &'a [Endpoint],
        id: MemberId,
    ) -> BoxFuture<'a, Result<MemberList, EtcdFailure>> {
        Box::pin(async move {
            let (n, _) = self.call(voters, Call::Remove(id)).await?;
            Ok(self.shared.lock().etcd.list(n))
        })
    }

    fn move_leader<'a>(
        &'a self,
        leader: &'a Endpoint,
        to: MemberId,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let from = leader.expected.member_id.unwrap_or(MemberId(0));
            let change = Call::MoveLeader { from, to };
            self.call(std::slice::from_ref(leader), change).await.map(|_| ())
        })
    }
}

impl EtcdMaintenance for Writes {
    fn defragment<'a>(&'a self, target: &'a Endpoint, _: Duration) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let change = Call::Defragment(target.expected.member_id.unwrap_or(MemberId(0)));
            self.call(std::slice::from_ref(target), change).await.map(drop)
        })
    }

    /// A member that is corrupt has another hash.
    fn compare_hashes<'a>(&'a self, voters: &'a [Endpoint], _: Duration) -> BoxFuture<'a, Vec<KvHash>> {
        Box::pin(async move {
            let (now, state) = (self.shared.now(), &mut *self.shared.lock());
            state.log(now, "", "Compare", "");
            let corrupt = state.etcd.corrupt;
            let hash = |voter: &Endpoint| u32::from(corrupt.is_some() && voter.expected.member_id == corrupt);
            let hashed = |voter: &Endpoint| KvHash {
                member: voter.member.clone(),
                hash: hash(voter),
                compacted: 1,
                latest: 9,
            };
            voters.iter().map(hashed).collect()
        })
    }

    fn pad_log<'a>(&'a self, _: &'a [Endpoint], _: u64) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async { Ok(()) })
    }

    fn downgrade<'a>(
        &'a self,
        _: &'a Endpoint,
        call: etcd_operator_core::etcd::Downgrade,
    ) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move { panic!("no cluster of these tests changes its minor: {call:?}") })
    }

    fn compact_to<'a>(
        &'a self,
        voter: &'a Endpoint,
        revision: u64,
    ) -> BoxFuture<'a, Result<etcd_operator_core::etcd::Compacted, EtcdFailure>> {
        Box::pin(async move {
            let (now, state) = (self.shared.now(), &mut *self.shared.lock());
            let Found::Here(p) = find(state, voter) else {
                return Err(EtcdFailure::Unreachable("nobody answers".into()));
            };
            state.log(now, "", "Compact", "");
            let newest = state.etcd.revision;
            state.etcd.sizes.values_mut().for_each(|(_, in_use)| *in_use -= *in_use * revision / newest);
            Ok(etcd_operator_core::etcd::Compacted { is_new: true, status: state.etcd.status(&p, now) })
        })
    }

    fn recount_free_pages<'a>(&'a self, _: &'a [Endpoint]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let now = self.shared.now();
            self.shared.lock().log(now, "", "Recount", "");
        })
    }

    fn disarm_nospace<'a>(&'a self, _: &'a [Endpoint]) -> BoxFuture<'a, Result<(), EtcdFailure>> {
        Box::pin(async move {
            let (now, state) = (self.shared.now(), &mut *self.shared.lock());
            state.etcd.no_space = false;
            state.log(now, "", "EndAlarm", "");
            Ok(())
        })
    }
}
