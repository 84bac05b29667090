//! The one source of each error's message. `Display` prints the reason and then the advice. A front end that words errors itself
//! takes the kind, the reason and the cure instead. `Problem` and `MoveObstacle` do the same in their own files.

use std::collections::BTreeSet;
use std::fmt;

use crate::io_cure::{DAMAGE_ADVICE, disk_cure, open_cure, restore_cure};
use crate::{CALL_BYTES_MAX, CALLS_MAX, Cure, Error, Failure, MEMBERS_MAX, Refusal, WRITE_BYTES_MAX};

const OWN_THREAD: &str = "a state machine or a read cannot wait for its own member";

/// The parts of an error. One `match` makes them all, so that a new variant cannot lack one.
pub(crate) struct Diagnosis {
    pub(crate) kind: &'static str,
    pub(crate) reason: String,
    pub(crate) cure: Vec<Cure>,
    /// The cure in words, with the punctuation that joins it to the reason.
    advice: String,
}

impl Diagnosis {
    pub(crate) fn new<const N: usize>(
        kind: &'static str,
        reason: impl Into<String>,
        cure: [Cure; N],
    ) -> Self {
        const { assert!(N > 0, "each error has a cure") };
        Self { kind, reason: reason.into(), cure: cure.into(), advice: String::new() }
    }

    /// Appends advice to the message, after a colon.
    pub(crate) fn advise(self, advice: impl AsRef<str>) -> Self {
        self.continue_with(": ").continue_with(advice)
    }

    /// Appends a text that has its own punctuation.
    fn continue_with(mut self, text: impl AsRef<str>) -> Self {
        self.advice.push_str(text.as_ref());
        self
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.reason, self.advice)
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.diagnose().fmt(f)
    }
}

impl Error {
    /// The name of the variant in snake case, such as `unknown`. For a refusal it is [`Refusal::kind`].
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.diagnose().kind
    }

    /// What is wrong, without the advice that `Display` adds.
    #[must_use]
    pub fn reason(&self) -> String {
        self.diagnose().reason
    }

    /// The actions that can help. There is at least one.
    #[must_use]
    pub fn cure(&self) -> Vec<Cure> {
        self.diagnose().cure
    }

    fn diagnose(&self) -> Diagnosis {
        match self {
            Self::Refused(refusal) => {
                let diagnosis = refusal.diagnose();
                Diagnosis { reason: format!("refused: {}", diagnosis.reason), ..diagnosis }
            }
            Self::Unknown => Diagnosis::new(
                "unknown",
                "the outcome is unknown: the call may take effect, now or later",
                [Cure::CheckOutcome],
            )
            .continue_with(
                "; repeat a write only as `write_once`, and look for a change of members or leader \
                 in `status()`",
            ),
            Self::AppliedBefore => {
                Diagnosis::new("applied_before", "this write was applied before", [Cure::GoOn])
                    .advise("go on with the next number")
            }
            Self::AnswerWithheld => Diagnosis::new(
                "answer_withheld",
                "the write was applied, but its answer is from a replica that differs from the others",
                [Cure::GoOn, Cure::RebuildReplicas],
            )
            .advise("do not repeat the write, and rebuild the replicas that `raftring-ctl status` names"),
            Self::WouldDeadlock => Diagnosis::new("would_deadlock", OWN_THREAD, [Cure::FixProgram])
                .advise("the call goes on, so wait on another thread"),
        }
    }
}

impl std::error::Error for Refusal {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.diagnose().fmt(f)
    }
}

