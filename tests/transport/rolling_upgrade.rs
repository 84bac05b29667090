//! A real build of the latest release beside today's transport: `tests/run.sh upgrades`.

mod echo;
#[cfg(feature = "zstd")]
mod inputs;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    Compression, Cores, CoresConfig, FileSource, Group, MemberId, Priority, Responder, SendError,
    SnapshotFolder, StopOnDrop, StreamKind, Transport,
};
use raftring_testkit::{PATIENCE, ProcessCluster, own_host, release, wait_until};

use self::echo::{GROUP, Receiver, reversed};
use crate::common::{app, compressed_bytes, normalised};

/// Today's transport, which checks what an [`echo`] sends back.
struct Checker {
    transport: StopOnDrop,
    peer: u64,
    group: Group,
    messages: mpsc::Receiver<Message>,
    group_messages: mpsc::Receiver<Message>,
    snapshots: SnapshotFolder,
}

impl Checker {
    fn start(id: u64, peer: u64, directory: &Path) -> Self {
        let snapshots = SnapshotFolder::open(directory).expect("a directory");
        let receiver = || {
            let (inputs, received) = mpsc::channel();
            (Arc::new(Receiver { inputs, wrap: normalised, snapshots: snapshots.clone() }), received)
        };
        let (raft, messages) = receiver();
        let (replica, group_messages) = receiver();
        let mut config = echo::config(id);
        config.compression = if cfg!(feature = "zstd") { Compression::All } else { Compression::Off };
        config.requests = Some(Arc::new(|_: MemberId, body: Bytes, responder: Responder| {
            responder.respond([&body[..], b"!"].concat());
        }));
        let cores = Cores::start(&CoresConfig::unpinned(1)).expect("cores start");
        let transport = Transport::start(config, &cores, raft).expect("it starts").stop_on_drop();
        let group = transport.open_group(GROUP, id, replica).expect("it is new");
        group.add_replica(peer, peer);
        Self { transport, peer, group, messages, group_messages, snapshots }
    }

    fn message(&self, kind: MessageType, index: u64) -> Message {
        let mut message = app(index, 3);
        message.r#type = Some(kind as i32);
        message.from = Some(self.transport.id().0);
        message.to = Some(self.peer);
        // Small entries are copied into a frame, and large ones are not.
        message.entries[0].data =
            Some(vec![index as u8; if index.is_multiple_of(50) { 200_000 } else { 20 }].into());
        message.entries.truncate(usize::from(kind == MessageType::MsgApp));
        normalised(message)
    }

    /// Sends everything that a link carries, and a snapshot with this index.
    fn exchange(&self, snapshot_index: u64) {
        for kind in StreamKind::ALL {
            assert_eq!(self.transport.until_linked(self.peer, kind).wait(PATIENCE), Ok(()));
        }
        wait_until("the links carry groups", || self.transport.carries_groups(self.peer));
        for kind in
            [MessageType::MsgApp, MessageType::MsgAppResp, MessageType::MsgHeartbeat, MessageType::MsgVote]
        {
            let sent: Vec<_> = (2..200).map(|index| self.message(kind, index)).collect();
            assert_eq!(self.transport.send(sent.clone()).dropped, 0);
            assert_echoed(&sent, &self.messages);
            assert_eq!(self.transport.broadcast(&[self.peer], &sent).dropped, 0);
            assert_echoed(&sent, &self.messages);
            assert_eq!(
                self.transport.send_groups(sent.iter().map(|one| (&self.group, one.clone()))).dropped,
                0
            );
            assert_echoed(&sent, &self.group_messages);
        }
        for (kind, size) in StreamKind::ALL.into_iter().flat_map(|kind| [(kind, 0), (kind, 300_000)]) {
            let body = vec![b'?'; size];
            let response =
                self.transport.request(self.peer, kind, body.clone(), PATIENCE).expect("it is sent");
            assert!(
                response.wait().expect("a response") == [&body[..], b"!"].concat(),
                "{kind:?}, {size} bytes"
            );
        }
        assert_eq!(self.transport.send_bytes(self.peer, Priority::Urgent, "?"), Err(SendError::Unsupported));
        self.exchange_snapshot(snapshot_index);
    }

    fn exchange_snapshot(&self, index: u64) {
        let database: Vec<_> = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
        let path = self.snapshots.file(index).with_file_name("outgoing");
        fs::write(&path, &database).expect("a file");
        let metadata = SnapshotMetadata { index: Some(index), term: Some(3), ..SnapshotMetadata::default() };
        let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
        let message = Message { snapshot: Some(Box::new(snapshot)), ..self.message(MessageType::MsgSnap, 1) };
        let sent = self.transport.send_snapshot(message, FileSource::open(path).expect("it was written"));
        assert_eq!(sent.wait(PATIENCE), Some(Ok(())));
        assert_eq!(self.messages.recv_timeout(PATIENCE).expect("it comes back").snapshot_index(), index);
        assert!(fs::read(self.snapshots.file(index)).expect("it was stored") == database);
    }
}

