//! What `run.sh` builds and starts. Scripts stand for cargo, for Go, and for the build with link-time optimisation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use raftring_perf::saved;

const PERF: &str = env!("CARGO_MANIFEST_DIR");

fn make_program(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("it is in a directory")).expect("a directory");
    fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("a file");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("its own file");
}

/// Returns all that the script prints in the directory `caller`, whose parent is the target directory.
fn run(caller: &Path, line: &str) -> String {
    let path = format!("{}/tools:{}", caller.display(), std::env::var("PATH").expect("it is set"));
    let mut script = Command::new(format!("{PERF}/run.sh"));
    script.args(line.split_whitespace()).current_dir(caller).env("PATH", path).env("CARGO_TARGET_DIR", "..");
    let output = script.output().expect("it starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("it is text");
    assert!(output.status.success(), "{line}: {text}");
    text
}

/// One test, because a script cannot be executed while a child of another thread has it open for writing.
#[test]
fn each_command_gets_the_builds_and_the_files_that_it_needs() {
    // The directory of a user may have a space.
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("run script");
    let _ = fs::remove_dir_all(&target);
    let caller = target.join("caller");
    make_program(&caller.join("tools/cargo"), "echo cargo \"$@\"");
    make_program(&caller.join("tools/go"), "exit 1");
    make_program(&target.join("lto/raftring-perf"), "echo started \"$@\" \"${RAFTRING_PERF_CHECKOUT-}.\"");
    fs::create_dir(target.join("release")).expect("a directory");
    fs::copy(env!("CARGO_BIN_EXE_raftring-perf"), target.join("release/raftring-perf")).expect("a copy");
    for rival in ["tcp-tokio", "tcp-tuned"] {
        make_program(&target.join("release").join(rival), "exec \"${0%/*}/raftring-perf\" \"$@\"");
    }

    let rivals = "--rival tcp-tokio --rival tcp-tuned --rival go-rafthttp";
    let text = run(
        &caller,
        &format!("compare {rivals} --rounds 1 --results mine -- push --duration 20ms --warmup 0"),
    );
    assert_eq!(text.matches("cargo build").count(), 1, "{text}");
    assert!(text.contains("go-rafthttp is SKIPPED"), "{text}");
    let runs = saved::read(&caller.join("mine")).expect("the path is relative to the caller");
    assert_eq!(Vec::from_iter(runs.iter().map(|run| run.program())), ["raftring", "tcp-tokio", "tcp-tuned"]);

    let results = Path::new(PERF).canonicalize().expect("it exists").join("results").display().to_string();
    for (line, has_tls, binaries, added) in [
        ("", false, "tcp-tokio tcp-tuned", String::new()),
        ("sweep", false, "tcp-tokio tcp-tuned tonic", String::new()),
        ("compare --rival tonic --rival ./mine -- rtt --tls", true, "tonic", String::new()),
        ("follow --listen 127.0.0.1:7000", true, "tcp-tokio tcp-tuned tcp-shared tonic", String::new()),
        ("follow --listen 127.0.0.1:7000 --rival tcp-tuned", true, "tcp-tuned", String::new()),
        ("compare --rival tcp-shared -- load --leader raft-rs", false, "tcp-shared", String::new()),
        ("load --leader=raft-rs --json j --hgrm h", false, "", String::new()),
        ("push --tls --json mine.json", true, "", format!(" --hgrm {results}")),
        ("floor --hgrm mine", false, "", format!(" --json {results}/floor.json")),
    ] {
        let text = run(&caller, &format!("--lto {line}"));
        let build =
            text.lines().find(|line| line.starts_with("cargo build --profile lto")).expect("a second build");
        let built = Vec::from_iter(build.split(' ').filter_map(|flag| flag.strip_prefix("--bin=")));
        assert_eq!(built.join(" "), format!("raftring-perf {binaries}").trim_end(), "{line}");
        assert_eq!(build.contains("--no-default-features"), !has_tls, "{line}");
        assert_eq!(build.contains("--features=raftring-perf/raft-rs"), line.contains("raft-rs"), "{line}");
        let started = format!("started {line}{added}").trim_end().to_owned() + " .\n";
        assert!(text.contains(&started), "{line}: {text}");
    }
}
