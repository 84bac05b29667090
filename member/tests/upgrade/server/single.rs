//! A member without shards. Its words are `PREFIX-NUMBER`. With the variable `READ_REPLICA` it does not vote.
//!
//! | command | reply |
//! |---|---|
//! | `read` | `WORD WORD ...`, linearizable |
//! | `leader` | its URL, or nothing if no leader is known |
//! | `replicas` | `URL URL ...` |
//! | `can_lose_voter` | `true` or `false` |
//! | `transfer URL`, `remove URL`, `move OLD NEW`, `backup PATH` | `done` |

use std::fs::File;
use std::{env, io, thread};

use raftring_member::{Config, Error, Failure, Member, Refusal};

use crate::words::Words;
use crate::{WRITE_BYTES, retry, serve_commands};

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

fn execute(member: &Member<Words>, command: &[&str]) -> Option<String> {
    match *command {
        ["read"] => return retry(|| member.read(Words::text).wait()),
        ["leader"] => return member.status().leader,
        ["replicas"] => return Some(member.status().replicas.join(" ")),
        ["can_lose_voter"] => return Some(member.status().can_lose_voter.to_string()),
        ["transfer", url] => retry(|| member.transfer_leadership(url).wait())?,
        ["remove", url] => retry(|| match member.remove(url).wait() {
            // An attempt with an unknown outcome has removed it.
            Err(Error::Refused(Refusal::NotAMember)) => Ok(()),
            outcome => outcome,
        })?,
        ["move", old, new] => retry(|| member.move_member(old, new).wait())?,
        ["backup", path] => {
            let mut backup = retry(|| member.backup().wait())?;
            io::copy(&mut backup, &mut File::create(path).expect("a file")).expect("a whole backup");
        }
        _ => panic!("unknown command {command:?}"),
    }
    Some("done".to_owned())
}

pub(crate) fn serve(prefix: &str, directory: &str, mut config: Config) -> Result<(), Failure> {
    config.votes = env::var_os("READ_REPLICA").is_none();
    let member = Member::open(directory, config, Words::default())?;

    let writer = member.clone();
    let prefix = prefix.to_owned();
    thread::spawn(move || write_until_stopped(&writer, &prefix));
    let ended = member.ended();
    thread::spawn(move || {
        serve_commands(|command| execute(&member, command));
        member.stop().wait()
    });
    ended.wait()
}
