use etcd_operator_core::time::Time;
use k8s_openapi::ByteString;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose as Usage, IsCa, KeyPair,
};
use serde_json::json;

use super::*;
use crate::access::secret_state::SecretRefusal;

const NOW: Time = Time(1_800_000_000_000);
const MEMBERS: &str = "*.db.ns.svc";
const LONG: &str = "*.db.ns.svc.cluster.local";

pub(crate) type Ca = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn ca() -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// The data of a Secret with a certificate by this authority, which it trusts.
pub(crate) fn data(ca: &Ca, names: &[&str], usages: &[Usage]) -> BTreeMap<String, ByteString> {
    let key = KeyPair::generate().unwrap();
    let mut params =
        CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).unwrap();
    params.extended_key_usages = usages.to_vec();
    let certificate = params.signed_by(&key, ca).unwrap().pem();
    let data = [(CA_CRT, ca.pem()), (TLS_CRT, certificate), (TLS_KEY, key.serialize_pem())];
    data.map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes()))).into()
}

pub(crate) fn present(data: BTreeMap<String, ByteString>, owner: Option<&str>) -> SecretState {
    let owners = owner.map(|uid| json!([{"apiVersion": "v", "kind": "EtcdCluster", "name": "db", "uid": uid, "controller": true}]));
    let secret =
        json!({"metadata": {"name": "s", "namespace": "ns", "ownerReferences": owners}, "data": data});
    SecretState::Present(Arc::new(SecretData::of(serde_json::from_value(secret).unwrap())))
}

/// Secret `s` with certificates that are good for every purpose of this cluster.
pub(crate) fn secret(cluster: &str, namespace: &str) -> serde_json::Value {
    let short = format!("*.{cluster}.{namespace}.svc");
    let data = data(&ca(), &[&short, &format!("{short}.cluster.local")], &[]);
    json!({"kind": "Secret", "metadata": {"name": "s", "namespace": namespace}, "data": data})
}

fn cluster(tls: serde_json::Value) -> EtcdCluster {
    serde_json::from_value(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "db", "namespace": "ns", "uid": "u"}, "spec": {"version": "3.6.16", "tls": tls}}))
    .unwrap()
}

fn peers() -> EtcdCluster {
    cluster(json!({"peer": {"secretRef": {"name": "s"}}}))
}

fn source(cluster: &EtcdCluster, secret: SecretState) -> Source {
    let view = view(cluster, |name| if name == "s" { secret.clone() } else { SecretState::Absent });
    view.peer.or(view.client).unwrap().source
}

#[test]
fn a_secret_that_etcd_would_work_with_is_taken() {
    let Source::Usable(found) = source(&peers(), present(data(&ca(), &[MEMBERS, LONG], &[]), None)) else {
        panic!("it is refused")
    };
    assert!(found.until > NOW && found.signed_by == found.trusts);
    assert!(found.trusts.iter().all(|authority| (Time(1)..NOW).contains(&authority.from)), "{found:?}");
    assert_eq!(source(&peers(), SecretState::Unknown), Source::Unknown);
}

#[test]
fn an_empty_name_for_the_operators_secret_turns_mtls_neither_on_nor_off() {
    let mut cluster = cluster(
        json!({"client": {"serverSecretRef": {"name": "s"}, "operatorClientSecretRef": {"name": ""}}}),
    );
    // The Go operator's status has no `tls`.
    for (tls, mutual) in [(json!(null), false), (json!({"clientMTLS": true}), true)] {
        let mut observed = json!(etcd_operator_api::ObservedClusterSpec::from(&cluster.spec));
        observed["tls"] = tls;
        cluster.status = serde_json::from_value(json!({"clusterID": "ab", "observed": observed})).unwrap();
        assert_eq!(view(&cluster, |_| SecretState::Absent).mutual, mutual);
    }
}

#[test]
fn only_ports_that_the_annotation_names_may_lose_tls() {
    for (value, ports) in [("true", vec![]), ("peer", vec![Port::Peer]), ("peer, client", Port::ALL.to_vec())]
    {
        let mut cluster = peers();
        cluster.metadata.annotations = Some([(labels::TURN_OFF_TLS.to_owned(), value.to_owned())].into());
        assert_eq!(view(&cluster, |_| SecretState::Absent).may_turn_off, ports);
    }
}

