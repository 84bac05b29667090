//! Runs the [`Delivery`] of a peer on its core: one task offers the waiting messages again, whenever that is due.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::rc::Rc;
use std::time::Instant;

use super::context::PeerContext;
use super::writer::Writer;
use crate::data_path::receive::Delivery;
use crate::proto::codec::StreamKind;
use crate::runtime::clock;

pub(super) struct Offers {
    peer: Rc<PeerContext>,
    delivery: RefCell<Delivery>,
    /// It grants the credit for what the engine has taken.
    of_urgent: Rc<Writer>,
    is_running: Cell<bool>,
    /// For each stream, true if the application has panicked while its reader waited.
    has_panicked: [Cell<bool>; 2],
}

impl Offers {
    pub(super) fn new(peer: &Rc<PeerContext>, writers: &[Rc<Writer>; 2]) -> Rc<Self> {
        Rc::new(Self {
            peer: Rc::clone(peer),
            delivery: RefCell::new(Delivery::new(&peer.transport.shared, &peer.shared)),
            of_urgent: Rc::clone(&writers[StreamKind::Message as usize]),
            is_running: Cell::new(false),
            has_panicked: Default::default(),
        })
    }

    /// Calls `work`, and schedules the offers and the credit that it has made necessary.
    #[inline]
    pub(super) fn with_delivery<T>(self: &Rc<Self>, work: impl FnOnce(&mut Delivery) -> T) -> T {
        let mut delivery = self.delivery.borrow_mut();
        let result = work(&mut delivery);
        let needs_offer = delivery.take_needs_offer();
        drop(delivery);
        self.grant_credit();
        if needs_offer {
            if self.is_running.replace(true) {
                self.peer.waits.recheck();
            } else {
                self.peer.spawn("offers", Rc::clone(self).run());
            }
        }
        result
    }

    async fn run(self: Rc<Self>) {
        let peer = &self.peer;
        let core = &peer.transport.core;
        // The core's clock advances only between its turns, and a wait for a time that has passed does not yield.
        let next =
            || self.delivery.borrow_mut().lists.next_offer(clock::now()).filter(|_| !peer.is_stopping());
        while let Some(at) = next() {
            peer.waits.unless(|| next() != Some(at), core.sleep_until(at)).await;
            for kind in StreamKind::ALL {
                let is_due = self.held_until(kind).is_some_and(|at| at <= clock::now());
                if is_due && core.guard(|| self.delivery.borrow_mut().offer_again(kind)).is_none() {
                    self.has_panicked[kind as usize].set(true);
                }
            }
            self.delivery.borrow_mut().offer_to_due_groups();
            self.grant_credit();
            peer.waits.recheck();
        }
        self.is_running.set(false);
        peer.waits.recheck();
    }

    #[inline]
    fn grant_credit(&self) {
        self.of_urgent.grant_credit(|| self.delivery.borrow().lists.urgent_cost());
    }

    /// A read has returned `count` bytes; `all` is true if it has drained the socket.
    #[inline]
    pub(super) fn handle_read(&self, kind: StreamKind, now: Instant, count: usize, all: bool) {
        self.delivery.borrow_mut().lists.handle_read(kind, now, count, all);
    }

    #[inline]
    fn held_until(&self, kind: StreamKind) -> Option<Instant> {
        let lists = &mut self.delivery.borrow_mut().lists;
        if lists.is_flowing(kind) { None } else { lists.held_until(kind, clock::now()) }
    }

    /// True while this stream must not be read. A paused peer's messages are read, to be rejected.
    #[inline]
    pub(super) fn holds(&self, kind: StreamKind) -> bool {
        let has_credit = || {
            kind == StreamKind::Message
                && self.of_urgent.has_credits()
                && !self.delivery.borrow().lists.exceeds_credit()
        };
        self.held_until(kind).is_some()
            && !has_credit()
            && !self.peer.is_stopping()
            && !self.peer.shared.faults.is_paused()
    }

    /// Waits until the stream may be read, or its connection is closed. Returns false if the application has panicked meanwhile.
    pub(super) async fn wait_for_application(
        self: &Rc<Self>,
        kind: StreamKind,
        is_closed: impl Fn() -> bool,
    ) -> bool {
        self.has_panicked[kind as usize].set(false);
        // A read can make a stream held again, without any offer.
        if !self.is_running.replace(true) {
            self.peer.spawn("offers", Rc::clone(self).run());
        }
        self.peer.waits.unless(|| !self.holds(kind) || is_closed(), pending::<()>()).await;
        !self.has_panicked[kind as usize].take()
    }

    /// The application has room, so the waiting messages need not wait for their time.
    pub(super) fn offer_now(self: &Rc<Self>) {
        for kind in StreamKind::ALL {
            self.with_delivery(|delivery| delivery.offer_again(kind));
        }
        self.peer.waits.recheck();
    }

    /// Every 100 ms: offers the messages of a stream that is read although they wait.
    pub(super) fn tick(self: &Rc<Self>) {
        self.delivery.borrow_mut().tick();
        for kind in StreamKind::ALL {
            if self.held_until(kind).is_none() {
                self.with_delivery(|delivery| delivery.offer_again(kind));
            }
        }
    }
}
