//! `server_0_3.rs` with the calls that 0.4.0 has added. `tests/run.sh` also builds it against that release, so it uses only that API.
//!
//! With the variable `SHARDS` it runs `server_shards.rs` instead. `RAFTRING_TOKEN` has the token for `raftring-ctl`.
//!
//! | input | output |
//! |---|---|
//! | `cancel URL`, `move OLD NEW` | `reply done`, or `reply` and the error |
//! | `leaving` | `reply URL URL ...` |

#[path = "server_0_3.rs"]
pub(crate) mod server_0_3;
#[path = "server_shards.rs"]
pub(crate) mod server_shards;

use std::env;

use raftring_member::{Config, Failure, Member};
use server_0_3::outcome;
use server_0_3::server::{self, Words};
use server_shards::ShardWords;

pub(crate) fn configure(config: &mut Config) {
    server_0_3::configure(config);
    config.admin_token = env::var("RAFTRING_TOKEN").ok();
}

pub(crate) fn execute(member: &Member<Words>, command: &str) -> Option<String> {
    match command.split_once(' ').unwrap_or((command, "")) {
        ("cancel", url) => Some(outcome(member.cancel_removal(url).wait())),
        ("move", urls) => urls.split_once(' ').map(|(old, new)| outcome(member.move_member(old, new).wait())),
        ("leaving", _) => Some(member.status().leaving.join(" ")),
        _ => server_0_3::execute(member, command),
    }
}

#[allow(dead_code, reason = "`released_server.rs` has its own")]
fn main() -> Result<(), Failure> {
    match env::var("SHARDS") {
        Ok(count) => server_shards::serve(
            count.parse().expect("a number"),
            |_, _| ShardWords::default(),
            |_| (),
            server_shards::execute,
        ),
        Err(_) => server::serve(configure, execute),
    }
}
