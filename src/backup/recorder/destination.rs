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

/// The environment with the text of the store's CAs, so that a rotation changes the settings.
fn with_ca() -> Settings {
    let mut settings = env().clone();
    if let Some(bundle) = optional("S3_CA_FILE").and_then(|file| fs::read_to_string(file).ok()) {
        settings.set("S3_CA_BUNDLE", bundle);
    }
    settings
}

/// [`with_ca`], with each of `CREDENTIAL_VARIABLES` read from the file of its name.
fn current() -> Settings {
    let (mut settings, mount) = (with_ca(), optional("CREDENTIALS_DIR").unwrap_or_default());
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
        let settings = with_ca();
        Ok(Self { folder: location::folder(&settings).await?.into(), settings: settings.into() })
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
