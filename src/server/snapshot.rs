//! Serves `POST /raft/snapshot`: reads the message, persists the database in the application's sink, then
//! passes the message to raft, or the file to the engine ("Snapshots: the receiver" in [the protocol](crate::manual::protocol)).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::endpoint::Endpoint;
use super::serve::{Response, Served, member_of};
use crate::data_path::shared::groups::OpenGroup;
use crate::event::{Event, RejectReason};
use crate::id::MemberId;
use crate::metrics::PeerMetrics;
use crate::proto::codec::screen;
use crate::proto::handshake::{Refusal, write_snapshot_offset};
use crate::proto::http::head::RequestHead;
use crate::proto::snapshot::{
    Checksum, ENGINE_TAKES_NO_SNAPSHOTS, FileRefusal, Hasher, NoSlot, SinkFailure, SnapshotIdentity,
    SnapshotReceiver, SnapshotStep, parse_offset,
};
use crate::raft::{Origin, Raft, Via};
use crate::raftpb::{ClassCounts, Message, MessageType};
use crate::runtime::clock::now_unix_s;
use crate::snapshot::{SinkError, SnapshotFolder, SnapshotSink};
use crate::transfer::{
    Ended, OwnedFile, PART_BYTES_MIN, PartialSnapshot, Receiving, Slot, SlotKind, StallTimeout, WriteBehind,
};

type OpenedSink = Result<Box<dyn SnapshotSink>, SinkError>;

const UNKNOWN_SENDER: MemberId = MemberId(0);

/// Time limit for looking up the names of a member, whose request needs a prompt response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

