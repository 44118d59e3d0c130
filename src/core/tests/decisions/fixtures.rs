//! Situations in few words: a healthy cluster of `n` voters `m0`, `m1`, …, to be made worse.

use std::time::Duration;

use etcd_operator_core::{
    etcd::{ListedMember, MemberList, MemberStatus, Probe, quorum},
    guard::GuardReport,
    ids::{ClusterId, MemberId, PeerUrl},
    links::{PeerMetrics, Peers},
    memory::ClusterMemory,
    observed::{ObservedCluster, ObservedMember},
    record::*,
    situation::*,
    spec::*,
    time::Time,
    version::EtcdVersion,
    view::*,
};

pub(crate) const NOW: Time = Time(100_000);
pub(crate) const CLUSTER: ClusterId = ClusterId(7);

pub(crate) const GIB: u64 = 1 << 30;
/// The smallest volume that holds etcd's default quota.
pub(crate) const SIZE: u64 = 5 * GIB;

/// What all members are made from unless a test is about that.
pub(crate) fn blueprint() -> Blueprint {
    Blueprint {
        version: Some(EtcdVersion::new(3, 6, 16)),
        size: Some(SIZE),
        class: None,
        wal: None,
        max_request: 1 << 10,
        snapshot_count: None,
        pod: "p".into(),
        metadata: String::new(),
        tls: Default::default(),
        quota: 2 * GIB,
    }
}

pub(crate) fn url(n: u64) -> PeerUrl {
    PeerUrl(format!("http://m{n}.c.ns.svc:2380"))
}

pub(crate) fn secure_url(n: u64) -> PeerUrl {
    PeerUrl(format!("https://m{n}.c.ns.svc:2380"))
}

pub(crate) fn both_urls(n: u64) -> PeerUrl {
    PeerUrl(format!("{},{}", url(n), secure_url(n)))
}

pub(crate) fn id(n: u64) -> MemberId {
    MemberId(100 + n)
}

pub(crate) fn listed(n: u64) -> ListedMember {
    ListedMember {
        id: id(n),
        name: format!("m{n}"),
        peer_urls: vec![url(n)],
        client_urls: vec![],
        is_learner: false,
    }
}

pub(crate) fn learner(n: u64) -> ListedMember {
    ListedMember { is_learner: true, ..listed(n) }
}

/// Added, and its process never ran.
pub(crate) fn nameless(n: u64) -> ListedMember {
    ListedMember { name: String::new(), ..learner(n) }
}

pub(crate) fn list(members: Vec<ListedMember>) -> MemberList {
    MemberList { cluster_id: CLUSTER, members }
}

pub(crate) fn status(n: u64) -> MemberStatus {
    MemberStatus {
        cluster_id: CLUSTER,
        member_id: id(n),
        is_learner: false,
        leader: Some(id(0)),
        term: 2,
        raft_index: 5_000,
        applied_index: 5_000,
        revision: 1,
        db_size: 1,
        db_size_in_use: 1,
        version: None,
        storage_version: None,
        downgrade_to: None,
        errors: vec![],
    }
}

pub(crate) fn serves(n: u64) -> Probe {
    Probe::Answered { at: NOW, status: status(n), linearizable: true }
}

/// It answers, and is not connected to a quorum.
pub(crate) fn answers(n: u64) -> Probe {
    Probe::Answered { at: NOW, status: MemberStatus { leader: None, ..status(n) }, linearizable: false }
}

pub(crate) fn learns(n: u64) -> Probe {
    learns_at(n, NOW, 5_000)
}

pub(crate) fn learns_at(n: u64, at: Time, applied_index: u64) -> Probe {
    let status = MemberStatus { is_learner: true, applied_index, raft_index: applied_index, ..status(n) };
    Probe::Answered { at, status, linearizable: false }
}

pub(crate) fn silent() -> Probe {
    Probe::Silent { at: NOW }
}

pub(crate) fn unknown() -> Probe {
    Probe::Unknown { since: NOW }
}

pub(crate) fn alone(n: u64) -> String {
    format!("m{n}={}", url(n))
}

pub(crate) fn pod(n: u64) -> PodView {
    PodView {
        uid: format!("pod{n}").into(),
        ours: true,
        created: Time(0),
        deleting: false,
        ended: false,
        ip: Some([10, 0, 0, n as u8].into()),
        node: Some("node".into()),
        nominated: false,
        zone: None,
        started: true,
        ready: true,
        voter_label: true,
        labels_correct: true,
        instruction: Some(JoinInstruction::Existing { initial_cluster: alone(n) }),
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
        quota: None,
        memory_limit: None,
        restarts: 0,
        made_from: 1,
        is_recovery: false,
        has_rewritten: false,
        revision_not_raised: None,
        has_damaged_wal: false,
        restoring_since: None,
        last_exit: None,
        restore: None,
    }
}

