//! Additional labels and annotations that another controller keeps rewriting.

use etcd_operator_api::names;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Kind, World, secs};

async fn with_label(replicas: usize) -> World {
    World::with_formed_spec(replicas, json!({"additionalMetadata": {"labels": {"team": "blue"}}})).await
}

/// Another controller changes the label now, and again after each repair.
fn keep_rewriting(world: &World, kind: Kind, name: &str) {
    world.at(|s| s.faults.rewritten.insert(name.to_owned()));
    world.patch(kind, name, json!({"metadata": {"labels": {"team": "red"}}}));
}

#[tokio::test(start_paused = true)]
async fn only_repairs_that_were_applied_blame_another_controller() {
    let denied = ApiFailure::Forbidden("a webhook denied the request".into());
    for failure in [ApiFailure::NotOwner, ApiFailure::Unreachable("no route".into()), denied] {
        let world = with_label(1).await;
        let before = world.at(|s| s.journal.begun.len());
        world.fault(&["TidyMetadata"], u32::MAX, Fault::Api(failure));
        keep_rewriting(&world, Kind::Pod, &world.members("c")[0]);
        keep_rewriting(&world, Kind::Service, "c-client");
        world.run_for(secs(300)).await;
        let tried =
            world.at(|s| s.journal.begun[before..].iter().filter(|call| call.verb == "TidyMetadata").count());
        assert!(tried >= 8, "{tried} repairs");
        let told = world.at(|s| s.journal.told.clone());
        assert!(!told.iter().any(|t| t.contains("keeps changing it")), "{told:?}");

        world.clear_faults();
        world.run_for(secs(3_600)).await;
        let told = world.at(|s| s.journal.told.clone());
        assert_eq!(told.iter().filter(|t| t.contains("keeps changing it")).count(), 2, "{told:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_loses_a_conflict_does_not_wait_for_the_resync() {
    let world = with_label(1).await;
    let repairs = |w: &World| w.at(|s| s.journal.count("c", "TidyMetadata"));
    for (kind, name) in [(Kind::Pvc, names::pvc(&world.members("c")[0])), (Kind::Service, "c-client".into())]
    {
        let before = repairs(&world);
        world.fault(&["TidyMetadata"], 1, Fault::Api(ApiFailure::Conflict("the object has changed".into())));
        world.patch(kind, &name, json!({"metadata": {"labels": {"team": "red"}}}));
        world.run_for(secs(5)).await;
        assert_eq!(repairs(&world), before, "{name}");
        world.until("the object is repaired", secs(10), |w| repairs(w) > before).await;
    }
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn metadata_that_somebody_keeps_rewriting_is_reported_once_and_keeps_nothing_waiting() {
        let world = with_label(3).await;
        let member = world.members("c").remove(1);
        keep_rewriting(&world, Kind::Pod, &member);
        keep_rewriting(&world, Kind::Pvc, &names::pvc(&member));
        keep_rewriting(&world, Kind::Service, "c-client");
        let before = world.at(|s| s.journal.count("c", "TidyMetadata"));
        let tidied = |w: &World| w.at(|s| s.journal.count("c", "TidyMetadata")) - before;
        world.run_for(secs(30)).await;
        assert!((3..=9).contains(&tidied(&world)), "{} repairs in half a minute", tidied(&world));
        world.delete_pod(&member);
        world.until("its Pod is gone", secs(5), |w| w.standing("c").serving == 2).await;
        world.until("it is back", secs(10), |w| w.standing("c").serving == 3).await;
        world.scale("c", 4);
        world.until_settled("c", 4, secs(60)).await;
        world.run_for(secs(86_400)).await;
        assert!((60..=120).contains(&tidied(&world)), "{} repairs in a day", tidied(&world));
        let told = world.at(|s| s.journal.told.clone());
        let told: Vec<_> = told.iter().filter(|t| t.contains("something else keeps changing it")).collect();
        assert_eq!(told.len(), 3, "{told:?}");
        assert!(told.iter().any(|t| t.contains("Service c-client")), "{told:?}");
    }
}
