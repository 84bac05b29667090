//! The receiving side: reads the message, then the database in pieces. See [the protocol](crate::manual::protocol), "Snapshots: the
//! receiver".

use bytes::Bytes;

use super::compressed::MARK;
use super::file::{CHECKSUM_BYTES, checksum};
use super::{ENVELOPE_BYTES_MAX, FileRefusal, PIECE_BYTES_MIN};
use crate::buf::{NoRoom, POSTED, Share};
use crate::proto::codec::link::{COMPRESSED, HEAD_BYTES, OPAQUE, parse_head};
use crate::proto::codec::{FrameLimits, decode_bare_message};
use crate::proto::compression::{self, BODY_BYTES_MAX, Decompressor, Unreadable};
use crate::proto::handshake::Refusal;
use crate::proto::http::body::BodyState;
use crate::proto::incoming::{IncomingBody, UNEXPECTED_EOF};
use crate::raftpb::Message;

const LENGTH_BYTES: usize = 8;

/// Reads the body of one `POST /raft/snapshot`. At most one piece of the database is buffered.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    pub body: IncomingBody,
    has_message: bool,
    /// How much of the database may still arrive.
    bytes_left: u64,
    /// The offset of the next piece, if this is the [file](super::file) of an engine.
    file_offset: Option<u64>,
    /// `Some` if the snapshot is [compressed](super::compressed).
    decompressor: Option<(Box<Decompressor>, Share)>,
}

#[derive(Debug)]
pub(crate) enum SnapshotStep {
    NeedsMore,
    /// The message with its protobuf size. It comes first and once, and should be a MsgSnap.
    Message(Box<Message>, usize),
    Piece(Bytes),
    /// The end of the body. The database is complete, as far as the protocol can tell.
    End,
}

impl SnapshotReceiver {
    /// A database larger than `bytes_max` is rejected.
    pub(crate) const fn new(body: IncomingBody, bytes_max: u64) -> Self {
        Self { body, has_message: false, bytes_left: bytes_max, file_offset: None, decompressor: None }
    }

    /// The message was the head of a file, whose pieces follow from this offset on.
    pub(crate) const fn expect_file(&mut self, offset: u64) {
        self.file_offset = Some(offset);
    }

    /// Returns the next part of the received data.
    ///
    /// # Errors
    /// The body is invalid or exceeds the size limit, or there is no memory for it.
    pub(crate) fn poll(&mut self) -> Result<SnapshotStep, Refusal> {
        let state = self.body.advance();
        if self.has_message && (self.decompressor.is_some() || self.file_offset.is_some()) {
            return self.poll_frame(state);
        }
        if self.has_message {
            return self.poll_database(state);
        }
        let Some(envelope) = self.poll_envelope(state)? else { return Ok(SnapshotStep::NeedsMore) };
        self.has_message = true;
        let limits = FrameLimits { frame_bytes_max: ENVELOPE_BYTES_MAX, ..FrameLimits::default() };
        let message = decode_bare_message(&envelope, &limits);
        let message = message.map_err(|error| Refusal::SnapshotMessage(error.to_string()))?;
        Ok(SnapshotStep::Message(Box::new(message), envelope.len()))
    }

    /// The bytes of the message, when they are complete.
    fn poll_envelope(&mut self, state: Result<BodyState, String>) -> Result<Option<Bytes>, Refusal> {
        let held = self.body.payload().len();
        let mut length = self.body.payload().first_chunk::<LENGTH_BYTES>().copied();
        if let Some([first @ MARK, ..]) = length.as_mut().filter(|_| compression::IS_BUILT) {
            *first = 0;
            if self.decompressor.is_none() {
                let history = compression::reserve_history(&POSTED).map_err(|NoRoom| Refusal::Busy)?;
                self.decompressor = Some((Box::default(), history));
            }
        }
        let length = length.map(u64::from_be_bytes);
        if length.is_some_and(|length| length > ENVELOPE_BYTES_MAX as u64) {
            return Err(Refusal::SnapshotMessage("rafthttp: error limit exceeded".to_owned()));
        }
        let unit = LENGTH_BYTES + length.unwrap_or(0) as usize;
        if length.is_some() && held >= unit {
            return Ok(Some(self.body.take(unit).slice(LENGTH_BYTES..)));
        }
        match state.map_err(Refusal::SnapshotMessage)? {
            BodyState::Open => self.body.make_room(unit).map(|()| None),
            // Go's errors for a body that ends before, or within, the expected data.
            BodyState::Ended if held == 0 || held == LENGTH_BYTES => {
                Err(Refusal::SnapshotMessage("EOF".into()))
            }
            BodyState::Ended => Err(Refusal::SnapshotMessage(UNEXPECTED_EOF.into())),
        }
    }

