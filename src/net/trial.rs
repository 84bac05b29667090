//! A connection to an address of a name is on trial until the right member has answered on it.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use super::conn::SocketHandle;
use crate::proto::address_turns::AddressTurns;
use crate::runtime::clock;
use crate::sync::Mutex;

pub(crate) type SharedTurns = Arc<Mutex<AddressTurns>>;

/// Dropping this gives the next address its turn, so no path of a failed dial can forget that.
pub(crate) struct Trial {
    turns: SharedTurns,
    address: SocketAddr,
    socket: Rc<SocketHandle>,
    deadline: Instant,
    is_over: bool,
}

impl Trial {
    pub(super) fn new(
        turns: SharedTurns,
        address: SocketAddr,
        socket: Rc<SocketHandle>,
        deadline: Instant,
    ) -> Self {
        Self { turns, address, socket, deadline, is_over: false }
    }

    pub(super) fn pass(mut self) {
        self.turns.lock().handle_answer(self.address);
        self.is_over = true;
    }

    /// The connection cannot show who has this address.
    pub(super) fn waive(mut self) {
        self.is_over = true;
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        let is_cancelled = self.socket.is_shut_down() && clock::now() < self.deadline;
        if !self.is_over && !is_cancelled {
            self.turns.lock().handle_failure(self.address);
        }
    }
}
