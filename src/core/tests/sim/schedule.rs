//! One random run: faults for a while, then fair execution, then silence.

use super::{
    actors::Operator,
    calls::ApiCall,
    defrags::{DEFRAGS, Defrags},
    disasters::{DISASTERS, Disasters},
    edits::EDITS,
    faults::Profile,
    fences::{FENCES, Fences},
    history::{Clients, HISTORY},
    kube::Server,
    maintenance::{Calendar, EVACUATE_AFTER},
    mutants::Mutant,
    nodes::{NODES, Pool},
    observer::Event,
    outages::OUTAGES,
    recreations::RECREATIONS,
    restores::{RESTORES, Restores},
    rotations::{ROTATIONS, Rotations},
    slow::SLOW,
    story::Story,
    world::{Chance, CutOff, Fate, World},
};

/// What one schedule came to.
pub(crate) struct Outcome {
    pub(crate) violation: Option<String>,
    pub(crate) coverage: super::coverage::Coverage,
    /// Empty unless it was asked for.
    pub(crate) story: String,
    /// The steps that were taken before it ended.
    pub(crate) steps: Vec<u64>,
    /// It had to converge, and the rounds that it took.
    pub(crate) converged: Option<u64>,
}

/// Fair rounds within which everything must be done. A member takes about ten; what only time cures is waited for with the
/// clock running fast.
const ROUNDS: u64 = 600;

/// The whole schedule of a seed.
pub(crate) fn run(seed: u64, mutant: Option<Mutant>) -> Outcome {
    replay(seed, mutant, None, false)
}

