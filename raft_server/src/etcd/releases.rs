//! Behaviour that depends on the etcd release. Some entries have a different effect in different releases,
//! even patch releases, and all members of a cluster must agree on the effect.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::version::ClusterVersion;

/// What etcd does in some releases and not in others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Behaviour {
    /// Members propose their attributes and the cluster version as v3 requests. Earlier releases use v2
    /// requests, on which members of 3.7.0 to 3.7.3 exit; members of 3.4 exit on the v3 requests.
    ProposesV3Membership,
    /// A learner whose URLs are updated stays a learner. Otherwise it is listed as a voter from then on, and
    /// cannot be promoted.
    KeepsLearners,
    /// Every member refuses a transaction that reads a compacted or future revision. Otherwise only the
    /// member that received the client's request does so, and the others skip top-level reads.
    ChecksOuterReads,
    /// Puts in nested transactions are also refused during a NOSPACE alarm.
    CountsInnerPuts,
    /// Alarms of both types are enforced. Otherwise only the last alarm is, until the member restarts.
    CombinesAlarms,
}

impl Behaviour {
    /// The first patch release of 3.4, 3.5, 3.6 and 3.7 that has this behaviour.
    const fn since(self) -> [Option<u64>; 4] {
        match self {
            Self::ProposesV3Membership => [None, None, Some(0), Some(0)],
            Self::KeepsLearners => [None, Some(31), Some(12), Some(0)],
            Self::ChecksOuterReads => [None, None, None, Some(0)],
            Self::CountsInnerPuts => [None, Some(33), Some(14), Some(1)],
            Self::CombinesAlarms => [None, None, Some(0), Some(0)],
        }
    }

    /// Whether a release has this behaviour; `None` if this server does not know that release.
    pub(crate) fn is_in(self, release: Release) -> Option<bool> {
        let ClusterVersion { major, minor } = release.version;
        let row = usize::try_from(minor.saturating_sub(ClusterVersion::OLDEST.minor)).ok()?;
        let since = self.since().get(row).copied().filter(|_| major == ClusterVersion::OLDEST.major)?;
        Some(since.is_some_and(|patch| release.patch >= patch))
    }
}

/// A release of etcd, as 3.6.12.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Release {
    pub(crate) version: ClusterVersion,
    pub(crate) patch: u64,
}

impl Release {
    /// The newest patch release, whatever its number.
    pub(crate) const fn newest_of(version: ClusterVersion) -> Self {
        Self { version, patch: u64::MAX }
    }

    /// `None` if the text is not a release.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let version = ClusterVersion::parse(text)?;
        let patch = text.splitn(3, '.').nth(2)?.split(['-', '+']).next()?.parse().ok()?;
        Some(Self { version, patch })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.version.major, self.version.minor)?;
        if self.patch == u64::MAX { Ok(()) } else { write!(f, ".{}", self.patch) }
    }
}

/// The etcd members that may have applied an entry, with their releases at that time. Empty if there were no
/// etcd members.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Releases {
    /// A member that was upgraded around that time is listed twice.
    pub(crate) members: BTreeSet<(u64, Release)>,
    /// The entry was committed before the members were first queried. They may have run earlier releases
    /// then.
    pub(crate) is_earlier: bool,
}

impl Releases {
    /// Whether the members have the behaviour. `cluster` is the cluster version at that entry.
    ///
    /// # Errors
    /// If some members have it and others do not.
    pub(crate) fn have(
        &self,
        behaviour: Behaviour,
        cluster: Option<ClusterVersion>,
    ) -> Result<bool, Undecided> {
        let cluster = cluster.filter(|version| *version >= ClusterVersion::OLDEST);
        let ids: BTreeSet<u64> = self.members.iter().map(|(id, _)| *id).collect();
        if behaviour == Behaviour::ChecksOuterReads && ids.len() == 1 {
            // The only etcd member got the client's request, because raft servers do not serve etcd's API.
            return Ok(true);
        }
        let mut releases: BTreeSet<Release> = self.members.iter().map(|(_, release)| *release).collect();
        let first = releases.first().map(|release| release.version);
        let earlier =
            cluster.filter(|cluster| self.is_earlier && first.is_some_and(|first| *cluster < first));
        if releases.is_empty() {
            releases.insert(Release::newest_of(cluster.unwrap_or(ClusterVersion::OLDEST)));
        }
        releases.extend(earlier.map(Release::newest_of));
        let with = |wanted| releases.iter().find(|release| behaviour.is_in(**release) == wanted).copied();
        match (with(Some(true)), with(Some(false)), with(None)) {
            (Some(_), None, None) => Ok(true),
            (None, Some(_), None) => Ok(false),
            (does, does_not, unknown) => Err(Undecided { behaviour, does, does_not, unknown }),
        }
    }
}

/// The members do different things with an entry, or it is not known what they do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Undecided {
    behaviour: Behaviour,
    /// A member's release that has the behaviour, a release that lacks it, and a release that this server
    /// does not know.
    does: Option<Release>,
    does_not: Option<Release>,
    unknown: Option<Release>,
}

