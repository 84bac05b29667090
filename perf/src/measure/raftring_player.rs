//! raftring itself: one transport per member, placed on the cores of the plan.

use std::collections::HashSet;
use std::env;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftring::raftpb::Message;
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Placement, Raft, Signal, SnapshotStatus, Tls,
    Transport, Via,
};
use socket2::{Domain, Socket, Type};

use crate::measure::ack_only::AckOnly;
use crate::measure::ack_only::link::Listener;
use crate::measure::batch::Batch;
use crate::measure::causes::Causes;
use crate::measure::certificate::{self, Pem};
use crate::measure::follow::{Place, Stop};
use crate::measure::inbox::Inbox;
use crate::measure::load::Load;
use crate::measure::message::member_id;
use crate::measure::meter::{Meter, Writes};
use crate::measure::plan::{Host, Mode, Plan, Receive, Sending};
use crate::measure::player::Player;
use crate::measure::remote::{Remotes, Run};
use crate::measure::scratch::Scratch;
use crate::measure::{drive, raftring_follower, rtt};

/// The cluster id of every run.
pub(crate) const CLUSTER: u64 = 0xbe_ac_4e_d0;

/// The largest `Config::lane_messages_max`.
const LANE_MESSAGES_MAX: usize = 1 << 20;

/// Followers that connect at the same time. With hundreds, two busy cores would complete none within the time limit of a
/// connection.
const CONNECTING_MAX: usize = 64;

/// Time limit for these to connect, on two busy cores.
const START_MAX: Duration = Duration::from_secs(20);

/// Time limit for a transport to stop.
pub(crate) const STOP_MAX: Duration = Duration::from_secs(5);

/// Measures raftring.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raftring;

impl Player for Raftring {
    fn name(&self) -> &'static str {
        "raftring"
    }

    fn play(&self, plan: &Plan, meter: &Arc<Meter>, watch: &mut dyn FnMut()) -> Result<()> {
        let mut cluster = Cluster::start(plan, meter)?;
        cluster.connect()?;
        let load = cluster.start_load()?;
        watch();
        load.end()?;
        cluster.count_writes();
        cluster.stop()
    }

    fn follow(&self, run: &Run, place: Place) -> Result<Stop> {
        raftring_follower::start(run, place)
    }
}

/// A leader and its followers.
struct Cluster {
    plan: Plan,
    meter: Arc<Meter>,
    cores: Cores,
    /// The leader, and the followers that are in this process.
    members: Vec<Arc<Member>>,
    remotes: Remotes,
    /// The followers of `--ack-only`. Their listener keeps its port until the end.
    ack_only: Option<(AckOnly, Listener)>,
    /// What followers in other processes need for TLS.
    certificate: Option<Pem>,
    causes: Causes,
    host_threads: Vec<thread::JoinHandle<()>>,
}

/// One member: its role in the load, and its transport once it runs.
struct Member {
    number: usize,
    mode: Mode,
    receive: Receive,
    meter: Arc<Meter>,
    leader: Arc<rtt::Leader>,
    transport: OnceLock<Transport>,
    /// The queue to the application thread; `None` if the application runs on the core.
    inbox: Option<Inbox<Message>>,
    /// Followers whose hello reached the leader.
    heard: Mutex<HashSet<u64>>,
    /// Losses are ignored while the members connect, because streams may be replaced then.
    connected: AtomicBool,
}

/// The running load; it ends when the run is over.
struct Running(Vec<Receiver<()>>);

impl Cluster {
    fn start(plan: &Plan, meter: &Arc<Meter>) -> Result<Self> {
        let cores = Cores::start(&cores_config_of(plan)).context("the cores do not start")?;
        meter.note_driver(cores.driver());
        let leader = Arc::new(rtt::Leader::new(plan, meter));
        let threaded = plan.mode != Mode::Push && plan.host == Host::Thread;
        let files = if plan.tls { Some(Scratch::new(&env::temp_dir())?) } else { None };
        let remotes = Remotes::connect(&plan.remote)?;
        let hosts = remotes.hosts()?;
        let tls = files.as_ref().map(|files| certificate::make_for(files.path(), hosts)).transpose()?;
        let certificate = tls.as_ref().map(certificate::read).transpose()?;
        let here = if remotes.is_empty() && !plan.ack_only { plan.followers } else { 0 };
        let causes = Causes::default();
        let members = (0..=here).map(|number| {
            let member = Arc::new(Member {
                number,
                mode: plan.mode,
                receive: plan.receive,
                meter: Arc::clone(meter),
                leader: Arc::clone(&leader),
                transport: OnceLock::new(),
                inbox: threaded.then(Inbox::default),
                heard: Mutex::default(),
                connected: AtomicBool::new(false),
            });
            let mut config = config_of(plan, number, tls.clone());
            config.observer = causes.observer();
            let transport = Transport::start(config, &cores, Arc::clone(&member) as Arc<dyn Raft>)?;
            ensure!(member.transport.set(transport).is_ok(), "a member has one transport");
            Ok(member)
        });
        let members = members.collect::<Result<Vec<_>>>()?;
        let (plan, meter) = (plan.clone(), Arc::clone(meter));
        let host_threads = Vec::new();
        Ok(Self { plan, meter, cores, members, remotes, ack_only: None, certificate, causes, host_threads }
            .with_hosts())
    }

