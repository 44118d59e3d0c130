//! Pods of the Go operator, which start the agent with that operator's commands and variables.

use std::fs;

use etcd_operator_testbed::ObjectStore;

use super::{
    bucket::Store,
    server::{Server, version},
    support::{Attempt, Folder, Place, check, files, fill, in_image, member, volume},
};

/// Only the variables of `pod` count.
fn save(server: &Server, pod: &Place, kind: &str) -> Result<String, String> {
    let pod = pod.with_all(&[
        ("ETCD_ENDPOINTS", &format!("http://{}", server.client)),
        ("SNAPSHOT_NAME", "one"),
        ("SNAPSHOT_UID", "uid-1"),
        ("SNAPSHOT_DEST_KIND", kind),
    ]);
    Attempt::run(pod.agent("snapshot-agent")).message()
}

fn restore(server: &Server, pod: &Place) -> Result<String, String> {
    let member = member(server);
    let pod = in_image(pod, version("3.6")).with_all(&[
        ("ETCD_DATA_DIR", member.data_dir.to_str().unwrap()),
        ("ETCD_MEMBER_NAME", &member.name),
        ("ETCD_INITIAL_CLUSTER", &member.initial_cluster),
        ("ETCD_INITIAL_CLUSTER_TOKEN", &member.token),
        ("ETCD_PEER_URLS", &member.peer_urls),
    ]);
    Attempt::run(pod.agent("restore-agent")).message()
}

fn mounting(folder: &Folder) -> Place {
    volume(&folder.0, "").with("PVC_MOUNT_PATH", folder.0.to_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn its_pods_take_and_restore_a_snapshot_on_a_volume_and_in_s3() {
    let (folder, store) = (Folder::new(), Store::start(true).await);
    let server = Server::seed(version("3.6"), &[]).await;
    let (written, ca) = (fill(&server, 20).await, folder.0.join("ca.crt"));
    fs::write(&ca, &store.ca).unwrap();
    let s3 = Place { variables: Vec::new(), ..store.at("") }.with_all(&[
        ("S3_ENDPOINT", &store.store.endpoint()),
        ("S3_BUCKET", ObjectStore::BUCKET),
        ("S3_REGION", "us-east-1"),
        ("S3_FORCE_PATH_STYLE", "true"),
        ("AWS_ACCESS_KEY_ID", ObjectStore::KEY),
        ("AWS_SECRET_ACCESS_KEY", ObjectStore::SECRET),
    ]);
    assert!(save(&server, &s3, "s3").unwrap_err().contains("no trusted CA"));
    for (pod, kind, variable, path) in [
        (mounting(&folder), "pvc", "PVC_SUBPATH", "prod"),
        (s3.with("S3_CA_FILE", ca.to_str().unwrap()), "s3", "S3_KEY", "verified"),
        (s3.with("S3_INSECURE_SKIP_TLS_VERIFY", "true"), "s3", "S3_KEY", "unverified"),
    ] {
        let (said, file) =
            (save(&server, &pod.with(variable, path), kind).unwrap(), format!("{path}/one.db"));
        let root =
            if kind == "s3" { "s3://backups".to_owned() } else { format!("file://{}", folder.0.display()) };
        assert!(said.starts_with(&format!("snapshot uploaded: uri=\"{root}/{file}\" size=")), "{said}");
        let restored = Server::new(version("3.6"), "b", &[]);
        restore(&restored, &pod.with(variable, &file)).unwrap();
        check(restored, 20, written).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_of_an_earlier_release_of_ours_is_refused_before_it_writes() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &[]).await);
    let refused = save(&server, &mounting(&folder).with("CLUSTER_CLIENT_TLS", "None"), "pvc").unwrap_err();
    assert!(refused.contains("another version of the operator") && files(&folder.0).is_empty(), "{refused}");

    save(&server, &mounting(&folder), "pvc").unwrap();
    let (restored, pod) =
        (Server::new(version("3.6"), "b", &[]), mounting(&folder).with("PVC_SUBPATH", "one.db"));
    for (variable, value) in
        [("RESTORE_CLIENT_TLS", "None"), ("RESTORE_REVISION", "5"), ("RESTORE_TARGET", "2")]
    {
        let refused = restore(&restored, &pod.with(variable, value)).unwrap_err();
        assert!(refused.contains("another version of the operator"), "{variable}: {refused}");
        assert!(files(&restored.data()).is_empty(), "{variable}");
    }
    // The kubelet sets this for a Service of that name.
    restore(&restored, &pod.with("RESTORE_TEST_CLIENT_SERVICE_HOST", "10.96.0.9")).unwrap();
}
