//! What etcd reports on the standing connection.

use std::{fs, sync::Arc, time::Duration};

use etcd_operator_core::{
    etcd::{EtcdFailure, Heartbeat, Probe},
    time::Time,
};
use etcd_operator_etcd::{Channels, Deadlines, Dialer, Etcd, TlsConfig};
use etcd_operator_testbed::layout;
use tokio::{sync::mpsc, task::JoinHandle, time::timeout};

use super::{
    certificates::Ca,
    server::{Server, minors, version},
    tls::serves,
};

const PATIENCE: Duration = Duration::from_secs(60);

/// Monitors the server until a heartbeat has brought the member list.
async fn monitor(server: &Server, tls: Option<TlsConfig>) -> JoinHandle<EtcdFailure> {
    let deadlines =
        Deadlines { heartbeat: Duration::from_millis(100), read: PATIENCE, ..Deadlines::default() };
    let dialer = Dialer::new(deadlines, Arc::new(tls.map(Arc::new)));
    let reader = Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(0))).into_reader();
    let (target, (sender, mut heartbeats)) = (server.target(), mpsc::unbounded_channel::<Heartbeat>());
    let task = tokio::spawn(async move {
        reader.monitor(&target, &|heartbeat| drop(sender.send(heartbeat)), None).await
    });
    loop {
        let Some(heartbeat) = timeout(PATIENCE, heartbeats.recv()).await.unwrap() else {
            panic!("{:?}", task.await)
        };
        if let Some(list) = heartbeat.list {
            assert!(list.by_id(heartbeat.status.member_id).is_some());
            return task;
        }
    }
}

async fn end(task: JoinHandle<EtcdFailure>) -> String {
    timeout(PATIENCE, task).await.unwrap().unwrap().to_string()
}

#[tokio::test]
async fn etcd_ends_the_connection_when_it_has_lost_its_quorum() {
    for minor in minors() {
        let [mut a, mut b] = ["a", "b"].map(|name| Server::new(version(minor), name, &[]));
        let both = format!("{},{}", a.itself(), b.itself());
        a.spawn("new", &both);
        b.spawn("new", &both);
        a.until("serves", Probe::serves).await;
        let deadlines = Deadlines { heartbeat: PATIENCE * 2, ..Deadlines::default() };
        let dialer = Dialer::new(deadlines, Arc::new(None));
        let reader = Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(0))).into_reader();
        let target = a.target();
        // Without heartbeats, only the Watch stream can tell.
        let task = tokio::spawn(async move { reader.monitor(&target, &|_| {}, None).await });
        monitor(&a, None).await.abort();
        assert!(!task.is_finished());
        b.kill();
        let why = end(task).await;
        assert!(why.contains("no leader"), "{minor}: {why}");
    }
}

// etcd would wait for the open stream, and stay the leader meanwhile.
#[tokio::test]
async fn the_connection_ends_as_soon_as_etcd_begins_to_terminate() {
    for (minor, secure) in minors().flat_map(|minor| [(minor, false), (minor, true)]) {
        let (mut server, ca) = (Server::new(version(minor), "a", &[]), Ca::new("ca"));
        let own = ca.sign(&["*.c.ns.svc"]);
        if secure {
            for (file, text) in [("ca.crt", &ca.pem()), ("tls.crt", &own.certificate), ("tls.key", &own.key)]
            {
                fs::write(server.dir().join(file), text).unwrap();
            }
            server.speak_tls();
        }
        server.spawn("new", &server.itself());
        match secure {
            true => serves(&server, &ca, &own).await,
            false => drop(server.until("serves", Probe::serves).await),
        }
        let identity = Some((own.certificate.clone(), own.key.clone()));
        let task = monitor(&server, secure.then(|| TlsConfig::new(&ca.pem(), identity.as_ref()))).await;
        server.terminate();
        let why = end(task).await;
        // Old patches may close their connections at once.
        let closed = layout::oldest() && server.log().contains("grpc server due to error");
        assert!(
            closed || why.contains("connection error received"),
            "{minor}, TLS {secure}: not by GOAWAY: {why}"
        );
    }
}
