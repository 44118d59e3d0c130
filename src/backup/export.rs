//! Writes an ordinary snapshot file for a target in a folder of backups.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd_operator_core::{kinds::windows::Target, time::Time};
use etcd_operator_task::Point;

use crate::{
    catalog::{Catalog, StoredSnapshot, entry::HashKv, plan::Plan, protection::Protection},
    failure::{Failure, passing},
    fetch::{self, Fetched, fetch},
    keys::Identities,
    location,
    rebuild::{Rebuild, Recorded},
    settings::Settings,
    time, users,
};

/// Reads `latest`, a revision, or a time in RFC 3339.
pub fn parse_target(text: &str) -> Option<Target> {
    match (text, text.parse::<i64>()) {
        ("latest", _) => Some(Target::Latest),
        (_, Ok(revision)) => (revision > 0).then_some(Target::Revision(revision)),
        _ => time::parse(text).map(Target::Time),
    }
}

/// The target of a task's point.
pub(crate) fn target_of(point: Point) -> Target {
    match point {
        Point::Latest => Target::Latest,
        Point::Time(at) => Target::Time(time::from_date(at)),
        Point::Revision(revision) => Target::Revision(revision),
    }
}

/// Makes `file` the snapshot that the settings name. Credentials may still be on their way, so their absence is not final.
pub(crate) async fn fetch_source(settings: &Settings, file: &Path) -> Result<(Fetched, Protection), Failure> {
    let source = location::source(settings).map_err(passing)?;
    let fetched = fetch::link_or_fetch(&source, settings, file).await?;
    let protection = Protection::of_source(&*source, settings).await?;
    protection.check(&fetched.source, settings)?;
    Ok((fetched, protection))
}

/// Writes the state at `target` to `file`, and returns what that state is. A second file beside it is used meanwhile.
///
/// # Errors
/// If the folder cannot be read, does not have the target, or has it only in damaged files.
pub async fn export(settings: &Settings, target: Target, file: &Path) -> Result<String, Failure> {
    let catalog = Catalog::for_restore(location::folder(settings).await?, settings).await?;
    let mut fetched = write_target(catalog, target, settings, file).await?;
    fetched.check().await?;
    Ok(fetched.source + &fetched.remarks)
}

pub(crate) async fn write_target(
    mut catalog: Catalog,
    target: Target,
    settings: &Settings,
    file: &Path,
) -> Result<Fetched, Failure> {
    catalog.choose_cluster(target)?;
    write(&catalog, &catalog.plan(target).await?, settings, None, file).await
}

/// The file that holds the snapshot while `file` is written from it.
pub(crate) fn scratch(file: &Path) -> PathBuf {
    file.with_added_extension("base")
}

/// Carries out a plan. With `hash`, which must be of the plan's revision, the result is compared with it.
pub(crate) async fn write(
    catalog: &Catalog,
    plan: &Plan<'_>,
    settings: &Settings,
    hash: Option<HashKv>,
    file: &Path,
) -> Result<Fetched, Failure> {
    let (mut fetched, snapshot, time) = match (plan.revision, &plan.bases[..]) {
        (None, [snapshot]) => {
            let (mut fetched, time) =
                (fetch_stored(catalog, snapshot, settings, file).await?, plan.time.unwrap_or(snapshot.time));
            fetched.source += &format!(" ({})", time::show(time));
            (fetched, *snapshot, time)
        }
        (revision, _) => {
            let rebuilt = rebuild(catalog, plan, revision.unwrap_or_default(), settings, hash, file).await;
            let _ = fs::remove_file(scratch(file));
            rebuilt?
        }
    };
    catalog.find_protection(plan, snapshot).await?.check(&fetched.source, settings)?;
    fetched.remarks.extend(snapshot.cluster_id.map(|id| format!(". It is from cluster {id}")));
    if let Some(run) = plan.run {
        users::describe(&mut fetched, &*catalog.folder, run, file, snapshot.time, time).await?;
    }
    Ok(fetched)
}

/// Also returns the snapshot that was used, and the time of the state.
async fn rebuild<'a>(
    catalog: &Catalog,
    plan: &Plan<'a>,
    revision: i64,
    settings: &Settings,
    hash: Option<HashKv>,
    file: &Path,
) -> Result<(Fetched, &'a StoredSnapshot, Time), Failure> {
    let base = scratch(file);
    let (mut fetched, snapshot) = fetch_base(catalog, &plan.bases, settings, &base).await?;
    let (mut rebuild, mut time) =
        (Rebuild::begin(&base, &fetched.source, revision, hash, file)?, snapshot.time);
    rebuild.prefix.clone_from(&plan.prefix);
    // It is open, and its space is free as soon as the rebuild has read it.
    let _ = fs::remove_file(&base);
    if let Some(run) = plan.run {
        let identities = &Arc::new(Identities::read(settings));
        time = rebuild.apply(Recorded { folder: &catalog.folder, run, identities, since: time }).await?;
    }
    rebuild.finish().await?;
    let at = plan.time.map_or_else(|| format!("{} or later", time::show(time)), time::show);
    (fetched.source, fetched.has_hash) =
        (format!("revision {revision} ({at}) from {}", fetched.source), true);
    Ok((fetched, snapshot, plan.time.unwrap_or(time)))
}

async fn fetch_stored(
    catalog: &Catalog,
    snapshot: &StoredSnapshot,
    settings: &Settings,
    file: &Path,
) -> Result<Fetched, Failure> {
    let mut fetched =
        fetch(&catalog.folder.file(&snapshot.file)?, settings, snapshot.checksum.as_deref(), file).await?;
    // The catalogue has a better time than the file's.
    fetched.remarks.clear();
    Ok(fetched)
}

/// The first of `bases`, checked. If that fails, the second, which leads to the same state with more segments.
async fn fetch_base<'a>(
    catalog: &Catalog,
    bases: &[&'a StoredSnapshot],
    settings: &Settings,
    file: &Path,
) -> Result<(Fetched, &'a StoredSnapshot), Failure> {
    let mut first = None;
    for base in bases.iter().take(2) {
        let checked = async {
            let mut fetched = fetch_stored(catalog, base, settings, file).await?;
            fetched.check().await.map(|()| fetched)
        };
        match checked.await {
            Ok(mut fetched) => {
                fetched
                    .remarks
                    .extend(first.map(|failure| format!(". A newer snapshot was skipped: {failure}")));
                return Ok((fetched, base));
            }
            Err(failure) => first = first.or(Some(failure)),
        }
    }
    Err(first.unwrap_or_else(|| {
        Failure::Transient(format!("{} has no snapshot before the target", catalog.uri()))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refusal_is_final_only_if_no_file_or_key_can_still_arrive() {
        let fixtures = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures"));
        let scratch = tempfile::tempdir().unwrap();
        let [empty, damaged] = ["empty", "damaged"].map(|name| scratch.path().join(name));
        [&empty, &damaged].into_iter().try_for_each(fs::create_dir).unwrap();
        fs::write(damaged.join("one.db"), "<html>").unwrap();
        for (folder, target, is_final) in [
            (fixtures.join("backups-v1-users"), "2026-12-01T00:00:00Z", true),
            (damaged, "latest", true),
            (fixtures.join("backups-v1-users"), "99", false),
            (fixtures.join("backups-v1"), "latest", false),
            (empty, "latest", false),
        ] {
            let settings = Settings::of_directory(folder);
            let file = scratch.path().join("out");
            let failure = export(&settings, parse_target(target).unwrap(), &file).await.unwrap_err();
            assert_eq!(matches!(failure, Failure::Permanent(_)), is_final, "{target}: {failure}");
        }
    }
}
