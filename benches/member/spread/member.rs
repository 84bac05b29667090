//! The process of one member. It answers each line of JSON on its input with one on its output, and exits when its input closes.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

use raftring_member::{Config, Layout, Pending, Shards};
use serde::{Deserialize, Serialize};

use crate::load::{Flood, Lap, Writer};
use crate::state::{Digest, Ring};
use crate::{REPLICAS, Result};

#[derive(Deserialize, Serialize)]
pub(crate) struct Settings {
    pub(crate) dir: PathBuf,
    pub(crate) url: String,
    pub(crate) members: Vec<String>,
    pub(crate) writer: u64,
    pub(crate) shape: Shape,
}

/// What all members of a cluster share.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Shape {
    pub(crate) shards: u16,
    pub(crate) state_bytes: u64,
    pub(crate) replace_after: Option<Duration>,
}

#[derive(Deserialize, Serialize)]
pub(crate) enum Request {
    Standing,
    /// The messages and bytes that were sent to the members with these ids.
    Traffic(Vec<u64>),
    Remove(Vec<String>),
    Flood(Flood),
    Pace {
        per_second: u32,
        bytes: usize,
    },
    Lap,
    /// Ends the paced writes, and returns the tallies.
    Finish,
    Digests,
    /// Returns an address at which one connection is echoed.
    Echo,
    Ping {
        to: SocketAddr,
        bytes: usize,
        time: Duration,
    },
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Standing {
    pub(crate) id: u64,
    pub(crate) leads_root: bool,
    pub(crate) local: Vec<u16>,
    pub(crate) led: Vec<u16>,
    /// The health of the shards, if one lacks a leader or a replica, or has to move.
    pub(crate) unrest: Option<String>,
}

pub(crate) fn run(Settings { dir, url, members, writer, shape }: Settings) -> Result<()> {
    let mut config = Config::new("spread", url, members);
    config.replace_after = shape.replace_after.unwrap_or(config.replace_after);
    let layout = Layout::spread(shape.shards, REPLICAS);
    let member = Shards::open(dir, config, layout, move |_, _| Ok(Ring::new(shape.state_bytes)))?;
    let writer = Arc::new(Writer::new(writer, &member));
    let mut pacer = None;
    for line in io::stdin().lines() {
        match serde_json::from_str(&line?)? {
            Request::Standing => respond(standing(&member)?),
            Request::Traffic(ids) => respond(traffic(&member, &ids)),
            Request::Remove(urls) => {
                let removals = Vec::from_iter(urls.iter().map(|url| member.remove(url)));
                removals.into_iter().try_for_each(Pending::wait)?;
                respond(())
            }
            Request::Flood(flood) => respond(writer.flood(&flood)),
            Request::Pace { per_second, bytes } => {
                let writer = Arc::clone(&writer);
                pacer = Some(thread::spawn(move || writer.pace(per_second, bytes)));
                respond(())
            }
            Request::Lap => respond(writer.take_lap()),
            Request::Finish => {
                writer.is_finishing.store(true, Relaxed);
                pacer.take().map_or(Ok(()), |pacer| pacer.join().expect("no thread panics"))?;
                respond(writer.tallies())
            }
            Request::Digests => {
                let digests = member.all().map(|shard| Ok(serde_json::from_slice(&shard.query([]).wait()?)?));
                respond(digests.collect::<Result<Vec<Digest>>>()?)
            }
            Request::Echo => respond(echo()?),
            Request::Ping { to, bytes, time } => respond(ping(to, bytes, time)?),
        }?;
    }
    Ok(())
}

fn respond(answer: impl Serialize) -> Result<()> {
    Ok(writeln!(io::stdout(), "{}", serde_json::to_string(&answer)?)?)
}

fn standing(member: &Shards<Ring>) -> Result<Standing> {
    let status = member.status();
    if !status.is_running {
        member.ended().wait()?;
    }
    let health = status.shards.ok_or("it has no shards")?;
    let own = Some(status.url);
    let is_at_rest =
        health.moves_left == 0 && health.leaderless.is_empty() && health.under_replicated.is_empty();
    Ok(Standing {
        id: member.transport().id().0,
        leads_root: status.leader == own,
        led: member.all().filter(|shard| shard.status().leader == own).map(|shard| shard.number()).collect(),
        unrest: (!is_at_rest).then(|| format!("{health:?}")),
        local: health.local,
    })
}

fn traffic(member: &Shards<Ring>, ids: &[u64]) -> [u64; 2] {
    let peers = ids.iter().filter_map(|id| member.transport().peer_stats(*id));
    let links = peers.flat_map(|peer| [peer.msgapp.writer, peer.message.writer]);
    links.fold([0, 0], |[messages, bytes], link| {
        [messages + link.messages + link.heartbeats, bytes + link.flushed_bytes]
    })
}

fn echo() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr();
    thread::spawn(move || {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        io::copy(&mut &stream, &mut &stream)
    });
    address
}

fn ping(to: SocketAddr, bytes: usize, time: Duration) -> io::Result<Lap> {
    let mut stream = TcpStream::connect(to)?;
    stream.set_nodelay(true)?;
    let mut data = vec![0; bytes];
    let mut lap = Lap::default();
    let end = Instant::now() + time;
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        stream.write_all(&data)?;
        stream.read_exact(&mut data)?;
        lap.micros.push(began.elapsed().as_micros() as u32);
    }
    Ok(lap)
}
