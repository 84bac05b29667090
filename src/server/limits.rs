//! Limits the resources that clients can use before their identity is checked: connections, and concurrent
//! requests.

use std::cell::RefCell;
use std::rc::Rc;

use super::serve::Served;
use crate::config::Config;
use crate::net::deadlines::DeadlineId;
use crate::proto::handshake::Refusal;
use crate::proto::limiter::{Bucket, HandshakeLimiter, Sender, Slots};
use crate::rules::Rule;

/// The limits for idle connections that wait for another request. A member keeps one or two for probes and four for posts,
/// and up to 128 members may share an address. Beyond the limit the connection that was idle longest is closed, and its
/// client has to reconnect.
const KEPT_MAX: usize = 512;
const KEPT_PER_ADDRESS_MAX: usize = 256;

/// The limits on handshakes and on idle connections are at least this number times that of the peers. If all peers dial at once, each
/// has two links and a probe.
const CONNECTIONS_PER_PEER: usize = 4;

/// The limits for bodies of `POST /raft` that are read at once: 4 from each of 16 members. A working cluster hardly sends any,
/// and each may be as large as a frame. A member posts four, and may have lost the connections of four more.
const POSTS_MAX: usize = 64;
const POSTS_PER_SENDER_MAX: usize = 8;

/// The limit for requests to the application's paths that are served at once.
const ROUTED_MAX: usize = 64;

/// The limit for such requests per address, so that one slow client cannot occupy all slots.
const ROUTED_PER_ADDRESS_MAX: usize = 16;

pub(super) struct Limits {
    pub(super) failures: RefCell<HandshakeLimiter>,
    /// Limits only the reports of the refusals that always get a response.
    pub(super) owed_refusals: RefCell<HandshakeLimiter>,
    /// Connections that have not completed a handshake.
    pub(super) waiting: RefCell<Slots<Sender, DeadlineId>>,
    /// Idle connections between two requests.
    pub(super) kept: RefCell<Slots<Sender, DeadlineId>>,
    pub(super) probes: RefCell<Bucket>,
    /// The bodies of `POST /raft` that are being read.
    pub(super) posts: Rc<RefCell<Slots<Sender>>>,
    /// The requests that the application is serving.
    pub(super) routed: Rc<RefCell<Slots<Sender>>>,
}

impl Limits {
    pub(super) fn new(config: &Config) -> Self {
        let (handshakes_max, per_address_max) = (config.handshakes_max, config.handshakes_per_address_max);
        Self {
            failures: RefCell::default(),
            owed_refusals: RefCell::default(),
            waiting: RefCell::new(Slots::new(handshakes_max, per_address_max)),
            kept: RefCell::new(Slots::new(KEPT_MAX, KEPT_PER_ADDRESS_MAX)),
            probes: RefCell::default(),
            posts: Rc::new(RefCell::new(Slots::new(POSTS_MAX, POSTS_PER_SENDER_MAX))),
            routed: Rc::new(RefCell::new(Slots::new(ROUTED_MAX, ROUTED_PER_ADDRESS_MAX))),
        }
    }
}

/// Permission to serve one request, released when it is dropped.
pub(super) struct Permit {
    slots: Rc<RefCell<Slots<Sender>>>,
    sender: Sender,
}

impl Permit {
    /// Fails if too many requests are being served, in total or from this sender.
    pub(super) fn get(slots: &Rc<RefCell<Slots<Sender>>>, sender: Sender) -> Result<Self, Refusal> {
        slots.borrow_mut().enter(sender, ()).map_err(|_| Refusal::Busy)?;
        Ok(Self { slots: Rc::clone(slots), sender })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.slots.borrow_mut().leave(&self.sender, &());
    }
}

impl Served<'_> {
    /// Takes a slot for a handshake. One address may use all free slots, because many members may share it.
    pub(super) fn begin_handshake(&self) {
        let waiting = &self.endpoint.limits.waiting;
        if !Rule::FreeSlotsAreUsed.holds() {
            self.make_room(waiting);
        }
        self.take_place(waiting);
    }

    /// Takes a slot for a connection that waits for another request.
    pub(super) fn keep_idle(&self) {
        self.make_room(&self.endpoint.limits.kept);
        self.take_place(&self.endpoint.limits.kept);
    }

    /// Closes the oldest connection of this client's address, if that has reached its limit.
    fn make_room(&self, slots: &RefCell<Slots<Sender, DeadlineId>>) {
        let oldest = slots.borrow_mut().make_room_for(&Sender::at(self.conn.remote.ip()));
        oldest.into_iter().for_each(|oldest| self.endpoint.deadlines.end(oldest));
    }

    /// If no slot is free, another connection is closed.
    fn take_place(&self, slots: &RefCell<Slots<Sender, DeadlineId>>) {
        let for_peers = CONNECTIONS_PER_PEER * self.endpoint.shared.peers().len();
        let sender = Sender::at(self.conn.remote.ip());
        let oldest = slots.borrow_mut().displace(sender, self.deadline.id(), for_peers);
        oldest.into_iter().for_each(|oldest| self.endpoint.deadlines.end(oldest));
    }

    /// From now on the connection is not closed to make room for others.
    pub(super) fn complete_handshake(&self) {
        let (sender, limits) = (Sender::at(self.conn.remote.ip()), &self.endpoint.limits);
        limits.waiting.borrow_mut().leave(&sender, &self.deadline.id());
        limits.kept.borrow_mut().leave(&sender, &self.deadline.id());
    }
}

impl Drop for Served<'_> {
    fn drop(&mut self) {
        self.complete_handshake();
    }
}
