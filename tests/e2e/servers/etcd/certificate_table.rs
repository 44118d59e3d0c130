//! etcd judges the certificates of `src/pki/tests/table.sh`, and the operator's checks and handshakes must agree.
//!
//! One server trusts the CAs of all rows, and reads its certificate at each handshake. etcdctl of the same version loads a
//! row's `ca.crt` with the server's code, and verifies the server as a peer would.

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, sync::Arc, time::Duration};

use etcd_operator_core::{etcd::EtcdFailure, time::Time};
use etcd_operator_etcd::{Channels, ClusterAccess, Deadlines, Dialer, Etcd, EtcdReads as _, TlsConfig};
use etcd_operator_test_support::ROOT;
use etcd_operator_testbed::eventually;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
};

use super::{
    rows::{Row, Table},
    server::{Server, version},
};

const PATIENCE: Duration = Duration::from_secs(60);

fn tls(row: &Row) -> TlsConfig {
    let text = |name| String::from_utf8_lossy(&row.file(name)).into_owned();
    TlsConfig::new(&text("ca.crt"), Some(&(text("client.crt"), text("client.key"))))
}

/// Whether etcdctl gets an answer. It would retry a failed handshake, so it is stopped at the first that it logs.
async fn etcdctl(server: &Server, row: &Row) -> Result<(), String> {
    let mut child = Command::new(server.beside("etcdctl"))
        .current_dir(&row.directory)
        .args(["--debug", "--dial-timeout=60s", "--command-timeout=60s"])
        .args(["--cacert=ca.crt", "--cert=client.crt", "--key=client.key"])
        .arg(format!("--endpoints=https://{}", server.client))
        .args(["get", "key"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let (mut lines, mut log) = (BufReader::new(child.stderr.take().unwrap()).lines(), String::new());
    while let Some(line) = lines.next_line().await.unwrap() {
        // In TLS 1.3 a client writes before the server has judged its certificate. That write can fail before the alert is read.
        if ["tls: ", "x509: ", "ecdsa: ", "broken pipe", "reset by peer"]
            .iter()
            .any(|sign| line.contains(sign))
        {
            return Err(line);
        }
        log = line + "\n" + &log;
    }
    assert!(child.wait().await.unwrap().success(), "{}, last line first: {log}", row.name);
    Ok(())
}

/// A call as the operator and the plugin make it: to an address, verified by the member's name.
async fn operator(server: &Server, row: &Row) -> Result<(), String> {
    let deadlines = Deadlines { connect: PATIENCE, read: PATIENCE, ..Deadlines::default() };
    let dialer = Dialer::new(deadlines, Arc::new(Some(Arc::new(tls(row)))));
    let etcd = Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(7)));
    etcd.linearizable_read(&server.target()).await.map_err(|failure| failure.to_string())
}

/// A snapshot as the agent begins it: verified by the host of the URL.
async fn agent(server: &Server, row: &Row) -> Result<(), String> {
    let urls = vec![format!("https://{}", server.client)];
    let access = ClusterAccess { urls, cluster_id: None, tls: Some(tls(row)), user: None };
    access.database().await.map(drop).map_err(|failure: EtcdFailure| failure.to_string())
}

fn present(server: &Server, row: &Row) {
    for file in ["tls.crt", "tls.key"] {
        fs::write(server.dir().join(file), row.file(file)).unwrap();
    }
}

async fn start(minor: &str, table: &Table, flags: &[&str]) -> Server {
    let mut server = Server::new(version(minor), "a", flags);
    let all = table.rows.iter().flat_map(|row| etcd_operator_pki::parse_ca_bundle(Some(&row.file("ca.crt"))));
    let trusted: BTreeSet<String> = all.flatten().map(|ca| ca.pem()).collect();
    fs::write(server.dir().join("ca.crt"), trusted.into_iter().collect::<String>()).unwrap();
    let plain = table.rows.iter().find(|row| row.name == "key-p256").unwrap();
    present(&server, plain);
    server.speak_tls();
    server.spawn("new", &server.itself());
    let serves = eventually("etcd serves", PATIENCE, async || operator(&server, plain).await).await;
    assert!(serves.is_ok(), "{serves:?}\n{}", server.log());
    server
}

#[tokio::test]
async fn the_operator_accepts_the_certificates_that_etcd_accepts_and_names_what_is_wrong_with_the_others() {
    let table = Table::new(&Path::new(ROOT).join("src/pki/tests/table.sh"));
    let mut wrong: Vec<String> = table.rows.iter().filter_map(|row| row.differs(&row.verdict(), 0)).collect();
    for minor in ["3.5", "3.6", "3.7"] {
        let server = start(minor, &table, &[]).await;
        for row in &table.rows {
            present(&server, row);
            let (theirs, ours) = tokio::join!(etcdctl(&server, row), operator(&server, row));
            if theirs.is_ok() != row.refused.is_none() {
                wrong.push(format!("etcd {minor} on {}: {theirs:?}", row.name));
            }
            wrong.extend(row.differs(&ours, 1).map(|how| format!("the operator with {minor} on {how}")));
        }
    }
    // The agent shares all but the name and the dialling with the operator. It gets the rows whose signatures differ in TLS 1.2.
    let server = start("3.6", &table, &["--tls-max-version=TLS1.2"]).await;
    let is_about_keys = |row: &&Row| row.name.starts_with("key-") && row.refused.is_none();
    let is_about_names = |row: &&Row| row.name.starts_with("names-") || row.name.starts_with("self-");
    for row in table.rows.iter().filter(|row| is_about_keys(row) || is_about_names(row)) {
        present(&server, row);
        wrong.extend(row.differs(&agent(&server, row).await, 1).map(|how| format!("the agent on {how}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
