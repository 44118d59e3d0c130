//! Schedules in which certificates get wrong SANs and other chains, and CAs expire before their leaves, among other faults. A
//! connection between members lasts as long as both processes, and a new one needs a handshake.
//!
//! Properties: no step of the operator gives two members a certificate with which they cannot connect; and once the Secrets are
//! right, every member serves with them.

use std::{collections::BTreeSet, ops::Range};

use etcd_operator_core::{
    certificates::{Ca, Certificates, Port, PortView, Source},
    ids::{MemberId, Uid},
    time::Time,
};

use super::{
    certificates::{NEVER, RIGHT_DOMAIN},
    etcd::Process,
    kube::{M, Server},
    schedule::round,
    world::World,
};

/// The seeds of these schedules.
pub(crate) const ROTATIONS: Range<u64> = 700_000_000_000..700_100_000_000;

const HOUR: u64 = 3_600_000;

#[derive(Clone, Default)]
pub(crate) struct Rotations {
    /// The connections between members, by the Pods of caller and callee.
    connections: BTreeSet<(Uid, Uid)>,
    /// How many certificates and CAs were made.
    made: u64,
    /// Whether the operator could not check a certificate: one has expired, a member was alone or down, or a person deleted the Pods.
    unguarded: bool,
}

fn leaf(id: u64, ca: Ca, domain: &str, until: Time) -> Source {
    let (id, names, ca) = (format!("leaf {id}"), [domain.to_owned()].into(), BTreeSet::from([ca]));
    Source::Usable(Certificates {
        id,
        names,
        client_auth: true,
        from: Time(0),
        until,
        signed_by: ca.clone(),
        trusts: ca,
    })
}

fn ca(id: u64, until: Time) -> Ca {
    Ca { id: format!("CA {id}"), subject: String::new(), from: Time(0), until }
}

impl Server {
    /// Mutual TLS on both ports, with a CA that expires before its leaves.
    pub(crate) fn with_expiring_ca(&mut self, now: Time) {
        let copies = ["a", "b"].map(|copy| (copy.to_owned(), None)).into();
        let source = leaf(0, ca(0, Time(now.0 + 10 * HOUR)), RIGHT_DOMAIN, NEVER);
        self.edit_cluster(|c| c.view.tls.peer_in_dns = vec!["leaf 0".to_owned()]);
        let view = Some(PortView { secret: "s".into(), source, copies, ..PortView::default() });
        self.edit_cluster(|c| {
            (c.view.tls.client, c.view.tls.peer, c.view.tls.mutual) = (view.clone(), view, true)
        });
    }
}

impl World {
    /// The part of users and of time in a step. Rollouts need more calm than other schedules have.
    pub(crate) fn rotate(&mut self) {
        let Some(rotations) = &mut self.rotations else { return };
        rotations.made += 1;
        let (n, what) = (rotations.made, self.chance.below(120));
        let ports =
            [&Port::ALL[..], &Port::ALL, &[Port::Peer], &[Port::Client]][self.chance.below(4) as usize];
        let soon = Time(self.now.0 + [HOUR / 30, 10 * HOUR][self.chance.below(2) as usize]);
        let (event, new_ca, domain, until) = match what {
            0 => ("a renewal", None, RIGHT_DOMAIN, NEVER),
            1 => ("a chain that expires early", None, RIGHT_DOMAIN, soon),
            2 | 3 => ("a renewal with wrong SANs", None, "*.db.ns.svc.cluster.local", NEVER),
            4 => ("a new CA", Some(ca(n, soon)), RIGHT_DOMAIN, NEVER),
            5 => ("a new CA with wrong SANs", Some(ca(n, NEVER)), "*.db.ns.svc.cluster.local", NEVER),
            6 => {
                self.log(|| "world: half a day passes".into());
                return self.pass(12 * HOUR);
            }
            7..40 => return,
            _ => {
                round(self);
                return self.pass(4_000);
            }
        };
        self.coverage.hit("rotation", event);
        self.log(|| format!("user: {event} for {ports:?}, leaf {n}"));
        self.issue(ports, |ca| leaf(n, new_ca.clone().unwrap_or(ca), domain, until));
    }

