//! Whether a member is healthy: it serves, and is linked to every other serving voter in both directions.
//!
//! Serving is not enough. A follower serves as long as it reaches the leader, and one direction of a link carries raft's
//! messages both ways. The fault would show only when the leader goes, or when the other end restarts too.

use std::time::Duration;

use crate::{
    links::{Link, LinkState},
    record::BrokenLink,
    running::is_up_to_date,
    situation::{ClusterSituation, MemberFacts},
    time::Time,
};

/// How long a link may stay down after one of its ends has started. DNS caches may not know the new address for 30 s.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(60);

/// The link from one serving voter to another.
#[derive(Clone, Copy)]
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
        Some((peers.to(self.to.probe.status()?.member_id), peers.at))
    }

    fn state(&self) -> Option<LinkState> {
        self.read().map(|(link, _)| link.state)
    }

    fn is_down(&self) -> bool {
        self.state() == Some(LinkState::Down)
    }

    /// How long the link has been seen in its present state while both ends served.
    fn age(&self) -> Duration {
        self.read().map_or(Duration::ZERO, |(link, at)| at.since(link.since.max(self.began)))
    }

    /// Whether the link has been down for so long that it will not come up by itself.
    pub(crate) fn stays_down(&self) -> bool {
        self.is_down() && self.age() >= LINK_TIMEOUT
    }

    pub(crate) fn touches(&self, m: &MemberFacts) -> bool {
        self.from.member.name == m.member.name || self.to.member.name == m.member.name
    }

    /// Whether the link says nothing about the target: see [`has_third_spec`].
    pub(crate) fn has_third_end(&self, s: &ClusterSituation) -> bool {
        has_third_spec(s, self.from) || has_third_spec(s, self.to)
    }

    pub(crate) fn message(&self) -> String {
        format!("member {} cannot connect to member {}", self.from.member.name, self.to.member.name)
    }
}

fn serving_since(m: &MemberFacts) -> Option<Time> {
    m.serving_since.filter(|_| m.probe.serves())
}

/// Both directions of each link between serving voters.
pub(crate) fn directions(s: &ClusterSituation) -> impl Iterator<Item = Direction<'_>> {
    s.voters().flat_map(|from| s.voters().filter_map(move |to| Direction::between(from, to)))
}

/// The broken links. A recorded link stays broken until etcd's prober confirms it, so an operator restart loses none.
pub fn broken_links(s: &ClusterSituation) -> Vec<BrokenLink> {
    let is_broken = |from: &MemberFacts, to: &MemberFacts| {
        let is_recorded = |link: &BrokenLink| link.from == from.member.name && link.to == to.member.name;
        let recorded = s.cluster.recorded.broken_links.iter().any(is_recorded);
        let Some(link) = Direction::between(from, to) else {
            return recorded && !from.is_down() && !to.is_down();
        };
        let both_ways = || Direction::between(to, from).is_some_and(|back| back.is_down());
        match link.state() {
            Some(LinkState::Down) => recorded || s.now.since(link.began) >= LINK_TIMEOUT || both_ways(),
            Some(LinkState::Confirmed) => false,
            Some(LinkState::Suspect | LinkState::Active) | None => recorded,
        }
    };
    let pairs = s.voters().flat_map(|from| s.voters().map(move |to| (from, to)));
    let broken = pairs.filter(|(from, to)| is_broken(from, to));
    broken
        .map(|(from, to)| BrokenLink { from: from.member.name.clone(), to: to.member.name.clone() })
        .collect()
}

/// Why the member has not been healthy for `minReadySeconds`. None if it has.
///
/// A link that stays down counts only if the rollout can be taken back. Otherwise it was broken before, and the rollout may be
/// its cure.
pub(crate) fn unhealthy(s: &ClusterSituation, m: &MemberFacts) -> Option<String> {
    unhealthy_without(s, m, |_| false)
}

/// Like [`unhealthy`], but the links for which `without` holds do not count.
pub(crate) fn unhealthy_without<'a>(
    s: &'a ClusterSituation,
    m: &'a MemberFacts,
    without: impl Fn(&Direction<'_>) -> bool,
) -> Option<String> {
    let (name, min_ready) = (&m.member.name, s.cluster.min_ready);
    let Some(since) = serving_since(m) else { return Some(format!("member {name} does not serve")) };
    let counts = |link: &Direction<'_>| !without(link) && (is_on_trial(s) || !link.stays_down());
    let links = || directions(s).filter(|link| link.touches(m)).filter(counts);
    if let Some(link) = links().find(Direction::is_down) {
        return Some(link.message());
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
    let young = if s.now.since(since) < min_ready { m } else { later_end(links().find(is_young)?) };
    Some(format!("member {} has not been healthy for {} s yet", young.member.name, min_ready.as_secs()))
}

/// Whether the member has been given other settings than the last good ones.
pub(crate) fn has_left_good(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let good = s.cluster.recorded.last_good.as_deref();
    good.is_some_and(|good| good.blueprint.differs_reversibly(&m.member.blueprint))
}

/// Whether the member's Pod may have settings that are neither the last good ones nor the target.
pub(crate) fn has_third_spec(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let has_target = s.target().is_some_and(|target| !target.differs_reversibly(&m.member.blueprint));
    has_left_good(s, m) && !(has_target && is_up_to_date(m))
}

/// Whether the target has settings that can still be taken back.
pub(crate) fn is_on_trial(s: &ClusterSituation) -> bool {
    let good = s.cluster.recorded.last_good.as_deref();
    good.zip(s.target()).is_some_and(|(good, target)| good.blueprint.differs_reversibly(target))
}

/// Whether the state of this member's links or of a transfer is in doubt, so that its metrics must be read soon again.
pub(crate) fn is_in_doubt(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let doubted = |link: Direction<'_>| matches!(link.state(), Some(LinkState::Down | LinkState::Suspect));
    let is_end = |link: &BrokenLink| link.from == m.member.name || link.to == m.member.name;
    let may_receive = |other: &MemberFacts| {
        let runs =
            other.pod.present().is_some_and(|pod| pod.started && !pod.deleting && pod.trouble.is_none());
        other.receiving || (runs && is_up_to_date(other) && !other.probe.serves())
    };
    m.probe.serves()
        && (directions(s).filter(|link| link.touches(m)).any(doubted)
            || s.cluster.recorded.broken_links.iter().any(is_end)
            || (s.is_leader(m) && s.members.iter().any(may_receive)))
}
