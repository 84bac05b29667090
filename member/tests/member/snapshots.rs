//! Snapshots that fail, hang or are no longer needed.

use std::io::{self, BufRead, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use raftring_member::{Config, Entry, Error, FrozenView, Member, Refusal, StateMachine};
use raftring_testkit::eventually;

use crate::cluster::{Log, Site, leader, metric, together};
use crate::erased::Erased;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Saves {
    #[default]
    Well,
    Fails,
    Panics,
    /// It writes a byte at a time, until that fails.
    Forever,
}

/// Stands for a database that syncs. Its only row is the applied index, and its snapshots are padded. Clones are handles.
#[derive(Clone, Default)]
pub(crate) struct Database {
    applied: Arc<AtomicU64>,
    syncs: Arc<AtomicU64>,
    begun: Arc<AtomicU64>,
    saves: Arc<Mutex<Saves>>,
    padding: u64,
    has_view: bool,
}

impl Database {
    pub(crate) fn padded(padding: u64) -> Self {
        Self { padding, has_view: true, ..Self::default() }
    }

    /// Another member's, which saves in the same way.
    pub(crate) fn with_other_rows(&self) -> Self {
        Self { applied: Arc::default(), ..self.clone() }
    }

    pub(crate) fn set(&self, saves: Saves) {
        *self.saves.lock().expect("no panic") = saves;
    }

    fn write(&self, applied: u64, to: &mut dyn Write) -> io::Result<()> {
        self.begun.fetch_add(1, SeqCst);
        to.write_all(&applied.to_le_bytes())?;
        io::copy(&mut io::repeat(0).take(self.padding), to)?;
        let saves = *self.saves.lock().expect("no panic");
        match saves {
            Saves::Well => Ok(()),
            Saves::Fails => Err(io::Error::other("a table is locked")),
            Saves::Panics => panic!("a table is missing"),
            Saves::Forever => loop {
                to.write_all(&[0])?;
                thread::sleep(Duration::from_millis(5));
            },
        }
    }
}

impl StateMachine for Database {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.applied.store(write.index, SeqCst);
    }

    fn applied(&self) -> u64 {
        self.applied.load(SeqCst)
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.syncs.fetch_add(1, SeqCst);
        Ok(true)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let (database, applied) = (self.clone(), self.applied());
        self.has_view.then(|| Box::new(move |to: &mut dyn Write| database.write(applied, to)) as FrozenView)
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        self.write(self.applied(), to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut applied = [0; 8];
        from.read_exact(&mut applied)?;
        self.applied.store(u64::from_le_bytes(applied), SeqCst);
        Ok(self)
    }
}

fn open(site: &Site, at: usize, config: Config, database: &Database) -> Member<Erased> {
    Member::open(site.dir(at), config, Erased::new(database.clone())).expect("a member")
}

fn has_snapshot_files(site: &Site, at: usize) -> bool {
    site.files(at).iter().any(|path| path.extension().is_some_and(|end| end == "db" || end == "part"))
}

#[test]
#[ignore = "long"]
fn a_snapshot_that_fails_refuses_its_backup_and_stops_no_member() {
    let site = Site::new(3);
    let databases = [true, false, true].map(|has_view| Database { has_view, ..Database::default() });
    let logs: [Mutex<Log>; 3] = Default::default();
    let start = |at: usize| {
        let mut config = site.config(at);
        *logs[at].lock().expect("no panic") = Log::of(&mut config);
        open(&site, at, config, &databases[at])
    };
    let mut members = Vec::from(together::<_, 3>(start));
    drop(members.pop());
    // The log is kept for a member that has just fallen silent.
    eventually(|| members[leader(&members)].status().peers.iter().any(|peer| peer.silence.as_secs() >= 2));
    (0..40).for_each(|_| members[0].write(vec![0; 8 << 10]).wait().expect("a write"));

    for (saves, cause) in [(Saves::Panics, "a table is missing"), (Saves::Fails, "a table is locked")] {
        for at in 0..2 {
            databases[at].set(saves);
            let refused = members[at].backup().wait().expect_err("no snapshot");
            assert!(
                matches!(&refused, Error::Refused(Refusal::Snapshot(text)) if text.contains(cause)),
                "{refused}"
            );
            assert!(logs[at].lock().expect("no panic").has("a snapshot has failed"));
            eventually(|| !has_snapshot_files(&site, at));
        }
    }
    members.push(start(2));
    let failures = |member| metric(member, "snapshot_failures_total").expect("a counter");
    eventually(|| members[..2].iter().map(failures).sum::<u64>() > 4);
    assert!(members[0].write("").wait().is_ok() && members.iter().all(|member| member.status().is_running));

    databases.iter().for_each(|database| database.set(Saves::Well));
    eventually(|| databases[2].applied() == databases[0].applied());
    eventually(|| (0..3).all(|at| !has_snapshot_files(&site, at)));
}

#[test]
fn a_backup_leaves_no_file_and_suspends_no_sync() {
    let (site, database) = (Site::new(1), Database::padded(4 << 20));
    let member = open(&site, 0, site.config(0), &database);
    member.write("").wait().expect("a write");
    let mut backup = member.backup().wait().expect("a backup");
    eventually(|| !has_snapshot_files(&site, 0));
    assert_eq!(io::copy(&mut backup, &mut io::sink()).ok(), Some(backup.size()));
    for _ in 0..5 {
        let syncs = database.syncs.load(SeqCst);
        member.write(vec![0; 16 << 10]).wait().expect("a write");
        eventually(|| database.syncs.load(SeqCst) > syncs);
    }
    assert_eq!(metric(&member, "snapshot_size_bytes").map(|bytes| bytes >> 20), Some(4));
}

#[test]
#[ignore = "long"]
fn a_stop_cancels_a_snapshot() {
    for has_view in [true, false] {
        let (site, database) = (Site::new(1), Database { has_view, ..Database::default() });
        let mut config = site.config(0);
        config.timeout = Duration::from_secs(1);
        let member = open(&site, 0, config, &database);
        database.set(Saves::Forever);
        let (begun, mut backup) = (database.begun.load(SeqCst), None);
        eventually(|| {
            backup = Some(member.backup());
            database.begun.load(SeqCst) > begun
        });
        assert!(member.stop().wait().is_ok());
        assert!(matches!(backup.expect("it was called").wait(), Err(Error::Refused(_))));
        assert!(!site.dir(0).join("state.part").exists());
    }
}
