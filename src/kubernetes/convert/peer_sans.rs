//! Predicts etcd's check of a calling peer against the SANs of its certificate.
//!
//! etcd (`checkCertSAN` in `client/pkg/transport`, 3.5 to 3.7) accepts the caller's address in two cases. Its reverse DNS name,
//! `<member>.<cluster>.<namespace>.svc.<domain>`, ends with a wildcard SAN, which may span several labels here. Or a SAN without a
//! wildcard resolves to the address, as the name of a headless Service does.

use etcd_operator_api::names;

/// Whether etcd finds the address of a calling member among the SANs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SanMatch {
    /// No SAN leads to a member.
    No,
    /// That depends on DNS records which the operator does not see, such as those of another headless Service.
    Maybe,
    /// Through the cluster's headless Service.
    Yes,
}

/// The check for the members of this cluster. The domain is in lower case. Without a domain, any domain counts.
pub(crate) fn check(sans: &[String], cluster: &str, namespace: &str, domain: Option<&str>) -> SanMatch {
    let (service, client) = (names::headless_service(cluster), names::client_service(cluster));
    // The names that a Pod's DNS search path completes.
    let short = [service.clone(), format!("{service}.{namespace}"), format!("{service}.{namespace}.svc")];
    let in_domain = |name: &str, front: &str| {
        let rest = name.strip_prefix(front).and_then(|rest| rest.strip_prefix('.'));
        rest.is_some_and(|rest| domain.is_none_or(|domain| rest == domain))
    };
    let one = |spelled: &String| {
        let san = &spelled.to_ascii_lowercase();
        let (yes, no) = match san.strip_prefix("*.") {
            // etcd compares a wildcard byte by byte, and cluster DNS answers in lower case.
            Some(_) if san != spelled => (false, true),
            Some(suffix) => (
                [&short[2], &format!("{namespace}.svc"), "svc"].iter().any(|front| in_domain(suffix, front))
                    || domain.is_some_and(|domain| format!(".{domain}").ends_with(&san[1..])),
                short.iter().any(|name| name == suffix) || suffix.ends_with(".svc"),
            ),
            None => (
                short.contains(san) || in_domain(san.trim_end_matches('.'), &short[2]),
                san == "localhost" || san.split('.').next() == Some(&client),
            ),
        };
        match (yes, no) {
            (true, _) => SanMatch::Yes,
            (false, true) => SanMatch::No,
            (false, false) => SanMatch::Maybe,
        }
    };
    sans.iter().map(one).max().unwrap_or(SanMatch::No)
}

#[cfg(test)]
mod tests {
    use super::{SanMatch::*, *};

    #[test]
    fn a_member_is_found_by_its_reverse_name_or_by_the_headless_service() {
        for (san, in_any_domain, in_cozy_local) in [
            ("db", Yes, Yes),
            ("db.ns", Yes, Yes),
            ("db.ns.svc", Yes, Yes),
            ("db.ns.svc.cozy.local", Yes, Yes),
            ("db.ns.svc.cluster.local", Yes, Maybe),
            ("*.db.ns.svc.cozy.local", Yes, Yes),
            ("*.db.ns.svc.cluster.local", Yes, Maybe),
            ("*.ns.svc.cozy.local", Yes, Yes),
            ("*.svc.cozy.local", Yes, Yes),
            ("*.cozy.local", Maybe, Yes),
            ("db-headless.ns.svc", Maybe, Maybe),
            ("*.db-headless.ns.svc", No, No),
            ("*.db.ns", No, No),
            ("db-client.ns.svc", No, No),
            ("localhost", No, No),
            ("DB.ns.svc.Cozy.Local", Yes, Yes),
            ("*.db.ns.svc.Cozy.Local", No, No),
        ] {
            let sans = ["*.db.ns.svc".to_owned(), san.to_owned()];
            let both = [None, Some("cozy.local")].map(|domain| check(&sans, "db", "ns", domain));
            assert_eq!(both, [in_any_domain, in_cozy_local], "{san}");
        }
    }
}
