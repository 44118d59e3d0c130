//! Whether a new certificate works, judged by the first member that gets it: the canary.
//!
//! A serving canary is not enough. etcd checks a connecting peer's SANs against DNS, and a member whose outgoing connections
//! are all rejected still serves over its incoming ones. The fault would show only once both ends of a pair have the
//! certificate. So the canary's metrics must show its outgoing connections.

use std::time::Duration;

use crate::{
    certificates::{Certificates, MemberTls, Port, PortView, Rejection, Source},
    health::{LINK_TIMEOUT, has_left_good},
    running::{is_up_to_date, stalled_for, time_to_load},
    situation::{ClusterSituation, MemberFacts},
    view::PodView,
};

/// How long the connections must last. etcd counts a peer as active from its first call until a call to it fails, which may
/// take 5 s.
const MIN_CONNECTION_AGE: Duration = Duration::from_secs(10);

/// How long the canary may run without coming closer to serving.
const LONGEST_START: Duration = Duration::from_secs(180);

/// A rollout of a new certificate that can still be rolled back.
struct Rollout<'a> {
    port: Port,
    /// The copy that members move to.
    to: &'a String,
    new: &'a Certificates,
    old: &'a Certificates,
}

impl<'a> Rollout<'a> {
    fn of(s: &'a ClusterSituation, port: Port) -> Option<Self> {
        let (view, recorded) = (s.cluster.tls.port(port)?, &s.cluster.recorded);
        let to = recorded.target.as_ref()?.blueprint.tls.port(port)?;
        let rollout = Self { port, to, new: view.copy(to)?, old: view.other(to)?.1? };
        let (new, old) = (rollout.new, rollout.old);
        let has_old = |m: &MemberFacts| {
            let has = m.member.blueprint.tls.port(port);
            has.is_some_and(|has| has != to)
                || (has.is_some() && !s.cluster.is_rolling_update && !is_up_to_date(m))
        };
        let goes_back = recorded.rejected.iter().any(|rejected| rejected.id == old.id);
        let is_checked = new.id != old.id && !s.cluster.tls.forced.contains(&new.id);
        let can_go_back =
            !old.has_expired(s.now) && recorded.tls_pass.is_none() && s.members.iter().any(has_old);
        (is_checked && can_go_back && !goes_back).then_some(rollout)
    }

    fn has_reached(&self, m: &MemberFacts) -> bool {
        m.member.blueprint.tls.port(self.port) == Some(self.to)
    }

    /// Whether this member runs with the new certificate.
    fn is_canary(&self, m: &MemberFacts) -> bool {
        self.has_reached(m) && is_up_to_date(m)
    }

    fn is_proved(&self, s: &ClusterSituation) -> bool {
        let connected = |m: &MemberFacts| {
            others(s, m).next().is_some()
                && links(s, m).all(|link| link.is_some_and(|(up, lasts)| up && lasts >= MIN_CONNECTION_AGE))
        };
        let proves = |m: &MemberFacts| if self.port == Port::Peer { connected(m) } else { m.probe.serves() };
        s.members.iter().any(|m| self.is_canary(m) && proves(m))
    }
}

/// The other members that answer.
fn others<'a>(s: &'a ClusterSituation, m: &'a MemberFacts) -> impl Iterator<Item = &'a MemberFacts> {
    let answers = |other: &&MemberFacts| s.is_listed(other) && other.probe.status().is_some();
    s.members.iter().filter(|other| other.member.name != m.member.name).filter(answers)
}

/// For each other answering member, whether this member is connected to it, and for how long that has been so.
fn links<'a>(
    s: &'a ClusterSituation,
    m: &'a MemberFacts,
) -> impl Iterator<Item = Option<(bool, Duration)>> + 'a {
    others(s, m).map(|other| {
        let peers = m.peers.as_ref()?;
        let link = peers.to(other.probe.status()?.member_id);
        // A link is also down while its other end is.
        let since =
            if link.is_down() { link.since.max(other.serving_since.unwrap_or(peers.at)) } else { link.since };
        Some((!link.is_down(), peers.at.since(since)))
    })
}

fn unproved(s: &ClusterSituation) -> impl Iterator<Item = Rollout<'_>> {
    Port::ALL.into_iter().filter_map(|port| Rollout::of(s, port)).filter(|rollout| !rollout.is_proved(s))
}

