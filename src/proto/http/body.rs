//! The framing of HTTP bodies: writes chunks, and removes all framing in place.

use super::head::Framing;

/// Size of a chunk's header: eight hexadecimal digits and CRLF.
///
/// The size is fixed so that the header can be reserved before the length is known. More digits would exceed
/// the framing that Go's readers allow for heartbeats, and Go would close every idle stream after some time.
pub const CHUNK_HEADER_BYTES: usize = 10;

/// Written after the payload of a chunk.
pub const CHUNK_TRAILER: &[u8; 2] = b"\r\n";

/// Ends a body.
pub const LAST_CHUNK: &[u8; 5] = b"0\r\n\r\n";

/// Largest accepted chunk in bytes: far above any write, far below an overflow.
pub const CHUNK_LEN_MAX: u64 = 1 << 40;

/// Maximum number of digits in a chunk's length: enough for 64 bits.
const CHUNK_DIGITS_MAX: u8 = 16;

/// Maximum framing of a body beyond [`chunk_allowance`], counted as Go does.
const CHUNK_EXCESS_MAX: u64 = 16 << 10;

/// How much framing a chunk of `len` bytes may have without any excess.
const fn chunk_allowance(len: u64) -> u64 {
    16 + 2 * len
}

// Our own chunks never have excess framing, not even the shortest.
const _: () = assert!((CHUNK_HEADER_BYTES + CHUNK_TRAILER.len()) as u64 <= chunk_allowance(1));

/// Fills in the reserved header of a chunk of `len` bytes, which must not be 0.
pub fn write_chunk_header(header: &mut [u8; CHUNK_HEADER_BYTES], len: u32) {
    debug_assert!(len > 0, "an empty chunk ends the body");
    let (digits, end) = header.split_at_mut(CHUNK_HEADER_BYTES - CHUNK_TRAILER.len());
    for (digit, shift) in digits.iter_mut().rev().zip((0..u32::BITS).step_by(4)) {
        *digit = b"0123456789abcdef"[(len >> shift) as usize % 16];
    }
    end.copy_from_slice(CHUNK_TRAILER);
}

/// Offsets in a receive buffer, `start <= end <= raw <= filled <= buffer.len()`:
///
/// ```text
///   0        start        end       raw        filled       len
///   | consumed |   body    |   gap   |    raw    |   free    |
///              complete payload      received bytes,
///              bytes, not yet        not yet parsed
///              decoded
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Marks {
    /// First payload byte that the codec has not consumed.
    pub start: usize,
    /// End of the contiguous payload.
    pub end: usize,
    /// First byte that the body decoder has not parsed.
    pub raw: usize,
    /// End of the received bytes.
    pub filled: usize,
}

impl Marks {
    /// Marks for a buffer with `filled` received bytes, of which the first `head` are the head.
    pub const fn after_head(head: usize, filled: usize) -> Self {
        Self { start: head, end: head, raw: head, filled }
    }

    /// True if the marks are in order, and within a buffer of `len` bytes.
    pub const fn are_sound(&self, len: usize) -> bool {
        self.start <= self.end && self.end <= self.raw && self.raw <= self.filled && self.filled <= len
    }
}

/// Whether a body continues.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BodyState {
    /// More payload may come.
    Open,
    /// The body is complete. Bytes from `raw` on are not part of it.
    Ended,
}

/// The framing is invalid: the connection must be closed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    /// The line before a chunk is not a number and CRLF.
    #[error("a chunk does not begin with a hexadecimal length and CRLF")]
    ChunkLine,
    /// The line before a chunk has an extension after the number.
    #[error("a chunk has an extension")]
    ChunkExtension,
    /// A chunk's length has more than 16 digits or exceeds [`CHUNK_LEN_MAX`].
    #[error("a chunk exceeds the size limit")]
    ChunkTooLong,
    /// A chunk is not followed by CRLF.
    #[error("a chunk does not end with CRLF")]
    ChunkEnd,
    /// Fields after the last chunk.
    #[error("the body has trailers")]
    Trailers,
    /// Too much framing in relation to the payload.
    #[error("the chunked body has too much framing in relation to its payload")]
    Overhead,
    /// The connection closed before the end of the body.
    #[error("the connection closed within the body")]
    Truncated,
}

