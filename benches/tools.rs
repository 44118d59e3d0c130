//! The agent's snapshot and restore beside etcdctl and etcdutl, all as processes of this machine.
//!
//! Part of `make bench-data`. `GIB` sets the size of the database (4). With `BENCH_TLS=0`, the object store has no TLS.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use crate::support::{
    number,
    report::Table,
    rig::{Rig, tool},
    say,
};
use etcd_operator_task::Task;
use etcd_operator_test_support::agent::{Place, volume};
use etcd_operator_testbed::{Context as _, Error, Result};
use tokio::process::Command;

async fn timed(command: &mut Command) -> Result<Duration> {
    let since = Instant::now();
    let output = command.stdout(Stdio::null()).output().await.context("starting a program")?;
    output
        .status
        .success()
        .then(|| since.elapsed())
        .ok_or_else(|| Error::new(String::from_utf8_lossy(&output.stderr)))
}

pub(crate) async fn bench() -> Result<Table> {
    let (mut table, rig) = (Table::default(), Rig::open(number("BENCH_TLS", 1) != 0).await?);
    let (mut etcd, mut client) = rig.etcd("source").await?;
    say("filling …");
    for n in 0..number("GIB", 4) * 8_192 {
        client.put(format!("key/{n}"), vec![b'x'; 128_000], None).await.context("filling")?;
    }
    let shell = async |script: &str| {
        timed(Command::new("sh").args(["-ec", script]).current_dir(rig.folder.path())).await
    };
    let agent = async |task: Task| timed(&mut rig.agent(&task)).await;
    let save = |place: &Place| Task::Snapshot(place.snapshot(rig.ports[0], "ours", "1"));
    let (in_bucket, on_volume) = (Place::new(rig.place.store.clone()), volume(rig.folder.path(), ""));
    let start = async || {
        let since = Instant::now();
        let (mut etcd, took) = (rig.etcd("copy").await?.0, since.elapsed());
        etcd.kill().await.context("ending etcd").map(|()| took)
    };
    let mut compare = |what: &str, most: f64, ours: Duration, theirs: Duration| {
        table.time(what, most * theirs.as_secs_f64(), ours);
        table.note(format!(
            "{what}: {:.2} times the {theirs:.1?} of etcd's tools",
            ours.div_duration_f64(theirs)
        ));
    };

    // Each step begins without dirty pages.
    say("saving …");
    shell("sync").await?;
    let theirs = shell(&format!(
        "'{}' --endpoints {} snapshot save theirs.db",
        tool("etcdctl").display(),
        rig.ports[0]
    ))
    .await?;
    shell("rm theirs.db; sync").await?;
    compare("snapshot to a bucket", 1.0, agent(save(&in_bucket)).await?, theirs);
    shell("rm data/*/ours.db; sync").await?;
    compare("snapshot to a volume", 1.1, agent(save(&on_volume)).await?, theirs);
    etcd.kill().await.context("ending etcd")?;

    say("restoring …");
    shell("rm -r source; sync").await?;
    let restore = format!(
        "cp ours.db theirs.db; '{}' snapshot restore theirs.db --data-dir copy",
        tool("etcdutl").display()
    );
    let theirs = shell(&restore).await? + start().await?;
    shell("rm -r theirs.db copy/*; sync").await?;
    let ours = agent(Task::Restore(on_volume.at("ours.db").restore(rig.member("copy")))).await?;
    compare("restore until serving", 1.0, ours + start().await?, theirs);
    Ok(table)
}
