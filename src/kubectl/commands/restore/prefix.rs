//! Restores one prefix while etcd serves. A Pod reads the backup, also for the preview, so the user needs no access to the store.

use std::{sync::OnceLock, time::Duration};

use etcd_operator_api::{
    EtcdCluster, EtcdPrefixRestore, EtcdPrefixRestoreSpec, ExistingKeys, KeyChanges, SnapshotArtifact,
    SnapshotLocation,
};
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::Timestamp};
use kube::{
    Api, ResourceExt as _,
    api::{DeleteParams, PostParams},
};
use serde_json::{Value, json};

use super::{Plan, ask, choice::Choice, lay_out, print_manifest};
use crate::{
    args::restore::RestoreArgs,
    backups::Backups,
    commands::{
        backup::now,
        follow::{Step, changes, named},
        handover,
    },
    connect::{Kubernetes, qualified_name, quote, read_revision, request},
    failure::Failure,
    output::Screen,
};

/// For a preview with `--timeout 0`, which is about the restore.
const PREVIEW: Duration = Duration::from_secs(1_800);

pub(super) struct Restore<'a> {
    pub(super) kubernetes: &'a Kubernetes,
    pub(super) cluster: &'a EtcdCluster,
    pub(super) prefix: &'a str,
    pub(super) args: &'a RestoreArgs,
}

impl Restore<'_> {
    pub(super) async fn run(
        &self,
        backups: &Backups,
        Choice { source, folder, moment, .. }: Choice,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let Self { kubernetes, cluster, prefix, args } = *self;
        // Without a recorder too, the latest point would be the present: the snapshot that is taken first.
        if source.target.as_ref().is_some_and(|target| target.latest) {
            return Err(Failure::refused(format!(
                "--prefix needs an earlier point in --at. To find it, run kubectl etcd history {0} --deletes, or kubectl etcd backup list {0}",
                cluster.name_any()
            )));
        }
        let is_recording = backups.is_recording(args.schedule.as_deref());
        (outcome["cluster"], outcome["to"]) = (json!(qualified_name(cluster)), json!(moment));
        let mut spec = EtcdPrefixRestoreSpec {
            cluster_ref: LocalObjectReference { name: cluster.name_any() },
            source,
            prefix: prefix.to_owned(),
            existing_keys: Some(if args.only_missing { ExistingKeys::Keep } else { ExistingKeys::Replace }),
            keep_writes_after: None,
            dry_run: false,
        };
        handover::check_operator(kubernetes).await?;
        // The request names the revision, so that later writes are kept however late a Pod runs. With --yes, etcd is asked for the
        // revision instead of a preview, so that the backup is read only once.
        let asked = if args.yes && !args.dry_run { read_revision(kubernetes, cluster).await } else { None };
        let counted = if asked.is_some() { None } else { Some(self.preview(&spec, screen).await?) };
        spec.keep_writes_after = asked.or(counted.map(|counted| counted.revision_before));
        let saves = !is_recording && !args.skip_snapshot;
        let title = format!("Restore the keys that begin with {prefix} in {}", qualified_name(cluster));
        counted.iter().try_for_each(|counted| self.check_prefix(counted))?;
        let plan = describe(moment, counted.as_ref(), args.only_missing, saves && !args.dry_run);
        let plan = lay_out(&title, &plan, screen);
        if args.dry_run {
            return print_manifest(&plan, &self.object(spec, "restore"), args, outcome, screen);
        }
        if let Some(counted) = counted.filter(writes_nothing) {
            outcome["changes"] = json!(counted);
            return screen.write(plan + "There is nothing to restore\n");
        }
        ask(kubernetes, &plan, args, screen)?;
        let saved = if saves { Some(self.save(folder, screen).await?) } else { None };
        let name = self.create(spec, "restore").await?;
        outcome["prefixRestore"] = json!(name);
        let fate = format!(
            "See kubectl get etcdprefixrestore {name}. Unless it has failed, it goes on until you delete it"
        );
        let Some(done) = self.follow(&name, args.wait.limit.timeout, &fate, screen).await? else {
            return Ok(());
        };
        outcome["changes"] = json!(done);
        self.check_prefix(&done)?;
        let counts = format!(
            "{} returned, {} changed, {} deleted, {} stayed",
            keys(done.returned),
            done.changed,
            done.deleted,
            done.unchanged
        );
        screen.say(format!("{}: {counts}", qualified_name(cluster)))?;
        remark(&done).iter().try_for_each(|(_, text)| screen.say(text))?;
        let point = match saved {
            _ if writes_nothing(&done) => return Ok(()),
            Some(snapshot) => format!("--snapshot {snapshot}"),
            None if is_recording => format!("--at {}", done.revision_before),
            None => return Ok(()),
        };
        outcome["undo"] = json!(self.undo(&point));
        screen.println(format!(
            "To undo this, and every later write under the prefix, run\n  {}",
            self.undo(&point)
        ))
    }

    fn check_prefix(&self, it: &KeyChanges) -> Result<(), Failure> {
        if writes_nothing(it) && it.unchanged + it.written_meanwhile + it.lease_ended == 0 {
            return Err(Failure::refused(format!(
                "no key begins with {}, now or at that point. Check both",
                self.prefix
            )));
        }
        Ok(())
    }

    fn api(&self) -> Api<EtcdPrefixRestore> {
        self.kubernetes.api(&self.cluster.namespace().unwrap_or_default())
    }

    /// A name of its own, because a restore under an earlier name is taken for its copy from Git.
    fn name(&self, purpose: &str) -> String {
        format!("{}-{}-{purpose}", self.cluster.name_any(), Timestamp::now().strftime("%Y%m%d-%H%M%S%3f"))
    }

    fn object(&self, spec: EtcdPrefixRestoreSpec, purpose: &str) -> EtcdPrefixRestore {
        let mut object = EtcdPrefixRestore::new(&self.name(purpose), spec);
        object.metadata.namespace = self.cluster.namespace();
        object
    }

    /// Returns the object's name.
    async fn create(&self, spec: EtcdPrefixRestoreSpec, purpose: &str) -> Result<String, Failure> {
        let (api, object) = (self.api(), self.object(spec, purpose));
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

    async fn preview(
        &self,
        spec: &EtcdPrefixRestoreSpec,
        screen: &mut Screen<'_>,
    ) -> Result<KeyChanges, Failure> {
        let name = self.create(EtcdPrefixRestoreSpec { dry_run: true, ..spec.clone() }, "preview").await?;
        let timeout = Some(self.args.wait.limit.timeout).filter(|it| !it.is_zero()).unwrap_or(PREVIEW);
        // The steps must not get into a manifest.
        let was_diverted = screen.set_diverted(true);
        let counted = self.follow(&name, timeout, "", screen).await;
        screen.set_diverted(was_diverted);
        let _ = request("deleting the preview", self.api().delete(&name, &DeleteParams::default())).await;
        Ok(counted?.unwrap_or_default())
    }

    /// None if the user does not want to wait. `fate` says what becomes of a restore that does not end.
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
            let done = |_: &str, artifact: &SnapshotArtifact| {
                counted.get_or_init(|| artifact.changes.unwrap_or_default());
                String::new()
            };
            Ok::<Step, Failure>(now::step_of(found.status.as_ref(), "the EtcdPrefixRestore", done))
        };
        let namespace = self.cluster.namespace().unwrap_or_default();
        let changes = vec![changes::<EtcdPrefixRestore>(self.kubernetes, &namespace, named(name))];
        handover::await_done(self.kubernetes, changes, timeout, screen, fate, step).await?;
        Ok(counted.into_inner())
    }

    /// Takes the snapshot that can undo the restore, and returns its name.
    async fn save(&self, folder: SnapshotLocation, screen: &mut Screen<'_>) -> Result<String, Failure> {
        let name = self.name("before-restore");
        let timeout = Some(self.args.wait.limit.timeout).filter(|it| !it.is_zero()).unwrap_or(PREVIEW);
        now::create(self.kubernetes, self.cluster, &name, folder).await?;
        let stored = now::await_stored(self.kubernetes, self.cluster, &name, timeout, screen).await;
        stored.map(|_| name).map_err(|why| {
            Failure::refused(format!(
                "{why}. No key was restored. To restore without a way back, add --skip-snapshot"
            ))
        })
    }

    /// The prefix is added after the flags, because it may have the word kubectl.
    fn undo(&self, point: &str) -> String {
        let named = [("schedule", &self.args.schedule), ("identity-secret", &self.args.identity_secret)];
        let flags =
            named.iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quote(value.as_ref()?))));
        let command = self.kubernetes.qualify(&format!("kubectl etcd restore {}", self.cluster.name_any()));
        format!("{command} --prefix {} {point}{}", quote(self.prefix), String::from_iter(flags))
    }
}

