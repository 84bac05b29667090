//! The entry with which a restored or recovered cluster skips all indexes and terms that a former cluster may have given out.
//!
//! A member cannot know the last index of the former cluster, or whether the same backup was restored before. So both numbers
//! jump to the time since 2025, counted faster than any cluster writes or elects. Client ids are indexes, and jump with them.

use prost::Message as _;

use crate::Failure;
use crate::apply::progress::Position;
use crate::limits::INDEX_GAP_MIN;
use crate::limits::INDEX_MAX;
use crate::rules::Rule;
use crate::wal::record::StoredEntry;
use crate::wire::command::{Command, Kind};

const TERM_GAP_MIN: u64 = 16;

const INDEXES_PER_MS: u64 = 4_000;
const TERMS_PER_MS: u64 = 1;

/// 1 January 2025, in milliseconds since 1970.
const ORIGIN_MS: u64 = 1_735_689_600_000;

/// The ids and the time with which a restored or recovered cluster begins.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) cluster: u64,
    /// The Raft id of the first member.
    pub(crate) id: u64,
    /// The wall clock, in microseconds since 1970.
    pub(crate) time: u64,
}

/// Returns the gap entry after `last`. `term` is the highest term that the member has seen, `last_time` the time of the last
/// write, and `now` this machine's clock, both in microseconds since 1970.
pub(crate) fn entry(last: Position, term: u64, last_time: u64, now: u64) -> Result<StoredEntry, Failure> {
    let now_ms = (now / 1_000).checked_sub(ORIGIN_MS).ok_or(Failure::Clock)?;
    let since_write_ms = now_ms.saturating_sub((last_time / 1_000).saturating_sub(ORIGIN_MS));
    let jump = |last: u64, gap_min: u64, per_ms: u64| {
        let least = last.saturating_add(gap_min);
        match now_ms.saturating_mul(per_ms) {
            _ if !Rule::IdentifiersJump.holds() => last + 1,
            by_clock if by_clock >= least => by_clock,
            // The clock of an earlier restore was ahead. Adding the time since the last write keeps two restores of
            // one backup apart.
            _ => least.saturating_add(since_write_ms.saturating_mul(per_ms)),
        }
    };
    let index = jump(last.write_index(), INDEX_GAP_MIN, INDEXES_PER_MS);
    if index >= INDEX_MAX {
        return Err(Failure::Clock);
    }
    let command = Command { number: index - last.write_index(), ..Command::new(Kind::Gap, "") };
    Ok(StoredEntry {
        index: last.index + 1,
        term: jump(term, TERM_GAP_MIN, TERMS_PER_MS),
        is_change: false,
        data: command.encode_to_vec().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const YEAR: u64 = 365 * 86_400 * SECOND;
    const ORIGIN: u64 = ORIGIN_MS * 1_000;

    fn after_gap(mut last: Position, last_time: u64, now: u64) -> Result<Position, Failure> {
        let entry = entry(last, last.term, last_time, now)?;
        last.advance(&entry, Command::of_entry(&entry)?.as_ref());
        Ok(last)
    }

    #[test]
    fn a_later_restore_begins_after_all_that_an_earlier_one_can_have_given_out() {
        let first = Position { index: 7, term: 2, ..Position::default() };
        let now = ORIGIN + 2 * YEAR;
        let from_the_future = after_gap(first, now, now + YEAR).expect("a gap");
        for backup in [first, from_the_future] {
            let [one, two] = [1, 2].map(|n| after_gap(backup, now, now + n * SECOND).expect("a gap"));
            assert!(one.write_index() >= backup.write_index() + INDEX_GAP_MIN && one.term > backup.term);
            assert_eq!((two.write_index() - one.write_index(), two.term - one.term), (4_000_000, 1_000));
        }
    }

    #[test]
    fn a_clock_that_is_not_set_is_refused() {
        let at = |now| after_gap(Position::default(), 0, now).map(|last| last.write_index());
        assert!(matches!((at(SECOND), at(ORIGIN + 72 * YEAR)), (Err(Failure::Clock), Err(Failure::Clock))));
        assert!(at(ORIGIN + 71 * YEAR).is_ok_and(|index| index < INDEX_MAX));
    }
}
