//! The fields that the next status records for later decisions.

use std::time::Duration;

use crate::{
    action::{ClusterDecision, Wait},
    certificates::MemberTls,
    evidence::canary,
    health,
    ids::ClusterId,
    record::ClusterRecord,
    situation::ClusterSituation,
    spec::{Blueprint, Drift, Target},
    topics::{
        auth::enabling,
        clients,
        membership::adoption,
        recovery::{quorum_loss, restore_in_place},
        rollout::{budget, drift, rollback, upgrade, volume_expansion},
        spread,
        target::{self, Resolution},
        tls::{client_ca_grace, mtls_removal, repair, revocation, transition},
    },
};

/// The cluster ID is recorded once, from the seed's own answer or from adopted members. The target follows the spec.
pub(super) fn record(
    s: &ClusterSituation,
    halted: bool,
    next: &ClusterDecision,
    resolved: Option<&Resolution>,
) -> ClusterRecord {
    let mut record = s.cluster.recorded.clone();
    (record.mtls, record.broken_links) = (mtls_removal::record(s), health::broken_links(s));
    (record.restore_request, record.recovery_request) =
        (restore_in_place::request(s), quorum_loss::request(s));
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
            recovered: adoption::recovered(s),
            drift,
            derived: budget::of_members(s),
            refused_recovery,
            restore_request: restore_in_place::request_at_adoption(s, id),
            mtls,
            auth_pending: enabling::is_pending(s),
            ..ClusterRecord::default()
        };
    }
    (record.recovery, record.refused_recovery) = quorum_loss::records(s);
    record.recovered = record.last_recovered().or(s.cluster.recorded.last_recovered());
    restore_in_place::advance(s, &mut record);
    record.upgrade_waits_since = upgrade::waits_since(s, next);
    record.auth_pending = enabling::is_pending(s);
    (record.clients, record.password_only) = (clients::record(s), clients::password_only(s));
    record.voter_move = spread::record(s, next);
    record.client_certificates = revocation::record(s);
    record.tls_repair = repair::record(s);
    (record.rejected, record.client_cas) = (canary::rejected(s), client_ca_grace::record(s));
    let restored = restore_in_place::applies_spec(s, &record).then(|| target::after_restore(s));
    let resolved = restored.as_ref().map_or(resolved, Option::as_ref);
    if let Some(resolved) = resolved {
        (record.derived, record.volume_replacement) = (resolved.derived, resolved.volume_replacement.clone());
    }
    let target = resolved.map(|resolved| resolved.target.clone());
    if target.is_some() && record.target != target {
        if record.target.as_ref().zip(target.as_ref()).is_some_and(|(old, new)| is_edit(s, old, new)) {
            record.drift = Some(Drift::Rolled);
        }
        // The certificates come after the first target, and a TLS transition has a deadline for each of its rollouts.
        if record.target != target.clone().map(without_tls) {
            record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
        }
        record.target = target;
    }
    // Members that already differ when this operator first sees the cluster stay as they are until the spec is edited.
    if s.cluster.recorded.drift.is_none() {
        let differs =
            record.target.as_ref().is_some_and(|target| !drift::outdated(s, &target.blueprint).is_empty());
        record.drift = Some(if differs { Drift::Accepted } else { Drift::Rolled });
    }
    record.tls_pass = record.target.as_ref().and_then(|target| transition::pass(s, &target.blueprint.tls));
    if record.tls_pass.is_some() && record.tls_pass != s.cluster.recorded.tls_pass {
        record.drift = Some(Drift::Rolled);
        record.progress_deadline = Some(s.now + Duration::from_secs(s.cluster.progress_deadline_seconds));
    }
    if let Some(resolved) = resolved {
        let target = &resolved.target.blueprint;
        let good = rollback::record(s, target, record.drift).or_else(|| adoption::last_good(s, target));
        record.last_good = good.filter(|good| restored.is_none() || good.rollback.is_some());
    }
    if record.cluster_id.is_none() {
        record.cluster_id = formed_by_seed(s);
    }
    // The time in a queue does not count: a rollout's deadline starts with its first restart, and a new cluster's with its turn.
    let forms =
        record.cluster_id.is_none() && record.target.as_ref().is_some_and(|target| target.replicas > 0);
    if record.progress_deadline.is_none() && (forms || drift::is_under_way(s)) {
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

fn without_tls(mut target: Target) -> Target {
    target.blueprint.tls = MemberTls::default();
    target
}

/// Whether the change is an edit, which rolls even the members whose drift was accepted at takeover. The first copy of the
/// certificates is no edit, because the members already have those certificates. Nor is the quota that members keep.
fn is_edit(s: &ClusterSituation, old: &Target, new: &Target) -> bool {
    let (had, has) = (&old.blueprint.tls, &new.blueprint.tls);
    let quota =
        if new.blueprint.quota == budget::highest(s) { new.blueprint.quota } else { old.blueprint.quota };
    !Blueprint { quota, ..old.blueprint.clone() }.equals_without_tls(&new.blueprint)
        || (*had != MemberTls::default() && drift::certificates_differ(s, had, has))
        || transition::closes_at_once(s, has)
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
    // If the status was lost, another member may lead.
    let formed = !status.is_learner && status.leader.is_some();
    (formed && status.cluster_id == seed.member.seed_cluster_id).then_some(status.cluster_id)
}

fn is_reached_but_for_sizes(s: &ClusterSituation) -> bool {
    s.wanted() == Some(s.voters().count()) && s.members.iter().all(|m| drift::due(s, m).is_none())
}
