//! TLS connections of clients. Files that have changed are reloaded for the next connection.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use raftring::{Tls, TlsVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
#[cfg(feature = "tls")]
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
#[cfg(not(feature = "tls"))]
#[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
use tokio_rustls::rustls::crypto::ring::default_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::server::{ServerConfig, WebPkiClientVerifier};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{
    Error, InvalidMessage, RootCertStore, SupportedCipherSuite, SupportedProtocolVersion,
};
use tokio_rustls::server::TlsStream;

use crate::failures::Failures;
use crate::logging;

use super::{client_flag, problem};

/// Certificates and rules for clients.
pub(crate) struct ClientTls {
    settings: Tls,
    loaded: Mutex<Loaded>,
    failures: Failures,
}

struct Loaded {
    stamps: Vec<Option<Stamp>>,
    acceptor: TlsAcceptor,
}

/// The inode, the size and the time of the last change of a file.
type Stamp = (u64, u64, i64, i64);

impl ClientTls {
    pub(crate) fn new(settings: Tls) -> Result<Self> {
        let loaded = Mutex::new(Loaded::new(&settings)?);
        Ok(Self { settings, loaded, failures: Failures::default() })
    }

    /// Performs the handshake.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        self.acceptor().accept(stream).await
    }

    /// Logs a handshake that has failed.
    pub(crate) fn failed(&self, client: SocketAddr, error: &io::Error) {
        let is_plain = matches!(
            error.get_ref().and_then(|error| error.downcast_ref()),
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType))
        );
        let cause = if is_plain { "it speaks plain HTTP".to_owned() } else { error.to_string() };
        self.failures.warn(format_args!("client {}", client.ip()), &format!("TLS: {cause}"));
    }

    fn acceptor(&self) -> TlsAcceptor {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.stamps != stamps(&self.settings) {
            match Loaded::new(&self.settings) {
                Ok(new) => {
                    *loaded = new;
                    logging::info("the certificate for clients was reloaded");
                }
                // The new certificate may be written before its key.
                Err(error) => {
                    self.failures.warn("the old certificate for clients stays in use", &format!("{error:#}"));
                }
            }
        }
        loaded.acceptor.clone()
    }
}

impl Loaded {
    fn new(settings: &Tls) -> Result<Self> {
        // Before the files are read: a change meanwhile is found the next time.
        let stamps = stamps(settings);
        Ok(Self { stamps, acceptor: TlsAcceptor::from(Arc::new(config(settings)?)) })
    }
}

fn stamps(settings: &Tls) -> Vec<Option<Stamp>> {
    let stamp = |file: &Path| {
        let found = fs::metadata(file).ok()?;
        Some((found.ino(), found.size(), found.mtime(), found.mtime_nsec()))
    };
    let files = [Some(&settings.cert_file), Some(&settings.key_file), settings.trusted_ca_file.as_ref()];
    files.into_iter().flatten().map(|file| stamp(file)).collect()
}

/// Reads the files.
pub(super) fn config(settings: &Tls) -> Result<ServerConfig> {
    settings.validate().map_err(|error| problem(&error, client_flag))?;
    #[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
    let mut provider = default_provider();
    if !settings.cipher_suites.is_empty() {
        provider.cipher_suites.retain(|suite| is_named(suite, &settings.cipher_suites));
    }
    let provider = Arc::new(provider);
    let versions: &[&SupportedProtocolVersion] =
        if settings.min_version == TlsVersion::V1_3 { &[&TLS13] } else { &[&TLS13, &TLS12] };
    let config =
        ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(versions)?;
    let config = if settings.client_cert_auth {
        let authorities = Arc::new(authorities(settings)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider);
        config.with_client_cert_verifier(verifier.build().context("--trusted-ca-file")?)
    } else {
        config.with_no_client_auth()
    };
    let chain = sections(&settings.cert_file).context("--cert-file")?;
    let key = sections::<PrivateKeyDer<'static>>(&settings.key_file).context("--key-file")?.swap_remove(0);
    config.with_single_cert(chain, key).context("--cert-file and --key-file")
}

/// The PEM sections of one kind in a file, at least one.
fn sections<T: PemObject>(file: &Path) -> Result<Vec<T>> {
    let text = Tls::pem_text(&fs::read(file)?);
    let sections = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    ensure!(!sections.is_empty(), "the file has changed: it is empty or of another kind");
    Ok(sections)
}

fn authorities(settings: &Tls) -> Result<RootCertStore> {
    let certificates = match &settings.trusted_ca_file {
        Some(file) => sections(file).context("--trusted-ca-file")?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(certificates);
    Ok(authorities)
}

/// Go's names for some suites are shorter than IANA's, and rustls has its own prefix for the suites of TLS
/// 1.3.
fn is_named(suite: &SupportedCipherSuite, names: &[String]) -> bool {
    let iana = format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    names.iter().map(|name| name.to_ascii_uppercase()).any(|name| iana == name || iana == name + "_SHA256")
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedKey, IsCa, KeyPair};

    use super::*;

    #[test]
    fn no_certificate_is_lost_to_a_byte_order_mark_or_a_missing_newline() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, format!("\u{feff}{text}")).expect("written");
            path
        };
        let authority = || {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.self_signed(&KeyPair::generate().expect("a key")).expect("an authority").pem()
        };
        let CertifiedKey { cert, signing_key } =
            rcgen::generate_simple_self_signed(["a".to_owned()]).expect("a certificate");
        let mut settings = Tls::without_authority(
            write("cert.pem", &cert.pem()),
            write("key.pem", &signing_key.serialize_pem()),
        );
        settings.client_cert_auth = true;
        for between in ["\n", ""] {
            let two = format!("{}{between}{}", authority().trim_end(), authority());
            settings.trusted_ca_file = Some(write("ca.pem", &two));
            assert_eq!(authorities(&settings).expect("the file is valid").len(), 2, "{between:?}");
        }
        settings.trusted_ca_file = Some(write("ca.pem", &authority()));
        config(&settings).expect("all files are valid");
    }
}
