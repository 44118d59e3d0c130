//! What the recorder knows of its backup, and the endpoint at which the operator reads it.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    io::Write as _,
    time::Duration,
};

use etcd_operator_core::{
    kinds::{
        file_check::Listing,
        windows::{Point, Span},
    },
    time::Time,
};
use etcd_operator_task::{self as task, RecorderReport, Window};
use futures::{StreamExt as _, stream};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::{catalog::chains::Run, failure::Failure, segment::Header, time};

/// How many runs are reported.
pub(super) const RUNS: usize = 20;
/// How many characters of a problem.
const PROBLEM: usize = 1_000;
/// Clients at once, and the time for each to ask.
const CLIENTS: (usize, Duration) = (32, Duration::from_secs(2));
/// How long a client may wait for a change. The operator asks for the report twice as often.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// A healthy recorder lags by its interval, the time between two marks and one upload. This is the least room for the last two.
const UPLOAD: Duration = Duration::from_secs(5);

/// What the operator acts on: the start of the live run, whether the recorder is behind, and the revision of users.
type News = (Option<Point>, bool, u64);

pub(super) fn log(line: &str) {
    let _ = writeln!(std::io::stderr(), "{} {line}", time::show(time::now()));
}

/// What can fail.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Store,
    Etcd,
}

#[derive(Default)]
pub(super) struct Report {
    /// Between two segments.
    interval: Duration,
    /// What the last wait has ended with.
    signalled: Cell<News>,
    /// The schedule's runs in the store. None until they are listed.
    runs: RefCell<Option<Vec<Run>>>,
    /// Whether the last of them is the one that this process adds to.
    live: Cell<bool>,
    /// When the cluster was last seen at the revision that is stored.
    idle_until: Cell<Time>,
    pub(super) auth_revision: Cell<u64>,
    pub(super) listing: RefCell<Option<Listing>>,
    problems: RefCell<[Option<String>; 2]>,
}