/// Removes the framing of one body, in place.
///
/// Payload directly after payload stays where the kernel put it. If there is framing in between, the
/// *shorter* side is moved. So every byte is moved at most once, however much was left undecoded and however
/// small the chunks are:
///
/// ```text
///           start      end    raw                         start      end
///   |         |  left   | gap  |  run  |        becomes    |  left   |  run  |
///
///   left <= run: left moves up       run < left: run moves down      left empty: nothing moves
/// ```
#[derive(Clone, Debug)]
pub struct BodyDecoder {
    at: At,
    /// Excess framing of the chunks so far, counted like Go's `chunkedReader.excess`.
    excess: u64,
    moved_bytes: u64,
}

/// What the next byte belongs to.
///
/// ```text
///   Size* ─CR▶ SizeLf ─len>0▶ Chunk* ▶ ChunkCr ▶ ChunkLf ─▶ Size
///                    └─len=0▶ LastCr ▶ LastLf ▶ Done
/// ```
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum At {
    /// A body that ends with the connection.
    UntilClose,
    /// A body with a declared length. At least one byte remains, also in [`At::Chunk`].
    Length(u64),
    Size {
        digits: u8,
        len: u64,
    },
    SizeLf {
        digits: u8,
        len: u64,
    },
    Chunk(u64),
    ChunkCr,
    ChunkLf,
    LastCr,
    LastLf,
    Done,
}

impl BodyDecoder {
    /// A decoder for the body that follows a head.
    pub const fn new(framing: Framing) -> Self {
        let at = match framing {
            Framing::None | Framing::Length(0) => At::Done,
            Framing::Length(len) => At::Length(len),
            Framing::Chunked => At::Size { digits: 0, len: 0 },
            Framing::UntilClose => At::UntilClose,
        };
        Self { at, excess: 0, moved_bytes: 0 }
    }

    /// Parses all raw bytes: payload is added to the body (`end` grows), framing is removed.
    ///
    /// While the body continues, no raw bytes remain. Then `end == raw == filled`, and the next read appends
    /// payload without a gap. `start` may grow too, although nothing was consumed.
    ///
    /// # Errors
    /// The framing is invalid. The payload before the error is in `start..end`; close the connection.
    ///
    /// # Panics
    /// If the marks are out of order, which received data cannot cause.
    pub fn advance(&mut self, buf: &mut [u8], marks: &mut Marks) -> Result<BodyState, BodyError> {
        assert!(marks.are_sound(buf.len()), "marks out of order: {marks:?} in {} bytes", buf.len());
        while marks.raw < marks.filled && self.at != At::Done {
            let raw = (marks.filled - marks.raw) as u64;
            let (run, next) = match self.at {
                At::UntilClose => (raw, At::UntilClose),
                At::Length(left) if left <= raw => (left, At::Done),
                At::Length(left) => (raw, At::Length(left - raw)),
                At::Chunk(left) if left <= raw => (left, At::ChunkCr),
                At::Chunk(left) => (raw, At::Chunk(left - raw)),
                _ => {
                    self.at = self.next(buf[marks.raw])?;
                    marks.raw += 1;
                    continue;
                }
            };
            self.moved_bytes += join_run(buf, marks, run as usize);
            self.at = next;
        }
        let state = self.state();
        if state == BodyState::Open {
            marks.raw = marks.end;
            marks.filled = marks.end;
        }
        Ok(state)
    }

    /// Whether the body continues.
    pub const fn state(&self) -> BodyState {
        if matches!(self.at, At::Done) { BodyState::Ended } else { BodyState::Open }
    }

    /// Handles EOF on the connection.
    ///
    /// # Errors
    /// [`BodyError::Truncated`] if the body is incomplete.
    pub const fn handle_eof(&self) -> Result<(), BodyError> {
        if matches!(self.at, At::UntilClose | At::Done) { Ok(()) } else { Err(BodyError::Truncated) }
    }