    /// Data before an error is passed on first, so that a resumed transfer need not repeat it.
    fn poll_database(&mut self, state: Result<BodyState, String>) -> Result<SnapshotStep, Refusal> {
        let held = self.body.payload().len();
        if held >= PIECE_BYTES_MIN || (state != Ok(BodyState::Open) && held > 0) {
            self.bytes_left = self.bytes_left.checked_sub(held as u64).ok_or(Refusal::SnapshotTooLarge)?;
            return Ok(SnapshotStep::Piece(self.body.take(held)));
        }
        match state.map_err(Refusal::SnapshotSave)? {
            BodyState::Open => self.body.make_room(PIECE_BYTES_MIN).map(|()| SnapshotStep::NeedsMore),
            BodyState::Ended => Ok(SnapshotStep::End),
        }
    }

    /// Like [`SnapshotReceiver::poll_database`], for a compressed snapshot or a file.
    fn poll_frame(&mut self, state: Result<BodyState, String>) -> Result<SnapshotStep, Refusal> {
        let is_file = self.file_offset.is_some();
        let invalid = || match is_file {
            true => FileRefusal::Damaged.response(),
            false => Refusal::SnapshotSave("a compressed frame is invalid".to_owned()),
        };
        let held = self.body.payload().len();
        let (size, kind, _) = parse_head(self.body.payload()).unwrap_or((0, OPAQUE, 0));
        if size > BODY_BYTES_MAX {
            return Err(invalid());
        }
        let end = HEAD_BYTES + size;
        let unit = end + self.file_offset.map_or(0, |_| CHECKSUM_BYTES);
        if held < unit {
            return match state.map_err(Refusal::SnapshotSave)? {
                BodyState::Open => self.body.make_room(unit).map(|()| SnapshotStep::NeedsMore),
                BodyState::Ended if held == 0 => Ok(SnapshotStep::End),
                BodyState::Ended => Err(Refusal::SnapshotSave(UNEXPECTED_EOF.into())),
            };
        }
        let frame = self.body.take(unit);
        let body = frame.slice(HEAD_BYTES..end);
        let piece = match (kind, &mut self.decompressor) {
            (OPAQUE, _) => body,
            (COMPRESSED, Some((decompressor, _))) => {
                decompressor.decompress(&body).map_err(|error| match error {
                    Unreadable::Invalid => invalid(),
                    Unreadable::NoRoom => Refusal::Busy,
                })?
            }
            _ => return Err(invalid()),
        };
        if piece.is_empty() {
            return Err(invalid());
        }
        if let Some(offset) = &mut self.file_offset {
            if frame[end..] != checksum(*offset, &piece) {
                return Err(FileRefusal::Damaged.response());
            }
            *offset += piece.len() as u64;
        }
        self.body.handle_progress(piece.len().saturating_sub(size));
        self.bytes_left = self.bytes_left.checked_sub(piece.len() as u64).ok_or(Refusal::SnapshotTooLarge)?;
        Ok(SnapshotStep::Piece(piece))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::buf::Pool;
    use crate::proto::codec::{Dialect, VecSink, encode_message};
    use crate::proto::http::head::Framing;
    use crate::proto::snapshot::SnapshotSender;
    use crate::raftpb::{MessageType, Snapshot, SnapshotMetadata};

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn message() -> Message {
        let metadata = SnapshotMetadata { index: Some(10), term: Some(3), ..SnapshotMetadata::default() };
        let snapshot = Snapshot { data: Some(Bytes::from_static(b"V2")), metadata: Some(metadata) };
        Message {
            r#type: Some(MessageType::MsgSnap as i32),
            from: Some(1),
            to: Some(2),
            term: Some(3),
            snapshot: Some(Box::new(snapshot)),
            ..Message::default()
        }
    }

    fn envelope(message: &Message) -> Vec<u8> {
        let mut sink = VecSink::default();
        encode_message(message, Dialect::V3_4, &mut sink);
        sink.bytes
    }

    /// The result of a body that arrived in pieces of `step` bytes, followed by the end of the connection.
    #[derive(Debug, PartialEq)]
    struct Got {
        message: Option<Message>,
        database: Vec<u8>,
        result: Result<(), Refusal>,
    }

    fn receive(framing: Framing, wire: &[u8], step: usize, bytes_max: u64) -> Got {
        let now = Instant::now();
        let body = IncomingBody::new(framing, b"", TIMEOUT, TIMEOUT, Pool::new(), now);
        let mut receiver = SnapshotReceiver::new(body, bytes_max);
        let mut got = Got { message: None, database: Vec::new(), result: Ok(()) };
        let mut wire = wire;
        loop {
            match receiver.poll() {
                Ok(SnapshotStep::NeedsMore) => {}
                Ok(SnapshotStep::Message(message, _)) => {
                    if message.is_head_of_file() {
                        receiver.expect_file(0);
                    }
                    assert_eq!(got.message.replace(*message), None, "once");
                    continue;
                }
                Ok(SnapshotStep::Piece(piece)) => {
                    assert!(!piece.is_empty());
                    got.database.extend_from_slice(&piece);
                    continue;
                }
                Ok(SnapshotStep::End) => return got,
                Err(refusal) => {
                    got.result = Err(refusal);
                    return got;
                }
            }
            let (mut block, range) = receiver.body.lend();
            let count = step.min(range.len()).min(wire.len());
            block[range.start..range.start + count].copy_from_slice(&wire[..count]);
            wire = &wire[count..];
            receiver.body.handle_read(block, count, now);
        }
    }

    fn chunked(payload: &[u8], chunk: usize) -> Vec<u8> {
        let mut wire = Vec::new();
        for piece in payload.chunks(chunk) {
            wire.extend_from_slice(format!("{:x}\r\n", piece.len()).as_bytes());
            wire.extend_from_slice(piece);
            wire.extend_from_slice(b"\r\n");
        }
        wire.extend_from_slice(b"0\r\n\r\n");
        wire
    }

    fn refused(framing: Framing, wire: &[u8]) -> String {
        let refusal = receive(framing, wire, 1 << 20, u64::MAX).result.expect_err("refused");
        format!("{} {}", refusal.status(), refusal.text())
    }

    #[test]
    fn the_example_of_the_protocol_is_read_at_any_split() {
        let mut payload = vec![0, 0, 0, 0, 0, 0, 0, 0x26];
        let hex = "08071002180120032800300040004a120a025632120c0a06080108022800100a180350005800";
        payload.extend(
            (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).expect("hex")),
        );
        let split = payload.len();
        payload.extend_from_slice(b"DBDATA");
        let mut wire = format!("{split:x}\r\n").into_bytes();
        wire.extend_from_slice(&payload[..split]);
        wire.extend_from_slice(b"\r\n6\r\nDBDATA\r\n0\r\n\r\n");
        for step in [1, 2, 7, 50, 1 << 20] {
            let got = receive(Framing::Chunked, &wire, step, u64::MAX);
            assert_eq!((got.database.as_slice(), &got.result), (&b"DBDATA"[..], &Ok(())));
            let snapshot = got.message.expect("a message").snapshot.expect("a snapshot");
            assert_eq!(snapshot.metadata.expect("metadata").index(), 10);
        }
    }

