//! The state machine without a member, under a clock that the test sets.

use std::fs;
use std::future::pending;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::FutureExt;
use raftring_member::{Config, Entry, LocalCluster, StateMachine};
use tempfile::TempDir;

use crate::changes::{Changes, Subscription};
use crate::command::{Answer, Command, Done, Rejected};
use crate::store::{FILE, Store};
use crate::tables::{HISTORY_MAX, Page, Tables, View};
use crate::{client, expiry};

struct Test {
    store: Store,
    changes: Changes,
    term: u64,
    seconds: u64,
    dir: TempDir,
}

impl Test {
    fn new() -> Self {
        Self::open(TempDir::new().expect("a directory"), None)
    }

    fn open(dir: TempDir, history_bytes_max: Option<u64>) -> Self {
        let changes = Changes::default();
        let store = Store::open(dir.path(), history_bytes_max, changes.clone()).expect("a store");
        Self { store, changes, term: 1, seconds: 0, dir }
    }

    fn run_all(&mut self, commands: impl IntoIterator<Item = Command>) -> Vec<Answer> {
        let data: Vec<_> = commands.into_iter().map(|it| serde_json::to_vec(&it).expect("JSON")).collect();
        let entry = |(data, index)| {
            let mut entry = Entry::new(data, index, UNIX_EPOCH + Duration::from_secs(self.seconds));
            entry.term = self.term;
            entry
        };
        let entries: Vec<_> =
            data.iter().map(Vec::as_slice).zip(self.store.applied() + 1..).map(entry).collect();
        self.store.apply_all(&entries).collect()
    }

    fn run(&mut self, command: Command) -> Answer {
        self.run_all([command]).remove(0)
    }

    /// Grants a lease, and attaches a key to it.
    fn lease(&mut self, key: &str, ttl_seconds: u64) -> u64 {
        let Ok(Done::Lease(lease)) = self.run(Command::Grant { ttl_ms: ttl_seconds * 1_000 }) else {
            panic!()
        };
        self.run(put(key, None, Some(lease))).expect("the lease exists");
        lease
    }

    /// The keys that are left after an `Expire` at this time.
    fn keys_at(&mut self, seconds: u64) -> Vec<String> {
        self.seconds = seconds;
        self.run(Command::Expire).expect("it is never rejected");
        keys(self.view().list("", "").expect("a page"))
    }

    fn view(&self) -> View {
        self.store.view().expect("a view")
    }
}

/// The revision after which the watch reads the history, if it was woken.
fn woken(subscription: Subscription) -> Option<u64> {
    subscription.wait(pending::<()>()).now_or_never()
}

fn put(key: &str, if_revision: Option<u64>, lease: Option<u64>) -> Command {
    Command::Put { key: key.to_owned(), value: "line\n\"two\"".to_owned(), if_revision, lease }
}

fn keys(page: Page) -> Vec<String> {
    page.records.into_iter().map(|record| record.key).collect()
}

#[test]
fn a_swap_needs_the_revision_of_the_key() {
    let delete = |if_revision| Command::Delete { key: "a".to_owned(), if_revision };
    let (commands, answers): (Vec<_>, Vec<_>) = [
        (put("a", Some(1), None), Err(Rejected::Conflict(0))),
        (put("a", Some(0), None), Ok(Done::Revision(1))),
        (put("a", Some(0), None), Err(Rejected::Conflict(1))),
        (put("a", Some(1), Some(99)), Err(Rejected::NoLease)),
        (put("a", Some(1), None), Ok(Done::Revision(2))),
        (delete(Some(1)), Err(Rejected::Conflict(2))),
        (delete(Some(2)), Ok(Done::Revision(3))),
        (delete(None), Err(Rejected::NoKey)),
    ]
    .into_iter()
    .unzip();
    assert_eq!(Test::new().run_all(commands), answers);
}

#[test]
fn a_lease_expires_with_the_keys_that_it_still_has() {
    let mut test = Test::new();
    let (lease, renewed) = (test.lease("expires", 5), test.lease("renewed", 5));
    test.run_all([put("detached", None, Some(lease)), put("detached", None, None)]);
    assert_eq!(test.keys_at(4), ["detached", "expires", "renewed"]);
    assert_eq!(test.run(Command::Renew { lease: renewed }), Ok(Done::Lease(renewed)));
    assert_eq!(test.keys_at(5), ["detached", "renewed"]);
    assert_eq!(test.run(Command::Renew { lease }), Err(Rejected::NoLease));
    assert_eq!(test.keys_at(9), ["detached"]);
    assert!(!test.view().has_leases().expect("it is read"));
}

#[test]
fn leases_get_a_grace_period_after_an_election() {
    let mut test = Test::new();
    test.lease("short", 3);
    test.lease("long", 60);
    test.term = 2;
    for (seconds, left) in [(100, 2), (102, 2), (103, 1), (109, 1), (110, 0)] {
        assert_eq!(test.keys_at(seconds).len(), left, "at {seconds} s");
    }
}

