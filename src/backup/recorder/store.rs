//! The recorder's side of the store: where to continue, and the upload of what is in the spool.

use std::{cell::Cell, convert::Infallible, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::{
    check::{Holes, list_snapshots},
    destination::Destination,
    report::{Part, RUNS, Report, log},
    spool::Spool,
};
use crate::{
    catalog::{
        chains::{self, Chains},
        numbers::{self, MARKED},
        search,
    },
    failure::Failure,
    segment::{self, Header, Segment},
};

/// For one segment, which has up to 4 MiB and one revision.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How soon the loss of a snapshot, or of one of the last 1,000 segments, is noticed. That takes three requests. A folder with
/// several pages of files is checked less often, so that the rate of requests stays the same.
const CHECK: Duration = Duration::from_secs(120);
/// How soon the loss of an older segment is noticed.
const LISTING: Duration = Duration::from_secs(3_600);
/// How many segments at the end of each chain that listing covers. Steady writes make fewer in a day.
const CHECKED: u64 = 20_000;

pub(super) struct Store<'a> {
    pub(super) destination: Destination,
    /// See [`crate::location::Folder::creates_atomically`]. None until it was needed.
    pub(super) is_atomic: Cell<Option<bool>>,
    pub(super) timeline: &'a str,
    /// Whether this process has stored a marker. A chain of an earlier release has none.
    pub(super) marked: Cell<bool>,
    pub(super) spool: &'a Spool,
    pub(super) report: &'a Report,
}

impl Store<'_> {
    /// The schedule's last chains. Those of the current timeline come last.
    async fn chains(&self, checked: u64) -> Result<Chains, Failure> {
        let schedule = &self.timeline[self.timeline.rfind('_').unwrap_or_default()..];
        let mut names = chains::names(&*self.destination.folder()).await?;
        names.retain(|chain| chain.ends_with(schedule));
        names.sort_by_key(|chain| chains::timeline(chain) == self.timeline);
        Chains::read(&*self.destination.folder(), &names[names.len().saturating_sub(RUNS)..], checked).await
    }

    /// The segment to continue after. None if a new chain has to begin.
    pub(super) async fn last(&self) -> Result<Option<Segment>, Failure> {
        let (chains, timeline) = (self.chains(0).await?, self.timeline);
        let (damaged_end, runs) = (chains.damaged_end(timeline), chains.runs);
        let newest = runs.iter().rfind(|run| run.is_of(timeline)).cloned();
        self.report.listed(runs, false);
        // While the store takes no write, recording goes on. The upload asks again.
        if let Some(run) = &newest
            && matches!(self.may_continue(&run.chain).await, Ok(false))
        {
            log(
                "the store does not honour If-None-Match, so two recorders could overwrite each other. A new chain begins",
            );
            return Ok(None);
        }
        let last = match (damaged_end, newest) {
            (Some(damage), _) => Err(Failure::Permanent(damage)),
            (None, Some(run)) => {
                search::segment(&*self.destination.folder(), &run.chain, *run.numbers.end()).await
            }
            (None, None) => return Ok(None),
        };
        match last {
            Err(Failure::Permanent(damage)) => {
                log(&format!("{damage}. A new chain begins"));
                Ok(None)
            }
            last => last.map(Some),
        }
    }

    /// Whether this Pod may add to the chain.
    async fn may_continue(&self, chain: &str) -> Result<bool, Failure> {
        if self.spool.owns(chain) {
            return Ok(true);
        }
        if self.is_atomic.get().is_none() {
            self.is_atomic.set(Some(self.destination.folder().creates_atomically().await?));
        }
        Ok(self.is_atomic.get() == Some(true))
    }

    pub(super) async fn check_files(&self) -> Infallible {
        let (mut holes, mut listed, mut pages) = (Holes::default(), Instant::now(), 1);
        loop {
            sleep(CHECK * u32::try_from(pages).unwrap_or(1)).await;
            let checked = async {
                let folder = self.destination.folder();
                let listing;
                (listing, pages) =
                    list_snapshots(&*folder, self.timeline.rsplit('_').next().unwrap_or_default()).await?;
                self.report.listing.replace(Some(listing));
                let has_lost = match self.report.live_run() {
                    Some(run) => holes.have_grown(&*folder, &run).await?,
                    None => false,
                };
                if has_lost || listed.elapsed() >= LISTING {
                    self.report.listed(self.chains(CHECKED).await?.runs, true);
                    listed = Instant::now();
                }
                Ok::<_, Failure>(())
            };
            if let Err(failure) = checked.await {
                log(&failure.to_string());
                holes = Holes::default();
            }
        }
    }

    /// Returns if another recorder may have taken the number of a segment.
    pub(super) async fn upload_all(&self) {
        loop {
            self.spool.until(|spool| !spool.is_empty()).await;
            let uploaded = self.upload_first().await;
            self.report.problem(Part::Store, uploaded.as_ref().err().map(Failure::to_string));
            match uploaded {
                Ok(true) => {}
                Ok(false) => return,
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Uploads what is left, with one attempt each.
    pub(super) async fn flush(&self) -> Result<(), Failure> {
        while !self.spool.is_empty() && self.upload_first().await? {}
        Ok(())
    }

    /// False if the store may have another segment under that number.
    async fn upload_first(&self) -> Result<bool, Failure> {
        self.destination.refresh().await;
        // After a restart with a spool, the store was not asked where to continue.
        if !self.report.is_listed() {
            self.report.listed(self.chains(0).await?.runs, false);
        }
        let Some(file) = self.spool.first()? else { return Ok(true) };
        let (header, _) =
            Header::parse(&file).map_err(|why| Failure::Transient(format!("the spool is damaged: {why}")))?;
        let path = segment::path(&header.chain, header.number);
        let silent = || {
            format!("{}{path} was not stored within {} s", self.destination.folder().uri(), TIMEOUT.as_secs())
        };
        if header.number == 0 {
            self.spool.own(&header.chain)?;
        }
        let create = async {
            Ok::<_, Failure>(self.may_continue(&header.chain).await? && self.create(&path, file).await?)
        };
        let ours = timeout(TIMEOUT, create).await.map_err(|_| Failure::Transient(silent()))??;
        if ours {
            self.spool.pop()?;
            self.report.stored(header.clone());
            if !self.marked.replace(true) || header.number.is_multiple_of(MARKED) {
                let _ = timeout(
                    TIMEOUT,
                    numbers::mark(&*self.destination.folder(), &header.chain, header.number),
                )
                .await;
            }
        }
        Ok(ours)
    }

    async fn create(&self, path: &str, file: Bytes) -> Result<bool, Failure> {
        if self.destination.folder().create(path, file.clone()).await? {
            return Ok(true);
        }
        // It is ours if only the answer was lost.
        let stored = self.destination.folder().get(path, file.len() + 1).await?;
        let busy = || {
            Failure::Transient(format!(
                "another upload of {}{path} is under way",
                self.destination.folder().uri()
            ))
        };
        Ok(stored.ok_or_else(busy)? == file)
    }
}
