//! Checks a TLS Secret against what the new operator needs. Keeps no private key.

use std::collections::BTreeSet;

use etcd_operator_api::names;
use etcd_operator_pki::{self as pki, CA_CRT, Purpose, TLS_CRT, TLS_KEY};
use k8s_openapi::api::core::v1::Secret;

/// The public parts of a TLS Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Fingerprints of the CAs in `ca.crt`, or what is wrong with that key.
    pub trusts: Result<BTreeSet<String>, String>,
    /// Whether one of these CAs has signed the certificate.
    pub verifies_leaf: bool,
    /// The DNS SANs of the certificate.
    pub names: Vec<String>,
    /// Why the new operator would reject the certificate for a new member.
    pub wrong: Vec<String>,
}

impl CertificateInfo {
    /// Parses a Secret of this cluster. A `peer` certificate must be valid for client authentication too.
    pub fn of(secret: &Secret, cluster: &str, namespace: &str, peer: bool) -> Self {
        let get = |key: &str| secret.data.as_ref()?.get(key).map(|value| value.0.as_slice());
        let cas = pki::parse_ca_bundle(get(CA_CRT));
        let nothing = Purpose { server: false, client: false };
        let leaf = pki::parse_mounted_leaf(get(TLS_CRT), get(TLS_KEY), nothing, &[]);
        let verifies_leaf = matches!((&leaf, &cas), (Ok(leaf), Ok(all)) if !leaf.signed_by(all).is_empty());
        let members = format!("*.{}.{namespace}.svc", names::headless_service(cluster));
        let purpose = Purpose { server: true, client: peer };
        let wrong =
            pki::parse_leaf(get(TLS_CRT), get(TLS_KEY), purpose, &[members]).err().unwrap_or_default();
        let trusts = cas.map(|all| all.into_iter().map(|ca| ca.id).collect());
        Self { trusts, verifies_leaf, names: leaf.map(|leaf| leaf.names).unwrap_or_default(), wrong }
    }

    /// Whether the certificate is valid for this host. A wildcard counts only before two labels or more.
    pub(crate) fn is_for(&self, host: &str) -> bool {
        let domain = host.split_once('.').map(|(_, domain)| domain).filter(|domain| domain.contains('.'));
        let has = |name: &str| self.names.iter().any(|san| san.eq_ignore_ascii_case(name));
        has(host) || domain.is_some_and(|domain| has(&format!("*.{domain}")))
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::*;

    type Ca = CertifiedIssuer<'static, KeyPair>;

    fn ca() -> Ca {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn credentials(signed_by: &Ca, trusts: &[&Ca], name: &str) -> CertificateInfo {
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new([name.to_owned()]).unwrap().signed_by(&key, signed_by).unwrap();
        let trusts: String = trusts.iter().map(|ca| ca.pem()).collect();
        let data = [(CA_CRT, trusts), (TLS_CRT, certificate.pem()), (TLS_KEY, key.serialize_pem())];
        let data = data.map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
        CertificateInfo::of(&Secret { data: Some(data.into()), ..Secret::default() }, "db", "ns", true)
    }

    #[test]
    fn a_secret_must_trust_its_own_certificate_and_name_the_members_to_come() {
        let (one, other) = (ca(), ca());
        let good = credentials(&one, &[&one, &other], "*.db.ns.svc");
        assert!(good.verifies_leaf && good.wrong.is_empty(), "{good:?}");
        assert!(good.is_for("db-0.db.ns.svc") && !good.is_for("db-0.db.ns.svc.cluster.local"));
        assert!(!credentials(&one, &[&one], "*.db").is_for("db-0.db"));
        assert!(credentials(&one, &[&one], "*.DB.ns.svc").is_for("db-0.db.ns.svc"));
        assert_eq!(good.trusts.unwrap().len(), 2);
        assert!(!credentials(&one, &[&other], "*.db.ns.svc").verifies_leaf);
        let old = credentials(&one, &[&one], "*.db-headless.ns.svc");
        assert!(old.verifies_leaf);
        assert_eq!(old.wrong, ["tls.crt is not valid for *.db.ns.svc"]);
        let empty = CertificateInfo::of(&Secret::default(), "db", "ns", true);
        assert_eq!(empty.trusts.unwrap_err(), "ca.crt is missing");
    }
}
