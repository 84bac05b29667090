//! A member among what surrounds it: data directories, limits, probes and the reader of its log.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use raftring_testkit::{PATIENCE, assert_private, set_mode, wait_for, wait_until};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;

use crate::cluster::{Cluster, PATIENT};
use crate::etcdctl;
use crate::member::Kind::{Etcd, Raftring};
use crate::member::Member;
use crate::tell::tell;

/// For a single member, which cannot lose its leadership.
const QUICK: [&str; 4] = ["--heartbeat-interval", "20", "--election-timeout", "100"];

fn single() -> Cluster {
    Cluster::new(&[Raftring], &QUICK)
}

#[test]
fn a_new_member_does_not_start_on_the_data_of_an_etcd() {
    if etcdctl::is_missing() {
        return;
    }
    let mut cluster = Cluster::start(&[Etcd], &QUICK);
    let member = &mut cluster[0];
    member.kill();
    member.kind = Raftring;
    member.start();
    assert_eq!(member.wait().code(), Some(1));
    assert!(member.log().contains("has the data of an etcd"), "{}", member.log());
    assert_eq!(fs::read_dir(member.data()).expect("its folder").count(), 1, "nothing was written");
}

#[test]
fn other_users_cannot_read_the_data() {
    let mut cluster = single();
    cluster.start_all();
    cluster.wait_for_leader();
    cluster[0].kill();
    assert!(assert_private(cluster[0].data()) > 1);

    set_mode(cluster[0].data(), 0o755);
    cluster[0].start();
    wait_until("it warns", || cluster[0].log().contains("was open to all users"));
    assert!(assert_private(cluster[0].data()) > 1);
}

#[test]
fn a_member_that_has_run_starts_beside_other_files() {
    let mut cluster = single();
    cluster.start_all();
    cluster.wait_for_leader();
    cluster[0].door().write("key", "value").expect("written");
    cluster[0].kill();
    fs::create_dir_all(cluster[0].data().join("member/snap")).expect("a folder");
    cluster[0].start();
    cluster.wait_for_leader();
    assert!(cluster[0].door().read("key").expect("read").is_some());
    wait_until("a warning", || cluster[0].log().contains("also has the data of an etcd"));
}

/// Method: the hard limit allows 128 connections, and 300 are opened.
#[test]
fn idle_clients_leave_descriptors_for_other_clients_and_the_log() {
    let mut cluster = single();
    cluster[0].shell = Some("ulimit -Sn 64 && ulimit -Hn 256".to_owned());
    cluster.start_all();
    cluster.wait_for_leader();
    let member = &mut cluster[0];
    let mut idle: Vec<_> = (0..300).map(|_| TcpStream::connect(member.client).expect("connected")).collect();
    member.door().write("key", "value").expect("written");
    idle[0].set_read_timeout(Some(PATIENCE)).expect("set");
    assert_eq!(idle[0].read(&mut [0]).expect("the oldest one is closed"), 0);
    assert!(member.terminate().success());
    assert_eq!(member.log().matches("all 128 connections are in use").count(), 1, "{}", member.log());
}

