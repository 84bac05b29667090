//! `raftring-member-perf member`, with a script in place of the libraries. `tests/run.sh benchmarks` runs the real load program.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

/// Process 1 leads. It reports 100 calls for each one in flight, or 50 as `slow`. As `broken` it fails at writes. With shards,
/// each process leads a third, and each load applies 70 MB. As `once` it is killed at its second start. As `interrupts` it
/// sends SIGINT to the harness instead of a response.
const PROGRAM: &str = r#"#!/bin/sh
[ "$1-$2" = once-1 ] && ! mkdir ../../started 2>/dev/null && kill -KILL $$
[ "$1" = shards ] && while read -r request in_flight rest; do
    case $request in
    status) echo "led=$(($3 / 3)) ready=true applied=$((${loads:-0} * 70000000))" ;;
    balance) echo moving=0 ;;
    probe) echo written ;;
    write) loads=$((${loads:-0} + 1)) && printf 'measuring\ncalls=%d elapsed_ns=500000000 p50_ns=1500000 p99_ns=20000000 snapshots=1\n' $((in_flight * 100)) ;;
    esac
done
while read -r mode in_flight rest; do
    case $mode-$1-$2 in
    status-*-1) echo "leads=true applied=0 about=$1 with $(($# - 2)) members" ;;
    status-*) echo "leads=false applied=0 about=$1 with $(($# - 2)) members" ;;
    write-interrupts-1) kill -INT $PPID ;;
    write-broken-1) echo "the disk is full" >&2 && exit 1 ;;
    *-1)
        [ "$1" = slow ] && calls=$((in_flight * 50)) || calls=$((in_flight * 100))
        printf 'measuring\ncalls=%d elapsed_ns=500000000 p50_ns=1500000 p99_ns=20000000 snapshots=1\n' $calls
        ;;
    *) exit 1 ;;
    esac
done
"#;

/// One test, because a script cannot be executed while a child of another thread has it open for writing.
#[test]
fn systems_are_interleaved_and_compared_and_failures_are_reported() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("member-{}", std::process::id()));
    let program = dir.join("program");
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(&program, PROGRAM).expect("a file");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("its own file");
    let run = |flags: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftring-member-perf"));
        command.args(["member", "--dir=."]).args(flags.split(' ')).current_dir(&dir);
        let systems = ["floor", "slow", "broken", "hashicorp", "member"];
        command.args(systems.map(|name| format!("--program={name}=program")));
        let output = command.output().expect("it starts");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("it is text");
        (
            output.status.success(),
            text.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" "),
        )
    };

    let (is_ok, text) = run("--members 3 --loads 4x1KiB,2xread --rounds 2 --systems member,slow,floor");
    assert!(is_ok, "{text}");
    let order: Vec<_> =
        text.lines().filter_map(|line| line.strip_prefix("RESULT impl=")?.split(' ').next()).collect();
    assert_eq!(order.join(" "), "member slow floor member slow slow member floor slow member");
    for expected in [
        "RESULT impl=slow mode=write members=3 in_flight=4 size=1024 round=2 calls_per_s=400 p50_us=1500.0 p99_us=20000.0 ",
        "== 3 members, 4 x 1 KiB\n writes/s cpu us p50 ms\nmember 800 ",
        "\nmember / slow 2.00 x [2.00..2.00] unclear 1.00 x [1.00..1.00] unclear\n",
        "== 3 members, 2 x read\n member slow member / slow\nreads/s 400 200 2.00 x ",
        "\np50 ms 1.50 1.50 ",
        "\nslow: 2 snapshots at the leader, ",
        "\nslow with 3 members\n",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }

    let (is_ok, text) = run("--quick --loads 1x16,1xread --systems member,hashicorp");
    assert!(is_ok && text.contains("RESULT impl=hashicorp mode=write"), "{text}");
    assert!(!text.contains("impl=hashicorp mode=read") && text.contains("weaker than ReadIndex"), "{text}");

    let (is_ok, text) = run("--quick --members 5 --loads 1x16,1xread --systems broken");
    assert!(
        !is_ok
            && text.contains("FAILED: broken, 5 members, 1 x 16 B: member 1 (pid ")
            && text.contains(") has exited (exit status: 1): the disk is full\n"),
        "{text}"
    );
    assert!(text.contains("RESULT impl=broken mode=read members=5"), "{text}");

    let (is_ok, text) = run("--members 3 --loads 1x16 --rounds 2 --program=once=program --systems once");
    assert!(!is_ok && text.contains("\n once\nwrites/s 200\n"), "{text}");
    assert!(text.contains("once does not start: member 1 (pid "), "{text}");
    assert!(text.ends_with(") has exited (signal: 9 (SIGKILL))\n"), "{text}");

    let (is_ok, text) = run("--quick --shards 6 --loads 1x16,20x16,restart,kill");
    assert!(is_ok && !text.contains("impl=floor"), "{text}");
    for expected in [
        "RESULT impl=member mode=write members=3 in_flight=6 size=16 round=1 calls_per_s=600 p50_us=1500.0 ",
        "RESULT impl=member mode=write members=3 in_flight=18 size=16 round=1 calls_per_s=1800 ",
        " shards=6 steal_percent=",
        "RESULT impl=member mode=restart members=3 shards=6 round=1 restart_s=",
        "RESULT impl=member mode=kill members=3 shards=6 round=3 pause_ms=",
        "== 3 members, 6 x 16 B\n member\nwrites/s 600\n",
        "== other figures\n member\nrestart until every shard has taken a write, s ",
        "\npause after kill -9, ms ",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }

    let (is_ok, text) = run("--quick --shards 3 --loads 3x16,fill,6x16,kill");
    assert!(is_ok && text.contains("mode=fill members=3 shards=3 round=1 bytes=210000000\n"), "{text}");
    assert!(text.contains("\nAfter 200 MB of writes: 6 x 16 B.\n"), "{text}");

    for (flags, cure) in [
        ("--systems etcd", "choose from member,"),
        ("--loads 128", "128x256"),
        ("--loads 0x1", "give 1 to"),
        ("--loads idle", "add --shards"),
        ("--shards 1025", "1..=1024"),
        ("--shards 3 --loads 1xread", "leave out --shards"),
        ("--shards 3 --loads fill", "add a load after it"),
        ("--shards 3 --members 2", "without kill"),
        ("--shards 3 --systems floor", "choose from member"),
    ] {
        let (is_ok, text) = run(flags);
        assert!(!is_ok && text.contains(cure), "{flags}: {text}");
    }

    let mut interrupted = Command::new(env!("CARGO_BIN_EXE_raftring-member-perf"));
    interrupted.args(["member", "--dir=.", "--quick", "--program=interrupts=program"]).current_dir(&dir);
    let output = interrupted.output().expect("it starts");
    assert!(output.status.signal() == Some(Signal::INT.as_raw()) && output.stdout.is_empty(), "{output:?}");

    assert_eq!(fs::read_dir(&dir).expect("it exists").count(), 1, "data directories are left");
    fs::remove_dir_all(&dir).expect("its own directory");
}
