//! The real Kubernetes adapter and cache on the fake API server. Each call of the actors gets a verb, by which it is
//! journalled and by which faults are injected.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    action::{Basis, ClusterAction, MemberAction},
    ids::{MemberName, Uid},
    kinds::defrag::{DefragQueue, Progress},
    login::{Password, StoredPasswords},
    nodes::NodesView,
    observed::{Endpoint, ObservedCluster},
    reason::Reason,
    reconcile::Recorded,
    situation::MemberFacts,
    spec::Target,
    status::Report,
    time::Time,
    view::{ClusterView, Presence},
    window::MaintenanceWindow,
};
use etcd_operator_kubernetes::{
    Kubernetes,
    access::{reader::Reader, secrets::Secrets, writer::Writer},
    cache::Stores,
    client::{error::ApiFailure, events::Events, limit::CallLimiter},
    leader::lease::Ownership,
    ports::{ActionFuture, ClusterKey, KubeReads, KubeWrites, MemberKey},
    resources::PodSettings,
};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    api_server::{ApiServer, is_watch},
    fake_api::FakeApi,
    faults::Fault,
    journal::Done,
    shared::Shared,
};

/// The time that a request takes to reach the API server, and the time that its response takes.
const LATENCY: Duration = Duration::from_millis(5);

tokio::task_local! {
    /// The call that the adapter sends its requests for, and its fault.
    static CALL: (Done, Option<Fault>);
}

pub(super) struct Adapter {
    real: Kubernetes,
    world: Arc<Shared>,
}

impl Adapter {
    /// Starts the cache of a new operator process.
    pub(super) fn start(api: &ApiServer, world: &Arc<Shared>) -> (Self, Stores) {
        let (client, calls) = (client(api, world, serve_call), CallLimiter::new(1_000, || {}));
        let stores = Stores::start(self::client(api, world, serve_cache), &[]);
        let real = Kubernetes::new(
            stores.clone(),
            Secrets::new(client.clone(), calls.clone(), &[], stores.clone()),
            Reader::new(client.clone(), calls.clone()),
            Writer::new(client, Ownership::without_lease(), calls).with_cache(stores.clone()),
            Events::start(FakeApi::default().client(), "operator".to_owned()),
            PodSettings { operator_image: Some("etcd-operator".to_owned()), ..PodSettings::default() },
        );
        (Self { real, world: world.clone() }, stores)
    }

    /// Journals a call, and injects the faults that keep it from sending a request. [`serve_call`] injects the others.
    fn call<T: 'static>(
        &self,
        verb: &'static str,
        cluster: &ClusterKey,
        member: &str,
        real: BoxFuture<'static, Result<T, ApiFailure>>,
    ) -> BoxFuture<'static, Result<T, ApiFailure>> {
        let world = self.world.clone();
        let call = Done { at: world.now(), cluster: cluster.name.clone(), verb, member: member.to_owned() };
        Box::pin(async move {
            let fault = {
                let state = &mut *world.lock();
                state.journal.begun.push(call.clone());
                let fault = state.faults.by_rule(verb, &call.cluster, Some(&call.member));
                fault.or_else(|| state.faults.api(&mut state.rng))
            };
            match fault {
                Some(Fault::Api(failure)) => {
                    sleep(LATENCY).await;
                    Err(failure)
                }
                Some(Fault::Panic) => world.inject_panic(),
                Some(Fault::Never) => std::future::pending().await,
                fault => CALL.scope((call, fault), real).await,
            }
        })
    }
}

type Answer = Result<Response<Body>, kube::Error>;

fn client<F: Future<Output = Answer> + Send + 'static>(
    api: &ApiServer,
    world: &Arc<Shared>,
    serve: fn(ApiServer, Arc<Shared>, Request<Body>) -> F,
) -> kube::Client {
    let (api, world) = (api.clone(), world.clone());
    kube::Client::new(tower::service_fn(move |request| serve(api.clone(), world.clone(), request)), "default")
}

