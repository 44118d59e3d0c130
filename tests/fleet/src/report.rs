//! The table of target and measured figures.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Every run, in order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) runs: Vec<Run>,
}

/// One fleet in one testbed. Times are in seconds, memory in megabytes of 1,000,000 bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) operator: String,
    pub(crate) clusters: usize,
    pub(crate) tls: bool,
    /// The machine's load before.
    pub(crate) load: String,
    /// From the operator's start until every cluster was complete and all was written; then what that took.
    pub(crate) cold_start: f64,
    pub(crate) bare: Option<BareClient>,
    pub(crate) requests: usize,
    pub(crate) writes: usize,
    pub(crate) refused: usize,
    pub(crate) kinds: BTreeMap<String, usize>,
    pub(crate) cpu: f64,
    /// Of the largest replica, over all scenarios.
    pub(crate) peak: f64,
    pub(crate) rest: Rest,
    /// In a scrape after the rest. None if that failed.
    pub(crate) series: Option<usize>,
    /// Reconciles in a second of CPU time.
    pub(crate) throughput: Option<f64>,
    pub(crate) restart: Option<Restart>,
    pub(crate) busy_restart: Option<Restart>,
    pub(crate) rollout: Option<Rollout>,
}

/// The time in which only etcd's clients are active.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rest {
    pub(crate) seconds: f64,
    /// Percent of one core, for all replicas together.
    pub(crate) cpu: f64,
    /// Each replica's RSS at the end.
    pub(crate) memory: Vec<f64>,
    /// The largest RSS without mapped files.
    pub(crate) anonymous: f64,
    pub(crate) writes: usize,
    pub(crate) kinds: BTreeMap<String, usize>,
    /// Open at the end.
    pub(crate) connections: usize,
    pub(crate) watches: usize,
    /// Per second.
    pub(crate) full_handshakes: f64,
    pub(crate) resumed_handshakes: f64,
}

/// A restart of the operator over a settled fleet.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Restart {
    pub(crate) seconds: f64,
    /// Until there are as many Watch streams as before. None for an operator that has none.
    pub(crate) monitored: Option<f64>,
    /// Until there have been as many TLS handshakes as there are members.
    pub(crate) probed: Option<f64>,
    pub(crate) cpu: f64,
    pub(crate) memory: f64,
    pub(crate) writes: usize,
    pub(crate) kinds: BTreeMap<String, usize>,
}

/// Clusters that got a new spec at once.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Rollout {
    pub(crate) clusters: usize,
    pub(crate) seconds: f64,
    pub(crate) requests: usize,
}

impl Run {
    /// The memory of the largest replica at rest.
    fn resting(&self) -> f64 {
        self.rest.memory.iter().copied().fold(0.0, f64::max)
    }
}

/// The operator's writes, made by a client that decides nothing.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct BareClient {
    pub(crate) seconds: f64,
    /// For each cluster.
    pub(crate) writes: usize,
}

struct Row {
    name: &'static str,
    /// The most that is right, for a fleet of at least so many clusters.
    wanted: Option<(f64, usize)>,
    /// Whether it is the same on every machine, so that too much of it is wrong.
    counted: bool,
    of: fn(&Run) -> Option<f64>,
}

const fn row(name: &'static str, wanted: Option<(f64, usize)>, of: fn(&Run) -> Option<f64>) -> Row {
    Row { name, wanted, counted: false, of }
}

const fn count(name: &'static str, of: fn(&Run) -> Option<f64>) -> Row {
    Row { name, wanted: Some((0.0, 1)), counted: true, of }
}

#[expect(clippy::cast_precision_loss, reason = "counts of some thousands")]
pub(crate) fn number(n: usize) -> f64 {
    n as f64
}

