//! The state machines: a list of words, and a shard with such a list.

use std::io::{self, BufRead, Write};
use std::path::Path;

use raftring_member::{Entry, Sharded, StateMachine};

use crate::call_watch::CallWatch;

#[derive(Clone, Default)]
pub(crate) struct Words(Vec<String>);

impl Words {
    pub(crate) fn text(&self) -> String {
        self.0.join(" ")
    }
}

impl StateMachine for Words {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.0.extend(String::from_utf8_lossy(write.data).split_whitespace().map(str::to_owned));
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.iter().try_for_each(|word| writeln!(to, "{word}"))
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let words: Vec<_> = from.lines().collect::<Result<_, _>>()?;
        println!("restored {}", words.len());
        Ok(Self(words))
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

pub(crate) struct ShardWords {
    words: Words,
    /// The write `corrupt URL NUMBER` sets this only at the member with that URL. No answer to a write shows it.
    noise: u64,
    /// The version of the application at the last write.
    app_version: u16,
    /// The URL of this member.
    url: String,
    watch: Option<CallWatch>,
}

impl ShardWords {
    pub(crate) fn open(url: &str, shard: u16, files: &Path) -> Self {
        let watch = Some(CallWatch::open(shard, files));
        Self { words: Words::default(), noise: 0, app_version: 0, url: url.to_owned(), watch }
    }
}

impl StateMachine for ShardWords {
    /// The word of the write.
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        CallWatch::apply(self.watch.as_mut(), write.index);
        self.app_version = write.app_version;
        let Some(order) = write.data.strip_prefix(b"corrupt ") else {
            self.words.apply(write);
            return write.data.trim_ascii_end().to_vec();
        };
        let (url, noise) = str::from_utf8(order).expect("text").split_once(' ').expect("two words");
        if url == self.url {
            self.noise = noise.parse().expect("a number");
        }
        Vec::new()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.noise.to_be_bytes())?;
        to.write_all(&self.app_version.to_be_bytes())?;
        self.words.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        CallWatch::serve(self.watch.as_ref());
        let mut noise = [0; 8];
        let mut app_version = [0; 2];
        from.read_exact(&mut noise)?;
        from.read_exact(&mut app_version)?;
        Ok(Self {
            words: self.words.restore(from)?,
            noise: u64::from_be_bytes(noise),
            app_version: u16::from_be_bytes(app_version),
            ..self
        })
    }

    fn copy(&self) -> Option<Self> {
        Some(Self { words: self.words.clone(), url: self.url.clone(), watch: None, ..*self })
    }

    fn digest(&self) -> Option<u64> {
        let mut bytes = Vec::new();
        self.save(&mut bytes).ok()?;
        Some(bytes.into_iter().fold(0, |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(byte.into())))
    }
}

impl Sharded for ShardWords {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        CallWatch::serve(self.watch.as_ref());
        match query {
            b"noise" => self.noise.to_string().into(),
            b"version" => self.app_version.to_string().into(),
            _ => self.words.text().into(),
        }
    }
}
