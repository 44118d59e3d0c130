//! Schedules in which a user turns TLS on and off at any moment, among all other faults. Models which members can dial each
//! other, as in real etcd.

use std::mem::swap;

use etcd_operator_core::{
    certificates::{MemberTls, Port, PortView, Source, TlsView},
    ids::PeerUrl,
    stage::Stage,
    status::Report,
};

use super::{
    certificates::issued,
    kube::{M, Server, url_of},
    schedule::round,
    world::World,
};

/// The first seed of these schedules.
pub(crate) const FIRST: u64 = 1_000_000_000_000;

fn secure_url(m: M) -> PeerUrl {
    PeerUrl(url_of(m).0.replace("http:", "https:"))
}

pub(crate) fn both_urls(m: M) -> PeerUrl {
    PeerUrl(format!("{},{}", url_of(m), secure_url(m)))
}

/// The peer URL of a member with these certificates.
pub(crate) fn url_for(m: M, tls: &MemberTls) -> PeerUrl {
    match tls.stage(Port::Peer) {
        Stage::Plain => url_of(m),
        Stage::ListensPlain | Stage::ListensTls => both_urls(m),
        _ => secure_url(m),
    }
}

/// Lets the cluster begin plain, with TLS or with `--peer-auto-tls`. Returns the Secrets that its spec does not name.
pub(crate) fn begin(seed: u64, server: &mut Server) -> Option<TlsView> {
    if seed < FIRST {
        return None;
    }
    server.with_certificates();
    let Source::Usable(copy) = issued(0) else { return None };
    let copies = [("a".to_owned(), Some(copy)), ("b".to_owned(), None)].into();
    let client = Some(PortView { secret: "s".into(), source: issued(0), copies, ..PortView::default() });
    let mut unnamed = TlsView { client, ..TlsView::default() };
    server.edit_cluster(|c| match seed % 4 {
        0 => swap(&mut c.view.tls.client, &mut unnamed.client),
        n => {
            unnamed.peer = c.view.tls.peer.take();
            c.view.tls.peer_auto = n == 1;
        }
    });
    server.edit_cluster(|c| c.view.tls.may_turn_off = Port::ALL.to_vec());
    Some(unnamed)
}

/// The report of an operator that leaves out the first pass.
pub(crate) fn skip_a_stage(mut report: Report) -> Report {
    if let Some(target) = &mut report.record.target
        && target.blueprint.tls.peer_stage == Some(Stage::ListensPlain)
    {
        target.blueprint.tls.peer_stage = Some(Stage::ListensTls);
    }
    report
}

/// Whether a process on the stage `one` gets through to member `m`, which is on `other` and is listed at `listed`. Whether
/// certificates fit their bundles is checked apart.
fn dials(one: Stage, other: Stage, m: M, listed: &PeerUrl) -> bool {
    if matches!(other, Stage::Plain | Stage::ListensPlain) {
        return listed.meets(&url_of(m));
    }
    let accepts = |who: Stage, whom: Stage| {
        matches!(who, Stage::Auto | Stage::Unverified) || (who.has_certificates() && whom.has_certificates())
    };
    listed.meets(&secure_url(m)) && accepts(one, other) && accepts(other, one)
}

impl World {
    /// The user's part of a step. Passes need more calm than other schedules have, or no fault would meet the later ones.
    pub(crate) fn switch(&mut self) {
        let Some(unnamed) = &mut self.tls_transitions else { return };
        let Some(cluster) = self.server.cluster.clone() else { return };
        let what = self.chance.below(150);
        if what >= 6 || cluster.view.recorded.cluster_id.is_none() {
            if what >= 50 {
                round(self);
                self.pass(700);
            }
            return;
        }
        let mut tls = cluster.view.tls.clone();
        match what {
            0 | 1 => swap(&mut tls.peer, &mut unnamed.peer),
            2 | 3 => swap(&mut tls.client, &mut unnamed.client),
            4 => tls.clients_use = Some(Stage::Tls),
            _ => tls.clients_use = Some(Stage::Plain),
        }
        if cluster.view.recorded.tls_pass.is_some() {
            self.coverage.hit("TLS", "edited during a pass");
        }
        let (peer, client, used) = (tls.peer.is_some(), tls.client.is_some(), tls.clients_use);
        self.log(|| format!("user: peer TLS {peer}, client TLS {client}, clients use {used:?}"));
        self.server.edit_cluster(|c| c.view.tls = tls);
    }

    /// The user has moved the clients, and allows restarts.
    pub(crate) fn let_the_switch_end(&mut self) {
        if self.tls_transitions.is_some() {
            self.server.edit_cluster(|c| {
                c.view.is_rolling_update = true;
                c.view.tls.clients_use =
                    Some(if c.view.tls.client.is_some() { Stage::Tls } else { Stage::Plain });
            });
        }
    }

    /// Every member that runs can dial every other one, and one kind of client connection reaches them all.
    pub(crate) fn check_stages(&mut self) {
        if self.tls_transitions.is_none() {
            return;
        }
        let Some(index) = self.main_instance() else { return };
        let instance = &self.etcd.instances[index];
        let members =
            self.etcd.processes.iter().filter(|p| p.instance == index && instance.by_id(p.id).is_some());
        let running: Vec<(M, [Stage; 2], PeerUrl)> = members
            .filter_map(|p| {
                let pod = self.server.pods.iter().find(|pod| pod.view.uid == p.pod)?;
                Some((p.m, pod.made_from.tls.stages(), instance.url(p.m)))
            })
            .collect();
        for (a, [client, one], _) in &running {
            for (b, [other_client, other], listed) in running.iter().filter(|(b, ..)| a != b) {
                if !dials(*one, *other, *b, listed) {
                    self.violated(|| format!("m{a} on {one:?} cannot dial m{b} on {other:?} at {listed}"));
                }
                match (client, other_client) {
                    (Stage::Plain, Stage::Tls) => {
                        self.violated(|| format!("no client reaches m{a} and m{b}"))
                    }
                    (Stage::Both, Stage::Tls) => self.coverage.hit("TLS", "client ports differ"),
                    _ => {}
                }
                match (one, other) {
                    (Stage::ListensPlain, Stage::ListensTls) => self.coverage.hit("TLS", "listeners differ"),
                    (Stage::Unverified, Stage::Tls) => self.coverage.hit("TLS", "only some verify"),
                    _ => {}
                }
            }
        }
    }

    /// What keeps TLS from being as the spec says.
    pub(crate) fn unswitched(&self) -> Option<String> {
        self.tls_transitions.as_ref()?;
        let (view, has) = (&self.server.cluster.as_ref()?.view, self.server.target()?.tls);
        let instance = &self.etcd.instances[self.main_instance()?];
        let done = view.recorded.tls_pass.is_none()
            && !has.is_transitioning()
            && Port::ALL.iter().all(|port| has.port(*port).is_some() == view.tls.port(*port).is_some())
            && instance.members.iter().all(|l| instance.url(l.m) == url_for(l.m, &has));
        (!done)
            .then(|| format!("members are on {:?}, in the pass {:?}", has.stages(), view.recorded.tls_pass))
    }
}
