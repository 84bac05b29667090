//! How a member without a replica relays calls to the leader of their shard, and what the leader responds.
//!
//! A request and a response each consist of a head and a list of items, all encoded as length-delimited protobuf messages.

use bytes::{Buf as _, Bytes};
use prost::Message;

use super::batch::{BATCH_COMMANDS_MAX, REQUEST_BYTES_MAX};
use crate::WRITE_BYTES_MAX;
use crate::wire::ids::MemberId;

/// The first byte of a request.
const FORMAT: u8 = 0x82;

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct RelayHead {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    /// Only the leader of this term accepts the calls, and the writes are applied in this term or never.
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    /// The sender's incarnation, which differs between its starts.
    #[prost(fixed64, tag = "3")]
    pub(crate) start: u64,
    /// The sequence number of the request within that incarnation.
    #[prost(uint64, tag = "4")]
    pub(crate) number: u64,
    /// True if all calls are queries, and false if all are writes.
    #[prost(bool, tag = "5")]
    pub(crate) has_queries: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RelayedCall {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data: Bytes,
    /// The client of a `write_once`, whose sequence number is `number`.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) client: Option<u64>,
    #[prost(uint64, tag = "3")]
    pub(crate) number: u64,
    /// The version of the application that the caller's member knew at the call of a write.
    #[prost(uint32, tag = "4")]
    pub(crate) app_version: u32,
}

#[derive(Debug, PartialEq)]
pub(crate) struct RelayRequest {
    pub(crate) head: RelayHead,
    pub(crate) calls: Vec<RelayedCall>,
}

/// The leader of a shard.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Route {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    /// The id of the leader's member, or 0 if the leader is not known.
    #[prost(fixed64, tag = "2")]
    pub(crate) member: u64,
}

impl Route {
    pub(crate) const fn new(term: u64, member: MemberId) -> Self {
        Self { term, member: member.0 }
    }

    pub(crate) const fn member_id(self) -> MemberId {
        MemberId(self.member)
    }
}

/// How a relayed call has ended at the leader's member.
#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum RelayStatus {
    /// The call may or may not have had an effect. An unknown value from a later release also reads as this one.
    Unknown = 0,
    Answered = 1,
    AppliedBefore = 2,
    UnknownClient = 3,
    OldNumber = 4,
    Panicked = 5,
    /// The call has had no effect, and may be sent again at once.
    Again = 6,
    /// The call has had no effect, because the leader is overloaded. It may be sent again after a pause.
    LeaderIsBehind = 7,
    /// The call has had no effect, for another cause. It may be sent again after a pause.
    Later = 8,
}

/// Why the leader has refused a call for good. The status is then `LeaderIsBehind`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, prost::Enumeration)]
pub(crate) enum FinalCause {
    None = 0,
    ShardIsFull = 1,
    Overloaded = 2,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CallOutcome {
    #[prost(enumeration = "RelayStatus", tag = "1")]
    pub(crate) ending: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) answer: Vec<u8>,
    #[prost(enumeration = "FinalCause", tag = "3")]
    pub(crate) cause: i32,
    /// True if the status is `Later` or `AppliedBefore` because the leader's replica differs. Both statuses are also true for a
    /// member of release 0.9.0, which ignores this field.
    #[prost(bool, tag = "4")]
    pub(crate) is_withheld: bool,
}

/// The outcomes of a request's calls, in order. If there are fewer outcomes than calls, the remaining calls have had no effect.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RelayResponse {
    pub(crate) leader: Route,
    pub(crate) outcomes: Vec<CallOutcome>,
}

impl RelayRequest {
    pub(crate) fn encode(&self) -> Bytes {
        encode(vec![FORMAT], &self.head, &self.calls)
    }

    pub(crate) fn decode(request: &Bytes) -> Option<Self> {
        let body = request.strip_prefix(&[FORMAT]).filter(|body| body.len() <= REQUEST_BYTES_MAX)?;
        let (head, calls) = decode::<_, RelayedCall>(request.slice_ref(body))?;
        let is_valid =
            |call: &RelayedCall| call.data.len() <= WRITE_BYTES_MAX && call.app_version <= u16::MAX.into();
        calls.iter().all(is_valid).then_some(Self { head, calls })
    }
}

impl RelayResponse {
    pub(crate) fn encode(&self) -> Bytes {
        encode(Vec::new(), &self.leader, &self.outcomes)
    }

    pub(crate) fn decode(body: Bytes) -> Option<Self> {
        decode(body).map(|(leader, outcomes)| Self { leader, outcomes })
    }
}

fn encode(mut body: Vec<u8>, head: &impl Message, items: &[impl Message]) -> Bytes {
    body.extend(head.encode_length_delimited_to_vec());
    for item in items {
        item.encode_length_delimited(&mut body).expect("a vector grows");
    }
    body.into()
}

fn decode<H: Message + Default, I: Message + Default>(mut body: Bytes) -> Option<(H, Vec<I>)> {
    let head = H::decode_length_delimited(&mut body).ok()?;
    let mut items = Vec::new();
    while body.has_remaining() && items.len() < BATCH_COMMANDS_MAX {
        items.push(I::decode_length_delimited(&mut body).ok()?);
    }
    body.is_empty().then_some((head, items))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_responses_keep_their_bytes_and_no_change_of_them_panics() {
        let head = RelayHead { shard: 1, term: 2, number: 3, ..RelayHead::default() };
        let call = RelayedCall { data: "w".into(), client: Some(0), number: 4, app_version: 0 };
        let request = RelayRequest { head, calls: vec![call] };
        let bytes = Bytes::from_static(b"\x82\x06\x08\x01\x10\x02\x20\x03\x07\x0a\x01w\x10\x00\x18\x04");
        assert_eq!((request.encode(), RelayRequest::decode(&bytes)), (bytes.clone(), Some(request)));
        for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut changed = bytes.to_vec();
            changed[at] = byte;
            let changed = Bytes::from(changed);
            drop((RelayRequest::decode(&changed), RelayResponse::decode(changed.slice(1..))));
        }

        let outcome = CallOutcome {
            ending: RelayStatus::Answered.into(),
            answer: b"a".into(),
            ..CallOutcome::default()
        };
        let response = RelayResponse { leader: Route { term: 2, member: 0 }, outcomes: vec![outcome] };
        let bytes = Bytes::from_static(b"\x02\x08\x02\x05\x08\x01\x12\x01a");
        assert_eq!((response.encode(), RelayResponse::decode(bytes.clone())), (bytes, Some(response)));
    }

    #[test]
    fn a_request_with_too_many_or_too_large_calls_is_refused() {
        let large = RelayedCall { data: vec![0; WRITE_BYTES_MAX + 1].into(), ..RelayedCall::default() };
        for calls in [vec![RelayedCall::default(); BATCH_COMMANDS_MAX + 1], vec![large]] {
            assert_eq!(
                RelayRequest::decode(&RelayRequest { head: RelayHead::default(), calls }.encode()),
                None
            );
        }
    }
}
