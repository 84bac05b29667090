//! What each member with shards reports to all other members about itself and its replicas, a few times in each election timeout.

use bytes::Bytes;
use prost::Message as _;

use crate::config::is_name;
use crate::wire::ids::{MemberId, ReplicaId};
use crate::{MEMBERS_MAX, SHARDS_MAX};

/// The first byte of a report.
const FORMAT: u8 = 0x81;

/// The largest encoded report. A report at all its limits is smaller.
const BYTES_MAX: usize = 1 << 20;

/// A report describes at most this many failed replicas, and as many that differ.
pub(crate) const NAMED_REPLICAS_MAX: usize = 8;

/// The longest cause of a failure in a report.
const CAUSE_BYTES_MAX: usize = 400;

/// A report has at most this many hashes for each shard.
const HASHES_PER_SHARD: usize = 2;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MemberReport {
    #[prost(string, optional, tag = "1")]
    pub(crate) zone: Option<String>,
    /// The bytes of the sender's disk that new replicas may take in a repair.
    #[prost(uint64, tag = "2")]
    pub(crate) room: u64,
    /// The sender's disk is full or hangs, so it gets no new replicas.
    #[prost(bool, tag = "3")]
    pub(crate) is_troubled: bool,
    /// The shards that the sender leads.
    #[prost(message, repeated, tag = "4")]
    pub(crate) led: Vec<LeaderReport>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) orphans: Vec<Orphan>,
    /// The shards whose dropped replicas the sender has not deleted yet.
    #[prost(uint32, repeated, tag = "6")]
    pub(crate) lingering: Vec<u32>,
    /// Until the shards are placed: the id of the cluster from whose backup the sender has restored a part.
    #[prost(fixed64, tag = "7")]
    pub(crate) restored_from: u64,
    /// The shards in that part.
    #[prost(uint32, repeated, tag = "8")]
    pub(crate) restored: Vec<u32>,
    /// The sender is leaving, has deleted its replicas, and has answered its last call.
    #[prost(bool, tag = "9")]
    pub(crate) is_drained: bool,
    /// The sender fills `unheard` and `empty`. This is always true, and without it a member of 0.9.0 refuses recoveries.
    #[prost(bool, tag = "10")]
    pub(crate) is_monitor: bool,
    /// The members that the sender does not hear. The sender hears all other members.
    #[prost(message, repeated, tag = "11")]
    pub(crate) unheard: Vec<Unheard>,
    /// The replicas that the sender's table places at the sender, and that have no log there. Each has only its shard and its id.
    #[prost(message, repeated, tag = "12")]
    pub(crate) empty: Vec<Orphan>,
    /// The sender's disk is full, so its replicas accept no more writes. `is_troubled` is set too.
    #[prost(bool, tag = "13")]
    pub(crate) is_disk_full: bool,
    /// The sender's disk is full or will soon be, so its replicas should move away.
    #[prost(bool, tag = "14")]
    pub(crate) is_disk_filling: bool,
    /// The part of `room` that new replicas may take outside a repair.
    #[prost(uint64, optional, tag = "15")]
    pub(crate) spare_room: Option<u64>,
    /// The members whose reports the sender gets over a link that is not [broken](crate::shards::health::links), in
    /// the order of their ids. The list has the sender itself.
    #[prost(fixed64, repeated, tag = "16")]
    pub(crate) heard: Vec<u64>,
    /// The sender's wall clock, in microseconds since 1970.
    #[prost(uint64, optional, tag = "17")]
    pub(crate) clock: Option<u64>,
    /// The time by the clock on which a majority has last agreed.
    #[prost(uint64, optional, tag = "18")]
    pub(crate) agreed_time: Option<u64>,
    #[prost(message, repeated, tag = "19")]
    pub(crate) stages: Vec<StageProgress>,
    /// The sender adds this while it knows of a broken link, for the members at the ends of that link.
    #[prost(message, optional, tag = "20")]
    pub(crate) summary: Option<ReportedShardHealth>,
    /// The sender's journal has finished no fsync for an election timeout. `is_troubled` is set too.
    #[prost(bool, tag = "21")]
    pub(crate) is_disk_hung: bool,
    /// One of the sender's state machines [hangs](crate::group::health::state_watch).
    #[prost(bool, tag = "22")]
    pub(crate) is_state_hung: bool,
    // Tag 23 is retired.
    #[prost(message, repeated, tag = "24")]
    pub(crate) failed: Vec<FailedReplica>,
    /// The hashes of the latest answers of the sender's replicas, in the order of their shards.
    #[prost(message, repeated, tag = "25")]
    pub(crate) answers: Vec<AnswerHash>,
    /// Up to [`NAMED_REPLICAS_MAX`] replicas at the sender that differ from the others.
    #[prost(message, repeated, tag = "26")]
    pub(crate) different: Vec<DifferentReplica>,
    /// The sender's [`Config::leader_priority`](crate::Config::leader_priority).
    #[prost(uint32, tag = "27")]
    pub(crate) leader_priority: u32,
    /// The shards whose replica at the sender is a [copy](crate::wal::record::StateMarks::is_copy), in order.
    #[prost(uint32, repeated, tag = "28")]
    pub(crate) copies: Vec<u32>,
    /// The sender's replicas follow the table's verdicts. Without this, a member refuses repairs and recoveries.
    #[prost(bool, tag = "29")]
    pub(crate) follows_verdicts: bool,
    /// True if the sender hears no clock that is far ahead of its own.
    #[prost(bool, tag = "30")]
    pub(crate) hears_no_clock_ahead: bool,
}

