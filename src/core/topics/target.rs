//! What members are to have: the spec, part by part, as far as it is safe.
//!
//! A part that is held back never becomes the target. So it reaches no member, volume or replacement, and holds back no other
//! part.

use crate::{
    condition::ReasonMessage,
    reason::Reason,
    record::{Derived, VolumeReplacement},
    situation::ClusterSituation,
    spec::{Blueprint, Target},
    topics::{
        membership::bootstrap,
        rollout::{budget, rollback, upgrade, volume_replacement},
        tls::rotation,
        window,
    },
};

/// The next target, and what is recorded with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resolution {
    pub target: Target,
    pub derived: Derived,
    pub volume_replacement: Option<VolumeReplacement>,
    /// Why the target differs from the spec.
    pub held: Vec<ReasonMessage>,
}

impl Resolution {
    fn new(s: &ClusterSituation, blueprint: Blueprint, derived: Derived) -> Self {
        let target = Target { replicas: s.cluster.replicas, blueprint };
        Self { target, derived, volume_replacement: None, held: Vec::new() }
    }

    /// Whether a part is held back because a database is too large for it.
    pub(crate) fn awaits_less_data(&self) -> bool {
        self.held
            .iter()
            .any(|(reason, _)| matches!(reason, Reason::QuotaChangeRefused | Reason::StorageChangeRefused))
    }
}

/// The next target. None if there are no certificates to create a member with.
pub(crate) fn resolve(s: &ClusterSituation) -> Option<Resolution> {
    let tls = rotation::mounts(s)?;
    if !s.is_formed() {
        let (blueprint, derived) = bootstrap::blueprint(s);
        return Some(
            match s.cluster.recorded.target.clone().filter(|_| bootstrap::outdated_seed(s).is_some()) {
                Some(old) => {
                    let target = Target { blueprint: Blueprint { tls, ..old.blueprint }, ..old };
                    Resolution { target, ..Resolution::new(s, blueprint, s.cluster.recorded.derived) }
                }
                None => Resolution::new(s, Blueprint { tls, ..blueprint }, derived),
            },
        );
    }
    let mut next = Blueprint { tls, ..s.cluster.blueprint.clone() };
    window::apply(s, &mut next);
    let version = upgrade::apply(s, &mut next);
    let rolled_back = rollback::message(s, next.version);
    let storage = volume_replacement::apply(s, &mut next);
    let volume_replacement = volume_replacement::record(s, &next);
    let derived =
        budget::derived(s, &next, volume_replacement::has_shrunk(s, &next, volume_replacement.as_ref()));
    let quota = budget::apply(s, derived, &mut next);
    let held = [rolled_back, version, storage, quota].into_iter().flatten().collect();
    let next = Resolution { volume_replacement, held, ..Resolution::new(s, next, derived) };
    Some(until_measured(s, &next).unwrap_or(next))
}

/// The recorded target, if `next` rests on outdated sizes. The whole edit waits for the probe, or a member would restart for
/// each half of it.
fn until_measured(s: &ClusterSituation, next: &Resolution) -> Option<Resolution> {
    let recorded = &s.cluster.recorded;
    let old = recorded.target.as_ref().filter(|_| s.sizes_outdated)?;
    (next.awaits_less_data() || next.target.blueprint.quota < old.blueprint.quota).then(|| Resolution {
        target: old.clone(),
        derived: recorded.derived,
        volume_replacement: recorded.volume_replacement.clone(),
        held: vec![(Reason::InProgress, "the change waits until the database sizes are measured".into())],
    })
}

/// The target when the staged member of a restore in place becomes the cluster. It has none of the old data, so nothing holds
/// the spec back.
pub(crate) fn after_restore(s: &ClusterSituation) -> Option<Resolution> {
    let (staged, tls, spec) = (s.staged.as_deref()?, s.target()?.tls.clone(), s.cluster.blueprint.clone());
    let (derived, snapshot_count) = (budget::of_restored(s, staged), staged.member.blueprint.snapshot_count);
    let version = staged.member.blueprint.version;
    let blueprint = Blueprint { version, tls, snapshot_count, quota: derived.unwrap_or(spec.quota), ..spec };
    Some(Resolution::new(s, blueprint, Derived { quota: derived, ..s.cluster.recorded.derived }))
}
