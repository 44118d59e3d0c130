//! What a restore says about users and roles. Only snapshots have them, so they may be older than the keys.

use std::{fs::File, path::Path};

use etcd_operator_core::time::Time;

use crate::{
    bolt,
    catalog::{chains::Run, search},
    failure::Failure,
    fetch::Fetched,
    location::Folder,
    segment::AUTH_INTERVAL,
    time::show,
};

/// The revision of users and roles in a database. 0 if authentication is off.
pub(crate) fn revision(database: &Path) -> u64 {
    let read = |key: &[u8]| bolt::value(&File::open(database).ok()?, b"auth", key).ok().flatten();
    let revision = read(b"authRevision").filter(|_| read(b"authEnabled").as_deref() == Some(&[1]));
    revision.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes)
}

/// Adds to `fetched` that its `database` has the users of the time `taken`, and the keys of the time `target`.
pub(crate) async fn describe(
    fetched: &mut Fetched,
    folder: &dyn Folder,
    run: &Run,
    database: &Path,
    taken: Time,
    target: Time,
) -> Result<(), Failure> {
    let restored = revision(database);
    let is_newer = async |number: u64| match search::header(folder, &run.chain, number).await {
        Err(Failure::Permanent(_)) => Ok(false),
        header => header.map(|header| header.auth_revision > restored),
    };
    let noticed = target + AUTH_INTERVAL;
    fetched.has_older_users = is_newer(*run.numbers.end()).await?
        && is_newer(run.find(folder, noticed, |end| end.time >= noticed).await?).await?;
    if fetched.has_older_users || restored > 0 {
        fetched.remarks += &format!(". Users and roles are those of {}", show(taken));
    }
    if fetched.has_older_users {
        fetched.remarks += ". Later changes of users, passwords or roles are missing";
    }
    Ok(())
}
