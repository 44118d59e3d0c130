//! Planted faults: the decisions with one thing wrong. Every call of a decision goes through here,
//! so that a run without a mutant uses exactly the real functions.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Wait},
    certificates::Copy,
    cluster,
    etcd::{Probe, quorum},
    former::Ownership,
    guard::{self, Call, Change, Evidence, Verdict},
    member,
    reason::Reason,
    record::Phase,
    situation::{ClusterSituation, MemberFacts, MemberSituation, RecoveryRole},
    status::{self, Report},
    time::Time,
    topics::{membership::removal_check, recovery::quorum_loss},
    view::{JoinInstruction, PdbState, Presence, SnapshotState},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// Members listen with TLS before the others can dial so. It has schedules of its own.
    StageSkipped,
    /// A member that serves with a new certificate counts as connected. It has schedules of its own too.
    ServingIsProof,
    /// A seed whose restored data is gone may form an empty cluster. This and the next have the schedules with restores.
    RestoredSeedIsNew,
    /// A restore in place does not wait for the snapshot of the present data.
    StopsBeforeSaved,
    /// Members count as fenced before their actors say so. This and the next have the schedules with fences.
    FenceSkipped,
    /// The create of a Pod with an unknown outcome is not waited for.
    LateCreateIgnored,
    /// Every write counts as over after 10 s. This has the schedules with a webhook.
    SlowWritesIgnored,
    /// A member is defragmented while a voter does not serve. This and the next have the schedules with defragmentation.
    DefragAnyTime,
    /// The leader is defragmented without a transfer.
    DefragLeader,
    /// A lower quota is taken without a look at the data. This and the next four have the schedules with edits.
    QuotaBelowData,
    /// A quota falls on sizes from before the edit.
    OutdatedSizes,
    /// A member that has served one read has proved its spec.
    OneReadProves,
    /// A step against the NOSPACE alarm waits for all voters.
    CureWaitsForAll,
    /// The quorum is paused for a restart although the next Pod would be refused.
    NoDryRun,
    /// A Pod that is Pending for a minute has failed. This and the next two have the schedules with a slow cloud.
    SlowMeansFailed,
    /// A spec that a member has failed with is never tried again.
    NeverTriedAgain,
    /// Healthy members go back too.
    AllGoBack,
    /// One serving voter less is taken for a quorum.
    QuorumOffByOne,
    /// The guard judges on the list of its last turn.
    StaleList,
    /// A learner that is there does not stop another.
    SecondAdd,
    /// One answer is enough for a promotion.
    NoSecondLook,
    /// Nobody counts who remains.
    RemoveWithoutQuorum,
    /// The volume goes before etcd has let go of the member.
    PvcBeforeRemoval,
    /// The seed is told `new` for ever.
    NewForEver,
    /// Whatever PVC bears the name will do.
    AnyVolume,
    /// Doubt does not hold back other changes.
    AmbiguousCallIgnored,
    /// The success of a repeated change ends the doubt about its first sending.
    AmbiguityEndsWithSuccess,
    /// The guard's machine forgets a call that got no clear answer.
    AmbiguousCallForgotten,
    /// The guard does not remember the restart that it has granted.
    GrantLost,
    /// What a decision rests on is not read from the API server before it is carried out.
    ReadSkipped,
    /// What a previous operator process may have sent is not waited for.
    PreviousProcessIgnored,
    /// Whoever answers at the member's address is taken for the member.
    AnyoneAnswers,
    /// The seed is made again when all members are gone.
    SeedAgain,
    /// The last voter may be removed.
    LastVoterRemoved,
    /// Clients are led to the seed before the cluster ID is recorded.
    LabelTooEarly,
    /// A joiner's list is not refreshed when the membership moves.
    FrozenJoinList,
    /// Nobody promotes the last learner.
    NeverPromoted,
    /// The disruption budget counts the voters that are wanted, and not those that there are.
    FloorOfTheTarget,
    /// The judge's clock runs on while it looks, so that its list may be older than the doubt's end.
    ClockOfTheCall,
    /// A member is restarted whoever else is down.
    RestartAnyTime,
    /// A pause parks one member and removes the others.
    PauseShrinks,
    /// Nobody is fenced before the flag of a recovery is given.
    FlagBesideOthers,
    /// A member that was recovered keeps its flag.
    FlagForEver,
    /// A member that does not answer the operator is taken for one that does not run.
    SilenceIsDeath,
    /// The word `force` also passes over a Pod that is Ready.
    ForceBeatsReady,
    /// The other volumes go as soon as the survivor of a recovery serves.
    VolumesGoAtOnce,
    /// A process that ends now and then is in a crash loop once its Pod is old.
    WholeLifeCounted,
    /// Nobody asks whether the members of a former cluster of the same name are still there.
    BesideFormerMembers,
    /// Pods and volumes without an EtcdMember are not looked at before a seed is made. It has the schedules with disasters.
    SeedBesideOrphans,
    /// Volumes are adopted whichever cluster IDs they record. Likewise.
    AdoptsTwoClusterIds,
    /// Labels that nothing relies on are put right before anything else, whoever rewrites them.
    TidyFirst,
    /// New certificates go into the copy that members use.
    OneCopy,
}