impl Served<'_> {
    /// Receives one snapshot, whose request may have announced the checksum of its database. The connection is closed afterwards.
    pub(super) async fn snapshot(
        &mut self,
        request: &RequestHead<'_>,
        checksum: Option<Checksum>,
    ) -> Result<Response, Refusal> {
        self.complete_handshake();
        // The kernel must not close the connection before the stall timeout.
        let _ = self.conn.set_user_timeout(self.endpoint.shared.config.snapshot_stall_timeout);
        self.take_snapshot(request, checksum).await?;
        Ok(self.no_content(request, false))
    }

    /// Responds with how many bytes of an interrupted snapshot are kept.
    pub(super) fn partial(&self, request: &RequestHead<'_>) -> Result<Response, Refusal> {
        let identity = request.headers.snapshot.and_then(SnapshotIdentity::parse);
        let (from, identity) = member_of(request).zip(identity).ok_or(Refusal::NotFound)?;
        let shared = &self.endpoint.shared;
        let offset = shared.incoming.offset_of(from, identity);
        let mut head = Vec::with_capacity(256);
        write_snapshot_offset(
            &mut head,
            &shared.own.load_full(),
            request.version_minor,
            offset,
            now_unix_s(),
        );
        Ok(Response { head, body: Bytes::new(), keep_alive: false })
    }

    async fn take_snapshot(
        &mut self,
        request: &RequestHead<'_>,
        checksum: Option<Checksum>,
    ) -> Result<(), Refusal> {
        let endpoint = self.endpoint;
        let began = Instant::now();
        let config = &endpoint.shared.config;
        let admitted = match announced(request, config.snapshot_bytes_max) {
            Ok(part) => self.enter(request).await.map(|slots| (part, slots)).map_err(|_| Refusal::Busy),
            Err(refusal) => Err(refusal),
        };
        let ((identity, offset), _slots) = admitted.inspect_err(|_| {
            // The sender is not known yet.
            endpoint.shared.metrics.unknown_sender().snapshot_receive_failures.add(1);
        })?;
        let timeout = config.snapshot_stall_timeout;
        let body = self.incoming_body(request, timeout, timeout);
        let mut receiver = SnapshotReceiver::new(body, config.snapshot_bytes_max - offset);
        let (mut message, bytes) = match self.next_step(&mut receiver).await {
            Ok(SnapshotStep::Message(message, bytes)) => (*message, bytes),
            // The message must come first.
            Ok(_) => return Err(Refusal::SnapshotType),
            Err(refusal) => {
                if matches!(refusal, Refusal::SnapshotMessage(_)) {
                    endpoint.shared.metrics.address().received_failures.add(1);
                }
                endpoint.shared.metrics.id_zero().snapshot_receive_failures.add(1);
                return Err(refusal);
            }
        };
        let metrics = endpoint.shared.metrics.of(MemberId(message.from()));
        metrics.received_bytes.add(bytes as u64);
        let admitted = self.admit_sender(request, &message).await;
        let addressed = admitted.and_then(|sender| Ok((sender, endpoint.recipient(&mut message)?)));
        let (peer, recipient) = addressed.inspect_err(|_| {
            metrics.snapshot_receive_failures.add(1);
        })?;
        if message.is_head_of_file() {
            receiver.expect_file(offset);
        } else if !message.is(MessageType::MsgSnap) {
            metrics.snapshot_receive_failures.add(1);
            return Err(Refusal::SnapshotType);
        }
        metrics.snapshot_receive_inflights.add(1);
        let index = message.snapshot_index();
        let size = identity.map(|identity| identity.size());
        let receiving = Receiving { peer, index, size, bytes: AtomicU64::new(offset) };
        let receiving = endpoint.shared.incoming.begin(receiving);
        endpoint.emit(&Event::SnapshotReceiveBegan { peer, index, offset });
        let refusal = Some(Refusal::SnapshotProcess("the application panicked".to_owned()));
        let part_identity =
            checksum.zip(identity).map(|(checksum, identity)| checksum.identify_part(identity));
        let mut receipt = Receipt {
            endpoint,
            recipient,
            metrics,
            receiving,
            checksum,
            part_identity,
            offset,
            began,
            refusal,
        };
        let result = self.take_database(request, &mut receiver, &receipt, message).await;
        receipt.refusal = result.as_ref().err().cloned();
        result
    }

    /// Reserves a slot for an incoming snapshot. If there is none, the host names in the member's URLs are
    /// resolved again: the member may be connecting from a new address of these names.
    async fn enter(&self, request: &RequestHead<'_>) -> Result<(Slot, Option<Slot>), NoSlot> {
        let refused = match self.try_enter(request) {
            Ok(slots) => return Ok(slots),
            Err(refused) => refused,
        };
        let peer = member_of(request).and_then(|id| self.endpoint.shared.peer(id)).ok_or(refused)?;
        let urls = peer.picker.lock().urls().clone();
        let resolver = self.endpoint.cores.resolver();
        let names = urls.as_slice().iter().filter(|url| url.port().is_some());
        let requests: Vec<_> = names.map(|url| resolver.request(url.host())).collect();
        let look_up = async {
            for request in requests {
                let _ = request.receive().await;
            }
        };
        self.endpoint.core.within(LOOKUP_TIMEOUT, look_up).await;
        self.try_enter(request)
    }

    /// Any client can claim to be a member and send slowly for hours. So all clients that do not connect from
    /// a member's address share one slot.
    fn try_enter(&self, request: &RequestHead<'_>) -> Result<(Slot, Option<Slot>), NoSlot> {
        let shared = &self.endpoint.shared;
        let snapshots = self.endpoint.cores.snapshots();
        let address = self.conn.remote.ip();
        let resolver = self.endpoint.cores.resolver();
        let is_peer =
            |&id: &MemberId| shared.peer(id).is_some() && shared.is_member_address(address, resolver);
        let enter = |kind, sender| snapshots.enter(kind, self.endpoint.key(), sender);
        match member_of(request).filter(is_peer) {
            Some(member) => Ok((enter(SlotKind::Receive, member)?, None)),
            None => {
                let as_unknown = enter(SlotKind::ReceiveFromUnknown, UNKNOWN_SENDER)?;
                Ok((enter(SlotKind::Receive, UNKNOWN_SENDER)?, Some(as_unknown)))
            }
        }
    }

    async fn take_database(
        &mut self,
        request: &RequestHead<'_>,
        receiver: &mut SnapshotReceiver,
        receipt: &Receipt<'_>,
        message: Message,
    ) -> Result<(), Refusal> {
        let endpoint = self.endpoint;
        let sender = receipt.receiving.peer;
        if let Recipient::Raft { raft, group } = &receipt.recipient {
            endpoint.screen_snapshot(&message, sender, &**raft, group.as_deref())?;
        }
        let over = || endpoint.is_stopping();
        let timeout = StallTimeout {
            core: &endpoint.core,
            waits: &endpoint.waits,
            over: &over,
            stall_timeout: endpoint.shared.config.snapshot_stall_timeout,
        };
        let mut target = receipt.open(&message, &timeout).await?;
        receiver.body.handle_own_wait(Instant::now());
        match self.fill(receiver, receipt, &mut target, &timeout).await {
            Ok(()) if receipt.checksum.is_some_and(|announced| announced != target.hasher.checksum()) => {
                return Err(FileRefusal::Damaged.response());
            }
            Ok(()) => saved(timeout.unless_over(target.behind.commit()).await)?,
            Err(refusal) => {
                if receiver.body.is_cut() && !over() {
                    receipt.keep(target, &message, &timeout).await;
                } else if refusal == Refusal::SnapshotSpace {
                    drop(endpoint.shared.incoming.take_all());
                }
                return Err(refusal);
            }
        }
        receipt.metrics.received_bytes.add(receipt.bytes());
        // The sender may have been displaced during the transfer.
        self.admit_process(request).await?;
        let Recipient::Raft { raft, .. } = &receipt.recipient else {
            let file = target.file.ok_or(Refusal::SnapshotOffset)?;
            return self.deliver_file(&message, file, receipt.offset + receipt.bytes()).await;
        };
        let origin = Origin { peer: sender, via: Via::Snapshot, proposals: false };
        let mut batch = vec![message];
        raft.process(origin, &mut batch);
        if batch.is_empty() {
            Ok(())
        } else {
            Err(Refusal::SnapshotProcess("the application did not accept it".to_owned()))
        }
    }

    /// Reads the database and writes it to the sink. The slower of socket and sink determines the speed.
    async fn fill(
        &mut self,
        receiver: &mut SnapshotReceiver,
        receipt: &Receipt<'_>,
        target: &mut Target,
        timeout: &StallTimeout<'_>,
    ) -> Result<(), Refusal> {
        loop {
            match self.next_step(receiver).await? {
                SnapshotStep::Piece(piece) => {
                    if let Recipient::Engine(_) = receipt.recipient {
                        self.endpoint.check_is_peer(receipt.receiving.peer)?;
                    }
                    receipt.receiving.bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
                    target.hasher.update(&piece);
                    if saved(timeout.limit(target.behind.put(piece)).await)? {
                        receiver.body.handle_own_wait(Instant::now());
                    }
                }
                SnapshotStep::End => break,
                SnapshotStep::Message(..) | SnapshotStep::NeedsMore => {}
            }
        }
        let bytes = receipt.receiving.bytes.load(Ordering::Relaxed);
        match receipt.receiving.size {
            Some(size) if size != bytes => {
                Err(Refusal::SnapshotSave(format!("{bytes} of {size} bytes arrived")))
            }
            _ => Ok(()),
        }
    }

    async fn next_step(&mut self, receiver: &mut SnapshotReceiver) -> Result<SnapshotStep, Refusal> {
        loop {
            match receiver.poll()? {
                SnapshotStep::NeedsMore => {}
                step => return Ok(step),
            }
            self.read_more(&mut receiver.body).await;
        }
    }
}

