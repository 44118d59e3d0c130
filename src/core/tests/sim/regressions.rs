//! Rare situations that the operator or a property must get right. Each test is a script, which must reach its situation, break
//! no property and converge.

mod certificates;

use etcd_operator_core::{
    disk::MIB,
    reason::Reason,
    record::{LastGood, RestoreStage},
    spec::{Blueprint, Permit},
    version::EtcdVersion,
    view::{ClusterView, MemberView, PodFailure, SnapshotState},
};

use super::{
    calls::ApiCall,
    etcd::{Listed, Process},
    kube::{M, PodObj, member_of, name_of},
    load::{Breakdown, Flaw, USUAL_MEMORY},
    observer::{Event, Moment, Situation},
    restores::Restores,
    schedule, script,
    world::World,
};

impl Moment<'_> {
    fn cluster(&self) -> Option<&ClusterView> {
        self.w.server.cluster.as_ref().map(|c| &c.view)
    }

    fn member(&self) -> Option<&MemberView> {
        self.w.server.member(self.m).map(|o| &o.view)
    }

    fn pod(&self) -> Option<&PodObj> {
        self.w.server.pod(self.m).map(|pod| &**pod)
    }

    fn process(&self) -> Option<&Process> {
        self.w.etcd.processes.iter().find(|p| p.m == self.m)
    }

    fn listed(&self) -> Option<&Listed> {
        self.w.etcd.instances[self.w.main_instance()?].members.iter().find(|l| l.m == self.m)
    }

    fn is_voter(&self) -> bool {
        self.listed().is_some_and(|l| !l.learner)
    }

    fn is_learner(&self) -> bool {
        self.listed().is_some_and(|l| l.learner)
    }

    /// Whether the condition holds for another member.
    fn another(&self, holds: impl Fn(&Moment<'_>) -> bool) -> bool {
        self.w.server.members.iter().any(|o| o.m != self.m && holds(&Moment { m: o.m, ..*self }))
    }

    fn has_quorum(&self) -> bool {
        self.w.main_instance().is_some_and(|n| self.w.etcd.has_quorum(n))
    }

    fn has_dead_link(&self) -> bool {
        self.w.load.as_ref().is_some_and(|load| load.links.dropped.is_some())
    }

    fn has_permit(&self) -> bool {
        self.member().is_some_and(|member| member.permit.is_some())
    }

    fn has_outdated_pod(&self) -> bool {
        self.pod().zip(self.member()).is_some_and(|(pod, member)| !pod.has_settings(&member.blueprint))
    }

    fn lacks_memory(&self) -> bool {
        self.w.flaw_of(self.m) == Some(Flaw::TooLittleMemory)
    }

    fn runs_out_of_memory(&self) -> bool {
        matches!(self.event, Event::OutOfMemory(m) if m == self.m)
    }

    fn is_defragmented_under_alarm(&self) -> bool {
        self.process().is_some_and(|p| p.defragmenting) && self.w.has_alarm()
    }

    fn runs_3_7(&self) -> bool {
        self.w.version_of(self.m).is_some_and(|version| version.minor == 7)
    }

    /// The stage of the restore in place, and whether this member gets the restored data.
    fn restore(&self) -> Option<(RestoreStage, bool)> {
        self.cluster()?.recorded.in_place.as_ref().map(|r| (r.stage, r.member == name_of(self.m)))
    }

    fn last_good(&self) -> Option<&LastGood> {
        self.cluster()?.recorded.last_good.as_deref()
    }

    /// Whether the present spec would work, and is rolled back because this member did not start with it.
    fn holds_back_cure(&self) -> bool {
        let rollback = self.last_good().and_then(|good| good.rollback.as_ref());
        rollback.zip(self.cluster()).is_some_and(|(rollback, cluster)| {
            rollback.member == name_of(self.m)
                && rollback.generation == cluster.generation
                && self.w.flaw(&cluster.blueprint).is_none()
        })
    }

    /// The member whose Pod the operator has just deleted or evicted.
    fn stopped(&self) -> Option<M> {
        match self.event {
            Event::Wrote(ApiCall::DeletePod { m, .. } | ApiCall::EvictPod { m, .. }) => Some(*m),
            _ => None,
        }
    }

    /// Whether the operator has just stopped this running voter, which has a permit to restart.
    fn stops_with_permit(&self) -> bool {
        self.stopped() == Some(self.m) && self.has_permit() && self.is_voter() && self.process().is_some()
    }

    /// Whether the operator stops a second voter while this member's Pod is terminating. Both have a permit.
    fn stops_beside_another(&self) -> bool {
        self.has_permit()
            && self.pod().is_some_and(|pod| pod.view.deleting)
            && self.another(|other| other.stops_with_permit())
    }
}