    /// Writes the Secrets of these ports. `make` gets the CA that has signed until now.
    fn issue(&mut self, ports: &[Port], make: impl Fn(Ca) -> Source) {
        self.server.edit_cluster(|c| {
            let tls = &mut c.view.tls;
            for (port, view) in [(Port::Client, &mut tls.client), (Port::Peer, &mut tls.peer)] {
                let Some(view) = view.as_mut().filter(|_| ports.contains(&port)) else { continue };
                let Source::Usable(now) = &view.source else { continue };
                let mut source = make(now.signed_by.first().expect("it is signed").clone());
                if let Source::Usable(new) = &mut source {
                    new.id += port.name();
                    tls.peer_in_dns.extend(new.names.contains(RIGHT_DOMAIN).then(|| new.id.clone()));
                }
                view.source = source;
            }
        });
    }

    /// The user puts right what is wrong, with the same CA where that lives on, and ends the trust in the others.
    pub(crate) fn correct_the_secrets(&mut self) {
        let Some(n) = self.rotations.as_ref().map(|rotations| rotations.made + 1) else { return };
        self.log(|| "user: corrects the Secrets".into());
        self.issue(&Port::ALL, |old| {
            leaf(n, if old.until == NEVER { old } else { ca(n, NEVER) }, RIGHT_DOMAIN, NEVER)
        });
        let former = (0..n).map(|n| ca(n, NEVER).id).collect();
        self.server.edit_cluster(|c| (c.view.is_rolling_update, c.view.tls.distrusted) = (true, former));
    }

    /// Whether a new connection from one member to another succeeds.
    fn handshake(&self, from: &Process, to: &Process) -> bool {
        let (Some(caller), Some(callee)) =
            (self.bearer(&from.pod, Port::Peer), self.bearer(&to.pod, Port::Peer))
        else {
            return true;
        };
        caller.names.contains(RIGHT_DOMAIN)
            && callee.accepts(&caller, self.now)
            && caller.accepts(&callee, self.now)
    }

    /// Members make the connections that they lack. Those that reach the most of them can have a quorum.
    pub(crate) fn connect(&mut self, started: Option<&Uid>) {
        let Some(mut rotations) = self.rotations.take() else { return };
        let all = self.etcd.processes.clone();
        let lasts = |pod: &Uid| Some(pod) != started && all.iter().any(|p| p.pod == *pod);
        rotations.connections.retain(|(from, to)| lasts(from) && lasts(to));
        for (from, to) in all.iter().flat_map(|from| all.iter().map(move |to| (from, to))) {
            let pair = (from.pod.clone(), to.pod.clone());
            if from.pod != to.pod && !rotations.connections.contains(&pair) && self.handshake(from, to) {
                rotations.connections.insert(pair);
            }
        }
        // One direction is enough for etcd.
        let has = |from: &Process, to: &Process| {
            rotations.connections.contains(&(from.pod.clone(), to.pod.clone()))
        };
        let hears = |a: &Process, b: &Process| a.pod == b.pod || has(a, b) || has(b, a);
        let votes = |p: &&Process| self.etcd.instances[p.instance].by_id(p.id).is_some_and(|l| !l.learner);
        let hub = all
            .iter()
            .filter(votes)
            .max_by_key(|hub| all.iter().filter(votes).filter(|p| hears(hub, p)).count());
        for p in &mut self.etcd.processes {
            p.apart = hub.is_some_and(|hub| hub.instance == p.instance && !hears(hub, p));
        }
        if self.etcd.processes.iter().any(|p| p.apart) {
            self.coverage.hit("rotation", "a member cannot connect");
        }
        let expired = |copy: &Certificates| copy.has_expired(self.now);
        let cluster = self.server.cluster.as_ref().map(|c| &c.view);
        let ports = cluster.iter().flat_map(|c| Port::ALL.map(|port| c.tls.port(port))).flatten();
        let mut copies = ports.flat_map(|view| view.copies.values().flatten());
        rotations.unguarded |= copies.any(expired) || cluster.is_some_and(|c| !c.is_rolling_update);
        rotations.unguarded |=
            self.main_instance().is_none_or(|n| self.etcd.instances[n].voters().count() < 2);
        self.rotations = Some(rotations);
        self.etcd.settle();
    }