#[test]
fn capitals_matter_only_in_the_wildcard_that_etcd_compares_with_a_peers_reverse_name() {
    let with = |sans: &[&str]| source(&peers(), present(data(&ca(), sans, &[]), None));
    let refused = with(&[MEMBERS, "*.db.ns.svc.Cluster.Local"]);
    assert!(matches!(&refused, Source::Unusable(why) if why.contains("lower-case")), "{refused:?}");
    for sans in [["*.DB.ns.svc", LONG], [MEMBERS, "DB.ns.svc"]] {
        assert!(matches!(with(&sans), Source::Usable(_)), "{sans:?}");
    }
}

#[test]
fn cozystacks_certificates_need_no_cluster_domain() {
    let sans = ["db", "db.ns.svc", MEMBERS, "*.db-headless.ns.svc", "localhost", "127.0.0.1"];
    let secret = present(data(&ca(), &sans, &[Usage::ServerAuth, Usage::ClientAuth]), None);
    assert!(matches!(source(&peers(), secret.clone()), Source::Usable(_)));
    let mut tls = view(&peers(), |name| if name == "s" { secret.clone() } else { SecretState::Absent });
    in_domain(
        &mut tls,
        &peers(),
        &PodSettings { cluster_domain: "cozy.local".into(), ..PodSettings::default() },
    );
    assert_eq!(tls.peer_in_dns.len(), 1);
}

#[test]
fn the_wildcard_alone_is_enough_where_etcd_checks_no_address() {
    let (mut by_name, mut alone) = (peers(), peers());
    by_name.spec.options = serde_json::from_value(json!({"verifyPeersByName": true})).unwrap();
    alone.spec.replicas = 1;
    for cluster in [by_name, alone] {
        assert!(matches!(source(&cluster, present(data(&ca(), &[MEMBERS], &[]), None)), Source::Usable(_)));
    }
}

#[test]
fn the_cluster_domain_says_which_certificates_peers_find_and_which_names_clients_use() {
    let ca = ca();
    let get = |name: &str| match name {
        "s" => present(data(&ca, &[MEMBERS, "*.db.ns.svc.cozy.local"], &[]), None),
        "db-peer-copy-a" => present(data(&ca, &[MEMBERS, LONG], &[]), Some("u")),
        _ => SecretState::Absent,
    };
    let both =
        cluster(json!({"peer": {"secretRef": {"name": "s"}}, "client": {"serverSecretRef": {"name": "s"}}}));
    for (resolver, copy_works) in [(None, false), (Some("cozy.local"), false), (Some("cluster.local"), true)]
    {
        let settings = PodSettings {
            cluster_domain: "cozy.local".into(),
            resolver_domain: resolver.map(Into::into),
            ..PodSettings::default()
        };
        let mut tls = view(&both, get);
        in_domain(&mut tls, &both, &settings);
        let peer = tls.peer.unwrap();
        let Source::Usable(source) = peer.source else { panic!("a canary decides") };
        let copy = peer.copies["db-peer-copy-a"].as_ref().unwrap();
        let working = if copy_works { vec![copy.id.clone(), source.id] } else { vec![source.id] };
        assert_eq!(tls.peer_in_dns, working, "{resolver:?}");
        let hosts = tls.client.unwrap().hosts;
        assert!(hosts.contains(&"db-client.ns.svc.cozy.local".to_owned()));
        assert_eq!(hosts.contains(&"db-client.ns.svc.cluster.local".to_owned()), copy_works, "{resolver:?}");
    }
}

#[test]
fn annotations_take_fingerprints_as_the_status_and_as_openssl_write_them() {
    let mut cluster = peers();
    let value = format!("{}, sha256 Fingerprint={}AB", "0f".repeat(16), "AB:".repeat(31));
    cluster.metadata.annotations = Some([(labels::DISTRUST_CA.to_owned(), value)].into());
    assert_eq!(view(&cluster, |_| SecretState::Absent).distrusted, ["0f".repeat(16), "ab".repeat(16)]);
}

/// A CA with this key and name, signed by another one.
fn intermediate(root: &Ca, key: &KeyPair, edit: impl Fn(&mut CertificateParams)) -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "intermediate");
    edit(&mut params);
    CertifiedIssuer::signed_by(params, KeyPair::from_pem(&key.serialize_pem()).unwrap(), root).unwrap()
}

