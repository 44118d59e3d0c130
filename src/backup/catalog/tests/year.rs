//! A year of one schedule, with a write and a segment every half hour. The files are made here, and the agent's own code plans,
//! restores and prunes. `SEED=n` repeats a run.

use std::{collections::BTreeMap, fs, ops::Range, path::PathBuf, sync::Arc};

use etcd_operator_core::{
    ids::ClusterId,
    kinds::windows::{Point, Target},
    time::Time,
};
use etcd_operator_etcd::{Event, KeyValue};
use etcd_operator_task::Artifact;
use prost::Message as _;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use sha2::{Digest as _, Sha256};

use super::bucket::{Bucket, Object};
use crate::{
    bolt,
    catalog::{Catalog, chains, entry::Entry, numbers},
    export::write_target,
    revision::position,
    segment::{self, Body, Header},
    settings::Settings,
    time,
};

const DAY: usize = 48;
const YEAR: usize = 365 * DAY;
const KEPT: usize = 120 * DAY;
const ARCHIVED: usize = 60 * DAY;

fn at(tick: usize) -> Time {
    Time(1_800_000_000_000 + tick as u64 * 1_800_000)
}

/// The revision of each key.
type Keys = BTreeMap<u8, i64>;

fn pair(key: u8, revision: i64) -> Vec<u8> {
    KeyValue { key: vec![key].into(), mod_revision: revision, version: 2, lease: 0 }.encode_to_vec()
}

#[derive(Clone)]
struct Cluster {
    keys: Keys,
    /// Of its last segment, but with the digest of that segment.
    header: Header,
}

struct World {
    rng: StdRng,
    folder: PathBuf,
    bucket: Arc<Bucket>,
    /// Production after each tick, and whether its recorder was away before it.
    past: Vec<(Cluster, bool)>,
    /// The ticks of production's snapshots.
    snapshots: Vec<usize>,
    drill: Range<usize>,
}

impl World {
    /// Writes a key. After a gap, a new chain begins with that revision.
    async fn record(&mut self, cluster: &mut Cluster, tick: usize, gap: bool, away: bool) {
        let (key, now, header) = (self.rng.random_range(0..50), at(tick).0, &mut cluster.header);
        (header.after, header.last, header.number) = (header.last, header.last + 1, header.number + 1);
        cluster.keys.insert(key, header.last);
        let mut body = Body {
            leases: vec![],
            events: vec![Event { deleted: false, pair: pair(key, header.last).into() }],
        };
        header.marks = Vec::from_iter(
            header.marks.pop().into_iter().chain((!away).then_some((now - 1_000, header.after))),
        );
        if gap {
            let start = time::to_date(at(tick)).strftime("%Y%m%dT%H%M%S%.3fZ");
            header.chain = format!("{start}-{}.{}_db", header.cluster_id, header.recovery);
            (header.after, header.number, header.marks, body) = (header.last, 0, vec![], Body::default());
        }
        header.marks.push((now, header.last));
        header.bytes = body.encoded_len() as u64;
        let file;
        (file, header.previous) =
            segment::encode(header, &zstd::bulk::compress(&body.encode_to_vec(), 1).unwrap());
        let object = Object { content: file.into(), stored: Time(now + 100), archived: false };
        self.bucket.objects.lock().unwrap().insert(segment::path(&header.chain, header.number), object);
        numbers::mark(&*self.bucket, &header.chain, header.number).await;
    }

