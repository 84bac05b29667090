//! The names that errors use for settings.

use crate::tls::Tls;

/// The function of [`Tls::vocabulary`]. A name is chosen when a text is made, so the user's own words in that text, such as a
/// path or the subject of a certificate, are never changed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vocabulary {
    pub(super) word: fn(&str) -> Option<&'static str>,
    /// Errors speak of the secret, and not of CAs.
    pub(super) has_secret: bool,
}

impl Vocabulary {
    /// Uses the names of the fields of [`Tls`].
    #[cfg(any(test, feature = "test-support"))]
    pub(super) const LIBRARY: Self = Self { word: |_| None, has_secret: false };

    pub(super) fn of(settings: &Tls) -> Self {
        Self { word: settings.vocabulary, has_secret: settings.has_secret() }
    }

    /// Returns the application's word for a setting of this member, or else `field` in backticks.
    pub(super) fn name(self, field: &str) -> String {
        (self.word)(field).map_or_else(|| format!("`{field}`"), str::to_owned)
    }

    /// Like `name`, for a setting of the member at the other end of the connection.
    pub(super) fn remote_name(self, field: &str) -> String {
        (self.word)(&format!("remote.{field}")).map_or_else(|| format!("`{field}`"), str::to_owned)
    }
}
