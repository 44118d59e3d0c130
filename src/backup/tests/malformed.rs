//! The fuzzer's seeds, changed at random: a folder of backups is read or refused, without a panic.

#[path = "../fuzz/folders.rs"]
mod folders;

use proptest::prelude::*;

const SEGMENT: &[u8] = include_bytes!("../fuzz/seeds/segment/sample");
const SNAPSHOT: &[u8] = include_bytes!("../fuzz/seeds/snapshot/tree");

fn changed(seed: &'static [u8]) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec((0..seed.len(), any::<u8>()), 1..4).prop_map(|changes| {
        let mut input = seed.to_vec();
        changes.into_iter().for_each(|(at, byte)| input[at] = byte);
        input
    })
}

#[test]
fn the_seeds_reach_the_end_of_an_export() {
    for result in [folders::segment(SEGMENT), folders::snapshot(SNAPSHOT)].into_iter().flatten() {
        assert!(result.unwrap().starts_with("revision "));
    }
}

mod slow {
    use super::*;

    proptest! {
        #[test]
        fn no_segment_or_entry_causes_a_panic(input in changed(SEGMENT)) {
            folders::segment(&input);
        }

        #[test]
        fn no_database_causes_a_panic(input in changed(SNAPSHOT)) {
            folders::snapshot(&input);
        }
    }
}
