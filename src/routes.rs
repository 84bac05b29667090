//! The application's HTTP paths on the transport's listener, such as `/version`, `/members` and metrics
//! ("Other endpoints on the peer URL" in [the protocol](crate::manual::protocol)). Paths that begin with `/raft` belong to the
//! transport.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use thiserror::Error;

/// A process posts its question to a seed at this path.
pub(crate) const QUESTION_PATH: &str = "/raft/question";
pub(crate) const QUESTION_BYTES_MAX: usize = 16 << 10;

/// Serves the application's HTTP paths on the transport's listener: `Config::routes`.
///
/// Any closure that takes a [`Request`] and a [`Reply`] implements it.
pub trait Routes: Send + Sync + 'static {
    /// Handles a request for a path that is not the transport's. The client is not authenticated.
    ///
    /// It is called on a core and must not block. To respond later, move `reply` to another thread. The
    /// client gets status 503 if there is no response within `Config::route_timeout`, and 500 if `reply` is
    /// dropped. A panic closes the connection.
    fn serve(&self, request: Request, reply: Reply);
}

impl fmt::Debug for dyn Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Routes")
    }
}

impl<F: Fn(Request, Reply) + Send + Sync + 'static> Routes for F {
    fn serve(&self, request: Request, reply: Reply) {
        self(request, reply);
    }
}

/// A request for one of the application's paths. Its head has at most 8 KiB and 32 headers, its body at most
/// `Config::route_body_bytes_max` bytes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Request {
    /// `GET`, `POST`, ...
    pub method: String,
    /// The path without the query, not percent-decoded.
    pub path: String,
    /// The text after the `?`, not percent-decoded; empty if there is none.
    pub query: String,
    /// All headers whose value is text, in their order.
    pub headers: Vec<(String, String)>,
    /// The body, without its transfer encoding.
    pub body: Bytes,
    /// The address of the client; `0.0.0.0:0` for a unix socket.
    pub from: SocketAddr,
    /// The common name in the client's certificate, if it has presented one.
    pub common_name: Option<String>,
    /// True if the client's certificate is [read-only](crate::Tls). The method is then GET or HEAD.
    pub is_read_only: bool,
}

impl Request {
    /// Returns the first header of this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

/// The application's response to a [`Request`]. The transport adds `Date`, `Content-Length` and `Connection`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Answer {
    status: u16,
    headers: Vec<(String, String)>,
    body: Bytes,
}

/// An [`Answer`] is invalid.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum BadAnswer {
    /// The status is outside of 200 to 599.
    #[error("{0} is not a valid status: give 200 to 599")]
    Status(u16),
    /// The name of the header is not a token, or the transport sets this header itself.
    #[error("\"{0}\" is not allowed as a response header")]
    HeaderName(String),
    /// The value of the header is not visible ASCII and spaces. A line feed would begin another header.
    #[error("the value of {0} must be one line of visible ASCII and spaces")]
    HeaderValue(String),
    /// There are more than 32 headers.
    #[error("a response has at most {ANSWER_HEADERS_MAX} headers")]
    TooManyHeaders,
}

/// The limit for headers of one [`Answer`], the same as for a request.
const ANSWER_HEADERS_MAX: usize = 32;

/// Headers that the transport sets.
const OWN_HEADERS: [&str; 7] =
    ["connection", "content-length", "date", "keep-alive", "trailer", "transfer-encoding", "upgrade"];

impl Answer {
    /// Creates a response with this status, `Content-Type` and body.
    ///
    /// # Errors
    /// [`BadAnswer::Status`], or [`BadAnswer::HeaderValue`] for the content type.
    pub fn new(status: u16, content_type: &str, body: impl Into<Bytes>) -> Result<Self, BadAnswer> {
        if !(200..=599).contains(&status) {
            return Err(BadAnswer::Status(status));
        }
        Self { status, headers: Vec::new(), body: body.into() }.header("Content-Type", content_type)
    }

    /// Creates a response with status 200 and plain text.
    #[must_use]
    pub fn text(body: impl Into<Bytes>) -> Self {
        Self::ok("text/plain; charset=utf-8", body.into())
    }

    /// Creates a response with status 200 and JSON.
    #[must_use]
    pub fn json(body: impl Into<Bytes>) -> Self {
        Self::ok("application/json", body.into())
    }

    /// Creates a response with status 200 and any bytes.
    #[must_use]
    pub fn bytes(body: impl Into<Bytes>) -> Self {
        Self::ok("application/octet-stream", body.into())
    }

    /// Creates a response with status 404 and the text of Go's `http.NotFound`.
    #[must_use]
    pub fn not_found() -> Self {
        Self { status: 404, ..Self::text(Bytes::from_static(b"404 page not found\n")) }
    }

    /// Creates a response with status 405, which names the one method that is allowed.
    #[must_use]
    pub fn method_not_allowed(allow: &'static str) -> Self {
        let body = Bytes::from_static(b"Method Not Allowed\n");
        let mut answer = Self { status: 405, ..Self::text(body) };
        answer.headers.push(("Allow".to_owned(), allow.to_owned()));
        answer
    }