/// The call that a change leads to if nothing stops it.
fn call_for(change: &Change, e: &Evidence<'_>) -> Option<Call> {
    let id = e.list.at(change.peer_url()).map(|m| m.id);
    match change {
        Change::Add { peer_url } => Some(Call::Add(peer_url.clone())),
        Change::Promote { .. } => id.map(Call::Promote),
        Change::Update { peer_url } => id.map(|id| Call::Update(id, peer_url.clone())),
        Change::Remove { .. } => id.map(Call::Remove),
        Change::Restart { .. } => id.map(Call::Restart),
        Change::MoveLeader { .. } => None,
        Change::Defragment { .. } => id.map(Call::Defragment),
    }
}

/// [`guard::judge`].
pub(crate) fn judge(mutant: Option<Mutant>, change: &Change, e: &Evidence<'_>, now: Time) -> Verdict {
    let real = guard::judge(change, e);
    let waits_for = |reason| matches!(&real, Verdict::Wait { reason: r, .. } if *r == reason);
    let allow = || call_for(change, e).map_or(real.clone(), Verdict::Allow);
    let defragments = matches!(change, Change::Defragment { .. });
    match mutant {
        Some(Mutant::CureWaitsForAll)
            if e.list.voters().any(|m| !e.probes[&m.id].serves())
                && (defragments || matches!(change, Change::Restart { .. })) =>
        {
            Verdict::Wait { reason: Reason::VoterNotServing, again: guard::MIN_PROBE_GAP }
        }
        Some(Mutant::DefragAnyTime) if defragments && waits_for(Reason::VoterNotServing) => allow(),
        Some(Mutant::DefragLeader)
            if defragments && matches!(real, Verdict::Allow(Call::MoveLeader { .. })) =>
        {
            allow()
        }
        Some(Mutant::QuorumOffByOne) if waits_for(Reason::AwaitingQuorum) => {
            let target = e.list.at(change.peer_url()).map(|m| m.id);
            let promote = matches!(change, Change::Promote { .. });
            let voters = e.list.voters().filter(|m| Some(m.id) != target).count() + usize::from(promote);
            let serving = e
                .list
                .voters()
                .filter(|m| Some(m.id) != target && e.probes.get(&m.id).is_some_and(Probe::serves))
                .count()
                + usize::from(promote);
            if serving + 1 >= quorum(voters) { allow() } else { real }
        }
        Some(Mutant::SecondAdd) if waits_for(Reason::LearnerPresent) => allow(),
        Some(Mutant::NoSecondLook) if waits_for(Reason::LearnerNotAnswering) => {
            let once = e
                .list
                .at(change.peer_url())
                .is_some_and(|m| e.probes.get(&m.id).is_some_and(|l| l.status().is_some()));
            if once { allow() } else { real }
        }
        Some(Mutant::RemoveWithoutQuorum)
            if matches!(change, Change::Remove { .. })
                && (waits_for(Reason::AwaitingQuorum) || waits_for(Reason::VoterNotServing)) =>
        {
            allow()
        }
        Some(Mutant::RestartAnyTime)
            if matches!(change, Change::Restart { .. }) && waits_for(Reason::VoterNotServing) =>
        {
            allow()
        }
        Some(Mutant::AmbiguousCallIgnored) => {
            guard::judge(change, &Evidence { ambiguous_call: None, ..e.clone() })
        }
        Some(Mutant::ClockOfTheCall) => guard::judge(change, &Evidence { now, ..e.clone() }),
        Some(Mutant::GrantLost) => guard::judge(change, &Evidence { restarting: None, ..e.clone() }),
        Some(Mutant::SilenceIsDeath) => {
            let dead = |probe: &Probe| probe.status().map_or(Probe::Silent { at: now }, |_| probe.clone());
            let probes = e.probes.iter().map(|(id, probe)| (*id, dead(probe))).collect();
            guard::judge(change, &Evidence { probes: &probes, ..e.clone() })
        }
        Some(Mutant::LastVoterRemoved) if real == Verdict::Refuse(Reason::LastVoter) => allow(),
        _ => real,
    }
}

