//! Computes the status of an EtcdCluster.
//!
//! The status is computed apart from the actions, so it stays true while the operator is busy or failing. Each condition is
//! an ordered list of facts. The first fact that holds gives the reason and the message, and the list gives the condition's
//! status. So each fact has one message, wherever it is reported. Messages name objects and counts, never addresses or
//! times: an unchanged situation gives an unchanged text, and causes no write.

mod available;
mod degraded;
mod member;
mod metrics;
mod progressing;
mod provisional;
mod record;
mod rollout;
mod stuck;
mod trouble;

use std::{collections::BTreeMap, time::Duration};

use crate::{
    action::{ClusterDecision, Wait},
    certificates::{Issuer, Port, Source},
    cluster::next,
    condition::{Condition, ConditionStatus, ReasonMessage},
    etcd::{Probe, quorum},
    evidence::placement,
    ids::MemberName,
    login::Login,
    reason::Reason,
    record::{ClusterRecord, RestoreStage},
    running::{Running, known, ready},
    situation::{ClusterSituation, MemberFacts},
    time::Time,
    topics::{
        auth::{self, jwt_key, root_password},
        clients,
        halt::{halt_reason, is_halted},
        maintenance::nospace,
        membership::{adoption, bootstrap, pause},
        recovery::{from_snapshot, quorum_loss, restore_in_place},
        resources::{owned_objects, pdb},
        rollout::{budget, pause::turn},
        target::{self, Resolution},
        tls::{repair, rotation, self_signed},
    },
    version::EtcdVersion,
};

pub use member::member_trouble;
pub use metrics::{ClusterGauges, Health, Move, Role};
pub use provisional::{PROVISIONAL_FOR, is_provisional};
pub use rollout::{running_versions, updated_members};
pub use stuck::stuck_in;
pub(crate) use stuck::{awaits_start, not_started, unbound_pvc};
pub(crate) use trouble::{alarm, isolated, pod_cause, trouble_of};

/// The computed status of an EtcdCluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// What later decisions rely on.
    pub record: ClusterRecord,
    /// Number of voters that serve linearizable reads. None if some voter has not been checked yet.
    pub ready_members: Option<usize>,
    /// Number of members that are known not to run.
    pub broken_members: usize,
    /// Member that leads. None if no member reports a leader.
    pub leader: Option<MemberName>,
    /// Size of the leader's database file in bytes.
    pub db_size: Option<u64>,
    /// The versions that the members run.
    pub versions: Vec<EtcdVersion>,
    /// Whether the recorded target is the whole spec, apart from what waits for the maintenance window.
    pub accepted: bool,
    /// A reason in the conditions that may pass by itself at other times, but does not now.
    pub lasting: Option<Reason>,
    /// The cause of which the reasons of the conditions name only the symptom, as an unbound PVC is that of PodUnschedulable.
    pub cause: Option<Reason>,
    /// Whether the client Service selects a Ready Pod. The kubelet may call a Pod Ready seconds after its member serves.
    pub has_endpoint: bool,
    /// When the members' certificates expire.
    pub certificates: BTreeMap<Port, Time>,
    /// Whether etcd asks for a password as the spec wants it to.
    pub auth_enabled: bool,
    /// Whether etcd has the users and roles of the spec. The supervisor adds it from [`crate::topics::auth::users::UsersMemory`].
    pub users: Option<Condition>,
    /// Whether each client has its Secret. None if the spec has no clients.
    pub clients: Option<Condition>,
    /// Whether a quorum serves clients.
    pub available: Condition,
    /// Whether a change is under way and within its deadline.
    pub progressing: Condition,
    /// Whether the cluster delivers less than intended.
    pub degraded: Condition,
    /// Warnings about risky settings in the spec. None if there are none. They say nothing about the cluster's health.
    pub spec_warnings: Option<Condition>,
    /// Why backups fail. None if they do not.
    pub backups: Option<Condition>,
    /// Whether voters can be evicted. None before the cluster has formed.
    pub disruptions: Option<Condition>,
}

/// A check that returns a reason and a message if its fact holds.
type Fact = fn(&StatusInput<'_>) -> Option<ReasonMessage>;

/// The input of the facts.
struct StatusInput<'a> {
    s: &'a ClusterSituation,
    record: &'a ClusterRecord,
    halt: Option<ReasonMessage>,
    next: ClusterDecision,
    /// Why the target differs from the spec.
    held: Vec<ReasonMessage>,
}

