//! raftring-member with spread shards, three replicas of each, and its default settings.

mod ring;
mod writer;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use raftring_member::{Config, Layout, Shards};

use self::ring::{Digest, Ring};
use self::writer::{Lap, Tally, Writer};
use crate::meter::micros;
use crate::shards::leads;
use crate::{DATA, Outcome, serve, unknown, url};

const REPLICAS: u8 = 3;

pub(crate) fn run(count: u16, state_bytes: usize, writer: u64, config: Config) -> Outcome {
    let layout = Layout::spread(count, REPLICAS);
    let member = Shards::open(DATA, config, layout, move |_, _| Ok(Ring::new(state_bytes)))?;
    let writer = Arc::new(Writer::new(writer, &member));
    serve(|request| {
        let response = match request {
            ["status"] => status(&member)?,
            ["traffic", ids @ ..] => traffic(&member, ids)?,
            ["remove", addresses @ ..] => remove(&member, addresses)?,
            ["flood", in_flight, size, count, duration, shards @ ..] => {
                let shards = shards.iter().map(|shard| shard.parse()).collect::<Result<Vec<_>, _>>()?;
                let shards = shards.into_iter().cycle().take(count.parse()?);
                let elapsed = writer.flood(shards, in_flight.parse()?, size.parse()?, micros(duration)?);
                format!("elapsed_ns={}", elapsed.as_nanos())
            }
            ["pace", per_second, size] => {
                writer.start_pacing(per_second.parse()?, size.parse()?);
                "pacing".to_owned()
            }
            ["lap"] => report(writer.take_lap()),
            ["finish"] => {
                let tallies = writer.finish();
                let sent: u64 = tallies.iter().map(|tally| tally.sent).sum();
                format!("sent={sent} tallies={}", serde_json::to_string(&tallies)?)
            }
            ["verify", tallies @ ..] => verify(&member, tallies)?,
            ["echo"] => format!("address={}", echo()?),
            ["ping", address, size, duration] => report(ping(address, size.parse()?, micros(duration)?)?),
            _ => return unknown(request),
        };
        println!("{response}");
        Ok(())
    })
}

fn list(values: impl IntoIterator<Item: ToString>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
}

fn status(member: &Shards<Ring>) -> Outcome<String> {
    let status = member.status();
    if !status.is_running {
        member.ended().wait()?;
    }
    let health = status.shards.ok_or("the status has no shards")?;
    let is_ready =
        health.moves_left == 0 && health.leaderless.is_empty() && health.under_replicated.is_empty();
    Ok(format!(
        "id={} leads_root={} local={} led={} ready={is_ready} about={health:?}",
        member.transport().id().0,
        status.leader == Some(status.url),
        list(&health.local),
        list(member.all().filter(leads).map(|shard| shard.number())),
    ))
}

fn traffic(member: &Shards<Ring>, ids: &[&str]) -> Outcome<String> {
    let mut messages = 0;
    let mut bytes = 0;
    for id in ids {
        let Some(peer) = member.transport().peer_stats(id.parse::<u64>()?) else { continue };
        for link in [peer.msgapp.writer, peer.message.writer] {
            messages += link.messages + link.heartbeats;
            bytes += link.flushed_bytes;
        }
    }
    Ok(format!("messages={messages} bytes={bytes}"))
}

fn remove(member: &Shards<Ring>, addresses: &[&str]) -> Outcome<String> {
    let removals: Vec<_> = addresses.iter().map(|address| member.remove(&url(address))).collect();
    for removal in removals {
        removal.wait()?;
    }
    Ok("removed".to_owned())
}

/// Logs the errors of the lap, and returns its response.
fn report(lap: Lap) -> String {
    for (error, count) in &lap.errors {
        eprintln!("{count} writes have failed: {error}");
    }
    format!("failed={} micros={}", lap.errors.values().sum::<usize>(), list(lap.micros))
}

/// Compares each shard with the tallies of all writers, and returns the digests of the shards.
fn verify(member: &Shards<Ring>, tallies: &[&str]) -> Outcome<String> {
    let tallies =
        tallies.iter().map(|word| serde_json::from_str(word)).collect::<Result<Vec<Vec<Tally>>, _>>()?;
    let mut digests = Vec::new();
    for (number, shard) in member.all().enumerate() {
        let answer = String::from_utf8(shard.query([]).wait()?)?;
        let mut digest: Digest = serde_json::from_str(&answer)?;
        for (writer, tallies) in (0..).zip(&tallies) {
            let applied = digest.ledger.writers.entry(writer).or_default();
            tallies[number]
                .check(applied)
                .map_err(|error| format!("shard {number}, writer {writer}: {error}"))?;
        }
        digests.push(answer);
    }
    Ok(digests.join(" "))
}

/// Returns an address at which one connection is echoed.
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

fn ping(address: &str, size: usize, duration: Duration) -> io::Result<Lap> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut data = vec![0; size];
    let mut lap = Lap::default();
    let end = Instant::now() + duration;
    while let Some(began) = Some(Instant::now()).filter(|now| *now < end) {
        stream.write_all(&data)?;
        stream.read_exact(&mut data)?;
        lap.micros.push(began.elapsed().as_micros() as u32);
    }
    Ok(lap)
}
