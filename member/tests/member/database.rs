//! The manual's state machine on redb.

use std::io::{self, BufRead, Write};
use std::sync::Arc;
use std::thread;

use raftring_member::{Entry, Member, StateMachine};
use redb::{Database, Durability, ReadTransaction, ReadableTable, TableDefinition};

use crate::cluster::{Log, Site, eventually, together};

/// Its only row has the index of the last write, and the number of writes.
const ROW: TableDefinition<'_, (), (u64, u64)> = TableDefinition::new("counter");

struct Counter {
    database: Arc<Database>,
    /// What a copy reads from. Later writes do not change it.
    frozen: Option<ReadTransaction>,
}

impl Counter {
    fn open(site: &Site, at: usize) -> Self {
        std::fs::create_dir_all(site.folder(at)).expect("a directory");
        let database = Database::create(site.folder(at).join("counter.redb")).expect("a database");
        let counter = Self { database: Arc::new(database), frozen: None };
        counter.update(|row| row).expect("a row");
        counter
    }

    fn row(&self) -> Result<(u64, u64), Box<dyn std::error::Error + Send + Sync>> {
        let table = match &self.frozen {
            Some(frozen) => frozen.open_table(ROW)?,
            None => self.database.begin_read()?.open_table(ROW)?,
        };
        Ok(table.get(())?.ok_or("no row")?.value())
    }

    fn update(
        &self,
        change: impl FnOnce((u64, u64)) -> (u64, u64),
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None);
        let mut table = transaction.open_table(ROW)?;
        let row = table.get(())?.map_or((0, 0), |row| row.value());
        table.insert((), change(row))?;
        drop(table);
        Ok(transaction.commit()?)
    }
}

impl StateMachine for Counter {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        self.update(|(_, count)| (write.index, count + 1)).expect("the database works");
    }

    fn applied(&self) -> u64 {
        self.row().expect("the database works").0
    }

    fn copy(&self) -> Option<Self> {
        Some(Self { database: Arc::clone(&self.database), frozen: Some(self.database.begin_read().ok()?) })
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        let (applied, count) = self.row().map_err(io::Error::other)?;
        write!(to, "{applied} {count}")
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
fn a_member_that_joins_under_load_has_the_same_database() {
    let site = Site::new(2);
    let open = |at| {
        let mut config = site.config(at);
        let log = Log::of(&mut config);
        (Member::open(site.folder(at), config, Counter::open(&site, at)).expect("a member"), log)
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
