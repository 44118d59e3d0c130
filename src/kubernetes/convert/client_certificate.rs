//! Gives [`choose_client`] the Secrets of a member's client port.

use std::sync::Arc;

pub use etcd_operator_pki::ClientCertificates;
use etcd_operator_pki::{CA_CRT, TLS_CRT, TLS_KEY, TlsFiles, choose_client};

use crate::access::secret_state::{SecretData, SecretState};

fn files(content: &Arc<SecretData>) -> TlsFiles<'_> {
    TlsFiles { ca: content.get(CA_CRT), certificate: content.get(TLS_CRT), key: content.get(TLS_KEY) }
}

/// The TLS settings for a member that mounts the Secret `name`.
pub(crate) fn choose(
    name: &str,
    server: SecretState,
    own: Option<SecretState>,
    copies: &[Arc<SecretData>],
    now: u64,
) -> Result<ClientCertificates, String> {
    let server = match server {
        SecretState::Present(content) => Some(content),
        // The copies are enough.
        _ if !copies.is_empty() => None,
        SecretState::Unknown => return Err(format!("Secret {name} has not been read yet")),
        SecretState::Refused(why) => return Err(format!("Secret {name} cannot be read: {why}")),
        SecretState::Absent => return Err(format!("Secret {name} does not exist")),
    };
    let (own, copies) = (own.and_then(SecretState::present), Vec::from_iter(copies.iter().map(files)));
    choose_client(server.as_ref().map(files).as_ref(), own.as_ref().map(files).as_ref(), &copies, now)
        .ok_or_else(|| format!("Secret {name} has no usable {CA_CRT}"))
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::ClientAuth;

    use super::*;
    use crate::convert::tls::tests::{ca, data, present};

    const NOW: u64 = 1_800_000_000;

    // The Secret that a member names may have changed since its process started.
    #[test]
    fn the_operator_presents_what_every_process_accepts_and_trusts_whatever_one_may_present() {
        let (old, new) = (ca(), ca());
        let of = |ca| match present(data(ca, &[], &[ClientAuth]), Some("u")) {
            SecretState::Present(content) => content,
            _ => panic!(),
        };
        let (a, own) = (of(&old), of(&new));
        let mut both = data(&old, &[], &[ClientAuth]);
        both.get_mut(CA_CRT).unwrap().0.extend(new.pem().into_bytes());
        let SecretState::Present(b) = present(both, Some("u")) else { panic!() };
        let dial = |server: &Arc<SecretData>, own: Option<&Arc<SecretData>>, copies: &[Arc<SecretData>]| {
            let own = own.cloned().map(SecretState::Present);
            choose("s", SecretState::Present(server.clone()), own, copies, NOW).unwrap()
        };
        let presented = |found: &ClientCertificates| found.identity.clone().unwrap().0;
        let text = |content: &SecretData| content.text(TLS_CRT).unwrap();
        // One process reads a still, which the new certificate of the operator is no good for.
        let found = dial(&b, Some(&own), &[a.clone(), b.clone()]);
        assert_eq!(presented(&found), text(&a));
        assert!(found.ca.contains(old.pem().trim()) && found.ca.contains(new.pem().trim()));
        assert_eq!(presented(&dial(&b, Some(&own), std::slice::from_ref(&b))), text(&own));
        // A member of the Go operator reads the Secret of the spec, which has another CA by now.
        assert_eq!(presented(&dial(&own, Some(&own), std::slice::from_ref(&a))), text(&a));
        // The Secret with the operator's certificate is not named any more, and the Pod still asks for one.
        assert_eq!(presented(&dial(&a, None, std::slice::from_ref(&a))), text(&a));
    }

    #[test]
    fn a_certificate_whose_ca_has_expired_in_the_members_copy_is_not_presented() {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let expired =
            rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
        let mut server = data(&ca(), &[], &[ClientAuth]);
        server.get_mut(CA_CRT).unwrap().0.extend(expired.pem().into_bytes());
        let server = present(server, Some("u")).present().unwrap();
        let own = present(data(&expired, &[], &[ClientAuth]), Some("u"));
        let found = choose("s", SecretState::Absent, Some(own), std::slice::from_ref(&server), NOW);
        assert_eq!(found.unwrap().identity.unwrap().0, server.text(TLS_CRT).unwrap());
    }
}
