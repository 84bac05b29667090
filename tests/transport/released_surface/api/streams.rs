//! `proto::codec` and `proto::stream`.

use std::borrow::Borrow;
use std::fmt::Debug;
use std::ops::{Deref, Range};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftring::buf::{Block, Chain, Pool};
use raftring::proto::codec::{
    Batch, Decoded, Decoder, EncodedRun, Encoder, MessageDecoder, MsgAppV2Decoder, MsgAppV2Encoder,
    SPARE_MAX, Sink, VecSink, decode_bare_message, encode_app_entries, encode_bare_message, encode_message,
    entry_size, message_size, screen, snapshot_size,
};
use raftring::proto::http::body::BodyDecoder;
use raftring::proto::stream::{
    Backpressure, BodyFraming, CATCH_UP_BYTES, CONNECTION_OPTION, Decision, ENCODED_BYTES_MAX, Echo, Echoes,
    FLUSH_BYTES, FLUSH_MESSAGES, Flush, Flushed, HOLD_MAX, LANE_MESSAGES_MAX, OFFER_INTERVAL_MAX,
    OFFER_INTERVAL_MIN, REFERRED_BYTES_MAX, Received, STEP_BYTES, Stalled, Step, StreamFormat, StreamReader,
    StreamReaderConfig, StreamWriter, StreamWriterConfig, TooManyEchoes,
};
use raftring::raftpb::{Entry, Snapshot};
use raftring::{
    ClassCounts, DecodeError, Dialect, FrameLimits, Implausible, MemberId, Message, ReadError, StreamKind,
    WriterCounters,
};

implements!(impl for Batch: Debug + Default + Deref + From<Vec<Message>> + Send + Sync + Unpin);
function!(fn Batch::edit[T](this: &mut Batch, f: impl FnOnce(&mut Vec<Message>) -> T) -> T);
function!(fn Batch::reuse(this: &mut Batch));
function!(fn Batch::recycle(this: &mut Batch));
function!(fn Batch::free_unused(this: &mut Batch));

fields!(Decoded {
    consumed: usize,
    link_heartbeats: usize,
    message_bytes: usize,
    link_heartbeat_bytes: usize,
    screened: usize
});
implements!(impl for Decoded: Copy + Debug + Default + Eq + Send + Sync + Unpin);

variants!(Decoder { Msgapp { 0: MsgAppV2Decoder }, Message { 0: MessageDecoder } });
implements!(impl for Decoder: Clone + Debug + Send + Sync + Unpin);
function!(fn Decoder::new(kind: StreamKind, local: MemberId, remote: MemberId, limits: FrameLimits)
    -> Decoder);
function!(fn Decoder::sized_as(this: Decoder, dialect: Dialect) -> Decoder);
function!(fn Decoder::decode(this: &mut Decoder, bytes: &Bytes, out: &mut Vec<Message>)
    -> Result<Decoded, DecodeError>);
function!(fn Decoder::decode_to(this: &mut Decoder, bytes: &Bytes, out: &mut Batch)
    -> Result<Decoded, DecodeError>);
function!(fn Decoder::next_unit(this: &Decoder, front: &[u8]) -> Result<usize, DecodeError>);
function!(fn Decoder::ends_cleanly(this: &Decoder, rest: &[u8]) -> bool);
function!(const fn Decoder::is_inside_frame(this: &Decoder) -> bool);
function!(fn Decoder::kept_bytes(this: &Decoder) -> usize);

fields!(EncodedRun { messages: usize, bytes: usize });
implements!(impl for EncodedRun: Copy + Debug + Default + Eq + Send + Sync + Unpin);

variants!(Encoder { Msgapp { 0: MsgAppV2Encoder }, Message { 0: Dialect } });
implements!(impl for Encoder: Clone + Debug + Send + Sync + Unpin);
function!(fn Encoder::new(kind: StreamKind, local: MemberId, remote: MemberId, dialect: Dialect) -> Encoder);
function!(fn Encoder::encode(this: &mut Encoder, message: &Message, sink: &mut impl Sink) -> usize);
function!(fn Encoder::encode_run[M: Borrow<Message>](this: &mut Encoder, value1: &[M],
    value2: &mut impl Sink) -> EncodedRun);
function!(fn Encoder::encode_link_heartbeat(this: &mut Encoder, sink: &mut impl Sink) -> usize);

