//! Parses heads of requests.

use super::fields::{self, FramingHeaders, PeerHeaders};
use super::search::WholeHead;
use super::{Framing, HEADERS_MAX, HeadError};

/// The head of a request. Its texts are borrowed from the receive buffer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestHead<'a> {
    /// `GET`, `POST`, ...
    pub method: &'a str,
    /// The path without the query, as received (not percent-decoded). For a URL, which proxies send, the part
    /// after the host.
    pub path: &'a str,
    /// The n of HTTP/1.n.
    pub version_minor: u8,
    /// The headers of the protocol.
    pub headers: PeerHeaders<'a>,
    /// The body that follows; never [`Framing::UntilClose`].
    pub framing: Framing,
    /// True if the sender may send another request after the response.
    ///
    /// Only if the body was read completely: the rest of it must never be parsed as a request.
    pub keep_alive: bool,
    /// True if the sender offers to echo link heartbeats: see [`Echo`](crate::proto::stream::Echo).
    pub echoes: bool,
}

/// What a client expects of the connection, beyond the response.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RequestOptions {
    /// The client may wait for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    /// The client offers a [link](crate::manual::link).
    pub link: bool,
}

impl<'a> RequestHead<'a> {
    /// Parses a complete head.
    ///
    /// `Upgrade` is ignored, as RFC 9110 section 7.8 allows and Go does.
    ///
    /// # Errors
    /// The head is invalid. Go rejects the same heads, except for some that could be used for request
    /// smuggling: both a length and chunks, two equal lengths, and duplicate X- headers.
    pub fn parse(head: WholeHead<'a>) -> Result<Self, HeadError> {
        Self::parse_with_options(head).map(|(head, _)| head)
    }

    /// Like [`RequestHead::parse`], with what the client expects of the connection.
    pub fn parse_with_options(head: WholeHead<'a>) -> Result<(Self, RequestOptions), HeadError> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        request.parse(head.bytes())?;
        let (Some(method), Some(target), Some(version_minor)) =
            (request.method, request.path, request.version)
        else {
            return Err(HeadError::Malformed);
        };
        let (headers, fields) = fields::read(request.headers)?;
        let framing = framing_of(version_minor, &fields)?;
        // Like Go, accepts a list that contains `100-continue`, whatever its other values.
        if fields.expects_continue == Some(false) {
            return Err(HeadError::Expect);
        }
        // HTTP/1.0 clients do not know interim responses.
        let has_body = !matches!(framing, Framing::None | Framing::Length(0));
        let options = RequestOptions {
            expects_continue: fields.expects_continue.is_some() && version_minor == 1 && has_body,
            link: fields.link && version_minor == 1,
        };
        let head = Self {
            method,
            path: split_target(target)?.path,
            version_minor,
            headers,
            framing,
            keep_alive: !fields.close && (version_minor == 1 || fields.keep_alive),
            echoes: fields.echoes,
        };
        Ok((head, options))
    }
}

pub(super) struct Target<'a> {
    /// The host of a URL; `None` if the target is a path.
    pub(super) host: Option<&'a str>,
    pub(super) path: &'a str,
    /// Empty if there is none.
    pub(super) query: &'a str,
}

/// Splits a target: a path, or a URL, which every server must accept (RFC 9112 section 3.2.2). As in Go, the
/// URL's host is ignored, because there is only one listener. `*` is for OPTIONS, which peers do not send.
pub(super) fn split_target(target: &str) -> Result<Target<'_>, HeadError> {
    let (host, origin) = match after_scheme(target) {
        Some(rest) => {
            let (authority, origin) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let host = authority.rsplit('@').next().filter(|host| !host.is_empty());
            (Some(host.ok_or(HeadError::Target)?), origin)
        }
        None if target.starts_with('/') => (None, target),
        None => return Err(HeadError::Target),
    };
    let (path, query) = origin.split_once('?').unwrap_or((origin, ""));
    Ok(Target { host, path: if path.is_empty() { "/" } else { path }, query })
}

fn after_scheme(target: &str) -> Option<&str> {
    let (scheme, rest) = target.split_once("://")?;
    ["http", "https"].iter().any(|http| scheme.eq_ignore_ascii_case(http)).then_some(rest)
}

const fn framing_of(version_minor: u8, headers: &FramingHeaders) -> Result<Framing, HeadError> {
    if version_minor == 1 && !headers.host {
        return Err(HeadError::NoHost);
    }
    match (headers.chunked, headers.length) {
        (false, None) => Ok(Framing::None),
        (false, Some(length)) => Ok(Framing::Length(length)),
        // HTTP/1.0 has no chunks: a proxy may have interpreted the body differently.
        (true, _) if version_minor == 0 => Err(HeadError::BodyOnHttp10),
        (true, _) => Ok(Framing::Chunked),
    }
}

