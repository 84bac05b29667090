//! Lists the log of a stopped member for an operator. Each write of a pack is listed separately.

use std::ops::ControlFlow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use raftring::raftpb::{ConfChange, ConfChangeType};

use crate::Failure;
use crate::disk::Dir;
use crate::snapshot::base::MemberBase;
use crate::wal::record::{Record, StoredEntry};
use crate::wal::scan::Scanned;
use crate::wire::command::{Command, Kind, is_check};
use crate::wire::conf_change_result::ConfChangeResult;
use crate::wire::pack::{self, PackedWrite};

/// A write or another entry, from [`read_log`](crate::read_log).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LogEntry<'a> {
    /// The write index, as in [`Entry::index`](crate::Entry::index) and in the message about a panic in `apply`.
    pub index: u64,
    /// The index of Raft's entry, as in metrics and log lines. Small writes share one entry.
    pub raft_index: u64,
    /// The term of that entry.
    pub term: u64,
    /// True if the entry is at or below the commit index that the member has stored. Later entries may be committed, too.
    pub is_committed: bool,
    /// `write`, or a word for an entry that the state machine does not get, such as `election` or `add-learner`.
    pub kind: &'static str,
    /// The leader's time, if the entry has one.
    pub time: Option<SystemTime>,
    /// The client and the number of a [`write_once`](crate::Member::write_once). Repetitions of the write are listed, too.
    pub once: Option<(u64, u64)>,
    /// The data of a write. For other kinds, a text for people.
    pub data: &'a [u8],
}

/// Lists a log as if `tail` had been appended to it.
pub(crate) fn list(
    dir: &impl Dir,
    log: Scanned<MemberBase>,
    mut tail: Record,
    mut visit: impl FnMut(LogEntry<'_>) -> ControlFlow<()>,
) -> Result<(), Failure> {
    tail.entries.retain(|entry| entry.index > log.manifest.hard_state.commit);
    let tail_start = tail.entries.first().map_or_else(|| log.entries.last() + 1, |entry| entry.index);
    if tail_start > log.entries.last() + 1 {
        return Err(Failure::Damaged("entries are missing between the log and the journal".to_owned()));
    }
    let commit = log.manifest.hard_state.commit.max(tail.hard_state.commit);
    let checkpoint_index = log.manifest.base.checkpoint.snapshot.index;
    // The write index minus the Raft index. An entry of n writes adds n - 1.
    let mut shift = log.manifest.base.checkpoint.head.shift;
    let first = log.entries.first();
    let read = log.into_reader(dir);
    // Only the checkpoint stores the shift. The log may begin before the checkpoint, so this computes the shift at
    // its first entry.
    read(first..checkpoint_index + 1, &mut |entry| {
        shift = shift.saturating_sub(Command::of_entry(entry)?.map_or(0, |command| command.count() - 1));
        Ok(ControlFlow::Continue(()))
    })?;
    let mut visit_entry = |entry: &StoredEntry| -> Result<_, Failure> {
        let plain = LogEntry {
            index: entry.index + shift,
            raft_index: entry.index,
            term: entry.term,
            is_committed: entry.index <= commit,
            kind: "election",
            time: None,
            once: None,
            data: &[],
        };
        Ok(match Command::of_entry(entry)? {
            Some(command) => {
                shift += command.count() - 1;
                visit_command(plain, &command, &mut visit)
            }
            None if entry.is_change => {
                let (kind, text) = describe_change(entry)?;
                visit(LogEntry { kind, data: text.as_bytes(), ..plain })
            }
            None => visit(plain),
        })
    };
    let mut flow = ControlFlow::Continue(());
    read(first..tail_start, &mut |entry| visit_entry(entry).inspect(|next| flow = *next))?;
    for entry in &tail.entries {
        if flow.is_break() {
            break;
        }
        flow = visit_entry(entry)?;
    }
    Ok(())
}

fn visit_command(
    plain: LogEntry<'_>,
    command: &Command,
    visit: &mut impl FnMut(LogEntry<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let time = (command.time > 0).then(|| UNIX_EPOCH + Duration::from_micros(command.time));
    let write = LogEntry { kind: "write", time, data: &command.data, ..plain };
    let (kind, text) = match command.kind() {
        Kind::Write => return visit(write),
        Kind::WriteOnce => return visit(with_client(write, Some((command.client, command.number)))),
        Kind::Pack => {
            for (PackedWrite { range, once }, index) in pack::unpack(&command.data).zip(plain.index..) {
                visit(with_client(LogEntry { index, data: &command.data[range], ..write }, once))?;
            }
            return ControlFlow::Continue(());
        }
        Kind::NewClient => ("new-client", String::new()),
        Kind::Allow => ("allow", command.url().to_owned()),
        Kind::Remove => {
            let result =
                ConfChangeResult::of(command).map(|result| format!("{result:?}")).unwrap_or_default();
            ("verdict", format!("{result} {}", command.url()))
        }
        Kind::Move => ("move", format!("{:x} {}", command.client, command.url())),
        Kind::Arrival => ("arrival", format!("{:x} {}", command.client, command.url())),
        Kind::Upgrade => ("upgrade", format!("protocol {}", command.number)),
        Kind::AppUpgrade => ("app-version", command.number.to_string()),
        Kind::AppHold => ("app-version", if command.number > 0 { "held" } else { "released" }.to_owned()),
        Kind::Gap => ("gap", format!("{} indexes", command.number)),
        Kind::Invalid => unreachable!("`Command::of_entry` refuses it"),
    };
    visit(LogEntry { kind, data: text.trim().as_bytes(), ..write })
}

fn with_client(write: LogEntry<'_>, once: Option<(u64, u64)>) -> LogEntry<'_> {
    match once {
        Some((client, _)) if is_check(client, write.data) => LogEntry { kind: "check", data: &[], ..write },
        _ => LogEntry { once, ..write },
    }
}

/// Returns the `kind` and the text of a membership change.
fn describe_change(entry: &StoredEntry) -> Result<(&'static str, String), Failure> {
    let change = ConfChange::decode(entry.data.clone())
        .map_err(|_| Failure::Format(format!("entry {}", entry.index)))?;
    let kind = match change.r#type() {
        ConfChangeType::ConfChangeAddLearnerNode => "add-learner",
        ConfChangeType::ConfChangeAddNode => "promote",
        ConfChangeType::ConfChangeRemoveNode => "remove",
        ConfChangeType::ConfChangeUpdateNode => "update",
    };
    let text = format!("{:x} {}", change.node_id(), String::from_utf8_lossy(change.context()));
    Ok((kind, text.trim().to_owned()))
}
