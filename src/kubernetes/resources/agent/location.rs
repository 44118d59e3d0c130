//! Tells the agent where backups are, and gives it the credentials and keys for them.

use etcd_operator_api::{ClientTlsMode, RestoreSource, RestoreTarget, SnapshotLocation, names};
use k8s_openapi::api::core::v1::{EnvVar, KeyToPath};

use super::{ContainerInputs, SOURCE};
use crate::resources::volumes;

/// Where the Secret with age's private keys is mounted.
const PRIVATE_KEYS: &str = "/etc/age";
/// Where the store's Secret is mounted.
const CREDENTIALS: &str = "/etc/store";
/// Where the key of `s3.caSecretRef` is mounted. A bundle may be too large for a variable.
const STORE_CA: &str = "/etc/store-ca";

impl ContainerInputs {
    /// A volume is mounted at `path`.
    pub(super) fn location(&mut self, location: &SnapshotLocation, path: &str, read_only: bool) {
        for (name, value) in location.variables() {
            self.set(name, value);
        }
        match location.credentials() {
            Some((secret, all)) => {
                all.iter().for_each(|it| self.secret(it.variable, secret, it.key, it.optional))
            }
            None if location.pvc.is_some() => {}
            None => self.workload_identity(location),
        }
        if let Some(ca) = location.ca() {
            // The mount is optional, so that the agent can say that the key is missing.
            self.files("store-ca", ca.name.clone(), &[&ca.key], STORE_CA);
            self.set("S3_CA_FILE", format!("{STORE_CA}/{}", ca.key));
        }
        if let Some(pvc) = &location.pvc {
            self.set("PVC_MOUNT_PATH", path);
            // Unless the claim is read-only, the kubelet changes the group of every file to fsGroup, even for a read-only mount.
            self.mount(volumes::pvc("snapshots", pvc.claim_name.clone(), read_only), path, read_only);
        }
    }

    /// Mounts the variables that come from a Secret as files too, which the kubelet keeps up to date. Comes right after
    /// [`Self::location`], while no other variable is from a Secret.
    pub(super) fn renewed_credentials(&mut self) {
        let from_secret = |variable: &EnvVar| {
            let source = variable.value_from.as_ref()?.secret_key_ref.as_ref()?;
            Some((
                source.name.clone(),
                KeyToPath { key: source.key.clone(), path: variable.name.clone(), mode: None },
            ))
        };
        let (mut secrets, items): (Vec<String>, Vec<KeyToPath>) =
            self.env.iter().filter_map(from_secret).unzip();
        let Some(secret) = secrets.pop() else { return };
        self.set("CREDENTIALS_DIR", CREDENTIALS);
        self.set(
            "CREDENTIAL_VARIABLES",
            Vec::from_iter(items.iter().map(|item| item.path.as_str())).join(" "),
        );
        let mut volume = volumes::secret("store", secret, Some(items));
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, CREDENTIALS, true);
    }

    /// Runs the Pod as the ServiceAccount, for which the platform adds a token.
    fn workload_identity(&mut self, location: &SnapshotLocation) {
        self.account = Some(names::BACKUP_ACCOUNT.to_owned());
        if location.azure.is_some() {
            self.labels.insert("azure.workload.identity/use".to_owned(), "true".to_owned());
        }
        if location.gcs.is_some() {
            self.set("GCS_WORKLOAD_IDENTITY", "true");
        }
    }

    /// Only for a Pod that reads a backup. The Secret is optional, so that the agent can say that it is missing.
    pub(super) fn private_keys(&mut self, location: &SnapshotLocation) {
        let Some(secret) = location.encryption.as_ref().and_then(|age| age.secret_ref.as_ref()) else {
            return;
        };
        let mut volume = volumes::secret("age", secret.name.clone(), None);
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, PRIVATE_KEYS, true);
        self.set("AGE_IDENTITIES", PRIVATE_KEYS);
        self.set("AGE_SECRET", &secret.name);
    }

    /// The backup that a restore reads, for a cluster with this client TLS.
    pub(super) fn source(&mut self, source: &RestoreSource, tls: ClientTlsMode) {
        self.location(source, SOURCE, true);
        self.private_keys(source);
        source.target.iter().for_each(|target| self.target(target));
        if source.allow_missing_hash {
            self.set("RESTORE_ALLOW_MISSING_HASH", "true");
        }
        if !source.allow_plaintext {
            self.set("RESTORE_CLIENT_TLS", tls.as_str());
        }
    }

    fn target(&mut self, target: &RestoreTarget) {
        let point = match (&target.time, target.revision) {
            (Some(time), _) => time.0.to_string(),
            (_, Some(revision)) => revision.to_string(),
            _ => "latest".to_owned(),
        };
        self.set("RESTORE_TARGET", point);
        self.set("RESTORE_ALLOW_EMPTY", target.allow_empty.to_string());
        self.set("RESTORE_CLUSTER", target.cluster.clone().unwrap_or_default());
    }
}
