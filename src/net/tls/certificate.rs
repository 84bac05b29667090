//! The fields of a certificate, for checks that webpki lacks and for error messages.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ExtendedKeyUsage, GeneralName};
use x509_parser::time::ASN1Time;
use x509_parser::x509::{X509Name, X509Version};

use crate::tls::{ClientSubject, READ_ONLY_UNIT};

/// Describes a client by its certificate, which the handshake has verified.
pub(crate) fn client_subject(der: &[u8]) -> ClientSubject {
    let der = CertificateDer::from(der);
    let describe = |certificate: Certificate<'_>| ClientSubject {
        common_name: certificate.common_name().map(str::to_owned),
        is_read_only: certificate.is_read_only(),
    };
    Certificate::parse(&der).map(describe).unwrap_or_default()
}

#[derive(Clone)]
pub(super) struct Certificate<'a> {
    pub(super) der: &'a CertificateDer<'a>,
    x509: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a CertificateDer<'a>) -> Option<Self> {
        x509_parser::parse_x509_certificate(der).ok().map(|(_, x509)| Self { der, x509 })
    }

    /// The host names and IP addresses that the certificate is valid for; `None` if they cannot be parsed.
    pub(super) fn hosts(&self) -> Option<(Vec<&str>, Vec<IpAddr>)> {
        let (mut names, mut addresses) = (Vec::new(), Vec::new());
        for name in
            self.x509.subject_alternative_name().ok()?.iter().flat_map(|found| &found.value.general_names)
        {
            match name {
                GeneralName::DNSName(name) => names.push(*name),
                GeneralName::IPAddress(bytes) => addresses.push(ip_address(bytes)?),
                GeneralName::Invalid(..) => return None,
                _ => {}
            }
        }
        Some((names, addresses))
    }

    /// The last common name, as in Go.
    pub(super) fn common_name(&self) -> Option<&str> {
        self.x509.subject().iter_common_name().last()?.as_str().ok()
    }

    /// True if its subject marks it as that of a client which may only look.
    pub(super) fn is_read_only(&self) -> bool {
        let mut units = self.x509.subject().iter_organizational_unit().filter_map(|unit| unit.as_str().ok());
        units.any(|unit| unit.trim().eq_ignore_ascii_case(READ_ONLY_UNIT))
    }

    /// The serial number, without leading zeros.
    pub(super) fn serial(&self) -> Vec<u8> {
        self.x509.serial.to_bytes_be()
    }

    pub(super) fn is_issuer_of(&self, other: &Self) -> bool {
        self.x509.subject().as_raw() == other.x509.issuer().as_raw()
    }

    /// True if the certificate is marked as a CA, by Go's rules.
    pub(super) fn is_authority(&self) -> bool {
        match self.x509.basic_constraints() {
            Ok(Some(found)) => found.value.ca,
            Ok(None) => self.x509.version != X509Version::V3,
            Err(_) => false,
        }
    }

    /// True if its key usage, if it has any, includes signing certificates.
    pub(super) fn may_sign(&self) -> bool {
        self.x509.key_usage().is_ok_and(|found| found.is_none_or(|found| found.value.key_cert_sign()))
    }

    /// How many intermediate CAs may lie between this certificate and a member's.
    pub(super) fn authorities_below_max(&self) -> Option<u32> {
        self.x509.basic_constraints().ok()??.value.path_len_constraint
    }

    /// Checks that this certificate may sign others now. webpki does not check that for trust anchors.
    pub(super) fn check_authority(&self, now: UnixTime) -> Result<(), webpki::Error> {
        let (not_before, not_after) = self.dates();
        match now {
            _ if !self.is_authority() || !self.may_sign() => Err(webpki::Error::EndEntityUsedAsCa),
            _ if now < not_before => Err(webpki::Error::CertNotValidYet { time: now, not_before }),
            _ if now > not_after => Err(webpki::Error::CertExpired { time: now, not_after }),
            _ => Ok(()),
        }
    }

    pub(super) fn dates(&self) -> (UnixTime, UnixTime) {
        let unix_time = |time: ASN1Time| {
            UnixTime::since_unix_epoch(Duration::from_secs(time.timestamp().try_into().unwrap_or(0)))
        };
        (unix_time(self.x509.validity().not_before), unix_time(self.x509.validity().not_after))
    }

    /// The part that the CA has signed, and the signature.
    pub(super) fn signed(&self) -> (&[u8], &[u8]) {
        (self.x509.tbs_certificate.as_ref(), &self.x509.signature_value.data)
    }

    pub(super) fn has_purpose(&self, purpose: KeyUsage) -> bool {
        let is_enough = |found: &ExtendedKeyUsage<'_>| {
            found.any
                || if purpose == KeyUsage::client_auth() { found.client_auth } else { found.server_auth }
        };
        self.x509.extended_key_usage().is_ok_and(|found| found.is_none_or(|found| is_enough(found.value)))
    }

    pub(super) fn is_valid_for(&self, name: &ServerName<'_>) -> bool {
        let webpki = EndEntityCert::try_from(self.der);
        webpki.is_ok_and(|one| one.verify_is_valid_for_subject_name(name).is_ok())
            || self.has_short_wildcard(name)
    }

    /// True if the certificate matches by a wildcard directly below a top-level name, such as `*.local`. Go
    /// accepts that; webpki does not, because no public CA may sign it.
    fn has_short_wildcard(&self, name: &ServerName<'_>) -> bool {
        let ServerName::DnsName(name) = name else { return false };
        let Some((_, parent)) = name.as_ref().split_once('.') else { return false };
        let is_parent =
            |found: &&str| found.strip_prefix("*.").is_some_and(|found| found.eq_ignore_ascii_case(parent));
        !parent.contains('.') && self.hosts().is_some_and(|(names, _)| names.iter().any(is_parent))
    }

    /// True if the certificate lists this IP address as a DNS name, which matches nothing.
    pub(super) fn misplaces(&self, address: IpAddr) -> bool {
        let is_address = |name: &&str| name.trim_matches(['[', ']']).parse() == Ok(address);
        self.hosts().is_some_and(|(names, _)| names.iter().any(is_address))
    }

    pub(super) fn names(&self) -> String {
        let Some((names, addresses)) = self.hosts() else { return "names that cannot be read".to_owned() };
        let addresses = addresses.iter().map(IpAddr::to_string);
        let all: Vec<_> = names.into_iter().map(str::to_owned).chain(addresses).collect();
        if all.is_empty() {
            "no host (it has no subject alternative names)".to_owned()
        } else {
            all.join(", ")
        }
    }

    /// The common name and the rest of its issuer's name.
    pub(super) fn issuer(&self) -> String {
        name(self.x509.issuer())
    }
}

impl fmt::Display for Certificate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name(self.x509.subject()))
    }
}

fn name(name: &X509Name<'_>) -> String {
    let text = name.to_string();
    if text.is_empty() { "a certificate without a subject".to_owned() } else { format!("`{text}`") }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
