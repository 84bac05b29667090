//! What a middlebox sees of the handshakes, and how it disturbs them.

use raftring::internals::simulation::now;
use raftring::internals::{Greeting, parse_greeting};

use crate::chance::{chance, ms, note, one_of, random};
use crate::wire::{Connection, End, Fault, Network};

/// A handshake is shorter than this.
const RECORDED_BYTES_MAX: usize = 1_024;

fn find(bytes: &[u8], text: &[u8]) -> Option<usize> {
    bytes.windows(text.len()).position(|word| word == text)
}

impl Connection {
    /// What this side has written after its head, if the server has confirmed a link.
    fn after_link_head(&self, side: usize) -> Option<&[u8]> {
        find(&self.pipes[1].recorded, b"Connection: raftring-link")?;
        let recorded = &self.pipes[side].recorded;
        Some(&recorded[find(recorded, b"\r\n\r\n")? + 4..])
    }

    /// True if the dialler has offered a link, and has not used one, because of a fault.
    pub(crate) fn has_failed_hello(&self) -> bool {
        self.after_link_head(1).is_some() && self.may_close && !self.is_established[0]
    }

    /// The server's response to a hello.
    pub(crate) fn greeting(&self) -> Option<Greeting> {
        Some(parse_greeting(self.after_link_head(1)?).ok()??.0)
    }
}

impl Network {
    /// True if the member that has this link is still writing its response to another hello of the same stream.
    pub(crate) fn supersedes_a_link(&self, link: End) -> bool {
        let is_urgent = |it: &Connection| find(&it.pipes[0].recorded, b"/message/").is_some();
        let own = &self.connections[link.connection];
        self.connections.iter().any(|other| {
            other.members == [own.members[1 - link.side], own.members[link.side]]
                && is_urgent(other) == is_urgent(own)
                && other.after_link_head(1).is_some_and(<[u8]>::is_empty)
                && other.is_waiting_to_write(1)
        })
    }

    /// Sees the bytes that this end writes next, and may change them.
    pub(crate) fn intercept(&mut self, end: End, bytes: &mut [u8]) {
        let plan = self.plan;
        let is_urgent_blocked = self.is_urgent_blocked;
        let connection = &mut self.connections[end.connection];
        let room = RECORDED_BYTES_MAX - connection.pipes[end.side].recorded.len();
        if room == 0 {
            return;
        }
        let [from, to] = connection.members;
        let is_request = end.side == 0 && connection.pipes[0].written == 0 && bytes.starts_with(b"GET ");
        let is_hello = end.side == 0 && connection.after_link_head(0).is_some_and(<[u8]>::is_empty);
        connection.pipes[end.side].recorded.extend(bytes.iter().take(room));

        if is_request && is_urgent_blocked && find(bytes, b"/message/").is_some() {
            self.inject(end.connection, Fault::Reset);
        } else if is_request
            && plan.http_1_0 > 0.0
            && !plan.may_link(from, to)
            && let Some(at) = find(bytes, b"HTTP/1.1").filter(|_| chance(plan.http_1_0))
        {
            // An old proxy does this. The body of the response then has no framing.
            bytes[at + 7] = b'0';
            connection.pipes[1].may_end_in_order = true;
            note("requests with HTTP/1.0", end);
        } else if is_hello && plan.strikes(plan.broken_hello) {
            self.inject(end.connection, one_of(&[Fault::Reset, Fault::Reset, Fault::Vanish]));
        } else if is_hello && plan.strikes(0.5) {
            // Another link may come up while the server writes its response.
            self.delay_writes(end.other(), now() + random(ms(0)..ms(50)));
        }
    }
}
