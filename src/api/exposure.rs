//! What `spec.clientService` adds to the server's certificate, and whether it exposes an open cluster.

use std::net::IpAddr;

use crate::{EtcdCluster, EtcdMemberTls, ServiceType};

impl EtcdCluster {
    /// The valid names and addresses that the spec adds to the server's certificate.
    pub fn extra_hosts(&self) -> impl Iterator<Item = &String> {
        self.spec.client_service.iter().flat_map(|service| {
            service
                .dns_names
                .iter()
                .chain(service.ip_addresses.iter().filter(|ip| ip.parse::<IpAddr>().is_ok()))
        })
    }

    /// A warning about an address that [`Self::extra_hosts`] leaves out.
    #[must_use]
    pub fn invalid_address(&self) -> Option<String> {
        let bad = self
            .spec
            .client_service
            .as_ref()?
            .ip_addresses
            .iter()
            .find(|ip| ip.parse::<IpAddr>().is_err())?;
        Some(format!(
            "{bad} in clientService.ipAddresses is not an IP address, so the server's certificate lacks it. Correct it"
        ))
    }

    fn outside_type(&self) -> Option<ServiceType> {
        self.spec.client_service.as_ref()?.kind.filter(|kind| *kind != ServiceType::ClusterIp)
    }

    /// Whether the spec asks for authentication, and whether it asks for mTLS.
    fn client_checks(&self) -> (bool, bool) {
        let auth = self.spec.auth.as_ref().is_some_and(|auth| auth.enabled);
        (auth, self.spec.tls.as_ref().is_some_and(|tls| tls.operator_secret("").is_some()))
    }

    /// Whether running members lack the checks that the spec asks for.
    fn checks_lag(&self) -> bool {
        let Some(status) = self.status.as_ref().filter(|status| status.cluster_id.is_some()) else {
            return false;
        };
        let is_mutual = |tls: &Option<EtcdMemberTls>| {
            tls.as_ref().is_some_and(|tls| tls.client_mtls && !tls.client_also_plain)
        };
        let has_mtls = status.observed.as_ref().is_some_and(|target| is_mutual(&target.tls))
            && status.tls_pass.as_ref().is_none_or(|pass| is_mutual(&pass.from));
        let (auth, mtls) = self.client_checks();
        let is_checked = (auth && status.auth_enabled) || (mtls && has_mtls);
        (auth || mtls) && !is_checked
    }

    /// Whether the Service keeps its type until the members have those checks.
    #[must_use]
    pub fn exposure_waits(&self) -> bool {
        self.outside_type().is_some() && self.checks_lag()
    }

    /// A warning if the members let every client in, and the Service has this type although the spec does not ask for it.
    #[must_use]
    pub fn exposed_as(&self, kind: &str) -> Option<String> {
        let is_open = self.client_checks() == (false, false) || self.checks_lag();
        (is_open && matches!(kind, "NodePort" | "LoadBalancer") && self.outside_type().is_none()).then(|| {
            format!("the client Service is a {kind}, and etcd asks for neither a certificate nor a password. Any client that reaches the Service can read and write all keys. Turn on mTLS or auth, or make the Service a ClusterIP")
        })
    }

    /// A warning if the Service is to lead outside Kubernetes, and the members let every client in.
    #[must_use]
    pub fn exposed(&self) -> Option<String> {
        let kind = self.outside_type()?;
        if self.exposure_waits() {
            return Some(format!(
                "clientService.type is {kind:?}, and etcd still lets every client in. The Service keeps its present type until the members have mTLS or authentication"
            ));
        }
        (self.client_checks() == (false, false)).then(|| {
            format!("clientService.type is {kind:?}, and etcd asks for neither a certificate nor a password. Any client that reaches the Service can read and write all keys. Turn on mTLS or auth, or remove the type")
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn an_exposed_cluster_gets_a_warning_until_its_members_check_clients() {
        let is_warned = |kind: &str, mut spec: Value, status: Value| {
            (spec["version"], spec["clientService"]) = (json!("3.6.16"), json!({"type": kind}));
            let mut cluster = EtcdCluster::new("db", from_value(spec).unwrap());
            cluster.status = from_value(status).unwrap();
            cluster.exposed().is_some()
        };
        let server_only = json!({"tls": {"client": {"serverSecretRef": {"name": "s"}}}});
        assert!(
            is_warned("NodePort", json!({}), Value::Null)
                && is_warned("LoadBalancer", server_only, Value::Null)
        );
        assert!(!is_warned("ClusterIP", json!({}), Value::Null));
        for checks in [json!({"tls": {"client": {"selfSigned": {}}}}), json!({"auth": {"enabled": true}})] {
            assert!(!is_warned("NodePort", checks.clone(), Value::Null));
            assert!(
                is_warned("NodePort", checks, json!({"clusterID": "1"})),
                "the members do not have it yet"
            );
        }
    }
}
