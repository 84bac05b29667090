//! What is wrong with a cluster whose members still run.
//!
//! A new kind of problem needs:
//!
//! 1. A variant, and an arm in `diagnose` and in `severity`. `/status`, the metrics, the log and `raftring-ctl status` follow
//!    those.
//! 2. Code that finds it. Without shards that is `Node::view`. With shards it is `shards/health/cluster_view.rs`, or `zones.rs`
//!    beside it: of the nodes' problems only those of the root group reach the status.
//! 3. A sample in `error_samples.rs`, and an entry in `docs/troubleshooting.md`. The tests ask for both.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Cure;
use crate::diagnosis::Diagnosis;
use crate::group::delay::blame::Part;

/// An impaired member, replica, link, disk or clock, or a risk in the placement of replicas. `Display` prints the cause and the
/// cure.
///
/// A member that is down is not listed as a `Problem`: see [`Status::peers`](crate::Status::peers) and
/// [`ShardHealth`](crate::ShardHealth).
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub enum Problem {
    /// The members at these URLs run, but their link is silent, is far slower than a detour, or loses large packets. With
    /// shards it also counts if one cannot dial the other. Both transfer their leaderships to members that reach more of the cluster.
    BrokenLink(String, String),
    /// Calls would wait far longer for the member at this URL than for the others: for its network, its disk, its CPU or its
    /// state machine. [`Status::describe`](crate::Status::describe) says which. It transfers its leaderships to faster members.
    SlowMember(String),
    /// The journal of the member at this URL has finished no fsync for an election timeout.
    HungDisk(String),
    /// A state machine of the member at this URL has entries to apply, and has applied or saved nothing for 10 s.
    HungStateMachine(String),
    /// The replicas of the member at this URL accept no writes.
    FullDisk(String),
    /// The disk of the member at this URL will soon be full. Its spread replicas move to members that have room.
    FillingDisk(String),
    /// The clock of the member at this URL is far from the clocks of a majority.
    WrongClock(String),
    /// A replica move of this shard, to the member at this URL, makes no progress.
    StalledMove(u16, String),
    /// The member at this URL has no [zone](crate::Config::zone), although other members have one. It counts as a
    /// separate zone.
    MissingZone(String),
    /// The names of these zones differ only in case. They count as two zones.
    SimilarZones(String, String),
    /// Some shards would lose their majority with this zone.
    ZoneHoldsShards(String),
    /// The root group would lose its majority with this zone.
    ZoneHoldsRootGroup(String),
    /// A replica cannot be opened, restored or applied, or its files are damaged. It has stopped, and its member goes on. At most
    /// eight are listed for one member, whose [`ShardHealth::failed`](crate::ShardHealth::failed) has them all.
    FailedReplica {
        /// The number of its shard.
        shard: u16,
        /// The URL of its member.
        url: String,
        /// The error or the panic, shortened to one line.
        cause: String,
    },
    /// So many replicas of a shard have failed that the others are no majority. The shard serves no call.
    FailedShard {
        /// The number of the shard.
        shard: u16,
        /// How many replicas have failed, and the cause at one of them.
        cause: String,
    },
    /// The new replica of a replica move has failed, usually in `restore`. The replica move is given up, and that member gets no
    /// replica of this shard until it restarts. It still gets replicas of other shards.
    FailedMove {
        /// The number of the shard.
        shard: u16,
        /// The URL of the member that was to get the replica.
        url: String,
        /// The error or the panic, shortened to one line.
        cause: String,
    },
    /// A replica has given other answers than the other replicas, or had another [digest](crate::StateMachine::digest). It is
    /// never copied, gives no answer, gives up its leadership, and with shards relays its calls. The problem outlasts restarts: it is
    /// listed until a check finds no difference, or the replica is rebuilt or [chosen](crate::Shard::choose). At most eight are
    /// listed for one member.
    DifferentReplica {
        /// The number of its shard, or `None` without shards.
        shard: Option<u16>,
        /// The URL of its member.
        url: String,
        /// The first difference that was found is at this [index](crate::Entry::index) or before it. It is 0 if an
        /// operator has chosen another replica.
        index: u64,
    },
    /// Every replica that runs and keeps up [differs](Self::DifferentReplica), so none is copied, and no replica is repaired or
    /// added. A shard is listed after an election timeout, and at most eight are.
    NoReplicaToCopy {
        /// The number of the shard, or `None` without shards.
        shard: Option<u16>,
    },
    /// The member at this URL runs, and has kept shards under-replicated for 30 election timeouts, because its replicas lag.
    LaggingMember(String),
    /// Two processes run as the member at this URL, from copies of one data directory. The one that does not answer at the URL is
    /// refused, and stops with [`Failure::Elsewhere`](crate::Failure::Elsewhere). This is listed until 15 s after its last dial.
    ClonedMember(String),
}

