//! Members of many groups on one thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Config, StateRole};
use raftring::raft_rs::{Inbox, Members, StepError, propose};
use raftring::{GroupId, MemberId, Origin, Raft, Via, raftpb};

use crate::nodes::member;
use crate::replica::{self, FULL, Hooks, converted};

const HOSTS: u64 = 3;
const GROUPS: u64 = 20;
const TICK: Duration = Duration::from_millis(2);

/// Turns of each host in one tick of simulated time.
const TURNS_PER_TICK: u32 = 4;

/// Fifty times as many as an election takes.
const TICKS_MAX: u32 = 2_000;

type Sent = Rc<RefCell<Vec<(GroupId, raftpb::Message)>>>;

/// What the member of a group shares with its host.
struct Group {
    id: GroupId,
    sent: Sent,
    /// Groups of this host whose entries are not synced.
    unsynced: Rc<Cell<u64>>,
    has_unsynced: bool,
    is_disk_full: bool,
}

type Replica = replica::Replica<Group>;

impl Hooks for Group {
    fn send(replica: &mut Replica, messages: Vec<Message>) {
        let group = &replica.hooks;
        for message in messages {
            let promises = message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject;
            let is_synced = !group.has_unsynced || group.unsynced.get() == 0;
            assert!(!promises || is_synced, "{message:?} promises what may be lost");
            group.sent.borrow_mut().push((group.id, converted(message)));
        }
    }

    fn before_save(&mut self, entries: &[Entry], sync: bool) -> Result<(), StepError> {
        assert!(!sync, "all are synced together");
        if self.is_disk_full {
            return Err(FULL);
        }
        self.has_unsynced = !entries.is_empty();
        self.unsynced.set(self.unsynced.get() + u64::from(self.has_unsynced));
        Ok(())
    }
}

struct Host {
    id: u64,
    members: Members<Replica, u64>,
    inboxes: BTreeMap<GroupId, Arc<Inbox<u64>>>,
    sent: Sent,
    unsynced: Rc<Cell<u64>>,
    syncs: u64,
    synced: u64,
    /// Simulated time, which advances with each turn.
    now: Instant,
    /// Messages that it has sent.
    passed: usize,
}

impl Host {
    fn start(id: u64) -> Self {
        Self::with_tick(id, TICK)
    }

    fn with_tick(id: u64, tick: Duration) -> Self {
        let sent = Sent::default();
        let unsynced = Rc::<Cell<u64>>::default();
        let mut members = Members::new(tick);
        let mut inboxes = BTreeMap::new();
        for group in (1..=GROUPS).map(GroupId) {
            let node = member(id, &Vec::from_iter(1..=HOSTS), 0);
            let inbox = members.inbox(group);
            inboxes.insert(group, Arc::clone(&inbox));
            let hooks = Group {
                id: group,
                sent: Rc::clone(&sent),
                unsynced: Rc::clone(&unsynced),
                has_unsynced: false,
                is_disk_full: false,
            };
            let replica = Replica::new(node, hooks);
            assert!(members.insert(group, replica, inbox).is_none());
        }
        Self { id, members, inboxes, sent, unsynced, syncs: 0, synced: 0, now: Instant::now(), passed: 0 }
    }

    /// One turn, in which each task proposes its number. Returns the groups that had to stop.
    fn turn(&mut self) -> Vec<GroupId> {
        let Self { members, unsynced, syncs, synced, now, .. } = self;
        *now += TICK / TURNS_PER_TICK;
        let sync = || {
            *syncs += 1;
            *synced += unsynced.take();
        };
        let propose = |member: &mut Replica, number: u64| {
            let _ = propose(&mut member.node, vec![], number.to_string().into_bytes());
        };
        let stopped = members.turn_at(*now, sync, propose);
        stopped
            .into_iter()
            .map(|(group, _, error)| {
                assert_eq!(error.to_string(), FULL.to_string());
                group
            })
            .collect()
    }
}

/// Leads each group from a host of its own, and waits until all sleep.
fn start_and_sleep() -> Vec<Host> {
    let mut hosts: Vec<_> = (1..=HOSTS).map(Host::start).collect();
    assert_eq!(run(&mut hosts, |hosts| leaders(hosts) == GROUPS as usize && all_sleep(hosts)), []);
    hosts
}

fn all_sleep(hosts: &[Host]) -> bool {
    hosts.iter().all(|host| host.members.asleep() == GROUPS as usize)
}

/// Turns of all hosts, with their messages in between, until `is_done`.
fn run(hosts: &mut [Host], mut is_done: impl FnMut(&mut [Host]) -> bool) -> Vec<GroupId> {
    let (mut stopped, began) = (Vec::new(), hosts[0].now);
    while !is_done(hosts) {
        assert!(hosts[0].now - began < TICKS_MAX * TICK, "it takes too long");
        for at in 0..hosts.len() {
            stopped.extend(hosts[at].turn());
            for (group, message) in hosts[at].sent.take() {
                hosts[at].passed += 1;
                let origin = Origin { peer: MemberId(hosts[at].id), via: Via::Message, proposals: false };
                let host = hosts.iter().find(|host| host.id == message.to());
                host.into_iter()
                    .for_each(|host| host.inboxes[&group].process(origin, &mut vec![message.clone()]));
            }
        }
    }
    stopped
}