    /// Starts the application thread of each member that has one.
    fn with_hosts(mut self) -> Self {
        for member in self.members.iter().filter(|member| member.inbox.is_some()) {
            let member = Arc::clone(member);
            self.host_threads.push(thread::spawn(move || member.run_host()));
        }
        self
    }

    /// Connects all members and waits until hellos have arrived at the followers on the msgapp stream and at
    /// the leader on the message stream. Otherwise the only message of a round trip could be lost on a stream
    /// that is not up.
    fn connect(&mut self) -> Result<()> {
        if self.plan.ack_only {
            return self.connect_ack_only();
        }
        if !self.remotes.is_empty() {
            return self.connect_remotes();
        }
        let leader = self.members[0].transport();
        self.members[1..].chunks(CONNECTING_MAX).try_for_each(|some| self.connect_some(leader, some))?;
        for member in &self.members {
            member.connected.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    fn connect_some(&self, leader: &Transport, followers: &[Arc<Member>]) -> Result<()> {
        for follower in followers {
            follower.transport().add_peer(member_id(0), [self.url(leader)])?;
            leader.add_peer_on(
                self.plan.leaders_core(follower.number),
                member_id(follower.number),
                [self.url(follower.transport())],
            )?;
        }
        // A message without a stream would be posted, on a connection of its own.
        self.causes.wait_until("every follower is connected", START_MAX, || {
            followers.iter().all(|follower| {
                let back = follower.transport().active_since(member_id(0));
                leader.active_since(member_id(follower.number)).is_some() && back.is_some()
            })
        })?;
        self.causes.wait_until("every follower receives the leader's hello", START_MAX, || {
            let silent = || followers.iter().map(|to| to.number - 1).filter(|&to| self.meter.hellos(to) == 0);
            leader.send(silent().map(|follower| self.meter.messages.hello(follower)));
            silent().next().is_none()
        })?;
        self.causes.wait_until("the leader receives every follower's hello", START_MAX, || {
            let heard = self.members[0].heard().clone();
            let mut silent =
                followers.iter().filter(|from| !heard.contains(&member_id(from.number))).peekable();
            let are_all_heard = silent.peek().is_none();
            for follower in silent {
                follower.transport().send([self.meter.messages.hello_back(follower.number - 1)]);
            }
            are_all_heard
        })
    }

    /// Starts the followers that only ack, and waits until each has both links.
    fn connect_ack_only(&mut self) -> Result<()> {
        let leader = self.members[0].transport();
        let (mut followers, listener) = (AckOnly::new(&self.plan), Listener::new()?);
        let url = listener.url()?;
        let has_links = |&number: &usize| {
            leader
                .peer_stats(member_id(number))
                .is_some_and(|stats| stats.msgapp.is_link && stats.message.is_link)
        };
        // The backlog of one listener takes the links and the probes of all these.
        for numbers in Vec::from_iter(1..=self.plan.followers).chunks(CONNECTING_MAX / 4) {
            for &number in numbers {
                leader.add_peer_on(self.plan.leaders_core(number), member_id(number), [&url])?;
            }
            let mut accepted = Ok(());
            self.causes.wait_until("every follower has its links", START_MAX, || {
                accepted = listener.accept(&mut followers);
                accepted.is_err() || numbers.iter().all(has_links)
            })?;
            accepted?;
        }
        self.members[0].connected.store(true, Ordering::SeqCst);
        self.ack_only = Some((followers, listener));
        Ok(())
    }

    /// Starts the followers in other processes and waits until each has answered a hello, which shows that both
    /// directions work.
    fn connect_remotes(&self) -> Result<()> {
        let (plan, leader) = (&self.plan, self.members[0].transport());
        // Followers dial this port until the leader has linked them.
        let refusing = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        refusing.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into())?;
        let port = refusing.local_addr()?.as_socket().context("it has a port")?.port();
        self.remotes.start(Raftring.name(), plan, port, self.certificate.clone())?;
        self.remotes.follow_meter(&self.meter);
        let scheme = if plan.tls { "https" } else { "http" };
        for (number, address) in (1..).zip(self.remotes.addresses()?) {
            let url = format!("{scheme}://{address}");
            leader.add_peer_on(plan.leaders_core(number), member_id(number), [url])?;
        }
        self.causes.wait_until("every follower answers the leader's hello", START_MAX, || {
            let heard = self.members[0].heard().clone();
            let silent = (0..plan.followers).filter(|&follower| !heard.contains(&member_id(follower + 1)));
            leader.send(silent.map(|follower| self.meter.messages.hello(follower)));
            heard.len() == plan.followers
        })?;
        self.members[0].connected.store(true, Ordering::SeqCst);
        Ok(())
    }

    fn url(&self, transport: &Transport) -> String {
        let scheme = if self.plan.tls { "https" } else { "http" };
        transport.local_addr().map_or_else(String::new, |address| format!("{scheme}://{address}"))
    }

    fn start_load(&self) -> Result<Running> {
        let leader = self.members[0].transport().clone();
        match (self.plan.mode, self.plan.host) {
            (Mode::Rtt, Host::Thread) => {
                leader.send_ref(rtt::messages(&self.members[0].leader.start()));
                Ok(Running(Vec::new()))
            }
            (Mode::Rtt, Host::Core) => {
                let circles = Arc::clone(&self.members[0].leader);
                self.on_core(0, move || async move {
                    let _ = leader.send_ref(rtt::messages(&circles.start()));
                })
            }
            (Mode::Push | Mode::Load, Host::Thread) => {
                let (done, running) = channel();
                let mut load = Load::new(&self.plan, &self.meter).broadcasting();
                let (meter, owns) = (Arc::clone(&self.meter), self.plan.send == Sending::Owned);
                thread::spawn(move || {
                    drive::on_thread(&mut load, |batch| send(&leader, &meter, batch, owns));
                    let _ = done.send(());
                });
                Ok(Running(vec![running]))
            }
            (Mode::Push | Mode::Load, Host::Core) => {
                let whole = Load::new(&self.plan, &self.meter).broadcasting();
                let owns = self.plan.send == Sending::Owned;
                let signals = Vec::from_iter((0..self.plan.leader_cores).map(|_| Signal::new()));
                let raised = signals.clone();
                self.meter.credits.wake_with(Box::new(move || raised.iter().for_each(Signal::raise)));
                let mut running = Vec::new();
                for (core, signal) in signals.into_iter().enumerate() {
                    let mut load = whole.part_of_core(&self.plan, core);
                    let (leader, meter) = (leader.clone(), Arc::clone(&self.meter));
                    let part = self.on_core(core, move || async move {
                        let send = |batch: &Batch| send(&leader, &meter, batch, owns);
                        drive::on_core(&mut load, send, async || signal.raised().await).await;
                    });
                    running.extend(part?.0);
                }
                Ok(Running(running))
            }
        }
    }

    fn on_core<F: Future<Output = ()> + 'static>(
        &self,
        core: usize,
        make: impl FnOnce() -> F + Send + 'static,
    ) -> Result<Running> {
        let (done, running) = channel();
        let task = move || {
            let load = make();
            async move {
                load.await;
                let _ = done.send(());
            }
        };
        self.cores.spawn(core, task)?;
        Ok(Running(vec![running]))
    }

