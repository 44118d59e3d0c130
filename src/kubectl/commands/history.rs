//! `kubectl etcd history`: what was written and deleted, in groups or write by write.

mod advice;
mod period;
mod rows;

use std::time::Duration;

use etcd_operator_backup::{
    Selection,
    history::{Gap, GapKind, History, Item, Query, Recording, Retained, groups::Groups},
};
use etcd_operator_core::{kinds::windows::Target, time::Time};
use etcd_operator_kubernetes::convert::time::from_timestamp;
use k8s_openapi::jiff::Timestamp;

use self::{advice::Advice, rows::Rows};
use super::{
    Failure, Screen,
    backup::point,
    place::{self, Place, backup::Backup},
    progress,
    state::NO_TIMES,
};
use crate::{args::history::HistoryArgs, connect::Session, interrupt::Scratch};

/// Without `--since`. An hour is 720 segments.
const PERIOD: Duration = Duration::from_secs(3_600);
/// Up to so many writes under a prefix are listed one by one.
const LISTED: usize = 50;
/// How long etcd is waited for if a backup can tell the history instead.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) async fn run(
    session: &Session,
    args: &HistoryArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (argument, prefix) = place::split_arguments(args.folder.as_deref(), args.prefix.as_ref(), &args.etcd);
    // An undo could not say both.
    if !prefix.is_empty() && !args.matching.patterns.is_empty() {
        return Err(Failure::refused(
            "a prefix and --match exclude each other. Begin the pattern with the prefix",
        ));
    }
    let (now, scratch) = (Timestamp::now(), Scratch::new()?);
    let mut query = parse_query(args, Selection::new(&*prefix, &args.matching.patterns)?, now)?;
    let place = Place::find(session, argument, &args.etcd, args.backup.options.of.as_deref()).await?;
    let file = match &place {
        Place::File(path) => Some(place::open_file(path, &args.backup.keys, scratch.path()).await?),
        _ => None,
    };
    let recorded = open_recording(&place, session, args, &query).await;
    let connected = match recorded {
        Ok(None) if file.is_none() => Some(place.connect().await?),
        _ => tokio::time::timeout(PATIENCE, place.connect()).await.ok().and_then(Result::ok),
    };
    let retained = match (&file, &connected) {
        (Some(file), _) => Some(Retained::of_file(file)),
        (_, Some(connected)) => {
            Some(Retained::of_etcd(&connected.etcd, scratch.path(), progress::advance).await?)
        }
        _ => None,
    };
    let has_times = matches!(query.until, Target::Time(_))
        || (args.since.is_some() && matches!(query.since, Target::Time(_)));
    let recorded = match (recorded, &retained) {
        (Ok(Some(recorded)), _) => Some(recorded),
        (Ok(None), _) if has_times => return Err(Failure::refused(format!("{} {NO_TIMES}", place.name()))),
        (Ok(None), _) => None,
        (Err(why), Some(_)) if !has_times && file.is_none() => {
            Screen::print_note(&format!(
                "Only etcd's own revisions are shown, without times. The backup is not read: {why}"
            ));
            None
        }
        (Err(why), _) => return Err(why),
    };
    // Only a file is read whole without being asked. A long backlog costs etcd a snapshot.
    if let (None, None, Some(retained)) = (&recorded, &args.since, &retained) {
        query.since =
            if file.is_some() { Target::Revision(retained.oldest + 1) } else { Target::Time(Time(0)) };
    }
    let history =
        History { recording: recorded.as_ref().map(|it| &it.0), retained: retained.as_ref(), query: &query };
    let trouble = recorded.as_ref().and_then(|it| it.1.as_deref());
    progress::show("reading the history");
    let advice = Advice::new(&place, &session.flags, args, &query.selection);
    let mut rows = Rows::new(screen, args, advice, period::find_last_revision(&history), recorded.is_some());
    let (mut summary, mut beginning) = (Summary::new(args, &prefix, &query.selection), None::<Gap>);
    let read = history.read(|item| match item {
        // A young backup lacks a part of the default period. That matters only if nothing else is shown.
        Item::Gap(gap) if gap.kind == GapKind::Beginning && args.since.is_none() => {
            beginning = Some(gap);
            Ok(())
        }
        item => summary.add(item, &mut rows),
    });
    read.await?;
    summary.flush(&mut rows)?;
    let is_empty = !rows.has_writes();
    let end = period::find_unknown_end(&history, trouble, from_timestamp(now), is_empty);
    beginning.filter(|_| is_empty).iter().chain(&end).try_for_each(|gap| rows.gap(gap))?;
    progress::stop();
    rows.finish(&period::describe(&history, &place, args.since.is_none()))
}

