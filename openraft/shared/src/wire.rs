//! The bytes of requests and responses, the same for all versions of openraft.
//!
//! ```text
//!   request    | 0xf0 + version | kind | values in postcard | data |
//!   response   | 0 | value in postcard |   or   | 1 | reason as UTF-8 |
//! ```
//!
//! A request for a raft group other than 0 is prefixed with `0xf2` and the id of the group, in 8 bytes.
//!
//! The data of an append is its entries, one after another. The data of a snapshot part is bytes of the
//! snapshot, after its metadata if it is the last part. The data of a forwarded write is the write.
//!
//! Entries, metadata, writes and their results have the application's types. They are in CBOR with version 3, and in postcard
//! with version 1, which is the only one of raftring 0.10.0 and earlier. Requests without such types always have version 1.

use std::fmt;

use bytes::Bytes;
use raftring::GroupId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::encoding::fixed::{self, take};
use crate::encoding::{EncodingError, Format};
use crate::forward::Forwarded;
use crate::{Version, wire_entry};

/// The first byte of each request has these bits, and the version in the others.
const MARK: u8 = 0xf0;

const WITH_POSTCARD: u8 = MARK | 1;
const WITH_CBOR: u8 = MARK | 3;

/// The reason with which raftring 0.10.0 and earlier refuse a request with CBOR.
const CBOR_REFUSAL: &[u8] = b"version 3 of the requests is not supported";

/// The first byte of a request for a group, whose number and request follow. Earlier releases refuse it.
const GROUPED: u8 = MARK | 2;

/// The size of that prefix.
pub(crate) const GROUP_BYTES: usize = 1 + size_of::<u64>();

/// An append is split into requests of about this size, so that the follower writes while the next request
/// arrives.
const APPEND_BYTES: usize = 1 << 20;

/// The first capacity of a request, which suffices for a heartbeat or one small entry.
const REQUEST_BYTES: usize = 256;

/// The overhead of an append with one entry, in addition to the write: its group, a vote and three log ids.
pub(crate) const WRITE_OVERHEAD_MAX: usize = 1024;

const APPEND: u8 = 1;
const VOTE: u8 = 2;
const PRE_VOTE: u8 = 3;
const TRANSFER_LEADER: u8 = 4;
const SNAPSHOT: u8 = 5;
const WRITE: u8 = 6;
const READ: u8 = 7;

const ANSWERED: u8 = 0;
const REFUSED: u8 = 1;

/// A request of another member.
pub(crate) enum Request<V: Version> {
    Append(Append<V>),
    Vote(V::VoteRequest),
    PreVote(V::VoteRequest),
    /// A leadership transfer from this leader to this member, which needs the log up to this entry.
    TransferLeader(V::Vote, V::NodeId, Option<V::LogId>),
    Snapshot(SnapshotPart<V>),
    Forwarded(Forwarded),
}

/// Entries, or a heartbeat without any.
pub struct Append<V: Version> {
    /// The vote of the leader.
    pub vote: V::Vote,
    /// The entry that precedes `entries`.
    pub prev: Option<V::LogId>,
    /// Contiguous entries.
    pub entries: Vec<V::Entry>,
    /// The last entry that the leader has committed.
    pub commit: Option<V::LogId>,
}

impl<V: Version> Append<V> {
    /// The last entry, or `prev` if there are no entries.
    #[must_use]
    pub fn last(&self) -> Option<V::LogId> {
        self.entries.last().map_or_else(|| self.prev.clone(), |entry| Some(V::log_id(entry)))
    }
}

/// The response to an append, with the encoding of the `AppendEntriesResponse` of openraft 0.9.
#[derive(Deserialize, Serialize)]
#[serde(bound = "")]
pub enum Appended<V: Version> {
    /// All entries are stored.
    All,
    /// The entries up to this entry are stored.
    Part(Option<V::LogId>),
    /// The member has a different entry, or none, at `prev`.
    Conflict,
    /// The member follows another leader.
    HigherVote(V::Vote),
}

/// A part of a snapshot.
pub(crate) struct SnapshotPart<V: Version> {
    /// The same for all parts of one transfer.
    pub(crate) transfer: u64,
    /// Where in the snapshot `data` begins.
    pub(crate) offset: u64,
    /// The vote and the metadata for installing the snapshot; only in the last part.
    pub(crate) end: Option<(V::Vote, V::SnapshotMeta)>,
    pub(crate) data: Bytes,
}

