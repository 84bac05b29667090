//! Counts that show whether a run has tested the relay.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(crate) struct Tally {
    /// Reads and writes that have succeeded without a replica at this member.
    relayed: AtomicU64,
    /// Bursts during which this member has gained or lost its replica.
    bursts_across_moves: AtomicU64,
}

impl Tally {
    /// Takes the responses to one request, and whether the member had a replica before and after it.
    pub(crate) fn note(&self, responses: &str, was_local: bool, is_local: bool) {
        let successes = responses.split('\t').filter(|response| response.starts_with("ok")).count() as u64;
        if !was_local && !is_local {
            self.relayed.fetch_add(successes, Relaxed);
        } else if was_local != is_local && successes > 1 {
            self.bursts_across_moves.fetch_add(1, Relaxed);
        }
    }

    /// Both counts since the last call.
    pub(crate) fn take(&self) -> String {
        format!("{} {}", self.relayed.swap(0, Relaxed), self.bursts_across_moves.swap(0, Relaxed))
    }
}
