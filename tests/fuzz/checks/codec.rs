//! Checks of the codecs for the fuzz targets and for `codec_properties`. Each function takes any bytes and panics if a
//! property is violated.
#![allow(dead_code, unreachable_pub, reason = "each target uses only some of it")]

use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;

use raftring::MemberId;
use raftring::internals::{LinkDecoded, LinkDecoder, LinkEncoder};
use raftring::proto::codec::{
    Batch, DecodeError, Decoded, Decoder, Dialect, FrameLimits, StreamKind, VecSink, decode_bare_message,
    encode_bare_message, screen,
};
use raftring::proto::stream::{Pool, ReadError, StreamReader, StreamReaderConfig};
use raftring::raftpb::Message;

/// Small enough for a fuzzer to reach them.
const LIMITS: FrameLimits = FrameLimits { frame_bytes_max: 4096, entries_max: 64 };

/// Checks the `message` stream.
pub fn message(bytes: &[u8]) {
    check_stream(StreamKind::Message, bytes);
    check_bare(bytes);
}

/// Checks the `msgapp` stream.
pub fn msgappv2(bytes: &[u8]) {
    check_stream(StreamKind::Msgapp, bytes);
}

/// The result of decoding a stream: messages, counts, error.
type Outcome = (Vec<Message>, Decoded, Option<DecodeError>);

/// The same bytes must give the same messages, counts and error in pieces of any size, and decoded messages
/// must survive encoding and decoding.
fn check_stream(kind: StreamKind, bytes: &[u8]) {
    let whole = run(kind, bytes, bytes.len().max(1));
    for step in [1, 7, 64] {
        assert_eq!(run(kind, bytes, step), whole, "fed by {step}");
    }
    assert!(whole.1.consumed <= bytes.len());
    whole.0.iter().for_each(check_round);
}

/// Decodes `bytes` in pieces of `step`, keeping bytes that are not consumed, as a reader does.
pub fn run(kind: StreamKind, bytes: &[u8], step: usize) -> Outcome {
    let all = Bytes::copy_from_slice(bytes);
    let mut decoder = Decoder::new(kind, MemberId(1), MemberId(2), LIMITS);
    let (mut out, mut sum, mut filled) = (Vec::new(), Decoded::default(), 0);
    loop {
        let front = all.slice(sum.consumed..filled);
        let before = out.len();
        match decoder.decode(&front, &mut out) {
            Ok(decoded) => {
                let passes = |message: &&Message| screen(message, MemberId(1), MemberId(2)).is_ok();
                assert!(decoded.screened <= out[before..].iter().filter(passes).count());
                sum = add(sum, decoded);
            }
            // The counts of the failed call are discarded because they depend on the pieces.
            Err(error) => return (out, Decoded::default(), Some(error)),
        }
        let rest = &all[sum.consumed..filled];
        match decoder.next_unit(rest) {
            Ok(unit) => assert!(unit > rest.len(), "a whole unit was left"),
            Err(error) => unreachable!("decode did not find {error}"),
        }
        if filled == all.len() {
            return (out, sum, None);
        }
        filled = all.len().min(filled + step);
    }
}

const fn add(sum: Decoded, more: Decoded) -> Decoded {
    Decoded {
        consumed: sum.consumed + more.consumed,
        link_heartbeats: sum.link_heartbeats + more.link_heartbeats,
        message_bytes: sum.message_bytes + more.message_bytes,
        link_heartbeat_bytes: sum.link_heartbeat_bytes + more.link_heartbeat_bytes,
        screened: sum.screened + more.screened,
    }
}

/// The hand-written decoder must agree with prost, except for limits.
fn check_bare(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let ours = decode_bare_message(&bytes, &LIMITS);
    let theirs = Message::decode(bytes);
    match (ours, theirs) {
        (Ok(ours), Ok(theirs)) => assert_eq!(ours, theirs),
        (Err(DecodeError::Protobuf(ours)), Err(theirs)) => assert_eq!(ours, theirs),
        (Err(error), _) if !matches!(error, DecodeError::Protobuf(_)) => {}
        (ours, theirs) => panic!("{ours:?} is not {theirs:?}"),
    }
}

