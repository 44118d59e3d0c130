//! Where backups are, and what it takes to read them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use etcd_operator_task::{ClientTlsMode, MountedKeys, Source, Store, Target, Trust, Volume, variables};

use crate::environment::{Environment, trimmed};

/// A store, with the credentials and keys for it.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    /// The folder or the file.
    pub store: Store,
    /// The store's credentials, and the proxies.
    pub environment: Environment,
    /// The keys for encrypted backups.
    pub private_keys: Option<PrivateKeys>,
    /// Only the backups of this cluster count: a name, namespace/name or ID.
    pub cluster: Option<String>,
    /// Whether a database without etcd's hash is accepted.
    pub(crate) allow_missing_hash: bool,
    /// None if data may lose its protection, or is not restored.
    pub(crate) destination: Option<Clients>,
}

/// The content of files with private keys of age.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKeys {
    /// Where they are from, for messages.
    pub place: String,
    /// The files, with a line break between them.
    pub text: Vec<u8>,
}

/// What the cluster that is restored into asks of its clients.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Clients {
    pub(crate) tls: ClientTlsMode,
    pub(crate) has_login: bool,
    /// The ID of the data that the cluster serves so far.
    pub(crate) cluster_id: Option<String>,
}

impl Settings {
    /// Reads the store's CA file now, so that settings differ after its rotation.
    pub fn new(mut store: Store, environment: Environment) -> Self {
        if let Store::S3(s3) = &mut store
            && let Trust::CaFile(file) = &s3.trust
            && let Ok(bundle) = fs::read(file)
        {
            s3.trust = Trust::Cas(String::from_utf8_lossy(&bundle).into_owned());
        }
        Self {
            store,
            environment,
            private_keys: None,
            cluster: None,
            allow_missing_hash: false,
            destination: None,
        }
    }

    /// For a directory of this machine.
    pub fn of_directory(path: impl Into<PathBuf>) -> Self {
        Self::new(Store::Volume(Volume { mount: path.into(), path: String::new() }), Environment::default())
    }

    /// For a restore into a cluster that serves the data with `cluster_id` so far.
    pub(crate) fn of_source(source: &Source, environment: &Environment, cluster_id: Option<String>) -> Self {
        let Source { store, target, private_keys, allow_missing_hash, client_tls } = source;
        let has_login = environment.get(variables::USERNAME).is_some();
        Self {
            private_keys: private_keys.as_ref().map(PrivateKeys::read),
            cluster: target.as_ref().and_then(|Target { cluster, point: _, allow_empty: _ }| cluster.clone()),
            allow_missing_hash: *allow_missing_hash,
            destination: client_tls.map(|tls| Clients { tls, has_login, cluster_id }),
            ..Self::new(store.clone(), environment.clone())
        }
    }

    /// [`Self::cluster`] without surrounding whitespace.
    pub(crate) fn wanted_cluster(&self) -> Option<String> {
        trimmed(self.cluster.as_deref())
    }
}

impl PrivateKeys {
    /// Never fails, because the backup may not be encrypted.
    pub(crate) fn read(MountedKeys { secret, folder }: &MountedKeys) -> Self {
        let contents = Vec::from_iter(list_files(folder).into_iter().filter_map(|file| fs::read(file).ok()));
        Self { place: format!("Secret {secret}"), text: contents.join(&b'\n') }
    }
}

/// The files in the folder `path`, or else `path` itself.
fn list_files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().map(|file| file.path()).collect(),
        Err(_) => vec![path.to_owned()],
    }
}
