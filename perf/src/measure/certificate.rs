//! The certificate of a run over TLS.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use raftring::{Tls, TlsVersion};
use serde::{Deserialize, Serialize};

/// The cipher suite of all programs, because their figures would differ with others.
pub const CIPHER_SUITE: &str = "TLS_AES_256_GCM_SHA384";

/// A certificate and its key, for followers in other processes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Pem {
    certificate: String,
    key: String,
}

/// Makes a certificate in `folder` for all members of a run. It is signed by itself and trusted as an authority, so that
/// members check the certificates of each other.
pub fn make(folder: &Path) -> Result<Tls> {
    make_for(folder, ["127.0.0.1".to_owned()])
}

/// Like [`make`], for members at these names and addresses.
pub fn make_for(folder: &Path, hosts: impl IntoIterator<Item = String>) -> Result<Tls> {
    let made = self_signed(folder, hosts)?;
    Ok(settings(&made.cert_file, &made.key_file))
}

#[cfg(any(feature = "tls", feature = "tls-ring"))]
fn self_signed(folder: &Path, hosts: impl IntoIterator<Item = String>) -> Result<Tls> {
    Ok(Tls::self_signed(folder, hosts)?)
}

#[cfg(not(any(feature = "tls", feature = "tls-ring")))]
fn self_signed(_: &Path, _: impl IntoIterator<Item = String>) -> Result<Tls> {
    anyhow::bail!(
        "this build has no TLS: call it by perf/run.sh, or build it by `cargo build --release -p raftring-perf`"
    )
}

/// Reads the files of [`make_for`].
pub fn read(tls: &Tls) -> Result<Pem> {
    let text =
        |file: &Path| fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()));
    Ok(Pem { certificate: text(&tls.cert_file)?, key: text(&tls.key_file)? })
}

/// Writes a certificate that another process has made to `folder`.
pub fn save(folder: &Path, pem: &Pem) -> Result<Tls> {
    let files = [("cert.pem", &pem.certificate), ("key.pem", &pem.key)];
    let [certificate, key] = files.map(|(name, text)| {
        let path = folder.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display())).map(|()| path)
    });
    Ok(settings(&certificate?, &key?))
}

fn settings(certificate: &Path, key: &Path) -> Tls {
    let mut settings = Tls::new(certificate, key, certificate);
    settings.min_version = TlsVersion::V1_3;
    settings.cipher_suites = vec![CIPHER_SUITE.to_owned()];
    settings
}
