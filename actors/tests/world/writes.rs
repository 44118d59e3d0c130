//! Writes to the fake Kubernetes API. The injected faults make them slow, fail, get lost or arrive late.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{ClusterAction, MemberAction},
    api::Outcome,
    condition::Condition,
    ids::{MemberName, PeerUrl, Uid},
    kinds::defrag::Progress,
    login::{Password, StoredPasswords},
    reason::Reason,
    record::MemberRecord,
    situation::MemberFacts,
    spec::Target,
    status::Report,
    time::{Time, timeouts},
    view::{ClusterView, JoinInstruction, MemberView, ObjectState, PdbState, PodView, PvcView, Restore},
};
use etcd_operator_kubernetes::{
    client::error::ApiFailure,
    ports::{ActionFuture, ClusterKey, KubeWrites, MemberKey},
};
use futures::future::BoxFuture;

use super::{
    faults::Fault,
    journal::Done,
    kubelet,
    objects::{MemberObj, Object, PdbObj, PodObj, PvcObj, ServiceObj},
    shared::{Shared, State},
};

/// Both ports to Kubernetes; the other one is in [`super::reads`].
pub(crate) struct FakeApi(pub(crate) Arc<Shared>);

type Change = Box<dyn FnOnce(&mut State, Time) -> Result<Outcome, ApiFailure> + Send>;

impl FakeApi {
    /// One API call: its delay, its fault, its effect at some moment in between.
    fn call(&self, verb: &'static str, cluster: &ClusterKey, member: &str, change: Change) -> ActionFuture {
        let shared = self.0.clone();
        let (cluster, member) = (cluster.name.clone(), member.to_owned());
        let fault = {
            let state = &mut *shared.lock();
            let fault = state.faults.by_rule(verb, &cluster, Some(&member));
            fault.or_else(|| state.faults.api(&mut state.rng))
        };
        Box::pin(async move {
            let half = {
                let state = &mut *shared.lock();
                let begun = Done { at: shared.now(), cluster: cluster.clone(), verb, member: member.clone() };
                state.journal.begun.push(begun);
                state.knobs.api / 2
            };
            let land = {
                let shared = shared.clone();
                move || land(&shared, verb, &cluster, &member, change)
            };
            let unknown = |after: Duration| async move {
                let after = after.min(timeouts::API_CALL);
                tokio::time::sleep(after).await;
                Err(ApiFailure::Ambiguous("no answer came".into()))
            };
            tokio::time::sleep(half).await;
            // What an answer carries is in the stores at once, as the real gate puts it there.
            let show = |(result, written)| {
                shared.show(written);
                result
            };
            match fault {
                Some(Fault::Panic | Fault::PanicInFlight(_)) => shared.inject_panic(),
                None | Some(Fault::Refuse(_)) => {
                    let landed = land();
                    tokio::time::sleep(half).await;
                    show(landed)
                }
                Some(Fault::Slow(d)) => {
                    tokio::time::sleep(d).await;
                    show(land())
                }
                Some(Fault::Api(failure)) => Err(failure),
                Some(Fault::LostRequest(after)) => unknown(after).await,
                Some(Fault::LostAnswer(after)) => {
                    let _ = land();
                    unknown(after).await
                }
                Some(Fault::Late { answer, lands }) => {
                    tokio::spawn(async move {
                        tokio::time::sleep(lands).await;
                        let _ = land();
                    });
                    unknown(answer).await
                }
                Some(Fault::Never) => std::future::pending().await,
            }
        })
    }

    /// A live read: fails as calls do, reads the truth.
    pub(super) fn read<T: Send + 'static>(
        &self,
        verb: &'static str,
        key: &ClusterKey,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, ApiFailure>> {
        let shared = self.0.clone();
        let called = self.call(verb, key, "", Box::new(|_, _| Ok(Outcome::Done)));
        Box::pin(async move {
            match called.await {
                Ok(_) => Ok(read(&shared.lock())),
                Err(ApiFailure::Ambiguous(why)) => Err(ApiFailure::Unreachable(why)),
                Err(failure) => Err(failure),
            }
        })
    }
}

