//! The certificate that members derive from a shared secret, and its check.
//!
//! ```text
//!   secret --HKDF-SHA256--> seed of an Ed25519 key --> self-signed certificate
//! ```
//!
//! The handshake is that of TLS 1.3 with certificates on both sides. Each side requires the public key of an accepted secret, and
//! rustls checks the signature by which the other side proves that it has the private key. No other field of the certificate counts,
//! so names, addresses and clocks do not matter.

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ED25519, PublicKeyData};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, CipherSuite};

use super::certificate::Certificate;
use super::files::File;
use super::refusal::Refusal;
use crate::tls::{Tls, TlsFileError};

/// The hexadecimal digits of a secret. This one form refuses paths, placeholders, comments, and secrets that are cut or wrapped.
pub(super) const SECRET_DIGITS: usize = 64;

/// The member's own secret, and one more during a rotation.
const SECRETS_MAX: usize = 2;

const HOW_TO_MAKE: &str = "make one with `openssl rand -hex 32`";

/// The parameters of HKDF. Members with other values cannot connect.
const SALT: &[u8] = b"raftring shared secret 1";
const INFO: &[u8] = b"Ed25519 key";

/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
const SEED_BYTES: usize = 32;

const COMMON_NAME: &str = "shared secret";

/// The reason at the end that is refused.
pub(super) const NOT_ACCEPTED: &str =
    "it does not accept this secret: all members and clients need the same one";

/// The public keys of the accepted secrets, each as a SubjectPublicKeyInfo in DER format.
#[derive(Debug)]
pub(super) struct AcceptedKeys(Vec<Vec<u8>>);

impl AcceptedKeys {
    pub(super) fn check(&self, der: &CertificateDer<'_>) -> Result<(), Refusal> {
        // rustls takes the key for the handshake's signature from the same parser.
        let key = ParsedCertificate::try_from(der).map(|parsed| parsed.subject_public_key_info());
        if key.is_ok_and(|key| self.0.iter().any(|accepted| **accepted == *key)) {
            return Ok(());
        }
        let reason = match Certificate::parse(der) {
            Some(other) if other.common_name() != Some(COMMON_NAME) => {
                format!("{other} is not derived from a secret: all members and clients need the same one")
            }
            _ => "it has another secret: all members and clients need the same one".to_owned(),
        };
        Err((CertificateError::UnknownIssuer, reason))
    }
}

/// Returns the certificate of the first secret in `file`, and the keys of all its secrets.
pub(super) fn derive(
    file: &File,
    provider: &CryptoProvider,
) -> Result<(CertifiedKey, AcceptedKeys), TlsFileError> {
    let text = Tls::pem_text(file.contents());
    let secrets = Vec::from_iter(text.lines().filter(|line| !line.is_empty()));
    check_form(&secrets).map_err(|problem| file.error(format!("{problem}: {HOW_TO_MAKE}")))?;
    let keys = Vec::from_iter(secrets.iter().map(|secret| derive_key(secret, provider)));
    let mut fields = CertificateParams::default();
    fields.distinguished_name = DistinguishedName::new();
    fields.distinguished_name.push(DnType::CommonName, COMMON_NAME);
    let certificate = fields.self_signed(&keys[0]).expect("the fields are constants");
    let key = PrivatePkcs8KeyDer::from(keys[0].serialize_der());
    let own = CertifiedKey::from_der(vec![certificate.into()], key.into(), provider);
    let accepted = AcceptedKeys(keys.iter().map(KeyPair::subject_public_key_info).collect());
    Ok((own.expect("both providers have Ed25519"), accepted))
}

/// The problem never quotes a secret.
fn check_form(secrets: &[&str]) -> Result<(), String> {
    if secrets.is_empty() {
        return Err("it is empty".to_owned());
    }
    if secrets.len() > SECRETS_MAX {
        return Err(format!(
            "it has {} lines, but only a secret and a second one may be there",
            secrets.len()
        ));
    }
    for (secret, line) in secrets.iter().zip(["first", "second"]) {
        let characters = secret.chars().count();
        let digits = secret.chars().filter(char::is_ascii_hexdigit).count();
        if characters != SECRET_DIGITS || digits != SECRET_DIGITS {
            return Err(format!(
                "a secret is {SECRET_DIGITS} hexadecimal digits and nothing else, but the {line} line has {digits} digits \
                 and {} other characters",
                characters - digits
            ));
        }
    }
    Ok(())
}

fn derive_key(secret: &str, provider: &CryptoProvider) -> KeyPair {
    let with_sha256 =
        provider.cipher_suites.iter().find(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    let hkdf =
        with_sha256.and_then(|suite| suite.tls13()).expect("TLS 1.3 requires this suite").hkdf_provider;
    let mut seed = [0; SEED_BYTES];
    let expanded = hkdf.extract_from_secret(Some(SALT), secret.as_bytes()).expand_slice(&[INFO], &mut seed);
    expanded.expect("a seed is as long as one hash");
    let key = PrivatePkcs8KeyDer::from([&PKCS8_HEAD[..], &seed].concat());
    KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519).expect("any bytes are a seed")
}

#[cfg(test)]
mod tests {
    use super::super::credentials::provider;
    use super::*;

    /// The expected key is from OpenSSL's `kdf` and `pkey`. Releases and providers must agree on it.
    #[test]
    fn the_key_of_a_secret_never_changes() {
        let key = derive_key(&"0123456789abcdef".repeat(4), &provider());
        let hex: String = key.der_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "3cc5f0d3830249f948e12f25703f13bafa27b5c7273efc77d447a355ed8a2e5c");
    }
}
