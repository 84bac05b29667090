//! The slow members and the broken links that a member without shards lists in its status.

use super::delay::{ECHO_TIMEOUT, SharedMeter};
use super::problem::Problems;
use super::raft_state::RaftState;
use crate::error::lock;

pub(super) fn problems(state: &RaftState, meter: &SharedMeter) -> Problems {
    let meter = lock(meter);
    let url = |id| state.membership.members.get(&id).map(|member| member.url.as_str());
    let heard = state.peers.others().filter(|id| state.is_leader() && state.peers.responds(*id));
    let reported = heard.filter_map(|id| Some((id, state.peers.health(id).impairment?.delay.excess)));
    let mut problems = Problems::default();
    for (id, part) in meter.slow_members(reported) {
        if let Some(url) = url(id) {
            problems.add_slow_member(url, part);
        }
    }
    for (own, other) in meter.cut_off_members(ECHO_TIMEOUT).filter_map(|id| url(state.id()).zip(url(id))) {
        problems.add_broken_link([own, other]);
    }
    problems.list.sort();
    problems
}
