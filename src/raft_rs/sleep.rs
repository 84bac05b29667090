//! Members of idle groups sleep: their nodes get no ticks, and the heartbeats of [`Processes`] stand for theirs.
//!
//! Raft's rules stay, because a member that sleeps is one whose heartbeats arrive in time.
//!
//! ```text
//!   leader                    follower
//!   idle for a timeout -Ask->
//!                     <-Idle- has the whole log
//!   sleeps           -Sleep-> sleeps
//! ```
//!
//! A leader sleeps when a majority is idle and the rest is absent. When it wakes, the heartbeats of its process say so until
//! that is confirmed. A follower may wake without telling anyone: if it then hears no heartbeats it says `Idle` again, and
//! without an answer it begins an election as usual. So no lost note leaves a group that is used without a leader.

use std::hash::{BuildHasher, RandomState};
use std::mem;

use ::raft::{INVALID_ID, RawNode, StateRole, Storage};
use rustc_hash::FxHashSet;

use super::note::{Content, Note};
use super::processes::{Processes, Route};
use super::{Mail, Member};
use crate::id::GroupId;
use crate::raftpb::MessageType;

/// A leader whose members do not all sleep asks less and less often, but once in so many election timeouts.
const TIMEOUTS_BETWEEN_ASKS_MAX: u64 = 32;

/// A leader that sleeps asks its absent members at one of so many visits, even if no process has come back.
const VISITS_BETWEEN_ASKS: u64 = 32;

/// What a member must not change while it sleeps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Calm {
    term: u64,
    leader: u64,
    index: u64,
}

impl Calm {
    /// `None` if there is something to do.
    fn of<T: Storage>(node: &RawNode<T>) -> Option<Self> {
        let raft = &node.raft;
        let index = raft.raft_log.last_index();
        let is_done = raft.raft_log.committed == index
            && raft.leader_id != INVALID_ID
            && raft.lead_transferee.is_none()
            && raft.pending_read_count() == 0
            && (raft.state != StateRole::Leader || raft.raft_log.applied == index);
        is_done.then_some(Self { term: raft.term, leader: raft.leader_id, index })
    }
}

/// Whether one member sleeps, and with whom.
#[derive(Debug, Default)]
pub(super) struct Rest {
    is_asleep: bool,
    /// Its state at the last tick, or since it sleeps.
    calm: Option<Calm>,
    /// For how many ticks that has lasted.
    calm_ticks: u64,
    /// The members that a leader knows to be idle, or the leader that has asked this one. Each with its process.
    others: Vec<(u64, u64)>,
    /// A leader has asked at this one of its calm ticks, and has heard of these members since.
    asked: Option<(u64, Vec<u64>)>,
    /// The former leader, whose process has fallen silent. Its successor does not wait for it.
    lost_leader: Option<u64>,
    /// A leader sleeps without some members. It asked them after so many arrivals of processes; 0 asks again.
    absent: Option<u64>,
}

impl Rest {
    pub(super) const fn is_asleep(&self) -> bool {
        self.is_asleep
    }

    fn has(&self, replica: u64) -> bool {
        self.others.iter().any(|(other, _)| *other == replica)
    }

    fn relies_on(&self, process: u64) -> Option<u64> {
        self.others.iter().find(|(_, other)| *other == process).map(|(replica, _)| *replica)
    }
}

/// What was in a member's mail.
#[derive(Debug, Default)]
pub(super) struct Opened {
    /// Each with its sender and its term.
    notes: Vec<(u64, u64, Note)>,
    /// The senders of pre-votes, each with the end of its log.
    candidates: Vec<(u64, u64)>,
    /// The senders of all other messages, if the member waits for some.
    senders: Vec<u64>,
    /// There was work for the group.
    pub(super) is_used: bool,
}

/// The members of one thread, as far as they sleep.
#[derive(Debug)]
pub(super) struct Sleepers {
    /// Tells this process from others, and from its earlier starts.
    id: u64,
    pub(super) processes: Processes,
    /// The groups whose members need ticks.
    pub(super) awake: FxHashSet<GroupId>,
    /// Groups that have woken in another process, each with that process.
    pub(super) woken: Vec<(GroupId, u64)>,
}

/// One member with what decides on its sleep.
pub(super) struct Sleeper<'a, M> {
    pub(super) all: &'a mut Sleepers,
    pub(super) id: GroupId,
    pub(super) member: &'a mut M,
    pub(super) rest: &'a mut Rest,
}

