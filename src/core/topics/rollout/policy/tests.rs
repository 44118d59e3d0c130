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
