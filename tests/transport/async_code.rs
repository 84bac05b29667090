//! A transport in async code: everything that takes time can be awaited, on a runtime that raftring does not know.

use std::future::Future;
use std::time::Duration;

use crate::common;
use crate::common::{Member, Pair};
use raftring::raftpb::{Message, MessageType};
use raftring::{Config, Cores, CoresConfig, SnapshotError, StreamKind, Transport, WaitError};
use raftring_testkit::PATIENCE;
use tokio::time::timeout;

fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async { timeout(PATIENCE, future).await.expect("in time") })
}

fn members(count: u64) -> (Cores, Vec<Member>) {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let members = (1..=count).map(|id| Member::start(id, &cores, address, |_| ())).collect();
    (cores, members)
}

#[test]
fn an_active_peer_can_be_awaited_by_several_tasks() {
    let (_cores, members) = members(2);
    let [one, two] = &members[..] else { unreachable!("two members") };
    assert_eq!(run(one.transport().until_active(2)), Err(WaitError::UnknownPeer));
    one.add(two);
    let mut first = one.transport().until_active(2);
    run(async {
        // A future that is dropped or times out loses nothing.
        let _ = timeout(Duration::from_millis(1), &mut first).await;
        two.add(one);
        assert_eq!(
            tokio::join!(first.clone(), first, one.transport().until_active(2)),
            (Ok(()), Ok(()), Ok(()))
        );
    });
    assert!(one.transport().active_since(2).is_some());
    assert_eq!(one.transport().until_active(2).wait(Duration::ZERO), Ok(()));
    run(async { tokio::join!(one.transport().stop(), two.transport().stop()) });
    assert_eq!(run(one.transport().until_active(2)), Err(WaitError::Stopped));
}

#[test]
fn waiting_ends_when_the_peer_is_removed_or_the_transport_stops() {
    let (_cores, members) = members(2);
    let transport = members[0].transport();
    for id in [2, 3, 4] {
        // It refuses members that it does not know.
        transport.add_peer(id, [members[1].url()]).expect("a valid peer");
    }
    let [removed, also_removed, stopped] = [2, 3, 4].map(|id| transport.until_active(id));
    let link = transport.until_linked(2, StreamKind::Message);
    assert_eq!(removed.wait(Duration::from_millis(1)), Err(WaitError::Timeout));
    run(async {
        tokio::join!(transport.remove_peer(2), async { assert_eq!(removed.await, Err(WaitError::Removed)) });
        assert_eq!(link.await, Err(WaitError::Removed));
        transport.remove_peer(3).await;
        assert_eq!(also_removed.await, Err(WaitError::Removed));
        transport.stop().await;
        assert_eq!(stopped.await, Err(WaitError::Stopped));
    });
}

#[test]
fn waiting_goes_on_while_a_peer_moves_to_another_core() {
    let cores = Cores::start(&CoresConfig::default()).expect("cores start");
    let address = "127.0.0.1:0".parse().expect("an address");
    let [one, two] = [1, 2].map(|id| Member::start(id, &cores, address, |_| ()));
    one.add(&two);
    let active = one.transport().until_active(2);
    run(async {
        for core in 0..cores.count() {
            one.transport().move_peer(2, core).expect("a core").await;
        }
        two.add(&one);
        assert_eq!(active.await, Ok(()));
        tokio::join!(one.transport().stop(), two.transport().stop());
    });
}

#[test]
fn snapshots_and_stops_can_be_awaited() {
    let pair = Pair::start();
    let transport = pair.one.transport();
    run(async {
        let source = || std::io::Cursor::new(*b"state");
        let snapshot =
            |to| Message { r#type: Some(MessageType::MsgSnap as i32), to: Some(to), ..Message::default() };
        let mut sending = transport.send_snapshot(snapshot(9), Bytes(source()));
        let (outcome, same) = tokio::join!(sending.clone(), &mut sending);
        assert_eq!((outcome, same), (Err(SnapshotError::UnknownPeer), Err(SnapshotError::UnknownPeer)));
        assert_eq!(sending.outcome(), Some(Err(SnapshotError::UnknownPeer)));
        let refused = transport.send_snapshot(snapshot(2), Bytes(source())).await;
        assert!(matches!(refused, Err(SnapshotError::SinkFailed { .. })), "{refused:?}");
        tokio::join!(transport.stop(), pair.two.transport().stop());
        pair.cores.begin_stop().await;
    });
    assert!(pair.cores.begin_stop().is_complete());
}

struct Bytes(std::io::Cursor<[u8; 5]>);

impl raftring::SnapshotSource for Bytes {
    fn size(&self) -> u64 {
        5
    }

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.set_position(offset);
        std::io::Read::read(&mut self.0, buffer)
    }
}

#[test]
fn a_guard_stops_its_transport() {
    let cores = Cores::start(&CoresConfig::here(1)).expect("cores start");
    let start = || {
        let raft = common::Application::new();
        Transport::start(Config::new(1, common::CLUSTER), &cores, raft).expect("it starts")
    };
    let transport = start();
    let guard = transport.clone().stop_on_drop();
    assert!(!guard.is_stopped());
    drop(guard);
    assert!(transport.is_stopped());
    assert_eq!(common::core_stats(&cores, 0).tasks, 0, "dropping the guard has waited");
    // On a core it does not wait for itself.
    let (sender, receiver) = std::sync::mpsc::channel();
    let guard = start().stop_on_drop();
    let other = Transport::clone(&guard);
    cores
        .spawn(0, move || async move {
            drop(guard);
            let _ = sender.send(());
        })
        .expect("a core");
    receiver.recv_timeout(PATIENCE).expect("the task goes on");
    assert!(other.stop().wait(PATIENCE));
}