impl From<httparse::Error> for HeadError {
    fn from(error: httparse::Error) -> Self {
        match error {
            httparse::Error::TooManyHeaders => Self::TooManyHeaders,
            httparse::Error::Version => Self::HttpVersion,
            _ => Self::Malformed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::HeadSearch;
    use super::*;

    fn parse(wire: &str) -> Result<RequestHead<'_>, HeadError> {
        let head = HeadSearch::request().find(wire.as_bytes())?.expect("a whole head");
        RequestHead::parse(head)
    }

    fn with(headers: &str) -> Result<Framing, HeadError> {
        parse(&format!("POST /raft HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n")).map(|head| head.framing)
    }

    /// "Requests byte for byte" in [the protocol](crate::manual::protocol).
    #[test]
    fn the_request_of_a_go_member_is_parsed() {
        let head = parse(
            "GET /raft/stream/message/1?x=y HTTP/1.1\r\nHost: 127.0.0.1:45471\r\n\
             User-Agent: Go-http-client/1.1\r\nX-Etcd-Cluster-Id: 1a2b\r\nX-Min-Cluster-Version: 3.0.0\r\n\
             X-Peerurls: http://10.0.0.1:2380,http://10.0.0.2:2380\r\nx-raft-to: 2\r\nX-SERVER-FROM:1 \r\n\
             X-Server-Version: 3.4.23\r\nAccept-Encoding: gzip\r\n\r\n",
        )
        .expect("valid");
        let headers = PeerHeaders {
            server_from: Some("1"),
            server_version: Some("3.4.23"),
            min_cluster_version: Some("3.0.0"),
            cluster_id: Some("1a2b"),
            peer_urls: Some("http://10.0.0.1:2380,http://10.0.0.2:2380"),
            raft_to: Some("2"),
            content_type: None,
            snapshot: None,
            snapshot_offset: None,
        };
        let path = "/raft/stream/message/1";
        let framing = Framing::None;
        assert_eq!(
            head,
            RequestHead {
                method: "GET",
                path,
                version_minor: 1,
                headers,
                framing,
                keep_alive: true,
                echoes: false
            }
        );
    }

    #[test]
    fn a_body_has_one_framing() {
        assert_eq!(with("Content-Length: 30"), Ok(Framing::Length(30)));
        assert_eq!(with("Content-Length: 0"), Ok(Framing::Length(0)));
        assert_eq!(with("Transfer-Encoding: chunked"), Ok(Framing::Chunked));
        assert_eq!(with("Accept: */*"), Ok(Framing::None));
    }

    /// Each row is from a security advisory for an HTTP server.
    #[test]
    fn request_smuggling_is_rejected() {
        let cases = [
            ("Content-Length: 3\r\nTransfer-Encoding: chunked", HeadError::LengthAndChunked),
            ("Transfer-Encoding: chunked\r\nContent-Length: 3", HeadError::LengthAndChunked),
            ("Content-Length: 3\r\nContent-Length: 3", HeadError::ContentLength),
            ("Content-Length: 3\r\ncontent-length: 4", HeadError::ContentLength),
            ("Content-Length: 3, 3", HeadError::ContentLength),
            ("Content-Length: +3", HeadError::ContentLength),
            ("Content-Length: -3", HeadError::ContentLength),
            ("Content-Length: 0x3", HeadError::ContentLength),
            ("Content-Length: 3 3", HeadError::ContentLength),
            ("Content-Length:", HeadError::ContentLength),
            ("Content-Length: 18446744073709551616", HeadError::ContentLength),
            ("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked", HeadError::TransferEncoding),
            ("Transfer-Encoding: gzip, chunked", HeadError::TransferEncoding),
            ("Transfer-Encoding: chunked, identity", HeadError::TransferEncoding),
            ("Transfer-Encoding: identity", HeadError::TransferEncoding),
            ("Transfer-Encoding: xchunked", HeadError::TransferEncoding),
            ("Transfer-Encoding: Chunked", HeadError::TransferEncoding),
            ("Transfer-Encoding: \"chunked\"", HeadError::TransferEncoding),
            ("Transfer-Encoding: chunked;q=1", HeadError::TransferEncoding),
            ("Transfer-Encoding: \u{b}chunked", HeadError::Malformed),
            ("Transfer-Encoding : chunked", HeadError::Malformed),
            ("Transfer-Encoding\t: chunked", HeadError::Malformed),
            ("Content-Length : 3", HeadError::Malformed),
            ("Transfer-\u{e9}ncoding: chunked", HeadError::Malformed),
            (": x", HeadError::Malformed),
            ("no colon", HeadError::Malformed),
            ("Trailer: X", HeadError::Trailers),
            ("Host: b", HeadError::DuplicateHeader),
            ("X-Raft-To: 1\r\nX-Raft-To: 2", HeadError::DuplicateHeader),
            ("X-Raft-To: \u{e9}", HeadError::NotAscii),
        ];
        for (headers, want) in cases {
            assert_eq!(with(headers), Err(want), "{headers:?}");
        }
    }

    /// As Go's server handles them.
    #[test]
    fn http_1_0_allows_known_lengths_and_requested_keep_alive() {
        let head = |headers: &str| {
            parse(&format!("POST / HTTP/1.0\r\n{headers}\r\n")).map(|head| (head.framing, head.keep_alive))
        };
        assert_eq!(head(""), Ok((Framing::None, false)));
        assert_eq!(head("Content-Length: 7\r\n"), Ok((Framing::Length(7), false)));
        assert_eq!(head("Connection: x, Keep-Alive\r\n"), Ok((Framing::None, true)));
        assert_eq!(head("Connection: keep-alive\r\nConnection: close\r\n"), Ok((Framing::None, false)));
        assert_eq!(head("Transfer-Encoding: chunked\r\n"), Err(HeadError::BodyOnHttp10));
        let both = "Content-Length: 7\r\nTransfer-Encoding: chunked\r\n";
        assert_eq!(head(both), Err(HeadError::LengthAndChunked));
    }

    #[test]
    fn an_upgrade_is_ignored() {
        let offer = "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\nContent-Length: 3";
        assert_eq!(with(offer), Ok(Framing::Length(3)));
    }

    /// As Go's server handles them.
    #[test]
    fn only_the_expectation_to_continue_is_accepted() {
        let expects = |minor: u8, headers: &str| {
            let wire = format!("POST / HTTP/1.{minor}\r\nHost: a\r\n{headers}\r\n\r\n");
            let head = HeadSearch::request().find(wire.as_bytes())?.expect("a whole head");
            RequestHead::parse_with_options(head).map(|(_, options)| options.expects_continue)
        };
        for value in ["100-continue", "100-Continue", " \t100-CONTINUE ", "x=y , 100-continue"] {
            let headers = format!("eXPECT:{value}\r\nContent-Length: 2");
            assert_eq!(expects(1, &headers), Ok(true), "{value:?}");
            assert_eq!(expects(0, &headers), Ok(false), "HTTP/1.0 has no interim answers");
        }
        assert_eq!(expects(1, "Expect: 100-continue\r\nTransfer-Encoding: chunked"), Ok(true));
        assert_eq!(expects(1, "Expect: 100-continue\r\nContent-Length: 0"), Ok(false));
        assert_eq!(expects(1, "Expect: 100-continue"), Ok(false));
        assert_eq!(expects(1, "Expect:\r\nContent-Length: 2"), Ok(false));
        for value in ["x", "100-continued", "100", "\"100-continue\""] {
            let headers = format!("Expect: {value}\r\nContent-Length: 2");
            assert_eq!(expects(1, &headers), Err(HeadError::Expect), "{value:?}");
        }
        let smuggles = "Expect: x\r\nContent-Length: 2\r\nTransfer-Encoding: chunked";
        assert_eq!(expects(1, smuggles), Err(HeadError::LengthAndChunked));
    }

    #[test]
    fn a_url_with_any_host_is_a_valid_target() {
        for (target, path) in [
            ("http://a/raft", "/raft"),
            ("HTTPS://user@other:1/raft?x=http://b/c", "/raft"),
            ("http://[::1]:2380/", "/"),
            ("http://a", "/"),
            ("http://a?x", "/"),
            ("/http://a/b", "/http://a/b"),
        ] {
            let wire = format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n");
            assert_eq!(parse(&wire).map(|head| head.path), Ok(path), "{target}");
        }
    }

    #[test]
    fn only_paths_of_http_1_are_served() {
        for target in ["http:///raft", "http://", "http:/raft", "ftp://a/raft", "*", "a:1", "?x", "a/b"] {
            let wire = format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n");
            assert_eq!(parse(&wire), Err(HeadError::Target), "{target}");
        }
        assert_eq!(parse("PRI * HTTP/2.0\r\n\r\n"), Err(HeadError::HttpVersion));
        assert_eq!(parse("GET / HTTP/1.1\r\n\r\n"), Err(HeadError::NoHost));
        assert_eq!(parse("GET  / HTTP/1.1\r\nHost: a\r\n\r\n"), Err(HeadError::Malformed));
    }

    #[test]
    fn keep_alive_depends_on_the_connection_header() {
        let keep_alive = |value: &str| {
            let wire = format!("GET / HTTP/1.1\r\nHost: a\r\nConnection: {value}\r\n\r\n");
            parse(&wire).expect("valid").keep_alive
        };
        assert!(keep_alive("keep-alive"));
        assert!(!keep_alive("x, Close"));
    }

    #[test]
    fn the_number_of_headers_is_limited() {
        let headers = |count: usize| with(&vec!["A: b"; count].join("\r\n"));
        assert_eq!(headers(HEADERS_MAX - 1), Ok(Framing::None), "including Host");
        assert_eq!(headers(HEADERS_MAX), Err(HeadError::TooManyHeaders));
    }
}
