//! Limits on queued posts, posts in flight and their duration.

use std::time::Duration;

use raftring::internals::Rank;
use raftring::raftpb::{Message, MessageType};
use raftring::{DropReason, Event, PostError};
use raftring_testkit::wait_until;

use super::setup::{Setup, apps, of_type, snapshot};
use crate::common::dead_endpoint::DeadEndpoint;
use crate::common::scripted::{Reply, Scripted};

const IN_FLIGHT: usize = 4;
const WAITING: usize = 64;

/// `TestPipelineExceedMaximumServing`, with votes, which may use the whole queue.
#[test]
fn four_posts_in_flight_and_sixty_four_queued_are_accepted() {
    let setup = Setup::start(|_| Reply::Held);
    let sent = setup.send(of_type(MessageType::MsgVote, 100));
    assert_eq!((sent.accepted, sent.dropped), (IN_FLIGHT + WAITING, 100 - IN_FLIGHT - WAITING));
    setup.wait_for_posts(IN_FLIGHT);
    assert_eq!(setup.send([snapshot()]).dropped, 1);
    wait_until("a snapshot dropped at the full queue is reported as failed", || setup.snapshots() == (0, 1));
    let full = |reason| matches!(reason, DropReason::LaneFull(_));
    wait_until("what was dropped is reported", || setup.dropped(2, full) == 33);
    let is_dropped = |event: &&Event| matches!(event, Event::Dropped { .. });
    let reported = setup.application().events.lock().expect("no panic").iter().filter(is_dropped).count();
    // Messages dropped together are reported in one event, with one call to `report_unreachable`.
    assert!(
        reported < 33 && (1..=reported).contains(&setup.unreachable()),
        "{reported}, {}",
        setup.unreachable()
    );
    assert_eq!(setup.two.count(), IN_FLIGHT, "no more are in flight");
    setup.two.release();
    setup.wait_for_posts(IN_FLIGHT + WAITING);
    setup.wait_until_idle();
    assert_eq!(setup.send(apps(3)).accepted, 3, "the queue has room again");
    setup.wait_for_posts(IN_FLIGHT + WAITING + 3);
    assert_eq!(setup.failed(), 0);
}

/// Without streams all classes are posted. Messages that raft repeats anyway leave space for the others.
#[test]
fn a_full_pipeline_drops_appends_first_then_proposals_then_acks_and_votes_last() {
    use MessageType::{MsgApp, MsgAppResp, MsgProp, MsgVote};
    let setup = Setup::start(|_| Reply::Held);
    let room = IN_FLIGHT + WAITING;
    let (mut accepted, mut sent_in_all) = (0, 0);
    for (kind, rank) in [
        (MsgApp, Rank::Bulk),
        (MsgProp, Rank::Request),
        (MsgAppResp, Rank::Answer),
        (MsgVote, Rank::Vital),
        (MsgApp, Rank::Bulk),
    ] {
        let sent = setup.send(of_type(kind, 100));
        let fits = rank.share(room).saturating_sub(accepted);
        assert_eq!((sent.accepted, sent.dropped), (fits, 100 - fits), "{kind:?}");
        accepted += fits;
        sent_in_all += 100;
    }
    assert_eq!(accepted, room);
    setup.two.release();
    setup.wait_for_posts(room);
    wait_until("the others are reported", || setup.dropped(2, |_| true) == sent_in_all - room);
    let posted = |kind| setup.two.posts().iter().filter(|post| post.message.r#type() == kind).count();
    assert_eq!([MsgApp, MsgProp, MsgAppResp, MsgVote].map(posted), [51, 9, 4, 4]);
}

#[test]
fn the_bytes_of_queued_posts_are_bounded() {
    let setup = Setup::start_with(|config| config.lane_bytes_max = 84 << 10, |_| Reply::Held);
    let large = |message: Message| {
        let mut message = message;
        message.entries[0].data = Some(vec![0; 20 << 10].into());
        message
    };
    let sent = setup.send(apps(10).map(large));
    assert_eq!((sent.accepted, sent.dropped), (3, 7));
    let backlog = setup.cores.queued_bytes();
    assert!((60 << 10..80 << 10).contains(&backlog), "messages in flight count as well: {backlog}");
    setup.two.release();
    setup.wait_for_posts(3);
    setup.wait_until_idle();
    assert_eq!(setup.cores.queued_bytes(), 0);
}

/// Protocol section 17 row 16: in etcd the four workers block until the connection closes.
#[test]
fn a_post_without_a_response_times_out_and_the_next_message_is_posted() {
    let script = |message: &Message| {
        if message.index() < IN_FLIGHT as u64 { Reply::Never } else { Reply::taken() }
    };
    let setup = Setup::start_with(|config| config.post_timeout = Duration::from_secs(2), script);
    assert_eq!(setup.send(apps(8)).accepted, 8);
    wait_until("the posts without a response time out", || setup.failed() == IN_FLIGHT);
    setup.wait_for_posts(8);
    setup.wait_until_idle();
    assert_eq!(setup.post_errors(), vec![PostError::Timeout; IN_FLIGHT]);
    assert_eq!((setup.two.count(), setup.unreachable()), (8, IN_FLIGHT));
}

/// Protocol section 17 row 15: etcd reads such a body forever.
#[test]
fn an_endless_response_is_read_up_to_its_limit() {
    let setup = Setup::start(|_| Reply::Endless);
    assert_eq!(setup.send(apps(1)).accepted, 1);
    wait_until("the post fails", || setup.failed() == 1);
    // The client reads 4 KiB and then closes; the rest was in the socket buffers.
    assert!(setup.two.endless_bytes() < 32 << 20, "{}", setup.two.endless_bytes());
}

/// Posts to one peer are not delayed by a connect to another peer that gets no answer.
#[test]
fn an_unresponsive_peer_does_not_delay_posts_to_other_peers() {
    let setup = Setup::start(|_| Reply::Never);
    let three = Scripted::start(|_| Reply::taken());
    setup.one.transport().add_peer(3, [three.url()]).expect("a valid peer");
    let black_hole = DeadEndpoint::silent();
    setup.one.transport().add_peer(4, [black_hole.url()]).expect("a valid peer");
    for silent in [2, 4] {
        setup.send(apps(100).map(|message| Message { to: Some(silent), ..message }));
    }
    setup.wait_for_posts(IN_FLIGHT);
    for count in 1..=20 {
        let one = apps(1).map(|message| Message { to: Some(3), ..message });
        assert_eq!(setup.send(one).accepted, 1);
        wait_until("it is posted", || three.count() == count);
    }
    assert_eq!(setup.dropped(3, |_| true), 0);
    assert_eq!(setup.two.count(), IN_FLIGHT, "no post has timed out meanwhile");
}