/// A limit that suffices after [`World::exceed_usual_memory`].
const AMPLE_MEMORY: u64 = USUAL_MEMORY + 2;

fn view(w: &World) -> &ClusterView {
    &w.server.cluster.as_ref().unwrap().view
}

/// Asks for etcd 3.7, and waits until that is the target.
fn upgrade(w: &mut World) {
    let version = Some(EtcdVersion::new(3, 7, 40));
    w.set_spec(Blueprint { version, ..w.spec() }, false);
    w.wait_until(|w| w.server.target().unwrap().version == version);
}

/// All members run out of memory, and a higher limit is rolled back during a registry outage. Returns the member that failed.
fn roll_back_a_cure(w: &mut World) -> M {
    w.begin_edits(true, false);
    w.exceed_usual_memory();
    w.run_for(40);
    w.load().registry_is_down = true;
    w.set_memory_limit(AMPLE_MEMORY);
    let m =
        w.wait_for(|w| member_of(view(w).recorded.last_good.as_ref()?.rollback.as_ref()?.member.as_str()));
    w.load().registry_is_down = false;
    m
}

/// The member that leads etcd.
fn leader(w: &World) -> M {
    let etcd = &w.etcd.instances[0];
    etcd.by_id(etcd.leader.unwrap()).unwrap().m
}

/// Asks for a restore in place that saves the data first.
fn ask_restore(w: &mut World) {
    w.restores = Some(Restores::new(false));
    w.ask_restore(w.cluster_id());
    w.server.edit_cluster(|c| {
        let request = c.view.in_place.as_mut().unwrap();
        (request.snapshot, request.stop_first) = (Some(SnapshotState::Running(None)), false);
    });
}

#[test]
fn a_restored_members_pod_loses_its_annotations() {
    let steps = |w: &mut World| {
        ask_restore(w);
        let m = w.wait_for(|w| {
            let m = member_of(w.in_place()?.member.as_str())?;
            w.server.pod(m)?.view.restore.is_none().then_some(m)
        });
        w.server.edit_pod(m, |p| p.view.instruction = None);
        w.wait_until(|w| w.in_place().is_some_and(|r| r.stage == RestoreStage::Restored));
    };
    script::run(
        3,
        steps,
        &[|at| {
            at.restore() == Some((RestoreStage::Starting, true))
                && at.process().is_none()
                && at.pod().is_some_and(|p| {
                    p.view.instruction.is_none() && p.view.restore.is_none() && !p.view.deleting
                })
        }],
    );
}

#[test]
fn a_member_fails_just_after_a_promotion_that_the_operator_has_not_seen() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.server.edit_cluster(|c| c.view.replicas = 2);
        w.wait_until(|w| w.etcd.processes.len() == 2);
        w.set_memory_limit(AMPLE_MEMORY);
        w.wait_until(|w| w.etcd.instances[0].voters().count() == 2);
        w.operator = None;
        w.break_down(1, Breakdown::ReadOnlyVolume);
        w.remove_pod(1);
        w.run_for(100);
    };
    script::run(
        1,
        steps,
        &[
            |at| at.is_learner(),
            |at| {
                let is_unseen = at.is_voter() && at.member().is_some_and(|member| !member.recorded.is_voter);
                is_unseen && at.process().is_none() && !at.has_quorum() && at.last_good().is_some()
            },
        ],
    );
}

const RESTARTS_WITHOUT_QUORUM: Situation =
    &[|at| at.stops_with_permit() && !at.has_quorum(), |at| at.stops_beside_another() && !at.has_quorum()];

/// Three of five nodes are lost, and the other two members run in new Pods that have never served. Then the user edits the cluster.
fn edit_without_quorum(w: &mut World, edit: fn(&mut ClusterView)) {
    (2..5).for_each(|m| w.send_away(m));
    (0..2).for_each(|m| w.remove_pod(m));
    w.run_for(100);
    w.pods_linger = true;
    w.server.edit_cluster(|c| edit(&mut c.view));
    w.run_for(100);
    w.pods_linger = false;
}

