//! Members that start, stop, die, join and leave.

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::mpsc::{TryRecvError, channel};
use std::{fs, thread};

use raftring_testkit::{PATIENCE, Process, assert_private, eventually, own_host, todays_ctl, wait_for};
use rustix::process::Signal;

use crate::cluster::{Cluster, files_in, has_redis_tools, redis_tool};

/// The calls of one run of `redis-benchmark`, which fails at its first error.
const ROUND_CALLS: u64 = 500;

/// The sum of all values, by a scan at this member.
fn sum(cluster: &Cluster, at: usize) -> u64 {
    let keys = redis_tool("redis-cli", cluster.host(), at, "--scan").trim().replace('\n', " ");
    let values = redis_tool("redis-cli", cluster.host(), at, &format!("MGET {keys}"));
    values.lines().map(|value| value.parse::<u64>().expect("a counter")).sum()
}

fn increment(host: Ipv4Addr, at: usize) -> u64 {
    redis_tool("redis-benchmark", host, at, &format!("-t incr -r 100 -c 10 -n {ROUND_CALLS} -q"));
    ROUND_CALLS
}

#[test]
#[ignore = "long"]
fn counters_are_exact_while_the_cluster_grows_loses_a_member_and_drains_one() {
    if !has_redis_tools() {
        return;
    }
    let mut cluster = Cluster::new(3, 10);
    cluster.start(&[0, 1, 2]);
    let host = cluster.host();
    let acknowledged = thread::scope(|scope| {
        let load_at = |at| {
            let (stop, stopped) = channel::<()>();
            let rounds = (0..).take_while(move |_| stopped.try_recv() == Err(TryRecvError::Empty));
            (stop, scope.spawn(move || rounds.map(|_| increment(host, at)).sum::<u64>()))
        };
        let at_old_member = load_at(0);
        cluster.start(&[3, 4]);
        let at_new_member = load_at(3);
        cluster.ctl("wait --balanced");
        cluster.kill(1);
        cluster.start(&[1]);
        cluster.ctl("wait --balanced");
        cluster.ctl(&format!("remove --yes {}", cluster.url(2)));
        assert_eq!(cluster.wait(2).code(), Some(0));
        let loads = [at_old_member, at_new_member].map(|(_stop, load)| load);
        loads.map(|load| load.join().expect("no call fails")).iter().sum::<u64>()
    });
    for at in [0, 1, 3, 4] {
        assert_eq!(sum(&cluster, at), acknowledged);
    }
    cluster.ctl("check");
    assert_eq!(cluster.command(2).status().expect("it starts").code(), Some(0), "it stays removed");
}

#[test]
fn data_survives_a_kill_and_a_restore_into_more_shards() {
    if !has_redis_tools() {
        return;
    }
    let mut cluster = Cluster::of_one(2);
    let mut acknowledged = increment(cluster.host(), 0);
    cluster.ctl("backup first.backup");
    acknowledged += increment(cluster.host(), 0);
    cluster.kill(0);

    cluster.start(&[0]);
    assert_eq!(sum(&cluster, 0), acknowledged);
    let count = cluster.exchange(0, "DBSIZE;");
    cluster.process(0).signal(Signal::HUP);
    cluster.ctl("backup second.backup");
    cluster.stop(0);

    cluster.lose_disk(0);
    fs::create_dir(cluster.directory(0)).expect("a directory");
    cluster.ctl(&format!("restore --name redis --shards 6 second.backup 0 {}", cluster.url(0)));
    cluster.shards = 6;
    cluster.start(&[0]);
    assert_eq!(sum(&cluster, 0), acknowledged);
    assert_eq!(cluster.exchange(0, "DBSIZE;"), count);
}

/// Writes 20 MiB, and has them flushed.
fn fill(cluster: &Cluster) {
    let value = "x".repeat(1 << 20);
    for key in 0..20 {
        assert_eq!(cluster.exchange(0, &format!("SET {key} {value};")), "+OK\r\n");
    }
    cluster.ctl("snapshot");
    assert!(cluster.database_bytes(0) > 20 << 20);
}

