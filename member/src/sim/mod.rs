//! Runs whole members in simulated time, on disks that lose their power. Everything follows from a seed.
//!
//! Three members bootstrap a cluster and a fourth joins, as a voter or as a read replica. Clients write, repeat and fence writes,
//! read and take backups at all of them. Messages are lost, late and repeated. Members pause, stop, crash, lose their disks, and are
//! moved, removed, upgraded and rolled back. Clocks jump, links are slow or lost, disks fill up, and state machines hang and fail. Some runs
//! end with a new cluster from a backup or a data directory. `history` has what must always hold, `liveness` who must serve, and
//! `operator` what an operator can rely on.
//!
//! `RAFTRING_SIM_SEEDS=100` or `17..18` selects the seeds, and `RAFTRING_SIM_PRINT=1` prints what happens.

mod backups;
mod clients;
mod devices;
mod dir;
mod faults;
mod files;
mod history;
mod join;
mod liveness;
mod machine;
mod mishaps;
mod moves;
mod network;
mod operations;
mod operator;
mod probes;
mod process;
mod reads;
mod scenarios;
mod shards;
mod steps;
mod world;

use std::env;

pub(crate) use self::dir::SimDir;
use self::history::Counts;
use self::world::World;
use crate::error::catching;
use crate::rules::{Rule, SWITCHED_OFF};

/// What must not happen.
type Broken = String;

fn run(seed: u64, counts: &mut Counts) -> Result<(), Broken> {
    catching(|| Ok(World::new(seed, counts).run())).unwrap_or_else(|panic| Err(panic.to_string()))
}

fn without<T>(rule: Rule, run: impl FnOnce() -> T) -> T {
    SWITCHED_OFF.set(Some(rule));
    let result = run();
    SWITCHED_OFF.set(None);
    result
}

pub(crate) fn seeds() -> std::ops::Range<u64> {
    let seeds = env::var("RAFTRING_SIM_SEEDS").unwrap_or_else(|_| "0..4".to_owned());
    let (first, end) = seeds.split_once("..").unwrap_or(("0", &seeds));
    first.parse().expect("a number")..end.parse().expect("a number")
}

#[test]
fn no_write_is_lost_or_applied_twice_and_no_read_is_old() {
    let seeds = seeds();
    let mut counts = Counts::default();
    let broken =
        seeds.clone().filter_map(|seed| Some(format!("seed {seed}: {}", run(seed, &mut counts).err()?)));
    let broken: Vec<_> = broken.take(5).collect();
    println!("{counts:?}");
    assert!(broken.is_empty(), "{broken:#?}");

    assert!(
        seeds.count() < 40 || !format!("{counts:?}").contains(": 0"),
        "a part of the member was not used"
    );
}

#[test]
fn a_seed_repeats_its_run() {
    let runs = [(); 2].map(|()| {
        let mut counts = Counts::default();
        (run(1, &mut counts), counts)
    });
    assert_eq!(runs[0], runs[1]);
}

/// A few rules are noticed by only one seed in several hundred.
const SEARCHED_SEEDS: u64 = 3_000;

/// Each rule with a seed that notices it. After a change of the member or the simulator, later seeds are searched.
const RULES: [(Rule, u64); 52] = [
    (Rule::LogBeginsWithSnapshot, 0),
    (Rule::InitialMembersAreCounted, 2),
    (Rule::AllAreNew, 5),
    (Rule::ListsAreEqual, 32),
    (Rule::IdsAreNew, 6),
    (Rule::LearnerCatchesUp, 0),
    (Rule::OnlySilentIsReplaced, 0),
    (Rule::SnapshotNamesReceiver, 1),
    (Rule::BatchIsAcceptedOnce, 0),
    (Rule::BatchBelongsToTerm, 146),
    (Rule::LossIsCertain, 4),
    (Rule::SkippedIsUnknown, 90),
    (Rule::ReadHasLaterRequest, 10),
    (Rule::ReadWaitsForIndex, 0),
    (Rule::RoundNeedsMajority, 334),
    (Rule::RoundNeedsCommitInTerm, 58),
    (Rule::StateIsPublishedFirst, 24),
    (Rule::WorkIsInOrder, 1),
    (Rule::NoWriteIsInSnapshotTwice, 71),
    (Rule::ClientsAreInSnapshot, 0),
    (Rule::LogIsSynced, 0),
    (Rule::FrameOwnsItsBlocks, 52),
    (Rule::SegmentHasItsName, 7),
    (Rule::StateIsSynced, 9),
    (Rule::FileIsSynced, 0),
    (Rule::DirectoryIsSynced, 23),
    (Rule::OldFilesGoLast, 122),
    (Rule::OnlyNamedFileCounts, 51),
    (Rule::ErrorStopsMember, 59),
    (Rule::LastFrameIsRewritten, 57),
    (Rule::LogIsBounded, 10),
    (Rule::LearnerHasApplied, 166),
    (Rule::SlowBatchIsNotResent, 48),
    (Rule::SlowAppendIsNotResent, 135),
    (Rule::StalledLeaderTransfers, 172),
    (Rule::LostSnapshotIsReplaced, 156),
    (Rule::ClockIsChecked, 18),
    (Rule::TimeAdvances, 38),
    (Rule::AllSpeakProtocol, 15),
    (Rule::JoinerSpeaksProtocol, 362),
    (Rule::FencedWriteKeepsItsTerm, 31),
    (Rule::ReplicaIsNotPromoted, 0),
    (Rule::StopFinishesCalls, 34),
    (Rule::FailedSnapshotIsDiscarded, 11),
    (Rule::SnapshotKeepsReserve, 11),
    (Rule::UnneededSnapshotIsRemoved, 19),
    (Rule::RemovalIsDecidedAtOnce, 37),
    (Rule::UnfinishedRestoreIsRefused, 5),
    (Rule::IdentifiersJump, 3),
    (Rule::SegmentHasItsSize, 15),
    (Rule::StoppingVoterIsNotCounted, 137),
    (Rule::OldViewExpires, 235),
];

#[test]
#[ignore = "long"]
fn each_rule_that_is_switched_off_is_noticed() {
    let is_noticed = |(rule, first): &(Rule, u64)| {
        let found = (*first..first + SEARCHED_SEEDS).find_map(|seed| {
            let broken = without(*rule, || run(seed, &mut Counts::default())).err()?;
            // A seed that fails anyway says nothing about the rule.
            run(seed, &mut Counts::default()).is_ok().then_some((seed, broken))
        });
        println!("{rule:?}: {found:?}");
        found.is_some()
    };
    let unnoticed: Vec<_> = RULES.into_iter().filter(|rule| !is_noticed(rule)).collect();
    assert_eq!(unnoticed, []);
}
