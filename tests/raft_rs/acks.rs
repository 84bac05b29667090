//! Acks that a later one supersedes are not sent.

use proptest::collection::vec;
use proptest::prelude::*;
use raft::eraftpb::{Message, MessageType};
use raft::storage::MemStorage;
use raft::{ProgressState, RawNode};
use raftring::raft_rs::{drop_superseded_acks, propose};

use crate::nodes::{member, node_in, round};

pub(crate) fn ack(index: u64) -> Message {
    Message {
        msg_type: MessageType::MsgAppendResponse as _,
        from: 2,
        to: 1,
        term: 2,
        index,
        ..Message::default()
    }
}

fn dropped(mut messages: Vec<Message>) -> Vec<Message> {
    drop_superseded_acks(&mut messages);
    messages
}

#[test]
fn the_last_ack_of_a_run_is_kept_with_its_commit_index() {
    let last = Message { commit: 7, ..ack(9) };
    assert_eq!(dropped(vec![ack(7), ack(9), last.clone()]), [last]);
    assert_eq!(dropped(vec![ack(7), ack(9), ack(8), ack(8)]), [ack(9), ack(8)]);
}

#[test]
fn any_other_message_ends_a_run_and_is_kept() {
    for other in [
        Message { reject: true, ..ack(8) },
        Message { term: 3, ..ack(8) },
        Message { to: 3, ..ack(8) },
        Message { from: 3, ..ack(8) },
        Message { context: vec![1].into(), ..ack(8) },
        Message { msg_type: MessageType::MsgHeartbeatResponse as _, ..ack(8) },
    ] {
        assert_eq!(dropped(vec![ack(6), ack(7), other.clone(), ack(9), ack(10)]), [ack(7), other, ack(10)]);
    }
}

/// A leader with a follower to which it replicates, and this many appends in flight.
fn replicating(appends: usize) -> (RawNode<MemStorage>, RawNode<MemStorage>, Vec<Message>) {
    let (mut leader, mut follower) = (node_in(3), member(2, &[1, 2, 3], 6));
    let deliver = |from: &mut RawNode<MemStorage>, to: &mut RawNode<MemStorage>| {
        let id = to.raft.id;
        round(from).into_iter().filter(|it| it.to == id).for_each(|it| to.step(it).expect("it is valid"));
    };
    leader.ping();
    for _ in 0..3 {
        deliver(&mut leader, &mut follower);
        deliver(&mut follower, &mut leader);
    }
    assert_eq!(leader.raft.prs().get(2).expect("a voter").state, ProgressState::Replicate);
    (0..appends).for_each(|_| propose(&mut leader, Vec::new(), vec![1]).expect("it leads"));
    let sent: Vec<_> = round(&mut leader).into_iter().filter(|it| it.to == 2).collect();
    assert_eq!(sent.len(), appends);
    (leader, follower, sent)
}

proptest! {
    #![proptest_config(crate::cases(200))]

    /// Appends arrive in order, or are lost, repeated and late, so that there are rejections between the acks.
    #[test]
    fn a_leader_learns_the_same_from_fewer_acks(steps in vec(prop_oneof![6 => Just(1), 1 => -2..4_isize], 1..16)) {
        let learned = |thin: fn(Vec<Message>) -> Vec<Message>| {
            let (mut leader, mut follower, appends) = replicating(12);
            let mut at = -1;
            for step in &steps {
                at = (at + step).clamp(0, 11);
                follower.step(appends[at as usize].clone()).expect("it is valid");
            }
            thin(round(&mut follower)).into_iter().for_each(|it| leader.step(it).expect("it is valid"));
            let progress = leader.raft.prs().get(2).expect("a voter");
            let flow = (progress.state, progress.next_idx, progress.is_paused(), progress.ins.count());
            (leader.raft.raft_log.committed, progress.matched, flow)
        };
        prop_assert_eq!(learned(dropped), learned(|all| all));
    }
}
