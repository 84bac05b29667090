//! How a follower forwards commands to the leader, and what the leader responds.

use bytes::{Buf, BufMut, Bytes};
use prost::Message as _;

use super::command::{Command, Kind};
use super::conf_change_result::ConfChangeResult;
use crate::limits::PROTOCOL;
use crate::{WRITE_BYTES_MAX, url};

/// A batch ends with the command that reaches this count.
pub(crate) const BATCH_COMMANDS_MAX: usize = 1_024;
/// A batch ends with the command that reaches this size.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// The largest size of an encoded batch, with 128 bytes for the other fields of each command.
pub(crate) const REQUEST_BYTES_MAX: usize = BATCH_BYTES_MAX + WRITE_BYTES_MAX + 128 * BATCH_COMMANDS_MAX;

/// The first byte of a batch.
const BATCH_FORMAT: u8 = 1;

/// The first byte of a batch for a shard. The shard's number (2 bytes), the id of the sender's replica (8 bytes) and a batch
/// follow.
const SHARD_FORMAT: u8 = 0x80;

pub(crate) fn to_shard(shard: u16, from: u64, batch: &[u8]) -> Bytes {
    [&[SHARD_FORMAT][..], &shard.to_le_bytes(), &from.to_le_bytes(), batch].concat().into()
}

/// Returns the shard, the sender's replica and the batch, if a request is for a shard.
pub(crate) fn of_shard(request: &Bytes) -> Option<(u16, u64, Bytes)> {
    let mut rest = request.strip_prefix(&[SHARD_FORMAT])?;
    let shard = rest.try_get_u16_le().ok()?;
    let from = rest.try_get_u64_le().ok()?;
    Some((shard, from, request.slice_ref(rest)))
}

/// The response to a batch that the leader cannot read. The response to a batch that the leader has appended is empty.
pub(crate) fn unreadable_batch() -> String {
    format!("the leader speaks protocol {PROTOCOL}, and cannot read this batch: upgrade it")
}

/// The response to a batch that the leader rejects for good, because its state machine is far behind. Only members that report
/// their [health](super::health) get this response.
pub(crate) const LEADER_IS_BEHIND: &str = "the leader's state machine is too far behind its log";

/// Orders the batches of one member.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct BatchId {
    /// Only the leader of this term accepts the batch.
    pub(crate) term: u64,
    /// The sender's incarnation: the number of its starts.
    pub(crate) start: u64,
    /// The sequence number of the batch within that incarnation.
    pub(crate) number: u64,
}

/// Commands on their way to the leader.
#[derive(Debug, PartialEq)]
pub(crate) struct ForwardedWrites {
    pub(crate) id: BatchId,
    pub(crate) commands: Vec<Command>,
}

impl ForwardedWrites {
    pub(crate) fn encode(&self) -> Bytes {
        let mut body = vec![BATCH_FORMAT];
        for number in [self.id.term, self.id.start, self.id.number] {
            body.put_u64_le(number);
        }
        for command in &self.commands {
            body.extend(command.encode_length_delimited_to_vec());
        }
        body.into()
    }

    /// Returns `None` unless every member can apply all commands of the batch.
    pub(crate) fn decode(mut body: Bytes) -> Option<Self> {
        if body.len() > REQUEST_BYTES_MAX || body.try_get_u8().ok()? != BATCH_FORMAT {
            return None;
        }
        let mut number = || body.try_get_u64_le().ok();
        let id = BatchId { term: number()?, start: number()?, number: number()? };
        let mut commands = Vec::new();
        while body.has_remaining() && commands.len() < BATCH_COMMANDS_MAX {
            let command = Command::decode_length_delimited(&mut body).ok()?;
            if !command.is_valid() || !may_be_forwarded(&command) {
                return None;
            }
            commands.push(command);
        }
        body.is_empty().then_some(Self { id, commands })
    }
}

/// False for an invalid URL, and for the commands that only a leader or a restore writes.
fn may_be_forwarded(command: &Command) -> bool {
    match command.kind() {
        Kind::Upgrade | Kind::AppUpgrade | Kind::Gap => false,
        Kind::Allow | Kind::Move | Kind::Arrival => url::is_normal(command.url()),
        Kind::Remove => {
            url::is_normal(command.url())
                && ConfChangeResult::of(command).is_some_and(ConfChangeResult::is_request)
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(commands: Vec<Command>) -> ForwardedWrites {
        ForwardedWrites { id: BatchId { term: 1, start: 2, number: 3 }, commands }
    }

    #[test]
    fn a_batch_is_read_as_it_was_written_and_no_change_of_it_panics() {
        let batch = batch(vec![Command::new(Kind::Write, ""), Command::new(Kind::Allow, "http://a:1")]);
        let body = batch.encode();
        assert_eq!(ForwardedWrites::decode(body.clone()), Some(batch));
        for (at, byte) in (0..body.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = body.to_vec();
            changed[at] = byte;
            for decoded in [changed.into(), body.slice(..at)].into_iter().filter_map(ForwardedWrites::decode)
            {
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
            vec![Command {
                number: ConfChangeResult::Cancelled as u64,
                ..Command::new(Kind::Remove, "http://a:1")
            }],
            vec![Command { kind: 99, ..Command::default() }],
        ] {
            assert!(ForwardedWrites::decode(batch(commands).encode()).is_none());
        }
    }
}
