//! `kubectl etcd backup`: sets up, takes, lists and verifies backups, and reads a folder of them without the operator and without Kubernetes.

pub(super) mod folder;
pub(super) mod keys;
mod list;
pub(super) mod now;
pub(super) mod point;
mod schedule;
pub(super) mod store;
mod verify;

use std::path::Path;

use etcd_operator_backup::{Catalog, Settings};
use k8s_openapi::jiff::Timestamp;

use super::{Failure, Screen, Value, progress, render};
use crate::{
    args::{
        Format,
        backup::{BackupAction, KeyArgs},
    },
    connect::Session,
    interrupt::Scratch,
};

pub(super) async fn run(
    session: &Session,
    action: BackupAction,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let flags = &session.flags;
    match action {
        BackupAction::Schedule(arguments) => schedule::run(session, &arguments, screen).await,
        BackupAction::Now(arguments) => now::run(session.open().await?, &arguments, outcome, screen).await,
        BackupAction::List { folder, options, output } => {
            let style = screen.style(output == Format::Wide);
            let listing = match folder.as_deref() {
                Some(folder) if folder::has_options(&options) || folder::is_folder(folder) => {
                    let settings = folder::settings(folder, &options, flags.namespace.as_deref())?;
                    progress::show("listing the folder");
                    list::Listing::of_folder(&Catalog::read(&settings).await?)
                }
                cluster => list::Listing::of_cluster(session.open().await?, cluster).await?,
            };
            screen.write(render(&listing.frame(style), output)?)
        }
        BackupAction::Verify(arguments) => verify::run(session, &arguments, screen).await,
        BackupAction::Export { folder, options, file, at, keys } => {
            let settings = folder::settings(&folder, &options, flags.namespace.as_deref())?;
            let source = export(settings, &at, &keys, &file).await?;
            screen.say(format!("{}: {source}", file.display()))
        }
    }
}

/// The file gets its name only when it is complete and on disk.
async fn export(mut settings: Settings, at: &str, keys: &KeyArgs, path: &Path) -> Result<String, Failure> {
    let target =
        point::parse(at, Timestamp::now()).map_err(|why| Failure::refused(format!("--at {at:?} {why}")))?;
    if path.exists() {
        return Err(Failure::refused(format!("{} exists. Choose another name", path.display())));
    }
    settings.private_keys = keys::read(keys)?;
    let scratch = Scratch::beside(path)?;
    let part = scratch.file()?;
    progress::show("reading the backup");
    let source = etcd_operator_backup::export(&settings, target, part.path()).await?;
    part.as_file().sync_all().map_err(Failure::file(path))?;
    part.persist_noclobber(path).map_err(|failed| Failure::file(path)(failed.error))?;
    Ok(source)
}
