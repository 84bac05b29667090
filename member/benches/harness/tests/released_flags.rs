//! The flags and the fields of the `RESULT` line are stable, because scripts depend on them. Only add to these lists.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{self, Command};

use clap::CommandFactory;

#[test]
fn every_flag_of_member_keeps_its_name() {
    let command = raftring_member_perf::Command::command();
    let member = command.find_subcommand("member").expect("it is released");
    for name in ["commit", "dir", "duration", "loads", "members", "quick", "rounds", "shards", "systems"] {
        assert!(member.get_arguments().any(|flag| flag.get_long() == Some(name)), "--{name}");
    }
}

#[test]
fn the_result_line_of_member_keeps_its_fields_in_their_order() {
    const FIELDS: &str = "impl mode members in_flight size round calls_per_s p50_us p99_us cpu_us_per_call samples \
                          snapshots others_percent disturbed";
    /// It replaces the load program, as in `member.rs`.
    const PROGRAM: &str = r"#!/bin/sh
while read -r mode rest; do
    [ $mode = status ] && echo leads=true applied=0 about=script && continue
    printf 'measuring\ncalls=9 elapsed_ns=9 p50_ns=9 p99_ns=9 snapshots=0\n'
done";
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("released-{}", process::id()));
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(dir.join("program"), PROGRAM).expect("a file");
    fs::set_permissions(dir.join("program"), fs::Permissions::from_mode(0o755)).expect("its own file");
    let flags = "member --quick --members 1 --loads 1x16 --program member=program".split(' ');
    let output =
        Command::new(env!("CARGO_BIN_EXE_raftring-member-perf")).args(flags).current_dir(&dir).output();
    fs::remove_dir_all(dir).expect("its own directory");
    let text = String::from_utf8(output.expect("it starts").stdout).expect("text");
    let line = text.lines().find(|line| line.starts_with("RESULT ")).unwrap_or_default();
    let mut names = line.split(' ').filter_map(|pair| pair.split('=').next());
    assert!(FIELDS.split(' ').all(|field| names.any(|name| name == field)), "{text}");
}