/// The schedule of a seed, perhaps only some of its steps. Each step has chance of its own, so that it stays what it is when
/// others are left out.
fn replay(seed: u64, mutant: Option<Mutant>, only: Option<&[u64]>, traced: bool) -> Outcome {
    let mut w = World::new(seed, mutant, traced);
    if OUTAGES.contains(&seed) {
        let steps = w.play_outages(only);
        let converged = w.has_converged().then_some(0);
        return outcome(w, steps, converged);
    }
    if RECREATIONS.contains(&seed) {
        let converged = w.play_recreation(seed);
        return outcome(w, vec![], converged);
    }
    let mut profile = Profile::draw(&mut w);
    if DISASTERS.contains(&seed) {
        w.server = Server::new([1, 3, 3, 3, 3, 5][seed as usize % 6], seed % 11 == 5);
        w.server.retains = !w.server.memory && seed % 5 < 2;
        // Disasters are what users do by hand here. Most meet a cluster that has formed.
        (profile.by_hand, profile.end_of_cluster, w.tls_transitions) = (false, false, None);
        if !seed.is_multiple_of(7) {
            fair(&mut w);
            w.fair = false;
        }
        w.disasters = Some(Disasters::default());
    }
    if ROTATIONS.contains(&seed) {
        w.server = Server::new([1, 2, 3, 3, 3, 5][seed as usize % 6], false);
        w.server.with_expiring_ca(w.now);
        (profile.by_hand, profile.end_of_cluster, profile.data_loss) = (false, false, false);
        fair(&mut w);
        (w.fair, w.rotations) = (false, Some(Rotations::default()));
        w.connect(None);
    }
    if RESTORES.contains(&seed) {
        w.server = Server::new([1, 3, 3, 2, 3][seed as usize % 5], false);
        (profile.by_hand, profile.end_of_cluster) = (false, false);
        if seed % 7 == 3 {
            w.server.with_certificates();
        }
        if seed.is_multiple_of(4) {
            w.server.with_real_sizes();
        }
        if seed.is_multiple_of(3) {
            w.server.edit_cluster(|c| (c.view.from_snapshot, c.view.restores) = (true, true));
        } else {
            fair(&mut w);
        }
        (w.fair, w.restores) = (false, Some(Restores::new(seed % 11 < 2)));
    }
    if FENCES.contains(&seed) {
        w.server = Server::new([3, 3, 5, 2, 3][seed as usize % 5], false);
        (profile.calm, w.lost_node_after, w.tempts) = (true, None, None);
        fair(&mut w);
        (w.fair, w.fences) = (false, Some(Fences::new(seed)));
        w.restores = seed.is_multiple_of(2).then(|| Restores::new(false));
    }
    if DEFRAGS.contains(&seed) || HISTORY.contains(&seed) {
        w.server = Server::new([1, 2, 3, 3, 3, 3, 5][seed as usize % 7], seed % 11 == 5);
        (profile.by_hand, profile.end_of_cluster) = (false, false);
        // Before the cluster settles, so that the operator's cache has it.
        if HISTORY.contains(&seed) {
            w.server.edit_cluster(|c| c.view.never_compacts = seed % 8 == 5);
            if seed % 4 == 2 {
                w.limit_memory();
            }
        }
        fair(&mut w);
        (w.fair, w.defrags) = (false, Some(Defrags::default()));
    }
    if HISTORY.contains(&seed) {
        w.clients =
            Some(Clients { recorded: seed.is_multiple_of(3).then_some(0), fill_memory: seed % 4 == 2 });
    }
    if EDITS.contains(&seed) || SLOW.contains(&seed) {
        // A restart of one of two voters is an outage, and so is that of a member in memory without a quorum.
        let outages = seed % 2 == 1;
        let replicas =
            [3, 3, 5, 3, if outages { 1 } else { 3 }, if outages { 2 } else { 4 }][(seed / 2 % 6) as usize];
        w.server = Server::new(replicas, !outages && seed % 7 == 5);
        w.server.with_real_sizes();
        if (seed / 12).is_multiple_of(3) {
            w.calendar = Some(Calendar::default());
            w.server.edit_cluster(|c| c.view.evacuate_after = Some(EVACUATE_AFTER));
        }
        (profile.calm, w.lost_node_after, w.tempts) = (true, None, None);
        fair(&mut w);
        w.begin_edits(outages, seed / 12 % 3 == 2);
        if SLOW.contains(&seed) {
            profile.steps /= 3;
            w.slow_down();
        }
        w.fair = false;
    }
    if NODES.contains(&seed) {
        w.server = Server::new([3, 3, 3, 5, 3, 2, 4][seed as usize % 7], seed % 11 == 5);
        (profile.calm, w.lost_node_after, w.tempts) = (true, None, None);
        w.pool = Some(Pool::new(&mut w.chance));
        fair(&mut w);
        w.fair = false;
    }
    let all: Vec<u64> = (0..profile.steps).collect();
    let mut steps = vec![];
    for n in only.unwrap_or(&all) {
        w.chance = Chance::new(seed ^ n.wrapping_add(1).rotate_left(40));
        w.lag = Chance::new(!seed ^ n.rotate_left(40));
        steps.push(*n);
        step(&mut w, &profile);
        w.reissue(*n);
        w.switch();
        w.disaster();
        w.rotate();
        w.restore();
        w.fence();
        w.fragment();
        w.write_history();
        w.edit();
        w.change_nodes();
        if w.violation.is_some() {
            break;
        }
    }
    w.rest_nodes();
    w.replace_nodes();
    let mut converged = None;
    if w.violation.is_none() {
        w.chance = Chance::new(seed);
        // Some writes need more calm than the random steps leave, such as an eviction or the Pod of a recovery. No random crash
        // meets those, so here the operator crashes once in every kind of write.
        if seed % 8 == 1 {
            w.dies_in = [&ApiCall::NAMES[..], &ApiCall::OF_RESTORES].concat();
        }
        converged = fair(&mut w);
        if converged.is_some() && w.violation.is_none() && w.end_pause(seed) {
            converged = fair(&mut w);
        }
    }
    outcome(w, steps, converged)
}

fn outcome(w: World, steps: Vec<u64>, converged: Option<u64>) -> Outcome {
    let story = w.story.map(Story::text).unwrap_or_default();
    Outcome { violation: w.violation, coverage: w.coverage, story, steps, converged }
}

/// The schedule of a seed, told to a person. Of one that breaks a property, only the steps that it takes to break one.
pub(crate) fn story(seed: u64, mutant: Option<Mutant>) -> String {
    let first = run(seed, mutant);
    if first.violation.is_none() {
        return replay(seed, mutant, None, true).story;
    }
    let (all, mut kept) = (first.steps.len(), first.steps);
    let mut size = kept.len().div_ceil(2);
    while size > 0 {
        let (before, mut from) = (kept.len(), 0);
        while from < kept.len() {
            let mut fewer = kept.clone();
            fewer.drain(from..(from + size).min(kept.len()));
            let shorter = replay(seed, mutant, Some(&fewer), false);
            if shorter.violation.is_some() {
                kept = shorter.steps;
            } else {
                from += size;
            }
        }
        // Once more at the smallest size, for as long as that still finds something.
        size = if size == 1 && kept.len() < before { 1 } else { size / 2 };
    }
    let story = replay(seed, mutant, Some(&kept), true).story;
    format!("{} of {all} steps are enough to break a property:\n{story}", kept.len())
}

