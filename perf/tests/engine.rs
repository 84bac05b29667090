//! The load `engine`, with its real processes.

use std::path::Path;
use std::process::Command;

use raftring_perf::saved;

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-perf");

/// The engines check that each message arrives once and in order.
#[test]
fn both_kinds_of_message_are_compared_with_blocking_tcp() {
    for messages in ["bytes", "raft"] {
        let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("engine-{messages}"));
        // The runs get longer until requests end within them, however slow the machine is.
        let has_requests = (0..8).any(|doublings| {
            let load = format!("engine --messages {messages} --warmup 0 --duration {}ms", 100 << doublings);
            let mut command = Command::new(PROGRAM);
            command.args(["compare", "--rounds", "1", "--results"]).arg(&results);
            let output = command.arg("--").args(load.split(' ')).output().expect("it starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            assert!(String::from_utf8_lossy(&output.stdout).contains("raftring / tcp-blocking"));
            let reports = saved::read(&results).expect("they are saved");
            let programs = Vec::from_iter(reports.iter().map(|run| run.result.implementation.as_str()));
            assert_eq!(programs, ["raftring", "tcp-blocking"]);
            reports.iter().all(|run| run.result.msgs_per_s > 0.0 && run.result.p50_us.is_some())
        });
        assert!(has_requests, "{messages}");
    }
}

#[test]
fn a_number_of_clients_outside_the_limits_is_refused() {
    for clients in ["0", "1025"] {
        let output =
            Command::new(PROGRAM).args(["engine", "--clients", clients]).output().expect("it starts");
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("give 1 to 1024")
        );
    }
}
