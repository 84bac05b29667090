//! An authority, and a certificate that members and clients share.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
#[cfg(feature = "tls")]
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
#[cfg(not(feature = "tls"))]
#[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
use tokio_rustls::rustls::crypto::ring::default_provider;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

pub struct Certificates {
    folder: PathBuf,
    authority: CertifiedIssuer<'static, KeyPair>,
    hosts: Vec<String>,
}

impl Certificates {
    /// Valid for these addresses, and for 127.0.0.1, from which members connect.
    pub fn new(folder: &Path, addresses: impl IntoIterator<Item = IpAddr>) -> Arc<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, key()).expect("an authority");
        fs::write(folder.join("ca.pem"), authority.pem()).expect("written");
        let addresses = addresses.into_iter().chain([Ipv4Addr::LOCALHOST.into()]);
        let hosts = addresses.map(|address| address.to_string()).collect();
        let certificates = Self { folder: folder.to_owned(), authority, hosts };
        certificates.renew();
        Arc::new(certificates)
    }

    /// Replaces the certificate and its key.
    pub fn renew(&self) {
        let mut params = CertificateParams::new(self.hosts.clone()).expect("addresses");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let key = key();
        let certificate = params.signed_by(&key, &self.authority).expect("signed");
        fs::write(self.folder.join("cert.pem"), certificate.pem()).expect("written");
        fs::write(self.folder.join("key.pem"), key.serialize_pem()).expect("written");
    }

    pub fn file(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// Flags of a member of either kind.
    pub fn flags(&self) -> Vec<String> {
        let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| self.file(name));
        vec![
            format!("--peer-cert-file={cert}"),
            format!("--peer-key-file={key}"),
            format!("--peer-trusted-ca-file={ca}"),
            "--peer-client-cert-auth".to_owned(),
            format!("--cert-file={cert}"),
            format!("--key-file={key}"),
            format!("--trusted-ca-file={ca}"),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// TLS settings for a client, with or without a client certificate.
    #[allow(deprecated, reason = "rustls marks ring because it has no post-quantum algorithms")]
    pub fn client(&self, is_certified: bool) -> TlsConfig {
        let read = |name| fs::read(self.folder.join(name)).expect("a file");
        let certificate = |name| Certificate::from_pem(&read(name)).expect("a certificate");
        let key = PrivateKey::from_pem(&read("key.pem")).expect("a key");
        let own = ClientCert::new_with_certs(&[certificate("cert.pem")], key);
        TlsConfig::builder()
            .root_certs(RootCerts::new_with_certs(&[certificate("ca.pem")]))
            .client_cert(is_certified.then_some(own))
            .unversioned_rustls_crypto_provider(Arc::new(default_provider()))
            .build()
    }
}

fn key() -> KeyPair {
    KeyPair::generate().expect("a key")
}
