//! Reads the keys of one prefix, in requests that stay small for the agent and for etcd.

mod writes;

use std::collections::HashSet;

use etcd_client::{GetOptions, GetResponse, KeyValue, ResponseHeader};
use etcd_operator_core::etcd::{EtcdFailure, MemberStatus, Refusal};

pub use self::writes::{Conditions, Swap, Swapped};
use crate::{
    classify::KeysFailure,
    route::Route,
    rpc::Rpc,
    snapshot::{ClusterAccess, Connection, Voter},
};

/// Maximum size in bytes of a key with its value, and of a response. `options.maxRequestBytes` is at most 10 MiB.
pub const LARGEST_ENTRY: usize = 11 << 20;
/// Maximum number of keys in a page. etcd has no limit in bytes and builds the whole response in memory, even for a
/// keys-only request.
const PAGE_KEYS: usize = 32;
/// Target size of a page in bytes, estimated from the previous page.
const PAGE_BYTES: usize = 2 << 20;
/// A range with more keys than this is narrowed, because etcd counts the whole range for each page.
const WIDE_RANGE: i64 = 1_000;
/// As the start or the end of a range, this key leaves that side open.
const UNBOUNDED: &[u8] = &[0];

/// A key with its value.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// The whole key.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// ID of its lease. 0 if it has none.
    pub lease: i64,
    /// The TTL in seconds that the lease was granted with. 0 after a read from etcd.
    pub ttl: i64,
    /// The revision of its last change. 0 if it does not exist, or was not read from etcd.
    pub revision: i64,
    /// The revision of its creation. 0 if it was not read from etcd.
    pub created: i64,
}

impl Entry {
    fn of(pair: KeyValue) -> Self {
        let (lease, revision, created) = (pair.lease(), pair.mod_revision(), pair.create_revision());
        let (key, value) = pair.into_key_value();
        Self { key, value, lease, ttl: 0, revision, created }
    }

    /// The smallest key after this one.
    fn after(&self) -> Vec<u8> {
        let mut key = self.key.clone();
        key.push(0);
        key
    }
}

/// The cursor of a paged read of one prefix. The empty prefix has all keys.
pub struct Scan {
    /// The revision at which the keys are read.
    pub revision: i64,
    /// The number of keys.
    pub count: u64,
    /// What all keys of the next page begin with: the prefix, and more bytes where it has many keys.
    stem: Vec<u8>,
    prefix_length: usize,
    from: Vec<u8>,
    limit: usize,
    is_finished: bool,
}

impl Scan {
    fn new(prefix: &str, revision: i64, count: u64) -> Self {
        Self {
            revision,
            count,
            stem: prefix.into(),
            prefix_length: prefix.len(),
            from: if prefix.is_empty() { UNBOUNDED.into() } else { prefix.into() },
            limit: 1,
            is_finished: false,
        }
    }

    /// The smallest key after all that begin with the stem. None at the end of the scan.
    fn end(&self) -> Option<Vec<u8>> {
        // The prefix is text, so it never ends with 0xFF.
        let Some(last) = self.stem.iter().rposition(|byte| *byte < u8::MAX) else {
            return (self.prefix_length == 0 && !self.is_finished).then(|| UNBOUNDED.into());
        };
        (last + 1 >= self.prefix_length).then(|| [&self.stem[..last], &[self.stem[last] + 1]].concat())
    }

    /// Moves past a page of the range up to `end`, which had `count` keys, and `more` than the page.
    fn advance(&mut self, page: &[Entry], more: bool, count: i64, end: Vec<u8>) {
        if let Some(last) = page.last().filter(|_| more) {
            self.from = last.after();
            self.stem.extend(last.key.get(self.stem.len()).filter(|_| count > WIDE_RANGE));
        } else {
            // A stem that ends with 0xFF has the same end as the stem without that byte, so both are done.
            self.stem.truncate(end.len() - 1);
            self.is_finished = end == UNBOUNDED;
            self.from = end;
        }
        if let Some(largest) = page.iter().map(|entry| entry.key.len() + entry.value.len()).max() {
            self.limit = (PAGE_BYTES / largest.max(1)).min(self.limit * 2).clamp(1, PAGE_KEYS);
        }
    }
}

/// The keys of a cluster, through one of its voters.
pub struct Keys {
    /// The voter's Status.
    pub status: MemberStatus,
    pub(crate) connection: Connection,
    others: Vec<Connection>,
}

impl ClusterAccess {
    /// Chooses a voter that reaches a quorum.
    ///
    /// # Errors
    /// The last member's failure, if there is no such voter.
    pub async fn keys(&self) -> Result<Keys, EtcdFailure> {
        let (voters, last) = self.reachable_voters().await?;
        Keys::through(voters, last).await
    }
}

