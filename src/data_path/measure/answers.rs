//! Times the acks of a follower. Any thread sends appends, and the peer's core receives the acks; all but two
//! messages of each round trip cost one relaxed load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::data_path::shared::peer::PeerShared;
use crate::data_path::shared::transport::TransportShared;
use crate::event::Event;
use crate::metrics::Latency;
use crate::proto::answers::{AppendTimer, Change, Filter};
use crate::raftpb::Message;
use crate::runtime::clock;
use crate::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// A copy of the timer's [`Filter`], written under its lock.
    filter: AtomicU64,
    timer: Mutex<AppendTimer>,
    /// `None` before the first ack.
    times: Mutex<Option<Latency>>,
}

impl Answers {
    #[inline]
    fn filter(&self) -> Filter {
        Filter(self.filter.load(Ordering::Relaxed))
    }

    #[inline(never)]
    fn with_timer<T>(&self, f: impl FnOnce(&mut AppendTimer) -> T) -> T {
        let mut timer = self.timer.lock();
        let result = f(&mut timer);
        self.filter.store(timer.filter().0, Ordering::Relaxed);
        result
    }

    pub(crate) fn tick(&self, now: Instant) {
        self.with_timer(|timer| timer.handle_tick(now));
    }

    /// Call this before the message can be sent, because its ack may arrive immediately.
    #[inline]
    pub(crate) fn note_sent(&self, message: &Message) {
        if self.filter().passes_sent(message) {
            self.with_timer(|timer| timer.handle_sent(clock::now(), message));
        }
    }

    pub(crate) fn times(&self) -> Option<Latency> {
        self.times.lock().clone()
    }
}

impl TransportShared {
    /// Checks for the ack of the timed append. This may call the observer.
    #[inline]
    pub(crate) fn note_received(&self, peer: &PeerShared, message: &Message, now: Instant) {
        if peer.answers.filter().passes_received(message) {
            self.note_answer(peer, message, now);
        }
    }

    #[inline(never)]
    fn note_answer(&self, peer: &PeerShared, message: &Message, now: Instant) {
        let Some(answer) = peer.answers.with_timer(|timer| timer.handle_received(now, message)) else {
            return;
        };
        peer.answers.times.lock().get_or_insert_default().record(answer.took);
        peer.metrics.append_answer_seconds.observe(answer.took);
        let is_peer = |id| self.peers().contains_key(&id);
        let changes = self.slow_followers.lock().handle_answer(now, peer.id, answer, is_peer);
        for (peer, change) in changes {
            self.observe(&match change {
                Change::Slow { mean, median } => Event::FollowerSlow { peer, mean, median },
                Change::Recovered => Event::FollowerRecovered { peer },
            });
        }
    }
}
