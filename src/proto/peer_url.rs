//! Peer URLs: where a member listens. See [the protocol](crate::manual::protocol), "Peer URLs".
//!
//! Member ids are computed from the text of the URLs, so the text is kept as configured, except for
//! surrounding whitespace and the case of the scheme.

use std::fmt;
use std::net::Ipv6Addr;

/// Maximum length of a URL: the longest DNS name (253) with the longest scheme and port, rounded up.
pub const PEER_URL_BYTES_MAX: usize = 272;

/// Maximum number of URLs of one member. Real members have one or two; sixteen of the longest still leave
/// room for the other headers within [`HEAD_BYTES_MAX`](crate::proto::http::head::HEAD_BYTES_MAX).
pub const PEER_URLS_MAX: usize = 16;

const _: () =
    assert!(PEER_URLS_MAX * (PEER_URL_BYTES_MAX + 1) + 1024 <= crate::proto::http::head::HEAD_BYTES_MAX);

/// The schemes that etcd supports.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Scheme {
    /// Plain HTTP over TCP.
    Http,
    /// HTTP over TLS.
    Https,
    /// Plain HTTP over a unix socket.
    Unix,
    /// HTTP over TLS over a unix socket.
    Unixs,
}

/// One valid peer URL.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct PeerUrl {
    text: Box<str>,
    scheme: Scheme,
    host: Box<str>,
    /// 0 for the unix schemes, which have none.
    port: u16,
}

/// The URLs of one member: at least one, sorted by their text, at most [`PEER_URLS_MAX`].
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct PeerUrls(Box<[PeerUrl]>);

/// Why a string is not a valid peer URL, or a list of URLs is not valid for a member. Usually a configuration
/// error.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerUrlError {
    /// No URL at all.
    #[error("a member needs at least one peer URL, like http://10.0.0.1:2380")]
    Empty,
    /// More than [`PEER_URLS_MAX`] URLs.
    #[error("a member has at most {} peer URLs: leave some out", PEER_URLS_MAX)]
    TooMany,
    /// Longer than [`PEER_URL_BYTES_MAX`].
    #[error("a peer URL has at most {} bytes: shorten the host", PEER_URL_BYTES_MAX)]
    TooLong,
    /// Not `http`, `https`, `unix` or `unixs`.
    #[error("the peer URL \"{0}\" must begin with http://, https://, unix:// or unixs://")]
    Scheme(String),
    /// Not `host:port`.
    #[error("the peer URL \"{0}\" {advice}", advice = find_mistake(.0).unwrap_or("must name host and port (1 to 65535), like http://10.0.0.1:2380"))]
    HostPort(String),
    /// Something follows the port: a path, even a single `/`, a query or a fragment.
    #[error("the peer URL \"{0}\" {advice}", advice = find_mistake(.0).unwrap_or("must end after the port: remove the path, even a single /"))]
    Path(String),
    /// A comma, a semicolon or white space follows the port.
    #[error("\"{0}\" {advice}", advice = find_comment(.0).unwrap_or("is a list: split it, and give one peer URL at a time"))]
    List(String),
}

/// A valid URL that needs further settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum NotDialable {
    /// The scheme requires TLS.
    #[error("TLS needs a certificate: set `tls`, or give the member an http:// or unix:// peer URL")]
    Tls,
}

impl PeerUrl {
    /// Parses one URL; surrounding whitespace is ignored. Stricter than Go, but only for URLs that could not be
    /// dialled anyway.
    ///
    /// # Errors
    /// The rule of "Peer URLs" in [the protocol](crate::manual::protocol) that is violated.
    pub fn parse(text: &str) -> Result<Self, PeerUrlError> {
        Self::parse_quoting(text.trim(), text.trim())
    }

    /// Like [`PeerUrl::parse`], but also takes a final slash, and `host:port` for a member that uses TLS or not.
    #[cfg(feature = "io")]
    pub(crate) fn parse_typed(typed: &str, has_tls: bool) -> Result<Self, PeerUrlError> {
        let typed = typed.trim();
        let default = if has_tls { Scheme::Https } else { Scheme::Http };
        let text = match typed.split_once("://") {
            _ if typed.is_empty() => return Err(PeerUrlError::Empty),
            Some((scheme, rest)) => format!("{scheme}://{}", rest.trim_end_matches('/')),
            None if typed.contains(":/") => typed.to_owned(),
            None => format!("{default}://{}", typed.trim_end_matches('/')),
        };
        Self::parse_quoting(&text, typed)
    }

