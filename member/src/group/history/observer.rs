//! Compares what a member sees with the history, and returns the changes that the history lacks.
//!
//! The history knows which conditions are open. So any member can take over as the observer, and nothing is recorded twice.
//!
//! A condition that has ended before within an hour must stay away four times as long before its end is recorded again. So a
//! member that flaps adds a few events an hour, whatever its period is.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use raft::StateRole;

use super::History;
use super::facts::{self, Fact, subject_of, subject_of_silence};
use super::outages::{Outage, Outages};
use crate::Status;
use crate::group::health::readiness::Readiness;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::wire::history::{Change, Condition, Event, EventKind};

/// The history is reviewed after this many ticks, and so gets at most one write of this member in that time.
pub(crate) const REVIEW_TICKS: u32 = 5;

/// The most changes in one write.
const CHANGES_MAX: usize = 64;

/// The most events of this member that wait until they can be recorded. Further ones are not.
const NOTES_MAX: usize = 256;

/// A member judges the health of the cluster only after this many election timeouts, in which it has asked all other members.
const WARM_UP_ELECTIONS: u32 = 5;

/// The end of a condition waits for at most four to this power election timeouts.
const RELAPSES_MAX: usize = 5;

/// A group that has no leader for this many election timeouts has an outage.
const OUTAGE_ELECTIONS: u32 = 2;

pub(crate) struct Observer {
    /// The id and the URL of this member.
    id: u64,
    url: String,
    election_timeout: Duration,
    first_review: Option<Duration>,
    /// When each present condition was first seen.
    seen_since: BTreeMap<u32, Now>,
    /// The open conditions that have gone at least once.
    gone: BTreeMap<u32, Absence>,
    outages: Outages,
    /// The directories of this member that it has noted as set aside.
    set_aside: BTreeSet<String>,
    notes: VecDeque<Event>,
}

#[derive(Default)]
struct Absence {
    /// This is `None` while the condition is back.
    since: Option<Now>,
    relapses: u32,
}

fn is_membership(condition: &Condition) -> bool {
    condition.end.kind() == EventKind::MemberLeft
}

impl Observer {
    pub(crate) fn new(id: u64, url: &str, election_timeout: Duration) -> Self {
        Self {
            id,
            url: url.to_owned(),
            election_timeout,
            first_review: None,
            seen_since: BTreeMap::new(),
            gone: BTreeMap::new(),
            outages: Outages::default(),
            set_aside: BTreeSet::new(),
            notes: VecDeque::new(),
        }
    }

    pub(crate) fn note_start(&mut self, time: u64) {
        let text = format!("{} has started, with raftring {}", self.url, env!("CARGO_PKG_VERSION"));
        self.note(Event::new(EventKind::MemberStarted, subject_of(&self.url), &text, time));
    }

    /// `origin` says who has made the call, and `what` continues that sentence.
    pub(crate) fn note_call(&mut self, kind: EventKind, origin: &str, what: &str, time: u64) {
        self.note(Event::new(kind, subject_of(origin), &format!("{origin} {what}"), time));
    }

    fn note(&mut self, event: Event) {
        let last = self.notes.iter().rfind(|note| note.subject == event.subject && note.kind == event.kind);
        let is_repetition = last.is_some_and(|last| last.text == event.text)
            && !matches!(event.kind(), EventKind::Outage | EventKind::BackupSaved);
        if !is_repetition && self.notes.len() < NOTES_MAX {
            self.notes.push_back(event);
        }
    }