fn assert_echoed(sent: &[Message], received: &mpsc::Receiver<Message>) {
    for message in sent {
        let echoed = received.recv_timeout(PATIENCE).expect("it comes back");
        assert!(reversed(echoed) == *message, "{:?} {} has changed", message.kind(), message.index());
    }
}

/// Goal: each release grants the credits that the other needs, expands what the other compresses, and confirms an orderly close.
#[cfg(feature = "zstd")]
#[test]
#[ignore = "long"]
fn the_inputs_of_the_release_exchange_bytes_with_todays() {
    use std::thread;
    use std::time::Instant;

    use raftring::Input;

    use crate::common::compressed_bytes_in;
    use crate::link_bytes::closing::CLOSE_WAIT;

    let Some(program) = release::program("examples/upgrade_inputs") else { return };
    for (id, peer) in [(1, 2), (2, 1)] {
        let (peers, mut inputs) = inputs::start(id).expect("it starts");
        let transport = peers.transport();
        let mut cluster = ProcessCluster::new(own_host());
        launch_peer(&mut cluster, &program, transport, peer);
        for priority in [Priority::Urgent, Priority::Bulk] {
            assert_eq!(transport.until_linked(peer, priority.into()).wait(PATIENCE), Ok(()));
            // Together these messages exceed the first credit of 4 MiB.
            for size in [0, 1, 20, 2_048, 70_000].into_iter().chain([1 << 20; 6]) {
                let sent = Bytes::from_iter((0..size).map(|at| (at % 251) as u8));
                assert_eq!(peers.try_send(peer, priority, sent.clone()), Ok(()));
                let echoed = loop {
                    match inputs.recv_timeout(PATIENCE).expect("it comes back") {
                        Input::Message { from, priority, bytes } => break (from, priority, bytes),
                        Input::Connected { .. } | Input::Loss { .. } | Input::Unreachable { .. } => {}
                        input => panic!("{input:?}"),
                    }
                };
                assert!(echoed == (MemberId(peer), priority, sent), "{priority:?}, {size} bytes");
            }
        }

        // The thread that takes the inputs also reads the links.
        let reader = thread::spawn(move || while inputs.recv().is_some() {});
        // A stream adds its counters to the metrics only at its next tick.
        wait_until("both have halved their bytes", || {
            let response = transport.request(peer, StreamKind::Message, "", PATIENCE).expect("it is sent");
            let metrics = String::from_utf8(response.wait().expect("its metrics").into()).expect("UTF-8");
            let sizes = [compressed_bytes(transport), compressed_bytes_in(&metrics)];
            sizes.iter().all(|&[before, after]| before > 6 << 20 && after < before / 2)
        });

        let began = Instant::now();
        let stop = transport.stop();
        assert!(stop.wait(PATIENCE));
        assert!(stop.is_delivered() || began.elapsed() >= CLOSE_WAIT);
        reader.join().expect("no panic");
    }
}

fn url_of(transport: &Transport) -> String {
    format!("http://{}", transport.local_addrs()[0])
}

/// Starts the program of `echo.rs` or `inputs.rs` as member 0 of `cluster`, and adds it to `transport` with the id `peer`.
fn launch_peer(cluster: &mut ProcessCluster, program: &Path, transport: &Transport, peer: u64) {
    let mut command = Command::new(program);
    command
        .args([peer.to_string(), transport.id().0.to_string(), url_of(transport)])
        .arg(cluster.directory(0));
    let lines = cluster.spawn(0, command.stdin(Stdio::piped()).stdout(Stdio::piped())).take_lines();
    transport.add_peer(peer, [lines.recv().expect("its URL")]).expect("a valid peer");
}

/// Goal: appends, other messages, groups, requests and snapshots pass in both directions between the release and today's
/// transport, and again once that member is upgraded. Either release has the lower id once.
#[test]
#[ignore = "long"]
fn a_member_of_the_release_is_upgraded_beside_todays() {
    let Some(program) = release::program("examples/upgrade_echo") else { return };
    for (id, peer) in [(1, 2), (2, 1)] {
        let mut cluster = ProcessCluster::new(own_host());
        let checker = Checker::start(id, peer, &cluster.path("checker"));
        launch_peer(&mut cluster, &program, &checker.transport, peer);
        checker.exchange(10);
        let [before, after] = compressed_bytes(&checker.transport);
        if cfg!(feature = "zstd") {
            assert!(after < before / 2, "{before} bytes became {after}");
        } else {
            assert_eq!([before, after], [0, 0]);
        }

        cluster.kill(0);
        wait_until("the links are lost", || {
            StreamKind::ALL.iter().all(|&kind| !checker.transport.is_linked(peer, kind))
        });
        let upgraded =
            echo::start(peer, id, &url_of(&checker.transport), &cluster.directory(0)).expect("it starts");
        checker.transport.update_peer(peer, [url_of(&upgraded)]).expect("a valid URL");
        checker.exchange(20);
        let [before, after] = compressed_bytes(&checker.transport);
        assert_eq!(after < before, cfg!(feature = "zstd"));
    }
}
