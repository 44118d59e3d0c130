//! The fake etcd: its clusters, members, processes and volume contents.

#[path = "../../../src/core/tests/sim/raft.rs"]
mod raft;

use std::{collections::BTreeMap, net::SocketAddr, ops::Range, time::Duration};

use etcd_operator_core::{
    etcd::{ListedMember, MemberList, MemberStatus, Refusal},
    guard::Call,
    ids::{ClusterId, MemberId, MemberName, PeerUrl, Uid},
    links::PeerMetrics,
    time::Time,
    version::EtcdVersion,
    view::JoinInstruction,
};

use raft::{Peer, Raft};

/// The ID of the cluster that a member at this peer URL forms alone: always the same, as etcd's is.
fn founded_at(url: &PeerUrl) -> ClusterId {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    ClusterId(url.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, mix))
}

#[derive(Debug, Clone)]
pub(crate) struct Instance {
    pub(crate) cluster_id: ClusterId,
    /// The EtcdCluster whose seed formed it.
    pub(crate) of: Uid,
    pub(crate) members: Vec<ListedMember>,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) leader: Option<MemberId>,
    next_id: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Process {
    pub(crate) pod: Uid,
    pub(crate) member: MemberName,
    pub(crate) instance: usize,
    pub(crate) id: MemberId,
    pub(crate) since: Time,
    pub(crate) version: EtcdVersion,
    /// It runs and answers nobody.
    pub(crate) mute: bool,
}

/// Two members between which packets are dropped. etcd still counts each as an active peer of the other.
#[derive(Debug)]
pub(crate) struct DeadLink {
    pub(crate) ends: [MemberName; 2],
    pub(crate) during: Range<Time>,
}

#[derive(Debug, Default)]
pub(crate) struct Etcd {
    pub(crate) instances: Vec<Instance>,
    pub(crate) processes: BTreeMap<SocketAddr, Process>,
    /// What a volume holds, by the PVC's UID.
    pub(crate) volumes: BTreeMap<Uid, (usize, MemberId)>,
    /// The member that is being defragmented: it runs and answers nobody.
    pub(crate) defragmenting: Option<MemberId>,
    /// Size of a member's database and what of it is in use, where that matters.
    pub(crate) sizes: BTreeMap<MemberId, (u64, u64)>,
    /// The newest revision. All bytes of `sizes` that are in use are history before it.
    pub(crate) revision: u64,
    /// Whether the alarm NOSPACE is raised.
    pub(crate) no_space: bool,
    /// The member that holds other data than the rest. The alarm CORRUPT is raised while there is one.
    pub(crate) corrupt: Option<MemberId>,
    pub(crate) dead_links: Vec<DeadLink>,
}

/// How long a learner needs to catch up.
const CATCH_UP: Duration = Duration::from_millis(400);

impl Etcd {
    /// A container starts. Returns why its process ends, if it does.
    pub(crate) fn boot(
        &mut self,
        address: SocketAddr,
        process: (Uid, MemberName, Uid),
        url: &PeerUrl,
        of: &Uid,
        instruction: &JoinInstruction,
        now: Time,
    ) -> Result<(), String> {
        let (pod, member, volume) = process;
        let (instance, id) = match (self.volumes.get(&volume), instruction) {
            (Some(data), _) => *data,
            (None, JoinInstruction::Wait) => unreachable!("the kubelet creates no container"),
            (None, JoinInstruction::New { .. }) => self.form(url, of),
            (None, JoinInstruction::Existing { initial_cluster }) => self.join(url, initial_cluster)?,
        };
        if !self.instances[instance].members.iter().any(|m| m.id == id) {
            return Err("the member has been permanently removed from the cluster".into());
        }
        self.volumes.insert(volume.clone(), (instance, id));
        let version = EtcdVersion::new(3, 6, 16);
        self.processes
            .insert(address, Process { pod, member, instance, id, since: now, version, mute: false });
        self.settle();
        Ok(())
    }

