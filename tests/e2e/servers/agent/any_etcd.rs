//! `history`, `undo`, `get`, `diff` and `restore` of the plugin, on an etcd without Kubernetes and on its snapshot files.

use std::{
    collections::BTreeMap,
    fs,
    process::{Command, Output},
};

use etcd_client::{Client, DeleteOptions, GetOptions, KeyValue, PutOptions};
use etcd_operator_test_support::{certificates::Ca, program};
use serde_json::{Value, json};

use super::{
    server::{Server, minors, version},
    support::{message, shell},
};

struct Etcd {
    server: Server,
    client: Client,
}

impl Etcd {
    async fn start(minor: &str, flags: &[&str]) -> Self {
        let server = Server::seed(version(minor), flags).await;
        Self { client: server.raw().await, server }
    }

    /// Runs a script in which `ETCDCTL_ENDPOINTS` is set, and there is no kubeconfig.
    fn output(&self, script: &str) -> Output {
        let script =
            format!("kubectl() {{ shift; {} \"$@\"; }}; {script}", program("kubectl-etcd").display());
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &script]).current_dir(self.server.dir());
        bash.env("ETCDCTL_ENDPOINTS", self.server.client.to_string())
            .env("KUBECONFIG", "absent")
            .output()
            .unwrap()
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let said = message(&self.output(script)).unwrap_or_else(|why| panic!("{script}: {why}"));
        println!("$ {script}\n{said}");
        said
    }

    #[track_caller]
    fn fails(&self, script: &str, words: &str) {
        let why = message(&self.output(script)).unwrap_err();
        assert!(why.contains(words), "{script}: {why}");
    }

    fn rows(&self, arguments: &str) -> Vec<Value> {
        serde_json::from_str(&self.run(&format!("kubectl etcd history {arguments} -o json"))).unwrap()
    }

    async fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> i64 {
        self.client.kv_client().put(key, value, None).await.unwrap().header().unwrap().revision()
    }

    async fn delete(&self, prefix: &str) -> i64 {
        let options = Some(DeleteOptions::new().with_prefix());
        self.client.kv_client().delete(prefix, options).await.unwrap().header().unwrap().revision()
    }

    async fn pairs(&self) -> Vec<KeyValue> {
        self.client.kv_client().get("", Some(GetOptions::new().with_all_keys())).await.unwrap().take_kvs()
    }

    async fn state(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.pairs().await.into_iter().map(KeyValue::into_key_value).collect()
    }

    async fn keys_by_creation(&self) -> Vec<Vec<u8>> {
        let mut pairs = self.pairs().await;
        pairs.sort_by_key(KeyValue::create_revision);
        assert!(
            pairs.is_sorted_by(|a, b| a.create_revision() < b.create_revision()),
            "keys share a revision"
        );
        pairs.into_iter().map(|pair| pair.into_key_value().0).collect()
    }

    fn save(&self, file: &str) {
        let (endpoint, path) = (format!("--endpoints={}", self.server.client), self.server.dir().join(file));
        self.server.tool("etcdctl", &[&endpoint, "snapshot", "save", path.to_str().unwrap()]);
    }
}

