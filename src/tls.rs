//! Settings for TLS between members, and its errors.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::id::MemberId;
use crate::plaintext::PlaintextError;

/// A certificate with this organizational unit (OU) in its subject is read-only.
pub(crate) const READ_ONLY_UNIT: &str = "raftring-read-only";
pub(crate) const READ_ONLY_ADVICE: &str =
    "a certificate has OU=raftring-read-only, and so cannot be a member's: issue one without that mark";

/// What the certificate of a client says about it.
#[derive(Default)]
pub(crate) struct ClientSubject {
    pub(crate) common_name: Option<String>,
    pub(crate) is_read_only: bool,
}

/// TLS and mutual authentication between members: `Config::tls`. The names follow etcd's `--peer-...` flags.
/// Certificates and keys are in PEM format. [`Tls::from_secret_file`] needs none: one shared secret replaces them.
///
/// A certificate whose subject has `OU=raftring-read-only` cannot act as a member. Its client can only send GET and HEAD requests
/// to the application's routes.
#[derive(Clone)]
#[non_exhaustive]
pub struct Tls {
    /// The certificate of this member, followed by any intermediate certificates. It is the server
    /// certificate, and also the client certificate unless `client_cert_file` is set.
    pub cert_file: PathBuf,
    /// The private key of `cert_file`.
    pub key_file: PathBuf,
    /// A separate client certificate, presented when this member dials others.
    pub client_cert_file: Option<PathBuf>,
    /// The private key of `client_cert_file`.
    pub client_key_file: Option<PathBuf>,
    /// The CA certificates that sign members' certificates. Without this file, outgoing connections trust the
    /// CAs of the operating system. A transport that listens needs it, unless it has [other checks](Tls::admits_strangers).
    pub trusted_ca_file: Option<PathBuf>,
    /// Requires a client certificate on incoming connections. As in etcd, `trusted_ca_file` implies it.
    pub client_cert_auth: bool,
    /// A certificate revocation list (CRL), in PEM or DER format.
    pub crl_file: Option<PathBuf>,
    /// If not empty: a member's certificate needs one of these common names. Checked in both directions, as in etcd.
    pub allowed_cn: Vec<String>,
    /// If not empty: a member's certificate must be valid for one of these host names. Checked in both directions.
    pub allowed_hostname: Vec<String>,
    /// Accepts connections from addresses that are not among the SANs of the client certificate, for example
    /// behind a NAT.
    pub skip_client_san_verification: bool,
    /// The name that server certificates are verified against, instead of the host of the peer's URL.
    pub server_name: Option<String>,
    /// The oldest version of TLS that is accepted. Default: 1.2, as in etcd.
    pub min_version: TlsVersion,
    /// The cipher suites to use, by their IANA or Go names. Default: all that rustls considers secure.
    pub cipher_suites: Vec<String>,
    /// Time limit for the whole handshake of an incoming connection. Default: 10 s. Outgoing connections use
    /// `Config::dial_timeout`.
    pub handshake_timeout: Duration,
    /// If set, the files are checked at this interval, and reloaded when they have changed.
    /// `Transport::reload_tls` reloads them immediately.
    pub watch_interval: Option<Duration>,
    /// Encrypts without authenticating the other member. Only for experiments, with `Tls::self_signed`.
    pub insecure: bool,
    /// An additional check by the application, which runs after all other checks.
    pub verifier: Option<Arc<dyn VerifyMember>>,
    /// Lets errors name settings as the application's operators know them, such as `--cacert` for `trusted_ca_file`.
    ///
    /// The function gets the name of a field of `Tls`, or `remote.cert_file` or `remote.trusted_ca_file` for a setting of the
    /// other member. It returns the application's word, or `None` to keep the name, which is the default. The words appear in
    /// the texts that a [`TlsError`] carries and in [`TlsFileError::advice`]. [`TlsFileError::setting`] stays the name of the
    /// field, and paths and the names in certificates never change.
    pub vocabulary: fn(&str) -> Option<&'static str>,
    /// The file of [`Tls::from_secret_file`]. It replaces all other files, and the checks of names and addresses.
    pub secret_file: Option<PathBuf>,
    pub(crate) in_memory: Vec<InMemory>,
}

