//! Credits on the urgent link between two engines, so that this link is always read. See [the link protocol](crate::manual::link).
//!
//! Each of an engine's messages has a *cost*. The receiver grants a limit on the sum of all costs of the connection, and the sender
//! begins a message only below that limit.

/// The most that the messages in a receiver's waiting list cost, apart from the last one.
pub(crate) const WINDOW: u64 = 4 << 20;

/// What a message costs besides its bytes. This limits the number of small messages.
const MESSAGE_COST: u64 = 64;

/// A new limit is sent when it has grown by this much.
pub(crate) const GRANT_MIN: u64 = WINDOW / 4;

/// The cost of so many messages, which have these bytes together.
pub(crate) const fn cost(messages: usize, bytes: usize) -> u64 {
    messages as u64 * MESSAGE_COST + bytes as u64
}

/// The sender's side of one connection. It has no credit before the first grant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Credit {
    limit: u64,
    spent: u64,
}

impl Credit {
    pub(crate) const fn has_any(self) -> bool {
        self.spent < self.limit
    }

    pub(crate) const fn spend(&mut self, bytes: usize) {
        debug_assert!(self.has_any(), "a message begins only below the limit");
        self.spent += cost(1, bytes);
    }

    pub(crate) fn handle_grant(&mut self, limit: u64) {
        self.limit = self.limit.max(limit);
    }
}

/// The receiver's side of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Grants {
    /// The cost of all messages that have arrived.
    pub(crate) received: u64,
    granted: u64,
}

impl Grants {
    /// Returns the limit to send, if that is due. `waiting` is the cost of the messages that the engine has not taken, which may
    /// include those of earlier connections.
    pub(crate) fn poll(&mut self, waiting: u64) -> Option<u64> {
        let limit = (self.received + WINDOW).saturating_sub(waiting);
        if limit < self.granted + GRANT_MIN {
            return None;
        }
        debug_assert!(
            limit + waiting <= self.received + WINDOW,
            "a grant keeps the waiting list within its window"
        );
        self.granted = limit;
        Some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends while there is credit. Returns the cost.
    fn flood(credit: &mut Credit, grants: &mut Grants, bytes: usize) -> u64 {
        let before = grants.received;
        while credit.has_any() {
            credit.spend(bytes);
            grants.received += cost(1, bytes);
        }
        grants.received - before
    }

    #[test]
    fn a_sender_stays_within_one_message_of_the_window_and_never_starves() {
        for bytes in [0, 1_000, 3 * WINDOW as usize] {
            let mut credit = Credit::default();
            let mut grants = Grants::default();
            for _ in 0..3 {
                credit.handle_grant(grants.poll(0).expect("the engine has taken all"));
                let waiting = flood(&mut credit, &mut grants, bytes);
                assert!((WINDOW..WINDOW + cost(1, bytes)).contains(&waiting), "{bytes}");
                assert_eq!(grants.poll(waiting), None);
            }
        }
    }

    #[test]
    fn a_new_connection_gets_only_the_room_that_its_predecessor_has_left() {
        assert_eq!(Grants::default().poll(WINDOW + 1), None);
        assert_eq!(Grants::default().poll(WINDOW / 2), Some(WINDOW / 2));
    }
}
