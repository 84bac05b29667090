//! Member and cluster ids, their textual form, and how etcd computes them.
//!
//! "Identity" in [the protocol](crate::manual::protocol). Ids in paths and in `X-Server-From` are parsed, while `X-Etcd-Cluster-ID` and
//! `X-Raft-To` are compared as strings, so only the canonical form (lower case, no zero padding) is ever sent.

use std::fmt;
use std::str::FromStr;

use sha1_smol::Sha1;

/// The id of a raft member. 0 is not a valid id. Displayed in hexadecimal, as in etcd.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct MemberId(pub u64);

/// The id of a cluster, fixed at bootstrap. 0 is not a valid id. Displayed in hexadecimal, as in etcd.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClusterId(pub u64);

/// A string is not a valid id. "Identity: text form of IDs" in [the protocol](crate::manual::protocol) defines the format.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "an id is a 64-bit number in hexadecimal digits (leading zeros allowed), without prefix, sign or space"
)]
pub struct ParseIdError;

/// The id of a raft group that shares a transport with other groups (multi-raft): `Transport::open_group`. 0
/// is the transport's own group.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct GroupId(pub u64);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<u64> for GroupId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

macro_rules! hex_id {
    ($name:ident) => {
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:x}", self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                if text.starts_with('+') {
                    return Err(ParseIdError); // Go's parser does not accept it either.
                }
                u64::from_str_radix(text, 16).map(Self).map_err(|_| ParseIdError)
            }
        }

        impl From<$name> for u64 {
            fn from(id: $name) -> Self {
                id.0
            }
        }

        impl $name {
            /// Derives an id from any text, such as a name or an address. The result is the same in every release.
            #[must_use]
            pub fn from_name(name: &str) -> Self {
                Self(short_hash(name).max(1))
            }
        }

        impl From<u64> for $name {
            fn from(id: u64) -> Self {
                Self(id)
            }
        }
    };
}

hex_id!(MemberId);
hex_id!(ClusterId);

impl MemberId {
    /// Computes the id that etcd gives to a member with these peer URLs: the first eight bytes of `SHA-1(sorted URLs ++
    /// token ++ time)` ("Member ID" in [the protocol](crate::manual::protocol), `membership.NewMember`).
    ///
    /// The order of `urls` does not matter, but their text does: use the canonical text of
    /// [`PeerUrl`](crate::proto::peer_url::PeerUrl). For a member of the initial cluster, pass the cluster's token and no
    /// time; for a member added at run time, an empty token and the Unix time of the addition in seconds. The caller must
    /// reject a result of 0, which is not a valid id, however unlikely it is.
    #[must_use]
    pub fn compute<S: AsRef<str>>(urls: &[S], token: &str, added_at_unix_s: Option<i64>) -> Self {
        let mut sorted: Vec<&str> = urls.iter().map(AsRef::as_ref).collect();
        sorted.sort_unstable();
        let time = added_at_unix_s.map(|time| time.to_string());
        Self(short_hash(format!("{}{token}{}", sorted.concat(), time.unwrap_or_default())))
    }
}

impl ClusterId {
    /// Computes the id that etcd gives to a cluster bootstrapped with these members: the first eight bytes of the SHA-1 of their
    /// ids, in numerical order and big-endian ("Cluster ID" in [the protocol](crate::manual::protocol), `RaftCluster.genID`). Members that
    /// are added or removed later do not change it.
    #[must_use]
    pub fn compute(initial_members: &[MemberId]) -> Self {
        let mut sorted = initial_members.to_vec();
        sorted.sort_unstable();
        let ids: Vec<u8> = sorted.iter().flat_map(|id| id.0.to_be_bytes()).collect();
        Self(short_hash(ids))
    }
}

/// The entries of a map in the order of their ids. All callers share the code that sorts ids.
#[cfg(feature = "io")]
pub(crate) fn in_order<T>(map: &rustc_hash::FxHashMap<MemberId, T>) -> impl Iterator<Item = (MemberId, &T)> {
    let mut ids = Vec::from_iter(map.keys().copied());
    ids.sort_unstable();
    ids.into_iter().map(|id| (id, &map[&id]))
}

/// The first eight bytes of the SHA-1.
fn short_hash(bytes: impl AsRef<[u8]>) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = Sha1::from(bytes).digest().bytes();
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members: &[&[&str]], token: &str) -> (Vec<String>, String) {
        let ids: Vec<MemberId> = members.iter().map(|urls| MemberId::compute(urls, token, None)).collect();
        (ids.iter().map(ToString::to_string).collect(), ClusterId::compute(&ids).to_string())
    }

    /// "Examples" in [the protocol](crate::manual::protocol).
    #[test]
    fn ids_match_etcd() {
        let (ids, id) = cluster(&[&["http://localhost:2380"]], "etcd-cluster");
        assert_eq!((ids[0].as_str(), id.as_str()), ("8e9e05c52164694d", "cdf818194e3a8c32"));

        let (ids, id) = cluster(&[&["http://127.0.0.1:2380"]], "etcd-cluster");
        assert_eq!((ids[0].as_str(), id.as_str()), ("b71f75320dc06a6c", "1c45a069f3a1d796"));

        let three: &[&[&str]] =
            &[&["http://127.0.0.1:12380"], &["http://127.0.0.1:22380"], &["http://127.0.0.1:32380"]];
        let (ids, id) = cluster(three, "etcd-cluster");
        assert_eq!(ids, ["ddd67b312462fd7b", "9e737febb6b99eee", "628170c800dbcee"]);
        assert_eq!(id, "73841b4a9097c907");

        let (ids, id) = cluster(&[&["http://127.0.0.1:23888"], &["http://127.0.0.1:23899"]], "tok-1");
        assert_eq!(ids, ["2c22c7a8865209e8", "569881f9fecd91bb"]);
        assert_eq!(id, "f153738c1d2f00d5");
    }

    #[test]
    fn several_urls_of_a_member_are_sorted_before_hashing() {
        let urls = ["http://10.0.0.2:2380", "http://10.0.0.1:2380"];
        assert_eq!(MemberId::compute(&urls, "tok", None).to_string(), "d3b8edf9430e965");
    }

    #[test]
    fn the_time_of_addition_changes_the_id() {
        let urls = ["http://10.0.0.1:2380"];
        let (bare, timed) = (MemberId::compute(&urls, "", None), MemberId::compute(&urls, "", Some(17)));
        assert_ne!(bare, timed);
        assert_eq!(timed, MemberId::compute(&urls, "17", None), "decimal ASCII, without a separator");
    }

    #[test]
    fn an_id_prints_in_lower_case_without_padding() {
        assert_eq!(MemberId(0x0628_170c_800d_bcee).to_string(), "628170c800dbcee");
        assert_eq!(ClusterId(0x1A2B).to_string(), "1a2b");
        assert_eq!(MemberId(0).to_string(), "0");
    }

    #[test]
    fn an_id_parses_in_either_case_with_leading_zeros() {
        for text in ["1a2b", "1A2B", "001a2b", "000000000000000000001a2b"] {
            assert_eq!(text.parse(), Ok(MemberId(0x1a2b)), "{text}");
        }
        assert_eq!("ffffffffffffffff".parse(), Ok(MemberId(u64::MAX)));
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for text in ["", "+2", "-2", "0x2", "1_0", " 2", "2 ", "g", "10000000000000000", "\u{0661}"] {
            assert_eq!(text.parse::<MemberId>(), Err(ParseIdError), "{text:?}");
        }
    }
}
