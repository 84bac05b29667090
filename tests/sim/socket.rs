//! The system calls of a member: `connect`, and those on its sockets.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::mem::take;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use raftring::internals::Retransmitting;
use raftring::internals::simulation::{Member, SimulatedKernel, SimulatedSocket, advance, now};
use raftring::proto::stream::Chain;

use crate::chance::{count, note, random, us};
use crate::wire::{End, network};

/// The second URL of each member has this port, which refuses all connections.
pub(crate) const DEAD_PORT: u16 = 1;

/// The time that a write takes.
const WRITE_TIME: Duration = us(10);

pub(crate) const KERNEL: SimulatedKernel = SimulatedKernel {
    connect,
    look_up: |_| Ok(network(|network| network.named.iter().map(|host| address(*host, 0)).collect())),
    lookup_time: || network(|network| network.lookup_time),
    random: || random(0..u64::MAX),
};

thread_local! {
    /// The member whose core has a turn.
    static RUNNING: Cell<Option<usize>> = const { Cell::new(None) };
    /// What other threads do during the next write, while its sender holds the encoder's lock.
    pub(crate) static DURING_WRITE: Cell<Option<Box<dyn FnOnce()>>> = const { Cell::new(None) };
}

pub(crate) fn address(member: usize, port: u16) -> SocketAddr {
    ([10, 0, 0, member as u8], port).into()
}

/// Runs a turn of the core on this host, which first accepts its connections and then runs `task`.
pub(crate) fn turn(host: usize, member: &Member, task: impl FnOnce()) {
    let outer = RUNNING.replace(Some(host));
    network(|network| take(&mut network.waiting[host])).into_iter().for_each(Waker::wake);
    member.turn(|| {
        for end in network(|network| take(&mut network.backlogs[host])) {
            member.accept(Arc::new(Socket(end)), address(end.other().member(), 50_000));
        }
        task();
    });
    RUNNING.set(outer);
}

fn connect(address: SocketAddr) -> io::Result<Arc<dyn SimulatedSocket>> {
    let from = RUNNING.get().expect("only a core dials");
    let IpAddr::V4(ip) = address.ip() else { panic!("{address} is no member's") };
    let to = usize::from(ip.octets()[3]);
    let plan = network(|network| network.plan);
    let is_dead = address.port() == DEAD_PORT || network(|network| network.refuses[to]);
    if is_dead || plan.undialled == Some(to) || plan.strikes(plan.refuse) {
        note("refused connects", (from, to));
        return Err(ErrorKind::ConnectionRefused.into());
    }
    let end = network(|network| network.connect(from, to));
    note("dials", (end.connection, from, to));
    Ok(Arc::new(Socket(end)))
}

/// An end that a member has open.
#[derive(Debug)]
pub(crate) struct Socket(pub(crate) End);

impl Socket {
    fn poll(&self, is_ready: bool, cx: &Context<'_>) -> Poll<()> {
        if is_ready {
            return Poll::Ready(());
        }
        let member = self.0.member();
        network(|network| network.waiting[member].push(cx.waker().clone()));
        Poll::Pending
    }
}

impl SimulatedSocket for Socket {
    fn id(&self) -> usize {
        2 * self.0.connection + self.0.side
    }

    fn send(&self, chain: &Chain) -> io::Result<usize> {
        if let Some(other_threads) = DURING_WRITE.take() {
            other_threads();
        }
        advance(WRITE_TIME, 0);
        network(|network| network.send(self.0, chain))
    }

    fn receive(&self, to: &mut [u8], is_peek: bool) -> io::Result<usize> {
        if !self.0.is_readable() {
            return Err(ErrorKind::WouldBlock.into());
        }
        count("reads of engines", usize::from(RUNNING.get().is_none()));
        network(|network| network.receive(self.0, to, is_peek))
    }

    fn shutdown(&self, direction: Shutdown) -> io::Result<()> {
        network(|network| network.shutdown(self.0, direction));
        Ok(())
    }

    fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        self.poll(self.0.is_readable(), cx)
    }

    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        let room = network(|network| network.room(self.0));
        self.poll(!room.is_err_and(|error| error.kind() == ErrorKind::WouldBlock), cx)
    }

    fn retransmitting(&self) -> Option<Retransmitting> {
        let round_trip = 2 * network(|network| network.plan.delay_max);
        let since = self.0.with_pipe(|pipe| pipe.losing_since())?;
        Some(Retransmitting { unacknowledged_for: now() - since, round_trip })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        network(|network| network.shutdown(self.0, Shutdown::Both));
    }
}
