//! A model test: random operations on a log and on a vector, with kills, power cuts and disk errors in and between them.
//!
//! After each start the log must equal the vector, with or without the one operation that was not acknowledged.
//! `RAFTRING_SIM_SEEDS=100` or `17..18` selects the seeds.

use std::io;

use bytes::Bytes;

use super::entries::{Entries, tail_bytes};
use super::manifest::{Base, Manifest};
use super::record::{HardState, Record, StoredEntry};
use super::scan::scan;
use super::segments::{self, Done, Job, Keep};
use super::writer::Writer;
use crate::Failure;
use crate::disk::Dir;
use crate::error::{catching, lock};
use crate::limits::{Limits, limits};
use crate::rules::{Rule, SWITCHED_OFF};
use crate::test_support::{SimDir, seeds};

const STEPS: usize = 300;

/// The last entry that the owner of the log no longer needs.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct TestBase {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

impl Base for TestBase {
    fn id(&self) -> u64 {
        7
    }

    fn last_entry(&self) -> (u64, u64) {
        (self.index, self.term)
    }

    fn is_of_later_release(&self) -> bool {
        false
    }

    fn is_written_seldom(&self) -> bool {
        false
    }

    fn remove_old_files(&self, _: &impl Dir) -> io::Result<()> {
        Ok(())
    }

    fn from_format_1(_: &impl Dir, _: Bytes) -> Result<Self, Failure> {
        unreachable!("the test writes no log of format 1")
    }
}

#[derive(Clone)]
struct Model {
    base: TestBase,
    hard_state: HardState,
    /// Entry `i` is at position `i`. None is ever forgotten, so whatever the log returns can be compared.
    entries: Vec<StoredEntry>,
}

impl Model {
    fn last(&self) -> u64 {
        self.entries.len() as u64 - 1
    }
}

/// How often each case has occurred.
#[derive(Debug, Default)]
struct Counts {
    overwrites: u64,
    recycled_segments: u64,
    truncations: u64,
    installs: u64,
    old_reads: u64,
    kills: u64,
    power_cuts: u64,
    interrupted_starts: u64,
    unacknowledged_kept: u64,
    unacknowledged_lost: u64,
    refused_damage: u64,
}

struct Random(u64);

impl Random {
    /// The upper half of a linear congruential generator.
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 32) % end
    }

    fn within(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last + 1 - first)
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}

struct Run<'a> {
    random: Random,
    counts: &'a mut Counts,
    log_bytes: u64,
    dir: SimDir,
    writer: Writer<SimDir, TestBase>,
    /// What a member would keep in memory.
    entries: Entries,
    /// The effect of all operations that have begun.
    model: Model,
}

fn entry(index: u64, term: u64) -> StoredEntry {
    StoredEntry { index, term, ..StoredEntry::default() }
}

fn create(dir: &SimDir, hard_state: HardState, log_bytes: u64) -> Writer<SimDir, TestBase> {
    Writer::create(dir, Manifest::new(TestBase::default(), hard_state), [], log_bytes).expect("a log")
}

