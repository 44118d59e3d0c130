//! Certificates that openssl has made. `tests/e2e/servers/etcd/certificate_table.rs` shows that etcd agrees with the table.

use std::{path::Path, sync::Arc};

use etcd_operator_pki::{Purpose, Untrusted, client_config, parse_ca_bundle, parse_leaf};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, GeneralSubtree, IsCa, KeyPair, NameConstraints,
};
use rustls::{
    ClientConnection, Connection, ServerConfig, ServerConnection, SupportedProtocolVersion,
    crypto::ring::sign::any_supported_type,
    pki_types::PrivateKeyDer,
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};

use crate::rows;

#[test]
#[ignore = "needs openssl"]
fn each_row_is_accepted_or_refused_with_its_cause() {
    let table = rows::Table::new(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/table.sh"));
    let wrong: Vec<String> = table.rows.iter().filter_map(|row| row.differs(&row.verdict(), 0)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

// The expected values are from `openssl x509` and `sha256sum`.
#[test]
fn a_fingerprint_is_half_the_sha_256_and_dates_are_those_of_openssl() {
    let (certificate, key) =
        (include_bytes!("fixtures/v1-client.crt"), include_bytes!("fixtures/v1-client.key"));
    let leaf = parse_leaf(Some(certificate), Some(key), Purpose::default(), &[]).ok().unwrap();
    let root = parse_ca_bundle(Some(include_bytes!("fixtures/v1-root.crt"))).unwrap().remove(0);
    assert_eq!((leaf.id.as_str(), leaf.valid), ("f016b8552902846de87c742b2040cdaa", 1577836800..4733510400));
    assert_eq!((root.id.as_str(), root.valid), ("0c7898a4e084b349e9f60a55be5ecc79", 1577836800..4733510400));
}

#[test]
fn a_key_in_ca_crt_is_left_out_of_the_bundle() {
    let (key, root) = (include_str!("fixtures/v1-root.key"), include_str!("fixtures/v1-root.crt"));
    let found = parse_ca_bundle(Some(format!("{key}{root}").as_bytes())).unwrap();
    assert_eq!(found.iter().map(|ca| ca.pem()).collect::<String>(), root);
}

#[test]
fn no_damaged_byte_causes_a_panic_or_a_forged_certificate() {
    let [certificate, key] = [include_str!("fixtures/v1-client.crt"), include_str!("fixtures/v1-client.key")];
    let trusted = parse_ca_bundle(Some(include_bytes!("fixtures/v1-root.crt"))).unwrap();
    let damaged = |text: &str| {
        let block = pem::parse(text).unwrap();
        (0..block.contents().len()).flat_map(|at| [(at, 0x01), (at, 0x80)]).map(move |(at, bit)| {
            let mut der = block.contents().to_vec();
            der[at] ^= bit;
            pem::encode(&pem::Pem::new(block.tag(), der))
        })
    };
    let read = |certificate: &str, key: &str| {
        parse_leaf(Some(certificate.as_bytes()), Some(key.as_bytes()), Purpose::default(), &[])
    };
    assert!(read(certificate, key).is_ok_and(|leaf| leaf.verify(&trusted).is_ok()));
    for certificate in damaged(certificate) {
        assert!(!read(&certificate, key).is_ok_and(|leaf| leaf.verify(&trusted).is_ok()), "{certificate}");
    }
    assert!(
        damaged(key).filter(|key| read(certificate, key).is_err()).count() >= 64,
        "the scalar has 32 bytes"
    );
}

#[test]
fn the_work_for_name_constraints_is_bounded() {
    let verdict = |count: usize| {
        let names: Vec<String> = (0..count).map(|n| format!("{n}.test")).collect();
        let permitted_subtrees = names.iter().cloned().map(GeneralSubtree::DnsName).collect();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &ca).unwrap().pem();
        let found = parse_leaf(
            Some(certificate.as_bytes()),
            Some(key.serialize_pem().as_bytes()),
            Purpose::default(),
            &[],
        );
        found.ok().unwrap().verify(&parse_ca_bundle(Some(ca.pem().as_bytes())).unwrap()).map(drop)
    };
    assert_eq!(verdict(100), Ok(()));
    assert!(verdict(1_000).unwrap_err().contains("too many"));
}

/// A handshake with a server that has the trusted certificate for `a.test`, and may lack its key.
fn handshake(version: &'static SupportedProtocolVersion, has_key: bool, host: &str) -> Result<(), String> {
    let [own, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let certificate = CertificateParams::new(["a.test".to_owned()]).unwrap().self_signed(&own).unwrap();
    let key = PrivateKeyDer::try_from(if has_key { own } else { other }.serialize_der()).unwrap();
    let identity = CertifiedKey::new(vec![certificate.der().clone()], any_supported_type(&key).unwrap());
    let server = ServerConfig::builder_with_provider(etcd_operator_pki::PROVIDER.clone())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let client = Arc::new(client_config(certificate.pem().as_bytes(), None)?);
    let mut sides: [Connection; 2] = [
        ClientConnection::new(client, host.to_owned().try_into().unwrap()).unwrap().into(),
        ServerConnection::new(Arc::new(server)).unwrap().into(),
    ];
    while sides.iter().any(|side| side.is_handshaking()) {
        let mut flight = Vec::new();
        sides[0].write_tls(&mut flight).unwrap();
        sides[1].read_tls(&mut flight.as_slice()).unwrap();
        sides[1].process_new_packets().map_err(|error| Untrusted::of(&error).unwrap().to_string())?;
        sides.reverse();
    }
    Ok(())
}

#[test]
fn a_server_must_have_the_key_of_its_certificate_and_the_name() {
    for version in [&TLS12, &TLS13] {
        assert_eq!(handshake(version, true, "a.test"), Ok(()));
        let keyless = handshake(version, false, "a.test").unwrap_err();
        assert!(
            keyless.ends_with("the handshake is not signed with the key of the certificate"),
            "{keyless}"
        );
        for host in ["b.test", "127.0.0.1"] {
            let other = handshake(version, true, host).unwrap_err();
            assert!(other.ends_with(&format!("the certificate is not valid for {host}")), "{other}");
        }
    }
}