    #[test]
    fn a_large_database_is_passed_on_in_large_pieces() {
        let database: Vec<u8> = (0..3_000_000_u32).map(|n| ((n * 31) >> 3) as u8).collect();
        let payload = [envelope(&message()), database.clone()].concat();
        for (chunk, step) in [(32 << 10, 1 << 20), (1 << 20, 100_000), (1000, 4096)] {
            let got = receive(Framing::Chunked, &chunked(&payload, chunk), step, u64::MAX);
            assert!(got.database == database && got.result == Ok(()), "{chunk} {step}");
        }
        let got = receive(Framing::Length(payload.len() as u64), &payload, 1 << 20, u64::MAX);
        assert!(got.database == database && got.result == Ok(()));
        let got = receive(Framing::Length(payload.len() as u64), &payload, 1 << 20, 2_999_999);
        assert_eq!(got.result, Err(Refusal::SnapshotTooLarge));
        assert!(got.database.len() < 3_000_000);
    }

    /// "Snapshots: the receiver" in [the protocol](crate::manual::protocol), with Go's texts.
    #[test]
    fn an_incomplete_or_invalid_message_gets_gos_error() {
        let prefix = "400 failed to decode raft message";
        assert_eq!(refused(Framing::None, b""), format!("{prefix} (EOF)"));
        assert_eq!(refused(Framing::Chunked, &chunked(b"", 1)), format!("{prefix} (EOF)"));
        assert_eq!(refused(Framing::Length(3), &[0; 3]), format!("{prefix} (unexpected EOF)"));
        assert_eq!(refused(Framing::Length(8), &[0, 0, 0, 0, 0, 0, 0, 1]), format!("{prefix} (EOF)"));
        assert_eq!(
            refused(Framing::Length(9), &[0, 0, 0, 0, 0, 0, 0, 2, 8]),
            format!("{prefix} (unexpected EOF)")
        );
        assert_eq!(
            refused(Framing::Length(9), &[0; 7]),
            format!("{prefix} (unexpected EOF)"),
            "connection cut"
        );
        let limit = format!("{prefix} (rafthttp: error limit exceeded)");
        assert_eq!(refused(Framing::Chunked, &chunked(&[0xff; 8], 8)), limit);
        assert_eq!(refused(Framing::Chunked, &chunked(&[0, 0, 0, 0, 4, 0, 0, 1], 8)), limit);
        assert!(refused(Framing::Length(9), &[0, 0, 0, 0, 0, 0, 0, 1, 0xff]).starts_with(prefix));
        assert!(refused(Framing::Chunked, b"zz\r\n").starts_with(prefix));
    }