impl StatusInput<'_> {
    /// The first fact that holds. Each list ends with one that always does.
    fn condition(&self, facts: &[(ConditionStatus, Fact)]) -> Condition {
        let first = facts.iter().find_map(|(verdict, fact)| Some((*verdict, fact(self)?)));
        let (verdict, (reason, message)) = first.unwrap_or((ConditionStatus::Unknown, not_probed()));
        Condition { status: verdict, reason, message }
    }

    /// Whether the target should have been reached by now.
    fn is_overdue(&self) -> bool {
        self.record.progress_deadline.is_some_and(|deadline| self.s.now >= deadline)
    }
}

/// The status for this situation.
pub fn report(s: &ClusterSituation) -> Report {
    report_and_metrics(s).0
}

/// The status and the metrics for this situation.
pub fn report_and_metrics(s: &ClusterSituation) -> (Report, ClusterGauges) {
    // The version and the TLS stage follow in the write that records a pause or its end.
    let good = turn(s, || Some(target::resolve(s)?.target.blueprint));
    let Some(good) = good.filter(|_| !is_halted(s)) else { return report_as_recorded(s) };
    let mut turned = s.clone();
    turned.cluster.recorded.last_good = Some(good);
    report_as_recorded(&turned)
}

fn report_as_recorded(s: &ClusterSituation) -> (Report, ClusterGauges) {
    let (halt, next) = (halt_reason(s), next(s));
    let resolved = target::resolve(s);
    let record = record::record(s, halt.is_some(), &next, resolved.as_ref());
    let is_spec = |r: &Resolution| r.held.is_empty() && record.target.as_ref() == Some(&r.target);
    let accepted = resolved.as_ref().is_some_and(is_spec) && bootstrap::outdated_seed(s).is_none();
    let held = resolved.map(|resolved| resolved.held).unwrap_or_default();
    let case = StatusInput { s, record: &record, halt, next, held };
    let available = case.condition(available::FACTS);
    let no_quorum = matches!(available.reason, Reason::QuorumLost | Reason::ClusterUnreachable);
    let degraded = degraded::condition(&case);
    let metrics = metrics::metrics(&case, accepted);
    let report = Report {
        ready_members: ready(s),
        broken_members: s.members.iter().filter(|m| is_broken(s, m)).count(),
        leader: leader(s).map(|m| m.member.name.clone()),
        db_size: leader(s).and_then(|m| m.probe.status()).map(|status| status.db_size),
        versions: running_versions(s),
        accepted,
        lasting: from_snapshot::lasting_failure(s),
        cause: trouble::cause(s, degraded.reason),
        has_endpoint: owned_objects::has_endpoint(s),
        certificates: Port::ALL
            .iter()
            .filter_map(|port| Some((*port, rotation::expires(s, *port)?)))
            .collect(),
        auth_enabled: is_auth_enabled(s),
        users: None,
        clients: clients::condition(s),
        available,
        progressing: case.condition(progressing::FACTS),
        degraded,
        spec_warnings: spec_warnings(s, &record),
        backups: s.cluster.failing_backups.clone().map(|message| Condition {
            status: ConditionStatus::True,
            reason: Reason::BackupFailing,
            message,
        }),
        disruptions: pdb::condition(s, &record, no_quorum),
        record,
    };
    (report, metrics)
}

fn is_auth_enabled(s: &ClusterSituation) -> bool {
    s.cluster.root.as_ref().is_some_and(|root| !root.is_withheld) && s.login != Login::Unknown
}

/// The first warning gives the reason, and the message has all.
fn spec_warnings(s: &ClusterSituation, record: &ClusterRecord) -> Option<Condition> {
    let mut all = Vec::from_iter(rotation::warnings(s));
    all.extend(restore_in_place::refused(s).map(|why| (Reason::RestoreRefused, why.to_owned())));
    all.extend(record.refused_recovery.iter().map(|r| (Reason::RecoveryRefused, r.why.clone())));
    all.extend(restore_in_place::expired(record));
    all.extend(nospace::pressure(s));
    all.extend(s.cluster.warnings.iter().map(|w| (w.reason, w.message.clone())));
    all.extend(auth::warnings::all(s));
    all.extend(jwt_key::warning(s));
    all.extend(clients::warning(s));
    all.extend(record.target.iter().flat_map(|target| budget::warnings(s, &target.blueprint)));
    all.extend(placement::warning(s));
    all.extend(rotation::lacks_client_service(s));
    let messages: Vec<&str> = all.iter().map(|(_, message)| message.as_str()).collect();
    Some(Condition { status: ConditionStatus::True, reason: all.first()?.0, message: messages.join(". ") })
}