impl Run<'_> {
    fn step(&mut self) {
        let acknowledged = self.model.clone();
        let is_faulty = self.random.below(8) == 0;
        if is_faulty {
            self.plan_fault();
        }
        let result = match self.random.below(40) {
            0 => self.install(),
            1..=5 => self.truncate(),
            6..=9 => self.read_old(),
            _ => self.write(),
        };
        assert!(is_faulty || result.is_ok(), "{result:?}");
        if is_faulty {
            self.restart((result.is_err() || self.dir.disk.has_failed()).then_some(acknowledged));
        }
    }

    /// Plans a fault that strikes within the next few changes of the disk, or never if fewer changes follow.
    fn plan_fault(&mut self) {
        let most = self.random.pick(&[2, 6, 14]);
        let changes = self.random.within(1, most);
        match self.random.below(7) {
            0 => self.dir.is_full.set(true),
            1 => self.dir.fails_sync.set(self.dir.only_cached.borrow().is_none()),
            2 | 3 => self.dir.changes_until_kill.set(Some(changes - 1)),
            _ => self.dir.disk.fail_after(Some(changes)),
        }
    }

    /// Appends up to four entries. In a new term they may replace entries that are not committed.
    fn write(&mut self) -> Result<(), Failure> {
        let random = &mut self.random;
        let last = self.model.last();
        let state = &mut self.model.hard_state;
        let mut first = last + 1;
        if random.below(5) == 0 {
            state.term += random.within(1, 2);
            state.vote = random.below(3);
            first = random.within(state.commit + 1, last + 1);
        }
        let count = random.below(5);
        let new = |index| {
            let most =
                random.pick(&[8, 8, 100, 100, 2 * limits().block_bytes, limits().segment_bytes_min / 2]);
            let data = random.below(u64::MAX).to_le_bytes()[..3].repeat(random.below(most) as usize / 3);
            StoredEntry { index, term: state.term, is_change: random.below(9) == 0, data: data.into() }
        };
        let entries: Vec<_> = (first..first + count).map(new).collect();
        if count > 0 {
            self.counts.overwrites += u64::from(first <= last);
            self.model.entries.splice(first as usize.., entries.clone());
        }
        if random.below(3) == 0 {
            state.commit = random.within(state.commit, self.model.entries.len() as u64 - 1);
        }
        let record = Record { hard_state: *state, entries };
        self.writer.write(&record)?;
        for entry in record.entries {
            self.entries.append(entry);
        }
        self.entries.evict(record.hard_state.commit, tail_bytes(self.log_bytes));

        let end = lock(&self.writer.segments.index).end;
        let has_old_frames = |bytes: Vec<u8>| bytes.iter().any(|byte| *byte != 0);
        let is_recycled =
            end.offset == 0 && self.dir.disk.read(&segments::name(end.segment)).is_some_and(has_old_frames);
        self.counts.recycled_segments += u64::from(is_recycled);
        Ok(())
    }

    /// A checkpoint may be ahead of the commit index in the log, which only the next record would raise.
    fn truncate(&mut self) -> Result<(), Failure> {
        let random = &mut self.random;
        let model = &mut self.model;
        let highest = random.pick(&[model.hard_state.commit, model.last()]);
        let index = random.within(model.base.index, highest);
        model.base = TestBase { index, term: model.entries[index as usize].term };
        model.hard_state.commit = model.hard_state.commit.max(index);
        let from = random.within(self.entries.first(), index + 1);
        let segment = limits().segment_bytes_min;
        let bytes_max = random.pick(&[0, 3 * segment, u64::MAX]);
        let keep = Keep { from, bytes_min: random.pick(&[0, 0, segment]), bytes_max };
        let is_needed = bytes_max == u64::MAX && from < self.entries.first_in_memory();
        let Done::Truncated(first) = self.writer.segments.run(Job::Truncate(Box::new(model.base), keep))?
        else {
            panic!("the result of another job")
        };
        assert!(first <= index + 1, "entries after the checkpoint are truncated");
        assert!(first <= from || !is_needed, "entries that a follower needs are truncated");
        self.counts.truncations += u64::from(first > self.entries.first());
        self.entries.truncate_disk(first);
        Ok(())
    }

    /// The snapshot is of a later term, and may end before the log does.
    fn install(&mut self) -> Result<(), Failure> {
        let model = &mut self.model;
        let commit = model.hard_state.commit;
        let term = model.hard_state.term + 1;
        let index = self.random.within(commit + 1, model.last() + 20);
        model.entries.splice(commit as usize + 1.., (commit + 1..=index).map(|index| entry(index, term)));
        model.base = TestBase { index, term };
        model.hard_state = HardState { term, vote: 0, commit: index, ..model.hard_state };
        self.writer.install(Manifest::new(model.base, model.hard_state))?;
        self.entries = Entries::after(index, term);
        self.counts.installs += 1;
        Ok(())
    }

    /// Reads for a follower, which may also ask for entries that were truncated.
    fn read_old(&mut self) -> Result<(), Failure> {
        let index = self.random.within(self.entries.first().saturating_sub(5).max(1), self.model.last() + 1);
        let Done::Read { entries, .. } =
            self.writer.segments.run(Job::Read { follower: 1, index, chunks: 1 })?
        else {
            panic!("the result of another job")
        };
        assert!(
            self.model.entries[index as usize..].starts_with(&entries),
            "entry {index} reads differently"
        );
        if (self.entries.first()..self.entries.first_in_memory()).contains(&index) {
            assert!(!entries.is_empty(), "entry {index} is neither in memory nor on disk");
            self.counts.old_reads += 1;
        }
        Ok(())
    }

    /// Ends the process, and starts it until a start succeeds. `before` is the model without an operation that was interrupted.
    fn restart(&mut self, before: Option<Model>) {
        let manifest = loop {
            if self.dir.disk.has_failed() || self.random.below(3) == 0 {
                self.dir = self.after_power_cut();
                self.counts.power_cuts += 1;
            } else {
                self.counts.kills += 1;
            }
            self.cancel_fault();
            let scanned = scan(&self.dir, self.log_bytes).expect("the log is whole").expect("there is a log");
            let is_faulty = self.random.below(4) == 0;
            if is_faulty {
                self.plan_fault();
            }
            match scanned.open(&self.dir, self.log_bytes) {
                Ok((writer, manifest, entries)) if !self.dir.disk.has_failed() => {
                    self.writer = writer;
                    self.entries = entries;
                    break manifest;
                }
                _ => assert!(is_faulty, "a start fails without a fault"),
            }
            self.counts.interrupted_starts += 1;
        };
        self.cancel_fault();

        let found = self.read_everything();
        let is_found = |model: &Model| {
            (manifest.base, manifest.hard_state) == (model.base, model.hard_state)
                && model.entries.get(self.entries.first() as usize..) == Some(&found)
        };
        if is_found(&self.model) {
            self.counts.unacknowledged_kept += u64::from(before.is_some_and(|before| !is_found(&before)));
        } else {
            self.model = before.filter(is_found).expect("the log has what was acknowledged");
            self.counts.unacknowledged_lost += 1;
        }
        assert!(self.entries.first() <= self.model.base.index + 1, "the log begins after its base");
        for entry in &self.model.entries[self.entries.first() as usize - 1..] {
            assert_eq!(self.entries.term(entry.index), Some(entry.term));
        }
        if self.random.below(4) == 0 {
            self.check_damage();
        }
    }

    fn cancel_fault(&self) {
        self.dir.is_full.set(false);
        self.dir.fails_sync.set(false);
        self.dir.changes_until_kill.set(None);
        self.dir.disk.fail_after(None);
    }

    fn after_power_cut(&mut self) -> SimDir {
        SimDir { disk: self.dir.disk.after_power_cut(self.random.below(u64::MAX)), ..SimDir::default() }
    }

    /// Reads all entries, and checks the invariants that hold for any log, whatever the model has.
    fn read_everything(&self) -> Vec<StoredEntry> {
        let first = self.entries.first();
        let in_memory = self.entries.first_in_memory();
        let chunks = self.writer.segments.read_all(first, in_memory);
        let old = chunks.flat_map(|chunk| chunk.expect("old entries are readable"));
        let all: Vec<_> = old.chain(self.entries.tail_from(in_memory).cloned()).collect();
        assert!(all.iter().map(|entry| entry.index).eq(first..=self.entries.last()), "the log has a gap");
        assert!(all.is_sorted_by_key(|entry| entry.term), "the term of the entries goes back");
        all
    }

    /// On a copy of the disk, garbles the block before the last frame or cuts its segment there. No crash does either.
    fn check_damage(&mut self) {
        let copy = self.after_power_cut();
        let scanned =
            scan::<TestBase>(&copy, self.log_bytes).expect("the log is whole").expect("there is a log");
        let Some((last, _)) = scanned.last_frame.filter(|(last, _)| last.offset > 0) else { return };
        let name = segments::name(last.segment);
        let block = limits().block_bytes;
        if self.random.below(2) == 0 {
            let offset = (last.offset - 1) / block * block;
            copy.disk.write_at(&name, offset as usize, &vec![0xa5; block as usize]);
        } else {
            copy.disk.set_len(&name, last.offset as usize);
        }
        let is_refused = matches!(scan::<TestBase>(&copy, self.log_bytes), Err(Failure::Damaged(_)));
        assert!(is_refused, "damage before {last:?} passes for a torn write");
        self.counts.refused_damage += 1;
    }
}

