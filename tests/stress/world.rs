//! What all threads of a run share: the flows, and the history that they write.

use std::mem;
use std::sync::{Mutex, MutexGuard, Once};
use std::thread;
use std::time::Instant;

use raftring::Cores;

use crate::flow::Flow;
use crate::history::{History, Note, Violation, tick};
use crate::oracle::CONTEXT_LINES;
use crate::plan::{EngineKind, FlowId, Id, Setup, ms};
use crate::soak::ledger::Ledger;

/// The panics of all threads. A core survives a failed assertion, so the test would not notice it otherwise.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A wait has lasted for `Setup::patience`. The violation is recorded, and the run ends.
pub(crate) struct Stalled;

pub(crate) struct World {
    pub(crate) setup: Setup,
    pub(crate) flows: Vec<Flow>,
    pub(crate) ledger: Ledger,
    cores: Option<Cores>,
    history: Mutex<History>,
}

impl World {
    pub(crate) fn new(setup: &Setup, cores: Option<&Cores>) -> Self {
        record_panics();
        let mut flows = Vec::new();
        for &(id, sender) in &setup.flows {
            let gets_room = setup.member(id.from).kind != EngineKind::OnCores;
            flows.push(Flow::new(id, sender, gets_room));
        }
        let ledger = Ledger::new(setup);
        Self { setup: setup.clone(), flows, ledger, cores: cores.cloned(), history: Mutex::default() }
    }

    /// Returns the cores that the members with [`EngineKind::Raft`] share.
    pub(crate) fn cores(&self) -> &Cores {
        self.cores.as_ref().expect("the run has shared cores")
    }

    pub(crate) fn flow(&self, id: FlowId) -> &Flow {
        self.flows.iter().find(|flow| flow.id == id).expect("both ends are members")
    }

    pub(crate) fn flows_from(&self, member: Id) -> impl Iterator<Item = &Flow> {
        self.flows.iter().filter(move |flow| flow.id.from == member)
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no panic")
    }

    pub(crate) fn note(&self, text: String) {
        self.history().notes.push(Note { at: tick(), time: Instant::now(), text });
    }

    /// Drops the notes that no failure would print, so that a long run does not grow.
    pub(crate) fn forget_old_notes(&self) {
        let mut history = self.history();
        if history.violations.is_empty() {
            let count = history.notes.len().saturating_sub(CONTEXT_LINES);
            history.notes.drain(..count);
        }
    }

    pub(crate) fn count(&self, what: &str) {
        self.history().tally.add(what, 1);
    }

    pub(crate) fn violate(&self, rule: &'static str, details: String) {
        self.history().violations.push(Violation { rule, at: tick(), details });
    }

    /// Waits until `obstacle` returns `None`. Until then it returns what is still missing.
    pub(crate) fn wait(
        &self,
        rule: &'static str,
        mut obstacle: impl FnMut() -> Option<String>,
    ) -> Result<(), Stalled> {
        let began = Instant::now();
        let at = tick();
        while let Some(details) = obstacle() {
            if began.elapsed() > self.setup.patience {
                self.history().violations.push(Violation { rule, at, details });
                return Err(Stalled);
            }
            thread::sleep(ms(2));
        }
        Ok(())
    }

    pub(crate) fn take_history(&self) -> History {
        let panics = mem::take(&mut *PANICS.lock().expect("no panic"));
        for panic in panics {
            self.violate("no thread panics, in this run or one beside it", panic);
        }
        let mut history = mem::take(&mut *self.history());
        history.flows = self.flows.iter().map(|flow| (flow.id, flow.take_history())).collect();
        history
    }
}

fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANICS.lock().expect("no panic").push(panic.to_string());
            print(panic);
        }));
    });
}
