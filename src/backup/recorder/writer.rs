//! Collects events and marks, and seals them as segments that hold whole revisions.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use etcd_operator_core::{ids::ClusterId, kinds::windows::Point, time::Time};
use etcd_operator_etcd::{Event, KeyValue};
use etcd_operator_task::{ClientTlsMode, Packing};
use prost::Message as _;
use tokio::time::Instant;

use super::{
    backlog::{RECENT, Sample},
    spool::Spool,
};
use crate::{
    catalog::chains,
    failure::Failure,
    pack::Packer,
    segment::{self, Body, Header, Lease, MARKS, Size},
};

/// Unpacked bytes at which a segment is sealed before its time.
const FULL: u64 = 4 << 20;
/// Of zstd. At its default, compression takes half of the recorder's processor time.
const LEVEL: i32 = 1;
/// How often a segment without events is sealed. It proves that nothing was written until then.
const IDLE: Duration = Duration::from_secs(60);

pub(super) struct Config {
    /// namespace/name of the EtcdCluster.
    pub(super) cluster: String,
    /// Only a chain of this timeline is continued.
    pub(super) timeline: String,
    pub(super) recovery: u64,
    pub(super) interval: Duration,
    pub(super) packing: Packing,
    /// As in [`Header`]. The operator replaces the recorder when either changes.
    pub(super) client_tls: ClientTlsMode,
    pub(super) auth: bool,
}

/// The open segment of a chain.
pub(super) struct Writer<'a> {
    config: &'a Config,
    spool: &'a Spool,
    /// `last` is the last revision that is complete. The only mark is the one that is repeated.
    header: Header,
    body: Option<Packer>,
    /// The leases that the body describes.
    leases: BTreeSet<i64>,
    /// The revision of the last event.
    newest: i64,
    /// Of that revision so far, and of the revision before this segment.
    fingerprint: Option<u16>,
    sealed_fingerprint: Option<u16>,
    /// Marks that are in no segment yet. Each has to wait for its revision.
    marks: VecDeque<(u64, i64)>,
    opened: Instant,
}

impl<'a> Writer<'a> {
    fn open(config: &'a Config, spool: &'a Spool, header: Header) -> Self {
        let (encrypted, client_tls) = (config.packing.recipients.is_some(), Some(config.client_tls));
        let header = Header { bytes: 0, encrypted, client_tls, auth: config.auth, ..header };
        let (leases, marks) = Default::default();
        Self {
            config,
            spool,
            newest: header.last,
            fingerprint: header.fingerprint,
            sealed_fingerprint: header.fingerprint,
            header,
            body: None,
            leases,
            marks,
            opened: Instant::now(),
        }
    }

    /// Begins a chain with a segment that has no events.
    pub(super) fn begin(
        config: &'a Config,
        spool: &'a Spool,
        id: ClusterId,
        Sample { at, size }: Sample,
    ) -> Result<Self, Failure> {
        let header = Header {
            chain: chains::name(&config.timeline),
            cluster: config.cluster.clone(),
            cluster_id: id.to_string(),
            recovery: config.recovery,
            in_use: Some((size.member, size.in_use)),
            after: at.revision,
            last: at.revision,
            marks: vec![(at.time.0, at.revision)],
            ..Default::default()
        };
        let mut writer = Self::open(config, spool, header);
        writer.seal()?;
        Ok(writer)
    }

    /// Continues after the segment with this header and digest.
    pub(super) fn after(config: &'a Config, spool: &'a Spool, mut last: Header, digest: String) -> Self {
        let marks = Vec::from_iter(last.marks.pop());
        let cluster = config.cluster.clone();
        Self::open(
            config,
            spool,
            Header { number: last.number + 1, previous: digest, cluster, after: last.last, marks, ..last },
        )
    }

    pub(super) fn chain(&self) -> &str {
        &self.header.chain
    }

    /// The last revision that is complete.
    pub(super) fn revision(&self) -> i64 {
        self.header.last
    }

    /// Of that revision.
    pub(super) fn fingerprint(&self) -> Option<u16> {
        self.header.fingerprint
    }

    pub(super) fn header(&self) -> &Header {
        &self.header
    }

    /// Notes the size of a member's database at a revision that is recorded.
    pub(super) fn sized(&mut self, sample: Sample) {
        self.header.in_use = Some((sample.size.member, sample.size.in_use));
    }

    /// Notes how the voters' sizes compare.
    pub(super) fn compared(&mut self, sizes: Vec<Size>) {
        self.header.sizes = sizes;
    }

    /// Notes the revision of users and roles. A change is sealed at once, so that a restore can warn of it.
    pub(super) fn users(&mut self, revision: u64) -> Result<(), Failure> {
        if self.header.auth_revision == revision {
            return Ok(());
        }
        self.header.auth_revision = revision;
        self.seal()
    }

    /// The time of the last mark.
    pub(super) fn time(&self) -> Time {
        Time(self.marks.back().or(self.header.marks.last()).map_or(0, |(time, _)| *time))
    }

