//! The followers of raftring in a process without the leader.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result, ensure};
use raftring::raftpb::Message;
use raftring::{
    Config, Cores, CoresConfig, Listen, MemberId, Origin, Placement, Raft, SnapshotStatus, Transport, Via,
};

use crate::measure::certificate;
use crate::measure::follow::{Place, Stop};
use crate::measure::inbox::Inbox;
use crate::measure::message::{Messages, member_id};
use crate::measure::plan::{Host, Receive};
use crate::measure::raftring_player::{CLUSTER, STOP_MAX};
use crate::measure::remote::Run;
use crate::measure::scratch::Scratch;

/// The followers of a run, with one transport each.
struct Running {
    cores: Cores,
    followers: Vec<Arc<Follower>>,
    applications: Vec<JoinHandle<()>>,
}

pub(super) fn start(run: &Run, place: Place) -> Result<Stop> {
    let mut config = CoresConfig::on(place.cores.clone());
    (config.spin, config.driver) = (place.spin, place.driver);
    let cores = Cores::start(&config).context("the cores do not start")?;
    let mut running = Running { cores, followers: Vec::new(), applications: Vec::new() };
    match running.start_followers(run, place) {
        Ok(()) => Ok(Box::new(|| running.stop())),
        Err(error) => running.stop().and(Err(error)),
    }
}

impl Running {
    fn start_followers(&mut self, run: &Run, place: Place) -> Result<()> {
        // A transport has read the files when it has started.
        let files = Scratch::new(&std::env::temp_dir())?;
        let tls = run.certificate.as_ref().map(|pem| certificate::save(files.path(), pem)).transpose()?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", SocketAddr::new(place.leader, run.port));
        for (at, listener) in place.listeners.into_iter().enumerate() {
            let mut config = Config::new(member_id(run.number + at), CLUSTER);
            config.listen = Listen::Listener(listener);
            config.placement = Placement::Core(at % place.cores.len());
            config.tls = tls.clone();
            config.allow_plaintext = tls.is_none();
            let follower = Arc::new(Follower {
                lends: run.receive == Receive::Lent && run.host == Host::Core,
                messages: Messages::of(0, run.entries_per_message),
                transport: OnceLock::new(),
                inbox: (run.host == Host::Thread).then(Inbox::default),
                received: AtomicU64::new(0),
            });
            let transport = Transport::start(config, &self.cores, Arc::clone(&follower) as Arc<dyn Raft>)?;
            ensure!(follower.transport.set(transport.clone()).is_ok(), "a follower has one transport");
            self.followers.push(Arc::clone(&follower));
            if follower.inbox.is_some() {
                self.applications.push(thread::spawn(move || follower.run_application()));
            }
            transport.add_peer(member_id(0), [&url])?;
        }
        Ok(())
    }

    fn stop(self) -> Result<u64> {
        let transports = self.followers.iter().filter_map(|follower| follower.transport.get());
        let endings = Vec::from_iter(transports.map(Transport::stop));
        let are_stopped = endings.iter().all(|ending| ending.wait(STOP_MAX));
        self.followers.iter().flat_map(|follower| &follower.inbox).for_each(Inbox::close);
        let are_joined = self.applications.into_iter().all(|thread| thread.join().is_ok());
        self.cores.stop();
        ensure!(
            are_stopped && are_joined,
            "a transport did not end within {STOP_MAX:?}, or its application panicked"
        );
        Ok(self.followers.iter().map(|follower| follower.received.load(Ordering::Relaxed)).sum())
    }
}

/// Answers a leader.
struct Follower {
    /// Messages are read in place.
    lends: bool,
    messages: Messages,
    transport: OnceLock<Transport>,
    /// The queue to the application thread; `None` if the application runs on the core.
    inbox: Option<Inbox<Message>>,
    received: AtomicU64,
}

impl Follower {
    fn take(&self, messages: &[Message]) {
        if let Some(transport) = self.transport.get() {
            transport.send(self.messages.answers(messages));
        }
        self.received.fetch_add(messages.len() as u64, Ordering::Relaxed);
    }

    fn run_application(&self) {
        self.inbox.iter().for_each(|inbox| inbox.consume(|messages| self.take(messages)));
    }
}

impl Raft for Follower {
    fn process(&self, origin: Origin, messages: &mut Vec<Message>) {
        // Hellos on the other stream do not show that this one works.
        if origin.via != Via::Msgapp {
            messages.retain(|message| !self.messages.is_hello(message));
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
        if !self.lends || origin.via != Via::Msgapp {
            return 0;
        }
        self.take(messages);
        messages.len()
    }

    fn is_id_removed(&self, _id: MemberId) -> bool {
        false
    }

    fn report_unreachable(&self, _id: MemberId) {}

    fn report_snapshot(&self, _id: MemberId, _status: SnapshotStatus) {}
}
