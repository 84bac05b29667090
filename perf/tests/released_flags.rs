//! The command line and the fields of the `RESULT` line are stable, because scripts depend on them. Only add
//! to these lists.

use std::collections::BTreeSet;
use std::process::Command;

use clap::CommandFactory;
use raftring_perf::affinity::default_cores;
use raftring_perf::cli::Cli;
use raftring_perf::result_line::ResultLine;

/// One flag per line: its subcommand, its name, and its default, if any; and each allowed value of flags with
/// fixed values.
const FLAGS: &str = include_str!("released_flags.txt");

/// The fields of the line, in order.
const FIELDS: [&str; 17] = [
    "impl",
    "mode",
    "host",
    "followers",
    "entry_size",
    "entries_per_message",
    "msgs_per_s",
    "entries_per_s",
    "bytes_per_s",
    "cpu_ns_per_msg",
    "p50_us",
    "p90_us",
    "p99_us",
    "p999_us",
    "max_us",
    "dropped",
    "tls",
];

#[test]
fn every_flag_keeps_its_name_and_its_default() {
    let mut found = BTreeSet::new();
    for command in Cli::command().get_subcommands() {
        for flag in command.get_arguments() {
            let name =
                flag.get_long().map_or_else(|| format!("<{}>", flag.get_id()), |name| format!("--{name}"));
            let defaults: Vec<_> =
                flag.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
            let default = match (name.as_str(), defaults.join(",")) {
                // The default folder for files depends on the machine.
                ("--dir", _) => String::new(),
                // The first two CPUs that the process may use are 0 and 1 in most places.
                ("--cores", cores) if cores == default_cores() => "0,1".to_owned(),
                (_, default) => default,
            };
            let command = command.get_name();
            found.insert(format!("{command} {name} {default}").trim_end().to_owned());
            for value in flag.get_possible_values() {
                found.insert(format!("{command} {name}={}", value.get_name()));
            }
        }
    }
    let lost: Vec<_> = FLAGS.lines().filter(|flag| !found.contains(*flag)).collect();
    assert!(lost.is_empty(), "removed, or with another default: {lost:#?}\nof {found:#?}");
}

#[test]
fn the_result_line_keeps_its_fields_in_their_order() {
    let values = "raftring push core 1 64 1 5 5 320 3.5 1 2 3 - 4 0 true".split(' ');
    let pairs: Vec<_> = FIELDS.iter().zip(values).map(|(name, value)| format!("{name}={value}")).collect();
    let line: ResultLine = format!("RESULT {}", pairs.join(" ")).parse().expect("a good line");
    let written = line.to_string();
    let mut names = written.split_whitespace().skip(1).filter_map(|pair| pair.split('=').next());
    assert!(FIELDS.iter().all(|field| names.any(|name| name == *field)), "{written}");
}

/// Some loads add these fields to the line.
#[test]
fn the_optional_fields_keep_their_names_and_their_order() {
    let optional = "rate=9 proposals_per_s=8 answer_p50_us=1.5 answer_p99_us=2.5 late_p50_us=3.5 late_p99_us=- \
                    samples=7 wait_max_us=4.5 share_min=0.25 build=lto";
    let required =
        FIELDS.map(|name| format!("{name}={}", if name == "tls" { "true" } else { "1" })).join(" ");
    let line: ResultLine = format!("RESULT {required} {optional}").parse().expect("a good line");
    let written = line.to_string();
    let mut pairs = written.split_whitespace();
    assert!(optional.split(' ').all(|expected| pairs.any(|pair| pair == expected)), "{written}");
}

#[test]
fn the_result_line_of_engine_keeps_its_fields_and_its_names() {
    for (flag, name) in [("--messages=bytes", "raftring"), ("--blocking", "tcp-blocking")] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-perf"));
        let output =
            command.args(["engine", "--warmup=0", "--duration=10ms", flag]).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).expect("text");
        let start = format!("RESULT impl={name} mode=engine host=thread followers=2 ");
        let line = text.lines().find(|line| line.starts_with(&start)).unwrap_or_default();
        let mut names = line.split(' ').filter_map(|pair| pair.split('=').next());
        let mut fields = FIELDS.into_iter().chain(["samples", "build"]);
        assert!(fields.all(|field| names.any(|name| name == field)), "{text}");
    }
}
