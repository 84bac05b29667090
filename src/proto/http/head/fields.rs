//! Parses the headers that we use.

use httparse::Header;

use super::{HeadError, name};
use crate::proto::link::LINK_OPTION;
use crate::proto::stream::CONNECTION_OPTION;

/// The headers that members exchange ("Request headers" and "Response headers" in [the protocol](crate::manual::protocol)), as received.
///
/// Ids and versions remain texts: `cluster_id` and `raft_to` are compared as strings, and a missing value
/// must be distinguished from an invalid one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PeerHeaders<'a> {
    /// `X-Server-From`: the id of the sender.
    pub server_from: Option<&'a str>,
    /// `X-Server-Version`: the sender's release.
    pub server_version: Option<&'a str>,
    /// `X-Min-Cluster-Version`: the oldest release that the sender is compatible with.
    pub min_cluster_version: Option<&'a str>,
    /// `X-Etcd-Cluster-ID`.
    pub cluster_id: Option<&'a str>,
    /// `X-PeerURLs`: the sender's URLs, separated by `,`.
    pub peer_urls: Option<&'a str>,
    /// `X-Raft-To`: the id of the intended receiver.
    pub raft_to: Option<&'a str>,
    /// `Content-Type`.
    pub content_type: Option<&'a str>,
    /// `X-Raftring-Snapshot`: identifies the snapshot.
    pub snapshot: Option<&'a str>,
    /// `X-Raftring-Snapshot-Offset`: how much of it was received.
    pub snapshot_offset: Option<&'a str>,
}

/// The headers that determine where a message ends, in any order.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FramingHeaders {
    pub(super) length: Option<u64>,
    pub(super) chunked: bool,
    pub(super) host: bool,
    pub(super) close: bool,
    /// Needed only in HTTP/1.0.
    pub(super) keep_alive: bool,
    pub(super) echoes: bool,
    pub(super) link: bool,
    /// `None` without `Expect`; true if it has `100-continue`, possibly among other values.
    pub(super) expects_continue: Option<bool>,
    /// `Content-Encoding` other than `identity`.
    pub(super) encoded: bool,
}

/// Duplicates are an error, because two implementations could use different ones.
pub(super) fn read<'a>(headers: &[Header<'a>]) -> Result<(PeerHeaders<'a>, FramingHeaders), HeadError> {
    let mut peer = PeerHeaders::default();
    let mut slots = [
        (name::X_SERVER_FROM, &mut peer.server_from),
        (name::X_SERVER_VERSION, &mut peer.server_version),
        (name::X_MIN_CLUSTER_VERSION, &mut peer.min_cluster_version),
        (name::X_ETCD_CLUSTER_ID, &mut peer.cluster_id),
        (name::X_PEER_URLS, &mut peer.peer_urls),
        (name::X_RAFT_TO, &mut peer.raft_to),
        (name::CONTENT_TYPE, &mut peer.content_type),
        (name::X_RAFTRING_SNAPSHOT, &mut peer.snapshot),
        (name::X_RAFTRING_SNAPSHOT_OFFSET, &mut peer.snapshot_offset),
    ];
    let mut framing = FramingHeaders::default();
    for header in headers {
        match slots.iter_mut().find(|(name, _)| header.name.eq_ignore_ascii_case(name)) {
            Some((_, slot)) if slot.is_some() => return Err(HeadError::DuplicateHeader),
            Some((_, slot)) => **slot = Some(ascii(header.value)?),
            None => framing.read(header)?,
        }
    }
    if framing.chunked && framing.length.is_some() {
        return Err(HeadError::LengthAndChunked);
    }
    Ok((peer, framing))
}

impl FramingHeaders {
    fn read(&mut self, header: &Header<'_>) -> Result<(), HeadError> {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        if is(name::CONTENT_LENGTH) {
            let length = parse_length(header.value).filter(|_| self.length.is_none());
            self.length = Some(length.ok_or(HeadError::ContentLength)?);
        } else if is(name::TRANSFER_ENCODING) {
            // Must match exactly: no list, no parameters, no other case. Go writes only this form.
            if self.chunked || header.value != b"chunked" {
                return Err(HeadError::TransferEncoding);
            }
            self.chunked = true;
        } else if is(name::CONNECTION) {
            self.read_connection(ascii(header.value)?);
        } else if is(name::HOST) {
            if std::mem::replace(&mut self.host, true) {
                return Err(HeadError::DuplicateHeader);
            }
        } else if is(name::CONTENT_ENCODING) {
            self.encoded |= !header.value.eq_ignore_ascii_case(b"identity");
        } else if is(name::TRAILER) {
            return Err(HeadError::Trailers);
        } else if is(name::EXPECT) {
            self.read_expect(ascii(header.value)?);
        }
        Ok(())
    }

    fn read_connection(&mut self, value: &str) {
        for token in value.split(',').map(str::trim) {
            self.close |= token.eq_ignore_ascii_case("close");
            self.keep_alive |= token.eq_ignore_ascii_case("keep-alive");
            self.echoes |= token.eq_ignore_ascii_case(CONNECTION_OPTION);
            self.link |= token.eq_ignore_ascii_case(LINK_OPTION);
        }
    }

    fn read_expect(&mut self, value: &str) {
        for expectation in value.split(',').map(str::trim).filter(|expectation| !expectation.is_empty()) {
            let is_continue = expectation.eq_ignore_ascii_case("100-continue");
            *self.expects_continue.get_or_insert(false) |= is_continue;
        }
    }
}

/// Accepts only digits: no sign, no list, no overflow.
fn parse_length(value: &[u8]) -> Option<u64> {
    if !value.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(value).ok()?.parse().ok()
}

fn ascii(value: &[u8]) -> Result<&str, HeadError> {
    std::str::from_utf8(value).ok().filter(|text| text.is_ascii()).ok_or(HeadError::NotAscii)
}