    async fn save(&self, Cluster { keys, header }: &Cluster, tick: usize, name: &str) {
        let path = self.folder.join(name);
        let (mut writer, mut bucket) = (bolt::Writer::create(&path).unwrap(), bolt::Bucket::default());
        for (revision, key) in
            BTreeMap::from_iter(keys.iter().map(|(key, revision)| (*revision, *key))).into_iter().rev()
        {
            writer.prepend(&mut bucket, &position(revision as u64, 0), &pair(key, revision)).unwrap();
        }
        writer
            .finish([(b"key".to_vec(), bucket), (b"meta".to_vec(), bolt::Bucket::default())].into())
            .unwrap();
        let (file, mut entry) =
            (fs::read(path).unwrap(), Entry::new(String::new(), Some(header.cluster.clone()), vec![]));
        (entry.recovery, entry.taken_at) = (header.recovery, time::to_date(at(tick)));
        entry.artifact = Artifact {
            size_bytes: file.len() as u64,
            checksum: format!("sha256:{:x}", Sha256::digest(&file)),
            revision: Some(header.last),
            cluster_id: Some(header.cluster_id.clone()),
            ..Artifact::default()
        };
        entry.write(&*self.bucket, name).await.unwrap();
    }

    fn header(&self, tick: usize) -> &Header {
        &self.past[tick].0.header
    }

    fn path(&self, tick: usize) -> String {
        segment::path(&self.header(tick).chain, self.header(tick).number)
    }

    /// Snapshots from before the recovery stay.
    async fn expire(&mut self, now: usize) {
        let first = self
            .snapshots
            .iter()
            .position(|tick| self.header(*tick).recovery == self.header(now).recovery)
            .unwrap();
        while let Some(&next) = self.snapshots.get(first + 1).filter(|next| **next + KEPT < now) {
            let expired = self.snapshots.remove(first);
            fs::remove_file(self.folder.join(format!("{expired}.db"))).unwrap();
            let keep = Point { revision: self.header(next).last, time: at(next) };
            chains::prune(&*self.bucket, chains::timeline(&self.header(now).chain), keep).await.unwrap();
            assert!(
                !self.bucket.objects.lock().unwrap().contains_key(&self.path(next - 1)),
                "a segment outlives its snapshot"
            );
        }
    }

    async fn restore(&self, target: Target, of: &str) -> Result<Keys, String> {
        let (mut settings, file, mut keys) =
            (Settings::of_directory(&self.folder), self.folder.join(".restored"), Keys::new());
        settings.cluster = Some(of.to_owned());
        let catalog = Catalog::for_restore(self.bucket.clone(), &settings).await.unwrap();
        write_target(catalog, target, &settings, &file)
            .await
            .map_err(|why| why.to_string())?
            .check()
            .await
            .unwrap();
        let mut add = |_: &[u8], value: &[u8]| {
            let pair = KeyValue::decode(value)?;
            assert_eq!(keys.insert(pair.key[0], pair.mod_revision), None);
            Ok(())
        };
        bolt::walk_back(&fs::File::open(file).unwrap(), b"key", &mut add).unwrap();
        Ok(keys)
    }