    /// Errors quote `typed`.
    fn parse_quoting(text: &str, typed: &str) -> Result<Self, PeerUrlError> {
        if text.len() > PEER_URL_BYTES_MAX {
            return Err(PeerUrlError::TooLong);
        }
        let error =
            |kind: fn(String) -> PeerUrlError| kind(without_password(typed).escape_debug().to_string());
        let parts = text.split_once("://").and_then(|(scheme, rest)| Some((Scheme::parse(scheme)?, rest)));
        let (scheme, rest) = parts.ok_or_else(|| error(PeerUrlError::Scheme))?;
        if !scheme.is_unix() && is_list(rest) {
            return Err(error(PeerUrlError::List));
        }
        if !scheme.is_unix() && rest.contains(['/', '?', '#']) {
            return Err(error(PeerUrlError::Path));
        }
        let address = if scheme.is_unix() { parse_socket(rest) } else { parse_host_port(rest) };
        let (host, port) = address.ok_or_else(|| error(PeerUrlError::HostPort))?;
        Ok(Self { text: format!("{scheme}://{rest}").into(), scheme, host: host.into(), port })
    }

    /// The whole URL, as it is hashed and sent.
    pub const fn as_str(&self) -> &str {
        &self.text
    }

    /// The scheme.
    pub const fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The name or address to resolve, without brackets; for the unix schemes the socket's name.
    pub const fn host(&self) -> &str {
        &self.host
    }

    /// The TCP port; `None` for the unix schemes.
    pub const fn port(&self) -> Option<u16> {
        if self.port == 0 { None } else { Some(self.port) }
    }

    /// The value of the `Host` header: `host:port` as in the URL. For a unix socket whose name is a path,
    /// which is not valid there, it is `localhost`, as in most clients.
    pub fn authority(&self) -> &str {
        let authority = self.text.split_once("://").map_or("", |(_, rest)| rest);
        if self.port == 0 && authority.contains('/') { "localhost" } else { authority }
    }

    /// Whether the URL can be dialled without further settings.
    pub const fn dialable(&self) -> Result<(), NotDialable> {
        if self.scheme.is_secure() { Err(NotDialable::Tls) } else { Ok(()) }
    }
}

/// Returns text that was given as a URL, or as a list of them, without what precedes an `@`. Errors and logs quote only this.
#[must_use]
pub fn without_password(url: &str) -> String {
    let Some((front, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let scheme = front.find("://").map_or("", |end| &front[..end + 3]);
    format!("{scheme}***@{host}")
}

impl PeerUrls {
    /// Parses a member's URLs, in any order (`types.NewURLs`).
    ///
    /// # Errors
    /// An empty or too long list, or the first invalid URL.
    pub fn parse<S: AsRef<str>>(texts: impl IntoIterator<Item = S>) -> Result<Self, PeerUrlError> {
        let mut urls = Vec::new();
        for text in texts {
            if urls.len() == PEER_URLS_MAX {
                return Err(PeerUrlError::TooMany);
            }
            urls.push(PeerUrl::parse(text.as_ref())?);
        }
        Self::sorted(urls)
    }

    fn sorted(mut urls: Vec<PeerUrl>) -> Result<Self, PeerUrlError> {
        if urls.is_empty() {
            return Err(PeerUrlError::Empty);
        }
        urls.sort_unstable_by(|a, b| a.text.cmp(&b.text));
        Ok(Self(urls.into()))
    }

    /// Parses the value of an `X-PeerURLs` header: URLs separated by `,`.
    pub fn parse_header(value: &str) -> Result<Self, PeerUrlError> {
        if value.is_empty() {
            return Err(PeerUrlError::Empty);
        }
        Self::parse(value.split(','))
    }

    /// The URLs, sorted.
    pub const fn as_slice(&self) -> &[PeerUrl] {
        &self.0
    }

    /// The texts, sorted, for [`MemberId::compute`](crate::id::MemberId::compute).
    pub fn texts(&self) -> Vec<&str> {
        self.0.iter().map(PeerUrl::as_str).collect()
    }
}

/// As in `X-PeerURLs`: joined by `,`.
impl fmt::Display for PeerUrls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.texts().join(","))
    }
}

