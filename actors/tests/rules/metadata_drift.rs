//! Additional labels and annotations that another controller keeps rewriting.

use etcd_operator_core::view::{Owned, ServiceKind};
use etcd_operator_kubernetes::client::error::ApiFailure;

use crate::world::{Fault, World, secs};

#[tokio::test(start_paused = true)]
async fn metadata_that_somebody_keeps_rewriting_is_reported_once_and_keeps_nothing_waiting() {
    let world = World::with_formed(3).await;
    let member = world.members("c").remove(1);
    let objects = [
        (member.clone(), Owned::Pod),
        (member.clone(), Owned::Pvc),
        ("c".to_owned(), Owned::Service(ServiceKind::Client)),
    ];
    world.at(|s| s.rewritten.extend(objects));
    world.touch("c");
    let tidied = |w: &World| w.at(|s| s.journal.count("c", "Tidy"));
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

#[tokio::test(start_paused = true)]
async fn only_repairs_that_were_applied_blame_another_controller() {
    let denied = ApiFailure::Forbidden("a webhook denied the request".into());
    for failure in [ApiFailure::NotOwner, ApiFailure::Unreachable("no route".into()), denied] {
        let world = World::with_formed(1).await;
        world.fault(&["Tidy"], u32::MAX, Fault::Api(failure));
        let objects = [
            (world.members("c").remove(0), Owned::Pod),
            ("c".to_owned(), Owned::Service(ServiceKind::Client)),
        ];
        world.at(|s| s.rewritten.extend(objects));
        world.touch("c");
        world.run_for(secs(300)).await;
        let tried = world.at(|s| s.journal.begun.iter().filter(|call| call.verb == "Tidy").count());
        assert!(tried >= 8, "{tried} repairs");
        let told = world.at(|s| s.journal.told.clone());
        assert!(!told.iter().any(|t| t.contains("keeps changing it")), "{told:?}");

        world.clear_faults();
        world.run_for(secs(3_600)).await;
        let told = world.at(|s| s.journal.told.clone());
        assert_eq!(told.iter().filter(|t| t.contains("keeps changing it")).count(), 2, "{told:?}");
    }
}