/// [`member::decide`].
pub(crate) fn decide_member(
    mutant: Option<Mutant>,
    whole: Option<&ClusterSituation>,
    s: &MemberSituation,
) -> MemberDecision {
    match mutant {
        Some(Mutant::FloorOfTheTarget | Mutant::FlagBesideOthers | Mutant::VolumesGoAtOnce) => {
            let mut s = s.clone();
            member_situation(mutant, whole, &mut s);
            member::decide(&s)
        }
        Some(Mutant::RestoredSeedIsNew) => {
            member::decide(&MemberSituation { from_snapshot: false, ..s.clone() })
        }
        Some(Mutant::SilenceIsDeath) => {
            let mut s = s.clone();
            call_silence_death(&mut s.facts);
            member::decide(&s)
        }
        Some(Mutant::PvcBeforeRemoval) => {
            let mut s = s.clone();
            s.removed = true;
            member::decide(&s)
        }
        Some(Mutant::AnyVolume) => {
            let mut s = s.clone();
            if let (Presence::Present(pvc), Some(_)) = (&s.facts.pvc, &s.facts.member.recorded.pvc_uid) {
                s.facts.member.recorded.pvc_uid = Some(pvc.uid.clone());
            }
            member::decide(&s)
        }
        Some(Mutant::NewForEver) if s.facts.member.seed => {
            let member = &s.facts.member;
            let new =
                JoinInstruction::New { initial_cluster: format!("{}={}", member.name, member.peer_url) };
            let label = |pod: Option<&etcd_operator_core::view::PodView>| {
                pod.is_some_and(|p| p.instruction.as_ref() == Some(&new))
            };
            match member::decide(s) {
                MemberDecision::Act(MemberAction::CreatePod {
                    pvc_uid,
                    successor,
                    voter_label,
                    budget,
                    ..
                }) => MemberDecision::Act(MemberAction::CreatePod {
                    budget,
                    instruction: new,
                    pvc_uid,
                    successor,
                    voter_label,
                }),
                MemberDecision::Act(MemberAction::PatchPod { pod_uid, voter_label, .. })
                    if !label(s.facts.pod.present())
                        || s.facts.pod.present().is_some_and(|p| p.voter_label != voter_label) =>
                {
                    MemberDecision::Act(MemberAction::PatchPod { pod_uid, instruction: new, voter_label })
                }
                other => other,
            }
        }
        Some(Mutant::LabelTooEarly) => match member::decide(s) {
            MemberDecision::Act(MemberAction::CreatePod { .. }) => member::decide(s),
            MemberDecision::Wait { reason: Reason::WaitingForSeed, .. }
                if s.facts.pod.present().is_some_and(|p| !p.voter_label) =>
            {
                let pod = s.facts.pod.present().expect("just seen");
                MemberDecision::Act(MemberAction::PatchPod {
                    pod_uid: pod.uid.clone(),
                    instruction: pod.instruction.clone().expect("it runs with one"),
                    voter_label: true,
                })
            }
            other => other,
        },
        Some(Mutant::FrozenJoinList) => match member::decide(s) {
            MemberDecision::Act(MemberAction::RecordJoin { .. })
                if !s.facts.member.initial_cluster.is_empty() =>
            {
                MemberDecision::Wait { reason: Reason::MemberNotStarted, again: guard::MIN_PROBE_GAP }
            }
            other => other,
        },
        Some(Mutant::NeverPromoted) => match member::decide(s) {
            MemberDecision::Ask(Change::Promote { .. }) => MemberDecision::Settled,
            other => other,
        },
        _ => member::decide(s),
    }
}

