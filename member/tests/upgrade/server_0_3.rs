//! `server.rs` with the calls that 0.3.0 has added. `tests/run.sh` also builds it against that release, so it uses only that API.
//!
//! With the variable `READ_REPLICA` it does not vote.
//!
//! | input | output |
//! |---|---|
//! | `transfer URL`, `remove URL`, `backup PATH` | `reply done` |
//! | `remove_once URL` | `reply done`, or `reply` and the error |
//! | `replicas` | `reply URL URL ...` |
//! | `can_lose_voter` | `reply true` or `reply false` |

pub(crate) mod server;

use std::fs::File;
use std::{env, io};

use raftring_member::{Config, Error, Failure, Member, Refusal};
use server::{Words, retry};

pub(crate) fn outcome(result: Result<(), Error>) -> String {
    result.map_or_else(|error| error.to_string(), |()| "done".to_owned())
}

pub(crate) fn execute(member: &Member<Words>, command: &str) -> Option<String> {
    match command.split_once(' ').unwrap_or((command, "")) {
        ("replicas", _) => return Some(member.status().replicas.join(" ")),
        ("can_lose_voter", _) => return Some(member.status().can_lose_voter.to_string()),
        ("remove_once", url) => return Some(outcome(member.remove(url).wait())),
        ("transfer", url) => retry(|| member.transfer_leadership(url).wait())?,
        ("remove", url) => retry(|| match member.remove(url).wait() {
            // An attempt with an unknown outcome has removed it.
            Err(Error::Refused(Refusal::NotAMember)) => Ok(()),
            outcome => outcome,
        })?,
        ("backup", path) => {
            let mut backup = retry(|| member.backup().wait())?;
            io::copy(&mut backup, &mut File::create(path).expect("a file")).expect("a whole backup");
        }
        _ => panic!("unknown command {command}"),
    }
    Some("done".to_owned())
}

pub(crate) fn configure(config: &mut Config) {
    config.votes = env::var_os("READ_REPLICA").is_none();
}

#[allow(dead_code, reason = "`server_0_4.rs` has its own")]
fn main() -> Result<(), Failure> {
    server::serve(configure, execute)
}
