//! What a run prints and saves, wherever its output goes and whatever its process may use.

use std::fs::File;
use std::io::{BufRead, BufReader, pipe};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use raftring_perf::report::Report;
use raftring_perf::{affinity, saved};
use raftring_testkit::{Need, skip, wait_for};
use rustix::process::{Pid, Signal, kill_process_group};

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
fn a_row_of_rates_has_intervals_a_knee_and_every_file() {
    let folder = file("rates");
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).expect("a folder");
    let flags = "load --rate 1k,2k --duration 100ms --warmup 0 --interval 20ms --hgrm . --json j --csv - --prometheus p";
    let output =
        Command::new(PROGRAM).args(flags.split(' ')).current_dir(&folder).output().expect("it starts");
    let printed = errors(&output);
    assert!(output.status.success() && printed.contains("knee"), "{printed}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().count(), 3, "a head and two rows");
    let reports = saved::read(&folder.join("j")).expect("it is saved");
    for Report { result, intervals, .. } in &reports {
        assert_eq!(Some(intervals.iter().map(|interval| interval.samples).sum()), result.samples);
        assert!(intervals.iter().all(|interval| printed.contains(&interval.to_string())), "{printed}");
        // The line has numbers for scripts, however few the samples are.
        assert_eq!(result.p999_us.is_some(), result.samples > Some(0));
    }
    // Each rate has a `.hgrm` and a `.hlog`.
    assert_eq!((reports.len(), folder.read_dir().expect("a folder").count()), (2, 6));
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
        let line = format!("ulimit {limit} && exec \"$0\" push --duration 50ms --warmup 0 --followers 32");
        Command::new("sh").args(["-c", &line, PROGRAM]).output().expect("it starts")
    };
    // With fewer descriptors than listeners the error comes at once, not after a timeout of the dials.
    let (soft, hard) = (limited("-Sn 64"), limited("-n 24"));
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

/// A process and its children, which are killed when this is dropped.
struct Group(Child);

impl Group {
    fn start(command: &mut Command) -> Self {
        Self(command.process_group(0).stdout(Stdio::piped()).spawn().expect("it starts"))
    }

