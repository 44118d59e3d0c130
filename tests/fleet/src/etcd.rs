//! Every etcd cluster of the fleet as its members see it: who belongs to it, who votes, who runs, and which changes etcd
//! refuses. Pure: time is given, nothing is sent.
//!
//! IDs are computed as etcd does it, so an operator can foretell them. Data is one log index; it reaches a learner as soon
//! as it runs.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use sha1::{Digest, Sha1};

/// How long a connection between members must have stood to count in a membership change (etcd's `HealthInterval`).
const HEALTHY: Duration = Duration::from_secs(5);

/// Ticks without a leader after which etcd ends the streams that require one (etcd's `maxNoLeaderCnt`).
const LEADERLESS: u32 = 3;
/// Client writes in each tick, about as many as an idle Kubernetes makes in a second.
const WRITES: u64 = 10;

/// A member's place in a cluster. Its volume keeps it over restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seat {
    cluster: usize,
    id: u64,
}

/// What a command line tells etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) token: String,
    pub(crate) peer_url: String,
    pub(crate) client_url: String,
    /// The URLs of `--initial-cluster`.
    pub(crate) initial: Vec<String>,
    /// Whether `--initial-cluster-state` is `new`.
    pub(crate) new: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Empty until it has run.
    pub(crate) name: String,
    pub(crate) peer_url: String,
    pub(crate) client_url: String,
    pub(crate) learner: bool,
    version: String,
    /// When its process started, while it runs.
    since: Option<Instant>,
    /// Whether its Pod was reported Ready.
    ready: bool,
}

#[derive(Debug, Default)]
struct Cluster {
    id: u64,
    members: Vec<Member>,
    index: u64,
    term: u64,
    leader: u64,
    /// Client writes so far.
    writes: u64,
    /// Ticks in a row without a leader.
    leaderless: u32,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Etcd {
    clusters: Vec<Cluster>,
    /// The seat that a volume holds data of, by the volume's UID.
    volumes: HashMap<String, Seat>,
    /// The cluster that has a member at this peer URL.
    urls: HashMap<String, usize>,
    added: u64,
}

/// etcd's own refusals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    Unhealthy,
    NotEnoughStarted,
    LearnerNotReady,
    NotLearner,
    TooManyLearners,
    PeerUrlExists,
    NotFound,
    LearnerAsked,
    BadTransferee,
    NotLeader,
    NoLeader,
    /// It waits for a quorum, and gives up.
    TimedOut,
    /// The process has ended meanwhile.
    Stopped,
}

/// What a member says of itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) version: String,
    pub(crate) learner: bool,
    pub(crate) leader: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) writes: u64,
}

/// How a process is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    Serves,
    WaitsForQuorum,
    Removed,
}

fn first_eight(bytes: &[u8]) -> u64 {
    Sha1::digest(bytes).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl Cluster {
    fn at(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|m| m.id == id)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|m| !m.learner)
    }

    fn has_quorum(&self) -> bool {
        let running = self.voters().filter(|m| m.since.is_some()).count();
        running >= quorum(self.voters().count())
    }

    /// Elects if there is need to.
    fn settle(&mut self) {
        if !self.has_quorum() {
            self.leader = 0;
        } else if self.at(self.leader).is_none_or(|m| m.since.is_none() || m.learner) {
            let next = self.voters().find(|m| m.since.is_some()).map_or(0, |m| m.id);
            self.leader = next;
            self.term += 1;
        }
    }

    /// Voters that `asked` has been connected to for long enough, itself included.
    fn connected(&self, asked: u64, now: Instant) -> usize {
        let own = self.at(asked).and_then(|m| m.since);
        let for_long = |since: Option<Instant>| {
            since.zip(own).is_some_and(|(peer, own)| now.duration_since(peer.max(own)) >= HEALTHY)
        };
        self.voters().filter(|m| m.id == asked || for_long(m.since)).count()
    }

    fn started(&self, but: u64) -> usize {
        self.voters().filter(|m| m.id != but && !m.name.is_empty()).count()
    }
}

