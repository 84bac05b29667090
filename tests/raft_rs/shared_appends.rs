//! Followers that are in step share one append, and get the same messages as without that.

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, Progress, RawNode, StateRole, Storage as _};
use raftring::internals::take_shared;
use raftring::raft_rs::{
    apply_conf_change, from_raft_rs, propose, propose_all, propose_conf_change_v2, step,
};
use raftring::raftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::seeds::seeds;

/// Members 1 to 4 vote at first, and the others are learners.
const MEMBERS: u64 = 6;

const LARGE: u64 = 1 << 20;

/// Decides by its messages whether a batch passes `take_shared`.
type Way = fn(&[Message]) -> bool;

const ALWAYS: Way = |_| true;
const NEVER: Way = |_| false;

struct Cluster {
    nodes: Vec<RawNode<MemStorage>>,
    /// The messages on their way to each member.
    arriving: Vec<VecDeque<Message>>,
    /// Which batches of messages the members pass through `take_shared`, as `send` does.
    shares: Way,
    /// How many appends were spared by sharing.
    spared: usize,
    /// All messages that were sent, by receiver.
    sent: Vec<Vec<Message>>,
}

impl Cluster {
    fn start(settings: &Config, shares: Way) -> Self {
        let node = |id| {
            let members =
                ConfState { voters: vec![1, 2, 3, 4], learners: vec![5, 6], ..ConfState::default() };
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            // No timeout is random, because none expires.
            let config = Config { id, election_tick: 1 << 20, heartbeat_tick: 1, ..settings.clone() };
            RawNode::new(&config, MemStorage::new_with_conf_state(members), &logger).expect("valid settings")
        };
        let mut cluster = Self {
            nodes: (1..=MEMBERS).map(node).collect(),
            arriving: vec![VecDeque::new(); MEMBERS as usize],
            shares,
            spared: 0,
            sent: vec![Vec::new(); MEMBERS as usize],
        };
        cluster.nodes[0].campaign().expect("it votes");
        cluster.settle();
        cluster
    }

    fn send(&mut self, at: usize, mut messages: Vec<Message>) {
        let mut all = Vec::new();
        let shares = (self.shares)(&messages);
        for shared in if shares { take_shared(&mut self.nodes[at], &mut messages) } else { Vec::new() } {
            self.spared += (shared.to.len() - 1) * shared.appends.len();
            for &to in &shared.to {
                all.extend(shared.appends.iter().map(|append| Message { to, ..append.clone() }));
            }
        }
        all.append(&mut messages);
        // Appends have their own link, so they have no order beside other messages.
        all.sort_by_key(|message| message.get_msg_type() != MessageType::MsgAppend);
        for message in all {
            self.sent[message.to as usize - 1].push(message.clone());
            self.arriving[message.to as usize - 1].push_back(message);
        }
    }

    /// Handles all that a member has ready.
    fn flush(&mut self, at: usize) {
        while self.nodes[at].has_ready() {
            let mut ready = self.nodes[at].ready();
            self.send(at, ready.take_messages());
            let store = self.nodes[at].store().clone();
            store.wl().append(ready.entries()).expect("they follow");
            let messages = ready.take_persisted_messages();
            let mut committed = ready.take_committed_entries();
            let mut light = self.nodes[at].advance_append(ready);
            self.send(at, [messages, light.take_messages()].concat());
            committed.append(&mut light.take_committed_entries());
            for change in committed.iter().filter(|entry| entry.get_entry_type() != EntryType::EntryNormal) {
                apply_conf_change(&mut self.nodes[at], change).expect("a valid change");
            }
            self.nodes[at].advance_apply();
        }
    }

    fn deliver(&mut self, at: usize) {
        while let Some(message) = self.arriving[at].pop_front() {
            // A member that is not known yet is refused.
            let _ = step(&mut self.nodes[at], from_raft_rs(message).expect("etcd has it"));
        }
    }

