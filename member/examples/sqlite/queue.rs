//! A queue of jobs in SQLite.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use raftring_member::{Entry, FrozenView, StateMachine};
use rusqlite::{Connection, OptionalExtension};

/// With `NORMAL` a commit needs no fsync, and a power cut loses only whole transactions. With `OFF` it can damage the file.
const SETUP: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    BEGIN;
    CREATE TABLE IF NOT EXISTS meta (applied INTEGER NOT NULL, syncs INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS jobs (id INTEGER PRIMARY KEY, body BLOB NOT NULL);
    INSERT INTO meta SELECT 0, 0 WHERE NOT EXISTS (SELECT * FROM meta);
    COMMIT;";

/// The first bytes of a snapshot.
const FORMAT: [u8; 8] = *b"queue 1\n";

/// Its writes are `add BODY` and `take`.
pub(crate) struct Queue {
    pub(crate) db: Connection,
    pub(crate) path: PathBuf,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Answer {
    /// Has the id of the job.
    Added(i64),
    /// Has the body of the oldest job, if there was one.
    Taken(Option<Vec<u8>>),
    Invalid,
}

impl Queue {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let path = dir.join("queue.sqlite");
        let db = Connection::open(&path).map_err(io::Error::other)?;
        db.execute_batch(SETUP).map_err(io::Error::other)?;
        Ok(Self { db, path })
    }

    pub(crate) fn count(&self) -> rusqlite::Result<i64> {
        self.db.query_row("SELECT count(*) FROM jobs", [], |row| row.get(0))
    }

    fn commit(&mut self, writes: &[Entry<'_>]) -> rusqlite::Result<Vec<Answer>> {
        let transaction = self.db.transaction()?;
        let answers = writes.iter().map(|write| run(&transaction, write)).collect::<Result<_, _>>()?;
        transaction.execute("UPDATE meta SET applied = ?", [writes[writes.len() - 1].index as i64])?;
        transaction.commit()?;
        Ok(answers)
    }
}

impl StateMachine for Queue {
    type Answer = Answer;

    fn apply(&mut self, write: Entry<'_>) -> Answer {
        self.commit(&[write]).expect("the database works").remove(0)
    }

    fn apply_all(&mut self, writes: &[Entry<'_>]) -> impl Iterator<Item = Answer> {
        self.commit(writes).expect("the database works").into_iter()
    }

    fn applied(&self) -> u64 {
        applied(&self.db).expect("the database works") as u64
    }

    fn sync_applied(&mut self) -> io::Result<bool> {
        // Only a real change syncs the WAL: an empty transaction does not, and a checkpoint may not while a view is open.
        let sync =
            "PRAGMA synchronous = FULL; UPDATE meta SET syncs = syncs + 1; PRAGMA synchronous = NORMAL";
        self.db.execute_batch(sync).map_err(io::Error::other)?;
        Ok(true)
    }

    fn frozen_view(&self) -> Option<FrozenView> {
        let reader = Connection::open(&self.path).ok()?;
        reader.execute_batch("BEGIN").ok()?;
        // `BEGIN` freezes nothing. The first read does.
        applied(&reader).ok()?;
        Some(Box::new(move |to| write_rows(&reader, to)))
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        write_rows(&self.db, to)
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        let transaction = self.db.transaction().map_err(io::Error::other)?;
        replace_rows(&transaction, from)?;
        transaction.commit().map_err(io::Error::other)?;
        Ok(self)
    }
}

/// The id of a job is the index of its write, so it is the same at all members.
fn run(db: &Connection, write: &Entry<'_>) -> rusqlite::Result<Answer> {
    if let Some(body) = write.data.strip_prefix(b"add ") {
        db.execute("INSERT INTO jobs VALUES (?, ?)", (write.index as i64, body))?;
        Ok(Answer::Added(write.index as i64))
    } else if write.data == b"take" {
        let take = "DELETE FROM jobs WHERE id = (SELECT min(id) FROM jobs) RETURNING body";
        db.query_row(take, [], |row| row.get(0)).optional().map(Answer::Taken)
    } else {
        Ok(Answer::Invalid)
    }
}

fn applied(db: &Connection) -> rusqlite::Result<i64> {
    db.query_row("SELECT applied FROM meta", [], |row| row.get(0))
}

/// Writes the format, the applied index, and the id, length and body of each job. Rows need no temporary file, as a copy of the
/// database would.
pub(crate) fn write_rows(db: &Connection, to: &mut dyn Write) -> io::Result<()> {
    to.write_all(&FORMAT)?;
    to.write_all(&applied(db).map_err(io::Error::other)?.to_le_bytes())?;
    let mut select = db.prepare("SELECT id, body FROM jobs ORDER BY id").map_err(io::Error::other)?;
    for job in select.query_map([], |row| row.try_into()).map_err(io::Error::other)? {
        let (id, body): (i64, Vec<u8>) = job.map_err(io::Error::other)?;
        to.write_all(&id.to_le_bytes())?;
        to.write_all(&(body.len() as u32).to_le_bytes())?;
        to.write_all(&body)?;
    }
    Ok(())
}

pub(crate) fn replace_rows(db: &Connection, from: &mut dyn BufRead) -> io::Result<()> {
    if read_array(from)? != FORMAT {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot has an unknown format"));
    }
    let applied = i64::from_le_bytes(read_array(from)?);
    db.execute("UPDATE meta SET applied = ?", [applied]).map_err(io::Error::other)?;
    db.execute("DELETE FROM jobs", []).map_err(io::Error::other)?;
    let mut insert = db.prepare("INSERT INTO jobs VALUES (?, ?)").map_err(io::Error::other)?;
    while !from.fill_buf()?.is_empty() {
        let id = i64::from_le_bytes(read_array(from)?);
        let mut body = vec![0; u32::from_le_bytes(read_array(from)?) as usize];
        from.read_exact(&mut body)?;
        insert.execute((id, body)).map_err(io::Error::other)?;
    }
    Ok(())
}

fn read_array<const N: usize>(from: &mut dyn BufRead) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}
