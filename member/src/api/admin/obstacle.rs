//! The kind, the reason and the cure of each obstacle to replica moves.

use crate::diagnosis::Diagnosis;
use crate::{Cure, MoveObstacle};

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
            }
            Self::ManySilent => Diagnosis::new(
                "many_silent",
                "many members are silent, as in a partition",
                [Cure::StartMembers, Cure::RepairNetwork, Cure::RemoveLostMembers],
            ),
            Self::Silent => Diagnosis::new(
                "silent",
                "a member is silent",
                [Cure::StartMembers, Cure::Wait, Cure::RemoveLostMembers],
            ),
            Self::NoRoom => Diagnosis::new(
                "no_room",
                "no member can take a replica",
                [Cure::MakeRoom { url: None }, Cure::RestartFailedShards, Cure::AddMember],
            ),
            Self::NoSnapshot => Diagnosis::new(
                "no_snapshot",
                "the leader of a moving shard cannot take a snapshot",
                [Cure::MakeRoom { url: None }, Cure::ReadLogs],
            ),
            Self::NoLeader => Diagnosis::new(
                "no_leader",
                "a shard has no leader",
                [Cure::StartMembers, Cure::RepairNetwork, Cure::RecoverShard { shard: None }],
            ),
            Self::Recovering => Diagnosis::new(
                "recovering",
                "a recovery of a moving shard waits for its surviving replica",
                [Cure::RepairDisk, Cure::RepairNetwork, Cure::RecoverShard { shard: None }],
            ),
            Self::Stalled => Diagnosis::new(
                "stalled",
                "a move makes no progress",
                [Cure::ReadLogs, Cure::RestartFailedShards, Cure::RepairDisk, Cure::RepairNetwork],
            ),
            Self::Impaired => Diagnosis::new(
                "impaired",
                "an impaired member gets no replicas",
                [Cure::RepairDisk, Cure::RepairNetwork, Cure::ReadLogs],
            ),
        }
    }
}