#[test]
fn probes_are_answered_as_by_etcd_and_systemd_is_notified_with_a_quorum() {
    let mut cluster = Cluster::new(&[Raftring; 2], &[]);
    let path = cluster.folder().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_nonblocking(true).expect("set");
    cluster[0].environment.push(("NOTIFY_SOCKET", path.display().to_string()));
    cluster[0].start();
    let door = cluster[0].door();
    let healthy = r#"{"health":"true","reason":""}"#;
    assert_eq!(wait_for("an answer", || door.page("/livez").ok()), "ok\n");
    assert_eq!(door.page("/health?serializable=true").as_deref(), Ok(healthy));
    assert_eq!(door.page("/readyz?exclude=linearizable_read").as_deref(), Ok("ok\n"));
    let refused = door.page("/health").expect_err("no quorum").0;
    assert!(refused.starts_with("503") && refused.contains("RAFT NO LEADER"), "{refused}");
    let mut received = [0; 16];
    assert!(systemd.recv(&mut received).is_err(), "no quorum");

    cluster[1].start();
    let bytes = wait_for("a notification", || systemd.recv(&mut received).ok());
    assert_eq!(&received[..bytes], b"READY=1");
    let page = |path| door.despite_an_election(|| door.page(path)).expect(path);
    assert_eq!(page("/health"), healthy);
    assert_eq!(page("/readyz"), "ok\n");
    assert_eq!(page("/readyz/linearizable_read?verbose"), "[+]linearizable_read ok\nok\n");
    assert!(page("/version").starts_with(r#"{"etcdserver":""#));
}

/// Method: standard error is a named pipe that is full before the member starts.
#[test]
fn a_log_that_is_not_read_or_was_closed_does_not_stop_a_member() {
    let mut cluster = single();
    let path = cluster.folder().join("pipe");
    mkfifoat(CWD, &path, Mode::RWXU).expect("a pipe");
    cluster[0].shell = Some(format!("exec 2>'{}'", path.display()));
    for is_closed in [false, true] {
        let pipe = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path);
        let mut pipe = pipe.expect("opened");
        while pipe.write(&[b'\n'; 4_096]).is_ok() {}
        cluster.start_all();
        cluster.wait_for_leader();
        let _open = (!is_closed).then_some(pipe);
        cluster[0].door().write("key", "value").expect("written");
        assert!(cluster[0].terminate().success());
    }
}

/// Goal: a process with a copy of a data directory is named and exits, and the original goes on.
#[test]
#[ignore = "long"]
fn a_copy_of_a_running_member_exits() {
    let mut cluster = Cluster::start(&[Raftring; 3], &PATIENT);
    let leader = cluster.wait_for_leader();
    let original = (leader + 1) % 3;
    // The copy would end at once if it lacked the entries that members propose when they begin.
    cluster.wait_until_published(original);
    cluster.wait_for_version("3.4.0");
    cluster.wait_until_level();
    let mut copy = Member::new("copy", Raftring, cluster.folder());
    copy.cluster.clone_from(&cluster[original].cluster);
    copy.flags.clone_from(&cluster[original].flags);
    copy.flags.push(format!("--name={}", cluster[original].name));
    cluster[original].signal(Signal::STOP);
    let copied = Command::new("cp").arg("-r").arg(cluster[original].data()).arg(copy.data()).status();
    assert!(copied.expect("it starts").success());
    cluster[original].signal(Signal::CONT);
    copy.start();
    wait_until("the leader names both", || cluster[leader].log().contains("two processes have the ID"));
    wait_until("the end of the copy", || !copy.is_running());
    let log = copy.log();
    assert!(log.lines().any(|line| line.contains("ending: ") && line.contains("another process")), "{log}");
    cluster[original].door().write("key", "value").expect("the original serves");
}

/// Goal: the bound on memory in the README.
#[test]
#[ignore = "long"]
fn a_member_catches_up_on_60_megabytes_in_bounded_memory() {
    const PEAK_MIB_MAX: u64 = 256;
    let mut cluster = Cluster::start(&[Raftring; 3], &PATIENT);
    let leader = cluster.wait_for_leader();
    let late = (leader + 1) % 3;
    cluster[late].kill();
    let (door, value) = (cluster[leader].door(), "x".repeat(1_000_000));
    for key in 0..60 {
        door.write(&key.to_string(), &value).expect("written");
    }
    cluster[late].start();
    cluster.assert_digests_agree();
    let peak_mib = cluster[late].peak_memory_kib() >> 10;
    tell(format!("the member that caught up has used {peak_mib} MiB"));
    assert!(peak_mib <= PEAK_MIB_MAX, "{peak_mib} MiB");
}

#[test]
fn the_read_timeout_keeps_its_flag_and_its_default() {
    let output = Command::new(env!("CARGO_BIN_EXE_raft_server")).arg("--help").output().expect("it starts");
    let help = String::from_utf8(output.stdout).expect("text");
    let (_, description) = help.split_once("--raft-read-timeout <").expect("the flag");
    let (_, default) = description.split_once("[default: ").expect("a default");
    assert!(default.starts_with("5s]"), "{help}");
}
