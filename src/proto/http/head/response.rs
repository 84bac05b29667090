//! Parses heads of responses.

use super::fields::{self, FramingHeaders, PeerHeaders};
use super::search::{HeadSearch, WholeHead};
use super::{Framing, HEADERS_MAX, HeadError};

/// The head of a response. Its texts are borrowed from the receive buffer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ResponseHead<'a> {
    /// The status, 200 to 999.
    pub status: u16,
    /// The n of HTTP/1.n.
    pub version_minor: u8,
    /// The headers of the protocol.
    pub headers: PeerHeaders<'a>,
    /// The body that follows: any of the three framings of "Versions and body framing" in [the protocol](crate::manual::protocol), or none.
    pub framing: Framing,
    /// True if the connection can be reused after the body was read completely.
    pub keep_alive: bool,
    /// True if the sender wants its link heartbeats echoed: see [`Echo`](crate::proto::stream::Echo).
    pub echoes: bool,
}

/// The server's response to the offer of a [link](crate::manual::link).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LinkAnswer {
    /// The offer was ignored: the response starts an etcd stream.
    Stream,
    /// Frames follow the head in both directions.
    Confirmed,
    /// A proxy has passed the offer and the confirmation on, but will not pass on what the client sends now.
    Proxied,
}

impl<'a> ResponseHead<'a> {
    /// True for a valid interim response (1xx except 101). It has no body, and the final response follows.
    pub fn is_interim(head: WholeHead<'_>) -> bool {
        // Fast path: most heads have a final status and are parsed later.
        let may_be = head.bytes().get(STATUS_AT) == Some(&b'1');
        may_be && ResponseHead::parse(head) == Err(HeadError::InterimStatus)
    }

    /// Whether `bytes` contains the beginning of a final response, or of invalid data, after any interim
    /// responses.
    pub fn has_begun(mut bytes: &[u8]) -> bool {
        loop {
            match HeadSearch::response().find(bytes) {
                Ok(Some(head)) if ResponseHead::is_interim(head) => bytes = &bytes[head.len()..],
                Ok(None) => return bytes.get(STATUS_AT).is_some_and(|&digit| digit != b'1'),
                Ok(Some(_)) | Err(_) => return true,
            }
        }
    }

    /// Parses a complete head.
    ///
    /// # Errors
    /// The head is invalid, or [`HeadError::InterimStatus`] if the final response follows.
    pub fn parse(head: WholeHead<'a>) -> Result<Self, HeadError> {
        Self::parse_link_answer(head).map(|(head, _)| head)
    }

    /// Like [`ResponseHead::parse`], for a request that has offered a [link](crate::manual::link).
    pub fn parse_link_answer(head: WholeHead<'a>) -> Result<(Self, LinkAnswer), HeadError> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        response.parse(head.bytes())?;
        let (Some(status), Some(version_minor)) = (response.code, response.version) else {
            return Err(HeadError::Malformed);
        };
        let (headers, fields) = fields::read(response.headers)?;
        let framing = framing_of(status, version_minor, &fields)?;
        let keep_alive = version_minor == 1 && !fields.close && framing != Framing::UntilClose;
        let head = Self { status, version_minor, headers, framing, keep_alive, echoes: fields.echoes };
        // A server that confirms says nothing else about the connection or the end of the response.
        let answer = match fields.link {
            false => LinkAnswer::Stream,
            true if framing == Framing::UntilClose && !fields.close => LinkAnswer::Confirmed,
            true => LinkAnswer::Proxied,
        };
        Ok((head, answer))
    }
}

const STATUS_AT: usize = "HTTP/1.1 ".len();

