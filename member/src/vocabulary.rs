//! The names that a member's log lines and texts use for settings and calls.

use std::io;

use raftring::{StartError, TlsFileError};

use crate::{Failure, Refusal};

/// A vocabulary holds the function of [`Config::with_vocabulary`](crate::Config::with_vocabulary). A name is chosen when a text is made, so the
/// application's own words in that text, such as a path, are never changed.
#[derive(Clone, Copy)]
pub(crate) struct Vocabulary(fn(&str) -> Option<&'static str>);

impl Vocabulary {
    /// Uses the names of this library.
    pub(crate) const LIBRARY: Self = Self(|_| None);

    pub(crate) const fn new(translate: fn(&str) -> Option<&'static str>) -> Self {
        Self(translate)
    }

    /// Returns the application's word for a setting or a call, or else `name` in backticks.
    pub(crate) fn name(self, name: &str) -> String {
        (self.0)(name).map_or_else(|| format!("`{name}`"), str::to_owned)
    }

    /// Like `name`, for a text that spells the library's name as `default`.
    pub(crate) fn name_or(self, name: &str, default: &'static str) -> &'static str {
        (self.0)(name).unwrap_or(default)
    }

    /// The application's word for `tls` stands for each field of `Tls` that has no word of its own.
    pub(crate) fn describe_tls_file(self, mut error: TlsFileError) -> String {
        match (self.0)(error.setting).or_else(|| (self.0)("tls")) {
            Some(name) => {
                error.setting = name;
                error.to_string()
            }
            None => StartError::Tls(error).to_string(),
        }
    }

    /// Describes a refusal for a log line. Of the refusals that are logged, only `Behind` names a setting.
    pub(crate) fn describe_refusal(self, refusal: &Refusal) -> String {
        match refusal {
            Refusal::Behind => {
                format!("{}: write more slowly, or raise {}", refusal.reason(), self.name("log_bytes"))
            }
            _ => refusal.to_string(),
        }
    }

    /// Describes an event of the transport for a log line.
    #[cfg(feature = "tracing")]
    pub(crate) fn describe_event(self, event: &raftring::Event) -> String {
        match event {
            raftring::Event::TlsReloaded { error: Some(error) } => {
                format!(
                    "the old secret or certificates stay in use: {}",
                    self.describe_tls_file(error.clone())
                )
            }
            _ => event.to_string(),
        }
    }

    /// Describes why the transport cannot start. The transport's own advice recommends port 0, which a member cannot use.
    pub(crate) fn start_failure(self, error: StartError) -> Failure {
        let url = self.name("url");
        let listen = self.name("listen");
        Failure::Start(match error {
            StartError::Tls(error) if error.is_permanent() => {
                let file = error.file.map(|file| format!("{}: ", file.display())).unwrap_or_default();
                return Failure::Config { setting: error.setting, advice: file + &error.advice };
            }
            StartError::Bind { address, error } if error.kind() == io::ErrorKind::AddrNotAvailable => {
                format!(
                    "cannot listen on {address}, which is no address of this machine: correct {url}, or set {listen} if \
                 it is that of a NAT or of a container's host"
                )
            }
            StartError::Bind { address, error } if error.kind() == io::ErrorKind::AddrInUse => format!(
                "cannot listen on {address} ({error}): stop the process that has this port, or correct {url} or {listen}"
            ),
            StartError::Tls(error) => self.describe_tls_file(error),
            error => error.to_string(),
        })
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Vocabulary::LIBRARY.start_failure(error)
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_logged_refusal_differs_from_its_message_only_in_the_name_of_the_setting() {
        assert_eq!(Vocabulary::LIBRARY.describe_refusal(&Refusal::Behind), Refusal::Behind.to_string());
        assert!(
            Vocabulary::new(|_| Some("--log")).describe_refusal(&Refusal::Behind).ends_with("raise --log")
        );
    }

    #[test]
    fn a_taken_port_has_its_own_advice_in_the_words_of_the_application() {
        let taken =
            || StartError::Bind { address: ([127, 0, 0, 1], 1).into(), error: Errno::ADDRINUSE.into() };
        let advice = "stop the process that has this port, or correct";
        assert!(Failure::from(taken()).to_string().ends_with(&format!("{advice} `url` or `listen`")));
        let vocabulary = Vocabulary::new(|name| (name == "url").then_some("--url"));
        assert!(
            vocabulary.start_failure(taken()).to_string().ends_with(&format!("{advice} --url or `listen`"))
        );
    }
}
