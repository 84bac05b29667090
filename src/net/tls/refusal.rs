//! Explains why webpki rejected a certificate chain, and which certificate is the cause.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{Error, KeyUsage};

use super::certificate::Certificate;
use super::vocabulary::Vocabulary;

/// The error from which rustls chooses the alert for the other member, and the reason.
pub(super) type Refusal = (CertificateError, String);

/// More than webpki accepts.
const CHAIN_MAX: usize = 10;

/// A member's certificate, followed by each issuer's certificate, as far as the issuers are known.
pub(super) struct Chain<'a> {
    certificates: Vec<Certificate<'a>>,
    end: End,
}

/// What follows the last certificate.
#[derive(Clone, Copy, Eq, PartialEq)]
enum End {
    /// Nothing: the last certificate is in `trusted_ca_file`.
    Trusted,
    Unknown,
    /// A CA with the right name but another key.
    Namesake,
}

impl<'a> Chain<'a> {
    /// `has_signed` returns whether its first argument has signed its second.
    pub(super) fn new(
        member: &Certificate<'a>,
        intermediates: &'a [CertificateDer<'a>],
        trusted: &'a [CertificateDer<'a>],
        has_signed: impl Fn(&Certificate<'_>, &Certificate<'_>) -> bool,
    ) -> Self {
        let (mut certificates, mut end) = (vec![member.clone()], End::Unknown);
        while end == End::Unknown && certificates.len() < CHAIN_MAX {
            let last = &certificates[certificates.len() - 1];
            let is_new = |one: &Certificate<'_>| certificates.iter().all(|other| one.der != other.der);
            let known = trusted.iter().chain(intermediates).filter_map(Certificate::parse);
            let mut named = known.filter(|one| one.is_issuer_of(last) && is_new(one)).peekable();
            let has_namesake = named.peek().is_some();
            match named.find(|one| has_signed(one, last)) {
                Some(issuer) => {
                    end = if trusted.contains(issuer.der) { End::Trusted } else { End::Unknown };
                    certificates.push(issuer);
                }
                None if has_namesake => end = End::Namesake,
                None => break,
            }
        }
        Self { certificates, end }
    }

    /// Explains an error of webpki.
    pub(super) fn refusal(&self, error: &Error, vocabulary: Vocabulary) -> Refusal {
        let is_at_fault = |(n, one): &(usize, &Certificate<'_>)| match error {
            Error::CertExpired { not_after, .. } => one.dates().1 == *not_after,
            Error::CertNotValidYet { not_before, .. } => one.dates().0 == *not_before,
            Error::RequiredEkuNotFoundContext(missing) => !one.has_purpose(missing.required),
            Error::EndEntityUsedAsCa => *n > 0 && !(one.is_authority() && one.may_sign()),
            Error::PathLenConstraintViolated => {
                one.authorities_below_max().is_some_and(|max| *n > max as usize + 1)
            }
            Error::UnknownIssuer | Error::InvalidSignatureForPublicKey | Error::CaUsedAsEndEntity => {
                self.end != End::Trusted && n + 1 == self.certificates.len()
            }
            _ => false,
        };
        let member = &self.certificates[0];
        let at_fault = self.certificates.iter().enumerate().find(is_at_fault);
        let (one, whose) = match at_fault {
            None | Some((0, _)) => (member, member.to_string()),
            Some((_, authority)) => (authority, format!("the authority {authority} of {member}")),
        };
        let (kind, reason) = self.explain(one, error, vocabulary);
        (kind, format!("{whose} {reason}"))
    }

    /// Says what is wrong with one of the certificates.
    fn explain(&self, one: &Certificate<'_>, error: &Error, vocabulary: Vocabulary) -> Refusal {
        let unknown = |reason: &str| (CertificateError::UnknownIssuer, reason.to_owned());
        let trusted = vocabulary.name("trusted_ca_file");
        match error {
            Error::CertExpired { not_after, time } => {
                (CertificateError::Expired, format!("expired at {}; it is {}", date(*not_after), date(*time)))
            }
            Error::CertNotValidYet { not_before, time } => {
                let (from, now) = (date(*not_before), date(*time));
                let reason = format!("is valid from {from}; the clock of this machine says {now}");
                (CertificateError::NotValidYet, reason)
            }
            Error::RequiredEkuNotFoundContext(missing) => wrong_purpose(missing.required),
            Error::EndEntityUsedAsCa if one.is_authority() => {
                unknown("may not sign others: its key usage lacks keyCertSign")
            }
            Error::EndEntityUsedAsCa => unknown("is not marked as an authority (CA:TRUE)"),
            Error::PathLenConstraintViolated => {
                unknown("does not allow that many authorities below it: see its `pathlen`")
            }
            Error::NameConstraintViolation => {
                unknown("has a name that one of its authorities may not sign: see their name constraints")
            }
            Error::CaUsedAsEndEntity if self.end == End::Trusted => unknown(&format!(
                "is marked as an authority (CA:TRUE), which needs an authority of {trusted} that has signed it itself"
            )),
            Error::UnknownIssuer | Error::CaUsedAsEndEntity | Error::InvalidSignatureForPublicKey => {
                let issuer = one.issuer();
                match self.end {
                    End::Namesake => unknown(&format!(
                        "is signed by {issuer}, but the authority of that name in {trusted} has another key"
                    )),
                    _ if one.is_issuer_of(one) => unknown(&format!("is self-signed and not in {trusted}")),
                    _ => unknown(&format!(
                        "is signed by {issuer}, which is not in {trusted} (intermediate authorities belong in \
                         the {} of the other member)",
                        vocabulary.remote_name("cert_file")
                    )),
                }
            }
            Error::UnsupportedCertVersion => {
                let reason = "has an old version without extensions: sign it with `-extfile`";
                (CertificateError::BadEncoding, reason.to_owned())
            }
            error => (CertificateError::BadEncoding, format!("has an error: {error}")),
        }
    }
}

pub(super) fn wrong_purpose(wanted: KeyUsage) -> Refusal {
    let usage = if wanted == KeyUsage::client_auth() { "clientAuth" } else { "serverAuth" };
    let reason = format!(
        "lacks {usage} in its extended key usage: members and their authorities need clientAuth and serverAuth"
    );
    (CertificateError::InvalidPurpose, reason)
}

fn date(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_second(seconds)
        .map_or_else(|_| "the end of time".to_owned(), |time| time.to_string())
}
