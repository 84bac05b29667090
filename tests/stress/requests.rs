//! Both ends of requests. Each request gets its own response or an error, and is served at most once.

use std::collections::HashSet;
use std::mem;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raftring::{Bytes, RequestError, Responder, Response, Transport};

use crate::payload;
use crate::plan::{FlowId, Id, PRIORITIES};
use crate::world::{Stalled, World};

/// A timeout is a legal result, so this only limits how long a run waits for the requests that were lost.
const TIMEOUT: Duration = Duration::from_millis(700);

/// What a server does with a request. The number of the request decides that.
#[derive(Eq, PartialEq)]
enum Treatment {
    Respond,
    HoldBack,
    Refuse,
}

impl Treatment {
    const fn of(number: u32) -> Self {
        match number % 5 {
            0 => Self::Refuse,
            1 | 2 => Self::HoldBack,
            _ => Self::Respond,
        }
    }
}

fn response_to(flow: FlowId, number: u32) -> Bytes {
    payload::encode(flow.reversed(), number, 200)
}

/// Serves the requests to one transport.
#[derive(Default)]
pub(crate) struct Server {
    served: Mutex<HashSet<u32>>,
    held_back: Mutex<Vec<(Responder, Bytes)>>,
}

impl Server {
    pub(crate) fn serve(&self, world: &World, from: Id, to: Id, body: &[u8], responder: Responder) {
        // A request does not show its priority, and the response depends on none.
        let flow = FlowId { from, to, priority: PRIORITIES[0] };
        let Some(number) = payload::decode(flow, body) else {
            return world
                .violate("a request arrives whole", format!("{} bytes from {from} to {to}", body.len()));
        };
        if !self.served.lock().expect("no panic").insert(number) {
            world.violate("a request arrives once", format!("request {number} from {from} to {to}"));
        }
        let response = response_to(flow, number);
        match Treatment::of(number) {
            Treatment::Respond => responder.respond(response),
            Treatment::HoldBack => self.held_back.lock().expect("no panic").push((responder, response)),
            Treatment::Refuse => drop(responder),
        }
    }

    pub(crate) fn respond_to_held_back(&self) {
        let held_back = mem::take(&mut *self.held_back.lock().expect("no panic"));
        for (responder, response) in held_back {
            responder.respond(response);
        }
    }
}

struct Pending {
    flow: FlowId,
    number: u32,
    response: Response,
}

/// Sends the requests of all members.
#[derive(Default)]
pub(crate) struct Client {
    next_number: u32,
    pending: Vec<Pending>,
}

impl Client {
    pub(crate) fn request(&mut self, transport: &Transport, flow: FlowId, size: usize) {
        let kind = flow.priority.into();
        let flow = FlowId { priority: PRIORITIES[0], ..flow };
        let number = self.next_number;
        self.next_number += 1;
        if let Ok(response) = transport.request(flow.to, kind, payload::encode(flow, number, size), TIMEOUT) {
            self.pending.push(Pending { flow, number, response });
        }
    }

    /// Waits for the results of all requests, and checks them.
    pub(crate) fn finish(&mut self, world: &World) -> Result<(), Stalled> {
        let mut context = Context::from_waker(Waker::noop());
        for Pending { flow, number, mut response } in self.pending.drain(..) {
            let name = format!("request {number} from {} to {}", flow.from, flow.to);
            world.wait("a request gets a result", || match Pin::new(&mut response).poll(&mut context) {
                Poll::Pending => Some(name.clone()),
                Poll::Ready(result) => {
                    if !is_possible(&result, flow, number) {
                        world.violate("a request gets its own response", format!("{name}: {result:?}"));
                    }
                    world.count(if result.is_ok() { "responses" } else { "failed requests" });
                    None
                }
            })?;
        }
        Ok(())
    }
}

fn is_possible(result: &Result<Bytes, RequestError>, flow: FlowId, number: u32) -> bool {
    match result {
        Ok(response) => Treatment::of(number) != Treatment::Refuse && *response == response_to(flow, number),
        Err(error) => *error != RequestError::TooLarge,
    }
}