pub(crate) fn step(w: &mut World, profile: &Profile) {
    let ms = match w.chance.below(40) {
        0 => 4_000 + w.chance.below(6_000),
        1..6 => w.chance.below(2_000),
        _ => w.chance.below(150),
    };
    w.pass(ms);
    let by_chance = w.chance.below(100);
    // A planted fault that shows only in a rare moment gets more of such moments.
    let what = match (w.tempts, by_chance) {
        // Stores that are behind, and what a former life has sent.
        (Some(Mutant::ReadSkipped), 48..58) if w.chance.percent(60) => 92,
        // The membership moves while somebody is on the way into it.
        (Some(Mutant::FrozenJoinList), 58..80) if w.replace_beside_a_joiner() => return,
        _ => by_chance,
    };
    match what {
        0..48 => operator(w),
        48..58 => sync(w),
        58..84 => world(w),
        84..92 => {
            // Everything that would happen in a quiet second.
            let now_and_then = w.chance.below(3);
            for _ in 0..=now_and_then {
                round(w);
            }
        }
        92..94 => crash(w),
        94 => with(w, |op, w| {
            if let Some(guard) = &mut op.guard {
                guard.stray_question(w);
            }
        }),
        _ if profile.calm => operator(w),
        _ => w.fault(profile),
    }
}

/// Runs `f` on the operator, starting one if there is none. A fresh operator's first lists are
/// consistent reads, so its stores start out true, one kind after the other.
fn with<T>(w: &mut World, f: impl FnOnce(&mut Operator, &mut World) -> T) -> T {
    let mut operator = w.operator.take().unwrap_or_else(|| {
        w.log(|| "operator: starts".into());
        w.observe(Event::OperatorStarted);
        Operator::new(w.now, w.lost_node_after)
    });
    let slow_writes = w.has_slow_writes() && w.mutant != Some(Mutant::SlowWritesIgnored);
    operator.memory.set_slow_writes(slow_writes);
    operator.guard.iter_mut().for_each(|guard| guard.machine.memory.slow_writes = slow_writes);
    let result = f(&mut operator, w);
    w.operator = Some(operator);
    result
}

fn operator(w: &mut World) {
    with(w, |op, w| {
        let what = w.chance.below(10);
        let times = 1 + w.chance.below(3);
        match what {
            0..3 => {
                for _ in 0..times {
                    op.supervise(w);
                }
                op.maintain(w);
            }
            3..6 => {
                for _ in 0..=times {
                    op.guard_step(w);
                }
            }
            _ => {
                let all = op.actors();
                let Some(m) = w.chance.pick(&all) else { return };
                if w.chance.percent(60) {
                    op.probe_member(w, m);
                }
                for _ in 0..times {
                    op.act_member(w, m);
                }
            }
        }
    });
}

fn sync(w: &mut World) {
    with(w, |op, w| {
        if w.chance.percent(40) {
            (0..6).for_each(|kind| op.sync(w, kind));
        } else {
            let kind = w.chance.below(6);
            op.sync(w, kind);
        }
    });
}

fn world(w: &mut World) {
    if w.rewriter {
        w.server.rewrite();
    }
    match w.chance.below(10) {
        0..6 => {
            let all: Vec<usize> = w.server.pods.iter().map(|p| p.m).collect();
            if let Some(m) = w.chance.pick(&all) {
                w.kubelet(m);
            }
        }
        6..9 => {
            let announce = w.chance.percent(25);
            w.etcd.replicate(announce);
        }
        _ => {
            let now = w.now;
            w.server.collect_garbage(now);
            w.server.count_ready_pods();
        }
    }
}

/// The operator's process ends, perhaps in the middle of an effect that still lands.
pub(crate) fn crash(w: &mut World) {
    let Some(op) = w.operator.take() else { return };
    w.log(|| "operator: its process ends".into());
    w.age();
    w.start_yardstick_over();
    let mut writes = op.about_to_write();
    writes.retain(|call| !w.fair || w.dies_in.contains(&call.name()));
    if let Some(call) = w.chance.pick(&writes) {
        w.dies_in.retain(|name| *name != call.name());
        w.coverage.hit("crash in a write", call.name());
        match w.chance.below(3) {
            0 => w.coverage.hit("crash", "before a write"),
            1 => {
                w.coverage.hit("crash", "after a write");
                w.write(&call);
            }
            _ => {
                w.coverage.hit("crash", "with a write in flight");
                let lands = w.now + std::time::Duration::from_millis(w.chance.below(10_000));
                w.late_writes.push((lands, call));
            }
        }
        return;
    }
    if op.guard.as_ref().is_some_and(super::guard::Guard::about_to_call) {
        let fate = match w.chance.below(4) {
            0 => Fate::NotSent,
            1 => Fate::ReplyLost,
            2 => Fate::Late,
            _ => Fate::Dropped,
        };
        w.coverage.hit("crash in a call", super::world::fate_name(fate));
        op.send_and_die(w, fate);
        return;
    }
    w.coverage.hit("crash", "idle");
}

