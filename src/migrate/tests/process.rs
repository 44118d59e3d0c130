//! `etcd-migrate` as a process. The plugin's tests compare kubeconfigs and proxies with kubectl.

use etcd_operator_test_support::access;

#[tokio::test]
async fn it_refreshes_an_oidc_token_and_reaches_the_api_server_through_a_proxy() {
    let world = access::World::new().await;
    let user = "auth-provider: {name: oidc, config: {idp-issuer-url: 'https://localhost:$PORT/issuer', \
                idp-certificate-authority: $HOME/ca.crt, client-id: public, refresh-token: r0}}";
    let cluster = "server: 'https://0.0.0.0:$PORT', certificate-authority-data: $CA";
    world.write(".kube/config", access::kubeconfig(cluster, user));
    let output =
        world.command(env!("CARGO_BIN_EXE_etcd-migrate"), "HTTPS_PROXY=$PROXY").output().await.unwrap();
    let token = access::id_token("new", 4_000_000_000);
    assert_eq!(world.outcome(), format!("all Bearer {token}, by CONNECT 0.0.0.0"), "{output:?}");
}