fn leader(s: &ClusterSituation) -> Option<&MemberFacts> {
    let id = s.leader()?;
    s.members.iter().find(|m| m.probe.status().is_some_and(|status| status.member_id == id))
}

fn is_broken(s: &ClusterSituation, m: &MemberFacts) -> bool {
    let trouble = m.refused.is_some() || m.pod.present().is_some_and(|p| p.trouble.is_some());
    m.member.stays() && !m.member.dormant && (trouble || (s.is_voter(m) && m.is_down()))
}

// Facts that more than one condition uses.

fn paused(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    pause::is_paused(case.s).then(|| (Reason::Paused, pause::message(case.s)))
}

/// The members stop or start, because replicas was set to zero or raised from it.
fn pauses_or_resumes(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let transition = pause::transition(case.s)?;
    (case.halt.is_none() && trouble::trouble(case.s).is_none()).then(|| transition.notice())
}

/// `etcd-migrate` is still handing the members over, so what is missing proves nothing.
fn migrating(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.halt.clone().filter(|_| adoption::is_migrating(case.s))
}

fn all_members_lost(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = "all EtcdMembers are gone, and their volumes with them. Put the PVCs back, and the operator adopts them. Or create a new EtcdCluster from a snapshot with bootstrap.restore, which lacks all later writes";
    let lost = || adoption::leftovers_message(case.s).unwrap_or((Reason::AllMembersLost, message.into()));
    (case.s.members.is_empty() && case.halt.as_ref().is_none_or(|halt| halt.0 != Reason::MemberWithoutOwner))
        .then(lost)
}

/// Adopted members have not served yet. A recovery, a restore in place and a pause have their own messages.
fn adopting(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let has_own_message =
        quorum_loss::active(case.s).is_some() || is_stopped_for_restore(case) || pause::is_paused(case.s);
    let message = adoption::awaiting_quorum(case.s).filter(|_| !has_own_message)?;
    Some((Reason::Adopting, message))
}

/// No member serves clients because of a restore in place: the old ones are stopped, and the new one has not answered yet.
fn is_stopped_for_restore(case: &StatusInput<'_>) -> bool {
    case.record.in_place.as_ref().is_some_and(|it| it.stage.stops_members())
        || is_restored_member_unprobed(case)
}

fn is_restored_member_unprobed(case: &StatusInput<'_>) -> bool {
    // The first probe of the new member may come before the operator has logged in to it.
    let early = |m: &MemberFacts| {
        m.pod.present().is_some_and(|pod| pod.ready) && m.probe.status().is_some() && !m.probe.serves()
    };
    let grows = case.record.in_place.as_ref().is_some_and(|it| it.stage == RestoreStage::Growing);
    grows && (case.s.staged.is_some() || case.s.voters().all(early))
}

fn stopped_for_restore(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    if !is_stopped_for_restore(case) {
        return None;
    }
    let locked_out = root_password::locked_out(case.s).filter(|_| is_restored_member_unprobed(case));
    locked_out.or_else(|| restore_in_place::progress(case.s, case.record))
}

fn recovering(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = quorum_loss::message(case.s, quorum_loss::active(case.s)?);
    Some(match root_password::locked_out(case.s) {
        Some((reason, why)) => (reason, format!("{message}. {why}")),
        None => (Reason::Recovering, message),
    })
}

/// No member can be created without certificates.
fn certificates_missing(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let waits = case.next == ClusterDecision::Wait(Wait::CertificatesUnusable);
    // Nothing is issued for a cluster in the queue.
    let forms = case.record.cluster_id.is_none() && case.next != ClusterDecision::Wait(Wait::CreationQueued);
    (waits || forms).then(|| rotation::problem(case.s)).flatten().filter(|_| !is_issuing(case.s))
}

/// How long the certificates of a new cluster may take without an alarm. cert-manager needs seconds.
const ISSUANCE: Duration = Duration::from_secs(60);

