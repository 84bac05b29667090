//! Properties of the codec, for arbitrary messages and arbitrary bytes.
//!
//! prost is the reference throughout: our encoders write what prost writes for the same message with the
//! dialect's zeros filled in, and our decoders return what prost returns.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;
use raftring::proto::codec::{
    Batch, DecodeError, Decoder, Dialect, Encoder, FrameLimits, Sink, StreamKind, VecSink,
    decode_bare_message, encode_bare_message,
};
use raftring::raftpb::{Entry, Message, MessageType};

#[path = "../../fuzz/checks/codec.rs"]
mod checks;
mod link;
mod messages;

use messages::{
    LOCAL, REMOTE, appends, busy_appends, damage, damaged, dialect, entry, filled, meaning, message,
};

fn encode_all(kind: StreamKind, messages: &[Message], dialect: Dialect) -> Vec<u8> {
    let mut encoder = Encoder::new(kind, REMOTE, LOCAL, dialect);
    let mut sink = VecSink::default();
    for message in messages {
        encoder.encode(message, &mut sink);
    }
    sink.bytes
}

/// A sink that keeps large payloads as separate references, like that of a stream.
#[derive(Default)]
struct Referring(VecSink);

impl Sink for Referring {
    const REFERRED_BYTES_MIN: usize = 125;

    fn spare(&mut self, count: usize) -> &mut [u8] {
        self.0.spare(count)
    }

    fn commit(&mut self, count: usize) {
        self.0.commit(count);
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }
}

/// Decodes growing prefixes and keeps the undecoded rest, like a reader does.
fn decode_all(kind: StreamKind, bytes: &[u8], step: usize) -> Result<(Vec<Message>, usize), DecodeError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut decoder = Decoder::new(kind, LOCAL, REMOTE, FrameLimits::default());
    let (mut out, mut consumed, mut link_heartbeats, mut filled) = (Vec::new(), 0, 0, 0);
    while filled < bytes.len() {
        filled = bytes.len().min(filled + step);
        let decoded = decoder.decode(&bytes.slice(consumed..filled), &mut out)?;
        consumed += decoded.consumed;
        link_heartbeats += decoded.link_heartbeats;
        assert!(decoder.next_unit(&bytes[consumed..filled])? > filled - consumed, "a whole unit was left");
    }
    assert_eq!(consumed, bytes.len(), "whole frames are consumed whole");
    Ok((out, link_heartbeats))
}

/// Like [`decode_all`], but processes messages by reference and takes ownership only in every third step.
fn decode_lent(kind: StreamKind, bytes: &[u8], step: usize) -> Result<(Vec<Message>, usize), DecodeError> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut decoder = Decoder::new(kind, LOCAL, REMOTE, FrameLimits::default());
    let (mut batch, mut seen, mut consumed, mut link_heartbeats) = (Batch::default(), Vec::new(), 0, 0);
    for (turn, filled) in (step..bytes.len() + step).step_by(step).enumerate() {
        let decoded = decoder.decode_to(&bytes.slice(consumed..filled.min(bytes.len())), &mut batch)?;
        consumed += decoded.consumed;
        link_heartbeats += decoded.link_heartbeats;
        if turn % 3 == 2 {
            batch.edit(|messages| seen.append(messages));
        }
        seen.extend_from_slice(&batch);
        batch.recycle();
    }
    Ok((seen, link_heartbeats))
}

fn check_stream(kind: StreamKind, messages: &[Message], dialect: Dialect) {
    let bytes = encode_all(kind, messages, dialect);
    let sent = messages.iter().filter(|message| !message.is_link_heartbeat());
    // Fields that 3.4 does not know do not arrive.
    let without = |message: &Message| match dialect {
        Dialect::V3_4 => Message { vote: None, responses: vec![], ..message.clone() },
        _ => message.clone(),
    };
    let expected: Vec<_> = sent.map(|message| meaning(without(message))).collect();
    for step in [1, bytes.len().max(1)] {
        let (out, link_heartbeats) = decode_all(kind, &bytes, step).expect("our own frames");
        assert_eq!(link_heartbeats, messages.len() - expected.len());
        assert_eq!(out.into_iter().map(meaning).collect::<Vec<_>>(), expected, "{dialect:?}, by {step}");
    }
}

