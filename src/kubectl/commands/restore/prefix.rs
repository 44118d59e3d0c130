//! Restores some keys while etcd serves: from a file, from etcd's own revisions, or from a backup.

use std::path::Path;

use etcd_operator_api::{EtcdCluster, EtcdPrefixRestoreSpec, ExistingKeys};
use etcd_operator_backup::{
    Selection,
    prefix::{Merge, Source},
};
use etcd_operator_core::kinds::windows::Target;
use k8s_openapi::{api::core::v1::LocalObjectReference, jiff::Timestamp};
use serde_json::{Value, json};

use super::{
    choice::{self, Choice},
    refuse_deleted,
};
use crate::{
    args::restore::RestoreArgs,
    backups::Backups,
    commands::{
        place::{self, Connected, Managed, Place, backup::repeat_flags},
        rewrite::{Rewrite, UNREACHED, WayBack, show_patterns},
        state::{find_in_etcd, find_revision},
    },
    connect::{quote, read_revision},
    failure::Failure,
    interrupt::Scratch,
    output::Screen,
    progress,
};

struct Restore<'a> {
    place: &'a Place<'a>,
    args: &'a RestoreArgs,
    selection: Selection,
    target: Target,
}

pub(super) async fn run(
    place: &Place<'_>,
    args: &RestoreArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let selection = Selection::new(args.prefix.clone().unwrap_or_default(), &args.matching.patterns)?;
    let restore = Restore { place, args, selection, target: choice::parse_target(args, Timestamp::now())? };
    match (&args.from, place) {
        (Some(file), _) => restore.run_from_file(file, outcome, screen).await,
        (None, Place::Cluster(managed)) => restore.run_in_cluster(managed, outcome, screen).await,
        (None, _) => {
            let connected = place.connect().await?;
            if restore.target == Target::Latest {
                return Err(Failure::refused(
                    "name an earlier revision with --at, or a snapshot file with --from",
                ));
            }
            let revision = find_in_etcd(&place.name(), &connected.etcd, restore.target).await?;
            restore.run_from_etcd(&connected, revision, None, outcome, screen).await
        }
    }
}

impl<'a> Restore<'a> {
    /// Its flags for the keys, each after a space.
    fn show_keys(&self) -> String {
        let prefix = self.args.prefix.as_ref().map(|prefix| format!(" --prefix {}", quote(prefix)));
        prefix.unwrap_or_default() + &show_patterns(&self.args.matching.patterns)
    }

