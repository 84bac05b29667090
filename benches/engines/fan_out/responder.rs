//! Just enough of TCP to answer for all followers from user space. A veth pair loses no packet, so nothing is retransmitted.

use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read as _};
use std::time::{Duration, Instant};
use std::{process, thread};

use anyhow::{Result, bail, ensure};
use etherparse::{Ipv4Slice, PacketBuilder, TcpOptionElement, TcpSlice};
use raftring_perf::affinity::pin;
use socket2::{Domain, Protocol, Socket, Type};

use crate::followers::Follower;
use crate::meter::{FOLLOWERS_CPU, Meter};

/// Each answer leaves this long after its packet has arrived.
const ROUND_TRIP: Duration = Duration::from_micros(50);

/// A run that takes longer has failed.
const RUN_TIME_MAX: Duration = Duration::from_secs(20);

struct Connection {
    follower: Follower,
    /// The next sequence numbers of both directions.
    expected: u32,
    sent: u32,
}

/// By the leader's port and the follower's.
type Connections = BTreeMap<(u16, u16), Connection>;

pub(crate) fn start(meter: &'static Meter) -> Result<()> {
    let ip = Protocol::from(i32::from((libc::ETH_P_IP as u16).to_be()));
    let socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(ip))?;
    rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, 64 << 20)?;
    thread::spawn(move || {
        if let Err(error) = respond(&socket, meter) {
            eprintln!("the followers have failed: {error}");
            process::exit(1);
        }
    });
    Ok(())
}

fn respond(mut socket: &Socket, meter: &Meter) -> Result<()> {
    pin(FOLLOWERS_CPU)?;
    // The first packet names the interface, and the hardware address of the leader.
    let leader = socket.peek_sender()?;
    socket.bind(&leader)?;
    socket.set_nonblocking(true)?;
    let mut connections = Connections::new();
    let mut answers = VecDeque::new();
    let mut packet = vec![0; 1 << 16];
    let mut announced = 0;
    let began = Instant::now();
    while began.elapsed() < RUN_TIME_MAX {
        meter.wake_if_due(&mut announced);
        match socket.read(&mut packet) {
            Ok(length) => answers.extend(
                answer(&mut connections, &packet[..length])?.map(|it| (Instant::now() + ROUND_TRIP, it)),
            ),
            Err(error) => ensure!(error.kind() == ErrorKind::WouldBlock, error),
        }
        if let Some((_, answer)) = answers.front().filter(|(due, _)| *due <= Instant::now()) {
            socket.send_to(answer, &leader)?;
            answers.pop_front();
        }
    }
    bail!("the leader has not finished")
}

fn answer(connections: &mut Connections, packet: &[u8]) -> Result<Option<Vec<u8>>> {
    let ip = Ipv4Slice::from_slice(packet)?;
    let tcp = TcpSlice::from_slice(ip.payload().payload)?;
    let ports = (tcp.source_port(), tcp.destination_port());
    let reply = |sequence| {
        PacketBuilder::ipv4(ip.header().destination(), ip.header().source(), 64).tcp(
            ports.1,
            ports.0,
            sequence,
            u16::MAX,
        )
    };
    let mut answer = Vec::with_capacity(128);
    if tcp.syn() {
        let expected = tcp.sequence_number().wrapping_add(1);
        connections.insert(ports, Connection { follower: Follower::at(ports.1)?, expected, sent: 1 });
        let options = [TcpOptionElement::MaximumSegmentSize(1460), TcpOptionElement::WindowScale(7)];
        reply(0).syn().ack(expected).options(&options)?.write(&mut answer, &[])?;
        return Ok(Some(answer));
    }
    let Some(connection) = connections.get_mut(&ports).filter(|_| !tcp.payload().is_empty()) else {
        return Ok(None);
    };
    let mut payload = Vec::new();
    if tcp.sequence_number() == connection.expected {
        connection.expected = connection.expected.wrapping_add(tcp.payload().len() as u32);
        connection.follower.receive(tcp.payload(), &mut payload)?;
    }
    reply(connection.sent).ack(connection.expected).psh().write(&mut answer, &payload)?;
    connection.sent += payload.len() as u32;
    Ok(Some(answer))
}
