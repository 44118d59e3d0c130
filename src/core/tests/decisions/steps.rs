//! Carries out a cluster's decisions on its situation, for tests that span several reconciles.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, Part},
    disk::MIB,
    etcd::{MemberStatus, Probe},
    situation::*,
    spec::Blueprint,
    view::*,
};

use crate::fixtures::*;

pub(crate) fn healthy(voters: u64) -> ClusterSituation {
    cluster(voters as usize, (0..voters).map(voter).collect())
}

/// Writes the status.
pub(crate) fn record(s: &mut ClusterSituation) {
    s.cluster.recorded = report(s).record;
}

/// Edits the spec, and writes the status.
pub(crate) fn edit(s: &mut ClusterSituation, change: impl FnOnce(&mut Blueprint)) {
    change(&mut s.cluster.blueprint);
    s.cluster.generation += 1;
    record(s);
}

/// Lets time pass, and writes the status.
pub(crate) fn pass(s: &mut ClusterSituation, seconds: u64) {
    s.now = s.now + Duration::from_secs(seconds);
    record(s);
}

/// What a new Pod gets.
pub(crate) fn target(s: &ClusterSituation) -> Blueprint {
    s.revision().unwrap().into_owned()
}

pub(crate) fn pod_of(m: &mut MemberFacts) -> &mut PodView {
    let Presence::Present(pod) = &mut m.pod else { panic!("it has no Pod") };
    pod
}

pub(crate) fn pvc_of(m: &mut MemberFacts) -> &mut PvcView {
    let Presence::Present(pvc) = &mut m.pvc else { panic!("it has no PVC") };
    pvc
}

fn statuses(s: &mut ClusterSituation) -> impl Iterator<Item = &mut MemberStatus> {
    s.members.iter_mut().filter_map(|m| match &mut m.probe {
        Probe::Answered { status, .. } => Some(status),
        _ => None,
    })
}

/// Every answering member reports a database of this size.
pub(crate) fn fill(s: &mut ClusterSituation, mib: u64) {
    statuses(s).for_each(|status| (status.db_size, status.db_size_in_use) = (mib * MIB, mib * MIB));
}

pub(crate) fn raise(s: &mut ClusterSituation, alarm: &str) {
    statuses(s).for_each(|status| status.errors = vec![format!("memberID:1 alarm:{alarm} ")]);
}

/// Makes the member one that was created with these settings.
pub(crate) fn create_with(m: &mut MemberFacts, blueprint: &Blueprint) {
    m.member.blueprint = blueprint.clone();
    let pvc = pvc_of(m);
    (pvc.requested, pvc.capacity, pvc.class) = (blueprint.size, blueprint.size, blueprint.class.clone());
}

/// Member `n` stops serving now.
pub(crate) fn stop(s: &mut ClusterSituation, n: usize, trouble: Option<PodFailure>) {
    let (m, now) = (&mut s.members[n], s.now);
    (m.probe, m.serving_since, m.no_progress_since) = (silent(), None, Some(s.now));
    m.crash_loop_at = Some(s.now + Duration::from_secs(60));
    let pod = pod_of(m);
    let is_injected = matches!(&trouble, Some(PodFailure::CannotStart(why)) if why.starts_with("injected"));
    pod.awaits_injected = is_injected.then(|| ("agent".into(), now));
    (pod.ready, pod.started, pod.trouble) = (false, trouble.is_none(), trouble);
}

/// Member `n` runs out of memory for the third time.
pub(crate) fn crash_loop(s: &mut ClusterSituation, n: usize) {
    stop(s, n, Some(PodFailure::OutOfMemory));
    s.members[n].crash_loop_at = Some(s.now);
}

/// Member `n` has served for long, and its restart is over.
pub(crate) fn serve(s: &mut ClusterSituation, n: usize) {
    let (well, m) = (voter(n as u64), &mut s.members[n]);
    if !m.probe.serves() {
        m.probe = well.probe;
    }
    (m.serving_since, m.no_progress_since, m.member.permit) = (well.serving_since, None, None);
    let pod = pod_of(m);
    (pod.ready, pod.started, pod.trouble, pod.awaits_injected) = (true, true, None, None);
}

/// The member that gets the next update.
pub(crate) fn next(s: &ClusterSituation) -> Option<usize> {
    let ClusterDecision::Act(ClusterAction::UpdateMember { name, .. }) = decide(s) else { return None };
    s.members.iter().position(|m| m.member.name == name)
}

/// Carries out the next update, which must be a restart, up to the creation of the new Pod. Returns the member.
pub(crate) fn restart(s: &mut ClusterSituation) -> usize {
    let ClusterDecision::Act(ClusterAction::UpdateMember {
        part: part @ (Part::Pod | Part::Irreversible | Part::Quota),
        permit,
        ..
    }) = decide(s)
    else {
        panic!("{:?}", decide(s))
    };
    let (n, wants) = (next(s).unwrap(), target(s));
    let member = &mut s.members[n].member;
    let own = Blueprint { quota: wants.quota, tls: wants.tls.clone(), ..member.blueprint.clone() };
    let wants = if part == Part::Pod { wants } else { own };
    member.blueprint =
        Blueprint { size: member.blueprint.size, class: member.blueprint.class.clone(), ..wants };
    let generation = member.generation + 1;
    (member.generation, member.pod_generation, member.permit) = (generation, generation, permit);
    member.restart.clone_from(&s.cluster.restart);
    let m = &mut s.members[n];
    m.no_progress_since = m.no_progress_since.and(Some(s.now));
    m.crash_loop_at = Some(s.now + Duration::from_secs(60));
    let pod = pod_of(m);
    (pod.uid, pod.made_from, pod.restarts) = (format!("pod{n}-{generation}").into(), generation, 0);
    n
}

/// Writes the status and carries out one action, which succeeds. Returns the action's name.
pub(crate) fn step(s: &mut ClusterSituation) -> Option<&'static str> {
    record(s);
    record(s);
    let ClusterDecision::Act(action) = decide(s) else { return None };
    let wants = target(s);
    match &action {
        ClusterAction::UpdateMember { part: Part::Size, .. } => {
            let n = next(s).unwrap();
            let grown = Blueprint { size: wants.size, ..s.members[n].member.blueprint.clone() };
            create_with(&mut s.members[n], &grown);
        }
        ClusterAction::UpdateMember { .. } => {
            let n = restart(s);
            serve(s, n);
        }
        ClusterAction::CreateMember { .. } => {
            let last = s.members.last().unwrap();
            let mut m = voter(last.member.recorded.member_id.unwrap().0 - id(0).0 + 1);
            if let (Probe::Answered { status, .. }, Some(copied)) = (&mut m.probe, last.probe.status()) {
                status.db_size = copied.db_size;
            }
            create_with(&mut m, &wants);
            s.members.push(m);
        }
        ClusterAction::DeleteMember { name, .. } => s.members.retain(|m| m.member.name != *name),
        ClusterAction::PutPdb { min_available, .. } => {
            s.pdb = PdbState::Present { min_available: *min_available, right: true };
        }
        other => panic!("{other:?}"),
    }
    s.list = cluster(0, s.members.clone()).list;
    Some(action.name())
}

/// Carries out actions until none is left. Returns how many members were restarted.
pub(crate) fn settle(s: &mut ClusterSituation) -> usize {
    let actions: Vec<&str> = std::iter::from_fn(|| step(s)).take(50).collect();
    assert!(actions.len() < 50, "{actions:?}");
    actions.iter().filter(|name| **name == "RollMember").count()
}

#[track_caller]
pub(crate) fn assert_has(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "{part}: {message}");
    }
}