fn announced(request: &RequestHead<'_>, bytes_max: u64) -> Result<(Option<SnapshotIdentity>, u64), Refusal> {
    let identity = request.headers.snapshot.and_then(SnapshotIdentity::parse);
    let size = identity.map_or(0, |identity| identity.size());
    if size > bytes_max {
        return Err(Refusal::SnapshotTooLarge);
    }
    match request.headers.snapshot_offset.map(parse_offset) {
        None => Ok((identity, 0)),
        Some(Some(offset)) if offset <= size => Ok((identity, offset)),
        Some(_) => Err(Refusal::SnapshotOffset),
    }
}

#[derive(Clone)]
enum Recipient {
    /// The transport's own raft, or a group's raft.
    Raft { raft: Arc<dyn Raft>, group: Option<Arc<OpenGroup>> },
    /// An engine, with the folder for its files.
    Engine(SnapshotFolder),
}

impl Endpoint {
    /// Finds the recipient, and unwraps the message if it belongs to a group.
    fn recipient(&self, message: &mut Message) -> Result<Recipient, Refusal> {
        let shared = &self.shared;
        if message.is_head_of_file() {
            return self.admit_file(message).map(Recipient::Engine);
        }
        let Some((id, of_replica)) = message.take_from_group() else {
            let raft = shared
                .application
                .raft()
                .ok_or_else(|| Refusal::SnapshotProcess(ENGINE_TAKES_NO_SNAPSHOTS.to_owned()))?;
            return Ok(Recipient::Raft { raft: Arc::clone(raft), group: None });
        };
        if of_replica.is_head_of_file() {
            return Err(Refusal::SnapshotType);
        }
        *message = of_replica;
        let Some(group) = shared.groups.get(id) else {
            shared.application.raft().inspect(|raft| raft.unknown_group(id, message));
            return Err(Refusal::SnapshotProcess(format!("group {} is not open", id.0)));
        };
        Ok(Recipient::Raft { raft: Arc::clone(&group.raft), group: Some(group) })
    }

