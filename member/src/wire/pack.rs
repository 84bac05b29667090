//! Small writes that share one entry of the log, so that raft, the transport and the disk work once for all of them.
//!
//! ```text
//!   length of the table | table | the data of all writes
//!   the table, for each write:  2 x length, plus 1 for `write_once` | client | number
//! ```
//!
//! The numbers are varints, and only `write_once` has a client and a number. The table is separate from the data, so reading the
//! table causes few cache misses. The writes of a pack are consecutive calls at one member, and get consecutive write indexes.

use std::ops::Range;

use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use super::command::{Command, Kind};
use crate::limits::{Limits, limits};

/// The largest write in a pack. A larger write gets its own entry, because copying it would cost more than the entry does.
const PACKED_BYTES_MAX: usize = 2 << 10;

/// A pack ends with the write that reaches this size.
const PACK_BYTES_MAX: usize = 128 << 10;

/// One write of a command.
#[derive(Debug, PartialEq)]
pub(crate) struct PackedWrite {
    /// The write's place in the command's data.
    pub(crate) range: Range<usize>,
    /// The client and the number of a `write_once`.
    pub(crate) once: Option<(u64, u64)>,
}

/// Packs as many of the first commands as fit. Returns `None` if that is fewer than two.
pub(crate) fn pack<'a>(commands: impl Iterator<Item = &'a Command> + Clone) -> Option<Command> {
    let first = commands.clone().next()?;
    let mut count = 0;
    let mut bytes = 0;
    let mut app_version = 0;
    for (command, call) in commands.clone().zip(first.call..).take(limits().pack_writes) {
        let is_write = matches!(command.kind(), Kind::Write | Kind::WriteOnce);
        if !is_write
            || command.call != call
            || command.data.len() > PACKED_BYTES_MAX
            || bytes >= PACK_BYTES_MAX
        {
            break;
        }
        count += 1;
        bytes += command.data.len();
        app_version = command.app_version.max(app_version);
    }
    if count < 2 {
        return None;
    }
    let mut table = Vec::with_capacity(2 * count);
    for command in commands.clone().take(count) {
        let is_once = command.kind() == Kind::WriteOnce;
        encode_varint(2 * command.data.len() as u64 + u64::from(is_once), &mut table);
        if is_once {
            encode_varint(command.client, &mut table);
            encode_varint(command.number, &mut table);
        }
    }
    let mut data = Vec::with_capacity(encoded_len_varint(table.len() as u64) + table.len() + bytes);
    encode_varint(table.len() as u64, &mut data);
    data.extend(table);
    for command in commands.take(count) {
        data.extend_from_slice(&command.data);
    }
    let Command { member, start, call, .. } = *first;
    let pack =
        Command { member, start, call, number: count as u64, app_version, ..Command::new(Kind::Pack, data) };
    debug_assert!(is_valid(&pack), "the members would refuse this pack of {count} writes");
    Some(pack)
}

/// Returns the writes of a pack, up to the first invalid one.
pub(crate) fn unpack(data: &[u8]) -> impl Iterator<Item = PackedWrite> {
    let (mut table, rest) = split(data).unwrap_or_default();
    let mut end = data.len() - rest.len();
    std::iter::from_fn(move || {
        let mut number = || if table.is_empty() { None } else { decode_varint(&mut table).ok() };
        let head = number()?;
        let once = if head % 2 == 1 { Some((number()?, number()?)) } else { None };
        let start = end;
        end += usize::try_from(head / 2).ok().filter(|length| *length <= data.len() - start)?;
        Some(PackedWrite { range: start..end, once })
    })
}

/// Returns the table, and the data of all writes.
fn split(mut data: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = usize::try_from(decode_varint(&mut data).ok()?).ok()?;
    data.split_at_checked(length)
}

/// True if the data consists of exactly the number of writes that the command states.
pub(crate) fn is_valid(pack: &Command) -> bool {
    let mut count = 0;
    let mut end = 0;
    for write in unpack(&pack.data).take(Limits::PRODUCTION.pack_writes + 1) {
        count += 1;
        end = write.range.end;
    }
    (1..=Limits::PRODUCTION.pack_writes as u64).contains(&count)
        && count == pack.number
        && end == pack.data.len()
        && pack.call.checked_add(count).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(commands: impl IntoIterator<Item = Command>) -> Vec<Command> {
        commands.into_iter().zip(1..).map(|(command, call)| Command { call, ..command }).collect()
    }

    fn write(bytes: usize) -> Command {
        Command::new(Kind::Write, vec![7; bytes])
    }

    #[test]
    fn a_pack_ends_at_a_large_write_another_command_a_gap_and_its_limit() {
        let count = |commands: Vec<Command>| pack(commands.iter()).map(|pack| pack.number as usize);
        assert_eq!(count(calls([write(1)])), None);
        assert_eq!(count(calls([write(0), write(PACKED_BYTES_MAX), write(PACKED_BYTES_MAX + 1)])), Some(2));
        assert_eq!(count(calls([write(1), Command::new(Kind::NewClient, ""), write(1)])), None);
        assert_eq!(count([calls([write(1), write(1)]), calls([write(1)])].concat()), Some(2));
        assert_eq!(count(calls(vec![write(1); 2 * limits().pack_writes])), Some(limits().pack_writes));
    }

    #[test]
    fn a_changed_pack_is_invalid_or_has_as_many_writes_within_its_data() {
        let once = Command { client: 300, number: 0, ..Command::new(Kind::WriteOnce, "abc") };
        let pack = pack(calls([write(0), once, write(2)]).iter()).expect("a pack");
        let found: Vec<_> = unpack(&pack.data).map(|write| (&pack.data[write.range], write.once)).collect();
        assert_eq!(found, [(&[][..], None), (b"abc", Some((300, 0))), (&[7, 7], None)]);
        for (at, byte) in (0..pack.data.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            assert!(!is_valid(&Command { data: pack.data.slice(..at), ..pack.clone() }));
            let mut data = pack.data.to_vec();
            data[at] = byte;
            let changed = Command { data: data.into(), ..pack.clone() };
            let whole = unpack(&changed.data).filter_map(|write| changed.data.get(write.range)).count();
            assert!(!is_valid(&changed) || whole == 3);
        }
    }
}