    /// Restores the moment ten minutes after `tick`, and follows the advice of each refusal. Returns the outcomes.
    async fn check(&self, tick: usize) -> Vec<&'static str> {
        let (target, mut outcomes) = (Target::Time(Time(at(tick).0 + 600_000)), Vec::new());
        let base = self
            .snapshots
            .iter()
            .copied()
            .rfind(|base| *base <= tick && self.header(*base).chain == self.header(tick + 1).chain);
        let mut refused = async |of: &str, cause: &'static str| {
            let why = self.restore(target, of).await.unwrap_err();
            assert!(why.contains(cause), "tick {tick}: not {cause:?}: {why}");
            outcomes.push(cause);
        };
        let of = if self.drill.contains(&tick) { self.header(tick).cluster_id.as_str() } else { "" };
        let Some(base) = base else {
            refused(of, "does not have").await;
            return outcomes;
        };
        let is_readable = |tick: usize| !self.bucket.objects.lock().unwrap()[&self.path(tick)].archived;
        if !(base + 1..=tick + 1).all(is_readable) && !self.past[tick + 1].1 {
            refused(of, "is archived").await;
        }
        let end = (tick..self.past.len())
            .take_while(|later| self.header(*later).chain == self.header(tick).chain)
            .last();
        let archived = Vec::from_iter((base + 1..=tick + 1).chain(end).filter(|tick| !is_readable(*tick)));
        archived.iter().for_each(|tick| self.archive(*tick, false));
        if !of.is_empty() {
            refused("", "may have run at the same time").await;
        }
        if self.past[tick + 1].1 {
            refused(of, "has no times").await;
        } else {
            assert_eq!(self.restore(target, of).await.as_ref(), Ok(&self.past[tick].0.keys), "tick {tick}");
            outcomes.push("exact");
        }
        archived.iter().for_each(|tick| self.archive(*tick, true));
        outcomes
    }

    fn archive(&self, tick: usize, archived: bool) {
        self.bucket.objects.lock().unwrap().get_mut(&self.path(tick)).unwrap().archived = archived;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn at_any_moment_of_a_year_a_restore_is_exact_or_refused_with_the_true_cause() {
        let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
        eprintln!("SEED={seed}");
        let (mut rng, folder) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let (recovery, drill) =
            (rng.random_range(DAY..YEAR / 2), rng.random_range(YEAR - KEPT..YEAR - 30 * DAY));
        let moments = Vec::from_iter((0..100).map(|_| rng.random_range(1..YEAR)));
        // S3 leaves small objects out by default.
        let share = if rng.random() { 1.0 } else { 0.3 };
        let (bucket, drill) = (Arc::new(Bucket::over(folder.path()).await), drill..drill + 20 * DAY);
        let mut world = World {
            rng,
            folder: folder.path().into(),
            bucket,
            past: vec![],
            snapshots: vec![],
            drill: drill.clone(),
        };
        let header = Header {
            cluster: "ns/db".into(),
            cluster_id: ClusterId(1).to_string(),
            last: 1,
            ..Header::default()
        };
        let mut production = Cluster { keys: Keys::new(), header };
        let (mut copy, mut outcomes) = (production.clone(), BTreeMap::<&str, u32>::new());
        for tick in 0..YEAR {
            if tick == recovery {
                // It loses writes, and uses their revisions again.
                production = world.past[tick - 9].0.clone();
                production.header.recovery = 1;
            }
            let (gap, away) = (
                tick == 0 || tick == recovery || world.rng.random_ratio(1, 3_000),
                world.rng.random_ratio(1, 10),
            );
            world.record(&mut production, tick, gap, away).await;
            world.past.push((production.clone(), away));
            if gap || tick % (7 * DAY) == 0 {
                world.save(&production, tick, &format!("{tick}.db")).await;
                world.snapshots.push(tick);
                world.expire(tick).await;
            }
            if tick == drill.start {
                copy = production.clone();
                copy.header.cluster_id = ClusterId(2).to_string();
                world.record(&mut copy, tick, true, false).await;
                world.save(&copy, tick, "drill.db").await;
            } else if (drill.start..=drill.end).contains(&tick) {
                world.record(&mut copy, tick, false, false).await;
            }
            if tick >= ARCHIVED && world.rng.random_bool(share) {
                world.archive(tick - ARCHIVED, true);
            }
            for _ in moments.iter().filter(|moment| **moment == tick) {
                let target = world.rng.random_range(tick.saturating_sub(KEPT + 30 * DAY)..tick);
                world
                    .check(target)
                    .await
                    .into_iter()
                    .for_each(|outcome| *outcomes.entry(outcome).or_default() += 1);
                match world.restore(Target::Latest, "").await {
                    Err(why) if (drill.start..=drill.end).contains(&tick) => {
                        assert!(why.contains("may have run at the same time"), "{why}")
                    }
                    latest => assert_eq!(latest.as_ref(), Ok(&production.keys), "latest at tick {tick}"),
                }
            }
        }
        eprintln!("{outcomes:?}");
        assert!(outcomes["exact"] > 50 && outcomes.contains_key("is archived"));
    }
}