/// It omits `secret_file`, which may have the secret itself by mistake.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("cert_file", &self.cert_file)
            .field("key_file", &self.key_file)
            .field("client_cert_file", &self.client_cert_file)
            .field("client_key_file", &self.client_key_file)
            .field("trusted_ca_file", &self.trusted_ca_file)
            .field("client_cert_auth", &self.client_cert_auth)
            .field("crl_file", &self.crl_file)
            .field("allowed_cn", &self.allowed_cn)
            .field("allowed_hostname", &self.allowed_hostname)
            .field("skip_client_san_verification", &self.skip_client_san_verification)
            .field("server_name", &self.server_name)
            .field("min_version", &self.min_version)
            .field("cipher_suites", &self.cipher_suites)
            .field("handshake_timeout", &self.handshake_timeout)
            .field("watch_interval", &self.watch_interval)
            .field("insecure", &self.insecure)
            .field("verifier", &self.verifier)
            .field("vocabulary", &self.vocabulary)
            .field("has_secret", &self.has_secret())
            .field("in_memory", &self.in_memory)
            .finish_non_exhaustive()
    }
}

/// What the application has given in place of a file. It counts while the setting names no file.
#[derive(Clone)]
#[cfg_attr(not(feature = "rustls"), expect(dead_code, reason = "only a build with TLS reads it"))]
pub(crate) struct InMemory {
    /// The field of [`Tls`] that would name the file.
    pub(crate) setting: &'static str,
    /// The constructor's argument, which errors name.
    pub(crate) argument: &'static str,
    pub(crate) contents: Arc<[u8]>,
}

/// It omits the contents, which may be a key or a secret.
impl fmt::Debug for InMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.argument)
    }
}

impl Tls {
    /// Uses this certificate and key, and trusts the CAs in `trusted_ca_file` to identify other members.
    pub fn new(
        cert_file: impl Into<PathBuf>,
        key_file: impl Into<PathBuf>,
        trusted_ca_file: impl Into<PathBuf>,
    ) -> Self {
        Self { trusted_ca_file: Some(trusted_ca_file.into()), ..Self::without_authority(cert_file, key_file) }
    }

    /// Like [`Tls::new`], with the contents of the three files.
    pub fn from_pem(
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
        authorities: impl AsRef<[u8]>,
    ) -> Self {
        let given =
            |setting, argument, contents: &[u8]| InMemory { setting, argument, contents: contents.into() };
        let in_memory = vec![
            given("cert_file", "certificate", certificate.as_ref()),
            given("key_file", "key", key.as_ref()),
            given("trusted_ca_file", "authorities", authorities.as_ref()),
        ];
        Self { in_memory, ..Self::without_authority("", "") }
    }

    /// Admits only members and clients that have the secret in this file, with TLS 1.3. They need no CA, host names or clocks that agree.
    ///
    /// A secret is 64 hexadecimal digits, as from `openssl rand -hex 32`. During a rotation, a second line has another secret that is
    /// accepted too. Spaces and line breaks around a secret are no part of it.
    pub fn from_secret_file(file: impl Into<PathBuf>) -> Self {
        Self { secret_file: Some(file.into()), ..Self::without_authority("", "") }
    }

    /// Like [`Tls::from_secret_file`], with the contents of that file.
    pub fn from_secret(secret: impl AsRef<[u8]>) -> Self {
        let secret =
            InMemory { setting: "secret_file", argument: "secret", contents: secret.as_ref().into() };
        Self { in_memory: vec![secret], ..Self::without_authority("", "") }
    }

    /// True if a shared secret authenticates the members.
    #[must_use]
    pub fn has_secret(&self) -> bool {
        self.secret_file.is_some() || self.has_in_memory("secret_file")
    }

    /// True if a client needs the secret, or a certificate of the cluster's own CAs.
    #[must_use]
    pub fn admits_only_its_own(&self) -> bool {
        !self.insecure
            && (self.has_secret() || self.trusted_ca_file.is_some() || self.has_in_memory("trusted_ca_file"))
    }

    /// True if a listener would admit a client without a certificate, or with any one of a public CA. A transport refuses to listen
    /// so. `insecure` does not count, because it asks for that.
    #[must_use]
    pub fn admits_strangers(&self) -> bool {
        let checks_names =
            !self.allowed_cn.is_empty() || !self.allowed_hostname.is_empty() || self.verifier.is_some();
        !(self.insecure || self.admits_only_its_own() || self.client_cert_auth && checks_names)
    }

    fn has_in_memory(&self, setting: &str) -> bool {
        self.in_memory.iter().any(|given| given.setting == setting)
    }

