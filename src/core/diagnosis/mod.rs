//! What is wrong with a cluster, the root cause first and once.
//!
//! The operator ranks its conditions with [`problem`], for `kubectl get` and the alerts. The plugin calls [`diagnose`], which
//! adds what it observes itself, by the rules that the conditions come from. So it needs no running operator.

mod backups;
mod conditions;
mod observed;

pub use backups::{BackupView, failing_backups};
pub use conditions::{ConditionType, problem, problem_of};
pub use observed::{Expiry, OperatorState, Surroundings};

use crate::{
    condition::{Condition, punctuate},
    ids::MemberName,
    reason::{Class, Reason},
    running::may_have_quorum,
    situation::ClusterSituation,
    topics::{membership::adoption, recovery::way_out},
};

/// How serious a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Worth knowing. Nothing breaks if it stays.
    Hint,
    /// etcd serves, but the next fault may cause an outage.
    Warning,
    /// etcd does not serve, or data is at risk.
    Outage,
}

/// How close a finding is to the root cause, the closest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// It keeps etcd from serving.
    Fault,
    /// It keeps the operator from repairing.
    Halt,
    /// Members do not serve, for a cause that it does not name.
    Symptom,
    /// It keeps an edit from the members.
    Refusal,
    /// It explains nothing else, and nothing else explains it.
    Aside,
    /// A change is under way or late, which any earlier rank may explain.
    Progress,
}

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// Its [`Reason::summary`] says what is wrong, and its [`Reason::remedy`] what to do.
    pub reason: Reason,
    /// The members that it is about. Empty if it is about the cluster, or comes from a condition.
    pub members: Vec<MemberName>,
    /// The cause, as far as it is known.
    pub message: String,
    rank: Rank,
}

impl Finding {
    fn new(rank: Rank, severity: Severity, reason: Reason, message: impl Into<String>) -> Self {
        Self { severity, reason, members: Vec::new(), message: punctuate(&message.into()), rank }
    }

    fn about(self, member: &MemberName) -> Self {
        Self { members: vec![member.clone()], ..self }
    }

    /// Its message without the names of its members.
    fn gist(&self) -> String {
        self.members.iter().fold(self.message.clone(), |text, name| text.replace(name.as_str(), ""))
    }

    /// Whether this finding makes `later` needless.
    fn explains(&self, later: &Self) -> bool {
        let is_cause = self.rank <= Rank::Halt;
        match (later.rank, later.reason) {
            _ if self.severity == Severity::Hint => false,
            // It says what the cause costs, and has its own way out.
            (_, Reason::QuorumLost) => self.reason == Reason::ClusterUnreachable,
            (_, Reason::MemberNotProbed) => {
                matches!(self.reason, Reason::CertificateExpired | Reason::AuthCredentialsRejected)
            }
            (Rank::Progress, _) => self.rank <= Rank::Refusal,
            (Rank::Symptom, _) if later.members.is_empty() => is_cause || self.rank == Rank::Symptom,
            (Rank::Symptom, _) => later.members.iter().all(|name| self.members.contains(name)),
            // One condition may quote another as its cause.
            _ => !self.message.is_empty() && later.message.contains(&self.message),
        }
    }
}

/// All findings about a cluster, for an observer beside the operator. `conditions` are those in the cluster's status.
pub fn diagnose(
    s: &ClusterSituation,
    conditions: &[(ConditionType, Condition)],
    surroundings: &Surroundings,
) -> Vec<Finding> {
    let conditions = conditions.iter().map(|(kind, condition)| (*kind, condition));
    let mut reported = conditions::findings(conditions, surroundings.problem);
    if surroundings.operator != OperatorState::Running {
        // Nothing has kept these up to date.
        reported.retain(|finding| matches!(finding.rank, Rank::Halt | Rank::Refusal | Rank::Aside));
    }
    // A condition names only one member, but knows more about the whole cluster.
    let mut all = observed::faults(s, surroundings);
    all.extend(reported);
    all.extend(observed::others(s, surroundings));
    if all.iter().any(|finding| finding.severity == Severity::Outage && finding.reason.is(Class::NoQuorum)) {
        // No snapshot or write can be read, so neither the recorder nor the store is to blame.
        all.retain(|finding| finding.reason != Reason::BackupFailing);
        let damaged = surroundings.backups.as_deref().and_then(backups::failing_in_store);
        all.extend(
            damaged
                .map(|message| Finding::new(Rank::Aside, Severity::Warning, Reason::BackupFailing, message)),
        );
    }
    if adoption::is_migrating(s) {
        all.retain(|finding| finding.reason == Reason::ReconcilePaused);
    }
    let mut all = ranked(all);
    // A cluster that starts or stops on request does not serve either. That is an outage only if something else is wrong.
    let is_planned = |f: &Finding| f.reason.is(Class::Planned);
    if all.iter().all(|f| is_planned(f) || f.rank >= Rank::Aside) {
        all.iter_mut().filter(|f| is_planned(f)).for_each(|f| f.severity = Severity::Hint);
        all.sort_by_key(|f| f.severity == Severity::Hint);
    }
    all
}

/// The remedy of a reason, for the state that this cluster is in. It has the placeholders of [`Reason::remedy`].
pub fn remedy(s: &ClusterSituation, reason: Reason) -> Option<String> {
    let lacks_quorum = s.is_formed() && s.serving() == 0 && !may_have_quorum(s);
    match reason {
        Reason::QuorumLost | Reason::ClusterUnreachable => way_out::advice(s),
        Reason::VolumeMissing if lacks_quorum => Some("Take the steps of QuorumLost".to_owned()),
        Reason::VolumeReplaced | Reason::DataDirectoryEmpty | Reason::DataDamaged if lacks_quorum => {
            Some("Keep PVC data-<member>, and take the steps of QuorumLost".to_owned())
        }
        _ => None,
    }
    .or_else(|| reason.remedy())
}

/// Whether the [`remedy`] of this reason gives up writes, so that a user must know what the backup has.
pub fn offers_restore(s: &ClusterSituation, reason: Reason) -> bool {
    matches!(reason, Reason::QuorumLost | Reason::AllMembersLost)
        || (reason == Reason::ClusterUnreachable && way_out::advice(s).is_some())
}

/// Sorts the findings, and drops each that an earlier one repeats or explains.
fn ranked(mut all: Vec<Finding>) -> Vec<Finding> {
    let is_outage = all.iter().any(|f| f.severity == Severity::Outage && f.rank != Rank::Fault);
    // Stable, so findings of one rank keep their order.
    all.sort_by_key(|f| {
        (f.severity == Severity::Hint, f.rank, f.rank == Rank::Fault && f.severity != Severity::Outage)
    });
    let mut kept: Vec<Finding> = Vec::new();
    for finding in all {
        let same = |f: &&mut Finding| {
            f.reason == finding.reason && (finding.members.is_empty() || f.gist() == finding.gist())
        };
        if let Some(first) = kept.iter_mut().find(same) {
            first.severity = first.severity.max(finding.severity);
            first.members.extend(finding.members);
        } else if !kept.iter().any(|earlier| earlier.explains(&finding)) {
            kept.push(finding);
        }
    }
    for (n, finding) in kept.iter_mut().enumerate() {
        if is_outage && (n == 0 || finding.rank == Rank::Fault) {
            finding.severity = Severity::Outage;
        }
    }
    kept
}
