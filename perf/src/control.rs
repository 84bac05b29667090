//! The control connection between a leader and a process of followers.
//!
//! ```text
//!   leader                                        raftring-perf follow --listen HOST:FIRST-LAST
//!     ── control connection: Request::Run ──────>   starts a follower on each port of the run
//!     <───────────────────────── Reply::Ready ───
//!     ══ messages and acks ══════════════════════
//!     ── a byte at each end of the measurement ─>   reads its CPU time
//!     ── a heartbeat every 2 s ─────────────────>   ends the run after a silence
//!     ── end of the control connection ─────────>   stops the followers and listens again
//!     <───────────────────────── Reply::Done ────
//! ```
//!
//! Requests and replies are lines of JSON. Everything that both ends must agree on is in the request, so that a follower
//! needs no flags of the load.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::followers::{Followers, Ports};
use crate::measure::remote::Run;
use crate::output::{Output, complain};
use crate::signals;

/// Time limit for the replies of all followers. A follower stops its transports in between, which may take 5 s.
pub(crate) const REPLY_MAX: Duration = Duration::from_secs(10);

/// The leader writes this byte at this interval during a run, because the kernel of a paused leader keeps the connection open.
pub(crate) const HEARTBEAT: u8 = b'.';
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Followers end a run after such a silence. The first heartbeat follows the replies of all followers.
pub(crate) const SILENCE_MAX: Duration = REPLY_MAX.saturating_add(Duration::from_secs(5));

/// Time limit for one attempt to connect.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// A run waits so long for followers that do not listen yet.
pub(crate) const LATE_MAX: Duration = Duration::from_secs(30);

/// A longer wait is announced. Between two runs a follower does not listen for a moment.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Pause between two attempts to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Connections that are made at the same time.
const CONNECTING_MAX: usize = 128;

/// The longest line, which holds a certificate and its key.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// What a leader asks a process of followers to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// Be followers until the control connection ends.
    Run(Box<Run>),
    /// Reply if there are so many ports, from that of the control connection on.
    Check(usize),
    /// End the process.
    Stop,
}

/// What a process of followers answers.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// It is ready for the run, or ends as asked.
    Ready,
    /// The run is over for it.
    Done {
        /// The CPU time of its process during the measurement.
        cpu_ns: u64,
    },
    /// It cannot do what was asked.
    Failed(String),
}

/// The leader's end.
pub(crate) struct Remote {
    pub(crate) ports: Ports,
    pub(crate) control: TcpStream,
}

/// Waits until these processes listen, and checks that they have their ports.
///
/// # Errors
/// If one of them does not listen within `limit`, or refuses.
pub(crate) fn wait_for(processes: &[Ports], limit: Duration) -> Result<()> {
    let began = Instant::now();
    let wait = |ports: &Ports| {
        let mut is_announced = false;
        let remote = loop {
            match Remote::connect(ports) {
                Ok(remote) => break remote,
                Err(error) if began.elapsed() >= limit => return Err(error),
                Err(error) if began.elapsed() >= SILENT_WAIT_MAX && !is_announced => {
                    complain("raftring-perf", format_args!("waiting for up to {limit:?}: {error:#}"));
                    is_announced = true;
                }
                Err(_) => signals::sleep(RETRY_PAUSE)?,
            }
        };
        remote.ask(&Request::Check(ports.count))?;
        remote.reply(Instant::now() + REPLY_MAX)
    };
    connect_to_all(processes, wait).map(drop)
}

/// Calls `connect` for many processes at the same time, because one that is connected waits only a few seconds for its request.
pub(crate) fn connect_to_all<P: Sync, T: Send>(
    processes: &[P],
    connect: impl Fn(&P) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let mut connected = Vec::with_capacity(processes.len());
    for some in processes.chunks(CONNECTING_MAX) {
        thread::scope(|scope| {
            let threads: Vec<_> = some.iter().map(|process| scope.spawn(|| connect(process))).collect();
            for thread in threads {
                connected.push(thread.join().map_err(|_| anyhow!("a thread panicked"))??);
            }
            anyhow::Ok(())
        })?;
    }
    Ok(connected)
}