const ROWS: &[Row] = &[
    row("cold start of all clusters, s", None, |r| Some(r.cold_start)),
    row("the same writes by a bare client, s", None, |r| Some(r.bare?.seconds)),
    // In a small fleet etcd's own five seconds between two members are most of the time.
    row("cold start / bare client", Some((1.25, 1_000)), |r| Some(r.cold_start / r.bare?.seconds)),
    row("requests for each cluster", None, |r| Some(number(r.requests) / number(r.clusters))),
    row("writes for each cluster", None, |r| Some(number(r.writes) / number(r.clusters))),
    row("  by the bare client", None, |r| Some(number(r.bare?.writes))),
    row("CPU of the cold start, s", None, |r| Some(r.cpu)),
    row("peak memory, MB", Some((220.0, 1)), |r| Some(r.peak)),
    row("seconds at rest", None, |r| Some(r.rest.seconds)),
    row("series scraped twice a minute", None, |r| r.series.map(number)),
    row("memory at rest, MB", Some((200.0, 1)), |r| Some(r.resting())),
    row("  without mapped files", None, |r| Some(r.rest.anonymous)),
    row("CPU at rest, % of a core", Some((2.1, 1)), |r| Some(r.rest.cpu)),
    row("open connections to members", None, |r| Some(number(r.rest.connections))),
    row("open Watch streams", None, |r| Some(number(r.rest.watches))),
    row("full TLS handshakes per second", None, |r| Some(r.rest.full_handshakes)),
    row("resumed TLS handshakes per second", None, |r| Some(r.rest.resumed_handshakes)),
    count("writes at rest, without Leases", |r| Some(number(r.rest.writes))),
    row("reconciles in a second of CPU time", None, |r| r.throughput),
    row("restart until it works, s", Some((15.0, 1)), |r| Some(r.restart.as_ref()?.seconds)),
    row("  until all are monitored, s", Some((25.0, 1)), |r| r.restart.as_ref()?.monitored),
    row("  until all members are probed, s", None, |r| r.restart.as_ref()?.probed),
    row("  CPU until 30 s later, s", None, |r| Some(r.restart.as_ref()?.cpu)),
    row("  memory then, MB", None, |r| Some(r.restart.as_ref()?.memory)),
    count("  writes", |r| Some(number(r.restart.as_ref()?.writes))),
    row("restart with one core busy, s", Some((15.0, 1)), |r| Some(r.busy_restart.as_ref()?.seconds)),
    row("  until all are monitored, s", None, |r| r.busy_restart.as_ref()?.monitored),
    count("  writes", |r| Some(number(r.busy_restart.as_ref()?.writes))),
    row("clusters changed at once", None, |r| Some(number(r.rollout?.clusters))),
    row("  until all are rolled, s", None, |r| Some(r.rollout?.seconds)),
    row("  requests for each", None, |r| Some(number(r.rollout?.requests) / number(r.rollout?.clusters))),
];

/// A figure: its name, its unit, and its value in a run.
type Figure = (&'static str, &'static str, fn(&Run) -> f64);

/// What may grow with the fleet, but not faster.
pub(crate) const GROWING: &[Figure] = &[
    ("cold start", "s", |r| r.cold_start),
    ("peak memory", "MB", |r| r.peak),
    ("CPU of the cold start", "s", |r| r.cpu),
    ("requests of the cold start", "", |r| number(r.requests)),
    ("memory at rest", "MB", Run::resting),
    ("CPU at rest", "%", |r| r.rest.cpu),
    ("restart", "s", |r| {
        r.restart.as_ref().map_or(0.0, |restart| restart.monitored.unwrap_or(restart.seconds))
    }),
    ("rolling", "s", |r| r.rollout.map_or(0.0, |rollout| rollout.seconds)),
];

impl Figures {
    /// The runs, smallest first.
    pub(crate) fn growth(&self) -> Vec<&Run> {
        let mut runs: Vec<&Run> = self.runs.iter().collect();
        runs.sort_by_key(|run| run.clusters);
        runs
    }

    /// The figure that has grown most from one fleet to the next, against the number of clusters: 1 is linear.
    fn steepest(&self) -> Option<(&'static str, f64)> {
        let runs = self.growth();
        let steps = runs.iter().zip(runs.iter().skip(1)).flat_map(|(small, large)| {
            let clusters = number(large.clusters) / number(small.clusters);
            // What is next to nothing at first has no growth to speak of.
            let told = GROWING.iter().filter(|(_, _, of)| of(small) >= 0.1);
            told.map(move |(name, _, of)| (*name, of(large) / of(small) / clusters))
        });
        steps.max_by(|a, b| a.1.total_cmp(&b.1))
    }

