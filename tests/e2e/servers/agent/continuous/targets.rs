//! What a restore chooses, and what it says about its data.

use etcd_operator_core::termination_message::OLDER_USERS;

use super::*;
use crate::agent::support::{changed, restores, volume};

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_in_the_same_folder_is_told_apart_by_its_cluster_id() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (production, mut recorder) = begin(&place).await;
    let drill = Server::seed(version("3.6"), &[]).await;
    let mut other = Recorder::start(&[&drill], &with(place.clone(), "TIMELINE", "u"));
    other.reaches(1).await;
    save_base(&drill, &place, "drill");
    let time = now();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let reports = [
        recorder.reaches(put(&production, "real", "1").await).await,
        other.reaches(put(&drill, "test", "1").await).await,
    ];
    let ids = reports.each_ref().map(|report| report["recorded"][0]["clusterID"].as_str().unwrap());
    for target in ["latest", "2", &time] {
        let refused = keys_at(&place, target).await.unwrap_err();
        assert!(ids.iter().all(|id| refused.contains(id)), "{refused}");
    }
    for (id, keys) in ids.iter().zip(["real", "test"]) {
        assert_eq!(keys_at(&with(place.clone(), "RESTORE_CLUSTER", id), "latest").await.unwrap(), keys);
    }
    // The choices begin with the cluster that was created first, whichever backups are left.
    save_base(&drill, &with(place.clone(), "CLUSTER_CREATED_AT", "2020-01-01T00:00:00Z"), "older");
    let refused = keys_at(&place, &time).await.unwrap_err();
    assert!(refused.find(ids[1]) < refused.find(ids[0]), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_states_the_time_of_its_data_and_whether_its_users_are_older() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &["--bcrypt-cost=4"]).await);
    let place = changed(volume(&folder.0, ""), &[("ETCD_USERNAME", "root"), ("ETCD_PASSWORD", "secret")]);
    let endpoint = format!("--endpoints={}", server.client);
    let run = |line: &str| {
        server.tool(
            "etcdctl",
            &Vec::from_iter([&endpoint, "--user=root:secret"].into_iter().chain(line.split(' '))),
        )
    };
    ["user add root:secret", "user grant-role root root", "auth enable"].into_iter().for_each(run);
    let mut recorder = Recorder::start(&[&server], &place);
    recorder.reaches(1).await;
    save_base(&server, &place, "0");
    run("put a 1");
    let before = recorder.reaches(2).await;
    let said = |target| restores(&with(place.clone(), "RESTORE_TARGET", target)).unwrap();
    for said in ["latest", "2"].map(said) {
        assert!(
            said.starts_with("revision 2 (20")
                && said.contains("roles are those of 20")
                && !said.contains(OLDER_USERS),
            "{said}"
        );
    }
    assert!(
        restores(&with(place.clone(), "PVC_SUBPATH", "0.db")).unwrap().contains("data is from before 20")
    );

    run("user add app:secret");
    recorder.until("the change is noticed", |report| report["authRevision"] != before["authRevision"]).await;
    run("put b 1");
    recorder.reaches(3).await;
    assert!(said("latest").contains(OLDER_USERS));
    save_base(&server, &place, "1");
    assert!(!said("latest").contains(OLDER_USERS));
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_in_a_restore_in_place_is_the_state_at_the_time_of_the_request() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    let report = recorder.reaches(put(&server, "good", "1").await).await;
    let id = report["recorded"][0]["clusterID"].as_str().unwrap();
    let requested = now();
    tokio::time::sleep(Duration::from_secs(2)).await;
    recorder.reaches(put(&server, "later", "1").await).await;
    save_base(&server, &place, "scheduled");
    save_base(&server, &place, "db-x7k2p-before-restore");
    let at = |time: &str| changed(place.clone(), &[("RESTORE_REPLACES", id), ("RESTORE_REQUESTED_AT", time)]);
    assert_eq!(keys_at(&at(&requested), "latest").await.unwrap(), "good");
    assert!(
        keys_at(&at("2020-01-01T00:00:00Z"), "latest")
            .await
            .unwrap_err()
            .contains("when the restore was requested")
    );
    // The clock of the snapshot's Pod may be behind.
    let said = restores(&with(at(&now()), "RESTORE_TARGET", "latest")).unwrap();
    assert!(said.contains("scheduled.db (") && said.contains("left out, such as db-x7k2p"), "{said}");
}