    fn settle(&mut self) {
        while self.nodes.iter().any(RawNode::has_ready) || self.arriving.iter().any(|queue| !queue.is_empty())
        {
            for at in 0..self.nodes.len() {
                self.deliver(at);
                self.flush(at);
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        let leaders = (0..self.nodes.len()).filter(|at| self.nodes[*at].raft.state == StateRole::Leader);
        leaders.max_by_key(|at| self.nodes[*at].raft.term)
    }

    fn logs(&self) -> Vec<Vec<Entry>> {
        self.nodes.iter().map(|node| node.raft.raft_log.all_entries()).collect()
    }

    /// What each node shows of its followers.
    fn progress(&self) -> Vec<BTreeMap<&u64, &Progress>> {
        self.nodes.iter().map(|node| node.raft.prs().iter().collect()).collect()
    }

    /// Writes until the leader knows that every follower's appends pass `take_shared`.
    fn warm_up(&mut self) {
        propose(&mut self.nodes[0], Vec::new(), vec![0]).expect("it leads");
        self.settle();
        self.spared = 0;
    }

    /// One random step. Many proposals are refused, because there is no leader, or a change is pending.
    fn play(&mut self, random: &mut SmallRng) {
        let at = random.random_range(0..self.nodes.len());
        let leader = self.leader().unwrap_or(at);
        let data = |random: &mut SmallRng| vec![random.random(); random.random_range(1..120)];
        match random.random_range(0..100) {
            0..25 => _ = propose(&mut self.nodes[leader], Vec::new(), data(random)),
            25..30 => _ = propose(&mut self.nodes[at], vec![7], data(random)),
            30..35 => _ = propose_all(&mut self.nodes[leader], [(); 3].map(|()| data(random))),
            35..50 => {
                self.deliver(leader);
                self.flush(leader);
            }
            50..55 => self.deliver(leader),
            // The last member is slow.
            55..85 if at + 1 < self.nodes.len() || random.random_bool(0.1) => {
                self.deliver(at);
                self.flush(at);
            }
            85..89 => self.settle(),
            89..92 => _ = self.arriving[at].pop_front(),
            92..95 => _ = self.nodes[leader].tick(),
            95 => self.nodes[leader].report_unreachable(at as u64 + 1),
            96 | 97 => _ = propose_conf_change_v2(&mut self.nodes[leader], &any_change(random)),
            98 => self.nodes[leader].transfer_leader(at as u64 + 1),
            99 if self.nodes[at].raft.promotable() => {
                self.flush(at);
                _ = self.nodes[at].campaign();
            }
            _ => {}
        }
    }
}

/// Two steps pass through a joint configuration. Members 1 and 2 always vote.
fn any_change(random: &mut SmallRng) -> ConfChangeV2 {
    use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
    let count = random.random_range(1..=2);
    let single = |_| ConfChangeSingle {
        r#type: [ConfChangeAddNode, ConfChangeAddLearnerNode, ConfChangeRemoveNode]
            .choose(random)
            .map(|it| *it as i32),
        node_id: Some(random.random_range(3..=MEMBERS)),
    };
    ConfChangeV2 { changes: (0..count).map(single).collect(), ..ConfChangeV2::default() }
}

#[test]
fn members_get_the_same_messages_and_logs_with_and_without_shared_appends() {
    let mut spared = 0;
    for seed in seeds(60) {
        let mut random = SmallRng::seed_from_u64(seed);
        let settings = Config {
            max_size_per_msg: *[0, 500, LARGE].choose(&mut random).expect("a size"),
            max_inflight_msgs: *[1, 3, 256].choose(&mut random).expect("a number"),
            skip_bcast_commit: random.random(),
            ..Config::default()
        };
        let [plain, shared] = [NEVER, ALWAYS].map(|shares| {
            let (mut cluster, mut random) = (Cluster::start(&settings, shares), random.clone());
            (0..400).for_each(|_| cluster.play(&mut random));
            cluster.settle();
            cluster
        });
        for (plain, shared) in plain.sent.iter().flatten().zip(shared.sent.iter().flatten()) {
            assert_eq!(plain, shared, "seed {seed}");
        }
        assert!(plain.sent == shared.sent && plain.logs() == shared.logs(), "seed {seed}");
        assert_eq!(plain.progress(), shared.progress(), "seed {seed}");
        spared += shared.spared;
    }
    assert!(spared > 0, "no append was shared");
}

fn with_large_messages() -> Config {
    Config { max_size_per_msg: LARGE, skip_bcast_commit: true, ..Config::default() }
}

#[test]
fn voters_and_learners_share_one_append_for_all_proposals() {
    let mut cluster = Cluster::start(&with_large_messages(), ALWAYS);
    cluster.warm_up();
    (0..100).for_each(|_| propose(&mut cluster.nodes[0], vec![1], vec![2]).expect("it leads"));
    assert!(cluster.nodes[0].raft.msgs.iter().all(|append| append.entries.is_empty()), "no entry is copied");
    cluster.settle();
    assert_eq!(cluster.spared, MEMBERS as usize - 2);
    assert!(cluster.logs().iter().all(|log| log.len() == 102));
}

#[test]
fn an_application_that_begins_to_send_in_its_own_way_loses_no_entry() {
    let mut cluster = Cluster::start(&with_large_messages(), ALWAYS);
    cluster.warm_up();
    cluster.shares = NEVER;
    propose(&mut cluster.nodes[0], Vec::new(), vec![1]).expect("it leads");
    cluster.settle();
    assert!(cluster.logs().iter().all(|log| log.len() == 3));
    propose(&mut cluster.nodes[0], Vec::new(), vec![2]).expect("it leads");
    assert!(
        cluster.nodes[0].raft.msgs.iter().all(|append| append.entries.len() == 1),
        "no append is deferred"
    );
}

/// No tick passes, so no heartbeat can help.
#[test]
fn no_write_waits_for_a_heartbeat_if_an_application_sends_in_two_ways() {
    let without_entries: Way = |batch| batch.iter().all(|it| it.entries.is_empty() && it.reject_hint == 0);
    let at_even_indexes: Way = |batch| batch.iter().all(|it| it.index.is_multiple_of(2));
    let small_batches: Way = |batch| batch.len() == 1;
    for way in [without_entries, at_even_indexes, small_batches] {
        for skip_bcast_commit in [false, true] {
            let mut cluster = Cluster::start(&Config { skip_bcast_commit, ..with_large_messages() }, way);
            for last in 2..12 {
                propose(&mut cluster.nodes[0], Vec::new(), vec![1]).expect("it leads");
                cluster.settle();
                assert_eq!(cluster.nodes[0].raft.raft_log.committed, last);
                assert!(cluster.nodes.iter().all(|node| node.raft.raft_log.last_index() == last));
            }
        }
    }
}

#[test]
fn proposals_beyond_the_size_of_one_message_are_shared_too() {
    let mut cluster = Cluster::start(&Config { max_size_per_msg: 100, ..with_large_messages() }, ALWAYS);
    cluster.warm_up();
    (0..10).for_each(|_| propose(&mut cluster.nodes[0], Vec::new(), vec![1; 80]).expect("it leads"));
    cluster.settle();
    assert_eq!(cluster.spared, 10 * (MEMBERS as usize - 2));
}

#[test]
fn entries_that_raft_rs_batches_follow_the_deferred_ones() {
    let mut cluster = Cluster::start(&Config { batch_append: true, ..with_large_messages() }, ALWAYS);
    cluster.warm_up();
    propose(&mut cluster.nodes[0], Vec::new(), vec![1]).expect("it leads");
    cluster.nodes[0].propose(Vec::new(), vec![2]).expect("it leads");
    cluster.flush(0);
    assert!(cluster.arriving[1].iter().map(|append| (append.index, append.entries.len())).eq([(2, 2)]));
}

#[test]
fn an_append_whose_entries_a_later_leader_has_replaced_is_dropped() {
    let mut cluster = Cluster::start(&with_large_messages(), ALWAYS);
    cluster.warm_up();
    propose(&mut cluster.nodes[0], Vec::new(), vec![1]).expect("it leads");
    cluster.nodes[1].campaign().expect("it votes");
    for at in [1, 2, 3, 1, 2, 3, 1] {
        cluster.deliver(at);
        cluster.flush(at);
    }
    cluster.deliver(0);
    assert_eq!(cluster.nodes[0].raft.raft_log.last_term(), 2);
    cluster.flush(0);
    assert!(cluster.arriving.iter().flatten().all(|message| message.term == 2));
    cluster.settle();
    assert!(cluster.nodes.iter().all(|node| node.store().term(3) == Ok(2)));
}
