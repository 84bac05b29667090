//! One seed: members, the network between them, and their faults. Time is counted in microseconds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use ::raft::{Config, StateRole};

use super::random::Random;
use super::watched::{ELECTION_TICKS, History, Watched};
use super::{Broken, Disk, Subject, Summary};
use crate::id::MemberId;
use crate::raft::SnapshotStatus;
use crate::raft_rs::{Mail, Member, propose, propose_conf_change, receive, round, tick};
use crate::raftpb::{ConfChange, ConfChangeType, Message, MessageType};

const MEMBERS: usize = 4;
const TICK: u64 = 10_000;
const TIMEOUT: u64 = TICK * ELECTION_TICKS as u64;

/// How long faults are injected, and how long the members may take to recover.
const FAULTS_END: u64 = 15 * TIMEOUT;
const END: u64 = FAULTS_END + 100 * TIMEOUT;

enum Event {
    Message(Box<Message>),
    /// The outcome of sending a snapshot to a member.
    Report(MemberId, SnapshotStatus),
    Tick,
    Synced,
    Write,
    Change,
    Fault,
}

struct World<S> {
    seed: u64,
    now: u64,
    /// Ordered by time and sequence number, each with the index of its member.
    events: BTreeMap<(u64, u64), (usize, Event)>,
    count: u64,
    members: Vec<Watched<S>>,
    /// Each member is partitioned until this time.
    cut_until: [u64; MEMBERS],
    history: Rc<RefCell<History>>,
    random: Random,
    config: Config,
    lost_one_in: u64,
    write_interval: u64,
    /// The last entry that was applied when the faults ended.
    applied_at_end: Option<u64>,
}

pub(super) fn run<S: Subject>(seed: u64, summary: &mut Summary) -> Result<(), Broken> {
    let mut world = World::<S>::new(seed, *summary)?;
    while !world.has_recovered() {
        let Some(((now, _), (at, event))) = world.events.pop_first().filter(|_| world.now < END) else {
            return Err(Broken::Stuck(world.describe()));
        };
        world.now = now;
        world.handle(at, event)?;
        world.history.borrow_mut().broken.take().map_or(Ok(()), Err)?;
    }
    *summary = world.history.borrow().summary;
    Ok(())
}

impl<S: Subject> World<S> {
    fn new(seed: u64, summary: Summary) -> Result<Self, Broken> {
        let mut random = Random::new(seed);
        let config = Config {
            election_tick: ELECTION_TICKS,
            heartbeat_tick: 1,
            check_quorum: true,
            pre_vote: !random.one_in(4),
            skip_bcast_commit: random.one_in(2),
            max_size_per_msg: [0, 200, 1 << 20][random.below(3) as usize],
            max_inflight_msgs: 16,
            ..Config::default()
        };
        let mut history = History::default();
        history.summary = summary;
        let mut world = Self {
            seed,
            now: 0,
            events: BTreeMap::new(),
            count: 0,
            members: Vec::new(),
            cut_until: [0; MEMBERS],
            history: Rc::new(RefCell::new(history)),
            config,
            lost_one_in: [10, 100, u64::MAX][random.below(3) as usize],
            write_interval: TICK * (1 + random.below(6)),
            random,
            applied_at_end: None,
        };
        let sync_time = [100, 2_000, 15_000][world.random.below(3) as usize];
        for at in 0..MEMBERS {
            let disk = Disk::default();
            disk.set_sync_time(sync_time / 2 + world.random.below(sync_time));
            let member = world.open(at, disk)?;
            world.members.push(member);
            for event in [Event::Tick, Event::Write, Event::Change, Event::Fault] {
                let time =
                    world.random.below(4 * TIMEOUT) / if matches!(event, Event::Tick) { 40 } else { 1 };
                world.at(time, at, event);
            }
        }
        Ok(world)
    }

    fn open(&mut self, at: usize, disk: Disk) -> Result<Watched<S>, Broken> {
        disk.pass_to(self.now);
        let config = Config { id: at as u64 + 1, ..self.config.clone() };
        Watched::open(config, disk, &self.history, self.seed ^ self.random.below(u64::MAX))
    }

    fn at(&mut self, time: u64, at: usize, event: Event) {
        self.count += 1;
        self.events.insert((time, self.count), (at, event));
    }

    fn soon(&mut self, within: u64, at: usize, event: Event) {
        let time = self.now + 1 + self.random.below(within);
        self.at(time, at, event);
    }

    const fn has_faults(&self) -> bool {
        self.now < FAULTS_END
    }

    /// All events that have waited for a member are its input, as in an inbox.
    fn handle(&mut self, at: usize, event: Event) -> Result<(), Broken> {
        let busy_until = self.members[at].disk.pass_to(self.now);
        if busy_until > self.now {
            self.at(busy_until, at, event);
            return Ok(());
        }
        let mut events = vec![event];
        while let Some(next) =
            self.events.first_entry().filter(|next| next.key().0 == self.now && next.get().0 == at)
        {
            events.push(next.remove().1);
        }
        let has_fault = events.iter().any(|event| matches!(event, Event::Fault)) && self.has_faults();
        let result = self.turn(at, events);
        self.send(at);
        if self.members[at].disk.has_failed() {
            self.cut_power(at)?;
        } else {
            result.map_err(|error| Broken::Member(format!("{error:?}")))?;
        }
        if has_fault {
            self.soon(6 * TIMEOUT, at, Event::Fault);
            self.fault(at)?;
        }
        Ok(())
    }