#[test]
fn members_without_a_quorum_restart_together_on_request() {
    script::run(5, |w| edit_without_quorum(w, |c| c.restart = Some("now".into())), RESTARTS_WITHOUT_QUORUM);
}

#[test]
fn a_member_without_a_quorum_restarts_for_a_new_spec() {
    // Until etcd runs with the spec, one member has it.
    script::run(
        5,
        |w| edit_without_quorum(w, |c| c.blueprint.pod = "u".into()),
        &RESTARTS_WITHOUT_QUORUM[..1],
    );
}

#[test]
fn a_restore_fences_members_whose_restart_is_permitted() {
    let steps = |w: &mut World| {
        ask_restore(w);
        // Fencing begins in the round after the data is saved.
        w.wait_until(|w| w.server.cluster.as_ref().unwrap().saved.is_some());
        // After a write with an unknown outcome, two members can have a permit.
        for m in 0..2 {
            let pod_uid = w.server.pod(m).map(|pod| pod.view.uid.clone());
            let permit = Permit { reason: Reason::RestartRequested, pod_uid, generation: 0 };
            w.server.edit_member(m, |o| o.view.permit = Some(permit));
        }
        w.run_for(10);
    };
    script::run(
        3,
        steps,
        &[
            |at| at.stops_with_permit(),
            |at| at.stops_beside_another() && at.restore().is_some_and(|(stage, _)| stage.stops_members()),
        ],
    );
}

#[test]
fn the_operator_restarts_during_a_crash_loop() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.exceed_usual_memory();
        let loops = |pod: &PodObj| pod.killed.is_some_and(|(_, times)| times >= 3);
        w.wait_until(|w| w.etcd.processes.is_empty() && w.server.pods.iter().all(|pod| loops(pod)));
        schedule::crash(w);
        w.run_for(10);
        w.set_memory_limit(AMPLE_MEMORY);
        w.wait_for_writes();
    };
    script::run(
        3,
        steps,
        &[|at| {
            let crashes = at.pod().and_then(|pod| pod.killed).map_or(0, |(_, times)| times);
            matches!(at.event, Event::OperatorStarted)
                && crashes >= 3
                && at.process().is_none()
                && !at.has_quorum()
        }],
    );
}

#[test]
fn more_memory_ends_the_failures_of_a_defragmentation() {
    /// With etcd 3.7 each failure leaves a file, so the operator stops trying.
    fn fails(at: &Moment<'_>) -> bool {
        at.runs_out_of_memory() && at.is_defragmented_under_alarm() && at.runs_3_7()
    }
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        upgrade(w);
        w.wait_until(World::is_at_rest);
        w.run_for(30);
        w.set_data(w.server.target().unwrap().quota);
        w.try_write();
        w.set_data(MIB);
        for _ in 0..2 {
            w.wait_until(|w| w.etcd.processes.iter().any(|p| p.defragmenting));
            w.exceed_usual_memory();
            w.enforce_limits();
            w.load().memory = USUAL_MEMORY;
            w.run_for(100);
        }
        w.exceed_usual_memory();
        w.set_memory_limit(AMPLE_MEMORY);
        w.wait_for_writes();
    };
    script::run(
        1,
        steps,
        &[
            fails,
            fails,
            |at| at.lacks_memory() && at.has_permit(),
            |at| at.is_defragmented_under_alarm() && !at.lacks_memory(),
        ],
    );
}

#[test]
fn a_minor_is_reverted_after_etcd_has_migrated_the_data() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        let before = w.spec();
        upgrade(w);
        w.wait_until(|w| w.load.as_ref().is_some_and(|load| load.cluster_version == 7));
        w.set_spec(before, false);
        // Members that fail now must not go back to the last good version either.
        w.exceed_usual_memory();
        w.run_for(100);
        w.set_memory_limit(AMPLE_MEMORY);
        w.wait_for_writes();
    };
    script::run(
        3,
        steps,
        &[|at| {
            let is_migrated = at.w.load.as_ref().is_some_and(|load| load.cluster_version == 7);
            let is_reverted =
                at.cluster().and_then(|c| c.blueprint.version).is_some_and(|version| version.minor == 6);
            is_migrated && is_reverted && at.runs_3_7() && at.has_permit() && at.last_good().is_some()
        }],
    );
}

