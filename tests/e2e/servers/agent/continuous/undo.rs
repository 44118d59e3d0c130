//! Restores and undos of random keys and revisions in a random history, beside a writer and with an agent that is killed. Each
//! result equals that of a simple model.
//!
//! `SEED` repeats the choices of a run, though not its timing. `RESTORES` is their number (12).

use std::{collections::BTreeMap, env};

use etcd_client::{DeleteOptions, PutOptions, WatchOptions};
use etcd_operator_task::{Changes, ExistingKeys, RestorePrefix, Undo};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;
use crate::agent::{
    bucket::Store,
    support::{packed_for, prefix_request, read_artifact, restore_prefix},
};

/// Each key with its value and lease.
type State = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

const FOLDERS: [&str; 6] = ["/a", "/a/", "/a/b/", "/ab/", "/ü/", "e"];
const RECORDS: &[u8] = b"etcd-operator.prefix-restore.";

async fn state(client: &Client) -> (i64, State) {
    let revision = client.kv_client().get("none", None).await.unwrap().header().unwrap().revision();
    let pairs = read(client, revision).await.unwrap().into_iter().filter(|pair| !pair.0.starts_with(RECORDS));
    (revision, pairs.map(|(key, value, .., lease)| (key, (value, lease))).collect())
}

struct Workload {
    rng: StdRng,
    client: Client,
    leases: Vec<i64>,
}

impl Workload {
    fn key(&mut self) -> Vec<u8> {
        let mut key = FOLDERS.choose(&mut self.rng).unwrap().as_bytes().to_vec();
        key.extend((0..self.rng.random_range(0..3)).map(|_| b"\0\xff/xy".choose(&mut self.rng).unwrap()));
        key
    }

    async fn step(&mut self) {
        let key = self.key();
        match self.rng.random_range(0..100) {
            0..4 => self.leases.push(self.client.lease_grant(3_600, None).await.unwrap().id()),
            4..6 if !self.leases.is_empty() => {
                self.client.lease_revoke(self.leases.remove(0)).await.unwrap();
            }
            6..9 => drop(self.client.delete(key, Some(DeleteOptions::new().with_prefix())).await.unwrap()),
            9..25 => drop(self.client.delete(key, None).await.unwrap()),
            _ => {
                // Few values, so that a key often has the same one at two points.
                let value = vec![0xfe; self.rng.random_range(0..3) * 700];
                let lease =
                    self.leases.choose(&mut self.rng).copied().filter(|_| self.rng.random_ratio(1, 4));
                let options = PutOptions::new().with_lease(lease.unwrap_or_default());
                self.client.put(key, value, Some(options)).await.unwrap();
            }
        }
    }

    /// Writes each key at most once, until `restore` ends. Returns the writes that have changed something.
    async fn write_during<T>(
        &mut self,
        restore: &tokio::task::JoinHandle<T>,
    ) -> BTreeMap<Vec<u8>, Option<Vec<u8>>> {
        let mut written = BTreeMap::new();
        let mut rng = StdRng::seed_from_u64(self.rng.random());
        let keys = std::collections::BTreeSet::from_iter((0..60).map(|_| self.key()));
        let mut keys = Vec::from_iter(keys);
        while !restore.is_finished() && !keys.is_empty() {
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..30))).await;
            let key = keys.swap_remove(rng.random_range(0..keys.len()));
            if rng.random() {
                self.client.put(key.clone(), "meanwhile", None).await.unwrap();
                written.insert(key, Some(b"meanwhile".to_vec()));
            } else if self.client.delete(key.clone(), None).await.unwrap().deleted() > 0 {
                written.insert(key, None);
            }
        }
        written
    }
}

/// What a restore makes of `state`, without any other writer.
fn model(mut state: State, saved: &State, prefix: &str, replaces: bool, leases: &[i64]) -> State {
    let is_under = |key: &[u8]| key.starts_with(prefix.as_bytes());
    state.retain(|key, _| !replaces || !is_under(key) || saved.contains_key(key));
    for (key, (value, lease)) in saved.iter().filter(|(key, _)| is_under(key)) {
        if (*lease == 0 || leases.contains(lease)) && (replaces || !state.contains_key(key)) {
            state.insert(key.clone(), (value.clone(), *lease));
        }
    }
    state
}

