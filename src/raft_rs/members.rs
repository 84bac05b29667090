//! Multi-raft: the members of many raft groups on one thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, mem};

use rustc_hash::{FxHashMap, FxHashSet};

use super::inbox::WithMail;
use super::member::{
    AfterSync, Round, begin_round, end_round, receive_until_election, resume_round, suspend_round,
};
use super::meter::Meter;
use super::quiesce::{Groups, Quiescence, Quiescer};
use super::saves::send_commit_index;
use super::{Failover, Inbox, Mail, Member, SaveThread, Ticker};
use crate::id::GroupId;

/// Limit on the members whose input one turn reads, and on the members that it ticks. The next turn follows
/// immediately, after this turn's messages have left: heartbeats never wait for all groups.
const MEMBERS_PER_TURN_MAX: usize = 1_024;

/// Limit on the members that one tick wakes because a process was lost.
const ELECTIONS_PER_TICK_MAX: usize = 1_024;

/// Limit on the leaders that ask for their absent members in one tick. Each may wake its group.
const ASKS_PER_TICK_MAX: usize = 256;

/// Each quiesced member is visited once in this many ticks, because its clients may be waiting.
const TICKS_BETWEEN_VISITS: usize = 32;

/// Multi-raft: the members of many raft groups, which one thread runs with [`Members::turn`]. Each member has
/// an [`Inbox`] for other threads. A group has the same id in all processes.
///
/// All members append their entries before one `sync` (group commit). A group that is idle for an election
/// timeout quiesces, if its members run in `Members`: its nodes get no ticks and send no heartbeats, and
/// [`Member::ticked`] is called at every 32nd tick. The group wakes when it is used, and when it loses its
/// leader or its majority.
#[derive(Debug)]
pub struct Members<M, T> {
    members: FxHashMap<GroupId, Slot<M, T>>,
    with_mail: Arc<WithMail>,
    /// Members that had input at the tick `listed_at`, and wait for their turn.
    unread: VecDeque<GroupId>,
    listed_at: u64,
    /// All input from before this tick was read.
    read_at: u64,
    /// Members that wait for their tick.
    unticked: Vec<GroupId>,
    /// Members that may rely on a process that was lost, each with that process.
    lost: VecDeque<(GroupId, u64)>,
    /// Members that wait for a visit, and the number of passes over all members.
    unvisited: Vec<GroupId>,
    visits: u64,
    groups: Groups,
    /// Members that wait for an asynchronous fsync, each with the fsync's number.
    syncing: VecDeque<(u64, GroupId)>,
    /// Records the durations of turns and fsyncs, in the metrics of the first member that has metrics.
    meter: Meter,
    /// The fsyncs in flight, each with its number and its start time.
    syncs: VecDeque<(u64, Option<Instant>)>,
    /// The nodes that the application may have used, or all nodes.
    touched: FxHashSet<GroupId>,
    are_all_touched: bool,
    tick: Duration,
    /// Set by the first turn.
    ticker: Option<Ticker<Instant>>,
}

#[derive(Debug)]
struct Slot<M, T> {
    member: M,
    inbox: Arc<Inbox<T>>,
    quiescence: Quiescence,
    failover: Failover,
    meter: Meter,
    /// Until this round ends the member gets no input and no tick, and no other round begins.
    unsynced: Option<Unsynced>,
    /// The input that the member gets after that round.
    unread: Option<Box<Mail<T>>>,
    misses_tick: bool,
}

/// A round that waits for an fsync.
#[derive(Debug)]
enum Unsynced {
    /// The round waits for the next fsync of this turn.
    Open(Box<Round>),
    /// The round waits for the asynchronous fsync with this number.
    Suspended(u64, Box<AfterSync>),
}

/// The members that had to stop, each with its group and the reason.
type Stopped<M> = Vec<(GroupId, M, <M as Member>::Error)>;

impl<M: Member, T> Slot<M, T> {
    fn tick(&mut self, id: GroupId, groups: &mut Groups) -> Result<(), M::Error> {
        self.failover.before_tick(self.member.node());
        self.member.node().tick();
        self.member.try_ticked()?;
        self.quiescer(id, groups).count_tick();
        Ok(())
    }

    const fn quiescer<'a>(&'a mut self, id: GroupId, all: &'a mut Groups) -> Quiescer<'a, M> {
        Quiescer { all, id, member: &mut self.member, quiescence: &mut self.quiescence }
    }
}

