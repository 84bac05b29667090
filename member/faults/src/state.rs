//! The state machine: lists of numbers by key. A register is a list of one number.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::UNIX_EPOCH;

use raftring_member::{Entry, FrozenView, Sharded, StateMachine};

use crate::database::Database;
use crate::settings::Settings;

/// This key has the index and the time of the last write, and a digest of all writes with their indexes and times. Each shard
/// has its own.
const SUMMARY: u64 = 0;

/// The multiplier of the hash function FNV.
const DIGEST_PRIME: u64 = 0x100_0000_01b3;

type Lists = BTreeMap<u64, Vec<u64>>;

#[derive(Clone)]
pub(crate) struct State {
    lists: Lists,
    database: Option<Database>,
    /// This file, if it exists, is padding in each snapshot. The judge grows it to make snapshots too large for the volume.
    bulk: PathBuf,
    settings: Settings,
}

impl State {
    /// The database, if there is one, is in `directory`.
    pub(crate) fn open(volume: &Path, directory: &Path, settings: Settings) -> Self {
        let (database, stored) = settings.database.then(|| Database::open(directory)).unzip();
        let lists =
            stored.flatten().map_or_else(|| Lists::from([(SUMMARY, vec![0; 3])]), |dump| parse(&dump));
        Self { lists, database, bulk: volume.join("bulk"), settings }
    }

    /// The last value of a list, or 0, and its length.
    fn get(&self, key: u64) -> String {
        let list = self.lists.get(&key).map_or(&[][..], Vec::as_slice);
        format!("{} {}", list.last().unwrap_or(&0), list.len())
    }

    pub(crate) fn dump(&self) -> String {
        dump(&self.lists)
    }

    /// A write is a line of text. Padding may follow it.
    fn change(&mut self, write: Entry<'_>) -> u64 {
        let line = write.data.lines().next().and_then(Result::ok).expect("a line");
        let (name, arguments) = line.split_once(' ').expect("arguments");
        let arguments = numbers(arguments);
        self.summarize(write, &arguments);
        let list = self.lists.entry(arguments[0]).or_default();
        let former = list.last().copied().unwrap_or(0);
        match (name, &arguments[1..]) {
            ("append", &[value]) => {
                list.push(value);
                return list.len() as u64;
            }
            ("put", &[value]) => *list = vec![value],
            ("cas", &[value, expected]) if former == expected => *list = vec![value],
            ("cas", _) => {}
            _ => panic!("unknown write: {line}"),
        }
        former
    }

    fn summarize(&mut self, write: Entry<'_>, arguments: &[u64]) {
        let time = write.time.duration_since(UNIX_EPOCH).expect("a time after 1970").as_micros() as u64;
        let summary = self.lists.entry(SUMMARY).or_default();
        assert!(write.index > summary[0] && time >= summary[1], "the index or the time of writes goes back");
        let mix = |digest: u64, number: &u64| (digest ^ number).wrapping_mul(DIGEST_PRIME);
        let digest = arguments.iter().chain([&write.index, &time]).fold(summary[2], mix);
        *summary = vec![write.index, time, digest];
    }
}

impl StateMachine for State {
    /// The new length of a list, or the former value of a register, as text.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        let answer = self.change(write);
        if let Some(database) = &mut self.database {
            database.note_write(|| dump(&self.lists));
        }
        answer.to_string().into()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        writeln!(to, "{}", self.dump())?;
        if let Ok(mut bulk) = File::open(&self.bulk) {
            io::copy(&mut bulk, to)?;
        }
        to.write_all(&vec![0; self.settings.snapshot_padding])
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        thread::sleep(self.settings.restore_delay);
        let mut dump = String::new();
        from.read_line(&mut dump)?;
        io::copy(from, &mut io::sink())?;
        self.lists = parse(&dump);
        Ok(self)
    }

    fn copy(&self) -> Option<Self> {
        (self.settings.copy && self.database.is_none()).then(|| self.clone())
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let view = (self.settings.copy && self.database.is_some()).then(|| self.clone())?;
        Some(Box::new(move |to| view.save(to)))
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.database.as_ref().map_or(Ok(false), |database| database.sync(&self.dump()).map(|()| true))
    }

    fn applied(&self) -> u64 {
        if self.database.is_some() { self.lists[&SUMMARY][0] } else { 0 }
    }
}

impl Sharded for State {
    /// A query is a key, or `dump`.
    fn query(&self, query: &[u8]) -> Vec<u8> {
        match &*String::from_utf8_lossy(query) {
            "dump" => self.dump().into(),
            key => self.get(numbers(key)[0]).into(),
        }
    }
}

/// The key, the length and the values of each list, in one line.
fn dump(lists: &Lists) -> String {
    let mut numbers = Vec::new();
    for (key, list) in lists {
        numbers.extend([*key, list.len() as u64]);
        numbers.extend(list);
    }
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")
}

fn parse(dump: &str) -> Lists {
    let (mut lists, mut numbers) = (Lists::new(), numbers(dump).into_iter());
    while let (Some(key), Some(length)) = (numbers.next(), numbers.next()) {
        lists.insert(key, numbers.by_ref().take(length as usize).collect());
    }
    lists
}

pub(crate) fn numbers(text: &str) -> Vec<u64> {
    text.split_ascii_whitespace().map(|word| word.parse().expect("a number")).collect()
}
