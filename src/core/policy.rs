//! What happens next with an EtcdDefragPolicy: which cluster is defragmented when, and what the status says. Pure.
//!
//! A window is open for a while after each time of the schedule. Each cluster has a time of its own in the first half, always the
//! same one, so that a fleet is not defragmented at one moment. The second half is for those that have to wait until all of their
//! members serve. What has not begun by the end is given up: people chose the window, and nothing is made up for.

use std::time::Duration;

use crate::{reason::Reason, schedule::latest, time::Time};

/// An EtcdDefragPolicy as it is seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyView {
    /// Whether it is to begin nothing.
    pub suspended: bool,
    /// How long a window is.
    pub window: Duration,
    /// The clusters that it chooses.
    pub clusters: Vec<Chosen>,
    /// The EtcdDefrags that it made.
    pub defrags: Vec<Made>,
    /// What the status says of the last window.
    pub last: Option<Run>,
}

/// A cluster that a policy chooses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    /// Its name.
    pub name: String,
    /// Whether it has formed and is not paused.
    pub runs: bool,
    /// Its place in the first half of a window: 0 is the beginning, and the largest number the middle.
    pub place: u32,
}

/// An EtcdDefrag that a policy made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Made {
    /// Its name.
    pub name: String,
    /// Its cluster.
    pub cluster: String,
    /// When the window began that it was made for.
    pub window: Time,
    /// Current phase.
    pub state: State,
}

/// How far an EtcdDefrag is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No member has had its turn.
    Waiting,
    /// Going from member to member.
    Running,
    /// Every member was looked at.
    Complete,
    /// Stopped before the end.
    Failed,
}

/// What became of a window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// When it began.
    pub window: Time,
    /// Whether it has passed and all that it began has ended.
    pub over: bool,
    /// How many clusters were defragmented.
    pub defragmented: usize,
    /// Those that were not, because a member failed.
    pub failed: Vec<String>,
    /// Those that could not begin in time.
    pub missed: Vec<String>,
}

/// What happens next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Create an EtcdDefrag of this cluster, for the window that began then.
    Defragment(String, Time),
    /// Delete the EtcdDefrag of this name, which has not begun.
    GiveUp(String),
    /// The status says this, and nothing happens before `look` or news.
    Say(Said),
}

/// What the status says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Said {
    /// When the next window begins.
    pub due: Option<Time>,
    /// When to look again.
    pub look: Option<Time>,
    /// What became of the last window.
    pub run: Option<Run>,
    /// Why the policy is as it is.
    pub reason: Reason,
    /// The same for a person.
    pub words: String,
}

