//! Reads the files that [`Tls`] names, and says what is wrong with them.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::secret::SECRET_DIGITS;
use crate::tls::{Tls, TlsFileError};

#[derive(Hash)]
pub(super) struct File {
    /// The field of [`Tls`] that names the file.
    setting: &'static str,
    source: Source,
    contents: Vec<u8>,
}

#[derive(Hash)]
enum Source {
    Path(PathBuf),
    /// The name of a constructor's argument.
    Argument(&'static str),
}

pub(super) struct Files(Vec<File>);

impl Files {
    pub(super) fn read(settings: &Tls) -> Result<Self, TlsFileError> {
        // These two settings are no options, so they are empty if something else replaces them.
        let required = |path| {
            Some(path).filter(|path: &&PathBuf| {
                !path.as_os_str().is_empty() || settings.in_memory.is_empty() && !settings.has_secret()
            })
        };
        let named = [
            ("cert_file", required(&settings.cert_file)),
            ("key_file", required(&settings.key_file)),
            ("client_cert_file", settings.client_cert_file.as_ref()),
            ("client_key_file", settings.client_key_file.as_ref()),
            ("trusted_ca_file", settings.trusted_ca_file.as_ref()),
            ("crl_file", settings.crl_file.as_ref()),
            ("secret_file", settings.secret_file.as_ref()),
        ];
        let read = |(setting, path): (&'static str, Option<&PathBuf>)| {
            let in_memory = || {
                let given = settings.in_memory.iter().find(|given| given.setting == setting)?;
                Some(Ok(File {
                    setting,
                    source: Source::Argument(given.argument),
                    contents: given.contents.to_vec(),
                }))
            };
            path.map(|path| File::read(setting, path)).or_else(in_memory)
        };
        named.into_iter().filter_map(read).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn get(&self, setting: &str) -> Option<&File> {
        self.0.iter().find(|file| file.setting == setting)
    }

    /// A hash of the contents, so that no copy of the private key is kept for comparison.
    pub(super) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.0.hash(&mut hasher);
        hasher.finish()
    }
}

impl File {
    fn read(setting: &'static str, path: &Path) -> Result<Self, TlsFileError> {
        let contents = fs::read(path).map_err(|error| {
            if setting == "secret_file" && !is_no_secret(path) {
                return TlsFileError { setting, file: None, advice: NO_SECRET_FILE.to_owned() };
            }
            if setting != "secret_file" && !is_safe_to_show(path) {
                return TlsFileError { setting, file: None, advice: NO_PATH.to_owned() };
            }
            let advice = unreadable(path, &error);
            TlsFileError { setting, file: Some(path.to_owned()), advice }
        })?;
        Ok(Self { setting, source: Source::Path(path.to_owned()), contents })
    }

    pub(super) fn contents(&self) -> &[u8] {
        &self.contents
    }

    /// Its name in a command that an error advises.
    fn name(&self) -> String {
        match &self.source {
            Source::Path(path) => path.display().to_string(),
            Source::Argument(_) => "FILE".to_owned(),
        }
    }

    pub(super) fn error(&self, advice: impl Into<String>) -> TlsFileError {
        let (setting, file) = match &self.source {
            Source::Path(path) => (self.setting, Some(path.clone())),
            Source::Argument(argument) => (*argument, None),
        };
        TlsFileError { setting, file, advice: advice.into() }
    }

    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
        self.sections("certificate", "x509")
    }

    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsFileError> {
        let text = Tls::pem_text(&self.contents);
        if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
            let file = self.name();
            return Err(self.error(format!(
                "the key is encrypted with a password: decrypt it with `openssl pkey -in {file} -out NEW_FILE`"
            )));
        }
        self.sections("private key", "pkey").map(|mut keys| keys.swap_remove(0))
    }

    /// Certificate revocation lists, which etcd reads in DER format.
    pub(super) fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsFileError> {
        match self.contents.first() {
            Some(&SEQUENCE) => Ok(vec![self.contents.clone().into()]),
            _ => self.sections("revocation list", "crl"),
        }
    }

    /// All PEM sections of one kind. `command` is the openssl command that converts them.
    fn sections<T: PemObject>(&self, wanted: &str, command: &str) -> Result<Vec<T>, TlsFileError> {
        let text = Tls::pem_text(&self.contents);
        if text.lines().any(continues_behind_begin) {
            return Err(self.error(
                "its line breaks are missing: they may have become spaces or `\\n` when the text was copied",
            ));
        }
        let count = |start| text.lines().filter(|line| line.starts_with(start)).count();
        match T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(found) if found.is_empty() => Err(self.error(self.explain_missing(wanted, command))),
            // The parser skips a section whose BEGIN is not at the start of a line.
            Ok(_) if count("-----BEGIN ") != count("-----END ") => {
                Err(self.error("a BEGIN or END is missing, or not at the start of its line"))
            }
            Ok(found) => Ok(found),
            Err(pem::Error::MissingSectionEnd { .. }) => {
                Err(self.error("the last section has no END line: the file is incomplete"))
            }
            Err(error) => Err(self.error(format!("the file is damaged: {error}"))),
        }
    }

    fn explain_missing(&self, wanted: &str, command: &str) -> String {
        let file = self.name();
        let text = Tls::pem_text(&self.contents);
        let sections =
            text.lines().filter_map(|line| line.strip_prefix("-----BEGIN ")?.split("-----").next());
        let sections: Vec<_> = sections.collect();
        match self.contents.as_slice() {
            contents if contents.trim_ascii().is_empty() => "the file is empty".to_owned(),
            // The version of a PKCS #12 container; certificates and keys begin with other values.
            [SEQUENCE, 0x82, _, _, 2, 1, 3, ..] => format!(
                "a PKCS #12 container, not PEM: convert it with `openssl pkcs12 -nodes -in {file} -out NEW_FILE`"
            ),
            [SEQUENCE, ..] => format!(
                "in DER format, not PEM: convert it with `openssl {command} -inform der -in {file} -out NEW_FILE`"
            ),
            _ if sections.contains(&"CERTIFICATE REQUEST") => {
                format!("no {wanted}, but a request for a certificate: an authority has to sign it")
            }
            _ if sections.contains(&"TRUSTED CERTIFICATE") => {
                format!("in openssl's own format: convert it with `openssl x509 -in {file} -out NEW_FILE`")
            }
            _ if sections.is_empty() => format!("no {wanted} in PEM format: no line starts with -----BEGIN"),
            _ => format!("no {wanted}, but {}: are two files swapped?", sections.join(", ")),
        }
    }
}