fn run(seed: u64, counts: &mut Counts) -> Result<(), Failure> {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    match seed % 8 {
        7 => Limits::PRODUCTION.set(),
        4..7 => Limits::pick(|end| random.below(end)).set(),
        _ => Limits::SMALLEST.set(),
    }
    // Segments have their least size, or a larger one that is no multiple of a block.
    let log_bytes = random.pick(&[1, 8, 13]) * (limits().segment_bytes_min + 8);
    let dir = SimDir::default();
    let hard_state = HardState { term: 1, ..HardState::default() };
    catching(|| {
        let writer = create(&dir, hard_state, log_bytes);
        let model = Model { base: TestBase::default(), hard_state, entries: vec![entry(0, 0)] };
        let mut run = Run { random, counts, log_bytes, dir, writer, entries: Entries::after(0, 0), model };
        for _ in 0..STEPS {
            let HardState { term, commit, .. } = run.model.hard_state;
            run.step();
            assert!(run.model.hard_state.term >= term, "the term goes back");
            assert!(run.model.hard_state.commit >= commit, "the commit index goes back");
        }
        run.restart(None);
        Ok(())
    })
}

#[test]
fn the_log_has_what_was_acknowledged_and_at_most_one_operation_more() {
    let mut counts = Counts::default();
    for seed in seeds() {
        run(seed, &mut counts).unwrap_or_else(|failure| panic!("seed {seed}: {failure}"));
    }
    println!("{counts:?}");
    assert!(seeds().count() < 40 || !format!("{counts:?}").contains(": 0"), "a case has not occurred");
}

