//! A member with shards. Its words are `SHARD/PREFIX-NUMBER`. With the variable `REPLICAS` the shards are spread. `APP_VERSION` has
//! the version of the application.
//!
//! | command | reply |
//! |---|---|
//! | `read SHARD` | `WORD WORD ...`, linearizable |
//! | `noise SHARD`, `version SHARD` | the noise, or the version of the last write, linearizable |
//! | `voters`, `voters SHARD` | `URL URL ...`, of the root group or of that shard |
//! | `is_settled` | `true` if all shards have a leader and all their replicas, and no replica has to move |
//! | `corrupt SHARD NUMBER` | `done`, after a write that sets the noise only in this member's replica |

use std::time::Duration;
use std::{env, thread};

use raftring_member::{Config, Error, Failure, Layout, Shard, Shards};

use crate::words::ShardWords;
use crate::{WRITE_BYTES, retry, serve_commands};

/// Each writer pauses so long between two writes, because a test has one writer for each shard at each member.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

fn write_until_stopped(member: &Shards<ShardWords>, shard: &Shard<ShardWords>, prefix: &str) -> Option<()> {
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

fn execute(member: &Shards<ShardWords>, command: &[&str]) -> Option<String> {
    let shard = |number: &str| member.all().nth(number.parse().expect("a number")).expect("a shard");
    let reply = match *command {
        [query @ ("read" | "noise" | "version"), number] => {
            String::from_utf8(retry(|| shard(number).query(query).wait())?).expect("text")
        }
        ["voters"] => member.status().voters.join(" "),
        ["voters", number] => shard(number).status().voters.join(" "),
        ["is_settled"] => {
            let health = member.status().shards.expect("it has shards");
            let unsettled = [health.leaderless, health.under_replicated, health.failed, health.moving];
            (health.moves_left == 0 && unsettled.iter().all(Vec::is_empty)).to_string()
        }
        ["corrupt", number, noise] => {
            retry(|| shard(number).submit(format!("corrupt {} {noise}", member.status().url)).wait())?;
            "done".to_owned()
        }
        _ => panic!("unknown command {command:?}"),
    };
    Some(reply)
}

pub(crate) fn serve(prefix: &str, directory: &str, mut config: Config, shards: u16) -> Result<(), Failure> {
    config.app_version = env::var("APP_VERSION").expect("a version").parse().expect("a number");
    let layout = match env::var("REPLICAS") {
        Ok(replicas) => Layout::spread(shards, replicas.parse().expect("a number")),
        Err(_) => Layout::everywhere(shards),
    };
    let url = config.url.clone();
    let open = move |shard, files: &_| Ok(ShardWords::open(&url, shard, files));
    let member = Shards::open(directory, config, layout, open)?;

    for shard in member.all() {
        let writer = member.clone();
        let prefix = prefix.to_owned();
        thread::spawn(move || write_until_stopped(&writer, &shard, &prefix));
    }
    let ended = member.ended();
    thread::spawn(move || {
        serve_commands(|command| execute(&member, command));
        member.stop().wait()
    });
    ended.wait()
}
