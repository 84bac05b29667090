//! `forget_leader`: a crashed leader is replaced within a few ticks, and a live one stays.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::eraftpb::{ConfState, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, ReadOnlyOption, StateRole};
use raftring::raft_rs::{Failover, Inbox, Members, StepError, forget_leader, run};
use raftring::{GroupId, MemberId, Raft};

use crate::nodes::round;
use crate::replica::{Hooks, Replica};

pub(crate) const LEADER: u64 = 3;

/// Running members, by id, and the failovers of some. Messages to other members are lost.
pub(crate) struct Cluster(pub(crate) BTreeMap<u64, RawNode<MemStorage>>, BTreeMap<u64, Failover>);

impl Cluster {
    fn new(voters: u64) -> Self {
        Self::with((1..=voters).collect(), Vec::new(), |_| ())
    }

    pub(crate) fn with(voters: Vec<u64>, learners: Vec<u64>, adjust: fn(&mut Config)) -> Self {
        let members = ConfState { voters, learners, ..ConfState::default() };
        let start = |&id: &u64| {
            let mut config =
                Config { check_quorum: true, pre_vote: true, heartbeat_tick: 1, ..Config::new(id) };
            adjust(&mut config);
            let storage = MemStorage::new_with_conf_state(members.clone());
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            (id, RawNode::new(&config, storage, &logger).expect("a valid configuration"))
        };
        let mut cluster =
            Self(members.voters.iter().chain(&members.learners).map(start).collect(), BTreeMap::new());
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
        Vec::from_iter(self.0.keys().copied()).into_iter().for_each(|id| self.tick_one(id));
        self.deliver();
    }

    fn tick_one(&mut self, id: u64) {
        let node = self.0.get_mut(&id).expect("it runs");
        self.1.entry(id).or_default().before_tick(node);
        node.tick();
    }

    /// A member notices the leader's exit, and goes on with the failover at its ticks.
    fn notice(&mut self, id: u64) {
        assert!(self.1.entry(id).or_default().forget_leader(self.0.get_mut(&id).expect("it runs"), LEADER));
    }

    /// The leader that all members follow, and its term.
    fn leader(&self) -> Option<(u64, u64)> {
        let mut views = self.0.values().map(|node| (node.raft.leader_id, node.raft.term));
        views.next().filter(|first| first.0 != 0 && views.all(|view| view == *first))
    }

    /// The leader crashes after an append that has not reached the members in `behind`.
    pub(crate) fn crash_leader(&mut self, behind: &[u64]) {
        let mut leader = self.0.remove(&LEADER).expect("it runs");
        leader.propose(Vec::new(), b"last".to_vec()).expect("it leads");
        for message in round(&mut leader).into_iter().filter(|message| !behind.contains(&message.to)) {
            self.node(message.to).step(message).expect("an append");
        }
        self.deliver();
    }

    /// Returns the next leader, and the ticks until it is elected.
    fn elect(&mut self) -> (u64, usize) {
        self.elect_in(2)
    }

