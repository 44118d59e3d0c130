//! Tells the agent where backups are, and gives it the credentials and keys for them.

use etcd_operator_api::{ClientTlsMode, RestoreSource, RestoreTarget, SnapshotLocation, names};
use etcd_operator_task::{MountedCredentials, MountedKeys, Point, Source, Store, Target, Trust};
use k8s_openapi::api::core::v1::KeyToPath;

use super::{ContainerInputs, SOURCE};
use crate::resources::volumes;

/// Where the Secret with age's private keys is mounted.
const PRIVATE_KEYS: &str = "/etc/age";
/// Where the store's Secret is mounted.
const CREDENTIALS: &str = "/etc/store";
/// Where the key of `s3.caSecretRef` is mounted.
const STORE_CA: &str = "/etc/store-ca";

impl ContainerInputs {
    /// A volume is mounted at `path`.
    pub(super) fn location(&mut self, location: &SnapshotLocation, path: &str, read_only: bool) -> Store {
        let (mut store, credentials) = (location.store(path), location.credentials());
        match &credentials {
            Some((secret, all)) => {
                all.iter().for_each(|it| self.secret(it.variable, secret, it.key, it.optional))
            }
            None if location.pvc.is_some() => {}
            None => self.workload_identity(&mut store),
        }
        if let (Some(ca), Store::S3(s3)) = (location.ca(), &mut store) {
            // The mount is optional, so that the agent can say that the key is missing.
            self.files("store-ca", ca.name.clone(), &[&ca.key], STORE_CA);
            s3.trust = Trust::CaFile(format!("{STORE_CA}/{}", ca.key).into());
        }
        if let Some(pvc) = &location.pvc {
            // Unless the claim is read-only, the kubelet changes the group of every file to fsGroup, even for a read-only mount.
            self.mount(volumes::pvc("snapshots", pvc.claim_name.clone(), read_only), path, read_only);
        }
        store
    }

    /// Mounts the store's Secret, with a file for each variable.
    pub(super) fn renewed_credentials(&mut self, location: &SnapshotLocation) -> Option<MountedCredentials> {
        let (secret, all) = location.credentials()?;
        let items =
            all.iter().map(|it| KeyToPath { key: it.key.into(), path: it.variable.into(), mode: None });
        let mut volume = volumes::secret("store", secret.to_owned(), Some(items.collect()));
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, CREDENTIALS, true);
        let variables = all.iter().map(|it| it.variable.to_owned()).collect();
        Some(MountedCredentials { folder: CREDENTIALS.into(), variables })
    }

    /// Runs the Pod as the ServiceAccount, for which the platform adds a token.
    fn workload_identity(&mut self, store: &mut Store) {
        self.account = Some(names::BACKUP_ACCOUNT.to_owned());
        match store {
            Store::Azure(_) => {
                _ = self.labels.insert("azure.workload.identity/use".to_owned(), "true".to_owned())
            }
            Store::Gcs(gcs) => gcs.has_workload_identity = true,
            Store::S3(_) | Store::Volume(_) => {}
        }
    }

    /// Only for a Pod that reads a backup. The Secret is optional, so that the agent can say that it is missing.
    pub(super) fn private_keys(&mut self, location: &SnapshotLocation) -> Option<MountedKeys> {
        let secret = location.encryption.as_ref()?.secret_ref.as_ref()?.name.clone();
        let mut volume = volumes::secret("age", secret.clone(), None);
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, PRIVATE_KEYS, true);
        Some(MountedKeys { secret, folder: PRIVATE_KEYS.into() })
    }

    /// The backup that a restore reads, for a cluster with this client TLS.
    pub(super) fn source(&mut self, source: &RestoreSource, tls: ClientTlsMode) -> Source {
        Source {
            store: self.location(source, SOURCE, true),
            target: source.target.as_ref().map(convert_target),
            private_keys: self.private_keys(source),
            allow_missing_hash: source.allow_missing_hash,
            client_tls: (!source.allow_plaintext).then_some(tls),
        }
    }
}

fn convert_target(target: &RestoreTarget) -> Target {
    let point = match (&target.time, target.revision) {
        (Some(time), _) => Point::Time(time.0),
        (_, Some(revision)) => Point::Revision(revision),
        _ => Point::Latest,
    };
    Target { point, cluster: target.cluster.clone(), allow_empty: target.allow_empty }
}
