//! Crash testing: cuts the power of members in simulated time, and checks that their log and state machine
//! lose nothing.
//!
//! Implement [`Subject`] for a member whose files are on a [`Disk`], and call [`check`] in a test:
//!
//! ```ignore
//! raftring::raft_rs::power_cuts::check::<MyMember>(0..200).unwrap();
//! ```
//!
//! Each seed runs three members under writes. A fourth joins, and members are removed and added again. Messages are lost and delayed,
//! members pause, disks hang, and the power fails for one member or for all, at any change to a file.
//!
//! | invariant | error |
//! |---|---|
//! | state is durable before an ack, a vote or a leader's message depends on it | [`Broken::Promise`] |
//! | the commit index of a membership change is durable before the change is applied | [`Broken::Commit`] |
//! | all members apply the same entries, in order, also after a restart | [`Broken::Entry`] |
//! | all members have the same state after the same entry | [`Broken::State`] |
//! | a term has one leader | [`Broken::Leaders`] |
//! | once the faults stop, all members apply every entry that any member has applied, and new writes | [`Broken::Stuck`] |
//! | a member restarts from whatever a power cut leaves, and never fails | [`Broken::Member`] |

mod directories;
mod disk;
mod random;
mod watched;
mod world;

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ::raft::Config;

pub use disk::Disk;

use super::Member;

/// The ids of the initial members of the cluster.
pub const FIRST_MEMBERS: [u64; 3] = [1, 2, 3];

/// A member that [`check`] can run. Its [`Member::send`] is not called, so a snapshot must carry the state in
/// its data. It should take a snapshot and compact its log every few dozen entries.
pub trait Subject: Member<Error: Debug> + Sized {
    /// Starts the member `config.id` from its disk, with `config.applied` set to the applied index of its
    /// state machine. If the disk has no log, one of the [`FIRST_MEMBERS`] bootstraps the log with a snapshot
    /// that names these members, and any other member starts with an empty log.
    ///
    /// # Errors
    /// If the member cannot start from these files, which fails the check.
    fn open(config: Config, disk: Disk) -> Result<Self, Self::Error>;

    /// The data of an entry that changes the state, different for each number.
    fn write(number: u64) -> Vec<u8>;

    /// The state of the state machine, or a hash of it.
    fn state(&self) -> Vec<u8>;
}

/// Totals over all seeds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Summary {
    /// Entries that were applied.
    pub entries: u64,
    /// Restarts after a power cut.
    pub power_cuts: u64,
    /// Snapshots that members have installed.
    pub snapshots: u64,
    /// Membership changes that were applied.
    pub changes: u64,
}

/// The first seed that has failed. `check(seed..seed + 1)` repeats it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("seed {seed}: {broken}")]
#[non_exhaustive]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// What went wrong.
    pub broken: Broken,
}

/// A violated invariant.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Broken {
    /// A message was sent before the state that it acknowledges was durable. Holds a description of the
    /// message.
    #[error("a power cut would break the promise of {0}: `save` and `saved` must return only after the sync")]
    Promise(String),
    /// The membership change at this index was applied, although a restart would not know that it is committed.
    #[error(
        "a power cut would bring back the membership from before entry {0}: `save` must write the commit index of its hard \
         state, also without entries, and `Storage::initial_state` must return it"
    )]
    Commit(u64),
    /// The entry at this index differs from the entry that was applied there before, or does not follow the
    /// last applied entry.
    #[error(
        "entry {0} is out of order, or differs from the one that was applied before: the log has lost entries"
    )]
    Entry(u64),
    /// Two states differ after the entry at this index.
    #[error("the states after entry {0} differ: persist the applied index together with the state")]
    State(u64),
    /// This term had two leaders.
    #[error("term {0} had two leaders: a vote was lost")]
    Leaders(u64),
    /// The cluster makes no progress. Holds the state of its members.
    #[error("the members do not apply all entries although the faults have ended: {0}")]
    Stuck(String),
    /// The error of a member, or a panic.
    #[error("a member has failed: {0}")]
    Member(String),
}

/// Runs a cluster of `S` for each seed. A hundred seeds find a log that acknowledges writes before their
/// fsync.
///
/// # Errors
/// The first seed that violates an invariant of [this module](self).
pub fn check<S: Subject>(seeds: Range<u64>) -> Result<Summary, Failure> {
    let mut summary = Summary::default();
    for seed in seeds {
        let run = catch_unwind(AssertUnwindSafe(|| world::run::<S>(seed, &mut summary)));
        let panicked = |panic: Box<dyn std::any::Any + Send>| {
            let text =
                panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
            Err(Broken::Member(format!("it panicked: {}", text.unwrap_or("see above"))))
        };
        run.unwrap_or_else(panicked).map_err(|broken| Failure { seed, broken })?;
    }
    Ok(summary)
}
