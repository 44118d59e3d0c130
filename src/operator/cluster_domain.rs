//! Finds the DNS domain of the Kubernetes cluster.

/// The domain for SANs, and the domain in the operator's resolv.conf.
pub(crate) fn domains(flag: Option<String>) -> (String, Option<String>) {
    // Outside a Pod the file names no cluster domain, or does not exist.
    let resolver = domain_of(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
    (choose(flag.as_deref(), resolver.as_deref()), resolver)
}

fn choose(flag: Option<&str>, resolver: Option<&str>) -> String {
    let Some(domain) = flag.and_then(normalized).or(resolver.map(str::to_owned)) else {
        tracing::info!(
            "/etc/resolv.conf names no cluster domain, so the operator assumes cluster.local. Set --cluster-domain if that is wrong"
        );
        return "cluster.local".to_owned();
    };
    match resolver {
        Some(resolver) if domain != resolver => tracing::warn!(
            "--cluster-domain is {domain}, but /etc/resolv.conf names {resolver}. With a wrong domain, members may refuse each other's certificates. Remove the flag to use {resolver}"
        ),
        _ => tracing::info!("the cluster domain is {domain}"),
    }
    domain
}

/// etcd compares a peer's SANs with its reverse DNS name, which has lower case and no final dot there.
fn normalized(domain: &str) -> Option<String> {
    Some(domain.trim().trim_matches('.').to_ascii_lowercase()).filter(|domain| !domain.is_empty())
}

/// The kubelet writes the search path `<namespace>.svc.<domain> svc.<domain> <domain>`.
fn domain_of(resolv_conf: &str) -> Option<String> {
    let path = resolv_conf.lines().filter_map(|line| line.trim().strip_prefix("search")).next_back()?;
    let mut names = path.split_whitespace().peekable();
    // A namespace may be named svc.
    names.next_if(|name| name.starts_with("svc.svc."));
    normalized(names.find_map(|name| name.strip_prefix("svc."))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_comes_first_and_is_spelled_as_etcd_compares_it() {
        for flag in ["cozy.local", "cozy.local.", "COZY.local", " .cozy.local "] {
            assert_eq!(choose(Some(flag), Some("example.org")), "cozy.local", "{flag:?}");
        }
        assert_eq!(choose(None, Some("example.org")), "example.org");
        assert_eq!(choose(None, None), "cluster.local");
    }

    #[test]
    fn the_cluster_domain_is_that_of_the_resolver() {
        for namespace in ["ns", "svc"] {
            let pod = format!(
                "nameserver 10.96.0.10\nsearch {namespace}.svc.example.org svc.example.org example.org\noptions ndots:5\n"
            );
            assert_eq!(domain_of(&pod).as_deref(), Some("example.org"), "{namespace}");
        }
        for elsewhere in ["", "search", "search svc.", "nameserver 1.1.1.1\nsearch lan\n"] {
            assert_eq!(domain_of(elsewhere), None, "{elsewhere:?}");
        }
    }
}