impl fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Scheme {
    /// True for the schemes that require TLS.
    #[must_use]
    pub const fn is_secure(self) -> bool {
        matches!(self, Self::Https | Self::Unixs)
    }

    pub(super) const fn is_unix(self) -> bool {
        matches!(self, Self::Unix | Self::Unixs)
    }

    fn parse(text: &str) -> Option<Self> {
        let all = [Self::Http, Self::Https, Self::Unix, Self::Unixs];
        all.into_iter().find(|scheme| text.eq_ignore_ascii_case(scheme.as_str()))
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Unix => "unix",
            Self::Unixs => "unixs",
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

fn is_list(text: &str) -> bool {
    let first = text.split_once(|it: char| it == ',' || it == ';' || it.is_whitespace());
    first.is_some_and(|(first, _)| parse_host_port(first.trim_end_matches('/')).is_some())
}

fn find_comment(url: &str) -> Option<&'static str> {
    url.contains(" #").then_some("has a comment after its port: remove that")
}

/// Names a usual mistake in a URL that was refused.
fn find_mistake(url: &str) -> Option<&'static str> {
    let text = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = text.split('/').next().unwrap_or_default();
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    if text.split_once("://").is_some_and(|(scheme, _)| Scheme::parse(scheme).is_some()) {
        Some("has two schemes: remove one")
    } else if authority.contains('@') {
        Some("has a user or a password: remove that, and authenticate with TLS")
    } else if [host, authority].iter().any(|address| address.parse::<Ipv6Addr>().is_ok()) {
        Some("needs brackets around its IPv6 address, like http://[::1]:2380")
    } else if host.starts_with('[') && host.contains('%') && !host.contains("%25") {
        Some("needs %25 before its zone, like http://[fe80::1%25eth0]:2380")
    } else {
        None
    }
}

/// Parses `host:port`, `address:port` or `[v6]:port`.
fn parse_host_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    // `u16::from_str` accepts a leading `+`.
    let port = port.parse().ok().filter(|&number| number != 0 && !port.starts_with('+'))?;
    let host = match host.strip_prefix('[') {
        Some(bracketed) => parse_v6(bracketed.strip_suffix(']')?)?,
        None if is_name(host) => host.to_owned(),
        None => return None,
    };
    Some((host, port))
}

