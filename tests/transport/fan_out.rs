//! A leader with many followers: its core writes them round robin, and messages share writes.

use std::future::poll_fn;
use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::task::Poll;
use std::time::Duration;

use raftring::raftpb::Message;
use raftring::{Config, Cores, CoresConfig, Event, Sent, Transport};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, NEVER, app, disable_timeouts, peer_stats};

const FOLLOWERS: u64 = 15;
const PROPOSALS: u64 = 200;

/// The transport groups the messages of this many proposals at once, and they fit one write to each follower.
const FEW_PROPOSALS: u64 = 50;

/// Sets its flag when it is dropped, also by a test that fails.
#[derive(Default)]
struct Over(Arc<AtomicBool>);

impl Drop for Over {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Starts a leader and its followers, and waits for their streams.
fn start(cores: &Cores) -> (Member, Vec<Member>) {
    start_with(cores, disable_timeouts)
}

fn start_with(cores: &Cores, adjust: fn(&mut Config)) -> (Member, Vec<Member>) {
    start_apart(cores, cores, adjust)
}

fn start_apart(of_leader: &Cores, of_followers: &Cores, adjust: fn(&mut Config)) -> (Member, Vec<Member>) {
    let member = |id, cores| Member::start(id, cores, "127.0.0.1:0".parse().expect("an address"), adjust);
    let leader = member(1, of_leader);
    let followers = Vec::from_iter((2..2 + FOLLOWERS).map(|id| member(id, of_followers)));
    for follower in &followers {
        leader.transport().add_peer_on(0, follower.id, [follower.url()]).expect("a valid peer");
        follower.add(&leader);
    }
    for member in &followers {
        wait_until("all streams are up", || count_streams(member) >= 4);
    }
    wait_until("all streams of the leader are up", || count_streams(&leader) >= 4 * followers.len());
    (leader, followers)
}

fn count_streams(member: &Member) -> usize {
    member.application.count(|event| matches!(event, Event::StreamUp { .. }))
}

fn appends(index: u64) -> impl Iterator<Item = Message> {
    (2..2 + FOLLOWERS).map(move |to| Message { to: Some(to), ..app(index, 1) })
}

fn propose(leader: &Transport, index: u64) {
    assert_eq!(leader.send(appends(index)).dropped, 0);
}

async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        if replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Checks that every follower receives all proposals in order.
fn expect_all(followers: &[Member]) {
    expect(followers, PROPOSALS);
}

fn expect(followers: &[Member], proposals: u64) {
    for follower in followers {
        for index in 1..=proposals {
            let got = follower.application.next(PATIENCE).expect("no follower starves");
            assert_eq!(got.message.entries[0].index, Some(index), "follower {}", follower.id);
        }
    }
}

fn stop(leader: &Member, followers: &[Member]) {
    for member in followers.iter().chain([leader]) {
        assert!(member.transport().stop().wait(PATIENCE));
    }
}

#[test]
fn a_task_that_never_pauses_reaches_every_follower_in_order() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (leader, followers) = start(&cores);
    let over = Over::default();
    let (transport, is_over) = (leader.transport().clone(), Arc::clone(&over.0));
    let task = move || async move {
        for index in (1..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
            if index <= PROPOSALS {
                propose(&transport, index);
            }
            yield_now().await;
        }
    };
    cores.spawn(0, task).expect("there is a core");
    expect_all(&followers);
    for follower in &followers {
        let stream = peer_stats(leader.transport(), follower.id).msgapp;
        assert!(stream.direct_writes > 0, "slices write directly: {stream:?}");
    }
    stop(&leader, &followers);
}