/// What a member knows about a problem beyond its variant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Detail {
    /// What a slow member waits for.
    Late(Part),
    /// Why the last dial of this member over a broken link has failed.
    Dial { from: String, error: String },
    /// The address from which the refused process of a cloned member connects.
    Refused(String),
}

pub(crate) type Details = BTreeMap<Problem, Detail>;

#[derive(Clone, Default)]
pub(crate) struct Problems {
    pub(crate) list: Vec<Problem>,
    pub(crate) details: Details,
}

impl Problems {
    pub(crate) fn add_slow_member(&mut self, url: &str, part: Part) {
        let problem = Problem::SlowMember(url.to_owned());
        self.details.insert(problem.clone(), Detail::Late(part));
        self.list.push(problem);
    }

    pub(crate) fn add_broken_link(&mut self, mut urls: [&str; 2]) {
        urls.sort_unstable();
        let [one, other] = urls.map(str::to_owned);
        self.list.push(Problem::BrokenLink(one, other));
    }
}

/// How `raftring-ctl status` counts a problem.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The cluster is healthy, but a further fault would cost more than it should.
    Risk,
    /// The cluster is not healthy. A severity of a later release is read as this one.
    #[serde(other)]
    Unhealthy,
}

impl Problem {
    /// The name of the variant in snake case, such as `broken_link`.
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

    pub(crate) const fn severity(&self) -> Severity {
        match self {
            Self::BrokenLink(..)
            | Self::SlowMember(_)
            | Self::LaggingMember(_)
            | Self::ClonedMember(_)
            | Self::HungDisk(_)
            | Self::HungStateMachine(_)
            | Self::FullDisk(_)
            | Self::StalledMove(..)
            | Self::FailedReplica { .. }
            | Self::FailedShard { .. }
            | Self::FailedMove { .. }
            | Self::DifferentReplica { .. }
            | Self::NoReplicaToCopy { .. } => Severity::Unhealthy,
            Self::FillingDisk(_)
            | Self::WrongClock(_)
            | Self::MissingZone(_)
            | Self::SimilarZones(..)
            | Self::ZoneHoldsShards(_)
            | Self::ZoneHoldsRootGroup(_) => Severity::Risk,
        }
    }

    /// The diagnosis with what the member has found out beyond this variant. The reason only grows at its end.
    pub(crate) fn diagnose_with(&self, details: &Details) -> Diagnosis {
        let mut general = self.diagnose();
        match details.get(self) {
            None => general,
            Some(Detail::Dial { from, error }) => {
                general.reason = format!("{} (the last dial by {from}: {error})", general.reason);
                general
            }
            Some(Detail::Refused(address)) => {
                general.reason = format!("{} (the refused one connects from {address})", general.reason);
                general
            }
            Some(Detail::Late(part)) => {
                let (name, cure, advice) = match part {
                    Part::Network => (
                        "network",
                        Cure::RepairNetwork,
                        "check the delay, the losses and the bandwidth of its links",
                    ),
                    Part::Disk => ("disk", Cure::RepairDisk, "check its disk, and what else writes to that"),
                    Part::Cpu => (
                        "CPU",
                        Cure::ProvideResource,
                        "check its CPU limit, the load of its machine, and swapping",
                    ),
                    Part::StateMachine => (
                        "state machine",
                        Cure::FixProgram,
                        "find out what its writes, reads or snapshots wait for",
                    ),
                };
                Diagnosis::new(general.kind, format!("{}, because of its {name}", general.reason), [cure])
                    .advise(advice)
            }
        }
    }

