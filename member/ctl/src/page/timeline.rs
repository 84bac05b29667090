//! Draws the events from the first one until now, in one lane for each topic.

use std::collections::BTreeMap;

use maud::{Html, html};
use raftring_member::ctl::ToldEvent;

use crate::output::second;

/// The name of each lane, and how the kinds of its events begin.
const LANES: [(&str, &[&str]); 4] = [
    ("calls", &["call", "backup"]),
    ("members", &["member"]),
    ("problems", &["problem", "outage"]),
    ("moves", &["move"]),
];

/// The kinds of events at which something has gone wrong.
const BAD_KINDS: [&str; 4] = ["outage", "member_silent", "problem_began", "move_given_up"];

/// These sizes are in pixels.
const LABEL_WIDTH: u64 = 80;
const LANE_HEIGHT: usize = 22;
const MARK_WIDTH: u64 = 5;

/// The events that fall on one of this many places share a mark.
const PLACES: u64 = 220;

/// The tooltip of a mark has this many of its events.
const NAMED_EVENTS_MAX: usize = 5;

/// `events` are in the order of their times.
pub(super) fn draw(events: &[ToldEvent], now_ms: u64) -> Html {
    let (Some(first), Some(last)) = (events.first(), events.last()) else {
        return html! { p.faint { "The history is empty." } };
    };
    let end_ms = now_ms.max(last.time_ms);
    let place_ms = (end_ms - first.time_ms) / PLACES + 1;
    let mut marks = BTreeMap::<_, Vec<_>>::new();
    for event in events {
        let has_kind = |prefixes: &[&str]| prefixes.iter().any(|prefix| event.kind.starts_with(prefix));
        if let Some(lane) = LANES.iter().position(|(_, prefixes)| has_kind(prefixes)) {
            marks.entry((lane, (event.time_ms - first.time_ms) / place_ms)).or_default().push(event);
        }
    }
    let right = LABEL_WIDTH + PLACES * MARK_WIDTH;
    let bottom = LANES.len() * LANE_HEIGHT + 14;
    html! {
        svg.timeline width=(right) height=(bottom + 4) {
            @for (lane, (name, _)) in LANES.iter().enumerate() {
                text x="0" y=(lane * LANE_HEIGHT + 14) { (name) }
                rect.row x=(LABEL_WIDTH) y=(lane * LANE_HEIGHT) width=(PLACES * MARK_WIDTH) height=(LANE_HEIGHT - 2) {}
            }
            @for ((lane, place), events) in &marks { (mark(*lane, *place, events)) }
            text x=(LABEL_WIDTH) y=(bottom) { (second(first.time_ms)) }
            text x=(right) y=(bottom) text-anchor="end" { (second(end_ms)) }
        }
    }
}

fn mark(lane: usize, place: u64, events: &[&ToldEvent]) -> Html {
    let is_bad = events.iter().any(|event| BAD_KINDS.contains(&&*event.kind));
    let class = if is_bad { "down" } else { "leader" };
    let x = LABEL_WIDTH + place * MARK_WIDTH;
    html! {
        rect class=(class) x=(x) y=(lane * LANE_HEIGHT) width=(MARK_WIDTH - 1) height=(LANE_HEIGHT - 2) {
            title {
                @for event in events.iter().take(NAMED_EVENTS_MAX) { (second(event.time_ms)) " " (event.text) "\n" }
                @if events.len() > NAMED_EVENTS_MAX { "and " (events.len() - NAMED_EVENTS_MAX) " more" }
            }
        }
    }
}