fn check_against_prost(bytes: Vec<u8>) {
    let bytes = Bytes::from(bytes);
    let ours = decode_bare_message(&bytes, &FrameLimits::default());
    match (ours, Message::decode(bytes)) {
        (Ok(ours), Ok(theirs)) => assert_eq!(ours, theirs),
        (Err(DecodeError::Protobuf(ours)), Err(theirs)) => assert_eq!(ours, theirs),
        (ours, theirs) => panic!("{ours:?} is not {theirs:?}"),
    }
}

/// Checks the same bytes as entries of an AppEntries frame.
fn check_entries_against_prost(entries: &[Vec<u8>]) {
    let mut frame = [&[1][..], &(entries.len() as u64).to_be_bytes()].concat();
    for entry in entries {
        frame.extend((entry.len() as u64).to_be_bytes());
        frame.extend(entry);
    }
    frame.extend([0; 8]);
    let ours = decode_all(StreamKind::Msgapp, &frame, frame.len());
    let theirs = entries.iter().map(|entry| Entry::decode(Bytes::copy_from_slice(entry)));
    match (ours, theirs.collect::<Result<Vec<_>, _>>()) {
        (Ok((ours, _)), Ok(theirs)) => assert_eq!(ours[0].entries, theirs),
        (Err(DecodeError::Protobuf(ours)), Err(theirs)) => assert_eq!(ours, theirs),
        (ours, theirs) => panic!("{ours:?} is not {theirs:?}"),
    }
}