    /// The peers that this process's metrics call active.
    pub(crate) fn active_peers(&self, from: &Process) -> BTreeSet<MemberId> {
        let connected = |to: &&Process| {
            self.rotations
                .as_ref()
                .is_none_or(|r| r.connections.contains(&(from.pod.clone(), to.pod.clone())))
        };
        self.etcd
            .processes
            .iter()
            .filter(|to| to.instance == from.instance)
            .filter(connected)
            .map(|to| to.id)
            .collect()
    }

    /// Whether this process refuses every new client, the operator too.
    pub(crate) fn refuses_clients(&self, p: &Process) -> bool {
        self.rotations.is_some()
            && self.bearer(&p.pod, Port::Client).is_some_and(|has| has.has_expired(self.now))
    }

    /// Whether the others refuse a new member in this Pod.
    pub(crate) fn cannot_join(&self, pod: &Uid) -> bool {
        let refused = |has: &Certificates| !has.names.contains(RIGHT_DOMAIN) || has.has_expired(self.now);
        self.rotations.is_some() && self.certificates_of(pod, Port::Peer).is_some_and(refused)
    }

    /// Whether the operator is replacing certificates that have stopped working. It must not say so of others.
    pub(crate) fn is_repaired(&mut self) -> bool {
        let repairs = self.server.cluster.as_ref().is_some_and(|c| c.view.recorded.tls_repair.is_some());
        if repairs && !self.is_unguarded() {
            self.violated(|| "certificates that work are overwritten".into());
        }
        repairs
    }

    /// The spec of this member is about to change. One that is down may need that whatever its certificate, and is in no healthy pair.
    pub(crate) fn note_update(&mut self, m: M) {
        let down = self.server.pod(m).is_none_or(|pod| !pod.view.ready);
        self.rotations.iter_mut().for_each(|rotations| rotations.unguarded |= down);
    }

    pub(crate) fn is_unguarded(&self) -> bool {
        self.rotations.as_ref().is_some_and(|rotations| rotations.unguarded)
    }

    /// When the next certificate or CA in a copy expires, or has just done so.
    pub(crate) fn next_expiry(&self) -> Option<Time> {
        let tls = &self.server.cluster.as_ref()?.view.tls;
        let copies = Port::ALL
            .into_iter()
            .filter_map(|port| tls.port(port))
            .flat_map(|view| view.copies.values().flatten());
        copies
            .flat_map(|copy| copy.trusts.iter().map(|ca| ca.until).chain([copy.until]))
            .filter(|until| until.0 > self.now.0 - HOUR / 30)
            .min()
    }

    /// Wrong SANs reach one member at most.
    pub(super) fn check_names(&mut self) {
        if self.rotations.is_none() || self.is_unguarded() {
            return;
        }
        let wrong = |p: &&Process| {
            self.bearer(&p.pod, Port::Peer).is_some_and(|has| !has.names.contains(RIGHT_DOMAIN))
        };
        if let [one, other, ..] =
            self.etcd.processes.iter().filter(wrong).map(|p| p.m).collect::<Vec<_>>()[..]
        {
            self.violated(|| format!("m{one} and m{other} have SANs with which they cannot connect"));
        }
    }
}
