//! Lets the followers replace a leader that can send only a trickle.
//!
//! Such a leader wants to yield, but its order waits behind its earlier messages, and each of those puts the election off again. So
//! a follower ignores a leader whose heartbeats arrive at less than half their rate, and whose pings are long overdue. A large append
//! delays only the ping, and a pause only the heartbeats.

use std::time::Duration;

use raftring::raftpb::{Message, MessageType};

use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::rules::Rule;

/// One ping, or all those during a deficit together, are long overdue after this many ticks. By then a leader that is able to has
/// yielded.
const SILENT_TICKS: u32 = 3 * ELECTION_TICKS as u32;

/// Each tick adds one to the deficit, up to twice this limit, and each heartbeat takes two away.
const DEFICIT_MAX: usize = ELECTION_TICKS / 2;

#[derive(Default)]
pub(crate) struct Trickle {
    /// The sender of the heartbeats with the highest term, and that term.
    leader: u64,
    term: u64,
    deficit: usize,
    /// The ticks of the present deficit at which a ping was overdue. The link for appends may be less clogged than the other one.
    overdue_ticks: u32,
    is_ignored: bool,
}

impl Trickle {
    /// `silence` says for how long a voter has not answered a ping.
    pub(crate) fn tick(&mut self, tick: Duration, silence: impl FnOnce(u64) -> Duration) {
        self.deficit = (self.deficit + 1).min(2 * DEFICIT_MAX);
        if self.deficit <= DEFICIT_MAX {
            self.overdue_ticks = 0;
            self.is_ignored = false;
            return;
        }
        let silence = silence(self.leader);
        self.overdue_ticks = self.overdue_ticks.saturating_add((silence > tick * RECENT_TICKS as u32).into());
        let is_long_overdue = silence > tick * SILENT_TICKS || self.overdue_ticks > SILENT_TICKS;
        self.is_ignored = is_long_overdue && Rule::TricklingLeaderIsIgnored.holds();
    }

    /// Returns false for a message that would put the election off. To Raft that is a loss.
    pub(crate) fn admits(&mut self, message: &Message) -> bool {
        let kind = message.r#type();
        if kind == MessageType::MsgHeartbeat && message.term() > self.term {
            *self = Self { leader: message.from(), term: message.term(), ..Self::default() };
        }
        let is_of_leader = (message.from(), message.term()) == (self.leader, self.term);
        if is_of_leader && kind == MessageType::MsgHeartbeat {
            self.deficit = self.deficit.saturating_sub(2);
        }
        !(self.is_ignored && is_of_leader && matches!(kind, MessageType::MsgHeartbeat | MessageType::MsgApp))
    }
}
