//! Carries out the steps of a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use raftring::{Cores, Fault, Injection, Side, Tls};
use raftring_testkit::own_host;

use crate::application::Command;
use crate::flow::{Flow, Signal};
use crate::history::{CloseKind, History, InjectedFault, NEVER, Span, tick};
use crate::member::Member;
use crate::payload::SIZE_MIN;
use crate::plan::{FlowId, Id, Plan, Setup, Step, Stopper, ms};
use crate::proxy::{Connection, Proxy};
use crate::requests::Client;
use crate::world::{Stalled, World};

/// `Step::AwaitSender` only aims the next step, so it may give up.
const AWAIT_SENDER_MAX: Duration = ms(100);

/// While a flow settles, it gets a new message this often, because the last one may be lost.
const PROBE_INTERVAL: Duration = ms(50);

pub(crate) fn run(plan: &Plan) -> History {
    Run::start(&plan.setup, None).complete(|run| run.play(&plan.steps))
}

/// No other run has these addresses, so no other run has this directory.
fn tls_directory(addresses: &BTreeMap<Id, SocketAddr>) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("stress-{}", addresses[&1].ip()))
}

pub(crate) struct Run {
    pub(crate) world: Arc<World>,
    addresses: BTreeMap<Id, SocketAddr>,
    /// The key is the member that dials, and the member that it dials.
    proxies: BTreeMap<(Id, Id), Proxy>,
    tls: Option<Tls>,
    pub(crate) members: BTreeMap<Id, Member>,
    stopped: BTreeSet<Id>,
    /// Each pair is a member, and the peer that it has removed.
    removed: BTreeSet<(Id, Id)>,
    client: Client,
    last_settle_began: Instant,
}

impl Run {
    pub(crate) fn start(setup: &Setup, cores: Option<&Cores>) -> Self {
        let addresses: BTreeMap<_, _> =
            setup.ids().map(|id| (id, SocketAddr::from((own_host(), 2380)))).collect();
        let mut proxies = BTreeMap::new();
        if setup.has_proxies {
            for (by, peer) in setup.pairs() {
                proxies.insert((by, peer), Proxy::start(addresses[&peer], setup.proxy_buffer_bytes));
            }
        }
        let tls = setup.has_tls.then(|| {
            let hosts = addresses.values().map(|address| address.ip().to_string());
            Tls::self_signed(tls_directory(&addresses), hosts).expect("a certificate")
        });
        let mut run = Self {
            world: Arc::new(World::new(setup, cores)),
            addresses,
            proxies,
            tls,
            members: BTreeMap::new(),
            stopped: BTreeSet::new(),
            removed: BTreeSet::new(),
            client: Client::default(),
            last_settle_began: Instant::now(),
        };
        run.world.count(if setup.has_tls { "runs with TLS" } else { "runs without TLS" });
        for id in setup.ids() {
            run.start_member(id);
        }
        run
    }

    /// Calls `play`, which stops all members unless it stalls, and returns the history.
    pub(crate) fn complete(mut self, play: impl FnOnce(&mut Self) -> Result<(), Stalled>) -> History {
        if play(&mut self).is_err() {
            for member in self.members.values() {
                member.application.stop(&member.transport);
            }
        }
        if self.tls.is_some() {
            std::fs::remove_dir_all(tls_directory(&self.addresses)).expect("the run has made it");
        }
        self.world.take_history()
    }

    fn play(&mut self, steps: &[Step]) -> Result<(), Stalled> {
        self.settle()?;
        let began = tick();
        self.take_steps(steps)?;
        self.world.note("the last Settle".to_owned());
        self.settle()?;
        self.world.history().settled = Some(Span::since(began));
        for member in self.members.values() {
            member.application.server.respond_to_held_back();
        }
        self.client.finish(&self.world)?;
        self.stop_all()
    }

    pub(crate) fn stop_all(&mut self) -> Result<(), Stalled> {
        for id in self.world.setup.ids() {
            self.stop(id, Stopper::OneThread);
        }
        self.members.values().try_for_each(Member::await_end)
    }

    pub(crate) fn take_steps(&mut self, steps: &[Step]) -> Result<(), Stalled> {
        for &step in steps {
            self.world.note(format!("{step:?}"));
            self.take_step(step)?;
        }
        Ok(())
    }

