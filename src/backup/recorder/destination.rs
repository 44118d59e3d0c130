//! The recorder's folder, with the credentials that its Secret has now.
//!
//! Variables keep the values that the container started with. So the Secret is mounted too, and the kubelet updates those files.

use std::{cell::RefCell, fs, path::Path, sync::Arc};

use super::report::log;
use crate::{
    failure::Failure,
    location::{self, Folder},
    settings::{Settings, env, optional},
};

pub(super) struct Destination {
    /// What the folder was opened with.
    settings: RefCell<Settings>,
    folder: RefCell<Arc<dyn Folder>>,
}

/// The environment, with each of `CREDENTIAL_VARIABLES` read from the file of its name.
fn current() -> Settings {
    let (mut settings, mount) = (env().clone(), optional("CREDENTIALS_DIR").unwrap_or_default());
    // The kubelet updates a Secret volume by swapping the symlink `..data` atomically. Resolve it once, so that all files are
    // from one version of the Secret.
    let folder = fs::canonicalize(Path::new(&mount).join("..data")).unwrap_or_else(|_| mount.into());
    for name in optional("CREDENTIAL_VARIABLES").unwrap_or_default().split_whitespace() {
        match fs::read(folder.join(name)) {
            Ok(value) => settings.set(name, String::from_utf8_lossy(&value).into_owned()),
            Err(_) => settings.remove(name),
        }
    }
    settings
}

impl Destination {
    pub(super) async fn open() -> Result<Self, Failure> {
        Ok(Self { settings: env().clone().into(), folder: location::folder(env()).await?.into() })
    }

    pub(super) fn folder(&self) -> Arc<dyn Folder> {
        self.folder.borrow().clone()
    }

    /// Takes up changed credentials. If they are unusable, as when the Secret was deleted, the former ones stay.
    pub(super) async fn refresh(&self) {
        let settings = current();
        if settings != *self.settings.borrow()
            && let Ok(folder) = location::folder(&settings).await
        {
            log("the credentials for the store have changed");
            self.folder.replace(folder);
            self.settings.replace(settings);
        }
    }
}
