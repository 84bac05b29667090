//! Whole runs of both programs: every message arrives, and the figures fit the flags.

use std::process::Command;

use raftring_perf::result_line::ResultLine;

const PROGRAMS: [(&str, &str); 2] =
    [("tcp-tokio", env!("CARGO_BIN_EXE_tcp-tokio")), ("tcp-monoio", env!("CARGO_BIN_EXE_tcp-monoio"))];

/// Runs both programs, until each has moved something: nothing flows while others have the processors, or before the
/// handshakes of TLS are done. So each run is longer than the last one.
fn run(load: &str) {
    run_until(load, |rate| rate > 0.0);
}

/// Runs both programs, until each reports messages a second that fit.
fn run_until(load: &str, fits: impl Fn(f64) -> bool) {
    for (name, path) in
        PROGRAMS.into_iter().filter(|(name, _)| *name == "tcp-tokio" || !load.contains("--tls"))
    {
        let rates = (1..=10).map(|run| run_once(name, path, load, 200 * run));
        let unfit: Vec<_> = rates.take_while(|rate| !fits(*rate)).collect();
        assert!(unfit.len() < 10, "{name} {load}: messages a second: {unfit:?}");
    }
}

/// Checks the report of one run, which fails if a message is lost, and returns the messages a second.
fn run_once(name: &str, path: &str, load: &str, milliseconds: u32) -> f64 {
    let duration = format!("{milliseconds}ms");
    let time = ["--duration", &duration, "--warmup", "20ms", "--cores", "0"];
    let output = Command::new(path).args(load.split(' ')).args(time).output().expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{name} {load}: {}", String::from_utf8_lossy(&output.stderr));
    let line = text.lines().last().expect("it prints its result");
    let result: ResultLine = line.parse().expect("a line as raftring-perf prints it");
    assert_eq!(result.implementation, name);
    assert!(
        result.dropped == 0 || load.contains("--rate"),
        "only a schedule leaves out what is late: {line}"
    );
    assert!(load.starts_with(&result.mode) && load.contains(&format!("--followers {}", result.followers)));
    assert!(result.msgs_per_s == 0.0 || result.wait_max_us > Some(0.0), "{name} {load}: {line}");
    result.msgs_per_s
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

#[test]
fn a_rate_is_kept_from_a_core_and_from_a_thread() {
    // The rate is that of each follower.
    let is_kept = |rate| (3_600.0..=4_400.0).contains(&rate);
    run_until("push --followers 2 --rate 2000 --burst 4", is_kept);
    run_until("push --followers 2 --rate 2000 --burst 4 --host thread", is_kept);
}

#[test]
fn messages_circle_on_a_core_and_over_a_thread() {
    run("rtt --followers 1");
    run("rtt --followers 16 --host thread");
}

#[test]
fn proposals_are_answered() {
    run("load --followers 3 --rate 200");
    run("load --followers 3 --rate 200 --burst 4 --host thread");
}

#[test]
fn messages_arrive_over_tls() {
    run("push --followers 3 --tls");
    run("push --followers 1 --entry-size 1000000 --window 4 --tls");
    run("rtt --followers 16 --tls");
}