    /// Number of payload bytes moved so far, never more than were received.
    pub const fn moved_bytes(&self) -> u64 {
        self.moved_bytes
    }

    const fn next(&mut self, byte: u8) -> Result<At, BodyError> {
        match (self.at, byte) {
            (At::Size { digits: digits @ 1.., len }, b'\r') => Ok(At::SizeLf { digits, len }),
            (At::Size { digits, len }, _) => next_digit(digits, len, byte),
            (At::SizeLf { digits, len }, b'\n') => self.begin_chunk(digits, len),
            (At::SizeLf { .. }, _) => Err(BodyError::ChunkLine),
            (At::ChunkCr, b'\r') => Ok(At::ChunkLf),
            (At::ChunkLf, b'\n') => Ok(At::Size { digits: 0, len: 0 }),
            (At::LastCr, b'\r') => Ok(At::LastLf),
            (At::LastLf, b'\n') => Ok(At::Done),
            (At::LastCr | At::LastLf, _) => Err(BodyError::Trailers),
            _ => Err(BodyError::ChunkEnd),
        }
    }

    /// A chunk's header line is complete. Counts the framing as Go does since CVE-2023-39326: excess
    /// accumulates over chunks, and a chunk with less framing than its allowance reduces it.
    const fn begin_chunk(&mut self, digits: u8, len: u64) -> Result<At, BodyError> {
        let framing = digits as u64 + 2 * CHUNK_TRAILER.len() as u64;
        self.excess = (self.excess + framing).saturating_sub(chunk_allowance(len));
        if self.excess > CHUNK_EXCESS_MAX {
            return Err(BodyError::Overhead);
        }
        Ok(if len == 0 { At::LastCr } else { At::Chunk(len) })
    }
}

const fn next_digit(digits: u8, len: u64, byte: u8) -> Result<At, BodyError> {
    let value = match byte {
        b'0'..=b'9' => byte - b'0',
        b'a'..=b'f' => byte - b'a' + 10,
        b'A'..=b'F' => byte - b'A' + 10,
        b';' | b' ' | b'\t' if digits > 0 => return Err(BodyError::ChunkExtension),
        _ => return Err(BodyError::ChunkLine),
    };
    // `len` is at most CHUNK_LEN_MAX, so four more bits cannot overflow.
    let len = len << 4 | value as u64;
    if digits == CHUNK_DIGITS_MAX || len > CHUNK_LEN_MAX {
        return Err(BodyError::ChunkTooLong);
    }
    Ok(At::Size { digits: digits + 1, len })
}

const _: () = assert!(CHUNK_LEN_MAX < u64::MAX >> 4);

