//! Members at adjacent stages of a TLS transition work together. The operator's transition logic depends on this.

use std::fs;

use etcd_operator_core::{
    etcd::{MemberList, Probe},
    ids::PeerUrl,
};

use super::{
    certificates::Ca,
    server::{Server, etcd, has, minors, patiently, version},
    tls::serves,
};

/// A server with the files of a Secret in its directory.
fn with_files(version: &str, name: &str, ca: &Ca) -> Server {
    let server = Server::new(version, name, &[]);
    let pair = ca.sign(&["127.0.0.1", "*.c.ns.svc"]);
    for (file, text) in [("ca.crt", ca.pem()), ("tls.crt", pair.certificate), ("tls.key", pair.key)] {
        fs::write(server.dir().join(file), text).unwrap();
    }
    server
}

/// The same, and it verifies its peers.
fn verifying(version: &str, name: &str, ca: &Ca) -> Server {
    let mut server = with_files(version, name, ca);
    let dir = server.dir().display().to_string();
    server.add_flags([
        format!("--peer-cert-file={dir}/tls.crt"),
        format!("--peer-key-file={dir}/tls.key"),
        format!("--peer-trusted-ca-file={dir}/ca.crt"),
        "--peer-client-cert-auth=true".to_owned(),
    ]);
    server
}

/// It listens for peers with TLS from its next start on. Returns its URL under both schemes.
fn listen_with_tls(server: &mut Server) -> PeerUrl {
    let plain = server.peer_url.clone();
    server.peer_url = plain.as_str().replace("http:", "https:").into();
    format!("{plain},{}", server.peer_url).into()
}

/// Makes a voter of `b`, listed at `url`, beside the only voter `a`.
async fn join(a: &Server, b: &mut Server, url: &PeerUrl) -> MemberList {
    let (reader, mut writer) = etcd().into_ports();
    let voters = [a.in_list(&reader.list(&[a.target()]).await.unwrap())];
    let added = writer.add_learner(&voters, url).await.unwrap();
    b.spawn("existing", &added.list.initial_cluster(&"b".into(), url));
    b.until("answers", |look| look.status().is_some()).await;
    let list = patiently(async || writer.promote(&voters, added.member_id).await, |_| true).await;
    b.until("serves", Probe::serves).await;
    list
}

async fn from_plain_to_tls(version: &str) {
    let ca = Ca::new("ca");
    let (mut a, mut b) = (verifying(version, "a", &ca), verifying(version, "b", &ca));
    a.speak_tls();
    let client = a.client;
    a.add_flags([format!("--listen-client-urls=http://{client},https://{client}")]);
    a.spawn("new", &a.itself());
    a.until("serves plain clients", Probe::serves).await;
    serves(&a, &ca, &ca.sign(&[])).await;

    let (reader, mut writer) = etcd().into_ports();
    let list = reader.list(&[a.target()]).await.unwrap();
    let (voters, id) = ([a.in_list(&list)], a.id(&list));
    let both = listen_with_tls(&mut a);
    let list = writer.update(&voters, id, &both).await.unwrap();
    assert_eq!(list.members[0].peer_urls.len(), 2);

    // One listens with TLS and the other still without.
    let both = listen_with_tls(&mut b);
    let list = join(&a, &mut b, &both).await;
    a.restart_as(version);
    a.until("serves again", Probe::serves).await;
    for server in [&a, &b] {
        let id = server.id(&list);
        let after = writer.update(&voters, id, &server.peer_url).await.unwrap();
        assert_eq!(after.by_id(id).unwrap().peer_urls, std::slice::from_ref(&server.peer_url));
        assert_eq!(after.voters().count(), 2);
    }
    b.until("still serves", Probe::serves).await;
}

