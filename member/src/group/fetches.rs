//! Entries that a follower needs, and that the leader has only on disk. Another thread reads them, a chunk at a time.

use raft::ProgressState;

use super::log::from_index;
use super::node::Node;
use super::peers::Reporting;
use crate::StateMachine;
use crate::wal::record::StoredEntry;
use crate::wal::segments::Job;

/// The next chunk is read while fewer appends are on their way, and at each tick, because these may have been lost.
const IN_FLIGHT_MAX: usize = 8;

impl<S: StateMachine> Node<S> {
    pub(super) fn fetch_entries(&mut self, has_ticked: bool) {
        let (raft, log) = (&self.raft.raft, self.raft.store());
        let on_disk = log.entries.first()..log.entries.first_in_memory();
        let (mut used, mut needed) = (Vec::new(), Vec::new());
        for (id, peer) in self.peers.iter().filter(|_| self.is_leader()) {
            let Some(progress) = raft.prs().get(*id).filter(|progress| on_disk.contains(&progress.next_idx))
            else {
                continue;
            };
            let is_behind = matches!(peer.contact.status, Reporting::Reported(report) if report.is_behind);
            let has_room = !is_behind && (progress.ins.count() < IN_FLIGHT_MAX || has_ticked);
            if log.fetched.get(id).is_some_and(|chunk| from_index(chunk, progress.next_idx).is_some()) {
                used.push(*id);
            } else if has_room && progress.state != ProgressState::Snapshot && self.responds(*id) {
                needed.push((*id, progress.next_idx));
            }
        }
        let fetched = &mut self.raft.mut_store().fetched;
        fetched.retain(|id, chunk| chunk.is_empty() || used.contains(id));
        for (follower, index) in needed {
            if fetched.insert(follower, Vec::new()).is_none() {
                self.store.submit(Job::Read { follower, index });
            }
        }
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.raft.store().fetched.values().any(Vec::is_empty)
    }

    pub(super) fn send_fetched(&mut self, follower: u64, mut entries: Vec<StoredEntry>) {
        // Entries that were not committed may have been replaced since they were read.
        let log = self.raft.mut_store();
        let is_committed = |entry: &&StoredEntry| {
            log.entries.term(entry.index).is_none_or(|term| term == entry.term)
                && entry.index <= log.hard_state.commit
        };
        entries.truncate(entries.iter().take_while(is_committed).count());
        if entries.is_empty() {
            log.fetched.remove(&follower);
            return;
        }
        log.fetched.insert(follower, entries);
        if self.is_leader() && self.raft.raft.prs().get(follower).is_some() {
            self.raft.raft.send_append(follower);
        }
    }
}
