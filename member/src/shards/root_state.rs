//! The state machine of the root group: the table, and the history.

use std::io::{self, BufRead, Write};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use prost::Message as _;

use super::table::{Table, moves};
use crate::error::lock;
use crate::group::history::{History, SharedHistory};
use crate::wire::history::{Changes, StoredHistory};
use crate::{Entry, StateMachine};

pub(crate) struct Root {
    table: Arc<Table>,
    /// The callback that gets each new table.
    report: Box<dyn Fn(Arc<Table>) + Send>,
    history: Option<SharedHistory>,
}

impl Root {
    pub(crate) fn new(table: Table, report: impl Fn(Arc<Table>) + Send + 'static) -> Self {
        Self { table: Arc::new(table), report: Box::new(report), history: None }
    }

    /// Lets this state machine keep the history too.
    pub(crate) fn with_history(self, history: SharedHistory) -> Self {
        Self { history: Some(history), ..self }
    }

    fn set(&mut self, table: Table) {
        self.table = Arc::new(table);
        (self.report)(Arc::clone(&self.table));
    }

    /// `next` is the table that this write has made, if any.
    fn record(&self, write: &Entry<'_>, next: Option<&Table>) {
        let Some(mut history) = self.history.as_deref().map(lock) else { return };
        if let Some(next) = next {
            let time = write.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
            moves::events(&self.table, next, time).into_iter().for_each(|event| history.record(event));
        } else if let Ok(Changes { changes }) = Changes::decode(write.data) {
            changes.into_iter().for_each(|change| history.apply(change));
        }
    }
}

impl StateMachine for Root {
    type Answer = ();

    fn apply(&mut self, write: Entry<'_>) {
        let next = self.table.after_write(write.data);
        self.record(&write, next.as_ref());
        if let Some(table) = next {
            self.set(table);
        }
    }

    fn save(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.table.encode())?;
        let stored = self.history.as_deref().map(|history| lock(history).to_stored());
        to.write_all(&stored.unwrap_or_default().encode_to_vec())
    }

    fn restore(mut self, from: &mut dyn BufRead) -> io::Result<Self> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let stored = StoredHistory::decode(&*bytes)?;
        // A snapshot of release 0.5.0 has no history, which is no reason to forget this one.
        if let Some(history) = self.history.as_deref().filter(|_| stored != StoredHistory::default()) {
            *lock(history) = History::restored(stored);
        }
        self.set(Table::decode(&bytes)?);
        Ok(self)
    }
}
