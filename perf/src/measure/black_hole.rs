//! An unresponsive follower: it opens both streams and never reads them, and never accepts connections. A
//! member looks like this when its process is stopped or its link drops all packets in one direction.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use raftring::Transport;

use crate::measure::message::member_id;
use crate::measure::meter::Meter;

/// Longer than a writer waits for a stalled connection (5 s). Then the follower dials again, like a member
/// that does not know of the problem.
const HOLD: Duration = Duration::from_millis(5_500);

/// Interval at which it checks for the end of the run and measures the queued bytes.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Size limit for response heads.
const HEAD_BYTES_MAX: usize = 8 << 10;

/// An unresponsive follower; it ends when it is dropped.
pub struct BlackHole {
    /// Its member id.
    pub id: u64,
    /// A listener that never accepts.
    listener: TcpListener,
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl BlackHole {
    /// Creates member `number`, which the leader does not know yet.
    pub fn open(number: usize) -> Result<Self> {
        Ok(Self {
            id: member_id(number),
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen on loopback")?,
            over: Arc::default(),
            thread: None,
        })
    }

    /// The URL of its listener.
    pub fn url(&self) -> Result<String> {
        Ok(format!("http://{}", self.listener.local_addr()?))
    }

    /// Opens both streams of the leader, which must know it as a peer; returns when both are up.
    pub fn swallow(&mut self, leader: &Transport, cluster: u64, meter: &Arc<Meter>) -> Result<()> {
        let address = leader.local_addr().context("the leader does not listen")?;
        let (id, to) = (self.id, leader.id().0);
        let streams = dial(address, cluster, id, to)?;
        let (over, meter, leader) = (Arc::clone(&self.over), Arc::clone(meter), leader.clone());
        self.thread = Some(thread::spawn(move || {
            let mut held = Some((streams, Instant::now()));
            while !over.load(Ordering::Relaxed) {
                meter.hole_queued(leader.queued(id).1);
                if held.as_ref().is_none_or(|(_, since)| since.elapsed() > HOLD) {
                    held = dial(address, cluster, id, to).ok().map(|streams| (streams, Instant::now()));
                }
                thread::sleep(LOOK_INTERVAL);
            }
        }));
        Ok(())
    }
}

impl Drop for BlackHole {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Opens both streams and reads their response heads.
fn dial(leader: SocketAddr, cluster: u64, id: u64, to: u64) -> Result<[TcpStream; 2]> {
    Ok([dial_one(leader, cluster, id, to, "msgapp")?, dial_one(leader, cluster, id, to, "message")?])
}

fn dial_one(leader: SocketAddr, cluster: u64, id: u64, to: u64, kind: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(leader)?;
    stream.set_read_timeout(Some(HOLD))?;
    write!(
        stream,
        "GET /raft/stream/{kind}/{id:x} HTTP/1.1\r\nHost: {leader}\r\nX-Etcd-Cluster-Id: {cluster:x}\r\n\
         X-Min-Cluster-Version: 3.0.0\r\nX-Raft-To: {to:x}\r\nX-Server-From: {id:x}\r\n\
         X-Server-Version: 3.5.0\r\n\r\n"
    )?;
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        ensure!(head.len() < HEAD_BYTES_MAX, "the response head of the leader is too long");
        stream.read_exact(&mut byte).context("the leader does not answer")?;
        head.push(byte[0]);
    }
    if !head.starts_with(b"HTTP/1.1 200") {
        bail!("the leader refuses the black hole: {}", String::from_utf8_lossy(&head));
    }
    Ok(stream)
}

/// Peak resident memory of this process in bytes.
#[must_use]
pub fn resident_bytes_max() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap_or(0) << 10
}