implements!(impl for MessageDecoder: Clone + Debug + Send + Sync + Unpin);
function!(const fn MessageDecoder::new(limits: FrameLimits) -> MessageDecoder);
function!(fn MessageDecoder::decode(this: &MessageDecoder, bytes: &Bytes, out: &mut Batch)
    -> Result<Decoded, DecodeError>);
function!(fn MessageDecoder::next_unit(this: &MessageDecoder, front: &[u8]) -> Result<usize, DecodeError>);
function!(const fn MessageDecoder::ends_cleanly(this: &MessageDecoder, rest: &[u8]) -> bool);

implements!(impl for MsgAppV2Decoder: Clone + Debug + Send + Sync + Unpin);
function!(fn MsgAppV2Decoder::new(local: MemberId, remote: MemberId, limits: FrameLimits) -> MsgAppV2Decoder);
function!(fn MsgAppV2Decoder::sized_as(this: MsgAppV2Decoder, dialect: Dialect) -> MsgAppV2Decoder);
function!(fn MsgAppV2Decoder::decode(this: &mut MsgAppV2Decoder, bytes: &Bytes, out: &mut Batch)
    -> Result<Decoded, DecodeError>);
function!(fn MsgAppV2Decoder::next_unit(this: &MsgAppV2Decoder, front: &[u8]) -> Result<usize, DecodeError>);
function!(fn MsgAppV2Decoder::ends_cleanly(this: &MsgAppV2Decoder, rest: &[u8]) -> bool);
function!(const fn MsgAppV2Decoder::is_inside_frame(this: &MsgAppV2Decoder) -> bool);
function!(fn MsgAppV2Decoder::kept_bytes(this: &MsgAppV2Decoder) -> usize);

implements!(impl for MsgAppV2Encoder: Clone + Debug + Send + Sync + Unpin);
function!(const fn MsgAppV2Encoder::new(local: MemberId, remote: MemberId, dialect: Dialect)
    -> MsgAppV2Encoder);
function!(fn MsgAppV2Encoder::encode(this: &mut MsgAppV2Encoder, message: &Message, sink: &mut impl Sink)
    -> usize);
const _: fn(&Message) -> bool = MsgAppV2Encoder::may_begin_run::<Required>;
function!(fn MsgAppV2Encoder::encode_run[M: Borrow<Message>, S: Sink](this: &mut MsgAppV2Encoder,
    value1: &[M], value2: &mut S) -> EncodedRun);

const _: usize = SPARE_MAX;

fields!(VecSink { bytes: Vec<u8> } ..);
implements!(impl for VecSink: Debug + Default + Send + Sync + Unpin);

function!(fn decode_bare_message(bytes: &Bytes, limits: &FrameLimits) -> Result<Message, DecodeError>);

function!(fn encode_app_entries(entries: &[Entry], commit: u64, dialect: Dialect, sink: &mut impl Sink)
    -> usize);

function!(fn encode_bare_message(message: &Message, dialect: Dialect, sink: &mut impl Sink) -> usize);
function!(fn encode_message(message: &Message, dialect: Dialect, sink: &mut impl Sink) -> usize);
function!(fn entry_size(entry: &Entry, dialect: Dialect) -> usize);
function!(fn message_size(message: &Message, dialect: Dialect) -> usize);
function!(fn screen(message: &Message, local: MemberId, peer: MemberId) -> Result<(), Implausible>);
function!(fn snapshot_size(snapshot: &Snapshot, dialect: Dialect) -> usize);

implements!(impl for Backpressure: Clone + Debug + Send + Sync + Unpin);
function!(fn Backpressure::new(kind: StreamKind, write_timeout: Duration) -> Backpressure);
function!(const fn Backpressure::is_flowing(this: &Backpressure) -> bool);
function!(fn Backpressure::handle_offer(this: &mut Backpressure, now: Instant, taken: usize, left: usize));
function!(fn Backpressure::handle_read(this: &mut Backpressure, now: Instant, count: usize, all: bool));
function!(fn Backpressure::decide(this: &mut Backpressure, now: Instant) -> Decision);

variants!(BodyFraming { Chunked, UntilClose });
implements!(impl for BodyFraming: Copy + Debug + Eq + Send + Sync + Unpin);

const _: usize = CATCH_UP_BYTES;
const _: &str = CONNECTION_OPTION;

