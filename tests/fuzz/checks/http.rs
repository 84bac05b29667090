//! Checks of the HTTP parser for the fuzz targets and for `http_properties`. Each function takes any bytes and panics if
//! a property is violated.
#![allow(dead_code, unreachable_pub, reason = "each target uses only some of it")]

use raftring::proto::handshake::{
    Accepted, Identity, Membership, RefusedRequest, accept, judge, write_refused,
};
use raftring::proto::http::body::{BodyDecoder, BodyState, Marks};
use raftring::proto::http::head::{Framing, HeadError, HeadSearch, RequestHead, ResponseHead, WholeHead};
use raftring::proto::version::Versions;
use raftring::{ClusterId, MemberId};

/// `data`: one byte of parameters (lowest bit: parse a response; other bits: bytes per read), then the wire
/// data.
///
/// Properties: a head gives the same result however it is split, and every error response has a head that we
/// would accept.
pub fn head(data: &[u8]) {
    let Some((&control, wire)) = data.split_first() else {
        return;
    };
    let step = usize::from(control >> 1).max(1);
    let search = if control & 1 == 1 { HeadSearch::response() } else { HeadSearch::request() };
    let whole = search.clone().find(wire);
    let split = find_split(search, wire, step);
    assert_eq!(whole.map(|head| head.map(WholeHead::len)), split, "split every {step} bytes");
    match (whole, control & 1 == 1) {
        (Ok(Some(found)), true) => head_response(found, &wire[found.len()..]),
        (Ok(Some(found)), false) => head_request(found),
        (Ok(None), _) => {}
        (Err(error), _) => head_refused(&RefusedRequest::bad_head(error)),
    }
}

fn find_split(mut search: HeadSearch, wire: &[u8], step: usize) -> Result<Option<usize>, HeadError> {
    for end in (step..wire.len()).step_by(step).chain([wire.len()]) {
        if let Some(head) = search.find(&wire[..end])? {
            return Ok(Some(head.len()));
        }
    }
    Ok(None)
}

fn head_request(found: WholeHead<'_>) {
    let head = match RequestHead::parse(found) {
        Ok(head) => head,
        Err(error) => return head_refused(&RefusedRequest::bad_head(error)),
    };
    assert!(head.path.starts_with('/'));
    assert!(head.version_minor == 1 || head.framing != Framing::Chunked);
    assert_ne!(head.framing, Framing::UntilClose);
    match accept(&head, &identity(), &Members) {
        Ok(Accepted::Stream { peer, .. }) => assert_eq!(head.headers.raft_to, Some("1"), "{peer}"),
        Ok(_) => {}
        Err(refused) => head_refused(&refused),
    }
}

fn head_refused(refused: &RefusedRequest) {
    let mut out = Vec::new();
    write_refused(&mut out, refused, &identity(), 784_111_777);
    assert_eq!(out.is_empty(), refused.refusal.is_silent());
    if out.is_empty() {
        return;
    }
    let found = HeadSearch::response().find(&out).expect("acceptable").expect("whole");
    let head = ResponseHead::parse(found).expect("our own response");
    let body = out.len() - found.len();
    assert_eq!((head.status, head.keep_alive), (refused.refusal.status(), false));
    assert_eq!(head.framing, Framing::Length(body as u64));
}

fn head_response(found: WholeHead<'_>, body: &[u8]) {
    let Ok(head) = ResponseHead::parse(found) else {
        return;
    };
    match judge(&head, body, &identity()) {
        Ok(_) => assert_eq!(head.status, 200),
        Err(refusal) => {
            let text = refusal.to_string();
            assert!(text.bytes().all(|b| matches!(b, b' '..=b'~')), "fit for a log: {text:?}");
            assert!(!refusal.reports_removed() || head.status == 410);
        }
    }
}

fn identity() -> Identity {
    let versions = Versions::default();
    Identity { member: MemberId(1), cluster: ClusterId(0x1a2b), versions, peer_urls: None, echoes: true }
}

struct Members;

impl Membership for Members {
    fn is_id_removed(&self, id: MemberId) -> bool {
        id.0 % 4 == 3
    }

    fn is_known_peer(&self, id: MemberId) -> bool {
        id.0.is_multiple_of(2)
    }
}

