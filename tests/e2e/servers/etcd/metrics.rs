//! Every etcd version exports the metrics that the shipped alerts and dashboards query, and answers the liveness probe.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use super::{
    queries::OF_OTHERS,
    server::{Server, minors, version},
};

fn get(server: &Server, path: &str) -> String {
    let mut stream = TcpStream::connect(server.client).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[tokio::test]
async fn every_minor_answers_the_liveness_probe_without_reading_its_database() {
    for minor in minors() {
        let server = Server::seed(version(minor), &[]).await;
        assert!(get(&server, "/livez?verbose").contains("[+]serializable_read"), "{minor}");
        let page = get(&server, "/livez?exclude=serializable_read&verbose");
        assert!(
            page.starts_with("HTTP/1.0 200") && !page.contains("[+]serializable_read"),
            "{minor}: {page}"
        );
    }
}

async fn measures_what_is_asked(version: &str) {
    let server = Server::seed(version, &[]).await;
    let page = get(&server, "/metrics");
    // The time between members has no series where there is one member.
    for name in OF_OTHERS
        .iter()
        .filter(|name| (name.starts_with("etcd_") || name.starts_with("grpc_")) && !name.contains("_peer_"))
    {
        assert!(page.contains(&format!("\n{name}")), "etcd {version} has no {name}");
    }
    // The operator reads these for its compaction, and stops reading at the second.
    let [keys, heap] = ["etcd_debugging_mvcc_keys_total", "go_memstats_next_gc_bytes"]
        .map(|name| page.find(&format!("\n{name} ")));
    assert!(keys.is_some() && keys < heap, "etcd {version}: {keys:?} {heap:?}");
}

#[tokio::test]
async fn etcd_3_5_measures_what_alerts_and_dashboards_ask_for() {
    measures_what_is_asked(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_6_measures_what_alerts_and_dashboards_ask_for() {
    measures_what_is_asked(version("3.6")).await;
}

#[tokio::test]
async fn etcd_3_7_measures_what_alerts_and_dashboards_ask_for() {
    measures_what_is_asked(version("3.7")).await;
}
