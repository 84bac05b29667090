//! What heartbeats and their responses carry in fields that Raft does not use in these messages.

use std::time::Duration;

use raft::eraftpb;
use raftring::raftpb;

// The flags in `reject_hint` of a heartbeat. Each leader sets `CHECKS_TRANSFERS`, `NAMES_SUCCESSORS` and `TAKES_MOVES`, without
// which a follower of 0.9.0 refuses transfers and URL changes.

/// The leader's [`Status::can_lose_voter`](crate::Status::can_lose_voter).
pub(crate) const CAN_LOSE_VOTER: u64 = 1;
/// The leader transfers its leadership only to a voter that can take it.
pub(crate) const CHECKS_TRANSFERS: u64 = 2;
/// The heartbeat's `log_term` has a bit for each voter, in the order of their ids. A bit is set if that voter can take the
/// leadership. A leader that sets this flag also reads [`NodeHealth::is_stopping`].
pub(crate) const NAMES_SUCCESSORS: u64 = 4;
/// The leader can read a batch with a `Move`.
pub(crate) const TAKES_MOVES: u64 = 8;
/// The shard accepts no writes, because too many of its voters have a full disk. These voters then take the remaining entries and
/// the membership changes.
pub(crate) const SHARD_IS_FULL: u64 = 16;
/// All members can apply an `AppHold`.
pub(crate) const TAKES_HOLDS: u64 = 32;
/// The leader's state differs from that of other replicas.
pub(crate) const LEADER_DIFFERS: u64 = 64;

/// The size of the context in a heartbeat that a follower's I/O thread may respond to. That context is the number of a read
/// round, little-endian. The contexts of raft-rs's ReadIndex requests are longer.
pub(crate) const ROUND_CONTEXT_BYTES: usize = 8;

/// A receiver refuses a message with a number whose highest bit is set. So a heartbeat never names the 64th voter as a successor.
const ACCEPTED_BITS: u64 = u64::MAX >> 1;

/// `reject_hint` of a heartbeat has 16 bits for flags, and then the preferred successors among the first 47 voters.
const PREFERRED_SHIFT: u32 = 16;

/// What a leader adds to each heartbeat.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeartbeatMarks {
    pub(crate) flags: u64,
    /// See [`NAMES_SUCCESSORS`].
    pub(crate) successors: u64,
    /// The successors that should campaign first, with the same bit for each voter. No bit is set while the priorities are equal.
    pub(crate) preferred_successors: u64,
    /// The leader's commit index. The heartbeat's `commit` has no more than what its receiver has acknowledged.
    pub(crate) committed: u64,
}

impl HeartbeatMarks {
    pub(crate) const fn write(self, heartbeat: &mut eraftpb::Message) {
        heartbeat.reject_hint = self.flags | (self.preferred_successors << PREFERRED_SHIFT) & ACCEPTED_BITS;
        heartbeat.log_term = self.successors & ACCEPTED_BITS;
        heartbeat.index = self.committed;
    }

    pub(crate) fn preferred_successors_in(heartbeat: &raftpb::Message) -> u64 {
        heartbeat.reject_hint() >> PREFERRED_SHIFT
    }

    /// Returns the marks for a heartbeat that is sent while the raft thread is blocked.
    pub(crate) const fn repeated(self) -> Self {
        Self { flags: self.flags & !CAN_LOSE_VOTER, ..self }
    }
}

/// What a member adds to each response to a heartbeat. The values travel in fields that Raft does not use in that response.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct NodeHealth {
    /// The index of the last entry that the sender's state machine has applied.
    pub(crate) applied: u64,
    /// The sender is too far behind, and accepts no more entries.
    pub(crate) is_behind: bool,
    /// The sender's wall clock, in microseconds since 1970.
    pub(crate) clock: u64,
    /// The highest protocol version that the sender speaks.
    pub(crate) protocol: u32,
    /// The highest version of the application that the sender supports.
    pub(crate) app_version: u16,
    /// The sender's [`Config::leader_priority`](crate::Config::leader_priority).
    pub(crate) leader_priority: u8,
    /// The sender has announced its stop.
    pub(crate) is_stopping: bool,
    /// This is always true. Without it a leader of 0.9.0 refuses to [cancel a removal](super::conf_change_result).
    pub(crate) reads_conf_change_results: bool,
    /// The sender's raft thread is blocked, and another thread has repeated the last response.
    pub(crate) is_repeated: bool,
    /// A probe of the sender's idle disk hangs, or has failed.
    pub(crate) is_disk_broken: bool,
    /// The sender is connected to no more than a bare majority of the voters.
    pub(crate) is_isolated: bool,
    /// The sender has a certificate, and so can connect to `https://` URLs.
    pub(crate) has_tls: bool,
    /// The sender is a replica of a shard, knows that the table has retired it, and has no calls left.
    pub(crate) is_released: bool,
    /// The sender is a replica of a shard, and its disk is full. `is_behind` is set too.
    pub(crate) is_disk_full: bool,
    pub(crate) impairment: Option<Impairment>,
}

