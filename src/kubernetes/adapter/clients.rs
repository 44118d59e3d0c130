//! Writes and deletes the Secrets of `spec.clients`, and writes the CRL.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use etcd_operator_api::{EtcdCluster, labels, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    certificates::{ClientCertificate, Port},
    clients::{ClientContent, NewCertificate},
};
use etcd_operator_failpoints::Failpoint;
use etcd_operator_pki::{Purpose, TLS_CRT, TLS_KEY, parse_leaf};
use k8s_openapi::ByteString;
use serde_json::json;

use super::{Kubernetes, build_failure};
use crate::{
    access::writer::Target,
    client::error::ApiFailure,
    convert::{
        clients, crl,
        self_signed::{self, BACKDATED},
        x509,
    },
    ports::ClusterKey,
    resources::{certificate::Certificate, owners, secret},
};

/// Whether a write has certainly not happened, and will be refused again.
fn is_refusal(result: &ActionResult) -> bool {
    matches!(result, Err(ApiFailure::Invalid(_) | ApiFailure::Forbidden(_)))
}

impl Kubernetes {
    pub(super) async fn put_client_secret(&self, key: &ClusterKey, content: &ClientContent) -> ActionResult {
        let now = match content.certificate {
            Some(NewCertificate::SignedBy(_)) => self.signing_time(key).await?,
            _ => UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        };
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        let signing = self_signed::view(&cluster, Port::Client, &self.0.settings, get).unwrap_or_default();
        let valid = now.saturating_sub(BACKDATED.as_secs())..now + signing.client_lifetime().as_secs();
        let Some(data) = clients::data(&cluster, content, valid, get).map_err(build_failure)? else {
            return Ok(Outcome::Outdated);
        };
        let is_signed = matches!(content.certificate, Some(NewCertificate::SignedBy(_)));
        let file = |key| data.get(key).and_then(Option::as_ref).map(String::as_bytes).filter(|_| is_signed);
        let leaf = parse_leaf(file(TLS_CRT), file(TLS_KEY), Purpose::default(), &[]).ok();
        // A certificate is recorded before it is handed out. But a renewal must not depend on the CRL's Secret: if the API
        // server refuses that, the next reconcile finds the certificate in the client's Secret.
        let mut before = None;
        if let Some((leaf, had)) = leaf.zip(crl::recorded(&cluster, get)) {
            let with_it = [had.as_slice(), &[crl::certificate(&content.name, &leaf)]].concat();
            match self.put_crl(key, &with_it).await {
                Ok(Outcome::Done) => before = Some(had),
                result if is_refusal(&result) => {}
                result => return result,
            }
        }
        let result = self.write_client_secret(key, &cluster, content, data, now).await;
        // Otherwise each retry would add a certificate that no client has.
        if let Some(before) = before.filter(|_| is_refusal(&result)) {
            self.put_crl(key, &before).await?;
        }
        result
    }

    /// Writes the record of the clients' certificates, and the CRL. etcd reads no time in it, so any clock will do.
    pub(super) async fn put_crl(&self, key: &ClusterKey, all: &[ClientCertificate]) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let secret = crl::secret(&cluster, all, now, |name: &str| self.0.secrets.get(&key.namespace, name));
        self.put_secret(key, Some(secret.map_err(build_failure)?)).await
    }

    async fn write_client_secret(
        &self,
        key: &ClusterKey,
        cluster: &EtcdCluster,
        content: &ClientContent,
        data: clients::Data,
        now: u64,
    ) -> ActionResult {
        let name = names::client_secret(&key.name, &content.name);
        let Some(live) = self.0.secrets.get(&key.namespace, &name).owned_by(cluster) else {
            let data = data.into_iter().filter_map(|(key, value)| Some((key, value?.into_bytes()))).collect();
            return self
                .put_secret(key, Some(secret::opaque(cluster, name, data).map_err(build_failure)?))
                .await;
        };
        let data = BTreeMap::from_iter(
            data.into_iter().map(|(key, value)| (key, value.map(|text| ByteString(text.into())))),
        );
        let (mut change, had) = (json!({ "data": data }), x509::trusted(&live).unwrap_or_default());
        if content.trusts.iter().flatten().any(|ca| had.iter().all(|had| had.id != ca.id)) {
            change["metadata"]["annotations"][labels::CA_ADDED_AT] = json!(now.to_string());
        }
        self.0.secrets.record_write(self.0.writer.patch_secret(&live.target()?, change).await?);
        Ok(Outcome::Done)
    }

    /// Deletes the Certificate before cert-manager's Secret, which would be issued again.
    pub(super) async fn delete_client(&self, key: &ClusterKey, client: &str) -> ActionResult {
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        let name = names::client_certificate(&key.name, client);
        let certificate = self.find::<Certificate>(&key.namespace, &name);
        if certificate.as_ref().is_none_or(|live| owners::is_of_cluster(&live.metadata, &cluster)) {
            if let Some(live) = certificate {
                self.0.writer.delete::<Certificate>(Failpoint::DeleteClient, &Target::of(&*live)?).await?;
            }
            if let Some(issued) =
                get(&names::certificate_secret(&name)).present().filter(|issued| issued.is_issuable)
            {
                self.0.writer.delete_secret(&issued.target()?).await?;
            }
        }
        if let Some(own) = get(&names::client_secret(&key.name, client)).owned_by(&cluster) {
            let target = own.target()?;
            self.0.writer.delete_secret(&target).await?;
            self.0.secrets.record_delete(&key.namespace, &target.name);
        }
        Ok(Outcome::Done)
    }
}
