//! Limits the dials that a transport begins at once on one core.
//!
//! Hundreds of handshakes that share a starved core would all miss their deadlines together, and begin again together. A dial holds
//! its slot only until the next tick, so peers that do not answer hardly delay the others. A starved core has few ticks.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// With ten ticks in a second, a thousand silent peers delay a dial by at most about three seconds.
const SLOTS: usize = 64;

#[derive(Default)]
pub(crate) struct DialSlots {
    /// The slots that were taken since the last tick, and not returned.
    taken: Cell<usize>,
    ticks: Cell<u64>,
    /// In the order of their arrival. A wait that was given up leaves a dead entry.
    waiting: RefCell<VecDeque<Weak<Ticket>>>,
}

#[derive(Default)]
struct Ticket {
    /// The tick after which it got its slot.
    granted: Cell<Option<u64>>,
    waker: Cell<Option<Waker>>,
}

/// Dropping this returns the slot, or gives up the wait for it.
pub(super) struct Slot<'a> {
    slots: &'a DialSlots,
    ticket: Rc<Ticket>,
}

impl DialSlots {
    pub(super) async fn take(&self) -> Slot<'_> {
        let slot = Slot { slots: self, ticket: Rc::default() };
        self.waiting.borrow_mut().push_back(Rc::downgrade(&slot.ticket));
        self.grant();
        poll_fn(|cx| {
            slot.ticket.waker.set(Some(cx.waker().clone()));
            if slot.ticket.granted.get().is_some() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        slot
    }

    pub(crate) fn tick(&self) {
        self.ticks.set(self.ticks.get() + 1);
        self.taken.set(0);
        self.grant();
    }

    fn grant(&self) {
        while self.taken.get() < SLOTS {
            let Some(ticket) = self.waiting.borrow_mut().pop_front() else { return };
            let Some(ticket) = ticket.upgrade() else { continue };
            self.taken.set(self.taken.get() + 1);
            ticket.granted.set(Some(self.ticks.get()));
            ticket.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        if self.ticket.granted.get() == Some(self.slots.ticks.get()) {
            self.slots.taken.set(self.slots.taken.get() - 1);
            self.slots.grant();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::Context;

    use super::*;

    /// Takes the dials out that have got their slots.
    fn poll_all<F: Future>(dials: &mut VecDeque<Pin<Box<F>>>) -> Vec<F::Output> {
        let mut begun = Vec::new();
        dials.retain_mut(|dial| {
            let slot = dial.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            slot.map(|slot| begun.push(slot)).is_pending()
        });
        begun
    }

    #[test]
    fn a_dial_waits_for_the_end_of_another_or_for_the_next_tick() {
        let slots = DialSlots::default();
        let mut dials = VecDeque::from_iter((0..3 * SLOTS).map(|_| Box::pin(slots.take())));
        let mut first = poll_all(&mut dials);
        assert_eq!(first.len(), SLOTS);

        // A wait that is given up takes no slot.
        dials.pop_front();
        first.pop();
        let second = poll_all(&mut dials);
        assert_eq!(second.len(), 1);

        slots.tick();
        drop((first, second));
        let third = poll_all(&mut dials);
        assert_eq!(third.len(), SLOTS, "the slots of an earlier tick are not returned twice");
    }
}
