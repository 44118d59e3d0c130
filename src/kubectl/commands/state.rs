//! Finds the state of a place at a point: in etcd's own revisions where it has them, and else in its backup.

use etcd_operator_backup::{
    Database, Selection,
    prefix::{Extract, Source},
};
use etcd_operator_core::kinds::windows::Target;
use etcd_operator_etcd::Keys;
use k8s_openapi::jiff::Timestamp;

use super::{
    backup::point,
    place::{self, Place, backup::Backup},
};
use crate::{args::keys::BackupArgs, connect::GlobalFlags, failure::Failure, interrupt::Scratch, progress};

pub(super) const NO_TIMES: &str = "stores no times, and only a continuous backup has them. Give a revision, which kubectl etcd history shows";

pub(super) fn parse_point(at: &str) -> Result<Target, Failure> {
    point::parse(at, Timestamp::now()).map_err(|why| Failure::refused(format!("--at {at:?} {why}")))
}

/// The revision of `target` in `what`, which has the revisions from `oldest` to `newest`.
pub(super) fn find_revision(
    what: &str,
    (oldest, newest): (i64, i64),
    target: Target,
) -> Result<i64, Failure> {
    Err(Failure::refused(match target {
        Target::Latest => return Ok(newest),
        Target::Revision(revision) if (oldest..=newest).contains(&revision) => return Ok(revision),
        Target::Revision(revision) if revision > newest => {
            format!("{what} is at revision {newest}, which is before {revision}")
        }
        Target::Revision(_) => {
            format!("{what} reaches back only to revision {oldest}. Earlier states are in earlier snapshots")
        }
        Target::Time(_) => format!("{what} {NO_TIMES}"),
    }))
}

/// The revision of `target`, if etcd has it.
pub(super) async fn find_in_etcd(what: &str, etcd: &Keys, target: Target) -> Result<i64, Failure> {
    let oldest = if target == Target::Latest { 1 } else { etcd.oldest_revision().await? };
    find_revision(what, (oldest, etcd.revision().await?), target)
}

/// The sources of one place's states.
pub(super) struct States<'a> {
    place: &'a Place<'a>,
    args: &'a BackupArgs,
    flags: &'a GlobalFlags,
    pub(super) scratch: Scratch,
    /// Or why it cannot be read.
    etcd: Result<Keys, String>,
    file: Option<Database>,
}

impl<'a> States<'a> {
    pub(super) async fn open(
        place: &'a Place<'a>,
        args: &'a BackupArgs,
        flags: &'a GlobalFlags,
    ) -> Result<Self, Failure> {
        let scratch = Scratch::new()?;
        let file = match place {
            Place::File(path) => Some(place::open_file(path, &args.keys, scratch.path()).await?),
            _ => None,
        };
        let etcd =
            place.connect().await.map(|connected| connected.etcd).map_err(|failure| failure.to_string());
        Ok(Self { place, args, flags, scratch, etcd, file })
    }

    /// The source of `target` that needs no backup, or why there is none.
    pub(super) async fn find_own(&self, target: Target) -> Result<Source<'_>, Failure> {
        match (&self.file, &self.etcd) {
            (Some(file), _) => {
                Ok(Source::File(file, find_revision(&self.place.name(), (file.oldest, file.newest), target)?))
            }
            (_, Ok(etcd)) => Ok(Source::Etcd(etcd, find_in_etcd(&self.place.name(), etcd, target).await?)),
            (_, Err(why)) => Err(Failure::refused(why)),
        }
    }

    /// The selected keys at `target`, in a file of this name.
    pub(super) async fn read(
        &self,
        target: Target,
        selection: &Selection,
        name: &str,
    ) -> Result<Extract, Failure> {
        let file = self.scratch.path().join(name);
        progress::show("reading the keys");
        let lack = match self.find_own(target).await {
            Ok(source) => return Ok(Extract::take(source, selection, &file).await?),
            // The end of a backup is not the present.
            Err(lack) if target == Target::Latest && !matches!(self.place, Place::Folder(_)) => {
                return Err(lack);
            }
            Err(lack) => lack,
        };
        let backup = Backup::find(self.place, self.args, self.flags, false).await?.ok_or(lack)?;
        progress::show("reading the backup");
        Ok(Extract::take(Source::Folder(&backup.settings, target), selection, &file).await?)
    }
}