/// An IPv6 address. Its zone is written as `%25eth0` in a URL and as `%eth0` for the resolver.
fn parse_v6(text: &str) -> Option<String> {
    let (address, zone) =
        text.split_once("%25").map_or((text, None), |(address, zone)| (address, Some(zone)));
    address.parse::<Ipv6Addr>().ok()?;
    match zone {
        Some(zone) => is_name(zone).then(|| format!("{address}%{zone}")),
        None => Some(address.to_owned()),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
}

/// The name of a unix socket may be a path; it goes into headers, so it must be visible ASCII.
fn parse_socket(name: &str) -> Option<(String, u16)> {
    let is_valid = |b: u8| b.is_ascii_graphic() && !matches!(b, b',' | b'?' | b'#' | b'%');
    (!name.is_empty() && name.bytes().all(is_valid)).then(|| (name.to_owned(), 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whitespace_around_a_url_is_removed() {
        let url = PeerUrl::parse("  HTTP://10.0.0.1:2380\t").expect("valid");
        assert_eq!(url.as_str(), "http://10.0.0.1:2380");
        assert_eq!((url.scheme(), url.host(), url.port()), (Scheme::Http, "10.0.0.1", Some(2380)));
        assert_eq!(url.authority(), "10.0.0.1:2380");
    }

    #[test]
    fn an_ipv6_host_is_in_brackets() {
        let url = PeerUrl::parse("https://[::1]:2380").expect("valid");
        assert_eq!((url.host(), url.authority()), ("::1", "[::1]:2380"));
        let url = PeerUrl::parse("http://[fe80::1%25eth0]:1").expect("valid");
        assert_eq!((url.host(), url.authority()), ("fe80::1%eth0", "[fe80::1%25eth0]:1"));
        for bad in
            ["http://::1:2380", "http://[::1]", "http://[::1:2380", "http://[x]:1", "http://[::1%eth0]:1"]
        {
            assert!(matches!(PeerUrl::parse(bad), Err(PeerUrlError::HostPort(_))), "{bad}");
        }
    }

    #[test]
    fn a_unix_url_is_the_name_of_a_socket() {
        let url = PeerUrl::parse("unix://localhost:2380").expect("valid");
        assert_eq!((url.host(), url.port(), url.authority()), ("localhost:2380", None, "localhost:2380"));
        let url = PeerUrl::parse("unix:///run/m1.sock").expect("valid");
        assert_eq!((url.host(), url.authority()), ("/run/m1.sock", "localhost"));
    }

    #[test]
    fn invalid_urls_are_rejected_with_the_violated_rule() {
        let scheme = ["://h:1", "mailto://h:1", "h:2380", "", "http:/h:1"];
        assert!(scheme.iter().all(|t| matches!(PeerUrl::parse(t), Err(PeerUrlError::Scheme(_)))));
        let path = ["http://h:1/", "http://h:1/path", "http://h:1?q", "http://h:1#f"];
        assert!(path.iter().all(|t| matches!(PeerUrl::parse(t), Err(PeerUrlError::Path(_)))));
        let list = [
            "http://a:1,http://b:2",
            "http://a:1, b:2",
            "http://a:1;http://b:2",
            "http://[::1]:1 http://b:2",
        ];
        assert!(list.iter().all(|t| matches!(PeerUrl::parse(t), Err(PeerUrlError::List(_)))));
        for text in [
            "http://h",
            "http://h:",
            "http://:1",
            "http://h:+1",
            "http://h:0",
            "http://h:65536",
            "http://u@h:1",
            "http://h\r\nX: y:1",
            "http://h h:1",
            "http://a,b:1",
            "unix://",
            "unix://a\u{e9}",
        ] {
            assert!(matches!(PeerUrl::parse(text), Err(PeerUrlError::HostPort(_))), "{text:?}");
        }
        assert_eq!(PeerUrl::parse(&format!("http://{}:1", "h".repeat(300))), Err(PeerUrlError::TooLong));
    }

    #[test]
    fn a_list_is_sorted_and_its_length_is_limited() {
        let urls = PeerUrls::parse([" http://b:1", "http://a:2", "http://a:10"]).expect("valid");
        assert_eq!(urls.to_string(), "http://a:10,http://a:2,http://b:1");
        assert_eq!(PeerUrls::parse_header(&urls.to_string()), Ok(urls));
        assert_eq!(PeerUrls::parse([""; 0]), Err(PeerUrlError::Empty));
        assert_eq!(PeerUrls::parse_header(""), Err(PeerUrlError::Empty));
        assert_eq!(PeerUrls::parse(["http://a:1"; PEER_URLS_MAX + 1]), Err(PeerUrlError::TooMany));
    }

    #[test]
    fn only_urls_without_tls_can_be_dialled() {
        let dialable = |text| PeerUrl::parse(text).expect("valid").dialable();
        assert_eq!(dialable("http://h:1"), Ok(()));
        assert_eq!(dialable("https://h:1"), Err(NotDialable::Tls));
        assert_eq!(dialable("unixs://m1"), Err(NotDialable::Tls));
        assert_eq!(dialable("unix://localhost:m10"), Ok(()));
        assert!(NotDialable::Tls.to_string().starts_with("TLS needs a certificate: set `tls`"));
    }

    #[test]
    fn an_error_names_the_url_in_one_line() {
        let error = PeerUrl::parse("http://h\n:1").expect_err("a line feed").to_string();
        assert_eq!(
            error,
            r#"the peer URL "http://h\n:1" must name host and port (1 to 65535), like http://10.0.0.1:2380"#
        );
    }
}
