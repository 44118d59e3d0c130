//! Parses and verifies the files of a TLS Secret.
//!
//! An input is a list of parts. Each has a line `FILE LABEL`, DER and the byte sequence [`END`], so that the fuzzer mutates
//! DER and not base64. A part without a label goes into its file as it is.

#![no_main]

use etcd_operator_pki::{PackedFile, Purpose, client_config, parse_ca_bundle, parse_leaf};
use pem::Pem;

const END: &[u8] = b"\0END";

fn file(mut input: &[u8], name: &str) -> Vec<u8> {
    let mut file = Vec::new();
    while let Some(at) = input.windows(END.len()).position(|bytes| bytes == END) {
        let (part, rest) = input.split_at(at);
        input = &rest[END.len()..];
        let mut halves = part.splitn(2, |byte| *byte == b'\n');
        let (line, content) = (halves.next().unwrap_or_default(), halves.next().unwrap_or_default());
        match String::from_utf8_lossy(line).strip_prefix(name).map(str::trim) {
            Some("") => file.extend(content),
            Some(label) => file.extend(pem::encode(&Pem::new(label, content)).into_bytes()),
            None => {}
        }
    }
    file
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [ca, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| file(input, name));
    assert_eq!(*PackedFile::new(&ca).bytes(), *ca);
    drop(client_config(&ca, None));
    let cas = parse_ca_bundle(Some(&ca)).unwrap_or_default();
    for one in &cas {
        let again = parse_ca_bundle(Some(one.pem().as_bytes())).unwrap_or_default();
        assert!(again.iter().map(|ca| &ca.id).eq([&one.id]), "the cleaned copy has another certificate");
    }
    let (purpose, names) = (Purpose { server: true, client: false }, ["m.c.ns.svc".to_owned()]);
    if let Ok(leaf) = parse_leaf(Some(&certificate), Some(&key), purpose, &names) {
        assert_eq!(leaf.verify(&cas).is_ok(), !leaf.signed_by(&cas).is_empty());
    }
});
