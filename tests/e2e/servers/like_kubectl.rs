//! The plugin and the real kubectl get the same files and variables. They must reach the API server as the same user, by the same way.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    time::Duration,
};

use etcd_operator_kubernetes::client::connect::ApiServer;
use etcd_operator_testbed::layout;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::json;

use etcd_operator_test_support::{
    access::{World, base64, id_token, kubeconfig},
    certificates::Pair,
    program,
};

const PLUGIN: &str = "kubectl-etcd";
const CONFIG: &str = ".kube/config";
const LOCAL: &str = "server: 'https://127.0.0.1:$PORT', certificate-authority-data: $CA";
const V1: &str = "apiVersion: client.authentication.k8s.io/v1";

/// Has both programs list the clusters, each with a new copy of the kubeconfig. Returns the plugin's stderr.
async fn both(world: &World, config: impl AsRef<[u8]>, variables: &str, expected: &str) -> String {
    let config = config.as_ref();
    let (kubectl, plugin) = (layout::cache_dir().join("bin/kubectl"), program(PLUGIN));
    assert!(kubectl.is_file(), "{} is missing: run tests/testbed/build", kubectl.display());
    let mut said = String::new();
    for (program, arguments) in [(&kubectl, &["get", "etcdclusters"][..]), (&plugin, &["status"])] {
        world.write(CONFIG, String::from_utf8_lossy(config));
        if str::from_utf8(config).is_err() {
            fs::write(world.path(CONFIG), config).unwrap();
        }
        let output = world.command(program, variables).args(arguments).output().await.unwrap();
        said = String::from_utf8(output.stderr).unwrap();
        let input = String::from_utf8_lossy(config);
        assert_eq!(
            world.outcome(),
            expected,
            "{} with {variables:?} and\n{input}\nsaid: {said}",
            program.display()
        );
    }
    said
}

fn named(world: &World, name: &str, certificate: &str) {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
    world.clients.lock().unwrap().insert(der.to_vec(), name.to_owned());
}

/// An exec plugin that runs this script.
fn script(world: &World, text: &str) {
    world.write(".kube/bin/login", format!("#!/bin/sh\n{text}\n"));
    fs::set_permissions(world.path(".kube/bin/login"), fs::Permissions::from_mode(0o755)).unwrap();
}

fn credential(status: &serde_json::Value) -> String {
    json!({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status})
        .to_string()
}

#[tokio::test]
async fn the_same_proxy_is_chosen() {
    let world = World::new().await;
    for (host, proxy_url, variables, way) in [
        ("0.0.0.0", "", "HTTPS_PROXY=;https_proxy=$PROXY", ", by CONNECT 0.0.0.0"),
        ("0.0.0.0", "", "HTTPS_PROXY=http://a%5Cb:p@s@$PROXY/", ", by CONNECT 0.0.0.0 as a\\b:p@s"),
        ("0.0.0.0", "", "HTTPS_PROXY=https://$PROXY", ", by TLS CONNECT 0.0.0.0"),
        ("0.0.0.0", "", "HTTPS_PROXY=socks5://a:1@$PROXY", ", by SOCKS 0.0.0.0 as a:1"),
        ("LOCALHOST", "", "HTTPS_PROXY=socks5h://$PROXY", ", by SOCKS LOCALHOST"),
        ("0.0.0.0", "", "HTTP_PROXY=$PROXY;ALL_PROXY=$PROXY", ""),
        ("0.0.0.0", "", "HTTPS_PROXY=$PROXY;NO_PROXY=*", ""),
        ("0.0.0.0", "", "HTTPS_PROXY=$PROXY;NO_PROXY=;no_proxy=x,, 0.0.0.0/8", ""),
        ("0.0.0.0", "", "HTTPS_PROXY=$PROXY;NO_PROXY=0.0.0.0:$PORT", ""),
        ("0.0.0.0", "", "HTTPS_PROXY=$PROXY;NO_PROXY=127.0.0.1,0.0.0.0:443", ", by CONNECT 0.0.0.0"),
        ("LOCALHOST", "", "HTTPS_PROXY=$PROXY;NO_PROXY=localhost", ""),
        ("0.0.0.0", "", "HTTPS_PROXY=$PROXY/", ", by CONNECT 0.0.0.0"),
        ("0.0.0.0", "", "HTTPS_PROXY=http://a^b:ä@$PROXY ;NO_PROXY=*", ""),
        ("localhost", "", "HTTPS_PROXY=$PROXY", ""),
        ("127.0.0.1", "", "HTTPS_PROXY=$PROXY", ""),
        ("127.0.0.1", "http://$PROXY", "HTTPS_PROXY=b:2@$PROXY;NO_PROXY=*", ", by CONNECT 127.0.0.1"),
        ("127.0.0.1", "socks5://$PROXY", "", ", by SOCKS 127.0.0.1"),
    ] {
        let cluster = format!("{}, proxy-url: '{proxy_url}'", LOCAL.replace("127.0.0.1", host));
        both(&world, kubeconfig(&cluster, "token: t"), variables, &format!("ns Bearer t{way}")).await;
    }
}

