//! `kubectl etcd undo`: takes back the writes of some revisions.

use etcd_operator_api::{EtcdPrefixRestoreSpec, RestoreSource, RestoreTarget, UndoSpec};
use etcd_operator_backup::{
    Selection,
    history::Retained,
    prefix::{Merge, Undo},
};
use k8s_openapi::api::core::v1::LocalObjectReference;
use serde_json::Value;

use super::{
    place::{Managed, Place, backup::repeat_flags},
    restore::ENCRYPTED,
    rewrite::{Rewrite, UNREACHED},
};
use crate::{
    args::keys::UndoArgs,
    backups::{Backups, may_have_recorded},
    connect::Session,
    failure::Failure,
    interrupt::Scratch,
    output::Screen,
    progress,
};

pub(super) async fn run(
    session: &Session,
    args: &UndoArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let undo = Undo { revisions: args.revisions.clone(), only_deletes: args.deletes };
    let selection = Selection::new("", &args.matching.patterns)?;
    let place = Place::find(session, args.cluster.as_deref(), &args.etcd, None).await?;
    let managed = if let Place::Cluster(managed) = &place { Some(&**managed) } else { None };
    let mut rewrite = describe(&place, managed, args);
    let (connected, scratch) = (place.connect().await, Scratch::new()?);
    let retained = match &connected {
        Ok(connected) => Some(Retained::of_etcd(&connected.etcd, scratch.path(), progress::advance).await?),
        Err(_) => None,
    };
    let is_compacted = retained.as_ref().is_none_or(|it| it.oldest > undo.find_revision_before());
    if let Some((managed, spec)) = managed.zip(rewrite.spec.as_mut()) {
        // A Pod may start after a compaction.
        if is_compacted || args.dry_run || args.wait.limit.timeout.is_zero() {
            spec.source = find_backup(managed, args)
                .await
                .or_else(|why| if is_compacted && retained.is_some() { Err(why) } else { Ok(None) })?;
        }
        let needs_pod = retained.is_none() || (is_compacted && spec.source.is_some());
        if needs_pod || (args.wait.limit.timeout.is_zero() && !args.dry_run) {
            if let Err(why) = &connected {
                managed.require().await?;
                Screen::print_note(&format!("{UNREACHED}: {why}"));
            }
            return rewrite.run_in_pod(managed, None, outcome, screen).await;
        }
    }
    let (Ok(connected), Some(retained)) = (&connected, &retained) else {
        drop(retained);
        return connected.map(drop);
    };
    let request = connected.request(&selection, args.allow_old_encryption_key, &scratch);
    progress::show("reading the revisions");
    let merge = Merge::of_undo(&request, (&connected.etcd, retained), None, &undo).await?;
    rewrite.run_here(merge, &connected.etcd, outcome, screen).await
}

fn describe<'a>(place: &'a Place<'a>, managed: Option<&Managed<'_>>, args: &'a UndoArgs) -> Rewrite<'a> {
    let (patterns, revisions) = (&args.matching.patterns, &args.revisions);
    let noun = if revisions.first() == revisions.last() { "revision" } else { "revisions" };
    let spec = managed.map(|managed| EtcdPrefixRestoreSpec {
        cluster_ref: LocalObjectReference { name: managed.name.clone() },
        cluster_id: managed.cluster_id(),
        undo: Some(UndoSpec { revisions: revisions.to_string(), deletes: args.deletes }),
        patterns: patterns.clone(),
        allow_old_encryption_key: args.allow_old_encryption_key,
        ..EtcdPrefixRestoreSpec::default()
    });
    let matching = (!patterns.is_empty()).then(|| ("match", patterns.join("\n")));
    Rewrite {
        place,
        verb: "Undo",
        title: format!(
            "Undo {}{noun} {revisions} in {}",
            if args.deletes { "the deletions of " } else { "" },
            place.name()
        ),
        lines: (Vec::from_iter(matching), Vec::new()),
        spec,
        // A second run finds no key that the first has deleted.
        if_no_key: String::new(),
        flags: repeat_flags(args.schedule.as_deref(), args.identity_secret.as_deref()),
        dry_run: args.dry_run,
        yes: args.yes,
        wait: &args.wait,
    }
}

/// The folder of the cluster's continuous backup. None if it has none.
async fn find_backup(managed: &Managed<'_>, args: &UndoArgs) -> Result<Option<RestoreSource>, Failure> {
    let mut backups = Backups::read(managed.kubernetes, &managed.namespace, &managed.name).await?;
    backups.schedules.retain(|it| may_have_recorded(it, args.schedule.as_deref()));
    if backups.schedules.is_empty() && args.schedule.is_none() {
        return Ok(None);
    }
    let mut location = backups.schedule(&managed.name, args.schedule.as_deref())?.spec.destination.clone();
    location.compression = None;
    if let Some(name) = args.identity_secret.clone() {
        location.encryption.get_or_insert_default().secret_ref = Some(LocalObjectReference { name });
    }
    if location.encryption.as_ref().is_some_and(|keys| keys.secret_ref.is_none()) {
        return Err(Failure::refused(ENCRYPTED));
    }
    let target = Some(RestoreTarget { latest: true, ..RestoreTarget::default() });
    Ok(Some(RestoreSource { location, target, ..RestoreSource::default() }))
}
