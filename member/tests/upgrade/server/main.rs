//! A member that writes without end. `tests/run.sh` also builds it against the latest release, so it uses only that release's API.
//!
//! Its arguments are a prefix for its writes, the data directory, its URL, and the URLs of the initial members. With the variable
//! `SHARDS` it runs [`shards`], and otherwise [`single`]. Each of them lists its commands and its other variables.
//!
//! | input | output |
//! |---|---|
//! | | `acked WORD` for each of its writes |
//! | | `restored COUNT` for each snapshot that it restores, with the number of words |
//! | a command | `reply TEXT` |
//! | end of input | it transfers leadership and exits |

mod call_watch;
mod shards;
mod single;
mod words;

use std::time::Duration;
use std::{env, io, thread};

use raftring_member::{Config, Error, Failure, Refusal};

/// The log is compacted after about 16 writes.
const LOG_BYTES: u64 = 8 << 10;
const WRITE_BYTES: usize = 512;

/// Repeats a call until it succeeds. `None` once the member has stopped.
fn retry<T>(call: impl Fn() -> Result<T, Error>) -> Option<T> {
    loop {
        thread::sleep(Duration::from_millis(10));
        match call() {
            Ok(value) => return Some(value),
            Err(Error::Refused(Refusal::Ended)) => return None,
            Err(_) => {}
        }
    }
}

/// Replies to each command until the input ends.
fn serve_commands(execute: impl Fn(&[&str]) -> Option<String>) {
    for command in io::stdin().lines().map_while(Result::ok) {
        let reply = execute(&Vec::from_iter(command.split(' ')));
        println!("reply {}", reply.unwrap_or_default());
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<_> = env::args().collect();
    let [_, prefix, directory, url, members @ ..] = &arguments[..] else { panic!("too few arguments") };
    let mut config = Config::new("upgrade", url, members).with_env()?;
    config.log_bytes = LOG_BYTES;
    match env::var("SHARDS") {
        Ok(count) => shards::serve(prefix, directory, config, count.parse().expect("a number")),
        Err(_) => single::serve(prefix, directory, config),
    }
}
