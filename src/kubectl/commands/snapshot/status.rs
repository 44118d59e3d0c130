//! `kubectl etcd snapshot status`: gives the verdict of a restore on a local file.

use std::path::Path;

use etcd_operator_backup::{Failure as BackupFailure, Inspected, inspect};

use crate::{
    args::backup::KeyArgs,
    commands::backup::keys,
    failure::Failure,
    output::{Screen, units::size},
    progress,
};

pub(super) async fn run(path: &Path, identities: &KeyArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = path.display();
    path.metadata().map_err(Failure::file(path))?;
    let private_keys = keys::read(identities)?;
    progress::show("checking the file");
    match inspect(path, private_keys, progress::advance).await {
        Ok(Inspected { bytes, keys: None, .. }) => {
            screen.say(format!("{name}: a complete snapshot of {}. The checksum is valid", size(bytes)))
        }
        Ok(Inspected { keys: Some(keys), .. }) => screen.say(format!(
            "{name}: a complete file of one prefix, with {keys} keys. The checksum is valid. Restore it with an EtcdPrefixRestore"
        )),
        Err(BackupFailure::NoKey { .. }) if identities.identity.is_empty() => Err(Failure::refused(format!(
            "{name} is encrypted, so it cannot be checked without its private key. Name the key's file with --identity"
        ))),
        Err(BackupFailure::NoKey { why, .. }) => Err(Failure::refused(format!("{name} cannot be checked: {why}"))),
        Err(failure) => Err(failure.into()),
    }
}
