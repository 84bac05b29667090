//! The process of a follower, from both sides of its pipes.
//!
//! The first line in each direction is the address of its writer. The follower responds to each further line with its CPU time, and
//! exits when its input ends.

use std::io::{BufRead, BufReader, Write, stdin, stdout};
use std::net::SocketAddr;
use std::process::{self, Child, ChildStdout, Command, Stdio};
use std::{env, thread};

use anyhow::{Context, Result};

use super::member::{Engine, LEADER, Peer};
use super::{EngineArgs, connect};
use crate::measure::clock::cpu_ns;
use crate::measure::floor::link;
use crate::output;

/// A follower as its leader sees it.
pub(super) struct Follower {
    process: Process,
    peer: Peer<SocketAddr>,
}

struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Follower {
    /// Starts this program again, with the same flags.
    pub(super) fn start(id: u64, leader: SocketAddr) -> Result<Self> {
        let mut child = Command::new(env::current_exe()?)
            .args(env::args_os().skip(1))
            .arg(format!("--follower={id}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start a follower")?;
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut process = Process { child, output };
        let at = process.ask(&leader.to_string())?;
        Ok(Self { process, peer: Peer { id, at } })
    }

    pub(super) const fn peer(&self) -> Peer<SocketAddr> {
        self.peer
    }

    pub(super) fn cpu_ns(&mut self) -> Result<u64> {
        self.process.ask("")
    }
}

impl Process {
    fn ask<T: std::str::FromStr>(&mut self, line: &str) -> Result<T> {
        let input = self.child.stdin.as_mut().expect("it is piped");
        let mut response = String::new();
        let asked = writeln!(input, "{line}").and_then(|()| self.output.read_line(&mut response));
        asked.ok().and_then(|_| response.trim().parse().ok()).context("a follower has ended")
    }
}

impl Drop for Process {
    /// Both calls fail only if the follower has ended already.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The main function of a follower.
pub(super) fn run(args: &EngineArgs, id: u64) -> Result<()> {
    let mut lines = stdin().lines();
    let leader = Peer { id: LEADER, at: lines.next().context("no leader is given")??.parse()? };
    let own = Peer { id, at: link::listen()? };
    writeln!(stdout(), "{}", own.at.local_addr()?)?;
    let args = args.clone();
    thread::spawn(move || {
        let follow = || {
            let runtime = args.runtime()?;
            let network = connect(&args, runtime.as_ref(), own, &[leader])?;
            (network.run)(Engine::follower(args.work))
        };
        if let Err(error) = follow() {
            output::complain(&format!("follower {id}"), format_args!("{error:#}"));
            process::exit(1);
        }
    });
    for _ in lines.map_while(Result::ok) {
        writeln!(stdout(), "{}", cpu_ns())?;
    }
    Ok(())
}
