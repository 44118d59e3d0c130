//! The rollout policy in every order of a few edits and faults.

mod mutants;
mod search;
mod world;

mod slow {
    use super::*;

    #[test]
    fn the_rules_hold_after_any_three_events() {
        search::check(3, &search::LONGEST);
    }

    #[test]
    #[ignore = "takes minutes, and several gigabytes"]
    fn the_rules_hold_after_any_four_events() {
        search::check(4, &[(3, [21, 45])]);
    }
}
