//! The conventions of a channel, and what an engine learns of its peers.

use std::sync::mpsc::{RecvTimeoutError, SendError, TryRecvError, TrySendError};
use std::thread;
use std::time::{Duration, Instant};

use raftring::{Cores, CoresConfig, DropReason, Input, Inputs, MemberId, Priority, UnreachableReason};
use raftring_testkit::{PATIENCE, eventually};

use super::{config, connect};
use crate::common::{Member, peer_stats};

#[test]
fn a_client_waits_for_room_and_a_stop_ends_both_sides() {
    let (peers, mut inputs) = Inputs::start(config(1)).expect("it starts");
    assert!(matches!(inputs.try_recv(), Err(TryRecvError::Empty)));
    assert!(matches!(inputs.recv_timeout(Duration::ZERO), Err(RecvTimeoutError::Timeout)));
    let sender = inputs.sender();
    let full = (0_u64..).find(|number| sender.try_send(*number).is_err()).expect("a limit");
    let client = thread::spawn(move || (full..).try_for_each(|number| sender.blocking_send(number)));
    assert!(matches!(inputs.recv_timeout(Duration::ZERO), Ok(Input::Local(0))));
    let mut taken = 1;
    while let Some(input) = inputs.recv() {
        assert!(matches!(input, Input::Local(number) if number == taken));
        taken += 1;
        if taken == 3 * full {
            assert!(peers.stop().wait());
        }
    }
    assert_eq!(client.join().expect("no panic"), Err(SendError(taken)));
    assert!(matches!(inputs.try_recv(), Err(TryRecvError::Disconnected)));
    assert!(matches!(inputs.recv_timeout(Duration::MAX), Err(RecvTimeoutError::Disconnected)));
}

#[cfg(feature = "tokio")]
#[tokio::test]
async fn a_task_polls_and_collects_until_the_stop() {
    let (peers, mut inputs) = raftring::TokioInputs::start(config(1)).await.expect("it starts");
    let sender = inputs.sender();
    let client = tokio::spawn(async move {
        for number in 0..200_000 {
            sender.send(number).await.expect("the engine runs");
        }
        peers.stop().await
    });
    assert!(matches!(std::future::poll_fn(|cx| inputs.poll_recv(cx)).await, Some(Input::Local(0))));
    let mut rest = Vec::new();
    while let count @ 1.. = inputs.recv_many(&mut rest, 1_000).await {
        assert!(count <= 1_000);
    }
    assert_eq!(rest.len(), 199_999);
    assert!(inputs.recv().await.is_none() && client.await.expect("no panic"));
}

#[test]
fn no_input_is_taken_after_the_end() {
    let (peers, mut inputs) = Inputs::start(config(1)).expect("it starts");
    peers.stop().wait();
    assert!(inputs.recv().is_none());
    assert_eq!(inputs.sender().try_send(7), Err(TrySendError::Disconnected(7)));
}

#[test]
fn a_timeout_is_not_rounded_up_to_milliseconds() {
    let (_peers, mut inputs) = Inputs::<()>::start(config(1)).expect("it starts");
    for (timeout, rounded) in
        [(50, 1_000), (1_100, 2_000)].map(|(a, b)| (Duration::from_micros(a), Duration::from_micros(b)))
    {
        // One exact wait is enough, however busy the machine is.
        eventually(|| {
            let began = Instant::now();
            assert!(matches!(inputs.recv_timeout(timeout), Err(RecvTimeoutError::Timeout)));
            assert!(began.elapsed() >= timeout);
            began.elapsed() < rounded
        });
    }
}

#[test]
fn a_removed_member_frees_its_labels() {
    let (peers, _inputs) = Inputs::<()>::start(config(1)).expect("it starts");
    let (late, _its_inputs) = Inputs::<()>::start(config(0xab_cdef)).expect("it starts");
    for id in 2..1_100 {
        peers.add_peer(id, ["127.0.0.1:1"]).expect("a valid peer");
        peers.remove_peer(id).wait();
    }
    connect("http", &peers, &late);
    let is_active =
        |line: &str| line.starts_with("etcd_network_active_peers") && line.ends_with("abcdef\"} 1");
    eventually(|| peers.metrics_text().lines().any(is_active));
}

#[test]
#[ignore = "long"]
fn a_peer_that_is_connected_and_takes_no_messages_is_unreachable() {
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
    let cases = [
        (true, UnreachableReason::NoEngine, DropReason::Unsupported),
        (false, UnreachableReason::NoLink, DropReason::NoLink),
    ];
    for (has_links, wanted, dropped) in cases {
        let (peers, mut inputs) = Inputs::<()>::start(config(1)).expect("it starts");
        let other = Member::start(2, &cores, ([127, 0, 0, 1], 0).into(), |config| config.links = has_links);
        other.transport().add_peer(1, [format!("http://{}", peers.local_addrs()[0])]).expect("a valid peer");
        peers.add_peer(2, [other.url()]).expect("a valid peer");
        let mut next = || inputs.recv_timeout(PATIENCE).expect("an input");
        while !matches!(next(), Input::Unreachable { reason, .. } if reason == wanted) {}
        eventually(|| {
            assert!(peers.try_send(2, Priority::Bulk, "a").is_err());
            peer_stats(peers.transport(), 2).dropped(dropped) > 0
        });
    }
}

#[test]
fn the_id_of_a_name_never_changes() {
    assert_eq!(MemberId::from_name("abc"), MemberId(0xa999_3e36_4706_816a));
}
