//! Whole runs: every message arrives over gRPC.

use std::process::Command;

use raftring_perf::result_line::ResultLine;

/// Runs until something has moved: nothing flows while others have the processors.
fn run(load: &str) {
    assert!((0..8).any(|doublings| run_once(load, 200 << doublings) > 0.0), "{load}: nothing ever arrives");
}

/// Checks the report of one run, which fails if a message is lost, and returns the messages a second.
fn run_once(load: &str, milliseconds: u32) -> f64 {
    let duration = format!("{milliseconds}ms");
    let time = ["--duration", &duration, "--warmup", "20ms", "--cores", "0"];
    let program = Command::new(env!("CARGO_BIN_EXE_tonic")).args(load.split(' ')).args(time).output();
    let output = program.expect("it starts");
    assert!(output.status.success(), "{load}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let result: ResultLine =
        text.lines().last().expect("it prints its result").parse().expect("a valid line");
    assert_eq!(result.implementation, "tonic");
    assert!(
        result.dropped == 0 || load.contains("--rate"),
        "only a schedule leaves out what is late: {result}"
    );
    result.msgs_per_s
}

#[test]
fn messages_arrive_from_a_core_and_from_a_thread() {
    run("push --followers 3 --entries-per-message 2");
    run("push --followers 1 --entry-size 1000000 --window 8 --host thread");
}

#[test]
fn messages_circle() {
    run("rtt --followers 16 --spin never --driver epoll");
}

#[test]
fn a_flag_that_cannot_be_honoured_is_refused() {
    for (flag, cure) in [("--spin=50us", "give --spin never"), ("--driver=io_uring", "give --driver epoll")] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_tonic")).args(["rtt", flag]).output().expect("it starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(cure), "{flag}: {errors}");
    }
}
