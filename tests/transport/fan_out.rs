//! A leader with many followers: its core writes them round robin.

use std::future::poll_fn;
use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use raftring::raftpb::Message;
use raftring::{Cores, CoresConfig, Event, Sent, Transport};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::{Member, app, disable_timeouts, peer_stats};

const FOLLOWERS: u64 = 15;
const PROPOSALS: u64 = 200;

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
    let member = |id| Member::start(id, cores, "127.0.0.1:0".parse().expect("an address"), disable_timeouts);
    let (leader, followers) = (member(1), (2..2 + FOLLOWERS).map(member).collect::<Vec<_>>());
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
    for follower in followers {
        for index in 1..=PROPOSALS {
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
