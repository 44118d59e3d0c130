//! Builds and repairs a cluster's cert-manager Certificates.
//!
//! cert-manager writes each certificate into a Secret, which the operator then treats like a user's Secret.

use std::net::IpAddr;

use etcd_operator_api::{EtcdCluster, names};
use etcd_operator_core::certificates::{CertificateKind, Issuer};
use k8s_openapi::api::core::v1::Secret;
use kube::{CustomResource, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{metadata::with_metadata, owned::OwnedKind};
use crate::resources::{BuildError, Owner};

/// The limit of X.509.
const LONGEST_COMMON_NAME: usize = 64;

/// cert-manager's annotation on a Secret: the Certificate that it was issued for.
const ISSUED_FOR: &str = "cert-manager.io/certificate-name";

/// The fields that the operator sets. All others are left to cert-manager and the user.
#[derive(CustomResource, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "cert-manager.io",
    version = "v1",
    kind = "Certificate",
    plural = "certificates",
    namespaced,
    schema = "disabled",
    derive = "PartialEq",
    status = "CertificateStatus"
)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateSpec {
    /// The Secret that cert-manager writes.
    pub secret_name: String,
    /// The client's user name in etcd, if authentication is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub common_name: Option<String>,
    /// DNS SANs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_names: Vec<String>,
    /// IP SANs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ip_addresses: Vec<String>,
    /// Key usages.
    pub usages: Vec<String>,
    pub issuer_ref: IssuerRef,
}

/// The Issuer or ClusterIssuer that signs a certificate.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(default)]
pub struct IssuerRef {
    pub name: String,
    pub kind: String,
    pub group: String,
}

/// The part of cert-manager's status that the operator reads.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(default)]
pub struct CertificateStatus {
    /// Among them Ready and Issuing.
    pub conditions: Vec<CertificateCondition>,
}

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(default)]
pub struct CertificateCondition {
    #[serde(rename = "type")]
    pub kind: String,
    /// True, False or Unknown.
    pub status: String,
    pub message: String,
}

/// The name of a Certificate.
pub fn name(of: CertificateKind, cluster: &str) -> String {
    match of {
        CertificateKind::Server => names::server_certificate(cluster),
        CertificateKind::OperatorClient => names::operator_client_certificate(cluster),
        CertificateKind::Peer => names::peer_certificate(cluster),
    }
}

/// The Certificate. None if the spec asks cert-manager for none.
///
/// # Errors
/// If the cluster was not read from the API server.
pub fn certificate(
    cluster: &EtcdCluster,
    of: CertificateKind,
    domain: &str,
) -> Result<Option<Certificate>, BuildError> {
    let Some(issuer) = cluster.spec.tls.as_ref().and_then(|tls| tls.issuer(of)) else { return Ok(None) };
    let owner = Owner::of(cluster)?;
    let name = name(of, owner.name);
    let (ip_addresses, dns_names) =
        hosts(cluster, of, domain).into_iter().partition(|host| host.parse::<IpAddr>().is_ok());
    let mut usages = vec!["digital signature", "key encipherment", "client auth"];
    if of != CertificateKind::OperatorClient {
        // etcd presents it to itself and to other members too.
        usages.push("server auth");
    }
    let text = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
    let spec = CertificateSpec {
        secret_name: names::certificate_secret(&name),
        common_name: Some(common_name(of, owner.name)),
        dns_names,
        ip_addresses,
        usages: text(&usages),
        issuer_ref: IssuerRef {
            name: issuer.name.clone(),
            kind: issuer.kind.clone(),
            group: issuer.group().to_owned(),
        },
    };
    let labels = etcd_operator_api::labels::for_cluster(owner.name);
    let extra = cluster.spec.additional_metadata.as_ref();
    let metadata = owner.meta(name, labels, std::collections::BTreeMap::new(), extra);
    Ok(Some(Certificate { metadata, spec, status: None }))
}

