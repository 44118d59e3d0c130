//! The store of a place's backups, as this machine reads it.

use etcd_operator_api::{EtcdSnapshotSchedule, SnapshotLocation, conditions};
use etcd_operator_backup::Settings;

use super::{Managed, Place};
use crate::{
    args::keys::BackupArgs,
    backups::{Backups, may_have_recorded},
    commands::backup::{folder, keys, store},
    connect::{GlobalFlags, quote},
    failure::Failure,
};

/// A folder of backups.
pub(in crate::commands) struct Backup {
    pub(in crate::commands) settings: Settings,
    /// None if the user has named the folder.
    location: Option<SnapshotLocation>,
    /// Why its schedule is not ready.
    pub(in crate::commands) trouble: Option<String>,
}

/// The flags with which a printed command uses the same backup, each after a space.
pub(in crate::commands) fn repeat_flags(schedule: Option<&str>, identity_secret: Option<&str>) -> String {
    let named = [("schedule", schedule), ("identity-secret", identity_secret)];
    named.into_iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quote(value?)))).collect()
}

impl Backup {
    /// None if the place has no backup, or with `is_continuous` no continuous one.
    pub(in crate::commands) async fn find(
        place: &Place<'_>,
        args: &BackupArgs,
        flags: &GlobalFlags,
        is_continuous: bool,
    ) -> Result<Option<Self>, Failure> {
        match place {
            Place::Cluster(managed) => Self::of_cluster(managed, args, is_continuous).await,
            _ if args.schedule.is_some() || args.identity_secret.is_some() => Err(Failure::refused(
                "--schedule and --identity-secret need the name of a cluster. For a file or a folder, give the key with --identity",
            )),
            Place::Folder(name) => {
                let mut settings = folder::settings(name, &args.options, flags.namespace.as_deref())?;
                settings.private_keys = keys::read(&args.keys)?;
                Ok(Some(Self { settings, location: None, trouble: None }))
            }
            Place::Etcd(_) | Place::File(_) => Ok(None),
        }
    }

    async fn of_cluster(
        managed: &Managed<'_>,
        args: &BackupArgs,
        is_continuous: bool,
    ) -> Result<Option<Self>, Failure> {
        let Managed { kubernetes, namespace, name, .. } = managed;
        let mut backups = Backups::read(kubernetes, namespace, name).await?;
        let records = |it: &EtcdSnapshotSchedule| may_have_recorded(it, args.schedule.as_deref());
        if is_continuous || backups.schedules.iter().any(records) {
            backups.schedules.retain(records);
        }
        if backups.schedules.is_empty() && args.schedule.is_none() {
            return Ok(None);
        }
        let schedule = backups.schedule(name, args.schedule.as_deref())?;
        let (location, of) = (&schedule.spec.destination, Some(managed.qualified_name()));
        let mut settings = store::settings(kubernetes, namespace, location, &args.options, of).await?;
        let own_secret = location.encryption.as_ref().and_then(|keys| Some(&keys.secret_ref.as_ref()?.name));
        match args.identity_secret.as_ref().or(own_secret) {
            _ if !args.keys.identity.is_empty() => settings.private_keys = keys::read(&args.keys)?,
            Some(secret) => {
                settings.private_keys = Some(store::read_keys(kubernetes, namespace, secret).await?)
            }
            None if location.encryption.is_some() => {
                return Err(Failure::refused(
                    "the backup is encrypted. Name a Secret with its private key in --identity-secret, or the key's file in --identity",
                ));
            }
            None => {}
        }
        let ready = schedule
            .status
            .as_ref()
            .and_then(|status| conditions::find(&status.conditions, conditions::READY));
        let trouble = ready.filter(|ready| ready.status != "True");
        let trouble =
            trouble.map(|ready| format!("The schedule reports {}: {}", ready.reason, ready.message));
        Ok(Some(Self { settings, location: Some(location.clone()), trouble }))
    }

    /// Adds how a store may be reached that only Pods reach.
    pub(in crate::commands) fn explain(&self, failure: etcd_operator_backup::Failure) -> Failure {
        match (&failure, &self.location) {
            (etcd_operator_backup::Failure::Transient(_), Some(location)) => {
                Failure::refused(store::advise(&failure, location))
            }
            _ => failure.into(),
        }
    }
}
