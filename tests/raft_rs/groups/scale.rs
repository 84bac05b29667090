//! Many groups on three threads, which stand for processes. One of them ends. There are no sockets and no disk: what takes
//! time is `Members` itself, and raft-rs. With `RAFTRING_GROUPS=50000`, `--release` and `--nocapture` it is a benchmark.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use raft::eraftpb::Message;
use raft::storage::MemStorage;
use raft::{Config, RawNode, SoftState, StateRole};
use raftring::raft_rs::{Inbox, Members};
use raftring::{GroupId, MemberId, Origin, Raft, Via};

use crate::replica::{Hooks, Replica, converted};
use crate::seeds::number;

const TICK: Duration = Duration::from_millis(100);
const PROCESSES: u64 = 3;
const PATIENCE: Duration = Duration::from_secs(300);

/// What the threads share.
struct Network {
    groups: u64,
    inboxes: [OnceLock<HashMap<GroupId, Arc<Inbox<()>>>>; PROCESSES as usize],
    /// The process that leads each group, or 0.
    leaders: Vec<AtomicU64>,
    asleep: [AtomicUsize; PROCESSES as usize],
    /// The longest turn since the last look, in milliseconds.
    longest: AtomicU64,
    ends: [AtomicBool; PROCESSES as usize],
}

struct Group {
    id: GroupId,
    network: Arc<Network>,
}

impl Hooks for Group {
    fn send(replica: &mut Replica<Self>, messages: Vec<Message>) {
        let Self { id, network } = &replica.hooks;
        for message in messages.into_iter().map(converted) {
            let to = message.to() as usize - 1;
            if network.ends[to].load(Ordering::Relaxed) {
                // As a transport without links to it does.
                let own = network.inboxes[replica.node.raft.id as usize - 1].get().expect("it runs");
                own[id].report_unreachable(MemberId(message.to()));
                continue;
            }
            let origin = Origin { peer: MemberId(message.from()), via: Via::Message, proposals: false };
            if let Some(inboxes) = network.inboxes[to].get() {
                inboxes[id].process(origin, &mut vec![message]);
            }
        }
    }

    fn leadership_changed(replica: &mut Replica<Self>, state: &SoftState) {
        let leader = &replica.hooks.network.leaders[replica.hooks.id.0 as usize - 1];
        if state.raft_state == StateRole::Leader {
            leader.store(replica.node.raft.id, Ordering::Relaxed);
        } else {
            let _ = leader.compare_exchange(replica.node.raft.id, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

fn run(id: u64, network: &Arc<Network>) {
    let mut members = Members::<Replica<Group>, ()>::new(TICK);
    let groups = (1..=network.groups).map(GroupId);
    let inboxes: HashMap<_, _> = groups.map(|group| (group, members.inbox(group))).collect();
    for (group, inbox) in &inboxes {
        let log = MemStorage::new_with_conf_state(((1..=PROCESSES).collect::<Vec<_>>(), vec![]));
        let config = Config {
            election_tick: 10,
            heartbeat_tick: 1,
            check_quorum: true,
            pre_vote: true,
            ..Config::new(id)
        };
        let mut node = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))
            .expect("a valid config");
        if group.0 % PROCESSES + 1 == id {
            node.campaign().expect("it is a voter"); // so the leaders are spread
        }
        members.insert(
            *group,
            Replica::new(node, Group { id: *group, network: Arc::clone(network) }),
            Arc::clone(inbox),
        );
    }
    let at = id as usize - 1;
    assert!(network.inboxes[at].set(inboxes).is_ok());
    while network.inboxes.iter().any(|inboxes| inboxes.get().is_none()) {
        thread::yield_now();
    }
    while !network.ends[at].load(Ordering::Relaxed) {
        let began = Instant::now();
        assert!(members.turn(|| (), |_, ()| ()).is_empty());
        // That includes the wait for the next tick.
        network.longest.fetch_max(began.elapsed().as_millis() as u64, Ordering::Relaxed);
        network.asleep[at].store(members.asleep(), Ordering::Relaxed);
    }
    // To free them would take time from the survivors.
    std::mem::forget(members);
}

#[test]
#[ignore = "long"]
fn every_group_has_a_leader_again_after_a_process_has_ended() {
    let groups = number("RAFTRING_GROUPS").unwrap_or(1_500);
    let network = Arc::new(Network {
        groups,
        inboxes: Default::default(),
        leaders: (0..groups).map(|_| AtomicU64::new(0)).collect(),
        asleep: Default::default(),
        longest: AtomicU64::new(0),
        ends: Default::default(),
    });
    let start = |id| {
        let network = Arc::clone(&network);
        thread::spawn(move || run(id, &network))
    };
    let mut threads: Vec<_> = (1..=PROCESSES).map(start).collect();
    let all_lead = || network.leaders.iter().all(|leader| leader.load(Ordering::Relaxed) != 0);
    let sleep = |processes| {
        network.asleep[..processes].iter().all(|count| count.load(Ordering::Relaxed) as u64 == groups)
    };
    let wait = |what: &str, is_done: &dyn Fn() -> bool| {
        let began = Instant::now();
        network.longest.store(0, Ordering::Relaxed);
        while !is_done() {
            assert!(began.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
            thread::sleep(TICK / 2);
        }
        let longest = network.longest.load(Ordering::Relaxed);
        println!("{what} after {:.1?}; the longest turn took {longest} ms", began.elapsed());
    };
    wait("all groups sleep", &|| all_lead() && sleep(3));
    network.ends[2].store(true, Ordering::Relaxed);
    threads.pop().expect("three").join().expect("no panic");
    for leader in &network.leaders {
        let _ = leader.compare_exchange(3, 0, Ordering::Relaxed, Ordering::Relaxed);
    }
    wait("a process has ended, and each group has a leader", &all_lead);
    wait("all sleep again", &|| sleep(2));
    network.ends.iter().for_each(|ends| ends.store(true, Ordering::Relaxed));
    threads.into_iter().for_each(|thread| thread.join().expect("no panic"));
}
