//! gRPC with tonic: the loads and reports of raftring-perf.

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::Tcp;

fn main() -> ExitCode {
    rival::main(&Tcp {
        name: "tonic",
        has_tls: false,
        has_io_uring: false,
        serve: raftring_perf_tonic::serve,
    })
}
