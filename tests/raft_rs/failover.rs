//! `forget_leader`: a crashed leader is replaced within a few ticks, and a live one stays.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::ConfState;
use raft::storage::MemStorage;
use raft::{Config, RawNode, ReadOnlyOption, StateRole};
use raftring::raft_rs::{Inbox, forget_leader, run};
use raftring::{MemberId, Raft};

use crate::nodes::round;
use crate::replica::{Hooks, Replica};

const LEADER: u64 = 3;

/// Running members, by id. Messages to others are lost.
struct Cluster(BTreeMap<u64, RawNode<MemStorage>>);

impl Cluster {
    fn new(voters: u64) -> Self {
        Self::with((1..=voters).collect(), Vec::new(), |_| ())
    }

    fn with(voters: Vec<u64>, learners: Vec<u64>, adjust: fn(&mut Config)) -> Self {
        let members = ConfState { voters, learners, ..ConfState::default() };
        let start = |&id: &u64| {
            let mut config =
                Config { check_quorum: true, pre_vote: true, heartbeat_tick: 1, ..Config::new(id) };
            adjust(&mut config);
            let storage = MemStorage::new_with_conf_state(members.clone());
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            (id, RawNode::new(&config, storage, &logger).expect("a valid configuration"))
        };
        let mut cluster = Self(members.voters.iter().chain(&members.learners).map(start).collect());
        cluster.node(LEADER).campaign().expect("a voter");
        cluster.deliver();
        assert_eq!(cluster.leader(), Some((LEADER, 1)));
        cluster
    }

    fn node(&mut self, id: u64) -> &mut RawNode<MemStorage> {
        self.0.get_mut(&id).expect("it runs")
    }

    fn deliver(&mut self) {
        loop {
            let messages: Vec<_> = self.0.values_mut().flat_map(round).collect();
            if messages.is_empty() {
                return;
            }
            for message in messages {
                self.0.get_mut(&message.to).map(|node| node.step(message));
            }
        }
    }

    /// All members tick at the same moment, the worst case for a split vote.
    fn tick(&mut self) {
        self.0.values_mut().for_each(|node| _ = node.tick());
        self.deliver();
    }

    /// The leader that all members follow, and its term.
    fn leader(&self) -> Option<(u64, u64)> {
        let mut views = self.0.values().map(|node| (node.raft.leader_id, node.raft.term));
        views.next().filter(|first| first.0 != 0 && views.all(|view| view == *first))
    }

    /// The leader crashes after an append that has not reached the members in `behind`.
    fn crash_leader(&mut self, behind: &[u64]) {
        let mut leader = self.0.remove(&LEADER).expect("it runs");
        leader.propose(Vec::new(), b"last".to_vec()).expect("it leads");
        for message in round(&mut leader).into_iter().filter(|message| !behind.contains(&message.to)) {
            self.node(message.to).step(message).expect("an append");
        }
        self.deliver();
    }

    /// Returns the next leader, and the ticks until it is elected.
    fn elect(&mut self) -> (u64, usize) {
        self.deliver();
        for ticks in 0..100 {
            if let Some((leader, term)) = self.leader() {
                assert_eq!(term, 2, "one election");
                return (leader, ticks);
            }
            self.tick();
        }
        panic!("no leader");
    }
}

#[test]
fn the_first_voter_with_a_sufficient_log_is_elected_at_its_turn() {
    let cases: [(u64, &[u64], (u64, usize)); 6] = [
        (3, &[], (1, 0)),
        (3, &[1], (2, 1)),
        (5, &[], (1, 0)),
        (5, &[1], (2, 1)),
        (5, &[1, 2], (4, 2)),
        (5, &[1, 2, 4], (1, 0)),
    ];
    for (voters, behind, elected) in cases {
        let mut cluster = Cluster::new(voters);
        cluster.crash_leader(behind);
        assert!(cluster.0.values_mut().all(|node| forget_leader(node, LEADER)));
        assert_eq!(cluster.elect(), elected, "{voters} voters, {behind:?} behind");
    }
}

#[test]
fn a_pre_vote_that_comes_too_early_is_made_up_for() {
    for (behind, elected) in [(&[][..], (2, 1)), (&[2], (1, 2))] {
        let mut cluster = Cluster::new(3);
        cluster.crash_leader(behind);
        for id in [1, 2] {
            assert!(forget_leader(cluster.node(id), LEADER));
            cluster.deliver();
        }
        assert!(!forget_leader(cluster.node(2), LEADER), "a repeated report changes nothing");
        assert_eq!(cluster.elect(), elected);
    }
}

#[test]
fn a_minority_that_is_wrong_follows_the_leader_again_at_its_next_heartbeat() {
    for (voters, wrong) in [(3, &[1][..]), (3, &[2]), (5, &[1, 2]), (5, &[2, 5])] {
        let mut cluster = Cluster::new(voters);
        for _ in 0..50 {
            assert!(wrong.iter().all(|id| forget_leader(cluster.node(*id), LEADER)));
            cluster.deliver();
            cluster.tick();
            assert_eq!(cluster.leader(), Some((LEADER, 1)), "{wrong:?} of {voters}");
        }
    }
}

#[test]
fn a_learner_only_forgets() {
    let mut cluster = Cluster::with(vec![2, 3, 4], vec![1], |_| ());
    cluster.crash_leader(&[]);
    assert!(cluster.0.values_mut().all(|node| forget_leader(node, LEADER)));
    assert_eq!((cluster.node(1).raft.state, cluster.node(1).raft.leader_id), (StateRole::Follower, 0));
    assert_eq!(cluster.elect(), (2, 0));
}

#[test]
fn nothing_changes_for_another_member_or_with_unsafe_settings() {
    let mut cluster = Cluster::new(3);
    assert!(!forget_leader(cluster.node(1), 2) && !forget_leader(cluster.node(LEADER), LEADER));
    let settings: [fn(&mut Config); 3] = [
        |config| config.pre_vote = false,
        |config| config.check_quorum = false,
        |config| config.read_only_option = ReadOnlyOption::LeaseBased,
    ];
    for adjust in settings {
        let mut cluster = Cluster::with(vec![1, 2, 3], Vec::new(), adjust);
        assert!(!forget_leader(cluster.node(1), LEADER));
        assert_eq!(cluster.leader(), Some((LEADER, 1)));
    }
}

/// Forgets a leader that refuses connections.
struct Failover;

impl Hooks for Failover {
    fn peer_refused(replica: &mut Replica<Self>, peer: u64) {
        forget_leader(&mut replica.node, peer);
    }
}

#[test]
fn run_passes_a_report_of_the_transport_to_the_member() {
    let mut follower = Replica::new(Cluster::new(3).0.remove(&1).expect("it runs"), Failover);
    let inbox = Inbox::<()>::new();
    inbox.report_refused(MemberId(LEADER));
    inbox.close();
    run(&mut follower, &inbox, Duration::from_secs(3_600), |_, ()| ()).expect("no error");
    assert_eq!(follower.node.raft.state, StateRole::PreCandidate);
}
