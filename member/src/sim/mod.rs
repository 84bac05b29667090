//! Runs whole members in simulated time, on disks that lose their power. Everything follows from a seed.
//!
//! Three members bootstrap a cluster and a fourth joins, as a voter or as a read replica. Clients write, repeat and fence writes,
//! read and take backups at all of them. Messages are lost, late and repeated. Members pause, stop, crash, lose their disks, and are
//! removed, upgraded and rolled back. Clocks jump, links are slow or lost, and state machines hang and fail. Some runs end with a
//! new cluster from a backup. `history` has what must always hold, and `liveness` who must serve.
//!
//! `RAFTRING_SIM_SEEDS=100` or `17..18` selects the seeds, and `RAFTRING_SIM_PRINT=1` prints what happens.

mod backups;
mod clients;
mod dir;
mod faults;
mod files;
mod history;
mod liveness;
mod network;
mod probes;
mod process;
mod scenarios;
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

#[test]
fn no_write_is_lost_or_applied_twice_and_no_read_is_old() {
    let seeds = env::var("RAFTRING_SIM_SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, end) = seeds.split_once("..").unwrap_or(("0", &seeds));
    let seeds = first.parse().expect("a number")..end.parse().expect("a number");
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

/// Each rule with a seed that notices it. After a change of the member or the simulator, later seeds are searched.
const RULES: [(Rule, u64); 40] = [
    (Rule::LogBeginsWithSnapshot, 0),
    (Rule::InitialMembersAreCounted, 2),
    (Rule::AllAreNew, 0),
    (Rule::ListsAreEqual, 32),
    (Rule::IdsAreNew, 2),
    (Rule::LearnerCatchesUp, 0),
    (Rule::OnlySilentIsReplaced, 0),
    (Rule::SnapshotNamesReceiver, 1),
    (Rule::BatchIsAcceptedOnce, 0),
    (Rule::BatchBelongsToTerm, 25),
    (Rule::LossIsCertain, 0),
    (Rule::SkippedIsUnknown, 8),
    (Rule::ReadHasLaterRequest, 10),
    (Rule::ReadWaitsForIndex, 0),
    (Rule::WorkIsInOrder, 0),
    (Rule::NoWriteIsInSnapshotTwice, 9),
    (Rule::ClientsAreInSnapshot, 0),
    (Rule::LogIsSynced, 0),
    (Rule::FrameOwnsItsBlocks, 3),
    (Rule::SegmentHasItsName, 1),
    (Rule::StateIsSynced, 1),
    (Rule::FileIsSynced, 0),
    (Rule::DirectoryIsSynced, 5),
    (Rule::OldFilesGoLast, 9),
    (Rule::OnlyNamedFileCounts, 26),
    (Rule::ErrorStopsMember, 3),
    (Rule::LastFrameIsRewritten, 4),
    (Rule::LogIsBounded, 10),
    (Rule::LearnerHasApplied, 3),
    (Rule::SlowBatchIsNotResent, 23),
    (Rule::SlowAppendIsNotResent, 5),
    (Rule::StalledLeaderTransfers, 27),
    (Rule::LostSnapshotIsReplaced, 11),
    (Rule::ClockIsChecked, 8),
    (Rule::TimeAdvances, 4),
    (Rule::AllSpeakProtocol, 6),
    (Rule::JoinerSpeaksProtocol, 197),
    (Rule::FencedWriteKeepsItsTerm, 7),
    (Rule::ReplicaIsNotPromoted, 0),
    (Rule::StopFinishesCalls, 3),
];

#[test]
fn each_rule_that_is_switched_off_is_noticed() {
    let is_noticed = |(rule, first): &(Rule, u64)| {
        SWITCHED_OFF.set(Some(*rule));
        let found =
            (*first..first + 300).find_map(|seed| Some((seed, run(seed, &mut Counts::default()).err()?)));
        SWITCHED_OFF.set(None);
        println!("{rule:?}: {found:?}");
        found.is_some()
    };
    let unnoticed: Vec<_> = RULES.into_iter().filter(|rule| !is_noticed(rule)).collect();
    assert_eq!(unnoticed, []);
}
