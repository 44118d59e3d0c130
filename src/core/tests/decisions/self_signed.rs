//! Self-signed certificates and CAs: when each is due, and what a wrong clock must not do.

use std::{collections::BTreeMap, time::Duration};

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    certificates::*,
    reason::Reason,
    situation::ClusterSituation,
    spec::RefusedField,
    time::Time,
    topics::tls::self_signed::{CA_VALIDITY_FACTOR, needs_client_renewal, next, only_bundle},
};

use crate::fixtures::*;

const DAY: u64 = 24 * 3_600_000;
const LIFE: Duration = Duration::from_secs(90 * 24 * 3600);
const BACKDATED: u64 = 5 * 60_000;
const PEER: IssuanceStep = IssuanceStep::Certificate(CertificateKind::Peer);

/// The Secrets of a port, and what was signed.
struct Port {
    signing: Signing,
    log: Vec<(u64, IssuanceStep)>,
}

impl Port {
    fn new() -> Self {
        let certificates = BTreeMap::from([(CertificateKind::Peer, Signed::Absent)]);
        let secret = "c-peer-ca".to_owned();
        Self { signing: Signing { secret, lifetime: LIFE, ca: Signed::Absent, certificates }, log: vec![] }
    }

    fn signer(&self) -> &Signer {
        if let Signed::Present(signer) = &self.signing.ca { signer } else { panic!() }
    }

    fn certificate(&self) -> &Certificates {
        let found = &self.signing.certificates[&CertificateKind::Peer];
        if let Signed::Present(found) = found { found } else { panic!() }
    }

    /// Signs all that is due, as the adapter does.
    fn settle(&mut self, now: Time) {
        self.settle_all(now, |_| true);
    }

    /// Signs all that is due and may be signed.
    fn settle_all(&mut self, now: Time, may: fn(IssuanceStep) -> bool) {
        let mut rounds = 0;
        while let Some(signature) = next(&self.signing, now, may) {
            rounds += 1;
            assert!(rounds < 9, "it never ends: {:?}", self.log);
            self.log.push((now.0 / DAY, signature));
            self.sign(signature, now);
        }
    }