impl Keys {
    /// Chooses among the members at the ends of `routes`, and dials no other. A follower is preferred.
    ///
    /// # Errors
    /// The last member's failure if none is a voter that reaches a quorum, or if they are of several clusters.
    pub async fn connect(routes: &[Route], user: Option<&(String, String)>) -> Result<Self, EtcdFailure> {
        let probe = async |route: &Route| {
            let connection = Connection::along(route, user.cloned()).await?;
            let status = connection.call(Rpc::status).await?;
            Ok((route.name.clone(), connection, status))
        };
        let (mut voters, mut last) =
            (Vec::<Voter>::new(), EtcdFailure::Unreachable("no voter runs".to_owned()));
        for probed in futures::future::join_all(routes.iter().map(probe)).await {
            match probed {
                Ok(member) => voters.extend((!member.2.is_learner).then_some(member)),
                Err(failure) => last = failure,
            }
        }
        if let Some([one, other]) = voters.array_windows().find(|[a, b]| a.2.cluster_id != b.2.cluster_id) {
            return Err(EtcdFailure::WrongPeer(format!(
                "{} and {} are of different clusters",
                one.0, other.0
            )));
        }
        voters.sort_by_key(|(_, _, status)| status.leader == Some(status.member_id));
        Self::through(voters, last).await
    }