proptest! {
    #[test]
    fn encoders_write_what_prost_writes(message in message()) {
        for dialect in Dialect::ALL {
            let mut sink = VecSink::default();
            let size = encode_bare_message(&message, dialect, &mut sink);
            prop_assert_eq!(&sink.bytes, &filled(message.clone(), dialect).encode_to_vec(), "{:?}", dialect);
            prop_assert_eq!(size, sink.bytes.len());
        }
    }

    #[test]
    fn decoders_read_what_encoders_write(message in message(), dialect in dialect()) {
        let mut sink = VecSink::default();
        encode_bare_message(&message, dialect, &mut sink);
        let decoded = decode_bare_message(&sink.bytes.into(), &FrameLimits::default());
        prop_assert_eq!(decoded, Ok(filled(message, dialect)));
    }

    #[test]
    fn message_streams_survive_every_split(messages in vec(message(), 1..4), dialect in dialect()) {
        check_stream(StreamKind::Message, &messages, dialect);
    }

    #[test]
    fn msgapp_streams_survive_every_split(messages in appends(), dialect in dialect()) {
        check_stream(StreamKind::Msgapp, &messages, dialect);
    }

    #[test]
    #[ignore = "long"]
    fn busy_streams_survive_every_split(messages in busy_appends(), dialect in dialect()) {
        check_stream(StreamKind::Msgapp, &messages, dialect);
    }

    #[test]
    #[ignore = "long"]
    fn borrowed_and_owned_decoding_give_the_same_messages(
        busy in busy_appends(), mixed in appends(), damages in vec(damage(), 0..2), step in 1..9_000usize,
    ) {
        let messages = [busy, mixed].concat();
        for kind in StreamKind::ALL {
            let bytes = damaged(encode_all(kind, &messages, Dialect::Full), &damages);
            let lent = decode_lent(kind, &bytes, step);
            // A truncated end is not an error when only complete frames are read.
            if damages.is_empty() || lent.is_err() {
                prop_assert_eq!(&lent, &decode_all(kind, &bytes, step));
            }
            if lent.is_ok() {
                prop_assert_eq!(lent, decode_lent(kind, &bytes, 1));
            }
        }
    }

    #[test]
    fn damaged_messages_decode_as_with_prost(
        message in message(), dialect in dialect(), damages in vec(damage(), 0..3),
    ) {
        let mut sink = VecSink::default();
        encode_bare_message(&message, dialect, &mut sink);
        check_against_prost(damaged(sink.bytes, &damages));
    }

    #[test]
    fn damaged_entries_decode_as_with_prost(entry in entry(), damages in vec(damage(), 0..3)) {
        check_entries_against_prost(&[damaged(entry.encode_to_vec(), &damages)]);
    }

    /// Fields after the data or repeated fields belong to their own entry, not to the next one with similar
    /// bytes.
    #[test]
    fn consecutive_entries_decode_as_with_prost(
        first in 0..1_000u64, oddities in vec(option::weighted(0.2, entry()), 1..20),
    ) {
        let entry = |(index, oddity): (u64, Option<Entry>)| {
            let data = Some(Bytes::from_static(b"sixteen and more"));
            let entry = Entry { r#type: Some(0), term: Some(7), index: Some(index), data };
            [entry.encode_to_vec(), oddity.map_or(vec![], |oddity| oddity.encode_to_vec())].concat()
        };
        check_entries_against_prost(&(first..).zip(oddities).map(entry).collect::<Vec<_>>());
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in vec(any::<u8>(), 0..200)) {
        check_against_prost(bytes.clone());
        checks::message(&bytes);
        checks::msgappv2(&bytes);
    }

    #[test]
    #[ignore = "long"]
    fn damaged_streams_never_panic(
        busy in busy_appends(), mixed in appends(), damages in vec(damage(), 1..4),
    ) {
        let messages = if damages.len() > 1 { mixed } else { busy };
        checks::msgappv2(&damaged(encode_all(StreamKind::Msgapp, &messages, Dialect::Full), &damages));
        checks::message(&damaged(encode_all(StreamKind::Message, &messages, Dialect::V3_4), &damages));
    }
}

/// Decodes `bytes` with default limits and returns the error, if any.
fn error_of(kind: StreamKind, bytes: &[u8]) -> Option<DecodeError> {
    let mut decoder = Decoder::new(kind, LOCAL, REMOTE, FrameLimits::default());
    decoder.decode(&Bytes::copy_from_slice(bytes), &mut Vec::new()).err()
}

/// Sharp edges 1, 2 and 4: rejected after reading only the header.
#[test]
fn declared_lengths_over_the_limits_are_refused_before_their_bytes_arrive() {
    let limits = FrameLimits::default();
    let max = limits.frame_bytes_max as u64;
    for len in [max + 1, 1 << 40, u64::MAX - 7, u64::MAX] {
        let over = Some(DecodeError::FrameOverLimit { len, max: limits.frame_bytes_max });
        assert_eq!(error_of(StreamKind::Message, &len.to_be_bytes()), over);
        assert_eq!(error_of(StreamKind::Msgapp, &[&[2][..], &len.to_be_bytes()].concat()), over);
        let entry = [&[1][..], &1u64.to_be_bytes(), &len.to_be_bytes()].concat();
        assert!(matches!(error_of(StreamKind::Msgapp, &entry), Some(DecodeError::FrameOverLimit { .. })));
    }
    for count in [limits.entries_max as u64 + 1, u64::MAX] {
        let over = Some(DecodeError::EntriesOverLimit { count, max: limits.entries_max });
        assert_eq!(error_of(StreamKind::Msgapp, &[&[1][..], &count.to_be_bytes()].concat()), over);
    }
}

#[test]
fn lengths_equal_to_the_limits_are_awaited() {
    let limits = FrameLimits::default();
    let decoder = |kind| Decoder::new(kind, LOCAL, REMOTE, limits);
    let max = (limits.frame_bytes_max as u64).to_be_bytes();
    let unit = decoder(StreamKind::Message).next_unit(&max);
    assert_eq!(unit, Ok(8 + limits.frame_bytes_max));
    let unit = decoder(StreamKind::Msgapp).next_unit(&[&[2][..], &max].concat());
    assert_eq!(unit, Ok(9 + limits.frame_bytes_max));
    let count = (limits.entries_max as u64).to_be_bytes();
    assert_eq!(decoder(StreamKind::Msgapp).next_unit(&[&[1][..], &count].concat()), Ok(9));
}

#[test]
fn entries_of_one_frame_are_limited_in_sum() {
    // Three entries of 8 + 10 bytes just fit into a limit of 54.
    let entry = Entry { data: Some(vec![7; 8].into()), ..Entry::default() }.encode_to_vec();
    assert_eq!(entry.len(), 10);
    let unit = [&10u64.to_be_bytes()[..], &entry].concat();
    let frame = [&[1][..], &3u64.to_be_bytes(), &unit.repeat(3), &[0; 8]].concat();
    for (frame_bytes_max, passes) in [(54, true), (53, false)] {
        let limits = FrameLimits { frame_bytes_max, ..FrameLimits::default() };
        let mut decoder = Decoder::new(StreamKind::Msgapp, LOCAL, REMOTE, limits);
        let result = decoder.decode(&Bytes::from(frame.clone()), &mut Vec::new());
        assert_eq!(result.is_ok(), passes, "{frame_bytes_max}");
    }
}

/// Sharp edges 3, 9 and 10.
#[test]
fn invalid_protobuf_is_an_error_and_earlier_messages_are_kept() {
    let deep = [&[0xa3, 0x06].repeat(100_000)[..], &[0xa4, 0x06].repeat(100_000)].concat();
    let overflow = [0x62, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
    for bad in [&b"\x08"[..], &b"garbage"[..], &overflow, &deep] {
        let len = (bad.len() as u64).to_be_bytes();
        let good = Message { r#type: Some(MessageType::MsgVote as i32), ..Message::default() };
        for (kind, prefix) in [(StreamKind::Message, &[][..]), (StreamKind::Msgapp, &[2])] {
            let bytes =
                [&encode_all(kind, std::slice::from_ref(&good), Dialect::V3_7), prefix, &len, bad].concat();
            let mut decoder = Decoder::new(kind, LOCAL, REMOTE, FrameLimits::default());
            let mut out = Vec::new();
            let result = decoder.decode(&bytes.into(), &mut out);
            assert!(matches!(result, Err(DecodeError::Protobuf(_))), "{result:?}");
            assert_eq!(out, std::slice::from_ref(&good));
        }
    }
    assert_eq!(error_of(StreamKind::Msgapp, &[3]), Some(DecodeError::UnknownFrameType(3)));
    assert_eq!(DecodeError::UnknownFrameType(3).to_string(), "failed to parse type 3 in msgappv2 stream");
}

/// Sharp edge 22.
#[test]
fn app_entries_before_any_message_have_term_and_index_zero() {
    let (out, _) = decode_all(StreamKind::Msgapp, &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5], 1)
        .expect("a whole frame");
    let [message] = &out[..] else { panic!("{out:?}") };
    assert_eq!((message.term, message.log_term, message.index), (Some(0), Some(0), Some(0)));
    assert_eq!((message.from(), message.to(), message.commit()), (REMOTE.0, LOCAL.0, 5));
}

/// Protocol 6.1: a stream ends cleanly at the same places as with `io.ReadFull`.
#[test]
fn streams_end_cleanly_between_fields() {
    let append = |index| Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(LOCAL.0),
        from: Some(REMOTE.0),
        index: Some(index),
        entries: vec![Entry { index: Some(index + 1), ..Entry::default() }],
        ..Message::default()
    };
    // 01 count | length entry(2) | commit, then 02 length message.
    let bytes = encode_all(StreamKind::Msgapp, &[append(0), append(7)], Dialect::V3_7);
    let clean = clean_ends(StreamKind::Msgapp, &bytes);
    assert_eq!(clean, [0, 1, 9, 17, 19, 27, 28, 36, bytes.len()]);
    let bytes = encode_all(StreamKind::Message, &[append(0), append(7)], Dialect::V3_7);
    let frame = bytes.len() / 2;
    assert_eq!(clean_ends(StreamKind::Message, &bytes), [0, 8, frame, frame + 8, 2 * frame]);
}

fn clean_ends(kind: StreamKind, bytes: &[u8]) -> Vec<usize> {
    let is_clean = |&end: &usize| {
        let bytes = Bytes::copy_from_slice(&bytes[..end]);
        let mut decoder = Decoder::new(kind, LOCAL, REMOTE, FrameLimits::default());
        let decoded = decoder.decode(&bytes, &mut Vec::new()).expect("our own frames");
        decoder.ends_cleanly(&bytes[decoded.consumed..])
    };
    (0..=bytes.len()).filter(is_clean).collect()
}

/// Runs the fuzz corpus as an ordinary test.
#[test]
fn the_fuzz_corpus_passes() {
    for (target, harness) in [
        ("message", checks::message as fn(&[u8])),
        ("msgappv2", checks::msgappv2),
        ("link", checks::link),
        ("compressed", checks::compressed),
    ] {
        let folder = format!("{}/tests/fuzz/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        let files: Vec<_> = std::fs::read_dir(folder).expect("a corpus").collect();
        assert!(!files.is_empty(), "the corpus of {target} is empty");
        for file in files {
            let path = file.expect("a listing").path();
            println!("{}", path.display());
            harness(&std::fs::read(path).expect("a seed"));
        }
    }
}
