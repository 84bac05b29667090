//! A state machine that reads the snapshots of the programs which wrote the fixtures.

use std::io::{self, BufRead, Write};

use raftring_member::{Entry, Shard, Sharded, StateMachine};

use crate::retry;

/// A list of words. Its snapshot has a line for each.
#[derive(Clone, Debug, Default)]
pub(crate) struct Words {
    pub(crate) list: Vec<String>,
    /// The snapshots of some programs begin with this.
    pub(crate) header: Option<Header>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Header {
    /// A replica that has diverged differs in this number.
    pub(crate) noise: u64,
    /// The version of the application at the last write.
    pub(crate) app_version: u16,
}

impl Words {
    pub(crate) fn text(&self) -> String {
        self.list.join(" ")
    }
}

impl StateMachine for Words {
    /// The number of words, as text.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        if let Some(header) = &mut self.header {
            header.app_version = write.app_version;
        }
        // Spaces only fill the log, and the write that lets a replica diverge is no word.
        let word = String::from_utf8_lossy(write.data.trim_ascii_end());
        if !word.is_empty() && !word.starts_with("corrupt ") {
            self.list.push(word.into_owned());
        }
        self.list.len().to_string().into()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        if let Some(header) = &self.header {
            to.write_all(&header.noise.to_be_bytes())?;
            to.write_all(&header.app_version.to_be_bytes())?;
        }
        self.list.iter().try_for_each(|word| writeln!(to, "{word}"))
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        if let Some(header) = &mut self.header {
            let mut noise = [0; 8];
            let mut app_version = [0; 2];
            from.read_exact(&mut noise)?;
            from.read_exact(&mut app_version)?;
            *header =
                Header { noise: u64::from_be_bytes(noise), app_version: u16::from_be_bytes(app_version) };
        }
        self.list = from.lines().collect::<Result<_, _>>()?;
        Ok(self)
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

impl Sharded for Words {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.text().into()
    }
}

/// The words of a shard, by a linearizable read at any of its replicas.
#[track_caller]
pub(crate) fn text_of(shard: &Shard<Words>) -> String {
    String::from_utf8(retry(|| shard.query(""))).expect("text")
}

/// The state of this member's replica, by a linearizable read.
#[track_caller]
pub(crate) fn local_state(shard: &Shard<Words>) -> Option<Words> {
    let replica = shard.local()?;
    Some(retry(|| replica.read(Words::clone)))
}