fn last_line(text: &str) -> &str {
    text.lines().last().unwrap().trim()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_undo_returns_keys_in_the_order_of_their_creation_once_and_can_be_undone() {
    for minor in minors() {
        let etcd = Etcd::start(minor, &[]).await;
        for n in 0..300 {
            etcd.put(format!("/app/{}/{n}", n * 7 % 20), n.to_string()).await;
        }
        etcd.put("/app/0/0", "changed later").await;
        etcd.put("/app/user/40", "").await;
        etcd.delete("/app/user/40").await;
        let (before, order) = (etcd.state().await, etcd.keys_by_creation().await);
        let accident = etcd.delete("/app/").await;

        let rows = etcd.rows("--deletes");
        let undo = format!("kubectl etcd undo --endpoints={} {accident}", etcd.server.client);
        assert_eq!(json!([rows.len(), rows[1]["count"], rows[1]["undo"]]), json!([2, 300, undo]));
        let preview = etcd.run(&format!("{undo} --dry-run"));
        assert!(
            preview.contains("300 return")
                && preview.contains("/app/3/9\n")
                && preview.contains("and 290 more")
        );
        etcd.fails(&undo, "Confirm with --yes");
        assert!(etcd.state().await.is_empty());

        let said = etcd.run(&format!("{undo} --yes"));
        assert!(etcd.state().await == before && etcd.keys_by_creation().await == order, "{minor}");
        assert!(etcd.run(&format!("{undo} --yes")).contains("nothing to undo"));
        etcd.put("/app/new", "").await;
        etcd.run(&format!("{} --yes", last_line(&said)));
        assert!(etcd.run(&format!("{undo} --yes")).contains("300 keys: left alone"));
        assert_eq!(etcd.keys_by_creation().await, [b"/app/new"]);
        assert_eq!(etcd.client.lease_client().leases().await.unwrap().leases().len(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_write_is_left_alone_and_named_and_an_ended_lease_keeps_its_key_away() {
    let mut etcd = Etcd::start("3.6", &[]).await;
    let [lasting, ending] =
        [etcd.client.lease_grant(600, None).await, etcd.client.lease_grant(600, None).await]
            .map(|it| it.unwrap().id());
    for (key, lease) in [("/a/again", 0), ("/a/back", lasting), ("/a/gone", 0), ("/a/lock", ending)] {
        etcd.client.put(key, "old", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    }
    let accident = etcd.delete("/a/").await;
    etcd.put("/a/again", "new").await;
    etcd.put("/a/gone", "new").await;
    etcd.delete("/a/gone").await;
    etcd.client.lease_revoke(ending).await.unwrap();
    let done: Value =
        serde_json::from_str(&etcd.run(&format!("kubectl etcd undo {accident} --yes -o json"))).unwrap();
    assert_eq!(
        json!([done["changes"]["leftAlone"], done["changes"]["leaseEnded"]]),
        json!([["/a/again", "/a/gone"], 1])
    );
    let pairs = etcd.pairs().await;
    assert_eq!(
        Vec::from_iter(pairs.iter().map(|pair| (pair.value(), pair.lease()))),
        [(&b"new"[..], 0), (b"old", lasting)]
    );
    etcd.fails("kubectl etcd undo 99 --dial-timeout=5s", "etcd is at revision");
    etcd.fails(&format!("kubectl etcd undo {accident} --match /a/"), "/app/**");
    etcd.fails("kubectl etcd history /backups/absent.db", "No such file");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_overwritten_key_is_read_compared_and_put_back_alone_whatever_bytes_it_has() {
    let etcd = Etcd::start("3.6", &[]).await;
    let (key, value) = (&b"\x01/it's/\xff*"[..], &b"a\nb\0\xfe\n"[..]);
    let good = etcd.put(key, value).await;
    etcd.put(key, b"a\nwrong".to_vec()).await;
    etcd.put([key, b"-flags"].concat(), "kept").await;
    assert_eq!(etcd.output(&format!(r#"kubectl etcd get "\x01/it's/\xff*" --at {good}"#)).stdout, value);
    etcd.fails(&format!("kubectl etcd get /absent --at {good}"), "has no key /absent");
    etcd.fails("kubectl etcd get /a --at=-5m", "stores no times");
    let diff = etcd.run(&format!("kubectl etcd diff --at {good}"));
    assert!(
        diff.contains("  a\n- b\\x00\\xfe\n")
            && diff.contains("+ wrong")
            && diff.contains("1 changed, 1 created")
    );
    let rows = etcd.rows("");
    etcd.run(&format!("{} --yes", rows[1]["undo"].as_str().unwrap()));
    assert_eq!(Vec::from_iter(etcd.state().await.into_values()), [value, b"kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_backlog_is_read_without_a_watch_and_a_compaction_is_named() {
    let mut etcd = Etcd::start("3.6", &[]).await;
    etcd.put("/a/1", "old").await;
    etcd.put("/a/2", "old").await;
    let accident = etcd.delete("/a/").await;
    etcd.put("/a/2", "new").await;
    for _ in 0..130 {
        futures::future::join_all((0..100).map(|n| etcd.put(format!("/busy/{n}"), ""))).await;
    }
    assert_eq!(etcd.rows("--deletes --since 1")[0]["fromRevision"], accident);
    assert!(etcd.run(&format!("kubectl etcd undo {accident} --yes")).contains("1 key returned"));
    let metrics = shell(etcd.server.dir(), &format!("curl -s http://{}/metrics", etcd.server.client));
    assert!(metrics.contains("\netcd_debugging_mvcc_events_total 0\n"), "a watch has read the backlog");
    let recent = etcd.run("kubectl etcd history --deletes");
    assert!(recent.contains("reaches back to revision 1") && recent.contains("--since 2"));

    etcd.client.compact(accident, None).await.unwrap();
    etcd.fails(
        &format!("kubectl etcd undo {accident}"),
        &format!("compacted its history up to revision {accident}"),
    );
    etcd.fails(
        "kubectl etcd restore --prefix /a/ --at 3",
        &format!("reaches back only to revision {accident}"),
    );
    let rows = etcd.rows("--since 1 /a/");
    assert_eq!(
        json!([rows[0]["type"], rows[0]["toRevision"], rows[1]["key"]]),
        json!(["gap", accident, "/a/2"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_file_is_read_and_gives_keys_back_however_it_is_packed() {
    let etcd = Etcd::start("3.6", &[]).await;
    for key in ["/r/namespaces/shop", "/r/pods/shop/a", "/r/pods/other/a", "/r/early"] {
        etcd.put(key, "old").await;
    }
    etcd.delete("/r/early").await;
    etcd.save("on-demand-node-1797586860");
    // As k3s and RKE2 compress it, and as `talosctl cp` takes a member's own file.
    etcd.run("f=on-demand-node-1797586860; zip -q k3s.zip $f; head -c -32 $f >db; tar -czf talos.tar.gz db; head -c 9000 $f >cut.db");
    for file in ["on-demand-node-1797586860", "k3s.zip", "db", "talos.tar.gz"] {
        etcd.delete("/r/").await;
        etcd.put("/r/namespaces/shop", "new").await;
        assert!(etcd.run(&format!("kubectl etcd usage {file}")).contains("/r/pods/"));
        assert_eq!(etcd.run(&format!("kubectl etcd get {file} /r/early --at 5")), "old");
        assert!(etcd.run(&format!("kubectl etcd diff {file} --at 5")).contains("deleted /r/early"));
        assert!(etcd.run(&format!("kubectl etcd diff --from {file} /r/")).contains("2 deleted, 1 changed"));
        etcd.run(&format!(
            "kubectl etcd restore --from {file} --match '**/shop' --match '**/shop/*' --only-missing --yes"
        ));
        etcd.run(&format!("{} --yes", etcd.rows(&format!("{file} --deletes"))[0]["undo"].as_str().unwrap()));
        let state = etcd
            .state()
            .await
            .into_iter()
            .map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii()));
        assert_eq!(
            Vec::from_iter(state),
            ["/r/early=old", "/r/namespaces/shop=new", "/r/pods/shop/a=old"],
            "{file}"
        );
    }
    etcd.fails("kubectl etcd history cut.db", "cut short");
    etcd.fails("kubectl etcd undo k3s.zip 6", "--from");

    for n in 0..5 {
        etcd.put(format!("/users/{n}"), "").await;
    }
    etcd.delete("/users/").await;
    etcd.save("later.db");
    let rows = etcd.rows("later.db --deletes");
    assert!(rows[0]["advice"].is_null(), "{rows:?}");
    assert!(rows.last().unwrap()["advice"].as_str().unwrap().contains("other absent keys"), "{rows:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_while_the_file_is_opened_is_left_alone() {
    let etcd = Etcd::start("3.6", &[]).await;
    etcd.put("/a", "old").await;
    etcd.save("old.db");
    // The plugin has connected once it opens the pipe for the private keys.
    let put = format!("{} put /a later", etcd.server.beside("etcdctl").display());
    etcd.run(&format!(
        "mkfifo keys; {{ {put} >&2; }} >keys & kubectl etcd restore --from old.db -i keys --match /a --yes"
    ));
    assert_eq!(etcd.state().await[&b"/a"[..]], b"later");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_under_a_retired_encryption_key_return_only_on_request() {
    let etcd = Etcd::start("3.6", &[]).await;
    for name in ["a", "b"] {
        etcd.put(format!("/registry/secrets/ns/{name}"), "k8s:enc:aescbc:v1:old:bytes").await;
    }
    let undo = format!("kubectl etcd undo {}", etcd.delete("/registry/secrets/ns/a").await);
    etcd.run(&format!("{undo} --dry-run"));
    for rewritten in ["k8s:enc:aescbc:v1:new:bytes", "plain"] {
        etcd.put("/registry/secrets/ns/b", rewritten).await;
        etcd.fails(&format!("{undo} --yes"), "k8s:enc:aescbc:v1:old");
    }
    assert!(etcd.run(&format!("{undo} --yes --allow-old-encryption-key")).contains("1 key returned"));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctls_flags_reach_an_etcd_with_mtls_and_a_login_and_its_file_stays_out_of_an_open_one() {
    let mut etcd = Etcd::start("3.6", &["--bcrypt-cost=4"]).await;
    etcd.put("/a", "old").await;
    let accident = etcd.delete("/a").await;
    etcd.client.user_add("root", "pass:word", None).await.unwrap();
    etcd.client.user_grant_role("root", "root").await.unwrap();
    etcd.client.auth_enable().await.unwrap();
    etcd.run(&format!(
        "{} snapshot save --user root:pass:word auth.db",
        etcd.server.beside("etcdctl").display()
    ));
    etcd.server.terminate();
    etcd.server.end().await;
    let ca = Ca::new("etcd");
    let pair = ca.sign(&["127.0.0.1"]);
    for (file, text) in [("ca.crt", ca.pem()), ("tls.crt", pair.certificate), ("tls.key", pair.key)] {
        fs::write(etcd.server.dir().join(file), text).unwrap();
    }
    etcd.server.speak_tls();
    etcd.server.spawn("existing", &etcd.server.itself());
    etcd.server.until_logged("serving client traffic securely").await;

    let tls = "--cacert ca.crt --cert tls.crt --key tls.key";
    etcd.fails("kubectl etcd history", "--cacert");
    etcd.fails(&format!("kubectl etcd history {tls} --user root:wrong"), "authentication failed");
    etcd.fails("kubectl etcd history --insecure-transport=false", "unknown CA. --cacert must have");
    let by_system = "kubectl etcd history --insecure-transport=false --cert tls.crt --key tls.key";
    etcd.run(&format!("export SSL_CERT_FILE=ca.crt; {by_system} --user root:pass:word"));
    let history = etcd.run(&format!("kubectl etcd history {tls} --user root:pass:word --deletes"));
    assert!(!history.contains("pass"), "{history}");
    let undo = history.lines().find_map(|line| line.strip_prefix("  undo: ")).unwrap();
    assert!(undo.ends_with(&accident.to_string()));
    etcd.run(&format!("export ETCDCTL_PASSWORD=pass:word; {undo} --yes"));
    let variables = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true ETCDCTL_CERT=tls.crt ETCDCTL_KEY=tls.key ETCDCTL_USER=root:pass:word";
    let got = etcd.output(&format!("export {variables}; kubectl etcd get /a"));
    assert!(
        got.stdout == b"old" && String::from_utf8_lossy(&got.stderr).contains("from the ETCDCTL_* variables"),
        "{got:?}"
    );

    let open = Etcd::start("3.6", &[]).await;
    let restore = format!(
        "kubectl etcd restore --from {}/auth.db --at 2 --match /a --yes",
        etcd.server.dir().display()
    );
    open.fails(&restore, "is from a cluster with authentication");
    open.run(&format!("{restore} --plaintext"));
}
