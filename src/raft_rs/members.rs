//! The members of many raft groups on one thread.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::{FxHashMap, FxHashSet};

use super::inbox::WithMail;
use super::member::{Round, begin_round, end_round, receive_saved};
use super::sleep::{Rest, Sleeper, Sleepers};
use super::{Inbox, Mail, Member};
use crate::id::GroupId;

/// Members whose mail one turn reads, and those that it ticks. The next turn follows at once, and what this one has sent
/// leaves before it: heartbeats never wait for all groups.
const MEMBERS_PER_TURN_MAX: usize = 1_024;

/// Members that one tick wakes because a process was lost.
const ELECTIONS_PER_TICK_MAX: usize = 1_024;

/// Leaders that ask for their absent members in one tick. Each may wake its group.
const ASKS_PER_TICK_MAX: usize = 256;

/// Each member that sleeps is visited once in so many ticks, because its clients may wait.
const TICKS_BETWEEN_VISITS: usize = 32;

/// The members of many raft groups, which one thread runs: [`Members::turn`]. Each has an [`Inbox`] for other threads. A
/// group has the same id in all processes.
///
/// All of them save their entries before one `sync`. A group in which nothing has happened for an election timeout sleeps, if
/// its members run in `Members`: its nodes get no ticks and send no heartbeats, and [`Member::ticked`] is called at every 32nd
/// tick. It wakes when it is used, and when it loses its leader or its majority.
#[derive(Debug)]
pub struct Members<M, T> {
    members: FxHashMap<GroupId, Slot<M, T>>,
    with_mail: Arc<WithMail>,
    /// Members that had mail at the tick `listed_at`, and wait for their turn.
    unread: VecDeque<GroupId>,
    listed_at: u64,
    /// All mail from before this tick was read.
    read_at: u64,
    /// Members that wait for their tick.
    unticked: Vec<GroupId>,
    /// Members that may rely on a process that was lost, each with that process.
    lost: VecDeque<(GroupId, u64)>,
    /// Members that wait for a visit, and how often all were visited.
    unvisited: Vec<GroupId>,
    visits: u64,
    sleepers: Sleepers,
    /// The application may have used these nodes, or all.
    touched: FxHashSet<GroupId>,
    are_all_touched: bool,
    tick: Duration,
    /// Set by the first turn.
    next_tick: Option<Instant>,
}

#[derive(Debug)]
struct Slot<M, T> {
    member: M,
    inbox: Arc<Inbox<T>>,
    rest: Rest,
    /// It ends with the next sync. raft-rs panics if another one begins before.
    unsynced: Option<Box<Round>>,
}

impl<M, T> Slot<M, T> {
    const fn sleeper<'a>(&'a mut self, id: GroupId, all: &'a mut Sleepers) -> Sleeper<'a, M> {
        Sleeper { all, id, member: &mut self.member, rest: &mut self.rest }
    }
}