#[tokio::test]
async fn etcd_3_5_goes_from_plain_to_tls_on_the_same_ports() {
    from_plain_to_tls(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_7_goes_from_plain_to_tls_on_the_same_ports() {
    from_plain_to_tls(version("3.7")).await;
}

#[tokio::test]
async fn with_auto_tls_etcd_presents_the_certificate_that_it_finds_and_a_verifying_peer_accepts_it() {
    let ca = Ca::new("ca");
    for version in ["3.5", "3.7"].into_iter().filter(|minor| has(minor)).map(version) {
        let (mut a, mut b) = (with_files(version, "a", &ca), verifying(version, "b", &ca));
        let own = a.data().join("fixtures/peer");
        fs::create_dir_all(&own).unwrap();
        for (from, to) in [("tls.crt", "cert.pem"), ("tls.key", "key.pem")] {
            fs::copy(a.dir().join(from), own.join(to)).unwrap();
        }
        a.add_flags(["--peer-auto-tls=true".to_owned()]);
        listen_with_tls(&mut a);
        listen_with_tls(&mut b);
        a.spawn("new", &a.itself());
        a.until("serves", Probe::serves).await;
        let url = b.peer_url.clone();
        assert_eq!(join(&a, &mut b, &url).await.voters().count(), 2);
    }
}

#[tokio::test]
async fn a_member_of_another_cluster_is_refused_although_the_same_authority_has_signed_for_it() {
    let ca = Ca::new("ca");
    for (minor, prefix) in [("3.5", "experimental-"), ("3.7", "")].into_iter().filter(|(minor, _)| has(minor))
    {
        let [mut a, mut b, mut stranger] = ["a", "b", "s"].map(|name| verifying(version(minor), name, &ca));
        a.add_flags([
            "--peer-cert-allowed-hostname=a.c.ns.svc".to_owned(),
            format!("--{prefix}peer-skip-client-san-verification=true"),
        ]);
        let pair = ca.sign(&["127.0.0.1", "*.other.ns.svc"]);
        fs::write(stranger.dir().join("tls.crt"), pair.certificate).unwrap();
        fs::write(stranger.dir().join("tls.key"), pair.key).unwrap();
        for server in [&mut a, &mut b, &mut stranger] {
            listen_with_tls(server);
        }
        a.spawn("new", &a.itself());
        a.until("serves", Probe::serves).await;
        stranger.spawn("existing", &format!("{},{}", a.itself(), stranger.itself()));
        a.until_logged("client certificate authentication failed").await;
        let url = b.peer_url.clone();
        assert_eq!(join(&a, &mut b, &url).await.voters().count(), 2);
    }
}

/// What `src/core/evidence/canary.rs` stands on.
async fn a_member_whose_calls_are_refused_serves_and_has_no_active_peer(version: &str) {
    let ca = Ca::new("ca");
    let (mut a, mut b) = (verifying(version, "a", &ca), verifying(version, "b", &ca));
    // etcd calls from 127.0.0.1, so a certificate for another address is good only for being called.
    listen_with_tls(&mut a);
    listen_with_tls(&mut b);
    b.peer_url = b.peer_url.as_str().replace("127.0.0.1", "127.0.0.2").into();
    let reissue = |server: &Server, names: &[&str]| {
        let pair = ca.sign(names);
        fs::write(server.dir().join("tls.crt"), pair.certificate).unwrap();
        fs::write(server.dir().join("tls.key"), pair.key).unwrap();
    };
    reissue(&b, &["127.0.0.1", "127.0.0.2"]);
    a.spawn("new", &a.itself());
    a.until("serves", Probe::serves).await;
    let url = b.peer_url.clone();
    let list = join(&a, &mut b, &url).await;
    let reader = etcd().into_reader();
    let until = async |server: &Server, wanted: &[_]| {
        let start = std::time::Instant::now();
        while !reader.peers(&server.target()).await.unwrap().active.iter().eq(wanted) {
            assert!(start.elapsed().as_secs() < 30, "{}", server.log());
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    until(&b, &[a.id(&list)]).await;

    reissue(&b, &["127.0.0.2"]);
    b.kill();
    b.spawn("existing", &b.itself());
    b.until("serves", Probe::serves).await;
    until(&b, &[]).await;
}

#[tokio::test]
async fn a_member_whose_calls_are_refused_serves_and_has_no_active_peer_in_every_version() {
    for minor in minors() {
        a_member_whose_calls_are_refused_serves_and_has_no_active_peer(version(minor)).await;
    }
}
