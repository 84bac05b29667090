//! This member's certificates, keys and rules, as rustls configurations.

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, RwLockReadGuard};

use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{Error, SupportedCipherSuite, SupportedProtocolVersion};

use super::certificate::Certificate;
use super::expiry::expiries;
use super::files::{File, Files};
use super::secret::{self, AcceptedKeys};
use super::sessions::Sessions;
use super::verifier::Verifier;
use super::vocabulary::Vocabulary;
use crate::net::resolve::{Resolver, look_up_name};
use crate::sync::{Mutex, RwLock};
use crate::tls::{READ_ONLY_ADVICE, Tls, TlsError, TlsFileError, TlsVersion};

/// What this member needs for TLS connections. One for each transport.
pub(crate) struct Credentials {
    pub(super) settings: Tls,
    /// False for a client that only sends requests. Such a client may have a read-only certificate.
    is_of_member: bool,
    current: RwLock<Current>,
    pub(super) sessions: Mutex<Sessions>,
    /// Looks up the names of members that connect.
    pub(super) names: Resolver<String>,
}

struct Current {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    verifier: Arc<Verifier>,
    fingerprint: u64,
    expiries: Vec<(&'static str, u64)>,
}

impl Credentials {
    /// Reads all files and checks all settings. Must be called by a thread that is not pinned, as [`Resolver::new`].
    pub(crate) fn load(settings: &Tls) -> Result<Self, TlsFileError> {
        Self::new(settings, false)
    }

    /// Like `load`, but refuses a read-only certificate, now and at each reload.
    pub(crate) fn load_for_member(settings: &Tls) -> Result<Self, TlsFileError> {
        Self::new(settings, true)
    }

    fn new(settings: &Tls, is_of_member: bool) -> Result<Self, TlsFileError> {
        check(settings)?;
        let current = Current::load(settings, is_of_member)?;
        Ok(Self {
            settings: settings.clone(),
            is_of_member,
            sessions: Mutex::new(Sessions::new(Arc::clone(&current.verifier))),
            current: RwLock::new(current),
            names: Resolver::new(look_up_name),
        })
    }

    fn current(&self) -> RwLockReadGuard<'_, Current> {
        self.current.read()
    }

    /// Reloads all files, and ends the connections whose secret or certificate they withdraw. If any file cannot be used, nothing changes.
    pub(crate) fn reload(&self) -> Result<(), TlsFileError> {
        let new = Current::load(&self.settings, self.is_of_member)?;
        // This lock keeps two reloads in one order for the handshakes and for the open connections.
        let mut current = self.current.write();
        self.sessions.lock().handle_reload(Arc::clone(&new.verifier));
        *current = new;
        Ok(())
    }

    /// True if the files have changed. It stays true after a failed reload: they may have been half written.
    pub(crate) fn have_files_changed(&self) -> bool {
        let loaded = self.current().fingerprint;
        Files::read(&self.settings).map_or(true, |files| files.fingerprint() != loaded)
    }

    /// The settings with certificates in use, each with its expiry in seconds since 1970.
    pub(crate) fn expiries(&self) -> Vec<(&'static str, u64)> {
        self.current().expiries.clone()
    }

    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current().client)
    }

    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().server)
    }

    /// The name that the certificate of the member at `host` must have. `host` comes from the member's URL.
    pub(crate) fn server_name(&self, host: &str) -> Result<ServerName<'static>, TlsError> {
        let name = match &self.settings.server_name {
            Some(name) => name,
            // A unix socket. etcd's sockets have names like `localhost:2380`, whose port is ignored.
            None if host.contains('/') => "localhost",
            None if host.matches(':').count() == 1 => host.split(':').next().unwrap_or(host),
            // The zone of an IPv6 address is meaningful only on this machine.
            None => host.split('%').next().unwrap_or(host),
        };
        match self::host("server_name", name) {
            // With a secret, the name is only a hint for proxies. No hint is sent for an IP address.
            Err(_) if self.settings.has_secret() => Ok(Ipv4Addr::UNSPECIFIED.into()),
            name => name.map_err(TlsError::File),
        }
    }
}

