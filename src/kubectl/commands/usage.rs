//! `kubectl etcd usage`: what fills the database. It reads a snapshot, because etcd streams that, while a range or a watch of
//! all keys would cost the member memory.

use std::fs::File;

use etcd_operator_backup::{Database, PrefixUsage, usage};
use serde_json::json;

use super::{
    EXIT_OK, Failure, Frame, Screen, Style, Text,
    place::{self, Place},
    progress, render, snapshot,
};
use crate::{
    args::{Format, UsageArgs},
    connect::Session,
    interrupt::Scratch,
    output::{Cell, table, units::size},
};

/// Rows of the table, unless it is wide.
const ROWS: usize = 20;

pub(super) async fn run(session: &Session, args: &UsageArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let folder = Scratch::new()?;
    let argument = args.arg.cluster.as_deref();
    let path = match Place::find_etcd(&session.flags, argument, &args.etcd)?
        .or_else(|| Place::find_file(argument))
    {
        Some(Place::File(file)) => {
            place::open_file(&file, &args.keys, folder.path()).await?.path().to_owned()
        }
        Some(other) => {
            let etcd = other.connect().await?.etcd;
            progress::show("reading a snapshot");
            Database::download(&etcd, folder.path(), progress::advance).await?.path().to_owned()
        }
        None => {
            let path = folder.path().join("snapshot.db");
            snapshot::save(session, &args.arg, &path).await.map(|_| path)?
        }
    };
    let file = File::open(&path).map_err(Failure::file(&path))?;
    // The file has all data, and must not outlive a process that is killed.
    drop(folder);
    progress::show("counting the keys");
    let prefixes = usage(&file, args.depth.get()).map_err(Failure::file(&path))?;
    let database = file.metadata().map_err(Failure::file(&path))?.len();
    let text = text(&prefixes, database, screen.style(args.output == Format::Wide));
    let frame = Frame { text, data: json!({"databaseBytes": database, "prefixes": prefixes}), code: EXIT_OK };
    screen.write(render(&frame, args.output)?)
}

fn text(prefixes: &[PrefixUsage], database: u64, style: Style) -> Text {
    let rows = if style.wide { usize::MAX } else { ROWS };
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
    let mut table = table(&head, prefixes.iter().take(rows).map(row), style);
    if prefixes.len() > rows {
        table.push(format!("and {} smaller prefixes, which -o wide lists\n", prefixes.len() - rows));
    }
    let (live, history) =
        prefixes.iter().fold((0, 0), |(live, history), u| (live + u.live_bytes, history + u.history_bytes));
    let summary = format!(
        "The database has {}: {} of live keys, {} of history, and {} of free space and overhead. A compaction turns the history into free space, which a defragmentation gives back.",
        size(database),
        size(live),
        size(history),
        size(database.saturating_sub(live + history)),
    );
    table + "\n" + style.wrap(&summary, 0) + "\n"
}
