//! Repeats heartbeats, and a follower's response to them, while the raft thread waits for the disk.
//!
//! The raft thread fsyncs a single pending entry itself, because a second thread would add to the latency. To Raft a repetition
//! is a message that the network has duplicated. The repetitions end after an election timeout, so that a leader whose disk hangs
//! is replaced. While the raft thread is blocked, the repeating thread also clears the metric `can_lose_voter`.
//!
//! That thread never blocks, so it also runs the [delay meter](crate::group::delay). A second one would cost an idle member CPU time.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft::eraftpb::{Message, MessageType};
use raftring::Transport;
use raftring::raft_rs::from_raft_rs;

use super::host::spawn;
use super::pings::Pings;
use crate::Failure;
use crate::error::lock;
use crate::group::delay;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::metrics::Metrics;
use crate::wire::health;

/// The handle of the repeating thread, which exits when the handle is dropped.
pub(super) struct Heartbeats {
    last: Arc<Mutex<LastSent>>,
    _keep_alive: Sender<()>,
}

/// The last heartbeat or response that the raft thread has sent to each member.
#[derive(Default)]
struct LastSent {
    by_receiver: BTreeMap<u64, Message>,
    /// The ticks of the repeating thread since the raft thread last ran.
    ticks: usize,
}

impl Heartbeats {
    pub(super) fn start(
        transport: Transport,
        tick: Duration,
        pings: Pings,
        metrics: Arc<Metrics>,
    ) -> Result<Self, Failure> {
        let last = Arc::<Mutex<LastSent>>::default();
        let (keep_alive, ended) = channel();
        let shared_last = Arc::clone(&last);
        spawn("raft-heartbeat", move || {
            let now = || pings.began.elapsed();
            let mut ticker = delay::ticker(now(), tick);
            while ended.recv_timeout(ticker.deadline().saturating_sub(now()))
                == Err(RecvTimeoutError::Timeout)
            {
                let due = ticker.deadline();
                if !ticker.take_tick(now()) {
                    continue;
                }
                pings.tick(&transport, due);
                let mut last = lock(&shared_last);
                let due = last.tick();
                if last.ticks > RECENT_TICKS + 1 {
                    metrics.clear_can_lose_voter();
                }
                drop(last);
                let _ = transport.send(due.into_iter().filter_map(|message| from_raft_rs(message).ok()));
            }
        })?;
        Ok(Self { last, _keep_alive: keep_alive })
    }

    pub(super) fn note_sent(&self, messages: &[Message]) {
        lock(&self.last).note_sent(messages);
    }

    /// Notes that the raft thread runs. `has_changed` says that the leader, the term or the members have changed, which makes the
    /// earlier messages outdated.
    pub(super) fn note_running(&self, has_changed: bool) {
        let mut last = lock(&self.last);
        last.ticks = 0;
        if has_changed {
            last.by_receiver.clear();
        }
    }
}

impl LastSent {
    fn note_sent(&mut self, messages: &[Message]) {
        use MessageType::{MsgHeartbeat, MsgHeartbeatResponse};
        for message in messages {
            if matches!(message.get_msg_type(), MsgHeartbeat | MsgHeartbeatResponse) {
                let mut message = message.clone();
                health::repeat(&mut message);
                self.by_receiver.insert(message.to, message);
            }
        }
    }

    /// Returns the messages to repeat. The first tick repeats none, because it may come just before the raft thread's own tick.
    fn tick(&mut self) -> Vec<Message> {
        self.ticks += 1;
        if !(2..=ELECTION_TICKS).contains(&self.ticks) {
            return Vec::new();
        }
        self.by_receiver.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use raftring::{Config, Cores, CoresConfig, Listen};

    use super::*;

    fn message(kind: MessageType, to: u64, commit: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = 1;
        message.to = to;
        message.term = 1;
        message.commit = commit;
        message
    }

    #[test]
    fn the_last_heartbeats_are_repeated_for_an_election_timeout_without_their_reads() {
        let mut expected =
            [message(MessageType::MsgHeartbeat, 2, 6), message(MessageType::MsgHeartbeatResponse, 3, 0)];
        let mut with_read = expected[0].clone();
        with_read.set_context(b"read".to_vec().into_iter().collect());
        let mut last = LastSent::default();
        last.note_sent(&[message(MessageType::MsgHeartbeat, 2, 5), with_read, expected[1].clone()]);
        last.note_sent(&[message(MessageType::MsgAppendResponse, 3, 0)]);
        for message in &mut expected {
            health::repeat(message);
        }
        assert_eq!(last.tick(), []);
        for _ in 1..ELECTION_TICKS {
            assert_eq!(last.tick(), expected);
        }
        assert_eq!(last.tick(), []);
    }

    #[test]
    fn a_heartbeat_arrives_without_the_raft_thread() {
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores");
        let (sender, received) = sync_channel::<raftring::Message>(64);
        let [leader, follower] = [1, 2].map(|id| {
            let mut config = Config::new(id, 1);
            config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
            Transport::start(config, &cores, Arc::new(sender.clone())).expect("a transport").stop_on_drop()
        });
        for (one, other) in [(&leader, &follower), (&follower, &leader)] {
            let url = format!("http://{}", other.local_addr().expect("it listens"));
            one.add_peer(other.id(), [url]).expect("a peer");
        }
        let long = Duration::from_secs(90);
        leader.until_active(follower.id()).wait(long).expect("a connection");
        let tick = Duration::from_millis(100);
        let pings = Pings { meter: delay::DelayMeter::shared(tick), began: std::time::Instant::now() };
        let heartbeats =
            Heartbeats::start(Transport::clone(&leader), tick, pings, Arc::default()).expect("a thread");
        heartbeats.note_sent(&[message(MessageType::MsgHeartbeat, 2, 5)]);
        heartbeats.note_running(false);
        assert_eq!(received.recv_timeout(long).expect("a heartbeat").commit(), 5);
        heartbeats.note_running(true);
        assert!(lock(&heartbeats.last).by_receiver.is_empty());
    }
}
