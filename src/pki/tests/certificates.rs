//! What is found in certificates, made by the same rules as those of users.

use etcd_operator_pki::{
    Ca, Leaf, Purpose, Request, Signer, TlsFiles, check_jwt_key, choose_client, client_config, issue,
    issue_ca, parse_ca_bundle, parse_leaf,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose as Usage, IsCa,
    KeyPair,
};

const BOTH: Purpose = Purpose { server: true, client: true };

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn ca(name: &str) -> Issuer {
    CertifiedIssuer::self_signed(ca_params(name), KeyPair::generate().unwrap()).unwrap()
}

fn signed(by: &Issuer, name: &str, usages: &[Usage]) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.extended_key_usages = usages.to_vec();
    (params.signed_by(&key, by).unwrap().pem(), key.serialize_pem())
}

fn read(certificate: &str, key: &str, names: &[&str]) -> Result<Leaf, Vec<String>> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    parse_leaf(Some(certificate.as_bytes()), Some(key.as_bytes()), BOTH, &names)
}

fn bundle(of: &[&Issuer]) -> Vec<Ca> {
    let pem: String = of.iter().map(|ca| ca.pem()).collect();
    parse_ca_bundle(Some(pem.as_bytes())).unwrap()
}

const ANY: &str = "*.db.ns.svc";

#[test]
fn a_good_certificate_is_taken_and_knows_who_signed_it() {
    let (old, new) = (ca("same name"), ca("same name"));
    let (certificate, key) = signed(&old, ANY, &[Usage::ServerAuth, Usage::ClientAuth]);
    let leaf = read(&certificate, &key, &[ANY, "db-x7k2p.db.ns.svc"]).ok().unwrap();
    let all = bundle(&[&new, &old, &old]);
    assert_eq!(all.len(), 2, "each once");
    assert_eq!(leaf.signed_by(&all), [all[1].id.clone()].into());
    assert!(leaf.valid.start < leaf.valid.end);
}

#[test]
fn a_certificate_is_linked_to_its_ca_by_its_intermediates() {
    let root = ca("root");
    let key = KeyPair::generate().unwrap();
    let between = CertifiedIssuer::signed_by(ca_params("between"), key, &root).unwrap();
    let (certificate, key) = signed(&between, ANY, &[]);
    let alone = read(&certificate, &key, &[]).ok().unwrap();
    let chain_validity = read(&format!("{certificate}{}", between.pem()), &key, &[]).ok().unwrap();
    let (root, both) = (bundle(&[&root]), bundle(&[&root, &between]));
    assert!(alone.signed_by(&root).is_empty(), "nothing leads to the root");
    assert_eq!(alone.signed_by(&both).len(), 1);
    assert_eq!(chain_validity.signed_by(&root).len(), 1);
    assert_eq!(chain_validity.signed_by(&both).len(), 2);
}

#[test]
fn each_fault_names_the_key_and_what_is_wrong() {
    let ca = ca("ca");
    let (certificate, key) = signed(&ca, ANY, &[Usage::ServerAuth]);
    let (_, other) = signed(&ca, ANY, &[]);
    let cases = [
        (read(&certificate, &key, &[]), "tls.crt lacks the extended key usage clientAuth"),
        (read(&certificate, &other, &[]), "tls.key is not the key of the certificate in tls.crt"),
        (
            read(&certificate, &key, &["*.db.ns.svc.cluster.local"]),
            "tls.crt is not valid for *.db.ns.svc.cluster.local",
        ),
        (read(&certificate, "", &[]), "tls.key has no usable private key"),
        (read("text", &key, &[]), "tls.crt has no certificate in PEM format"),
        (parse_leaf(None, None, BOTH, &[]), "tls.key is missing"),
    ];
    for (found, wanted) in cases {
        let found = found.err().unwrap();
        assert!(found.iter().any(|problems| problems.starts_with(wanted)), "{wanted}: {found:?}");
    }
    assert_eq!(parse_ca_bundle(None).err().unwrap(), "ca.crt is missing");
}

#[test]
fn a_wildcard_stands_for_one_label() {
    let ca = ca("ca");
    let (certificate, key) = signed(&ca, ANY, &[]);
    assert!(read(&certificate, &key, &["a.db.ns.svc"]).is_ok());
    for other in ["db.ns.svc", "a.b.db.ns.svc", "a.other.ns.svc"] {
        assert!(read(&certificate, &key, &[other]).is_err(), "{other}");
    }
}

