//! Fast failover: elects a new leader without the election timeout when the leader's process has exited.

use std::collections::BTreeSet;

use ::raft::{INVALID_ID, Raft, RawNode, ReadOnlyOption, StateRole, Storage};

use super::Member;
use crate::id::MemberId;

/// Starts a failover if `node` follows `gone`, a member from [`Mail::refused`](super::Mail::refused). Call it
/// after stepping the messages of that `Mail`. Returns true if the node has forgotten its leader.
///
/// The follower forgets the leader, as with etcd's `ForgetLeader`, so it grants pre-votes again. The remaining voters campaign
/// in the order of their ids: the first at once, and each other one after at least a heartbeat interval for each voter before
/// it. Learners only forget.
///
/// Call it in [`Member::peer_refused`], and [`run`](super::run) or [`Members`](super::Members) repeats the campaigns until there is
/// a leader. A custom loop uses a [`Failover`] for that.
///
/// A false report is harmless: the other members ignore the pre-vote while they hear from the leader, and the
/// next heartbeat restores the leader at this member. That needs `Config::pre_vote` and
/// `Config::check_quorum`. Without them, or with `ReadOnlyOption::LeaseBased`, whose reads rely on the
/// timeout, this function does nothing.
pub fn forget_leader<T: Storage>(node: &mut RawNode<T>, gone: u64) -> bool {
    forget(node, gone, &[])
}

fn forget<T: Storage>(node: &mut RawNode<T>, gone: u64, preferred: &[u64]) -> bool {
    let raft = &mut node.raft;
    if !follows(raft, gone) {
        return false;
    }
    raft.leader_id = INVALID_ID;
    if let Some(rank) = rank(raft, gone, preferred) {
        // Voters that have not yet noticed the exit ignore the first pre-vote, and its sender may have the only complete log.
        let turn = if rank == 0 { survivors(raft, gone).count() } else { rank };
        campaign_after(raft, ticks_for(raft, turn));
        if rank == 0 {
            // If it fails, the node campaigns at its next turn.
            let _ = node.campaign();
        }
    }
    true
}

/// [`forget_leader`] for a custom loop, with campaigns that go on until the node knows a leader or an election timeout has
/// passed. Keep one for each node.
///
/// From its turn on a voter repeats its pre-vote in each heartbeat interval, because the others may notice the exit later. After
/// a split vote the candidates take turns again.
#[derive(Debug, Default)]
pub struct Failover(Option<Turns>);

#[derive(Debug)]
struct Turns {
    gone: u64,
    /// The voters whose turns come first.
    preferred: Vec<u64>,
    /// The node's term at its last tick.
    term: u64,
    /// The ticks until the next campaign, and until the failover ends.
    wait: usize,
    left: usize,
}

impl Failover {
    /// Calls [`forget_leader`], and returns its result.
    pub fn forget_leader<T: Storage>(&mut self, node: &mut RawNode<T>, gone: u64) -> bool {
        self.forget_leader_preferring(node, gone, &[])
    }

    /// Like [`Failover::forget_leader`], but the `preferred` voters campaign before the others. Give all voters the same ids, or
    /// two of them may campaign at once.
    pub fn forget_leader_preferring<T: Storage>(
        &mut self,
        node: &mut RawNode<T>,
        gone: u64,
        preferred: &[u64],
    ) -> bool {
        let has_forgotten = forget(node, gone, preferred);
        if has_forgotten {
            self.begin(&node.raft, gone, preferred);
        }
        has_forgotten
    }

    /// Call it before each tick of the node. If it is the node's turn, that tick starts a campaign.
    pub fn before_tick<T: Storage>(&mut self, node: &mut RawNode<T>) {
        let raft = &mut node.raft;
        self.0.take_if(|turns| turns.left == 0 || raft.leader_id != INVALID_ID);
        let Some(turns) = &mut self.0 else { return };
        turns.left -= 1;
        let Some(rank) = rank(raft, turns.gone, &turns.preferred) else { return };
        if turns.term != raft.term {
            // An election is under way, whose fsyncs may take several ticks. A campaign would abort it.
            turns.term = raft.term;
            turns.wait = raft.election_timeout() / 2 + ticks_for(raft, rank);
        }
        if is_split(raft, turns.gone) {
            turns.wait = turns.wait.min(ticks_for(raft, rank));
        }
        turns.wait -= 1;
        if turns.wait == 0 {
            turns.wait = raft.heartbeat_timeout();
            campaign_after(raft, 1);
        }
    }

    /// Calls [`Member::peer_refused`] for each peer, and goes on with a failover that the member starts there.
    pub(super) fn report<M: Member>(&mut self, member: &mut M, refused: &BTreeSet<MemberId>) {
        for &MemberId(peer) in refused {
            let has_followed = follows(&member.node().raft, peer);
            member.peer_refused(peer);
            let raft = &member.node().raft;
            if has_followed && raft.leader_id == INVALID_ID {
                self.begin(raft, peer, &[]);
            }
        }
    }

    fn begin<T: Storage>(&mut self, raft: &Raft<T>, gone: u64, preferred: &[u64]) {
        // The last campaign comes after a whole election timeout, when a voter that has noticed nothing grants it too.
        let left = raft.election_timeout() + raft.heartbeat_timeout();
        self.0 = rank(raft, gone, preferred).map(|rank| Turns {
            gone,
            preferred: preferred.to_vec(),
            term: raft.term,
            wait: ticks_for(raft, rank),
            left,
        });
    }
}

/// True if `leader` leads this node, and the settings allow the node to forget that.
fn follows<T: Storage>(raft: &Raft<T>, leader: u64) -> bool {
    let is_safe = raft.pre_vote && raft.check_quorum && raft.read_only.option == ReadOnlyOption::Safe;
    is_safe && raft.state == StateRole::Follower && raft.leader_id == leader && leader != INVALID_ID
}

fn survivors<T: Storage>(raft: &Raft<T>, gone: u64) -> impl Iterator<Item = u64> {
    raft.prs()
        .iter()
        .map(|(id, _)| *id)
        .filter(move |id| *id != gone && raft.prs().conf().voters().contains(*id))
}

/// The number of voters whose turn comes before this node's, or `None` if it has no turn.
fn rank<T: Storage>(raft: &Raft<T>, gone: u64, preferred: &[u64]) -> Option<usize> {
    // A single voter would become leader immediately, and raft-rs panics if its log is not persisted by then.
    let may_campaign = raft.promotable() && !raft.prs().is_singleton();
    let order = |id| (!preferred.contains(&id), id);
    may_campaign.then(|| survivors(raft, gone).filter(|id| order(*id) < order(raft.id)).count())
}

/// The ticks that take at least so many heartbeat intervals. The first tick may come at once.
fn ticks_for<T: Storage>(raft: &Raft<T>, intervals: usize) -> usize {
    intervals * raft.heartbeat_timeout() + 1
}

fn campaign_after<T: Storage>(raft: &mut Raft<T>, ticks: usize) {
    raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(ticks);
}

/// True if all survivors have responded to this candidate, and no member can have won. With a majority of rejections raft-rs
/// would have made it a follower.
fn is_split<T: Storage>(raft: &Raft<T>, gone: u64) -> bool {
    let (granted, rejected, _) = raft.prs().tally_votes();
    raft.state == StateRole::Candidate && granted + rejected >= survivors(raft, gone).count()
}
