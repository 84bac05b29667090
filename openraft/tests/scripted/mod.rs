//! A follower without raft, whose responses the test decides.

use std::sync::Arc;

use raftring::{Cores, MemberId, Responder, Transport};
use tokio::sync::mpsc;

use crate::both_versions::{TIMEOUT, config};

/// The response to an append whose entries are stored.
pub(crate) const SUCCESS: &[u8] = &[0, 0];

/// A member without raft, which only answers requests.
pub(crate) struct Nothing;

impl raftring::Raft for Nothing {
    fn process(&self, _: raftring::Origin, messages: &mut Vec<raftring::Message>) {
        messages.clear();
    }
    fn is_id_removed(&self, _: MemberId) -> bool {
        false
    }
    fn report_unreachable(&self, _: MemberId) {}
    fn report_snapshot(&self, _: MemberId, _: raftring::SnapshotStatus) {}
}

/// Member 2.
pub(crate) struct Scripted {
    pub(crate) transport: Transport,
    pub(crate) address: String,
    requests: mpsc::UnboundedReceiver<Responder>,
}

impl Scripted {
    /// Connects to member 1 at this address.
    pub(crate) fn start(cores: &Cores, leader: &str) -> Self {
        let (mut config, address) = config(2);
        let (sender, requests) = mpsc::unbounded_channel();
        config.requests = Some(Arc::new(move |_: MemberId, _: bytes::Bytes, responder: Responder| {
            _ = sender.send(responder)
        }));
        let transport = Transport::start(config, cores, Arc::new(Nothing)).expect("valid settings");
        transport.add_peer(1, [format!("http://{leader}")]).expect("a valid URL");
        Self { transport, address, requests }
    }

    /// Waits for the next request. Dropping it refuses it.
    pub(crate) async fn request(&mut self) -> Responder {
        let request = tokio::time::timeout(TIMEOUT, self.requests.recv()).await;
        request.expect("a request arrives").expect("the transport runs")
    }
}
