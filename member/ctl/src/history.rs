//! Fetches the events of a cluster.
//!
//! With shards all members have the same history, so the member with the most events is asked. Without shards each member has only
//! what it has seen since its start, so all are asked.

use std::collections::{BTreeMap, BTreeSet};

use raftring_member::ctl::{Events, Report, ToldEvent};

use crate::client::Client;
use crate::exit::{Exit, Problem};
use crate::report::get_patiently;
use crate::survey::Survey;

/// A history has at most eight pages.
const PAGES_MAX: usize = 16;

/// Without shards, the events with one text that two members have seen within this time are the same event.
const SAME_EVENT_MS: u64 = 10_000;

/// A reader remembers this many events. That is more than any history has.
const SEEN_MAX: usize = 1 << 16;

/// Returns each event once, from whichever members respond.
#[derive(Default)]
pub(crate) struct HistoryReader {
    /// For each member's URL, its start and the number of its last event that was fetched.
    cursors: BTreeMap<String, (Option<String>, u64)>,
    /// The time, the text and the source of each event that was returned.
    seen: BTreeSet<(u64, String, String)>,
}

impl HistoryReader {
    /// Returns the events that no earlier call has returned, in the order of their times.
    pub(crate) fn read(&mut self, client: &Client, survey: &Survey) -> Result<Vec<ToldEvent>, Problem> {
        let is_shared = survey.view.shards.is_some();
        let mut sources =
            Vec::from_iter(survey.members().into_iter().filter_map(|url| survey.find(url).ok()));
        sources.sort_by_key(|(_, report)| std::cmp::Reverse(report.last_event));

        let mut problem = Some(Exit::Unreachable.because("no member responds: see `raftring-ctl status`"));
        let mut news = Vec::new();
        for (address, report) in sources {
            match self.fetch(client, address, report) {
                Ok(events) => {
                    problem = None;
                    news.extend(
                        events.into_iter().filter(|event| self.is_news(event, &report.url, is_shared)),
                    );
                    if is_shared {
                        break;
                    }
                }
                Err(failure) => problem = problem.map(|_| failure.at_member(address)),
            }
        }
        news.sort_by_key(|event| event.time_ms);
        problem.map_or(Ok(news), Err)
    }

    fn fetch(&mut self, client: &Client, address: &str, report: &Report) -> Result<Vec<ToldEvent>, Problem> {
        let cursor = self.cursors.get(&report.url).filter(|(start, _)| *start == report.start);
        // A snapshot from a member with a shorter history lowers the numbers.
        let mut after = cursor.map(|(_, number)| *number).filter(|it| *it <= report.last_event).unwrap_or(0);
        let mut all = Vec::new();
        for _ in 0..PAGES_MAX {
            if after >= report.last_event {
                break;
            }
            let reply = get_patiently(client, address, &format!("/events?after={after}"))?;
            let page =
                serde_json::from_slice::<Events>(&reply.body).ok().filter(|page| page.start == report.start);
            let page = page.ok_or_else(|| Exit::Unreachable.because("it has just restarted: try again"))?;
            let Some(last) = page.events.last() else { break };
            after = last.number;
            all.extend(page.events);
        }
        self.cursors.insert(report.url.clone(), (report.start.clone(), after));
        Ok(all)
    }

    fn is_news(
        &mut self,
        ToldEvent { time_ms, text, .. }: &ToldEvent,
        source: &str,
        is_shared: bool,
    ) -> bool {
        let tolerance = if is_shared { 0 } else { SAME_EVENT_MS };
        let from = (time_ms.saturating_sub(tolerance), String::new(), String::new());
        let mut near =
            self.seen.range(from..).take_while(|(time, ..)| *time <= time_ms.saturating_add(tolerance));
        if near.any(|(time, other, by)| other == text && (by != source || time == time_ms)) {
            return false;
        }
        self.seen.insert((*time_ms, text.clone(), source.to_owned()));
        if self.seen.len() > SEEN_MAX {
            self.seen.pop_first();
        }
        true
    }
}

/// Says what the history of this cluster may lack.
pub(crate) fn gaps(survey: &Survey) -> Vec<String> {
    let mut gaps = Vec::new();
    if survey.view.shards.is_none() {
        gaps.push("without shards, each member remembers only what has happened since its start".to_owned());
    } else if survey.view.leader.is_none() {
        gaps.push("the root group has no leader, so this outage and all later events are recorded when it has one again".to_owned());
    }
    gaps
}
