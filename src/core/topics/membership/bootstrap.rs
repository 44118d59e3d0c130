//! Bootstrap of a new cluster from one first member, the seed. No seed is created while anything is left of a former cluster
//! of the same name.

use crate::{
    action::{ClusterAction, ClusterDecision, Wait, act, delete, delete_lost},
    lost::lost_volume,
    reason::Reason,
    record::Derived,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    topics::rollout::budget,
};

/// Creates the seed, unless `replicas` is 0.
pub(crate) fn create_seed(s: &ClusterSituation) -> Option<ClusterDecision> {
    let decision = match s.wanted()? {
        0 => ClusterDecision::Settled,
        _ => act(ClusterAction::CreateMember { seed: true }),
    };
    (s.members.is_empty() && s.former.is_empty()).then_some(decision)
}

/// Deletes a seed that is down and has an outdated spec or has lost its volume. The seed has no data to lose yet.
pub(crate) fn replace_seed(s: &ClusterSituation) -> Option<ClusterDecision> {
    if let Some(seed) = outdated_seed(s).filter(|m| m.is_down()) {
        return Some(delete(seed, Reason::SpecChanged));
    }
    s.staying()
        .filter(|m| m.is_down() && !m.member.adopted)
        .find_map(|m| Some(delete_lost(m, lost_volume(m)?)))
}

/// A seed that is being deleted must be gone before the next is created: two seeds could form two clusters.
pub(crate) fn wait_for_seed(_: &ClusterSituation) -> Option<ClusterDecision> {
    Some(ClusterDecision::Wait(Wait::WaitingForSeed))
}

/// The settings of a new seed, and those of them that are derived.
pub(crate) fn blueprint(s: &ClusterSituation) -> (Blueprint, Derived) {
    let (mut blueprint, derived) = (s.cluster.blueprint.clone(), budget::of_new_cluster(s));
    budget::apply(s, derived, &mut blueprint);
    (blueprint, derived)
}

/// The seed of an unformed cluster, if the spec has changed since the seed was created. The old target stays recorded until
/// the seed is being deleted (see [`crate::status`]), so a restarted operator notices the change too.
pub(crate) fn outdated_seed(s: &ClusterSituation) -> Option<&MemberFacts> {
    let (target, wanted) = (s.target().filter(|_| !s.is_formed())?, blueprint(s).0);
    // A restored seed gets its quota before the target does.
    let is_outdated = |m: &MemberFacts| {
        let quota = budget::of_restored(s, m).unwrap_or(target.quota);
        !Blueprint { quota, ..target.clone() }.equals_without_tls(&wanted)
    };
    s.staying().find(|m| is_outdated(m) && !m.member.had_data())
}

/// A second seed of an unformed cluster. A create from a previous operator process may land after this process has created
/// its own seed. Each would form a cluster, so both are halted until the seed with less progress is being deleted.
pub(crate) fn duplicate_seed(s: &ClusterSituation) -> Option<&MemberFacts> {
    if s.is_formed() {
        return None;
    }
    let seeds = || s.members.iter().filter(|m| m.member.seed && m.member.stays());
    let rank =
        |m: &&MemberFacts| (m.member.recorded.pvc_uid.is_none(), m.member.created, m.member.name.clone());
    if seeds().count() < 2 { None } else { seeds().max_by_key(rank) }
}
