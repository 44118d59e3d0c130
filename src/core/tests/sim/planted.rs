//! Every planted fault must break a property. A known seed is tried first. After a change of the simulation that seed may catch
//! nothing: then a search finds another, and the output names it.

use super::{
    defrags::DEFRAGS,
    disasters::DISASTERS,
    edits::EDITS,
    fences::{FENCES, WEBHOOKS},
    mutants::Mutant,
    restores::RESTORES,
    rotations::ROTATIONS,
    run::{self, GENERAL},
    schedule,
    slow::SLOW,
    tls_transitions,
};

/// The faults that one family of schedules must catch.
struct Planted {
    /// Where the family's seeds begin.
    first: u64,
    /// The number of schedules that a search may take.
    within: u64,
    /// Each fault, the offset of a seed that catches it, and words that the violation must contain.
    faults: &'static [(Mutant, u64, &'static str)],
}

/// Any violation counts.
const ANY: &str = "";

const IN_GENERAL: Planted = Planted {
    first: GENERAL,
    within: 20_000,
    faults: &[
        (Mutant::QuorumOffByOne, 1_969, ANY),
        (Mutant::StaleList, 1_364, ANY),
        (Mutant::SecondAdd, 267, ANY),
        (Mutant::NoSecondLook, 57, ANY),
        (Mutant::RemoveWithoutQuorum, 1_969, ANY),
        (Mutant::PvcBeforeRemoval, 1, ANY),
        (Mutant::NewForEver, 2_249, ANY),
        (Mutant::AnyVolume, 4_702, ANY),
        (Mutant::AmbiguousCallIgnored, 8, ANY),
        (Mutant::AmbiguityEndsWithSuccess, 61, ANY),
        (Mutant::AmbiguousCallForgotten, 27, ANY),
        (Mutant::GrantLost, 44, ANY),
        (Mutant::ReadSkipped, 2_009, ANY),
        (Mutant::PreviousProcessIgnored, 8, ANY),
        (Mutant::AnyoneAnswers, 1_182, ANY),
        (Mutant::SeedAgain, 67, ANY),
        (Mutant::LastVoterRemoved, 21, ANY),
        (Mutant::LabelTooEarly, 1, ANY),
        (Mutant::FrozenJoinList, 3_187, ANY),
        (Mutant::NeverPromoted, 2, ANY),
        (Mutant::FloorOfTheTarget, 45, ANY),
        (Mutant::ClockOfTheCall, 8_416, ANY),
        (Mutant::RestartAnyTime, 6_613, ANY),
        (Mutant::PauseShrinks, 50, "during a pause"),
        (Mutant::FlagBesideOthers, 741, ANY),
        (Mutant::FlagForEver, 864, ANY),
        (Mutant::SilenceIsDeath, 1_960, ANY),
        (Mutant::ForceBeatsReady, 738, ANY),
        (Mutant::VolumesGoAtOnce, 741, ANY),
        (Mutant::WholeLifeCounted, 127, ANY),
        (Mutant::BesideFormerMembers, 17, ANY),
        (Mutant::TidyFirst, 16, ANY),
        (Mutant::OneCopy, 3, ANY),
    ],
};

const IN_EDITS: Planted = Planted {
    first: EDITS.start,
    within: 500,
    faults: &[
        (Mutant::QuotaBelowData, 6, "gets a quota"),
        (Mutant::OutdatedSizes, 22, "gets a quota"),
        (Mutant::OneReadProves, 64, "takes no writes"),
        (Mutant::CureWaitsForAll, 69, "not back after NOSPACE"),
        (Mutant::NoDryRun, 107, "next Pod would be refused"),
    ],
};

const IN_SLOW: Planted = Planted {
    first: SLOW.start,
    within: 500,
    faults: &[
        (Mutant::SlowMeansFailed, 4, "convergence"),
        (Mutant::NeverTriedAgain, 4, "convergence"),
        (Mutant::AllGoBack, 6, "goes back"),
    ],
};

const IN_RESTORES: Planted = Planted {
    first: RESTORES.start,
    within: 1_000,
    faults: &[
        (Mutant::RestoredSeedIsNew, 6, "instead of its snapshot"),
        (Mutant::StopsBeforeSaved, 2, "before their data is saved"),
    ],
};

