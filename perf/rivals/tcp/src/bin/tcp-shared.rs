//! `tcp-tuned` with raftring's broadcast: the leader encodes each proposal once, and its connections share the bytes.
//!
//! A connection copies a short piece and refers to a long one, which goes out in a vectored write. The raft-rs leader builds one
//! append for all followers that are in step.

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::{Tcp, tuned};

fn main() -> ExitCode {
    rival::main(&Tcp { name: "tcp-shared", broadcasts: true, ..tuned::PLAYER })
}
