//! What holds the replica moves of spread shards up.

use std::fmt;

use crate::Cure;
use crate::diagnosis::Diagnosis;

/// Why replicas of spread shards do not move. `Display` prints the cause and the cure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub enum MoveObstacle {
    /// An operator has [suspended](crate::Shards::suspend_moves) the replica moves.
    Suspended,
    /// Many members are silent, so the cause may be a partition.
    ManySilent,
    /// A member is silent, and may return before it is replaced.
    Silent,
    /// Each member that could take a replica lacks the disk space, has a disk that hangs, or has had a failed replica of that
    /// shard.
    NoRoom,
    /// The leader of a shard fails to take the snapshot that a replica move needs.
    NoSnapshot,
    /// A shard that needs a replica move has no leader.
    NoLeader,
    /// A [recovery](crate::Shard::recover) has begun, and its surviving replica does not lead yet.
    Recovering,
    /// A replica move has made no progress for 30 election timeouts.
    Stalled,
    /// The member that should get replicas is slow, has broken links, or has a state machine that hangs.
    /// [`Status::problems`](crate::Status::problems) says which.
    Impaired,
}

impl fmt::Display for MoveObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.diagnose().fmt(f)
    }
}

impl MoveObstacle {
    /// The name of the variant in snake case, such as `no_room`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.diagnose().kind
    }

    /// What holds the moves up, without the advice that `Display` adds.
    #[must_use]
    pub fn reason(&self) -> String {
        self.diagnose().reason
    }

    /// The actions that can help. There is at least one.
    #[must_use]
    pub fn cure(&self) -> Vec<Cure> {
        self.diagnose().cure
    }

    fn diagnose(self) -> Diagnosis {
        match self {
            Self::Suspended => {
                Diagnosis::new("suspended", "moves are suspended", [Cure::Wait, Cure::ResumeMoves])
                    .advise("wait, or resume them")
            }
            Self::ManySilent => Diagnosis::new(
                "many_silent",
                "many members are silent, as in a partition",
                [Cure::StartMembers, Cure::RepairNetwork, Cure::RemoveLostMembers],
            )
            .advise("start them, or remove those that are lost"),
            Self::Silent => Diagnosis::new(
                "silent",
                "a member is silent",
                [Cure::StartMembers, Cure::Wait, Cure::RemoveLostMembers],
            )
            .advise("start it, or remove it if it is lost, or wait until it is replaced"),
            Self::NoRoom => Diagnosis::new(
                "no_room",
                "no member can take a replica",
                [Cure::MakeRoom { url: None }, Cure::RestartFailedShards, Cure::AddMember],
            )
            .advise("make room on the disks, restart members with failed shards, or add a member"),
            Self::NoSnapshot => Diagnosis::new(
                "no_snapshot",
                "the leader of a moving shard cannot take a snapshot",
                [Cure::MakeRoom { url: None }, Cure::ReadLogs],
            )
            .advise("make room on its disk, and see its log"),
            Self::NoLeader => Diagnosis::new(
                "no_leader",
                "a shard has no leader",
                [Cure::StartMembers, Cure::RepairNetwork, Cure::RecoverShard { shard: None }],
            )
            .advise("start or reconnect the members with its replicas, or recover it if they are lost"),
            Self::Recovering => Diagnosis::new(
                "recovering",
                "a recovery of a moving shard waits for its surviving replica",
                [Cure::RepairDisk, Cure::RepairNetwork, Cure::RecoverShard { shard: None }],
            )
            .advise("check that member's disk and links, or recover the shard again if it is lost too"),
            Self::Stalled => Diagnosis::new(
                "stalled",
                "a move makes no progress",
                [Cure::ReadLogs, Cure::RestartFailedShards, Cure::RepairDisk, Cure::RepairNetwork],
            )
            .advise(
                "see the logs of the members with the moving shards, and check their disks and \
                 their network",
            ),
            Self::Impaired => Diagnosis::new(
                "impaired",
                "an impaired member gets no replicas",
                [Cure::RepairDisk, Cure::RepairNetwork, Cure::ReadLogs],
            )
            .advise("repair its disk or its network, or see its log"),
        }
    }
}
