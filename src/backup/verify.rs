//! A sample restore: restores a stored snapshot into scratch space and starts etcd on it. Does I/O.
//!
//! etcd decodes every revision of every key when it starts, which etcdutl's restore does not. Its readiness check then makes a
//! linearizable read and looks for the alarm CORRUPT. Neither needs a login, so root's password of that time is not needed.
//! `etcdutl snapshot status` is not run, because its errors contain stored values.

use std::{
    io,
    net::Ipv4Addr,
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

use crate::{
    Failure, place, restore,
    settings::{needed, program},
};

/// Time between two readiness checks. There is no limit here: the operator ends a Pod that takes too long.
const PAUSE: Duration = Duration::from_millis(250);

/// Verifies the snapshot that the variables name. Gives up when `asked` to.
pub(crate) async fn verify(asked: impl Future<Output = ()>) -> Result<String, Failure> {
    tokio::select! {
        verified = restore_and_run() => verified,
        () = asked => Err(Failure::Passing("the Pod was deleted before the snapshot was verified".to_owned())),
    }
}

async fn restore_and_run() -> Result<String, Failure> {
    let port = needed("ETCD_CLIENT_PORT")?.parse::<u16>();
    let port = port.map_err(|_| Failure::Final("ETCD_CLIENT_PORT is not a port".to_owned()))?;
    let place = place::destination(&needed("SNAPSHOT_NAME")?)?;
    let uri = place.uri();
    restore::restore_from(move || Ok(place)).await?;

    let path = program("ETCD_PATH", "etcd");
    let cannot_run = |error: io::Error| Failure::Passing(format!("cannot run {path}: {error}"));
    let etcd = Command::new(&path)
        // etcd would take ETCD_* for flags.
        .env_clear()
        .arg(format!("--name={}", needed("ETCD_MEMBER_NAME")?))
        .arg(format!("--data-dir={}", needed("ETCD_DATA_DIR")?))
        .arg(format!("--listen-client-urls=http://127.0.0.1:{port}"))
        .arg(format!("--advertise-client-urls=http://127.0.0.1:{port}"))
        // It has no peer, so any port will do.
        .args(["--listen-peer-urls=http://127.0.0.1:0", "--log-level=error"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(cannot_run)?;
    tokio::select! {
        ended = etcd.wait_with_output() => {
            let why = cause(&ended.map_err(cannot_run)?);
            Err(Failure::Passing(format!("etcd does not start on the data of {uri}: {why}")))
        }
        served = serves(port, &uri) => served,
    }
}

/// Returns when etcd is ready, or never will be.
async fn serves(port: u16, uri: &str) -> Result<String, Failure> {
    loop {
        let answer = readiness(port).await.unwrap_or_default();
        if answer.split(' ').nth(1) == Some("200") {
            return Ok(format!("{uri} is verified: etcd runs on its data"));
        }
        if answer.contains("[-]data_corruption") {
            return Err(Failure::Final(format!(
                "{uri} was taken under the alarm CORRUPT. Its data may be wrong, and etcd does not become ready on it"
            )));
        }
        sleep(PAUSE).await;
    }
}

/// etcd's whole answer, with its status line.
async fn readiness(port: u16) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Why etcd ended. Of a log entry only the message and the error are passed on, because other fields may hold keys.
fn cause(ended: &Output) -> String {
    let log = String::from_utf8_lossy(&ended.stderr);
    let last = log.lines().rev().find_map(|line| {
        if line.starts_with("panic: ") {
            return Some(line.to_owned());
        }
        let entry: Value = serde_json::from_str(line).ok()?;
        let parts: Vec<&str> = ["msg", "error"].iter().filter_map(|field| entry[*field].as_str()).collect();
        Some(parts.join(": "))
    });
    format!("{} ({})", last.as_deref().unwrap_or("no reason given"), ended.status)
}