/// One of the requests of an append: it holds the entries after `prev`, up to `last`.
pub(crate) struct AppendPart<V: Version> {
    pub(crate) body: Vec<u8>,
    pub(crate) prev: Option<V::LogId>,
    pub(crate) last: Option<V::LogId>,
}

/// A value cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum Unsendable {
    /// The value cannot be encoded.
    #[error("a value cannot be encoded: {0}")]
    Encoding(#[from] EncodingError),
    /// An entry of this size does not fit into a frame.
    #[error("an entry of {0} bytes is too large: raise `frames.frame_bytes_max` of all members")]
    TooLarge(usize),
}

/// The bytes are not a valid request or response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("version {0} of the requests is not supported")]
    Version(u8),
    #[error("{0} is not a known kind")]
    Kind(u8),
    #[error("a value cannot be decoded: {0}")]
    Encoding(#[from] EncodingError),
    /// The indexes of the entries are not contiguous.
    #[error("entries are missing")]
    Gap,
    /// An index that no log reaches.
    #[error("an index is too large")]
    Index,
    /// The other member has refused the request, because it reads only postcard.
    #[error("it runs raftring 0.10.0 or earlier, and gets the next request in its format")]
    OnlyPostcard,
    /// The other member has refused the request, for this reason.
    #[error("{0}")]
    Refused(String),
}

/// Whether a request belongs to openraft, and not to the application.
pub(crate) fn is_ours(request: &[u8]) -> bool {
    request.first().is_some_and(|first| first & MARK == MARK)
}

/// Puts the group in front of a request, if it is not 0.
pub(crate) fn for_group(GroupId(group): GroupId, mut request: Vec<u8>) -> Vec<u8> {
    if group != 0 {
        let [a, b, c, d, e, f, g, h] = group.to_le_bytes();
        request.splice(..0, [GROUPED, a, b, c, d, e, f, g, h]);
    }
    request
}

/// The group of a request, and the request itself.
pub(crate) fn group_of(request: &Bytes) -> (GroupId, Bytes) {
    match request.first_chunk::<GROUP_BYTES>() {
        Some(&[GROUPED, a, b, c, d, e, f, g, h]) => {
            (GroupId(u64::from_le_bytes([a, b, c, d, e, f, g, h])), request.slice(GROUP_BYTES..))
        }
        _ => (GroupId(0), request.clone()),
    }
}

fn first_byte(format: Format) -> u8 {
    match format {
        Format::Cbor => WITH_CBOR,
        Format::Postcard => WITH_POSTCARD,
    }
}

/// Begins a request whose data will have this format.
fn begin(format: Format, kind: u8, values: &impl Serialize) -> Result<Vec<u8>, Unsendable> {
    let mut request = Vec::with_capacity(REQUEST_BYTES);
    request.extend([first_byte(format), kind]);
    fixed::push(&mut request, values)?;
    Ok(request)
}

fn encode(kind: u8, values: &impl Serialize) -> Result<Vec<u8>, Unsendable> {
    begin(Format::Postcard, kind, values)
}

/// Encodes a vote request: the candidate's vote, the id of its last entry, and whether a leadership transfer
/// triggered it.
///
/// The last value is `None` or the vote of a leader. The preview 0.10.0-alpha.37 has a `bool` there, and openraft 0.9
/// nothing: its crate adds `false`.
pub fn encode_vote(request: &impl Serialize) -> Result<Vec<u8>, Unsendable> {
    encode(VOTE, request)
}

/// Encodes a pre-vote request.
pub fn encode_pre_vote(request: &impl Serialize) -> Result<Vec<u8>, Unsendable> {
    encode(PRE_VOTE, request)
}

/// Encodes a transfer of leadership: the vote of the leader, the next leader, and the entry that it needs.
pub fn encode_transfer(request: &impl Serialize) -> Result<Vec<u8>, Unsendable> {
    encode(TRANSFER_LEADER, request)
}

pub(crate) fn encode_forwarded(request: &Forwarded) -> Vec<u8> {
    match request {
        Forwarded::Write(format, write) => [&[first_byte(*format), WRITE][..], write].concat(),
        Forwarded::Read => vec![WITH_POSTCARD, READ],
    }
}