/// The same Secret, with this intermediate CA after its certificate and this root in `ca.crt`.
fn chained(mut data: BTreeMap<String, ByteString>, intermediate: &Ca, root: &Ca) -> SecretState {
    data.get_mut(TLS_CRT).unwrap().0.extend(intermediate.pem().into_bytes());
    data.insert(CA_CRT.into(), ByteString(root.pem().into_bytes()));
    present(data, None)
}

#[test]
fn a_renewed_intermediate_ca_makes_another_certificate() {
    let (root, key) = (ca(), KeyPair::generate().unwrap());
    let until =
        |year| intermediate(&root, &key, |params| params.not_after = rcgen::date_time_ymd(year, 1, 1));
    let leaf = data(&until(2040), &[MEMBERS, LONG], &[]);
    let [Source::Usable(old), Source::Usable(new)] =
        [2040, 2050].map(|year| source(&peers(), chained(leaf.clone(), &until(year), &root)))
    else {
        panic!("it is refused")
    };
    assert!(old.id != new.id && old.until < new.until && old.accepts(&new, NOW));
}

#[test]
fn a_chain_that_etcd_refuses_between_peers_is_refused() {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let (root, no_intermediates) =
        (ca(), CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap());
    let for_servers =
        intermediate(&root, &key, |params| params.extended_key_usages = vec![Usage::ServerAuth]);
    let too_deep = intermediate(&no_intermediates, &key, |_| {});
    for (issuer, root) in [(&for_servers, &root), (&too_deep, &no_intermediates)] {
        let secret = chained(data(issuer, &[MEMBERS, LONG], &[]), issuer, root);
        let Source::Unusable(said) = source(&peers(), secret) else { panic!("it is taken") };
        assert!(said.contains("does not verify"), "{said}");
    }
}

#[test]
fn a_self_signed_certificate_that_is_renewed_with_the_same_key_is_a_new_ca() {
    let key = KeyPair::generate().unwrap();
    let secret = |year, owner| {
        let mut params = CertificateParams::new([MEMBERS.to_owned(), LONG.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let own = params.self_signed(&key).unwrap().pem();
        let data = [(CA_CRT, own.clone()), (TLS_CRT, own), (TLS_KEY, key.serialize_pem())];
        present(data.map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes()))).into(), owner)
    };
    let peer = view(&peers(), |name| if name == "s" { secret(2050, None) } else { secret(2040, Some("u")) })
        .peer
        .unwrap();
    let (Source::Usable(new), Some(old)) = (&peer.source, peer.copy("db-peer-copy-a")) else {
        panic!("{peer:?}")
    };
    assert!(new.accepts(new, NOW) && !old.accepts(new, NOW));
}

#[test]
fn each_fault_of_a_secret_names_it_and_the_key_and_what_is_missing() {
    let ca = ca();
    let without = |key: &str| {
        let mut data = data(&ca, &[MEMBERS, LONG], &[]);
        data.remove(key);
        present(data, None)
    };
    let server = || data(&ca, &[MEMBERS, LONG], &[Usage::ServerAuth]);
    let mutual = cluster(
        json!({"client": {"serverSecretRef": {"name": "s"}, "operatorClientSecretRef": {"name": "o"}}}),
    );
    let plain = cluster(json!({"client": {"serverSecretRef": {"name": "s"}}}));
    for (cluster, secret, message) in [
        (peers(), SecretState::Absent, "Secret s does not exist"),
        (
            peers(),
            SecretState::Refused(SecretRefusal::Unreadable("forbidden".into())),
            "Secret s cannot be read: forbidden",
        ),
        (peers(), without(TLS_KEY), "Secret s: tls.key is missing"),
        (peers(), without(CA_CRT), "Secret s: ca.crt is missing"),
        (peers(), present(server(), None), "Secret s: tls.crt lacks the extended key usage clientAuth"),
        (
            peers(),
            present(data(&ca, &["db-0.db.ns.svc"], &[]), None),
            "Secret s: tls.crt is not valid for *.db.ns.svc",
        ),
        (
            plain.clone(),
            present(data(&ca, &["localhost"], &[]), None),
            "Secret s: tls.crt is not valid for *.db.ns.svc and db-client.ns.svc",
        ),
        (
            peers(),
            present(data(&ca, &[MEMBERS], &[]), None),
            "Secret s: tls.crt needs the SAN db.ns.svc or the lower-case SAN *.db.ns.svc.<cluster domain>",
        ),
    ] {
        let Source::Unusable(said) = source(&cluster, secret) else { panic!("not refused: {message}") };
        assert!(said.starts_with(message), "{said}");
    }
    for cluster in [plain, mutual] {
        assert!(matches!(source(&cluster, present(server(), None)), Source::Usable(_)), "gRPC needs no more");
    }
}

