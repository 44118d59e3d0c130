//! Which failure pauses a rollout, what the pause records, and what ends it.

use etcd_operator_core::{
    certificates::{Port, Rejection},
    etcd::Probe,
};

use super::*;

fn is_paused(mut s: ClusterSituation) -> bool {
    record(&mut s);
    s.rollback().is_some()
}

#[test]
fn a_member_has_come_back_only_under_a_permit_for_the_last_good_spec() {
    let stays_paused = |change: fn(&mut MemberView)| {
        let mut s = healthy(1);
        edit(&mut s, bad);
        restart(&mut s);
        crash_loop(&mut s, 0);
        settle(&mut s);
        permit_restart(&mut s, 0, true);
        change(&mut s.members[0].member);
        is_paused(s)
    };
    assert!(!stays_paused(|_| {}));
    assert!(stays_paused(|m| (m.generation, m.pod_generation) = (9, 9)), "the permit is for an older spec");
    assert!(stays_paused(|m| bad(&mut m.blueprint)));
}

#[test]
fn a_spare_voter_that_serves_again_ends_the_pause_if_its_next_pod_would_be_refused() {
    let mut s = rolled_back();
    permit_restart(&mut s, 1, true);
    assert!(is_paused(s.clone()));
    refuse_next_pod(&mut s, 1, NOW);
    assert!(!is_paused(s));
}

#[test]
fn blamed_labels_stay_on_trial_until_a_pod_that_works_with_them_has_ended_the_pause() {
    let mut s = labelled();
    pod_of(&mut s.members[1]).made_from = 2;
    stop(&mut s, 1, Some(injected()));
    pass(&mut s, 900);
    assert!(is_paused(s.clone()));
    pod_of(&mut s.members[2]).made_from = 2;
    let mut restoring = s.clone();
    restoring.staged = Some(Box::new(newcomer(9)));
    record(&mut restoring);
    assert_eq!(last_good(&mut restoring).blueprint.metadata, "");
    assert!(!is_paused(s));
}

#[test]
fn a_joiner_that_has_crashed_with_an_edit_pauses_it_before_a_voter_tries_it() {
    let mut s = with_joiner();
    crash_loop(&mut s, 3);
    assert!(!is_paused(s.clone()));
    s.members[3].starts.crashed = Some(NOW);
    record(&mut s);
    assert!(s.rollback().is_some() && retry_of(&mut s).crashed);
}

#[test]
fn an_edit_is_not_proved_while_a_joiner_has_crashed_with_it() {
    let is_proved = |crashed| {
        let mut s = with_joiner();
        s.members.iter_mut().for_each(|m| bad(&mut m.member.blueprint));
        s.members[3].starts.crashed = crashed;
        report(&s).record.last_good.is_none()
    };
    assert_eq!([None, Some(NOW)].map(is_proved), [true, false]);
}

#[test]
fn in_a_retry_without_evidence_a_joiner_pauses_the_rollout_only_by_failing() {
    let pauses = |awaits, fails| {
        let mut s = with_joiner();
        begin_retry(&mut s, 0);
        retry_of(&mut s).awaits = Some(awaits);
        if fails {
            crash_loop(&mut s, 3);
        }
        is_paused(s)
    };
    assert!(pauses(Awaits::Request, true));
    assert!(!pauses(Awaits::Request, false) && !pauses(Awaits::Nothing, true));
}

#[test]
fn without_a_quorum_an_outdated_voter_excuses_a_failure_and_a_learner_does_not() {
    let pauses = |third| {
        let mut s = leaderless_beside(third);
        stop(&mut s, 2, None);
        pass(&mut s, 900);
        s.rollback().is_some()
    };
    assert_eq!([voter(2), joined(2)].map(pauses), [false, true]);
}

#[test]
fn the_only_voter_tries_a_new_pod_that_is_due_before_its_sidecar_pauses_the_rollout() {
    let pauses = |request: Option<&str>| {
        let mut s = healthy(1);
        edit(&mut s, bad);
        restart(&mut s);
        serve(&mut s, 0);
        let pod = pod_of(&mut s.members[0]);
        (pod.ready, pod.awaits_injected) = (false, Some(("agent".into(), NOW)));
        s.cluster.restart = request.map(Into::into);
        pass(&mut s, 60);
        s.rollback().is_some()
    };
    assert_eq!([None, Some("now")].map(pauses), [true, false]);
}

#[test]
fn nospace_ends_a_pause_only_for_a_full_member_that_lacks_the_target() {
    let stays_paused = |full: usize| {
        let mut s = one_ahead();
        raise(&mut s, "NOSPACE");
        let Probe::Answered { status, .. } = &mut s.members[full].probe else { panic!("it is silent") };
        status.db_size_in_use = 2 * GIB;
        is_paused(s)
    };
    assert_eq!([0, 1].map(stays_paused), [false, true]);
}

#[test]
fn a_lack_of_memory_counts_against_a_paused_edit_if_the_pod_had_its_settings() {
    let counts = |change: fn(&mut ClusterSituation)| {
        let mut s = one_ahead();
        retry_of(&mut s).crashed = false;
        s.members[1].starts.ran_out_of_memory = true;
        change(&mut s);
        record(&mut s);
        retry_of(&mut s).crashed
    };
    assert!(counts(|_| {}));
    assert!(counts(|s| s.members[1].member.blueprint.version = Some(EtcdVersion::new(3, 6, 17))));
    assert!(!counts(|s| permit_restart(s, 1, true)), "its Pod has an earlier spec");
}

#[test]
fn after_a_refusal_the_retry_awaits_a_trial_pod_whatever_the_previous_pod_shows() {
    let awaits = |is_refused| {
        let mut s = tried(bad, Some(injected()));
        if is_refused {
            permit_restart(&mut s, 1, true);
            refuse_next_pod(&mut s, 1, NOW);
        }
        pass(&mut s, 900);
        retry_of(&mut s).awaits
    };
    assert_eq!([false, true].map(awaits), [Some(Awaits::SpareVoter), Some(Awaits::TrialPod)]);
}

#[test]
fn an_edit_is_not_blamed_for_a_link_from_a_member_whose_certificate_was_rejected() {
    let fails = |by_peers| {
        let mut s = secured(by("o", "o"));
        edit(&mut s, bad);
        s.members[1].member.blueprint = target(&s);
        links::read(&mut s, &[(2, 1)], Time(0));
        let (id, member) = (by("o", "o").id, "m2".into());
        s.cluster.recorded.rejected.push(Rejection { port: Port::Peer, id, member, by_peers, retry: NOW });
        matches!(assessed(&s).members[1].state, MemberState::Failed(_))
    };
    assert_eq!([false, true].map(fails), [true, false]);
}

#[test]
fn a_pause_ends_once_the_last_good_spec_has_become_the_spec_and_the_target() {
    let mut s = failed(|b| b.version = Some(EtcdVersion::new(3, 6, 17)));
    record(&mut s);
    last_good(&mut s).blueprint.version = s.cluster.blueprint.version;
    record(&mut s);
    assert!(s.rollback().is_some(), "the target had yet to follow");
    assert!(!is_paused(s));
}

#[test]
fn a_pause_stands_while_only_the_recorded_target_is_the_last_good_spec() {
    let mut s = rolled_back();
    s.cluster.recorded.target.as_mut().unwrap().blueprint = blueprint();
    assert!(is_paused(s));
}
