use std::sync::Arc;
use std::time::Duration;

use super::observer::Observer;
use super::*;
use crate::Problem;
use crate::group::health::readiness::Readiness;
use crate::group::status::view::View;
use crate::group::time::Now;
use crate::wire::membership::MemberInfo;

const SECOND: Duration = Duration::from_secs(1);

/// A history, and the leader that observes three members for it.
struct Cluster {
    history: History,
    observer: Observer,
    view: View,
    silent: Option<u64>,
    elapsed: Duration,
    writes: usize,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            history: History::default(),
            observer: Observer::new(1, "m1", SECOND),
            view: View { leader: 1, readiness: Readiness::CaughtUp, ..View::default() },
            silent: None,
            elapsed: Duration::ZERO,
            writes: 0,
        };
        for id in 1..=3 {
            cluster.add(id);
        }
        cluster.run(10);
        cluster
    }

    fn add(&mut self, id: u64) {
        let member = MemberInfo { url: format!("m{id}"), ..MemberInfo::default() };
        Arc::make_mut(&mut self.view.membership).members.insert(id, member);
    }

    fn wall(&self) -> u64 {
        self.elapsed.as_micros() as u64
    }

    /// Each write is applied twice, as after a repetition.
    fn run(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.elapsed += SECOND / 2;
            let now = Now { wall: self.wall(), elapsed: self.elapsed };
            let silence_of = |id| if self.silent == Some(id) { 2 * SECOND } else { Duration::ZERO };
            let changes = self.observer.review(&self.view, silence_of, &self.history, now);
            self.writes += usize::from(!changes.is_empty());
            for change in [changes.clone(), changes].concat() {
                self.history.apply(change);
            }
        }
    }

    fn texts(&self) -> Vec<String> {
        self.history.after(0, EVENTS_MAX).into_iter().map(|event| event.text).collect()
    }
}

#[test]
fn each_change_is_recorded_once_also_by_a_new_observer() {
    let mut cluster = Cluster::new();
    cluster.add(4);
    cluster.run(3);
    cluster.silent = Some(2);
    cluster.view.problems.push(Problem::HungDisk("m3".to_owned()));
    cluster.run(3);

    // A member that has just started knows nothing about the health yet.
    cluster.observer = Observer::new(1, "m1", SECOND);
    cluster.silent = None;
    cluster.run(2);
    cluster.silent = Some(2);
    cluster.run(10);
    assert_eq!(cluster.texts(), ["m4 has joined", "m2 has fallen silent", "the disk of m3 hangs"]);

    Arc::make_mut(&mut cluster.view.membership).members.remove(&2);
    cluster.run(1);
    cluster.view.problems.clear();
    cluster.run(3);
    assert_eq!(cluster.texts()[3..], ["m2 has left", "this is over: the disk of m3 hangs"]);
}

#[test]
#[ignore = "long"]
fn a_member_that_flaps_with_any_period_adds_few_events_and_writes() {
    for half_period in [2, 7, 60, 200] {
        let mut cluster = Cluster::new();
        let hours = 2;
        for _ in 0..hours * 3_600 / (2 * half_period) {
            cluster.silent = Some(2);
            cluster.run(half_period);
            cluster.silent = None;
            cluster.observer.note_start(cluster.wall());
            cluster.run(half_period);
        }
        let events = cluster.texts().len().max(cluster.writes) as u64;
        assert!(events <= 16 * hours, "{events} events with a half period of {half_period} s");

        cluster.run(1_100);
        let last = cluster.texts().into_iter().rfind(|text| !text.contains("started")).expect("an event");
        assert!(last.starts_with("m2 has returned"), "{last}");
    }
}

#[test]
fn a_command_for_many_shards_is_one_event_and_each_change_has_its_own() {
    let mut cluster = Cluster::new();
    for _ in 0..20 {
        for _ in 0..100 {
            cluster.observer.note_call(EventKind::Call, "a", "has called `backup`", cluster.wall());
        }
        cluster.run(1);
    }
    for call in ["suspend", "resume", "suspend"] {
        cluster.observer.note_call(
            EventKind::Call,
            "a",
            &format!("has called `{call}`"),
            cluster.wall() + call.len() as u64,
        );
        cluster.run(1);
    }
    let called = ["backup", "suspend", "resume", "suspend"].map(|call| format!("a has called `{call}`"));
    assert_eq!(cluster.texts(), called);
}

