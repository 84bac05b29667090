//! A member that may be stopped and started again, reached through a proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raftring::{Config, Cores, Event, Listen, Raft, Transport};

use super::application::Application;
use super::proxy::Proxy;
use crate::common::CLUSTER;

/// Members 1 to 5.
pub(crate) const MEMBERS: u64 = 5;

/// Time limit for anything on a busy machine: twice the longest delay of a peer that reconnects too often (30
/// s).
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Member {
    pub(crate) id: u64,
    /// Where its task runs; its peers are spread over all cores.
    pub(crate) core: usize,
    pub(crate) application: Arc<Application>,
    /// Messages that `send` took.
    pub(crate) accepted: Arc<AtomicU64>,
    /// Where it listens, whichever transport it is.
    address: SocketAddr,
    /// Where the others find it.
    pub(crate) proxy: Proxy,
    transport: Mutex<Transport>,
}

impl Member {
    pub(crate) fn start(id: u64, cores: &Cores) -> Arc<Self> {
        let (core, application) = (id as usize % cores.count(), Application::new(id));
        // A separate address without outgoing connections, which could otherwise take the port during a
        // restart.
        let own = IpAddr::from([127, 1, 0, u8::try_from(id).expect("a few members")]);
        let transport = start(id, cores, (own, 0).into(), &application);
        let address = transport.local_addr().expect("it listens");
        let (accepted, proxy) = (Arc::default(), Proxy::start(address));
        Arc::new(Self { id, core, application, accepted, address, proxy, transport: Mutex::new(transport) })
    }

    /// The transport that runs now.
    pub(crate) fn transport(&self) -> Transport {
        self.transport.lock().expect("no panic").clone()
    }

    /// Where the others find it.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.proxy.address)
    }

    pub(crate) fn add(&self, other: &Self) {
        self.transport().add_peer(other.id, [other.url()]).expect("a valid peer");
    }

    /// Its view of another member, and its last events.
    pub(crate) fn describe(&self, other: &Self) -> String {
        let stats = self.transport().peer_stats(other.id);
        let events = self.application.events.lock().expect("no panic");
        format!("member {}: {stats:?}\n{events:#?}", self.id)
    }

    pub(crate) fn stop(&self) {
        assert!(self.transport().stop().wait(TIMEOUT), "member {} stops", self.id);
    }

    /// Ends its transport and starts another one in its place.
    pub(crate) fn restart(&self, cores: &Cores, members: &[Arc<Self>]) {
        self.stop();
        *self.transport.lock().expect("no panic") = start(self.id, cores, self.address, &self.application);
        for other in members.iter().filter(|other| other.id != self.id) {
            self.add(other);
        }
    }
}

fn start(id: u64, cores: &Cores, address: SocketAddr, application: &Arc<Application>) -> Transport {
    let mut config = Config::new(id, CLUSTER);
    config.listen = Listen::Address(address);
    let observer = Arc::clone(application);
    config.observer = Arc::new(move |event: &Event| observer.observe(event));
    Transport::start(config, cores, Arc::clone(application) as Arc<dyn Raft>).expect("it starts")
}