impl Refusal {
    /// The name of the variant in snake case, such as `no_leader`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.diagnose().kind
    }

    /// What is wrong, without the advice that `Display` adds. A text in the variant is included unchanged, and may
    /// have its own advice.
    #[must_use]
    pub fn reason(&self) -> String {
        self.diagnose().reason
    }

    /// The actions that can help. There is at least one.
    #[must_use]
    pub fn cure(&self) -> Vec<Cure> {
        self.diagnose().cure
    }

    fn diagnose(&self) -> Diagnosis {
        match self {
            Self::NoLeader => Diagnosis::new(
                "no_leader",
                "no leader has answered in time",
                [
                    Cure::StartMembers,
                    Cure::RepairNetwork,
                    Cure::ReadLogs,
                    Cure::Retry,
                    Cure::RecoverShard { shard: None },
                    Cure::RecoverCluster,
                    Cure::RestoreBackup,
                ],
            )
            .advise(
                "check that a majority of the members runs, see this member's log, and try again; \
                 if most of their disks are lost, see `recover`, or with shards `Shard::recover` \
                 and `restore`",
            ),
            Self::NoCommit => Diagnosis::new(
                "no_commit",
                "the leader cannot commit",
                [Cure::StartMembers, Cure::ReadLogs, Cure::RepairDisk],
            )
            .advise("check the logs and disks of the others, of which too many lag or are down"),
            Self::CatchingUp => Diagnosis::new(
                "catching_up",
                "this member is catching up with the leader",
                [Cure::Retry, Cure::TryAnotherMember, Cure::ReadLogs],
            )
            .advise("try again or at another member; if it lasts, see the logs of both"),
            Self::LeaderBehind => Diagnosis::new(
                "leader_behind",
                "the leader's state machine is too far behind the log",
                [Cure::SlowDown, raise("log_bytes")],
            )
            .advise("write more slowly, or raise `log_bytes`"),
            Self::NoLink => Diagnosis::new(
                "no_link",
                "this member has no link to the leader",
                [Cure::RepairNetwork, Cure::TryAnotherMember, Cure::ReadLogs],
            )
            .advise("repair the network, in which a proxy must pass TCP through; see this member's log"),
            Self::SlowLink => Diagnosis::new(
                "slow_link",
                "earlier writes are still on their way to the leader",
                [Cure::SlowDown, raise("timeout")],
            )
            .advise("write less over this link, or raise `timeout`"),
            Self::Busy => Diagnosis::new(
                "busy",
                format!("{CALLS_MAX} calls or {} MiB wait at this member", CALL_BYTES_MAX >> 20),
                [Cure::SlowDown],
            )
            .advise("await some of them first"),
            Self::Behind => Diagnosis::new(
                "behind",
                "the state machine is too far behind the log",
                [Cure::SlowDown, raise("log_bytes")],
            )
            .advise("write more slowly, or raise `log_bytes`"),
            Self::TooLarge => Diagnosis::new(
                "too_large",
                format!("a write has at most {} MiB", WRITE_BYTES_MAX >> 20),
                [Cure::CorrectArguments],
            )
            .advise("split it"),
            Self::Ended => Diagnosis::new(
                "ended",
                "this member is stopping or has stopped",
                [Cure::FindFailure, Cure::TryAnotherMember],
            )
            .advise("`ended()` returns why"),
            Self::Panicked => {
                Diagnosis::new("panicked", "the function of the read has panicked", [Cure::FixProgram])
                    .advise("fix it; the panic is on standard error")
            }
            Self::UnknownClient => {
                Diagnosis::new("unknown_client", "the client is unknown or has expired", [Cure::NewClient])
                    .advise("get another id from `new_client`")
            }
            Self::OldNumber => Diagnosis::new(
                "old_number",
                "the number is below that of the client's last write",
                [Cure::CorrectArguments],
            )
            .advise("count from 1, one write at a time"),
            Self::Url(cause) => Diagnosis::new("url", cause, [Cure::CorrectArguments]),
            Self::NotAMember => {
                Diagnosis::new("not_a_member", "no member has this URL", [Cure::ChooseMember])
                    .advise("`status()` lists them")
            }
            Self::LastVoter => {
                Diagnosis::new("last_voter", "the last voter cannot be removed", [Cure::AddMember])
                    .advise("add another member first")
            }
            Self::TooManyAllowed => Diagnosis::new(
                "too_many_allowed",
                format!("{MEMBERS_MAX} URLs are allowed already"),
                [Cure::RemoveAllowedUrl],
            )
            .advise("take one back with `remove`"),
            Self::Deposed => Diagnosis::new("deposed", "the term is over", [Cure::AwaitLeadership])
                .advise("wait for `leading()` again"),
            Self::NotAVoter => Diagnosis::new(
                "not_a_voter",
                "that member does not vote, and cannot lead",
                [Cure::ChooseVoter],
            )
            .advise("`status()` lists the voters"),
            Self::Snapshot(cause) => Diagnosis::new(
                "snapshot",
                format!("this member cannot take a snapshot: {cause}"),
                [Cure::MakeRoom { url: None }, Cure::TryAnotherMember, Cure::FixProgram],
            ),
            Self::NoMajorityWithout => Diagnosis::new(
                "no_majority_without",
                "without that member the others would be no majority",
                [Cure::StartMembers, Cure::Retry, Cure::RemoveLostMembers],
            )
            .advise("first start or remove the voters that are down, lag or are stopping"),
            Self::RemovalPending(url) => Diagnosis::new(
                "removal_pending",
                format!("the removal of {url} is pending, and would follow"),
                [Cure::CancelRemoval { url: url.clone() }, Cure::Wait],
            )
            .advise("take it back with `cancel_removal` first"),
            Self::Changing => Diagnosis::new(
                "changing",
                "the members or their leader were changing, or this member was paused or its disk \
                 hung",
                [Cure::Retry],
            )
            .advise("try again"),
            Self::CannotLead(url) => Diagnosis::new(
                "cannot_lead",
                format!("{url} is down, lags or is stopping, and cannot take the leadership"),
                [Cure::ReadLogs, Cure::ChooseVoter],
            )
            .advise("see its log, or choose another voter"),
            Self::Outdated(url) => outdated(url),
            Self::UrlInUse => Diagnosis::new(
                "url_in_use",
                "another member has the new URL, or is moving there",
                [Cure::VacateUrl],
            )
            .advise("remove it or move it away first"),
            Self::NoCertificate(url) => Diagnosis::new(
                "no_certificate",
                format!("{url} has no certificate, and could not connect to the new URL"),
                [Cure::AddCertificate { url: url.clone() }],
            )
            .advise("restart it with `tls` first"),
            Self::ShardFailed(cause) => Diagnosis::new(
                "shard_failed",
                format!("a replica of this shard has failed ({cause})"),
                [Cure::TryAnotherMember, Cure::RebuildReplicas, Cure::FixProgram],
            )
            .advise(
                "the problems in the status name the cure; while most replicas run, try another \
                 member",
            ),
            Self::SlowDisk => Diagnosis::new(
                "slow_disk",
                "this member's disk hangs or is too slow for the writes",
                [Cure::RepairDisk, Cure::TryAnotherMember],
            )
            .advise("check it, or try another member"),
            Self::FullDisk => Diagnosis::new(
                "full_disk",
                "this member's disk is nearly full",
                [Cure::MakeRoom { url: None }, Cure::TryAnotherMember],
            )
            .advise("make room on it, or try another member"),
            Self::Leaving => {
                Diagnosis::new("leaving", "this member is being removed", [Cure::TryAnotherMember])
                    .advise("try another one")
            }
            Self::NoMajorityInShard(shard) => Diagnosis::new(
                "no_majority_in_shard",
                format!("without that member shard {shard} would have no majority"),
                [
                    Cure::RestartFailedShards,
                    Cure::StartMembers,
                    Cure::Wait,
                    Cure::RecoverShard { shard: Some(*shard) },
                ],
            )
            .advise(
                "find where it has failed or lags in `Status::shards` of each member, and restart \
                 that member or wait; a spread shard that has lost its majority needs \
                 `Shard::recover` first",
            ),
            Self::NoReplica => {
                Diagnosis::new("no_replica", "this member has no replica of the shard", [Cure::TryReplica])
                    .advise("use `Shard::query`, or a member that `Shard::status` lists")
            }
            Self::NoRoom => Diagnosis::new(
                "no_room",
                "the other members have no room for that member's shards",
                [Cure::AddMember, Cure::MakeRoom { url: None }],
            )
            .advise("add a member, or make room on their disks"),
            Self::NotSpread => Diagnosis::new(
                "not_spread",
                "this cluster has every shard on every member",
                [Cure::UseSpreadShards],
            )
            .continue_with(", and the call is for `Layout::spread`"),
            Self::RemovalIsFinal => Diagnosis::new(
                "removal_is_final",
                "that removal cannot be cancelled any more",
                [Cure::Wait, Cure::AddMember],
            )
            .advise("let it finish, and add the member again"),
            Self::Cancelled => {
                Diagnosis::new("cancelled", "the removal was cancelled, so the member stays", [Cure::GoOn])
            }
            Self::NotLost => Diagnosis::new(
                "not_lost",
                "a majority of the shard's replicas runs, so it needs no recovery",
                [Cure::GoOn, Cure::ReadLogs],
            )
            .advise("this member reaches them; if they elect no leader, see the logs of their members"),
            Self::NoSurvivor => Diagnosis::new(
                "no_survivor",
                "no replica of the shard runs",
                [Cure::StartMembers, Cure::RestartFailedShards, Cure::RepairDisk, Cure::RestoreBackup],
            )
            .advise(
                "start a member that has one, repair one at which it has failed or hangs, or \
                 restore a backup",
            ),
            Self::StillReached(sightings) => Diagnosis::new(
                "still_reached",
                format!("a member that still runs is not lost: {}", describe_sightings(sightings)),
                [Cure::RepairNetwork, stop_reached(sightings)],
            )
            .continue_with("; repair the network between the members, or stop that member first"),
            Self::MaybeCutOff(urls) => Diagnosis::new(
                "maybe_cut_off",
                format!("no member hears {}, which may only be cut off and still serve", urls.join(", ")),
                [Cure::RepairNetwork, Cure::DeclareLost { urls: urls.clone() }],
            )
            .advise(
                "repair the network, or make sure that they are lost for good and name them in \
                 `Shards::declare_lost`",
            ),
            Self::TooFewWitnesses => Diagnosis::new(
                "too_few_witnesses",
                "this member hears too few others to tell which are lost",
                [Cure::TryAnotherMember, Cure::RepairNetwork],
            )
            .advise("ask another member, or repair the network"),
            Self::SurvivorIsImpaired(url) => Diagnosis::new(
                "survivor_is_impaired",
                format!(
                    "{url} has the best replica, but its disk is nearly full or it does not reach the \
                 root group's leader"
                ),
                [Cure::MakeRoom { url: Some(url.clone()) }, Cure::RepairNetwork],
            )
            .advise("repair that first"),
            Self::ShardIsFull => Diagnosis::new(
                "shard_is_full",
                "too many replicas of this shard are on full disks",
                [Cure::MakeRoom { url: None }, Cure::AddMember],
            )
            .advise("make room on those, or add members if the shards are spread"),
            Self::Overloaded => Diagnosis::new(
                "overloaded",
                "calls arrive faster than the leader and its links can take them",
                [Cure::SlowDown, raise("timeout")],
            )
            .advise("keep fewer in flight, or raise `timeout`"),
            Self::NothingToRebuild => Diagnosis::new(
                "nothing_to_rebuild",
                "that member has no replica of the shard",
                [Cure::CorrectArguments],
            )
            .advise(
                "check the URL and the shard, and whether an earlier call has already rebuilt that replica",
            ),
            Self::NoMajorityToCopy(shard) => Diagnosis::new(
                "no_majority_to_copy",
                format!("the other replicas of shard {shard} that run and keep up are no majority"),
                [Cure::StartMembers, Cure::Wait],
            )
            .advise("start the members that are down, or wait"),
            Self::LeaderDiffers => Diagnosis::new(
                "leader_differs",
                "each other replica that runs differs, so this one may be the only right one",
                [Cure::StartMembers, Cure::RebuildReplicas, Cure::ChooseReplica],
            )
            .advise(
                "start the members that are down, rebuild the others first, or choose the one to \
                 keep",
            ),
            Self::MostReplicasFailed(cause) => Diagnosis::new(
                "most_replicas_failed",
                format!("most replicas of the shard have failed ({cause})"),
                [Cure::FixProgram, Cure::StartMembers, Cure::RestoreBackup],
            )
            .advise(
                "restart the members with a fixed program, start those that are down, or restore a \
                 backup",
            ),
            Self::ReplicaIsDown(url) => Diagnosis::new(
                "replica_is_down",
                format!("{url} does not respond, so its replica cannot be copied"),
                [Cure::StartMembers, Cure::ChooseReplica],
            )
            .advise("start that member, or choose another replica"),
            Self::ReplicaIsBehind(url) => Diagnosis::new(
                "replica_is_behind",
                format!("the replica at {url} is behind its leader, so it cannot be copied"),
                [Cure::Retry, Cure::ChooseReplica],
            )
            .advise("check again, or choose another replica and rebuild this one, which keeps its state"),
            Self::DifferentReplica => Diagnosis::new(
                "different_replica",
                "the replica differs from the others, and gives no answer",
                [Cure::TryAnotherMember, Cure::RebuildReplicas],
            )
            .advise("call another member, and rebuild the replicas that `raftring-ctl status` names"),
            Self::NeedsFailedReplicas { shard, urls, cause } => Diagnosis::new(
                "needs_failed_replicas",
                format!(
                    "shard {shard} has no majority without its failed replicas at {} ({cause})",
                    urls.join(", ")
                ),
                [
                    Cure::FixProgram,
                    Cure::StartMembers,
                    Cure::RecoverWithout { shard: *shard, urls: urls.clone() },
                ],
            )
            .advise(
                "restart those members with a fixed program or with their missing files, start the \
                 members that are down, or recover the shard without those replicas",
            ),
            Self::NotAllUpgraded => Diagnosis::new(
                "not_all_upgraded",
                "a member is down, so its release is not known",
                [Cure::StartMembers],
            )
            .advise("start or remove it first"),
        }
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.diagnose().fmt(f)
    }
}

