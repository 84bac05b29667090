//! What a thread and a task have in common: the input that is ready, in its order. Nothing here waits.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;

use super::mail::{Item, Mail};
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
    ready: VecDeque<Input<T>>,
    /// The list that is exchanged for that of the mail.
    spare: Vec<Item<T>>,
    has_stopped: bool,
}

impl<T: Send + 'static> Intake<T> {
    /// Starts a transport with a core of its own. That core seldom has work, so it does not poll.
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
        Ok(Self { mail, peers, ready: VecDeque::new(), spare: Vec::new(), has_stopped: false })
    }
}

impl<T> Intake<T> {
    pub(crate) fn sender(&self) -> InputSender<T> {
        InputSender(Arc::clone(&self.mail))
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty() || self.has_stopped
    }

    #[inline]
    pub(crate) fn next(&mut self) -> Option<Input<T>> {
        self.ready.pop_front().or_else(|| self.has_stopped.then_some(Input::Stopped))
    }

    /// Makes the mail ready, and passes each new lease to `register`. Call this only when no input is ready, which bounds the
    /// memory.
    pub(crate) fn take_mail(&mut self, mut register: impl FnMut(LinkReader)) {
        self.ready.shrink_to(SPARE_INPUTS_MAX);
        let refused = self.mail.take(&mut self.spare);
        for item in self.spare.drain(..) {
            match item {
                Item::Input(Input::Stopped) => self.has_stopped = true,
                Item::Input(input) => self.ready.push_back(input),
                Item::Lease(link) => register(link),
            }
        }
        self.spare.shrink_to(SPARE_INPUTS_MAX);
        for id in refused {
            self.peers.transport().offer_again(id);
        }
    }

    /// Reads a link once. Returns true if it may have more. After an error the caller drops the link.
    pub(crate) fn read(&mut self, link: &mut LinkReader) -> io::Result<bool> {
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
        self.ready.clear();
        self.mail.close();
        self.peers.flush();
        self.peers.transport().stop();
    }
}

struct FromPeer<'a, T> {
    from: MemberId,
    ready: &'a mut VecDeque<Input<T>>,
}

impl<T> TakesInput for FromPeer<'_, T> {
    fn take_request(&mut self, body: Bytes, responder: Responder) {
        self.ready.push_back(Input::Request { from: self.from, body, responder });
    }

    fn take_bytes(&mut self, priority: Priority, bytes: &mut Bytes) -> bool {
        self.ready.push_back(Input::Message { from: self.from, priority, bytes: std::mem::take(bytes) });
        true
    }
}