    /// Through the first of `voters` that reaches a quorum. `last` is the failure if there is none to ask.
    pub(crate) async fn through(mut voters: Vec<Voter>, mut last: EtcdFailure) -> Result<Self, EtcdFailure> {
        while !voters.is_empty() {
            let (_, connection, status) = voters.remove(0);
            match connection.call(Rpc::revision).await {
                Ok(_) => {
                    let others = voters.into_iter().map(|(_, other, _)| other).collect();
                    return Ok(Keys { status, connection, others });
                }
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }
}

impl Keys {
    pub(crate) fn into_voter(self) -> (MemberStatus, Connection) {
        (self.status, self.connection)
    }

    async fn range(&self, key: &[u8], options: GetOptions) -> Result<GetResponse, EtcdFailure> {
        let call = |rpc: Rpc| async move {
            let mut client = rpc.client().await?.kv_client().max_decoding_message_size(LARGEST_ENTRY);
            client.get(key, Some(options)).await
        };
        let answer = self.connection.call(call).await?;
        // A channel reconnects by itself, possibly to another process at the same address.
        if answer.header().map(ResponseHeader::cluster_id) != Some(self.status.cluster_id.0) {
            return Err(EtcdFailure::WrongPeer(
                "the member's address now leads to another cluster".to_owned(),
            ));
        }
        Ok(answer)
    }

    /// A key, by a linearizable read.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Entry>, EtcdFailure> {
        Ok(self.range(key, GetOptions::new()).await?.take_kvs().pop().map(Entry::of))
    }

    /// A key as it was at a revision that the member has reached.
    ///
    /// # Errors
    /// A refusal if that revision has been compacted.
    pub async fn get_at(&self, key: &[u8], revision: i64) -> Result<Option<Entry>, EtcdFailure> {
        let options = GetOptions::new().with_revision(revision).with_serializable();
        Ok(self.range(key, options).await?.take_kvs().pop().map(Entry::of))
    }

    /// Starts a paged read of all keys under `prefix`, which includes every acknowledged write.
    pub async fn scan(&self, prefix: &str) -> Result<Scan, EtcdFailure> {
        self.scan_at(prefix, self.revision().await?).await
    }

    /// The same for the keys as they were at `revision`.
    ///
    /// # Errors
    /// A refusal if that revision has been compacted.
    pub async fn scan_at(&self, prefix: &str, revision: i64) -> Result<Scan, EtcdFailure> {
        let options = GetOptions::new().with_prefix().with_count_only().with_revision(revision);
        Ok(Scan::new(prefix, revision, self.range(prefix.as_bytes(), options).await?.count().unsigned_abs()))
    }

    /// The revision that includes every acknowledged write.
    pub async fn revision(&self) -> Result<i64, EtcdFailure> {
        self.connection.call(Rpc::revision).await
    }

    /// The next entries, in the order of their keys. None at the end.
    ///
    /// # Errors
    /// A refusal if the scan's revision has been compacted.
    pub async fn page(&self, scan: &mut Scan) -> Result<Option<Vec<Entry>>, EtcdFailure> {
        while let Some(end) = scan.end() {
            // The member has this revision, so it need not ask the leader.
            let options = GetOptions::new().with_revision(scan.revision).with_serializable();
            let options = options.with_range(end.clone()).with_limit(scan.limit as i64);
            let mut answer = match self.range(&scan.from, options).await {
                Err(failure)
                    if scan.limit > 1 && KeysFailure::of(&failure) == Some(KeysFailure::Oversized) =>
                {
                    scan.limit = 1;
                    continue;
                }
                answer => answer?,
            };
            let entries: Vec<Entry> = answer.take_kvs().into_iter().map(Entry::of).collect();
            scan.advance(&entries, answer.more(), answer.count(), end);
            if !entries.is_empty() {
                return Ok(Some(entries));
            }
        }
        Ok(None)
    }

    /// Like [`Self::page`], but after a compaction the scan goes on at the current revision.
    pub async fn page_across_compactions(&self, scan: &mut Scan) -> Result<Option<Vec<Entry>>, EtcdFailure> {
        loop {
            match self.page(scan).await {
                Err(EtcdFailure::Refused(Refusal::Compacted)) => scan.revision = self.revision().await?,
                page => return page,
            }
        }
    }

    /// The TTL in seconds that a lease was granted with. 0 if the lease has expired.
    pub async fn ttl(&self, lease: i64) -> Result<i64, EtcdFailure> {
        let call = |rpc: Rpc| async move { rpc.client().await?.lease_time_to_live(lease, None).await };
        Ok(self.connection.call(call).await?.granted_ttl())
    }

    /// The IDs of all leases.
    pub async fn leases(&self) -> Result<HashSet<i64>, EtcdFailure> {
        // A member lists its own leases, so it first has to catch up with the leader.
        self.revision().await?;
        Ok(self.connection.call(Rpc::leases).await?.into_iter().collect())
    }

    /// The most bytes that a voter's database has in use. One voter at its quota stops writes for all.
    pub async fn bytes_in_use(&self) -> Result<u64, EtcdFailure> {
        let all = self.others.iter().chain([&self.connection]).map(|voter| voter.call(Rpc::status));
        let all = futures::future::try_join_all(all).await?;
        Ok(all.iter().map(|status| status.db_size_in_use).max().unwrap_or_default())
    }

    /// The quota that the member reports. None before etcd 3.6.
    pub async fn quota(&self) -> Result<Option<u64>, EtcdFailure> {
        let call = |rpc: Rpc| async move { rpc.client().await?.status().await };
        Ok(u64::try_from(self.connection.call(call).await?.db_size_quota()).ok().filter(|quota| *quota > 0))
    }

    /// Whether authentication is on.
    pub async fn has_auth(&self) -> Result<bool, EtcdFailure> {
        Ok(self.connection.call(Rpc::auth_revision).await?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans the prefix `p/` of these keys as etcd would answer. Returns how many keys etcd has counted.
    fn count_scanned(suffixes: impl Iterator<Item = Vec<u8>>) -> usize {
        let mut wanted = Vec::from_iter(suffixes.map(|suffix| [b"p/", &suffix[..]].concat()));
        wanted.sort();
        let all = [&[b"p".to_vec()], &wanted[..], &[b"p0".to_vec(), b"q".to_vec()]].concat();
        let (mut scan, mut read, mut counted) = (Scan::new("p/", 1, 0), Vec::new(), 0);
        while let Some(end) = scan.end() {
            let range =
                &all[all.partition_point(|key| *key < scan.from)..all.partition_point(|key| *key < end)];
            let keys = range.iter().take(scan.limit).cloned();
            let page = Vec::from_iter(keys.map(|key| Entry { key, ..Entry::default() }));
            scan.advance(&page, range.len() > page.len(), range.len() as i64, end);
            read.extend(page.into_iter().map(|entry| entry.key));
            counted += range.len();
        }
        assert!(read == wanted, "{} of {} keys", read.len(), wanted.len());
        counted
    }

    #[test]
    fn the_empty_prefix_has_every_key_once() {
        let keys = [0, b'a', 0xFF]
            .into_iter()
            .flat_map(|first| (0..3_000_u16).map(move |n| [&[first][..], &n.to_be_bytes()].concat()));
        let (all, mut scan, mut read) = (Vec::from_iter(keys), Scan::new("", 1, 0), Vec::new());
        while let Some(end) = scan.end() {
            let is_within = |key: &&Vec<u8>| **key >= scan.from && (end == UNBOUNDED || **key < end);
            let range = Vec::from_iter(all.iter().filter(is_within).cloned());
            let keys = range.iter().take(scan.limit).cloned();
            let page = Vec::from_iter(keys.map(|key| Entry { key, ..Entry::default() }));
            scan.advance(&page, range.len() > page.len(), range.len() as i64, end);
            read.extend(page.into_iter().map(|entry| entry.key));
        }
        assert!(read == all, "{} of {} keys", read.len(), all.len());
    }

    #[test]
    fn the_keys_that_etcd_counts_grow_linearly_whatever_bytes_they_have() {
        const KEYS: u64 = 100_000;
        let shapes: [fn(u64) -> Vec<u8>; 5] = [
            |n| n.to_string().into_bytes(),
            |n| n.to_be_bytes().to_vec(),
            |n| (!n).to_be_bytes().to_vec(),
            |n| [&[(n % 3) as u8 + 0xFD, 0xFF, 0xFF][..], &n.to_be_bytes(), &[0xFF]].concat(),
            |n| {
                [vec![0xFF; (n % 7) as usize], if n < 7 { vec![] } else { n.to_string().into_bytes() }]
                    .concat()
            },
        ];
        for (shape, suffix) in shapes.into_iter().enumerate() {
            // A range that is never narrowed costs 1,560 for each key. One with 256 narrower ranges costs 128.
            let per_key = count_scanned((0..KEYS).map(suffix)) as u64 / KEYS;
            assert!(per_key < 200, "shape {shape}: {per_key}");
        }
    }
}
