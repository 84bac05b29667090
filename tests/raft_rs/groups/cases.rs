//! The smallest cases of what the simulation has found.

use std::sync::Arc;

use raftring::raft_rs::{Inbox, Member};
use raftring::raftpb::{self, MessageType};
use raftring::{GroupId, MemberId, Origin, Raft, Via};

use super::replica::{ASK, CLIENT_TIMEOUT, ELECTION, Log, Replica, Task, home, is_note};
use super::world::{Options, Process, World};

/// Groups of three processes without faults, which all sleep.
fn asleep(groups: u64) -> World {
    let mut world = World::new(0, Options { groups, ..Options::calm() });
    world.wait_for_writes(world.groups());
    world.wait_for_sleep();
    world
}

impl Options {
    fn calm() -> Self {
        Self {
            processes: 3,
            groups: 1,
            turns_between: false,
            lost: 0,
            delay_max: 1,
            reorders: false,
            moves: false,
            stops: false,
            touches: false,
            syncs_in_background: false,
        }
    }
}

/// One process with one replica, whose voters have the ids 11, 12 and 13.
fn alone() -> (World, Arc<Inbox<Task>>) {
    let mut world = World::new(0, Options { groups: 0, ..Options::calm() });
    world.processes[0].host.disk.borrow_mut().insert(11, Log::bootstrapped(vec![11, 12, 13]));
    let (process, history) = (&mut world.processes[0], &world.history);
    process.start(GroupId(1), 11, history);
    let inbox = Arc::clone(&process.replicas[&GroupId(1)].1);
    (world, inbox)
}

fn message(kind: MessageType, term: u64) -> raftpb::Message {
    let commit = Some(u64::from(kind == MessageType::MsgHeartbeat));
    let (from, to) = (Some(12), Some(11));
    raftpb::Message {
        r#type: Some(kind as i32),
        from,
        to,
        term: Some(term),
        commit,
        ..raftpb::Message::default()
    }
}