/// Adds the next `run` raw bytes to the body; returns how many bytes had to be moved.
fn join_run(buf: &mut [u8], marks: &mut Marks, run: usize) -> u64 {
    let left = marks.end - marks.start;
    let run_end = marks.raw + run;
    let moved = if run == 0 || marks.end == marks.raw {
        0
    } else if left == 0 {
        (marks.start, marks.end) = (marks.raw, marks.raw);
        0
    } else if left <= run {
        let start = marks.raw - left;
        buf.copy_within(marks.start..marks.end, start);
        marks.start = start;
        marks.end = marks.raw;
        left
    } else {
        buf.copy_within(marks.raw..run_end, marks.end);
        run
    };
    marks.end += run;
    marks.raw = run_end;
    moved as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(framing: Framing, wire: &[u8]) -> (Result<BodyState, BodyError>, Vec<u8>, usize) {
        let mut buf = wire.to_vec();
        let mut marks = Marks { filled: wire.len(), ..Marks::default() };
        let result = BodyDecoder::new(framing).advance(&mut buf, &mut marks);
        (result, buf[marks.start..marks.end].to_vec(), marks.filled - marks.raw)
    }

    fn chunked(wire: &[u8]) -> (Result<BodyState, BodyError>, Vec<u8>) {
        let (result, payload, _) = decode(Framing::Chunked, wire);
        (result, payload)
    }

    #[test]
    fn the_payload_does_not_depend_on_chunk_boundaries() {
        let want = (Ok(BodyState::Ended), b"hello world".to_vec());
        assert_eq!(chunked(b"b\r\nhello world\r\n0\r\n\r\n"), want);
        assert_eq!(chunked(b"5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n"), want);
        assert_eq!(chunked(b"0000000B\r\nhello world\r\n00000000\r\n\r\n"), want);
    }

    #[test]
    fn bytes_after_the_last_chunk_stay_raw() {
        let (result, payload, rest) = decode(Framing::Chunked, b"1\r\nx\r\n0\r\n\r\nGET");
        assert_eq!((result, payload.as_slice(), rest), (Ok(BodyState::Ended), &b"x"[..], 3));
        let (result, payload, rest) = decode(Framing::Length(2), b"abGET");
        assert_eq!((result, payload.as_slice(), rest), (Ok(BodyState::Ended), &b"ab"[..], 3));
        let (result, _, rest) = decode(Framing::None, b"GET");
        assert_eq!((result, rest), (Ok(BodyState::Ended), 3));
    }

    #[test]
    fn framing_that_go_never_sends_is_rejected() {
        let cases: &[(&[u8], BodyError)] = &[
            (b"\r\n", BodyError::ChunkLine),
            (b"x\r\n", BodyError::ChunkLine),
            (b"-1\r\n", BodyError::ChunkLine),
            (b"0x1\r\n", BodyError::ChunkLine),
            (b" 1\r\n", BodyError::ChunkLine),
            (b"1\n", BodyError::ChunkLine),
            (b"1\rx", BodyError::ChunkLine),
            (b"1;a=b\r\n", BodyError::ChunkExtension),
            (b"1 \r\n", BodyError::ChunkExtension),
            (b"10000000001\r\n", BodyError::ChunkTooLong),
            (b"ffffffffffffffff\r\n", BodyError::ChunkTooLong),
            (b"00000000000000001\r\n", BodyError::ChunkTooLong),
            (b"1\r\nxy", BodyError::ChunkEnd),
            (b"1\r\nx\n", BodyError::ChunkEnd),
            (b"1\r\nx\r\r", BodyError::ChunkEnd),
            (b"0\r\nA: b\r\n", BodyError::Trailers),
            (b"0\r\n\n", BodyError::Trailers),
        ];
        for (wire, want) in cases {
            assert_eq!(chunked(wire).0, Err(*want), "{}", wire.escape_ascii());
        }
        assert_eq!(chunked(b"10000000000\r\n").0, Ok(BodyState::Open), "the limit itself is allowed");
        assert_eq!(chunked(b"0000000000000001\r\nx").0, Ok(BodyState::Open), "sixteen digits are");
    }

    /// A fast path handles whole chunk headers; it must agree with the byte-by-byte parser.
    #[test]
    fn a_chunk_in_one_piece_gives_the_same_result_as_byte_by_byte() {
        let dripped = |wire: &[u8]| {
            let mut decoder = BodyDecoder::new(Framing::Chunked);
            let (mut buf, mut marks) = (wire.to_vec(), Marks::default());
            for &byte in wire {
                buf[marks.filled] = byte;
                marks.filled += 1;
                if let result @ (Err(_) | Ok(BodyState::Ended)) = decoder.advance(&mut buf, &mut marks) {
                    return (result, buf[marks.start..marks.end].to_vec());
                }
            }
            (Ok(BodyState::Open), buf[marks.start..marks.end].to_vec())
        };
        let ours = b"0000000c\r\nhello, world\r\n00000001\r\n!\r\n";
        assert_eq!(chunked(ours).1, b"hello, world!");
        for at in 0..ours.len() {
            for byte in 0..=u8::MAX {
                let mut wire = *ours;
                wire[at] = byte;
                assert_eq!(chunked(&wire), dripped(&wire), "{}", wire.escape_ascii());
            }
        }
    }

    #[test]
    fn payload_before_an_error_is_delivered() {
        assert_eq!(chunked(b"2\r\nab\r\n!"), (Err(BodyError::ChunkLine), b"ab".to_vec()));
    }

    #[test]
    fn our_heartbeat_chunks_never_exceed_the_framing_limit() {
        let mut wire = b"00000001\r\nx\r\n".repeat(100_000);
        wire.extend_from_slice(super::super::LAST_CHUNK);
        let (result, payload) = chunked(&wire);
        assert_eq!((result, payload.len()), (Ok(BodyState::Ended), 100_000));
    }

    #[test]
    fn sixteen_digits_per_byte_exceed_the_framing_limit_in_time() {
        // 16 digits and two CRLFs are 20 bytes, 18 are allowed: two bytes of excess each.
        let chunk = b"0000000000000001\r\nx\r\n";
        assert_eq!(chunked(&chunk.repeat(8192)).0, Ok(BodyState::Open));
        assert_eq!(chunked(&chunk.repeat(8193)).0, Err(BodyError::Overhead));
        let mut paid_back = chunk.repeat(8192);
        paid_back.extend_from_slice(b"2\r\nxy\r\n");
        paid_back.extend_from_slice(&chunk.repeat(7));
        assert_eq!(chunked(&paid_back).0, Ok(BodyState::Open));
    }

    #[test]
    fn the_shorter_side_moves() {
        let mut decoder = BodyDecoder::new(Framing::Chunked);
        let mut buf = b"2\r\nab\r\n8\r\n01234567\r\n".to_vec();
        let mut marks = Marks { filled: buf.len(), ..Marks::default() };
        assert_eq!(decoder.advance(&mut buf, &mut marks), Ok(BodyState::Open));
        assert_eq!(&buf[marks.start..marks.end], b"ab01234567");
        assert_eq!((marks.start, decoder.moved_bytes()), (8, 2), "the undecoded part was moved up");

        buf.extend_from_slice(b"          ");
        let at = marks.filled;
        buf[at..at + 6].copy_from_slice(b"1\r\nc\r\n");
        marks.filled += 6;
        assert_eq!(decoder.advance(&mut buf, &mut marks), Ok(BodyState::Open));
        assert_eq!(&buf[marks.start..marks.end], b"ab01234567c");
        assert_eq!((marks.start, decoder.moved_bytes()), (8, 3), "the new payload was moved down");
    }

    #[test]
    fn nothing_moves_when_the_codec_has_consumed_everything() {
        let mut decoder = BodyDecoder::new(Framing::Chunked);
        let mut buf = b"....4\r\nabcd\r\n".to_vec();
        let mut marks = Marks::after_head(4, buf.len());
        assert_eq!(decoder.advance(&mut buf, &mut marks), Ok(BodyState::Open));
        assert_eq!(marks, Marks { start: 7, end: 11, raw: 11, filled: 11 });
        assert_eq!(decoder.moved_bytes(), 0);
    }

    #[test]
    fn a_connection_may_end_only_at_the_end_of_the_body() {
        let eof = |framing, wire: &[u8]| {
            let mut decoder = BodyDecoder::new(framing);
            let mut marks = Marks { filled: wire.len(), ..Marks::default() };
            decoder.advance(&mut wire.to_vec(), &mut marks).expect("valid");
            decoder.handle_eof()
        };
        assert_eq!(eof(Framing::UntilClose, b"abc"), Ok(()));
        assert_eq!(eof(Framing::Length(3), b"abc"), Ok(()));
        assert_eq!(eof(Framing::Length(4), b"abc"), Err(BodyError::Truncated));
        assert_eq!(eof(Framing::Chunked, b"3\r\nabc\r\n"), Err(BodyError::Truncated));
        assert_eq!(eof(Framing::Chunked, b"0\r\n\r\n"), Ok(()));
    }

    #[test]
    fn a_header_has_eight_lower_case_digits() {
        for (len, want) in [(1, b"00000001\r\n"), (0x0001_0f3a, b"00010f3a\r\n"), (u32::MAX, b"ffffffff\r\n")]
        {
            let mut header = [0; CHUNK_HEADER_BYTES];
            write_chunk_header(&mut header, len);
            assert_eq!(&header, want);
        }
    }
}
