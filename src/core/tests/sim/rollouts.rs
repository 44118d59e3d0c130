//! Scripts for edits that once stopped writes, or kept their own cure away.

use etcd_operator_core::{record::Rollback, spec::Blueprint};

use super::{
    kube::CRASHES,
    load::{AGENT, CROWDS, NO_NODE, USUAL_MEMORY},
    script,
    world::World,
};

fn pause(w: &World) -> Option<&Rollback> {
    w.server.cluster.as_ref()?.view.recorded.pause().map(|(_, rollback)| rollback)
}

fn set_metadata(w: &mut World, metadata: impl Into<String>) {
    w.set_spec(Blueprint { metadata: metadata.into(), ..w.spec() }, false);
}

fn pods(w: &World) -> Vec<String> {
    w.server.pods.iter().filter(|pod| !w.server.is_trial(pod.m)).map(|pod| pod.view.uid.to_string()).collect()
}

/// An annotation injects an agent that does not start. It restarts nothing, and then a member loses its Pod.
fn evicted_with_a_broken_agent(w: &mut World) {
    w.begin_edits(true, false);
    let before = pods(w);
    set_metadata(w, AGENT);
    w.run_for(40);
    w.require(pods(w) == before, "an annotation restarts a member");
    w.require(
        w.server.members.iter().all(|o| o.view.blueprint.metadata.contains(AGENT)),
        "it does not arrive",
    );
    w.remove_pod(1);
    w.run_for(20);
    w.require(!w.is_at_rest(), "the agent starts");
}

#[test]
fn a_member_that_fails_with_new_metadata_goes_back() {
    let steps = |w: &mut World| {
        evicted_with_a_broken_agent(w);
        w.wait_until(|w| pause(w).is_some() && w.is_at_rest());
        set_metadata(w, "");
    };
    script::run(3, steps, &[]);
}

#[test]
fn metadata_that_is_taken_back_frees_its_member_at_once() {
    let steps = |w: &mut World| {
        evicted_with_a_broken_agent(w);
        set_metadata(w, "");
        w.run_for(20);
        w.require(w.is_at_rest(), "the member keeps its Pod");
    };
    script::run(3, steps, &[]);
}

#[test]
fn a_member_that_goes_back_gets_a_label_that_admission_demands_by_now() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        set_metadata(w, "m");
        w.run_for(10);
        w.load().demands_label = true;
        w.set_pod(CRASHES);
        w.wait_until(|w| pause(w).is_some());
        w.run_for(35);
        let is_back = w.server.members.iter().all(|o| o.view.blueprint.pod == "t" && o.view.permit.is_none());
        w.require(is_back, "the member does not come back");
        w.set_pod("t");
    };
    script::run(1, steps, &[]);
    script::run(3, steps, &[]);
}

#[test]
fn in_an_outage_an_edit_that_fits_no_node_reaches_one_member() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.exceed_usual_memory();
        w.run_for(30);
        w.set_pod(NO_NODE);
        w.run_for(70);
        w.load().memory = USUAL_MEMORY;
        let ended = w.now;
        w.wait_for_writes();
        // The kubelet's backoff, and the time in which writes must last.
        w.require(w.now.since(ended).as_secs() < 150, "writes wait for the edit");
        w.set_pod("t");
    };
    script::run(3, steps, &[]);
}

#[test]
fn members_that_cannot_join_do_not_block_the_edit_that_lets_them() {
    let steps = |w: &mut World| {
        w.begin_edits(false, false);
        w.set_pod(CROWDS);
        w.run_for(5);
        w.wait_until(World::is_at_rest);
        w.server.edit_cluster(|c| c.view.replicas = 5);
        w.run_for(250);
        w.require(w.is_crowded() && !w.is_at_rest(), "there is room");
        w.set_pod("u");
        w.wait_for(|w| {
            w.require(pause(w).is_none(), "the cure is blamed");
            w.is_at_rest().then_some(())
        });
    };
    script::run(3, steps, &[]);
}

#[test]
fn a_label_reaches_a_single_member_and_does_not_repeat_its_outage() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.set_pod(NO_NODE);
        w.wait_until(|w| pause(w).is_some());
        w.wait_for_writes();
        let before = pods(w);
        set_metadata(w, "m");
        w.run_for(100);
        w.require(pods(w) == before && pause(w).is_some(), "the spec is tried again");
        w.require(w.server.members[0].view.blueprint.metadata == "m", "the label does not arrive");
        w.set_pod("t");
    };
    script::run(1, steps, &[]);
}

#[test]
fn an_edit_moves_members_off_a_node_pool_that_is_gone() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.retire("t".into());
        w.run_for(10);
        w.set_pod("u");
        w.run_for(30);
        let takes_writes = w.try_write();
        w.require(takes_writes, "writes wait for a timeout");
    };
    script::run(3, steps, &[]);
}