impl Etcd {
    /// A process starts over this volume.
    ///
    /// # Errors
    /// etcd's last words, if it ends at once.
    pub(crate) fn boot(&mut self, volume: &str, start: &Start, now: Instant) -> Result<Seat, &'static str> {
        let seat = match self.volumes.get(volume) {
            Some(seat) => *seat,
            None if start.new => self.form(start)?,
            None => self.join(start)?,
        };
        let cluster = &mut self.clusters[seat.cluster];
        let Some(member) = cluster.members.iter_mut().find(|m| m.id == seat.id) else {
            return Err("the member has been permanently removed from the cluster");
        };
        member.name.clone_from(&start.name);
        member.client_url.clone_from(&start.client_url);
        member.version.clone_from(&start.version);
        member.since = Some(now);
        member.ready = false;
        cluster.settle();
        self.volumes.insert(volume.to_owned(), seat);
        Ok(seat)
    }

    /// A cluster is formed by the first of its members that starts, and the others of the same list find it.
    fn form(&mut self, start: &Start) -> Result<Seat, &'static str> {
        let member_id = |url: &str| first_eight(format!("{url}{}", start.token).as_bytes());
        let mut ids: Vec<u64> = start.initial.iter().map(|url| member_id(url)).collect();
        ids.sort_unstable();
        let own = member_id(&start.peer_url);
        if !ids.contains(&own) {
            return Err("couldn't find local name in the initial cluster configuration");
        }
        let id = first_eight(&ids.iter().flat_map(|id| id.to_be_bytes()).collect::<Vec<_>>());
        let known = self.urls.get(&start.peer_url).copied().filter(|index| self.clusters[*index].id == id);
        if let Some(index) = known {
            let cluster = &self.clusters[index];
            if cluster.at(own).is_some_and(|m| m.name.is_empty()) {
                return Ok(Seat { cluster: index, id: own });
            }
            let asked = |m: &&Member| m.id != own && ids.contains(&m.id);
            if cluster.members.iter().filter(asked).any(|m| m.since.is_some()) {
                return Err("member has already been bootstrapped");
            }
        }
        let member = |url: &String| Member { id: member_id(url), peer_url: url.clone(), ..Member::default() };
        let members = start.initial.iter().map(member).collect();
        let index = self.clusters.len();
        self.clusters.push(Cluster { id, members, index: 4, term: 1, ..Cluster::default() });
        self.urls.extend(start.initial.iter().map(|url| (url.clone(), index)));
        Ok(Seat { cluster: index, id: own })
    }

    fn join(&self, start: &Start) -> Result<Seat, &'static str> {
        let peers = start.initial.iter().filter(|url| **url != start.peer_url);
        let answers = |url: &&String| {
            let index = *self.urls.get(*url)?;
            let peer = self.clusters[index].members.iter().find(|m| m.peer_url == **url)?;
            peer.since.map(|_| index)
        };
        let Some(index) = peers.filter_map(|url| answers(&url)).next() else {
            return Err("cannot fetch cluster info from peer urls: could not retrieve cluster information");
        };
        let cluster = &self.clusters[index];
        let listed = cluster.members.iter().filter(|m| start.initial.contains(&m.peer_url)).count();
        let own = cluster.members.iter().find(|m| m.peer_url == start.peer_url);
        match own {
            Some(own) if listed == cluster.members.len() && listed == start.initial.len() => {
                Ok(Seat { cluster: index, id: own.id })
            }
            _ => Err("error validating peerURLs: member count is unequal"),
        }
    }

    /// The process has ended.
    pub(crate) fn stop(&mut self, seat: Seat) {
        let cluster = &mut self.clusters[seat.cluster];
        if let Some(member) = cluster.members.iter_mut().find(|m| m.id == seat.id) {
            (member.since, member.ready) = (None, false);
        }
        cluster.settle();
    }

    /// One election timeout has passed. Clients have written to every cluster that has a leader.
    pub(crate) fn tick(&mut self) {
        for cluster in &mut self.clusters {
            if cluster.leader == 0 {
                cluster.leaderless += 1;
            } else {
                (cluster.leaderless, cluster.writes) = (0, cluster.writes + WRITES);
            }
        }
    }

    /// Whether the member has had no leader for so long that it ends the streams that require one.
    pub(crate) fn gave_up_on_leader(&self, seat: Seat) -> bool {
        self.clusters[seat.cluster].leaderless >= LEADERLESS
    }

    pub(crate) fn health(&self, seat: Seat) -> Health {
        let cluster = &self.clusters[seat.cluster];
        match cluster.at(seat.id) {
            None => Health::Removed,
            Some(_) if cluster.has_quorum() => Health::Serves,
            Some(_) => Health::WaitsForQuorum,
        }
    }

    /// The member's Pod was reported Ready, or no longer.
    pub(crate) fn report(&mut self, seat: Seat, ready: bool) {
        let members = &mut self.clusters[seat.cluster].members;
        members.iter_mut().filter(|m| m.id == seat.id).for_each(|m| m.ready = ready);
    }

    /// Clusters with exactly so many members, each of which votes in a Ready Pod.
    pub(crate) fn complete(&self, size: usize) -> usize {
        let whole = |c: &&Cluster| c.members.len() == size && c.members.iter().all(|m| m.ready && !m.learner);
        self.clusters.iter().filter(whole).count()
    }

    /// What the member says of itself; a learner and a member without quorum answer as well.
    pub(crate) fn status(&self, seat: Seat) -> Result<Status, Refusal> {
        let cluster = &self.clusters[seat.cluster];
        let member = cluster.at(seat.id).filter(|m| m.since.is_some()).ok_or(Refusal::Stopped)?;
        Ok(Status {
            cluster: cluster.id,
            member: member.id,
            version: member.version.clone(),
            learner: member.learner,
            leader: cluster.leader,
            index: cluster.index + cluster.writes,
            writes: cluster.writes,
            term: cluster.term,
        })
    }

    /// Whether a member may answer what only voters with a quorum answer.
    pub(crate) fn linearizable(&self, seat: Seat) -> Result<(), Refusal> {
        if self.status(seat)?.learner {
            Err(Refusal::LearnerAsked)
        } else if self.clusters[seat.cluster].has_quorum() {
            Ok(())
        } else {
            Err(Refusal::TimedOut)
        }
    }

    /// The member's metrics of its peers. Each peer that runs is active, and passes the checks of both probers every 30 s.
    pub(crate) fn metrics(&self, seat: Seat, now: Instant) -> String {
        let (cluster, own) = (&self.clusters[seat.cluster], seat.id);
        let since = cluster.at(own).and_then(|m| m.since).unwrap_or(now);
        let checks = 2 * (now.duration_since(since).as_secs() / 30 + 1);
        let peers = cluster.members.iter().filter(|m| m.id != own).map(|m| {
            let (peer, active) = (m.id, u8::from(m.since.is_some()));
            format!(
                "etcd_network_active_peers{{Local=\"{own:x}\",Remote=\"{peer:x}\"}} {active}\n\
                 etcd_network_peer_round_trip_time_seconds_count{{To=\"{peer:x}\"}} {checks}\n"
            )
        });
        peers.chain([format!("etcd_server_id{{server_id=\"{own:x}\"}} 1\n")]).collect()
    }

    /// The members as this member knows them.
    pub(crate) fn members(&self, seat: Seat) -> Vec<Member> {
        self.clusters[seat.cluster].members.clone()
    }

    pub(crate) fn add(
        &mut self,
        seat: Seat,
        peer_url: &str,
        learner: bool,
        now: Instant,
    ) -> Result<u64, Refusal> {
        self.linearizable(seat)?;
        let cluster = &mut self.clusters[seat.cluster];
        let voters = cluster.voters().count();
        let started = cluster.started(0);
        // One started member of two may be joined, or nothing would ever help it.
        if !learner && started < quorum(voters + 1) && (started, voters) != (1, 2) {
            return Err(Refusal::NotEnoughStarted);
        }
        if cluster.connected(seat.id, now) < voters {
            return Err(Refusal::Unhealthy);
        }
        if cluster.members.iter().any(|m| m.peer_url == peer_url) {
            return Err(Refusal::PeerUrlExists);
        }
        if learner && cluster.members.iter().any(|m| m.learner) {
            return Err(Refusal::TooManyLearners);
        }
        self.added += 1;
        let id = first_eight(format!("{peer_url}{}", self.added).as_bytes());
        cluster.members.push(Member { id, peer_url: peer_url.to_owned(), learner, ..Member::default() });
        cluster.index += 1;
        cluster.settle();
        self.urls.insert(peer_url.to_owned(), seat.cluster);
        Ok(id)
    }

    pub(crate) fn promote(&mut self, seat: Seat, id: u64) -> Result<(), Refusal> {
        self.linearizable(seat)?;
        let cluster = &mut self.clusters[seat.cluster];
        let member = cluster.at(id).ok_or(Refusal::NotFound)?;
        if !member.learner {
            return Err(Refusal::NotLearner);
        }
        // The leader remembers how far a learner once was, and does not ask whether it still lives.
        if member.name.is_empty() {
            return Err(Refusal::LearnerNotReady);
        }
        if cluster.started(0) + 1 < quorum(cluster.voters().count() + 1) {
            return Err(Refusal::NotEnoughStarted);
        }
        cluster.members.iter_mut().filter(|m| m.id == id).for_each(|m| m.learner = false);
        cluster.index += 1;
        cluster.settle();
        Ok(())
    }

    pub(crate) fn remove(&mut self, seat: Seat, id: u64, now: Instant) -> Result<(), Refusal> {
        self.linearizable(seat)?;
        let cluster = &mut self.clusters[seat.cluster];
        let member = cluster.at(id).ok_or(Refusal::NotFound)?;
        if !member.learner {
            let left = quorum(cluster.voters().count().saturating_sub(1));
            if cluster.started(id) < left {
                return Err(Refusal::NotEnoughStarted);
            }
            // One that is down is no part of the quorum.
            if member.since.is_some() && cluster.connected(seat.id, now).saturating_sub(1) < left {
                return Err(Refusal::Unhealthy);
            }
        }
        self.urls.remove(&member.peer_url);
        cluster.members.retain(|m| m.id != id);
        cluster.index += 1;
        cluster.settle();
        Ok(())
    }

    pub(crate) fn move_leader(&mut self, seat: Seat, to: u64) -> Result<(), Refusal> {
        self.linearizable(seat)?;
        let cluster = &mut self.clusters[seat.cluster];
        if cluster.leader != seat.id {
            return Err(Refusal::NotLeader);
        }
        if cluster.at(to).is_none_or(|m| m.learner || m.since.is_none()) {
            return Err(Refusal::BadTransferee);
        }
        cluster.leader = to;
        cluster.term += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
