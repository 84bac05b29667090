//! What a run prints and saves, wherever its output goes and whatever its process may use.

use std::fs::File;
use std::io::pipe;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use raftring_perf::report::Report;
use raftring_perf::{affinity, saved};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-perf");

/// A short run with these flags.
fn push(flags: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["push", "--duration", "50ms", "--warmup", "10ms"]).args(flags);
    command
}

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_closed_output_ends_only_the_printing() {
    let json = file("closed.json");
    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    let mut run = push(&["--json"]);
    run.arg(&json).stdout(writer.try_clone().expect("a descriptor")).stderr(writer);
    assert!(run.status().expect("it starts").success());
    assert_eq!(saved::read(&json).expect("it is saved").len(), 1);
}

#[test]
fn results_that_cannot_be_printed_are_saved() {
    let json = file("full.json");
    let full = File::options().write(true).open("/dev/full").expect("a device that is always full");
    let output = push(&["--json"]).arg(&json).stdout(full).output().expect("it starts");
    assert!(!output.status.success() && errors(&output).contains("cannot print: "), "{}", errors(&output));
    assert_eq!(saved::read(&json).expect("it is saved").len(), 1);
}

#[test]
fn json_is_alone_on_standard_output() {
    for name in ["-", "/dev/stdout"] {
        let output = push(&["--json", name]).output().expect("it starts");
        let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("nothing but JSON");
        assert!(errors(&output).ends_with(&format!("{}\n", reports[0].result)), "{}", errors(&output));
    }
}

#[test]
fn the_default_is_a_core_that_the_process_may_use() {
    let last = affinity::default_cores().rsplit(',').next().and_then(|core| core.parse().ok());
    let last = last.expect("a list of numbers");
    // Processes have the CPUs of the thread that starts them.
    affinity::pin(last).expect("it may be used");
    let output = push(&["--json", "-"]).output().expect("it starts");
    assert!(output.status.success(), "{}", errors(&output));
}

#[test]
fn followers_have_the_descriptors_that_the_system_allows_or_the_error_says_so() {
    let limited = |limit: &str| {
        let line = format!("ulimit {limit} && exec \"$0\" push --duration 50ms --warmup 0 --followers 16");
        Command::new("sh").args(["-c", &line, PROGRAM]).output().expect("it starts")
    };
    let (soft, hard) = (limited("-Sn 64"), limited("-n 32"));
    assert!(soft.status.success(), "{}", errors(&soft));
    assert!(!hard.status.success() && errors(&hard).contains("ulimit -n"), "{}", errors(&hard));
}

#[test]
fn the_baseline_of_a_quorum_is_measured_and_says_where() {
    let mut floor = Command::new(PROGRAM);
    floor.args("floor --quorum --followers 3 --rate 2000 --duration 100ms --warmup 0 --json -".split(' '));
    let output = floor.output().expect("it starts");
    let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("nothing but JSON");
    let Report { result, origin, .. } = &reports[0];
    assert!(result.mode == "load" && result.samples.is_some_and(|samples| samples <= 200), "{result}");
    let origin = origin.as_ref().expect("each result has one");
    assert!(origin.flags.contains("--quorum") && result.build.as_ref() == Some(&origin.build), "{origin:?}");
}
