//! What a thread and a task have in common: the input that is ready, in its order. Nothing here waits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::links::Links;
use super::queue::{CATEGORIES, Category, InputQueue, Losses};
use super::{Input, InputSender, Peers};
use crate::config::Config;
use crate::cores::{Cores, CoresConfig};
use crate::data_path::receive::application::Application;
use crate::data_path::receive::half::{Progress, TakesInput};
use crate::error::{ConfigError, StartError};
use crate::id::MemberId;
use crate::proto::stream::policy::ROUND_MAX;
use crate::raftpb::Priority;
use crate::requests::Responder;
use crate::runtime::clock;
use crate::sync::Spin;
use crate::transport::Transport;

/// An empty list keeps room for this many inputs.
const SPARE_INPUTS_MAX: usize = 1 << 14;

/// A call that does not wait reads each link at most so often, which is enough for a full socket buffer.
const REFILLS_MAX: usize = 64;

pub(crate) struct ReadyInputs<T> {
    queue: Arc<InputQueue<T>>,
    pub(crate) peers: Peers,
    /// By [`Category`].
    lists: [VecDeque<Input<T>>; CATEGORIES],
    /// The report of each `Loss` that is ready.
    losses: Losses,
    /// The category of the last input.
    turn: usize,
    pub(super) links: Links,
    /// An engine that always has input writes its streams and reads its links at this time.
    round_ends: Instant,
    has_stopped: bool,
}

impl<T: Send + 'static> ReadyInputs<T> {
    /// Starts a transport with its own core. That core seldom has work, so it does not poll.
    pub(super) fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, |mut config, application| {
            let mut settings = CoresConfig::unpinned(1);
            settings.snapshot_bytes_per_second_max = config.file_bytes_per_second_max.take();
            settings.spin = Spin::Never;
            Transport::start_valid(config, &Cores::start(&settings)?, application)
        })
    }

    /// `start` makes the transport.
    pub(crate) fn start_with(
        config: Config,
        start: impl FnOnce(Config, Application) -> Result<Transport, StartError>,
    ) -> Result<Self, StartError> {
        config.validate_for_engine()?;
        let unset = |setting, advice: &str| Err(ConfigError { setting, advice: advice.to_owned() }.into());
        if config.requests.is_some() {
            return unset("requests", "requests arrive as `Input::Request`: leave this unset");
        }
        if config.link_runtime.is_some() {
            return unset("link_runtime", "the engine reads its links in `recv`: leave this unset");
        }
        let queue = Arc::new(InputQueue::new());
        let links = Links::new().map_err(StartError::System)?;
        let transport = start(config, Application::ReadingEngine(Arc::clone(&queue) as _))?;
        let peers = Peers::new(transport, Arc::clone(&queue.presence));
        Ok(Self {
            queue,
            peers,
            lists: Default::default(),
            losses: Losses::default(),
            turn: 0,
            links,
            round_ends: clock::now(),
            has_stopped: false,
        })
    }
}

impl<T> ReadyInputs<T> {
    pub(crate) fn sender(&self) -> InputSender<T> {
        InputSender(Arc::clone(&self.queue))
    }

    #[inline]
    pub(crate) fn has_ready(&mut self) -> bool {
        if matches!(self.lists[Category::Urgent as usize].front(), Some(Input::Unknown { .. })) {
            self.discard_outdated();
        }
        self.lists.iter().any(|list| !list.is_empty()) || self.has_stopped
    }

    /// A member may have been added or removed since its dial. An engine that admits each unknown member would undo that.
    #[cold]
    fn discard_outdated(&mut self) {
        let transport = &self.peers.transport().shared;
        let urgent = &mut self.lists[Category::Urgent as usize];
        while let Some(&Input::Unknown { member, .. }) = urgent.front()
            && (transport.is_id_removed(member) || transport.peer(member).is_some())
        {
            urgent.pop_front();
        }
    }