    fn count_writes(&self) {
        let leader = self.members[0].transport();
        let mut writes = Writes::default();
        for follower in 1..=self.plan.followers {
            let stats = leader.peer_stats(member_id(follower)).unwrap_or_default();
            for stream in [stats.msgapp, stats.message] {
                writes.direct += stream.direct_writes;
                writes.ring += stream.ring_writes;
            }
        }
        self.meter.note_writes(writes);
    }

    fn stop(mut self) -> Result<()> {
        let endings: Vec<_> = self.members.iter().map(|member| member.transport().stop()).collect();
        for ending in endings {
            ensure!(ending.wait(STOP_MAX), "a transport did not end within {STOP_MAX:?}");
        }
        for member in &self.members {
            member.inbox.iter().for_each(Inbox::close);
        }
        for host in self.host_threads.drain(..) {
            ensure!(host.join().is_ok(), "an application thread panicked");
        }
        self.cores.stop();
        self.ack_only.map_or(Ok(()), |(followers, _)| followers.stop())?;
        self.remotes.finish(&self.meter)
    }
}

/// An application whose raft makes each message anew allocates it, as cloning does here.
fn send(leader: &Transport, meter: &Meter, batch: &Batch, owns: bool) {
    if let Some(raft) = meter.raft() {
        return raft.send(leader).unwrap_or_else(|error| meter.fail(error));
    }
    match batch.receivers() {
        Some(followers) if owns => leader.broadcast(followers, &Vec::from(&batch[..])),
        Some(followers) => leader.broadcast(followers, batch),
        None if owns => leader.send(batch.iter().cloned()),
        None => leader.send_slice(batch),
    };
}

impl Running {
    fn end(self) -> Result<()> {
        let ended = self.0.iter().try_for_each(|running| running.recv_timeout(STOP_MAX));
        ended.context("the load did not end with the run")
    }
}