impl<M: Member, T> Members<M, T> {
    /// No members yet. `tick` is the unit of `Config::election_tick` and `Config::heartbeat_tick`.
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
            sleepers: Sleepers::default(),
            touched: FxHashSet::default(),
            are_all_touched: false,
            tick,
            next_tick: None,
        }
    }

    /// Returns an inbox for the member of a group, which may get mail before the member is added.
    pub fn inbox(&self, id: GroupId) -> Arc<Inbox<T>> {
        Arc::new(Inbox::in_list(&self.with_mail, id))
    }

    /// Adds the member of a group, with its inbox from [`Members::inbox`]. Returns the one that it replaces, whose inbox is closed.
    pub fn insert(&mut self, id: GroupId, member: M, inbox: Arc<Inbox<T>>) -> Option<M> {
        let replaced = self.take(id, Some(&inbox));
        self.sleepers.awake.insert(id);
        inbox.list_again();
        self.members.insert(id, Slot { member, inbox, rest: Rest::default(), unsynced: None });
        replaced
    }

    /// Removes the member of a group, and closes its inbox. If the group sleeps, its other members wake.
    pub fn remove(&mut self, id: GroupId) -> Option<M> {
        self.take(id, None)
    }

    fn take(&mut self, id: GroupId, next_inbox: Option<&Arc<Inbox<T>>>) -> Option<M> {
        let mut slot = self.members.remove(&id)?;
        slot.sleeper(id, &mut self.sleepers).remove();
        if next_inbox.is_none_or(|next| !Arc::ptr_eq(next, &slot.inbox)) {
            slot.inbox.close();
            drop(slot.inbox.take());
        }
        Some(slot.member)
    }

    /// The member of a group. What is done to its node is noticed at the next tick.
    pub fn get_mut(&mut self, id: GroupId) -> Option<&mut M> {
        let slot = self.members.get_mut(&id)?;
        if slot.rest.is_asleep() {
            self.touched.insert(id);
        }
        Some(&mut slot.member)
    }

    /// All members, as by [`Members::get_mut`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (GroupId, &mut M)> {
        self.are_all_touched = true;
        self.members.iter_mut().map(|(id, slot)| (*id, &mut slot.member))
    }

    /// How many members sleep.
    pub fn asleep(&self) -> usize {
        self.members.len() - self.sleepers.awake.len()
    }

    /// Waits until there is mail or the next tick is due, and handles it, for 1,024 members at most. Each task is passed to
    /// `handle`.
    ///
    /// [`Member::save`] is called without `sync`. Then `sync` is called once for all members: what they have saved must
    /// survive a crash when it returns. Until then it can send what [`Member::send`] has gathered.
    ///
    /// Returns the members that had to stop, with the reason. They are removed.
    pub fn turn(&mut self, sync: impl FnMut(), handle: impl FnMut(&mut M, T)) -> Vec<(GroupId, M, M::Error)> {
        self.wait();
        self.turn_at(Instant::now(), sync, handle)
    }

    fn wait(&mut self) {
        let next_tick = *self.next_tick.get_or_insert_with(|| Instant::now() + self.tick);
        if self.unread.is_empty() && self.unticked.is_empty() {
            self.with_mail.wait(next_tick);
        }
    }

    /// [`Members::turn`] for a simulation: does not wait, and takes `now` for the time.
    pub fn turn_at(
        &mut self,
        now: Instant,
        mut sync: impl FnMut(),
        mut handle: impl FnMut(&mut M, T),
    ) -> Vec<(GroupId, M, M::Error)> {
        let mut turn =
            Turn { open: Vec::new(), unsynced: Vec::new(), unread: Vec::new(), failed: Vec::new() };
        self.read_mail(&mut turn, &mut handle);
        // A member that failed must not be used again.
        let mut stopped = self.stop(&mut turn);
        let next_tick = *self.next_tick.get_or_insert(now + self.tick);
        if now >= next_tick {
            // After a long pause the leaders were not silent for several ticks: their messages were just not read.
            self.next_tick = Some((next_tick + self.tick).max(now + self.tick / 2));
            self.tick(&mut turn);
        }
        self.tick_members(&mut turn);
        for id in mem::take(&mut turn.open) {
            if let Some(slot) = self.members.get_mut(&id) {
                turn.advance(id, slot);
            }
        }
        while !turn.unsynced.is_empty() || !turn.unread.is_empty() {
            if !turn.unsynced.is_empty() {
                sync();
            }
            for id in mem::take(&mut turn.unsynced) {
                let Some(slot) = self.members.get_mut(&id) else { continue };
                let Some(round) = slot.unsynced.take() else { continue };
                let ended = end_round(&mut slot.member, *round);
                if turn.note(id, ended).is_some() {
                    turn.advance(id, slot);
                }
            }
            stopped.extend(self.stop(&mut turn));
            for (id, mail) in mem::take(&mut turn.unread) {
                let Some(slot) = self.members.get_mut(&id) else { continue };
                if slot.unsynced.is_some() {
                    turn.unread.push((id, mail));
                } else if turn.receive(id, slot, mail, &mut self.sleepers, &mut handle) {
                    turn.advance(id, slot);
                }
            }
        }
        stopped.extend(self.stop(&mut turn));
        stopped
    }

    fn read_mail(&mut self, turn: &mut Turn<M::Error, T>, handle: &mut impl FnMut(&mut M, T)) {
        if self.unread.is_empty() {
            self.unread.extend(self.with_mail.take());
            self.listed_at = self.sleepers.processes.now();
        }
        for id in self.unread.drain(..self.unread.len().min(MEMBERS_PER_TURN_MAX)) {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            // The end of another member of the group may have listed it twice.
            if slot.unsynced.is_some()
                || turn.unread.iter().any(|(other, _)| *other == id)
                || turn.has_failed(id)
            {
                slot.inbox.list_again();
            } else if turn.receive(id, slot, slot.inbox.take(), &mut self.sleepers, handle) {
                turn.open_or_advance(id, slot, &mut self.sleepers);
            }
        }
        if self.unread.is_empty() {
            self.read_at = self.listed_at;
        }
        for (id, process) in mem::take(&mut self.sleepers.woken) {
            if let Some(slot) = self.members.get_mut(&id) {
                slot.sleeper(id, &mut self.sleepers).wake_with(process);
            }
        }
    }

    /// What concerns the whole process.
    fn tick(&mut self, turn: &mut Turn<M::Error, T>) {
        let due = self.sleepers.processes.tick(self.read_at);
        for (id, to, beat) in due.beats {
            if let Some(slot) = self.members.get_mut(&id) {
                slot.sleeper(id, &mut self.sleepers).tell([to], beat);
            }
        }
        self.wake_touched(turn);
        self.visit(turn);
        self.lost.extend(due.lost);
        // A thread that cannot keep up leaves ticks out. Otherwise followers would miss heartbeats that wait in their inboxes.
        let is_behind = !self.unticked.is_empty() || self.read_at + 2 < self.sleepers.processes.now();
        if !is_behind {
            self.wake_lost();
            self.unticked.extend(&self.sleepers.awake);
        }
    }

    fn wake_touched(&mut self, turn: &mut Turn<M::Error, T>) {
        if mem::take(&mut self.are_all_touched) {
            self.touched
                .extend(self.members.iter().filter(|(_, slot)| slot.rest.is_asleep()).map(|(id, _)| *id));
        }
        for id in mem::take(&mut self.touched) {
            if let Some(slot) = self.members.get_mut(&id) {
                turn.wake_if_used(id, slot, &mut self.sleepers);
            }
        }
    }

    fn wake_lost(&mut self) {
        let mut woken = 0;
        while woken < ELECTIONS_PER_TICK_MAX
            && let Some((id, process)) = self.lost.pop_front()
        {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            woken += usize::from(slot.sleeper(id, &mut self.sleepers).lose(process));
        }
    }

    /// The next members that sleep, in a circle: their clients get a tick, and leaders ask for absent members.
    fn visit(&mut self, turn: &mut Turn<M::Error, T>) {
        if self.unvisited.is_empty()
            && self.sleepers.processes.now().is_multiple_of(TICKS_BETWEEN_VISITS as u64)
        {
            self.unvisited.extend(self.members.keys());
            self.visits += 1;
        }
        let left =
            self.unvisited.len().saturating_sub(self.members.len().div_ceil(TICKS_BETWEEN_VISITS).max(1));
        let mut asks = 0;
        for id in self.unvisited.drain(left..) {
            let Some(slot) = self.members.get_mut(&id).filter(|slot| slot.rest.is_asleep()) else { continue };
            slot.member.ticked();
            turn.wake_if_used(id, slot, &mut self.sleepers);
            let mut sleeper = slot.sleeper(id, &mut self.sleepers);
            if asks < ASKS_PER_TICK_MAX && sleeper.misses_members(self.visits, asks == 0) {
                sleeper.ask_absent();
                asks += 1;
            }
        }
    }

    fn tick_members(&mut self, turn: &mut Turn<M::Error, T>) {
        for id in self.unticked.drain(self.unticked.len().saturating_sub(MEMBERS_PER_TURN_MAX)..) {
            let Some(slot) = self.members.get_mut(&id) else { continue };
            if slot.rest.is_asleep() || slot.unsynced.is_some() {
                continue;
            }
            slot.member.node().tick();
            slot.member.ticked();
            slot.sleeper(id, &mut self.sleepers).count_tick();
            turn.open.push(id);
        }
    }

    fn stop(&mut self, turn: &mut Turn<M::Error, T>) -> Vec<(GroupId, M, M::Error)> {
        turn.failed.drain(..).filter_map(|(id, error)| Some((id, self.remove(id)?, error))).collect()
    }
}