    pub(crate) fn form(&mut self, url: &PeerUrl, of: &Uid) -> (usize, MemberId) {
        let n = self.instances.len();
        let base = (n as u64 + 1) << 32;
        let id = MemberId(base + 1);
        self.instances.push(Instance {
            cluster_id: founded_at(url),
            of: of.clone(),
            members: vec![unstarted(id, url, false)],
            index: 10,
            term: 2,
            leader: Some(id),
            next_id: base + 2,
        });
        (n, id)
    }

    /// A joiner compares its list with that of a member that answers, and ends when they differ.
    fn join(&self, url: &PeerUrl, initial_cluster: &str) -> Result<(usize, MemberId), String> {
        let mut urls: Vec<&str> =
            initial_cluster.split(',').filter_map(|e| e.split_once('=').map(|e| e.1)).collect();
        urls.sort_unstable();
        let found = self.instances.iter().enumerate().find_map(|(n, i)| {
            let own = i.members.iter().find(|m| m.is_at(url))?;
            let answers = self.processes.values().any(|p| p.instance == n && p.id != own.id && !p.mute);
            answers.then_some((n, own.id, i))
        });
        let Some((n, id, instance)) = found else {
            return Err("couldn't find local name in the initial cluster configuration".into());
        };
        let mut listed: Vec<&str> =
            instance.members.iter().flat_map(|m| m.peer_urls.iter().map(PeerUrl::as_str)).collect();
        listed.sort_unstable();
        if listed == urls { Ok((n, id)) } else { Err("member count is unequal".into()) }
    }

    pub(crate) fn has_quorum(&self, instance: usize) -> bool {
        Cluster(self, instance).has_quorum()
    }

    /// Whether this process serves linearizable reads.
    pub(crate) fn serves(&self, p: &Process) -> bool {
        !p.mute
            && self.has_quorum(p.instance)
            && self.instances[p.instance].members.iter().any(|m| m.id == p.id && !m.is_learner)
    }

    /// Elections, names of members that run, and the end of processes that were removed.
    pub(crate) fn settle(&mut self) {
        for n in 0..self.instances.len() {
            let instance = &self.instances[n];
            let listed: Vec<MemberId> = instance.members.iter().map(|m| m.id).collect();
            self.processes.retain(|_, p| p.instance != n || listed.contains(&p.id));
            if !self.has_quorum(n) {
                self.instances[n].leader = None;
                continue;
            }
            let next = Cluster(self, n).elect(self.instances[n].leader);
            let instance = &mut self.instances[n];
            instance.term += u64::from(next != instance.leader);
            instance.leader = next;
            let running: Vec<(MemberId, String)> = self
                .processes
                .values()
                .filter(|p| p.instance == n && !p.mute)
                .map(|p| (p.id, p.member.0.clone()))
                .collect();
            for m in &mut self.instances[n].members {
                if let Some((_, name)) = running.iter().find(|(id, _)| *id == m.id)
                    && m.name.is_empty()
                {
                    m.name.clone_from(name);
                }
            }
        }
    }

    pub(crate) fn list(&self, instance: usize) -> MemberList {
        let i = &self.instances[instance];
        MemberList { cluster_id: i.cluster_id, members: i.members.clone() }
    }

    pub(crate) fn status(&self, p: &Process, now: Time) -> MemberStatus {
        let i = &self.instances[p.instance];
        let is_learner = i.members.iter().any(|m| m.id == p.id && m.is_learner);
        let applied = if is_learner && now.since(p.since) < CATCH_UP { 0 } else { i.index };
        let (db_size, db_size_in_use) = self.sizes.get(&p.id).copied().unwrap_or((20_480, 16_384));
        MemberStatus {
            cluster_id: i.cluster_id,
            member_id: p.id,
            is_learner,
            leader: i.leader,
            term: i.term,
            raft_index: i.index,
            applied_index: applied,
            revision: self.revision,
            db_size,
            db_size_in_use,
            version: Some(p.version),
            storage_version: None,
            downgrade_to: None,
            errors: [(self.no_space, "NOSPACE"), (self.corrupt.is_some(), "CORRUPT")]
                .into_iter()
                .filter(|(raised, _)| *raised)
                .map(|(_, alarm)| format!("memberID:1 alarm:{alarm} "))
                .collect(),
        }
    }

