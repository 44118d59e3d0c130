//! The fake kubelet: scheduling, container starts, crashes, termination, and the garbage collector's delay.

use std::{net::IpAddr, sync::Arc, time::Duration};

use etcd_operator_core::{
    ids::Uid,
    observed::CLIENT_PORT,
    view::{JoinInstruction, PodFailure},
};

use super::{objects::Object, shared::Shared};

/// How long a container that ended waits for its next start.
const CRASH_BACK_OFF: Duration = Duration::from_secs(2);

/// The Pod settings with which etcd is killed at each start.
pub(crate) const TOO_LITTLE_MEMORY: &str = "too little memory";

/// From the create of a Pod to the last start of its process.
pub(crate) async fn run(shared: Arc<Shared>, name: String, uid: Uid) {
    let schedule = shared.lock().knobs.schedule;
    loop {
        tokio::time::sleep(schedule).await;
        let now = shared.now();
        let state = &mut *shared.lock();
        let n = state.next();
        let ip = IpAddr::from([10, (n >> 16) as u8, (n >> 8) as u8, n as u8]);
        let Some(pod) = state.truth.pods.get(&name).filter(|p| p.view.uid == uid) else { return };
        let unbound = state.truth.pvcs.get(&name).is_some_and(|p| p.view.class.as_deref() == Some("missing"));
        let roomless = unbound || state.roomless.contains(&pod.member.cluster.uid);
        state.edit_pod(now, &name, |p| {
            p.view.trouble = roomless.then(|| PodFailure::Unschedulable("0/3 nodes are available".into()));
            p.view.ip = (!roomless).then_some(ip);
            p.view.node = (!roomless).then(|| "node".into());
        });
        if !roomless {
            break;
        }
        shared.news.notify_one();
    }
    shared.news.notify_one();
    start(shared, name, uid).await;
}

/// Starts the container until its process stays.
pub(crate) async fn start(shared: Arc<Shared>, name: String, uid: Uid) {
    loop {
        let boot = shared.lock().knobs.boot;
        tokio::time::sleep(boot).await;
        let pause = match try_start(&shared, &name, &uid) {
            Some(pause) => pause,
            None => return,
        };
        shared.news.notify_one();
        tokio::time::sleep(pause).await;
    }
}

/// One start. Returns the pause before the next. None when there is no need of one.
fn try_start(shared: &Shared, name: &str, uid: &Uid) -> Option<Duration> {
    let now = shared.now();
    let state = &mut *shared.lock();
    let pod = state.truth.pods.get(name).filter(|p| p.view.uid == *uid && !p.view.deleting)?.clone();
    if pod.view.restore.is_some() {
        let done = state.fill(now, &pod);
        shared.news.notify_one();
        return (!done).then_some(CRASH_BACK_OFF);
    }
    if state.held.contains(name) || pod.view.instruction == Some(JoinInstruction::Wait) {
        return Some(Duration::from_millis(200));
    }
    if pod.settings == TOO_LITTLE_MEMORY {
        state.edit_pod(now, name, |p| {
            (p.view.trouble, p.view.restarts) = (Some(PodFailure::OutOfMemory), p.view.restarts + 1)
        });
        return Some(CRASH_BACK_OFF);
    }
    let ip = pod.view.ip?;
    let instruction: JoinInstruction = pod.view.instruction.clone()?;
    let Some(pvc) = state.truth.pvcs.get(name).cloned() else { return Some(CRASH_BACK_OFF) };
    let member = state.truth.members.get(&pod.member.uid).cloned()?;
    if pod.pvc_uid != pvc.view.uid || member.view.recorded.pvc_uid.as_ref() != Some(&pvc.view.uid) {
        state.violated(now, format!("{name} starts on another volume than the recorded"));
    }
    if matches!(instruction, JoinInstruction::New { .. })
        && state.etcd.instances.iter().any(|i| i.of == pod.member.cluster.uid)
        && !state.etcd.volumes.contains_key(&pvc.view.uid)
    {
        state.violated(now, format!("{name} forms a second cluster"));
    }
    let process = (uid.clone(), pod.member.name.clone(), pvc.view.uid.clone());
    let booted = state.etcd.boot(
        (ip, CLIENT_PORT).into(),
        process,
        &member.view.peer_url,
        &pod.member.cluster.uid,
        &instruction,
        now,
    );
    match booted {
        Ok(()) => {
            state.check_alone(now, &pod);
            state.edit_pod(now, name, |p| p.view.trouble = None);
            state.settle(now);
            shared.news.notify_one();
            None
        }
        Err(message) => {
            state.edit_pod(now, name, |p| p.view.trouble = Some(PodFailure::CrashLooping(message)));
            Some(CRASH_BACK_OFF)
        }
    }
}

/// The process of a member ends. It is started again unless it is held.
pub(crate) fn crash(shared: &Arc<Shared>, name: &str) {
    let now = shared.now();
    let restarted = {
        let state = &mut *shared.lock();
        let Some(pod) = state.truth.pods.get(name).cloned() else { return };
        state.etcd.processes.retain(|_, p| p.pod != pod.view.uid);
        state.settle(now);
        pod.view.uid
    };
    shared.news.notify_one();
    tokio::spawn(start(shared.clone(), name.to_owned(), restarted));
}

/// From the deletionTimestamp of a Pod to its end.
pub(crate) async fn terminate(shared: Arc<Shared>, name: String, uid: Uid) {
    let terminate = shared.lock().knobs.terminate;
    tokio::time::sleep(terminate).await;
    {
        let now = shared.now();
        let state = &mut *shared.lock();
        state.etcd.processes.retain(|_, p| p.pod != uid);
        if state.truth.pods.get(&name).is_some_and(|p| p.view.uid == uid) {
            state.put(now, Object::Pod(name, None));
        }
        state.settle(now);
    }
    shared.news.notify_one();
}

/// The garbage collector's and the kubelet's turn, a moment after a change by whomever.
pub(crate) async fn follow_up(shared: Arc<Shared>) {
    let collect = shared.lock().knobs.collect;
    tokio::time::sleep(collect).await;
    let ending: Vec<(String, Uid)> = {
        let now = shared.now();
        let state = &mut *shared.lock();
        state.settle(now);
        let deleting = state.truth.pods.iter().filter(|(_, p)| p.view.deleting);
        deleting.map(|(name, p)| (name.clone(), p.view.uid.clone())).collect()
    };
    shared.news.notify_one();
    for (name, uid) in ending {
        tokio::spawn(terminate(shared.clone(), name, uid));
    }
}
