//! The backups of a cluster, as its EtcdSnapshotSchedules and EtcdSnapshots record them. No store is read.

use etcd_operator_api::{
    EtcdCluster, EtcdSnapshot, EtcdSnapshotSchedule, Reason, RestorableWindow, SnapshotArtifact,
    SnapshotPhase, conditions,
};
use etcd_operator_core::{
    diagnosis::BackupView,
    kinds::windows::{Base, Point, sort_snapshots},
    time::Time,
};
use etcd_operator_kubernetes::convert::{
    diagnosis,
    time::{from_api, from_timestamp},
};
use k8s_openapi::jiff::Timestamp;
use kube::{ResourceExt as _, api::ListParams};
use serde::{Deserialize, Serialize};

use crate::connect::{Kubernetes, list};
use crate::failure::Failure;

/// The objects that name one cluster. They outlive that cluster.
#[derive(Serialize, Deserialize, Debug, Clone, Default, PartialEq)]
pub struct Backups {
    /// Its schedules.
    pub schedules: Vec<EtcdSnapshotSchedule>,
    /// The snapshots of the whole cluster, oldest first.
    pub snapshots: Vec<EtcdSnapshot>,
}

/// A complete snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stored<'a> {
    pub(crate) object: &'a EtcdSnapshot,
    pub(crate) artifact: &'a SnapshotArtifact,
    /// It has every write up to this time.
    pub(crate) time: Time,
}

impl Stored<'_> {
    pub(crate) fn to_base(self) -> Base {
        let (id, revision) = (self.artifact.cluster_id.as_ref(), self.artifact.revision);
        let cluster = revision.and(id).and_then(|id| id.parse().ok());
        let point = Point { revision: revision.unwrap_or_default(), time: self.time };
        Base { created: None, origin: None, cluster, recovery: 0, point }
    }

    /// Whether a restore may choose it by its time. The copy before a restore in place has the data that was to be replaced.
    pub(crate) fn is_candidate(&self) -> bool {
        self.is_good() && !precedes_restore(self.object)
    }

    pub(crate) fn is_good(&self) -> bool {
        !self.artifact.corrupt_alarm && !self.is_missing()
    }

    /// Whether the operator has found its file to be gone.
    pub(crate) fn is_missing(&self) -> bool {
        self.artifact.missing_since.is_some()
    }
}

impl Backups {
    pub(crate) async fn read(
        kubernetes: &Kubernetes,
        namespace: &str,
        cluster: &str,
    ) -> Result<Self, Failure> {
        fn or_none<K>(listed: Result<Vec<K>, Failure>) -> Result<Vec<K>, Failure> {
            if let Err(Failure::NoCrd(_)) = listed { Ok(Vec::new()) } else { listed }
        }
        let (schedules, snapshots) = (kubernetes.api(namespace), kubernetes.api(namespace));
        let all = ListParams::default();
        let (schedules, snapshots) = futures::join!(list(&schedules, &all), list(&snapshots, &all));
        let mut backups = Self { schedules: or_none(schedules)?, snapshots: or_none(snapshots)? };
        backups.schedules.retain(|it| it.spec.cluster_ref.name == cluster);
        backups.snapshots.retain(|it| it.spec.cluster_ref.name == cluster && it.spec.prefix.is_none());
        backups.snapshots.sort_by_key(|it| it.creation_timestamp());
        Ok(backups)
    }

