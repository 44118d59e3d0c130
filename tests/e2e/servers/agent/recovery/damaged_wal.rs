//! A survivor whose WAL cannot be replayed onto its database.

use std::{
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use etcd_client::ResponseHeader;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use rustix::process::{Pid, Signal, kill_process_group};

use super::*;

const OLDER_WAL: &str = "rm -r data/member/wal && cp -a older-wal data/member/wal";

/// The last copy of a cluster's data, whose etcd was killed.
struct LastCopy {
    minor: &'static str,
    server: Server,
    header: ResponseHeader,
    keys: String,
}

async fn all_keys(server: &Server) -> Result<String, String> {
    let all = GetOptions::new().with_all_keys().with_serializable();
    let all = server.raw().await.get("", Some(all)).await.map_err(|error| error.to_string())?;
    Ok(format!("{:?}", all.kvs()))
}

impl LastCopy {
    /// Beside its data are `older-wal`, which lacks 100 writes and a learner, and `older-db`, which lacks the last write.
    async fn new(minor: &'static str, flags: &[&str]) -> Self {
        let mut server = Server::seed(version(minor), flags).await;
        let mut lost = join(&server, minor, "b", false).await;
        lost.until("serves", Probe::serves).await;
        fill(&server, 150).await;
        shell(server.dir(), "mkdir older-wal && cp --sparse=always data/member/wal/*.wal older-wal");
        let mut client = server.raw().await;
        for n in 0..100 {
            client.put(format!("later/{n}"), "1", None).await.unwrap();
        }
        let url = format!("http://{}", etcd_operator_testbed::reserve_port([127, 0, 0, 1]).unwrap());
        let learner = || Some(MemberAddOptions::new().with_is_learner());
        let add = async || {
            let added = server.raw().await.member_add([url.clone()], learner()).await;
            added.map_err(|error| error.to_string())
        };
        // etcd adds no member in the first seconds of a connection.
        eventually("it is added", Duration::from_secs(60), add).await.unwrap();
        // A hash commits the database.
        client.hash().await.unwrap();
        shell(server.dir(), "cp data/member/snap/db older-db");
        client.put("last", "1", None).await.unwrap();
        // The log records a commit only with the next entry.
        client.delete("none", None).await.unwrap();
        let header = client.hash().await.unwrap().header().unwrap().clone();
        let keys = all_keys(&server).await.unwrap();
        server.kill();
        lost.kill();
        shell(server.dir(), "rm -f data/member/wal/*.tmp && mv data killed");
        Self { minor, server, header, keys }
    }

    /// Puts the data back as etcd has left it, and runs `script` beside it.
    fn damage(&mut self, script: &str) {
        self.server.kill();
        shell(self.server.dir(), &format!("rm -rf data && cp -a --sparse=always killed data && {script}"));
    }

    fn wal(&self) -> PathBuf {
        self.server.data().join(format!("member/wal/{0:016x}-{0:016x}.wal", 0))
    }

    /// Where the WAL has this key.
    fn offset_of(&self, key: &str) -> (Vec<u8>, usize) {
        let wal = fs::read(self.wal()).unwrap();
        let at = wal.windows(key.len()).position(|bytes| bytes == key.as_bytes()).unwrap();
        (wal, at)
    }

    fn agent(&self) -> Command {
        agent(&self.server, Some(format!("{:016x}", self.header.cluster_id())))
    }

    /// Recovers, and checks that the member serves alone, with its IDs and all keys. Returns the agent's log, and whether it
    /// has repaired the WAL.
    async fn recover(&mut self, fault: &str) -> (String, bool) {
        let (case, Attempt { output, outcome }) =
            (format!("etcd {}, {fault}", self.minor), Attempt::run(self.agent()));
        let log = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        assert!(output.status.success(), "{case}: {log}");
        let Some(Outcome::Raised { has_repaired_wal, .. }) = outcome else { panic!("{case}: {outcome:?}") };
        self.server.spawn("existing", &self.server.itself());
        self.server.until("serves", Probe::serves).await;
        assert!(all_keys(&self.server).await.unwrap() == self.keys, "{case}: the keys differ");
        let status = self.server.raw().await.status().await.unwrap();
        let ids = |header: &ResponseHeader| (header.cluster_id(), header.member_id());
        assert_eq!(ids(status.header().unwrap()), ids(&self.header), "{case}");
        assert!(status.header().unwrap().revision() > 1_000_000_000, "{case}");
        let list = member_list(&self.server);
        assert_eq!(list.lines().count(), 1, "{case}: {list}");
        (log, has_repaired_wal)
    }

    async fn takes_a_new_member(&self) {
        let new = join(&self.server, self.minor, "c", true).await;
        self.server.raw().await.put("after", "1", None).await.unwrap();
        let wanted = all_keys(&self.server).await.unwrap();
        let agrees =
            async || if all_keys(&new).await? == wanted { Ok(()) } else { Err("other keys".to_owned()) };
        eventually("it has all keys", Duration::from_secs(60), agrees).await.unwrap();
    }
}

fn member_list(server: &Server) -> String {
    let mut etcdctl = Command::new(server.beside("etcdctl"));
    let output = etcdctl.arg(format!("--endpoints={}", server.client)).args(["member", "list"]).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_ahead_of_its_wal_keeps_all_of_its_data() {
    for minor in super::super::server::minors() {
        let mut copy = LastCopy::new(minor, &[]).await;
        copy.damage(OLDER_WAL);
        let (log, has_repaired_wal) = copy.recover("an older WAL").await;
        assert!(log.contains("the WAL ends before the database") && has_repaired_wal, "{log}");
        assert!(!copy.server.data().join("member/wal.replaced").exists());
        copy.takes_a_new_member().await;

        copy.damage(OLDER_WAL);
        let (database, wal) = (copy.server.data().join("member/snap/db"), fs::read(copy.wal()).unwrap());
        let mut pages = fs::read(&database).unwrap();
        let has_key = |page: &&mut [u8]| page.windows(8).any(|bytes| bytes == b"later/50");
        pages.chunks_mut(4_096).filter(has_key).for_each(|page| page.fill(0));
        fs::write(database, pages).unwrap();
        let failed = Attempt::run(copy.agent());
        assert!(failed.message().is_err() && failed.cause() == Some(Cause::AfterWalRepair), "{failed:?}");
        let kept = copy.server.data().join("member/wal.replaced").join(copy.wal().file_name().unwrap());
        assert!(fs::read(kept).unwrap() == wal, "the WAL outlasts a database that is damaged too");
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_damage_to_the_wal_costs_a_write_that_the_database_or_the_rest_of_the_wal_has() {
        for minor in ["3.5", "3.6", "3.7"] {
            let mut copy = LastCopy::new(minor, &["--snapshot-count=100"]).await;
            // Its commit index is behind the database, because etcd writes the hard state only with the next entry.
            copy.damage("true");
            assert!(!copy.recover("a whole WAL").await.1, "it is repaired");
            for (fault, script) in [
                ("no WAL", "rm -r data/member/wal"),
                ("no raft snapshot", "rm data/member/snap/*.snap && cp older-db data/member/snap/db"),
                ("a crash between the renames", "cd data/member && mv wal wal.damaged && mkdir wal.new"),
            ] {
                copy.damage(script);
                copy.recover(fault).await;
            }

            copy.damage("true");
            let (wal, at) = copy.offset_of("later/77");
            fs::write(copy.wal(), &wal[..at]).unwrap();
            copy.recover("a WAL that ends within a record").await;

            copy.damage("cp older-db data/member/snap/db");
            let (mut wal, at) = copy.offset_of("later/77");
            wal[at] ^= 1;
            fs::write(copy.wal(), wal).unwrap();
            copy.recover("a damaged record before entries that only the WAL has").await;
            assert!(copy.server.data().join("member/wal.damaged").is_dir(), "damage may hide entries");

            // An earlier repair has kept a WAL.
            copy.damage("cp older-db data/member/snap/db && cp -a older-wal data/member/wal.damaged");
            let (mut wal, at) = copy.offset_of("later/10");
            wal[at / 512 * 512..][..512].fill(0);
            fs::write(copy.wal(), wal).unwrap();
            assert!(copy.recover("a sector of zeros").await.0.contains("wal.damaged.2 has what is left"));
            shell(copy.server.dir(), "diff -r older-wal data/member/wal.damaged");

            // As in a Pod without the agent.
            copy.damage(OLDER_WAL);
            let flags = copy.agent().get_args().skip(2).map(ToOwned::to_owned).collect::<Vec<_>>();
            assert!(!Command::new(copy.server.beside("etcd")).args(flags).output().unwrap().status.success());
            copy.recover("after etcd has run with --force-new-cluster").await;
            copy.takes_a_new_member().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_agent_that_is_killed_at_any_time_leaves_the_data_for_the_next_one() {
        let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
        println!("SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        for minor in ["3.5", "3.6", "3.7"] {
            let mut copy = LastCopy::new(minor, &["--snapshot-count=100"]).await;
            copy.damage(OLDER_WAL);
            let began = Instant::now();
            assert!(copy.agent().output().unwrap().status.success());
            let whole = began.elapsed();
            for round in 0..3 {
                copy.damage(OLDER_WAL);
                for _ in 0..4 {
                    let mut agent = copy.agent();
                    agent.process_group(0).stdout(Stdio::null()).stderr(Stdio::null());
                    let mut agent = agent.spawn().unwrap();
                    // Most often early, when the agent repairs the WAL.
                    tokio::time::sleep(whole.mul_f64(random.random::<f64>().powi(3 - round))).await;
                    let _ = kill_process_group(Pid::from_child(&agent), Signal::KILL);
                    agent.wait().unwrap();
                    // The end of a container waits for its etcd too.
                    shell(copy.server.dir(), "flock data/member/snap/db true");
                }
                copy.recover("after four agents were killed").await;
            }
        }
    }
}
