//! A random workload beside killed recorders, members and stores. At random revisions, what is restored equals a read of the
//! source in every field.
//!
//! `SEED` repeats the choices of a run, though not its timing. `RESTORES` is the number of revisions for each minor (3).

use std::{collections::BTreeMap, env, process::Command};

use etcd_client::{CompactionOptions, Compare, CompareOp, DeleteOptions, PutOptions, Txn, TxnOp};
use etcd_operator_backup::{Environment, PrivateKeys, Settings};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;
use crate::agent::{
    bucket::Store,
    server::version,
    support::{packed_for, verify},
};

const STEPS: usize = 600;
/// What a lease gets whose TTL the recorder could not read any more.
const UNKNOWN_TTL: i64 = 60;

struct Workload {
    rng: StdRng,
    /// The TTL of each lease, and whether a revocation was sent.
    leases: BTreeMap<i64, (i64, bool)>,
}

impl Workload {
    fn key(&mut self) -> String {
        format!("/{}/{}", self.rng.random_range(0..5), self.rng.random_range(0..60))
    }

    fn put(&mut self, key: String) -> TxnOp {
        let size = if self.rng.random_ratio(1, 200) { 900_000 } else { self.rng.random_range(0..3_000) };
        let mut value = vec![0; size];
        self.rng.fill(&mut value[..size.min(100)]);
        let live: Vec<i64> = self.leases.iter().filter(|(_, lease)| !lease.1).map(|(id, _)| *id).collect();
        let lease = live.choose(&mut self.rng).copied().filter(|_| self.rng.random_ratio(1, 3));
        TxnOp::put(key, value, Some(PutOptions::new().with_lease(lease.unwrap_or_default())))
    }

    /// A call may fail while its member is killed.
    async fn step(&mut self, client: &mut Client) -> Result<(), etcd_client::Error> {
        let key = self.key();
        let operations = match self.rng.random_range(0..100) {
            0..3 => {
                let ttl = self.rng.random_range(3_600..7_200);
                self.leases.insert(client.lease_grant(ttl, None).await?.id(), (ttl, false));
                return Ok(());
            }
            3..5 => {
                let Some((id, lease)) = self.leases.iter_mut().find(|(_, lease)| !lease.1) else {
                    return Ok(());
                };
                lease.1 = true;
                return client.lease_revoke(*id).await.map(drop);
            }
            5..8 => vec![TxnOp::delete(&key[..4], Some(DeleteOptions::new().with_prefix()))],
            8..20 => vec![TxnOp::delete(key.clone(), None)],
            20..40 => {
                let puts = (0..self.rng.random_range(2..20))
                    .map(|n| self.put(format!("{key}/{n}")))
                    .collect::<Vec<_>>();
                [vec![TxnOp::delete(key.clone(), None)], puts].concat()
            }
            _ => vec![self.put(key.clone())],
        };
        let txn = Txn::new().when([Compare::version(key, CompareOp::Less, 5)]).and_then(operations);
        client.txn(txn).await.map(drop)
    }
}

async fn revision(client: &mut Client) -> i64 {
    let read = async || client.get("none", None).await.map_err(|error| error.to_string());
    eventually("the cluster serves", PATIENCE, read).await.unwrap().header().unwrap().revision()
}

