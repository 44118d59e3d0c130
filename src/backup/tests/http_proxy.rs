//! The variables that `spec.helperPods.proxy` becomes.

use std::process::Stdio;

use etcd_operator_task::{Task, variables};
use etcd_operator_test_support::agent::bucket;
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
        let place = bucket(&format!("{scheme}://{}", store.local_addr().unwrap()), "backups").with_all(&[
            (variables::AWS_KEY_ID, "k"),
            (variables::AWS_SECRET_KEY, "s"),
            (variable, &format!("http://{}", proxy.local_addr().unwrap())),
            ("NO_PROXY", no_proxy),
        ]);
        let mut agent = Command::from(place.command(&Task::Delete(place.deletion("s", "u", ""))));
        let mut agent = agent.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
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