impl<M: Member, T> Members<M, T> {
    /// An empty set of members. `tick` is the unit of `Config::election_tick` and `Config::heartbeat_tick`.
    pub fn new(tick: Duration) -> Self {
        Self {
            members: FxHashMap::default(),
            with_mail: Arc::default(),
            unread: VecDeque::new(),
            listed_at: 0,
            read_at: 0,
            unticked: Vec::new(),
            lost: VecDeque::new(),
            unvisited: Vec::new(),
            visits: 0,
            groups: Groups::default(),
            syncing: VecDeque::new(),
            meter: Meter::default(),
            syncs: VecDeque::new(),
            touched: FxHashSet::default(),
            are_all_touched: false,
            tick,
            ticker: None,
        }
    }

    /// Returns an inbox for the member of a group. The inbox may receive input before the member is added.
    pub fn inbox(&self, id: GroupId) -> Arc<Inbox<T>> {
        Arc::new(Inbox::in_list(&self.with_mail, id))
    }

    /// Adds the member of a group, with its inbox from [`Members::inbox`]. Returns the member that it
    /// replaces, whose inbox is closed.
    pub fn insert(&mut self, id: GroupId, mut member: M, inbox: Arc<Inbox<T>>) -> Option<M> {
        let replaced = self.take(id, Some(&inbox));
        self.groups.awake.insert(id);
        inbox.list_again();
        if !self.meter.is_on() {
            self.meter = Meter::of(&member);
        }
        let meter = Meter::of_group(&member);
        meter.report(&mut member);
        self.members.insert(
            id,
            Slot {
                member,
                inbox,
                quiescence: Quiescence::default(),
                failover: Failover::default(),
                meter,
                unsynced: None,
                unread: None,
                misses_tick: false,
            },
        );
        replaced
    }

    /// Removes the member of a group, and closes its inbox. If the group is quiesced, its other members wake.
    pub fn remove(&mut self, id: GroupId) -> Option<M> {
        self.take(id, None)
    }

    fn take(&mut self, id: GroupId, next_inbox: Option<&Arc<Inbox<T>>>) -> Option<M> {
        let mut slot = self.members.remove(&id)?;
        slot.quiescer(id, &mut self.groups).remove();
        if next_inbox.is_none_or(|next| !Arc::ptr_eq(next, &slot.inbox)) {
            slot.inbox.close();
            drop(slot.inbox.take());
        }
        Some(slot.member)
    }

    /// The member of a group. Any use of its node is noticed at the next tick.
    pub fn get_mut(&mut self, id: GroupId) -> Option<&mut M> {
        let slot = self.members.get_mut(&id)?;
        if slot.quiescence.is_quiesced() {
            self.touched.insert(id);
        }
        Some(&mut slot.member)
    }