async fn restores_equal_reads(minor: &str) {
    let mut store = Store::start(false).await;
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = number("SEED").unwrap_or_else(rand::random);
    println!("SEED={seed}");
    let mut work = Workload { rng: StdRng::seed_from_u64(seed), leases: BTreeMap::new() };
    let mut servers = ["a", "b", "c"].map(|name| Server::new(version(minor), name, &[]));
    let all = servers.each_ref().map(Server::itself).join(",");
    servers.iter_mut().for_each(|server| server.spawn("new", &all));
    // The first member is never killed. The recorder prefers a follower.
    servers[0].until("serves", Probe::serves).await;
    let (mut client, place) = (servers[0].raw().await, packed_for(store.at("prod"), &["old"]));
    let mut recorder = Recorder::start(&servers.each_ref(), &place);
    let mut recorded = stored(&recorder.reaches(1).await);
    save_base(&servers[0], &place, "0");

    let wanted = number("RESTORES").unwrap_or(3) as usize;
    let sampled = rand::seq::index::sample(&mut work.rng, STEPS, wanted).into_vec();
    // Revision 1 is the empty store. Chance would seldom choose it.
    let mut reads = vec![(1, Vec::new())];
    for step in 0..STEPS {
        let _ = work.step(&mut client).await;
        if sampled.contains(&step) {
            let revision = revision(&mut client).await;
            let at = async || read(&client, revision).await.map_err(|error| error.to_string());
            reads.push((revision, eventually("a read", PATIENCE, at).await.unwrap()));
        }
        if step % 40 != 20 {
            continue;
        }
        // The history that the store has, and no more: anything else is a gap.
        let _ = client.compact(recorded, Some(CompactionOptions::new().with_physical())).await;
        match work.rng.random_range(0..4) {
            0 => recorder.kill().await,
            1 => store.store.kill().await.unwrap(),
            2 => {
                let member = &mut servers[work.rng.random_range(1..3)];
                member.kill();
                member.spawn("existing", &all);
                member.until("serves", Probe::serves).await;
            }
            _ => {}
        }
        if step % 80 == 60 {
            store.store.restart().await.unwrap();
            recorded = stored(&recorder.reaches(revision(&mut client).await).await);
        }
        if step == 300 {
            save_base(&servers[0], &place, "1");
        }
    }
    store.store.restart().await.unwrap();
    let last = revision(&mut client).await;
    let report = recorder.reaches(last).await;
    assert_eq!(report.recorded.len(), 1, "there is a gap: {report:?}");
    reads.push((last, read(&client, 0).await.unwrap()));

    for (revision, expected) in reads {
        let target = if revision == last { "latest".to_owned() } else { revision.to_string() };
        let server = restored(version(minor), &place, &target).await.unwrap();
        let mut copy = server.raw().await;
        assert!(read(&copy, 0).await.unwrap() == expected, "revision {revision} differs");
        for lease in expected.iter().map(|pair| pair.5).filter(|lease| *lease != 0) {
            let (granted, revoked) = work.leases[&lease];
            let ttl = copy.lease_time_to_live(lease, None).await.unwrap().granted_ttl();
            assert!(
                ttl == granted || revoked && ttl == UNKNOWN_TTL,
                "lease {lease} has {ttl} s, not {granted}"
            );
        }
        // Makes bbolt rebalance the whole tree.
        let emptied = copy.delete("", Some(DeleteOptions::new().with_all_keys())).await.unwrap();
        let _ = copy
            .compact(emptied.header().unwrap().revision(), Some(CompactionOptions::new().with_physical()))
            .await;
        assert!(read(&copy, 0).await.unwrap().is_empty());
    }

    // `snapshot status` runs bbolt's own check.
    let (folder, mut settings) = (Folder::new(), Settings::new(place.store.clone(), Environment::default()));
    place.variables.iter().for_each(|(name, value)| settings.environment.set(name, value));
    settings.private_keys = Some(PrivateKeys { place: key("old"), text: std::fs::read(key("old")).unwrap() });
    let (file, latest) = (folder.0.join("out.db"), etcd_operator_backup::parse_target("latest").unwrap());
    etcd_operator_backup::export(&settings, latest, &file).await.unwrap();
    let status =
        Command::new(servers[0].beside("etcdutl")).args(["snapshot", "status"]).arg(file).output().unwrap();
    assert!(status.status.success(), "{status:?}");

    save_base(&servers[0], &place, "2");
    for (previous, name) in [("0", "1"), ("1", "2"), ("0", "2")] {
        let place = place.with_keys(key("old"));
        let said =
            verify(minor, &place, name, |task| task.previous_file = Some(place.file(previous))).unwrap();
        assert!(said.contains("with the hash that the cluster computed"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_of_etcd_3_6_equal_reads() {
    restores_equal_reads("3.6").await;
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn restores_of_etcd_3_5_equal_reads() {
        restores_equal_reads("3.5").await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn restores_of_etcd_3_7_equal_reads() {
        restores_equal_reads("3.7").await;
    }
}