/// The API server carries a call out. Returns what the answer carries of the objects, too.
fn land(
    shared: &Arc<Shared>,
    verb: &'static str,
    cluster: &str,
    member: &str,
    change: Change,
) -> (Result<Outcome, ApiFailure>, Vec<(u64, Object)>) {
    let now = shared.now();
    let (result, written) = {
        let state = &mut *shared.lock();
        state.written.clear();
        let result = change(state, now);
        let read = verb.starts_with("Read");
        if result == Ok(Outcome::Done) && !read {
            state.log(now, cluster, verb, member);
        }
        (result, std::mem::take(&mut state.written))
    };
    shared.news.notify_one();
    if result == Ok(Outcome::Done)
        && matches!(verb, "DeletePod" | "EvictPod" | "DeletePvc" | "Release" | "DeleteMember")
    {
        tokio::spawn(kubelet::follow_up(shared.clone()));
    }
    if result == Ok(Outcome::Done) && verb == "CreatePod" {
        let uid = shared.lock().truth.pods.get(member).map(|p| p.view.uid.clone());
        if let Some(uid) = uid {
            tokio::spawn(kubelet::run(shared.clone(), member.to_owned(), uid));
        }
    }
    // An eviction is answered without its Pod.
    (result, if verb == "EvictPod" { vec![] } else { written })
}

fn conflict() -> ApiFailure {
    ApiFailure::Conflict("the resourceVersion is another one".into())
}

/// A write to an EtcdMember that carries the resourceVersion which the store showed.
fn guarded(uid: Uid, rv: Option<u64>, change: impl FnOnce(&mut MemberObj, Time) + Send + 'static) -> Change {
    Box::new(move |state, now| {
        let Some(member) = state.truth.members.get(&uid) else { return Err(ApiFailure::NotFound) };
        if Some(member.rv) != rv {
            return Err(conflict());
        }
        state.edit_member(now, &uid, |m| change(m, now));
        Ok(Outcome::Done)
    })
}

