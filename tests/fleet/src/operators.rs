//! The operator's replicas as processes, and a Prometheus that scrapes them.

use std::path::PathBuf;
use std::time::Duration;

use etcd_operator_testbed::{Error, OperatorProcess, Result, Testbed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::print::print;
use crate::process::Process;

/// The first replica's metrics port, in the testbed's own network.
const METRICS: u16 = 18080;
/// The Prometheus operator's default.
const SCRAPE: Duration = Duration::from_secs(30);

/// How the operator is started.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Command {
    /// The operator's binary
    #[arg(long)]
    pub(crate) operator: PathBuf,
    /// Replicas of the operator. Several get as many shards, unless the arguments set --shards
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=32))]
    replicas: u16,
    /// NAME=VALUE, for the operator only
    #[arg(long, value_parser = variable)]
    pub(crate) env: Vec<(String, String)>,
    /// More arguments for the operator
    #[arg(last = true)]
    args: Vec<String>,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

/// See the module.
pub(crate) struct Operators {
    replicas: Vec<OperatorProcess>,
    _scrapers: JoinSet<()>,
}

impl Operators {
    /// Starts the replicas with flags that every operator of this API has, and with those of the command.
    pub(crate) fn start(testbed: &Testbed, command: &Command) -> Result<Self> {
        let (mut replicas, mut scrapers) = (Vec::new(), JoinSet::new());
        let shards = format!("--shards={}", command.replicas);
        let given = command.env.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let env: Vec<_> = given.chain([("POD_NAMESPACE", "default")]).collect();
        for port in (METRICS..).take(command.replicas.into()) {
            let metrics = format!("--metrics-bind-address=127.0.0.1:{port}");
            let mut args = vec!["--leader-elect", &metrics, "--health-probe-bind-address=0"];
            args.extend(command.args.iter().map(String::as_str));
            if command.replicas > 1 && !args.iter().any(|arg| arg.starts_with("--shards")) {
                args.push(&shards);
            }
            replicas.push(OperatorProcess::start(testbed, &command.operator, &args, &env)?);
            scrapers.spawn(async move {
                loop {
                    tokio::join!(tokio::time::sleep(SCRAPE), scrape(port));
                }
            });
        }
        Ok(Self { replicas, _scrapers: scrapers })
    }

    /// The process ID of the first replica.
    pub(crate) fn first(&self) -> Result<u32> {
        self.replicas
            .first()
            .and_then(OperatorProcess::id)
            .ok_or_else(|| Error::new("the operator has ended"))
    }

    /// CPU seconds of all replicas together.
    pub(crate) fn cpu(&self) -> Result<f64> {
        self.replicas.iter().map(|replica| Ok(Process::of(replica.id())?.cpu()?.as_secs_f64())).sum()
    }

    /// Each replica's megabytes, such as `VmRSS`. Fails with the last log line of a replica that has ended.
    pub(crate) fn memory(&self, line: &str) -> Result<Vec<f64>> {
        let of = |replica: &OperatorProcess| {
            Process::of(replica.id())?.memory(line).or_else(|_| {
                let log = replica.log()?;
                Err(Error::new(format!(
                    "the operator has ended: {}",
                    log.lines().next_back().unwrap_or_default()
                )))
            })
        };
        self.replicas.iter().map(of).collect()
    }

    /// The same for the largest replica.
    pub(crate) fn most(&self, line: &str) -> Result<f64> {
        Ok(self.memory(line)?.into_iter().fold(0.0, f64::max))
    }

    /// The series of all replicas together. None if a scrape fails.
    pub(crate) async fn series(&self) -> Option<usize> {
        Some(self.metrics().await?.lines().filter(|line| !line.starts_with('#')).count())
    }

    /// How many reconciles of clusters events have caused. None for another operator.
    pub(crate) async fn reconciles(&self) -> Option<f64> {
        const COUNT: &str = "etcd_operator_queue_duration_seconds_count{actor=\"supervisor\"} ";
        self.metrics()
            .await?
            .lines()
            .filter_map(|line| line.strip_prefix(COUNT)?.parse().ok())
            .reduce(|a, b| a + b)
    }

    async fn metrics(&self) -> Option<String> {
        futures::future::join_all((METRICS..).take(self.replicas.len()).map(scrape))
            .await
            .into_iter()
            .collect()
    }

    /// Stops all replicas at once.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        let ended = futures::future::try_join_all(self.replicas.drain(..).map(OperatorProcess::stop)).await?;
        for status in ended.iter().filter(|status| !status.success()) {
            print(&format!("the operator ended with {status}"));
        }
        Ok(())
    }
}

/// A replica's metrics. None if it serves none over plain HTTP.
async fn scrape(port: u16) -> Option<String> {
    let get = async {
        let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port)).await.ok()?, String::new());
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.ok()?;
        stream.read_to_string(&mut answer).await.ok().map(|_| answer)
    };
    let answer = tokio::time::timeout(SCRAPE, get).await.ok()??;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    head.lines().next()?.contains(" 200 ").then(|| body.to_owned())
}