    fn describe(
        &self,
        moment: String,
        spec: Option<EtcdPrefixRestoreSpec>,
        outcome: &mut Value,
    ) -> Rewrite<'a> {
        let Self { place, args, .. } = *self;
        let patterns = args.matching.patterns.join(" or ");
        let keys = match (&args.prefix, patterns.is_empty()) {
            (Some(prefix), true) => format!("begin with {prefix}"),
            (Some(prefix), false) => format!("begin with {prefix} and match {patterns}"),
            (None, _) => format!("match {patterns}"),
        };
        let lost =
            ("lost", "every write to these keys from then until now. --only-missing keeps them".to_owned());
        outcome["to"] = json!(moment);
        Rewrite {
            place,
            verb: "Restore",
            title: format!("Restore the keys that {keys} in {}", place.name()),
            lines: (vec![("to", moment)], Vec::from_iter((!args.only_missing).then_some(lost))),
            spec,
            if_no_key: format!("no keys {keys}, now or at that point. Check both"),
            flags: repeat_flags(args.schedule.as_deref(), args.identity_secret.as_deref()),
            dry_run: args.dry_run,
            yes: args.yes,
            wait: &args.wait,
        }
    }

    async fn run_from_file(
        &self,
        path: &Path,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (connected, scratch, name) =
            (self.place.connect().await?, Scratch::new()?, path.display().to_string());
        let file = place::open_file(path, &self.args.keys, scratch.path()).await?;
        let revision = find_revision(&name, (file.oldest, file.newest), self.target)?;
        if !self.args.plaintext {
            file.check_protection(path, &connected.etcd, connected.has_tls).await?;
        }
        let rewrite = self.describe(format!("revision {revision} of {name}"), None, outcome);
        self.run_here(rewrite, &connected, Source::File(&file, revision), &scratch, outcome, screen).await
    }

    async fn run_from_etcd(
        &self,
        connected: &Connected,
        revision: i64,
        spec: Option<EtcdPrefixRestoreSpec>,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let rewrite = self.describe(format!("revision {revision}, which etcd still has"), spec, outcome);
        self.run_here(
            rewrite,
            connected,
            Source::Etcd(&connected.etcd, revision),
            &Scratch::new()?,
            outcome,
            screen,
        )
        .await
    }

    async fn run_here(
        &self,
        rewrite: Rewrite<'_>,
        connected: &Connected,
        source: Source<'_>,
        scratch: &Scratch,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let request = connected.request(&self.selection, self.args.allow_old_encryption_key, scratch);
        progress::show("reading the keys");
        let merge =
            Merge::of_state(&request, &connected.etcd, source, connected.revision, !self.args.only_missing)
                .await?;
        rewrite.run_here(merge, &connected.etcd, outcome, screen).await
    }

    async fn run_in_cluster(
        &self,
        managed: &Managed<'_>,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let (args, of) = (self.args, managed.qualified_name());
        let backups = Backups::read(managed.kubernetes, &managed.namespace, &managed.name).await?;
        if managed.cluster.is_none() && backups != Backups::default() {
            return Err(refuse_deleted(&of, &managed.name));
        }
        let cluster = managed.require().await?;
        let mut spec = EtcdPrefixRestoreSpec {
            cluster_ref: LocalObjectReference { name: managed.name.clone() },
            prefix: args.prefix.clone().unwrap_or_default(),
            patterns: args.matching.patterns.clone(),
            existing_keys: Some(if args.only_missing { ExistingKeys::Keep } else { ExistingKeys::Replace }),
            allow_old_encryption_key: args.allow_old_encryption_key,
            ..EtcdPrefixRestoreSpec::default()
        };
        let choice = choice::choose(&backups, &of, args, Timestamp::now());
        if let Target::Revision(revision) = self.target
            && !backups.is_of_former_cluster(revision, &cluster)
            && !(args.wait.limit.timeout.is_zero() && choice.is_ok())
        {
            // A manifest may be applied after a compaction.
            spec.source = choice.as_ref().ok().map(|choice| choice.source.clone());
            if spec.source.is_none() {
                (spec.revision, spec.cluster_id) = (Some(revision), managed.cluster_id());
            }
            match (self.place.connect().await, &choice) {
                (Ok(connected), _) => match find_in_etcd(&of, &connected.etcd, self.target).await {
                    Ok(_) => {
                        return self.run_from_etcd(&connected, revision, Some(spec), outcome, screen).await;
                    }
                    Err(lack) if backups == Backups::default() => return Err(lack),
                    Err(_) => {}
                },
                (Err(why), Err(_)) => {
                    Screen::print_note(&format!("{UNREACHED}: {why}"));
                    let rewrite = self.describe(
                        format!("revision {revision}, if etcd still has it"),
                        Some(spec),
                        outcome,
                    );
                    return rewrite.run_in_pod(managed, None, outcome, screen).await;
                }
                (Err(_), Ok(_)) => {}
            }
        }
        self.run_from_backup(managed, &cluster, (&backups, choice?), spec, outcome, screen).await
    }

    async fn run_from_backup(
        &self,
        managed: &Managed<'_>,
        cluster: &EtcdCluster,
        (backups, Choice { source, folder, moment, .. }): (&Backups, Choice),
        mut spec: EtcdPrefixRestoreSpec,
        outcome: &mut Value,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        let args = self.args;
        // Without a recorder too, the latest point would be the present: the snapshot that is taken first.
        if source.target.as_ref().is_some_and(|target| target.latest) {
            return Err(Failure::refused(format!(
                "name an earlier point with --at. To find it, run kubectl etcd history {0} --deletes, or kubectl etcd backup list {0}",
                managed.name
            )));
        }
        spec.source = Some(source);
        // With --yes, etcd is asked for its revision instead of a preview, so that the backup is read only once.
        if args.yes && !args.dry_run {
            spec.keep_writes_after = read_revision(managed.kubernetes, cluster).await;
        }
        let saves = !backups.is_recording(args.schedule.as_deref()) && !args.skip_snapshot && !args.dry_run;
        let way_back = saves.then(|| WayBack { folder, keys: self.show_keys() });
        self.describe(moment, Some(spec), outcome).run_in_pod(managed, way_back, outcome, screen).await
    }
}
