//! What the transport knows of an engine that reads its links itself.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::account::LossReport;
use crate::engine::Engine;
use crate::id::MemberId;
use crate::raftpb::Priority;

/// Such an engine. It gets messages through [`Engine::receive`] only while a core reads the link.
pub(crate) trait ReadsLinks: Engine {
    fn presence(&self) -> &Presence;

    /// Takes the place of [`Engine::report_loss`]. The report is marked when the engine takes that input.
    fn post_loss(&self, peer: MemberId, priority: Priority, report: LossReport);

    /// A queue that has refused a message has room again.
    fn report_room(&self, peer: MemberId, priority: Priority);

    fn report_stopped(&self);
}

/// Whether the engine will read a link soon. This is only a hint: it decides who reads, and never what arrives.
#[derive(Debug, Default)]
pub(crate) struct Presence(AtomicU8);

/// The engine is busy elsewhere, and has not looked for input since. It gets no lease.
const ABSENT: u8 = 0;
/// The engine handles input.
const BUSY: u8 = 1;
const WAITING: u8 = 2;

impl Presence {
    pub(crate) fn note_busy(&self) {
        self.0.store(BUSY, Relaxed);
    }

    pub(crate) fn note_waiting(&self) {
        self.0.store(WAITING, Relaxed);
    }

    /// The engine has left a link unread.
    pub(crate) fn note_absent(&self) {
        self.0.store(ABSENT, Relaxed);
    }

    /// A request is sent. Returns true if the engine may be the one that waits for the response, which the core must then read.
    pub(crate) fn note_request(&self) -> bool {
        self.0.compare_exchange(BUSY, ABSENT, Relaxed, Relaxed) != Err(WAITING)
    }

    pub(crate) fn is_present(&self) -> bool {
        self.0.load(Relaxed) != ABSENT
    }
}