    fn sign(&mut self, signature: IssuanceStep, now: Time) {
        let from = Time(now.0.saturating_sub(BACKDATED));
        let until = now + LIFE * CA_VALIDITY_FACTOR;
        let new = CaValidity { id: format!("{}", now.0), from, until };
        let trust = |term: &CaValidity| Ca {
            id: term.id.clone(),
            subject: String::new(),
            from: term.from,
            until: term.until,
        };
        if signature == IssuanceStep::FirstCa {
            let trusts = [trust(&new)].into();
            self.signing.ca =
                Signed::Present(Signer { now: new, next: None, trusts, distrusts_previous: false });
            return;
        }
        let mut signer = self.signer().clone();
        match signature {
            IssuanceStep::FirstCa => {}
            IssuanceStep::NextCa => {
                signer.trusts = [trust(&signer.now), trust(&new)].into();
                signer.next = Some(new);
            }
            IssuanceStep::Succession => signer.now = signer.next.take().unwrap(),
            IssuanceStep::Retirement => signer.trusts = [trust(&signer.now)].into(),
            IssuanceStep::Certificate(of) => {
                let signed = Certificates {
                    id: format!("{}", now.0),
                    from,
                    until: (now + LIFE).min(signer.now.until),
                    signed_by: [trust(&signer.now)].into(),
                    trusts: signer.trusts.clone(),
                    ..Certificates::default()
                };
                self.signing.certificates.insert(of, Signed::Present(signed));
            }
        }
        self.signing.ca = Signed::Present(signer);
    }
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_life_and_never_sooner() {
    let mut port = Port::new();
    for day in 1_000..1_200 {
        port.settle(Time(day * DAY));
        assert!(port.certificate().until.since(Time(day * DAY)) >= LIFE / 3);
    }
    assert_eq!(
        port.log,
        [(1_000, IssuanceStep::FirstCa), (1_000, PEER), (1_060, PEER), (1_120, PEER), (1_180, PEER)]
    );
}

#[test]
fn an_authority_gives_way_in_three_steps_and_all_that_read_its_bundle_once_go_on_accepting_each_other() {
    let mut port = Port::new();
    let mut seen: Vec<(u64, Certificates)> = vec![];
    for day in 1_000..6_000 {
        let now = Time(day * DAY);
        port.settle(now);
        let current = port.certificate().clone();
        // Whoever has started within the life of a certificate, with what there was then.
        seen.retain(|(since, _)| day - since < 90);
        assert!(seen.iter().all(|(_, old)| old.accepts(&current, now)), "day {day}");
        assert!(seen.iter().all(|(_, old)| !old.is_valid(now) || current.accepts(old, now)), "day {day}");
        seen.push((day, current));
    }
    port.log.retain(|(_, signature)| !matches!(signature, IssuanceStep::Certificate(_)));
    let steps = [IssuanceStep::NextCa, IssuanceStep::Succession, IssuanceStep::Retirement];
    assert_eq!(port.log[1..4].iter().map(|(_, step)| *step).collect::<Vec<_>>(), steps);
    assert_eq!(
        (port.log[1].0, port.log[2].0 - port.log[1].0, port.log[3].0 - port.log[2].0),
        (2_200, 90, 90)
    );
    assert_eq!(port.log.len(), 1 + 3 * 4, "{:?}", port.log);
}

#[test]
fn an_application_that_never_reloads_its_files_works_for_a_year_whenever_it_starts() {
    let mut port = Port::new();
    port.signing.certificates.insert(CertificateKind::OperatorClient, Signed::Absent);
    port.settle(Time(1_000 * DAY));
    // Signed for 90 days, as by an earlier release.
    let mut secret = port.certificate().clone();
    let mut applications: Vec<(u64, Certificates)> = vec![];
    for day in (1_000..6_000).step_by(3) {
        let now = Time(day * DAY);
        port.settle(now);
        let member = port.certificate().clone();
        if needs_client_renewal(&secret, &port.signing, port.signer(), now) {
            let until = (now + port.signing.client_lifetime()).min(port.signer().now.until);
            secret = Certificates { from: now, until, ..member.clone() };
            assert!(!needs_client_renewal(&secret, &port.signing, port.signer(), now), "day {day}");
        }
        applications.retain(|(started, _)| day - started <= 366);
        applications.push((day, Certificates { trusts: member.trusts.clone(), ..secret.clone() }));
        for (started, files) in &applications {
            assert!(member.accepts(files, now) && files.accepts(&member, now), "from day {started} to {day}");
        }
    }
    assert!(port.log.iter().filter(|(_, step)| *step == IssuanceStep::Retirement).count() >= 3);
}

#[test]
fn a_clock_that_is_behind_or_jumps_to_and_fro_has_nothing_signed_again() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let signed = port.log.len();
    for day in [999, 1_000, 500, 1_000, 0, 1_001, 1_059] {
        port.settle(Time(day * DAY));
    }
    assert_eq!(port.log.len(), signed);
}

#[test]
fn a_certificate_from_the_future_is_signed_again_but_not_by_an_authority_from_the_future() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    port.settle(Time(1_100 * DAY));
    assert_eq!(next(&port.signing, Time(1_001 * DAY), |_| true), Some(PEER));
    let mut early = Port::new();
    early.settle(Time(1_000 * DAY));
    assert_eq!(next(&early.signing, Time(900 * DAY), |_| true), None);
    let mut s = unformed(vec![]);
    (s.cluster.recorded, s.now) = (Default::default(), Time(900 * DAY));
    s.cluster.tls.peer = Some(PortView {
        hosts: vec![],
        secret: "c-peer-signed".into(),
        source: Source::Usable(early.certificate().clone()),
        issuer: Issuer::Operator(early.signing),
        copies: ["a", "b"].map(|copy| (copy.to_owned(), None)).into(),
    });
    let said = report(&s).available.message;
    assert!(said.contains("not valid yet") && said.contains("Delete Secret c-peer-ca,"), "{said}");
}

