//! etcd's flags for certificates, and the settings that follow from them.

pub(crate) mod clients;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use clap::{ArgAction, Args, ValueEnum};
use raftring::{Tls, TlsFileError, TlsVersion};

use crate::command_line::go_bool;

/// How often the files for connections between members are checked for changes.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Where etcd keeps its self-signed certificates, in the data directory.
const SELF_SIGNED: &str = "fixtures";

/// Go always offers these suites: `--cipher-suites` selects only suites of TLS 1.2.
const TLS_1_3_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// All files are in PEM format and are reloaded when they have changed.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "TLS")]
pub(crate) struct TlsFlags {
    /// The server certificate for client connections, followed by any intermediate certificates.
    #[arg(long, value_name = "FILE")]
    cert_file: Option<String>,
    /// The private key of --cert-file.
    #[arg(long, value_name = "FILE")]
    key_file: Option<String>,
    /// Requires a certificate from clients. --trusted-ca-file implies it.
    #[arg(long, num_args = 0..=1, default_value_t = false, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    client_cert_auth: bool,
    /// The CA certificates that sign clients' certificates [default: the CAs of the operating system].
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<String>,
    /// Generates a self-signed certificate for client connections if there is no --cert-file.
    #[arg(long, num_args = 0..=1, default_value_t = false, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    auto_tls: bool,
    /// This member's certificate for peer connections, followed by any intermediate certificates.
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<String>,
    /// The private key of --peer-cert-file.
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<String>,
    /// A separate client certificate for outgoing peer connections.
    #[arg(long, value_name = "FILE")]
    peer_client_cert_file: Option<String>,
    /// The private key of --peer-client-cert-file.
    #[arg(long, value_name = "FILE")]
    peer_client_key_file: Option<String>,
    /// Requires a certificate from members that connect. --peer-trusted-ca-file implies it.
    #[arg(long, num_args = 0..=1, default_value_t = false, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    peer_client_cert_auth: bool,
    /// The CA certificates that sign members' certificates [default: the CAs of the operating system].
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<String>,
    /// Encrypts peer connections without authentication, if there is no --peer-cert-file.
    #[arg(long, num_args = 0..=1, default_value_t = false, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    peer_auto_tls: bool,
    /// A certificate revocation list for members' certificates.
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<String>,
    /// Common names, separated by commas: members' certificates need one of them.
    #[arg(long, value_name = "NAMES")]
    peer_cert_allowed_cn: Option<String>,
    /// Host names, separated by commas: members' certificates must be valid for one of them.
    #[arg(long, value_name = "NAMES")]
    peer_cert_allowed_hostname: Option<String>,
    /// Accepts members from addresses that their certificate does not name.
    #[arg(long, alias = "experimental-peer-skip-client-san-verification", num_args = 0..=1, default_value_t = false, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    peer_skip_client_san_verification: bool,
    /// Cipher suites of TLS 1.2 for clients and members, separated by commas [default: all secure ones].
    #[arg(long, value_name = "NAMES")]
    cipher_suites: Option<String>,
    /// The oldest version of TLS for clients and members.
    #[arg(long, value_enum, default_value_t = MinVersion::Tls12)]
    tls_min_version: MinVersion,
}

/// Versions of TLS as etcd spells them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum MinVersion {
    #[value(name = "TLS1.2")]
    Tls12,
    #[value(name = "TLS1.3")]
    Tls13,
}

/// A flag and its value; an empty value is none.
type Flag<'a> = (&'a str, &'a Option<String>);

/// Returns the flag from which a setting of raftring comes.
type FlagOf = fn(&str) -> Option<&'static str>;

impl TlsFlags {
    /// Finds flags that contradict each other, and files that cannot be used.
    pub(crate) fn check(&self) -> Result<()> {
        let has_suites = path(&self.cipher_suites).is_some();
        ensure!(
            !has_suites || self.tls_min_version == MinVersion::Tls12,
            "--cipher-suites: it chooses suites of TLS 1.2, which --tls-min-version rules out: give one of the two"
        );
        if let Some(tls) = self.peers()? {
            tls.validate().map_err(|error| peer_problem(&error))?;
        }
        if let Some(tls) = self.clients()? {
            clients::config(&tls)?;
        }
        Ok(())
    }

