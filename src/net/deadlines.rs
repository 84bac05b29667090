//! Shuts connections down at their deadlines.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use super::conn::SocketHandle;

/// A pause moves a deadline at most this far beyond the end of the pause, because the deadline may have been
/// set after the pause.
const AFTER_PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Deadlines {
    watched: RefCell<Vec<Weak<Watched>>>,
    is_closed: Cell<bool>,
}

pub(crate) struct Watched {
    socket: Rc<SocketHandle>,
    deadline: Cell<Instant>,
}

/// Cancels the deadline of one connection on drop.
pub(crate) struct DeadlineGuard(Rc<Watched>);

/// Identifies a connection while its guard exists.
pub(crate) type DeadlineId = *const Watched;

impl Deadlines {
    /// Shuts the connection down at `deadline`, unless the guard is dropped or given another deadline.
    pub(crate) fn watch(&self, socket: Rc<SocketHandle>, deadline: Instant) -> DeadlineGuard {
        if self.is_closed.get() {
            socket.shutdown();
        }
        let watched = Rc::new(Watched { socket, deadline: Cell::new(deadline) });
        self.watched.borrow_mut().push(Rc::downgrade(&watched));
        DeadlineGuard(watched)
    }

    fn shutdown_if(&self, is_over: impl Fn(&Watched) -> bool) {
        self.watched.borrow_mut().retain(|watched| {
            let watched = watched.upgrade();
            watched.iter().filter(|watched| is_over(watched)).for_each(|watched| watched.socket.shutdown());
            watched.is_some()
        });
    }

    /// Shuts a connection down now, if its guard still exists.
    pub(crate) fn end(&self, id: DeadlineId) {
        self.shutdown_if(|watched| std::ptr::eq(watched, id));
    }

    pub(crate) fn tick(&self, now: Instant) {
        self.shutdown_if(|watched| now >= watched.deadline.get());
    }

    /// The core did not run for `pause`, until `now`. That time does not count towards deadlines, because the
    /// peers may have paused too.
    pub(crate) fn handle_pause(&self, pause: Duration, now: Instant) {
        for watched in self.watched.borrow().iter().filter_map(Weak::upgrade) {
            let deadline = watched.deadline.get();
            watched.deadline.set(deadline.max((deadline + pause).min(now + AFTER_PAUSE_MAX)));
        }
    }

    /// Shuts down all connections, including any that are added later.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.shutdown_if(|_| true);
    }
}

impl DeadlineGuard {
    pub(crate) fn id(&self) -> DeadlineId {
        Rc::as_ptr(&self.0)
    }

    pub(crate) fn set_deadline(&self, deadline: Instant) {
        self.0.deadline.set(deadline);
    }
}