    fn diagnose(&self) -> Diagnosis {
        let correct_zone = || Cure::CorrectSetting { setting: "zone".to_owned() };
        match self {
            Self::BrokenLink(one, other) => Diagnosis::new(
                "broken_link",
                format!("{one} and {other} both run, but connections between them fail or are slow"),
                [Cure::RepairNetwork],
            )
            .advise("check the network between them: its delay and losses, its firewalls in both directions, and its MTU"),
            Self::SlowMember(url) => Diagnosis::new(
                "slow_member",
                format!("{url} would delay writes far longer than the other members"),
                [Cure::RepairDisk, Cure::ProvideResource, Cure::RepairNetwork, Cure::FixProgram],
            )
            .advise("check its disk, its CPU, its network and its state machine"),
            Self::LaggingMember(url) => Diagnosis::new(
                "lagging_member",
                format!("{url} runs, but its replicas have lagged for long"),
                [Cure::Wait, Cure::ReadLogs, Cure::SlowDown],
            )
            .advise("wait if it catches up after a start, and otherwise see its log, or write less"),
            Self::ClonedMember(url) => Diagnosis::new(
                "cloned_member",
                format!("two processes run as the member {url}"),
                [Cure::ReadLogs, Cure::Wait],
            )
            .advise("stop the one that does not answer at that URL, and never start its data directory again"),
            Self::HungDisk(url) => {
                Diagnosis::new("hung_disk", format!("the disk of {url} hangs"), [Cure::RepairDisk])
                    .advise("repair or replace it")
            }
            Self::HungStateMachine(url) => Diagnosis::new(
                "hung_state_machine",
                format!("a state machine at {url} hangs"),
                [Cure::RestartMember { url: url.clone() }, Cure::FixProgram],
            )
            .advise("restart that member, and find out what its state machine waits for"),
            Self::FullDisk(url) => Diagnosis::new(
                "full_disk",
                format!("{url} takes no writes, because its disk is nearly full"),
                [Cure::MakeRoom { url: Some(url.clone()) }],
            )
            .advise("make room on it"),
            Self::FillingDisk(url) => Diagnosis::new(
                "filling_disk",
                format!("the disk of {url} will soon be full"),
                [Cure::MakeRoom { url: Some(url.clone()) }, Cure::AddMember],
            )
            .advise("make room on it, or add a member to which its replicas can move"),
            Self::WrongClock(url) => Diagnosis::new(
                "wrong_clock",
                format!("the clock of {url} is far from the clocks of the majority"),
                [Cure::SetClock],
            )
            .advise("set it"),
            Self::StalledMove(shard, url) => Diagnosis::new(
                "stalled_move",
                format!("the move of shard {shard} to {url} makes no progress"),
                [Cure::ReadLogs, Cure::RepairNetwork],
            )
            .advise(
                "see the logs of that member and of the shard's leader, and check the network \
                 between them",
            ),
            Self::MissingZone(url) => Diagnosis::new(
                "missing_zone",
                format!("{url} has no zone, so a shard may get two replicas in its real zone"),
                [correct_zone()],
            )
            .advise("restart it with its zone"),
            Self::SimilarZones(one, other) => Diagnosis::new(
                "similar_zones",
                format!("the zones {one} and {other} differ only in case, and count as two"),
                [correct_zone()],
            )
            .advise("restart the members that have the wrong name"),
            Self::ZoneHoldsShards(zone) => Diagnosis::new(
                "zone_holds_shards",
                format!("some shards would lose their majority with the zone {zone}"),
                [Cure::AddMember, Cure::Wait],
            )
            .advise("give the cluster at least three zones, and wait until it is balanced"),
            Self::ZoneHoldsRootGroup(zone) => Diagnosis::new(
                "zone_holds_root_group",
                format!(
                    "the zone {zone} has at least half of the members, so no replica could be repaired \
                 without it"
                ),
                [Cure::AddMember],
            )
            .advise("add members in other zones"),
            Self::FailedReplica { shard, url, cause } => Diagnosis::new(
                "failed_replica",
                format!("the replica of shard {shard} at {url} has failed ({cause})"),
                [Cure::RebuildReplica { shard: *shard, url: url.clone() }, Cure::FixProgram],
            )
            .advise("rebuild it, or fix the cause and restart that member"),
            Self::FailedShard { shard, cause } => Diagnosis::new(
                "failed_shard",
                format!("shard {shard} has failed ({cause})"),
                [Cure::FixProgram, Cure::RecoverShard { shard: Some(*shard) }, Cure::RestoreBackup],
            )
            .advise(
                "restart the members with a fixed program; if the files are damaged, recover the \
                 shard or restore a backup",
            ),
            Self::FailedMove { shard, url, cause } => Diagnosis::new(
                "failed_move",
                format!("the move of shard {shard} to {url} has failed ({cause})"),
                [Cure::FixRestore, Cure::RestartMember { url: url.clone() }],
            )
            .advise(
                "fix that cause and restart the member, which gets no replica of the shard until \
                 then",
            ),
            Self::DifferentReplica { shard: Some(shard), url, index } => Diagnosis::new(
                "different_replica",
                match index {
                    0 => format!(
                        "the replica of shard {shard} at {url} counts as different, because another one was \
                 chosen"
                    ),
                    _ => format!(
                        "the replica of shard {shard} at {url} differs from the others at index {index}"
                    ),
                },
                [Cure::FixProgram, Cure::RebuildReplica { shard: *shard, url: url.clone() }],
            )
            .advise(
                "make the state machine deterministic, and then copy the state again from the \
                 others",
            ),
            Self::DifferentReplica { shard: None, url, index } => Diagnosis::new(
                "different_replica",
                format!("the state at {url} differs from the others at index {index}"),
                [Cure::FixProgram, Cure::Rejoin],
            )
            .advise(
                "make the state machine deterministic, and then copy the state again from the \
                 others",
            ),
            Self::NoReplicaToCopy { shard: Some(shard) } => Diagnosis::new(
                "no_replica_to_copy",
                format!(
                    "shard {shard} is not repaired, because each of its replicas that run and keep up \
                 differs"
                ),
                [Cure::StartMembers, Cure::ChooseSource { shard: *shard }],
            )
            .advise("start the members that are down, or choose the replica that is right"),
            Self::NoReplicaToCopy { shard: None } => Diagnosis::new(
                "no_replica_to_copy",
                "no member can join, because the state differs at each voter that runs",
                [Cure::StartMembers, Cure::ChooseDirectory],
            )
            .advise(
                "start the members that are down, or stop all and recover the data directory that \
                 is right",
            ),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.diagnose().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Problem;

    /// The severity in `GET /status` decides the exit code of `raftring-ctl status`.
    #[test]
    fn each_problem_keeps_its_severity() {
        let text = || "a".to_owned();
        for (problem, severity) in [
            (Problem::BrokenLink(text(), text()), "unhealthy"),
            (Problem::SlowMember(text()), "unhealthy"),
            (Problem::LaggingMember(text()), "unhealthy"),
            (Problem::HungDisk(text()), "unhealthy"),
            (Problem::HungStateMachine(text()), "unhealthy"),
            (Problem::FullDisk(text()), "unhealthy"),
            (Problem::StalledMove(7, text()), "unhealthy"),
            (Problem::FailedReplica { shard: 7, url: text(), cause: text() }, "unhealthy"),
            (Problem::FailedShard { shard: 7, cause: text() }, "unhealthy"),
            (Problem::FailedMove { shard: 7, url: text(), cause: text() }, "unhealthy"),
            (Problem::DifferentReplica { shard: Some(7), url: text(), index: 7 }, "unhealthy"),
            (Problem::NoReplicaToCopy { shard: Some(7) }, "unhealthy"),
            (Problem::FillingDisk(text()), "risk"),
            (Problem::WrongClock(text()), "risk"),
            (Problem::MissingZone(text()), "risk"),
            (Problem::SimilarZones(text(), text()), "risk"),
            (Problem::ZoneHoldsShards(text()), "risk"),
            (Problem::ZoneHoldsRootGroup(text()), "risk"),
        ] {
            assert_eq!(json!(problem.severity()), severity, "{problem:?}");
        }
    }
}
