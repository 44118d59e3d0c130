//! Whether a member is healthy: it serves, and is linked to every other serving voter in both directions.
//!
//! Serving is not enough. A follower serves as long as it reaches the leader, and one direction of a link carries raft's
//! messages both ways. The fault would show only when the leader goes, or when the other end restarts too.

use std::time::Duration;

use super::revoked;
use crate::{
    facts::crash_loop::RESET_AFTER,
    ids::MemberName,
    links::{Link, LinkState},
    record::{BrokenLink, LastGood},
    running::{is_up, is_up_to_date, predates_metadata},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    view::PodFailure,
};

/// How long a link may stay down after one of its ends has started. DNS caches may not know the new address for 30 s.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(60);

/// A member that has just started may serve a moment before it has dialled every peer.
const CONNECTING: Duration = Duration::from_secs(2);

/// The link from one serving voter to another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Direction<'a> {
    pub from: &'a MemberFacts,
    pub to: &'a MemberFacts,
    /// Since when both serve.
    began: Time,
}

impl<'a> Direction<'a> {
    fn between(from: &'a MemberFacts, to: &'a MemberFacts) -> Option<Self> {
        let began = serving_since(from)?.max(serving_since(to)?);
        (from.member.name != to.member.name).then_some(Self { from, to, began })
    }

    /// The link and the time of its reading. None if it was not read since both ends serve.
    fn read(&self) -> Option<(Link, Time)> {
        let peers = self.from.peers.as_ref().filter(|peers| peers.at >= self.began)?;
        Some((peers.to(self.to.probe.status()?.member_id).since_start(self.to.serving_since?), peers.at))
    }

    pub(crate) fn state(&self) -> Option<LinkState> {
        self.read().map(|(link, _)| link.state)
    }

    fn is_down(&self) -> bool {
        self.state() == Some(LinkState::Down)
    }

    /// How long the link has been seen in its present state while both ends served.
    fn age(&self) -> Duration {
        self.read().map_or(Duration::ZERO, |(link, at)| at.since(link.since.max(self.began)))
    }

    pub(crate) fn is_down_for(&self, time: Duration) -> bool {
        self.is_down() && self.age() >= time
    }

    /// Whether the link went down so long after its ends had started that neither start is the cause. A dead link shows only after
    /// a minute.
    pub(crate) fn has_worked(&self) -> bool {
        self.read().is_some_and(|(link, _)| link.since.since(self.began) >= 2 * LINK_TIMEOUT)
    }

    /// Whether an end is terminating. Its last probe may still say that it serves.
    fn is_ending(&self) -> bool {
        [self.from, self.to].iter().any(|m| m.pod.present().is_some_and(|pod| pod.deleting))
    }

    pub(crate) fn touches(&self, m: &MemberFacts) -> bool {
        self.from.member.name == m.member.name || self.to.member.name == m.member.name
    }

    pub(crate) fn is_in(&self, links: &[BrokenLink]) -> bool {
        links.iter().any(|link| link.from == self.from.member.name && link.to == self.to.member.name)
    }

    pub(crate) fn message(&self) -> String {
        format!("member {} cannot connect to member {}", self.from.member.name, self.to.member.name)
    }
}

pub(super) fn serving_since(m: &MemberFacts) -> Option<Time> {
    m.serving_since.filter(|_| m.probe.serves())
}

/// Both directions of each link between serving voters.
pub(crate) fn directions(s: &ClusterSituation) -> impl Iterator<Item = Direction<'_>> {
    let voters = Vec::from_iter(s.voters().filter(|m| m.probe.serves()));
    let n = voters.len();
    (0..n * n).filter_map(move |pair| Direction::between(voters[pair / n], voters[pair % n]))
}

