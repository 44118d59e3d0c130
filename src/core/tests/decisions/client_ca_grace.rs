//! How long members keep trusting a client CA that is no longer in the Secrets.

use etcd_operator_core::{certificates::*, reason::Reason, time::Time};

use crate::{
    fixtures::report,
    tls_rotation::{DAY, World, by, renewed},
};

fn swapped() -> World {
    let mut world = World::running(Port::Client, by("o", "o"));
    world.take(renewed(by("n", "n")));
    world.settle();
    assert_eq!((world.restarts, world.trusted()), (3, vec!["n".to_owned(), "o".to_owned()]));
    assert_eq!(world.presented(), ["by n, renewed"; 3]);
    world
}

fn former(world: &World) -> Vec<(String, Time)> {
    world
        .s
        .cluster
        .recorded
        .client_cas
        .iter()
        .filter(|ca| ca.former)
        .map(|ca| (ca.id.clone(), ca.until))
        .collect()
}

#[test]
fn a_ca_that_was_swapped_is_listed_and_trusted_until_its_last_certificate_has_expired() {
    let mut world = swapped();
    assert_eq!(former(&world), [("o".to_owned(), Time(90 * DAY))]);
    let said = report(&world.s).spec_warnings.unwrap();
    assert!(said.reason == Reason::FormerCATrusted && said.message.contains("CN=o"), "{said:?}");
    world.s.now = Time(90 * DAY);
    world.settle();
    assert_eq!((world.restarts, world.trusted(), former(&world)), (6, vec!["n".to_owned()], vec![]));
}

#[test]
fn an_annotation_ends_the_trust_now_but_not_in_a_ca_that_the_secret_has() {
    let mut world = swapped();
    assert!(report(&world.s).spec_warnings.unwrap().message.contains("distrust-ca=o. "));
    world.s.cluster.tls.distrusted = vec!["o".into(), "n".into()];
    world.settle();
    assert_eq!((world.restarts, world.trusted()), (6, vec!["n".to_owned()]));
    assert!(
        report(&world.s)
            .spec_warnings
            .unwrap()
            .message
            .contains("CN=n, which distrust-ca names, until the Secrets no longer have it")
    );
    world.s.cluster.tls.distrusted.clear();
    world.settle();
    assert_eq!(
        (world.restarts, report(&world.s).spec_warnings.unwrap().reason),
        (6, Reason::PeersUnverified)
    );
}

#[test]
fn a_ca_that_a_user_drops_from_a_bundle_loses_its_trust_as_soon_as_no_member_needs_it() {
    for steps in
        [&[("o", "on"), ("n", "on"), ("n", "n")][..], &[("n", "on"), ("n", "n")], &[("o", "on"), ("n", "n")]]
    {
        let mut world = World::running(Port::Client, by("o", "o"));
        for (signer, trusts) in steps {
            world.take(by(signer, trusts));
            world.settle();
        }
        assert_eq!((world.trusted(), former(&world)), (vec!["n".to_owned()], vec![]), "{steps:?}");
    }
}

#[test]
fn a_client_ca_that_cert_manager_rotates_apart_from_the_servers_keeps_its_clients() {
    let mut world = World::running(Port::Client, by("s", "so"));
    world.view().issuer = Issuer::CertManager { certificate: "c-server".into(), trouble: None };
    let own = |certificate| Some(("own".to_owned(), Source::Usable(certificate)));
    world.s.cluster.tls.operator = own(Certificates { until: Time(50 * DAY), ..by("o", "so") });
    world.settle();
    world.take(by("s", "sn"));
    world.s.cluster.tls.operator = own(renewed(by("n", "son")));
    world.settle();
    assert_eq!(world.trusted(), ["n", "o", "s"]);
    assert_eq!(former(&world), [("o".to_owned(), Time(50 * DAY))]);
    world.s.now = Time(50 * DAY);
    world.settle();
    assert_eq!(world.trusted(), ["n", "s"]);
}

#[test]
fn a_grace_that_an_earlier_release_has_begun_goes_on_without_a_restart() {
    for mutual in [true, false] {
        // The server's CA was `o`, and that of the clients `c`.
        let mut world = World::running(Port::Client, by("n", "nco"));
        world.view().copies.insert("b".into(), Some(by("o", "co")));
        world.take(by("n", "n"));
        (world.s.cluster.tls.mutual, world.s.cluster.recorded.client_cas) = (mutual, vec![]);
        world.s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.mutual = mutual;
        world.s.members.iter_mut().for_each(|m| m.member.blueprint.tls.mutual = mutual);
        world.settle();
        assert_eq!((world.restarts, world.writes, former(&world).len()), (0, 0, if mutual { 2 } else { 0 }));
    }
}

#[test]
fn the_ca_of_a_server_that_asked_for_no_certificate_lets_no_client_in() {
    let mut world = World::running(Port::Client, by("o", "o"));
    world.s.cluster.recorded.target.as_mut().unwrap().blueprint.tls.mutual = false;
    world.s.members.iter_mut().for_each(|m| m.member.blueprint.tls.mutual = false);
    world.take(by("n", "n"));
    world.settle();
    assert_eq!((world.restarts, world.trusted()), (3, vec!["n".to_owned()]));
}
