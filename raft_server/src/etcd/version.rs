//! The cluster's version: the highest release that all its members support.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::releases::{Behaviour, Release};

/// A major and minor version, without the patch number.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct ClusterVersion {
    pub(crate) major: u64,
    pub(crate) minor: u64,
}

impl ClusterVersion {
    /// The version of a new cluster, until the releases of all its members are known.
    pub(crate) const MIN: Self = Self::new(3, 0);

    /// The releases whose entries this server applies.
    pub(crate) const OLDEST: Self = Self::new(3, 4);
    pub(crate) const NEWEST: Self = Self::new(3, 7);

    pub(crate) const fn new(major: u64, minor: u64) -> Self {
        Self { major, minor }
    }

    /// Whether members of this release propose their attributes and the cluster version as v3 requests.
    pub(crate) fn proposes_v3_membership(self) -> bool {
        Behaviour::ProposesV3Membership.is_in(Release::newest_of(self)) == Some(true)
    }

    /// Parses a full version, such as `3.4.23` or `3.6.0-rc.1`; `None` if it is invalid.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '.');
        let mut number = || -> Option<u64> { digits(parts.next()?) };
        let (major, minor) = (number()?, number()?);
        let patch = parts.next()?;
        digits(patch.split(['-', '+']).next()?)?;
        Some(Self { major, minor })
    }
}

/// A value of `--etcd-version`: a release that is supported, as `3.6` or `3.6.2`.
pub(crate) fn supported(text: &str) -> Result<ClusterVersion, String> {
    let release = ClusterVersion::parse(text).or_else(|| ClusterVersion::parse(&format!("{text}.0")));
    let (oldest, newest) = (ClusterVersion::OLDEST, ClusterVersion::NEWEST);
    release.filter(|release| (oldest..=newest).contains(release)).ok_or_else(|| {
        format!("give a release from {}.{} to {}.{}", oldest.major, oldest.minor, newest.major, newest.minor)
    })
}

/// `u64::from_str` takes a leading `+`.
fn digits(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_etcd_does() {
        assert_eq!(ClusterVersion::parse("3.4.23"), Some(ClusterVersion::new(3, 4)));
        assert_eq!(ClusterVersion::parse("3.6.0-rc.1"), Some(ClusterVersion::new(3, 6)));
        assert_eq!(ClusterVersion::parse("3.4.0+git"), Some(ClusterVersion::new(3, 4)));
        for none in ["", "3", "3.4", "3.4.", "v3.4.0", "3.+4.0", "a.b.c", "3.4.x", "not_decided"] {
            assert_eq!(ClusterVersion::parse(none), None, "{none}");
        }
        assert_eq!(ClusterVersion::new(3, 4).to_string(), "3.4.0");
        assert!(ClusterVersion::new(3, 10) > ClusterVersion::new(3, 9));
        assert_eq!(
            (supported("3.6"), supported("3.6.2")),
            (Ok(ClusterVersion::new(3, 6)), supported("3.6.0"))
        );
        for other in ["3.3.0", "3.8", "3", "3.6.x", "4.0"] {
            assert!(supported(other).is_err(), "{other}");
        }
    }
}