    fn take_step(&mut self, step: Step) -> Result<(), Stalled> {
        match step {
            Step::Send { flow, count, size } => self.send(flow, count, size),
            Step::AwaitSender(flow) => self.await_sender(flow),
            Step::Flush(id) => self.members[&id].peers.iter().for_each(|peers| peers.flush()),
            Step::Request { flow, count, size } => {
                for _ in 0..count {
                    self.client.request(&self.members[&flow.from].transport, flow, size);
                }
            }
            Step::Respond(id) => self.members[&id].application.server.respond_to_held_back(),
            Step::Sleep(time) => thread::sleep(time),
            Step::Pause(id, time) => {
                self.members[&id].application.pause(time);
                self.members[&id].command(Command::Wake);
                self.world.count("pauses");
            }
            Step::SlowDown(id) => self.members[&id].application.slow_down(),
            Step::Congest(one, other, time) => {
                self.proxies_between(one, other).for_each(|proxy| proxy.congest(time))
            }
            Step::Blackhole(one, other) => self.proxies_between(one, other).for_each(Proxy::blackhole),
            Step::Reset(one, other) => self.reset(one, other),
            Step::Inject { by, peer, fault, side } => self.inject(by, peer, fault, side),
            Step::RemoveFaults(id) => self.remove_faults(id),
            Step::RemovePeer { by, peer } => self.remove_peer(by, peer),
            Step::AddPeer { by, peer } => self.add_removed_peer(by, peer)?,
            Step::MovePeer { by, peer } => self.move_peer(by, peer),
            Step::Stop(id, stopper) => self.stop(id, stopper),
            Step::Restart(id) => self.restart(id)?,
            Step::Settle => self.settle()?,
            Step::ExpectDelivered(id) => self.expect_delivered(id)?,
        }
        Ok(())
    }

    fn start_member(&mut self, id: Id) {
        let member = Member::start(&self.world, id, self.addresses[&id], self.tls.as_ref());
        self.members.insert(id, member);
        self.removed.retain(|&(by, _)| by != id);
        for peer in self.world.setup.ids().filter(|&peer| peer != id) {
            self.add_peer(id, peer);
        }
    }

