//! A member that writes without pause. `tests/run.sh` also builds it against release 03b039b, so it uses only that API.
//!
//! Arguments: a prefix for its writes, the data directory, its URL, and the URLs of the initial members.
//!
//! | input | output |
//! |---|---|
//! | | `acked WORD` for each of its writes; `restored COUNT` for each snapshot that it restores, with the number of words |
//! | `leader` | `reply URL`, with an empty URL if no leader is known |
//! | `read` | `reply WORD WORD ...`, linearizable |
//! | end of input | it transfers leadership and exits |

use std::io::{self, BufRead, Write};
use std::time::Duration;
use std::{env, thread};

use raftring_member::{Config, Entry, Error, Failure, Member, Refusal, StateMachine};

/// The log is compacted after about 16 writes.
pub(crate) const LOG_BYTES: u64 = 8 << 10;
pub(crate) const WRITE_BYTES: usize = 512;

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

/// Repeats a call until it succeeds. `None` once the member has stopped.
pub(crate) fn retry<T>(call: impl Fn() -> Result<T, Error>) -> Option<T> {
    loop {
        thread::sleep(Duration::from_millis(10));
        match call() {
            Ok(value) => return Some(value),
            Err(Error::Refused(Refusal::Ended)) => return None,
            Err(_) => {}
        }
    }
}

fn write_until_stopped(member: &Member<Words>, prefix: &str) -> Option<()> {
    let client = retry(|| member.new_client().wait())?;
    (1..).try_for_each(|number| {
        let word = format!("{prefix}-{number}");
        // With protocol 2 these share an entry with the next write.
        (0..3).for_each(|_| drop(member.write("")));
        retry(|| match member.write_once(client, number, format!("{word:WRITE_BYTES$}")).wait() {
            Err(Error::AppliedBefore) => Ok(()),
            outcome => outcome,
        })?;
        println!("acked {word}");
        Some(())
    })
}

#[allow(dead_code, reason = "`server_0_3.rs` has its own")]
fn main() -> Result<(), Failure> {
    serve(|_| (), |_, unknown| panic!("unknown command {unknown}"))
}

/// `execute` replies to further commands.
pub(crate) fn serve(
    configure: fn(&mut Config),
    execute: fn(&Member<Words>, &str) -> Option<String>,
) -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().collect();
    let [_, prefix, directory, url, members @ ..] = &arguments[..] else { panic!("too few arguments") };
    let mut config = Config::new("upgrade", url, members);
    config.log_bytes = LOG_BYTES;
    configure(&mut config);
    let member = Member::open(directory, config, Words::default())?;

    let (writer, prefix) = (member.clone(), prefix.clone());
    thread::spawn(move || write_until_stopped(&writer, &prefix));
    let ended = member.ended();
    thread::spawn(move || {
        for command in io::stdin().lines().map_while(Result::ok) {
            let reply = match &*command {
                "leader" => member.status().leader,
                "read" => retry(|| member.read(Words::text).wait()),
                other => execute(&member, other),
            };
            println!("reply {}", reply.unwrap_or_default());
        }
        member.stop().wait()
    });
    ended.wait()
}
