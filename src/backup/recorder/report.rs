//! What the recorder knows of its backup, and the endpoint at which the operator reads it.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    io::Write as _,
    time::Duration,
};

use etcd_operator_core::{kinds::windows::Point, time::Time};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use crate::{
    catalog::chains::Run,
    failure::Failure,
    segment::Header,
    settings::{number, required},
    time,
};

/// How many runs are reported, and how many characters of a problem.
const LIMITS: (usize, usize) = (20, 1_000);
/// Clients at once, and the time for each.
const CLIENTS: (usize, Duration) = (8, Duration::from_secs(2));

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
    /// What the names of the schedule's chains end with.
    suffix: String,
    /// Their runs in the store. None until they are listed.
    runs: RefCell<Option<Vec<Run>>>,
    /// Whether the last of them is the one that this process adds to.
    live: Cell<bool>,
    /// When the cluster was last seen at the revision that is stored.
    idle_until: Cell<Time>,
    pub(super) auth_revision: Cell<u64>,
    problems: RefCell<[Option<String>; 2]>,
}

impl Report {
    pub(super) fn new(timeline: &str) -> Self {
        Self { suffix: timeline[timeline.rfind('_').unwrap_or_default()..].to_owned(), ..Self::default() }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.runs.borrow().is_some()
    }

    /// Takes a listing. If it ran `beside` the uploads, it lacks the last of them.
    pub(super) fn listed(&self, mut runs: Vec<Run>, beside: bool) {
        runs.retain(|run| run.chain.ends_with(&self.suffix));
        let own = self.runs.replace(Some(runs)).and_then(|mut known| known.pop());
        match own.filter(|_| beside && self.live.get()) {
            Some(own) => self.extend(own),
            None => self.live.set(false),
        }
    }

    pub(super) fn stored(&self, header: Header) {
        let (span, numbers) = (header.span(), header.number..=header.number);
        self.extend(Run { chain: header.chain, numbers, cluster: header.cluster, span });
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
            (None, Some(problem)) => log(known.insert(problem.chars().take(LIMITS.1).collect())),
            (Some(_), None) => {
                log(["the store takes segments again", "the watch runs again"][part as usize]);
                *known = None;
            }
            _ => {}
        }
    }

    /// In the form of `RecorderReport` in src/api/continuous.rs.
    fn json(&self) -> Value {
        let runs = self.runs.borrow();
        let runs = runs.as_deref().filter(|_| self.live.get()).unwrap_or_default();
        let recorded = runs[runs.len().saturating_sub(LIMITS.0)..].iter().map(|Run { span, .. }| {
            json!({"clusterID": span.cluster.to_string(), "from": time::show(span.from.time), "to": time::show(span.to.time),
                "fromRevision": span.from.revision, "toRevision": span.to.revision})
        });
        json!({
            "recorded": Vec::from_iter(recorded),
            "lagMilliseconds": runs.last().map_or(0, |run| time::now().0.abs_diff(run.span.to.time.max(self.idle_until.get()).0)),
            "authRevision": self.auth_revision.get(),
            "problem": self.problems.borrow().iter().flatten().next(),
        })
    }

    /// Answers any request with the report. It has no key and no value.
    pub(super) async fn serve(&self, listener: TcpListener) -> Infallible {
        loop {
            let clients = stream::poll_fn(|context| listener.poll_accept(context).map(Result::ok));
            clients.for_each_concurrent(CLIENTS.0, |(client, _)| self.answer(client)).await;
            sleep(CLIENTS.1).await;
        }
    }

    async fn answer(&self, mut client: TcpStream) {
        let answered = async {
            let mut lines = BufReader::new((&mut client).take(8 << 10)).lines();
            while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
            let body = self.json().to_string();
            let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
            client
                .write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
                .await
        };
        let _ = timeout(CLIENTS.1, answered).await;
    }
}

pub(super) async fn listen() -> Result<TcpListener, Failure> {
    let (ip, port) = (required("STATUS_IP")?, number::<u16>("STATUS_PORT")?);
    let listener = TcpListener::bind((ip.as_str(), port)).await;
    listener.map_err(|error| Failure::Transient(format!("cannot listen at {ip}, port {port}: {error}")))
}