    /// Raft would refuse these messages too, but only after gigabytes were written.
    fn screen_snapshot(
        &self,
        message: &Message,
        sender: MemberId,
        raft: &dyn Raft,
        group: Option<&OpenGroup>,
    ) -> Result<(), Refusal> {
        let config = &self.shared.config;
        let screened = match group {
            Some(group) => group.screen(message, sender, config),
            None => screen(message, config.id, sender),
        };
        if let Err(implausible) = screened {
            let reason = RejectReason::Implausible(implausible);
            self.report_rejected(sender, ClassCounts::of(message.class(), 1), reason);
            return Err(Refusal::SnapshotProcess(implausible.to_string()));
        }
        if raft.is_id_removed(MemberId(message.from())) {
            return Err(Refusal::SnapshotProcess("cannot process message from removed member".to_owned()));
        }
        Ok(())
    }
}

/// Where the pieces of a database go.
struct Target {
    behind: WriteBehind,
    /// Has hashed all pieces, also those before an interruption.
    hasher: Hasher,
    /// What the sink writes, if this is the file of an engine.
    file: Option<OwnedFile>,
}

/// One incoming snapshot, whose outcome is reported when this is dropped.
struct Receipt<'a> {
    endpoint: &'a Endpoint,
    recipient: Recipient,
    metrics: Arc<PeerMetrics>,
    receiving: Arc<Receiving>,
    checksum: Option<Checksum>,
    /// `None` if the transfer cannot resume. Without a checksum nothing would prove that its parts belong together.
    part_identity: Option<SnapshotIdentity>,
    /// Where a resumed transfer began.
    offset: u64,
    began: Instant,
    /// `None` if the transfer succeeds.
    refusal: Option<Refusal>,
}