/// What makes a member a bad leader, although it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Impairment {
    /// The number of members that this member does not hear, or that do not hear it.
    pub(crate) unreachable: u8,
    /// The replica differs from the others. New replicas get their state from the leader, so it must not lead.
    pub(crate) is_different: bool,
    pub(crate) delay: Delay,
}

/// How long a write would wait if a member led: see [`delay`](crate::group::delay).
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Delay {
    /// The wait beyond the distance.
    pub(crate) excess: Duration,
    /// The shortest round trip to a majority of the voters. It is `None` until the member has measured its delay.
    pub(crate) distance: Option<Duration>,
}

/// How well a member with shards is suited to lead. All its nodes report this.
#[derive(Clone, Copy)]
pub(crate) struct LeaderFitness {
    /// [`Impairment::unreachable`], from the members' reports.
    pub(crate) unreachable: u8,
    pub(crate) leader_priority: u8,
}

// `reject_hint` of a response has, from its lowest bit on: 11 bits for flags, 5 for the distance, 8 for the unreachable members, 8
// for the excess delay, 8 for the protocol version, 8 for the leader priority, and 16 for the version of the application.
const DISTANCE_SHIFT: u32 = 11;
const UNREACHABLE_SHIFT: u32 = 16;
const DELAY_SHIFT: u32 = 24;
const PROTOCOL_SHIFT: u32 = 32;
const LEADER_PRIORITY_SHIFT: u32 = 40;
const APP_VERSION_SHIFT: u32 = 48;

/// Both parts of a delay are sent as one more than their number of these units, so a zero means that the sender reports none.
const DELAY_UNIT: Duration = Duration::from_millis(10);
const DISTANCE_CODE_MAX: u64 = 31;
const EXCESS_CODE_MAX: u64 = 255;

const IS_PRESENT: u64 = 1;
const IS_BEHIND: u64 = 2;
const IS_STOPPING: u64 = 4;
const READS_CONF_CHANGE_RESULTS: u64 = 8;
const IS_REPEATED: u64 = 16;
const IS_DISK_BROKEN: u64 = 32;
const IS_ISOLATED: u64 = 64;
const HAS_TLS: u64 = 128;
const IS_RELEASED: u64 = 256;
const IS_DISK_FULL: u64 = 512;
const IS_DIFFERENT: u64 = 1_024;

impl Delay {
    pub(crate) fn total(self) -> Duration {
        self.excess + self.distance.unwrap_or_default()
    }

    /// The delay as another member reads it. A leader compares its own delay in this form, so that rounding favours no member.
    pub(crate) fn rounded(self) -> Self {
        Self::from_bits(self.to_bits()).unwrap_or(self)
    }

    fn to_bits(self) -> u64 {
        let units = |time: Duration| ((time + DELAY_UNIT / 2).as_nanos() / DELAY_UNIT.as_nanos()) as u64;
        let distance = self.distance.map_or(0, |distance| DISTANCE_CODE_MAX.min(units(distance) + 1));
        let excess = EXCESS_CODE_MAX.min(units(self.excess) + 1);
        excess << DELAY_SHIFT | distance << DISTANCE_SHIFT
    }

    fn from_bits(bits: u64) -> Option<Self> {
        let time = |code: u64| code.checked_sub(1).map(|units| DELAY_UNIT * units as u32);
        let distance = time(bits >> DISTANCE_SHIFT & DISTANCE_CODE_MAX);
        let excess = time(bits >> DELAY_SHIFT & EXCESS_CODE_MAX)?;
        Some(Self { excess, distance })
    }
}

impl Impairment {
    fn to_bits(self) -> u64 {
        let flags = if self.is_different { IS_DIFFERENT } else { 0 };
        flags | u64::from(self.unreachable) << UNREACHABLE_SHIFT | self.delay.to_bits()
    }