impl KubeWrites for FakeApi {
    fn act(
        &self,
        key: &ClusterKey,
        action: ClusterAction,
        member_name: MemberName,
        _: Option<Target>,
    ) -> ActionFuture {
        let cluster = key.clone();
        let park = matches!(action, ClusterAction::ParkMember { .. });
        match action {
            ClusterAction::Create(object) | ClusterAction::Repair(object) => {
                let change = move |state: &mut State, now| {
                    let at = (cluster.uid.clone(), object);
                    let fine =
                        |s: &ServiceObj| matches!(s.state, ObjectState::Foreign | ObjectState::UpToDate);
                    if state.truth.services.get(&at).is_some_and(fine) {
                        return Ok(Outcome::Outdated);
                    }
                    let service = ServiceObj { cluster, state: ObjectState::UpToDate };
                    state.put(now, Object::Service(at, Some(service)));
                    Ok(Outcome::Done)
                };
                self.call("PutService", key, "", Box::new(change))
            }
            ClusterAction::PutPdb { min_available, .. } => {
                let rv = self.0.lock().stores.objects.budgets.get(&key.uid).map(|b| b.rv);
                let change = move |state: &mut State, now| put_budget(state, now, cluster, rv, min_available);
                self.call("PutBudget", key, "", Box::new(change))
            }
            ClusterAction::DeletePdb => {
                let change = move |state: &mut State, now| {
                    state.put(now, Object::Budget(cluster.uid, None));
                    Ok(Outcome::Done)
                };
                self.call("DeleteBudget", key, "", Box::new(change))
            }
            ClusterAction::PrepareMember => {
                let name = member_name.clone();
                let change =
                    move |state: &mut State, now| create_member(state, now, cluster, name, New::Waiting);
                self.call("CreateMember", key, member_name.as_str(), Box::new(change))
            }
            ClusterAction::AdmitMember { name, uid } => {
                let change = move |state: &mut State, now| {
                    if !state.truth.members.get(&uid).is_some_and(|m| m.view.stays()) {
                        return Ok(Outcome::Outdated);
                    }
                    state.edit_member(now, &uid, |m| m.view.waiting = false);
                    Ok(Outcome::Done)
                };
                self.call("AdmitMember", key, name.as_str(), Box::new(change))
            }
            ClusterAction::CreateMember { seed } => {
                let new = if seed { New::Seed } else { New::Joining };
                let name = member_name.clone();
                let change = move |state: &mut State, now| create_member(state, now, cluster, name, new);
                self.call("CreateMember", key, member_name.as_str(), Box::new(change))
            }
            ClusterAction::StageMember => {
                let shown = self.0.lock().stores.objects.clusters[&key.uid].view.recorded.in_place.clone();
                let name = shown.unwrap().member;
                let change =
                    move |state: &mut State, now| create_member(state, now, cluster, name, New::Staged);
                self.call("StageMember", key, "", Box::new(change))
            }
            ClusterAction::DeleteMember { name, uid, .. } => {
                let change = move |state: &mut State, now| {
                    if !state.truth.members.contains_key(&uid) {
                        return Ok(Outcome::Outdated);
                    }
                    state.edit_member(now, &uid, |m| {
                        m.view.deleting.get_or_insert(now);
                    });
                    Ok(Outcome::Done)
                };
                self.call("DeleteMember", key, name.as_str(), Box::new(change))
            }
            ClusterAction::ParkMember { name, uid } | ClusterAction::WakeMember { name, uid } => {
                let verb = if park { "ParkMember" } else { "WakeMember" };
                let change = move |state: &mut State, now| {
                    if !state.truth.members.contains_key(&uid) {
                        return Ok(Outcome::Outdated);
                    }
                    state.edit_member(now, &uid, |m| m.view.dormant = park);
                    Ok(Outcome::Done)
                };
                self.call(verb, key, name.as_str(), Box::new(change))
            }
            ClusterAction::UpdateMember { name, uid, permit, .. } => {
                let change = move |state: &mut State, now| {
                    let wanted = state
                        .truth
                        .clusters
                        .get(&cluster.uid)
                        .and_then(|c| Some(c.view.recorded.revision()?.into_owned()));
                    let Some(wanted) = wanted.filter(|_| state.truth.members.contains_key(&uid)) else {
                        return Ok(Outcome::Outdated);
                    };
                    state.edit_member(now, &uid, |m| {
                        m.view.generation += 1;
                        m.view.pod_generation = m.view.generation;
                        m.view.blueprint = wanted;
                        m.view.permit = permit;
                    });
                    Ok(Outcome::Done)
                };
                self.call("UpdateMember", key, name.as_str(), Box::new(change))
            }
            ClusterAction::Adopt { name, .. } => {
                let member = name.clone();
                let change = move |state: &mut State, now| {
                    let found =
                        state.truth.members.values().find(|m| m.view.name == name).map(|m| m.key.uid.clone());
                    let found = found.ok_or(ApiFailure::NotFound)?;
                    let instances = state.etcd.instances.iter_mut();
                    for instance in instances.filter(|i| i.members.iter().any(|m| m.name == name.0)) {
                        instance.of = cluster.uid.clone();
                    }
                    state.edit_member(now, &found, |m| {
                        (m.key.cluster, m.view.adopted, m.view.seed) = (cluster, true, false);
                    });
                    Ok(Outcome::Done)
                };
                self.call("AdoptMember", key, member.as_str(), Box::new(change))
            }
            ClusterAction::RemoveVoterLabel { name } => {
                let pod = name.clone();
                let change = move |state: &mut State, _| {
                    state.foreign_pods.remove(&pod);
                    Ok(Outcome::Done)
                };
                self.call("RemoveVoterLabel", key, name.as_str(), Box::new(change))
            }
            // No cluster of these tests has any.
            ClusterAction::PutCertificates(_)
            | ClusterAction::Sign(..)
            | ClusterAction::PutClientSecret(_)
            | ClusterAction::PutClientCertificate(_)
            | ClusterAction::PutCrl(_)
            | ClusterAction::GenerateRootSecret(_)
            | ClusterAction::PutJwtKey(_)
            | ClusterAction::DeleteClient(_)
            | ClusterAction::ConfigureService
            | ClusterAction::CloseService { .. }
            | ClusterAction::OpenService
            | ClusterAction::KeepPasswords(_)
            | ClusterAction::SetPassword(_)
            | ClusterAction::Downgrade(_)
            | ClusterAction::PadLog { .. } => {
                self.call(action.name(), key, "", Box::new(|_, _| Ok(Outcome::Outdated)))
            }
            ClusterAction::RepairMetadata(_) => {
                self.call("Tidy", key, "", Box::new(|_, _| Ok(Outcome::Done)))
            }
        }
    }

