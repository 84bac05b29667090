//! The environment variables that a member shares with `raftring-ctl`.

use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use raftring::Tls;

use crate::config::TOKEN_BYTES;
use crate::stderr::{LEVEL_VARIABLE, Verbosity};
use crate::{Compression, Config, Failure, os_error};

/// A file of this size or more is refused as a token file.
const TOKEN_FILE_BYTES_MAX: u64 = 8 << 10;

const NO_TOKEN_FILE: &str = "the token's file does not exist. Its name is not shown, because that may be the token itself: \
    give the path of a file with the token";

impl Config {
    /// Sets [`Config::admin_token`] and [`Config::tls`] from the environment variables that `raftring-ctl` reads, too. It also
    /// sets [`Config::allow_plaintext`], [`Config::zone`], [`Config::compression`] and [`Config::leader_priority`]. A setting stays
    /// as it is if its variables are unset or empty. Spaces and line ends around a value are ignored.
    ///
    /// | variable | has |
    /// |---|---|
    /// | `RAFTRING_TOKEN` or `RAFTRING_TOKEN_FILE` | the token, or the path of a file with it |
    /// | `RAFTRING_CERT`, `RAFTRING_KEY`, `RAFTRING_CACERT` | the paths for [`Tls::new`]: all three or none |
    /// | `RAFTRING_SECRET_FILE` | in their place, the path for [`Tls::from_secret_file`] |
    /// | `RAFTRING_PLAINTEXT` | `allow` |
    /// | `RAFTRING_ZONE` | the zone |
    /// | `RAFTRING_COMPRESSION` | `off`, `zones` or `all` |
    /// | `RAFTRING_LEADER_PRIORITY` | the priority, from 0 to 255 |
    ///
    /// # Errors
    /// [`Failure::Config`] if the variables contradict each other, the token's file cannot be read, or a value is
    /// invalid.
    pub fn with_env(self) -> Result<Self, Failure> {
        self.with_variables(|name| std::env::var_os(name))
    }

    fn with_variables(mut self, lookup: impl Fn(&str) -> Option<OsString>) -> Result<Self, Failure> {
        // A file of variables may leave a carriage return or spaces at the end of each value.
        let trim = |value: OsString| OsStr::from_bytes(value.as_bytes().trim_ascii()).to_owned();
        let get = |name| lookup(name).map(trim).filter(|value| !value.is_empty());
        let wrong = |setting, advice: &str| Err(Failure::Config { setting, advice: advice.to_owned() });
        match ["RAFTRING_TOKEN", "RAFTRING_TOKEN_FILE"].map(get) {
            [None, None] => {}
            [Some(token), None] => self.admin_token = Some(token.to_string_lossy().trim().to_owned()),
            [None, Some(path)] => self.admin_token = Some(read_token(path)?),
            _ => return wrong("admin_token", "set RAFTRING_TOKEN or RAFTRING_TOKEN_FILE, not both"),
        }
        match ["RAFTRING_CERT", "RAFTRING_KEY", "RAFTRING_CACERT"].map(get) {
            [None, None, None] => {}
            [Some(cert), Some(key), Some(authority)] => {
                let tls = self.tls.get_or_insert_with(|| Tls::without_authority("", ""));
                tls.cert_file = cert.into();
                tls.key_file = key.into();
                tls.trusted_ca_file = Some(authority.into());
            }
            _ => return wrong("tls", "set all of RAFTRING_CERT, RAFTRING_KEY and RAFTRING_CACERT, or none"),
        }
        if let Some(file) = get("RAFTRING_SECRET_FILE") {
            if get("RAFTRING_CERT").is_some() {
                return wrong("tls", "set RAFTRING_SECRET_FILE or RAFTRING_CERT, not both");
            }
            self.tls.get_or_insert_with(|| Tls::without_authority("", "")).secret_file = Some(file.into());
        }
        let trimmed =
            |name| Some(get(name)?.to_string_lossy().trim().to_owned()).filter(|text| !text.is_empty());
        if let Some(text) = trimmed("RAFTRING_PLAINTEXT") {
            if !text.eq_ignore_ascii_case("allow") {
                return wrong(
                    "allow_plaintext",
                    &format!("RAFTRING_PLAINTEXT is {text:?}: give allow, or unset it"),
                );
            }
            self.allow_plaintext = true;
        }
        self.zone = trimmed("RAFTRING_ZONE").or(self.zone);
        if let Some(text) = trimmed("RAFTRING_COMPRESSION") {
            let Some(compression) = Compression::named(&text) else {
                return wrong(
                    "compression",
                    &format!("RAFTRING_COMPRESSION is {text:?}: give off, zones or all"),
                );
            };
            self.compression = compression;
        }
        if let Some(text) = trimmed("RAFTRING_LEADER_PRIORITY") {
            let Ok(priority) = text.parse() else {
                let advice =
                    format!("RAFTRING_LEADER_PRIORITY is {text:?}: give a number from 0 to {}", u8::MAX);
                return wrong("leader_priority", &advice);
            };
            self.leader_priority = priority;
        }
        if let Some(text) = trimmed(LEVEL_VARIABLE).filter(|text| Verbosity::named(text).is_none()) {
            return wrong(
                "logger",
                &format!("{LEVEL_VARIABLE} is {text:?}: give error, warn, notice, info or debug"),
            );
        }
        Ok(self)
    }
}

