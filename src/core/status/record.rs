//! The fields that the next status records for later decisions.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, Wait},
    certificates::MemberTls,
    evidence::canary,
    ids::ClusterId,
    record::ClusterRecord,
    situation::ClusterSituation,
    spec::{Blueprint, Drift, Target},
    topics::{
        membership::{adoption, bootstrap::outdated_seed},
        recovery::{quorum_loss, restore_in_place},
        rollout::{downgrade, rolling_update, upgrade, volume_expansion, volume_replacement},
        tls::{client_ca_grace, mtls_removal, repair, rotation, transition},
    },
};

/// The cluster ID is recorded once, from the seed's own answer or from adopted members. The target follows the spec.
pub(super) fn record(s: &ClusterSituation, halted: bool, next: &ClusterDecision) -> ClusterRecord {
    let mut record = s.cluster.recorded.clone();
    record.mtls = mtls_removal::record(s);
    if halted {
        // An earlier snapshot may be weeks old by the time a user resumes the cluster.
        record.upgrade_waits_since = None;
        return record;
    }
    if let Some((id, by_record)) = adoption::cluster_id(s).filter(|_| record.cluster_id.is_none()) {
        // The next target starts from the members' settings. Without a volume record, another operator may have created
        // them.
        let drift = by_record.then_some(Drift::Rolled);
        let refused_recovery = adoption::stale_recovery_request(s);
        let mtls = record.mtls;
        return ClusterRecord {
            cluster_id: Some(id),
            drift,
            refused_recovery,
            mtls,
            ..ClusterRecord::default()
        };
    }
    let spec = Target {
        replicas: s.cluster.replicas,
        template: s.cluster.template.clone(),
        blueprint: s.cluster.blueprint.clone(),
    };
    (record.recovery, record.refused_recovery) = quorum_loss::records(s);
    restore_in_place::advance(s, &mut record);
    record.upgrade_waits_since = upgrade::waits_since(s);
    record.tls_repair = repair::record(s);
    (record.rejected, record.client_cas) = (canary::rejected(s), client_ca_grace::record(s));
    let target = target(s, spec, restore_in_place::applies_spec(s, &record));
    if target.is_some() && record.target != target {
        if record.target.as_ref().zip(target.as_ref()).is_some_and(|(old, new)| is_edit(s, old, new)) {
            record.drift = Some(Drift::Rolled);
        }
        // CRDs that are older than this operator prune the TLS settings on each write. That is not a new target.
        let same = |old: &Target| target.as_ref().is_some_and(|new| is_tls_pruned(old, new));
        if !record.target.as_ref().is_some_and(same) {
            record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
        }
        record.target = target;
    }
    record.volume_replacement = volume_replacement::record(s, record.target.as_ref());
    // Members that already differ when this operator first sees the cluster stay as they are until the spec is edited.
    if s.cluster.recorded.drift.is_none() {
        let differs =
            record.target.as_ref().is_some_and(|target| !rolling_update::outdated(s, target).is_empty());
        record.drift = Some(if differs { Drift::Accepted } else { Drift::Rolled });
    }
    record.tls_pass = record.target.as_ref().and_then(|target| transition::pass(s, &target.blueprint.tls));
    if record.tls_pass.is_some() && record.tls_pass != s.cluster.recorded.tls_pass {
        record.drift = Some(Drift::Rolled);
        record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
    }
    if record.cluster_id.is_none() {
        record.cluster_id = formed_by_seed(s);
    }
    // The time in a queue does not count: a rollout's deadline starts with its first restart, and a new cluster's with its turn.
    let forms =
        record.cluster_id.is_none() && record.target.as_ref().is_some_and(|target| target.replicas > 0);
    if record.progress_deadline.is_none() && (forms || rolling_update::is_under_way(s)) {
        record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
    }
    // An expansion holds the edit open until the deadline, but never makes it overdue: its pace is the driver's or the user's.
    let in_time = record.progress_deadline.is_some_and(|deadline| s.now < deadline);
    let rests = match next {
        ClusterDecision::Settled => !(in_time && volume_expansion::is_under_way(s)),
        ClusterDecision::Wait(Wait::RolloutQueued) => true,
        _ => !in_time && volume_expansion::is_step(s, next) && is_reached_but_for_sizes(s),
    };
    if (rests && s.cluster.recorded.target == record.target)
        || *next == ClusterDecision::Wait(Wait::CreationQueued)
    {
        record.progress_deadline = None;
    }
    record
}

/// The next target: the spec, or the previous target if the spec cannot be accepted. Either way it has the certificates that
/// are due. While a pre-upgrade snapshot is pending, it is the spec with the previous version. None if there are no
/// certificates to create a member with.
fn target(s: &ClusterSituation, spec: Target, restored: bool) -> Option<Target> {
    if restored {
        let tls = s.cluster.recorded.target.as_ref()?.blueprint.tls.clone();
        return Some(Target { blueprint: Blueprint { tls, ..spec.blueprint }, ..spec });
    }
    let tls = rotation::mounts(s)?;
    let held = outdated_seed(s).is_some() || upgrade::refused(s).is_some();
    let spec = upgrade::waits_for(s).map_or(spec, |save| save.meanwhile.clone());
    let mut target = s.cluster.recorded.target.clone().filter(|_| held).unwrap_or(spec);
    target.blueprint.tls = tls;
    Some(target)
}

/// Whether the targets are equal except for the TLS settings, which the old one lacks.
fn is_tls_pruned(old: &Target, new: &Target) -> bool {
    let mut without = new.clone();
    without.blueprint.tls = MemberTls::default();
    without == *old
}

/// Whether the change is an edit, which rolls even the members whose drift was accepted at takeover. The first copy of the
/// certificates is no edit, because the members already have those certificates.
fn is_edit(s: &ClusterSituation, old: &Target, new: &Target) -> bool {
    let (had, has) = (&old.blueprint.tls, &new.blueprint.tls);
    old.template != new.template
        || (*had != MemberTls::default() && rolling_update::certificates_differ(s, had, has))
}

/// The cluster ID from the seed's probe. It counts only if the seed's volume is recorded, the seed owns the probed Pod, and
/// the ID is the one that only this seed can form.
fn formed_by_seed(s: &ClusterSituation) -> Option<ClusterId> {
    let seed = s.members.iter().find(|m| m.member.seed && m.member.stays())?;
    let pod = seed.pod.present().filter(|p| p.ours)?;
    let recorded = &seed.member.recorded;
    let holds_data = if seed.member.memory {
        recorded.pod_uid.as_ref() == Some(&pod.uid)
    } else {
        recorded.pvc_uid.is_some()
    };
    if !holds_data {
        return None;
    }
    let status = seed.probe.status()?;
    let formed = !status.is_learner && status.leader == Some(status.member_id);
    (formed && status.cluster_id == seed.member.founds).then_some(status.cluster_id)
}

fn is_reached_but_for_sizes(s: &ClusterSituation) -> bool {
    let is_done = |m| rolling_update::due(s, m).is_none() && !downgrade::holds(s, m);
    s.wanted() == Some(s.voters().count()) && s.members.iter().all(is_done)
}
