//! The health of all shards, from what each member reports.

use std::collections::{BTreeMap, BTreeSet};

use indicatif::HumanBytes;
use jiff::Timestamp;
use raftring_member::ctl::{ClusterKind, Shards, Spread};
pub(crate) use raftring_member::ctl::{counted, short_list};
use serde_json::{Value, json};

use crate::advice;
use crate::survey::Survey;

/// A text has this many names of directories, and then only a count.
const NAMES_MAX: usize = 8;

/// Selects one of a member's lists.
type List = fn(&Shards) -> &[u16];

const LEADERLESS: List = |shards| &shards.leaderless;
const FAILED: List = |shards| &shards.failed;

pub(crate) struct ShardHealth<'a> {
    count: u16,
    /// The replica moves as the root group's leader sees them, because that member plans them.
    spread: Option<&'a Spread>,
    /// The URL and the report of each member that responds.
    reports: Vec<(&'a str, &'a Shards)>,
}

impl<'a> ShardHealth<'a> {
    /// Returns `None` for a cluster without shards.
    pub(crate) fn of(survey: &'a Survey) -> Option<Self> {
        let report = |url: &'a String| Some((url.as_str(), survey.find(url).ok()?.1.shards.as_ref()?));
        Some(Self {
            count: survey.view.shard_count()?,
            spread: survey.view.spread(),
            reports: survey.members().into_iter().filter_map(report).collect(),
        })
    }

    pub(crate) fn json(&self) -> Value {
        let mut json = json!({
            "count": self.count, "leaderless": self.leaderless(),
            "under_replicated": self.under_replicated(), "failed": self.anywhere(FAILED),
        });
        if let Some(Spread { replicas, moving, moves_left, obstacle, absent, suspended_until, .. }) =
            self.spread
        {
            json["spread"] = json!({
                "replicas": replicas, "moving": moving, "moves_left": moves_left, "obstacle": obstacle,
                "absent": absent, "suspended_until": suspended_until,
            });
        }
        json
    }

    pub(crate) fn summary(&self) -> String {
        let leaderless = self.leaderless().len();
        let under_replicated = self.under_replicated().len();
        let failed = self.failed().len();
        let states = format!("{leaderless} leaderless, {under_replicated} under-replicated, {failed} failed");
        let shards = counted(self.count);
        match self.spread {
            Some(Spread { replicas, moving, .. }) => {
                format!("{shards} with {replicas} replicas each: {states}, {} moving", moving.len())
            }
            None => format!("{shards}: {states}"),
        }
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let cure = |line| line + "; the member's log has the cause, and a restart tries again";
        let full = self.reports.iter().filter(|(_, shards)| shards.disk_full);
        let full = full.map(|(url, _)| {
            format!("{url} takes no writes, because its disk is nearly full: make room on it")
        });
        let set_aside = self.reports.iter().filter_map(|(url, shards)| {
            let names = Some(shards.set_aside()).filter(|names| !names.is_empty())?;
            Some(format!(
                "{url} keeps replicas in its data directory that may have writes which a recovery has lost: {}; list those \
                 with `log DIRECTORY` on its machine, and delete a directory only once you have saved what you need",
                short_names(names)
            ))
        });
        self.lines("failed", FAILED)
            .map(cure)
            .chain(self.leaderless_lines())
            .chain(full)
            .chain(set_aside)
            .collect()
    }

    /// A removal is advised only while the root group and all shards `have_leaders`.
    pub(crate) fn notes(&self, have_leaders: bool) -> Vec<String> {
        let mut notes = Vec::from_iter(self.under_replicated_line().into_iter().chain(self.kept_lines()));
        notes.extend(self.unsaved_lines());
        let Some(Spread { moving, moves_left, obstacle, absent, suspended_until, .. }) = self.spread else {
            return notes;
        };
        // With moves left, the line about the balance has the obstacle.
        if let Some(obstacle) = obstacle.as_ref().filter(|it| *moves_left == 0 && it.kind != "suspended") {
            notes.push(format!(
                "no replica is replaced now, because {}",
                advice::describe(obstacle, ClusterKind::Spread)
            ));
        }
        if !moving.is_empty() {
            notes.push(format!("{} moving: {}", counted(moving.len()), short_list(moving)));
        }
        for url in absent {
            let runs = self.reports.iter().any(|(responding, _)| responding == url);
            let cure = if runs { "cure its problem" } else { "start it" };
            let removal = if have_leaders { ", or `remove` it" } else { "" };
            notes.push(format!("{url} is absent, so others take its replicas: {cure}{removal}"));
        }
        if let Some(end) = suspended_until.and_then(|end| Timestamp::from_second(end.try_into().ok()?).ok()) {
            notes.push(format!("moves are suspended until {end}: `resume-moves` ends that"));
        }
        notes
    }

