//! When etcd reloads its certificates. The operator's rotation logic depends on this.

use std::{fs, sync::Arc};

use etcd_operator_core::{etcd::Probe, time::Time};
use etcd_operator_etcd::{Channels, Deadlines, Dialer, Etcd, MemberReader, TlsConfig};

use super::{
    certificates::{Ca, Pair},
    server::{Server, version},
};

/// A look over a new connection, by a client with this certificate that trusts this authority.
async fn look(server: &Server, trusts: &Ca, presents: &Pair) -> Probe {
    reader(trusts, presents).probe(&server.target()).await
}

fn reader(trusts: &Ca, presents: &Pair) -> MemberReader {
    let identity = Some((presents.certificate.clone(), presents.key.clone()));
    let tls = Some(Arc::new(TlsConfig::new(&trusts.pem(), identity.as_ref())));
    let dialer = Dialer::new(Deadlines::default(), Arc::new(tls));
    Etcd::new(Arc::new(Channels::new()), dialer, Arc::new(|| Time(7))).into_reader()
}

pub(crate) async fn serves(server: &Server, trusts: &Ca, presents: &Pair) {
    let start = std::time::Instant::now();
    while !look(server, trusts, presents).await.serves() {
        assert!(start.elapsed().as_secs() < 60, "{}", server.log());
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
}

async fn certificates_are_read_at_each_handshake_and_authorities_at_the_start(version: &str) {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let mut server = Server::new(version, "a", &[]);
    let names = ["*.c.ns.svc"];
    let put = |server: &Server, ca: &Ca, pair: &Pair| {
        for (file, text) in [("ca.crt", &ca.pem()), ("tls.crt", &pair.certificate), ("tls.key", &pair.key)] {
            fs::write(server.dir().join(file), text).unwrap();
        }
    };
    let own = old.sign(&names);
    put(&server, &old, &own);
    server.speak_tls();
    server.spawn("new", &server.itself());
    // Its own certificate is accepted from any address, although it names none.
    serves(&server, &old, &own).await;
    assert_eq!(
        reader(&old, &own).peers(&server.target()).await.map(|peers| peers.active),
        Ok([].into()),
        "its metrics are read over TLS"
    );

    let renewed = new.sign(&names);
    put(&server, &new, &renewed);
    assert!(
        look(&server, &new, &own).await.serves(),
        "the new certificate is not presented:\n{}",
        server.log()
    );
    assert!(
        matches!(look(&server, &new, &renewed).await, Probe::Unknown { .. }),
        "the new authority is trusted"
    );
    server.kill();
    server.spawn("existing", &server.itself());
    serves(&server, &new, &renewed).await;
}

#[tokio::test]
async fn etcd_3_5_reads_certificates_at_each_handshake_and_authorities_at_the_start() {
    certificates_are_read_at_each_handshake_and_authorities_at_the_start(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_7_reads_certificates_at_each_handshake_and_authorities_at_the_start() {
    certificates_are_read_at_each_handshake_and_authorities_at_the_start(version("3.7")).await;
}