/// A replica that has failed at the sender.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FailedReplica {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) replica: u64,
    /// Only the first [`NAMED_REPLICAS_MAX`] replicas of a report have their cause.
    #[prost(string, tag = "3")]
    pub(crate) cause: String,
    /// True if the cause lies in the replica's files, and not in a write or a snapshot that other replicas get too.
    #[prost(bool, tag = "4")]
    pub(crate) is_damaged: bool,
    /// True for the new replica of a move. The sender gets no other replica of the shard until it restarts.
    #[prost(bool, tag = "5")]
    pub(crate) is_arrival: bool,
}

/// The hash of a replica's answers to the writes from `first` to `last`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct AnswerHash {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) first: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) last: u64,
    #[prost(fixed32, tag = "4")]
    pub(crate) hash: u32,
    /// The id of the replica, because a report may still have the hashes of its predecessor.
    #[prost(uint64, tag = "5")]
    pub(crate) replica: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct DifferentReplica {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

/// The health of the shards, from the reports that the sender gets.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ReportedShardHealth {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) leaderless: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) under_replicated: Vec<u32>,
    #[prost(uint32, tag = "3")]
    pub(crate) moves_left: u32,
    /// The number of the obstacle to the moves, or 0 if there is none.
    #[prost(uint32, tag = "4")]
    pub(crate) obstacle: u32,
}

/// A stage on the way of a replica that needs a snapshot. The leader reports the first and the last one, and that replica the others.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, prost::Enumeration)]
pub(crate) enum Stage {
    Saving = 0,
    Receiving = 1,
    Restoring = 2,
    CatchingUp = 3,
}

const STAGES: usize = 4;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StageProgress {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(enumeration = "Stage", tag = "2")]
    pub(crate) stage: i32,
    /// A number that grows as the stage goes on: the bytes that are done, or `u64::MAX` minus what is left.
    #[prost(fixed64, tag = "3")]
    pub(crate) done: u64,
}

/// A member from which the sender has neither a connection nor a recent report.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Unheard {
    #[prost(fixed64, tag = "1")]
    pub(crate) member: u64,
    /// The sender has not heard the member for several election timeouts, during which the sender itself was running.
    #[prost(bool, tag = "2")]
    pub(crate) is_silent: bool,
    /// The member's host has refused every dial for several election timeouts.
    #[prost(bool, tag = "3")]
    pub(crate) is_stopped: bool,
}

/// The state of a shard that the sender leads. The lists hold replica ids.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LeaderReport {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) voters: Vec<u64>,
    /// The leader, and the voters that respond and keep up.
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) ready: Vec<u64>,
    /// The retired replicas in the sender's table that the shard has removed.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) removed: Vec<u64>,
    /// A majority of the voters has applied the changes that `voters` and `removed` show.
    #[prost(bool, tag = "6")]
    pub(crate) is_settled: bool,
    #[prost(bool, tag = "7")]
    pub(crate) can_lose_voter: bool,
    /// The approximate size of the shard's state.
    #[prost(uint64, tag = "8")]
    pub(crate) bytes: u64,
    #[prost(bool, tag = "9")]
    pub(crate) has_failed_snapshot: bool,
    /// A majority of the voters responds, but not without those whose disks are full. Those are not `ready`.
    #[prost(bool, tag = "10")]
    pub(crate) is_full: bool,
    /// The leader's own replica differs from the others.
    #[prost(bool, tag = "11")]
    pub(crate) is_different: bool,
    /// The time with which the leader would stamp a write, in microseconds since 1970.
    #[prost(fixed64, optional, tag = "12")]
    pub(crate) next_stamp: Option<u64>,
}

