//! Time for one decision on a healthy cluster of three, five and seven members. An actor decides at every reconcile, so with
//! a thousand clusters a decision must take microseconds.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use etcd_operator_api::{ObservedClusterSpec, examples};
use etcd_operator_core::{
    action::{ClusterDecision, MemberDecision},
    cluster,
    etcd::{ListedMember, MemberList, MemberStatus, Probe, quorum},
    guard::GuardReport,
    guard::{Change, GuardMemory, MIN_PROBE_GAP, Observation, Verdict, judge},
    ids::{ClusterId, MemberId, MemberName, PeerUrl, Uid},
    member,
    memory::ClusterMemory,
    observed::{ObservedCluster, ObservedMember},
    reason::Reason,
    record::{ClusterRecord, MemberRecord},
    situation::{
        ClusterSituation, FailedPods, MemberFacts, MemberSituation, ObservedList, Owner, RemovalCheck,
        RestartMethod,
    },
    spec::{Blueprint, Drift, Target},
    status::report,
    time::Time,
    topics::membership::join,
    version::EtcdVersion,
    view::{
        ClusterView, DEFAULT_MIN_READY, MemberView, ObjectState, Owned, PdbState, PodView, Presence, PvcView,
    },
};
use etcd_operator_kubernetes::resources::{self, NewMember, PodSettings};

const CLUSTER: ClusterId = ClusterId(0xcafe);
const NOW: Time = Time(1_800_000_000_000);

fn name(n: u64) -> MemberName {
    MemberName(format!("bench-{n:05}"))
}

fn peer_url(n: u64) -> PeerUrl {
    PeerUrl(format!("http://bench-{n:05}.bench.ns.svc:2380"))
}

fn status(n: u64, is_learner: bool) -> MemberStatus {
    MemberStatus {
        cluster_id: CLUSTER,
        member_id: MemberId(n),
        is_learner,
        leader: Some(MemberId(1)),
        term: 2,
        raft_index: 5_000,
        applied_index: 5_000,
        revision: 1,
        db_size: 20 << 20,
        db_size_in_use: 10 << 20,
        version: Some(EtcdVersion::new(3, 6, 16)),
        storage_version: None,
        downgrade_to: None,
        errors: vec![],
    }
}

fn probe(n: u64, is_learner: bool, at: Time) -> Probe {
    Probe::Answered { at, status: status(n, is_learner), linearizable: !is_learner }
}

/// Members 1 to `voters` are voters, member 1 leads; `learner` adds one more that is none yet.
fn list(voters: u64, learner: bool) -> MemberList {
    let members = (1..=voters + u64::from(learner)).map(|n| ListedMember {
        id: MemberId(n),
        name: name(n).0,
        peer_urls: vec![peer_url(n)],
        client_urls: vec![format!("http://bench-{n:05}.bench.ns.svc:2379")],
        is_learner: n > voters,
    });
    MemberList { cluster_id: CLUSTER, members: members.collect() }
}

fn facts(n: u64) -> MemberFacts {
    let pvc = Uid(format!("pvc-{n}"));
    let view = MemberView {
        adopted: false,
        name: name(n),
        uid: Uid(format!("member-{n}")),
        peer_url: peer_url(n),
        seed: n == 1,
        seed_cluster_id: CLUSTER,
        restored: None,
        waiting: false,
        trial: None,
        dormant: false,
        memory: false,
        restores: false,
        initial_cluster: format!("{}={}", name(n), peer_url(n)),
        created: Time(n),
        deleting: None,
        finalizer: true,
        blueprint: Blueprint::default(),
        generation: 1,
        pod_generation: 0,
        metadata_generation: 0,
        restart: None,
        permit: None,
        recorded: MemberRecord {
            version: None,
            member_id: Some(MemberId(n)),
            node: None,
            is_voter: true,
            ready: true,
            pvc_uid: Some(pvc.clone()),
            data_dir: Some(".".to_owned()),
            pod_uid: Some(Uid(format!("pod-{n}"))),
        },
    };
    let pod = PodView {
        uid: Uid(format!("pod-{n}")),
        ours: true,
        created: Time(0),
        deleting: false,
        ended: false,
        ip: Some([10, 0, 0, u8::try_from(n).unwrap_or(u8::MAX)].into()),
        node: Some(format!("node{n}")),
        nominated: false,
        zone: None,
        started: true,
        ready: true,
        voter_label: true,
        labels_correct: true,
        instruction: join::instruction(&view, true),
        trouble: None,
        running: false,
        outdated: false,
        matches_spec: false,
        lacks_certificates: false,
        lacks_peer_certificate: false,
        reminders: None,
        waits_to_join: false,
        gated: false,
        awaits_injected: None,
        jwt_key: None,
        last_revocation: None,
        data_dir: Some(".".to_owned()),
        restarts: 0,
        is_recovery: false,
        has_rewritten: false,
        revision_not_raised: None,
        has_damaged_wal: false,
        restoring_since: None,
        last_exit: None,
        made_from: 1,
        restore: None,
        quota: None,
        memory_limit: None,
    };
    MemberFacts {
        member: view,
        peers: None,
        serving_since: Some(Time(0)),
        receiving: false,
        state: Default::default(),
        pod: Presence::Present(pod),
        pvc: Presence::Present(PvcView {
            uid: pvc,
            ours: true,
            claimed: true,
            cluster_id: None,
            recovered: None,
            left_behind: false,
            deleting: false,
            labels_correct: true,
            requested: Some(1 << 30),
            capacity: Some(1 << 30),
            class: None,
            resize_pending: None,
        }),
        probe: probe(n, false, NOW),
        refused: None,
        cannot_grow: None,
        dry_run: None,
        failed_pods: FailedPods::default(),
        stranded: None,
        node_lost: None,
        node_deleted: None,
        no_progress_since: None,
        crash_loop_at: None,
        starts: Default::default(),
        role: None,
        last_up: None,
        defragmenting: false,
        metadata_drift: vec![],
    }
}