/// The canary for which this member waits before it gets the target's certificates.
pub(crate) fn awaited<'a>(s: &'a ClusterSituation, m: &MemberFacts) -> Option<&'a MemberFacts> {
    let mut due = unproved(s).filter(|rollout| !rollout.has_reached(m));
    due.find_map(|rollout| {
        s.members
            .iter()
            .find(|canary| rollout.has_reached(canary) && (canary.member.stays() || s.is_listed(canary)))
    })
}

/// Whether this member's peer connections must be read.
pub(crate) fn needs_peers(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let tests = |rollout: Rollout<'_>| rollout.port == Port::Peer && rollout.is_canary(m);
    unproved(s).any(tests) && m.probe.status().is_some() && others(s, m).next().is_some()
}

/// The certificates that have failed and are not due for a retry.
pub(crate) fn rejected(s: &ClusterSituation) -> Vec<Rejection> {
    let stands = |rejected: &&Rejection| {
        let Some(view) = s.cluster.tls.port(rejected.port) else { return false };
        let has_it = |mounts: &MemberTls| {
            mounts
                .port(rejected.port)
                .and_then(|name| view.copy(name))
                .is_some_and(|copy| copy.id == rejected.id)
        };
        let in_use = s.cluster.recorded.target.iter().any(|target| has_it(&target.blueprint.tls))
            || s.members
                .iter()
                .any(|m| has_it(&m.member.blueprint.tls) || (m.pod.present().is_some() && !is_up_to_date(m)));
        let corrected = matches!(&view.source, Source::Usable(source) if source.id != rejected.id);
        (in_use || (s.now < rejected.retry && !corrected)) && !s.cluster.tls.forced.contains(&rejected.id)
    };
    let mut all: Vec<Rejection> = s.cluster.recorded.rejected.iter().filter(stands).cloned().collect();
    for failed in unproved(s).filter_map(|rollout| failure(s, &rollout)) {
        if all.iter().all(|known| known.id != failed.id) {
            all.retain(|known| known.port != failed.port);
            all.push(failed);
        }
    }
    all
}

fn failure(s: &ClusterSituation, rollout: &Rollout<'_>) -> Option<Rejection> {
    let refused = |m: &MemberFacts| {
        rollout.port == Port::Peer && links(s, m).flatten().any(|(up, lasts)| !up && lasts >= LINK_TIMEOUT)
    };
    // A certificate that its Secret no longer has gets no benefit of the doubt: its successor waits for the verdict.
    let is_replaced =
        |view: &PortView| matches!(&view.source, Source::Usable(source) if source.id != rollout.new.id);
    let is_replaced = s.cluster.tls.port(rollout.port).is_some_and(is_replaced);
    let stuck = |m: &MemberFacts| {
        // The kubelet probes a plaintext port. So a Ready member has its peers, and rejects only the operator.
        let fails =
            |pod: &PodView| (pod.started || pod.restarts > 0) && pod.ready == (rollout.port == Port::Client);
        // Each retry of a spec replaces the Pod, so the time in one Pod may never be up.
        let went_back = s.rollback().is_some_and(|(_, rollback)| rollback.member == m.member.name);
        let is_blamed = m.has_failed() && (is_replaced || (went_back && !has_left_good(s, m)));
        m.pod.present().is_some_and(fails)
            && (is_blamed || stalled_for(s, m) >= LONGEST_START + time_to_load(s))
    };
    let m = s.members.iter().find(|m| rollout.is_canary(m) && (refused(m) || stuck(m)))?;
    // The cause may have been something else, such as DNS. Each attempt costs two restarts.
    let delay = (rollout.old.expires().since(s.now) / 4)
        .clamp(Duration::from_secs(600), Duration::from_secs(24 * 3600));
    let (id, member) = (rollout.new.id.clone(), m.member.name.clone());
    Some(Rejection { port: rollout.port, id, member, by_peers: refused(m), retry: s.now + delay })
}

/// A host name of the cluster that the current certificate covers and the new one does not. No canary would show that:
/// clients use the Services, and migrated members have their own names.
pub(crate) fn lost_host<'a>(
    s: &'a ClusterSituation,
    view: &'a PortView,
    copy: &Certificates,
    source: &Certificates,
) -> Option<&'a str> {
    let mut hosts =
        s.members.iter().map(|m| m.member.peer_url.host()).chain(view.hosts.iter().map(String::as_str));
    hosts.find(|host| copy.covers(host) && !source.covers(host))
}
