//! The settings of one run. The default is a perfect network between two members with links.

use std::time::Duration;

use raftring::Dialect;

use crate::chance::{chance, elapsed, ms, one_of, random, us};

/// Where an engine runs, which decides who flushes its messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Face {
    Thread,
    Task,
}

/// Runs with a few kinds of faults find more than runs with all of them, so each fault has its own switch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) has_third_member: bool,
    /// The members send their own bytes instead of Raft messages.
    pub(crate) has_engines: bool,
    /// For each member whose engine reads its links itself, how it waits.
    pub(crate) faces: [Option<Face>; 3],
    /// For each member, true if it uses only etcd's streams.
    pub(crate) lacks_links: [bool; 3],
    /// For each member, true if it does not retry a link while it has a stream, like earlier releases.
    pub(crate) keeps_streams: [bool; 3],
    /// The dials of this member's peers fail, as behind a NAT.
    pub(crate) undialled: Option<usize>,
    /// For each member, true if it compresses its bulk links.
    pub(crate) compresses: [bool; 3],
    pub(crate) post_fallback: bool,
    pub(crate) dialect: Dialect,
    pub(crate) queue_messages_max: Option<usize>,
    /// The budget of all queues of a member.
    pub(crate) queued_bytes_max: Option<usize>,
    /// Bytes that the sender's kernel takes before the receiver reads.
    pub(crate) socket_bytes_max: Option<usize>,
    /// Some reads and writes move at most this many bytes.
    pub(crate) transfer_bytes_max: Option<usize>,
    /// The delay of every segment.
    pub(crate) latency: Duration,
    /// A connect takes a round trip. Otherwise it ends at a proxy nearby.
    pub(crate) has_slow_connects: bool,
    /// The longest further delay of a segment.
    pub(crate) delay_max: Duration,
    /// The time that a core needs for its next turn, beyond a microsecond.
    pub(crate) wake_delay: Duration,
    /// The faults and the load end at this time.
    pub(crate) calm_at: Duration,
    /// The chances that a connection gets a fault of each kind.
    pub(crate) reset: f64,
    pub(crate) close: f64,
    pub(crate) vanish: f64,
    pub(crate) corrupt: f64,
    pub(crate) pause: f64,
    /// The chances that a connect is refused, that a hello breaks its connection, and that a proxy asks with HTTP/1.0.
    pub(crate) refuse: f64,
    pub(crate) broken_hello: f64,
    pub(crate) http_1_0: f64,
    /// Every connection is reset within 150 ms.
    pub(crate) is_storm: bool,
    /// The chance that a member adds a peer late, and refuses its streams until then.
    pub(crate) late_peer: f64,
    /// The chance that an engine gives up a wait for input, and begins another.
    pub(crate) cancel: f64,
    /// The chance that an append does not simply continue the last one with one entry.
    pub(crate) irregular: f64,
}

impl Plan {
    pub(crate) fn draw() -> Self {
        let some = |most: f64| if chance(0.4) { random(0.0..most) } else { 0.0 };
        let has_engines = chance(0.45);
        let lacks_links =
            one_of(&[[false; 3], [false; 3], [true; 3], [true, false, false]]).map(|it| it && !has_engines);
        let is_storm = lacks_links == [false; 3] && chance(0.1);
        let delay_max = ms(one_of(&[0, 0, 1, 5, 40]));
        // With a tiny window and a long delay a burst would take minutes to send.
        let tiny = if delay_max > ms(1) { 16 << 10 } else { 1 << 10 };
        // A long run outlasts the timeouts, the longest pause between retries, and the limit on replacements.
        let is_long = is_storm || chance(0.2);
        let keeps_streams = one_of(&[[false; 3], [false; 3], [true, false, false], [false, true, false]]);
        Self {
            has_third_member: chance(0.15),
            has_engines,
            faces: [(); 3]
                .map(|()| one_of(&[None, Some(Face::Thread), Some(Face::Task)]).filter(|_| has_engines)),
            lacks_links,
            keeps_streams,
            undialled: one_of(&[None, None, Some(0), Some(1)])
                .filter(|_| has_engines && keeps_streams == [false; 3]),
            compresses: one_of(&[[false; 3], [true; 3], [true, false, true]])
                .map(|it| it && cfg!(feature = "zstd")),
            post_fallback: chance(0.5),
            dialect: one_of(&Dialect::ALL),
            queue_messages_max: one_of(&[None, Some(16)]),
            queued_bytes_max: one_of(&[None, None, Some(1 << 20)]),
            socket_bytes_max: Some(one_of(&[tiny, 16 << 10, 256 << 10, 4 << 20])),
            transfer_bytes_max: one_of(&[Some(64), Some(1 << 10), Some(64 << 10), None]),
            latency: ms(0),
            has_slow_connects: false,
            delay_max,
            wake_delay: us(one_of(&[0, 10, 200])),
            calm_at: ms(random(300..3_000)) * if is_long { 6 } else { 1 },
            reset: some(0.9),
            close: some(0.9),
            vanish: some(0.5),
            // Without a checksum, a flipped bit can make any message, and no contract holds.
            corrupt: if has_engines { 0.0 } else { some(0.5) },
            pause: some(0.9),
            refuse: some(0.5),
            broken_hello: one_of(&[0.0, 0.0, 0.5, 1.0]),
            http_1_0: some(1.0),
            is_storm,
            late_peer: 0.2,
            cancel: some(1.0),
            irregular: 0.4,
        }
    }

    pub(crate) const fn members(&self) -> usize {
        if self.has_third_member { 3 } else { 2 }
    }

    pub(crate) const fn may_link(&self, one: usize, other: usize) -> bool {
        !self.lacks_links[one] && !self.lacks_links[other]
    }

    pub(crate) fn is_calm(&self) -> bool {
        elapsed() >= self.calm_at
    }

    /// True with this probability, until the faults end.
    pub(crate) fn strikes(&self, probability: f64) -> bool {
        !self.is_calm() && chance(probability)
    }
}
