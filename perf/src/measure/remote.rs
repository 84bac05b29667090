//! The followers of a run that are in other processes, as the leader sees them.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::control::{HEARTBEAT, HEARTBEAT_INTERVAL, LATE_MAX, REPLY_MAX, Remote, connect_to_all, wait_for};
pub use crate::control::{Reply, Request, stop};
use crate::followers::Ports;
use crate::measure::certificate::Pem;
use crate::measure::meter::Meter;
use crate::measure::plan::{Host, Mode, Plan, Receive};

/// What followers need to know of a run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Run {
    /// The transport: `raftring`, or the name of a baseline.
    pub program: String,
    /// The number of the follower on the port of the control connection, from 1.
    pub number: usize,
    /// The number of followers, on that port and the next ones.
    pub count: usize,
    /// A port of the leader that refuses connections.
    pub port: u16,
    /// The load, which decides how messages are answered.
    pub mode: Mode,
    /// Where the follower's application runs.
    pub host: Host,
    /// How it gets its messages.
    pub receive: Receive,
    /// Entries in one message.
    pub entries_per_message: usize,
    /// See [`Plan::is_batched`].
    pub is_batched: bool,
    /// The certificate of all members, if connections are encrypted.
    pub certificate: Option<Pem>,
}

/// The control connections to all processes of followers; none if the followers are in this process.
pub struct Remotes(Arc<[Remote]>);

impl Remotes {
    /// Waits for these processes, and connects to them.
    ///
    /// # Errors
    /// If one of them cannot be reached.
    pub fn connect(processes: &[Ports]) -> Result<Self> {
        wait_for(processes, LATE_MAX)?;
        Ok(Self(connect_to_all(processes, Remote::connect)?.into()))
    }

    /// True if the followers are in this process.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The address of each follower, with the IP address at which its process has answered.
    ///
    /// # Errors
    /// If a connection has ended.
    pub fn addresses(&self) -> Result<Vec<SocketAddr>> {
        let mut addresses = Vec::new();
        for Remote { ports, control } in self.0.iter() {
            let ip = control.peer_addr()?.ip();
            addresses
                .extend((ports.first..=u16::MAX).take(ports.count).map(|port| SocketAddr::new(ip, port)));
        }
        Ok(addresses)
    }

    /// The addresses of all members, for their certificate.
    ///
    /// # Errors
    /// If a connection has ended.
    pub fn hosts(&self) -> Result<Vec<String>> {
        let mut hosts = BTreeSet::from([Ipv4Addr::LOCALHOST.to_string()]);
        for Remote { control, .. } in self.0.iter() {
            let ends = [control.local_addr()?, control.peer_addr()?];
            hosts.extend(ends.map(|end| end.ip().to_canonical().to_string()));
        }
        Ok(hosts.into_iter().collect())
    }

    /// Starts all followers of `program` at the same time. Followers that must dial the leader get `port`.
    ///
    /// # Errors
    /// If one of them does not start.
    pub fn start(&self, program: &str, plan: &Plan, port: u16, certificate: Option<Pem>) -> Result<()> {
        let mut run = Run {
            program: program.to_owned(),
            number: 1,
            count: 0,
            port,
            mode: plan.mode,
            host: plan.host,
            receive: plan.receive,
            entries_per_message: plan.entries_per_message,
            is_batched: plan.is_batched(),
            certificate,
        };
        for remote in self.0.iter() {
            run.count = remote.ports.count;
            remote.ask(&Request::Run(Box::new(run.clone())))?;
            run.number += run.count;
        }
        let deadline = Instant::now() + REPLY_MAX;
        self.0.iter().try_for_each(|remote| remote.reply(deadline).map(drop))?;
        if !self.is_empty() {
            self.send_heartbeats()?;
        }
        Ok(())
    }

    /// Starts a thread that ends with the run.
    fn send_heartbeats(&self) -> Result<()> {
        let remotes = Arc::downgrade(&self.0);
        let beat = move || {
            while let Some(remotes) = remotes.upgrade() {
                // `finish` reports a follower that has ended.
                remotes.iter().for_each(|to| _ = (&to.control).write_all(&[HEARTBEAT]));
                drop(remotes);
                thread::sleep(HEARTBEAT_INTERVAL);
            }
        };
        thread::Builder::new().name("heartbeats".to_owned()).spawn(beat)?;
        Ok(())
    }

    /// Makes the followers measure their CPU time while `meter` measures.
    pub fn follow_meter(&self, meter: &Meter) {
        let remotes = Arc::clone(&self.0);
        // `finish` reports a follower that has ended.
        meter.call_at_both_ends(move || remotes.iter().for_each(|to| _ = (&to.control).write_all(b"\n")));
    }

    /// Ends the run for all followers, and gives `meter` their CPU time.
    ///
    /// # Errors
    /// If some of them were lost during the run.
    pub fn finish(self, meter: &Meter) -> Result<()> {
        // The connection of a follower that has ended may be closed; its reply is checked below.
        self.0.iter().for_each(|remote| _ = remote.control.shutdown(Shutdown::Write));
        let deadline = Instant::now() + REPLY_MAX;
        let mut losses = Vec::new();
        for remote in self.0.iter() {
            match remote.reply(deadline) {
                Ok(Reply::Done { cpu_ns }) => meter.add_remote_cpu(cpu_ns),
                Ok(other) => losses.push(format!("{} has replied {other:?}", remote.ports)),
                Err(error) => losses.push(format!("{error:#}")),
            }
        }
        ensure!(losses.is_empty(), "followers were lost during the run: {}", losses.join("; "));
        Ok(())
    }
}
