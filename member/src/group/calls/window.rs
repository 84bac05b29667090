//! Limits a leader's uncommitted entries to what its followers commit in a short time.
//!
//! All shards share one link to each member. Entries that wait in that link delay the other shards, and their writes can no longer be
//! refused. So the excess waits at the leader instead. Like TCP's congestion window, the limit begins small and doubles with each
//! round trip, until the rate of commits stops growing.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::group::raft_state::RaftState;
use crate::limits::limits;
use crate::rules::Rule;

/// The window is twice the bytes that were committed in this time, or in a tick if that is longer.
const SPAN_MIN: Duration = Duration::from_millis(125);

/// The span is measured in this many steps.
const STEPS: u32 = 8;

pub(crate) type Respond = Box<dyn FnOnce(Bytes) + Send>;

#[derive(Default)]
pub(crate) struct Window {
    /// The steps of the last span in which entries were committed, the oldest first.
    steps: VecDeque<Step>,
    /// For each follower, the response to a forwarded batch that was accepted beyond the window. The follower sends no further batch
    /// until it has that response.
    held: BTreeMap<u64, HeldResponse>,
}

struct Step {
    began: Duration,
    /// `Position::bytes` of the last entry that was committed before this step.
    bytes_before: u64,
}

struct HeldResponse {
    /// The last entry of the batch.
    index: u64,
    respond: Respond,
}

fn span(state: &RaftState) -> Duration {
    SPAN_MIN.max(state.tick)
}

impl Window {
    /// The node calls this before it applies committed entries.
    pub(crate) fn note_commit(&mut self, state: &RaftState) {
        let now = state.now.elapsed;
        let span = span(state);
        while self.steps.front().is_some_and(|first| first.began + span < now) {
            self.steps.pop_front();
        }
        if state.is_leader() && self.steps.back().is_none_or(|last| last.began + span / STEPS <= now) {
            self.steps.push_back(Step { began: now, bytes_before: state.applied.bytes });
        }
    }

    /// The bytes that the leader may append now.
    pub(crate) fn room(&self, state: &RaftState) -> u64 {
        if !Rule::UncommittedEntriesFollowRate.holds() {
            return u64::MAX;
        }
        let first = self.steps.iter().find(|step| step.began + span(state) >= state.now.elapsed);
        let committed = first.map_or(0, |first| state.applied.bytes - first.bytes_before);
        (limits().append_bytes + 2 * committed).saturating_sub(state.raft.raft.uncommitted_size() as u64)
    }

    /// Confirms the batch that the leader has just appended for a follower: at once if the window has room, and otherwise later.
    pub(crate) fn confirm(&mut self, state: &RaftState, follower: u64, respond: Respond) {
        if let Some(earlier) = self.held.remove(&follower) {
            (earlier.respond)(Bytes::new());
        }
        if self.room(state) > 0 {
            respond(Bytes::new());
        } else {
            let index = state.raft.raft.raft_log.last_index();
            self.held.insert(follower, HeldResponse { index, respond });
        }
    }

    /// Sends the held responses that are due. A committed batch is always confirmed, so the leader's own writes starve no follower.
    pub(crate) fn release_responses(&mut self, state: &RaftState) {
        if self.held.is_empty() {
            return;
        }
        let are_all_due = !state.is_leader() || self.room(state) > 0;
        for (follower, held) in std::mem::take(&mut self.held) {
            if are_all_due || held.index <= state.applied.index {
                (held.respond)(Bytes::new());
            } else {
                self.held.insert(follower, held);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn the_window_grows_with_the_recent_commits_and_shrinks_without_them() {
        let mut state = RaftState::leader();
        let mut window = Window::default();
        let least = limits().append_bytes;
        assert_eq!(window.room(&state), least);
        window.note_commit(&state);
        state.applied.bytes += 1_000;
        state.pass(1);
        assert_eq!(window.room(&state), least + 2_000);
        state.pass(1);
        assert_eq!(window.room(&state), least);
    }

    #[test]
    fn a_batch_beyond_the_window_is_confirmed_when_it_is_committed() {
        let mut state = RaftState::leader();
        let mut window = Window::default();
        state.raft.propose(Vec::new(), vec![0; limits().append_bytes as usize]).expect("it leads");
        let (respond, response) = channel();
        window.confirm(&state, 2, Box::new(move |body| _ = respond.send(body)));
        window.release_responses(&state);
        assert!(response.try_recv().is_err());
        state.applied.index = state.raft.raft.raft_log.last_index();
        window.release_responses(&state);
        assert_eq!(response.try_recv(), Ok(Bytes::new()));
    }
}