/// One fair round: every watch catches up, everybody gets a turn, the kubelet and etcd do theirs.
pub(crate) fn round(w: &mut World) -> bool {
    let dies = |op: &Operator, w: &World| {
        !w.dies_in.is_empty() && op.about_to_write().iter().any(|call| w.dies_in.contains(&call.name()))
    };
    let mut moved = with(w, |op, w| {
        let mut moved = false;
        (0..6).for_each(|kind| op.sync(w, kind));
        for _ in 0..3 {
            let (was_acting, has_moved) = (op.is_acting(), op.supervise(w));
            moved |= has_moved;
            if dies(op, w) {
                return true;
            }
            // The next step would decide the same.
            if w.fair && !was_acting && !has_moved {
                break;
            }
        }
        moved |= op.maintain(w);
        for m in op.actors() {
            // Who was granted a restart does not use it at once.
            if w.tempts == Some(Mutant::GrantLost) && w.chance.percent(50) {
                // An actor that is kept from its turn does not stand still.
                moved = true;
                continue;
            }
            moved |= op.probe_member(w, m);
            for _ in 0..2 {
                let (was_acting, has_moved) = (op.is_member_acting(m), op.act_member(w, m));
                moved |= has_moved;
                if dies(op, w) {
                    return true;
                }
                if w.fair && !was_acting && !has_moved {
                    break;
                }
            }
        }
        for _ in 0..4 {
            moved |= op.guard_step(w);
        }
        // Somebody asks for a restart while another one may still end its Pod.
        if let (Some(Mutant::GrantLost), Some(guard)) = (w.tempts, &mut op.guard)
            && w.is_rolling()
            && w.chance.percent(30)
        {
            guard.stray_question(w);
        }
        moved
    });
    if w.operator.as_ref().is_some_and(|op| dies(op, w)) {
        crash(w);
    }
    moved |= w.save_before_restore();
    let pods: Vec<usize> = w.server.pods.iter().map(|p| p.m).collect();
    for m in pods {
        moved |= w.kubelet(m);
    }
    let now = w.now;
    moved |= w.server.collect_garbage(now);
    w.server.count_ready_pods();
    if w.rewriter {
        w.server.rewrite();
    }
    let announce = w.fair || w.chance.percent(50);
    moved |= w.etcd.replicate(announce);
    w.etcd.settle();
    moved
}