/// Encoding exactly the fields that are set loses nothing.
fn check_round(message: &Message) {
    let mut sink = VecSink::default();
    let size = encode_bare_message(message, Dialect::V3_7, &mut sink);
    assert_eq!(size, sink.bytes.len());
    assert_eq!(sink.bytes, message.encode_to_vec());
}

const REMOTE: MemberId = MemberId(2);

/// Checks the frames of a link: the same bytes give the same result in pieces of any size, and decoded messages
/// survive encoding and decoding.
pub fn link(bytes: &[u8]) {
    let whole = run_link(REMOTE, bytes, bytes.len().max(1), LIMITS);
    for step in [1, 7, 64] {
        assert_eq!(run_link(REMOTE, bytes, step, LIMITS), whole, "fed by {step}");
    }
    let once = encode_link(&whole.0);
    let (messages, _, error) = run_link(REMOTE, &once, once.len().max(1), FrameLimits::default());
    assert_eq!((messages.len(), error), (whole.0.len(), None));
    assert_eq!(encode_link(&messages), once);
}

/// Checks a `msgapp` link that accepts compression: the same bytes give the same messages in reads of any size.
pub fn compressed(bytes: &[u8]) {
    let whole = read_link(bytes, usize::MAX);
    for step in [1, 7] {
        assert_eq!(read_link(bytes, step).0, whole.0, "fed by {step}");
    }
}

/// Returns the messages up to the first error.
pub fn read_link(mut bytes: &[u8], step: usize) -> (Vec<Message>, Option<ReadError>) {
    let config = StreamReaderConfig {
        kind: StreamKind::Msgapp,
        local: MemberId(1),
        remote: REMOTE,
        limits: LIMITS,
        dialect: Dialect::default(),
        read_timeout: Duration::from_secs(5),
    };
    let now = Instant::now();
    let mut reader = StreamReader::for_link(&config, &[], Pool::new(), now);
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let (mut block, room) = reader.lend();
        let (read, rest) = bytes.split_at(step.min(room.len()).min(bytes.len()));
        block[room.start..][..read.len()].copy_from_slice(read);
        bytes = rest;
        if let Err(error) = reader.handle_read(now, block, read.len(), &mut messages) {
            return (messages, Some(error));
        }
    }
    (messages, None)
}

fn encode_link(messages: &[Message]) -> Vec<u8> {
    let mut sink = VecSink::default();
    let encoder = LinkEncoder::new(REMOTE, MemberId(1));
    let bytes: usize = messages.iter().map(|message| encoder.encode(message, &mut sink)).sum();
    assert_eq!(bytes, sink.bytes.len());
    sink.bytes
}

/// Like [`run`], for a link.
pub fn run_link(
    remote: MemberId,
    bytes: &[u8],
    step: usize,
    limits: FrameLimits,
) -> (Vec<Message>, LinkDecoded, Option<DecodeError>) {
    let all = Bytes::copy_from_slice(bytes);
    let mut decoder = LinkDecoder::new(MemberId(1), remote, limits);
    let (mut out, mut sum, mut filled) = (Batch::default(), LinkDecoded::default(), 0);
    loop {
        let before = out.len();
        match decoder.decode(&all.slice(sum.decoded.consumed..filled), &mut out) {
            Ok(LinkDecoded { decoded, echo, end }) => {
                let passes = |message: &&Message| screen(message, MemberId(1), remote).is_ok();
                assert!(decoded.screened <= out[before..].iter().filter(passes).count());
                sum = LinkDecoded { decoded: add(sum.decoded, decoded), echo: echo.or(sum.echo), end };
            }
            Err(error) => return (out.into(), LinkDecoded::default(), Some(error)),
        }
        if sum.end.is_some() {
            return (out.into(), sum, None);
        }
        let rest = &all[sum.decoded.consumed..filled];
        match decoder.next_unit(rest) {
            Ok(unit) => assert!(unit > rest.len(), "a whole unit was left"),
            Err(error) => unreachable!("decode did not find {error}"),
        }
        if filled == all.len() {
            return (out.into(), sum, None);
        }
        filled = all.len().min(filled + step);
    }
}
