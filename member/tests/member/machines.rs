//! State machines that are slow, or have a disk of their own.

use std::io::{self, BufRead, Write};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::thread;
use std::time::{Duration, SystemTime};

use raftring_member::{Config, Entry, Failure, Member, Refusal, StateMachine};
use raftring_testkit::eventually;

use crate::cluster::{Log, Site, metric, together};

/// Stands for a database: it outlives its member, and blocks it while it is locked.
#[derive(Clone, Default)]
struct Database {
    tables: Arc<Mutex<Tables>>,
    /// `copy` makes the mistake of cloning the handle.
    copies_handle: bool,
    /// A copy is saved only after a later write than this has reached it.
    copied_at: Option<u64>,
}

#[derive(Default)]
struct Tables {
    applied: u64,
    count: u64,
    /// Not replicated.
    applies: u64,
    restores: u64,
}

impl Database {
    fn tables(&self) -> std::sync::MutexGuard<'_, Tables> {
        self.tables.lock().expect("no panic")
    }
}

impl StateMachine for Database {
    type Answer = (u64, SystemTime);

    fn apply(&mut self, write: Entry<'_>) -> Self::Answer {
        let mut tables = self.tables();
        (tables.applied, tables.count, tables.applies) = (write.index, tables.count + 1, tables.applies + 1);
        (write.index, write.time)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        if let Some(applied) = self.copied_at {
            eventually(|| self.tables().applied > applied);
        }
        let tables = self.tables();
        write!(to, "{} {}", tables.applied, tables.count)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let text = io::read_to_string(from)?;
        let numbers: Vec<_> = text.split(' ').map_while(|number| number.parse().ok()).collect();
        let mut tables = self.tables();
        [tables.applied, tables.count] = numbers.try_into().map_err(|_| io::ErrorKind::InvalidData)?;
        tables.restores += 1;
        drop(tables);
        Ok(self)
    }

    fn copy(&self) -> Option<Self> {
        self.copies_handle.then(|| Self { copied_at: Some(self.applied()), ..self.clone() })
    }

    fn applied(&self) -> u64 {
        self.tables().applied
    }
}

#[test]
fn a_state_on_its_own_disk_gets_only_the_writes_that_it_lacks() {
    let (site, database) = (Site::new(1), Database::default());
    let open = |at| Member::open(site.dir(at), site.config(0), database.clone());
    let (member, before) = (open(0).expect("a member"), SystemTime::now() - Duration::from_secs(1));
    let answers: Vec<_> = (0..150).map(|_| member.write("").wait().expect("a write")).collect();
    assert!(answers.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1) && answers[0].1 > before);
    drop(member);

    // It has lost so many writes in a crash: none, some of the log, and some of the snapshot.
    for (lost, applies, restores) in [(0, 0..=0, 0), (3, 3..=3, 0), (140, 4..=139, 1)] {
        let count = 150 - lost;
        *database.tables() =
            Tables { applied: answers[count - 1].0, count: count as u64, ..Tables::default() };
        assert_eq!(open(0).expect("a member").read(|database| database.tables().count).wait(), Ok(150));
        let tables = database.tables();
        assert!(applies.contains(&tables.applies) && tables.restores == restores, "{lost} lost");
    }
    // It has all writes, so the snapshot is not read.
    site.snapshots(0).iter().for_each(|file| std::fs::write(file, "damaged").expect("a file"));
    assert_eq!(open(0).expect("a member").read(|database| database.tables().count).wait(), Ok(150));
    assert!(matches!(open(1), Err(Failure::StateAhead(index)) if index == answers[149].0));
}

#[test]
fn a_panic_of_the_state_machine_during_a_start_is_a_failure() {
    let (site, database) = (Site::new(1), Database::default());
    let poisons = database.clone();
    assert!(thread::spawn(move || assert_eq!(poisons.tables().count, 1)).join().is_err());
    assert!(matches!(Member::open(site.dir(0), site.config(0), database), Err(Failure::Panicked(_))));
}

#[test]
fn a_copy_that_is_not_frozen_is_not_used() {
    let site = Site::new(2);
    let database = Database { copies_handle: true, ..Database::default() };
    let count = |member: &Member<Database>| member.read(|database| database.tables().count).wait();
    // A member is admitted only after a restart with its URL.
    drop(
        Member::open(site.dir(0), Config::new("words", site.url(0), [""; 0]), database.clone())
            .expect("a member"),
    );
    let mut config = site.config(0);
    let log = Log::of(&mut config);
    let one = Member::open(site.dir(0), config, database).expect("a member");
    thread::scope(|scope| {
        let joins = scope.spawn(|| Member::open(site.dir(1), site.config(1), Database::default()));
        eventually(|| one.write("").wait().is_ok() && joins.is_finished());
        let two = joins.join().expect("no panic").expect("a member");
        assert_eq!(count(&two), count(&one));
    });
    assert!(log.has("let `StateMachine::copy` return a frozen view"));
}

#[test]
fn a_state_machine_that_hangs_stops_writes_but_not_the_member() {
    let site = Site::new(2);
    let databases = [Database::default(), Database::default()];
    let [one, two] = together(|at| {
        let mut config = site.config(at);
        config.timeout = Duration::from_secs(1);
        Member::open(site.dir(at), config, databases[at].clone()).expect("a member")
    });
    let hangs = databases[0].tables();
    // Committed writes wait for the state machine, so the others are found by polling all.
    let mut pending = Vec::new();
    eventually(|| {
        pending.push(one.write(vec![0; 128 << 10]));
        let mut answers = Vec::new();
        let mut context = Context::from_waker(Waker::noop());
        pending
            .retain_mut(|write| Pin::new(write).poll(&mut context).map(|it| answers.push(it)).is_pending());
        answers.contains(&Err(Refusal::Behind.into()))
    });
    assert!(
        metric(&one, "applied_index").expect("a gauge") < one.status().committed,
        "the metric counts no queued write"
    );
    // A read needs a heartbeat that both members have handled.
    eventually(|| two.read(|_| ()).wait().is_ok());
    drop(hangs);
    eventually(|| one.write("").wait().is_ok());
}

#[test]
fn packed_writes_have_consecutive_indexes_and_a_database_resumes_within_a_pack() {
    let (site, database) = (Site::new(1), Database::default());
    let open = || {
        let mut config = site.config(0);
        config.log_bytes = 64 << 20;
        Member::open(site.dir(0), config, database.clone()).expect("a member")
    };
    let member = open();
    let mut indexes = Vec::new();
    eventually(|| {
        let writes: Vec<_> = (0..2_000).map(|_| member.write("")).collect();
        indexes = writes.into_iter().map(|write| write.wait().expect("a write").0).collect();
        metric(&member, "commit_index").is_some_and(|entries| entries + 2_000 < indexes[0])
    });
    assert!(indexes.iter().copied().eq(indexes[0]..indexes[0] + 2_000));
    assert_eq!((member.status().applied, member.status().committed), (indexes[1_999], indexes[1_999]));
    drop(member);

    // A crash has cost the database its last writes.
    let count = database.tables().count;
    let mut tables = database.tables();
    (tables.applied, tables.count, tables.applies) = (indexes[1_992], count - 7, 0);
    drop(tables);
    let member = open();
    let found = member.read(|database| database.tables().count).wait();
    assert_eq!((found, database.tables().applies), (Ok(count), 7));
    drop(member);
    database.tables().applied = indexes[1_999] + 100;
    let ahead = Member::open(site.dir(0), site.config(0), database.clone());
    assert!(matches!(ahead, Err(Failure::StateAhead(_))));
}