    /// Uses this certificate and key, and trusts the CAs of the operating system.
    pub fn without_authority(cert_file: impl Into<PathBuf>, key_file: impl Into<PathBuf>) -> Self {
        Self {
            cert_file: cert_file.into(),
            key_file: key_file.into(),
            client_cert_file: None,
            client_key_file: None,
            trusted_ca_file: None,
            client_cert_auth: false,
            crl_file: None,
            allowed_cn: Vec::new(),
            allowed_hostname: Vec::new(),
            skip_client_san_verification: false,
            server_name: None,
            min_version: TlsVersion::V1_2,
            cipher_suites: Vec::new(),
            handshake_timeout: Duration::from_secs(10),
            watch_interval: None,
            insecure: false,
            verifier: None,
            vocabulary: |_| None,
            secret_file: None,
            in_memory: Vec::new(),
        }
    }

    /// Asks the application about the member at the other end of a new connection.
    pub(crate) fn verify(&self, member: &CertifiedMember<'_>) -> Result<(), TlsError> {
        let verified = self.verifier.as_ref().map_or(Ok(()), |verifier| verifier.verify(member));
        verified.map_err(TlsError::Certificate)
    }
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum TlsVersion {
    /// TLS 1.2.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// The application's check of other members' certificates, for what a CA cannot know: under etcd's rules, any
/// member with a valid certificate can claim the id of any other member.
pub trait VerifyMember: Send + Sync + fmt::Debug {
    /// Called for each new connection and request, on the thread that serves it: it must return quickly. If a posted message or
    /// snapshot is from another member than its request names, this is also called for that member.
    ///
    /// # Errors
    /// The reason why the connection is refused.
    fn verify(&self, member: &CertifiedMember<'_>) -> Result<(), String>;
}

/// What is known about the member at the other end of a connection.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CertifiedMember<'a> {
    /// The member's certificate in DER format; `None` if it presented none because none is required.
    pub certificate: Option<&'a [u8]>,
    /// The id that the client claims, or the id of the member that was dialled; `None` for clients that claim
    /// no id, such as probes.
    pub id: Option<MemberId>,
    /// The member's address.
    pub address: SocketAddr,
}

/// Why a TLS connection could not be established.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum TlsError {
    /// A setting or a file cannot be used.
    #[error("{0}")]
    File(TlsFileError),
    /// `Config::tls` is not set, or the crate was built without the feature `tls`.
    #[error(
        "TLS: {}",
        if cfg!(feature = "rustls") { "set `Config::tls`" } else { "build raftring with the feature `tls`" }
    )]
    NotConfigured,
    /// The connection would have no TLS, and needs it.
    #[error("{0}")]
    Missing(PlaintextError),
    /// The other end speaks plain HTTP.
    #[error("TLS: the other end speaks plain HTTP: its URL begins with http://")]
    PlainText,
    /// The other end accepts only TLS, and this connection is plain text.
    #[error("TLS: the other end requires TLS: its URL begins with https://")]
    Required,
    /// This member rejected the other member's certificate. The text says what was found and what was
    /// expected.
    #[error("TLS: the other member's certificate is refused: {0}")]
    Certificate(String),
    /// The other member rejected this member's certificate. The text is the reason, as far as TLS conveys it.
    #[error("TLS: the other member refuses our certificate: {0}")]
    Refused(String),
    /// The handshake timed out.
    #[error("TLS: the handshake timed out")]
    Timeout,
    /// The other end violates the protocol, or has no version or cipher suite in common.
    #[error("TLS: {0}")]
    Protocol(String),
    /// The connection closed.
    #[error("TLS: the connection closed: {0}")]
    Closed(String),
}

/// A certificate, key or revocation list cannot be used.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error(
    "{setting}{}: {advice}",
    .file.as_ref().map(|file| format!(" ({})", file.display())).unwrap_or_default()
)]
pub struct TlsFileError {
    /// The field of [`Tls`].
    pub setting: &'static str,
    /// The file, if the setting names one.
    pub file: Option<PathBuf>,
    /// What is wrong, and what to do.
    pub advice: String,
}

impl TlsFileError {
    /// False if another try may succeed, because the file may be missing or half written only for a while.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        self.file.is_none() || self.advice == READ_ONLY_ADVICE
    }
}

impl TlsError {
    /// The response body for a plain request on a TLS-only port, as Go's server sends it.
    pub(crate) const REQUIRED: &str = "Client sent an HTTP request to an HTTPS server.\n";

    /// The TLS error inside an I/O error, if any.
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::other(error)
    }
}
