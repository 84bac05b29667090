//! Certificates for tests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftring::{Config, Tls};
use raftring_testkit::free_port;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension, DnType, IsCa,
    Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

/// True if members of tests connect with TLS, unless a test says otherwise.
pub fn is_requested() -> bool {
    std::env::var_os("RAFTRING_TEST_TLS").is_some()
}

/// Ports for TLS by the plain address of their member, for members that restart.
static SECURE: Mutex<BTreeMap<SocketAddr, SocketAddr>> = Mutex::new(BTreeMap::new());

/// Listens with TLS on another port, so that tests can also speak plain HTTP to a member. Returns that address.
pub fn listen_beside(config: &mut Config, plain: SocketAddr) -> SocketAddr {
    secure(config);
    config.listen_tls = false;
    config.allow_plaintext = true;
    let known = SECURE.lock().expect("no panic").get(&plain).copied();
    let address = known.unwrap_or_else(|| free_port(plain.ip()));
    config.listen_urls = vec![format!("https://{address}")];
    address
}

/// Keeps the port for the next start of a member.
pub fn remember(plain: Option<SocketAddr>, secure: Option<SocketAddr>) {
    if let Some((plain, secure)) = plain.zip(secure) {
        SECURE.lock().expect("no panic").insert(plain, secure);
    }
}

/// Accepts and makes TLS connections, with certificates that members check.
pub fn secure(config: &mut Config) {
    // Made once for each build folder, because nothing would remove it at the end of a process.
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("tls-shared");
    if !folder.exists() {
        let files = Files::new(&Authority::new(), &["127.0.0.1", "::1", "localhost"]);
        // Another test may have been faster.
        let _ = std::fs::rename(&files.0, &folder);
    }
    secure_with(config, &Tls::new(folder.join(CERTIFICATE), folder.join(KEY), folder.join(AUTHORITIES)));
}

/// The same with these settings.
pub fn secure_with(config: &mut Config, tls: &Tls) {
    config.listen_tls = true;
    config.tls = Some(tls.clone());
    for url in &mut config.peer_urls {
        *url = url.replacen("http:", "https:", 1);
    }
}

const CERTIFICATE: &str = "cert.pem";
const KEY: &str = "key.pem";
const AUTHORITIES: &str = "ca.pem";

/// The files of a member, in a directory that is removed at the end of a test.
pub struct Files(PathBuf);

impl Files {
    /// A certificate for these hosts, and the authority that signs it.
    pub fn new(authority: &Authority, hosts: &[&str]) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("tls-{}-{number}", std::process::id());
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir_all(&folder).expect("a directory");
        let files = Self(folder);
        files.trust(&[authority]);
        files.install(&authority.certify(hosts));
        files
    }

    /// Replaces the certificate and its key.
    pub fn install(&self, (certificate, key): &(String, String)) {
        std::fs::write(self.certificate(), certificate).expect("written");
        std::fs::write(self.key(), key).expect("written");
    }

    /// Replaces the authorities.
    pub fn trust(&self, authorities: &[&Authority]) {
        let all: String = authorities.iter().map(|authority| authority.pem.as_str()).collect();
        std::fs::write(self.authorities(), all).expect("written");
    }

    pub fn settings(&self) -> Tls {
        Tls::new(self.certificate(), self.key(), self.authorities())
    }

    pub fn certificate(&self) -> PathBuf {
        self.0.join(CERTIFICATE)
    }

    pub fn key(&self) -> PathBuf {
        self.0.join(KEY)
    }

    pub fn authorities(&self) -> PathBuf {
        self.0.join(AUTHORITIES)
    }

    /// The flags with which etcd uses these files and requires certificates.
    pub fn etcd_flags(&self) -> Vec<String> {
        let flag = |name: &str, file: &Path| format!("--peer-{name}={}", file.display());
        vec![
            flag("cert-file", &self.certificate()),
            flag("key-file", &self.key()),
            flag("trusted-ca-file", &self.authorities()),
            "--peer-client-cert-auth".to_owned(),
        ]
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub pem: String,
}

impl Authority {
    pub fn new() -> Self {
        Self::named("authority")
    }

    pub fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// An authority that this one has signed, with a certificate of some 8 KB.
    pub fn below(&self, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // An unknown extension.
        let padding = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 99_999, 1], vec![7; 8_000]);
        params.custom_extensions.push(padding);
        let key = KeyPair::generate().expect("a key");
        let pem = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// A revocation list with one serial number.
    pub fn revoke(&self, serial: u64) -> String {
        let revoked = RevokedCertParams {
            serial_number: serial.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: serial.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).and_then(|list| list.pem()).expect("a list")
    }

    /// A certificate for these hosts, and its key.
    pub fn certify(&self, hosts: &[&str]) -> (String, String) {
        self.certify_with(hosts, |_| ())
    }

    /// The same, with changes.
    pub fn certify_with(
        &self,
        hosts: &[&str],
        adjust: impl FnOnce(&mut CertificateParams),
    ) -> (String, String) {
        let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("names");
        params.distinguished_name.push(DnType::CommonName, "member");
        adjust(&mut params);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }
}
