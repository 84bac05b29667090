//! Removes the members that an operator has declared lost, without waiting for their replicas to move.
//!
//! The root group remembers removed ids, and every member refuses their connections. So such a member never
//! votes or replicates again.

use std::time::Duration;

use super::context::{Context, Step};
use super::evidence::{Evidence, Liveness, OperatorProbe};
use crate::Refusal;
use crate::wire::ids::MemberId;

/// One call of `declare_lost`.
pub(crate) struct LossDeclaration {
    members: Vec<MemberId>,
    probe: Option<OperatorProbe>,
    last_request: Option<RemovalRequest>,
}

/// A request to the root group to remove a member.
#[derive(Clone, Copy)]
struct RemovalRequest {
    member: MemberId,
    /// The time from which the request may be repeated.
    retry_at: Duration,
}

impl LossDeclaration {
    pub(crate) const fn new(members: Vec<MemberId>, probe: Option<OperatorProbe>) -> Self {
        Self { members, probe, last_request: None }
    }

    /// The evidence is checked before each removal, so a member that is heard meanwhile stays.
    pub(super) fn step(&mut self, context: &Context<'_>, is_settled: bool) -> Step {
        let Context { config, root, now, .. } = context;
        let mut remaining = self.members.clone();
        remaining.retain(|id| root.membership.has_member(*id));
        let Some(&next) = remaining.first() else { return Step::Done };

        let evidence = match Evidence::gather(context, self.probe.as_ref()) {
            Ok(evidence) => evidence,
            Err(refusal) => return Step::refuse_if(is_settled, refusal),
        };
        let sightings = Vec::from_iter(remaining.iter().filter_map(|id| evidence.sighting(*id)));
        if !sightings.is_empty() {
            return Step::refuse_if(is_settled, Refusal::StillReached(sightings));
        }
        if remaining.iter().any(|id| evidence.liveness(*id) == Liveness::Undecided) {
            return Step::RetryLater(Refusal::Changing);
        }
        if self.last_request.is_some_and(|last| last.member == next && now.elapsed < last.retry_at) {
            return Step::Underway(None);
        }
        let retry_at = now.elapsed + config.election_timeout;
        self.last_request = Some(RemovalRequest { member: next, retry_at });
        Step::Remove(next)
    }
}
