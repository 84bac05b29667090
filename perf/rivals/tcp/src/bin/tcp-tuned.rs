//! Plain TCP on tokio, tuned as far as we know how: see [`raftring_perf_tcp::tuned`].

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::tuned;

fn main() -> ExitCode {
    rival::main(&tuned::PLAYER)
}
