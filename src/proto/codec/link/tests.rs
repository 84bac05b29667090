//! Frames written by hand from [the link protocol](crate::manual::link).

use bytes::Bytes;

use super::decoder::Inside;
use super::*;
use crate::id::{GroupId, MemberId};
use crate::proto::codec::StreamKind;
use crate::proto::codec::{Batch, DecodeError, Decoded, FrameLimits, VecSink};
use crate::proto::frame::{Frame, FrameRef, Part, Rpc};
use crate::raftpb::{Entry, Message, MessageType, Priority};

const LOCAL: MemberId = MemberId(1);
const REMOTE: MemberId = MemberId(2);

fn decoder() -> LinkDecoder {
    LinkDecoder::new(LOCAL, REMOTE, FrameLimits::default())
}

fn entry(index: u64, data: &'static [u8]) -> Entry {
    Entry { r#type: Some(0), term: Some(3), index: Some(index), data: Some(Bytes::from_static(data)) }
}

/// From `REMOTE` to `LOCAL`.
fn append(index: u64, commit: u64, entries: Vec<Entry>) -> Message {
    Message {
        r#type: Some(MessageType::MsgApp as i32),
        to: Some(LOCAL.0),
        from: Some(REMOTE.0),
        term: Some(3),
        log_term: Some(3),
        index: Some(index),
        commit: Some(commit),
        entries,
        ..Message::default()
    }
}

#[rustfmt::skip]
const RUN_FRAME: &[u8] = &[
    47, 0, 0, 0,  2, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0,  3, 0, 0, 0, 0, 0, 0, 0,  255, 1, 0, 0, 0, 0, 0, 0,
    2, 0, 0, 0,  1, 0, 0, 0,  b'a', b'b',
    5, 0, 0, 0,  254, 255, 255, 255,  b'c', b'd', b'e', b'f', b'g',
];

fn run_messages() -> [Message; 2] {
    [append(511, 510, vec![entry(512, b"ab")]), append(512, 514, vec![entry(513, b"cdefg")])]
}

#[rustfmt::skip]
const APPEND_FRAME: &[u8] = &[
    75, 0, 0, 0,  1, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0,  4, 0, 0, 0, 0, 0, 0, 0,  3, 0, 0, 0, 0, 0, 0, 0,
    9, 0, 0, 0, 0, 0, 0, 0,  8, 0, 0, 0, 0, 0, 0, 0,
    3, 0, 0, 0,  0, 1, 0, 0,  3, 0, 0, 0, 0, 0, 0, 0,  b'a', b'b', b'c',
    0, 0, 0, 0,  2, 0, 0, 0,  4, 0, 0, 0, 0, 0, 0, 0,
];

fn append_message() -> Message {
    let last = Entry { r#type: Some(2), term: Some(4), index: Some(11), data: None };
    Message { term: Some(4), ..append(9, 8, vec![entry(10, b"abc"), last]) }
}

/// A MsgAppResp to member 1 from member 2, of term 3, with index 5.
#[rustfmt::skip]
const MESSAGE_FRAME: &[u8] = &[
    18, 0, 0, 0,  3, 0, 0, 0,
    0, 0, 0, 0, 0, 0, 0, 0,
    0x08, 4,  0x10, 1,  0x18, 2,  0x20, 3,  0x30, 5,
];

fn other_message() -> Message {
    Message {
        r#type: Some(MessageType::MsgAppResp as i32),
        to: Some(LOCAL.0),
        from: Some(REMOTE.0),
        term: Some(3),
        index: Some(5),
        ..Message::default()
    }
}

const HEARTBEAT_FRAME: &[u8] = &[0, 0, 0, 0, 4, 0, 0, 0];
const ECHO_FRAME: &[u8] = &[0, 0, 0, 0, 5, 200, 0, 0];
const END_FRAME: &[u8] = &[3, 0, 0, 0, 6, 0, 0, 0, b'w', b'h', b'y'];

#[rustfmt::skip]
const HELLO_FRAME: &[u8] = &[
    24, 0, 0, 0,  0, 0, 0, 0,
    1, 2, 3, 4, 5, 6, 7, 8,  9, 0, 0, 0, 0, 0, 0, 0,  0, 0, 0, 0, 0, 0, 0, 0,
];

#[test]
fn frames_are_those_of_the_document() {
    let encoder = LinkEncoder::new(REMOTE, LOCAL);
    let mut sink = VecSink::default();
    let run = encoder.encode_run(&run_messages(), &mut sink);
    assert_eq!((run.messages, run.bytes), (2, RUN_FRAME.len()));
    assert_eq!(encoder.encode(&append_message(), &mut sink), APPEND_FRAME.len());
    assert_eq!(encoder.encode(&other_message(), &mut sink), MESSAGE_FRAME.len());
    assert_eq!(encoder.encode_link_heartbeat(&mut sink), HEARTBEAT_FRAME.len());
    assert_eq!(encoder.encode_echo(200, &mut sink), ECHO_FRAME.len());
    assert_eq!(encoder.encode_end("why", &mut sink), END_FRAME.len());
    let all = [RUN_FRAME, APPEND_FRAME, MESSAGE_FRAME, HEARTBEAT_FRAME, ECHO_FRAME, END_FRAME].concat();
    assert_eq!(sink.bytes, all);

    let mut out = Batch::default();
    let result = decoder().decode(&all.clone().into(), &mut out).expect("valid frames");
    let [first, second] = run_messages();
    assert_eq!(*out, [first, second, append_message(), other_message()]);
    let expected = Decoded {
        consumed: all.len(),
        link_heartbeats: 1,
        message_bytes: all.len() - ECHO_FRAME.len() - END_FRAME.len(),
        link_heartbeat_bytes: 8,
        screened: 3,
    };
    assert_eq!(result, LinkDecoded { decoded: expected, echo: Some(200), end: Some("why".into()) });
}

#[test]
fn greetings_are_those_of_the_document() {
    let hello = Hello { start: 0x0807_0605_0403_0201, links: 9, features: 0 };
    let mut bytes = Vec::new();
    hello.write(&mut bytes);
    assert_eq!(bytes, HELLO_FRAME);
    write_end(&mut bytes, "why");
    for len in 0..HELLO_FRAME.len() {
        assert_eq!(parse_greeting(&bytes[..len]), Ok(None));
    }
    assert_eq!(parse_greeting(&bytes), Ok(Some((Greeting::Hello(hello), 32))));
    assert_eq!(parse_greeting(&bytes[32..]), Ok(Some((Greeting::End("why".into()), 11))));
    assert_eq!(bytes[32..], *END_FRAME);
    let extended = [&[25][..], &HELLO_FRAME[1..], &[7]].concat();
    assert_eq!(parse_greeting(&extended), Ok(Some((Greeting::Hello(hello), 33))));
    for (frame, kind) in
        [(&[23, 0, 0, 0, 0][..], 0), (&[1, 1, 0, 0, 0], 0), (&[1, 1, 0, 0, 6], 6), (HEARTBEAT_FRAME, 4)]
    {
        assert_eq!(parse_greeting(frame), Err(DecodeError::InvalidLinkFrame(kind)));
    }
}

#[test]
fn a_long_reason_is_cut_between_characters() {
    let mut frame = Vec::new();
    write_end(&mut frame, &"x€".repeat(100));
    assert_eq!(parse_greeting(&frame), Ok(Some((Greeting::End("x€".repeat(64)), 8 + 256))));
    frame.clear();
    write_end(&mut frame, &"€".repeat(100));
    assert_eq!(parse_greeting(&frame), Ok(Some((Greeting::End("€".repeat(85)), 8 + 255))));
}

/// Decodes one frame and `RUN_FRAME`; returns the messages of the first.
fn decode_first(frame: &[u8]) -> Result<Vec<Message>, DecodeError> {
    let mut out = Batch::default();
    decoder().decode(&[frame, RUN_FRAME].concat().into(), &mut out)?;
    let mut messages = Vec::from(out);
    assert_eq!(messages.split_off(messages.len() - 2), run_messages());
    Ok(messages)
}

#[test]
fn a_message_of_a_group_has_its_number() {
    let mut frame = MESSAGE_FRAME.to_vec();
    frame[HEAD_BYTES..HEAD_BYTES + 2].copy_from_slice(&[1, 2]);
    let in_group = Frame::Group(GroupId(0x0201), other_message()).wrap([REMOTE.0, LOCAL.0]);
    assert_eq!(decode_first(&frame), Ok(vec![in_group.clone()]));
    let mut sink = VecSink::default();
    assert_eq!(LinkEncoder::new(REMOTE, LOCAL).encode(&in_group, &mut sink), frame.len());
    assert_eq!(sink.bytes, frame);
}

#[test]
fn a_request_has_the_bytes_of_the_message_that_wraps_it() {
    let encoder = LinkEncoder::new(REMOTE, LOCAL);
    for (number, size) in [(0, 0), (7, 1), (u64::MAX, 70_000)] {
        let rpc = Rpc { part: Part::Response, kind: StreamKind::Message, number, body: vec![1; size].into() };
        let message = Frame::Rpc(rpc.clone()).wrap([REMOTE.0, LOCAL.0]);
        let mut direct = VecSink::default();
        let mut wrapped = VecSink::default();
        let bytes = encoder.encode_frame(FrameRef::Rpc(&rpc), &mut direct);
        assert_eq!(bytes, encoder.encode_frame(FrameRef::Raft(&message), &mut wrapped));
        assert_eq!(direct.bytes, wrapped.bytes);
    }
}

#[test]
fn the_bytes_of_an_engine_follow_the_head_of_their_frame() {
    for (priority, flags) in [(Priority::Urgent, 0), (Priority::Bulk, 1)] {
        let frame = [2, 0, 0, 0, 7, flags, 0, 0, b'h', b'i'];
        let message = priority.message([REMOTE.0, LOCAL.0], "hi".into());
        let mut sink = VecSink::default();
        LinkEncoder::new(REMOTE, LOCAL).encode(&message, &mut sink);
        assert_eq!(sink.bytes, frame);
        assert_eq!(decode_first(&frame), Ok(vec![message]));
    }
}

#[test]
fn appends_of_groups_and_later_types_are_skipped() {
    for frame in [RUN_FRAME, APPEND_FRAME, MESSAGE_FRAME] {
        assert!(!decode_first(frame).expect("a valid frame").is_empty());
        let mut other = frame.to_vec();
        other[HEAD_BYTES + 7] = 1;
        if frame != MESSAGE_FRAME {
            assert_eq!(decode_first(&other), Ok(vec![]));
        }
        other[4] = 128;
        assert_eq!(decode_first(&other), Ok(vec![]));
        for kind in [0, 8, 127] {
            other[4] = kind;
            assert_eq!(decode_first(&other), Err(DecodeError::InvalidLinkFrame(kind)));
        }
    }
}

#[test]
fn a_skipped_frame_is_never_awaited() {
    let mut decoder = decoder();
    let mut decode = |bytes: &[u8]| {
        let result = decoder.decode(&Bytes::copy_from_slice(bytes), &mut Batch::default());
        assert_eq!(result.expect("it is skipped").decoded.consumed, bytes.len());
        (decoder.next_unit(&[]), decoder.is_inside_frame(), decoder.kept_bytes())
    };
    assert_eq!(decode(&frame_head(200, 0, 3_000)), (Ok(1), true, 0));
    assert_eq!(decode(&[7; 2_999]), (Ok(1), true, 0));
    assert_eq!(decode(&[7]), (Ok(HEAD_BYTES), false, 0));
}

#[test]
fn sizes_are_checked_when_they_arrive() {
    let limits = FrameLimits { frame_bytes_max: 1_000, entries_max: 3 };
    let decoder = LinkDecoder::new(LOCAL, REMOTE, limits);
    for kind in [MESSAGE, APPEND, RUN, SKIPPED] {
        assert!(decoder.next_unit(&frame_head(kind, 0, 1_064)).is_ok());
        let over = DecodeError::FrameOverLimit { len: 1_065, max: 1_000 };
        assert_eq!(decoder.next_unit(&frame_head(kind, 0, 1_065)), Err(over));
    }
    let head = |entries: usize| {
        let size = APPEND_BYTES + entries * ENTRY_BYTES;
        [&frame_head(APPEND, 0, size)[..], &[0; APPEND_BYTES], &vec![0; entries * ENTRY_BYTES]].concat()
    };
    let decode = |entries| decoder.clone().decode(&head(entries).into(), &mut Batch::default());
    assert!(decode(3).is_ok());
    assert_eq!(decode(4), Err(DecodeError::EntriesOverLimit { count: 4, max: 3 }));
}

#[test]
fn memory_grows_with_the_entries_that_have_arrived() {
    let (mut decoder, mut out) = (decoder(), Batch::default());
    let mut decode = |bytes: &[u8]| {
        decoder.decode(&Bytes::copy_from_slice(bytes), &mut out).expect("a valid part");
        let Inside::Append(append) = &decoder.inside else { panic!("{:?}", decoder.inside) };
        append.entries.capacity()
    };
    assert_eq!(decode(&[&frame_head(APPEND, 0, 100 << 20)[..], &[0; APPEND_BYTES]].concat()), 0);
    for arrived in 1..=1_000 {
        assert!(decode(&[0; ENTRY_BYTES]) <= 4.max(2 * arrived));
    }
}

#[test]
fn payloads_are_slices_of_the_input() {
    for frame in [RUN_FRAME, APPEND_FRAME] {
        let bytes = Bytes::from_static(frame);
        let mut out = Batch::default();
        decoder().decode(&bytes, &mut out).expect("a valid frame");
        let data = out[0].entries[0].data.as_ref().expect("data");
        assert!(bytes.as_ptr_range().contains(&data.as_ptr()));
    }
}

/// The number of messages that are encoded together.
fn run_of(messages: &[Message]) -> usize {
    let mut sink = VecSink::default();
    let run = LinkEncoder::new(REMOTE, LOCAL).encode_run(messages, &mut sink);
    let mut out = Batch::default();
    decoder().decode(&sink.bytes.into(), &mut out).expect("our own frames");
    assert_eq!(*out, messages[..run.messages]);
    run.messages
}

#[test]
fn a_run_ends_at_an_append_that_it_cannot_hold() {
    let messages: Vec<_> = (0..300).map(|n| append(n, n / 2, vec![entry(n + 1, b"x")])).collect();
    assert_eq!(run_of(&messages), 300);
    let changes: [fn(&mut Message); 14] = [
        |m| m.r#type = Some(MessageType::MsgAppResp as i32),
        |m| m.from = Some(3),
        |m| m.to = None,
        |m| m.term = Some(4),
        |m| m.log_term = Some(2),
        |m| m.index = Some(7),
        |m| m.commit = Some(1 << 32),
        |m| m.context = Some("x".into()),
        |m| m.reject = Some(true),
        |m| m.entries[0].r#type = Some(1),
        |m| m.entries[0].term = Some(2),
        |m| m.entries[0].index = Some(7),
        |m| m.entries[0].data = None,
        |m| m.entries[0].data = Some(vec![0; 400].into()),
    ];
    for (n, change) in changes.into_iter().enumerate() {
        let mut messages = messages.clone();
        change(&mut messages[200]);
        assert_eq!(run_of(&messages), 200, "change {n}");
    }
}

#[test]
fn a_commit_index_may_be_far_from_the_message() {
    let index = 1u64 << 40;
    for (behind, is_held) in
        [(i32::MAX.into(), true), (i32::MIN.into(), true), (1 << 31, false), (-(1 << 31) - 1, false)]
    {
        let commit = index.wrapping_sub(i64::cast_unsigned(behind));
        assert_eq!(run_of(&[append(index, commit, vec![entry(index + 1, b"x")])]) == 1, is_held);
    }
}