/// Whether the first certificates are on their way.
fn is_issuing(s: &ClusterSituation) -> bool {
    let mut ports = Port::ALL.iter().filter_map(|port| s.cluster.tls.port(*port));
    let is_issued = ports.all(|view| view.issuer != Issuer::User || matches!(view.source, Source::Usable(_)));
    let is_early = s.now.since(s.cluster.created) < ISSUANCE || self_signed::decide(s).is_some();
    s.members.is_empty() && !s.is_formed() && is_issued && is_early
}

fn clients_refused(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    repair::refuses_clients(case.s)
}

/// etcd rejects the operator's login, so the operator cannot see the cluster form.
fn locked_out_before_it_formed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    root_password::locked_out(case.s).filter(|_| case.record.cluster_id.is_none())
}

/// The quorum according to Pod readiness, while the operator cannot log in. A Pod is Ready while it serves linearizable
/// reads.
fn by_pod_readiness(case: &StatusInput<'_>, serves: bool) -> Option<ReasonMessage> {
    let ready = case.s.voters().filter(|m| m.pod.present().is_some_and(|pod| pod.ready)).count();
    let voters = case.s.voters().count();
    let blind = matches!(case.s.login, Login::Refused | Login::Unanswered) && case.s.serving() == 0;
    let reason = if serves { Reason::QuorumAvailable } else { Reason::QuorumLost };
    let message =
        || format!("{ready} of {voters} voters have a Ready Pod. The operator cannot log in to etcd");
    (blind && voters > 0 && serves == (ready >= quorum(voters))).then(|| (reason, message()))
}

fn quorum_by_pod_readiness(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    by_pod_readiness(case, true)
}

fn no_quorum_by_pod_readiness(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    by_pod_readiness(case, false)
}

fn bootstrap_failed(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let message = || match trouble::trouble(case.s).or_else(|| stuck::stuck(case.s)) {
        Some((_, message)) => format!("the first member did not form the cluster in time: {message}"),
        None => "the first member did not form the cluster in time. See its Pod's events and log".to_owned(),
    };
    // Restoring a large snapshot may take longer than any deadline.
    let restores = case.s.members.iter().any(from_snapshot::is_under_way);
    let failed = case.record.cluster_id.is_none() && case.is_overdue() && !restores;
    failed.then(|| (Reason::BootstrapFailed, message()))
}

fn not_probed() -> ReasonMessage {
    (Reason::NotKnownYet, "the operator has not checked the members yet".into())
}

/// Some voter may or may not serve.
fn unknown(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    case.s.voters().any(|m| !known(case.s, m)).then(not_probed)
}

/// Delay before reporting a silent member whose Pod is Ready. Kubernetes calls the Pods of a node that is down
/// Ready for up to 50 s.
const SILENCE: Duration = Duration::from_secs(60);

/// Voters do not answer the operator, and their Pods stay Ready.
fn cut_off(case: &StatusInput<'_>) -> Option<ReasonMessage> {
    let lasts = |m: &MemberFacts| match m.probe {
        // The member has answered, and asked for a login.
        Probe::Unknown { .. } if case.s.login == Login::Unanswered => false,
        Probe::Silent { at } | Probe::Unknown { since: at } => case.s.now.since(at) >= SILENCE,
        Probe::Answered { .. } => false,
    };
    let all: Vec<_> = case.s.voters().filter(|m| m.running() == Running::Unknown && lasts(m)).collect();
    let names: Vec<&str> = all.iter().map(|m| m.member.name.as_str()).collect();
    // A failed handshake looks the same, and the Pod stays Ready although clients cannot connect.
    let tls = case.s.cluster.tls.client.is_some();
    let ready = all.iter().all(|m| m.pod.present().is_some_and(|pod| pod.ready));
    let message = || {
        format!(
            "the operator cannot reach members {}{}. The operator leaves them alone. Check NetworkPolicies (port 2379) and the Pod network of the operator's node{}",
            names.join(" "),
            if ready && !tls { ". Their Pods are Ready, so they probably serve clients" } else { "" },
            if tls { ". Also check whether they present an expired certificate" } else { "" },
        )
    };
    (!names.is_empty()).then(|| (Reason::OperatorCutOff, message()))
}

/// How many voters serve and how many are wanted.
fn voter_count_message(s: &ClusterSituation) -> String {
    let wanted = s.cluster.replicas;
    let kept = quorum_loss::kept_message(s).map(|message| format!(". {message}")).unwrap_or_default();
    match s.serving() {
        1 => format!("1 voter serves, {wanted} wanted{kept}"),
        serving => format!("{serving} voters serve, {wanted} wanted{kept}"),
    }
}
