//! Two scripted scenarios for the documentation, with the same world and operator as the random schedules.

use super::{kube::Server, schedule::round, story::Story, world::World};

/// A tale, as a page of the documentation.
pub(crate) struct Scenario {
    pub(crate) page: &'static str,
    pub(crate) text: String,
}

pub(crate) fn all() -> [Scenario; 2] {
    [a_node_dies_during_a_growth(), the_operator_dies_between_two_effects()]
}

fn page(page: &'static str, title: &str, message: &str, w: World) -> Scenario {
    assert_eq!(w.violation, None);
    let story = w.story.map(Story::text).unwrap_or_default();
    let text = format!(
        "# {title}\n\n{message}\n\nThe simulation of the tests tells this, with the decisions and the memory of the operator that ships. Run \
         `make simulate SEED=7` for a run with random faults.\n\n```text\n{story}```\n"
    );
    Scenario { page, text }
}

/// A world in which nothing happens but what the script says.
fn quiet(replicas: usize) -> World {
    let mut w = World::new(1, None, true);
    (w.fair, w.rewriter) = (true, false);
    w.server = Server::new(replicas, false);
    w
}

/// Lets everybody do their work until this holds.
fn until(w: &mut World, what: &str, holds: impl Fn(&World) -> bool) {
    for _ in 0..2_000 {
        if holds(w) {
            return;
        }
        round(w);
        w.pass(100);
    }
    panic!("never: {what}\n{}", w.story.take().map(Story::text).unwrap_or_default());
}

fn settled(w: &mut World) {
    until(w, "all is as the spec says", |w| w.unfinished().is_none());
    // The status is the last to know.
    (0..50).for_each(|_| {
        round(w);
        w.pass(100);
    });
}

/// The story begins here.
fn scale(w: &mut World, replicas: usize) {
    w.story = Some(Story::default());
    w.log(|| format!("user: sets replicas to {replicas}"));
    w.server.edit_cluster(|c| c.view.replicas = replicas);
}

fn learners(w: &World) -> usize {
    w.main_instance().map_or(0, |i| w.etcd.instances[i].members.iter().filter(|m| m.learner).count())
}

fn a_node_dies_during_a_growth() -> Scenario {
    let mut w = quiet(3);
    settled(&mut w);
    scale(&mut w, 5);
    until(&mut w, "a learner runs", |w| learners(w) == 1 && w.etcd.processes.len() == 4);
    let m = w.server.pods[1].m;
    w.log(|| format!("world: the node of m{m} dies"));
    let pod = w.server.pods[1].view.uid.clone();
    w.kill(&pod);
    w.server.edit_pod(m, |p| (p.node_lost, p.view.ready) = (true, false));
    (0..150).for_each(|_| {
        round(&mut w);
        w.pass(200);
    });
    w.log(|| format!("world: the node of m{m} is back"));
    w.heal_nodes();
    settled(&mut w);
    page(
        "a-node-dies.md",
        "A node dies during a growth",
        "A cluster of three grows to five. While the fourth member is still a learner, the node of a voter dies. The operator \
         does not raise the quorum meanwhile, and goes on when the node is back.",
        w,
    )
}

fn the_operator_dies_between_two_effects() -> Scenario {
    let mut w = quiet(1);
    settled(&mut w);
    scale(&mut w, 2);
    until(&mut w, "etcd has a learner", |w| learners(w) == 1);
    w.log(|| "operator: its process ends, before it has noted that etcd took the learner".into());
    w.operator = None;
    w.pass(3_000);
    settled(&mut w);
    page(
        "the-operator-dies.md",
        "The operator dies between two effects",
        "A cluster of one grows to two. The operator dies right after etcd has taken in the new member, and before it has noted \
         that anywhere. The next operator does not add it a second time: it asks etcd what is there, and goes on from that.",
        w,
    )
}
