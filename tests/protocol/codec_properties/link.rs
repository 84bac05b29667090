//! Links between raftring members: `docs/transport/link.md`.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use raftring::internals::LinkEncoder;
use raftring::proto::codec::{FrameLimits, Sink, VecSink};
use raftring::raftpb::Message;

use super::messages::{LOCAL, REMOTE, appends, busy_appends, damage, damaged, meaning, message};
use super::{Referring, checks};

/// Encodes runs where possible; returns the number of bytes that the encoder counts.
fn encode(messages: &[Message], sink: &mut impl Sink) -> usize {
    let encoder = LinkEncoder::new(REMOTE, LOCAL);
    let (mut bytes, mut rest) = (0, messages);
    while let [first, behind @ ..] = rest {
        let run = encoder.encode_run(rest, sink);
        bytes += run.bytes;
        rest = &rest[run.messages..];
        if run.messages == 0 {
            bytes += encoder.encode(first, sink);
            rest = behind;
        }
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn messages_survive_every_split(
        busy in busy_appends(), mixed in appends(), others in vec(message(), 0..4), step in 1..9_000usize,
    ) {
        let messages = [busy, mixed, others].concat();
        let (mut copying, mut referring) = (VecSink::default(), Referring::default());
        let copied = encode(&messages, &mut copying);
        prop_assert_eq!(copied, copying.bytes.len());
        let referred = encode(&messages, &mut referring);
        prop_assert_eq!(referred, referring.0.bytes.len());
        let expected: Vec<_> = messages.into_iter().map(meaning).collect();
        for (bytes, step) in [(&copying.bytes, step), (&copying.bytes, 1), (&referring.0.bytes, step)] {
            let (out, result, error) = checks::run_link(REMOTE, bytes, step, FrameLimits::default());
            prop_assert_eq!(error, None);
            prop_assert_eq!((result.decoded.consumed, result.decoded.message_bytes), (bytes.len(), bytes.len()));
            prop_assert_eq!(out.into_iter().map(meaning).collect::<Vec<_>>(), &expected[..]);
        }
    }

    #[test]
    #[ignore = "long"]
    fn damaged_links_never_panic(
        busy in busy_appends(), mixed in appends(), damages in vec(damage(), 1..4),
    ) {
        for messages in [busy, mixed] {
            let mut sink = VecSink::default();
            encode(&messages, &mut sink);
            checks::link(&damaged(sink.bytes, &damages));
        }
    }

    #[test]
    fn arbitrary_frames_never_panic(
        kind in prop_oneof![0..8u8, any::<u8>()], group in 0..2u8, body in vec(any::<u8>(), 0..99), rest in vec(any::<u8>(), 0..99),
    ) {
        let head = [body.len() as u8 + 8, 0, 0, 0, kind, 1, 0, 0, group, 0, 0, 0, 0, 0, 0, 0];
        checks::link(&[&head[..], &body, &rest].concat());
    }
}

/// The fuzz corpus has two compressed frames with three messages of an engine each. The second frame refers to the first.
#[cfg(feature = "zstd")]
#[test]
fn compressed_frames_arrive_and_no_flipped_bit_panics() {
    let frames = include_bytes!("../../fuzz/corpus/compressed/two_pieces");
    let (messages, error) = checks::read_link(frames, 1);
    assert_eq!((messages.len(), error), (6, None));
    for bit in 0..8 * frames.len() {
        let mut damaged = *frames;
        damaged[bit / 8] ^= 1 << (bit % 8);
        checks::compressed(&damaged);
    }
}

#[cfg(feature = "zstd")]
#[test]
fn a_heartbeat_cannot_interrupt_a_compressed_message() {
    let frames = include_bytes!("../../fuzz/corpus/compressed/interrupted");
    let (messages, error) = checks::read_link(frames, 1);
    assert!(messages.is_empty() && matches!(error, Some(raftring::proto::stream::ReadError::Frame(_))));
}
