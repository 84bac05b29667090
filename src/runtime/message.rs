//! The part of a core that other threads access, and the messages that they send it.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::core::Core;
use super::driver::Driver;
use super::stats::CoreStats;
use crate::buf::Pool;
use crate::metrics::Stages;
use crate::proto::codec::StreamKind;
use crate::sync::{CpuUsers, Doorbell, Load, Mailbox, Mutex, QueueBudget, WakeTimer};

type Job = Box<dyn FnOnce(&Rc<Core>) + Send>;

pub(crate) enum CoreMessage {
    Run(Job),
    /// The service in this slot has work.
    Dirty {
        slot: usize,
        queue: Dirty,
    },
    /// Wake the task that waits for the signal with this key.
    Wake(usize),
}

/// The queue of a peer that has work for its core.
#[derive(Clone, Copy)]
pub(crate) enum Dirty {
    Stream(StreamKind),
    Pipeline,
    /// The messages that injected faults delay.
    Delayed,
    /// The drops that are counted, and not reported yet.
    Drops,
    /// The received messages that wait, for which the application has room now.
    Waiting,
    /// A link that the core must read, because its engine may be waiting for a response.
    Unread(StreamKind),
}

pub(crate) struct CoreShared {
    pub(crate) index: usize,
    pub(crate) driver: Driver,
    /// Detects other threads on the core's CPU.
    pub(crate) cpu_users: Arc<CpuUsers>,
    pub(crate) load: Load,
    /// The core's memory blocks, which can be returned by any thread.
    pub(crate) pool: Pool,
    /// The limit on queued payload bytes, shared by all cores.
    pub(crate) budget: Arc<QueueBudget>,
    pub(crate) mailbox: Mailbox<CoreMessage>,
    pub(crate) doorbell: Doorbell,
    pub(crate) wake_timer: WakeTimer,
    /// The core's own counters, published every 100 ms.
    pub(super) counted: Mutex<CoreStats>,
    /// Panics that were caught on threads of the application.
    foreign_panics: AtomicU64,
    pub(crate) stages: Arc<Stages>,
}

impl CoreShared {
    pub(crate) fn new(
        index: usize,
        driver: Driver,
        cpu_users: Arc<CpuUsers>,
        budget: Arc<QueueBudget>,
    ) -> io::Result<Self> {
        Ok(Self {
            index,
            driver,
            cpu_users,
            load: Load::default(),
            pool: Pool::new(),
            budget,
            mailbox: Mailbox::default(),
            doorbell: Doorbell::new()?,
            wake_timer: WakeTimer::new()?,
            counted: Mutex::default(),
            foreign_panics: AtomicU64::new(0),
            stages: Arc::default(),
        })
    }

    /// Collects the core's statistics. Can be called on any thread, and never blocks.
    pub(crate) fn stats(&self) -> CoreStats {
        let (rung, suppressed) = self.doorbell.counters();
        let counted = *self.counted.lock();
        CoreStats {
            driver: self.driver,
            blocks: self.pool.stats(),
            peers: self.load.peers(),
            busy: self.load.busy(),
            rung,
            suppressed,
            panics: counted.panics + self.foreign_panics.load(Ordering::Relaxed),
            ..counted
        }
    }

    pub(crate) fn count_foreign_panic(&self) {
        self.foreign_panics.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn post(&self, message: CoreMessage) {
        self.mailbox.push(message);
        self.doorbell.ring();
    }

    pub(crate) fn run(&self, f: impl FnOnce(&Rc<Core>) + Send + 'static) {
        self.post(CoreMessage::Run(Box::new(f)));
    }
}
