//! gRPC with tonic: the loads and reports of raftring-perf.

use std::process::ExitCode;

use raftring_perf::rival;
use raftring_perf_tcp::Tcp;
use raftring_perf_tcp::codec::Codec;

fn main() -> ExitCode {
    rival::main(&Tcp {
        name: "tonic",
        has_tls: false,
        can_spin: false,
        broadcasts: false,
        codec: Codec::Prost,
        serve: raftring_perf_tonic::serve,
    })
}