#[test]
fn a_renewed_lease_outlasts_a_stall_without_an_election() {
    let mut test = Test::new();
    let lease = test.lease("lock", client::ttl_ms(3, Duration::from_secs(5)) / 1_000);
    // The response to a renewal is late by an election timeout, and the client renews a third of its TTL later.
    assert_eq!(test.keys_at(5 + 1), ["lock"]);
    assert_eq!(test.run(Command::Renew { lease }), Ok(Done::Lease(lease)));
    assert_eq!(test.keys_at(6 + 10), [""; 0]);
    assert_eq!(client::ttl_ms(11, Duration::from_secs(5)), 11_000);
}

#[tokio::test]
async fn ten_thousand_leases_expire_in_a_dozen_round_trips() {
    let open = |dir: &_| Store::open(dir, None, Changes::default()).expect("a store");
    let patient = |_, config: &mut Config| config.timeout = Duration::from_secs(120);
    let cluster = LocalCluster::start_with(1, patient, open).expect("a cluster");
    let member = cluster.member(0);
    let grant = serde_json::to_vec(&Command::Grant { ttl_ms: 0 }).expect("JSON");
    for _ in 0..100 {
        for granted in Vec::from_iter((0..100).map(|_| member.write(grant.clone()))) {
            granted.await.expect("a write").expect("a lease");
        }
    }
    let term = member.leading().await.expect("it leads");
    assert_eq!(expiry::expire_all(member, term).await, Ok(11));
    assert!(!member.read(|store| store.view()?.has_leases()).await.expect("a read").expect("it is read"));
}

#[test]
fn an_expiry_revokes_the_same_leases_as_in_earlier_releases() {
    let mut test = Test::new();
    let ttl_ms = |id: u64| if id.is_multiple_of(2) { 0 } else { 60_000 };
    test.run_all((1..=202).map(|id| Command::Grant { ttl_ms: ttl_ms(id) }));
    assert_eq!(test.run(Command::Expire), Ok(Done::Expired(100)));
    let renewed = test.run_all([199, 200, 201, 202].map(|lease| Command::Renew { lease }));
    assert!(matches!(renewed[..], [Ok(_), Err(Rejected::NoLease), Ok(_), Ok(_)]));
}

#[test]
fn a_snapshot_replaces_everything_and_wakes_watches() {
    let (mut source, mut target) = (Test::new(), Test::new());
    target.lease("replaced", 1);
    source.lease("leased", 5);
    (source.term, source.seconds) = (2, 100);
    source.run(put("kept", None, None)).expect("a write");
    let (view, mut snapshot) = (source.store.frozen_view().expect("a view"), Vec::new());
    source.run(put("later", None, None)).expect("a write");
    view(&mut snapshot).expect("a snapshot");

    let subscription = target.changes.subscribe("kept");
    target.store = target.store.restore(&mut &snapshot[..]).expect("it is restored");
    assert_eq!(woken(subscription), Some(1));
    assert_eq!(target.store.applied(), 3);
    assert_eq!(keys(target.view().changes("", 0).expect("it is read").expect("a page")), ["leased", "kept"]);
    target.term = 2;
    assert_eq!(target.keys_at(104), ["kept", "leased"]);
    assert_eq!(target.keys_at(105), ["kept"]);
}

#[test]
fn writes_wake_no_watch_of_other_keys() {
    let mut test = Test::new();
    test.lease("watched/lock", 1);
    let idle = Vec::from_iter((0..400).map(|number| test.changes.subscribe(&format!("quiet{number}"))));
    let watch = test.changes.subscribe("watched");
    test.run_all((0..2_000).map(|_| put("other", None, None)).chain([put("watched", Some(9), None)]));
    test.keys_at(1);
    assert_eq!(woken(watch), Some(2_001), "only the expiry concerns it");
    assert_eq!(idle.into_iter().filter_map(woken).count(), 0);
}

#[test]
fn a_limit_in_bytes_shortens_the_history_and_changes_nothing_else() {
    const LIMIT: u64 = 1 << 20;
    let large = || {
        let value = "x".repeat(60_000);
        (0..40).map(move |_| Command::Put {
            key: "a".into(),
            value: value.clone(),
            if_revision: None,
            lease: None,
        })
    };
    let remembered = |test: &Test| {
        let view = test.view();
        let last = view.meta().expect("it is read").revision;
        (0..last).filter(|&after| view.changes("", after).expect("it is read").is_some()).count()
    };
    let (mut whole, mut limited) =
        (Test::new(), Test::open(TempDir::new().expect("a directory"), Some(LIMIT)));
    assert_eq!(whole.run_all(large()), limited.run_all(large()));
    assert_eq!([remembered(&whole), remembered(&limited)], [40, 17]);

    let mut snapshot = Vec::new();
    whole.store.save(&mut snapshot).expect("a snapshot");
    limited.store = limited.store.restore(&mut &snapshot[..]).expect("it is restored");
    // An earlier release stores no size.
    let Test { store, dir, .. } = whole;
    drop(store);
    let database = redb::Database::open(dir.path().join(FILE)).expect("the database");
    let forget = |tables: &mut Tables<'_>| Ok(std::mem::take(&mut tables.meta.history_bytes));
    Tables::update(database.begin_write().expect("a transaction"), forget).expect("a commit");
    drop(database);
    for mut test in [limited, Test::open(dir, Some(LIMIT))] {
        assert_eq!(test.run(put("b", None, None)), Ok(Done::Revision(41)));
        assert_eq!(remembered(&test), 18);
        snapshot.clear();
        test.store.save(&mut snapshot).expect("a snapshot");
        assert!(snapshot.len() as u64 <= LIMIT + 70_000);
    }
}

