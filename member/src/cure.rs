//! The actions that help against an error.

use std::fmt;

/// An action that helps against an [`Error`](crate::Error), a [`Refusal`](crate::Refusal), a [`Failure`](crate::Failure) or a
/// [`MoveObstacle`](crate::MoveObstacle).
///
/// Their method `cure` returns alternatives, and those that can lose data come last. After a repair, repeat the call or start the
/// member again. "This member" is the member that has returned the error.
///
/// `Display` prints the action without naming a call of this library, so an application words only the actions for which it has
/// its own commands. With `serde`, a cure can be read from the JSON of the routes for operators.
///
/// ```
/// use raftring_member::{Cure, Refusal};
///
/// let refusal = Refusal::RemovalPending("http://10.0.0.3:2380".to_owned());
/// assert_eq!(refusal.kind(), "removal_pending");
/// for cure in refusal.cure() {
///     match cure {
///         Cure::CancelRemoval { url } => println!("{}: run `shop keep {url}`", refusal.reason()),
///         other => println!("{}: {other}", refusal.reason()),
///     }
/// }
/// ```
#[derive(Clone, Debug, Eq, PartialEq, serde::Deserialize, serde::Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cure {
    // Actions of the caller.
    /// Repeat the call after a pause.
    Retry,
    /// Repeat the call at another member.
    TryAnotherMember,
    /// Repeat the call at a member that has a replica of the shard, or use [`Shard::query`](crate::Shard::query).
    TryReplica,
    /// Wait, because the cluster ends this state by itself.
    Wait,
    /// Go on without repeating the call.
    GoOn,
    /// Make fewer writes, or keep fewer calls in flight.
    SlowDown,
    /// Find out whether the call has taken effect, before you repeat it.
    CheckOutcome,
    /// Repeat the call with other arguments, such as another directory, backup or URL.
    CorrectArguments,
    /// Repeat the call with the URL of a member.
    ChooseMember,
    /// Repeat the call with the URL of a voter that runs and keeps up.
    ChooseVoter,
    /// Get another id from [`Member::new_client`](crate::Member::new_client) or
    /// [`Shards::new_client`](crate::Shards::new_client).
    NewClient,
    /// Wait until this member [leads](crate::Member::leading) again.
    AwaitLeadership,

    // Actions that find a cause.
    /// Read the logs of the members, beginning with this member's.
    ReadLogs,
    /// Find out [why this member has stopped](crate::Member::ended).
    FindFailure,

    // Changes of the program and its settings.
    /// Fix the bug in the application.
    FixProgram,
    /// Run a release of the application whose [`restore`](crate::StateMachine::restore) can read the snapshot.
    FixRestore,
    /// Restart this member with the right value of a setting.
    CorrectSetting {
        /// The name of the field of [`Config`](crate::Config).
        setting: String,
    },
    /// Restart the members with a higher value of a setting.
    RaiseSetting {
        /// The name of the field of [`Config`](crate::Config).
        setting: String,
    },
    /// Restart a member with [a certificate](crate::Config::tls).
    AddCertificate {
        /// The URL of that member.
        url: String,
    },
    /// Restart a member with a later release of this library.
    Upgrade {
        /// The URL of that member, or `None` for this member.
        url: Option<String>,
    },
    /// Upgrade all members to release 0.9.0 of this library first, or stop them all.
    UpgradeMembers,
    /// Run a release of the application with a higher [`app_version`](crate::Config::app_version).
    UpgradeProgram,
    /// Make the call in a cluster with [spread shards](crate::Layout::spread). The layout of a cluster never changes.
    UseSpreadShards,

    // Repairs of machines.
    /// Let all members reach each other.
    RepairNetwork,
    /// Free disk space, or enlarge the volume.
    MakeRoom {
        /// The URL of the member with the full disk, or `None` for every member whose disk is full.
        url: Option<String>,
    },
    /// Repair or replace the disks that fail, hang or are too slow.
    RepairDisk,
    /// Correct the path, the owner or the mount of this member's data directory, and keep other programs out of it.
    RepairDirectory,
    /// Raise the limit of open files, for this member's process or for its machine.
    RaiseFileLimit,
    /// Provide what this member needs on its machine, such as its port, the lock on its directory, or a thread.
    ProvideResource,
    /// Set the clock of this machine.
    SetClock,

    // Operations on members.
    /// Start the members that are down.
    StartMembers,
    /// Stop members that run.
    StopMembers {
        /// The URLs of those members.
        urls: Vec<String>,
    },
    /// Restart a member. Kill it if it does not stop.
    RestartMember {
        /// The URL of that member.
        url: String,
    },
    /// Restart the members that have [failed replicas](crate::ShardHealth::failed).
    RestartFailedShards,
    /// [Rebuild](crate::Shard::rebuild) one replica from the others.
    RebuildReplica {
        /// The number of its shard.
        shard: u16,
        /// The URL of its member.
        url: String,
    },
    /// [Rebuild](crate::Shard::rebuild) the replicas that have [failed](crate::Problem::FailedReplica) or that differ. Without
    /// shards, their members [rejoin](Self::Rejoin).
    RebuildReplicas,
    /// Decide which of several different replicas is right, and [choose](crate::Shard::choose) it.
    ChooseReplica,
    /// Like [`Self::ChooseReplica`], for one shard.
    ChooseSource {
        /// The number of that shard.
        shard: u16,
    },
    /// Start a new member with an empty data directory.
    AddMember,
    /// [Remove](crate::Member::remove) the members that are lost for good.
    RemoveLostMembers,
    /// [Remove](crate::Member::remove) a URL that is allowed and has not joined.
    RemoveAllowedUrl,
    /// [Cancel](crate::Member::cancel_removal) the removal of a member. That is impossible if every member has every shard.
    CancelRemoval {
        /// The URL of that member.
        url: String,
    },
    /// [Change the URL](crate::Member::move_member) of a member to the URL in this member's settings.
    MoveMember {
        /// The present URL of that member.
        url: String,
    },
    /// Remove the member that has the URL which the call needs, or change its URL.
    VacateUrl,
    /// End the [suspension](crate::Shards::suspend_moves) of replica moves.
    ResumeMoves,

    // Actions that can lose data.
    /// Move the member's data directory away, and start the member again. Do that only while a majority of the members runs.
    Rejoin,
    /// Make sure that members are lost for good, and [declare](crate::Shards::declare_lost) them lost.
    DeclareLost {
        /// The URLs of those members.
        urls: Vec<String>,
    },
    /// Declare the failed replicas of a shard lost, and [recover](crate::Shard::recover_without) the shard without them.
    RecoverWithout {
        /// The number of that shard.
        shard: u16,
        /// The URLs of the members with those replicas.
        urls: Vec<String>,
    },
    /// Decide which of several different members is right, stop all members, and [recover](crate::recover) its data directory.
    ChooseDirectory,
    /// [Recover](crate::Shard::recover) a shard whose majority is lost for good.
    RecoverShard {
        /// The number of that shard, or `None` for every such shard.
        shard: Option<u16>,
    },
    /// [Recover](crate::recover) a cluster without shards whose majority is lost for good.
    RecoverCluster,
    /// Keep this member's data directory, which may have the only copy of writes, and [recover](crate::recover) the
    /// cluster from it.
    RecoverFromThisMember,
    /// [Restore](crate::restore) a backup.
    RestoreBackup,
}