    /// All members, as with [`Members::get_mut`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (GroupId, &mut M)> {
        self.are_all_touched = true;
        self.members.iter_mut().map(|(id, slot)| (*id, &mut slot.member))
    }

    /// How many members are quiesced.
    pub fn asleep(&self) -> usize {
        self.members.len() - self.groups.awake.len()
    }

    /// Runs one turn of the loop: waits for input or the next tick, and handles it for at most 1,024 members.
    /// Each task is passed to `handle`.
    ///
    /// [`Member::save`] is called without `sync`. Then the `sync` argument is called once for all members,
    /// and their writes must be durable when it returns. Before its fsync it can send the messages that
    /// [`Member::send`] has gathered.
    ///
    /// Returns the members that had to stop, with the reason. They are removed.
    pub fn turn(&mut self, sync: impl FnMut(), handle: impl FnMut(&mut M, T)) -> Stopped<M> {
        self.wait();
        self.turn_at(Instant::now(), sync, handle)
    }

    /// [`Members::turn`] with asynchronous fsyncs: `disk` fsyncs the writes of all members at once. Only a
    /// member whose own round waits for the fsync gets no input meanwhile. Start `disk` with
    /// [`Members::waker`].
    ///
    /// # Errors
    /// The error of an fsync. All members must stop.
    pub fn turn_with(
        &mut self,
        disk: &SaveThread<()>,
        handle: impl FnMut(&mut M, T),
    ) -> io::Result<Stopped<M>> {
        self.wait();
        self.turn_with_at(Instant::now(), disk.saved(false)?, || disk.begin(0, 0, |()| Ok(())), handle)
    }

    /// Returns a function that wakes a waiting turn, from any thread.
    pub fn waker(&self) -> impl Fn() + Send + use<M, T> {
        let with_mail = Arc::clone(&self.with_mail);
        move || with_mail.add(GroupId(0))
    }

    fn wait(&mut self) {
        let ticker = self.ticker.get_or_insert_with(|| Ticker::new(Instant::now(), self.tick));
        if self.unread.is_empty() && self.unticked.is_empty() {
            self.with_mail.wait(ticker.deadline());
        }
    }

    /// [`Members::turn`] for a simulation: does not wait, and uses `now` as the time.
    pub fn turn_at(
        &mut self,
        now: Instant,
        mut sync: impl FnMut(),
        mut handle: impl FnMut(&mut M, T),
    ) -> Stopped<M> {
        let mut turn = self.begin_turn(now, 0, &mut handle);
        while !turn.unsynced.is_empty() {
            let began = self.meter.now();
            sync();
            self.meter.sync_ended(began);
            for id in mem::take(&mut turn.unsynced) {
                self.end_round(id, &mut turn, &mut handle);
            }
        }
        self.stop(&mut turn);
        self.end_turn(turn)
    }

    /// [`Members::turn_with`] for a simulation. The fsyncs up to the number `synced` have completed, and
    /// `begin_sync` starts a new fsync and returns its number.
    ///
    /// # Errors
    /// The error of `begin_sync`.
    pub fn turn_with_at(
        &mut self,
        now: Instant,
        synced: u64,
        begin_sync: impl FnOnce() -> io::Result<u64>,
        mut handle: impl FnMut(&mut M, T),
    ) -> io::Result<Stopped<M>> {
        let ended = self.syncs.iter().take_while(|(number, _)| *number <= synced).count();
        self.syncs.drain(..ended).for_each(|(_, began)| self.meter.sync_ended(began));
        let mut turn = self.begin_turn(now, synced, &mut handle);
        self.stop(&mut turn);
        if turn.unsynced.is_empty() {
            return Ok(self.end_turn(turn));
        }
        let number = begin_sync()?;
        self.syncs.push_back((number, self.meter.now()));
        for id in mem::take(&mut turn.unsynced) {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            let Some(Unsynced::Open(round)) = slot.unsynced.take() else { continue };
            slot.unsynced =
                Some(Unsynced::Suspended(number, Box::new(suspend_round(&mut slot.member, *round))));
            self.syncing.push_back((number, id));
        }
        Ok(self.end_turn(turn))
    }

    fn end_turn(&self, turn: Turn<M>) -> Stopped<M> {
        assert!(turn.unsynced.is_empty(), "a round waits for an fsync that was not started");
        assert!(turn.failed.is_empty(), "a member that has failed was not stopped");
        self.meter.round_ended(turn.began);
        turn.stopped
    }

    /// Everything up to the first sync.
    fn begin_turn(&mut self, now: Instant, synced: u64, handle: &mut impl FnMut(&mut M, T)) -> Turn<M> {
        let mut turn = Turn {
            began: self.meter.now(),
            open: Vec::new(),
            unsynced: Vec::new(),
            failed: Vec::new(),
            stopped: Vec::new(),
        };
        while let Some((number, id)) = self.syncing.pop_front_if(|(number, _)| *number <= synced) {
            // The member may have been replaced by a member with a later round.
            let waits = |round: &Unsynced| matches!(round, Unsynced::Suspended(own, _) if *own == number);
            if self.members.get(&id).and_then(|slot| slot.unsynced.as_ref()).is_some_and(waits) {
                self.end_round(id, &mut turn, handle);
            }
        }
        // A member that failed must not be used again.
        self.stop(&mut turn);
        self.read_mail(&mut turn, handle);
        self.stop(&mut turn);
        if self.ticker.get_or_insert_with(|| Ticker::new(now, self.tick)).take_tick(now) {
            self.tick(&mut turn);
        }
        self.tick_members(&mut turn);
        for id in mem::take(&mut turn.open) {
            if let Some(slot) = self.members.get_mut(&id) {
                turn.advance(id, slot, &mut self.groups, handle);
            }
        }
        turn
    }

    /// Ends a member's round after its fsync.
    fn end_round(&mut self, id: GroupId, turn: &mut Turn<M>, handle: &mut impl FnMut(&mut M, T)) {
        let Some(slot) = self.members.get_mut(&id) else { return };
        let Some(round) = slot.unsynced.take() else { return };
        let was_suspended = matches!(round, Unsynced::Suspended(..));
        let ended = match round {
            Unsynced::Open(round) => end_round(&mut slot.member, *round),
            Unsynced::Suspended(_, round) => resume_round(&mut slot.member, *round),
        };
        if turn.check(id, ended).is_none() {
            return;
        }
        if was_suspended && slot.unread.is_some() {
            slot.inbox.list_again();
        } else if was_suspended && !turn.receive(id, slot, slot.inbox.take(), &mut self.groups, handle) {
            return;
        }
        if mem::take(&mut slot.misses_tick) && !slot.quiescence.is_quiesced() {
            turn.check(id, slot.tick(id, &mut self.groups));
        }
        turn.advance(id, slot, &mut self.groups, handle);
    }

    fn read_mail(&mut self, turn: &mut Turn<M>, handle: &mut impl FnMut(&mut M, T)) {
        if self.unread.is_empty() {
            self.unread.extend(self.with_mail.take());
            self.listed_at = self.groups.processes.now();
        }
        for id in self.unread.drain(..self.unread.len().min(MEMBERS_PER_TURN_MAX)) {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            // A suspended round takes the input when it ends.
            if matches!(slot.unsynced, Some(Unsynced::Suspended(..))) || turn.has_failed(id) {
                continue;
            }
            if slot.unsynced.is_some() || slot.unread.is_some() {
                slot.inbox.list_again();
            } else if turn.receive(id, slot, slot.inbox.take(), &mut self.groups, handle) {
                turn.open_or_advance(id, slot, &mut self.groups, handle);
            }
        }
        if self.unread.is_empty() {
            self.read_at = self.listed_at;
        }
        for (id, process) in mem::take(&mut self.groups.woken) {
            if let Some(slot) = self.members.get_mut(&id) {
                slot.quiescer(id, &mut self.groups).wake_with(process);
            }
        }
    }

    /// The part of a tick that concerns the whole process.
    fn tick(&mut self, turn: &mut Turn<M>) {
        self.meter.count_tick();
        let due = self.groups.processes.tick(self.read_at);
        for (id, to, heartbeat) in due.heartbeats {
            if let Some(slot) = self.members.get_mut(&id) {
                slot.quiescer(id, &mut self.groups).send_note([to], heartbeat);
            }
        }
        self.wake_touched(turn);
        self.visit(turn);
        self.stop(turn);
        self.lost.extend(due.lost);
        // A thread that cannot keep up skips ticks. Otherwise followers would miss heartbeats that wait in
        // their inboxes.
        let is_behind = !self.unticked.is_empty() || self.read_at + 2 < self.groups.processes.now();
        if !is_behind {
            self.wake_lost();
            self.unticked.extend(&self.groups.awake);
        }
    }

    fn wake_touched(&mut self, turn: &mut Turn<M>) {
        if mem::take(&mut self.are_all_touched) {
            self.touched.extend(
                self.members.iter().filter(|(_, slot)| slot.quiescence.is_quiesced()).map(|(id, _)| *id),
            );
        }
        for id in mem::take(&mut self.touched) {
            if let Some(slot) = self.members.get_mut(&id) {
                turn.wake_if_used(id, slot, &mut self.groups);
            }
        }
    }

    fn wake_lost(&mut self) {
        let mut woken = 0;
        while woken < ELECTIONS_PER_TICK_MAX
            && let Some((id, process)) = self.lost.pop_front()
        {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            woken += usize::from(slot.quiescer(id, &mut self.groups).lose(process));
        }
    }

    /// Visits the next quiesced members, round-robin: their clients get a tick, and leaders ask for absent members.
    fn visit(&mut self, turn: &mut Turn<M>) {
        if self.unvisited.is_empty()
            && self.groups.processes.now().is_multiple_of(TICKS_BETWEEN_VISITS as u64)
        {
            self.unvisited.extend(self.members.keys());
            self.visits += 1;
        }
        let left =
            self.unvisited.len().saturating_sub(self.members.len().div_ceil(TICKS_BETWEEN_VISITS).max(1));
        let mut asks = 0;
        for id in self.unvisited.drain(left..) {
            let Some(slot) = self.members.get_mut(&id).filter(|slot| slot.quiescence.is_quiesced()) else {
                continue;
            };
            if turn.check(id, slot.member.try_ticked()).is_none() {
                continue;
            }
            turn.wake_if_used(id, slot, &mut self.groups);
            let mut quiescer = slot.quiescer(id, &mut self.groups);
            if asks < ASKS_PER_TICK_MAX && quiescer.misses_members(self.visits, asks == 0) {
                quiescer.ask_absent();
                asks += 1;
            }
        }
    }

    fn tick_members(&mut self, turn: &mut Turn<M>) {
        for id in self.unticked.drain(self.unticked.len().saturating_sub(MEMBERS_PER_TURN_MAX)..) {
            let Some(slot) = self.members.get_mut(&id).filter(|slot| !slot.quiescence.is_quiesced()) else {
                continue;
            };
            slot.misses_tick = slot.unsynced.is_some();
            if !slot.misses_tick {
                turn.check(id, slot.tick(id, &mut self.groups));
                turn.open.push(id);
            }
        }
    }

    fn stop(&mut self, turn: &mut Turn<M>) {
        let stopped = turn.failed.drain(..).filter_map(|(id, error)| Some((id, self.remove(id)?, error)));
        turn.stopped.extend(stopped);
    }
}

