//! Admits one process of a peer at a time, by the rules of [`Processes`]. Links, streams, posts and snapshots all pass here.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use super::Peer;
use super::context::PeerContext;
use crate::data_path::send::stream::StreamSender;
use crate::event::Event;
use crate::net::answer::Answer;
use crate::net::conn::SocketHandle;
use crate::net::connect::{DialTime, Stop, resolve};
use crate::proto::fault::Side;
use crate::proto::handshake::start::write_start_probe;
use crate::proto::link::processes::{
    Address, Answered, Claim, Connectivity, FIRST_PROBE_TIME_MAX, ProbeStep, Processes, Verdict,
};
use crate::proto::peer_url::PeerUrl;
use crate::runtime::clock;

/// After the end of a wait the core looks at its sockets once more, because it may not have run meanwhile.
const LAST_LOOK: Duration = Duration::from_millis(1);

pub(crate) struct Gate {
    peer: Rc<PeerContext>,
    /// A claim has arrived since the last probe began.
    needs_probe: Cell<bool>,
    is_probing: Cell<bool>,
    /// The peer's URLs have changed since the last probe began.
    is_outdated: Cell<bool>,
    step: Cell<ProbeStep>,
    socket: Cell<Option<Rc<SocketHandle>>>,
}

impl Gate {
    pub(super) fn new(peer: &Rc<PeerContext>) -> Rc<Self> {
        Rc::new(Self {
            peer: Rc::clone(peer),
            needs_probe: Cell::new(false),
            is_probing: Cell::new(false),
            is_outdated: Cell::new(false),
            step: Cell::default(),
            socket: Cell::default(),
        })
    }

    /// Judges a process that has connected to this member. Any but the current one waits for a probe of the peer's URL.
    pub(crate) async fn admit(self: &Rc<Self>, claim: &Claim) -> Verdict {
        let peer = &self.peer;
        let waits_until = || peer.shared.processes.lock().waits_until(claim, self.connectivity());
        if waits_until().is_some() {
            self.request_probe();
        }
        while let Some(until) = waits_until().filter(|_| !peer.is_stopping()) {
            let now = clock::now();
            let has_changed = || peer.is_stopping() || waits_until() != Some(until);
            let sleep = peer.transport.core.sleep_until(until.max(now + LAST_LOOK));
            if peer.waits.unless(has_changed, sleep).await.is_some() && now >= until {
                break;
            }
        }
        let connectivity = self.connectivity();
        let verdict = self.update(|processes| processes.judge(claim, connectivity, clock::now()));
        if verdict == Verdict::Admitted {
            self.prefer_source(claim.address.remote);
        }
        verdict
    }

    /// If a name of the peer has the address from which the member connects, the next dial begins there.
    fn prefer_source(&self, source: SocketAddr) {
        let urls = self.peer.shared.picker.lock().urls().clone();
        let resolver = self.peer.transport.cores.resolver();
        let named = urls.as_slice().iter().filter(|url| resolver.was_at(url.host(), source.ip()));
        for port in named.filter_map(PeerUrl::port) {
            let address = SocketAddr::new(source.ip().to_canonical(), port);
            resolver.turns(Some(self.peer.shared.id)).lock().handle_answer(address);
        }
    }

    /// Admits the process that has answered a dial or a probe. Returns false if the answer is outdated.
    pub(super) fn admit_answer(&self, start: u64, answered: &Answered) -> bool {
        self.update(|processes| processes.handle_answer(start, answered, clock::now()))
    }

    /// Replaces a probe of the former URLs.
    pub(super) fn note_new_urls(&self) {
        self.is_outdated.set(true);
        self.stop();
    }

    /// Reports the process at this address as refused, unless that was done recently.
    pub(crate) fn report_duplicate(&self, refused: &Address) {
        let mut processes = self.peer.shared.processes.lock();
        let Some(first) = processes.current_address().map(Address::to_string) else { return };
        if !processes.poll_report(clock::now()) {
            return;
        }
        drop(processes);
        let peer = self.peer.shared.id;
        let second = refused.to_string();
        if let Some(engine) = self.peer.transport.shared.application.reading_engine() {
            engine.report_duplicate(peer, &first, &second);
        }
        self.peer.transport.emit(&Event::DuplicateId { peer, first, second });
    }

    /// Aborts the probe.
    pub(super) fn stop(&self) {
        self.socket.take().inspect(|socket| socket.shutdown());
    }

