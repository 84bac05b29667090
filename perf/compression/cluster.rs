//! One run of three members.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use bytes::Bytes;
use raftring::{Compression, Config, Input, Inputs, Listen, Peers, Priority};
use zstd_safe::{CCtx, DCtx};

use crate::path::Path;

const FOLLOWERS: [u64; 2] = [2, 3];

/// The level of the links.
const LEVEL: i32 = 1;

/// Only a failing run waits so long.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Method {
    None,
    /// The leader compresses each entry once for both followers, and they expand it.
    EachEntry,
    Link,
}

impl Method {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::EachEntry => "each entry",
            Self::Link => "link",
        }
    }
}

pub(crate) struct Load<'a> {
    pub(crate) entries: &'a [Bytes],
    /// `None` is loopback without a relay.
    pub(crate) path: Option<Path>,
    /// The limit for the slower follower.
    pub(crate) in_flight: usize,
    /// With `None` each entry is written once.
    pub(crate) time: Option<Duration>,
}

pub(crate) struct Outcome {
    pub(crate) writes_per_second: f64,
    /// To one follower, with the heads of frames.
    pub(crate) wire_bytes_per_write: Option<f64>,
}

fn start(id: u64, method: Method) -> Result<(Peers, Inputs)> {
    let mut config = Config::new(id, 1);
    // Only the leader's dials succeed, so the relays see the entries in one direction.
    if id != 1 {
        config.listen = Listen::Address(([127, 0, 0, 1], 0).into());
    }
    config.probe_interval = None;
    if method == Method::Link {
        config.compression = Compression::All;
    }
    Ok(Inputs::start(config)?)
}

pub(crate) fn run(load: &Load<'_>, method: Method) -> Result<Outcome> {
    let (leader, mut inputs) = start(1, method)?;
    let sent = Arc::<AtomicU64>::default();
    thread::scope(|scope| {
        let mut transports = vec![leader.transport().clone().stop_on_drop()];
        for id in FOLLOWERS {
            let (peers, inputs) = start(id, method)?;
            let address = peers.transport().local_addrs()[0];
            let address = load.path.map_or(Ok(address), |path| path.relay(address, Arc::clone(&sent)))?;
            peers.transport().add_peer(1, ["http://127.0.0.1:1"])?;
            leader.transport().add_peer(id, [format!("http://{address}")])?;
            transports.push(peers.transport().clone().stop_on_drop());
            scope.spawn(move || follow(&peers, inputs, load.entries, method));
            leader.transport().until_linked(id, Priority::Bulk.into()).wait(TIMEOUT)?;
        }
        let (writes, writes_per_second) = lead(&leader, &mut inputs, load, method)?;
        let bytes = sent.load(Ordering::Relaxed) as f64 / FOLLOWERS.len() as f64;
        Ok(Outcome { writes_per_second, wire_bytes_per_write: load.path.map(|_| bytes / writes as f64) })
    })
}

/// Returns the number of writes, and their rate until the last one was committed.
fn lead(peers: &Peers, inputs: &mut Inputs, load: &Load<'_>, method: Method) -> Result<(usize, f64)> {
    let mut context = CCtx::create();
    let mut sent = 0;
    let mut acked = [0; FOLLOWERS.len()];
    let began = Instant::now();
    let mut deadline = began + TIMEOUT;
    loop {
        let is_over = |sent| load.time.map_or(sent == load.entries.len(), |time| began.elapsed() >= time);
        while sent < acked[0].min(acked[1]) + load.in_flight && !is_over(sent) {
            let mut entry = load.entries[sent % load.entries.len()].clone();
            if method == Method::EachEntry {
                let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(entry.len()));
                context
                    .compress(&mut compressed, &entry, LEVEL)
                    .map_err(|code| anyhow!("zstd: error {code}"))?;
                entry = compressed.into();
            }
            for id in FOLLOWERS {
                peers.try_send(id, Priority::Bulk, entry.clone())?;
            }
            sent += 1;
        }
        if is_over(sent) && acked.contains(&sent) {
            return Ok((sent, sent as f64 / began.elapsed().as_secs_f64()));
        }
        match inputs.recv_deadline(deadline) {
            Ok(Input::Message { from, bytes, .. }) => {
                ensure!(bytes.is_empty(), "a follower has got a wrong entry");
                acked[usize::from(from.0 == FOLLOWERS[1])] += 1;
                deadline = Instant::now() + TIMEOUT;
            }
            Err(_) | Ok(Input::Loss { .. }) => bail!("a follower does not respond"),
            Ok(_) => {}
        }
    }
}

/// Acknowledges each entry, with an empty message if it is the right one.
fn follow(peers: &Peers, mut inputs: Inputs, entries: &[Bytes], method: Method) {
    let mut context = DCtx::create();
    let mut expanded = Vec::with_capacity(1 << 20);
    let mut expected = entries.iter().cycle();
    while let Some(input) = inputs.recv() {
        let Input::Message { from, bytes, .. } = input else { continue };
        let is_expanded = method == Method::EachEntry && context.decompress(&mut expanded, &bytes).is_ok();
        let entry = if is_expanded { &expanded[..] } else { &bytes[..] };
        let is_right = expected.next().is_some_and(|expected| expected == entry);
        // The leader may have stopped.
        let _ = peers.try_send(from, Priority::Bulk, if is_right { "" } else { "wrong" });
    }
}
