//! A release crashes in the middle of a change, and today's operator finishes it.

use etcd_operator_api::EtcdMember;
use etcd_operator_testbed::eventually;
use futures::future::join_all;
use kube::ResourceExt as _;
use kube::api::DeleteParams;
use serde_json::{Value, json};

use super::{Release, Restarts, rests};
use crate::slow::operation_failpoints::defragmented;
use crate::support::converged::check;
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, apply_crds, etcd, snapshots, spec};

enum Request {
    Create,
    Edit(Value),
    Replace,
    Shrink,
    Defragment,
    PeerTls,
}

struct Change {
    name: &'static str,
    request: Request,
    failpoint: &'static str,
    /// Voters before and after.
    voters: [u8; 2],
    /// New Pods for each member, by both operators together.
    restarts: usize,
}

fn changes() -> Vec<Change> {
    let change =
        |name, request, failpoint, voters, restarts| Change { name, request, failpoint, voters, restarts };
    let replicas = |n: u8| Request::Edit(json!({"replicas": n}));
    vec![
        change("form", Request::Create, "create-pod:after", [0, 2], 0),
        change("add", replicas(2), "member-add:after", [1, 2], 0),
        change("promote", replicas(3), "member-promote:before", [1, 3], 0),
        change("remove", replicas(1), "member-remove:after", [3, 1], 0),
        change("replace", Request::Replace, "member-add:after", [3, 3], 0),
        // One member has its new Pod, one is evicted, and one still has its old Pod.
        change("roll", Request::Edit(json!({"options": {"maxWals": 4}})), "evict-pod:after@2", [3, 3], 1),
        change("upgrade", Request::Edit(json!({"version": "3.7.5"})), "evict-pod:after@2", [3, 3], 1),
        change("defrag", Request::Defragment, "defragment:after", [2, 2], 0),
        change("peer-tls", Request::PeerTls, "member-update:after", [3, 3], 3),
        // A shrink ends with one rolling restart that lowers the quota.
        change("shrink", Request::Shrink, "member-remove:after", [3, 3], 1),
    ]
}

/// Lets the release work on the change until its failpoint.
async fn begin(release: &Release, scene: &mut Scene, change: &Change) -> (Restarts, Option<Writer>) {
    let [before, after] = change.voters;
    let mut writer = None;
    if before > 0 {
        release.start(scene, "").await;
        scene.create(&spec::to_upgrade("db", before.into(), "3.6.18")).await;
        rests(scene, "db", before.into()).await;
        writer = Some(Writer::start(scene, "db").await);
    }
    let restarts = Restarts::watch(scene).await;
    release.start(scene, change.failpoint).await;
    match &change.request {
        Request::Create => drop(scene.cluster("db", after.into()).await),
        Request::Edit(spec) => drop(scene.edit("db", json!({ "spec": spec })).await),
        Request::PeerTls => {
            drop(scene.edit("db", json!({"spec": {"tls": {"peer": {"selfSigned": {}}}}})).await)
        }
        Request::Shrink => drop(scene.edit("db", json!({"spec": {"storage": {"size": "700Mi"}}})).await),
        Request::Defragment => snapshots::defrag(scene, "db", "all").await,
        Request::Replace => {
            let first = scene.members().await[0].name_any();
            scene.api::<EtcdMember>().delete(&first, &DeleteParams::default()).await.unwrap();
        }
    }
    let status = scene.operator.take().unwrap().wait(LIMIT).await.unwrap();
    assert!(scene.operator_log().contains("reached, aborting"), "{}: it ended with {status}", change.name);
    (restarts, writer)
}

async fn finish(mut scene: Scene, change: &Change, (restarts, writer): (Restarts, Option<Writer>)) {
    let voters = change.voters[1].into();
    scene.start(&[]).await;
    if matches!(change.request, Request::Defragment) {
        defragmented(&scene, 2).await;
    }
    if matches!(change.request, Request::Shrink) {
        rests(&scene, "db", voters).await;
    }
    if matches!(change.request, Request::PeerTls) {
        // `check` expects the same scheme on both ports.
        rests(&scene, "db", voters).await;
        let list = eventually("a member list", LIMIT, async || etcd::list(&scene, "db").await).await.unwrap();
        let mut urls = list.members.iter().flat_map(|member| &member.peer_urls);
        assert!(urls.all(|url| url.starts_with("https:")), "{list:?}");
    } else {
        // Not `converged`, which trusts the status: the release may have crashed before it reported the change.
        eventually(change.name, LIMIT, async || check(&scene, "db", voters).await).await.unwrap();
    }
    let left = match change.request {
        Request::Replace => 1,
        Request::Shrink => change.voters[0],
        _ => change.voters[0].saturating_sub(change.voters[1]),
    };
    restarts.check(&scene, "db", change.restarts, left.into()).await;
    if let Some(writer) = writer {
        writer.finish(&scene).await;
    }
    scene.finish().await;
}

#[tokio::test]
async fn each_change_is_finished_with_no_lost_write_and_no_second_restart() {
    let release = Release::last();
    // All at once would starve the members of a small machine.
    for changes in changes().chunks(5) {
        let mut scenes = release.scenes(&Vec::from_iter(changes.iter().map(|change| change.name))).await;
        let begun = scenes.iter_mut().zip(changes).map(|(scene, change)| begin(&release, scene, change));
        let begun = join_all(begun).await;
        apply_crds(&scenes[0].testbed).await;
        let all = scenes.into_iter().zip(changes).zip(begun);
        join_all(all.map(|((scene, change), begun)| finish(scene, change, begun))).await;
    }
}