/// Faults have stopped. Everything that the injected faults themselves did not make impossible
/// must come true, and then nothing may be written any more.
pub(crate) fn fair(w: &mut World) -> Option<u64> {
    w.fair = true;
    w.end_edits();
    w.end_history();
    w.let_the_switch_end();
    w.end_disaster();
    w.correct_the_secrets();
    w.log(|| "world: nothing goes wrong from now on".into());
    w.heal_nodes();
    w.cut_off = CutOff::Nobody;
    w.etcd.stuck = None;
    // A promotion that is still on its way may make a voter of a member whose memory has gone since.
    let promotes = |f: &super::world::Flight| {
        matches!(f.call, etcd_operator_core::guard::Call::Promote(_)) && (f.in_log || f.lands.is_some())
    };
    let calls =
        w.operator.as_ref().and_then(|op| op.guard.as_ref()).is_some_and(super::guard::Guard::about_to_call);
    let doomed = w.server.memory && (calls || w.flights.iter().any(promotes));
    let must = !w.ledger.by_hand
        && !doomed
        && !w.needs_a_person()
        && w.adoptable().unwrap_or_else(|| w.recoverable() || w.salvageable().is_some());
    let must = w.restore_if_lost(must);
    let (mut idle, mut has_waited) = (0, false);
    // A change of TLS or of a CA is several rollouts.
    let has_tls = w.server.cluster.iter().any(|c| c.view.tls.client.is_some() || c.view.tls.peer.is_some());
    let rounds = if has_tls || w.tls_transitions.is_some() || w.load.is_some() { 4 * ROUNDS } else { ROUNDS };
    for n in 0..rounds {
        // In the end everybody gets every turn.
        w.tempts = w.tempts.filter(|_| n < 100);
        let mut moved = round(w);
        w.check_harm();
        if w.load.is_some() {
            w.follow_advice();
        }
        if n % 6 == 5 {
            moved |= w.person()
                || w.person_tidies_up()
                || w.person_restores().unwrap_or_else(|| w.person_recovers());
        }
        if w.violation.is_some() {
            return None;
        }
        // Where nothing moves, only time can help: the 5 s rule, a doubt.
        idle = if moved || w.owes_writes() { 0 } else { idle + 1 };
        has_waited &= !moved;
        // Not at each round, or no turn of the guard would end in its time.
        let sent = on_their_way(w);
        // The backoff after a failed defragmentation starts at ten minutes. To a request, an hour without a reconcile would
        // mean that no operator runs.
        let is_requested = has_pending_request(w);
        let long = if w.has_alarm() && !is_requested { 3_600_000 } else { 60_000 };
        w.pass(if idle > 7 && idle % 3 == 0 { long } else { 1_500 });
        if on_their_way(w) < sent {
            // What was sent long ago has landed just now, and nobody has seen it yet.
            idle = 0;
        }
        // Such a Pod is replaced after `minReadySeconds`.
        let is_due = |p: &super::kube::PodObj| {
            w.server.member(p.m).is_some_and(|o| {
                p.view.made_from < o.view.pod_generation && (p.restored || !p.has_settings(&o.view.blueprint))
            })
        };
        let rests =
            || on_their_way(w) == 0 && w.unfinished().is_none() && !w.server.pods.iter().any(|p| is_due(p));
        // The operator tries a spec or a certificate again only after its backoff.
        let recorded = w.server.cluster.iter().map(|c| &c.view.recorded);
        let retries = recorded.flat_map(|r| {
            let of_spec = r.last_good.iter().filter_map(|good| Some(good.retry?.after));
            of_spec.chain(r.rejected.iter().map(|rejected| rejected.retry))
        });
        if let Some(retry) = retries.filter(|retry| idle > 28 && w.now < *retry).min() {
            w.pass(retry.0 - w.now.0);
            idle = 0;
            continue;
        }
        // Settings with which etcd has crashed must first run for ten minutes.
        if idle > 28 && w.last_good().is_some() && !std::mem::replace(&mut has_waited, true) {
            w.pass(600_000);
            idle = 0;
            continue;
        }
        // A request that cannot act has yet to expire.
        if idle > 3 && is_requested && rests() {
            w.pass(120_000);
            continue;
        }
        if idle > 28 || (idle > 3 && rests()) {
            let backoff = w.operator.as_ref().and_then(|op| op.maintenance.backoff);
            if let Some(end) = backoff.map(|(failed, length)| failed + length).filter(|end| w.now < *end) {
                w.pass(end.0 - w.now.0);
                idle = 0;
                continue;
            }
            let unfinished = w.unfinished();
            if let (Some(what), true) = (&unfinished, must) {
                let status = w.operator.as_mut().and_then(|op| op.status(w.now));
                w.violated(|| format!("it stands still and is not done: {what}. {status:?}"));
                return None;
            }
            if unfinished.is_none() {
                w.check_one_cluster();
                silence(w);
            }
            return (unfinished.is_none() && must).then_some(n);
        }
    }
    if must {
        let unfinished = w.unfinished();
        let status = w.operator.as_mut().and_then(|op| op.status(w.now));
        w.violated(|| format!("no rest after {rounds} fair rounds: {unfinished:?}. {status:?}"));
    }
    None
}

/// Whether a restore in place or a recovery is requested, and may still expire.
fn has_pending_request(w: &World) -> bool {
    let recorded = w.server.cluster.iter().map(|c| &c.view.recorded);
    recorded.flat_map(|r| r.restore_request.iter().chain(&r.recovery_request)).any(|r| r.expired.is_none())
}

/// How many writes and calls have been sent and have not ended yet.
fn on_their_way(w: &World) -> usize {
    w.late_writes.len() + w.flights.iter().filter(|f| f.lands.is_some()).count() + w.defrags_running()
}

/// A converged view yields no action.
fn silence(w: &mut World) {
    w.dies_in.clear();
    let (writes, version) = (w.server.writes, w.etcd.instances.iter().map(|i| i.version).sum::<u64>());
    let expiry = w.next_expiry();
    for _ in 0..5 {
        round(w);
        w.pass(60_000);
    }
    let after = (w.server.writes, w.etcd.instances.iter().map(|i| i.version).sum::<u64>());
    if after != (writes, version) && expiry.is_none_or(|expiry| expiry > w.now) {
        w.violated(|| "a converged cluster was written to".into());
    }
}
