//! The callbacks that the transport calls on its cores: everything is passed to the raft loop or logged.

use std::sync::Arc;

use raftring::raftpb::{Message, MessageType};
use raftring::{
    Answer, DialError, DialRefusal, Direction, Event, Level, LogLine, LogObserver, MemberId, Observer,
    Origin, Raft, Reply, Request, Routes, SinkError, SnapshotFolder, SnapshotSink, SnapshotStatus,
};

use crate::duplicates::Duplicates;
use crate::etcd::peer;
use crate::inbox::{Inbox, Task};
use crate::logging;
use crate::tls::peer_problem;

pub(crate) struct Callbacks {
    inbox: Arc<Inbox>,
    /// Where received snapshots are stored.
    received: SnapshotFolder,
    log: LogObserver<fn(&LogLine<'_>)>,
    duplicates: Duplicates,
}

impl Callbacks {
    pub(crate) fn new(inbox: Arc<Inbox>, received: SnapshotFolder) -> Self {
        Self {
            inbox,
            received,
            log: LogObserver::new(Level::Info, write_line),
            duplicates: Duplicates::default(),
        }
    }
}

fn write_line(line: &LogLine<'_>) {
    let text = line.event.to_string();
    if line.level <= Level::Warn { logging::warn(text) } else { logging::info(text) }
}

impl Raft for Callbacks {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        self.inbox.process(origin, messages);
    }

    fn is_id_removed(&self, id: MemberId) -> bool {
        self.inbox.is_id_removed(id)
    }

    fn report_unreachable(&self, id: MemberId) {
        self.inbox.report_unreachable(id);
    }

    fn report_snapshot(&self, id: MemberId, status: SnapshotStatus) {
        self.inbox.report_snapshot(id, status);
    }

    fn snapshot_sink(&self, snapshot: &Message) -> Result<Box<dyn SnapshotSink>, SinkError> {
        if !snapshot.is(MessageType::MsgSnap) {
            return Err(SinkError::Failed("it is no snapshot".to_owned()));
        }
        Ok(Box::new(self.received.sink(snapshot.snapshot_index())?))
    }
}

impl Observer for Callbacks {
    fn event(&self, event: &Event) {
        match event {
            Event::TlsReloaded { error: None } => {
                logging::info("the certificates for members were reloaded");
            }
            Event::TlsReloaded { error: Some(error) } => {
                logging::warn(format!(
                    "the old certificates for members stay in use: {}",
                    peer_problem(error)
                ));
            }
            event => self.log.event(event),
        }
        self.duplicates.observe(event);
        match event {
            Event::MemberRemoved { .. } => self.inbox.push_report(Task::Removed),
            Event::DialFailed { peer, error: DialError::Refused(DialRefusal::DuplicateId), .. } => {
                self.inbox.push_report(Task::Refused(peer.0))
            }
            Event::StreamUp { peer, direction: Direction::Reader, .. } => {
                self.inbox.push_report(Task::Accepted(peer.0))
            }
            _ => {}
        }
    }
}

impl Routes for Callbacks {
    fn serve(&self, request: Request, reply: Reply) {
        let question = match peer::read(&request) {
            Ok(question) => question,
            Err(answer) => return reply.answer(answer),
        };
        if let Err(Task::Peer(_, reply)) = self.inbox.push(Task::Peer(question, reply), 0) {
            let cause = if self.inbox.is_closed() {
                "this member ends\n"
            } else {
                "too many requests wait already\n"
            };
            let refusal = Answer::new(503, "text/plain; charset=utf-8", cause);
            reply.answer(refusal.unwrap_or_else(|_| Answer::not_found()));
        }
    }
}