impl Current {
    fn load(settings: &Tls, is_of_member: bool) -> Result<Self, TlsFileError> {
        let files = Files::read(settings)?;
        let mut provider = provider();
        let (own, secret_keys) = match files.get("secret_file") {
            Some(file) => {
                secret::derive(file, &provider).map(|(own, keys)| (Some(own.into()), Some(keys)))?
            }
            None => (certified_key(&files, "cert_file", "key_file", &provider)?, None),
        };
        let own = own.ok_or_else(|| refuse("cert_file", "not set"))?;
        let other = certified_key(&files, "client_cert_file", "client_key_file", &provider)?;
        let verifier = Arc::new(verifier(settings, &files, secret_keys, &provider)?);
        let mut chains = vec![("cert_file", &own.cert[..])];
        chains.extend(other.as_ref().map(|other| ("client_cert_file", &other.cert[..])));
        if is_of_member {
            refuse_read_only(&chains, &files)?;
        }
        let expiries = if settings.has_secret() { Vec::new() } else { expiries(&chains, &verifier) };
        if !settings.cipher_suites.is_empty() {
            provider.cipher_suites = cipher_suites(&settings.cipher_suites, &provider.cipher_suites)?;
        }
        let provider = Arc::new(provider);
        let versions: &[&SupportedProtocolVersion] = match settings.min_version {
            TlsVersion::V1_2 if !settings.has_secret() => &[&TLS13, &TLS12],
            TlsVersion::V1_2 | TlsVersion::V1_3 => &[&TLS13],
        };
        let unusable = |_| {
            let cause = Vocabulary::of(settings).name(if settings.has_secret() {
                "secret_file"
            } else {
                "min_version"
            });
            refuse("cipher_suites", format!("none of them belongs to TLS 1.3, which {cause} requires"))
        };

        let client = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_protocol_versions(versions).map_err(unusable)?;
        let client = client.dangerous().with_custom_certificate_verifier(verifier.clone());
        let presented = SingleCertAndKey::from(other.unwrap_or_else(|| Arc::clone(&own)));
        let mut client = client.with_client_cert_resolver(Arc::new(presented));
        client.enable_secret_extraction = true;
        client.resumption = Resumption::disabled();

        let server = ServerConfig::builder_with_provider(provider);
        let server = server.with_protocol_versions(versions).map_err(unusable)?;
        let server = if requires_certificates(settings) {
            server.with_client_cert_verifier(verifier.clone())
        } else {
            server.with_no_client_auth()
        };
        let mut server = server.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        server.enable_secret_extraction = true;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(Self {
            client: client.into(),
            server: server.into(),
            verifier,
            fingerprint: files.fingerprint(),
            expiries,
        })
    }
}

impl Tls {
    /// Checks all settings and reads all files, as `Transport::start` does. Only that call also refuses a read-only certificate.
    ///
    /// # Errors
    /// Names the first setting or file that cannot be used, and says what to do.
    pub fn validate(&self) -> Result<(), TlsFileError> {
        Credentials::load(self).map(drop)
    }
}

/// The crypto provider: aws-lc-rs if both are built in.
pub(super) fn provider() -> CryptoProvider {
    #[cfg(feature = "tls")]
    return rustls::crypto::aws_lc_rs::default_provider();
    #[cfg(all(feature = "tls-ring", not(feature = "tls")))]
    #[allow(deprecated, reason = "rustls marks it because it has no post-quantum algorithms")]
    return rustls::crypto::ring::default_provider();
    #[cfg(not(any(feature = "tls", feature = "tls-ring")))]
    compile_error!("build with the feature `tls` or `tls-ring`, not with `rustls` alone");
}

fn refuse(setting: &'static str, advice: impl Into<String>) -> TlsFileError {
    TlsFileError { setting, file: None, advice: advice.into() }
}

/// As in etcd, a trusted CA implies that client certificates are required.
fn requires_certificates(settings: &Tls) -> bool {
    settings.admits_only_its_own() || settings.client_cert_auth && !settings.insecure
}

/// Refuses a setting that a secret would silently override.
fn check_beside_secret(settings: &Tls) -> Result<(), TlsFileError> {
    let has_pem = settings.in_memory.iter().any(|given| given.setting == "cert_file");
    let others = [
        ("cert_file", has_pem || !settings.cert_file.as_os_str().is_empty()),
        ("key_file", !settings.key_file.as_os_str().is_empty()),
        ("client_cert_file", settings.client_cert_file.is_some()),
        ("trusted_ca_file", settings.trusted_ca_file.is_some()),
        ("crl_file", settings.crl_file.is_some()),
        ("allowed_cn", !settings.allowed_cn.is_empty()),
        ("allowed_hostname", !settings.allowed_hostname.is_empty()),
        ("insecure", settings.insecure),
    ];
    match others.into_iter().find(|(_, is_set)| *is_set) {
        Some((setting, _)) => Err(refuse(setting, "not together with a secret: clear one of them")),
        None => Ok(()),
    }
}

fn check(settings: &Tls) -> Result<(), TlsFileError> {
    if settings.has_secret() {
        check_beside_secret(settings)?;
    }
    let name = |field| Vocabulary::of(settings).name(field);
    let incomplete_pair =
        |missing, given| refuse(missing, format!("not set, but {} is: set both", name(given)));
    match (&settings.client_cert_file, &settings.client_key_file) {
        (Some(_), None) => return Err(incomplete_pair("client_key_file", "client_cert_file")),
        (None, Some(_)) => return Err(incomplete_pair("client_cert_file", "client_key_file")),
        _ => {}
    }
    let has_cn = !settings.allowed_cn.is_empty();
    let has_hostname = !settings.allowed_hostname.is_empty();
    if has_cn && has_hostname {
        let advice = format!("not together with {}: clear one of them", name("allowed_hostname"));
        return Err(refuse("allowed_cn", advice));
    }
    if (has_cn || has_hostname) && !requires_certificates(settings) {
        let advice = format!(
            "members that connect would not be checked: set {}, and not {}",
            name("trusted_ca_file"),
            name("insecure")
        );
        return Err(refuse(if has_cn { "allowed_cn" } else { "allowed_hostname" }, advice));
    }
    settings.server_name.as_deref().map_or(Ok(()), |name| host("server_name", name).map(drop))
}

