//! Dials and their servers, as in `src/peer/dial.rs`.

use std::time::Duration;

use raftring::proto::codec::link::{Greeting, Hello, parse_greeting, write_end};
use raftring::proto::connection::{Admission, Ticket};
use rand::Rng;

use super::{Conn, Fault, Links};
use crate::sim::dial::DIAL_TIMEOUT;
use crate::sim::plan::ms;

/// Between two dials.
const PACE: Duration = ms(100);

/// Stand for the HTTP request and its response.
const LINK: u8 = b'L';
const STREAM: u8 = b'S';

#[derive(Debug)]
pub(super) struct Dial {
    pub(super) conn: usize,
    bytes: Vec<u8>,
    offers: bool,
    is_confirmed: bool,
    deadline: Duration,
}

#[derive(Debug)]
pub(super) struct Served {
    conn: usize,
    bytes: Vec<u8>,
    /// What waits for admission: a link with its hello, or a stream.
    waiting: Option<(Option<Hello>, Ticket)>,
    /// The hello was accepted; its answer is written at this time, as this link.
    answered: Option<(Duration, u64)>,
    deadline: Duration,
}

impl Links<'_> {
    pub(super) fn dial(&mut self, at: usize) {
        let instant = self.instant();
        let node = &mut self.nodes[at];
        let Some(mut dial) = node.dial.take() else {
            let fallback = &mut node.negotiation.fallback;
            if node.inbound.is_down() && self.now >= node.dial_at {
                let offers = fallback.offers();
                self.connect(at, offers);
            } else if node.inbound.is_stream() && self.retries[at] && fallback.poll_retry(instant) {
                node.inbound.begin_retry();
                self.tally.retries += 1;
                self.connect(at, true);
            }
            return;
        };
        let conn = dial.conn;
        let arrived = self.take(at, conn).filter(|_| self.now < dial.deadline);
        dial.bytes.extend(arrived.iter().flatten());
        let node = &mut self.nodes[at];
        if !dial.is_confirmed && !dial.bytes.is_empty() {
            dial.bytes.remove(0);
            if !dial.offers {
                return node.inbound.begin(conn, false);
            }
            let Some(hello) = node.negotiation.begin_dial() else { return self.hang_up(at, conn) };
            dial.is_confirmed = true;
            if self.conns[conn].breaks_at_hello {
                let fault = if self.rng.random_bool(0.8) { Fault::Reset } else { Fault::Vanish };
                self.conns[conn].faults.push((self.now, fault));
            }
            let mut bytes = Vec::new();
            hello.write(&mut bytes);
            self.put(conn, 1 - at, bytes);
        }
        let negotiation = &mut self.nodes[at].negotiation;
        match parse_greeting(&dial.bytes) {
            Ok(Some((Greeting::Hello(theirs), len))) if dial.is_confirmed => {
                let number = negotiation.handle_answer(&theirs);
                if self.nodes[at].inbound.is_retrying() {
                    self.tally.replaced_streams += 1;
                    self.arrive(at, conn, number, &dial.bytes[len..]);
                } else {
                    self.begin(at, conn, number, &dial.bytes[len..]);
                }
            }
            Ok(None) if arrived.is_some() => self.nodes[at].dial = Some(dial),
            result => {
                let is_declined = matches!(result, Ok(Some((Greeting::End(_), _))));
                if dial.is_confirmed {
                    negotiation.handle_failure(is_declined, instant);
                    *if is_declined { &mut self.tally.declined } else { &mut self.tally.failed_hellos } += 1;
                } else if !dial.offers && self.now >= dial.deadline {
                    negotiation.fallback.handle_stream_timeout();
                }
                self.hang_up(at, conn);
            }
        }
    }

    fn connect(&mut self, at: usize, offers: bool) {
        let conn = self.conns.len();
        let breaks_at_hello = offers && self.rng.random_bool(self.broken_hellos);
        self.conns.push(Conn { breaks_at_hello, ..Conn::default() });
        let plan = &self.plan;
        for (fault, chance) in [
            (Fault::Reset, plan.rst),
            (Fault::Close, plan.fin),
            (Fault::Vanish, plan.half_open.max(plan.vanish)),
            (Fault::Corrupt, plan.corrupt),
        ] {
            if self.rng.random_bool(chance) {
                let within = ms([1, 10, 100, 1_000][self.rng.random_range(0..4)]);
                let after = self.rng.random_range(ms(0)..within);
                self.conns[conn].faults.push((self.now + after, fault));
            }
        }
        if self.is_storm {
            self.conns[conn].faults.push((self.now + self.rng.random_range(ms(0)..ms(150)), Fault::Reset));
        }
        let deadline = self.now + DIAL_TIMEOUT;
        self.put(conn, 1 - at, vec![if offers { LINK } else { STREAM }]);
        self.nodes[at].inbound.begin_dial(conn).expect("a link that arrives is read at once");
        self.nodes[at].dial = Some(Dial { conn, bytes: Vec::new(), offers, is_confirmed: false, deadline });
        let served = Served { conn, bytes: Vec::new(), waiting: None, answered: None, deadline };
        self.nodes[1 - at].served.push(served);
    }

    pub(super) fn hang_up(&mut self, at: usize, conn: usize) {
        self.close(at, conn);
        let node = &mut self.nodes[at];
        if node.inbound.retry_socket() == Some(&conn) {
            node.inbound.end_retry();
        } else {
            node.inbound.end();
            node.dial_at = self.now + PACE;
        }
    }

    /// Both ends notice a broken stream at once: `World` simulates their timeouts.
    pub(super) fn end_broken_streams(&mut self, at: usize) {
        let node = &self.nodes[at];
        let read =
            node.inbound.socket().copied().filter(|conn| node.inbound.is_stream() && self.is_cut(*conn));
        if node.link.is_none() && node.outbound.socket().is_some_and(|conn| self.is_cut(*conn)) {
            self.nodes[at].outbound.close();
        }
        if let Some(conn) = read {
            self.hang_up(at, conn);
        }
    }

    /// The stream replaces what this member writes to, also a link.
    fn attach_stream(&mut self, at: usize, conn: usize) {
        if let Some(link) = self.nodes[at].link.take() {
            self.end(at, &link);
        }
        if let Some(replaced) = self.nodes[at].outbound.close() {
            self.close(at, replaced);
        }
        let instant = self.instant();
        self.nodes[at].outbound.begin(conn, instant);
        self.put(conn, 1 - at, vec![STREAM]);
    }

    pub(super) fn serve(&mut self, at: usize) {
        for mut served in std::mem::take(&mut self.nodes[at].served) {
            let conn = served.conn;
            if let Some((written_at, number)) = served.answered {
                if self.now < written_at {
                    self.nodes[at].served.push(served);
                } else if self.nodes[at].negotiation.is_current(number) && !self.conns[conn].is_reset {
                    self.arrive(at, conn, number, &[]);
                } else {
                    self.tally.superseded += 1;
                    self.nodes[at].negotiation.end(number);
                    self.close(at, conn);
                }
                continue;
            }
            let Some(bytes) = self.take(at, conn).filter(|_| self.now < served.deadline) else {
                self.close(at, conn);
                continue;
            };
            let is_silent = bytes.is_empty();
            served.bytes.extend(bytes);
            if served.bytes.first() == Some(&LINK) {
                served.bytes.remove(0);
                self.put(conn, 1 - at, vec![LINK]);
            } else if served.bytes == [STREAM] {
                served.bytes.clear();
                served.waiting = Some((None, self.nodes[at].outbound.arrive(false)));
            }
            match parse_greeting(&served.bytes) {
                Ok(None) => {}
                Ok(Some((Greeting::Hello(hello), _))) if served.waiting.is_none() || is_silent => {
                    served.waiting.get_or_insert_with(|| (Some(hello), self.nodes[at].outbound.arrive(true)));
                }
                _ => {
                    self.close(at, conn);
                    continue;
                }
            }
            let admission =
                served.waiting.map(|(_, ticket)| self.nodes[at].outbound.admit(ticket, self.instant()));
            if admission == Some(Admission::Superseded) {
                self.close(at, conn);
                continue;
            }
            if let Some((hello, _)) = served.waiting.filter(|_| admission == Some(Admission::Now)) {
                let Some(hello) = hello else {
                    self.attach_stream(at, conn);
                    continue;
                };
                let mut answer = Vec::new();
                match self.nodes[at].negotiation.accept(&hello) {
                    Ok(own) => {
                        own.write(&mut answer);
                        let written_at = self.now + self.rng.random_range(ms(0)..ms(50));
                        served.answered = Some((written_at, own.links));
                    }
                    Err(reason) => write_end(&mut answer, reason),
                }
                self.put(conn, 1 - at, answer);
                if served.answered.is_none() {
                    self.close(at, conn);
                    continue;
                }
            }
            self.nodes[at].served.push(served);
        }
    }

    /// The other member or a retry has dialled this link, which ends all other connections of this member.
    fn arrive(&mut self, at: usize, conn: usize, number: u64, rest: &[u8]) {
        if let Some(replaced) = self.nodes[at].inbound.handle_link(conn) {
            self.close(at, replaced);
        }
        let instant = self.instant();
        let node = &mut self.nodes[at];
        if let Some(old) = node.link.take() {
            node.negotiation.end(old.number);
        }
        let dial = node.dial.take();
        if dial.as_ref().is_some_and(|dial| dial.is_confirmed) {
            node.negotiation.handle_failure(false, instant);
        }
        node.inbound.end_retry();
        node.inbound.end();
        let conn = node.inbound.take_arrived().expect("it outlasts what it replaces");
        dial.into_iter().for_each(|dial| self.close(at, dial.conn));
        self.begin(at, conn, number, rest);
    }
}
