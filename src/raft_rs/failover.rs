//! Fast failover: elects a new leader without the election timeout when the leader's process has exited.

use ::raft::{INVALID_ID, RawNode, ReadOnlyOption, StateRole, Storage};

/// Starts a failover if `node` follows `gone`, a member from [`Mail::refused`](super::Mail::refused). Call it
/// after stepping the messages of that `Mail`. Returns true if the node has forgotten its leader.
///
/// The follower forgets the leader, as with etcd's `ForgetLeader`, so it grants pre-votes again. The remaining voters campaign
/// in the order of their ids: the first at once, the others one tick apart, and then the first again. Learners only forget.
///
/// A false report is harmless: the other members ignore the pre-vote while they hear from the leader, and the
/// next heartbeat restores the leader at this member. That needs `Config::pre_vote` and
/// `Config::check_quorum`. Without them, or with `ReadOnlyOption::LeaseBased`, whose reads rely on the
/// timeout, this function does nothing.
pub fn forget_leader<T: Storage>(node: &mut RawNode<T>, gone: u64) -> bool {
    let raft = &mut node.raft;
    let is_safe = raft.pre_vote && raft.check_quorum && raft.read_only.option == ReadOnlyOption::Safe;
    if !is_safe || raft.state != StateRole::Follower || raft.leader_id != gone || gone == INVALID_ID {
        return false;
    }
    raft.leader_id = INVALID_ID;
    // A single voter would become leader immediately, and raft-rs panics if its log is not persisted by then.
    if !raft.promotable() || raft.prs().is_singleton() {
        return true;
    }
    let remaining: Vec<u64> = raft.prs().conf().voters().ids().iter().filter(|id| *id != gone).collect();
    let rank = remaining.iter().filter(|id| **id < raft.id).count();
    // Voters that have not yet noticed the exit ignore the first pre-vote, and its sender may have the only complete log.
    let ticks = if rank == 0 { remaining.len() } else { rank };
    raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(ticks);
    if rank == 0 {
        // If it fails, the node campaigns at its next turn.
        let _ = node.campaign();
    }
    true
}