/// Encodes the header of a snapshot part. The part's data follows.
pub(crate) fn encode_snapshot<V: Version>(
    format: Format,
    transfer: u64,
    offset: u64,
    end: Option<(&V::Vote, &V::SnapshotMeta)>,
) -> Result<Vec<u8>, Unsendable> {
    let mut part = begin(format, SNAPSHOT, &(transfer, offset, end.map(|(vote, _)| vote)))?;
    if let Some((_, meta)) = end {
        format.push(&mut part, meta)?;
    }
    Ok(part)
}

/// Splits an append into requests of at most `bytes_max` bytes.
pub(crate) fn encode_append<V: Version>(
    format: Format,
    request: &Append<V>,
    bytes_max: usize,
) -> Result<Vec<AppendPart<V>>, Unsendable> {
    let head = |prev: &Option<V::LogId>| begin(format, APPEND, &(&request.vote, prev, &request.commit));
    let mut parts = Vec::with_capacity(1);
    let mut part =
        AppendPart { body: head(&request.prev)?, prev: request.prev.clone(), last: request.prev.clone() };
    let mut is_empty = true;
    for entry in &request.entries {
        let start = part.body.len();
        wire_entry::push::<V>(format, &mut part.body, entry)?;
        if is_empty {
            // The other entries are probably as large as the first.
            let others = (part.body.len() - start).saturating_mul(request.entries.len() - 1);
            part.body.reserve(others.min(APPEND_BYTES));
        }
        if !is_empty && part.body.len() > APPEND_BYTES.min(bytes_max) {
            let prev = part.last.clone();
            let mut body = head(&prev)?;
            body.extend_from_slice(&part.body[start..]);
            part.body.truncate(start);
            parts.push(std::mem::replace(&mut part, AppendPart { body, last: prev.clone(), prev }));
        }
        if part.body.len() > bytes_max {
            return Err(Unsendable::TooLarge(part.body.len()));
        }
        part.last = Some(V::log_id(entry));
        is_empty = false;
    }
    parts.push(part);
    Ok(parts)
}

/// openraft computes the index after a log id, which must not overflow.
fn check<V: Version>(id: Option<&V::LogId>) -> Result<(), Invalid> {
    if id.is_some_and(|id| V::index(id) == u64::MAX) { Err(Invalid::Index) } else { Ok(()) }
}

impl<V: Version> Request<V> {
    pub(crate) fn decode(request: &Bytes) -> Result<Self, Invalid> {
        let (&[first, kind], mut rest) = request.split_first_chunk().ok_or(Invalid::Kind(0))?;
        let format = match first {
            WITH_CBOR => Format::Cbor,
            WITH_POSTCARD => Format::Postcard,
            _ => return Err(Invalid::Version(first & !MARK)),
        };
        let rest = &mut rest;
        match kind {
            APPEND => decode_append(format, rest).map(Self::Append),
            VOTE => decode_vote::<V>(rest).map(Self::Vote),
            PRE_VOTE => decode_vote::<V>(rest).map(Self::PreVote),
            TRANSFER_LEADER => {
                let (from, to, last): (_, _, Option<V::LogId>) = fixed::decode(rest)?;
                check::<V>(last.as_ref())?;
                Ok(Self::TransferLeader(from, to, last))
            }
            SNAPSHOT => {
                let (transfer, offset, vote): (_, _, Option<V::Vote>) = take(rest)?;
                let mut end = None;
                if let Some(vote) = vote {
                    let meta = format.take(rest)?;
                    check::<V>(V::snapshot_end(&meta))?;
                    end = Some((vote, meta));
                }
                let data = request.slice_ref(rest);
                Ok(Self::Snapshot(SnapshotPart { transfer, offset, end, data }))
            }
            WRITE => Ok(Self::Forwarded(Forwarded::Write(format, request.slice_ref(rest)))),
            READ if rest.is_empty() => Ok(Self::Forwarded(Forwarded::Read)),
            _ => Err(Invalid::Kind(kind)),
        }
    }
}