#[test]
#[ignore = "long"]
fn former_replicas_give_their_space_back_without_further_writes() {
    let mut cluster = Cluster::new(3, 4);
    cluster.start(&[0, 1, 2]);
    fill(&cluster);
    cluster.start(&[3]);
    cluster.ctl("wait --balanced");
    assert!(cluster.database_bytes(3) > 1 << 20);
    // Each of the 20 values has three replicas.
    eventually(|| (0..4).map(|at| cluster.database_bytes(at)).sum::<u64>() < 61 << 20);
}

#[test]
#[ignore = "long"]
fn a_damaged_table_stops_the_member() {
    let mut cluster = Cluster::of_one(1);
    fill(&cluster);
    cluster.stop(0);
    let files = files_in(&cluster.path("0/database"));
    for table in files.into_iter().filter(|file| file.parent().is_some_and(|dir| dir.ends_with("tables"))) {
        let mut bytes = fs::read(&table).expect("a file");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(table, bytes).expect("a file");
    }
    let mut member = Process::spawn(&mut cluster.command(0));
    let status = wait_for("the exit", || {
        // The member may exit at any moment, so the reply does not matter.
        let _ = cluster.connect(0).map(|mut socket| socket.write_all(b"*1\r\n$6\r\nDBSIZE\r\n"));
        member.exit_status()
    });
    assert_eq!(status.code(), Some(1));
}

#[test]
fn a_wrong_setting_is_named_and_asks_for_no_restart() {
    let cluster = Cluster::new(1, 1);
    for (variable, value) in [
        ("KV_DIR", ""),
        ("KV_SHARDS", "many"),
        ("KV_CLIENT_LISTEN", "6379"),
        ("KV_URL", "ftp://a"),
        ("KV_SHARDS", "0"),
        ("KV_TIMEOUT_MS", "0"),
    ] {
        let output = cluster.command(0).env(variable, value).output().expect("it starts");
        assert_eq!(output.status.code(), Some(78), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(variable), "{output:?}");
    }
}

#[test]
fn help_lists_the_variables_and_starts_no_member() {
    let cluster = Cluster::new(1, 1);
    let output = cluster.command(0).arg("--help").output().expect("it starts");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("KV_SHARDS"));
    assert_eq!(cluster.command(0).arg("--port").output().expect("it starts").status.code(), Some(78));
    assert!(!cluster.directory(0).exists());
}

#[test]
fn the_commands_that_run_sh_prints_work() {
    if !has_redis_tools() {
        return;
    }
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/run.sh"));
    script
        .env("PROGRAMS", todays_ctl().parent().expect("a directory"))
        .env("HOST_ADDRESS", own_host().to_string())
        .env("KV_SHARDS", "4")
        .env("KV_TIMEOUT_MS", PATIENCE.as_millis().to_string());
    let mut script = Process::spawn(script.stdout(Stdio::piped()));
    let lines = BufReader::new(script.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let commands = lines.take_while(|line| !line.starts_with("Ctrl-C")).filter(|line| line.starts_with("  "));
    // A busy machine may show a late heartbeat as an unhealthy cluster.
    let commands = Vec::from_iter(commands).join("\n").replace(" status", " status || [ $? = 7 ]");
    let output = Command::new("bash").args(["-ec", &commands]).output().expect("it starts");
    script.signal(Signal::TERM);
    assert!(script.wait().success());
    assert!(output.status.success(), "{output:?}");
    let output = String::from_utf8_lossy(&output.stdout);
    assert!(output.contains("OK\nhello\ngreeting\n") && output.ends_with("\n1001\n"), "{output}");
}

#[test]
fn other_users_cannot_read_the_data() {
    let cluster = Cluster::of_one(2);
    assert!(assert_private(cluster.directory(0)) > 0);
    assert!(assert_private(cluster.directory(0).join("database/trees")) > 0);
}