/// `data`: bytes per read, bytes that the codec consumes after each read, then the wire data.
///
/// Properties: the payload and the end are the same as from [`chunked_reference`], the marks stay in order,
/// and no byte is moved twice.
pub fn chunked(data: &[u8]) {
    let [read, consume, wire @ ..] = data else {
        return;
    };
    let (payload, end) = chunked_in_place(wire, usize::from(*read).max(1), usize::from(*consume));
    assert_eq!((payload, end), chunked_reference(wire));
}

/// State of a chunked body; the number is the count of bytes after its end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ChunkedEnd {
    /// The body continues.
    Open,
    /// The last chunk was received.
    Ended(usize),
    /// Invalid framing.
    Wrong,
}

/// Decodes with the real decoder, `read` bytes at a time, while a codec consumes `consume` bytes after each
/// read.
#[must_use]
pub fn chunked_in_place(wire: &[u8], read: usize, consume: usize) -> (Vec<u8>, ChunkedEnd) {
    let mut decoder = BodyDecoder::new(Framing::Chunked);
    let (mut buf, mut marks, mut payload) = (vec![0; wire.len()], Marks::default(), Vec::new());
    let mut received = 0;
    let end = loop {
        let count = read.min(wire.len() - received);
        buf[marks.filled..marks.filled + count].copy_from_slice(&wire[received..received + count]);
        marks.filled += count;
        received += count;
        let result = decoder.advance(&mut buf, &mut marks);
        assert!(marks.are_sound(buf.len()), "{marks:?}");
        match result {
            Err(_) => break ChunkedEnd::Wrong,
            Ok(BodyState::Ended) => {
                break ChunkedEnd::Ended(marks.filled - marks.raw + wire.len() - received);
            }
            Ok(BodyState::Open) => assert_eq!((marks.raw, marks.filled), (marks.end, marks.end)),
        }
        if received == wire.len() {
            break ChunkedEnd::Open;
        }
        let consumed = consume.min(marks.end - marks.start);
        payload.extend_from_slice(&buf[marks.start..marks.start + consumed]);
        marks.start += consumed;
    };
    payload.extend_from_slice(&buf[marks.start..marks.end]);
    assert!(decoder.moved_bytes() <= payload.len() as u64, "a byte moves at most once");
    (payload, end)
}

/// A simple reference decoder: works on all data at once, copies, and uses Go's arithmetic.
#[must_use]
pub fn chunked_reference(wire: &[u8]) -> (Vec<u8>, ChunkedEnd) {
    let (mut rest, mut payload, mut excess) = (wire, Vec::new(), 0_i64);
    loop {
        let digits = rest.iter().take_while(|&&byte| byte != b'\r').count();
        // Seventeen digits do not overflow, and are already too many.
        let value = rest[..digits.min(17)]
            .iter()
            .try_fold(0_u128, |value, &byte| Some(value * 16 + u128::from(char::from(byte).to_digit(16)?)));
        let Some(value) = value.filter(|&value| digits <= 16 && value <= 1 << 40) else {
            return (payload, ChunkedEnd::Wrong);
        };
        if digits == 0 && !rest.is_empty() {
            return (payload, ChunkedEnd::Wrong);
        }
        rest = match skip_crlf(&rest[digits..]) {
            Ok(rest) => rest,
            Err(end) => return (payload, end),
        };
        // Go counts the header line with its CRLF, and the CRLF after the data.
        excess = (excess + digits as i64 + 4 - (16 + 2 * value as i64)).max(0);
        if excess > 16 * 1024 {
            return (payload, ChunkedEnd::Wrong);
        }
        let data = rest.len().min(value as usize);
        payload.extend_from_slice(&rest[..data]);
        if data < value as usize {
            return (payload, ChunkedEnd::Open);
        }
        rest = match skip_crlf(&rest[data..]) {
            Ok(rest) if value == 0 => return (payload, ChunkedEnd::Ended(rest.len())),
            Ok(rest) => rest,
            Err(end) => return (payload, end),
        };
    }
}

fn skip_crlf(rest: &[u8]) -> Result<&[u8], ChunkedEnd> {
    match rest {
        [b'\r', b'\n', rest @ ..] => Ok(rest),
        [] | [b'\r'] => Err(ChunkedEnd::Open),
        _ => Err(ChunkedEnd::Wrong),
    }
}
