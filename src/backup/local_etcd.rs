//! Runs a temporary etcd on restored data, and reaches it on loopback.

use std::{
    io,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::{Output, Stdio},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::Command,
    time::sleep,
};

use crate::{environment::Environment, failure::Failure};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A temporary etcd is alone, so it need not wait a second for its election. A member that gets peers must not have these flags.
pub(crate) const QUICK_ELECTION: [&str; 2] = ["--heartbeat-interval=10", "--election-timeout=100"];

/// The program, and the name of the member whose data it runs on.
pub(crate) struct LocalEtcd {
    program: String,
    name: String,
}

impl LocalEtcd {
    pub(crate) fn new(name: &str, environment: &Environment) -> Self {
        Self { program: environment.find_program("ETCD_PATH", "etcd"), name: name.to_owned() }
    }
}

/// A port for [`start_and_check`].
pub(crate) fn free_port() -> Result<u16, Failure> {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    Ok(free.map_err(|error| Failure::Transient(format!("cannot listen on loopback: {error}")))?.port())
}

/// Starts etcd on the restored `data` of the snapshot `uri`, and runs `check` once etcd is ready. This modifies the data.
///
/// etcd decodes every revision of every key when it starts, which etcdutl's restore does not. Its readiness check then makes
/// a linearizable read and checks for the CORRUPT alarm. Neither needs a login.
pub(crate) async fn start_and_check(
    LocalEtcd { program: path, name }: &LocalEtcd,
    data: &Path,
    port: u16,
    uri: &str,
    check: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let cannot_run = |error: io::Error| Failure::Transient(format!("cannot run {path}: {error}"));
    let mut etcd = Command::new(path)
        // etcd would take ETCD_* for flags.
        .env_clear()
        .arg(format!("--name={name}"))
        .arg(format!("--data-dir={}", data.display()))
        .arg(format!("--listen-client-urls=http://127.0.0.1:{port}"))
        .arg(format!("--advertise-client-urls=http://127.0.0.1:{port}"))
        // It has no peer, so any port will do.
        .args(["--listen-peer-urls=http://127.0.0.1:0", "--log-level=error"])
        .args(QUICK_ELECTION)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot_run)?;
    let (mut log, mut stderr) = (etcd.stderr.take(), Vec::new());
    let ended = async {
        if let Some(log) = &mut log {
            log.read_to_end(&mut stderr).await?;
        }
        etcd.wait().await
    };
    let checked = async {
        serves(port, uri).await?;
        check.await
    };
    let status = tokio::select! {
        status = ended => status.map_err(cannot_run)?,
        checked = checked => {
            // Its files are removed next.
            let _ = etcd.kill().await;
            return checked;
        }
    };
    let why = cause(&Output { status, stdout: Vec::new(), stderr });
    Err(Failure::Transient(format!("etcd does not start on the data of {uri}: {why}")))
}

/// Returns when etcd is ready, or never will be. There is no limit: a large database takes as long as it needs.
async fn serves(port: u16, uri: &str) -> Result<(), Failure> {
    loop {
        let answer = get(port, "/readyz").await.unwrap_or_default();
        if is_ok(&answer) {
            return Ok(());
        }
        if answer.contains("[-]data_corruption") {
            return Err(Failure::Permanent(format!(
                "{uri} was taken under the alarm CORRUPT. Its data may be wrong, and etcd does not become ready on it. Use a \
                 snapshot from before the alarm. If there is none, start a new cluster from this one with bootstrap.restore, \
                 check its data and disarm the alarm there"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// etcd's whole answer, with its status line.
pub(crate) async fn get(port: u16, path: &str) -> io::Result<String> {
    send(port, &format!("GET {path} HTTP/1.0\r\n\r\n")).await
}

/// The same for a call of etcd's HTTP gateway.
pub(crate) async fn post(port: u16, path: &str, body: &Value) -> io::Result<String> {
    let body = body.to_string();
    send(port, &format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await
}

async fn send(port: u16, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

pub(crate) fn is_ok(answer: &str) -> bool {
    answer.split(' ').nth(1) == Some("200")
}

/// The message and the error of a line of etcd's log. Other fields may hold keys.
pub(crate) fn describe_log_line(line: &str) -> Option<String> {
    if line.starts_with("panic: ") {
        return Some(line.to_owned());
    }
    let entry: Value = serde_json::from_str(line).ok()?;
    let parts: Vec<&str> = ["msg", "error"].iter().filter_map(|field| entry[*field].as_str()).collect();
    Some(parts.join(": "))
}

/// Why etcd exited.
fn cause(ended: &Output) -> String {
    let last = String::from_utf8_lossy(&ended.stderr).lines().rev().find_map(describe_log_line);
    format!("{} ({})", last.as_deref().unwrap_or("no reason given"), ended.status)
}
