//! The variables that `spec.helperPods.proxy` becomes.

use std::process::Stdio;

use tokio::{io::AsyncReadExt as _, net::TcpListener, process::Command};

#[tokio::test]
async fn the_store_is_reached_through_the_proxy_unless_no_proxy_names_it() {
    for (scheme, variable, no_proxy, first_word) in [
        ("https", "HTTPS_PROXY", "", Some("CONNECT")),
        ("http", "HTTP_PROXY", "", Some("HEAD")),
        ("https", "HTTPS_PROXY", "example.com, 127.0.0.0/8", None),
    ] {
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (proxy, store) = (listen().await, listen().await);
        let mut agent = Command::new(env!("CARGO_BIN_EXE_etcd-operator-agent"))
            .arg("delete-snapshot")
            .env_clear()
            .envs([
                ("SNAPSHOT_NAME", "s"),
                ("SNAPSHOT_UID", "u"),
                ("SNAPSHOT_DEST_KIND", "s3"),
                ("S3_BUCKET", "backups"),
            ])
            .envs([
                ("S3_FORCE_PATH_STYLE", "true"),
                ("AWS_ACCESS_KEY_ID", "k"),
                ("AWS_SECRET_ACCESS_KEY", "s"),
            ])
            .env("S3_ENDPOINT", format!("{scheme}://{}", store.local_addr().unwrap()))
            .env(variable, format!("http://{}", proxy.local_addr().unwrap()))
            .env("NO_PROXY", no_proxy)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let asked = tokio::select! {
            accepted = proxy.accept() => {
                let mut start = [0; 8];
                accepted.unwrap().0.read_exact(&mut start).await.unwrap();
                String::from_utf8_lossy(&start).split(' ').next().map(str::to_owned)
            }
            _ = store.accept() => None,
            status = agent.wait() => panic!("the agent has asked nobody: {status:?}"),
        };
        assert_eq!(asked.as_deref(), first_word, "{variable} with NO_PROXY={no_proxy}");
    }
}
