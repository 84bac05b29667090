//! Results that releases have saved. They name the baseline `tcp-monoio` and loads of the suite `followers`, which no longer exist.
//!
//! Each archive in `stored/` has what a debug build of that release wrote and printed for these commands:
//!
//! ```text
//! 0.1.0: compare --rival tcp-monoio --rounds 3 --results comparison -- push --duration 300ms --warmup 50ms >output.txt
//! 0.9.0: compare --rival tcp-monoio --rounds 1 --results comparison --suite followers --followers 2 >output.txt
//! both:  load --followers 3 --rate 1000 --duration 500ms --warmup 50ms --json load.json >>output.txt
//! ```

use std::fs;
use std::path::Path;
use std::process::Command;

use raftring_perf::saved;
use raftring_perf::scratch::Scratch;
use serde_json::Value;

/// Each release, with the ratio of raftring's messages to those of `tcp-monoio`.
const RELEASES: [(&str, &str); 2] = [("0.1.0", "4.42 x [4.24..4.90] unclear"), ("0.9.0", "6.73 x unclear")];

fn unpack(release: &str, test: &str) -> Scratch {
    let directory = Scratch::new(&Path::new(env!("CARGO_TARGET_TMPDIR")).join(test)).expect("a directory");
    let archive = format!("{}/tests/stored/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let status = Command::new("tar").args(["-xzf", &archive]).current_dir(directory.path()).status();
    assert!(status.expect("tar starts").success(), "{archive}");
    directory
}

/// Returns what raftring-perf prints for this command line.
fn run_in(directory: &Scratch, line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-perf"));
    let output = command.args(line.split(' ')).current_dir(directory.path()).output().expect("it starts");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("it is text")
}

/// Checks that `read` has all that is stored. It may have further fields.
fn assert_contains(read: &Value, stored: &Value, place: &str) {
    match stored {
        Value::Object(fields) => {
            for (name, field) in fields {
                assert_contains(&read[name], field, &format!("{place}/{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(read.as_array().map(Vec::len), Some(items.len()), "{place}");
            for (at, item) in items.iter().enumerate() {
                assert_contains(&read[at], item, &format!("{place}/{at}"));
            }
        }
        _ => assert_eq!(read, stored, "{place}"),
    }
}

#[test]
fn every_value_of_stored_json_is_read() {
    for (release, _) in RELEASES {
        let directory = unpack(release, "stored-json");
        for (given, file) in [("comparison", "comparison/comparison.json"), ("load.json", "load.json")] {
            let reports = saved::read(&directory.path().join(given)).expect("it has results");
            let stored = fs::read(directory.path().join(file)).expect("a file");
            let stored = serde_json::from_slice(&stored).expect("it is JSON");
            assert_contains(&serde_json::json!(reports), &stored, &format!("{release}/{file}"));
        }
    }
}

#[test]
fn every_field_of_stored_result_lines_is_read() {
    for (release, _) in RELEASES {
        let directory = unpack(release, "stored-lines");
        let file = directory.path().join("output.txt");
        let text = fs::read_to_string(&file).expect("a file");
        let stored = Vec::from_iter(text.lines().filter(|line| line.starts_with("RESULT ")));
        let reports = saved::read(&file).expect("it has results");
        assert_eq!(Vec::from_iter(reports.iter().map(|report| report.line())), stored, "{release}");
    }
}

#[test]
fn report_and_diff_show_a_baseline_that_no_longer_exists() {
    for (release, ratio) in RELEASES {
        let directory = unpack(release, "stored-report");
        let run = |line: &str| run_in(&directory, line);
        for results in ["comparison", "output.txt"] {
            let page = run(&format!("report --output - {results}"));
            assert!(page.contains("raftring / tcp-monoio") && page.contains(ratio), "{release}, {results}");
        }
        let differences = run("diff output.txt load.json");
        assert!(differences.lines().any(|line| line.starts_with("tcp-monoio push ")), "{differences}");
    }
}

#[test]
fn results_of_the_earlier_meter_are_not_compared_silently() {
    const WARNING: &str = "Not comparable: 1 of 2 runs of `load` are from 0.9.0 or earlier";
    for (release, _) in RELEASES {
        let directory = unpack(release, "stored-meter");
        run_in(
            &directory,
            "load --followers 3 --rate 1000 --duration 50ms --warmup 0 --cores 0 --json new.json",
        );
        let today = saved::read(&directory.path().join("new.json")).expect("it has results");
        fs::write(directory.path().join("new.txt"), today[0].line()).expect("a file");
        assert!(run_in(&directory, "diff load.json new.txt").contains(WARNING), "{release}");
        assert!(
            run_in(&directory, "report --output - load.json new.json").contains("Not comparable"),
            "{release}"
        );
        for alike in ["diff load.json load.json", "diff new.txt new.txt"] {
            assert!(!run_in(&directory, alike).contains("Not comparable"), "{release}, {alike}");
        }
    }
}