/// A request in the form of another version of openraft is for a regular election, which a member may refuse while it hears
/// from its leader. See [`encode_vote`] for the forms.
fn decode_vote<V: Version>(request: &[u8]) -> Result<V::VoteRequest, Invalid> {
    let mut transfer = request;
    let (vote, last): (V::Vote, Option<V::LogId>) = take(&mut transfer)?;
    check::<V>(last.as_ref())?;
    if let Ok(request) = fixed::decode(request) {
        return Ok(request);
    }
    if !transfer.is_empty() && fixed::decode::<bool>(transfer).is_err() {
        fixed::decode::<Option<V::Vote>>(transfer)?;
    }
    Ok(V::vote_request(vote, last))
}

fn decode_append<V: Version>(format: Format, rest: &mut &[u8]) -> Result<Append<V>, Invalid> {
    let (vote, prev, commit): (_, Option<V::LogId>, Option<V::LogId>) = take(rest)?;
    check::<V>(prev.as_ref())?;
    check::<V>(commit.as_ref())?;
    // Enough for most entries, and never more than twice the size of the request.
    let mut entries: Vec<V::Entry> = Vec::with_capacity(2 * rest.len() / size_of::<V::Entry>().max(1));
    let mut next = prev.as_ref().map_or(0, |id| V::index(id) + 1);
    while !rest.is_empty() {
        let entry = wire_entry::take::<V>(format, rest)?;
        if V::index(&V::log_id(&entry)) != next {
            return Err(Invalid::Gap);
        }
        next = next.checked_add(1).ok_or(Invalid::Index)?;
        entries.push(entry);
    }
    Ok(Append { vote, prev, entries, commit })
}

/// Encodes raft's result as a response. A raft that is shut down returns an error.
pub fn response<T: Serialize, E: fmt::Display>(answer: Result<T, E>) -> Vec<u8> {
    let mut response = vec![ANSWERED];
    match answer {
        Ok(value) => fixed::push(&mut response, &value).map_or_else(|error| refuse(&error), |()| response),
        Err(error) => refuse(&error),
    }
}

/// The response to a request that was not handled.
pub fn refuse(reason: &impl fmt::Display) -> Vec<u8> {
    let mut response = vec![REFUSED];
    response.extend_from_slice(reason.to_string().as_bytes());
    response
}

