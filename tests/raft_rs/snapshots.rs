//! Snapshots whose state arrives in a file, and what becomes of them.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::eraftpb::{Message, MessageType};
use raftring::raft_rs::{Inbox, SnapshotOutcome, from_raft_rs, snapshot_outcome, step};
use raftring::{
    Config, Cores, CoresConfig, FileSource, Listen, Raft, SinkError, SnapshotFolder, Transport, raftpb,
};

use crate::nodes::{node, round};

const PATIENCE: Duration = Duration::from_secs(60);

/// From member 2 to member 1.
fn snapshot(term: u64, index: u64, voters: &[u64]) -> raftpb::Message {
    let mut message =
        Message { msg_type: MessageType::MsgSnapshot as _, from: 2, to: 1, term, ..Message::default() };
    let metadata = message.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (index, 1);
    metadata.mut_conf_state().voters = voters.to_vec();
    from_raft_rs(message).expect("etcd has it")
}

#[test]
fn each_snapshot_has_an_outcome() {
    use SnapshotOutcome::{Accepted, Applied, Ignored};
    for (term, index, voters, outcome, case) in [
        (2, 9, [1, 2, 3], Accepted, "behind the log"),
        (1, 9, [1, 2, 3], Ignored, "of a former leader"),
        (2, 9, [2, 3, 4], Ignored, "without this member"),
        (2, 6, [1, 2, 3], Ignored, "in the log"),
        (2, 4, [1, 2, 3], Applied, "applied"),
    ] {
        let mut node = node(&[1, 2, 3], 6);
        node.raft.become_follower(2, 2);
        round(&mut node);
        step(&mut node, snapshot(term, index, &voters)).expect("raft-rs reports nothing");
        assert_eq!(snapshot_outcome(&node, index), outcome, "{case}");
        assert_eq!(!node.ready().snapshot().is_empty(), outcome == Accepted, "{case}");
    }
}

#[test]
fn an_inbox_has_the_file_when_the_message_arrives() {
    let path = std::env::temp_dir().join(format!("raftring-inbox-{}", std::process::id()));
    let folder = SnapshotFolder::open(&path).expect("a folder").with_reserve(0, 0);
    fs::write(path.join("sent"), b"state").expect("room");
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let inboxes = [Inbox::<()>::with_snapshots(folder.clone()), Inbox::new()].map(Arc::new);
    let [one, two] = [1, 2].map(|id: u64| {
        let mut config = Config::new(id, 0x1000);
        config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
        Transport::start(config, &cores, inboxes[id as usize - 1].clone()).expect("it starts").stop_on_drop()
    });
    two.add_peer(1, [format!("http://{}", one.local_addr().expect("it listens"))]).expect("a peer");
    let message = snapshot(2, 9, &[1, 2]);
    drop(two.send_snapshot(message.clone(), FileSource::open(path.join("sent")).expect("a file")));
    let arrived = inboxes[0].wait(Instant::now() + PATIENCE).messages;
    assert_eq!(arrived.iter().map(raftpb::Message::snapshot_index).collect::<Vec<_>>(), [9]);
    assert_eq!(fs::read(folder.file(9)).expect("it was received"), b"state");

    assert!(matches!(inboxes[0].snapshot_sink(&raftpb::Message::default()), Err(SinkError::Failed(_))));
    assert!(matches!(inboxes[1].snapshot_sink(&message), Err(SinkError::Unsupported)));
    fs::remove_dir_all(path).expect("it is there");
}
