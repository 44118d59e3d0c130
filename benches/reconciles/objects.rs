//! The Kubernetes objects of a fleet: copies of one formed mTLS cluster, each with certificates of its own.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use etcd_operator_pki::{Issued, Purpose, Request, Signer, issue, issue_ca, parse_ca_bundle};

pub(crate) const NAMESPACE: &str = "fleet";
pub(crate) const MEMBER_IDS: [u64; 3] = [1, 2, 3];

/// As a real API server had them, one on each line, without managedFields. The objects of a member are there once.
const RECORDED: &str = include_str!("cluster.jsonl");
/// From the year 2020 to the year 2100, as the recorded status says.
const VALID: std::ops::Range<u64> = 1_577_836_800..4_102_444_800;

pub(crate) fn name(cluster: usize) -> String {
    format!("db-{cluster:05}")
}

/// The number of the cluster whose name is in this text.
pub(crate) fn number(text: &str) -> Option<usize> {
    text.split_once("db-")?.1.get(..5)?.parse().ok()
}

struct Certificates {
    ca: String,
    fingerprint: String,
    /// For the server, the operator and the peers.
    leaves: [Issued; 3],
}

impl Certificates {
    fn issue(cluster: &str) -> Result<Self, String> {
        let ca = issue_ca("ca", VALID)?;
        let service = format!("{cluster}.{NAMESPACE}.svc");
        let client = format!("{cluster}-client.{NAMESPACE}.svc");
        let hosts = [format!("*.{service}"), format!("*.{service}.cluster.local"), service, client];
        let leaf = |name| {
            let signer =
                Signer { name: "ca", certificate: ca.certificate.as_bytes(), key: ca.key.as_bytes() };
            let purpose = Purpose { server: true, client: true };
            issue(signer, &Request { name, hosts: &hosts, purpose, valid: VALID })
        };
        let leaves = [leaf("server")?, leaf("client")?, leaf("peer")?];
        let fingerprint = parse_ca_bundle(Some(ca.certificate.as_bytes()))?.swap_remove(0).id;
        Ok(Self { ca: ca.certificate, fingerprint, leaves })
    }
}

pub(crate) struct Objects(Vec<Certificates>);

impl Objects {
    pub(crate) fn new(clusters: usize) -> Result<Self, String> {
        (0..clusters).map(|cluster| Certificates::issue(&name(cluster))).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn clusters(&self) -> usize {
        self.0.len()
    }

    /// The cluster's objects of one resource, such as `pods`, as JSON.
    pub(crate) fn of(&self, cluster: usize, resource: &str) -> Vec<String> {
        let kind_of = |line: &'static str| line.split_once(r#""kind":""#)?.1.split('"').next();
        let is_wanted =
            |kind: &str| resource.strip_suffix('s').is_some_and(|it| it.eq_ignore_ascii_case(kind));
        let (name, certificates) = (name(cluster), &self.0[cluster]);
        let mut objects = Vec::new();
        for line in RECORDED.lines().filter(|line| kind_of(line).is_some_and(is_wanted)) {
            let object = line.replace("{cluster}", &name).replace("{fingerprint}", &certificates.fingerprint);
            if object.contains("{member}") {
                objects.extend(MEMBER_IDS.map(|id| {
                    object.replace("{member}", &format!("{name}-{id}")).replace("{id}", &id.to_string())
                }));
            } else if object.contains("{crt}") {
                let role = ["-server-", "-client-"].iter().position(|role| object.contains(role));
                let leaf = &certificates.leaves[role.unwrap_or(2)];
                let files = [("{ca}", &certificates.ca), ("{crt}", &leaf.certificate), ("{key}", &leaf.key)];
                objects
                    .push(files.iter().fold(object, |it, (at, file)| it.replace(at, &STANDARD.encode(file))));
            } else {
                objects.push(object);
            }
        }
        objects
    }
}

/// The object with a later resourceVersion, and an annotation that shows it.
pub(crate) fn annotated(object: &str, version: u64) -> String {
    let metadata = format!(r#""metadata":{{"annotations":{{"version":"{version}"}},"#);
    let version = format!(r#""resourceVersion":"{version}"#);
    object.replacen(r#""metadata":{"#, &metadata, 1).replacen(r#""resourceVersion":""#, &version, 1)
}