    /// Calls `change`, and disconnects the current process if that has displaced it.
    fn update<T>(&self, change: impl FnOnce(&mut Processes) -> T) -> T {
        let mut processes = self.peer.shared.processes.lock();
        let before = processes.current();
        let result = change(&mut processes);
        let after = processes.current();
        drop(processes);
        if after != before {
            self.peer.waits.recheck();
            let is_displaced = before.is_some() && !self.peer.is_stopping();
            let peer = Peer::on(&self.peer.transport.core, &self.peer.shared).filter(|_| is_displaced);
            peer.inspect(|peer| peer.disconnect_former_process());
        }
        result
    }

    fn connectivity(&self) -> Connectivity {
        Connectivity {
            is_connected: self.peer.shared.senders.iter().any(StreamSender::is_up),
            round_trip: self.peer.usual_round_trip(),
            probe: self.step.get(),
        }
    }

    /// One probe runs at a time. Its answer may be older than a claim that arrives meanwhile, so another one follows.
    fn request_probe(self: &Rc<Self>) {
        self.needs_probe.set(true);
        if !self.peer.is_stopping() && !self.is_probing.replace(true) {
            self.peer.spawn("probe of a process", Rc::clone(self).run_probes());
        }
    }

    async fn run_probes(self: Rc<Self>) {
        let peer = &self.peer;
        while self.needs_probe.take() && !peer.is_stopping() {
            let asked_at = clock::now();
            self.is_outdated.set(false);
            let answer = peer.transport.core.guarded(Box::pin(self.ask_urls())).await.flatten();
            let is_valid = |(start, answered)| self.admit_answer(start, &answered);
            if answer.map_or_else(|| !self.is_outdated.get(), is_valid) {
                peer.shared.processes.lock().handle_probe_end(asked_at);
            } else {
                self.needs_probe.set(true);
            }
            self.enter(ProbeStep::Preparing);
        }
        self.is_probing.set(false);
    }

    fn enter(&self, step: ProbeStep) {
        self.step.set(step);
        self.peer.waits.recheck();
    }

    fn is_probe_over(&self) -> bool {
        self.peer.is_stopping() || self.is_outdated.get()
    }

    /// Returns the first process that answers, beginning with the URL that is dialled.
    async fn ask_urls(&self) -> Option<(u64, Answered)> {
        let dialled = self.peer.url();
        let mut urls = self.peer.shared.picker.lock().urls().as_slice().to_vec();
        urls.sort_by_key(|url| *url != dialled);
        for url in urls {
            if let Some(answer) = self.ask_addresses(&url).await {
                return Some(answer);
            }
        }
        None
    }

    /// Asks each address of a URL that accepts a connection, until the member answers.
    async fn ask_addresses(&self, url: &PeerUrl) -> Option<(u64, Answered)> {
        self.look_up(url).await?;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let answer = self.ask(url).await;
            let turn = self.socket.take().and_then(|socket| socket.turn.get());
            if answer.is_some() || turn.is_none_or(|turn| attempts >= turn.choices) {
                return answer;
            }
        }
    }

    /// Waits for a new lookup, unless the last one has found the current process. So a slow name server delays no fail-over.
    async fn look_up(&self, url: &PeerUrl) -> Option<()> {
        let peer = &self.peer;
        let network = peer.transport.network();
        let current = peer.shared.processes.lock().current_address().map(|address| address.remote.ip());
        if current.is_some_and(|address| network.resolver.was_at(url.host(), address)) {
            // The next probe gets the result.
            drop(network.resolver.request(url.host()));
            return Some(());
        }
        self.enter(ProbeStep::Preparing);
        let stop = Stop { waits: &peer.waits, is_stopping: &|| self.is_probe_over(), keep: &|_| () };
        resolve(&network, &stop, url, FIRST_PROBE_TIME_MAX).await.ok().map(drop)
    }

    async fn ask(&self, url: &PeerUrl) -> Option<(u64, Answered)> {
        let peer = &self.peer;
        let transport = &peer.transport.shared;
        let is_over = || self.is_probe_over();
        let keep = |socket| {
            self.socket.set(Some(socket));
            self.enter(ProbeStep::Open(clock::now()));
        };
        let asked_at = clock::now();
        self.enter(ProbeStep::Connecting(asked_at));
        let time = DialTime { awaits_lookup: false, ..transport.config.dial_timeout.into() };
        let (mut conn, deadline) = peer.connect(Side::Receiving, url, time, &is_over, &keep).await.ok()?;
        let _guard = peer.transport.deadlines.watch(conn.socket(), deadline);
        let mut request = Vec::with_capacity(256);
        write_start_probe(&mut request, &transport.own.load_full(), peer.shared.id, url);
        conn.write_all(request).await.ok()?;
        let start = Answer::read(&mut conn).await.ok()?.start()?;
        conn.pass_trial();
        let address = Address { remote: conn.remote, url: Some(url.clone()) };
        Some((start, Answered { address, asked_at, took: clock::now() - asked_at }))
    }
}
