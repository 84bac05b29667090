//! A state machine on redb.

use std::io::{self, BufRead, Write};

use std::thread;

use raftring_member::{Entry, Failure, FrozenView, Member, StateMachine};
use raftring_testkit::eventually;
use redb::{Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition};

use crate::cluster::{Log, Site, metric, together};

/// Its only row has the index of the last write, and the number of writes.
const ROW: TableDefinition<'_, (), (u64, u64)> = TableDefinition::new("counter");

type Failed = Box<dyn std::error::Error + Send + Sync>;

struct Counter(Database);

impl Counter {
    fn open(site: &Site, at: usize) -> Self {
        std::fs::create_dir_all(site.dir(at)).expect("a directory");
        let database = Database::create(site.dir(at).join("counter.redb")).expect("a database");
        let counter = Self(database);
        counter.update(|row| row).expect("a row");
        counter
    }

    fn row(&self) -> Result<(u64, u64), Failed> {
        row(&self.0.begin_read()?)
    }

    fn update(&self, change: impl FnOnce((u64, u64)) -> (u64, u64)) -> Result<(), Failed> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut table = transaction.open_table(ROW)?;
        let row = table.get(())?.map_or((0, 0), |row| row.value());
        table.insert((), change(row))?;
        drop(table);
        Ok(transaction.commit()?)
    }
}

fn row(transaction: &ReadTransaction) -> Result<(u64, u64), Failed> {
    Ok(transaction.open_table(ROW)?.get(())?.ok_or("no row")?.value())
}

fn write_row(transaction: &ReadTransaction, to: &mut dyn Write) -> io::Result<()> {
    let (applied, count) = row(transaction).map_err(io::Error::other)?;
    write!(to, "{applied} {count}")
}

impl StateMachine for Counter {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.apply_all(&[write]).for_each(drop);
    }

    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = ()> {
        let last = writes.last().expect("a batch is not empty").index;
        self.update(|(_, count)| (last, count + writes.len() as u64)).expect("the database works");
        writes.iter().map(|_| ())
    }

    fn applied(&self) -> u64 {
        self.row().expect("the database works").0
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        self.0.begin_write().map_err(io::Error::other)?.commit().map_err(io::Error::other)?;
        Ok(true)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let transaction = self.0.begin_read().ok()?;
        Some(Box::new(move |to| write_row(&transaction, to)))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        write_row(&self.0.begin_read().map_err(io::Error::other)?, to)
    }

    fn restore(self, from: &mut dyn BufRead) -> io::Result<Self> {
        let text = io::read_to_string(from)?;
        let row =
            text.split_once(' ').and_then(|(applied, count)| applied.parse().ok().zip(count.parse().ok()));
        let row = row.ok_or(io::ErrorKind::InvalidData)?;
        self.update(|_| row).map_err(io::Error::other)?;
        Ok(self)
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_joins_under_load_has_the_same_database() {
    let site = Site::new(2);
    let open = |at| {
        let mut config = site.config(at);
        let log = Log::of(&mut config);
        (Member::open(site.dir(at), config, Counter::open(&site, at)).expect("a member"), log)
    };
    let row = |member: &Member<Counter>| member.read(|counter| counter.row().ok()).wait().expect("a read");
    let [(one, log_one), (_two, log_two)] = together(open);
    thread::scope(|scope| {
        let joins = scope.spawn(|| open(2));
        eventually(|| {
            let writes: Vec<_> = (0..16).map(|_| one.write("")).collect();
            writes.into_iter().all(|write| write.wait().is_ok()) && joins.is_finished()
        });
        let (three, _) = joins.join().expect("no panic");
        assert!(row(&three) == row(&one) && row(&one).is_some_and(|(_, count)| count >= 16));
    });
    assert!(!log_one.has("frozen") && !log_two.has("frozen"));
}

#[test]
#[ignore = "long"]
fn a_database_that_syncs_needs_no_snapshot_and_must_keep_its_writes() {
    let site = Site::new(1);
    let open = || Member::open(site.dir(0), site.config(0), Counter::open(&site, 0));
    let member = open().expect("a member");
    (0..100).for_each(|_| member.write(vec![0; 8 << 10]).wait().expect("a write"));
    eventually(|| metric(&member, "log_bytes").is_some_and(|bytes| bytes < 200 << 10));
    assert_eq!(metric(&member, "snapshots_total"), Some(0));
    drop(member);
    assert!(site.snapshots(0).is_empty());
    assert_eq!(open().expect("a member").read(|counter| counter.row().expect("a row").1).wait(), Ok(100));

    std::fs::remove_file(site.dir(0).join("counter.redb")).expect("a database");
    assert!(
        matches!(open(), Err(Failure::Damaged(text)) if text.contains("has write 0, but had synced write"))
    );
}