variants!(Decision { Read, WaitUntil { 0: Instant }, Drop });
implements!(impl for Decision: Copy + Debug + Eq + Send + Sync + Unpin);

const _: usize = ENCODED_BYTES_MAX;

implements!(impl for Echo: Clone + Debug + Default + Send + Sync + Unpin);
function!(fn Echo::poll(this: &mut Echo, heartbeats: u64) -> Option<u8>);

implements!(impl for Echoes: Clone + Debug + Send + Sync + Unpin);
function!(const fn Echoes::new(before: u64) -> Echoes);
function!(const fn Echoes::is_behind(this: &Echoes, heartbeats: u64) -> bool);
function!(fn Echoes::handle_heartbeats(this: &mut Echoes, heartbeats: u64, now: Instant));
function!(fn Echoes::handle_echo(this: &mut Echoes, echo: u8, now: Instant)
    -> Result<impl Iterator<Item = Duration>, TooManyEchoes>);

const _: usize = FLUSH_BYTES;
const _: usize = FLUSH_MESSAGES;

variants!(Flush { Drained, Messages, Bytes, Urgent });
implements!(impl for Flush: Copy + Debug + Default + Eq + Send + Sync + Unpin);

fields!(Flushed { reason: Flush, messages: ClassCounts, bytes: u64, append_bytes: u64 });
implements!(impl for Flushed: Copy + Debug + Default + Eq + Send + Sync + Unpin);

const _: Duration = HOLD_MAX;
const _: usize = LANE_MESSAGES_MAX;
const _: Duration = OFFER_INTERVAL_MAX;
const _: Duration = OFFER_INTERVAL_MIN;
const _: usize = REFERRED_BYTES_MAX;

fields!(Received { message_bytes: u64, link_heartbeat_bytes: u64, screened: usize });
implements!(impl for Received: Copy + Debug + Default + Eq + Send + Sync + Unpin);

const _: usize = STEP_BYTES;
implements!(impl for Stalled: Copy + Debug + Eq + Send + Sync + Unpin);

variants!(Step { More, Done });
implements!(impl for Step: Copy + Debug + Eq + Send + Sync + Unpin);

variants!(StreamFormat { Etcd { 0: BodyFraming }, Link });
implements!(impl for StreamFormat: Copy + Debug + Eq + Send + Sync + Unpin);

implements!(impl for StreamReader: Debug + Send + Sync + Unpin);
function!(fn StreamReader::new(config: &StreamReaderConfig, body: BodyDecoder, rest: &[u8], pool: Pool,
    now: Instant) -> StreamReader);
function!(fn StreamReader::for_link(config: &StreamReaderConfig, rest: &[u8], pool: Pool, now: Instant)
    -> StreamReader);
function!(fn StreamReader::lend(this: &mut StreamReader) -> (Block, Range<usize>));
function!(fn StreamReader::is_between_chunks(this: &StreamReader) -> bool);
function!(fn StreamReader::handle_read(this: &mut StreamReader, now: Instant, block: Block, count: usize,
    out: &mut Vec<Message>) -> Result<(), ReadError>);
function!(fn StreamReader::begin_read(this: &mut StreamReader, now: Instant, block: Block, count: usize)
    -> Result<(), ReadError>);
function!(fn StreamReader::cancel_read(this: &mut StreamReader, block: Block));
function!(fn StreamReader::decode(this: &mut StreamReader, now: Instant, out: &mut Vec<Message>)
    -> Result<(), ReadError>);
function!(fn StreamReader::decode_step(this: &mut StreamReader, now: Instant, out: &mut Batch)
    -> Result<Step, ReadError>);
function!(fn StreamReader::hold(this: &mut StreamReader, now: Instant));
function!(fn StreamReader::resume(this: &mut StreamReader, now: Instant));
function!(fn StreamReader::handle_pause(this: &mut StreamReader, pause: Duration, now: Instant));
function!(fn StreamReader::poll_timeout(this: &StreamReader) -> Instant);
function!(fn StreamReader::handle_timeout(this: &mut StreamReader, now: Instant) -> Result<(), ReadError>);
function!(fn StreamReader::take_received(this: &mut StreamReader) -> Received);
function!(fn StreamReader::take_echo(this: &mut StreamReader) -> Option<u8>);
function!(const fn StreamReader::link_heartbeats(this: &StreamReader) -> u64);

