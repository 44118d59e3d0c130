//! The recorder's side of the store: where to continue, and the upload of what is in the spool.

use std::{cell::Cell, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::{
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
    location::Folder,
    segment::{self, Header, Segment},
};

/// For one segment, which has up to 4 MiB and one revision.
const TIMEOUT: Duration = Duration::from_secs(60);
/// After this time without success the process ends, because only a new container reads a changed Secret. The kubelet then
/// starts it without backoff.
const GIVE_UP: Duration = Duration::from_secs(600);
/// How soon segments that a lifecycle rule or a user has deleted are noticed.
const LISTING: Duration = Duration::from_secs(3_600);
/// How many segments at the end of each chain that listing covers. Steady writes make fewer in a day.
const CHECKED: u64 = 20_000;

pub(super) struct Store<'a> {
    pub(super) folder: Arc<dyn Folder>,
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
        let mut names = chains::names(&*self.folder).await?;
        names.retain(|chain| chain.ends_with(schedule));
        names.sort_by_key(|chain| chains::timeline(chain) == self.timeline);
        Chains::read(&*self.folder, &names[names.len().saturating_sub(RUNS)..], checked).await
    }

    /// The segment to continue after. None if a new chain has to begin.
    pub(super) async fn last(&self) -> Result<Option<Segment>, Failure> {
        let (chains, timeline) = (self.chains(0).await?, self.timeline);
        let (damaged_end, runs) = (chains.damaged_end(timeline), chains.runs);
        let newest = runs.iter().rfind(|run| run.is_of(timeline)).cloned();
        self.report.listed(runs, false);
        let last = match (damaged_end, newest) {
            (Some(damage), _) => Err(Failure::Permanent(damage)),
            (None, Some(run)) => search::segment(&*self.folder, &run.chain, *run.numbers.end()).await,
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

    pub(super) async fn list_hourly(&self) -> Infallible {
        loop {
            sleep(LISTING).await;
            match self.chains(CHECKED).await {
                Ok(chains) => self.report.listed(chains.runs, true),
                Err(failure) => log(&failure.to_string()),
            }
        }
    }

    /// Returns Ok if another recorder has taken the number of a segment.
    pub(super) async fn upload_all(&self) -> Result<(), Failure> {
        let mut succeeded = Instant::now();
        loop {
            if self.spool.is_empty() {
                self.spool.until(|spool| !spool.is_empty()).await;
                succeeded = Instant::now();
            }
            let uploaded = self.upload_first().await;
            self.report.problem(Part::Store, uploaded.as_ref().err().map(Failure::to_string));
            match uploaded {
                Ok(true) => succeeded = Instant::now(),
                Ok(false) => return Ok(()),
                Err(failure) if succeeded.elapsed() > GIVE_UP => return Err(failure),
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Uploads what is left, with one attempt each.
    pub(super) async fn flush(&self) -> Result<(), Failure> {
        while !self.spool.is_empty() && self.upload_first().await? {}
        Ok(())
    }

    /// False if the store has another segment under that number.
    async fn upload_first(&self) -> Result<bool, Failure> {
        // After a restart with a spool, the store was not asked where to continue.
        if !self.report.is_listed() {
            self.report.listed(self.chains(0).await?.runs, false);
        }
        let Some(file) = self.spool.first()? else { return Ok(true) };
        let (header, _) =
            Header::parse(&file).map_err(|why| Failure::Transient(format!("the spool is damaged: {why}")))?;
        let path = segment::path(&header.chain, header.number);
        let silent = || format!("{}{path} was not stored within {} s", self.folder.uri(), TIMEOUT.as_secs());
        let ours =
            timeout(TIMEOUT, self.create(&path, file)).await.map_err(|_| Failure::Transient(silent()))??;
        if ours {
            self.spool.pop()?;
            self.report.stored(header.clone());
            if !self.marked.replace(true) || header.number.is_multiple_of(MARKED) {
                let _ = timeout(TIMEOUT, numbers::mark(&*self.folder, &header.chain, header.number)).await;
            }
        }
        Ok(ours)
    }

    async fn create(&self, path: &str, file: Bytes) -> Result<bool, Failure> {
        if self.folder.create(path, file.clone()).await? {
            return Ok(true);
        }
        // It is ours if only the answer was lost.
        let stored = self.folder.get(path, usize::MAX).await?;
        let busy =
            || Failure::Transient(format!("another upload of {}{path} is under way", self.folder.uri()));
        Ok(stored.ok_or_else(busy)? == file)
    }
}
