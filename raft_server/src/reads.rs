//! Linearizable reads: one ReadIndex request (`RawNode::read_index`) serves all waiting reads.
//!
//! Reads that arrive after a request wait for the next request, because the first index may be too old for
//! them.

use std::time::{Duration, Instant};

/// A request without a result is retried: raft drops it when the leader changes, or when the leader has not
/// committed an entry of its term yet.
const RETRY: Duration = Duration::from_millis(200);

pub(crate) struct Reads<R> {
    reads: Vec<Read<R>>,
    /// The context of the latest request while it has no result, and when it was sent.
    request: Option<(u64, Instant)>,
}

struct Read<R> {
    read: R,
    deadline: Instant,
    /// The contexts of the requests that were sent while the read waited. The result of each of them serves it.
    contexts: Vec<u64>,
    /// The read can be served when this entry is applied.
    index: Option<u64>,
}

impl<R> Default for Reads<R> {
    fn default() -> Self {
        Self { reads: Vec::new(), request: None }
    }
}

impl<R> Reads<R> {
    pub(crate) fn add(&mut self, read: R, deadline: Instant) {
        self.reads.push(Read { read, deadline, contexts: Vec::new(), index: None });
    }

    /// True if a request with `context` is due, for all reads without an index.
    pub(crate) fn request(&mut self, context: u64, now: Instant) -> bool {
        let mut waiting = self.reads.iter_mut().filter(|read| read.index.is_none()).peekable();
        if waiting.peek().is_none() || self.request.is_some_and(|(_, sent)| now < sent + RETRY) {
            return false;
        }
        waiting.for_each(|read| read.contexts.push(context));
        self.request = Some((context, now));
        true
    }

    /// Handles the result of a request. A late result counts too, because every round trip may take longer than
    /// [`RETRY`].
    pub(crate) fn confirm(&mut self, context: u64, index: u64) {
        self.request.take_if(|(sent, _)| *sent == context);
        for read in self.reads.iter_mut().filter(|read| read.contexts.contains(&context)) {
            read.index.get_or_insert(index);
        }
    }

    /// Removes the reads that can be served after the entry `applied`.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<R> {
        let ready = self.reads.extract_if(.., move |read| read.index.is_some_and(|index| index <= applied));
        ready.map(|read| read.read).collect()
    }

    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<R> {
        self.reads.extract_if(.., move |read| read.deadline <= now).map(|read| read.read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_request_serves_all_reads_before_it_and_none_after_it() {
        let (now, mut reads) = (Instant::now(), Reads::default());
        assert!(!reads.request(1, now), "no read waits");
        reads.add("a", now + LONG);
        reads.add("b", now + LONG);
        assert!(reads.request(1, now));
        reads.add("c", now + LONG);
        assert!(!reads.request(2, now), "one has no answer yet");
        reads.confirm(1, 10);
        assert_eq!(reads.take_ready(9), Vec::<&str>::new());
        assert_eq!(reads.take_ready(10), ["a", "b"]);
        assert!(reads.request(2, now));
        reads.confirm(1, 99);
        assert!(reads.take_ready(99).is_empty(), "it answers an earlier request");
        reads.confirm(2, 11);
        assert_eq!(reads.take_ready(11), ["c"]);
    }

    #[test]
    fn a_request_without_an_answer_is_repeated_and_its_late_answer_serves_only_earlier_reads() {
        let (now, mut reads) = (Instant::now(), Reads::default());
        reads.add("a", now + LONG);
        assert!(reads.request(1, now));
        reads.add("b", now + LONG);
        assert!(reads.request(2, now + RETRY), "repeated, for both");
        reads.confirm(1, 5);
        assert_eq!(reads.take_ready(u64::MAX), ["a"]);
        reads.confirm(2, 6);
        assert_eq!(reads.take_ready(6), ["b"]);
    }

    #[test]
    fn the_repetition_of_a_lost_request_serves_its_reads() {
        let (now, mut reads) = (Instant::now(), Reads::default());
        reads.add("a", now + LONG);
        assert!(reads.request(1, now));
        assert!(reads.request(2, now + RETRY));
        reads.confirm(2, 6);
        assert_eq!(reads.take_ready(6), ["a"]);
    }

    #[test]
    fn a_read_expires_wherever_it_is_and_once() {
        let (now, mut reads) = (Instant::now(), Reads::default());
        reads.add("confirmed", now + LONG);
        assert!(reads.request(1, now));
        reads.confirm(1, 7);
        reads.add("asked", now + LONG);
        assert!(reads.request(2, now));
        reads.add("waiting", now + LONG);
        reads.add("early", now + Duration::from_secs(1));
        assert_eq!(reads.take_expired(now + Duration::from_secs(1)), ["early"]);
        let mut expired = reads.take_expired(now + LONG);
        expired.sort_unstable();
        assert_eq!(expired, ["asked", "confirmed", "waiting"]);
        assert!(reads.take_expired(now + LONG).is_empty());
        assert!(!reads.request(3, now + LONG), "no read is left");
    }
}