#[test]
fn each_rule_of_the_log_that_is_switched_off_is_noticed() {
    for rule in [
        Rule::LogIsSynced,
        Rule::FrameOwnsItsBlocks,
        Rule::SegmentHasItsName,
        Rule::SegmentHasItsSize,
        Rule::FileIsSynced,
        Rule::DirectoryIsSynced,
        Rule::OldFilesGoLast,
        Rule::LastFrameIsRewritten,
    ] {
        SWITCHED_OFF.set(vec![rule]);
        let found = (0..200).find_map(|seed| Some((seed, run(seed, &mut Counts::default()).err()?)));
        SWITCHED_OFF.set(Vec::new());
        let (seed, failure) = found.unwrap_or_else(|| panic!("{rule:?} is not noticed"));
        println!("{rule:?}: seed {seed}: {failure}");
        run(seed, &mut Counts::default()).expect("the seed passes with the rule");
    }
}

#[test]
fn the_writer_refuses_a_record_that_does_not_continue_the_log() {
    let write = |term, commit, indexes: &[u64]| {
        let hard_state = HardState { term: 2, commit: 1, ..HardState::default() };
        let mut writer = create(&SimDir::default(), hard_state, 0);
        writer.write(&Record { hard_state, entries: vec![entry(1, 1), entry(2, 2)] }).expect("a write");
        let entries = indexes.iter().map(|index| entry(*index, term)).collect();
        catching(|| {
            Ok(writer.write(&Record { hard_state: HardState { term, commit, ..hard_state }, entries })?)
        })
    };
    assert!(write(2, 1, &[3, 4]).is_ok() && write(3, 2, &[2]).is_ok());
    for (term, commit, indexes) in [(2, 1, &[4][..]), (2, 1, &[3, 5]), (3, 1, &[1]), (1, 1, &[]), (2, 0, &[])]
    {
        assert!(
            matches!(write(term, commit, indexes), Err(Failure::Panicked(_))),
            "{term} {commit} {indexes:?}"
        );
    }
}
