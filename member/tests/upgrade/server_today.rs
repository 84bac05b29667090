//! `server_0_3.rs` with the calls that no release has yet.
//!
//! | input | output |
//! |---|---|
//! | `cancel URL`, `move OLD NEW` | `reply done`, or `reply` and the error |
//! | `leaving` | `reply URL URL ...` |

#[path = "server_0_3.rs"]
mod released;

use raftring_member::Failure;

fn main() -> Result<(), Failure> {
    released::serve(|member, command| match command.split_once(' ').unwrap_or((command, "")) {
        ("cancel", url) => Some(released::outcome(member.cancel_removal(url).wait())),
        ("move", urls) => {
            urls.split_once(' ').map(|(old, new)| released::outcome(member.move_member(old, new).wait()))
        }
        ("leaving", _) => Some(member.status().leaving.join(" ")),
        _ => released::execute(member, command),
    })
}
