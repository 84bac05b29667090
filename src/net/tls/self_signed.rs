//! A self-signed certificate, for trying things out.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};

use crate::tls::{Tls, TlsFileError};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

impl Tls {
    /// Encrypts without authenticating the other members, like etcd's `--peer-auto-tls`: only for
    /// experiments. [`Tls::from_secret_file`] is as simple, and authenticates them.
    ///
    /// Creates `cert.pem` and `key.pem` in `directory` for these host names and IP addresses, unless both
    /// exist. etcd's files can be used as well, but their keys (P-521) need the feature `tls`.
    ///
    /// # Errors
    /// If the files cannot be written, or only one of them exists.
    pub fn self_signed<H: Into<String>>(
        directory: impl AsRef<Path>,
        hosts: impl IntoIterator<Item = H>,
    ) -> Result<Self, TlsFileError> {
        let directory = directory.as_ref();
        let (certificate, key) = (directory.join("cert.pem"), directory.join("key.pem"));
        let unwritable = |setting, file: &Path, error: io::Error| {
            let advice = format!("the file cannot be written: {error}");
            TlsFileError { setting, file: Some(file.to_owned()), advice }
        };
        let (has_certificate, has_key) = (certificate.exists(), key.exists());
        if has_certificate != has_key {
            let (setting, file) = if has_key { ("cert_file", certificate) } else { ("key_file", key) };
            let advice =
                "missing, but the other of the two files exists: restore this one, or remove the other";
            return Err(TlsFileError { setting, file: Some(file), advice: advice.to_owned() });
        }
        if !has_key {
            let (certificate_text, key_text) =
                make(hosts.into_iter().map(Into::into).collect()).map_err(|error| {
                    let advice = format!("no certificate can be made for them: {error}");
                    TlsFileError { setting: "hosts", file: None, advice }
                })?;
            let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
            let written = created.and_then(|()| write(&key, 0o600, &key_text));
            written.map_err(|error| unwritable("key_file", &key, error))?;
            write(&certificate, 0o644, &certificate_text).map_err(|error| {
                // A key without its certificate would be an error at the next start.
                let _ = fs::remove_file(&key);
                unwritable("cert_file", &certificate, error)
            })?;
        }
        Ok(Self { insecure: true, ..Self::without_authority(certificate, key) })
    }
}

/// Makes a certificate and its key, in PEM format.
fn make(hosts: Vec<String>) -> Result<(String, String), rcgen::Error> {
    let key = KeyPair::generate()?;
    let mut certificate = CertificateParams::new(hosts)?;
    certificate.distinguished_name.push(DnType::CommonName, "raftring");
    certificate.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // The clocks of other members may be behind.
    certificate.not_before = (SystemTime::now() - DAY).into();
    certificate.not_after = (SystemTime::now() + 365 * DAY).into();
    Ok((certificate.self_signed(&key)?.pem(), key.serialize_pem()))
}

fn write(file: &Path, mode: u32, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(mode).open(file)?.write_all(text.as_bytes())
}