    /// True if members can be reached over TLS.
    pub(crate) fn has_peer_certificate(&self) -> bool {
        self.peer_auto_tls || path(&self.peer_cert_file).is_some()
    }

    /// True if clients can be served over TLS.
    pub(crate) fn has_client_certificate(&self) -> bool {
        self.auto_tls || path(&self.cert_file).is_some()
    }

    /// Settings for connections between members; `None` without a certificate. With --peer-auto-tls a
    /// certificate is generated for these hosts.
    pub(crate) fn load_peers(&self, data: &Path, hosts: Vec<String>) -> Result<Option<Tls>> {
        match self.peers()? {
            None if self.peer_auto_tls => self.self_signed(data, "peer", hosts, peer_flag).map(Some),
            tls => Ok(tls),
        }
    }

    /// Settings for connections of clients; `None` without a certificate.
    pub(crate) fn load_clients(&self, data: &Path, hosts: Vec<String>) -> Result<Option<Tls>> {
        match self.clients()? {
            None if self.auto_tls => self.self_signed(data, "client", hosts, client_flag).map(Some),
            tls => Ok(tls),
        }
    }

    fn peers(&self) -> Result<Option<Tls>> {
        let pair = [("--peer-cert-file", &self.peer_cert_file), ("--peer-key-file", &self.peer_key_file)];
        let others = [
            ("--peer-client-cert-file", path(&self.peer_client_cert_file).is_some()),
            ("--peer-client-key-file", path(&self.peer_client_key_file).is_some()),
            ("--peer-client-cert-auth", self.peer_client_cert_auth),
            ("--peer-trusted-ca-file", path(&self.peer_trusted_ca_file).is_some()),
            ("--peer-crl-file", path(&self.peer_crl_file).is_some()),
            ("--peer-cert-allowed-cn", path(&self.peer_cert_allowed_cn).is_some()),
            ("--peer-cert-allowed-hostname", path(&self.peer_cert_allowed_hostname).is_some()),
        ];
        let Some(mut tls) = certificate(pair, &others)? else { return Ok(None) };
        tls.client_cert_file = path(&self.peer_client_cert_file);
        tls.client_key_file = path(&self.peer_client_key_file);
        tls.client_cert_auth = self.peer_client_cert_auth;
        tls.trusted_ca_file = path(&self.peer_trusted_ca_file);
        tls.crl_file = path(&self.peer_crl_file);
        tls.allowed_cn = list(&self.peer_cert_allowed_cn);
        tls.allowed_hostname = list(&self.peer_cert_allowed_hostname);
        tls.skip_client_san_verification = self.peer_skip_client_san_verification;
        Ok(Some(self.with_common_settings(tls, peer_flag)))
    }

    fn clients(&self) -> Result<Option<Tls>> {
        let pair = [("--cert-file", &self.cert_file), ("--key-file", &self.key_file)];
        let others = [
            ("--client-cert-auth", self.client_cert_auth),
            ("--trusted-ca-file", path(&self.trusted_ca_file).is_some()),
        ];
        let Some(mut tls) = certificate(pair, &others)? else { return Ok(None) };
        tls.trusted_ca_file = path(&self.trusted_ca_file);
        tls.client_cert_auth = self.client_cert_auth || tls.trusted_ca_file.is_some();
        // Without client authentication no CA is needed.
        tls.insecure = !tls.client_cert_auth;
        Ok(Some(self.with_common_settings(tls, client_flag)))
    }

    fn self_signed(&self, data: &Path, folder: &str, hosts: Vec<String>, flag_of: FlagOf) -> Result<Tls> {
        let tls = Tls::self_signed(data.join(SELF_SIGNED).join(folder), hosts);
        let tls = tls.map_err(|error| anyhow!("the self-signed certificate: {error}"))?;
        Ok(self.with_common_settings(tls, flag_of))
    }

