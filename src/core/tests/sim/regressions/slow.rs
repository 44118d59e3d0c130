//! Random schedules that have found a fault for which no script or test of a decision exists. Any change to the simulation or
//! to a decision may move a schedule away from its fault, so add no seed here. Remove a seed once its fault has such a test.
//! `git log -S` with the offset finds the commit that mended the fault.

use crate::sim::{
    edits::EDITS, history::HISTORY, outages::OUTAGES, rotations::ROTATIONS, run, schedule, slow::SLOW,
};

#[test]
fn no_restart_defragmentation_or_crash_in_these_schedules_breaks_a_property() {
    let outages = [
        466, 919, 1_772, 4_019, 4_097, 4_286, 4_603, 5_536, 5_625, 7_697, 9_954, 11_561, 11_933, 12_394,
        12_633, 12_828, 13_765, 17_254, 17_435,
    ]
    .map(|offset| OUTAGES.start + offset);
    let edits = [
        1_940, 2_056, 2_963, 4_982, 5_838, 6_773, 6_879, 8_122, 9_574, 9_937, 10_403, 10_678, 11_375, 11_957,
        12_001, 13_755, 14_585, 19_168,
    ]
    .map(|offset| EDITS.start + offset);
    let slow = [
        89, 249, 273, 383, 573, 647, 675, 1_125, 4_059, 4_925, 5_721, 8_159, 9_782, 12_873, 15_371, 15_407,
        15_695, 16_463, 16_706, 16_771, 17_759, 18_183, 18_859, 20_555,
    ]
    .map(|offset| SLOW.start + offset);
    let others = [HISTORY.start + 551, ROTATIONS.start + 4_353];
    for seed in outages.into_iter().chain(edits).chain(slow).chain(others) {
        if let Some(message) = schedule::run(seed, None).violation {
            run::fail(seed, &message);
        }
    }
}
