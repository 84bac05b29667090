//! Which messages a sender accepts, and in which order it encodes them.

use std::rc::Rc;

use raftring::raftpb::{Message, MessageType};
use raftring::{DropReason, StreamKind};

use super::{HEARTBEAT, PROPOSAL, VOTE, connected, delivered, settle, written};
use crate::chance::{ms, us};
use crate::ledger::ledger;
use crate::load::Topic;
use crate::node::FRAME_BYTES_MAX;
use crate::plan::Plan;
use crate::socket::DURING_WRITE;
use crate::wire::Fault;
use crate::world::World;

fn dropped(reason: DropReason) -> usize {
    ledger(|ledger| ledger.dropped(|_, other| other == reason))
}

fn vote() -> Message {
    ledger(|ledger| ledger.begin_run([0, 1], VOTE, 1, 0)).1.remove(0)
}

/// The socket and the encoder of the `message` stream are full for a second, and its queue has room for 16 messages.
fn congested() -> World {
    let world =
        connected(Plan { queue_messages_max: Some(16), socket_bytes_max: Some(64 << 10), ..Plan::default() });
    written(&world, StreamKind::Message).inject(Fault::Pause(ms(1_000)));
    assert_eq!(world.send(0, &[1], PROPOSAL, 3, 600_000), 3);
    assert_eq!(world.stats(0, 1, StreamKind::Message).queued_messages, 0);
    world
}

#[test]
pub(super) fn a_message_that_its_receiver_would_discard_is_refused() {
    let world = connected(Plan::default());
    let of_another = Message { from: Some(7), ..vote() };
    let too_large = Message { context: Some(vec![0; FRAME_BYTES_MAX].into()), ..vote() };
    assert_eq!(world.nodes[0].transport().send([of_another, too_large]).dropped, 2);
    settle(&world);
    assert_eq!([DropReason::WrongFrom, DropReason::TooLarge].map(dropped), [1, 1]);
}

#[test]
pub(super) fn a_full_queue_keeps_room_for_votes_and_merges_heartbeats() {
    let world = congested();
    assert_eq!(world.send(0, &[1], PROPOSAL, 20, 0), 14);
    assert_eq!(world.send(0, &[1], HEARTBEAT, 1, 0), 1);
    assert_eq!(world.send(0, &[1], VOTE, 2, 0), 1);
    assert_eq!(world.send(0, &[1], HEARTBEAT, 3, 0), 0);
    settle(&world);
    assert_eq!(dropped(DropReason::Superseded), 3);
    assert_eq!(ledger(|ledger| ledger.delivered(HEARTBEAT)), [28], "the last one arrives");
}

#[test]
pub(super) fn a_group_leaves_half_of_a_queue_to_the_others() {
    let world = congested();
    let accepted =
        [1, 2, 3].map(|group| world.send(0, &[1], Topic::Group(group, MessageType::MsgVote), 16, 0));
    assert_eq!(accepted, [8, 4, 2]);
    settle(&world);
}

#[test]
pub(super) fn a_message_that_finds_the_encoder_locked_precedes_later_ones() {
    let world = Rc::new(connected(Plan::default()));
    let send = |world: &World| assert_eq!(world.nodes[0].transport().send([vote()]).accepted, 1);
    let other = Rc::clone(&world);
    DURING_WRITE.set(Some(Box::new(move || send(&other))));
    send(&world);
    assert_eq!(world.stats(0, 1, StreamKind::Message).queued_messages, 1);
    send(&world);
    world.run_for(us(100));
    assert_eq!(ledger(|ledger| ledger.delivered(VOTE)), [0, 1, 2]);
}

#[test]
fn a_core_that_finds_the_encoder_locked_is_woken_afterwards() {
    let world = Rc::new(connected(Plan::default()));
    let other = Rc::clone(&world);
    DURING_WRITE.set(Some(Box::new(move || {
        other.nodes[0].transport().send([vote()]);
        other.run_for(us(100));
    })));
    world.nodes[0].transport().send([vote()]);
    world.run_for(us(100));
    assert_eq!(delivered(VOTE), 2);
}
