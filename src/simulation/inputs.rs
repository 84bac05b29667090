//! Stands in for the waits of `inputs/thread.rs` and `inputs/task.rs`, around their real [`Intake`] and [`Peers`].

use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use super::{Woken, now};
use crate::config::Config;
use crate::cores::Cores;
use crate::inputs::intake::Intake;
use crate::inputs::peers::Flusher;
use crate::inputs::{Input, InputSender, Peers};
use crate::proto::stream::policy::ROUND_MAX;
use crate::requests::LinkReader;
use crate::transport::Transport;

/// Where an engine runs, which decides who flushes its messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Face {
    Thread,
    Task,
}

pub struct Inputs<T> {
    intake: Intake<T>,
    face: Face,
    links: Vec<LinkReader>,
    /// A link may have more to read without an event.
    has_more: bool,
    looked_at: Instant,
    engine: Arc<Woken>,
    /// The second task of [`Face::Task`].
    flusher: Arc<Woken>,
}

impl<T: Send + 'static> Inputs<T> {
    pub fn start(config: Config, cores: &Cores, face: Face) -> Self {
        let start = |config, application| Transport::start_valid(config, cores, application);
        let intake = Intake::start_with(config, start).expect("the settings are valid");
        let flusher = Arc::<Woken>::default();
        if face == Face::Task {
            intake.peers.flush_and_leave_to(Flusher::Task(Arc::clone(&flusher).into()));
        }
        Self {
            intake,
            face,
            links: Vec::new(),
            has_more: false,
            looked_at: now(),
            engine: Arc::default(),
            flusher,
        }
    }

    pub fn peers(&self) -> Peers {
        self.intake.peers.clone()
    }

    pub fn sender(&self) -> InputSender<T> {
        self.intake.sender()
    }

    pub fn try_receive(&mut self) -> Option<Input<T>> {
        if !self.intake.has_ready() || now() >= self.looked_at + ROUND_MAX {
            self.looked_at = now();
            self.intake.take_mail(|link| self.links.push(link));
            self.has_more = false;
            self.links.retain_mut(|link| {
                let read = self.intake.read(link);
                self.has_more |= read.as_ref().is_ok_and(|has_more| *has_more);
                read.is_ok()
            });
        }
        self.intake.next()
    }

    /// The input has drained. Returns false if there may be more already. In any case [`Inputs::end_wait`] follows.
    pub fn begin_wait(&self) -> bool {
        if self.face == Face::Thread {
            self.intake.peers.flush_and_leave_to(Flusher::Sender);
        }
        !self.has_more && self.intake.begin_wait(&Waker::from(Arc::clone(&self.engine)))
    }

    pub fn end_wait(&self) {
        self.engine.take();
        self.intake.end_wait();
        if self.face == Face::Thread {
            self.intake.peers.leave_to_engine();
        }
    }

    /// The number of links that the engine reads itself.
    pub const fn leases(&self) -> usize {
        self.links.len()
    }

    pub fn is_woken(&self) -> bool {
        self.engine.is_set()
    }

    pub fn is_flusher_woken(&self) -> bool {
        self.flusher.is_set()
    }

    /// The engine awaits something, so a runtime can run its other tasks.
    pub fn yield_now(&self) {
        if self.flusher.take() {
            self.intake.peers.flush_and_leave_to(Flusher::Task(Arc::clone(&self.flusher).into()));
        }
    }
}
