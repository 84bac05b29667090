//! Short runs on a perfect network, whose results are exact. Member 0 sends to member 1.

mod admission;
mod connections;
mod delivery;
mod writing;

use std::thread;

use raftring::raftpb::MessageType;
use raftring::{Rule, StreamKind};

use crate::chance::{ms, tally};
use crate::ledger::ledger;
use crate::load::Topic;
use crate::plan::Plan;
use crate::wire::End;
use crate::world::World;

const APPEND: Topic = Topic::Raft(MessageType::MsgApp);
const PROPOSAL: Topic = Topic::Raft(MessageType::MsgProp);
const HEARTBEAT: Topic = Topic::Raft(MessageType::MsgHeartbeat);
const VOTE: Topic = Topic::Raft(MessageType::MsgVote);

/// Each rule, and a scenario that fails without it.
const NOTICED_BY: &[(Rule, fn())] = &[
    (Rule::FormIsChecked, admission::a_message_that_its_receiver_would_discard_is_refused),
    (Rule::FrameMustFit, admission::a_message_that_its_receiver_would_discard_is_refused),
    (Rule::RanksReserveRoom, admission::a_full_queue_keeps_room_for_votes_and_merges_heartbeats),
    (Rule::HeartbeatsMerge, admission::a_full_queue_keeps_room_for_votes_and_merges_heartbeats),
    (Rule::GroupQueuesInHalf, admission::a_group_leaves_half_of_a_queue_to_the_others),
    (Rule::QueuedGoFirst, admission::a_message_that_finds_the_encoder_locked_precedes_later_ones),
    (Rule::LongRunLeavesInParts, writing::a_long_run_is_written_in_parts),
    (Rule::HalfBufferLeavesAtOnce, writing::a_core_writes_only_first_and_large_batches_at_once),
    (Rule::FirstOfTurnLeavesAtOnce, writing::a_core_writes_only_first_and_large_batches_at_once),
    (Rule::CoreWritesAtEndOfTurn, writing::a_core_writes_only_first_and_large_batches_at_once),
    (Rule::ThreadGathers, writing::a_thread_that_never_pauses_gathers_its_appends),
    (Rule::GathersLessAfterStop, writing::a_thread_that_stops_repeatedly_is_seldom_held),
    (Rule::BusyThreadLeavesToCore, writing::a_thread_writes_only_while_it_has_time),
    (Rule::SinglesShareWrites, writing::single_messages_share_writes_while_their_thread_is_preempted),
    (Rule::BacklogCatchesUp, writing::only_a_backlog_of_the_core_gets_direct_writes),
    (Rule::WaitingGoFirst, delivery::a_new_message_follows_those_that_wait),
    (Rule::StreamIsHeld, delivery::appends_wait_at_their_sender_while_heartbeats_arrive),
    (Rule::ListsAreLimited, delivery::a_long_pause_drops_the_excess_and_keeps_the_connection),
    (Rule::ProposalsWaitApart, delivery::proposals_and_heartbeats_do_not_delay_each_other),
    (Rule::GroupWaitsInHalf, delivery::groups_that_take_nothing_cost_the_others_nothing),
    (Rule::RetiredPeerDeliversNothing, delivery::a_removed_peer_delivers_nothing_more),
];

#[test]
fn each_rule_that_is_switched_off_is_noticed() {
    for &(rule, scenario) in NOTICED_BY {
        let without_rule = thread::spawn(move || {
            Rule::switch_off(Some(rule));
            scenario();
        });
        assert!(without_rule.join().is_err(), "{rule:?} is not noticed");
    }
}

/// Members whose streams are up. The first heartbeats follow after more than a second.
fn connected(plan: Plan) -> World {
    let world = World::new(plan);
    world.run_for(ms(250));
    assert!(world.connections().is_some());
    world
}

/// The connection on which member 0 writes this stream.
fn written(world: &World, kind: StreamKind) -> End {
    world.stream(0, 1, kind).written().expect("it is up")
}

fn delivered(topic: Topic) -> usize {
    ledger(|ledger| ledger.delivered(topic).len())
}

fn count_writes(work: impl FnOnce()) -> usize {
    let writes = || tally().get("writes").copied().unwrap_or_default();
    let before = writes();
    work();
    writes() - before
}

/// Lets everything arrive, and checks the delivery contract.
fn settle(world: &World) {
    world.run_for(ms(2_000));
    ledger(|ledger| ledger.check());
}
