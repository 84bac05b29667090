//! Heads: the lines before a body. See [the protocol](crate::manual::protocol), "HTTP" and "Common headers and checks".

mod fields;
pub mod name;
mod request;
mod response;
mod search;
mod write;

pub use fields::PeerHeaders;
pub use request::{RequestHead, RequestOptions};
pub use response::{LinkAnswer, ResponseHead};
pub use search::{HeadSearch, WholeHead};
pub use write::HeadWriter;

/// Maximum size of a head, including the empty line. Usual heads are below 1 KiB; the rest allows for many
/// peer URLs.
pub const HEAD_BYTES_MAX: usize = 8 << 10;

/// Maximum number of headers. Go's peers send nine, and a proxy may add a few.
pub const HEADERS_MAX: usize = 32;

/// How the end of a body is determined.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Framing {
    /// There is no body.
    None,
    /// The body has this many bytes.
    Length(u64),
    /// `Transfer-Encoding: chunked`.
    Chunked,
    /// The body ends with the connection (only responses).
    UntilClose,
}

/// An invalid head. Close the connection after the response, if there is one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum HeadError {
    /// The first byte is that of a TLS record.
    #[error("TLS on a port that speaks plain HTTP")]
    TlsRecord,
    /// The first byte cannot begin an HTTP head.
    #[error("not HTTP")]
    NotHttp,
    /// No end within [`HEAD_BYTES_MAX`].
    #[error("the head is longer than {} bytes", HEAD_BYTES_MAX)]
    TooLong,
    /// More than [`HEADERS_MAX`] headers.
    #[error("more than {} headers", HEADERS_MAX)]
    TooManyHeaders,
    /// LF without CR before it, CR without LF after it, or NUL.
    #[error("a lone CR, a lone LF or a NUL in the head")]
    ControlByte,
    /// A header that continues in the next line.
    #[error("a header continues in the next line")]
    FoldedLine,
    /// Invalid syntax, for example a space before a colon.
    #[error("malformed head")]
    Malformed,
    /// Neither HTTP/1.1 nor HTTP/1.0.
    #[error("neither HTTP/1.1 nor HTTP/1.0")]
    HttpVersion,
    /// The target is neither a path nor an `http` URL.
    #[error("the request target is neither a path nor an http URL")]
    Target,
    /// HTTP/1.1 without `Host`.
    #[error("no Host header")]
    NoHost,
    /// A header that we use occurs twice.
    #[error("a header occurs twice")]
    DuplicateHeader,
    /// A header that we use is not ASCII.
    #[error("a header is not ASCII")]
    NotAscii,
    /// `Content-Length` is not a single number.
    #[error("Content-Length is not a single number")]
    ContentLength,
    /// `Transfer-Encoding` is not exactly `chunked`.
    #[error("Transfer-Encoding is not exactly chunked")]
    TransferEncoding,
    /// Both `Content-Length` and `Transfer-Encoding` are set: implementations could disagree on where the
    /// body ends and the next request begins.
    #[error("both Content-Length and Transfer-Encoding")]
    LengthAndChunked,
    /// An HTTP/1.0 request with a chunked body.
    #[error("a chunked body with HTTP/1.0")]
    BodyOnHttp10,
    /// A response that cannot have a body declares one.
    #[error("a body where none is allowed")]
    BodyNotAllowed,
    /// `Trailer` is set.
    #[error("trailers are not supported")]
    Trailers,
    /// The response switches to another protocol (101), which we never request. In a request `Upgrade` is
    /// ignored.
    #[error("an unrequested switch to another protocol")]
    Upgrade,
    /// `Expect` has another value than `100-continue`: the response is 417.
    #[error("only the expectation 100-continue is supported")]
    Expect,
    /// An interim response (1xx): the final one follows.
    #[error("an interim response instead of the final one")]
    InterimStatus,
    /// The body of a response is compressed.
    #[error("a compressed body")]
    ContentEncoding,
}

impl HeadError {
    /// True if the other end does not speak HTTP: close the connection without a response. TLS clients do get
    /// a response, because they recognise it.
    pub const fn is_silent(self) -> bool {
        matches!(self, Self::NotHttp)
    }
}