/// Three members that read copy `a`, as it was signed for them at first.
fn members_of(port: &Port, now: Time) -> ClusterSituation {
    let mut s = cluster(3, (0..3).map(voter).collect());
    s.now = now;
    s.cluster.tls.peer = Some(PortView {
        hosts: vec![],
        secret: "c-peer-signed".into(),
        issuer: Issuer::Operator(port.signing.clone()),
        source: Source::Unknown,
        copies: [("a".to_owned(), Some(port.certificate().clone())), ("b".to_owned(), None)].into(),
    });
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls.peer = Some("a".into()));
    s
}

fn signs(s: &ClusterSituation) -> Option<IssuanceStep> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::Sign(_, signature)) => Some(signature),
        _ => None,
    }
}

#[test]
fn the_next_authority_signs_only_when_every_member_has_started_with_it_and_the_former_goes_on_until_then() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let before = port.certificate().clone();
    port.settle(Time(2_200 * DAY));
    let now = Time(2_300 * DAY);
    assert_eq!(next(&port.signing, now, |_| true), Some(IssuanceStep::Succession));
    let ready = members_of(&port, now);
    assert_eq!(signs(&ready), Some(IssuanceStep::Succession));
    // The Pod of one has not started again since its spec changed, a restart is under way, or it reads what was there before.
    let mut behind = ready.clone();
    (behind.members[1].member.generation, behind.members[1].member.pod_generation) = (2, 2);
    let mut other = ready.clone();
    other.cluster.tls.peer.as_mut().unwrap().copies.insert("b".into(), Some(before));
    other.members[2].member.blueprint.tls.peer = Some("b".into());
    for held in [behind, other.clone()] {
        assert_eq!(signs(&held), Some(PEER), "the former authority renews the certificate");
    }
    // For years, if need be. One that has expired is of no use to anybody.
    port.settle_all(now, |signature| signature != IssuanceStep::Succession);
    assert!(port.certificate().signed_by.iter().all(|ca| ca.id == port.signer().now.id));
    other.now = port.signer().now.until;
    assert_eq!(signs(&other), Some(IssuanceStep::Succession));
}

#[test]
fn clients_present_a_certificate_of_an_authority_that_replaces_a_lost_one_only_when_members_trust_it() {
    let of = CertificateKind::OperatorClient;
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let (mut old, now) = (port.certificate().clone(), Time(1_010 * DAY));
    port.sign(IssuanceStep::FirstCa, now);
    let mut signer = port.signer().clone();
    signer.trusts.extend(old.trusts.clone());
    let both = signer.trusts.clone();
    port.signing.ca = Signed::Present(signer);
    let mut s = members_of(&port, now);
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls.client = m.member.blueprint.tls.peer.take());
    s.cluster.tls.client = s.cluster.tls.peer.take();
    let copy = |s: &mut ClusterSituation, held: &Certificates| {
        s.cluster.tls.client.as_mut().unwrap().copies.insert("a".into(), Some(held.clone()));
    };
    copy(&mut s, &old);
    let mut probe = |s: &mut ClusterSituation, client: &Certificates| {
        port.signing.certificates = [(of, Signed::Present(client.clone()))].into();
        s.cluster.tls.client.as_mut().unwrap().issuer = Issuer::Operator(port.signing.clone());
        (signs(s), only_bundle(&port.signing, of, now))
    };
    assert_eq!(probe(&mut s, &old), (Some(IssuanceStep::Certificate(of)), true), "clients learn the new one");
    old.trusts = both;
    assert_eq!(probe(&mut s, &old), (None, false), "members do not trust it yet");
    copy(&mut s, &old);
    assert_eq!(probe(&mut s, &old), (Some(IssuanceStep::Certificate(of)), false));
}

#[test]
fn a_former_authority_is_trusted_while_any_member_presents_its_certificate() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    port.settle(Time(2_200 * DAY));
    let before = port.certificate().clone();
    let now = Time(2_400 * DAY);
    port.sign(IssuanceStep::Succession, now);
    assert_eq!(next(&port.signing, now, |_| true), Some(IssuanceStep::Retirement));
    port.sign(PEER, now);
    let mut s = members_of(&port, now);
    assert_eq!(signs(&s), Some(IssuanceStep::Retirement));
    s.cluster.tls.peer.as_mut().unwrap().copies.insert("a".into(), Some(before));
    assert_eq!(signs(&s), None);
}

