//! Deletes an expired snapshot, and the segments that only it made restorable.

use etcd_operator_core::kinds::windows::Point;

use crate::{
    catalog::{chains::prune, entry::Entry},
    failure::{Failure, passing},
    location::{self, Folder},
    settings::{env, number, optional, required},
    time,
    upload::Destination,
};

/// Fails unless the newer snapshot that the environment names is still as it was stored. The operator only knows its own
/// objects. If the store has lost that snapshot, an expired one may be the last.
pub(crate) async fn find_newest() -> Result<(), Failure> {
    let Some(fault) = fault_of_newest().await? else { return Ok(()) };
    Err(Failure::Transient(format!("{fault}, so no older one is deleted before there is another")))
}

/// The same for a schedule's hourly check. Only a lost file fails for good.
pub(crate) async fn check_newest() -> Result<(), Failure> {
    let Some(fault) = fault_of_newest().await? else { return Ok(()) };
    // A proxy without a route answers 404 too, but then also to a listing.
    location::folder(env()).await.map_err(passing)?.list("catalog/markers-v1").await.map_err(passing)?;
    Err(Failure::Permanent(fault))
}

async fn fault_of_newest() -> Result<Option<String>, Failure> {
    let Some(name) = optional("SNAPSHOT_NEWEST") else { return Ok(None) };
    let file = optional("SNAPSHOT_NEWEST_FILE").unwrap_or_else(|| format!("{name}.db"));
    let newest = location::destination(env(), &file).map_err(passing)?;
    let differs = |variable, found: Option<String>| optional(variable).is_some_and(|had| Some(had) != found);
    let fault = match newest.find().await.map_err(passing)? {
        None => "is missing",
        Some(found) if differs("SNAPSHOT_NEWEST_UID", found.uid.clone()) => "was replaced by another file",
        Some(found) if differs("SNAPSHOT_NEWEST_SIZE", Some(found.size.to_string())) => {
            "has changed its size"
        }
        Some(_) => return Ok(None),
    };
    Ok(Some(format!("the newest snapshot, {}, {fault}", newest.uri())))
}

/// Deletes the file of the EtcdSnapshot that the environment names. Only a foreign file makes that fail for good.
pub(crate) async fn delete() -> Result<String, Failure> {
    let uid = required("SNAPSHOT_UID")?;
    find_newest().await?;
    let Destination { location, file, .. } = Destination::open().map_err(passing)?;
    if location.find().await?.is_some_and(|found| found.uid.as_ref() != Some(&uid)) {
        return Err(Failure::Permanent(format!(
            "{} does not belong to this EtcdSnapshot and was left as it is",
            location.uri()
        )));
    }
    location.delete(&uid).await?;
    let folder = location::folder(env()).await.map_err(passing);
    let mut done = format!("{} is deleted", location.uri());
    if let Some(timeline) = optional("TIMELINE") {
        let segments = delete_segments(&*folder.clone()?, &file, timeline).await.map_err(passing)?;
        done += &format!(", and {segments} segments");
    }
    // Last, because another attempt needs it. An entry without its file is ignored, and the credentials may not allow this.
    if let Ok(folder) = &folder {
        let _ = Entry::remove(&**folder, &file).await;
    }
    Ok(done)
}

/// Deletes the segments between the expired `file` and the next snapshot, and returns how many. They are not in the
/// `current` timeline if the file is from before a restore, a recovery or the current cluster.
async fn delete_segments(folder: &dyn Folder, file: &str, current: String) -> Result<u64, Failure> {
    let timeline_of = async |file: &str| {
        let Some((_, schedule)) = current.split_once('_') else { return Ok(None) };
        Ok::<_, Failure>(Entry::find(folder, file).await?.and_then(|entry| entry.timeline(schedule)))
    };
    let time = time::parse(&required("KEEP_FROM_TIME")?).unwrap_or_default();
    let mut keep = Point { revision: number("KEEP_FROM_REVISION")?, time };
    let Some(former) = timeline_of(file).await?.filter(|own| *own != current) else {
        return prune(folder, &current, keep).await;
    };
    // The revisions of two timelines cannot be compared.
    if timeline_of(&required("KEEP_FROM_FILE")?).await?.as_ref() != Some(&former) {
        keep.revision = i64::MAX;
    }
    prune(folder, &former, keep).await
}