/// A write or a live read.
async fn serve_call(api: ApiServer, world: Arc<Shared>, request: Request<Body>) -> Answer {
    let (call, fault) = CALL.try_with(Clone::clone).ok().unzip();
    let carry_out = async move {
        let is_write = request.method() != Method::GET && !request.uri().to_string().contains("dryRun");
        let response = api.serve(request).await?;
        if let Some(call) = call.filter(|_| is_write && response.status().is_success()) {
            let at = world.now();
            world.lock().journal.done.push(Done { at, ..call });
        }
        Ok(response)
    };
    sleep(LATENCY).await;
    let timeout = match fault.flatten() {
        Some(Fault::LostRequest(timeout)) => timeout,
        Some(Fault::LostAnswer(timeout)) => {
            carry_out.await?;
            timeout
        }
        Some(Fault::Late { answer, lands }) => {
            tokio::spawn(async move {
                sleep(lands).await;
                carry_out.await
            });
            answer
        }
        Some(Fault::Slow(delay)) => {
            sleep(delay).await;
            return carry_out.await;
        }
        _ => {
            let response = carry_out.await;
            sleep(LATENCY).await;
            return response;
        }
    };
    sleep(timeout).await;
    let status = json!({"kind": "Status", "status": "Failure", "code": 504, "message": "no answer came"});
    Ok(Response::builder().status(504).body(Body::from(status.to_string().into_bytes())).unwrap())
}

/// A list or a watch of the cache.
async fn serve_cache(api: ApiServer, world: Arc<Shared>, request: Request<Body>) -> Answer {
    if is_watch(&request) {
        return api.serve(request).await;
    }
    while world.lock().faults.unlisted.is_some_and(|plural| request.uri().path().ends_with(plural)) {
        sleep(Duration::from_millis(100)).await;
    }
    let response = api.serve(request).await?;
    let Some(stale) = world.lock().faults.stale_lists else { return Ok(response) };
    let mut list: Value = serde_json::from_slice(&response.into_body().collect_bytes().await?).unwrap();
    list["items"].as_array_mut().unwrap().retain_mut(stale);
    Ok(Response::new(Body::from(list.to_string().into_bytes())))
}

impl KubeReads for Adapter {
    fn owners(&self, namespace: &str, name: &str) -> Vec<ClusterKey> {
        self.real.owners(namespace, name)
    }

    fn looks_settled(&self, key: &ClusterKey) -> bool {
        self.real.looks_settled(key)
    }

    fn one_endpoint(&self, key: &ClusterKey) -> Presence<(Uid, Endpoint)> {
        self.real.one_endpoint(key)
    }

    fn subscribe(&self, key: &ClusterKey) {
        self.real.subscribe(key);
    }

    fn cluster(&self, key: &ClusterKey) -> Arc<ObservedCluster> {
        let observed = self.real.cluster(key);
        let state = &mut *self.world.lock();
        state.journal.sights += 1;
        if state.faults.clusters_unknown {
            let (cluster, members) = (Presence::Unknown, Vec::new());
            return Arc::new(ObservedCluster { cluster, members, ..ObservedCluster::clone(&observed) });
        }
        observed
    }

    fn has_member_version(&self, key: &MemberKey, resource_version: &str) -> bool {
        self.real.has_member_version(key, resource_version)
    }

    fn release(&self, key: &ClusterKey) {
        self.real.release(key);
    }

    fn defrag_queue(&self, key: &ClusterKey) -> DefragQueue {
        self.real.defrag_queue(key)
    }

