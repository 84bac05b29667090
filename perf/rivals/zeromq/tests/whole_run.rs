//! Whole runs: every follower gets every proposal over ZeroMQ.

use std::process::{Command, Output};

use raftring_perf::result_line::ResultLine;

fn run(arguments: &str) -> Output {
    let mut program = Command::new(env!("CARGO_BIN_EXE_zeromq"));
    program
        .args(arguments.split(' '))
        .args(["--duration", "200ms", "--warmup", "20ms"])
        .output()
        .expect("it starts")
}

fn result_of(arguments: &str) -> ResultLine {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().last().expect("it prints its result").parse().expect("a valid line")
}

#[test]
fn all_followers_ack_a_saturating_load() {
    for load in ["--followers 15 --window 64", "--followers 2 --window 4 --entry-size 100k"] {
        let result = result_of(&format!("load --rate max {load}"));
        assert_eq!((result.implementation.as_str(), result.dropped), ("zeromq", 0));
        assert!(result.proposals.expect("it is a load").proposals_per_s > 0.0, "{result}");
    }
}

#[test]
fn each_proposal_that_was_due_has_a_latency() {
    let result = result_of("load --followers 3 --rate 1k");
    assert!(result.samples >= Some(199), "{result}");
}

#[test]
fn a_flag_that_cannot_be_honoured_is_refused() {
    for (arguments, error) in [
        ("push", "only command is load"),
        ("load --ack-only", "no --ack-only"),
        ("load --spin 50us", "--spin never"),
    ] {
        let output = run(arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(error), "{arguments}: {errors}");
    }
}
