//! The first sentence of Progressing is a short step. The plugin shows only that sentence while the step is on time.

use etcd_operator_core::{
    condition::ConditionStatus,
    reason::Reason,
    record::{Phase, RestoreStage},
    situation::ClusterSituation,
    spec::Permit,
    view::Presence,
};

use crate::{fixtures::*, quorum_loss::under_way, restore_in_place::at};

/// With a member's name of eight characters, this makes about 60.
const LONGEST: usize = 58;

#[track_caller]
fn assert_step(s: &ClusterSituation) {
    let progressing = report(s).progressing;
    assert_eq!(progressing.status, ConditionStatus::True, "{progressing:?}");
    let step = progressing.message.split(". ").next().unwrap();
    let alarms = ["`", "would", "if ", "make sure", "cannot", "--"];
    assert!(step.len() <= LONGEST && !alarms.iter().any(|word| step.contains(word)), "{step}");
}

fn running() -> ClusterSituation {
    cluster(3, (0..3).map(voter).collect())
}

#[test]
fn a_bring_up_has_short_steps() {
    assert_step(&unformed(vec![]));
    assert_step(&cluster(3, vec![voter(0), joined(1)]));
    let mut s = running();
    s.cluster.unretained = Some("PVC data-m0".into());
    assert_step(&s);
}

#[test]
fn a_rollout_has_short_steps() {
    use Reason::*;
    for reason in
        [SpecChanged, VersionDiffers, ClientRemoved, RestartRequested, CertificatesChanged, VoterMoves]
    {
        let mut s = running();
        s.members[1].member.permit = Some(Permit { reason, pod_uid: Some(pod(1).uid), generation: 0 });
        assert_step(&s);
    }
    let mut s = running();
    s.cluster.restart = Some("now".into());
    (s.members[2].member.restart, s.members[2].serving_since) = (s.cluster.restart.clone(), Some(NOW));
    assert_step(&s);
}

#[test]
fn a_recovery_has_short_steps() {
    for phase in [Phase::Fencing, Phase::Rewriting, Phase::Returning] {
        let mut s = under_way(phase);
        assert_step(&s);
        s.members[1].pod = Presence::Present(idle_pod(1));
        assert_step(&s);
    }
}

#[test]
fn a_restore_in_place_has_short_steps() {
    use RestoreStage::*;
    assert_step(&crate::restore_in_place::asked());
    for stage in [Preparing, Saving, Fencing, Starting, Growing] {
        assert_step(&at(stage));
    }
}
