//! The last events of a cluster, for its operators. Nothing in the cluster depends on them.
//!
//! With shards the history is a part of the root group's state. Without shards each member has one in memory.
//!
//! | events | are recorded |
//! |---|---|
//! | replica moves | by the root group's state machine, from [each new table](crate::shards::table::moves) |
//! | members, their silence, problems and leaderless shards | at the request of the leader's [`observer`], which compares these [`facts`] with the open conditions |
//! | starts, the calls of operators with their outcomes, and replicas that are set aside | at the request of the observer of that member |
//! | times in which the root group had no leader | afterwards, at the request of each member that has seen the [outage](outages) |

mod facts;
pub(crate) mod observer;
mod outages;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use crate::wire::history::{Change, Condition, Event, EventKind, StoredHistory};

/// When the history is full, the topic with the most events loses its oldest one. So a rebalance displaces no call.
const EVENTS_MAX: usize = 4_096;

/// Further conditions are not recorded while this many are open.
const OPEN_MAX: usize = 1_024;

const MINUTE_MICROS: u64 = 60_000_000;
const HOUR_MICROS: u64 = 60 * MINUTE_MICROS;

/// A member's further starts within an hour are not recorded.
const HOURLY_STARTS_MAX: usize = 4;

pub(crate) type SharedHistory = Arc<Mutex<History>>;

#[derive(Clone, Copy)]
enum Topic {
    Operations,
    Health,
    Moves,
}

impl Topic {
    fn of(event: &Event) -> Self {
        use EventKind::*;
        match event.kind() {
            Call | CallEnded | BackupSaved | MemberJoined | MemberLeft => Self::Operations,
            Other | MemberStarted | MemberSilent | MemberReturned | ProblemBegan | ProblemEnded | Outage => {
                Self::Health
            }
            MoveBegan | MoveEnded | MoveGivenUp => Self::Moves,
        }
    }
}

#[derive(Default)]
pub(crate) struct History {
    /// The events of each topic, the oldest first.
    topics: [VecDeque<Event>; 3],
    /// The conditions that have begun and not ended, by their subjects.
    open: BTreeMap<u32, Condition>,
    last_number: u64,
    /// The time of the last whole backup, or 0.
    last_backup: u64,
}

impl History {
    pub(crate) fn restored(stored: StoredHistory) -> Self {
        let mut history = Self::default();
        for event in stored.events {
            history.last_number = event.number.saturating_sub(1).max(history.last_number);
            history.record(event);
        }
        for condition in stored.open {
            history.apply(Change { opens: Some(condition), ..Change::default() });
        }
        history
    }

    pub(crate) fn to_stored(&self) -> StoredHistory {
        StoredHistory { events: self.after(0, EVENTS_MAX), open: self.open.values().cloned().collect() }
    }

    pub(crate) const fn last_number(&self) -> u64 {
        self.last_number
    }

    /// When the last whole backup was saved, in microseconds since 1970.
    pub(crate) fn last_backup(&self) -> Option<u64> {
        Some(self.last_backup).filter(|time| *time > 0)
    }

    /// Returns the first events after the one with this number, in order.
    pub(crate) fn after(&self, number: u64, count_max: usize) -> Vec<Event> {
        let mut events = Vec::new();
        for topic in &self.topics {
            let first = topic.partition_point(|event| event.number <= number);
            events.extend(topic.range(first..).take(count_max));
        }
        events.sort_by_key(|event| event.number);
        events.into_iter().take(count_max).cloned().collect()
    }

    pub(crate) fn apply(&mut self, Change { event, opens, closes }: Change) {
        let has_effect = match (opens, closes) {
            (Some(condition), _) => self.open(condition),
            (None, Some(subject)) => self.open.remove(&subject).is_some(),
            (None, None) => event.as_ref().is_some_and(|event| self.lacks(event)),
        };
        if let Some(event) = event.filter(|_| has_effect) {
            self.record(event);
        }
    }

    /// Returns false if the condition is open already, or cannot be opened.
    fn open(&mut self, condition: Condition) -> bool {
        let subject = condition.end.subject;
        let may_open = !self.is_open(subject) && self.has_room_for_condition() && condition.end.is_valid();
        if may_open {
            self.open.insert(subject, condition);
        }
        may_open
    }

    pub(crate) fn record(&mut self, event: Event) {
        if !event.is_valid() {
            return;
        }
        if event.kind() == EventKind::BackupSaved {
            self.last_backup = event.time;
        }
        self.last_number = self.last_number.saturating_add(1);
        self.topics[Topic::of(&event) as usize].push_back(Event { number: self.last_number, ..event });
        if self.topics.iter().map(VecDeque::len).sum::<usize>() > EVENTS_MAX {
            let largest = self.topics.iter_mut().max_by_key(|topic| topic.len());
            largest.expect("there are topics").pop_front();
        }
    }

    fn is_open(&self, subject: u32) -> bool {
        self.open.contains_key(&subject)
    }

    /// True if the last event about this member's silence, up to this time, is its beginning.
    fn was_silent(&self, subject: u32, time: u64) -> bool {
        let mut events = self.topics[Topic::Health as usize].iter();
        let last = events.rfind(|event| event.subject == subject && event.time <= time);
        last.is_some_and(|event| event.kind() == EventKind::MemberSilent)
    }

    fn has_room_for_condition(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    /// False for a start or a call that the history has already, or that would only repeat others.
    fn lacks(&self, event: &Event) -> bool {
        // A backup between two equal failures makes the second one news.
        let is_similar = |other: &&Event| other.kind == event.kind || other.kind() == EventKind::BackupSaved;
        let mut similar = self.about(event).filter(is_similar);
        if similar.clone().any(|other| other.time == event.time && other.text == event.text) {
            return false;
        }
        match event.kind() {
            EventKind::MemberStarted => self.count_in_last_hour(event) < HOURLY_STARTS_MAX,
            EventKind::Outage | EventKind::BackupSaved => true,
            // One command makes a call for each shard, and may repeat a refused call at other members.
            _ => !similar.next_back().is_some_and(|last| {
                last.text == event.text && last.time.abs_diff(event.time) < MINUTE_MICROS
            }),
        }
    }

    /// Counts the events of this kind and subject in the hour before this one.
    fn count_in_last_hour(&self, event: &Event) -> usize {
        let is_recent = |other: &&Event| other.time.abs_diff(event.time) < HOUR_MICROS;
        self.about(event).filter(|other| other.kind == event.kind).filter(is_recent).count()
    }

    /// The events with the topic and the subject of this one, the oldest first.
    fn about(&self, event: &Event) -> impl DoubleEndedIterator<Item = &Event> + Clone {
        let subject = event.subject;
        self.topics[Topic::of(event) as usize].iter().filter(move |other| other.subject == subject)
    }
}

#[cfg(test)]
mod tests;