    fn keep_passwords(&self, key: &ClusterKey, _: StoredPasswords, _: Option<Password>) -> ActionFuture {
        self.call("KeepPasswords", key, "", Box::new(|_, _| Ok(Outcome::Outdated)))
    }

    fn write_status(
        &self,
        key: &ClusterKey,
        seen: &ClusterView,
        report: &Report,
        _: Time,
    ) -> Option<ActionFuture> {
        self.0.panic_if_injected("SupervisorTurn", &key.name, None);
        let (rv, new) = {
            let state = self.0.lock();
            let shown = state.stores.objects.clusters.get(&key.uid)?;
            if (shown.view.generation, &shown.view.recorded) != (seen.generation, &seen.recorded) {
                return Some(Box::pin(std::future::ready(Err(conflict()))));
            }
            let new = merged(shown.status.as_ref(), report);
            if shown.status.as_ref() == Some(&new) && shown.view.recorded == new.record {
                return None;
            }
            (shown.rv, new)
        };
        let uid = key.uid.clone();
        let change = move |state: &mut State, now| {
            let Some(mut cluster) = state.truth.clusters.get(&uid).cloned() else {
                return Err(ApiFailure::NotFound);
            };
            if cluster.rv != rv {
                return Err(conflict());
            }
            cluster.rv = state.next();
            cluster.view.recorded = new.record.clone();
            if let Some(root) = &mut cluster.view.root {
                root.was_enabled |= new.auth_enabled;
                root.users_ready =
                    new.users.as_ref().is_some_and(|users| users.reason == Reason::UsersApplied);
            }
            state.journal.statuses.push(new.clone());
            cluster.status = Some(new);
            state.put(now, Object::Cluster(uid, Some(cluster)));
            Ok(Outcome::Done)
        };
        Some(self.call("WriteStatus", key, "", Box::new(change)))
    }

    fn act_member(&self, key: &MemberKey, action: MemberAction) -> ActionFuture {
        let (member, name) = (key.clone(), key.name.as_str());
        let rv = self.0.lock().stores.objects.members.get(&key.uid).map(|m| m.rv);
        let call = |verb, change| self.call(verb, &key.cluster, name, change);
        match action {
            MemberAction::CreatePvc => call("CreatePvc", Box::new(|s, now| create_pvc(s, now, member))),
            MemberAction::RecordJoin { initial_cluster } => call(
                "RecordJoin",
                guarded(key.uid.clone(), rv, |m, _| m.view.initial_cluster = initial_cluster),
            ),
            MemberAction::Release => {
                call("Release", guarded(key.uid.clone(), rv, |m, _| m.view.finalizer = false))
            }
            MemberAction::CreatePod { instruction, pvc_uid, .. } => {
                call("CreatePod", Box::new(move |s, now| create_pod(s, now, member, instruction, pvc_uid)))
            }
            MemberAction::DryRunPod { .. } => call("DryRunPod", Box::new(|_, _| Ok(Outcome::Done))),
            MemberAction::CreateRecoveryPod { .. } => panic!("nobody asks for a recovery in this world"),
            MemberAction::PatchPod { pod_uid, instruction, voter_label } => {
                let rv = self.0.lock().stores.objects.pods.get(name).map(|p| p.rv);
                let name = name.to_owned();
                let change = move |state: &mut State, now| {
                    let Some(pod) = state.truth.pods.get(&name) else { return Err(ApiFailure::NotFound) };
                    if Some(pod.rv) != rv || pod.view.uid != pod_uid {
                        return Err(conflict());
                    }
                    state.edit_pod(now, &name, |p| {
                        p.view.instruction = Some(instruction);
                        p.view.voter_label = voter_label;
                        p.view.labels_correct = true;
                    });
                    Ok(Outcome::Done)
                };
                call("PatchPod", Box::new(change))
            }
            MemberAction::ClearPermit => {
                call("ClearPermit", guarded(key.uid.clone(), rv, |m, _| m.view.permit = None))
            }
            MemberAction::ClaimPvc { .. } => panic!("no PVC loses its owner here"),
            MemberAction::GrowPvc { .. } => panic!("sizes do not change here"),
            MemberAction::RecordRestore { .. } => {
                call("RecordRestore", guarded(key.uid.clone(), rv, |m, _| m.view.restores = false))
            }
            MemberAction::RepairMetadata(_) => call("Tidy", Box::new(|_, _| Ok(Outcome::Done))),
            MemberAction::DeletePod { pod_uid, ready, .. } => {
                let pod = self.0.lock().stores.objects.pods.get(name).cloned();
                if !ready && pod.as_ref().is_some_and(|p| p.view.ready) {
                    return Box::pin(async { Ok(Outcome::Outdated) });
                }
                let rv = pod.map(|p| p.rv);
                call("DeletePod", end_pod(name, pod_uid, rv))
            }
            MemberAction::EvictPod { pod_uid, .. } => call("EvictPod", end_pod(name, pod_uid, None)),
            MemberAction::PatchPvc { ref pvc_uid } | MemberAction::LeavePvcBehind { ref pvc_uid } => {
                let (name, pvc_uid) = (name.to_owned(), pvc_uid.clone());
                let leaves = matches!(action, MemberAction::LeavePvcBehind { .. });
                let change = move |state: &mut State, now| {
                    let Some(mut pvc) =
                        state.truth.pvcs.get(&name).filter(|p| p.view.uid == pvc_uid).cloned()
                    else {
                        return Ok(Outcome::Outdated);
                    };
                    (pvc.view.labels_correct, pvc.view.left_behind) = (true, pvc.view.left_behind || leaves);
                    pvc.rv = state.next();
                    state.put(now, Object::Pvc(name, Some(pvc)));
                    Ok(Outcome::Done)
                };
                call("PatchPvc", Box::new(change))
            }
            MemberAction::DeletePvc { pvc_uid } => {
                let change = move |state: &mut State, now| delete_pvc(state, now, member, pvc_uid);
                call("DeletePvc", Box::new(change))
            }
        }
    }

