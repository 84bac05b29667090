//! Addresses and ports that no other test has, in this process or in another.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::process;
use std::sync::{Mutex, PoisonError};

use crate::claim::Claim;

/// The upper half of 127.0.0.0/8. Tests name the addresses below it themselves.
static HOSTS: Mutex<Pool> = Mutex::new(Pool::new("hosts", 0x7f80_0000..0x7fff_0000, 256));

/// These are below the ports that the kernel gives to connections, which could take one between two starts of a server.
static PORTS: Mutex<Pool> = Mutex::new(Pool::new("ports", 10_000..20_000, 20));

/// Returns a loopback address that belongs to the caller alone, with all its ports outside of 10000 to 19999.
pub fn own_host() -> Ipv4Addr {
    let mut hosts = HOSTS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let host = Ipv4Addr::from_bits(hosts.take());
        // Some programs take these for the address of a network, or for its broadcast address.
        if !matches!(host.octets(), [.., 0 | 255]) {
            return host;
        }
    }
}

/// Returns a port that is free at this address, and that no other test gets for any address.
pub fn free_port(host: impl Into<IpAddr>) -> SocketAddr {
    let host = host.into();
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let port = u16::try_from(ports.take()).expect("a port");
        match TcpListener::bind((host, port)) {
            Ok(_) => return SocketAddr::new(host, port),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse, "cannot listen at {host}"),
        }
    }
}

/// Numbers that processes claim in blocks. A process keeps its blocks until it exits, and uses no number twice.
struct Pool {
    name: &'static str,
    numbers: Range<u32>,
    block_size: u32,
    /// The rest of the block that was claimed last.
    unused: Range<u32>,
    claims: Vec<Claim>,
}

impl Pool {
    const fn new(name: &'static str, numbers: Range<u32>, block_size: u32) -> Self {
        Self { name, numbers, block_size, unused: 0..0, claims: Vec::new() }
    }

    fn take(&mut self) -> u32 {
        loop {
            if let Some(number) = self.unused.next() {
                return number;
            }
            self.claim_block();
        }
    }

    fn claim_block(&mut self) {
        let blocks = (self.numbers.end - self.numbers.start) / self.block_size;
        // Each process begins elsewhere, so it rarely gets what another one has just left.
        for block in (0..blocks).map(|step| (process::id() + step) % blocks) {
            if let Some(claim) = Claim::new(&format!("{}/{block}", self.name)) {
                let first = self.numbers.start + block * self.block_size;
                self.unused = first..first + self.block_size;
                self.claims.push(claim);
                return;
            }
        }
        panic!("the tests on this machine use all {}", self.name);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::take_turn;

    #[test]
    fn two_pools_of_one_name_share_no_number() {
        let _turn = take_turn("the test of pools");
        let mut pools = [(); 2].map(|()| Pool::new("test numbers", 100..120, 5));
        let numbers = BTreeSet::from_iter((0..20).map(|at| pools[at % 2].take()));
        assert_eq!(numbers, BTreeSet::from_iter(100..120));
    }

    #[test]
    fn hosts_differ_beyond_one_block_and_take_connections() {
        let hosts = BTreeSet::from_iter((0..600).map(|_| own_host()));
        assert_eq!(hosts.len(), 600);
        for host in hosts {
            TcpListener::bind((host, 2380)).expect("the host is local");
        }
    }

    #[test]
    fn a_port_that_is_in_use_is_left_out() {
        let host = own_host();
        let taken = TcpListener::bind((host, free_port(host).port() + 1)).expect("the host is ours");
        assert_ne!(free_port(host), taken.local_addr().expect("it listens"));
    }
}