#[tokio::test]
async fn an_error_names_its_cause_and_no_secret() {
    let world = World::new().await;
    script(&world, r#"echo '{"status": {"token": "s3cret"}'; echo Log in first >&2; exit $1"#);
    let exec = |settings: &str| format!("exec: {{{V1}, interactiveMode: Never, {settings}}}");
    let expired = "auth-provider: {name: oidc, config: {idp-issuer-url: 'https://localhost:$PORT/issuer', \
                   idp-certificate-authority-data: $CA, client-id: public, refresh-token: s3cret}}";
    for (user, cause) in [
        ("token: s3cret, ]", ".kube/config"),
        ("as-groups: s3cret", "wrong type"),
        (r#"token: "s3cret\nx""#, "control character"),
        ("client-certificate: ../ca.crt, client-key: ../ca.crt", "the client certificate"),
        (&exec("command: missing, installHint: Ask Jane"), "Ask Jane"),
        (&exec("command: bin/login, args: ['0']"), "printed no ExecCredential"),
        (&exec("command: bin/login, args: ['1'], env: [{name: KEY, value: s3cret}]"), "Log in first"),
        (expired, "invalid_grant: the session has ended"),
    ] {
        let said = both(&world, kubeconfig(LOCAL, user), "", "nothing").await;
        assert!(said.contains(cause) && !said.contains("s3cret"), "{said}");
    }
    for (url, outcome, cause) in [
        (
            "http://a:wrong@$PROXY",
            "nothing, by CONNECT 127.0.0.1 as a:wrong",
            "proxy $PROXY does not connect to 127.0.0.1:",
        ),
        ("ftp://a:wrong@$PROXY", "nothing", "proxy-url"),
    ] {
        let said =
            both(&world, kubeconfig(&format!("{LOCAL}, proxy-url: '{url}'"), "token: t"), "", outcome).await;
        assert!(said.contains(&world.fill(cause)) && !said.contains("wrong"), "{said}");
    }
}

#[tokio::test]
async fn the_same_kubeconfigs_work() {
    let world = World::new().await;
    world.write(".kube/token", "from-file\r\n");
    let (v3, v1) = (world.ca.sign(&[]), include_str!("../../fixtures/v1.pem"));
    named(&world, "v3", &v3.certificate);
    named(&world, "v1", v1);
    world.write(".kube/v1.pem", v1);
    let inline =
        format!("client-certificate-data: {}, client-key-data: {}", base64(&v3.certificate), base64(&v3.key));
    for (user, expected) in [
        ("tokenFile: token", "ns Bearer from-file"),
        ("token: old, tokenFile: token", "ns Bearer from-file"),
        ("token: t, tokenFile: /dev/null", "ns Bearer t"),
        (
            "token: '', tokenFile: token, client-certificate: '', client-key-data: '', as: '', exec: null",
            "ns Bearer from-file",
        ),
        ("token: first, token: t, as: jane, unknown: 1", "ns Bearer t jane"),
        (&inline, "ns v3"),
        ("client-certificate: v1.pem, client-key: v1.pem, token: t", "ns Bearer t v1"),
        (&format!("{inline}, exec: {{{V1}, command: missing, interactiveMode: Never}}"), "ns v3"),
    ] {
        both(&world, kubeconfig(LOCAL, user), "", expected).await;
    }
    let ca = world.fill("$CA");
    let wrapped = format!(
        "server: 'https://localhost:$PORT', certificate-authority-data: \"{}\\n{}\\n\"",
        &ca[..64],
        &ca[64..]
    );
    for (cluster, expected) in [
        (wrapped.as_str(), "ns Bearer t"),
        (
            "server: 'https://localhost:$PORT/', certificate-authority: ../ca.crt, certificate-authority-data: ''",
            "ns Bearer t",
        ),
        (
            "server: 'https://localhost:$PORT/k8s/c-1', insecure-skip-tls-verify: true, proxy-url: ''",
            "/k8s/c-1 ns Bearer t",
        ),
        ("server: 'localhost:$PORT'", "ns"),
        (&format!("{LOCAL}, tls-server-name: '', extensions: [{{name: x}}]"), "ns Bearer t"),
        (&format!("{LOCAL}, tls-server-name: api.test"), "ns Bearer t"),
        (&format!("{LOCAL}, tls-server-name: other.test"), "nothing"),
        ("server: 'https://localhost:$PORT'", "nothing"),
    ] {
        both(&world, kubeconfig(cluster, "token: t"), "", expected).await;
    }
}

#[tokio::test]
async fn a_kubeconfig_works_as_editors_and_windows_save_it() {
    let world = World::new().await;
    let plain = world.fill(&kubeconfig(LOCAL, "token: t"));
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let json: serde_json::Value = serde_saphyr::from_str(&plain).unwrap();
    let many = String::from_iter((0..12_000).map(|n| format!("{{name: c{n}, context: {{cluster: k, user: u, namespace: ns, a: b, c: d, e: f, g: h, i: j, k: l}}}}, ")));
    for config in [
        plain.replace("contexts: [", &format!("contexts: [{many}")).into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.clone().into_bytes(),
        format!("{json:#}").replace("  ", "\t").into_bytes(),
        format!("---\nshared: &shared {{token: t}}\n{}", kubeconfig(LOCAL, "<<: *shared")).into_bytes(),
        plain
            .replace("users: [", "users: [{name: unused, user: {auth-provider: {}}}, {user: {}}, ")
            .into_bytes(),
        plain.replace("contexts: [", "contexts: [{name: half, context: {user: x}}, ").into_bytes(),
    ] {
        both(&world, config, "KUBECONFIG=", "ns Bearer t").await;
    }
    both(&world, plain.replace("namespace: ns", "namespace: ''"), "", "default Bearer t").await;
}

#[tokio::test]
async fn the_flags_work_the_same() {
    let world = World::new().await;
    let config = kubeconfig(LOCAL, "token: t, as: jane");
    world.write(
        CONFIG,
        config.replace("contexts: [", "contexts: [{name: b, context: {cluster: k, user: 'no'}}, "),
    );
    world.write("other", kubeconfig(LOCAL, "token: other"));
    let programs =
        [(layout::cache_dir().join("bin/kubectl"), "get etcdclusters"), (program(PLUGIN), "status")];
    for (flags, expected) in [
        ("--kubeconfig $HOME/other -n shop", "shop Bearer other"),
        ("--kubeconfig $HOME/missing", "nothing"),
        ("--context b", "default Bearer t jane"),
        ("--context missing", "nothing"),
        ("--as joe --as-group a --as-group=b --as-uid 7", "ns Bearer t joe"),
        ("--as= --as-group a --request-timeout 30", "ns Bearer t jane"),
        ("--request-timeout=1m0.5s", "ns Bearer t jane"),
        ("--request-timeout=1d", "nothing"),
    ] {
        for (program, verb) in &programs {
            world
                .command(program, "")
                .args(world.fill(&format!("{verb} {flags}")).split(' '))
                .output()
                .await
                .unwrap();
            assert_eq!(world.outcome(), expected, "{verb} {flags}");
        }
    }
}

#[tokio::test]
async fn a_server_certificate_that_is_its_own_ca_works_the_same() {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut server = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    // As `openssl req -x509` makes it.
    server.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = server.self_signed(&key).unwrap().pem();
    let world = World::serving(Pair { certificate: certificate.clone(), key: key.serialize_pem() }).await;
    world.write(".kube/server.crt", certificate);
    let config =
        kubeconfig("server: 'https://localhost:$PORT', certificate-authority: server.crt", "token: t");
    both(&world, config, "", "ns Bearer t").await;
    let said = both(&world, kubeconfig(LOCAL, "token: t"), "", "nothing").await;
    assert!(said.contains("cannot verify the server"), "{said}");
}

#[tokio::test]
async fn a_list_of_kubeconfigs_is_merged_the_same() {
    let world = World::new().await;
    world.write("empty", "");
    world.write("first/token", "first");
    world.write(
        "first/config",
        "current-context: ''\nclusters: null\nusers: [{name: 'no', user: {tokenFile: token}}]",
    );
    world.write("last", "current-context: other");
    let list = "KUBECONFIG=:$HOME/missing:$HOME/empty:$HOME/first/config:$HOME/.kube/config:$HOME/last:";
    both(&world, kubeconfig(LOCAL, "token: second"), list, "ns Bearer first").await;
}

#[tokio::test]
async fn an_exec_plugin_gets_and_gives_the_same() {
    let world = World::new().await;
    let Pair { certificate, key } = world.ca.sign(&[]);
    named(&world, "jane", &certificate);
    let status = json!({"token": "t", "clientCertificateData": certificate, "clientKeyData": key});
    world.write("credential", credential(&status));
    script(
        &world,
        r#"echo Open the browser >&2; echo "$# $1 [${EMPTY-unset}] $KUBERNETES_EXEC_INFO" >>$HOME/calls; cat $HOME/credential"#,
    );
    let exec = format!(
        "exec: {{{V1}, command: ./bin/login, args: ['a b', ''], env: [{{name: EMPTY, value: ''}}], \
             interactiveMode: IfAvailable, provideClusterInfo: true}}"
    );
    let cluster =
        format!("{LOCAL}, extensions: [{{name: client.authentication.k8s.io/exec, extension: {{size: 1}}}}]");
    let said = both(&world, kubeconfig(&cluster, &exec), "", "ns Bearer t jane").await;
    assert!(said.contains("Open the browser"), "{said}");
    let calls = fs::read_to_string(world.path("calls")).unwrap();
    let calls: Vec<_> = calls.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(calls.len(), 2, "each program runs it once: {calls:?}");
    for call in calls {
        let info: serde_json::Value = serde_json::from_str(call.strip_prefix("2 a b [] ").unwrap()).unwrap();
        let cluster = json!({"server": world.fill("https://127.0.0.1:$PORT"), "config": {"size": 1},
                "certificate-authority-data": world.fill("$CA")});
        assert_eq!(info["spec"], json!({"interactive": false, "cluster": cluster}));
    }
}

#[tokio::test]
async fn an_exec_plugin_prompts_on_a_terminal() {
    let world = World::new().await;
    script(
        &world,
        &format!("echo Password: >&2; read word; echo '{}'", credential(&json!({"token": "'$word'"}))),
    );
    let exec = "exec: {apiVersion: client.authentication.k8s.io/v1, command: bin/login, interactiveMode: '', env: null}";
    world.write(CONFIG, kubeconfig(LOCAL, exec));
    let on_terminal = format!("echo typed | script -qec '{} status' /dev/null", program(PLUGIN).display());
    let output = world.command("sh", "").args(["-c", &on_terminal]).output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("Password:"), "{output:?}");
    assert_eq!(world.outcome(), "ns Bearer typed");
}

#[tokio::test]
async fn a_running_client_runs_the_exec_plugin_again_only_when_its_credentials_end() {
    let world = World::new().await;
    script(&world, &world.fill("echo >>$HOME/calls; cat $HOME/credential"));
    world.write(CONFIG, kubeconfig(LOCAL, &format!("exec: {{{V1}, command: bin/login}}")));
    let next = |status| world.write("credential", credential(&status));
    next(json!({"token": "revoked"}));
    let client = ApiServer::load(Some(&world.path(CONFIG)), None).unwrap().log_in().await.unwrap().build();
    let list = async || {
        let _ = client.request_text(http::Request::get("/apis/etcdclusters").body(Vec::new()).unwrap()).await;
        world.outcome()
    };

    let Pair { certificate, key } = world.ca.sign(&[]);
    named(&world, "expired", &certificate);
    let past = "2020-01-01T00:00:00Z";
    next(json!({"clientCertificateData": certificate, "clientKeyData": key, "expirationTimestamp": past}));
    assert_eq!([list().await, list().await], ["all Bearer revoked", "all expired"]);

    next(json!({"token": "new", "clientCertificateData": "", "clientKeyData": ""}));
    world.write("calls", "");
    assert_eq!([list().await, list().await], ["all Bearer new"; 2]);
    assert_eq!(fs::read_to_string(world.path("calls")).unwrap().len(), 1);
}

/// The service account's files are in a mount namespace of the process's own.
#[tokio::test]
async fn in_a_pod_the_operator_follows_a_rotated_token_and_uses_no_proxy() {
    let script = r#"mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io &&
        ln -s ~ /var/run/secrets/kubernetes.io/serviceaccount && exec "$@""#;
    let world = World::new().await;
    world.write("token", "revoked");
    world.write("namespace", "ns");
    let variables = "KUBERNETES_SERVICE_HOST=0.0.0.0;KUBERNETES_SERVICE_PORT=$PORT;HTTPS_PROXY=$PROXY";
    let mut command = world.command("unshare", variables);
    command.args(["--map-root-user", "--mount", "sh", "-c", script, "sh"]).arg(program("etcd-operator"));
    let flags = ["--metrics-bind-address=0", "--health-probe-bind-address=0", "--leader-elect=false"];
    let _operator = command.args(flags).spawn().unwrap();
    let mut log = world.log.subscribe();
    for expected in ["all Bearer revoked", "all Bearer rotated"] {
        let seen = log.wait_for(|log| log.lists.iter().any(|list| list == expected));
        assert!(tokio::time::timeout(Duration::from_secs(120), seen).await.is_ok(), "{expected}");
        world.write("token", "rotated");
    }
    assert!(log.borrow().proxied.is_empty());
}

fn oidc(settings: &str) -> String {
    kubeconfig(
        LOCAL,
        &format!(
            "auth-provider: {{name: oidc, config: {{idp-certificate-authority-data: $CA, {settings}}}}}"
        ),
    )
}

#[tokio::test]
async fn oidc_tokens_are_refreshed_the_same() {
    let world = World::new().await;
    let (old, valid, new) =
        (id_token("old", 1000), id_token("valid", 4_000_000_000), id_token("new", 4_000_000_000));
    let issuer = "idp-issuer-url: 'https://0.0.0.0:$PORT/issuer/'";
    let new = format!("ns Bearer {new}");
    for (settings, variables, expected) in [
        (
            format!("{issuer}, client-id: public, refresh-token: r0, id-token: {valid}"),
            "",
            format!("ns Bearer {valid}"),
        ),
        (
            format!("{issuer}, client-id: header, client-secret: s+/, refresh-token: r0, id-token: {old}"),
            "",
            new.clone(),
        ),
        (
            format!("{issuer}, client-id: form, client-secret: s+/, refresh-token: r0, id-token: ''"),
            "",
            new.clone(),
        ),
        (
            format!("{issuer}, client-id: public, refresh-token: r0"),
            "HTTPS_PROXY=$PROXY",
            format!("{new}, by CONNECT 0.0.0.0"),
        ),
    ] {
        both(&world, oidc(&settings), variables, &expected).await;
    }
}

#[tokio::test]
async fn refreshed_tokens_are_saved_where_the_user_is_defined_and_kubectl_goes_on_with_them() {
    let world = World::new().await;
    let settings =
        "idp-issuer-url: 'https://localhost:$PORT/issuer', client-id: public, refresh-token: r0, note: '010'";
    world.write("first", "current-context: c\n");
    world.write("real", oidc(settings));
    fs::set_permissions(world.path("real"), fs::Permissions::from_mode(0o640)).unwrap();
    symlink(world.path("real"), world.path("link")).unwrap();
    let list = "KUBECONFIG=$HOME/first:$HOME/link";
    let read = |name: &str| fs::read_to_string(world.path(name)).unwrap();
    let mut expected: serde_json::Value = serde_saphyr::from_str(&read("real")).unwrap();
    let token = id_token("new", 4_000_000_000);
    expected["users"][0]["user"]["auth-provider"]["config"]["id-token"] = json!(token);
    expected["users"][0]["user"]["auth-provider"]["config"]["refresh-token"] = json!("r1");

    world.command(program(PLUGIN), list).arg("status").output().await.unwrap();
    assert_eq!(serde_saphyr::from_str::<serde_json::Value>(&read("real")).unwrap(), expected);
    assert_eq!(read("first"), "current-context: c\n");
    assert_eq!(fs::metadata(world.path("real")).unwrap().permissions().mode() & 0o777, 0o640);
    assert!(world.path("link").is_symlink() && !world.path("link.lock").exists());
    // The issuer starts again at r0, so a second refresh would fail.
    assert_eq!(world.outcome(), format!("ns Bearer {token}"));
    both(&world, "", list, &format!("ns Bearer {token}")).await;
}