    /// Adds an event. False if it does not follow the previous one.
    pub(super) fn add(
        &mut self,
        event: Event,
        pair: &KeyValue,
        lease: Option<Lease>,
    ) -> Result<bool, Failure> {
        let revision = pair.mod_revision;
        if revision == self.newest + 1 {
            self.complete()?;
            self.fingerprint = None;
            self.header.recent_bytes -= self.header.recent_bytes / RECENT;
        } else if revision != self.newest || revision == self.header.last {
            return Ok(false);
        }
        self.newest = revision;
        self.fingerprint = Some(segment::fingerprint(self.fingerprint, &event, pair));
        let leases = Vec::from_iter(lease.filter(|lease| self.leases.insert(lease.id)));
        let encoded = Body { leases, events: vec![event] }.encode_to_vec();
        self.header.bytes += encoded.len() as u64;
        self.header.recent_bytes = self.header.recent_bytes.saturating_add(encoded.len() as u64);
        match &mut self.body {
            Some(body) => body,
            none => none.insert(Packer::begin_at(&self.config.packing, LEVEL)?),
        }
        .write(&encoded)?;
        Ok(true)
    }

    /// Notes that the last event has ended its revision.
    pub(super) fn complete(&mut self) -> Result<(), Failure> {
        (self.header.last, self.header.fingerprint) = (self.newest, self.fingerprint);
        self.seal_if_due()
    }

    /// Of the marks of one revision, only the first and the last are kept.
    pub(super) fn mark(&mut self, Point { revision, time }: Point) {
        let mut earlier = self.marks.iter().rev().chain(&self.header.marks);
        let (last, before) = (earlier.next().copied(), earlier.next().copied());
        // A clock that was set back a little.
        if last.is_some_and(|(last, _)| last >= time.0) {
            return;
        }
        if [last, before].iter().all(|mark| mark.is_some_and(|(_, at)| at == revision))
            || self.marks.len() == MARKS
        {
            self.marks.pop_back();
        }
        self.marks.push_back((time.0, revision));
    }

    fn has_marks(&self) -> bool {
        self.marks.front().is_some_and(|(_, revision)| *revision <= self.header.last)
    }

    /// When the open segment is to be sealed. None while it is empty, or ends within a revision.
    pub(super) fn due(&self) -> Option<Instant> {
        // No time after the last stored mark can be restored, and the moment before the last write matters most.
        let is_marked = self.header.marks.last().is_none_or(|(_, revision)| *revision == self.header.last);
        let wait = match self.header.bytes {
            0 => self.has_marks().then_some(if is_marked { IDLE } else { self.config.interval.min(IDLE) })?,
            FULL.. => Duration::ZERO,
            _ => self.config.interval,
        };
        (self.newest == self.header.last).then(|| self.opened + wait)
    }

    fn seal_if_due(&mut self) -> Result<(), Failure> {
        if self.due().is_some_and(|due| due <= Instant::now()) { self.seal() } else { Ok(()) }
    }

    /// Seals what there is, because the watch has ended. If it ended within a revision, the open segment is dropped, and the
    /// next watch brings its events again.
    pub(super) fn interrupt(&mut self) -> Result<(), Failure> {
        if self.newest != self.header.last {
            self.discard();
        }
        if self.due().is_some() { self.seal() } else { Ok(()) }
    }

    /// Begins the open segment again, without its events and marks.
    fn discard(&mut self) {
        *self = Self::open(
            self.config,
            self.spool,
            Header { last: self.header.after, fingerprint: self.sealed_fingerprint, ..self.header.clone() },
        );
    }

    fn seal(&mut self) -> Result<(), Failure> {
        let mut header = self.header.clone();
        let reached = self.marks.iter().take_while(|(_, revision)| *revision <= header.last).count();
        header.marks.extend(self.marks.drain(..reached));
        let packed = self.body.take().map(Packer::finish).transpose();
        let sealed = packed.map(|packed| segment::encode(&header, &packed.unwrap_or_default()));
        match sealed.and_then(|(file, digest)| self.spool.push(&file).map(|()| digest)) {
            Ok(digest) => {
                let marks = std::mem::take(&mut self.marks);
                *self = Self { marks, ..Self::after(self.config, self.spool, header, digest) };
                Ok(())
            }
            Err(failure) => {
                // Its body is gone, so it must not be sealed again.
                self.discard();
                Err(failure)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_mark_after_the_last_write_is_stored_as_soon_as_a_write() {
        let folder = tempfile::tempdir().unwrap();
        let (spool, interval) = (Spool::open(folder.path().into()).unwrap(), Duration::from_secs(5));
        let packing = Packing { compressed: true, recipients: None };
        let config = Config {
            cluster: "a/db".into(),
            timeline: "t".into(),
            recovery: 0,
            interval,
            packing,
            client_tls: ClientTlsMode::None,
            auth: false,
        };
        let at = |revision, time| Point { revision, time: Time(time) };
        let start = Sample { at: at(1, 1_000), size: Size { member: 1, in_use: 0, file: 0 } };
        let mut writer = Writer::begin(&config, &spool, ClusterId(1), start).unwrap();
        writer.add(Event::default(), &KeyValue { mod_revision: 2, ..KeyValue::default() }, None).unwrap();
        writer.complete().unwrap();
        for (time, wait) in [(2_000, interval), (3_000, IDLE)] {
            writer.seal().unwrap();
            writer.mark(at(2, time));
            assert_eq!(writer.due(), Some(writer.opened + wait));
        }
    }
}