/// [`cluster::decide`].
pub(crate) fn decide_cluster(mutant: Option<Mutant>, s: &ClusterSituation) -> ClusterDecision {
    match mutant {
        Some(Mutant::QuotaBelowData) => return cluster::decide(&without_data(s)),
        Some(Mutant::OutdatedSizes) => {
            return cluster::decide(&ClusterSituation { sizes_outdated: false, ..s.clone() });
        }
        Some(Mutant::OneReadProves) => return cluster::decide(&proved_by_one_read(s)),
        Some(Mutant::SlowMeansFailed) => return cluster::decide(&impatient(s)),
        Some(Mutant::AllGoBack) => {
            let mut s = s.clone();
            s.cluster
                .recorded
                .last_good
                .iter_mut()
                .for_each(|good| (good.rollback, good.retry) = (None, None));
            return cluster::decide(&s);
        }
        Some(Mutant::SilenceIsDeath) => {
            let mut s = s.clone();
            s.members.iter_mut().for_each(call_silence_death);
            return cluster::decide(&s);
        }
        Some(Mutant::WholeLifeCounted) => {
            let mut s = s.clone();
            s.members.iter_mut().filter_map(|m| m.last_up.as_mut()).for_each(|up| up.restarts = 0);
            return cluster::decide(&s);
        }
        Some(Mutant::SeedBesideOrphans) => {
            let mut s = s.clone();
            s.former.retain(|f| f.member != Ownership::Absent);
            return cluster::decide(&s);
        }
        Some(Mutant::AdoptsTwoClusterIds) => {
            let mut s = s.clone();
            let first = s.former.iter().find_map(|f| f.cluster_id);
            s.former.iter_mut().for_each(|f| f.cluster_id = f.cluster_id.and(first));
            return cluster::decide(&s);
        }
        Some(Mutant::BesideFormerMembers) => {
            return cluster::decide(&ClusterSituation { former: vec![], ..s.clone() });
        }
        _ => {}
    }
    match cluster::decide(s) {
        ClusterDecision::Act(ClusterAction::ParkMember { name, uid })
            if mutant == Some(Mutant::PauseShrinks) && s.members.iter().any(|m| m.member.dormant) =>
        {
            ClusterDecision::Act(ClusterAction::DeleteMember {
                name,
                uid,
                why: Reason::ScalingDown,
                lost: false,
            })
        }
        ClusterDecision::Act(ClusterAction::PutCertificates(copy)) if mutant == Some(Mutant::OneCopy) => {
            let used =
                s.cluster.recorded.target.as_ref().and_then(|target| target.blueprint.tls.peer.clone());
            let secret = used.unwrap_or_else(|| copy.secret.clone());
            ClusterDecision::Act(ClusterAction::PutCertificates(Copy { secret, ..copy }))
        }
        ClusterDecision::Wait(Wait::AllMembersLost) if mutant == Some(Mutant::SeedAgain) => {
            ClusterDecision::Act(ClusterAction::CreateMember { seed: true })
        }
        ClusterDecision::Act(ClusterAction::PutPdb { min_available, blocks })
            if mutant == Some(Mutant::FloorOfTheTarget) =>
        {
            let floor = quorum(s.wanted().unwrap_or(1));
            let there = PdbState::Present { min_available: floor, right: true };
            if s.pdb == there {
                let counted = PdbState::Present { min_available, right: true };
                return cluster::decide(&ClusterSituation { pdb: counted, ..s.clone() });
            }
            ClusterDecision::Act(ClusterAction::PutPdb { min_available: floor, blocks })
        }
        real => real,
    }
}

/// What a member's actor makes of the situation of its cluster.
fn member_situation(mutant: Option<Mutant>, whole: Option<&ClusterSituation>, s: &mut MemberSituation) {
    let (Some(whole), name) = (whole, s.facts.member.name.clone()) else { return };
    match mutant {
        Some(Mutant::FloorOfTheTarget) => s.pdb_covers_label = true,
        Some(Mutant::FlagBesideOthers) => {
            s.recovery =
                quorum_loss::role(&others_gone(whole), &name).filter(|role| *role != RecoveryRole::Fenced);
        }
        Some(Mutant::VolumesGoAtOnce) => {
            let whole = nobody_left_behind(whole);
            s.recovery = quorum_loss::role(&whole, &name);
            s.departure = removal_check::departure(&whole, &name);
        }
        _ => {}
    }
}