pub(crate) fn decode_response<T: DeserializeOwned>(response: &[u8]) -> Result<T, Invalid> {
    match response.split_first() {
        Some((&ANSWERED, value)) => Ok(fixed::decode(value)?),
        Some((&REFUSED, CBOR_REFUSAL)) => Err(Invalid::OnlyPostcard),
        Some((&REFUSED, reason)) => Err(Invalid::Refused(String::from_utf8_lossy(reason).into_owned())),
        _ => Err(Invalid::Kind(response.first().copied().unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Id, Tested};

    const VOTE_3: (u64, u64) = (3, 2);

    /// Entries 5 to 7, of which two have a text of this length.
    fn append(len: usize) -> Append<Tested> {
        let texts = ["a".repeat(len), "b".repeat(len), String::new()];
        let entries = texts.into_iter().zip(5..).map(|(text, index)| ((2, index), text)).collect();
        Append { vote: VOTE_3, prev: Some((2, 4)), entries, commit: Some((2, 3)) }
    }

    fn decode(bytes: &[u8]) -> Result<Request<Tested>, Invalid> {
        Request::decode(&Bytes::copy_from_slice(bytes))
    }

    fn decode_append(bytes: &[u8]) -> Append<Tested> {
        match decode(bytes) {
            Ok(Request::Append(append)) => append,
            _ => panic!("no append"),
        }
    }

    #[test]
    fn an_append_is_cut_into_parts_that_follow_on_each_other() {
        for (len, bytes_max, parts) in [(10, 1_000, 1), (600, 1_000, 2), (APPEND_BYTES, 1 << 24, 3)] {
            let request = append(len);
            let encoded = encode_append(Format::Cbor, &request, bytes_max).expect("entries that fit");
            assert_eq!(encoded.len(), parts, "{len}");
            let mut prev = request.prev;
            let mut entries = Vec::new();
            for part in encoded {
                assert!(part.body.len() <= bytes_max);
                let decoded = decode_append(&part.body);
                assert_eq!((decoded.vote, decoded.commit), (request.vote, request.commit));
                assert_eq!((decoded.prev, part.prev), (prev, prev));
                entries.extend(decoded.entries);
                prev = entries.last().map(|(id, _)| *id);
                assert_eq!(part.last, prev);
            }
            assert_eq!(entries, request.entries);
        }
        assert!(matches!(encode_append(Format::Cbor, &append(1_000), 1_000), Err(Unsendable::TooLarge(_))));
    }

    #[test]
    fn a_heartbeat_has_no_entries() {
        let request = Append { entries: Vec::new(), ..append(0) };
        let parts = encode_append(Format::Cbor, &request, 1_000).expect("it fits");
        assert_eq!((parts.len(), parts[0].last), (1, Some((2, 4))));
        assert!(decode_append(&parts[0].body).entries.is_empty());
    }

    #[test]
    fn invalid_requests_are_errors() {
        let vote = |index| encode_vote(&(VOTE_3, Some((2_u64, index)), false)).expect("valid");
        let end = Some((2, 9));
        let requests = [
            encode_append(Format::Cbor, &append(20), 1_000).expect("it fits").remove(0).body,
            vote(9),
            encode_pre_vote(&(VOTE_3, end, false)).expect("valid"),
            encode_transfer(&(VOTE_3, 1_u64, end)).expect("valid"),
            encode_append(Format::Postcard, &append(20), 1_000).expect("it fits").remove(0).body,
            encode_snapshot::<Tested>(Format::Cbor, 7, 0, Some((&VOTE_3, &end))).expect("valid"),
            encode_snapshot::<Tested>(Format::Postcard, 7, 0, Some((&VOTE_3, &end))).expect("valid"),
        ];
        for request in requests {
            assert!(is_ours(&request) && decode(&request).is_ok());
            // Whatever is changed or missing, the result is a request or an error.
            for at in 0..request.len() {
                drop(decode(&request[..at]));
                for byte in [0, 1, 0x7f, 0x80, 0xff] {
                    let mut changed = request.clone();
                    changed[at] = byte;
                    drop(decode(&changed));
                }
            }
            let mut newer = request;
            newer[0] = MARK | 4;
            assert!(matches!(decode(&newer), Err(Invalid::Version(4))));
        }
        assert!(matches!(decode(&vote(u64::MAX)), Err(Invalid::Index)));
        let gap = Append { prev: Some((2, 3)), ..append(1) };
        let gap = encode_append(Format::Cbor, &gap, 1_000).expect("it fits").remove(0).body;
        assert!(matches!(decode(&gap), Err(Invalid::Gap)));
    }

    #[test]
    fn bytes_after_a_request_or_a_response_are_refused() {
        let last: Option<Id> = Some((2, 9));
        for request in [
            encode_vote(&(VOTE_3, last, Some(VOTE_3))),
            encode_pre_vote(&(VOTE_3, last, false)),
            encode_transfer(&(VOTE_3, 1_u64, last)),
        ] {
            let longer = [request.expect("valid"), vec![0]].concat();
            assert!(matches!(decode(&longer), Err(Invalid::Encoding(EncodingError::Leftover))));
        }
        assert!(matches!(
            decode_response::<u64>(&[0, 7, 0]),
            Err(Invalid::Encoding(EncodingError::Leftover))
        ));
    }

    #[test]
    fn requests_for_votes_of_all_versions_are_read() {
        let last: Option<Id> = Some((2, 9));
        // Openraft 0.9 sends nothing behind the last entry, the preview of 0.10 a `bool`, and 0.10 an optional vote.
        for request in [
            encode_vote(&(VOTE_3, last)),
            encode_vote(&(VOTE_3, last, false)),
            encode_vote(&(VOTE_3, last, true)),
            encode_vote(&(VOTE_3, last, Some(VOTE_3))),
        ] {
            let Ok(Request::Vote(vote)) = decode(&request.expect("valid")) else { panic!("no vote") };
            assert_eq!(vote, (VOTE_3, last));
        }
    }

    #[test]
    fn responses_are_answers_or_reasons() {
        let answer = response(Ok::<_, String>(7_u64));
        assert_eq!(decode_response::<u64>(&answer).ok(), Some(7));
        assert!(
            matches!(decode_response::<u64>(&refuse(&"why")), Err(Invalid::Refused(why)) if why == "why")
        );
        for invalid in [&[][..], &[0], &[9, 9]] {
            assert!(decode_response::<u64>(invalid).is_err());
        }
    }
}
