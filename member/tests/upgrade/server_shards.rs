//! A member that writes to each of its shards without end. It is a part of `server_0_4.rs`, so it uses only the API of 0.4.0.
//!
//! It has the arguments of `server.rs`. With the variable `REPLICAS` the shards are spread. With `HOLD_RESTORES` no restore of a
//! snapshot ends, so a replica that moves to this member stays in its move.
//!
//! | input | output |
//! |---|---|
//! | | `acked SHARD/PREFIX-NUMBER` for each of its writes; `restored COUNT` for each snapshot that it begins to restore |
//! | `read SHARD` | `reply WORD WORD ...`, linearizable |
//! | `voters`; `voters SHARD` | `reply URL URL ...`, of the root group or of that shard |
//! | `local`, `moving`, `leaderless` | `reply SHARD SHARD ...` |
//! | `is_settled` | `reply true` if all shards have a leader and all their replicas, and no replica has to move |
//! | `remove URL` | `reply done` |
//! | `recover SHARD` | `reply done URL` with the member whose replica goes on, or `reply` and the error |
//! | end of input | it transfers leadership and exits |

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::time::Duration;
use std::{env, thread};

use raftring_member::{Config, Entry, Error, Failure, Layout, Refusal, Shard, Sharded, Shards, StateMachine};

use super::server::{LOG_BYTES, WRITE_BYTES, Words, retry};

/// Each writer pauses so long between two writes, because a test has one writer for each shard at each member.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
pub(crate) struct ShardWords(Words);

impl StateMachine for ShardWords {
    type Answer = Vec<u8>;

    fn apply(&mut self, write: Entry<'_>) -> Vec<u8> {
        self.0.apply(write);
        write.data.trim_ascii_end().to_vec()
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let words = self.0.restore(from)?;
        while env::var_os("HOLD_RESTORES").is_some() {
            thread::park();
        }
        Ok(Self(words))
    }

    fn copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

impl Sharded for ShardWords {
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.text().into()
    }
}

fn write_until_stopped<S: Sharded>(member: &Shards<S>, shard: &Shard<S>, prefix: &str) -> Option<()> {
    let client = retry(|| member.new_client().wait())?;
    for number in 1.. {
        let word = format!("{}/{prefix}-{number}", shard.number());
        // This write has no client, and shares a batch with the next one.
        drop(shard.write(""));
        let answer =
            retry(|| match shard.write_once(client, number, format!("{word:WRITE_BYTES$}")).wait() {
                Err(Error::AppliedBefore) => Ok(None),
                outcome => outcome.map(Some),
            })?;
        if answer.is_some_and(|answer| answer != word.as_bytes()) {
            eprintln!("{word} has got the answer to another write");
            std::process::abort();
        }
        println!("acked {word}");
        thread::sleep(WRITE_PAUSE);
    }
    None
}

fn list(shards: &[u16]) -> String {
    Vec::from_iter(shards.iter().map(u16::to_string)).join(" ")
}

pub(crate) fn execute<S: Sharded>(member: &Shards<S>, command: &str) -> Option<String> {
    let shard = |number: &str| member.all().nth(number.parse().expect("a number")).expect("a shard");
    let health = member.status().shards.expect("it has shards");
    let reply = match command.split_once(' ').unwrap_or((command, "")) {
        ("read", number) => String::from_utf8(retry(|| shard(number).query("").wait())?).expect("text"),
        ("voters", "") => member.status().voters.join(" "),
        ("voters", number) => shard(number).status().voters.join(" "),
        ("local", _) => list(&health.local),
        ("moving", _) => list(&health.moving),
        ("leaderless", _) => list(&health.leaderless),
        ("is_settled", _) => {
            let unsettled = [health.leaderless, health.under_replicated, health.failed, health.moving];
            (health.moves_left == 0 && unsettled.iter().all(Vec::is_empty)).to_string()
        }
        ("remove", url) => {
            retry(|| match member.remove(url).wait() {
                // An attempt with an unknown outcome has removed it.
                Err(Error::Refused(Refusal::NotAMember)) => Ok(()),
                outcome => outcome,
            })?;
            "done".to_owned()
        }
        ("recover", number) => match shard(number).recover().wait() {
            Ok(recovered) => format!("done {}", recovered.url),
            Err(error) => error.to_string(),
        },
        _ => panic!("unknown command {command}"),
    };
    Some(reply)
}

pub(crate) fn serve<S: Sharded>(
    shards: u16,
    open: fn(u16, &Path) -> S,
    configure: fn(&mut Config),
    execute: fn(&Shards<S>, &str) -> Option<String>,
) -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().collect();
    let [_, prefix, directory, url, members @ ..] = &arguments[..] else { panic!("too few arguments") };
    let layout = match env::var("REPLICAS") {
        Ok(replicas) => Layout::spread(shards, replicas.parse().expect("a number")),
        Err(_) => Layout::everywhere(shards),
    };
    let mut config = Config::new("upgrade", url, members).with_env()?;
    config.log_bytes = LOG_BYTES;
    configure(&mut config);
    let member = Shards::open(directory, config, layout, move |shard, files| Ok(open(shard, files)))?;

    for shard in member.all() {
        let writer = member.clone();
        let prefix = prefix.clone();
        thread::spawn(move || write_until_stopped(&writer, &shard, &prefix));
    }
    let ended = member.ended();
    thread::spawn(move || {
        for command in io::stdin().lines().map_while(Result::ok) {
            println!("reply {}", execute(&member, &command).unwrap_or_default());
        }
        member.stop().wait()
    });
    ended.wait()
}
