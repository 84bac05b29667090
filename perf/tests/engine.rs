//! The load `engine`, with its real processes.

use std::path::Path;
use std::process::Command;

use raftring_perf::saved;

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-perf");

/// The engines check that each message arrives once and in order.
#[test]
fn each_design_is_compared_with_its_baselines() {
    for (flags, baselines) in [
        ("--messages=bytes", &["tcp-blocking"][..]),
        ("--messages=raft", &["tcp-blocking"]),
        ("--design=thread", &["tcp-blocking", "tcp-flushing"]),
        ("--design task --followers 3", &["tcp-tasks", "tcp-flushing"]),
    ] {
        let results = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("engine{flags}"));
        // The runs get longer until requests end within them, however slow the machine is.
        let has_requests = (0..8).any(|doublings| {
            let load = format!("engine {flags} --warmup 0 --duration {}ms", 100 << doublings);
            let mut command = Command::new(PROGRAM);
            command.args(["compare", "--rounds", "1", "--results"]).arg(&results);
            let output = command.arg("--").args(load.split(' ')).output().expect("it starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            assert!(
                String::from_utf8_lossy(&output.stdout).contains(&format!("raftring / {}", baselines[0]))
            );
            let reports = saved::read(&results).expect("they are saved");
            let programs = Vec::from_iter(reports.iter().map(|run| run.result.implementation.as_str()));
            assert_eq!(programs, [&["raftring"], baselines].concat());
            reports.iter().all(|run| run.result.msgs_per_s > 0.0 && run.result.p50_us.is_some())
        });
        assert!(has_requests, "{flags}");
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
