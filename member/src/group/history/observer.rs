//! Compares what a member sees with the history, and returns the changes that the history lacks.
//!
//! The history knows which conditions are open. So any member can take over as the observer, and nothing is recorded twice.
//!
//! A condition that has ended before within an hour must stay away four times as long before its end is recorded again. So a
//! member that flaps adds a few events an hour, whatever its period is.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::History;
use crate::Problem;
use crate::group::time::Now;
use crate::group::view::View;
use crate::wire::history::{Change, Condition, Event, EventKind};

/// The most changes in one write.
const CHANGES_MAX: usize = 64;

/// The most starts and calls that wait until they can be recorded. Further ones are not.
const NOTES_MAX: usize = 256;

/// A member judges the health of the cluster only after this many election timeouts, in which it has asked all other members.
const WARM_UP_ELECTIONS: u32 = 5;

/// The end of a condition waits for at most four to this power election timeouts.
const RELAPSES_MAX: usize = 5;

pub(crate) struct Observer {
    election_timeout: Duration,
    first_review: Option<Duration>,
    /// When each present condition was first seen.
    seen_since: BTreeMap<u32, Now>,
    /// The open conditions that have gone at least once.
    gone: BTreeMap<u32, Absence>,
    notes: VecDeque<Event>,
}

#[derive(Default)]
struct Absence {
    /// This is `None` while the condition is back.
    since: Option<Now>,
    relapses: u32,
}

/// A condition that holds now.
struct Fact {
    begin: Event,
    condition: Condition,
}

impl Fact {
    fn new(about: &str, (kind, text): (EventKind, &str), (end_kind, end_text): (EventKind, &str)) -> Self {
        let subject = subject_of(about);
        let condition = Condition { end: Event::new(end_kind, subject, end_text, 0), member: 0 };
        Self { begin: Event::new(kind, subject, text, 0), condition }
    }
}

fn subject_of(about: &str) -> u32 {
    crc32fast::hash(about.as_bytes())
}

fn is_membership(condition: &Condition) -> bool {
    condition.end.kind() == EventKind::MemberLeft
}