#[test]
fn pages_have_each_key_and_each_remembered_change_once() {
    let mut test = Test::new();
    let written: Vec<_> = (0..HISTORY_MAX).map(|number| format!("b{number:05}")).collect();
    test.run_all(
        ["a"]
            .into_iter()
            .chain(written.iter().map(|key| &**key))
            .chain(["c"])
            .map(|key| put(key, None, None)),
    );
    let view = test.view();
    let (mut listed, mut more) = (Vec::<String>::new(), true);
    while more {
        let page = view.list("b", listed.last().map_or("", |key| key)).expect("a page");
        assert!(page.records.len() < written.len());
        more = page.more;
        listed.extend(keys(page));
    }
    assert_eq!(listed, written);

    let changes = |after| view.changes("b", after).expect("it is read");
    assert!(changes(1).is_none() && changes(HISTORY_MAX + 3).is_none() && changes(u64::MAX).is_none());
    let (mut watched, mut after) = (Vec::new(), 2);
    while after < HISTORY_MAX + 2 {
        let page = changes(after).expect("a page");
        after = page.revision;
        watched.extend(keys(page));
    }
    assert_eq!(watched, written[1..]);
}

#[test]
fn leases_and_their_keys_are_limited() {
    let mut test = Test::new();
    let lease = test.lease("0", 1);
    let answers = test.run_all((1..=1_000).chain([0]).map(|key| put(&key.to_string(), None, Some(lease))));
    assert!(matches!(answers[998..], [Ok(_), Err(Rejected::LeaseIsFull), Ok(_)]));
    let answers = test.run_all((0..10_000).map(|_| Command::Grant { ttl_ms: 1 }));
    assert!(matches!(answers[9_998..], [Ok(_), Err(Rejected::TooManyLeases)]));
}

#[test]
fn the_file_does_not_grow_with_the_number_of_commits() {
    let mut test = Test::new();
    for _ in 0..2_000 {
        test.run(Command::Expire).expect("it is never rejected");
    }
    let bytes = test.dir.path().join(FILE).metadata().expect("the file").len();
    assert!(bytes < 24 << 20, "{bytes} bytes");
}

#[test]
fn a_file_that_is_cut_short_is_refused_with_the_cause() {
    let Test { store, dir, .. } = Test::new();
    drop(store);
    let file = fs::File::options().write(true).open(dir.path().join(FILE)).expect("the database");
    file.set_len(file.metadata().expect("its size").len() - 4096).expect("it is writable");
    let error = Store::open(dir.path(), None, Changes::default()).err().expect("it is refused").to_string();
    assert!(error.contains("truncated"), "{error}");
}

#[test]
fn a_value_that_was_damaged_after_a_clean_stop_is_not_served() {
    let mut test = Test::new();
    let put = Command::Put { key: "a".into(), value: "balance=1000".into(), if_revision: None, lease: None };
    assert!(test.run(put).is_ok());
    let Test { store, dir, .. } = test;
    drop(store);
    let mut bytes = fs::read(dir.path().join(FILE)).expect("the database");
    while let Some(at) = bytes.windows(9).position(|part| part == b"balance=1") {
        bytes[at + 8] = b'9';
    }
    fs::write(dir.path().join(FILE), bytes).expect("it is writable");
    assert!(Store::open(dir.path(), None, Changes::default()).is_err());
}

#[test]
fn a_file_of_plain_redb_opens_whether_it_was_closed_or_not() {
    let [closed, crashed] = [(); 2].map(|()| TempDir::new().expect("a directory"));
    let database = redb::Database::create(closed.path().join(FILE)).expect("a database");
    let apply = |tables: &mut Tables<'_>| {
        tables.meta.applied = 7;
        Ok(())
    };
    Tables::update(database.begin_write().expect("a transaction"), apply).expect("a commit");
    fs::copy(closed.path().join(FILE), crashed.path().join(FILE)).expect("a copy");
    drop(database);
    for dir in [closed, crashed] {
        assert_eq!(Store::open(dir.path(), None, Changes::default()).expect("a store").applied(), 7);
    }
}

#[test]
#[should_panic(expected = "upgrade this member")]
fn a_command_of_a_later_release_stops_the_member() {
    let _ = Test::new().store.apply(Entry::new(br#"{"grant":{"ttl_ms":1,"owner":"a"}}"#, 1, UNIX_EPOCH));
}