fn cluster_of(voters: u64) -> ClusterSituation {
    let replicas = usize::try_from(voters).unwrap_or(usize::MAX);
    let target = Target { replicas, blueprint: Blueprint::default() };
    ClusterSituation {
        now: NOW,
        in_backoff: Default::default(),
        replacement_held: false,
        creation_held: false,
        waiting: vec![],
        trials: vec![],
        urgent_needs: Default::default(),
        removed: vec![],
        nodes: Default::default(),
        unschedulable_since: Default::default(),
        crowded_since: None,
        leader_transferred: None,
        window: Default::default(),
        compacted: 0,
        rollout_held: false,
        pdb_refuses: false,
        pdb_awaited_since: None,
        pods_in_doubt_until: Time(0),
        slow_writes: false,
        sizes_outdated: false,
        hashes: vec![],
        padding: 0,
        snapshot: None,
        to_defragment: Vec::new(),
        defrag_is_due: false,
        compaction: Default::default(),
        largest_file: None,
        login: Default::default(),
        cluster: ClusterView {
            name: "bench".into(),
            uid: Uid("cluster".into()),
            generation: 1,
            replicas,
            pending_timeout: Duration::from_secs(900),
            min_ready: DEFAULT_MIN_READY,
            auto_leader_transfer: true,
            is_rolling_update: true,
            progress_deadline_seconds: 600,
            recorded: ClusterRecord {
                cluster_id: Some(CLUSTER),
                target: Some(target),
                drift: Some(Drift::Rolled),
                ..ClusterRecord::default()
            },
            ..ClusterView::default()
        },
        pdb: PdbState::Present { min_available: quorum(replicas), right: true },
        objects: Owned::OF_CLUSTER.iter().map(|object| (*object, ObjectState::UpToDate)).collect(),
        metadata_drift: vec![],
        members: (1..=voters).map(facts).collect(),
        former: vec![],
        list: ObservedList::Known { at: NOW, list: list(voters, false) },
        staged: None,
        members_confirmed: Some(NOW),
        refused: None,
        fault: None,
        lost_node_after: None,
    }
}

fn member_of(voters: u64) -> MemberSituation {
    MemberSituation {
        now: NOW,
        owner: Owner::Present { cluster_id: Some(CLUSTER), halt_reason: None },
        facts: facts(2),
        list: ObservedList::Known { at: NOW, list: list(voters, false) },
        shutdown: etcd_operator_core::situation::Shutdown::Skip,
        leader_transfer: None,
        successor: None,
        is_released: false,
        records_node: false,
        granted: false,
        needs_dry_run: false,
        failing_pods_to_go: Vec::new(),
        scales_to_zero: false,
        recovery: None,
        departure: RemovalCheck::Hold(Reason::InProgress),
        removed: false,
        restore_quota: None,
        budget: Default::default(),
        spec_unproved: false,
        pdb_covers_label: true,
        starts_labelled: false,
        restart: RestartMethod::Evict,
        from_snapshot: false,
        awaited: false,
        has_stale_certificates: false,
    }
}