    /// Adds the settings that clients and members have in common.
    fn with_common_settings(&self, mut tls: Tls, flag_of: FlagOf) -> Tls {
        tls.vocabulary = flag_of;
        tls.watch_interval = Some(WATCH_INTERVAL);
        tls.min_version = match self.tls_min_version {
            MinVersion::Tls12 => TlsVersion::V1_2,
            MinVersion::Tls13 => TlsVersion::V1_3,
        };
        tls.cipher_suites = list(&self.cipher_suites);
        if !tls.cipher_suites.is_empty() {
            tls.cipher_suites.extend(TLS_1_3_SUITES.map(str::to_owned));
        }
        tls
    }
}

/// A certificate and its key; `None` without both, and then `others`, which need them, must not be set either.
fn certificate(pair: [Flag<'_>; 2], others: &[(&str, bool)]) -> Result<Option<Tls>> {
    let [(certificate_flag, certificate), (key_flag, key)] = pair;
    match (path(certificate), path(key)) {
        (Some(certificate), Some(key)) => Ok(Some(Tls::without_authority(certificate, key))),
        (Some(_), None) => bail!("{certificate_flag}: the private key is missing: give {key_flag}, too"),
        (None, Some(_)) => bail!("{key_flag}: the certificate is missing: give {certificate_flag}, too"),
        (None, None) => match others.iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => {
                bail!(
                    "{flag}: it needs a certificate of this member: give {certificate_flag} and {key_flag}, too"
                )
            }
            None => Ok(None),
        },
    }
}

fn path(value: &Option<String>) -> Option<PathBuf> {
    value.as_ref().filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn list(value: &Option<String>) -> Vec<String> {
    let names = value.iter().flat_map(|value| value.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// The flag from which a setting of raftring comes, for connections between members.
fn peer_flag(setting: &str) -> Option<&'static str> {
    Some(match setting {
        "cert_file" | "remote.cert_file" => "--peer-cert-file",
        "key_file" => "--peer-key-file",
        "client_cert_file" => "--peer-client-cert-file",
        "client_key_file" => "--peer-client-key-file",
        "client_cert_auth" => "--peer-client-cert-auth",
        "trusted_ca_file" | "remote.trusted_ca_file" => "--peer-trusted-ca-file",
        "crl_file" => "--peer-crl-file",
        "allowed_cn" => "--peer-cert-allowed-cn",
        "allowed_hostname" => "--peer-cert-allowed-hostname",
        "skip_client_san_verification" => "--peer-skip-client-san-verification",
        _ => return common_flag(setting),
    })
}

/// Like [`peer_flag`], for connections of clients.
fn client_flag(setting: &str) -> Option<&'static str> {
    Some(match setting {
        "cert_file" => "--cert-file",
        "key_file" => "--key-file",
        "client_cert_auth" => "--client-cert-auth",
        "trusted_ca_file" => "--trusted-ca-file",
        _ => return common_flag(setting),
    })
}

fn common_flag(setting: &str) -> Option<&'static str> {
    match setting {
        "cipher_suites" => Some("--cipher-suites"),
        "min_version" => Some("--tls-min-version"),
        _ => None,
    }
}

/// Why a member without a certificate cannot connect to a URL for which [`needs_certificate`] is true.
pub(crate) const NO_PEER_CERTIFICATE: &str =
    "it needs a certificate of this member: give --peer-cert-file and --peer-key-file";

/// True if the scheme of a peer URL selects TLS.
pub(crate) fn needs_certificate(url: &str) -> bool {
    let Some((scheme, _)) = url.trim().split_once("://") else { return false };
    scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("unixs")
}

/// See [`problem`], for connections between members.
pub(crate) fn peer_problem(error: &TlsFileError) -> anyhow::Error {
    problem(error, peer_flag)
}

/// An unusable file or value, in one sentence that begins with the flag.
fn problem(error: &TlsFileError, flag_of: FlagOf) -> anyhow::Error {
    let flag = flag_of(error.setting).unwrap_or(error.setting);
    let file = error.file.as_ref().map(|file| format!(" ({})", file.display())).unwrap_or_default();
    let is_missing = error.file.as_ref().is_some_and(|file| !file.exists());
    let cure = if is_missing { ": create it, or correct the path" } else { "" };
    anyhow!("{flag}{file}: {}{cure}", error.advice)
}
