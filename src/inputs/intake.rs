//! What a thread and a task have in common: the input that is ready, in its order. Nothing here waits.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;

use super::mail::{CLASSES, Class, Losses, Mail};
use super::{Input, InputSender, Peers};
use crate::config::Config;
use crate::cores::{Cores, CoresConfig};
use crate::error::{ConfigError, StartError};
use crate::id::MemberId;
use crate::raftpb::Priority;
use crate::requests::{LinkReader, Responder, TakesInput};
use crate::sync::Spin;
use crate::transport::{Application, Transport};

/// An empty list keeps room for this many inputs.
const SPARE_INPUTS_MAX: usize = 1 << 14;

pub(crate) struct Intake<T> {
    mail: Arc<Mail<T>>,
    pub(crate) peers: Peers,
    /// By [`Class`].
    ready: [VecDeque<Input<T>>; CLASSES],
    /// The report of each `Loss` that is ready.
    losses: Losses,
    /// The class of the last input.
    turn: usize,
    /// The classes that had no ready input when the current look began.
    is_wanted: [bool; CLASSES],
    has_stopped: bool,
}

impl<T: Send + 'static> Intake<T> {
    /// Starts a transport with its own core. That core seldom has work, so it does not poll.
    pub(super) fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, |config, application| {
            let mut settings = CoresConfig::unpinned(1);
            settings.spin = Spin::Never;
            Transport::start_valid(config, &Cores::start(&settings)?, application)
        })
    }

    /// `start` makes the transport.
    pub(crate) fn start_with(
        mut config: Config,
        start: impl FnOnce(Config, Application) -> Result<Transport, StartError>,
    ) -> Result<Self, StartError> {
        config.validate_for_engine()?;
        let unset = |setting, advice: &str| Err(ConfigError { setting, advice: advice.to_owned() }.into());
        if config.requests.is_some() {
            return unset("requests", "requests arrive as `Input::Request`: leave this unset");
        }
        if config.link_runtime.is_some() {
            return unset("link_runtime", "the engine reads its links in `receive`: leave this unset");
        }
        let mail = Arc::new(Mail::new());
        config.requests = Some(Arc::clone(&mail) as _);
        config.link_runtime = Some(Arc::clone(&mail) as _);
        let transport = start(config, Application::ReadingEngine(Arc::clone(&mail) as _))?;
        let peers = Peers::new(transport);
        Ok(Self {
            mail,
            peers,
            ready: Default::default(),
            losses: Losses::default(),
            turn: 0,
            is_wanted: [true; CLASSES],
            has_stopped: false,
        })
    }
}

impl<T> Intake<T> {
    pub(crate) fn sender(&self) -> InputSender<T> {
        InputSender(Arc::clone(&self.mail))
    }

    pub(crate) fn has_ready(&self) -> bool {
        self.ready.iter().any(|list| !list.is_empty()) || self.has_stopped
    }

    /// Takes from one class until that is empty, or until the next look.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Input<T>> {
        for _ in 0..CLASSES {
            if let Some(input) = self.ready[self.turn].pop_front() {
                if let Input::Loss { peer, priority } = input {
                    self.mark_taken(peer, priority);
                }
                return Some(input);
            }
            self.turn = (self.turn + 1) % CLASSES;
        }
        self.has_stopped.then_some(Input::Stopped)
    }

    #[cold]
    fn mark_taken(&mut self, peer: MemberId, priority: Priority) {
        self.losses.remove(&(peer, priority)).expect("each `Loss` has a report").mark_taken();
    }

    /// Begins to look for input: takes the mail, and passes each new lease to `register`. Only the classes without ready input get
    /// more, which bounds the memory.
    pub(crate) fn take_mail(&mut self, register: impl FnMut(LinkReader)) {
        if self.has_stopped {
            return;
        }
        self.turn = (self.turn + 1) % CLASSES;
        self.is_wanted = self.ready.each_ref().map(VecDeque::is_empty);
        for list in self.ready.iter_mut().filter(|list| list.is_empty()) {
            list.shrink_to(SPARE_INPUTS_MAX);
        }
        let taken = self.mail.take(&mut self.ready, &mut self.losses);
        self.has_stopped = taken.is_stopped;
        taken.leases.into_iter().for_each(register);
        for id in taken.refused {
            self.peers.transport().offer_again(id);
        }
    }

    /// Reads a link once, if its class is wanted. Returns true if it may have more. After an error the caller drops the link.
    pub(crate) fn read(&mut self, link: &mut LinkReader) -> io::Result<bool> {
        if !self.is_wanted[Class::from(link.priority()) as usize] {
            return Ok(true);
        }
        link.read_input(&mut FromPeer { from: link.peer(), ready: &mut self.ready })
    }

    /// Lets the next mail wake the engine. Returns false if there is some already.
    pub(crate) fn begin_wait(&self, waker: &Waker) -> bool {
        self.mail.begin_wait(waker)
    }

    pub(crate) fn end_wait(&self) {
        self.mail.end_wait();
    }
}

impl<T> Drop for Intake<T> {
    fn drop(&mut self) {
        self.ready = Default::default();
        self.mail.close();
        self.peers.flush();
        self.peers.transport().stop();
    }
}

struct FromPeer<'a, T> {
    from: MemberId,
    ready: &'a mut [VecDeque<Input<T>>; CLASSES],
}

impl<T> TakesInput for FromPeer<'_, T> {
    fn take_request(&mut self, body: Bytes, responder: Responder) {
        self.ready[Class::Urgent as usize].push_back(Input::Request { from: self.from, body, responder });
    }

    fn take_bytes(&mut self, priority: Priority, bytes: &mut Bytes) -> bool {
        let message = Input::Message { from: self.from, priority, bytes: std::mem::take(bytes) };
        self.ready[Class::from(priority) as usize].push_back(message);
        true
    }
}
