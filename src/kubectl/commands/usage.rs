//! `kubectl etcd usage`: what fills the database. It reads a snapshot, because etcd streams that, while a range or a watch of
//! all keys would cost the member memory.

use std::fs::File;

use comfy_table::Cell;
use etcd_operator_backup::{PrefixUsage, usage};
use serde_json::json;

use super::{EXIT_OK, Failure, Frame, Screen, Style, render, snapshot, tables};
use crate::{
    args::{Format, UsageArgs},
    connect::Session,
    output::units::size,
};

/// Rows of the table, unless it is wide.
const ROWS: usize = 20;

pub(super) async fn run(session: &Session, args: &UsageArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let folder = tempfile::tempdir().map_err(Failure::file(&std::env::temp_dir()))?;
    let path = folder.path().join("snapshot.db");
    snapshot::save(session, &args.arg, &path).await?;
    let file = File::open(&path).map_err(Failure::file(&path))?;
    // The file has all data, and must not outlive a process that is killed.
    drop(folder);
    let prefixes = usage(&file, args.depth.get()).map_err(Failure::file(&path))?;
    let database = file.metadata().map_err(Failure::file(&path))?.len();
    let text = text(&prefixes, database, if args.output == Format::Wide { usize::MAX } else { ROWS });
    let frame = Frame { text, data: json!({"databaseBytes": database, "prefixes": prefixes}), code: EXIT_OK };
    screen.println(render(&frame, args.output)?.trim_end())
}

fn text(prefixes: &[PrefixUsage], database: u64, rows: usize) -> String {
    let row = |u: &PrefixUsage| {
        [
            u.prefix.clone(),
            u.keys.to_string(),
            size(u.live_bytes),
            u.old_revisions.to_string(),
            size(u.history_bytes),
        ]
        .map(Cell::new)
        .into()
    };
    let head = ["PREFIX", "KEYS", "LIVE", "OLD REVISIONS", "HISTORY"];
    let mut table = tables::table(&head, prefixes.iter().take(rows).map(row), Style::default());
    if prefixes.len() > rows {
        table += &format!("and {} smaller prefixes, which -o wide lists\n", prefixes.len() - rows);
    }
    let (live, history) =
        prefixes.iter().fold((0, 0), |(live, history), u| (live + u.live_bytes, history + u.history_bytes));
    format!(
        "{table}\nThe database has {}: {} of live keys, {} of history, and {} of free space and overhead.\nA compaction turns the history into free space, which a defragmentation gives back.",
        size(database),
        size(live),
        size(history),
        size(database.saturating_sub(live + history)),
    )
}