impl Undecided {
    /// No member has reported its release.
    pub(crate) const fn without_releases(behaviour: Behaviour) -> Self {
        Self { behaviour, does: None, does_not: None, unknown: None }
    }
}

impl fmt::Display for Undecided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, does, does_not) = match self.behaviour {
            Behaviour::ProposesV3Membership => ("concerns the members", "proposes it", "does not"),
            Behaviour::KeepsLearners => ("gives a learner other URLs", "keeps it a learner", "does not"),
            Behaviour::ChecksOuterReads => {
                ("writes, and reads a compacted or future revision", "refuses that", "does not")
            }
            Behaviour::CountsInnerPuts => {
                ("has puts in inner transactions during an alarm for space", "refuses them", "does not")
            }
            Behaviour::CombinesAlarms => {
                ("raises an alarm beside one of another type", "follows both", "follows the last one")
            }
        };
        match (self.does, self.does_not, self.unknown) {
            (_, _, Some(unknown)) => {
                write!(f, "{what}, and this server does not know what etcd {unknown} does with it")?;
            }
            (Some(one), Some(other), None) => {
                write!(f, "{what}: etcd {one} {does}, and etcd {other} {does_not}")?;
            }
            _ => {
                return write!(f, "{what}, and no etcd member reports its release: restart while others run");
            }
        }
        f.write_str("; give all etcd members the same release, and replace this member by a new one")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn releases(texts: &[&str]) -> Releases {
        let release = |text| Release::parse(text).expect("a release");
        let members = (1..).zip(texts).map(|(id, text)| (id, release(text))).collect();
        Releases { members, is_earlier: false }
    }

    #[test]
    fn patch_releases_are_told_apart() {
        for (text, keeps, counts) in [
            ("3.4.45", false, false),
            ("3.5.30", false, false),
            ("3.5.31", true, false),
            ("3.5.33", true, true),
            ("3.6.11", false, false),
            ("3.6.12", true, false),
            ("3.6.14", true, true),
            ("3.7.0-rc.0", true, false),
            ("3.7.4", true, true),
        ] {
            let release = Release::parse(text).expect(text);
            assert_eq!(Behaviour::KeepsLearners.is_in(release), Some(keeps), "{text}");
            assert_eq!(Behaviour::CountsInnerPuts.is_in(release), Some(counts), "{text}");
        }
        let later = Release::parse("3.8.0").expect("a release");
        assert_eq!(Behaviour::KeepsLearners.is_in(later), None);
        assert_eq!(
            (later.to_string(), Release::newest_of(later.version).to_string()),
            ("3.8.0".into(), "3.8".into())
        );
        assert!(["3.6", "3.6.x", "not_decided", "3.6."].iter().all(|text| Release::parse(text).is_none()));
    }

    #[test]
    fn members_of_different_releases_agree_or_are_named() {
        let keep = |texts: &[&str]| releases(texts).have(Behaviour::KeepsLearners, None);
        assert_eq!((keep(&["3.5.31", "3.6.12"]), keep(&["3.4.23", "3.6.0"])), (Ok(true), Ok(false)));
        let differ = keep(&["3.6.11", "3.6.12"]).expect_err("one keeps it").to_string();
        assert!(differ.contains("etcd 3.6.12 keeps it a learner, and etcd 3.6.11 does not"), "{differ}");
        let unknown = keep(&["3.7.4", "3.8.0"]).expect_err("it may do anything").to_string();
        assert!(unknown.contains("does not know what etcd 3.8.0 does"), "{unknown}");
    }

    #[test]
    fn a_single_etcd_member_was_asked_by_all_clients() {
        let check = |texts: &[&str]| releases(texts).have(Behaviour::ChecksOuterReads, None);
        assert_eq!((check(&["3.4.23"]), check(&["3.4.23", "3.4.23"])), (Ok(true), Ok(false)));
        assert!(check(&["3.6.14", "3.7.0"]).is_err());
    }

    #[test]
    fn before_the_members_were_asked_the_clusters_version_counts_too() {
        let (older, newer) = (Some(ClusterVersion::new(3, 6)), Some(ClusterVersion::new(3, 7)));
        let earlier = Releases { is_earlier: true, ..releases(&["3.7.4", "3.7.4"]) };
        assert!(
            earlier.have(Behaviour::ChecksOuterReads, older).is_err(),
            "they may have been upgraded since"
        );
        assert_eq!(earlier.have(Behaviour::ChecksOuterReads, newer), Ok(true));
        assert_eq!(earlier.have(Behaviour::KeepsLearners, older), Ok(true), "as in the newest of 3.6");
        let none = Releases::default();
        assert_eq!(none.have(Behaviour::CombinesAlarms, None), Ok(false));
        assert_eq!(none.have(Behaviour::CombinesAlarms, older), Ok(true));
    }
}