    fn write_member_status(
        &self,
        key: &MemberKey,
        facts: &MemberFacts,
        trouble: Option<(Reason, String)>,
        _: Time,
    ) -> Option<ActionFuture> {
        self.0.panic_if_injected("MemberTurn", &key.cluster.name, Some(key.name.as_str()));
        let record: MemberRecord = facts.member.recorded.clone();
        let rv = {
            let state = self.0.lock();
            let shown = state.stores.objects.members.get(&key.uid)?;
            if shown.view.recorded == record && shown.trouble == trouble {
                return None;
            }
            shown.rv
        };
        let change = guarded(key.uid.clone(), Some(rv), move |m, _| {
            m.view.recorded = record;
            m.trouble = trouble;
        });
        Some(self.call("WriteMemberStatus", &key.cluster, key.name.as_str(), change))
    }

    fn exclude_from_service(&self, key: &ClusterKey, member: Option<MemberName>) -> ActionFuture {
        let (uid, name) = (key.uid.clone(), member.clone().map(|member| member.0).unwrap_or_default());
        let change = move |state: &mut State, now| {
            let mut cluster = state.truth.clusters.get(&uid).cloned().ok_or(ApiFailure::NotFound)?;
            (cluster.view.client_service_excludes, cluster.rv) = (member, state.next());
            state.put(now, Object::Cluster(uid, Some(cluster)));
            Ok(Outcome::Done)
        };
        self.call("ExcludeFromService", key, &name, Box::new(change))
    }

    fn interrupt_snapshot(&self, key: &ClusterKey, snapshot: &str) -> ActionFuture {
        let change = |state: &mut State, _| {
            state.snapshot = None;
            Ok(Outcome::Done)
        };
        self.call("InterruptSnapshot", key, snapshot, Box::new(change))
    }

    fn write_defrag_status(
        &self,
        key: &ClusterKey,
        defrag: &Uid,
        progress: &Progress,
        _: Time,
    ) -> Option<ActionFuture> {
        let (uid, progress) = (defrag.clone(), progress.clone());
        let change = move |state: &mut State, _| {
            let found = state.defrags.iter_mut().find(|defrag| defrag.uid == uid);
            found.map(|defrag| defrag.status = progress).ok_or(ApiFailure::NotFound)?;
            Ok(Outcome::Done)
        };
        Some(self.call("WriteDefragStatus", key, "", Box::new(change)))
    }

    fn publish_event(&self, key: &ClusterKey, reason: Reason, _: Option<&MemberName>, note: String) {
        self.0.lock().journal.told.push(format!("{}: {reason}: {note}", key.name));
    }
}

