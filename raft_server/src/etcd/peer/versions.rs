//! A leader raises the cluster version as far as all members support.

use crate::etcd::version::ClusterVersion;
use crate::state::State;

/// The version to propose with `request::cluster_version`, if any. `release` returns the release that each
/// member reported. If any release is `None`, nothing is proposed except the first version of a new cluster.
/// A downgrade is left to an etcd leader.
pub(crate) fn to_propose(
    state: &State,
    this: u64,
    own_release: ClusterVersion,
    release: impl Fn(u64) -> Option<ClusterVersion>,
) -> Option<ClusterVersion> {
    if state.downgrade().is_some() {
        return None;
    }
    let of = |id| if id == this { Some(own_release) } else { release(id) };
    let releases = state.members().map(|member| of(member.id));
    let decided: Option<Vec<ClusterVersion>> = releases.collect();
    let decided = decided.and_then(|releases| releases.into_iter().min());
    match state.cluster_version() {
        None => Some(decided.unwrap_or(ClusterVersion::MIN)),
        Some(current) => decided.filter(|decided| *decided > current),
    }
}