    /// A member deletes none of these directories, so the operator must know what they cost.
    fn kept_lines(&self) -> impl Iterator<Item = String> {
        self.reports.iter().filter(|(_, shards)| !shards.kept.is_empty()).map(|(url, shards)| {
            let describe = |(name, bytes): &(String, u64)| format!("{name} ({})", HumanBytes(*bytes));
            let first = &shards.kept[0].0;
            let marker = shards.unsaved.iter().find(|marker| is_marker_of(marker, first));
            let contents = if shards.unsaved.is_empty() {
                "each has its state in state.backup, which `restore --fill-from` takes, and may be moved away"
            } else {
                "with a shared database each file unsaved-* keeps rows, which these sizes do not count, until you stop \
                 the member and start its program with that replica's directory, which saves its state there"
            };
            format!(
                "{url} keeps former replicas: {}; {contents}; once you know that the right state serves, run `rm -r {}` in its data \
                 directory, and likewise for any others",
                short_names(&Vec::from_iter(shards.kept.iter().map(describe))),
                marker.map_or_else(|| first.clone(), |marker| format!("{first} {marker}"))
            )
        })
    }

    fn unsaved_lines(&self) -> impl Iterator<Item = String> {
        self.reports.iter().filter_map(|(url, shards)| {
            let mut markers = shards.unsaved.clone();
            markers.retain(|marker| !shards.kept.iter().any(|(name, _)| is_marker_of(marker, name)));
            (!markers.is_empty()).then(|| {
                format!(
                    "{url} lacks the directories of some former replicas, whose rows in a shared database these files keep: {}; \
                     put such a directory back to save its state, or delete the file to free the rows",
                    short_names(&markers)
                )
            })
        })
    }

    fn leaderless_lines(&self) -> impl Iterator<Item = String> {
        let are_all_led = self.leaderless().is_empty();
        let state = if are_all_led { "with an unheard leader" } else { "leaderless" };
        self.lines(state, LEADERLESS)
    }

    /// The members agree on these shards but for a moment, so the line does not name them.
    fn under_replicated_line(&self) -> Option<String> {
        let shards = self.under_replicated();
        (!shards.is_empty())
            .then(|| format!("{} under-replicated: {}", counted(shards.len()), short_list(&shards)))
    }

    /// The gravest reason among the shards why no voter can be lost.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.lines("failed", FAILED).chain(self.leaderless_lines()).chain(self.under_replicated_line()).next()
    }

    /// The shards whose replica has failed at any member.
    pub(crate) fn failed(&self) -> Vec<u16> {
        self.anywhere(FAILED)
    }

    /// The shards that are under-replicated, or that any member reports as failed or leaderless.
    pub(crate) fn unhealthy(&self) -> BTreeSet<u16> {
        [self.failed(), self.anywhere(LEADERLESS), self.under_replicated()].into_iter().flatten().collect()
    }

    /// An absent member has no say. If its disk hangs, it still reports the shards as they were before their repair.
    fn under_replicated(&self) -> Vec<u16> {
        let is_absent =
            |url: &str| self.spread.is_some_and(|it| it.absent.iter().any(|absent| absent == url));
        let present = self.reports.iter().filter(|(url, _)| !is_absent(url));
        let shards = present.flat_map(|(_, shards)| &shards.under_replicated).copied();
        BTreeSet::from_iter(shards).into_iter().collect()
    }

    /// A spread shard counts as leaderless only if no member hears its leader. Otherwise each member speaks for its own replica.
    fn leaderless(&self) -> Vec<u16> {
        if self.spread.is_some() { self.down() } else { self.anywhere(LEADERLESS) }
    }

    /// The shards whose leader no member hears.
    pub(crate) fn down(&self) -> Vec<u16> {
        let mut shards = self.anywhere(LEADERLESS);
        shards.retain(|shard| self.reports.iter().all(|(_, it)| it.leaderless.contains(shard)));
        shards
    }

    /// The shards that any member has in this list, in order.
    fn anywhere(&self, list: List) -> Vec<u16> {
        let shards = self.reports.iter().flat_map(|(_, shards)| list(shards)).copied();
        BTreeSet::from_iter(shards).into_iter().collect()
    }

    /// Members that report the same shards share a line.
    fn lines(&self, state: &str, list: List) -> impl Iterator<Item = String> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (url, shards) in self.reports.iter().filter(|(_, shards)| !list(shards).is_empty()) {
            members.entry(list(shards)).or_default().push(*url);
        }
        members.into_iter().map(move |(shards, urls)| {
            format!("{} {state} at {}: {}", counted(shards.len()), urls.join(", "), short_list(shards))
        })
    }
}

