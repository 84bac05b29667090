//! A `Member` on `MemStorage`. A test changes what it does by [`Hooks`], and delivers its messages.

use std::mem;

use raft::eraftpb::{Entry, EntryType, HardState, Message, MessageType, Snapshot};
use raft::storage::MemStorage;
use raft::{RawNode, ReadState, SoftState};
#[cfg(feature = "io")]
use raftring::metrics::MemberMetrics;
use raftring::raft_rs::{
    Mail, Member, Saves, StepError, apply_conf_change, from_raft_rs, receive, round, tick,
};
use raftring::raftpb;

/// Stands for a full disk.
pub(crate) const FULL: StepError = StepError::Raft(raft::Error::Store(raft::StorageError::Unavailable));

pub(crate) struct Replica<H = ()> {
    pub(crate) node: RawNode<MemStorage>,
    pub(crate) hooks: H,
    pub(crate) sent: Vec<Message>,
    /// The state machine: the data of all applied entries that have some.
    pub(crate) writes: Vec<Vec<u8>>,
    pub(crate) saves: Option<Saves>,
    /// The result of `Member::saved`.
    pub(crate) saved: u64,
}

/// Each is called by the method of `Member` with a similar name.
pub(crate) trait Hooks: Sized {
    fn send(replica: &mut Replica<Self>, messages: Vec<Message>) {
        replica.sent.extend(messages);
    }

    fn before_save(&mut self, _entries: &[Entry], _sync: bool) -> Result<(), StepError> {
        Ok(())
    }

    fn before_apply(&mut self, _: &Entry) {}

    fn ticked(_: &mut Replica<Self>) -> Result<(), StepError> {
        Ok(())
    }

    fn read_confirmed(&mut self) -> Result<(), StepError> {
        Ok(())
    }

    fn leadership_changed(_: &mut Replica<Self>, _: &SoftState) {}

    fn peer_refused(_: &mut Replica<Self>, _peer: u64) {}

    fn applied_index(&self) -> Option<u64> {
        None
    }

    #[cfg(feature = "io")]
    fn metrics(&self) -> Option<&MemberMetrics> {
        None
    }
}

impl Hooks for () {}

impl<H: Hooks> Replica<H> {
    pub(crate) const fn new(node: RawNode<MemStorage>, hooks: H) -> Self {
        Self { node, hooks, sent: Vec::new(), writes: Vec::new(), saves: None, saved: 0 }
    }

    /// Runs all rounds, and returns what the member has sent since the last call.
    pub(crate) fn rounds(&mut self) -> Vec<Message> {
        while self.node.has_ready() {
            round(self).expect("no error");
        }
        mem::take(&mut self.sent)
    }

    pub(crate) fn receive(&mut self, message: raftpb::Message) {
        let mut mail = Mail::<()>::default();
        mail.messages.push(message);
        receive(self, &mut mail).expect("no error");
    }

    /// The voters, and the voters that a joint change replaces.
    pub(crate) fn voters(&self) -> [Vec<u64>; 2] {
        let members = self.node.raft.prs().conf().to_conf_state();
        let mut voters = [members.voters, members.voters_outgoing];
        voters.iter_mut().for_each(|ids| ids.sort_unstable());
        voters
    }

    /// The state machine and the membership at the applied index.
    fn snapshot(&self) -> Snapshot {
        let raft = &self.node.raft;
        let mut snapshot = Snapshot { data: self.writes.join(&b'\n').into(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        metadata.index = raft.raft_log.applied;
        metadata.term = raft.raft_log.term(metadata.index).expect("it is in the log");
        metadata.set_conf_state(raft.prs().conf().to_conf_state());
        snapshot
    }
}

impl<H: Hooks> Member for Replica<H> {
    type Storage = MemStorage;
    type Error = StepError;

    fn node(&mut self) -> &mut RawNode<MemStorage> {
        &mut self.node
    }

    fn send(&mut self, mut messages: Vec<Message>) {
        for message in messages.iter_mut().filter(|it| it.get_msg_type() == MessageType::MsgSnapshot) {
            message.set_snapshot(self.snapshot());
        }
        H::send(self, messages);
    }

    fn install(&mut self, snapshot: &Snapshot, _: Option<&HardState>) -> Result<(), StepError> {
        let writes = snapshot.data.split(|byte| *byte == b'\n');
        self.writes = writes.filter(|data| !data.is_empty()).map(Vec::from).collect();
        self.node.store().wl().apply_snapshot(snapshot.clone()).map_err(StepError::Raft)
    }

    fn save(&mut self, entries: &[Entry], state: Option<&HardState>, sync: bool) -> Result<(), StepError> {
        self.hooks.before_save(entries, sync)?;
        let mut log = self.node.store().wl();
        state.into_iter().for_each(|state| log.set_hardstate(state.clone()));
        log.append(entries).map_err(StepError::Raft)
    }

    fn saves(&mut self) -> Option<&mut Saves> {
        self.saves.as_mut()
    }

    fn saved(&mut self, _: bool) -> Result<u64, StepError> {
        Ok(self.saved)
    }

    fn committed(&mut self, index: u64) {
        self.node.store().wl().mut_hard_state().commit = index;
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), StepError> {
        for entry in entries {
            self.hooks.before_apply(&entry);
            if entry.get_entry_type() != EntryType::EntryNormal {
                let members = apply_conf_change(&mut self.node, &entry)?;
                self.node.store().wl().set_conf_state(members);
            } else if !entry.data.is_empty() {
                self.writes.push(entry.data.into());
            }
        }
        Ok(())
    }

    fn applied_index(&self) -> Option<u64> {
        self.hooks.applied_index()
    }

    fn try_ticked(&mut self) -> Result<(), StepError> {
        H::ticked(self)
    }

    fn try_read_confirmed(&mut self, _: ReadState) -> Result<(), StepError> {
        self.hooks.read_confirmed()
    }

    fn leadership_changed(&mut self, state: &SoftState) {
        H::leadership_changed(self, state);
    }

    fn peer_refused(&mut self, peer: u64) {
        H::peer_refused(self, peer);
    }

    #[cfg(feature = "io")]
    fn metrics(&self) -> Option<&MemberMetrics> {
        self.hooks.metrics()
    }
}

/// Converts a message for the wire.
pub(crate) fn converted(message: Message) -> raftpb::Message {
    from_raft_rs(message).expect("etcd has such a message")
}

/// Passes a message to its receiver, if that is one of `all`.
pub(crate) fn deliver<H: Hooks>(all: &mut [Replica<H>], message: raftpb::Message) {
    if let Some(receiver) = all.iter_mut().find(|replica| replica.node.raft.id == message.to()) {
        receiver.receive(message);
    }
}

/// Delivers these messages, and all that follow.
pub(crate) fn settle<H: Hooks>(all: &mut [Replica<H>], mut messages: Vec<Message>) {
    loop {
        messages.extend(all.iter_mut().flat_map(Replica::rounds));
        if messages.is_empty() {
            return;
        }
        messages.drain(..).for_each(|message| deliver(all, converted(message)));
    }
}

pub(crate) fn tick_all<H: Hooks>(all: &mut [Replica<H>]) {
    all.iter_mut().try_for_each(tick).expect("no error");
    settle(all, Vec::new());
}
