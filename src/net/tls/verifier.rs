//! Checks other members' certificates by etcd's rules, with webpki.

use std::cell::RefCell;
use std::collections::HashSet;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage};

use super::certificate::Certificate;
use super::refusal::{Chain, Refusal, wrong_purpose};
use super::secret::AcceptedKeys;
use super::vocabulary::Vocabulary;
use crate::tls::READ_ONLY_UNIT;

/// The object identifier of the purpose "any", which Go accepts.
const ANY_PURPOSE: [usize; 5] = [2, 5, 29, 37, 0];

/// The requirements for other members' certificates, in both directions.
#[derive(Debug)]
pub(super) struct Verifier {
    /// With a shared secret, these keys replace all other requirements.
    pub(super) secret_keys: Option<AcceptedKeys>,
    /// The trusted CA certificates that webpki can use.
    pub(super) authorities: Vec<CertificateDer<'static>>,
    /// The serial numbers of revoked certificates. As in etcd, their issuers do not matter.
    pub(super) revoked: HashSet<Vec<u8>>,
    pub(super) allowed_cn: Vec<String>,
    pub(super) allowed_hostname: Vec<ServerName<'static>>,
    pub(super) insecure: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) vocabulary: Vocabulary,
}

thread_local! {
    /// The last refusal on this thread. rustls passes on only the first part, which selects the alert.
    static LAST: RefCell<Option<Refusal>> = const { RefCell::new(None) };
}

/// The reason for an error that a [`Verifier`] has just returned on this thread.
pub(super) fn take_reason(error: &CertificateError) -> Option<String> {
    LAST.take().filter(|(last, _)| last == error).map(|(_, reason)| reason)
}

/// The purpose that a certificate needs if it names any.
struct Purpose(KeyUsage);

impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let present =
            purposes.map(|id| Ok(id?.to_decoded_oid())).collect::<Result<Vec<_>, webpki::Error>>()?;
        let is_enough = |id: &Vec<usize>| *id == ANY_PURPOSE || self.0.oid_values().eq(id.iter().copied());
        if present.is_empty() || present.iter().any(is_enough) {
            return Ok(());
        }
        let missing = webpki::RequiredEkuNotFoundContext { required: self.0, present };
        Err(webpki::Error::RequiredEkuNotFoundContext(missing))
    }
}