fn decisions(criterion: &mut Criterion) {
    for voters in [3, 5, 7] {
        let cluster = cluster_of(voters);
        assert_eq!(cluster::decide(&cluster), ClusterDecision::Settled, "the bench measures peace");
        criterion.bench_with_input(BenchmarkId::new("cluster_decide", voters), &cluster, |b, s| {
            b.iter(|| cluster::decide(black_box(s)));
        });
        criterion.bench_with_input(BenchmarkId::new("cluster_report", voters), &cluster, |b, s| {
            b.iter(|| report(black_box(s)));
        });

        let member = member_of(voters);
        assert_eq!(member::decide(&member), MemberDecision::Settled, "the bench measures peace");
        criterion.bench_with_input(BenchmarkId::new("member_decide", voters), &member, |b, s| {
            b.iter(|| member::decide(black_box(s)));
        });
    }
}

/// The guard's turn without its calls, with the longest chain of checks: a promotion that is allowed.
fn judgement(criterion: &mut Criterion) {
    for voters in [2, 4, 6] {
        let learner = voters + 1;
        let members = list(voters, true);
        let probes: BTreeMap<_, _> =
            (1..=learner).map(|n| (MemberId(n), probe(n, n == learner, NOW))).collect();
        let second = probe(learner, true, NOW + MIN_PROBE_GAP);
        let began = NOW + MIN_PROBE_GAP + Duration::from_millis(1);
        let turn = Observation { began, list: &members, probes: &probes, second_probe: Some(&second) };
        let (memory, seen) = (GuardMemory::new(NOW, true), seen(learner));
        let change = Change::Promote { peer_url: peer_url(learner) };
        let verdict = || judge(&change, &memory.evidence(&change, black_box(&turn), &seen));
        assert!(matches!(verdict(), Verdict::Allow(_)), "the bench measures a permission");
        criterion.bench_function(&format!("guard_turn/{learner}"), |b| b.iter(verdict));
    }
}

/// A cluster as the stores show it.
fn seen(voters: u64) -> ObservedCluster {
    let ClusterSituation { cluster, objects, pdb, metadata_drift, members, former, .. } = cluster_of(voters);
    let member = |MemberFacts { member, pod, pvc, metadata_drift, .. }| ObservedMember {
        member,
        resource_version: String::new(),
        pod,
        pvc,
        metadata_drift,
    };
    let members = members.into_iter().map(member).collect();
    ObservedCluster {
        cluster: Presence::Present(cluster),
        objects,
        pdb,
        pdb_refuses: false,
        metadata_drift,
        members,
        former,
    }
}

/// What the four actors of a cluster of three decide after fresh answers of etcd, through the memory that they share.
fn is_settled(memory: &mut ClusterMemory, seen: &ObservedCluster) -> bool {
    // A new view, so that nothing is taken from the last round.
    let seen = Arc::new(seen.clone());
    memory.on_guard_report(GuardReport::List(ObservedList::Known { at: NOW, list: list(3, false) }));
    memory.members_read(NOW);
    for (n, of) in (1..).zip(&seen.members) {
        memory.member_mut(&of.member.uid).probed(Uid(format!("pod-{n}")), probe(n, false, NOW));
    }
    memory.situation(&seen, NOW).is_some_and(|s| cluster::decide(&s) == ClusterDecision::Settled)
        && seen.members.iter().all(|of| {
            memory
                .member(&seen, &of.member.uid, NOW)
                .is_some_and(|s| member::decide(&s) == MemberDecision::Settled)
        })
}

fn fleet(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("fleet_decisions");
    for clusters in [10, 100, 1_000] {
        let mut fleet: Vec<_> = (0..clusters).map(|_| (ClusterMemory::new(NOW, None), seen(3))).collect();
        group.throughput(Throughput::Elements(clusters * 4));
        group.bench_function(BenchmarkId::from_parameter(clusters), |b| {
            b.iter(|| assert!(fleet.iter_mut().all(|(memory, seen)| is_settled(memory, seen))));
        });
    }
    group.finish();
}

/// The EtcdMember, PVC and Pod of one new member.
fn building(criterion: &mut Criterion) {
    let mut cluster = examples::cluster("bench");
    (cluster.metadata.namespace, cluster.metadata.uid) = (Some("ns".into()), Some("cluster".into()));
    let (target, settings) = (ObservedClusterSpec::from(&cluster.spec), PodSettings::default());
    let instruction = join::instruction(&facts(2).member, true);
    let build = || {
        let new = NewMember { name: "bench-x7k2p", seed: false };
        let mut member = resources::member(black_box(&cluster), &target, new).ok()?;
        member.metadata.uid = Some("member".into());
        Some((resources::pvc(&member).ok()?, resources::pod(&member, &settings, instruction.as_ref()?).ok()?))
    };
    assert!(build().is_some(), "the bench measures objects that can be built");
    criterion.bench_function("member_objects", |b| b.iter(build));
}

criterion_group!(benches, decisions, judgement, fleet, building);
criterion_main!(benches);
