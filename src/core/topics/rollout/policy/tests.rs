//! Rules that the simulation's schedules do not reach.

use super::*;

#[test]
fn a_member_that_has_come_back_gets_the_target_before_the_next_pause() {
    let member = |state| Member {
        revision: Target,
        state,
        joining: false,
        stale: false,
        keeps_revision: false,
        full: false,
        restarted: true,
        crashed: false,
        unconfirmed: false,
        withdrawn: false,
        held: false,
    };
    let decide_with = |second: Member| {
        decide(Rollout {
            members: &[member(Failed(Runs)), Member { revision: LastGood, ..second }],
            phase: Retry,
            service: Service::NoQuorum,
            has_spare: false,
            may_restart: true,
            backoff_is_over: true,
            may_retry: true,
            has_broken_link: false,
        })
    };
    assert_eq!(decide_with(member(CameBack)), Decision::Step(Step::Update(1)));
    assert_eq!(decide_with(member(Healthy)), Decision::Step(Step::Pause(0)));
}

#[test]
fn the_last_adopted_voter_goes_back_once_the_others_serve() {
    let member = |revision, state| Member {
        revision,
        state,
        joining: false,
        stale: false,
        keeps_revision: false,
        full: false,
        restarted: false,
        crashed: false,
        unconfirmed: state != Healthy,
        withdrawn: false,
        held: false,
    };
    let decide_with = |second: Revision| {
        decide(Rollout {
            members: &[member(Target, Down(Pending)), member(second, Healthy), member(LastGood, Healthy)],
            phase: Paused(Pause {
                by: Some(2),
                has_other_metadata: false,
                clears_metadata: false,
                restores: false,
            }),
            service: Service::Writes,
            has_spare: true,
            may_restart: true,
            backoff_is_over: false,
            may_retry: false,
            has_broken_link: false,
        })
    };
    assert_eq!(decide_with(LastGood), Decision::Step(Step::Update(0)));
    assert_eq!(
        decide_with(Target),
        Decision::Wait(vec![]),
        "the target works elsewhere, so the Pod may be slow"
    );
}
