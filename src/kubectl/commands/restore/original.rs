//! The spec of the cluster that was backed up: that of its EtcdCluster, or the one that a snapshot has recorded. Where it is not
//! known, the data gets mTLS.

use etcd_operator_api::{AuthSpec, ClientTls, ClientTlsMode, EtcdCluster, EtcdClusterSpec, SelfSigned};
use etcd_operator_backup::Protection;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;

use crate::backups::Stored;

/// A spec, and where it is from.
pub(super) struct Original {
    pub(super) spec: EtcdClusterSpec,
    /// For the plan.
    pub(super) how: String,
    /// False if nothing tells how the data was protected.
    pub(super) is_known: bool,
}

/// `live` is the EtcdCluster that has the name now, and `snapshot` the one that the restore begins with.
pub(super) fn find(live: Option<&EtcdCluster>, stored: &[Stored<'_>], snapshot: Option<&str>) -> Original {
    let chosen = stored.iter().find(|it| Some(it.object.name_any().as_str()) == snapshot);
    // A cluster that has adopted the volumes is younger than their snapshots too, but has the same ID.
    let is_successor = |live: &EtcdCluster| {
        chosen.is_some_and(|it| {
            it.object.creation_timestamp() < live.creation_timestamp()
                && it.artifact.cluster_id != live.status_or_default().cluster_id
        })
    };
    let of_live = live.map(|live| Original { is_known: !is_successor(live), ..of_cluster(live) });
    let is_same_cluster =
        |it: &&Stored<'_>| chosen.is_none_or(|own| own.artifact.cluster_id == it.artifact.cluster_id);
    let newest =
        stored.iter().rev().filter(is_same_cluster).find_map(|it| recorded(it, chosen.unwrap_or(it)));
    // Access that was withdrawn after the snapshot stays withdrawn.
    let records = [newest, chosen.and_then(|it| recorded(it, it))];
    // The first counts, unless TLS or auth was turned on or off between them.
    let best = of_live.into_iter().chain(records.into_iter().flatten()).reduce(|best, other| {
        if !best.is_known || is_weaker(&best.spec, &other.spec) { other } else { best }
    });
    best.unwrap_or_else(|| minimal(stored, chosen))
}

/// Whether `spec` lets in a client that `other` keeps out, or encrypts less.
fn is_weaker(spec: &EtcdClusterSpec, other: &EtcdClusterSpec) -> bool {
    let has_auth = |spec: &EtcdClusterSpec| spec.auth.as_ref().is_some_and(|auth| auth.enabled);
    let has_passwords_instead = spec.client_tls_mode() == ClientTlsMode::Server && has_auth(spec);
    (spec.client_tls_mode() < other.client_tls_mode() && !has_passwords_instead)
        || (has_auth(other) && !has_auth(spec))
}

fn of_cluster(cluster: &EtcdCluster) -> Original {
    let mut spec = cluster.protected_spec();
    // An edit of the version may be what is wrong with the original. During an upgrade, the newer one reads both.
    let running = cluster.status.as_ref().and_then(|it| it.running_version.as_ref()?.rsplit(',').next());
    spec.version = running.map_or(spec.version, str::to_owned);
    let how = format!("that of {}, with etcd {}", cluster.name_any(), spec.version);
    Original { spec, how, is_known: true }
}

fn version(snapshot: &Stored<'_>) -> Option<String> {
    snapshot.artifact.etcd_version.clone().filter(|version| !version.is_empty())
}

/// The record of `snapshot`, with the version that has written `restored`. Before an upgrade, the spec has the next one.
fn recorded(snapshot: &Stored<'_>, restored: &Stored<'_>) -> Option<Original> {
    let record = snapshot.object.status.as_ref()?.cluster_spec.as_ref()?;
    let (mut spec, lacks) = EtcdClusterSpec::from_record(record)?;
    spec.version = version(restored).unwrap_or(spec.version);
    let mut how = format!(
        "the one that snapshot {} has recorded, with etcd {}",
        snapshot.object.name_any(),
        spec.version
    );
    if !lacks.is_empty() {
        how += &format!(". It LACKS what may have been secret: {}", lacks.join(", "));
    }
    Some(Original { spec, how, is_known: true })
}

/// For a cluster that was deleted, and whose snapshots have no record.
fn minimal(stored: &[Stored<'_>], chosen: Option<&Stored<'_>>) -> Original {
    let version = chosen.into_iter().chain(stored.iter().rev()).find_map(version);
    let bytes = stored
        .iter()
        .filter_map(|it| it.artifact.unpacked_bytes.or(it.artifact.size_bytes))
        .max()
        .unwrap_or(0);
    let mut spec = EtcdClusterSpec::new(version.unwrap_or_default());
    // Room for growth, for the copy of a defragmentation, and for the WAL.
    spec.storage.size = Quantity(format!("{}Gi", 2 + (bytes.saturating_mul(4) >> 30)));
    // etcd's default quota is 2 GiB.
    if bytes > 1 << 30 {
        spec.options.get_or_insert_default().quota_backend_bytes = Some(bytes.saturating_mul(3) / 2);
    }
    let has_auth = chosen.is_some_and(|it| it.artifact.auth_revision > Some(0));
    spec.auth = has_auth.then(|| AuthSpec { enabled: true, ..AuthSpec::default() });
    let auth = if has_auth {
        ", and auth with a generated password"
    } else {
        ". A backup with auth needs spec.auth"
    };
    let version = if spec.version.is_empty() { "an unknown version" } else { &spec.version };
    let how = format!(
        "not recorded, so: {} members of {version} with {} each{auth}. For another spec, edit and apply the output of --dry-run",
        spec.replicas, spec.storage.size.0
    );
    Original { spec, how, is_known: false }
}

impl Original {
    /// Adds the protection that the restored writes had beyond the spec, which may be older than they are.
    pub(super) fn cover(&mut self, writes: &Protection, plaintext: bool) {
        let spec = &mut self.spec;
        if writes.has_auth && !spec.auth.as_ref().is_some_and(|auth| auth.enabled) {
            spec.auth.get_or_insert_default().enabled = true;
            self.how +=
                ". Later writes had authentication, so it gets auth with a generated password for root";
        }
        let has_auth = spec.auth.as_ref().is_some_and(|auth| auth.enabled);
        let is_weaker = writes.client_tls.is_some_and(|had| spec.client_tls_mode().exposes(had, has_auth));
        if is_weaker && !plaintext {
            let client = ClientTls { self_signed: Some(SelfSigned {}), ..Default::default() };
            spec.tls.get_or_insert_default().client = Some(client);
            let had = if writes.is_assumed { "may have had" } else { "had" };
            self.how += &format!(
                ". Later writes {had} more TLS, so it gets selfSigned mTLS. List applications in spec.clients, or add --plaintext"
            );
        }
        // The cluster itself had passwords without TLS.
        if self.is_known && spec.client_tls_mode() == ClientTlsMode::None && writes.has_auth {
            spec.auth.iter_mut().for_each(|auth| auth.allow_plaintext = true);
        }
    }

    /// Gives the spec mTLS if the data may have had it. With `plaintext`, takes all TLS away instead.
    pub(super) fn protect(&mut self, plaintext: bool) {
        let spec = &mut self.spec;
        if plaintext {
            // The Service was exposed for a cluster with TLS.
            (spec.tls, spec.client_service) = (None, None);
            spec.auth.iter_mut().for_each(|auth| auth.allow_plaintext = true);
            self.how += ". It has NO TLS and no clientService, as --plaintext asks";
        } else if !self.is_known && spec.client_tls_mode() == ClientTlsMode::None {
            let client = ClientTls { self_signed: Some(SelfSigned {}), ..Default::default() };
            spec.tls.get_or_insert_default().client = Some(client);
            self.how += ". The data may have been protected, so it gets selfSigned mTLS. List applications in spec.clients, or add --plaintext";
        }
    }
}
