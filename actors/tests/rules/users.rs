//! The spec's users are reconciled independently of other actions, and cost no write once they exist.

use std::collections::BTreeSet;

use etcd_operator_api::{conditions, labels};
use etcd_operator_core::{reason::Reason, topics::auth::open_watches::PENDING};
use k8s_openapi::ByteString;
use serde_json::json;

use crate::world::{Kind, World, secs};

/// Gives the spec authentication, and this one user.
pub(super) fn set_users(world: &World, name: &str) {
    if world.get(Kind::Secret, "password").is_none() {
        let data = json!({"username": ByteString("root".into()), "password": ByteString("secret".into())});
        let secret = json!({"metadata": {"labels": {labels::PASSWORD_FOR: "c"}}, "data": data});
        world.create(Kind::Secret, "password", secret);
    }
    let secret = json!({"name": "password"});
    let auth = json!({"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": secret,
        "users": [{"name": name, "passwordSecretRef": secret}]});
    world.edit_spec("c", json!({"auth": auth}));
}

fn users(world: &World) -> Vec<String> {
    world.at(|s| s.auth.store.users.keys().cloned().collect())
}

async fn until_reported(world: &World, reason: Reason) {
    let said = |w: &World| w.status("c").unwrap().reason(conditions::USERS_READY) == Some(reason);
    world.until(reason.as_str(), secs(300), said).await;
}

#[tokio::test(start_paused = true)]
async fn users_cost_no_write_when_idle_or_after_a_restart_and_one_that_left_meanwhile_is_deleted() {
    let mut world = World::with_formed(3).await;
    set_users(&world, "app");
    until_reported(&world, Reason::UsersApplied).await;
    world.run_for(secs(60)).await;
    assert_eq!(users(&world), ["app"]);
    assert!(world.at(|s| s.auth.writes_need_lease));
    let versions = |w: &World| {
        let cluster = w.get(Kind::Cluster, "c").unwrap();
        (w.at(|s| s.auth.store.revision), cluster["metadata"]["resourceVersion"].clone())
    };
    let before = versions(&world);
    world.kill_operator().await;
    world.start_operator().await;
    world.run_for(secs(900)).await;
    assert_eq!(versions(&world), before);

    world.kill_operator().await;
    set_users(&world, "other");
    world.start_operator().await;
    world.until("app is deleted", secs(120), |w| users(w) == ["other"]).await;
}

fn pods(world: &World) -> BTreeSet<String> {
    world.all(Kind::Pod).iter().map(|pod| pod["metadata"]["uid"].to_string()).collect()
}

/// Waits until each member has a new Pod, and checks that it gets no other.
async fn restarts_once_within_a_minute(world: &World, before: &BTreeSet<String>) {
    world.until("no watch of before is open", secs(60), |w| pods(w).is_disjoint(before)).await;
    world.until_settled("c", before.len(), secs(60)).await;
    let after = pods(world);
    world.run_for(secs(900)).await;
    until_reported(world, Reason::UsersApplied).await;
    assert_eq!(pods(world), after);
    assert!(world.at(|s| !s.auth.store.roles.contains_key(PENDING)));
}

#[tokio::test(start_paused = true)]
async fn authentication_and_a_removed_user_each_end_open_watches_although_the_window_is_closed() {
    for replicas in [1, 3] {
        let window = json!({"schedule": "0 0 29 2 *", "durationMinutes": 60});
        let world =
            World::with_formed_spec(replicas, json!({"updateStrategy": {"maintenanceWindow": window}})).await;
        for user in ["app", "other"] {
            let before = pods(&world);
            set_users(&world, user);
            restarts_once_within_a_minute(&world, &before).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_on_delete_the_status_says_which_members_keep_revoked_watches() {
    let world = World::with_formed_spec(3, json!({"updateStrategy": {"type": "OnDelete"}})).await;
    let before = pods(&world);
    set_users(&world, "app");
    until_reported(&world, Reason::PermissionRevoked).await;
    world.run_for(secs(600)).await;
    assert_eq!(pods(&world), before);
    assert_eq!(world.status("c").unwrap().reason(conditions::READY), Some(Reason::PermissionRevoked));
    world.annotate("c", labels::RESTARTED_AT, "now");
    restarts_once_within_a_minute(&world, &before).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_member_is_replaced_while_users_cannot_be_changed() {
    let world = World::with_formed(3).await;
    set_users(&world, "first");
    world
        .until("authentication", secs(60), |w| {
            w.status("c").is_some_and(|status| *status.field("authEnabled") == true)
        })
        .await;
    world.at(|s| s.auth.stuck = true);
    set_users(&world, "app");
    until_reported(&world, Reason::UsersNotApplied).await;
    let lost = world.members("c")[1].clone();
    world.replace_volume(&lost);
    world
        .until("it is replaced", secs(180), |w| !w.members("c").contains(&lost) && w.is_settled("c", 3))
        .await;
    assert_eq!(
        world.at(|s| s.journal.told.iter().filter(|told| told.contains("UsersNotApplied")).count()),
        1
    );
    world.at(|s| s.auth.stuck = false);
    until_reported(&world, Reason::UsersApplied).await;
}

#[tokio::test(start_paused = true)]
async fn no_user_is_changed_when_the_lease_may_end_first() {
    let world = World::with_formed(3).await;
    set_users(&world, "app");
    until_reported(&world, Reason::UsersApplied).await;
    world.lease_ends(secs(5));
    set_users(&world, "other");
    world.run_for(secs(4)).await;
    assert_eq!(users(&world), ["app"]);
    world.lease_renewed();
    world.until("it is changed", secs(120), |w| users(w) == ["other"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_is_promoted_behind_a_login_whichever_member_leads() {
    for n in 0..3 {
        let world = World::with_formed(3).await;
        set_users(&world, "app");
        until_reported(&world, Reason::UsersApplied).await;
        let leader = world.list("c").unwrap().members[n].id;
        world.at(|s| s.etcd.instances[0].leader = Some(leader));
        world.scale("c", 4);
        world.until_settled("c", 4, secs(120)).await;
    }
}
