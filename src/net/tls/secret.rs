//! The certificate that members derive from a shared secret, and its check.
//!
//! ```text
//!   secret --HKDF-SHA256--> seed of an Ed25519 key --> self-signed certificate
//! ```
//!
//! The handshake is that of TLS 1.3 with certificates on both sides. Each side requires the public key of an accepted secret, and
//! rustls checks the signature by which the other side proves that it has the private key. No other field of the certificate counts,
//! so names, addresses and clocks do not matter.

use std::collections::BTreeSet;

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

/// So many hexadecimal digits have 128 bits. Any client gets the public key, and can test guesses against it.
pub(super) const SECRET_CHARACTERS_MIN: usize = 32;

/// Random digits have fewer different ones in less than one of ten million secrets.
const DIFFERENT_CHARACTERS_MIN: usize = 8;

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
    if secrets.iter().any(|secret| is_like_path(secret)) {
        return Err(file.error("it looks like the path of a file: give that path to `Tls::from_secret_file`"));
    }
    check_strength(&secrets).map_err(|problem| file.error(format!("{problem}: {HOW_TO_MAKE}")))?;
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

/// This does not ask the file system, whose audit log or server would learn the secret. Base64 has slashes too, but no dots, and
/// fewer than one of ten million random secrets in it lack a capital letter.
fn is_like_path(secret: &str) -> bool {
    secret.contains('/') && (secret.contains('.') || !secret.bytes().any(|byte| byte.is_ascii_uppercase()))
}

/// The problem never quotes a secret.
fn check_strength(secrets: &[&str]) -> Result<(), String> {
    if secrets.is_empty() {
        return Err("it is empty".to_owned());
    }
    // A comment or a sentence would be the same at all members, so no failure would reveal it.
    if secrets.iter().any(|secret| secret.starts_with('#') || secret.contains(' ')) {
        return Err("a secret has no spaces, and its file has no comments".to_owned());
    }
    if !secrets.iter().flat_map(|secret| secret.bytes()).all(|byte| byte.is_ascii_graphic()) {
        return Err("a secret must be ASCII text".to_owned());
    }
    if secrets.len() > SECRETS_MAX {
        return Err(format!(
            "it has {} lines, but only a secret and a second one may be there",
            secrets.len()
        ));
    }
    for (secret, which) in secrets.iter().zip(["the secret", "the secret in the second line"]) {
        if secret.len() < SECRET_CHARACTERS_MIN {
            return Err(format!(
                "{which} has fewer than {SECRET_CHARACTERS_MIN} characters, and could be guessed"
            ));
        }
        if BTreeSet::from_iter(secret.bytes()).len() < DIFFERENT_CHARACTERS_MIN {
            return Err(format!("{which} repeats a few characters, and could be guessed"));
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
        let key = derive_key("0123456789abcdef0123456789abcdef", &provider());
        let hex: String = key.der_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "809fe73bc1e133040eaf89d0b07ad7d098249577c1effcc8fa4fc0dcf2bc1870");
    }
}