fields!(StreamReaderConfig {
    kind: StreamKind,
    local: MemberId,
    remote: MemberId,
    limits: FrameLimits,
    dialect: Dialect,
    read_timeout: Duration
});
implements!(impl for StreamReaderConfig: Clone + Debug + Send + Sync + Unpin);

implements!(impl for StreamWriter: Debug + Send + Sync + Unpin);
function!(fn StreamWriter::new(config: StreamWriterConfig, pool: Pool, now: Instant) -> StreamWriter);
function!(fn StreamWriter::attach(this: &mut StreamWriter, framing: BodyFraming));
function!(fn StreamWriter::attach_as(this: &mut StreamWriter, format: StreamFormat));
function!(fn StreamWriter::detach(this: &mut StreamWriter) -> ClassCounts);
function!(fn StreamWriter::is_working(this: &StreamWriter) -> bool);
function!(fn StreamWriter::has_room(this: &StreamWriter) -> bool);
function!(fn StreamWriter::is_quiet(this: &StreamWriter) -> bool);
function!(fn StreamWriter::is_finished(this: &StreamWriter) -> bool);
function!(fn StreamWriter::unflushed_bytes(this: &StreamWriter) -> usize);
function!(fn StreamWriter::has_unflushed(this: &StreamWriter) -> bool);
function!(fn StreamWriter::in_flight(this: &StreamWriter) -> Option<&Flushed>);
function!(const fn StreamWriter::counters(this: &StreamWriter) -> WriterCounters);
function!(fn StreamWriter::push(this: &mut StreamWriter, message: &Message));
function!(fn StreamWriter::may_begin_run(message: &Message) -> bool);
function!(fn StreamWriter::push_run[M: Borrow<Message>](this: &mut StreamWriter, run: &[M]) -> usize);
function!(fn StreamWriter::queue_drained(this: &mut StreamWriter));
function!(fn StreamWriter::push_echo(this: &mut StreamWriter, echo: u8));
function!(fn StreamWriter::end(this: &mut StreamWriter));
function!(fn StreamWriter::poll_transmit(this: &mut StreamWriter, now: Instant) -> Option<Chain>);
function!(fn StreamWriter::begin_transmit(this: &mut StreamWriter, now: Instant) -> bool);
function!(fn StreamWriter::chain(this: &StreamWriter) -> &Chain);
function!(fn StreamWriter::take_chain(this: &mut StreamWriter) -> Chain);
function!(fn StreamWriter::handle_progress(this: &mut StreamWriter, now: Instant));
function!(fn StreamWriter::handle_pause(this: &mut StreamWriter, pause: Duration, now: Instant));
function!(fn StreamWriter::handle_written(this: &mut StreamWriter));
function!(fn StreamWriter::handle_sent(this: &mut StreamWriter));
function!(fn StreamWriter::poll_timeout(this: &StreamWriter) -> Instant);
function!(fn StreamWriter::handle_timeout(this: &mut StreamWriter, now: Instant) -> Result<(), Stalled>);
function!(fn StreamWriter::handle_heartbeat(this: &mut StreamWriter, now: Instant));

fields!(StreamWriterConfig {
    kind: StreamKind,
    dialect: Dialect,
    local: MemberId,
    remote: MemberId,
    heartbeat_interval: Duration,
    stall_timeout: Duration
});
implements!(impl for StreamWriterConfig: Clone + Debug + Send + Sync + Unpin);

implements!(impl for TooManyEchoes: Copy + Debug + Eq + Send + Sync + Unpin);

/// Implements only the required items of each trait.
struct Required;

/// Implements all items of each trait.
struct Complete;

impl Sink for Required {
    fn spare(&mut self, _: usize) -> &mut [u8] {
        unreachable!()
    }
    fn commit(&mut self, _: usize) {
        unreachable!()
    }
    fn put_slice(&mut self, _: &[u8]) {
        unreachable!()
    }
}

impl Sink for Complete {
    fn spare(&mut self, _: usize) -> &mut [u8] {
        unreachable!()
    }
    fn commit(&mut self, _: usize) {
        unreachable!()
    }
    fn put_slice(&mut self, _: &[u8]) {
        unreachable!()
    }
    fn put_bytes(&mut self, _: &Bytes) {
        unreachable!()
    }
}