/// What a turn still has to do.
struct Turn<M: Member> {
    /// For the metrics.
    began: Option<Instant>,
    /// Members that may have something ready.
    open: Vec<GroupId>,
    /// Members whose round waits for an fsync.
    unsynced: Vec<GroupId>,
    failed: Vec<(GroupId, M::Error)>,
    stopped: Stopped<M>,
}

impl<M: Member> Turn<M> {
    /// Records the error of a member, which is then stopped.
    fn check<R>(&mut self, id: GroupId, result: Result<R, M::Error>) -> Option<R> {
        result.map_err(|error| self.failed.push((id, error))).ok()
    }

    fn has_failed(&self, id: GroupId) -> bool {
        self.failed.iter().any(|(other, _)| *other == id)
    }

    /// Returns false if the member has failed.
    fn receive<T>(
        &mut self,
        id: GroupId,
        slot: &mut Slot<M, T>,
        mut mail: Mail<T>,
        groups: &mut Groups,
        handle: &mut impl FnMut(&mut M, T),
    ) -> bool {
        let mut received = slot.quiescer(id, groups).take_notes(&mut mail);
        let stepped = receive_until_election(&mut slot.member, &mut mail);
        if matches!(stepped, Ok(true)) {
            slot.failover.report(&mut slot.member, &mail.refused);
        }
        match self.check(id, stepped) {
            Some(true) if mail.tasks.is_empty() => {}
            Some(true) => {
                mail.tasks.into_iter().for_each(|task| handle(&mut slot.member, task));
                received.is_used |= slot.member.node().has_ready();
            }
            Some(false) => slot.unread = Some(Box::new(mail)),
            None => return false,
        }
        slot.quiescer(id, groups).after_step(received);
        true
    }

