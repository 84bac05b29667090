//! The command lines that `run.sh` makes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Parser;
use raftring_perf::cli::{self, Cli, CompareArgs, Suite};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/run.sh");

/// Makes a folder with tools that do nothing, and with a program that does this.
fn make_target(name: &str, program: &str) -> PathBuf {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    ["cargo", "go"].iter().for_each(|tool| make_program(&target.join(tool), "exit 0"));
    make_program(&target.join("release/raftring-perf"), program);
    make_program(&target.join("lto/raftring-perf"), program);
    make_program(&target.join("debug/raftring-member-perf"), program);
    target
}

/// The script, called in `folder` with tools and programs from `target`.
fn script(folder: &Path, target: &Path) -> Command {
    let path = format!("{}:{}", target.display(), std::env::var("PATH").expect("it is set"));
    let mut script = Command::new(SCRIPT);
    script.current_dir(folder).env("PATH", path).env("CARGO_TARGET_DIR", target);
    script
}

/// Runs the script with a program that only prints its arguments, and parses these.
fn run(target: &Path, line: &str) -> cli::Command {
    let mut script = script(Path::new("."), target);
    script.args(line.split_whitespace());
    let output = script.output().expect("it starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    let arguments = String::from_utf8(output.stdout).expect("it is text");
    let parsed = Cli::try_parse_from(["raftring-perf"].into_iter().chain(arguments.lines()));
    parsed.unwrap_or_else(|error| panic!("{line}: {error}")).command
}

fn make_program(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("it is in a folder")).expect("a folder");
    fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its own file");
}

#[test]
fn flags_of_the_caller_replace_the_defaults() {
    // The folder of a user may have a space.
    let target = make_target("run script", "printf '%s\\n' \"$@\"");
    let compare = |line: &str| match run(&target, line) {
        cli::Command::Compare(args) => args,
        other => panic!("{line} is no comparison: {other:?}"),
    };
    let what = |args: &CompareArgs| (args.suite, args.turns.rounds, args.turns.rivals.len());
    assert_eq!(what(&compare("")), (Suite::Overview, 5, 2));
    assert!(compare("--lto --details").turns.rivals[0].ends_with("lto/tcp-tokio"));
    assert_eq!(what(&compare("--suite full")), (Suite::Full, 1, 0));
    assert_eq!(what(&compare("--quick")), (Suite::Quick, 3, 1));
    assert_eq!(what(&compare("--quick --suite=full --rounds=2 --results x")), (Suite::Full, 2, 1));
    assert_eq!(what(&compare("--rivals")), (Suite::Standard, 5, 4));
    assert_eq!(what(&compare("--rivals --suite full --rounds 3")), (Suite::Full, 3, 4));
    assert_eq!(what(&compare("quorum")), (Suite::Quorum, 5, 2));
    assert_eq!(what(&compare("sweep")), (Suite::Sweep, 5, 3));
    assert_eq!(what(&compare("cores")), (Suite::Cores, 5, 0));
    assert_eq!(what(&compare("--tls")), (Suite::Tls, 5, 1));
    assert!(matches!(run(&target, "follow --listen :7000-7127 --rival tcp-tuned"), cli::Command::Follow(_)));
    for line in
        ["--rival tonic", "--rivals --rival=tonic", "quorum --rival tonic", "compare --rival tonic -- load"]
    {
        assert_eq!(compare(line).turns.rivals, [target.join("release/tonic")], "{line}");
    }
    assert_eq!(compare("--rival ./tonic").turns.rivals, [Path::new("./tonic")]);
    assert_eq!(what(&compare("--rivals --rival mine")), (Suite::Standard, 5, 5));
    for line in ["--quick -- push --window 4", "--rivals --rounds 1 -- push --window 4"] {
        assert_eq!(compare(line).load, ["push", "--window", "4"]);
    }
    for line in ["--report=page.html", "--report page.html"] {
        assert_eq!(compare(line).report.as_deref(), Some(Path::new("page.html")));
    }
    for line in ["--tls --results x", "goals --rounds 1 --results x", "push --json=x --hgrm y", "floor"] {
        run(&target, line);
    }
    for line in ["spread", "spread idle 3 6", "--lto spread --quick relay", "spread soak 1 --dir x"] {
        assert!(matches!(run(&target, line), cli::Command::Spread(_)), "{line}");
    }
}

#[test]
fn paths_are_relative_to_the_folder_of_the_caller() {
    let target = make_target("caller", "printf '%s\\n' \"$PWD\" \"$RAFTRING_PERF_RESULTS\" \"$@\"");
    let folder = target.join("elsewhere");
    fs::create_dir_all(&folder).expect("a folder");
    let lines = |arguments: &[&str]| {
        let output = script(&folder, &target)
            .env("CARGO_TARGET_DIR", "..")
            .args(arguments)
            .output()
            .expect("it starts");
        let text = String::from_utf8(output.stdout).expect("it is text");
        text.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let real = |path: &Path| path.canonicalize().expect("it exists").display().to_string();
    let results: &str = &format!("{}/results", real(Path::new(env!("CARGO_MANIFEST_DIR"))));
    let here: &str = &real(&folder);
    let diff = ["diff", "a b.json", "after.json"];
    assert_eq!(lines(&diff), [[here, results].as_slice(), &diff].concat());
    let push = ["push", "--json", "mine.json"];
    let hgrm = ["--hgrm", results];
    assert_eq!(lines(&push), [[here, results].as_slice(), &push, &hgrm].concat());
}