/// The links in `recorded` and those that `breaks`, until etcd's prober confirms them or an end is no voter any more. So neither
/// a restart of the operator nor one of an end loses a link.
fn until_confirmed(
    s: &ClusterSituation,
    recorded: &[BrokenLink],
    breaks: impl Fn(Direction<'_>) -> bool,
) -> Vec<BrokenLink> {
    let broken = |(from, to): (&MemberFacts, &MemberFacts)| {
        let link = Direction::between(from, to);
        let was = recorded.iter().any(|link| link.from == from.member.name && link.to == to.member.name);
        let works = link.is_some_and(|link| link.state() == Some(LinkState::Confirmed));
        (!works && (was || link.is_some_and(&breaks)))
            .then(|| BrokenLink { from: from.member.name.clone(), to: to.member.name.clone() })
    };
    s.voters().flat_map(|from| s.voters().map(move |to| (from, to))).filter_map(broken).collect()
}

/// The broken links.
pub fn broken_links(s: &ClusterSituation) -> Vec<BrokenLink> {
    until_confirmed(s, &s.cluster.recorded.broken_links, |link| {
        let lasts = |link: Direction<'_>| link.is_down_for(CONNECTING);
        let both_ways = || lasts(link) && Direction::between(link.to, link.from).is_some_and(lasts);
        link.is_down() && !link.is_ending() && (s.now.since(link.began) >= LINK_TIMEOUT || both_ways())
    })
}

/// Whether a voter cannot dial another, as while DNS has that member's old address. If the first voter restarts too, neither can dial
/// the other, and that shows only after its Pod is Ready.
pub(crate) fn is_connecting(s: &ClusterSituation) -> bool {
    directions(s).any(|link| link.is_down_for(CONNECTING) && !link.is_ending())
}

/// Whether neither end has been down for long. Such a member is a visible loss, and its node must be free to drain.
pub(crate) fn has_both_ends(s: &ClusterSituation, link: &BrokenLink) -> bool {
    [&link.from, &link.to].iter().all(|end| s.member(end).is_some_and(|m| !(m.is_down() && m.is_stalled())))
}

/// Whether the member leads, and may find no successor until a voter has left settings with which it cannot reach another.
pub(crate) fn awaits_successor(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let must_leave = |end: &MemberFacts| {
        let is_unwanted = s.cluster.recorded.pause().is_some() || !has_target(s, end);
        end.member.stays() && end.has_failed() && has_new_settings(s, end) && is_unwanted
    };
    let mut links = s.cluster.recorded.broken_links.iter().map(|link| [&link.from, &link.to]);
    s.is_leader(m)
        && links.any(|ends| {
            !ends.contains(&&m.member.name) && ends.iter().any(|end| s.member(end).is_some_and(must_leave))
        })
}

/// The links for which an edit that begins now is not to blame. Without a quorum, none is known to work.
pub(crate) fn broken_before(s: &ClusterSituation) -> Vec<BrokenLink> {
    let all = s.voters().flat_map(|from| s.voters().map(move |to| (&from.member.name, &to.member.name)));
    let all = all
        .filter(|(from, to)| from != to)
        .map(|(from, to)| BrokenLink { from: from.clone(), to: to.clone() });
    if s.has_quorum() { s.cluster.recorded.broken_links.clone() } else { all.collect() }
}

/// The links that broke between two members with the last good settings, or while their ends kept their settings.
pub(crate) fn broken_anyway(s: &ClusterSituation, good: &LastGood) -> Vec<BrokenLink> {
    until_confirmed(s, &good.broken_links, |link| {
        link.is_down_for(LINK_TIMEOUT)
            && (link.has_worked() || (runs_with(link.from, good) && runs_with(link.to, good)))
    })
}

/// Whether the link says nothing about an edit: it is broken anyway, or the dialler's certificate explains it for now.
pub(crate) fn is_excused(s: &ClusterSituation, link: &Direction<'_>, good: &LastGood) -> bool {
    link.is_in(&good.broken_links) || (has_rejected_certificate(s, link.from) && runs_with(link.from, good))
}

/// Whether the member still presents a certificate that its peers have rejected.
fn has_rejected_certificate(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let mounted = s.cluster.tls.peer.as_ref().zip(m.member.blueprint.tls.peer.as_ref());
    let Some(copy) = mounted.and_then(|(view, name)| view.copy(name)) else { return false };
    s.cluster.recorded.rejected.iter().any(|rejected| rejected.by_peers && rejected.id == copy.id)
}

/// Why a member is not healthy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unhealthy<'a> {
    #[error("member {0} does not serve")]
    NotServing(&'a MemberName),
    #[error("the Pod of member {0} waits for a readiness gate, such as a load balancer's")]
    Gated(&'a MemberName),
    #[error("member {0}: {1}")]
    Sidecar(&'a MemberName, UnreadyContainer<'a>),
    #[error("etcd has crashed with the new settings, so member {} and its peers must first run for {} minutes", .0, RESET_AFTER.as_secs() / 60)]
    Crashed(&'a MemberName),
    #[error("{}", .0.message())]
    LinkBroken(Direction<'a>),
    /// After a restart, the peers take some seconds to connect again.
    #[error("member {} has not connected to member {} yet", .0.from.member.name, .0.to.member.name)]
    Connecting(Direction<'a>),
    /// This member, or the other end of one of its links, has yet to serve for `minReadySeconds`.
    #[error("member {name} has not been healthy for {} s yet", .min_ready.as_secs())]
    Young { name: &'a MemberName, min_ready: Duration },
}

/// Why the member has not been healthy for `minReadySeconds`. None if it has.
///
/// A link that stays down counts only if a rollback could mend it. Otherwise the rollout may be its cure.
pub(crate) fn unhealthy<'a>(s: &'a ClusterSituation, m: &'a MemberFacts) -> Option<Unhealthy<'a>> {
    unhealthy_without(s, m, |_| false)
}

/// Like [`unhealthy`], but the links for which `without` holds do not count.
pub(crate) fn unhealthy_without<'a>(
    s: &'a ClusterSituation,
    m: &'a MemberFacts,
    without: impl Fn(&Direction<'_>) -> bool,
) -> Option<Unhealthy<'a>> {
    let (name, min_ready) = (&m.member.name, revoked::min_ready(s));
    let Some(since) = serving_since(m) else { return Some(Unhealthy::NotServing(name)) };
    if m.pod.present().is_some_and(|pod| pod.gated) {
        return Some(Unhealthy::Gated(name));
    }
    if let Some(container) = unready_sidecar(m).filter(|_| has_left_good(s, m)) {
        return Some(Unhealthy::Sidecar(name, container));
    }
    if is_on_probation(s, m) {
        return Some(Unhealthy::Crashed(name));
    }
    let good = fallback(s);
    let is_new = |link: &Direction<'_>| good.is_some_and(|good| !is_excused(s, link, good));
    let counts = |link: &Direction<'_>| !without(link) && (is_new(link) || !link.is_down_for(LINK_TIMEOUT));
    let links = || directions(s).filter(|link| link.touches(m)).filter(counts);
    if let Some(link) = links().find(Direction::is_down) {
        let is_broken = link.is_down_for(LINK_TIMEOUT) || link.is_in(&s.cluster.recorded.broken_links);
        return Some(if is_broken { Unhealthy::LinkBroken(link) } else { Unhealthy::Connecting(link) });
    }
    // Metrics that cannot be read must not block a rollout for good.
    let is_young = |link: &Direction<'_>| match link.read() {
        Some(_) if link.age() >= min_ready => false,
        Some((_, at)) => s.now.since(at) < LINK_TIMEOUT,
        None => s.now.since(link.began) < LINK_TIMEOUT,
    };
    let later_end = |link: Direction<'a>| {
        if link.from.serving_since > link.to.serving_since { link.from } else { link.to }
    };
    if min_ready.is_zero() {
        return links().find(is_young).map(Unhealthy::Connecting);
    }
    let young = if s.now.since(since) < min_ready { m } else { later_end(links().find(is_young)?) };
    Some(Unhealthy::Young { name: &young.member.name, min_ready })
}

/// Whether etcd has crashed lately in this member, with settings that are not the last good ones.
pub(crate) fn has_crashed(s: &ClusterSituation, m: &MemberFacts) -> bool {
    m.starts.crashed.is_some_and(|at| s.now.since(at) < RESET_AFTER) && has_new_settings(s, m)
}

/// Whether a crash has shown that the member's new settings may fail late, as a memory limit does under load. They prove nothing
/// until etcd has run with them for as long as it takes a crash loop to end. In a retry every voter must have served for that long,
/// because the one that has crashed may have gone back.
pub(crate) fn is_on_probation(s: &ClusterSituation, m: &MemberFacts) -> bool {
    if s.cluster.recorded.pause().is_some() {
        return has_crashed(s, m);
    }
    let is_young =
        |voter: &MemberFacts| serving_since(voter).is_some_and(|since| s.now.since(since) < RESET_AFTER);
    let crashed_before = |good: &LastGood| good.retry.is_some_and(|retry| retry.crashed);
    let is_retried = fallback(s).is_some_and(crashed_before) && s.voters().any(is_young);
    has_target(s, m) && (has_crashed(s, m) || is_retried)
}

fn runs_with(m: &MemberFacts, good: &LastGood) -> bool {
    is_up_to_date(m) && !good.blueprint.differs_reversibly(&m.member.blueprint)
}

/// Whether the member's Pod has the target's settings, as far as they can be taken back.
pub(crate) fn has_target(s: &ClusterSituation, m: &MemberFacts) -> bool {
    is_up_to_date(m) && s.target().is_some_and(|target| !target.differs_reversibly(&m.member.blueprint))
}

/// Whether the member's Pod may have another revision than the last good one.
pub(crate) fn has_left_good(s: &ClusterSituation, m: &MemberFacts) -> bool {
    has_new_settings(s, m) || has_new_metadata(s, m)
}

/// Likewise, without labels and annotations.
pub(crate) fn has_new_settings(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.cluster.recorded.last_good.as_deref().is_some_and(|good| !runs_with(m, good))
}

/// Whether the member's Pod was created with other labels or annotations than the last good ones.
pub(crate) fn has_new_metadata(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let good = s.cluster.recorded.last_good.as_deref().filter(|_| !predates_metadata(m));
    good.is_some_and(|good| good.blueprint.metadata != m.member.blueprint.metadata)
}

/// An injected container that keeps its Pod from being Ready, and so out of the Services.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnreadyContainer<'a> {
    #[error("{}", .0.message())]
    Failing(&'a PodFailure),
    #[error("injected container {0} is not Ready")]
    NotReady(&'a str),
}

pub(crate) fn unready_injected(m: &MemberFacts) -> Option<UnreadyContainer<'_>> {
    let (name, _) = m.pod.present()?.awaits_injected.as_ref()?;
    Some(m.trouble().map_or(UnreadyContainer::NotReady(name), UnreadyContainer::Failing))
}

/// How long an injected container has been unready, while etcd has served or come no closer to it.
pub(crate) fn injected_unready_for(s: &ClusterSituation, m: &MemberFacts) -> Duration {
    let unready = m.pod.present().and_then(|pod| Some(pod.awaits_injected.as_ref()?.1));
    let seen = unready.zip(m.serving_since.or(m.no_progress_since));
    seen.map_or(Duration::ZERO, |(unready, seen)| s.now.since(unready.max(seen)))
}

/// Like [`unready_injected`], if etcd serves beside that container.
pub(crate) fn unready_sidecar(m: &MemberFacts) -> Option<UnreadyContainer<'_>> {
    unready_injected(m).filter(|_| m.probe.serves())
}

/// Whether sidecars keep every voter out of the Services.
pub(crate) fn is_unreachable(s: &ClusterSituation) -> bool {
    s.voters().all(|m| unready_sidecar(m).is_some())
}

/// Whether the restart of a working voter waits for a further voter, because it would stop writes. It does not wait for a member
/// that has stalled, if a user has requested the restart or an anti-affinity, which may be the voters', keeps a missing voter out.
pub(crate) fn awaits_growth(s: &ClusterSituation, is_requested: bool) -> bool {
    // A successor that is kept out waits: its voter may have a volume that the target does not suit.
    let is_in_vain = |m: &MemberFacts| {
        !s.is_voter(m) && m.is_stalled() && (is_requested || (s.lacks_voters() && m.is_kept_out()))
    };
    s.grows_first() && !s.staying().any(is_in_vain) && !is_unreachable(s)
}

/// Whether the member has served for less than `time`, and may have other settings than the last good ones.
pub(crate) fn is_young(s: &ClusterSituation, m: &MemberFacts, time: Duration) -> bool {
    m.serving_since.is_some_and(|since| s.now.since(since) < time) && has_left_good(s, m)
}

/// What a rollback would restore. None during a pause, and if no setting that restarts members can be taken back.
pub(crate) fn fallback(s: &ClusterSituation) -> Option<&LastGood> {
    let target = s.target().filter(|_| s.cluster.recorded.pause().is_none())?;
    s.cluster.recorded.last_good.as_deref().filter(|good| good.blueprint.differs_reversibly(target))
}

/// Whether the target has settings that can still be taken back.
pub(crate) fn is_on_trial(s: &ClusterSituation) -> bool {
    fallback(s).is_some()
}

/// Whether the state of this member's links or of a transfer is in doubt, so that its metrics must be read soon again.
pub(crate) fn is_in_doubt(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let doubted = |link: Direction<'_>| matches!(link.state(), Some(LinkState::Down | LinkState::Suspect));
    let is_end = |link: &BrokenLink| link.from == m.member.name || link.to == m.member.name;
    // It may be receiving a raft snapshot, or be cut off from the leader.
    let is_behind = |other: &MemberFacts| {
        let runs = is_up(other) && other.pod.present().is_some_and(|pod| !pod.deleting);
        other.receiving || (runs && is_up_to_date(other) && !other.probe.serves())
    };
    m.probe.serves()
        && (directions(s).filter(|link| link.touches(m)).any(doubted)
            || s.cluster.recorded.broken_links.iter().any(is_end)
            || s.members.iter().any(is_behind))
}