#[test]
fn the_operators_certificate_is_checked_against_the_bundle_of_the_server() {
    let (trusted, other) = (ca(), ca());
    let mutual = cluster(
        json!({"client": {"serverSecretRef": {"name": "s"}, "operatorClientSecretRef": {"name": "o"}}}),
    );
    let accepted = |own: SecretState| {
        let secrets = BTreeMap::from([("s", present(data(&trusted, &[MEMBERS], &[]), None)), ("o", own)]);
        match view(&mutual, |name| secrets.get(name).cloned().unwrap_or(SecretState::Absent))
            .operator
            .unwrap()
            .1
        {
            Source::Usable(own) => Ok(own.accepts(&own, NOW)),
            Source::Unusable(message) => Err(message),
            Source::Unknown => panic!("it was read"),
        }
    };
    let own = |ca: &Ca, usage: Usage| present(data(ca, &[], &[usage]), None);
    assert_eq!(accepted(own(&trusted, Usage::ClientAuth)), Ok(true));
    let refused = accepted(own(&other, Usage::ClientAuth)).unwrap_err();
    assert!(refused.starts_with("ca.crt in Secret s does not verify tls.crt in Secret o: "), "{refused}");
    assert!(accepted(own(&trusted, Usage::ServerAuth)).unwrap_err().contains("clientAuth"));
    assert_eq!(accepted(SecretState::Absent).unwrap_err(), "Secret o does not exist");
}

#[test]
fn a_copy_has_the_certificate_of_one_secret_and_the_authorities_of_both() {
    let (old, new) = (ca(), ca());
    let secrets = BTreeMap::from([
        ("s", present(data(&new, &[MEMBERS, LONG], &[]), None)),
        ("db-peer-copy-a", present(data(&old, &[MEMBERS], &[]), Some("u"))),
        ("db-peer-copy-b", present(data(&old, &[MEMBERS], &[]), Some("somebody else"))),
    ]);
    let get = |name: &str| secrets.get(name).cloned().unwrap_or(SecretState::Absent);
    let peer = view(&peers(), get).peer.unwrap();
    assert_eq!(peer.copies["db-peer-copy-b"], None, "it is not ours");
    let (Source::Usable(source), Some(copied)) = (&peer.source, &peer.copies["db-peer-copy-a"]) else {
        panic!("{peer:?}")
    };
    let wanted = Copy {
        port: Port::Peer,
        secret: "db-peer-copy-b".into(),
        certificate_of: "db-peer-copy-a".into(),
        id: copied.id.clone(),
        trusts: source.trusts.union(&copied.trusts).cloned().collect(),
    };
    let made = copy(&peers(), &wanted, get).unwrap().unwrap();
    let read = read(&SecretData::of(made), Purpose { server: true, client: true }, &[]).ok().unwrap();
    assert_eq!((read.leaf.id, read.trusts.len()), (copied.id.clone(), 2));
    let gone = etcd_operator_core::certificates::Ca {
        id: "gone".into(),
        subject: String::new(),
        from: Time(0),
        until: NOW,
    };
    let other = Copy { id: source.id.clone(), ..wanted.clone() };
    assert_eq!(copy(&peers(), &other, get), Ok(None), "the certificate has changed since");
    assert_eq!(
        copy(&peers(), &Copy { trusts: [gone].into(), ..wanted }, get),
        Ok(None),
        "it is decided again"
    );
}

type Data = BTreeMap<String, ByteString>;

fn appended(mut data: Data, key: &str, more: &str) -> Data {
    data.get_mut(key).unwrap().0.extend(more.as_bytes());
    data
}

/// CAs whose subjects take a little over 1,000 bytes each.
fn long_named(count: usize) -> String {
    let one = |_| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "x".repeat(1_000));
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    };
    (0..count).map(one).collect()
}

fn server(mutual: bool) -> EtcdCluster {
    let operator = mutual.then(|| json!({"name": "s"}));
    cluster(json!({"client": {"serverSecretRef": {"name": "s"}, "operatorClientSecretRef": operator}}))
}

