//! `kubectl etcd history`: what a continuous backup has recorded, in groups or write by write.

mod rows;
mod unknown;

use std::time::Duration;

use etcd_operator_api::SnapshotLocation;
use etcd_operator_backup::{
    Settings,
    history::{History, Item, Query, groups::Groups},
    show_time,
};
use etcd_operator_core::{kinds::windows::Target, time::Time};
use etcd_operator_kubernetes::convert::time::from_timestamp;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use self::{rows::Rows, unknown::Present};
use super::{
    Failure, Kubernetes, Screen,
    backup::{folder, keys, point, store},
    progress,
};
use crate::{
    args::history::HistoryArgs,
    backups::Backups,
    connect::{Session, quote},
};

/// Without `--since`. An hour is 720 segments.
const PERIOD: Duration = Duration::from_secs(3_600);
/// Up to so many writes under a prefix are listed one by one.
const LISTED: usize = 50;

pub(super) async fn run(
    session: &Session,
    args: &HistoryArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let now = Timestamp::now();
    let query = parse_query(args, now)?;
    let (settings, location, flags, present) = match args.folder.as_deref() {
        Some(name) if args.options.of.is_some() || !folder::may_be_cluster(name) => {
            if args.schedule.is_some() || args.identity_secret.is_some() {
                return Err(Failure::refused(
                    "--schedule and --identity-secret need the name of a cluster. For a folder, give the key with --identity",
                ));
            }
            let mut settings = folder::settings(name, &args.options, session.flags.namespace.as_deref())?;
            settings.private_keys = keys::read(&args.keys)?;
            (settings, None, String::new(), Present::default())
        }
        _ => find_store(session.open().await?, args).await?,
    };
    progress::show("reading the continuous backup");
    let history =
        History::open(&settings, query.clone()).await.map_err(|failure| match (&failure, &location) {
            (etcd_operator_backup::Failure::Transient(_), Some(location)) => {
                Failure::refused(store::advise(&failure, location))
            }
            _ => failure.into(),
        })?;
    let (first, last) = history.ends();
    let mut rows = Rows::new(screen, args, &session.flags, flags, last.revision);
    let mut before = unknown::find_before(&query, first);
    // A young backup lacks a part of the default period. That matters only if nothing else is shown.
    before.take_if(|_| args.since.is_some()).iter().try_for_each(|gap| rows.gap(gap))?;
    let mut summary = Summary::new(args, &query.prefix);
    history.read(|item| summary.add(item, &mut rows)).await?;
    summary.flush(&mut rows)?;
    let is_empty = !rows.has_writes();
    let after = present.find_after(&query, last, from_timestamp(now), is_empty).await;
    before.filter(|_| is_empty).iter().chain(&after).try_for_each(|gap| rows.gap(gap))?;
    progress::stop();
    rows.finish(&describe_period(&history, &query, args))
}

fn parse_query(args: &HistoryArgs, now: Timestamp) -> Result<Query, Failure> {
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
        _ => {
            return Ok(Query {
                prefix: args.prefix.clone().unwrap_or_default().into_encoded_bytes(),
                since,
                until,
            });
        }
    };
    Err(Failure::refused(format!("--since {:?} {why}", args.since.as_deref().unwrap_or_default())))
}

/// The settings and the location of the cluster's continuous backup, and the flags that a restore from it needs.
async fn find_store<'a>(
    kubernetes: &'a Kubernetes,
    args: &HistoryArgs,
) -> Result<(Settings, Option<SnapshotLocation>, String, Present<'a>), Failure> {
    let (namespace, name, cluster) = kubernetes.cluster_or_name(args.folder.as_deref()).await?;
    let mut backups = Backups::read(kubernetes, &namespace, &name).await?;
    if cluster.is_none() && backups == Backups::default() {
        kubernetes.cluster(args.folder.as_deref()).await?;
    }
    // A schedule that is named may have recorded earlier.
    backups.schedules.retain(|it| it.spec.continuous.is_some() || args.schedule == Some(it.name_any()));
    if backups.schedules.is_empty() {
        return Err(Failure::refused(format!(
            "{name} has no continuous backup, so its writes are not recorded. To start one, run kubectl etcd backup schedule {name} --continuous. Its snapshots can still restore a prefix: see kubectl etcd backup list {name}"
        )));
    }
    let schedule = backups.schedule(&name, args.schedule.as_deref())?;
    let location = &schedule.spec.destination;
    let of = Some(format!("{namespace}/{name}"));
    let mut settings = store::settings(kubernetes, &namespace, location, &args.options, of).await?;
    let own_secret = location.encryption.as_ref().and_then(|keys| Some(&keys.secret_ref.as_ref()?.name));
    match args.identity_secret.as_ref().or(own_secret) {
        _ if !args.keys.identity.is_empty() => settings.private_keys = keys::read(&args.keys)?,
        Some(secret) => settings.private_keys = Some(store::read_keys(kubernetes, &namespace, secret).await?),
        None if location.encryption.is_some() => {
            return Err(Failure::refused(
                "the backup is encrypted. Name a Secret with its private key in --identity-secret, or the key's file in --identity",
            ));
        }
        None => {}
    }
    let named = [("schedule", &args.schedule), ("identity-secret", &args.identity_secret)];
    let flags =
        named.iter().filter_map(|(flag, value)| Some(format!(" --{flag} {}", quote(value.as_ref()?))));
    let cluster = cluster.map(|cluster| (kubernetes, cluster));
    let present = Present { cluster, trouble: unknown::describe_trouble(schedule) };
    Ok((settings, Some(location.clone()), flags.collect(), present))
}

/// Which part of the period the backup knows.
fn describe_period(history: &History, query: &Query, args: &HistoryArgs) -> String {
    let ((first, last), second) = (history.ends(), |time: Time| show_time(Time(time.0 / 1_000 * 1_000)));
    let from = match query.since {
        Target::Time(since) if since > last.time => {
            format!(
                "The backup ends at {}, before this period. For earlier writes, add --since",
                second(last.time)
            )
        }
        Target::Time(since) if since > first.time && args.since.is_none() => {
            format!("This is the hour from {}. For earlier writes, add --since", second(since))
        }
        Target::Time(since) if since > first.time => format!("This is the time from {}", second(since)),
        Target::Revision(since) if since > first.revision => {
            format!("This is the time from revision {since}")
        }
        _ => format!("The backup begins at {}, after revision {}", second(first.time), first.revision),
    };
    let damage =
        history.damaged_end().map(|why| format!(". Later writes may be hidden: {why}")).unwrap_or_default();
    format!("{from}. Writes are recorded up to {}, revision {}{damage}", second(last.time), last.revision)
}

/// Chooses between single writes and groups.
enum Summary {
    /// The first items under this prefix, while they may be all.
    Undecided(Vec<u8>, Vec<Item>),
    Each,
    Grouped(Box<Groups>),
}

impl Summary {
    fn new(args: &HistoryArgs, prefix: &[u8]) -> Self {
        match prefix {
            _ if args.each || args.values => Self::Each,
            [] => Self::Grouped(Box::default()),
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
            (_, Item::Begin { cluster, is_reused }) => {
                self.flush(rows).map(|()| rows.begin(cluster, is_reused))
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
