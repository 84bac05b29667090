//! The map on raftring-member, with the default settings.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

use raftring_member::{Config, Entry, Member, StateMachine};
use raftring_member_bench::{Flags, Outcome, Server, runtime, serve};

/// A write is a line of a key, a space and a value.
#[derive(Clone, Default)]
struct Map(BTreeMap<String, String>);

impl StateMachine for Map {
    type Answer = Option<String>;

    fn apply(&mut self, write: Entry<'_>) -> Option<String> {
        let (key, value) = entry(str::from_utf8(write.data).ok()?)?;
        self.0.insert(key, value)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|(key, value)| writeln!(to, "{key} {value}"))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        Ok(Self(io::read_to_string(from)?.lines().filter_map(entry).collect()))
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

fn entry(line: &str) -> Option<(String, String)> {
    line.split_once(' ').map(|(key, value)| (key.to_owned(), value.to_owned()))
}

#[derive(Clone)]
struct MapServer(Member<Map>);

impl Server for MapServer {
    async fn set(&self, key: String, value: String) -> Outcome {
        self.0.write([key, value].join(" ")).await?;
        Ok(())
    }

    fn is_leader(&self) -> bool {
        let status = self.0.status();
        status.leader == Some(status.url)
    }
}

fn main() -> Outcome {
    let flags = Flags::read()?;
    let member = Member::open(&flags.folder, Config::new("bench", &flags.url, &flags.urls), Map::default())?;
    runtime()?.block_on(serve(&flags, MapServer(member)))
}
