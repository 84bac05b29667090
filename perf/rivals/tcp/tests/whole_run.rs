//! Whole runs of all programs: every message arrives, and the figures fit the flags.

use std::process::Command;
use std::time::Instant;

use raftring_perf::result_line::ResultLine;

const PROGRAMS: [(&str, &str); 3] = [
    ("tcp-tuned", env!("CARGO_BIN_EXE_tcp-tuned")),
    ("tcp-shared", env!("CARGO_BIN_EXE_tcp-shared")),
    ("tcp-tokio", env!("CARGO_BIN_EXE_tcp-tokio")),
];

/// Runs all programs, until each has moved something: nothing flows while others have the processors, or before the
/// handshakes of TLS are done. So each run is twice as long as the last one.
fn run(load: &str) {
    run_and_check(load, |_| ());
}

/// Like [`run`], and passes every run to `check`.
fn run_and_check(load: &str, check: impl Fn(&Run)) {
    for (name, path) in
        PROGRAMS.into_iter().filter(|(name, _)| *name != "tcp-tokio" || !load.contains("--ack-only"))
    {
        let runs = (0..10).map(|run| run_once(name, path, load, 200 << run));
        assert!(runs.inspect(&check).any(|run| run.result.msgs_per_s > 0.0), "{name} {load}: nothing flows");
    }
}

#[derive(Debug)]
struct Run {
    result: ResultLine,
    /// The program has measured for at least this many seconds.
    seconds_min: f64,
    /// The lifetime of its process.
    seconds_max: f64,
}

/// Checks the report of one run, which fails if a message is lost.
fn run_once(name: &str, path: &str, load: &str, milliseconds: u32) -> Run {
    let began = Instant::now();
    let duration = format!("{milliseconds}ms");
    let time = ["--duration", &duration, "--warmup", "20ms", "--cores", "0"];
    let output = Command::new(path).args(load.split(' ')).args(time).output().expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{name} {load}: {}", String::from_utf8_lossy(&output.stderr));
    let line = text.lines().last().expect("it prints its result");
    let result: ResultLine = line.parse().expect("a line as raftring-perf prints it");
    assert_eq!(result.implementation, name);
    assert!(
        result.dropped == 0 || load.contains("--rate") && !load.contains("--rate max"),
        "only a schedule leaves out what is late: {line}"
    );
    assert!(load.starts_with(&result.mode) && load.contains(&format!("--followers {}", result.followers)));
    assert!(result.msgs_per_s == 0.0 || result.wait_max_us > Some(0.0), "{name} {load}: {line}");
    Run { result, seconds_min: f64::from(milliseconds) / 1e3, seconds_max: began.elapsed().as_secs_f64() }
}

#[test]
fn a_push_flows_from_a_core_and_from_a_thread() {
    run("push --followers 3 --entries-per-message 2");
    run("push --followers 3 --host thread");
}

#[test]
fn a_message_larger_than_a_read_arrives() {
    run("push --followers 1 --entry-size 1000000 --window 4");
}

/// With so many followers, tuned TCP shares a read buffer and writes early.
#[test]
fn small_and_large_messages_reach_many_followers() {
    run("push --followers 40");
    run("push --followers 40 --entry-size 300000 --window 4");
    run("load --followers 40 --rate 500");
}

/// A slow machine sends less, so only the upper bound holds on any machine.
#[test]
fn a_rate_limits_a_push_from_a_core_and_from_a_thread() {
    let is_limited = |run: &Run| {
        // The rate is that of each follower.
        let due_max = 2.0 * (2_000.0 * run.seconds_max + 4.0);
        assert!(run.result.samples.expect("a count") as f64 <= due_max, "{run:?}");
    };
    run_and_check("push --followers 2 --rate 2000 --burst 4", is_limited);
    run_and_check("push --followers 2 --rate 2000 --burst 4 --host thread", is_limited);
}

#[test]
fn messages_circle_on_a_core_and_over_a_thread() {
    run("rtt --followers 1");
    run("rtt --followers 16 --host thread");
}

/// A proposal counts when it was due, however late it is answered.
#[test]
fn each_proposal_that_is_due_is_answered_or_counted_as_dropped() {
    let keeps_rate = |run: &Run| {
        let answered = run.result.samples.expect("a count") as f64;
        assert!(answered + run.result.dropped as f64 >= 200.0 * run.seconds_min - 4.0, "{run:?}");
        assert!(answered <= 200.0 * run.seconds_max + 4.0, "{run:?}");
    };
    run_and_check("load --followers 3 --rate 200", keeps_rate);
    run_and_check("load --followers 3 --rate 200 --burst 4 --host thread", keeps_rate);
}

/// A saturated run fails unless each follower gets each entry once and in order.
#[test]
fn each_leader_reaches_each_kind_of_followers() {
    for leader in ["synthetic", "raft-rs"] {
        for ack_only in [false, true] {
            let flag = if ack_only { " --ack-only" } else { "" };
            for shape in
                ["--followers 3 --host thread", "--followers 30 --entry-size 5000 --entries-per-message 2"]
            {
                run_and_check(
                    &format!("load --rate max --window 32 {shape} --leader {leader}{flag}"),
                    |run| {
                        assert_eq!(
                            (run.result.leader.as_deref(), run.result.ack_only),
                            (Some(leader), Some(ack_only))
                        );
                    },
                );
            }
        }
    }
}

#[test]
fn a_flag_that_cannot_be_honoured_is_refused() {
    let [(_, tuned), _, (_, tokio)] = PROGRAMS;
    for (path, flag, cure) in [
        (tokio, "--spin=50us", "give --spin never"),
        (tokio, "--spin=adaptive", "give --spin never"),
        (tokio, "--driver=io_uring", "give --driver epoll"),
        (tokio, "--ack-only", "leave --ack-only out"),
        (tuned, "--driver=io_uring", "give --driver epoll"),
    ] {
        let output = Command::new(path).args(["load", flag]).output().expect("it starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(cure), "{path} {flag}: {errors}");
    }
    run("push --followers 1 --spin 0 --driver epoll");
}

#[test]
fn messages_arrive_over_tls() {
    run("push --followers 3 --tls");
    run("push --followers 1 --entry-size 1000000 --window 4 --tls");
    run("rtt --followers 16 --tls");
    run("load --followers 3 --rate max --window 32 --leader raft-rs --tls");
}
