//! Versions and their compatibility in handshakes. See [the protocol](crate::manual::protocol), "Version strings", "Version check" and
//! "Releases that support streams".

use std::cmp::Ordering;
use std::fmt;

/// A release, `x.y.z` with an optional pre-release and metadata. Handshakes compare only the first two numbers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Version(semver::Version);

/// The versions that a member sends with every request: `X-Server-Version` and `X-Min-Cluster-Version`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Versions {
    /// The member's release.
    pub server: Version,
    /// The oldest release that it is compatible with.
    pub min_cluster: Version,
}

/// Why two members are incompatible ("Version check" in [the protocol](crate::manual::protocol)).
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Incompatible {
    /// The remote member is older than the oldest release that we are compatible with.
    #[error("the remote member is older than our oldest compatible release")]
    TooLow,
    /// We are older than the oldest release that the remote member is compatible with.
    #[error("we are older than the remote member's oldest compatible release")]
    TooHigh,
}

impl Version {
    /// The release announced by default: 3.5 is in the stream tables of all later releases, and 3.4 does not
    /// consider it older than itself.
    pub const SERVER: Self = Self::new(3, 5, 0);

    /// The oldest release that etcd 3.4 to 3.8 are compatible with.
    pub const MIN_CLUSTER: Self = Self::new(3, 0, 0);

    /// The release assumed if the header is missing.
    pub const MISSING: Self = Self::new(2, 0, 0);

    /// The release `major.minor.patch`.
    pub const fn new(major: u64, minor: u64, patch: u64) -> Self {
        Self(semver::Version::new(major, minor, patch))
    }

    /// Parses strictly: `3.5` and `v3.5.0` are `None` (etcd crashes on them, "Input that etcd does not survive" in
    /// [the protocol](crate::manual::protocol)).
    pub fn parse(text: &str) -> Option<Self> {
        semver::Version::parse(text).ok().map(Self)
    }

    /// Parses a version header; missing and empty mean 2.0.0 (`serverVersion` and `minClusterVersion`).
    pub fn parse_header(value: Option<&str>) -> Option<Self> {
        match value {
            None | Some("") => Some(Self::MISSING),
            Some(text) => Self::parse(text),
        }
    }

    /// Compares only major and minor (`compareMajorMinorVersion`).
    pub fn cmp_minor(&self, other: &Self) -> Ordering {
        (self.0.major, self.0.minor).cmp(&(other.0.major, other.0.minor))
    }

    /// Whether a server of this release, older than ours, supports both current streams: the table of "Releases that
    /// support streams" in [the protocol](crate::manual::protocol) (`checkStreamSupport`).
    pub const fn supports_streams(&self) -> bool {
        matches!((self.0.major, self.0.minor), (2, 1..=3) | (3, 0..=8))
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self { server: Version::SERVER, min_cluster: Version::MIN_CLUSTER }
    }
}

impl Versions {
    /// Checks whether a member with these versions is compatible with `remote` (`checkVersionCompatibility`).
    /// There is no upper limit on the remote's release.
    pub fn check_compatibility(&self, remote: &Self) -> Result<(), Incompatible> {
        if remote.server.cmp_minor(&self.min_cluster).is_lt() {
            return Err(Incompatible::TooLow);
        }
        if remote.min_cluster.cmp_minor(&self.server).is_gt() {
            return Err(Incompatible::TooHigh);
        }
        Ok(())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        Version::parse(text).expect("valid")
    }

    /// `TestCompareMajorMinorVersion`.
    #[test]
    fn only_major_and_minor_are_compared() {
        let cases = [
            ("2.1.0", "2.1.0", Ordering::Equal),
            ("2.0.0", "2.1.0", Ordering::Less),
            ("2.2.0", "2.1.0", Ordering::Greater),
            ("2.1.0", "2.1.5", Ordering::Equal),
            ("2.1.0-alpha.0", "2.1.0+git", Ordering::Equal),
            ("3.0.0", "2.9.0", Ordering::Greater),
        ];
        for (a, b, want) in cases {
            assert_eq!(version(a).cmp_minor(&version(b)), want, "{a} {b}");
        }
    }

    /// `TestServerVersion`, `TestMinClusterVersion`.
    #[test]
    fn a_missing_header_means_two_zero() {
        assert_eq!(Version::parse_header(None), Some(Version::new(2, 0, 0)));
        assert_eq!(Version::parse_header(Some("")), Some(Version::new(2, 0, 0)));
        assert_eq!(Version::parse_header(Some("2.1.0")), Some(Version::new(2, 1, 0)));
        let long = Version::parse_header(Some("2.1.0-alpha.0+git")).expect("valid");
        assert_eq!(long.to_string(), "2.1.0-alpha.0+git");
    }

    #[test]
    fn versions_that_crash_etcd_are_none() {
        for text in ["3.5", "3.4", "v3.5.0", "x", "3.5.0.1", " 3.5.0", "3.-1.0", "99999999999999999999.0.0"] {
            assert_eq!(Version::parse_header(Some(text)), None, "{text}");
        }
    }

    /// `TestCheckVersionCompatibility`.
    #[test]
    fn a_remote_may_be_newer_but_not_older_than_our_minimum() {
        let own = Versions::default();
        let remote = |server, min| Versions { server: version(server), min_cluster: version(min) };
        assert_eq!(own.check_compatibility(&own), Ok(()));
        assert_eq!(own.check_compatibility(&remote("3.4.23", "3.0.0")), Ok(()));
        assert_eq!(own.check_compatibility(&remote("4.1.0", "3.0.0")), Ok(()));
        assert_eq!(own.check_compatibility(&remote("3.9.0", "3.5.9")), Ok(()));
        assert_eq!(own.check_compatibility(&remote("3.0.0-alpha", "2.0.0")), Ok(()));
        assert_eq!(own.check_compatibility(&remote("2.3.9", "2.0.0")), Err(Incompatible::TooLow));
        assert_eq!(own.check_compatibility(&remote("2.0.0", "2.0.0")), Err(Incompatible::TooLow));
        assert_eq!(own.check_compatibility(&remote("3.9.0", "3.6.0")), Err(Incompatible::TooHigh));
    }

    /// `TestCheckStreamSupport`, `TestStreamSupportCurrentVersion`.
    #[test]
    fn the_stream_table_lists_minors_and_our_own_is_among_them() {
        let supported = ["2.1.0", "2.3.9", "3.0.0-rc.1", "3.4.23", "3.8.0-alpha.0"];
        assert!(supported.iter().all(|text| version(text).supports_streams()));
        let unsupported = ["2.0.0", "2.4.0", "1.9.0", "3.9.0", "4.0.0"];
        assert!(!unsupported.iter().any(|text| version(text).supports_streams()));
        assert!(Version::SERVER.supports_streams());
    }
}
