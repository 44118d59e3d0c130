//! The plugin and the real kubectl get the same files and variables. They must reach the API server as the same user, by the same way.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
};

use etcd_operator_access::Access;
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
async fn the_proxy_variables_choose_the_same_way() {
    let world = World::new().await;
    for (server, variables, forwarder) in [
        ("https://0.0.0.0", "HTTPS_PROXY=http://$PROXY", "CONNECT 0.0.0.0"),
        ("https://0.0.0.0", "HTTPS_PROXY=http://$PROXY;NO_PROXY=*", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=;https_proxy=$PROXY", "CONNECT 0.0.0.0"),
        ("https://0.0.0.0", "HTTPS_PROXY=a:1@$PROXY;https_proxy=b:2@$PROXY", "CONNECT 0.0.0.0 as a:1"),
        (
            "https://0.0.0.0",
            "HTTPS_PROXY=http://corp%5Cme:p@s%3As@$PROXY/",
            "CONNECT 0.0.0.0 as corp\\me:p@s:s",
        ),
        ("https://0.0.0.0", "HTTPS_PROXY=https://$PROXY", "TLS CONNECT 0.0.0.0"),
        ("https://0.0.0.0", "HTTPS_PROXY=socks5://a:1@$PROXY", "SOCKS 0.0.0.0 as a:1"),
        ("https://0.0.0.0", "HTTPS_PROXY=;https_proxy=", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=http://$PROXY:port;NO_PROXY=*", ""),
        ("https://0.0.0.0", "HTTP_PROXY=$PROXY;ALL_PROXY=$PROXY", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=$PROXY;NO_PROXY=;no_proxy=x, 0.0.0.0/8", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=$PROXY;NO_PROXY=000.0.0.0/8", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=$PROXY;NO_PROXY=127.0.0.1,10.0.0.0/8;no_proxy=*", "CONNECT 0.0.0.0"),
        ("https://0.0.0.0", "HTTPS_PROXY=$PROXY;NO_PROXY=0.0.0.0:$PORT", ""),
        ("https://0.0.0.0", "HTTPS_PROXY=$PROXY;NO_PROXY=0.0.0.0:443,[,/", "CONNECT 0.0.0.0"),
        ("https://LOCALHOST", "HTTPS_PROXY=$PROXY;NO_PROXY=localhost", ""),
        ("https://LOCALHOST", "HTTPS_PROXY=$PROXY;NO_PROXY=.localhost,host,127.0.0.0/8", "CONNECT LOCALHOST"),
        ("https://LOCALHOST", "HTTPS_PROXY=socks5h://$PROXY", "SOCKS LOCALHOST"),
        ("https://localhost", "HTTPS_PROXY=$PROXY", ""),
        ("https://127.0.0.1", "HTTPS_PROXY=$PROXY", ""),
        ("http://0.0.0.0", "HTTPS_PROXY=$PROXY", ""),
        ("http://0.0.0.0", "http_proxy=a:1@$PROXY", "GET 0.0.0.0 as a:1"),
    ] {
        let config =
            kubeconfig(&format!("server: '{server}:$PORT', certificate-authority-data: $CA"), "token: t");
        let who = if server.starts_with("https") { "ns Bearer t" } else { "ns" };
        let expected = if forwarder.is_empty() { who.to_owned() } else { format!("{who}, by {forwarder}") };
        both(&world, config, variables, &expected).await;
    }
}

#[tokio::test]
async fn proxy_url_beats_the_variables_and_a_refusal_names_the_proxy_without_its_password() {
    let world = World::new().await;
    let config = |url: &str| kubeconfig(&format!("{LOCAL}, proxy-url: '{url}'"), "token: t");
    for (url, forwarder) in [
        ("http://$PROXY", "CONNECT 127.0.0.1"),
        ("https://a:1@$PROXY", "TLS CONNECT 127.0.0.1 as a:1"),
        ("socks5://$PROXY", "SOCKS 127.0.0.1"),
        ("socks5://a:%401@$PROXY", "SOCKS 127.0.0.1 as a:@1"),
    ] {
        both(
            &world,
            config(url),
            "HTTPS_PROXY=b:2@$PROXY;NO_PROXY=*",
            &format!("ns Bearer t, by {forwarder}"),
        )
        .await;
    }
    let said =
        both(&world, config("http://a:wrong@$PROXY"), "", "nothing, by CONNECT 127.0.0.1 as a:wrong").await;
    assert!(said.contains(&world.fill("proxy $PROXY (from proxy-url): it answered 407")), "{said}");
    assert!(!said.contains("wrong"), "{said}");
    let said = both(&world, config("ftp://a:s3cret@$PROXY"), "", "nothing").await;
    assert!(said.contains("proxy-url") && !said.contains("s3cret"), "{said}");
}

#[tokio::test]
async fn the_same_kubeconfigs_work() {
    let world = World::new().await;
    world.write(".kube/token", "from-file\r\n");
    world.write(
        "bundle.crt",
        format!("# Ours\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n{}", world.ca.pem()),
    );
    let (v3, v1) = (world.ca.sign(&[]), include_str!("../../fixtures/v1.pem"));
    named(&world, "v3", &v3.certificate);
    named(&world, "v1", v1);
    world.write(".kube/v1.pem", v1);
    let inline =
        format!("client-certificate-data: {}, client-key-data: {}", base64(&v3.certificate), base64(&v3.key));
    for (user, expected) in [
        ("tokenFile: token", "ns Bearer from-file"),
        ("token: old, tokenFile: token", "ns Bearer from-file"),
        (
            "token: '', tokenFile: token, client-certificate: '', client-key-data: '', as: '', exec: null",
            "ns Bearer from-file",
        ),
        ("token: first, token: t, as: jane, unknown: 1", "ns Bearer t jane"),
        ("token: t, client-key: v1.pem", "ns Bearer t"),
        ("username: a, password: b", "ns Basic YTpi"),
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
            "server: 'https://localhost:$PORT/', certificate-authority: ../bundle.crt, certificate-authority-data: ''",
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
    let plain = kubeconfig(LOCAL, "token: t");
    let utf16: Vec<u8> =
        format!("\u{feff}{}", world.fill(&plain)).encode_utf16().flat_map(u16::to_le_bytes).collect();
    both(&world, utf16, "", "ns Bearer t").await;
    both(&world, format!("\u{feff}{}", plain.replace('\n', "\r\n")), "KUBECONFIG=", "ns Bearer t").await;
    both(&world, plain.replace("namespace: ns", "namespace: ''"), "", "default Bearer t").await;
    both(
        &world,
        format!("shared: &shared {{token: t}}\n{}", kubeconfig(LOCAL, "<<: *shared")),
        "",
        "ns Bearer t",
    )
    .await;
    both(
        &world,
        plain.replace("contexts: [", "contexts: [{name: half, context: {user: x}}, "),
        "",
        "ns Bearer t",
    )
    .await;

    let said = both(&world, plain.replace("token: t", "token: s3cret, ]"), "", "nothing").await;
    assert!(said.contains(".kube/config") && !said.contains("s3cret"), "{said}");
    let said =
        both(&world, kubeconfig(LOCAL, "client-certificate: v1.pem, client-key: ../ca.crt"), "", "nothing")
            .await;
    assert!(said.contains("the client certificate") && said.contains("key"), "{said}");
}

#[tokio::test]
async fn the_flags_for_impersonation_and_timeouts_work_the_same() {
    let world = World::new().await;
    world.write(CONFIG, kubeconfig(LOCAL, "token: t, as: jane"));
    let programs =
        [(layout::cache_dir().join("bin/kubectl"), "get etcdclusters"), (program(PLUGIN), "status")];
    for (flags, expected) in [
        ("--as joe --as-group a --as-group=b --as-uid 7", "ns Bearer t joe"),
        ("--as= --as-group a", "ns Bearer t jane"),
        ("--request-timeout 30", "ns Bearer t jane"),
        ("--request-timeout=0", "ns Bearer t jane"),
        ("--request-timeout=1m0.5s", "ns Bearer t jane"),
        ("--request-timeout=1d", "nothing"),
    ] {
        for (program, verb) in &programs {
            world.command(program, "").args(verb.split(' ').chain(flags.split(' '))).output().await.unwrap();
            assert_eq!(world.outcome(), expected, "{verb} {flags}");
        }
    }
}

#[tokio::test]
async fn a_self_signed_server_and_a_client_key_on_p521_work_the_same() {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut server = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    // As `openssl req -x509` makes it.
    server.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = server.self_signed(&key).unwrap().pem();
    let world = World::serving(Pair { certificate: certificate.clone(), key: key.serialize_pem() }).await;
    world.write(".kube/server.crt", certificate);
    world.write(".kube/p521.pem", include_str!("../../fixtures/p521.pem"));
    named(&world, "P-521", include_str!("../../fixtures/p521.pem"));
    let user = "client-certificate: p521.pem, client-key: p521.pem";
    let config = kubeconfig("server: 'https://localhost:$PORT', certificate-authority: server.crt", user);
    both(&world, config, "", "ns P-521").await;
    let said = both(&world, kubeconfig(LOCAL, user), "", "nothing").await;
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
    let pair = world.ca.sign(&[]);
    named(&world, "short-lived", &pair.certificate);
    let status = json!({"token": "t", "clientCertificateData": pair.certificate, "clientKeyData": pair.key});
    world.write("credential", credential(&status));
    script(
        &world,
        r#"echo "$# $1 [${EMPTY-unset}] $KUBERNETES_EXEC_INFO" >>$HOME/calls; cat $HOME/credential"#,
    );
    let exec = format!(
        "exec: {{{V1}, command: ./bin/login, args: ['a b', ''], env: [{{name: EMPTY, value: ''}}], \
             interactiveMode: IfAvailable, provideClusterInfo: true}}"
    );
    let cluster =
        format!("{LOCAL}, extensions: [{{name: client.authentication.k8s.io/exec, extension: {{size: 1}}}}]");
    both(&world, kubeconfig(&cluster, &exec), "", "ns Bearer t short-lived").await;
    let calls = fs::read_to_string(world.path("calls")).unwrap();
    let calls: Vec<_> = calls.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(calls.len(), 2, "each program runs it once: {calls:?}");
    for call in calls {
        let info: serde_json::Value = serde_json::from_str(call.strip_prefix("2 a b [] ").unwrap()).unwrap();
        let cluster = json!({"server": world.fill("https://127.0.0.1:$PORT"), "config": {"size": 1},
                "certificate-authority-data": world.fill("$CA")});
        assert_eq!(info["spec"], json!({"interactive": false, "cluster": cluster}));
    }

    let exec = "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: missing, installHint: Ask Jane, \
                    interactiveMode: '', env: null, args: null, provideClusterInfo: null}";
    let said = both(&world, kubeconfig(LOCAL, exec), "", "nothing").await;
    assert!(said.contains("exec plugin missing cannot be started") && said.contains("Ask Jane"), "{said}");
}

#[tokio::test]
async fn a_running_client_renews_a_refused_token_and_an_expired_certificate() {
    let world = World::new().await;
    script(&world, "cat $HOME/credential");
    world.write(
        CONFIG,
        kubeconfig(LOCAL, &format!("exec: {{{V1}, command: sh, args: [$HOME/.kube/bin/login]}}")),
    );
    world.write("credential", credential(&json!({"token": "revoked"})));
    let client = Access::open(Some(&world.path(CONFIG)), None).await.unwrap().builder().unwrap().build();
    for name in ["unused", "first", "second"] {
        let pair = world.ca.sign(&[]);
        named(&world, name, &pair.certificate);
        let status = json!({"clientCertificateData": pair.certificate, "clientKeyData": pair.key,
                "expirationTimestamp": "2020-01-01T00:00:00Z"});
        world.write("credential", credential(&status));
        let answer =
            client.request_text(http::Request::get("/apis/etcdclusters").body(Vec::new()).unwrap()).await;
        assert_eq!(answer.is_ok(), name != "unused", "{answer:?}");
    }
    assert_eq!(world.log.borrow().lists, ["all Bearer revoked", "all first", "all second"]);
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
        (
            format!("{}, client-id: public, refresh-token: r0", issuer.replace("/issuer/", "/moved")),
            "",
            new.clone(),
        ),
    ] {
        both(&world, oidc(&settings), variables, &expected).await;
    }
    let said =
        both(&world, oidc(&format!("{issuer}, client-id: public, refresh-token: used-up")), "", "nothing")
            .await;
    assert!(said.contains("invalid_grant: the session has ended") && !said.contains("used-up"), "{said}");
    let said =
        both(&world, oidc(&format!("{issuer}, client-id: public, id-token: {old}")), "", "nothing").await;
    assert!(said.contains("no refresh-token"), "{said}");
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
    let mut expected: serde_json::Value = serde_yaml_ng::from_str(&read("real")).unwrap();
    let token = id_token("new", 4_000_000_000);
    expected["users"][0]["user"]["auth-provider"]["config"]["id-token"] = json!(token);
    expected["users"][0]["user"]["auth-provider"]["config"]["refresh-token"] = json!("r1");

    world.command(program(PLUGIN), list).arg("status").output().await.unwrap();
    assert_eq!(serde_yaml_ng::from_str::<serde_json::Value>(&read("real")).unwrap(), expected);
    assert_eq!(read("first"), "current-context: c\n");
    assert_eq!(fs::metadata(world.path("real")).unwrap().permissions().mode() & 0o777, 0o640);
    assert!(world.path("link").is_symlink() && !world.path("link.lock").exists());
    // The issuer starts again at r0, so a second refresh would fail.
    assert_eq!(world.outcome(), format!("ns Bearer {token}"));
    both(&world, "", list, &format!("ns Bearer {token}")).await;
}