#[test]
fn each_call_keeps_the_order_of_each_follower_in_a_batch_of_many_proposals() {
    let calls: [fn(&Transport, Vec<Message>) -> Sent; 3] = [
        |transport, batch| transport.send(batch),
        |transport, batch| {
            // The order of these messages is not that of their addresses.
            let reversed = Vec::from_iter(batch.into_iter().rev());
            transport.send_ref(reversed.iter().rev())
        },
        |transport, batch| transport.send_slice(&batch),
    ];
    for send in calls {
        let cores = Cores::start(&CoresConfig::default()).expect("cores start");
        let (leader, followers) = start(&cores);
        // Messages to member 0 are skipped.
        let skipped = |index| Message { to: Some(0), ..app(index, 1) };
        let batch = (1..=PROPOSALS).flat_map(|index| appends(index).chain([skipped(index)])).collect();
        let sent = send(leader.transport(), batch);
        assert_eq!((sent.accepted as u64, sent.dropped), (PROPOSALS * FOLLOWERS, 0));
        expect_all(&followers);
        stop(&leader, &followers);
    }
}

#[test]
fn a_thread_that_never_pauses_reaches_every_follower_in_order() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (leader, followers) = start(&cores);
    (1..=PROPOSALS).for_each(|index| propose(leader.transport(), index));
    expect_all(&followers);
    stop(&leader, &followers);
}

/// Calls `send`, which sends [`FEW_PROPOSALS`] to all followers. Returns the number of writes to each follower.
fn count_writes(send: impl FnOnce(&Cores, &Transport)) -> Vec<u64> {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let (leader, followers) = start_with(&cores, |config| {
        // Link heartbeats and their echoes would be writes too.
        config.heartbeat_interval = NEVER / 4;
        config.stream_round_trips = false;
    });
    send(&cores, leader.transport());
    expect(&followers, FEW_PROPOSALS);
    let writes_to = |follower: &Member| {
        let stream = peer_stats(leader.transport(), follower.id).msgapp;
        stream.direct_writes + stream.ring_writes
    };
    let writes = followers.iter().map(writes_to).collect();
    stop(&leader, &followers);
    writes
}

#[test]
fn the_calls_of_a_task_in_one_turn_share_one_write_for_each_follower() {
    let writes = count_writes(|cores, leader| {
        let leader = leader.clone();
        let task = move || async move {
            for message in (1..=FEW_PROPOSALS).flat_map(appends) {
                assert_eq!(leader.send([message]).accepted, 1);
            }
        };
        cores.spawn(0, task).expect("there is a core");
    });
    assert_eq!(writes[0], 2, "the first message of a turn is written at once");
    assert_eq!(writes[1..], [1; FOLLOWERS as usize - 1]);
}

#[test]
fn the_messages_of_one_call_of_a_thread_share_one_write_for_each_follower() {
    let writes = count_writes(|cores, leader| {
        // A blocked core holds no encoder, so no message has to be queued.
        let (enter, entered) = channel();
        let (leave, left) = channel::<()>();
        let block = move || async move {
            enter.send(()).expect("the test waits");
            let _ = left.recv();
        };
        cores.spawn(0, block).expect("there is a core");
        entered.recv_timeout(PATIENCE).expect("the core is blocked");
        let batch: Vec<_> = (1..=FEW_PROPOSALS).flat_map(appends).collect();
        assert_eq!(leader.send_slice(&batch).accepted, batch.len());
        drop(leave);
    });
    assert_eq!(writes, [1; FOLLOWERS as usize]);
}

#[test]
fn a_thread_writes_to_four_followers_and_leaves_the_others_to_their_core() {
    let [own, others] = [(); 2].map(|()| Cores::start(&CoresConfig::unpinned(1)).expect("cores start"));
    let (leader, followers) = start_apart(&own, &others, disable_timeouts);
    let (release, released) = channel::<()>();
    let (is_blocked, blocked) = channel();
    let block = move || async move {
        is_blocked.send(()).expect("the test waits");
        let _ = released.recv();
    };
    own.spawn(0, block).expect("a core");
    blocked.recv().expect("the task runs");

    // A new thread has no pace yet that would leave all writes to the core.
    std::thread::scope(|scope| scope.spawn(|| leader.transport().send(appends(1))).join()).expect("no panic");
    let (first, rest) = followers.split_at(4);
    assert!(first.iter().all(|follower| follower.application.next(PATIENCE).is_some()));
    assert!(rest.iter().all(|follower| follower.application.next(Duration::from_millis(10)).is_none()));
    drop(release);
    assert!(rest.iter().all(|follower| follower.application.next(PATIENCE).is_some()));
}