    /// Whether no count is higher than wanted. A time never fails a bench: another machine is slower.
    pub(crate) fn is_right(&self) -> bool {
        let over = |row: &Row, run: &Run| row.counted && row.is_over(run);
        !ROWS.iter().any(|row| self.runs.iter().any(|run| over(row, run)))
    }

    /// For a person. A `!` marks what is more than wanted.
    pub(crate) fn table(&self) -> Vec<String> {
        let mut lines = vec![format!("\n{:<36} {:>8}", "clusters", "at most")];
        for run in &self.runs {
            lines[0] +=
                &format!(" {:>10}", format!("{}{}", run.clusters, if run.tls { " mTLS" } else { "" }));
        }
        for row in ROWS {
            let wanted = row.wanted.map_or_else(String::new, |(most, _)| shown(most));
            let mut line = format!("{:<36} {wanted:>8}", row.name);
            for run in &self.runs {
                let value = (row.of)(run).map_or_else(|| "-".to_owned(), shown);
                line += &format!(" {:>10}", value + if row.is_over(run) { "!" } else { "" });
            }
            lines.push(line);
        }
        if let Some((name, times)) = self.steepest() {
            lines.push(format!("\nGrowth of {name}: {times:.2} times linear. Everything else grows less"));
        }
        if let [.., small, large] = self.growth()[..]
            && let Some((small, large)) = small.rollout.zip(large.rollout)
        {
            let times = large.seconds / small.seconds;
            lines.push(format!(
                "Rolling {} clusters takes {times:.1} times as long as {}",
                large.clusters, small.clusters
            ));
        }
        for run in &self.runs {
            if run.rest.memory.len() > 1 {
                lines.push(format!(
                    "{} clusters, each replica at rest: {:.0?} MB",
                    run.clusters, run.rest.memory
                ));
            }
            let restarts = run.restart.iter().chain(&run.busy_restart);
            let wrote = run.rest.kinds.iter().chain(restarts.flat_map(|restart| &restart.kinds));
            let wrote: Vec<String> = wrote.map(|(what, n)| format!("{n} {what}")).collect();
            if !wrote.is_empty() {
                lines.push(format!(
                    "{} clusters, at rest and after restarts: {}",
                    run.clusters,
                    wrote.join(", ")
                ));
            }
        }
        lines
    }
}

impl Row {
    fn is_over(&self, run: &Run) -> bool {
        let wanted = self.wanted.filter(|(_, from)| run.clusters >= *from);
        wanted.zip((self.of)(run)).is_some_and(|((most, _), value)| value > most)
    }
}

/// With as many digits as say something.
pub(crate) fn shown(value: f64) -> String {
    if value.fract() == 0.0 || value >= 100.0 { format!("{value:.0}") } else { format!("{value:.2}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(clusters: usize, cold_start: f64) -> Run {
        Run { clusters, cold_start, peak: 20.0, ..Run::default() }
    }

    #[test]
    fn a_write_at_rest_is_wrong_and_a_long_time_is_only_marked() {
        let restart = Some(Restart { seconds: 70.0, ..Restart::default() });
        let mut figures = Figures { runs: vec![Run { restart, ..run(10, 9.0) }] };
        assert!(figures.is_right());
        assert!(figures.table().iter().any(|line| line.contains("restart") && line.ends_with("70!")));
        figures.runs[0].rest.writes = 1;
        assert!(!figures.is_right());
    }

    #[test]
    fn the_bare_client_is_a_measure_for_large_fleets_only() {
        let bare = Some(BareClient { seconds: 1.0, writes: 30 });
        let marked = |clusters| {
            let figures = Figures { runs: vec![Run { bare, ..run(clusters, 9.0) }] };
            figures.table().iter().any(|line| line.contains("/ bare") && line.ends_with('!'))
        };
        assert!(!marked(10) && marked(1_000));
    }

    #[test]
    fn growth_is_told_by_the_steepest_step_of_any_figure() {
        // From 10 to 1,000 it is less than linear, because a small fleet has fixed costs.
        let figures = Figures { runs: vec![run(10, 15.0), run(100, 70.0), run(1_000, 1_400.0)] };
        assert_eq!(figures.steepest(), Some(("cold start", 2.0)));
    }
}