impl Report {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.runs.borrow().is_some()
    }

    /// Takes a listing. If it ran `beside` the uploads, it lacks the last of them.
    pub(super) fn listed(&self, runs: Vec<Run>, beside: bool) {
        let own = self.runs.replace(Some(runs)).and_then(|mut known| known.pop());
        match own.filter(|_| beside && self.live.get()) {
            Some(own) => self.extend(own),
            None => self.live.set(false),
        }
    }

    pub(super) fn stored(&self, header: Header) {
        let (span, numbers) = (header.span(), header.number..=header.number);
        self.extend(Run { chain: header.chain, numbers, cluster: header.cluster, span, hides_start: false });
        self.live.set(true);
    }

    /// Puts `own` last, joined with the last run of its chain if it continues that.
    fn extend(&self, mut own: Run) {
        let mut runs = self.runs.borrow_mut();
        let runs = runs.get_or_insert_default();
        let known = runs
            .iter()
            .rposition(|run| run.chain == own.chain && *own.numbers.start() <= run.numbers.end() + 1);
        if let Some(known) = known.map(|at| runs.remove(at)) {
            own.numbers = *known.numbers.start()..=*own.numbers.end();
            own.span.from = known.span.from;
        }
        runs.push(own);
    }

    /// The backup has no lag while the cluster stays at a revision that is stored.
    pub(super) fn mark(&self, chain: &str, at: Point) {
        if let Some(run) = self.runs.borrow().iter().flatten().last()
            && run.chain == chain
            && run.span.to.revision == at.revision
        {
            self.idle_until.set(at.time);
            self.live.set(true);
        }
    }

    /// Logs the first failure and the recovery. The text of the failures between them changes with each attempt.
    pub(super) fn problem(&self, part: Part, problem: Option<String>) {
        let known = &mut self.problems.borrow_mut()[part as usize];
        match (&known, problem) {
            (None, Some(problem)) => log(known.insert(problem.chars().take(PROBLEM).collect())),
            (Some(_), None) => {
                log(["the store takes segments again", "the watch runs again"][part as usize]);
                *known = None;
            }
            _ => {}
        }
    }

    /// The run that this process adds to.
    pub(super) fn live_run(&self) -> Option<Run> {
        self.runs.borrow().as_ref()?.last().filter(|_| self.live.get()).cloned()
    }

    fn live_span(&self) -> Option<Span> {
        self.runs.borrow().as_ref()?.last().map(|run| run.span).filter(|_| self.live.get())
    }

    fn lag(&self) -> Duration {
        let lag =
            self.live_span().map(|span| time::now().0.abs_diff(span.to.time.max(self.idle_until.get()).0));
        Duration::from_millis(lag.unwrap_or_default())
    }

    fn is_behind(&self) -> bool {
        let fails = self.problems.borrow().iter().any(Option::is_some);
        self.lag() > self.interval + if fails { Duration::ZERO } else { self.interval.max(UPLOAD) }
    }

    /// Returns once the operator has something to act on. The lag grows without any event.
    async fn changed(&self) {
        loop {
            let news = (self.live_span().map(|span| span.from), self.is_behind(), self.auth_revision.get());
            if self.signalled.replace(news) != news {
                return;
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    fn describe(&self) -> RecorderReport {
        let runs = self.runs.borrow();
        let runs = runs.as_deref().filter(|_| self.live.get()).unwrap_or_default();
        let recorded = runs[runs.len().saturating_sub(RUNS)..].iter().map(|Run { span, .. }| Window {
            cluster_id: span.cluster.to_string(),
            from: time::to_date(span.from.time),
            to: time::to_date(span.to.time),
            from_revision: span.from.revision,
            to_revision: span.to.revision,
        });
        let listing = self.listing.borrow().clone();
        RecorderReport {
            recorded: recorded.collect(),
            lag_milliseconds: self.lag().as_millis() as u64,
            behind: self.is_behind(),
            auth_revision: self.auth_revision.get(),
            problem: self.problems.borrow().iter().flatten().next().cloned(),
            listing: listing.map(|Listing { at, files, from }| task::Listing {
                at: time::to_date(at),
                files,
                from,
            }),
        }
    }

    /// Answers `/changed` when there is news, and any other request with the report.
    pub(super) async fn serve(&self, listener: TcpListener) -> Infallible {
        loop {
            let clients = stream::poll_fn(|context| listener.poll_accept(context).map(Result::ok));
            clients.for_each_concurrent(CLIENTS.0, |(client, _)| self.answer(client)).await;
            sleep(CLIENTS.1).await;
        }
    }

    async fn answer(&self, mut client: TcpStream) {
        let asked = async {
            let mut lines = BufReader::new((&mut client).take(8 << 10)).lines();
            let request = lines.next_line().await.ok()??;
            while lines.next_line().await.ok()?.is_some_and(|line| !line.is_empty()) {}
            Some(request)
        };
        let Ok(Some(request)) = timeout(CLIENTS.1, asked).await else { return };
        let answer = if request.starts_with("GET /changed ") {
            tokio::select! {
                () = self.changed() => "204 No Content\r\nconnection: close\r\n\r\n".to_owned(),
                _ = timeout(LONGEST_WAIT, client.read_u8()) => return,
            }
        } else {
            let body = json!(self.describe()).to_string();
            let head = "200 OK\r\ncontent-type: application/json\r\nconnection: close";
            format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        };
        let _ = timeout(CLIENTS.1, client.write_all(format!("HTTP/1.1 {answer}").as_bytes())).await;
    }
}

pub(super) async fn listen(ip: &str, port: u16) -> Result<TcpListener, Failure> {
    let listener = TcpListener::bind((ip, port)).await;
    listener.map_err(|error| Failure::Transient(format!("cannot listen at {ip}, port {port}: {error}")))
}
