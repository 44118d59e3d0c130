use std::time::Duration;

use etcd_operator_core::certificates::Source;
use serde_json::json;

use super::*;
use crate::convert::{
    peer_sans::{self, SanMatch},
    tls,
};

const HOUR: u64 = 3600;

struct World {
    cluster: EtcdCluster,
    settings: PodSettings,
    secrets: BTreeMap<String, SecretState>,
}

impl World {
    fn new() -> Self {
        let cluster = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
            "metadata": {"name": "d".repeat(56), "namespace": "ns", "uid": "u"},
            "spec": {"version": "3.6.16", "tls": {"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}}}});
        let settings =
            PodSettings { certificate_lifetime: Duration::from_secs(9 * HOUR), ..PodSettings::default() };
        Self { cluster: serde_json::from_value(cluster).unwrap(), settings, secrets: BTreeMap::new() }
    }

    fn get(&self, name: &str) -> SecretState {
        self.secrets.get(name).cloned().unwrap_or(SecretState::Absent)
    }

    fn signing(&self, port: Port) -> Signing {
        view(&self.cluster, port, &self.settings, |name| self.get(name)).unwrap()
    }

    /// Signs all that is due, and returns how much that was.
    fn settle(&mut self, at: u64) -> usize {
        let mut signed = 0;
        for port in Port::ALL {
            while let Some(signature) = self_signed::next(&self.signing(port), seconds(at), |_| true) {
                let secret = sign(&self.cluster, port, signature, &self.settings, at, |name| self.get(name));
                let secret = secret.unwrap().unwrap_or_else(|| panic!("{signature:?} is outdated"));
                // A patch keeps the keys that it does not name.
                self.secrets.insert(
                    secret.name_any(),
                    SecretState::Present(std::sync::Arc::new(SecretData::of(secret))),
                );
                signed += 1;
                assert!(signed < 9, "{port:?}: {signature:?} again and again");
            }
        }
        signed
    }
}

#[test]
fn what_the_operator_signs_is_what_it_asks_of_a_user_through_every_change_of_ca() {
    let mut world = World::new();
    assert_eq!(world.settle(9_000 * HOUR), 5, "two authorities and three certificates");
    let names: Vec<String> = secret_names(&world.cluster).collect();
    assert!(world.secrets.keys().all(|name| names.contains(name)), "each is read: {names:?}");
    for hour in (9_000..9_500).step_by(3) {
        let now = seconds(hour * HOUR);
        world.settle(hour * HOUR);
        let tls = tls::view(&world.cluster, |name| world.get(name));
        assert!(tls.mutual);
        for port in Port::ALL {
            let Source::Usable(found) = &tls.port(port).unwrap().source else {
                panic!("hour {hour}: {tls:?}")
            };
            assert!(found.accepts(found, now) && found.until > seconds((hour + 2) * HOUR), "hour {hour}");
            let Signed::Present(signer) = world.signing(port).ca else { panic!() };
            assert!(signer.trusts.len() <= 2);
        }
    }
    let Signed::Present(signer) = world.signing(Port::Peer).ca else { panic!() };
    assert!(signer.now.from > seconds(9_100 * HOUR), "the authority has changed");
}

#[test]
fn a_ca_that_replaces_a_lost_one_is_trusted_beside_it_before_clients_present_its_certificate() {
    let (mut world, at) = (World::new(), 9_000 * HOUR);
    world.settle(at);
    let name = world.cluster.name_any();
    world.secrets.remove(&ca_secret_name(&name, Port::Client));
    let client = secret(&name, CertificateKind::OperatorClient);
    let get = |world: &World, key| match world.get(&client) {
        SecretState::Present(content) => content.get(key).unwrap().to_vec(),
        _ => panic!(),
    };
    let before = get(&world, TLS_CRT);
    let again = IssuanceStep::Certificate(CertificateKind::OperatorClient);
    for (signature, kept) in [(IssuanceStep::FirstCa, true), (again, true), (again, false)] {
        let signed =
            sign(&world.cluster, Port::Client, signature, &world.settings, at, |name| world.get(name));
        let signed = signed.unwrap().unwrap();
        world
            .secrets
            .insert(signed.name_any(), SecretState::Present(std::sync::Arc::new(SecretData::of(signed))));
        assert_eq!(get(&world, TLS_CRT) == before, kept, "{signature:?}");
    }
    assert_eq!(pki::parse_ca_bundle(Some(&get(&world, CA_CRT))).unwrap().len(), 2);
    world.settle(at);
    world.settle(at + 19 * HOUR);
    assert_eq!(pki::parse_ca_bundle(Some(&get(&world, CA_CRT))).unwrap().len(), 1, "it is forgotten in time");
}

#[test]
fn a_secret_that_is_not_the_clusters_is_neither_used_nor_signed_into() {
    let mut world = World::new();
    world.settle(9_000 * HOUR);
    let taken = world.secrets.clone();
    world.cluster.metadata.uid = Some("another of this name".into());
    assert_eq!(world.settle(9_000 * HOUR), 0);
    assert!(matches!(world.signing(Port::Peer).ca, Signed::Foreign(_)));
    let tls = tls::view(&world.cluster, |name| taken.get(name).cloned().unwrap_or(SecretState::Absent));
    assert!(
        matches!(tls.peer.unwrap().source, Source::Unusable(message) if message.contains("does not belong"))
    );
}

/// Whether etcd accepts the peer certificate from members in this cluster domain.
fn peers_match(world: &World, domain: &str) -> bool {
    let tls = tls::view(&world.cluster, |name| world.get(name));
    let Source::Usable(peer) = tls.peer.unwrap().source else { panic!("there is no peer certificate") };
    let names: Vec<String> = peer.names.into_iter().collect();
    peer_sans::check(&names, world.cluster.metadata.name.as_deref().unwrap(), "ns", Some(domain))
        == SanMatch::Yes
}

#[test]
fn another_cluster_domain_has_certificates_signed_again_by_the_same_ca() {
    let mut world = World::new();
    world.settle(9_000 * HOUR);
    world.settings.cluster_domain = "K8s.Example.org".into();
    assert_eq!(world.settle(9_000 * HOUR), 2, "the operator's own names no host");
    world.settings.cluster_domain = "k8s.example.org".into();
    assert_eq!(world.settle(9_000 * HOUR), 2, "etcd compares wildcards by case");
    assert!(peers_match(&world, "k8s.example.org"));
}

#[test]
fn a_new_certificate_also_works_in_the_domain_of_the_resolver() {
    let mut world = World::new();
    world.settings.resolver_domain = Some("cozy.local".into());
    world.settle(9_000 * HOUR);
    for (domain, works) in [("cluster.local", true), ("cozy.local", true), ("x.test", false)] {
        assert_eq!(peers_match(&world, domain), works, "{domain}");
    }
    world.settings.resolver_domain = Some("x.test".into());
    assert_eq!(world.settle(9_001 * HOUR), 0, "new SANs would restart a member");
}

#[test]
fn a_name_that_leaves_the_spec_leaves_the_next_certificate() {
    let mut world = World::new();
    for (hour, names) in [(9_000, vec!["etcd.svc.example.com"]), (9_007, vec![])] {
        world.cluster.spec.client_service = serde_json::from_value(json!({"dnsNames": names})).unwrap();
        world.settle(hour * HOUR);
        let tls = tls::view(&world.cluster, |name| world.get(name));
        let Source::Usable(found) = &tls.port(Port::Client).unwrap().source else { panic!("{tls:?}") };
        assert_eq!(found.names.contains("etcd.svc.example.com"), !names.is_empty());
    }
}

#[test]
fn an_operator_that_is_wrong_about_the_cluster_domain_drops_no_san() {
    let mut world = World::new();
    let names = |world: &World, port| {
        let tls = tls::view(&world.cluster, |name| world.get(name));
        let Source::Usable(found) = &tls.port(port).unwrap().source else { panic!("{tls:?}") };
        found.names.clone()
    };
    world.settle(9_000 * HOUR);
    let before = Port::ALL.map(|port| names(&world, port));
    world.settings.cluster_domain = "x.test".into();
    assert_eq!(world.settle(9_001 * HOUR), 2);
    for (port, before) in Port::ALL.into_iter().zip(before) {
        assert!(names(&world, port).is_superset(&before));
    }
}

#[test]
fn a_ca_whose_secret_was_deleted_leaves_the_bundle_when_the_annotation_names_it() {
    let mut world = World::new();
    world.settle(9_000 * HOUR);
    let signer = |world: &World| {
        let Signed::Present(signer) = world.signing(Port::Client).ca else { panic!() };
        signer
    };
    let leaked = signer(&world).now.id;
    world.secrets.remove(&world.signing(Port::Client).secret);
    world.settle(9_001 * HOUR);
    assert_eq!(signer(&world).trusts.len(), 2);
    world.cluster.metadata.annotations = Some([(labels::DISTRUST_CA.to_owned(), leaked.clone())].into());
    world.settle(9_001 * HOUR);
    let Source::Usable(server) = tls::view(&world.cluster, |name| world.get(name)).client.unwrap().source
    else {
        panic!()
    };
    assert!(server.trusts.iter().all(|ca| ca.id != leaked));
}