/// Reads a file with a [token](Config::admin_token), in UTF-8 or in UTF-16 with a byte order mark. Spaces and line ends around
/// the token are ignored.
///
/// # Errors
/// [`Failure::Config`] if the file cannot be read, or has anything but one word.
pub fn read_token(path: impl AsRef<Path>) -> Result<String, Failure> {
    let path = path.as_ref();
    let mut bytes = Vec::new();
    let wrong = |advice| Failure::Config { setting: "admin_token", advice };
    let read = os_error::open(path).and_then(|file| file.take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes));
    // A name that leads nowhere may be the token itself.
    let is_too_short = path.as_os_str().len() < *TOKEN_BYTES.start();
    let is_path = || {
        is_too_short || path.is_symlink() || path.exists() || path.parent().is_some_and(is_named_directory)
    };
    read.map_err(|error| wrong(if is_path() { error.to_string() } else { NO_TOKEN_FILE.to_owned() }))?;
    let token = token_in(&bytes).filter(|_| (bytes.len() as u64) < TOKEN_FILE_BYTES_MAX);
    token.ok_or_else(|| wrong(format!("{} must have the token and nothing else", path.display())))
}

fn is_named_directory(path: &Path) -> bool {
    path.file_name().is_some() && path.is_dir()
}

/// Returns the only word in `file`, whose byte order mark selects the encoding.
fn token_in(file: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], decode_unit: fn([u8; 2]) -> u16| {
        let (pairs, _odd_byte) = bytes.as_chunks();
        let units = Vec::from_iter(pairs.iter().copied().map(decode_unit));
        String::from_utf16(&units).ok()
    };
    let text = match file {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest).ok()?.to_owned(),
    };
    let token = text.trim();
    (!token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic())).then(|| token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(variables: &[(&str, &str)]) -> Result<Config, Failure> {
        let lookup = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
        Config::new("shop", "http://a:1", ["http://a:1"]).with_variables(lookup)
    }

    #[test]
    fn variables_are_whole_or_absent() {
        let blank = with(&[("RAFTRING_TOKEN", ""), ("RAFTRING_CERT", "")]).expect("valid");
        assert!(blank.admin_token.is_none() && blank.tls.is_none());
        let files = [("RAFTRING_CERT", "c\r"), ("RAFTRING_KEY", " k"), ("RAFTRING_CACERT", "a\n")];
        let secret = [("RAFTRING_SECRET_FILE", "s\n")];
        assert_eq!(with(&secret).expect("valid").tls.and_then(|tls| tls.secret_file), Some("s".into()));
        assert!(with(&[&files[..], &secret].concat()).is_err());
        let tls = with(&files).expect("valid").tls.expect("it is set");
        assert_eq!(
            (tls.cert_file, tls.key_file, tls.trusted_ca_file),
            ("c".into(), "k".into(), Some("a".into()))
        );
        assert_eq!(with(&[("RAFTRING_TOKEN", "t\r")]).expect("valid").admin_token.as_deref(), Some("t"));
        assert_eq!(with(&[("RAFTRING_ZONE", " eu-1\r")]).expect("valid").zone.as_deref(), Some("eu-1"));
        let zones = with(&[("RAFTRING_COMPRESSION", " Zones\r")]).expect("valid");
        assert_eq!(zones.compression, Compression::BetweenZones);
        assert!(with(&[("RAFTRING_COMPRESSION", "zstd")]).is_err());
        let both = [("RAFTRING_TOKEN", "t"), ("RAFTRING_TOKEN_FILE", "f")];
        for wrong in [&files[..2], &both, &both[1..], &[("RAFTRING_TOKEN_FILE", "/dev/zero")]] {
            assert!(matches!(with(wrong), Err(Failure::Config { .. })), "{wrong:?}");
        }
    }

    #[test]
    fn only_one_word_allows_plaintext() {
        let allows = |text| with(&[("RAFTRING_PLAINTEXT", text)]).ok().map(|config| config.allow_plaintext);
        assert_eq!(
            ["allow", " Allow\r", "", "deny", "0"].map(allows),
            [Some(true), Some(true), Some(false), None, None]
        );
    }

    #[test]
    fn a_priority_is_a_number_up_to_255() {
        let priority =
            |text| with(&[("RAFTRING_LEADER_PRIORITY", text)]).map(|config| config.leader_priority);
        assert_eq!([" 255\r", "1", " \r", ""].map(|text| priority(text).ok()), [255, 1, 0, 0].map(Some));
        for wrong in ["256", "-1", "1.5", "high", "1 2"] {
            let advice = format!("RAFTRING_LEADER_PRIORITY is \"{wrong}\": give a number from 0 to 255");
            assert_eq!(
                priority(wrong).expect_err("invalid").to_string(),
                format!("leader_priority: {advice}")
            );
        }
    }

    #[test]
    fn a_token_file_may_come_from_any_editor() {
        for file in
            [&b"ab"[..], b"\n ab \r\n\r\n", b"\xef\xbb\xbfab\n", b"\xff\xfea\0b\0\r\0\n\0", b"\xfe\xff\0a\0b"]
        {
            assert_eq!(token_in(file).as_deref(), Some("ab"));
        }
        for file in [&b""[..], b"\n", b"ab\ncd", b"a b", b"\xc3"] {
            assert_eq!(token_in(file), None);
        }
    }
}