    /// Wakes a quiesced member if the application has used its node.
    fn wake_if_used<T>(&mut self, id: GroupId, slot: &mut Slot<M, T>, groups: &mut Groups) {
        if slot.quiescence.is_quiesced() && slot.quiescer(id, groups).wake_if_used() {
            self.open.push(id);
        }
    }

    /// A member that is awake may get a tick first. A quiesced member advances immediately, so that its
    /// `Ready` is not mistaken for the application's work.
    fn open_or_advance<T>(
        &mut self,
        id: GroupId,
        slot: &mut Slot<M, T>,
        groups: &mut Groups,
        handle: &mut impl FnMut(&mut M, T),
    ) {
        if slot.quiescence.is_quiesced() {
            self.advance(id, slot, groups, handle)
        } else {
            self.open.push(id)
        }
    }

    /// Handles a member's `Ready`, and the input that waited for it, up to the first round that needs an
    /// fsync.
    fn advance<T>(
        &mut self,
        id: GroupId,
        slot: &mut Slot<M, T>,
        groups: &mut Groups,
        handle: &mut impl FnMut(&mut M, T),
    ) {
        while slot.unsynced.is_none() && !self.has_failed(id) {
            slot.meter.report(&mut slot.member);
            send_commit_index(&mut slot.member);
            if !slot.member.node().has_ready() {
                let Some(mail) = slot.unread.take() else { return };
                self.receive(id, slot, *mail, groups, handle);
                continue;
            }
            let Some(round) = self.check(id, begin_round(&mut slot.member, false)) else { return };
            if !round.must_sync {
                self.check(id, end_round(&mut slot.member, round));
                continue;
            }
            if slot.quiescence.is_quiesced() {
                slot.quiescer(id, groups).wake();
            }
            slot.unsynced = Some(Unsynced::Open(Box::new(round)));
            self.unsynced.push(id);
        }
    }
}
