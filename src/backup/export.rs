//! Writes an ordinary snapshot file for a target in a folder of backups.

use std::{
    fs,
    path::{Path, PathBuf},
};

use etcd_operator_core::kinds::windows::Target;

use crate::{
    catalog::{Catalog, StoredSnapshot, entry::HashKv, plan::Plan},
    failure::Failure,
    fetch::{Fetched, fetch},
    keys::Identities,
    rebuild::{Rebuild, Recorded},
    settings::Settings,
    time,
};

/// Reads `latest`, a revision, or a time in RFC 3339.
pub fn parse_target(text: &str) -> Option<Target> {
    match (text, text.parse::<i64>()) {
        ("latest", _) => Some(Target::Latest),
        (_, Ok(revision)) => (revision > 0).then_some(Target::Revision(revision)),
        _ => time::parse(text).map(Target::Time),
    }
}

/// Writes the state at `target` to `file`, and returns what that state is. A second file beside it is used meanwhile.
///
/// # Errors
/// If the folder cannot be read, does not have the target, or has it only in damaged files.
pub async fn export(settings: &Settings, target: Target, file: &Path) -> Result<String, Failure> {
    let catalog = Catalog::read(settings).await?;
    Ok(write(&catalog, &catalog.plan(target).await?, settings, None, file).await?.source)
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
    let at = plan.time.map(|time| format!(" ({})", time::show(time))).unwrap_or_default();
    let Some(revision) = plan.revision else {
        let fetched = fetch_one(catalog, &plan.bases, settings, file).await?;
        return Ok(Fetched { source: format!("{}{at}", fetched.source), ..fetched });
    };
    let base = scratch(file);
    let written = async {
        let uri = fetch_one(catalog, &plan.bases, settings, &base).await?.source;
        let mut rebuild = Rebuild::begin(&base, &uri, revision, hash, file)?;
        if let Some(run) = plan.run {
            let identities = &Identities::read(settings);
            rebuild.apply(Recorded { folder: &catalog.folder, run, identities }).await?;
        }
        rebuild.finish().await?;
        Ok(Fetched { source: format!("revision {revision}{at} from {uri}"), has_hash: true })
    };
    let written = written.await;
    let _ = fs::remove_file(&base);
    written
}

/// The first of `bases`. If that fails, the second, which leads to the same state with more segments.
async fn fetch_one(
    catalog: &Catalog,
    bases: &[&StoredSnapshot],
    settings: &Settings,
    file: &Path,
) -> Result<Fetched, Failure> {
    let mut first = None;
    for base in bases.iter().take(2) {
        match fetch(&catalog.folder.file(&base.file)?, settings, base.checksum.as_deref(), file).await {
            Ok(fetched) => return Ok(fetched),
            Err(failure) => first = first.or(Some(failure)),
        }
    }
    Err(first.unwrap_or_else(|| {
        Failure::Transient(format!("{} has no snapshot before the target", catalog.uri()))
    }))
}
