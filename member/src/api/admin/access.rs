//! Authenticates the requests that change the cluster or read its data.

use raftring::{Answer, Request, Tls};
use subtle::ConstantTimeEq as _;

use super::operation::rejection;
use crate::vocabulary::Vocabulary;
use crate::{Config, url};

pub(super) enum Access {
    /// The transport has verified the certificate of each client that gets as far as a route.
    Certificate,
    /// Each request must have this bearer token.
    Token(String),
    /// The member has neither mutual TLS nor a token, and rejects every operation.
    Closed,
}

impl Access {
    pub(super) fn of(config: &Config) -> Self {
        // A member at an http:// URL may have `tls` to dial others.
        let tls = config.tls.as_ref().filter(|_| url::is_secure(&config.url));
        // Without `trusted_ca_file`, any public CA could sign a client's certificate.
        if tls.is_some_and(Tls::admits_only_its_own) {
            return Self::Certificate;
        }
        config.admin_token.clone().map_or(Self::Closed, Self::Token)
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Token(_) => "token",
            Self::Closed => "none",
        }
    }

    pub(super) fn check(&self, request: &Request, vocabulary: Vocabulary) -> Result<(), Answer> {
        match self {
            _ if request.is_read_only => Err(rejection(403, "the certificate is read-only")),
            Self::Certificate => Ok(()),
            Self::Token(token) if is_bearer_of(token, request.header("Authorization")) => Ok(()),
            Self::Token(_) => {
                let setting = vocabulary.name("admin_token");
                let answer =
                    rejection(401, &format!("the token is missing, or is not this member's {setting}"));
                Err(answer.header("WWW-Authenticate", "Bearer").expect("the header is valid"))
            }
            Self::Closed => {
                let setting = vocabulary.name_or("admin_token", "`Config::admin_token`");
                Err(rejection(
                    403,
                    &format!("this member has neither mutual TLS nor a token: restart it with {setting}"),
                ))
            }
        }
    }
}

fn is_bearer_of(token: &str, header: Option<&str>) -> bool {
    header.and_then(|value| value.split_once(' ')).is_some_and(|(scheme, given)| {
        scheme.eq_ignore_ascii_case("Bearer") && given.trim().as_bytes().ct_eq(token.as_bytes()).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_verified_certificates_on_the_own_port_replace_the_token() {
        let verified = Tls::new("cert", "key", "ca");
        let mut insecure = verified.clone();
        insecure.insecure = true;
        let mut public = Tls::without_authority("cert", "key");
        public.client_cert_auth = true;
        for (url, tls, is_enough) in [
            ("https://a:1", Some(verified.clone()), true),
            ("https://a:1", Some(Tls::from_secret_file("secret")), true),
            ("http://a:1", Some(verified), false),
            ("https://a:1", Some(insecure), false),
            ("https://a:1", Some(public), false),
            ("http://a:1", None, false),
        ] {
            let closed = Config { tls, ..Config::new("shop", url, [url]) };
            let with_token = Config { admin_token: Some("0123456789abcdef".into()), ..closed.clone() };
            let expected = if is_enough { ["certificate"; 2] } else { ["none", "token"] };
            assert_eq!([closed, with_token].map(|config| Access::of(&config).name()), expected);
        }
    }

    #[test]
    fn only_the_whole_token_counts() {
        assert!(
            is_bearer_of("secret", Some("Bearer secret")) && is_bearer_of("secret", Some("bearer  secret"))
        );
        for header in ["", "secret", "Bearer", "Bearer ", "Bearer secre", "Bearer secrets", "Basic secret"] {
            assert!(!is_bearer_of("secret", Some(header)), "{header}");
        }
        assert!(!is_bearer_of("secret", None));
    }
}