/// The continuous backup, and why its schedule is not ready. None if the place has none.
async fn open_recording(
    place: &Place<'_>,
    session: &Session,
    args: &HistoryArgs,
    query: &Query,
) -> Result<Option<(Recording, Option<String>)>, Failure> {
    let Some(backup) = Backup::find(place, &args.backup, &session.flags, true).await? else {
        return Ok(None);
    };
    progress::show("reading the continuous backup");
    let recording =
        Recording::open(&backup.settings, query.clone()).await.map_err(|failure| backup.explain(failure))?;
    Ok(Some((recording, backup.trouble)))
}

fn parse_query(args: &HistoryArgs, selection: Selection, now: Timestamp) -> Result<Query, Failure> {
    let parse = |flag: &str, text: &str| {
        point::parse_bound(text, now).map_err(|why| Failure::refused(format!("--{flag} {text:?} {why}")))
    };
    let (until, now) = (parse("until", &args.until)?, from_timestamp(now));
    let before = |end: Time| Target::Time(Time(0) + end.min(now).since(Time(0) + PERIOD));
    let since = match (&args.since, until) {
        (Some(text), _) => parse("since", text)?,
        (None, Target::Latest) => before(now),
        (None, Target::Time(end)) => before(end),
        (None, Target::Revision(_)) => Target::Revision(1),
    };
    let why = match (since, until) {
        (Target::Latest, _) => "is the end of the history",
        (Target::Time(since), _) if since > now => "is in the future",
        (Target::Time(since), Target::Time(until)) if since > until => "is after --until",
        (Target::Revision(since), Target::Revision(until)) if since > until => "is after --until",
        _ => return Ok(Query { selection, since, until }),
    };
    Err(Failure::refused(format!("--since {:?} {why}", args.since.as_deref().unwrap_or_default())))
}

/// Chooses between single writes and groups.
enum Summary {
    /// The first items under this prefix, while they may be all.
    Undecided(Vec<u8>, Vec<Item>),
    Each,
    Grouped(Box<Groups>),
}

impl Summary {
    fn new(args: &HistoryArgs, prefix: &[u8], selection: &Selection) -> Self {
        match prefix {
            _ if args.each || args.values => Self::Each,
            [] => Self::Grouped(Box::new(Groups::new(selection))),
            _ => Self::Undecided(prefix.to_vec(), Vec::new()),
        }
    }

    fn add(&mut self, item: Item, rows: &mut Rows<'_, '_>) -> Result<(), Failure> {
        match (&mut *self, item) {
            (Self::Undecided(prefix, items), item) => {
                items.push(item.detached());
                let keys = || items.iter().filter_map(|item| item.write().filter(|write| rows.wants(write)));
                // Puts that are not shown still decide how deletions are grouped, so they are kept too.
                if keys().count() > LISTED || items.len() > 20 * LISTED {
                    let is_one_key = items.iter().filter_map(Item::write).all(|write| write.key == **prefix);
                    return self
                        .decide(if is_one_key { Self::Each } else { Self::Grouped(Box::default()) }, rows);
                }
                Ok(())
            }
            (Self::Each, Item::Write(write)) => rows.write(&write),
            (Self::Grouped(groups), Item::Write(write)) => {
                groups.add(&write).iter().try_for_each(|it| rows.group(it))
            }
            (_, Item::Gap(gap)) => self.flush(rows).and_then(|()| rows.gap(&gap)),
            (_, Item::Begin { cluster, is_former }) => {
                self.flush(rows).map(|()| rows.begin(&cluster, is_former))
            }
        }
    }

    fn decide(&mut self, decided: Self, rows: &mut Rows<'_, '_>) -> Result<(), Failure> {
        let Self::Undecided(_, items) = std::mem::replace(self, decided) else { return Ok(()) };
        items.into_iter().try_for_each(|item| self.add(item, rows))
    }

    /// Prints what it holds back.
    fn flush(&mut self, rows: &mut Rows<'_, '_>) -> Result<(), Failure> {
        match self {
            Self::Undecided(..) => self.decide(Self::Each, rows),
            Self::Each => Ok(()),
            Self::Grouped(groups) => groups.finish().iter().try_for_each(|group| rows.group(group)),
        }
    }
}