    fn signal(&self, signal: Signal) {
        let _ = kill_process_group(Pid::from_child(&self.0), signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.signal(Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

#[test]
fn an_interrupted_comparison_leaves_results_for_a_report() {
    let folder = file("interrupted");
    let _ = std::fs::remove_dir_all(&folder);
    let mut compare = Command::new(PROGRAM);
    compare.args(["compare", "--rounds", "1000", "--results"]).arg(&folder);
    let compare = Group::start(compare.args("-- push --duration 50ms --warmup 0".split(' ')));
    wait_for("the first result", || saved::read(&folder).ok());
    drop(compare);
    let report = Command::new(PROGRAM).args(["report", "--output", "-"]).arg(&folder).output();
    let report = report.expect("it starts");
    assert!(report.status.success(), "{}", errors(&report));
}

#[test]
fn an_interrupted_run_prints_and_saves_what_it_has_measured() {
    let json = file("interrupted.json");
    let flags = "load --rate 1k --warmup 0 --duration 600s --interval 50ms --json";
    let mut run = Group::start(Command::new(PROGRAM).args(flags.split(' ')).arg(&json));
    let mut lines = BufReader::new(run.0.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(lines.nth(1).is_some(), "the first interval has ended");
    run.signal(Signal::INT);
    assert!(lines.last().is_some_and(|line| line.starts_with("RESULT ") && line.ends_with(" failed_runs=1")));
    assert_eq!(run.0.wait().expect("it ends").signal(), Some(Signal::INT.as_raw()));
    let report = saved::read(&json).expect("it is saved").remove(0);
    assert!(report.elapsed_s < 600.0 && report.failure.is_some_and(|why| why.contains("interrupted")));
}

#[test]
fn a_saturated_run_lasts_eight_windows_and_drops_nothing() {
    let flags = "load --rate max --window 50 --followers 1,3 --warmup 0 --duration 1us --json -";
    let output = Command::new(PROGRAM).args(flags.split(' ')).output().expect("it starts");
    let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("nothing but JSON");
    assert_eq!(reports.len(), 2);
    for Report { result, elapsed_s, .. } in reports {
        let acked = result.proposals.expect("it is a load").proposals_per_s * elapsed_s;
        assert!((acked > 399.0 || elapsed_s >= 20.0) && result.dropped == 0, "{result}");
    }
}

#[test]
fn saved_results_have_their_rounds_and_say_that_a_run_failed() {
    let (directory, lines) = (file("failed"), file("failed.txt"));
    let mut compare = Command::new(PROGRAM);
    compare.args("compare --rounds 1 --rival /bin/false --results".split(' ')).arg(&directory);
    let output = compare.args("-- push --duration 50ms --warmup 0".split(' ')).output().expect("it starts");
    let invalid = "1 run failed, so this comparison is invalid";
    assert!(!output.status.success() && errors(&output).contains(invalid), "{}", errors(&output));
    std::fs::write(&lines, output.stdout).expect("a file");
    for results in [&directory, &lines] {
        assert_eq!(saved::read(results).expect("it is saved")[0].round, Some(1));
        let report = Command::new(PROGRAM).args(["report", "--output", "-"]).arg(results).output();
        let diff = Command::new(PROGRAM).arg("diff").args([results, results]).output();
        let (report, diff) = (report.expect("it starts"), diff.expect("it starts"));
        for printed in [report.stdout, report.stderr, diff.stdout] {
            assert!(String::from_utf8_lossy(&printed).contains(invalid), "{}", results.display());
        }
    }
}

/// With so few descriptors, all loads with many followers fail at once.
#[test]
fn an_overview_names_each_cause_of_failed_runs_once_and_what_it_skips() {
    let directory = file("overview");
    let line = "ulimit -n 24 && exec \"$0\" --details --rounds 1 --rival /bin/false --results \"$1\"";
    let output = Command::new("sh").args(["-c", line, PROGRAM]).arg(&directory).output().expect("it starts");
    let (printed, errors) = (String::from_utf8_lossy(&output.stdout), errors(&output));
    assert!(printed.contains("Skipped `rtt --followers 128`: raise ulimit -Hn"), "{printed}");
    assert!(!output.status.success() && directory.join("overview.html").exists(), "{errors}");
    let of_baseline: Vec<&str> = errors.lines().filter(|line| line.starts_with("false ")).collect();
    let expected = [
        "false load --followers 3 --rate 200, the first of 13 runs: exit status: 1",
        "false load --followers 3 --rate 0.5cpu, the first of 4 runs: the cost of a proposal with false was not measured",
    ];
    assert_eq!(of_baseline, expected);
    let of_engine = errors.lines().find(|line| line.starts_with("raftring engine "));
    assert!(of_engine.is_some_and(|line| line.contains("Too many open files")), "{errors}");
}

/// Method: a namespace of process ids. `unshare` ignores the signal, and exits as its child does.
#[test]
fn sigterm_ends_process_1_of_a_container() {
    let unshare = |program: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--pid", "--fork", program]);
        command
    };
    if !unshare("true").output().is_ok_and(|output| output.status.success()) {
        return skip(Need::UserNamespaces, "user namespaces are not allowed here");
    }
    let mut follower = Group::start(unshare(PROGRAM).args(["follow", "--listen", "127.0.0.1:0"]));
    let mut output = BufReader::new(follower.0.stdout.take().expect("it is piped"));
    assert!(output.read_line(&mut String::new()).expect("it says where it listens") > 0);
    follower.signal(Signal::TERM);
    assert_eq!(wait_for("its end", || follower.0.try_wait().expect("a child")).code(), Some(128 + 15));
}