    fn elect_in(&mut self, expected_term: u64) -> (u64, usize) {
        self.deliver();
        for ticks in 0..100 {
            if let Some((leader, term)) = self.leader() {
                assert_eq!(term, expected_term);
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
        (3, &[1], (2, 2)),
        (5, &[], (1, 0)),
        (5, &[1], (2, 2)),
        (5, &[1, 2], (4, 3)),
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
fn preferred_voters_have_the_first_turns() {
    for (behind, elected) in [(&[][..], (2, 0)), (&[2], (1, 2))] {
        let mut cluster = Cluster::new(3);
        cluster.crash_leader(behind);
        for (id, node) in &mut cluster.0 {
            assert!(cluster.1.entry(*id).or_default().forget_leader_preferring(node, LEADER, &[2]));
        }
        assert_eq!(cluster.elect(), elected, "{behind:?} behind");
    }
}

#[test]
fn a_pre_vote_that_comes_too_early_is_made_up_for() {
    for (behind, elected) in [(&[][..], (2, 2)), (&[2], (1, 3))] {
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
fn a_tick_right_after_the_exit_is_no_turn() {
    let mut cluster = Cluster::new(3);
    cluster.crash_leader(&[]);
    [1, 2].into_iter().for_each(|id| cluster.notice(id));
    cluster.tick_one(2);
    assert_eq!(cluster.elect(), (1, 0));
}

#[test]
fn the_only_voter_with_a_sufficient_log_campaigns_until_the_other_one_notices() {
    for late in 0..10 {
        let mut cluster = Cluster::new(3);
        cluster.crash_leader(&[2]);
        cluster.notice(1);
        cluster.deliver();
        (0..late).for_each(|_| cluster.tick());
        cluster.notice(2);
        assert_eq!(cluster.elect(), (1, 1), "{late} ticks late");
    }
}

#[test]
fn the_candidates_of_a_split_vote_take_turns_again() {
    let mut cluster = Cluster::new(3);
    cluster.crash_leader(&[]);
    cluster.notice(2);
    (0..2).for_each(|_| cluster.tick_one(2));
    cluster.notice(1);
    cluster.deliver();
    assert!(cluster.0.values().all(|node| node.raft.state == StateRole::Candidate));
    assert_eq!(cluster.elect_in(3), (1, 1));
}

#[test]
fn an_election_that_waits_for_a_disk_is_not_aborted() {
    let mut cluster = Cluster::new(3);
    cluster.crash_leader(&[]);
    [1, 2].into_iter().for_each(|id| cluster.notice(id));
    // The pre-vote, its response, and the request for the vote.
    for (from, to) in [(1, 2), (2, 1), (1, 2)] {
        for message in round(cluster.node(from)).into_iter().filter(|message| message.to == to) {
            cluster.node(to).step(message).expect("a message of an election");
        }
    }
    for _ in 0..cluster.node(1).raft.election_timeout() / 2 {
        [1, 2].into_iter().for_each(|id| cluster.tick_one(id));
    }
    assert_eq!(cluster.elect(), (1, 0));
}

#[test]
fn the_campaigns_last_an_election_timeout() {
    let mut cluster = Cluster::with(vec![1, 2, 3], Vec::new(), |config| config.heartbeat_tick = 2);
    cluster.notice(2);
    let timeout = cluster.node(2).raft.election_timeout();
    let campaigns = |_: &usize| {
        cluster.tick_one(2);
        !round(cluster.node(2)).is_empty()
    };
    let ticks: Vec<_> = (1..2 * timeout).filter(campaigns).collect();
    assert_eq!(ticks, Vec::from_iter((3..=timeout + 1).step_by(2)));
}

#[test]
fn a_minority_that_is_wrong_follows_the_leader_again_at_its_next_heartbeat() {
    for (voters, wrong) in [(3, &[1][..]), (3, &[2]), (5, &[1, 2]), (5, &[2, 5])] {
        let mut cluster = Cluster::new(voters);
        for _ in 0..50 {
            wrong.iter().for_each(|id| cluster.notice(*id));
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

const TICKS: usize = 8;

/// Forgets a leader that refuses connections, counts its campaigns, and stops after `TICKS`.
struct Forgets {
    inbox: Arc<Inbox<()>>,
    campaigns: usize,
    ticks: usize,
}

impl Forgets {
    fn follower(inbox: &Arc<Inbox<()>>) -> Replica<Self> {
        // No election timeout ends during a test.
        let mut cluster = Cluster::with(vec![1, 2, 3], Vec::new(), |config| config.election_tick = 1_000);
        inbox.report_refused(MemberId(LEADER));
        Replica::new(
            cluster.0.remove(&1).expect("it runs"),
            Self { inbox: Arc::clone(inbox), campaigns: 0, ticks: 0 },
        )
    }
}

impl Hooks for Forgets {
    fn peer_refused(replica: &mut Replica<Self>, peer: u64) {
        forget_leader(&mut replica.node, peer);
    }

    fn send(replica: &mut Replica<Self>, messages: Vec<Message>) {
        let is_campaign =
            |message: &&Message| message.to == 2 && message.get_msg_type() == MessageType::MsgRequestPreVote;
        replica.hooks.campaigns += messages.iter().filter(is_campaign).count();
    }

    fn ticked(replica: &mut Replica<Self>) -> Result<(), StepError> {
        replica.hooks.ticks += 1;
        if replica.hooks.ticks == TICKS {
            replica.hooks.inbox.close();
        }
        Ok(())
    }
}

#[test]
fn run_repeats_the_campaigns_of_a_member_that_forgets_its_leader() {
    let inbox = Arc::new(Inbox::new());
    let mut follower = Forgets::follower(&inbox);
    run(&mut follower, &inbox, Duration::from_millis(1), |_, ()| ()).expect("no error");
    assert!(follower.hooks.campaigns > TICKS, "{} campaigns", follower.hooks.campaigns);
}

#[test]
fn members_repeats_the_campaigns_of_a_group_that_forgets_its_leader() {
    let (group, tick, began) = (GroupId(1), Duration::from_millis(100), Instant::now());
    let mut members = Members::new(tick);
    let inbox = members.inbox(group);
    assert!(members.insert(group, Forgets::follower(&inbox), inbox).is_none());
    for ticks in 0..TICKS {
        assert!(members.turn_at(began + tick * ticks as u32, || (), |_, ()| ()).is_empty());
        assert_eq!(members.get_mut(group).expect("it runs").hooks.campaigns, 1 + ticks);
    }
}
