//! A cluster is deleted or scaled to zero at any moment of a rollout, and starts again with another manifest. The manifest's TLS
//! holds from the first Pod, a bad setting is rolled back, and no other cluster forms beside the volumes.

use std::{ops::Range, sync::Arc};

use etcd_operator_core::{certificates::Port, record::ClusterRecord, stage::Stage, version::EtcdVersion};

use super::{
    calls::ApiCall,
    faults::Profile,
    kube::{CRASHES, M, Server},
    schedule::{fair, round, step},
    tls_transitions,
    world::World,
};

/// The seeds of these schedules.
pub(crate) const RECREATIONS: Range<u64> = 850_000_000_000..850_100_000_000;

/// Fair rounds of 1.5 s: two minutes and four starts of a Pod, as after any edit, and the operator's backoffs.
const ROUNDS: u64 = 160;

impl World {
    /// Returns the rounds that the cluster took to converge.
    pub(crate) fn play_recreation(&mut self, seed: u64) -> Option<u64> {
        let profile = Profile { calm: true, ..Profile::draw(self) };
        (self.server, self.rewriter) = (Server::new([1, 3, 3, 3, 2, 5][seed as usize % 6], false), false);
        (self.server.retains, self.lost_node_after, self.tempts) = (true, None, None);
        self.tls_transitions = tls_transitions::begin(tls_transitions::FIRST + seed / 6, &mut self.server);
        fair(self)?;
        let instance = self.main_instance()?;

        self.fair = false;
        if let Some(pod) = self.chance.pick(&["u", CRASHES]).filter(|_| self.chance.percent(50)) {
            self.log(|| format!("user: Pod settings {pod}"));
            self.server.edit_cluster(|c| c.view.blueprint.pod = pod.into());
        }
        for _ in 0..self.chance.below(200) {
            step(self, &profile);
            self.switch();
        }
        let is_bad = self.chance.percent(40);
        self.start_again(is_bad);
        for _ in 0..self.chance.below(300) {
            step(self, &profile);
        }

        self.fair = true;
        for m in Vec::from_iter(self.server.pvcs.iter().filter(|v| v.unlabelled).map(|v| v.m)) {
            self.log(|| format!("user: labels the PVC of m{m}"));
            self.server.edit_pvc(m, |v| v.unlabelled = false);
        }
        if !self.rounds_until(|w| w.main_instance() == Some(instance) && w.etcd.has_quorum(instance)) {
            let now = self.now;
            let status = self.operator.as_mut().and_then(|op| op.status(now));
            self.violated(|| format!("the data is not served again: {status:?}"));
        }
        if is_bad {
            self.coverage.hit("recreation", "a bad setting is rolled back");
            self.log(|| "user: corrects the spec".into());
            self.server.edit_cluster(|c| c.view.blueprint.pod = "v".into());
        }
        fair(self)
    }

    fn rounds_until(&mut self, holds: impl Fn(&World) -> bool) -> bool {
        (0..ROUNDS).any(|_| {
            round(self);
            self.pass(1_500);
            holds(self)
        })
    }

