//! A replicated key-value server: raft-rs for consensus, raftring for transport. It can be a member of an etcd cluster.
//!
//! ```text
//!   clients ── http ──────────▶ inbox ──▶ node (one thread) ──▶ Transport ──▶ other members
//!                                 ▲          │        │
//!   other members ── callbacks ───┘          ▼        ▼
//!                                           log     state, snapshots
//! ```
//!
//! Beside its values, a member needs memory for 32 MiB of recent log entries, and for 24 MiB of entries that are being
//! persisted, plus their copies on the way to disk. Received entries queue up to 8 MiB, plus 64 MiB per stream in the
//! transport; then TCP slows the leader.

mod addresses;
mod callbacks;
mod command_line;
mod connections;
mod data_dir;
mod duplicates;
mod etcd;
mod failures;
mod flags;
mod health;
mod http;
mod identity;
mod inbox;
mod log;
mod logging;
mod member_client;
mod node;
mod reads;
mod server;
mod snapshots;
mod state;
mod tls;
#[path = "../../member/ctl/src/unexpected.rs"]
mod unexpected;
mod worker;

use std::process::ExitCode;

/// The exit status of a member that was removed: it must not be started again.
const REMOVED: u8 = 3;

fn main() -> ExitCode {
    let _log = logging::start();
    let run = || {
        let (flags, warnings) = command_line::parse()?;
        warnings.iter().for_each(logging::warn);
        server::run(&flags)
    };
    match run() {
        Ok(node::End::Stopped) => ExitCode::SUCCESS,
        Ok(node::End::Removed) => ExitCode::from(REMOVED),
        Err(error) => {
            logging::warn(format!("ending: {error:#}"));
            ExitCode::FAILURE
        }
    }
}