    fn recorded(&self, key: &ClusterKey) -> BoxFuture<'static, Recorded> {
        self.real.recorded(key)
    }

    fn nodes(&self, key: &ClusterKey, observed: &ObservedCluster) -> Option<NodesView> {
        self.real.nodes(key, observed)
    }

    fn maintenance_window(&self, key: &ClusterKey, now: Time) -> MaintenanceWindow {
        self.real.maintenance_window(key, now)
    }

    fn live(
        &self,
        key: &ClusterKey,
        basis: Basis,
    ) -> BoxFuture<'static, Result<Arc<ObservedCluster>, ApiFailure>> {
        let verb = match basis {
            Basis::Cached => "ReadNothing",
            Basis::Data(_) => "ReadVolume",
            Basis::Members | Basis::Loss(_) => "ReadMembers",
            Basis::Cluster | Basis::Former => "ReadCluster",
        };
        self.call(verb, key, "", self.real.live(key, basis))
    }
}

impl KubeWrites for Adapter {
    fn has_slow_writes(&self) -> bool {
        self.real.has_slow_writes()
    }

    fn act(
        &self,
        key: &ClusterKey,
        action: ClusterAction,
        new_member: MemberName,
        target: Option<Target>,
    ) -> ActionFuture {
        let (verb, member) = match &action {
            ClusterAction::Create(_) | ClusterAction::Repair(_) => ("PutService", ""),
            ClusterAction::CreateMember { .. }
            | ClusterAction::PrepareMember
            | ClusterAction::CreateTrial { .. } => ("CreateMember", new_member.as_str()),
            ClusterAction::UpdateMember { name, .. } => ("UpdateMember", name.as_str()),
            ClusterAction::AdmitMember { name, .. } | ClusterAction::DeleteMember { name, .. } => {
                (action.name(), name.as_str())
            }
            _ => (action.name(), ""),
        };
        self.call(verb, key, member, self.real.act(key, action.clone(), new_member.clone(), target))
    }

    fn keep_passwords(
        &self,
        key: &ClusterKey,
        keep: StoredPasswords,
        accepted: Option<Password>,
    ) -> ActionFuture {
        self.call("KeepPasswords", key, "", self.real.keep_passwords(key, keep, accepted))
    }

    fn write_status(
        &self,
        key: &ClusterKey,
        seen: &ClusterView,
        report: &Report,
        now: Time,
    ) -> Option<ActionFuture> {
        self.world.panic_if_injected("SupervisorTurn", &key.name, None);
        Some(self.call("WriteStatus", key, "", self.real.write_status(key, seen, report, now)?))
    }

    fn act_member(&self, key: &MemberKey, action: MemberAction) -> ActionFuture {
        self.call(action.name(), &key.cluster, key.name.as_str(), self.real.act_member(key, action))
    }

    fn write_member_status(
        &self,
        key: &MemberKey,
        facts: &MemberFacts,
        trouble: Option<(Reason, String)>,
        now: Time,
    ) -> Option<ActionFuture> {
        self.world.panic_if_injected("MemberTurn", &key.cluster.name, Some(key.name.as_str()));
        let write = self.real.write_member_status(key, facts, trouble, now)?;
        Some(self.call("WriteMemberStatus", &key.cluster, key.name.as_str(), write))
    }

    fn write_defrag_status(
        &self,
        key: &ClusterKey,
        defrag: &Uid,
        progress: &Progress,
        now: Time,
    ) -> Option<ActionFuture> {
        let write = self.real.write_defrag_status(key, defrag, progress, now)?;
        Some(self.call("WriteDefragStatus", key, "", write))
    }

    fn exclude_from_service(&self, key: &ClusterKey, member: Option<MemberName>) -> ActionFuture {
        let name = member.as_ref().map_or("", MemberName::as_str);
        self.call("ExcludeFromService", key, name, self.real.exclude_from_service(key, member.clone()))
    }

    fn interrupt_snapshot(&self, key: &ClusterKey, snapshot: &str) -> ActionFuture {
        self.call("InterruptSnapshot", key, snapshot, self.real.interrupt_snapshot(key, snapshot))
    }

    fn publish_event(&self, key: &ClusterKey, reason: Reason, about: Option<&MemberName>, message: String) {
        self.world.lock().journal.told.push(format!("{}: {reason}: {message}", key.name));
        self.real.publish_event(key, reason, about, message);
    }
}