    /// Stops the cluster, and applies another manifest.
    fn start_again(&mut self, is_bad: bool) {
        let Some(before) = self.server.cluster.clone() else { return };
        let recorded = &before.view.recorded;
        let states = [
            (recorded.last_good.is_some(), "during a rollout"),
            (recorded.pause().is_some(), "during a rollback"),
            (recorded.tls_pass.is_some(), "during a TLS pass"),
        ];
        states.into_iter().filter(|(is, _)| *is).for_each(|(_, what)| self.coverage.hit("recreation", what));
        if self.chance.percent(30) {
            self.scale_to_zero();
        } else {
            self.delete_and_create();
        }

        let mut tls = before.view.tls.clone();
        let Some(unnamed) = &mut self.tls_transitions else { return };
        if self.chance.percent(70) {
            tls.client = tls.client.or(unnamed.client.take());
            tls.peer = tls.peer.or(unnamed.peer.take());
            tls.mutual = true;
        }
        let replicas = self.chance.pick(&[before.view.replicas, before.view.replicas, 1, 3, 5]).unwrap();
        let pod = if is_bad { CRASHES } else { self.chance.pick(&["t", "v"]).unwrap() };
        let version = Some(EtcdVersion::new(3, 6, if self.chance.percent(25) { 17 } else { 16 }));
        let ports = Port::ALL.map(|port| tls.port(port).is_some());
        self.log(|| format!("user: {replicas} replicas of {version:?} with {pod}, and TLS on {ports:?}"));
        // The copies of the certificates are retained, and may have been written since.
        self.server.edit_cluster(|c| {
            let (client, peer) = (c.view.tls.client.take(), c.view.tls.peer.take());
            c.view.tls = tls;
            c.view.tls.client = client.or(c.view.tls.client.take());
            c.view.tls.peer = peer.or(c.view.tls.peer.take());
            (c.view.blueprint.pod, c.view.blueprint.version) = (pod.into(), version);
        });
        self.set_replicas(replicas);
        self.ledger.starts_with = self.server.cluster.as_ref().map(|c| c.view.tls.clone());
    }

    fn scale_to_zero(&mut self) {
        self.coverage.hit("recreation", "scaled to zero");
        self.log(|| "user: replicas 0".into());
        self.set_replicas(0);
        if !self.rounds_until(|w| w.unpaused().is_none() && w.late_writes.is_empty()) {
            let left = self.unpaused();
            self.violated(|| format!("the cluster does not stop: {left:?}"));
        }
        // The status says so too.
        round(self);
    }

    /// The Pods may still be there, and the claims may have been made by hand.
    fn delete_and_create(&mut self) {
        self.coverage.hit("recreation", "deleted");
        self.record_revisions();
        self.delete_with_retain();
        // It takes longer than a call that has been sent.
        self.flights.retain(|flight| flight.in_log);
        self.late_writes.clear();
        for pod in self.server.pods.clone() {
            self.kill(&pod.view.uid);
            self.server.edit_pod(pod.m, |p| (p.view.deleting, p.view.ready) = (true, false));
        }
        if self.chance.percent(25) {
            self.coverage.hit("recreation", "claims without labels");
            self.log(|| "user: creates the PVCs again, without labels".into());
            self.server.pods.clear();
            for m in self.server.pvcs.iter().map(|v| v.m).collect::<Vec<M>>() {
                self.server.edit_pvc(m, |v| v.unlabelled = true);
            }
        }
        if let Some(cluster) = self.server.cluster.as_mut().map(Arc::make_mut) {
            (cluster.view.recorded, cluster.conditions) = (ClusterRecord::default(), 0);
        }
        self.new_supervisor();
    }

    /// No Pod has less TLS than the manifest with which its stopped cluster has started. Several members need a quorum before their
    /// peer port can close, and a rollback may take that back.
    pub(crate) fn check_protection(&mut self, call: &ApiCall) {
        let (Some(asked), ApiCall::CreatePod { m, blueprint, .. }) = (&mut self.ledger.starts_with, call)
        else {
            return;
        };
        let has = &blueprint.tls;
        let is_open = has.stage(Port::Client) != Stage::Tls || (asked.mutual && !has.mutual);
        let has_failed = self.server.cluster.as_ref().is_some_and(|c| {
            c.view.blueprint.pod == CRASHES
                || c.view.recorded.last_good.as_ref().is_some_and(|good| good.retry.is_some())
        });
        let is_first = self.server.member(*m).is_some_and(|o| o.view.permit.is_none());
        asked.peer.take_if(|_| has_failed);
        let has_plain_peers = has.stage(Port::Peer) == Stage::Plain && is_first;
        if (asked.client.is_some() && is_open) || (asked.peer.is_some() && has_plain_peers) {
            self.violated(|| format!("the Pod of m{m} has less TLS than the manifest: {has:?}"));
        } else if asked.client.is_some() {
            self.coverage.hit("recreation", "a port is closed");
        }
    }
}