impl Receipt<'_> {
    /// Opens a new sink of the application, or reuses the sink of an interrupted transfer if the sender
    /// resumes at exactly its offset.
    async fn open(&self, message: &Message, timeout: &StallTimeout<'_>) -> Result<Target, Refusal> {
        let shared = &self.endpoint.shared;
        let part = shared.incoming.take(self.receiving.peer);
        if self.offset > 0 {
            let is_the_same = |part: &PartialSnapshot| {
                (Some(part.identity), part.bytes) == (self.part_identity, self.offset)
                    && (part.index, part.term) == (message.snapshot_index(), message.snapshot_term())
            };
            let part = part.filter(is_the_same).ok_or(Refusal::SnapshotOffset)?;
            return Ok(Target {
                behind: WriteBehind::resume(part.sink),
                hasher: part.hasher,
                file: part.file,
            });
        }
        if let Some(part) = part {
            let _ = timeout.limit(part.remove()).await;
        }
        let opened = self.open_new(message, timeout).await;
        if opened.as_ref().err() != Some(&Refusal::SnapshotSpace) {
            return opened;
        }
        // The part of a dead leader must not keep out the snapshot of its successor.
        let others = shared.incoming.take_all();
        if others.is_empty() {
            return opened;
        }
        for part in others {
            let _ = timeout.limit(part.remove()).await;
        }
        self.open_new(message, timeout).await
    }

    async fn open_new(&self, message: &Message, timeout: &StallTimeout<'_>) -> Result<Target, Refusal> {
        let shared = &self.endpoint.shared;
        let helpers = self.endpoint.cores.snapshots().helpers(shared.config.snapshot_low_priority);
        let mut file = None;
        let make: Box<dyn FnOnce() -> OpenedSink + Send> = match self.recipient.clone() {
            Recipient::Raft { group: Some(_), .. } if self.receiving.size == Some(0) => {
                Box::new(|| Ok(Box::new(NoDatabase)))
            }
            Recipient::Raft { raft, .. } => {
                let message = message.clone();
                Box::new(move || raft.snapshot_sink(&message))
            }
            Recipient::Engine(folder) => {
                let (name, size) = (Arc::new(folder.name_file()), message.index());
                file = Some(OwnedFile::new(Arc::clone(&helpers), &name));
                Box::new(move || Ok(Box::new(folder.sink_of_file(name, size)?)))
            }
        };
        let opened = saved(timeout.limit(WriteBehind::open(helpers, make)).await);
        let behind = opened.map_err(SinkFailure::mark_not_opened)?;
        Ok(Target { behind, hasher: Hasher::default(), file })
    }

    /// Keeps the received part, so that the sender can resume the transfer.
    async fn keep(&self, target: Target, message: &Message, timeout: &StallTimeout<'_>) {
        let Target { behind, hasher, file } = target;
        let from = self.receiving.peer;
        let bytes = self.receiving.bytes.load(Ordering::Relaxed);
        let time = self.endpoint.shared.config.snapshot_resume_time;
        if bytes >= PART_BYTES_MIN
            && !time.is_zero()
            && let Some(identity) = self.part_identity
            && let Ok(Ok(sink)) = timeout.limit(behind.park()).await
            && !self.endpoint.is_stopping()
        {
            let index = message.snapshot_index();
            let term = message.snapshot_term();
            let until = Instant::now() + time;
            let part = PartialSnapshot { from, index, term, identity, sink, hasher, file, bytes, until };
            self.endpoint.shared.incoming.keep(part);
        }
    }

    fn bytes(&self) -> u64 {
        self.receiving.bytes.load(Ordering::Relaxed) - self.offset
    }
}

impl Drop for Receipt<'_> {
    fn drop(&mut self) {
        if self.refusal.is_none() {
            self.metrics.snapshot_receive_success.add(1);
            self.metrics.snapshot_receive_seconds.observe(self.began.elapsed());
        } else {
            self.metrics.snapshot_receive_failures.add(1);
        }
        self.metrics.snapshot_receive_inflights.add(-1);
        self.endpoint.shared.incoming.end(&self.receiving);
        self.endpoint.emit(&Event::SnapshotReceiveEnded {
            peer: self.receiving.peer,
            index: self.receiving.index,
            bytes: self.bytes(),
            refusal: self.refusal.take(),
        });
    }
}

/// The message of a group's snapshot has the whole state of the replica.
struct NoDatabase;

impl SnapshotSink for NoDatabase {
    fn write(&mut self, _: &[u8]) -> Result<(), SinkError> {
        Err(SinkError::Failed("more bytes than announced".to_owned()))
    }

    fn commit(self: Box<Self>) -> Result<(), SinkError> {
        Ok(())
    }
}

fn saved<T>(result: Result<Result<T, SinkError>, Ended>) -> Result<T, Refusal> {
    let failure = match result {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(SinkError::Space)) => return Err(Refusal::SnapshotSpace),
        Ok(Err(error)) => error.to_string(),
        Err(Ended::Stalled) => "the disk made no progress".to_owned(),
        Err(Ended::Over) => "the transport was stopped".to_owned(),
    };
    Err(Refusal::SnapshotSave(failure))
}