    /// Takes from one category until that is empty, or until the next refill.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<Input<T>> {
        if self.lists[self.turn].is_empty() {
            let mut later = (1..CATEGORIES).map(|step| (self.turn + step) % CATEGORIES);
            self.turn = later.find(|category| !self.lists[*category].is_empty())?;
        }
        if let Some(&Input::Loss { peer, priority }) = self.lists[self.turn].front() {
            self.mark_taken(peer, priority);
        }
        self.lists[self.turn].pop_front()
    }

    /// Also finds what has only just arrived.
    pub(super) fn try_next(&mut self) -> Result<Input<T>, TryRecvError> {
        if !self.has_ready() {
            let now = clock::now();
            self.links.poll(Duration::ZERO);
            for _ in 0..REFILLS_MAX {
                self.refill(now);
                if self.has_ready() || !self.links.has_readable() {
                    break;
                }
            }
        }
        self.next().ok_or(if self.has_stopped { TryRecvError::Disconnected } else { TryRecvError::Empty })
    }

    #[cold]
    fn mark_taken(&mut self, peer: MemberId, priority: Priority) {
        self.losses.remove(&(peer, priority)).expect("each `Loss` has a report").mark_taken();
    }

    #[inline]
    pub(super) fn is_round_over(&self, now: Instant) -> bool {
        now >= self.round_ends
    }

    #[inline]
    pub(super) fn begin_round(&mut self, now: Instant) {
        self.round_ends = now + ROUND_MAX;
    }

    /// Empties the input queue, and reads each readable link once. Only the categories without ready input get more, which bounds the memory.
    #[inline]
    pub(super) fn refill(&mut self, now: Instant) {
        let has_queued = self.queue.presence.check_queue();
        self.turn = if self.has_ready() { (self.turn + 1) % CATEGORIES } else { Category::Urgent as usize };
        if (has_queued || self.links.has_readable()) && !self.has_stopped {
            self.fill(now, has_queued);
        }
    }

    /// What the core has read from a link is in the input queue, and so precedes what the engine reads there afterwards.
    fn fill(&mut self, now: Instant, has_queued: bool) {
        let is_wanted =
            [Category::Urgent, Category::Bulk].map(|category| self.lists[category as usize].is_empty());
        if has_queued {
            self.take_queued();
        }
        self.links.read(|half| {
            let priority = Priority::from(half.kind);
            let category = Category::from(priority) as usize;
            if !is_wanted[category] {
                return Progress::More;
            }
            let ready = &mut self.lists[category];
            trim(ready);
            half.read(now, &mut FromPeer { from: half.peer.id, priority, ready })
        });
    }

    #[inline(never)]
    fn take_queued(&mut self) {
        self.lists.iter_mut().for_each(trim);
        let taken = self.queue.take(&mut self.lists, &mut self.losses);
        self.has_stopped = taken.is_stopped;
        for link in taken.links.iter().filter_map(|link| link.upgrade()) {
            self.links.add(&link);
        }
        for id in taken.refused {
            self.peers.transport().offer_again(id);
        }
    }

    pub(crate) fn set_waker(&self, waker: Waker) {
        self.queue.set_waker(waker);
    }

    /// Lets the next queued input wake the engine. Returns false if there is some already, or a link may have more.
    #[inline]
    pub(super) fn begin_wait(&self) -> bool {
        !self.links.has_readable() && self.queue.presence.begin_wait()
    }

    /// The engine has stopped waiting. This saves other threads a needless wake-up.
    #[inline]
    pub(super) fn end_wait(&self) {
        self.queue.presence.end_wait();
    }
}

#[inline]
fn trim<T>(list: &mut VecDeque<T>) {
    if list.capacity() > SPARE_INPUTS_MAX && list.is_empty() {
        list.shrink_to(SPARE_INPUTS_MAX);
    }
}

impl<T> Drop for ReadyInputs<T> {
    fn drop(&mut self) {
        self.lists = Default::default();
        self.queue.close();
        self.peers.flush();
        self.peers.transport().stop();
    }
}

struct FromPeer<'a, T> {
    from: MemberId,
    priority: Priority,
    ready: &'a mut VecDeque<Input<T>>,
}

impl<T> TakesInput for FromPeer<'_, T> {
    fn take_request(&mut self, body: Bytes, responder: Responder) {
        self.ready.push_back(Input::Request { from: self.from, body, responder });
    }

    #[inline]
    fn take_bytes(&mut self, messages: &mut Vec<Bytes>) {
        for bytes in messages.drain(..) {
            self.ready.push_back(Input::Message { from: self.from, priority: self.priority, bytes });
        }
    }
}