impl Observer {
    pub(crate) const fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            first_review: None,
            seen_since: BTreeMap::new(),
            gone: BTreeMap::new(),
            notes: VecDeque::new(),
        }
    }

    pub(crate) fn note_start(&mut self, url: &str, time: u64) {
        let text = format!("{url} has started, with raftring {}", env!("CARGO_PKG_VERSION"));
        self.notes.push_back(Event::new(EventKind::MemberStarted, subject_of(url), &text, time));
    }

    pub(crate) fn note_call(&mut self, origin: &str, call: &str, time: u64) {
        let text = format!("{origin} has called `{call}`");
        let event = Event::new(EventKind::Call, subject_of(origin), &text, time);
        let last = self.notes.iter().rfind(|note| note.subject == event.subject);
        if last.is_none_or(|last| last.text != event.text) && self.notes.len() < NOTES_MAX {
            self.notes.push_back(event);
        }
    }

    /// Returns the starts and calls at this member that the history lacks.
    pub(crate) fn unrecorded_notes(&mut self, history: &History) -> Vec<Change> {
        // Whether a later note is a repetition depends on the earlier ones.
        let recorded = self.notes.iter().take_while(|note| !history.lacks(note)).count();
        self.notes.drain(..recorded);
        let change = |note: &Event| Change { event: Some(note.clone()), ..Change::default() };
        self.notes.iter().take(CHANGES_MAX).map(change).collect()
    }

    /// Returns the conditions that have begun or ended. `silence_of` says for how long a member has not answered this one.
    pub(crate) fn review(
        &mut self,
        view: &View,
        silence_of: impl Fn(u64) -> Duration,
        history: &History,
        now: Now,
    ) -> Vec<Change> {
        let first_review = *self.first_review.get_or_insert(now.elapsed);
        let is_warm = now.elapsed >= first_review + self.election_timeout * WARM_UP_ELECTIONS;
        let mut facts = members(view);
        facts.extend(silent_members(view, |id| silence_of(id) > self.election_timeout));
        facts.extend(problems(view));
        let seen_since = |fact: &Fact| {
            let subject = fact.begin.subject;
            (subject, self.seen_since.get(&subject).copied().unwrap_or(now))
        };
        self.seen_since = facts.iter().map(seen_since).collect();
        self.track_absences(history, now);

        let can_judge = |condition: &&Condition| is_warm || is_membership(condition);
        let ends =
            history.open.values().filter(can_judge).filter_map(|it| self.end_of(it, view, history, now));
        let new = facts.iter().filter(|fact| can_judge(&&fact.condition));
        let beginnings = new.filter_map(|fact| self.beginning_of(fact, history, now));
        ends.chain(beginnings).take(CHANGES_MAX).collect()
    }

    fn track_absences(&mut self, history: &History, now: Now) {
        self.gone.retain(|subject, _| history.is_open(*subject));
        for subject in history.open.keys() {
            if !self.seen_since.contains_key(subject) {
                self.gone.entry(*subject).or_default().since.get_or_insert(now);
            } else if let Some(absence) = self.gone.get_mut(subject) {
                absence.relapses += u32::from(absence.since.take().is_some());
            }
        }
    }

    fn beginning_of(&self, Fact { begin, condition }: &Fact, history: &History, now: Now) -> Option<Change> {
        let since = self.seen_since[&begin.subject];
        // After a pause of this member, all others seem silent for a moment.
        let has_lasted = is_membership(condition) || now.elapsed >= since.elapsed + self.election_timeout;
        if history.is_open(begin.subject) || !history.has_room_for_condition() || !has_lasted {
            return None;
        }
        // The members that a new history finds have not joined just now.
        let is_news = !is_membership(condition) || history.open.values().any(is_membership);
        let event = is_news.then(|| Event { time: since.wall, ..begin.clone() });
        Some(Change { event, opens: Some(condition.clone()), closes: None })
    }

    fn end_of(&self, condition: &Condition, view: &View, history: &History, now: Now) -> Option<Change> {
        let absence = self.gone.get(&condition.end.subject)?;
        let since = absence.since?;
        let Event { subject, text, .. } = &condition.end;
        let closes = Some(*subject);
        if condition.member != 0 && !view.membership.members.contains_key(&condition.member) {
            return Some(Change { closes, ..Change::default() });
        }
        let text = match absence.relapses {
            0 => text.clone(),
            relapses => format!("{text} (after it had come and gone {} times)", relapses + 1),
        };
        let event = Event::new(condition.end.kind(), *subject, &text, since.wall);
        let earlier_ends = history.count_in_last_hour(&event).min(RELAPSES_MAX);
        let has_lasted =
            now.elapsed >= since.elapsed + self.election_timeout * 4_u32.pow(earlier_ends as u32);
        (has_lasted || is_membership(condition)).then_some(Change { event: Some(event), opens: None, closes })
    }
}

fn members(view: &View) -> Vec<Fact> {
    let fact = |(id, url): (&u64, &String)| {
        Fact::new(
            &format!("member {id}"),
            (EventKind::MemberJoined, &format!("{url} has joined")),
            (EventKind::MemberLeft, &format!("{url} has left")),
        )
    };
    view.membership.members.iter().map(|(id, member)| (id, &member.url)).map(fact).collect()
}

/// A member at the end of a broken link is not silent, because others hear it.
fn silent_members(view: &View, is_silent: impl Fn(u64) -> bool) -> Vec<Fact> {
    let mut facts = Vec::new();
    for (&id, member) in view.membership.members.iter().filter(|(id, _)| is_silent(**id)) {
        let url = &member.url;
        let ends_there =
            |it: &Problem| matches!(it, Problem::BrokenLink(one, other) if one == url || other == url);
        if !view.problems.iter().any(ends_there) {
            let mut fact = Fact::new(
                &format!("silence {id}"),
                (EventKind::MemberSilent, &format!("{url} has fallen silent")),
                (EventKind::MemberReturned, &format!("{url} has returned")),
            );
            fact.condition.member = id;
            facts.push(fact);
        }
    }
    facts
}

fn problems(view: &View) -> impl Iterator<Item = Fact> {
    view.problems.iter().map(|problem| {
        let reason = problem.reason();
        Fact::new(
            &reason,
            (EventKind::ProblemBegan, &problem.diagnose_with(&view.details).reason),
            (EventKind::ProblemEnded, &format!("this is over: {reason}")),
        )
    })
}
