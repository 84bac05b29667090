//! The slow members and the broken links that a member without shards lists in its status.

use crate::group::delay::DelayMeter;
use crate::group::raft_state::RaftState;
use crate::group::status::problem::Problems;

pub(crate) fn problems(state: &RaftState, meter: &DelayMeter) -> Problems {
    let url = |id| state.membership.members.get(&id).map(|member| member.url.as_str());
    let mut problems = Problems::default();
    for (url, part) in meter.slow_members().into_iter().filter_map(|(id, part)| Some((url(id)?, part))) {
        problems.add_slow_member(url, part);
    }
    for (own, other) in meter.broken_links().filter_map(|id| url(state.id()).zip(url(id))) {
        problems.add_broken_link([own, other]);
    }
    problems.list.sort();
    problems
}
