//! A sample restore: restores a stored snapshot into scratch space and starts etcd on it. With a continuous backup, it then does
//! the same with the previous snapshot and the segments between the two.
//!
//! The agent does not log in, so it does not need the root password of that time. `etcdutl snapshot status` is not run,
//! because its errors contain stored values. There is no timeout here: the operator deletes a Pod that takes too long.

use std::{path::Path, time::Duration};

use etcd_operator_task::{Member, Verify};

use crate::{
    catalog::{Catalog, entry::Entry, plan::Plan, search::unusable},
    environment::Environment,
    export,
    failure::Failure,
    fetch::{Fetched, fetch},
    local_etcd::{self, LocalEtcd},
    location,
    restore::{Volume, remove},
    settings::{PrivateKeys, Settings},
};

/// How often, and how long apart, the segments up to a new snapshot are looked for. They take up to a minute.
const WAIT: (u32, Duration) = (15, Duration::from_secs(5));

/// Verifies a snapshot.
pub(crate) async fn verify(task: Verify, environment: &Environment) -> Result<String, Failure> {
    let Verify { store, file, checksum, previous_file, private_keys, member, port } = task;
    let private_keys = private_keys.as_ref().map(PrivateKeys::read);
    let settings = Settings { private_keys, ..Settings::new(store, environment.clone()) };
    let (location, scratch) =
        (location::destination(&settings, &file)?, Scratch { member, port, environment });
    let uri = scratch.run(async |path| fetch(&location, &settings, checksum.as_deref(), path).await).await?;
    let verified = format!("{uri} is verified: etcd runs on its data");
    let Some(previous) = previous_file else { return Ok(verified) };
    Ok(format!("{verified}. {}", segments(&scratch, &settings, &previous, &file).await?))
}

/// The temporary member.
struct Scratch<'a> {
    member: Member,
    port: u16,
    environment: &'a Environment,
}

impl Scratch<'_> {
    /// Starts etcd on what `obtain` writes, and returns where that is from.
    async fn run(
        &self,
        obtain: impl AsyncFnOnce(&Path) -> Result<Fetched, Failure>,
    ) -> Result<String, Failure> {
        let Self { member, port, environment } = self;
        // Left by the check before, or by an earlier attempt.
        remove(&member.data_dir.join("member"))?;
        // With a login, a restore accepts data with authentication on. Nothing logs in here.
        let volume = Volume { member, in_place: None, has_login: true, environment };
        let restored = volume.fill(async |path| obtain(path).await.map(Some)).await?;
        let (source, etcd) =
            (restored.map(|it| it.source).unwrap_or_default(), LocalEtcd::new(&member.name, environment));
        local_etcd::start_and_check(&etcd, &member.data_dir, *port, &source, async { Ok(()) }).await?;
        Ok(source)
    }
}

/// Restores the revision of the snapshot `file` from the snapshot `previous`.
async fn segments(
    scratch: &Scratch<'_>,
    settings: &Settings,
    previous: &str,
    file: &str,
) -> Result<String, Failure> {
    for _ in 0..WAIT.0 {
        let catalog = Catalog::for_restore(location::folder(settings).await?, settings).await?;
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
                scratch.run(async |path| export::write(&catalog, &plan, settings, hash, path).await).await?;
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
