//! Recovery from permanent quorum loss from a chosen member: what is restored, what is refused, and an operator crash at each
//! step.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdMember, RecoveryPhase, RecoveryStatus, conditions, labels, names};
use etcd_operator_testbed::{Partition, eventually, object};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt as _;
use kube::api::DeleteParams;

use crate::support::converged::{converged, wait_condition, wait_condition_within};
use crate::support::history::History;
use crate::support::identity::{gone, identities, pod};
use crate::support::{
    LIMIT, SETTLE, Scene, data_dir, etcd, failpoint_chain, membership_log, snapshots, spec, tls,
};

/// Longer than the pause between two looks at a cluster for which there is nothing to do.
const QUIET: Duration = Duration::from_secs(35);

/// Members of the cluster by name, the leader last.
pub(crate) async fn members(scene: &Scene, cluster: &str) -> Vec<String> {
    let (leader, _) = etcd::leader(scene, cluster).await.unwrap();
    let mut names: Vec<String> = scene.members().await.iter().map(EtcdMember::name_any).collect();
    names.retain(|name| name.starts_with(&format!("{cluster}-")) && *name != leader);
    names.push(leader);
    names
}

async fn put(scene: &Scene, cluster: &str, key: &str, value: &str) {
    etcd::ask(scene, cluster, &["put", key, value]).await.unwrap();
}

/// What the cluster holds under this key, decoded no further than etcdctl's JSON.
async fn holds(scene: &Scene, cluster: &str, key: &str) -> bool {
    let found = etcd::ask(scene, cluster, &["get", key]).await.unwrap();
    found["kvs"].as_array().is_some_and(|kvs| !kvs.is_empty())
}