/// Kills the agent after `patience` seconds, and each next one later, until one ends by itself. Returns its changes,
/// unless a killed agent had finished.
fn restore_with_crashes(place: &Place, task: &RestorePrefix, mut patience: f64) -> Option<Changes> {
    loop {
        let attempt =
            restore_prefix(&place.with("UNDER", &format!("timeout -s KILL {patience}")), task.clone());
        if attempt.output.status.success() {
            return read_artifact(&attempt).unwrap().changes;
        }
        assert!(matches!(attempt.output.status.code(), None | Some(137)), "{attempt:?}");
        patience *= 1.15;
    }
}

/// The number of writes after this revision, as a watcher sees them.
async fn count_events(client: &mut Client, after: i64) -> usize {
    let end = client.put("end", "", None).await.unwrap().header().unwrap().revision();
    let all = WatchOptions::new().with_all_keys().with_start_revision(after + 1);
    let (mut watch, mut count) = (client.watch("", Some(all)).await.unwrap(), 0);
    loop {
        for pair in watch.message().await.unwrap().unwrap().events().iter().filter_map(|event| event.kv()) {
            if pair.mod_revision() == end {
                return count;
            }
            count += usize::from(!pair.key().starts_with(RECORDS));
        }
    }
}

/// The task of the restore with this number.
pub(super) fn request(server: &Server, place: &Place, number: u64, prefix: &str) -> RestorePrefix {
    let mut task = prefix_request(server, place, &number.to_string(), prefix);
    (task.created, task.limits.operations) = (number.cast_signed(), 3);
    task
}