/// Entry 2, the first one of a new group.
fn append(term: u64) -> raftpb::Message {
    let entry = raftpb::Entry { r#type: Some(0), term: Some(term), index: Some(2), data: None };
    let (index, log_term) = (Some(1), Some(1));
    raftpb::Message { index, log_term, entries: vec![entry], ..message(MessageType::MsgApp, term) }
}

fn receive(inbox: &Inbox<Task>, mut messages: Vec<raftpb::Message>) {
    inbox.process(Origin { peer: MemberId(2), via: Via::Message, proposals: false }, &mut messages);
}

#[test]
fn a_member_gets_mail_that_came_before_it() {
    let (mut world, _) = alone();
    let process = &mut world.processes[0];
    process.host.disk.borrow_mut().insert(21, Log::bootstrapped(vec![21, 22, 23]));
    let inbox = process.members.inbox(GroupId(2));
    let push = |number| assert!(inbox.push(Task::Read(number, 0), 0).is_ok());
    push(1);
    process.turn();
    let replica = Replica::start(GroupId(2), 21, &process.host, &world.history);
    assert!(process.members.insert(GroupId(2), replica, Arc::clone(&inbox)).is_none());
    for number in 2..=101 {
        push(number);
        process.turn();
    }
    assert_eq!(process.members.get_mut(GroupId(2)).expect("it runs").reads.len(), 101);
}

/// An application that relies on it would acknowledge what is not on its disk.
#[test]
fn members_are_saved_without_a_sync_of_their_own() {
    let (mut world, inbox) = alone();
    receive(&inbox, vec![append(2), message(MessageType::MsgTimeoutNow, 2)]);
    let process = &mut world.processes[0];
    process.turn();
    assert_eq!(process.host.forbidden_syncs.get(), 0);
    let raft = &process.members.get_mut(GroupId(1)).expect("it runs").node.raft;
    assert_eq!((raft.term, raft.raft_log.last_index()), (3, 2), "it saved the entry, and began an election");
}

/// The leader has lost and won an election since it asked.
#[test]
fn an_old_request_to_sleep_does_no_harm() {
    let mut world = asleep(1);
    world.use_at(GroupId(1), world.leader_of(GroupId(1)), 1, false);
    let ask = loop {
        world.step();
        if let Some((_, ask)) = world.flying.values().find(|(_, message)| is_note(message, ASK)) {
            break ask.clone();
        }
    };
    let at = home(ask.to()) as usize - 1;
    let later = raftpb::Message { term: Some(ask.term() + 1), context: None, commit: Some(1), ..ask.clone() };
    let process = &mut world.processes[at];
    receive(&process.replicas[&GroupId(1)].1, vec![ask, later]);
    process.members.iter_mut().for_each(drop);
    process.host.now.set(world.now + 1);
    process.turn();
}

/// The end of its predecessor has listed the group, too.
#[test]
fn a_member_that_comes_back_is_handled_once_a_turn() {
    let (mut world, _) = alone();
    let process = &mut world.processes[0];
    process.stop(GroupId(1));
    process.start(GroupId(1), 11, &world.history);
    receive(&process.replicas[&GroupId(1)].1, vec![append(2)]);
    process.turn();
}

#[test]
fn the_inbox_of_a_replaced_member_takes_no_more_tasks() {
    let (mut world, old) = alone();
    let process = &mut world.processes[0];
    let inbox = process.members.inbox(GroupId(1));
    let replica = Replica::start(GroupId(1), 11, &process.host, &world.history);
    assert!(process.members.insert(GroupId(1), replica, inbox).is_some());
    assert!(old.push(Task::Compact, 0).is_err(), "nobody reads it any more");
}

/// A follower that sleeps forwards a write, which is lost.
#[test]
fn clients_of_a_sleeping_follower_get_their_timeout() {
    let mut world = asleep(1);
    let at = (world.leader_of(GroupId(1)) + 1) % 3;
    world.use_at(GroupId(1), at, 1, false);
    world.cut = (1..=3).map(|to| ((at as u64 + 1, to), false)).collect();
    world.step();
    world.cut.clear();
    (0..2 * CLIENT_TIMEOUT).for_each(|_| world.step());
    let replica = world.processes[at].members.get_mut(GroupId(1)).expect("it runs");
    assert!(replica.writes.is_empty(), "it waits after {} ticks", 2 * CLIENT_TIMEOUT);
}

impl World {
    /// Stops a replica. Its last messages are lost.
    fn lose_replica(&mut self, group: GroupId, at: usize) {
        self.processes[at].stop(group);
        self.processes[at].host.sent.take();
    }

    fn pass(&mut self, ticks: u64) {
        (0..ticks).for_each(|_| self.step());
    }

    fn terms(&self, group: GroupId) -> usize {
        self.history.borrow()[&group].leaders.len()
    }
}

/// Its process goes on sending heartbeats for its other groups.
#[test]
fn a_group_that_is_used_wakes_without_its_leader() {
    for group in (1..=9).map(GroupId) {
        let mut world = asleep(9);
        world.lose_replica(group, world.leader_of(group));
        world.wait_for_writes([group]);
    }
}

#[test]
fn a_group_that_is_not_used_gets_a_new_leader_although_heartbeats_are_lost() {
    let mut world = asleep(9);
    let (group, terms) = (GroupId(4), world.terms(GroupId(4)));
    let leader = world.leader_of(group);
    world.lose_replica(group, leader);
    world.cut = (1..=3).map(|to| ((leader as u64 + 1, to), false)).collect();
    world.pass(ELECTION / 2);
    world.cut.clear();
    world.pass(10 * ELECTION);
    assert!(world.terms(group) > terms && world.leader_of(group) != leader);
}

/// Any group may have carried the heartbeats of its process.
#[test]
fn a_group_that_is_lost_wakes_no_others() {
    for group in (1..=3).map(GroupId) {
        for at in 0..3 {
            let mut world = asleep(3);
            world.lose_replica(group, at);
            for _ in 0..20 * ELECTION {
                world.step();
                let others_sleep = |process: &Process| process.members.asleep() >= 2;
                assert!(world.processes.iter().all(others_sleep), "{group} was lost in process {at}");
            }
        }
    }
}

#[test]
fn groups_sleep_without_a_dead_process() {
    let mut world = asleep(9);
    world.crash(2, true);
    world.wait_for_writes(world.groups());
    world.wait_for_sleep();
    // It lags behind in all of them, and gets what it lacks.
    world.restart(2);
    world.compare();
}

#[test]
fn one_survivor_begins_each_election_as_soon_as_the_process_is_missed() {
    let mut world = asleep(30);
    let before: Vec<_> = world.groups().map(|group| (world.leader_of(group), world.terms(group))).collect();
    world.crash(2, false);
    world.pass(ELECTION + 12);
    let mut successors = Vec::new();
    for (group, (leader, terms)) in world.groups().zip(before) {
        assert_eq!(world.terms(group), terms + usize::from(leader == 2), "{group}");
        successors.extend((leader == 2).then(|| world.leader_of(group)));
    }
    assert!(successors.contains(&0) && successors.contains(&1), "{successors:?}");
    world.pass(ELECTION / 2);
    assert!(world.is_asleep(), "they do not wait for it");
}

#[test]
fn only_groups_that_have_moved_on_wake_for_a_process_that_is_back() {
    let mut world = asleep(30);
    let leads_elsewhere = |group: &GroupId| world.leader_of(*group) != 2;
    let unchanged: Vec<_> = world.groups().filter(leads_elsewhere).collect();
    world.crash(2, true);
    world.pass(5 * ELECTION);
    world.restart(2);
    for _ in 0..10 * ELECTION {
        world.step();
        for (group, message) in world.flying.values() {
            let is_of_awake_leader = message.is(MessageType::MsgHeartbeat) && message.context.is_none();
            assert!(!is_of_awake_leader || !unchanged.contains(group), "{group} has woken");
        }
    }
    assert!(world.is_asleep());
    world.compare();
}

#[test]
fn a_broken_link_wakes_no_group() {
    let mut world = asleep(9);
    world.report_broken_links(2);
    for _ in 0..3 * ELECTION {
        world.step();
        assert!(world.is_asleep());
    }
}

#[test]
fn only_a_member_whose_round_waits_for_the_disk_is_held_up_by_a_sync_in_the_background() {
    let (mut world, inbox) = alone();
    let process = &mut world.processes[0];
    process.host.disk.borrow_mut().insert(21, Log::bootstrapped(vec![21, 22, 23]));
    process.start(GroupId(2), 21, &world.history);
    let mut turn = |synced: u64, messages: [Option<raftpb::Message>; 2]| {
        let [first, second] = messages.map(Vec::from_iter);
        receive(&inbox, first);
        receive(&process.replicas[&GroupId(2)].1, second);
        let stopped = process.members.turn_with_at(world.began, synced, || Ok(1), Replica::handle);
        assert!(stopped.expect("no error").is_empty());
        process
            .host
            .sent
            .take()
            .into_iter()
            .map(|(group, message)| (group.0, message.r#type()))
            .collect::<Vec<_>>()
    };
    let other = raftpb::Message { from: Some(22), to: Some(21), ..message(MessageType::MsgHeartbeat, 1) };
    assert_eq!(turn(0, [Some(append(2)), None]), []);
    assert_eq!(
        turn(0, [Some(message(MessageType::MsgHeartbeat, 2)), Some(other)]),
        [(2, MessageType::MsgHeartbeatResp)]
    );
    assert_eq!(turn(1, [None, None]), [(1, MessageType::MsgAppResp), (1, MessageType::MsgHeartbeatResp)]);
}

impl World {
    /// Tells each group of one process that another process refuses connections.
    fn report_refused(&self, at: usize, gone: usize) {
        for (group, (_, inbox)) in &self.processes[at].replicas {
            inbox.report_refused(MemberId(self.processes[gone].replicas[group].0));
        }
    }

    /// The term of each group at a process, and the process of its leader.
    fn leaders_at(&mut self, at: usize) -> Vec<(u64, u64)> {
        let leader = |group| {
            let raft = &self.processes[at].members.get_mut(group).expect("it runs").node().raft;
            (raft.term, home(raft.leader_id))
        };
        (1..=self.options.groups).map(GroupId).map(leader).collect()
    }
}

#[test]
fn quiesced_groups_replace_a_leader_that_refuses_connections_before_the_election_timeout() {
    let mut world = asleep(6);
    let gone = world.leader_of(GroupId(1));
    let (first, second) = ((gone + 1) % 3, (gone + 2) % 3);
    let before = world.leaders_at(first);
    world.crash(gone, true);
    world.report_refused(first, gone);
    (0..2).for_each(|_| world.step());
    world.report_refused(second, gone);
    (0..ELECTION - 6).for_each(|_| world.step());
    for (before, after) in before.into_iter().zip(world.leaders_at(first)) {
        let was_lost = before.1 == world.processes[gone].id;
        assert!(
            if was_lost { after.0 > before.0 && after.1 != 0 } else { after == before },
            "{before:?}, {after:?}"
        );
    }
    world.wait_for_writes(world.groups());
}

#[test]
fn quiesced_groups_keep_their_leader_after_a_false_report() {
    for follower in 1..3 {
        let mut world = asleep(6);
        let leader = world.leader_of(GroupId(1));
        let at = (leader + follower) % 3;
        let before = world.leaders_at(at);
        world.report_refused(at, leader);
        (0..3 * ELECTION).for_each(|_| world.step());
        world.wait_for_sleep();
        assert_eq!(world.leaders_at(at), before);
    }
}