/// A replica at the sender that has a log, and hears no leader.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Orphan {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) replica: u64,
    /// The term of the replica's last durable entry.
    #[prost(uint64, tag = "3")]
    pub(crate) last_term: u64,
    /// The index of that entry.
    #[prost(uint64, tag = "4")]
    pub(crate) last_index: u64,
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) voters: Vec<u64>,
    /// The entries up to this index are committed, and durable at this replica.
    #[prost(uint64, tag = "6")]
    pub(crate) committed: u64,
}

/// Shortens the cause of a failure to one line that fits into a report. It keeps the end, which names the write of a panic.
pub(crate) fn short_cause(cause: &str) -> String {
    const GAP: &str = " ... ";
    const END_BYTES: usize = CAUSE_BYTES_MAX / 4;
    let mut line = cause.replace(char::is_control, " ");
    if line.len() > CAUSE_BYTES_MAX {
        let start = line.floor_char_boundary(CAUSE_BYTES_MAX - END_BYTES - GAP.len());
        let end = line.ceil_char_boundary(line.len() - END_BYTES);
        line.replace_range(start..end, GAP);
    }
    line
}

impl FailedReplica {
    pub(crate) const fn replica_id(&self) -> ReplicaId {
        ReplicaId(self.replica)
    }
}

impl AnswerHash {
    pub(crate) const fn replica_id(&self) -> ReplicaId {
        ReplicaId(self.replica)
    }
}

impl Orphan {
    pub(crate) fn is_of(&self, shard: u16, replica: ReplicaId) -> bool {
        self.shard == u32::from(shard) && self.replica == replica.0
    }

    pub(crate) fn has_voter(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica.0)
    }

    /// The term and the index of the last entry. Of two logs, the one with the higher value is more up to date.
    pub(crate) const fn last_entry(&self) -> (u64, u64) {
        (self.last_term, self.last_index)
    }
}

impl LeaderReport {
    pub(crate) fn voter_ids(&self) -> impl Iterator<Item = ReplicaId> {
        self.voters.iter().copied().map(ReplicaId)
    }

    pub(crate) fn has_voter(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica.0)
    }

    pub(crate) fn is_ready(&self, replica: ReplicaId) -> bool {
        self.ready.contains(&replica.0)
    }

    pub(crate) fn has_removed(&self, replica: ReplicaId) -> bool {
        self.removed.contains(&replica.0)
    }

    /// True if the shard can commit a membership change.
    pub(crate) const fn has_majority(&self) -> bool {
        2 * self.ready.len() > self.voters.len() || self.is_full
    }
}

impl MemberReport {
    /// True if the reports differ in more than the values that change all the time.
    pub(crate) fn has_news_since(&self, former: &Self) -> bool {
        let Self { room, spare_room, clock, agreed_time, .. } = *former;
        let mut report = Self { room, spare_room, clock, agreed_time, ..self.clone() };
        for (leader, former) in report.led.iter_mut().zip(&former.led) {
            leader.next_stamp = leader.next_stamp.map(|stamp| former.next_stamp.unwrap_or(stamp));
        }
        report != *former
    }

    /// True if the sender gets the reports of this member.
    pub(crate) fn hears(&self, member: MemberId) -> bool {
        self.heard.binary_search(&member.0).is_ok()
    }

    /// What the sender testifies about this member, or `None` if it has a connection to it or a recent report.
    pub(crate) fn outage_of(&self, member: MemberId) -> Option<&Unheard> {
        self.unheard.iter().find(|it| it.member == member.0)
    }

    pub(crate) fn failure(&self, shard: u16) -> Option<&FailedReplica> {
        self.failed.iter().find(|failed| failed.shard == u32::from(shard))
    }

    /// The hashes of the latest answers in this shard, the later one last.
    pub(crate) fn hashes(&self, shard: u16) -> &[AnswerHash] {
        let from = &self.answers[self.answers.partition_point(|hash| hash.shard < shard.into())..];
        &from[..from.partition_point(|hash| hash.shard == u32::from(shard))]
    }