impl Tls {
    /// Normalizes the text of a PEM file for parsers, however the file was edited and copied. This is for
    /// applications that read certificates themselves.
    ///
    /// The file may have whitespace around its lines, be encoded in UTF-16, or have a byte order mark. In
    /// concatenated files the encodings may differ, the mark may be in the middle, and the first line of one file
    /// may continue the last line of the previous file.
    #[must_use]
    pub fn pem_text(contents: &[u8]) -> String {
        // PEM is ASCII, so dropping the zeros decodes UTF-16 of either byte order, even in a part of the file. The bytes of its
        // byte order mark never occur in UTF-8.
        let bytes: Vec<_> =
            contents.iter().copied().filter(|byte| !matches!(byte, 0 | 0xfe | 0xff)).collect();
        let text = String::from_utf8_lossy(&bytes);
        let text = text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
        // Of a no-break space in UTF-16 an invalid byte is left.
        let is_padding = |c: char| c.is_whitespace() || c == char::REPLACEMENT_CHARACTER;
        text.split(['\n', '\r']).map(|line| line.trim_matches(is_padding)).collect::<Vec<_>>().join("\n")
    }
}

/// True if the contents of a section follow its BEGIN on the same line.
fn continues_behind_begin(line: &str) -> bool {
    let label = line.strip_prefix("-----BEGIN ").and_then(|label| label.split_once("-----"));
    label.is_some_and(|(_, rest)| !rest.is_empty())
}

/// The first byte of everything in DER format.
const SEQUENCE: u8 = 0x30;

const NO_PATH: &str = "no such file exists. The value is not shown, because it may be a private key or a token: \
    give the path of a PEM file, and not its text";

const NO_SECRET_FILE: &str = "no such file exists. The value is not shown, because it may be the secret itself: \
    give the path of a file with the secret";

/// The longest extension of a file's name, such as `pkcs12`.
const EXTENSION_BYTES_MAX: usize = 6;

/// The longest path of a missing file that is shown although nothing says that it is a path. A private key is longer, and so is a
/// token of `raftring-member`.
const BARE_PATH_BYTES_MAX: usize = 15;

/// False if the setting may have a key in place of a path, as PEM or in Base64. Neither has a dot.
fn is_safe_to_show(path: &Path) -> bool {
    let has_extension = path.extension().is_some_and(|it| it.len() <= EXTENSION_BYTES_MAX);
    let is_in_directory = path.parent().is_some_and(|it| it.file_name().is_some() && it.is_dir());
    let is_short = path.as_os_str().len() <= BARE_PATH_BYTES_MAX;
    let is_pem = path.to_string_lossy().contains("-----");
    fs::symlink_metadata(path).is_ok() || !is_pem && (has_extension || is_in_directory || is_short)
}

/// False if the setting may have a secret in place of a path, or most of one.
fn is_no_secret(path: &Path) -> bool {
    let is_in_directory = path.ancestors().skip(1).any(|it| it.file_name().is_some() && it.is_dir());
    fs::symlink_metadata(path).is_ok() || is_in_directory || path.as_os_str().len() < SECRET_DIGITS / 2
}

fn unreadable(path: &Path, error: &Error) -> String {
    match error.kind() {
        ErrorKind::NotFound if path.as_os_str().is_empty() => "not set".to_owned(),
        ErrorKind::NotFound if fs::symlink_metadata(path).is_ok() => {
            "the symbolic link leads to a file that does not exist".to_owned()
        }
        ErrorKind::NotFound => "the file does not exist".to_owned(),
        ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!("permission denied: let the user with id {user}, who runs this process, read it")
        }
        ErrorKind::IsADirectory => "a directory: name a file in it".to_owned(),
        _ => format!("the file cannot be read: {error}"),
    }
}
