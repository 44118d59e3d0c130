//! Peer certificates with wrong SANs that the operator's canary cannot keep from the members.

use etcd_operator_core::{
    certificates::{Ca, Certificates, Port, Source},
    time::Time,
};

use crate::sim::{
    certificates::{NEVER, RIGHT_DOMAIN},
    observer::{Moment, Situation},
    rotations::Rotations,
    script,
    world::World,
};

/// In milliseconds. The CA of these clusters has expired by then.
const HALF_A_DAY: u64 = 12 * 3_600_000;

impl Moment<'_> {
    fn peer_certificate(&self) -> Option<&Certificates> {
        self.w.certificates_of(&self.pod()?.view.uid, Port::Peer)
    }

    /// The name of the copy that the Pod mounts, if that copy has wrong SANs.
    fn wrong_copy(&self) -> Option<&String> {
        self.peer_certificate().filter(|has| !has.names.contains(RIGHT_DOMAIN))?;
        self.pod()?.made_from.tls.peer.as_ref()
    }
}

/// Runs the script on a cluster with mTLS, in which a new connection between members needs a handshake.
#[track_caller]
fn run(replicas: usize, steps: impl FnOnce(&mut World), situation: Situation) {
    let steps = |w: &mut World| {
        w.rotations = Some(Rotations::default());
        w.connect(None);
        steps(w);
    };
    script::run_prepared(replicas, |w| w.server.with_expiring_ca(w.now), steps, situation);
}

/// Renews the peer certificate with wrong SANs, and waits until a member runs with that certificate.
fn renew_with_wrong_sans(w: &mut World) {
    w.log(|| "user: a renewal with wrong SANs".into());
    w.server.edit_cluster(|c| {
        let Source::Usable(leaf) = &mut c.view.tls.peer.as_mut().unwrap().source else { unreachable!() };
        (leaf.id, leaf.names) = ("wrong".into(), ["*.db.ns.svc.cluster.local".to_owned()].into());
    });
    w.wait_until(|w| {
        let mut running = w.etcd.processes.iter().filter_map(|p| w.certificates_of(&p.pod, Port::Peer));
        running.any(|has| !has.names.contains(RIGHT_DOMAIN))
    });
}

/// Both ports get a CA that never expires. The leaves keep their SANs.
fn renew_ca(w: &mut World) {
    w.log(|| "user: a new CA".into());
    let ca = Ca { id: "new CA".into(), subject: String::new(), from: Time(0), until: NEVER };
    w.server.edit_cluster(|c| {
        for view in [&mut c.view.tls.client, &mut c.view.tls.peer].into_iter().flatten() {
            let Source::Usable(leaf) = &mut view.source else { unreachable!() };
            leaf.id += " of the new CA";
            (leaf.signed_by, leaf.trusts) = ([ca.clone()].into(), [ca.clone()].into());
        }
    });
}

#[test]
fn a_learner_gets_wrong_sans_after_the_canary_has_passed() {
    let steps = |w: &mut World| {
        // The only member has no peer that could refuse its certificate.
        renew_with_wrong_sans(w);
        w.run_for(40);
        w.set_replicas(3);
        w.run_for(100);
    };
    run(
        1,
        steps,
        &[|at| {
            let is_canary = |other: &Moment<'_>| {
                other.wrong_copy() == at.wrong_copy() && other.process().is_some_and(|p| at.w.etcd.serves(p))
            };
            at.is_learner()
                && at.wrong_copy().is_some()
                && at.process().is_none()
                && at.pod().is_some_and(|pod| pod.view.restarts > 0)
                && at.another(is_canary)
        }],
    );
}

#[test]
fn members_mount_both_copies_and_both_have_wrong_sans() {
    let steps = |w: &mut World| {
        renew_with_wrong_sans(w);
        // The CA expires before the canary has failed. The operator then fills both copies from a Secret with the same wrong SANs.
        w.pass(HALF_A_DAY);
        renew_ca(w);
        w.run_for(100);
    };
    run(
        3,
        steps,
        &[|at| {
            !at.has_quorum()
                && at
                    .wrong_copy()
                    .is_some_and(|own| at.another(|other| other.wrong_copy().is_some_and(|copy| copy != own)))
        }],
    );
}