#[test]
fn a_member_runs_out_of_memory_after_its_permit_was_withdrawn() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.set_memory_limit(AMPLE_MEMORY);
        let m = w.wait_for(|w| w.server.members.iter().find(|o| o.view.permit.is_some()).map(|o| o.m));
        // A new operator has no grant and waits for the other member, so the next edit withdraws the permit.
        w.operator = None;
        w.break_down((m + 1) % 3, Breakdown::VolumeDoesNotAttach);
        w.remove_pod((m + 1) % 3);
        w.set_memory_limit(AMPLE_MEMORY + 1);
        w.wait_until(|w| w.server.member(m).unwrap().view.permit.is_none());
        w.exceed_usual_memory();
        w.wait_for_writes();
    };
    script::run(
        3,
        steps,
        &[
            |at| {
                let had_permit = at.before.member(at.m).is_some_and(|o| o.view.permit.is_some());
                had_permit && !at.has_permit() && at.has_outdated_pod()
            },
            |at| at.runs_out_of_memory() && !at.has_permit() && at.has_outdated_pod(),
        ],
    );
}

#[test]
fn a_member_that_is_to_leave_is_cut_off_from_the_leader() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        let leader = leader(w);
        let m = (leader + 1) % 3;
        w.load().links.dropped = Some((leader, m, w.now));
        w.server.delete_member(m, w.now);
        w.wait_until(|w| w.server.member(m).is_none());
    };
    script::run(
        3,
        steps,
        &[|at| {
            let is_cut_off = at.has_quorum() && at.process().is_some_and(|p| p.apart && !p.defragmenting);
            is_cut_off && at.is_voter() && at.member().is_some_and(|member| !member.stays())
        }],
    );
}

#[test]
fn the_member_that_a_cure_was_rolled_back_for_has_damaged_data() {
    let steps = |w: &mut World| {
        let m = roll_back_a_cure(w);
        w.break_down(m, Breakdown::DamagedData);
        w.wait_for_writes();
    };
    script::run(
        3,
        steps,
        &[|at| {
            at.holds_back_cure()
                && at.w.is_broken(at.m, Breakdown::DamagedData)
                && at.another(|other| other.lacks_memory())
        }],
    );
}

#[test]
fn an_upgrade_is_recorded_while_a_member_is_created() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        let version = w.spec().version;
        upgrade(w);
        // The request of a previous operator process arrives.
        w.late_writes
            .push((w.now, ApiCall::CreateMember { seed: false, trial: None, waiting: false, version }));
        w.land_due();
        w.require(
            w.server.member(3).is_some_and(|o| o.view.blueprint.version == version),
            "the member lacks the version of its request",
        );
    };
    script::run(
        3,
        steps,
        &[|at| {
            let Event::Wrote(ApiCall::CreateMember { version: Some(sent), .. }) = at.event else {
                return false;
            };
            at.w.server
                .target()
                .and_then(|target| target.version)
                .is_some_and(|recorded| recorded.minor > sent.minor)
        }],
    );
}

#[test]
fn an_image_arrives_just_as_its_spec_is_rolled_back() {
    let steps = |w: &mut World| {
        let m = roll_back_a_cure(w);
        while w.kubelet(m) {}
        w.wait_for_writes();
    };
    script::run(
        3,
        steps,
        &[
            |at| {
                at.w.flaw_of(at.m).is_none()
                    && at.pod().is_some_and(|pod| {
                        matches!(
                            pod.view.trouble,
                            Some(PodFailure::ImagePull(_) | PodFailure::ImageNotFound(_))
                        )
                    })
            },
            |at| {
                let has_spec =
                    at.pod().zip(at.cluster()).is_some_and(|(pod, c)| pod.made_from.pod == c.blueprint.pod);
                at.holds_back_cure() && has_spec && at.process().is_some()
            },
        ],
    );
}