/// The end of a Pod, if it still is as it was seen. An eviction does not say how it was seen.
fn end_pod(name: &str, uid: Uid, rv: Option<u64>) -> Change {
    let name = name.to_owned();
    Box::new(move |state, now| {
        let Some(pod) = state.truth.pods.get(&name).filter(|p| p.view.uid == uid) else {
            return Ok(Outcome::Outdated);
        };
        if rv.is_some_and(|rv| rv != pod.rv) {
            return Err(conflict());
        }
        state.edit_pod(now, &name, |p| p.view.deleting = true);
        Ok(Outcome::Done)
    })
}

/// What is not known leaves standing what was said before.
fn merged(old: Option<&Report>, new: &Report) -> Report {
    let Some(old) = old else { return new.clone() };
    let keep = |old: &Condition, new: &Condition| {
        if new.keeps_previous() { old.clone() } else { new.clone() }
    };
    Report {
        clients: new.clients.clone(),
        record: new.record.clone(),
        ready_members: new.ready_members.or(old.ready_members),
        broken_members: new.broken_members,
        leader: new.leader.clone().or(old.leader.clone()),
        // No write of its own, as in the real status.
        db_size: old.db_size.or(new.db_size),
        versions: old.versions.clone(),
        backups: new.backups.clone(),
        accepted: new.accepted,
        available: keep(&old.available, &new.available),
        progressing: keep(&old.progressing, &new.progressing),
        degraded: keep(&old.degraded, &new.degraded),
        spec_warnings: new.spec_warnings.clone(),
        certificates: new.certificates.clone(),
        auth_enabled: new.auth_enabled,
        users: match &new.users {
            Some(users) if users.keeps_previous() => old.users.clone(),
            users => users.clone(),
        },
        disruptions: match (&old.disruptions, &new.disruptions) {
            (Some(old), Some(new)) => Some(keep(old, new)),
            (old, new) => new.clone().or(old.clone()),
        },
    }
}

/// A create if the store showed none, else a patch of what it showed.
fn put_budget(
    state: &mut State,
    now: Time,
    cluster: ClusterKey,
    rv: Option<u64>,
    min_available: usize,
) -> Result<Outcome, ApiFailure> {
    let there = state.truth.budgets.get(&cluster.uid);
    if there.is_some_and(|b| b.state == PdbState::Foreign) {
        return Ok(Outcome::Outdated);
    }
    if rv.is_some() && there.map(|b| b.rv) != rv {
        return Err(conflict());
    }
    let budget = PdbObj {
        cluster: cluster.clone(),
        rv: state.next(),
        state: PdbState::Present { min_available, right: true },
        refuses: false,
    };
    state.put(now, Object::Budget(cluster.uid, Some(budget)));
    Ok(Outcome::Done)
}

#[derive(Clone, Copy, PartialEq)]
enum New {
    Seed,
    Staged,
    Joining,
    Waiting,
}

fn create_member(
    state: &mut State,
    now: Time,
    cluster: ClusterKey,
    name: MemberName,
    new: New,
) -> Result<Outcome, ApiFailure> {
    let (seed, restores) = (matches!(new, New::Seed | New::Staged), new == New::Staged);
    if !state.truth.clusters.contains_key(&cluster.uid) {
        return Err(ApiFailure::NotFound);
    }
    if state.truth.members.values().any(|m| m.view.name == name) {
        return Ok(Outcome::Outdated);
    }
    let spec = &state.truth.clusters[&cluster.uid].view;
    // The staged member of a restore gets the spec, which the old members may be unable to follow.
    let revision = spec.recorded.revision().filter(|_| !restores);
    let blueprint = revision.as_deref().unwrap_or(&spec.blueprint).clone();
    let (rv, uid) = (state.next(), state.uid(name.as_str()));
    let peer_url = PeerUrl(format!("http://{name}.{}.{}.svc:2380", cluster.name, cluster.namespace));
    let view = MemberView {
        adopted: false,
        name: name.clone(),
        uid: uid.clone(),
        seed_cluster_id: super::etcd::founded_at(&peer_url),
        restored: None,
        peer_url,
        seed,
        waiting: new == New::Waiting,
        dormant: false,
        memory: false,
        blueprint,
        generation: 1,
        pod_generation: 0,
        metadata_generation: 0,
        restart: None,
        restores,
        permit: None,
        initial_cluster: String::new(),
        created: now,
        deleting: None,
        finalizer: true,
        recorded: MemberRecord::default(),
    };
    let key = MemberKey { cluster, name, uid: uid.clone() };
    state.put(now, Object::Member(uid, Some(MemberObj { key, rv, view, trouble: None })));
    Ok(Outcome::Done)
}