fn refusal(source: Source) -> Option<String> {
    match source {
        Source::Unusable(why) => Some(why),
        Source::Usable(_) => None,
        Source::Unknown => panic!("it was read"),
    }
}

#[test]
fn a_chain_is_refused_if_its_receiver_has_no_room_for_it() {
    let good = data(&ca(), &[MEMBERS, LONG], &[]);
    let [fits, long] =
        [26, 30].map(|count| present(appended(good.clone(), TLS_CRT, &long_named(count)), None));
    assert_eq!(refusal(source(&server(false), fits)), None);
    let said = refusal(source(&server(false), long.clone())).unwrap();
    assert!(
        said.starts_with("Secret s: the chain in tls.crt takes ") && said.contains("31 certificates"),
        "{said}"
    );
    let get = |name: &str| if name == "s" { long.clone() } else { SecretState::Absent };
    let said = refusal(view(&server(true), get).operator.unwrap().1).unwrap();
    assert!(said.starts_with("Secret s: the chain in tls.crt takes "), "{said}");
    for (version, running, is_refused) in [
        ("3.6.16", None, false),
        ("3.5.19", None, false),
        ("3.5.18", None, true),
        ("3.5.35", Some("3.5.11,3.5.35"), true),
    ] {
        let mut cluster = peers();
        cluster.spec.version = version.to_owned();
        cluster.status.get_or_insert_default().running_version = running.map(str::to_owned);
        let said = refusal(source(&cluster, long.clone()));
        assert_eq!(said.map(|why| why.contains("upgrade etcd")), is_refused.then_some(true), "{version}");
    }
}

#[test]
fn cas_that_a_certificate_request_has_no_room_for_are_refused_only_with_mtls() {
    let good = data(&ca(), &[MEMBERS, LONG], &[]);
    let [fits, many] =
        [63, 64].map(|count| present(appended(good.clone(), CA_CRT, &long_named(count)), None));
    for cluster in [peers(), server(true)] {
        assert_eq!(refusal(source(&cluster, fits.clone())), None);
        let said = refusal(source(&cluster, many.clone())).unwrap();
        assert!(said.starts_with("Secret s: ") && said.contains("These 65 CAs take "), "{said}");
    }
    assert_eq!(refusal(source(&server(false), many)), None);
}

#[test]
fn a_rotation_needs_room_for_the_old_and_the_new_cas_unless_the_old_ones_have_none() {
    let good = data(&ca(), &[MEMBERS, LONG], &[]);
    let with = |count, owner| present(appended(good.clone(), CA_CRT, &long_named(count)), owner);
    let mut cluster = peers();
    let observed = json!({"replicas": 3, "version": "3.6.16", "storage": {}, "tls": {"peerSecretRef": {"name": "db-peer-copy-b"}}});
    cluster.status.get_or_insert_default().observed = serde_json::from_value(observed).unwrap();
    for (mounted, is_refused) in [(20, false), (40, true), (70, false)] {
        let secrets = BTreeMap::from([
            ("s", with(40, None)),
            ("db-peer-copy-a", with(40, Some("u"))),
            ("db-peer-copy-b", with(mounted, Some("u"))),
        ]);
        let said = refusal(view(&cluster, |name| secrets[name].clone()).peer.unwrap().source);
        assert_eq!(
            said.map(|why| why.contains("during a rotation")),
            is_refused.then_some(true),
            "{mounted}"
        );
    }
}

#[test]
fn a_copy_stays_valid_with_what_is_refused_in_the_secret_of_the_spec() {
    let ca = ca();
    let good = data(&ca, &[MEMBERS, LONG], &[]);
    let marked = format!("\u{feff}{}", ca.pem());
    for (key, more, cause) in [
        (TLS_CRT, &long_named(30), "the chain in tls.crt"),
        (CA_CRT, &long_named(64), "CAs take"),
        (TLS_CRT, &marked, "tls.crt has a byte order mark"),
        (CA_CRT, &marked, "ca.crt has a byte order mark"),
    ] {
        let secret = present(appended(good.clone(), key, more), Some("u"));
        let port = view(&server(true), |_| secret.clone()).client.unwrap();
        assert!(port.copies.values().all(Option::is_some), "{cause}");
        assert!(refusal(port.source).is_some_and(|why| why.contains(cause)), "{cause}");
    }
}
