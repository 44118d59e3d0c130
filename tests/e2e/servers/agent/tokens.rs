//! Clients with passwords after a restore or a recovery.

use std::{fs, time::Duration};

use etcd_client::{Client, ConnectOptions, MemberAddOptions};
use etcd_operator_task::{InPlace, variables::RESTORED_PASSWORD};
use etcd_operator_testbed::eventually;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{
    recovery::raise,
    server::{Server, minors, version},
    support::{Folder, PASSWORD, Place, USERNAME, fill, restore, save, volume},
};

const PATIENCE: Duration = Duration::from_secs(60);

/// A call of the HTTP gateway, which does not log in again by itself.
async fn call(server: &Server, path: &str, token: &str, body: Value) -> Value {
    let (body, mut answer) = (body.to_string(), String::new());
    let token = if token.is_empty() { String::new() } else { format!("Authorization: {token}\r\n") };
    let request = format!("POST /v3/{path} HTTP/1.0\r\n{token}Content-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = tokio::net::TcpStream::connect(server.client).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    tokio::time::timeout(PATIENCE, stream.read_to_string(&mut answer)).await.expect("it hangs").unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}

async fn log_in(server: &Server, name: &str, password: &str) -> Option<String> {
    let answer = call(server, "auth/authenticate", "", json!({"name": name, "password": password})).await;
    answer["token"].as_str().map(str::to_owned)
}

#[expect(clippy::disallowed_methods, reason = "a client of one member, with a password")]
async fn root(server: &Server) -> Client {
    let options = ConnectOptions::new().with_user("root", "then");
    Client::connect([format!("http://{}", server.client)], Some(options)).await.unwrap()
}

/// Waits until a client can log in and read. A probe without a login gets no answer.
#[expect(clippy::disallowed_methods, reason = "a client of one member, with a password")]
async fn serves(server: &Server) {
    let read = async || {
        let options = ConnectOptions::new().with_user("app", "own").with_timeout(Duration::from_secs(5));
        Client::connect([format!("http://{}", server.client)], Some(options)).await?.get("any", None).await
    };
    let served =
        eventually("it serves", PATIENCE, async || read().await.map_err(|error| error.to_string())).await;
    served.unwrap_or_else(|error| panic!("{error}\n{}", server.log()));
}

/// A token whose raft index is far beyond what the server had before.
async fn late_token(server: &Server) -> String {
    let mut client = root(server).await;
    for _ in 0..200 {
        client.put("busy", "1", None).await.unwrap();
    }
    log_in(server, "app", "own").await.unwrap()
}

/// Checks that the client gets an answer to its old token, and reads with a new one.
async fn logs_in_again(server: &Server, old: &str) {
    let answer = call(server, "kv/range", old, json!({"key": "bGVhc2Vk"})).await;
    assert!(answer.to_string().contains("invalid auth token"), "{answer}");
    let new = log_in(server, "app", "own").await.unwrap();
    assert_eq!(call(server, "kv/range", &new, json!({"key": "bGVhc2Vk"})).await["count"], "1");
}

async fn protected(minor: &str) -> Server {
    let server = Server::seed(version(minor), &[]).await;
    fill(&server, 5).await;
    let mut client = server.raw().await;
    for (name, password) in [("root", "then"), ("app", "own")] {
        client.user_add(name, password, None).await.unwrap();
        client.user_grant_role(name, "root").await.unwrap();
    }
    client.auth_enable().await.unwrap();
    server
}

/// Saves the server, and returns the source for a restore.
fn saved(server: &Server, folder: &Folder) -> Place {
    let place = volume(&folder.0, "").with(PASSWORD, "then");
    save(server, &place, "one", "uid-1").unwrap();
    place.at("one.db").with(USERNAME, "root")
}

async fn restored(minor: &str, place: &Place) -> Server {
    let mut server = Server::new(version(minor), "b", &[]);
    restore(&server, version(minor), place).unwrap();
    server.spawn("existing", &server.itself());
    serves(&server).await;
    server
}

fn in_place(place: &Place) -> Place {
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let revision = now.as_micros().try_into().unwrap();
    Place { in_place: Some(InPlace { revision, quota: u64::MAX }), ..place.clone() }
}

/// Adds a learner and promotes it.
async fn join(first: &Server, minor: &str) -> Server {
    let (mut new, client) = (Server::new(version(minor), "c", &[]), root(first).await);
    let add = async || {
        let options = Some(MemberAddOptions::new().with_is_learner());
        client.clone().member_add([new.peer_url.0.clone()], options).await.map_err(|error| error.to_string())
    };
    let id = eventually("it is added", PATIENCE, add).await.unwrap().member().unwrap().id();
    new.spawn("existing", &format!("{},{}", first.itself(), new.itself()));
    let promote = async || client.clone().member_promote(id).await.map_err(|error| error.to_string());
    eventually("it is promoted", PATIENCE, promote).await.unwrap();
    serves(&new).await;
    new
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_token_gets_an_answer_after_each_restore_and_from_members_that_join_restart_or_upgrade() {
    for minor in minors() {
        let (folder, original) = (Folder::new(), protected(minor).await);
        let place = saved(&original, &folder);
        let token = late_token(&original).await;
        let once = restored(minor, &place).await;
        logs_in_again(&once, &token).await;

        // The snapshot knows nothing of the first restore.
        let token = late_token(&once).await;
        let mut twice = restored(minor, &in_place(&place)).await;
        drop((original, once));
        logs_in_again(&twice, &token).await;
        let mut joined = join(&twice, minor).await;
        logs_in_again(&joined, &token).await;
        let next = minors().find(|next| *next > minor).unwrap_or(minor);
        for server in [&mut twice, &mut joined] {
            server.restart_as(version(next));
            serves(server).await;
            logs_in_again(server, &token).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_token_gets_an_answer_from_a_survivor_that_lagged_also_if_its_recovery_was_interrupted() {
    for minor in minors() {
        let mut survivor = protected(minor).await;
        let mut lost = join(&survivor, minor).await;
        // The survivor misses what follows.
        let (member, before) = (survivor.data().join("member"), survivor.dir().join("before"));
        survivor.terminate();
        survivor.end().await;
        assert!(
            std::process::Command::new("cp").arg("-r").args([&member, &before]).status().unwrap().success()
        );
        survivor.spawn("existing", &survivor.itself());
        serves(&survivor).await;
        serves(&lost).await;
        let token = late_token(&lost).await;
        survivor.kill();
        lost.kill();
        fs::remove_dir_all(&member).unwrap();
        fs::rename(before, &member).unwrap();

        // As if the agent was killed when the WAL had the new index and the database did not.
        raise(&survivor);
        let database = fs::read(member.join("snap/db")).unwrap();
        raise(&survivor);
        let names = fs::read_dir(member.join("snap")).unwrap().map(|file| file.unwrap().file_name());
        let last =
            names.filter_map(|name| name.into_string().ok()).filter(|name| name.ends_with(".snap")).max();
        fs::write(member.join("raising-index"), last.unwrap()).unwrap();
        fs::write(member.join("snap/db"), database).unwrap();

        assert!(raise(&survivor).contains("is raised"));
        survivor.spawn("existing", &survivor.itself());
        serves(&survivor).await;
        logs_in_again(&survivor, &token).await;
        logs_in_again(&join(&survivor, minor).await, &token).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_data_gets_the_generated_password_of_root_and_keeps_all_other_users() {
    for minor in minors() {
        let folder = Folder::new();
        let place = saved(&protected(minor).await, &folder);
        let place = place.with(RESTORED_PASSWORD, "n0w \"ü").with(PASSWORD, "n0w \"ü");
        for place in [in_place(&place), place] {
            let server = restored(minor, &place).await;
            let token = log_in(&server, "root", "n0w \"ü").await.unwrap();
            assert_eq!(
                call(&server, "auth/user/list", &token, json!({})).await["users"],
                json!(["app", "root"])
            );
            assert_eq!(log_in(&server, "root", "then").await, None);
            logs_in_again(&server, "old.1").await;
            assert_eq!(fs::read_dir(server.data()).unwrap().count(), 1);
        }
    }
}