fn host(setting: &'static str, name: &str) -> Result<ServerName<'static>, TlsFileError> {
    ServerName::try_from(name.to_owned()).map_err(|_| {
        refuse(
            setting,
            format!("`{name}` is not a host name or IP address: write it without scheme and port"),
        )
    })
}

fn certified_key(
    files: &Files,
    certificate: &str,
    key: &str,
    provider: &CryptoProvider,
) -> Result<Option<Arc<CertifiedKey>>, TlsFileError> {
    let (Some(certificate), Some(key)) = (files.get(certificate), files.get(key)) else { return Ok(None) };
    let p521 = if cfg!(feature = "tls") { "P-521" } else { "P-521 (with the feature `tls`)" };
    let certified = CertifiedKey::from_der(certificate.certificates()?, key.private_key()?, provider);
    certified.map(|certified| Some(Arc::new(certified))).map_err(|error| match error {
        Error::General(_) => key.error(format!(
            "not a supported key: use ECDSA with P-256, P-384 or {p521}, Ed25519, or RSA from 2048 bits"
        )),
        Error::InconsistentKeys(_) => key
            .error("the key of another certificate: this member's certificate must be the first in its file"),
        error => certificate.error(format!("the first certificate cannot be used: {error}")),
    })
}

/// The other members would refuse such a certificate, unless they are of a release that ignores the mark.
fn refuse_read_only(chains: &[(&str, &[CertificateDer<'_>])], files: &Files) -> Result<(), TlsFileError> {
    for (setting, chain) in chains {
        let is_marked = chain.iter().filter_map(Certificate::parse).any(|it| it.is_read_only());
        if is_marked && let Some(file) = files.get(setting) {
            return Err(file.error(READ_ONLY_ADVICE));
        }
    }
    Ok(())
}

fn verifier(
    settings: &Tls,
    files: &Files,
    secret_keys: Option<AcceptedKeys>,
    provider: &CryptoProvider,
) -> Result<Verifier, TlsFileError> {
    let hosts = settings.allowed_hostname.iter().map(|name| host("allowed_hostname", name));
    Ok(Verifier {
        secret_keys,
        authorities: authorities(settings, files)?,
        revoked: files.get("crl_file").map(revoked).transpose()?.unwrap_or_default(),
        allowed_cn: settings.allowed_cn.clone(),
        allowed_hostname: hosts.collect::<Result<_, _>>()?,
        insecure: settings.insecure,
        algorithms: provider.signature_verification_algorithms,
        vocabulary: Vocabulary::of(settings),
    })
}

fn authorities(settings: &Tls, files: &Files) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let check = |one: &CertificateDer<'_>| webpki::anchor_from_trusted_cert(one).map(drop);
    if let Some(file) = files.get("trusted_ca_file") {
        let found = file.certificates()?;
        let checked = found.iter().try_for_each(check);
        checked.map_err(|error| file.error(format!("a certificate cannot be used: {error}")))?;
        return Ok(found);
    }
    if settings.insecure || settings.has_secret() {
        return Ok(Vec::new());
    }
    let mut found = rustls_native_certs::load_native_certs().certs;
    found.retain(|one| check(one).is_ok());
    if found.is_empty() {
        let advice = "not set, and the operating system has no CA certificates: set it";
        return Err(refuse("trusted_ca_file", advice));
    }
    Ok(found)
}

/// The serial numbers in the revocation lists.
fn revoked(file: &File) -> Result<HashSet<Vec<u8>>, TlsFileError> {
    let mut serials = HashSet::new();
    for list in file.revocation_lists()? {
        let damaged = |error| file.error(format!("a revocation list is damaged: {error}"));
        let (_, list) = x509_parser::parse_x509_crl(&list).map_err(damaged)?;
        serials.extend(list.iter_revoked_certificates().map(|one| one.serial().to_bytes_be()));
    }
    Ok(serials)
}

/// The suites with these names, in this order.
fn cipher_suites(
    names: &[String],
    known: &[SupportedCipherSuite],
) -> Result<Vec<SupportedCipherSuite>, TlsFileError> {
    // rustls has its own prefix for the suites of TLS 1.3.
    let iana = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let find = |name: &String| {
        let name = name.trim().to_ascii_uppercase();
        // Go has shorter names for some suites.
        let names = [format!("{name}_SHA256"), name.clone()];
        known.iter().find(|suite| names.contains(&iana(suite))).copied().ok_or_else(|| {
            let known: Vec<_> = known.iter().map(iana).collect();
            refuse("cipher_suites", format!("`{name}` is not supported; supported are {}", known.join(", ")))
        })
    };
    names.iter().map(find).collect()
}
