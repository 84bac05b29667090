//! Stands in for the thread of the delay meter, and for the transport's part in its pings.
//!
//! These events are most of a run, and they touch only the meter. So no check follows them.

use bytes::Bytes;
use raftring::{Priority, RequestError};

use super::cluster::Cluster;
use super::world::{Event, SECOND, World};
use crate::error::lock;
use crate::group::delay::PING_TIMEOUT;
use crate::wire::ping::PingRequest;

pub(super) enum MeterEvent {
    Tick,
    Request(Ping, Bytes),
    Outcome(Ping, Result<Bytes, RequestError>),
}

#[derive(Clone, Copy)]
pub(super) struct Ping {
    /// The machine that has sent the ping, and the life of its process.
    sender: usize,
    life: u64,
    /// The id of the member that gets it.
    receiver: u64,
    priority: Priority,
    deadline: u64,
}

impl<C: Cluster> World<'_, C> {
    /// `is_alive` is false if the process for which the event was scheduled has ended.
    pub(super) fn handle_for_meter(&mut self, at: usize, event: MeterEvent, is_alive: bool) {
        let paused_until = self.machines[at].paused_until;
        match event {
            MeterEvent::Request(ping, _) if !is_alive => {
                self.end_ping(ping, self.now, Err(RequestError::LinkLost))
            }
            _ if !is_alive => {}
            // A pause stops the transport's thread too, and may end early.
            event if self.now < paused_until => {
                self.schedule(paused_until.min(self.now + SECOND), at, Event::Meter(event))
            }
            MeterEvent::Tick => self.tick_meter(at),
            MeterEvent::Request(ping, body) => {
                let request = PingRequest::of_bytes(&body).expect("a ping");
                let response = lock(&self.process(at).meter).respond(request);
                let arrival = self.carry_ping(at, ping.sender, ping.priority, &response).unwrap_or(u64::MAX);
                self.end_ping(ping, arrival, Ok(response));
            }
            MeterEvent::Outcome(ping, outcome) => {
                let now = self.elapsed();
                lock(&self.process(at).meter).end_ping((ping.receiver, ping.priority), outcome, now);
            }
        }
    }

    fn tick_meter(&mut self, at: usize) {
        let now = self.elapsed();
        let process = self.process(at);
        let due = process.meter_ticker.deadline();
        if process.meter_ticker.take_tick(now) {
            let (request, pings) = lock(&process.meter).tick(due, now);
            for (member, priority) in pings {
                self.send_ping(at, member, priority, &request);
            }
        }
        let next = self.process(at).meter_ticker.deadline().as_nanos().div_ceil(1_000) as u64;
        self.schedule(next, at, Event::Meter(MeterEvent::Tick));
    }

    fn send_ping(&mut self, at: usize, receiver: u64, priority: Priority, request: &Bytes) {
        let deadline = self.now + PING_TIMEOUT.as_micros() as u64;
        let ping = Ping { sender: at, life: self.machines[at].life, receiver, priority, deadline };
        let to = self.machine_of(receiver).filter(|_| self.now >= self.machines[at].no_link_until);
        match to.and_then(|to| Some((to, self.carry_ping(at, to, priority, request)?))) {
            None => self.end_ping(ping, self.now, Err(RequestError::NoLink)),
            Some((to, time)) if time < deadline => {
                self.schedule(time, to, Event::Meter(MeterEvent::Request(ping, request.clone())));
            }
            Some(_) => self.end_ping(ping, deadline, Err(RequestError::Timeout)),
        }
    }

    /// The sender gets the outcome at this time, or a timeout before it.
    fn end_ping(&mut self, ping: Ping, time: u64, outcome: Result<Bytes, RequestError>) {
        if self.machines[ping.sender].life == ping.life {
            let outcome = if time <= ping.deadline { outcome } else { Err(RequestError::Timeout) };
            let event = Event::Meter(MeterEvent::Outcome(ping, outcome));
            self.schedule(time.min(ping.deadline).max(self.now), ping.sender, event);
        }
    }
}
