//! Proposals, and sending the messages of raft-rs.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::{Entry, Message, MessageType};
use raftring::internals::PROPOSAL_BYTES_MAX;
use raftring::raft_rs::{Inbox, Refused, StepError, propose, send};
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, PeerRequests, Raft, Responder, Sent,
    SnapshotStatus, StreamKind, Transport, raftpb,
};

use crate::acks::ack;
use crate::nodes::{node, node_in, round};

/// An application that discards everything.
struct Discard;

impl Raft for Discard {
    fn process(&self, _: Origin, messages: &mut Vec<raftpb::Message>) {
        messages.clear();
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

/// Responds to an empty request, and refuses all others.
impl PeerRequests for Discard {
    fn serve(&self, _: MemberId, body: Bytes, responder: Responder) {
        if body.is_empty() {
            responder.respond("response");
        }
    }
}

#[test]
fn a_response_or_its_error_becomes_a_task() {
    let patience = Duration::from_secs(60);
    let cores = Cores::start(&CoresConfig::unpinned(1)).expect("a core");
    let [one, two] = [1, 2].map(|id: u64| {
        let mut config = Config::new(id, 0x1000);
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
        config.requests = Some(Arc::new(Discard));
        Transport::start(config, &cores, Arc::new(Discard)).expect("it starts").stop_on_drop()
    });
    for (own, other) in [(&one, &two), (&two, &one)] {
        own.add_peer(other.id(), [format!("http://{}", other.local_addrs()[0])]).expect("a peer");
    }
    let inbox = Arc::new(Inbox::new());
    let ask = |body: &'static str| {
        inbox.push_response(one.request(2, StreamKind::Message, body, patience).ok()?, Result::ok);
        inbox.wait(Instant::now() + 2 * patience).tasks.pop()
    };
    // Requests fail until there is a link.
    let began = Instant::now();
    while ask("") != Some(Some("response".into())) {
        assert!(began.elapsed() < patience);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(ask("refused"), Some(None));
}

#[test]
fn a_proposal_that_no_member_would_receive_does_not_get_into_the_log() {
    let mut leader = node_in(4);
    let last = leader.raft.raft_log.last_index();
    let refused = propose(&mut leader, vec![0; 2], vec![0; PROPOSAL_BYTES_MAX - 1]);
    let expected = Refused::TooLarge { bytes: PROPOSAL_BYTES_MAX + 1, max: PROPOSAL_BYTES_MAX };
    assert!(matches!(refused, Err(StepError::Refused(reason)) if reason == expected), "{refused:?}");
    assert_eq!(leader.raft.raft_log.last_index(), last);

    propose(&mut leader, b"tag".to_vec(), b"data".to_vec()).expect("it leads");
    let entry = leader.raft.raft_log.all_entries().pop().expect("it has entries");
    assert_eq!((entry.index, &entry.context[..], &entry.data[..]), (last + 1, &b"tag"[..], &b"data"[..]));
}

#[test]
fn a_proposal_without_a_leader_may_be_made_again() {
    let refused = propose(&mut node(&[1, 2, 3], 6), Vec::new(), b"data".to_vec());
    let error = refused.expect_err("there is no leader");
    assert!(!error.is_fatal());
    assert!(error.to_string().ends_with("propose it again"), "{error}");
}

/// A rejected append is reported to raft like a lost one, and the other messages are sent.
#[test]
fn refused_messages_are_counted_and_reported_and_the_others_are_sent() {
    let cores = Cores::start(&CoresConfig::first(1)).expect("a core");
    let transport = Transport::start(Config::new(1, 0x1000), &cores, Arc::new(Discard)).expect("it starts");
    // It never responds, so all messages stay queued for the pipeline.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", silent.local_addr().expect("it is bound"));
    for peer in [2, 3] {
        transport.add_peer(peer, [&url]).expect("a peer");
    }

    let mut leader = node_in(4);
    assert_eq!(send(&mut leader, &transport, Vec::new()), Ok(Sent::default()));
    propose(&mut leader, b"tag".to_vec(), b"data".to_vec()).expect("it leads");
    let mut messages = round(&mut leader);
    let appends = messages.len();
    assert!(appends > 0);
    let state = |leader: &raft::RawNode<_>, id| leader.raft.prs().get(id).expect("a voter").state;
    assert_eq!(state(&leader, 2), ProgressState::Replicate);

    let acks = [7, 8, 9].map(|index| Message { from: 1, to: 2, ..ack(index) });
    assert_eq!(send(&mut leader, &transport, acks.to_vec()), Ok(Sent { accepted: 1, dropped: 0 }));

    let kind =
        |kind: MessageType, to| Message { msg_type: kind as _, to, from: 1, term: 3, ..Message::default() };
    #[cfg(feature = "raft-rs")]
    let (append, reason) = {
        let strange = Entry { entry_type: 9, index: 1, term: 1, ..Entry::default() };
        (Message { entries: vec![strange], ..kind(MessageType::MsgAppend, 2) }, Refused::EntryType(9))
    };
    #[cfg(not(feature = "raft-rs"))]
    let (append, reason) = {
        let entries = vec![Entry { index: 1, term: 1, ..Entry::default() }].into();
        (
            Message { entries, request_snapshot: 1, ..kind(MessageType::MsgAppend, 2) },
            Refused::RequestSnapshot,
        )
    };
    messages.insert(0, append);
    messages.push(Message { priority: 1, ..kind(MessageType::MsgRequestVote, 3) });
    let error = send(&mut leader, &transport, messages).expect_err("two of them cannot be sent");
    assert_eq!((error.refused, error.first), (2, reason));
    assert_eq!(error.sent, Sent { accepted: appends, dropped: 0 });
    assert_eq!(state(&leader, 2), ProgressState::Probe);

    leader.raft.mut_prs().get_mut(3).expect("a voter").become_snapshot(5);
    let mut snapshot = Message { request_snapshot: 5, ..kind(MessageType::MsgSnapshot, 3) };
    snapshot.mut_snapshot().mut_metadata().mut_conf_state().voters = vec![1, 2, 3];
    let error = send(&mut leader, &transport, vec![snapshot]).expect_err("it cannot be sent");
    assert_eq!((error.refused, error.first), (1, Refused::RequestSnapshot));
    assert_eq!(state(&leader, 3), ProgressState::Probe);

    leader.raft.mut_prs().get_mut(3).expect("a voter").become_snapshot(5);
    let mut snapshot = kind(MessageType::MsgSnapshot, 3);
    snapshot.mut_snapshot().mut_metadata().mut_conf_state().voters = vec![1, 2];
    let error = send(&mut leader, &transport, vec![snapshot]).expect_err("it was made before member 3");
    assert_eq!((error.refused, error.first), (1, Refused::Receiver(3)));
    assert_eq!(state(&leader, 3), ProgressState::Probe);
    assert!(transport.stop().wait(Duration::from_secs(30)));
}
