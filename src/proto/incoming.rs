//! The body of a request while it is received. See [the protocol](crate::manual::protocol), "Pipeline: the server's checks" and "Snapshots:
//! the receiver".

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::handshake::Refusal;
use super::http::body::{BodyDecoder, BodyState};
use super::http::head::Framing;
use super::snapshot::Stall;
use super::stream::ReadBuffer;
use crate::buf::{Block, POSTED, Pool, Share};

/// Go's error for a body that ends within the expected data.
pub(super) const UNEXPECTED_EOF: &str = "unexpected EOF";

/// The error for a body whose connection was cut at its deadline.
const STALLED: &str = "the sender has stalled";

/// The body of one request, in memory that grows with the bytes received.
#[derive(Debug)]
pub(crate) struct IncomingBody {
    framing: Framing,
    decoder: BodyDecoder,
    read_buffer: ReadBuffer,
    /// Maximum time between two reads.
    read_timeout: Duration,
    read_at: Instant,
    stall: Stall,
    /// Why the connection has closed, if it has.
    cut: Option<&'static str>,
}

impl IncomingBody {
    /// The body that follows a request head; `rest` is the data received with the head. Cut the connection at
    /// [`IncomingBody::deadline`]: after `read_timeout` without data, or `stall_timeout` without enough (see [`Stall`]).
    pub(crate) fn new(
        framing: Framing,
        rest: &[u8],
        read_timeout: Duration,
        stall_timeout: Duration,
        pool: Pool,
        now: Instant,
    ) -> Self {
        Self {
            framing,
            decoder: BodyDecoder::new(framing),
            read_buffer: ReadBuffer::new(pool, rest, Share::of(&POSTED)),
            read_timeout,
            read_at: now,
            stall: Stall::new(stall_timeout, now),
            cut: None,
        }
    }

    /// Returns the whole body when it is complete, and the data after it, which belongs to the next request.
    ///
    /// # Errors
    /// [`Refusal::ReadMessage`] if the framing is invalid or the connection closed too early, or
    /// [`Refusal::MessageTooLarge`].
    pub(crate) fn poll_whole(&mut self, bytes_max: usize) -> Result<Option<(Bytes, Vec<u8>)>, Refusal> {
        let state = self.advance().map_err(|_| Refusal::ReadMessage)?;
        let declared = if let Framing::Length(length) = self.framing { length } else { bytes_max as u64 };
        if declared.max(self.payload().len() as u64) > bytes_max as u64 {
            return Err(Refusal::MessageTooLarge);
        }
        if state == BodyState::Open {
            self.make_room(declared as usize)?;
            return Ok(None);
        }
        // Copied first, because the message may take the block.
        let rest = self.read_buffer.raw().to_vec();
        Ok(Some((self.read_buffer.stabilise().body, rest)))
    }

    /// Removes the framing of what was received.
    ///
    /// # Errors
    /// Why no more payload can follow, although the body is not complete.
    pub(super) fn advance(&mut self) -> Result<BodyState, String> {
        let (block, marks) = self.read_buffer.parts();
        match (self.decoder.advance(block, marks), self.cut) {
            (Ok(BodyState::Open), Some(cause)) => Err(cause.to_owned()),
            (state, _) => state.map_err(|error| error.to_string()),
        }
    }

    /// The payload that was received and not taken.
    pub(super) fn payload(&self) -> &[u8] {
        self.read_buffer.body()
    }

    /// Takes the first `count` bytes of the payload.
    pub(super) fn take(&mut self, count: usize) -> Bytes {
        let stable = self.read_buffer.stabilise();
        let taken = stable.body.slice(..count);
        self.read_buffer.consume(stable, count);
        taken
    }

    /// Makes room for the next read, if `bytes` of payload are needed at once.
    pub(super) fn make_room(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.read_buffer.make_room(bytes, 0).map_err(|_| Refusal::Busy)
    }

    pub(crate) fn lend(&mut self) -> (Block, Range<usize>) {
        self.read_buffer.lend()
    }

    /// A read completed; 0 means EOF.
    pub(crate) fn handle_read(&mut self, block: Block, count: usize, now: Instant) {
        if count == 0 {
            let cause = if now >= self.deadline() { STALLED } else { UNEXPECTED_EOF };
            self.cut.get_or_insert(cause);
        }
        self.read_at = now;
        self.stall.handle_bytes(count, now);
        self.read_buffer.restore(block, count);
    }

    /// The last read has brought so many bytes more than its size, by compression.
    pub(super) fn handle_progress(&mut self, bytes: usize) {
        self.stall.handle_bytes(bytes, self.read_at);
    }

