//! Applies the transport's rule for plaintext to a member's settings, before the member touches its data directory.

use std::net::SocketAddr;

use raftring::proto::peer_url::PeerUrl;
use raftring::{Plaintext, PlaintextError};

use crate::vocabulary::Vocabulary;
use crate::{Config, Failure, url};

impl Config {
    pub(crate) const fn plaintext(&self) -> Plaintext {
        Plaintext::new(self.tls.is_some(), self.allow_plaintext)
    }

    /// The address at which this member listens. Its `url` must be normal.
    pub(crate) fn listen_address(&self) -> SocketAddr {
        let is_only_local = self.plaintext() == Plaintext::OnlyLocal;
        let local_name = || is_only_local.then(|| url::loopback_address(&self.url))?;
        self.listen.or_else(local_name).unwrap_or_else(|| url::listen_address(&self.url))
    }

    /// Refuses a listener or a URL that needs TLS and lacks it. The URLs must be normal.
    pub(crate) fn check_plaintext(&self) -> Result<(), Failure> {
        let refuse = |setting, place: &str, error| Failure::Config {
            setting,
            advice: self.vocabulary.describe_plaintext(place, error),
        };
        let check_url = |setting, text: &str| {
            let url = PeerUrl::parse(text).expect("a normal URL is a peer URL");
            self.plaintext().check_url(&url).map_err(|error| refuse(setting, text, error))
        };
        check_url("url", &self.url)?;
        if !url::is_secure(&self.url) {
            self.plaintext().check(&[self.listen_address()]).map_err(|error| match self.listen {
                Some(address) => refuse("listen", &address.to_string(), error),
                None => refuse("url", &self.url, error),
            })?;
        }
        self.members.iter().try_for_each(|url| check_url("members", url))
    }
}

impl Vocabulary {
    /// Refuses the normal URL of another member if it would bypass TLS. This looks up no name, so state machines may call it.
    pub(crate) fn check_scheme_of(self, url: &str, plaintext: Plaintext) -> Result<(), String> {
        if url::is_secure(url) {
            return Ok(());
        }
        plaintext.check(&[]).map_err(|error| self.describe_plaintext(url, error))
    }

    /// Says why `place` needs TLS, with both remedies.
    fn describe_plaintext(self, place: &str, error: PlaintextError) -> String {
        let allow = self.name_or("allow_plaintext", "`allow_plaintext` (RAFTRING_PLAINTEXT=allow)");
        match error {
            PlaintextError::BeyondLoopback => {
                let secret = self.name_or("secret_file", "`tls` (RAFTRING_SECRET_FILE)");
                format!(
                    "any program that reaches {place} could join and read all data: write https:// and set {secret}, \
                     or on a trusted network set {allow}"
                )
            }
            PlaintextError::BesideTls => format!(
                "{place} would bypass the TLS of this member: write https://, or during the move to https set {allow}"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftring::Tls;

    use super::*;

    const LOCAL: &str = "http://127.0.0.1:1";
    const REMOTE: &str = "http://192.0.2.1:1";
    const SECURE: &str = "https://192.0.2.1:1";

    #[test]
    fn each_setting_that_would_open_the_cluster_is_named_with_both_remedies() {
        let plain = |url: &str, other: &str| Config::new("shop", url, [other]);
        let secret = |config| Config { tls: Some(Tls::from_secret_file("secret")), ..config };
        let on_all_addresses = |config| Config { listen: Some(([0, 0, 0, 0], 1).into()), ..config };
        for (config, refused) in [
            (plain(LOCAL, "http://localhost:2"), None),
            (plain(REMOTE, LOCAL), Some("url")),
            (plain(LOCAL, REMOTE), Some("members")),
            (on_all_addresses(plain(LOCAL, LOCAL)), Some("listen")),
            (Config { listen: Some(([127, 0, 0, 1], 1).into()), ..plain(REMOTE, REMOTE) }, Some("url")),
            (secret(on_all_addresses(plain(SECURE, SECURE))), None),
            (secret(plain(LOCAL, SECURE)), Some("url")),
            (secret(plain(SECURE, LOCAL)), Some("members")),
        ] {
            assert!(Config { allow_plaintext: true, ..config.clone() }.checked().is_ok(), "{config:?}");
            match config.clone().checked() {
                Ok(_) => assert_eq!(refused, None, "{config:?}"),
                Err(Failure::Config { setting, advice }) => {
                    assert_eq!(Some(setting), refused, "{config:?}");
                    assert!(advice.contains("https://") && advice.contains("RAFTRING_PLAINTEXT=allow"));
                }
                Err(failure) => panic!("{failure}"),
            }
        }
    }
}
