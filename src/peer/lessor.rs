//! The core's side of a [lease](crate::shared::receive::lease): it lends a link, follows the thread's news, and takes the link back.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::context::PeerContext;
use super::established::Established;
use super::offers::Offers;
use crate::net::conn::SocketHandle;
use crate::proto::codec::StreamKind;
use crate::proto::stream::ReadError;
use crate::shared::receive::Receiver;
use crate::shared::receive::lease::{End, Reading, Slot, Watch, is_wanted};

/// Lends the links of one peer and stream.
pub(super) struct Lessor {
    peer: Rc<PeerContext>,
    offers: Rc<Offers>,
    kind: StreamKind,
    /// The link that a thread is reading now, or has not let go of.
    leased: RefCell<Option<(Arc<Slot>, Rc<SocketHandle>)>>,
    /// How many heartbeats the connection had received when its last lease ended.
    returned_at: Cell<Option<u64>>,
}

impl Lessor {
    pub(super) fn new(peer: &Rc<PeerContext>, offers: &Rc<Offers>, kind: StreamKind) -> Self {
        let offers = Rc::clone(offers);
        Self { peer: Rc::clone(peer), offers, kind, leased: RefCell::default(), returned_at: Cell::default() }
    }

    pub(super) fn begin_connection(&self) {
        self.returned_at.set(None);
    }

    /// True if the link should be lent now. It has received this many heartbeats.
    #[inline]
    pub(super) fn should_lend(&self, heartbeats: u64) -> bool {
        let peer = &self.peer;
        let has_new_heartbeat = self.returned_at.get() != Some(heartbeats);
        // A stalled runtime must not be given one link after another.
        let is_stuck = || self.leased.borrow().as_ref().is_some_and(|(slot, _)| !slot.has_ended());
        let has_waiting = || self.offers.with_delivery(|delivery| delivery.lists.left_of(self.kind) > 0);
        is_wanted(&peer.transport.shared, &peer.shared, has_new_heartbeat, has_waiting) && !is_stuck()
    }

    /// Lets a thread of the application read a link. Returns the receiver when the core must take over, and `Err(None)` after a panic.
    pub(super) async fn lend(
        &self,
        from: &mut Established,
        receiver: Receiver,
    ) -> Result<Receiver, Option<ReadError>> {
        let Ok(socket) = from.conn.duplicate() else {
            self.returned_at.set(Some(receiver.decoder.link_heartbeats()));
            return Ok(receiver);
        };
        let handle = from.conn.socket();
        let reading = Reading { receiver, opener: handle.replace_opener(None) };
        let slot = Slot::lend(&self.peer.transport.shared, &self.peer.shared, socket, reading);
        self.leased.replace(Some((Arc::clone(&slot), Rc::clone(&handle))));
        match self.follow(&slot, from).await {
            End::Returned(reading) => {
                handle.replace_opener(reading.opener);
                self.returned_at.set(Some(reading.receiver.decoder.link_heartbeats()));
                Ok(reading.receiver)
            }
            End::Failed(error) => Err(Some(error)),
            End::Panicked => Err(None),
        }
    }

    /// Handles the thread's news until the lease has ended, or the link is closed.
    async fn follow(&self, slot: &Slot, from: &mut Established) -> End {
        loop {
            slot.signal.raised().await;
            let news = slot.take_news();
            if let Some(signals) = news.signals {
                from.take_signals(signals);
            }
            // This also grants the credit that the signals allow.
            self.offers.with_delivery(|delivery| {
                if let Some((arrival, mut batch)) = news.for_core {
                    delivery.receive(arrival, &mut batch);
                }
            });
            if let Some(end) = news.end {
                self.leased.replace(None);
                return end;
            }
            if from.conn.socket().is_shut_down() {
                slot.close();
                return End::Failed(ReadError::Eof);
            }
        }
    }

    /// Takes the link back, unless the thread is reading it right now.
    pub(super) fn recall(&self) {
        if let Some((slot, _)) = &*self.leased.borrow() {
            slot.recall();
        }
    }

    /// The core has not run for `pause`, which does not count as silence.
    pub(super) fn handle_pause(&self, pause: Duration, now: Instant) {
        if let Some((slot, _)) = &*self.leased.borrow() {
            slot.handle_pause(pause, now);
        }
    }

    /// Every 100 ms. Returns true if the link is silent and must be closed.
    pub(super) fn tick(&self, now: Instant) -> bool {
        let Some((slot, socket)) = &*self.leased.borrow() else { return false };
        if socket.is_shut_down() {
            // The core does not wait for a runtime that ignores a closed link.
            slot.signal.raise();
            return false;
        }
        slot.tick(now, || socket.peek_now(&mut [0]).ok()) == Watch::Silent
    }
}