/// What a turn still has to do.
struct Turn<E, T> {
    /// Members that may have something ready.
    open: Vec<GroupId>,
    /// Members that wait for a sync to end their round.
    unsynced: Vec<GroupId>,
    /// Mail that waits until its member has saved what came before.
    unread: Vec<(GroupId, Mail<T>)>,
    failed: Vec<(GroupId, E)>,
}

impl<E, T> Turn<E, T> {
    fn note<R>(&mut self, id: GroupId, result: Result<R, E>) -> Option<R> {
        result.map_err(|error| self.failed.push((id, error))).ok()
    }

    fn has_failed(&self, id: GroupId) -> bool {
        self.failed.iter().any(|(other, _)| *other == id)
    }

    /// Returns false if the member has failed.
    fn receive<M: Member<Error = E>>(
        &mut self,
        id: GroupId,
        slot: &mut Slot<M, T>,
        mut mail: Mail<T>,
        sleepers: &mut Sleepers,
        handle: &mut impl FnMut(&mut M, T),
    ) -> bool {
        let mut opened = slot.sleeper(id, sleepers).open(&mut mail);
        let received = receive_saved(&mut slot.member, &mut mail);
        match self.note(id, received) {
            Some(true) if mail.tasks.is_empty() => {}
            Some(true) => {
                mail.tasks.into_iter().for_each(|task| handle(&mut slot.member, task));
                opened.is_used |= slot.member.node().has_ready();
            }
            Some(false) => self.unread.push((id, mail)),
            None => return false,
        }
        slot.sleeper(id, sleepers).settle(opened);
        true
    }