    /// Returns the URL by which a member reaches a peer.
    pub(crate) fn url(&self, by: Id, peer: Id) -> String {
        let address = self.proxies.get(&(by, peer)).map_or(self.addresses[&peer], |proxy| proxy.address);
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    pub(crate) fn add_peer(&self, by: Id, peer: Id) {
        let member = &self.members[&by];
        member.transport.add_peer(peer, [self.url(by, peer)]).expect("the member runs");
        for flow in self.world.flows_from(by).filter(|flow| flow.id.to == peer) {
            flow.signal(Signal::PeerAdded);
        }
        member.command(Command::Wake);
    }

    fn send(&self, flow: FlowId, count: usize, size: usize) {
        self.world.flow(flow).add_to_backlog(count, size);
        self.members[&flow.from].command(Command::Wake);
    }

    fn await_sender(&self, flow: FlowId) {
        let flow = self.world.flow(flow);
        let began = Instant::now();
        while flow.has_backlog() && began.elapsed() < AWAIT_SENDER_MAX {
            // A queue can be full for a moment before the socket is.
            if flow.is_waiting() && began.elapsed() > AWAIT_SENDER_MAX / 2 {
                return;
            }
            thread::sleep(Duration::from_micros(200));
        }
    }

    fn proxies_between(&self, one: Id, other: Id) -> impl Iterator<Item = &Proxy> {
        [(one, other), (other, one)].into_iter().filter_map(|pair| self.proxies.get(&pair))
    }

    /// Returns the open connections that the other members have dialed to this one.
    pub(crate) fn connections_to(&self, id: Id) -> Vec<Arc<Connection>> {
        let proxies = self.proxies.iter().filter(|((_, peer), _)| *peer == id);
        proxies.flat_map(|(_, proxy)| proxy.connections()).collect()
    }

    fn reset(&self, one: Id, other: Id) {
        self.world.count("resets");
        if self.world.setup.has_proxies {
            self.proxies_between(one, other).for_each(Proxy::reset);
        } else {
            self.members[&one].transport.break_connections(other);
        }
    }

    fn inject(&self, by: Id, peer: Id, fault: Fault, side: Option<Side>) {
        let mut injection = Injection::new(fault).peer(peer);
        // A disconnect has no side. It only breaks connections, so its losses must be reported.
        if let Some(side) = side {
            injection = injection.side(side);
            let active = Span { began: tick(), ended: NEVER };
            self.world.history().faults.push(InjectedFault { by, peer, side, active });
        }
        self.members[&by].transport.inject(injection).expect("the fault is valid");
    }

    fn remove_faults(&self, id: Id) {
        self.members[&id].transport.mend_all();
        let now = tick();
        for fault in self.world.history().faults.iter_mut().filter(|fault| fault.by == id) {
            fault.active.ended = fault.active.ended.min(now);
        }
    }

    fn remove_peer(&mut self, by: Id, peer: Id) {
        let member = &self.members[&by];
        member.application.close(CloseKind::Removal, Some(peer), || Some(member.transport.remove_peer(peer)));
        self.removed.insert((by, peer));
    }

    fn add_removed_peer(&mut self, by: Id, peer: Id) -> Result<(), Stalled> {
        if !self.stopped.contains(&by) && self.removed.remove(&(by, peer)) {
            // The order of messages is promised only after this wait.
            self.members[&by].await_closes()?;
            self.add_peer(by, peer);
        }
        Ok(())
    }

    fn move_peer(&self, by: Id, peer: Id) {
        let Member { application, transport, .. } = &self.members[&by];
        let Some(core) = transport.core_of(peer) else { return };
        // The move fails on a machine with one CPU.
        application.close(CloseKind::Move, Some(peer), || transport.move_peer(peer, 1 - core).ok());
    }

    fn stop(&mut self, id: Id, stopper: Stopper) {
        self.stopped.insert(id);
        let member = &self.members[&id];
        let Member { application, transport, .. } = member;
        match stopper {
            Stopper::Engine if member.command(Command::Stop) => {}
            Stopper::Engine | Stopper::OneThread => application.stop(transport),
            Stopper::TwoThreads => {
                // A `Barrier` would let one thread sleep until the other has finished.
                let ready = AtomicUsize::new(0);
                let stop = || {
                    ready.fetch_add(1, SeqCst);
                    while ready.load(SeqCst) < 2 {
                        std::hint::spin_loop();
                    }
                    application.stop(transport);
                };
                thread::scope(|scope| {
                    scope.spawn(stop);
                    stop();
                });
            }
        }
    }

    fn restart(&mut self, id: Id) -> Result<(), Stalled> {
        if self.stopped.remove(&id) {
            self.members[&id].await_end()?;
            self.start_member(id);
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), Stalled> {
        self.last_settle_began = Instant::now();
        for id in self.world.setup.ids() {
            self.remove_faults(id);
            self.restart(id)?;
        }
        for (by, peer) in self.removed.clone() {
            self.add_removed_peer(by, peer)?;
        }
        self.members.values().try_for_each(Member::await_closes)?;
        self.await_new_messages()
    }

    /// Waits until each flow has delivered a new message. By the order, all earlier messages have then arrived or are lost.
    fn await_new_messages(&self) -> Result<(), Stalled> {
        let flows = self.world.flows.iter();
        let mut unsettled: Vec<(&Flow, u32)> =
            flows.map(|flow| (flow, flow.number_after_backlog())).collect();
        let mut next_probe = Instant::now();
        self.world.wait("a flow resumes after each refusal and loss", || {
            unsettled.retain(|&(flow, number)| !flow.has_delivered(number));
            if Instant::now() >= next_probe {
                next_probe = Instant::now() + PROBE_INTERVAL;
                for (flow, _) in unsettled.iter().filter(|(flow, _)| !flow.has_backlog()) {
                    self.send(flow.id, 1, SIZE_MIN);
                }
            }
            unsettled.first().map(|(flow, _)| flow.describe())
        })
    }

    fn expect_delivered(&self, id: Id) -> Result<(), Stalled> {
        let member = &self.members[&id];
        if self.stopped.contains(&id) { member.await_end() } else { member.await_closes() }?;
        let close =
            *self.world.history().closes.iter().rfind(|close| close.by == id).expect("the member has closed");
        // On a slow machine a timeout may be the cause, and then the result proves nothing.
        let took = self.last_settle_began.elapsed();
        if close.is_delivered {
            self.world.count("healthy closes");
        } else if took < self.world.setup.timeouts.safe_time() {
            self.world
                .violate("a close towards a healthy peer is confirmed", format!("{close:?} within {took:?}"));
        }
        Ok(())
    }
}