/// The volumes of these members are lost with their Pods, all at once.
pub(crate) async fn lose(scene: &Scene, cluster: &str, victims: &[String]) {
    // One by one, the first would be replaced before the second is lost.
    scene.annotate(cluster, labels::RECONCILE_PAUSED, Some("true")).await;
    wait_condition(scene, cluster, [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
    for name in victims {
        let now = DeleteParams::default().grace_period(0);
        scene.api::<PersistentVolumeClaim>().delete(&names::pvc(name), &now).await.unwrap();
        scene.api::<Pod>().delete(name, &now).await.unwrap();
    }
    wait_condition(scene, cluster, [conditions::AVAILABLE, "False", "QuorumLost", ""]).await;
    scene.annotate(cluster, labels::RECONCILE_PAUSED, None).await;
    wait_condition(scene, cluster, [conditions::DEGRADED, "True", "VolumeMissing", "no member is replaced"])
        .await;
}

pub(crate) async fn recover(scene: &Scene, cluster: &str, request: &str) {
    scene.annotate(cluster, labels::RECOVER_FROM, Some(request)).await;
}

/// Waits for the end of a recovery.
pub(crate) async fn recovered(scene: &Scene, cluster: &str) -> RecoveryStatus {
    let over = |cluster: Option<&EtcdCluster>| {
        let recovery = cluster.and_then(|c| c.status.as_ref()?.recovery.clone());
        let over = recovery.as_ref().is_some_and(|r| r.phase == RecoveryPhase::Recovered);
        if over {
            Ok(recovery)
        } else {
            Err(format!("{:?}", cluster.map(crate::support::converged::message)))
        }
    };
    object(scene.api::<EtcdCluster>(), cluster, "recovered", LIMIT, over).await.unwrap().expect("just seen")
}

async fn refused(scene: &Scene, cluster: &str, request: &str, message: &str) {
    recover(scene, cluster, request).await;
    wait_condition(scene, cluster, [conditions::SPEC_WARNINGS, "True", "RecoveryRefused", message]).await;
}

/// Waits for an Event with this reason on the cluster.
async fn told(scene: &Scene, cluster: &str, reason: &str) {
    let tells = |e: &Event| {
        e.reason.as_deref() == Some(reason)
            && e.regarding.as_ref().is_some_and(|r| r.name.as_deref() == Some(cluster))
    };
    scene.wait_all(&format!("the Event {reason}"), |all| all.iter().any(tells)).await;
}

/// Whether this Pod was made to run once with the flag.
fn is_flagged(pod: &Pod) -> bool {
    let args = pod.spec.iter().flat_map(|s| &s.containers).flat_map(|c| c.args.iter().flatten());
    args.into_iter().any(|arg| arg == "--force-new-cluster=true")
}

/// The IDs of the members that are lost, which etcd itself removes as it starts with the flag.
async fn ids(scene: &Scene, names: &[String]) -> Vec<String> {
    let all = identities(scene).await;
    names.iter().filter_map(|name| all[name][1].clone()).collect()
}

async fn comes_back(version: &str) {
    let (mut scene, name) = (Scene::without_operator("recover").await, "db");
    let _store = snapshots::prepare(&scene).await;
    scene.start(&[snapshots::IMAGE]).await;
    scene.create(&spec::cluster_with(name, 3, |spec| spec.version = version.to_owned())).await;
    let id = converged(&scene, name, 3, LIMIT).await.status_or_default().cluster_id;
    put(&scene, name, "kept", "1").await;
    let before = identities(&scene).await;
    let all = members(&scene, name).await;
    let [first, second, survivor] = all.as_slice() else { panic!("{all:?}") };
    lose(&scene, name, &[first.clone(), second.clone()]).await;
    let strangers = ids(&scene, &[first.clone(), second.clone()]).await;

    let pods = History::<Pod>::start(scene.api()).await;
    let asked = Instant::now();
    recover(&scene, name, survivor).await;
    let recovery = recovered(&scene, name).await;
    println!("{name}: it serves again {:?} after it was asked for", asked.elapsed());
    assert_eq!((recovery.survivor.as_str(), recovery.request.as_str()), (&**survivor, &**survivor));
    assert_eq!(BTreeSet::from_iter(&recovery.others), BTreeSet::from([first, second]));
    assert!(recovery.term.is_some() && recovery.index.is_some() && recovery.ended.is_some());
    let after = converged(&scene, name, 3, LIMIT).await;
    println!("{name}: three voters {:?} after it was asked for", asked.elapsed());
    assert_eq!(after.status_or_default().cluster_id, id, "it is the same cluster");
    assert!(holds(&scene, name, "kept").await, "what was acknowledged is there");
    assert_eq!(recovery.revision_not_raised, None);
    let new = etcd::ask(&scene, name, &["put", "new", "1"]).await.unwrap();
    assert!(new["header"]["revision"].as_i64() > Some(1_000_000_000), "{new}");
    // The put needed only two members.
    let same = async || etcd::same_data_everywhere(&scene, name).await;
    eventually("the same data on every member", SETTLE, same).await.unwrap();

    let now = identities(&scene).await;
    assert_eq!(now[survivor], before[survivor], "the survivor is the same member on the same volume");
    assert!(!now.contains_key(first) && !now.contains_key(second));
    let flagged: BTreeSet<_> =
        pods.all().iter().filter(|s| is_flagged(&s.object)).filter_map(|s| s.object.uid()).collect();
    assert_eq!(flagged.len(), 1, "the flag is given once: {flagged:?}");
    let one = pods.first(is_flagged).unwrap();
    let spec = one.object.spec.unwrap();
    assert_eq!(spec.restart_policy.as_deref(), Some("Never"));
    let args = spec.containers[0].args.clone().unwrap();
    for (kind, port) in [("peer", 2380), ("client", 2379)] {
        let flag = format!("--listen-{kind}-urls={}://127.0.0.1:{port}", tls::scheme().as_str());
        assert!(args.contains(&flag), "{args:?}");
    }
    told(&scene, name, "Recovering").await;
    told(&scene, name, "Recovered").await;
    let strangers: Vec<&str> = strangers.iter().map(String::as_str).collect();
    membership_log::check_cluster(&scene, name, &strangers).unwrap();
    // The annotations stand, and never act again.
    let count = scene.count().await;
    tokio::time::sleep(QUIET).await;
    assert_eq!(identities(&scene).await, now);
    scene.already_count(count).await;
    scene.finish().await;
}

/// The steps of a recovery from the moment at which it is asked for, as far as each is reached once.
const STEPS: [&str; 10] = [
    "cluster-status:after",
    "delete-pod:before",
    "delete-pod:after",
    "delete-member:before",
    "delete-member:after",
    "create-pod:before",
    "create-pod:after",
    "delete-pod:after",
    "create-pod:after",
    "delete-pvc:after",
];

#[tokio::test]
async fn a_recovery_outlives_an_operator_that_dies_at_each_of_its_steps() {
    let mut scene = Scene::new("stubborn").await;
    scene.cluster("db", 3).await;
    let id = converged(&scene, "db", 3, LIMIT).await.status_or_default().cluster_id;
    put(&scene, "db", "kept", "1").await;
    let all = members(&scene, "db").await;
    let [first, second, survivor] = all.as_slice() else { panic!("{all:?}") };
    let before = identities(&scene).await[survivor].clone();
    // Their Pods stay, and their etcds end again and again: they have to be fenced.
    scene.annotate("db", labels::RECONCILE_PAUSED, Some("true")).await;
    wait_condition(&scene, "db", [conditions::PROGRESSING, "False", "ReconcilePaused", ""]).await;
    let strangers = ids(&scene, &[first.clone(), second.clone()]).await;
    data_dir::wipe_all(&[first.clone(), second.clone()]);
    wait_condition(&scene, "db", [conditions::AVAILABLE, "False", "QuorumLost", ""]).await;
    scene.annotate("db", labels::RECONCILE_PAUSED, None).await;
    let message = "no member is replaced";
    wait_condition_within(&scene, "db", [conditions::DEGRADED, "True", "DataDirectoryEmpty", message], LIMIT)
        .await;
    scene.stop().await;

    let pods = History::<Pod>::start(scene.api()).await;
    // This operator has no image, so it cannot raise the revision.
    recover(&scene, "db", &format!("{survivor} force allow-old-revision")).await;
    let steps: Vec<String> = STEPS.map(str::to_owned).to_vec();
    failpoint_chain::run(&mut scene, &steps, "db", 3).await;
    let is_same = |cluster: &EtcdCluster| cluster.status_or_default().cluster_id == id;
    let recovery =
        scene.already("db", "the same cluster ID", is_same).await.status_or_default().recovery.unwrap();
    assert_eq!(recovery.phase, RecoveryPhase::Recovered);
    assert!(recovery.revision_not_raised.is_some_and(|why| why.contains("--operator-image")));
    assert!(holds(&scene, "db", "kept").await);
    assert_eq!(identities(&scene).await[survivor], before);
    // While the flag was given nobody else had a Pod.
    let mut there = BTreeSet::new();
    for seen in pods.all() {
        let name = seen.object.name_any();
        if seen.gone {
            there.remove(&name)
        } else {
            there.insert(name.clone())
        };
        if is_flagged(&seen.object) && !seen.gone {
            assert_eq!(there, BTreeSet::from([survivor.clone()]), "Pods beside the flag");
        }
    }
    gone(&scene, first).await;
    gone(&scene, second).await;
    let strangers: Vec<&str> = strangers.iter().map(String::as_str).collect();
    membership_log::check(&scene, &strangers);
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_cluster_of_3_6_comes_back_from_the_member_that_is_named_and_grows_again() {
        comes_back("3.6.18").await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_cluster_of_3_5_comes_back_from_the_member_that_is_named_and_grows_again() {
        comes_back("3.5.37").await;
    }

    #[tokio::test]
    async fn a_cluster_of_3_7_comes_back_from_the_member_that_is_named_and_grows_again() {
        comes_back("3.7.5").await;
    }

    #[tokio::test]
    async fn a_request_is_refused_while_it_is_wrong_and_loses_nothing() {
        let scene = Scene::new("norecover").await;
        scene.cluster("db", 5).await;
        converged(&scene, "db", 5, LIMIT).await;
        let all = members(&scene, "db").await;
        let [a, b, c, behind, ahead] = all.as_slice() else { panic!("{all:?}") };
        refused(&scene, "db", behind, "hold a quorum").await;

        // One member misses what the others are told, and then only two of five are left. A member that starts without a
        // quorum answers nobody, so it is cut off and not stopped. It stays cut off from the other one until it was
        // refused: that one was the leader, and what waits in its queues would be taken even after it is none any more.
        let cut_off = scene.api::<Pod>().get(behind).await.unwrap();
        let cut_off = cut_off.status.and_then(|s| s.pod_ip).expect("an address");
        let partition = Partition::of(&cut_off).unwrap();
        for n in 0..20 {
            put(&scene, "db", &format!("late/{n}"), "1").await;
        }
        let victims = [a.clone(), b.clone(), c.clone()];
        let strangers = ids(&scene, &victims).await;
        lose(&scene, "db", &victims).await;
        let before = (identities(&scene).await, pod(&scene, behind).await, pod(&scene, ahead).await);
        // The request of before still stands, in the same words.
        tokio::time::sleep(QUIET).await;
        wait_condition(&scene, "db", [conditions::SPEC_WARNINGS, "True", "RecoveryRefused", "hold a quorum"])
            .await;
        refused(&scene, "db", "db-nobody", "there is no member db-nobody").await;
        refused(&scene, "db", a, "is lost").await;
        let message = format!("Name {ahead}");
        refused(&scene, "db", &format!("{behind} please"), &message).await;
        told(&scene, "db", "RecoveryRefused").await;
        let now = (identities(&scene).await, pod(&scene, behind).await, pod(&scene, ahead).await);
        assert_eq!(now, before, "a request that is refused changes nothing");

        partition.heal().unwrap();
        recover(&scene, "db", ahead).await;
        // This operator has no image, so it cannot raise the revision.
        let waits = [conditions::PROGRESSING, "True", "Recovering", "the revision cannot be raised"];
        wait_condition_within(&scene, "db", waits, LIMIT).await;
        recover(&scene, "db", &format!("{ahead} force allow-old-revision")).await;
        assert!(recovered(&scene, "db").await.revision_not_raised.is_some());
        converged(&scene, "db", 5, LIMIT).await;
        for n in 0..20 {
            assert!(holds(&scene, "db", &format!("late/{n}")).await, "late/{n} was acknowledged");
        }
        let mut strangers = strangers;
        strangers.extend(before.0[behind][1].clone());
        let strangers: Vec<&str> = strangers.iter().map(String::as_str).collect();
        membership_log::check(&scene, &strangers);
        scene.finish().await;
    }
}
