//! The rule for connections without TLS, which every start, dial and accept passes.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use thiserror::Error;

use crate::proto::peer_url::PeerUrl;

/// How long the check of a URL waits for the addresses of its host name. That is enough for `/etc/hosts` and for a cache.
const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(100);

/// Which connections may lack TLS. It follows from `Config::tls` and `Config::allow_plaintext`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Plaintext {
    /// None may, because TLS is set.
    Never,
    /// Those at loopback addresses and on Unix sockets may. This is the rule without TLS.
    OnlyLocal,
    /// All may, because `allow_plaintext` is set.
    Allowed,
}

/// Why a listener or a connection must not be without TLS.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum PlaintextError {
    /// Other machines can reach the address.
    #[error(
        "without TLS only loopback addresses and Unix sockets are used, because any program could connect: \
         set `tls` and write https://, or on a trusted network set `allow_plaintext`"
    )]
    BeyondLoopback,
    /// TLS is set, and this connection would bypass it.
    #[error(
        "`tls` is set, and this would bypass it: write https:// or unixs://, or during the move to TLS set \
         `allow_plaintext`"
    )]
    BesideTls,
}

impl Plaintext {
    /// The rule of a member or a client with these settings.
    #[must_use]
    pub const fn new(has_tls: bool, allow_plaintext: bool) -> Self {
        match (has_tls, allow_plaintext) {
            (_, true) => Self::Allowed,
            (true, false) => Self::Never,
            (false, false) => Self::OnlyLocal,
        }
    }

    /// Checks a socket without TLS that listens at these addresses, or is connected to them. A Unix socket has none.
    ///
    /// # Errors
    /// If the socket needs TLS.
    pub fn check(self, addresses: &[SocketAddr]) -> Result<(), PlaintextError> {
        let is_loopback = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
        match self {
            Self::Never => Err(PlaintextError::BesideTls),
            Self::OnlyLocal if !addresses.iter().all(is_loopback) => Err(PlaintextError::BeyondLoopback),
            Self::OnlyLocal | Self::Allowed => Ok(()),
        }
    }

    /// Checks a URL before it is used. Only with [`Plaintext::OnlyLocal`] does this look up a host name, and it waits at most 100 ms.
    /// A name without addresses passes, because each dial checks the addresses that it has found.
    ///
    /// # Errors
    /// If the URL needs a scheme with TLS.
    pub fn check_url(self, url: &PeerUrl) -> Result<(), PlaintextError> {
        match url.port() {
            _ if url.scheme().is_secure() => Ok(()),
            Some(port) if self == Self::OnlyLocal => self.check(&addresses_of(url.host(), port)),
            _ => self.check(&[]),
        }
    }
}

/// Returns the addresses that are found within [`LOOKUP_WAIT_MAX`].
fn addresses_of(host: &str, port: u16) -> Vec<SocketAddr> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return vec![SocketAddr::new(ip, port)];
    }
    let name = (host.to_owned(), port);
    let (sender, found) = mpsc::sync_channel(1);
    let look_up = move || _ = sender.send(name.to_socket_addrs().into_iter().flatten().collect());
    // If no thread starts, the sender is dropped and the wait ends.
    let _ = thread::Builder::new().name("raftring-names".to_owned()).spawn(look_up);
    found.recv_timeout(LOOKUP_WAIT_MAX).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::PlaintextError::{BesideTls, BeyondLoopback};
    use super::*;

    #[test]
    fn each_kind_of_url_passes_only_where_no_stranger_could_use_it() {
        for (text, without_tls, with_tls) in [
            ("http://127.9.9.9:1", Ok(()), Err(BesideTls)),
            ("http://[::1]:1", Ok(()), Err(BesideTls)),
            ("http://[::ffff:127.0.0.1]:1", Ok(()), Err(BesideTls)),
            ("unix:///run/raft.sock", Ok(()), Err(BesideTls)),
            ("http://192.0.2.1:1", Err(BeyondLoopback), Err(BesideTls)),
            ("http://0.0.0.0:1", Err(BeyondLoopback), Err(BesideTls)),
            ("http://[::]:1", Err(BeyondLoopback), Err(BesideTls)),
            ("http://[::ffff:192.0.2.1]:1", Err(BeyondLoopback), Err(BesideTls)),
            ("https://192.0.2.1:1", Ok(()), Ok(())),
            ("unixs:///run/raft.sock", Ok(()), Ok(())),
        ] {
            let url = PeerUrl::parse(text).expect("a URL");
            let check = |has_tls, is_allowed| Plaintext::new(has_tls, is_allowed).check_url(&url);
            assert_eq!([check(false, false), check(true, false)], [without_tls, with_tls], "{text}");
            assert_eq!([check(false, true), check(true, true)], [Ok(()); 2], "{text}");
        }
    }

    #[test]
    fn one_address_beyond_loopback_is_too_many() {
        let addresses = [([127, 0, 0, 1], 1), ([192, 0, 2, 1], 1)].map(SocketAddr::from);
        assert_eq!(Plaintext::OnlyLocal.check(&addresses), Err(BeyondLoopback));
    }
}