    /// One pass of `raft_rs::run`.
    fn turn(&mut self, at: usize, events: Vec<Event>) -> Result<(), S::Error> {
        let mut mail = Mail::<Event>::default();
        let mut ticks = false;
        for event in events {
            match event {
                Event::Message(message) => mail.messages.push(*message),
                Event::Report(to, status) => mail.snapshots.push((to, status)),
                Event::Tick => ticks = true,
                Event::Write | Event::Change => mail.tasks.push(event),
                Event::Synced | Event::Fault => {}
            }
        }
        if ticks {
            self.at(self.now + TICK, at, Event::Tick);
        }
        let received = receive(&mut self.members[at], &mut mail);
        for task in mail.tasks {
            if matches!(task, Event::Write) { self.write(at) } else { self.change(at) }
        }
        received?;
        let member = &mut self.members[at];
        if ticks {
            tick(member)?;
        }
        while member.node().has_ready() && !member.disk.has_failed() {
            round(member)?;
        }
        Ok(())
    }

    fn write(&mut self, at: usize) {
        for _ in 0..=self.random.below(3) {
            self.count += 1;
            // Without a leader the proposal is refused.
            let _ = propose(self.members[at].node(), Vec::new(), S::write(self.count));
        }
        self.soon(2 * self.write_interval, at, Event::Write);
    }

    /// A leader adds the fourth member as a learner, promotes it, removes a member, or transfers leadership.
    fn change(&mut self, at: usize) {
        if !self.has_faults() {
            return;
        }
        self.soon(3 * TIMEOUT, at, Event::Change);
        let other = 1 + self.random.below(MEMBERS as u64);
        let node = self.members[at].node();
        let members = node.raft.prs().conf().to_conf_state();
        let outside = (1..=MEMBERS as u64).find(|id| !members.voters.contains(id));
        let (kind, id) = match outside {
            _ if node.raft.state != StateRole::Leader => return,
            _ if self.random.one_in(4) => return node.transfer_leader(other),
            Some(id) if members.learners.contains(&id) => (ConfChangeType::ConfChangeAddNode, id),
            Some(id) => (ConfChangeType::ConfChangeAddLearnerNode, id),
            None => (ConfChangeType::ConfChangeRemoveNode, other),
        };
        let change = ConfChange { r#type: Some(kind as i32), node_id: Some(id), ..ConfChange::default() };
        // Another change may be in progress.
        let _ = propose_conf_change(node, change);
    }

    fn fault(&mut self, at: usize) -> Result<(), Broken> {
        let until = self.now + self.random.below(3 * TIMEOUT);
        let disk = &self.members[at].disk;
        match self.random.below(8) {
            0 => return self.cut_power(at),
            1 => return (0..MEMBERS).try_for_each(|at| self.cut_power(at)),
            2 | 3 => disk.fail_after(Some(1 + self.random.below(12))),
            4 => _ = disk.pass_to(until),
            5 => disk.hang_until(until),
            _ => self.cut_until[at] = until,
        }
        Ok(())
    }

    fn cut_power(&mut self, at: usize) -> Result<(), Broken> {
        let disk = self.members[at].disk.after_cut(Some(&mut self.random));
        self.history.borrow_mut().summary.power_cuts += 1;
        // Occasionally the power fails again while the member starts.
        disk.fail_after(self.random.one_in(8).then(|| 1 + self.random.below(4)));
        self.members[at] = self.open(at, disk)?;
        Ok(())
    }

    fn send(&mut self, at: usize) {
        if let Some(end) = self.members[at].disk.next_sync_end() {
            self.events.insert((end, u64::MAX - at as u64), (at, Event::Synced));
        }
        for (left_at, message) in mem::take(&mut self.members[at].sent) {
            let to = (message.to() as usize).wrapping_sub(1).min(MEMBERS - 1);
            let is_cut = self.cut_until[at].max(self.cut_until[to]) > self.now;
            let is_lost = is_cut || self.has_faults() && self.random.one_in(self.lost_one_in);
            let delay = if self.has_faults() && self.random.one_in(100) { 2 * TIMEOUT } else { 400 };
            let arrives_at = left_at + 1 + self.random.below(delay);
            if message.is(MessageType::MsgSnap) {
                let status = if is_lost { SnapshotStatus::Failure } else { SnapshotStatus::Finish };
                self.at(arrives_at, at, Event::Report(MemberId(message.to()), status));
            }
            if !is_lost {
                self.at(arrives_at, to, Event::Message(Box::new(message)));
            }
        }
    }

    /// True if all members of the leader's configuration have applied entries from after the faults.
    fn has_recovered(&mut self) -> bool {
        if self.has_faults() {
            return false;
        }
        let last = || self.history.borrow().entries.last_key_value().map_or(0, |(index, _)| *index);
        let goal = *self.applied_at_end.get_or_insert_with(last);
        let is_done: Vec<bool> = self.members.iter().map(|member| member.applied > goal + 1).collect();
        self.members.iter_mut().any(|member| {
            let raft = &member.node().raft;
            raft.state == StateRole::Leader && raft.prs().iter().all(|(id, _)| is_done[*id as usize - 1])
        })
    }

    fn describe(&mut self) -> String {
        let describe = |member: &mut Watched<S>| {
            let applied = member.applied;
            let raft = &member.node().raft;
            let voters = raft.prs().conf().to_conf_state().voters;
            let last = raft.raft_log.last_index();
            format!(
                "{} is {:?} in term {} among {voters:?}, and has applied {applied} of {last}",
                raft.id, raft.state, raft.term
            )
        };
        self.members.iter_mut().map(describe).collect::<Vec<_>>().join("; ")
    }
}
