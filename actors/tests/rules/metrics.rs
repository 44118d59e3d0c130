//! Metrics agree with the status, a deleted cluster leaves no series, and cardinality stays as documented.

use std::collections::{BTreeMap, BTreeSet};

use etcd_operator_actors::Metric;
use etcd_operator_api::labels;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Fields as _, Kind, World, secs};

/// Series by the name of their metric, without those of histograms' buckets.
fn series(world: &World) -> BTreeMap<String, BTreeSet<String>> {
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for line in world.metrics().lines().filter(|line| !line.starts_with('#')) {
        let series = line.rsplit_once(' ').unwrap().0;
        let name = series.split('{').next().unwrap();
        if !name.ends_with("_bucket") {
            found.entry(name.to_owned()).or_default().insert(series.to_owned());
        }
    }
    found
}

fn about<'a>(all: &'a BTreeMap<String, BTreeSet<String>>, text: &str) -> Vec<&'a String> {
    all.values().flatten().filter(|series| series.contains(text)).collect()
}

/// The value of a series, which is named without the operator's prefix. None if there is no such series.
fn value(world: &World, series: &str) -> Option<f64> {
    let (page, start) = (world.metrics().replace("{}", ""), format!("etcd_operator_{series} "));
    page.lines().find_map(|line| line.strip_prefix(start.as_str())).map(|number| number.parse().unwrap())
}

/// A cluster that grows, loses a member and shrinks, so that there is something of everything to count.
async fn eventful(world: &World) {
    world.scale("c", 3);
    world.until_settled("c", 3, secs(120)).await;
    world.run_for(secs(6)).await;
    world.replace_volume(&world.members("c")[1]);
    world.run_for(secs(3)).await;
    world.until_settled("c", 3, secs(180)).await;
}