#[test]
fn what_is_signed_here_has_the_names_usages_and_times_that_were_asked_for() {
    let (old, new) = (issue_ca("ca", 1_000..9_000).unwrap(), issue_ca("ca", 1_000..9_000).unwrap());
    let hosts = [ANY.to_owned(), "127.0.0.1".to_owned()];
    let request = Request { name: "db-peer", hosts: &hosts, purpose: BOTH, valid: 2_000..3_000 };
    let signer = Signer { name: "ca", certificate: old.certificate.as_bytes(), key: old.key.as_bytes() };
    let issued = issue(signer, &request).unwrap();
    let found =
        read(&issued.certificate, &issued.key, &[ANY]).unwrap_or_else(|problems| panic!("{problems:?}"));
    assert_eq!(found.valid, 2_000..3_000);
    let all = parse_ca_bundle(Some((new.certificate + &old.certificate).as_bytes())).unwrap();
    assert_eq!(found.signed_by(&all), [all[1].id.clone()].into());
    assert_eq!(all[1].valid, 1_000..9_000);
    assert_eq!(format!("{issued:?}"), "Issued", "no key reaches a log");
    let keyless = Signer { key: b"", ..signer };
    assert_eq!(issue(keyless, &request).unwrap_err(), "the CA has no usable private key");
}

#[test]
fn a_byte_order_mark_or_utf_16_that_hides_a_block_is_named_in_each_file() {
    let (root, other) = (ca("root"), ca("other"));
    let (certificate, key) = signed(&root, ANY, &[]);
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(bytes));
    // `first` and `second` are what a file has, and the cause is hidden in one of them.
    let spoiled = |first: &str, second: &str| {
        let marked = |text: &str| format!("\u{feff}{text}");
        [
            (marked(&format!("{first}{second}")).into_bytes(), "byte order mark"),
            (format!("{second}{}", marked(first)).into_bytes(), "byte order mark"),
            (utf_16(&marked(&format!("{first}{second}").replace('\n', "\r\n")), u16::to_le_bytes), "UTF-16"),
            (utf_16(first, u16::to_be_bytes), "UTF-16"),
            ([second.as_bytes(), &utf_16(first, u16::to_le_bytes)].concat(), "UTF-16"),
        ]
    };
    let assert_named = |said: String, file: &str, cause: &str| {
        assert!(said.starts_with(file) && said.contains(cause), "{said}");
    };
    for (file, cause) in spoiled(&root.pem(), &other.pem()) {
        assert_named(parse_ca_bundle(Some(&file)).err().unwrap(), "ca.crt", cause);
    }
    let judge = |certificate: &[u8], key: &[u8]| {
        let of_secret = parse_leaf(Some(certificate), Some(key), BOTH, &[]).err().unwrap().concat();
        [of_secret, client_config(root.pem().as_bytes(), Some((certificate, key))).unwrap_err()]
    };
    for (file, cause) in spoiled(&certificate, &root.pem()) {
        judge(&file, key.as_bytes()).into_iter().for_each(|said| assert_named(said, "tls.crt", cause));
    }
    for (file, cause) in spoiled(&key, &certificate) {
        judge(certificate.as_bytes(), &file)
            .into_iter()
            .for_each(|said| assert_named(said, "tls.key", cause));
        assert_named(check_jwt_key(&file, "ES256").unwrap_err(), "it", cause);
    }
    let harmless =
        read(&format!("\u{feff}# leaf\n{certificate}"), &format!("\u{feff}{certificate}{key}"), &[]);
    assert!(harmless.ok() == read(&certificate, &key, &[]).ok());
}

#[test]
fn a_client_presents_the_members_certificate_if_its_own_chain_is_too_long() {
    let root = ca("root");
    let files = |(certificate, key): (String, String)| TlsFiles {
        ca: Some(root.pem().into_bytes().into()),
        certificate: Some(certificate.into_bytes().into()),
        key: Some(key.into_bytes().into()),
    };
    let (certificate, key) = signed(&root, "operator", &[]);
    let server = files(signed(&root, ANY, &[]));
    for (copies, is_own) in [(100, true), (250, false)] {
        let own = files((certificate.clone() + &root.pem().repeat(copies), key.clone()));
        let chosen = choose_client(Some(&server), Some(&own), &[], 1_800_000_000).unwrap().identity;
        assert_eq!(chosen, if is_own { own.pair() } else { server.pair() });
    }
}