/// The SAN that stands for the CN of a client that logs in by password, because a certificate must have some name.
pub(crate) fn name_without_cn(cluster: &EtcdCluster, client: &str) -> Option<String> {
    let listed = cluster.spec.clients.iter().find(|listed| listed.name == client)?;
    let by_default =
        !cluster.status.iter().flat_map(|status| &status.password_only_clients).any(|name| name == client);
    let has_cn = listed.common_name.unwrap_or(by_default) || !has_password(cluster, client);
    (listed.http_gateway || !has_cn).then(|| format!("{}.invalid", names::client_in_names(client)))
}

/// Whether the spec gives the client's user a password.
pub(crate) fn has_password(cluster: &EtcdCluster, client: &str) -> bool {
    cluster.spec.users().iter().any(|user| user.name == client && user.password_secret_ref.is_some())
}

/// A warning about a user that etcd takes the server's or the operator's certificate for.
pub(crate) fn reserved_user(cluster: &EtcdCluster) -> Option<String> {
    cluster.spec.tls.as_ref()?.client.as_ref().filter(|client| client.server_secret_ref.is_none())?;
    let reserved = [CertificateKind::Server, CertificateKind::OperatorClient]
        .map(|of| common_name(of, &cluster.name_any()));
    let user = cluster.spec.users().iter().find(|user| reserved.contains(&user.name))?;
    Some(format!(
        "user {} has the CN of one of the cluster's own certificates, so other clients may act as that user without a login. Rename the user",
        user.name
    ))
}

/// The Certificate of an entry of `spec.clients`. None if cert-manager issues no client certificates.
pub(crate) fn of_client(cluster: &EtcdCluster, client: &str) -> Option<Certificate> {
    let mut built = certificate(cluster, CertificateKind::OperatorClient, "").ok()??;
    let name = names::client_certificate(&cluster.name_any(), client);
    built.spec.secret_name = names::certificate_secret(&name);
    built.spec.dns_names = Vec::from_iter(name_without_cn(cluster, client));
    built.spec.common_name = built.spec.dns_names.is_empty().then(|| client.to_owned());
    built.metadata.name = Some(name);
    Some(built)
}

/// Whether cert-manager may write this Secret for our Certificate of the matching name. cert-manager itself would overwrite
/// any Secret.
///
/// The Secret outlives its Certificate, and then only the annotation identifies it. Users create empty Secrets in advance to
/// give them metadata.
pub(crate) fn may_overwrite(secret: &Secret) -> bool {
    let issued = secret.annotations().get(ISSUED_FOR).map(|name| names::certificate_secret(name));
    let is_empty = || secret.data.iter().flatten().all(|(_, value)| value.0.is_empty());
    issued.map_or_else(is_empty, |issued| issued == secret.name_any())
}

/// The name of the Certificate, with the cluster's part cut where the whole would be too long.
pub(crate) fn common_name(of: CertificateKind, cluster: &str) -> String {
    let room = LONGEST_COMMON_NAME.saturating_sub(name(of, "").len());
    name(of, cluster.get(..room).unwrap_or(cluster))
}

/// All SANs of a certificate: DNS names and IP addresses.
pub(crate) fn hosts(cluster: &EtcdCluster, of: CertificateKind, domain: &str) -> Vec<String> {
    let mut all = dns_names(of, &cluster.name_any(), &cluster.namespace().unwrap_or_default(), domain);
    for host in cluster.extra_hosts().cloned().chain(["127.0.0.1".to_owned()]) {
        if of == CertificateKind::Server && !all.contains(&host) {
            all.push(host);
        }
    }
    all
}

/// The DNS SANs of a certificate. A member does a reverse lookup of each peer that connects, which returns the name with the
/// cluster domain.
pub(crate) fn dns_names(of: CertificateKind, cluster: &str, namespace: &str, domain: &str) -> Vec<String> {
    let service = names::headless_service(cluster);
    let hosts = match of {
        CertificateKind::Server => {
            vec![format!("*.{service}"), service, names::client_service(cluster)]
        }
        CertificateKind::Peer => vec![format!("*.{service}")],
        CertificateKind::OperatorClient => return Vec::new(),
    };
    let long =
        |host: &String| [format!("{host}.{namespace}.svc"), format!("{host}.{namespace}.svc.{domain}")];
    let local = (of == CertificateKind::Server).then(|| "localhost".to_owned());
    hosts.iter().flat_map(long).chain(local).collect()
}