impl Verifier {
    /// True if a chain that has passed an earlier verifier is of a secret that this one lacks, or is revoked. Its dates and its
    /// CA do not count, so that no connection ends at an expiry or at the rotation of a CA.
    pub(super) fn has_withdrawn(&self, chain: &[CertificateDer<'_>]) -> bool {
        match &self.secret_keys {
            Some(keys) => chain.first().is_none_or(|certificate| keys.check(certificate).is_err()),
            None if self.insecure || self.revoked.is_empty() => false,
            None => chain.iter().filter_map(Certificate::parse).any(|one| self.check_revoked(&one).is_err()),
        }
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: KeyUsage,
        name: Option<&ServerName<'_>>,
    ) -> Result<(), Error> {
        if self.insecure {
            return Ok(());
        }
        let checked = || {
            if let Some(keys) = &self.secret_keys {
                return keys.check(certificate);
            }
            let Some(certificate) = Certificate::parse(certificate) else {
                return Err((CertificateError::BadEncoding, "it is not an X.509 certificate".to_owned()));
            };
            self.check_chain(&certificate, intermediates, now, purpose)?;
            self.check_revoked(&certificate)?;
            intermediates
                .iter()
                .filter_map(Certificate::parse)
                .try_for_each(|one| self.check_revoked(&one))?;
            check_read_only(&certificate, intermediates, purpose)?;
            self.check_names(&certificate, name)
        };
        checked().map_err(|refusal| {
            let error = Error::InvalidCertificate(refusal.0.clone());
            LAST.set(Some(refusal));
            error
        })
    }

    fn check_chain(
        &self,
        certificate: &Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        purpose: KeyUsage,
    ) -> Result<(), Refusal> {
        use webpki::Error::{CaUsedAsEndEntity, EndEntityUsedAsCa, UnknownIssuer};
        let verify = || {
            let anchors = self.authorities.iter().map(|one| webpki::anchor_from_trusted_cert(one));
            let anchors: Vec<_> = anchors.collect::<Result<_, _>>()?;
            let check = |path: &webpki::VerifiedPath<'_>| {
                let index = anchors.iter().position(|one| std::ptr::eq(one, path.anchor()));
                let authority = index.and_then(|index| Certificate::parse(&self.authorities[index]));
                authority.ok_or(UnknownIssuer)?.check_authority(now)
            };
            let (one, usage) = (EndEntityCert::try_from(certificate.der)?, Purpose(purpose));
            let algorithms = self.algorithms.all;
            one.verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, Some(&check))
                .map(drop)
        };
        match verify() {
            // Go accepts two more kinds of certificates: directly trusted certificates, and certificates
            // marked as a CA, as `openssl req -x509 -CA` makes them. webpki has checked their dates by now.
            Err(UnknownIssuer | CaUsedAsEndEntity | EndEntityUsedAsCa)
                if self.authorities.contains(certificate.der)
                    || self.has_authority_signed(certificate, now) =>
            {
                let (kind, reason) = wrong_purpose(purpose);
                let has_purpose = certificate.has_purpose(purpose);
                has_purpose.then_some(()).ok_or_else(|| (kind, format!("{certificate} {reason}")))
            }
            checked => checked.map_err(|error| {
                let has_signed = |one: &Certificate<'_>, other: &Certificate<'_>| self.has_signed(one, other);
                Chain::new(certificate, intermediates, &self.authorities, has_signed)
                    .refusal(&error, self.vocabulary)
            }),
        }
    }

    /// True if a trusted CA has signed the certificate directly, without intermediates.
    fn has_authority_signed(&self, certificate: &Certificate<'_>, now: UnixTime) -> bool {
        self.authorities.iter().any(|authority| {
            let anchor = webpki::anchor_from_trusted_cert(authority);
            anchor.is_ok_and(|anchor| anchor.name_constraints.is_none())
                && Certificate::parse(authority).is_some_and(|one| {
                    one.is_issuer_of(certificate)
                        && one.check_authority(now).is_ok()
                        && self.has_signed(&one, certificate)
                })
        })
    }

    pub(super) fn has_signed(&self, issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> bool {
        let (message, signature) = certificate.signed();
        EndEntityCert::try_from(issuer.der).is_ok_and(|issuer| {
            self.algorithms.all.iter().any(|one| issuer.verify_signature(*one, message, signature).is_ok())
        })
    }

    fn check_revoked(&self, certificate: &Certificate<'_>) -> Result<(), Refusal> {
        if !self.revoked.contains(&certificate.serial()) {
            return Ok(());
        }
        let reason =
            format!("{certificate} is revoked: {} has its serial number", self.vocabulary.name("crl_file"));
        Err((CertificateError::Revoked, reason))
    }

    fn check_names(
        &self,
        certificate: &Certificate<'_>,
        name: Option<&ServerName<'_>>,
    ) -> Result<(), Refusal> {
        let hosts = certificate.names();
        if let Some(name) = name.filter(|name| !certificate.is_valid_for(name)) {
            let reason = misplaced(certificate, name)
                .unwrap_or_else(|| format!("{certificate} is valid for {hosts}, not for {}", name.to_str()));
            return Err((CertificateError::NotValidForName, reason));
        }
        let refuse = |reason| Err((CertificateError::ApplicationVerificationFailure, reason));
        let has_name = |allowed: &String| certificate.common_name() == Some(allowed);
        if !self.allowed_cn.is_empty() && !self.allowed_cn.iter().any(has_name) {
            let allowed = self.allowed_cn.join(", ");
            let setting = self.vocabulary.name("allowed_cn");
            return refuse(format!("{certificate} has no common name of {setting}: {allowed}"));
        }
        let allowed = &self.allowed_hostname;
        if !allowed.is_empty() && !allowed.iter().any(|name| certificate.is_valid_for(name)) {
            let misplaced = allowed.iter().find_map(|name| misplaced(certificate, name));
            let allowed = allowed.iter().map(ServerName::to_str).collect::<Vec<_>>().join(", ");
            return refuse(misplaced.unwrap_or_else(|| {
                let setting = self.vocabulary.name("allowed_hostname");
                format!("{certificate} is valid for {hosts}, not for one of {setting}: {allowed}")
            }));
        }
        Ok(())
    }
}

/// A read-only certificate may only identify a client. It must not sign another one, which could lack the mark.
fn check_read_only(
    certificate: &Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    purpose: KeyUsage,
) -> Result<(), Refusal> {
    let of_server = (purpose == KeyUsage::server_auth()).then(|| certificate.clone());
    let mut trusted = of_server.into_iter().chain(intermediates.iter().filter_map(Certificate::parse));
    match trusted.find(Certificate::is_read_only) {
        Some(marked) => Err((
            CertificateError::ApplicationVerificationFailure,
            format!("{marked} has OU={READ_ONLY_UNIT}, so it can neither be a member's nor sign one"),
        )),
        None => Ok(()),
    }
}

/// The reason if a certificate has an IP address as a host name, which looks right in a list of its names.
fn misplaced(certificate: &Certificate<'_>, name: &ServerName<'_>) -> Option<String> {
    let ServerName::IpAddress(address) = name else { return None };
    certificate.misplaces((*address).into()).then(|| {
        let address = name.to_str();
        format!("{certificate} has {address} as a host name: it has to be an IP address (`IP:{address}`)")
    })
}

/// The methods that both verifier traits require.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, intermediates, now, KeyUsage::server_auth(), Some(name))?;
        Ok(ServerCertVerified::assertion())
    }

    check_signatures!();
}

impl ClientCertVerifier for Verifier {
    /// Members have one certificate and present it whatever authorities are suggested.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(certificate, intermediates, now, KeyUsage::client_auth(), None)?;
        Ok(ClientCertVerified::assertion())
    }

    check_signatures!();
}