    /// "Input that etcd does not survive" in [the protocol](crate::manual::protocol).
    #[test]
    fn a_message_without_a_snapshot_is_accepted_here() {
        let bare = Message { snapshot: None, ..message() };
        let got = receive(Framing::Chunked, &chunked(&envelope(&bare), 99), 5, u64::MAX);
        assert!(got.message.is_some() && got.database.is_empty() && got.result == Ok(()));
    }

    /// For errors of the connection: only the end of the body completes the database.
    #[test]
    fn a_database_cut_at_any_point_is_incomplete() {
        let payload = [envelope(&message()), b"DATABASE".to_vec()].concat();
        let wire = chunked(&payload, 9);
        for end in 0..wire.len() {
            let got = receive(Framing::Chunked, &wire[..end], 13, u64::MAX);
            let refusal = got.result.expect_err("not whole");
            assert!(refusal.text().contains(UNEXPECTED_EOF), "{end}: {}", refusal.text());
            assert_eq!(refusal.status(), if got.message.is_some() { 500 } else { 400 });
            assert!(b"DATABASE".starts_with(&got.database), "received data is passed on");
        }
        let got =
            receive(Framing::Chunked, &[&wire[..wire.len() - 3], b"X-A: b\r\n\r\n"].concat(), 99, u64::MAX);
        assert!(matches!(got.result, Err(Refusal::SnapshotSave(_))), "{:?}", got.result);
    }

    #[test]
    fn a_file_with_any_flipped_bit_is_refused_and_no_wrong_byte_is_passed_on() {
        let head = envelope(&Message::head_of_file([1, 2], 8, Bytes::from_static(b"note")));
        let mut sender = SnapshotSender::new(None, 0, true);
        let mut wire = sender.begin(Vec::new(), head.into()).to_vec();
        let first_piece = wire.len();
        for piece in ["DATA", "BASE"] {
            wire.extend(sender.put(&Bytes::from(piece), None).expect("any size").to_vec());
        }
        let end = wire.len();
        wire.extend(sender.finish().expect("any size").to_vec());
        let got = receive(Framing::Chunked, &wire, 3, u64::MAX);
        assert_eq!((&got.database[..], got.result), (&b"DATABASE"[..], Ok(())));

        for bit in 8 * first_piece..8 * end {
            let mut damaged = wire.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let got = receive(Framing::Chunked, &damaged, 3, u64::MAX);
            assert!(b"DATABASE".starts_with(&got.database), "bit {bit}");
            // The flags of a frame mean nothing, and the size of a chunk may have capital digits.
            assert!(got.result.is_err() || got.database.len() == 8, "bit {bit}");
        }
    }

    #[test]
    fn memory_grows_with_bytes_received_and_not_with_declared_length() {
        let now = Instant::now();
        let pool = Pool::new();
        let body = IncomingBody::new(Framing::Length(1 << 30), b"", TIMEOUT, TIMEOUT, pool.clone(), now);
        let mut receiver = SnapshotReceiver::new(body, u64::MAX);
        let declared = [0, 0, 0, 0, 4, 0, 0, 0];
        assert!(matches!(receiver.poll(), Ok(SnapshotStep::NeedsMore)));
        let (mut block, range) = receiver.body.lend();
        block[range.start..range.start + 8].copy_from_slice(&declared);
        receiver.body.handle_read(block, 8, now);
        assert!(matches!(receiver.poll(), Ok(SnapshotStep::NeedsMore)));
        assert_eq!(pool.stats().out_bytes(), 4 << 10);
        assert_eq!(receiver.body.deadline(), now + TIMEOUT);
    }
}