/// The issuer, with cert-manager's message if the Certificate is not Ready.
pub fn issuer(of: CertificateKind, cluster: &str, live: Option<&Certificate>) -> Issuer {
    Issuer::CertManager { certificate: name(of, cluster), trouble: trouble(live) }
}

/// cert-manager's message, if the Certificate is not Ready.
pub(crate) fn trouble(live: Option<&Certificate>) -> Option<String> {
    let conditions = live.and_then(|live| live.status.as_ref()).map(|status| status.conditions.as_slice());
    let conditions = conditions.unwrap_or_default();
    let is = |kind: &str, status: &str| conditions.iter().find(|c| c.kind == kind && c.status == status);
    // Issuing says why the last attempt failed. Ready only says that the Secret is missing.
    let condition = is("Ready", "False").map(|ready| is("Issuing", "False").unwrap_or(ready));
    condition.map(|condition| condition.message.trim_end_matches('.').chars().take(300).collect())
}

impl OwnedKind for Certificate {
    /// Keeps SANs and usages that a user has added. An extra name does no harm, but a reissue for each difference would.
    fn repair(live: &Self, wanted: &Self) -> Option<Value> {
        let (has, wants) = (&live.spec, &wanted.spec);
        let mut spec = Map::new();
        if has.secret_name != wants.secret_name {
            spec.insert("secretName".into(), json!(wants.secret_name));
        }
        if has.common_name != wants.common_name {
            spec.insert("commonName".into(), json!(wants.common_name));
        }
        for (field, has, wants) in [
            ("dnsNames", &has.dns_names, &wants.dns_names),
            ("ipAddresses", &has.ip_addresses, &wants.ip_addresses),
            ("usages", &has.usages, &wants.usages),
        ] {
            let missing: Vec<&String> = wants.iter().filter(|want| !has.contains(want)).collect();
            if !missing.is_empty() {
                spec.insert(field.into(), json!(has.iter().chain(missing).collect::<Vec<_>>()));
            }
        }
        // cert-manager takes an absent kind for Issuer, and an absent group for its own.
        let or =
            |text: &String, default: &str| if text.is_empty() { default.to_owned() } else { text.clone() };
        let issuer = IssuerRef {
            name: has.issuer_ref.name.clone(),
            kind: or(&has.issuer_ref.kind, "Issuer"),
            group: or(&has.issuer_ref.group, "cert-manager.io"),
        };
        if issuer != wants.issuer_ref {
            spec.insert("issuerRef".into(), json!(wants.issuer_ref));
        }
        with_metadata(spec, &live.metadata, &wanted.metadata)
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::view::ObjectState;

    use super::*;
    use crate::resources::owned::state;

    fn cluster(name: &str) -> EtcdCluster {
        let issuer = |name: &str| json!({"name": name, "kind": "ClusterIssuer"});
        let tls = json!({
            "client": {"certManager": {"serverIssuerRef": issuer("a"), "operatorClientIssuerRef": issuer("b")}},
            "peer": {"certManager": {"issuerRef": {"name": "c", "kind": "Notary", "group": "notary.example.com"}}},
        });
        serde_json::from_value(json!({
            "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
            "metadata": {"name": name, "namespace": "ns", "uid": "cluster-uid"},
            "spec": {"version": "3.6.16", "tls": tls},
        }))
        .unwrap()
    }

    fn made(of: CertificateKind) -> Certificate {
        certificate(&cluster("db"), of, "example.org").unwrap().unwrap()
    }

    const ALL: [CertificateKind; 3] =
        [CertificateKind::Server, CertificateKind::OperatorClient, CertificateKind::Peer];

    // The Go operator's, field by field: it is swapped for this one without a new certificate.
    #[test]
    fn certificates_are_those_of_the_go_operator() {
        let server = json!(made(CertificateKind::Server));
        assert_eq!(server["metadata"]["name"], "db-server");
        let names = ["*.db", "db", "db-client"]
            .iter()
            .flat_map(|host| [format!("{host}.ns.svc"), format!("{host}.ns.svc.example.org")])
            .chain(["localhost".to_owned()]);
        assert_eq!(
            server["spec"],
            json!({
                "secretName": "db-server-tls", "commonName": "db-server", "dnsNames": names.collect::<Vec<_>>(),
                "ipAddresses": ["127.0.0.1"],
                "usages": ["digital signature", "key encipherment", "client auth", "server auth"],
                "issuerRef": {"name": "a", "kind": "ClusterIssuer", "group": "cert-manager.io"},
            })
        );
        let own = made(CertificateKind::OperatorClient).spec;
        assert_eq!((own.dns_names.len(), own.usages.last().map(String::as_str)), (0, Some("client auth")));
        let peer = made(CertificateKind::Peer).spec;
        assert_eq!(peer.dns_names, ["*.db.ns.svc", "*.db.ns.svc.example.org"]);
        assert_eq!((&*peer.issuer_ref.kind, &*peer.issuer_ref.group), ("Notary", "notary.example.com"));
    }

    #[test]
    fn a_common_name_is_never_longer_than_a_certificate_may_have_it() {
        for name in ["d".repeat(48), "d".repeat(56)] {
            for of in ALL {
                let common =
                    certificate(&cluster(&name), of, "x").unwrap().unwrap().spec.common_name.unwrap();
                assert!(common.len() <= 64 && common.contains("d-"), "{common}");
            }
        }
    }

    #[test]
    fn what_cert_manager_and_others_add_stays_and_what_the_spec_changes_is_one_patch() {
        for of in ALL {
            let wanted = made(of);
            let mut live = json!(wanted);
            live["metadata"]["labels"]["example.com/team"] = json!("a");
            live["spec"]["revisionHistoryLimit"] = json!(1);
            live["spec"]["privateKey"] = json!({"rotationPolicy": "Always"});
            live["spec"]["dnsNames"] =
                json!([vec!["etcd.example.com".to_owned()], wanted.spec.dns_names.clone()].concat());
            let read = |live: &Value| serde_json::from_value::<Certificate>(live.clone()).unwrap();
            assert_eq!(Certificate::repair(&read(&live), &wanted), None, "{of:?}");
            for edit in [
                json!({"spec": {"issuerRef": {"name": "other"}}}),
                json!({"spec": {"secretName": "other"}}),
                json!({"spec": {"usages": ["server auth"]}}),
                json!({"spec": {"commonName": null}}),
                json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": null}}}),
            ] {
                let mut live = live.clone();
                json_patch::merge(&mut live, &edit);
                assert_eq!(state(Some(&read(&live)), &wanted, "cluster-uid"), ObjectState::Drifted, "{edit}");
                let repair = Certificate::repair(&read(&live), &wanted).unwrap();
                json_patch::merge(&mut live, &repair);
                assert_eq!(Certificate::repair(&read(&live), &wanted), None, "{edit}");
                assert_eq!(live["spec"]["revisionHistoryLimit"], 1);
                assert_eq!(live["spec"]["dnsNames"][0], "etcd.example.com");
            }
        }
    }

    #[test]
    fn the_message_of_cert_manager_is_passed_on_while_there_is_no_certificate() {
        let mut live = made(CertificateKind::Server);
        let says = |live: &Certificate| match issuer(CertificateKind::Server, "db", Some(live)) {
            Issuer::CertManager { certificate, trouble } => (certificate, trouble),
            other => panic!("{other:?}"),
        };
        assert_eq!(says(&live), ("db-server".into(), None));
        let conditions = |ready: &str| {
            serde_json::from_value(json!({"conditions": [
                {"type": "Ready", "status": ready, "message": "Secret does not exist", "reason": "DoesNotExist"},
                {"type": "Issuing", "status": "False", "message": "the issuer has refused it."},
            ]}))
            .unwrap()
        };
        live.status = conditions("False");
        assert_eq!(says(&live).1.as_deref(), Some("the issuer has refused it"));
        live.status = conditions("True");
        assert_eq!(says(&live).1, None);
    }
}
