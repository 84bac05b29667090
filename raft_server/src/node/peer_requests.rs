//! Requests of other members on the peer URL.

use std::time::Instant;

use raftring::raft_rs;
use raftring::routes::Reply;

use super::Node;
use super::requests::{Proposal, Proposer};
use crate::etcd::peer::{self, Question, View};
use crate::etcd::request;
use crate::member_client::OwnKind;

impl Node {
    pub(super) fn answer_peer(&mut self, question: &Question, reply: Reply, now: Instant) {
        if let Question::Promote { member } = *question {
            return self.promote(member, reply, now);
        }
        let needed_beyond = if self.is_leader() { self.needed_beyond() } else { None };
        let own = serde_json::to_value(OwnKind { needed_beyond, awaits_cluster: self.awaits_cluster() });
        let own = own.unwrap_or_default();
        let founders = self.founding().map(|founding| founding.members.clone()).unwrap_or_default();
        let mut view = View {
            cluster: self.cluster,
            release: self.release(),
            own: Some(&own),
            state: &self.state,
            founders: &founders,
            leases: self.lead.as_mut().map(|lead| &mut lead.leases),
        };
        let (answer, renewed) = peer::answer(question, now, &mut view);
        reply.answer(answer);
        if let Some(lease) = renewed {
            let id = self.ids.next_id();
            self.propose_own(request::lease_checkpoint(id, lease, 0));
        }
    }

    /// The view for responses about promotions.
    pub(super) fn view(&self) -> View<'_> {
        let release = self.release();
        View { cluster: self.cluster, release, own: None, state: &self.state, founders: &[], leases: None }
    }

    fn promote(&mut self, member: u64, reply: Reply, now: Instant) {
        let last = self.raft.raft.raft_log.last_index();
        let is_near = self.matched(member).is_some_and(|matched| matched >= last - last / 10);
        let in_sync = self.is_leader().then_some(is_near);
        if let Err(answer) = peer::check_promotion(member, in_sync, &self.view()) {
            return reply.answer(answer);
        }
        let id = self.ids.next_id();
        let term = self.raft.raft.term;
        if raft_rs::propose_conf_change(&mut self.raft, request::promote_member(id, member)).is_ok() {
            let deadline = now + self.flags.request_timeout();
            let proposer = Proposer::Promotion(reply);
            self.proposals.insert(id, Proposal { term, deadline, proposer });
        }
    }
}
