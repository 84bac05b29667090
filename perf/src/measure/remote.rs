//! Followers in other processes, as the leader sees them.
//!
//! ```text
//!   leader                                        raftring-perf follow --listen HOST:PORT
//!     ── control connection: Request::Run ──────>   starts a transport on the same port
//!     <───────────────────────── Reply::Ready ───
//!     ══ messages and answers, by raftring ══════
//!     ── end of the control connection ─────────>   stops the transport and listens again
//!     <───────────────────────── Reply::Done ────
//! ```
//!
//! Requests and replies are lines of JSON. Everything that both ends must agree on is in the request, so that a follower
//! needs no flags of the load.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::measure::certificate::Pem;
use crate::measure::plan::{Host, Mode, Receive};
use crate::output::Output;

/// Time limit for a connection and for each reply. A follower stops a transport in between, which may take 5 s.
const REPLY_MAX: Duration = Duration::from_secs(10);

/// Connections that are made at the same time.
const CONNECTING_MAX: usize = 128;

/// The longest line, which holds a certificate and its key.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// What a leader asks a follower's process to do.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// Be a follower until the control connection ends.
    Run(Box<Run>),
    /// End the process.
    Stop,
}

/// What a follower needs to know of a run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Run {
    /// The number of the follower, from 1.
    pub number: usize,
    /// The port on which the leader listens.
    pub port: u16,
    /// The load, which decides how messages are answered.
    pub mode: Mode,
    /// Where the follower's application runs.
    pub host: Host,
    /// How it gets its messages.
    pub receive: Receive,
    /// Entries in one message.
    pub entries_per_message: usize,
    /// The certificate of all members, if connections are encrypted.
    pub certificate: Option<Pem>,
}

/// What a follower's process answers.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    /// It is ready for the run, or ends as asked.
    Ready,
    /// The run is over for it.
    Done,
    /// It cannot do what was asked.
    Failed(String),
}

/// The control connections to all followers of a run; none if they are in this process.
pub struct Remotes(Vec<Remote>);

struct Remote {
    /// As it was typed.
    address: String,
    control: TcpStream,
}

impl Remotes {
    /// Connects to the followers at these addresses.
    ///
    /// # Errors
    /// If one of them cannot be reached.
    pub fn connect(addresses: &[String]) -> Result<Self> {
        connect_to_all(addresses, Remote::connect).map(Self)
    }

    /// True if the followers are in this process.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Their addresses, as they were typed.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|remote| remote.address.as_str())
    }

    /// The address at which all followers reach this process.
    ///
    /// # Errors
    /// If a connection has ended.
    pub fn listen_on(&self) -> Result<IpAddr> {
        let own = self.0.iter().map(|remote| Ok(remote.control.local_addr()?.ip().to_canonical()));
        let own = own.collect::<Result<BTreeSet<_>>>()?;
        Ok(match own.first() {
            None => Ipv4Addr::LOCALHOST.into(),
            Some(&only) if own.len() == 1 => only,
            Some(_) if own.iter().all(IpAddr::is_ipv4) => Ipv4Addr::UNSPECIFIED.into(),
            Some(_) => Ipv6Addr::UNSPECIFIED.into(),
        })
    }

    /// The names and addresses of all members, for their certificate.
    ///
    /// # Errors
    /// If a connection has ended.
    pub fn hosts(&self) -> Result<Vec<String>> {
        let mut hosts = BTreeSet::from([Ipv4Addr::LOCALHOST.to_string()]);
        for Remote { address, control } in &self.0 {
            let typed = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            hosts.insert(typed.trim_matches(['[', ']']).to_owned());
            let ends = [control.local_addr()?, control.peer_addr()?];
            hosts.extend(ends.map(|end| end.ip().to_canonical().to_string()));
        }
        Ok(hosts.into_iter().collect())
    }

    /// Starts all followers at the same time. `run` says what each is asked.
    ///
    /// # Errors
    /// If one of them does not start.
    pub fn start(&self, run: impl Fn(usize) -> Run) -> Result<()> {
        for (number, remote) in (1..).zip(&self.0) {
            remote.ask(&Request::Run(Box::new(run(number))))?;
        }
        self.0.iter().try_for_each(Remote::check_reply)
    }

    /// Ends the run for all followers.
    ///
    /// # Errors
    /// If one of them has ended before.
    pub fn finish(self) -> Result<()> {
        // The connection of a follower that has ended may be closed; its reply is checked below.
        self.0.iter().for_each(|remote| _ = remote.control.shutdown(Shutdown::Write));
        self.0.iter().try_for_each(|remote| remote.check_reply().context("a follower ended during the run"))
    }
}

/// Calls `connect` for many addresses at the same time, because a follower that is connected waits only a few
/// seconds for its request.
fn connect_to_all<T: Send>(
    addresses: &[String],
    connect: impl Fn(&str) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let mut connected = Vec::with_capacity(addresses.len());
    for some in addresses.chunks(CONNECTING_MAX) {
        thread::scope(|scope| {
            let threads: Vec<_> = some.iter().map(|address| scope.spawn(|| connect(address))).collect();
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
    let mut out = Output::standard();
    let mut stop = |address: &str| -> Result<()> {
        let remote = Remote::connect(address)?;
        remote.ask(&Request::Stop)?;
        remote.check_reply()?;
        writeln!(out, "{address} has ended")?;
        Ok(())
    };
    // A comma before a space leaves an empty address.
    let addresses: Vec<&str> = addresses.iter().map(|at| at.trim()).filter(|at| !at.is_empty()).collect();
    ensure!(!addresses.is_empty(), "no address is given: write those of the followers, as 10.0.0.2:7000");
    let failures: Vec<String> =
        addresses.into_iter().filter_map(|at| stop(at).err()).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    out.end()
}

impl Remote {
    fn connect(address: &str) -> Result<Self> {
        let found = address.to_socket_addrs().with_context(|| format!("cannot look up {address}"))?;
        let mut failure = anyhow!("it has no address");
        for one in found {
            match TcpStream::connect_timeout(&one, REPLY_MAX) {
                Ok(control) => return Ok(Self { address: address.to_owned(), control }),
                Err(error) => failure = error.into(),
            }
        }
        // There, its own name may be an address that only that machine reaches.
        let port = address.rsplit_once(':').map_or(address, |(_, port)| port);
        Err(failure.context(format!(
            "no follower at {address}: start one there with raftring-perf follow --listen :{port}"
        )))
    }

    fn ask(&self, request: &Request) -> Result<()> {
        send_line(&self.control, request)
            .with_context(|| format!("cannot ask the follower at {}", self.address))
    }

    fn check_reply(&self) -> Result<()> {
        let reply = receive_line(&self.control, REPLY_MAX);
        match reply.with_context(|| format!("no reply of a follower at {}", self.address))? {
            Reply::Ready | Reply::Done => Ok(()),
            Reply::Failed(why) => bail!("the follower at {} failed: {why}", self.address),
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
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)?;
    // During a run the port belongs to the transport, which speaks HTTP.
    let is_busy = line.is_empty() || line.starts_with("HTTP/");
    ensure!(!is_busy, "it is busy with another run, has ended, or is another program");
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
        let connect = |address: &str| {
            connecting.fetch_add(1, Ordering::SeqCst);
            wait_until("all connect", REPLY_MAX, || connecting.load(Ordering::SeqCst) == addresses.len())?;
            Ok(address.to_owned())
        };
        assert_eq!(connect_to_all(&addresses, connect).expect("none waits for another"), addresses);
    }
}
