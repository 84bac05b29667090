//! Cores that end up on one CPU, for example because a cpuset shrinks, stop polling against each other.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::common::core_stats;
use raftring::raftpb::{Message, MessageType};
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Placement, Raft, SnapshotStatus, Spin, Transport,
    available_cpus,
};
use raftring_testkit::own_process::is_alone;
use raftring_testkit::{Need, skip, wait_until};
use rustix::thread::{CpuSet, Pid, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

/// Answers each message on the core that received it.
#[derive(Default)]
struct Echo {
    transport: OnceLock<Transport>,
    answered: AtomicU64,
}

impl Raft for Echo {
    fn process(&self, _: Origin, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            self.answered.fetch_add(1, Ordering::Relaxed);
            if let Some(transport) = self.transport.get() {
                transport.send([beat(message.to(), message.from())]);
            }
        }
    }

    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _: MemberId) {}

    fn report_snapshot(&self, _: MemberId, _: SnapshotStatus) {}
}

fn beat(from: u64, to: u64) -> Message {
    let r#type = Some(MessageType::MsgHeartbeat as i32);
    Message { r#type, to: Some(to), from: Some(from), term: Some(1), ..Message::default() }
}

fn start(id: u64, cores: &Cores) -> Arc<Echo> {
    let mut config = Config::new(id, 7);
    config.listen = Listen::Address("127.0.0.1:0".parse().expect("an address"));
    let patience = Duration::from_secs(60);
    (config.dial_timeout, config.read_timeout, config.write_timeout) = (patience, patience, patience);
    config.placement = Placement::Core(id as usize - 1);
    let echo = Arc::new(Echo::default());
    let transport = Transport::start(config, cores, Arc::clone(&echo) as Arc<dyn Raft>).expect("it starts");
    assert!(echo.transport.set(transport).is_ok());
    echo
}

/// Moves all threads of this name to one CPU, as a container manager or `taskset` would.
fn move_threads(name: &str, cpu: usize) -> usize {
    let mut cpus = CpuSet::new();
    cpus.set(cpu);
    let tasks = fs::read_dir("/proc/self/task").expect("our threads").flatten();
    let ours = tasks
        .filter(|task| fs::read_to_string(task.path().join("comm")).is_ok_and(|comm| comm.starts_with(name)));
    let moved = ours.map(|task| {
        let id = task.file_name().to_string_lossy().parse().expect("a number");
        sched_setaffinity(Pid::from_raw(id), &cpus).expect("it is available");
    });
    moved.count()
}

#[test]
#[ignore = "long"]
fn cores_moved_to_one_cpu_stop_busy_polling() {
    if !is_alone() {
        return;
    }
    let [first, _, ..] = available_cpus()[..] else { return skip(Need::TwoCpus, "this process has one CPU") };
    // This is longer than a round trip in a debug build, so cores on separate CPUs poll all the time.
    let limit = Duration::from_millis(1);
    // Cores that always poll do hardly anything else, so they show what a round costs on this machine.
    let always = exchange_on_one_cpu("always", Spin::Always(limit), first, 500);
    let round = always.cpu_time.div_f64(always.spins as f64);
    let adaptive = exchange_on_one_cpu("adaptive", Spin::Adaptive(limit), first, 10_000);
    let polled = round.mul_f64(adaptive.spins as f64 / 10_000.0);
    // Each core still polls as a trial, in one pause of 65. Cores that ignore each other poll six times as long.
    assert!(polled < limit / 10, "{polled:?} of polling for each round trip");
}

struct Cost {
    spins: u64,
    cpu_time: Duration,
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().expect("it is not negative")
}

/// Moves two cores that exchange messages to this CPU. Returns what so many round trips cost there.
fn exchange_on_one_cpu(name: &str, spin: Spin, cpu: usize, round_trips: u64) -> Cost {
    let mut config = CoresConfig::first(2);
    config.name = name.to_owned();
    config.spin = spin;
    let cores = Cores::start(&config).expect("cores start");
    let members = [1, 2].map(|id| start(id, &cores));
    let [one, two] = members.each_ref().map(|echo| echo.transport.get().expect("it was set"));
    for (transport, id, other) in [(one, 2, two), (two, 1, one)] {
        let address = other.local_addr().expect("it listens");
        transport.add_peer(id, [format!("http://{address}")]).expect("a valid peer");
    }
    let answered = || members[0].answered.load(Ordering::Relaxed);
    wait_until("one message goes round", || {
        if answered() == 0 {
            one.send([beat(1, 2)]);
        }
        answered() > 0
    });
    // Each step has the whole timeout, so only a message that stops fails the test.
    let rounds = |count| {
        let until = answered() + count;
        while answered() < until {
            let before = answered();
            wait_until("it still goes round", || answered() > before);
        }
    };
    rounds(500);

    let spins = || (0..2).map(|core| core_stats(&cores, core).spins).sum::<u64>();
    wait_until("they poll for each other", || spins() > 1_000);
    assert_eq!(move_threads(name, cpu), 2);
    rounds(200);
    let before = Cost { spins: spins(), cpu_time: cpu_time() };
    rounds(round_trips);
    let cost = Cost { spins: spins() - before.spins, cpu_time: cpu_time() - before.cpu_time };

    for transport in [one, two] {
        assert!(transport.stop().wait(Duration::from_secs(60)));
    }
    cost
}