    fn from_bits(bits: u64) -> Option<Self> {
        Delay::from_bits(bits).map(|delay| Self {
            unreachable: (bits >> UNREACHABLE_SHIFT) as u8,
            is_different: bits & IS_DIFFERENT != 0,
            delay,
        })
    }
}

impl NodeHealth {
    pub(crate) fn write(&self, response: &mut eraftpb::Message) {
        response.index = self.applied;
        response.log_term = self.clock;
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        response.reject_hint = u64::from(self.app_version) << APP_VERSION_SHIFT
            | u64::from(self.leader_priority) << LEADER_PRIORITY_SHIFT
            | u64::from(self.protocol) << PROTOCOL_SHIFT
            | IS_PRESENT
            | flag(self.is_behind, IS_BEHIND)
            | flag(self.is_stopping, IS_STOPPING)
            | flag(self.reads_conf_change_results, READS_CONF_CHANGE_RESULTS)
            | flag(self.is_repeated, IS_REPEATED)
            | flag(self.is_disk_broken, IS_DISK_BROKEN)
            | flag(self.is_isolated, IS_ISOLATED)
            | flag(self.has_tls, HAS_TLS)
            | flag(self.is_released, IS_RELEASED)
            | flag(self.is_disk_full, IS_DISK_FULL)
            | self.impairment.map_or(0, Impairment::to_bits);
    }

    pub(crate) fn read(response: &raftpb::Message) -> Option<Self> {
        let has = |flag| response.reject_hint() & flag != 0;
        has(IS_PRESENT).then(|| Self {
            applied: response.index(),
            is_behind: has(IS_BEHIND),
            clock: response.log_term(),
            protocol: ((response.reject_hint() >> PROTOCOL_SHIFT) as u8).into(),
            app_version: (response.reject_hint() >> APP_VERSION_SHIFT) as u16,
            leader_priority: (response.reject_hint() >> LEADER_PRIORITY_SHIFT) as u8,
            is_stopping: has(IS_STOPPING),
            reads_conf_change_results: has(READS_CONF_CHANGE_RESULTS),
            is_repeated: has(IS_REPEATED),
            is_disk_broken: has(IS_DISK_BROKEN),
            is_isolated: has(IS_ISOLATED),
            has_tls: has(HAS_TLS),
            is_released: has(IS_RELEASED),
            is_disk_full: has(IS_DISK_FULL),
            impairment: Impairment::from_bits(response.reject_hint()),
        })
    }
}

/// Turns a heartbeat, or the response to one, into its repetition. A repetition confirms no read, and vouches for no member's
/// health.
pub(crate) fn repeat(message: &mut eraftpb::Message) {
    message.clear_context();
    match message.get_msg_type() {
        eraftpb::MessageType::MsgHeartbeat => message.reject_hint &= !CAN_LOSE_VOTER,
        _ => message.reject_hint |= IS_REPEATED,
    }
}

#[cfg(test)]
mod tests {
    use raftring::raft_rs::{from_raft_rs, to_raft_rs};

    use super::*;

    #[test]
    fn a_heartbeat_for_64_voters_is_accepted() {
        let mut heartbeat = eraftpb::Message { from: 1, term: 1, ..eraftpb::Message::default() };
        heartbeat.set_msg_type(eraftpb::MessageType::MsgHeartbeat);
        HeartbeatMarks { successors: u64::MAX, preferred_successors: u64::MAX, ..HeartbeatMarks::default() }
            .write(&mut heartbeat);
        to_raft_rs(from_raft_rs(heartbeat).expect("a valid message")).expect("the receiver accepts it");
    }

    #[test]
    fn a_delay_is_rounded_and_capped() {
        let delay = |excess, distance| Delay {
            excess: Duration::from_millis(excess),
            distance: Some(Duration::from_millis(distance)),
        };
        assert_eq!(delay(24, 155).rounded(), delay(20, 160));
        assert_eq!(delay(60_000, 60_000).rounded(), delay(2_540, 300));
        assert_eq!(delay(70, 20).to_bits(), 8 << 24 | 3 << 11);
    }

    #[test]
    fn the_priority_lies_between_the_two_versions() {
        let health =
            NodeHealth { protocol: 3, leader_priority: u8::MAX, app_version: 7, ..NodeHealth::default() };
        let mut response = eraftpb::Message::default();
        response.set_msg_type(eraftpb::MessageType::MsgHeartbeatResponse);
        health.write(&mut response);
        assert_eq!(response.reject_hint, 0x0007_ff03_0000_0001);
        assert_eq!(NodeHealth::read(&from_raft_rs(response).expect("a valid message")), Some(health));
    }
}