pub(crate) fn last_up(pod: &str, restarts: u32) -> LastUp {
    LastUp { pod_uid: pod.into(), restarts, served: true }
}

pub(crate) fn pvc(n: u64) -> PvcView {
    PvcView {
        uid: format!("pvc{n}").into(),
        ours: true,
        claimed: true,
        cluster_id: Some(CLUSTER),
        recovered: None,
        left_behind: false,
        deleting: false,
        labels_correct: true,
        requested: Some(SIZE),
        capacity: Some(SIZE),
        class: None,
        resize_pending: None,
    }
}

/// A voter that serves, with everything in place and on record.
pub(crate) fn voter(n: u64) -> MemberFacts {
    MemberFacts {
        peers: None,
        serving_since: Some(Time(0)),
        receiving: false,
        state: Default::default(),
        member: MemberView {
            name: format!("m{n}").into(),
            uid: format!("uid{n}").into(),
            peer_url: url(n),
            seed: n == 0,
            adopted: false,
            seed_cluster_id: CLUSTER,
            restored: None,
            waiting: false,
            trial: None,
            dormant: false,
            memory: false,
            initial_cluster: if n == 0 { String::new() } else { alone(n) },
            created: Time(n * 1_000),
            deleting: None,
            finalizer: true,
            blueprint: blueprint(),
            generation: 1,
            pod_generation: 0,
            metadata_generation: 0,
            restart: None,
            restores: false,
            permit: None,
            recorded: MemberRecord {
                version: None,
                member_id: Some(id(n)),
                node: None,
                is_voter: true,
                ready: true,
                pvc_uid: Some(format!("pvc{n}").into()),
                data_dir: Some(".".to_owned()),
                pod_uid: Some(format!("pod{n}").into()),
            },
        },
        pod: Presence::Present(pod(n)),
        pvc: Presence::Present(pvc(n)),
        probe: serves(n),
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
        last_up: Some(last_up(&format!("pod{n}"), 0)),
        defragmenting: false,
        metadata_drift: vec![],
    }
}

/// A Pod that its kubelet does not call Ready.
pub(crate) fn idle_pod(n: u64) -> PodView {
    PodView { ready: false, ..pod(n) }
}

/// A voter that answers neither the operator nor its kubelet.
pub(crate) fn dead(n: u64) -> MemberFacts {
    MemberFacts { probe: silent(), pod: Presence::Present(idle_pod(n)), ..voter(n) }
}

/// A voter that does not answer the operator, while its Pod is Ready.
pub(crate) fn cut_off(n: u64) -> MemberFacts {
    MemberFacts { probe: silent(), ..voter(n) }
}

/// An EtcdMember that has just been created.
pub(crate) fn newcomer(n: u64) -> MemberFacts {
    let mut m = voter(n);
    m.member.seed = false;
    m.member.initial_cluster = String::new();
    m.member.recorded = MemberRecord::default();
    MemberFacts { pod: Presence::Absent, pvc: Presence::Absent, probe: unknown(), ..m }
}

/// A learner that answers, on record as such.
pub(crate) fn joined(n: u64) -> MemberFacts {
    let mut m = voter(n);
    m.member.seed = false;
    m.member.recorded.is_voter = false;
    m.member.recorded.ready = false;
    m.probe = learns(n);
    m.pod = Presence::Present(PodView { voter_label: false, ..pod(n) });
    m
}

pub(crate) fn leaving(mut m: MemberFacts) -> MemberFacts {
    m.member.deleting = Some(Time(90_000));
    m
}

/// A formed cluster of these members, with a list that has all of them as voters.
pub(crate) fn cluster(replicas: usize, members: Vec<MemberFacts>) -> ClusterSituation {
    let all = members
        .iter()
        .map(|m| ListedMember {
            id: m.member.recorded.member_id.unwrap_or(MemberId(1)),
            name: m.member.name.0.clone(),
            peer_urls: vec![m.member.peer_url.clone()],
            client_urls: vec![],
            is_learner: !m.member.recorded.is_voter,
        })
        .collect();
    let target = Target { replicas, blueprint: blueprint() };
    let floor_for = members.iter().filter(|m| m.member.recorded.is_voter).count().max(replicas);
    ClusterSituation {
        now: NOW,
        cluster: ClusterView {
            name: "c".into(),
            uid: "u".into(),
            generation: 1,
            replicas,
            pending_timeout: Duration::from_secs(900),
            min_ready: DEFAULT_MIN_READY,
            auto_leader_transfer: true,
            is_rolling_update: true,
            progress_deadline_seconds: 600,
            blueprint: blueprint(),
            recorded: ClusterRecord {
                cluster_id: Some(CLUSTER),
                target: Some(target),
                drift: Some(Drift::Rolled),
                ..ClusterRecord::default()
            },
            ..ClusterView::default()
        },
        objects: Owned::OF_CLUSTER.iter().map(|object| (*object, ObjectState::UpToDate)).collect(),
        pdb: if members.is_empty() {
            PdbState::Absent
        } else {
            PdbState::Present { min_available: quorum(floor_for), right: true }
        },
        metadata_drift: vec![],
        members,
        former: vec![],
        list: ObservedList::Known { at: NOW, list: list(all) },
        staged: None,
        members_confirmed: None,
        refused: None,
        fault: None,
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
        lost_node_after: None,
    }
}