#[test]
fn a_former_authority_that_must_go_on_to_its_end_signs_nothing_again_and_again() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let end = port.signer().now.until;
    for minutes in (0..200 * 24 * 60).rev().step_by(7) {
        port.settle_all(Time(end.0 - (minutes + 1) * 60_000), |signature| {
            signature != IssuanceStep::Succession
        });
    }
    assert!(port.log.len() < 9, "{:?}", port.log);
}

#[test]
fn a_cluster_that_waits_for_a_person_has_its_certificates_signed_and_gets_no_other_ca_while_it_is_paused() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let mut s = members_of(&port, Time(1_061 * DAY));
    s.cluster.refused = vec![RefusedField { field: "spec.version".into(), why: "no".into() }];
    assert_eq!(signs(&s), Some(PEER));
    s.cluster.paused = true;
    assert_eq!(signs(&s), Some(PEER));
    let Issuer::Operator(signing) = &mut s.cluster.tls.peer.as_mut().unwrap().issuer else { panic!() };
    signing.ca = Signed::Absent;
    assert_eq!(signs(&s), None);
}

#[test]
fn after_years_without_an_operator_one_look_brings_certificates_of_full_length() {
    for years in [1, 4, 5, 9] {
        let mut port = Port::new();
        port.settle(Time(1_000 * DAY));
        let now = Time((1_000 + years * 365) * DAY);
        port.settle(now);
        assert_eq!(port.certificate().until, now + LIFE, "{years}");
    }
}

#[test]
fn a_secret_of_somebody_else_is_left_alone_and_named() {
    let mut port = Port::new();
    port.settle(NOW);
    for foreign in [true, false] {
        let mut signing = port.signing.clone();
        if foreign {
            signing.ca = Signed::Foreign("c-peer-ca".into());
        } else {
            signing.certificates.insert(CertificateKind::Peer, Signed::Foreign("c-peer-ca".into()));
        }
        assert_eq!(next(&signing, NOW, |_| true), None);
        let mut s = unformed(vec![]);
        s.cluster.recorded = Default::default();
        s.cluster.tls.peer = Some(PortView {
            hosts: vec![],
            secret: "c-peer-signed".into(),
            issuer: Issuer::Operator(signing),
            source: Source::Unusable("Secret c-peer-signed does not exist".into()),
            copies: ["a", "b"].map(|copy| (copy.to_owned(), None)).into(),
        });
        let said = report(&s).available;
        assert_eq!(said.reason, Reason::ForeignObject);
        assert!(said.message.starts_with("Secret c-peer-ca exists"), "{}", said.message);
    }
}

#[test]
fn a_signature_that_fails_keeps_no_other_certificate_waiting() {
    let mut port = Port::new();
    port.settle(Time(1_000 * DAY));
    let mut s = members_of(&port, Time(1_061 * DAY));
    let both = [CertificateKind::Server, CertificateKind::OperatorClient];
    port.signing.certificates = both.map(|of| (of, Signed::Absent)).into();
    let issuer = Issuer::Operator(port.signing);
    s.cluster.tls.client = Some(PortView { issuer, ..PortView::default() });
    for signature in [IssuanceStep::Certificate(both[0]), IssuanceStep::Certificate(both[1]), PEER] {
        let ClusterDecision::Act(action) = decide(&s) else { panic!("{signature:?}") };
        assert!(matches!(action, ClusterAction::Sign(_, due) if due == signature), "{action:?}");
        s.in_backoff.extend(action.non_blocking_key());
    }
    assert_eq!(signs(&s), None);
}

#[test]
fn a_signature_that_fails_keeps_nothing_else_waiting() {
    let mut s = cluster(3, (0..3).map(voter).collect());
    let issuer = Issuer::Operator(Port::new().signing);
    s.cluster.tls.peer = Some(PortView { secret: "c-peer-signed".into(), issuer, ..PortView::default() });
    let ClusterDecision::Act(action @ ClusterAction::Sign(..)) = decide(&s) else { panic!() };
    assert!(action.is_non_blocking());
    hold_all(&mut s);
    assert!(!matches!(decide(&s), ClusterDecision::Act(ClusterAction::Sign(..))));
}
