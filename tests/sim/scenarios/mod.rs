//! Short runs on a perfect network, whose results are exact. Member 0 sends to member 1.

mod addresses;
mod admission;
#[cfg(feature = "zstd")]
mod compression;
mod connections;
mod contract;
mod delivery;
mod engines;
mod membership;
mod processes;
mod writing;

use std::thread;

use raftring::StreamKind;
use raftring::internals::Rule;
use raftring::raftpb::MessageType;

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

/// Makes the table. Its `match` does not compile while a rule lacks a scenario.
macro_rules! noticed_by {
    ($($rule:ident => $scenario:path,)*) => {
        const NOTICED_BY: &[(Rule, fn())] = &[$((Rule::$rule, $scenario)),*];
        const _: fn(Rule) = |rule| match rule { $(Rule::$rule => {})* };
    };
}

// Each rule, and a scenario that fails without it.
noticed_by! {
    FormIsChecked => admission::a_message_that_its_receiver_would_discard_is_refused,
    FrameMustFit => admission::a_message_that_its_receiver_would_discard_is_refused,
    RanksReserveRoom => admission::a_full_queue_keeps_room_for_votes_and_merges_heartbeats,
    HeartbeatsMerge => admission::a_full_queue_keeps_room_for_votes_and_merges_heartbeats,
    GroupQueuesInHalf => admission::a_group_leaves_half_of_a_queue_to_the_others,
    QueuedGoFirst => admission::a_message_that_finds_the_encoder_locked_precedes_later_ones,
    LongRunLeavesInParts => writing::a_long_run_is_written_in_parts,
    HalfBufferLeavesAtOnce => writing::a_core_writes_only_first_and_large_batches_at_once,
    FirstOfTurnLeavesAtOnce => writing::a_core_writes_only_first_and_large_batches_at_once,
    AnswerLeavesAtOnce => writing::a_core_writes_the_first_answer_to_each_read_at_once,
    CoreWritesAtEndOfTurn => writing::a_core_writes_only_first_and_large_batches_at_once,
    ThreadGathers => writing::a_thread_that_never_pauses_gathers_its_appends,
    GathersLessAfterStop => writing::a_thread_that_stops_repeatedly_is_seldom_held,
    BusyThreadLeavesToCore => writing::a_thread_writes_only_while_it_has_time,
    SinglesShareWrites => writing::single_messages_share_writes_while_their_thread_is_preempted,
    BacklogCatchesUp => writing::only_a_backlog_of_the_core_gets_direct_writes,
    BacklogEndsDirectly => writing::only_a_backlog_of_the_core_gets_direct_writes,
    WaitingGoFirst => delivery::a_new_message_follows_those_that_wait,
    StreamIsHeld => delivery::appends_wait_at_their_sender_while_heartbeats_arrive,
    ListsAreLimited => delivery::a_long_pause_drops_the_excess_and_keeps_the_connection,
    ProposalsWaitApart => delivery::proposals_and_heartbeats_do_not_delay_each_other,
    GroupWaitsInHalf => delivery::groups_that_take_nothing_cost_the_others_nothing,
    RetiredPeerDeliversNothing => delivery::a_removed_peer_delivers_nothing_more,
    EngineWritesWhenDrained => engines::the_answers_to_a_burst_share_one_write,
    CoreReadsForAbsentEngine => engines::an_engine_that_blocks_for_a_minute_delays_only_its_own_input,
    EngineReadsAfterCore => engines::an_engine_reads_after_the_messages_that_wait_at_the_core,
    PauseIsNoSilence => connections::connections_survive_a_common_pause_from_which_members_resume_one_after_the_other,
    StreamRetriesLink => connections::a_link_replaces_the_stream_that_follows_a_failed_hello,
    HelloHasOwnDeadline => connections::a_path_that_carries_streams_carries_a_link_at_the_first_attempt,
    HandshakeTimeGrows => connections::a_handshake_that_misses_its_deadline_gets_more_time,
    LinkClosesInOrder => contract::a_stop_delivers_the_whole_queue,
    StoppingMemberConfirmsNothing => contract::a_member_that_is_stopping_too_confirms_nothing,
    UrgentLinkHasCredits => contract::a_dead_peer_is_noticed_while_its_messages_wait,
    HeldLinkFollowsSilence => contract::a_dead_peer_is_noticed_while_its_messages_wait,
    HeldLinkEndsWithWriter => contract::a_broken_link_is_replaced_while_its_messages_wait,
    FrameWaitsForRoom => contract::a_dead_peer_is_noticed_while_its_huge_message_waits_for_that_of_a_slow_one,
    PeersKeepPartOfBudget => contract::a_peer_that_does_not_read_leaves_room_for_another,
    MessagesWaitForFirstLink => contract::the_first_messages_wait_for_the_first_link,
    StalledLinkHasTrial => contract::links_that_die_in_silence_are_replaced_within_a_second,
    LinkOutlastsFailedTrial => contract::a_link_survives_an_outage,
    ClaimWaitsForProbe => processes::a_clone_neither_disturbs_the_member_nor_reaches_raft,
    LookupIsNoSilence => processes::a_slow_lookup_lets_no_clone_in,
    UndecidedClaimIsRepeated => processes::a_lookup_that_outlasts_the_claim_lets_no_clone_in,
    OpenProbeGetsMoreTime => processes::a_slow_answer_lets_no_clone_in,
    AnswerShowsDistance => processes::a_distant_member_is_kept_before_its_first_echo,
    FirstProbeIsAwaited => processes::the_restarts_of_a_peer_let_no_near_clone_of_a_distant_member_in,
    PostsPassGate => processes::a_clone_neither_disturbs_the_member_nor_reaches_raft,
    OutdatedClaimIsRepeated => processes::the_late_post_of_a_former_process_displaces_nothing,
    TwinStaysRefused => processes::a_refused_clone_takes_over_only_when_the_peers_get_its_url,
    UndialledTwinsAreRanked => processes::the_peers_keep_the_same_of_two_processes_that_they_cannot_dial,
    RestartIsBarrier => processes::restarts_separate_the_messages_that_wait_for_a_blocked_engine,
    FailedAddressGoesLast => addresses::a_member_is_found_behind_an_address_at_which_a_process_hangs,
    BackOffIsForAddress => addresses::a_member_is_found_behind_an_address_of_another_cluster,
    NewUrlEndsDial => addresses::a_new_url_does_not_wait_for_the_dial_of_the_old_one,
    FreeSlotsAreUsed => addresses::members_behind_one_address_get_their_links_at_the_first_attempt,
    OwedResponsesAreSent => addresses::each_unknown_member_behind_one_address_is_told_so,
}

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
    world.written(0, 1, kind).expect("it is up")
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
