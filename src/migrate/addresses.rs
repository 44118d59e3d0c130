//! Names the address that clients keep. A member's successor has another name, unlike the Pod of a StatefulSet.

use etcd_operator_api::names;
use kube::ResourceExt as _;

use crate::{certificates::CertificateInfo, observed::Observed};

/// The warning about Pod addresses, and one about a server certificate that does not cover the client Service.
pub(crate) fn warnings(observed: &Observed) -> Vec<String> {
    let (name, namespace) = (observed.name(), observed.namespace());
    let service = format!("{}.{namespace}.svc", names::client_service(name));
    let secret = observed.legacy.security().tls.server_secret;
    let certificate = observed.secrets.get(&secret).and_then(Option::as_ref);
    let covered = certificate.map(|certificate| covered_form(certificate, &service));
    let host = covered.clone().flatten().unwrap_or_else(|| service.clone());
    let pod = observed.member_pods().next();
    let example =
        pod.and_then(|pod| Some(format!("{}.{}", pod.name_any(), pod.spec.as_ref()?.subdomain.as_ref()?)));
    let mut all = vec![format!(
        "a Pod address such as {} stops working when its member is replaced, because the new member has another name. Right after the migration, move all clients to {host}:{}",
        example.unwrap_or_else(|| format!("{name}-0")),
        names::CLIENT_PORT
    )];
    if covered == Some(None) {
        all.push(format!(
            "Secret {secret}: tls.crt is not valid for {service}, so clients would reject that address. Add it as a SAN before you move them"
        ));
    }
    all
}

/// The Service's name as the certificate has it, with or without the cluster domain.
fn covered_form(certificate: &CertificateInfo, service: &str) -> Option<String> {
    let domains = certificate.names.iter().filter_map(|san| Some(san.split_once(".svc.")?.1));
    let long = domains.map(|domain| format!("{service}.{domain}"));
    std::iter::once(service.to_owned()).chain(long).find(|host| certificate.is_for(host))
}
