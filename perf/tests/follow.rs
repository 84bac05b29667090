//! Leader and followers in processes of their own.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

use raftring_perf::report::Report;
use raftring_perf::result_line::ResultLine;
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};

const PROGRAM: &str = env!("CARGO_BIN_EXE_raftring-perf");

/// A follower's process, which is killed if the test fails.
struct Follower {
    process: Child,
    output: BufReader<ChildStdout>,
    address: String,
}

impl Follower {
    fn start(listen: &str) -> Self {
        let mut command = Command::new(PROGRAM);
        command.args(["follow", "--listen", listen, "--cores", "0"]).stdout(Stdio::piped());
        let mut process = command.spawn().expect("it starts");
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut follower = Self { process, output, address: String::new() };
        let line = follower.line();
        follower.address = line.strip_prefix("listening on ").expect("it says where").to_owned();
        follower
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("it is text");
        line.trim_end().to_owned()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn lead(load: &str, followers: &str) -> Output {
    let time = ["--duration", "100ms", "--warmup", "20ms", "--cores", "0"];
    let command = &mut Command::new(PROGRAM);
    command.args(load.split(' ')).args(["--followers", followers]).args(time).output().expect("it starts")
}

#[test]
fn followers_in_other_processes_serve_every_load_one_after_another() {
    let mut followers = ["127.0.0.1:0"; 2].map(Follower::start);
    let addresses = followers.each_ref().map(|follower| follower.address.clone()).join(",");
    for load in [
        "push",
        "push --receive owned --entries-per-message 3 --tls",
        "rtt --host thread",
        "load --rate 1k",
        "load --rate 1k --host thread",
        "load --rate max --window 32",
    ] {
        let output = lead(load, &addresses);
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{load}: {}", String::from_utf8_lossy(&output.stderr));
        let result: ResultLine = text.lines().last().expect("a result").parse().expect("a valid line");
        assert_eq!(result.followers, 2);
        assert!(
            result.dropped == 0 || load.contains("--rate"),
            "only a schedule leaves out what is late: {text}"
        );
        for follower in &mut followers {
            let line = follower.line();
            assert!(line.starts_with(&format!("{} from 127.0.0.1: ", result.mode)), "{line}");
        }
    }
    let stop = Command::new(PROGRAM).args(["stop", &addresses]).output().expect("it starts");
    assert!(stop.status.success(), "{}", String::from_utf8_lossy(&stop.stderr));
    for follower in &mut followers {
        assert!(follower.process.wait().expect("it ends").success());
    }
}

/// Ports on an address of loopback that no other test uses.
fn own_ports(test: u8, ports: &str) -> String {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    format!("127.{test}.{high}.{}:{ports}", low.max(1))
}

/// Starts a long load, and returns when its first interval has ended.
fn start_leader(followers: &str) -> Child {
    let flags = "load --rate 1k --warmup 0 --interval 20ms --cores 0 --json - --duration".split(' ');
    let mut command = Command::new(PROGRAM);
    command.args(flags).args(["600s", "--followers", followers]);
    let mut leader = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let mut errors = BufReader::with_capacity(1, leader.stderr.as_mut().expect("it is piped")).lines();
    assert!(errors.nth(1).is_some());
    leader
}

fn interrupt(leader: Child) -> (Report, String) {
    kill_process(Pid::from_child(&leader), Signal::INT).expect("it runs");
    let output = leader.wait_with_output().expect("it ends");
    let mut reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("it has saved its run");
    (reports.remove(0), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn a_leader_waits_for_a_range_of_followers_and_gets_their_cpu_time() {
    let ports = own_ports(1, "7000-7004");
    let mut command = Command::new(PROGRAM);
    command.args("load --rate max --duration 100ms --warmup 0 --cores 0 --json - --followers".split(' '));
    command.arg(format!("2,5,{ports}")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut leader = command.spawn().expect("it starts");
    let mut errors = BufReader::new(leader.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
    assert!(errors.any(|line| line.contains("raftring-perf follow --listen :7000-7001")));
    let _followers = Follower::start(&ports);
    let output = leader.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{:?}", Vec::from_iter(errors));
    let reports: Vec<Report> = serde_json::from_slice(&output.stdout).expect("nothing but JSON");
    assert_eq!(Vec::from_iter(reports.iter().map(|run| run.result.followers)), [2, 5]);
    assert!(reports.iter().all(|run| run.result.remote_cpu_ns_per_msg > Some(0.0)));
    assert_eq!(reports[1].answers.as_ref().expect("it is a load").addresses[4], own_ports(1, "7004"));

    let errors = lead("push", &own_ports(1, "7002-7009")).stderr;
    assert!(String::from_utf8_lossy(&errors).contains(&format!("it has only the ports {ports}")));
}

#[test]
fn a_run_that_loses_a_follower_is_saved_and_names_it() {
    let [living, mut dying] = ["127.0.0.1:0"; 2].map(Follower::start);
    let leader = start_leader(&format!("{},{}", living.address, dying.address));
    dying.process.kill().and_then(|()| dying.process.wait()).expect("it runs");
    let (report, printed) = interrupt(leader);
    let failure = report.failure.unwrap_or_default();
    assert!(failure.contains(&dying.address) && !failure.contains(&living.address), "{failure}");
    assert!(printed.contains(&failure) && report.result.samples > Some(0), "{printed}");
}

#[test]
#[ignore = "long"]
fn a_paused_leader_releases_its_followers() {
    let follower = Follower::start("127.0.0.1:0");
    let leader = start_leader(&follower.address);
    kill_process(Pid::from_child(&leader), Signal::STOP).expect("it runs");
    raftring_testkit::wait_until("another leader is served", || {
        lead("rtt", &follower.address).status.success()
    });
    kill_process(Pid::from_child(&leader), Signal::CONT).expect("it is there");
    let (report, printed) = interrupt(leader);
    assert!(report.failure.is_some_and(|failure| failure.contains(&follower.address)), "{printed}");
}

#[test]
fn proposals_without_a_quorum_count_with_their_age() {
    let mut follower = Follower::start("127.0.0.1:0");
    let leader = start_leader(&follower.address);
    follower.process.kill().and_then(|()| follower.process.wait()).expect("it runs");
    std::thread::sleep(Duration::from_millis(100));
    let (report, printed) = interrupt(leader);
    assert!(report.result.unacked >= Some(99) && report.result.max_us > Some(99e3), "{printed}");
    assert!(printed.contains("lower bounds"), "{printed}");
}

#[test]
fn a_follower_on_all_addresses_has_those_of_both_families() {
    let mut follower = Follower::start(":0");
    let port = follower.address.rsplit_once(':').expect("an address").1;
    let ipv4 = format!("127.0.0.1:{port}");
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let ipv6 = if has_ipv6 { format!("[::1]:{port}") } else { ipv4.clone() };
    let output = lead("rtt", &ipv4);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let line = follower.line();
    assert!(line.starts_with("rtt from 127.0.0.1: "), "{line}");
    let stop = Command::new(PROGRAM).args(["stop", &ipv6]).output().expect("it starts");
    assert!(stop.status.success(), "{}", String::from_utf8_lossy(&stop.stderr));
    assert!(follower.process.wait().expect("it ends").success());
}

#[test]
fn every_follower_is_asked_to_end_also_behind_one_that_is_not_there() {
    let mut follower = Follower::start("127.0.0.1:0");
    // A port that is taken and refuses connections.
    let silent = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    silent.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
    let silent_at = silent.local_addr().ok().and_then(|address| address.as_socket()).expect("it is bound");
    let addresses = [format!("{silent_at},"), follower.address.clone()];
    let stop = Command::new(PROGRAM).arg("stop").args(addresses).output().expect("it starts");
    let errors = String::from_utf8_lossy(&stop.stderr);
    let has_ended = format!("{} has ended\n", follower.address);
    assert_eq!((stop.status.success(), String::from_utf8_lossy(&stop.stdout)), (false, has_ended.into()));
    assert!(errors.contains(&silent_at.to_string()) && errors.lines().count() == 1, "{errors}");
    assert!(follower.process.wait().expect("it ends").success());
}
