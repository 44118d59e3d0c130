//! `kubectl etcd diff`: shows how keys have changed since an earlier point.

use std::{path::Path, time::Duration};

use etcd_operator_backup::{
    Described, Selection, describe,
    prefix::{Extract, Source},
    show_bytes,
};
use etcd_operator_core::kinds::windows::Target;
use similar::TextDiff;

use super::{
    place::{self, Place},
    state::{States, find_revision, parse_point},
};
use crate::{args::keys::DiffArgs, connect::Session, failure::Failure, output::Screen, progress};

/// After this time for one key, a longer diff than the shortest will do.
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn run(session: &Session, args: &DiffArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (mut argument, prefix) = place::split_arguments(
        args.place.as_deref(),
        args.prefix.as_ref().or(args.prefix_flag.as_ref()),
        &args.etcd,
    );
    // A file alone has only its own revisions to compare. Without a point, it is compared with the present.
    let is_earlier = |text: &&str| {
        args.from.is_none() && (args.at.is_none() || args.etcd.is_given()) && place::is_file(text)
    };
    let from = argument.take_if(|text| is_earlier(text)).map(Path::new).or(args.from.as_deref());
    let target = match (&args.at, from) {
        (Some(at), _) => parse_point(at)?,
        (None, Some(_)) => Target::Latest,
        (None, None) => {
            return Err(Failure::refused("name the earlier state with --at, or a snapshot file with --from"));
        }
    };
    let selection = Selection::new(prefix, &args.matching.patterns)?;
    let place = Place::find(session, argument, &args.etcd, args.backup.options.of.as_deref()).await?;
    let states = States::open(&place, &args.backup, &session.flags).await?;
    let before = match from {
        Some(path) => read_file(path, args, target, &selection, &states.scratch.path().join("from")).await?,
        None => states.read(target, &selection, "before").await?,
    };
    let now = states.read(Target::Latest, &selection, "now").await?;
    progress::stop();
    let (mut counts, mut hides_data) = ([0_u64; 3], false);
    let equal = before.compare(&now, |key, before, now| {
        let kind = if now.is_none() { 0 } else { 1 + usize::from(before.is_none()) };
        counts[kind] += 1;
        let [before, now] = [before, now].map(|value| value.map(|value| describe(&value, args.show_secrets)));
        hides_data |= before.iter().chain(&now).any(|it| it.hides_data);
        screen.write(format!(
            "{} {}\n{}\n",
            ["deleted", "changed", "created"][kind],
            show_bytes(key),
            compare(before, now)
        ))
    })?;
    let [deleted, changed, created] = counts;
    let hidden = if hides_data { ". To see the data of Secrets, add --show-secrets" } else { "" };
    screen.say(format!(
        "Keys in {}: {deleted} deleted, {changed} changed, {created} created, {equal} unchanged{hidden}",
        place.name()
    ))
}

async fn read_file(
    path: &Path,
    args: &DiffArgs,
    target: Target,
    selection: &Selection,
    folder: &Path,
) -> Result<Extract, Failure> {
    std::fs::create_dir(folder).map_err(Failure::file(folder))?;
    let file = place::open_file(path, &args.backup.keys, folder).await?;
    let revision = find_revision(&path.display().to_string(), (file.oldest, file.newest), target)?;
    Ok(Extract::take(Source::File(&file, revision), selection, &folder.join("keys")).await?)
}

/// The object and its last writer, and the lines that differ.
fn compare(before: Option<Described>, now: Option<Described>) -> String {
    let is_writer_known =
        before.as_ref().zip(now.as_ref()).is_none_or(|(before, now)| before.entry != now.entry);
    let title = now.as_ref().or(before.as_ref()).and_then(|last| {
        let writer = last
            .writer
            .as_ref()
            .filter(|_| is_writer_known)
            .map(|writer| format!(", last written by {writer}"));
        Some(format!("  {}{}\n", last.object.as_ref()?, writer.unwrap_or_default()))
    });
    let [before, now] = [before, now].map(|value| value.unwrap_or_default().text);
    let diff = TextDiff::configure().timeout(PATIENCE).diff_lines(&before, &now);
    let mut lines = title.unwrap_or_default();
    for (n, hunk) in diff.unified_diff().iter_hunks().enumerate() {
        lines += if n > 0 { "  ...\n" } else { "" };
        lines.extend(hunk.iter_changes().map(|change| format!("{} {}", change.tag(), change.value())));
    }
    lines
}
