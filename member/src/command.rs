//! What the entries of the log contain, and how commands travel to the leader.

use std::ops::Range;
use std::sync::mpsc::Sender;

use bytes::{Buf, BufMut, Bytes};
use prost::Message as _;

use crate::gap::INDEX_MAX;
use crate::node::Decided;
use crate::pending::Reply;
use crate::protocol::PROTOCOL;
use crate::verdict::Verdict;
use crate::{ClientId, Error, Failure, pack, url};

/// The size of one write.
pub const WRITE_BYTES_MAX: usize = 8 << 20;

/// A batch ends with the command that reaches one of these.
pub(crate) const BATCH_COMMANDS_MAX: usize = 1_024;
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// Limits a whole batch, with 128 bytes for the other fields of each command.
pub(crate) const REQUEST_BYTES_MAX: usize = BATCH_BYTES_MAX + WRITE_BYTES_MAX + 128 * BATCH_COMMANDS_MAX;

/// The first byte of a batch.
const BATCH_FORMAT: u8 = 1;

#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum Kind {
    /// Never written, so that no command is empty like the first entry of a leader.
    Invalid = 0,
    Write = 1,
    WriteOnce = 2,
    NewClient = 3,
    Allow = 4,
    /// Its `number` is a [`Verdict`].
    Remove = 5,
    /// From here on the cluster uses the protocol in `number`, which all its members speak.
    Upgrade = 6,
    /// As many writes as `number` says: see [`pack`]. Needs protocol 2.
    Pack = 7,
    /// Skips as many indexes as `number` says: see [`gap`](crate::gap). Other members get a later snapshot, and never this entry.
    Gap = 8,
}

/// The data of an entry. A member stops at a kind that it does not know, so a new meaning needs a new kind.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Command {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    /// A write, or a URL.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) data: Bytes,
    /// The leader's clock, in microseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub(crate) time: u64,
    /// Who waits for it: a member, which of its starts, and which call of that start.
    #[prost(fixed64, tag = "4")]
    pub(crate) member: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) start: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) call: u64,
    /// The client of a `WriteOnce`.
    #[prost(uint64, tag = "7")]
    pub(crate) client: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) number: u64,
}

impl Command {
    pub(crate) fn new(kind: Kind, data: impl Into<Bytes>) -> Self {
        Self { kind: kind as i32, data: data.into(), ..Self::default() }
    }

    /// Reads the data of the entry at `index`.
    pub(crate) fn read(index: u64, data: Bytes) -> Result<Self, Failure> {
        Self::decode(data)
            .ok()
            .filter(Self::is_valid)
            .ok_or_else(|| Failure::Format(format!("entry {index}")))
    }

    pub(crate) fn url(&self) -> &str {
        str::from_utf8(&self.data).unwrap_or_default()
    }

    pub(crate) fn is_about_members(&self) -> bool {
        matches!(self.kind(), Kind::Allow | Kind::Remove | Kind::Upgrade)
    }

    /// How many calls it has, and how many indexes it takes.
    pub(crate) fn count(&self) -> u64 {
        if matches!(self.kind(), Kind::Pack | Kind::Gap) { self.number } else { 1 }
    }

    pub(crate) fn calls(&self) -> Range<u64> {
        self.call..self.call.saturating_add(self.count())
    }

    fn is_valid(&self) -> bool {
        self.data.len() <= WRITE_BYTES_MAX
            && match self.kind() {
                Kind::Invalid => false,
                Kind::Upgrade => self.number <= PROTOCOL.into(),
                Kind::Pack => pack::is_valid(self),
                Kind::Gap => (1..INDEX_MAX).contains(&self.number),
                _ => true,
            }
    }

    /// False for what only a leader or a restore writes.
    fn may_be_forwarded(&self) -> bool {
        match self.kind() {
            Kind::Upgrade | Kind::Gap => false,
            Kind::Allow => url::is_normal(self.url()),
            Kind::Remove => url::is_normal(self.url()) && Verdict::of(self).is_some_and(Verdict::is_request),
            _ => true,
        }
    }
}

/// The caller that waits for a command.
pub(crate) enum Caller<A> {
    Write(Reply<A>),
    NewClient(Reply<ClientId>),
    Members(Reply<()>),
    /// One request of a call that the node repeats.
    Removal(Sender<Result<Decided, Error>>),
}

impl<A> Caller<A> {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Write(reply) => reply.send(Err(error)),
            Self::NewClient(reply) => reply.send(Err(error)),
            Self::Members(reply) => reply.send(Err(error)),
            Self::Removal(call) => _ = call.send(Err(error)),
        }
    }
}

/// Orders the batches of one member.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct BatchId {
    /// Only the leader of this term takes it.
    pub(crate) term: u64,
    pub(crate) start: u64,
    pub(crate) number: u64,
}

/// Commands on their way to the leader.
#[derive(Debug, PartialEq)]
pub(crate) struct Batch {
    pub(crate) id: BatchId,
    pub(crate) commands: Vec<Command>,
}

impl Batch {
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = vec![BATCH_FORMAT];
        [self.id.term, self.id.start, self.id.number].into_iter().for_each(|number| body.put_u64_le(number));
        self.commands.iter().for_each(|command| body.extend(command.encode_length_delimited_to_vec()));
        body.into()
    }

    /// Returns `None` unless every member can apply all its commands.
    pub(crate) fn decode(mut body: Bytes) -> Option<Self> {
        if body.len() > REQUEST_BYTES_MAX || body.try_get_u8().ok()? != BATCH_FORMAT {
            return None;
        }
        let mut number = || body.try_get_u64_le().ok();
        let id = BatchId { term: number()?, start: number()?, number: number()? };
        let mut commands = Vec::new();
        while body.has_remaining() && commands.len() < BATCH_COMMANDS_MAX {
            let command = Command::decode_length_delimited(&mut body).ok().filter(Command::is_valid)?;
            commands.push(Some(command).filter(Command::may_be_forwarded)?);
        }
        body.is_empty().then_some(Self { id, commands })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(commands: Vec<Command>) -> Batch {
        Batch { id: BatchId { term: 1, start: 2, number: 3 }, commands }
    }

    #[test]
    fn a_batch_is_read_as_it_was_written_and_no_change_of_it_panics() {
        let batch = batch(vec![Command::new(Kind::Write, ""), Command::new(Kind::Allow, "http://a:1")]);
        let body = batch.encode();
        assert_eq!(Batch::decode(body.clone()), Some(batch));
        for (at, byte) in (0..body.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = body.to_vec();
            changed[at] = byte;
            for decoded in [changed.into(), body.slice(..at)].into_iter().filter_map(Batch::decode) {
                assert!(decoded.commands.iter().all(Command::is_valid));
            }
        }
    }

    #[test]
    fn a_batch_that_is_too_long_or_cannot_be_applied_is_refused() {
        for commands in [
            vec![Command::new(Kind::Write, ""); BATCH_COMMANDS_MAX + 1],
            vec![Command::new(Kind::Write, vec![0; WRITE_BYTES_MAX + 1])],
            vec![Command::new(Kind::Remove, "no URL")],
            vec![Command::new(Kind::Upgrade, "http://a:1")],
            vec![Command::new(Kind::Pack, "")],
            vec![Command { number: 1, ..Command::new(Kind::Gap, "") }],
            vec![Command { number: Verdict::Cancelled as u64, ..Command::new(Kind::Remove, "http://a:1") }],
            vec![Command { kind: 99, ..Command::default() }],
        ] {
            assert!(Batch::decode(batch(commands).encode()).is_none());
        }
    }
}
