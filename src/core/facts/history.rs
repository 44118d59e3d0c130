//! What the operator knows of a database's history. etcd reports only the bytes in use, and not which revisions hold them.

use std::collections::VecDeque;

/// What the operator's compaction means for other decisions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compaction {
    /// Nothing.
    #[default]
    Idle,
    /// It runs against the NOSPACE alarm, so the sizes are about to change.
    Running,
    /// It has freed space during this NOSPACE alarm, so history had filled the database.
    Freed,
    /// It has left over 80 % of the quota in use, and no history to remove.
    FullOfKeys,
    /// The file nears the quota because its free pages are too scattered. Only a defragmentation helps.
    Scattered,
    /// Its calls keep failing.
    Failing,
}

/// A member's heap, by its metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HeapUsage {
    /// The size to which the heap grows before the next garbage collection.
    pub bytes: u64,
    /// The number of keys that are not deleted.
    pub live_keys: u64,
}

/// Consecutive revisions, and the bytes by which they have grown the database.
#[derive(Debug, Clone, Copy)]
struct Span {
    last: u64,
    bytes: u64,
}

/// An estimate of the bytes that each uncompacted revision takes. Within a span, all revisions count the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    compacted: u64,
    /// Oldest first.
    spans: VecDeque<Span>,
}

/// `amount * part / whole`, rounded up.
fn share(amount: u64, part: u64, whole: u64) -> u64 {
    let share = (u128::from(amount) * u128::from(part)).div_ceil(u128::from(whole.max(1)));
    u64::try_from(share).unwrap_or(u64::MAX)
}

impl History {
    /// The revision before the first span. Older revisions are gone, or are taken to hold no bytes.
    pub(crate) fn compacted(&self) -> u64 {
        self.compacted
    }

    /// The bytes of all revisions.
    pub(crate) fn bytes(&self) -> u64 {
        self.spans.iter().map(|span| span.bytes).sum()
    }

    /// Each span, with the revision before it.
    fn spans(&self) -> impl Iterator<Item = (u64, Span)> {
        self.spans
            .iter()
            .scan(self.compacted, |before, span| Some((std::mem::replace(before, span.last), *span)))
    }

    /// Records that the writes up to `revision` have added `bytes`. Spans are joined up to `grain` bytes.
    pub(crate) fn record(&mut self, revision: u64, bytes: u64, grain: u64) {
        match self.spans.back_mut() {
            // etcd counts the bytes of a write at its next commit.
            Some(span) if revision <= span.last || span.bytes + bytes <= grain => {
                *span = Span { last: revision.max(span.last), bytes: span.bytes + bytes };
            }
            _ if revision > self.compacted => self.spans.push_back(Span { last: revision, bytes }),
            _ => {}
        }
    }

    /// The bytes that so many further revisions take, if they are like the newest.
    pub(crate) fn bytes_of_next(&self, revisions: u64) -> u64 {
        self.spans().last().map_or(0, |(before, span)| share(span.bytes, revisions, span.last - before))
    }

    /// Takes bytes from the oldest revisions until `in_use` are left. A client may have compacted them.
    pub(crate) fn shrink_to(&mut self, in_use: u64) {
        let mut excess = self.bytes().saturating_sub(in_use);
        while let Some(oldest) = self.spans.front_mut().filter(|_| excess > 0) {
            let taken = oldest.bytes.min(excess);
            (oldest.bytes, excess) = (oldest.bytes - taken, excess - taken);
            if let Some(empty) = self.spans.pop_front_if(|oldest| oldest.bytes == 0) {
                self.compacted = empty.last;
            }
        }
    }

    /// The lowest revision to which a compaction frees `bytes`. The newest revision if none does.
    pub(crate) fn revision_freeing(&self, mut bytes: u64) -> u64 {
        for (before, span) in self.spans() {
            if bytes <= span.bytes {
                return before + share(span.last - before, bytes, span.bytes);
            }
            bytes -= span.bytes;
        }
        self.spans.back().map_or(self.compacted, |span| span.last)
    }

    /// Records a compaction that has just freed the revisions up to this one.
    pub(crate) fn compact(&mut self, revision: u64) {
        while let Some(span) = self.spans.pop_front_if(|span| span.last <= revision) {
            self.compacted = span.last;
        }
        if let Some(span) = self.spans.front_mut().filter(|_| revision > self.compacted) {
            span.bytes = share(span.bytes, span.last - revision, span.last - self.compacted);
        }
        self.compacted = self.compacted.max(revision);
    }

    /// Records that the revisions up to this one were gone already. So the bytes of its span belong to the later revisions.
    pub(crate) fn was_compacted(&mut self, revision: u64) {
        self.spans.retain(|span| span.last > revision);
        self.compacted = self.compacted.max(revision);
    }
}