/// How far a rebalance has come, and what holds it up. Returns `None` if no replica has to move.
pub(crate) fn moves_left(spread: &Spread) -> Option<String> {
    let mut text = match spread.moves_left {
        0 => return None,
        1 => "1 move left".to_owned(),
        count => format!("{count} moves left"),
    };
    text += &format!(", {} under way", spread.moving.len());
    if let Some(obstacle) = &spread.obstacle {
        text += &format!("; {}", advice::describe(obstacle, ClusterKind::Spread));
    }
    Some(text)
}

fn short_names(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((shown, more @ [_, ..])) => format!("{} and {} more", shown.join(", "), more.len()),
        _ => names.join(", "),
    }
}

/// True for such a pair as `unsaved-shard-7-2` and `replaced-shard-7-2`.
fn is_marker_of(marker: &str, directory: &str) -> bool {
    marker.strip_prefix("unsaved").is_some_and(|replica| directory.ends_with(replica))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_a_problem() {
        let (full, other) = (Shards { disk_full: true, ..Shards::default() }, Shards::default());
        let health = ShardHealth { count: 8, spread: None, reports: vec![("a", &other), ("b", &full)] };
        assert!(matches!(&health.problems()[..], [line] if line.starts_with("b takes no writes")));
    }

    #[test]
    fn a_spread_shard_is_not_leaderless_while_a_member_hears_its_leader() {
        let cut_off = Shards { leaderless: vec![1, 2], ..Shards::default() };
        let other = Shards::default();
        let spread = Spread { replicas: 3, ..Spread::default() };
        let health =
            ShardHealth { count: 8, spread: Some(&spread), reports: vec![("a", &cut_off), ("b", &other)] };
        assert!(health.summary().contains(": 0 leaderless"), "{}", health.summary());
        assert_eq!(health.problems(), ["2 shards with an unheard leader at a: 1-2"]);
    }

    #[test]
    fn a_repaired_shard_is_not_under_replicated_by_the_report_of_an_absent_member() {
        let hung = Shards { under_replicated: vec![1, 2], ..Shards::default() };
        let other = Shards { under_replicated: vec![2], ..Shards::default() };
        let under_replicated = |absent: &[&str]| {
            let absent = absent.iter().map(ToString::to_string).collect();
            let spread = Spread { replicas: 3, absent, ..Spread::default() };
            let reports = vec![("a", &hung), ("b", &other)];
            ShardHealth { count: 8, spread: Some(&spread), reports }.under_replicated()
        };
        assert_eq!(under_replicated(&[]), [1, 2]);
        assert_eq!(under_replicated(&["a"]), [2]);
    }

    #[test]
    fn members_that_agree_share_a_line_and_each_shard_counts_once() {
        let agreeing = Shards { leaderless: vec![1, 2], under_replicated: vec![5], ..Shards::default() };
        let other = Shards { leaderless: vec![2], failed: vec![5], ..Shards::default() };
        let health = ShardHealth {
            count: 8,
            spread: None,
            reports: vec![("a", &agreeing), ("b", &other), ("c", &agreeing)],
        };
        assert_eq!(health.summary(), "8 shards: 2 leaderless, 1 under-replicated, 1 failed");
        let problems = health.problems();
        assert!(problems[0].starts_with("1 shard failed at b: 5; "), "{problems:?}");
        assert_eq!(problems[1..], ["2 shards leaderless at a, c: 1-2", "1 shard leaderless at b: 2"]);
        assert_eq!(health.notes(true), ["1 shard under-replicated: 5"]);
    }
}
