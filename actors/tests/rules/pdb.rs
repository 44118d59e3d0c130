//! The PodDisruptionBudget: `minAvailable` rises before a Pod is labelled as a voter, and falls only after the label is
//! gone.

use etcd_operator_api::labels;
use etcd_operator_kubernetes::client::error::ApiFailure;
use serde_json::json;

use crate::world::{Fault, Fields as _, Kind, World, secs};

#[tokio::test(start_paused = true)]
async fn a_replacement_is_labelled_after_min_available_rose_and_min_available_falls_after_the_label_is_off() {
    let world = World::with_formed(3).await;
    assert_eq!(world.min_available("c"), Some(2));
    let victim = world.members("c")[0].clone();
    let before = world.done().len();
    world.delete_member(&victim);
    world
        .until("it is replaced", secs(120), |w| w.is_settled("c", 3) && !w.members("c").contains(&victim))
        .await;
    world.until("the floor is that of three", secs(60), |w| w.min_available("c") == Some(2)).await;
    let done = world.done().split_off(before);
    let new = world.members("c").pop().unwrap();
    let puts: Vec<usize> = (0..done.len()).filter(|n| done[*n].verb == "PutBudget").collect();
    let patches = |member: &str| {
        let of = |n: &usize| done[*n].verb == "PatchPod" && done[*n].member == member;
        (0..done.len()).rfind(of).unwrap_or_else(|| panic!("{member}: {done:#?}"))
    };
    let [rose, fell] = puts[..] else { panic!("{done:#?}") };
    assert!(rose < patches(&new) && patches(&new) < fell, "{done:#?}");
    assert!(patches(&victim) < fell, "{done:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_pdb_that_is_edited_or_deleted_is_put_right_and_settles() {
    let world = World::with_formed(3).await;
    let spec = |w: &World| Some(w.get(Kind::Budget, "c")?["spec"].clone());
    let right = spec(&world);
    let edit = json!({"spec": {"minAvailable": 0, "selector": {"matchLabels": {"team": "red"}}}});
    for edit in [None, Some(edit)] {
        match edit {
            Some(edit) => world.patch(Kind::Budget, "c", edit),
            None => world.delete(Kind::Budget, "c"),
        }
        world.until("it is put right", secs(10), |w| spec(w) == right).await;
        assert_eq!(world.min_available("c"), Some(2));
        world.run_for(secs(60)).await;
        assert!(world.is_settled("c", 3));
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_pdb_clients_have_the_first_member_and_the_status_says_why_there_are_no_more() {
    let mut world = World::new(1);
    world.create_cluster("c", 3);
    world.fault(&["PutBudget"], u32::MAX, Fault::Api(ApiFailure::Forbidden("poddisruptionbudgets".into())));
    world.start_operator().await;
    world.until("it is told", secs(300), |w| w.degraded("c") == "ObjectRefused").await;
    let first = world.members("c");
    assert_eq!(world.all(Kind::Member).iter().filter(|m| m.annotation(labels::WAITING).is_none()).count(), 1);
    assert_eq!(world.get(Kind::Pod, &first[0]).unwrap().label(labels::ROLE), Some(labels::ROLE_VOTER));
    world.clear_faults();
    world.until_settled("c", 3, secs(300)).await;
    assert_eq!(world.min_available("c"), Some(2));
}