fn cores_config_of(plan: &Plan) -> CoresConfig {
    let mut config = CoresConfig::on(plan.cores.clone());
    (config.spin, config.driver) = (plan.spin, plan.driver);
    // Appends may use three quarters of it.
    let windows = window_bytes(plan).saturating_mul(2 * plan.followers);
    config.queued_bytes_max = config.queued_bytes_max.max(windows);
    config
}

fn config_of(plan: &Plan, number: usize, tls: Option<Tls>) -> Config {
    let mut config = Config::new(member_id(number), CLUSTER);
    // A remote follower that reached the leader would bypass a relay at its own address, which the baselines pass.
    if plan.remote.is_empty() {
        config.listen = Listen::Address((Ipv4Addr::LOCALHOST, 0).into());
    }
    // All members connect from one address at the same time.
    config.handshakes_per_address_max = config.handshakes_max;
    config.placement = Placement::Core(plan.core_of(number));
    (config.listen_tls, config.tls) = (plan.tls && plan.remote.is_empty(), tls);
    config.allow_plaintext = !plan.remote.is_empty();
    let window = queued_max(plan).unwrap_or(plan.window);
    config.lane_messages_max = config.lane_messages_max.max(window).min(LANE_MESSAGES_MAX);
    config.lane_bytes_max = config.lane_bytes_max.max(window_bytes(plan));
    config
}

/// Messages for one follower that the load may hand over without waiting for credit, so its queue must take them.
/// On a schedule without `--window` the default limits apply, and what exceeds them is dropped.
fn queued_max(plan: &Plan) -> Option<usize> {
    match plan.pace {
        None => Some(plan.window),
        Some(pace) if plan.is_saturated() => Some(plan.lag_max() + pace.burst),
        Some(_) => plan.proposal_window,
    }
}

/// The payload of these messages.
fn window_bytes(plan: &Plan) -> usize {
    let message = plan.entry_size * plan.entries_per_message;
    queued_max(plan).map_or(0, |window| window.saturating_mul(message))
}

impl Member {
    fn transport(&self) -> &Transport {
        self.transport.get().expect("set before members connect")
    }

    fn heard(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Processes received messages, on the core or on the application thread, and sends the responses.
    fn take(&self, messages: &[Message]) {
        match (self.number, self.mode) {
            (0, _) => {
                let begun = self.leader.process(messages);
                if !begun.is_empty() {
                    self.transport().send_ref(rtt::messages(&begun));
                }
            }
            (number, Mode::Push) => self.meter.processed(number - 1, messages),
            (number, Mode::Rtt | Mode::Load) => {
                // Responses are sent first, so that counting does not add to the latency.
                self.transport().send(rtt::answers(&self.meter, messages));
                self.meter.greeted(number - 1, messages);
            }
        }
    }

    fn run_host(&self) {
        self.inbox.iter().for_each(|inbox| inbox.consume(|messages| self.take(messages)));
    }
}

impl Raft for Member {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        // Hellos on the other stream do not show that this one works.
        if origin.via != Via::Msgapp {
            messages.retain(|message| !self.meter.messages.is_hello(message));
        }
        if self.number == 0 {
            if !self.connected.load(Ordering::Relaxed) {
                self.heard().extend(messages.iter().filter_map(|message| message.from));
            }
            messages.retain(|message| !self.meter.messages.is_hello_back(message));
        }
        match &self.inbox {
            Some(inbox) => inbox.put(messages.drain(..)),
            None => {
                self.take(messages);
                messages.clear();
            }
        }
    }

    fn process_ref(&self, origin: Origin, messages: &[Message]) -> usize {
        let looks = self.receive == Receive::Lent && self.inbox.is_none();
        // `process` checks the hellos of members that connect.
        let is_load =
            self.connected.load(Ordering::Relaxed) && (self.number == 0 || origin.via == Via::Msgapp);
        if !looks || !is_load {
            return 0;
        }
        self.take(messages);
        messages.len()
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _id: MemberId) {
        if self.connected.load(Ordering::SeqCst) && !self.meter.is_over() {
            self.meter.unreachable();
        }
    }

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::plan::{Pace, tests::push};

    #[test]
    fn queues_take_the_whole_window() {
        let limits = |plan: &Plan| {
            let config = config_of(plan, 0, None);
            [config.lane_messages_max, config.lane_bytes_max, cores_config_of(plan).queued_bytes_max]
        };
        let defaults = limits(&push());
        let large = Plan { window: 8192, entry_size: 1 << 20, entries_per_message: 1, ..push() };
        let window = 8192 << 20;
        assert_eq!(limits(&large), [8192, window, 4 * window]);
        assert_eq!(limits(&Plan { pace: Some(Pace { rate: 1, burst: 1 }), window: 1, ..large }), defaults);
    }
}
