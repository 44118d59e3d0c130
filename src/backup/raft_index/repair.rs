//! Gives a stopped member a new WAL if etcd cannot replay the present one onto the database.
//!
//! A disk that loses writes, or a copy of a running member's volume, can leave the database ahead of the WAL. Before 3.5.36, 3.6.17
//! and 3.7.4, `--force-new-cluster` then appends entries after a gap, and etcd never reads that WAL again. Later releases refuse to
//! start.
//!
//! The new WAL has a raft snapshot at the database's index, and the committed entries that follow that index. The database is only
//! read, so a repair that is interrupted begins again.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use etcd_operator_core::ids::ClusterId;

use super::{
    Metadata, Snapshot, applied, finish,
    members::Members,
    meta_number, snap, snap_name, unless_absent,
    wal::{self, Ids, Wal},
    write_snap,
};

/// etcd ignores these folders.
const NEW_WAL: &str = "wal.new";
/// The old WAL if it may have entries that the new one lacks. It stays.
const DAMAGED_WAL: &str = "wal.damaged";
/// The old WAL otherwise. It stays until etcd has run with the database, which may be damaged too.
const REPLACED_WAL: &str = "wal.replaced";
/// A file that exists from a repair until the end of its recovery, so that a later attempt reports the repair too.
const REPAIRED: &str = "wal.repaired";

/// What identifies a member whose WAL has lost its IDs.
pub(crate) struct Identity<'a> {
    pub(crate) name: &'a str,
    pub(crate) cluster_id: Option<ClusterId>,
}

/// Makes the data in the folder `member` fit for `--force-new-cluster`. Returns a sentence about the repair, if one was needed.
pub(crate) fn repair(member: &Path, identity: &Identity<'_>) -> io::Result<Option<String>> {
    let (folder, new, database) = (member.join("wal"), member.join(NEW_WAL), snap(member, "db"));
    if folder.try_exists()? {
        unless_absent(fs::remove_dir_all(&new))?;
    } else {
        unless_absent(fs::rename(&new, &folder))?;
    }
    finish(member)?;
    // Without a database there is nothing to repair from, and etcd says what is missing.
    let has_database = unless_absent(fs::metadata(&database))?.is_some_and(|file| file.len() > 0);
    let mut index = if has_database { applied(&database)? } else { 0 };
    if index == 0 {
        return Ok(None);
    }
    let mut wal = Wal::read_entries_after(&folder, index)?;
    let last = wal.snapshot();
    if index < last.index {
        // The member had just received the leader's database. etcd would put that file in place too.
        let received = snap(member, &format!("{:016x}.snap.db", last.index));
        if unless_absent(fs::rename(received, &database))?.is_some() {
            File::open(member.join("snap"))?.sync_all()?;
            index = applied(&database)?;
        } else if !wal.reaches_snapshot_from(index) {
            return Ok(None);
        }
    }
    let term = meta_number(&database, b"term")?;
    let has_snap = last.index == 0 || snap(member, &snap_name(last.term, last.index)).try_exists()?;
    let Some(fault) = wal.fault(index, term).or((!has_snap).then_some("lacks its raft snapshot")) else {
        return Ok(None);
    };

    let mut members = Members::read(&database)?;
    let by_name = || Some(Ids { member: members.id_of(identity.name)?, cluster: identity.cluster_id?.0 });
    let ids = wal.ids().or_else(by_name).filter(|ids| members.has(ids.member)).ok_or_else(|| {
        io::Error::other(format!(
            "its WAL {fault}, and its database does not identify member {}",
            identity.name
        ))
    })?;
    // Only a voter is recovered, but etcd before 3.5.20 does not write a promotion to the database.
    members.promote(ids.member);
    if members.has_one_voter() {
        wal.commit_all();
    }
    let (term, conf_state) = (term.max(1), members.encode_conf_state());
    let metadata = Metadata { conf_state: conf_state.clone(), index, term };
    write_snap(member, &Snapshot { data: members.encode_v2_store(), metadata })?;
    fs::create_dir(&new)?;
    let reached = wal.rewrite(&new, ids, &wal::Snapshot { index, term, conf_state: Some(conf_state) })?;

    // Damage may hide the record that commits later entries.
    let may_lose = reached < wal.commit() || wal.is_damaged();
    let old = if may_lose { name_damaged_wal(member) } else { member.join(REPLACED_WAL) };
    File::create(member.join(REPAIRED))?;
    if folder.try_exists()? {
        unless_absent(fs::remove_dir_all(&old))?;
        fs::rename(&folder, &old)?;
    }
    fs::rename(&new, &folder)?;
    File::open(member)?.sync_all()?;
    let done = format!("the WAL {fault}, so the member continues from its database, at index {reached}");
    Ok(Some(match may_lose {
        true => format!("{done}. Later entries may be lost. {} has what is left of them", old.display()),
        false => done,
    }))
}

/// A free name for a damaged WAL. One that an earlier repair has kept may be the only copy of its entries.
fn name_damaged_wal(member: &Path) -> PathBuf {
    let (mut path, mut number) = (member.join(DAMAGED_WAL), 1);
    while path.exists() {
        number += 1;
        path = member.join(format!("{DAMAGED_WAL}.{number}"));
    }
    path
}

/// Whether this recovery has repaired the WAL, also in an earlier attempt.
pub(crate) fn was_repaired(member: &Path) -> bool {
    member.join(REPAIRED).exists()
}

/// Deletes the old WAL once the database has proved good. The volume may have no room for two WALs.
pub(crate) fn end_repair(member: &Path) -> io::Result<()> {
    unless_absent(fs::remove_dir_all(member.join(REPLACED_WAL)))?;
    unless_absent(fs::remove_file(member.join(REPAIRED))).map(drop)
}