/// Decides. `after` is the policy's calendar: its first time after another one.
pub fn next(policy: &PolicyView, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> Next {
    let open = open(policy.window, now, after).filter(|_| !policy.suspended);
    let run = run(policy, now);
    // What is given up is written down before its object goes.
    let late = policy.defrags.iter().find(|made| is_late(policy, made, now));
    if let Some(late) = late.filter(|_| policy.last == run) {
        return Next::GiveUp(late.name.clone());
    }
    let due = |window: Time, cluster: &Chosen| {
        let half = policy.window / 2;
        window + half.mul_f64(f64::from(cluster.place) / f64::from(u32::MAX))
    };
    if let Some(window) = open {
        let had = |cluster: &Chosen| {
            let runs = |made: &Made| matches!(made.state, State::Waiting | State::Running);
            policy
                .defrags
                .iter()
                .any(|made| made.cluster == cluster.name && (made.window == window || runs(made)))
        };
        let is_next = |cluster: &&Chosen| cluster.runs && now >= due(window, cluster) && !had(cluster);
        if let Some(cluster) = policy.clusters.iter().find(is_next) {
            return Next::Defragment(cluster.name.clone(), window);
        }
    }
    let upcoming = after(now).filter(|_| !policy.suspended);
    let times =
        open.into_iter().flat_map(|window| policy.clusters.iter().map(move |cluster| due(window, cluster)));
    let ends = policy.defrags.iter().map(|made| made.window + policy.window);
    let look = times.chain(ends).chain(upcoming).filter(|time| *time > now).min();
    let (reason, words) = health(policy, upcoming, run.as_ref());
    Next::Say(Said { due: upcoming, look, run, reason, words })
}

/// When the window began that is open now.
fn open(window: Duration, now: Time, after: &dyn Fn(Time) -> Option<Time>) -> Option<Time> {
    let before = Time(now.0.saturating_sub(u64::try_from(window.as_millis()).unwrap_or(u64::MAX)));
    after(before).filter(|first| *first <= now).map(|first| latest(first, now, after))
}

/// Whether what was made for the window that began then may begin.
fn is_open(policy: &PolicyView, window: Time, now: Time) -> bool {
    !policy.suspended && window <= now && now < window + policy.window
}

fn is_late(policy: &PolicyView, made: &Made, now: Time) -> bool {
    // What has begun is finished, but not hours later, when whatever held it up is over.
    let longest = made.window + policy.window * 2;
    match made.state {
        State::Waiting => !is_open(policy, made.window, now),
        State::Running => now >= longest,
        State::Complete | State::Failed => false,
    }
}

/// What became of the last window in which a cluster was due. What is over stays as it was reported: its EtcdDefrags are deleted after
/// a day.
fn run(policy: &PolicyView, now: Time) -> Option<Run> {
    // A clock that was ahead must not hide what comes now.
    let last = policy.last.as_ref().filter(|last| last.window <= now);
    let newest = policy.defrags.iter().map(|made| made.window).filter(|window| *window <= now).max();
    let window = newest.max(last.map(|last| last.window))?;
    let last = last.filter(|last| last.window == window);
    if let Some(last) = last.filter(|last| last.over) {
        return Some(last.clone());
    }
    let all = || policy.defrags.iter().filter(|made| made.window == window);
    let with = |told: Option<&Vec<String>>, is: &dyn Fn(&Made) -> bool| {
        let mut names: Vec<String> = told.cloned().unwrap_or_default();
        names.extend(all().filter(|made| is(made)).map(|made| made.cluster.clone()));
        names.sort();
        names.dedup();
        names
    };
    let complete = all().filter(|made| made.state == State::Complete).count();
    Some(Run {
        window,
        over: !is_open(policy, window, now)
            && !all().any(|made| matches!(made.state, State::Waiting | State::Running)),
        defragmented: last.map_or(0, |last| last.defragmented).max(complete),
        failed: with(last.map(|last| &last.failed), &|made| made.state == State::Failed),
        missed: with(last.map(|last| &last.missed), &|made| is_late(policy, made, now)),
    })
}

/// How the policy gets on.
fn health(policy: &PolicyView, upcoming: Option<Time>, run: Option<&Run>) -> (Reason, String) {
    if policy.suspended {
        let words = "the policy is suspended: no defragmentation begins";
        return (Reason::ScheduleSuspended, words.to_owned());
    }
    if upcoming.is_none() {
        let words = "no time within four years matches spec.schedule. Correct it";
        return (Reason::InvalidSpec, words.to_owned());
    }
    if policy.clusters.is_empty() {
        let words =
            "there is no EtcdCluster that matches clusterRef or clusterSelector. The policy waits for one";
        return (Reason::ClusterNotFound, words.to_owned());
    }
    if let Some(run) = run.filter(|run| !run.failed.is_empty()) {
        let words = format!(
            "not defragmented in the last window: {}. The EtcdDefrags of these clusters say why",
            run.failed.join(" ")
        );
        return (Reason::DefragFailed, words);
    }
    if let Some(run) = run.filter(|run| !run.missed.is_empty()) {
        let words = format!(
            "these clusters could not begin within the last window: {}. All their members must serve, and nothing else may change. They are tried again in the next window. If this lasts, raise windowMinutes",
            run.missed.join(" ")
        );
        return (Reason::DefragMissed, words);
    }
    (Reason::ScheduleActive, "clusters are defragmented as the schedule says".to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;

    fn daily(time: Time) -> Option<Time> {
        Some(Time((time.0 / DAY + 1) * DAY))
    }

    fn chosen(name: &str, place: u32) -> Chosen {
        Chosen { name: name.into(), runs: true, place }
    }

    fn made(cluster: &str, window: u64, state: State) -> Made {
        Made { name: format!("{cluster}-{window}"), cluster: cluster.into(), window: Time(window), state }
    }

    /// A window of an hour each day for two clusters, the second of which has its time after half an hour.
    fn policy(defrags: Vec<Made>) -> PolicyView {
        PolicyView {
            suspended: false,
            window: Duration::from_secs(3_600),
            clusters: vec![chosen("a", 0), chosen("b", u32::MAX)],
            defrags,
            last: None,
        }
    }

    fn said(policy: &PolicyView, now: u64) -> Said {
        match next(policy, Time(now), &daily) {
            Next::Say(said) => said,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_cluster_has_its_own_time_in_the_first_half_of_the_window() {
        assert_eq!(next(&policy(vec![]), Time(DAY), &daily), Next::Defragment("a".into(), Time(DAY)));
        let first = policy(vec![made("a", DAY, State::Complete)]);
        assert_eq!(said(&first, DAY + 1).look, Some(Time(DAY + HOUR / 2)));
        assert_eq!(next(&first, Time(DAY + HOUR / 2), &daily), Next::Defragment("b".into(), Time(DAY)));
    }

    #[test]
    fn a_window_that_was_missed_is_not_made_up_for() {
        let said = said(&policy(vec![]), DAY + HOUR);
        assert_eq!((said.due, said.look, said.run), (Some(Time(2 * DAY)), Some(Time(2 * DAY)), None));
        assert_eq!(said.reason, Reason::ScheduleActive);
        // An operator that comes back within the window begins at once.
        let last_minute = Time(DAY + HOUR - MINUTE);
        assert_eq!(next(&policy(vec![]), last_minute, &daily), Next::Defragment("a".into(), Time(DAY)));
    }

    #[test]
    fn what_has_not_begun_by_the_end_is_written_down_and_then_given_up_and_what_runs_is_finished() {
        let mut policy = policy(vec![made("a", DAY, State::Waiting), made("b", DAY, State::Running)]);
        let now = DAY + HOUR;
        let told = said(&policy, now);
        assert_eq!(told.reason, Reason::DefragMissed, "{}", told.words);
        assert_eq!(told.run.as_ref().unwrap().missed, ["a"]);
        policy.last = told.run;
        assert_eq!(next(&policy, Time(now), &daily), Next::GiveUp(format!("a-{DAY}")));
        policy.defrags.remove(0);
        assert!(!said(&policy, now).run.unwrap().over);
        policy.defrags[0].state = State::Complete;
        policy.last = said(&policy, now).run;
        let run = policy.last.clone().unwrap();
        assert_eq!((run.over, run.defragmented, run.missed), (true, 1, vec!["a".to_owned()]));
        // Its objects are deleted after a day, and what was reported stays.
        policy.defrags.clear();
        assert_eq!(said(&policy, now + 1).run, policy.last);
    }

    #[test]
    fn a_failure_is_told_until_the_next_window_and_keeps_no_other_cluster_waiting() {
        let mut policy = policy(vec![made("a", DAY, State::Failed)]);
        assert_eq!(next(&policy, Time(DAY + HOUR / 2), &daily), Next::Defragment("b".into(), Time(DAY)));
        policy.defrags.push(made("b", DAY, State::Complete));
        policy.last = said(&policy, DAY + HOUR).run;
        let told = said(&policy, 2 * DAY - 1);
        assert!(told.reason == Reason::DefragFailed && told.words.contains(": a."), "{told:?}");
        assert_eq!(next(&policy, Time(2 * DAY), &daily), Next::Defragment("a".into(), Time(2 * DAY)));
        policy.defrags.push(made("a", 2 * DAY, State::Running));
        assert_eq!(said(&policy, 2 * DAY).reason, Reason::ScheduleActive);
    }

    #[test]
    fn a_suspended_policy_begins_nothing_and_takes_back_what_has_not_begun() {
        let mut policy = PolicyView { suspended: true, ..policy(vec![made("a", DAY, State::Waiting)]) };
        policy.last = said(&policy, DAY).run;
        assert!(matches!(next(&policy, Time(DAY), &daily), Next::GiveUp(_)));
        policy.defrags.clear();
        let told = said(&policy, DAY);
        assert_eq!((told.due, told.reason), (None, Reason::ScheduleSuspended));
    }

    #[test]
    fn clusters_that_do_not_run_are_left_out_and_none_at_all_is_told() {
        let mut policy = policy(vec![]);
        policy.clusters[0].runs = false;
        assert_eq!(said(&policy, DAY).reason, Reason::ScheduleActive);
        policy.clusters.clear();
        assert_eq!(said(&policy, DAY).reason, Reason::ClusterNotFound);
    }

    proptest! {
        /// A policy lives through jumps of the clock, outages and clusters that never become healthy.
        #[test]
        fn no_cluster_is_defragmented_twice_in_a_window_nor_begins_outside_of_one(
            places in proptest::collection::vec(any::<u32>(), 1..5),
            steps in proptest::collection::vec((0_u64..DAY, any::<bool>(), 0_u8..4), 1..60),
        ) {
            let clusters = places.iter().enumerate().map(|(n, place)| chosen(&n.to_string(), *place));
            let mut policy = PolicyView { clusters: clusters.collect(), ..policy(vec![]) };
            let mut now = 10 * DAY;
            for (jump, back, state) in steps {
                now = if back { now - jump / 8 } else { now + jump / 8 };
                for _ in 0..100 {
                    match next(&policy, Time(now), &daily) {
                        Next::Defragment(cluster, window) => {
                            prop_assert!(window.0 <= now && now < window.0 + HOUR);
                            let twice = policy.defrags.iter().any(|m| m.cluster == cluster && m.window == window);
                            prop_assert!(!twice);
                            let state = [State::Waiting, State::Running, State::Complete, State::Failed][usize::from(state)];
                            policy.defrags.push(made(&cluster, window.0, state));
                        }
                        Next::GiveUp(name) => policy.defrags.retain(|made| made.name != name),
                        Next::Say(said) => {
                            prop_assert!(said.look.is_some_and(|look| look.0 > now));
                            if policy.last == said.run {
                                break;
                            }
                            policy.last = said.run;
                        }
                    }
                }
                let late = |m: &Made| m.state == State::Waiting && !(m.window.0..m.window.0 + HOUR).contains(&now);
                prop_assert!(!policy.defrags.iter().any(late));
            }
        }
    }
}
