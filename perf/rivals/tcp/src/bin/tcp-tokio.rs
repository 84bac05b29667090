//! Plain TCP on tokio, or TLS with tokio-rustls.

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::codec::Codec;
use raftring_perf_tcp::{Tcp, on_tokio};

fn main() -> ExitCode {
    rival::main(&Tcp {
        name: "tcp-tokio",
        has_tls: cfg!(feature = "rustls"),
        can_spin: false,
        broadcasts: false,
        codec: Codec::Prost,
        serve: on_tokio::serve,
    })
}
