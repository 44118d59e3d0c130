//! The operator as a process, with proxy variables. The plugin's tests compare every form of them with kubectl.

use std::time::Duration;

use tokio::process::Command;

use etcd_operator_test_support::access::{World, kubeconfig};

const OPERATOR: &str = env!("CARGO_BIN_EXE_etcd-operator");
const WAYS: [(&str, &str); 2] = [
    ("HTTPS_PROXY=http://$PROXY", "all Bearer t, by CONNECT 0.0.0.0"),
    ("HTTPS_PROXY=http://$PROXY;NO_PROXY=.svc,0.0.0.0/8", "all Bearer t"),
];

/// Runs the operator until it lists the clusters.
async fn outcome(world: &World, command: &mut Command) -> String {
    let flags = ["--metrics-bind-address=0", "--health-probe-bind-address=0", "--leader-elect=false"];
    let mut operator = command.args(flags).spawn().unwrap();
    let mut log = world.log.subscribe();
    tokio::select! {
        _ = log.wait_for(|log| !log.lists.is_empty()) => {}
        status = operator.wait() => panic!("the operator ended: {status:?}"),
        () = tokio::time::sleep(Duration::from_secs(60)) => {}
    }
    operator.kill().await.unwrap();
    world.outcome()
}

#[tokio::test]
async fn with_a_kubeconfig_the_operator_goes_by_the_proxy_variables() {
    for (variables, expected) in WAYS {
        let world = World::new().await;
        let cluster = "server: 'https://0.0.0.0:$PORT', certificate-authority-data: $CA";
        world.write(".kube/config", kubeconfig(cluster, "token: t"));
        assert_eq!(outcome(&world, &mut world.command(OPERATOR, variables)).await, expected);
    }
}

/// The service account's files are in a mount namespace of the process's own.
#[tokio::test]
#[ignore = "needs user namespaces or root"]
async fn in_a_pod_the_operator_reaches_the_api_server_without_a_proxy() {
    let script = r#"account=/var/run/secrets/kubernetes.io/serviceaccount
            mount -t tmpfs none /var/run && mkdir -p $account && cp ~/ca.crt ~/token ~/namespace $account && exec "$@""#;
    for (variables, _) in WAYS {
        let world = World::new().await;
        world.write("token", "t");
        world.write("namespace", "ns");
        let variables = format!("KUBERNETES_SERVICE_HOST=0.0.0.0;KUBERNETES_SERVICE_PORT=$PORT;{variables}");
        let mut command = world.command("unshare", &variables);
        command.args(["--map-root-user", "--mount", "sh", "-c", script, "sh", OPERATOR]);
        assert_eq!(outcome(&world, &mut command).await, "all Bearer t");
    }
}