    /// The application has had the member.
    fn wake_if_used<M: Member>(&mut self, id: GroupId, slot: &mut Slot<M, T>, sleepers: &mut Sleepers) {
        if slot.rest.is_asleep() && slot.sleeper(id, sleepers).wake_if_used() {
            self.open.push(id);
        }
    }

    /// A member that is awake may get a tick first. What one that sleeps has ready must not look like the application's work.
    fn open_or_advance<M: Member<Error = E>>(
        &mut self,
        id: GroupId,
        slot: &mut Slot<M, T>,
        sleepers: &mut Sleepers,
    ) {
        if !slot.rest.is_asleep() {
            return self.open.push(id);
        }
        self.advance(id, slot);
        if slot.unsynced.is_some() {
            slot.sleeper(id, sleepers).wake();
        }
    }

    /// Handles what a member has ready, up to the first round that needs a sync.
    fn advance<M: Member<Error = E>>(&mut self, id: GroupId, slot: &mut Slot<M, T>) {
        while slot.unsynced.is_none() && slot.member.node().has_ready() && !self.has_failed(id) {
            let Some(round) = self.note(id, begin_round(&mut slot.member, false)) else { return };
            if round.must_sync {
                slot.unsynced = Some(Box::new(round));
                return self.unsynced.push(id);
            }
            if self.note(id, end_round(&mut slot.member, round)).is_none() {
                return;
            }
        }
    }
}
