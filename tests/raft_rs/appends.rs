//! The proposals of a turn share one append to each follower, within raft-rs's limits.

use proptest::collection::vec;
use proptest::prelude::*;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode};
use raftring::raft_rs::{from_raft_rs, propose, step};

use crate::nodes::round;

const LARGE: u64 = 1 << 20;

/// Members 1 to 3. The first leads.
struct Group {
    nodes: [RawNode<MemStorage>; 3],
    /// The last index of each append with entries that a follower has not acknowledged, by follower.
    in_flight: [Vec<u64>; 3],
}

impl Group {
    fn start(settings: &Config) -> Self {
        let node = |id| {
            let log =
                MemStorage::new_with_conf_state(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            RawNode::new(&Config { id, ..settings.clone() }, log, &logger).expect("valid settings")
        };
        let mut group = Self { nodes: [1, 2, 3].map(node), in_flight: Default::default() };
        group.nodes[0].campaign().expect("it votes");
        group.settle();
        group
    }

    fn write(&mut self, data: Vec<u8>) -> bool {
        propose(&mut self.nodes[0], Vec::new(), data).is_ok()
    }

    /// Delivers the messages of a member, and returns them.
    fn flush(&mut self, at: usize) -> Vec<Message> {
        let messages = round(&mut self.nodes[at]);
        for message in &messages {
            match (message.get_msg_type(), message.entries.last()) {
                (MessageType::MsgAppend, Some(last)) => {
                    self.in_flight[message.to as usize - 1].push(last.index)
                }
                (MessageType::MsgAppendResponse, _) => {
                    assert!(!message.reject, "an append has left a gap");
                    self.in_flight[at].retain(|last| *last > message.index);
                }
                _ => {}
            }
            let sent = from_raft_rs(message.clone()).expect("etcd has it");
            step(&mut self.nodes[message.to as usize - 1], sent).expect("it is valid");
        }
        messages
    }

    fn settle(&mut self) {
        while (0..3).map(|at| self.flush(at).len()).sum::<usize>() > 0 {}
    }

    /// The number of entries in each append that the leader sends to member 2.
    fn appends(&mut self) -> Vec<usize> {
        self.flush(0).iter().filter(|it| it.to == 2).map(|it| it.entries.len()).collect()
    }
}

fn with_size(max_size_per_msg: u64) -> Config {
    Config { max_size_per_msg, ..Config::default() }
}

#[test]
fn own_and_forwarded_proposals_of_a_turn_share_one_append() {
    let mut group = Group::start(&with_size(LARGE));
    (0..100).for_each(|_| assert!(group.write(vec![1])));
    (0..100).for_each(|_| propose(&mut group.nodes[2], vec![7], vec![2]).expect("there is a leader"));
    group.flush(2);
    assert_eq!(group.appends(), [200]);
}

#[test]
fn proposals_join_the_append_that_announces_a_commit() {
    let mut group = Group::start(&with_size(LARGE));
    group.write(vec![1]);
    group.flush(0);
    group.flush(1);
    (0..2).for_each(|_| assert!(group.write(vec![1])));
    assert_eq!(group.appends(), [2]);
}

#[test]
fn an_append_has_the_commit_index_of_its_last_proposal() {
    let mut group = Group::start(&Config { skip_bcast_commit: true, ..with_size(LARGE) });
    group.write(vec![1]);
    group.flush(0);
    group.write(vec![2]);
    group.flush(1);
    group.write(vec![3]);
    assert!(group.flush(0).iter().map(|it| (it.entries.len(), it.commit)).eq([(2, 2); 2]));
}

#[test]
fn large_proposals_stay_apart_without_a_size_limit() {
    let mut group = Group::start(&with_size(raft::NO_LIMIT));
    (0..2).for_each(|_| assert!(group.write(vec![1; 9 << 20])));
    assert_eq!(group.appends(), [1, 1]);
}

#[test]
fn the_default_size_of_raft_rs_still_sends_each_entry_at_once_and_alone() {
    let mut group = Group::start(&Config::default());
    (0..3).for_each(|_| assert!(group.write(vec![1])));
    assert_eq!(group.appends(), [1, 1, 1]);
}

#[test]
fn what_raft_rs_refuses_is_refused_after_another_proposal_too() {
    let mut group = Group::start(&Config { max_uncommitted_size: 1_000, ..with_size(1_000) });
    assert!(group.write(vec![1; 900]));
    group.flush(0);
    assert!(group.write(vec![1; 50]) && !group.write(vec![1; 100]) && group.write(vec![1]));
    group.nodes[0].transfer_leader(2);
    assert!(!group.write(vec![1]));
}

#[derive(Clone, Debug)]
enum Step {
    Write(usize),
    Read,
    Flush(usize),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![6 => (1..200_usize).prop_map(Step::Write), 1 => Just(Step::Read), 3 => (0..3_usize).prop_map(Step::Flush)]
}

proptest! {
    #![proptest_config(crate::cases(300))]

    #[test]
    fn all_entries_arrive_without_a_heartbeat_and_within_the_limits(
        size in prop_oneof![Just(0), 100..1_000_u64, Just(LARGE)],
        max_inflight_msgs in 1..5_usize,
        skip_bcast_commit: bool,
        steps in vec(any_step(), 1..100),
    ) {
        let mut group = Group::start(&Config { max_inflight_msgs, skip_bcast_commit, ..with_size(size) });
        // The response to the heartbeat of a read frees one place in flight.
        let (mut written, mut reads) = (vec![Vec::new()], 0);
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Write(bytes) => {
                    written.push(vec![number as u8; bytes]);
                    prop_assert!(group.write(vec![number as u8; bytes]));
                }
                Step::Read => {
                    reads += 1;
                    group.nodes[0].read_index(vec![number as u8]);
                }
                Step::Flush(at) => {
                    for append in group.flush(at).iter().filter(|it| it.entries.len() > 1) {
                        prop_assert!(append.entries.iter().map(|it| it.data.len() as u64).sum::<u64>() <= size);
                    }
                }
            }
            let most = group.in_flight.iter().map(Vec::len).max();
            prop_assert!(most <= Some(max_inflight_msgs + reads), "{:?}", group.in_flight);
        }
        group.settle();
        for node in &group.nodes {
            let log: Vec<Entry> = node.raft.raft_log.all_entries();
            prop_assert_eq!(log.into_iter().map(|entry| entry.data).collect::<Vec<_>>(), written.clone());
        }
    }
}
