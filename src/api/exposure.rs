//! What `spec.clientService` adds to the server's certificate, and whether it may expose the cluster.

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

    /// `clientService.type`, if it leads outside Kubernetes.
    #[must_use]
    pub fn outside_type(&self) -> Option<ServiceType> {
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

    /// `clientService.allowUnauthenticated`.
    #[must_use]
    pub fn allows_unauthenticated(&self) -> bool {
        self.spec.client_service.as_ref().is_some_and(|service| service.allow_unauthenticated)
    }

    /// Whether the Service must stay inside Kubernetes, because the spec lets every client in. `was_open` says that the Service was
    /// exposed by `allowUnauthenticated`. Otherwise a status without the spec's checks proves nothing unless it shows a change of
    /// TLS: the status may have been lost.
    #[must_use]
    pub fn must_stay_inside(&self, was_open: bool) -> bool {
        !self.allows_unauthenticated()
            && (self.client_checks() == (false, false)
                || ((was_open || self.changes_tls()) && self.checks_lag()))
    }

    /// Whether the status shows that TLS is being turned on or off.
    fn changes_tls(&self) -> bool {
        self.status.as_ref().is_some_and(|status| {
            let tls = status.observed.as_ref().and_then(|target| target.tls.as_ref());
            status.tls_pass.is_some() || tls.is_some_and(|tls| tls.client_also_plain)
        })
    }

    /// Whether the Service keeps its type until the members have the checks that the spec asks for.
    #[must_use]
    pub fn exposure_waits(&self) -> bool {
        self.outside_type().is_some() && !self.allows_unauthenticated() && self.checks_lag()
    }
}
