//! Stands in for the thread of the delay meter, and for the transport's part in its echoes.
//!
//! These events are most of a run, and they touch only the meter. So no check follows them.

use bytes::Bytes;
use raftring::{Priority, RequestError};

use super::cluster::Cluster;
use super::world::{Event, SECOND, World};
use crate::error::lock;
use crate::group::delay::ECHO_TIMEOUT;
use crate::wire::echo::EchoRequest;

pub(super) enum MeterEvent {
    Tick,
    Request(Echo, Bytes),
    Outcome(Echo, Result<Bytes, RequestError>),
}

#[derive(Clone, Copy)]
pub(super) struct Echo {
    /// The machine that has sent the echo, and the life of its process.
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
            MeterEvent::Request(echo, _) if !is_alive => {
                self.end_echo(echo, self.now, Err(RequestError::LinkLost))
            }
            _ if !is_alive => {}
            // A pause stops the transport's thread too, and may end early.
            event if self.now < paused_until => {
                self.schedule(paused_until.min(self.now + SECOND), at, Event::Meter(event))
            }
            MeterEvent::Tick => self.tick_meter(at),
            MeterEvent::Request(echo, body) => {
                let request = EchoRequest::of_bytes(&body).expect("an echo");
                let response = lock(&self.process(at).meter).respond(request);
                let arrival = self.carry_echo(at, echo.sender, echo.priority, &response).unwrap_or(u64::MAX);
                self.end_echo(echo, arrival, Ok(response));
            }
            MeterEvent::Outcome(echo, outcome) => {
                let now = self.elapsed();
                lock(&self.process(at).meter).end_echo((echo.receiver, echo.priority), outcome, now);
            }
        }
    }

    fn tick_meter(&mut self, at: usize) {
        let now = self.elapsed();
        let process = self.process(at);
        let due = process.meter_ticker.deadline();
        if process.meter_ticker.take_tick(now) {
            let (request, echoes) = lock(&process.meter).tick(due, now);
            for (member, priority) in echoes {
                self.send_echo(at, member, priority, &request);
            }
        }
        let next = self.process(at).meter_ticker.deadline().as_nanos().div_ceil(1_000) as u64;
        self.schedule(next, at, Event::Meter(MeterEvent::Tick));
    }

    fn send_echo(&mut self, at: usize, receiver: u64, priority: Priority, request: &Bytes) {
        let deadline = self.now + ECHO_TIMEOUT.as_micros() as u64;
        let echo = Echo { sender: at, life: self.machines[at].life, receiver, priority, deadline };
        let to = self.machine_of(receiver).filter(|_| self.now >= self.machines[at].no_link_until);
        match to.and_then(|to| Some((to, self.carry_echo(at, to, priority, request)?))) {
            None => self.end_echo(echo, self.now, Err(RequestError::NoLink)),
            Some((to, time)) if time < deadline => {
                self.schedule(time, to, Event::Meter(MeterEvent::Request(echo, request.clone())));
            }
            Some(_) => self.end_echo(echo, deadline, Err(RequestError::Timeout)),
        }
    }

    /// The sender gets the outcome at this time, or a timeout before it.
    fn end_echo(&mut self, echo: Echo, time: u64, outcome: Result<Bytes, RequestError>) {
        if self.machines[echo.sender].life == echo.life {
            let outcome = if time <= echo.deadline { outcome } else { Err(RequestError::Timeout) };
            let event = Event::Meter(MeterEvent::Outcome(echo, outcome));
            self.schedule(time.min(echo.deadline).max(self.now), echo.sender, event);
        }
    }
}