impl Failure {
    /// The name of the variant in snake case, such as `other_cluster`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.diagnose().kind
    }

    /// What is wrong, without the advice that `Display` adds. A text in the variant is included unchanged, and may
    /// have its own advice.
    #[must_use]
    pub fn reason(&self) -> String {
        self.diagnose().reason
    }

    /// The actions that can help. There is at least one.
    #[must_use]
    pub fn cure(&self) -> Vec<Cure> {
        self.diagnose().cure
    }

    fn diagnose(&self) -> Diagnosis {
        match self {
            Self::Config { setting, advice } => {
                Diagnosis::new("config", format!("{setting}: {advice}"), [correct(setting)])
            }
            Self::OtherCluster { own, other, place } => Diagnosis::new(
                "other_cluster",
                format!("this member is for cluster {own:?}, but {place} belongs to {other:?}"),
                [correct("name"), correct("members"), Cure::CorrectArguments],
            )
            .advise("correct one of them"),
            Self::OtherUrl(url) => Diagnosis::new(
                "other_url",
                format!(
                    "the directory belongs to the member at {url}, and no member that has responded \
                 knows of a move"
                ),
                [
                    correct("url"),
                    Cure::MoveMember { url: url.clone() },
                    Cure::StartMembers,
                    correct("members"),
                ],
            )
            .advise(
                "use that URL, or move the member first. If that is done, start the others, and \
                 list their present URLs in `members`",
            ),
            Self::Locked => Diagnosis::new(
                "locked",
                "the directory is in use",
                [Cure::ProvideResource, Cure::CorrectArguments],
            )
            .advise("stop the member that runs in it, or give this one its own"),
            Self::NoData => {
                Diagnosis::new("no_data", "the directory has no data of a member", [Cure::CorrectArguments])
                    .advise("give the one that was passed to `Member::open`")
            }
            Self::NotJoined(cause) => Diagnosis::new(
                "not_joined",
                format!("the member has not joined its cluster: {cause}"),
                [Cure::StartMembers, Cure::RepairNetwork, Cure::ReadLogs],
            ),
            Self::Removed => Diagnosis::new(
                "removed",
                "this member was removed from the cluster",
                [Cure::GoOn, Cure::Rejoin],
            )
            .advise(
                "stop and disable its service, because it joins again from an empty directory; then \
                 delete its directory, or move it away if replicas are set aside in it",
            ),
            Self::Disk(error) => Diagnosis::new("disk", error.to_string(), [disk_cure(error).cure])
                .advise(format!("{}, and try again", disk_cure(error).advice)),
            Self::Damaged(cause) => Diagnosis::new("damaged", cause, [Cure::Rejoin]).advise(DAMAGE_ADVICE),
            Self::Format(what) => Diagnosis::new(
                "format",
                format!("{what} has a format that this release does not know"),
                [Cure::Upgrade { url: None }],
            )
            .advise("upgrade this member"),
            Self::StateAhead(write) => Diagnosis::new(
                "state_ahead",
                format!("the state machine has write {write}, but the log has not"),
                [Cure::RepairDirectory, Cure::Rejoin],
            )
            .advise(
                "give the directory that has its log; if that is lost and a majority of the members runs \
                 without this one, move the state's data away too",
            ),
            Self::Restore(error) => Diagnosis::new(
                "restore",
                format!("the state machine cannot restore its state: {error}"),
                [restore_cure(error).cure],
            )
            .continue_with(format!("; {}", restore_cure(error).advice)),
            Self::Panicked(message) => {
                Diagnosis::new("panicked", format!("the member has panicked: {message}"), [Cure::FixProgram])
            }
            Self::Start(cause) => Diagnosis::new("start", cause, [Cure::ProvideResource]),
            Self::NotEmpty => Diagnosis::new(
                "not_empty",
                "the directory has the data of a member",
                [Cure::CorrectArguments],
            )
            .advise("restore into an empty one"),
            Self::Backup(cause) => Diagnosis::new(
                "backup",
                format!("the backup cannot be used: {cause}"),
                [Cure::CorrectArguments],
            )
            .continue_with("; give all bytes of the backup, unchanged"),
            Self::DifferentAndBehind => Diagnosis::new(
                "different_and_behind",
                "its state differs from the others and lags, and no snapshot may replace it",
                [Cure::Rejoin],
            )
            .advise("keep a copy of this member's directory, and start it with an empty one"),
            Self::KeptReplica(file) => Diagnosis::new(
                "kept_replica",
                file.as_ref().map_or_else(
                    || "this kept replica has never had a state".to_owned(),
                    |file| format!("the state of this kept replica is saved in {}", file.display()),
                ),
                [Cure::CorrectArguments],
            )
            .advise("to run the member, give its data directory"),
            Self::Unrestored => Diagnosis::new(
                "unrestored",
                "a restore into this directory has failed or was interrupted",
                [Cure::RestoreBackup, Cure::Rejoin],
            )
            .advise("restore again, or delete the directory to start without the backup"),
            Self::Clock => {
                Diagnosis::new("clock", "this machine's clock is before 2025 or far ahead", [Cure::SetClock])
                    .advise("set it, because new indexes and terms follow from it")
            }
            Self::Diverged(index) => Diagnosis::new(
                "diverged",
                format!(
                    "the leader lacks entry {index}, which is committed here, so other members have \
                 lost acknowledged writes"
                ),
                [Cure::RecoverFromThisMember],
            )
            .advise("keep this directory, which may have the only copy, and see `recover`"),
            Self::Open(error) => Diagnosis::new(
                "open",
                format!("the state machine cannot be opened: {error}"),
                [open_cure(error).cure],
            )
            .continue_with(format!("; {}", open_cure(error).advice)),
            Self::WouldDeadlock => Diagnosis::new("would_deadlock", OWN_THREAD, [Cure::FixProgram])
                .advise("the call goes on, so wait on another thread"),
            Self::Elsewhere(url) => Diagnosis::new(
                "elsewhere",
                format!("this member runs at {url}, or has moved there"),
                [Cure::StopMembers { urls: vec![url.clone()] }, Cure::CorrectArguments],
            )
            .advise(
                "a member runs once, and only from the directory that ran last, so stop it there \
                 before it moves, and delete an old copy",
            ),
            Self::Layout(cause) => Diagnosis::new("layout", cause, [Cure::CorrectArguments]),
            Self::AppVersion { needed, supported } => Diagnosis::new(
                "app_version",
                format!("the cluster has switched to version {needed} of the application"),
                [Cure::UpgradeProgram],
            )
            .continue_with(format!(", and this program supports only versions up to {supported}"))
            .advise("run a later release of the program"),
            Self::Outdated(url) => outdated(url),
        }
    }
}