impl fmt::Display for Cure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Retry => "try again",
            Self::TryAnotherMember => "try another member",
            Self::TryReplica => "try a member that has a replica",
            Self::Wait => "wait",
            Self::GoOn => "go on",
            Self::SlowDown => "write more slowly",
            Self::CheckOutcome => "check whether it has taken effect before you repeat it",
            Self::CorrectArguments => "correct the arguments",
            Self::ChooseMember => "choose a member of the cluster",
            Self::ChooseVoter => "choose a voter that runs and keeps up",
            Self::NewClient => "get another client id",
            Self::AwaitLeadership => "wait until this member leads again",
            Self::ReadLogs => "see the members' logs",
            Self::FindFailure => "find out why it has stopped",
            Self::FixProgram => "fix the program",
            Self::FixRestore => "run a release of the program that can read the snapshot",
            Self::CorrectSetting { setting } => &format!("correct `{setting}`"),
            Self::RaiseSetting { setting } => &format!("raise `{setting}`"),
            Self::AddCertificate { url } => &format!("restart {url} with the secret or a certificate"),
            Self::Upgrade { url: Some(url) } => &format!("upgrade {url}"),
            Self::Upgrade { url: None } => "upgrade this member",
            Self::UpgradeMembers => "first upgrade all members to 0.9.0, or stop them all",
            Self::UpgradeProgram => "run a later release of the program",
            Self::UseSpreadShards => "use a cluster with spread shards",
            Self::RepairNetwork => "repair the network",
            Self::MakeRoom { url: Some(url) } => &format!("make room on the disk of {url}"),
            Self::MakeRoom { url: None } => "make room on the disks that are full",
            Self::RepairDisk => "repair the disks that fail or hang",
            Self::RepairDirectory => "correct the path, the owner or the mount of the data directory",
            Self::RaiseFileLimit => "raise the limit of open files",
            Self::ProvideResource => "provide what the member lacks on its machine",
            Self::SetClock => "set the clock",
            Self::StartMembers => "start the members that are down",
            Self::StopMembers { urls } => &format!("stop {}", urls.join(", ")),
            Self::RestartMember { url } => &format!("restart {url}"),
            Self::RestartFailedShards => "restart the members with failed shards",
            Self::RebuildReplica { shard, url } => &format!("rebuild the replica of shard {shard} at {url}"),
            Self::RebuildReplicas => "rebuild the replicas that have failed or differ",
            Self::ChooseReplica => "choose the replica to keep if all differ",
            Self::ChooseSource { shard } => &format!("choose the replica of shard {shard} that is right"),
            Self::AddMember => "add a member",
            Self::RemoveLostMembers => "remove the members that are lost",
            Self::RemoveAllowedUrl => "remove an allowed URL that has not joined",
            Self::CancelRemoval { url } => &format!("cancel the removal of {url}"),
            Self::MoveMember { url } => &format!("move the member at {url} first"),
            Self::VacateUrl => "move or remove the member that has the URL",
            Self::ResumeMoves => "resume the moves",
            Self::Rejoin => "start the member with an empty directory if a majority of the members runs",
            Self::DeclareLost { urls } => &format!("declare {} lost if that is certain", urls.join(", ")),
            Self::RecoverWithout { shard, urls } => {
                &format!("recover shard {shard} without its replicas at {}", urls.join(", "))
            }
            Self::ChooseDirectory => "stop all members, and recover the data directory that is right",
            Self::RecoverShard { shard: Some(shard) } => {
                &format!("recover shard {shard} if its majority is lost")
            }
            Self::RecoverShard { shard: None } => "recover the shards whose majority is lost",
            Self::RecoverCluster => "recover the cluster if most disks are lost",
            Self::RecoverFromThisMember => "keep this directory, and recover the cluster from it",
            Self::RestoreBackup => "restore a backup as a last resort",
        };
        f.write_str(text)
    }
}
