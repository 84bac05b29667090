//! Idle groups quiesce: their nodes get no ticks, and the heartbeats of [`Processes`] replace the heartbeats of raft.
//!
//! Raft's rules still hold, because a quiesced member behaves like a member whose heartbeats arrive in time.
//!
//! ```text
//!   leader                        follower
//!   idle for a timeout   -Ask->
//!                       <-Idle-   has the whole log
//!   quiesces           -Quiesce-> quiesces
//! ```
//!
//! A leader quiesces when a majority is idle and the other members are absent. When it wakes, the heartbeats of its process
//! report that until it is confirmed. A follower may wake silently: if it then gets no heartbeats it sends `Idle` again, and
//! without a response it starts an election as usual. So no lost note leaves a group that is in use without a leader.
//!
//! - Removing a member from `Members` wakes its group.
//! - A broken link has no effect if heartbeats resume within an election timeout.
//! - If a process is silent for an election timeout, the groups that it led elect at once, in batches. One survivor per
//!   group campaigns first.
//! - When a process returns, leaders probe its replicas, a batch per tick. Only groups in which it lacks entries wake.

use std::hash::{BuildHasher, RandomState};
use std::mem;

use ::raft::{INVALID_ID, RawNode, StateRole, Storage};
use rustc_hash::FxHashSet;

use super::note::{Content, Note};
use super::processes::{Processes, Route};
use super::{Mail, Member};
use crate::id::GroupId;
use crate::raftpb::MessageType;

/// A leader whose members do not all quiesce backs off, but asks at least once in this many election
/// timeouts.
const TIMEOUTS_BETWEEN_ASKS_MAX: u64 = 32;

/// A quiesced leader asks its absent members once in this many visits, even if no process has come back.
const VISITS_BETWEEN_ASKS: u64 = 32;

/// What a member must not change while it is quiesced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct IdleState {
    term: u64,
    leader: u64,
    index: u64,
}

impl IdleState {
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

/// Whether one member is quiesced, and which members it relies on.
#[derive(Debug, Default)]
pub(super) struct Quiescence {
    is_quiesced: bool,
    /// The member's state at the last tick, or when it quiesced.
    idle: Option<IdleState>,
    /// For how many ticks that state has lasted.
    idle_ticks: u64,
    /// The members that a leader knows to be idle, or the leader that has asked this member. Each with its
    /// process.
    others: Vec<(u64, u64)>,
    /// The idle tick at which a leader sent `Ask`, and the members that it has heard from since.
    asked: Option<(u64, Vec<u64>)>,
    /// The former leader, whose process has fallen silent. Its successor does not wait for it.
    lost_leader: Option<u64>,
    /// Set if a leader is quiesced without some members: [`Processes::arrivals`] when it asked them last, or 0 to ask again.
    absent: Option<u64>,
}

impl Quiescence {
    pub(super) const fn is_quiesced(&self) -> bool {
        self.is_quiesced
    }

    fn has(&self, replica: u64) -> bool {
        self.others.iter().any(|(other, _)| *other == replica)
    }

    fn relies_on(&self, process: u64) -> Option<u64> {
        self.others.iter().find(|(_, other)| *other == process).map(|(replica, _)| *replica)
    }
}

/// What a member has received, as far as it affects quiescence.
#[derive(Debug, Default)]
pub(super) struct Received {
    /// The notes, each with its sender and its term.
    notes: Vec<(u64, u64, Note)>,
    /// The senders of pre-votes, each with its last log index.
    candidates: Vec<(u64, u64)>,
    /// The senders of all other messages, if the member waits for some.
    senders: Vec<u64>,
    /// There was work for the group.
    pub(super) is_used: bool,
}

/// The quiescence state that all groups of one thread share.
#[derive(Debug)]
pub(super) struct Groups {
    /// Distinguishes this process from others, and from its earlier starts.
    id: u64,
    pub(super) processes: Processes,
    /// The groups whose members need ticks.
    pub(super) awake: FxHashSet<GroupId>,
    /// Groups that have woken in another process, each with that process.
    pub(super) woken: Vec<(GroupId, u64)>,
}

/// Decides when one member quiesces and wakes.
pub(super) struct Quiescer<'a, M> {
    pub(super) all: &'a mut Groups,
    pub(super) id: GroupId,
    pub(super) member: &'a mut M,
    pub(super) quiescence: &'a mut Quiescence,
}

impl Default for Groups {
    fn default() -> Self {
        let id = RandomState::new().hash_one(());
        Self { id, processes: Processes::default(), awake: FxHashSet::default(), woken: Vec::new() }
    }
}