    /// True while bytes of a snapshot have arrived at the sender, and the rest is on its way.
    pub(crate) fn receives_snapshot(&self) -> bool {
        self.stages.iter().any(|progress| progress.stage() == Stage::Receiving)
    }

    pub(crate) fn to_request(&self) -> Bytes {
        [&[FORMAT][..], &self.encode_to_vec()].concat().into()
    }

    /// Returns `None` unless this is a report within all limits.
    pub(crate) fn of_request(request: &[u8]) -> Option<Self> {
        let body = request.strip_prefix(&[FORMAT]).filter(|body| body.len() <= BYTES_MAX)?;
        Self::decode(body).ok().filter(Self::is_within_limits)
    }

    fn is_within_limits(&self) -> bool {
        let numbers = [&self.lingering, &self.restored, &self.copies].map(Vec::len);
        let shards = [self.led.len(), self.orphans.len(), self.empty.len()].into_iter().chain(numbers);
        let ids = self.led.iter().flat_map(|led| [&led.voters, &led.ready, &led.removed]);
        let voters = self.orphans.iter().chain(&self.empty).map(|it| &it.voters);
        let summarized = self.summary.iter().flat_map(|it| [it.leaderless.len(), it.under_replicated.len()]);
        shards.chain(summarized).all(|count| count <= SHARDS_MAX.into())
            && self.stages.len() <= STAGES * usize::from(SHARDS_MAX)
            && self.stages.iter().all(|it| it.shard < SHARDS_MAX.into())
            && self.heard.len() <= MEMBERS_MAX
            && ids.chain(voters).all(|ids| ids.len() <= MEMBERS_MAX)
            && self.unheard.len() <= MEMBERS_MAX
            && self.zone.as_deref().is_none_or(is_name)
            && self.leader_priority <= u8::MAX.into()
            && self.has_valid_findings()
    }

    fn has_valid_findings(&self) -> bool {
        let is_line = |cause: &str| cause.len() <= CAUSE_BYTES_MAX && !cause.contains(char::is_control);
        let shards = self.failed.iter().map(|it| it.shard).chain(self.different.iter().map(|it| it.shard));
        self.failed.len() <= SHARDS_MAX.into()
            && self.failed.iter().all(|failed| is_line(&failed.cause))
            && self.answers.len() <= HASHES_PER_SHARD * usize::from(SHARDS_MAX)
            && self.different.len() <= NAMED_REPLICAS_MAX
            && shards.into_iter().all(|shard| shard < SHARDS_MAX.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_cause_keeps_both_ends() {
        for letter in ["e", "é", "€", "\n"] {
            let short = short_cause(&format!("panic: {} (write 4)", letter.repeat(CAUSE_BYTES_MAX)));
            assert!(short.starts_with("panic: ") && short.contains(" ... ") && short.ends_with(" (write 4)"));
            assert!(short.len() <= CAUSE_BYTES_MAX && !short.contains('\n'));
        }
    }

    #[test]
    fn a_report_keeps_its_bytes_and_one_beyond_a_limit_is_refused() {
        let led = LeaderReport {
            shard: 7,
            term: 2,
            voters: vec![1, 2],
            is_settled: true,
            ..LeaderReport::default()
        };
        let report = MemberReport {
            zone: Some("a".into()),
            room: 9,
            led: vec![led.clone()],
            ..MemberReport::default()
        };
        let bytes = b"\x81\x0a\x01a\x10\x09\x22\x0a\x08\x07\x10\x02\x1a\x02\x01\x02\x30\x01";
        assert_eq!((&*report.to_request(), MemberReport::of_request(bytes)), (&bytes[..], Some(report)));
        for wrong in [
            MemberReport { zone: Some("a\nb".into()), ..MemberReport::default() },
            MemberReport {
                led: vec![LeaderReport { ready: vec![1; MEMBERS_MAX + 1], ..led }],
                ..MemberReport::default()
            },
            MemberReport { leader_priority: 256, ..MemberReport::default() },
            MemberReport { unheard: vec![Unheard::default(); MEMBERS_MAX + 1], ..MemberReport::default() },
            MemberReport {
                failed: vec![FailedReplica { cause: "a\nb".into(), ..FailedReplica::default() }],
                ..MemberReport::default()
            },
            MemberReport { lingering: vec![0; usize::from(SHARDS_MAX) + 1], ..MemberReport::default() },
        ] {
            assert_eq!(MemberReport::of_request(&wrong.to_request()), None);
        }
    }
}