/// Ends the followers' processes at these addresses.
///
/// # Errors
/// If some of them cannot be reached, or are busy with a run. The others have ended.
pub fn stop(addresses: &[String]) -> Result<()> {
    let Followers { processes, .. } = Followers::parse(&addresses.join(",")).map_err(anyhow::Error::msg)?;
    ensure!(!processes.is_empty(), "no address is given: write those of the followers, as 10.0.0.2:7000");
    let mut out = Output::standard();
    let mut stop = |ports: &Ports| -> Result<()> {
        let remote = Remote::connect(ports)?;
        remote.ask(&Request::Stop)?;
        remote.reply(Instant::now() + REPLY_MAX)?;
        Ok(writeln!(out, "{ports} has ended")?)
    };
    let failures =
        Vec::from_iter(processes.iter().filter_map(|ports| Some(format!("{:#}", stop(ports).err()?))));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    out.end()
}

impl Remote {
    pub(crate) fn connect(ports: &Ports) -> Result<Self> {
        let Ports { host, first, .. } = ports;
        let found =
            format!("{host}:{first}").to_socket_addrs().with_context(|| format!("cannot look up {host}"))?;
        let mut failure = anyhow!("it has no address");
        for one in found {
            match TcpStream::connect_timeout(&one, CONNECT_MAX) {
                Ok(control) => {
                    control.set_nodelay(true)?;
                    return Ok(Self { ports: ports.clone(), control });
                }
                Err(error) => failure = error.into(),
            }
        }
        // There, its own name may be an address that only that machine reaches.
        let any_host = Ports { host: String::new(), ..ports.clone() };
        Err(failure.context(format!(
            "no follower at {ports}: start one there with raftring-perf follow --listen {any_host}, unless it serves another leader"
        )))
    }

    pub(crate) fn ask(&self, request: &Request) -> Result<()> {
        send_line(&self.control, request)
            .with_context(|| format!("cannot ask the follower at {}", self.ports))
    }

    pub(crate) fn reply(&self, deadline: Instant) -> Result<Reply> {
        // A reply that has arrived is also read after the deadline.
        let timeout = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
        let reply = receive_line(&self.control, timeout);
        match reply.with_context(|| format!("no reply of the follower at {}", self.ports))? {
            Reply::Failed(why) => bail!("the follower at {} failed: {why}", self.ports),
            reply => Ok(reply),
        }
    }
}

/// Writes one line.
pub(crate) fn send_line(mut stream: &TcpStream, what: &impl Serialize) -> Result<()> {
    let mut line = serde_json::to_string(what)?;
    line.push('\n');
    Ok(stream.write_all(line.as_bytes())?)
}

/// Reads one line. Nothing may follow it before it is answered.
pub(crate) fn receive_line<T: DeserializeOwned>(stream: &TcpStream, timeout: Duration) -> Result<T> {
    stream.set_read_timeout(Some(timeout))?;
    let mut line = String::new();
    match BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            bail!("it is paused, cut off, or busy with another run")
        }
        Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
        result => _ = result?,
    }
    ensure!(!line.is_empty(), "it has ended, or is busy with another run");
    // During a run the port belongs to the transport, which speaks HTTP.
    ensure!(!line.starts_with("HTTP/"), "it is busy with another run, or is another program");
    serde_json::from_str(&line).context("it sent something else: use the same release of raftring-perf")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::measure::player::wait_until;

    #[test]
    fn followers_are_connected_at_the_same_time_and_stay_in_order() {
        let addresses = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let connecting = AtomicUsize::new(0);
        let connect = |address: &String| {
            connecting.fetch_add(1, Ordering::SeqCst);
            wait_until("all connect", REPLY_MAX, || connecting.load(Ordering::SeqCst) == addresses.len())?;
            Ok(address.to_owned())
        };
        assert_eq!(connect_to_all(&addresses, connect).expect("none waits for another"), addresses);
    }
}
