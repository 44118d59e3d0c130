//! What a restore chooses, and what it says about its data.

use etcd_operator_task::Replaced;

use super::*;
use crate::agent::support::{report_restore, restores, volume};

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_in_the_same_folder_is_told_apart_by_its_cluster_id() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (production, mut recorder) = begin(&place).await;
    let drill = Server::seed(version("3.6"), &[]).await;
    let mut other = Recorder::start_with(&[&drill], &place, |task| task.timeline = "u".into());
    other.reaches(1).await;
    save_base(&drill, &place, "drill");
    let time = now();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let reports = [
        recorder.reaches(put(&production, "real", "1").await).await,
        other.reaches(put(&drill, "test", "1").await).await,
    ];
    let ids = reports.each_ref().map(|report| report.recorded[0].cluster_id.as_str());
    for target in ["latest", "2", &time] {
        let refused = keys_at(&place, target).await.unwrap_err();
        assert!(ids.iter().all(|id| refused.contains(id)), "{refused}");
    }
    for (id, keys) in ids.iter().zip(["real", "test"]) {
        assert_eq!(keys_at(&place.of(id), "latest").await.unwrap(), keys);
    }
    // The choices begin with the cluster that was created first, whichever backups are left.
    let created_at = Some("2020-01-01T00:00:00Z".parse().unwrap());
    save_base(&drill, &place.with_origin(Origin { created_at, ..origin("ns/db") }), "older");
    let refused = keys_at(&place, &time).await.unwrap_err();
    assert!(refused.find(ids[1]) < refused.find(ids[0]), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_states_the_time_of_its_data_and_whether_its_users_are_older() {
    let (folder, server) = (Folder::new(), Server::seed(version("3.6"), &["--bcrypt-cost=4"]).await);
    let place = volume(&folder.0, "").with(USERNAME, "root").with(PASSWORD, "secret");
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
    let restore =
        |target| report_restore(&Server::new(version("3.6"), "b", &[]), version("3.6"), &place.to(target));
    for restored in ["latest", "2"].map(restore) {
        let said = restored.message;
        assert!(said.starts_with("revision 2 (20") && said.contains("roles are those of 20"), "{said}");
        assert!(!restored.has_older_users, "{said}");
    }
    assert!(restores(&place.at("0.db")).unwrap().contains("data is from before 20"));

    run("user add app:secret");
    recorder.until("the change is noticed", |report| report.auth_revision != before.auth_revision).await;
    run("put b 1");
    recorder.reaches(3).await;
    assert!(restore("latest").has_older_users);
    save_base(&server, &place, "1");
    assert!(!restore("latest").has_older_users);
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_in_a_restore_in_place_is_the_state_at_the_time_of_the_request() {
    let folder = Folder::new();
    let place = volume(&folder.0, "");
    let (server, mut recorder) = begin(&place).await;
    let report = recorder.reaches(put(&server, "good", "1").await).await;
    let id = report.recorded[0].cluster_id.as_str();
    let requested = now();
    tokio::time::sleep(Duration::from_secs(2)).await;
    recorder.reaches(put(&server, "later", "1").await).await;
    save_base(&server, &place, "scheduled");
    save_base(&server, &place, "db-x7k2p-before-restore");
    let at = |time: &str| {
        let replaces = Some(Replaced { cluster_id: id.into(), requested_at: Some(time.parse().unwrap()) });
        Place { replaces, ..place.clone() }
    };
    assert_eq!(keys_at(&at(&requested), "latest").await.unwrap(), "good");
    assert!(
        keys_at(&at("2020-01-01T00:00:00Z"), "latest")
            .await
            .unwrap_err()
            .contains("when the restore was requested")
    );
    // The clock of the snapshot's Pod may be behind.
    let said = restores(&at(&now()).to("latest")).unwrap();
    assert!(said.contains("scheduled.db (") && said.contains("left out, such as db-x7k2p"), "{said}");
}
