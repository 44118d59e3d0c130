//! The Secrets of `spec.clients`, with certificates from cert-manager.

use std::time::Duration;

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    certificates::*,
    clients::*,
    login::RootView,
    reason::Reason,
    situation::ClusterSituation,
};

use crate::{
    fixtures::{decide, report},
    steps::assert_has,
    tls_rotation::{World, by},
};

fn issued(ca: &str) -> Option<Issuance> {
    Some(Issuance::Requested(Source::Usable(by(ca, ""))))
}

fn with_client() -> World {
    let mut world = World::running(Port::Client, by("o", "o"));
    world.view().issuer = Issuer::CertManager { certificate: "c-server".into(), trouble: None };
    let client = ClientView {
        secret_name: "db-client-app".into(),
        name: "app".into(),
        is_listed: true,
        secret: Signed::Absent,
        issuance: issued("o"),
        ..ClientView::default()
    };
    world.s.cluster.clients = vec![client];
    assert_eq!(decide(&world.s), ClusterDecision::Settled, "the status comes first");
    world
}

/// Carries out one action, and returns the client's Secret.
fn step(world: &mut World) -> ClientSecret {
    world.s.cluster.recorded = report(&world.s).record;
    let client = world.s.cluster.clients[0].clone();
    let mut secret =
        if let Signed::Present(secret) = client.secret { secret } else { ClientSecret::default() };
    let ClusterDecision::Act(ClusterAction::PutClientSecret(content)) = decide(&world.s) else {
        world.step();
        return secret;
    };
    let trusts = content.trusts.unwrap();
    if !trusts.is_subset(&secret.trusts) {
        secret.ca_added = world.s.now;
    }
    if let (Some(_), Some(Issuance::Requested(Source::Usable(issued)))) =
        (content.certificate, client.issuance)
    {
        secret.certificate = Some(issued);
    }
    secret = ClientSecret { https: true, is_current: true, trusts, ..secret };
    world.s.cluster.clients[0].secret = Signed::Present(secret.clone());
    secret
}

#[test]
fn a_client_that_is_two_minutes_behind_its_secret_fails_no_handshake_while_the_ca_is_swapped() {
    let mut world = with_client();
    let mut seen = vec![step(&mut world); 12];
    (world.view().source, world.s.cluster.clients[0].issuance) = (Source::Usable(by("n", "n")), issued("n"));
    for _ in 0..60 {
        world.s.now = world.s.now + Duration::from_secs(10);
        seen.push(step(&mut world));
        let s = &world.s;
        for (m, secret) in
            s.members.iter().flat_map(|m| seen.iter().rev().take(13).map(move |secret| (m, secret)))
        {
            let member = s
                .cluster
                .tls
                .client
                .as_ref()
                .unwrap()
                .copy(m.member.blueprint.tls.client.as_ref().unwrap())
                .unwrap();
            let client =
                Certificates { trusts: secret.trusts.clone(), ..secret.certificate.clone().unwrap() };
            assert!(member.accepts(&client, s.now) && client.accepts(member, s.now), "{member:?} {client:?}");
        }
        assert_eq!(report(s).clients.unwrap().reason, Reason::ClientSecretsWritten);
    }
    let last = seen.pop().unwrap();
    assert_eq!((last.certificate, last.trusts, world.restarts), (Some(by("n", "")), by("n", "n").trusts, 3));
}

#[test]
fn a_client_gets_no_certificate_of_a_peer_or_of_an_unlisted_user_and_the_status_says_why() {
    let (mut as_peer, mut no_user, mut no_key) = (with_client(), with_client(), with_client());
    as_peer.s.cluster.tls.peer =
        Some(PortView { source: Source::Usable(by("o", "o")), ..PortView::default() });
    no_user.s.cluster.root = Some(RootView::default());
    (no_key.view().issuer, no_key.s.cluster.clients[0].issuance) = (Issuer::User, None);
    for (mut world, why) in [(as_peer, "as a peer"), (no_user, "auth.users"), (no_key, "cannot sign")] {
        let secret = step(&mut world);
        let condition = report(&world.s).clients.unwrap();
        assert_eq!(
            (secret.https, secret.certificate, condition.reason),
            (true, None, Reason::ClientSecretIncomplete)
        );
        assert_has(&condition.message, &["client app", why]);
    }
}

#[test]
fn a_removed_client_stays_in_the_status_until_its_secret_is_gone() {
    let mut world = with_client();
    step(&mut world);
    let s = &mut world.s;
    s.cluster.clients[0].is_listed = false;
    assert_eq!(decide(s), ClusterDecision::Act(ClusterAction::DeleteClient("app".into())));
    assert_eq!((report(s).record.clients.len(), report(s).clients), (1, None));
    for gone in [Signed::Absent, Signed::Foreign("Secret c-client-app".into())] {
        s.cluster.clients[0].secret = gone;
        assert_eq!((decide(s), report(s).record.clients.len()), (ClusterDecision::Settled, 0));
    }
}

#[test]
fn a_new_client_with_a_password_gets_no_cn_and_one_that_had_a_cn_keeps_it_with_a_warning() {
    let mut world = with_client();
    let s = &mut world.s;
    (s.cluster.root, s.cluster.tls.mutual, s.cluster.clients[0].has_password) =
        (Some(RootView::default()), true, true);
    let outcome = |s: &ClusterSituation| {
        let report = report(s);
        let warnings = report.spec_warnings.map(|warnings| warnings.message).unwrap_or_default();
        (report.record.password_only.len(), warnings.contains("log in without their password"))
    };
    s.cluster.clients[0].secret = Signed::Unknown;
    assert_eq!((report(s).record.clients.len(), outcome(s)), (0, (0, false)), "its Secret may have a CN");
    s.cluster.clients[0].secret = Signed::Absent;
    let new = report(s).record;
    assert_eq!(outcome(s), (1, false));

    s.cluster.recorded.clients = vec!["app".into()];
    assert_eq!(outcome(s), (0, true), "the Secret of an earlier client was deleted");
    s.cluster.clients[0].chooses_login = true;
    assert_eq!(outcome(s), (0, false), "it gets its CN back if commonName: false is taken back");
    (s.cluster.clients[0].chooses_login, s.cluster.clients[0].has_common_name) = (false, true);
    s.cluster.recorded.clients.clear();
    assert_eq!(outcome(s).0, 0, "the status was lost");

    (s.cluster.recorded, s.cluster.clients[0].has_common_name) = (new, false);
    assert_eq!(outcome(s), (1, false), "the Secret of the new client was deleted");
    s.cluster.clients[0].has_password = false;
    assert_eq!(outcome(s), (0, false), "its CN is its only login");
}