/// The same for a restore that replaces all keys but those written after the revision `begun`.
fn replacing(server: &Server, place: &Place, number: u64, prefix: &str, begun: i64) -> RestorePrefix {
    let (existing_keys, keep_writes_after) = (ExistingKeys::Replace, Some(begun));
    RestorePrefix { existing_keys, keep_writes_after, ..request(server, place, number, prefix) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_take_the_writes_of_another_for_a_clients() {
    let store = Store::start(false).await;
    let place = packed_for(store.at("prod"), &["old"]).with_keys(key("old"));
    let (server, mut recorder) = begin(&place).await;
    let (wrong, right) = (put(&server, "/a", "wrong").await, put(&server, "/a", "right").await);
    recorder.reaches(right).await;
    let restore = |number, target: i64, begun: i64| {
        let task = replacing(&server, &place.to(&target.to_string()), number, "/a", begun);
        read_artifact(&restore_prefix(&place, RestorePrefix { keeps_record: true, ..task }))
    };
    restore(1, wrong, right).unwrap();
    let refusal = restore(2, right, right).unwrap_err();
    assert!(refusal.contains("another EtcdPrefixRestore has written under /a"), "{refusal}");
    let client = server.raw().await;
    restore(3, right, state(&client).await.0).unwrap();
    assert_eq!(state(&client).await.1[&b"/a"[..]].0, b"right");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_etcd_has_compacted_is_found_in_the_backup_and_stays() {
    let folder = Folder::new();
    let place = crate::agent::support::volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    let mut client = server.raw().await;
    put(&server, "/a/by-mistake", "1").await;
    let target = put(&server, "/a/on-purpose", "1").await;
    recorder.reaches(target).await;
    for key in ["/a/by-mistake", "/a/on-purpose"] {
        client.delete(key, None).await.unwrap();
    }
    client.compact(put(&server, "/a/later", "1").await, None).await.unwrap();
    let attempt =
        restore_prefix(&place, replacing(&server, &place.to(&target.to_string()), 1, "/a/", target + 1));
    let keys = Vec::from_iter(state(&client).await.1.into_keys());
    assert_eq!(keys, [&b"/a/by-mistake"[..], b"/a/later"], "{attempt:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_prefix_equals_the_model() {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = number("SEED").unwrap_or_else(rand::random);
    println!("SEED={seed}");
    let store = Store::start(false).await;
    let place = packed_for(store.at("prod"), &["old"]).with_keys(key("old"));
    let (server, mut recorder) = begin(&place).await;
    let mut work =
        Workload { rng: StdRng::seed_from_u64(seed), client: server.raw().await, leases: Vec::new() };
    // Each with the place that has it. A restore adds the point that undoes it.
    let mut points = Vec::new();
    for round in 0..number("RESTORES").unwrap_or(12) {
        for _ in 0..2 {
            for _ in 0..work.rng.random_range(1..100) {
                work.step().await;
            }
            let (revision, saved) = state(&work.client).await;
            points.push((place.to(&revision.to_string()), saved));
        }
        if round % 6 == 1 {
            save_base(&server, &place, &format!("plain-{round}"));
            points.push((place.at(&format!("prod/plain-{round}.db.zst.age")), state(&work.client).await.1));
        }
        let (begun, before) = state(&work.client).await;
        recorder.reaches(begun).await;
        work.client.compact(begun, None).await.unwrap();

        let (point, saved) =
            if round % 6 == 1 { points.last() } else { points.choose(&mut work.rng) }.unwrap().clone();
        let prefix = *[&FOLDERS[..], &["/", "/", "/none"]].concat().choose(&mut work.rng).unwrap();
        let (replaces, patience) = (work.rng.random_ratio(2, 3), work.rng.random_range(0.05..0.3));
        println!("{prefix} from {:?} at revision {begun}, replaces: {replaces}", point.source());
        let existing_keys = if replaces { ExistingKeys::Replace } else { ExistingKeys::Keep };
        let task = RestorePrefix { existing_keys, ..replacing(&server, &point, round, prefix, begun) };
        let mut expected = model(before.clone(), &saved, prefix, replaces, &work.leases);
        let counted =
            restore_with_crashes(&point, &RestorePrefix { is_dry_run: true, ..task.clone() }, 120.0).unwrap();
        let returned = expected.keys().filter(|key| !before.contains_key(*key)).count();
        let differing = expected.iter().filter(|(key, now)| before.get(*key) != Some(now)).count();
        let counts = [returned, differing - returned, before.len() + returned - expected.len()];
        assert_eq!([counted.returned, counted.changed, counted.deleted], counts.map(|count| count as u64));
        assert_eq!(state(&work.client).await.0, begun, "a dry run has written");

        let restore = tokio::task::spawn_blocking(move || restore_with_crashes(&point, &task, patience));
        let written = work.write_during(&restore).await;
        let changes = restore.await.unwrap();
        for (key, value) in &written {
            expected.remove(key);
            expected.extend(value.clone().map(|value| (key.clone(), (value, 0))));
        }
        let after = state(&work.client).await.1;
        let wrong = expected.keys().chain(after.keys()).find(|key| expected.get(*key) != after.get(*key));
        assert_eq!(wrong.map(|key| key.escape_ascii().to_string()), None, "{changes:?}");
        if let Some(changes) = changes {
            let own = changes.returned + changes.changed + changes.deleted;
            assert_eq!(
                count_events(&mut work.client, begun).await,
                own as usize + written.len(),
                "{changes:?}"
            );
        }
        points.push((place.to(&begun.to_string()), before));
    }
}

/// A revision, a key, and its value and lease unless it was deleted.
type Event = (i64, Vec<u8>, Option<(Vec<u8>, i64)>);

/// Appends the writes since the last of `log`.
async fn extend_log(client: &mut Client, log: &mut Vec<Event>) {
    let (now, mut reached) = (state(client).await.0, log.last().map_or(1, |event| event.0));
    let all = WatchOptions::new().with_all_keys().with_start_revision(reached + 1);
    let mut watch = client.watch("", Some(all)).await.unwrap();
    while reached < now {
        for event in watch.message().await.unwrap().unwrap().events() {
            let pair = event.kv().unwrap();
            reached = pair.mod_revision();
            log.push((
                reached,
                pair.key().to_vec(),
                (pair.version() > 0).then(|| (pair.value().to_vec(), pair.lease())),
            ));
        }
    }
}

/// What an undo makes of `state`: the last writes of each key go, as far as all of them are taken back.
fn model_undo(mut state: State, log: &[Event], is_taken: impl Fn(&Event) -> bool, leases: &[i64]) -> State {
    for key in std::collections::BTreeSet::from_iter(log.iter().map(|event| &event.1)) {
        match log.iter().rfind(|event| event.1 == *key && !is_taken(event)).and_then(|event| event.2.clone())
        {
            Some((_, lease)) if lease != 0 && !leases.contains(&lease) => {}
            Some(earlier) => drop(state.insert(key.clone(), earlier)),
            None => drop(state.remove(key)),
        }
    }
    state
}

/// Patterns, and which keys they match.
type Patterns = (&'static [&'static str], fn(&[u8]) -> bool);

const PATTERNS: [Patterns; 5] = [
    (&[], |_| true),
    (&["/a/**"], |key| key.starts_with(b"/a/")),
    (&["/a/*"], |key| key.strip_prefix(b"/a/").is_some_and(|rest| !rest.contains(&b'/'))),
    (&[r"**\xff", "e**"], |key| key.ends_with(b"\xff") || key.starts_with(b"e")),
    (&["/ü/**", "/a"], |key| key.starts_with("/ü/".as_bytes()) || key == b"/a"),
];

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_from_etcd_or_from_the_backup_equals_the_model() {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = number("SEED").unwrap_or_else(rand::random);
    println!("SEED={seed}");
    let folder = Folder::new();
    let place = crate::agent::support::volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    let mut work =
        Workload { rng: StdRng::seed_from_u64(seed), client: server.raw().await, leases: Vec::new() };
    let (place, mut log, mut oldest) = (place.to("latest"), Vec::new(), 1);
    for round in 0..number("RESTORES").unwrap_or(12) {
        for _ in 0..work.rng.random_range(20..100) {
            work.step().await;
        }
        extend_log(&mut work.client, &mut log).await;
        let (now, before) = state(&work.client).await;
        // One or two ranges. Every third round has them only in the backup, in part.
        let earliest = if round % 3 == 2 { 2 } else { oldest + 1 }.max(now - 100).min(now);
        let mut ends = [(); 4].map(|()| work.rng.random_range(earliest..=now));
        ends.sort_unstable();
        let ranges = if work.rng.random() {
            vec![ends[0]..=ends[3]]
        } else {
            vec![ends[0]..=ends[1], ends[2]..=ends[3]]
        };
        if round % 3 == 2 {
            recorder.reaches(now).await;
            oldest = work.rng.random_range(ends[0].max(oldest + 1).min(now)..=now);
            work.client.compact(oldest, None).await.unwrap();
        }
        let ((patterns, matches), only_deletes) =
            (*PATTERNS.choose(&mut work.rng).unwrap(), work.rng.random_ratio(1, 3));
        let revisions =
            Vec::from_iter(ranges.iter().map(|range| format!("{}-{}", range.start(), range.end()))).join(",");
        println!(
            "undo {revisions} of {patterns:?} at revision {now}, oldest {oldest}, only deletions: {only_deletes}"
        );
        let is_taken = |(revision, key, value): &Event| {
            ranges.iter().any(|range| range.contains(revision))
                && matches(key)
                && (value.is_none() || !only_deletes)
        };
        let mut expected = model_undo(before, &log, is_taken, &work.leases);
        let mut task = request(&server, &place, round, "");
        (task.undo, task.patterns) =
            (Some(Undo { revisions, only_deletes }), patterns.iter().map(|it| (*it).to_owned()).collect());
        task.source.take_if(|_| ends[0] > oldest && round % 2 == 0);
        let elsewhere = RestorePrefix { cluster_id: Some("ab".into()), ..task.clone() };
        assert!(read_artifact(&restore_prefix(&place, elsewhere)).unwrap_err().contains("cluster ab"));
        if !log.iter().any(is_taken) {
            assert!(read_artifact(&restore_prefix(&place, task)).unwrap_err().contains("matches"));
            continue;
        }

        let (point, again, patience) = (place.clone(), task.clone(), work.rng.random_range(0.05..0.4));
        let undo = tokio::task::spawn_blocking(move || restore_with_crashes(&point, &task, patience));
        let written = work.write_during(&undo).await;
        let changes = undo.await.unwrap();
        for (key, value) in &written {
            expected.remove(key);
            expected.extend(value.clone().map(|value| (key.clone(), (value, 0))));
        }
        let (revision, after) = state(&work.client).await;
        let wrong = expected.keys().chain(after.keys()).find(|key| expected.get(*key) != after.get(*key));
        assert_eq!(wrong.map(|key| key.escape_ascii().to_string()), None, "{changes:?}");
        restore_with_crashes(&place, &again, 120.0);
        assert_eq!(state(&work.client).await.0, revision, "a second undo has written");
    }
    extend_log(&mut work.client, &mut log).await;
    assert!(log.iter().all(|event| !event.1.starts_with(RECORDS)));
}
