//! How a member differs from the target.
//!
//! The comparison is spec against spec: an EtcdMember's against the cluster's recorded target. A Pod is never compared with
//! what this build would render, so an operator upgrade restarts nothing. Differences that existed when the cluster was
//! taken over wait for the next edit of the spec.

use crate::{
    certificates::{MemberTls, Port, PortView},
    evidence::{
        crowding::{self, Way},
        revoked,
        volume_drift::is_to_be_replaced,
    },
    reason::Reason,
    running::{has_outdated_pod, is_up_to_date},
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    topics::rollout::{metadata, volume_expansion::is_smaller},
};

/// Whether a member that mounts `has` must be restarted to mount `wants`. Members of the Go operator mount the spec's
/// Secret directly, and the first copy has the same content, so they need no restart. A target without certificates was
/// written by the Go operator. Only a member in a TLS transition follows such a target.
pub(crate) fn certificates_differ(s: &ClusterSituation, has: &MemberTls, wants: &MemberTls) -> bool {
    let same = |port: &Port| {
        let (has, wants) = (has.port(*port), wants.port(*port));
        let first = |view: &PortView| has == Some(&view.secret) && wants == view.copies.keys().next();
        has == wants || s.cluster.tls.port(*port).is_some_and(first)
    };
    let speaks = |tls: &MemberTls| (tls.mutual, tls.also_plain, tls.peer_stage, tls.peer_check());
    let follows = *wants != MemberTls::default() || has.is_transitioning();
    follows && !(Port::ALL.iter().all(same) && speaks(has) == speaks(wants))
}

/// How the member's spec differs from the target in a way that needs a new Pod.
pub(super) fn pod_drift(s: &ClusterSituation, wants: &Blueprint, m: &MemberFacts) -> Option<Reason> {
    let has = &m.member.blueprint;
    if has.version != wants.version {
        return Some(Reason::VersionDiffers);
    }
    if has.settings_differ(wants) && !only_lacks_shrunk_budget(s, wants, m) {
        return Some(Reason::SpecChanged);
    }
    let why = if has.tls.stages() == wants.tls.stages() {
        Reason::CertificatesChanged
    } else {
        Reason::TlsChanging
    };
    certificates_differ(s, &has.tls, &wants.tls).then_some(why)
}

/// Whether the member differs only in the lower quota and snapshot count that were derived for its successor's volume.
fn only_lacks_shrunk_budget(s: &ClusterSituation, wants: &Blueprint, m: &MemberFacts) -> bool {
    let has = &m.member.blueprint;
    let kept = || Blueprint {
        quota: if s.cluster.has_quota { wants.quota } else { wants.quota.max(has.quota) },
        snapshot_count: s.cluster.blueprint.snapshot_count.or(wants.snapshot_count.max(has.snapshot_count)),
        ..wants.clone()
    };
    has.size > wants.size && is_to_be_replaced(s, m) && !has.settings_differ(&kept())
}

/// How the member's spec differs from what new Pods get. During a pause, another revision does not count: the policy decides which members go back.
pub(super) fn to_update(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let (has, wanted) = (&m.member.blueprint, s.followed().and(s.revision())?);
    let keeps = s.cluster.recorded.pause().is_some()
        && has.quota == wanted.quota
        && wanted.differs_reversibly(has)
        && !certificates_differ(s, &has.tls, &wanted.tls);
    pod_drift(s, &wanted, m).filter(|_| !keeps)
}

/// Why the Pod must be replaced: the member's spec is outdated, or the Pod is older than that spec. Labels and annotations count
/// only in a retry.
fn renewal(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let target = s.followed()?;
    let needs_new_pod = match s.cluster.recorded.pause() {
        Some(_) => has_outdated_pod(m) && lacks_irreversible_part(m),
        None => has_outdated_pod(m) || metadata::needs_new_pod(s, target, m),
    };
    to_update(s, m).or(needs_new_pod.then_some(Reason::SpecChanged))
}

/// Whether the Pod lacks the quota or the certificates in the member's spec. No pause holds those back.
fn lacks_irreversible_part(m: &MemberFacts) -> bool {
    m.quota() != m.member.blueprint.quota || m.pod.present().is_some_and(|pod| pod.lacks_certificates)
}