impl Default for Sleepers {
    fn default() -> Self {
        let id = RandomState::new().hash_one(());
        Self { id, processes: Processes::default(), awake: FxHashSet::default(), woken: Vec::new() }
    }
}

impl<M: Member> Sleeper<'_, M> {
    fn leads(&mut self) -> bool {
        self.member.node().raft.state == StateRole::Leader
    }

    pub(super) fn tell(&mut self, to: impl IntoIterator<Item = u64>, content: Content) {
        let note = Note { process: self.all.id, content };
        let messages: Vec<_> = to.into_iter().map(|to| note.message(self.member.node(), to)).collect();
        if !messages.is_empty() {
            self.member.send(messages);
        }
    }

    /// The other members that are not known to be idle.
    fn others_not_idle(&mut self) -> Vec<u64> {
        let raft = &self.member.node().raft;
        let members = raft.prs().iter().map(|(replica, _)| *replica);
        members.filter(|replica| *replica != raft.id && !self.rest.has(*replica)).collect()
    }

    /// Takes the notes out of the mail, before that is stepped.
    pub(super) fn open<T>(&mut self, mail: &mut Mail<T>) -> Opened {
        use MessageType::{MsgAppResp, MsgHeartbeat, MsgHeartbeatResp, MsgPreVote};
        let rest = &*self.rest;
        let waits = rest.is_asleep || rest.asked.is_some() || rest.lost_leader.is_some();
        let mut opened = Opened { is_used: !mail.snapshots.is_empty(), ..Opened::default() };
        mail.messages.retain_mut(|message| {
            let kind = message.kind();
            let is_heartbeat = matches!(kind, Some(MsgHeartbeat | MsgHeartbeatResp));
            // A member that does not know notes returns them in its answers.
            let note =
                is_heartbeat.then(|| Note::of(message)).flatten().filter(|note| note.process != self.all.id);
            if let Some(note) = note {
                // It also tells a member that has just started who leads.
                let is_for_node = matches!(note.content, Content::Ask(_));
                message.context = None;
                opened.notes.push((message.from(), message.term(), note));
                return is_for_node;
            }
            opened.is_used |= !is_heartbeat && !matches!(kind, Some(MsgPreVote | MsgAppResp));
            if kind == Some(MsgPreVote) {
                opened.candidates.push((message.from(), message.index()));
            } else if waits {
                opened.senders.push(message.from());
            }
            true
        });
        if !opened.candidates.is_empty() || opened.is_used {
            // The process of its leader may be lost, and the turn of this group still to come.
            self.forget_silent_leader();
        }
        opened
    }

    /// Wakes the member, or lets it sleep, after it has handled its mail.
    pub(super) fn settle(&mut self, opened: Opened) {
        let has_changed = self.rest.is_asleep && self.rest.calm != Calm::of(self.member.node());
        let doubts_leader = !opened.candidates.is_empty() && !self.leads();
        if opened.is_used || has_changed || doubts_leader {
            self.wake();
        }
        for (from, term, note) in opened.notes {
            self.read(from, term, note);
        }
        for (from, index) in opened.candidates {
            self.answer_candidate(from, index);
        }
        for from in opened.senders {
            self.rest.lost_leader.take_if(|lost| *lost == from);
            if let Some((_, heard)) = self.rest.asked.as_mut().filter(|(_, heard)| !heard.contains(&from)) {
                heard.push(from);
            }
            // An absent member is back, and lacks entries or cannot sleep.
            if self.rest.absent.is_some() && self.others_not_idle().contains(&from) {
                self.wake();
            }
        }
    }

    /// The application has had the node of a member that sleeps. Returns true if it has used it.
    pub(super) fn wake_if_used(&mut self) -> bool {
        let is_used = self.member.node().has_ready() || self.rest.calm != Calm::of(self.member.node());
        if is_used {
            self.wake();
        }
        is_used
    }

    fn read(&mut self, from: u64, term: u64, Note { process, content }: Note) {
        let raft = &self.member.node().raft;
        let [heartbeat_ticks, election_ticks] =
            [raft.heartbeat_timeout(), raft.election_timeout()].map(|ticks| ticks as u64);
        // Without a term a member cannot send.
        if raft.term == 0 {
            return;
        }
        self.all
            .processes
            .hear(process, Route { group: self.id, replica: from, heartbeat_ticks, election_ticks });
        let calm = Calm::of(self.member.node());
        let agrees = |index: u64, leader: u64| calm == Some(Calm { term, leader, index });
        match content {
            Content::Beat { woken, confirmed } => {
                self.all.processes.hear_beat(process, self.id, &woken, &confirmed);
                self.all.woken.extend(woken.into_iter().map(|group| (group, process)));
            }
            Content::Ask(index) if agrees(index, from) => {
                self.rest.others = vec![(from, process)];
                self.tell([from], Content::Idle(index));
            }
            Content::Sleep(index) if agrees(index, from) && self.rest.others == [(from, process)] => {
                self.rest.calm = calm;
                self.sleep();
            }
            Content::Idle(index) if self.rest.calm == calm && agrees(index, self.member.node().raft.id) => {
                self.count_idle(from, process, index);
            }
            Content::Ask(_) | Content::Sleep(_) | Content::Idle(_) => {}
        }
    }

    /// A member has told its leader that it is idle.
    fn count_idle(&mut self, from: u64, process: u64, index: u64) {
        let Some(progress) = self.member.node().raft.prs().get(from) else { return };
        if progress.matched != index {
            return self.wake();
        }
        if !self.rest.is_asleep && self.rest.asked.is_none() {
            return;
        }
        self.rest.others.retain(|(other, _)| *other != from);
        self.rest.others.push((from, process));
        let missing = self.others_not_idle();
        if self.rest.is_asleep {
            self.rest.absent.take_if(|_| missing.is_empty());
            self.all.processes.set_woken(process, self.id, false);
            self.tell([from], Content::Sleep(index));
        } else if missing.iter().all(|replica| Some(*replica) == self.rest.lost_leader) {
            self.sleep_as_leader();
        }
    }

    /// A member hears no leader, as after its start. If it lacks entries, it is asked at the next visit: not all groups
    /// of its process wake at once.
    fn answer_candidate(&mut self, from: u64, index: u64) {
        self.rest.lost_leader.take_if(|lost| *lost == from);
        let Some(calm) = self.rest.calm.filter(|_| self.rest.is_asleep) else { return };
        if !self.leads() || self.member.node().raft.prs().get(from).is_none() {
            return;
        }
        if index == calm.index || self.rest.has(from) {
            self.tell([from], Content::Ask(calm.index));
        } else {
            self.rest.absent = Some(0);
        }
    }

    fn has_majority(&mut self) -> bool {
        let raft = &self.member.node().raft;
        let idle = self.rest.others.iter().map(|(replica, _)| *replica).chain([raft.id]);
        !self.rest.others.is_empty() && raft.prs().has_quorum(&idle.collect())
    }

    /// Sleeps without those that are not idle, if the others are a majority.
    fn sleep_as_leader(&mut self) {
        self.rest.others.retain(|(_, process)| self.all.processes.silence(*process).is_some());
        let Some(calm) = self.rest.calm.filter(|_| self.has_majority()) else { return };
        self.rest.absent = (!self.others_not_idle().is_empty()).then(|| self.all.processes.arrivals());
        self.sleep();
        let others = self.rest.others.clone();
        others.iter().for_each(|(_, process)| self.all.processes.set_woken(*process, self.id, false));
        self.tell(others.into_iter().map(|(replica, _)| replica), Content::Sleep(calm.index));
    }

    fn sleep(&mut self) {
        self.rest.is_asleep = true;
        self.rest.asked = None;
        self.rest.lost_leader = None;
        self.all.awake.remove(&self.id);
    }

    /// The member gets ticks from now on, and its group is not idle any more.
    pub(super) fn wake(&mut self) {
        let id = self.member.node().raft.id;
        let has_led = self.rest.calm.is_some_and(|calm| calm.leader == id);
        if mem::take(&mut self.rest.is_asleep) {
            self.all.awake.insert(self.id);
            if has_led {
                self.tell_processes();
            }
        }
        if has_led {
            self.rest.others.clear();
        }
        self.rest.calm_ticks = 0;
        self.rest.asked = None;
        self.rest.absent = None;
    }

    fn tell_processes(&mut self) {
        for (_, process) in self.rest.others.drain(..) {
            self.all.processes.set_woken(process, self.id, true);
        }
    }

    /// The member is removed. The others must not rely on it any more.
    pub(super) fn remove(&mut self) {
        self.tell_processes();
        self.all.processes.remove_group(self.id);
        self.all.awake.remove(&self.id);
    }

    /// The member of this group in `process` has woken, or was removed.
    pub(super) fn wake_with(&mut self, process: u64) {
        if self.rest.relies_on(process).is_some() {
            self.wake();
            self.rest.others.clear();
        }
    }

    /// `process` has fallen silent. Returns true if this has woken the member.
    pub(super) fn lose(&mut self, process: u64) -> bool {
        let Some(lost) = self.rest.relies_on(process).filter(|_| self.rest.is_asleep) else { return false };
        if !self.leads() {
            self.forget_silent_leader();
            self.wake();
            return true;
        }
        self.rest.others.retain(|(replica, _)| *replica != lost);
        // It may be back already, and does not know that it was lost.
        let is_back = self.all.processes.silence(process).is_some();
        self.rest.absent = Some(if is_back { 0 } else { self.all.processes.arrivals() });
        let has_majority = self.has_majority();
        if !has_majority {
            self.wake();
        }
        !has_majority
    }

    /// If the process of its leader is silent, the election timeout of a follower that sleeps is over: it refuses no votes
    /// any more, and one of the survivors begins the election. Otherwise they would ask each other at the same moment.
    fn forget_silent_leader(&mut self) {
        let [(leader, process)] = self.rest.others[..] else { return };
        let node = self.member.node();
        let is_timely = self
            .all
            .processes
            .silence(process)
            .is_some_and(|ticks| ticks < node.raft.election_timeout() as u64);
        if !self.rest.is_asleep || node.raft.leader_id != leader || is_timely {
            return;
        }
        node.raft.become_follower(node.raft.term, INVALID_ID);
        let mut survivors: Vec<u64> =
            node.raft.prs().conf().voters().ids().iter().filter(|id| *id != leader).collect();
        survivors.sort_unstable();
        // Another one for each group, so that the leaders stay spread. The number of a group often decides on its leader.
        let turn = (self.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % survivors.len().max(1);
        if survivors.get(turn) == Some(&node.raft.id)
            && node.raft.raft_log.persisted == node.raft.raft_log.last_index()
        {
            // It fails only while a membership change is not applied. Then the timeout begins the election.
            let _ = node.campaign();
        }
        self.wake();
        self.rest.others.clear();
        self.rest.lost_leader = Some(leader);
    }

    /// Counts a tick of a member that is awake.
    pub(super) fn count_tick(&mut self) {
        let calm = Calm::of(self.member.node());
        if calm != self.rest.calm {
            self.wake();
            self.rest.calm = calm;
        }
        let Some(calm) = calm else { return };
        self.rest.calm_ticks += 1;
        if self.leads() {
            return self.count_tick_of_leader(calm);
        }
        let raft = &self.member.node().raft;
        let misses_heartbeat = raft.election_elapsed > raft.heartbeat_timeout();
        if misses_heartbeat
            && (raft.election_elapsed - 1).is_multiple_of(raft.heartbeat_timeout())
            && self.rest.has(calm.leader)
        {
            self.tell([calm.leader], Content::Idle(calm.index));
        }
    }

    fn count_tick_of_leader(&mut self, calm: Calm) {
        let timeout = self.member.node().raft.election_timeout() as u64;
        let ticks = self.rest.calm_ticks;
        if let Some((_, heard)) = self.rest.asked.take_if(|(asked_at, _)| ticks >= *asked_at + timeout) {
            self.rest.lost_leader = None;
            if self.others_not_idle().iter().all(|replica| !heard.contains(replica)) {
                self.sleep_as_leader();
            }
        }
        let timeouts = ticks / timeout;
        let is_time = ticks.is_multiple_of(timeout)
            && (timeouts.is_power_of_two() || timeouts.is_multiple_of(TIMEOUTS_BETWEEN_ASKS_MAX));
        // Thousands of groups have lost their leader together, and must not all be awake at the same time.
        let is_urgent = self.rest.lost_leader.is_some();
        if !self.rest.is_asleep && self.rest.asked.is_none() && (is_time || is_urgent) {
            self.rest.others.clear();
            self.rest.asked = Some((ticks, Vec::new()));
            let others = self.others_not_idle();
            self.tell(others, Content::Ask(calm.index));
        }
    }

    /// True if a leader that sleeps should ask its absent members at the visit of this number. With `anyway`, if it has some.
    pub(super) fn misses_members(&self, visit: u64, anyway: bool) -> bool {
        let is_turn = visit.wrapping_add(self.id.0).is_multiple_of(VISITS_BETWEEN_ASKS);
        self.rest
            .absent
            .is_some_and(|arrivals| anyway || is_turn || arrivals != self.all.processes.arrivals())
    }

    /// One that answers with the whole log sleeps, too. Any other answer wakes the group.
    pub(super) fn ask_absent(&mut self) {
        let Some(calm) = self.rest.calm else { return };
        self.rest.absent = Some(self.all.processes.arrivals());
        let absent = self.others_not_idle();
        self.tell(absent, Content::Ask(calm.index));
    }
}