#[test]
fn moves_displace_no_call_and_a_snapshot_keeps_everything() {
    let mut cluster = Cluster::new();
    cluster.observer.note_call(EventKind::Call, "a\nb", &format!("has called {}", "é".repeat(5_000)), 0);
    cluster.run(1);
    for time in 0..3 * EVENTS_MAX as u64 {
        cluster.history.record(Event::new(EventKind::MoveBegan, 0, "a move", time));
    }
    let stored = cluster.history.to_stored();
    assert_eq!((stored.events.len(), stored.open.len()), (EVENTS_MAX, 3));
    assert!(stored.events[0].text.starts_with("a b has called"));

    let restored = History::restored(stored.clone());
    assert_eq!((restored.to_stored(), restored.last_number()), (stored, cluster.history.last_number()));
}

#[test]
fn a_member_without_shards_records_that_it_hears_no_leader_but_no_ordinary_election() {
    let mut cluster = Cluster::new();
    for seconds in [1, 5] {
        cluster.view.leader = raft::INVALID_ID;
        cluster.run(seconds);
        cluster.view.leader = 1;
        cluster.run(5);
    }
    assert_eq!(cluster.texts(), ["m1 hears no leader", "this is over: m1 hears no leader"]);
}

#[test]
fn the_warning_about_a_disk_is_not_over_when_the_disk_is_full() {
    let mut cluster = Cluster::new();
    for problem in [Problem::FillingDisk, Problem::FullDisk] {
        cluster.view.problems = vec![problem("m3".to_owned())];
        cluster.run(5);
    }
    assert!(
        matches!(&cluster.texts()[..], [_, full] if full.contains("takes no writes")),
        "{:?}",
        cluster.texts()
    );
}

#[test]
fn a_snapshot_keeps_the_time_of_the_last_whole_backup() {
    let mut history = History::default();
    assert_eq!(history.last_backup(), None);
    history.record(Event::new(EventKind::BackupSaved, 0, "saved", 7));
    history.record(Event::new(EventKind::CallEnded, 0, "failed", 9));
    assert_eq!(History::restored(history.to_stored()).last_backup(), Some(7));
}

#[test]
fn each_whole_backup_is_recorded_and_so_is_a_failure_that_returns_after_one() {
    let mut cluster = Cluster::new();
    let failed = (EventKind::CallEnded, "failed");
    let saved = (EventKind::BackupSaved, "saved");
    for (kind, what) in [failed, failed, saved, saved, failed] {
        cluster.observer.note_call(kind, "a", what, cluster.wall());
        cluster.run(1);
    }
    assert_eq!(cluster.texts(), ["a failed", "a saved", "a saved", "a failed"]);
}

/// With other subjects, a leader would end the stored conditions and begin them again: each member would leave and join.
#[test]
fn the_conditions_of_a_member_keep_their_subjects() {
    const URL: &str = "http://a:1";
    let mut view = View { leader: 29, readiness: Readiness::CaughtUp, ..View::default() };
    let member = MemberInfo { url: URL.to_owned(), ..MemberInfo::default() };
    Arc::make_mut(&mut view.membership).members.insert(29, member);
    let mut observer = Observer::new(29, URL, Duration::from_secs(1));
    let mut review_at = |seconds| {
        let now = Now { wall: 0, elapsed: Duration::from_secs(seconds) };
        observer.review(&view, |_| Duration::MAX, &History::default(), now)
    };
    review_at(0);
    let ends = review_at(60).into_iter().filter_map(|change| change.opens).map(|condition| condition.end);
    // These are the CRC-32 (IEEE) of "member 29" and of "silence 29".
    assert_eq!(
        Vec::from_iter(ends.map(|end| (end.kind().name(), end.subject))),
        [("member_left", 0x66af_5545), ("member_returned", 0x3a52_49bb)]
    );
}
