//! Writes and deletes the Secrets of `spec.clients`.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use etcd_operator_api::{labels, names};
use etcd_operator_core::{
    api::{ActionResult, Outcome},
    clients::{ClientContent, NewCertificate},
};
use etcd_operator_failpoints::Failpoint;
use k8s_openapi::ByteString;
use serde_json::json;

use super::{Kubernetes, build_failure};
use crate::{
    access::writer::Target,
    convert::{clients, self_signed::BACKDATED, x509},
    ports::ClusterKey,
    resources::{certificate::Certificate, owners, secret},
};

impl Kubernetes {
    pub(super) async fn put_client_secret(&self, key: &ClusterKey, content: &ClientContent) -> ActionResult {
        let now = match content.certificate {
            Some(NewCertificate::SignedBy(_)) => self.signing_time(key).await?,
            _ => UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        };
        let Some(cluster) = self.stored_cluster(key) else { return Ok(Outcome::Outdated) };
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        let valid =
            now.saturating_sub(BACKDATED.as_secs())..now + self.0.settings.certificate_lifetime.as_secs();
        let Some(data) = clients::data(&cluster, content, valid, get).map_err(build_failure)? else {
            return Ok(Outcome::Outdated);
        };
        let name = names::client_secret(&key.name, &content.name);
        let Some(live) = get(&name).owned_by(&cluster) else {
            let data = data.into_iter().filter_map(|(key, value)| Some((key, value?.into_bytes()))).collect();
            return self
                .put_secret(key, Some(secret::opaque(&cluster, name, data).map_err(build_failure)?))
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