fn leaders(hosts: &mut [Host]) -> usize {
    let leads = |host: &mut Host| {
        host.members.iter_mut().filter(|(_, member)| member.node.raft.state == StateRole::Leader).count()
    };
    hosts.iter_mut().map(leads).sum()
}

#[test]
fn members_of_many_groups_share_an_fsync_and_fail_alone() {
    let mut hosts: Vec<_> = (1..=HOSTS).map(Host::start).collect();
    run(&mut hosts, |hosts| leaders(hosts) == GROUPS as usize);
    for host in &mut hosts {
        host.syncs = 0;
        host.synced = 0;
        for number in 1..=10 {
            // Only that of the leader has an effect, or is forwarded to it.
            host.inboxes.values().for_each(|inbox| inbox.push(number, 0).expect("there is room"));
        }
    }
    let applied =
        |host: &mut Host, group| host.members.get_mut(group).map_or(usize::MAX, |member| member.writes.len());
    let all = |hosts: &mut [Host]| {
        hosts.iter_mut().all(|host| (1..=GROUPS).all(|group| applied(host, GroupId(group)) >= 10))
    };
    assert_eq!(run(&mut hosts, all), []);
    for host in &hosts {
        assert!(host.syncs < host.synced, "{} syncs for {} saves", host.syncs, host.synced);
    }
    let failing = GroupId(7);
    hosts[0].members.get_mut(failing).expect("it runs").hooks.is_disk_full = true;
    hosts.iter().for_each(|host| host.inboxes[&failing].push(11, 0).expect("there is room"));
    let stops = run(&mut hosts, |hosts| hosts[0].members.get_mut(failing).is_none());
    assert_eq!(stops, [failing]);
    assert!(hosts[0].inboxes[&failing].push(12, 0).is_err(), "its inbox is closed");
    let before = applied(&mut hosts[0], GroupId(8));
    hosts.iter().for_each(|host| host.inboxes[&GroupId(8)].push(12, 0).expect("there is room"));
    run(&mut hosts, |hosts| applied(&mut hosts[0], GroupId(8)) > before);
}

#[test]
fn a_turn_waits_for_mail_or_for_the_next_tick() {
    let mut host = Host::with_tick(1, Duration::from_secs(3_600));
    let mut tasks = Vec::new();
    let inbox = Arc::clone(&host.inboxes[&GroupId(3)]);
    let pushes = std::thread::spawn(move || {
        std::thread::sleep(10 * TICK);
        inbox.push(7, 0)
    });
    while tasks.is_empty() {
        assert!(host.members.turn(|| (), |member, task| tasks.push((member.hooks.id, task))).is_empty());
    }
    assert_eq!((pushes.join().expect("no panic"), tasks), (Ok(()), vec![(GroupId(3), 7)]));

    // Without mail each turn is a tick, and a member campaigns within two election timeouts.
    let (mut host, began) = (Host::start(1), Instant::now());
    let election = Config::default().election_tick as u32;
    for _ in 0..=2 * election {
        assert!(host.members.turn(|| (), |_, _| ()).is_empty());
    }
    assert!(!host.sent.borrow().is_empty() && began.elapsed() >= election * TICK);
}

#[test]
fn idle_groups_sleep_and_only_the_one_that_is_used_wakes() {
    let mut hosts = start_and_sleep();
    let began = hosts[0].now;
    hosts.iter_mut().for_each(|host| host.passed = 0);
    run(&mut hosts, |hosts| hosts[0].now - began > 100 * TICK);
    let passed: usize = hosts.iter().map(|host| host.passed).sum();
    // Of each group the leader alone would send 100 heartbeats.
    assert!(passed < 2 * 100 * GROUPS as usize, "{passed} messages of {GROUPS} groups that sleep");
    assert!(all_sleep(&hosts));
    let used = GroupId(5);
    hosts.iter().for_each(|host| host.inboxes[&used].push(1, 0).expect("there is room"));
    let applied =
        |host: &mut Host| host.members.get_mut(used).is_some_and(|member| !member.writes.is_empty());
    let mut fewest = GROUPS as usize;
    run(&mut hosts, |hosts| {
        fewest = hosts.iter().map(|host| host.members.asleep()).min().unwrap_or(0).min(fewest);
        hosts.iter_mut().all(applied)
    });
    assert_eq!(fewest, GROUPS as usize - 1);
    assert_eq!(run(&mut hosts, |hosts| all_sleep(hosts)), []);
}

#[test]
fn groups_that_sleep_get_new_leaders_when_a_host_is_silent() {
    let mut hosts = start_and_sleep();
    let silent = hosts.iter_mut().position(|host| leaders(std::slice::from_mut(host)) > 0).expect("a leader");
    let _silent = hosts.remove(silent);
    run(&mut hosts, |others| leaders(others) == GROUPS as usize);
}

#[test]
fn a_group_that_sleeps_gets_a_new_leader_when_its_own_is_removed() {
    let mut hosts = start_and_sleep();
    let left = GroupId(9);
    let leads = |host: &mut Host| {
        host.members.get_mut(left).is_some_and(|it| it.node.raft.state == StateRole::Leader)
    };
    let at = hosts.iter_mut().position(leads).expect("it has a leader");
    hosts[at].members.remove(left).expect("it runs");
    run(&mut hosts, |hosts| hosts.iter_mut().any(leads));
}
