//! Runs core's diagnosis on what the plugin has read, and fills the real names into each remedy. No rule is here.

pub(crate) mod bundle;
mod certificates;
mod environment;
mod operator;
mod surroundings;

use std::fmt::Write as _;

use etcd_operator_api::Reason;
pub use etcd_operator_core::diagnosis::Severity;
use etcd_operator_core::{diagnosis, situation::ClusterSituation, time::Time};
use etcd_operator_kubernetes::convert::{
    diagnosis::{reported, schedule},
    time::from_api,
};
use kube::ResourceExt as _;
use serde::{Serialize, Serializer};

pub use certificates::Certificate;
pub use environment::{Environment, gather};
pub use operator::OperatorState;
pub(crate) use surroundings::situation;

use crate::backups::{Backups, Stored};
use crate::connect::{GlobalFlags, Observation};
use crate::output::{Style, Text, units::ago};
use crate::report::{ClusterReport, MemberReport, Serves};

/// Something that is wrong.
#[derive(Serialize, Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious it is.
    #[serde(serialize_with = "by_name")]
    pub severity: Severity,
    /// What is wrong.
    pub what: String,
    /// The cause, as far as it is known.
    pub why: String,
    /// What to do.
    #[serde(rename = "do")]
    pub advice: String,
    /// Its entry in the list of reasons.
    #[serde(serialize_with = "by_name")]
    pub reason: Reason,
    /// The members that it is about.
    pub members: Vec<String>,
}

fn by_name<S: Serializer>(variant: &impl std::fmt::Debug, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(&format_args!("{variant:?}"))
}

/// All findings, the root cause first.
#[must_use]
pub fn findings(observed: &Observation, environment: &Environment) -> Vec<Finding> {
    let Some(s) = situation(observed, environment) else { return Vec::new() };
    let conditions = reported(&observed.cluster.status_or_default().conditions);
    let report = ClusterReport::of(observed);
    let present = |found: diagnosis::Finding| {
        let members: Vec<String> = found.members.iter().map(ToString::to_string).collect();
        let about = if members.is_empty() { String::new() } else { format!("{}: ", members.join(", ")) };
        Finding {
            severity: found.severity,
            what: format!("{about}{} ({})", found.reason.summary(), found.reason),
            advice: remedy(&s, &found, &report, observed, environment),
            reason: found.reason,
            why: found.message,
            members,
        }
    };
    let found = diagnosis::diagnose(&s, &conditions, &surroundings::of(observed, environment));
    let all = Vec::from_iter(found.into_iter().map(present));
    let once = |finding: &Finding| Finding { why: without_advice(&finding.why, &all), ..finding.clone() };
    let mut all = Vec::from_iter(all.iter().map(once));
    let offer = all.iter_mut().rfind(|it| diagnosis::offers_restore(&s, it.reason));
    if let Some((offer, backups)) = offer.zip(environment.backups.as_ref()) {
        let _ = write!(offer.advice, ". {}", describe_newest_backup(backups, environment.time()));
    }
    all
}

/// The status of a continuous backup may be some minutes behind its store, so the age is an upper bound.
fn describe_newest_backup(backups: &Backups, now: Time) -> String {
    let snapshots = backups.stored().into_iter().filter(Stored::is_candidate).map(|it| it.time);
    match snapshots.chain(backups.windows().map(|window| from_api(&window.to))).max() {
        Some(time) => format!("The newest backup has every write until {}", ago(time.min(now), now)),
        None => "The operator knows of no backup of this cluster".to_owned(),
    }
}

/// A message has its own advice, for those without the plugin. This drops each sentence of it that a remedy repeats.
fn without_advice(message: &str, findings: &[Finding]) -> String {
    const OPENINGS: [&str; 14] = [
        "Bring",
        "Correct",
        "Fix",
        "If",
        "Install",
        "Or",
        "Put",
        "Raise",
        "Reconciliation",
        "Remove",
        "Run",
        "Set",
        "That",
        "To",
    ];
    let words = |text: &str| {
        let text = text.to_lowercase().replace("spec.", "");
        let words = text.split_whitespace().map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()));
        Vec::from_iter(words.map(str::to_owned))
    };
    let has_digit = |word: &String| word.contains(|c: char| c.is_ascii_digit());
    let repeats = |sentence: &str, advice: &str| {
        let (mut said, advice) = (words(sentence), words(advice));
        // The operator has added the namespace, and the remedy gets it later.
        if let Some(at) = said.iter().position(|word| word == "n") {
            said.drain(at..said.len().min(at + 2));
        }
        said.retain(|word| word.len() > 3 || has_digit(word));
        let new =
            Vec::from_iter(said.iter().filter(|word| !advice.iter().any(|known| known.starts_with(*word))));
        // A number, a version or an ID is worth the repetition.
        3 * new.len() <= said.len() && !new.into_iter().any(has_digit)
    };
    let is_new = |sentence: &&str| {
        let advises = OPENINGS.contains(&sentence.split(' ').next().unwrap_or_default());
        !findings.iter().any(|it| it.advice.contains(*sentence) || (advises && repeats(sentence, &it.advice)))
    };
    Vec::from_iter(message.split(". ").filter(is_new)).join(". ")
}