    /// The named schedule, or else the only one.
    pub(crate) fn schedule(
        &self,
        cluster: &str,
        name: Option<&str>,
    ) -> Result<&EtcdSnapshotSchedule, Failure> {
        let names = Vec::from_iter(self.schedules.iter().map(|it| it.name_any())).join(", ");
        let mut found = self.schedules.iter().filter(|it| name.is_none_or(|name| it.name_any() == name));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            _ if names.is_empty() => Err(Failure::refused(format!(
                "no EtcdSnapshotSchedule names {cluster}, so its store is not known. Create one with kubectl etcd backup schedule, or save a local file with kubectl etcd snapshot save"
            ))),
            _ => Err(Failure::refused(format!("choose a schedule of {cluster} with --schedule: {names}"))),
        }
    }

    /// The complete snapshots, oldest first.
    pub(crate) fn stored(&self) -> Vec<Stored<'_>> {
        fn stored(object: &EtcdSnapshot) -> Option<Stored<'_>> {
            let status =
                object.status.as_ref().filter(|status| status.phase == Some(SnapshotPhase::Complete))?;
            let time = from_api(status.started_at.as_ref().or(object.metadata.creation_timestamp.as_ref())?);
            Some(Stored { object, artifact: status.artifact.as_ref()?, time })
        }
        let mut all: Vec<_> = self.snapshots.iter().filter_map(stored).collect();
        sort_snapshots(&mut all, from_timestamp(Timestamp::now()), |it| {
            (it.to_base(), it.object.metadata.creation_timestamp.as_ref().map_or(it.time, from_api))
        });
        all
    }

    /// The windows of all continuous backups.
    pub(crate) fn windows(&self) -> impl Iterator<Item = &RestorableWindow> {
        self.schedules.iter().flat_map(windows)
    }

    /// Whether only the backups of an earlier cluster of this name have the revision. etcd's own revision of that number is then other data.
    pub(crate) fn is_of_former_cluster(&self, revision: i64, cluster: &EtcdCluster) -> bool {
        let stored = self.stored();
        let at_revision = stored.iter().filter(|it| it.artifact.revision == Some(revision));
        let windows = self
            .windows()
            .filter(|it| it.from_revision <= revision && (revision <= it.to_revision || self.is_growing(it)));
        let ids = Vec::from_iter(
            at_revision
                .filter_map(|it| it.artifact.cluster_id.as_ref())
                .chain(windows.map(|it| &it.cluster_id)),
        );
        let own = cluster.status.as_ref().and_then(|status| status.cluster_id.as_ref());
        !ids.is_empty() && own.is_some_and(|own| !ids.contains(&own))
    }

    /// Whether a recorder that works adds to this window. Its status is written only every five minutes.
    pub(crate) fn is_growing(&self, window: &RestorableWindow) -> bool {
        self.schedules.iter().any(|it| {
            let is_ready =
                it.status.as_ref().is_some_and(|it| conditions::is_true(&it.conditions, conditions::READY));
            is_ready && windows(it).last() == Some(window)
        })
    }

    /// Whether the recorder of the named schedule, or else of any, stores the cluster's writes now.
    pub(crate) fn is_recording(&self, schedule: Option<&str>) -> bool {
        let chosen = self.schedules.iter().filter(|it| schedule.is_none_or(|name| it.name_any() == name));
        chosen.flat_map(windows).any(|window| self.is_growing(window))
    }

    /// The schedules. Without one, the newest snapshot that has succeeded or has a problem, as from a CronJob.
    pub(crate) fn views(&self) -> Vec<BackupView> {
        if !self.schedules.is_empty() {
            return self.schedules.iter().map(diagnosis::schedule).collect();
        }
        let view = |it: &EtcdSnapshot| Some(diagnosis::backup(it, &it.status.as_ref()?.conditions));
        let tells = |view: &BackupView| {
            view.ready
                .as_ref()
                .is_some_and(|(reason, _)| reason.is_warning() || *reason == Reason::SnapshotStored)
        };
        // The operator's own, as before an upgrade, are reported by the change that needs them.
        let own = self.snapshots.iter().filter(|it| {
            !precedes_restore(it) && it.owner_references().iter().all(|owner| owner.kind != "EtcdCluster")
        });
        own.filter_map(view).rfind(tells).into_iter().collect()
    }
}

/// Whether its folder may have a continuous backup. The schedule that the user has `named` may have recorded earlier.
pub(crate) fn may_have_recorded(schedule: &EtcdSnapshotSchedule, named: Option<&str>) -> bool {
    schedule.spec.continuous.is_some() || named == Some(&schedule.name_any())
}

fn precedes_restore(snapshot: &EtcdSnapshot) -> bool {
    snapshot.name_any().ends_with("-before-restore")
}

/// The windows of one schedule, oldest first. The last grows between two updates of the status.
pub(crate) fn windows(schedule: &EtcdSnapshotSchedule) -> &[RestorableWindow] {
    schedule.status.as_ref().and_then(|status| status.continuous.as_ref()).map_or(&[], |it| &it.windows)
}
