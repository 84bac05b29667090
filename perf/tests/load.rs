//! Whole runs of `load` on raftring, with each leader and each kind of followers.

use std::net::TcpListener;
use std::process::{Command, Output};

use raftring_perf::affinity;
use raftring_perf::result_line::ResultLine;

const LEADERS: &[&str] = if cfg!(feature = "raft-rs") { &["synthetic", "raft-rs"] } else { &["synthetic"] };

fn load(flags: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-perf"));
    command.args("load --duration 20ms --warmup 0".split(' ')).args(flags.split_whitespace());
    command.output().expect("it starts")
}

/// A saturated run fails unless each follower gets each entry once and in order. It lasts until all have acked several windows.
fn saturate(flags: &str) -> ResultLine {
    let output = load(&format!("--rate max --window 32 {flags}"));
    assert!(output.status.success(), "{flags}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let result: ResultLine = text.lines().last().expect("a result").parse().expect("a valid line");
    let has_proposals = result.proposals.is_some_and(|proposals| proposals.proposals_per_s > 0.0);
    assert!(has_proposals && result.dropped == 0, "{flags}: {result}");
    result
}

#[test]
fn each_leader_reaches_each_kind_of_followers() {
    for &leader in LEADERS {
        for ack_only in [false, true] {
            let flag = if ack_only { "--ack-only" } else { "" };
            for shape in [
                "--followers 20",
                "--followers 3 --host thread --entries-per-message 3",
                "--followers 2 --entry-size 300000 --proposals-per-call 2",
            ] {
                let result = saturate(&format!("--cores 0 {shape} --leader {leader} {flag}"));
                assert_eq!((result.leader.as_deref(), result.ack_only), (Some(leader), Some(ack_only)));
            }
        }
    }
}

#[test]
fn each_core_of_the_leader_broadcasts_to_its_followers() {
    let cpus = affinity::allowed().expect("this process has CPUs");
    let cores = Vec::from_iter(cpus.iter().take(2).map(usize::to_string));
    for flag in ["--send owned", "--ack-only"] {
        saturate(&format!("--followers 5 --cores {} --leader-cores {} {flag}", cores.join(","), cores.len()));
    }
}

#[test]
fn followers_that_only_ack_are_refused_on_other_machines() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let output = load(&format!("--cores 0 --ack-only --followers {address}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("give a number of --followers"), "{errors}");
}
