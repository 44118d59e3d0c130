//! Peer certificates, which some schedules use. As in etcd, a process loads its CAs at startup and its certificate at each
//! handshake. A user changes both at once.

use std::collections::BTreeSet;

use etcd_operator_core::{
    certificates::{Ca, Certificates, Copy, Port, PortView, Source},
    ids::Uid,
    time::Time,
};

use super::{
    calls::ApiCall,
    kube::{M, Server},
    world::World,
};

pub(super) const NEVER: Time = Time(u64::MAX);

/// The SAN that etcd's lookup of a caller finds.
pub(super) const RIGHT_DOMAIN: &str = "*.db.ns.svc.cozy.local";

fn cas(all: impl IntoIterator<Item = u64>) -> BTreeSet<Ca> {
    all.into_iter()
        .map(|n| Ca { id: n.to_string(), subject: String::new(), from: Time(0), until: NEVER })
        .collect()
}

/// The `n`-th content of the user's Secret. Most have another authority than the one before, and say nothing of that one.
pub(super) fn issued(n: u64) -> Source {
    let signer = n / 3 * 2 + n % 3 / 2;
    let trusts = if n % 5 == 4 { signer.saturating_sub(1)..=signer } else { signer..=signer };
    let (signed_by, trusts) = (cas([signer]), cas(trusts));
    Source::Usable(Certificates {
        id: format!("{n} by {signer}"),
        names: [RIGHT_DOMAIN.to_owned()].into(),
        client_auth: true,
        from: Time(0),
        until: NEVER,
        signed_by,
        trusts,
    })
}

impl Server {
    /// Members present certificates to each other from the beginning.
    pub(crate) fn with_certificates(&mut self) {
        let copies = ["a", "b"].map(|copy| (copy.to_owned(), None)).into();
        let view = PortView { secret: "0".into(), source: issued(0), copies, ..PortView::default() };
        self.edit_cluster(|c| c.view.tls.peer = Some(view));
    }

    /// The write of a copy, made of what this server shows.
    pub(crate) fn put_certificates(view: &PortView, copy: &Copy) -> Option<ApiCall> {
        let from = match (&view.source, view.copies.get(&copy.certificate_of)) {
            (_, Some(there)) => there.clone()?,
            (Source::Usable(source), None) => source.clone(),
            (Source::Unknown | Source::Unusable(_), None) => return None,
        };
        let was = view.copies.get(&copy.secret).cloned().flatten().map(Box::new);
        let content = Box::new(Certificates { trusts: copy.trusts.clone(), ..from });
        Some(ApiCall::PutCertificates { port: copy.port, secret: copy.secret.clone(), was, content })
    }
}

impl World {
    /// The user's Secret changes now and then, if there is one.
    pub(crate) fn reissue(&mut self, step: u64) {
        let peer = self.server.cluster.as_ref().and_then(|c| c.view.tls.peer.as_ref());
        let Some(n) = peer
            .filter(|_| step % 23 == 11 && self.rotations.is_none())
            .and_then(|view| view.secret.parse::<u64>().ok())
        else {
            return;
        };
        self.coverage.hit("certificates", "the Secret changes");
        self.log(|| format!("user: changes the certificates: {:?}", issued(n + 1)));
        self.server.edit_cluster(|c| {
            if let Some(view) = &mut c.view.tls.peer {
                (view.secret, view.source) = ((n + 1).to_string(), issued(n + 1));
            }
        });
    }

    /// What is in the copy that this Pod reads.
    pub(super) fn certificates_of(&self, pod: &Uid, port: Port) -> Option<&Certificates> {
        let copy = self.server.pods.iter().find(|p| p.view.uid == *pod)?.made_from.tls.port(port)?;
        let unnamed = self.tls_transitions.as_ref().and_then(|secrets| secrets.port(port));
        self.server.cluster.as_ref()?.view.tls.port(port).or(unnamed)?.copy(copy)
    }

    /// What the process in this Pod presents now, and what it has trusted since it started.
    pub(super) fn bearer(&self, pod: &Uid, port: Port) -> Option<Certificates> {
        let trusts = self.ledger.trusts.get(&(pod.clone(), port))?.clone();
        Some(Certificates { trusts, ..self.certificates_of(pod, port)?.clone() })
    }

    /// A process has started.
    pub(crate) fn reads_certificates(&mut self, m: M) {
        let Some(pod) = self.server.pod(m).map(|pod| pod.view.uid.clone()) else { return };
        for port in Port::ALL {
            let trusts = self.certificates_of(&pod, port).map(|copy| copy.trusts.clone());
            self.ledger.trusts.extend(trusts.map(|trusts| ((pod.clone(), port), trusts)));
        }
        self.connect(Some(&pod));
        self.check_stages();
        self.check_peers();
    }

    /// No step of the operator makes two members refuse each other, unless what one of them has is of no use any more.
    pub(crate) fn check_peers(&mut self) {
        self.check_names();
        if self.is_repaired() {
            return;
        }
        let known = self.etcd.processes.iter().filter_map(|p| {
            Some((p.m, p.instance, self.bearer(&p.pod, Port::Peer).filter(|has| !has.has_expired(self.now))?))
        });
        let known: Vec<_> = known.collect();
        let pairs = known.iter().flat_map(|one| known.iter().map(move |other| (one, other)));
        let refuses =
            pairs.filter(|(one, other)| one.0 != other.0 && one.1 == other.1).find_map(|(one, other)| {
                let accepted = one.2.accepts(&other.2, self.now);
                (!accepted).then_some((one.0, other.0))
            });
        if let Some((one, other)) = refuses {
            self.violated(|| format!("m{one} does not accept the certificate of m{other}"));
        }
    }

    /// Whether members have other certificates than the spec asks for.
    pub(crate) fn outdated_certificates(&self) -> Option<String> {
        // Where no member may be restarted, those that run keep what they have.
        let cluster = self.server.cluster.as_ref().filter(|c| c.view.is_rolling_update)?;
        Port::ALL.into_iter().find_map(|port| {
            let Source::Usable(source) = &cluster.view.tls.port(port)?.source else { return None };
            let alive = |ca: &&Ca| ca.until > self.now;
            let is_source =
                |has: Certificates| has.id == source.id && has.trusts.iter().filter(alive).eq(&source.trusts);
            let of = |pod: &Uid| self.bearer(pod, port).is_some_and(is_source);
            let old = self.server.pods.iter().find(|p| !of(&p.view.uid))?;
            Some(format!("m{} has certificates {:?}", old.m, self.bearer(&old.view.uid, port)))
        })
    }
}