    /// The time until `now` does not count as the sender's delay, because the file was written too slowly.
    pub(crate) const fn handle_own_wait(&mut self, now: Instant) {
        self.read_at = now;
        self.stall.restart(now);
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.stall.deadline().min(self.read_at + self.read_timeout)
    }

    /// True if the connection closed: the sender may resume.
    pub(crate) const fn is_cut(&self) -> bool {
        self.cut.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::pipeline::{POST_READ_TIMEOUT, POST_STALL_TIMEOUT};

    const SECOND: Duration = Duration::from_secs(1);

    fn body(framing: Framing, now: Instant) -> IncomingBody {
        IncomingBody::new(framing, b"", POST_READ_TIMEOUT, POST_STALL_TIMEOUT, Pool::new(), now)
    }

    /// Simulates received bytes.
    fn read(body: &mut IncomingBody, count: usize, now: Instant) {
        let (block, range) = body.lend();
        let count = count.min(range.len());
        body.handle_read(block, count, now);
    }

    fn needs_more(body: &mut IncomingBody) -> bool {
        matches!(body.poll_whole(1 << 20), Ok(None))
    }

    #[test]
    fn a_body_without_data_times_out_as_in_etcd() {
        let now = Instant::now();
        let mut body = body(Framing::Length(1 << 20), now);
        assert!(needs_more(&mut body));
        assert_eq!(body.deadline(), now + POST_READ_TIMEOUT);
    }

    #[test]
    fn a_cut_at_the_deadline_is_reported_as_a_stall() {
        let began = Instant::now();
        for (silence, cause) in [(SECOND, UNEXPECTED_EOF), (POST_READ_TIMEOUT, STALLED)] {
            let mut body = body(Framing::Length(1 << 20), began);
            assert!(needs_more(&mut body));
            read(&mut body, 0, began + silence);
            assert_eq!(body.advance(), Err(cause.to_owned()));
        }
    }

    #[test]
    fn a_trickling_body_times_out_after_30_s() {
        let began = Instant::now();
        let mut body = body(Framing::Length(1 << 20), began);
        let (mut now, mut bytes) = (began, 0);
        while body.deadline() > now {
            read(&mut body, 1, now);
            bytes += 1;
            assert!(needs_more(&mut body));
            now += 4 * SECOND;
        }
        assert!(
            bytes < 10 && now - began < POST_STALL_TIMEOUT + 5 * SECOND,
            "{bytes} bytes in {:?}",
            now - began
        );
    }

    #[test]
    fn a_large_body_may_arrive_over_a_slow_link() {
        let began = Instant::now();
        let mut body = body(Framing::Length(1 << 20), began);
        // 2 KiB/s until the body is complete.
        for second in 0..512 {
            let now = began + second * SECOND;
            assert!(body.deadline() > now || second == 0, "given up after {second} s");
            read(&mut body, 2 << 10, now);
            match body.poll_whole(1 << 20) {
                Ok(None) => {}
                Ok(Some((message, _))) => return assert_eq!(message.len(), 1 << 20),
                Err(refusal) => panic!("{refusal:?}"),
            }
        }
        panic!("it never ends");
    }

    /// Making room for one read at a time would copy the whole body with each read.
    #[test]
    fn the_memory_of_a_large_body_doubles() {
        let now = Instant::now();
        let mut body = body(Framing::Length(1 << 20), now);
        let mut sizes = std::collections::BTreeSet::new();
        for _ in 0..250 {
            read(&mut body, 4_000, now);
            assert!(needs_more(&mut body));
            sizes.insert(body.read_buffer.capacity());
        }
        assert!(sizes.len() <= 5, "{sizes:?}");
    }

    #[test]
    fn data_after_a_body_is_the_next_request() {
        let now = Instant::now();
        for bytes in [10, 4_000, 20_000, 300_000] {
            let mut body = body(Framing::Length(bytes as u64), now);
            let sent = [vec![7; bytes], b"POST /raft".to_vec()].concat();
            let mut at = 0;
            let (message, mut rest) = loop {
                if let Some(whole) = body.poll_whole(1 << 20).expect("no fault") {
                    break whole;
                }
                let (mut block, range) = body.lend();
                let count = range.len().min(sent.len() - at);
                block[range.start..range.start + count].copy_from_slice(&sent[at..at + count]);
                body.handle_read(block, count, now);
                at += count;
            };
            rest.extend(&sent[at..]);
            assert_eq!((message.len(), &rest[..]), (bytes, &b"POST /raft"[..]));
        }
    }

    #[test]
    fn a_length_over_the_limit_is_rejected_before_reading() {
        let refused = body(Framing::Length(1 << 40), Instant::now()).poll_whole(1 << 20);
        assert_eq!(refused, Err(Refusal::MessageTooLarge));
    }
}
