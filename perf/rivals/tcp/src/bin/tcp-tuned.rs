//! Plain TCP on tokio, tuned as far as we know how: see [`raftring_perf_tcp::tuned`].

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{Tcp, tuned};

fn main() -> ExitCode {
    rival::main(&Tcp {
        name: "tcp-tuned",
        has_tls: false,
        can_spin: true,
        codec: Codec::FixedWidth,
        serve: tuned::serve,
    })
}