fn writes_nothing(changes: &KeyChanges) -> bool {
    changes.returned + changes.changed + changes.deleted == 0
}

fn keys(count: i64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

fn describe(moment: String, counted: Option<&KeyChanges>, only_missing: bool, saves: bool) -> Plan {
    let mut plan = vec![("to", moment)];
    if let Some(it) = counted {
        let counts = format!(
            "{} return, {} change, {} are deleted, {} stay",
            it.returned, it.changed, it.deleted, it.unchanged
        );
        plan.extend([("keys", counts)].into_iter().chain(remark(it)));
    }
    if !only_missing {
        plan.push((
            "lost",
            "every write under the prefix from then until now. --only-missing keeps them".to_owned(),
        ));
    }
    plan.push(("outage", "none. A key that a client writes from now on is left alone".to_owned()));
    plan.extend(
        saves
            .then(|| ("first", "the current data is saved as an EtcdSnapshot, in the same store".to_owned())),
    );
    plan
}

/// The keys that do not end as the user may expect.
fn remark(changes: &KeyChanges) -> Plan {
    let remarks = [
        (changes.written_meanwhile, "left alone, because a client wrote there meanwhile"),
        (changes.lease_ended, "left out, because the lease has ended"),
        (
            changes.terminating,
            "marked for deletion at that point, so Kubernetes would delete it again. Choose a point before the first write that kubectl etcd history shows as terminating",
        ),
    ];
    let due = remarks.into_iter().filter(|(count, _)| *count > 0);
    due.map(|(count, text)| ("note", format!("{}: {text}", keys(count)))).collect()
}
