//! Repeats heartbeats, and a follower's response to them, while the raft thread waits for the disk.
//!
//! That thread fsyncs a single pending entry itself, because a second thread would add to its latency. To raft a repetition is a
//! message that the network has duplicated. After an election timeout they end, so that a leader whose disk hangs is
//! replaced. This thread also clears the metric `can_lose_voter` meanwhile.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft::eraftpb::{Message, MessageType};
use raftring::Transport;
use raftring::raft_rs::from_raft_rs;

use super::host::spawn;
use crate::Failure;
use crate::error::lock;
use crate::limits::{ELECTION_TICKS, RECENT_TICKS};
use crate::wire::health;

/// Its thread ends when it is dropped.
pub(super) struct Heartbeats {
    last: Arc<Mutex<Last>>,
    _runs: Sender<()>,
}

#[derive(Default)]
struct Last {
    by_receiver: BTreeMap<u64, Message>,
    /// Since the raft thread's last one.
    ticks: usize,
}

impl Heartbeats {
    pub(super) fn start(transport: Transport, tick: Duration) -> Result<Self, Failure> {
        let last = Arc::<Mutex<Last>>::default();
        let (runs, ended) = channel();
        let shared_last = Arc::clone(&last);
        spawn("raft-heartbeat", move || {
            while ended.recv_timeout(tick) == Err(RecvTimeoutError::Timeout) {
                let mut last = lock(&shared_last);
                let due = last.tick();
                if last.ticks > RECENT_TICKS + 1 {
                    transport.metrics().member.report_can_lose_voter(false);
                }
                drop(last);
                let _ = transport.send(due.into_iter().filter_map(|message| from_raft_rs(message).ok()));
            }
        })?;
        Ok(Self { last, _runs: runs })
    }

    pub(super) fn note_sent(&self, messages: &[Message]) {
        lock(&self.last).note_sent(messages);
    }

    /// The raft thread runs. After a change of the leader, the term or the members, earlier messages are outdated.
    pub(super) fn note_running(&self, has_changed: bool) {
        let mut last = lock(&self.last);
        last.ticks = 0;
        if has_changed {
            last.by_receiver.clear();
        }
    }
}

impl Last {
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

    /// Returns the messages to repeat. The first tick may come just before the raft thread's.
    fn tick(&mut self) -> Vec<Message> {
        self.ticks += 1;
        let is_due = (2..=ELECTION_TICKS).contains(&self.ticks);
        self.by_receiver.values().filter(|_| is_due).cloned().collect()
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
        (message.from, message.to, message.term, message.commit) = (1, to, 1, commit);
        message
    }

    #[test]
    fn the_last_heartbeats_are_repeated_for_an_election_timeout_without_their_reads() {
        let mut expected =
            [message(MessageType::MsgHeartbeat, 2, 6), message(MessageType::MsgHeartbeatResponse, 3, 0)];
        let mut with_read = expected[0].clone();
        with_read.set_context(b"read".to_vec().into_iter().collect());
        let mut last = Last::default();
        last.note_sent(&[message(MessageType::MsgHeartbeat, 2, 5), with_read, expected[1].clone()]);
        last.note_sent(&[message(MessageType::MsgAppendResponse, 3, 0)]);
        expected.iter_mut().for_each(health::repeat);
        assert_eq!(last.tick(), []);
        (1..ELECTION_TICKS).for_each(|_| assert_eq!(last.tick(), expected));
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
        let heartbeats =
            Heartbeats::start(Transport::clone(&leader), Duration::from_millis(100)).expect("a thread");
        heartbeats.note_sent(&[message(MessageType::MsgHeartbeat, 2, 5)]);
        heartbeats.note_running(false);
        assert_eq!(received.recv_timeout(long).expect("a heartbeat").commit(), 5);
        heartbeats.note_running(true);
        assert!(lock(&heartbeats.last).by_receiver.is_empty());
    }
}