    /// Returns what this member must add to the history. `silence_of` says for how long a member has not answered this one.
    pub(crate) fn review(
        &mut self,
        view: &View,
        silence_of: impl Fn(u64) -> Duration,
        history: &History,
        now: Now,
    ) -> Vec<Change> {
        let status = &Status::new(&self.url, view.clone());
        let first_review = *self.first_review.get_or_insert(now.elapsed);
        let is_warm = now.elapsed >= first_review + self.election_timeout * WARM_UP_ELECTIONS;
        if is_warm {
            self.review_outages(status, now);
        }
        self.review_set_aside(status, now);
        // A member that catches up sees past memberships, and an outdated history.
        if view.readiness == Readiness::Behind {
            return self.unrecorded_notes(history, false);
        }
        let mut changes = self.unrecorded_notes(history, view.leader != raft::INVALID_ID);

        let mut facts = Vec::from_iter(facts::members(&view.membership));
        facts.extend(facts::silent_members(&view.membership, status, |id| {
            silence_of(id) > self.election_timeout
        }));
        facts.extend(facts::problems(status));
        let outage = self.outages.present().filter(|it| !it.has_own_group || status.shards.is_none());
        facts.extend(outage.map(|outage| facts::outage(outage, status)));
        let seen_since = |fact: &Fact| {
            let subject = fact.begin.subject;
            (subject, self.seen_since.get(&subject).copied().or(fact.since).unwrap_or(now))
        };
        self.seen_since = facts.iter().map(seen_since).collect();
        self.track_absences(history, now);

        // A follower observes too, so that it knows since when each condition holds once it leads.
        if status.shards.is_none() || view.role == StateRole::Leader {
            let can_judge = |condition: &&Condition| is_warm || is_membership(condition);
            let ends =
                history.open.values().filter(can_judge).filter_map(|it| self.end_of(it, view, history, now));
            let new = facts.iter().filter(|fact| can_judge(&&fact.condition));
            let beginnings = new.filter_map(|fact| self.beginning_of(fact, history, now));
            changes.extend(ends.chain(beginnings).take(CHANGES_MAX));
        }
        changes
    }

    /// The root group can record nothing while it has no leader, so such an outage becomes one event when it has ended.
    fn review_outages(&mut self, status: &Status, now: Now) {
        let ended = self.outages.review(status, self.election_timeout * OUTAGE_ELECTIONS, now);
        if let Some(outage @ Outage { has_own_group: true, began, .. }) =
            ended.filter(|_| status.shards.is_some())
        {
            let seconds = (now.elapsed - began.elapsed).as_secs_f64();
            let text = format!("for {seconds:.1} s, {} heard no leader of {}", self.url, outage.groups());
            self.note(Event::new(EventKind::Outage, subject_of(&self.url), &text, began.wall));
        }
    }

    /// Only this member knows its directories.
    fn review_set_aside(&mut self, status: &Status, now: Now) {
        let present = BTreeSet::from_iter(status.shards.iter().flat_map(|it| &it.set_aside).cloned());
        let former = std::mem::replace(&mut self.set_aside, present.clone());
        for name in present.symmetric_difference(&former) {
            let reason = format!("{} keeps {name}, which may have writes that a recovery has lost", self.url);
            let (kind, text) = if present.contains(name) {
                (EventKind::ProblemBegan, reason.clone())
            } else {
                (EventKind::ProblemEnded, format!("this is over: {reason}"))
            };
            self.note(Event::new(kind, subject_of(&reason), &text, now.wall));
        }
    }

    /// Returns the events of this member that the history lacks. An outage waits until the history `is_current`, because that may
    /// say that a majority went on without this member.
    fn unrecorded_notes(&mut self, history: &History, is_current: bool) -> Vec<Change> {
        let noticed_after = (self.election_timeout * WARM_UP_ELECTIONS).as_micros() as u64;
        let is_outage = |note: &Event| note.kind() == EventKind::Outage;
        let own_silence = subject_of_silence(self.id);
        self.notes
            .retain(|note| !(is_outage(note) && history.was_silent(own_silence, note.time + noticed_after)));
        // Whether a later note is a repetition depends on the earlier ones.
        let recorded = self.notes.iter().take_while(|note| !history.lacks(note)).count();
        self.notes.drain(..recorded);
        let due = self.notes.iter().take_while(|note| is_current || !is_outage(note)).take(CHANGES_MAX);
        due.map(|note| Change { event: Some(note.clone()), ..Change::default() }).collect()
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

    fn beginning_of(
        &self,
        Fact { begin, condition, .. }: &Fact,
        history: &History,
        now: Now,
    ) -> Option<Change> {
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