fn create_pvc(state: &mut State, now: Time, member: MemberKey) -> Result<Outcome, ApiFailure> {
    if state.truth.pvcs.contains_key(member.name.as_str()) {
        return Ok(Outcome::Outdated);
    }
    if !state.truth.members.contains_key(&member.uid) {
        return Err(ApiFailure::NotFound);
    }
    let (rv, uid) = (state.next(), state.uid("pvc"));
    let class = state.truth.members[&member.uid].view.blueprint.class.clone();
    let view = PvcView {
        uid,
        ours: true,
        claimed: true,
        cluster_id: None,
        recovered: None,
        left_behind: false,
        deleting: false,
        labels_correct: true,
        requested: None,
        capacity: None,
        class: Some(class.unwrap_or_else(|| "standard".into())),
        resize_pending: None,
    };
    state.put(now, Object::Pvc(member.name.0.clone(), Some(PvcObj { member, rv, view })));
    Ok(Outcome::Done)
}

fn delete_pvc(state: &mut State, now: Time, member: MemberKey, pvc_uid: Uid) -> Result<Outcome, ApiFailure> {
    let name = member.name.0;
    let Some(mut pvc) = state.truth.pvcs.get(&name).filter(|p| p.view.uid == pvc_uid).cloned() else {
        return Ok(Outcome::Outdated);
    };
    let listed = state.etcd.volumes.get(&pvc_uid).is_some_and(|(instance, id)| {
        state.etcd.instances[*instance].members.iter().any(|m| m.id == *id) && !state.is_given_up(*instance)
    });
    if listed && state.truth.clusters.contains_key(&member.cluster.uid) {
        state.violated(now, format!("the PVC of {name} is deleted while etcd lists it"));
    }
    pvc.view.deleting = true;
    pvc.rv = state.next();
    state.put(now, Object::Pvc(name, Some(pvc)));
    Ok(Outcome::Done)
}

fn create_pod(
    state: &mut State,
    now: Time,
    member: MemberKey,
    instruction: JoinInstruction,
    pvc_uid: Option<Uid>,
) -> Result<Outcome, ApiFailure> {
    let name = member.name.0.clone();
    let Some(pvc_uid) = pvc_uid else { panic!("these clusters keep their data on volumes") };
    if state.truth.pvcs.get(&name).is_none_or(|p| p.view.uid != pvc_uid) {
        return Ok(Outcome::Outdated);
    }
    if state.truth.pods.contains_key(&name) {
        return Ok(Outcome::Outdated);
    }
    if !state.truth.members.contains_key(&member.uid) {
        return Err(ApiFailure::NotFound);
    }
    let (rv, uid) = (state.next(), state.uid("pod"));
    let fills = state.truth.members[&member.uid].view.restores && instruction.state() == "new";
    let blueprint = state.truth.members[&member.uid].view.blueprint.clone();
    let view = PodView {
        quota: Some(blueprint.quota),
        uid,
        ours: true,
        created: Time(0),
        deleting: false,
        ended: false,
        ip: None,
        node: None,
        zone: None,
        started: false,
        ready: false,
        voter_label: false,
        labels_correct: true,
        instruction: Some(instruction),
        trouble: None,
        running: false,
        outdated: false,
        matches_spec: false,
        gated: false,
        awaits_injected: None,
        jwt_key: None,
        last_revocation: None,
        data_dir: Some(".".to_owned()),
        restarts: 0,
        is_recovery: false,
        revision_not_raised: None,
        restoring_since: None,
        last_exit: None,
        restore: fills.then_some(Restore::Running),
        made_from: state.truth.members.get(&member.uid).map_or(0, |m| m.view.generation),
    };
    state.put(now, Object::Pod(name, Some(PodObj { member, rv, view, pvc_uid, settings: blueprint.pod })));
    Ok(Outcome::Done)
}
