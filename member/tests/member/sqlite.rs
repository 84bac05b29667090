//! The example on SQLite, and the mistakes that the guide warns of. Each check passes with the example, and fails with its mistake.

#[path = "../../examples/sqlite/queue.rs"]
mod queue;

use std::io::{self, BufRead, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::UNIX_EPOCH;

use queue::{Answer, Queue, replace_rows, write_rows};
use raftring_member::{Entry, Failure, FrozenView, LocalCluster, Member, StateMachine};
use raftring_testkit::eventually;
use rusqlite::Connection;

use crate::cluster::{Site, metric};
use crate::crashes::{fails_if_lost, small_log, until_lost};

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn open(dir: &Path) -> Queue {
    Queue::open(dir).expect("a database")
}

fn saved(state: &impl StateMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    state.save(&mut bytes).expect("a snapshot");
    bytes
}

fn add<S: StateMachine>(member: &Member<S>, count: usize) {
    (0..count).for_each(|number| drop(member.write(format!("add {number}")).wait().expect("a write")));
}

/// Runs a function while jobs are added.
fn under_writes<T>(member: &Member<Queue>, run: impl FnOnce() -> T) -> T {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                add(member, 1);
            }
        });
        let _done = Done(&is_done);
        run()
    })
}

#[test]
fn a_backup_under_writes_has_the_state_of_its_index() -> Outcome {
    let site = Site::new(1);
    let member = Member::open_with(site.dir(0), site.config(0), Queue::open)?;
    add(&member, 50);
    let backups = under_writes(&member, || {
        [(); 3].map(|()| {
            let mut bytes = Vec::new();
            let mut backup = member.backup().wait().expect("a backup");
            backup.read_to_end(&mut bytes).expect("its bytes");
            (backup.index(), bytes)
        })
    });
    let jobs_up_to = |index: u64| {
        let select = "SELECT count(*) FROM jobs WHERE id <= ?";
        member.read(move |queue| queue.db.query_row(select, [index as i64], |row| row.get::<_, i64>(0)))
    };
    for (index, bytes) in backups {
        let other = Site::new(1);
        raftring_member::restore(other.dir(0), &other.config(0), &bytes[..])?;
        let restored = Member::open_with(other.dir(0), other.config(0), Queue::open)?;
        assert_eq!(restored.read(Queue::count).wait()??, jobs_up_to(index).wait()??);
        assert_eq!(restored.write("take").wait()?, Answer::Taken(Some(b"0".to_vec())));
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn a_new_member_and_a_wiped_one_join_by_snapshot_under_writes() -> Outcome {
    let mut cluster = LocalCluster::start_with(2, small_log, open)?;
    let leader = cluster.member(cluster.leader()).clone();
    add(&leader, 50);
    let snapshots = metric(&leader, "snapshots_total");
    under_writes(&leader, || {
        let new = cluster.add(|_| ())?;
        cluster.wipe(new)?;
        cluster.restart(new)
    })?;
    eventually(|| metric(&leader, "snapshots_total") > snapshots);
    let expected = leader.read(saved).wait()?;
    assert!((0..3).all(|at| cluster.member(at).read(saved).wait().as_ref() == Ok(&expected)));
    Ok(())
}

#[test]
#[ignore = "long"]
fn no_job_is_lost_or_repeated_when_all_members_crash() -> Outcome {
    let mut cluster = LocalCluster::start_with(3, small_log, open)?;
    let mut added = 0;
    // With and without a checkpoint before the crash.
    for more in [2, 40, 1, 40] {
        add(cluster.member(cluster.leader()), more);
        added += more as i64;
        (0..3).try_for_each(|at| cluster.crash(at).map(drop))?;
        (0..3).try_for_each(|at| cluster.restart(at))?;
        for at in 0..3 {
            assert_eq!(cluster.member(at).read(Queue::count).wait()??, added);
        }
    }
    assert_eq!(cluster.member(0).write("other").wait()?, Answer::Invalid);
    Ok(())
}

#[test]
fn a_second_member_does_not_open_the_database() -> Outcome {
    let site = Site::new(1);
    let _first = Member::open_with(site.dir(0), site.config(0), Queue::open)?;
    let second = Member::<Queue>::open_with(site.dir(0), site.config(0), |_| panic!("it was opened"));
    assert!(matches!(second, Err(Failure::Locked)));
    Ok(())
}

/// The example, with one mistake or none.
struct Faulty(Queue, Option<Mistake>);

#[derive(Clone, Copy)]
enum Mistake {
    ViewOnlyBegins,
    SyncIsEmpty,
    RestoreHasNoTransaction,
}

impl StateMachine for Faulty {
    type Answer = Answer;

    fn apply(&mut self, write: Entry<'_>) -> Answer {
        self.0.apply(write)
    }

    fn applied(&self) -> u64 {
        self.0.applied()
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        let Some(Mistake::SyncIsEmpty) = self.1 else { return self.0.sync_applied() };
        let sync = "PRAGMA synchronous = FULL; BEGIN IMMEDIATE; COMMIT; PRAGMA synchronous = NORMAL";
        self.0.db.execute_batch(sync).map(|()| true).map_err(io::Error::other)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let Some(Mistake::ViewOnlyBegins) = self.1 else { return self.0.frozen_view() };
        let reader = Connection::open(&self.0.path).ok()?;
        reader.execute_batch("BEGIN").ok()?;
        Some(Box::new(move |to| write_rows(&reader, to)))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.0.save(to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        match self.1 {
            Some(Mistake::RestoreHasNoTransaction) => replace_rows(&self.0.db, from).map(|()| self),
            _ => Ok(Self(self.0.restore(from)?, self.1)),
        }
    }
}

fn is_frozen(mut state: impl StateMachine) -> bool {
    let (before, view) = (saved(&state), state.frozen_view().expect("a view"));
    state.apply(Entry::new(b"add later", 7, UNIX_EPOCH));
    let mut viewed = Vec::new();
    view(&mut viewed).expect("a snapshot");
    viewed == before
}

#[test]
fn a_view_that_only_begins_is_not_frozen() -> Outcome {
    let (right, wrong) = (tempfile::tempdir()?, tempfile::tempdir()?);
    assert!(is_frozen(open(right.path())));
    assert!(!is_frozen(Faulty(open(wrong.path()), Some(Mistake::ViewOnlyBegins))));
    Ok(())
}

#[test]
fn a_restore_without_a_transaction_leaves_half_a_state() -> Outcome {
    let source = tempfile::tempdir()?;
    let mut source = open(source.path());
    (1..=3).for_each(|index| drop(source.apply(Entry::new(b"add job", index, UNIX_EPOCH))));
    let snapshot = saved(&source);
    for (mistake, left) in [(None, (0, 0)), (Some(Mistake::RestoreHasNoTransaction), (3, 2))] {
        let dir = tempfile::tempdir()?;
        assert!(Faulty(open(dir.path()), mistake).restore(&mut &snapshot[..snapshot.len() - 1]).is_err());
        let queue = open(dir.path());
        assert_eq!((queue.applied(), queue.count()?), left);
    }
    Ok(())
}

#[test]
fn an_empty_transaction_does_not_sync() {
    let crash = |mistake| {
        let cluster = LocalCluster::start_with(1, small_log, move |dir| Faulty(open(dir), mistake));
        let cluster = cluster.expect("a cluster");
        add(cluster.member(0), 60);
        fails_if_lost(cluster)
    };
    assert!(!crash(None));
    until_lost(|| crash(Some(Mistake::SyncIsEmpty)));
}
