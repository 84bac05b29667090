//! Engines that read their links themselves, over real sockets. The simulator checks the handovers at every moment.

mod channel;
mod contract;
mod questions;
#[cfg(feature = "tokio")]
mod scheduling;
#[cfg(feature = "tokio")]
mod task;
mod thread;

use raftring::{Bytes, Config, Listen, Peers};

use crate::common::{CLUSTER, disable_timeouts};

fn config(id: u64) -> Config {
    let mut config = Config::new(id, CLUSTER);
    disable_timeouts(&mut config);
    config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    config
}

fn connect(scheme: &str, one: &Peers, two: &Peers) {
    for (from, to) in [(one, two), (two, one)] {
        let url = format!("{scheme}://{}", to.transport().local_addrs()[0]);
        from.transport().add_peer(to.transport().id(), [url]).expect("a valid peer");
    }
}

/// A message of this size, which begins with its number.
fn numbered(number: u64, size: usize) -> Vec<u8> {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.resize(size, 0);
    bytes
}

fn number_of(bytes: &Bytes) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().expect("a numbered message"))
}