#[test]
fn the_learner_that_a_spec_was_rolled_back_for_is_replaced() {
    let steps = |w: &mut World| {
        w.begin_edits(true, false);
        w.load().registry_is_down = true;
        w.set_memory_limit(AMPLE_MEMORY);
        w.server.edit_cluster(|c| c.view.replicas = 3);
        let m = w
            .wait_for(|w| member_of(view(w).recorded.last_good.as_ref()?.rollback.as_ref()?.member.as_str()));
        w.server.delete_member(m, w.now);
        w.wait_until(|w| w.server.member(m).is_none());
        w.load().registry_is_down = false;
        w.exceed_usual_memory();
        w.run_for(10);
        w.wait_for_writes();
    };
    script::run(
        2,
        steps,
        &[|at| at.holds_back_cure() && at.is_learner(), |at| at.holds_back_cure() && at.member().is_none()],
    );
}

#[test]
fn a_voter_is_drained_while_a_learner_has_too_little_memory() {
    let steps = |w: &mut World| {
        // Without outages, the cluster must take writes at every moment.
        w.begin_edits(false, false);
        w.set_memory_limit(USUAL_MEMORY - 1);
        w.server.edit_cluster(|c| c.view.replicas = 4);
        w.wait_until(|w| w.etcd.instances[0].members.len() == 4);
        // The evicted Pod's volume is slow to follow it to another node.
        w.break_down(2, Breakdown::VolumeDoesNotAttach);
        w.run_for(40);
    };
    script::run(
        3,
        steps,
        &[|at| {
            at.is_learner()
                && at.runs_out_of_memory()
                && at.another(|other| other.is_voter() && other.process().is_none())
        }],
    );
}

#[test]
fn a_paused_cluster_resumes_with_one_of_three_volumes_lost_and_replaces_that_member() {
    for (lost, replicas) in [(0, 3), (2, 3), (0, 1), (1, 2), (1, 5)] {
        let steps = |w: &mut World| {
            w.set_replicas(0);
            w.wait_until(|w| w.unpaused().is_none());
            w.require(w.server.pvcs.len() == 3, "the pause has deleted a volume");
            w.server.pvcs.retain(|v| v.m != lost);
            w.set_replicas(replicas);
            w.wait_until(|w| w.server.member(lost).is_none());
        };
        script::run(3, steps, &[|at| at.is_voter() && at.has_quorum() && at.w.server.pvc(at.m).is_none()]);
    }
}

#[test]
fn the_leader_hands_over_to_the_voter_that_reaches_a_member_which_it_does_not() {
    let steps = |w: &mut World| {
        w.begin_edits(false, false);
        w.run_for(100);
        let (leader, term) = (leader(w), w.etcd.instances[0].term);
        w.load().links.dropped = Some((leader, (leader + 1) % 3, w.now));
        w.run_for(60);
        w.require(w.etcd.processes.iter().all(|p| w.etcd.serves(p)), "a member is still cut off after 90 s");
        let hub = w.etcd.instances[0].leader;
        w.run_for(400);
        w.require(
            (w.etcd.instances[0].leader, w.etcd.instances[0].term) == (hub, term),
            "the leadership flaps",
        );
    };
    script::run(3, steps, &[|at| at.has_quorum() && at.process().is_some_and(|p| p.apart)]);
}

#[test]
fn no_drain_evicts_the_new_leader_after_a_transfer_for_a_dead_link() {
    let steps = |w: &mut World| {
        w.begin_edits(false, false);
        w.run_for(100);
        let first = leader(w);
        w.load().links.dropped = Some((first, (first + 1) % 3, w.now));
        w.wait_until(|w| leader(w) != first);
        // The member that was cut off is Ready again, and reaches only the new leader.
        for _ in 0..60 {
            w.run_for(1);
            w.require(w.server.pdb_refuses, "the PDB allows the eviction of the leader");
        }
    };
    script::run(
        3,
        steps,
        &[
            |at| at.has_quorum() && at.process().is_some_and(|p| p.apart),
            |at| at.pod().is_some_and(|pod| !pod.view.ready),
            |at| at.has_dead_link() && at.pod().is_some_and(|pod| pod.view.ready),
        ],
    );
}

#[test]
fn a_link_dies_while_a_member_restarts() {
    for other in [1, 2] {
        let steps = |w: &mut World| {
            w.begin_edits(false, false);
            w.set_memory_limit(AMPLE_MEMORY);
            let m = w.wait_for(|w| w.server.members.iter().find(|o| o.view.permit.is_some()).map(|o| o.m));
            w.load().links.dropped = Some((m, (m + other) % 3, w.now));
            w.run_for(100);
        };
        script::run(3, steps, &[|at| at.has_dead_link() && at.has_permit()]);
    }
}
