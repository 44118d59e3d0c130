//! `kubectl etcd` against an etcd with mutual TLS and authentication, for users who may read more and less.

use std::{collections::BTreeMap, fs, path::Path, sync::atomic::Ordering};

use clap::Parser as _;
use etcd_operator_kubectl::{Arguments, Failure, Screen, run};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{
    access,
    api_server::{self, Cuts},
    certificates::{Ca, Pair},
    server::{Server, version},
    tls::serves,
};

const POD: &str = "db-x7k2p";
const ETCD: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns";

fn secret(name: &str, data: &[(&str, &str)]) -> (String, Value) {
    let data =
        data.iter().map(|(key, value)| ((*key).to_owned(), json!(ByteString(value.as_bytes().to_vec()))));
    let data: BTreeMap<String, Value> = data.collect();
    let object = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "ns"}, "data": data});
    (format!("/api/v1/namespaces/ns/secrets/{name}"), object)
}

fn certificate(name: &str, ca: &Ca, pair: &Pair) -> (String, Value) {
    secret(name, &[("ca.crt", &ca.pem()), ("tls.crt", &pair.certificate), ("tls.key", &pair.key)])
}

/// A cluster of one member with TLS and authentication, whose Pod reads the operator's copy of the server's certificate.
fn objects() -> BTreeMap<String, Value> {
    let cluster = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "db", "namespace": "ns", "uid": "u"},
        "spec": {"replicas": 1, "version": "3.6.18", "storage": {"size": "1Gi"},
            "tls": {"client": {"serverSecretRef": {"name": "server"}, "operatorClientSecretRef": {"name": "operator"}}},
            "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "root"}}}});
    let member = json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdMember",
        "metadata": {"name": POD, "namespace": "ns", "uid": "m"},
        "spec": {"clusterName": "db", "version": "3.6.18", "storage": {"size": "1Gi"}, "initialCluster": "x", "clusterToken": "t"},
        "status": {"isVoter": true}});
    let owner = json!({"apiVersion": member["apiVersion"], "kind": "EtcdMember", "name": POD, "uid": "m", "controller": true});
    let pod = json!({"metadata": {"name": POD, "namespace": "ns", "uid": "p", "ownerReferences": [owner],
            "labels": etcd_operator_api::labels::for_member("db", POD)},
        "spec": {"hostname": POD, "subdomain": "db",
            "containers": [{"name": "etcd", "args": ["--cert-file=/tls/tls.crt", "--client-cert-auth=true"],
                "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}],
            "volumes": [{"name": "tls", "secret": {"secretName": "db-server-copy-a"}}]},
        "status": {"phase": "Running", "podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "etcd", "image": "etcd", "imageID": "", "ready": true, "restartCount": 0,
                "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}]}});
    let list = |kind: &str, items: &[&Value]| json!({"apiVersion": "v1", "kind": kind, "metadata": {}, "items": items});
    BTreeMap::from([
        (format!("{ETCD}/etcdmembers"), list("EtcdMemberList", &[&member])),
        (format!("{ETCD}/etcdclusters"), list("EtcdClusterList", &[&cluster])),
        (format!("{ETCD}/etcdclusters/db"), cluster),
        ("/api/v1/namespaces/ns/pods".to_owned(), list("PodList", &[&pod])),
        (format!("/api/v1/namespaces/ns/pods/{POD}"), pod),
    ])
}

/// An etcd that speaks mutual TLS and has a password, and what a user may read of it.
struct World {
    server: Server,
    ca: Ca,
    cuts: Cuts,
}

impl World {
    async fn new(version: &str) -> Self {
        let ca = Ca::new("ca");
        let mut server = Server::new(version, POD, &[]);
        // No `localhost` among its names.
        let own = ca.sign(&["*.db.ns.svc", "*.c.ns.svc"]);
        for (file, text) in [("ca.crt", &ca.pem()), ("tls.crt", &own.certificate), ("tls.key", &own.key)] {
            fs::write(server.dir().join(file), text).unwrap();
        }
        server.speak_tls();
        // The plugin finds a member in etcd's list by this URL.
        let peer_url = format!("http://{POD}.db.ns.svc:2380");
        server.add_flags([format!("--initial-advertise-peer-urls={peer_url}")]);
        server.spawn("new", &format!("{POD}={peer_url}"));
        serves(&server, &ca, &own).await;
        let (dir, url) = (server.dir().display(), format!("--endpoints=https://{}", server.client));
        let tls = [format!("--cert={dir}/tls.crt"), format!("--key={dir}/tls.key")];
        for step in ["user add root:s3cret", "user grant-role root root", "auth enable"] {
            let fixed = [url.as_str(), "--insecure-skip-tls-verify", &tls[0], &tls[1]];
            server.tool("etcdctl", &fixed.into_iter().chain(step.split(' ')).collect::<Vec<_>>());
        }
        Self { server, ca, cuts: Cuts::default() }
    }

    /// One command of a user who may read these Secrets: its exit code and what it prints.
    async fn plugin(&self, secrets: &[(String, Value)], command: &str) -> (Result<u8, Failure>, String) {
        let kubeconfig = self.server.dir().join("kubeconfig");
        let objects = objects().into_iter().chain(secrets.iter().cloned()).collect();
        api_server::serve(objects, self.server.client, &kubeconfig, self.cuts.clone()).await;
        self.with(&kubeconfig, command).await
    }

    async fn with(&self, kubeconfig: &Path, command: &str) -> (Result<u8, Failure>, String) {
        let place = ["kubectl-etcd", "--kubeconfig", kubeconfig.to_str().unwrap()];
        let arguments = Arguments::try_parse_from(place.into_iter().chain(command.split(' '))).unwrap();
        let mut out = Vec::new();
        // Boxed, or the copies of this future overflow the stack of a test.
        let result = Box::pin(run(arguments, &mut Screen::plain(&mut out))).await;
        (result, String::from_utf8(out).unwrap())
    }
}

async fn a_plugin_finds_its_own_way_in(version: &str) {
    let world = World::new(version).await;
    // Neither the server's certificate nor the operator's copy of it.
    let client = certificate("operator", &world.ca, &world.ca.sign(&[]));
    let all = [client, secret("root", &[("username", "root"), ("password", "s3cret")])];

    let (result, text) = world.plugin(&all, "status db").await;
    assert_eq!(result.unwrap(), 0);
    assert!(text.contains("ns/db is healthy") && text.contains(POD), "{text}");
    let (result, text) = world.plugin(&all, "members").await;
    assert_eq!(result.unwrap(), 0);
    assert!(text.contains(POD) && !text.contains("returned no member list"), "{text}");

    let etcdctl = world.server.beside("etcdctl");
    for key in 0..8 {
        let put = format!("run db -- {} put {key} {}", etcdctl.display(), "x".repeat(100_000));
        assert_eq!(world.plugin(&all, &put).await.0.unwrap(), 0);
    }
    world.cuts.store(2, Ordering::SeqCst);
    let file = world.server.dir().join("saved.db");
    assert_eq!(world.plugin(&all, &format!("snapshot save {} db", file.display())).await.0.unwrap(), 0);
    let (result, text) = world.plugin(&all, &format!("snapshot status {}", file.display())).await;
    assert_eq!(result.unwrap(), 0, "{text}");
    assert_eq!(world.cuts.load(Ordering::SeqCst), 0, "two connections were to end early");

    // Without the password there is still much to see, and what is missing is named.
    let (result, text) = world.plugin(&all[..1], "status db").await;
    assert!(result.unwrap() == 0 && text.contains("ns/db is healthy"), "{text}");
    let (_, text) = world.plugin(&all[..1], "members db").await;
    assert!(text.contains(POD), "{text}");
    let refused = world.plugin(&all[..1], "compact db").await.0.unwrap_err().to_string();
    assert!(refused.contains("reading Secret ns/root"), "{refused}");
    // Nor is a Secret that cannot be read taken for an etcd that is down.
    let refused = world.plugin(&all[1..], "compact db").await.0.unwrap_err().to_string();
    assert!(refused.contains("reading Secret operator"), "{refused}");
}

#[tokio::test]
async fn the_plugin_needs_the_clients_certificate_and_the_password_of_etcd_3_5_and_no_server_key() {
    a_plugin_finds_its_own_way_in(version("3.5")).await;
}

#[tokio::test]
async fn the_plugin_needs_the_clients_certificate_and_the_password_of_etcd_3_6_and_no_server_key() {
    a_plugin_finds_its_own_way_in(version("3.6")).await;
}

/// The Secrets that lead into the [`World`].
fn secrets(world: &World) -> Vec<(String, Value)> {
    let client = certificate("operator", &world.ca, &world.ca.sign(&[]));
    vec![client, secret("root", &[("username", "root"), ("password", "s3cret")])]
}

#[tokio::test]
async fn port_forwards_go_through_the_proxy() {
    let world = World::new(version("3.6")).await;
    let path = world.server.dir().join("kubeconfig");
    let objects = objects().into_iter().chain(secrets(&world)).collect();
    api_server::serve(objects, world.server.client, &path, Cuts::default()).await;
    let mut kubeconfig: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let server = kubeconfig["clusters"][0]["cluster"]["server"].as_str().unwrap();
    let proxy = access::World::before(server.rsplit(':').next().unwrap().parse().unwrap()).await;
    for (scheme, ways) in [("http", "CONNECT 127.0.0.1"), ("socks5", "SOCKS 127.0.0.1")] {
        kubeconfig["clusters"][0]["cluster"]["proxy-url"] = json!(proxy.fill(&format!("{scheme}://$PROXY")));
        fs::write(&path, kubeconfig.to_string()).unwrap();
        let (result, text) = world.with(&path, "health db").await;
        assert_eq!(result.unwrap(), 0, "{text}");
        assert_eq!(proxy.outcome(), format!("nothing, by {ways}"));
    }
}

#[tokio::test]
async fn a_session_whose_sockets_would_not_fit_uses_ports_that_only_its_own_certificate_opens() {
    let world = World::new(version("3.6")).await;
    let (short, long) = (format!(r#""name":"{POD}""#), format!(r#""name":"{POD}{}""#, "x".repeat(100)));
    let renamed = |object: Value| serde_json::from_str(&object.to_string().replace(&short, &long)).unwrap();
    let all: Vec<_> =
        objects().into_iter().map(|(path, object)| (path, renamed(object))).chain(secrets(&world)).collect();
    let (dir, etcdctl) = (world.server.dir().display(), world.server.beside("etcdctl"));
    // Ends with the number of the first line that fails.
    let script = format!(
        r#"etcdctl={}
        case $ETCDCTL_ENDPOINTS in https://127.0.0.1:*) ;; *) exit 2 ;; esac
        [ "$(stat -c %a "$(dirname "$ETCDCTL_KEY")" "$ETCDCTL_KEY" | xargs)" = "700 600" ] || exit 3
        $etcdctl put key value && [ "$($etcdctl get key --print-value-only)" = value ] || exit 4
        export ETCDCTL_DIAL_TIMEOUT=2s ETCDCTL_COMMAND_TIMEOUT=2s
        env -u ETCDCTL_CERT -u ETCDCTL_KEY $etcdctl get key && exit 6
        ETCDCTL_CERT={dir}/tls.crt ETCDCTL_KEY={dir}/tls.key $etcdctl get key && exit 7
        echo "$ETCDCTL_KEY" >{dir}/key-file"#,
        etcdctl.display()
    );
    fs::write(world.server.dir().join("script"), script).unwrap();
    assert_eq!(world.plugin(&all, &format!("run db -- sh {dir}/script")).await.0.unwrap(), 0);
    let key = fs::read_to_string(world.server.dir().join("key-file")).unwrap();
    assert!(!Path::new(key.trim()).exists(), "the key outlives the session");
}