#[tokio::test(start_paused = true)]
async fn every_series_is_of_a_metric_in_the_table_and_has_its_labels() {
    let world = World::with_cluster(1).await;
    eventful(&world).await;
    let rows: BTreeMap<_, _> = Metric::all().map(|m| (m.name, m)).collect();
    for (name, all) in series(&world) {
        let bare = name.trim_end_matches("_sum").trim_end_matches("_count");
        let row = rows.get(bare).unwrap_or_else(|| panic!("{name} is not in the table"));
        for series in all {
            let labels = series.split_once('{').map_or("", |(_, labels)| labels.trim_end_matches('}'));
            let names: Vec<_> = labels.split(',').filter_map(|l| Some(l.split_once('=')?.0)).collect();
            assert_eq!(names, row.labels, "{series}");
        }
    }
    assert_eq!(world.counter("replacements"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_has_no_more_series_than_the_table_says_and_none_once_it_is_gone() {
    let world = World::with_cluster(1).await;
    let most: BTreeMap<_, _> = Metric::all().map(|m| (m.name, m.each)).collect();
    let check = || {
        for (name, all) in series(&world) {
            let of_cluster = all.iter().filter(|series| series.contains(r#"etcd_cluster="c""#)).count();
            assert!(of_cluster <= most.get(&*name).copied().unwrap_or(0), "{name}: {of_cluster} series");
        }
    };
    for replicas in [3, 5, 2] {
        world.scale("c", replicas);
        for _ in 0..60 {
            world.run_for(secs(1)).await;
            check();
        }
    }
    assert!(!about(&series(&world), r#"etcd_cluster="c""#).is_empty());
    world.delete(Kind::Cluster, "c");
    world.run_for(secs(60)).await;
    assert_eq!(about(&series(&world), r#"etcd_cluster="c""#), Vec::<&String>::new());
}

#[tokio::test(start_paused = true)]
async fn without_series_for_each_cluster_their_number_does_not_grow_with_clusters() {
    let mut world = World::new(1);
    world.per_cluster_metrics = false;
    world.create_cluster("c", 1);
    world.start_operator().await;
    eventful(&world).await;
    world.run_for(secs(60)).await;
    let one = series(&world);
    for n in 0..20 {
        world.create_cluster(&format!("d{n}"), 1);
        world.touch(&format!("d{n}"));
    }
    world.run_for(secs(120)).await;
    let many = series(&world);
    assert!(world.metrics().contains("etcd_operator_clusters 21"), "{}", world.metrics());
    assert!(about(&many, "etcd_cluster=").is_empty());
    // A reason that the first cluster never had may come up; nothing is named after a cluster.
    assert!(about(&many, "d1").is_empty());
    let count = |all: &BTreeMap<String, BTreeSet<String>>| all.values().map(BTreeSet::len).sum::<usize>();
    assert!(count(&many) < count(&one) + 20, "{} series, then {}", count(&one), count(&many));
}

#[tokio::test(start_paused = true)]
async fn metrics_give_the_reasons_of_the_status_also_while_it_cannot_be_written() {
    let world = World::with_formed(3).await;
    let healthy = r#"cluster_quorum_margin{namespace="ns",etcd_cluster="c"} 1"#;
    assert!(world.metrics().contains(healthy), "{}", world.metrics());
    world.fault(&["WriteStatus"], u32::MAX, Fault::Api(ApiFailure::Unreachable("refused".into())));
    for member in &world.members("c")[..2] {
        world.hold(member);
    }
    let lost = [
        r#"cluster_condition{namespace="ns",etcd_cluster="c",condition="Available",reason="QuorumLost"} 0"#,
        r#"clusters_by_condition{condition="Available",status="False",reason="QuorumLost"} 1"#,
        r#"cluster_quorum_margin{namespace="ns",etcd_cluster="c"} -1"#,
    ];
    let told = |w: &World| lost.iter().all(|line| w.metrics().contains(line));
    world.until("the metrics tell", secs(30), told).await;
}

#[tokio::test(start_paused = true)]
async fn the_time_in_an_actors_queue_is_measured() {
    let world = World::with_formed(1).await;
    world.touch("c");
    // The clock jumps before any actor runs.
    tokio::time::advance(secs(2)).await;
    world.run_for(secs(1)).await;
    let page = world.metrics();
    assert!(page.contains("queue_duration_seconds_sum{actor=\"operator\"} 2.0"), "{page}");
}

#[tokio::test(start_paused = true)]
async fn build_info_names_the_version() {
    let world = World::with_cluster(1).await;
    let series = format!(r#"build_info{{version="{}"}}"#, env!("CARGO_PKG_VERSION"));
    assert_eq!(value(&world, &series), Some(1.0), "{}", world.metrics());
}

#[tokio::test(start_paused = true)]
async fn every_answer_of_the_guard_is_timed_with_its_call_to_etcd() {
    let world = World::with_formed(1).await;
    world.fault(&["MemberAdd"], 1, Fault::Slow(secs(4)));
    world.scale("c", 2);
    world.until_settled("c", 2, secs(120)).await;
    let answers = world.counter("guard_decisions") as f64;
    assert_eq!(value(&world, "guard_decision_duration_seconds_count"), Some(answers));
    assert!(value(&world, "guard_decision_duration_seconds_sum") >= Some(4.0), "{}", world.metrics());
}

#[tokio::test(start_paused = true)]
async fn a_wait_keeps_its_start_time_until_its_reason_changes() {
    let world = World::with_formed(1).await;
    let since = |reason: &str| {
        let labels = format!(r#"namespace="ns",etcd_cluster="c",reason="{reason}""#);
        value(&world, &format!("cluster_waiting_since_timestamp_seconds{{{labels}}}"))
    };
    let began = (world.now().0 / 1_000) as f64;
    world.pause("c", true);
    world.run_for(secs(10)).await;
    let first = since("ReconcilePaused").unwrap();
    assert!((began..=began + 10.0).contains(&first), "{first}, paused at {began}");
    // Each steady look makes a report.
    world.run_for(secs(120)).await;
    assert_eq!(since("ReconcilePaused"), Some(first));

    world.pause("c", false);
    world.edit_spec("c", json!({"version": "3.4.0"}));
    world.run_for(secs(10)).await;
    assert_eq!(since("ReconcilePaused"), None);
    assert!(since("InvalidSpec") >= Some(began + 130.0), "{}", world.metrics());
}

#[tokio::test(start_paused = true)]
async fn a_rollout_shows_as_a_change_in_flight_until_it_is_over() {
    let world = World::with_formed(3).await;
    let restarting = |w: &World| value(w, r#"changes_in_flight{change="restarting"}"#);
    assert_eq!(restarting(&world), None);
    world.limit_memory("c", "1Gi");
    world.until("a restart shows", secs(60), |w| restarting(w) == Some(1.0)).await;
    let edited = |w: &World| w.all(Kind::Member).iter().all(|m| m.memory_limit() == "1Gi");
    let over = |w: &World| edited(w) && w.is_settled("c", 3) && restarting(w).is_none();
    world.until("no restart shows after the rollout", secs(300), over).await;
}

/// It ends while the other members are fenced: this world cannot run the Pod of a recovery.
#[tokio::test(start_paused = true)]
async fn a_recovery_shows_as_the_reason_of_its_actions() {
    let world = World::with_formed(3).await;
    let members = world.members("c");
    for member in &members[..2] {
        world.hold(member);
    }
    world.until("the quorum is lost", secs(60), |w| w.available("c") == "QuorumLost").await;
    let fenced = |w: &World| value(w, r#"actions_total{action="DeletePod",reason="Recovering"}"#);
    assert_eq!(fenced(&world), None);
    world.annotate("c", labels::RECOVER_FROM, &format!("{} force", members[2]));
    world.until("the recovery shows", secs(60), |w| fenced(w).is_some()).await;
}