    /// Creates etcd's response to `GET /version` ("`/version`" in [the protocol](crate::manual::protocol)).
    ///
    /// `server` is a full release such as `3.4.23`. `cluster` is the version that the leader has decided on,
    /// such as `3.4.0`, or `not_decided`. `Config::routes` says why members need this response.
    #[must_use]
    pub fn version(request: &Request, server: &str, cluster: &str) -> Self {
        if request.method != "GET" {
            return Self::method_not_allowed("GET");
        }
        let (server, cluster) = (serde_json::Value::from(server), serde_json::Value::from(cluster));
        Self::json(format!("{{\"etcdserver\":{server},\"etcdcluster\":{cluster}}}"))
    }

    fn ok(content_type: &str, body: Bytes) -> Self {
        Self { status: 200, headers: vec![("Content-Type".to_owned(), content_type.to_owned())], body }
    }

    /// Adds a header.
    ///
    /// # Errors
    /// If the name or value is invalid, or there are too many headers.
    pub fn header(mut self, name: &str, value: &str) -> Result<Self, BadAnswer> {
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let is_own = OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own));
        if name.is_empty() || !name.bytes().all(is_token) || is_own {
            return Err(BadAnswer::HeaderName(name.escape_debug().collect()));
        }
        if !value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
            return Err(BadAnswer::HeaderValue(name.to_owned()));
        }
        if self.headers.len() == ANSWER_HEADERS_MAX {
            return Err(BadAnswer::TooManyHeaders);
        }
        self.headers.push((name.to_owned(), value.to_owned()));
        Ok(self)
    }

    /// Returns the status.
    #[must_use]
    pub const fn status(&self) -> u16 {
        self.status
    }

    /// Returns the headers, in their order.
    #[must_use]
    pub fn headers(&self) -> &[(String, String)] {
        &self.headers
    }

    /// Returns the body.
    #[must_use]
    pub const fn body(&self) -> &Bytes {
        &self.body
    }
}

/// Sends the [`Answer`] to one [`Request`], from any thread. Dropping it responds with status 500.
#[must_use = "a reply that is dropped answers 500"]
pub struct Reply(Box<dyn FnOnce(Answer) + Send>);

impl Reply {
    /// `complete` is called on any thread, or dropped if there is no response.
    pub(crate) fn new(complete: impl FnOnce(Answer) + Send + 'static) -> Self {
        Self(Box::new(complete))
    }

    /// Sends the response. It is discarded if the connection is closed or the time limit has passed.
    pub fn answer(self, answer: Answer) {
        (self.0)(answer);
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str) -> Request {
        Request {
            common_name: None,
            is_read_only: false,
            method: method.to_owned(),
            path: "/version".to_owned(),
            query: String::new(),
            headers: vec![("X-A".to_owned(), "1".to_owned()), ("x-a".to_owned(), "2".to_owned())],
            body: Bytes::new(),
            from: ([127, 0, 0, 1], 1).into(),
        }
    }

    #[test]
    fn no_header_can_become_two_or_end_the_answer_early() {
        let with = |name: &str, value: &str| Answer::text("").header(name, value).map(drop);
        assert_eq!(with("X-Etcd-Cluster-Id", "1a2b"), Ok(()));
        for name in
            ["", "X Y", "X:", "X\r\nY", "X\0", "\u{e9}", "Content-Length", "transfer-encoding", "Date"]
        {
            assert!(matches!(with(name, "1"), Err(BadAnswer::HeaderName(_))), "{name:?}");
        }
        for value in ["a\r\nX: b", "a\n", "\0", "\t", "\u{e9}"] {
            assert!(matches!(with("X", value), Err(BadAnswer::HeaderValue(_))), "{value:?}");
        }
        assert!(matches!(Answer::new(200, "a\nb", ""), Err(BadAnswer::HeaderValue(_))));
        let many = (0..=ANSWER_HEADERS_MAX).try_fold(Answer::text(""), |answer, _| answer.header("X", "1"));
        assert_eq!(many, Err(BadAnswer::TooManyHeaders));
    }

    #[test]
    fn only_final_statuses_are_answers() {
        for status in [0, 100, 199, 600, 1000] {
            assert_eq!(Answer::new(status, "a", ""), Err(BadAnswer::Status(status)));
        }
        assert_eq!(Answer::new(507, "a", "").map(|answer| answer.status()), Ok(507));
    }

    #[test]
    fn version_is_answered_like_etcd() {
        let answer = Answer::version(&request("GET"), "3.4.23", "3.4.0");
        assert_eq!(answer.body(), &br#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#[..]);
        assert_eq!(answer.status(), 200);
        assert_eq!(Answer::version(&request("POST"), "3.4.23", "3.4.0").status(), 405);
        assert_eq!(request("GET").header("x-A"), Some("1"));
    }
}