/// With OnDelete, a sentence for the status about the members that do not serve and wait for a new Pod.
pub(crate) fn pods_to_delete(s: &ClusterSituation) -> Option<String> {
    let waits = |m: &&MemberFacts| {
        let is_unready = m.pod.present().is_some_and(|pod| !pod.ready && !pod.deleting);
        !s.cluster.is_rolling_update && !m.member.memory && is_unready && has_outdated_pod(m)
    };
    let names: Vec<&str> = s.staying().filter(waits).map(|m| m.member.name.as_str()).collect();
    (!names.is_empty())
        .then(|| format!(". With OnDelete, delete these Pods to give them the spec: {}", names.join(" ")))
}

/// Whether the member has been neither restarted nor created since the annotation `restarted-at` last changed. An EtcdMember
/// stores the value in the same write as its permit, so no member restarts twice for one request.
pub(crate) fn is_restart_requested(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.cluster.restart.is_some() && m.member.restart != s.cluster.restart
}

/// Why the member is due for a restart. A requested restart counts even where a changed spec restarts nothing.
pub(crate) fn due(s: &ClusterSituation, m: &MemberFacts) -> Option<Reason> {
    let asked = || is_restart_requested(s, m).then_some(Reason::RestartRequested);
    let removed = || revoked::restart_reason(s, m);
    let moves = || (crowding::due(s, m) == Some(Way::Restart)).then_some(Reason::VoterMoves);
    renewal(s, m).filter(|_| s.cluster.is_rolling_update).or_else(asked).or_else(removed).or_else(moves)
}

/// Whether a member is being restarted or, if its data is in memory, replaced to reach the target.
pub(crate) fn is_under_way(s: &ClusterSituation) -> bool {
    let why = |m: &MemberFacts| match &m.member.permit {
        Some(permit) => s.is_restarting(m).then_some(permit.reason),
        None if m.member.memory && !m.member.stays() && s.is_listed(m) => due(s, m),
        None => None,
    };
    s.members.iter().filter_map(why).any(changes_spec)
}

/// Whether a restart for this reason gives the Pod other settings.
pub(super) fn changes_spec(reason: Reason) -> bool {
    !matches!(
        reason,
        Reason::VolumeGrows
            | Reason::RestartRequested
            | Reason::ClientRemoved
            | Reason::PermissionRevoked
            | Reason::VoterMoves
    )
}

/// Whether a restart for this reason waits for the maintenance window.
pub(super) fn needs_window(reason: Reason) -> bool {
    changes_spec(reason) || reason == Reason::VoterMoves
}

/// A voter must be back. Any other member must at least have its new Pod.
fn is_in_restart(s: &ClusterSituation, m: &MemberFacts) -> bool {
    s.is_restarting(m) && (s.is_voter(m) || !is_up_to_date(m))
}

/// Whether every member has reached the target.
pub(crate) fn is_over(s: &ClusterSituation) -> bool {
    s.followed().is_none() || !s.members.iter().any(|m| is_in_restart(s, m) || renewal(s, m).is_some())
}

/// Whether members may move to other certificates: each has reached the target, or lacks only what waits for the maintenance window.
pub(crate) fn may_change_certificates(s: &ClusterSituation) -> bool {
    let is_behind = |m: &MemberFacts| {
        let differs = |target: &Blueprint| certificates_differ(s, &m.member.blueprint.tls, &target.tls);
        is_in_restart(s, m) || has_outdated_pod(m) || s.target().is_some_and(differs)
    };
    is_over(s) || (s.is_outside_window() && !s.members.iter().any(is_behind))
}

/// The members for which [`differs`] holds.
pub(crate) fn outdated<'a>(s: &'a ClusterSituation, target: &Blueprint) -> Vec<&'a MemberFacts> {
    s.staying().filter(|m| differs(s, target, m)).collect()
}

/// Whether this member needs a new Pod or a larger volume to match the target.
pub(crate) fn differs(s: &ClusterSituation, target: &Blueprint, m: &MemberFacts) -> bool {
    pod_drift(s, target, m).is_some() || is_smaller(target, m)
}
