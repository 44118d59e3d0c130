//! Has a Pod restore or undo, through an EtcdPrefixRestore.

use std::{sync::OnceLock, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdPrefixRestore, EtcdPrefixRestoreSpec, KeyChanges, SnapshotArtifact, SnapshotLocation,
};
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, PostParams},
};
use serde_json::{Value, json};

use crate::{
    commands::{
        backup::now,
        follow::{Step, changes, named},
        handover,
    },
    connect::{Kubernetes, request},
    failure::Failure,
    output::Screen,
};

/// For a preview with `--timeout 0`, which is about the restore.
const PREVIEW: Duration = Duration::from_secs(1_800);

/// The Pods of one command.
pub(super) struct Pods<'a> {
    pub(super) kubernetes: &'a Kubernetes,
    pub(super) cluster: &'a EtcdCluster,
    pub(super) timeout: Duration,
}

/// A name of its own, because a restore under an earlier name is taken for its copy from Git.
fn make_name(cluster: &EtcdCluster, purpose: &str) -> String {
    format!("{}-{}-{purpose}", cluster.name_any(), Timestamp::now().strftime("%Y%m%d-%H%M%S%3f"))
}

pub(super) fn to_object(
    cluster: &EtcdCluster,
    spec: EtcdPrefixRestoreSpec,
    purpose: &str,
) -> EtcdPrefixRestore {
    let mut object = EtcdPrefixRestore::new(&make_name(cluster, purpose), spec);
    object.metadata.namespace = cluster.namespace();
    object
}

impl Pods<'_> {
    fn api(&self) -> Api<EtcdPrefixRestore> {
        self.kubernetes.api(&self.cluster.namespace().unwrap_or_default())
    }

    fn preview_timeout(&self) -> Duration {
        Some(self.timeout).filter(|it| !it.is_zero()).unwrap_or(PREVIEW)
    }

    /// Returns the object's name.
    async fn create(&self, spec: EtcdPrefixRestoreSpec, purpose: &str) -> Result<String, Failure> {
        let (api, object) = (self.api(), to_object(self.cluster, spec, purpose));
        let create = async |dry_run| {
            let params = PostParams { dry_run, ..PostParams::default() };
            request("creating the EtcdPrefixRestore", api.create(&params, &object)).await
        };
        // An older CRD drops fields, and would turn a preview into a restore.
        if create(true).await?.spec != object.spec {
            return Err(Failure::refused(
                "the API server would store another EtcdPrefixRestore than this command asks for. Upgrade the operator and its CRDs. Nothing was changed",
            ));
        }
        Ok(create(false).await?.name_any())
    }

    pub(super) async fn preview(
        &self,
        spec: &EtcdPrefixRestoreSpec,
        screen: &mut Screen<'_>,
    ) -> Result<KeyChanges, Failure> {
        let name = self.create(EtcdPrefixRestoreSpec { dry_run: true, ..spec.clone() }, "preview").await?;
        // The steps must not get into a manifest.
        let was_diverted = screen.set_diverted(true);
        let counted = self.follow(&name, self.preview_timeout(), "", screen).await;
        screen.set_diverted(was_diverted);
        let _ = request("deleting the preview", self.api().delete(&name, &DeleteParams::default())).await;
        Ok(counted?.unwrap_or_default())
    }

    /// None if the user does not want to wait, or the counts have gone with a Pod.
    pub(super) async fn write(
        &self,
        spec: EtcdPrefixRestoreSpec,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<Option<KeyChanges>, Failure> {
        let purpose = if spec.undo.is_some() { "undo" } else { "restore" };
        let name = self.create(spec, purpose).await?;
        outcome["prefixRestore"] = json!(name);
        let fate = format!(
            "See kubectl get etcdprefixrestore {name}. Unless it has failed, it goes on until you delete it"
        );
        self.follow(&name, self.timeout, &fate, screen).await
    }

    /// `fate` says what becomes of a restore that does not end.
    async fn follow(
        &self,
        name: &str,
        timeout: Duration,
        fate: &str,
        screen: &mut Screen<'_>,
    ) -> Result<Option<KeyChanges>, Failure> {
        let (api, counted) = (self.api(), OnceLock::new());
        let step = async || {
            let found = request(format!("reading EtcdPrefixRestore {name}"), api.get_opt(name)).await?;
            let found =
                found.ok_or_else(|| Failure::refused(format!("EtcdPrefixRestore {name} was deleted")))?;
            let done = |message: &str, artifact: &SnapshotArtifact| match counted
                .get_or_init(|| artifact.changes.clone())
            {
                Some(_) => String::new(),
                None => message.to_owned(),
            };
            Ok::<Step, Failure>(now::step_of(found.status.as_ref(), "the EtcdPrefixRestore", done))
        };
        let namespace = self.cluster.namespace().unwrap_or_default();
        let changes = vec![changes::<EtcdPrefixRestore>(self.kubernetes, &namespace, named(name))];
        handover::await_done(self.kubernetes, changes, timeout, screen, fate, step).await?;
        Ok(counted.into_inner().flatten())
    }

    /// Takes the snapshot that can undo the restore, and returns its name.
    pub(super) async fn save(
        &self,
        folder: SnapshotLocation,
        screen: &mut Screen<'_>,
    ) -> Result<String, Failure> {
        let name = make_name(self.cluster, "before-restore");
        now::create(self.kubernetes, self.cluster, &name, folder).await?;
        let stored =
            now::await_stored(self.kubernetes, self.cluster, &name, self.preview_timeout(), screen).await;
        stored.map(|_| name).map_err(|why| {
            Failure::refused(format!(
                "{why}. No key was restored. To restore without a way back, add --skip-snapshot"
            ))
        })
    }
}
