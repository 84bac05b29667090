//! The member of `member/tests/upgrade/`, with what 0.5.0 has added. `tests/run.sh` also builds it against that release and
//! later ones, so it uses only the API of 0.5.0.
//!
//! It is `server_0_4.rs`. With shards, it has digests and these commands too, and `APP_VERSION` has the version of the application.
//!
//! | input | output |
//! |---|---|
//! | `corrupt SHARD NUMBER` | `reply done`, after a write that sets the noise only in this member's replica. No answer to a write shows it |
//! | `noise SHARD`, `version SHARD` | `reply NUMBER`, with the noise or with the version of the last write, linearizable |
//! | `poison SHARD` | `reply done`, once a write is proposed at which each replica panics |

#[path = "../../tests/upgrade/call_watch.rs"]
mod call_watch;
#[path = "../../tests/upgrade/server_0_4.rs"]
mod server_0_4;

use std::env;
use std::io::{self, BufRead, Write};
use std::path::Path;

use call_watch::CallWatch;
use raftring_member::{Config, Entry, Failure, Sharded, Shards, StateMachine};
use server_0_4::server_0_3::server::{self, retry};
use server_0_4::server_shards::{self, ShardWords};

#[derive(Default)]
struct CheckedWords {
    words: ShardWords,
    noise: u64,
    app_version: u16,
    watch: Option<CallWatch>,
}

impl CheckedWords {
    fn open(shard: u16, files: &Path) -> Self {
        Self { watch: Some(CallWatch::open(shard, files)), ..Self::default() }
    }
}

impl StateMachine for CheckedWords {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        CallWatch::apply(self.watch.as_mut(), write.index);
        assert!(write.data != b"poison", "a bad write");
        self.app_version = write.app_version;
        let Some(order) = write.data.strip_prefix(b"corrupt ") else { return self.words.apply(write) };
        let (url, noise) = str::from_utf8(order).expect("text").split_once(' ').expect("two words");
        // The third argument is the URL of this member.
        if env::args().nth(3).as_deref() == Some(url) {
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
        let words = self.words.restore(from)?;
        Ok(Self {
            words,
            noise: u64::from_be_bytes(noise),
            app_version: u16::from_be_bytes(app_version),
            watch: self.watch,
        })
    }

    fn copy(&self) -> Option<Self> {
        Some(Self { words: self.words.clone(), watch: None, ..*self })
    }

    fn digest(&self) -> Option<u64> {
        let mut bytes = Vec::new();
        self.save(&mut bytes).ok()?;
        Some(bytes.into_iter().fold(0, |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(byte.into())))
    }
}

impl Sharded for CheckedWords {
    fn query(&self, query: &[u8]) -> Vec<u8> {
        CallWatch::serve(self.watch.as_ref());
        match query {
            b"noise" => self.noise.to_string().into(),
            b"version" => self.app_version.to_string().into(),
            _ => self.words.query(query),
        }
    }
}

fn configure(config: &mut Config) {
    config.app_version = env::var("APP_VERSION").expect("a version").parse().expect("a number");
}

fn execute(member: &Shards<CheckedWords>, command: &str) -> Option<String> {
    let shard = |number: &str| member.all().nth(number.parse().expect("a number")).expect("a shard");
    match Vec::from_iter(command.split(' '))[..] {
        ["corrupt", number, noise] => {
            retry(|| shard(number).submit(format!("corrupt {} {noise}", member.status().url)).wait())?;
        }
        ["poison", number] => drop(shard(number).submit("poison")),
        [query @ ("noise" | "version"), number] => {
            return String::from_utf8(retry(|| shard(number).query(query).wait())?).ok();
        }
        _ => return server_shards::execute(member, command),
    }
    Some("done".to_owned())
}

fn main() -> Result<(), Failure> {
    match env::var("SHARDS") {
        Ok(count) => {
            server_shards::serve(count.parse().expect("a number"), CheckedWords::open, configure, execute)
        }
        Err(_) => server::serve(server_0_4::configure, server_0_4::execute),
    }
}
