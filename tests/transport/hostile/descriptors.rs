//! Processes that run out of file descriptors; each is a child process.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use raftring::{Config, Cores, CoresConfig, Event, Listen, Transport};
use raftring_testkit::{PATIENCE, wait_until};

use crate::common::client::{connect, exchange, read_to_end};
use crate::common::{Application, CLUSTER, Member, descriptors};
use raftring_testkit::own_process;

/// Set in the child.
const CHILD: &str = "RAFTRING_TEST_FEW_DESCRIPTORS";

/// Enough for an idle transport and about twenty connections.
const DESCRIPTORS: u64 = 64;

#[test]
fn child_process_with_few_descriptors() {
    if std::env::var(CHILD).is_err() {
        return;
    }
    limit_descriptors();
    let cpu = raftring::available_cpus()[0];
    let cores = Cores::start(&CoresConfig::on([cpu])).expect("cores start");
    let at_rest = descriptors();
    let member = Member::start(1, &cores, "127.0.0.1:0".parse().expect("an address"), |_| ());
    println!("address {}", member.transport().local_addr().expect("it listens"));
    let _ = std::io::stdin().read(&mut [0]);
    assert!(member.transport().stop().wait(PATIENCE), "it stops");
    let failed = member.application.saw(|event| matches!(event, Event::ListenerFailed { .. }));
    wait_until("every descriptor is closed", || descriptors() <= at_rest);
    println!("failed {failed}");
}

fn limit_descriptors() {
    let limit = rustix::process::Rlimit { current: Some(DESCRIPTORS), maximum: Some(DESCRIPTORS) };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).expect("a lower limit");
}

struct FewDescriptors {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
    address: SocketAddr,
}

impl FewDescriptors {
    fn start() -> Self {
        let test = "hostile::descriptors::child_process_with_few_descriptors";
        let mut child = own_process::again(test)
            .env(CHILD, "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a child runs");
        let mut output = BufReader::new(child.stdout.take().expect("piped"));
        let address = find(&mut output, "address ").parse().expect("an address");
        Self { child, output, address }
    }

    fn descriptors(&self) -> u64 {
        std::fs::read_dir(format!("/proc/{}/fd", self.child.id())).expect("it lives").count() as u64
    }

    /// CPU time used so far, in clock ticks of 10 ms.
    fn ticks(&self) -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).expect("it lives");
        let fields: Vec<_> = stat.rsplit(") ").next().expect("fields").split(' ').collect();
        fields[11..13].iter().map(|ticks| ticks.parse::<u64>().expect("a number")).sum()
    }

    /// Ends the child and returns its last output.
    fn end(mut self) -> String {
        self.child.stdin.take().expect("piped").write_all(b"x").expect("it waits for that");
        let output = find(&mut self.output, "failed ");
        assert!(self.child.wait().expect("it ends").success());
        output
    }
}

fn find(output: &mut impl BufRead, word: &str) -> String {
    output
        .lines()
        .map(|line| line.expect("text"))
        .find_map(|line| line.split_once(word).map(|(_, rest)| rest.to_owned()))
        .expect("it says so")
}

#[test]
fn a_listener_without_descriptors_does_not_spin_and_accepts_again_later() {
    let member = FewDescriptors::start();
    // Each from its own address, so that no other limit applies.
    let flood: Vec<_> = (0..150).map(|_| connect(member.address)).collect();
    wait_until("all descriptors are in use", || member.descriptors() >= DESCRIPTORS);
    let (before, began) = (member.ticks(), Instant::now());
    std::thread::sleep(Duration::from_secs(1));
    let share = (member.ticks() - before) as f64 / (began.elapsed().as_millis() as f64 / 10.0);
    assert!(share < 0.5, "{share} of a CPU");
    drop(flood);
    let began = Instant::now();
    while !exchange(member.address, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").starts_with("HTTP/1.1 404") {
        assert!(began.elapsed() < PATIENCE, "it answers again");
        std::thread::sleep(Duration::from_millis(50));
    }
    let mut last = connect(member.address);
    last.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").expect("sent");
    assert!(!read_to_end(&mut last).is_empty());
    let output = member.end();
    assert!(output == "true", "the limit was reached and reported: {output}");
}

/// Set in the child.
const CHILD_WITHOUT: &str = "RAFTRING_TEST_NO_DESCRIPTORS";

#[test]
fn child_process_without_free_descriptors() {
    if std::env::var(CHILD_WITHOUT).is_err() {
        return;
    }
    limit_descriptors();
    let cores = Cores::start(&CoresConfig::on([raftring::available_cpus()[0]])).expect("cores start");
    let any = "127.0.0.1:0".parse().expect("an address");
    let one = Member::start(1, &cores, any, |_| ());
    let bound = TcpListener::bind(any).expect("a free port");
    let all_others: Vec<_> = std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()).collect();

    let mut config = Config::new(2, CLUSTER);
    config.listen = Listen::Address(any);
    let refused = Transport::start(config, &cores, Application::new()).expect_err("no descriptor is free");
    assert!(refused.to_string().contains("cannot listen"), "{refused}");
    assert!(refused.to_string().contains(ADVICE), "{refused}");
    let two = Member::start(2, &cores, any, |config| config.listen = Listen::Listener(bound));
    two.add(&one);
    one.add(&two);
    wait_until("the dial", || two.application.saw(dial_failed));

    drop(all_others);
    for member in [&one, &two] {
        wait_until("all streams come up without help", || streams_up(member) >= 4);
    }
    for member in [&one, &two] {
        assert!(member.transport().stop().wait(PATIENCE), "it stops");
    }
}

/// The advice in every error about missing descriptors.
const ADVICE: &str = "raise the limit of open files (ulimit -n";

fn dial_failed(event: &Event) -> bool {
    matches!(event, Event::DialFailed { error, .. } if error.to_string().contains(ADVICE))
}

fn streams_up(member: &Member) -> usize {
    let events = member.application.events.lock().expect("no panic");
    events.iter().filter(|event| matches!(event, Event::StreamUp { .. })).count()
}

#[test]
fn a_lack_of_descriptors_is_reported_and_streams_recover() {
    let child = own_process::again("hostile::descriptors::child_process_without_free_descriptors")
        .env(CHILD_WITHOUT, "1")
        .env_remove("RAFTRING_TEST_TLS") // another listener would need descriptors
        .output()
        .expect("a child runs");
    assert!(child.status.success(), "{}", String::from_utf8_lossy(&child.stderr));
}