/// The same, with commands that can be pasted.
pub(crate) fn findings_for(
    flags: &GlobalFlags,
    observed: &Observation,
    environment: &Environment,
) -> Vec<Finding> {
    let namespace = observed.cluster.namespace().unwrap_or_default();
    let qualify = |found: Finding| Finding {
        why: flags.qualify(&namespace, &found.why),
        advice: flags.qualify(&namespace, &found.advice),
        ..found
    };
    findings(observed, environment).into_iter().map(qualify).collect()
}

fn remedy(
    s: &ClusterSituation,
    found: &diagnosis::Finding,
    report: &ClusterReport,
    observed: &Observation,
    environment: &Environment,
) -> String {
    let is_named =
        |name: &str| found.message.split([' ', ':', ',']).any(|word| word.trim_end_matches('.') == name);
    let fit = |m: &&MemberReport| {
        let is_about = found.members.first().is_some_and(|name| name.as_str() == m.name);
        // The remedy for a foreign member goes through one that serves.
        let fails = (m.serves == Serves::Yes) == (found.reason == Reason::UnexplainedMember);
        (is_about, found.message.contains(&m.name), m.node.as_deref().is_some_and(is_named), fails)
    };
    let member = report.members.iter().rev().max_by_key(fit);
    let schedules = environment.backups.iter().flat_map(|backups| &backups.schedules);
    let is_failing = found.reason == Reason::BackupFailing;
    let meant =
        schedules.max_by_key(|it| (schedule(it).failure().is_some() == is_failing, is_named(&it.name_any())));
    let backups = environment.backups.as_ref().map(Backups::views).unwrap_or_default();
    let is_refused = backups.iter().any(|it| matches!(it.failure(), Some((Reason::ObjectRefused, _))));
    let mut listed = observed.list.iter().flat_map(|list| &list.members).map(|m| m.id.to_string());
    let names = [
        ("<cluster>", Some(report.name.clone())),
        ("<member>", member.map(|m| m.name.clone())),
        ("<node>", member.and_then(|m| m.node.clone())),
        ("<schedule>", meant.map(|it| it.name_any())),
        ("<ID>", listed.find(|id| is_named(id))),
    ];
    let fallback = || format!("See `kubectl etcd events {}`", report.name);
    let fill = |text: String, (hole, name): &(&str, Option<String>)| match name {
        Some(name) => Some(text.replace(hole, name)),
        None => (!text.contains(hole)).then_some(text),
    };
    let filled = |reason: Reason| names.iter().try_fold(diagnosis::remedy(s, reason)?, fill);
    match found.reason {
        // The store is not at fault.
        Reason::BackupFailing if is_refused => filled(Reason::ObjectRefused),
        // The second is for an EtcdSnapshot without a schedule.
        Reason::BackupFailing => filled(found.reason).or_else(|| filled(Reason::SnapshotFailed)),
        reason => filled(reason),
    }
    .unwrap_or_else(fallback)
}

pub(crate) fn worst(findings: &[Finding]) -> Option<Severity> {
    findings.iter().map(|f| f.severity).max()
}

impl Finding {
    /// Its severity and what is wrong, as one line.
    pub(crate) fn headline(&self, style: Style) -> Text {
        let (word, colour) = match self.severity {
            Severity::Outage => ("OUTAGE", console::Color::Red),
            Severity::Warning => ("WARNING", console::Color::Yellow),
            Severity::Hint => ("HINT", console::Color::Cyan),
        };
        let what =
            if style.width.is_some() { style.wrap(&self.what, word.len() + 2) } else { self.what.clone() };
        style.emphasize(word, colour) + format!("  {what}\n")
    }

    /// That line, with the cause and the remedy.
    pub(crate) fn text(&self, style: Style) -> Text {
        let mut text = self.headline(style);
        for (label, message) in [("why", &self.why), ("do", &self.advice)] {
            if !message.is_empty() {
                let _ = writeln!(text, "  {label:4}{}", style.wrap(message, 6));
            }
        }
        text
    }
}

/// The findings as text.
pub(crate) fn render(heading: &str, findings: &[Finding], environment: &Environment, style: Style) -> Text {
    let is_well = findings.iter().all(|finding| finding.reason == Reason::NoBackup);
    let mut text = Text::from(heading) + if is_well { ": nothing is wrong\n" } else { "\n" };
    for finding in findings {
        text = text + "\n" + finding.text(style);
    }
    for unreadable in environment.not_checked() {
        let _ = writeln!(text, "\nNot checked: {}", style.wrap(&unreadable, 13));
    }
    text
}

#[cfg(test)]
mod tests;