const IN_WEBHOOKS: Planted = Planted {
    first: WEBHOOKS.start,
    within: 1_000,
    faults: &[(Mutant::SlowWritesIgnored, 4, "behind the fence")],
};

const IN_FENCES: Planted = Planted {
    first: FENCES.start,
    within: 1_000,
    faults: &[
        (Mutant::FenceSkipped, 18, "behind the fence"),
        (Mutant::LateCreateIgnored, 0, "behind the fence"),
    ],
};

const IN_DEFRAGS: Planted = Planted {
    first: DEFRAGS.start,
    within: 1_000,
    faults: &[
        (Mutant::DefragAnyTime, 16, "is defragmented while"),
        (Mutant::DefragLeader, 1, "while it is the leader"),
    ],
};

const IN_TLS: Planted = Planted {
    first: tls_transitions::FIRST,
    within: 200,
    faults: &[(Mutant::StageSkipped, 14, "cannot dial")],
};

const IN_ROTATIONS: Planted =
    Planted { first: ROTATIONS.start, within: 500, faults: &[(Mutant::ServingIsProof, 10, "have SANs")] };

const IN_DISASTERS: Planted = Planted {
    first: DISASTERS.start,
    within: 2_000,
    faults: &[
        (Mutant::SeedBesideOrphans, 8, "a seed is created beside"),
        (Mutant::AdoptsTwoClusterIds, 8, "among the volumes"),
    ],
};

/// The fault that `SIM_MUTANT` names.
pub(crate) fn chosen() -> Option<Mutant> {
    let name = std::env::var("SIM_MUTANT").ok().filter(|name| !name.is_empty())?;
    let families = [
        IN_GENERAL,
        IN_EDITS,
        IN_SLOW,
        IN_RESTORES,
        IN_FENCES,
        IN_WEBHOOKS,
        IN_DEFRAGS,
        IN_TLS,
        IN_ROTATIONS,
        IN_DISASTERS,
    ];
    let mut all = families.iter().flat_map(|family| family.faults).map(|(mutant, ..)| *mutant);
    Some(all.find(|mutant| name == format!("{mutant:?}")).expect("SIM_MUTANT names a planted fault"))
}

impl Planted {
    #[expect(clippy::print_stdout, reason = "the seeds are part of the test's output")]
    fn assert_caught(&self) {
        let (only, mut escaped) = (chosen(), vec![]);
        for &(mutant, known, words) in self.faults {
            if only.is_some_and(|only| only != mutant) {
                continue;
            }
            let catches =
                |seed| schedule::run(seed, Some(mutant)).violation.filter(|message| message.contains(words));
            if let Some(message) = catches(self.first + known) {
                println!("{mutant:?}: seed {}: {message}", self.first + known);
            } else if let Some((seed, message)) = run::find(run::seeds(self.first, self.within), catches) {
                println!("{mutant:?}: seed {seed}: {message}");
                println!("{mutant:?}: replace {known} with {} in {}", seed - self.first, file!());
            } else {
                escaped.push(mutant);
            }
        }
        assert!(escaped.is_empty(), "planted and not caught in {} schedules: {escaped:?}", self.within);
    }
}

#[test]
fn every_planted_fault_is_caught() {
    IN_GENERAL.assert_caught();
}

#[test]
fn planted_faults_that_harm_or_hold_back_the_cure_are_caught() {
    IN_EDITS.assert_caught();
}

#[test]
fn planted_faults_that_keep_a_good_edit_from_arriving_are_caught() {
    IN_SLOW.assert_caught();
}

#[test]
fn planted_faults_in_restores_and_defragmentation_are_caught() {
    IN_RESTORES.assert_caught();
    IN_DEFRAGS.assert_caught();
}

#[test]
fn an_operator_that_skips_the_fence_is_caught() {
    IN_FENCES.assert_caught();
    IN_WEBHOOKS.assert_caught();
}

#[test]
fn an_operator_that_skips_a_stage_of_tls_is_caught() {
    IN_TLS.assert_caught();
}

#[test]
fn an_operator_that_takes_a_serving_member_for_proof_of_its_certificate_is_caught() {
    IN_ROTATIONS.assert_caught();
}

#[test]
fn a_seed_beside_orphans_and_an_adoption_of_two_cluster_ids_are_caught() {
    IN_DISASTERS.assert_caught();
}
