//! Whether a member needs a new volume to match the spec.

use crate::{
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
};

/// Whether this member needs a new volume to match `wanted`. A volume can neither shrink nor change its StorageClass.
///
/// A member that was created with the wanted class never differs, whatever its PVC says. So a replacement is never replaced
/// again, and neither is a migrated member.
pub(crate) fn needs_another_volume(s: &ClusterSituation, m: &MemberFacts, wanted: &Blueprint) -> bool {
    let has = &m.member.blueprint;
    let size = if m.cannot_grow.is_some() { size_for(m, wanted) } else { has.size };
    if wanted.size.is_some() && size > wanted.size || needs_larger_tmpfs(m, wanted) {
        return true;
    }
    if m.member.memory || has.class == wanted.class {
        return false;
    }
    let class = wanted.class.as_ref().or_else(|| default_class(s));
    class.is_none() || class_of(m) != class
}

/// The member's size, without an expansion that has not reached its PVC and is no longer wanted. An EtcdMember's size cannot
/// be lowered.
pub(crate) fn size_for(m: &MemberFacts, wanted: &Blueprint) -> Option<u64> {
    let (size, requested) = (m.member.blueprint.size, m.pvc.present().and_then(|pvc| pvc.requested));
    requested.zip(wanted.size).map_or(size, |(requested, wanted)| size.min(Some(requested.max(wanted))))
}

/// The size limit of a Pod's tmpfs cannot change.
pub(crate) fn needs_larger_tmpfs(m: &MemberFacts, wanted: &Blueprint) -> bool {
    m.member.memory && m.member.blueprint.size < wanted.size
}

/// Whether an accepted edit of `storage` requires replacing this member. Without such an edit no member is replaced.
pub(crate) fn is_to_be_replaced(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let target = s.cluster.recorded.volume_replacement.as_ref().and(s.target());
    target.is_some_and(|target| needs_another_volume(s, m, target))
}

fn class_of(m: &MemberFacts) -> Option<&String> {
    m.pvc.present()?.class.as_ref()
}

/// The operator may not read StorageClasses. But the API server writes the default class into a PVC that names none.
fn default_class(s: &ClusterSituation) -> Option<&String> {
    let unnamed = s.members.iter().filter(|m| m.member.blueprint.class.is_none() && class_of(m).is_some());
    class_of(unnamed.max_by_key(|m| m.member.created)?)
}
