//! Tells the plugin what a restore from a folder would use, before anything is created.

use etcd_operator_core::{
    kinds::{
        backup_choice::{Backup, Recording, choose_backup},
        windows::Target,
    },
    time::Time,
};
use serde_json::Value;

use super::{Catalog, StoredSnapshot, entry::Entry, protection::Protection};
use crate::{failure::Failure, keys::Identities, location, settings::Settings};

/// What a target leads to.
#[derive(Debug, Clone)]
pub struct Choice {
    /// The snapshot that the restore begins with.
    pub snapshot: StoredSnapshot,
    /// The newest snapshot of the same cluster.
    pub newest: StoredSnapshot,
    /// Whether recorded writes are applied to the snapshot.
    pub has_segments: bool,
    /// The revision of the data.
    pub revision: Option<i64>,
    /// A time at which the cluster had that data. None if only the segments can tell.
    pub time: Option<Time>,
    /// How the cluster protected that data.
    pub protection: Protection,
}

impl Catalog {
    /// Reads enough of the folder that `settings` name to [choose](Self::choose).
    ///
    /// # Errors
    /// If the folder or one of its files cannot be read.
    pub async fn open(settings: &Settings) -> Result<Self, Failure> {
        Self::for_restore(location::folder(settings).await?, settings).await
    }

    /// Drops the backups of other clusters. Without a continuous backup, a time means the last snapshot before it.
    ///
    /// # Errors
    /// If a restore to the target would be refused.
    pub async fn choose(&mut self, mut target: Target) -> Result<Choice, Failure> {
        self.choose_cluster(target)?;
        let bases = self.bases();
        if let (Target::Time(_), []) = (target, &self.chains.runs[..])
            && let Some(Backup::Snapshot(at)) = choose_backup(&bases, Recording::Off, target)
        {
            target = Target::Time(bases[at].point.time);
        }
        let plan = self.plan(target).await?;
        let snapshot = plan.bases.first().copied().ok_or_else(|| self.nothing())?;
        let newest = self.usable().rfind(|found| found.cluster_id == snapshot.cluster_id).unwrap_or(snapshot);
        Ok(Choice {
            snapshot: snapshot.clone(),
            newest: newest.clone(),
            has_segments: plan.run.is_some() && plan.revision.is_some(),
            revision: plan.revision.or(snapshot.revision),
            time: plan.time,
            protection: self.find_protection(&plan, snapshot).await?,
        })
    }

    /// The spec that this snapshot has recorded. None if it has none.
    ///
    /// # Errors
    /// If it is encrypted, and `settings` have no private key for it.
    pub async fn read_spec(
        &self,
        snapshot: &StoredSnapshot,
        settings: &Settings,
    ) -> Result<Option<Value>, Failure> {
        let Some(entry) = Entry::find(&*self.folder, &snapshot.file).await? else { return Ok(None) };
        let refused =
            |why| Failure::Permanent(format!("{}{} cannot be restored: {why}", self.uri(), snapshot.file));
        entry.spec(&Identities::read(settings)).map_err(refused)
    }
}
