//! The recorder's folder, with the credentials that its Secret has now.

use std::{cell::RefCell, fs, sync::Arc};

use etcd_operator_task::{MountedCredentials, Store};

use super::report::log;
use crate::{
    environment::Environment,
    failure::Failure,
    location::{self, Folder},
    settings::Settings,
};

pub(super) struct Destination {
    store: Store,
    credentials: Option<MountedCredentials>,
    /// What the folder was opened with.
    settings: RefCell<Settings>,
    folder: RefCell<Arc<dyn Folder>>,
}

/// Sets each variable to the content of its file.
fn read_credentials(
    environment: &mut Environment,
    MountedCredentials { folder, variables }: &MountedCredentials,
) {
    // The kubelet updates a Secret volume by swapping the symlink `..data` atomically. Resolve it once, so that all files are
    // from one version of the Secret.
    let folder = fs::canonicalize(folder.join("..data")).unwrap_or_else(|_| folder.clone());
    for name in variables {
        match fs::read(folder.join(name)) {
            Ok(value) => environment.set(name, String::from_utf8_lossy(&value).into_owned()),
            Err(_) => environment.remove(name),
        }
    }
}

impl Destination {
    pub(super) async fn open(
        store: Store,
        credentials: Option<MountedCredentials>,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let settings = Settings::new(store.clone(), environment.clone());
        let folder = location::folder(&settings).await?.into();
        Ok(Self { store, credentials, folder, settings: settings.into() })
    }

    pub(super) fn folder(&self) -> Arc<dyn Folder> {
        self.folder.borrow().clone()
    }

    /// Takes up changed credentials and CAs. If they are unusable, as when the Secret was deleted, the former ones stay.
    pub(super) async fn refresh(&self) {
        let mut environment = self.settings.borrow().environment.clone();
        self.credentials.iter().for_each(|mounted| read_credentials(&mut environment, mounted));
        let settings = Settings::new(self.store.clone(), environment);
        if settings != *self.settings.borrow()
            && let Ok(folder) = location::folder(&settings).await
        {
            log("the credentials for the store have changed");
            self.folder.replace(folder);
            self.settings.replace(settings);
        }
    }
}
