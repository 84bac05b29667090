//! The conditions that hold now. They follow from the [`Status`], as the problems of `raftring-ctl status` do.

use super::outages::Outage;
use crate::group::time::Now;
use crate::wire::history::{Condition, Event, EventKind};
use crate::wire::membership::Membership;
use crate::{Problem, Status};

pub(super) struct Fact {
    pub(super) begin: Event,
    pub(super) condition: Condition,
    /// When the condition began, if that was before it became a fact.
    pub(super) since: Option<Now>,
}

impl Fact {
    fn new(subject: u32, (kind, text): (EventKind, &str), (end_kind, end_text): (EventKind, &str)) -> Self {
        let condition = Condition { end: Event::new(end_kind, subject, end_text, 0), member: 0 };
        Self { begin: Event::new(kind, subject, text, 0), condition, since: None }
    }

    /// `detailed` is the reason with what may change while the problem lasts.
    fn of_problem(reason: &str, detailed: &str) -> Self {
        let end = format!("this is over: {reason}");
        Self::new(subject_of(reason), (EventKind::ProblemBegan, detailed), (EventKind::ProblemEnded, &end))
    }
}

pub(super) fn subject_of(about: &str) -> u32 {
    crc32fast::hash(about.as_bytes())
}

pub(super) fn subject_of_silence(member: u64) -> u32 {
    subject_of(&format!("silence {member}"))
}

pub(super) fn members(membership: &Membership) -> impl Iterator<Item = Fact> {
    membership.members.iter().map(|(id, member)| {
        Fact::new(
            subject_of(&format!("member {id}")),
            (EventKind::MemberJoined, &format!("{} has joined", member.url)),
            (EventKind::MemberLeft, &format!("{} has left", member.url)),
        )
    })
}

/// A member at the end of a broken link is not silent, because others hear it.
pub(super) fn silent_members(
    membership: &Membership,
    status: &Status,
    is_silent: impl Fn(u64) -> bool,
) -> Vec<Fact> {
    let mut facts = Vec::new();
    for (&id, member) in membership.members.iter().filter(|(id, _)| is_silent(**id)) {
        let url = &member.url;
        let ends_there =
            |it: &Problem| matches!(it, Problem::BrokenLink(one, other) if one == url || other == url);
        if !status.problems.iter().any(ends_there) {
            let mut fact = Fact::new(
                subject_of_silence(id),
                (EventKind::MemberSilent, &format!("{url} has fallen silent")),
                (EventKind::MemberReturned, &format!("{url} has returned")),
            );
            fact.condition.member = id;
            facts.push(fact);
        }
    }
    facts
}

pub(super) fn problems(status: &Status) -> Vec<Fact> {
    let mut facts = Vec::new();
    for problem in &status.problems {
        facts.push(Fact::of_problem(&problem.reason(), &problem.diagnose_with(&status.details).reason));
        // The status leaves the warning out once the disk is full, but it is not over then.
        if let Problem::FullDisk(url) = problem {
            let warning = Problem::FillingDisk(url.clone()).reason();
            facts.push(Fact::of_problem(&warning, &warning));
        }
    }
    facts
}

/// Without shards each member has its own history, and may be the only one that hears no leader.
pub(super) fn outage(outage: &Outage, status: &Status) -> Fact {
    let reason = match status.shards {
        Some(_) => format!("there is no leader of {}", outage.groups()),
        None => format!("{} hears no leader", status.url),
    };
    let mut fact = Fact { since: Some(outage.began), ..Fact::of_problem(&reason, &reason) };
    if status.shards.is_some() {
        fact.condition.end.text = format!("this is over, or other shards are affected now: {reason}");
    }
    fact
}
