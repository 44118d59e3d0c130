//! A sample restore: restores a stored snapshot into scratch space and starts etcd on it. With a continuous backup, it then does
//! the same with the previous snapshot and the segments between the two.
//!
//! The agent does not log in, so it does not need the root password of that time. `etcdutl snapshot status` is not run,
//! because its errors contain stored values. There is no timeout here: the operator deletes a Pod that takes too long.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    catalog::{Catalog, entry::Entry, plan::Plan, search::unusable},
    export,
    failure::Failure,
    fetch::{Fetched, fetch},
    local_etcd, location,
    restore::{remove, restore_from},
    settings::{env, number, optional, required},
    upload::Destination,
};

/// How often, and how long apart, the segments up to a new snapshot are looked for. They take up to a minute.
const WAIT: (u32, Duration) = (15, Duration::from_secs(5));

/// Verifies the snapshot that the environment names.
pub(crate) async fn verify() -> Result<String, Failure> {
    let Destination { location, file, .. } = Destination::open()?;
    let checksum = optional("SNAPSHOT_CHECKSUM");
    let uri = run(async |path| fetch(&location, env(), checksum.as_deref(), path).await).await?;
    let verified = format!("{uri} is verified: etcd runs on its data");
    let Some(previous) = optional("SNAPSHOT_PREVIOUS_FILE") else { return Ok(verified) };
    Ok(format!("{verified}. {}", segments(&previous, &file).await?))
}

/// Starts etcd on what `obtain` writes, and returns where that is from.
async fn run(obtain: impl AsyncFnOnce(&Path) -> Result<Fetched, Failure>) -> Result<String, Failure> {
    let data = PathBuf::from(required("ETCD_DATA_DIR")?);
    // Left by the check before, or by an earlier attempt.
    remove(&data.join("member"))?;
    let restored = restore_from(&data, async |path| obtain(path).await.map(Some)).await?;
    let source = restored.map(|fetched| fetched.source).unwrap_or_default();
    local_etcd::start_and_check(&data, number("ETCD_CLIENT_PORT")?, &source, async { Ok(()) }).await?;
    Ok(source)
}

/// Restores the revision of the snapshot `file` from the snapshot `previous`.
async fn segments(previous: &str, file: &str) -> Result<String, Failure> {
    for _ in 0..WAIT.0 {
        let catalog = Catalog::for_restore(location::folder(env()).await?, env()).await?;
        let find = |name: &str| {
            catalog.snapshots.iter().find(|found| found.file == name && found.revision.is_some())
        };
        let (Some(previous), Some(own)) = (find(previous), find(file)) else {
            return Ok("No earlier snapshot in the catalog leads to it".to_owned());
        };
        let (runs, base) = (&catalog.chains.runs, own.base());
        let leads =
            runs.iter().rfind(|run| run.span.continues(&base) && run.span.continues(&previous.base()));
        if let Some(run) = leads.filter(|_| previous.revision <= own.revision) {
            let hash = Entry::read(&*catalog.folder, file, own.bytes).await?.and_then(|entry| entry.hash_kv);
            let hash = hash.filter(|hash| Some(hash.revision) >= previous.revision);
            let revision = hash.map(|hash| hash.revision).or(own.revision);
            let plan = Plan { bases: vec![previous], revision, run: Some(run), ..Plan::default() };
            let source =
                self::run(async |path| export::write(&catalog, &plan, env(), hash, path).await).await?;
            let compared = if hash.is_some() { ", with the hash that the cluster computed" } else { "" };
            return Ok(format!("So is {source}{compared}"));
        }
        match runs.iter().rfind(|run| Some(run.span.cluster) == base.cluster) {
            Some(run) if run.span.to.revision < base.point.revision => {}
            Some(run) if *run.numbers.start() > 0 && previous.cluster_id == own.cluster_id => {
                let why = "it is missing or damaged, and lies between the last two snapshots";
                return Err(unusable(&*catalog.folder, &run.chain, run.numbers.start() - 1, why));
            }
            // The schedule's status shows that gap.
            Some(_) => return Ok("The recording began after the previous snapshot".to_owned()),
            None => {}
        }
        tokio::time::sleep(WAIT.1).await;
    }
    Err(Failure::Transient(format!(
        "{file} is good, but the segments of the continuous backup do not reach its revision"
    )))
}
