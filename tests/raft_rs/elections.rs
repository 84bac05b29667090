//! A majority elects a leader although only some of its members know that a membership change is committed. For that, votes
//! carry raft-rs's `commit_term`.

use proptest::collection::vec;
use proptest::prelude::*;
use raft::StateRole;
use raft::eraftpb::Message;
use raft::storage::MemStorage;
use raftring::raft_rs::{propose, propose_conf_change, step, tick};
use raftring::raftpb::{self, ConfChange, MessageType};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::nodes::{node_in, round, started};
use crate::replica::{Replica, converted, deliver, settle};
use crate::seeds::seeds;

/// Ten election timeouts and more, so that split votes do not matter.
const TICKS_MAX: usize = 400;

/// Member 1 leads, member 2 votes, and the promotion of the learner 3 is proposed.
fn promoting() -> Vec<Replica> {
    let start = |id| Replica::new(started(id, MemStorage::new_with_conf_state((vec![1, 2], vec![3]))), ());
    let mut all = Vec::from([1, 2, 3].map(start));
    all[0].node.campaign().expect("it votes");
    settle(&mut all, Vec::new());
    propose_conf_change(&mut all[0].node, ConfChange { node_id: Some(3), ..ConfChange::default() })
        .expect("it leads");
    all
}

fn knows_promotion(replica: &Replica) -> bool {
    replica.voters()[0] == [1, 2, 3]
}

fn elect(survivors: &mut [Replica], convert: fn(Message) -> raftpb::Message) -> bool {
    let mut messages = Vec::new();
    (0..TICKS_MAX).any(|_| {
        survivors.iter_mut().try_for_each(tick).expect("no error");
        messages.drain(..).for_each(|message| deliver(survivors, convert(message)));
        messages.extend(survivors.iter_mut().flat_map(Replica::rounds));
        survivors.iter().any(|replica| replica.node.raft.state == StateRole::Leader)
    })
}

/// As etcd and earlier releases send and read a vote.
fn without_commit_term(message: Message) -> raftpb::Message {
    converted(Message { commit_term: 0, ..message })
}

/// Member 2 has the longer log, so it rejects member 3. It does not ask member 3, which it takes for a learner.
#[test]
fn a_voter_learns_of_a_promotion_from_the_vote_request_of_the_promoted_member() {
    let survivors = || {
        let mut all = promoting();
        let mut exchange = |action: fn(&mut Replica), receivers: &[u64]| {
            action(&mut all[0]);
            let sent = all[0].rounds().into_iter().filter(|message| receivers.contains(&message.to));
            sent.for_each(|message| deliver(&mut all, converted(message)));
            all[1..].iter_mut().flat_map(Replica::rounds).collect::<Vec<_>>()
        };
        let acks = exchange(|_| (), &[2, 3]);
        exchange(|leader| propose(&mut leader.node, vec![], vec![1]).expect("it leads"), &[2]);
        acks.into_iter().for_each(|ack| deliver(&mut all, converted(ack)));
        let mut leader = all.remove(0);
        leader.node.ping();
        leader.rounds().into_iter().for_each(|message| deliver(&mut all[1..], converted(message)));
        settle(&mut all, Vec::new());
        assert!(!knows_promotion(&all[0]) && knows_promotion(&all[1]));
        all
    };
    assert!(!elect(&mut survivors(), without_commit_term));
    assert!(elect(&mut survivors(), converted));
}

/// Messages are lost and reordered until a follower knows of the promotion. Then the leader dies for good.
fn survivors(seed: u64) -> Option<Vec<Replica>> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut all = promoting();
    let mut messages = Vec::new();
    for _ in 0..200 {
        messages.extend(all.iter_mut().flat_map(Replica::rounds));
        if all[1..].iter().any(knows_promotion) {
            return Some(all.split_off(1));
        }
        // raft-rs sends to the followers in the order of a hash map.
        messages.sort_by_key(|message| message.to);
        match random.random_range(0..10) {
            0 => all[0].node.ping(),
            1 => propose(&mut all[0].node, vec![], vec![1]).expect("it leads"),
            _ if messages.is_empty() => {}
            action => {
                let message = messages.remove(random.random_range(0..messages.len()));
                if action > 3 {
                    deliver(&mut all, converted(message));
                }
            }
        }
    }
    None
}

#[test]
fn two_of_three_voters_elect_a_leader_whenever_the_first_dies_during_a_promotion() {
    let is_stuck = |seed, convert| survivors(seed).is_some_and(|mut all| !elect(&mut all, convert));
    assert!((0..200).any(|seed| is_stuck(seed, without_commit_term)), "no seed needs the commit term");
    let stuck: Vec<_> = seeds(200).filter(|seed| is_stuck(*seed, converted)).collect();
    assert!(stuck.is_empty(), "no leader with the seeds {stuck:?}");
}

prop_compose! {
    /// A vote or its response with any commit index and commit term, or an append that may conflict with them.
    fn vote_or_append()(
        kind in prop::sample::select(&[
            MessageType::MsgVote, MessageType::MsgVoteResp, MessageType::MsgPreVote, MessageType::MsgPreVoteResp,
            MessageType::MsgApp,
        ][..]),
        (from, term, log_term, index, reject) in (2..5u64, 1..4u64, 1..3u64, 0..9u64, any::<bool>()),
        commit in prop_oneof![9 => 0..9u64, 1 => Just(u64::MAX >> 1)],
        commit_term in prop_oneof![9 => 0..4u64, 1 => Just(u64::MAX >> 1)],
    ) -> raftpb::Message {
        let entry = raftpb::Entry { term: Some(term), index: Some(index + 1), ..raftpb::Entry::default() };
        raftpb::Message {
            r#type: Some(kind as i32), to: Some(1), from: Some(from), term: Some(term), log_term: Some(log_term),
            index: Some(index), reject: Some(reject), commit: Some(commit), reject_hint: Some(commit_term),
            entries: vec![entry], ..raftpb::Message::default()
        }
    }
}

proptest! {
    #![proptest_config(crate::cases(400))]

    #[test]
    fn no_commit_term_makes_raft_rs_panic(state in 0..6usize, steps in vec((vote_or_append(), any::<bool>()), 1..12)) {
        let mut node = node_in(state);
        for (message, persists) in steps {
            let _ = step(&mut node, message);
            if persists {
                round(&mut node);
            }
            prop_assert!(node.raft.raft_log.committed <= node.raft.raft_log.last_index());
        }
    }
}
