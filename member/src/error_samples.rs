//! One value of each variant of each error, for the tests of this crate, of `raftring-ctl` and of the reference service.
//! `tests/tidy/troubleshooting.rs` checks that no variant is missing.

use std::io;
use std::sync::Arc;

use super::library::{Error, Failure, MoveObstacle, Place, Problem, Refusal};

/// The text in every variant that has one.
pub(crate) const URL: &str = "http://a:1";

fn text() -> String {
    URL.to_owned()
}

fn io_error() -> Arc<io::Error> {
    Arc::new(io::Error::other(URL))
}

pub(crate) fn errors() -> Vec<Error> {
    vec![
        Error::Refused(Refusal::Busy),
        Error::Unknown,
        Error::AppliedBefore,
        Error::WouldDeadlock,
        Error::AnswerWithheld,
    ]
}

pub(crate) fn refusals() -> Vec<Refusal> {
    vec![
        Refusal::NoLeader,
        Refusal::NoCommit,
        Refusal::CatchingUp,
        Refusal::LeaderBehind,
        Refusal::NoLink,
        Refusal::SlowLink,
        Refusal::Busy,
        Refusal::Behind,
        Refusal::TooLarge,
        Refusal::Ended,
        Refusal::Panicked,
        Refusal::UnknownClient,
        Refusal::OldNumber,
        Refusal::Url(text()),
        Refusal::NotAMember,
        Refusal::LastVoter,
        Refusal::TooManyAllowed,
        Refusal::Deposed,
        Refusal::NotAVoter,
        Refusal::Snapshot(text()),
        Refusal::NoMajorityWithout,
        Refusal::RemovalPending(text()),
        Refusal::Changing,
        Refusal::CannotLead(text()),
        Refusal::Outdated(text()),
        Refusal::UrlInUse,
        Refusal::NoCertificate(text()),
        Refusal::ShardFailed(text()),
        Refusal::SlowDisk,
        Refusal::FullDisk,
        Refusal::Leaving,
        Refusal::NoMajorityInShard(7),
        Refusal::NoReplica,
        Refusal::NoRoom,
        Refusal::NotSpread,
        Refusal::RemovalIsFinal,
        Refusal::Cancelled,
        Refusal::NotLost,
        Refusal::NoSurvivor,
        Refusal::StillReached(vec![(text(), text())]),
        Refusal::MaybeCutOff(vec![text()]),
        Refusal::TooFewWitnesses,
        Refusal::SurvivorIsImpaired(text()),
        Refusal::ShardIsFull,
        Refusal::Overloaded,
        Refusal::NothingToRebuild,
        Refusal::NotAllUpgraded,
        Refusal::NoMajorityToCopy(7),
        Refusal::LeaderDiffers,
        Refusal::MostReplicasFailed(text()),
        Refusal::ReplicaIsDown(text()),
        Refusal::ReplicaIsBehind(text()),
        Refusal::DifferentReplica,
        Refusal::NeedsFailedReplicas { shard: 7, urls: vec![text()], cause: text() },
    ]
}

pub(crate) fn failures() -> Vec<Failure> {
    vec![
        Failure::Config { setting: "url", advice: text() },
        Failure::OtherCluster { own: text(), other: text(), place: Place::Member(text()) },
        Failure::OtherUrl(text()),
        Failure::Locked,
        Failure::NoData,
        Failure::NotJoined(text()),
        Failure::Removed,
        Failure::Disk(io_error()),
        Failure::Damaged(text()),
        Failure::Format(text()),
        Failure::StateAhead(7),
        Failure::Restore(io_error()),
        Failure::Panicked(text()),
        Failure::Start(text()),
        Failure::NotEmpty,
        Failure::Backup(text()),
        Failure::Unrestored,
        Failure::Clock,
        Failure::Diverged(7),
        Failure::DifferentAndBehind,
        Failure::KeptReplica(Some(text().into())),
        Failure::Open(io_error()),
        Failure::WouldDeadlock,
        Failure::Elsewhere(text()),
        Failure::Layout(text()),
        Failure::AppVersion { needed: 2, supported: 1 },
        Failure::Outdated(text()),
    ]
}

pub(crate) fn obstacles() -> Vec<MoveObstacle> {
    vec![
        MoveObstacle::Suspended,
        MoveObstacle::ManySilent,
        MoveObstacle::Silent,
        MoveObstacle::NoRoom,
        MoveObstacle::NoSnapshot,
        MoveObstacle::NoLeader,
        MoveObstacle::Recovering,
        MoveObstacle::Stalled,
        MoveObstacle::Impaired,
    ]
}

pub(crate) fn problems() -> Vec<Problem> {
    vec![
        Problem::BrokenLink(text(), text()),
        Problem::SlowMember(text()),
        Problem::LaggingMember(text()),
        Problem::ClonedMember(text()),
        Problem::HungDisk(text()),
        Problem::HungStateMachine(text()),
        Problem::FullDisk(text()),
        Problem::FillingDisk(text()),
        Problem::WrongClock(text()),
        Problem::StalledMove(7, text()),
        Problem::MissingZone(text()),
        Problem::SimilarZones("a".to_owned(), "A".to_owned()),
        Problem::ZoneHoldsShards("a".to_owned()),
        Problem::ZoneHoldsRootGroup("a".to_owned()),
        Problem::FailedReplica { shard: 7, url: text(), cause: text() },
        Problem::FailedShard { shard: 7, cause: text() },
        Problem::FailedMove { shard: 7, url: text(), cause: text() },
        Problem::DifferentReplica { shard: Some(7), url: text(), index: 7 },
        Problem::NoReplicaToCopy { shard: Some(7) },
    ]
}