/// `Upgrade` in a response is only an offer, which some proxies add always: it is ignored.
const fn framing_of(status: u16, version_minor: u8, fields: &FramingHeaders) -> Result<Framing, HeadError> {
    let framing = match (fields.chunked, fields.length) {
        (true, _) if version_minor == 0 => return Err(HeadError::TransferEncoding),
        (true, _) => Framing::Chunked,
        (false, Some(length)) => Framing::Length(length),
        (false, None) => Framing::UntilClose,
    };
    match (status, framing) {
        (101, _) => Err(HeadError::Upgrade),
        (..=199, Framing::UntilClose | Framing::Length(0)) => Err(HeadError::InterimStatus),
        (..=199, _) => Err(HeadError::BodyNotAllowed),
        (204 | 304, Framing::UntilClose | Framing::Length(0)) => Ok(Framing::None),
        (204 | 304, _) => Err(HeadError::BodyNotAllowed),
        // As in Go, requests offer gzip, but no raft server compresses.
        _ if fields.encoded => Err(HeadError::ContentEncoding),
        (_, framing) => Ok(framing),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(wire: &str) -> Result<ResponseHead<'_>, HeadError> {
        let head = HeadSearch::response().find(wire.as_bytes())?.expect("a whole head");
        ResponseHead::parse(head)
    }

    fn framing(line: &str, headers: &str) -> Result<(Framing, bool), HeadError> {
        parse(&format!("{line}\r\nDate: x\r\n{headers}\r\n")).map(|head| (head.framing, head.keep_alive))
    }

    /// "Stream handshake: the server's checks" in [the protocol](crate::manual::protocol).
    #[test]
    fn the_response_of_a_go_member_is_parsed() {
        let head = parse(
            "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Server-Version: 3.4.23\r\n\
             Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nTransfer-Encoding: chunked\r\n\r\n",
        )
        .expect("valid");
        assert_eq!((head.status, head.version_minor, head.framing), (200, 1, Framing::Chunked));
        assert_eq!(head.headers.cluster_id, Some("1a2b"));
        assert_eq!(head.headers.server_version, Some("3.4.23"));
    }

    /// "Versions and body framing" in [the protocol](crate::manual::protocol).
    #[test]
    fn a_body_is_chunked_or_has_a_length_or_ends_with_the_connection() {
        let ok = "HTTP/1.1 200 OK";
        assert_eq!(framing(ok, "Transfer-Encoding: chunked\r\n"), Ok((Framing::Chunked, true)));
        assert_eq!(framing(ok, "Content-Length: 5\r\n"), Ok((Framing::Length(5), true)));
        assert_eq!(
            framing(ok, "Content-Length: 5\r\nConnection: close\r\n"),
            Ok((Framing::Length(5), false))
        );
        assert_eq!(framing(ok, ""), Ok((Framing::UntilClose, false)));
        assert_eq!(framing("HTTP/1.0 200 OK", ""), Ok((Framing::UntilClose, false)));
        assert_eq!(framing("HTTP/1.1 204 No Content", ""), Ok((Framing::None, true)));
        assert_eq!(framing("HTTP/1.1 204", "Upgrade: h2,h2c\r\n"), Ok((Framing::None, true)));
    }

    #[test]
    fn a_link_is_confirmed_only_by_a_response_without_an_end() {
        let answer = |headers: &str| {
            let wire = format!("HTTP/1.1 200 OK\r\n{headers}\r\n");
            let head = HeadSearch::response().find(wire.as_bytes()).expect("sound").expect("whole");
            ResponseHead::parse_link_answer(head).expect("valid").1
        };
        assert_eq!(answer("Transfer-Encoding: chunked\r\n"), LinkAnswer::Stream);
        assert_eq!(answer("Connection: raftring-link\r\n"), LinkAnswer::Confirmed);
        for proxied in ["connection: close\r\n", "transfer-encoding: chunked\r\n", "content-length: 9\r\n"] {
            assert_eq!(answer(&format!("connection: raftring-link\r\n{proxied}")), LinkAnswer::Proxied);
        }
    }

    #[test]
    fn interim_and_final_responses_are_distinguished() {
        let is_interim = |line: &str| {
            let wire = format!("{line}\r\nLink: </a>\r\n\r\n");
            let head = HeadSearch::response().find(wire.as_bytes()).expect("sound").expect("whole");
            ResponseHead::is_interim(head)
        };
        assert!(
            ["100 Continue", "102 x", "103 Early Hints", "199"]
                .iter()
                .all(|status| is_interim(&format!("HTTP/1.1 {status}")))
        );
        assert!(["HTTP/1.1 101 x", "HTTP/1.1 200 OK", "HTTP/1.1 10 x"].iter().all(|line| !is_interim(line)));
        assert_eq!(framing("HTTP/1.1 100 Continue", ""), Err(HeadError::InterimStatus));
    }

    #[test]
    fn a_final_response_follows_interim_ones() {
        let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
        for interim in [String::new(), hints.to_owned(), format!("HTTP/1.1 100 Continue\r\n\r\n{hints}")] {
            assert!((0..=interim.len()).all(|len| !ResponseHead::has_begun(&interim.as_bytes()[..len])));
            for answer in ["HTTP/1.1 2", "HTTP/1.1 204 No Content\r\n\r\n", "HTTP/1.1 101 x\r\n\r\n", "\x16"]
            {
                assert!(ResponseHead::has_begun(format!("{interim}{answer}").as_bytes()), "{answer:?}");
            }
        }
    }

    #[test]
    fn ambiguous_responses_are_rejected() {
        let ok = "HTTP/1.1 200 OK";
        let both = "Transfer-Encoding: chunked\r\nContent-Length: 5\r\n";
        assert_eq!(framing(ok, both), Err(HeadError::LengthAndChunked));
        assert_eq!(
            framing("HTTP/1.0 200 OK", "Transfer-Encoding: chunked\r\n"),
            Err(HeadError::TransferEncoding)
        );
        assert_eq!(framing("HTTP/1.1 204 x", "Content-Length: 5\r\n"), Err(HeadError::BodyNotAllowed));
        assert_eq!(framing("HTTP/1.1 101 x", ""), Err(HeadError::Upgrade));
        assert_eq!(framing("HTTP/1.1 103 x", "Content-Length: 5\r\n"), Err(HeadError::BodyNotAllowed));
        assert_eq!(framing(ok, "Content-Encoding: gzip\r\n"), Err(HeadError::ContentEncoding));
        assert_eq!(framing("HTTP/2.0 200 OK", ""), Err(HeadError::HttpVersion));
        assert_eq!(framing("HTTP/1.1 2000 OK", ""), Err(HeadError::Malformed));
    }
}
