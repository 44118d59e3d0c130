//! Deletes an expired snapshot, and the segments that only it made restorable.

use etcd_operator_core::kinds::windows::Point;
use etcd_operator_task::{Delete, Find, KeepFrom, Newest};

use crate::{
    catalog::{chains::prune, entry::Entry},
    environment::Environment,
    failure::{Failure, passing},
    location::{self, Folder},
    settings::Settings,
    time,
};

/// Fails unless the newest snapshot is still as it was stored.
pub(crate) async fn find(task: Find, environment: &Environment) -> Result<String, Failure> {
    let Find { store, newest, is_loss_final } = task;
    let settings = Settings::new(store, environment.clone());
    match find_fault(&settings, &newest).await? {
        None => Ok(format!("{} is as it was stored", newest.file)),
        Some(fault) if is_loss_final => {
            // A proxy without a route answers 404 too, but then also to a listing.
            let folder = location::folder(&settings).await.map_err(passing)?;
            folder.list("catalog/markers-v1").await.map_err(passing)?;
            Err(Failure::Permanent(fault))
        }
        Some(fault) => Err(keep_older(&fault)),
    }
}

/// The operator only knows its own objects. If the store has lost the newest snapshot, an expired one may be the last.
fn keep_older(fault: &str) -> Failure {
    Failure::Transient(format!("{fault}, so no older one is deleted before there is another"))
}

async fn find_fault(
    settings: &Settings,
    Newest { file, uid, bytes }: &Newest,
) -> Result<Option<String>, Failure> {
    let newest = location::destination(settings, file).map_err(passing)?;
    let fault = match newest.find().await.map_err(passing)? {
        None => "is missing",
        Some(found) if uid.is_some() && *uid != found.uid => "was replaced by another file",
        Some(found) if bytes.is_some_and(|bytes| bytes != found.size) => "has changed its size",
        Some(_) => return Ok(None),
    };
    Ok(Some(format!("the newest snapshot, {}, {fault}", newest.uri())))
}

/// Deletes the file of an EtcdSnapshot. Only a foreign file makes that fail for good.
pub(crate) async fn delete(task: Delete, environment: &Environment) -> Result<String, Failure> {
    let Delete { store, file, uid, newest, keep_from } = task;
    let settings = Settings::new(store, environment.clone());
    if let Some(newest) = &newest
        && let Some(fault) = find_fault(&settings, newest).await?
    {
        return Err(keep_older(&fault));
    }
    let location = location::destination(&settings, &file).map_err(passing)?;
    if location.find().await?.is_some_and(|found| found.uid.as_ref() != Some(&uid)) {
        return Err(Failure::Permanent(format!(
            "{} does not belong to this EtcdSnapshot and was left as it is",
            location.uri()
        )));
    }
    location.delete(&uid).await?;
    let folder = location::folder(&settings).await.map_err(passing);
    let mut done = format!("{} is deleted", location.uri());
    if let Some(keep_from) = keep_from {
        let segments = delete_segments(&*folder.clone()?, &file, keep_from).await.map_err(passing)?;
        done += &format!(", and {segments} segments");
    }
    // Last, because another attempt needs it. An entry without its file is ignored, and the credentials may not allow this.
    if let Ok(folder) = &folder {
        let _ = Entry::remove(&**folder, &file).await;
    }
    Ok(done)
}

/// Deletes the segments between the `expired` file and the next snapshot, and returns how many. They are not in the
/// current timeline if the file is from before a restore, a recovery or the current cluster.
async fn delete_segments(folder: &dyn Folder, expired: &str, next: KeepFrom) -> Result<u64, Failure> {
    let KeepFrom { timeline: current, file, revision, time } = next;
    let timeline_of = async |file: &str| {
        let Some((_, schedule)) = current.split_once('_') else { return Ok(None) };
        Ok::<_, Failure>(Entry::find(folder, file).await?.and_then(|entry| entry.timeline(schedule)))
    };
    let mut keep = Point { revision, time: time::from_date(time) };
    let Some(former) = timeline_of(expired).await?.filter(|own| *own != current) else {
        return prune(folder, &current, keep).await;
    };
    // The revisions of two timelines cannot be compared.
    if timeline_of(&file).await?.as_ref() != Some(&former) {
        keep.revision = i64::MAX;
    }
    prune(folder, &former, keep).await
}
