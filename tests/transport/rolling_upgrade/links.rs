//! Real builds of 03b039b and later releases, which have links, beside today's transport.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::{env, fs};

use bytes::Bytes;
use raftring::raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use raftring::{
    Cores, CoresConfig, FileSource, Group, MemberId, Priority, Responder, SendError, SnapshotFolder,
    StopOnDrop, StreamKind, Transport,
};
use raftring_testkit::{Need, PATIENCE, skip, wait_until};

use super::echo::{self, GROUP, Receiver, reversed};
use crate::common::{app, normalised};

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

#[test]
#[ignore = "long"]
fn a_member_of_0_4_0_is_upgraded_beside_todays() {
    upgrade_from("a152860e");
}

#[test]
#[ignore = "long"]
fn a_member_of_0_5_0_is_upgraded_beside_todays() {
    upgrade_from("23462f7c");
}

/// `tests/run.sh old_upgrades` runs these tests, and CI does not.
mod before_0_4 {
    use super::upgrade_from;

    #[test]
    #[ignore = "long"]
    fn a_member_of_03b039b_is_upgraded_beside_todays() {
        upgrade_from("03b039b");
    }

    #[test]
    #[ignore = "long"]
    fn a_member_of_0_3_0_is_upgraded_beside_todays() {
        upgrade_from("bc0ce962");
    }
}

/// Goal: appends, other messages, groups, requests and snapshots pass in both directions between the release and today's
/// transport, and again once that member is upgraded. Either release has the lower id once.
fn upgrade_from(commit: &str) {
    let programs = env::var_os("RAFTRING_RELEASED_PROGRAMS").map(PathBuf::from);
    let program = programs.map(|programs| programs.join(format!("released_echo_{commit}")));
    let Some(program) = program.filter(|program| program.exists()) else {
        return skip(
            Need::Release,
            format!("no program of {commit}; `tests/run.sh upgrades old_upgrades` builds it"),
        );
    };
    for (id, peer) in [(1, 2), (2, 1)] {
        let directory =
            env::temp_dir().join(format!("raftring-upgrade-{}-{commit}-{id}", std::process::id()));
        let checker = Checker::start(id, peer, &directory.join("checker"));
        let url = format!("http://{}", checker.transport.local_addrs()[0]);
        let mut command = Command::new(&program);
        command.args([&peer.to_string(), &id.to_string(), &url]).arg(directory.join("echo"));
        let mut released = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut printed = BufReader::new(released.stdout.take().expect("a pipe")).lines();
        checker
            .transport
            .add_peer(peer, [printed.next().expect("its URL").expect("text")])
            .expect("a valid peer");
        checker.exchange(10);

        released.kill().and_then(|()| released.wait()).expect("it is killed");
        wait_until("the links are lost", || {
            StreamKind::ALL.iter().all(|&kind| !checker.transport.has_link(peer, kind))
        });
        let upgraded = echo::start(peer, id, &url, &directory.join("echo")).expect("it starts");
        checker
            .transport
            .update_peer(peer, [format!("http://{}", upgraded.local_addrs()[0])])
            .expect("a valid URL");
        checker.exchange(20);
        drop((upgraded, checker));
        fs::remove_dir_all(directory).expect("it is there");
    }
}