/// A cluster whose ID is not recorded yet.
pub(crate) fn unformed(members: Vec<MemberFacts>) -> ClusterSituation {
    let mut s = cluster(3, members);
    s.cluster.recorded.cluster_id = None;
    s.pdb = PdbState::Absent;
    s.list = ObservedList::Unknown { since: Time(0) };
    s
}

/// One member in a formed cluster where everything is as it should be.
pub(crate) fn situation(facts: MemberFacts) -> MemberSituation {
    MemberSituation {
        now: NOW,
        owner: Owner::Present { cluster_id: Some(CLUSTER), halt_reason: None },
        facts,
        list: ObservedList::Known { at: NOW, list: list(vec![listed(0), listed(1), listed(2)]) },
        departure: RemovalCheck::Go,
        shutdown: Shutdown::Skip,
        leader_transfer: None,
        successor: None,
        is_released: false,
        records_node: false,
        granted: false,
        needs_dry_run: false,
        failing_pods_to_go: Vec::new(),
        restart: RestartMethod::Evict,
        from_snapshot: false,
        awaited: false,
        has_stale_certificates: false,
        scales_to_zero: false,
        recovery: None,
        removed: false,
        restore_quota: None,
        budget: Default::default(),
        spec_unproved: false,
        pdb_covers_label: true,
        starts_labelled: false,
    }
}

/// Member `n` of this cluster, which decides how its permit is carried out.
pub(crate) fn member_in(s: &ClusterSituation, n: usize) -> MemberSituation {
    let s = &assessed(s);
    let restart = etcd_operator_core::topics::resources::restart::method(s, &s.members[n]);
    MemberSituation { now: s.now, list: s.list.clone(), restart, ..situation(s.members[n].clone()) }
}

/// Metrics that have shown connections to these members, and to no others, from `since` until `at`.
pub(crate) fn connected(to: &[u64], since: Time, at: Time) -> Option<Peers> {
    let metrics = PeerMetrics { active: to.iter().copied().map(id).collect(), ..PeerMetrics::default() };
    Some(Peers::read(Some(&Peers::read(None, &metrics, since)), &metrics, at))
}

/// The objects of this situation, as the cache shows them.
pub(crate) fn observed(s: &ClusterSituation) -> std::sync::Arc<ObservedCluster> {
    let member = |m: &MemberFacts| ObservedMember {
        member: m.member.clone(),
        resource_version: String::new(),
        pod: m.pod.clone(),
        pvc: m.pvc.clone(),
        metadata_drift: vec![],
    };
    std::sync::Arc::new(ObservedCluster {
        cluster: Presence::Present(s.cluster.clone()),
        objects: s.objects.clone(),
        pdb: s.pdb,
        pdb_refuses: s.pdb_refuses,
        metadata_drift: vec![],
        members: s.members.iter().map(member).collect(),
        former: vec![],
    })
}

/// All certificates and passwords that are due have just failed, one after the other.
pub(crate) fn hold_all(s: &mut ClusterSituation) {
    let due = |s: &ClusterSituation| match decide(s) {
        etcd_operator_core::action::ClusterDecision::Act(action) => action.non_blocking_key(),
        _ => None,
    };
    while let Some(name) = due(s) {
        assert!(s.in_backoff.insert(name), "what is held is due again");
    }
}

/// A memory with the list and the probes of `s`.
pub(crate) fn remembered(s: &ClusterSituation) -> ClusterMemory {
    let mut memory = ClusterMemory::new(NOW, None);
    memory.on_guard_report(GuardReport::List(s.list.clone()));
    for m in &s.members {
        memory.member_mut(&m.member.uid).probed(m.pod.present().unwrap().uid.clone(), m.probe.clone());
    }
    memory
}

/// The situation with the states that follow from its other facts.
pub(crate) fn assessed(s: &ClusterSituation) -> ClusterSituation {
    let mut s = s.clone();
    etcd_operator_core::set_member_states(&mut s);
    s.urgent_needs = etcd_operator_core::topics::window::urgent_needs(&s);
    s
}

pub(crate) fn decide(s: &ClusterSituation) -> etcd_operator_core::action::ClusterDecision {
    etcd_operator_core::cluster::decide(&assessed(s))
}

pub(crate) fn report(s: &ClusterSituation) -> etcd_operator_core::status::Report {
    etcd_operator_core::status::report(&assessed(s))
}