/// [`report::report`].
pub(crate) fn report(mutant: Option<Mutant>, s: &ClusterSituation) -> Report {
    match mutant {
        Some(Mutant::StopsBeforeSaved) => {
            let mut s = s.clone();
            s.cluster
                .in_place
                .iter_mut()
                .flat_map(|r| &mut r.snapshot)
                .for_each(|state| *state = SnapshotState::Stored);
            status::report(&s)
        }
        Some(Mutant::FenceSkipped) => {
            let mut s = s.clone();
            let is_fencing = s.cluster.recorded.recovery.as_ref().is_none_or(|r| r.phase == Phase::Fencing);
            s.members.iter_mut().filter(|_| is_fencing).for_each(|m| m.role = Some(RecoveryRole::Fenced));
            status::report(&s)
        }
        Some(Mutant::LateCreateIgnored) => {
            status::report(&ClusterSituation { pods_in_doubt_until: Time(0), ..s.clone() })
        }
        Some(Mutant::QuotaBelowData) => status::report(&without_data(s)),
        Some(Mutant::OutdatedSizes) => {
            status::report(&ClusterSituation { sizes_outdated: false, ..s.clone() })
        }
        Some(Mutant::OneReadProves) => status::report(&proved_by_one_read(s)),
        Some(Mutant::SlowMeansFailed) => status::report(&impatient(s)),
        Some(Mutant::NeverTriedAgain) => {
            let mut report = status::report(s);
            report.record.last_good.iter_mut().for_each(|good| good.retry = None);
            report
        }
        Some(Mutant::StageSkipped) => super::tls_transitions::skip_a_stage(status::report(s)),
        Some(Mutant::FlagBesideOthers) => status::report(&others_gone(s)),
        Some(Mutant::ForceBeatsReady)
            if s.cluster.recover_from.as_ref().is_some_and(|r| r.contains("force")) =>
        {
            let mut s = s.clone();
            s.members.iter_mut().for_each(call_silence_death);
            status::report(&s)
        }
        _ => status::report(s),
    }
}

fn impatient(s: &ClusterSituation) -> ClusterSituation {
    let mut s = s.clone();
    s.cluster.pending_timeout = std::time::Duration::from_secs(60);
    etcd_operator_core::set_member_states(&mut s);
    s
}

fn without_data(s: &ClusterSituation) -> ClusterSituation {
    let mut s = s.clone();
    for m in &mut s.members {
        if let Probe::Answered { status, .. } = &mut m.probe {
            status.db_size = 0;
        }
    }
    s
}

/// Every member that serves has done so for long, and its links are not read.
fn proved_by_one_read(s: &ClusterSituation) -> ClusterSituation {
    let mut s = s.clone();
    s.members.iter_mut().for_each(|m| (m.serving_since, m.peers) = (Some(Time(0)), None));
    s
}

/// Whoever is silent is shown as one whose kubelet is not served either.
fn call_silence_death(facts: &mut MemberFacts) {
    if let (true, Presence::Present(pod)) = (facts.probe.is_silent(), &mut facts.pod) {
        pod.ready = false;
    }
}

/// Nobody has a Pod but the survivor of the recovery, and nobody gets one.
fn others_gone(s: &ClusterSituation) -> ClusterSituation {
    let mut s = ClusterSituation { pods_in_doubt_until: Time(0), ..s.clone() };
    if let Some(r) = &s.cluster.recorded.recovery {
        for m in s.members.iter_mut().filter(|m| m.member.name != r.survivor) {
            (m.pod, m.role) = (Presence::Absent, Some(RecoveryRole::Fenced));
        }
    }
    s
}

/// Nobody remembers whom a recovery that is over went on without.
fn nobody_left_behind(s: &ClusterSituation) -> ClusterSituation {
    let mut s = s.clone();
    if let Some(r) = s.cluster.recorded.recovery.as_mut().filter(|r| r.phase == Phase::Recovered) {
        r.others.clear();
    }
    s
}