impl<M: Member> Quiescer<'_, M> {
    fn is_leader(&mut self) -> bool {
        self.member.node().raft.state == StateRole::Leader
    }

    pub(super) fn send_note(&mut self, to: impl IntoIterator<Item = u64>, content: Content) {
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
        members.filter(|replica| *replica != raft.id && !self.quiescence.has(*replica)).collect()
    }

    /// Takes the notes out of `mail`, before its messages are stepped.
    pub(super) fn take_notes<T>(&mut self, mail: &mut Mail<T>) -> Received {
        use MessageType::{MsgAppResp, MsgHeartbeat, MsgHeartbeatResp, MsgPreVote};
        let quiescence = &*self.quiescence;
        let waits = quiescence.is_quiesced || quiescence.asked.is_some() || quiescence.lost_leader.is_some();
        let mut received = Received { is_used: !mail.snapshots.is_empty(), ..Received::default() };
        mail.messages.retain_mut(|message| {
            let kind = message.kind();
            let is_heartbeat = matches!(kind, Some(MsgHeartbeat | MsgHeartbeatResp));
            // A member that does not support notes returns them in its responses.
            let note =
                is_heartbeat.then(|| Note::of(message)).flatten().filter(|note| note.process != self.all.id);
            if let Some(note) = note {
                // It also announces the leader to a member that has just started.
                let is_for_node = matches!(note.content, Content::Ask(_));
                message.context = None;
                received.notes.push((message.from(), message.term(), note));
                return is_for_node;
            }
            received.is_used |= !is_heartbeat && !matches!(kind, Some(MsgPreVote | MsgAppResp));
            if kind == Some(MsgPreVote) {
                received.candidates.push((message.from(), message.index()));
            } else if waits {
                received.senders.push(message.from());
            }
            true
        });
        if !received.candidates.is_empty() || received.is_used {
            // The leader's process may be lost, although this group has not been told yet.
            self.forget_silent_leader();
        }
        received
    }

    /// Wakes or quiesces the member, after it has handled its input.
    pub(super) fn after_step(&mut self, received: Received) {
        let has_changed =
            self.quiescence.is_quiesced && self.quiescence.idle != IdleState::of(self.member.node());
        let doubts_leader = !received.candidates.is_empty() && !self.is_leader();
        if received.is_used || has_changed || doubts_leader {
            self.wake();
        }
        for (from, term, note) in received.notes {
            self.handle_note(from, term, note);
        }
        for (from, index) in received.candidates {
            self.handle_pre_vote(from, index);
        }
        for from in received.senders {
            self.quiescence.lost_leader.take_if(|lost| *lost == from);
            if let Some((_, heard)) =
                self.quiescence.asked.as_mut().filter(|(_, heard)| !heard.contains(&from))
            {
                heard.push(from);
            }
            // An absent member is back, and lacks entries or cannot quiesce.
            if self.quiescence.absent.is_some() && self.others_not_idle().contains(&from) {
                self.wake();
            }
        }
    }

    /// The application has had access to the node of a quiesced member. Returns true if it has used the node.
    pub(super) fn wake_if_used(&mut self) -> bool {
        let is_used =
            self.member.node().has_ready() || self.quiescence.idle != IdleState::of(self.member.node());
        if is_used {
            self.wake();
        }
        is_used
    }

    fn handle_note(&mut self, from: u64, term: u64, Note { process, content }: Note) {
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
        let idle = IdleState::of(self.member.node());
        let agrees = |index: u64, leader: u64| idle == Some(IdleState { term, leader, index });
        match content {
            Content::Heartbeat { woken, confirmed } => {
                self.all.processes.hear_heartbeat(process, self.id, &woken, &confirmed);
                self.all.woken.extend(woken.into_iter().map(|group| (group, process)));
            }
            Content::Ask(index) if agrees(index, from) => {
                self.quiescence.others = vec![(from, process)];
                self.send_note([from], Content::Idle(index));
            }
            Content::Quiesce(index) if agrees(index, from) && self.quiescence.others == [(from, process)] => {
                self.quiescence.idle = idle;
                self.quiesce();
            }
            Content::Idle(index)
                if self.quiescence.idle == idle && agrees(index, self.member.node().raft.id) =>
            {
                self.count_idle(from, process, index);
            }
            Content::Ask(_) | Content::Quiesce(_) | Content::Idle(_) => {}
        }
    }

    /// A member has reported to its leader that it is idle.
    fn count_idle(&mut self, from: u64, process: u64, index: u64) {
        let Some(progress) = self.member.node().raft.prs().get(from) else { return };
        if progress.matched != index {
            return self.wake();
        }
        if !self.quiescence.is_quiesced && self.quiescence.asked.is_none() {
            return;
        }
        self.quiescence.others.retain(|(other, _)| *other != from);
        self.quiescence.others.push((from, process));
        let missing = self.others_not_idle();
        if self.quiescence.is_quiesced {
            self.quiescence.absent.take_if(|_| missing.is_empty());
            self.all.processes.set_woken(process, self.id, false);
            self.send_note([from], Content::Quiesce(index));
        } else if missing.iter().all(|replica| Some(*replica) == self.quiescence.lost_leader) {
            self.quiesce_as_leader();
        }
    }

    /// A member hears no leader, for example after a restart. If it lacks entries, it is asked at the next
    /// visit, so that the groups of its process do not all wake at once.
    fn handle_pre_vote(&mut self, from: u64, index: u64) {
        self.quiescence.lost_leader.take_if(|lost| *lost == from);
        let Some(idle) = self.quiescence.idle.filter(|_| self.quiescence.is_quiesced) else { return };
        if !self.is_leader() || self.member.node().raft.prs().get(from).is_none() {
            return;
        }
        if index == idle.index || self.quiescence.has(from) {
            self.send_note([from], Content::Ask(idle.index));
        } else {
            self.quiescence.absent = Some(0);
        }
    }

    fn has_majority(&mut self) -> bool {
        let raft = &self.member.node().raft;
        let members = self.quiescence.others.iter().map(|(replica, _)| *replica).chain([raft.id]);
        !self.quiescence.others.is_empty() && raft.prs().has_quorum(&members.collect())
    }

    /// Quiesces without the members that are not idle, if the others are a majority.
    fn quiesce_as_leader(&mut self) {
        self.quiescence.others.retain(|(_, process)| self.all.processes.silence(*process).is_some());
        let Some(idle) = self.quiescence.idle.filter(|_| self.has_majority()) else { return };
        self.quiescence.absent = (!self.others_not_idle().is_empty()).then(|| self.all.processes.arrivals());
        self.quiesce();
        let others = self.quiescence.others.clone();
        others.iter().for_each(|(_, process)| self.all.processes.set_woken(*process, self.id, false));
        self.send_note(others.into_iter().map(|(replica, _)| replica), Content::Quiesce(idle.index));
    }

    fn quiesce(&mut self) {
        assert!(self.quiescence.idle.is_some(), "a member quiesces with work to do");
        self.quiescence.is_quiesced = true;
        self.quiescence.asked = None;
        self.quiescence.lost_leader = None;
        self.all.awake.remove(&self.id);
    }

    /// The member gets ticks from now on, and its group is not idle any more.
    pub(super) fn wake(&mut self) {
        let id = self.member.node().raft.id;
        let has_led = self.quiescence.idle.is_some_and(|idle| idle.leader == id);
        if mem::take(&mut self.quiescence.is_quiesced) {
            self.all.awake.insert(self.id);
            if has_led {
                self.notify_processes();
            }
        }
        if has_led {
            self.quiescence.others.clear();
        }
        self.quiescence.idle_ticks = 0;
        self.quiescence.asked = None;
        self.quiescence.absent = None;
    }

    fn notify_processes(&mut self) {
        for (_, process) in self.quiescence.others.drain(..) {
            self.all.processes.set_woken(process, self.id, true);
        }
    }

    /// The member is removed. The others must not rely on it any more.
    pub(super) fn remove(&mut self) {
        self.notify_processes();
        self.all.processes.remove_group(self.id);
        self.all.awake.remove(&self.id);
    }

    /// The member of this group in `process` has woken, or was removed.
    pub(super) fn wake_with(&mut self, process: u64) {
        if self.quiescence.relies_on(process).is_some() {
            self.wake();
            self.quiescence.others.clear();
        }
    }

    /// `process` has fallen silent. Returns true if this has woken the member.
    pub(super) fn lose(&mut self, process: u64) -> bool {
        let Some(lost) = self.quiescence.relies_on(process).filter(|_| self.quiescence.is_quiesced) else {
            return false;
        };
        if !self.is_leader() {
            self.forget_silent_leader();
            self.wake();
            return true;
        }
        self.quiescence.others.retain(|(replica, _)| *replica != lost);
        // It may be back already, and does not know that it was lost.
        let is_back = self.all.processes.silence(process).is_some();
        self.quiescence.absent = Some(if is_back { 0 } else { self.all.processes.arrivals() });
        let has_majority = self.has_majority();
        if !has_majority {
            self.wake();
        }
        !has_majority
    }

    /// If the leader's process is silent, the election timeout of a quiesced follower has expired: the
    /// follower no longer refuses votes, and one of the survivors starts the election. Otherwise all
    /// survivors would campaign at the same moment.
    fn forget_silent_leader(&mut self) {
        let [(leader, process)] = self.quiescence.others[..] else { return };
        let node = self.member.node();
        let is_timely = self
            .all
            .processes
            .silence(process)
            .is_some_and(|ticks| ticks < node.raft.election_timeout() as u64);
        if !self.quiescence.is_quiesced || node.raft.leader_id != leader || is_timely {
            return;
        }
        node.raft.become_follower(node.raft.term, INVALID_ID);
        let mut survivors: Vec<u64> =
            node.raft.prs().conf().voters().ids().iter().filter(|id| *id != leader).collect();
        survivors.sort_unstable();
        // A different survivor for each group, so that the leaders stay spread. The id is hashed because it
        // often decides the group's leader.
        let turn = (self.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % survivors.len().max(1);
        if survivors.get(turn) == Some(&node.raft.id)
            && node.raft.raft_log.persisted == node.raft.raft_log.last_index()
        {
            // This fails only while a membership change is not applied. Then the timeout starts the election.
            let _ = node.campaign();
        }
        self.wake();
        self.quiescence.others.clear();
        self.quiescence.lost_leader = Some(leader);
    }

    /// Counts a tick of a member that is awake.
    pub(super) fn count_tick(&mut self) {
        let idle = IdleState::of(self.member.node());
        if idle != self.quiescence.idle {
            self.wake();
            self.quiescence.idle = idle;
        }
        let Some(idle) = idle else { return };
        self.quiescence.idle_ticks += 1;
        if self.is_leader() {
            return self.count_tick_of_leader(idle);
        }
        let raft = &self.member.node().raft;
        let misses_heartbeat = raft.election_elapsed > raft.heartbeat_timeout();
        if misses_heartbeat
            && (raft.election_elapsed - 1).is_multiple_of(raft.heartbeat_timeout())
            && self.quiescence.has(idle.leader)
        {
            self.send_note([idle.leader], Content::Idle(idle.index));
        }
    }

    fn count_tick_of_leader(&mut self, idle: IdleState) {
        let timeout = self.member.node().raft.election_timeout() as u64;
        let ticks = self.quiescence.idle_ticks;
        if let Some((_, heard)) = self.quiescence.asked.take_if(|(asked_at, _)| ticks >= *asked_at + timeout)
        {
            self.quiescence.lost_leader = None;
            if self.others_not_idle().iter().all(|replica| !heard.contains(replica)) {
                self.quiesce_as_leader();
            }
        }
        let timeouts = ticks / timeout;
        let is_time = ticks.is_multiple_of(timeout)
            && (timeouts.is_power_of_two() || timeouts.is_multiple_of(TIMEOUTS_BETWEEN_ASKS_MAX));
        // Thousands of groups have lost their leader together, and must not all be awake at the same time.
        let is_urgent = self.quiescence.lost_leader.is_some();
        if !self.quiescence.is_quiesced && self.quiescence.asked.is_none() && (is_time || is_urgent) {
            self.quiescence.others.clear();
            self.quiescence.asked = Some((ticks, Vec::new()));
            let others = self.others_not_idle();
            self.send_note(others, Content::Ask(idle.index));
        }
    }

    /// True if a quiesced leader should ask its absent members at the visit with this number. With `anyway`,
    /// true whenever members are absent.
    pub(super) fn misses_members(&self, visit: u64, anyway: bool) -> bool {
        let is_turn = visit.wrapping_add(self.id.0).is_multiple_of(VISITS_BETWEEN_ASKS);
        self.quiescence
            .absent
            .is_some_and(|arrivals| anyway || is_turn || arrivals != self.all.processes.arrivals())
    }

    /// A member that responds with the whole log quiesces too. Any other response wakes the group.
    pub(super) fn ask_absent(&mut self) {
        let Some(idle) = self.quiescence.idle else { return };
        self.quiescence.absent = Some(self.all.processes.arrivals());
        let absent = self.others_not_idle();
        self.send_note(absent, Content::Ask(idle.index));
    }
}
