//! Admits one process of a peer at a time, by the rules of [`Processes`]. Links, streams, posts and snapshots all pass here.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use super::Peer;
use super::context::PeerContext;
use crate::data_path::send::stream::StreamSender;
use crate::event::Event;
use crate::net::answer::Answer;
use crate::net::conn::SocketHandle;
use crate::proto::fault::Side;
use crate::proto::handshake::start::write_start_probe;
use crate::proto::link::processes::{Address, Claim, Connectivity, Processes, Verdict};
use crate::proto::peer_url::PeerUrl;
use crate::rules::Rule;
use crate::runtime::clock;

pub(crate) struct Gate {
    peer: Rc<PeerContext>,
    /// A claim has arrived since the last probe began.
    needs_probe: Cell<bool>,
    is_probing: Cell<bool>,
    socket: Cell<Option<Rc<SocketHandle>>>,
}

impl Gate {
    pub(super) fn new(peer: &Rc<PeerContext>) -> Rc<Self> {
        Rc::new(Self {
            peer: Rc::clone(peer),
            needs_probe: Cell::new(false),
            is_probing: Cell::new(false),
            socket: Cell::default(),
        })
    }

    /// Judges a process that has connected to this member. Any but the current one waits for a probe of the peer's URL.
    pub(crate) async fn admit(self: &Rc<Self>, claim: &Claim) -> Verdict {
        let peer = &self.peer;
        let connectivity = self.connectivity();
        let waits_until = || peer.shared.processes.lock().waits_until(claim, connectivity);
        let mut deadline = waits_until();
        if deadline.is_some() {
            self.request_probe();
        }
        while let Some(until) = deadline {
            let is_over = || peer.is_stopping() || waits_until().is_none();
            peer.waits.unless(is_over, peer.transport.core.sleep_until(until)).await;
            // The claim's probe may have waited for that of another claim, whose refusal lengthens the wait.
            deadline = waits_until().filter(|later| *later > until && Rule::RefusalLengthensWait.holds());
        }
        let connectivity = self.connectivity();
        self.update(|processes| processes.judge(claim, connectivity, clock::now()))
    }

    /// Admits the process that has answered a dial or a probe. Returns false if the answer is outdated.
    pub(super) fn admit_answer(&self, start: u64, address: &Address, asked_at: Instant) -> bool {
        self.update(|processes| processes.handle_answer(start, address, asked_at, clock::now()))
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

    /// Aborts the probe, because the peer is stopped.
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
            let answer = peer.transport.core.guarded(Box::pin(self.ask_urls())).await.flatten();
            if answer.is_none_or(|(start, address)| self.admit_answer(start, &address, asked_at)) {
                peer.shared.processes.lock().handle_probe_end(asked_at);
            } else {
                self.needs_probe.set(true);
            }
            peer.waits.recheck();
        }
        self.is_probing.set(false);
    }

    /// Returns the first process that answers, beginning with the URL that is dialled.
    async fn ask_urls(&self) -> Option<(u64, Address)> {
        let dialled = self.peer.url();
        let mut urls = self.peer.shared.picker.lock().urls().as_slice().to_vec();
        urls.sort_by_key(|url| *url != dialled);
        for url in urls {
            let answer = self.ask(url).await;
            self.socket.set(None);
            if answer.is_some() {
                return answer;
            }
        }
        None
    }

    async fn ask(&self, url: PeerUrl) -> Option<(u64, Address)> {
        let peer = &self.peer;
        let transport = &peer.transport.shared;
        let is_stopping = || peer.is_stopping();
        let keep = |socket| self.socket.set(Some(socket));
        let connected =
            peer.connect(Side::Receiving, &url, transport.config.dial_timeout, &is_stopping, &keep);
        let (mut conn, deadline) = connected.await.ok()?;
        let _guard = peer.transport.deadlines.watch(conn.socket(), deadline);
        let mut request = Vec::with_capacity(256);
        write_start_probe(&mut request, &transport.own.load_full(), peer.shared.id, &url);
        conn.write_all(request).await.ok()?;
        let start = Answer::read(&mut conn).await.ok()?.start()?;
        Some((start, Address { remote: conn.remote, url: Some(url) }))
    }
}