    /// What the metrics of this process say about its peers.
    pub(crate) fn peer_metrics(&self, own: &Process, now: Time) -> PeerMetrics {
        let all = self.processes.values();
        let peers = all.filter(|p| p.instance == own.instance && p.id != own.id && !p.mute);
        PeerMetrics {
            active: peers.clone().map(|p| p.id).collect(),
            checks: peers.map(|p| (p.id, self.checks(own, p, now))).collect(),
            ..PeerMetrics::default()
        }
    }

    /// The checks of etcd's two probers. Each checks every 30 s, and the one that dials anew again 5 s after a failure.
    fn checks(&self, own: &Process, peer: &Process, now: Time) -> u64 {
        let healthy = now.since(own.since).as_secs() / 30 + 1;
        let is_this = |link: &&DeadLink| link.ends.contains(&own.member) && link.ends.contains(&peer.member);
        let Some(link) = self.dead_links.iter().find(is_this) else { return 2 * healthy };
        let next = |at: &Time| Some(*at + Duration::from_secs(if link.during.contains(at) { 5 } else { 30 }));
        healthy + std::iter::successors(Some(own.since), next).take_while(|at| *at <= now).count() as u64
    }

    /// A call reaches a cluster with a quorum. Returns the member that it concerns.
    pub(crate) fn land(&mut self, instance: usize, call: &Call, now: Time) -> Result<MemberId, Refusal> {
        Cluster(self, instance).check(call, now)?;
        let i = &mut self.instances[instance];
        let id = match call {
            Call::Add(_) => MemberId(i.next_id),
            Call::Promote(id)
            | Call::Update(id, _)
            | Call::Remove(id)
            | Call::MoveLeader { to: id, .. }
            | Call::Restart(id)
            | Call::Defragment(id) => *id,
        };
        let member = i.members.iter_mut().filter(|m| m.id == id);
        match call {
            Call::Add(url) => {
                i.next_id += 1;
                i.members.push(unstarted(id, url, true));
            }
            Call::Promote(_) => member.for_each(|m| m.is_learner = false),
            Call::Update(_, url) => {
                member.for_each(|m| m.peer_urls = url.each().map(PeerUrl::from).collect())
            }
            Call::Remove(_) => i.members.retain(|m| m.id != id),
            Call::MoveLeader { .. } => (i.leader, i.term) = (Some(id), i.term + 1),
            Call::Defragment(_) => drop(self.sizes.entry(id).and_modify(|(size, in_use)| *size = *in_use)),
            Call::Restart(_) => {}
        }
        i.index += u64::from(matches!(call, Call::Add(_) | Call::Promote(_) | Call::Remove(_)));
        self.settle();
        Ok(id)
    }
}

fn unstarted(id: MemberId, url: &PeerUrl, is_learner: bool) -> ListedMember {
    let peer_urls = url.each().map(PeerUrl::from).collect();
    ListedMember { id, name: String::new(), peer_urls, client_urls: vec![], is_learner }
}

/// The instance with this index.
struct Cluster<'a>(&'a Etcd, usize);

impl Cluster<'_> {
    fn processes_of(&self, id: MemberId) -> impl Iterator<Item = &Process> {
        self.0.processes.values().filter(move |p| p.instance == self.1 && p.id == id)
    }
}

impl Raft for Cluster<'_> {
    fn peers(&self) -> impl Iterator<Item = Peer> {
        self.0.instances[self.1].members.iter().map(|m| {
            let since = self.processes_of(m.id).find(|p| !p.mute).map(|p| p.since);
            Peer {
                id: m.id,
                is_learner: m.is_learner,
                is_started: !m.name.is_empty(),
                connected_since: since,
                responds: since.is_some(),
            }
        })
    }

    fn has_peer_url(&self, url: &PeerUrl) -> bool {
        self.0.instances[self.1].members.iter().any(|m| m.is_at(url))
    }

    fn has_caught_up(&self, learner: MemberId, now: Time) -> bool {
        self.processes_of(learner).all(|p| now.since(p.since) >= CATCH_UP)
    }
}