fn outdated(url: &str) -> Diagnosis {
    Diagnosis::new(
        "outdated",
        format!("{url} runs a release of raftring before 0.9.0"),
        [Cure::UpgradeMembers],
    )
    .advise("first upgrade all members to 0.9.0, or stop them all")
}

fn correct(setting: &str) -> Cure {
    Cure::CorrectSetting { setting: setting.to_owned() }
}

fn raise(setting: &str) -> Cure {
    Cure::RaiseSetting { setting: setting.to_owned() }
}

fn describe_sightings(sightings: &[(String, String)]) -> String {
    let texts = sightings.iter().map(|(member, monitor)| format!("{monitor} reaches {member}"));
    Vec::from_iter(texts).join(", ")
}

/// Names each member once, although several monitors may reach it.
fn stop_reached(sightings: &[(String, String)]) -> Cure {
    let members = BTreeSet::from_iter(sightings.iter().map(|(member, _monitor)| member.clone()));
    Cure::StopMembers { urls: Vec::from_iter(members) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error_samples::{URL, errors, failures, obstacles, problems, refusals};

    #[test]
    fn each_variant_has_its_own_kind_a_reason_from_its_message_and_a_cure() {
        macro_rules! check {
            ($samples:expr) => {
                let mut kinds = BTreeSet::new();
                for sample in $samples {
                    let message = sample.to_string();
                    let reason = sample.reason();
                    assert!(kinds.insert(sample.kind()), "{message}");
                    assert!(!sample.cure().is_empty(), "{message}");
                    assert!(message.starts_with(&reason), "{reason}");
                    assert!(!reason.is_empty() && !reason.contains('`'), "{reason}");
                }
            };
        }
        check!(errors());
        check!(refusals());
        check!(failures());
        check!(obstacles());
        check!(problems());
    }

    #[test]
    fn the_kind_of_a_refusal_is_its_variant() {
        for refusal in refusals() {
            let debug = format!("{refusal:?}").to_lowercase();
            assert_eq!(debug.split(['(', ' ']).next(), Some(&*refusal.kind().replace('_', "")));
        }
    }

    #[test]
    fn a_cure_has_the_data_that_its_action_needs() {
        let url = || URL.to_owned();
        assert_eq!(Error::from(Refusal::RemovalPending(url())).cure()[0], Cure::CancelRemoval { url: url() });
        assert!(Refusal::NoMajorityInShard(7).cure().contains(&Cure::RecoverShard { shard: Some(7) }));
        let sightings = vec![(url(), "http://b:1".to_owned()), (url(), "http://c:1".to_owned())];
        assert!(Refusal::StillReached(sightings).cure().contains(&Cure::StopMembers { urls: vec![url()] }));
    }
}
